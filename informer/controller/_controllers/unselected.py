"""Handles objects that stop matching a controller's selectors while they still have its finalizer.

The watch reports such an "unselected" object as deleted, although it still exists. If it is really deleted later,
the controller does not notice, and the object is stuck in Terminating.
"""

import asyncio
import math
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from attrs import Factory, define, field

from informer._cache.backoff import Limiter
from informer._cache.reflector import Reflector
from informer._core.changes import Removed
from informer._core.concurrency.tasks import TaskGroup
from informer._core.invalid.quarantined import QuarantinedObject
from informer._core.objects import KubeObject
from informer._core.selectors import field_terms, is_immutable_term
from informer._health.metrics import Recorder
from informer._health.status import ConnectionStatus
from informer._informers.runtime import InformerRuntime
from informer._informers.scope import Scope
from informer._informers.shared_informer import SharedInformer, runtime_of
from informer._listerwatcher.protocol import Bookmark, Deleted, Item, ListOptions, Withheld
from informer._listerwatcher.source_info import Origin
from informer.controller._reporting.stuck import Terminating

_POLL_SECONDS = 5.0
"""The interval between checks for namespaces that were added to or removed from the informer."""


def require_choice(informer: SharedInformer[Any], *, unselected: bool | None) -> None:
    """Raise unless the argument `unselected` says what happens to an object that stops matching the selectors."""
    runtime = runtime_of(informer)
    is_from_factory = runtime.unselected is not None
    if not is_from_factory and not any(_can_be_left(scope.info.origin) for scope in runtime.scopes.values()):
        return
    if unselected is None:
        raise TypeError(
            f"finalizer() requires unselected=, because the informer of {informer.name} has a selector and an"
            " object can stop matching it. Pass unselected=True to finalize such objects too, or unselected=False"
            " if another installation with the same finalizer name selects them"
        )
    if unselected and not is_from_factory:
        raise ValueError(
            f"unselected=True must list {informer.resource} without the selectors, which an informer that was assembled"
            " by hand cannot do; get the informer from manager.factory"
        )


def _can_be_left(origin: Origin) -> bool:
    return bool(origin.label_selector) or not all(map(is_immutable_term, field_terms(origin.field_selector)))


@define(eq=False)
class Unselected:
    """Tracks the keys of objects that may be unselected, and checks them against the API server.

    Attributes:
        informer: The runtime of the controller's informer.
        add: Adds a key to the controller's work queue.
        terminating: The controller's record of terminating objects, to which unselected ones are added.
        finalizers: The finalizer's current and former names. It is empty unless the finalizer has `unselected=True`.
        suspects: The UID for each key that the controller must `read` from the server if it is not in the cache.
    """

    informer: InformerRuntime[Any]
    add: Callable[[str], None]
    terminating: Terminating
    finalizers: frozenset[str] = frozenset()
    suspects: dict[str, str] = field(factory=dict, init=False)
    _finalized: dict[str, str] = field(factory=dict, init=False)
    _trackers: dict[Scope[KubeObject], _Tracker] = field(factory=dict, init=False)

    def on_removed(self, change: Removed[Any]) -> None:
        """Add an object that has left the cache to `suspects` if it may still exist with the finalizer.

        The last state of a normally deleted object also shows the finalizer, so objects that we finalized are
        skipped.
        """
        obj = change.object
        if not (self.finalizers and self.informer.unselected) or self._finalized.pop(obj.key, None) == obj.uid:
            return
        if change.final_state_unknown or self.finalizers.intersection(obj.metadata.finalizers):
            self.suspects[obj.key] = obj.uid

    def on_finalized(self, obj: KubeObject | QuarantinedObject) -> None:
        """Record that the controller has removed its finalizer, so that the deletion which follows needs no extra
        request.
        """
        if self.suspects.get(obj.key) == obj.uid:
            self.terminating.forget(obj.key)
            del self.suspects[obj.key]
        elif self.finalizers and self.informer.unselected:
            self._finalized[obj.key] = obj.uid

    async def read(self, key: str) -> KubeObject | QuarantinedObject | None:
        """Fetch the object of a key in `suspects`. Return it if it must be finalized now, and otherwise None.

        Raises:
            InformerError: The request failed. The key stays in `suspects`.
        """
        assert self.informer.unselected is not None
        namespace, _, name = key.rpartition("/")
        # Remove the key before the request, because it may become a suspect again meanwhile.
        uid = self.suspects.pop(key)
        scope = self._scope_of(key)
        if scope is None:
            self.terminating.forget(key)
            return None
        try:
            page = await self.informer.unselected(namespace, name).list(ListOptions(resource_version="", limit=None))
        except Exception:
            self.suspects.setdefault(key, uid)
            raise
        obj = next(map(_object, page.items), None)
        if obj is None or self.finalizers.isdisjoint(obj.metadata.finalizers) or not scope.wanted_by:
            self.terminating.forget(key)
            return None
        self.terminating.note(obj)
        if obj.metadata.deletion_timestamp is None:
            if tracker := self._trackers.get(scope):
                tracker.wake()
            return None
        self.suspects[key] = obj.uid  # The object remains a suspect until it has been finalized.
        return obj

    def on_unfinished(self, obj: KubeObject | QuarantinedObject) -> None:
        """Watch an object whose cleanup has not finished, so that its next change or its deletion is noticed.

        No tracker knows an object that was already terminating when it stopped matching the selectors.
        """
        scope = self._scope_of(obj.key)
        if scope is not None and scope in self._trackers:
            self._trackers[scope].follow(obj)

    def _scope_of(self, key: str) -> Scope[KubeObject] | None:
        return self.informer.scopes.get("") or self.informer.scopes.get(key.rpartition("/")[0])

    async def run(self) -> None:
        """Run a `_Tracker` for each synced scope if unselected objects are to be finalized. This runs until it is
        cancelled.
        """
        running: dict[Scope[KubeObject], asyncio.Task[None]] = {}
        async with TaskGroup() as tasks:
            while self.informer.unselected:
                for namespace, scope in self.informer.scopes.items():
                    if self.finalizers and scope.cache.synced and scope not in running:
                        tracker = self._trackers[scope] = _Tracker(self, scope)
                        running[scope] = tasks.create_task(tracker.run(namespace), name=f"unselected {scope.name}")
                for scope in [scope for scope in running if not scope.wanted_by]:
                    running.pop(scope).cancel()
                    self._trackers.pop(scope).discard_all()
                await asyncio.sleep(_POLL_SECONDS)


class _NoneLeftError(Exception):
    """Raised to stop a tracker's reflector when no unselected object has the finalizer."""


@define(eq=False)
class _Tracker:
    """Lists a scope's metadata without the selectors, and keeps watching while any unselected object has the finalizer.

    The tracker acts as the store of its own reflector, but keeps no objects. It enqueues a terminating object
    without waiting for the list to finish, which is safe because the controller reads the object from the server
    before acting.
    """

    owner: Unselected
    scope: Scope[KubeObject]
    unidentifiable: int = 0
    # The last seen UID, deletion timestamp and generation of each unselected object. A terminating object is only
    # enqueued when these change, so that the finalizer's own status writes do not trigger it again.
    _known: dict[str, object] = Factory(dict)
    _unlisted: set[str] = Factory(set)
    _wanted: asyncio.Event = Factory(asyncio.Event)

    async def run(self, namespace: str) -> None:
        assert self.owner.informer.unselected is not None
        source, name = self.owner.informer.unselected(namespace, ""), f"{self.scope.name} without its selectors"
        # All the reflectors share one rate limiter, so that a flapping label cannot cause a flood of lists.
        limiter = Limiter()
        while True:
            connection = ConnectionStatus(asyncio.get_running_loop().time, deadline=math.inf)
            with suppress(_NoneLeftError):
                await Reflector(
                    source,
                    self,
                    connection=connection,
                    recorder=Recorder(),
                    limiter=limiter,
                    name=name,
                    page_size=self.scope.options.page_size,
                ).run()
            await self._wanted.wait()

    def wake(self) -> None:
        """Request another list when the tracker is next idle, because its watch may have missed a newly unselected
        object.
        """
        self._wanted.set()

    def follow(self, obj: KubeObject | QuarantinedObject) -> None:
        """Start to watch an unselected object whose present state the controller has already handled."""
        if obj.key not in self._known:
            self._known[obj.key] = _state(obj)
            self.wake()

    def collect(self) -> _Tracker:
        self._wanted.clear()
        self._unlisted = {*self._known}
        return self

    def add(self, event: Item[KubeObject] | Withheld, /) -> None:
        key, metadata = event.key, _object(event).metadata
        if self.owner.finalizers.isdisjoint(metadata.finalizers):
            self.discard(key)
        elif self.scope.cache.state.get(key) is None:
            self._unlisted.discard(key)
            state = _state(_object(event))
            if metadata.deletion_timestamp is not None and state != self._known.get(key):
                self.owner.suspects[key] = event.uid
                self.owner.terminating.note(_object(event))
                self.owner.add(key)
            self._known[key] = state

    def discard(self, key: str, /) -> None:
        if self._known.pop(key, None) is not None and key in self.owner.suspects:
            self.owner.add(key)  # A cleanup that is not retried would otherwise count as stuck for ever.

    def discard_all(self) -> None:
        for key in [*self._known]:
            self.discard(key)

    async def publish(self, _resource_version: str, /) -> None:
        for key in self._unlisted:
            self.discard(key)
        self._end_if_none_left()

    def release(self) -> None:
        """Do nothing, because a tracker keeps no objects."""

    def apply(self, event: Item[KubeObject] | Withheld | Deleted[KubeObject], /) -> None:
        if isinstance(event, Deleted):
            self.discard(event.key)
        else:
            self.add(event)
        self._end_if_none_left()

    def bookmark(self, _bookmark: Bookmark, /) -> None:
        self._end_if_none_left()

    def _end_if_none_left(self) -> None:
        if all(self.scope.cache.state.get(key) is not None for key in self._known):
            self._known.clear()
            raise _NoneLeftError


def _state(obj: KubeObject | QuarantinedObject) -> object:
    return obj.uid, obj.metadata.deletion_timestamp, obj.metadata.generation


def _object(item: Item[KubeObject] | Withheld) -> KubeObject | QuarantinedObject:
    return item.object if isinstance(item, Item) else item.entry
