"""An operator whose namespaces are added at run time keeps the entries of those that have not synced."""

import asyncio
from contextlib import AsyncExitStack

import pytest

from informer.resources import CONFIG_MAPS, EVENTS, LEASES, NAMESPACES
from informer.testing import FakeApiServer, faults, match
from tests.controller.managing import named
from tests.controller.operating import WEBSITES
from tests.docs.scenes import FORBIDDEN
from tests.docs.tenants import publish_domains
from tests.examples.machines_operator import embedded_manager
from tests.examples.programs import running


@pytest.fixture
async def server():
    async with FakeApiServer([WEBSITES, NAMESPACES, CONFIG_MAPS, EVENTS, LEASES]) as server:
        for name in ("ops", "shop", "blog"):
            server.create(NAMESPACES, {"metadata": {"name": name, "labels": {"tenant": "yes"}}})
        for key in ("shop/invalid", "shop/closed", "blog/forbidden"):
            server.create(WEBSITES, named(key) | {"spec": {"domain": key}})
        async with running(operate(server)):
            await asyncio.sleep(30)
        yield server


async def operate(server, user_agent="leader"):
    async with (
        server.api_client() as api,
        embedded_manager("domains", api=api, leader_election=True) as manager,
    ):
        api.user_agent = user_agent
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


async def test_new_leader_keeps_what_its_outdated_cache_lacks(server):
    """When a standby has lost access to a tenant before the leader did, it should keep the Websites that it has missed."""
    async with AsyncExitStack() as standby:
        async with running(operate(server)):
            await asyncio.sleep(30)
            await standby.enter_async_context(running(operate(server, "standby")))
            await asyncio.sleep(30)
            # Deleting a RoleBinding does not end an open watch, so each replica loses access at a different time.
            its_requests = match(namespace="blog", when=lambda request: "standby" in request.headers.values())
            server.faults.add(its_requests, FORBIDDEN, times=None)
            server.end_watches(WEBSITES)
            await asyncio.sleep(5)
            server.create(WEBSITES, named("blog/new") | {"spec": {"domain": "blog/new"}})
            await asyncio.sleep(5)
            assert "blog/new" in published(server)
        server.delete(WEBSITES, "closed", namespace="shop")
        await asyncio.sleep(120)
        assert published(server) == "blog/forbidden blog/new shop/invalid"
