"""The writes of one run: in order for each object, finished even if the run is cancelled, and skipped where that is safe."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable, Mapping
from typing import Any, TypeVar

from attrs import Factory, define, field, frozen

from informer.codec import raw_json
from informer.controller.failures import is_gone
from informer.controller.writes.body import BodyMaker, OwnModel, Target
from informer.controller.writes.encoder import Body
from informer.controller.writes.history import History, Record
from informer.controller.writes.known import Known
from informer.controller.writes.quarrel import Quarrel
from informer.controller.writes.writer import LastWrite, ObjectId, Verb, Write, Writer, object_id
from informer.core.errors import ApiError
from informer.core.objects import KubeObject, make_key
from informer.core.quarantined import QuarantinedObject
from informer.core.resource import Resource
from informer.core.tasks import create_task
from informer.core.versions import is_older
from informer.listerwatcher import timeouts
from informer.models.reader import Reader

T = TypeVar("T")

# The finalizers by which `kubectl delete --cascade` instructs the garbage collector.
ORPHAN = "orphan"
FOREGROUND = "foregroundDeletion"


@frozen
class Own:
    """The object of a run.

    Attributes:
        resource: Its resource.
        object: As the run got it. `Known` has its later states.
        reader: That of the controller's model, if it has one.
    """

    resource: Resource
    object: KubeObject | QuarantinedObject
    reader: Reader[Any] | None


@define(eq=False)
class RunWriter:
    """Sends the writes of one run.

    Attributes:
        writer: The manager's writer.
        controller: The controller's name.
        key: The key of the run.
        history: The memory of earlier runs for that key.
        own: None for a run without an object.
        instance: The instance of the model that the author's function has got.
        known: The states of objects that the run knows.
        writes: The finished writes, oldest first.
        under_way: The calls that have not ended.
    """

    writer: Writer
    controller: str
    key: str
    history: History
    own: Own | None = None
    instance: Any = field(default=None, init=False)
    known: Known = field(init=False)
    writes: list[Write] = Factory(list)
    under_way: set[asyncio.Task[Any]] = Factory(set)
    _turns: defaultdict[ObjectId, asyncio.Lock] = Factory(lambda: defaultdict(asyncio.Lock))

    def __attrs_post_init__(self) -> None:
        self.known = Known(self.writer, (self.own.resource, self.own.object) if self.own else None)

    # ------------------------------------------------------------------ the run's object

    @property
    def object(self) -> KubeObject | QuarantinedObject | None:
        """The run's object as the run got it, if it has one."""
        return self.own.object if self.own else None

    @property
    def uid(self) -> str:
        """The uid of the run's object; empty without one."""
        return self.own.object.uid if self.own else ""

    @property
    def namespace(self) -> str:
        """The namespace of the run's object; empty if it is cluster-scoped, or without one."""
        return self.own.object.namespace if self.own else ""

    @property
    def finalizing(self) -> bool:
        """True in the run of a finalizer."""
        return self.own is not None and self.own.object.metadata.deletion_timestamp is not None

    def is_own(self, resource: Resource, key: str) -> bool:
        """True for the run's object."""
        return self.own is not None and (resource, key) == (self.own.resource, self.key)

    def key_of(self, resource: Resource, name: str, namespace: str) -> str:
        """Return the key of an object, by default in the namespace of the run's object."""
        if resource.namespaced and not (namespace := namespace or self.namespace):
            # The server would answer 404, as if the object were gone.
            raise ValueError(f"{resource} {name} needs a namespace: {self.key} has none that could be meant")
        return make_key(namespace, name)

    # ------------------------------------------------------------------ calls

    def plain(self, resource: Resource, body: Body, *, key: str = "", applies: bool = False) -> dict[str, Any]:
        """Return an author's values as JSON's. A copy, since it is sent later and may be a shared template.

        A patch is for the object with `key`, by default the run's. An apply names its object itself.
        """

        def target(metadata: Mapping[str, Any]) -> Target:
            if not applies:
                return self._target(resource, key or self.key)
            name, namespace = metadata.get("name"), metadata.get("namespace") or ""
            return self._target(resource, self.key_of(resource, name, namespace)) if name else Target(None)

        own = None
        if self.own:
            seen = self.known.last_seen(self.own.resource, self.key)
            whole = seen if isinstance(seen, KubeObject) else None
            own = OwnModel(self.own.resource, whole, self.own.reader, self.instance)
        return BodyMaker(self.writer, own, resource, applies, target).plain(body)

    def _target(self, resource: Resource, key: str) -> Target:
        """Return the state that an author's instances stem from: of the run's own object, not a newer one from a cache."""
        found = self.known.last_seen(resource, key)
        last = next((one for one in reversed(self.writes) if (one.resource, one.key) == (resource, key)), None)
        if not self.is_own(resource, key):
            found = self.known.find(resource, key) or self.writer.find(resource, key)
        if not isinstance(found, KubeObject):
            return Target(None)
        has_last_write = last is None or not is_older(found.resource_version, last.version)
        return Target(found, has_last_write and self.known.current(resource, key) is not None)

    async def perform(
        self,
        resource: Resource,
        key: str,
        call: Callable[[], Awaitable[T]],
        *,
        undo: Callable[[], Awaitable[None]] | None = None,
    ) -> T:
        """Wait for a call that writes an object, and for `undo` if it fails.

        It goes on when the run is cancelled, or its result would be unknown.
        """
        task = create_task(self._in_turn(resource, key, call, undo))
        self.under_way.add(task)
        task.add_done_callback(self._ended)
        return await asyncio.shield(task)

    def _ended(self, task: asyncio.Task[Any]) -> None:
        self.under_way.discard(task)
        if not task.cancelled():
            task.exception()  # a cancelled run does not retrieve it

    async def _in_turn(
        self, resource: Resource, key: str, call: Callable[[], Awaitable[T]], undo: Callable[[], Awaitable[None]] | None
    ) -> T:
        """Calls for one object wait for each other, so that the last one counts. The wait is part of their time limit."""
        end = asyncio.get_running_loop().time() + timeouts.ONE_OBJECT
        async with self._turns[object_id(resource, key)]:
            try:
                return await self._retry(resource, key, call, end)
            except Exception:
                if undo:
                    await undo()
                raise

    async def _retry(self, resource: Resource, key: str, call: Callable[[], Awaitable[T]], end: float) -> T:
        """Repeat the whole call after a Retry-After, and not just its request: what it has checked is out of date by then."""
        while True:
            self.known.begin_call(resource, key)
            try:
                async with asyncio.timeout_at(end):
                    return await call()
            except TimeoutError as error:
                raise ApiError(
                    f"the write to {key}: no answer within {timeouts.ONE_OBJECT:g} s", reason="Timeout"
                ) from error
            except ApiError as error:
                wait = error.retry_after
                if not wait or asyncio.get_running_loop().time() + wait >= end:
                    self.history.honour_retry_after(error)  # here, since the author may catch it
                    raise
            await asyncio.sleep(wait)  # holds the worker, which would send the next key's writes to a busy server

    async def finish(self) -> None:
        """Wait for the calls that go on after the run was cancelled."""
        while self.under_way:
            await asyncio.wait(self.under_way)

    def cancel(self) -> None:
        """Cut off the calls that are under way: another process may be the leader."""
        for task in self.under_way:
            task.cancel()

    def skip(self, verb: Verb, resource: Resource, key: str, holds: Callable[[KubeObject], bool]) -> KubeObject | None:
        """Decide that a write is needless, and return the object then. No other function skips one.

        Args:
            verb: What would be sent.
            resource: The resource of the object.
            key: Its key.
            holds: True for a state that the write would leave as it is.
        """
        state = self.known.current(resource, key)
        if state is None or not holds(state):
            return None
        self.writer.count(resource, verb, "skipped")
        return state

    # ------------------------------------------------------------------ requests

    async def read(self, resource: Resource, key: str, *, by_patch: bool = False) -> KubeObject | None:
        """Ask the server for an object that is about to be written; see `Writer.read` and `Writer.read_by_patch`."""
        found = await (self.writer.read_by_patch if by_patch else self.writer.read)(resource, key)
        self.known.on_read(resource, key, found)
        return found

    async def patch(
        self, verb: Verb, resource: Resource, key: str, body: Mapping[str, Any] | bytes, **query: str
    ) -> KubeObject:
        """Send one apply or merge patch, and return the answer."""
        found = KubeObject.parse(await self._send(verb, resource, key, body, query))
        self.add_write(resource, found, is_state=verb != "patch_scale")
        return found

    def add_write(self, resource: Resource, answer: KubeObject, *, is_state: bool) -> None:
        """Record a write. Unless the answer `is_state`, as a Scale is not, only its uid and version are believed."""
        self.writes.append(Write(resource, answer.key, answer.uid, answer.resource_version, answer))
        last = LastWrite(answer.uid, answer.resource_version)
        self.known.on_write(resource, answer.key, last, answer if is_state else None)

    async def delete(self, resource: Resource, key: str, uid: str) -> None:
        """Delete the object with this uid, by default the known one; one that is gone or has another uid is no error."""
        meant: list[str] = []

        async def attempt() -> None:
            if not meant:  # a retry must not delete an object that was created while it waited
                meant.append(uid or self.known.uid_of(resource, key))
            await self._delete(resource, key, meant[0])

        await self.perform(resource, key, attempt)

    async def _delete(self, resource: Resource, key: str, uid: str) -> None:
        known = self.known.find(resource, key) or self.writer.find(resource, key)
        # Any other policy would take that finalizer off, and so delete the dependents that were to be kept.
        policy = "Orphan" if known and ORPHAN in known.metadata.finalizers else "Background"
        body: dict[str, Any] = {"apiVersion": "v1", "kind": "DeleteOptions", "propagationPolicy": policy}
        if uid:
            body["preconditions"] = {"uid": uid}
        try:
            raw = await self._send("delete", resource, key, body, {})
        except ApiError as error:
            has_other_uid = error.status == 409 and "UID" in error.message and "precondition" in error.message
            if not (is_gone(error) or has_other_uid):
                raise
            if known and known.uid == uid:
                self.known.on_write(resource, key, LastWrite(uid))  # the caches do not know yet that it is gone
            return
        answer = raw_json.decode_json(raw)  # the object, if it is not gone at once, or a Status that names its uid
        found = answer.get("details" if answer.get("kind") == "Status" else "metadata") or {}
        uid = uid or found.get("uid", "")
        self.writes.append(Write(resource, key, uid, found.get("resourceVersion", ""), None))
        self.known.on_write(resource, key, LastWrite(uid))
        repeated = self.history.add((resource, key, None), Record(0, uid))
        if repeated and repeated.uid != uid:
            self.history.quarrels.append(Quarrel.created_again(resource, key, known))

    async def _send(
        self, verb: Verb, resource: Resource, key: str, body: Mapping[str, Any] | bytes, query: Mapping[str, str]
    ) -> bytes:
        try:
            return await self.writer.send(verb, resource, key, body, query)
        except (ApiError, asyncio.CancelledError) as error:
            if not (isinstance(error, ApiError) and 400 <= (error.status or 0) < 500):
                self.known.on_write(resource, key, LastWrite())  # the server may have stored it all the same
            raise
