"""What needs a process of its own: forks, the end of the main thread, and the cost of the import."""

import signal

import pytest

from informer.resources import PODS
from tests.blocking.support import eventually, pod, program

pytestmark = pytest.mark.long

START = """
import os, sys, threading
from informer import InformerError, blocking
from informer.resources import PODS

if sys.argv[2] == "connection":
    client = blocking.connect(sys.argv[1])
else:
    from kubernetes import config
    client = config.new_client_from_config(sys.argv[1])
factory = blocking.InformerFactory(client)
factory.start()
pods = factory.informer(PODS)
factory.wait_for_sync()

def wait_for_pod_c():
    with pods.changes() as changes:
        print("waiting")
        print(next(change.object.name for change in changes if change.object.name == "c"))
"""


@pytest.fixture(params=["connection", "official"])
def arguments(request, kubeconfig):
    if request.param == "official":
        pytest.importorskip("kubernetes")
    return kubeconfig, request.param


def test_forked_child_fails_without_affecting_the_parent(server, arguments):
    """When a forked child uses an inherited informer, it should get an error that explains the fork. Stopping the
    factory and exiting in the child should not affect the parent.
    """
    source = """
registration = pods.add_handler(on_add=lambda _: None)
lister = pods.lister
if os.fork() == 0:
    print(pods.health.state, pods.health.last_error)
    for call in (lister.list, factory.wait_for_sync, pods.changes().__enter__):
        try:
            call()
        except InformerError as error:
            print(error)
    registration.remove()
    factory.stop()
    client.close()
    del client, factory, pods, lister, registration, call
    import gc
    gc.collect()
    sys.exit(0)
assert os.wait()[1] == 0
wait_for_pod_c()
"""
    with program(START + source, *arguments) as process:
        lines = [process.stdout.readline() for _ in range(4)]
        assert lines[0].startswith("stopped ")
        assert all("was forked" in line and "start a factory in each child" in line for line in lines)
        assert process.stdout.readline() == "waiting\n"
        server.create(PODS, pod("c"))
        assert process.stdout.readline() == "c\n"
    assert len(server._open_watches()) == 1


def test_requests_continue_after_the_main_thread_returns(server, arguments):
    """When a program's main thread has ended and a worker thread still runs, informers should still list and watch."""
    source = """
def work():
    threading.main_thread().join()
    wait_for_pod_c()
    with blocking.InformerFactory(client) as second:
        second.informer(PODS).wait_for_sync()
    print("synced")

threading.Thread(target=work).start()
"""
    with program(START + source, *arguments) as process:
        assert process.stdout.readline() == "waiting\n"
        eventually(server.open_watches)
        server.expire_watches()
        server.create(PODS, pod("c"))
        assert process.stdout.read() == "c\nsynced\n"


def test_process_exits_despite_a_hanging_handler(arguments):
    """When a program reaches its end while an informer's event handler is blocked forever, the process should still
    exit cleanly.
    """
    source = """
began = threading.Event()
pods.add_handler(on_add=lambda _: began.set() or threading.Event().wait())
began.wait()
print("kubernetes_asyncio" in sys.modules)

class Service:
    def __del__(self, stop=factory.stop):
        stop()

service = Service()
"""
    with program(START + source, *arguments) as process:
        assert process.stdout.read() == "False\n"


def test_ctrl_c_in_the_block_ends_all_threads(arguments):
    """When Ctrl-C arrives inside `with InformerFactory(...)`, the factory should stop and leave only the main thread."""
    source = """
factory.stop()
try:
    with client, blocking.InformerFactory(client) as factory:
        pods = factory.informer(PODS)
        pods.add_handler(on_add=lambda _: None)
        wait_for_pod_c()
except KeyboardInterrupt:
    print(threading.active_count())
"""
    with program(START + source, *arguments) as process:
        assert process.stdout.readline() == "waiting\n"
        process.send_signal(signal.SIGINT)
        assert process.stdout.read() == "1\n"


def test_stop_works_from_atexit(arguments):
    """When `factory.stop` runs as an atexit hook, it should still stop the informers and wait for their threads."""
    source = """
import atexit
atexit.register(lambda: print(pods.health.state, threading.active_count()))
atexit.register(client.close)
atexit.register(factory.stop)
"""
    with program(START + source, *arguments) as process:
        assert process.stdout.read() == "stopped 1\n"


def test_exit_waits_for_a_decoding_thread(kubeconfig):
    """When a program ends while an informer's `decode=` function is running, the informer's background thread should
    finish before the interpreter shuts down.
    """
    source = """
import atexit, sys, threading, time
atexit.register(lambda: print(threading.active_count()))  # the first to be registered runs last
from informer import blocking
from informer.resources import PODS

decoding = threading.Event()
factory = blocking.InformerFactory(blocking.connect(sys.argv[1]))
factory.start()
factory.informer(PODS, decode=lambda pod: decoding.set() or time.sleep(0.1) or pod)
decoding.wait()
"""
    with program(source, kubeconfig) as process:
        assert process.stdout.read() == "1\n"


def test_requests_import_nothing_in_the_background(server, arguments):
    """When a started factory sends its first requests, its thread should import no module. A child that is forked at
    that moment would inherit the module's import lock, and never sync.
    """
    source = """
import logging, time
from informer import Resource, checks

logging.basicConfig(filename=os.devnull)

class Reporter:
    def find_spec(self, name, *_):
        if threading.current_thread() is not threading.main_thread():
            print("imported", name)

check = checks.duration("metadata.name")
sys.meta_path.insert(0, Reporter())
factory.informer(PODS).add_handler(on_add=lambda _: None)
factory.informer(PODS, namespace="shop", checks=[check])
factory.wait_for_sync()
for missing in (Resource("", "v1", "podz"), Resource("app", "v1", "deployments")):
    informer = factory.informer(missing)
    while not informer.health.last_error:
        time.sleep(0.01)
print("done")
"""
    with program(START.partition("pods = ")[0] + source, *arguments) as process:
        assert process.stdout.read() == "done\n"


def test_child_that_is_forked_during_the_first_request_syncs(server, kubeconfig):
    """When a process forks while its factory's thread sends the first request, a factory in the child should sync."""
    source = """
import os, sys, threading
from informer import blocking
from informer.resources import PODS

parent, may_fork, has_forked = os.getpid(), threading.Event(), threading.Event()

def pause_in_a_module(event, _arguments):
    if event == "exec" and os.getpid() == parent and threading.current_thread() is not threading.main_thread():
        may_fork.set()
        has_forked.wait()

factory = blocking.InformerFactory(blocking.connect(sys.argv[1]))
factory.start()
sys.addaudithook(pause_in_a_module)
threading.Thread(target=lambda: (factory.informer(PODS).wait_for_sync(), may_fork.set())).start()
may_fork.wait()
if os.fork() == 0:
    import signal
    signal.alarm(30)
    with blocking.InformerFactory(blocking.connect(sys.argv[1])) as own:
        own.informer(PODS).wait_for_sync()
    print("synced")
    os._exit(0)
has_forked.set()
os.wait()
"""
    with program(source, kubeconfig) as process:
        assert process.stdout.read() == "synced\n"
