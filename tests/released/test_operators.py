"""What the calls of an operator mean."""

import asyncio

import pytest
from kubernetes_asyncio.config import ConfigException

from eviction import Requeue
from informer.controller import Condition, Manager, RetryError, TerminalError
from tests.released.shop_operator import CONFIG_MAPS, SHOPS, reconcile


def shop(name, **metadata):
    return {"metadata": {"name": name, **metadata}, "spec": {"domain": f"{name}.example"}}


async def test_routing_table(server, start):
    """When each run applies one whole table, it should hold exactly what the last run wrote, whichever object that was for."""
    manager = await start()
    shops = manager.factory.informer(SHOPS)
    manager.factory.informer(CONFIG_MAPS)

    async def route(_shop, context):
        data = {one["spec"]["domain"]: one.name for one in shops.lister.list()}
        await context.apply(CONFIG_MAPS, {"metadata": {"name": "routes"}, "data": data}, owned=False)

    manager.controller(shops, route)
    for name in "ab":
        server.create(SHOPS, shop(name))
        await asyncio.sleep(5)
    server.patch(SHOPS, "a", {"spec": {"domain": "new.example"}})
    await asyncio.sleep(5)
    routes = server.get(CONFIG_MAPS, "routes")
    assert routes["data"] == {"new.example": "a", "b.example": "b"}
    assert [entry["manager"] for entry in routes["metadata"]["managedFields"]] == ["shops"]
    assert not routes["metadata"].get("ownerReferences")


async def test_status_step_by_step(server, start):
    """When a status is filled by several calls, it should keep what a call does not name, at any depth, and drop what is None."""

    async def fill(_shop, context):
        await context.patch_status({"steps": {"dns": "done"}}, Condition("Resolved", True, "Found"))
        await context.patch_status({"steps": {"tls": "done", "old": None}}, Condition("Ready", None, "Waiting"))

    server.create(SHOPS, {**shop("a"), "status": {"steps": {"old": "done", "billing": "done"}}})
    manager = await start()
    manager.controller(manager.factory.informer(SHOPS), fill)
    await asyncio.sleep(5)
    status = server.get(SHOPS, "a")["status"]
    assert status["steps"] == {"billing": "done", "dns": "done", "tls": "done"}
    assert {one["type"]: one["status"] for one in status["conditions"]} == {"Resolved": "True", "Ready": "Unknown"}


@pytest.mark.parametrize("cached", [True, False])
async def test_taking_over_from_helm(server, start, cached):
    """When an object without a controller is applied with `adopt=True`, it should keep the fields that the body lacks."""

    async def adopt(obj, context):
        await context.apply(CONFIG_MAPS, {"metadata": {"name": obj.name}, "data": obj["spec"]}, adopt=True)

    made = server.create(CONFIG_MAPS, {"metadata": {"name": "a"}, "data": {"domain": "old.example", "chart": "1"}})
    owner = server.create(SHOPS, shop("a"))
    manager = await start()
    controller = manager.controller(manager.factory.informer(SHOPS), adopt)
    if cached:
        controller.owns(manager.factory.informer(CONFIG_MAPS))
    await asyncio.sleep(5)
    taken = server.get(CONFIG_MAPS, "a")
    assert taken["data"] == {"domain": "a.example", "chart": "1"}
    assert taken["metadata"]["uid"] == made["metadata"]["uid"]
    (reference,) = taken["metadata"]["ownerReferences"]
    assert (reference["uid"], reference["controller"]) == (owner["metadata"]["uid"], True)


async def test_two_installations_with_one_finalizer(server, start):
    """When an object moves to another installation with the same finalizer, only that one should clean up after it."""
    cleaned = []

    async def install(colour):
        async def idle(_shop, _context):
            pass

        async def clean_up(obj, _context):
            cleaned.append((colour, obj.name))

        manager = await start(colour)
        shops = manager.factory.informer(SHOPS, label_selector=f"colour={colour}")
        manager.controller(shops, idle, name=colour).finalizer("released.test/domain", clean_up, unselected=False)

    await install("blue")
    server.create(SHOPS, shop("a", labels={"colour": "blue"}))
    await asyncio.sleep(5)
    server.patch(SHOPS, "a", {"metadata": {"labels": {"colour": "green"}}})
    await asyncio.sleep(5)
    server.delete(SHOPS, "a")
    await asyncio.sleep(120)
    assert server.get(SHOPS, "a")["metadata"]["finalizers"] == ["released.test/domain"]
    await install("green")
    await asyncio.sleep(5)
    assert cleaned == [("green", "a")]
    assert server.objects(SHOPS) == []


async def test_owned_objects_are_repaired(server, start):
    """When a person changes or deletes what the operator has applied, it should be put back."""
    server.create(SHOPS, shop("a"))
    manager = await start()
    manager.controller(manager.factory.informer(SHOPS), reconcile).owns(manager.factory.informer(CONFIG_MAPS))
    await asyncio.sleep(5)
    server.patch(CONFIG_MAPS, "a", {"data": {"domain": "typo.example"}})
    await asyncio.sleep(5)
    assert server.get(CONFIG_MAPS, "a")["data"] == {"domain": "a.example"}
    server.delete(CONFIG_MAPS, "a")
    await asyncio.sleep(5)
    assert server.get(CONFIG_MAPS, "a")["data"] == {"domain": "a.example"}


async def test_patch_and_delete(server, start):
    """When a run deletes with `foreign=True` and patches its object, it should delete, accept what is gone, and merge."""

    async def tidy(_shop, context):
        await context.delete(CONFIG_MAPS, "legacy", foreign=True)
        await context.delete(CONFIG_MAPS, "never-there")
        await context.patch({"metadata": {"labels": {"tidy": "yes"}}})

    server.create(CONFIG_MAPS, {"metadata": {"name": "legacy"}})
    server.create(SHOPS, shop("a", labels={"team": "web"}))
    manager = await start()
    manager.controller(manager.factory.informer(SHOPS), tidy)
    await asyncio.sleep(5)
    assert server.objects(CONFIG_MAPS) == []
    assert server.get(SHOPS, "a")["metadata"]["labels"] == {"team": "web", "tidy": "yes"}


async def test_when_a_key_runs_again(server, start):
    """When runs fail, ask to come again and give up, the key should be retried, requeued and left alone."""
    outcomes = [RetryError("not yet"), KeyError("a bug"), Requeue.after(600), TerminalError("never")]
    failures = []

    async def run(_shop, context):
        failures.append(context.failures)
        if isinstance(outcome := outcomes.pop(0), Exception):
            raise outcome
        return outcome

    server.create(SHOPS, shop("a"))
    manager = await start()
    manager.controller(manager.factory.informer(SHOPS), run)
    await asyncio.sleep(590)
    assert failures == [0, 1, 2]
    await asyncio.sleep(1000)
    assert failures == [0, 1, 2, 0]


async def test_bad_kubeconfig(monkeypatch, tmp_path):
    """When the kubeconfig has no context, a manager should raise what catches as kubernetes-asyncio's ConfigException."""
    (tmp_path / "config").write_text("apiVersion: v1\nkind: Config\n")
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "config"))
    monkeypatch.delenv("KUBERNETES_SERVICE_HOST", raising=False)
    with pytest.raises(ConfigException):
        async with Manager("shops", leader_election=False, port=None, handle_signals=False):
            pass
