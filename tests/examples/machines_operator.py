"""Runs docs/examples/machines.py on a fake management cluster and a fake workload cluster."""

import asyncio
from contextlib import asynccontextmanager

from attrs import Factory, define
from prometheus_client import CollectorRegistry

from informer import InformerFactory, InformerOptions, Resource
from informer.controller import Manager
from informer.resources import EVENTS, LEASES, NODES
from informer.testing import FakeApiServer
from tests.docs.pages import load
from tests.eviction.drains.simulation import Simulation

MACHINES = Resource("example.test", "v1", "machines", kind="Machine")


def embedded_manager(name, **arguments):
    """Create a `Manager` that leaves the process's ports, signals and metrics alone."""
    options = InformerOptions(registry=CollectorRegistry())
    return Manager(name, port=None, handle_signals=False, options=options, **arguments)


def add_machine(server, name, namespace="default", **spec):
    """Create a Machine that has the finalizer already. By default, its Node has the same name."""
    metadata = {"name": name, "namespace": namespace, "finalizers": ["example.test/drain"]}
    server.create(MACHINES, {"metadata": metadata, "spec": {"nodeName": name, **spec}})


def names(server, resource):
    return {one["metadata"]["name"] for one in server.objects(resource)}


@define
class Clusters:
    management: FakeApiServer
    workload: Simulation
    program: dict = Factory(lambda: load("examples/machines.py"))
    switched_off: set = Factory(set)
    lost_pods: list = Factory(list)  # those that were on an existing Node when its machine was switched off
    _operator: asyncio.Task | None = None

    async def restart(self):
        await self.kill()
        self._operator = asyncio.create_task(self._operate())

    async def kill(self):
        if self._operator:
            assert self._operator.cancel(), self._operator.exception()
            await asyncio.wait([self._operator])

    async def _operate(self):
        async with (
            self.management.api_client() as api,
            self.workload.api_client() as workload_api,
            embedded_manager("machines", api=api, leader_election=False) as manager,
            InformerFactory(workload_api) as workload,
        ):
            self.program["manage_machines"](manager, "default", workload, self._switch_off)
            await manager.run()

    async def _switch_off(self, key):
        name = key.removeprefix("default/")
        self.switched_off.add(name)
        if name in names(self.workload, NODES):
            self.lost_pods += self.workload.on(name)


@asynccontextmanager
async def two_clusters():
    async with FakeApiServer([MACHINES, NODES, EVENTS, LEASES]) as management, Simulation() as workload:
        clusters = Clusters(management, workload)
        try:
            yield clusters
        finally:
            await clusters.kill()
