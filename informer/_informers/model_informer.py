"""`ModelInformer`: an informer that caches each object together with its model instance, and gives
users the instance.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from datetime import timedelta
from typing import Any

from informer._cache.delta_queue import DeltaQueue
from informer._cache.lister import NO_DEFAULT, Index, Lister
from informer._cache.state import Delta
from informer._core.changes import Added, Change, Quarantined, Removed, Updated
from informer._core.functions import is_asynchronous
from informer._informers.options import InformerOptions
from informer._informers.scope import PerNamespace
from informer._informers.shared_informer import SharedInformer
from informer._listerwatcher.protocol import ListerWatcher
from informer._models.reader import ModelledObject, Reader


def instance_of(stored: Any) -> Any:
    """Return the user's view of a cached value: its model instance if it has one, and otherwise the value itself."""
    return stored.instance if type(stored) is ModelledObject else stored


class ModelInformer(SharedInformer[Any]):
    """The informer that `factory.informer(model=...)` returns.

    Its lister and handlers deliver model instances. Controllers get the underlying objects through `stored` and
    `add_stored_handler`, as with any informer.
    """

    def __init__(
        self, source: ListerWatcher[Any] | PerNamespace[Any], reader: Reader[Any], options: InformerOptions
    ) -> None:
        super().__init__(source, options=options)
        self._reader = reader
        self._lister = _Instances(self.resource, self._caches, self._origin.namespace, self._group)
        self._queue_type = _InstanceQueue

    def add_index(self, name: str, values: Callable[[Any], Iterable[str]], /) -> Index[Any]:
        """Add an index whose function receives model instances; see `SharedInformer.add_index`."""
        return super().add_index(name, _of_instance(values))

    async def wait_until(
        self,
        key: str,
        predicate: Callable[[Any], object],
        *,
        timeout: float | timedelta | None = None,  # noqa: ASYNC109 - part of the error's text
    ) -> Any:
        """Wait until `predicate` is true of a model instance, and return the instance; see
        `SharedInformer.wait_until`.
        """
        return instance_of(await super().wait_until(key, _of_instance(predicate), timeout=timeout))


def _of_instance(function: Callable[[Any], Any]) -> Callable[[Any], Any]:
    if is_asynchronous(function):  # left unwrapped, so that SharedInformer recognizes and rejects it
        return function
    return lambda stored: function(instance_of(stored))


class _Instances(Lister[Any]):
    def get(self, name: str, default: Any = NO_DEFAULT, *, namespace: str = "") -> Any:
        return instance_of(super().get(name, default, namespace=namespace))

    def last_valid(self, key: str, /) -> Any:
        return instance_of(super().last_valid(key))

    def list(self, **selection: Any) -> Sequence[Any]:
        return [stored.instance for stored in super().list(**selection)]

    def by_index(self, index: str, value: str, /, *, require_complete: bool = False) -> Sequence[Any]:
        return [stored.instance for stored in super().by_index(index, value, require_complete=require_complete)]

    def _objects(self) -> dict[str, Any]:
        return {key: stored.instance for key, stored in super()._objects().items()}


class _InstanceQueue(DeltaQueue[Any]):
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
