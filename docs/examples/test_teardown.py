"""A unit test of teardown.py that needs no server. Run it with pytest."""

from teardown import NODEPOOLS, POOL, NodePool, one_pass

from eviction import Deadline, EvictionThrottle, Refusal, RefusalKind, Requeue
from informer import DegradedListerWatcher, KubeObject, SharedInformer, checks
from informer.resources import NODES
from informer.testing import FakeListerWatcher, run


def test_only_the_valid_pool_is_drained_and_its_retries_are_throttled() -> None:
    fake_pools, fake_nodes = FakeListerWatcher(NODEPOOLS), FakeListerWatcher(NODES)
    for name, timeout in {"valid": "1h", "typo": "1", "excluded": "1h"}.items():
        metadata = {"name": name, "namespace": "default", "finalizers": ["a.test/hold"]}
        pool = {"metadata": metadata, "spec": {"nodeDrainTimeout": timeout}}
        fake_pools.cluster.create(NODEPOOLS, pool)
        fake_pools.delete(name)  # the finalizer keeps it in Terminating
        fake_nodes.create(f"{name}-node", labels={POOL: name})
    known_bad = checks.known_bad({"default/excluded"})
    source = DegradedListerWatcher(fake_pools, model=NodePool, checks=[known_bad])
    now = 0
    throttle = EvictionThrottle(interval=25, clock=lambda: now)
    passes, attempts = [], []

    async def drain(node: KubeObject, _deadline: Deadline) -> Requeue:
        permit = throttle.acquire(node.name)
        if permit:
            attempts.append((node.name, now))
            permit.refused(Refusal(RefusalKind.BUDGET, "a PDB blocks the eviction"))
        return permit.requeue

    async def scenario() -> None:
        nonlocal now
        async with SharedInformer(source) as pools, SharedInformer(fake_nodes) as nodes:
            await pools.wait_for_sync()
            await nodes.wait_for_sync()
            for _ in range(4):
                passes.append(now)
                requeue = await one_pass(pools.lister, nodes.lister, drain)
                now += round(requeue.delay or 0)

    run(scenario())
    assert set(source.quarantine) == {"default/typo", "default/excluded"}
    assert passes == [0, 10, 20, 25]
    assert attempts == [("valid-node", 0), ("valid-node", 25)]
