"""The API server's write path: UIDs, resource versions, generations, finalizers, status and validation.

The rules and the error messages are those of Kubernetes 1.34.
"""

import json
import re
import uuid
from collections.abc import Awaitable, Callable, Iterable, Mapping
from datetime import UTC, datetime
from random import Random
from typing import Any, Final, Literal

from attrs import Factory, define, field, frozen

from informer._codec.json_equality import json_equal
from informer._core.resource import Resource, built_in_kind
from informer._core.structural_schema import Schema
from informer.testing._apiserver import api_errors, encoding, metadata_rules, patches, schemas
from informer.testing._apiserver.api_errors import Cause, StatusError
from informer.testing._apiserver.builtin import BuiltIn, DecodeError, built_in, duplicate_ports
from informer.testing._apiserver.differences import Differences
from informer.testing._apiserver.history import History, Key, Stored, Table
from informer.testing._apiserver.initial_status import initial_status
from informer.testing._apiserver.managed_fields import BEFORE_FIRST_APPLY, Conflict, Manager, Ownership
from informer.testing._apiserver.requests import RecordedRequest

type Object = dict[str, Any]
type Propagation = Literal["Foreground", "Background", "Orphan"]
type Validator = Callable[[Mapping[str, Any]], Iterable[tuple[str, str]]]
"""Validates an object before it is stored, and yields a (field path, message) pair for each problem."""

_EMPTY: Final[tuple[Any, ...]] = ("", [], {}, None)
"""The empty values that Go omits when it serializes metadata."""
_COLLECTOR_FINALIZERS: Final = {"Orphan": "orphan", "Foreground": "foregroundDeletion"}
_NAMESPACES: Final = ("", "v1", "namespaces")
_CRDS: Final = ("apiextensions.k8s.io", "v1", "customresourcedefinitions")
_NOT_SPEC: Final = ("kind", "apiVersion", "metadata", "status")
_SERVER_SET: Final = (
    "name",
    "namespace",
    "uid",
    "creationTimestamp",
    "deletionTimestamp",
    "deletionGracePeriodSeconds",
)


@frozen
class Subresource:
    """A subresource that a test has added with a handler of its own.

    Attributes:
        answer: Receives the request and its decoded body, and returns the status code and the response body. It is
            called for POST requests, and for GET requests to `log`.
        discovery: Additional fields for the subresource's entry in API discovery.
    """

    answer: Callable[[RecordedRequest, Any], Awaitable[tuple[int, Any]]]
    discovery: Mapping[str, str]


@define(eq=False)
class Served:
    """A resource that the server serves, with its kind, its validation rules and the table of its objects."""

    resource: Resource
    table: Table
    kind: str
    has_status: bool = True
    typed_items: bool = False
    validate: Validator | None = None
    has_scale: bool = False
    subresources: dict[str, Subresource] = Factory(dict)
    built_in: BuiltIn | None = field(init=False)

    def __attrs_post_init__(self) -> None:
        self.built_in = built_in(self.resource)

    @property
    def api_version(self) -> str:
        """`example.test/v1`, or `v1` in the core group."""
        return self.resource.api_version

    @property
    def has_log(self) -> bool:
        """Whether the resource has a `log` subresource, which only pods do."""
        return (self.resource.group, self.resource.plural) == ("", "pods")

    @property
    def needs_version(self) -> bool:
        """Whether a PUT must include `metadata.resourceVersion`."""
        return self.built_in is None or self.built_in.needs_version

    @property
    def counts_generations(self) -> bool:
        """True when `metadata.generation` counts the changes of the spec."""
        return self.built_in is None or self.built_in.generation

    def get(self, key: Key) -> Stored:
        """Return the current version of an object, or raise a 404 error."""
        try:
            return self.table.objects[key]
        except KeyError:
            raise api_errors.not_found(self.resource, key[1]) from None

    def stored(self, key: Key, version: int, obj: Mapping[str, Any]) -> Stored:
        """Encode an object with the given resource version. Version 0 means none, as in the dry run of a create."""
        meta = obj["metadata"] | {"resourceVersion": str(version or "")}
        obj = {**obj, "metadata": {name: value for name, value in meta.items() if value not in _EMPTY}}
        if self.built_in is None:
            whole = encoding.encode_custom(self.api_version, self.kind, obj)
            item = whole
        else:
            item = encoding.encode_built_in(obj)
            whole = encoding.encode({"kind": self.kind, "apiVersion": self.api_version})[:-1] + b"," + item[1:]
        return Stored(key, version, whole if self.typed_items else item, whole)

    def list_body(self, meta: Mapping[str, Any], items: Iterable[bytes]) -> bytes:
        """Encode a LIST response.

        `kind` and `metadata` precede the items for a built-in kind, and follow them for a custom resource.
        """
        head = {"kind": f"{self.kind}List", "apiVersion": self.api_version, "metadata": meta}
        joined = b'"items":[' + b",".join(items) + b"]"
        if self.built_in is not None:
            return encoding.encode(head)[:-1] + b"," + joined + b"}"
        first = encoding.encode({"apiVersion": head.pop("apiVersion")})
        return first[:-1] + b"," + joined + b"," + encoding.encode(head, sort=True)[1:]

    def bookmark(self, version: int, *, marked: bool = False) -> bytes:
        """Encode the object of a BOOKMARK event. `marked` adds the annotation that ends a streaming list."""
        meta: dict[str, Any] = {"resourceVersion": str(version)}
        if marked:
            meta["annotations"] = {"k8s.io/initial-events-end": "true"}
        if self.built_in is None:
            return encoding.encode_custom(self.api_version, self.kind, {"metadata": meta})
        return encoding.encode({"kind": self.kind, "apiVersion": self.api_version, "metadata": meta})


@frozen(kw_only=True)
class WriteOptions:
    """The options of a write.

    Attributes:
        manager: The field manager that will own the changed fields. It is empty for a test's direct writes.
        subresource: `status`, `scale`, or an empty string.
        direct: Whether the test is writing through a `FakeCluster` method instead of HTTP. Such a write may set the
            status without using the subresource.
        dry_run: Whether to validate the write and return its result without storing it.
    """

    manager: str = ""
    subresource: str = ""
    direct: bool = False
    dry_run: bool = False

    def update_by(self, served: Served) -> Manager:
        """Return the `managedFields` identity of this write as an Update operation."""
        return Manager(self.manager or "test", "Update", served.api_version, self.subresource)

    def applied_by(self, served: Served) -> Manager:
        """Return the `managedFields` identity of this write as an Apply operation."""
        return Manager(self.manager, "Apply", served.api_version, self.subresource)


@define(eq=False)
class Objects:
    """Creates, updates, patches and deletes objects as the API server would.

    Attributes:
        adds_status: Whether a new object without a status gets the initial status of its kind.
        after_write: Called after an object has been stored or removed, except by `put_raw`.
    """

    history: History
    served: Mapping[tuple[str, str, str], Served]
    now: Callable[[], datetime]
    random: Random = field(factory=lambda: Random(0))  # seeded, so names and UIDs are repeatable
    finish_deletions: bool = True
    adds_status: bool = False
    after_write: Callable[[Served, Key], None] = lambda _served, _key: None
    differences: Differences = Factory(Differences)

    def create(
        self, served: Served, namespace: str, obj: Mapping[str, Any], options: WriteOptions, *, applied: bool = False
    ) -> Stored:
        """Create an object. If the kind has a status subresource, a status sent over HTTP is dropped."""
        new = encoding.copy(dict(obj))
        meta = new["metadata"] = _metadata(new, options)
        name = meta.get("name") or ""
        if not options.direct and self._is_terminating(namespace):
            raise api_errors.namespace_terminating(served.resource, name or meta.get("generateName", ""), namespace)
        if not name and meta.get("generateName"):
            name = meta["generateName"][:58] + "".join(self.random.choices("bcdfghjklmnpqrstvwxz2456789", k=5))
        self._check_new(served, namespace, name, meta)
        self._check_kind(served, name, new, options)
        if served.has_status and not options.direct:
            new.pop("status", None)
        if not options.direct:
            for member in _SERVER_SET:
                meta.pop(member, None)
        meta["name"] = name
        if namespace:
            meta["namespace"] = namespace
        meta["uid"] = str(uuid.UUID(int=self.random.getrandbits(128), version=4))
        meta["creationTimestamp"] = self._timestamp()
        if served.counts_generations:
            meta["generation"] = 1
        self._decode(served, new)
        self._validate(served, name, {}, new, options)
        if (namespace, name) in served.table.objects:
            if meta.get("generateName") and not applied:
                raise api_errors.generated_name_exists(served.resource, name)
            raise api_errors.already_exists(served.resource, name)
        if options.manager and not applied:
            owners = Ownership(built_in=served.built_in is not None)
            owners.update({}, new, options.update_by(served), self._timestamp())
            meta["managedFields"] = owners.entries()
        if self.adds_status and new.get("status") is None:  # this comes last, because no field manager owns it
            status = initial_status(served.resource, new)
            new |= {} if status is None else {"status": status}
        return self._put(served, (namespace, name), new, dry_run=options.dry_run)

    def create_by_put(self, served: Served, key: Key, obj: Mapping[str, Any], options: WriteOptions) -> Stored:
        """Create an object from a PUT request, which some kinds allow. A `resourceVersion` in the body is ignored."""
        meta = dict(obj.get("metadata") or {})
        meta.pop("resourceVersion", None)
        self.check_key(key, meta)
        return self.create(served, key[0], {**obj, "metadata": meta}, options)

    def update(self, served: Served, key: Key, obj: Mapping[str, Any], options: WriteOptions) -> Stored:
        """Replace an object or its status. A no-op update stores nothing and keeps the resource version."""
        uid, wanted = served.get(key).metadata.get("uid", ""), (obj.get("metadata") or {}).get("uid")
        if wanted and wanted != uid:
            why = f"Precondition failed: UID in precondition: {wanted}, UID in object meta: {uid}"
            raise api_errors.conflict(served.resource, key[1], why)
        return self._update(served, key, obj, options)

    def _update(self, served: Served, key: Key, obj: Mapping[str, Any], options: WriteOptions) -> Stored:
        old = served.get(key)
        before = old.copy()
        if old.metadata.get("name") and not (obj.get("metadata") or {}).get("name"):
            raise api_errors.no_name(key[1])
        self._check_update(served, old, obj.get("metadata") or {}, options)
        self._check_kind(served, key[1], obj, options)
        new = self._replaced(served, before, obj, options)
        self._prepare_update(served, key[1], before, new)
        entries = _managed_fields(before, new, options)
        new["metadata"]["managedFields"] = entries
        if json_equal(_content(served, new), _content(served, before)):
            return old
        if entries:
            owners = Ownership.read(entries, built_in=served.built_in is not None)
            owners.update(before, new, options.update_by(served), self._timestamp())
            new["metadata"]["managedFields"] = owners.entries()
        return self._replace(served, key, new, options)

    def patch(
        self,
        served: Served,
        key: Key,
        patch: patches.Patch,
        options: WriteOptions,
        validate_fields: Callable[[Object], None] = lambda _patched: None,
    ) -> Stored:
        """Patch an object. A `resourceVersion` in the patch is a precondition, as it is in a PUT.

        `validate_fields` receives the patched object, and may prune or reject it.
        """
        before = served.get(key).copy()
        after = patches.patched(before, patch)
        if not options.direct and not metadata_rules.type_error(before.get("metadata")):
            error = metadata_rules.type_error(after.get("metadata") if isinstance(after, dict) else [])
            if error:
                raise api_errors.invalid(served.resource, key[1], served.kind, [("patch", "Invalid value", error)])
            if error := _decode_error(served, after):
                raise api_errors.invalid(served.resource, key[1], served.kind, [("patch", "Invalid value", error)])
        validate_fields(after)
        return self._update(served, key, after, options)

    def apply(
        self, served: Served, key: Key, body: Mapping[str, Any], options: WriteOptions, *, force: bool
    ) -> tuple[bool, Stored]:
        """Perform a server-side apply. Return whether it created the object, and the resulting object."""
        config: Object = encoding.copy(body)
        meta = config["metadata"] = config.get("metadata") or {}
        if meta.get("managedFields"):
            raise api_errors.bad_request("metadata.managedFields must be nil")
        self.check_key(key, meta)
        if error := _decode_error(served, config):
            text = f"unable to convert unstructured object to {served.resource.group}/{served.resource.version}"
            raise StatusError(
                500, "", f"failed to convert new object to proper version: {text}, Kind={served.kind}: {error}"
            )
        manager, now = options.applied_by(served), self._timestamp()
        if key not in served.table.objects:
            if options.subresource:
                raise api_errors.not_found(served.resource, key[1])
            if not meta.get("name"):
                raise api_errors.no_name(key[1])
            if uid := meta.get("uid"):
                why = f"uid mismatch: the provided object specified uid {uid}, and no existing object was found"
                raise api_errors.conflict(served.resource, key[1], why)
            meta.pop("resourceVersion", None)
            owners = Ownership(built_in=served.built_in is not None)
            owners.apply({}, config, manager, now, force=force)
            meta["managedFields"] = owners.entries()
            return True, self.create(served, key[0], config, options, applied=True)
        old = served.get(key)
        before = old.copy()
        given_meta = dict(meta)
        owners = Ownership.read(before["metadata"].get("managedFields") or [], built_in=served.built_in is not None)
        if not before["metadata"].get("managedFields"):
            first = Manager(BEFORE_FIRST_APPLY, "Update", served.api_version, options.subresource)
            owners.update({}, before, first, now)
        for name in ("resourceVersion", "uid"):
            meta.pop(name, None)
        if options.subresource:
            config = {"metadata": {}, **{name: value for name, value in config.items() if name == "status"}}
        elif served.has_status:
            config.pop("status", None)  # it is not stored, so it must not conflict or take ownership either
        try:
            merged = owners.apply(before, config, manager, now, force=force)
        except Conflict as conflict:
            raise StatusError(409, "Conflict", str(conflict), details={"causes": conflict.causes}) from None
        self._check_update(served, old, given_meta, options)  # a conflict over fields comes before the preconditions
        for name in ("spec", "status"):
            if served.built_in is None and name in merged and merged[name] is None:
                raise api_errors.null_object(served.resource, key[1], served.kind, name)
        new = self._replaced(served, before, merged, options)
        self._prepare_update(served, key[1], before, new)
        new["metadata"]["managedFields"] = owners.entries()
        if json_equal(_content(served, new), _content(served, before)):
            return False, old
        return False, self._replace(served, key, new, options)

    @staticmethod
    def _replaced(served: Served, before: Object, obj: Mapping[str, Any], options: WriteOptions) -> Object:
        """Return the object after a write.

        A write to the status subresource changes only `status`, and some metadata of a built-in kind. If the kind has
        that subresource, other HTTP writes leave `status` unchanged.
        """
        if options.subresource == "status":
            status = {"status": encoding.copy(obj["status"])} if obj.get("status") is not None else {}
            rest = {name: value for name, value in before.items() if name != "status"}
            return {**rest, "metadata": _metadata_after_status(served, before, obj, options), **status}
        new: Object = encoding.copy({**obj, "metadata": _metadata(obj, options)})
        if served.has_status and not options.direct:
            new.pop("status", None)
            new |= {"status": before["status"]} if "status" in before else {}
        return new

    def _prepare_update(self, served: Served, name: str, before: Object, new: Object) -> None:
        self._decode(served, new)
        self._carry_over(served, before, new)
        self._check_finalizers(served, name, before, new)
        self._check_immutable(served, name, before, new)

    def _replace(self, served: Served, key: Key, new: Object, options: WriteOptions) -> Stored:
        self._validate(served, key[1], served.get(key).metadata, new, options)
        if new["metadata"].get("deletionTimestamp") and not new["metadata"].get("finalizers"):
            # This write removes the last finalizer. Unlike the response to a DELETE, its response keeps the old
            # version.
            answer = self._remove(served, key, new, dry_run=True)
            self._remove(served, key, new, dry_run=options.dry_run)
            return answer
        return self._put(served, key, new, dry_run=options.dry_run)

    def delete(
        self,
        served: Served,
        key: Key,
        *,
        propagation: Propagation | None = None,
        preconditions: Mapping[str, str] | None = None,
        dry_run: bool = False,
    ) -> tuple[bool, Stored]:
        """Delete an object or mark it for deletion. Return whether it was removed, and its state for the response.

        An orphaning or foreground deletion counts as only marked, even if `finish_deletions` then removes the
        object.
        """
        old = served.get(key)
        self._check_preconditions(served, old, preconditions or {})
        finalizers = had = old.metadata.get("finalizers") or []
        added = []
        if propagation and (served.built_in is None or served.built_in.collected):
            wanted = _COLLECTOR_FINALIZERS.get(propagation)
            finalizers = [name for name in had if name == wanted or name not in _COLLECTOR_FINALIZERS.values()]
            added = [wanted] if wanted and wanted not in had else []
        if not finalizers and not added:
            return True, self._remove(served, key, old.tree, dry_run=dry_run)
        new = old.copy()
        meta = new["metadata"]
        meta["finalizers"] = [*finalizers, *added]
        if not meta.get("deletionTimestamp"):
            meta |= {"deletionTimestamp": self._timestamp(), "deletionGracePeriodSeconds": 0}
            if served.counts_generations:
                meta["generation"] = meta.get("generation", 0) + 1
            if served is self.served.get(_NAMESPACES):
                new["status"] = new.get("status", {}) | {"phase": "Terminating"}
        marked = old if new == old.tree else self._put(served, key, new, dry_run=dry_run)
        if added and self.finish_deletions:  # stand in for the garbage collector, which removes its finalizer
            meta["finalizers"] = finalizers
            (self._put if finalizers else self._remove)(served, key, new, dry_run=dry_run)
        return False, marked

    def remove(self, served: Served, key: Key) -> None:
        """Remove an object immediately, even if it has finalizers."""
        self._remove(served, key, served.get(key).tree, dry_run=False)

    def put_raw(self, served: Served, key: Key, raw: bytes | Callable[[str], bytes]) -> Stored:
        """Store bytes without validation. If `raw` is a function, it receives the new version and returns the bytes."""

        def make(version: int) -> Stored:
            data = raw(str(version)) if callable(raw) else raw
            return Stored(key, version, data, data)

        return self.history.put(served.table, key, make)

    def schema(self, served: Served) -> Schema:
        """Return the schema that declares the fields of a resource."""
        resource = served.resource
        if built_in_kind(resource):
            return schemas.of_built_in(resource)
        crds = self.served.get(_CRDS)
        crd = crds.table.objects.get(("", api_errors.group_resource(resource))) if crds else None
        return schemas.of_custom_resource(resource, crd.tree if crd else {})

    def _is_terminating(self, namespace: str) -> bool:
        namespaces = self.served.get(_NAMESPACES)
        found = namespaces.table.objects.get(("", namespace)) if namespaces else None
        return found is not None and (found.tree.get("status") or {}).get("phase") == "Terminating"

    def _timestamp(self) -> str:
        now = self.now()
        return (now.astimezone(UTC) if now.tzinfo else now).strftime("%Y-%m-%dT%H:%M:%SZ")

    def _put(self, served: Served, key: Key, new: Mapping[str, Any], *, dry_run: bool) -> Stored:
        if dry_run:
            old = served.table.objects.get(key)
            return served.stored(key, old.version if old else 0, new)
        stored = self.history.put(served.table, key, lambda version: served.stored(key, version, new))
        self.after_write(served, key)
        return stored

    def _remove(self, served: Served, key: Key, new: Mapping[str, Any], *, dry_run: bool) -> Stored:
        before = served.table.objects[key]

        def last(version: int) -> Stored:
            if isinstance(new.get("metadata"), dict):
                return served.stored(key, version, new)
            # malformed bytes from `put_raw` have no metadata in which to set the version
            return Stored(key, version, before.item, before.whole)

        if dry_run:
            return last(before.version)
        removed = self.history.remove(served.table, key, last)
        self.after_write(served, key)
        return removed

    @staticmethod
    def _check_new(served: Served, namespace: str, name: str, meta: Mapping[str, Any]) -> None:
        if not name:
            fault = ("metadata.name", "Required value", "name or generateName is required")
            raise api_errors.invalid(served.resource, "", served.kind, [fault])
        if meta.get("resourceVersion"):
            raise StatusError(500, "", "resourceVersion should not be set on objects to be created")
        if namespace and (meta.get("namespace") or namespace) != namespace:
            message = "the namespace of the provided object does not match the namespace sent on the request"
            raise api_errors.bad_request(message)

    @staticmethod
    def _check_kind(served: Served, name: str, obj: Mapping[str, Any], options: WriteOptions) -> None:
        if options.direct:
            return  # a test may reuse one dict for resources of different kinds
        kind = served.kind
        if not (served.resource.kind or served.built_in) and str(obj.get("kind")).capitalize() == kind:
            kind = obj["kind"]  # the fake guessed the kind from the plural, so accept the client's capitalization
        for member, value in (("kind", kind), ("apiVersion", served.api_version)):
            if (obj.get(member) or value) != value:
                fault = (member, "Invalid value", f"{json.dumps(obj[member])}: must be {value}")
                raise api_errors.invalid(served.resource, name, served.kind, [fault])

    @staticmethod
    def check_key(key: Key, meta: Mapping[str, Any]) -> None:
        """Reject a request body whose name or namespace differs from the URL's."""
        for what, wanted, url in (
            ("namespace", key[0], "namespace on the request"),
            ("name", key[1], "name on the URL"),
        ):
            if wanted and (given := meta.get(what) or wanted) != wanted:
                message = f"the {what} of the object ({given}) does not match the {url} ({wanted})"
                raise api_errors.bad_request(message)

    def _check_update(self, served: Served, old: Stored, meta: Mapping[str, Any], options: WriteOptions) -> None:
        self.check_key(old.key, meta)
        if meta.get("resourceVersion") and meta["resourceVersion"] != old.metadata.get("resourceVersion"):
            raise api_errors.conflict(served.resource, old.key[1])
        if options.subresource and served.built_in is None:
            return  # a status write to a custom resource ignores all other fields, even the UID
        alive = not options.direct and not old.metadata.get("deletionTimestamp")
        for member in ("uid", "deletionTimestamp") if alive else ("uid",):
            if meta.get(member) and meta[member] != old.metadata.get(member):
                fault = metadata_rules.invalid(member, meta[member], "field is immutable")
                raise api_errors.invalid(served.resource, old.key[1], served.kind, [fault])

    @staticmethod
    def _check_preconditions(served: Served, old: Stored, preconditions: Mapping[str, str]) -> None:
        for name, word, risk in (
            ("uid", "UID", "deleted and then recreated"),
            ("resourceVersion", "ResourceVersion", "modified"),
        ):
            wanted, found = preconditions.get(name), old.metadata.get(name, "")
            if wanted is not None and wanted != found:
                why = f"the {word} in the precondition ({wanted}) does not match the {word} in record ({found}). The object might have been {risk}"
                raise api_errors.conflict(served.resource, old.key[1], why, kind=served.kind)

    @staticmethod
    def _check_finalizers(served: Served, name: str, before: Object, new: Object) -> None:
        if not before["metadata"].get("deletionTimestamp"):
            return
        known = before["metadata"].get("finalizers") or []
        if added := [entry for entry in new["metadata"].get("finalizers") or [] if entry not in known]:
            listed = "[]string{" + ", ".join(json.dumps(entry) for entry in added) + "}"
            text = f"no new finalizers can be added if the object is being deleted, found new finalizers {listed}"
            raise api_errors.invalid(served.resource, name, served.kind, [("metadata.finalizers", "Forbidden", text)])

    @staticmethod
    def _check_immutable(served: Served, name: str, before: Object, new: Object) -> None:
        """Reject a change to the data of a Secret or ConfigMap that has `immutable: true`."""
        if served.built_in is None or not before.get("immutable"):
            return
        text = "field is immutable when `immutable` is set"
        # The real server defaults a ConfigMap's `data` to an empty map, but not its `binaryData`.
        before = before | {"data": before.get("data") or None}
        new = new | {"data": new.get("data") or None}
        changed = [part for part in ("immutable", "data", "binaryData") if new.get(part) != before.get(part)]
        if changed:
            faults = [(part, "Forbidden", text) for part in changed]
            raise api_errors.invalid(served.resource, name, served.kind, faults)

    @staticmethod
    def _carry_over(served: Served, before: Object, new: Object) -> None:
        """Copy the server-managed metadata from the old object to the new one, and update the generation."""
        meta = new["metadata"]
        for name in _SERVER_SET:
            meta.pop(name, None)
        new["metadata"] = {name: before["metadata"][name] for name in _SERVER_SET if name in before["metadata"]} | meta
        new["metadata"].pop("generation", None)
        if served.counts_generations:
            changed = not json_equal(_spec(new), _spec(before))
            new["metadata"]["generation"] = before["metadata"].get("generation", 0) + changed

    def _decode(self, served: Served, new: Object) -> None:
        if served.built_in:
            try:
                served.built_in.decode(new)
            except DecodeError as error:
                raise api_errors.undecodable(served.resource, served.kind, str(error)) from None

    @staticmethod
    def _validate(served: Served, name: str, old_meta: Mapping[str, Any], new: Object, options: WriteOptions) -> None:
        # Errors in the metadata only count if this write introduces them, so that an object that a test has stored with
        # invalid metadata can still be updated.
        known = _metadata_errors(served, old_meta, options)
        causes = [cause for cause in _metadata_errors(served, new["metadata"], options) if cause not in known]
        if served.built_in and not options.direct and not options.subresource:
            causes += [
                (path, "Duplicate value", f'"{port}"') for path, port in duplicate_ports(new.get("spec"), "spec")
            ]
        found = [*(served.built_in.validate(new) if served.built_in else ())]
        found += served.validate(new) if served.validate else ()
        if faults := causes + [(path, "Invalid value", text) for path, text in found]:
            raise api_errors.invalid(served.resource, name, served.kind, faults)


def _metadata(obj: Mapping[str, Any], options: WriteOptions) -> Object:
    meta = obj.get("metadata") or {}
    return dict(meta) if options.direct else metadata_rules.decoded(meta)


def _decode_error(served: Served, obj: Object) -> str:
    """Return why an object does not fit the Go type of its kind, or an empty string. Each verb reports it differently."""
    try:
        if served.built_in:
            served.built_in.decode(encoding.copy(obj))
    except DecodeError as error:
        return str(error)
    return ""


def _metadata_after_status(served: Served, before: Object, obj: Mapping[str, Any], options: WriteOptions) -> Object:
    """Return the metadata after a write to the status, which most built-in kinds let change labels and annotations."""
    meta = dict(before["metadata"])
    if served.built_in is None:
        return meta
    written = _metadata(obj, options)
    for name in ("annotations", "finalizers", *(() if served.resource.plural == "deployments" else ("labels",))):
        meta.pop(name, None)
        meta |= {name: written[name]} if written.get(name) else {}
    return meta


def _metadata_errors(served: Served, meta: Mapping[str, Any], options: WriteOptions) -> list[Cause]:
    rules, name = served.built_in or BuiltIn(finalizers_need_domain=False), str(meta.get("name", ""))
    causes = [metadata_rules.invalid("name", name, error) for error in rules.names.errors(name)]
    if metadata_rules.type_error(meta):
        return causes  # only a test's direct write gets here with wrong types, and it may store them
    if prefix := meta.get("generateName"):
        whole = re.sub(r".-$", "a", prefix)
        causes += [metadata_rules.invalid("generateName", prefix, error) for error in rules.names.errors(whole)]
    causes += metadata_rules.malformed(meta)
    if not options.direct:
        causes += metadata_rules.for_clients(meta, finalizers_need_domain=rules.finalizers_need_domain)
    return causes


def _spec(obj: Object) -> Object:
    return {name: value for name, value in obj.items() if name not in _NOT_SPEC}


def _managed_fields(before: Object, new: Object, options: WriteOptions) -> list[Object]:
    """Choose the `managedFields` from which an update starts.

    `[{}]` in the body clears them. Other entries in the body replace the old ones, unless they are malformed or the
    write is to a subresource.
    """
    given = new["metadata"].get("managedFields")
    if given == [{}]:
        return []
    if options.subresource or not given or not all("operation" in entry for entry in given):
        return before["metadata"].get("managedFields") or []
    return list(given)


def _content(served: Served, obj: Object) -> Object:
    """Normalize an object for comparison. A write is a no-op if the old and the new object are equal in this form."""
    meta = {
        name: value
        for name, value in obj["metadata"].items()
        if name != "resourceVersion" and value not in ([], {}, None)
    }
    meta["managedFields"] = sorted(
        encoding.encode(entry | {"time": None}, sort=True) for entry in meta.get("managedFields", ())
    )
    rest = obj if served.built_in is None else encoding.without_empty_maps(obj)
    return {**rest, "metadata": meta, "kind": None, "apiVersion": None}
