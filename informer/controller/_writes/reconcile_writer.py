"""`ReconcileWriter`: the state that all writes of one reconcile share, and the requests that update it."""

import asyncio
from collections.abc import Callable
from typing import Any

from attrs import Factory, define, field, frozen

from informer._core.arguments import describe_argument
from informer._core.errors import ApiError
from informer._core.invalid.quarantined import QuarantinedObject
from informer._core.objects import KubeObject, make_key
from informer._core.resource import Resource
from informer._models.read.reader import Reader
from informer.controller._writes.calls import Calls
from informer.controller._writes.event_subject import Subjects
from informer.controller._writes.managed_fields import is_partial
from informer.controller._writes.noop.merge_patch import targeted_values
from informer.controller._writes.record.history import History
from informer.controller._writes.send.request import Request
from informer.controller._writes.send.results import LastWrite, Write
from informer.controller._writes.send.writer import Writer, decode_response
from informer.controller._writes.states.baseline import Baselines
from informer.controller._writes.states.observed_state import ObservedState
from informer.controller._writes.states.own_changes import OwnChange, OwnChanges
from informer.controller._writes.states.reads import Reads

# The finalizers through which `kubectl delete --cascade=orphan|foreground` instructs the garbage collector.
ORPHAN = "orphan"
FOREGROUND = "foregroundDeletion"


@frozen
class Reconciled:
    """The object being reconciled.

    Attributes:
        resource: The resource that the controller reconciles.
        object: The object as it was when the reconcile began. `ObservedState` has its later states.
        reader: The reader of the controller's model, or None if the controller has no model.
    """

    resource: Resource
    object: KubeObject | QuarantinedObject
    reader: Reader[Any] | None


@define(eq=False, repr=False)  # Error trackers record the repr, and `instance` may hold a Secret's values.
class ReconcileWriter:
    """The state that all writes of one reconcile share.

    Attributes:
        writer: The `Manager`'s connection to the API server and to its caches.
        controller: The name of the controller.
        key: The key being reconciled.
        history: What earlier reconciles of this key have written.
        reconciled: The object being reconciled. None for a singleton, which is a controller without an object.
        instance: The model instance that was passed to the reconcile function, if the controller has a model.
        observed: The newest known state of each object.
        reads: What the caller has read, as its argument, with `Context.get` or from a lister.
        baselines: The state of each object that the caller has read.
        own_changes: What this reconcile has changed in each object.
        subjects: Finds the objects that Events are about.
        calls: Runs the write calls in order and within their time limit.
        writes: The completed writes, oldest first. The key is not reconciled again until the caches have seen them.
    """

    writer: Writer
    controller: str
    key: str
    history: History
    reconciled: Reconciled | None = None
    instance: Any = field(default=None, init=False)
    observed: ObservedState = field(init=False)
    reads: Reads = field(factory=Reads, init=False)
    baselines: Baselines = field(factory=Baselines, init=False)
    own_changes: OwnChanges = field(factory=OwnChanges, init=False)
    subjects: Subjects = field(default=Factory(lambda self: Subjects(self.reads), takes_self=True), init=False)
    calls: Calls = field(init=False)
    writes: list[Write] = Factory(list)
    _was_called: bool = False
    _written_versions: dict[tuple[Resource, str], str] = Factory(dict)

    def __attrs_post_init__(self) -> None:
        reconciled = (self.reconciled.resource, self.reconciled.object) if self.reconciled else None
        self.observed = ObservedState(self.writer, reconciled)
        self.calls = Calls(self.observed, self.history)
        self.history.confirm_creates(self.writer.cached)

    # ------------------------------------------------------------------ the object being reconciled

    @property
    def object(self) -> KubeObject | QuarantinedObject | None:
        """The reconciled object as it was when the reconcile began. None for a singleton."""
        return self.reconciled.object if self.reconciled else None

    @property
    def uid(self) -> str:
        """The uid of the reconciled object. Empty for a singleton."""
        return self.reconciled.object.uid if self.reconciled else ""

    @property
    def namespace(self) -> str:
        """The namespace of the reconciled object. Empty for a cluster-scoped object and for a singleton."""
        return self.reconciled.object.namespace if self.reconciled else ""

    @property
    def finalizing(self) -> bool:
        """Whether the reconciled object is being deleted, which means that the caller is a finalizer."""
        return self.reconciled is not None and self.reconciled.object.metadata.deletion_timestamp is not None

    @property
    def has_skipped_quarantined(self) -> bool:
        """Whether the reconciled object is quarantined, and none of the caller's functions was called for it."""
        return isinstance(self.object, QuarantinedObject) and not (self._was_called or self.finalizing)

    @property
    def own_version(self) -> str:
        """The resourceVersion of this reconcile's last write to the reconciled object. Empty if there was none."""
        return self.written_version(self.reconciled.resource, self.key) if self.reconciled else ""

    def on_call(self, obj: KubeObject | QuarantinedObject) -> None:
        """Note the state of the reconciled object with which the caller's function is called."""
        assert self.reconciled
        self._was_called = True
        resource = self.reconciled.resource
        self.reads.add(resource, obj.key, obj)
        if isinstance(obj, QuarantinedObject):
            self.observed.use_kept_content(resource, obj)
            return
        self.baselines.given = self.baselines.add(resource, obj, self.instance)
        # If the cache lacks an earlier reconcile's write, a field that looks unchanged may be meant to undo that write.
        if self.observed.lacks_own_write(resource, obj):
            self.baselines.forget(resource, obj.key)

    def is_reconciled(self, resource: Resource, key: str) -> bool:
        """Return whether a resource and key name the object being reconciled."""
        return self.reconciled is not None and (key, resource) == (self.key, self.reconciled.resource)

    def key_of(self, resource: Resource, name: str, namespace: str) -> str:
        """Return the key of an object. The namespace defaults to that of the reconciled object.

        Raises:
            TypeError: The name is not a string.
            ValueError: The name has a slash. Or the resource is namespaced, and there is no namespace to default to.
        """
        _require_name(name)
        if resource.namespaced:
            namespace = namespace or self.namespace
            if not namespace:
                # Without a namespace the server would respond 404, as if the object had been deleted.
                raise ValueError(
                    f"{resource} {describe_argument(name)} needs a namespace, and {self.key}, which is being reconciled, has none to use"
                    " as the default; pass namespace=, or set metadata.namespace in a body to apply or create"
                )
        return make_key(namespace, name)

    # ------------------------------------------------------------------ requests

    async def read(
        self, resource: Resource, key: str, *, by_patch: bool = False, subresource: str = ""
    ) -> KubeObject | None:
        """Fetch the live state of an object and remember it. Return None if the object does not exist.

        With `by_patch`, the read is a dry-run patch, which needs only the RBAC verb `patch`, on `subresource` if given.
        """
        live = await (
            self.writer.read_by_patch(resource, key, subresource) if by_patch else self.writer.read(resource, key)
        )
        self.observed.on_read(resource, key, live)
        return live

    async def write(self, resource: Resource, key: str, request: Request) -> KubeObject:
        """Send a request whose response is an object, and remember that object."""
        before = self.observed.newest(resource, key) or self.writer.cached(resource, key)
        is_before_whole = before is not None and self.observed.is_whole(resource, before)
        response = await self.send(resource, key, request, KubeObject.parse)
        self.own_changes.add(resource, OwnChange(request, before, is_before_whole, response))
        if (states := self.history.refused_states.get((resource, key))) and request.subresource != "scale":
            states[1:] = [response]
        is_noop = before is not None and _was_noop(request, before, response)
        self.add_write(resource, response, is_whole_object=request.subresource != "scale", is_noop=is_noop)
        return response

    async def send[T](self, resource: Resource, key: str, request: Request, decode: Callable[[bytes], T]) -> T:
        """Send a request and decode its response. If its outcome is unknown, stop trusting the cached object."""
        try:
            return decode_response(resource, key, await self.writer.send(resource, key, request), decode)
        except (ApiError, asyncio.CancelledError) as error:
            if may_have_been_stored(error):
                self.observed.on_write(resource, key, LastWrite())
            if isinstance(error, ApiError) and error.reason == "Conflict":
                self.calls.count_conflict(resource, key)
            raise

    # ------------------------------------------------------------------ completed writes

    def add_write(
        self, resource: Resource, response: KubeObject, *, is_whole_object: bool, is_noop: bool = False
    ) -> None:
        """Remember a completed write. If the response is not the whole object, only its uid and version are used."""
        self._append(Write(resource, response.key, response.uid, response.resource_version, response, is_noop))
        last = LastWrite(response.uid, response.resource_version)
        self.observed.on_write(resource, response.key, last, response if is_whole_object else None)

    def add_deletion(self, resource: Resource, key: str, uid: str, version: str) -> None:
        """Remember a completed DELETE."""
        self.baselines.forget(resource, key)
        self._append(Write(resource, key, uid, version, None))
        self.observed.on_write(resource, key, LastWrite(uid))

    def deleted_uids(self) -> set[str]:
        """Return the uids of the objects that this reconcile has deleted."""
        return {write.uid for write in self.writes if write.object is None}

    def written_version(self, resource: Resource, key: str) -> str:
        """Return the resourceVersion of this reconcile's last write to an object. Empty if there was none."""
        return self._written_versions.get((resource, key), "")

    def _append(self, write: Write) -> None:
        self.writes.append(write)
        self._written_versions[write.resource, write.key] = write.version


def _require_name(name: object) -> None:
    """Reject a value that cannot be the name of an object."""
    if not isinstance(name, str):
        raise TypeError(f"name must be a string, not {type(name).__name__}")
    # A name often comes from a user's object. It must not be able to select another namespace.
    if "/" in name:
        raise ValueError(
            f"{name!r:.200} is not a valid object name; pass only the name, and pass the namespace as namespace="
        )


def _was_noop(request: Request, before: KubeObject, response: KubeObject) -> bool:
    """Return whether a write has changed nothing, given the newest state known before it. False if in doubt."""
    if before.resource_version == response.resource_version:
        return True
    # The cache may have lacked an edit of the spec. A merge patch has not made that edit if its fields are unchanged.
    if not request.is_merge_patch or is_partial(before):
        return False
    if response.metadata.generation <= before.metadata.generation:
        return False
    return bool(targeted_values(before.to_dict(), request.body) == targeted_values(response.to_dict(), request.body))


def may_have_been_stored(error: ApiError | asyncio.CancelledError) -> bool:
    """Return whether a failed write may have taken effect anyway. Only a 4xx response rules that out."""
    return not (isinstance(error, ApiError) and 400 <= (error.status or 0) < 500)
