"""An operator in a namespace of a real server, for the tests of its writes."""

import asyncio
from contextlib import asynccontextmanager
from typing import Any

from prometheus_client import CollectorRegistry

from informer import InformerOptions, Resource
from informer.controller import Backoff, Manager
from tests.real.clusters import GIVE_UP_SECONDS, MERGE, Cluster, wait_until

# The owners are of a built-in kind, because the garbage collector takes up to 30 s to learn of a new CRD.
OWNERS = Resource("policy", "v1", "poddisruptionbudgets", kind="PodDisruptionBudget")
CLAIMS = Resource("", "v1", "persistentvolumeclaims", kind="PersistentVolumeClaim")
HOLD = ["kube-informer.test/hold"]


@asynccontextmanager
async def operator(api, resource, namespace, reconcile, *children):
    options = InformerOptions(registry=CollectorRegistry())
    manager = Manager(
        "shop", api=api, leader_election=False, port=None, handle_signals=False, options=options, on_fatal=print
    )
    await manager.start()
    try:
        first, *others = (manager.factory.informer(one, namespace=namespace) for one in (resource, *children))
        yield manager, manager.controller(first, reconcile, backoff=Backoff(initial=0.05, maximum=1)).owns(*others)
    finally:
        await manager.stop()


@asynccontextmanager
async def during_a_run(api, resource, namespace, *children):
    """Yield the context of a run that lasts as long as the block, and the manager."""
    contexts, ended = asyncio.Queue(), asyncio.Event()

    async def reconcile(_, context):
        contexts.put_nowait(context)
        await ended.wait()

    async with operator(api, resource, namespace, reconcile, *children) as (manager, _):
        try:
            yield await asyncio.wait_for(contexts.get(), GIVE_UP_SECONDS), manager
        finally:
            ended.set()


class Place:
    """One namespace, as its user sees it."""

    def __init__(self, cluster: Cluster, name: str) -> None:
        self.cluster, self.name = cluster, name

    async def create(self, resource, name, **content):
        return await self.cluster.create(resource, {"metadata": {"name": name, "namespace": self.name}, **content})

    async def objects(self, resource) -> dict[str, Any]:
        return {
            one["metadata"]["name"]: one
            for one in (await self.cluster.request("GET", resource.path(self.name)))["items"]
        }

    async def until(self, resource, condition) -> None:
        async def holds():
            return condition(await self.objects(resource))

        await wait_until(holds)

    async def patch(self, resource, name, patch):
        return await self.cluster.request(
            "PATCH", f"{resource.path(self.name, name)}?fieldManager=user", patch, content_type=MERGE
        )

    async def delete(self, resource, name, cascade="Background") -> None:
        await self.cluster.request("DELETE", f"{resource.path(self.name, name)}?propagationPolicy={cascade}")

    async def collector_has_seen(self, resource, **content) -> None:
        """Wait until the collector has deleted a new object without a living owner; it knows the earlier ones of that kind then."""
        gone = {"apiVersion": "v1", "kind": "Secret", "name": "gone", "uid": self.name}
        await self.cluster.create(
            resource, {"metadata": {"name": "marker", "namespace": self.name, "ownerReferences": [gone]}, **content}
        )
        await self.until(resource, lambda found: "marker" not in found)
