"""`informer._core.errors`: how the API server's errors are classified."""

import copy
import pickle
import sys
import traceback
from collections.abc import Callable
from contextlib import suppress
from unittest import mock

import pytest

from informer._core import errors
from informer._core.errors import ApiError
from informer._core.invalid.problems import Problem
from tests.support import bad, obj

TOO_LARGE = "Too large resource version"


@pytest.mark.parametrize(
    ("error", "text"),
    [
        (ApiError("no", status=403, reason="Forbidden"), "403 Forbidden: no"),
        (ApiError("no", status=502), "502: no"),
        (ApiError("no", reason="Timeout"), "Timeout: no"),
        (ApiError("no"), "no"),
    ],
)
def test_api_error_message_starts_with_status_and_reason(error: ApiError, text: str) -> None:
    """When an ApiError is formatted, it should start with its status code and reason."""
    assert str(error) == text


@pytest.mark.parametrize(
    ("error", "expired"),
    [
        (ApiError("x", status=410, reason="Expired"), True),
        (ApiError("x", status=410, reason="Gone"), True),
        (ApiError("x", status=410), True),
        (ApiError("x", reason="Expired"), True),
        (ApiError("too old resource version: 1 (2)", status=500), False),
        (ApiError("x", status=404, reason="NotFound"), False),
        (ApiError("x"), False),
    ],
)
def test_expiry_is_detected_by_status_or_reason(error: ApiError, expired: bool) -> None:
    """When an ApiError has status 410 or reason Expired, its `expired` property should be true. The message "too old
    resource version" alone should not be enough.
    """
    assert error.expired is expired


@pytest.mark.parametrize(
    ("error", "too_large"),
    [
        # The three wordings since 1.17 (client-go's isTooLargeResourceVersionError).
        (
            ApiError("x", status=504, reason="Timeout", causes=[{"reason": "ResourceVersionTooLarge", "message": "x"}]),
            True,
        ),
        (ApiError("x", status=504, reason="Timeout", causes=[{"message": TOO_LARGE}]), True),
        (ApiError(f"Timeout: {TOO_LARGE}: 9, current: 8", status=504, reason="Timeout"), True),
        # In a stream the code may be missing.
        (ApiError("x", causes=[{"reason": "ResourceVersionTooLarge"}]), True),
        (ApiError("x", causes=[{"reason": "Other"}, {"reason": "ResourceVersionTooLarge"}]), True),
        (ApiError("Timeout", status=504, reason="Timeout"), False),
        (ApiError("<html>504 Gateway Time-out", status=504), False),
        (ApiError("x", status=504, causes=[{"reason": "Other"}]), False),
        (ApiError(f"nodes is forbidden: {TOO_LARGE}", status=403), False),
    ],
)
def test_every_form_of_version_too_large_is_detected(error: ApiError, too_large: bool) -> None:
    """When an ApiError says in its causes or its message that the resourceVersion is too large, `version_too_large`
    should be true. For an ordinary 504 it should be false.
    """
    assert error.version_too_large is too_large


PROBLEM = Problem(("spec", "size"), '"1K"', "no number")
ERRORS = [
    ApiError("no", status=403, reason="Forbidden", retry_after=5),
    errors.AnswerTooLargeError("too large"),
    errors.NotFoundError("no such thing"),
    errors.IncompleteError("one is withheld", ["ns/a"]),
    errors.QuarantinedError(bad(obj("a"), PROBLEM).entry),
    errors.ContentNotKeptError("ns/a", sensitive=True),
    errors.TooManyBadObjectsError(3, 1),
]


@pytest.mark.parametrize("error", ERRORS, ids=lambda error: type(error).__name__)
@pytest.mark.parametrize(
    "copied",
    [copy.copy, copy.deepcopy, lambda error: pickle.loads(pickle.dumps(error))],
    ids=["copy", "deepcopy", "pickle"],
)
def test_errors_survive_copy_and_pickle(
    error: errors.InformerError, copied: Callable[[errors.InformerError], errors.InformerError]
) -> None:
    """When one of the library's exceptions is copied or pickled, it should keep its type, message and attributes."""
    other = copied(error)
    assert type(other) is type(error)
    assert str(other) == str(error)
    assert repr(vars(other)) == repr(vars(error))


def test_only_not_found_is_a_key_error() -> None:
    """When code has `except KeyError`, it should catch NotFoundError, but not QuarantinedError (the object exists but
    is invalid) or NotSyncedError.
    """
    assert issubclass(errors.NotFoundError, KeyError)
    for kind in (errors.QuarantinedError, errors.NotSyncedError, errors.IncompleteError, errors.ApiError):
        assert not issubclass(kind, KeyError)
        assert issubclass(kind, errors.InformerError)
    assert str(errors.NotFoundError("no such thing")) == "no such thing"


@pytest.mark.parametrize("limit", [None, 3, 0, -1])
def test_substitute_for_a_long_traceback_reads_no_source(monkeypatch, limit):
    """When a stored exception has been raised again and again, its substitute should list the frames that `extract_tb`
    finds, without looking up their source lines or positions.
    """
    stored = ValueError("secret")

    def fail():
        raise stored

    for _ in range(100):
        with suppress(ValueError):
            fail()
    with monkeypatch.context() as patch:
        patch.setattr(sys, "tracebacklimit", limit, raising=False)
        expected = [
            f"  File {call.filename!r}, line {call.lineno}, in {call.name}"
            for call in traceback.extract_tb(stored.__traceback__)
        ]
        patch.setattr("linecache.getlines", lines := mock.Mock(return_value=[]))
        patch.setattr("traceback._get_code_position", positions := mock.Mock(return_value=(None,) * 4))
        text = str(errors.error_for_log(stored, sensitive=True))
    assert text.splitlines() == ["ValueError (its message is not shown: the resource is sensitive)", *expected]
    assert len(expected) == (200 if limit is None else max(0, limit))
    assert (lines.call_count, positions.call_count) == (0, 0)
