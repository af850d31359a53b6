"""What an operator reports when `sys.exit()` ends its event loop. This closes nothing, so it runs in a child process."""

import asyncio
import gc
import logging
import subprocess
import sys
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

from informer.controller import Manager
from informer.testing import FakeApiServer
from informer.testing import _virtual as virtual
from tests.security.secrets import ENCODED, SECRETS
from tests.security.trackers.programs import Model, fail
from tests.security.trackers.sentry import tracking

RUNS = 30  # The loop cancels its tasks in an arbitrary order, and only some orders leave an exception behind.


async def reconcile(obj, _context):
    try:
        await asyncio.sleep(1000)
    finally:
        print("cleanup")
        fail(obj)


def exit_during_reconciles(*, tasks):
    """Run an operator that exits during two reconciles, and return where the tracker's events show a secret."""
    trackers = []

    async def operate():
        trackers.append(stack.enter_context(tracking(tasks=tasks)))
        server = await FakeApiServer([SECRETS]).__aenter__()
        for name in "ab":
            server.create(SECRETS, {"metadata": {"name": name, "namespace": "shop"}, "data": {"url": ENCODED}})
        manager = Manager("exits", api=server.api_client(), leader_election=False, port=None, handle_signals=False)
        await manager.start()
        manager.controller(manager.factory.informer(SECRETS, model=Model), reconcile, workers=2)
        await asyncio.sleep(1)
        sys.exit()

    with ExitStack() as stack:
        with suppress(SystemExit):
            virtual.run(operate())
        gc.collect()
    return trackers[0].leaks()


def main():
    logging.basicConfig()
    gc.freeze()  # makes each collection quick
    for run in range(RUNS):
        print(exit_during_reconciles(tasks=run % 2 == 0))


@pytest.mark.long
def test_bug_in_a_cleanup_at_exit_shows_no_value():
    """When a Secret's reconcile fails in its cleanup after `sys.exit()`, it should show no value in any log or event."""
    command = [sys.executable, "-c", "from tests.security.trackers.test_exit import main; main()"]
    child = subprocess.run(command, capture_output=True, text=True, check=True, cwd=Path(__file__).parents[3])
    assert "the resource is sensitive" in child.stderr
    assert ENCODED not in child.stderr
    assert child.stdout.splitlines() == ["cleanup", "cleanup", "[]"] * RUNS
