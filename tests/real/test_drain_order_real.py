"""When critical pods are evicted, given the PDB statuses that the real disruption controller reports."""

import asyncio
from typing import Any

import pytest

from eviction import NodeProgress, drain
from informer import Resource
from informer._core.concurrency.tasks import TaskGroup
from informer.testing.eviction import BUDGETS
from tests.real.clusters import GIVE_UP_SECONDS, Cluster
from tests.real.draining import Pool, record

pytestmark = [pytest.mark.real, pytest.mark.one_client, pytest.mark.usefixtures("realapi_cluster")]

STATEFUL_SETS = Resource("apps", "v1", "statefulsets", kind="StatefulSet")
DEPLOYMENTS = Resource("apps", "v1", "deployments", kind="Deployment")
NEVER = "even with all its pods ready"


@pytest.fixture
async def pool(core: Cluster) -> Pool:
    return Pool(core, await core.namespace())


async def database(pool: Pool, workload: Resource, limit: dict[str, int]) -> list[str]:
    """Run three replicas on a node each under a PDB, and return two of the nodes. The second has a critical pod."""
    nodes = await pool.nodes(3)
    selector = {"matchLabels": {"app": "db"}}
    apart = [{"labelSelector": selector, "topologyKey": "kubernetes.io/hostname"}]
    affinity = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": apart}}
    template = pool.template("db", ready_after=0.5, stops_after=0.5, affinity=affinity)
    spec: dict[str, Any] = {"replicas": 3, "selector": selector, "template": template}
    if workload == STATEFUL_SETS:
        spec["serviceName"] = "db"
    meta = {"name": "db", "namespace": pool.namespace}
    await pool.cluster.create(workload, {"metadata": meta, "spec": spec})
    await pool.app(
        "dns", 1, priorityClassName="system-cluster-critical", nodeSelector={"kubernetes.io/hostname": nodes[1]}
    )
    await pool.status(workload, "db", readyReplicas=3)
    await pool.cluster.create(BUDGETS, {"metadata": meta, "spec": {"selector": selector, **limit}})
    await pool.status(BUDGETS, "db", disruptionsAllowed=1)
    return nodes[:2]


@pytest.mark.parametrize("limit", [{"minAvailable": 2}, {"maxUnavailable": 1}], ids=["minAvailable", "maxUnavailable"])
@pytest.mark.parametrize("workload", [STATEFUL_SETS, DEPLOYMENTS], ids=["StatefulSet", "Deployment"])
async def test_critical_pod_is_evicted_last(pool: Pool, workload: Resource, limit: dict[str, int]) -> None:
    """When a PDB temporarily blocks the eviction of a database pod, `drain` should wait and evict that pod before the
    system-critical DNS pod on the same node.
    """
    nodes = await database(pool, workload, limit)
    await pool.nodes(2)
    sent = record(pool.cluster.client)
    heard: list[NodeProgress] = []
    await drain(pool.cluster.client, nodes, timeout=GIVE_UP_SECONDS, on_progress=heard.append)
    evicted = [one.path.split("/")[-2] for one in sent if one.is_eviction and one.status == 201]
    assert [name.partition("-")[0] for name in evicted] == ["db", "db", "dns"]
    assert not any(NEVER in progress.message for progress in heard)


async def test_pdb_is_reported_as_stuck_after_a_scale_down(pool: Pool) -> None:
    """When a Deployment is scaled down to its PDB's `minAvailable` during a drain, the drain should report that the PDB
    would block evictions even with all its pods ready.
    """
    nodes = await database(pool, DEPLOYMENTS, {"minAvailable": 2})
    heard: asyncio.Queue[NodeProgress] = asyncio.Queue()
    async with asyncio.timeout(GIVE_UP_SECONDS), TaskGroup() as tasks:
        draining = tasks.create_task(drain(pool.cluster.client, nodes, on_progress=heard.put))
        progress = await heard.get()
        while not progress.done:
            progress = await heard.get()
        # No node has room for the first replica's replacement, so this removes that pending pod.
        await pool.cluster.patch(DEPLOYMENTS, "db", {"spec": {"replicas": 2}}, namespace=pool.namespace)
        while NEVER not in progress.message:
            progress = await heard.get()
        draining.cancel()
    assert ["/dns-" in pod for pod in progress.evicted] == [True]


async def test_pod_that_cannot_be_recreated_is_named_as_a_cause(pool: Pool) -> None:
    """When admission control keeps a StatefulSet from recreating an evicted pod, the advice to relax its PDB should
    come with the warning that the PDB has lost a pod.
    """
    nodes = await database(pool, STATEFUL_SETS, {"minAvailable": 2})
    await pool.cluster.kubectl("label", "namespace", pool.namespace, "pod-security.kubernetes.io/enforce=restricted")
    heard: asyncio.Queue[NodeProgress] = asyncio.Queue()
    async with asyncio.timeout(GIVE_UP_SECONDS), TaskGroup() as tasks:
        draining = tasks.create_task(drain(pool.cluster.client, nodes, on_progress=heard.put))
        progress = await heard.get()
        while NEVER not in progress.message:
            progress = await heard.get()
        draining.cancel()
    assert "minAvailable; but it has lost a pod, so first check" in progress.message
