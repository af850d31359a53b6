"""Prometheus metrics for evictions, registered in the caller's registry.

No label contains the name of a node or a pod, because a per-node series would remain after the node is deleted
(openshift/machine-config-operator#3689).
"""

from __future__ import annotations

import logging
import os
import threading
from collections import OrderedDict
from collections.abc import Hashable, Iterator
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Protocol
from weakref import WeakKeyDictionary, WeakSet

from attrs import frozen

from eviction._decide.arguments import require_instance
from eviction._decide.throttle import EvictionThrottle

if TYPE_CHECKING:
    from prometheus_client import CollectorRegistry

_log = logging.getLogger("informer.metrics")

# How many seconds a release is remembered. An attempt that succeeds later than this is not attributed to the release.
_FORGOTTEN: Final = 600.0


class EvictionMetrics:
    """Prometheus metrics for evictions. Pass an instance as `metrics=` to `drain` or `evict_node`.

    A `Drainer` accepts it too, but without it exports the same metrics on its factory's registry. The values of all
    `Drainer`s on a registry and of its one `EvictionMetrics` add up.

    - `eviction_attempts_total{result}` counts eviction requests by `Outcome` or `RefusalKind`.
    - `eviction_throttled_total{reason}` counts the passes in which the throttle made a node wait.
    - `eviction_blocked_keys` and `eviction_oldest_block_seconds` are gauges, read from the throttle at each scrape.
      They also count a key whose attempts raise, and a node whose pod `evict_node` has awaited for five minutes.
    - `eviction_request_seconds` is a histogram of request durations.
    - `eviction_resume_latency_seconds` is a histogram of the time from a PodDisruptionBudget allowing a disruption
      to the first pass in which the node is no longer blocked. With `evict_node`, pass the instance to `BudgetIndex`
      too.
    - `eviction_nodes{state}` counts the unfinished drains of a `Drainer` or a running `drain`, as `draining` or `failed`.
    - `eviction_oldest_drain_seconds` is the age of the oldest drain that is `draining`.
    - `eviction_drain_timeouts_total` counts the drains that have timed out.

    Args:
        registry: The Prometheus registry in which to register the metrics.
        throttle: The throttle whose keys the gauges describe, besides any other that `evict_node` is given together with
            these metrics. Its clock is used for the resume latency.

    Raises:
        ValueError: The registry already has an `EvictionMetrics`, or other metrics with these names.
    """

    def __init__(self, registry: CollectorRegistry, /, *, throttle: EvictionThrottle) -> None:
        from prometheus_client import CollectorRegistry  # noqa: PLC0415 - keeps `import eviction` cheap

        require_instance("registry", registry, CollectorRegistry, "a CollectorRegistry")
        self._throttle = throttle
        self._lock = threading.Lock()
        self._released: OrderedDict[Hashable, float] = OrderedDict()
        self._families = _Families.of(registry)
        self._export_throttle(registry)

    def _export_throttle(self, registry: CollectorRegistry) -> None:
        from prometheus_client import REGISTRY  # noqa: PLC0415 - importing `eviction` must not import prometheus_client

        self._families.gauges.set_throttle(self._throttle)
        # In multiprocess mode, an application exports files instead of the global registry, and `_Gauges` writes none.
        if registry is REGISTRY and os.environ.get("PROMETHEUS_MULTIPROC_DIR"):
            _log.warning(
                "PROMETHEUS_MULTIPROC_DIR is set, but multiprocess mode does not export the gauges of evictions, so"
                " their alert cannot fire. Serve a separate registry from each process;"
                " see docs/metrics.md#multiprocess-mode"
            )

    @property
    def throttle(self) -> EvictionThrottle:
        """The throttle whose keys the gauges describe."""
        return self._throttle

    def attempted(self, result: str, seconds: float) -> None:
        """Record one eviction request: its `Outcome` or `RefusalKind`, and its duration in seconds."""
        self._families.seconds.observe(seconds)
        self._families.attempts.labels(str(result)).inc()

    def throttled(self, reason: str) -> None:
        """Record one pass in which the throttle made a node wait, with the `Denied.reason`."""
        self._families.throttled.labels(reason).inc()

    def released(self, key: Hashable) -> None:
        """Start measuring the key's resume latency, because a PodDisruptionBudget now allows its eviction."""
        now = self._throttle.now()
        with self._lock:
            self._released[key] = now
            self._released.move_to_end(key)
            while now - next(iter(self._released.values())) > _FORGOTTEN:
                self._released.popitem(last=False)

    def passed(self, key: Hashable, *, blocked: bool) -> None:
        """Record the end of an attempt. If the key was released in the last ten minutes and is no longer blocked,
        record its resume latency.
        """
        with self._lock:
            since = self._released.get(key) if blocked else self._released.pop(key, None)
        if since is None or blocked:
            return
        latency = self._throttle.now() - since
        if latency <= _FORGOTTEN:
            self._families.resumed.observe(latency)

    def _include(self, drains: _Drains) -> None:
        self._families.gauges.include(drains)

    def _include_throttle(self, throttle: EvictionThrottle) -> None:
        self._families.gauges.include_throttle(throttle)

    def _count_timeout(self) -> None:
        self._families.timeouts.inc()


class DefaultMetrics(EvictionMetrics):
    """The metrics of a `Drainer` that was given none. A registry can have any number of them."""

    def _export_throttle(self, registry: CollectorRegistry) -> None:
        """Do nothing, because the `Drainer` exports its throttle only while it runs, and its informers warn of
        multiprocess mode.
        """


@frozen
class PartOfKey:
    """A throttle key for one part of a node's drain, such as a pod, that has its own retry delay.

    `eviction_blocked_keys` counts all keys with the same `whole` as one.
    """

    whole: Hashable
    part: Hashable


def _whole(key: Hashable) -> Hashable:
    return key.whole if isinstance(key, PartOfKey) else key


class DrainSample(NamedTuple):
    """What one `Drainer` or one call of `drain` contributes to the gauges."""

    draining: int = 0
    failed: int = 0
    oldest_seconds: float = 0.0
    throttle: EvictionThrottle | None = None


class _Drains(Protocol):
    def sample(self) -> DrainSample: ...


class _Families:
    """The metrics of one registry. Everything that records on it shares them, because it rejects a duplicate name."""

    _by_registry: Final[WeakKeyDictionary[CollectorRegistry, _Families]] = WeakKeyDictionary()
    _lock: Final = threading.Lock()

    @classmethod
    def of(cls, registry: CollectorRegistry) -> _Families:
        """Return the metrics of a registry, and register them on the first call."""
        with cls._lock:
            if registry not in cls._by_registry:
                cls._by_registry[registry] = cls(registry)
            return cls._by_registry[registry]

    def __init__(self, registry: CollectorRegistry) -> None:
        from prometheus_client import Counter, Histogram  # noqa: PLC0415 - keeps `import eviction` cheap

        self.attempts = Counter(
            "eviction_attempts",
            "Eviction requests, by result, such as evicted or budget (rejected by a PodDisruptionBudget).",
            ["result"],
            registry=registry,
        )
        self.throttled = Counter(
            "eviction_throttled",
            "Increases by 1 each time this process checks a node and postpones its evictions, for example to back off after a rejected eviction.",
            ["reason"],
            registry=registry,
        )
        self.seconds = Histogram("eviction_request_seconds", "The duration of an eviction request.", registry=registry)
        self.resumed = Histogram(
            "eviction_resume_latency_seconds",
            "How long evictions take to resume: from when a PodDisruptionBudget allows a disruption until the blocked evictions succeed.",
            buckets=(0.5, 1, 2, 5, 10, 30, 60, 300),
            registry=registry,
        )
        self.timeouts = Counter(
            "eviction_drain_timeouts",
            "Drains that reached their timeout or deadline. Each drain counts once.",
            registry=registry,
        )
        self.gauges = _Gauges()
        registry.register(self.gauges)


class _Gauges:
    """Gauges that are computed at each scrape, so that they never report a node that has been dropped."""

    def __init__(self) -> None:
        self._throttle: EvictionThrottle | None = None
        self._other_throttles: WeakSet[EvictionThrottle] = WeakSet()
        self._drains: WeakSet[_Drains] = WeakSet()
        self._lock = threading.Lock()

    def set_throttle(self, throttle: EvictionThrottle) -> None:
        """Count the keys of the throttle of the registry's `EvictionMetrics`."""
        require_instance("the throttle of EvictionMetrics", throttle, EvictionThrottle, "an EvictionThrottle")
        with self._lock:
            if self._throttle is not None:
                raise ValueError(
                    "Duplicated timeseries: this registry already has an EvictionMetrics; use that instance"
                )
            self._throttle = throttle

    def include(self, drains: _Drains) -> None:
        """Count the nodes and throttle keys of some drains, without keeping them alive."""
        with self._lock:
            self._drains.add(drains)

    def include_throttle(self, throttle: EvictionThrottle) -> None:
        """Count the keys of a further throttle, such as that of another cluster, without keeping it alive."""
        with self._lock:
            self._other_throttles.add(throttle)

    def collect(self) -> Iterator[Any]:
        from prometheus_client.core import GaugeMetricFamily  # noqa: PLC0415 - keeps `import eviction` cheap

        with self._lock:
            samples = [drains.sample() for drains in self._drains]
            other_throttles = list(self._other_throttles)
        nodes = GaugeMetricFamily(
            "eviction_nodes",
            "The number of nodes whose drain is unfinished, by state: draining, or failed if the drain has timed out or needs a person.",
            labels=["state"],
        )
        nodes.add_metric(["draining"], sum(sample.draining for sample in samples))
        nodes.add_metric(["failed"], sum(sample.failed for sample in samples))
        yield nodes
        yield GaugeMetricFamily(
            "eviction_oldest_drain_seconds",
            "The number of seconds since the oldest drain in the state draining began.",
            value=max((sample.oldest_seconds for sample in samples), default=0.0),
        )

        # A shared throttle counts once. Equal keys in different throttles count separately, as in different clusters.
        throttles = {self._throttle, *other_throttles, *(sample.throttle for sample in samples)}
        blocked = [
            (throttle, key, seconds)
            for throttle in throttles
            if throttle is not None
            for key, seconds in throttle._blocked_keys()
        ]
        oldest = max((seconds for _, _, seconds in blocked), default=0.0)
        keys = {(throttle, _whole(key)) for throttle, key, _ in blocked}
        yield GaugeMetricFamily(
            "eviction_blocked_keys",
            "The number of groups of pods (keys) that are waiting to retry a failed eviction, or for a pod that does not stop. For example, in a drain, all the pods that one PodDisruptionBudget blocks are one group.",
            value=len(keys),
        )
        yield GaugeMetricFamily(
            "eviction_oldest_block_seconds",
            "The number of seconds for which the oldest of the keys in eviction_blocked_keys has been blocked.",
            value=oldest,
        )
