"""Every duration argument of `informer` and `eviction` follows one rule: a finite number of seconds, or a timedelta."""

import asyncio
import inspect
import math
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
from prometheus_client import CollectorRegistry

import eviction
import eviction.blocking
import informer
from informer import blocking, controller, testing
from informer.resources import NODES, PODS
from informer.testing.eviction import FakeEvictions

NODE = "node-1"
POD = {"metadata": {"name": "a", "namespace": "default", "uid": "1", "deletionTimestamp": "2024-01-01T00:00:00Z"}}
SECRET = "hunter2"
OF_A_DRAIN = "volume_timeout skip_wait_for_delete_timeout request_timeout retry_interval"

VALID = [12, 12.0, timedelta(seconds=12)]
NOT_FINITE = [math.nan, math.inf, -math.inf, 10**400]
WRONG_TYPE = [True, False, "12", b"12", [12], SECRET, {"password": SECRET}]


def manager(c, **arguments):
    options = informer.InformerOptions(registry=CollectorRegistry())
    return controller.Manager(
        "a", api=c.api, leader_election=False, port=None, handle_signals=False, options=options, **arguments
    )


async def add_controller(c, **arguments):
    async with manager(c) as entered:
        entered.controller(c.pods, AsyncMock(), **arguments)


async def add_singleton(c, **arguments):
    async with manager(c) as entered:
        entered.singleton(AsyncMock(), **arguments)


async def postpone(_, seconds):
    queue = controller.WorkQueue()
    queue.add("a")
    queue.postpone(await queue.get(), seconds)


async def step(c, **arguments):
    await eviction.Drainer(c.factory, wake=id).step(NODE, **arguments)


def elector(c, **arguments):
    defaults = {"lease_duration": 60, "renew_deadline": 30 if "retry_period" in arguments else 10}
    return controller.LeaderElector(c.api, "a", namespace="default", **defaults | arguments)


def in_thread(call):
    """Give a call of the blocking API a thread and a synced informer of its own."""

    def run(c, **arguments):
        with blocking.connect(kubeconfig=c.kubeconfig) as api, blocking.InformerFactory(api) as factory:
            pods = factory.informer(PODS, namespace=["default"])
            call(SimpleNamespace(api=api, factory=factory, pods=pods), **arguments)

    return lambda c, **arguments: asyncio.to_thread(run, c, **arguments)


def calls_of_both_apis(package):
    """Return the calls that are spelled alike in `informer` and `informer.blocking`."""
    return {
        "InformerFactory.wait_for_sync": ("timeout", lambda c, **a: c.factory.wait_for_sync(**a)),
        "SharedInformer.wait_for_sync": ("timeout", lambda c, **a: c.pods.wait_for_sync(**a)),
        "SharedInformer.wait_for_version": ("timeout", lambda c, **a: c.pods.wait_for_version("1", **a)),
        "SharedInformer.wait_until": ("timeout", lambda c, **a: c.pods.wait_until("default/a", lambda _: True, **a)),
        "SharedInformer.add_namespace": ("timeout", lambda c, **a: c.pods.add_namespace("default", **a)),
        "SharedInformer.reconnect": ("silent_for", lambda c, **a: c.pods.reconnect(**a)),
        "Registration.wait_for_sync": ("timeout", lambda c, **a: c.pods.add_handler(on_add=id).wait_for_sync(**a)),
        "wait_for": (
            "timeout recheck_period",
            lambda c, **a: package.wait_for(c.api, NODES, NODE, lambda _: True, **{"timeout": None} | a),
        ),
        "wait_for_deletion": ("timeout", lambda c, **a: package.wait_for_deletion(c.api, NODES, "gone", **a)),
    }


# For each entry point: its duration arguments, and a function that calls it with one of them.
CALLS = {
    **calls_of_both_apis(informer),
    **{f"blocking.{name}": (names, in_thread(call)) for name, (names, call) in calls_of_both_apis(blocking).items()},
    "blocking.InformerFactory.stop": ("timeout", in_thread(lambda c, **a: c.factory.stop(**a))),
    "InformerOptions": (
        "resync_period relist_period request_timeout watch_timeout unhealthy_after max_backoff",
        lambda _, **a: informer.InformerOptions(**a),
    ),
    "ListOptions": ("request_timeout", lambda _, **a: informer.ListOptions(**a)),
    "WatchOptions": ("timeout request_timeout", lambda _, **a: informer.WatchOptions(resource_version="1", **a)),
    "Quarantine": ("remind_every", lambda _, **a: informer.Quarantine(**a)),
    "scan": ("request_timeout", lambda _, **a: informer.scan(testing.FakeListerWatcher(PODS), **a)),
    "Manager": ("grace_period", manager),
    "Manager.controller": ("timeout", add_controller),
    "Manager.singleton": ("timeout", add_singleton),
    "LeaderElector": ("lease_duration renew_deadline retry_period", elector),
    "Backoff": ("initial maximum", lambda _, **a: controller.Backoff(**a)),
    "WorkQueue.add": ("after", lambda _, **a: controller.WorkQueue().add("a", **a)),
    "WorkQueue.postpone": ("seconds", postpone),
    "RetryError": ("delay", lambda _, **a: controller.RetryError(**a)),
    "Requeue": ("delay", lambda _, delay: eviction.Requeue(delay)),
    "Requeue.after": ("delay", lambda _, delay: eviction.Requeue.after(delay)),
    "Requeue.from_result": ("requeue_after", lambda _, **a: eviction.Requeue.from_result(**a)),
    "Deadline.since": ("timeout", lambda _, timeout: eviction.Deadline.since(datetime.now(UTC), timeout)),
    "PassResults": ("floor ceiling retry_errors_in", lambda _, **a: eviction.PassResults(**a)),
    "EvictionThrottle": ("interval max_interval", lambda _, **a: eviction.EvictionThrottle(**a)),
    "EvictionThrottle.release": ("min_gap", lambda _, **a: eviction.EvictionThrottle().release(NODE, **a)),
    "BudgetIndex": ("probe_every", lambda _, **a: eviction.BudgetIndex(eviction.EvictionThrottle(), wake=id, **a)),
    "evict": ("timeout", lambda c, **a: eviction.evict(c.api, POD, **a)),
    "drain": (f"timeout {OF_A_DRAIN}", lambda c, **a: eviction.drain(c.api, NODE, dry_run=True, **a)),
    "blocking.drain": (
        f"timeout {OF_A_DRAIN}",
        in_thread(lambda c, **a: eviction.blocking.drain(c.api, NODE, dry_run=True, **a)),
    ),
    "Drainer": (OF_A_DRAIN, lambda c, **a: eviction.Drainer(informer.InformerFactory(c.api), wake=id, **a)),
    "Drainer.step": ("volume_timeout", step),
}


@pytest.fixture
async def cluster(tmp_path):
    async with testing.FakeApiServer([PODS, NODES]) as server, server.api_client() as api:
        FakeEvictions(server)
        server.create(NODES, {"metadata": {"name": NODE}})
        server.kubeconfig(tmp_path / "config")
        async with informer.InformerFactory(api) as factory:
            pods = factory.informer(PODS, namespace=["default"])
            await pods.wait_for_sync()
            yield SimpleNamespace(api=api, factory=factory, pods=pods, kubeconfig=tmp_path / "config")


@pytest.mark.long
@pytest.mark.parametrize(
    ("entry_point", "argument"), [(name, argument) for name, (names, _) in CALLS.items() for argument in names.split()]
)
async def test_duration_is_a_finite_number_or_a_timedelta(cluster, entry_point, argument):
    """When a duration argument gets a finite number or a timedelta, it should accept it. For any other value, it should
    raise a ValueError that names the argument and shows no content, and that is a TypeError too if the type is wrong.
    """

    async def call(value):
        result = CALLS[entry_point][1](cluster, **{argument: value})
        if inspect.isawaitable(result):
            await result

    for value in VALID:
        await call(value)
    for value in NOT_FINITE + WRONG_TYPE:
        with pytest.raises(
            ValueError, match=f"{argument}.* must be a finite number of seconds or a timedelta"
        ) as raised:
            await call(value)
        assert isinstance(raised.value, TypeError) == (value in WRONG_TYPE)
        assert SECRET not in str(raised.value)


def test_options_store_a_timedelta_as_seconds():
    """When a class of options is given a timedelta, it should equal the one that was given that number of seconds."""
    minute = timedelta(minutes=1)
    assert controller.Backoff(initial=minute, maximum=minute) == controller.Backoff(initial=60, maximum=60)
    assert informer.ListOptions(request_timeout=minute) == informer.ListOptions(request_timeout=60)
    for name in CALLS["InformerOptions"][0].split():
        assert getattr(informer.InformerOptions(**{name: minute}), name) == 60
