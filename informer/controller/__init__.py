"""Run an operator: a reconcile function for each object that changed, with leader election, finalizers, events and probes.

`Manager` has everything together. `WorkQueue` and `LeaderElector` work alone.
"""

from __future__ import annotations

from eviction import Requeue
from informer import _moved
from informer.controller.context import Context
from informer.controller.controller import Controller
from informer.controller.failures import RetryError, TerminalError
from informer.controller.leaderelection.elector import LeaderElector, Leadership, NotLeaderError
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
    "Requeue",
    "RetryError",
    "Singleton",
    "TerminalError",
    "WorkItem",
    "WorkQueue",
]

_moved.keep_old_paths(__name__)
