"""The states of objects that a run knows, from the caches and from the server's answers, and whether they are up to date."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from informer.controller.writes.writer import LastWrite, ObjectId, Write, Writer, object_id
from informer.core.objects import KubeObject
from informer.core.quarantined import QuarantinedObject
from informer.core.resource import Resource
from informer.core.versions import is_decimal, is_older
from informer.informers.shared_informer import SharedInformer

_MAX_UNSEEN = 10_000
"""Writes pile up only while a cache is stuck."""


class Known:
    """All that one run knows of each object, its own included.

    It also heeds the writes of the manager's other runs that the caches have not seen, which `Writer.unseen` holds.
    """

    def __init__(self, writer: Writer, own: tuple[Resource, KubeObject | QuarantinedObject] | None) -> None:
        self._writer = writer
        self._own_uid = own[1].uid if own else None
        self._seen = {(own[0], own[1].key): own[1]} if own else {}
        self._just_read: set[tuple[Resource, str]] = set()
        self._written: set[ObjectId] = set()

    # ------------------------------------------------------------------ asking

    def last_seen(self, resource: Resource, key: str) -> KubeObject | QuarantinedObject | None:
        """Return an object as the run was given it, or as the server has last answered the run."""
        return self._seen.get((resource, key))

    def find(self, resource: Resource, key: str) -> KubeObject | None:
        """Return the newest known state of an object; None if there is none, or if this process has written it since."""
        state, seen = self._writer.find(resource, key), self.last_seen(resource, key)
        if isinstance(seen, KubeObject) and not (state and is_older(seen.resource_version, state.resource_version)):
            state = seen
        last = self._writer.unseen.get(object_id(resource, key))
        return state if state and (last is None or last.is_in(state)) else None

    def current(self, resource: Resource, key: str) -> KubeObject | None:
        """Return the newest known state if a call may rely on it: it was just read, or an event will tell of any change."""
        state = self.find(resource, key)
        if state is None or (resource, key) in self._just_read:
            return state
        cached = self._writer.find(resource, key)
        if cached and cached.resource_version == state.resource_version:
            return state
        if state.uid == self._own_uid:  # its controller's informer has an event for it, if only that it has left
            return state
        return state if any(_awaits(informer, state) for informer in self._writer.caches(resource)) else None

    def uid_of(self, resource: Resource, key: str) -> str:
        """Return the uid that an object was last known to have; empty if it is unknown."""
        if state := self.find(resource, key):
            return state.uid
        name, namespace = object_id(resource, key), key.rpartition("/")[0]
        last, cached = self._writer.unseen.get(name, LastWrite()), self._writer.find(resource, key)
        # Another run's write may be old, unless a cache is still to show it.
        caches = self._writer.caches(resource)
        if last.version and (name in self._written or any(_is_before(one, namespace, last.version) for one in caches)):
            return last.uid
        return cached.uid if cached else ""

    # ------------------------------------------------------------------ telling

    def begin_call(self, resource: Resource, key: str) -> None:
        """Note that what was read of an object before may be out of date by now."""
        self._just_read.discard((resource, key))

    def on_read(self, resource: Resource, key: str, state: KubeObject | None) -> None:
        """Note what the server has said of an object; None if it has no such object."""
        if state is None:
            return
        if self._keep(resource, state):
            self._just_read.add((resource, key))
        if object_id(resource, key) in self._writer.unseen:
            self.on_write(resource, key, LastWrite(state.uid, state.resource_version))

    def on_write(self, resource: Resource, key: str, write: LastWrite, state: KubeObject | None = None) -> None:
        """Note a write, and the state that it has left if the answer shows that."""
        if state:
            self._keep(resource, state)
        unseen, name = self._writer.unseen, object_id(resource, key)
        self._written.add(name)
        earlier = unseen.pop(name, write)
        unseen[name] = earlier if is_older(write.version, earlier.version) else write  # answers come in any order
        if len(unseen) > _MAX_UNSEEN:
            del unseen[next(iter(unseen))]

    def on_caches_have(self, writes: Iterable[Write]) -> None:
        """Note that the caches have seen these writes."""
        for write in writes:
            name = object_id(write.resource, write.key)
            if self._writer.unseen.get(name) == (write.uid, write.version if write.object else ""):
                del self._writer.unseen[name]

    def _keep(self, resource: Resource, state: KubeObject) -> bool:
        """Keep a state, unless it is of another object in the place of the run's own."""
        seen = self.last_seen(resource, state.key)
        if seen and seen.uid == self._own_uid != state.uid:
            return False
        self._seen[resource, state.key] = state
        return True


def _awaits(informer: SharedInformer[Any], state: KubeObject) -> bool:
    """True when an informer follows an object, and has not got as far as this state."""
    return _is_before(informer, state.namespace, state.resource_version) and informer.selects(state) is True


def _is_before(informer: SharedInformer[Any], namespace: str, version: str) -> bool:
    """True when an informer has a cache for a namespace that has not reached a version."""
    scope = informer.scopes.get("") or informer.scopes.get(namespace)
    return scope is not None and scope.cache.synced and is_decimal(version) and not scope.cache.reached(int(version))
