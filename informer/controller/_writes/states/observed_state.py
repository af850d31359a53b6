"""Track the newest known state of each object during a reconcile, and whether that state can be trusted.

A state comes from an informer's cache or from a response of the API server. Caches lag behind, so a cached state is
ignored while this process has made a write to the object that the state does not include.
"""

from collections.abc import Iterable
from typing import Any

from informer._client.announcements import Announcement, announce
from informer._core.invalid.quarantined import QuarantinedObject, kept_object
from informer._core.objects import KubeObject
from informer._core.resource import Resource
from informer._core.versions import is_decimal, is_older
from informer._informers.shared_informer import SharedInformer, runtime_of
from informer._models.read.reader import ModelledObject
from informer.controller._writes.managed_fields import is_partial
from informer.controller._writes.send.results import LastWrite, ObjectId, Write, object_id
from informer.controller._writes.send.writer import Writer, scope_of


class ObservedState:
    """What one reconcile knows about each object, including the object being reconciled.

    Writes of other reconciles in this process are taken into account through the shared `Writer.unseen`.
    """

    def __init__(self, writer: Writer, reconciled: tuple[Resource, KubeObject | QuarantinedObject] | None) -> None:
        self._writer = writer
        self._reconciled_uid: str | None = None
        self._seen: dict[tuple[Resource, str], KubeObject | QuarantinedObject] = {}
        self._read_in_this_call: set[tuple[Resource, str]] = set()
        self._written: set[ObjectId] = set()
        self._given = reconciled[1] if reconciled else None
        if reconciled:
            resource, obj = reconciled
            self._reconciled_uid = obj.uid
            self._seen[resource, obj.key] = obj

    # ------------------------------------------------------------------ queries

    def last_seen(self, resource: Resource, key: str) -> KubeObject | QuarantinedObject | None:
        """Return an object as the server last returned it to this reconcile, or as the reconcile was given it."""
        return self._seen.get((resource, key))

    def newest(self, resource: Resource, key: str) -> KubeObject | None:
        """Return the newest known state of an object. None if there is none, or if it lacks a write of this process."""
        return self._newest(resource, key, self._writer.cached(resource, key))

    def newest_if_current(self, resource: Resource, key: str) -> KubeObject | None:
        """Return the newest state, but only if it was just read or if a watch event will report any change to it."""
        cached = self._writer.cached(resource, key)
        state = self._newest(resource, key, cached)
        if state is None:
            return None
        if cached and cached.resource_version == state.resource_version:
            return state
        if (resource, key) in self._read_in_this_call:
            return state
        if state.uid == self._reconciled_uid:
            return state  # the controller's informer will get an event, even if the object has left its selector
        if any(_will_receive(informer, state) for informer in self._writer.informers_of(resource)):
            return state
        return None

    def lacks_own_write(self, resource: Resource, state: KubeObject) -> bool:
        """Return whether a state may lack a write of this reconcile, or does lack one of another reconcile."""
        identity = object_id(resource, state.key)
        last = self._writer.unseen.get(identity)
        if last is None or last.is_visible_in(state):
            return False
        return last != LastWrite() or identity in self._written

    def may_be_decoded(self, resource: Resource, state: KubeObject | QuarantinedObject) -> bool:
        """Return whether a state may be the result of an informer's `decode`, which can leave out any field."""
        if state is self.last_seen(resource, state.key) and state is not self._given:
            return False  # it is a response of the server
        if isinstance(state, ModelledObject):
            return False
        for informer in self._writer.informers():
            if runtime_of(informer).decode is not None and informer.resource == resource:
                return True
        return False

    def may_lack_managed_fields(self, resource: Resource, state: KubeObject) -> bool:
        """Return whether an informer may have removed `managedFields` from a state."""
        if self.may_be_decoded(resource, state):
            return True
        return not all(runtime_of(informer).keeps_managed_fields for informer in self._writer.informers_of(resource))

    def is_whole(self, resource: Resource, state: KubeObject | QuarantinedObject) -> bool:
        """Return whether a field that is missing from a state is also missing on the server."""
        return not (is_partial(state) or self.may_be_decoded(resource, state))

    def uid_of(self, resource: Resource, key: str) -> str:
        """Return the last known uid of an object, or an empty string if it is unknown."""
        state = self.newest(resource, key)
        if state:
            return state.uid
        last = self._writer.unseen.get(object_id(resource, key), LastWrite())
        if last.version and self._is_recent(resource, key, last):
            return last.uid
        cached = self._writer.cached(resource, key)
        return cached.uid if cached else ""

    def _newest(self, resource: Resource, key: str, cached: KubeObject | None) -> KubeObject | None:
        state = cached
        seen = self.last_seen(resource, key)
        if isinstance(seen, KubeObject) and not (cached and is_older(seen.resource_version, cached.resource_version)):
            state = seen
        if state is None:
            return None
        last = self._writer.unseen.get(object_id(resource, key))
        return state if last is None or last.is_visible_in(state) else None

    def _is_recent(self, resource: Resource, key: str, write: LastWrite) -> bool:
        """Return whether this reconcile made a write, or a cache has yet to reach it. Others may be very old."""
        if object_id(resource, key) in self._written:
            return True
        namespace = key.rpartition("/")[0]
        return any(_is_behind(informer, namespace, write.version) for informer in self._writer.informers_of(resource))

    # ------------------------------------------------------------------ updates

    def use_kept_content(self, resource: Resource, entry: QuarantinedObject) -> None:
        """Plan the writes to a quarantined reconciled object against its content, so that a no-op needs no request."""
        if self.last_seen(resource, entry.key) is entry:  # otherwise a response has brought a newer state
            self._seen[resource, entry.key] = kept_object(entry) or entry

    def begin_call(self, resource: Resource, key: str) -> None:
        """Note that a new write call begins, so that a read by an earlier call no longer counts as current."""
        self._read_in_this_call.discard((resource, key))

    def on_read(self, resource: Resource, key: str, state: KubeObject | None) -> None:
        """Note the result of a live read. `state` is None if the object does not exist."""
        if state is None:
            return
        if self._keep(resource, state):
            self._read_in_this_call.add((resource, key))
        if object_id(resource, key) in self._writer.unseen:
            # The read shows the effect of our last write, even of one whose outcome was unknown.
            self.on_write(resource, key, LastWrite(state.uid, state.resource_version))

    def on_write(self, resource: Resource, key: str, write: LastWrite, state: KubeObject | None = None) -> None:
        """Note a write, together with the resulting state if the response contains it."""
        if state:
            self._keep(resource, state)
        self._written.add(object_id(resource, key))
        change = Announcement(resource, key, *write)
        self._writer.add_unseen(change)
        announce(self._writer.api, change, known_to=self._writer.add_unseen)

    def on_get(self, resource: Resource, key: str, state: KubeObject | None) -> None:
        """Note what `Context.get` returns, so that no write is skipped on the evidence of an older state."""
        known = self.newest(resource, key)
        if known and state is None:
            self._writer.add_unseen(Announcement(resource, key, known.uid))
        elif known and state and known.resource_version != state.resource_version:
            self._writer.add_unseen(Announcement(resource, key, state.uid, state.resource_version))

    def on_caches_have(self, writes: Iterable[Write]) -> None:
        """Note that the caches have seen these writes. A later write to the same object stays in `Writer.unseen`."""
        for write in writes:
            identity = object_id(write.resource, write.key)
            if self._writer.unseen.get(identity) == LastWrite(write.uid, write.version if write.object else ""):
                del self._writer.unseen[identity]

    def _keep(self, resource: Resource, state: KubeObject) -> bool:
        """Store a state and return True, unless it belongs to a new object that has replaced the reconciled one."""
        seen = self.last_seen(resource, state.key)
        if seen and seen.uid == self._reconciled_uid and state.uid != seen.uid:
            return False
        self._seen[resource, state.key] = state
        return True


def _will_receive(informer: SharedInformer[Any], state: KubeObject) -> bool:
    """Return whether a synced informer is known to select an object, and has not yet received this state of it."""
    return _is_behind(informer, state.namespace, state.resource_version) and informer.selects(state) is True


def _is_behind(informer: SharedInformer[Any], namespace: str, version: str) -> bool:
    """Return whether an informer has a synced cache for a namespace that has not yet reached a resourceVersion."""
    scope = scope_of(informer, namespace)
    if scope is None or not scope.cache.synced:
        return False
    return is_decimal(version) and not scope.cache.reached(int(version))
