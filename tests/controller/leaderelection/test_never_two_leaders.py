"""Three processes whose leader blocks at random, and is cut off, stopped, terminated and killed."""

import asyncio
import itertools
import random
import signal
import sys
import time
from contextlib import AsyncExitStack, suppress
from typing import NamedTuple

import pytest

from tests import kubeconfigs
from tests.balancer import balancer
from tests.controller.leaderelection.replica import LEASE_DURATION
from tests.processes import CHILD_SECONDS, within

pytestmark = [
    pytest.mark.long,
    pytest.mark.once,
    pytest.mark.real_time,
    pytest.mark.skipif(sys.platform == "win32", reason="needs SIGSTOP"),
]

TROUBLES = ["nothing", "cut", "long cut", "stop", "long stop", "terminate", "kill"]
RESUMING_SECONDS = 1.0
"""A process that was stopped until after a takeover runs for a moment before it ends. limits.md states that limit."""


class Act(NamedTuple):
    name: str
    how: str
    at: float


class Replicas:
    """Keeps three replicas running, each behind a link of its own. Every process has a new name."""

    def __init__(self, server, folder, stack, *arguments):
        self._port = int(server.url.rpartition(":")[2])
        self._folder, self._stack, self._arguments = folder, stack, arguments
        self._journal = folder / "journal"
        self._journal.touch()
        self._processes, self._links = {}, {}
        self._resumed_at = {}

    def acts(self):
        lines = self._journal.read_text().split("\n")[:-1]
        return [Act(name, how, float(at)) for name, how, at in map(str.split, lines)]

    def acts_after_a_successor(self):
        """Return the acts of a process that come after the first act of a later leader."""
        began, late = {}, []
        for act in self.acts():
            began.setdefault(act.name, act.at)
            *_, newest = began
            resumed_at = self._resumed_at.get(act.name, 0)
            is_resuming = began[newest] < resumed_at and act.at < resumed_at + RESUMING_SECONDS
            if act.name != newest and not is_resuming:
                late.append(act)
        return late

    async def leader(self):
        """Replace the processes that have ended, and wait for the next act of a running one."""
        since = time.monotonic()
        async with asyncio.timeout(CHILD_SECONDS):
            while True:
                running = [name for name, process in self._processes.items() if process.returncode is None]
                for _ in range(3 - len(running)):
                    await self._start(f"replica-{len(self._processes)}")
                for act in self.acts()[-1:]:
                    if act.at > since and act.name in running:
                        return act.name
                await asyncio.sleep(0.1)

    async def _start(self, name):
        link = self._links[name] = await self._stack.enter_async_context(balancer(self._port))
        kubeconfig = kubeconfigs.write(self._folder / name, f"http://127.0.0.1:{link.port}")
        command = [sys.executable, "-m", "tests.controller.leaderelection.replica", kubeconfig, self._journal, name]
        process = self._processes[name] = await asyncio.create_subprocess_exec(*command, *self._arguments)
        await self._stack.enter_async_context(within(process, 2 * CHILD_SECONDS))

    async def strike(self, name, trouble, choices):
        seconds = LEASE_DURATION + choices.uniform(1, 2) if "long" in trouble else choices.uniform(0.1, 2)
        if "cut" in trouble:
            link = self._links[name]
            link.vanish(self._port)
            await asyncio.sleep(seconds)
            link.ports = [self._port]
        elif "stop" in trouble:
            self._send(name, signal.SIGSTOP)
            await asyncio.sleep(seconds)
            self._resumed_at[name] = time.monotonic()
            self._send(name, signal.SIGCONT)
        elif trouble != "nothing":
            self._send(name, signal.SIGTERM if trouble == "terminate" else signal.SIGKILL)
            await self._processes[name].wait()
        await asyncio.sleep(LEASE_DURATION + 1 if trouble == "nothing" else choices.uniform(0, 2))

    def _send(self, name, number):
        with suppress(ProcessLookupError):
            self._processes[name].send_signal(number)


@pytest.mark.parametrize("seed", range(3))
async def test_no_process_acts_after_its_successor(server, tmp_path, seed):
    """When leaders block at random, lose their connections and get signals, none should act after its successor."""
    choices = random.Random(seed)
    async with AsyncExitStack() as stack:
        replicas = Replicas(server, tmp_path, stack, str(seed))
        for trouble in choices.sample(TROUBLES, len(TROUBLES)):
            await replicas.strike(await replicas.leader(), trouble, choices)
        await replicas.leader()
    assert replicas.acts_after_a_successor() == []
    assert len([*itertools.groupby(act.name for act in replicas.acts())]) >= 4
    assert "blocking" in {act.how for act in replicas.acts()}


async def test_thread_that_only_pretends_is_caught(server, tmp_path):
    """When the thread moves the deadline without renewing the Lease, the journal should show two leaders."""
    async with AsyncExitStack() as stack, asyncio.timeout(CHILD_SECONDS):
        replicas = Replicas(server, tmp_path, stack, "0", "pretend")
        while not replicas.acts_after_a_successor():
            await replicas.leader()
    assert replicas.acts_after_a_successor()[0].how == "blocking"
