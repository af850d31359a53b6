"""Prometheus metrics of controllers. No label names an object."""

from __future__ import annotations

import weakref
from collections.abc import Callable, Iterator
from functools import cache, partial
from typing import TYPE_CHECKING, Any, Protocol

from attrs import define, field

if TYPE_CHECKING:
    from prometheus_client import CollectorRegistry

RESULTS = ("success", "requeue", "error", "timeout", "terminal")
_BUCKETS = (0.005, 0.025, 0.1, 0.25, 1.0, 2.5, 10.0, 30.0, 120.0, 600.0)
"""In seconds. The usual ones end at 10 s, and a run may take 120 s."""
_GAUGES = (
    ("informer_queue_depth", "Keys that wait for a worker.", "queue_depth"),
    ("informer_workers", "How many runs there may be at a time.", "workers"),
    ("informer_workers_active", "Runs under way.", "active"),
    ("informer_longest_run_seconds", "Age of the oldest run under way.", "longest_run"),
)


class Observed(Protocol):
    """The state that the gauges show at each scrape."""

    name: str

    @property
    def queue_depth(self) -> int: ...
    @property
    def workers(self) -> int: ...
    @property
    def active(self) -> int: ...
    @property
    def longest_run(self) -> float: ...


@define(eq=False)
class _Families:
    """The metrics of all controllers on one registry, which refuses the same name twice."""

    reconciles: Any
    run_seconds: Any
    queue_seconds: Any
    unseen_write_seconds: Any
    leader: Any
    writes: Any
    controllers: list[Observed] = field(factory=list)

    def describe(self) -> list[Any]:
        """Nothing is known before the first scrape."""
        return []

    def collect(self) -> Iterator[Any]:
        """The gauges."""
        from prometheus_client.core import GaugeMetricFamily  # noqa: PLC0415 - only with a registry

        named: dict[str, list[Observed]] = {}  # several, if managers of one process have controllers of the same name
        for controller in [*self.controllers]:
            named.setdefault(controller.name, []).append(controller)
        for metric, text, attribute in _GAUGES:
            family = GaugeMetricFamily(metric, text, labels=["controller"])
            for name, controllers in named.items():
                values = [float(getattr(controller, attribute)) for controller in controllers]
                family.add_metric([name], max(values) if attribute == "longest_run" else sum(values))
            yield family


_known: weakref.WeakKeyDictionary[CollectorRegistry, _Families] = weakref.WeakKeyDictionary()


class ControllerMetrics:
    """Counts what one controller does; without a registry, nothing."""

    def __init__(self, registry: CollectorRegistry | None, name: str) -> None:
        self._name = name
        self._families = families_of(registry) if registry is not None else None
        # Looked up once: `labels` takes longer than counting. Results are 0 from the start, or an alert would not see the first
        # failure as an increase.
        self._results = {result: self._families.reconciles.labels(name, result) for result in RESULTS if self._families}
        self._histograms: dict[Any, Any] = {}

    def observe(self, controller: Observed) -> None:
        """Read the gauges from this controller until `forget`."""
        if self._families is not None:
            self._families.controllers.append(controller)

    def forget(self, controller: Observed) -> None:
        """It has ended."""
        if self._families is not None:
            self._families.controllers.remove(controller)

    def queued(self, seconds: float) -> None:
        """A key has waited so long for a worker."""
        if self._families is not None:
            self._observe(self._families.queue_seconds, seconds)

    def finished(self, result: str, seconds: float) -> None:
        """A run has ended."""
        if self._families is not None:
            self._results[result].inc()
            self._observe(self._families.run_seconds, seconds)

    def unseen(self, seconds: float) -> None:
        """It took so long until the caches had seen the writes of a run."""
        if self._families is not None:
            self._observe(self._families.unseen_write_seconds, seconds)

    def _observe(self, family: Any, seconds: float) -> None:
        if family not in self._histograms:
            self._histograms[family] = family.labels(self._name)
        self._histograms[family].observe(seconds)


def count_leader(registry: CollectorRegistry | None, name: str, change: int) -> None:
    """Publish that so many more managers of this name lead; one process may have several, as for two clusters."""
    if registry is not None:
        families_of(registry).leader.labels(name).inc(change)


def write_counter(registry: CollectorRegistry, name: str) -> Callable[[object, str, str], None]:
    """Return a function that counts one write of a `Manager` by resource, verb and outcome."""
    series = cache(partial(families_of(registry).writes.labels, name))  # `labels` takes longer than counting.

    def count(resource: object, verb: str, outcome: str) -> None:
        series(resource, verb, outcome).inc()

    return count


def families_of(registry: CollectorRegistry) -> _Families:
    """The metrics on a registry, made when they are asked for first."""
    from prometheus_client import Counter, Gauge, Histogram  # noqa: PLC0415 - only with a registry

    families = _known.get(registry)
    if families is None:
        label = ["controller"]
        families = _known[registry] = _Families(
            Counter("informer_reconcile", "Runs by result.", [*label, "result"], registry=registry),
            Histogram("informer_reconcile_seconds", "How long runs take.", label, registry=registry, buckets=_BUCKETS),
            Histogram(
                "informer_queue_seconds", "How long keys wait for a worker.", label, registry=registry, buckets=_BUCKETS
            ),
            Histogram(
                "informer_unseen_write_seconds",
                "How long it takes until the caches have seen the writes of a run.",
                label,
                registry=registry,
            ),
            Gauge("informer_leader", "1 while this process leads.", ["manager"], registry=registry),
            Counter(
                "informer_writes", "Writes by outcome.", ["manager", "resource", "verb", "outcome"], registry=registry
            ),
        )
        registry.register(families)
    return families
