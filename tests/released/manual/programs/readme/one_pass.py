from collections.abc import Callable, Iterable

from eviction import EvictionThrottle, PassResults, Refusal, Requeue

throttle = EvictionThrottle(interval=30)


def one_pass(nodes: list[str], evict: Callable[[str], Iterable[Refusal]]) -> Requeue:
    results = PassResults()
    for node in nodes:
        with results.collect(node) as report:  # logs an exception, and goes on
            report(throttle.attempt(node, evict))  # your `evict` sends the evictions
    return results.requeue  # the earliest requeue wins
