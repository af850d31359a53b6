"""`ReconcileTask`: one reconcile of one key, from calling the reconcile function until the caches have seen its writes."""

import asyncio
import logging
from collections.abc import Callable, Coroutine, Sequence
from typing import Any

from eviction import Requeue
from informer._cache.handlers import Registration
from informer._core.concurrency.tasks import QuietTask
from informer._informers.shared_informer import SharedInformer
from informer.controller._failures import is_bug, most_serious
from informer.controller._reconcile.awaits import describe_awaits
from informer.controller._reconcile.cache_wait import wait_until_seen
from informer.controller._writes.reconcile_writer import ReconcileWriter

_log = logging.getLogger("informer.controller")

SEEN_SECONDS = 10.0
"""How long the next reconcile of a key waits at most for the caches to see the writes of the previous one."""
_STEP_SECONDS = 0.25
"""That wait is timed in steps, so that a block of the event loop, in which no event is read, counts as only one step."""
_CANCELLED_SECONDS = 5.0
"""If a cancelled reconcile is still running after this time, an error is logged."""


class RunTimeoutError(TimeoutError):
    """The reconcile exceeded the controller's `timeout`. This is distinct from a TimeoutError that it raised itself.

    Attributes:
        awaits: Where the reconcile was waiting at that moment, from the outermost function to the innermost.
    """

    def __init__(self, timeout: float, awaits: str) -> None:
        super().__init__(f"it took longer than {timeout:g} s and was cancelled")
        self.awaits = awaits


class ReconcileTask:
    """Runs the reconcile function in a task of its own, so that cancelling it affects nothing else.

    Args:
        call: The coroutine that calls the reconcile function.
        writes: Tracks the writes that the function makes.
        timeout: Seconds after which the function is cancelled.
        name: The prefix for log messages, which names the controller.
        sensitive: Whether to keep the messages and variables of the function's exceptions from error trackers.

    Attributes:
        writes: Tracks the writes that the function makes.
        task: The task in which the function runs.
        changes: The uid and resourceVersion of each watch event for this key since the reconcile began. The version is
            empty if the object was deleted.
        changes_unless_own: The same for the events that trigger another reconcile only if this one did not cause them.
    """

    def __init__(
        self,
        call: Coroutine[Any, Any, Requeue | None],
        writes: ReconcileWriter,
        *,
        timeout: float,
        name: str,
        sensitive: bool,
    ) -> None:
        self.writes = writes
        self._call = call
        self._clock = asyncio.get_running_loop().time
        self._started = self._clock()
        self.changes: set[tuple[str, str]] = set()
        self.changes_unless_own: set[tuple[str, str]] = set()
        self.task = QuietTask(
            call,
            name=f"reconcile {writes.key}",
            is_bug=lambda error: is_bug(error, follows_race=writes.history.races > 0),
            sensitive=sensitive,
        )
        self.task.add_done_callback(self._on_end)
        self._timeout = timeout
        self._name = name
        self._timed_out = False
        self._awaits = ""  # set at the timeout
        self._skips_caches = False
        self._unseen: asyncio.Timeout | None = None  # set only during `wait_for_caches`
        self._next_step: asyncio.Handle  # likewise

    def _on_end(self, task: asyncio.Future[Requeue | None]) -> None:
        # asyncio logs an exception that nobody retrieves, with its message, which may quote a Secret. The worker cannot
        # be relied on to retrieve it, because at the end of `asyncio.run` it may be cancelled again inside `cancel`.
        if task.cancelled() or task.exception() is not None:
            self.writes.calls.close()

    @property
    def has_raised(self) -> bool:
        """Whether the reconcile function has ended with an exception other than a cancellation."""
        return self.task.done() and not self.task.cancelled() and isinstance(self.task.exception(), Exception)

    @property
    def active(self) -> bool:
        """Whether the reconcile function is still running."""
        return not self.task.done()

    @property
    def seconds(self) -> float:
        """The seconds since the reconcile began. This may be read from any thread."""
        return self._clock() - self._started

    @property
    def ignores_cancellation(self) -> bool:
        """Whether the function was cancelled for exceeding its timeout and is still running."""
        return self._timed_out and self.active

    @property
    def deleted(self) -> bool:
        """Whether the reconciled object was deleted after the reconcile began."""
        return self.writes.reconciled is not None and (self.writes.uid, "") in self.changes

    async def end(self, on_ignored: Callable[[Exception], None]) -> None:
        """Wait for the reconcile function to end, and cancel it if it exceeds the timeout.

        If the function ignores the cancellation, pass the timeout to `on_ignored`, because it may never end.
        """
        await asyncio.wait([self.task], timeout=self._timeout)
        if not self.active:
            return
        self._timed_out = True
        self._awaits = describe_awaits(self._call)
        self.task.cancel()
        await asyncio.wait([self.task], timeout=_CANCELLED_SECONDS)
        if self.active:
            text = "%s: %s failed: its reconcile was cancelled after %g s and does not end; it occupies a worker"
            _log.error(text, self._name, self.writes.key, self._timeout)
            on_ignored(RunTimeoutError(self._timeout, self._awaits))
            await asyncio.wait([self.task])

    async def cancel(self) -> None:
        """Cancel the reconcile function and its pending writes, and wait for the function to end."""
        self.writes.calls.cancel()
        self.task.cancel()
        await asyncio.wait([self.task])

    async def wait_for_caches(self, informers: Sequence[SharedInformer[Any]], handlers: Sequence[Registration]) -> None:
        """Wait until the pending writes have finished, the caches have seen them, and the handlers have been called.

        This gives the next reconcile read-your-writes consistency. The wait for the caches ends after `SEEN_SECONDS`.
        """
        await self.writes.calls.finish()
        if not self.writes.writes:
            return
        self._time_wait(informers, 0.0)
        try:
            async with asyncio.timeout(0.0 if self._skips_caches else None) as self._unseen:
                for informer in informers:
                    await wait_until_seen(informer, self.writes.writes)
                self.writes.observed.on_caches_have(self.writes.writes)
                while any(handler.backlog for handler in handlers):  # noqa: ASYNC110 - a backlog is rare
                    await asyncio.sleep(0.001)
        except TimeoutError:
            self.changes |= self._written()  # so that the key is reconciled again, as the watch events would cause
            if not self._skips_caches:
                text = "%s: the caches have not seen what was written for %s within %g s; going on without"
                _log.warning(text, self._name, self.writes.key, SEEN_SECONDS)
        finally:
            self._next_step.cancel()
            self._unseen = None

    def _time_wait(self, informers: Sequence[SharedInformer[Any]], waited_seconds: float) -> None:
        """Do what is due after this time of waiting for the caches, and schedule the next step."""
        loop = asyncio.get_running_loop()
        self._next_step = loop.call_later(_STEP_SECONDS, self._time_wait, informers, waited_seconds + _STEP_SECONDS)
        # A write that has not arrived halfway through suggests a dead watch connection. The idle timeout would notice
        # that only after 75 s, and every reconcile would read a stale cache until then.
        if waited_seconds == SEEN_SECONDS / 2:
            self._reconnect(informers)
        if waited_seconds >= SEEN_SECONDS:
            self._end_wait()

    def _reconnect(self, informers: Sequence[SharedInformer[Any]]) -> None:
        """Reopen the watches of the written resources if they have been silent."""
        written = {write.resource for write in self.writes.writes}
        for informer in informers:
            if informer.resource in written:
                informer.reconnect(silent_for=SEEN_SECONDS / 2)

    def skip_caches(self) -> None:
        """Stop waiting for the caches, because the controller is shutting down. This also affects a later wait."""
        self._skips_caches = True
        self._end_wait()

    def _end_wait(self) -> None:
        if self._unseen is not None and not self._unseen.expired():
            self._unseen.reschedule(self._clock())

    def outcome(self) -> Requeue | Exception | None:
        """Return the result of the reconcile function, or the exception that describes its failure."""
        if self._timed_out:
            timeout = RunTimeoutError(self._timeout, self._awaits)
            timeout.__cause__ = None if self.task.cancelled() else self.task.exception()
            return timeout
        if self.task.cancelled():
            return RuntimeError("it was cancelled from inside")
        error = self.task.exception()
        if error is None:
            return self.task.result()
        if not isinstance(error, Exception):
            raise error
        return most_serious(error)

    def is_outdated(self, *, failed: bool) -> bool:
        """Return whether a change arrived during the reconcile, so that the key must be queued again immediately.

        After a failure, the reconcile's own writes do not count. Otherwise they would bypass the backoff.
        """
        if self.changes_unless_own and not self.changes_unless_own <= self._written():
            return True
        return bool(self._unread() - (self._written() if failed else set()))

    def warn_of_loop(self, *, failed: bool) -> None:
        """Warn once if many consecutive reconciles have each triggered the next one by changing the same field."""
        history = self.writes.history
        unread = self._unread()
        written = self._written()
        if failed or history.fights or not unread & written:
            history.hot_loop.reconciles = 0  # a backoff applies, or this reconcile has not triggered the next one
            return
        if not unread <= written:
            return  # another writer's change would have triggered the next reconcile anyway
        warning = history.hot_loop.count_reconcile()
        if warning:
            self.writes.writer.warn_once(f"{self._name}: {warning.text}", (self._name, warning.same_as))

    def _unread(self) -> set[tuple[str, str]]:
        """Return the watch events since the reconcile began, except one for the state that it was given."""
        obj = self.writes.object
        return self.changes - {(obj.uid, obj.resource_version)} if obj else self.changes

    def _written(self) -> set[tuple[str, str]]:
        """Return the watch events that this reconcile's own writes cause."""
        return {state for write in self.writes.writes for state in write.states}
