"""One run for one key: the call of the author's function, what it has written, and what has changed since it began."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Coroutine, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

from eviction import Requeue
from informer.cache.handlers import Registration
from informer.cache.store import Cache
from informer.controller.failures import most_serious
from informer.controller.writes.run_writer import RunWriter
from informer.controller.writes.writer import Write
from informer.core.errors import InformerError
from informer.core.objects import KubeObject
from informer.core.tasks import create_task
from informer.core.versions import is_decimal
from informer.informers import waiting
from informer.informers.shared_informer import SharedInformer

_log = logging.getLogger("informer.controller")

SEEN_SECONDS = 10.0
"""How long a key waits for the caches to see what its last run wrote."""
_CANCELLED_SECONDS = 5.0
"""After so long, the log names a run that does not end although it was cancelled."""


class RunTimeoutError(TimeoutError):
    """The run took longer than the controller's `timeout`, and not something that it waited for."""


class Run:
    """Calls the author's function in a task of its own, so that neither a cancellation nor a timeout reaches anything else.

    Args:
        call: The call.
        writes: Sends what the function writes.
        timeout: Seconds after which it is cancelled.
        name: For the log.

    Attributes:
        writes: The same.
        task: In which the function is called.
        changes: Uid and version of each object that handlers have heard of since it began; the version is empty for one that is gone.
    """

    def __init__(
        self, call: Coroutine[Any, Any, Requeue | None], writes: RunWriter, *, timeout: float, name: str
    ) -> None:
        self.writes = writes
        self._clock = asyncio.get_running_loop().time
        self._started = self._clock()
        self.changes: set[tuple[str, str]] = set()
        self.task = create_task(call, name=f"reconcile {writes.key}")
        self._timeout = timeout
        self._name = name
        self._timed_out = False
        self._skips_caches = False
        self._unseen: asyncio.Timeout | None = None  # while the caches have not seen its writes

    @property
    def active(self) -> bool:
        """The function has not returned."""
        return not self.task.done()

    @property
    def seconds(self) -> float:
        """Seconds since its begin; safe from any thread."""
        return self._clock() - self._started

    @property
    def ignores_cancellation(self) -> bool:
        """It was cancelled because it took too long, and has not ended yet."""
        return self._timed_out and self.active

    @property
    def deleted(self) -> bool:
        """Its object was deleted since it began."""
        return self.writes.own is not None and (self.writes.uid, "") in self.changes

    async def end(self) -> None:
        """Return once the function has; it is cancelled when it takes too long."""
        await asyncio.wait([self.task], timeout=self._timeout)
        if not self.active:
            return
        self._timed_out = True
        self.task.cancel()
        await asyncio.wait([self.task], timeout=_CANCELLED_SECONDS)
        if self.active:
            text = "%s: the run for %s was cancelled after %g s and does not end; it occupies a worker"
            _log.error(text, self._name, self.writes.key, self._timeout)
            await asyncio.wait([self.task])

    async def cancel(self) -> None:
        """Cancel the function, cut off its writes, and wait for its end."""
        self.writes.cancel()
        self.task.cancel()
        await asyncio.wait([self.task])
        if not self.task.cancelled():
            self.task.exception()  # mostly NotLeaderError, which asyncio would log as never retrieved

    async def wait_for_caches(self, informers: Sequence[SharedInformer[Any]], handlers: Sequence[Registration]) -> None:
        """Finish the writes, and return once the caches have them and the controller's handlers have heard of them."""
        await self.writes.finish()
        if not self.writes.writes:
            return
        # A connection that has died in silence is otherwise noticed after 75 s, in which each run reads an old cache.
        halfway = asyncio.get_running_loop().call_later(SEEN_SECONDS / 2, self._reconnect, informers)
        try:
            async with asyncio.timeout(0.0 if self._skips_caches else SEEN_SECONDS) as self._unseen:
                for informer in informers:
                    await _seen(informer, self.writes.writes)
                self.writes.known.on_caches_have(self.writes.writes)
                while any(handler.backlog for handler in handlers):  # noqa: ASYNC110 - never but after a large list
                    await asyncio.sleep(0.001)
        except TimeoutError:
            self.changes |= self._written()
            if not self._skips_caches:
                text = "%s: the caches have not seen what was written for %s within %g s; going on without"
                _log.warning(text, self._name, self.writes.key, SEEN_SECONDS)
        finally:
            halfway.cancel()
            self._unseen = None

    def _reconnect(self, informers: Sequence[SharedInformer[Any]]) -> None:
        written = {write.resource for write in self.writes.writes}
        for informer in informers:
            if informer.resource in written:
                informer.reconnect(silent_for=SEEN_SECONDS / 2)

    def skip_caches(self) -> None:
        """Wait for no cache, now or later."""
        self._skips_caches = True
        if self._unseen is not None:
            self._unseen.reschedule(self._clock())

    def outcome(self) -> Requeue | Exception | None:
        """The function's result, or what became of the run instead."""
        if self._timed_out:
            return RunTimeoutError(f"it took longer than {self._timeout:g} s and was cancelled")
        if self.task.cancelled():
            return RuntimeError("it was cancelled from inside")
        error = self.task.exception()
        if error is None:
            return self.task.result()
        if not isinstance(error, Exception):
            raise error
        return most_serious(error)

    def is_outdated(self, *, failed: bool) -> bool:
        """Something has changed that it has not read. After a failure its own writes do not count: they come with the retry."""
        return bool(self._unread() - (self._written() if failed else set()))

    def warn_of_loop(self, *, failed: bool) -> None:
        """Log once if too many runs in a row have each caused the next by their own writes."""
        history, unread, written = self.writes.history, self._unread(), self._written()
        if failed or history.quarrels or not unread & written:
            history.loop.runs = 0
        elif unread <= written and (found := history.loop.add_run()):
            self.writes.writer.warn_once(f"{self._name}: {found[0]}", (self._name, found[1]))

    def _unread(self) -> set[tuple[str, str]]:
        obj = self.writes.object
        return self.changes - {(obj.uid, obj.resource_version)} if obj else self.changes

    def _written(self) -> set[tuple[str, str]]:
        return {state for write in self.writes.writes for state in write.states}


def is_terminating(obj: object) -> bool:
    """It is an object that is being deleted."""
    return isinstance(obj, KubeObject) and obj.metadata.deletion_timestamp is not None


async def _seen(informer: SharedInformer[Any], writes: Sequence[Write]) -> None:
    """Return once a cache has what was written, or something newer; at once for objects that it does not follow."""
    resource = informer.resource
    for write in reversed(writes):  # the cache mostly has the earlier ones by then
        if (write.resource.group, write.resource.plural) != (resource.group, resource.plural):
            continue
        scope = informer.scopes.get("") or informer.scopes.get(write.key.rpartition("/")[0])
        if scope is None or (not scope.cache.synced and scope.last_error is not None):
            continue  # no run can read an old state there
        with suppress(ValueError, InformerError):  # a namespace that is followed no more
            if write.object is None or write.removed:
                await waiting.for_object(scope, write.key, partial(_is_deleted, write), None)
            elif is_decimal(write.version):  # others have no order
                has_it = partial(_has_version, scope.cache, int(write.version))
                # A Scale has no labels, and a write may take an object out of the selection.
                if not has_it() and (write.key in scope.cache.state.items or informer.selects(write.object) is True):
                    await scope.cache.wait(has_it)


def _has_version(cache: Cache[Any], version: int) -> bool:
    return cache.ended or cache.reached(version)


def _is_deleted(write: Write, obj: object) -> bool:
    return obj is None or getattr(obj, "uid", "") != write.uid or (not write.removed and is_terminating(obj))
