"""Run the write calls of one reconcile: in order for each object, within a time limit, and safe from cancellation."""

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any

from informer._core.concurrency.tasks import QuietTask
from informer._core.errors import ApiError
from informer._core.resource import Resource
from informer._listerwatcher import timeouts
from informer.controller._failures import is_bug, requested_wait
from informer.controller._writes.record.history import History
from informer.controller._writes.send.results import ObjectId, object_id
from informer.controller._writes.states.observed_state import ObservedState

type _Undo = Callable[[], Awaitable[None]]


class Calls:
    """The write calls of one reconcile. A call may consist of several requests.

    Attributes:
        in_flight: The tasks of the calls that have not finished.
    """

    def __init__(self, observed: ObservedState, history: History) -> None:
        self.in_flight: set[asyncio.Future[Any]] = set()
        self._is_closed = False
        self._observed = observed
        self._history = history
        self._last_calls: dict[ObjectId, asyncio.Future[Any]] = {}  # only those that have not finished
        self._conflict_times: defaultdict[ObjectId, list[float]] = defaultdict(list)

    async def run[T](
        self, resource: Resource, key: str, call: Callable[[], Awaitable[T]], *, undo: _Undo | None = None
    ) -> T:
        """Run a call that writes one object, and run `undo` if the call fails.

        The call has a task of its own, and continues if the reconcile is cancelled. Otherwise we would not learn
        whether the server has stored the write, and the next reconcile could act on a cache that lacks it.
        """
        if self._is_closed:
            raise RuntimeError(
                f"{resource} {key} was not written, because the reconcile that started this task has failed;"
                " use an asyncio.TaskGroup, which cancels the other tasks if one fails"
            )
        has_caller = True
        identity = object_id(resource, key)
        task = QuietTask(
            self._run_after(self._last_calls.get(identity), resource, key, call, undo),
            is_bug=lambda error: not has_caller and is_bug(error),  # Nothing else would report it.
            sensitive=resource.sensitive,
        )
        self.in_flight.add(task)
        self._last_calls[identity] = task
        finished = asyncio.get_running_loop().create_future()
        task.add_done_callback(partial(self._on_done, identity, finished))
        try:
            # After a cancellation, `asyncio.shield` would log the call's error with its variables.
            await finished
        finally:
            has_caller = False
        return task.result()

    def count_conflict(self, resource: Resource, key: str) -> None:
        """Note that the server has rejected a write with 409 Conflict, which can explain a later timeout."""
        self._conflict_times[object_id(resource, key)].append(asyncio.get_running_loop().time())

    def close(self) -> None:
        """Reject further calls, because a task that outlives a failed reconcile would write beside its retry."""
        self._is_closed = True

    async def finish(self) -> None:
        """Wait for the calls that are still running after the reconcile function has ended."""
        while self.in_flight:
            await asyncio.wait(self.in_flight)

    def cancel(self) -> None:
        """Cancel the running calls, because another process may have become the leader."""
        for task in self.in_flight:
            task.cancel()

    def _on_done(self, identity: ObjectId, finished: asyncio.Future[None], task: asyncio.Future[Any]) -> None:
        self.in_flight.discard(task)
        if self._last_calls.get(identity) is task:
            del self._last_calls[identity]
        if not finished.cancelled():
            finished.set_result(None)
        if not task.cancelled():
            task.exception()  # a cancelled reconcile never retrieves the exception, and asyncio would log that

    async def _run_after[T](
        self,
        previous: asyncio.Future[Any] | None,
        resource: Resource,
        key: str,
        call: Callable[[], Awaitable[T]],
        undo: _Undo | None,
    ) -> T:
        """Wait for the previous call to the object, so that the last call wins. The time limit includes this wait."""
        deadline = asyncio.get_running_loop().time() + timeouts.ONE_OBJECT
        # The conflicts of the calls that this one waits for use up its time too.
        earlier_conflicts = len(self._conflict_times.get(object_id(resource, key), ()))
        if previous is not None:
            await asyncio.wait([previous])
        try:
            return await self._run_until(deadline, resource, key, call, earlier_conflicts)
        except Exception:
            if undo:
                await undo()
            raise

    async def _run_until[T](
        self, deadline: float, resource: Resource, key: str, call: Callable[[], Awaitable[T]], earlier_conflicts: int
    ) -> T:
        """Run a call, and repeat it after a Retry-After that fits before the deadline.

        The whole call is repeated and not only the rejected request, because its checks are out of date after the wait.
        """
        while True:
            self._observed.begin_call(resource, key)
            try:
                async with asyncio.timeout_at(deadline):
                    return await call()
            except TimeoutError as error:
                conflict_times = self._conflict_times[object_id(resource, key)][earlier_conflicts:]
                raise _timed_out(key, deadline, conflict_times) from error
            except ApiError as error:
                wait_seconds = requested_wait(error)
                if not wait_seconds or asyncio.get_running_loop().time() + wait_seconds >= deadline:
                    # Delay the next reconcile now, because the reconcile function may catch the error.
                    self._history.honour_retry_after(error)
                    raise
            # This blocks a worker on purpose. A free worker would send the next key's writes to an overloaded server.
            await asyncio.sleep(wait_seconds)


def _timed_out(key: str, deadline: float, conflict_times: Sequence[float]) -> ApiError:
    """Return the error of a call that has run out of time. It is never a 409, because the last request may be stored."""
    within = f"within {timeouts.ONE_OBJECT:g} s"
    if conflict_times:
        problem = f"not finished {within}, after {len(conflict_times)} conflict(s) with other changes of the object"
        if (silent_seconds := deadline - conflict_times[-1]) > timeouts.ONE_OBJECT / 2:
            problem += f", and then no answer for {silent_seconds:.0f} s"
    else:
        problem = f"no answer {within}"
    return ApiError(f"the write to {key}: {problem}", reason="Timeout")
