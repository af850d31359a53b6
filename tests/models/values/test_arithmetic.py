"""The boundaries of formatting and arithmetic of `Duration` and `Quantity`."""

from datetime import timedelta
from decimal import Decimal

import pytest

from informer import Duration, Quantity


@pytest.mark.parametrize("text", ["0s", "999µs", "1ms", "999.999ms", "1s", "59s", "1m0s", "59m0s", "1h0m0s", "-1µs"])
def test_duration_at_a_unit_boundary_is_formatted_as_in_go(text):
    """When a Duration is just below or exactly at the next larger unit, such as "59s" or "1m0s", `str()` should format
    it as Go does.
    """
    assert str(Duration.parse(text)) == text


def test_duration_arithmetic_returns_a_duration_or_a_ratio():
    """When durations are added, subtracted or scaled, the result should be a Duration. Dividing one duration by another
    should give a plain number.
    """
    ten, four = Duration(minutes=10), timedelta(minutes=4)
    assert [str(one) for one in (ten + four, four - ten, ten * 2, ten / four)] == ["14m0s", "-6m0s", "20m0s", "2.5"]
    assert [str(one) for one in divmod(ten, four)] == ["2", "2m0s"]
    assert Duration.parse("-1500ns") == -timedelta(microseconds=1)


@pytest.mark.parametrize(
    ("compute", "text"),
    [
        (lambda: Quantity("1Ki"), "1Ki"),
        (lambda: Quantity("8Ei"), "9223372036854775807"),
        (lambda: Quantity("4Ei") * 2, "9223372036854775808"),
        (lambda: Quantity("1.0001Ki"), "1024102400u"),
        (lambda: Quantity("1e-10"), "1e-9"),
        (lambda: Quantity("1e0"), "1"),
        (lambda: Quantity("1000E"), "1e21"),
        (lambda: Quantity("3Gi") - Quantity("1Gi"), "2Gi"),
        (lambda: 3072 - Quantity("1Ki"), "2Ki"),
        (lambda: Quantity(0) + Quantity("1Gi"), "1Gi"),
        (lambda: Quantity(0) + 1024, "1024"),
    ],
)
def test_quantity_keeps_the_notation_of_its_first_operand(compute, text):
    """When a Quantity is printed, it should keep the notation that it was parsed from, such as 1Ki or 1e3. The result
    of arithmetic should use the notation of the first non-zero operand.
    """
    assert str(compute()) == text


def test_quantity_accepts_a_float_operand_but_not_a_string():
    """When a Quantity is compared with a float such as 0.3, it should treat the float as exactly 300m. A string operand
    should raise TypeError.
    """
    assert Quantity("300m") <= 0.3
    assert Quantity("300m") < Decimal("0.31")
    with pytest.raises(TypeError):
        assert Quantity(1) < "2"
    with pytest.raises(TypeError):
        Quantity(1) + "2"


def test_quantity_converts_exactly_unless_it_is_huge():
    """When a `Quantity` is formatted as a decimal or converted to int, the result should be exact. `int()` should
    accept 1e1000 but raise OverflowError for 1e1001.
    """
    assert f"{Quantity('1500m'):f}" == "1.500"
    assert int(Quantity("1e1000")) == 10**1000
    with pytest.raises(OverflowError):
        int(Quantity("1e1001"))


def test_result_takes_its_suffix_from_the_right_hand_quantity():
    """When a Quantity with a binary suffix is subtracted from a plain number or added to zero, the result should have a
    binary suffix too: `4096 - Quantity("1Ki")` prints as "3Ki".
    """
    assert str(4096 - Quantity("1Ki")) == "3Ki"
    assert str(Quantity(0) + Quantity("1Ki")) == "1Ki"
    assert str(Quantity(0) + 1024) == "1024"


def test_less_than_between_a_quantity_and_a_string_raises():
    """When a Quantity is compared with a string, as in `Quantity(1) < "2"`, the comparison should raise TypeError
    instead of parsing the string.
    """
    with pytest.raises(TypeError):
        _ = Quantity(1) < "2"


def test_binary_quantity_is_capped_at_int64():
    """When a quantity such as 8Ei is parsed, it should be capped at the largest int64, as in Go. A computed result such
    as 4Ei * 2 should not be capped, and should be formatted in decimal.
    """
    assert str(Quantity("8Ei")) == "9223372036854775807"
    assert str(Quantity("4Ei") * 2) == "9223372036854775808"
