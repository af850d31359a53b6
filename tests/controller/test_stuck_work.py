"""The gauges and Events that show work that a controller is not getting done."""

import asyncio
from types import SimpleNamespace

import pytest
from prometheus_client import CollectorRegistry

from informer import ApiError, InformerOptions, checks
from informer.controller import Requeue, RetryError, TerminalError
from informer.controller import _stuck as stuck
from informer.testing import now
from tests.controller.managing import Calls, managing, named
from tests.controller.operating import EVENTS, WEBSITES, operating, website

FINALIZER = "example.test/dns"
CHECKS = [checks.duration("spec.refresh")]


@pytest.fixture
def gauge(monkeypatch):
    """A function that reads a gauge of the controller, with the `manager=` settings that export it as `settings`."""
    monkeypatch.setattr(stuck, "time", SimpleNamespace(time=lambda: now().timestamp(), monotonic=lambda: 0.0))
    registry = CollectorRegistry()

    def read(name):
        return registry.get_sample_value(f"informer_{name}", {"controller": "websites"})

    read.settings = {"options": InformerOptions(registry=registry)}
    return read


def raising(errors):
    """Return a reconcile function that raises `errors[name]`, if there is one."""

    async def reconcile(obj, _context):
        if obj.name in errors:
            raise errors[obj.name]

    return reconcile


def touch(server, name, **spec):
    server.patch(WEBSITES, name, {"spec": spec or {"touched": now().isoformat()}}, namespace="shop")


async def test_failing_keys_count_until_they_succeed_or_are_deleted(server, gauge):
    """When reconciles raise anything, their keys should count as failing until they succeed or are deleted, and the age
    should be that of the oldest series.
    """
    errors = {"terminal": TerminalError(), "retry": RetryError(), "bug": KeyError()}
    server.create(WEBSITES, website("healthy"))
    async with operating(server, raising(errors), checks=CHECKS, manager=gauge.settings):
        await asyncio.sleep(1)
        assert (gauge("failing_keys"), gauge("oldest_failure_seconds")) == (0, 0)
        for name in errors:
            server.create(WEBSITES, website(name))
            await asyncio.sleep(100)
        assert (gauge("failing_keys"), round(gauge("oldest_failure_seconds"))) == (3, 300)
        server.delete(WEBSITES, "terminal", namespace="shop")
        touch(server, "retry", refresh="1")  # A quarantine is no success.
        await asyncio.sleep(1)
        assert (gauge("failing_keys"), round(gauge("oldest_failure_seconds"))) == (2, 201)
        errors.clear()
        touch(server, "retry", refresh="1m")
        touch(server, "bug")
        await asyncio.sleep(1)
        assert (gauge("failing_keys"), gauge("oldest_failure_seconds")) == (0, 0)


async def test_recreated_object_starts_a_new_series_of_failures(server, gauge):
    """When a failing object is recreated and fails again, the age of the failure should start again."""
    server.create(WEBSITES, website())
    async with operating(server, raising({"a": KeyError()}), manager=gauge.settings):
        await asyncio.sleep(100)
        server.delete(WEBSITES, "a", namespace="shop")
        server.create(WEBSITES, website())
        await asyncio.sleep(10)
        assert (gauge("failing_keys"), round(gauge("oldest_failure_seconds"))) == (1, 10)


@pytest.mark.parametrize("finalizer", [FINALIZER, "example.test/former"])
@pytest.mark.parametrize("refresh", ["1m", "1"], ids=["valid", "quarantined"])
async def test_age_of_a_terminating_object_survives_a_restart(server, gauge, finalizer, refresh):
    """When the controller's finalizer or a former name holds an object, its age should count from its deletionTimestamp
    until the cleanup succeeds. An object that only another finalizer holds should not count.
    """
    results = [Requeue.after(10)]

    async def clean_up(_obj, _context):
        return results[0]

    def setup(_manager, controller):
        controller.finalizer(FINALIZER, clean_up, formerly=["example.test/former"])

    for name, finalizers in (("theirs", []), ("ours", [finalizer])):
        body = named(f"shop/{name}", finalizers=["other.test/hold", *finalizers]) | {"spec": {"refresh": refresh}}
        server.create(WEBSITES, body)
        server.delete(WEBSITES, name, namespace="shop")
        await asyncio.sleep(1000)
    async with operating(server, Calls(), setup, checks=CHECKS, manager=gauge.settings):
        await asyncio.sleep(50)
        assert gauge("oldest_terminating_seconds") == pytest.approx(1050, abs=1)
        results[0] = None
        await asyncio.sleep(15)
        assert gauge("oldest_terminating_seconds") == 0


async def test_age_of_a_terminating_object_is_never_negative(server, gauge):
    """When a deletionTimestamp is in the future, as during a pod's grace period, the age should be 0."""
    server.create(WEBSITES, named("shop/a", finalizers=[FINALIZER]))
    server.delete(WEBSITES, "a", namespace="shop")
    stuck.time.time = lambda: now().timestamp() - 30
    setup = lambda _, controller: controller.finalizer(FINALIZER, raising({"a": RetryError()}))
    async with operating(server, Calls(), setup, manager=gauge.settings):
        await asyncio.sleep(10)
        assert gauge("oldest_terminating_seconds") == 0
        await asyncio.sleep(30)
        assert gauge("oldest_terminating_seconds") == pytest.approx(10, abs=1)


@pytest.mark.parametrize("end", ["cleanup", "finalizer removed by hand"])
async def test_unselected_object_counts_as_terminating(server, gauge, end):
    """When the finalizer holds an object that has left the selector, it should count until the finalizer is gone."""
    errors = {"a": TerminalError()}
    server.create(WEBSITES, named("shop/a", finalizers=[FINALIZER]))
    server.delete(WEBSITES, "a", namespace="shop")
    async with managing(server.api_client()) as manager:
        controller = manager.controller(manager.factory.informer(WEBSITES, label_selector="ours"), Calls())
        controller.finalizer(FINALIZER, raising(errors), unselected=True)
        await asyncio.sleep(100)
        assert controller._gauges().oldest_terminating_seconds == pytest.approx(100, abs=1)
        if end == "cleanup":
            errors.clear()
            controller.add("shop/a")
        else:
            server.patch(WEBSITES, "a", {"metadata": {"finalizers": None}}, namespace="shop")
        await asyncio.sleep(10)
        gauges = controller._gauges()
        assert (gauges.oldest_terminating_seconds, gauges.failing_keys) == (0, 0)


@pytest.mark.parametrize(
    ("error", "cause"),
    [
        (KeyError("hunter2"), "KeyError;"),
        (TerminalError("hunter2"), "TerminalError;"),
        (ApiError("hunter2", status=403), "ApiError (HTTP 403);"),
    ],
)
async def test_object_that_fails_for_a_minute_gets_one_event(server, error, cause):
    """When an object has been failing for a minute, it should get one Warning with the exception's type and status but
    not its text. That Event should be renewed every half hour, until the object succeeds.
    """
    errors = {"a": error}
    server.create(WEBSITES, website())
    async with operating(server, raising(errors)):
        await asyncio.sleep(55)
        assert server.objects(EVENTS) == []
        await asyncio.sleep(20)
        (event,) = server.objects(EVENTS)
        assert (event["type"], event["reason"], event["involvedObject"]["name"]) == ("Warning", "ReconcileFailed", "a")
        assert (cause in event["message"], "hunter2" in str(event)) == (True, False)
        await asyncio.sleep(1800)
        errors.clear()
        touch(server, "a")
        await asyncio.sleep(3600)
    assert [event["count"] for event in server.objects(EVENTS)] == [2]


async def test_expected_and_short_failures_get_no_event(server):
    """When an object raises only `RetryError`, or succeeds between its failures, it should get no Event."""

    async def reconcile(obj, context):
        if obj.name == "waiting":
            raise RetryError
        if context.failures < 5:
            raise KeyError
        return Requeue.after(1)

    for name in ("waiting", "flaky"):
        server.create(WEBSITES, website(name))
    async with operating(server, reconcile):
        await asyncio.sleep(200)
    assert server.objects(EVENTS) == []
