"""`Context`, the second argument of a reconcile function, through which it writes to the cluster."""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from datetime import timedelta
from typing import Any, Literal, cast, overload

from informer._codec.json_equality import canonical_json
from informer._core.arguments import (
    describe_argument,
    is_asynchronous,
    require_optional_bool,
    require_string,
    wrong_type,
)
from informer._core.errors import QuarantinedError
from informer._core.invalid.quarantined import QuarantinedObject
from informer._core.objects import KubeObject
from informer._core.redaction.hidden_variables import hiding_variables
from informer._core.resource import Resource, require_resource
from informer.controller._reconcile import live_object, manifests
from informer.controller._writes.conditions import Condition
from informer.controller._writes.encode.body import encode_patch, reject_json_patch, require_body
from informer.controller._writes.encode.change import Change
from informer.controller._writes.encode.json_values import Body
from informer.controller._writes.encode.operations import Operations, encode_operations
from informer.controller._writes.pipeline import execute
from informer.controller._writes.reconcile_writer import Reconciled, ReconcileWriter
from informer.controller._writes.verb import Verb
from informer.controller._writes.verbs.apply import Apply
from informer.controller._writes.verbs.apply_spec import ApplySpec
from informer.controller._writes.verbs.create import Create
from informer.controller._writes.verbs.delete import Delete
from informer.controller._writes.verbs.edit import Edit, StatusEdit
from informer.controller._writes.verbs.get_or_create import GetOrCreate
from informer.controller._writes.verbs.json_patch import ObjectJsonPatch, ScaleJsonPatch, StatusJsonPatch
from informer.controller._writes.verbs.patch import FinalizerPatch, ObjectPatch, ScalePatch
from informer.controller._writes.verbs.status import PlainStatusPatch, StatusPatch


class Context:
    """The second argument of a reconcile function. It identifies the reconcile, and reads and writes objects.

    All write methods follow the same rules:

    - A request is sent only while this process is the leader.
    - A call takes at most 30 seconds, and runs to completion even if the reconcile is cancelled. Concurrent calls for
      the same object take effect in the order in which they were made.
    - The next reconcile of this key waits up to 10 seconds for the caches to see the writes, so it can rely on its
      listers.
    - A patch that replaces or removes a list fails with 409 Conflict if it may undo another client's change to that
      list. docs/writes.md#lists-in-patches has the rule. `edit` changes a list without such conflicts.
    - A body may be a dict, an object of the Kubernetes client, or an instance of an attrs, dataclass, msgspec or
      pydantic class. Besides JSON values it may contain datetimes with a time zone, `Duration` and `Quantity`. Any other
      value without a JSON form raises a TypeError that names the field. So do a plain `timedelta`, NaN and a
      `Condition`.
    - A new instance does not erase whole parts of an object. A default None for a top-level field such as `spec` is
      omitted, and so is a default None or `[]` inside `metadata`, unless you have read that metadata from the object.
    - A write carries the uid of the object being reconciled, or of the cached object, so that it does not change a
      newer object with the same name. If the kind has no informer, or the cache already has the newer object, the
      write does change it.
    - A `uid` or `resourceVersion` in a patch's metadata is a precondition. A status patch is also accepted if the
      newest version results from this reconcile's own write.
    - An owner reference is never sent if that owner has been deleted or recreated, or is being deleted and would be a
      new owner of an existing object. If no valid owner remains, the call fails with 409 Conflict, except in a
      finalizer whose object still exists. An object that a finalizer creates during a foreground deletion gets its
      reference once that cannot interrupt the cleanup. Until then, its owner lists it in an annotation
      `kube-informer/dependents-…`. If the server no longer serves its kind by then, it gets no reference.
    - An owner reference has no namespace, so an owner in another namespace than the object either raises ValueError or
      counts as deleted.
    - A lone Unicode surrogate is stored as `?`, and an apply gets a 400 for a map key of more than about 1,000 characters.
    - A name with a slash raises ValueError, and a name that is not a string raises TypeError.
    - A call may send dry runs, to read an object or to explain an error. Admission webhooks and audit logs see them.

    A write is skipped if a cache shows that it would be a no-op. If that cache is stale, the write waits for the reconcile
    that the missing change triggers. A no-op is sent anyway in these cases:

    - No informer of the `Manager` watches the object, or it is the `scale` subresource of a custom resource.
    - It is the first apply after a restart, and either the cache has incomplete objects (`metadata_only=True` or
      `managed_fields=False`), or the server stores a value differently, as `500m` for `cpu: 0.5`.
    - It is a patch that the server stores differently: one with a Secret's `stringData`, or with a `Condition` for a
      kind whose conditions have no `observedGeneration`, such as a Deployment.
    - The previous write got no response, or the cache lacks a state that this process has written or read.

    If the server prunes a patched field and a mutating webhook changes the object on every write, each patch triggers
    another reconcile. After two such patches, that patch is skipped for a minute, and the call returns normally.

    A singleton reconciles no particular object. In a singleton, `object`, `patch` and `patch_status` raise
    RuntimeError, `event` requires `about=`, new objects get no owner reference, and every write to a namespaced resource must name the namespace.

    Attributes:
        key: The key being reconciled: `namespace/name`, `name` for a cluster-scoped object, or the name of a singleton.
        failures: The number of consecutive failed reconciles of this key before this one. The count restarts when the
            object is recreated, quarantined or repaired, when its deletion begins, and after a `TerminalError`.
    """

    def __init__(self, run: ReconcileWriter, *, failures: int = 0) -> None:
        self.key = run.key
        self.failures = failures
        self._reconcile = run
        self._with_finalizer: KubeObject | None = None

    def __repr__(self) -> str:
        return f"Context({self.key!r})"

    @property
    def object(self) -> KubeObject:
        """The object being reconciled, as a `KubeObject` with all of its fields, even if the controller has a model.

        Raises:
            QuarantinedError: The object is invalid and therefore quarantined. This can happen only in a finalizer, or
                in the function of `Controller.on_quarantined`.
            RuntimeError: This is the context of a singleton.
        """
        obj = self._with_finalizer or self._reconciled("object", "read objects from an informer's lister").object
        if isinstance(obj, QuarantinedObject):
            raise QuarantinedError(obj)
        return obj

    @property
    def namespace(self) -> str:
        """The namespace of the object being reconciled. Empty for a cluster-scoped object and for a singleton."""
        return self._reconcile.namespace

    def _reconciled(self, member: str, instead: str) -> Reconciled:
        """Return the object being reconciled. In a singleton, raise an error that says what to do `instead`."""
        if self._reconcile.reconciled is None:
            raise RuntimeError(
                f"context.{member} is not available in a manager.singleton() function,"
                f" which has no object to reconcile; {instead}"
            )
        return self._reconcile.reconciled

    # ------------------------------------------------------------------ the object being reconciled

    async def patch_status(self, status: Body, /, *conditions: Condition, replace: bool = False) -> None:
        """Update the status of the object being reconciled with a JSON merge patch. A known no-op is not sent.

        The CRD must enable the status subresource. A conflict with another writer is retried within the call.

        An instance is compared with the object as this reconcile has read it, plus the fields that it has patched
        since. A field that is equal in both keeps its stored value, even if another client has changed it. If you have
        read the object several times, a copy that shares no nested instance with any read is compared with the last
        one. Another class of a union removes the fields of the old class. Empty `conditions` erase nothing; to remove
        all conditions, patch `{"conditions": None}`.

        Args:
            status: The fields of `status` to set. None removes a field, a map is merged into the stored map, and a list
                replaces the stored list. To set only conditions, pass `{}`.
            conditions: The conditions to set. Conditions of other types are kept. `observedGeneration` and
                `lastTransitionTime` are filled in. If you pass any, a `conditions` field in `status` is ignored.
            replace: Give each field in `status` exactly the given value, instead of merging maps. Fields of the status
                that are not given still stay as they are. For an instance, every declared field counts as given, even
                a pydantic default that was never set. The exceptions are a `conditions` field that is empty or that you
                pass on as you read it, and `UNSET` or `MISSING` unless you have assigned it in a status that you read.

        Raises:
            ApiError: The server rejected the write or did not respond in time. The status is 409 if the object was
                deleted and recreated under the same name.
            NotLeaderError: This process has lost the Lease, or may have lost it.
            RuntimeError: This is the context of a singleton. Use `patch_object` there.
            ValueError: An instance lacks a map key or an omitted default that was read, you have cleared a field that
                its class then leaves out, or it is unclear which stored list item has passed its undeclared fields to one
                of yours. `replace=True` removes those fields.
        """
        instead = 'call context.patch_object(resource, name, {"status": …}, subresource="status")'
        resource = self._reconciled("patch_status", instead).resource
        with hiding_variables(resource):
            reject_json_patch(status)
            require_body("status", status)
            for condition in conditions:
                if not isinstance(cast("object", condition), Condition):
                    raise wrong_type("each of the conditions", condition, "a Condition")
            patch = encode_patch(
                self._reconcile, resource, self.key, {"status": status}, "replace" if replace else "merge"
            )
            await execute(StatusPatch(self._reconcile, resource, self.key, patch, conditions, replace=replace))

    async def patch(self, patch: Body, /, *, exact: bool = False) -> KubeObject:
        """Update the object being reconciled with a JSON merge patch. A known no-op is not sent.

        Args:
            patch: The fields to change. None removes a field, a map is merged into the stored map, and a list replaces
                the stored list.
            exact: Use optimistic concurrency. The patch carries a `resourceVersion` precondition, and fails with 409
                Conflict if anyone else has changed the object since this reconcile read it. For a change that is based
                on the stored object, such as a new list item, prefer `edit`, which retries a conflict by itself.
                This reconcile's earlier patches cause no conflict, unless they patched the `scale` subresource.
                Another client's write just before such a patch can look like the work of a mutating webhook, and then
                causes a conflict only if this patch would overwrite it. After you pass the object to `wrote`, only
                the changes since that write are detected.

        Returns:
            The object after the patch.

        Raises:
            ApiError: The server rejected the write or did not respond in time. The status is 409 if the object was
                deleted and recreated under the same name.
            NotLeaderError: This process has lost the Lease, or may have lost it.
            RuntimeError: This is the context of a singleton. Use `patch_object` there.
            TypeError: The patch has an instance of a class that the resource is read into. Use `edit` or a dict.
            ValueError: The patch changes the status of a kind with the status subresource, or an owner reference in it
                is incomplete or names an owner in another namespace.
        """
        resource = self._reconciled("patch", "call context.patch_object(resource, name, patch)").resource
        with hiding_variables(resource):
            encoded = encode_patch(self._reconcile, resource, self.key, patch)
            return await _write(ObjectPatch(self._reconcile, resource, self.key, encoded, exact=exact))

    # ------------------------------------------------------------------ reads from the API server

    @overload
    async def get(
        self, resource: Resource, name: str, *, namespace: str = "", model: None = None
    ) -> KubeObject | None: ...
    @overload
    async def get[T](self, resource: Resource, name: str, *, namespace: str = "", model: type[T]) -> T | None: ...
    async def get(self, resource: Resource, name: str, *, namespace: str = "", model: type | None = None) -> Any:
        """Read one object from the API server. Use this for a kind that is not worth an informer, such as one Secret.

        Each call sends a request, which needs the RBAC verb `get` and takes at most 30 seconds. A later change to the
        object does not trigger a reconcile, and the checks of an informer for the same resource do not apply.

        Args:
            resource: The resource of the object.
            name: The name of the object.
            namespace: The namespace of the object. It defaults to that of the object being reconciled.
            model: A class to read the object into, as in `InformerFactory.informer`.

        Returns:
            The object as a `KubeObject` or as an instance of `model`, or None if the API server reports that the object
            does not exist.

        Raises:
            ApiError: The server rejected the request or did not respond in time. This includes a 404 from a proxy or
                for a resource that is not served, because the object may exist nevertheless.
            QuarantinedError: The object exists, but does not match the model or is not valid JSON. The error names the
                invalid or missing fields. For a Secret or another sensitive resource, it contains none of the object's
                values.
            TypeError: The class cannot be used as a model.
            ValueError: The name is empty or contains a slash, the resource is namespaced and there is no namespace, or
                it is cluster-scoped and there is one.
        """
        with hiding_variables(resource):
            require_resource(resource)
            return await live_object.get(self._reconcile, resource, name, namespace, model)

    async def resource_for(self, manifest: Body) -> Resource:
        """Return the `Resource` for a manifest's `apiVersion` and `kind`, so that you can apply a rendered template.

        The result comes from API discovery, which needs no RBAC permission and is cached for five minutes. For a kind
        that is missing, the server is asked again at most every five seconds. If this reconcile has written the kind's
        CustomResourceDefinition, the call instead waits up to 13 seconds for the server to establish it.

        Args:
            manifest: A dict with `apiVersion` and `kind`, or an object with the attributes `api_version` and `kind`.

        Returns:
            The resource, whose attribute `namespaced` tells you the scope of the kind.

        Raises:
            ApiError: The server does not serve the kind in that version (status 404), or discovery failed. A typed
                list such as `ConfigMapList` is not served either; `informer.load_manifests` replaces it with its items.
            TypeError: The manifest is no object, such as the None that an empty YAML document yields.
            ValueError: `apiVersion` or `kind` is missing or malformed, or the manifest is a `List`.
        """
        with hiding_variables(None):
            return await manifests.resource_for(self._reconcile, manifest)

    # ------------------------------------------------------------------ any object

    @overload
    async def edit(
        self,
        resource: Resource,
        name: str,
        change: Callable[[dict[str, Any]], dict[str, Any]],
        /,
        *,
        namespace: str = "",
        model: None = None,
        subresource: Literal["", "status"] = "",
    ) -> KubeObject: ...
    @overload
    async def edit[T](
        self,
        resource: Resource,
        name: str,
        change: Callable[[T], T],
        /,
        *,
        namespace: str = "",
        model: type[T],
        subresource: Literal["", "status"] = "",
    ) -> KubeObject: ...
    async def edit(
        self,
        resource: Resource,
        name: str,
        change: Callable[[Any], Any],
        /,
        *,
        namespace: str = "",
        model: type | None = None,
        subresource: str = "",
    ) -> KubeObject:
        """Change any existing object with a function, without overwriting another client's concurrent change.

        The call reads the object from the API server, passes it to `change`, and writes the difference with a
        `resourceVersion` precondition. After a conflict, it starts again. If nothing changes, nothing is written; to
        save the read as well, check a lister first. The call needs the RBAC verb `patch`, and also `list` if the
        resource has an informer, or `get` if it has none.

        An informer's checks do not apply, so an edit without `model` can repair a quarantined object. Within one
        `Manager`, the edits of one object take turns, so a stalled request delays the others. The metrics count an edit
        as a `patch` or a `patch_status`.

        With a `model`, a new part is written with its defaults, and another class of a union replaces the old part. An
        instance keeps its undeclared fields if you rename or move it, whereas a copy or a new instance gets those of
        the part that it replaces. Assigning its default to an absent field writes nothing, except in a pydantic model.
        In a Struct with `omit_defaults`, assigning the default removes the field.

        Args:
            resource: The resource of the object.
            name: The name of the object.
            change: A function that receives a private copy of the whole object, and returns that argument or a copy of
                it. A field that it deletes or sets to None is removed, but None in a dict inside a list is sent as
                null. It must not be async. It must be idempotent,
                because a call whose response is lost raises, and the retried reconcile then edits the object again.
            namespace: The namespace of the object. It defaults to that of the object being reconciled.
            model: A class to read the object into, as in `InformerFactory.informer`. Fields that it does not declare
                are kept. Without a model, `change` receives a dict.
            subresource: `"status"` to change only the status. Without it, you can change everything else, and also the
                status of a kind that lacks this subresource.

        Returns:
            The object after the edit, as a `KubeObject` even if there is a `model`.

        Raises:
            ApiError: The server rejected a request, for example because a field is not in the schema, or the call ran
                out of time. The status is 404 if the object does not exist, and 409 if it was deleted and recreated.
            NotLeaderError: This process has lost the Lease, or may have lost it.
            QuarantinedError: The stored object does not match `model`.
            TypeError: `change` is async, or did not return the type that it received.
            ValueError: The name or namespace is missing. Or `change` returned another object, changed a field that does
                not belong to `subresource`, changed a list that `model` has filtered, or made the object invalid for
                `model`. Or it is unclear whether a list item is new, or is a copy that must keep undeclared fields.
        """
        with hiding_variables(resource):
            require_resource(resource)
            reconcile = self._reconcile
            key = reconcile.key_of(resource, name, namespace)
            if not name:
                raise ValueError("name must not be empty")
            if not callable(change) or is_asynchronous(change):
                raise TypeError(
                    "change must be a function that is not async; await what it needs before you call edit()"
                )
            if subresource not in ("", "status"):
                raise ValueError(f'subresource must be "status" or be omitted, not {describe_argument(subresource)}')
            copy_of = live_object.copier(reconcile.writer, resource, model)
            verb = StatusEdit if subresource else Edit
            return await _write(verb(reconcile, resource, key, Change(change, model, copy_of)))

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
        self,
        resource: Resource,
        name: str,
        patch: Body,
        /,
        *conditions: Condition,
        namespace: str = "",
        subresource: Literal["status"],
        replace: bool = False,
        observed_generation: int | None = None,
    ) -> KubeObject: ...
    @overload
    async def patch_object(
        self, resource: Resource, name: str, patch: Body, /, *, namespace: str = "", subresource: Literal["scale"]
    ) -> None: ...
    async def patch_object(
        self,
        resource: Resource,
        name: str,
        patch: Body,
        /,
        *conditions: Condition,
        namespace: str = "",
        subresource: str = "",
        replace: bool = False,
        observed_generation: int | None = None,
    ) -> KubeObject | None:
        """Update any existing object with a JSON merge patch. A patch that a cache shows to be a no-op is not sent.

        Unlike `apply`, this never creates the object. A patch with `conditions` or `replace` is computed from the
        stored status. If no informer caches the whole object, the call reads it first, which needs the RBAC verb `get`
        unless the resource has an informer.

        Args:
            resource: The resource of the object.
            name: The name of the object.
            patch: The fields to change. None removes a field, a map is merged into the stored map, and a list replaces
                the stored list.
            conditions: With `subresource="status"`, the conditions to set. The patch may then be `{}`. Conditions of
                other types are kept. `lastTransitionTime` is filled in automatically.
            namespace: The namespace of the object. It defaults to that of the object being reconciled.
            subresource: `"status"` for a patch of the form `{"status": {…}}`, or `"scale"` for a patch such as
                `{"spec": {"replicas": 3}}`.
            replace: With `subresource="status"`, give each field in the status exactly the given value instead of
                merging maps, as in `patch_status`.
            observed_generation: The `observedGeneration` of the conditions. Pass the `metadata.generation` of the
                object on which you based them. The default is the newest generation that this reconcile has read, with
                `get` or from a lister, or has written itself. If it has seen none, the field is omitted.

        Returns:
            The object after the patch, or None for the scale subresource.

        Raises:
            ApiError: The server rejected the write or did not respond in time. The status is 404 if the object does not
                exist, and 409 if the cached object was deleted and recreated under the same name.
            NotLeaderError: This process has lost the Lease, or may have lost it.
            TypeError: A positional argument after the patch is not a `Condition`, or `observed_generation` is not an
                int. Or a patch that is not for the status has an instance of a class that the resource is read into.
            ValueError: The name or namespace is missing, the patch changes fields that the server would ignore,
                `conditions` or `replace` is used without `subresource="status"`, `observed_generation` is used
                without conditions, or an owner reference is incomplete or names an owner in another namespace.
        """
        with hiding_variables(resource):
            require_resource(resource)
            reconcile = self._reconcile
            key = reconcile.key_of(resource, name, namespace)
            _check_conditions(conditions, observed_generation)
            if subresource == "status":
                encoded = _encode_status_patch(reconcile, resource, key, patch, conditions, replace=replace)
                if conditions or (replace and encoded["status"] is not None):
                    return await _write(
                        StatusPatch(
                            reconcile,
                            resource,
                            key,
                            encoded,
                            conditions,
                            replace=replace,
                            generation=observed_generation,
                        )
                    )
                return await _write(PlainStatusPatch(reconcile, resource, key, encoded))
            if conditions or replace:
                raise ValueError('conditions and replace=True apply only to the status; pass subresource="status"')
            encoded = encode_patch(reconcile, resource, key, patch)
            match subresource:
                case "":
                    return await _write(ObjectPatch(reconcile, resource, key, encoded))
                case "scale":
                    _require_field("spec", encoded, '{"spec": {"replicas": 3}}')
                    await execute(ScalePatch(reconcile, resource, key, encoded))
                    return None
            raise _unknown_subresource(subresource)

    @overload
    async def json_patch(
        self,
        resource: Resource,
        name: str,
        operations: Sequence[Mapping[str, Any]],
        *,
        namespace: str = "",
        subresource: Literal["", "status"] = "",
    ) -> KubeObject: ...
    @overload
    async def json_patch(
        self,
        resource: Resource,
        name: str,
        operations: Sequence[Mapping[str, Any]],
        *,
        namespace: str = "",
        subresource: Literal["scale"],
    ) -> None: ...
    async def json_patch(
        self,
        resource: Resource,
        name: str,
        operations: Sequence[Mapping[str, Any]],
        *,
        namespace: str = "",
        subresource: str = "",
    ) -> KubeObject | None:
        """Update any existing object with a JSON Patch (RFC 6902), which can change single items of a list.

        The server applies either all operations or none. A patch that a cache shows to be a no-op is not sent, but its
        `test` operations are still checked against the live object. Owner references, finalizers and recreated objects
        get the same checks as in `patch_object`. An operation such as appending to a list is not idempotent, so check
        first whether it is needed. The call needs the RBAC verb `patch`.

        Removing or replacing a list item by its index fails with 409 Conflict if another client has changed or moved
        that item since this reconcile read it. If this patch or this reconcile writes other items of the list too, any
        change to the list by another client counts. A `test` of the item or a `resourceVersion` takes the place of that
        check. For a whole list, see docs/writes.md#lists-in-patches. A patch that is not idempotent is never resent
        after a 5xx response, so the call raises instead.

        `add` needs the parent to exist. If the object may have no labels yet, a merge patch is the easier way to set
        one. The API server departs from the RFC in two ways: `replace` adds a missing key, and a `test` for None passes
        if the key is missing.

        The API server fails a `test` of a string that contains `&`, `<`, `>` or a non-ASCII character, because Python
        escapes those characters differently. The call then reads the object, checks the tests itself, and sends the
        other operations with a `resourceVersion` precondition. For the scale, that read needs the RBAC verb `get`
        or an informer. This workaround does not cover the scale of a custom resource.

        Args:
            resource: The resource of the object.
            name: The name of the object.
            operations: The operations, such as `{"op": "add", "path": "/spec/args/-", "value": "-v"}`. In a path,
                write `~1` for a `/` within a key, and `~0` for a `~`. Values are encoded as in `apply`, but a
                MicroTime such as a Lease's `renewTime` needs `time.isoformat(timespec="microseconds")`.
            namespace: The namespace of the object. It defaults to that of the object being reconciled.
            subresource: `"status"` for paths that begin with `/status`, or `"scale"` for the path `/spec/replicas`.

        Returns:
            The object after the patch, or None for the scale subresource.

        Raises:
            ApiError: The server rejected the write or did not respond in time. The status is 422 if a `test` or another
                operation failed, 404 if the object does not exist, and 409 if the cached object was deleted and
                recreated under the same name.
            NotLeaderError: This process has lost the Lease, or may have lost it.
            TypeError: `operations` is not a list of dicts, or replaces a value with an instance of a class that the
                resource is read into. Use `edit` or a dict for that.
            ValueError: The name or namespace is missing, an operation is malformed or writes a field that the
                server would ignore, or an owner reference is incomplete or names an owner in another namespace.
        """
        with hiding_variables(resource):
            require_resource(resource)
            reconcile = self._reconcile
            key = reconcile.key_of(resource, name, namespace)
            encoded = encode_operations(reconcile, resource, operations)
            match subresource:
                case "":
                    return await _write(ObjectJsonPatch(reconcile, resource, key, encoded))
                case "status":
                    _require_paths_in("status", encoded)
                    return await _write(StatusJsonPatch(reconcile, resource, key, encoded))
                case "scale":
                    _require_paths_in("spec", encoded)
                    await execute(ScaleJsonPatch(reconcile, resource, key, encoded))
                    return None
            raise _unknown_subresource(subresource)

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
        """Create or update an object with server-side apply. An apply that a cache shows to be a no-op is not sent.

        The field manager is the name of the `Manager`. A field that the operator applied earlier and that is missing
        from this body is removed. If another field manager owns a field in the body, the apply takes that field over.
        An existing object must be the operator's own, unless you pass `adopt` or `shared`.

        The API server replaces an atomic list or map as a whole, so two kinds of apply raise ValueError rather than drop
        what others have put there. Use `edit` for these, or pass `adopt=True`:

        - An apply to the object being reconciled that would change another field manager's atomic list, such as a Node's
          taints, or drop a key of its atomic map, such as a `nodeSelector`.
        - A shared apply that would drop an item of another reconciled object, or of another client in someone else's
          object.

        All controllers of a `Manager` have the same field manager. Without `shared=True`, an apply therefore raises
        ValueError in these cases:

        - It goes to the object being reconciled, and would remove content that another object's reconcile has applied.
          If both have applied to the object, all of their content counts as the other's. Remove a field with `patch`.
        - It goes to the object being reconciled or has only metadata, and would remove a field of such an apply by
          another controller. This check relies on memory, so after a restart one removal can come before the error.
          It does not compare the items of lists, except for finalizers.

        If the body is an instance of the object being reconciled, or has the stored object's `uid`, no defaults are added,
        and unchanged values keep the server's format: `60s` does not become `1m0s`. Such an apply raises ValueError if it
        switches a union to another class while another field manager owns a field of the old class.

        If a cache shows an object without any field, the first shared apply can wait for a second. Otherwise the object
        could not be told from one that this apply has created, because the server records times to the second.

        When an old version is removed from a CRD, the API server rejects every apply to an object whose `managedFields`
        still refer to that version. The call repairs those entries and then retries. To do so, it needs either an
        informer for the kind or the RBAC verb `get`.

        Args:
            resource: The resource of the object.
            body: All fields that this controller manages, including `metadata.name`. The namespace defaults to that of
                the object being reconciled.
            owned: Add an owner reference that makes the object being reconciled the controller, so that Kubernetes
                deletes both together. If the body has `metadata.ownerReferences`, those are used instead.
                False also removes an existing reference to the object being reconciled, if the operator has set it.
            adopt: Whether the apply may write an existing object that is not the operator's own. Without `shared`:

                - None or False raises ValueError, and leaves the object unchanged.
                - True makes the object the operator's own. You also need it to become the first owner of an object
                  with shared fields of other reconciles, and, with `owned=False`, to replace the fields of another
                  reconciled object's child.

                With `shared=True`, the object stays someone else's:

                - None adds fields, but raises rather than change another field manager's value, also in another
                  reconciled object's child. It does revert an edit of a field that only shared applies of this
                  operator had set. That relies on memory, which is lost in a restart, or if a later reconcile skips
                  this apply but makes another shared apply or another write to the object.
                - False is like None, but raises unless the object already has shared fields of this operator.
                - True always sets the fields.
            shared: Use a separate field manager for each reconciled object, so that many reconciles can contribute
                fields to one object. No owner reference is added. To remove this reconcile's fields again, apply a body
                that has only a name. Such an apply never creates the object. If several reconciled objects apply the
                same value, such as a common label, each of them can change it. If you switch an existing object to
                `shared=True`, the fields that you applied before still belong to the operator's main field manager.
                Once every reconciled object has applied its own fields, release the old ones by applying a body that
                has only a name, with `owned=False` instead of `shared=True`.
            take_fields_of: Field managers, such as that of a previous operator, whose fields this operator takes over
                first. Those of their fields that are not in the body are then removed, except for finalizers. If the
                server rejects the body, the fields are returned. If the process dies in between, they stay with this
                operator. You can also name the API server's own managers: `before-first-apply`, which owns the fields
                of an object that had no `managedFields`, and `ancient-changes`, which owns those of the oldest updates.

        Returns:
            The object after the apply. If the apply was a no-op, this is the cached object, which has no spec if the
            informer has `metadata_only=True`.

        Raises:
            ApiError: The server rejected the write or did not respond in time. The status is 409 if the object was
                deleted and recreated under the same name, if its owner was deleted, or if it has changed between the
                checks and the write in each of 20 attempts.
            NotLeaderError: This process has lost the Lease, or may have lost it.
            ValueError: The name or namespace is missing, the object is someone else's or belongs to another controller,
                its owner is in another namespace, or `shared` and `take_fields_of` are combined. Also raised in the cases
                above, and if a body without `spec.replicas` would scale a Deployment, StatefulSet, ReplicaSet or
                ReplicationController down to one pod, except for a shared apply in a finalizer.
            RetryError: The object belongs to a deleted object that had the same name as the one being reconciled, and
                is about to be garbage collected.
        """
        with hiding_variables(resource):
            require_resource(resource)
            spec = ApplySpec.of(
                self._reconcile, resource, body, owned=owned, adopt=adopt, shared=shared, take_fields_of=take_fields_of
            )
            return await _write(Apply(self._reconcile, spec))

    async def get_or_create(self, resource: Resource, body: Body, /, *, owned: bool = True) -> KubeObject:
        """Return an existing object unchanged, or create it if it does not exist.

        Use this for an object that must be created only once, such as a Secret with a generated password. The object
        being reconciled becomes the owner only if this call creates the object.

        Args:
            resource: The resource of the object.
            body: The object to create, including `metadata.name`. The namespace defaults to that of the object being
                reconciled.
            owned: Give a new object an owner reference that makes the object being reconciled the controller, so that
                Kubernetes deletes both together. If the body has `metadata.ownerReferences`, those are used instead.

        Returns:
            The existing object, whoever created it, or the new object.

        Raises:
            ApiError: The server rejected the write or did not respond in time. The status is 409 if the owner was
                deleted.
            NotLeaderError: This process has lost the Lease, or may have lost it.
            ValueError: The name or namespace is missing, the owner is in another namespace, or the object should be
                owned but was created for another parent, with which it would be deleted.
            RetryError: The object belongs to a deleted object that had the same name as the one being reconciled, and
                is about to be garbage collected.
        """
        with hiding_variables(resource):
            require_resource(resource)
            return await _write(GetOrCreate(self._reconcile, resource, body, owned=owned))

    async def create(self, resource: Resource, body: Body, /, *, owned: bool = True) -> KubeObject:
        """Create a new object, with a fixed name or with a name generated from `metadata.generateName`.

        Unlike `apply`, this is not idempotent: check a lister first to see whether the object is needed. The next
        reconcile waits until the caches have seen the new object. If consecutive reconciles create the same body less
        than a minute apart, they are slowed down by exponential backoff. So create all missing objects in one
        reconcile. There is no backoff for replacing a deleted object that has lived for a few seconds, or for a
        generated name after an edit of the reconciled object's spec. To turn the backoff off, pass
        `fight_backoff=False` when you register the function. The backoff is no substitute for counting: it recognizes
        only equal bodies, and each surplus object that is deleted permits a replacement. If a generated name is taken,
        another is tried.

        A request can be stored although the call fails, for example by a timeout. If this process then creates an equal
        body for the same reconciled object, it reuses the generated name and returns the existing object, if there is
        one. The retry therefore creates no duplicate. The name is not reused if the object was already in a cache when
        the reconcile began, because your lister has then shown it to you.

        Args:
            resource: The resource of the object.
            body: The object, with `metadata.name` or `metadata.generateName`. The namespace defaults to that of the
                object being reconciled.
            owned: Add an owner reference that makes the object being reconciled the controller, so that Kubernetes
                deletes both together. If the body has `metadata.ownerReferences`, those are used instead.

        Returns:
            The new object. If a retry finds that the object exists and the operator may not read it, this is the body
            with the generated name.

        Raises:
            ApiError: The server rejected the request or did not respond in time. The status is 409 if the name is taken
                (reason `AlreadyExists`) or if the owner was deleted.
            NotLeaderError: This process has lost the Lease, or may have lost it.
            RetryError: The body has `generateName`, and this reconcile began before the caches had seen an object of
                this resource that an earlier reconcile of the same key has created. Its count may be too low.
            ValueError: The body has neither `name` nor `generateName`, the namespace is missing, or the owner is in
                another namespace.
        """
        with hiding_variables(resource):
            require_resource(resource)
            return await _write(Create(self._reconcile, resource, body, owned=owned))

    async def delete(
        self,
        resource: Resource,
        name: str,
        /,
        *,
        namespace: str = "",
        uid: str = "",
        resource_version: str = "",
        foreign: bool | None = None,
    ) -> None:
        """Delete an object and, in the background, its dependents. It is not an error if the object does not exist.

        If a listing of this reconcile has omitted a quarantined object, a pruner would take that object's children for
        orphans. The call therefore logs a warning and leaves these objects, unless they are dependents of the object
        being reconciled or you pass `foreign=True`:

        - Any object whose metadata contains the quarantined object's uid.
        - An object from a listing that has the quarantined object's name in its own name, or as the value of a label or
          an annotation. An object in another namespace must name the namespace too. This rule does not apply in a
          finalizer, or if `Lister.withheld` has returned the quarantined object to this reconcile.

        The call also leaves an object, without an error, if a person has set its annotation
        `kube-informer/handed-over-to` to `nobody` or has handed it to another operator. The annotation does not keep
        the object being reconciled, its dependents or an object from a listing, and `uid` or `foreign=True` overrides
        it. It can be missed if it is set after this reconcile has written or fetched the object.

        An object is someone else's, unless it is the object being reconciled, has an owner reference to that object, or
        is the operator's own and is not controlled by another object of the reconciled kind. If no cache shows that the
        object may be deleted, the call reads it first, which needs the RBAC verb `patch`, or else `list` for a kind
        with an informer and `get` for any other.

        Args:
            resource: The resource of the object.
            name: The name of the object.
            namespace: The namespace of the object. It defaults to that of the object being reconciled.
            uid: Delete the object only if it has this uid. It defaults to the last uid that this process has seen, if
                any, so that a newer object of the same name is not deleted by mistake. For the object being reconciled,
                it defaults to the uid of that object, even if a cache already has another client's replacement.
            resource_version: Unless this is empty, delete the object only if it has not changed since this version.
                Your own writes count as changes, even those to the status.
            foreign: What to do with someone else's object. True deletes it. False leaves it, which suits the cleanup
                of an object that the operator itself creates. In a finalizer, that causes a warning and the Event
                `NotDeleted`. By default the call raises ValueError, unless you pass `uid` or this reconcile has got
                the object from a listing, such as a lister's `list` or `by_index`.

        Raises:
            ApiError: The server rejected the request or did not respond in time. The status is 409 if the object no
                longer has the given `resource_version`. A 404 from a proxy or for a resource that is not served is
                raised too, because the object may exist nevertheless.
            NotLeaderError: This process has lost the Lease, or may have lost it.
            ValueError: The name or namespace is missing, or the object is someone else's. Even with `foreign=False`,
                it is raised for a claim without an owner that Kubernetes has created for a StatefulSet, because its
                volume would leak.
            RetryError: The object belongs to another object with the name of the one being reconciled.
        """
        with hiding_variables(resource):
            require_resource(resource)
            require_optional_bool("foreign", foreign)
            if uid and isinstance(cast("object", uid), timedelta):  # the server judges any value that a client can send
                raise wrong_type("uid", uid, "a string")
            require_string("resource_version", resource_version)  # None would silently drop the precondition
            key = self._reconcile.key_of(resource, name, namespace)
            await execute(Delete(self._reconcile, resource, key, uid, resource_version, foreign=foreign))

    def wrote(self, resource: Resource, answer: Mapping[str, Any] | Any, /) -> None:
        """Report a write made with another client, so that the next reconcile waits until the caches have seen it.

        An informer with a field selector is not waited for if the selector cannot be evaluated locally: if the server
        computes the field, if the write used another API version, or if `answer` is not a dict.

        Args:
            resource: The resource that was written.
            answer: The object that the server returned, as a dict or as an object of the client such as `V1Pod`.

        Raises:
            ValueError: The object has no name or no resourceVersion.
        """
        with hiding_variables(resource):
            require_resource(resource)
            text = canonical_json(answer if isinstance(answer, Mapping) else _metadata_of(answer))
            found = KubeObject.parse(text)
            if not found.resource_version:
                raise ValueError(
                    f"the response for {found.key} has no resourceVersion;"
                    " pass context.wrote() the object that the API server returned"
                )
            # The response may be a Scale, or may have lost fields in a model class, so it cannot stand for the object.
            self._reconcile.add_write(resource, found, is_whole_object=False)
            self._reconcile.baselines.forget(resource, found.key)

    def check_leader(self) -> None:
        """Raise unless this process is still the leader. Call this immediately before a change outside the cluster.

        The write methods of this class make the same check themselves.

        Raises:
            NotLeaderError: This process has lost the Lease, or may have lost it.
        """
        self._reconcile.writer.leadership.check()

    def event(
        self, reason: str, message: str, *, warning: bool = False, about: tuple[Resource, Any] | None = None
    ) -> None:
        """Record a Kubernetes Event, which `kubectl describe` shows.

        The Event is written in the background. After a broken connection, a timeout, a 429 or a 5xx, it is retried for
        two minutes while this process is the leader. An Event that is dropped is only logged.

        A repeated Event increments
        the count of the existing one. An object gets at most 25 Events of each type at once, and then one of each type
        every five minutes. An Event with the same reason and message counts as repeated. It is a Warning if any
        occurrence was.

        Args:
            reason: The cause as one word in CamelCase, such as `Published`.
            message: A sentence for people to read. It is truncated to about 1,000 bytes.
            warning: Give the Event the type Warning instead of Normal.
            about: The resource and the object that the Event is about, such as `(NODES, node)`. The object comes from a
                lister, and may be an instance of a model. The default is the object being reconciled.

        Raises:
            RuntimeError: This is the context of a singleton, and `about` is missing.
            TypeError: `about` does not identify an object.
        """
        require_string("reason", reason)
        require_string("message", message)
        resource, obj = self._subject(about)
        self._reconcile.writer.events.record(resource, obj, reason, message, warning=warning)

    def _subject(self, about: tuple[Resource, Any] | None) -> tuple[Resource, KubeObject | QuarantinedObject]:
        """Return the resource and the object that an Event is about."""
        match cast("object", about):
            case None:
                reconciled = self._reconciled("event", "pass about=(resource, obj)")
                return reconciled.resource, reconciled.object
            case (Resource() as resource, value):
                reconcile = self._reconcile
                if reconcile.object is not None and value is not None and value is reconcile.instance:
                    return resource, reconcile.object
                return resource, reconcile.subjects.find(resource, value)
            case _:
                raise wrong_type("about", about, "a Resource and an object, such as (NODES, node)")

    # ------------------------------------------------------------------ used by `Controller.finalizer`

    async def _set_finalizer(self, name: str, *, present: bool, formerly: Collection[str] = ()) -> KubeObject:
        """Add or remove a finalizer on the object being reconciled. `Controller.finalizer` does this for you.

        Args:
            name: The name of the finalizer.
            present: True to add it, False to remove it.
            formerly: Earlier names of the finalizer, which the same write removes. All other finalizers are kept.

        Returns:
            The object after the patch.

        Raises:
            ApiError: The server rejected the write. The status is 409 if the object has changed since it was read.
        """
        resource = self._reconciled("set_finalizer", "call context.patch_object").resource
        with hiding_variables(resource):
            self._with_finalizer = await execute(FinalizerPatch(self._reconcile, name, formerly, present=present))
        assert self._with_finalizer is not None
        return self._with_finalizer


async def _write(verb: Verb) -> KubeObject:
    """Execute a verb whose resulting object is returned to the reconcile function."""
    result = await execute(verb)
    assert result is not None
    verb.reconcile.reads.add(verb.resource, verb.key, result, is_result=True)
    return verb.reconcile.writer.kind_of.with_type_meta(verb.resource, result)


def _check_conditions(conditions: Sequence[object], observed_generation: object) -> None:
    if not all(isinstance(condition, Condition) for condition in conditions):
        raise TypeError(
            "the positional arguments of patch_object() after the patch must be Conditions;"
            " pass namespace= and subresource= as keyword arguments"
        )
    if observed_generation is None:
        return
    if type(observed_generation) is not int:
        raise TypeError(f"observed_generation must be an int, not {type(observed_generation).__name__}")
    if not conditions:
        raise ValueError(
            "observed_generation is only written into conditions; pass at least one Condition,"
            " or omit observed_generation"
        )


def _encode_status_patch(
    reconcile: ReconcileWriter,
    resource: Resource,
    key: str,
    patch: Body,
    conditions: Sequence[Condition],
    *,
    replace: bool,
) -> dict[str, Any]:
    """Encode and validate the patch of `patch_object(..., subresource="status")`. With conditions, it may be empty."""
    encoded = encode_patch(reconcile, resource, key, patch, "replace" if replace else "merge")
    if conditions and encoded.get("status") is None:
        encoded["status"] = {}
    _require_field("status", encoded, '{"status": {…}}')
    return encoded


def _require_field(field: str, patch: Mapping[str, Any], example: str) -> None:
    """Raise ValueError unless a patch sets `field` and nothing that the subresource would silently ignore."""
    if field not in patch or patch.keys() - {field, "apiVersion", "kind", "metadata"}:
        raise ValueError(
            f"a patch of this subresource must have the form {example}, but its top-level keys are {sorted(patch)}"
        )


def _require_paths_in(field: str, operations: Operations) -> None:
    """Raise ValueError if an operation writes something that the subresource would silently ignore."""
    others = {path[0] for path in operations.written if path} - {field, "metadata"}
    if others:
        raise ValueError(f"a patch of this subresource can change only /{field}; this one changes {sorted(others)}")


def _unknown_subresource(subresource: str) -> ValueError:
    return ValueError(f'subresource must be "status" or "scale", or be omitted, not {describe_argument(subresource)}')


def _metadata_of(answer: Any) -> dict[str, Any]:
    """Return the identifying metadata of a client object, such as a `V1Pod`."""
    metadata = getattr(answer, "metadata", None)
    labels = getattr(metadata, "labels", None)  # They decide which informers will receive the object.
    return {
        "kind": "PartialObjectMetadata",
        "metadata": {
            "name": getattr(metadata, "name", None) or "",
            "namespace": getattr(metadata, "namespace", None) or "",
            "uid": getattr(metadata, "uid", None) or "",
            "labels": labels if isinstance(labels, dict) else {},
            "resourceVersion": getattr(metadata, "resource_version", None) or "",
        },
    }
