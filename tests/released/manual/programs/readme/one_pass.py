from collections.abc import Callable, Iterable

from eviction import EvictionThrottle, PassResults, Refusal, Requeue

throttle = EvictionThrottle(interval=30)


def one_pass(nodes: list[str], evict: Callable[[str], Iterable[Refusal]]) -> Requeue:
    results = PassResults()
    for node in nodes:
        with results.collect(node) as report:  # an exception skips only this node
            permit = throttle.acquire(node)
            if permit:
                with permit:
                    for refusal in evict(node):  # your own code sends the evictions
                        print(node, refusal.message)
                        permit.refused(refusal)
                    permit.succeeded()  # does not undo a refusal
            report(permit.requeue)
    for failed_node, error in results.errors.items():
        print(failed_node, error)
    return results.requeue  # the earliest requeue wins
