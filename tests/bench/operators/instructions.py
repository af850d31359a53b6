"""The instructions that the operator takes for an object, counted by valgrind: unlike CPU time, they do not depend on the load."""

from __future__ import annotations

import asyncio
import re
import signal
import subprocess
import tempfile
from collections.abc import Awaitable
from pathlib import Path
from typing import Any

from tests.bench.operators.scene import ROOT, WEBSITES, create_websites, for_each, new_server, running
from tests.real.clusters import MERGE

WARM_UP, OBJECTS = 20, 200


async def measure(commit: str) -> dict[str, Any]:
    """Count for this tree, or for a commit of its history."""
    with tempfile.TemporaryDirectory() as directory:
        if commit:
            archive = _run("git", "-C", ROOT, "archive", commit, "informer", "eviction")
            _run("tar", "-xC", directory, input=archive)
        return await _count(Path(directory) if commit else ROOT, Path(directory, "counts"))


def _run(*command: Any, **options: Any) -> bytes:
    return subprocess.run(command, capture_output=True, check=True, **options).stdout


async def _count(library: Path, out: Path) -> dict[str, Any]:
    valgrind = ["valgrind", "-q", "--tool=callgrind", "--instr-atstart=no", f"--callgrind-out-file={out}"]
    numbers, found = range(WARM_UP, WARM_UP + OBJECTS), {}
    async with new_server() as cluster:

        def annotate(name: str) -> Awaitable[object]:
            patch = {"metadata": {"annotations": {"a": "b"}}}
            return cluster.request("PATCH", WEBSITES.path("default", name), patch, content_type=MERGE)

        await create_websites(cluster, range(WARM_UP))
        async with running(cluster, "with_informer", WARM_UP, library=library, under=valgrind) as operator:
            await operator.handled_all()
            await operator.rests()
            process = operator.process
            phases = {"new": lambda: create_websites(cluster, numbers), "idle": lambda: for_each(numbers, annotate)}
            for dump, (phase, change) in enumerate(phases.items(), start=1):
                await asyncio.to_thread(_run, "callgrind_control", "--instr=on", str(process.pid))
                process.send_signal(signal.SIGSTOP)  # so that it finds the same work waiting each time
                await change()
                process.send_signal(signal.SIGCONT)
                await operator.rests()
                await asyncio.to_thread(_run, "callgrind_control", "--dump", str(process.pid))
                counts = out.with_name(f"{out.name}.{dump}").read_text()
                found[phase] = int(re.findall(r"^totals: (\d+)", counts, re.MULTILINE)[0]) // OBJECTS
            websites = (await cluster.request("GET", WEBSITES.path("default")))["items"]
            assert sum("status" in one for one in websites) == WARM_UP + OBJECTS
    return found


def table(results: dict[str, dict[str, int]]) -> list[str]:
    (commit,) = results.keys() - {""}
    lines = [f"| thousand instructions | this | `{commit}` | × |", "| --- | --: | --: | --: |"]
    for phase, name in (("new", "a new object: two runs, three writes"), ("idle", "a run that finds nothing to do")):
        now, then = results[""][phase], results[commit][phase]
        lines += [f"| {name} | {now // 1000:,} | {then // 1000:,} | {now / then:.2f} |"]
    return lines
