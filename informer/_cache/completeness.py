"""Finds the gaps for which a read with `require_complete=True` raises, and tells when that read would succeed again."""

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

from informer._cache.state import State
from informer._cache.store import Cache
from informer._core.errors import InformerError
from informer._core.invalid.quarantined import QuarantinedObject
from informer._core.resource import Resource
from informer._core.selectors import compile_label_selector

type Caches = Mapping[str, Cache[Any]]
"""The caches of an informer by namespace. The informer changes this mapping, possibly in another thread."""


class Gap(NamedTuple):
    """A reason why the result of a read may lack objects.

    Attributes:
        message: The message of the `IncompleteError`.
        keys: The keys of the omitted objects, if they are known.
        surely_lasts: Returns True if the gap is certainly still there. It takes constant time, because thousands of
            failed reconciles may ask every second.
    """

    message: str
    keys: Sequence[str] = ()
    surely_lasts: Callable[[], bool] = lambda: False


class Recovery:
    """Tells whether a read that has met a gap would now succeed.

    Args:
        gap: The gap that the read has met.
        find_gap: Returns the gap that the same read would meet now, if any.
    """

    def __init__(self, gap: Gap, find_gap: Callable[[], Gap | None]) -> None:
        self._surely_lasts = gap.surely_lasts
        self._find_gap = find_gap

    def is_complete(self) -> bool:
        """Return whether the read would meet no gap. Call this on the event loop."""
        if self._surely_lasts():
            return False
        try:
            gap = self._find_gap()
        except InformerError, KeyError:  # The namespace, the index or the whole informer is no longer readable.
            return False
        if gap is not None:
            self._surely_lasts = gap.surely_lasts
        return gap is None


def withheld(states: Sequence[State[Any]], namespace: str | None, label_selector: str) -> Sequence[QuarantinedObject]:
    """Return the entries of the quarantined objects that a listing selects."""
    buckets = [state.quarantined_in.get(namespace, {}) if namespace else state.quarantined for state in states]
    entries = [quarantined.withheld.entry for bucket in buckets for quarantined in [*bucket.values()]]
    if label_selector:
        matches = compile_label_selector(label_selector)
        entries = [entry for entry in entries if matches(entry.metadata.labels)]
    return entries


def unreadable_objects(
    caches: Caches, states: Sequence[State[Any]], namespace: str | None, label_selector: str
) -> Gap | None:
    """Return the gap of the objects in scope that are quarantined or have no usable key."""
    if entries := withheld(states, namespace, label_selector):
        keys = [entry.key for entry in entries]
        sample = _middle(entries)

        def is_sample_unchanged() -> bool:
            quarantined = state_of(caches, sample.key).quarantined.get(sample.key)
            return quarantined is not None and quarantined.withheld.entry is sample

        return Gap(f"{len(keys)} objects in scope cannot be read: {_first_keys(keys)}", keys, is_sample_unchanged)
    if unidentifiable := sum(state.unidentifiable for state in states):
        return Gap(f"{unidentifiable} objects have no usable, unique key and may be in scope")
    return None


def unindexed_objects(caches: Caches, states: Sequence[State[Any]], name: str) -> Gap | None:
    """Return the gap of the objects for which the function of an index has raised."""
    keys = [key for state in states for key in [*state.indexes[name].failed]]
    if not keys:
        return None
    sample = _middle(keys)

    def is_sample_unindexed() -> bool:
        index = state_of(caches, sample).indexes.get(name)
        return index is not None and sample in index.failed

    message = f"the function of index {name!r} failed for {len(keys)} objects: {_first_keys(keys)}"
    return Gap(message, keys, is_sample_unindexed)


def unreceived_objects(
    resource: Resource, caches: Caches, states: Sequence[State[Any]], namespace: str | None
) -> Gap | None:
    """Return the gap of the objects that the source may have, but that have not reached `states`."""
    # `caches` is copied in one atomic step, because another thread may be changing it.
    needed = {namespace: own} if namespace and (own := caches.get(namespace)) else {**caches}
    if not needed:
        return Gap(f"the informer of {resource} watches no namespace")
    for name, cache in needed.items():
        if reason := cache.why_behind():
            where = f" in {name}" if name else ""
            message = f"the cache of {resource}{where} may lack objects: {reason}"
            return Gap(message, surely_lasts=partial(_is_behind, caches, name))
    if len(needed) > len(states):  # in another thread, a namespace has synced since `states` was taken
        return Gap(f"the cache of {resource} may lack objects: a namespace is being added")
    return None


def _is_behind(caches: Caches, namespace: str) -> bool:
    return namespace in caches and bool(caches[namespace].why_behind())


def state_of(caches: Caches, key: str) -> State[Any]:
    """Return the state that would have a key now, which is empty if its namespace is no longer watched."""
    cache = caches.get("") or caches.get(key.rpartition("/")[0])
    return State() if cache is None else cache.state


def _middle[T](omitted: Sequence[T]) -> T:
    """Return the object to keep an eye on. If all are repaired in either order, few searches follow its repair."""
    return omitted[len(omitted) // 2]


def _first_keys(keys: Sequence[str]) -> str:
    return ", ".join(keys[:5]) + (", …" if len(keys) > 5 else "")
