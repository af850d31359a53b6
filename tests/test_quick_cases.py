"""Which cases the marker `quick_cases` leaves among the quick tests."""

import pytest


@pytest.mark.quick_cases(3)
@pytest.mark.parametrize("number", [1, 2, 3])
@pytest.mark.parametrize("letter", ["a", "b"])
def test_each_value_has_a_quick_case(request, letter, number):
    """When as many cases are quick as the longest list has values, it should choose each value, and mark the rest."""
    is_quick = request.node.get_closest_marker("long") is None
    assert is_quick == ((letter, number) in {("a", 1), ("b", 2), ("a", 3)})
