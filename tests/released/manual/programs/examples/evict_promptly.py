"""A blocking loop that sends its own evictions, and resumes as soon as a PDB allows it.

Copy `evict`, `pods_on` and their imports from docs/throttle.md. Cordon the nodes, and
then call `evict_promptly(core, nodes, partial(evict, core))`, where `core` is the
official client's `CoreV1Api`. It returns once every eviction has been accepted, which
does not mean that the pods have stopped.

The loop and `evict` need the RBAC permissions `list` and `watch` on
PodDisruptionBudgets (PDBs), `list` on pods, and `create` on `pods/eviction`.

This loop does not watch pods, so it notices a pod's change only when the node's delay
ends. If a woken node no longer needs the disruption, the next node also waits until its
own delay ends.
"""

import threading
from collections.abc import Callable, Iterable

from eviction import BudgetIndex, EvictionThrottle, PassResults, Refusal
from informer import blocking
from informer.resources import POD_DISRUPTION_BUDGETS


def evict_promptly(
    client: blocking.Client,
    nodes: list[str],
    evict: Callable[[str], Iterable[Refusal]],
) -> None:
    throttle = EvictionThrottle()
    woken = threading.Event()
    budgets = BudgetIndex(throttle, wake=lambda _node: woken.set())

    with blocking.InformerFactory(client) as factory:
        budgets.follow(factory.informer(POD_DISRUPTION_BUDGETS))
        factory.wait_for_sync(timeout=60)
        while True:
            woken.clear()
            results = PassResults(floor=1.0)
            for node in nodes:
                with results.collect(node) as report:
                    report(throttle.attempt(node, evict, budgets=budgets))
            if results.requeue.delay is None:
                return
            woken.wait(results.requeue.delay)
