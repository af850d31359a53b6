"""Which error messages the previous release's tests still require."""

import pytest

from informer import InformerError
from tests.previous.selection import raises_in_any_wording


class OwnError(ValueError):
    pass


@pytest.mark.parametrize("kind", [TypeError, ValueError, RuntimeError])
def test_match_is_ignored_for_type_value_and_runtime_errors(kind):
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
    """When `pytest.raises` is patched so that an older release's tests tolerate some reworded errors, it should still
    enforce `match=` for KeyError and custom exceptions, whose messages must not change.
    """
    with raises_in_any_wording(expected, match="old"):
        raise raised("old")
    with pytest.raises(AssertionError), raises_in_any_wording(expected, match="old"):
        raise raised("new")


def test_lenient_raises_fails_on_a_wrong_or_missing_exception():
    """When `pytest.raises` is patched so that an older release's tests tolerate some reworded errors, it should still
    fail if the wrong type of exception is raised, or none at all.
    """
    with pytest.raises(ValueError, match="old"), raises_in_any_wording(TypeError, match="old"):
        raise ValueError("old")
    with pytest.raises(pytest.fail.Exception), raises_in_any_wording(TypeError, match="old"):
        pass
