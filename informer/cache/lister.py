"""Reading the cache: by key, by namespace, by label, by index. Never a request, and safe from any thread."""

from __future__ import annotations

import builtins
from collections.abc import Collection, ItemsView, Iterator, KeysView, Mapping, Sequence, ValuesView
from typing import Any, Generic, TypeVar, overload

from informer.cache.state import IndexData, State
from informer.cache.store import Cache
from informer.core.errors import IncompleteError, NotFollowedError, NotFoundError, NotSyncedError, QuarantinedError
from informer.core.objects import make_key
from informer.core.quarantined import QuarantinedObject
from informer.core.resource import Resource
from informer.core.selectors import compile_label_selector, require_selector
from informer.listerwatcher.protocol import Item

T = TypeVar("T")
Default = TypeVar("Default")

NO_DEFAULT: Any = object()


class Lister(Generic[T]):
    """The read side of one informer.

    It reads like a dict from `namespace/name` to the object, with three differences: `get` raises, an empty lister is
    true, and `in` raises for a withheld key.

    Every read answers from one state. Before the first sync every read raises NotSyncedError, since an empty cache
    would answer "not found" to everything. A withheld object is neither returned nor absent: reading it by name raises
    QuarantinedError.

    With several namespaces, a read of one needs only that one to be synced, and a read of all needs all. A read of a
    namespace that is not among them raises NotFollowedError.
    """

    def __init__(self, resource: Resource, caches: Mapping[str, Cache[T]], namespace: str = "") -> None:
        self._resource = resource
        self._caches = caches  # by namespace; the informer adds and removes them, perhaps in another thread
        self._only = caches.get("")  # unless the informer was made for several namespaces
        self._namespace = namespace  # that of `_only`, unless it has all
        self._closed = False

    def _close(self) -> None:
        """Let go of the caches, because the informer was removed. Every later read raises instead of finding nothing."""
        self._closed = True
        self._only = None
        self._caches = {}

    def _followed(self) -> dict[str, Cache[T]]:
        """The caches, without those of namespaces that are still being added."""
        return {namespace: cache for namespace, cache in {**self._caches}.items() if cache.awaited or cache.synced}

    def _states(self, namespace: str | None = None) -> Sequence[State[T]]:
        """The states that answer for one namespace, or for all."""
        cache = self._only
        if cache is None and namespace is not None:
            cache = self._caches.get(namespace)
        if cache is not None and cache.synced:
            return (cache.state,)
        caches = self._followed()
        if self._closed:
            raise NotFollowedError(f"the informer of {self._resource} was removed; ask the factory for a new one")
        if namespace is not None and self._only is None:
            if namespace not in caches:
                raise self._not_followed(namespace, caches)
            caches = {namespace: caches[namespace]}
        if late := [name for name, cache in caches.items() if not cache.synced]:
            where = "" if self._only else f" in {', '.join(late)}"
            raise NotSyncedError(f"{self._resource} is not synced yet{where}; await wait_for_sync() before reading")
        return [cache.state for cache in caches.values()]

    def _not_followed(self, namespace: str, followed: Collection[str]) -> NotFollowedError:
        names = ", ".join(sorted(followed)) or "no namespace"
        return NotFollowedError(f"{self._resource} is followed in {names}, and not in {namespace!r}")

    @property
    def synced(self) -> bool:
        """True once the first list is in the cache; until then, reads raise."""
        if only := self._only:
            return only.synced
        return all(cache.synced for cache in self._followed().values()) and not self._closed

    @property
    def complete(self) -> bool:
        """True if what is not found here does not exist: synced, nothing withheld, every item with a usable key."""
        if only := self._only:
            return only.complete
        return all(cache.complete for cache in self._followed().values()) and not self._closed

    @overload
    def get(self, name: str, *, namespace: str = "") -> T: ...
    @overload
    def get(self, name: str, default: Default, *, namespace: str = "") -> T | Default: ...
    def get(self, name: str, default: Any = NO_DEFAULT, *, namespace: str = "") -> Any:
        """Return one object from the cache.

        Args:
            name: The object's name. If `namespace` is omitted, this may be the key `namespace/name`, so `get(obj.key)`
                is client-go's `GetByKey`.
            default: The value to return if the object does not exist. Unlike `dict.get`, this method raises if the
                object does not exist and no default is given.
            namespace: The object's namespace. Omit it for a cluster-scoped object.

        Raises:
            NotFoundError: The object does not exist, and no default was given. This is a `KeyError`.
            QuarantinedError: The object exists but is quarantined. This is raised even if a default was given, and it
                is not a `KeyError`, so that callers cannot mistake an invalid object for a deleted one.
            NotSyncedError: The cache has not synced yet.
            NotFollowedError: The informer watches a list of namespaces that does not include this one.
            TypeError: The call looks like `get(namespace, name)`.
        """
        key = make_key(namespace, name)
        only = self._only
        state = only.state if only is not None and only.synced else self._states(key.rpartition("/")[0])[0]
        moves = -1
        while moves != state.moves:  # or the writer's thread has moved it between the two look-ups: look again
            moves = state.moves
            item = state.items.get(key)
            if item is not None:
                return item.object
            quarantined = state.quarantined.get(key)
            if quarantined is not None:
                raise QuarantinedError(quarantined.withheld.entry)
        lacks_namespace = self._resource.namespaced and "/" not in key
        hint = "; it is namespaced: say get(name, namespace=…)" if lacks_namespace else ""
        if default is NO_DEFAULT:
            raise NotFoundError(f"no {self._resource} {key!r} in the cache{hint}")
        if lacks_namespace and isinstance(
            default, str
        ):  # `get("shop", "web")` would return "web" as if it were the object
            raise TypeError(
                f"the second argument of get() is a default, and {key!r} is no key of {self._resource}{hint}"
            )
        return default

    def list(
        self, *, namespace: str | None = None, label_selector: str = "", require_complete: bool = False
    ) -> Sequence[T]:
        """All objects in scope, in no particular order. O(objects in the namespace); no copy of the objects.

        Args:
            namespace: only this one; None for all, and so is "", as in client-go.
            label_selector: as in `kubectl -l`.
            require_complete: refuse to answer while something in scope is withheld or cannot be identified.

        Raises:
            IncompleteError: with `require_complete`, naming the withheld keys in scope.
            NotFollowedError: the informer does not follow this namespace. One that was made for a single namespace raises it
                only with `require_complete`, and is empty elsewhere.
            NotSyncedError: before the first sync.
            ValueError: `label_selector` is not a label selector.
        """
        if require_complete and namespace and self._only is not None and self._namespace not in {"", namespace}:
            raise self._not_followed(namespace, [self._namespace])
        states = self._states(namespace or None)
        if require_complete:
            _require_complete(states, namespace, label_selector)
        items: builtins.list[Item[T]] = []
        for state in states:  # each in one step: the writer may be at work in another thread
            if (bucket := state.namespaces.get(namespace) if namespace else state.items) is not None:
                items += bucket.values()
        if require_complete:  # once more, since the writer's thread may have withheld one before the items were read
            _require_complete(states, namespace, label_selector)
        if label_selector:
            matches = compile_label_selector(require_selector("label_selector", label_selector))
            return [item.object for item in items if matches(item.labels)]
        return [item.object for item in items]

    def by_index(self, index: str, value: str, /, *, require_complete: bool = False) -> Sequence[T]:
        """The objects that an index has under a value.

        The values of a withheld object are not known, so with `require_complete` every withheld object counts.

        Raises:
            KeyError: there is no index of that name.
            TypeError: the value is no string, so that no object can be under it.
            IncompleteError, NotSyncedError: as `list`.
        """
        states = self._states()
        if not isinstance(value, str):
            raise TypeError(
                f"the values of index {index!r} are strings, not {value!r:.200}; write str(…) here and there"
            )
        if require_complete:
            _require_complete_index(index, states)
        found: builtins.list[Item[T]] = []
        for state in states:
            data = state.indexes.get(index)
            if data is None or not data.complete:  # as `_index`, without the cost of a call
                data = _index(index, state)
            if (bucket := data.buckets.get(value)) is not None:
                found += bucket.values()
        if require_complete:
            _require_complete_index(index, states)  # as in `list`
        return [item.object for item in found]

    def index_values(self, index: str, /) -> Collection[str]:
        """The values under which an index has objects.

        Raises:
            KeyError: there is no index of that name.
            NotSyncedError: before the first sync.
        """
        return [*_union([_index(index, state).buckets for state in self._states()])]

    def withheld(self, *, namespace: str | None = None, label_selector: str = "") -> Sequence[QuarantinedObject]:
        """The objects in scope that exist and cannot be read, with their problems.

        Raises:
            NotSyncedError: before the first sync.
        """
        return _withheld(self._states(namespace or None), namespace, label_selector)

    def __getitem__(self, key: str, /) -> T:
        """The object with that key, `namespace/name`; raises as `get`."""
        return self.get(_require_key(key))

    def __contains__(self, key: object, /) -> bool:
        """True when the object is in the cache.

        Raises:
            QuarantinedError: it exists and cannot be read: neither answer would be true.
            NotSyncedError: before the first sync.
            TypeError: not a key, such as the object itself.
        """
        try:
            self.get(_require_key(key))
        except NotFoundError:
            return False
        return True

    def __iter__(self) -> Iterator[str]:
        """The keys, as of a dict."""
        return iter(self.keys())

    def keys(self) -> KeysView[str]:
        """The keys of all objects in the cache, as they are now; withheld ones are not among them. O(objects)."""
        return _union([state.items for state in self._states()]).keys()

    def values(self) -> ValuesView[T]:
        """All objects in the cache, as they are now. O(objects)."""
        return self._objects().values()

    def items(self) -> ItemsView[str, T]:
        """The keys and objects, as they are now. O(objects)."""
        return self._objects().items()

    def _objects(self) -> dict[str, T]:
        return {key: item.object for key, item in _union([state.items for state in self._states()]).items()}

    def __len__(self) -> int:
        """The number of objects in the cache.

        Raises:
            NotSyncedError: before the first sync.
        """
        only = self._only
        if only is not None and only.synced:
            return len(only.state.items)
        return sum(len(state.items) for state in self._states())

    def __bool__(self) -> bool:  # a lister of an empty cache is still a lister
        return True


def _require_key(key: object) -> str:
    if not isinstance(key, str):
        raise TypeError(f"a key is 'namespace/name', not a {type(key).__name__}; of an object it is obj.key")
    return key


class Index(Generic[T]):
    """One index of an informer: `index["value"]` are the objects it has there."""

    def __init__(self, lister: Lister[T], name: str) -> None:
        self._lister = lister
        self._name = name

    def __getitem__(self, value: str, /) -> Sequence[T]:
        """The objects under a value; empty when there are none.

        Raises:
            TypeError: the value is no string.
            NotSyncedError: before the first sync.
        """
        return self._lister.by_index(self._name, value)

    def values(self) -> Collection[str]:
        """All values under which there are objects."""
        return self._lister.index_values(self._name)

    __iter__ = None  # indexing by number would make an endless iteration of this


def _index(name: str, state: State[T]) -> IndexData[T]:
    index = state.indexes.get(name)
    if index is None:
        raise KeyError(f"no index {name!r}; there are {sorted(state.indexes)}")
    if not index.complete:
        raise NotSyncedError(f"index {name!r} is still being built; await wait_for_sync() before reading it")
    return index


def _union(parts: Sequence[dict[str, T]]) -> dict[str, T]:
    """A copy of all parts; each is taken in one step."""
    union = parts[0].copy() if parts else {}
    for part in parts[1:]:
        union |= part
    return union


def _withheld(states: Sequence[State[T]], namespace: str | None, label_selector: str) -> Sequence[QuarantinedObject]:
    entries = [quarantined.withheld.entry for state in states for quarantined in [*state.quarantined.values()]]
    if namespace:
        entries = [entry for entry in entries if entry.key.startswith(f"{namespace}/")]
    if label_selector:
        matches = compile_label_selector(require_selector("label_selector", label_selector))
        entries = [entry for entry in entries if matches(entry.metadata.labels)]
    return entries


def _require_complete(states: Sequence[State[T]], namespace: str | None = None, label_selector: str = "") -> None:
    if withheld := [entry.key for entry in _withheld(states, namespace, label_selector)]:
        raise IncompleteError(f"{len(withheld)} objects in scope cannot be read: {_first_keys(withheld)}", withheld)
    if unidentifiable := sum(state.unidentifiable for state in states):
        raise IncompleteError(f"{unidentifiable} objects have no usable key and may be in scope")


def _require_complete_index(name: str, states: Sequence[State[T]]) -> None:
    """Raise `IncompleteError` if any object is missing from an index, including one that the index function failed for."""
    indexes = [_index(name, state) for state in states]  # an unknown index name is reported first
    _require_complete(states)
    if failed := [key for index in indexes for key in [*index.failed]]:
        message = f"the function of index {name!r} failed for {len(failed)} objects: {_first_keys(failed)}"
        raise IncompleteError(message, failed)


def _first_keys(keys: Sequence[str]) -> str:
    return ", ".join(keys[:5]) + (", …" if len(keys) > 5 else "")
