"""The handlers and iterators of a blocking informer."""

import asyncio
import sys
import threading
from functools import partial

import pytest

from informer import Added, InformerError, InformerOptions, Removed, SyncError, Updated, blocking
from informer._core.concurrency.daemon_threads import DaemonThread
from informer.resources import PODS
from tests.blocking.support import Calls, eventually, pod, touch, wait_for_ctrl_c
from tests.processes import SECONDS, interruptible


def test_each_handler_runs_in_order_in_its_own_thread(server, pods):
    """When one event handler blocks, another handler should still receive every event, in order and in its own thread."""
    calls, release = Calls(), threading.Event()
    pods.add_handler(on_add=lambda _: release.wait(SECONDS))
    pods.add_handler(
        on_add=lambda new: calls.put(("add", new.name)),
        on_update=lambda _, new: calls.put(("update", new.name)),
        on_delete=lambda last: calls.put(("delete", threading.current_thread().name, last.name)),
        name="recorder",
    )
    touch(server, "a", 1)
    server.delete(PODS, "b", namespace="default")
    expected = [("add", "a"), ("add", "b"), ("update", "a"), ("delete", "handler recorder", "b")]
    assert [calls.next() for _ in expected] == expected
    release.set()


@pytest.mark.quick_cases(2)
@pytest.mark.parametrize(
    ("callbacks", "message"),
    [
        ({}, "at least one function"),
        ({"on_add": asyncio.sleep}, "on_add must be a synchronous function"),
        ({"on_delete": 1}, "on_delete must be a function"),
        ({"on_update": lambda new: new}, "on_update must accept 2 positional arguments"),
    ],
)
def test_invalid_callbacks_are_rejected(pods, callbacks, message):
    """When `add_handler` gets no callback, or one that is async, not callable or has the wrong parameters, it should
    raise TypeError.
    """
    with pytest.raises(TypeError, match=message):
        pods.add_handler(**callbacks)


@pytest.mark.quick_cases(2)
@pytest.mark.parametrize(("fail", "text"), [(int, "invalid literal"), (sys.exit, "on_add called sys.exit()")])
def test_handler_error_is_logged_and_delivery_continues(pods, fail, text, caplog):
    """When a handler raises or calls sys.exit(), the informer should log the error and deliver the next event."""

    def on_add(calls, obj):
        if obj.name == "a":
            fail("x")
        calls.put(obj.name)

    calls = Calls()
    pods.add_handler(on_add=partial(on_add, calls))
    assert calls.next() == "b"
    assert caplog.messages == ["handler partial failed on Added of default/a; going on with the next"]
    assert text in caplog.text


def test_remove_ends_the_thread_and_is_idempotent(factory, pods):
    """When `registration.remove()` is called, the handler's thread should end. A second call should be a no-op."""
    calls = Calls()
    registration = pods.add_handler(on_add=lambda _: calls.put(threading.current_thread()))
    thread = calls.next()
    registration.remove()
    assert thread not in threading.enumerate()
    factory.stop()
    registration.remove()


@pytest.mark.parametrize("count", [1, 2])
def test_removal_from_handlers_does_not_deadlock(pods, count):
    """When a running event handler unregisters itself from an informer, or two running handlers unregister each other,
    the handlers should finish without a deadlock.
    """
    together, calls = threading.Barrier(count + 1), Calls()

    def on_add(number, obj):
        together.wait(SECONDS)
        registrations[(number + 1) % count].remove()
        calls.put(obj.name)

    registrations = [pods.add_handler(on_add=partial(on_add, number)) for number in range(count)]
    together.wait(SECONDS)
    assert [calls.next() for _ in range(count)] == ["a"] * count


def test_handler_gets_no_call_after_removing_itself(server, factory):
    """When a handler removes itself in `on_add`, it should get no further calls, not even `on_change` for the same
    event.
    """
    for name in "cdef":
        server.create(PODS, pod(name))
    pods, registered, calls = factory.informer(PODS), threading.Event(), []
    pods.wait_for_sync()

    def on_add(obj):
        assert registered.wait(SECONDS)
        calls.append(obj.name)
        if obj.name == "c":
            registration.remove()
            calls.append("removed")

    registration = pods.add_handler(on_add=on_add, on_change=lambda _: calls.append("change"))
    registered.set()
    with pytest.raises(InformerError, match="was removed"):
        registration.wait_for_sync(timeout=SECONDS)
    registration.remove()
    assert calls == ["a", "change", "b", "change", "c", "removed"]


def test_remove_waits_for_the_call_and_drops_pending_changes(pods):
    """When `registration.remove()` is called while the handler is running, it should wait for the handler to return and
    discard the events that are still queued.
    """
    entered, calls = threading.Event(), []

    def on_add(obj):
        entered.set()
        eventually(lambda: not pods._twin._runtime.registrations)
        calls.append(obj.name)

    registration = pods.add_handler(on_add=on_add)
    assert entered.wait(SECONDS)
    registration.remove()
    assert calls == ["a"]


def test_pending_changes_reach_the_thread_in_one_batch(pods, monkeypatch):
    """When several events are queued for a handler, the informer should pass them to the handler's thread in one batch."""
    jobs, calls, submit = [], [], DaemonThread.submit
    monkeypatch.setattr(DaemonThread, "submit", lambda *arguments: jobs.append(1) or submit(*arguments))
    pods.add_handler(on_add=calls.append).wait_for_sync(timeout=SECONDS)
    assert (len(jobs), len(calls)) == (1, 2)


def test_handler_syncs_only_after_its_last_initial_add(pods):
    """When a handler is still in `on_add` for the last already cached object, its registration's `wait_for_sync` should
    keep waiting.
    """
    calls, release = Calls(), threading.Event()

    def added(new):
        calls.put(new.name)
        if new.name == "b":
            release.wait(SECONDS)

    registration = pods.add_handler(on_add=added)
    assert [calls.next(), calls.next()] == ["a", "b"]
    with pytest.raises(SyncError, match="has not heard of every initial object"):
        registration.wait_for_sync(timeout=0.01)
    release.set()
    registration.wait_for_sync(timeout=SECONDS)


def test_handler_cannot_wait_for_its_own_sync(pods):
    """When a handler calls `wait_for_sync` on its own registration, the call should raise instead of hanging."""
    registrations, errors = Calls(), Calls()

    def added(_):
        registration = registrations.next()
        try:
            registration.wait_for_sync(timeout=SECONDS)
        except InformerError as error:
            errors.put(str(error))
        registration.remove()

    registrations.put(pods.add_handler(on_add=added))
    assert "cannot wait for its own sync" in errors.next()


def test_iterating_changes_requires_a_with_block(pods):
    """When code iterates over an informer's event stream, `changes()`, without opening it in a `with` statement, the
    code should get a TypeError that shows the correct usage.
    """
    with pytest.raises(TypeError, match=r"with pods\.changes\(\) as changes"):
        list(pods.changes())


def test_changes_yields_the_cache_and_then_each_change(server, pods):
    """When code iterates over an informer's event stream, `changes()`, it should first get an Added event for each
    cached object, and then later changes in order.
    """
    with pods.changes() as changes:
        touch(server, "a", 1)
        server.delete(PODS, "b", namespace="default")
        server.create(PODS, pod("c"))
        assert [type(next(changes)) for _ in range(4)] == [Added, Added, Updated, Removed]
    assert list(changes) == []
    assert pods._twin._runtime.handlers.consumers == 0


def test_updates_are_coalesced_when_the_consumer_falls_behind(server, client):
    """When a consumer of `changes()` falls more than `max_backlog` events behind, updates of the same object should be
    coalesced. The last event should have the object's latest state.
    """
    with blocking.InformerFactory(client, options=InformerOptions(max_backlog=4)) as factory:
        pods = factory.informer(PODS)
        with pods.changes() as changes:
            assert [next(changes).object.name for _ in range(2)] == ["a", "b"]
            for number in range(50):
                touch(server, "a", number)
            server.create(PODS, pod("last"))
            eventually(lambda: "default/last" in pods.lister)
            updates = []
            while isinstance(change := next(changes), Updated):
                updates.append(change.new.metadata.labels["n"])
    assert len(updates) < 10
    assert updates[-1] == "49"


def test_changes_resumes_after_an_interruption(server, pods, monkeypatch):
    """When Ctrl-C interrupts `next()` on the `changes()` iterator, a later `next()` should still return the next event."""
    with pods.changes() as changes:
        assert [next(changes).object.name for _ in range(2)] == ["a", "b"]
        with monkeypatch.context() as patch, interruptible():
            patch.setattr("informer._cache.delta_queue.DeltaQueue.wait", wait_for_ctrl_c)
            with pytest.raises(KeyboardInterrupt):
                next(changes)
        server.create(PODS, pod("c"))
        assert next(changes).object.name == "c"
