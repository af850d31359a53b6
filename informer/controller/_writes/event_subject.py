"""Find the object that an Event is about, if the caller has only an instance of its model."""

from attrs import Factory, define

from informer._core.invalid.quarantined import QuarantinedObject
from informer._core.objects import KubeObject
from informer._core.resource import Resource
from informer._models.read.reader import ModelledObject
from informer.controller._writes.states.reads import Reads


@define
class Subjects:
    """Maps the instances that one reconcile has read back to their objects.

    A model need not declare `metadata`, so an instance is found by its identity.
    """

    _reads: Reads
    _by_instance: dict[int, ModelledObject] = Factory(dict)

    def find(self, resource: Resource, value: object) -> KubeObject | QuarantinedObject:
        """Return the object for a value that a lister has returned.

        Raises:
            TypeError: The value does not identify an object.
        """
        if isinstance(value, KubeObject | QuarantinedObject):
            if bool(value.namespace) != resource.namespaced:
                raise TypeError(f"about= must have an object of {resource}, but {value.key} has another scope")
            return value
        found = _from_metadata(resource, value) or self._from_reads(resource, value)
        if found is None:
            raise TypeError(
                f"about= must have an object that this reconcile has read from a lister of {resource}, or one whose"
                f" metadata has its name, namespace and uid, but this {type(value).__name__} is neither"
            )
        return found

    def _from_reads(self, resource: Resource, instance: object) -> KubeObject | None:
        if id(instance) not in self._by_instance:
            states = self._reads.all_states(resource)
            self._by_instance |= {id(state.instance): state for state in states if isinstance(state, ModelledObject)}
        return self._by_instance.get(id(instance))


def _from_metadata(resource: Resource, value: object) -> KubeObject | None:
    """Return a stand-in with the identity that a value declares, or None if that identity is incomplete."""
    metadata = _field(value, "metadata")
    name, namespace, uid = (_field(metadata, field) or "" for field in ("name", "namespace", "uid"))
    if not (isinstance(name, str) and isinstance(namespace, str) and isinstance(uid, str)):
        return None
    if not name or not uid or (resource.namespaced and not namespace):
        return None
    return KubeObject(b"{}", name, namespace, uid)


def _field(value: object, name: str) -> object:
    return value.get(name) if isinstance(value, dict) else getattr(value, name, None)
