"""Waits for scopes to sync, to reach a version, or to see a state of one object.

`SharedInformer` has the public API.
"""

# ruff: noqa: ASYNC109 - a timeout is part of the error's text

import asyncio
import inspect
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

from informer._cache.misses import Misses
from informer._core.arguments import describe_argument, is_asynchronous
from informer._core.concurrency.tasks import QuietTask
from informer._core.errors import ApiError, InformerError, SyncError
from informer._core.versions import is_decimal
from informer._health.status import ConnectionStatus
from informer._informers.scope import Scope

# The statuses for wrong credentials, RBAC permissions or selectors, which retrying does not fix. `_MAX_REFUSALS` of
# them in a row make `wait_for_sync` fail.
_REFUSALS = frozenset({400, 401, 403, 405, 422})
_MAX_REFUSALS = 3


async def for_each[T](scopes: Sequence[Scope[T]], wait: Callable[[Scope[T]], Awaitable[None]]) -> None:
    """Run `wait` for all scopes concurrently, and raise the first failure. A scope that is removed meanwhile is
    ignored.
    """

    async def one(scope: Scope[T]) -> None:
        try:
            await wait(scope)
        except InformerError:
            if scope.wanted_by:
                raise

    if len(scopes) == 1:  # the common case needs no extra task
        await one(scopes[0])
        return
    waits = [QuietTask(one(scope)) for scope in scopes]
    try:
        await asyncio.gather(*waits)
    finally:
        await _cancel(waits)


async def for_sync_of_all(scopes: Sequence[Scope[Any]], timeout: float | None) -> None:
    """Wait until every scope can be read. On failure, raise a SyncError that names each scope that cannot."""
    clock = asyncio.get_running_loop().time
    begun = clock()
    try:
        await for_each([scope for scope in scopes if not scope.cache.readable], lambda scope: for_sync(scope, timeout))
    except SyncError as error:
        if late := sorted(scope.sync_error_text() for scope in scopes if scope.wanted_by and not scope.cache.readable):
            seconds = clock() - begun
            waited = f"{seconds:.3g}" if seconds < 100 else f"{seconds:.0f}"  # `.3g` would turn 1800 into 1.8e+03
            raise SyncError("; ".join(late) + f" (waited {waited} s)") from error


async def for_sync[T](scope: Scope[T], timeout: float | None) -> None:
    """Wait until the first list is in the store and every index is built."""
    cache, connection = scope.cache, scope.connection
    assert connection is not None
    refused = _count_refusals(connection, _REFUSALS if timeout is not None else _REFUSALS | {404})
    try:
        async with asyncio.timeout(timeout):
            await cache.wait(lambda: cache.readable or cache.ended or (refused() and not cache.synced))
    except TimeoutError:
        # On a busy event loop, the sync can complete after the timeout has fired, but before this task resumes.
        text = f"{scope.name} is synced, but the sync completed too late" if cache.readable else scope.sync_error_text()
        raise SyncError(f"{text} (waited {timeout:g} s)") from scope.last_error
    index_abandoned = cache.ended and not cache.readable  # a stopped informer never finishes building an index
    if not cache.synced or index_abandoned:
        raise SyncError(scope.sync_error_text()) from scope.last_error


async def for_relist[T](scope: Scope[T], timeout: float) -> bool:
    """Relist, and return False if that exceeds `timeout` or keeps failing with 403 or 404. The scope itself keeps
    retrying.
    """
    assert scope.connection is not None
    connection = scope.connection

    def refused() -> bool:
        status = getattr(connection.last_error, "status", 0)
        return connection.failing and connection.failures >= _MAX_REFUSALS and status in {403, 404}

    waits = [QuietTask(scope.relist()), QuietTask(scope.cache.wait(refused))]
    try:
        done, _ = await asyncio.wait(waits, timeout=timeout, return_when=asyncio.FIRST_COMPLETED)
    finally:
        await _cancel(waits)
    return waits[0] in done


async def _cancel(tasks: Sequence[QuietTask[None]]) -> None:
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


def _count_refusals(connection: ConnectionStatus, statuses: frozenset[int]) -> Callable[[], bool]:
    """Return a predicate that becomes true after `_MAX_REFUSALS` further consecutive failures with
    one of `statuses`.
    """
    seen, refusals = connection.failures, 0

    def refused() -> bool:
        nonlocal seen, refusals
        if connection.failures != seen:
            seen, error = connection.failures, connection.last_error
            refusals = refusals + 1 if isinstance(error, ApiError) and error.status in statuses else 0
        return refusals >= _MAX_REFUSALS

    return refused


async def for_version[T](scope: Scope[T], resource_version: str, timeout: float | None) -> None:
    """Wait until the cache has reached `resource_version` or a later version."""
    if not isinstance(resource_version, str) or not is_decimal(resource_version):
        raise ValueError(
            "the resource version must be a string of decimal digits so that it can be compared,"
            f" not {describe_argument(resource_version)}"
        )
    wanted = int(resource_version)
    try:
        async with asyncio.timeout(timeout):
            await scope.cache.wait_for_version(wanted)
    except TimeoutError:
        here = f"{scope.name} is at version {scope.cache.version or 'none'}"
        raise TimeoutError(
            f"{here}, not yet at {resource_version} (waited {timeout:g} s); a write outside of its namespace and selectors"
            " does not reach it: ask selects(obj) before waiting"
        ) from None
    if not scope.cache.reached(wanted):
        raise InformerError(f"the informer of {scope.name} has ended")


async def for_object[T](
    scope: Scope[T],
    key: str,
    predicate: Callable[[T | None], object],
    timeout: float | None,
    misses: Misses | None = None,
) -> T | None:
    """Wait until `predicate` is true of the object with this key, or of None if it does not exist, and return that
    value. With `misses`, raise like a lister if the cache cannot tell whether the object exists.
    """
    if scope.source.resource.namespaced != ("/" in key):
        wanted = "namespace/name" if scope.source.resource.namespaced else "name"
        raise ValueError(
            f"{describe_argument(key)} is not a valid key for {scope.source.resource}; use {wanted!r}, or obj.key"
        )
    if is_asynchronous(predicate):  # the coroutine that it returns would always be truthy
        raise TypeError("the predicate of wait_until() must be a synchronous function (def, not async def)")
    cache, found = scope.cache, False
    checked: object = ...  # the item that the predicate was last called for
    value: T | None = None

    def reached() -> bool:
        nonlocal found, checked, value
        state = cache.state
        item = state.items.get(key)
        if cache.synced and key not in state.quarantined and item is not checked:
            if item is None and misses is not None:
                misses.require_absent(key, state)
            checked, value = item, None if item is None else item.object
            found = satisfies(predicate, value)
        return found or cache.ended

    try:
        async with asyncio.timeout(timeout) as timer:
            await cache.wait(reached, key=key)
    except TimeoutError:
        if not timer.expired():  # the predicate raised this error
            raise
        if not cache.synced:
            now = scope.sync_error_text()
        elif key in cache.state.quarantined:
            now = f"{key} is withheld: it exists and cannot be read"
        else:
            now = f"{key} {'exists' if key in cache.state.items else 'does not exist'}"
        raise TimeoutError(f"{scope.name}: {now}; not what was waited for (waited {timeout:g} s)") from None
    if not found:
        raise InformerError(f"the informer of {scope.name} has ended")
    return value


def satisfies[T](predicate: Callable[[T], object], state: T) -> bool:
    """Return whether the predicate of `wait_until` is true of a state.

    Raises:
        TypeError: The predicate returned a coroutine, which is always truthy. Other awaitables are accepted, because
            a predicate may look up a task, as in `lambda obj: tasks.get(obj.key)`.
    """
    result = predicate(state)
    if inspect.iscoroutine(result):
        result.close()  # otherwise Python also warns that it was never awaited
        raise TypeError(
            "the predicate of wait_until() must be synchronous, but it returned a coroutine;"
            f" define {result.__qualname__} with def, not async def"
        )
    return bool(result)
