"""Loads the released programs, and provides the clusters in which their scenarios run."""

import asyncio
import os
import sys
from contextlib import asynccontextmanager, contextmanager, suppress
from pathlib import Path
from types import ModuleType
from unittest import mock

import pytest
from prometheus_client import CollectorRegistry

from informer import InformerOptions, Resource
from informer.controller import Manager
from informer.resources import (
    CONFIG_MAPS,
    DEPLOYMENTS,
    EVENTS,
    LEASES,
    NODES,
    POD_DISRUPTION_BUDGETS,
    PODS,
    SECRETS,
)
from informer.testing import FakeApiServer

PROGRAMS = Path(__file__).with_name("programs")
NODEPOOLS = Resource("hypershift.openshift.io", "v1beta1", "nodepools", kind="NodePool")
WEBSITES = Resource("example.test", "v1", "websites", kind="Website")
SCENARIOS = {}
# The programs that import another one, which the manual tells the reader to save under this module name.
IMPORTS = {
    "examples/test_teardown": {"teardown": "examples/teardown"},
    "informer/run": {"machines": "examples/machines"},
    "testing/test_trouble": {"tutorial": "examples/tutorial"},
    "tutorial/test_a_fixed_website_gets_its_config_map": {"tutorial": "examples/tutorial"},
}
FRAGMENT = "throttle/loop_with_timeouts"  # it is part of a function, so its scenario completes it


def scenario(*programs):
    """Register a function that receives a program's globals, runs the program and checks its result."""

    def register(function):
        SCENARIOS.update(dict.fromkeys(programs, function))
        return function

    return register


def source(name):
    return (PROGRAMS / f"{name}.py").read_text()


@contextmanager
def load(name):
    """Import a program and those that it needs, and yield its globals. Its `print` appends to the global `printed`."""
    with pytest.MonkeyPatch.context() as patch:
        for module_name, program in (IMPORTS.get(name, {}) | {"released_program": name}).items():
            module = ModuleType(module_name)
            patch.setitem(sys.modules, module_name, module)
            module.printed = printed = []
            module.print = lambda *values, printed=printed, **_: printed.append(" ".join(map(str, values)))
            if program != FRAGMENT:
                try:
                    exec(compile(source(program), f"<{program}>", "exec", dont_inherit=True), vars(module))
                except ModuleNotFoundError as error:
                    if error.name not in {"kubernetes", "kopf"}:
                        raise
                    pytest.skip(f"could not import {error.name!r}")
        yield vars(module)


def named(key, **metadata):
    namespace, _, name = key.rpartition("/")
    return {"metadata": {"name": name, **({"namespace": namespace} if namespace else {}), **metadata}}


def pod(name, node, owner="ReplicaSet"):
    owners = [{"apiVersion": "apps/v1", "kind": owner, "name": "x", "uid": f"uid-of-{owner}", "controller": True}]
    spec = {"nodeName": node, "containers": [{"name": "c", "image": f"img:{name}"}]}
    return named(f"shop/{name}", labels={"app": "web"}, ownerReferences=owners) | {"spec": spec}


def stored(server, resource):
    """Return the server's objects by name."""
    return {one["metadata"]["name"]: one for one in server.objects(resource)}


@asynccontextmanager
async def serving(*resources):
    """Run a server that `connect()` finds, and yield it with a client."""
    async with FakeApiServer([*resources, EVENTS, LEASES]) as server, server.api_client() as api:
        server.kubeconfig(os.environ["KUBECONFIG"])
        yield server, api


@asynccontextmanager
async def cluster():
    """Serve the pods `web-1` and the DaemonSet's `agent` on `node-1`, and `web-2` on `node-2`, but no Nodes yet."""
    async with serving(PODS, NODES, DEPLOYMENTS, NODEPOOLS, POD_DISRUPTION_BUDGETS) as (server, api):
        for one in (pod("web-1", "node-1"), pod("web-2", "node-2"), pod("agent", "node-1", "DaemonSet")):
            server.create(PODS, one)
        yield server, api


@asynccontextmanager
async def websites(**spec):
    """Serve the Website `shop/a`."""
    async with serving(WEBSITES, CONFIG_MAPS, SECRETS, PODS, DEPLOYMENTS, NODES) as (server, api):
        server.create(WEBSITES, named("shop/a") | {"spec": {"domain": "a.test"} | spec})
        yield server, api


def new_manager(api):
    options = InformerOptions(registry=CollectorRegistry())
    return Manager(
        "test", api=api, leader_election=False, port=None, handle_signals=False, options=options, on_fatal=mock.Mock()
    )


@asynccontextmanager
async def managing(client):
    """Run a manager that has no controllers yet."""
    async with client as api:
        manager = new_manager(api)
        await manager.start()
        try:
            yield manager
        finally:
            await manager.stop()


@asynccontextmanager
async def running(coroutine):
    """Run a program that never returns until the block ends."""
    task = asyncio.create_task(coroutine)
    try:
        yield
    finally:
        task.cancel()
        with suppress(asyncio.CancelledError):
            await task


class Calls(list):
    """A reconcile function that records its keys."""

    async def __call__(self, obj, _context):
        self.append(obj.key)
