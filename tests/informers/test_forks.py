"""An asyncio informer in a forked child."""

import pytest

from tests.blocking.support import program

pytestmark = pytest.mark.long

START = """
import asyncio, os
from informer import SharedInformer
from informer.resources import PODS
from informer.testing import FakeListerWatcher

fake = FakeListerWatcher(PODS)
fake.create("a")
pods = SharedInformer(fake)

async def start():
    await pods.start()
    await pods.wait_for_sync()

def report():
    print(pods.health.state, len(pods.lister), pods.health.last_error)
"""
STOPPED_IN_CHILD = (
    "stopped 1 this process was forked after the informer had started, and the informer runs only in the parent process"
)


def test_forked_child_reports_stopped_and_serves_reads():
    """When a process forks while an informer is running, the child's copy of the informer should report `stopped` and
    keep its cache readable. The parent's informer should stay `live`.
    """
    source = """
async def main():
    await start()
    if os.fork() == 0:
        report()
        os._exit(0)
    os.wait()
    report()
    await pods.stop()

asyncio.run(main())
"""
    with program(START + source) as process:
        assert process.stdout.read().splitlines() == [STOPPED_IN_CHILD, "live 1 None"]


def test_informer_is_live_once_the_child_resumes_the_loop():
    """When a process starts an informer, pauses its event loop and forks, the informer should work again in the child
    as soon as the child resumes the loop.
    """
    source = """
async def work():
    fake.create("b")
    await pods.wait_until("default/b", bool)
    report()

loop = asyncio.new_event_loop()
loop.run_until_complete(start())
if os.fork() == 0:
    report()
    loop.run_until_complete(work())
    report()  # between two runs of the loop
else:
    os.wait()
os._exit(0)
"""
    with program(START + source) as process:
        assert process.stdout.read().splitlines() == [STOPPED_IN_CHILD, "live 2 None", "live 2 None"]
