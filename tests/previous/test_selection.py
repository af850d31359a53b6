"""Which error messages the previous release's tests still require."""

import pytest

from informer import InformerError
from tests.previous.selection import raises_in_any_wording


class OwnError(ValueError):
    pass


@pytest.mark.parametrize("kind", [TypeError, ValueError, RuntimeError])
def test_message_of_a_programming_mistake_may_change(kind):
    """When a built-in exception for a programming mistake has another text, the test should pass."""
    with raises_in_any_wording(kind, match="old") as raised:
        raise kind("new")
    assert raised.type is kind


@pytest.mark.parametrize(
    ("expected", "raised"), [(ValueError, OwnError), (InformerError, InformerError), (KeyError, KeyError)]
)
def test_message_of_any_other_exception_must_match(expected, raised):
    """When any other exception has another text, even a subclass of those types, the test should fail."""
    with raises_in_any_wording(expected, match="old"):
        raise raised("old")
    with pytest.raises(AssertionError), raises_in_any_wording(expected, match="old"):
        raise raised("new")


def test_the_type_is_still_required():
    """When the exception has another type, or none is raised, the test should fail."""
    with pytest.raises(ValueError, match="old"), raises_in_any_wording(TypeError, match="old"):
        raise ValueError("old")
    with pytest.raises(pytest.fail.Exception), raises_in_any_wording(TypeError, match="old"):
        pass
