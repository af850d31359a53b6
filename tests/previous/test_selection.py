"""Which error messages the previous release's tests still require."""

import pytest

from informer import InformerError
from tests.previous.selection import raises_in_any_wording


class OwnError(ValueError):
    pass


@pytest.mark.parametrize("kind", [TypeError, ValueError, RuntimeError])
def test_match_is_ignored_for_type_value_and_runtime_errors(kind):
    """When a plain TypeError, ValueError or RuntimeError is raised, the `pytest.raises` substitute used for the
    previous release's tests should ignore its `match=` pattern. These errors report programming mistakes, so their
    messages may be reworded.
    """
    with raises_in_any_wording(kind, match="old") as raised:
        raise kind("new")
    assert raised.type is kind


@pytest.mark.parametrize(
    ("expected", "raised"), [(ValueError, OwnError), (InformerError, InformerError), (KeyError, KeyError)]
)
def test_match_is_enforced_for_key_errors_and_custom_exceptions(expected, raised):
    """When a KeyError or a custom exception is raised, the `pytest.raises` substitute used for the previous release's
    tests should enforce its `match=` pattern. Only a plain TypeError, ValueError or RuntimeError may be reworded
    between releases.
    """
    with raises_in_any_wording(expected, match="old"):
        raise raised("old")
    with pytest.raises(AssertionError), raises_in_any_wording(expected, match="old"):
        raise raised("new")


def test_lenient_raises_fails_on_a_wrong_or_missing_exception():
    """When the wrong type of exception is raised, or none at all, the lenient `pytest.raises` substitute used for the
    previous release's tests should still fail the test.
    """
    with pytest.raises(ValueError, match="old"), raises_in_any_wording(TypeError, match="old"):
        raise ValueError("old")
    with pytest.raises(pytest.fail.Exception), raises_in_any_wording(TypeError, match="old"):
        pass
