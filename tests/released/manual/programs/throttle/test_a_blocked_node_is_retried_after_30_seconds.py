from datetime import UTC, datetime

from drains import one_pass
from eviction import EvictionThrottle, Refusal, RefusalKind


def test_a_blocked_node_is_retried_after_30_seconds() -> None:
    now = 0.0
    throttle = EvictionThrottle(clock=lambda: now)
    drains = {"node-1": datetime.now(UTC)}
    attempts = []

    def evict(node: str) -> list[Refusal]:
        attempts.append(now)
        return [Refusal(RefusalKind.BUDGET, f"a PDB blocks a pod on {node}")]

    while now <= 60:
        assert not one_pass(drains, evict, throttle).errors
        now += 2

    assert attempts == [0, 30, 60]
