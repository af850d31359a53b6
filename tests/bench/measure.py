"""What a process has used: CPU seconds, instructions, resident bytes, and how long its event loop was held."""

import asyncio
import gc
import os
import re
import subprocess
import time
from collections.abc import Coroutine
from pathlib import Path
from typing import Any

from tests.bench.process import cpu, resident
from tests.hosts import HOSTS, closing_sockets

COUNTING = "INFORMER_BENCH_COUNTING"
"""The environment variable that is set in a process under callgrind."""


def peak() -> int:
    """The most bytes in memory since `forget_peak`."""
    status = Path("/proc/self/status").read_text()
    return int(status.split("VmHWM:")[1].split()[0]) * 1024


def forget_peak() -> None:
    """Let the kernel's high-water mark begin at what is resident now."""
    Path("/proc/self/clear_refs").write_text("5")


def instructions() -> int:
    """Instructions that callgrind has counted so far, without those of the kernel.

    Counting begins with the first call, since everything is several times slower from then on.
    """
    _tell_callgrind("instrumentation", "on")
    found = re.search(r"^events-1: ([0-9]+)", _tell_callgrind("status", "internal"), re.MULTILINE)
    assert found is not None, "callgrind does not say what it has counted"
    return int(found[1])


def _tell_callgrind(*command: str) -> str:
    told = ["vgdb", f"--pid={os.getpid()}", *command]
    return subprocess.run(told, capture_output=True, text=True, check=True, timeout=300).stdout


class Loop(asyncio.SelectorEventLoop):
    """The default loop, which notes the CPU time of its longest turn.

    Attributes:
        longest: CPU seconds. How late a timer comes would also count the time in which other programs had the processor.
        timed: False for events, where a system call in each turn would weigh, and the peers make none.
    """

    timed = True
    longest = 0.0
    _ended = 0.0

    def _run_once(self) -> None:
        super()._run_once()  # type: ignore[misc]  # private, and the one place where a turn can be measured
        if not self.timed:
            return
        now = time.thread_time()
        if now - self._ended > self.longest:
            self.longest = now - self._ended
        self._ended = now


class Span:
    """The costs of one part of a run, from its creation on; see `begin`."""

    def __init__(self, *, turns: bool = True) -> None:
        self._loop = asyncio.get_running_loop()
        if isinstance(self._loop, Loop):
            self._loop.longest, self._loop.timed = 0.0, turns
        self._instructions = 0
        if COUNTING in os.environ:  # to ask costs some as well, which are not the program's
            before = instructions()
            self._instructions = 2 * instructions() - before
        self._resident, self._began, self._cpu = resident(), time.perf_counter(), cpu()

    def costs(self, count: int) -> dict[str, float]:
        """What was used since, per thing that was done."""
        used, seconds, held, most = cpu() - self._cpu, time.perf_counter() - self._began, resident(), peak()
        if self._instructions:
            return {"instructions": (instructions() - self._instructions) / count}
        return {
            "cpu_us": used / count * 1e6,
            "seconds": seconds,
            "resident": (held - self._resident) / count,
            "peak": (most - self._resident) / count,
        } | ({"turn_ms": self._loop.longest * 1e3} if isinstance(self._loop, Loop) and self._loop.timed else {})


async def begin(*, turns: bool = True) -> Span:
    """Start to measure, in a turn of the loop that has done nothing else."""
    gc.collect()
    if COUNTING in os.environ:
        gc.freeze()  # or a pass over all imported modules falls into one run and not into the next
    forget_peak()
    await asyncio.sleep(0)
    return Span(turns=turns)


def run(work: Coroutine[Any, Any, dict[str, Any]], *, uvloop: bool = False) -> dict[str, Any]:
    """Run on the measuring loop, until all connections are closed as well; or on uvloop, whose turns cannot be measured."""

    async def to_the_end() -> dict[str, Any]:
        async with closing_sockets():
            return await work

    with asyncio.Runner(loop_factory=HOSTS["uvloop"] if uvloop else Loop) as runner:
        return runner.run(to_the_end())
