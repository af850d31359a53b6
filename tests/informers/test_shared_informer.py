from __future__ import annotations

import asyncio
import gc
import re
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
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
    Event,
    Health,
    InformerError,
    InformerFactory,
    InformerOptions,
    Item,
    KubeObject,
    ListOptions,
    NotSyncedError,
    Page,
    Shard,
    SharedInformer,
    SyncError,
    WatchOptions,
)
from informer.core._aio import TimeSlice
from informer.health.status import ConnectionStatus
from informer.informers.scope import _report_silence
from informer.testing import FakeApiServer, FakeListerWatcher
from tests.support import WIDGETS, Replay, by_spec, degraded, gone, good, names, obj, short, source

HOUR = 3600.0
FORBIDDEN = ApiError("widgets.example.test is forbidden", status=403, reason="Forbidden")
REFUSED = OSError("connection refused")


class Bug(Exception):
    pass


def bug_at(informer: SharedInformer, seconds: float) -> None:
    """Let an internal task of the informer die; it must have a resync period."""

    async def broken() -> None:
        raise Bug("died")

    informer.scopes[""].cache.resync = broken  # type: ignore[method-assign]
    informer.scopes[""].options = InformerOptions(resync_period=seconds)


def nothing_left() -> None:
    gc.collect()
    assert asyncio.all_tasks() == {asyncio.current_task()}
    task = asyncio.current_task()
    assert task is not None
    assert task.cancelling() == 0


# ---------------------------------------------------------------------- life


async def test_a_life():
    """When the body is left, everything should have ended: tasks, watches, requests."""
    fake = source("a")
    informer = SharedInformer(fake)
    async with informer as entered:
        assert entered is informer
        informer.add_handler(on_add=lambda _: asyncio.sleep(HOUR))
        await informer.wait_for_sync(timeout=10)
        await asyncio.sleep(1)
        assert fake.open_watches == 1
    nothing_left()
    assert fake.open_watches == 0
    calls = len(fake.calls)
    await asyncio.sleep(HOUR)
    assert len(fake.calls) == calls
    assert names(informer.lister.list()) == ["a"]


async def test_leaving_at_once():
    """When the body is left before anything has begun, it should be ended all the same."""
    informer = SharedInformer(source("a"))
    handler = informer.add_handler(on_add=print)
    async with informer:
        pass
    nothing_left()
    assert informer.health.state == "stopped"
    assert await informer.stopped() is None
    assert not handler.has_synced


@pytest.mark.parametrize("after", ["while running", "after the end"])
async def test_single_use(after: str):
    """When it is started a second time, it should raise, ask the server nothing more, and not disturb the first life."""
    fake = source("a")
    informer = SharedInformer(fake)
    async with informer:
        await informer.wait_for_sync(timeout=10)
        if after == "while running":
            for _ in range(5):
                with pytest.raises(RuntimeError, match=r"widgets.*started before"):
                    await informer.__aenter__()
            await asyncio.sleep(100)
            assert (fake.count("list"), fake.count("watch")) == (1, 1)
    if after == "after the end":
        with pytest.raises(RuntimeError, match="started before"):
            async with informer:
                pass
    nothing_left()


async def test_the_end_is_quick_in_a_backoff():
    """When the informer ends in the middle of a backoff, it should end at once and send nothing more."""
    fake = source()
    fake.fail_lists(*[REFUSED] * 50)
    async with SharedInformer(fake):
        await asyncio.sleep(300)
        before = asyncio.get_running_loop().time()
    assert asyncio.get_running_loop().time() - before < 0.1
    nothing_left()


@pytest.mark.ticking_too
async def test_trouble_is_no_bug():
    """When lists and watches fail with anything at all, it should go on and recover by itself."""
    fake = source("a")
    troubles = [
        REFUSED,
        TimeoutError(),
        FORBIDDEN,
        ValueError("odd"),
        ApiError("gone", status=410),
        ConnectionResetError(),
        aiohttp.ClientResponseError(None, (), status=503),  # type: ignore[arg-type]  # as mocks make it; it has no text
    ]
    fake.fail_lists(*troubles)
    fake.fail_watches(*troubles)
    async with SharedInformer(fake) as informer:
        await informer.wait_for_sync(timeout=HOUR)
        await asyncio.sleep(HOUR)
        assert informer.health.state == "live"
        fake.create("b")
        await asyncio.sleep(1)
        assert names(informer.lister.list()) == ["a", "b"]


# ---------------------------------------------------------------------- a bug


async def test_a_bug():
    """When an internal task dies, the body should be cancelled, the plain exception raised, and the state be stopped."""
    fake = source("a")
    informer = SharedInformer(fake)
    bug_at(informer, 10)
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
    nothing_left()


WAITS: dict[str, Callable[[SharedInformer], object]] = {
    "wait_for_version": lambda informer: informer.wait_for_version("99999", timeout=HOUR),
    "relist": lambda informer: informer.relist(),
    "wait_for_sync": lambda informer: informer.wait_for_sync(timeout=HOUR),
    "wait_for_sync without a timeout": lambda informer: informer.wait_for_sync(),
}


@pytest.mark.parametrize("wait", WAITS.values(), ids=WAITS)
@pytest.mark.parametrize("end", ["bug", "the body is left"])
async def test_the_end_wakes_whoever_waits(wait, end: str):
    """When the informer ends, by a bug or not, everybody who waits for it should get an InformerError with the cause."""
    fake = source()
    fake.fail_lists(*[REFUSED] * 100)
    informer = SharedInformer(fake)
    if end == "bug":
        bug_at(informer, 10)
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
    nothing_left()


@pytest.mark.parametrize("wait", WAITS.values(), ids=WAITS)
async def test_an_end_before_the_first_step_wakes_whoever_waits(wait):
    """When the body is left before the informer's task has begun, a caller that comes just then should get an error, too."""
    async with SharedInformer(source()) as informer:
        waiting = asyncio.create_task(wait(informer))
    async with asyncio.timeout(1):
        with pytest.raises(InformerError):
            await waiting
    nothing_left()


async def test_waiting_for_the_sync_in_the_body_when_a_bug_comes():
    """When the body waits for the sync and an internal task dies, the bug should come out, not the SyncError."""
    fake = source()
    fake.fail_lists(*[REFUSED] * 100)
    informer = SharedInformer(fake)
    bug_at(informer, 10)
    with pytest.raises(Bug):
        async with informer:
            await informer.wait_for_sync()
    nothing_left()


async def test_own_exceptions_stay_plain():
    """When the body raises, exactly that should come out, also in a TaskGroup and beside a bug that never happens."""
    with pytest.raises(LookupError):
        async with SharedInformer(source("a")) as informer:
            await informer.wait_for_sync(timeout=10)
            raise LookupError("mine")
    with pytest.raises(ExceptionGroup) as caught:
        async with asyncio.TaskGroup(), SharedInformer(source("a")):
            raise LookupError("mine")
    assert [type(error) for error in caught.value.exceptions] == [LookupError]
    nothing_left()


async def test_a_timeout_around():
    """When a timeout around the informer fires, it should end and TimeoutError come out."""
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(50), SharedInformer(source("a")):
            await asyncio.sleep(HOUR)
    nothing_left()


async def test_cancelled_from_outside():
    """When the task of the body is cancelled, the informer should end and the cancellation go on."""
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
    nothing_left()


# ---------------------------------------------------------------------- waiting for the sync


async def test_sync_in_time():
    """When the first list comes, waiting should return, for everybody, also later and after the end."""
    fake = source("a")
    fake.fail_lists(REFUSED, REFUSED)
    async with SharedInformer(fake) as informer:
        await asyncio.gather(*(informer.wait_for_sync(timeout=60) for _ in range(3)))
        await informer.wait_for_sync(timeout=0)
        await informer.wait_for_sync()
    await informer.wait_for_sync(timeout=1)


async def test_sync_not_in_time():
    """When the server has troubles that may pass, waiting should end in time and say with what."""
    fake = source("a")
    busy = ApiError("come back later", status=503, reason="ServiceUnavailable")
    fake.fail_lists(*[busy] * 5)
    async with SharedInformer(fake) as informer:
        before = asyncio.get_running_loop().time()
        with pytest.raises(SyncError, match=r"widgets.*503 ServiceUnavailable: come back later.*waited 10 s") as caught:
            await informer.wait_for_sync(timeout=10)
        assert asyncio.get_running_loop().time() - before == 10
        assert caught.value.__cause__ is busy
        await informer.wait_for_sync(timeout=600)  # it has gone on trying


@pytest.mark.parametrize("status", [400, 401, 403, 405, 422])
async def test_a_refusal_ends_the_wait(status: int):
    """When three refusals in a row since the call come that no waiting fixes, it should raise with the reason, long before the
    timeout; and anew for a later call.
    """
    fake = source("a")
    refusal = ApiError("no", status=status)
    fake.fail_lists(*[refusal] * 9)
    async with SharedInformer(fake) as informer:
        await asyncio.sleep(3)
        for _ in range(2):
            before = fake.count("list")
            with pytest.raises(SyncError, match=f"widgets.*{status}: no$") as caught:
                await informer.wait_for_sync(timeout=HOUR)
            assert fake.count("list") - before == 3
            assert caught.value.__cause__ is refusal
        await informer.wait_for_sync(timeout=600)


async def test_a_kind_that_comes_later():
    """When a kind does not exist yet and there is a timeout, it should be waited for: its CRD may come."""
    fake = source("a")
    fake.fail_lists(*[ApiError("the server could not find the requested resource", status=404)] * 6)
    async with SharedInformer(fake) as informer:
        await informer.wait_for_sync(timeout=600)


async def test_sync_without_an_answer():
    """When nothing came yet, waiting should say so."""

    class Silent(FakeListerWatcher):
        async def list(self, options, /):
            await asyncio.sleep(HOUR)
            raise AssertionError

    async with SharedInformer(Silent(WIDGETS)) as informer:
        with pytest.raises(SyncError, match="no answer from the server yet"):
            await informer.wait_for_sync(timeout=5)


async def test_sync_over_http():
    """When a real server refuses a LIST, the error should say status, reason, verb and resource."""
    async with FakeApiServer([WIDGETS]) as server, server.api_client() as client:
        server.forbid(WIDGETS, "list")
        async with SharedInformer(ApiListerWatcher(client, WIDGETS)) as informer:
            with pytest.raises(SyncError, match=r"403 Forbidden.*list.*widgets"):
                await informer.wait_for_sync(timeout=10)
            with pytest.raises(SyncError, match="403 Forbidden"):
                await informer.wait_for_sync()
            server.allow(WIDGETS)
            await informer.wait_for_sync(timeout=600)
    nothing_left()


@pytest.mark.parametrize("status", [400, 401, 403, 404, 405, 422])
async def test_without_a_timeout_refusals_end_the_hope(status: int):
    """When nothing but waiting is wanted and three refusals in a row come that it cannot mend, it should raise."""
    fake = source("a")
    fake.fail_lists(REFUSED, REFUSED, *[ApiError("no", status=status)] * 4)
    async with SharedInformer(fake) as informer:
        with pytest.raises(SyncError, match=str(status)):
            await informer.wait_for_sync()
        assert fake.count("list") == 5
        await informer.wait_for_sync(timeout=600)


async def test_without_a_timeout_one_refusal_among_failures_is_nothing():
    """When a refusal comes among failures that pass, as from a server that is starting, it should go on waiting."""
    fake = source("a")
    fake.fail_lists(REFUSED, REFUSED, REFUSED, FORBIDDEN, FORBIDDEN, REFUSED, FORBIDDEN)
    async with SharedInformer(fake) as informer:
        await informer.wait_for_sync()


@pytest.mark.parametrize("wait", WAITS.values(), ids=WAITS)
async def test_not_started(wait):
    """When it was never started, waiting should raise at once, since it would never end."""
    with pytest.raises(InformerError, match=r"widgets.* not (started|running)"):
        await wait(SharedInformer(source()))


# ---------------------------------------------------------------------- versions, relist, resync


async def test_wait_for_version():
    """When a version is awaited, it should return as soon as the store has it, by event, list or bookmark."""
    fake = source("a")
    async with SharedInformer(fake) as informer:
        waiting = asyncio.create_task(informer.wait_for_version(fake.cluster.resource_version, timeout=10))
        await waiting
        mine = fake.update("a", {"n": 1})
        await informer.wait_for_version(mine.resource_version, timeout=10)
        assert informer.lister.get("a", namespace="default")["spec"] == {"n": 1}
        fake.cluster.resource_version = str(int(mine.resource_version) + 5)
        beyond = str(int(mine.resource_version) + 3)
        waiting = asyncio.create_task(informer.wait_for_version(beyond, timeout=100))
        await asyncio.sleep(10)
        assert not waiting.done()
        fake.bookmark()
        await waiting


async def test_wait_for_version_in_vain():
    """When the version does not come, it should raise TimeoutError with both versions; ValueError for one without order."""
    fake = source("a")
    async with SharedInformer(fake) as informer:
        await informer.wait_for_sync(timeout=10)
        at = fake.cluster.resource_version
        with pytest.raises(TimeoutError, match=f"widgets.*at version {at}, not yet at 99999.*7 s"):
            await informer.wait_for_version("99999", timeout=7)
        for version in ("", "abc", "-1", "1.0", "٣", "007"):
            with pytest.raises(ValueError, match=re.escape(repr(version))):
                await informer.wait_for_version(version, timeout=1)


async def test_relist():
    """When a relist is asked for, it should return with the newest state in the store, and tell what was missed."""
    fake = source("a", "b")
    replay, told = Replay(), []
    async with SharedInformer(fake) as informer:
        informer.add_handler(on_change=replay)
        informer.add_handler(on_change=lambda change: told.append(short(change)[0]))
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
        assert told == ["add", "add", "delete", "update", "add"]
        assert fake.count("list") <= 3
        stored = informer.lister.get("a", namespace="default")
        await informer.relist()
        assert informer.lister.get("a", namespace="default") is stored
        fake.create("d")
        await asyncio.sleep(10)
        assert replay.known.keys() == {"default/a", "default/c", "default/d"}


async def test_resync():
    """When a resync period is set, every handler should be told of every object again, flagged, without any request."""
    fake = source("a")
    fake.create("bad", {"timeout": "1"})
    told: list = []
    async with SharedInformer(degraded(fake), options=InformerOptions(resync_period=60)) as informer:
        informer.add_handler(on_change=lambda change: told.append(short(change)))
        await informer.wait_for_sync(timeout=10)
        await asyncio.sleep(1)
        told.clear()
        calls = len(fake.calls)
        await asyncio.sleep(125)
        assert [entry[0] for entry in told] == ["update", "update"]
        assert all(entry[-1] == "resync" and entry[1] == entry[2] for entry in told)
        assert len(fake.calls) == calls
        changed = fake.update("a", {"n": 1})
        await asyncio.sleep(1)
        assert told[-1][2:] == (f"a {changed.resource_version}",)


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
async def test_name(given: str, name: str):
    """When an informer has a name of its own, texts about it should have it beside the resource, in one bounded line."""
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
    with pytest.raises(RuntimeError, match=re.escape(f"the informer of {name} was started before")):
        await informer.__aenter__()
    with pytest.raises(InformerError, match=re.escape(f"the informer of {name} has ended")):
        informer.add_handler(on_add=print)


# ---------------------------------------------------------------------- indexes and changes


async def test_index():
    """When an index is added before the start or while running, it should be complete; its function must be plain."""
    fake = source()
    fake.create("a", {"tags": ["x"]})
    informer = SharedInformer(fake)
    early = informer.add_index("early", by_spec("tags"))
    async with informer:
        await informer.wait_for_sync(timeout=10)
        late = informer.add_index("late", by_spec("tags"))
        assert names(early["x"]) == names(late["x"]) == ["a"]
        fake.update("a", {"tags": ["y"]})
        await asyncio.sleep(1)
        assert list(early["x"]) == list(late["x"]) == []
        assert names(informer.lister.by_index("late", "y")) == ["a"]

    async def values(_: KubeObject) -> list[str]:
        return []

    with pytest.raises(TypeError, match="'coroutine'"):
        informer.add_index("coroutine", values)  # type: ignore[arg-type]


@pytest.mark.parametrize("when", ["before the start", "before the sync", "late"])
async def test_changes(when: str):
    """When changes are iterated, every object should come first as initial, then each change, and then the end."""
    fake = source("a")
    informer = SharedInformer(fake)
    told: list = []

    async def follow() -> None:
        async with informer.changes() as changes:
            told.extend([short(change)[:2] + short(change)[3:] async for change in changes])

    task = asyncio.create_task(follow())
    if when == "before the start":
        await asyncio.sleep(1)
    async with informer:
        if when == "late":
            task.cancel()
            await informer.wait_for_sync(timeout=10)
            task = asyncio.create_task(follow())
        await informer.wait_for_sync(timeout=10)
        await asyncio.sleep(1)
        fake.create("b")
        fake.delete("b")
        await asyncio.sleep(1)
    await task
    assert [word for word, *_ in told] == ["add", "add", "delete"]
    nothing_left()


async def test_initial_flag_of_changes():
    """When objects were there at the beginning, their adds should be flagged, and later ones not."""
    fake = source("a")
    async with SharedInformer(fake) as informer:
        await informer.wait_for_sync(timeout=10)
        async with informer.changes() as changes:
            first = await anext(changes)
            fake.create("b")
            second = await anext(changes)
            assert (first.initial, second.initial) == (True, False)


async def test_changes_and_a_bug():
    """When a bug ends the informer, who iterates in another task should get an InformerError with the cause."""
    informer = SharedInformer(source("a"))
    bug_at(informer, 10)

    async def follow() -> None:
        async with informer.changes() as changes:
            async for _ in changes:
                pass

    task = asyncio.create_task(follow())
    with pytest.raises(Bug):
        async with informer:
            await asyncio.sleep(HOUR)
    with pytest.raises(InformerError, match="died") as caught:
        await task
    assert isinstance(caught.value.__cause__, Bug)
    with pytest.raises(InformerError, match="ended"):
        async with informer.changes():
            pass
    nothing_left()


async def test_leaving_changes_early():
    """When iterating stops early, nothing should be left: no queue that grows, no generator, no one who waits."""
    fake = source("a", "b")
    async with SharedInformer(fake) as informer:
        await informer.wait_for_sync(timeout=10)
        async with informer.changes() as changes:
            async for _ in changes:
                break
        assert informer._handlers._queues == []
        assert [change async for change in changes] == []

        async with informer.changes() as changes:
            await anext(changes)
            await anext(changes)
            waiting = asyncio.create_task(anext(changes, None))
            await asyncio.sleep(1)
        assert await waiting is None


async def test_changes_with_a_timeout():
    """When a reader waits for each change with a timeout, one that passes should lose no change and not look like the end."""
    fake, told = source("a"), []
    async with SharedInformer(fake) as informer, informer.changes() as changes:
        for number in range(5):
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(1):
                    while True:
                        told.append((await anext(changes)).object.name)
            fake.create(f"b{number}")
        assert told == ["a", "b0", "b1", "b2", "b3"]


async def test_two_readers_of_one_iterator():
    """When two tasks wait for the next change of one iterator, the second should be refused, and the first get it."""
    fake = source("a")
    async with SharedInformer(fake) as informer, informer.changes() as changes:
        await anext(changes)
        first = asyncio.ensure_future(anext(changes))
        await asyncio.sleep(1)
        with pytest.raises(RuntimeError, match="an iterator of its own"):
            await anext(changes)
        fake.create("b")
        assert (await first).object.name == "b"


async def test_a_slow_reader_of_changes():
    """When a reader of changes is slow, its backlog should be merged by key and it should stay in step."""
    fake = source("a")
    replay = Replay()
    async with SharedInformer(fake, options=InformerOptions(max_backlog=3)) as informer:
        await informer.wait_for_sync(timeout=10)
        async with informer.changes() as changes:
            for number in range(50):
                fake.update("a", {"n": number})
                await asyncio.sleep(0.01)
            async with asyncio.timeout(10):
                async for change in changes:
                    replay(change)
                    if replay.known["default/a"]["spec"] == {"n": 49}:
                        break
        assert len(replay.calls) <= 4


# ---------------------------------------------------------------------- handlers and life together


async def test_a_relist_while_handlers_work():
    """When a relist interrupts the watch at whatever step of a handler, the handler should go on."""
    gate = asyncio.Event()
    heard: dict[int, list[str]] = {}

    async def hear(steps: int, obj: KubeObject) -> None:
        await gate.wait()
        for _ in range(steps):
            await asyncio.sleep(0)
        heard.setdefault(steps, []).append(obj.name)

    fake = source("a")
    async with SharedInformer(fake) as informer:
        for steps in range(8):
            informer.add_handler(on_add=partial(hear, steps), name=f"{steps} steps")
        await asyncio.sleep(1)
        asyncio.get_running_loop().call_later(1, gate.set)
        for _ in range(8):
            asyncio.get_running_loop().call_later(1, lambda: asyncio.ensure_future(informer.relist()))
        await asyncio.sleep(5)
        fake.create("b")
        await asyncio.sleep(5)
    assert heard == {steps: ["a", "b"] for steps in range(8)}


async def test_adding_a_handler_while_ending():
    """When a handler adds another while the informer ends, that should be refused and not left hanging."""
    refused = []

    async def last_words(_: KubeObject) -> None:
        try:
            await asyncio.sleep(HOUR)
        finally:
            try:
                informer.add_handler(on_add=print)
            except InformerError as error:
                refused.append(error)
            try:
                await informer.relist()
            except InformerError as error:
                refused.append(error)

    async with SharedInformer(source("a")) as informer:
        informer.add_handler(on_add=last_words)
        await asyncio.sleep(1)
    assert len(refused) == 2
    nothing_left()


async def test_an_outage_of_half_an_hour():
    """When a server is away for 30 minutes, the cache should be kept, health say so, and it recover alone."""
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
    nothing_left()


# ---------------------------------------------------------------------- a state of one object


async def test_wait_until():
    """When a state of one object is waited for, the object in that state should be returned, however short it lasted."""
    fake = source("a")
    async with SharedInformer(fake) as informer:
        early = asyncio.create_task(informer.wait_until("default/a", lambda obj: obj is not None, timeout=10))
        assert (await early) is informer.lister["default/a"]
        ready = asyncio.create_task(
            informer.wait_until("default/b", lambda obj: obj and obj["spec"].get("ready"), timeout=HOUR)
        )
        await asyncio.sleep(1)
        fake.create("b", {"n": 1})
        await asyncio.sleep(1)
        assert not ready.done()
        wanted = fake.update("b", {"ready": True})
        fake.update("b", {"ready": False})
        assert await ready == wanted


@pytest.mark.parametrize("how", ["watch", "relist", "recreated"])
async def test_wait_until_it_is_gone(how: str):
    """When an object is deleted, waiting for that should end with None, also when a list tells it, or another took its name."""
    fake = source("a", "b")
    async with SharedInformer(fake) as informer:
        await informer.wait_for_sync(timeout=10)
        old = informer.lister["default/a"]
        gone = asyncio.create_task(informer.wait_until(old.key, lambda obj: obj is None or obj.uid != old.uid))
        await asyncio.sleep(5)
        assert not gone.done()
        if how == "watch":
            fake.delete("a")
        else:
            with fake.cluster.drop_events():
                fake.delete("a")
                if how == "recreated":
                    fake.create("a")
            await informer.relist()
        found = await gone
        assert (found is None) == (how != "recreated")


async def test_wait_until_in_vain():
    """When the state does not come, the error should say what there is instead: nothing, another state, an unreadable object."""
    fake = source("a")
    fake.create("bad", {"timeout": "1"})
    async with SharedInformer(degraded(fake)) as informer:
        for name, now in (
            ("a", "exists"),
            ("none", "does not exist"),
            ("bad", "is withheld: it exists and cannot be read"),
        ):
            with pytest.raises(TimeoutError, match=f"default/{name} {now}; not what was waited for .waited 5 s"):
                await informer.wait_until(f"default/{name}", lambda _: False, timeout=5)
        with pytest.raises(TimeoutError, match="withheld"):  # which is not gone
            await informer.wait_until("default/bad", lambda obj: obj is None, timeout=5)
        with pytest.raises(ValueError, match=r"'a' is no key of widgets.*'namespace/name', as obj\.key"):
            await informer.wait_until("a", lambda obj: obj is None, timeout=5)
        waiting = asyncio.create_task(informer.wait_until("default/a", lambda obj: obj is None))
        await asyncio.sleep(1)
    with pytest.raises(InformerError, match="has ended"):
        await waiting


async def test_wait_until_with_a_coroutine_function():
    """When the predicate is a coroutine function, it should be refused, and not taken for true at once."""

    async def ready(_: KubeObject | None) -> bool:
        return False

    async with SharedInformer(source("a")) as informer:
        with pytest.raises(TypeError, match="plain function"):
            await informer.wait_until("default/a", ready, timeout=10)


async def test_wait_until_with_a_bug_in_the_predicate():
    """When the predicate raises, now or at a later state, that should reach the one who waits, and not the informer."""
    fake = source("a")
    async with SharedInformer(fake) as informer:
        await informer.wait_for_sync(timeout=10)
        waiting = asyncio.create_task(informer.wait_until("default/a", lambda obj: obj["spec"] and obj["spec"]["no"]))
        await asyncio.sleep(1)
        fake.update("a", {"n": 1})
        with pytest.raises(KeyError, match="no"):
            await waiting
        with pytest.raises(KeyError, match="no"):
            await informer.wait_until("default/a", lambda obj: obj["spec"]["no"])
        # `next(…)` without a default raises what neither a coroutine nor a future can carry.
        waiting = asyncio.create_task(
            informer.wait_until("default/a", lambda obj: obj["spec"] == {"n": 2} and next(iter(())))
        )
        await asyncio.sleep(1)
        fake.update("a", {"n": 2})
        with pytest.raises(RuntimeError, match="StopIteration"):
            await waiting
        with pytest.raises(RuntimeError, match="StopIteration"):
            await informer.wait_until("default/a", lambda _: next(iter(())))
        await asyncio.sleep(1)
        assert informer.health.state == "live"


# ---------------------------------------------------------------------- an index on a cache that is full


class Large:
    """A source of 50,000 objects, and of the changes that a test puts into `changes`."""

    resource = WIDGETS

    def __init__(self) -> None:
        objects = (KubeObject(b'{"spec":{}}', f"o{number}", "ns") for number in range(50_000))
        self.page = Page([Item(one.key, "", "1", {}, one) for one in objects], "1")
        self.changes: asyncio.Queue[Event[KubeObject]] = asyncio.Queue()

    async def list(self, _: ListOptions, /) -> Page[KubeObject]:
        return self.page

    @asynccontextmanager
    async def watch(self, _: WatchOptions, /) -> AsyncIterator[AsyncIterator[Event[KubeObject]]]:
        async def changes() -> AsyncIterator[Event[KubeObject]]:
            while True:
                yield await self.changes.get()

        yield changes()


async def test_an_index_on_a_large_cache():
    """When an index is added to a cache of 50,000 objects, the loop should go on; until it is built, reading it should say so, and
    whatever changes meanwhile be in it.
    """
    large = Large()
    async with SharedInformer(large) as informer:
        await informer.wait_for_sync(timeout=60)
        calls, turns = [0], [0]

        def by_name(obj: KubeObject) -> list[str]:
            calls[0] += 1
            return [obj["spec"].get("tag", "none")]

        index = informer.add_index("tag", by_name)
        assert calls[0] < 10_000
        with pytest.raises(NotSyncedError, match="index 'tag' is still being built"):
            index["none"]
        ready = asyncio.create_task(informer.wait_for_sync(timeout=60))
        for change in (
            good(obj("o49999", 2, tag="changed")),
            gone(obj("o49998", 3)),
            good(obj("new", 4, tag="changed")),
        ):
            large.changes.put_nowait(change)
        while not ready.done():
            before = calls[0]
            await asyncio.sleep(0)
            turns[0] = max(turns[0], calls[0] - before)
        await ready
        assert turns[0] < 10_000
        assert names(index["changed"]) == ["new", "o49999"]
        assert len(index["none"]) == 49_998


# ---------------------------------------------------------------------- silence


@pytest.mark.parametrize("error", [LookupError("a bug in the callback"), asyncio.CancelledError()], ids=repr)
async def test_on_unhealthy(error: BaseException):
    """When the server has confirmed nothing for too long, `on_unhealthy` should be called once, and again in the next outage,
    also if it fails or what it waits for is cancelled.
    """
    fake = source("a")
    told: list[tuple[float, str]] = []

    async def tell(health: Health) -> None:
        told.append((asyncio.get_running_loop().time(), health.state))
        raise error

    options = InformerOptions(on_unhealthy=tell, unhealthy_after=60, watch_timeout=10)
    async with SharedInformer(fake, options=options) as informer:
        await informer.wait_for_sync(timeout=10)
        await asyncio.sleep(HOUR)
        assert told == []
        for outage in (1, 2):
            begun = asyncio.get_running_loop().time()
            fake.fail_lists(*[REFUSED] * 1000)
            fake.fail_watches(*[REFUSED] * 1000)
            fake.drop_watches(REFUSED)
            await asyncio.sleep(600)
            assert len(told) == outage
            assert begun + 40 <= told[-1][0] <= begun + 61
            assert told[-1][1] == "failing"
            fake._list_errors.clear()
            fake._watch_errors.clear()
            await asyncio.sleep(600)


@pytest.mark.parametrize("start", [1010.5302667555535, 3945.0112899127585, 3542.1324412499093])
async def test_on_unhealthy_at_any_time(start: float):
    """When rounding makes the silence a little shorter than was waited for, the clock should not stand still for ever."""
    loop, told, looks = asyncio.get_running_loop(), [], count()

    def clock() -> float:
        assert next(looks) < 100, "it looks at the clock again and again"
        return loop.time()

    await asyncio.sleep(start - loop.time())
    connection = ConnectionStatus(clock=clock, deadline=HOUR)
    connection.last_contact = start
    options = InformerOptions(on_unhealthy=told.append, unhealthy_after=600)
    health: Any = lambda: "unhealthy"
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(700):
            await _report_silence(connection, options, health)
    assert told == ["unhealthy"]


async def test_the_end_while_on_unhealthy_is_busy():
    """When the informer ends during a call of `on_unhealthy`, it should cancel the call and not wait for it."""
    fake = source()
    fake.fail_lists(*[REFUSED] * 1000)
    options = InformerOptions(on_unhealthy=lambda _: asyncio.sleep(HOUR), unhealthy_after=60)
    async with SharedInformer(fake, options=options):
        await asyncio.sleep(100)
        leaving = asyncio.get_running_loop().time()
    assert asyncio.get_running_loop().time() < leaving + 1
    nothing_left()


# ---------------------------------------------------------------------- options


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"initial_list": "watch"}, "'watch'.*'list', 'stream' or 'auto'"),
        ({"resync_period": 0}, "resync_period is 0.*None for never"),
        ({"resync_period": -1.0}, "resync_period"),
        ({"resync_period": float("nan")}, "resync_period"),
        ({"relist_period": 0}, "relist_period is 0.*None for never"),
        ({"watch_timeout": float("inf")}, "watch_timeout is inf.*at least 1 s"),
        ({"watch_timeout": 0}, "watch_timeout is 0"),
        ({"unhealthy_after": float("nan")}, "unhealthy_after is nan"),
        ({"max_bad": -1}, "max_bad is -1.*None for no limit"),
        ({"max_backlog": 0}, "max_backlog is 0.*at least 1"),
    ],
)
def test_refused(options: dict, message: str):
    """When an option makes no sense, it should be refused with its name, its value and what would do."""
    with pytest.raises(ValueError, match=message):
        InformerOptions(**options)


def test_defaults():
    """When nothing is given, it should suit a controller: a paged list, no resync, no metrics."""
    options = InformerOptions()
    assert (options.initial_list, options.resync_period, options.registry) == ("list", None, None)


async def test_turns_until_a_handler_is_called(monkeypatch: pytest.MonkeyPatch):
    """When a single event comes, its handler should be called as soon if the informer's tasks have used up their time slices."""
    loop = asyncio.get_running_loop()
    fake, turns, called = source("a"), 0, asyncio.Event()

    def count() -> None:
        nonlocal turns
        turns += 1
        if not called.is_set() and turns < 100:
            loop.call_soon(count)

    async def until_called(*, expired: bool) -> int:
        nonlocal turns
        monkeypatch.setattr("informer.core._aio.TimeSlice.expired", lambda _self: expired)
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


@pytest.mark.parametrize("namespace", [None, ["team-a"]], ids=["one scope", "several namespaces"])
async def test_stop_while_an_index_is_built(namespace: list[str] | None, monkeypatch: pytest.MonkeyPatch):
    """When the informer stops before an index is built, `wait_for_sync` should fail, since the index stays unreadable."""
    async with FakeApiServer([WIDGETS]) as server, server.api_client() as api:
        for number in range(200):
            server.create(WIDGETS, {"metadata": {"name": f"o{number}", "namespace": "team-a"}})
        async with InformerFactory(api) as factory:
            informer = factory.informer(WIDGETS, namespace=namespace)
            await informer.wait_for_sync()
            monkeypatch.setattr(TimeSlice, "expired", lambda _: True)  # index one object per iteration of the loop
            informer.add_index("name", lambda one: [one.name])
            ready = asyncio.create_task(informer.wait_for_sync())
        assert not informer.readable
        with pytest.raises(SyncError, match="an index is still being built"):
            await ready


def test_source_that_changes_its_description():
    """When a source learns its shard or resource after the informer was created, the informer should report them."""
    described = SimpleNamespace(resource=WIDGETS, shard=None)
    informer = SharedInformer(described)
    described.shard = Shard(0, 2)
    described.resource = evolve(WIDGETS, version="v2")
    assert informer.shard == Shard(0, 2)
    assert informer.resource.version == "v2"
