"""maintenance.py drains a batch of nodes beside the real scheduler."""

import asyncio

import pytest

from informer import InformerFactory
from tests.docs.test_slow_nodes import manager
from tests.examples.programs import example, running
from tests.real.clusters import GIVE_UP_SECONDS, wait_until
from tests.real.draining import PODS, REPLICA_SETS, Pool, record
from tests.real.servers import own_server

pytestmark = [pytest.mark.real, pytest.mark.one_client]


@pytest.fixture(scope="module")
def server():
    with own_server("cluster") as started:  # The operator would disturb those of other tests.
        yield started


async def test_each_pod_is_replaced_once(server):
    """When the operator drains 20 nodes with 40 pods, and restarts halfway through both the cordons and the evictions,
    it should cause 40 replacements.
    """
    async with server.cluster() as cluster:
        pool, resource = Pool(cluster, await cluster.namespace()), await cluster.widgets()
        labels = {"pool": "a"}
        batch = await pool.nodes(20, **labels)
        await pool.app("web", 40)
        spare = await pool.nodes(2)
        spec = {"nodeSelector": labels, "drainTimeout": "1h"}
        await cluster.create(resource, {"metadata": {"name": "a", "namespace": pool.namespace}, "spec": spec})
        sent = record(cluster.client)

        def operator():
            return example("maintenance").run(manager(cluster.client), resource)

        async def has_moved():
            return len(await pool.pods(*spare)) == 40 and not await pool.pods(*batch)

        async with InformerFactory(await cluster.api_client()) as factory:
            pods, seen = factory.informer(PODS, namespace=pool.namespace), []
            await pods.add_handler(on_add=seen.append).wait_for_sync(timeout=GIVE_UP_SECONDS)
            for method, half in (("PATCH", 10), ("POST", 20)):
                async with running(operator()), asyncio.timeout(GIVE_UP_SECONDS):
                    while sum(one.method == method for one in sent) < half:  # noqa: ASYNC110 - no event tells
                        await asyncio.sleep(0.001)
            async with running(operator()):
                await wait_until(has_moved)
            await pool.status(REPLICA_SETS, "web", readyReplicas=40)
            await pods.relist()
        assert len(seen) == 40 + 40
