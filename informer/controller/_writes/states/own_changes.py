"""Remember the requests of a reconcile that the server has accepted, with the states before and after each of them."""

from collections.abc import Sequence
from typing import Any

from attrs import frozen

from informer._core.invalid.problems import Path
from informer._core.objects import KubeObject
from informer._core.resource import Resource
from informer._core.versions import is_older
from informer.controller._writes.noop.merge_patch import targeted_values
from informer.controller._writes.send.request import Request


@frozen(repr=False)  # Error trackers record the repr, and `request` may hold a Secret's values.
class OwnChange:
    """One request that has written an object.

    Attributes:
        request: What was sent.
        before: The newest state that was known before the request, if any. Others may have written in between.
        is_before_whole: No informer has left fields out of `before`.
        after: The response.
    """

    request: Request
    before: KubeObject | None
    is_before_whole: bool
    after: KubeObject

    def names(self, path: Path) -> bool:
        """Return whether the request names a field, a part of it or something that contains it."""
        fields: Any = self.request.fields
        for step in path:
            if not isinstance(fields, dict):
                return True
            if step not in fields:
                return False
            fields = fields[step]
        return True

    def has_changed_spec(self) -> bool:
        """Return whether a written field outside `metadata` and `status` has another value than before."""
        assert self.before
        spec = {name: value for name, value in self.request.fields.items() if name not in {"metadata", "status"}}
        return bool(targeted_values(self.before.to_dict(), spec) != targeted_values(self.after.to_dict(), spec))


class OwnChanges:
    """The accepted requests of one reconcile."""

    def __init__(self) -> None:
        self._by_object: dict[tuple[Resource, str], list[OwnChange]] = {}

    def add(self, resource: Resource, change: OwnChange) -> None:
        """Note a request that has got a response."""
        self._by_object.setdefault((resource, change.after.key), []).append(change)

    def of(self, resource: Resource, key: str) -> Sequence[OwnChange]:
        """Return the requests that have written an object, oldest first."""
        return self._by_object.get((resource, key), ())

    def since(self, resource: Resource, state: KubeObject) -> list[OwnChange]:
        """Return the requests that have changed an object after a state, and have returned that object."""
        later: dict[str, OwnChange] = {}
        for change in self.of(resource, state.key):
            version = change.after.resource_version
            if version == state.resource_version or is_older(version, state.resource_version):
                later.clear()
            elif change.after.uid == state.uid and change.request.subresource != "scale":
                later.setdefault(version, change)  # another request with this result was a no-op
        return [*later.values()]

    def last_generation(self, resource: Resource, state: KubeObject) -> int:
        """Return the generation that our own changes to the spec have led to from a state."""
        generation = state.metadata.generation
        for change in self.of(resource, state.key):
            generations = [one.metadata.generation for one in (change.before, change.after) if one]
            if generations == [generation, generation + 1] and change.has_changed_spec():
                generation += 1
        return generation
