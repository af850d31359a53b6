"""The released programs that set up controllers."""

import asyncio
import base64
import signal
import socket
import sqlite3
from contextlib import closing
from functools import partial
from types import SimpleNamespace
from typing import Any
from unittest import mock

from aiohttp.test_utils import TestClient, TestServer
from prometheus_client import CollectorRegistry

from informer import (
    InformerOptions,
    Shard,
    checks,
)
from informer.controller import Manager
from informer.resources import (
    CONFIG_MAPS,
    DEPLOYMENTS,
    LEASES,
    PODS,
    SECRETS,
)
from informer.testing import FakeApiServer, now
from tests.released.manual.support import (
    WEBSITES,
    Calls,
    cluster,
    managing,
    named,
    new_manager,
    running,
    scenario,
    stored,
    websites,
)


@scenario("controller/operate")
async def _(names):
    async with websites() as (server, api):
        bad = {"metadata": {"name": "bad", "namespace": "shop"}, "spec": {"domain": "bad.test", "refresh": "1"}}
        server.create(WEBSITES, bad)
        names["Manager"] = partial(Manager, api=api, port=None)
        running = asyncio.create_task(names["operate"]())
        await server.wait_until(lambda: len(server.objects(CONFIG_MAPS)) == 1)
        server.patch(WEBSITES, "bad", {"spec": {"refresh": "1m"}}, namespace="shop")
        await server.wait_until(lambda: len(server.objects(CONFIG_MAPS)) == 2)
        signal.raise_signal(signal.SIGTERM)
        await running


@scenario("operators/application")
async def _(names):
    runs: list[str] = []

    async def reconcile(website: Any, _context: object) -> None:
        runs.append(website.key)

    async with websites() as (server, api):
        names["Manager"] = partial(Manager, api=api)
        async with TestClient(TestServer(await names["application"](reconcile))) as leader:
            await asyncio.sleep(5)
            async with TestClient(TestServer(await names["application"](reconcile))) as standby:
                await asyncio.sleep(5)
                assert [(await one.post("/deployed/shop/a")).status for one in (standby, leader)] == [503, 202]
                await asyncio.sleep(5)
        assert runs == ["shop/a", "shop/a"]
        assert not server.objects(LEASES)[0]["spec"].get("holderIdentity")


@scenario("namespaces/share")
async def _(names):
    async with websites() as (server, api):
        names["Manager"] = partial(Manager, api=api, port=None, handle_signals=False)
        replicas = []
        for number in range(3):
            hostname = f"websites-{number}"
            names["Shard"] = SimpleNamespace(from_hostname=partial(Shard.from_hostname, hostname=hostname))
            replicas.append(asyncio.create_task(names["share"]()))
            await asyncio.sleep(1)
        assert server.get(CONFIG_MAPS, "a", namespace="shop")["data"] == {"domain": "a.test"}
        assert len([one for one in server.requests if one.method == "PATCH"]) == 1
        for replica in replicas:
            replica.cancel()
        await asyncio.wait(replicas)


@scenario("controller/manage_records")
async def _(names):
    async with websites() as (server, _api), managing(server.api_client()) as manager:
        names["manage_records"](manager)
        await asyncio.sleep(1)
        assert names["records"] == {"shop/a": "a.test"}
        assert server.get(WEBSITES, "a", namespace="shop")["metadata"]["finalizers"] == ["example.test/dns"]
        server.delete(WEBSITES, "a", namespace="shop")
        await server.wait_until(lambda: server.objects(WEBSITES) == [])
    assert names["records"] == {}


@scenario("controller/release_domain")
async def _(names):
    names["domains"].add("a.test")
    async with websites() as (server, _api), managing(server.api_client()) as manager:
        informer = manager.factory.informer(WEBSITES, checks=[checks.duration("spec.refresh")])
        manager.controller(informer, Calls()).finalizer("example.test/domain", names["release_domain"])
        await asyncio.sleep(1)
        server.patch(WEBSITES, "a", {"spec": {"refresh": "1"}}, namespace="shop")
        server.delete(WEBSITES, "a", namespace="shop")
        await server.wait_until(lambda: server.objects(WEBSITES) == [])
    assert names["domains"] == set()


@scenario("operators/list_domains")
async def _(names):
    async with websites() as (server, _api), managing(server.api_client()) as manager:
        names["list_domains"](manager, manager.factory.informer(WEBSITES, checks=[checks.duration("spec.refresh")]))
        await asyncio.sleep(1)
        server.create(WEBSITES, {"metadata": {"name": "b", "namespace": "shop"}, "spec": {"domain": "b.test"}})
        await asyncio.sleep(1)
        assert server.get(CONFIG_MAPS, "domains", namespace="ops")["data"] == {"all": "a.test b.test"}
        # A quarantined Website keeps its domain only until it is deleted.
        server.patch(WEBSITES, "a", {"spec": {"refresh": "1"}}, namespace="shop")
        await asyncio.sleep(1)
        server.delete(WEBSITES, "a", namespace="shop")
        await asyncio.sleep(1)
        assert server.get(CONFIG_MAPS, "domains", namespace="ops")["data"] == {"all": "b.test"}


@scenario("controller/consume_deploys")
async def _(names):
    runs, deployed = Calls(), asyncio.Queue[str]()
    async with websites() as (server, _api), managing(server.api_client()) as manager:
        names["consume_deploys"](manager, manager.controller(manager.factory.informer(WEBSITES), runs), deployed)
        await asyncio.sleep(1)
        deployed.put_nowait("shop/a")
        await asyncio.sleep(1)
    assert runs == ["shop/a"] * 2


@scenario("operators/expire_previews")
async def _(names):
    names["datetime"] = SimpleNamespace(fromisoformat=names["datetime"].fromisoformat, now=lambda _zone: now())
    async with FakeApiServer([WEBSITES]) as server, managing(server.api_client()) as manager:
        names["expire_previews"](manager)
        server.create(WEBSITES, {"metadata": {"name": "a"}, "spec": {"lifetime": 100}})
        await asyncio.sleep(50)
        server.patch(WEBSITES, "a", {"spec": {"lifetime": 200}})
        await asyncio.sleep(145)
        assert server.objects(WEBSITES)
        await asyncio.sleep(10)
        assert not server.objects(WEBSITES)


@scenario("operators/follow_each")
async def _(names):
    running: list[str] = []

    async def follow(key: str) -> None:
        running.append(key)
        try:
            await asyncio.Event().wait()
        finally:
            running.remove(key)

    async with FakeApiServer([WEBSITES]) as server, managing(server.api_client()) as manager:
        server.create(WEBSITES, {"metadata": {"name": "a"}, "spec": {"refresh": "1m"}})
        informer = manager.factory.informer(WEBSITES, checks=[checks.duration("spec.refresh")])
        names["follow_each"](manager, informer, follow)
        await asyncio.sleep(1)
        server.create(WEBSITES, {"metadata": {"name": "b"}})
        for refresh, expected in (("2m", "ab"), ("1", "b"), ("1m", "ab")):
            server.patch(WEBSITES, "a", {"spec": {"refresh": refresh}})
            await asyncio.sleep(1)
            assert sorted(running) == [f"default/{name}" for name in expected]
        server.delete(WEBSITES, "a")
        await asyncio.sleep(1)
        assert running == ["default/b"]
    assert running == []


@scenario("deploy/main")
async def _(names):
    import aiohttp

    with socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        port = free.getsockname()[1]

    async with cluster() as (server, api), aiohttp.ClientSession(f"http://127.0.0.1:{port}") as session:

        async def get(path: str) -> tuple[int, str]:
            async with session.get(path) as response:
                return response.status, await response.text()

        server.forbid(PODS, "list")
        options = InformerOptions(registry=CollectorRegistry())
        names["Manager"] = partial(Manager, api=api, port=port, options=options)
        running = asyncio.create_task(names["main"]())
        await asyncio.sleep(10)
        status, text = await get("/readyz")
        assert (status, "not synced, last error: 403 Forbidden" in text) == (503, True)
        server.allow(PODS)
        await asyncio.sleep(100)
        for path in ("/readyz", "/livez"):
            assert await get(path) == (200, "pods.v1: live, synced\n")
        status, text = await get("/metrics")
        assert (status, 'informer_objects{informer="",resource="pods.v1"} 3.0' in text) == (200, True)
        signal.raise_signal(signal.SIGTERM)
        await running


async def status_after(register, server, *arguments):
    """Run the controllers that `register` adds, and return the status of the Website."""
    async with managing(server.api_client()) as manager:
        register(manager, *arguments)
        await asyncio.sleep(5)
    return stored(server, WEBSITES)["a"]["status"]


@scenario("operators/watch_themes", "operators/watch_themes_0_12")
async def _(names):
    async with websites(theme="dark") as (server, _api):
        assert (await status_after(names["watch_themes"], server))["conditions"][0]["reason"] == "ThemeMissing"
        server.create(CONFIG_MAPS, named("shop/dark") | {"data": {"colour": "black"}})
        assert (await status_after(names["watch_themes"], server))["colour"] == "black"


@scenario("operators/ask_the_server")
async def _(names):
    async with websites(secret="login") as (server, _api):
        server.create(SECRETS, named("shop/login") | {"data": {"user": base64.b64encode(b"ada").decode()}})
        assert await status_after(names["ask_the_server"], server) == {"user": "ada"}


@scenario("operators/check_domains")
async def _(names):
    names["resolves"] = mock.AsyncMock(return_value=True)
    async with websites() as (server, _api):
        assert (await status_after(names["check_domains"], server))["conditions"][0]["status"] == "True"


@scenario("operators/poll_websites")
async def _(names):
    poll = mock.AsyncMock()
    async with websites() as (server, _api):
        assert "lastPoll" in await status_after(names["poll_websites"], server, poll)
    poll.assert_awaited_once_with("a.test")


@scenario("operators/store_domains")
async def _(names):
    async with websites() as (server, _api):
        assert await status_after(names["store_domains"], server) == {"domain": "a.test"}
    with closing(sqlite3.connect("websites.db")) as database:
        assert [*database.execute("SELECT * FROM domains")] == [("shop/a", "a.test")]


@scenario("waiting/add_website_controller")
async def _(names):
    async with websites(image="web:1") as (server, _api):
        register = names["add_website_controller"]
        assert (await status_after(register, server))["conditions"][0]["reason"] == "RollingOut"
        status = dict.fromkeys(["observedGeneration", "replicas", "updatedReplicas", "availableReplicas"], 1)
        server.patch(DEPLOYMENTS, "a", {"status": status}, namespace="shop")
        assert (await status_after(register, server))["conditions"][0]["reason"] == "RolledOut"


@scenario("create/add_worker_controller", "create/add_worker_controller_0_12")
async def _(names):
    async with websites(workers=3) as (server, _api), managing(server.api_client()) as manager:
        names["add_worker_controller"](manager)
        await asyncio.sleep(30)
        assert len(server.objects(PODS)) == 3
        server.patch(WEBSITES, "a", {"spec": {"workers": 1}}, namespace="shop")
        await asyncio.sleep(30)
        assert len(server.objects(PODS)) == 1


@scenario("create/register", "create/register_0_12")
async def _(names):
    template = "apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: $name-site\ndata:\n  theme: dark\n"
    names["TEMPLATE"].write_text(template)
    async with websites() as (server, _api), managing(server.api_client()) as manager:
        names["register"](manager)
        await asyncio.sleep(5)
        assert stored(server, CONFIG_MAPS)["a-site"]["data"] == {"theme": "dark"}


@scenario("writes/add_route_controller", "writes/add_route_controller_0_12")
async def _(names):
    async with websites() as (server, _api), managing(server.api_client()) as manager:
        names["add_route_controller"](manager)
        await asyncio.sleep(5)
        assert [route["data"] for route in server.objects(CONFIG_MAPS)] == [{"domain": "a.test"}]
        server.delete(WEBSITES, "a", namespace="shop")
        await asyncio.sleep(5)
        assert server.objects(CONFIG_MAPS) == server.objects(WEBSITES) == []


@scenario("examples/tutorial", "examples/tutorial_0_12")
async def _(names):
    async with websites() as (server, api), running(names["run"](new_manager(api))):
        await asyncio.sleep(5)
        assert stored(server, CONFIG_MAPS)["a-site"]["data"] == {"site.conf": "server_name a.test; refresh 600;"}
        server.delete(WEBSITES, "a", namespace="shop")
        await server.wait_until(lambda: server.objects(WEBSITES) == [])


@scenario("degraded_mode/show_problems")
async def _(names):
    async with websites(refresh="1") as (server, _api), managing(server.api_client()) as manager:
        names["show_problems"](manager, manager.factory.informer(WEBSITES, checks=[checks.duration("spec.refresh")]))
        await asyncio.sleep(5)
        (ready,) = stored(server, WEBSITES)["a"]["status"]["conditions"]
        assert (ready["status"], "spec.refresh" in ready["message"]) == ("False", True)
        server.patch(WEBSITES, "a", {"spec": {"refresh": "1m"}}, namespace="shop")
        await asyncio.sleep(5)
        assert [one["status"] for one in stored(server, WEBSITES)["a"]["status"]["conditions"]] == ["True"]
