"""Running kopf beside an informer, and migrating an operator from kopf, as the manual describes."""

import asyncio
import contextlib
import logging
import os
import signal
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import pytest
from attrs import define
from kubernetes_asyncio import config
from kubernetes_asyncio.client import ApiException, CoreV1Api

from informer import Duration, Resource
from informer.controller import Manager
from informer.testing import FakeApiServer
from tests.docs.pages import program
from tests.support import PODS

PAGE = "migrate"
NAMESPACES = Resource(
    "", "v1", "namespaces", kind="Namespace", namespaced=False
)  # kopf looks for them before anything else
WEBSITES = Resource("example.test", "v1", "websites", kind="Website")
CONFIG_MAPS = Resource("", "v1", "configmaps", kind="ConfigMap")
EVENTS = Resource("", "v1", "events", kind="Event")
LEASES = Resource("coordination.k8s.io", "v1", "leases", kind="Lease")
KOPFS = "kopf.zalando.org/KopfFinalizerMarker"


@define
class Kopf:
    """kopf, with a registry for the decorators of one program. Imported late, since that takes longer than any test here."""

    module: Any
    registry: Any

    @contextlib.asynccontextmanager
    async def operator(self, server: FakeApiServer, **memo: Any) -> AsyncIterator[None]:
        """At work, and in the end told to stop, as SIGTERM does."""
        kopf = self.module

        @kopf.on.login(registry=self.registry)
        async def login(**_: Any) -> Any:
            return kopf.ConnectionInfo(server=server.url)

        stop = asyncio.Event()
        settings = kopf.OperatorSettings()
        settings.posting.enabled = False
        how = {"settings": settings, "memo": kopf.Memo(**memo), "stop_flag": stop, "clusterwide": True}
        running = asyncio.create_task(kopf.operator(registry=self.registry, **how))
        try:
            yield
            assert not running.done(), running
        finally:
            stop.set()
            async with asyncio.timeout(60):
                await running


@pytest.fixture
def kopf() -> Iterator[Kopf]:
    module = pytest.importorskip("kopf", reason="kopf is not installed; pyproject's group `peers` has it")
    before = module.get_default_registry()
    registry = module.OperatorRegistry()
    module.set_default_registry(registry)
    yield Kopf(module, registry)
    module.set_default_registry(before)


def finalizers(server: FakeApiServer) -> list[str]:
    (site,) = server.objects(WEBSITES)
    return list(site["metadata"].get("finalizers", []))


@pytest.mark.long
async def test_kopf_handlers_can_read_informer_caches(
    kopf: Kopf, kubeconfig: Path, capsys: pytest.CaptureFixture[str], caplog: pytest.LogCaptureFixture
) -> None:
    """When informers run in a task beside kopf, its handlers should see the caches, and kopf should stop promptly and
    cleanly.
    """
    program(PAGE, "seen")
    caplog.set_level(logging.INFO)
    loop = asyncio.get_running_loop()
    async with FakeApiServer([PODS, NAMESPACES]) as server:
        server.kubeconfig(str(kubeconfig))
        server.create(PODS, {"metadata": {"name": "a", "namespace": "x"}, "spec": {"nodeName": "node-1"}})
        async with kopf.operator(server):
            await server.wait_until(lambda: server.open_watches(PODS) == 2)  # kopf's, and the informer's
            await asyncio.sleep(1)
            ending = loop.time()
        assert loop.time() - ending < 1
        assert server.open_watches(PODS) == 0
        assert {request.verb for request in server.requests} & {"create", "update", "patch", "delete"} == set()
    assert "a runs beside ['a']" in capsys.readouterr().out
    assert [record.getMessage() for record in caplog.records if record.levelno >= logging.WARNING] == []
    assert "Activity 'end' succeeded." in [record.getMessage() for record in caplog.records]


async def test_kopf_reports_caches_that_cannot_sync(
    kopf: Kopf, kubeconfig: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """When an informer inside a kopf operator cannot sync because listing pods is forbidden, kopf should log the failed
    startup handler and still be able to shut down.
    """
    program(PAGE, "seen")
    async with FakeApiServer([PODS, NAMESPACES]) as server:
        server.kubeconfig(str(kubeconfig))
        server.forbid(PODS, "list")
        async with kopf.operator(server):
            await asyncio.sleep(70)
    assert "Activity 'start' failed with an exception and will try again in 60 seconds: pods.v1" in caplog.text


def register_publisher(kopf: Any) -> None:
    """The tutorial's operator, as one writes it with kopf."""

    @kopf.on.startup()
    async def connect(memo: Any, **_: Any) -> None:
        memo.core = CoreV1Api(await config.new_client_from_config(os.environ["KUBECONFIG"]))

    @kopf.on.cleanup()
    async def disconnect(memo: Any, **_: Any) -> None:
        await memo.core.api_client.close()

    @kopf.on.create("example.test", "v1", "websites")
    @kopf.on.update("example.test", "v1", "websites", field="spec")
    @kopf.timer("example.test", "v1", "websites", interval=3600, initial_delay=3600)
    async def publish(spec: Any, name: str, namespace: str | None, patch: Any, memo: Any, **_: Any) -> None:
        refresh = Duration.parse(spec.get("refresh", "10m"))
        text = f"server_name {spec['domain']}; refresh {refresh.total_seconds():.0f};"
        config_map = {"metadata": {"name": f"{name}-site"}, "data": {"site.conf": text}}
        kopf.adopt(config_map)
        try:
            await memo.core.create_namespaced_config_map(namespace, config_map)
        except ApiException as error:
            if error.status != 409:  # it exists
                raise
            await memo.core.patch_namespaced_config_map(f"{name}-site", namespace, config_map)
        patch.status["domain"] = spec["domain"]


@pytest.mark.long
@pytest.mark.usefixtures("_examples")
async def test_migration_from_kopf_keeps_the_config_map(kopf: Kopf, kubeconfig: Path) -> None:
    """When a kopf operator is replaced by the equivalent operator from the tutorial, the ConfigMap that kopf created
    should keep its UID, data and owner.
    """
    register_publisher(kopf.module)
    from tutorial import run  # type: ignore[import-not-found]  # on the path by the fixture

    async with FakeApiServer([WEBSITES, CONFIG_MAPS, EVENTS, LEASES, NAMESPACES]) as server, server.api_client() as api:
        server.kubeconfig(str(kubeconfig))
        spec = {"domain": "shop.example", "refresh": "10m"}
        server.create(WEBSITES, {"metadata": {"name": "shop", "namespace": "default"}, "spec": spec})
        async with kopf.operator(server):
            await server.wait_until(lambda: finalizers(server) == [KOPFS] and server.objects(CONFIG_MAPS) != [])
            await asyncio.sleep(1)
            (before,) = server.objects(CONFIG_MAPS)
            server.patch(WEBSITES, "shop", {"spec": {"domain": "new.example"}}, namespace="default")
            await asyncio.sleep(5)
            (changed,) = server.objects(CONFIG_MAPS)
            assert changed["data"] == {"site.conf": "server_name new.example; refresh 600;"}
            server.patch(WEBSITES, "shop", {"spec": {"domain": "shop.example"}}, namespace="default")
            await asyncio.sleep(5)
            server.delete(CONFIG_MAPS, "shop-site", namespace="default")
            await asyncio.sleep(60)
            assert server.objects(CONFIG_MAPS) == []
            await asyncio.sleep(3600)  # the timer
            (again,) = server.objects(CONFIG_MAPS)
            assert again["data"] == before["data"]

        running = asyncio.create_task(run(Manager("websites", leader_election=True, api=api, port=None)))
        await server.wait_until(lambda: "conditions" in server.objects(WEBSITES)[0].get("status", {}))
        (kept,) = server.objects(CONFIG_MAPS)
        assert (kept["metadata"]["uid"], kept["data"]) == (again["metadata"]["uid"], before["data"])
        (owner,) = kept["metadata"]["ownerReferences"]
        assert owner["uid"] == server.objects(WEBSITES)[0]["metadata"]["uid"]

        signal.raise_signal(signal.SIGTERM)
        await running
