"""Drain Kubernetes nodes without asking the API server the same refused question again and again.

`drain` does it in one call, and `Drainer` in the steps of an operator. Below them, `evict_node` runs one pass over a node.
`EvictionThrottle`, `Requeue`, `PassResults`, `Deadline` and `classify_refusal` also work alone, and need no Kubernetes client.
"""

from __future__ import annotations

import importlib
from typing import TYPE_CHECKING

from eviction.budgets import BudgetIndex
from eviction.deadline import Deadline
from eviction.evict import CallsApi, EvictResult, NodeResult, Outcome, evict, evict_node
from eviction.metrics import EvictionMetrics
from eviction.pass_results import PassResults
from eviction.pods import PodLike, PodRef, pods_to_evict
from eviction.refusal import Refusal, RefusalKind, classify_refusal
from eviction.requeue import Requeue, soonest
from eviction.throttle import Denied, EvictionThrottle, Permit

if TYPE_CHECKING:
    from eviction.drains.commands import cordon, drain, uncordon
    from eviction.drains.drainer import Drainer
    from eviction.drains.progress import DrainError, DrainResult, NodeProgress
else:

    def __getattr__(name: str) -> object:
        """Import whole drains on first use: they need `informer`, and the rest of the package does not."""
        if name not in __all__:
            raise AttributeError(f"module 'eviction' has no attribute {name!r}")
        return getattr(importlib.import_module("eviction.drains.commands"), name)

    def __dir__() -> list[str]:
        return sorted({*globals(), *__all__})


__all__ = [
    "BudgetIndex",
    "CallsApi",
    "Deadline",
    "Denied",
    "DrainError",
    "DrainResult",
    "Drainer",
    "EvictResult",
    "EvictionMetrics",
    "EvictionThrottle",
    "NodeProgress",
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
    "cordon",
    "drain",
    "evict",
    "evict_node",
    "pods_to_evict",
    "soonest",
    "uncordon",
]
