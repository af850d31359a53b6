"""The gauges, Events and warnings for exceptions that `PassResults.collect` catches in a reconcile."""

import asyncio
import gc
import itertools
import logging
import random
import weakref
from contextlib import asynccontextmanager, suppress

import pytest
from attrs import evolve
from prometheus_client import CollectorRegistry

from eviction import PassResults
from informer import ApiError, InformerOptions, checks
from informer.controller import Requeue, RetryError
from tests.controller.managing import managing
from tests.controller.operating import EVENTS, WEBSITES, operating, website


def fail(error, part="node-1", **options):
    """Let one part fail in a `PassResults` that is then discarded."""
    with PassResults(**options).collect(part):
        raise error


def every(seconds, one_pass):
    """Return a reconcile function that calls `one_pass` with the number of the pass."""
    numbers = itertools.count()

    async def reconcile(*_):
        one_pass(next(numbers))
        return Requeue.after(seconds)

    return reconcile


@pytest.fixture
def operator(server):
    """A context manager that reconciles the website `a`, and yields a function that returns its two gauges."""
    registry = CollectorRegistry()

    def read(name, **labels):
        return round(registry.get_sample_value(f"informer_{name}", {"controller": "websites", **labels}))

    def gauges():
        return read("failing_keys"), read("oldest_failure_seconds")

    gauges.read = read

    @asynccontextmanager
    async def run(reconcile):
        server.create(WEBSITES, website())
        settings = {"options": InformerOptions(registry=registry)}
        async with operating(server, reconcile, checks=[checks.duration("spec.refresh")], manager=settings):
            yield gauges

    return run


def warnings(caplog):
    return [one.message for one in caplog.records if (one.name, one.levelname) == ("eviction.drain", "WARNING")]


async def test_failing_part_reaches_the_gauges_and_an_event(server, operator):
    """When a part fails in every pass, it should count the key as failing and send an Event without the error's text,
    but keep the reconcile's requeue and result.
    """
    async with operator(every(10, lambda _: fail(ApiError("hunter2", status=403)))) as gauges:
        await asyncio.sleep(55)
        assert server.objects(EVENTS) == []
        await asyncio.sleep(50)
        assert gauges() == (1, 100)
        assert [gauges.read("reconcile_total", result=result) for result in ("requeue", "error")] == [11, 0]
    (event,) = server.objects(EVENTS)
    assert event["reason"] == "ReconcileFailed"
    assert ("ApiError (HTTP 403)" in event["message"], "hunter2" in str(event)) == (True, False)


@pytest.mark.long
async def test_throttled_part_keeps_its_series(operator):
    """When a throttle lets a part fail in only one of 15 passes, it should not take the clean passes for a recovery."""
    async with operator(every(2, lambda number: number % 15 or fail(KeyError()))) as gauges:
        await asyncio.sleep(329)
        assert gauges() == (1, 300)


@pytest.mark.long
async def test_throttled_part_that_is_slow_to_fail_keeps_its_series(operator):
    """When each attempt of a throttled part hangs until after the quiet time, it should still continue the series."""
    numbers = itertools.count()

    async def reconcile(*_):
        if next(numbers) % 15 == 0:
            await asyncio.sleep(60)
            fail(TimeoutError())
        return Requeue.after(2)

    async with operator(reconcile) as gauges:
        await asyncio.sleep(60 + 3 * 90 + 75)
        assert gauges() == (1, 3 * 90)


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("retry_errors_in", [0, 30, 200])
async def test_series_ends_after_a_quiet_time(operator, retry_errors_in):
    """When a part stops failing, its age should stop too, and it should count for 30 s more than `retry_errors_in`."""
    one_pass = every(2, lambda number: number > 5 or fail(KeyError(), retry_errors_in=retry_errors_in))
    async with operator(one_pass) as gauges:
        await asyncio.sleep(10 + retry_errors_in + 29)
        assert gauges() == (1, 10)
        await asyncio.sleep(2)
        assert gauges() == (0, 0)


@pytest.mark.long
async def test_series_lasts_until_a_later_reconcile_has_finished(operator):
    """When passes are rare and slow, a part should count as failing until a pass has finished without its failure."""
    numbers = itertools.count()

    async def reconcile(*_):
        await asyncio.sleep(100)
        if next(numbers) < 3:
            fail(KeyError())
        return Requeue.after(400)

    async with operator(reconcile) as gauges:
        await asyncio.sleep(1590)
        assert gauges() == (1, 1000)
        await asyncio.sleep(20)
        assert gauges() == (0, 0)


@pytest.mark.long
async def test_single_failure_never_grows_old(server, operator):
    """When a part fails once and no reconcile follows, it should count as failing, but reach no alert or Event."""

    async def reconcile(*_):
        fail(KeyError())

    async with operator(reconcile) as gauges:
        await asyncio.sleep(1000)
        assert (gauges(), server.objects(EVENTS)) == ((1, 0), [])


async def nested():
    with PassResults().collect("pool"):
        fail(KeyError())


async def in_thread():
    await asyncio.to_thread(fail, KeyError())


async def in_executor():
    results = PassResults()

    def block():
        with results.collect("node-1"):
            raise KeyError("hunter2")

    await asyncio.get_running_loop().run_in_executor(None, block)


async def raised_again():
    results = PassResults()
    with results.collect("node-1"):
        raise KeyError
    results.raise_errors()


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("one_pass", [nested, in_thread, in_executor, raised_again])
async def test_part_counts_wherever_its_block_runs(server, operator, one_pass):
    """When a block is nested, runs in a thread, or also fails the reconcile, it should count the key once."""

    async def reconcile(*_):
        await one_pass()
        return Requeue.after(10)

    async with operator(reconcile) as gauges:
        await asyncio.sleep(105)
        keys, seconds = gauges()
        assert (keys, 100 <= seconds <= 105) == (1, True)
    assert [(event["reason"], event["count"]) for event in server.objects(EVENTS)] == [("ReconcileFailed", 1)]


@pytest.mark.long
async def test_ever_changing_parts_do_not_add_up(server, operator):
    """When each pass fails on another node, it should have no old failure and no Event."""
    async with operator(every(2, lambda number: fail(KeyError(), f"node-{number}"))) as gauges:
        await asyncio.sleep(1000)
        assert (gauges(), server.objects(EVENTS)) == ((1, 0), [])


@pytest.mark.long
async def test_random_errors_stay_below_the_alert(operator, caplog):
    """When 2 % of the visits to 200 nodes fail at random, the oldest failure should stay below the alert's 15 minutes."""
    caplog.set_level(logging.ERROR, "eviction.drain")
    chance, ages = random.Random(1), []

    def one_pass(_number):
        for node in range(200):
            if chance.random() < 0.02:
                fail(OSError(), node)

    async with operator(every(2, one_pass)) as gauges:
        for _ in range(40):
            await asyncio.sleep(45)
            ages.append(gauges()[1])
    assert 0 < max(ages) < 450


async def test_recreated_or_deleted_object_inherits_nothing(server, operator, caplog):
    """When an object with a failing part is recreated, it should start a new series, which its deletion ends."""
    async with operator(every(10, lambda _: fail(KeyError()))) as gauges:
        await asyncio.sleep(35)
        server.delete(WEBSITES, "a", namespace="shop")
        server.create(WEBSITES, website())
        await asyncio.sleep(15)
        assert (gauges(), len(warnings(caplog))) == ((1, 10), 2)
        server.delete(WEBSITES, "a", namespace="shop")
        await asyncio.sleep(1)
        assert gauges() == (0, 0)


async def test_quarantine_does_not_end_a_series(server, operator):
    """When an object with a failing part becomes invalid, it should keep counting, because the part has not run."""
    async with operator(every(10, lambda _: fail(KeyError()))) as gauges:
        await asyncio.sleep(35)
        server.patch(WEBSITES, "a", {"spec": {"refresh": "1"}}, namespace="shop")
        await asyncio.sleep(200)
        assert gauges() == (1, 30)


async def test_event_describes_only_a_lasting_cause(server, operator):
    """When one part keeps raising `RetryError` and others fail once, it should send no Event until one of them lasts."""

    def one_pass(number):
        fail(RetryError(), "waiting")
        fail(OSError(), f"once-{number}")
        if number >= 20:
            fail(KeyError(), "broken")

    async with operator(every(10, one_pass)) as gauges:
        await asyncio.sleep(205)
        assert (gauges(), server.objects(EVENTS)) == ((1, 200), [])
        await asyncio.sleep(100)
    (event,) = server.objects(EVENTS)
    assert "KeyError" in event["message"]


async def test_expected_exception_can_be_caught_inside_the_block(operator):
    """When the program catches an exception inside its block, it should not count as a failure."""

    def one_pass(_number):
        with PassResults().collect("node-1"), suppress(KeyError):
            raise KeyError

    async with operator(every(10, one_pass)) as gauges:
        await asyncio.sleep(100)
        assert gauges() == (0, 0)


async def test_task_that_outlives_its_reconcile_does_not_count(operator, caplog):
    """When a task that a reconcile has started fails in a block later, it should log each failure and count none."""
    tasks = []

    async def loop():
        for _ in range(3):
            await asyncio.sleep(1)
            fail(KeyError())

    async def reconcile(*_):
        tasks.append(asyncio.create_task(loop()))

    async with operator(reconcile) as gauges:
        await asyncio.sleep(10)
        assert (gauges(), len(warnings(caplog))) == ((0, 0), 3)


async def test_exceptions_and_old_parts_are_not_kept(server, caplog):
    """When many parts have failed, it should keep none of their exceptions, and drop each part once it is quiet."""
    caplog.set_level(logging.ERROR, "eviction.drain")
    alive = weakref.WeakSet()

    def one_pass(number):
        for node in range(0 if number else 1000):
            alive.add(error := ApiError("no"))
            fail(error, node)

    async with operating(server, every(10, one_pass)) as (_, controller):
        server.create(WEBSITES, website())
        await asyncio.sleep(5)
        gc.collect()
        assert (len(alive), len(controller._failing.parts.current())) == (0, 1000)
        await asyncio.sleep(75)
        assert controller._failing.parts._by_key == {}


@pytest.mark.long
async def test_repeated_failure_gets_one_warning_a_minute(operator, caplog):
    """When an error repeats with a new request ID, it should warn once a minute, and log the repeats at DEBUG."""
    caplog.set_level(logging.DEBUG, "eviction.drain")
    async with operator(every(2, lambda number: fail(ApiError(f"request {number}", status=500)))):
        await asyncio.sleep(599)
    records = [record for record in caplog.records if record.name == "eviction.drain"]
    assert (len(warnings(caplog)), len(records)) == (10, 300)
    assert records[0].message.startswith("controller websites: shop/a: node-1 failed: ApiError: 500: request 0")
    assert records[0].message.endswith(f"({__file__}:{fail.__code__.co_firstlineno + 3})")
    assert (records[0].controller, records[0].key) == ("websites", "shop/a")


class ClientError(Exception):
    """An exception of a client that keeps the HTTP status in `code`."""

    def __init__(self, code):
        self.code = code


def fail_elsewhere(error):
    with PassResults().collect("node-1"):
        raise error


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    "failures",
    [
        (lambda: fail(KeyError(), "node-1"), lambda: fail(KeyError(), "node-2")),
        (lambda: fail(KeyError()), lambda: fail(OSError())),
        (lambda: fail(ApiError("no", status=500)), lambda: fail(ApiError("no", status=403))),
        (lambda: fail(ClientError(500)), lambda: fail(ClientError(403))),
        (lambda: fail(KeyError()), lambda: fail_elsewhere(KeyError())),
    ],
    ids=["part", "type", "status", "status of another client", "line"],
)
async def test_different_failure_is_logged_at_once(operator, caplog, failures):
    """When two failures alternate that differ in their part, type, status or line, it should warn once of each."""
    async with operator(every(2, lambda number: failures[number % 2]())):
        await asyncio.sleep(30)
    assert len(warnings(caplog)) == 2


async def test_objects_with_a_part_of_the_same_name_are_separate(server, operator, caplog):
    """When the parts of two objects have the same name, it should warn of each and count both."""
    server.create(WEBSITES, website("b"))
    async with operator(every(2, lambda _: fail(KeyError(), "dns"))) as gauges:
        await asyncio.sleep(30)
        assert gauges()[0] == 2
    assert sorted(message.split(": ")[1] for message in warnings(caplog)) == ["shop/a", "shop/b"]


async def test_text_of_a_sensitive_reconcile_is_omitted_in_an_executor(server, caplog):
    """When the block of a sensitive reconcile raises in an executor's thread, it should log no text."""
    server.create(WEBSITES, website())
    async with managing(server.api_client()) as manager:
        manager.controller(manager.factory.informer(evolve(WEBSITES, sensitive=True)), lambda *_: in_executor())
        running = asyncio.create_task(manager.run())
        await asyncio.sleep(1)
        await manager.stop()
        await running
    assert ("node-1 failed: KeyError" in caplog.text, "hunter2" in caplog.text) == (True, False)
