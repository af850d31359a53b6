"""The gauges and Events that show work that a controller is not getting done."""

import asyncio
import logging
from contextlib import suppress
from types import SimpleNamespace

import pytest
from prometheus_client import CollectorRegistry

from informer import ApiError, InformerOptions, checks
from informer.controller import Manager, Requeue, RetryError, TerminalError
from informer.controller._reporting import stuck
from informer.testing import faults, match, now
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


@pytest.mark.long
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


async def test_invalid_replacement_ends_the_series_of_failures(server, gauge):
    """When a failing object is replaced by an invalid one, it should no longer count as failing or get an Event."""
    server.create(WEBSITES, website())
    async with operating(server, raising({"a": KeyError()}), checks=CHECKS, manager=gauge.settings):
        await asyncio.sleep(30)
        server.delete(WEBSITES, "a", namespace="shop")
        server.create(WEBSITES, website(refresh="1"))
        await asyncio.sleep(100)
        assert gauge("failing_keys") == 0
        assert [event["reason"] for event in server.objects(EVENTS)] == ["Unreadable"]


@pytest.mark.quick_cases(1)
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


@pytest.mark.long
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


@pytest.mark.long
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


async def test_reconcile_that_ignores_its_cancellation_counts_as_failing(server, gauge, caplog):
    """When a reconcile goes on after its timeout, its key should count as failing although the reconcile never ends."""
    released = asyncio.Event()

    async def reconcile(_obj, _context):
        with suppress(asyncio.CancelledError):
            await released.wait()
        await released.wait()

    server.create(WEBSITES, website())
    async with operating(server, reconcile, timeout=10, manager=gauge.settings):
        await asyncio.sleep(115)
        assert (gauge("failing_keys"), round(gauge("oldest_failure_seconds"))) == (1, 100)
        assert "shop/a failed:" in caplog.text  # what the runbook searches for
        released.set()
        await asyncio.sleep(10)
        assert gauge("failing_keys") == 0


@pytest.mark.long
async def test_failing_task_counts_until_it_keeps_running(server):
    """When a task of the leader keeps failing, it should count as a failing key until it has run for five minutes."""
    registry, errors = CollectorRegistry(), [OSError()]

    async def serve():
        if errors:
            raise errors[0]
        await asyncio.Event().wait()

    def read(name):
        return registry.get_sample_value(f"informer_{name}", {"controller": "task serve"})

    settings = {"options": InformerOptions(registry=registry)}
    async with operating(server, Calls(), lambda manager, _: manager.task(serve, name="serve"), manager=settings):
        await asyncio.sleep(1000)
        assert (read("failing_keys"), round(read("oldest_failure_seconds")), read("workers")) == (1, 1000, None)
        errors.clear()
        await asyncio.sleep(601)
        assert (read("failing_keys"), read("oldest_failure_seconds")) == (0, 0)
    assert read("failing_keys") is None


@pytest.mark.long
async def test_lasting_retry_error_is_named_once_above_info(server, caplog):
    """When a key has raised `RetryError` for ten minutes, one warning should name it, and none a key that recovered."""
    errors = {"lasting": RetryError(), "brief": RetryError()}
    for name in errors:
        server.create(WEBSITES, website(name))
    async with operating(server, raising(errors)):
        await asyncio.sleep(100)
        del errors["brief"]
        await asyncio.sleep(3600)
    (line,) = [record.getMessage() for record in caplog.records if record.levelno >= logging.WARNING]
    assert line.startswith("controller websites: shop/lasting failed: RetryError")


@pytest.mark.long
@pytest.mark.parametrize("end", ["fails on", "keeps running", "returns"])
async def test_lasting_retry_error_of_a_task_is_named_once_above_info(server, caplog, end):
    """When a task has raised `RetryError` for ten minutes, one warning should name it, unless it has recovered."""
    errors = [RetryError()] * (1000 if end == "fails on" else 5)

    async def serve():
        if errors:
            raise errors.pop()
        if end == "keeps running":
            await asyncio.Event().wait()

    async with operating(server, Calls(), lambda manager, _: manager.task(serve, name="serve")):
        await asyncio.sleep(3600)
    lines = [record.getMessage() for record in caplog.records if record.levelno >= logging.WARNING]
    assert [line.partition(" (")[0] for line in lines] == ["task serve failed: RetryError"] * (end == "fails on")


async def test_exception_without_a_message_fails_only_its_key(server, gauge):
    """When the `__str__` of a reconcile's exception fails, the key should be retried, and the operator should go on."""

    class BrokenError(Exception):
        def __str__(self):
            return 7  # noqa: PLE0307

    server.create(WEBSITES, website())
    async with operating(server, raising({"a": BrokenError()}), manager=gauge.settings) as (manager, _):
        await asyncio.sleep(10)
        assert (manager.leads, gauge("failing_keys")) == (True, 1)


async def test_stopped_manager_does_not_look_leaderless(server):
    """When the last manager of a name has stopped, the registry should have no leader gauge for that name."""
    registry = CollectorRegistry()
    settings = {"options": InformerOptions(registry=registry)}
    async with operating(server, Calls(), manager=settings):
        async with operating(server, Calls(), manager=settings):
            await asyncio.sleep(1)
        assert registry.get_sample_value("informer_leader", {"manager": "websites"}) == 1
    assert registry.get_sample_value("informer_leader", {"manager": "websites"}) is None


@pytest.mark.long
async def test_many_failures_do_not_hold_up_the_programs_events(server):
    """When many objects fail at once, the program's own Event should still arrive promptly, and each should get one."""
    names = [f"w{number}" for number in range(300)]
    for name in names:
        server.create(WEBSITES, website(name))

    async def reconcile(obj, context):
        if obj.name != "healthy":
            raise TerminalError
        context.event("Ready", "it works")

    async with operating(server, reconcile):
        await asyncio.sleep(71)
        server.create(WEBSITES, website("healthy"))
        await asyncio.sleep(6)
        assert "Ready" in {event["reason"] for event in server.objects(EVENTS)}
        await asyncio.sleep(60)
    assert {event["involvedObject"]["name"] for event in server.objects(EVENTS)} == {"healthy", *names}


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("end", ["change", "deletion", "removed namespace"])
async def test_object_that_is_unselected_while_terminating_is_watched(server, gauge, end):
    """When an object whose cleanup has failed for good stops matching the selector, the controller should still notice
    its change, its deletion or the removal of its namespace, and stop counting it.
    """

    async def clean_up(obj, _context):
        if "fixed" not in obj["spec"]:
            raise TerminalError

    def setup(manager, _controller):
        informers.append(manager.factory.informer(WEBSITES, label_selector="ours", namespace=["shop"]))
        manager.controller(informers[0], Calls(), name="ours").finalizer(FINALIZER, clean_up, unselected=True)

    def read(name):
        return gauge.settings["options"].registry.get_sample_value(f"informer_{name}", {"controller": "ours"})

    informers = []
    server.create(WEBSITES, named("shop/a", labels={"ours": "yes"}) | {"spec": {}})
    async with operating(server, Calls(), setup, manager=gauge.settings):
        await asyncio.sleep(5)
        server.delete(WEBSITES, "a", namespace="shop")
        await asyncio.sleep(5)
        server.patch(WEBSITES, "a", {"metadata": {"labels": None}}, namespace="shop")
        await asyncio.sleep(100)
        assert read("failing_keys") == 1
        if end == "removed namespace":
            await informers[0].remove_namespace("shop")
        else:
            patch = {"spec": {"fixed": True}} if end == "change" else {"metadata": {"finalizers": None}}
            server.patch(WEBSITES, "a", patch, namespace="shop")
        await asyncio.sleep(10)
        assert (read("failing_keys"), read("oldest_terminating_seconds")) == (0, 0)
        assert len(server.objects(WEBSITES)) == (end == "removed namespace")


async def test_unselected_object_that_cannot_be_read_counts_as_failing(server, gauge, caplog):
    """When the controller cannot find out whether an unselected object needs its cleanup, the key should be failing."""
    server.create(WEBSITES, named("shop/a", labels={"ours": "yes"}))
    async with server.api_client() as api:
        manager = Manager("websites", api=api, leader_election=False, port=None, handle_signals=False, **gauge.settings)
        await manager.start()
        websites = manager.factory.informer(WEBSITES, label_selector="ours")
        manager.controller(websites, Calls()).finalizer(FINALIZER, Calls(), unselected=True)
        await asyncio.sleep(5)
        server.faults.add(match(verb="list"), faults.status_answer(403, "Forbidden", "no"), times=None)
        server.patch(WEBSITES, "a", {"metadata": {"labels": None}}, namespace="shop")
        await asyncio.sleep(100)
        assert gauge("failing_keys") == 1
        assert "shop/a failed:" in caplog.text  # what the runbook searches for
        await manager.stop()
