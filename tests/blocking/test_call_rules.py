"""Each forwarded method follows the same rules for Ctrl-C, a stop, a fork, and a call from a handler or from the loop."""

import asyncio
import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from operator import attrgetter

import pytest

import informer
from informer import InformerError
from informer._informers.runtime import InformerRuntime
from informer.resources import PODS
from informer.testing import faults, match
from tests.blocking.support import Calls, eventually, pod, program, wait_for_ctrl_c
from tests.processes import SECONDS, interruptible

# The calls are source text, so that a forked program can make them too. `pods` watches the namespaces `default` and
# `spare`.
CALLS = {
    "SharedInformer.relist": "pods.relist()",
    "SharedInformer.wait_for_version": "pods.wait_for_version(version, timeout=600, namespace='default')",
    "SharedInformer.wait_until": "pods.wait_until('default/c', bool)",
    "SharedInformer.add_namespace": "pods.add_namespace('new')",
    "SharedInformer.remove_namespace": "pods.remove_namespace('spare')",
    "SharedInformer.reconnect": "pods.reconnect(silent_for=0)",
    "SharedInformer.stopped": "pods.stopped()",
    "InformerFactory.stopped": "factory.stopped()",
    "InformerFactory.remove_informer": "factory.remove_informer(pods)",
    "InformerFactory.quarantined": "factory.quarantined()",
}
WAITS = [*CALLS][:5]
WAITS_FOR_THE_STOP = ["SharedInformer.stopped", "InformerFactory.stopped"]
NEED_A_RUNNING_FACTORY = [*WAITS, "SharedInformer.reconnect", "InformerFactory.quarantined"]


@pytest.fixture
def pods(factory):
    pods = factory.informer(PODS, namespace=["default", "spare"])
    factory.wait_for_sync()
    return pods


@pytest.fixture
def call(factory, pods):
    """Returns a function that makes one of CALLS. The version that it waits for is that of the next write."""
    version = str(int(pods.lister["default/b"].resource_version) + 1)
    return lambda method: eval(CALLS[method], {"factory": factory, "pods": pods, "version": version})


@pytest.fixture
def hold(server, pods, monkeypatch):
    """Returns a function that keeps a method waiting, and calls `on_waiting` on the loop once the method has begun."""
    remove = InformerRuntime.remove_scope

    async def remove_after_the_stop(self, *arguments):
        await self.ended.wait()
        await remove(self, *arguments)

    def install(method, on_waiting):
        original = attrgetter(method)(informer)

        async def begin(*arguments, **keywords):
            asyncio.get_running_loop().call_soon(on_waiting)
            return await original(*arguments, **keywords)

        monkeypatch.setattr(f"informer.{method}", begin)
        server.faults.add(match("list"), faults.Delay(10 * SECONDS), times=None)
        if method == "SharedInformer.remove_namespace":
            monkeypatch.setattr(InformerRuntime, "remove_scope", remove_after_the_stop)

    return install


def press_ctrl_c():
    signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)


# ---------------------------------------------------------------------- Ctrl-C


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("method", [*WAITS, *WAITS_FOR_THE_STOP])
def test_ctrl_c_cancels_only_the_wait(pods, call, hold, method):
    """When the user presses Ctrl-C during a blocking call such as an informer's `relist()`, that call should raise
    KeyboardInterrupt and the informer should keep running.
    """
    hold(method, press_ctrl_c)
    with interruptible(), pytest.raises(KeyboardInterrupt):
        call(method)
    expected = ["default"] if method == "SharedInformer.remove_namespace" else ["default", "spare"]
    assert [*pods.health.namespaces] == expected
    assert pods._twin._runtime.scopes["default"].cache._waiting == {}
    assert pods._twin._runtime.scopes["default"].cache._version_waits == []
    eventually(lambda: not pods._lifetime.thread._tasks)
    assert (pods.health.synced, len(pods.lister)) == (True, 2)


def test_ctrl_c_during_reconnect_leaves_the_informer_running(pods, monkeypatch):
    """When the user presses Ctrl-C while calling `reconnect()` to reopen an informer's watch, that call should raise
    KeyboardInterrupt and the informer should keep running.
    """
    monkeypatch.setattr(informer.SharedInformer, "reconnect", lambda *_, **__: press_ctrl_c())
    with interruptible(), pytest.raises(KeyboardInterrupt):
        pods.reconnect(silent_for=0)
    pods.relist()


@pytest.fixture
def busy_handler(pods):
    """A handler of `pods` that is in a call until the test ends."""
    threads, release = Calls(), threading.Event()
    pods.add_handler(on_add=lambda _: threads.put(threading.current_thread()) or release.wait(SECONDS))
    thread = threads.next()
    yield
    release.set()
    thread.join(SECONDS)


@pytest.mark.usefixtures("busy_handler")
def test_remove_informer_completes_despite_ctrl_c(factory, pods, monkeypatch):
    """When Ctrl-C arrives while `remove_informer` waits for a running handler, the informer should still be removed."""
    monkeypatch.setattr("informer._cache.handlers.Handler.remove", wait_for_ctrl_c)
    with interruptible(), pytest.raises(KeyboardInterrupt):
        factory.remove_informer(pods)
    assert (factory.informers, pods.health.state) == ([], "stopped")


# ---------------------------------------------------------------------- stop


def outcome_of_a_stop_during(method, factory, call, hold):
    waiting = threading.Event()
    hold(method, waiting.set)
    with ThreadPoolExecutor(1) as pool:
        outcome = pool.submit(call, method)
        assert waiting.wait(SECONDS)
        factory.stop()
    return outcome


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("method", [method for method in WAITS if method != "SharedInformer.remove_namespace"])
def test_waiting_method_raises_when_the_factory_is_stopped(factory, call, hold, method):
    """When an informer's factory is stopped while a method such as `relist` or `wait_until` is blocked, that method
    should raise InformerError with "the factory was stopped during the wait".
    """
    with pytest.raises(InformerError, match=r"^the factory was stopped during the wait: "):
        outcome_of_a_stop_during(method, factory, call, hold).result()


def test_remove_namespace_succeeds_or_says_that_the_factory_was_stopped(factory, call, hold):
    """When one thread tells an informer to stop watching a namespace while another stops the InformerFactory, the
    `remove_namespace` call should either succeed or raise an error saying that the factory was stopped.
    """
    error = outcome_of_a_stop_during("SharedInformer.remove_namespace", factory, call, hold).exception()
    assert error is None or str(error).startswith("the factory was stopped during the wait: ")


@pytest.mark.parametrize("method", WAITS_FOR_THE_STOP)
def test_stopped_returns_none_after_a_stop(factory, pods, call, hold, method):
    """When a thread calls `stopped()` to wait until an informer or an InformerFactory shuts down, the call should
    return None after a normal shutdown.
    """
    assert outcome_of_a_stop_during(method, factory, call, hold).result() is None


@pytest.mark.usefixtures("busy_handler")
def test_stop_ends_the_wait_of_remove_informer(factory, pods, monkeypatch):
    """When the factory is stopped while `remove_informer` waits for a running handler, `remove_informer` should return
    normally.
    """
    monkeypatch.setattr("informer.blocking._shared_informer.wait_for_thread", lambda *_: pytest.fail("still waiting"))
    with ThreadPoolExecutor(1) as pool:
        removal = pool.submit(factory.remove_informer, pods)
        eventually(lambda: not pods._twin._runtime.registrations)
        factory.stop(timeout=0)
    assert removal.result() is None


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("method", CALLS)
def test_methods_that_need_a_running_factory_raise_after_stop(factory, call, method):
    """When an InformerFactory has been stopped, methods that need it running, such as an informer's `relist()`, should
    raise InformerError. Others, such as `remove_informer`, should return normally.
    """
    factory.stop()
    if method in NEED_A_RUNNING_FACTORY:
        with pytest.raises(InformerError, match=r"^the factory was stopped$"):
            call(method)
    else:
        assert call(method) is None


# ---------------------------------------------------------------------- other threads and processes


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("method", CALLS)
def test_methods_can_be_called_from_a_handler(server, factory, pods, call, method):
    """When an event handler calls a method of its own informer or factory, the call should return without a deadlock."""
    began, returned = threading.Event(), Calls()

    def on_add(obj):
        if obj.name == "a":
            began.set()
            call(method)
            returned.put(threading.current_thread())

    pods.add_handler(on_add=on_add)
    assert began.wait(SECONDS)
    server.create(PODS, pod("c"))
    if method in WAITS_FOR_THE_STOP:
        factory.stop(timeout=0)
    thread = returned.next()
    factory.stop()
    thread.join(SECONDS)


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("method", [method for method in CALLS if method != "InformerFactory.quarantined"])
def test_blocking_call_from_an_index_function_is_rejected(pods, call, method, caplog):
    """When an index function calls a blocking method such as `informer.relist()`, the call should fail with an
    explanation and leave the informer unchanged. Index functions run on the informer's event loop, which must not
    block.
    """
    pods.add_index("wrong", lambda _: call(method))
    assert "cannot be used from its own thread" in caplog.text
    assert (pods.health.state, [*pods.health.namespaces]) == ("live", ["default", "spare"])


@pytest.mark.long
@pytest.mark.parametrize("kind", ["connection", "official"])
def test_inherited_informer_raises_in_a_forked_child(kubeconfig, kind):
    """When a forked child calls a method such as `relist` on an inherited informer, the call should raise InformerError
    with the advice "start a factory in each child". The parent's informer should keep working.
    """
    if kind == "official":
        pytest.importorskip("kubernetes")
    source = f"""
import os, sys, threading
from informer import InformerError, blocking
from informer.resources import PODS

if sys.argv[2] == "connection":
    client = blocking.connect(sys.argv[1])
else:
    from kubernetes import config
    client = config.new_client_from_config(sys.argv[1])
with client, blocking.InformerFactory(client) as factory:
    pods, version = factory.informer(PODS, namespace=["default", "spare"]), "1"
    synced = pods.add_handler(on_add=lambda _: None)
    synced.wait_for_sync()
    release = threading.Event()
    busy = pods.add_handler(on_add=lambda _: release.wait())
    if os.fork() == 0:
        for method, call in {CALLS!r}.items():
            try:
                print(method, eval(call))
            except InformerError as error:
                print(method, "forked" if "start a factory in each child" in str(error) else error)
        print(synced.has_synced, busy.backlog, pods.backlog, pods.shard, pods.selects({pod("c")!r}))
        os._exit(0)
    assert os.wait()[1] == 0
    release.set()
    pods.relist()
    print(len(pods.lister), *pods.health.namespaces)
"""
    outcomes = dict.fromkeys(CALLS, "forked") | {"InformerFactory.remove_informer": None}
    expected = [f"{method} {outcome}" for method, outcome in outcomes.items()]
    with program(source, kubeconfig, kind) as process:
        assert process.stdout.read().splitlines() == [*expected, "False 0 0 None True", "2 default spare"]
