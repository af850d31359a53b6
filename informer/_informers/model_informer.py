"""`ModelInformer`: an informer that caches each object together with its model instance, and gives
users the instance.
"""

from collections.abc import Callable, Iterable
from datetime import timedelta
from typing import Any

from informer._cache.instances import InstanceLister, InstanceQueue, instance_of
from informer._cache.lister import Index
from informer._core.arguments import is_asynchronous
from informer._informers.options import InformerOptions
from informer._informers.scope import PerNamespace
from informer._informers.shared_informer import SharedInformer
from informer._listerwatcher.protocol import ListerWatcher
from informer._models.read.reader import Reader


class ModelInformer(SharedInformer[Any]):
    """The informer that `factory.informer(model=...)` returns.

    Its lister and handlers deliver model instances. Controllers get the underlying objects through `stored` and
    `add_stored_handler`, as with any informer.
    """

    def __init__(
        self, source: ListerWatcher[Any] | PerNamespace[Any], reader: Reader[Any], options: InformerOptions
    ) -> None:
        super().__init__(source, options=options)
        runtime = self._runtime
        runtime.reader = reader
        runtime.lister = InstanceLister(
            self.resource, runtime.caches, runtime.origin.namespace, runtime.group, runtime.origin.server
        )
        runtime.queue_type = InstanceQueue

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
