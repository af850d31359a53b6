"""The arguments of an apply, checked and turned into what they mean."""

from __future__ import annotations

from base64 import b64encode
from collections.abc import Iterable, Mapping
from enum import Enum, auto
from typing import Any, Self

from attrs import frozen

from informer.controller.names import name_set
from informer.controller.writes.encoder import Body
from informer.controller.writes.history import Target
from informer.controller.writes.managed_fields import manager_name
from informer.controller.writes.merge_patch import encode
from informer.controller.writes.owner_references import references_of, require_namespace_of_owner
from informer.controller.writes.run_writer import RunWriter
from informer.core.resource import Resource


class Claim(Enum):
    """How much of an object an apply asks for."""

    CONTROLLER = auto()
    """The run's object becomes its controlling owner."""
    GIVEN_OWNERS = auto()
    """It gets the owners that the body names."""
    AUTHOR = auto()
    """It gets no owner, but it must be the operator's own work."""
    FIELDS = auto()
    """Only the fields of the body, in an object of anybody's."""
    NOTHING = auto()
    """A share is taken back. That creates no object."""

    @property
    def is_to_the_object(self) -> bool:
        """True when it matters whose the object is."""
        return self not in {Claim.FIELDS, Claim.NOTHING}


@frozen
class Wanted:
    """The state that an apply is to bring about.

    Attributes:
        resource: The resource of the object.
        key: Its key.
        body: As JSON's types, with the namespace and without `stringData`.
        claim: How much of the object it asks for.
        adopt: The author's answer to whether an object that others have made is taken over; None without one.
        manager: The field manager.
        others: The field managers whose fields are taken.
        preconditions: The uid and the version that the author has put into the body.
        digest: A hash of the call.
    """

    resource: Resource
    key: str
    body: Mapping[str, Any]
    claim: Claim
    adopt: bool | None
    manager: str
    others: frozenset[str]
    preconditions: Mapping[str, Any]
    digest: int

    @classmethod
    def of(
        cls,
        run: RunWriter,
        resource: Resource,
        given: Body,
        *,
        owned: bool = True,
        adopt: bool | None = None,
        shared: bool = False,
        take_fields_of: Iterable[str] = (),
    ) -> Self:
        """Read the arguments of `Context.apply`."""
        others = name_set("take_fields_of", take_fields_of) if take_fields_of else frozenset()
        if shared and others:
            raise ValueError(
                "take_fields_of in a share would remove the other objects' shares. Once all are applied,"
                " pass it to an apply with owned=False and nothing but the name"
            )
        body = run.plain(resource, given, applies=True)
        metadata = body.get("metadata") or {}
        if not metadata.get("name"):
            raise ValueError(f"an object to apply needs metadata.name; this {resource} has none")
        key = run.key_of(resource, metadata["name"], metadata.get("namespace") or "")
        if resource.namespaced:
            metadata["namespace"] = key.rpartition("/")[0]
        body = _without_string_data(resource, body)
        # An object that owned itself would wait for itself in a foreground deletion.
        if owned and not shared and run.own and "ownerReferences" not in metadata and not run.is_own(resource, key):
            require_namespace_of_owner(resource, key, run.key)
            claim = Claim.CONTROLLER
        elif references_of(body):
            claim = Claim.GIVEN_OWNERS
        elif _is_only_a_name(body):
            claim = Claim.NOTHING if shared else Claim.FIELDS
        else:
            claim = Claim.AUTHOR if adopt is False else Claim.FIELDS
        share = (run.controller, run.key) if run.own else (run.controller,)
        manager = manager_name(run.writer.name, *share) if shared else run.writer.name
        preconditions = {name: metadata[name] for name in ("uid", "resourceVersion") if metadata.get(name)}
        digest = hash((encode(body), claim is Claim.CONTROLLER, others))
        return cls(resource, key, body, claim, adopt, manager, others, preconditions, digest)

    @property
    def target(self) -> Target:
        """Under which a history knows this write."""
        return self.resource, self.key, self.manager

    @property
    def is_guarded(self) -> bool:
        """True when the write depends on whose object or fields it meets, and so carries the version that was checked."""
        return self.claim.is_to_the_object or bool(self.others)


def _is_only_a_name(body: Mapping[str, Any]) -> bool:
    return body.keys() <= {"apiVersion", "kind", "metadata"} and body["metadata"].keys() <= {"name", "namespace"}


def _without_string_data(resource: Resource, body: dict[str, Any]) -> dict[str, Any]:
    """Move the `stringData` of a Secret into `data`. The server does too, but then notes no manager for those keys."""
    if (resource.group, resource.plural) != ("", "secrets"):
        return body
    for name, text in (body.pop("stringData", None) or {}).items():
        if not isinstance(text, str | None):
            raise TypeError(f"stringData[{name!r}] of a Secret must be a string, not {type(text).__name__}")
        body["data"] = {**(body.get("data") or {}), name: b64encode((text or "").encode()).decode()}
    return body
