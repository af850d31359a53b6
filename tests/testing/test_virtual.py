import asyncio
import itertools
import selectors
import threading
import time
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from informer.testing._virtual import (
    EPOCH,
    START,
    DeadlockError,
    VirtualClock,
    VirtualTimeLoop,
    _JumpingSelector,
    now,
    run,
)


def loop_time() -> float:
    return asyncio.get_running_loop().time()


async def test_sleep_is_virtual():
    """When a task sleeps for ten days on `VirtualTimeLoop`, the loop should advance its simulated clock by exactly ten
    days instead of waiting in real time.
    """
    assert loop_time() == START
    began = time.monotonic()
    await asyncio.sleep(864_000)
    assert loop_time() == START + 864_000
    assert time.monotonic() - began < 60


@pytest.mark.long
@given(delays=st.lists(st.integers(0, 10**9).map(lambda ms: ms / 1000), max_size=20))
def test_timers_fire_in_order(delays: list[float]):
    """When several tasks call `asyncio.sleep` on the library's virtual-time event loop, they should wake shortest sleep
    first, each at the correct simulated time.
    """

    async def main() -> list[float]:
        fired: list[float] = []

        async def sleeper(delay: float) -> None:
            await asyncio.sleep(delay)
            fired.append(delay)
            assert loop_time() == pytest.approx(START + delay, abs=1e-6)

        async with asyncio.TaskGroup() as group:
            for delay in delays:
                group.create_task(sleeper(delay))
        return fired

    assert run(main()) == sorted(delays)


async def test_timeouts_and_clock_share_one_time():
    """When `asyncio.timeout(30)` expires, the virtual clock should have advanced by exactly 30 s."""
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(30):
            await asyncio.Event().wait()
    assert loop_time() == START + 30


async def test_wall_clock_moves_with_the_loop():
    """When a task sleeps for 90 virtual seconds, the datetime from `VirtualClock` should advance by 90 s. `clock.shift`
    should change that datetime without changing `loop.time()`.
    """
    clock = VirtualClock()
    await asyncio.sleep(90)
    assert clock() == now() == EPOCH + timedelta(seconds=90)
    clock.shift(-3600)
    assert clock() == EPOCH - timedelta(seconds=3510)
    assert loop_time() == START + 90


def test_now_returns_real_time_outside_a_loop():
    """When `informer.testing._virtual.now()` is called with no asyncio event loop running, it should return the real
    time as a timezone-aware datetime.
    """
    assert abs(now() - datetime.now(UTC)) < timedelta(minutes=1)


@pytest.mark.real_time
async def test_real_time_marker_runs_a_test_with_the_real_clock():
    """When a test has `@pytest.mark.real_time`, it should run on an ordinary event loop with the real clock. By
    default, async tests here run with a simulated clock.
    """
    assert not isinstance(asyncio.get_running_loop(), VirtualTimeLoop)
    assert abs(now() - datetime.now(UTC)) < timedelta(minutes=1)


@pytest.mark.long
async def test_simulated_clock_does_not_advance_while_tcp_data_is_in_transit():
    """When a TCP server and its client both run on `VirtualTimeLoop`, the loop should not advance its simulated clock
    while data is in transit between them.
    """
    arrivals: list[tuple[bytes, float]] = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        for _ in range(200):
            await asyncio.sleep(30)
            writer.write(b"tick\n")
            await writer.drain()
        writer.close()
        await writer.wait_closed()

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        reader, writer = await asyncio.open_connection("127.0.0.1", server.sockets[0].getsockname()[1])
        # A deadline right behind each byte: it fires first if time jumps while a byte is under way.
        while line := await asyncio.wait_for(reader.readline(), 30.000001):
            arrivals.append((line, loop_time()))
        writer.close()
        await writer.wait_closed()
    assert len(arrivals) == 200
    assert [when for _, when in arrivals] == [START + 30 * (i + 1) for i in range(200)]


async def test_time_stands_still_while_a_job_runs():
    """When an `asyncio.to_thread` call is running, the virtual clock should not advance until the call has finished."""
    release = threading.Event()
    job = asyncio.create_task(asyncio.to_thread(release.wait))
    timer = asyncio.create_task(asyncio.sleep(1))
    threading.Timer(0.05, release.set).start()
    done, _ = await asyncio.wait({job, timer}, return_when=asyncio.FIRST_COMPLETED)
    assert done == {job}
    assert loop_time() == START
    await timer
    assert loop_time() == START + 1


async def test_simulated_clock_waits_for_the_thread_of_a_cancelled_task():
    """When `asyncio.to_thread` runs on an event loop with a simulated clock, the clock should not advance until the
    thread finishes, even if the task that awaits the thread is cancelled.
    """
    release, finished = threading.Event(), threading.Event()
    started = asyncio.Event()
    loop = asyncio.get_running_loop()

    def job() -> None:
        loop.call_soon_threadsafe(started.set)
        release.wait()
        finished.set()

    task = asyncio.create_task(asyncio.to_thread(job))
    await started.wait()
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    threading.Timer(0.05, release.set).start()
    await asyncio.sleep(1)
    assert finished.is_set()


async def test_clock_advances_despite_a_blocked_thread_if_wait_for_threads_is_off():
    """When `loop.wait_for_threads` is False, virtual time should advance even while an `asyncio.to_thread` call is
    blocked.
    """
    loop = asyncio.get_running_loop()
    assert isinstance(loop, VirtualTimeLoop)
    release = threading.Event()
    job = asyncio.create_task(asyncio.to_thread(release.wait))
    loop.wait_for_threads = False
    await asyncio.sleep(3600)
    assert not job.done()
    release.set()
    loop.wait_for_threads = True
    assert await job


async def test_hold_keeps_time_still():
    """When a task waits for a thread inside a `VirtualTimeLoop.hold()` block, the loop should freeze its simulated
    clock instead of jumping ahead to the task's timeout.
    """
    loop = asyncio.get_running_loop()
    assert isinstance(loop, VirtualTimeLoop)
    told = asyncio.Event()
    threading.Timer(0.05, loop.call_soon_threadsafe, [told.set]).start()
    with loop.hold():
        async with asyncio.timeout(0.001):
            await told.wait()
    assert loop_time() == START


def test_deadlock_names_the_waiting_tasks():
    """When all tasks are waiting and nothing can wake them, the test event loop `VirtualTimeLoop` should raise a
    DeadlockError with the tasks' names and source locations.
    """

    async def main() -> None:
        async with asyncio.TaskGroup() as group:
            group.create_task(asyncio.Event().wait(), name="forgotten")

    loop = VirtualTimeLoop(silence_limit=0.05)
    with asyncio.Runner(loop_factory=lambda: loop) as runner, pytest.raises(DeadlockError, match="forgotten") as caught:
        runner.run(main())
    assert "test_virtual.py" in str(caught.value)


def test_deadlock_is_seen_with_an_idle_server():
    """When the only task waits on a listening socket that nobody connects to, `VirtualTimeLoop` should raise
    DeadlockError.
    """

    async def main() -> None:
        async with await asyncio.start_server(lambda _r, _w: None, "127.0.0.1", 0) as server:
            await server.serve_forever()

    with (
        asyncio.Runner(loop_factory=lambda: VirtualTimeLoop(silence_limit=0.05)) as runner,
        pytest.raises(DeadlockError),
    ):
        runner.run(main())


def test_hung_executor_job_raises_deadlock_error(monkeypatch):
    """When an `asyncio.to_thread` call never returns, the event loop for tests, `VirtualTimeLoop`, should raise
    DeadlockError after a time limit instead of hanging the test forever.
    """
    release = threading.Event()

    async def main() -> None:
        await asyncio.to_thread(release.wait)

    # The limit also applies while the runner joins the thread, so it is long, and the clock skips most of it.
    readings = itertools.count(0, 299.95)
    with asyncio.Runner(loop_factory=lambda: VirtualTimeLoop(job_limit=300)) as runner:
        with monkeypatch.context() as patch, pytest.raises(DeadlockError, match="after 300 real .*wait_for_threads"):
            patch.setattr("informer.testing._virtual.time", SimpleNamespace(monotonic=readings.__next__))
            runner.run(main())
        release.set()


def test_run_cleans_up_tasks_generators_and_threads():
    """When a coroutine passed to `informer.testing._virtual.run` returns, `run` should cancel the remaining tasks, close
    async generators and join executor threads, as `asyncio.run` does.
    """
    seen: list[str] = []

    async def forever() -> None:
        try:
            await asyncio.sleep(1e9)
        finally:
            seen.append("task")

    async def generator():
        try:
            yield 1
        finally:
            seen.append("generator")

    async def main() -> str:
        task = asyncio.create_task(forever())
        seen_before = generator()
        await anext(seen_before)
        await asyncio.sleep(0)
        asyncio.get_running_loop().run_in_executor(None, time.sleep, 0.01)
        assert not task.done()
        main.keep = (task, seen_before)  # type: ignore[attr-defined]
        return "result"

    before = threading.active_count()
    assert run(main()) == "result"
    assert sorted(seen) == ["generator", "task"]
    assert threading.active_count() == before


def test_run_raises_what_the_coroutine_raised():
    """When a coroutine passed to `informer.testing._virtual.run` raises an exception, `run` should propagate that
    exception to its caller.
    """

    async def main() -> None:
        raise LookupError("x")

    with pytest.raises(LookupError, match="x"):
        run(main())


class SlowKernel(selectors.DefaultSelector):
    """A selector whose socket has news only for whoever listens for a moment."""

    def __init__(self) -> None:
        super().__init__()
        self.files = 2
        self.news = ["an event"]

    def get_map(self):
        return {fd: selectors.SelectorKey(fd, fd, selectors.EVENT_READ, None) for fd in range(self.files)}

    def select(self, timeout=None):
        return self.news if timeout else []


@pytest.mark.parametrize(
    ("files", "news", "events", "passed"),
    [(2, ["an event"], ["an event"], 0), (2, [], [], 30), (1, ["unheard"], [], 30)],
    ids=["socket with news", "silent socket", "no socket"],
)
def test_clock_waits_for_open_sockets_before_a_jump(files: int, news: list[str], events: list[str], passed: float):
    """When sockets are open, `VirtualTimeLoop` should wait briefly for real I/O before it advances virtual time to the
    next timer. Without sockets, it should advance at once.
    """

    class Selector(_JumpingSelector, SlowKernel):
        pass

    loop = VirtualTimeLoop()
    kernel = Selector(loop)
    kernel.files, kernel.news = files, news
    try:
        assert kernel.select(30) == events
        assert loop.time() == START + passed
    finally:
        kernel.close()
        loop.close()


async def test_timers_still_fire_after_years():
    """When the simulated clock of `VirtualTimeLoop` has advanced by ten years, timers should still fire on time,
    despite the lower floating-point precision of such large clock values.
    """
    decade = 3650 * 86_400
    await asyncio.sleep(decade)
    await asyncio.sleep(0.5)
    assert loop_time() == START + decade + 0.5
