"""The singleton: a controller with one key and no object, for work that concerns the whole cluster."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from typing import Self

from attrs import evolve

from eviction import Requeue
from informer._informers.shared_informer import SharedInformer
from informer.controller._controllers.runner import Runner, Work, checked_result
from informer.controller._controllers.triggers import require_all_objects
from informer.controller._queue.urgent_queue import UrgentQueue
from informer.controller._queue.workqueue import Backoff, WorkItem
from informer.controller._reconcile.context import Context
from informer.controller._reporting.metrics import ControllerMetrics
from informer.controller._writes.send.writer import Writer

type Pass = Callable[[Context], Awaitable[Requeue | None]]


class Singleton:
    """A reconcile function for the whole cluster, which is not tied to any object.

    Create a singleton with `Manager.singleton`, and use its methods to choose what triggers it.
    """

    def __init__(self, runner: SingletonRunner) -> None:
        self._runner = runner

    def __repr__(self) -> str:
        return f"Singleton({self.name!r})"

    @property
    def name(self) -> str:
        """The singleton's name in logs and metrics. It is also the `key` of its `Context`."""
        return self._runner.name

    def watches[T](self, informer: SharedInformer[T], /, *, changed: Callable[[T], object] | None = None) -> Self:
        """Trigger a reconcile whenever an informer's object is created, changed, deleted or quarantined.

        Args:
            informer: The informer to watch.
            changed: If given, an update only counts if this function returns different values for the old and new
                object. A resync, and the update that sets `deletionTimestamp`, always count.

        Returns:
            This singleton, so that calls can be chained.

        Raises:
            ValueError: The informer has a shard.
        """
        require_all_objects(informer)
        self._runner.listen(informer, changed)
        return self

    def add(self) -> None:
        """Trigger a reconcile, for example after an event outside the cluster. Do nothing unless this process is the
        leader.
        """
        self._runner.add(self.name)


class SingletonRunner(Runner):
    """The worker loop behind a `Singleton`. Its only key is the singleton's name."""

    def __init__(
        self,
        function: Pass,
        *,
        name: str,
        timeout: float,
        backoff: Backoff,
        metrics: ControllerMetrics,
        fight_backoff: bool,
    ) -> None:
        super().__init__(
            None, name=name, workers=1, timeout=timeout, backoff=backoff, metrics=metrics, fight_backoff=fight_backoff
        )
        self._function = function

    def listen[T](self, informer: SharedInformer[T], changed: Callable[[T], object] | None) -> None:
        """Trigger a reconcile for each change to an informer's objects."""
        if informer.resource.sensitive:
            self._reporter = evolve(self._reporter, sensitive=True)
        self._triggers.listen(informer, lambda _obj: [self.name], changed, reads_withheld=True)

    def _all_keys(self) -> Iterable[str]:
        return [self.name]

    def _begin(self, queue: UrgentQueue, item: WorkItem[str], writer: Writer, free: asyncio.Semaphore) -> Work | None:
        return None if self._postpone(queue, item, None) else self._work(queue, item, None, writer, free)

    async def _call(self, context: Context, _writes: object) -> Requeue | None:
        self._rate_limit.start(self.name)
        return await checked_result(self._function(context), self._function)
