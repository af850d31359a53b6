"""The manual's operator for namespaces that are added at run time, as two processes with a RoleBinding for each tenant."""

import asyncio
import sys
from contextlib import AsyncExitStack

import pytest

from informer import InformerFactory
from informer.resources import CONFIG_MAPS, EVENTS, LEASES, NAMESPACES, ROLE_BINDINGS
from tests.controller.managing import named
from tests.docs.pages import ROOT
from tests.processes import within
from tests.real.clusters import MERGE, may_read, wait_until
from tests.real.servers import own_server
from tests.real.test_two_clusters_real import may
from tests.real.watching import until

pytestmark = [pytest.mark.real, pytest.mark.one_client]

LIVE = {"healthy/valid", "healthy/invalid", "unbound/valid", "terminating/stuck"}


@pytest.fixture(scope="module")
def server():
    with own_server("cluster") as server:  # because the manual's namespace and ConfigMap have fixed names
        yield server


@pytest.fixture
async def plane(server):
    async with server.cluster() as cluster:
        yield cluster


async def grant(plane, namespace, resource, verbs):
    create = f"kubectl -n {namespace} create"
    await plane.shell(f"{create} role domains --verb={verbs} --resource={resource.plural}")
    await plane.shell(f"{create} rolebinding domains --role=domains --group=system:serviceaccounts")


@pytest.fixture
async def websites(plane, monkeypatch):
    resource = await plane.widgets()
    await plane.discovered(resource)
    for name in ("healthy", "unbound", "terminating"):
        await plane.create(NAMESPACES, {"metadata": {"name": name, "labels": {"tenant": "yes"}}})
        await grant(plane, name, resource, "list,watch")
    await plane.create(NAMESPACES, {"metadata": {"name": "ops"}})
    await grant(plane, "ops", CONFIG_MAPS, "get,create,patch")
    for key in (*LIVE, "healthy/first", "healthy/second"):
        await plane.create(resource, named(key) | {"spec": {"domain": key}})
    rules = may(EVENTS, "create", "patch"), may(LEASES, "create", "get", "update"), may_read(NAMESPACES)
    monkeypatch.setenv("KUBECONFIG", str(await plane.account(*rules)))
    return resource


async def test_no_live_website_leaves_the_table(plane, websites, tmp_path):
    """When replicas restart with a quarantined Website, a tenant without a RoleBinding and a terminating namespace, it
    should keep every live Website in every version of the table, and remove the healthy tenant's deleted ones.
    """

    async def start(name):
        command = [sys.executable, "-m", "tests.real.tenants_replica", websites.group]
        log = stack.enter_context((tmp_path / name).open("w"))
        stack.callback(lambda: print((tmp_path / name).read_text()))
        process = await asyncio.create_subprocess_exec(*command, cwd=ROOT, stderr=log)
        await stack.enter_async_context(within(process, 540))
        return process

    async def has_lost_its_binding():
        return not (await plane.request("GET", ROLE_BINDINGS.path("terminating")))["items"]

    async def set_finalizers(*names):
        await plane.request(
            "PATCH", websites.path("terminating", "stuck"), {"metadata": {"finalizers": names}}, content_type=MERGE
        )

    def record(*states):
        tables.append(set(states[-1]["data"]["all"].split()))

    tables = [set()]
    async with InformerFactory(plane.client) as factory, AsyncExitStack() as stack:
        observer = factory.informer(CONFIG_MAPS, namespace="ops", field_selector="metadata.name=domains")
        observer.add_handler(on_add=record, on_update=record)
        leader = await start("leader")
        await until(lambda: tables[-1] == LIVE | {"healthy/first", "healthy/second"})
        tables[:-1] = []

        await plane.patch(websites, "invalid", {"spec": {"refresh": "1"}}, namespace="healthy")
        await plane.delete(ROLE_BINDINGS, "domains", namespace="unbound")
        await set_finalizers("example.test/hold")
        await plane.delete(NAMESPACES, "terminating")
        await wait_until(has_lost_its_binding)

        standby = await start("standby")
        await until(lambda: "403 Forbidden" in (tmp_path / "standby").read_text())
        leader.kill()
        await plane.delete(websites, "first", namespace="healthy")
        await until(lambda: "healthy/first" not in tables[-1])

        standby.terminate()
        await standby.wait()
        await plane.delete(websites, "second", namespace="healthy")
        for name in ("restarted", "restarted too"):
            await start(name)
        await until(lambda: "healthy/second" not in tables[-1])
        assert tables == [LIVE | {"healthy/first", "healthy/second"}, LIVE | {"healthy/second"}, LIVE]

        await set_finalizers()
        await until(lambda: tables[-1] == LIVE - {"terminating/stuck"})
