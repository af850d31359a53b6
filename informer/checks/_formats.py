"""Validates Kubernetes' string formats (durations, quantities and timestamps) exactly as Go parses them.

Each `*_problem` function takes a string and returns why Go would reject it, or None. Each `*_rule` function does the
same for the JSON of a field, and also checks its JSON type.
"""

import re
from datetime import date

from informer._codec import raw_json
from informer._core.redaction.constant_reasons import constant

_EMPTY_DURATION = constant("not a duration: it is empty")
_MISSING_NUMBER = constant("not a duration: a number is missing")
_MISSING_UNIT = constant("not a duration: missing unit")
_UNKNOWN_UNIT = constant("not a duration: unknown unit; units are ns, us, ms, s, m, h")
_TOO_LONG = constant("not a duration: it is longer than 290 years")
_EMPTY_QUANTITY = constant("not a quantity: it is empty")
_UNKNOWN_SUFFIX = constant(
    "not a quantity: unknown unit; units are n, u, m, k, M, G, T, P, E, Ki, Mi, Gi, Ti, Pi, Ei or an exponent such as e3"
)
_LARGE_EXPONENT = constant("not a quantity: the exponent is too large")
_NO_NUMBER = constant("not a quantity: there is no number")
_NO_TIMESTAMP = constant("not an RFC 3339 timestamp")
_NO_SUCH_DAY = constant("not an RFC 3339 timestamp: there is no such day")
_NO_SUCH_TIME = constant("not an RFC 3339 timestamp: there is no such time of day")
_NOT_WHOLE = constant("not a whole number")
_BEYOND_32_BITS = constant("does not fit into 32 bits")

# The units of Go's time.ParseDuration in nanoseconds. Go accepts both the micro sign (U+00B5) and Greek mu (U+03BC).
_UNITS = {
    "ns": 1,
    "us": 1_000,
    "\u00b5s": 1_000,
    "\u03bcs": 1_000,
    "ms": 1_000_000,
    "s": 1_000_000_000,
    "m": 60_000_000_000,
    "h": 3_600_000_000_000,
}
_TERM = re.compile(r"([0-9]*)(\.[0-9]*)?([^0-9.]*)")
_LIMIT = 1 << 63


def parse_duration(text: str) -> int:
    """Parse a Go duration, such as `1h30m` or `-1.5h`, and return it in nanoseconds.

    Raises:
        ValueError: Go would reject the string, for example because it overflows a signed 64-bit integer.
    """
    if isinstance(result := nanoseconds_or_problem(text), str):
        raise ValueError(result)  # noqa: TRY004 - the string is a reason, not a wrong argument
    return result


def nanoseconds_or_problem(text: str) -> int | str:
    """Return the result of `time.ParseDuration`, including its rounding of fractions, or why it rejects the string."""
    sign, rest = text[:1], text
    if sign in {"-", "+"}:
        rest = text[1:]
    if rest == "0":
        return 0
    if not rest:
        return _EMPTY_DURATION
    total, position = 0, 0
    while position < len(rest):
        match = _TERM.match(rest, position)
        assert match is not None  # the pattern matches everything, if only as nothing
        whole, fraction, unit = match.groups()
        if not whole and fraction in {None, "."}:
            return _MISSING_NUMBER
        if not unit:
            return _MISSING_UNIT
        if unit not in _UNITS:
            return _UNKNOWN_UNIT
        whole = whole.lstrip("0")  # Go accepts any number of zeros, but `int()` rejects more than 4,300 digits
        if len(whole) > 19:
            return _TOO_LONG
        total += int(whole or "0") * _UNITS[unit] + (_fraction(fraction, _UNITS[unit]) if fraction else 0)
        if total > _LIMIT:
            return _TOO_LONG
        position = match.end()
    if sign == "-":
        return -total
    if total == _LIMIT:
        return _TOO_LONG
    return total


def _fraction(text: str, unit: int) -> int:
    value, scale = 0, 1.0
    for digit in text[1:]:
        if value > (_LIMIT - 1) // 10:
            break  # Go stops reading where one more digit could overflow
        longer = value * 10 + int(digit)
        if longer > _LIMIT:
            break
        value = longer
        scale *= 10
    return int(float(value) * (float(unit) / scale))


def duration_problem(text: str) -> str | None:
    """Return why Go's `time.ParseDuration` rejects a string, or None."""
    result = nanoseconds_or_problem(text)
    return result if isinstance(result, str) else None


# Splits a quantity into number and suffix as resource.ParseQuantity does. Both may be empty, and any remaining input is
# an error.
_QUANTITY = re.compile(r"[+-]?([0-9]*(?:\.[0-9]*)?)([eEinumkKMGTP]*(?:[+-]?[0-9]*))")
_SUFFIXES = frozenset({"", *"numkMGTPE", "Ki", "Mi", "Gi", "Ti", "Pi", "Ei"})
_EXPONENT = re.compile(r"[eE][+-]?[0-9]+")


def split_quantity(text: str) -> tuple[str, str]:
    """Return the unsigned number and the suffix of a valid quantity."""
    match = _QUANTITY.match(text)
    assert match is not None
    return match[1], match[2]


def quantity_problem(text: str) -> str | None:
    """Return why Kubernetes' `resource.ParseQuantity` rejects a string, or None."""
    if not text:
        return _EMPTY_QUANTITY
    match = _QUANTITY.match(text)
    assert match is not None  # the pattern matches everything, if only as nothing
    number, suffix = match.groups()
    exponent = _EXPONENT.fullmatch(suffix)
    if match.end() < len(text) or not (exponent or suffix in _SUFFIXES):
        return _UNKNOWN_SUFFIX
    if exponent and not _fits(suffix[1:], 64):
        return _LARGE_EXPONENT
    # Go treats a missing number as zero, but only on its int64 fast path, which these suffixes do not take.
    # The exponent can have any number of leading zeros, which `float` accepts and `int` does not.
    if number in {"", "."} and (suffix in {"Pi", "Ei"} or (exponent and float(suffix[1:]) < -9)):
        return _NO_NUMBER
    return None


def _fits(digits: str, bits: int) -> bool:
    """Return whether a decimal string fits into a signed integer of the given width."""
    negative = digits.startswith("-")
    digits = digits.lstrip("+-").lstrip("0")
    limit = (1 << (bits - 1)) - (not negative)
    return len(digits) <= 20 and int(digits or "0") <= limit


_TIME = re.compile(
    r"([0-9]{4})-([0-9]{2})-([0-9]{2})T([0-9]{1,2}):([0-9]{2}):([0-9]{2})(?:[.,]([0-9]+))?(?:Z|[+-]([0-9]{2}):([0-9]{2}))"
)


def time_problem(text: str, *, micro: bool = False) -> str | None:
    """Return why Kubernetes rejects a string as a `metav1.Time`, or with `micro` as a `metav1.MicroTime`, or None.

    Go's `time.Parse` is more lenient than RFC 3339: it accepts a one-digit hour, a decimal comma and an offset of up
    to 24:60. It requires an uppercase `T` and `Z`, and rejects leap seconds. A `MicroTime` must have exactly six
    fractional digits.
    """
    match = _TIME.fullmatch(text)
    if match is None:
        return _NO_TIMESTAMP
    year, month, day, hour, minute, second = (int(part) for part in match.groups()[:6])
    fraction, offset_hours, offset_minutes = match.groups()[6:]
    try:
        date(year or 2000, month, day)  # Python has no year 0, so use another leap year.
    except ValueError:
        return _NO_SUCH_DAY
    if hour > 23 or minute > 59 or second > 59 or int(offset_hours or 0) > 24 or int(offset_minutes or 0) > 60:
        return _NO_SUCH_TIME
    if micro and len(fraction or "") != 6:
        return f"a MicroTime has six digits of a second's fraction, not {len(fraction or '')}"
    return None


def duration_rule(raw: bytes) -> str | None:
    """Validate JSON as a `metav1.Duration`, which must be a string. Go rejects a JSON number."""
    text, wrong_type = string_of(raw)
    return wrong_type or duration_problem(text)


def time_rule(raw: bytes) -> str | None:
    """Validate JSON as a `metav1.Time`, which is a string with an RFC 3339 timestamp."""
    text, wrong_type = string_of(raw)
    return wrong_type or time_problem(text)


def micro_time_rule(raw: bytes) -> str | None:
    """Validate JSON as a `metav1.MicroTime`, which is an RFC 3339 timestamp with six fractional digits."""
    text, wrong_type = string_of(raw)
    return wrong_type or time_problem(text, micro=True)


def quantity_rule(raw: bytes) -> str | None:
    """Validate JSON as a `resource.Quantity`, which is a string or a number.

    Like the Go decoder, this strips the quotes and whitespace but does not interpret JSON escapes.
    """
    kind = json_type(raw)
    if kind not in {"a string", "a number"}:
        return f"{kind}, not a quantity"
    try:
        text = (raw[1:-1] if kind == "a string" else raw).decode()
    except UnicodeDecodeError:
        return "invalid UTF-8"
    return quantity_problem(text.strip())


_INTEGER = re.compile(rb"-?[0-9]+")


def int_or_string_rule(raw: bytes) -> str | None:
    """Validate JSON as an `intstr.IntOrString`, which is a string or a 32-bit integer."""
    kind = json_type(raw)
    if kind == "a string":
        return string_of(raw)[1]
    if kind != "a number":
        return f"{kind}, neither an integer nor a string"
    if not _INTEGER.fullmatch(raw):
        return _NOT_WHOLE
    return None if _fits(raw.decode(), 32) else _BEYOND_32_BITS


def string_of(raw: bytes) -> tuple[str, str | None]:
    """Decode a JSON string. Return the string and None, or "" and the reason why the JSON is not a valid string."""
    kind = json_type(raw)
    if kind != "a string":
        return "", f"{kind}, not a string"
    try:
        return str(raw_json.decode_json(raw)), None
    except ValueError as error:
        return "", str(error)


_TYPES = {b'"': "a string", b"{": "an object", b"[": "a list", b"t": "a boolean", b"f": "a boolean"}
_TYPES |= {bytes([first]): "a number" for first in b"-0123456789"}


def json_type(raw: bytes) -> str:
    """Return the type of undecoded JSON as a phrase for messages, such as `a string`, `a list` or `null`."""
    return _TYPES.get(raw[:1]) or ("null" if raw[:4] == b"null" else "no JSON value")
