"""The exceptions users see, what the API server's refusals mean, and how errors of a user's function are logged."""

from __future__ import annotations

import logging
import re
import traceback
from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import PurePath
from typing import TYPE_CHECKING
from urllib.parse import unquote

from attrs import define, field

from informer.core._base_errors import ContentNotKeptError as ContentNotKeptError  # noqa: PLC0414 - exported
from informer.core._base_errors import InformerError as InformerError  # noqa: PLC0414 - exported

if TYPE_CHECKING:
    from informer.core.quarantined import QuarantinedObject


def error_for_log(error: BaseException, *, sensitive: bool) -> BaseException:
    """The exception to hand to a logger as `exc_info`.

    For a sensitive resource it is another one, which tells the type of the first and where it was raised, and nothing else:
    a message may quote a Secret, and so may the local variables that Rich and Sentry print with a traceback.
    """
    if not sensitive:
        return error
    calls = traceback.extract_tb(error.__traceback__)
    where = "".join(f"\n  File {call.filename!r}, line {call.lineno}, in {call.name}" for call in calls)
    return InformerError(f"{type(error).__name__} (its message is not shown: the resource is sensitive){where}")


@define(eq=False)
class ErrorLog:
    """Logs the errors of a user's function: the first of each cause with its traceback, then the 10th, the 100th, ...

    One bug fails for every object, and 5,000 tracebacks would hide it. A cause is a type of error and a line of code.

    Attributes:
        sensitive: log no values of objects.
    """

    logger: logging.Logger
    sensitive: bool = False
    _times: Counter[tuple[str, str]] = field(factory=Counter, init=False)

    def error(self, error: BaseException, message: str, *args: object, extra: Mapping[str, object]) -> None:
        """Log an error, or only count it."""
        cause = (type(error).__qualname__, _origin(error))
        self._times[cause] += 1
        times = self._times[cause]
        if times == 1:
            shown = error_for_log(error, sensitive=self.sensitive)
            self.logger.error(message, *args, exc_info=shown, extra=extra)
        elif str(times).rstrip("0") == "1":
            text = "%s (%s for %d objects so far, in %s)"
            self.logger.error(text, message % args, cause[0], times, cause[1], extra=extra)


def _origin(error: BaseException) -> str:
    """The file and line that raised an error."""
    trace = error.__traceback__
    while trace is not None and trace.tb_next is not None:
        trace = trace.tb_next
    return "no code" if trace is None else f"{PurePath(trace.tb_frame.f_code.co_filename).name}:{trace.tb_lineno}"


class ApiError(InformerError):
    """The API server, or something before it, did not answer as asked.

    Attributes:
        status: HTTP status, or the code of a Status inside a stream; 0 when there was no answer at all.
        reason: the machine-readable reason, such as `Expired` or `Forbidden`; may be empty.
        message: the server's text, shortened.
        causes: `details.causes` of the Status.
        retry_after: seconds the server asks to wait, None when it does not.
    """

    # What `is_gone` needs to know about a 404. The defaults apply to an error that was constructed directly.
    _may_be_about_an_object = True
    _details_name = ""
    _request_path = ""

    def __init__(
        self,
        message: str,
        *,
        status: int = 0,
        reason: str = "",
        causes: Sequence[Mapping[str, str]] = (),
        retry_after: float | None = None,
    ) -> None:
        super().__init__(message)
        self.message = message
        self.status = status
        self.reason = reason
        self.causes = causes
        self.retry_after = retry_after

    def __str__(self) -> str:
        head = " ".join(part for part in (str(self.status) if self.status else "", self.reason) if part)
        return f"{head}: {self.message}" if head else self.message

    @property
    def expired(self) -> bool:
        """The resource version or the continue token is too old: 410, as a status or inside a stream."""
        return self.status == 410 or self.reason in {"Expired", "Gone"}

    @property
    def version_too_large(self) -> bool:
        """The version asked for is ahead of the server, in the three wordings servers have used since 1.17.

        A plain 504 (reason Timeout alone, or a proxy's page) is not that (kubernetes#91073, #107133).
        """
        wording = "Too large resource version"
        return any(
            cause.get("reason") == "ResourceVersionTooLarge" or wording in cause.get("message", "")
            for cause in self.causes
        ) or (self.status == 504 and wording in self.message)


_UNKNOWN_PATH = ("could not find the requested resource", "404 page not found")
_NAME_NOT_FOUND = re.compile(r'"([^"]+)" not found')


def is_gone(error: ApiError, name: str | None = None) -> bool:
    """Return whether an error means that the requested object does not exist. Every such decision uses this function.

    The status code is not enough. A proxy that has lost its route also responds with 404, and so does an API server that
    does not serve the resource, for example just after it has started. Mistaking those for a deletion would remove a
    finalizer or finish a drain while the object still exists. A 404 therefore counts only if:

    1. its body is a Kubernetes `Status`,
    2. that `Status` is not the API server's generic response to an unknown path, and
    3. the object that it names is the requested object or its namespace.

    A real API server always names the object. A `Status` that names nothing, and an `ApiError` that was constructed
    directly, still count unless `name` is given, because that is how tests simulate a deleted object.

    Args:
        error: The error of a request for one object.
        name: Require the error to name this object.
    """
    # ruff: disable[SLF001] - these members exist for this function
    if error.status != 404 or not error._may_be_about_an_object:
        return False
    if any(wording in error.message for wording in _UNKNOWN_PATH):
        return False
    quoted = _NAME_NOT_FOUND.search(error.message)
    missing = error._details_name or (quoted[1] if quoted else "")
    if name is not None:
        return missing == name
    if missing and error._request_path:
        # A multi-cluster gateway responds with a Status too, but names the cluster that it cannot find.
        return missing in map(unquote, error._request_path.split("/"))
    # ruff: enable[SLF001]
    return True


def describe_response(error: ApiError, *, is_status: bool, details_name: str = "", request_path: str = "") -> ApiError:
    """Record the facts about an HTTP response that `is_gone` needs, and return the same error.

    Args:
        error: The error that was made from the response.
        is_status: Whether the body was a Kubernetes `Status`.
        details_name: The `details.name` of that `Status`.
        request_path: The URL path of the request, if it is known.
    """
    vars(error).update(_may_be_about_an_object=is_status, _details_name=details_name, _request_path=request_path)
    return error


def not_served(message: str, *, reason: str = "NotFound") -> ApiError:
    """Return a 404 error about a missing resource or subresource, which `is_gone` never mistakes for a deleted object."""
    return describe_response(ApiError(message, status=404, reason=reason), is_status=False)


class ItemTooLargeError(ApiError):
    """One object, or one line of a watch, is larger than `max_object_bytes`; the message has the key where known."""


class AnswerTooLargeError(ApiError):
    """The answer to a LIST is larger than 256 MiB, so it was given up.

    A streaming list, or pages of the newest state (`resource_version=""` with a limit), bring the same objects in small parts. With
    `resource_version="0"` a server ignores the limit.
    """


class StreamBrokenError(ApiError):
    """The stream cannot be trusted any more: an event was lost or cannot be told from another. Only a LIST helps."""


class NotFoundError(InformerError, KeyError):
    """The cache has no such object, and the server had none at that version: absent, not unreadable."""

    def __str__(self) -> str:  # KeyError would show the message in quotes
        return Exception.__str__(self)


class NotFollowedError(InformerError, ValueError):
    """The namespace is none of those that the informer follows: whether the object exists is not known."""


class NotSyncedError(InformerError):
    """The cache was read before its first sync, when it would answer "not found" to everything."""


class IncompleteError(InformerError):
    """`require_complete=True`, and something in scope is withheld or cannot be identified.

    Attributes:
        keys: the withheld keys in scope; empty when the trouble is items without a usable key.
    """

    def __init__(self, message: str, keys: Sequence[str] = ()) -> None:
        super().__init__(message)
        self.keys = keys


class QuarantinedError(InformerError):
    """The object exists on the server but cannot be read. Deliberately no KeyError: `except KeyError: delete()` must
    not take "unreadable" for "absent".

    Attributes:
        entry: what is wrong with it, and the commands that fix it.
    """

    def __init__(self, entry: QuarantinedObject) -> None:
        super().__init__(f"{entry.key} exists but is quarantined: {entry.summary}")
        self.entry = entry


class SyncError(InformerError):
    """Not synced in time, or refused; the message names each informer that is not synced, and its last error."""


class AllObjectsBadError(InformerError):
    """Every object of a kind is bad, so the fault is probably in a check or in `decode`; the message names it."""


class TooManyBadObjectsError(InformerError):
    """More objects are bad than `max_bad` allows (`max_entries` of a `Quarantine`), so the fault is probably ours and the LIST is refused.

    Attributes:
        count: how many are bad.
        limit: how many may be.
    """

    def __init__(self, count: int, limit: int) -> None:
        super().__init__(f"{count} objects are bad, and max_bad allows {limit}: check `decode` and `checks` first")
        self.count = count
        self.limit = limit
