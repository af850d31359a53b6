import asyncio
import re
from functools import partial
from itertools import count
from types import SimpleNamespace
from typing import Any

import aiohttp
import pytest
from attrs import evolve

from informer import (
    ApiError,
    ApiListerWatcher,
    Health,
    InformerError,
    InformerOptions,
    KubeObject,
    Shard,
    SharedInformer,
)
from informer._health.status import ConnectionStatus
from informer._informers.scope import _report_silence
from informer.testing import FakeApiServer
from tests.informers.failing import CONNECTION_REFUSED, FORBIDDEN, HOUR, WAITS, Bug, assert_no_leaked_tasks, crash_after
from tests.support import WIDGETS, Replay, degraded, names, short, source

# ---------------------------------------------------------------------- life


async def test_exit_stops_all_tasks_watches_and_requests():
    """When an `async with informer` block exits, the informer should stop all its tasks, watches and requests, and keep
    its cache readable.
    """
    fake = source("a")
    informer = SharedInformer(fake)
    async with informer as entered:
        assert entered is informer
        informer.add_handler(on_add=lambda _: asyncio.sleep(HOUR))
        await informer.wait_for_sync(timeout=10)
        await asyncio.sleep(1)
        assert fake.open_watches == 1
    assert_no_leaked_tasks()
    assert fake.open_watches == 0
    calls = len(fake.calls)
    await asyncio.sleep(HOUR)
    assert len(fake.calls) == calls
    assert names(informer.lister.list()) == ["a"]


async def test_immediate_exit_stops_cleanly():
    """When an informer is started and immediately stopped, as in `async with informer: pass`, it should shut down
    without an error or a leaked asyncio task.
    """
    informer = SharedInformer(source("a"))
    handler = informer.add_handler(on_add=print)
    async with informer:
        pass
    assert_no_leaked_tasks()
    assert informer.health.state == "stopped"
    assert await informer.stopped() is None
    assert not handler.has_synced


@pytest.mark.parametrize("after", ["while running", "after the end"])
async def test_second_start_raises(after: str):
    """When an informer is started a second time, it should raise RuntimeError and send no additional request."""
    fake = source("a")
    informer = SharedInformer(fake)
    async with informer:
        await informer.wait_for_sync(timeout=10)
        if after == "while running":
            for _ in range(5):
                with pytest.raises(RuntimeError, match=r"widgets.*already started"):
                    await informer.__aenter__()
            await asyncio.sleep(100)
            assert (fake.count("list"), fake.count("watch")) == (1, 1)
    if after == "after the end":
        with pytest.raises(RuntimeError, match="already started"):
            async with informer:
                pass
    assert_no_leaked_tasks()


async def test_stop_interrupts_a_backoff():
    """When the informer is stopped during a backoff, it should stop at once."""
    fake = source()
    fake.fail_lists(*[CONNECTION_REFUSED] * 50)
    async with SharedInformer(fake):
        await asyncio.sleep(300)
        before = asyncio.get_running_loop().time()
    assert asyncio.get_running_loop().time() - before < 0.1
    assert_no_leaked_tasks()


@pytest.mark.ticking_too
async def test_informer_recovers_from_list_and_watch_errors():
    """When an informer's lists and watches fail with network errors, API errors or unexpected exceptions, the informer
    should keep retrying until it recovers.
    """
    fake = source("a")
    errors = [
        CONNECTION_REFUSED,
        TimeoutError(),
        FORBIDDEN,
        ValueError("odd"),
        ApiError("gone", status=410),
        ConnectionResetError(),
        aiohttp.ClientResponseError(None, (), status=503),  # type: ignore[arg-type]  # as mocks make it; it has no text
    ]
    fake.fail_lists(*errors)
    fake.fail_watches(*errors)
    async with SharedInformer(fake) as informer:
        await informer.wait_for_sync(timeout=HOUR)
        await asyncio.sleep(HOUR)
        assert informer.health.state == "live"
        fake.create("b")
        await asyncio.sleep(1)
        assert names(informer.lister.list()) == ["a", "b"]


# ---------------------------------------------------------------------- a bug


async def test_crash_cancels_the_block_and_raises_the_cause():
    """When one of an informer's background tasks crashes, the informer should cancel the body of the caller's `async
    with informer` block, raise the task's exception and report `stopped`.
    """
    fake = source("a")
    informer = SharedInformer(fake)
    crash_after(informer, 10)
    cleaned = []
    watcher = asyncio.create_task(informer.stopped())
    with pytest.raises(Bug) as caught:
        async with informer:
            informer.add_handler(on_add=lambda _: asyncio.sleep(HOUR))
            try:
                await asyncio.sleep(HOUR)
            finally:
                cleaned.append(asyncio.get_running_loop().time())
    assert cleaned == [1010]
    assert await watcher is caught.value
    assert await informer.stopped() is caught.value
    health = informer.health
    assert (health.state, health.last_error) == ("stopped", "Bug: died")
    assert health.last_error_at is not None
    assert fake.open_watches == 0
    assert_no_leaked_tasks()


@pytest.mark.parametrize("wait", WAITS.values(), ids=WAITS)
@pytest.mark.parametrize("end", ["bug", "the body is left"])
async def test_stop_or_crash_fails_pending_waits(wait, end: str):
    """When the informer stops or crashes, pending and later calls that wait on it, such as `wait_for_sync`, should
    raise InformerError instead of hanging.
    """
    fake = source()
    fake.fail_lists(*[CONNECTION_REFUSED] * 100)
    informer = SharedInformer(fake)
    if end == "bug":
        crash_after(informer, 10)
    waiting = None
    try:
        async with informer:
            waiting = asyncio.create_task(wait(informer))
            await asyncio.sleep(20 if end == "bug" else 5)
    except Bug:
        pass
    assert waiting is not None
    with pytest.raises(InformerError) as caught:
        await waiting
    if end == "bug" and "synced" in str(caught.value):
        assert "Bug: died" in str(caught.value)
    with pytest.raises(InformerError):
        await wait(informer)
    assert_no_leaked_tasks()


@pytest.mark.parametrize("wait", WAITS.values(), ids=WAITS)
async def test_immediate_exit_fails_pending_waits(wait):
    """When `async with informer` exits before the informer has run, a call such as `wait_for_sync` in another task
    should raise InformerError instead of hanging.
    """
    async with SharedInformer(source()) as informer:
        waiting = asyncio.create_task(wait(informer))
    async with asyncio.timeout(1):
        with pytest.raises(InformerError):
            await waiting
    assert_no_leaked_tasks()


async def test_crash_during_wait_for_sync_raises_the_cause():
    """When one of the informer's tasks crashes while the caller awaits `wait_for_sync()` inside `async with informer`,
    the caller should get the original exception instead of SyncError.
    """
    fake = source()
    fake.fail_lists(*[CONNECTION_REFUSED] * 100)
    informer = SharedInformer(fake)
    crash_after(informer, 10)
    with pytest.raises(Bug):
        async with informer:
            await informer.wait_for_sync()
    assert_no_leaked_tasks()


async def test_exception_in_the_block_propagates_unwrapped():
    """When code inside an `async with informer` block raises, the informer should let the exception propagate without
    wrapping it in an ExceptionGroup.
    """
    with pytest.raises(LookupError):
        async with SharedInformer(source("a")) as informer:
            await informer.wait_for_sync(timeout=10)
            raise LookupError("mine")
    with pytest.raises(ExceptionGroup) as caught:
        async with asyncio.TaskGroup(), SharedInformer(source("a")):
            raise LookupError("mine")
    assert [type(error) for error in caught.value.exceptions] == [LookupError]
    assert_no_leaked_tasks()


async def test_enclosing_timeout_stops_the_informer():
    """When an `asyncio.timeout` around an `async with informer` block expires, the informer should stop its tasks and
    the caller should get TimeoutError.
    """
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(50), SharedInformer(source("a")):
            await asyncio.sleep(HOUR)
    assert_no_leaked_tasks()


async def test_cancellation_stops_the_informer_and_propagates():
    """When a task is cancelled inside an `async with informer` block, the informer should stop without reporting a
    failure and let CancelledError propagate.
    """
    informer = SharedInformer(source("a"))

    async def main() -> None:
        async with informer:
            await asyncio.sleep(HOUR)

    task = asyncio.create_task(main())
    await asyncio.sleep(5)
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    assert informer.health.state == "stopped"
    assert await informer.stopped() is None
    assert_no_leaked_tasks()


# ---------------------------------------------------------------------- versions, relist, resync


async def test_relist_updates_the_cache_and_delivers_missed_changes():
    """When `relist()` is called, it should return with a current cache and deliver missed changes to the handlers."""
    fake = source("a", "b")
    replay, received = Replay(), []
    async with SharedInformer(fake) as informer:
        informer.add_handler(on_change=replay)
        informer.add_handler(on_change=lambda change: received.append(short(change)[0]))
        await informer.wait_for_sync(timeout=10)
        await asyncio.sleep(1)
        with fake.cluster.drop_events():
            fake.update("a", {"n": 1})
            fake.delete("b")
            fake.create("c")
        await asyncio.sleep(100)
        assert names(informer.lister.list()) == ["a", "b"]
        stored = informer.lister.get("a", namespace="default")
        await asyncio.gather(informer.relist(), informer.relist())
        assert names(informer.lister.list()) == ["a", "c"]
        assert informer.lister.get("a", namespace="default") is not stored
        await asyncio.sleep(1)
        assert received == ["add", "add", "delete", "update", "add"]
        assert fake.count("list") <= 3
        stored = informer.lister.get("a", namespace="default")
        await informer.relist()
        assert informer.lister.get("a", namespace="default") is stored
        fake.create("d")
        await asyncio.sleep(10)
        assert replay.known.keys() == {"default/a", "default/c", "default/d"}


async def test_resync_redelivers_valid_objects_without_requests():
    """When `resync_period` elapses, the informer should send its handlers an update event for each valid cached object,
    without making any API request.
    """
    fake = source("a")
    fake.create("bad", {"timeout": "1"})
    received: list = []
    async with SharedInformer(degraded(fake), options=InformerOptions(resync_period=60)) as informer:
        informer.add_handler(on_change=lambda change: received.append(short(change)))
        await informer.wait_for_sync(timeout=10)
        await asyncio.sleep(1)
        received.clear()
        calls = len(fake.calls)
        await asyncio.sleep(125)
        assert [entry[0] for entry in received] == ["update", "update"]
        assert all(entry[-1] == "resync" and entry[1] == entry[2] for entry in received)
        assert len(fake.calls) == calls
        changed = fake.update("a", {"n": 1})
        await asyncio.sleep(1)
        assert received[-1][2:] == (f"a {changed.resource_version}",)


# ---------------------------------------------------------------------- names


@pytest.mark.parametrize(
    ("given", "name"),
    [
        ("", "widgets.v1.example.test"),
        ("ns=a", "widgets.v1.example.test (ns=a)"),
        ("a\nb", r"widgets.v1.example.test (a\nb)"),
        ("x" * 500, f"widgets.v1.example.test ({'x' * 120}... (500 characters))"),
    ],
    ids=["none", "scope", "two lines", "long"],
)
async def test_name_appears_escaped_and_truncated_in_messages(given: str, name: str):
    """When a user names an informer, the name should appear in its errors, repr and asyncio task name. Line breaks
    should be escaped, and a long name should be truncated.
    """
    informer = SharedInformer(source("a"), options=InformerOptions(name=given))
    assert informer.name == name
    assert repr(informer) == f"SharedInformer({name}, starting)"
    with pytest.raises(InformerError, match=re.escape(f"the informer of {name} was not started")):
        await informer.wait_for_sync(timeout=1)
    async with informer:
        await informer.wait_for_sync(timeout=10)
        assert repr(informer) == f"SharedInformer({name}, live)"
        assert f"informer {name}" in {task.get_name() for task in asyncio.all_tasks()}
        with pytest.raises(TimeoutError, match=re.escape(f"{name} is at version")):
            await informer.wait_for_version("999999", timeout=1)
    with pytest.raises(InformerError, match=re.escape(f"the informer of {name} is not running")):
        await informer.relist()
    with pytest.raises(RuntimeError, match=re.escape(f"the informer of {name} was already started")):
        await informer.__aenter__()
    with pytest.raises(InformerError, match=re.escape(f"the informer of {name} has ended")):
        informer.add_handler(on_add=print)


# ---------------------------------------------------------------------- handlers and life together


async def test_relist_does_not_interrupt_running_handlers():
    """When the informer relists while event handlers are running, those handlers should run to completion and keep
    receiving later events.
    """
    gate = asyncio.Event()
    received: dict[int, list[str]] = {}

    async def on_add(steps: int, obj: KubeObject) -> None:
        await gate.wait()
        for _ in range(steps):
            await asyncio.sleep(0)
        received.setdefault(steps, []).append(obj.name)

    fake = source("a")
    async with SharedInformer(fake) as informer:
        for steps in range(8):
            informer.add_handler(on_add=partial(on_add, steps), name=f"{steps} steps")
        await asyncio.sleep(1)
        asyncio.get_running_loop().call_later(1, gate.set)
        for _ in range(8):
            asyncio.get_running_loop().call_later(1, lambda: asyncio.ensure_future(informer.relist()))
        await asyncio.sleep(5)
        fake.create("b")
        await asyncio.sleep(5)
    assert received == {steps: ["a", "b"] for steps in range(8)}


async def test_add_handler_and_relist_raise_during_shutdown():
    """When an event handler calls `add_handler` or `relist` while the informer is shutting down, the call should raise
    InformerError instead of hanging.
    """
    errors = []

    async def call_during_shutdown(_: KubeObject) -> None:
        try:
            await asyncio.sleep(HOUR)
        finally:
            try:
                informer.add_handler(on_add=print)
            except InformerError as error:
                errors.append(error)
            try:
                await informer.relist()
            except InformerError as error:
                errors.append(error)

    async with SharedInformer(source("a")) as informer:
        informer.add_handler(on_add=call_during_shutdown)
        await asyncio.sleep(1)
    assert len(errors) == 2
    assert_no_leaked_tasks()


async def test_long_outage_keeps_the_cache_and_recovers():
    """When the API server is down for 30 minutes, the informer should report `failing`, keep serving its cache, and
    catch up once the server is back.
    """
    async with FakeApiServer([WIDGETS]) as server, server.api_client() as client:
        server.create(WIDGETS, {"metadata": {"name": "a"}})
        async with SharedInformer(ApiListerWatcher(client, WIDGETS)) as informer:
            await informer.wait_for_sync(timeout=10)
            await server.wait_until(lambda: server.open_watches(WIDGETS) == 1)
            await server.stop()
            await asyncio.sleep(1800)
            assert informer.health.state == "failing"
            assert names(informer.lister.list()) == ["a"]
            server.create(WIDGETS, {"metadata": {"name": "b"}})
            await server.start()
            await asyncio.sleep(70)
            assert informer.health.state == "live"
            assert names(informer.lister.list()) == ["a", "b"]
    assert_no_leaked_tasks()


# ---------------------------------------------------------------------- silence


@pytest.mark.parametrize("error", [LookupError("a bug in the callback"), asyncio.CancelledError()], ids=repr)
async def test_on_unhealthy_is_called_once_per_outage(error: BaseException):
    """When an API server outage lasts longer than `unhealthy_after`, the informer should call the user's `on_unhealthy`
    callback once. A second outage should cause a second call, even if the first call raised.
    """
    fake = source("a")
    received: list[tuple[float, str]] = []

    async def record_and_raise(health: Health) -> None:
        received.append((asyncio.get_running_loop().time(), health.state))
        raise error

    options = InformerOptions(on_unhealthy=record_and_raise, unhealthy_after=60, watch_timeout=10)
    async with SharedInformer(fake, options=options) as informer:
        await informer.wait_for_sync(timeout=10)
        await asyncio.sleep(HOUR)
        assert received == []
        for outage in (1, 2):
            begun = asyncio.get_running_loop().time()
            fake.fail_lists(*[CONNECTION_REFUSED] * 1000)
            fake.fail_watches(*[CONNECTION_REFUSED] * 1000)
            fake.drop_watches(CONNECTION_REFUSED)
            await asyncio.sleep(600)
            assert len(received) == outage
            assert begun + 40 <= received[-1][0] <= begun + 61
            assert received[-1][1] == "failing"
            fake._list_errors.clear()
            fake._watch_errors.clear()
            await asyncio.sleep(600)


@pytest.mark.parametrize("start", [1010.5302667555535, 3945.0112899127585, 3542.1324412499093])
async def test_rounding_does_not_make_the_unhealthy_timer_spin(start: float):
    """When the API server has been silent for `unhealthy_after` seconds, the informer should call `on_unhealthy` once.
    It should not busy-loop if floating-point rounding makes the elapsed time look slightly too short.
    """
    loop, received, clock_reads = asyncio.get_running_loop(), [], count()

    def clock() -> float:
        assert next(clock_reads) < 100, "it looks at the clock again and again"
        return loop.time()

    await asyncio.sleep(start - loop.time())
    connection = ConnectionStatus(clock=clock, deadline=HOUR)
    connection.last_contact = start
    options = InformerOptions(on_unhealthy=received.append, unhealthy_after=600)
    health: Any = lambda: "unhealthy"
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(700):
            await _report_silence(connection, options, health)
    assert received == ["unhealthy"]


async def test_stop_cancels_a_running_on_unhealthy():
    """When an informer stops while the user's outage callback, `on_unhealthy`, is still running, the informer should
    cancel the callback instead of waiting for it.
    """
    fake = source()
    fake.fail_lists(*[CONNECTION_REFUSED] * 1000)
    options = InformerOptions(on_unhealthy=lambda _: asyncio.sleep(HOUR), unhealthy_after=60)
    async with SharedInformer(fake, options=options):
        await asyncio.sleep(100)
        leaving = asyncio.get_running_loop().time()
    assert asyncio.get_running_loop().time() < leaving + 1
    assert_no_leaked_tasks()


# ---------------------------------------------------------------------- options


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"initial_list": "watch"}, "'list', 'stream' or 'auto', not 'watch'"),
        ({"resync_period": 0}, "resync_period must .*None for never, not 0"),
        ({"resync_period": -1.0}, "resync_period"),
        ({"resync_period": float("nan")}, "resync_period"),
        ({"relist_period": 0}, "relist_period must .*None for never, not 0"),
        ({"watch_timeout": 0}, "watch_timeout must .*, not 0"),
        ({"unhealthy_after": float("nan")}, "unhealthy_after must .*, not nan"),
        ({"max_bad": -1}, "max_bad must be 0 or more, or None for no limit, not -1"),
        ({"max_backlog": 0}, "max_backlog must be at least 1, not 0"),
    ],
)
def test_invalid_options_raise_value_error(options: dict, message: str):
    """When `InformerOptions` gets an invalid value such as `resync_period=0`, it should raise a ValueError that names
    the option, the given value and the allowed values.
    """
    with pytest.raises(ValueError, match=message):
        InformerOptions(**options)


def test_defaults_use_a_list_without_resync_or_metrics():
    """When `InformerOptions` is created without arguments, it should default to an ordinary initial LIST, no resync and
    no metrics registry.
    """
    options = InformerOptions()
    assert (options.initial_list, options.resync_period, options.registry) == ("list", None, None)


async def test_yielding_to_other_tasks_does_not_delay_a_single_event(monkeypatch: pytest.MonkeyPatch):
    """When a single watch event arrives, it should reach its handler without being delayed by the periodic pauses that
    the informer takes to let other asyncio tasks run.
    """
    loop = asyncio.get_running_loop()
    fake, turns, called = source("a"), 0, asyncio.Event()

    def count() -> None:
        nonlocal turns
        turns += 1
        if not called.is_set() and turns < 100:
            loop.call_soon(count)

    async def until_called(*, expired: bool) -> int:
        nonlocal turns
        monkeypatch.setattr("informer._core.concurrency.aio.TimeSlice.expired", lambda _self: expired)
        turns = 0
        called.clear()
        fake.update("a", {"expired": expired})
        loop.call_soon(count)
        await called.wait()
        return turns

    async with SharedInformer(fake) as informer:
        informer.add_handler(on_update=lambda _old, _new: called.set())
        await informer.wait_for_sync()
        await asyncio.sleep(1)
        at_best = await until_called(expired=False)
        await asyncio.sleep(1)
        assert await until_called(expired=True) == at_best


def test_informer_reports_the_shard_and_current_resource_of_its_source():
    """When a source has a `shard` and its `resource` changes, the informer should return that shard and the new resource."""
    described = SimpleNamespace(resource=WIDGETS, shard=Shard(0, 2))
    informer = SharedInformer(described)
    described.resource = evolve(WIDGETS, version="v2")
    assert informer.shard == Shard(0, 2)
    assert informer.resource.version == "v2"


async def test_duplicate_index_name_is_rejected():
    """When `add_index` is given the name of an existing index, it should raise ValueError and leave that index
    unchanged.
    """
    async with SharedInformer(source("a")) as informer:
        index = informer.add_index("tag", lambda _: ["x"])
        await informer.wait_for_sync(timeout=10)
        with pytest.raises(ValueError, match="'tag'"):
            informer.add_index("tag", lambda _: ["y"])
        assert {value: names(index[value]) for value in index.values()} == {"x": ["a"]}
