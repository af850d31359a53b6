"""The content of a cache (objects, indexes and quarantined objects), and the deltas that handlers get when it changes.

Other threads may read the state without a lock. A reader takes one reference to the current `State` and uses single
dict operations, which are atomic. A relist builds a separate new state and then swaps it in, so a reader sees either
all of a relist or none of it.
"""

import logging
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from itertools import chain
from typing import Any, cast

from attrs import define, field, frozen
from msgspec import Struct

from informer._cache.read_hook import QuarantineSnapshot
from informer._core.changes import Added, Change, Quarantined, Removed, Updated
from informer._core.concurrency.aio import TimeSlice
from informer._core.errors import ErrorLog
from informer._core.invalid.quarantined import same_for_handlers
from informer._core.objects import KubeObject, is_recreated, same_content
from informer._listerwatcher.protocol import Deleted, Item, Withheld, same_digest

_log = logging.getLogger("informer.store")


class Delta[T](Struct, gc=False, eq=False):
    """One change of one object, queued for a handler.

    The cyclic garbage collector does not track deltas, because a relist creates very many.

    Attributes:
        key: The object's key.
        change: The notification for the handler.
        was_withheld: Whether the object was valid once and was quarantined until this change. The store sets this on
            a delete, which is then delivered only to handlers that saw the valid state. A handler's queue sets it on
            any change if that handler saw the valid state.
    """

    key: str
    change: Change[T]
    was_withheld: bool = False


# The deltas of a complete list, grouped by type of change, in the order in which handlers receive them.
type ListDeltas[T] = Mapping[type, Sequence[Delta[T]]]


@define(eq=False)
class QuarantinedItem[T]:
    """A quarantined object, and its last valid state if the store ever had one."""

    withheld: Withheld
    last_good: Item[T] | None


@define(eq=False)
class State[T]:
    """Everything that readers can see. A relist replaces the whole state.

    Attributes:
        items: The valid objects, by key.
        quarantined: The quarantined objects, by key.
        namespaces: The valid objects, by namespace and then by key.
        quarantined_in: The quarantined objects, by namespace and then by key.
        indexes: The indexes, by name.
        unidentifiable: The number of objects that had no usable key, or were displaced by another with the same key.
        moves: Counts the moves of objects between `items` and `quarantined`. If a reader in another thread finds a
            key in neither dict and this counter has changed meanwhile, the reader looks again. It also counts each
            new attempt to index an object for which an index function has failed.
    """

    items: dict[str, Item[T]] = field(factory=dict)
    quarantined: dict[str, QuarantinedItem[T]] = field(factory=dict)
    namespaces: dict[str, dict[str, Item[T]]] = field(factory=dict)
    quarantined_in: dict[str, dict[str, QuarantinedItem[T]]] = field(factory=dict)
    indexes: dict[str, IndexData[T]] = field(factory=dict)
    unidentifiable: int = 0
    moves: int = 0
    _snapshot: tuple[tuple[int, int], QuarantineSnapshot] | None = field(default=None, init=False)

    def get(self, key: str) -> Item[T] | QuarantinedItem[T] | None:
        """Return the valid or quarantined object with this key, or None if there is none."""
        item = self.items.get(key)
        return self.quarantined.get(key) if item is None else item

    def quarantine_snapshot(self) -> QuarantineSnapshot:
        """Return a snapshot of the quarantined objects. Callers share one snapshot until those objects change."""
        revision = (self.moves, len(self.quarantined))  # a deletion is the only change that is not a move
        cached = self._snapshot
        if cached is None or cached[0] != revision:
            entries = (one.withheld.entry for one in [*self.quarantined.values()])
            cached = self._snapshot = (revision, QuarantineSnapshot(entries))
        return cached[1]

    def keys_have_namespaces(self) -> bool:
        """Return whether there are objects and their keys have namespaces, which those of a custom source may lack."""
        if self.namespaces:
            return "" not in self.namespaces
        return "/" in self._any_quarantined_key()

    def keys_lack_namespaces(self) -> bool:
        """Return whether there are objects and no key has a namespace, as for a cluster-scoped kind."""
        if self.namespaces:
            return "" in self.namespaces and len(self.namespaces) == 1
        key = self._any_quarantined_key()
        return bool(key) and "/" not in key

    def _any_quarantined_key(self) -> str:
        while True:
            try:
                return next(iter(self.quarantined), "")
            except RuntimeError:  # the event loop changed the dict between `iter` and `next`
                continue

    def put(self, item: Item[T]) -> None:
        """Store and index a valid object, replacing any previous object with its key."""
        key = item.key
        self.items[key] = item
        namespace = key.rpartition("/")[0]
        bucket = self.namespaces.get(namespace)
        if bucket is None:
            bucket = self.namespaces[namespace] = {}
        bucket[key] = item
        if self.indexes:
            for index in self.indexes.values():
                if key in index.failed:
                    self.moves += 1
                index.put(item)

    def drop(self, key: str) -> None:
        """Remove a valid object from the store and its indexes. This is a no-op if the key is absent."""
        if self.items.pop(key, None) is None:
            return
        namespace = key.rpartition("/")[0]
        bucket = self.namespaces[namespace]
        del bucket[key]
        if not bucket:
            del self.namespaces[namespace]
        for index in self.indexes.values():
            index.drop(key)

    def quarantine(self, key: str, held: QuarantinedItem[T]) -> None:
        """Store a quarantined object, replacing any previous one with its key."""
        self.quarantined[key] = held
        self.quarantined_in.setdefault(key.rpartition("/")[0], {})[key] = held

    def _release(self, key: str) -> None:
        del self.quarantined[key]
        namespace = key.rpartition("/")[0]
        bucket = self.quarantined_in[namespace]
        del bucket[key]
        if not bucket:
            del self.quarantined_in[namespace]

    def apply(self, event: Item[T] | Withheld | Deleted[T]) -> Sequence[Delta[T]]:
        """Apply one watch event and return the deltas for the handlers. The cost is O(1) per index."""
        key = event.key
        old, quarantined = self.items.get(key), self.quarantined.get(key)
        before = quarantined if old is None else old
        deltas = compute_deltas(before, event)
        if isinstance(event, Item):
            if deltas or old is None:
                self.put(event)
            if quarantined is not None:
                self.moves += 1
                self._release(key)
        elif isinstance(event, Withheld):
            # Add to `quarantined` before removing from `items`, so that no other thread ever finds the object absent.
            self.quarantine(key, QuarantinedItem(event, last_good(before, event)))
            self.moves += 1
            self.drop(key)
        else:
            self.drop(key)
            if quarantined is not None:
                self._release(key)
        return deltas


@frozen
class IndexHolders:
    """Records that one namespace has objects under an index value, in a table that all namespaces share.

    Attributes:
        table: The namespaces that have objects under each value.
        namespace: The namespace whose values are recorded.
    """

    table: dict[str, dict[str, None]]
    namespace: str

    def add(self, value: str) -> None:
        """Record that the namespace has objects under a value."""
        self.table.setdefault(value, {})[self.namespace] = None

    def discard(self, value: str) -> None:
        """Record that the namespace has no object under a value."""
        namespaces = self.table.get(value, {})
        namespaces.pop(self.namespace, None)
        if not namespaces:
            self.table.pop(value, None)


@define(eq=False)
class IndexData[T]:
    """One index: the store's objects, grouped by the values that the user's index function returns for them.

    Attributes:
        name: The index's name, for log lines.
        values: The user's index function.
        errors: Logs the exceptions of that function.
        complete: Whether the initial pass over the store's objects has finished.
        holders: Is told which values have objects, if the informer watches a list of namespaces.
        buckets: The objects, by index value and then by key.
        by_key: The index values of each key.
        failed: The keys for which the function raised, each with the version whose failure was already reported.
    """

    name: str
    values: Callable[[T], Iterable[str]]
    errors: ErrorLog = field(factory=lambda: ErrorLog(_log))
    complete: bool = field(default=True, kw_only=True)
    holders: IndexHolders | None = field(default=None, kw_only=True)
    buckets: dict[str, dict[str, Item[T]]] = field(factory=dict)
    by_key: dict[str, tuple[str, ...]] = field(factory=dict)
    failed: dict[str, str] = field(factory=dict)

    def empty_copy(self) -> IndexData[T]:
        """Return an index with the same function and no objects. It remembers which failures were already reported."""
        return IndexData(self.name, self.values, self.errors, holders=self.holders, failed=self.failed.copy())

    def put(self, item: Item[T]) -> None:
        """Index an object under its current values, and remove it from its previous ones."""
        key = item.key  # docs/on-call.md reads this variable from the stack of a blocked process
        try:
            found = _strings(self.name, self.values(item.object))
        except Exception as error:  # noqa: BLE001 - a user's function may raise anything, and it is logged
            # The object stays in the store but not in this index. A bug in one index function must not hide the object
            # from all other readers.
            logged = self.failed.get(key)
            # Record the failure before removing the object, so that a `require_complete` read in another thread raises.
            self.failed[key] = item.resource_version
            self._unindex(key)
            if logged != item.resource_version:
                message = "index %r cannot be computed for %s; the object is under no value of it"
                self.errors.error(error, message, self.name, key, extra={"key": key})
            return
        before = self.by_key.get(key, ())
        # Add before removing, so that another thread never misses the object under a value that has not changed.
        for value in found:
            bucket = self.buckets.get(value)
            if bucket is None:
                bucket = self.buckets[value] = {}
                if self.holders is not None:
                    self.holders.add(value)
            bucket[key] = item
        if before and before != found:
            for value in set(before).difference(found):
                self._leave(value, key)
        if found:
            self.by_key[key] = found
        elif before:
            del self.by_key[key]
        if self.failed:
            self.failed.pop(key, None)

    def drop(self, key: str) -> None:
        """Remove an object from the index."""
        self._unindex(key)
        self.failed.pop(key, None)

    def _unindex(self, key: str) -> None:
        for value in self.by_key.pop(key, ()):
            self._leave(value, key)

    def _leave(self, value: str, key: str) -> None:
        bucket = self.buckets.get(value)
        if bucket is not None and bucket.pop(key, None) is not None and not bucket:
            del self.buckets[value]  # empty buckets would leak memory (kubernetes#84959)
            if self.holders is not None:
                self.holders.discard(value)


def _strings(index: str, found: Any) -> tuple[str, ...]:
    """Validate the result of an index function and return it as a tuple. None means no values.

    Raises:
        TypeError: The result is not a collection of strings. The message quotes no string, because it is logged and
            the string may come from a Secret.
    """
    if found is None:
        return ()
    wanted = f"the function of index {index!r} must return a list of strings"
    if isinstance(found, str):
        raise TypeError(f"{wanted}, not a string; return [value]")
    if isinstance(found, Mapping):  # kopf's indexes return {value: result}; the results would be lost here
        raise TypeError(f"{wanted}, not a dict; an index always maps to whole objects, so return [value]")
    values = tuple(found)
    for value in values:
        if not isinstance(value, str):
            shown = repr(value) if isinstance(value, int | float | None) else f"a value of type {type(value).__name__}"
            raise TypeError(f"{wanted}, but its result contains {shown}; convert each value with str(…)")
    return values


class StorePendingList[T]:
    """A list whose pages are still arriving. They are collected separately, and published either together or not at
    all.

    Args:
        old: The state that the list will replace.
        publish: Called with this object and the list's `resourceVersion` when the list is complete.
    """

    def __init__(self, old: State[T], publish: Callable[[StorePendingList[T], str], Awaitable[None]]) -> None:
        self._old = old
        self._publish = publish
        self._found: dict[str, Item[T] | Withheld] = {}
        self.unidentifiable = 0

    def add(self, event: Item[T] | Withheld) -> Item[T] | Withheld | None:
        """Add one object, and return the earlier object of this list that it replaces, if any.

        If the object is unchanged, the stored instance is reused, so that a relist does not double the memory.
        """
        key = event.key
        old = self._old.items.get(key)
        if (
            old is not None
            and isinstance(event, Item)
            and not is_recreated(old.uid, event.uid)
            and unchanged(old, event)
        ):
            event = old
        earlier = self._found.setdefault(key, event)
        if earlier is event:
            return None
        self._found[key] = event
        return earlier

    def discard(self, key: str) -> None:
        """Remove an object that was deleted during the initial events of a streaming list."""
        self._found.pop(key, None)

    async def publish(self, resource_version: str) -> None:
        """Replace the store's content with this list, which is now complete."""
        await self._publish(self, resource_version)

    def release(self) -> None:
        """Drop the references to the collected objects and to the old state."""
        self._old, self._found = State(), {}

    async def build(self, time_slice: TimeSlice, *, initial: bool) -> tuple[State[T], dict[type, list[Delta[T]]]]:
        """Return the new state and the deltas for the handlers. The work is done in time slices, while readers use the
        old state.

        The dict of collected objects is reused as the new state's `items`, because copying or freeing 100,000
        references at once would block the event loop for milliseconds.
        """
        old, found = self._old, self._found
        self.release()  # so that the store can free the old objects in slices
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
                new.quarantine(key, QuarantinedItem(event, last_good(before, event)))
            for delta in compute_deltas(before, event):
                deltas[type(delta.change)].append(delta)
        for key in new.quarantined:  # afterwards `found` holds only Items, as the cast above claims
            del found[key]
        while late := old.indexes.keys() - new.indexes.keys():  # indexes that were added while this method was yielding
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


def compute_deltas[T](
    before: Item[T] | QuarantinedItem[T] | None, event: Item[T] | Withheld | Deleted[T]
) -> tuple[Delta[T], ...]:
    """Return the deltas for the handlers, given the store's current entry for a key and the event for that key.

    An object that was deleted and recreated under the same key yields a delete and an add, never an update
    (kubernetes#133565).
    """
    key = event.key
    # Fast path for updates, which are nearly all events. The `match` below, or a function call, would double their
    # cost.
    if (
        isinstance(before, Item)
        and isinstance(event, Item)
        and (before.uid == event.uid or not is_recreated(before.uid, event.uid))
    ):
        if before.resource_version == event.resource_version and unchanged(before, event):
            return ()
        return (Delta(key, Updated(before.object, event.object, False)),)
    match before, event:
        case Item(), Withheld() if not is_recreated(before.uid, event.uid):
            return (Delta(key, Quarantined(before.object, event.entry)),)
        case Item(), Deleted():
            last = None if is_recreated(before.uid, event.uid) else event.last
            return (Delta(key, Removed(before.object if last is None else last, last is None)),)
        case Item(), Item() | Withheld():
            return Delta(key, Removed(before.object, True)), Delta(key, _arrival(event))
        case None, Deleted():
            return ()
        case None, Item() | Withheld():
            return (Delta(key, _arrival(event)),)
        case QuarantinedItem(), Deleted():
            return _delete_of(key, before)
        case QuarantinedItem(), Item() | Withheld() if is_recreated(before.withheld.uid, event.uid):
            return (*_delete_of(key, before), Delta(key, _arrival(event)))
        case QuarantinedItem(), Withheld() if same_for_handlers(before.withheld.entry, event.entry):
            return ()
        case _:
            assert not isinstance(event, Deleted)
            return (Delta(key, _arrival(event)),)


def _arrival[T](event: Item[T] | Withheld) -> Change[T]:
    return Added(event.object, False) if isinstance(event, Item) else Quarantined(None, event.entry)


def _delete_of[T](key: str, before: QuarantinedItem[T]) -> tuple[Delta[T], ...]:
    """Return the delete for a quarantined object, or nothing if the store never had a valid state of the object.

    Only handlers that saw a valid state receive the delete.
    """
    if before.last_good is None:
        return ()
    return (Delta(key, Removed(before.last_good.object, True), was_withheld=True),)


def last_good[T](before: Item[T] | QuarantinedItem[T] | None, event: Withheld) -> Item[T] | None:
    """Return the last valid state of the object that `event` quarantines, or None if the store never had one."""
    match before:
        case Item() if not is_recreated(before.uid, event.uid):
            return before
        case QuarantinedItem() if not is_recreated(before.withheld.uid, event.uid):
            return before.last_good
    return None


def unchanged[T](old: Item[T], new: Item[T], *, needs_version: bool = True) -> bool:
    """Return whether two items have the same version and the same content.

    Content can change under the same version, for example through a new default in the CRD or a repaired conversion
    webhook. Items without a version count as changed, unless `needs_version` is False.
    """
    if not new.resource_version and needs_version:
        return False
    if old.resource_version != new.resource_version:
        return False
    one, other = old.object, new.object
    if isinstance(one, KubeObject) and isinstance(other, KubeObject):
        return same_content(one.raw, other.raw)
    if same_digest(old, new):
        return True
    try:  # the digests may differ only because a gateway reformatted the JSON
        return old.labels == new.labels and bool(one == other)
    except Exception:  # noqa: BLE001 - if a user's __eq__ raises, assume that the object has changed
        return False
