"""Remember what a reconcile has changed in each object, so that its own changes are not taken for another client's."""

from collections.abc import Mapping, Sequence
from typing import Any

from attrs import define

from informer._codec.json_patch import Operation
from informer._core.objects import KubeObject
from informer._core.resource import Resource
from informer._core.versions import is_older
from informer.controller._writes.managed_fields import is_partial
from informer.controller._writes.noop.merge_patch import targeted_values


@define(eq=False, repr=False)  # Error trackers record the repr, and `fields` may hold a Secret's values.
class OwnChange:
    """One attempt to write an object.

    Attributes:
        fields: The written fields, in the shape of the object.
        base: The state that the attempt was planned against, if there was one.
        may_be_decoded: An informer's `decode` may have left fields out of `base`.
        has_precondition: The server accepts the attempt only if `base` is still the stored state.
        apply_manager: The field manager of a server-side apply. Empty for any other write.
        operations: The operations of a JSON Patch. If `base` cannot predict their result, `fields` has no values.
        after: The response. None until there is one, and if the attempt has failed.
        seen: For a JSON Patch, the last whole state that the caller had received, to which its operations refer.
    """

    fields: Mapping[str, Any]
    base: KubeObject | None
    may_be_decoded: bool
    has_precondition: bool
    apply_manager: str
    operations: Sequence[Operation]
    after: KubeObject | None = None
    seen: KubeObject | None = None

    @property
    def whole_base(self) -> KubeObject | None:
        """The base, unless it may lack fields."""
        return None if self.base is None or self.may_be_decoded or is_partial(self.base) else self.base

    def has_changed_spec(self) -> bool:
        """Return whether a written field outside `metadata` and `status` has another value than before."""
        if self.base is None or self.after is None:
            return False
        spec = {name: value for name, value in self.fields.items() if name not in {"metadata", "status"}}
        return bool(targeted_values(self.base.to_dict(), spec) != targeted_values(self.after.to_dict(), spec))


class OwnChanges:
    """The write attempts of one reconcile."""

    def __init__(self) -> None:
        self._by_object: dict[tuple[Resource, str], list[OwnChange]] = {}

    def add(self, resource: Resource, key: str, change: OwnChange) -> None:
        """Note an attempt that is about to be sent."""
        self._by_object.setdefault((resource, key), []).append(change)

    def remove(self, resource: Resource, key: str, change: OwnChange) -> None:
        """Forget an attempt that the server has rejected."""
        self._by_object[resource, key].remove(change)

    def of(self, resource: Resource, key: str) -> Sequence[OwnChange]:
        """Return the attempts to write an object, oldest first."""
        return self._by_object.get((resource, key), ())

    def since(self, resource: Resource, state: KubeObject) -> list[OwnChange]:
        """Return the attempts that may have been stored after a state, oldest first."""
        return [change for change in self.of(resource, state.key) if _may_follow(change, state)]

    def last_version(self, resource: Resource, state: KubeObject) -> str:
        """Return the resourceVersion that our writes have led to from a state, with no known write by anyone else."""
        version = state.resource_version
        for change in self.of(resource, state.key):
            if change.base and change.after and change.base.resource_version == version:
                version = change.after.resource_version
        return version

    def last_generation(self, resource: Resource, state: KubeObject) -> int:
        """Return the generation that our own changes to the spec have led to from a state."""
        generation = state.metadata.generation
        for change in self.of(resource, state.key):
            generations = [one.metadata.generation for one in (change.base, change.after) if one]
            if generations == [generation, generation + 1] and change.has_changed_spec():
                generation += 1
        return generation


def _may_follow(change: OwnChange, state: KubeObject) -> bool:
    """Return whether an attempt may have been stored after a state."""
    if change.after is None:
        return True
    version = change.after.resource_version
    return version != state.resource_version and not is_older(version, state.resource_version)
