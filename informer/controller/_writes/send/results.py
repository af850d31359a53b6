"""What is remembered about a write, for the other reconciles of the `Manager`."""

from typing import NamedTuple

from attrs import frozen

from informer._core.objects import KubeObject
from informer._core.resource import Resource
from informer._core.versions import is_older
from informer.controller._writes.managed_fields import Path

type ObjectId = tuple[str, str, str]
"""The API group, plural and key of an object. It has no API version, because all versions show the same object."""


def object_id(resource: Resource, key: str) -> ObjectId:
    """Return the identity of an object across API versions."""
    return resource.group, resource.plural, key


class LastWrite(NamedTuple):
    """The last write of this process to an object.

    Attributes:
        uid: The uid of the object. Empty if the outcome of the write is unknown.
        version: The resourceVersion in the response. Empty after a deletion, and if the outcome is unknown.
    """

    uid: str = ""
    version: str = ""

    def is_visible_in(self, state: KubeObject) -> bool:
        """Return whether a state of the object is the result of this write, or is newer."""
        return self.version == state.resource_version or is_older(self.version, state.resource_version)


@frozen
class AppliedPart:
    """The fields that one controller applies to an object. See `ownership/parts.py`.

    Attributes:
        controller: The name of the controller.
        key: The key that the controller reconciles when it makes the apply.
        fields: The paths of the fields.
    """

    controller: str
    key: str
    fields: frozenset[Path]


@frozen
class Write:
    """One completed write, which the caches will see a little later.

    Attributes:
        resource: The resource that was written.
        key: The key of the object.
        uid: The uid of the object.
        version: The resourceVersion in the response.
        object: The object in the response. None for a deletion.
        is_noop: The write changed nothing, so `version` comes from an earlier write, perhaps by another client.
    """

    resource: Resource
    key: str
    uid: str
    version: str
    object: KubeObject | None
    is_noop: bool = False

    @property
    def removed(self) -> bool:
        """Whether this write removed the last finalizer of a terminating object, so that the object was deleted."""
        if self.object is None:
            return False
        metadata = self.object.metadata
        if metadata.deletion_timestamp is None or metadata.finalizers:
            return False
        return not self.object["metadata"].get("deletionGracePeriodSeconds")  # a pod stays for its grace period

    @property
    def states(self) -> set[tuple[str, str]]:
        """The uid and version of each watch event that this write causes. A DELETED event has an empty version."""
        if self.is_noop:
            return set()
        states = {(self.uid, self.version)}
        if self.object is None:
            states.add((self.uid, ""))
        return states
