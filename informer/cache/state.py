"""What readers see, also from other threads: objects, indexes and what is withheld; and the deltas between two states.

A reader takes one reference to the current state and reads it with single dictionary operations, which other threads
cannot interrupt; a relist builds a whole new state aside and swaps it in, so a reader sees all of it or nothing.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from itertools import chain
from typing import Any, Generic, TypeAlias, TypeVar, cast

from attrs import define, field
from msgspec import Struct

from informer.core._aio import TimeSlice
from informer.core.changes import Added, Change, Quarantined, Removed, Updated
from informer.core.errors import ErrorLog
from informer.core.objects import KubeObject, same_content
from informer.listerwatcher.protocol import Deleted, Item, Withheld

_log = logging.getLogger("informer.store")

T = TypeVar("T")


class Delta(Struct, Generic[T], gc=False, eq=False):
    """One change of one object, on its way to a handler. Not tracked by the cyclic collector, as a relist makes many.

    `was_withheld`: the object was good once, and withheld until this change. The store sets it on a delete, which is
    then only for handlers that were told of the good state; a queue sets it on every change whose handler was.
    """

    key: str
    change: Change[T]
    was_withheld: bool = False


# The changes of a complete list, by their type, in the order in which handlers are told.
ListDeltas: TypeAlias = Mapping[type, Sequence[Delta[T]]]


@define(eq=False)
class QuarantinedItem(Generic[T]):
    """A withheld object, and the last good state of it that the store had."""

    withheld: Withheld
    last_good: Item[T] | None


@define(eq=False)
class State(Generic[T]):
    """Everything a reader may look at; replaced as a whole by a relist.

    Attributes:
        items: the good objects, by key.
        quarantined: the withheld ones, by key.
        namespaces: the good objects of each namespace, by key.
        indexes: by name.
        unidentifiable: objects without a usable key.
        moves: how often an object went from `items` to `quarantined` or back. A reader in another thread that finds a
            key in neither looks again if one has.
    """

    items: dict[str, Item[T]] = field(factory=dict)
    quarantined: dict[str, QuarantinedItem[T]] = field(factory=dict)
    namespaces: dict[str, dict[str, Item[T]]] = field(factory=dict)
    indexes: dict[str, IndexData[T]] = field(factory=dict)
    unidentifiable: int = 0
    moves: int = 0

    def get(self, key: str) -> Item[T] | QuarantinedItem[T] | None:
        """The object under a key, good or withheld; None when there is none."""
        item = self.items.get(key)
        return self.quarantined.get(key) if item is None else item

    def put(self, item: Item[T]) -> None:
        """Store an object in place of an older one."""
        key = item.key
        self.items[key] = item
        namespace = key.rpartition("/")[0]
        bucket = self.namespaces.get(namespace)
        if bucket is None:
            bucket = self.namespaces[namespace] = {}
        bucket[key] = item
        if self.indexes:
            for index in self.indexes.values():
                index.put(item)

    def drop(self, key: str) -> None:
        """Remove an object; nothing happens when there is none."""
        if self.items.pop(key, None) is None:
            return
        namespace = key.rpartition("/")[0]
        bucket = self.namespaces[namespace]
        del bucket[key]
        if not bucket:
            del self.namespaces[namespace]
        for index in self.indexes.values():
            index.drop(key)

    def apply(self, event: Item[T] | Withheld | Deleted[T]) -> Sequence[Delta[T]]:
        """Apply one event of a watch, and return what it means for handlers. O(1) per index."""
        key = event.key
        old, quarantined = self.items.get(key), self.quarantined.get(key)
        before = quarantined if old is None else old
        deltas = compute_deltas(before, event)
        if isinstance(event, Item):
            if deltas or old is None:
                self.put(event)
            if quarantined is not None:
                self.moves += 1
                del self.quarantined[key]
        elif isinstance(event, Withheld):
            # Put first, then remove: no thread may find it absent for a moment.
            self.quarantined[key] = QuarantinedItem(event, last_good(before, event))
            self.moves += 1
            self.drop(key)
        else:
            self.drop(key)
            if quarantined is not None:
                del self.quarantined[key]
        return deltas


@define(eq=False)
class IndexData(Generic[T]):
    """The objects of a store by the values that a user's function has for them.

    Attributes:
        name: of the index, for log lines.
        values: the user's function.
        errors: where its errors are logged.
        complete: every object of the store has been looked at.
        buckets: value to key to object.
        by_key: key to values.
        failed: key to the version whose failure was counted.
    """

    name: str
    values: Callable[[T], Iterable[str]]
    errors: ErrorLog = field(factory=lambda: ErrorLog(_log))
    complete: bool = field(default=True, kw_only=True)
    buckets: dict[str, dict[str, Item[T]]] = field(factory=dict)
    by_key: dict[str, tuple[str, ...]] = field(factory=dict)
    failed: dict[str, str] = field(factory=dict)

    def empty_copy(self) -> IndexData[T]:
        """The same index over nothing."""
        return IndexData(self.name, self.values, self.errors, failed=self.failed.copy())

    def put(self, item: Item[T]) -> None:
        """Put an object under its values, and under no others."""
        key = item.key
        try:
            found = _strings(self.name, self.values(item.object))
        except Exception as error:  # noqa: BLE001 - a user's function may raise anything, and it is logged
            # Stored and unindexed: a bug in one index function must not take an object from every reader.
            logged = self.failed.get(key)
            self.failed[key] = item.resource_version  # first, so that other threads never miss the object unawares
            self._unindex(key)
            if logged != item.resource_version:
                message = "index %r cannot be computed for %s; the object is under no value of it"
                self.errors.error(error, message, self.name, key, extra={"key": key})
            return
        before = self.by_key.get(key, ())
        # Put first, then remove: another thread must at all times find an object under a value that it keeps.
        for value in found:
            self.buckets.setdefault(value, {})[key] = item
        for value in before:
            if value not in found:
                self._leave(value, key)
        if found:
            self.by_key[key] = found
        elif before:
            del self.by_key[key]
        if self.failed:
            self.failed.pop(key, None)

    def drop(self, key: str) -> None:
        """Remove an object."""
        self._unindex(key)
        self.failed.pop(key, None)

    def _unindex(self, key: str) -> None:
        for value in self.by_key.pop(key, ()):
            self._leave(value, key)

    def _leave(self, value: str, key: str) -> None:
        bucket = self.buckets.get(value)
        if bucket is not None and bucket.pop(key, None) is not None and not bucket:
            del self.buckets[value]  # an empty bucket goes too (kubernetes#84959)


def _strings(index: str, found: Any) -> tuple[str, ...]:
    """The values that an index function has returned; None stands for no value.

    Raises:
        TypeError: something else. No text is quoted: it is logged, and may be a Secret's.
    """
    if found is None:
        return ()
    wanted = f"the function of index {index!r} returns a list of strings"
    if isinstance(found, str):
        raise TypeError(f"{wanted}, not a string; write [value]")
    if isinstance(found, Mapping):  # kopf's {value: result}, whose results would be lost
        raise TypeError(f"{wanted}, not a dict; an object is found as a whole, so write [value]")
    values = tuple(found)
    for value in values:
        if not isinstance(value, str):
            shown = repr(value) if isinstance(value, int | float | None) else f"a value of type {type(value).__name__}"
            raise TypeError(f"{wanted}, and {shown} is none; write str(…)")
    return values


class StorePendingList(Generic[T]):
    """A list that is still coming: its pages are collected aside, then published together or not at all.

    Args:
        old: the state that it will replace.
        publish: called with the complete list and its resource version.
    """

    def __init__(self, old: State[T], publish: Callable[[StorePendingList[T], str], Awaitable[None]]) -> None:
        self._old = old
        self._publish = publish
        self._found: dict[str, Item[T] | Withheld] = {}
        self.unidentifiable = 0

    def add(self, event: Item[T] | Withheld) -> None:
        """Add one object. An unchanged one is replaced by the stored one, so that a relist does not double the memory."""
        key = event.key
        old = self._old.items.get(key)
        if old is not None and isinstance(event, Item) and same_object(old, event) and unchanged(old, event):
            event = old
        self._found[key] = event

    def discard(self, key: str) -> None:
        """Remove an object that was deleted while the list was still coming (streaming lists)."""
        self._found.pop(key, None)

    async def publish(self, resource_version: str) -> None:
        """Replace the store's content: the list is complete."""
        await self._publish(self, resource_version)

    async def build(self, time_slice: TimeSlice, *, initial: bool) -> tuple[State[T], dict[type, list[Delta[T]]]]:
        """Return the new state and what it means for handlers; built in slices, while readers have the old one.

        The collected dict becomes that of the new state: to copy or release 100,000 references at once takes milliseconds.
        """
        old, found = self._old, self._found
        self._old, self._found = State(), {}  # the store releases the old objects, in slices
        new: State[T] = State(cast("dict[str, Item[T]]", found), unidentifiable=self.unidentifiable)
        new.indexes = {name: index.empty_copy() for name, index in old.indexes.items()}
        deltas: dict[type, list[Delta[T]]] = {Removed: [], Quarantined: [], Updated: [], Added: []}  # client-go's order
        for key in chain(old.items, old.quarantined):
            if time_slice.expired():
                await time_slice.yield_to_loop()
            if key not in found:
                deltas[Removed] += compute_deltas(old.get(key), Deleted(key, "", "", None))
        had_any = bool(old.items or old.quarantined)
        for key, event in found.items():
            if time_slice.expired():
                await time_slice.yield_to_loop()
            before = (old.items.get(key) or old.quarantined.get(key)) if had_any else None
            if isinstance(event, Item):
                new.put(event)
                if event is before:
                    continue
                if initial and before is None:
                    deltas[Added].append(Delta(key, Added(event.object, True)))
                    continue
            else:
                new.quarantined[key] = QuarantinedItem(event, last_good(before, event))
            for delta in compute_deltas(before, event):
                deltas[type(delta.change)].append(delta)
        for key in new.quarantined:  # which leaves only items, as the cast says
            del found[key]
        while late := old.indexes.keys() - new.indexes.keys():  # added while this was being built
            indexes = {name: old.indexes[name].empty_copy() for name in late}
            for item in new.items.values():
                if time_slice.expired():
                    await time_slice.yield_to_loop()
                for index in indexes.values():
                    index.put(item)
            new.indexes |= indexes
        for index in new.indexes.values():  # forget the failures of objects that were deleted or quarantined
            index.failed = {key: version for key, version in index.failed.items() if key in new.items}
        return new, deltas


def compute_deltas(
    before: Item[T] | QuarantinedItem[T] | None, event: Item[T] | Withheld | Deleted[T]
) -> tuple[Delta[T], ...]:
    """Return what handlers are told, given what the store has under a key and what happens to it.

    Two objects that follow each other under one key never become one update (kubernetes#133565).
    """
    key = event.key
    # Nearly every event is an update. A `match` or a call would cost as much as the rest of it.
    if isinstance(before, Item) and isinstance(event, Item) and (before.uid == event.uid or same_object(before, event)):
        if before.resource_version == event.resource_version and unchanged(before, event):
            return ()
        return (Delta(key, Updated(before.object, event.object, False)),)
    match before, event:
        case Item(), Withheld() if same_object(before, event):
            return (Delta(key, Quarantined(before.object, event.entry)),)
        case Item(), Deleted():
            last = event.last if same_object(before, event) else None
            return (Delta(key, Removed(before.object if last is None else last, last is None)),)
        case Item(), Item() | Withheld():
            return Delta(key, Removed(before.object, True)), Delta(key, _arrival(event))
        case None, Deleted():
            return ()
        case None, Item() | Withheld():
            return (Delta(key, _arrival(event)),)
        case QuarantinedItem(), Deleted():
            return _delete_of(key, before)
        case QuarantinedItem(), Item() | Withheld() if not same_object(before.withheld, event):
            return (*_delete_of(key, before), Delta(key, _arrival(event)))
        case QuarantinedItem(), Withheld() if _means_the_same(before.withheld, event):
            return ()
        case _:
            assert not isinstance(event, Deleted)
            return (Delta(key, _arrival(event)),)


def _arrival(event: Item[T] | Withheld) -> Change[T]:
    return Added(event.object, False) if isinstance(event, Item) else Quarantined(None, event.entry)


def _delete_of(key: str, before: QuarantinedItem[T]) -> tuple[Delta[T], ...]:
    """The delete of a withheld object, for the handlers that were told of a good state of it."""
    if before.last_good is None:
        return ()
    return (Delta(key, Removed(before.last_good.object, True), was_withheld=True),)


def _means_the_same(before: Withheld, after: Withheld) -> bool:
    """True when nothing has changed in a withheld object that a handler would act on."""
    one, other = before.entry, after.entry
    return (
        one.problems == other.problems
        and one.metadata.deletion_timestamp == other.metadata.deletion_timestamp
        and tuple(one.metadata.finalizers) == tuple(other.metadata.finalizers)
    )


def last_good(before: Item[T] | QuarantinedItem[T] | None, event: Withheld) -> Item[T] | None:
    """The last good state of the object that is withheld now."""
    match before:
        case Item() if same_object(before, event):
            return before
        case QuarantinedItem() if same_object(before.withheld, event):
            return before.last_good
    return None


def same_object(before: Item[T] | Withheld, event: Item[T] | Withheld | Deleted[T]) -> bool:
    """False when both uids are known and differ: one object followed another under the same key."""
    return not (before.uid and event.uid) or before.uid == event.uid


def unchanged(old: Item[T], new: Item[T]) -> bool:
    """True when version and content are the same. Other content under the same version is a change, such as by a new
    default in the CRD, or by a conversion webhook that was repaired.
    """
    if not new.resource_version or old.resource_version != new.resource_version:
        return False
    one, other = old.object, new.object
    if isinstance(one, KubeObject) and isinstance(other, KubeObject):
        return same_content(one.raw, other.raw)
    if old.digest and old.digest == new.digest:
        return True
    try:  # a gateway may have written the same value as another text
        return old.labels == new.labels and bool(one == other)
    except Exception:  # noqa: BLE001 - a user's __eq__ that raises says nothing: take it for a change
        return False
