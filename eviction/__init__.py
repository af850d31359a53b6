"""Drain Kubernetes nodes without asking the API server the same refused question again and again.

`drain` does it in one call, and `Drainer` in the steps of an operator. Below them, `evict_node` runs one pass over a node.
`EvictionThrottle`, `Requeue`, `PassResults`, `Deadline` and `classify_refusal` also work alone, and need no Kubernetes client.

`decide/` has the parts that decide, and `send/` those that send. `drains/` is divided in the same way.
"""

from __future__ import annotations

import importlib
import sys
from typing import TYPE_CHECKING

from eviction.decide import budget_index, deadline, pass_results, pods, refusal, requeue, throttle
from eviction.decide.budget_index import BudgetIndex
from eviction.decide.deadline import Deadline
from eviction.decide.pass_results import PassResults
from eviction.decide.pods import PodLike, PodRef, pods_to_evict
from eviction.decide.refusal import Refusal, RefusalKind, classify_refusal
from eviction.decide.requeue import Requeue, soonest
from eviction.decide.throttle import Denied, EvictionThrottle, Permit
from eviction.metrics import EvictionMetrics
from eviction.send.evict import CallsApi, EvictResult, NodeResult, Outcome, evict, evict_node

if TYPE_CHECKING:
    from eviction.drains.drain import cordon, drain, uncordon
    from eviction.drains.drainer import Drainer
    from eviction.drains.progress import DrainError, DrainResult, NodeProgress
else:

    def __getattr__(name: str) -> object:
        """Import whole drains on first use: they need `informer`, and the rest of the package does not."""
        if name not in __all__:
            raise AttributeError(f"module 'eviction' has no attribute {name!r}")
        return getattr(importlib.import_module("eviction.drains.drain"), name)

    def __dir__() -> list[str]:
        return sorted({*globals(), *__all__})


# The module paths of earlier releases, for the imports and pickles that name them.
budgets = budget_index
sys.modules.update(
    {
        "eviction.budgets": budgets,
        "eviction.deadline": deadline,
        "eviction.evict": sys.modules[evict.__module__],
        "eviction.pass_results": pass_results,
        "eviction.pods": pods,
        "eviction.refusal": refusal,
        "eviction.requeue": requeue,
        "eviction.throttle": throttle,
    }
)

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
