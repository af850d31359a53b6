"""Blocking programs in a process that gevent has patched. Each runs in a child, beside the fake server."""

import pytest

from tests.blocking.support import program
from tests.kubeconfigs import Plugin, write

pytestmark = pytest.mark.long

# A loop that misses a thread's result sleeps until its next timer. This program postpones the timers by a day, so such
# a loop hangs, however fast the machine is.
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
