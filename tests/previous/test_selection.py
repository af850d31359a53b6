"""Which error messages the previous release's tests still require."""

import pytest

from informer import InformerError
from tests.previous.selection import raises_in_any_wording


class OwnError(ValueError):
    pass


@pytest.mark.parametrize("kind", [TypeError, ValueError, RuntimeError])
def test_message_of_a_programming_mistake_may_change(kind):
    """When a TypeError, ValueError or RuntimeError has a message that differs from `match`, `raises_in_any_wording`
    should accept it.
    """
    with raises_in_any_wording(kind, match="old") as raised:
        raise kind("new")
    assert raised.type is kind


@pytest.mark.parametrize(
    ("expected", "raised"), [(ValueError, OwnError), (InformerError, InformerError), (KeyError, KeyError)]
)
def test_message_of_any_other_exception_must_match(expected, raised):
    """When an exception is not exactly a TypeError, ValueError or RuntimeError (a KeyError or a subclass of ValueError,
    for example), `raises_in_any_wording` should require its message to match.
    """
    with raises_in_any_wording(expected, match="old"):
        raise raised("old")
    with pytest.raises(AssertionError), raises_in_any_wording(expected, match="old"):
        raise raised("new")


def test_the_type_is_still_required():
    """When the wrong type of exception is raised, or none at all, `raises_in_any_wording` should fail the test."""
    with pytest.raises(ValueError, match="old"), raises_in_any_wording(TypeError, match="old"):
        raise ValueError("old")
    with pytest.raises(pytest.fail.Exception), raises_in_any_wording(TypeError, match="old"):
        pass
