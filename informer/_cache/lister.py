"""Reads the cache by key, namespace, label selector or index. Reads send no request and are safe from any thread."""

import builtins
from collections.abc import Callable, Collection, ItemsView, Iterator, KeysView, Mapping, Sequence, ValuesView
from typing import Any, overload

from informer._cache import completeness
from informer._cache.group import CacheGroup
from informer._cache.misses import Misses, is_possible_key
from informer._cache.read_hook import current_reads
from informer._cache.state import IndexData, State
from informer._cache.store import Cache
from informer._core.arguments import describe_argument, wrong_type
from informer._core.errors import (
    IncompleteError,
    InformerError,
    NotFollowedError,
    NotFoundError,
    NotSyncedError,
    QuarantinedError,
)
from informer._core.invalid.problems import is_known_bad
from informer._core.invalid.quarantined import QuarantinedObject
from informer._core.objects import make_key
from informer._core.resource import Resource
from informer._core.selectors import compile_label_selector, optional_selector
from informer._listerwatcher.protocol import Item
from informer._models.builders.label_selector import LabelSelector

NO_DEFAULT = sentinel("NO_DEFAULT")


class Lister[T]:
    """Reads objects from the cache of one informer. Reads send no request and are safe from any thread.

    A lister works like a dict from `namespace/name` to the object, with three differences: `get` raises if it has no
    default, an empty lister is truthy, and `in` raises for a quarantined object.

    A read never sees a partly applied relist. Before the first sync, every read raises `NotSyncedError`, because an
    empty cache would report every object as absent. A quarantined object is neither returned nor reported as absent:
    reading it by name raises `QuarantinedError`. Lists and indexes omit it, and only `last_valid` returns its previous
    state.

    To copy the cache in a thread, use `dict(lister.items())`. `dict(lister)` makes several reads, and raises
    `NotFoundError` if an object is deleted between them.

    A read that finds nothing raises `NotFollowedError` if the object may exist all the same: the informer does not
    watch that namespace, the name lacks its namespace, or the key of a cluster-scoped object has one. So does any read
    after the informer was removed from its factory. An object outside the informer's selectors or shard is simply not
    found, and neither is a name that no object can have, such as `""`.

    If the informer watches a list of namespaces, reading one namespace requires only that namespace to have synced,
    and reading all of them requires all.

    The lister of an `informer.blocking` informer raises `InformerError` once its cache no longer updates, which is
    after its factory has stopped and in a forked child.
    """

    def __init__(
        self,
        resource: Resource,
        caches: Mapping[str, Cache[T]],
        namespace: str = "",
        group: CacheGroup | None = None,
        server: str = "",
    ) -> None:
        self._resource = resource
        self._server = server
        self._caches = caches  # by namespace; the informer changes this dict, possibly in another thread
        self._only = caches.get("")  # None if the informer watches a list of namespaces
        self._group = group
        self._misses = Misses(resource, namespace)
        self._closed = False
        # Only a blocking informer sets this. It returns why the cache no longer updates, or "" while it does.
        self._why_frozen: Callable[[], str] | None = None

    def _is_frozen(self) -> bool:
        return self._why_frozen is not None and bool(self._why_frozen())

    def _followed(self) -> dict[str, Cache[T]]:
        """Return the caches by namespace, except for namespaces that were added later and have not synced yet."""
        return {namespace: cache for namespace, cache in {**self._caches}.items() if cache.awaited or cache.synced}

    def _states(self, namespace: str | None = None) -> Sequence[State[T]]:
        """Return the states to read for one namespace, or for all namespaces. Raise if they cannot be read."""
        if self._why_frozen is not None and self._why_frozen():
            raise InformerError(f"the cache of {self._resource} no longer updates: {self._why_frozen()}")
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
                raise self._misses.unwatched(namespace, caches)
            caches = {namespace: caches[namespace]}
        if late := [name for name, cache in caches.items() if not cache.synced]:
            where = "" if self._only else f" in {', '.join(late)}"
            verb = "await" if self._why_frozen is None else "call"
            raise NotSyncedError(f"{self._resource} is not synced yet{where}; {verb} wait_for_sync() before reading")
        return [cache.state for cache in caches.values()]

    def _states_under(self, group: CacheGroup, index: str, value: str) -> Sequence[State[T]]:
        """Return the states that may have objects under an index value. Raise if the caches cannot be read."""
        is_valid = isinstance(index, str) and isinstance(value, str)  # `by_index` reports a wrong type
        namespaces = group.namespaces_under(index, value) if is_valid else None
        if namespaces is None or self._is_frozen():
            return self._states()
        return [cache.state for cache in map(self._caches.get, namespaces) if cache is not None and cache.synced]

    def _state_of(self, key: object) -> State[T]:
        """Return the state that would have an object with this key. Raise if it cannot be read."""
        if not isinstance(key, str):
            key = ""  # no object has this key either; `get` decides whether that is an error
        namespace = key.rpartition("/")[0]
        try:
            return self._states(namespace)[0]
        except NotFollowedError:
            if self._closed:
                raise
            if not is_possible_key(key):
                return State()
            if not namespace:
                raise self._misses.bare_name(key) from None
            raise

    def _states_to_list(self, namespace: object) -> Sequence[State[T]]:
        """Return the states for the `namespace` argument of a listing. Raise if they cannot tell what exists there."""
        if not isinstance(namespace, str | None):
            raise wrong_type("namespace", namespace, "a string")
        if not namespace:
            return self._states()
        states = self._states(namespace)
        self._misses.require_listable(namespace, states[0])
        return states

    def _require_complete(
        self, states: Sequence[State[T]], namespace: str | None = None, selector: str = "", index: str | None = None
    ) -> None:
        """Raise `IncompleteError` if a read of `states` may lack objects, and tell the calling reconcile about it."""

        def find_gap(states: Sequence[State[T]]) -> completeness.Gap | None:
            gap = completeness.unreadable_objects(self._caches, states, namespace, selector)
            if gap is None and index is not None:
                gap = completeness.unindexed_objects(self._caches, states, index)
            return gap or completeness.unreceived_objects(self._resource, self._caches, states, namespace)

        gap = find_gap(states)
        if gap is None:
            return
        if (reads := current_reads.get()) is not None:
            recovery = completeness.Recovery(gap, lambda: find_gap(self._states(namespace or None)))
            reads.add_refusal(recovery.is_complete)
        raise IncompleteError(gap.message, gap.keys)

    @property
    def synced(self) -> bool:
        """Whether the first list is in the cache. Until then, reads raise `NotSyncedError`."""
        if self._is_frozen():
            return False
        if only := self._only:
            return only.synced
        return all(cache.synced for cache in self._followed().values()) and not self._closed

    @property
    def complete(self) -> bool:
        """Whether the cache has every object that the informer selects, as of its last contact with the server.

        It is False until every namespace has synced, without any namespace, while an object is quarantined or lacks a
        usable and unique key, and if an optional kind is served only in other API versions. It stays True during an
        outage, so use `require_complete=True` or check `health.state` before you act on the absence of an object.
        """
        if self._is_frozen():
            return False
        if only := self._only:
            return only.complete
        caches = [*self._caches.values()]
        return bool(caches) and all(cache.complete for cache in caches)

    @overload
    def get(self, name: str, *, namespace: str = "") -> T: ...
    @overload
    def get[Default](self, name: str, default: Default, *, namespace: str = "") -> T | Default: ...
    def get(self, name: str, default: Any = NO_DEFAULT, *, namespace: str = "") -> Any:
        """Return one object from the cache.

        Args:
            name: The object's name. If `namespace` is omitted, this may be the key `namespace/name`, so `get(obj.key)`
                is client-go's `GetByKey`.
            default: The value to return if the object is not in the cache. Unlike `dict.get`, this method raises in
                that case if no default is given.
            namespace: The object's namespace. It is ignored for a cluster-scoped kind, as in controller-runtime.

        Raises:
            NotFoundError: The object does not exist or is outside the informer's selectors or shard, and no default
                was given. This is a `KeyError`.
            QuarantinedError: The object exists but is quarantined. This is raised even if a default was given, and it
                is not a `KeyError`, so that callers cannot mistake an invalid object for a deleted one.
            NotSyncedError: The cache has not synced yet.
            NotFollowedError: The informer does not watch this namespace, the name lacks its namespace, or the key of
                a cluster-scoped object has one. This is raised even if a default was given.
            TypeError: `name` is neither a string nor None. Or the call looks like `get(namespace, name)`: the resource
                is namespaced, no namespace is given, and the default is a string.
        """
        key = make_key(namespace, name) if namespace else name  # saves a call on this hot path
        only = self._only
        state = only.state if only is not None and only.synced and self._why_frozen is None else self._state_of(key)
        moves = -1
        while moves != state.moves:  # retry if the event loop moved an object between the two lookups
            moves = state.moves
            item = state.items.get(key)
            if item is not None:
                if (reads := current_reads.get()) is not None:
                    reads.add_item(self._resource, item, self._server)
                return item.object
            quarantined = state.quarantined.get(key)
            if quarantined is not None:
                raise QuarantinedError(quarantined.withheld.entry)
        if not isinstance(name, str | None):  # None is an optional reference that is not set
            raise wrong_type("name", name, "a string")
        if namespace and state.keys_lack_namespaces():
            return Lister.get(self, name, default)  # not `self.get`; see `list`
        # Otherwise `get("shop", "web")` would return the string "web" as if it were the object.
        if isinstance(default, str) and self._misses.lacks_namespace(key, state):
            raise TypeError(
                f"the second argument of get() is the default value, not the name, and {key!r} is not a valid key for"
                f" {self._resource}, which is namespaced; use get(name, namespace=…)"
            )
        self._misses.require_absent(key, state)
        if default is NO_DEFAULT:
            hint = "; it is namespaced: say get(name, namespace=…)" if self._misses.lacks_namespace(key, state) else ""
            raise NotFoundError(f"no {self._resource} {key!r} in the cache{hint}")
        return default

    def last_valid(self, key: str, /) -> T | None:
        """Return the cached object or, if the object is quarantined, its last valid state.

        Use this to keep serving an object after an invalid edit. The state is kept only in this informer's memory, so
        it does not survive a restart, and replicas that started at different times can disagree. Do not write it back
        to the server, because it is outdated.

        Args:
            key: `namespace/name`, or `name` for a cluster-scoped object.

        Returns:
            The object, or None if it does not exist, if `checks.known_bad` has quarantined it, or if this informer has
            never cached a valid state with its current UID. None therefore does not mean that it was deleted.

        Raises:
            NotSyncedError: The cache has not synced yet.
            NotFollowedError: The informer does not watch this namespace, the name lacks its namespace, or the key of
                a cluster-scoped object has one.
            TypeError: `key` is not a string.
        """
        state = self._state_of(_require_key(key))
        moves = -1
        while moves != state.moves:  # retry if the event loop moved an object between the two lookups
            moves = state.moves
            if (item := state.items.get(key)) is not None:
                if (reads := current_reads.get()) is not None:
                    reads.add_item(self._resource, item, self._server)
                return item.object
            if (quarantined := state.quarantined.get(key)) is not None:
                if quarantined.last_good is None or is_known_bad(quarantined.withheld.entry.problems):
                    return None
                return quarantined.last_good.object
        self._misses.require_absent(key, state)
        return None

    def list(
        self, *, namespace: str | None = None, label_selector: str | LabelSelector = "", require_complete: bool = False
    ) -> Sequence[T]:
        """Return the cached objects, in no particular order. Quarantined objects are not included.

        The objects are not copied. The cost is proportional to the number of objects in the namespace.

        Args:
            namespace: The namespace to list. None means all namespaces, and so does `""`, as in client-go.
            label_selector: A string as for `kubectl -l`, or a `LabelSelector`.
            require_complete: If True, raise instead of returning a result that may lack an object. Use it before you
                act on the absence of objects.

        Raises:
            IncompleteError: With `require_complete`, the result may lack an object. A matching object is quarantined,
                an object had no usable and unique key, the informer watches no namespace or is still adding one, its
                requests fail or the server is silent, an exception has stopped it, or an optional kind is served only
                in other API versions. After a normal stop, the cache remains readable as a snapshot.
            NotFollowedError: The informer does not watch this namespace, or the kind is cluster-scoped. If you have
                assembled the informer by hand, it knows its namespace only if every wrapper of yours around the
                `ApiListerWatcher` forwards unknown attributes with `__getattr__`.
            NotSyncedError: The cache has not synced yet.
            TypeError: `namespace` is not a string, or `label_selector` is neither a string nor a `LabelSelector`.
            ValueError: `label_selector` is malformed.
        """
        label_selector = _selector_text(label_selector)
        states = self._states_to_list(namespace)
        moves = _moves(states) if require_complete else 0
        if require_complete:
            self._require_complete(states, namespace, label_selector)
        items: builtins.list[Item[T]] = []
        for state in states:  # each dict is copied in one atomic step, because another thread may be writing
            if (bucket := state.namespaces.get(namespace) if namespace else state.items) is not None:
                items += bucket.values()
        if require_complete:  # again, because another thread may have quarantined an object meanwhile
            self._require_complete(states, namespace, label_selector)
            if _moves(states) != moves:  # an object may have been quarantined only between the two checks
                # Not `self.list`, because a subclass that converts the result would convert it twice.
                return Lister.list(self, namespace=namespace, label_selector=label_selector, require_complete=True)
        if label_selector:
            matches = compile_label_selector(label_selector)
            items = [item for item in items if matches(item.labels)]
        self._record_listing(states, items, namespace or "", label_selector)
        return [item.object for item in items]

    def _record_listing(
        self, states: Sequence[State[T]], items: Collection[Item[T]], namespace: str = "", label_selector: str = ""
    ) -> None:
        """Tell the calling reconcile, if there is one, what a listing returns and what it omits."""
        reads = current_reads.get()
        if reads is None:
            return
        reads.add_listing(self._resource, items, self._server)
        for state in states:
            if state.quarantined:
                reads.add_omitted(state.quarantine_snapshot(), namespace, label_selector)

    def by_index(self, index: str, value: str, /, *, require_complete: bool = False) -> Sequence[T]:
        """Return the cached objects that an index has under a value.

        Args:
            index: The name that was passed to `SharedInformer.add_index`.
            value: The index value to look up.
            require_complete: If True, raise instead of returning a result that may lack an object.

        Raises:
            IncompleteError: With `require_complete`, `list(require_complete=True)` would raise it, or the index
                function raised for some object.
            KeyError: There is no index with this name.
            NotSyncedError: The cache has not synced yet, or the index is still being built.
            TypeError: `value` is not a string.
        """
        group = self._group
        states = self._states() if group is None or require_complete else self._states_under(group, index, value)
        if not isinstance(value, str):
            raise TypeError(
                f"the value to look up in index {index!r} must be a string, not {describe_argument(value)};"
                " use str(…) both in by_index() and in the index function"
            )
        moves = _moves(states) if require_complete else 0
        if require_complete:
            for state in states:
                _index(index, state)  # an unknown index name is reported first
            self._require_complete(states, index=index)
        found: builtins.list[Item[T]] = []
        for state in states:
            data = state.indexes.get(index) if isinstance(index, str) else None  # `_index` reports an unhashable name
            if data is None or not data.complete:  # the test from `_index`, inlined to save a call
                data = _index(index, state)
            if (bucket := data.buckets.get(value)) is not None:
                found += bucket.values()
        if require_complete:
            self._require_complete(states, index=index)  # again, because another thread may have changed the state
            if _moves(states) != moves:  # an object may have been missing only between the two checks
                return Lister.by_index(self, index, value, require_complete=True)  # not `self.by_index`; see `list`
        self._record_listing(states, found)
        return [item.object for item in found]

    def index_values(self, index: str, /) -> Collection[str]:
        """Return the values under which an index has at least one object.

        Args:
            index: The name that was passed to `SharedInformer.add_index`.

        Raises:
            KeyError: There is no index with this name.
            NotSyncedError: The cache has not synced yet, or the index is still being built.
        """
        states = self._states()
        self._record_listing(states, ())
        return [*_union([_index(index, state).buckets for state in states])]

    def withheld(
        self, *, namespace: str | None = None, label_selector: str | LabelSelector = ""
    ) -> Sequence[QuarantinedObject]:
        """Return the entries of the quarantined objects, with their problems. "Withheld" means quarantined.

        Args:
            namespace: The namespace to list, or None for all namespaces.
            label_selector: A string as for `kubectl -l`, or a `LabelSelector`.

        Raises:
            NotFollowedError: The informer does not watch this namespace, or the kind is cluster-scoped.
            NotSyncedError: The cache has not synced yet.
            TypeError: `namespace` is not a string, or `label_selector` is neither a string nor a `LabelSelector`.
            ValueError: `label_selector` is malformed.
        """
        label_selector = _selector_text(label_selector)
        entries = completeness.withheld(self._states_to_list(namespace), namespace, label_selector)
        if (reads := current_reads.get()) is not None:
            reads.add_withheld(self._resource, entries)
        return entries

    def __getitem__(self, key: str, /) -> T:
        """Return the object with the key `namespace/name`. This raises the same errors as `get` without a default."""
        return self.get(_require_key(key))

    def __contains__(self, key: object, /) -> bool:
        """Return whether the cache has an object with this key.

        Raises:
            QuarantinedError: The object exists but is quarantined, so both True and False would be misleading.
            NotSyncedError: The cache has not synced yet.
            NotFollowedError: The informer does not watch this namespace, the name lacks its namespace, or the key of
                a cluster-scoped object has one.
            TypeError: `key` is not a string; for example, it is the object itself.
        """
        try:
            with current_reads.set(None):  # the caller sees no content, so this is not a read of the object
                self.get(_require_key(key))
        except NotFoundError:
            return False
        return True

    def __iter__(self) -> Iterator[str]:
        """Iterate over a snapshot of the keys."""
        return iter(self.keys())

    def keys(self) -> KeysView[str]:
        """Return a snapshot of the keys of all cached objects, without the quarantined ones. The cost is O(objects)."""
        states = self._states()
        self._record_listing(states, ())
        return _union([state.items for state in states]).keys()

    def values(self) -> ValuesView[T]:
        """Return a snapshot of all cached objects. The cost is O(objects)."""
        return self._objects().values()

    def items(self) -> ItemsView[str, T]:
        """Return a snapshot of all keys with their objects. The cost is O(objects)."""
        return self._objects().items()

    def _objects(self) -> dict[str, T]:
        states = self._states()
        items = _union([state.items for state in states])
        self._record_listing(states, items.values())
        return {key: item.object for key, item in items.items()}

    def __len__(self) -> int:
        """Return the number of cached objects, not counting the quarantined ones.

        Raises:
            NotSyncedError: The cache has not synced yet.
        """
        only = self._only
        if only is not None and only.synced and self._why_frozen is None:
            return len(only.state.items)
        return sum(len(state.items) for state in self._states())

    def __bool__(self) -> bool:  # `if lister:` must not depend on the cache's size, or raise before the sync
        return True


def close[T](lister: Lister[T]) -> None:
    """Release a lister's caches, because its informer was removed. Later reads raise instead of finding nothing."""
    lister._closed = True
    lister._only = None
    lister._caches = {}
    lister._group = None


def freeze_when[T](lister: Lister[T], why_frozen: Callable[[], str]) -> None:
    """Make the reads of a blocking informer's lister raise while `why_frozen` returns a reason."""
    lister._why_frozen = why_frozen


def _selector_text(selector: object) -> str:
    return str(selector) if isinstance(selector, LabelSelector) else optional_selector("label_selector", selector)


def _require_key(key: object) -> str:
    if not isinstance(key, str):
        raise TypeError(
            f"the key must be a string of the form 'namespace/name', not {type(key).__name__}; for an object,"
            " use obj.key"
        )
    return key


class Index[T]:
    """One index of an informer, as `SharedInformer.add_index` returns it. `index["value"]` returns the matching
    objects.
    """

    def __init__(self, lister: Lister[T], name: str) -> None:
        self._lister = lister
        self._name = name

    def __getitem__(self, value: str, /) -> Sequence[T]:
        """Return the objects under an index value, or an empty list if there are none.

        Raises:
            TypeError: `value` is not a string.
            NotSyncedError: The cache has not synced yet, or the index is still being built.
        """
        return self._lister.by_index(self._name, value)

    def values(self) -> Collection[str]:
        """Return the index values that have at least one object.

        Raises:
            NotSyncedError: The cache has not synced yet, or the index is still being built.
        """
        return self._lister.index_values(self._name)

    __iter__ = None  # otherwise Python would try to iterate with `index[0]`, `index[1]`, ...


def _moves[T](states: Sequence[State[T]]) -> int:
    return sum(state.moves for state in states)


def _index[T](name: str, state: State[T]) -> IndexData[T]:
    index = state.indexes.get(name)
    if index is None:
        raise KeyError(f"no index {name!r}; there are {sorted(state.indexes)}")
    if not index.complete:
        raise NotSyncedError(f"index {name!r} is still being built; await wait_for_sync() before reading it")
    return index


def _union[T](parts: Sequence[dict[str, T]]) -> dict[str, T]:
    """Merge dicts into a new dict.

    Each one is copied in a single atomic step, so other threads may be writing to it.
    """
    union = parts[0].copy() if parts else {}
    for part in parts[1:]:
        union |= part
    return union
