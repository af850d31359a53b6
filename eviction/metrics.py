"""Prometheus metrics of evictions, on the caller's registry.

No label names a node or a pod: a series per node outlives the node (openshift/machine-config-operator#3689).
"""

from __future__ import annotations

import threading
from collections import OrderedDict
from collections.abc import Hashable, Iterator
from typing import TYPE_CHECKING, Any, Final

from attrs import frozen

from eviction.decide.throttle import EvictionThrottle

if TYPE_CHECKING:
    from prometheus_client import CollectorRegistry

# An attempt that succeeds more than this many seconds after a release did not succeed because of it.
_FORGOTTEN: Final = 600.0


class EvictionMetrics:
    """Counts evictions. Pass it to `drain` or `Drainer`; or to `evict_node`, and to `BudgetIndex` for the resume latency.

    `eviction_attempts_total{result}` counts requests by outcome or kind of refusal, `eviction_throttled_total{reason}` passes
    over a node that had to wait. `eviction_blocked_keys` and `eviction_oldest_block_seconds` are read from the throttle at each
    scrape. `eviction_request_seconds` and `eviction_resume_latency_seconds` are histograms; the latter measures from the
    release of a key by a budget to the pass that leaves nothing blocked.

    Args:
        registry: The prometheus registry.
        throttle: The throttle whose keys the gauges describe. Its clock is used.

    Raises:
        ValueError: The registry has such metrics already.
    """

    def __init__(self, registry: CollectorRegistry, /, *, throttle: EvictionThrottle) -> None:
        from prometheus_client import Counter, Histogram  # noqa: PLC0415 - importing `eviction` must not import prometheus_client

        self._throttle = throttle
        self._lock = threading.Lock()
        self._released: OrderedDict[Hashable, float] = OrderedDict()
        self._attempts = Counter(
            "eviction_attempts",
            "Eviction requests by outcome, or by the kind of their refusal.",
            ["result"],
            registry=registry,
        )
        self._throttled = Counter(
            "eviction_throttled", "Passes over a node that were not due, by the reason.", ["reason"], registry=registry
        )
        self._seconds = Histogram("eviction_request_seconds", "Duration of one eviction request.", registry=registry)
        self._resumed = Histogram(
            "eviction_resume_latency_seconds",
            "From a budget's headroom to the pass that left nothing blocked.",
            buckets=(0.5, 1, 2, 5, 10, 30, 60, 300),
            registry=registry,
        )
        registry.register(_Gauges(throttle))

    @property
    def throttle(self) -> EvictionThrottle:
        """The throttle whose keys the gauges describe."""
        return self._throttle

    def attempted(self, result: str, seconds: float) -> None:
        """Count one request by its `Outcome` or `RefusalKind`."""
        self._attempts.labels(str(result)).inc()
        self._seconds.observe(seconds)

    def throttled(self, reason: str) -> None:
        """Count one pass over a node that had to wait."""
        self._throttled.labels(reason).inc()

    def released(self, key: Hashable) -> None:
        """Note that a budget released the key."""
        now = self._throttle.now()
        with self._lock:
            self._released[key] = now
            self._released.move_to_end(key)
            while now - next(iter(self._released.values())) > _FORGOTTEN:
                self._released.popitem(last=False)

    def passed(self, key: Hashable, *, blocked: bool) -> None:
        """Note that an attempt of the key ended."""
        with self._lock:
            since = self._released.get(key) if blocked else self._released.pop(key, None)
        if since is not None and not blocked:
            self._resumed.observe(self._throttle.now() - since)


@frozen
class PartOfKey:
    """A key of the throttle with a wait of its own. `eviction_blocked_keys` counts all parts of a whole as one."""

    whole: Hashable
    part: Hashable


@frozen(eq=False)
class _Gauges:
    """Gauges that are computed at each scrape, so that they are right after a restart and without nodes that left."""

    throttle: EvictionThrottle

    def collect(self) -> Iterator[Any]:
        from prometheus_client.core import GaugeMetricFamily  # noqa: PLC0415 - as above

        blocked = [denied for denied in self.throttle.snapshot() if denied.refusal is not None]
        oldest = max((denied.blocked_for for denied in blocked), default=0.0)
        keys = {denied.key.whole if isinstance(denied.key, PartOfKey) else denied.key for denied in blocked}
        yield GaugeMetricFamily("eviction_blocked_keys", "Keys whose last attempt was refused.", value=len(keys))
        yield GaugeMetricFamily("eviction_oldest_block_seconds", "Longest time a key has been refused.", value=oldest)
