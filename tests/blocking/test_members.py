"""What the forwarded members do. `test_call_rules.py` has the rules that they share."""

import asyncio
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest
from attrs import frozen

from informer import (
    InformerError,
    InformerOptions,
    Metadata,
    NotFollowedError,
    Shard,
    SyncError,
    WaitError,
    blocking,
    checks,
)
from informer.resources import PODS
from tests.blocking.support import Calls, eventually, pod, touch
from tests.processes import SECONDS

ELSEWHERE = pod("c") | {"metadata": {"name": "c", "namespace": "other"}}


@frozen
class Pod:
    metadata: Metadata


def number(obj):
    """The value that `touch` has written."""
    return obj.metadata.labels.get("n")


def touch_and_wait(server, pods, numbers):
    for value in numbers:
        touch(server, "a", value)
    eventually(lambda: number(pods.lister["default/a"]) == str(value))


def test_relist_hides_and_restores_a_pod_as_the_denylist_changes(factory):
    """When a pod's namespace/name is added to the denylist given to `checks.known_bad`, `relist()` should hide that pod
    from the lister as invalid. Once the entry is removed, `relist()` should bring the pod back.
    """
    keys = set()
    pods = factory.informer(PODS, checks=[checks.known_bad(keys)])
    pods.wait_for_sync()
    keys.add("default/a")
    pods.relist()
    assert ([*pods.lister], [entry.key for entry in factory.quarantined()]) == (["default/b"], ["default/a"])
    keys.clear()
    pods.relist()
    assert (len(pods.lister), factory.quarantined()) == (2, [])


def test_wait_for_version_makes_a_write_visible(server, factory):
    """When `wait_for_version` returns for the resourceVersion of a new pod, the lister should have that pod. Waiting
    for a version that never arrives should time out.
    """
    pods = factory.informer(PODS, namespace=["default", "quiet"])
    version = server.create(PODS, pod("c"))["metadata"]["resourceVersion"]
    pods.wait_for_version(version, timeout=SECONDS, namespace="default")
    assert "default/c" in pods.lister
    with pytest.raises(TimeoutError, match="not yet at 999999"):
        pods.wait_for_version("999999", timeout=0.01)
    with pytest.raises(NotFollowedError):
        pods.wait_for_version(version, timeout=SECONDS, namespace="other")


def test_reconnect_reopens_a_silent_watch(server, pods):
    """When `reconnect(silent_for=N)` is called on an informer, the informer should reopen its watch only if it has
    received nothing for N seconds. It should not relist.
    """
    touch_and_wait(server, pods, [1])
    pods.reconnect(silent_for=10 * SECONDS)
    touch_and_wait(server, pods, [2])
    assert len(server._open_watches()) == 1
    pods.reconnect(silent_for=0)
    eventually(lambda: len(server._open_watches()) == 2)
    assert len(server._list_requests()) == 1


def test_namespaces_can_be_added_and_removed(server, factory):
    """When `add_namespace` is called on a running pod informer, that namespace's pods should appear in the cache. After
    `remove_namespace`, they should leave the cache and be reported to handlers as deleted.
    """
    server.create(PODS, ELSEWHERE)
    server.forbid(PODS, namespace="secret")
    pods, deleted = factory.informer(PODS, namespace=["default"]), Calls()
    pods.add_handler(on_delete=lambda last: deleted.put(last.key))
    pods.wait_for_sync()
    pods.add_namespace("other")
    assert ("other/c" in pods.lister, pods.selects(ELSEWHERE)) == (True, True)
    pods.remove_namespace("other")
    assert (len(pods.lister), pods.selects(ELSEWHERE), deleted.next()) == (2, False, "other/c")
    with pytest.raises(SyncError):
        pods.add_namespace("secret", timeout=0.01)
    assert [*pods.health.namespaces] == ["default"]


def test_informer_reports_its_shard(factory, pods):
    """When an informer is created with `shard=Shard(0, 2)`, its `shard` property should return that value. For an
    unsharded informer, the property should be None.
    """
    assert (pods.shard, factory.informer(PODS, shard=Shard(0, 2)).shard) == (None, Shard(0, 2))


def test_blocked_handler_has_a_backlog_and_has_not_synced(factory, pods):
    """When a new event handler is stuck on its first object, the registration returned by `add_handler` should report a
    backlog and `has_synced == False` until the handler catches up.
    """
    began, release = threading.Event(), threading.Event()
    registration = pods.add_handler(on_add=lambda _: began.set() or release.wait(SECONDS))
    assert began.wait(SECONDS)
    assert pods.backlog == registration.backlog >= 2
    assert not registration.has_synced
    release.set()
    registration.wait_for_sync()
    assert (registration.has_synced, registration.backlog, pods.backlog) == (True, 0, 0)
    factory.stop()
    assert not registration.has_synced


def test_stopped_returns_the_unexpected_exception(server, client, monkeypatch):
    """When an informer crashes with an unexpected exception, its `stopped()` method, which waits for shutdown, should
    return that exception. So should `InformerFactory.stopped()`.
    """
    bug = AttributeError("a bug")

    def fail(*_):
        raise bug

    factory = blocking.InformerFactory(client)
    with pytest.raises(RuntimeError, match="the factory has not been started"):
        factory.stopped()
    factory.start()
    pods = factory.informer(PODS)
    pods.wait_for_sync()
    monkeypatch.setattr("informer._cache.store.Cache.apply", fail)
    touch(server, "a", 1)
    assert factory.stopped() is pods.stopped() is bug
    factory.stop()
    assert factory.stopped() is pods.stopped() is bug


@pytest.mark.parametrize(("uwsgi", "warnings"), [({"has_threads": 0}, 1), ({"has_threads": 1}, 0), ({}, 0)], ids=str)
def test_uwsgi_without_threads_causes_a_warning(client, monkeypatch, caplog, uwsgi, warnings):
    """When a blocking InformerFactory starts under uWSGI with threads disabled, it should log a warning that suggests
    `--enable-threads`.
    """
    monkeypatch.setitem(sys.modules, "uwsgi", SimpleNamespace(**uwsgi))
    with blocking.InformerFactory(client):
        assert ["--enable-threads" in message for message in caplog.messages] == [True] * warnings


# ---------------------------------------------------------------------- wait_until


@pytest.mark.quick_cases(1)
def test_wait_until_checks_each_version_in_the_calling_thread(server, factory):
    """When a thread waits for a pod with `informer.wait_until(pod_key, predicate)`, the predicate should run in that
    thread and see each version of the pod in order, even if the predicate is slow.
    """
    pods, seen = factory.informer(PODS, model=Pod), []

    def is_second(obj):
        seen.append((number(obj), threading.current_thread()))
        if len(seen) == 1:
            touch_and_wait(server, pods, [1, 2, 3])
            pods.relist()
        return number(obj) == "2"

    found = pods.wait_until("default/a", is_second, timeout=SECONDS)
    assert (type(found), number(found)) == (Pod, "2")
    assert seen == [(value, threading.current_thread()) for value in (None, "1", "2")]
    assert pods._twin._runtime.scopes[""].cache._waiting == {}


def test_zero_timeout_checks_the_predicate_once(pods):
    """When `wait_until` has `timeout=0`, it should call the predicate once, with the cached object or with None if
    there is none.
    """
    assert pods.wait_until("default/a", bool, timeout=0).name == "a"
    assert pods.wait_until("default/z", lambda obj: obj is None, timeout=0) is None
    with pytest.raises(TimeoutError, match="default/z does not exist"):
        pods.wait_until("default/z", bool, timeout=0)


def test_slow_predicate_gets_the_latest_state_at_the_timeout(server, pods, monkeypatch):
    """When `informer.wait_until(pod_key, predicate)` times out while a slow predicate is still checking an old version
    of the pod, the predicate should get one last call with the newest version.
    """
    timeouts, seen, real_timeout = Calls(), [], asyncio.timeout

    def timeout(seconds):
        made = real_timeout(seconds)
        if seconds == 123:
            timeouts.put(made)
        return made

    def fall_behind(obj):
        seen.append(number(obj))
        if len(seen) == 1:
            touch_and_wait(server, pods, [1, 2, 3])
            pods._lifetime.call(timeouts.next().reschedule, 0)
            eventually(lambda: not pods._twin._runtime.scopes[""].cache._waiting)

    monkeypatch.setattr(asyncio, "timeout", timeout)
    with pytest.raises(TimeoutError):
        pods.wait_until("default/a", fall_behind, timeout=123)
    assert seen == [None, "3"]


def test_slow_predicate_skips_the_oldest_updates(server, client):
    """When a pod is updated faster than `informer.wait_until(pod_key, predicate)` can run the predicate, the oldest
    unchecked updates should be dropped. The option `max_backlog` sets how many are kept.
    """
    seen = []

    def is_last(obj):
        seen.append(number(obj))
        if len(seen) == 1:
            touch_and_wait(server, pods, range(5))
            pods.wait_for_sync()  # The loop has then finished the last event.
        return number(obj) == "4"

    with blocking.InformerFactory(client, options=InformerOptions(max_backlog=2)) as factory:
        pods = factory.informer(PODS)
        pods.wait_until("default/a", is_last, timeout=SECONDS)
    assert seen == [None, "3", "4"]


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("error", [WaitError("no"), TimeoutError(), SystemExit(3), KeyboardInterrupt()], ids=repr)
def test_predicate_exception_propagates(pods, error):
    """When its predicate raises, `wait_until` should raise the same exception and leave the informer running."""

    def fail(_):
        raise error

    with pytest.raises(type(error)) as raised:
        pods.wait_until("default/a", fail)
    assert raised.value is error
    pods.relist()


def test_stop_from_the_predicate_ends_the_wait(factory, pods):
    """When a predicate passed to an informer's `wait_until` calls `InformerFactory.stop()`, the wait should raise
    InformerError instead of hanging.
    """
    with pytest.raises(InformerError, match="the factory was stopped during the wait"):
        pods.wait_until("default/a", lambda _: factory.stop())


def test_wait_until_rejects_invalid_arguments(pods):
    """When a caller waits for a pod with `informer.wait_until("namespace/name", predicate)`, omitting the namespace
    should raise ValueError, and an async or non-callable predicate should raise TypeError.
    """
    with pytest.raises(ValueError, match="namespace/name"):
        pods.wait_until("a", bool)
    for predicate in (asyncio.sleep, True):
        with pytest.raises(TypeError, match="the predicate must be a"):
            pods.wait_until("default/a", predicate)


# ---------------------------------------------------------------------- remove_informer


def test_remove_informer_stops_only_that_informer(server, factory, pods):
    """When `remove_informer` is called, it should end that informer's watch, handler threads and `changes()` iterators.
    The factory's other informers should keep running.
    """
    other, threads = factory.informer(PODS, namespace="default"), Calls()
    other.wait_for_sync()
    pods.add_handler(on_add=lambda _: threads.put(threading.current_thread()))
    thread = threads.next()
    with pods.changes() as changes:
        factory.remove_informer(pods)
        assert list(changes) == []
    assert thread not in threading.enumerate()
    assert (factory.informers, pods.stopped(), pods.health.state) == ([other], None, "stopped")
    with pytest.raises(NotFollowedError):
        pods.lister.list()
    for call in (pods.relist, pods.wait_for_sync, lambda: pods.wait_until("default/a", bool)):
        with pytest.raises(InformerError):
            call()
    touch_and_wait(server, other, [1])
    eventually(lambda: server.open_watches() == 1)
    again = factory.informer(PODS)
    factory.remove_informer(pods)
    again.wait_for_sync()
    assert factory.informers == [other, again]


def test_remove_informer_waits_for_a_running_handler(factory, pods):
    """When an informer is removed from its InformerFactory while an event handler is running, the removal should wait
    for the handler to return. The handler should get no further events.
    """
    calls, release = Calls(), threading.Event()

    def on_add(obj):
        calls.put(obj.name)
        release.wait(SECONDS)
        calls.put(len(pods.lister))

    pods.add_handler(on_add=on_add)
    assert calls.next() == "a"
    with ThreadPoolExecutor(1) as pool:
        removal = pool.submit(factory.remove_informer, pods)
        eventually(lambda: not pods._twin._runtime.registrations)
        assert not removal.done()
        release.set()
        removal.result()
    assert (calls.next(), calls.empty()) == (2, True)


def test_concurrent_removals_both_wait_for_the_handler(factory, pods):
    """When two threads call `remove_informer` while a handler is running, both should wait for the handler to return."""
    calls, release = Calls(), threading.Event()
    registration = pods.add_handler(on_add=lambda obj: calls.put(obj.name) or release.wait(SECONDS))
    assert calls.next() == "a"
    waits, remove = Calls(), type(registration._handler).remove
    with pytest.MonkeyPatch.context() as patch, ThreadPoolExecutor(2) as pool:
        patch.setattr(type(registration._handler), "remove", lambda handler: waits.put(handler) or remove(handler))
        removals = []
        for _ in range(2):
            removals.append(pool.submit(factory.remove_informer, pods))
            assert waits.next() is registration._handler
        assert (factory.informers, [removal.done() for removal in removals]) == ([pods], [False, False])
        release.set()
    assert ([removal.result() for removal in removals], factory.informers) == ([None, None], [])


def test_remove_informer_times_out_and_names_the_handler(factory, pods, monkeypatch, caplog):
    """When an event handler hangs, `remove_informer` should stop waiting after a timeout, log the handler's name and
    remove the informer anyway.
    """
    threads, release = Calls(), threading.Event()
    pods.add_handler(on_add=lambda _: threads.put(threading.current_thread()) or release.wait(SECONDS), name="router")
    thread = threads.next()
    monkeypatch.setattr("informer.blocking._shared_informer.STOP_SECONDS", 0.01)
    factory.remove_informer(pods)
    assert caplog.messages == ["handler router is still running, and remove_informer() no longer waits for it"]
    assert factory.informers == []
    release.set()
    thread.join(SECONDS)


def test_mutual_informer_removal_does_not_deadlock(factory, pods, caplog):
    """When the handlers of two informers each remove the other informer, both removals should finish without timing
    out.
    """
    other, together, threads = factory.informer(PODS, namespace="default"), threading.Barrier(2), Calls()

    def remove(informer):
        together.wait(SECONDS)
        factory.remove_informer(informer)
        threads.put(threading.current_thread())

    pods.add_handler(on_add=lambda obj: obj.name == "a" and remove(other))
    other.add_handler(on_add=lambda obj: obj.name == "a" and remove(pods))
    for _ in range(2):
        threads.next().join(SECONDS)
    assert (factory.informers, caplog.messages) == ([], [])


def test_factory_cannot_remove_another_factorys_informer(client, factory, pods):
    """When an InformerFactory is asked to remove an informer that belongs to another factory, it should raise
    ValueError and leave that informer's handlers in place.
    """
    registration = pods.add_handler(on_add=lambda _: None)
    with pytest.raises(TypeError, match="not Resource"):
        factory.remove_informer(PODS)
    with blocking.InformerFactory(client) as other, pytest.raises(ValueError, match="does not belong"):
        other.remove_informer(pods)
    registration.wait_for_sync()
    assert len(pods._twin._runtime.registrations) == 1


def test_wait_until_rejects_a_coroutine_as_the_result(pods):
    """When a lambda passes the object to an async function, `wait_until` should raise TypeError instead of succeeding."""
    with pytest.raises(TypeError, match="returned a coroutine"):
        pods.wait_until("default/a", lambda obj: asyncio.sleep(0, obj), timeout=SECONDS)
