"""A backoff ends at a deadline, and when a cache that raised `IncompleteError` is complete again."""

import asyncio
from collections import Counter
from contextlib import asynccontextmanager, suppress
from itertools import pairwise
from time import sleep

import pytest

from eviction import Deadline
from informer import ApiError, IncompleteError, checks
from informer.controller import Backoff, Requeue, RetryError, TerminalError
from informer.controller._queue.urgent_queue import UrgentQueue
from informer.testing import now
from tests.controller.operating import CONFIG_MAPS, WEBSITES, operating, website

BACKOFF = Backoff(jitter=0)


async def times_around_a_deadline(server, *failures):
    """Return when a Website is reconciled that returns a deadline of 600 s once, and then fails.

    Each later reconcile calls the next of `failures`, and the last one is repeated.
    """
    clock = asyncio.get_running_loop().time
    times = []

    async def reconcile(_obj, _context):
        times.append(clock())
        if len(times) == 1:
            return Deadline.since(now(), 600, now=now(), clock=clock).clamp(Requeue.after(30))
        return await failures[min(len(times) - 2, len(failures) - 1)]()

    server.create(WEBSITES, website())
    async with operating(server, reconcile, backoff=BACKOFF):
        await asyncio.sleep(1500)
    return [round(time - times[0]) for time in times]


def raising(error, after=0):
    async def fail():
        await asyncio.sleep(after)
        raise error

    return fail


@pytest.mark.long
async def test_one_retry_is_at_the_deadline(server):
    """When reconciles fail after a requeue with a deadline, one retry should be at it, and the others back off."""
    times = await times_around_a_deadline(server, raising(RuntimeError()))
    assert [time for time in times if time > 400] == [439, 600, 739, 1039, 1339]


@pytest.mark.long
@pytest.mark.parametrize(
    ("error", "expected"),
    [
        pytest.param(RetryError(delay=800), [0, 30, 600, 1400], id="RetryError"),
        pytest.param(TerminalError(), [0, 30], id="TerminalError"),
    ],
)
async def test_deadline_shortens_a_delay_but_adds_no_retry(server, error, expected):
    """When an error requests a delay, the deadline should shorten it once. A terminal error should get no retry."""
    assert await times_around_a_deadline(server, raising(error)) == expected


@pytest.mark.long
async def test_deadline_that_passes_during_a_failing_reconcile(server):
    """When the deadline passes while a reconcile is failing, the retry should follow at once, and only once."""
    errors = [raising(RetryError(delay=560)), raising(RetryError(delay=800), after=20), raising(RetryError(delay=1000))]
    assert await times_around_a_deadline(server, *errors) == [0, 30, 590, 610]


@pytest.mark.long
async def test_retry_after_outlasts_the_deadline(server):
    """When the server has asked for a wait that ends after the deadline, the retry should wait for it."""
    throttled = ApiError("slow down", status=429, reason="TooManyRequests", retry_after=50)
    errors = [raising(RetryError(delay=560)), raising(throttled), raising(TerminalError())]
    assert await times_around_a_deadline(server, *errors) == [0, 30, 590, 640]


def store(server, name, timeout, **labels):
    """Create or change a ConfigMap, which is invalid unless its timeout is a duration."""
    body = {"metadata": {"name": name, "namespace": "shop", "labels": labels}, "data": {"timeout": timeout}}
    if any(obj["metadata"]["name"] == name for obj in server.objects(CONFIG_MAPS)):
        server.patch(CONFIG_MAPS, name, body, namespace="shop")
    else:
        server.create(CONFIG_MAPS, body)


async def list_all(config_maps):
    config_maps.lister.list(require_complete=True)


@asynccontextmanager
async def reading(server, read=list_all, **options):
    """Run a controller that reads ConfigMaps without watching them. Yield the informer and the reconciles' times."""
    times, informers = [], []

    async def reconcile(_obj, _context):
        times.append(asyncio.get_running_loop().time())
        await read(informers[0])

    def setup(manager, _controller):
        informers.append(manager.factory.informer(CONFIG_MAPS, checks=[checks.duration("data.timeout")], **options))
        informers[0].add_index("seconds", lambda obj: [str(int(obj["data"]["timeout"].removesuffix("s")))])

    server.create(WEBSITES, website())
    async with operating(server, reconcile, setup, backoff=BACKOFF):
        yield informers[0], times


async def delays_after(times, action):
    """Act once the backoff has grown to minutes, and return how much later each reconcile of the next minute began."""
    await asyncio.sleep(420)
    times.clear()
    acted_at = asyncio.get_running_loop().time()
    action()
    await asyncio.sleep(60)
    return [time - acted_at for time in times]


async def wrap(config_maps):
    try:
        await list_all(config_maps)
    except IncompleteError:
        is_complete = False
    else:
        is_complete = True
    if not is_complete:
        raise RetryError("a ConfigMap is invalid")


async def in_a_thread(config_maps):
    await asyncio.to_thread(config_maps.lister.list, require_complete=True)


async def by_index(config_maps):
    config_maps.lister.by_index("seconds", "1", require_complete=True)


@pytest.mark.long
@pytest.mark.parametrize(
    ("read", "value"),
    [(list_all, "1"), (wrap, "1"), (in_a_thread, "1"), (by_index, "1"), pytest.param(by_index, "1m", id="unindexed")],
)
@pytest.mark.parametrize("options", [{}, {"namespace": ["shop", "other"]}], ids=["all", "two namespaces"])
async def test_repair_ends_the_backoff(server, read, value, options):
    """When the object that made a read incomplete is repaired, the failed reconcile should run within a second."""
    store(server, "c", value)
    async with reading(server, read, **options) as (_, times):
        (delay,) = await delays_after(times, lambda: store(server, "c", "1s"))
    assert delay <= 1.1


@pytest.mark.long
@pytest.mark.parametrize("how", ["deleted", "relabelled"])
async def test_backoff_ends_when_the_invalid_object_leaves_the_read(server, how):
    """When the invalid object no longer matches the read, the reconcile should run although another is still invalid."""

    async def read(config_maps):
        config_maps.lister.list(label_selector="app=a", require_complete=True)

    def leave():
        if how == "deleted":
            server.delete(CONFIG_MAPS, "c", namespace="shop")
        else:
            store(server, "c", "1", app="b")

    store(server, "c", "1", app="a")
    store(server, "other", "1", app="b")
    async with reading(server, read) as (_, times):
        (delay,) = await delays_after(times, leave)
    assert delay <= 1.1


@pytest.mark.long
async def test_end_of_an_outage_ends_the_backoff(server):
    """When the watch is back after an outage, the failed reconcile should run within a second."""
    clock = asyncio.get_running_loop().time
    async with reading(server) as (config_maps, times):
        await asyncio.sleep(5)
        server.forbid(CONFIG_MAPS)
        server.end_watches(CONFIG_MAPS)
        await asyncio.sleep(60)
        server.patch(WEBSITES, "a", {"spec": {"domain": "b.test"}}, namespace="shop")
        await asyncio.sleep(420)
        times.clear()
        server.allow(CONFIG_MAPS)
        while config_maps.health.state != "live":  # noqa: ASYNC110 - the clock is virtual
            await asyncio.sleep(0.1)
        live_at = clock()
        await asyncio.sleep(400)
    (retried_at,) = times
    assert retried_at - live_at <= 1.1


async def test_lasting_cause_keeps_the_backoff(server):
    """When the invalid object keeps changing but stays invalid, the backoff should grow as usual."""
    store(server, "c", "1")
    async with reading(server) as (_, times):
        for number in range(100):
            await asyncio.sleep(2)
            store(server, "c", str(number + 2))
    assert [round(later - earlier, 1) for earlier, later in pairwise(times)] == [0.2 * 2**n for n in range(9)]


@pytest.mark.long
async def test_many_repairs_cause_one_retry(server):
    """When 200 invalid objects are repaired one after another, only the last repair should cause a retry."""
    for number in range(200):
        store(server, f"c{number}", "1")
    async with reading(server) as (_, times):
        await asyncio.sleep(420)
        times.clear()
        for number in range(200):
            await asyncio.sleep(1.2)
            store(server, f"c{number}", "1s")
        assert times == []
        await asyncio.sleep(1.1)
        assert len(times) == 1


@pytest.mark.long
@pytest.mark.parametrize("is_terminal", [False, True], ids=["success", "TerminalError"])
async def test_reconcile_without_a_retry_is_not_repeated(server, is_terminal):
    """When a reconcile has caught the error, and then succeeded or failed for good, a repair should not repeat it."""

    async def read(config_maps):
        with suppress(IncompleteError):
            await list_all(config_maps)
        if is_terminal:
            raise TerminalError

    store(server, "c", "1")
    async with reading(server, read) as (_, times):
        assert await delays_after(times, lambda: store(server, "c", "1s")) == []


@pytest.mark.long
async def test_other_failure_backs_off_after_the_repair(server):
    """When a reconcile tolerates the error and fails for another reason, a repair should cause only one more retry."""

    async def read(config_maps):
        with suppress(IncompleteError):
            await list_all(config_maps)
        raise RuntimeError

    store(server, "c", "1")
    async with reading(server, read) as (_, times):
        assert len(await delays_after(times, lambda: store(server, "c", "1s"))) == 1


async def test_slow_conditions_do_not_block_the_event_loop():
    """When many failed keys each need a search of the quarantine, it should let other tasks run between the searches."""
    queue = UrgentQueue(Backoff(initial=60))
    iteration = 0
    searches = Counter()

    def search():
        sleep(0.001)
        searches[iteration] += 1
        return True

    for number in range(100):
        queue.add(str(number))
        item = await queue.get()
        queue.retry_when(item.key, search)
        queue.done(item, RuntimeError())
    await asyncio.sleep(1)
    for _ in range(100):
        iteration += 1
        await asyncio.sleep(0)
    assert len(queue) == searches.total() == 100
    assert max(searches.values()) <= 10
    queue.shut_down()
