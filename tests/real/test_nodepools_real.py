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

from eviction.drains.send.volumes import ATTACHMENTS
from informer import InformerOptions
from informer.controller import Manager
from tests.examples.test_examples import example, running
from tests.real.clusters import Cluster, may_read, wait_until
from tests.real.draining import NODES, Pool
from tests.real.test_drain_neighbours_real import DRIVERS, volume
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
        task = asyncio.ensure_future(program.run(manager, pool.namespace, switch_off))
        try:
            yield
        finally:
            await manager.stop()
            await task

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


async def test_machine_stays_on_through_faults_that_outlast_its_deadline(core: Cluster) -> None:
    """When the operator in docs/examples/nodepools.py is past its deadline, and then lacks permissions, meets a typo and
    restarts while a volume detaches, it should say why it waits, and switch off the machine only once it is empty.
    """
    program, pool, resource = example("nodepools"), Pool(core, await core.namespace()), await core.nodepools()
    await core.discovered(resource)
    (node,) = await pool.nodes(1, **{program.POOL: "faults"})
    await core.own(DRIVERS, {"metadata": {"name": pool.namespace}, "spec": {"attachRequired": True}})
    await pool.app("db", 1, volumes=[await volume(pool, "db")])
    await pool.budget("db", 0)
    off: list[tuple[dict[str, str], list[str]]] = []

    async def attachments() -> list[str]:
        found = (await core.request("GET", ATTACHMENTS.path()))["items"]
        return [one["metadata"]["name"] for one in found if one["spec"]["nodeName"] == node]

    async def switch_off(_node: str) -> None:
        off.append((await pool.pods(node), await attachments()))

    @asynccontextmanager
    async def operator(without: str = "") -> AsyncIterator[None]:
        await core.patch(NODES, node, {"metadata": {"annotations": {"example.test/drain": ""}}})
        api = await account(
            core,
            may_read(resource) | {"verbs": ["get", "list", "watch"]},
            {"apiGroups": [""], "resources": ["nodes"], "verbs": ["list", "watch", "delete"]},
            without=without,
        )
        options = InformerOptions(registry=CollectorRegistry())
        manager = Manager("nodepools", leader_election=False, api=api, port=None, handle_signals=False, options=options)
        async with running(program.run(manager, pool.namespace, switch_off)):
            yield

    async def waits_because(reason: str) -> None:
        async def says_so() -> bool:
            assert not off
            return reason in (await core.get(NODES, node))["metadata"]["annotations"]["example.test/drain"]

        await wait_until(says_so)

    async def set_timeout(duration: str) -> None:
        await core.patch(resource, "faults", {"spec": {"nodeDrainTimeout": duration}}, namespace=pool.namespace)

    async def is_deleted() -> bool:
        return not (await core.request("GET", f"{NODES.path()}?fieldSelector=metadata.name={node}"))["items"]

    # Act as the CSI driver's external-attacher.
    await wait_until(attachments)
    (attachment,) = await attachments()
    await core.patch(ATTACHMENTS, attachment, {"metadata": {"finalizers": ["kube-informer.test/attacher"]}})
    await core.patch(ATTACHMENTS, attachment, {"status": {"attached": True}}, subresource="status")
    await core.patch(NODES, node, {"metadata": {"annotations": {program.SINCE: "2020-01-01T00:00:00Z"}}})
    timeouts = {"nodeDrainTimeout": "10m", "nodeVolumeDetachTimeout": "10m"}
    await core.create(resource, node_pool("faults", pool.namespace, replicas=0, **timeouts))

    async with operator(without="pods"):
        await waits_because('cannot list resource "pods"')
    async with operator(without="pods/eviction"):
        await waits_because('cannot create resource "pods/eviction"')
    async with operator():
        await waits_because("raise its maxUnavailable")
        await set_timeout("1")
        await waits_because("nodeDrainTimeout")
        await pool.allow("db", 1)
        await set_timeout("10m")
        await waits_because("1 volume not detached yet")
    async with operator(without="pods"):
        await waits_because('cannot list resource "pods"')
    async with operator():
        await waits_because("1 volume not detached yet")
        await core.patch(ATTACHMENTS, attachment, {"metadata": {"finalizers": None}})
        await wait_until(is_deleted)
    assert off == [({}, [])]
