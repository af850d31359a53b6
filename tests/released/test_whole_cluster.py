"""A singleton, a leader's task, `patch_object`, and a pydantic status that sets only some fields."""

import asyncio

import pytest

from informer import ApiError
from informer.controller import Condition, Requeue
from tests.released.shop_operator import CONFIG_MAPS, SHOPS


def shop(name, **content):
    return {"metadata": {"name": name}, "spec": {"domain": f"{name}.example"}, **content}


def patches(server):
    return [request for request in server.requests if request.method == "PATCH"]


async def test_singleton(server, start):
    """When a singleton watches an informer, it should run at the start, after a change and when its requeue is due."""
    manager = await start()
    shops = manager.factory.informer(SHOPS)
    counts = []

    async def count(context):
        counts.append(len(shops.lister))
        body = {"metadata": {"name": "totals", "namespace": "default"}, "data": {"shops": str(counts[-1])}}
        await context.apply(CONFIG_MAPS, body)
        return Requeue.after(600)

    manager.singleton(count).watches(shops)
    await asyncio.sleep(5)
    server.create(SHOPS, shop("a"))
    await asyncio.sleep(5)
    assert counts == [0, 1]
    totals = server.get(CONFIG_MAPS, "totals")
    assert (totals["data"], totals["metadata"].get("ownerReferences")) == ({"shops": "1"}, None)
    await asyncio.sleep(700)
    assert counts == [0, 1, 1]


async def test_task(start):
    """When a task raises, it should be started again; and when the manager stops, it should be cancelled."""
    history = []

    async def consume():
        history.append("started")
        if len(history) == 1:
            raise ConnectionError
        try:
            await asyncio.Event().wait()
        finally:
            history.append("cancelled")

    manager = await start()
    manager.task(consume)
    await asyncio.sleep(60)
    assert history == ["started", "started"]
    await manager.stop()
    assert history == ["started", "started", "cancelled"]


async def test_patch_object(server, start):
    """When another object is patched, it should be merged, not be owned, and not be patched again while nothing differs."""
    server.create(CONFIG_MAPS, {"metadata": {"name": "dns"}, "data": {"keep": "1", "drop": "1"}})
    server.create(SHOPS, shop("a"))
    returned = []

    async def register(obj, context):
        patch = {"data": {obj.name: obj["spec"]["domain"], "drop": None}}
        returned.append((await context.patch_object(CONFIG_MAPS, "dns", patch))["data"])
        return Requeue.after(10)

    manager = await start()
    manager.factory.informer(CONFIG_MAPS)
    manager.controller(manager.factory.informer(SHOPS), register)
    await asyncio.sleep(25)
    assert returned == [{"keep": "1", "a": "a.example"}] * 3
    assert "ownerReferences" not in server.get(CONFIG_MAPS, "dns")["metadata"]
    assert len(patches(server)) == 1


async def test_patch_object_of_a_status(server, start):
    """When a status patch has a list of conditions as plain dicts, that list should replace the stored one as it is."""
    stored = {"type": "Resolved", "status": "True", "reason": "Found", "lastTransitionTime": "2026-01-01T00:00:00Z"}
    server.create(SHOPS, shop("a", status={"plan": "free", "conditions": [stored]}))
    conditions = [{"type": "Ready", "status": "False"}]

    async def report(context):
        patch = {"status": {"conditions": conditions}}
        await context.patch_object(SHOPS, "a", patch, namespace="default", subresource="status")

    (await start()).singleton(report)
    await asyncio.sleep(5)
    assert server.get(SHOPS, "a")["status"] == {"plan": "free", "conditions": conditions}


async def test_patch_object_never_creates(server, start):
    """When the object of a patch does not exist, it should raise a 404 and create nothing."""
    statuses = []

    async def register(context):
        try:
            await context.patch_object(CONFIG_MAPS, "dns", {"data": {"a": "1"}}, namespace="default")
        except ApiError as error:
            statuses.append(error.status)

    (await start()).singleton(register)
    await asyncio.sleep(5)
    assert (statuses, server.objects(CONFIG_MAPS)) == ([404], [])


async def test_partial_pydantic_status(server, start):
    """When a pydantic status sets only some fields, the others should keep their stored values, and no default be written."""
    pydantic = pytest.importorskip("pydantic", minversion="2.11")

    class Status(pydantic.BaseModel):
        phase: str = ""
        ready: bool = False
        visitors: int = 0

    async def fail(_shop, context):
        await context.patch_status(Status(phase="Failed"), Condition("Ready", False, "Failed"))

    server.create(SHOPS, shop("a", status={"phase": "Running", "ready": True}))
    manager = await start()
    manager.controller(manager.factory.informer(SHOPS), fail)
    await asyncio.sleep(5)
    status = server.get(SHOPS, "a")["status"]
    assert [condition["type"] for condition in status.pop("conditions")] == ["Ready"]
    assert status == {"phase": "Failed", "ready": True}
