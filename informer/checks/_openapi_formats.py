"""Validates the `format` keyword of a CRD's schema as the API server's strfmt does, which differs from JSON Schema."""

import ipaddress
import re
from collections.abc import Callable, Mapping
from datetime import date
from decimal import Decimal

from informer.checks._formats import duration_problem

# Formats that the API server validates but this module does not. A format that the API server does not know is not
# listed, because the server ignores it too.
UNJUDGED = frozenset(
    {"bsonobjectid", "creditcard", "email", "hexcolor", "hostname", "isbn", "isbn10", "isbn13", "rgbcolor", "ssn"}
    | {"k8s-long-name", "k8s-short-name"}
)


def is_judged(name: str) -> bool:
    """Return whether `problem` can reject a value for this format."""
    return name in _RANGES or name.replace("-", "") in _STRINGS


def problem(name: str, value: object, kind: str) -> str | None:
    """Return why a value does not have a format, or None. An unknown format, or one for another type, gives None.

    Args:
        name: The format.
        value: The field's value.
        kind: The field's declared type. Numeric formats apply only if it is `integer` or `number`.
    """
    if isinstance(value, bool):
        return None
    if isinstance(value, int | float):
        low, high = _RANGES.get(name, (None, None)) if kind in {"integer", "number"} else (None, None)
        if low is not None and high is not None and not low <= value <= high:
            return f"does not fit into {name}"
        return None
    # The API server ignores dashes in the name of a format.
    accepts = _STRINGS.get(name.replace("-", "")) if isinstance(value, str) else None
    return None if accepts is None or accepts(str(value)) else f"not of the format {name}"


_FLOAT = 3.4028234663852886e38
_RANGES: Mapping[str, tuple[float, float]] = {
    "int32": (-(1 << 31), (1 << 31) - 1),
    "int64": (-(1 << 63), (1 << 63) - 1),
    "float": (-_FLOAT, _FLOAT),
}
_DATE = re.compile(r"([0-9]{4})-([0-9]{2})-([0-9]{2})")
_TIME = re.compile(r"([0-9]{2}):([0-9]{2}):([0-9]{2})(.[0-9]+)?(z|[+-][0-9]{2}:[0-9]{2})")
# The unit may be empty. Otherwise a search would fail at each digit of a number without one, in quadratic time.
_UNIT = re.compile(r"([0-9]+)\s*([A-Za-zµ]*)", re.ASCII)
_UNITS = (
    *(("ns", "nano"), ("us", "µs", "micro"), ("ms", "milli"), ("s", "sec"), ("m", "min")),
    *(("h", "hr", "hour"), ("d", "day"), ("w", "wk", "week")),
)


def _date(text: str) -> bool:
    match = _DATE.fullmatch(text)
    if match is None:
        return False
    year, month, day = map(int, match.groups())
    try:
        date(year or 2000, month, day)  # Python has no year 0, so use another leap year.
    except ValueError:
        return False
    return True


def _date_time(text: str) -> bool:
    day, mark, time = text.lower().partition("t")
    match = _TIME.fullmatch(time.partition("t")[0])  # The API server ignores everything from a second "T" on.
    return bool(mark and match and _date(day)) and bool(match and match[1] <= "23" and max(match[2], match[3]) <= "59")


def _duration(text: str) -> bool:
    """Accept a Go duration, or any string that contains a number with a unit, including days and weeks."""
    if duration_problem(text) is None:
        return True
    amounts = [(number, unit) for number, unit in _UNIT.findall(text) if unit]
    if any(Decimal(number) >= 1 << 63 for number, _ in amounts):  # `int` would raise for thousands of digits.
        return False
    units = [unit.lower() for _, unit in amounts]
    return any(unit in names or unit.startswith(names[-1]) for unit in units for names in _UNITS)


def _byte(text: str) -> bool:
    return len(text) % 4 == 0 and re.fullmatch(r"[A-Za-z0-9+/]+={0,2}", text) is not None


def _address(text: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    # Unlike Python, the API server accepts leading zeros and rejects an IPv6 zone.
    plain = re.sub(r"(?<![0-9A-Fa-f])0+(?=[0-9A-Fa-f])", "", text)
    try:
        return None if "%" in text else ipaddress.ip_address(plain)
    except ValueError:
        return None


def _ipv6(text: str) -> bool:
    """Accept an IPv6 address. Unlike in the formats `ipv4` and `cidr`, a group has at most four digits."""
    has_long_group = any(len(group) > 4 and "." not in group for group in text.split(":"))
    return ":" in text and not has_long_group and _address(text) is not None


def _cidr(text: str) -> bool:
    host, slash, bits = text.partition("/")
    address = _address(host)
    return (
        bool(slash)
        and address is not None
        and bits.isascii()
        and bits.isdigit()
        and Decimal(bits) <= address.max_prefixlen
    )


_MAC = re.compile(
    r"(?:[0-9A-Fa-f]{2}([:-])(?:[0-9A-Fa-f]{2}\1){4}(?:(?:[0-9A-Fa-f]{2}\1){2}(?:(?:[0-9A-Fa-f]{2}\1){12})?)?[0-9A-Fa-f]{2})"
    r"|(?:[0-9A-Fa-f]{4}\.){2}(?:[0-9A-Fa-f]{4}\.(?:(?:[0-9A-Fa-f]{4}\.){6})?)?[0-9A-Fa-f]{4}"
    r"|[0-9A-Fa-f]{12}(?:[0-9A-Fa-f]{4}(?:[0-9A-Fa-f]{24})?)?"  # Kubernetes 1.36 needs no separators.
)


def _uuid(version: str = "") -> Callable[[str], bool]:
    third = f"{version}[0-9a-f]{{3}}" if version else "[0-9a-f]{4}"
    fourth = "[89ab][0-9a-f]{3}" if version in {"4", "5"} else "[0-9a-f]{4}"
    pattern = re.compile(f"[0-9a-f]{{8}}-?[0-9a-f]{{4}}-?{third}-?{fourth}-?[0-9a-f]{{12}}", re.IGNORECASE | re.ASCII)
    return lambda text: pattern.fullmatch(text) is not None


_SCHEME = re.compile(r"[A-Za-z][A-Za-z0-9+.-]*:")
_BAD_ESCAPE = re.compile(r"%(?![0-9A-Fa-f]{2})")
_USER = re.compile(r"[-A-Za-z0-9._:~!$&'()*+,;=%@]*")
_NOT_IN_HOST = re.compile(r"[ #\\^`{|}]")
_ESCAPED_ASCII = re.compile(r"%(?!25)[0-7]")


def _uri(text: str) -> bool:
    """Accept an absolute URI or an absolute path, like Go's `url.ParseRequestURI`, which does not check the query."""
    if re.search(r"[\x00-\x1f\x7f]", text):
        return False
    has_scheme = _SCHEME.match(text) is not None
    rest = (text.partition(":")[2] if has_scheme else text).partition("?")[0]
    if not rest.startswith("/"):
        return has_scheme or text == "*"  # Nothing is checked in an opaque URI, such as `mailto:a`.
    if not (has_scheme and rest.startswith("//")):
        return not _BAD_ESCAPE.search(rest)
    authority, _, path = rest[2:].partition("/")
    user, _, host = authority.rpartition("@")
    if _BAD_ESCAPE.search(user) or _BAD_ESCAPE.search(path):
        return False
    return _USER.fullmatch(user) is not None and _host(host)


def _host(text: str) -> bool:
    """Accept a host with an optional port."""
    if "[" in text and re.search(r"\](:[0-9]*)?\Z", text):
        return True  # The rules for an address in brackets depend on the Go version of the server.
    if text.startswith("[") or _NOT_IN_HOST.search(text) or _BAD_ESCAPE.search(text):
        return False
    # Only the last colon starts a port, so a list of hosts such as `db-0:27017,db-1:27017` is valid.
    port = text.rpartition(":")[2] if ":" in text else ""
    return re.fullmatch(r"[0-9]*", port) is not None and not _ESCAPED_ASCII.search(text)


_STRINGS: Mapping[str, Callable[[str], bool]] = {
    "byte": _byte,
    "cidr": _cidr,
    "date": _date,
    "datetime": _date_time,
    "duration": _duration,
    "ipv4": lambda text: "." in text and _address(text) is not None,
    "ipv6": _ipv6,
    "mac": lambda text: _MAC.fullmatch(text) is not None,
    "uri": _uri,
    "uuid": _uuid(),
    "uuid3": _uuid("3"),
    "uuid4": _uuid("4"),
    "uuid5": _uuid("5"),
}
