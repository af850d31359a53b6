"""The writes of one run: finished even if the run is cancelled, repeated when the server asks, and recorded."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from typing import Any, TypeVar

from attrs import Factory, define

from informer.cache.reflector_state import is_older
from informer.codec import raw_json
from informer.controller.failures import is_gone
from informer.controller.writes.encoder import Body, plain_copy
from informer.controller.writes.history import History, Record
from informer.controller.writes.quarrel import Quarrel
from informer.controller.writes.writer import Write, Writer
from informer.core.errors import ApiError
from informer.core.objects import KubeObject, make_key
from informer.core.quarantined import QuarantinedObject
from informer.core.resource import Resource
from informer.core.tasks import create_task
from informer.listerwatcher import timeouts
from informer.models.reader import Reader

T = TypeVar("T")

# The finalizers by which `kubectl delete --cascade` instructs the garbage collector.
ORPHAN = "orphan"
FOREGROUND = "foregroundDeletion"


@define(eq=False)
class RunWriter:
    """Sends the writes of one run.

    Attributes:
        writer: The manager's writer.
        controller: The controller's name.
        resource: The resource of the run's object.
        object: The run's object, as the run got it.
        history: The memory of earlier runs for that object.
        reader: That of the controller's model, if it has one.
        writes: The finished writes, oldest first.
        under_way: The calls that have not ended.
    """

    writer: Writer
    controller: str
    resource: Resource
    object: KubeObject | QuarantinedObject
    history: History
    reader: Reader[Any] | None
    writes: list[Write] = Factory(list)
    under_way: set[asyncio.Task[Any]] = Factory(set)

    @property
    def finalizing(self) -> bool:
        """True in the run of a finalizer."""
        return self.object.metadata.deletion_timestamp is not None

    def plain(self, resource: Resource, body: Body, *, applies: bool = False) -> dict[str, Any]:
        """Return an author's values as JSON's; see `plain_copy`. A copy, since it is sent later and may be a shared template."""

        def warn(text: str, same_as: object) -> None:
            self.writer.warn_once(f"in a write to {resource}, {text}", (resource, same_as))

        return plain_copy(body, self.writer.api, applies=applies, keys_of=self._keys_of, warn=warn)

    def _keys_of(self, cls: type) -> Mapping[str, str] | None:
        """A class is written as a model if it is a part of one, or if the controller has one."""
        readers = (self.reader, *(informer.reader for informer in self.writer.informers()))
        found = (keys for reader in readers if reader and (keys := reader.keys_of(cls)) is not None)
        return next(found, None if self.reader is None else {})

    async def perform(self, key: str, call: Callable[[], Awaitable[T]]) -> T:
        """Wait for a call that writes. It goes on when the run is cancelled, or its result would be unknown."""
        task = create_task(self._retry(key, call))
        self.under_way.add(task)
        task.add_done_callback(self._ended)
        return await asyncio.shield(task)

    def _ended(self, task: asyncio.Task[Any]) -> None:
        self.under_way.discard(task)
        if not task.cancelled():
            task.exception()  # a cancelled run does not retrieve it

    async def _retry(self, key: str, call: Callable[[], Awaitable[T]]) -> T:
        """Repeat the whole call after a Retry-After, and not just its request: what it has checked is out of date by then."""
        clock = asyncio.get_running_loop().time
        end = clock() + timeouts.ONE_OBJECT
        while True:
            try:
                async with asyncio.timeout_at(end):
                    return await call()
            except TimeoutError as error:
                raise ApiError(
                    f"the write to {key}: no answer within {timeouts.ONE_OBJECT:g} s", reason="Timeout"
                ) from error
            except ApiError as error:
                wait = error.retry_after
                if not wait or clock() + wait >= end:
                    self.history.honour_retry_after(error)  # here, since the author may catch it
                    raise
            await asyncio.sleep(wait)  # holds the worker, which would send the next key's writes to a busy server

    async def patch(self, resource: Resource, key: str, body: Mapping[str, Any] | bytes, **options: Any) -> KubeObject:
        """Send one PATCH, with the options of `Writer.send`."""
        found = KubeObject.parse(await self.writer.send("PATCH", resource, key, body, **options))
        self.writes.append(Write(resource, key, found.uid, found.resource_version, found))
        return found

    async def delete(self, resource: Resource, key: str, uid: str) -> None:
        """Send one DELETE; an object that is gone or has another uid is no error."""
        known = self.find(resource, key)
        # Any other policy would take that finalizer off, and so delete the dependents that were to be kept.
        policy = "Orphan" if known and ORPHAN in known.metadata.finalizers else "Background"
        body: dict[str, Any] = {"apiVersion": "v1", "kind": "DeleteOptions", "propagationPolicy": policy}
        if uid:
            body["preconditions"] = {"uid": uid}
        try:
            raw = await self.writer.send("DELETE", resource, key, body, content_type="application/json")
        except ApiError as error:
            if is_gone(error) or (error.status == 409 and "UID" in error.message and "precondition" in error.message):
                return
            raise
        answer = raw_json.decode_json(raw)  # the object, if it is not gone at once, or a Status that names its uid
        found = answer.get("details" if answer.get("kind") == "Status" else "metadata") or {}
        uid = uid or found.get("uid", "")
        self.writes.append(Write(resource, key, uid, found.get("resourceVersion", ""), None))
        repeated = self.history.add((resource, key, None), Record(0, uid))
        if repeated and repeated.uid != uid:
            self.history.quarrels.append(Quarrel.created_again(resource, key, known))

    def event(self, reason: str, message: str, *, warning: bool) -> None:
        """Record an Event about the run's object."""
        self.writer.events.record(self.resource, self.object, reason, message, warning=warning)

    def find(self, resource: Resource, key: str) -> KubeObject | None:
        """Return an object as this run has written it, or as the caches have it once they are that far."""
        known = self.writer.find(resource, key)
        for write in reversed(self.writes):
            if (write.resource, write.key) != (resource, key):
                continue
            if write.object is None:
                return None if known is None or known.uid == write.uid else known
            return write.object if known is None or is_older(known.resource_version, write.version) else known
        return known

    def key_of(self, resource: Resource, name: str, namespace: str) -> str:
        """Return the key of an object, by default in the namespace of the run's object."""
        if resource.namespaced and not (namespace := namespace or self.object.namespace):
            # The server would answer 404, as if the object were gone.
            raise ValueError(f"{resource} {name} needs a namespace: {self.object.key} has none that could be meant")
        return make_key(namespace, name)
