"""Which event loop a connection's thread runs if the process has set an event loop policy, above all uvloop's."""

import asyncio
import json
import shlex
import sys

import pytest

from informer import blocking
from informer.resources import PODS
from informer.testing import FakeApiServer, match
from tests.blocking.support import open_client, pod, program
from tests.kubeconfigs import write
from tests.processes import SECONDS

uvloop = pytest.importorskip("uvloop")

pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning")  # policies are deprecated


@pytest.fixture
def policy():
    before = asyncio.get_event_loop_policy()
    asyncio.set_event_loop_policy(uvloop.EventLoopPolicy())
    yield asyncio.get_event_loop_policy()
    asyncio.set_event_loop_policy(before)


def in_thread_of(client, function):
    """Sync an informer, and return what a function returns in the informer's thread."""
    results = []
    with blocking.InformerFactory(client) as factory:
        factory.informer(PODS, decode=lambda pod: results.append(function()) or pod).wait_for_sync()
    return results[0]


@pytest.mark.parametrize("kind", ["connection", "official"])
def test_thread_does_not_run_uvloop(kubeconfig, policy, kind):
    """When the process has uvloop's policy, it should run asyncio's loop in its own thread, and keep that policy."""
    with open_client(kind, kubeconfig) as client:
        assert type(in_thread_of(client, asyncio.get_running_loop)) is asyncio.SelectorEventLoop
    assert asyncio.get_event_loop_policy() is policy


def test_replaced_loop_is_closed(kubeconfig, policy):
    """When the policy's loop is not used, it should be closed, so that no connection leaks its file descriptors."""
    unused = uvloop.new_event_loop()
    policy.new_event_loop = lambda: unused
    with blocking.connect(kubeconfig):
        assert unused.is_closed()


def test_subclass_of_an_asyncio_loop_is_honoured(kubeconfig, policy):
    """When the policy returns a subclass of asyncio's loop, it should run that loop, and register it with the policy."""

    class Loop(asyncio.SelectorEventLoop):
        pass

    policy.new_event_loop = Loop
    with blocking.connect(kubeconfig) as client:
        loop = in_thread_of(client, asyncio.get_running_loop)
        assert type(loop) is Loop
        assert in_thread_of(client, policy.get_event_loop) is loop


def test_closed_loop_does_not_stay_registered(kubeconfig, policy):
    """When all threads share the policy's current loop, as under gevent, it should not leave its closed loop there."""
    registered = []
    policy.set_event_loop = registered.append
    with blocking.connect(kubeconfig) as client:
        loop = in_thread_of(client, asyncio.get_running_loop)
    assert registered == [loop, None]


def test_gcp_provider_can_run_its_command(server, policy, tmp_path):
    """When the process has uvloop's policy, it should still get a token from the `gcp` auth provider's subprocess."""
    server.tokens = {"s3cret"}
    output = json.dumps({"credential": {"access_token": "s3cret", "token_expiry": "2200-01-01T00:00:00Z"}})
    provider = {"name": "gcp", "config": {"cmd-path": "echo", "cmd-args": shlex.quote(output)}}
    with blocking.connect(write(tmp_path / "config", server.url, me={"auth-provider": provider})) as client:
        assert blocking.wait_for(client, PODS, "a", bool, namespace="default", timeout=SECONDS).name == "a"


def test_fault_of_the_fake_server_can_run_a_command(policy, tmp_path):
    """When the process has uvloop's policy, it should let a fault in the fake server's thread start a subprocess."""
    codes = []

    async def fault(_exchange, proceed):
        process = await asyncio.create_subprocess_exec(sys.executable, "-c", "")
        codes.append(await process.wait())
        await proceed()

    with FakeApiServer([PODS]) as server, blocking.connect(server.kubeconfig(tmp_path / "config")) as client:
        server.create(PODS, pod("a"))
        server.faults.add(match(resource=PODS), fault)
        blocking.wait_for(client, PODS, "a", bool, namespace="default", timeout=SECONDS)
    assert codes == [0]


@pytest.mark.long
def test_forked_child_exits_after_a_dns_lookup(server, tmp_path):
    """When a process with uvloop's policy has resolved the server's name, its forked child should exit without a crash."""
    source = """
        import asyncio, os, sys, uvloop
        from informer import blocking
        from informer.resources import PODS

        asyncio.set_event_loop_policy(uvloop.EventLoopPolicy())
        with blocking.connect(sys.argv[1]) as client, blocking.InformerFactory(client) as factory:
            factory.informer(PODS).wait_for_sync()
            if os.fork() == 0:
                sys.exit()
            print(os.waitstatus_to_exitcode(os.wait()[1]))
    """
    with program(source, write(tmp_path / "config", server.url.replace("127.0.0.1", "localhost"))) as process:
        assert process.stdout.read() == "0\n"
