"""Calls each public function with one wrong value, in a small running operator that supplies the other arguments."""

import asyncio
import inspect
import os
from contextlib import AsyncExitStack, asynccontextmanager, chdir, contextmanager
from datetime import UTC, datetime, timedelta
from enum import Enum
from itertools import product
from tempfile import TemporaryDirectory
from unittest import mock

from prometheus_client import CollectorRegistry

import eviction.blocking
import informer
from informer import blocking, conditions, controller, testing
from informer.resources import CONFIG_MAPS, NODES, PODS, SECRETS
from informer.testing import faults
from informer.testing.eviction import BUDGETS, FakeEvictions

WRONG = {"dict": {"zz": "zz"}, "str": "zz", "None": None, "timedelta": timedelta(seconds=5)}
MODULES = {
    "informer": informer,
    "checks": informer.checks,
    "conditions": conditions,
    "controllers": controller,
    "eviction": eviction,
    "testing": testing,
    "faults": faults,
    "blocking": blocking,
    "blocking_eviction": eviction.blocking,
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
    "shared": "add_handler add_index add_namespace reconnect remove_namespace selects wait_for_sync wait_for_version wait_until",
    "shared.lister": "by_index get index_values list withheld",
    "idle": "controller singleton task",
    "controller": "add finalizer on_deleted owns watches",
    "context": "apply create delete event get get_or_create json_patch patch patch_object patch_status resource_for wrote",
    "queue": "add done postpone",
    "throttle": "acquire forget mark peek prune release",
    "results": "add collect",
    "deadline": "clamp earliest",
    "drainer": "forget step",
    "permit": "refused",
    "budgets": "drop follow forget predict_refusals quarantined set verdict waiting",
    "metrics": "attempted passed released throttled",
    "resource": "path",
    "shard": "has may_have",
    "kube_object": "get",
    "check": "allowing",
    "quarantine": "subscribe",
    "registration": "wait_for_sync",
    "backoff": "delay",
    "singleton": "watches",
    "api_source": "list selects watch",
    "degraded_source": "list selects watch",
    "blocking_factory": "informer remove_informer stop wait_for_sync",
    "blocking_shared": "add_handler add_index add_namespace reconnect remove_namespace selects wait_for_sync wait_for_version wait_until",
    "blocking_registration": "wait_for_sync",
    "testing.eviction": "FakeEvictions budget",
    "server": "add_resource add_subresource allow compact create delete end_watches expire_watches forbid get kubeconfig"
    " objects open_watches patch put_raw remove_resource restore role send_to_watches update wait_until",
    "server.faults": "add",
    "source": "bookmark count create delete drop_watches fail_lists fail_watches list update watch",
    "evictions": "deny overload",
}
NOT_CALLED = {
    # Only the library constructs these.
    *("Context", "Controller", "Index", "Lister", "Permit", "Singleton", "Connection", "Registration", "Exchange"),
    # These own an event loop.
    *("run", "VirtualTimeLoop"),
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
    "blocking.wait_for": {"namespace": "shop"},
    "blocking.wait_for_deletion": {"namespace": "shop", "name": "gone"},
    "blocking_shared.add_handler": {"on_add": id},
    "resource.path": {"namespace": "shop"},
    "metrics.attempted": {"result": "evicted"},
    "faults.status_answer": {"code": 500},
    **{f"server.{verb}": {"namespace": "shop"} for verb in ("delete", "get", "patch", "put_raw")},
    "server.create": {"obj": {"metadata": {"name": "b", "namespace": "shop"}}},
    "server.restore": {"version": 1},
    "server.wait_until": {"condition": lambda: True},
    "server.faults.add": {"match": testing.Match(), "faults": faults.Pass()},
    "server.add_resource": {"resource": SECRETS},
    "throttle.prune": {"mark": 0},
    "budgets.predict_refusals": {"pods": []},
    "source.create": {"name": "b"},
}


def targets():
    """Return the path of each function and constructor, starting from a name in `world`."""
    found = [f"{owner}.{name}" for owner, names in METHODS.items() for name in names.split()]
    for prefix, module in MODULES.items():
        found += [f"{prefix}.{name}" for name in module.__all__ if _is_called(name, getattr(module, name))]
    return found


def _is_called(name, value):
    if name in NOT_CALLED or value is blocking.SharedInformer or getattr(value, "_is_protocol", False):
        return False
    return inspect.isfunction(value) or (
        inspect.isclass(value) and not issubclass(value, Enum) and _has_signature(value)
    )


def _has_signature(cls):
    """Return False for an exception that inherits the built-in constructor, which accepts anything."""
    return not issubclass(cls, BaseException) or inspect.isfunction(cls.__init__)


def is_blocking(target):
    """Return whether the target blocks its thread, and so needs a server that runs in real time."""
    return target.startswith("blocking")


async def _nothing(*_):
    pass


@contextmanager
def _default_kubeconfig(server):
    """Make the fake server the default cluster, so that no call can read the machine's kubeconfig."""
    with TemporaryDirectory() as folder, chdir(folder):
        path = server.kubeconfig(f"{folder}/kubeconfig")
        with mock.patch.dict(os.environ, KUBECONFIG=str(path)):
            yield path


@contextmanager
def _blocking_objects():
    with blocking.connect() as client, blocking.InformerFactory(client) as factory:
        shared = factory.informer(CONFIG_MAPS, namespace=["shop"])
        shared.wait_for_sync()
        yield {
            "client": client,
            "informer": shared,
            "blocking_factory": factory,
            "blocking_shared": shared,
            "blocking_registration": shared.add_handler(on_add=id),
        }


@asynccontextmanager
async def world(target):
    """Yield valid values by parameter name, and the objects whose methods are called, while a reconcile is running."""
    contexts, finished = asyncio.Queue(), asyncio.Event()

    async def reconcile(_, context):
        contexts.put_nowait(context)
        await finished.wait()

    async with (
        testing.FakeApiServer([CONFIG_MAPS, NODES, PODS, BUDGETS]) as server,
        server.api_client() as api,
        AsyncExitStack() as stack,
    ):
        kubeconfig = stack.enter_context(_default_kubeconfig(server))
        evictions = FakeEvictions(server)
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
            now = datetime.now(UTC)
            source = testing.FakeListerWatcher(PODS)
            source.create("a")
            queue = controller.WorkQueue()
            queue.add("a")
            throttle = eviction.EvictionThrottle()
            api_source = informer.ApiListerWatcher(api, PODS, label_selector="a=b", shard=informer.Shard(0, 2))
            values = {
                **settings,
                **dict.fromkeys(
                    ("name", "node", "plural", "group", "uid", "value", "expected", "message", "field"), "a"
                ),
                **dict.fromkeys(
                    (
                        "timeout",
                        "delay",
                        "seconds",
                        "total",
                        "requeue_after",
                        "silent_for",
                        "failures",
                        "count",
                        "limit",
                        "allowed",
                    ),
                    5,
                ),
                **dict.fromkeys(("reconcile", "function", "list_objects", "watch_objects"), _nothing),
                **dict.fromkeys(("condition", "predicate", "wake", "rule", "callback"), lambda _: True),
                **dict.fromkeys(("obj", "answer"), obj),
                "pod": pod,
                "job": {"kind": "Job"},
                "workload": {"kind": "Deployment"},
                "metadata": informer.ObjectMeta(),
                "exc": OSError(),
                "body": {"metadata": {"name": "b"}},
                "manifest": obj,
                **dict.fromkeys(("type", "reason"), "Ready"),
                **dict.fromkeys(("problems", "keys", "operations", "live", "words"), ()),
                "api_client": api,
                "server": server,
                "resource": CONFIG_MAPS,
                "source": source,
                "factory": idle.factory,
                "informer": idle.factory.informer(BUDGETS),
                "throttle": throttle,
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
                "kubeconfig": kubeconfig.read_text(),
                "item": await queue.get(),
                "result": eviction.DrainResult({}) if target == "eviction.DrainError" else eviction.Requeue.DONE,
                "options": informer.WatchOptions(resource_version="1")
                if target.endswith(".watch")
                else informer.ListOptions(),
                "labels": {"a": "b"},
                "match_labels": {"a": "b"},
                "entry": informer.QuarantinedObject(
                    BUDGETS, "shop/a", "a", "1", (), now, now, 1, informer.ObjectMeta()
                ),
                "data": b"",
                "verb": "list",
                "budget": testing.eviction.budget("a", {"a": "b"}, allowed=1),
                "refusal": eviction.classify_refusal(OSError()),
            }
            if is_blocking(target):
                objects = _blocking_objects()
                values |= await asyncio.to_thread(objects.__enter__)
                stack.push_async_callback(asyncio.to_thread, objects.__exit__, None, None, None)
            owners = (
                values
                | MODULES
                | {
                    "shared": shared,
                    "idle": idle,
                    "controller": idle.controller(other, _nothing, name="first"),
                    "context": await contexts.get(),
                    "queue": queue,
                    "evictions": evictions,
                    "permit": throttle.acquire("other"),
                    "budgets": eviction.BudgetIndex(throttle, wake=id),
                    "metrics": eviction.EvictionMetrics(CollectorRegistry(), throttle=throttle),
                    "shard": informer.Shard(0, 2),
                    "kube_object": informer.KubeObject.parse(values["raw"]),
                    "check": informer.checks.duration("spec.ttl"),
                    "quarantine": informer.Quarantine(),
                    "registration": shared.add_handler(on_add=id),
                    "backoff": controller.Backoff(),
                    "singleton": idle.singleton(_nothing, name="single"),
                    "api_source": api_source,
                    "degraded_source": informer.DegradedListerWatcher(api_source),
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
    async with world(target) as shared:
        function = resolve(target, shared[0])
        # A new world for each call is slow, and constructors do not change it, except by registering metrics.
        can_share = inspect.isclass(function) and function is not eviction.EvictionMetrics
        for name, (kind, value) in product(inspect.signature(function).parameters, WRONG.items()):
            call = _call(target, {name: value}, *shared) if can_share else error_of(target, {name: value})
            errors[name, kind] = await call
    return errors


async def error_of(target, replaced):
    """Call a target with valid arguments, except for those in `replaced`, and return its exception or None."""
    async with world(target) as (owners, values):
        return await _call(target, replaced, owners, values)


async def _call(target, replaced, owners, values):
    function = resolve(target, owners)
    given = OWN_ARGUMENTS.get(target, {}) | replaced
    positional, named = [], {}
    for name, parameter in inspect.signature(function).parameters.items():
        is_optional = parameter.default is not parameter.empty or parameter.kind.name.startswith("VAR_")
        if parameter.kind is parameter.VAR_POSITIONAL:  # the arguments before it cannot be passed by name
            positional += [named.pop(earlier) for earlier in [*named]]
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
            if is_blocking(target):
                result = await asyncio.to_thread(function, *positional, **named)
            else:
                result = function(*positional, **named)
            if inspect.isawaitable(result):
                await result
            elif isinstance(result, blocking.Connection):
                await asyncio.to_thread(result.close)
            elif target.startswith("informer.connect") or target.endswith(".watch"):
                async with result:
                    pass
    except Exception as error:
        return error
    return None
