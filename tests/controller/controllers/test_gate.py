"""A reconcile waits only for the caches that it may need."""

import asyncio
from typing import Any

import pytest

from informer import KubeObject, Resource, readiness
from informer.controller import Context
from informer.testing import FakeApiServer, faults, match
from tests.controller.managing import Calls, managing, named
from tests.controller.operating import CONFIG_MAPS, LEASES, WEBSITES

MONITORS = Resource("monitoring.test", "v1", "monitors", kind="Monitor")
TENANTS = Resource("example.test", "v1", "tenants", kind="Tenant", namespaced=False)
TROUBLES = {
    "forbidden": faults.status_answer(403, "Forbidden", "no"),
    "failing": faults.status_answer(500, "InternalError", "no"),
    "hidden by a proxy": faults.status_answer(404, "NotFound", 'namespaces "b" not found'),
    "slow": faults.Delay(60),
}


@pytest.fixture(autouse=True)
async def websites(server: FakeApiServer) -> None:
    for key in ("a/w", "b/w"):
        server.create(WEBSITES, named(key))


@pytest.mark.long
@pytest.mark.parametrize("resource", [WEBSITES, CONFIG_MAPS], ids=str)
@pytest.mark.parametrize("trouble", TROUBLES)
async def test_unsynced_namespace_blocks_only_its_own_keys(
    server: FakeApiServer, caplog: pytest.LogCaptureFixture, resource: Resource, trouble: str
) -> None:
    """When one of two namespaces cannot be listed, the controller should still reconcile the objects of the other. The
    log should name the unsynced namespace, and the readiness probe should fail.
    """
    fault, runs = server.faults.add(match("list", resource, namespace="b"), TROUBLES[trouble], times=None), Calls()
    async with managing(server.api_client(), elect=True) as manager:
        own, owned = (manager.factory.informer(one, namespace=["a", "b"]) for one in (WEBSITES, CONFIG_MAPS))
        controller = manager.controller(own, runs).owns(owned)
        await asyncio.sleep(35 if trouble == "slow" else 8)
        controller.add("b/w")
        await asyncio.sleep(1)
        assert runs == ["a/w"]
        assert f"{resource} (ns=b) is not synced" in caplog.text
        assert readiness(own, owned)[0] == 503
        server.faults.remove(fault)
        await asyncio.sleep(40)
        assert "b/w" in runs
    assert "ERROR" not in caplog.text


@pytest.mark.long
@pytest.mark.parametrize("why", ["handler", "cluster-scoped", "unnamed", "every namespace"])
async def test_manager_does_not_become_leader_until_a_required_cache_syncs(server: FakeApiServer, why: str) -> None:
    """When a manager's only controller depends on a ConfigMap cache that cannot sync for lack of RBAC permissions, the
    manager should neither become the leader nor start reconciling until access is granted.
    """
    server.add_resource(TENANTS)
    server.create(TENANTS, {"metadata": {"name": "t"}})
    server.forbid(CONFIG_MAPS, namespace=None if why == "every namespace" else "b")
    runs = Calls()
    async with managing(server.api_client(), elect=True) as manager:
        ask = manager.factory.informer
        manager.controller(ask(TENANTS) if why == "cluster-scoped" else ask(WEBSITES, namespace=["a", "b"]), runs)
        other = ask(CONFIG_MAPS, namespace="b" if why == "unnamed" else ["a", "b"])
        if why == "handler":
            other.add_handler(on_add=lambda _: None)
        await asyncio.sleep(45)
        assert (runs, manager.leads) == ([], False)
        server.allow(CONFIG_MAPS)
        await asyncio.sleep(65)
        assert runs


@pytest.mark.long
async def test_forbidden_informer_blocks_only_its_own_controller(
    server: FakeApiServer, caplog: pytest.LogCaptureFixture
) -> None:
    """When a manager runs a ConfigMap controller and a custom resource controller, and RBAC forbids listing ConfigMaps,
    only the ConfigMap controller should be kept from reconciling.
    """
    server.forbid(CONFIG_MAPS, "list")
    others = Calls()

    async def reconcile(obj: KubeObject, context: Context) -> None:
        await context.apply(CONFIG_MAPS, named(obj.key))

    async with managing(server.api_client()) as manager:
        manager.controller(manager.factory.informer(WEBSITES), reconcile)
        manager.controller(manager.factory.informer(CONFIG_MAPS), others)
        await asyncio.sleep(30)
        assert (len(server.objects(CONFIG_MAPS)), others) == (2, [])
        assert "have not seen" not in caplog.text
        server.allow(CONFIG_MAPS)
        await asyncio.sleep(65)
        assert {*others} == {"a/w", "b/w"}


async def test_change_is_not_lost_if_its_mapping_reads_an_unsynced_cache(server: FakeApiServer) -> None:
    """When a ConfigMap event cannot be mapped to reconcile requests because one namespace has not synced, the
    controller should reconcile its objects in the synced namespace instead of dropping the event.
    """
    server.forbid(WEBSITES, namespace="b")
    runs = Calls()
    async with managing(server.api_client()) as manager:
        own = manager.factory.informer(WEBSITES, namespace=["a", "b"])
        manager.controller(own, runs).watches(manager.factory.informer(CONFIG_MAPS), lambda _: own.lister.keys())
        await asyncio.sleep(20)
        server.create(CONFIG_MAPS, named("a/c"))
        await asyncio.sleep(20)
        assert runs == ["a/w", "a/w"]


@pytest.mark.parametrize("end", ["synced", "removed"])
async def test_reconciles_in_an_added_namespace_wait_for_the_owned_objects_cache(
    server: FakeApiServer, end: str
) -> None:
    """When a controller that owns ConfigMaps starts watching another namespace, it should reconcile nothing there while
    the ConfigMap informer is still listing that namespace.
    """
    server.faults.add(match("list", CONFIG_MAPS, namespace="b"), faults.Delay(20))
    runs = Calls()
    async with managing(server.api_client()) as manager:
        own, owned = (manager.factory.informer(one, namespace=["a"]) for one in (WEBSITES, CONFIG_MAPS))
        manager.controller(own, runs).owns(owned)
        await asyncio.sleep(1)
        adding = asyncio.gather(own.add_namespace("b"), owned.add_namespace("b"), return_exceptions=True)
        await asyncio.sleep(10)
        assert runs == ["a/w"]
        if end == "removed":
            await owned.remove_namespace("b")
        await adding
        await asyncio.sleep(6)
        assert runs == ["a/w", "b/w"]


@pytest.mark.long
@pytest.mark.parametrize("optional", [True, False])
async def test_missing_crd_blocks_reconciles_unless_optional(
    server: FakeApiServer, caplog: pytest.LogCaptureFixture, optional: bool
) -> None:
    """When a manager starts with an informer whose CRD is missing, even a controller for a different resource should
    wait until the CRD is installed. Marking that informer as optional should let the controller start anyway.
    """
    seen: list[bool] = []

    async def reconcile(*_: Any) -> None:
        seen.append(monitors.health.installed)

    async with managing(server.api_client(), elect=True) as manager:
        monitors = manager.factory.informer(MONITORS, optional=optional)
        manager.controller(manager.factory.informer(WEBSITES, namespace="a"), reconcile)
        manager.controller(monitors, Calls())
        await asyncio.sleep(10)
        assert ("optional=True" in caplog.text) is not optional
        server.add_resource(MONITORS)
        await asyncio.sleep(60)
        assert seen == ([False, True] if optional else [True])
        server.remove_resource(MONITORS)
        await asyncio.sleep(10)
        seen.clear()
        server.create(WEBSITES, named("a/new"))
        await asyncio.sleep(1)
        assert seen == [not optional]


@pytest.mark.long
async def test_new_leader_does_not_wait_for_a_forbidden_namespace(
    server: FakeApiServer, caplog: pytest.LogCaptureFixture
) -> None:
    """When a newly elected leader relists its two namespaces and one returns 403 Forbidden, the leader should log the
    failure and reconcile the other namespace without waiting for a timeout.
    """
    server.create(LEASES, named("default/test") | {"spec": {"holderIdentity": "other", "leaseDurationSeconds": 15}})
    runs = Calls()
    async with managing(server.api_client(), elect=True) as manager:
        manager.controller(manager.factory.informer(WEBSITES, namespace=["a", "b"]), runs)
        await asyncio.sleep(5)
        server.delete(WEBSITES, "w", namespace="b")
        server.forbid(WEBSITES, namespace="b")
        await asyncio.sleep(25)
        assert runs == ["a/w"]
    assert f"could not list {WEBSITES} (ns=b)" in caplog.text


@pytest.mark.long
@pytest.mark.parametrize("status", [429, 500])
@pytest.mark.parametrize("part", ["namespace", "informer"])
async def test_failed_relist_delays_only_the_reconciles_that_need_it(
    server: FakeApiServer, status: int, part: str
) -> None:
    """When a newly elected leader relists its two namespaces and one LIST keeps failing, the leader should reconcile
    the healthy namespace without waiting. After a timeout, it should reconcile the failing namespace from its existing
    cache.
    """
    server.create(LEASES, named("default/test") | {"spec": {"holderIdentity": "other", "leaseDurationSeconds": 5}})
    runs = Calls()
    async with managing(server.api_client(), elect=True) as manager:
        for namespace in [["a", "b"]] if part == "namespace" else ["a", "b"]:
            manager.controller(manager.factory.informer(WEBSITES, namespace=namespace), runs, name=namespace[0])
        await asyncio.sleep(1)
        server.faults.add(match("list", WEBSITES, namespace="b"), faults.status_answer(status, "No", "no"), times=None)
        await asyncio.sleep(20)
        assert runs == ["a/w"]
        await asyncio.sleep(25)
        assert runs == ["a/w", "b/w"]


@pytest.mark.long
@pytest.mark.parametrize("offset", [0.5, 1.0, 1.5, 2.0])
async def test_fully_synced_standby_acquires_the_lease_before_a_partly_synced_one(
    server: FakeApiServer, offset: float
) -> None:
    """When two standby replicas compete for a released Lease and only one has synced all its caches, the fully synced
    replica should win. Once it stops, the other replica should take over.
    """
    server.create(LEASES, named("default/test") | {"spec": {"holderIdentity": "other", "leaseDurationSeconds": 60}})
    server.forbid(WEBSITES, namespace="b")
    async with managing(server.api_client(), elect=True) as partial:
        partial.controller(partial.factory.informer(WEBSITES, namespace=["a", "b"]), Calls())
        await asyncio.sleep(8)
        async with managing(server.api_client(), elect=True) as synced:
            synced.controller(synced.factory.informer(WEBSITES, namespace="a"), Calls())
            await asyncio.sleep(offset)
            server.patch(LEASES, "test", {"spec": {"holderIdentity": ""}}, namespace="default")
            await asyncio.sleep(3)
            assert (partial.leads, synced.leads) == (False, True)
        await asyncio.sleep(8)
        assert partial.leads


async def test_reconcile_that_reads_an_unsynced_cache_is_retried(
    server: FakeApiServer, caplog: pytest.LogCaptureFixture
) -> None:
    """When a reconcile reads the lister of an informer that has not synced, the reconcile should be retried later
    instead of seeing an empty cache. No error should be logged.
    """
    server.create(CONFIG_MAPS, named("a/c"))
    server.forbid(CONFIG_MAPS)
    seen = []

    async def reconcile(*_: Any) -> None:
        seen.append(len(maps.lister))

    async with managing(server.api_client()) as manager:
        maps = manager.factory.informer(CONFIG_MAPS)
        manager.controller(maps, Calls())
        manager.controller(manager.factory.informer(WEBSITES), reconcile)
        await asyncio.sleep(10)
        server.allow(CONFIG_MAPS)
        await asyncio.sleep(30)
    assert {*seen} == {1}
    assert "ERROR" not in caplog.text
