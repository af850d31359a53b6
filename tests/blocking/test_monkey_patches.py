"""Blocking programs in a process that gevent or nest_asyncio has patched. Each runs in a child, beside the fake server."""

import json
import shlex
import sys

import pytest

from tests.blocking.support import program
from tests.kubeconfigs import Plugin, write

pytestmark = pytest.mark.long

# A loop that misses a thread's result sleeps until its next timer. This program postpones the timers by a day, so such
# a loop hangs, however fast the machine is. Python 3.11 always wakes the loop, so only newer ones can fail this way.
UNDER_GEVENT = """
    import gevent.monkey
    gevent.monkey.patch_all()

    import asyncio, sys, time
    from informer import blocking
    from informer.resources import PODS

    class Loop(asyncio.SelectorEventLoop):
        pass

    class Policy(asyncio.DefaultEventLoopPolicy):
        new_event_loop = Loop

    if sys.argv[2] == "own loop":
        asyncio.set_event_loop_policy(Policy())

    call_at = asyncio.BaseEventLoop.call_at
    asyncio.BaseEventLoop.call_at = lambda loop, when, *args, **kwargs: call_at(
        loop, when if when < loop.time() + 0.1 else when + 86400, *args, **kwargs
    )

    def on_add(pod):
        time.sleep(0.05)  # lets the loop go to sleep
        print(pod.name)

    with blocking.connect(sys.argv[1]) as client, blocking.InformerFactory(client) as factory:
        factory.informer(PODS).add_handler(on_add=on_add).wait_for_sync()
"""


@pytest.mark.parametrize("case", ["exec plugin", "host name", "own loop"])
def test_loop_wakes_for_the_result_of_a_greenlet(server, tmp_path, case):
    """When gevent has patched the process, it should continue as soon as an exec plugin, a DNS lookup or a handler has
    finished, also on the loop of the program's own policy.
    """
    pytest.importorskip("gevent")
    server.tokens = {"s3cret"}
    user = Plugin(tmp_path / "plugin", token="s3cret").user if case == "exec plugin" else {"token": "s3cret"}
    url = server.url.replace("127.0.0.1", "localhost") if case == "host name" else server.url
    with program(UNDER_GEVENT, write(tmp_path / "config", url, me=user), case) as process:
        assert sorted(process.stdout.read().split()) == ["a", "b"]


@pytest.mark.xfail(sys.version_info >= (3, 14), reason="nest_asyncio breaks asyncio.timeout", run=False)
def test_gcp_provider_works_with_nest_asyncio_and_uvloop(server, tmp_path):
    """When the process has applied nest_asyncio and has uvloop's policy, it should get the `gcp` provider's token."""
    pytest.importorskip("nest_asyncio")
    pytest.importorskip("uvloop")
    source = """
        import asyncio, sys, nest_asyncio, uvloop
        from informer import blocking
        from informer.resources import PODS

        nest_asyncio.apply()
        asyncio.get_event_loop().close()
        asyncio.set_event_loop_policy(uvloop.EventLoopPolicy())
        with blocking.connect(sys.argv[1]) as client:
            print(blocking.wait_for(client, PODS, "a", bool, namespace="default", timeout=None).name)
    """
    server.tokens = {"s3cret"}
    output = json.dumps({"credential": {"access_token": "s3cret", "token_expiry": "2200-01-01T00:00:00Z"}})
    provider = {"name": "gcp", "config": {"cmd-path": "echo", "cmd-args": shlex.quote(output)}}
    with program(source, write(tmp_path / "config", server.url, me={"auth-provider": provider})) as process:
        assert process.stdout.read() == "a\n"
