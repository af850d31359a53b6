"""The script that replaces the kubelets behaves as the real kubelets in tests/nodes do, where a drain can tell."""

import pytest

from informer.resources import NODES, POD_DISRUPTION_BUDGETS
from tests.real.clusters import Cluster, wait_until
from tests.real.draining import Pool

pytestmark = [pytest.mark.real, pytest.mark.one_client, pytest.mark.usefixtures("realapi_cluster")]


async def test_pod_is_removed_when_its_grace_period_ends(core: Cluster) -> None:
    """When a deleted pod would take longer to stop than its grace period, the test cluster's simulated kubelet should
    remove the pod once that period ends.
    """
    pool = Pool(core, await core.namespace())
    (node,) = await pool.nodes(1)
    await pool.app("web", 1, stops_after=3600, terminationGracePeriodSeconds=1)
    await core.kubectl("delete", "replicaset", "web", "--namespace", pool.namespace)

    async def removed() -> bool:
        return not await pool.pods(node)

    await wait_until(removed)


async def test_pods_of_a_dead_node_become_unhealthy(core: Cluster) -> None:
    """When a test tells the simulated kubelet that a node is dead, a PDB should no longer count that node's pods as
    healthy.
    """
    pool = Pool(core, await core.namespace())
    (node,) = await pool.nodes(1)
    await pool.app("web", 2)
    await pool.budget("web", 1)
    await core.patch(NODES, node, {"metadata": {"annotations": {"realapi/dead": "true"}}})
    await pool.status(POD_DISRUPTION_BUDGETS, "web", currentHealthy=0, disruptionsAllowed=0)
