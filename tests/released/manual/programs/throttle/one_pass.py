import logging
from collections.abc import Callable, Iterable
from datetime import datetime

from eviction import Deadline, EvictionThrottle, PassResults, Refusal

log = logging.getLogger("drains")


def one_pass(
    drains: dict[str, datetime],
    evict: Callable[[str], Iterable[Refusal]],
    throttle: EvictionThrottle,
) -> PassResults:
    results = PassResults(floor=1.0, ceiling=60.0)
    for node, started_at in drains.items():
        # For timeouts from objects, see "The deadline".
        deadline = Deadline.since(started_at, 600)
        if deadline.expired:
            log.warning("%s: the drain has timed out", node)
            continue
        with results.collect(node, deadline=deadline) as report:
            permit = throttle.acquire(node)
            if permit:
                with permit:
                    for refusal in evict(node):
                        log.warning("%s: %s", node, refusal.message)
                        permit.refused(refusal)
                    permit.succeeded()  # does not undo a refusal
            report(permit.requeue)
    for failed_node, error in results.errors.items():
        log.warning("%s: %s: %s", failed_node, type(error).__name__, error)
    return results
