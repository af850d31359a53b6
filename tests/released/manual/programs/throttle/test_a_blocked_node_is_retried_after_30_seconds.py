from eviction import EvictionThrottle, Refusal, RefusalKind


def test_a_blocked_node_is_retried_after_30_seconds() -> None:
    now = 0.0
    throttle = EvictionThrottle(clock=lambda: now)
    attempts = []

    def evict(node: str) -> list[Refusal]:
        attempts.append(now)
        return [Refusal(RefusalKind.BUDGET, f"a PDB blocks a pod on {node}")]

    while now <= 60:
        throttle.attempt("node-1", evict)
        now += 2

    assert attempts == [0, 30, 60]
