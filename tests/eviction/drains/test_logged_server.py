"""The log records of a drain name the cluster that is drained, even if a reconcile in another cluster calls it."""

import asyncio
import logging
from contextlib import suppress
from dataclasses import dataclass
from functools import partial

import pytest

from eviction import Drainer, EvictionThrottle, cordon, drain, evict, evict_node, uncordon
from informer import ApiError, InformerFactory, connect
from informer.resources import CONFIG_MAPS, NODES, PODS
from informer.testing import FakeApiServer, faults, match
from tests.controller.managing import managing

pytestmark = pytest.mark.usefixtures("_node_with_a_pod")


@pytest.fixture
async def _node_with_a_pod(server, caplog):
    caplog.set_level(logging.INFO, "eviction.drain")
    server.nodes(1)
    server.pod("n0")


@pytest.fixture
async def management():
    async with FakeApiServer() as server:
        yield server


async def in_a_reconcile(management, call):
    management.add_resource(CONFIG_MAPS)
    management.create(CONFIG_MAPS, {"metadata": {"name": "machine"}})
    finished = asyncio.Event()

    async def reconcile(_machine, _context):
        await call()
        finished.set()

    async with managing(management.api_client()) as manager:
        manager.controller(manager.factory.informer(CONFIG_MAPS), reconcile)
        await asyncio.wait_for(finished.wait(), 600)


def log_as_the_controller(*_):
    logging.getLogger("informer.controller").warning("about the machine")


async def step(_server, api, **options):
    async with InformerFactory(api) as factory:
        await Drainer(factory, wake=lambda _: None, **options).step("n0")


async def drain_node(_server, api, **options):
    await drain(api, "n0", **options)


async def forbidden_eviction(server, api):
    server.forbid(PODS, "create")
    await evict_node(api, "n0", server.objects(PODS), throttle=EvictionThrottle())


async def with_a_warning(function, server, api):
    warning = {"Warning": f'299 - "{function.__name__} at {server.url} is audited"'}
    server.faults.add(match(when=lambda request: request.name), faults.Answer(500, headers=warning))
    with suppress(ApiError):
        await function(api, server.objects(PODS)[0] if function is evict else "n0")


# Each call, and the template of the first record that it logs.
CALLS = {
    "step": (step, "%s"),
    "bypass": (
        partial(step, disable_eviction=True),
        "pods are deleted, not evicted: their disruption budgets are bypassed",
    ),
    "drain": (drain_node, "%s"),
    "dry run": (partial(drain_node, dry_run=True), "%s"),
    "evict_node": (forbidden_eviction, "%s; retrying will not help until the cause is fixed"),
    "evict": (partial(with_a_warning, evict), "%s %s: the server warns: %s"),
    "cordon": (partial(with_a_warning, cordon), "%s %s: the server warns: %s"),
    "uncordon": (partial(with_a_warning, uncordon), "%s %s: the server warns: %s"),
}
every_call = pytest.mark.parametrize(("call", "template"), CALLS.values(), ids=CALLS)


@pytest.mark.quick_cases(1)
@every_call
async def test_records_name_the_clients_server(server, management, caplog, call, template):
    """When a reconcile drains another cluster, it should log under that cluster's server, and then under its own again."""

    async def reconcile():
        async with server.api_client() as api:
            await call(server, api)
        log_as_the_controller()

    await in_a_reconcile(management, reconcile)
    *during, after = caplog.records
    assert during[0].msg == f"[{server.url}] {template}"
    assert {record.api_server for record in during} == {server.url}
    assert after.api_server == management.url


@pytest.mark.quick_cases(1)
@every_call
async def test_one_cluster_keeps_its_templates(server, caplog, call, template):
    """When a reconcile drains its own cluster through a second client, it should log without a prefix."""
    async with server.api_client() as api:
        await in_a_reconcile(server, partial(call, server, api))
    assert caplog.records[0].msg == template
    assert {(record.api_server, record.msg.startswith("[")) for record in caplog.records} == {(server.url, False)}


async def test_client_without_an_address_keeps_the_callers_server(server, caplog):
    """When a wrapper hides the client's configuration, it should log under the server of the reconcile."""
    async with server.api_client() as api:

        class Wrapper:
            call_api = staticmethod(api.call_api)

        await in_a_reconcile(server, partial(forbidden_eviction, server, Wrapper()))
    assert [record.api_server for record in caplog.records] == [server.url]


async def test_failed_renewal_names_the_clients_server(server, management, caplog, tmp_path):
    """When the other cluster's credentials cannot be renewed during a cordon, it should name that cluster."""
    kubeconfig = server.kubeconfig(tmp_path / "config", token="placeholder")
    kubeconfig.write_text(kubeconfig.read_text().replace('"token"', '"tokenFile"'))
    (tmp_path / "placeholder").write_text("a-token")
    async with connect(kubeconfig) as api:
        (tmp_path / "placeholder").unlink()
        await asyncio.sleep(120)
        await in_a_reconcile(management, partial(cordon, api, "n0"))
    assert caplog.messages[0].startswith(f"[{server.url}] cannot renew the credentials")
    assert server.get(NODES, "n0")["spec"]["unschedulable"]


@pytest.mark.parametrize("callback", ["on_progress", "on_cordon"])
async def test_callback_logs_under_the_callers_server(server, management, caplog, callback):
    """When a callback makes the controller log, as a write can, it should name the management cluster."""
    async with server.api_client() as api:
        await in_a_reconcile(management, partial(drain, api, "n0", **{callback: log_as_the_controller}))
    assert {record.api_server for record in caplog.records if record.name == "informer.controller"} == {management.url}


@pytest.mark.parametrize("callback", ["on_progress", "on_cordon"])
async def test_frozen_exception_of_a_callback_reaches_the_caller(server, callback):
    """When a callback raises a frozen dataclass, it should end the drain with that exception."""

    @dataclass(frozen=True)
    class StopError(Exception):
        pass

    def stop(_):
        raise StopError

    async with server.api_client() as api:
        with pytest.raises(StopError):
            await drain(api, "n0", **{callback: stop})
