"""The released programs that block or wait. Virtual time stands still while a thread runs."""

import asyncio
import os
import time
from contextlib import closing
from functools import partial
from types import SimpleNamespace
from unittest import mock

import pytest

from eviction import DrainError
from informer import (
    blocking,
)
from informer.resources import (
    CONFIG_MAPS,
    DEPLOYMENTS,
    JOBS,
    NAMESPACES,
    NODES,
    PODS,
    STATEFUL_SETS,
)
from informer.testing.eviction import FakeEvictions
from tests.released.manual.support import (
    cluster,
    named,
    scenario,
    serving,
    stored,
)

READY = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}


def official_client():
    from kubernetes.config import new_client_from_config

    return new_client_from_config(os.environ["KUBECONFIG"])


@scenario("blocking/print_nodes")
async def _(names):
    async with cluster():
        with official_client() as client:
            names.update(load_config=lambda: None, CoreV1Api=partial(names["CoreV1Api"], client))
            await asyncio.to_thread(names["print_nodes"])
    assert sorted(names["printed"]) == ["agent node-1", "web-1 node-1", "web-2 node-2"]


@scenario("blocking/Backends")
async def _(names):
    def addresses():
        with closing(names["Backends"](blocking.connect())) as backends:
            for _ in range(3000):
                if backends.addresses():
                    break
                time.sleep(0.01)
            return backends.addresses()

    async with cluster() as (server, _api):
        server.patch(PODS, "web-1", {"status": {"podIP": "10.0.0.1"}}, namespace="shop")
        assert await asyncio.to_thread(addresses) == ["10.0.0.1"]


@scenario("blocking/follow")
async def _(names):
    names.update(signal=mock.Mock(), print=mock.Mock(side_effect=[None, None, EOFError]))
    async with cluster():
        with pytest.raises(EOFError):
            await asyncio.to_thread(lambda: names["follow"](blocking.connect()))
    assert sorted(call.args[0] for call in names["print"].mock_calls) == ["agent", "web-1", "web-2"]


@scenario("blocking/end_election")
async def _(names):
    def elect():
        with official_client() as client, blocking.InformerFactory(client) as factory:
            config_maps = factory.informer(CONFIG_MAPS)
            factory.wait_for_sync(timeout=30)
            names["set_leader"](names["CoreV1Api"](client), config_maps, "b")
            names["end_election"](names["CoreV1Api"](client), config_maps)

    async with serving(CONFIG_MAPS) as (server, _api):
        server.create(CONFIG_MAPS, named("shop/election") | {"data": {"leader": "a"}})
        await asyncio.to_thread(elect)
        assert (names["printed"], server.objects(CONFIG_MAPS)) == (["{'leader': 'b'}"], [])


@scenario("blocking/drain_or_undo")
async def _(names):
    async with cluster() as (server, _api):
        FakeEvictions(server)
        server.create(NODES, named("node-1"))
        server.create(PODS, named("shop/unmanaged") | {"spec": {"nodeName": "node-1"}})
        with pytest.raises(DrainError):
            await asyncio.to_thread(lambda: names["drain_or_undo"](blocking.connect(), ["node-1"]))
        assert not stored(server, NODES)["node-1"].get("spec", {}).get("unschedulable")


@scenario("blocking/application")
async def _(names):
    def respond():
        factory = blocking.InformerFactory(blocking.connect())
        names["blocking"] = SimpleNamespace(InformerFactory=lambda _client: factory, connect=lambda: None)
        try:
            return names["application"]({}, mock.Mock())
        finally:
            factory.stop()  # the program leaves this to the end of its process

    async with serving(NAMESPACES) as (server, _api):
        server.create(NAMESPACES, named("shop"))
        assert await asyncio.to_thread(respond) == [b"shop\n"]


@scenario("waiting/wait_for_migration")
async def _(names):
    status = {"completionTime": "2027-01-01T00:00:00Z", "conditions": [{"type": "Complete", "status": "True"}]}
    async with serving(JOBS) as (server, _api):
        server.create(JOBS, named("shop/migrate") | {"spec": {}})
        server.patch(JOBS, "migrate", {"status": status}, namespace="shop")
        with official_client() as client:
            await asyncio.to_thread(names["wait_for_migration"], names["client"].BatchV1Api(client))
    assert names["printed"] == ["completed at 2027-01-01T00:00:00Z"]


@scenario("waiting/check_rollout")
async def _(names):
    async with cluster() as (server, api):
        server.create(DEPLOYMENTS, named("shop/web") | {"spec": {"replicas": 1}})
        assert (await names["check_rollout"](api)).startswith("still in progress")
        status = dict.fromkeys(["observedGeneration", "replicas", "updatedReplicas", "availableReplicas"], 1)
        server.patch(DEPLOYMENTS, "web", {"status": status}, namespace="shop")
        assert await names["check_rollout"](api) == "rolled out"


@scenario("waiting/wait_for_pods")
async def _(names):
    async with cluster() as (server, api):
        for name in stored(server, PODS):
            server.patch(PODS, name, {"status": READY}, namespace="shop")
        assert await names["wait_for_pods"](api, "app=web") == ["agent", "web-1", "web-2"]


@scenario("waiting/wait_for_step")
async def _(names):
    async with serving(STATEFUL_SETS, PODS) as (server, api):
        server.create(STATEFUL_SETS, named("shop/db") | {"spec": {}})
        server.patch(
            STATEFUL_SETS, "db", {"status": {"observedGeneration": 1, "updateRevision": "2"}}, namespace="shop"
        )
        waiting = asyncio.create_task(names["wait_for_step"](api, "shop", "db", 0))
        server.create(PODS, named("shop/db-0", labels={"controller-revision-hash": "2"}))
        await asyncio.sleep(10)
        assert not waiting.done()
        server.patch(PODS, "db-0", {"status": READY}, namespace="shop")
        await asyncio.wait_for(waiting, 1)
