"""The second argument of a reconcile function: the key, and the writes that belong to this run."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Any, Literal, overload

from informer.controller.failures import RetryError, TerminalError
from informer.controller.writes.apply import Apply
from informer.controller.writes.conditions import Condition
from informer.controller.writes.encoder import Body
from informer.controller.writes.merge_patch import encode
from informer.controller.writes.patch import Patch
from informer.controller.writes.run_writer import Own, RunWriter
from informer.controller.writes.wanted import Wanted
from informer.core.errors import QuarantinedError
from informer.core.objects import KubeObject
from informer.core.quarantined import QuarantinedObject
from informer.core.resource import Resource

__all__ = ["Condition", "Context", "RetryError", "TerminalError"]  # the first release defined all of them here


class Context:
    """One run for one key.

    Its writes begin only while this process may write, take 30 s at most, and are finished even if the run is cancelled. The
    key is not handed out again before the caches have seen them. They take JSON's types, times with a zone, `Duration`,
    `Quantity` and the classes of models; a value without a JSON form is a TypeError that names its field.

    The run of a singleton has no object. There, `object`, `patch`, `patch_status` and `event` raise RuntimeError, what is
    applied gets no owner, and a namespace must be given.

    Attributes:
        key: `namespace/name`, or `name` when cluster-scoped; the name of a singleton.
        failures: How often the key has failed in a row.
    """

    def __init__(self, run: RunWriter, *, failures: int = 0) -> None:
        self.key = run.key
        self.failures = failures
        self.read = (run.uid, run.object.resource_version if run.object else "")
        self.writes = run.writes
        self.applied: dict[tuple[Resource, str], tuple[int, str]] = {}
        self._run = run
        self._with_finalizer: KubeObject | None = None

    @property
    def object(self) -> KubeObject:
        """The run's object as it is without a model, with every field.

        Raises:
            QuarantinedError: It is withheld, which only a finalizer meets.
        """
        obj = self._with_finalizer or self._own("object", "read objects from an informer's lister").object
        if isinstance(obj, QuarantinedObject):
            raise QuarantinedError(obj)
        return obj

    @property
    def namespace(self) -> str:
        """The namespace of this run's object; empty when cluster-scoped."""
        return self._run.namespace

    def _own(self, member: str, instead: str) -> Own:
        if self._run.own is None:
            raise RuntimeError(f"context.{member} needs the run's object, and a singleton has none; {instead}")
        return self._run.own

    # ------------------------------------------------------------------ the object of this run

    async def patch_status(self, status: Body, /, *conditions: Condition, replace: bool = False) -> None:
        """Change the status of this run's object by a merge patch; nothing is sent if all of it holds already.

        Args:
            status: Members of `status` to set. None removes one, and a map is merged into the one that is there.
            conditions: Those of other types stay. `observedGeneration` and `lastTransitionTime` are added.
            replace: Each member that is given has exactly that value afterwards: maps are not merged.

        Raises:
            ApiError: The server refused, or did not answer in time; 409 if there is another object of that name now.
            NotLeaderError: The lease is lost, or may be.
        """
        instead = 'call context.patch_object(resource, name, {"status": …}, subresource="status")'
        run, resource = self._run, self._own("patch_status", instead).resource
        call, plain = Patch(run, resource, self.key), run.plain(resource, {"status": status})["status"]
        await run.perform(resource, self.key, lambda: call.of_own_status(plain, conditions, replace=replace))

    async def patch(self, patch: Body, /, *, exact: bool = False) -> KubeObject:
        """Change this run's object by a merge patch; nothing is sent if all of it holds already.

        Args:
            patch: What to change; None removes a member, and a list is replaced as a whole.
            exact: Refused with a conflict if the object was changed since this run has read it.

        Raises:
            ApiError: The server refused, or did not answer in time; 409 if there is another object of that name now.
            NotLeaderError: The lease is lost, or may be.
            ValueError: An owner reference in it cannot be right.
        """
        run, resource = self._run, self._own("patch", "call context.patch_object(resource, name, patch)").resource
        call, plain = Patch(run, resource, self.key), run.plain(resource, patch)
        return await run.perform(resource, self.key, lambda: call.of_object(plain, exact=exact))

    # ------------------------------------------------------------------ any object

    @overload
    async def patch_object(
        self,
        resource: Resource,
        name: str,
        patch: Body,
        /,
        *,
        namespace: str = "",
        subresource: Literal["", "status"] = "",
    ) -> KubeObject: ...
    @overload
    async def patch_object(
        self, resource: Resource, name: str, patch: Body, /, *, namespace: str = "", subresource: Literal["scale"]
    ) -> None: ...
    async def patch_object(
        self, resource: Resource, name: str, patch: Body, /, *, namespace: str = "", subresource: str = ""
    ) -> KubeObject | None:
        """Change any object by a merge patch, and never create it; nothing is sent if a cache shows that all of it holds.

        Args:
            resource: What the object is.
            name: Its name.
            patch: What to change; None removes a member, and a list is replaced as a whole.
            namespace: That of this run's object unless it is given.
            subresource: `"status"` for `{"status": {…}}`, or `"scale"` for `{"spec": {"replicas": 3}}`.

        Returns:
            The object; None for a scale.

        Raises:
            ApiError: The server refused, or did not answer in time; 404 if there is no such object, 409 if it is another one
                than the cache has.
            NotLeaderError: The lease is lost, or may be.
            ValueError: It has no name or namespace, the subresource would ignore the patch, or an owner reference in it cannot
                be right.
        """
        run = self._run
        key = run.key_of(resource, name, namespace)
        call, plain = Patch(run, resource, key), run.plain(resource, patch, key=key)
        match subresource:
            case "":
                return await run.perform(resource, key, lambda: call.of_object(plain))
            case "status":
                _require_member("status", plain, '{"status": {…}}')
                return await run.perform(resource, key, lambda: call.of_status(plain))
            case "scale":
                _require_member("spec", plain, '{"spec": {"replicas": 3}}')
                return await run.perform(resource, key, lambda: call.of_scale(plain))
        raise ValueError(f'subresource is {subresource!r}; it must be "status" or "scale", or be left out')

    async def apply(
        self,
        resource: Resource,
        body: Body,
        /,
        *,
        owned: bool = True,
        adopt: bool | None = None,
        shared: bool = False,
        take_fields_of: Iterable[str] = (),
    ) -> KubeObject:
        """Create an object or bring it to this state (server-side apply); nothing is sent while these fields are unchanged.

        Args:
            resource: What the object is.
            body: The fields that this controller decides about, `metadata.name` among them. The namespace is that of this
                run's object unless it is given.
            owned: It is deleted together with this run's object. Owner references in the body count instead.
            adopt: For an object that this operator has not made: False leaves it alone and raises, True takes it over. By
                default it is taken over with a warning.
            shared: The body is only this run's object's share of the fields, and the object is not owned. A body with nothing
                but a name takes the share back, and creates nothing.
            take_fields_of: Field managers, such as that of an earlier operator, whose fields first become ours. Those that
                are not in the body are then removed. Their finalizers stay.

        Raises:
            ApiError: The server refused, or did not answer in time; 409 if the object was replaced or its owner was deleted.
            NotLeaderError: The lease is lost, or may be.
            ValueError: It has no name or namespace, belongs to another controller, is not to be adopted, or cannot have this
                owner, which is in another namespace; or a share is to take fields.
            RetryError: It belongs to an object that had this one's name before, and is about to be deleted with it.
        """
        run = self._run
        wanted = Wanted.of(run, resource, body, owned=owned, adopt=adopt, shared=shared, take_fields_of=take_fields_of)
        found = await Apply.perform(run, wanted)
        self.applied[resource, wanted.key] = (wanted.digest, found.resource_version)
        return found

    async def get_or_create(self, resource: Resource, body: Body, /) -> KubeObject:
        """Return the object of this name unchanged, or create it if there is none: for a generated password, say.

        This run's object owns it only if this call has created it. Arguments and exceptions are those of `apply`.
        """
        return await Apply.get_or_create(self._run, Wanted.of(self._run, resource, body, adopt=False))

    async def delete(self, resource: Resource, name: str, /, *, namespace: str = "", uid: str = "") -> None:
        """Delete an object; one that is gone already is fine.

        Args:
            resource: What the object is.
            name: Its name.
            namespace: That of this run's object unless it is given.
            uid: Only the object with this uid; by default the one that a cache knows, so that a new one of the same name stays.

        Raises:
            ApiError: The server refused, or did not answer in time.
            NotLeaderError: The lease is lost, or may be.
            ValueError: It has no name, or no namespace where it needs one.
        """
        await self._run.delete(resource, self._run.key_of(resource, name, namespace), uid)

    def wrote(self, resource: Resource, answer: Mapping[str, Any] | Any, /) -> None:
        """Name a write that was made with another client, so that the key comes again only once the caches have seen it.

        Args:
            resource: What was written.
            answer: What the server returned: a dictionary, or an object of the client's such as `V1Pod`.

        Raises:
            ValueError: It has no name and version.
        """
        text = encode(answer if isinstance(answer, Mapping) else _plain(answer))
        found = KubeObject.parse(text)
        if not found.resource_version:
            raise ValueError(f"the answer about {found.key} has no resource version")
        self._run.add_write(resource, found, is_state=False)  # it may be a Scale, or have lost fields in a model

    def check_leader(self) -> None:
        """To be called right before a change outside of the cluster.

        Raises:
            NotLeaderError: The lease is lost, or may be.
        """
        self._run.writer.leadership.check()

    def event(self, reason: str, message: str, *, warning: bool = False) -> None:
        """Tell people about this run's object: `kubectl describe` shows it. It never waits, and raises only in a singleton."""
        own = self._own("event", "write a log line instead")
        self._run.writer.events.record(own.resource, own.object, reason, message, warning=warning)

    # ------------------------------------------------------------------ for the controller

    async def set_finalizer(self, name: str, *, present: bool, formerly: Collection[str] = ()) -> KubeObject:
        """Add a finalizer to this run's object or remove it, and remove its former names. Others stay, or it is a conflict."""
        run, resource = self._run, self._own("set_finalizer", "call context.patch_object").resource
        call = Patch(run, resource, self.key)
        found = await run.perform(resource, self.key, lambda: call.of_finalizers(name, formerly, present=present))
        self._with_finalizer = found
        return found

    async def finish_writes(self) -> None:
        """Wait for the writes that go on after the run was cancelled."""
        await self._run.finish()

    def cancel_writes(self) -> None:
        """Cut off the writes that are under way: another process may be the leader."""
        self._run.cancel()

    @property
    def writing(self) -> bool:
        """A write is under way, though the run has ended."""
        return bool(self._run.under_way)


def _require_member(member: str, patch: Mapping[str, Any], example: str) -> None:
    if member not in patch or patch.keys() - {member, "apiVersion", "kind", "metadata"}:
        raise ValueError(f"a patch of this subresource has the form {example}; this one has {sorted(patch)}")


def _plain(answer: Any) -> dict[str, Any]:
    metadata = getattr(answer, "metadata", None)
    return {
        "kind": "PartialObjectMetadata",
        "metadata": {
            "name": getattr(metadata, "name", None) or "",
            "namespace": getattr(metadata, "namespace", None) or "",
            "uid": getattr(metadata, "uid", None) or "",
            "resourceVersion": getattr(metadata, "resource_version", None) or "",
        },
    }
