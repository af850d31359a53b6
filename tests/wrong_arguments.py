"""Calls each public function with one wrong value, and with valid values for its other arguments."""

import asyncio
import inspect
from datetime import timedelta
from enum import Enum
from itertools import product

import eviction.blocking
import informer
from informer import blocking, conditions, controller, testing
from informer.resources import SECRETS
from informer.testing import faults
from informer.testing.apiserver import api_errors
from tests.valid_arguments import World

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
    "manager": "controller singleton task",
    "controller": "add finalizer on_deleted owns watches",
    "context": "apply create delete event get get_or_create json_patch patch patch_object patch_status resource_for wrote",
    "queue": "add done postpone",
    "throttle": "acquire forget mark peek prune release",
    "results": "add collect",
    "deadline": "clamp earliest",
    "drainer": "forget step",
    "permit": "refused",
    "budgets": "drop follow forget headroom predict_refusals quarantined set verdict waiting",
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
    "list_watch": "list watch",
    "blocking_factory": "informer remove_informer stop wait_for_sync",
    "blocking_shared": "add_handler add_index add_namespace reconnect remove_namespace selects wait_for_sync wait_for_version wait_until",
    "blocking_registration": "wait_for_sync",
    "testing.eviction": "FakeEvictions budget",
    "server": "add_resource add_subresource allow api_client compact create delete end_watches expire_watches forbid get"
    " kubeconfig lists objects open_watches patch put_raw remove_resource restore role send_to_watches update"
    " wait_until watches",
    "server.faults": "add remove",
    "deployment": "outage start",
    "exchange": "answer answer_json refuse start",
    "started_exchange": "write",  # `finish` never fails, because it treats any unknown value as `End.STALL`
    "source": "bookmark count create delete drop_watches fail_lists fail_watches list update watch",
    "evictions": "deny overload",
    "virtual_clock": "shift",
}
NOT_CALLED = {
    # Only the library constructs these.
    *("Context", "Controller", "Index", "Lister", "Permit", "Singleton", "Connection", "Registration", "Exchange"),
}
# The valid arguments that differ from those of a `World`.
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
    "budgets.headroom": {"budget": ("shop", "a")},
    "throttle.prune": {"mark": 0},
    "budgets.predict_refusals": {"pods": []},
    "source.create": {"name": "b"},
    "eviction.DrainError": {"result": eviction.DrainResult({})},
    **{
        f"{source}.watch": {"options": informer.WatchOptions(resource_version="1")}
        for source in ("source", "api_source", "degraded_source", "list_watch")
    },
    "exchange.answer": {"status": 200},
    "exchange.answer_json": {"status": 200, "body": b"{}"},
    "exchange.refuse": {"error": api_errors.bad_request("no")},
    "deployment.start": {"resources": []},
}
# These read some arguments only if there is a request, a watch or an informer, which building the named value provides.
PREREQUISITES = {
    **{f"server.{verb}_watches": "context" for verb in ("end", "expire", "open", "send_to")},
    **{f"server.{name}": "context" for name in ("lists", "watches", "remove_resource", "restore")},
    "factory.wait_for_sync": "informer",
    "blocking_factory.stop": "blocking_shared",
    "blocking_factory.wait_for_sync": "blocking_shared",
}


def targets():
    """Return the path of each function and constructor, starting from a module or a value of a `World`."""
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
    return target.startswith("blocking") or target == "testing.run"


async def _resolve(target, world):
    first, *rest = target.split(".")
    found = MODULES.get(first) or await world.get(first)
    for name in rest:
        found = getattr(found, name)
    return found


async def errors_by_argument(target):
    """Return the exception, or None, of a call with each wrong value in each argument."""
    errors = {}
    async with World.as_default_cluster() as shared:
        function = await _resolve(target, shared)
        # Constructors do not change their world, except by registering metrics. Any other call gets a new world.
        can_share = inspect.isclass(function) and function is not eviction.EvictionMetrics
        for name, (kind, value) in product(inspect.signature(function).parameters, WRONG.items()):
            async with World() as fresh:
                errors[name, kind] = await _call(target, {name: value}, shared if can_share else fresh)
    return errors


async def error_of(target, replaced):
    """Call a target with valid arguments, except for those in `replaced`, and return its exception or None."""
    async with World.as_default_cluster() as world:
        return await _call(target, replaced, world)


async def _valid_value(target, name, world):
    if target == "server.faults.remove":
        return await world.get("fault_rule")
    return await world.get("blocking_shared" if name == "informer" and is_blocking(target) else name)


async def _call(target, replaced, world):
    function = await _resolve(target, world)
    if target in PREREQUISITES:
        await world.get(PREREQUISITES[target])
    given = OWN_ARGUMENTS.get(target, {}) | replaced
    positional, named = [], {}
    for name, parameter in inspect.signature(function).parameters.items():
        is_optional = parameter.default is not parameter.empty or parameter.kind.name.startswith("VAR_")
        if parameter.kind is parameter.VAR_POSITIONAL:  # the arguments before it cannot be passed by name
            positional += [named.pop(earlier) for earlier in [*named]]
        if parameter.kind is parameter.POSITIONAL_ONLY and is_optional:
            positional.append(given.get(name, parameter.default))
        elif name in given or not is_optional:
            value = given[name] if name in given else await _valid_value(target, name, world)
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
            elif isinstance(result, blocking.Connection | testing.VirtualTimeLoop):
                await asyncio.to_thread(result.close)
            elif target.startswith("informer.connect") or target.endswith((".watch", ".api_client")):
                async with result:
                    pass
    except Exception as error:
        return error
    return None
