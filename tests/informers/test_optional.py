"""Informers of kinds that may not be installed."""

import asyncio
import logging
from collections.abc import AsyncIterator
from typing import Any

import pytest
from attrs import evolve
from prometheus_client import CollectorRegistry

from informer import InformerFactory, InformerOptions, SyncError, readiness
from informer.testing import FakeApiServer, faults, match
from tests.support import CLUSTERS, TIMEOUT_CHECK, WIDGETS, Replay

NOT_FOUND = faults.status_answer(404, "NotFound", "the server could not find the requested resource")


def install(server: FakeApiServer) -> None:
    server.add_resource(WIDGETS)
    for name, timeout in (("good", "1m"), ("bad", "1")):
        server.create(WIDGETS, {"metadata": {"name": name, "namespace": "a"}, "spec": {"timeout": timeout}})


@pytest.fixture
async def server() -> AsyncIterator[FakeApiServer]:
    async with FakeApiServer([CLUSTERS]) as server:
        yield server


@pytest.fixture
async def factory(server: FakeApiServer) -> AsyncIterator[InformerFactory]:
    async with server.api_client() as client, InformerFactory(client) as factory:
        yield factory


@pytest.mark.long
@pytest.mark.parametrize(("initial_list", "namespace"), [("list", "a"), ("stream", "a"), ("list", ["a", "b"])])
async def test_optional_kind_is_watched_while_installed_and_empty_otherwise(
    server: FakeApiServer, caplog: pytest.LogCaptureFixture, initial_list: Any, namespace: Any
) -> None:
    """When the CRD of an `optional=True` informer is installed or uninstalled, the informer should notice within a
    minute. While the CRD is absent, the informer should be ready and have an empty cache.
    """
    registry, replay = CollectorRegistry(), Replay()
    options = InformerOptions(registry=registry, initial_list=initial_list)
    labels = {"resource": str(WIDGETS), "informer": "ns=a"}
    async with server.api_client() as client, InformerFactory(client, options=options) as factory:
        informer = factory.informer(WIDGETS, namespace=namespace, optional=True, checks=[TIMEOUT_CHECK])
        await informer.add_handler(on_change=replay).wait_for_sync(timeout=1)
        for seconds in (700, 60):
            await asyncio.sleep(seconds)
            await informer.relist()
            assert readiness(informer) == (200, f"{informer.name}: live, synced, not installed\n")
            assert registry.get_sample_value("informer_installed", labels) == 0
            assert (len(informer.lister), replay.known, factory.quarantined()) == (0, {}, [])
            install(server)
            await asyncio.sleep(60)
            assert informer.health.installed
            assert registry.get_sample_value("informer_installed", labels) == 1
            assert replay.known.keys() == informer.lister.keys() == {"a/good"}
            server.remove_resource(WIDGETS)
    assert not [one for one in caplog.records if one.levelno > logging.INFO and one.name != "informer.degraded"]


@pytest.mark.quick_cases(2)
@pytest.mark.parametrize("trouble", ["forbidden", "starting", "proxy", "discovered", "no discovery"])
async def test_errors_are_not_mistaken_for_an_uninstalled_kind(
    server: FakeApiServer, factory: InformerFactory, trouble: str
) -> None:
    """When an informer tolerates a missing CRD (`optional=True`) and its LIST gets an inconclusive error, it should
    report `failing` instead of "not installed". Examples are a 403, a proxy's 404, and a 404 from an API server that is
    still starting.
    """
    match trouble:
        case "forbidden":
            server.faults.add(match("list"), faults.status_answer(403, "Forbidden", "no"), times=None)
        case "starting":
            server.faults.add(lambda one: one.path == "/readyz", faults.status_answer(500, "", "not yet"), times=None)
        case "proxy":
            server.faults.add(lambda _: True, NOT_FOUND, times=None)
        case "discovered":
            install(server)
            server.faults.add(match("list", WIDGETS), NOT_FOUND, times=None)
        case _:
            server.faults.add(lambda one: one.path == "/apis", faults.status_answer(200, "", "hello"), times=None)
    informer = factory.informer(WIDGETS, optional=True)
    await asyncio.sleep(60)
    assert (informer.health.state, informer.health.synced, informer.health.installed) == ("failing", False, True)


async def test_kind_installed_during_an_outage_is_found_afterwards(
    server: FakeApiServer, factory: InformerFactory
) -> None:
    """When an informer is waiting for a missing CRD, and the CRD is installed while the API server is unreachable, the
    informer should cache the new objects once the server is back.
    """
    informer = factory.informer(WIDGETS, optional=True)
    await informer.wait_for_sync()
    await server.stop()
    await asyncio.sleep(200)
    assert informer.health.state == "failing"
    install(server)
    await server.start()
    await asyncio.sleep(130)
    assert (informer.health.state, len(informer.lister)) == ("live", 2)


async def test_unserved_version_keeps_the_cache_and_names_the_served_one(
    server: FakeApiServer, factory: InformerFactory, caplog: pytest.LogCaptureFixture
) -> None:
    """When a watched CRD switches from serving v1 to only v2, the informer should not treat the CRD as uninstalled. It
    should keep its cache and show an error naming v2 in `informer.health`.
    """
    install(server)
    informer = factory.informer(WIDGETS, optional=True)
    await asyncio.sleep(5)
    server.add_resource(evolve(WIDGETS, version="v2"))
    with server.drop_events():
        server.remove_resource(WIDGETS)
    new = factory.informer(WIDGETS, namespace="a", optional=True)
    await asyncio.sleep(60)
    assert (informer.health.state, len(informer.lister)) == ("failing", 2)
    assert "no longer served; the server has it only as v2" in str(informer.health.last_error)
    assert not new.health.installed
    assert "not installed (the server has it only as v2)" in caplog.text


async def test_wrong_scope_fails_the_sync_with_a_hint(factory: InformerFactory) -> None:
    """When a user mistakenly declares a cluster-scoped resource as namespaced, `wait_for_sync` should raise an error
    that suggests `namespaced=False`, even if the informer is configured to tolerate missing CRDs.
    """
    informer = factory.informer(evolve(CLUSTERS, namespaced=True), namespace="a", optional=True)
    with pytest.raises(SyncError, match="is cluster-scoped: pass namespaced=False"):
        await asyncio.wait_for(informer.wait_for_sync(), 100)


async def test_namespaced_informer_fails_if_its_crd_is_installed_cluster_scoped(
    server: FakeApiServer, factory: InformerFactory
) -> None:
    """When a single-namespace informer tolerates a missing CRD (`optional=True`) and the CRD is then installed as
    cluster-scoped, the informer should report `failing` with an "is cluster-scoped" error. It should recover once the
    CRD is uninstalled.
    """
    informer = factory.informer(WIDGETS, namespace="a", optional=True)
    await informer.wait_for_sync()
    server.add_resource(evolve(WIDGETS, namespaced=False))
    await asyncio.sleep(400)
    assert informer.health.state == "failing"
    assert "is cluster-scoped" in str(informer.health.last_error)
    server.remove_resource(evolve(WIDGETS, namespaced=False))
    await asyncio.sleep(130)
    assert informer.health.state == "live"
