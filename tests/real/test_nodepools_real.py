"""The example operator of NodePools, with the published CRD on a whole control plane."""

from __future__ import annotations

import asyncio
import logging
import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
from prometheus_client import CollectorRegistry

from eviction._drains.send.volumes import ATTACHMENTS
from informer import InformerOptions
from informer.controller import Manager
from informer.resources import EVENTS
from tests.examples.test_examples import example, running
from tests.real.clusters import Cluster, may_read, wait_until
from tests.real.draining import NODES, Pool
from tests.real.test_drain_neighbours_real import DRIVERS, volume
from tests.real.test_drain_real import DAEMON_SETS, account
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
    off: dict[str, int] = {}  # how many pods each machine had when it was switched off

    async def switch_off(node: str) -> None:
        off.setdefault(node, len(await pool.pods(node)))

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
    assert off == {nodes["free"]: 0}

    # The limit is set while no operator runs, and counts from the start that the first one stored.
    since = (await annotations())[program.SINCE]
    await core.patch(resource, "blocked", {"spec": {"nodeDrainTimeout": "1s"}}, namespace=pool.namespace)

    async def needs_attention() -> bool:
        return (await annotations())[program.PROGRESS].startswith("needs attention")

    async with operator():
        await wait_until(needs_attention)
        last = await annotations()
        assert (last[program.SINCE], "2 pods not evicted" in last["example.test/drain"]) == (since, True)
        await pool.allow("blocked", 2)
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
    assert off == dict.fromkeys(nodes.values(), 0)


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


@pytest.mark.parametrize("staying", [[], ["agent"]], ids=["no other volume", "a DaemonSet's volume"])
async def test_timeout_warns_and_a_late_detach_is_awaited(core: Cluster, staying: list[str]) -> None:
    """When a PDB blocks one pod beyond the timeout, and another pod's volume then begins to detach, the operator in
    docs/examples/nodepools.py should record a Warning event, and keep the machine on until both are gone.
    """
    program, pool, resource = example("nodepools"), Pool(core, await core.namespace()), await core.nodepools()
    await core.discovered(resource)
    (node,) = await pool.nodes(1, **{program.POOL: "late"})
    await core.own(DRIVERS, {"metadata": {"name": pool.namespace}, "spec": {"attachRequired": True}})
    for app, volumes in {"web": [], "db": [await volume(pool, "db")]}.items():
        await pool.app(app, 1, volumes=volumes)
        await pool.budget(app, 0)
    for app in staying:
        template = pool.template(app, volumes=[await volume(pool, app)])
        spec = {"selector": {"matchLabels": {"app": app}}, "template": template}
        await core.create(DAEMON_SETS, {"metadata": {"name": app, "namespace": pool.namespace}, "spec": spec})
    off: list[tuple[int, list[str]]] = []

    async def attachments() -> dict[str, str]:
        found = (await core.request("GET", ATTACHMENTS.path()))["items"]
        return {
            one["spec"]["source"]["persistentVolumeName"].removeprefix(f"{pool.namespace}-"): one["metadata"]["name"]
            for one in found
            if one["spec"]["nodeName"] == node
        }

    async def switch_off(_node: str) -> None:
        off.append((len(await pool.pods(node)), list(await attachments())))

    async def attach_all() -> bool:  # acts as the CSI driver's external-attacher
        for name in (await attachments()).values():
            await core.patch(ATTACHMENTS, name, {"status": {"attached": True}}, subresource="status")
        return len((await core.get(NODES, node))["status"].get("volumesAttached", ())) == 1 + len(staying)

    async def has_warning() -> bool:
        selector = f"involvedObject.name={node},type=Warning,reason=DrainStuck"
        return bool((await core.request("GET", f"{EVENTS.path()}?fieldSelector={selector}"))["items"])

    async def is_detaching() -> bool:
        return "deletionTimestamp" in (await core.get(ATTACHMENTS, attachment))["metadata"]

    async def waits_for_the_volume() -> bool:
        assert not off
        return "1 volume not detached yet" in (await core.get(NODES, node))["metadata"]["annotations"][program.PROGRESS]

    async def is_off() -> bool:
        return bool(off)

    await wait_until(attach_all)
    attachment = (await attachments())["db"]
    await core.patch(ATTACHMENTS, attachment, {"metadata": {"finalizers": ["kube-informer.test/attacher"]}})
    await core.create(resource, node_pool("late", pool.namespace, replicas=0, nodeDrainTimeout="1s"))
    api = await account(
        core,
        may_read(resource) | {"verbs": ["get", "list", "watch"]},
        {"apiGroups": [""], "resources": ["nodes"], "verbs": ["delete"]},
        {"apiGroups": [""], "resources": ["events"], "verbs": ["create", "patch"]},
    )
    options = InformerOptions(registry=CollectorRegistry())
    manager = Manager("nodepools", leader_election=False, api=api, port=None, handle_signals=False, options=options)
    async with running(program.run(manager, pool.namespace, switch_off)):
        await wait_until(has_warning)
        await pool.allow("db", 1)
        await wait_until(is_detaching)
        await pool.allow("web", 1)
        await wait_until(waits_for_the_volume)
        await core.patch(ATTACHMENTS, attachment, {"metadata": {"finalizers": None}})
        await wait_until(is_off)
    assert off == [(len(staying), staying)]
