"""The programs of docs/eviction.md on a whole control plane, with only the permissions that the page names."""

import asyncio

import pytest
from prometheus_client import CollectorRegistry

from eviction import DrainError
from informer import InformerOptions
from informer.controller import Manager
from informer.resources import NODES
from tests.docs.pages import program
from tests.examples.programs import running
from tests.real.clusters import GIVE_UP_SECONDS, Cluster, wait_until
from tests.real.draining import Pool
from tests.real.test_drain_real import account, drain_rules

pytestmark = [pytest.mark.real, pytest.mark.one_client, pytest.mark.usefixtures("realapi_cluster")]


@pytest.fixture
async def pool(core: Cluster, monkeypatch: pytest.MonkeyPatch) -> Pool:
    monkeypatch.setenv("KUBECONFIG", str(await core.account(*drain_rules())))
    return Pool(core, await core.namespace())


async def blocked_node(pool: Pool) -> str:
    """Create a node with one pod, under a PDB that allows no disruption."""
    (node,) = await pool.nodes(1)
    await pool.app("web", 1)
    await pool.budget("web", 0)
    return node


async def test_retire_drains_with_or_without_a_timeout(pool: Pool) -> None:
    """When a PDB blocks a node, `retire` should fail at its timeout, and without one finish once the PDB is relaxed."""
    node, retire = await blocked_node(pool), program("eviction", "retire")["retire"]
    with pytest.raises(DrainError, match="time is up"):
        await retire([node], timeout=1)
    async with asyncio.timeout(GIVE_UP_SECONDS):
        await asyncio.gather(retire([node], timeout=None), pool.allow("web", 1))
    assert not await pool.pods(node)


async def test_node_that_fails_the_dry_run_is_not_cordoned(pool: Pool) -> None:
    """When a PDB can never allow a disruption on one of two nodes, it should cordon only the other node."""
    blocked = await blocked_node(pool)
    (empty,) = await pool.nodes(1)
    await program("eviction", "drain_where_possible")["drain_where_possible"]([blocked, empty])
    assert (await pool.cordoned(blocked), await pool.cordoned(empty)) == (False, True)


async def test_operator_drains_a_labelled_node(core: Cluster, pool: Pool) -> None:
    """When a node has the label, the operator should report what blocks it, and drain it once the PDB is relaxed."""
    node, names = await blocked_node(pool), program("eviction", "operate")
    label = names["DRAIN"] = f"{pool.namespace}.test/drain"
    await core.patch(NODES, node, {"metadata": {"labels": {label: ""}}})
    api, options = await account(core), InformerOptions(registry=CollectorRegistry())
    manager = Manager("test", leader_election=False, api=api, port=None, handle_signals=False, options=options)

    async def reports(text: str) -> None:
        async def is_reported() -> bool:
            return text in (await core.get(NODES, node))["metadata"].get("annotations", {}).get(label, "")

        await wait_until(is_reported)

    async with running(names["operate"](manager)):
        await reports("disruption budget web")
        await pool.allow("web", 1)
        await reports(f"{node}: drained")
    assert not await pool.pods(node)
