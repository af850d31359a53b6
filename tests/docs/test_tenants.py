"""An operator whose namespaces are added at run time keeps the entries of those that have not synced."""

import asyncio

import pytest

from informer.resources import CONFIG_MAPS, EVENTS, NAMESPACES
from informer.testing import FakeApiServer, faults, match
from tests.controller.managing import named
from tests.controller.operating import WEBSITES
from tests.docs.tenants import publish_domains
from tests.examples.machines_operator import embedded_manager
from tests.examples.test_examples import running


@pytest.fixture
async def server():
    async with FakeApiServer([WEBSITES, NAMESPACES, CONFIG_MAPS, EVENTS]) as server:
        for name in ("ops", "shop", "blog"):
            server.create(NAMESPACES, {"metadata": {"name": name, "labels": {"tenant": "yes"}}})
        for key in ("shop/invalid", "shop/closed", "blog/forbidden"):
            server.create(WEBSITES, named(key) | {"spec": {"domain": key}})
        async with running(operate(server)):
            await asyncio.sleep(30)
        yield server


async def operate(server):
    async with server.api_client() as api, embedded_manager("domains", api=api, leader_election=False) as manager:
        await publish_domains(manager, WEBSITES, "tenant")


def published(server):
    return server.get(CONFIG_MAPS, "domains", namespace="ops")["data"]["all"]


async def test_restart_keeps_the_domains_of_unsynced_namespaces(server):
    """When the operator restarts with a slow and a forbidden tenant, it should remove only what has really gone."""
    server.patch(WEBSITES, "invalid", {"spec": {"refresh": "1"}}, namespace="shop")
    server.delete(WEBSITES, "closed", namespace="shop")
    server.forbid(WEBSITES, namespace="blog")
    server.faults.add(match("list", WEBSITES, namespace="shop"), faults.Delay(40))
    async with running(operate(server)):
        await asyncio.sleep(39)
        assert published(server) == "blog/forbidden shop/closed shop/invalid"
        await asyncio.sleep(120)
        assert published(server) == "blog/forbidden shop/invalid"
        server.patch(NAMESPACES, "blog", {"metadata": {"labels": None}})  # only the requeue can notice this
        await asyncio.sleep(15)
        assert published(server) == "shop/invalid"


async def test_keys_without_a_namespace_stop_the_publication(server, caplog):
    """When the annotation still has the keys of the unchanged `list_domains`, it should raise and keep the table."""
    old = {"metadata": {"annotations": {"example.test/domains-by-uid": '{"1": "old"}'}}, "data": {"all": "old"}}
    server.patch(CONFIG_MAPS, "domains", old, namespace="ops")
    async with running(operate(server)):
        await asyncio.sleep(30)
    assert published(server) == "old"
    assert "not enough values to unpack" in caplog.text
