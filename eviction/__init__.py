"""Drain Kubernetes nodes without asking the API server the same refused question again and again.

`evict_node` runs one pass of a drain. `EvictionThrottle`, `Requeue`, `PassResults`, `Deadline` and `classify_refusal` also work
alone, and need no Kubernetes client.
"""

from __future__ import annotations

from eviction.budgets import BudgetIndex
from eviction.deadline import Deadline
from eviction.evict import CallsApi, EvictResult, NodeResult, Outcome, evict, evict_node
from eviction.metrics import EvictionMetrics
from eviction.pass_results import PassResults
from eviction.pods import PodLike, PodRef, pods_to_evict
from eviction.refusal import Refusal, RefusalKind, classify_refusal
from eviction.requeue import Requeue, soonest
from eviction.throttle import Denied, EvictionThrottle, Permit

__all__ = [
    "BudgetIndex",
    "CallsApi",
    "Deadline",
    "Denied",
    "EvictResult",
    "EvictionMetrics",
    "EvictionThrottle",
    "NodeResult",
    "Outcome",
    "PassResults",
    "Permit",
    "PodLike",
    "PodRef",
    "Refusal",
    "RefusalKind",
    "Requeue",
    "classify_refusal",
    "evict",
    "evict_node",
    "pods_to_evict",
    "soonest",
]
