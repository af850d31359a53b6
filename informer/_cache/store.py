"""`Cache`: applies the reflector's lists and events to the `State`, notifies the handlers, and
wakes waiting callers.
"""

import asyncio
import logging
from bisect import bisect_left, bisect_right, insort
from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import chain, count, islice
from operator import itemgetter
from typing import Any

from informer._cache.group import CacheGroup
from informer._cache.handlers import HandlerRegistry
from informer._cache.state import Delta, IndexData, State, StorePendingList
from informer._core.changes import Added, Quarantined, Removed, Updated
from informer._core.concurrency.aio import BackgroundTasks, TimeSlice
from informer._core.errors import ErrorLog
from informer._core.versions import is_decimal, is_older
from informer._health.metrics import Recorder
from informer._health.status import IN_OTHER_VERSIONS
from informer._listerwatcher.protocol import Bookmark, Deleted, Item, Withheld

_log = logging.getLogger("informer.store")


# The `type` label of each kind of change in the metrics.
_KINDS: Mapping[type, str] = {Added: "added", Updated: "updated", Removed: "removed", Quarantined: "quarantined"}

# After a relist, the old objects are freed in batches of this size, and the time slice is checked between batches.
_RELEASED_AT_ONCE = 100
# After the first list, this many deltas are freed in each iteration of the event loop. Their objects stay cached.
_DELTAS_RELEASED_AT_ONCE = 2000
# With up to this many objects, a new index is always complete when `add_index` returns, however slow the machine is.
_INDEXED_AT_ONCE = 100


class Cache[T]:
    """The store that a reflector writes to. It passes each change on to the handlers.

    Only the reflector's task writes to it, so all handlers see the changes in the same order.

    Attributes:
        state: The objects and indexes that readers see.
        handlers: The informer's handlers, which all caches of that informer share.
        awaited: Whether handlers and reads across all namespaces are still waiting for this cache's first list. They
            never wait for a namespace that is added to a running informer.
        synced: Whether a complete list has been published. It stays True afterwards.
        ended: Whether the cache has stopped receiving changes for good.
        version: The `resourceVersion` that the store has reached.
        group: The summary of all caches of the informer, if it watches a list of namespaces. This cache reports to
            it under its `namespace`.
        why_stalled: Returns why changes do not reach the cache, or an empty string if they do. The `Scope` sets it.
    """

    def __init__(
        self,
        handlers: HandlerRegistry[T] | None = None,
        *,
        awaited: bool = True,
        group: CacheGroup | None = None,
        namespace: str = "",
    ) -> None:
        self.state: State[T] = State()
        self.handlers: HandlerRegistry[T] = handlers or HandlerRegistry()
        self.handlers.awaited_lists += awaited
        self.awaited = awaited
        self.recorder = Recorder()
        self.synced = False
        self.ended = False
        self.version = ""
        self.why_stalled: Callable[[], str] = lambda: ""
        # The conditions of the pending `wait` calls, by the key that they depend on, or else under None.
        self._waiting: dict[str | None, dict[asyncio.Future[None], Callable[[], bool]]] = {}
        # The pending `wait_for_version` calls, sorted by version and then by ticket.
        self._version_waits: list[tuple[int, int, asyncio.Future[None]]] = []
        self._tickets = count()
        self.group = group
        self._namespace = namespace
        self._report_to_group()

    # ------------------------------------------------------------------ what a reflector reports

    def collect(self) -> StorePendingList[T]:
        """Start collecting a new list."""
        return StorePendingList(self.state, self._publish)

    async def _publish(self, collected: StorePendingList[T], resource_version: str) -> None:
        """Build the new state in time slices, then swap it in and queue the handlers' changes without yielding in
        between.

        After the swap of the first list, this method returns without yielding. The reflector thus records its success
        in the health and the metrics before any caller of `wait_for_sync` resumes.
        """
        is_first_list = not self.synced
        state, deltas = await collected.build(TimeSlice(), initial=is_first_list)
        old, self.state = self.state, state
        self.synced = True
        for key, held in old.quarantined.items():
            if state.get(key) is None:
                self.handlers.quarantined_deleted(held.withheld)
            elif (still_held := state.quarantined.get(key)) is not None:
                self.handlers.still_quarantined(held.withheld.entry, still_held.withheld.entry)
        self.handlers.put_list(deltas, awaited=self.awaited)
        self.awaited = False
        for kind, found in deltas.items():
            if found:
                self.recorder.event(_KINDS[kind], len(found))
        self.recorder.undecodable(len(state.quarantined) + state.unidentifiable)
        self.version = resource_version or self.version
        self.wake()
        if is_first_list:
            for found in deltas.values():
                _release_in_background(found)
            return
        time_slice = TimeSlice(every=1)
        time_slice.begin()
        await self._retract_index_values(old, time_slice)
        # Free the old objects in time slices, because freeing 100,000 at once blocks the event loop for tens of
        # milliseconds. They are first collected in a list, because other threads may still be reading the old state.
        items = chain(old.items.values(), old.quarantined.values())
        replaced: list[Any] = []
        while some := [*islice(items, _RELEASED_AT_ONCE)]:
            replaced += some
            if time_slice.expired():
                await time_slice.yield_to_loop()
        del old
        for released in (replaced, *deltas.values()):
            while released:
                del released[-_RELEASED_AT_ONCE:]
                if time_slice.expired():
                    await time_slice.yield_to_loop()

    async def _retract_index_values(self, old: State[T], time_slice: TimeSlice) -> None:
        """Tell the group about the index values that have lost their last object in a relist."""
        for name in [*old.indexes]:
            index = self.state.indexes[name]
            if index.holders is None:
                continue
            for value in [*old.indexes[name].buckets]:
                if value not in index.buckets:
                    index.holders.discard(value)
                if time_slice.expired():
                    await time_slice.yield_to_loop()

    def apply(self, event: Item[T] | Withheld | Deleted[T], /) -> None:
        """Apply one watch event to the store, and queue the resulting changes for the handlers."""
        version = event.resource_version
        if not isinstance(event, Item):
            held = self.state.quarantined.get(event.key)
            if isinstance(event, Withheld):
                self.recorder.undecodable()
                if held is not None:
                    self.handlers.still_quarantined(held.withheld.entry, event.entry)
            else:
                if held is not None:
                    self.handlers.quarantined_deleted(held.withheld)
                if is_older(version, self.version):  # a DELETED event may carry an old version (kubernetes#58545)
                    version = ""
        deltas = self.state.apply(event)
        if self.group is not None:
            self.group.count(self._namespace, self.state)
        if deltas:
            self.handlers.put(deltas)
            for delta in deltas:
                self.recorder.event(_KINDS[type(delta.change)])
        self._advance(version, event.key)

    def bookmark(self, bookmark: Bookmark, /) -> None:
        """Record that the store is up to date as of the bookmark's version."""
        if bookmark.unidentifiable:
            self.state.unidentifiable += bookmark.unidentifiable
            self.recorder.undecodable(bookmark.unidentifiable)
        self._advance(bookmark.resource_version)

    def _advance(self, version: str, changed_key: str | None = None) -> None:
        """Record the version of a watch event, and evaluate only the conditions that this event can affect."""
        if version:
            self.version = version
        if self._version_waits:
            self._wake_for_version()
        if self._waiting:
            self._wake_for(None)
            if changed_key is not None:
                self._wake_for(changed_key)

    # ------------------------------------------------------------------ indexes, resync, waiting, end

    def add_index(
        self,
        name: str,
        values: Callable[[T], Iterable[str]],
        *,
        sensitive: bool = False,
        tasks: BackgroundTasks | None = None,
    ) -> None:
        """Add an index under a new name.

        If indexing the stored objects takes longer than one time slice, a new task in `tasks` finishes it. Without
        `tasks`, the index is always built at once.
        """
        holders = None if self.group is None else self.group.holders(self._namespace, name)
        index = IndexData(name, values, ErrorLog(_log, sensitive), complete=False, holders=holders)
        self.state.indexes[name] = index
        steps, time_slice = self._fill(index), TimeSlice()
        time_slice.begin()
        for _ in islice(steps, _INDEXED_AT_ONCE, None):
            if tasks is not None and not tasks.ending and time_slice.expired():
                tasks.spawn(self._finish_index(steps, time_slice), f"index {name}")
                break
        self._report_to_group()

    def _fill(self, index: IndexData[T]) -> Iterator[None]:
        """Index one object per step of the iterator. The store may change between two steps."""
        for item in [*self.state.items.values()]:
            if self.state.items.get(item.key) is item:  # otherwise a later change has indexed it already
                index.put(item)
            yield
        index.complete = True

    async def _finish_index(self, steps: Iterator[None], time_slice: TimeSlice) -> None:
        await time_slice.yield_to_loop()
        for _ in steps:
            if time_slice.expired():
                await time_slice.yield_to_loop()
        self.wake()

    @property
    def readable(self) -> bool:
        """Whether the cache has synced and all indexes are built."""
        return self.synced and all(index.complete for index in [*self.state.indexes.values()])

    @property
    def complete(self) -> bool:
        """Whether the cache had every object at the last contact with the source."""
        if not self.synced or self.version == IN_OTHER_VERSIONS:
            return False
        return not self.state.quarantined and not self.state.unidentifiable

    def why_behind(self) -> str:
        """Return why the source may have objects that the cache has not received, or else an empty string."""
        if not self.synced:
            return "its first list has not finished"
        if self.version == IN_OTHER_VERSIONS:
            return "the server serves the kind only in other API versions"
        return self.why_stalled()

    async def resync(self) -> None:
        """Deliver every cached object to every handler again, like client-go's resync. No request is sent."""
        time_slice = TimeSlice()
        for key, item in [*self.state.items.items()]:
            current = self.state.items.get(key)
            if current is item:
                self.handlers.put((Delta(key, Updated(item.object, item.object, True)),))
            if time_slice.expired():
                await time_slice.yield_to_loop()

    def reached(self, version: int) -> bool:
        """Return whether the store's `resourceVersion` is at least `version`."""
        return is_decimal(self.version) and int(self.version) >= version

    async def wait_for_version(self, version: int) -> None:
        """Wait until the store has reached `version`, or the cache has ended."""
        if self.ended or self.reached(version):
            return
        waits = self._version_waits
        done: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        entry = (version, next(self._tickets), done)
        insort(waits, entry)
        try:
            await done
        finally:
            at = bisect_left(waits, entry)
            if waits[at : at + 1] == [entry]:
                del waits[at]

    def _wake_for_version(self) -> None:
        waits = self._version_waits
        if self.ended:
            due = len(waits)
        else:
            due = bisect_right(waits, int(self.version), key=itemgetter(0)) if is_decimal(self.version) else 0
        for _, _, done in waits[:due]:
            if not done.done():
                done.set_result(None)
        del waits[:due]

    async def wait(self, condition: Callable[[], bool], *, key: str | None = None) -> None:
        """Wait until `condition()` is true. It is evaluated after every change of the cache, and its exceptions are
        raised here. If it depends on just one object, pass that object's `key` to skip the other watch events.
        """
        if condition():
            return
        done: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        conditions = self._waiting.setdefault(key, {})
        conditions[done] = condition
        try:
            await done
        finally:
            del conditions[done]
            if not conditions:
                del self._waiting[key]

    def wake(self) -> None:
        """Evaluate the conditions of all pending `wait` calls, and wake those that are met."""
        self._report_to_group()
        self._wake_for_version()
        for key in [*self._waiting]:
            self._wake_for(key)

    def _wake_for(self, key: str | None) -> None:
        for done, condition in [*self._waiting.get(key, {}).items()]:
            if done.done():
                continue
            try:
                if condition():
                    done.set_result(None)
            except Exception as error:  # noqa: BLE001 - the caller's function may raise anything; `wait` raises it there
                done.set_exception(error)

    def _report_to_group(self) -> None:
        if self.group is not None:
            self.group.count(self._namespace, self.state)
            self.group.set_readable(self._namespace, readable=self.readable)

    def leave_group(self) -> None:
        """Remove this cache from the summary of its informer."""
        if self.group is not None:
            self.group.remove(self._namespace, self.state)
            self.group = None

    def end(self) -> None:
        """Mark the cache as ended, remove its metric series, and let pending `wait` calls see that."""
        self.ended = True
        self.recorder.close()
        self.wake()


def _release_in_background[T](deltas: list[Delta[T]]) -> None:
    """Empty a list in batches, because freeing 100,000 deltas at once blocks the event loop for milliseconds."""
    del deltas[-_DELTAS_RELEASED_AT_ONCE:]
    if deltas:
        asyncio.get_running_loop().call_soon(_release_in_background, deltas)
