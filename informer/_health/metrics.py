"""The Prometheus metrics of informers, published on a registry that the caller provides.

Labels identify an informer, never an object. prometheus-client is imported only if there is a registry.
"""

import logging
import os
import weakref
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from typing import Any, Protocol

from attrs import define, field
lazy import prometheus_client
lazy from prometheus_client import CollectorRegistry
lazy from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily

from informer._health.status import Health

_log = logging.getLogger("informer.metrics")

served_registries: weakref.WeakSet[CollectorRegistry] = weakref.WeakSet()
"""The registries that a `Manager` has served on its own port, which also works in multiprocess mode."""


class Observed(Protocol):
    """The properties of an informer that the gauges read at each scrape."""

    @property
    def health(self) -> Health:
        """The informer's current health."""
        ...

    @property
    def size(self) -> int:
        """The number of cached objects."""
        ...

    @property
    def backlog(self) -> int:
        """The longest backlog of any handler."""
        ...


class Recorder:
    """The interface for counting an informer's activity.

    This base class is a no-op, for informers without a registry.
    """

    def request(self, verb: str, outcome: str) -> None:
        """Count a finished list or watch request."""

    def event(self, kind: str, count: int = 1) -> None:
        """Count changes that were applied to the store. `kind` is the type of change, such as `added`."""

    def undecodable(self, count: int = 1) -> None:
        """Count received objects that are invalid or have no usable key."""

    def merged(self, count: int) -> None:
        """Count changes that were merged away because a handler's backlog was too long."""

    def close(self) -> None:
        """Remove the informer's metric series, because the informer has stopped."""


# Each gauge's help text, and the function that reads its value from an informer and a snapshot of its health.
_GAUGES: Mapping[str, tuple[str, Callable[[Observed, Health], float]]] = {
    "informer_objects": ("The number of objects in the cache.", lambda informer, _: informer.size),
    "informer_quarantined_objects": (
        "The number of objects that are kept out of the cache because they are invalid.",
        lambda _, health: health.quarantined,
    ),
    "informer_seconds_since_contact": (
        "The number of seconds since the last successful contact with the API server, such as a LIST, a watch event or a bookmark. Several minutes are normal if no object changes.",
        lambda _, health: health.seconds_since_contact,
    ),
    "informer_handler_backlog": (
        "The number of changes that are queued for the slowest event handler.",
        lambda informer, _: informer.backlog,
    ),
    "informer_synced": (
        "1 once the first LIST has been loaded into the cache, and 0 before.",
        lambda _, health: float(health.synced),
    ),
    "informer_live": (
        "1 while the informer has synced and is healthy, and otherwise 0, for example if its requests fail or every object is invalid.",
        lambda _, health: float(health.state == "live"),
    ),
    "informer_installed": (
        "0 while an informer created with optional=True is waiting for its CRD to be installed, and otherwise 1.",
        lambda _, health: float(health.installed),
    ),
}
# Each counter's help text, and the labels that it has in addition to `resource` and `informer`.
_COUNTERS: Mapping[str, tuple[str, tuple[str, ...]]] = {
    "informer_requests": ("Completed LIST and WATCH requests.", ("verb", "outcome")),
    "informer_events": ("Changes that were applied to the cache.", ("type",)),
    "informer_decode_failures": ("How often an invalid object was received, including repeats of the same object.", ()),
    "informer_merged_changes": (
        "Changes that a slow event handler skipped. When its queue is too long, a handler receives only the latest state of each object.",
        (),
    ),
}


@define(eq=False)
class _InformerRecorder(Recorder):
    """Keeps the counters of one informer, and a weak reference to that informer for reading the gauges."""

    informer: weakref.ref[Observed]
    labels: tuple[str, str]
    collector: _Collector
    counts: Counter[tuple[str, tuple[str, ...]]] = field(factory=Counter, init=False)

    def request(self, verb: str, outcome: str) -> None:
        self.counts["informer_requests", (verb, outcome)] += 1

    def event(self, kind: str, count: int = 1) -> None:
        self.counts["informer_events", (kind,)] += count

    def undecodable(self, count: int = 1) -> None:
        self.counts["informer_decode_failures", ()] += count

    def merged(self, count: int) -> None:
        self.counts["informer_merged_changes", ()] += count

    def close(self) -> None:
        if self.collector.recorders.get(self.labels) is self:  # a successor may have the labels by now
            del self.collector.recorders[self.labels]


@define(eq=False)
class _Collector:
    """Collects the series of all informers on one registry. An informer's series exist only while it runs."""

    recorders: dict[tuple[str, str], _InformerRecorder] = field(factory=dict)

    def add(self, informer: Observed, resource: str, name: str) -> _InformerRecorder:
        """Register an informer. If its labels are taken, as with two clusters, append a number: `ns=shop #2`."""
        labels, number = (resource, name), 1
        while (known := self.recorders.get(labels)) is not None and known.informer() is not None:
            number += 1
            labels = (resource, f"{name} #{number}".strip())
        recorder = self.recorders[labels] = _InformerRecorder(weakref.ref(informer), labels, self)
        return recorder

    def describe(self) -> list[Any]:
        """Return the metric families without samples. The registry calls this to learn the metric names."""
        own = ("resource", "informer")
        gauges = [GaugeMetricFamily(name, text, labels=own) for name, (text, _) in _GAUGES.items()]
        return gauges + [
            CounterMetricFamily(name, text, labels=own + labels) for name, (text, labels) in _COUNTERS.items()
        ]

    def collect(self) -> Iterator[Any]:
        """Yield the metric families with their current samples.

        The registry calls this at each scrape, possibly from another thread, so the dicts are copied before
        iterating.
        """
        families = {family.name: family for family in self.describe()}
        for recorder in [*self.recorders.values()]:
            informer = recorder.informer()
            if informer is None:
                continue
            health = informer.health
            for name, (_, read) in _GAUGES.items():
                families[name].add_metric(recorder.labels, read(informer, health))
            for (name, labels), count in recorder.counts.copy().items():
                families[name].add_metric(recorder.labels + labels, count)
        yield from families.values()


# All informers on a registry share one collector, because a registry rejects duplicate metric names.
_collectors: weakref.WeakKeyDictionary[CollectorRegistry, _Collector] = weakref.WeakKeyDictionary()


def observe(registry: CollectorRegistry | None, informer: Observed, resource: str, name: str) -> Recorder:
    """Publish an informer's metrics until the returned recorder is closed.

    Args:
        registry: The registry to publish on, or None to disable metrics.
        informer: The informer that the gauges read. Only a weak reference to it is kept.
        resource: The value of the `resource` label.
        name: The value of the `informer` label, which distinguishes informers of the same resource.
    """
    if registry is None:
        return Recorder()
    collector = _collectors.get(registry)
    if collector is None:
        collector = _collectors[registry] = _Collector()
        registry.register(collector)
        _warn_if_not_exported(registry)
    return collector.add(informer, resource, name)


def _warn_if_not_exported(registry: CollectorRegistry) -> None:
    """Warn about the global registry in prometheus-client's multiprocess mode.

    In that mode, an application exports files instead of the global registry, and a custom collector writes no files.
    A program that has created another registry exports that registry itself.
    """
    if not os.environ.get("PROMETHEUS_MULTIPROC_DIR"):
        return
    if registry is prometheus_client.REGISTRY and registry not in served_registries:
        _log.warning(
            "PROMETHEUS_MULTIPROC_DIR is set, but multiprocess mode does not export the metrics of informers or the"
            " gauges of controllers, so their alerts cannot fire. Serve a separate registry from each process;"
            " see docs/metrics.md#multiprocess-mode"
        )
