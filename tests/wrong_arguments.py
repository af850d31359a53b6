"""Calls each public function with one wrong value, in a small running operator that supplies the other arguments."""

import asyncio
import inspect
import json
from contextlib import asynccontextmanager
from datetime import UTC, datetime, timedelta
from enum import Enum
from itertools import product

from prometheus_client import CollectorRegistry

import eviction
import informer
from informer import conditions, controller, testing
from informer.resources import CONFIG_MAPS, NODES, PODS
from informer.testing.eviction import BUDGETS, FakeEvictions

WRONG = {"dict": {"zz": "zz"}, "str": "zz", "None": None, "timedelta": timedelta(seconds=5)}
MODULES = {
    "informer": informer,
    "checks": informer.checks,
    "conditions": conditions,
    "controllers": controller,
    "eviction": eviction,
    "testing": testing,
}
METHODS = {
    "informer.Resource": "parse",
    "informer.Shard": "from_hostname",
    "informer.KubeObject": "parse",
    "informer.Duration": "of parse",
    "informer.Quantity": "parse",
    "eviction.Deadline": "since",
    "eviction.Requeue": "after from_result",
    "eviction.PodRef": "of",
    "factory": "informer remove_informer wait_for_sync",
    "shared": "add_handler add_index add_namespace changes remove_namespace selects wait_for_sync wait_for_version wait_until",
    "shared.lister": "by_index get index_values list withheld",
    "idle": "controller singleton task",
    "controller": "add finalizer on_deleted owns watches",
    "context": "apply create delete event get get_or_create json_patch patch patch_object patch_status resource_for wrote",
    "queue": "add",
    "throttle": "acquire forget mark peek prune release",
    "results": "add collect",
    "deadline": "clamp earliest",
    "drainer": "forget step",
}
NOT_CALLED = {
    # Only the library constructs these.
    *("Context", "Controller", "Index", "Lister", "Permit", "Singleton"),
    # These read the machine's kubeconfig, or own an event loop.
    *("connect", "run", "VirtualTimeLoop"),
}
# The valid arguments that differ from those in `world`.
OWN_ARGUMENTS = {
    "checks.of_type": {"name": "integer"},
    "informer.Resource.parse": {"text": "pods.v1"},
    "informer.Duration.parse": {"text": "1s"},
    "informer.Quantity.parse": {"text": "1"},
    "informer.Duration.of": {"value": timedelta(1)},
    "informer.Problem": {"path": ("spec",)},
    "informer.wait_for": {"namespace": "shop"},
    "informer.wait_for_deletion": {"namespace": "shop", "name": "gone"},
    "informer.Shard.from_hostname": {"hostname": "web-0"},
    "controller.finalizer": {"name": "example.test/dns"},
    "shared.lister.by_index": {"index": "app"},
    "shared.lister.index_values": {"index": "app"},
    "shared.lister.get": {"namespace": "shop"},
    "shared.add_handler": {"on_add": id},
    "controller.on_deleted": {"function": id},
    "context.patch_status": {"status": {}},
    "eviction.pods_to_evict": {"force": True},
}


def targets():
    """Return the path of each function and constructor, starting from a name in `world`."""
    found = [f"{owner}.{name}" for owner, names in METHODS.items() for name in names.split()]
    for prefix, module in MODULES.items():
        found += [f"{prefix}.{name}" for name in module.__all__ if _is_called(name, getattr(module, name))]
    return found


def _is_called(name, value):
    if name in NOT_CALLED or getattr(value, "_is_protocol", False):
        return False
    return inspect.isfunction(value) or (inspect.isclass(value) and not issubclass(value, BaseException | Enum))


async def _nothing(*_):
    pass


@asynccontextmanager
async def world():
    """Yield valid values by parameter name, and the objects whose methods are called, while a reconcile is running."""
    contexts, finished = asyncio.Queue(), asyncio.Event()

    async def reconcile(_, context):
        contexts.put_nowait(context)
        await finished.wait()

    async with testing.FakeApiServer([CONFIG_MAPS, NODES, PODS, BUDGETS]) as server, server.api_client() as api:
        FakeEvictions(server)
        server.create(NODES, {"metadata": {"name": "a"}})
        obj = server.create(CONFIG_MAPS, {"metadata": {"name": "a", "namespace": "shop"}})
        pod = server.create(PODS, {"metadata": {"name": "a", "namespace": "shop"}})
        settings = {"api": api, "leader_election": False, "port": None, "handle_signals": False}
        async with controller.Manager("a", **settings) as manager, controller.Manager("b", **settings) as idle:
            shared = manager.factory.informer(CONFIG_MAPS, namespace=["shop"])
            shared.add_index("app", lambda _: [])
            manager.controller(manager.factory.informer(PODS), reconcile)
            running = asyncio.create_task(manager.run())
            other = idle.factory.informer(PODS)
            values = {
                **settings,
                **dict.fromkeys(("name", "node", "plural", "group", "uid", "value", "expected", "message"), "a"),
                **dict.fromkeys(("timeout", "delay", "seconds", "total", "requeue_after"), 5),
                **dict.fromkeys(("reconcile", "function", "list_objects", "watch_objects"), _nothing),
                **dict.fromkeys(("condition", "predicate", "wake", "rule"), lambda _: True),
                **dict.fromkeys(("obj", "answer"), obj),
                "pod": pod,
                "job": {"kind": "Job"},
                "workload": {"kind": "Deployment"},
                "metadata": informer.ObjectMeta(),
                "exc": OSError(),
                "body": {"metadata": {"name": "b"}},
                "manifest": obj,
                **dict.fromkeys(("type", "reason"), "Ready"),
                **dict.fromkeys(("problems", "keys", "operations", "live"), ()),
                "api_client": api,
                "server": server,
                "resource": CONFIG_MAPS,
                "source": testing.FakeListerWatcher(PODS),
                "factory": idle.factory,
                "informer": idle.factory.informer(CONFIG_MAPS),
                "throttle": eviction.EvictionThrottle(),
                "registry": CollectorRegistry(),
                "pods": [pod],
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
                "kubeconfig": json.dumps(
                    {
                        "current-context": "a",
                        "contexts": [{"name": "a", "context": {"cluster": "a"}}],
                        "clusters": [{"name": "a", "cluster": {"server": server.url}}],
                    }
                ),
            }
            owners = (
                values
                | MODULES
                | {
                    "shared": shared,
                    "idle": idle,
                    "controller": idle.controller(other, _nothing, name="first"),
                    "context": await contexts.get(),
                    "queue": controller.WorkQueue(),
                    "results": eviction.PassResults(),
                    "deadline": eviction.Deadline.since(datetime.now(UTC), 60),
                    "drainer": eviction.Drainer(idle.factory, wake=print),
                }
            )
            try:
                yield owners, values
            finally:
                finished.set()
                await manager.stop()
                await running


def resolve(target, owners):
    first, *rest = target.split(".")
    found = owners[first]
    for name in rest:
        found = getattr(found, name)
    return found


async def errors_by_argument(target):
    """Return the exception, or None, of a call with each wrong value in each argument."""
    errors = {}
    async with world() as shared:
        function = resolve(target, shared[0])
        # A new world for each call is slow, and constructors do not change it, except by registering metrics.
        can_share = inspect.isclass(function) and function is not eviction.EvictionMetrics
        for name, (kind, value) in product(inspect.signature(function).parameters, WRONG.items()):
            call = _call(target, {name: value}, *shared) if can_share else error_of(target, {name: value})
            errors[name, kind] = await call
    return errors


async def error_of(target, replaced):
    """Call a target with valid arguments, except for those in `replaced`, and return its exception or None."""
    async with world() as (owners, values):
        return await _call(target, replaced, owners, values)


async def _call(target, replaced, owners, values):
    function = resolve(target, owners)
    given = OWN_ARGUMENTS.get(target, {}) | replaced
    positional, named = [], {}
    for name, parameter in inspect.signature(function).parameters.items():
        is_optional = parameter.default is not parameter.empty or parameter.kind.name.startswith("VAR_")
        if parameter.kind is parameter.POSITIONAL_ONLY and is_optional:
            positional.append(given.get(name, parameter.default))
        elif name in given or not is_optional:
            value = given.get(name, values.get(name))
            if parameter.kind in {parameter.POSITIONAL_ONLY, parameter.VAR_POSITIONAL}:
                positional.append(value)
            else:
                named[name] = value
    try:
        async with asyncio.timeout(60):
            result = function(*positional, **named)
            if inspect.isawaitable(result):
                await result
            elif target == "informer.connect_from_data":
                async with result:
                    pass
    except Exception as error:
        return error
    return None
