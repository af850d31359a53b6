"""The controller runtime: reconcile functions, leader election, finalizers, Events, probes and metrics.

Start with `Manager`, which combines all of these. `WorkQueue` and `LeaderElector` can also be used on their own.
"""

from eviction import Requeue
from informer._core.public_names import publish_exceptions as _publish_exceptions
from informer.controller._controllers.controller import Controller
from informer.controller._controllers.singleton import Singleton
from informer.controller._failures import RetryError, TerminalError
from informer.controller._leaderelection.elector import LeaderElector
from informer.controller._leaderelection.leadership import Leadership, NotLeaderError
from informer.controller._manager.manager import Manager
from informer.controller._queue.workqueue import Backoff, WorkItem, WorkQueue
from informer.controller._reconcile.context import Context
from informer.controller._reporting.log_filter import ReconcileFields
from informer.controller._writes.conditions import Condition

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

_publish_exceptions(globals())
