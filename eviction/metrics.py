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
from typing import TYPE_CHECKING, Any, Final

from attrs import frozen

from eviction.decide.arguments import require_member
from eviction.decide.throttle import EvictionThrottle

if TYPE_CHECKING:
    from prometheus_client import CollectorRegistry

_log = logging.getLogger("informer.metrics")

# How many seconds a release is remembered. An attempt that succeeds later than this is not attributed to the release.
_FORGOTTEN: Final = 600.0


class EvictionMetrics:
    """Prometheus metrics for evictions. Pass an instance as `metrics=` to `drain`, `Drainer` or `evict_node`.

    - `eviction_attempts_total{result}` counts eviction requests by `Outcome` or `RefusalKind`.
    - `eviction_throttled_total{reason}` counts the passes in which the throttle made a node wait.
    - `eviction_blocked_keys` and `eviction_oldest_block_seconds` are gauges, read from the throttle at each scrape.
    - `eviction_request_seconds` is a histogram of request durations.
    - `eviction_resume_latency_seconds` is a histogram of the time from a PodDisruptionBudget allowing a disruption
      to the first pass in which the node is no longer blocked. With `evict_node`, pass the instance to `BudgetIndex`
      too.

    Args:
        registry: The Prometheus registry in which to register the metrics.
        throttle: The throttle whose keys the gauges describe. Its clock is used for the resume latency.

    Raises:
        ValueError: The registry already contains metrics with these names.
    """

    def __init__(self, registry: CollectorRegistry, /, *, throttle: EvictionThrottle) -> None:
        from prometheus_client import REGISTRY, Counter, Histogram  # noqa: PLC0415 - importing `eviction` must not import prometheus_client

        require_member("registry", registry, "register", "a CollectorRegistry")
        self._throttle = throttle
        self._lock = threading.Lock()
        self._released: OrderedDict[Hashable, float] = OrderedDict()
        self._attempts = Counter(
            "eviction_attempts",
            "Eviction requests, by result, such as evicted or budget (rejected by a PodDisruptionBudget).",
            ["result"],
            registry=registry,
        )
        self._throttled = Counter(
            "eviction_throttled",
            "Increases by 1 each time this process checks a node and postpones its evictions, for example to back off after a rejected eviction.",
            ["reason"],
            registry=registry,
        )
        self._seconds = Histogram("eviction_request_seconds", "The duration of an eviction request.", registry=registry)
        self._resumed = Histogram(
            "eviction_resume_latency_seconds",
            "How long evictions take to resume: from when a PodDisruptionBudget allows a disruption until the blocked evictions succeed.",
            buckets=(0.5, 1, 2, 5, 10, 30, 60, 300),
            registry=registry,
        )
        registry.register(_Gauges(throttle))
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
        self._seconds.observe(seconds)
        self._attempts.labels(str(result)).inc()

    def throttled(self, reason: str) -> None:
        """Record one pass in which the throttle made a node wait, with the `Denied.reason`."""
        self._throttled.labels(reason).inc()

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
            self._resumed.observe(latency)


@frozen
class PartOfKey:
    """A throttle key for one part of a node's drain, such as a pod, that has its own retry delay.

    `eviction_blocked_keys` counts all keys with the same `whole` as one.
    """

    whole: Hashable
    part: Hashable


@frozen(eq=False)
class _Gauges:
    """Gauges that are computed from the throttle at each scrape, so that they never report nodes that it has dropped."""

    throttle: EvictionThrottle

    def collect(self) -> Iterator[Any]:
        from prometheus_client.core import GaugeMetricFamily  # noqa: PLC0415 - keeps `import eviction` cheap

        require_member("the throttle of EvictionMetrics", self.throttle, "snapshot", "an EvictionThrottle")
        blocked = [denied for denied in self.throttle.snapshot() if denied.refusal is not None]
        oldest = max((denied.blocked_for for denied in blocked), default=0.0)
        keys = {denied.key.whole if isinstance(denied.key, PartOfKey) else denied.key for denied in blocked}
        yield GaugeMetricFamily(
            "eviction_blocked_keys",
            "The number of groups of pods (keys) that are waiting to retry a rejected eviction. For example, in a drain, all the pods that one PodDisruptionBudget blocks are one group.",
            value=len(keys),
        )
        yield GaugeMetricFamily(
            "eviction_oldest_block_seconds",
            "The number of seconds since the first rejection of the eviction that has been blocked the longest.",
            value=oldest,
        )
