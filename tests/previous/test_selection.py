"""Which error messages the previous release's tests still require."""

import pytest

from informer import InformerError
from tests.previous.selection import raises_in_any_wording


class OwnError(ValueError):
    pass


@pytest.mark.parametrize("kind", [TypeError, ValueError, RuntimeError])
def test_old_tests_accept_reworded_messages_for_programming_mistakes(kind):
    """When the previous release's tests run against the current code, `pytest.raises` should be patched to ignore
    `match=` for a plain TypeError, ValueError or RuntimeError. Those messages report programming mistakes and may be
    reworded.
    """
    with raises_in_any_wording(kind, match="old") as raised:
        raise kind("new")
    assert raised.type is kind


@pytest.mark.parametrize(
    ("expected", "raised"), [(ValueError, OwnError), (InformerError, InformerError), (KeyError, KeyError)]
)
def test_match_is_enforced_for_key_errors_and_custom_exceptions(expected, raised):
    """When the previous release's tests run against the current code, they should fail if the message of a KeyError or
    a custom exception no longer satisfies their `pytest.raises(match=...)`.
    """
    with raises_in_any_wording(expected, match="old"):
        raise raised("old")
    with pytest.raises(AssertionError), raises_in_any_wording(expected, match="old"):
        raise raised("new")


def test_raises_in_any_wording_fails_on_a_wrong_or_missing_exception():
    """When a block raises the wrong type of exception or none at all, `raises_in_any_wording` should fail the test.
    That helper is a variant of `pytest.raises` that tolerates reworded messages.
    """
    with pytest.raises(ValueError, match="old"), raises_in_any_wording(TypeError, match="old"):
        raise ValueError("old")
    with pytest.raises(pytest.fail.Exception), raises_in_any_wording(TypeError, match="old"):
        pass
