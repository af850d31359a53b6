"""What `drain`, `cordon`, `uncordon` and `Drainer` mean."""

import asyncio

import pytest

from eviction import Drainer, DrainError, Requeue, cordon, drain, uncordon
from informer import ApiError, connect
from informer.controller import Condition
from informer.testing.eviction import BUDGETS, NODES, PODS, FakeEvictions, budget


@pytest.fixture(autouse=True)
def evictions(server):
    server.add_resource(NODES)
    for name in ("node-1", "node-2"):
        server.create(NODES, {"metadata": {"name": name}, "spec": {}})
    return FakeEvictions(server)


def pod(app, node="node-1", owner="ReplicaSet", **spec):
    owners = [{"apiVersion": "apps/v1", "kind": owner, "name": app, "uid": app, "controller": True}] if owner else []
    return {
        "metadata": {"name": app, "labels": {"app": app}, "ownerReferences": owners},
        "spec": {"nodeName": node, **spec},
        "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]},
    }


def cordoned(server):
    return [node["metadata"]["name"] for node in server.objects(NODES) if node["spec"].get("unschedulable")]


def pods(server):
    return [one["metadata"]["name"] for one in server.objects(PODS)]


async def test_cordon(server, api):
    """When a node is cordoned and uncordoned, each should be safe to repeat, and an unknown node should be a 404."""
    for command, expected in ((cordon, ["node-1"]), (cordon, ["node-1"]), (uncordon, []), (uncordon, [])):
        await command(api, "node-1")
        assert cordoned(server) == expected
    with pytest.raises(ApiError) as raised:
        await cordon(api, "node-3")
    assert raised.value.status == 404


async def test_script(server, tmp_path):
    """When a script drains a node, it should wait for a budget, and leave the pods of DaemonSets and of other nodes."""
    server.create(BUDGETS, budget("db", {"app": "db"}, allowed=0))
    for one in (pod("db"), pod("web"), pod("logs", owner="DaemonSet"), pod("other", "node-2")):
        server.create(PODS, one)
    asyncio.get_running_loop().call_later(100, server.patch, BUDGETS, "db", {"status": {"disruptionsAllowed": 1}})
    reports = []
    async with connect(server.kubeconfig(tmp_path / "config")) as api:
        result = await drain(api, "node-1", timeout=600, on_progress=reports.append)
    assert result.done
    assert sorted(result.nodes["node-1"].evicted) == ["default/db", "default/web"]
    assert ["default/db"] in [list(report.blocked) for report in reports]
    assert (cordoned(server), pods(server)) == (["node-1"], ["logs", "other"])


async def test_timeout(server, api):
    """When time is up for one node, it should raise with the pod in the way, drain the other, and leave both cordoned."""
    server.create(BUDGETS, budget("db", {"app": "db"}, allowed=0))
    for one in (pod("db"), pod("web", "node-2")):
        server.create(PODS, one)
    with pytest.raises(DrainError, match="default/db") as raised:
        await drain(api, ["node-1", "node-2"], timeout=120)
    first, second = (raised.value.result.nodes[name] for name in ("node-1", "node-2"))
    assert (first.failed, list(first.blocked), second.done) == (True, ["default/db"], True)
    assert (cordoned(server), pods(server)) == (["node-1", "node-2"], ["db"])


@pytest.mark.parametrize(
    ("flag", "delicate"),
    [("force", pod("a", owner=None)), ("delete_emptydir_data", pod("a", volumes=[{"name": "tmp", "emptyDir": {}}]))],
)
async def test_what_would_be_lost(server, api, flag, delicate):
    """When a pod or its data would be lost, it should be evicted only with the flag that allows that."""
    server.create(PODS, delicate)
    with pytest.raises(DrainError, match="default/a"):
        await drain(api, "node-1")
    assert pods(server) == ["a"]
    assert (await drain(api, "node-1", **{flag: True})).done
    assert pods(server) == []


async def test_dry_run(server, api):
    """When it is a dry run, it should change nothing, and say of the selected pods which would go and which not."""
    server.create(BUDGETS, budget("db", {"app": "db"}, allowed=0))
    for app in ("db", "web", "other"):
        server.create(PODS, pod(app))
    version = server.resource_version
    result = await drain(api, "node-1", dry_run=True, pod_selector="app!=other")
    node = result.nodes["node-1"]
    assert (result.done, node.evicted, list(node.blocked)) == (False, ("default/web",), ["default/db"])
    assert server.resource_version == version


async def test_drainer_in_a_manager(server, start, evictions):
    """When an operator drains in steps, it should report the pod in the way, and go on as soon as the budget opens."""

    async def reconcile(node, context):
        if "released.test/drain" not in node.metadata.annotations:
            drainer.forget(node.name)
            return Requeue.DONE
        progress = await drainer.step(node.name)
        reason = "Drained" if progress.done else "Draining"
        await context.patch_status({}, Condition("Drained", progress.done, reason, progress.message))
        return progress.requeue

    server.create(BUDGETS, budget("db", {"app": "db"}, allowed=0))
    for one in (pod("db"), pod("web"), pod("other", "node-2")):
        server.create(PODS, one)
    server.patch(NODES, "node-1", {"metadata": {"annotations": {"released.test/drain": "yes"}}})
    manager = await start()
    controller = manager.controller(manager.factory.informer(NODES), reconcile)
    drainer = Drainer(manager.factory, wake=controller.add)
    await asyncio.sleep(10)
    (condition,) = server.get(NODES, "node-1")["status"]["conditions"]
    assert condition["status"] == "False"
    assert "default/db" in condition["message"]
    server.patch(BUDGETS, "db", {"status": {"disruptionsAllowed": 1}})
    await asyncio.sleep(5)
    (condition,) = server.get(NODES, "node-1")["status"]["conditions"]
    assert condition["status"] == "True"
    assert (cordoned(server), evictions.evicted) == (["node-1"], ["default/web", "default/db"])
