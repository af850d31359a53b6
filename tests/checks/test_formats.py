import json
import re
from datetime import datetime
from fractions import Fraction
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from informer.checks import _formats as formats

DATA = Path(__file__).parents[1] / "data"
TABLE = json.loads((DATA / "go_duration_table.json").read_text())
NANOSECONDS = {
    "ns": 1,
    "us": 10**3,
    "µs": 10**3,
    "μs": 10**3,
    "ms": 10**6,
    "s": 10**9,
    "m": 60 * 10**9,
    "h": 3600 * 10**9,
}


def parsed(text: str) -> int | None:
    try:
        return formats.parse_duration(text)
    except ValueError:
        return None


def test_go_duration_table_is_complete():
    """When the recorded results of Go's `time.ParseDuration` are loaded as test data, there should be 338 of them.
    Otherwise a truncated file would silently weaken the tests of our duration parser.
    """
    assert len(TABLE) == 338
    assert sum(row["ok"] for row in TABLE) == 157


@pytest.mark.quick_cases(23)
@pytest.mark.parametrize("row", TABLE, ids=lambda row: ascii(row["input"])[:40])
def test_duration_agrees_with_go(row):
    """When our duration parser is given a string, it should agree with Go's `time.ParseDuration` on whether the string
    is valid and on its value in nanoseconds.
    """
    assert parsed(row["input"]) == row["ns"]
    assert (formats.duration_problem(row["input"]) is None) == row["ok"]


@pytest.mark.parametrize("text", ["0", "300ms", "-1.5h", "+5s", "1h30m", ".5s", "5.s", "1µs", "1μs"])
def test_valid_duration_is_accepted(text):
    """When the duration validator is given a Go duration such as "1h30m", it should accept the string."""
    assert formats.duration_rule(json.dumps(text).encode()) is None


@pytest.mark.parametrize(
    "raw", ['""', '"1"', '"1d"', '"1 h"', '"h"', '".s"', '"1e3s"', '"１m"', "1", "true", "[]", "{}", "null"]
)
def test_invalid_duration_is_rejected(raw):
    """When the duration validator is given a JSON value that is not a Go duration string, such as "1d" or the number 1,
    it should reject the value.
    """
    assert formats.duration_rule(raw.encode())


terms = st.tuples(st.integers(0, 10**6), st.text("0123456789", max_size=9), st.sampled_from(sorted(NANOSECONDS)))


@pytest.mark.long
@given(st.sampled_from(["", "-", "+"]), st.lists(terms, min_size=1, max_size=5))
def test_fractional_duration_is_accurate_to_a_nanosecond_per_component(sign, parts):
    """When `parse_duration` parses a duration with decimal fractions, such as "1.5h2.25s", the result should be off by
    at most one nanosecond for each component.
    """
    text = sign + "".join(f"{whole}.{fraction}{unit}" for whole, fraction, unit in parts)
    exact = sum(Fraction(f"{whole}.{fraction or 0}") * NANOSECONDS[unit] for whole, fraction, unit in parts)
    try:
        found = formats.parse_duration(text)
    except ValueError:
        assert exact > 2**63 - 1 - len(parts), "only what does not fit is refused"
        return
    assert abs(abs(found) - exact) <= len(parts)
    assert (found <= 0) if sign == "-" else (found >= 0)


@given(st.text(st.sampled_from("0123456789.+-hmsnuµμ dK\n\x00１e"), max_size=12))
def test_duration_grammar_agrees_with_a_slow_reference(text):
    """When `parse_duration` is given a random string, it should accept the string if and only if a regular expression
    for Go's duration syntax matches it.
    """
    one = r"(?:[0-9]+(?:\.[0-9]*)?|\.[0-9]+)(?:ns|us|µs|μs|ms|h|m|s)"
    good = re.fullmatch(rf"[+-]?(?:0|(?:{one})+)", text)
    assert (parsed(text) is not None) == bool(good)


@pytest.mark.parametrize(
    "text",
    [
        "0",
        "100m",
        "1Ki",
        "1k",
        "12e6",
        "1E3",
        "+5",
        "-1",
        ".5",
        "5.",
        "1.5Gi",
        "1e3",
        "2",
        "0.5",
        "1E",
        "1Ei",
        "1n",
        "1u",
        "1.G",
        "1e-3",
        "1E+3",
        "00012",
        "1e400",
        "9223372036854775808",
    ],
)
def test_valid_quantity_is_accepted(text):
    """When the quantity validator is given a Kubernetes quantity such as "100m" or "1Ki", it should accept the string."""
    assert formats.quantity_problem(text) is None
    assert formats.quantity_rule(json.dumps(text).encode()) is None


@pytest.mark.parametrize(
    "text",
    [
        *["", "1gi", "1K", "1 Gi", "1.2.3", "0x10", "1Mib", "two", "1GB", ".07893E985.90504", " 1", "1 ", "aoeu"],
        *[
            "1.1.M",
            "1+1.0M",
            "0.1mi",
            "0.1am",
            ".5i",
            "1i",
            "-3.01i",
            "-3.01e-",
            "1e",
            "1Ee5",
            "+-1",
            "１",
            "1e9223372036854775808",
        ],
    ],
)
def test_invalid_quantity_is_rejected(text):
    """When the quantity validator is given a string that is not a Kubernetes quantity, such as "1GB" or "1 Gi", it
    should reject the string.
    """
    assert formats.quantity_problem(text)


@pytest.mark.parametrize("text", ["+", "-", ".", "Ki", "-.m"])
def test_quantity_without_digits_is_accepted(text):
    """When the quantity validator is given a quantity without digits, such as "Ki" or "+", it should accept the string,
    because Go's ParseQuantity reads it as zero.
    """
    assert formats.quantity_problem(text) is None


@pytest.mark.parametrize(
    ("raw", "good"),
    [
        ("0.5", True),
        ("2", True),
        ("1e3", True),
        ('" 1Gi "', True),  # the decoder trims what the parser would refuse
        ('"\\u0031"', False),  # and never looks at escapes
        ("true", False),
        ("false", False),
        ("[]", False),
        ("{}", False),
        ('""', False),
        ('"\xff"', False),
    ],
)
def test_json_quantity_follows_the_go_decoder(raw, good):
    """When `quantity_rule` validates a JSON value, it should accept 0.5 and " 1Gi " as Go does. It should reject
    booleans, lists, objects and strings with Unicode escapes.
    """
    assert (formats.quantity_rule(raw.encode("latin-1")) is None) is good


@given(st.text(st.sampled_from("0123456789.+-eEinumkKMGTP x"), max_size=8))
def test_quantity_validator_agrees_with_a_regular_expression(text):
    """When the quantity validator is given a random string that starts with a number, it should accept the string if
    and only if a regular expression for Kubernetes quantities matches it.
    """
    pattern = r"(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?[0-9]+))?"
    if re.fullmatch(pattern, text):
        assert formats.quantity_problem(text) is None
    elif re.match(r"[+-]?[.]?[0-9]", text):  # beyond the pattern Go takes only numbers without digits, as zero
        assert formats.quantity_problem(text)


@pytest.mark.parametrize(
    ("raw", "good"),
    [
        ("1", True),
        ("-0", True),
        ("2147483647", True),
        ("-2147483648", True),
        ('"25%"', True),
        ('""', True),
        ("2147483648", False),
        ("-2147483649", False),
        ("9" * 5000, False),
        ("1.0", False),
        ("1e3", False),
        ("true", False),
        ("false", False),
        ("[]", False),
        ("{}", False),
        ('"\\ud800"', False),
    ],
    ids=lambda value: str(value)[:12],
)
def test_int_or_string_accepts_only_int32_and_strings(raw, good):
    """When a value is validated as an IntOrString, it should pass only if it is a 32-bit integer or a string."""
    assert (formats.int_or_string_rule(raw.encode()) is None) is good


@pytest.mark.parametrize(
    ("text", "good"),
    [
        ("2026-11-29T10:00:00Z", True),
        ("2026-11-29T10:00:00.1Z", True),
        ("2026-11-29T10:00:00.123456789Z", True),
        ("2026-11-29T10:00:00+05:30", True),
        ("2026-11-29T10:00:00-24:60", True),
        ("0000-02-29T00:00:00Z", True),
        ("2024-02-29T00:00:00Z", True),
        ("2026-11-29T10:00:00.1234567890Z", True),
        ("2026-02-29T00:00:00Z", False),
        ("2026-11-29t10:00:00Z", False),
        ("2026-11-29T10:00:00z", False),
        ("2026-11-29 10:00:00Z", False),
        ("2026-11-29T10:00:00", False),
        ("2026-11-29T10:00:00.Z", False),
        ("2026-11-29T24:00:00Z", False),
        ("2026-11-29T10:60:00Z", False),
        ("2026-11-29T10:00:60Z", False),
        ("2026-11-29T10:00:00+25:00", False),
        ("2026-13-01T00:00:00Z", False),
        ("2026-11-29T10:00:00Z\n", False),
        ("２026-11-29T10:00:00Z", False),
        ("", False),
        ("2026-11-29", False),
    ],
)
def test_timestamp_follows_the_go_parser(text, good):
    """When a timestamp is validated, it should be accepted exactly if Go can parse it."""
    assert (formats.time_problem(text) is None) is good
    assert (formats.time_rule(json.dumps(text).encode()) is None) is good


@pytest.mark.long
@given(st.datetimes(timezones=st.timezones()))
def test_every_time_that_python_writes_is_a_timestamp(moment: datetime):
    """When the timestamp validator is given the output of `datetime.isoformat()` with a UTC offset in whole minutes, it
    should accept the string as RFC 3339.
    """
    text = moment.isoformat()
    if re.search(r"[+-]\d\d:\d\d$", text):  # offsets with seconds, of the time before time zones, are not RFC 3339
        assert formats.time_problem(text) is None


@given(st.binary(max_size=30))
def test_format_validators_never_raise_on_arbitrary_bytes(raw):
    """When the validator for durations, quantities, IntOrString or timestamps gets arbitrary bytes, it should return
    None or a short reason, and never raise.
    """
    for rule in (formats.duration_rule, formats.quantity_rule, formats.int_or_string_rule, formats.time_rule):
        reason = rule(raw)
        assert reason is None or (reason and len(reason) < 500)


@pytest.mark.parametrize("kind", ["quantity", "time", "micro_time"])
def test_quantity_and_time_validators_agree_with_real_api_servers(kind):
    """When the quantity, Time and MicroTime validators get strings that were once sent to real API servers, they should
    accept exactly those that the servers accepted. The responses were recorded on Kubernetes 1.36 for Time, and on
    Kubernetes 1.20 for the other two types.
    """
    said = json.loads((DATA / "server_formats.json").read_text())[kind]
    rule = {"quantity": formats.quantity_rule, "time": formats.time_rule, "micro_time": formats.micro_time_rule}[kind]
    assert [text for text in said["accepted"] if rule(json.dumps(text).encode())] == []
    assert [text for text in said["refused"] if not rule(json.dumps(text).encode())] == []
