"""`Duration`, `Quantity` and `Metadata` as values."""

from __future__ import annotations  # as in the modules of many users

import copy
import json
import math
import pickle
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from fractions import Fraction
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from eviction import Deadline
from informer import Duration, Metadata, Quantity, checks
from informer._models.read.reader import Reader, UnfitError
from tests.models.reading import LIBRARIES, REQUIRED, THINGS, each_library, make, read, thing

DATA = Path(__file__).parents[2] / "data"
DURATIONS = json.loads((DATA / "go_duration_table.json").read_text())
QUANTITIES = json.loads((DATA / "server_formats.json").read_text())["quantity"]


def test_duration_parsing_matches_go() -> None:
    """When a duration string is parsed, it should be accepted or rejected as in Go, with the same value."""
    for row in DURATIONS:
        if row["ok"]:
            sign = (row["ns"] > 0) - (row["ns"] < 0)  # A duration that is not zero stays so.
            microseconds = int(Fraction(row["ns"], 1000)) or sign
            assert Duration.parse(row["input"]) // timedelta(microseconds=1) == microseconds, row
        else:
            with pytest.raises(ValueError, match="not a duration"):
                Duration.parse(row["input"])


@pytest.mark.parametrize("text", ["0s", "1µs", "1.5ms", "999ms", "1s", "1.000001s", "10m0s", "1h0m0s", "-48h30m0.5s"])
def test_duration_is_formatted_as_in_go(text: str) -> None:
    """When a `Duration` is converted to a string, the result should match Go's `time.Duration` format, such as "1h0m0s"
    or "1.5ms".
    """
    assert str(Duration.parse(text)) == f"{Duration.parse(text)}" == text


@pytest.mark.long
@given(st.timedeltas(timedelta(days=-100_000), timedelta(days=100_000)))
def test_duration_survives_a_round_trip(value: timedelta) -> None:
    """When a Duration is formatted with `str()` as a Go duration such as "1m30s", `Duration.parse` should turn that
    string back into the original value.
    """
    assert Duration.parse(str(Duration.of(value))) == value


def test_duration_arithmetic_returns_durations() -> None:
    """When a Duration is added to a timedelta, negated, or multiplied or divided by a number, the result should be a
    Duration rather than a plain timedelta.
    """
    one, plain = Duration.parse("1h"), timedelta(minutes=40)
    results = [one + plain, plain + one, one - plain, plain - one, one * 2, 0.5 * one, one / 4, one // 4, one % plain]
    results += [-one, +one, abs(-one), divmod(one, plain)[1], copy.deepcopy(one), pickle.loads(pickle.dumps(one))]
    assert {type(result) for result in results} == {Duration}
    minutes = [result / timedelta(minutes=1) for result in results]
    assert minutes == [100, 100, 20, -20, 120, 30, 15, 15, 20, -60, 60, 60, 20, 60, 60]
    start = datetime(2030, 1, 1, tzinfo=UTC)
    assert one + start == start + one == start.replace(hour=1)


@pytest.mark.parametrize(
    ("text", "value", "written"),
    [
        ("1.5Gi", 3 * 2**29, "1536Mi"),
        ("1024Mi", 2**30, "1Gi"),
        ("0.1", Fraction(1, 10), "100m"),
        ("-1500m", Fraction(-3, 2), "-1500m"),
        ("12e6", 12_000_000, "12e6"),
        ("1000", 1000, "1k"),
        ("0.5Ki", 512, "512"),
        ("62.5Ki", 64_000, "64k"),
        ("0.1n", Fraction(1, 10**9), "1n"),
        ("100Ei", 2**63 - 1, "9223372036854775807"),
        ("123456789012345678901234567890123", 123456789012345678901234567890123, "123456789012345678901234567890123"),
        ("0Mi", 0, "0"),
    ],
)
def test_quantity_is_parsed_exactly_and_formatted_canonically(text: str, value: Fraction, written: str) -> None:
    """When `Quantity.parse` is given a string such as "0.1", the result should have no floating-point error and should
    print in Kubernetes' canonical form, here "100m".
    """
    quantity = Quantity.parse(text)
    assert (quantity, hash(quantity), str(quantity), f"{quantity}") == (value, hash(value), written, written)
    assert repr(pickle.loads(pickle.dumps(quantity))) == repr(copy.deepcopy(quantity)) == repr(Quantity(text))


def test_quantity_arithmetic_keeps_type_and_notation() -> None:
    """When a Quantity is used in arithmetic, the result should be a Quantity in the same notation: 1Gi * 0.5 is 512Mi."""
    memory, cpu = Quantity("1Gi"), Quantity("100m")
    results = [memory + Quantity("512Mi"), memory - 1024, memory * 0.5, 3 * cpu, cpu / 3, -cpu, abs(-memory), 1 - cpu]
    results += [
        sum([memory, memory]),
        sum([cpu] * 10),
        Decimal(1) + cpu,
        Quantity("1e30") + cpu,
        memory // 1,
        memory % 1000,
    ]
    assert {type(result) for result in results} == {Quantity}
    assert [str(result) for result in results[:11]] == [
        *("1536Mi", "1048575Ki", "512Mi", "300m", "33333334n", "-100m", "1Gi", "900m", "2Gi", "1", "1100m"),
    ]
    assert results[11] == 10**30 + Fraction(1, 10)
    assert cpu < Quantity(0.2) < 1 < memory
    assert (int(memory), float(cpu), f"{cpu:.2f}", f"{memory:>4}") == (2**30, 0.1, "0.10", " 1Gi")
    with pytest.raises(TypeError):
        memory + "1Gi"
    with pytest.raises(ValueError, match="not a quantity"):
        memory * float("nan")


def test_wrong_argument_type_raises_type_error() -> None:
    """When `Duration()` gets a string, or `Duration.parse` or `Quantity.parse` gets a number, it should raise
    TypeError.
    """
    with pytest.raises(TypeError, match=r"Duration\.parse\('10m'\)"):
        Duration("10m")
    for cls in (Duration, Quantity):
        with pytest.raises(TypeError, match="str"):
            cls.parse(5)


def test_huge_quantity_is_never_expanded() -> None:
    """When a Quantity is 1e2000000001, comparing, adding and printing should work without computing its two billion
    digits. Converting it to int should raise OverflowError.
    """
    huge = Quantity("1e2000000001")
    assert huge + 1 > huge > Quantity("1Ei") > Quantity("1e-2000000000") == Quantity("1n")
    assert str(huge) == "1e2000000001"
    for written_out in (int, round, math.ceil, math.floor, math.trunc, Fraction, "{:.1f}".format, "{:%}".format):
        with pytest.raises(OverflowError, match="more than 1000 digits"):
            written_out(huge / Quantity("1Gi"))
    assert (f"{huge:.1e}", f"{Quantity('0e2000000001'):f}") == ("1.0e+2000000001", "0")
    assert (math.ceil(Quantity("1500m")), round(Quantity("1250m"), 1)) == (2, Decimal("1.2"))


@pytest.mark.long
@each_library
def test_models_accept_the_same_values_as_checks(library: str) -> None:
    """When a model has a Duration or Quantity field, the field should accept exactly the same values as the validator
    `checks.duration` or `checks.quantity`.
    """
    texts = [row["input"] for row in DURATIONS] + QUANTITIES["accepted"][::3] + QUANTITIES["refused"][::3]
    for hint, check in ((Duration, checks.duration("it")), (Quantity, checks.quantity("it"))):
        reader = Reader(make(library, it=(hint, REQUIRED)), THINGS)
        for value in [*texts, 0, 5, 1.5, 1e30, True, [], {}]:
            try:
                found = type(reader.read(thing({"it": value})).it)
            except UnfitError:
                found = None
            assert found is (None if [*check(thing({"it": value}))] else hint), value


def test_value_types_work_in_pydantic_without_an_informer() -> None:
    """When a pydantic model with Metadata, Duration and Quantity fields is used without an informer, it should
    validate, serialize and produce a JSON schema.
    """
    model = make("pydantic", metadata=(Metadata, REQUIRED), wait=(Duration, REQUIRED), size=(Quantity, REQUIRED))
    made = model(metadata={"name": "a"}, wait=timedelta(minutes=90), size="1024Mi")
    written = json.loads(made.model_dump_json())
    assert (written["metadata"]["name"], written["wait"], written["size"]) == ("a", "1h30m0s", "1Gi")
    assert model.model_validate_json(made.model_dump_json()) == model(**made.model_dump()) == made
    assert model.model_json_schema()["properties"]["wait"]["type"] == "string"


def test_metadata_repr_hides_annotation_values() -> None:
    """When `Metadata` is printed, it should hide annotation values, because kubectl's last-applied-configuration
    annotation can contain a whole Secret.
    """
    metadata = Metadata(name="a", annotations={"applied": "secret"})
    assert repr(metadata).startswith("Metadata(")
    assert "secret" not in repr(metadata)
    assert {metadata: 1}[pickle.loads(pickle.dumps(metadata))] == 1


class KeywordMetadata(Metadata, kw_only=True):
    generate_name: str = ""


class MutableMetadata(Metadata, frozen=False):
    pass


def test_subclass_of_metadata_can_be_copied_and_pickled() -> None:
    """When a program subclasses `Metadata`, its instances should be copied and pickled as any Struct is."""
    original = KeywordMetadata(name="a", generate_name="a-")
    assert copy.deepcopy(original) == pickle.loads(pickle.dumps(original)) == original
    mutable = MutableMetadata(name="a")
    copy.copy(mutable).name = "b"
    assert mutable.name == "a"


@pytest.mark.parametrize("millis", [100, 300, 700])
def test_quantity_is_ordered_against_a_float_as_printed(millis: int) -> None:
    """When `Quantity("100m")` is compared with the float 0.1, it should be neither less nor greater, although the float
    is not exactly one tenth.
    """
    quantity, number = Quantity(f"{millis}m"), millis / 1000
    assert number <= quantity <= number
    assert [quantity < number, quantity > number] == [False, False]
    assert number - 0.001 < quantity < float("inf")


def test_quantity_accepts_a_float_subclass():
    """When a float has its own `repr`, as NumPy's floats do, `Quantity` should still read its value."""

    class Float64(float):
        def __repr__(self):
            return f"np.float64({float(self)})"

    assert str(Quantity(Float64(0.1))) == "100m"


@pytest.mark.parametrize(
    ("text", "specifier", "expected"),
    [
        ("1500m", ".2", "1.5"),
        ("1500m", ">6.2", "   1.5"),
        ("5", "03", "005"),
        ("2k", "+f", "+2000"),
        ("1Gi", "*^5s", "*1Gi*"),
    ],
)
def test_formatting_never_changes_the_value_of_a_quantity(text: str, specifier: str, expected: str) -> None:
    """When a format does more than pad, it should apply to the number, and never cut or extend the string."""
    assert format(Quantity(text), specifier) == expected
    with pytest.raises(ValueError, match="invalid format string"):
        format(Quantity(text), ".2s")


@pytest.mark.parametrize(
    ("library", "hint"), [*((library, Duration) for library in LIBRARIES), ("dataclass", timedelta)]
)
def test_shortest_timeout_is_a_limit(library: str, hint: type) -> None:
    """When a model reads the timeout `1ns`, it should give a deadline that has expired, and not one without a limit."""
    timeout = read(make(library, timeout=(hint, REQUIRED)), {"timeout": "1ns"}).timeout
    assert Deadline.since(datetime(2020, 1, 1, tzinfo=UTC), timeout).expired


def test_duration_needs_a_unit() -> None:
    """When `Duration` gets a bare number, it should raise unless that is zero. Copies and pickles should still work."""
    with pytest.raises(TypeError, match=r"use Duration\(seconds="):
        Duration(600)
    days = Duration(days=600)
    assert (Duration(0), copy.copy(days), pickle.loads(pickle.dumps(days))) == (timedelta(0), days, days)


@pytest.mark.parametrize("value", [None, 600])
def test_parsing_names_the_wrong_type(value: object) -> None:
    """When `Duration.parse` gets something other than a string, it should say what it got."""
    with pytest.raises(TypeError, match=f"text must be a string such as '10m', not {type(value).__name__}"):
        Duration.parse(value)
