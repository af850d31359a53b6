"""The views of a cache whose objects are stored together with their model instances."""

from collections.abc import Iterator, Sequence
from typing import Any, override

from informer._cache.delta_queue import DeltaQueue
from informer._cache.lister import NO_DEFAULT, Lister
from informer._cache.state import Delta
from informer._core.changes import Added, Change, Quarantined, Removed, Updated
from informer._models.read.reader import ModelledObject


def instance_of(stored: Any) -> Any:
    """Return the user's view of a cached value: its model instance if it has one, and otherwise the value itself."""
    return stored.instance if type(stored) is ModelledObject else stored


class InstanceLister(Lister[Any]):
    """A lister that returns model instances."""

    @override
    def get(self, name: str, default: Any = NO_DEFAULT, *, namespace: str = "") -> Any:
        return instance_of(super().get(name, default, namespace=namespace))

    @override
    def last_valid(self, key: str, /) -> Any:
        return instance_of(super().last_valid(key))

    @override
    def list(self, **selection: Any) -> Sequence[Any]:
        return [stored.instance for stored in super().list(**selection)]

    @override
    def by_index(self, index: str, value: str, /, *, require_complete: bool = False) -> Sequence[Any]:
        return [stored.instance for stored in super().by_index(index, value, require_complete=require_complete)]

    @override
    def _objects(self) -> dict[str, Any]:
        return {key: stored.instance for key, stored in super()._objects().items()}


class InstanceQueue(DeltaQueue[Any]):
    """A handler's queue that delivers model instances."""

    @override
    def take(self) -> Iterator[Delta[Any] | None]:
        for delta in super().take():
            yield delta and Delta(delta.key, _with_instances(delta.change), delta.was_withheld)


def _with_instances(change: Change[Any]) -> Change[Any]:
    match change:
        case Updated(old, new, resync):
            return Updated(instance_of(old), instance_of(new), resync)
        case Added(obj, initial):
            return Added(instance_of(obj), initial)
        case Removed(obj, final_state_unknown):
            return Removed(instance_of(obj), final_state_unknown)
        case Quarantined(old, entry):
            return Quarantined(instance_of(old), entry)
