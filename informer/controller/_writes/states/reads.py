"""`Reads`, the record of what one reconcile has read: its argument, and the results of `Context.get` and of listers.

A write consults this record to learn what the caller can have known. It is the `ReadHook` that listers find in a context
variable, so it includes the reads of the tasks and threads that the reconcile starts.

Most reconciles never consult the record. A listing is therefore kept by reference, at a cost that does not depend on its
size. It is indexed by key when a write asks about its resource, and an entry becomes a `Read` only if its key is used.
"""

from collections import defaultdict
from collections.abc import Callable, Collection
from typing import Any, NamedTuple

from informer._cache.read_hook import QuarantineSnapshot
from informer._core.invalid.quarantined import QuarantinedObject
from informer._core.objects import KubeObject
from informer._core.resource import Resource
from informer._listerwatcher.protocol import Item
from informer.controller._writes.states.omissions import Omissions
from informer.controller._writes.states.opaque_reads import OpaqueRead

_MAX_STATES = 16
"""Of an object that a reconcile polls, the first state, the latest read and the most recent states are kept."""
_MAX_UNINDEXED = 1_000_000
"""Listings are also indexed once they hold this many references, so that a reconcile that polls uses bounded memory."""


class Read(NamedTuple):
    """One state in which a reconcile has read an object.

    Attributes:
        state: The object.
        is_result: A write has returned the state, so the caller may never have looked at it.
        is_opaque: The state stands in for an `OpaqueRead`, which may have shown the caller any part of it, or none.
    """

    state: KubeObject
    is_result: bool
    is_opaque: bool = False


class Reads:
    """What one reconcile has read, and which quarantined objects its listings have omitted.

    Attributes:
        is_complete_again: If a read has raised `IncompleteError`, this returns whether the last such read would now
            succeed. It outlasts `close`.
        omissions: The quarantined objects that the listings have omitted.
    """

    def __init__(self) -> None:
        self.is_complete_again: Callable[[], bool] | None = None
        self._is_open = True
        self._resources: defaultdict[tuple[str, str], _ResourceReads] = defaultdict(_ResourceReads)
        self.omissions = Omissions()

    def close(self) -> None:
        """Drop the record and stop recording, because a task that has inherited it may outlive the reconcile."""
        self._is_open = False
        self._resources.clear()
        self.omissions = Omissions()

    def _of(self, resource: Resource) -> _ResourceReads:
        return self._resources[resource.group, resource.plural]

    # ------------------------------------------------------------------ recording

    def add(self, resource: Resource, key: str, obj: object, *, is_result: bool = False) -> None:
        """Record an object that the caller has received as its argument, from `Context.get` or from a write."""
        if self._is_open:
            self._of(resource).add(resource.version, key, obj, is_result=is_result)

    def add_item(self, resource: Resource, item: Item[Any], server: str) -> None:
        """Record an object that the caller has read from a lister by name."""
        if self._is_open:
            reads = self._of(resource)
            reads.servers.add(server)
            reads.add_pending(resource.version, item.key)
            reads.add_item(resource.version, item)

    def add_listing(self, resource: Resource, listing: Collection[Item[Any]], server: str) -> None:
        """Record the objects of a listing. The collection is not copied, so it must not change afterwards."""
        if self._is_open and listing:
            reads = self._of(resource)
            reads.servers.add(server)
            reads.add_listing(resource.version, listing)

    def add_withheld(self, resource: Resource, entries: Collection[QuarantinedObject]) -> None:
        """Record a listing of quarantined objects."""
        if self._is_open:
            self._of(resource).listed.update((entry.key, entry) for entry in entries)
            self.omissions.reported_uids.update(entry.uid for entry in entries)

    def add_omitted(self, quarantined: QuarantineSnapshot, namespace: str, label_selector: str) -> None:
        """Record the objects that were quarantined during a listing."""
        if self._is_open:
            self.omissions.add(quarantined, namespace, label_selector)

    def add_refusal(self, is_complete_again: Callable[[], bool]) -> None:
        """Record that a read has raised `IncompleteError`."""
        if self._is_open:
            self.is_complete_again = is_complete_again

    # ------------------------------------------------------------------ queries

    def states(self, resource: Resource, key: str) -> list[Read]:
        """Return the states in which the caller has read an object, in the API version of `resource`."""
        reads = self._of(resource)
        reads.index()
        return [*reads.states(resource.version, key)]

    def opaque(self, resource: Resource, key: str) -> list[OpaqueRead]:
        """Return the reads of an object that `states` lacks, because `decode` has returned no `KubeObject`."""
        reads = self._of(resource)
        reads.index()
        reads.add_pending(resource.version, key)
        return [*reads.opaque.get((resource.version, key), ())]

    def servers(self, resource: Resource) -> set[str]:
        """Return the addresses of the API servers whose listers have shown the caller objects of a resource."""
        return self._of(resource).servers

    def all_states(self, resource: Resource) -> list[KubeObject]:
        """Return every state in which the caller has read an object of a resource."""
        reads = self._of(resource)
        reads.index()
        return reads.all_states()

    def listed_uid(self, resource: Resource, key: str) -> str | None:
        """Return the uid with which a listing has last returned an object, or None if no listing has returned it.

        A lookup by name, a test with `in` and `keys()` do not count, because they may only test for existence.
        """
        reads = self._of(resource)
        reads.index()
        entry = reads.listed.get(key)
        return None if entry is None else entry.uid


class _ResourceReads:
    """The reads of one resource, in any of its API versions.

    A listing begins in `_unindexed`. `index` moves its entries to `_pending`, and `add_pending` moves one on to
    `_states` or `opaque`.

    Attributes:
        listed: The entry with which a listing has last returned each key.
        opaque: The opaque reads, by API version and key.
        servers: The API servers of the listers that were read. An unknown one is an empty string.
    """

    def __init__(self) -> None:
        self.listed: dict[str, Item[Any] | QuarantinedObject] = {}
        self.opaque: defaultdict[tuple[str, str], list[OpaqueRead]] = defaultdict(list)
        self.servers: set[str] = set()
        self._states: defaultdict[tuple[str, str], list[Read]] = defaultdict(list)  # by API version and key
        self._pending: defaultdict[str, dict[str, Item[Any]]] = defaultdict(dict)  # by API version, and then by key
        self._unindexed: list[tuple[str, Collection[Item[Any]]]] = []
        self._unindexed_size = 0

    def add(self, version: str, key: str, obj: object, *, is_result: bool = False) -> None:
        if not isinstance(obj, KubeObject):
            return  # a quarantined object
        reads = self.states(version, key)
        if reads and reads[-1].state is obj and (is_result or not reads[-1].is_result):
            return
        reads.append(Read(obj, is_result))
        if len(reads) > _MAX_STATES:
            is_latest_read = not reads[1].is_result and all(read.is_result for read in reads[2:])
            del reads[2 if is_latest_read else 1]

    def add_item(self, version: str, item: Item[Any]) -> None:
        if isinstance(item.object, KubeObject):
            self.add(version, item.key, item.object)
            return
        reads = self.opaque[version, item.key]
        if not reads or reads[-1].resource_version != item.resource_version:
            reads.append(OpaqueRead(item.uid, item.resource_version))
        if len(reads) > _MAX_STATES:
            del reads[1]

    def add_pending(self, version: str, key: str) -> None:
        entry = self._pending[version].pop(key, None)
        if entry is not None:
            self.add_item(version, entry)

    def states(self, version: str, key: str) -> list[Read]:
        """Return the list that holds the states of an object, after adding its pending entry to it."""
        self.add_pending(version, key)
        return self._states[version, key]

    def all_states(self) -> list[KubeObject]:
        recorded = [read.state for reads in self._states.values() for read in reads]
        pending = (entry.object for entries in self._pending.values() for entry in entries.values())
        return recorded + [obj for obj in pending if isinstance(obj, KubeObject)]

    def add_listing(self, version: str, listing: Collection[Item[Any]]) -> None:
        self._unindexed.append((version, listing))
        self._unindexed_size += len(listing)
        if self._unindexed_size > _MAX_UNINDEXED:
            self.index()

    def index(self) -> None:
        self._unindexed_size = 0
        listings, self._unindexed = self._unindexed, []
        for version, listing in listings:
            entries = {entry.key: entry for entry in listing}
            pending = self._pending[version]
            for key in pending.keys() & entries.keys():
                if pending[key] is not entries[key]:
                    self.add_pending(version, key)  # the caller has seen both states
            pending.update(entries)
            self.listed.update(entries)
