"""`CacheGroup`: a summary of the caches of an informer that watches a list of namespaces."""

from collections.abc import Sequence
from typing import Any

from attrs import define, field

from informer._cache.state import IndexHolders, State


@define(eq=False)
class CacheGroup:
    """Answers questions about all namespaces of an informer, without visiting the cache of each namespace.

    Each cache reports its changes on the event loop, and any thread may read the summary.

    Attributes:
        indexes: The names of the indexes that every cache has.
        quarantined: The number of quarantined objects in all namespaces.
    """

    indexes: set[str] = field(factory=set)
    quarantined: int = 0
    _quarantined_in: dict[str, int] = field(factory=dict)
    _with_valid_objects: set[str] = field(factory=set)
    _unreadable: set[str] = field(factory=set)
    _holders: dict[str, dict[str, dict[str, None]]] = field(factory=dict)  # the namespaces, by index and then by value

    @property
    def has_valid_objects(self) -> bool:
        """Whether any namespace has a valid object."""
        return bool(self._with_valid_objects)

    def namespaces_under(self, index: str, value: str) -> Sequence[str] | None:
        """Return the namespaces that may have objects under an index value, or None if some cache cannot tell yet."""
        if index not in self.indexes or self._unreadable:
            return None
        return [*self._holders.get(index, {}).get(value, ())]

    def holders(self, namespace: str, index: str) -> IndexHolders:
        """Return the record to which an index of this namespace reports its values."""
        return IndexHolders(self._holders.setdefault(index, {}), namespace)

    def count(self, namespace: str, state: State[Any]) -> None:
        """Record how many objects a namespace has."""
        self.quarantined += len(state.quarantined) - self._quarantined_in.get(namespace, 0)
        self._quarantined_in[namespace] = len(state.quarantined)
        if state.items:
            self._with_valid_objects.add(namespace)
        else:
            self._with_valid_objects.discard(namespace)

    def set_readable(self, namespace: str, *, readable: bool) -> None:
        """Record whether a namespace has synced and has built all its indexes."""
        if readable:
            self._unreadable.discard(namespace)
        else:
            self._unreadable.add(namespace)

    def remove(self, namespace: str, state: State[Any]) -> None:
        """Forget a namespace, given its last state."""
        self.quarantined -= self._quarantined_in.pop(namespace, 0)
        self._with_valid_objects.discard(namespace)
        self._unreadable.discard(namespace)
        for name, index in state.indexes.items():
            holders = self.holders(namespace, name)
            for value in index.buckets:
                holders.discard(value)
