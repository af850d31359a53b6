"""The example that uses the four main parts, with the published NodePool CRD on a whole control plane."""

import asyncio
import logging
import re
from functools import partial

import pytest

from informer.resources import PODS
from tests.examples.programs import example, running
from tests.real.clusters import Cluster, may_read, wait_until
from tests.real.draining import NODES, Pool
from tests.real.test_informer_real import filled_in, node_pool

pytestmark = [pytest.mark.real, pytest.mark.one_client, pytest.mark.usefixtures("realapi_cluster")]

LOGGERS = ("teardown", "eviction.drain")


async def test_invalid_known_bad_and_blocked_pools_do_not_hold_up_the_others(
    core: Cluster, caplog: pytest.LogCaptureFixture
) -> None:
    """When four NodePools are deleted, docs/examples/teardown.py should drain the healthy one, report the one that a PDB
    blocks, leave the known-bad one alone, and drain the invalid one once the logged command has fixed it.
    """
    program, pool, resource = example("teardown"), Pool(core, await core.namespace()), await core.nodepools()
    await core.discovered(resource)
    # Nodes are cluster-scoped, so their pools' names must differ from those of other tests.
    free, blocked, typo, excluded = names = [f"{role}-{pool.namespace}" for role in ("free", "pdb", "typo", "bad")]
    nodes: dict[str, str] = {}
    for name in names:
        (nodes[name],) = await pool.nodes(1, **{program.POOL: name})
        await pool.app(name, 1, nodeSelector={program.POOL: name})
        body = node_pool(name, pool.namespace, nodeDrainTimeout="1" if name == typo else "1h")
        body["metadata"]["finalizers"] = ["kube-informer.test/hold"]
        await core.create(resource, body)
        await core.request("DELETE", resource.path(pool.namespace, name))
    await pool.budget(blocked, 0)
    kubeconfig = await core.account(
        *map(may_read, (resource, NODES, PODS)),
        {"apiGroups": [""], "resources": ["nodes"], "verbs": ["patch"]},
        {"apiGroups": [""], "resources": ["pods/eviction"], "verbs": ["create"]},
    )
    api = await core.api_client(kubeconfig=kubeconfig)

    async def is_empty(name: str) -> bool:
        return not await pool.pods(nodes[name])

    async def is_logged(pattern: str) -> bool:
        return any(re.search(pattern, record.getMessage()) for record in caplog.records if record.name in LOGGERS)

    async def cordoned() -> list[str]:
        return [name for name in names if (await core.get(NODES, nodes[name]))["spec"].get("unschedulable")]

    try:
        async with running(program.run(api, pool.namespace, {f"{pool.namespace}/{excluded}"})):
            await wait_until(partial(is_empty, free))
            await wait_until(partial(is_logged, blocked))
            assert await cordoned() == [free, blocked]

            (command,) = set(re.findall(r"To fix it, run: (.*)", caplog.text))
            await core.shell(filled_in(command))
            await core.patch(resource, blocked, {"spec": {"nodeDrainTimeout": "1s"}}, namespace=pool.namespace)
            await wait_until(partial(is_empty, typo))
            await wait_until(partial(is_logged, f"{nodes[blocked]}: .*time is up"))
        assert await cordoned() == [free, blocked, typo]
        assert [name for name in names if not await is_empty(name)] == [blocked, excluded]
    finally:
        for name in names:
            await core.patch(resource, name, {"metadata": {"finalizers": None}}, namespace=pool.namespace)


async def test_hanging_webhook_does_not_hold_up_the_free_nodes(core: Cluster, caplog: pytest.LogCaptureFixture) -> None:
    """When a webhook hangs for the first three nodes, a PDB blocks the next, and a NodePool is invalid, it should evict
    the free nodes' pods before the first call of the webhook has timed out, and log what blocks each other node.
    """
    caplog.set_level(logging.INFO, "teardown")
    program, pool, resource = example("teardown"), Pool(core, await core.namespace()), await core.nodepools()
    await core.discovered(resource)
    hanging, free = ["hanging-a", "hanging-b", "hanging-c"], ["free-a", "free-b"]
    names = {role: f"{role}-{pool.namespace}" for role in (*hanging, "pdb", "typo", *free)}
    nodes: dict[str, str] = {}
    for role, name in names.items():
        (nodes[role],) = await pool.nodes(1, **{program.POOL: name})
        await pool.app(role, 1, nodeSelector={program.POOL: name})
        body = node_pool(name, pool.namespace, nodeDrainTimeout="1" if role == "typo" else "1h")
        body["metadata"]["finalizers"] = ["kube-informer.test/hold"]
        await core.create(resource, body)
        await core.request("DELETE", resource.path(pool.namespace, name))
    await pool.budget("pdb", 0)

    async def admit(pod: str) -> None:
        if pod.startswith("hanging"):
            await asyncio.Event().wait()

    def first_messages() -> dict[str, str]:
        """Return the first message about each node, in the order of the log."""
        found: dict[str, str] = {}
        for record in caplog.records:
            if record.name in LOGGERS:
                node, _, message = record.getMessage().partition(": ")
                found.setdefault(node, message)
        return found

    async def has_timed_out() -> bool:
        return all(nodes[role] in first_messages() for role in hanging)

    try:
        async with pool.webhook(admit), running(program.run(await core.api_client(), pool.namespace, set())):
            await wait_until(has_timed_out)
    finally:
        for name in names.values():
            await core.patch(resource, name, {"metadata": {"finalizers": None}}, namespace=pool.namespace)
    logged = first_messages()
    assert {*list(logged)[:3]} == {nodes[role] for role in ("pdb", *free)}
    for role in free:
        assert logged[nodes[role]].startswith(f"evicted {pool.namespace}/{role}")
    assert "disruption budget" in logged[nodes["pdb"]]
    assert re.search(f'{names["typo"]} .* withheld: spec.nodeDrainTimeout is "1"', caplog.text)
    assert not await pool.cordoned(nodes["typo"])
    for role in hanging:
        assert "evictions.kube-informer.test" in logged[nodes[role]]
