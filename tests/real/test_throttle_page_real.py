"""The loop of docs/throttle.md, on a whole control plane."""

import asyncio
from functools import partial

import pytest

from eviction import EvictionThrottle
from informer.resources import NODES, POD_DISRUPTION_BUDGETS, PODS
from tests.docs.pages import program
from tests.real.clusters import GIVE_UP_SECONDS, Cluster, may_read, wait_until
from tests.real.draining import Pool, record

pytestmark = [pytest.mark.real, pytest.mark.one_client, pytest.mark.usefixtures("realapi_cluster")]


async def test_prompt_resumption(core: Cluster) -> None:
    """When a PDB begins to allow a disruption, the loop should resume long before the throttle's interval is over."""
    pool = Pool(core, await core.namespace())
    (node,) = await pool.nodes(1)
    await pool.app("web", 1)
    await pool.budget("web", 0)
    await core.patch(NODES, node, {"spec": {"unschedulable": True}})
    may_evict = {"apiGroups": [""], "resources": ["pods/eviction"], "verbs": ["create"]}
    account = await core.account(may_read(PODS), may_read(POD_DISRUPTION_BUDGETS), may_evict)
    api = await core.api_client(kubeconfig=account)
    sent = record(api)
    names = program("throttle", "evict_all")
    names["EvictionThrottle"] = partial(EvictionThrottle, interval=3600)  # only the index can end this delay in time

    async def was_rejected() -> bool:
        return any(one.is_eviction for one in sent)

    async with asyncio.timeout(GIVE_UP_SECONDS), asyncio.TaskGroup() as tasks:
        tasks.create_task(names["evict_all"](api, [node]))
        await wait_until(was_rejected)
        await pool.allow("web", 1)
    statuses = [one.status for one in sent if one.is_eviction]
    assert (statuses[0], statuses.count(201)) == (429, 1)
