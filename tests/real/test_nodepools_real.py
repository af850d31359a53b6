"""The example operator of NodePools, with the published CRD on a whole control plane."""

from __future__ import annotations

import asyncio
import logging
import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import UTC, datetime, timedelta

import pytest
from prometheus_client import CollectorRegistry

from informer import InformerOptions
from informer.controller import Manager
from tests.examples.test_examples import example
from tests.real.clusters import Cluster, may_read, wait_until
from tests.real.draining import NODES, Pool
from tests.real.test_drain_real import account
from tests.real.test_informer_real import filled_in, node_pool

pytestmark = [pytest.mark.real, pytest.mark.one_client, pytest.mark.usefixtures("realapi_cluster")]


async def test_invalid_or_blocked_nodepool_does_not_hold_up_the_others(
    core: Cluster, caplog: pytest.LogCaptureFixture
) -> None:
    """When several NodePools are scaled to zero, the operator in docs/examples/nodepools.py should drain and delete a
    healthy pool's node without waiting for pools that are invalid or blocked by a PDB.
    """
    program, pool, resource = example("nodepools"), Pool(core, await core.namespace()), await core.nodepools()
    await core.discovered(resource)
    nodes: dict[str, str] = {}
    for name, timeout in {"free": "1h", "blocked": "1h", "unreadable": "1"}.items():
        (nodes[name],) = await pool.nodes(1, **{program.POOL: name})
        await pool.app(name, 2, nodeSelector={program.POOL: name})
        spec = {"replicas": 0, "nodeDrainTimeout": timeout, "nodeVolumeDetachTimeout": "5m"}
        await core.create(resource, node_pool(name, pool.namespace, **spec))
    await pool.budget("blocked", 0)
    untouched = await core.get(NODES, nodes["unreadable"])
    api = await account(
        core,
        may_read(resource) | {"verbs": ["get", "list", "watch"]},
        {"apiGroups": [""], "resources": ["nodes"], "verbs": ["delete"]},
        {"apiGroups": ["", "events.k8s.io"], "resources": ["events"], "verbs": ["create", "patch"]},
    )
    off: dict[str, tuple[datetime, int]] = {}

    async def switch_off(node: str) -> None:
        off.setdefault(node, (datetime.now(UTC), len(await pool.pods(node))))

    @asynccontextmanager
    async def operator() -> AsyncIterator[None]:
        options = InformerOptions(registry=CollectorRegistry())
        manager = Manager("nodepools", leader_election=False, api=api, port=None, handle_signals=False, options=options)
        running = asyncio.ensure_future(program.run(manager, pool.namespace, switch_off))
        try:
            yield
        finally:
            await manager.stop()
            await running

    async def retired(name: str) -> None:
        async def is_gone() -> bool:
            return nodes[name] not in [
                one["metadata"]["name"] for one in (await core.request("GET", NODES.path()))["items"]
            ]

        await wait_until(is_gone)

    async def annotations() -> dict[str, str]:
        found: dict[str, str] = (await core.get(NODES, nodes["blocked"]))["metadata"]["annotations"]
        return found

    async def says_why() -> bool:
        return "raise its maxUnavailable" in (await annotations()).get("example.test/drain", "")

    async with operator():
        await retired("free")
        await wait_until(says_why)
    assert ([*off], off[nodes["free"]][1]) == ([nodes["free"]], 0)

    # The limit is set while no operator runs, and counts from the start that the first one stored.
    since = (await annotations())[program.SINCE]
    limit = int((datetime.now(UTC) - datetime.fromisoformat(since)).total_seconds()) + 4
    await core.patch(resource, "blocked", {"spec": {"nodeDrainTimeout": f"{limit}s"}}, namespace=pool.namespace)
    await core.patch(NODES, nodes["blocked"], {"metadata": {"finalizers": ["kube-informer.test/look"]}})

    async def is_off() -> bool:
        return nodes["blocked"] in off

    async with operator():
        await wait_until(is_off)
        at, pods_left = off[nodes["blocked"]]
        assert (at >= datetime.fromisoformat(since) + timedelta(seconds=limit), pods_left) == (True, 2)
        last = await annotations()
        assert (last[program.SINCE], "2 pods not evicted" in last["example.test/drain"]) == (since, True)
        await core.patch(NODES, nodes["blocked"], {"metadata": {"finalizers": None}})
        await retired("blocked")

        now = await core.get(NODES, nodes["unreadable"])
        assert (now["spec"], now["metadata"]["annotations"]) == (
            untouched["spec"],
            untouched["metadata"]["annotations"],
        )
        assert len(await pool.pods(nodes["unreadable"])) == 2
        errors = {one.getMessage() for one in caplog.records if one.levelno >= logging.ERROR}
        (command,) = {re.findall(r"To fix it, run: (.*)", line)[0] for line in errors}
        await core.shell(filled_in(command))
        await retired("unreadable")
    assert off[nodes["unreadable"]][1] == 0
