"""Validate the arguments of an apply, and derive its field manager and ownership mode from them."""

from base64 import b64encode
from collections.abc import Iterable, Mapping
from enum import Enum, auto
from typing import Any, Self

from attrs import frozen

from informer._codec.json_equality import canonical_json
from informer._core.arguments import require_instance, require_optional_bool
from informer._core.resource import Resource
from informer.controller._names import name_set
from informer.controller._writes.encode.body import encode_object, locate
from informer.controller._writes.encode.json_values import Body
from informer.controller._writes.ownership.owner_references import references_of, should_be_owned
from informer.controller._writes.ownership.provenance import contributor_name
from informer.controller._writes.reconcile_writer import ReconcileWriter


class OwnershipMode(Enum):
    """What an apply claims: the whole object, or only some of its fields."""

    CONTROLLER = auto()
    """The reconciled object becomes the controller of the object."""
    GIVEN_OWNERS = auto()
    """The object gets the owner references in the body."""
    UNOWNED = auto()
    """The object gets no owner reference, but it must be the operator's own."""
    FIELDS_ONLY = auto()
    """The apply may write the object whoever it belongs to, because of `adopt=True` or because it is being reconciled."""
    CONTRIBUTION = auto()
    """The default of `shared=True`. The apply adds its fields to any object, but takes fields only in our own."""
    NAME_ONLY = auto()
    """The body has only a name. An existing object may belong to anyone, but a new one is ours."""
    RELEASE = auto()
    """The apply gives up all fields that were applied with `shared=True`. It must not create the object."""

    @property
    def claims_object(self) -> bool:
        """Whether the apply must check whom an existing object belongs to."""
        return self in {OwnershipMode.CONTROLLER, OwnershipMode.GIVEN_OWNERS, OwnershipMode.UNOWNED}


@frozen
class ApplySpec:
    """The validated arguments of one apply.

    Attributes:
        resource: The resource of the object.
        key: The key of the object.
        body: The encoded body, with the namespace filled in and a Secret's `stringData` moved into `data`.
        mode: What the apply claims.
        is_reconciled: Whether the object is the one being reconciled.
        adopt: Whether the caller has passed `adopt=True`.
        shared: Whether the field manager is that of the reconciled object.
        manager: The field manager.
        take_from: The field managers that were named in `take_fields_of`.
        preconditions: The uid and resourceVersion that the caller put into the body, if any.
        digest: A hash of the arguments that affect the result.
    """

    resource: Resource
    key: str
    body: Mapping[str, Any]
    mode: OwnershipMode
    is_reconciled: bool
    adopt: bool
    shared: bool
    manager: str
    take_from: frozenset[str]
    preconditions: Mapping[str, Any]
    digest: int

    @classmethod
    def of(
        cls,
        reconcile: ReconcileWriter,
        resource: Resource,
        given: Body,
        *,
        owned: bool = True,
        adopt: bool | None = None,
        shared: bool = False,
        take_fields_of: Iterable[str] = (),
    ) -> Self:
        """Encode the body and validate the other arguments of `Context.apply`."""
        require_optional_bool("adopt", adopt)
        take_from = name_set("take_fields_of", take_fields_of) if take_fields_of else frozenset()
        if shared and take_from:
            raise ValueError(
                "take_fields_of cannot be combined with shared=True, because it would remove the fields that are"
                " applied for other objects. After all of them have been applied, pass take_fields_of to a separate"
                " apply with owned=False and a body that has only the name"
            )
        body = encode_object(reconcile, resource, given)
        metadata = body.get("metadata") or {}
        _require_name(resource, metadata)
        key = locate(reconcile, resource, metadata)
        if (resource.group, resource.plural) == ("", "secrets"):
            _move_string_data(body)

        is_reconciled = reconcile.is_reconciled(resource, key)
        if owned and not shared and should_be_owned(reconcile, resource, key, metadata):
            mode = OwnershipMode.CONTROLLER
        else:
            mode = _mode_without_controller(body, adopt=adopt, shared=shared, is_reconciled=is_reconciled)
        manager = contributor_name(reconcile) if shared else reconcile.writer.name
        preconditions = {name: metadata[name] for name in ("uid", "resourceVersion") if metadata.get(name)}
        digest = hash((canonical_json(body), mode is OwnershipMode.CONTROLLER, take_from))
        return cls(
            resource,
            key,
            body,
            mode,
            is_reconciled,
            adopt is True,
            bool(shared),
            manager,
            take_from,
            preconditions,
            digest,
        )

    @property
    def is_name_only(self) -> bool:
        """Whether the apply sets no field, not even an owner reference."""
        return self.mode is not OwnershipMode.CONTROLLER and _has_only_a_name(self.body)

    @property
    def is_part(self) -> bool:
        """Whether the apply has the operator's main field manager, although it does not describe a whole object."""
        return not self.shared and (self.is_reconciled or self.body.keys() <= {"apiVersion", "kind", "metadata"})

    @property
    def sets_owner(self) -> bool:
        """Whether the apply sets an owner reference under a field manager that all reconciles have."""
        return not self.shared and self.mode in {OwnershipMode.CONTROLLER, OwnershipMode.GIVEN_OWNERS}

    @property
    def wants_no_owner(self) -> bool:
        """Whether the object must outlive the reconciled object. A shared apply says nothing about that."""
        return not self.shared and not self.sets_owner

    @property
    def must_not_create(self) -> bool:
        """Whether the apply is only meant for an object that exists."""
        return self.mode is OwnershipMode.RELEASE or self.is_reconciled

    @property
    def checks_ownership(self) -> bool:
        """Whether the apply is checked against the object's owners or field managers."""
        return self.mode.claims_object or bool(self.take_from)

    @property
    def depends_on_base(self) -> bool:
        """Whether the apply is valid only for the state that it was planned against, and so needs a precondition."""
        return self.checks_ownership or self.mode is OwnershipMode.NAME_ONLY


def _require_name(resource: Resource, metadata: Mapping[str, Any]) -> None:
    if metadata.get("name"):
        return
    text = f"an object to apply needs metadata.name; this {resource} has none"
    if metadata.get("generateName"):
        text += (
            ". For generateName, call context.create(resource, body). If you create the object with another client,"
            " pass the response to context.wrote(resource, response)"
        )
    raise ValueError(text)


def _mode_without_controller(
    body: Mapping[str, Any], *, adopt: bool | None, shared: bool, is_reconciled: bool
) -> OwnershipMode:
    if references_of(body):
        return OwnershipMode.GIVEN_OWNERS  # even if shared, because an owner reference can get the object deleted
    if shared and _has_only_a_name(body):
        return OwnershipMode.RELEASE
    if adopt or is_reconciled:
        return OwnershipMode.FIELDS_ONLY
    if _has_only_a_name(body):
        return OwnershipMode.NAME_ONLY
    return OwnershipMode.CONTRIBUTION if shared and adopt is None else OwnershipMode.UNOWNED


def _has_only_a_name(body: Mapping[str, Any]) -> bool:
    return body.keys() <= {"apiVersion", "kind", "metadata"} and body["metadata"].keys() <= {"name", "namespace"}


def _move_string_data(secret: dict[str, Any]) -> None:
    """Move a Secret's `stringData` into `data`. The server would too, but would record no manager for the keys."""
    strings = secret.pop("stringData", None) or {}
    require_instance("stringData of a Secret", strings, Mapping, "a dict")
    for name, text in strings.items():
        if not isinstance(text, str | None):
            raise TypeError(f"stringData[{name!r}] of a Secret must be a string, not {type(text).__name__}")
        secret["data"] = {**(secret.get("data") or {}), name: b64encode((text or "").encode()).decode()}
