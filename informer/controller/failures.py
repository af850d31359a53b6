"""The exceptions of a run, and how serious each one is."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from datetime import timedelta
from inspect import isawaitable
from typing import TypeVar

from eviction import Requeue
from informer.core.errors import ApiError, NotSyncedError
from informer.core.errors import is_gone as is_gone  # noqa: PLC0414 - writes/ imports it from here

T = TypeVar("T")


class TerminalError(Exception):
    """Raised by a reconcile function that no retry can help: it is logged once, and runs again when something changes."""


class RetryError(Exception):
    """Raised by a reconcile function for an expected failure, such as half of the work done: it is retried with backoff, and
    logged in one line without a traceback.

    Args:
        args: The message.
        delay: Seconds until the retry, in place of the growing delay. A change still causes a run at once.

    Raises:
        ValueError: The delay is no finite number.
    """

    _retry = Requeue.DONE  # for a subclass that does not call this __init__

    def __init__(self, *args: object, delay: float | timedelta | None = None) -> None:
        super().__init__(*args)
        if delay is not None:
            self._retry = Requeue.after(delay)


def retry_delay(error: BaseException) -> float | None:
    """Return the seconds after which a failure has asked to be retried, if it has."""
    return error._retry.delay if isinstance(error, RetryError) else None  # noqa: SLF001 - of this module


class NotAsyncError(TerminalError):
    """A function of the author has done its work inside the call. A retry would only do that work again."""


def require_awaitable(result: Awaitable[T], function: Callable[..., object]) -> Awaitable[T]:
    """Return what a function of the author returned. Only the call can tell: a plain function may return a coroutine."""
    unchecked: object = result
    if not isawaitable(unchecked):
        name = getattr(function, "__qualname__", type(function).__name__)
        raise NotAsyncError(
            f"{name} must be a coroutine function: write `async def`, and asyncio.to_thread for what blocks"
        )
    return result


class DeletedError(ApiError):
    """The run's object is gone or being deleted, or the object of a write was deleted and created again."""


def replaced(what: str) -> DeletedError:
    """Return the conflict for an object whose name now belongs to another one."""
    return DeletedError(f"{what} was deleted and created again", status=409, reason="Conflict")


def is_namespace_terminating(error: Exception) -> bool:
    """True when the server refused to create an object because its namespace is being deleted."""
    return isinstance(error, ApiError) and any(cause.get("reason") == "NamespaceTerminating" for cause in error.causes)


def is_expected(error: Exception) -> bool:
    """True for a failure that a healthy cluster can cause any number of times, or that the log of a cache explains."""
    return isinstance(error, RetryError | DeletedError | NotSyncedError) or is_namespace_terminating(error)


def is_race(outcome: object) -> bool:
    """True when another writer changed or deleted an object first. That is normal once, and suspect twice in a row."""
    if isinstance(outcome, ApiError):
        return outcome.status == 409 or (is_gone(outcome) and outcome.message.endswith("not found"))
    return getattr(outcome, "status", None) == 409  # the ApiException of either client


def most_serious(error: Exception) -> Exception:
    """Return the part of an exception group that decides how the run ends, or any other exception as it is."""
    if isinstance(error, ExceptionGroup):
        return max(map(most_serious, error.exceptions), key=_severity)
    return error


def _severity(error: Exception) -> int:
    if isinstance(error, TerminalError):
        return 0
    if isinstance(error, RetryError):
        return 1
    if is_expected(error) or is_race(error):
        return 2
    return 3 if isinstance(error, ApiError) else 4
