"""The Prometheus metrics of controllers. No label contains an object's name, which keeps the cardinality bounded."""

import os
import weakref
from collections import Counter as Tally
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import cache, partial
from typing import Any, NamedTuple

from attrs import define, field
lazy from prometheus_client import CollectorRegistry, Counter, Gauge, Histogram
lazy from prometheus_client.core import GaugeMetricFamily

RESULTS = ("success", "requeue", "error", "timeout", "terminal")
_BUCKETS = (0.005, 0.025, 0.1, 0.25, 1.0, 2.5, 10.0, 30.0, 120.0, 600.0)
"""The histogram buckets in seconds. Prometheus's default buckets end at 10 s, but a reconcile may take 120 s."""


class Gauges(NamedTuple):
    """The state of a controller at one scrape. Each field is exported with the prefix `informer_`."""

    queue_depth: int
    workers: int
    workers_active: int
    longest_run_seconds: float
    failing_keys: int
    oldest_failure_seconds: float
    oldest_terminating_seconds: float


class TaskGauges(NamedTuple):
    """The fields of `Gauges` that a task of the leader has too."""

    failing_keys: int
    oldest_failure_seconds: float


_GAUGE_HELP = {
    "informer_queue_depth": "The number of objects in the work queue that are waiting for a worker.",
    "informer_workers": "The maximum number of concurrent reconciles.",
    "informer_workers_active": "The number of reconciles in progress.",
    "informer_longest_run_seconds": "How long the oldest reconcile in progress has been running.",
    "informer_failing_keys": "The number of objects and singletons whose last reconcile raised an exception, or that have a part which fails in PassResults.collect.",
    "informer_oldest_failure_seconds": "How long ago the oldest current series of failed reconciles began.",
    "informer_oldest_terminating_seconds": "The time since the deletionTimestamp of the oldest object that the finalizer holds.",
}


@define(eq=False)
class _Families:
    """The metrics that all controllers on one registry share, because a registry rejects duplicate names."""

    reconciles: Any
    run_seconds: Any
    queue_seconds: Any
    unseen_write_seconds: Any
    leader: Any
    writes: Any
    controllers: list[tuple[str, Callable[[], Gauges | TaskGauges]]] = field(factory=list)
    managers: Tally[str] = field(factory=Tally)

    @contextmanager
    def observing(self, name: str, read: Callable[[], Gauges | TaskGauges]) -> Iterator[None]:
        """Include a controller in the gauges during the block. A task counts as a controller with one key."""
        self.controllers.append((name, read))
        try:
            yield
        finally:
            self.controllers.remove((name, read))

    def describe(self) -> list[Any]:
        """Return no descriptions, so that registering this collector does not call `collect`."""
        return []

    def collect(self) -> Iterator[Any]:
        """Yield the gauges with the controllers' current state."""
        # Controllers of different managers in one process may share a name. Their values are combined.
        named: dict[str, list[dict[str, float]]] = {}
        for name, read in [*self.controllers]:
            named.setdefault(name, []).append(read()._asdict())
        for gauge, text in _GAUGE_HELP.items():
            family = GaugeMetricFamily(gauge, text, labels=["controller"])
            field_name = gauge.removeprefix("informer_")
            for name, readings in named.items():
                if values := [reading[field_name] for reading in readings if field_name in reading]:
                    family.add_metric([name], float(max(values) if gauge.endswith("_seconds") else sum(values)))
            yield family


_known: weakref.WeakKeyDictionary[CollectorRegistry, _Families] = weakref.WeakKeyDictionary()


class ControllerMetrics:
    """Records the metrics of one controller."""

    def __init__(self, registry: CollectorRegistry, name: str) -> None:
        self._name = name
        self._families = families_of(registry)
        # Create each result's series now. `labels` is slower than incrementing, and a counter must start at 0, or an
        # alert would not see the first failure as an increase.
        self._results = {result: self._families.reconciles.labels(name, result) for result in RESULTS}
        self._histograms: dict[Any, Any] = {}

    def observing(self, read: Callable[[], Gauges]) -> AbstractContextManager[None]:
        """Include the controller in the gauges during a `with` block."""
        return self._families.observing(self._name, read)

    def queued(self, seconds: float) -> None:
        """Record how long a key waited for a worker."""
        self._observe(self._families.queue_seconds, seconds)

    def finished(self, result: str, seconds: float) -> None:
        """Record the result and duration of a reconcile."""
        self._results[result].inc()
        self._observe(self._families.run_seconds, seconds)

    def unseen(self, seconds: float) -> None:
        """Record how long the caches took to reflect the writes of a reconcile."""
        self._observe(self._families.unseen_write_seconds, seconds)

    def _observe(self, family: Any, seconds: float) -> None:
        if family not in self._histograms:
            self._histograms[family] = family.labels(self._name)
        self._histograms[family].observe(seconds)


@contextmanager
def observing_manager(registry: CollectorRegistry, name: str) -> Iterator[None]:
    """Export the leader gauge until the last manager of this name has stopped. It would then look leaderless for ever."""
    families = families_of(registry)
    families.managers[name] += 1
    families.leader.labels(name)
    try:
        yield
    finally:
        families.managers[name] -= 1
        if not families.managers[name]:
            del families.managers[name]
            if "PROMETHEUS_MULTIPROC_DIR" not in os.environ:  # That mode cannot remove a series, and would warn.
                families.leader.remove(name)


def count_leader(registry: CollectorRegistry, name: str, change: int) -> None:
    """Add `change` to the leader gauge. It is a count, as a process may run a manager of this name for each cluster."""
    families_of(registry).leader.labels(name).inc(change)


def write_counter(registry: CollectorRegistry, name: str) -> Callable[[object, str, str], None]:
    """Return a function that counts one write of a `Manager` by resource, verb and outcome."""
    series = cache(partial(families_of(registry).writes.labels, name))  # `labels` takes longer than counting.

    def count(resource: object, verb: str, outcome: str) -> None:
        series(resource, verb, outcome).inc()

    return count


def families_of(registry: CollectorRegistry) -> _Families:
    """Return a registry's controller metrics, and register them on first use."""
    families = _known.get(registry)
    if families is None:
        label = ["controller"]
        families = _known[registry] = _Families(
            Counter(
                "informer_reconcile",
                "Completed reconciles. result is success, requeue, error, timeout or terminal (an error that is not retried).",
                [*label, "result"],
                registry=registry,
            ),
            Histogram(
                "informer_reconcile_seconds", "The duration of a reconcile.", label, registry=registry, buckets=_BUCKETS
            ),
            Histogram(
                "informer_queue_seconds",
                "How long an object waits in the work queue before a worker reconciles it.",
                label,
                registry=registry,
                buckets=_BUCKETS,
            ),
            Histogram(
                "informer_unseen_write_seconds",
                "How long it takes for the writes of a reconcile to appear in the caches.",
                label,
                registry=registry,
            ),
            Gauge(
                "informer_leader",
                "1 while this process is the leader, and otherwise 0.",
                ["manager"],
                registry=registry,
            ),
            Counter(
                "informer_writes",
                "API writes that reconciles requested. The outcome label is sent if the write succeeded, refused if it failed or timed out, and skipped if it would have changed nothing.",
                ["manager", "resource", "verb", "outcome"],
                registry=registry,
            ),
        )
        registry.register(families)
    return families
