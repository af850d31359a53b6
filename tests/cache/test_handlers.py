import asyncio
import functools
import gc
import logging
import re
import subprocess
import sys
import threading
import time
from collections.abc import AsyncIterator
from contextlib import suppress
from typing import Any

import pytest

from informer import InformerError, InformerOptions, KubeObject, Resource, SharedInformer, SyncError
from informer.testing import FakeListerWatcher, VirtualTimeLoop, run
from tests.processes import CHILD_SECONDS
from tests.support import WIDGETS, Replay, degraded, names, short, source

HOUR = 3600.0


@pytest.fixture
def fake() -> FakeListerWatcher:
    return source("a", "b")


@pytest.fixture
async def informer(fake: FakeListerWatcher) -> AsyncIterator[SharedInformer[KubeObject]]:
    async with SharedInformer(degraded(fake)) as informer:
        await informer.wait_for_sync(timeout=10)
        yield informer


async def settle() -> None:
    await asyncio.sleep(1)


def record(calls: list):
    """Callbacks that note every call."""
    return {
        "on_add": lambda new: calls.append(("add", new.name)),
        "on_update": lambda old, new: calls.append(("update", old["spec"], new["spec"])),
        "on_delete": lambda last: calls.append(("delete", last.name)),
        "on_quarantined": lambda old, entry: calls.append(("quarantined", old and old.name, entry.key)),
    }


def as_coroutines(functions: dict):
    def wrap(function):
        async def call(*arguments):
            await asyncio.sleep(0)
            function(*arguments)

        return call

    return {name: wrap(function) for name, function in functions.items()}


FORMS = {
    "plain": lambda functions: functions,
    "coroutine functions": as_coroutines,
    "in a thread": lambda functions: {**functions, "in_thread": True},
}


@pytest.mark.parametrize("form", FORMS.values(), ids=FORMS)
async def test_callbacks_follow_the_lifecycle_of_an_object(informer: SharedInformer, fake: FakeListerWatcher, form):
    """When an object is created, updated, made invalid, fixed and deleted, the informer should call `on_add`,
    `on_update`, `on_quarantined`, `on_add` and `on_delete`, in that order.
    """
    calls: list = []
    handler = informer.add_handler(**form(record(calls)))
    await settle()
    fake.create("c", {"timeout": "5m"})
    fake.update("c", {"timeout": "6m"})
    fake.update("c", {"timeout": "6"})
    fake.update("c", {"timeout": "7m"})
    fake.delete("c")
    await settle()
    assert calls == [
        ("add", "a"),
        ("add", "b"),
        ("add", "c"),
        ("update", {"timeout": "5m"}, {"timeout": "6m"}),
        ("quarantined", "c", "default/c"),
        ("add", "c"),
        ("delete", "c"),
    ]
    assert handler.has_synced
    assert handler.backlog == 0


async def test_on_add_gets_only_adds_and_on_change_gets_every_change(informer: SharedInformer, fake: FakeListerWatcher):
    """When an informer has one handler registered with `on_add` and another with `on_change`, the first should receive
    only adds and the second every change.
    """
    adds, everything = [], []
    informer.add_handler(on_add=lambda new: adds.append(new.name))
    informer.add_handler(
        on_change=lambda change: everything.append(short(change)[0]), on_delete=lambda _: everything.append("first")
    )
    await settle()
    fake.update("a", {"timeout": "5"})
    fake.delete("b")
    await settle()
    assert adds == ["a", "b"]
    assert everything == ["add", "add", "quarantined", "first", "delete"]


@pytest.mark.parametrize(
    ("functions", "message"),
    [
        ({}, "at least one function"),
        ({"on_add": asyncio.sleep, "in_thread": True}, "in_thread"),
        ({"on_add": functools.partial(asyncio.sleep, 1), "in_thread": True}, "in_thread"),
    ],
)
async def test_unusable_handler_raises_type_error(informer: SharedInformer, functions: dict, message: str):
    """When `add_handler` is given no callback, or an async callback with `in_thread=True`, it should raise TypeError."""
    with pytest.raises(TypeError, match=message):
        informer.add_handler(**functions)


async def test_async_callable_object_is_awaited(informer: SharedInformer):
    """When a callback is an object with `async def __call__`, the informer should await its calls. Registering that
    object with `in_thread=True` should raise TypeError.
    """
    calls = []

    class Callback:
        async def __call__(self, new: KubeObject) -> None:
            await asyncio.sleep(1)
            calls.append(new.name)

    with pytest.raises(TypeError, match="in_thread"):
        informer.add_handler(on_add=Callback(), in_thread=True)
    handler = informer.add_handler(on_add=Callback())
    assert handler.name == "Callback"
    await asyncio.sleep(5)
    assert calls == ["a", "b"]


async def test_coroutine_returned_from_a_thread_is_awaited(informer: SharedInformer):
    """When an event handler runs in a worker thread and returns a coroutine, the informer should await that coroutine."""
    calls = []

    async def note(name: str) -> None:
        calls.append(name)

    informer.add_handler(on_add=lambda new: note(new.name), in_thread=True)
    await settle()
    assert calls == ["a", "b"]


async def test_in_thread_uses_one_dedicated_thread(informer: SharedInformer, fake: FakeListerWatcher):
    """When a handler has `in_thread=True`, all its calls should run in one dedicated thread, which ends once the
    handler is removed.
    """
    threads = []
    handler = informer.add_handler(on_change=lambda _: threads.append(threading.current_thread()), in_thread=True)
    await settle()
    fake.create("c")
    await settle()
    assert len(threads) == 3
    assert len(set(threads)) == 1
    assert threads[0] is not threading.main_thread()
    await handler.remove()
    threads[0].join(10)
    assert not threads[0].is_alive()


# ---------------------------------------------------------------------- handlers that fail


def raising(error: BaseException):
    def function(new: KubeObject) -> None:
        if new.name == "a":
            raise error

    return function


@pytest.mark.parametrize("form", FORMS.values(), ids=FORMS)
@pytest.mark.parametrize(
    "error",
    [
        ValueError("no"),
        StopIteration(),
        StopAsyncIteration(),
        asyncio.CancelledError(),
        ExceptionGroup("g", [ValueError()]),
    ],
)
async def test_handler_exception_is_logged_and_delivery_continues(
    informer: SharedInformer, fake: FakeListerWatcher, form, error, caplog: pytest.LogCaptureFixture
):
    """When a handler raises an exception, the informer should log the traceback, the type of change and the object's
    namespace/name, and keep delivering changes to all handlers, including that one.
    """
    calls, others = [], []

    def on_add(new: KubeObject) -> None:
        calls.append(new.name)
        raising(error)(new)

    informer.add_handler(**form({"on_add": on_add}), name="unlucky")
    informer.add_handler(on_add=lambda new: others.append(new.name))
    with caplog.at_level(logging.ERROR):
        await settle()
        fake.create("c")
        await settle()
    assert calls == others == ["a", "b", "c"]
    (log,) = caplog.records
    assert (log.handler, log.change, log.key) == ("unlucky", "Added", "default/a")
    assert "unlucky" in log.getMessage()
    assert "Added of default/a" in log.getMessage()
    assert log.exc_info
    assert informer.health.state == "live"


async def test_handler_that_cancels_its_task_gets_the_next_change(informer: SharedInformer, fake: FakeListerWatcher):
    """When a handler cancels the asyncio task that it runs in, it should still be called for subsequent changes."""
    calls = []

    async def on_add(new: KubeObject) -> None:
        calls.append(new.name)
        if new.name == "a":
            task = asyncio.current_task()
            assert task is not None
            task.cancel()
            await asyncio.sleep(1)

    informer.add_handler(on_add=on_add)
    await settle()
    fake.create("c")
    await settle()
    assert calls == ["a", "b", "c"]


@pytest.mark.parametrize("form", FORMS.values(), ids=FORMS)
@pytest.mark.parametrize("error", [SystemExit(3), KeyboardInterrupt()])
def test_system_exit_in_a_handler_ends_the_program(form, error: BaseException, caplog: pytest.LogCaptureFixture):
    """When a handler raises SystemExit or KeyboardInterrupt, the exception should end the program, instead of being
    logged like an ordinary handler failure.
    """

    async def main() -> None:
        async with SharedInformer(source("a")) as informer:
            informer.add_handler(**form({"on_add": raising(error)}))
            informer.add_handler(on_add=lambda _: asyncio.sleep(HOUR))
            await asyncio.sleep(HOUR)

    with pytest.raises(type(error)):
        run(main())
    assert not [log for log in caplog.records if "failed on" in log.getMessage()]


class Fatal(BaseException):
    pass


async def test_base_exception_in_a_handler_stops_the_informer(fake: FakeListerWatcher):
    """When a handler raises a BaseException that is not an Exception, the informer should stop and re-raise it, without
    waiting for another handler that hangs.
    """
    started = []

    async def hang(_: KubeObject) -> None:
        started.append(True)
        await asyncio.sleep(HOUR)

    informer = SharedInformer(fake)
    with pytest.raises(Fatal):
        async with informer:
            informer.add_handler(on_add=hang)
            informer.add_handler(on_update=lambda *_: (_ for _ in ()).throw(Fatal()))
            await settle()
            assert started
            fake.update("a", {"n": 1})
            await asyncio.sleep(HOUR)
    assert asyncio.get_running_loop().time() < 1100
    assert informer.health.state == "stopped"


# ---------------------------------------------------------------------- handlers that hang


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("form", ["coroutine", "thread"])
async def test_hanging_handler_blocks_nothing_else(fake: FakeListerWatcher, form: str):
    """When a handler hangs, it should block neither the store, nor the other handlers, nor the shutdown."""
    loop = asyncio.get_running_loop()
    assert isinstance(loop, VirtualTimeLoop)
    loop.wait_for_threads = False
    begun, release, calls, others = threading.Event(), threading.Event(), [], []

    async def hang(new: KubeObject) -> None:
        calls.append(new.name)
        begun.set()
        await asyncio.sleep(HOUR)

    def hang_in_thread(new: KubeObject) -> None:
        calls.append(new.name)
        begun.set()
        release.wait(30)

    try:
        async with SharedInformer(fake, options=InformerOptions(max_backlog=10)) as informer:
            if form == "thread":
                hanging = informer.add_handler(on_add=hang_in_thread, in_thread=True)
            else:
                hanging = informer.add_handler(on_add=hang)
            informer.add_handler(on_update=lambda _old, new: others.append(new["spec"]["n"]))
            await settle()
            assert begun.wait(30)  # the virtual clock does not wait for the thread
            for number in range(500):
                fake.update("a", {"n": number})
                await asyncio.sleep(0.1)
            assert others == list(range(500))
            assert informer.lister.get("a", namespace="default")["spec"] == {"n": 499}
            assert calls == ["a"]
            assert not hanging.has_synced
            assert 1 <= hanging.backlog <= 20
            assert informer.backlog == hanging.backlog
            left = loop.time()
        assert loop.time() - left < 1
    finally:
        release.set()


@pytest.mark.parametrize("how", ["swallows", "raises another"])
async def test_informer_stops_although_a_handler_catches_the_cancellation(fake: FakeListerWatcher, how: str):
    """When a handler swallows CancelledError at shutdown, or raises another error in its place, the informer should
    still stop.
    """
    calls = []

    async def stubborn(new: KubeObject) -> None:
        calls.append(new.name)
        try:
            await asyncio.sleep(HOUR)
        except asyncio.CancelledError:
            if how == "raises another":
                raise ValueError("cleaning up failed") from None

    async with SharedInformer(fake) as informer:
        informer.add_handler(on_add=stubborn)
        await settle()
    assert calls == ["a"]
    assert informer.health.state == "stopped"


# ---------------------------------------------------------------------- removal


@pytest.mark.parametrize("form", ["coroutine", "thread"])
async def test_remove_waits_for_the_last_call(informer: SharedInformer, fake: FakeListerWatcher, form: str):
    """When `remove` is called while the handler's callback is running, it should wait for that callback to return, and
    the handler should never be called again.
    """
    calls, begun, go_on = [], asyncio.Event(), threading.Event()
    loop = asyncio.get_running_loop()

    async def on_add(new: KubeObject) -> None:
        begun.set()
        await asyncio.sleep(10)
        calls.append(new.name)

    def in_thread(new: KubeObject) -> None:
        loop.call_soon_threadsafe(begun.set)
        assert go_on.wait(30)
        calls.append(new.name)

    if form == "thread":
        handler = informer.add_handler(on_add=in_thread, on_change=lambda _: calls.append("more"), in_thread=True)
    else:
        handler = informer.add_handler(on_add=on_add, on_change=lambda _: calls.append("more"))
    await begun.wait()
    removing = [asyncio.create_task(handler.remove()) for _ in range(2)]
    await asyncio.sleep(0)
    assert not any(task.done() for task in removing)
    assert calls == []
    go_on.set()
    await asyncio.gather(*removing)
    assert calls == ["a"]
    fake.create("c")
    await settle()
    assert calls == ["a"]
    await handler.remove()
    assert informer.backlog == 0


async def test_handler_can_remove_itself(informer: SharedInformer, fake: FakeListerWatcher):
    """When an event handler unregisters itself from inside its own callback, it should not deadlock, and should not be
    called again.
    """
    calls = []

    async def on_add(new: KubeObject) -> None:
        calls.append(new.name)
        await handler.remove()
        calls.append("removed")

    handler = informer.add_handler(on_add=on_add, on_change=lambda _: calls.append("more"))
    await settle()
    fake.create("c")
    await settle()
    assert calls == ["a", "removed"]


async def test_handler_removed_before_the_start_is_never_called(fake: FakeListerWatcher):
    """When a handler is removed before the informer starts, it should never be called."""
    calls: list = []
    informer = SharedInformer(fake)
    handler = informer.add_handler(**record(calls))
    await handler.remove()
    async with informer:
        await settle()
    assert calls == []


async def test_removing_an_idle_handler_ends_its_task(informer: SharedInformer):
    """When an idle handler is removed, the asyncio task that delivers events to it should have ended by the time
    `remove()` returns.
    """
    handler = informer.add_handler(on_add=print, name="idle-one")
    await settle()
    assert any(task.get_name() == "handler idle-one" for task in asyncio.all_tasks())
    await handler.remove()
    assert not any(task.get_name() == "handler idle-one" for task in asyncio.all_tasks())


# ---------------------------------------------------------------------- joining


@pytest.mark.parametrize("when", ["before the start", "before the sync", "after the sync"])
async def test_new_handler_receives_every_object_once(when: str):
    """When a handler is added before, during or after the informer's initial sync, it should be notified once of each
    existing object, including invalid ones. Its `has_synced` should become true only after those calls return.
    """
    fake = source("a", "b")
    fake.create("bad", {"timeout": "1"})
    delivered: list = []
    handler = None

    async def on_change(change) -> None:
        assert handler is not None
        assert not handler.has_synced
        delivered.append(short(change)[0])
        await asyncio.sleep(5)

    informer = SharedInformer(degraded(fake))
    if when == "before the start":
        handler = informer.add_handler(on_change=on_change)
    async with informer:
        if when == "before the sync":
            handler = informer.add_handler(on_change=on_change)
        await informer.wait_for_sync(timeout=10)
        if when == "after the sync":
            handler = informer.add_handler(on_change=on_change)
        assert handler is not None
        assert not handler.has_synced
        await asyncio.sleep(12)
        assert not handler.has_synced
        await asyncio.sleep(10)
        assert handler.has_synced
        assert sorted(delivered) == ["add", "add", "quarantined"]
        if when == "after the sync":
            assert delivered == ["add", "add", "quarantined"]


async def test_handler_of_an_empty_cache_syncs_without_a_call():
    """When the informer has no objects to deliver, a handler's `has_synced` should still become true, whether the
    handler was added before or after the sync.
    """
    async with SharedInformer(source()) as informer:
        early = informer.add_handler(on_add=print)
        await informer.wait_for_sync(timeout=10)
        late = informer.add_handler(on_add=print)
        await settle()
        assert early.has_synced
        assert late.has_synced


async def test_handler_added_during_changes_misses_and_repeats_nothing(fake: FakeListerWatcher):
    """When handlers are added while objects are changing, each handler should receive every existing object once and
    then every later change, so that its view ends up equal to the cache.
    """
    replays = []
    async with SharedInformer(degraded(fake)) as informer:
        for number in range(60):
            replays.append(Replay())
            informer.add_handler(on_change=replays[-1])
            if number % 3:
                fake.create(f"o{number}", {"timeout": "1" if number % 5 == 0 else "1m"})
            fake.update("a", {"n": number})
            if number % 7 == 0:
                fake.delete("b")
                fake.create("b")
            for _ in range(number % 4):
                await asyncio.sleep(0)
        await settle()
        state = informer._runtime.scopes[""].cache.state
        for replay in replays:
            replay.agrees({key: item.object.raw for key, item in state.items.items()}, set(state.quarantined))


async def test_stopped_informer_rejects_new_handlers(fake: FakeListerWatcher):
    """When the informer has stopped, it should reject a new handler."""
    async with SharedInformer(fake) as informer:
        pass
    with pytest.raises(InformerError, match="ended"):
        informer.add_handler(on_add=print)


async def test_cache_is_updated_before_handlers_are_called(informer: SharedInformer, fake: FakeListerWatcher):
    """When a handler reads the lister during a callback, the cache should already reflect the change being delivered."""
    seen = []
    informer.add_handler(
        on_delete=lambda last: seen.append(last.name in names(informer.lister.list())),
        on_update=lambda _old, new: seen.append(
            informer.lister.get("a", namespace="default").resource_version == new.resource_version
        ),
    )
    await settle()
    fake.update("a", {"n": 1})
    fake.delete("b")
    await settle()
    assert seen == [True, False]


def test_handler_is_named_after_its_first_callback():
    """When `add_handler` is given no `name`, the handler should be named after its callback, such as "print" for
    `on_add=print`.
    """
    informer = SharedInformer(source())
    assert informer.add_handler(on_add=print).name == "print"
    assert informer.add_handler(on_add=print, name="mine").name == "mine"
    assert informer.add_handler(on_change=functools.partial(print, 1)).name == "partial"


# ---------------------------------------------------------------------- waiting for the initial objects


async def test_wait_for_sync_returns_after_the_initial_objects() -> None:
    """When an event handler is slow, `wait_for_sync()` on the handler's registration should not return until the
    handler has processed every object of the initial list.
    """
    fake = source()
    for name in "abc":
        fake.create(name)
    heard: list[str] = []

    async def slow(obj: KubeObject) -> None:
        await asyncio.sleep(10)
        heard.append(obj.name)

    async with SharedInformer(fake) as informer:
        registration = informer.add_handler(on_add=slow, name="slow")
        with pytest.raises(
            SyncError, match=r"handler slow has not heard of every initial object; 3 wait \(waited 15 s\)"
        ):
            await registration.wait_for_sync(timeout=15)
        await registration.wait_for_sync()
        assert heard == ["a", "b", "c"]
        await registration.wait_for_sync(timeout=0)


@pytest.mark.parametrize("how", ["removed", "the informer ends"])
async def test_wait_for_sync_raises_if_the_handler_can_never_sync(how: str) -> None:
    """When a handler is removed, or its informer stops, before the handler has received all initial objects, the
    handler's `wait_for_sync` should raise InformerError instead of hanging.
    """
    fake = source()
    fake.create("a")
    gate = asyncio.Event()
    async with SharedInformer(fake) as informer:
        registration = informer.add_handler(on_add=lambda _: gate.wait())
        waiting = asyncio.create_task(registration.wait_for_sync())
        await asyncio.sleep(1)
        assert not waiting.done()
        if how == "removed":
            asyncio.get_running_loop().call_later(1, gate.set)
            await registration.remove()
    with pytest.raises(InformerError, match="was removed, or its informer has ended"):
        await waiting


# ---------------------------------------------------------------------- handlers that remove handlers


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("count", [1, 2, 3, 5])
@pytest.mark.parametrize("how", ["await", "gather", "in a thread"])
async def test_handlers_that_remove_each_other_do_not_deadlock(fake: FakeListerWatcher, count: int, how: str) -> None:
    """When running handlers remove each other in a cycle (A removes B while B removes A), every `remove` should return,
    and no handler should be called again. This also applies to removal from a subtask or a thread.
    """
    loop = asyncio.get_running_loop()
    assert isinstance(loop, VirtualTimeLoop)
    loop.wait_for_threads = False
    handlers: list = []
    calls, returned = [], []

    def remover(number: int):
        def following() -> object:
            return handlers[(number + 1) % count].remove()

        async def on_update(_old: KubeObject, _new: KubeObject) -> None:
            calls.append(number)
            await asyncio.sleep(1)
            await (asyncio.gather(following(), asyncio.sleep(1)) if how == "gather" else following())
            returned.append(number)

        def blocking(_old: KubeObject, _new: KubeObject) -> None:
            calls.append(number)
            asyncio.run_coroutine_threadsafe(following(), loop).result(timeout=30)  # type: ignore[arg-type]
            returned.append(number)

        return blocking if how == "in a thread" else on_update

    async with SharedInformer(fake) as informer:
        await informer.wait_for_sync(timeout=10)
        handlers += [
            informer.add_handler(on_update=remover(number), in_thread=how == "in a thread") for number in range(count)
        ]
        await settle()
        fake.update("a", {"n": 1})
        fake.update("a", {"n": 2})
        while len(returned) < count:
            time.sleep(0.003)  # noqa: ASYNC251 - threads need real time, or the virtual limit passes before they start
            await asyncio.sleep(0.1)
            assert loop.time() < 2000
        await asyncio.gather(*(handler.remove() for handler in handlers))
        assert sorted(calls) == sorted(returned) == list(range(count))


async def test_removal_from_a_spawned_task_waits_for_the_running_call(informer: SharedInformer) -> None:
    """When a background task unregisters a busy event handler, the removal should wait for the running callback to
    return, even if the handler itself started that task earlier.
    """
    calls, removed = [], []

    async def remove_soon() -> None:
        await asyncio.sleep(5)
        await handler.remove()
        removed.append(asyncio.get_running_loop().time())

    async def on_add(new: KubeObject) -> None:
        if new.name == "a":
            tasks.append(asyncio.create_task(remove_soon()))
        else:
            await asyncio.sleep(20)
        calls.append(asyncio.get_running_loop().time())

    tasks: list = []
    handler = informer.add_handler(on_add=on_add)
    await asyncio.sleep(60)
    assert len(calls) == 2
    assert removed == [calls[1]]


async def test_handler_that_waits_for_its_own_sync_gets_an_error(
    informer: SharedInformer, caplog: pytest.LogCaptureFixture
) -> None:
    """When a handler awaits its own `wait_for_sync` inside a callback, it should get an error instead of deadlocking."""

    async def on_add(_: KubeObject) -> None:
        await handler.wait_for_sync()

    handler = informer.add_handler(on_add=on_add, name="eager")
    await settle()
    assert handler.has_synced
    assert "handler eager cannot wait for its own sync" in caplog.text


# ---------------------------------------------------------------------- tasks that calls return


@pytest.mark.parametrize("form", ["plain", "coroutine function"])
async def test_a_returned_task_is_not_awaited(informer: SharedInformer, form: str, caplog) -> None:
    """When a handler returns an asyncio task, the informer should go on without awaiting it. The task should still run
    to its end, and its exception should be logged with the object's namespace/name.
    """
    done = []

    async def work(obj: KubeObject) -> None:
        await asyncio.sleep(100)
        done.append(obj.name)
        if obj.name == "a":
            raise ValueError("broken")

    def start(obj: KubeObject) -> object:
        return asyncio.create_task(work(obj))

    async def start_later(obj: KubeObject) -> object:
        return start(obj)

    handler = informer.add_handler(on_add=start if form == "plain" else start_later, name="starter")
    await settle()
    assert handler.has_synced
    gc.collect()
    await asyncio.sleep(120)
    assert sorted(done) == ["a", "b"]
    (record,) = caplog.records
    assert "handler starter failed on Added of default/a" in record.getMessage()
    assert record.exc_info[0] is ValueError


# ---------------------------------------------------------------------- what is logged of many failures


async def test_repeated_failure_logs_one_traceback(caplog: pytest.LogCaptureFixture) -> None:
    """When a handler raises the same exception from the same line for hundreds of objects, the informer should log that
    traceback once, and afterwards only an occasional count of the failures.
    """
    fake = source(*(f"o{number}" for number in range(1000)))

    def on_add(new: KubeObject) -> None:
        if new.name == "o500":
            raise KeyError(new.name)
        raise KeyError("another line")

    async with SharedInformer(fake) as informer:
        informer.add_handler(on_add=on_add, name="one")
        informer.add_handler(on_add=on_add, name="two")
        await informer.wait_for_sync(timeout=10)
        await settle()
    for name in ("one", "two"):
        records = [record for record in caplog.records if record.handler == name]
        assert [bool(record.exc_info) for record in records].count(True) == 2
        counts = [record.getMessage() for record in records if not record.exc_info]
        assert [text.split("KeyError for ")[1].split(" objects")[0] for text in counts] == ["10", "100"]


@pytest.mark.parametrize("where", ["handler", "task", "index"])
async def test_a_secret_is_not_logged(where: str, caplog: pytest.LogCaptureFixture) -> None:
    """When a handler or index function raises an exception for a Secret, the informer should log where it was raised
    but omit its message, which may contain the Secret's data.
    """
    fake = source(resource=Resource("", "v1", "secrets", kind="Secret"))
    fake.create("a", {"password": "planted"})

    def fail(new: KubeObject) -> list[str]:
        raise ValueError(new["spec"]["password"])

    async def fail_later(new: KubeObject) -> None:
        fail(new)

    async with SharedInformer(fake) as informer:
        if where == "index":
            informer.add_index("password", fail)
        else:
            informer.add_handler(
                on_add=fail if where == "handler" else lambda new: asyncio.create_task(fail_later(new))
            )
        await informer.wait_for_sync(timeout=10)
        await settle()
    (record,) = caplog.records
    assert "planted" not in caplog.text
    assert "default/a" in record.getMessage()
    assert re.search(r"ValueError .*test_handlers\.py', line \d+, in fail$", caplog.text, re.DOTALL | re.MULTILINE)


@pytest.mark.long
def test_hung_handler_thread_does_not_block_process_exit() -> None:
    """When a program stops its informer and finishes while an event handler is blocked forever in a worker thread, the
    process should still exit.
    """
    program = """
import asyncio, threading
from informer import Resource, SharedInformer
from informer.testing import FakeListerWatcher

async def main():
    fake = FakeListerWatcher(Resource("example.test", "v1", "widgets"))
    fake.create("a")
    begun = asyncio.Event()
    loop = asyncio.get_running_loop()
    def hang(_):
        loop.call_soon_threadsafe(begun.set)
        threading.Event().wait()
    async with SharedInformer(fake) as informer:
        informer.add_handler(on_add=hang, in_thread=True)
        await begun.wait()
    print("ended")

asyncio.run(main())
"""
    done = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, check=True, timeout=CHILD_SECONDS
    )
    assert done.stdout == "ended\n"


# ---------------------------------------------------------------------- calls that take long


def lines(caplog: pytest.LogCaptureFixture) -> list[str]:
    return [record.getMessage() for record in caplog.records if "busy with one call" in record.getMessage()]


async def test_hanging_handler_is_logged_with_its_backlog(caplog: pytest.LogCaptureFixture) -> None:
    """When a handler hangs, the informer should log the handler's name and queue length after a minute, and again at
    growing intervals.
    """
    caplog.set_level(logging.WARNING)
    gate = asyncio.Event()

    async def hang(obj: KubeObject) -> None:
        if obj.name == "b":
            await gate.wait()

    fake = FakeListerWatcher(WIDGETS)
    for name in "abc":
        fake.create(name)
    async with SharedInformer(fake) as informer:
        informer.add_handler(on_add=hang, name="slowpoke")
        informer.add_handler(on_add=print, name="fine")
        await asyncio.sleep(59)
        assert lines(caplog) == []
        await asyncio.sleep(62)
        said = "handler slowpoke has been busy with one call (Added of default/b) for 1 min, with a backlog of 3; it may be waiting"
        assert lines(caplog) == [f"widgets.v1.example.test: {said} for something without a time limit"]
        await asyncio.sleep(480)
        assert [line.split(" min")[0].rpartition(" ")[2] for line in lines(caplog)] == ["1", "2", "4", "8"]
        record = next(record for record in caplog.records if "busy with one call" in record.getMessage())
        assert (record.handler, record.change, record.key) == ("slowpoke", "Added", "default/b")  # type: ignore[attr-defined]
        gate.set()
        await asyncio.sleep(3600)
        assert len(lines(caplog)) == 4


async def test_slow_handler_is_not_logged_as_hanging(caplog: pytest.LogCaptureFixture) -> None:
    """When a handler is busy for 15 minutes but each call takes only 50 s, the informer should not log it as hanging."""
    caplog.set_level(logging.WARNING)
    fake = FakeListerWatcher(WIDGETS)
    for number in range(20):
        fake.create(f"w-{number}")

    async def slow(_: KubeObject) -> None:
        await asyncio.sleep(50)

    async with SharedInformer(fake) as informer:
        handler = informer.add_handler(on_add=slow)
        await asyncio.sleep(900)
        assert handler.backlog > 0
    assert lines(caplog) == []


async def test_handler_that_ignores_cancellation_is_logged(caplog: pytest.LogCaptureFixture) -> None:
    """When a handler delays `informer.stop()` by suppressing CancelledError, the informer should log that handler's
    name.
    """
    finished = asyncio.Event()

    async def deaf(_: Any) -> None:
        while not finished.is_set():
            with suppress(asyncio.CancelledError):
                await finished.wait()

    async def quick(_: Any) -> None:
        await finished.wait()

    fake = FakeListerWatcher(WIDGETS)
    fake.create("a")
    informer = SharedInformer(fake)
    await informer.start()
    informer.add_handler(on_add=deaf, name="deaf")
    informer.add_handler(on_add=quick, name="quick")
    await asyncio.sleep(1)
    stopping = asyncio.create_task(informer.stop())
    await asyncio.sleep(30)
    (line,) = [record.getMessage() for record in caplog.records]
    assert "handler deaf was cancelled 10 s ago and goes on" in line
    assert not stopping.done()
    finished.set()
    await stopping


@pytest.mark.long
@pytest.mark.real_time
async def test_handler_that_hangs_in_a_thread_is_logged(
    caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    """When a handler added with `in_thread=True` hangs, the informer should log a warning."""
    monkeypatch.setattr("informer._cache.handlers.SLOW_CALL_SECONDS", 0.01)
    gate = threading.Event()

    def hang(_: Any) -> None:
        gate.wait(10)

    fake = FakeListerWatcher(WIDGETS)
    fake.create("a")
    try:
        async with SharedInformer(fake) as informer:
            informer.add_handler(on_add=hang, in_thread=True)
            await asyncio.sleep(0.5)
            assert lines(caplog)
    finally:
        gate.set()


async def test_a_removed_handler_has_no_backlog(informer: SharedInformer) -> None:
    """When a handler is removed while changes are still queued for it, `handler.backlog` should drop to 0."""
    handler = informer.add_handler(on_add=lambda _: asyncio.sleep(10))
    await settle()
    assert handler.backlog > 1
    await handler.remove()
    assert handler.backlog == 0
