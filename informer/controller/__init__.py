"""The controller runtime: reconcile functions, leader election, finalizers, Events, probes and metrics.

Start with `Manager`, which combines all of these. `WorkQueue` and `LeaderElector` can also be used on their own.
"""

from __future__ import annotations

from eviction import Requeue
from informer.controller.context import Context
from informer.controller.controller import Controller
from informer.controller.failures import RetryError, TerminalError
from informer.controller.leaderelection.elector import LeaderElector, Leadership, NotLeaderError
from informer.controller.log_filter import ReconcileFields
from informer.controller.manager import Manager
from informer.controller.singleton import Singleton
from informer.controller.workqueue import Backoff, WorkItem, WorkQueue
from informer.controller.writes.conditions import Condition

__all__ = [
    "Backoff",
    "Condition",
    "Context",
    "Controller",
    "LeaderElector",
    "Leadership",
    "Manager",
    "NotLeaderError",
    "ReconcileFields",
    "Requeue",
    "RetryError",
    "Singleton",
    "TerminalError",
    "WorkItem",
    "WorkQueue",
]
