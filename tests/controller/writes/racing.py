"""A scene in which another client writes at the worst moment, on a fake or a real server."""

import asyncio
import json
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager, nullcontext
from typing import Any
from unittest import mock

from informer import Resource
from informer._client.http import single_request
from informer.controller import Context
from tests.controller.managing import managing
from tests.controller.writes.judge import MERGE
from tests.sending import request

ACCOUNTS = Resource("", "v1", "serviceaccounts", kind="ServiceAccount")
Action = Callable[[], Awaitable[Any]]


class Scene:
    """One namespace with the parents `a` and `b`, a user, and any number of operator processes."""

    def __init__(self, api: Any, parents: Resource, namespace: str) -> None:
        self.api, self.parents, self.namespace = api, parents, namespace

    async def create_parents(self) -> Scene:
        for name in "ab":
            await self.create(self.parents, name, spec={"items": ["first", "second"]})
        return self

    # ------------------------------------------------------------------ the user

    async def _send(self, method: str, resource: Resource, name: str | None, **options: Any) -> Any:
        path = resource.path(self.namespace if resource.namespaced else None, name)
        return json.loads(await request(self.api, method, path, query={"fieldManager": "user"}, timeout=60, **options))

    async def create(self, resource: Resource, name: str = "c", **content: Any) -> Any:
        body = {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": {"name": name}, **content}
        return await self._send("POST", resource, None, body=body)

    async def get(self, resource: Resource, name: str = "c") -> Any:
        return await self._send("GET", resource, name)

    async def patch(self, resource: Resource, name: str = "c", **content: Any) -> Any:
        return await self._send("PATCH", resource, name, body=content, content_type=MERGE)

    async def scale(self, resource: Resource, replicas: int) -> None:
        path = f"{resource.path(self.namespace, 'c')}/scale"
        await request(self.api, "PATCH", path, body={"spec": {"replicas": replicas}}, content_type=MERGE, timeout=60)

    async def delete(self, resource: Resource, name: str = "c") -> Any:
        return await self._send("DELETE", resource, name)

    async def touch(self, resource: Resource) -> None:
        """Change an object in a field that the operator does not write."""
        version = (await self.get(resource))["metadata"]["resourceVersion"]
        await self.patch(resource, metadata={"annotations": {"touched": version}})

    @contextmanager
    def before_writes(self, *actions: Action) -> Iterator[None]:
        """Run one action before each of the operator's next writes. All of them must be reached."""
        waiting = list(actions)
        is_acting = False

        async def send(api: Any, method: str, path: str, **options: Any) -> bytes:
            nonlocal is_acting
            is_write = method == "PATCH" and "dryRun" not in options["query"]
            if is_write and waiting and not is_acting:
                is_acting = True
                await waiting.pop(0)()
                is_acting = False
            return await request(api, method, path, **options)

        with mock.patch.object(single_request, "request", send):
            yield
        assert not waiting

    @contextmanager
    def always_busy(self, resource: Resource) -> Iterator[None]:
        """Change the object harmlessly before each of the operator's requests, of which there may be at most 40."""
        allowed = iter(range(40))

        async def send(api: Any, method: str, path: str, **options: Any) -> bytes:
            assert next(allowed, None) is not None
            await self.touch(resource)
            return await request(api, method, path, **options)

        with mock.patch.object(single_request, "request", send):
            yield

    def after_conflicts(self, resource: Resource, conflicts: int, action: Action) -> Any:
        """Change the object harmlessly before a number of writes, and run an action before the next one."""
        return self.before_writes(*[lambda: self.touch(resource)] * conflicts, action)

    # ------------------------------------------------------------------ the operator

    @asynccontextmanager
    async def reconciling_all(self, names: str, *cached: Resource) -> AsyncIterator[list[Context]]:
        """Start one operator, and yield the contexts of its reconciles of some parents, which last as long as the block."""
        contexts = {name: asyncio.Queue[Context]() for name in names}
        ended = asyncio.Event()

        async def reconcile(obj: Any, context: Context) -> None:
            if obj.name in contexts:
                contexts[obj.name].put_nowait(context)
                await ended.wait()

        async with managing(nullcontext(self.api)) as manager:
            parents, *children = (
                manager.factory.informer(one, namespace=self.namespace) for one in (self.parents, *cached)
            )
            manager.controller(parents, reconcile, workers=2).owns(*children)
            try:
                yield [await asyncio.wait_for(queue.get(), 60) for queue in contexts.values()]
            finally:
                ended.set()

    @asynccontextmanager
    async def reconciling(self, parent: str, *cached: Resource) -> AsyncIterator[Context]:
        """Start an operator, and yield the context of a reconcile that lasts as long as the block."""
        async with self.reconciling_all(parent, *cached) as (context,):
            yield context

    async def apply(self, parent: str, resource: Resource, body: Any, **options: Any) -> None:
        """Apply an object in an operator process of its own."""
        async with self.reconciling(parent) as context:
            await context.apply(resource, body, **options)


def with_data(**data: str) -> dict[str, Any]:
    return {"metadata": {"name": "c"}, "data": data}


def pull_secrets(*names: str) -> list[dict[str, str]]:
    return [{"name": name} for name in names]


def account(*secrets: str, **labels: str) -> dict[str, Any]:
    return {"metadata": {"name": "c", "labels": labels}, "imagePullSecrets": pull_secrets(*secrets)}
