"""A garbage collector for the fake server, by the rules of the one in kube-controller-manager."""

from collections.abc import Iterator
from typing import Any

from informer import Resource
from informer.testing import FakeApiServer


class Collector:
    """Works only when a test says so, one write at a time.

    Attributes:
        deleted: The objects that it has deleted.
    """

    def __init__(self, server: FakeApiServer, *resources: Resource) -> None:
        server.finish_deletions = False
        self._server = server
        self._resources = {one.kind: one for one in resources}
        self.deleted: list[dict[str, Any]] = []

    def settle(self) -> None:
        while self.step():
            pass

    def step(self) -> bool:
        """Make one write; False if there is nothing to do."""
        return any(True for _ in self._writes())

    def _writes(self) -> Iterator[None]:
        objects = [obj for resource in self._resources.values() for obj in self._server.objects(resource)]
        by_name = {(obj["kind"], obj["metadata"].get("namespace"), obj["metadata"]["name"]): obj for obj in objects}
        for obj in objects:
            metadata, references = obj["metadata"], _references(obj)
            states = []
            for one in references:
                namespace = metadata.get("namespace") if self._resources[one["kind"]].namespaced else None
                owner = by_name.get((one["kind"], namespace, one["name"]))
                states.append(_cascade(owner) if owner and owner["metadata"]["uid"] == one["uid"] else "absent")
            if "orphan" in states or ("" in states and any(states)):
                yield self._patch(
                    obj, ownerReferences=[one for one, state in zip(references, states, strict=True) if not state]
                )
            elif any(states) and "deletionTimestamp" not in metadata:
                self.deleted.append(obj)
                yield self._server.delete(
                    self._resources[obj["kind"]], metadata["name"], namespace=metadata.get("namespace")
                )
        blocked = {one["uid"] for obj in objects for one in _references(obj) if one.get("blockOwnerDeletion")}
        for obj in objects:
            if (cascade := _cascade(obj)) and obj["metadata"]["uid"] not in blocked:
                yield self._patch(obj, finalizers=[one for one in obj["metadata"]["finalizers"] if one != cascade])

    def _patch(self, obj: Any, **metadata: Any) -> None:
        name, namespace = obj["metadata"]["name"], obj["metadata"].get("namespace")
        self._server.patch(self._resources[obj["kind"]], name, {"metadata": metadata}, namespace=namespace)


def _references(obj: Any) -> list[Any]:
    return obj["metadata"].get("ownerReferences", [])


def _cascade(obj: Any) -> str:
    finalizers = obj["metadata"].get("finalizers", ()) if "deletionTimestamp" in obj["metadata"] else ()
    return next((one for one in finalizers if one in {"orphan", "foregroundDeletion"}), "")
