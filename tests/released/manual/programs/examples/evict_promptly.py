"""A blocking loop that sends its own evictions, and resumes as soon as a PDB allows it.

This loop replaces `one_pass` from docs/throttle.md, and omits the deadline. Copy the
function `evict` and its imports from that guide, and add `from eviction import PodRef`.
Change the function's last line to `yield pod, refusal`, and its return type to
`Iterator[tuple[PodRef, Refusal]]`. Cordon the nodes, and then call
`evict_promptly(core, nodes, partial(evict, core))`, where `core` is the official
client's `CoreV1Api`. It returns once every eviction has been accepted.

The loop and `evict` need the RBAC permissions `list` and `watch` on
PodDisruptionBudgets (PDBs), `list` on pods, and `create` on `pods/eviction`.

Keep the order of the calls in `visit`, because otherwise the `BudgetIndex` can miss a
PDB's change. This loop does not watch pods, so it notices a pod's change only when the
node's delay ends. If a woken node no longer needs the disruption, the next node also
waits until its own delay ends.
"""

import logging
import threading
from collections.abc import Callable, Iterable

from eviction import (
    BudgetIndex,
    EvictionThrottle,
    PassResults,
    PodRef,
    Refusal,
    RefusalKind,
    Requeue,
)
from informer import blocking
from informer.resources import POD_DISRUPTION_BUDGETS

log = logging.getLogger("drains")
PDB_KINDS = {RefusalKind.BUDGET, RefusalKind.SEVERAL_BUDGETS}


def evict_promptly(
    client: blocking.Client,
    nodes: list[str],
    evict: Callable[[str], Iterable[tuple[PodRef, Refusal]]],
) -> None:
    throttle = EvictionThrottle()
    woken = threading.Event()
    budgets = BudgetIndex(throttle, wake=lambda _node: woken.set())

    def visit(node: str) -> Requeue:
        mark = throttle.mark()
        permit = throttle.acquire(node)
        if permit:
            budgets.forget(node)  # what the previous attempt was waiting for
            blocked = []
            with permit:
                for pod, refusal in evict(node):
                    log.warning("%s: %s: %s", node, pod.key, refusal.message)
                    permit.refused(refusal)
                    if refusal.budget or refusal.kind in PDB_KINDS:
                        blocked.append(pod)
                permit.succeeded()  # does not undo a refusal
            for pod in blocked:
                budgets.waiting(node, pod, since=mark)
        return permit.requeue

    with blocking.InformerFactory(client) as factory:
        budgets.follow(factory.informer(POD_DISRUPTION_BUDGETS))
        factory.wait_for_sync(timeout=60)
        while True:
            woken.clear()
            results = PassResults(floor=1.0)
            for node in nodes:
                with results.collect(node) as report:
                    report(visit(node))
            for failed_node, error in results.errors.items():
                log.warning("%s: %s: %s", failed_node, type(error).__name__, error)
            if results.requeue.delay is None:
                return
            woken.wait(results.requeue.delay)
