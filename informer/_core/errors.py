"""The public exceptions, the rule for interpreting a 404, and the logging of exceptions from the caller's functions."""

import logging
import re
import sys
import traceback
from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import PurePath
from typing import Any
from urllib.parse import unquote

from attrs import define, field

from informer._core.base_errors import ContentNotKeptError as ContentNotKeptError  # noqa: PLC0414 - exported
from informer._core.base_errors import InformerError as InformerError  # noqa: PLC0414 - exported
from informer._core.invalid.quarantined import QuarantinedObject

# Credentials that a proxy's response or an exception may echo, either in a URL or as the value of an Authorization
# header.
_CREDENTIALS = re.compile(
    r"(?<=://)[^/@\s]+(?=@)|(?<=\bbearer )\s*[^\s\"',;<>]+|(?<=\bbasic )\s*[A-Za-z0-9+/=]{8,}", re.IGNORECASE
)


def hide_credentials(text: str) -> str:
    """Replace the credentials in an error's text with asterisks."""
    return _CREDENTIALS.sub("***", text)


def message_of(error: BaseException) -> str:
    """Return an exception's message, or an empty string if its `__str__` fails."""
    try:
        return str(error)
    except Exception:  # noqa: BLE001 - any `__str__` may raise, as that of a ClientResponseError without a request
        return ""


def error_for_log(error: BaseException, *, sensitive: bool) -> BaseException:
    """Return the exception to pass to a logger as `exc_info`.

    For a sensitive resource, this is a substitute that only gives the original's type and where it was raised. The
    original's message may quote a Secret, and so may the local variables that Rich and Sentry print with a
    traceback.
    """
    if not sensitive:
        return error
    # `extract_tb` would also find each frame's source line and columns, and block the event loop for a long traceback.
    calls = [(frame.f_code, line) for frame, line in traceback.walk_tb(error.__traceback__)]
    if (limit := getattr(sys, "tracebacklimit", None)) is not None:
        calls = calls[: max(0, limit)]
    where = "".join(f"\n  File {code.co_filename!r}, line {line}, in {code.co_name}" for code, line in calls)
    return InformerError(f"{type(error).__name__} (its message is not shown: the resource is sensitive){where}")


@define(eq=False)
class ErrorLog:
    """A rate-limited log for the exceptions that one of the caller's functions raises.

    One bug often fails for every object, and 5,000 identical tracebacks would flood the log. Exceptions are
    therefore grouped by their type and the line that raised them. The first of a group is logged with its traceback,
    and the 10th, 100th and so on are logged as one line with the count. For a sensitive resource, the substitute
    of `error_for_log` follows that line.

    Attributes:
        sensitive: Whether to hide exception messages, because they may quote values of objects.
    """

    logger: logging.Logger
    sensitive: bool = False
    _times: Counter[tuple[str, str]] = field(factory=Counter, init=False)

    def error(self, error: BaseException, message: str, *args: object, extra: Mapping[str, object]) -> None:
        """Count an exception, and log it if it is the 1st, 10th, 100th and so on of its group."""
        cause = (type(error).__qualname__, _origin(error))
        self._times[cause] += 1
        times = self._times[cause]
        if times == 1:
            shown = error_for_log(error, sensitive=self.sensitive)
            self.logger.error(message, *args, exc_info=shown, extra=extra)
        elif str(times).rstrip("0") == "1":
            text = "%s (%s for %d objects so far, in %s)"
            # Without an exception, Sentry can attach the current stack, whose variables hold the object.
            substitute = error_for_log(error, sensitive=True) if self.sensitive else None
            self.logger.error(text, message % args, cause[0], times, cause[1], exc_info=substitute, extra=extra)


def _origin(error: BaseException) -> str:
    """Return the file name and line number at which an exception was raised."""
    trace = error.__traceback__
    while trace is not None and trace.tb_next is not None:
        trace = trace.tb_next
    return "no code" if trace is None else f"{PurePath(trace.tb_frame.f_code.co_filename).name}:{trace.tb_lineno}"


class ApiError(InformerError):
    """A request to the API server failed, or its response could not be used.

    The error may also come from the network, or from a proxy in front of the server.

    Attributes:
        status: The HTTP status code, or the code of a `Status` inside a watch stream. It is 0 if there is no such
            code, for example after a timeout.
        reason: The machine-readable reason, such as `Expired` or `Forbidden`. It may be empty.
        message: The request and the server's message, without the objects and the hidden strings that it quotes. A long
            message loses its middle.
        causes: The `details.causes` of the `Status`.
        retry_after: The number of seconds that the server asked the client to wait, or None.
    """

    status: int
    reason: str
    message: str
    causes: Sequence[Mapping[str, str]]
    retry_after: float | None

    # What `is_gone` needs to know about a 404. The defaults apply to an error that was constructed directly.
    _may_be_about_an_object = True
    _details_name = ""
    _request_path = ""
    # The fingerprints of the fields for which a strict request was rejected.
    _unknown_fields: Sequence[int] = ()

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
        """Whether the resource version or continue token is too old (410 Gone), so that the client must list again."""
        return self.status == 410 or self.reason in {"Expired", "Gone"}

    @property
    def version_too_large(self) -> bool:
        """Whether the requested resource version is newer than the server's own.

        All three forms that servers have used since Kubernetes 1.17 are recognized. An ordinary 504, such as a
        proxy's, does not count (kubernetes#91073, #107133).
        """
        wording = "Too large resource version"
        return any(
            cause.get("reason") == "ResourceVersionTooLarge" or wording in cause.get("message", "")
            for cause in self.causes
        ) or (self.status == 504 and wording in self.message)


_UNKNOWN_PATH = ("could not find the requested resource", "404 page not found")
_NAME_NOT_FOUND = re.compile(r'"([^"]+)" not found')


def is_unknown_path(error: ApiError) -> bool:
    """Return whether an error is the API server's generic response to a URL that it does not serve."""
    return error.status == 404 and any(wording in error.message for wording in _UNKNOWN_PATH)


def is_gone(error: ApiError, name: str | None = None) -> bool:
    """Return whether an error means that the requested object does not exist. Every such decision uses this function.

    The status code is not enough. A proxy that has lost its route also responds with 404, and so does an API server
    that does not serve the resource, for example just after it has started. Mistaking those for a deletion would remove
    a finalizer or finish a drain while the object still exists. A 404 therefore counts only if:

    1. its body is a Kubernetes `Status`,
    2. that `Status` is not the API server's generic response to an unknown path, and
    3. the object that it names is the requested object or its namespace.

    A real API server always names the object. A `Status` that names nothing, and an `ApiError` that was constructed
    directly, still count unless `name` is given, because that is how tests simulate a deleted object.

    Args:
        error: The error of a request for one object.
        name: Require the error to name this object.
    """
    if error.status != 404 or not error._may_be_about_an_object:
        return False
    if is_unknown_path(error):
        return False
    quoted = _NAME_NOT_FOUND.search(error.message)
    missing = error._details_name or (quoted[1] if quoted else "")
    if name is not None:
        return missing == name
    if missing and error._request_path:
        # A multi-cluster gateway responds with a Status too, but names the cluster that it cannot find.
        return missing in map(unquote, error._request_path.split("/"))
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
    """Return a 404 error about a missing resource or subresource, for which `is_gone` returns False."""
    return describe_response(ApiError(message, status=404, reason=reason), is_status=False)


class ItemTooLargeError(ApiError):
    """An object, or one line of a watch stream, is larger than `max_object_bytes`.

    The message names the object if its name could be read.
    """


class AnswerTooLargeError(ApiError):
    """A response exceeded its size limit, and was abandoned. If the request was a write, it may have succeeded.

    For a list, a streaming list or pagination (`resource_version=""` with a limit) returns the same objects in small
    parts. With `resource_version="0"`, the server ignores the limit.
    """


class StreamBrokenError(ApiError):
    """A watch event was lost or could not be parsed, so the watch cannot be resumed and the client must list again."""


class NotFoundError(InformerError, KeyError):
    """The object is not in the cache, because it did not exist at the cache's resource version or the informer does not
    select it.

    This is also a `KeyError`. An object that exists but is invalid raises `QuarantinedError` instead.
    """

    def __str__(self) -> str:  # KeyError would put the message in quotes.
        return Exception.__str__(self)


class NotFollowedError(InformerError, ValueError):
    """The informer does not watch the requested namespace, so it cannot tell whether the object exists.

    A lister also raises this for a name that lacks its namespace, for a namespace in the key or list of a
    cluster-scoped kind, and after its informer was removed from its factory. It is also a `ValueError`.
    """


class NotSyncedError(InformerError):
    """The cache was read before its initial sync, when it would wrongly report every object as missing."""


class IncompleteError(InformerError):
    """A read with `require_complete=True` may omit objects.

    An object is omitted if it is quarantined, if it has no usable and unique key, or if the index function of a
    `by_index` read raised an exception for it. Any object may be missing while the cache does not receive changes.

    If a reconcile fails after this error, it is retried within about a second once the read would succeed.

    Attributes:
        keys: The keys of the omitted objects. It is empty if they are unknown.
    """

    keys: Sequence[str]

    def __init__(self, message: str, keys: Sequence[str] = ()) -> None:
        super().__init__(message)
        self.keys = keys


class QuarantinedError(InformerError):
    """The object exists on the server, but it is invalid and therefore quarantined.

    This is deliberately not a `KeyError`, so that code which cleans up after a missing object does not run for an
    invalid one.

    Attributes:
        entry: The quarantined object, with its problems and the commands that fix it.
    """

    entry: QuarantinedObject

    def __init__(self, entry: QuarantinedObject) -> None:
        super().__init__(f"{entry.key} exists but is quarantined: {entry.summary}")
        self.entry = entry


class SyncError(InformerError):
    """An informer or a handler did not sync in time, or the informer stopped or kept being rejected before it synced.

    For informers, the message names each one that has not synced, together with its last error. `wait_for` and
    `wait_for_deletion` raise this error if they could not read the object.
    """


class WaitError(InformerError):
    """The awaited state will never be reached, because the object has failed, was deleted, or does not exist.

    Your own condition can raise this error too, to end a wait.

    Attributes:
        reason: `NotFound`, `Deleted`, or the reason of the failure, such as `BackoffLimitExceeded`.
        object: The last known state of the object, or None if it never existed. If a condition leaves this out,
            `wait_for` fills in the state that the condition was called with.
    """

    reason: str
    object: Any

    def __init__(self, message: str, reason: str = "", object: Any = None) -> None:  # noqa: A002 - as in `Added`
        super().__init__(message)
        self.reason = reason
        self.object = object


class AllObjectsBadError(InformerError):
    """Every object of a resource is invalid, which usually indicates a mistake in a check, the model or `decode`.

    This error is not raised. An informer describes it in `health.last_error`.
    """


class TooManyBadObjectsError(InformerError):
    """More objects are invalid than `max_bad` allows, so the whole list was rejected.

    This usually indicates a mistake in a check, the model or `decode`. For a `Quarantine` that you construct
    yourself, the limit is its `max_entries`.

    Attributes:
        count: The number of invalid objects.
        limit: The maximum that is allowed.
    """

    count: int
    limit: int

    def __init__(self, count: int, limit: int) -> None:
        super().__init__(f"{count} objects are bad, and max_bad allows {limit}: check `decode` and `checks` first")
        self.count = count
        self.limit = limit


def note_unknown_fields(error: ApiError, fingerprints: Sequence[int]) -> None:
    """Record the fields for which a strict request was rejected."""
    error._unknown_fields = fingerprints


def unknown_fields_of(error: ApiError) -> Sequence[int]:
    """Return what `note_unknown_fields` has recorded."""
    return error._unknown_fields
