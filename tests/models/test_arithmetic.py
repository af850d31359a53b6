"""The boundaries of formatting and arithmetic of `Duration` and `Quantity`."""

from __future__ import annotations

from datetime import timedelta
from decimal import Decimal

import pytest

from informer import Duration, Quantity


@pytest.mark.parametrize("text", ["0s", "999µs", "1ms", "999.999ms", "1s", "59s", "1m0s", "59m0s", "1h0m0s", "-1µs"])
def test_duration_at_the_boundaries_of_its_units(text):
    """When a duration is at the boundary of a unit, it should be formatted as Go formats it."""
    assert str(Duration.parse(text)) == text


def test_types_of_duration_arithmetic():
    """When arithmetic yields a length of time, it should be a Duration, and a ratio should stay a number."""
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
def test_notation_of_a_quantity(compute, text):
    """When a quantity is parsed or computed, it should be formatted in the notation of its first non-zero operand."""
    assert str(compute()) == text


def test_quantity_and_other_types():
    """When a quantity meets a float, the float should count as its decimal digits; other types should be rejected."""
    assert Quantity("300m") <= 0.3
    assert Quantity("300m") < Decimal("0.31")
    with pytest.raises(TypeError):
        assert Quantity(1) < "2"
    with pytest.raises(TypeError):
        Quantity(1) + "2"


def test_digits_of_a_quantity():
    """When a quantity has no excess decimal places, none should be added, and only a huge one should refuse `int`."""
    assert f"{Quantity('1500m'):f}" == "1.500"
    assert int(Quantity("1e1000")) == 10**1000
    with pytest.raises(OverflowError):
        int(Quantity("1e1001"))


def test_quantity_as_the_right_operand():
    """When only the right operand is a quantity, the order should be kept, and the result should have its notation."""
    assert str(4096 - Quantity("1Ki")) == "3Ki"
    assert str(Quantity(0) + Quantity("1Ki")) == "1Ki"
    assert str(Quantity(0) + 1024) == "1024"


def test_quantity_compared_with_another_type():
    """When a quantity is ordered against a string, it should raise TypeError and not parse the string."""
    with pytest.raises(TypeError):
        _ = Quantity(1) < "2"


def test_largest_binary_quantity():
    """When a binary quantity exceeds an int64, it should be capped as in Go, and a larger sum should be decimal."""
    assert str(Quantity("8Ei")) == "9223372036854775807"
    assert str(Quantity("4Ei") * 2) == "9223372036854775808"
