"""`Omissions`, the quarantined objects that the listings of one reconcile have left out.

A listing is recorded as a reference to a shared `QuarantineSnapshot`, with its namespace and label selector. The queries
use the snapshot's indexes, so that a delete does not get slower with the number of quarantined objects.
"""

from collections.abc import Iterable, Iterator, Set

from informer._cache.read_hook import QuarantineSnapshot
from informer._core.invalid.quarantined import QuarantinedObject
from informer._core.selectors import compile_label_selector


class Omissions:
    """The objects that a listing has omitted because they were quarantined. True if there is at least one.

    Attributes:
        reported_uids: The quarantined objects that `Lister.withheld` has returned, so that the caller knows of them.
    """

    def __init__(self) -> None:
        self.reported_uids: set[str] = set()
        # The label selectors of the listings, by snapshot and then by namespace, which is empty for all namespaces.
        self._selectors: dict[QuarantineSnapshot, dict[str, set[str]]] = {}
        # The listings that `__bool__` has not searched yet.
        self._unsearched: list[tuple[QuarantineSnapshot, str, str]] = []
        self._has_any = False

    def add(self, snapshot: QuarantineSnapshot, namespace: str, label_selector: str) -> None:
        """Record a listing, and the objects that were quarantined during it."""
        selectors = self._selectors.setdefault(snapshot, {}).setdefault(namespace, set())
        if label_selector not in selectors:
            selectors.add(label_selector)
            self._unsearched.append((snapshot, namespace, label_selector))

    def __bool__(self) -> bool:
        while self._unsearched and not self._has_any:
            snapshot, namespace, label_selector = self._unsearched.pop()
            entries = snapshot.by_namespace.get(namespace, {}) if namespace else snapshot.by_uid
            matches = compile_label_selector(label_selector)
            self._has_any = any(matches(entry.metadata.labels) for entry in entries.values())
        return self._has_any

    def with_uid(self, uids: Set[str]) -> Iterator[QuarantinedObject]:
        """Yield the omitted objects that have one of these uids."""
        for snapshot in [*self._selectors]:  # a copy, because another thread of the reconcile may be listing
            yield from self._omitted(snapshot, (snapshot.by_uid[uid] for uid in snapshot.by_uid.keys() & uids))

    def with_name(self, namespaces: Set[str], names: Set[str]) -> Iterator[QuarantinedObject]:
        """Yield the omitted objects that are in one of these namespaces and have one of these names."""
        for snapshot in [*self._selectors]:
            for namespace in snapshot.by_namespace.keys() & namespaces:
                by_name = snapshot.by_namespace[namespace]
                yield from self._omitted(snapshot, (by_name[name] for name in by_name.keys() & names))

    def _omitted(
        self, snapshot: QuarantineSnapshot, entries: Iterable[QuarantinedObject]
    ) -> Iterator[QuarantinedObject]:
        """Yield those entries of a snapshot that a listing would have returned if they were valid."""
        by_namespace = self._selectors[snapshot]
        for entry in entries:
            selectors = [*by_namespace.get("", ()), *by_namespace.get(entry.namespace, ())]
            if any(compile_label_selector(one)(entry.metadata.labels) for one in selectors):
                yield entry
