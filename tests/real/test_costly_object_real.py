"""One tenant's object that is costly to mask, beside two replicas of an operator."""

import asyncio
import sys
import time
from contextlib import AsyncExitStack

import pytest

from informer._core.work_budget import NOT_SEARCHED
from informer.resources import LEASES
from tests.bench.growth_cases import long_names
from tests.docs.pages import ROOT
from tests.processes import within
from tests.real.clusters import wait_until

pytestmark = [pytest.mark.real, pytest.mark.one_client]


async def test_leader_keeps_its_lease_beside_an_object_with_many_long_reasons(core, monkeypatch):
    """When an object has 100 long reasons beside 15,000 routes, the same leader should report it, and reconcile its
    neighbour.
    """
    widgets, namespace = await core.widgets(), await core.namespace()
    monkeypatch.setenv("KUBECONFIG", str(core.kubeconfig))

    async def create(name, backends):
        spec = {"backends": ["web"], "routes": [{"backend": backend} for backend in backends]}
        await core.create(widgets, {"metadata": {"name": name, "namespace": namespace}, "spec": spec})

    async def status_of(name):
        async def has_status():
            return "status" in await core.get(widgets, name, namespace=namespace)

        await wait_until(has_status)
        return (await core.get(widgets, name, namespace=namespace))["status"]

    async def holder():
        return (await core.get(LEASES, namespace, namespace="default"))["spec"]["holderIdentity"]

    async with AsyncExitStack() as stack:
        stack.push_async_callback(core.delete, LEASES, namespace, namespace="default")
        command = [sys.executable, "-m", "tests.real.routes_replica", widgets.group, namespace]
        replicas = [await asyncio.create_subprocess_exec(*command, cwd=ROOT) for _ in range(2)]
        for replica in replicas:
            await stack.enter_async_context(within(replica, 300))
        await create("first", ["web"])
        leader, identity = (await status_of("first"))["pid"], await holder()

        began = time.monotonic()
        await create("costly", [*long_names(100), *["web"] * 15_000])
        await create("neighbour", ["web"])
        assert await status_of("neighbour") == {"pid": leader}
        print(f"the neighbour was reconciled {time.monotonic() - began:.2f} s after the costly object was sent")

        assert await status_of("costly") == {"pid": leader, "errors": [NOT_SEARCHED] * 100}
        assert await holder() == identity
        assert [replica.returncode for replica in replicas] == [None, None]
