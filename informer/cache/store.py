"""The one writer of a state, and the callers that wait for it."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import islice
from typing import Any, Generic, TypeVar

from informer.cache.handlers import HandlerRegistry
from informer.cache.state import Delta, IndexData, State, StorePendingList
from informer.core._aio import BackgroundTasks, TimeSlice
from informer.core.changes import Added, Quarantined, Removed, Updated
from informer.core.errors import ErrorLog
from informer.core.versions import is_decimal, is_older
from informer.health.metrics import Recorder
from informer.listerwatcher.protocol import Bookmark, Deleted, Item, Withheld

_log = logging.getLogger("informer.store")

T = TypeVar("T")

# What metrics call the changes.
_KINDS: Mapping[type, str] = {Added: "added", Updated: "updated", Removed: "removed", Quarantined: "quarantined"}

# Objects that are released between two looks at the clock.
_RELEASED_AT_ONCE = 100
# Objects whose index is there when `add_index` returns, however busy the machine is.
_INDEXED_AT_ONCE = 100


class Cache(Generic[T]):
    """The store that a reflector writes to, and the handlers that hear of each change.

    Only the reflector's task writes, so every handler sees one order.

    Attributes:
        state: what readers see.
        handlers: those of the informer, which all its caches share.
        awaited: handlers and reads of all namespaces wait for its first list, which has not come yet. They do not wait for a
            namespace that is added to a running informer.
        synced: a complete list was published; stays true.
        ended: nothing will change any more.
        version: the resource version up to which the store is complete.
    """

    def __init__(self, handlers: HandlerRegistry[T] | None = None, *, awaited: bool = True) -> None:
        self.state: State[T] = State()
        self.handlers: HandlerRegistry[T] = handlers or HandlerRegistry()
        self.handlers.awaited_lists += awaited
        self.awaited = awaited
        self.recorder = Recorder()
        self.synced = False
        self.ended = False
        self.version = ""
        self._waiting: list[tuple[Callable[[], bool], asyncio.Future[Exception | None]]] = []

    # ------------------------------------------------------------------ what a reflector reports

    def collect(self) -> StorePendingList[T]:
        """Begin a complete list."""
        return StorePendingList(self.state, self._publish)

    async def _publish(self, collected: StorePendingList[T], resource_version: str) -> None:
        """Build the new state in slices, then replace the old one and tell the handlers, with no other task in between."""
        state, deltas = await collected.build(TimeSlice(), initial=not self.synced)
        old, self.state = self.state, state
        self.synced = True
        self.handlers.put_list(deltas, awaited=self.awaited)
        self.awaited = False
        for kind, found in deltas.items():
            if found:
                self.recorder.event(_KINDS[kind], len(found))
        self.recorder.undecodable(len(state.quarantined) + state.unidentifiable)
        self._advance(resource_version)
        time_slice = TimeSlice(every=1)
        time_slice.begin()
        # To release 100,000 objects at once takes tens of milliseconds. Other threads may still read the old state.
        items = iter(old.items.values())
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

    def apply(self, event: Item[T] | Withheld | Deleted[T], /) -> None:
        """Apply one change, and tell the handlers."""
        deltas = self.state.apply(event)
        if deltas:
            self.handlers.put(deltas)
            for delta in deltas:
                self.recorder.event(_KINDS[type(delta.change)])
        if isinstance(event, Item):
            self._advance(event.resource_version)
        elif isinstance(event, Withheld):
            self.recorder.undecodable()
            self._advance(event.resource_version)
        else:  # a delete may carry the object's last version, which is older than the cache (kubernetes#58545)
            self._advance("" if is_older(event.resource_version, self.version) else event.resource_version)

    def bookmark(self, bookmark: Bookmark, /) -> None:
        """Note that the store is complete up to this version."""
        if bookmark.unidentifiable:
            self.state.unidentifiable += bookmark.unidentifiable
            self.recorder.undecodable(bookmark.unidentifiable)
        self._advance(bookmark.resource_version)

    def _advance(self, version: str) -> None:
        if version:
            self.version = version
        if self._waiting:
            self.wake()

    # ------------------------------------------------------------------ indexes, resync, waiting, end

    def add_index(
        self,
        name: str,
        values: Callable[[T], Iterable[str]],
        *,
        sensitive: bool = False,
        tasks: BackgroundTasks | None = None,
    ) -> None:
        """Add an index. It is complete at once for a small store; for a large one it is finished in slices, in one of `tasks`.

        Raises:
            ValueError: there is one of that name.
        """
        if name in self.state.indexes:
            raise ValueError(f"there is an index {name!r} already")
        index = self.state.indexes[name] = IndexData(name, values, ErrorLog(_log, sensitive), complete=False)
        steps, time_slice = self._fill(index), TimeSlice()
        time_slice.begin()
        for _ in islice(steps, _INDEXED_AT_ONCE, None):
            if tasks is not None and not tasks.ending and time_slice.expired():
                tasks.spawn(self._finish_index(steps, time_slice), f"index {name}")
                return

    def _fill(self, index: IndexData[T]) -> Iterator[None]:
        """Index one object at each step. Changes may come between the steps."""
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
        """Synced, and no index is still being built."""
        return self.synced and all(index.complete for index in [*self.state.indexes.values()])

    @property
    def complete(self) -> bool:
        """Synced, nothing withheld, and no item without a usable key."""
        return self.synced and not self.state.quarantined and not self.state.unidentifiable

    async def resync(self) -> None:
        """Tell every handler of every object again (client-go's resync; it asks the server nothing)."""
        time_slice = TimeSlice()
        for key, item in [*self.state.items.items()]:
            current = self.state.items.get(key)
            if current is item:
                self.handlers.put((Delta(key, Updated(item.object, item.object, True)),))
            if time_slice.expired():
                await time_slice.yield_to_loop()

    def reached(self, version: int) -> bool:
        """True when the store is at least at that version."""
        return is_decimal(self.version) and int(self.version) >= version

    async def wait(self, condition: Callable[[], bool]) -> None:
        """Return once the condition holds; it is checked at every change here, and may raise."""
        if condition():
            return
        done: asyncio.Future[Exception | None] = asyncio.get_running_loop().create_future()
        entry = (condition, done)
        self._waiting.append(entry)
        try:
            error = await done
        finally:
            if entry in self._waiting:
                self._waiting.remove(entry)
        if error is not None:
            raise error

    def wake(self) -> None:
        """Check the conditions of all `wait` calls."""
        for condition, done in [*self._waiting]:
            if done.done():
                continue
            try:
                if condition():
                    done.set_result(None)
            except Exception as error:  # noqa: BLE001 - the caller's function may raise anything; `wait` raises it there
                # Not `set_exception`: no future takes a StopIteration, as `next(…)` raises it.
                done.set_result(error)

    def end(self) -> None:
        """End the metrics and every `wait`."""
        self.ended = True
        self.recorder.close()
        self.wake()
