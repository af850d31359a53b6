"""Supplies a valid value for each parameter name, and the objects whose methods `wrong_arguments` calls.

There are thousands of calls, and few need a running operator. A value is therefore built only when a call asks for it.
"""

# ruff: noqa: PLW0108 - the signature of a lambda names the values that it needs

import asyncio
import inspect
import os
from contextlib import AsyncExitStack, asynccontextmanager, chdir, closing
from datetime import UTC, datetime
from tempfile import TemporaryDirectory
from unittest import mock
from urllib.parse import urlsplit

from prometheus_client import CollectorRegistry

import eviction
import informer
from informer import blocking, controller, testing
from informer.resources import CONFIG_MAPS, NODES, PODS
from informer.testing.eviction import BUDGETS, FakeEvictions, budget


class World(AsyncExitStack):
    """A set of values that belong together. Each is built on first use, and closed when the world is exited."""

    def __init__(self):
        super().__init__()
        self._values = _plain_values() | {"world": self}

    @classmethod
    @asynccontextmanager
    async def as_default_cluster(cls):
        """Yield a world whose fake server is the default cluster, so that no call can read the machine's kubeconfig."""
        async with cls() as world:
            await world.get("kubeconfig")
            yield world

    async def get(self, name):
        """Return the value for a name, or None if the name is unknown."""
        if name in BUILDERS and name not in self._values:
            build = BUILDERS[name]
            value = build(*[await self.get(needed) for needed in inspect.signature(build).parameters])
            self._values[name] = await value if inspect.iscoroutinefunction(build) else value
        return self._values.get(name)

    async def enter_in_thread(self, manager):
        """Enter a blocking context manager, and later exit it, without blocking the fake server's loop."""
        value = await asyncio.to_thread(manager.__enter__)
        self.push_async_callback(asyncio.to_thread, manager.__exit__, None, None, None)
        return value


async def _nothing(*_):
    pass


async def _operate(manager):
    async with manager:
        manager.singleton(_nothing, name="single")
        await manager.run()


async def _empty_list(_):
    return {"metadata": {"resourceVersion": "1"}, "items": []}


def _plain_values():
    return {
        **dict.fromkeys(("name", "node", "plural", "group", "uid", "value", "expected", "message", "field"), "a"),
        **dict.fromkeys(("timeout", "delay", "seconds", "total", "requeue_after", "silent_for"), 5),
        **dict.fromkeys(("failures", "count", "limit", "allowed"), 5),
        **dict.fromkeys(("reconcile", "function", "list_objects", "watch_objects"), _nothing),
        **dict.fromkeys(("condition", "predicate", "wake", "rule", "callback"), lambda _: True),
        **dict.fromkeys(("type", "reason"), "Ready"),
        **dict.fromkeys(("problems", "keys", "operations", "live", "words"), ()),
        "leader_election": False,
        "job": {"kind": "Job"},
        "workload": {"kind": "Deployment"},
        "metadata": informer.ObjectMeta(),
        "exc": OSError(),
        "body": {"metadata": {"name": "b"}},
        "resource": CONFIG_MAPS,
        "nodes": ["a"],
        "key": "shop/a",
        "namespace": "shop",
        "path": "spec.size",
        "version": "v1",
        "resource_version": "1",
        "index": 0,
        "status": True,
        "text": "",
        "patch": {"metadata": {"labels": {"a": "b"}}},
        "raw": b'{"metadata": {"name": "a"}}',
        "started_at": datetime.now(UTC),
        "crd": {"spec": {"versions": [{"name": "v1", "schema": {"openAPIV3Schema": {"type": "object"}}}]}},
        "result": eviction.Requeue.DONE,
        "options": informer.ListOptions(),
        "labels": {"a": "b"},
        "match_labels": {"a": "b"},
        "data": b"",
        "verb": "list",
        "operate": _operate,
    }


def _cluster():
    """Return the fake server with its objects, not yet started."""
    cluster = testing.FakeApiServer([CONFIG_MAPS, NODES, PODS, BUDGETS])
    cluster.create(NODES, {"metadata": {"name": "a"}})
    cluster.create(CONFIG_MAPS, {"metadata": {"name": "a", "namespace": "shop"}})
    cluster.create(PODS, {"metadata": {"name": "a", "namespace": "shop"}})
    return cluster


async def _server(world, cluster):
    await world.get("evictions")
    return await world.enter_async_context(cluster)


def _kubeconfig(world, server):
    folder = world.enter_context(TemporaryDirectory())
    world.enter_context(chdir(folder))
    path = server.kubeconfig(f"{folder}/kubeconfig")
    world.enter_context(mock.patch.dict(os.environ, KUBECONFIG=str(path)))
    return path.read_text()


async def _api(world, server):
    return await world.enter_async_context(server.api_client())


async def _manager(world, api):
    manager = controller.Manager("a", api=api, leader_election=False, port=None, handle_signals=False)
    return await world.enter_async_context(manager)


async def _shared(factory):
    shared = factory.informer(CONFIG_MAPS, namespace=["shop"])
    shared.add_index("app", lambda _: [])
    await shared.wait_for_sync()
    return shared


async def _context(world, manager):
    """Return the context of a reconcile that runs until the world is exited."""
    contexts, finished = asyncio.Queue(), asyncio.Event()

    async def reconcile(_, context):
        contexts.put_nowait(context)
        await finished.wait()

    async def stop():
        finished.set()
        await manager.stop()
        await running

    manager.controller(manager.factory.informer(PODS), reconcile)
    await world.get("shared")
    running = asyncio.create_task(manager.run())
    world.push_async_callback(stop)
    return await contexts.get()


async def _item(queue):
    queue.add("a")
    return await queue.get()


def _source():
    source = testing.FakeListerWatcher(PODS)
    source.create("a")
    return source


def _deployment(world, server):
    deployment = testing.FakeDeployment(server)
    # `stop` raises the exception of a crashed replica again, which the call under test has already reported.
    world.push_async_callback(lambda: asyncio.gather(deployment.stop(), return_exceptions=True))
    return deployment


async def _exchange(world, server):
    """Return the exchange of a request that a fault holds open until the world is exited."""
    exchanges = asyncio.Queue()

    async def hold(exchange, _proceed):
        exchanges.put_nowait(exchange)
        await asyncio.Event().wait()

    server.faults.add(testing.Match(), hold)
    address = urlsplit(server.url)
    _, writer = await asyncio.open_connection(address.hostname, address.port)
    world.callback(writer.close)
    writer.write(b"GET /api/v1/pods HTTP/1.1\r\nHost: fake\r\n\r\n")
    return await exchanges.get()


async def _started_exchange(exchange):
    await exchange.start()
    return exchange


def _throttle():
    throttle = eviction.EvictionThrottle()
    throttle.acquire("busy")
    return throttle


async def _client(world):
    await world.get("kubeconfig")
    return await world.enter_in_thread(await asyncio.to_thread(blocking.connect))


async def _blocking_factory(world, client):
    return await world.enter_in_thread(blocking.InformerFactory(client))


async def _blocking_shared(blocking_factory):
    shared = await asyncio.to_thread(blocking_factory.informer, CONFIG_MAPS, namespace=["shop"])
    await asyncio.to_thread(shared.wait_for_sync)
    return shared


async def _blocking_registration(blocking_shared):
    return await asyncio.to_thread(blocking_shared.add_handler, on_add=id)


# As with pytest's fixtures, the parameters of a builder name the values that it needs.
BUILDERS = {
    "cluster": _cluster,
    "server": _server,
    "kubeconfig": _kubeconfig,
    "evictions": lambda cluster: FakeEvictions(cluster),
    **dict.fromkeys(("obj", "answer", "manifest"), lambda cluster: cluster.get(CONFIG_MAPS, "a", namespace="shop")),
    "pod": lambda cluster: cluster.get(PODS, "a", namespace="shop"),
    "pods": lambda pod: [pod],
    "api": _api,
    "api_client": lambda api: api,
    "manager": _manager,
    "factory": lambda manager: manager.factory,
    "informer": lambda factory: factory.informer(BUDGETS),
    "shared": _shared,
    "registration": lambda shared: shared.add_handler(on_add=id),
    "controller": lambda manager: manager.controller(manager.factory.informer(PODS), _nothing, name="first"),
    "singleton": lambda manager: manager.singleton(_nothing, name="single"),
    "context": _context,
    "queue": lambda: controller.WorkQueue(),
    "item": _item,
    "backoff": lambda: controller.Backoff(),
    "source": _source,
    "shard": lambda: informer.Shard(0, 2),
    "api_source": lambda api, shard: informer.ApiListerWatcher(api, PODS, label_selector="a=b", shard=shard),
    "degraded_source": lambda api_source: informer.DegradedListerWatcher(api_source),
    "kube_object": lambda raw: informer.KubeObject.parse(raw),
    "check": lambda: informer.checks.duration("spec.ttl"),
    "quarantine": lambda: informer.Quarantine(),
    "entry": lambda started_at, metadata: informer.QuarantinedObject(
        BUDGETS, "shop/a", "a", "1", (), started_at, started_at, 1, metadata
    ),
    "registry": lambda: CollectorRegistry(),
    "throttle": _throttle,
    "permit": lambda throttle: throttle.acquire("other"),
    "budget": lambda labels: budget("a", labels, allowed=1),
    "budgets": lambda throttle: eviction.BudgetIndex(throttle, wake=id),
    "metrics": lambda throttle: eviction.EvictionMetrics(CollectorRegistry(), throttle=throttle),
    "refusal": lambda exc: eviction.classify_refusal(exc),
    "results": lambda: eviction.PassResults(),
    "deadline": lambda started_at: eviction.Deadline.since(started_at, 60),
    "drainer": lambda factory: eviction.Drainer(factory, wake=print),
    "client": _client,
    "blocking_factory": _blocking_factory,
    "blocking_shared": _blocking_shared,
    "blocking_registration": _blocking_registration,
    "coro": lambda world: world.enter_context(closing(_nothing())),
    "list_watch": lambda: informer.ListWatch(PODS, _empty_list, _nothing),
    "deployment": _deployment,
    "exchange": _exchange,
    "started_exchange": _started_exchange,
    "fault_rule": lambda server: server.faults.add(testing.Match(), testing.faults.Pass()),
    "virtual_clock": lambda: testing.VirtualClock(),
}
