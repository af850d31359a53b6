"""The blocking factory: its informers, its start and its stop."""

import signal
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from attrs import frozen
from prometheus_client import CollectorRegistry

import informer
from informer import ConfigError, InformerError, InformerOptions, Metadata, NotSyncedError, SyncError, blocking, checks
from informer.resources import PODS
from informer.testing import faults
from tests.blocking.support import Calls, eventually, no_thread_left, open_client, pod, touch, wait_for_ctrl_c
from tests.processes import SECONDS, interruptible


@frozen
class Pod:
    metadata: Metadata


def test_asking_twice_for_a_resource_returns_the_same_informer(factory, pods):
    """When `factory.informer(PODS)` is called a second time, it should return the existing, synced informer instead of
    creating another.
    """
    assert factory.informer(PODS) is pods
    assert factory.informers == [pods]
    assert type(pods.lister) is informer.Lister
    assert informer.readiness(*factory.informers) == (200, "pods.v1: live, synced\n")


def test_arguments_are_forwarded(factory, monkeypatch):
    """When the blocking `factory.informer()` is called, it should pass every argument to the asyncio factory that it
    wraps.
    """
    names = informer.InformerFactory.informer.__kwdefaults__

    def report(_self, _resource, **arguments):
        raise LookupError(arguments)

    monkeypatch.setattr(informer.InformerFactory, "informer", report)
    with pytest.raises(LookupError) as raised:
        factory.informer(PODS, **{name: name for name in names})
    assert raised.value.args == ({name: name for name in names},)


def test_invalid_object_is_quarantined_and_the_rest_are_cached(server, client):
    """When an informer validates `spec.timeout` as a duration and one pod has "5" there, reading that pod should raise
    QuarantinedError. The valid pods should still be cached and counted in the `informer_objects` metric.
    """
    server.create(PODS, pod("bad", timeout="5"))
    registry, quarantined = CollectorRegistry(), Calls()
    with blocking.InformerFactory(client, options=InformerOptions(registry=registry)) as factory:
        pods = factory.informer(PODS, model=Pod, checks=[checks.duration("spec.timeout")])
        pods.add_handler(on_quarantined=lambda _, entry: quarantined.put(entry.key))
        assert quarantined.next() == "default/bad"
        assert type(pods.lister["default/a"]) is Pod
        with pytest.raises(informer.QuarantinedError):
            pods.lister["default/bad"]
        assert registry.get_sample_value("informer_objects", {"resource": "pods.v1", "informer": ""}) == 2


def test_forbidden_list_raises_instead_of_reading_as_empty(server, factory):
    """When the LIST request gets a 403, `wait_for_sync` and `lister.list` should raise instead of showing an empty
    cache.
    """
    server.forbid(PODS)
    pods = factory.informer(PODS)
    eventually(lambda: pods.health.state == "failing")
    for waiter in (factory, pods):
        with pytest.raises(SyncError, match="403"):
            waiter.wait_for_sync(timeout=0.01)
    with pytest.raises(NotSyncedError, match=r"; call wait_for_sync\(\)"):
        pods.lister.list()


def test_reads_raise_where_objects_only_look_absent(server, factory):
    """When a read is outside the watched namespace, or needs a complete cache while watching is forbidden, it should raise."""
    server.forbid(PODS, "watch")
    pods = factory.informer(PODS, namespace="shop")
    eventually(lambda: pods.health.synced and pods.health.state == "failing")
    with pytest.raises(informer.NotFollowedError):
        pods.lister.get("bank/web", None)
    with pytest.raises(informer.IncompleteError, match="403"):
        pods.lister.list(require_complete=True)


@pytest.mark.parametrize("of_factory", [True, False])
def test_wait_for_sync_raises_when_the_factory_is_stopped(server, factory, monkeypatch, of_factory):
    """When the factory is stopped during `wait_for_sync`, the SyncError should say that the factory was stopped."""
    waiting, for_sync = threading.Event(), informer._informers.waiting.for_sync
    monkeypatch.setattr("informer._informers.waiting.for_sync", lambda *given: waiting.set() or for_sync(*given))
    server.faults.add(lambda _: True, faults.Delay(10 * SECONDS), times=None)
    pods = factory.informer(PODS)
    with ThreadPoolExecutor(1) as pool:
        wait = pool.submit((factory if of_factory else pods).wait_for_sync, timeout=SECONDS)
        assert waiting.wait(SECONDS)
        factory.stop()
        with pytest.raises(SyncError, match=r"^the factory was stopped during the wait: pods\.v1 is not synced"):
            wait.result()


@pytest.mark.long
def test_on_unhealthy_may_block(server, client):
    """When a failing informer triggers the `on_unhealthy` callback, the callback should be able to call the factory's
    blocking methods, because it runs outside the event loop's thread.
    """
    server.forbid(PODS)
    calls = Calls()
    options = InformerOptions(on_unhealthy=lambda _: calls.put(factory.informer(PODS)), unhealthy_after=1)
    with blocking.InformerFactory(client, options=options) as factory:
        assert factory.informer(PODS) is calls.next()


# ---------------------------------------------------------------------- start


def test_unstarted_factory_has_no_thread_and_rejects_calls(client):
    """When a factory has not been started, it should have no thread, `informer` and `wait_for_sync` should raise
    RuntimeError, and `stop` should be a no-op.
    """
    with no_thread_left():
        factory = blocking.InformerFactory(client)
    for call in (lambda: factory.informer(PODS), factory.wait_for_sync):
        with pytest.raises(RuntimeError, match="the factory has not been started"):
            call()
    factory.stop()
    with factory:
        factory.informer(PODS).wait_for_sync()
        with pytest.raises(RuntimeError, match="already started and cannot be reused"):
            factory.start()


@pytest.mark.parametrize("wrong", [None, "kubeconfig", object()])
def test_wrong_client_type_is_rejected(wrong):
    """When `InformerFactory` gets None or a string as its client, it should raise TypeError instead of using the
    default kubeconfig.
    """
    with pytest.raises(TypeError, match=r"blocking\.connect\(\)"):
        blocking.InformerFactory(wrong)


def test_failed_connect_leaves_no_thread(tmp_path):
    """When `connect` finds no kubeconfig, it should raise ConfigError and leave no thread."""
    with no_thread_left(), pytest.raises(ConfigError):
        blocking.connect(tmp_path / "missing")


def test_failed_start_leaves_no_thread(tmp_path):
    """When the CA certificate file is missing, `factory.start()` should raise ConfigError and leave no thread running."""
    official = pytest.importorskip("kubernetes.client")
    settings = official.Configuration(host="https://127.0.0.1:1", ssl_ca_cert=str(tmp_path / "missing"))
    factory = blocking.InformerFactory(official.ApiClient(settings))
    with no_thread_left(), pytest.raises(ConfigError):
        factory.start()
    factory.stop()


def test_stop_during_the_start_takes_effect(client, monkeypatch):
    """When `InformerFactory.stop()` is called while `start()` is still running, as a signal handler might do, the
    factory should end up stopped and leave no thread behind.
    """
    factory, start = blocking.InformerFactory(client), informer.InformerFactory.start

    async def interrupted(self):
        factory.stop()
        await start(self)

    monkeypatch.setattr(informer.InformerFactory, "start", interrupted)
    with no_thread_left():
        factory.start()
    with pytest.raises(InformerError, match="was stopped"):
        factory.informer(PODS)


# ---------------------------------------------------------------------- stop

READS = [
    lambda lister: lister.get("a", None, namespace="default"),
    lambda lister: lister["default/a"],
    lambda lister: "default/a" in lister,
    lambda lister: lister.list(),
    lambda lister: lister.withheld(),
    lambda lister: lister.items(),
    lambda lister: lister.by_index("all", "x"),
    lambda lister: lister.index_values("all"),
    len,
    iter,
]


@pytest.mark.quick_cases(2)
@pytest.mark.parametrize("arguments", [{}, {"model": Pod}, {"namespace": ["default"]}], ids=str)
def test_reads_raise_after_the_stop(server, factory, arguments):
    """When the factory has stopped, every read from its listers and indexes should raise "the factory was stopped"
    instead of returning stale objects.
    """
    pods = factory.informer(PODS, **arguments)
    lister, index = pods.lister, pods.add_index("all", lambda _: ["x"])
    factory.wait_for_sync()
    assert len(index["x"]) == 2
    factory.stop()
    for read in READS:
        with pytest.raises(InformerError, match=r"pods\.v1 no longer updates: the factory was stopped"):
            read(lister)
    for call in (lambda: index["x"], lambda: pods.add_handler(on_add=print), pods.changes().__enter__):
        with pytest.raises(InformerError, match="the factory was stopped"):
            call()
    assert (pods.health.state, lister.synced, lister.complete) == ("stopped", False, False)
    assert informer.readiness(pods)[0] == informer.liveness(pods)[0] == 503
    eventually(lambda: not server.open_watches())


def test_stop_waits_for_the_running_call(factory, pods):
    """When `stop()` is called while a handler is running, it should wait for the handler, keep the lister readable
    until then, and deliver no further events.
    """
    calls = Calls()

    def on_add(obj):
        calls.put(obj.name)
        assert ended.wait(SECONDS)
        calls.put(len(pods.lister))

    ended = threading.Event()
    pods.add_handler(on_add=on_add)
    assert calls.next() == "a"
    with ThreadPoolExecutor() as pool:
        stopping = pool.submit(factory.stop, timeout=None)
        eventually(lambda: not pods._twin._runtime.registrations)
        assert not stopping.done()
        ended.set()
    assert calls.next() == 2
    assert calls.empty()


def test_stop_times_out_and_names_a_blocked_handler(factory, pods, caplog):
    """When an event handler is blocked on a lock that the caller of `factory.stop()` holds, `stop()` should return
    after its timeout and log the handler's name.
    """
    threads, lock = Calls(), threading.Lock()

    def on_add(_):
        threads.put(threading.current_thread())
        with lock:
            pass

    with lock:
        pods.add_handler(on_add=on_add, name="router")
        thread = threads.next()
        factory.stop(timeout=0.01)
        factory.stop(timeout=None)
    thread.join(SECONDS)
    assert caplog.messages == ["handler router is still running, and stop() no longer waits for it"]
    assert threads.empty()


@pytest.mark.parametrize("count", [1, 3])
def test_concurrent_stops_from_handlers_return(factory, pods, count, caplog):
    """When several event handlers call `factory.stop()` at once, every call should return without a deadlock."""
    together, returned = threading.Barrier(count + 1), Calls()

    def on_add(obj):
        together.wait(SECONDS)
        factory.stop(timeout=None)
        returned.put(obj.name)

    for _ in range(count):
        pods.add_handler(on_add=on_add)
    together.wait(SECONDS)
    assert [returned.next() for _ in range(count)] == ["a"] * count
    assert pods.health.state == "stopped"
    assert caplog.messages == []


@pytest.fixture
def on_signal():
    """Installs a handler for SIGUSR1, and returns a function that sends the signal to the main thread."""
    before = signal.getsignal(signal.SIGUSR1)

    def install(handler):
        signal.signal(signal.SIGUSR1, lambda *_: handler())
        return lambda *_: signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)

    yield install
    signal.signal(signal.SIGUSR1, before)


def test_stop_from_a_signal_handler_ends_the_iteration(factory, pods, on_signal):
    """When a signal handler calls `factory.stop()` while the main thread loops over `changes()`, that loop should end."""
    send = on_signal(factory.stop)
    with pods.changes() as changes:
        assert [next(changes).object.name for _ in range(2)] == ["a", "b"]
        pods.add_handler(on_add=lambda obj: obj.name == "b" and send())
        assert list(changes) == []
    assert pods.health.state == "stopped"


def test_stop_is_reentrant_from_a_signal_handler(factory, pods, on_signal):
    """When a signal handler calls `factory.stop()` while the main thread is inside `stop()`, both calls should return."""
    began, signalled = threading.Event(), threading.Event()
    send = on_signal(lambda: (signalled.set(), factory.stop()))

    def on_add(_):
        began.set()
        eventually(lambda: not pods._twin._runtime.registrations)
        send()
        assert signalled.wait(SECONDS)

    pods.add_handler(on_add=on_add)
    assert began.wait(SECONDS)
    factory.stop()
    assert signalled.is_set()


@pytest.mark.long
def test_stop_returns_while_the_loop_is_blocked(factory, monkeypatch):
    """When user code blocks the factory's background event loop, `factory.stop()` should still return."""
    threads, release = Calls(), threading.Event()
    factory.informer(PODS, decode=lambda _: threads.put(threading.current_thread()) or release.wait(SECONDS))
    thread = threads.next()
    with monkeypatch.context() as patch:
        patch.setattr("informer.blocking._lifetime.CLEANUP_SECONDS", 0.01)
        patch.setattr("informer._core.concurrency.loop_thread.CLEANUP_SECONDS", 0.01)
        factory.stop()
    assert thread.is_alive()
    release.set()


def test_ctrl_c_during_a_wait_leaves_the_factory_running(server, factory, pods, monkeypatch):
    """When the user presses Ctrl-C during `InformerFactory.wait_for_sync()`, that call should raise KeyboardInterrupt
    and the factory's informers should keep receiving events.
    """
    monkeypatch.setattr(informer.InformerFactory, "wait_for_sync", wait_for_ctrl_c)
    with interruptible(), pytest.raises(KeyboardInterrupt):
        factory.wait_for_sync()
    server.create(PODS, pod("c"))
    eventually(lambda: "default/c" in pods.lister)


def test_stop_from_the_loop_is_rejected(factory, pods, caplog):
    """When an index function, which runs on the factory's event loop, calls `factory.stop()`, the call should fail with
    an explanation instead of deadlocking.
    """
    pods.add_index("wrong", lambda _: factory.stop())
    assert "cannot be used from its own thread" in caplog.text
    assert pods.health.state == "live"


def test_unexpected_exception_is_logged_and_raised(server, client, monkeypatch, caplog):
    """When an informer crashes inside a `with InformerFactory(...)` block, the exception should be logged, and raised
    when the block exits. Reading the crashed informer's cache should fail instead of returning stale data.
    """

    def bug(*_):
        raise AttributeError("a bug")

    factory = blocking.InformerFactory(client).__enter__()
    pods = factory.informer(PODS)
    with pods.changes() as changes:
        assert [next(changes).object.name for _ in range(2)] == ["a", "b"]
        monkeypatch.setattr("informer._cache.store.Cache.apply", bug)
        touch(server, "a", 1)
        with pytest.raises(InformerError) as raised:
            next(changes)
    assert isinstance(raised.value.__cause__, AttributeError)
    eventually(lambda: f"an unexpected AttributeError at {__file__}:" in caplog.text)
    assert "a bug" not in caplog.text  # a message may quote a Secret
    assert pods.health.state == "stopped"
    with pytest.raises(InformerError, match="stopped by an unexpected AttributeError"):
        len(pods.lister)
    with pytest.raises(AttributeError, match="a bug"):
        factory.__exit__(None, None, None)


def test_stopping_one_factory_leaves_a_shared_connection_open(kubeconfig):
    """When two informer factories share a connection to the API server, stopping one factory should leave the other
    working until that connection is closed.
    """
    with open_client("connection", kubeconfig) as connection:
        first, second = blocking.InformerFactory(connection), blocking.InformerFactory(connection)
        second.start()
        with first:
            first.informer(PODS).wait_for_sync()
        pods, calls = second.informer(PODS), Calls()
        pods.add_handler(on_add=calls.put)
        assert calls.next().name == "a"
    assert pods.health.state == "stopped"
    with pytest.raises(InformerError, match="the connection cannot be used: it was closed"):
        blocking.InformerFactory(connection).start()
