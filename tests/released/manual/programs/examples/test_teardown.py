"""Tests of teardown.py that need no cluster, and run on virtual time.

Install the `testing` extra, and run `pytest docs/examples/test_teardown.py`.
"""

import asyncio
from typing import Any

import pytest
import teardown
from teardown import NODEPOOLS, POOL, NodePool

from eviction import Deadline, Requeue
from informer import DegradedListerWatcher, KubeObject, SharedInformer
from informer.resources import NODES, POD_DISRUPTION_BUDGETS, PODS
from informer.testing import FakeApiServer, FakeListerWatcher, now, run
from informer.testing.eviction import FakeEvictions, budget


def pool(name: str, timeout: str) -> dict[str, Any]:
    """Return a NodePool whose finalizer keeps it in Terminating once it is deleted."""
    metadata = {"name": name, "namespace": "default", "finalizers": ["a.test/hold"]}
    return {"metadata": metadata, "spec": {"nodeDrainTimeout": timeout}}


def pod(name: str, node: str) -> dict[str, Any]:
    owner = {"kind": "ReplicaSet", "name": "db", "uid": "1", "controller": True}
    metadata = {"name": name, "labels": {"app": "db"}, "ownerReferences": [owner]}
    return {"metadata": metadata, "spec": {"nodeName": node}}


def test_a_pass_returns_the_earliest_requeue_of_the_valid_pools() -> None:
    """One pass needs no server, because its informers can read from memory."""

    async def drain(_node: KubeObject, deadline: Deadline) -> Requeue:
        return deadline.clamp(Requeue.after(30))

    async def scenario() -> Requeue:
        fake_pools, fake_nodes = FakeListerWatcher(NODEPOOLS), FakeListerWatcher(NODES)
        for name, timeout in {"patient": "1h", "hurried": "5s", "typo": "1"}.items():
            fake_pools.cluster.create(NODEPOOLS, pool(name, timeout))
            fake_pools.delete(name)
            fake_nodes.create(name, labels={POOL: name})
        source = DegradedListerWatcher(fake_pools, model=NodePool)
        async with SharedInformer(source) as pools, SharedInformer(fake_nodes) as nodes:
            await pools.wait_for_sync()
            await nodes.wait_for_sync()
            assert set(source.quarantine) == {"default/typo"}
            return await teardown.one_pass(pools.lister, nodes.lister, drain, now)

    assert run(scenario()).delay == 5


def test_a_blocked_eviction_is_retried_every_30_seconds_until_the_timeout() -> None:
    """The whole controller runs for five minutes against an in-process API server."""

    async def scenario() -> list[tuple[str, int]]:
        server = FakeApiServer([NODEPOOLS, NODES, PODS])
        FakeEvictions(server)
        server.create(POD_DISRUPTION_BUDGETS, budget("db", {"app": "db"}, allowed=0))
        for name, timeout in {"valid": "80s", "typo": "1", "excluded": "1h"}.items():
            server.create(NODEPOOLS, pool(name, timeout))
            server.delete(NODEPOOLS, name)
            server.create(NODES, {"metadata": {"name": name, "labels": {POOL: name}}})
            server.create(PODS, pod(f"db-{name}", node=name))
        async with server, server.api_client() as api:
            controller = teardown.run(api, "default", {"default/excluded"}, now)
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(controller, 300)
        sent = [each for each in server.requests if each.subresource == "eviction"]
        return [(each.name, round(each.time - sent[0].time)) for each in sent]

    assert run(scenario()) == [("db-valid", 0), ("db-valid", 30), ("db-valid", 60)]
