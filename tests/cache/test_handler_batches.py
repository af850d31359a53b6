"""A handler with `in_thread=True` takes changes one by one, or in batches if `informer.blocking` has added it."""

import asyncio
import sys
import threading
from contextvars import Context, ContextVar

import pytest

from informer import Added, InformerOptions, Removed, SharedInformer, Updated
from informer._core.concurrency.daemon_threads import DaemonThread
from tests.processes import SECONDS
from tests.support import source

NAMES = [f"n{number:03}" for number in range(200)]


@pytest.fixture
def fake():
    return source(*NAMES)


@pytest.fixture
async def informer(fake):
    async with SharedInformer(fake, options=InformerOptions(max_backlog=10)) as informer:
        await informer.wait_for_sync()
        yield informer


@pytest.fixture(params=[False, True], ids=["one by one", "batched"])
def add_handler(request):
    def add(informer, **callbacks):
        handler = informer.add_handler(**callbacks, in_thread=True)
        handler.batched = request.param
        return handler

    return add


class Pause:
    """Holds a handler's thread in its call for one object."""

    def __init__(self, name):
        self.name, self.loop = name, asyncio.get_running_loop()
        self.reached, self.release = asyncio.Event(), threading.Event()
        self.calls = []

    def __call__(self, obj):
        self.calls.append(obj.name)
        if obj.name == self.name:
            self.loop.call_soon_threadsafe(self.reached.set)
            assert self.release.wait(SECONDS)


async def test_pending_changes_go_to_the_thread_in_one_batch(informer, add_handler, monkeypatch):
    """When 200 events are queued for a handler that runs in a worker thread, the informer should pass them to the
    thread all at once if batching is enabled, and otherwise one by one.
    """
    jobs, backlogs, submit = [], [], DaemonThread.submit
    monkeypatch.setattr(DaemonThread, "submit", lambda *arguments: jobs.append(1) or submit(*arguments))
    handler = add_handler(informer, on_add=lambda _: backlogs.append((handler.backlog, handler.has_synced)))
    await handler.wait_for_sync()
    assert len(jobs) == (1 if handler.batched else 200)
    assert backlogs == [(left + 1, False) for left in range(200, 0, -1)]  # the sync marker counts too
    assert handler.backlog == 0


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("inherits_context", [True, False])
async def test_threaded_handler_gets_no_events_after_asking_a_task_to_remove_it(informer, inherits_context):
    """When an event handler in a worker thread signals an asyncio task to call `handler.remove()`, the handler should
    not be called again, even though more events are queued.
    """
    loop, calls, enough = asyncio.get_running_loop(), [], asyncio.Event()

    def count(obj):
        calls.append(obj.name)
        if len(calls) == 3:
            loop.call_soon_threadsafe(enough.set, context=None if inherits_context else Context())

    for _ in range(50):
        calls.clear()
        enough.clear()
        handler = informer.add_handler(on_add=count, in_thread=True)
        await enough.wait()
        await handler.remove()
        assert calls == NAMES[:3]


async def test_removal_scheduled_on_the_loop_prevents_further_calls(informer):
    """When an event handler in a worker thread schedules its own removal on the event loop and returns without waiting,
    it should not be called again.
    """
    loop, calls = asyncio.get_running_loop(), []

    def once(obj):
        calls.append(obj.name)
        asyncio.run_coroutine_threadsafe(handler.remove(), loop)

    handler = informer.add_handler(on_add=once, in_thread=True)
    await asyncio.sleep(1)
    assert calls == ["n000"]


async def test_handler_is_synced_before_it_receives_later_events(informer, fake, add_handler):
    """When a deletion is queued behind a handler's initial adds, the handler's `has_synced` should already be true by
    the time it receives the deletion.
    """
    pause, synced = Pause("n100"), []
    handler = add_handler(informer, on_add=pause, on_delete=lambda _: synced.append(handler.has_synced))
    await pause.reached.wait()
    fake.delete("n000")
    await informer.wait_until("default/n000", lambda obj: obj is None)
    pause.release.set()
    await asyncio.sleep(1)
    assert synced == [True]


async def test_error_does_not_abort_the_batch(informer, caplog, add_handler):
    """When a handler in a thread raises an exception for one of 200 queued objects, the informer should log that
    object's namespace/name, and still deliver all the others.
    """
    changes = []
    handler = add_handler(informer, on_add=lambda obj: 1 / (obj.name != "n100"), on_change=changes.append, name="h")
    await handler.wait_for_sync()
    assert caplog.messages == ["handler h failed on Added of default/n100; going on with the next"]
    assert [change.object.name for change in changes] == NAMES


@pytest.mark.parametrize("end", ["remove", "stop"])
async def test_removal_or_stop_ends_the_batch(fake, end, add_handler):
    """When a handler's thread is working through pending changes, and the handler is removed or the informer stops, the
    thread should finish the current call and make no more.
    """
    pause = Pause("n100")
    async with SharedInformer(fake) as informer:
        handler = add_handler(informer, on_add=pause)
        await pause.reached.wait()
        assert handler.call.key == "default/n100"  # what the warning about a slow call names
        if end == "remove":
            removal = asyncio.create_task(handler.remove())
            await asyncio.sleep(0)
            pause.release.set()
            await removal
    pause.release.set()
    handler.thread.join(SECONDS)
    assert pause.calls == NAMES[:101]
    assert handler.call is None


async def test_outside_cancellation_loses_no_change(informer, caplog, add_handler):
    """When unrelated code cancels the asyncio task that feeds events to a threaded handler, the informer should log a
    failure and still deliver every event exactly once.
    """
    pause = Pause("n100")
    handler = add_handler(informer, on_add=pause, name="h")
    await pause.reached.wait()
    handler._task.cancel()
    while not caplog.messages:  # noqa: ASYNC110 - a few iterations of the loop
        await asyncio.sleep(0)
    pause.release.set()
    await handler.wait_for_sync()
    assert caplog.messages == ["handler h failed on Added of default/n100; going on with the next"]
    assert pause.calls == NAMES


@pytest.mark.long
async def test_changes_are_merged_while_a_handler_thread_is_blocked(informer, fake, add_handler):
    """When a handler's thread is blocked and its queue overflows, the pending changes of each object should be merged.
    An add followed by a delete should disappear, and an add followed by updates should carry the updated object.
    """
    pause, changes = Pause("n000"), []
    handler = add_handler(informer, on_add=pause, on_change=changes.append)
    await pause.reached.wait()
    fake.delete("n001")
    for number in range(500):
        fake.update("n002", {"n": number})
    await informer.wait_until("default/n002", lambda obj: obj["spec"] == {"n": 499})
    pause.release.set()
    await handler.wait_for_sync()
    assert changes[1].object.name == "n002"
    assert changes[1].object["spec"]["n"] > 0


async def test_context_variables_do_not_leak_between_calls(informer, add_handler):
    """When a handler in a thread sets a `ContextVar`, the variable should be unset again in the handler's next call."""
    variable, seen = ContextVar("variable", default=None), []
    await add_handler(informer, on_add=lambda obj: seen.append(variable.get()) or variable.set(obj)).wait_for_sync()
    assert seen == [None] * 200


@pytest.mark.long
@pytest.mark.real_time
async def test_concurrent_merging_keeps_the_order_per_object(add_handler):
    """When a handler in a worker thread falls so far behind that the informer coalesces its queued events, the handler
    should still see each object's updates in order.
    """
    fake, known, wrong = source(*NAMES[:20]), {}, []

    def replay(change):
        match change:
            case Added(obj):
                known[obj.name] = obj
            case Updated(old, new):
                if known[new.name] is not old:
                    wrong.append(change)
                known[new.name] = new
            case Removed(obj):
                del known[obj.name]

    before = sys.getswitchinterval()
    sys.setswitchinterval(1e-6)
    try:
        async with SharedInformer(fake, options=InformerOptions(max_backlog=2)) as informer:
            handler = add_handler(informer, on_change=replay)
            await handler.wait_for_sync()
            for number in range(3000):
                fake.update(NAMES[number % 20], {"n": number})
            await informer.wait_until("default/n019", lambda obj: obj["spec"] == {"n": 2999}, timeout=SECONDS)
            while handler.backlog:  # noqa: ASYNC110 - the other side is a thread
                await asyncio.sleep(0.001)
    finally:
        sys.setswitchinterval(before)
    assert wrong == []
    assert known == {obj.name: obj for obj in informer.lister.list()}
