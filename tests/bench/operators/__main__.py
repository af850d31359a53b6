"""One operator beside the same in kopf, and beside the first release; each on a real API server of its own."""

from __future__ import annotations

import argparse
import asyncio
import importlib.metadata
import importlib.util
import json
import os
import platform
import shutil
import time
from pathlib import Path
from typing import Any

from tests import controlplane
from tests.bench.operators import beside_kopf, instructions
from tests.bench.report import put_into


def document(results: dict[str, Any]) -> str:
    parts = []
    if "kopf" in results:
        parts += ["\n".join(beside_kopf.table(results["kopf"])), results["machine"]]
    if "instructions" in results:
        parts += ["\n".join(instructions.table(results["instructions"]))]
    return "\n\n".join(parts)


def run(out: Path, parts: list[str], sizes: list[int], against: str) -> None:
    """Measure, and write the figures into a directory, and into its page if it has one."""
    file, page = out / "performance-operators.json", out / "performance.md"
    results = json.loads(file.read_text()) if file.exists() else {}
    if "kopf" in parts:
        for size in sizes:
            both = {program: asyncio.run(beside_kopf.measure(program, size)) for program in beside_kopf.PROGRAMS}
            print(size, both, flush=True)
            results.setdefault("kopf", {})[str(size)] = both
        loads = [cost["load"] for both in results["kopf"].values() for one in both.values() for cost in one.values()]
        results["machine"] = (
            f"One run on {os.cpu_count()} cores, which the API server shares; load average {min(loads)} to {max(loads)};"
            f" Python {platform.python_version()}, kopf {importlib.metadata.version('kopf')}; {time.strftime('%Y-%m-%d')}."
        )
    if "instructions" in parts:
        results["instructions"] = {commit: asyncio.run(instructions.measure(commit)) for commit in (against, "")}
    out.mkdir(parents=True, exist_ok=True)
    file.write_text(json.dumps(results, indent=1) + "\n")
    if page.exists():
        page.write_text(put_into(page.read_text(), document(results), "operators"))
    print(document(results))


if __name__ == "__main__":
    parser = argparse.ArgumentParser(prog="python -m tests.bench.operators", description=__doc__)
    parser.add_argument("--part", action="append", choices=["kopf", "instructions"], help="default: kopf")
    parser.add_argument(
        "--objects", action="append", type=int, metavar="N", help="beside kopf; default: 1000 and 10000"
    )
    parser.add_argument("--against", default="c0b7acd", metavar="COMMIT", help="for the instructions")
    parser.add_argument("--out", type=Path, default=Path("build/bench"), help="docs for the page")
    parser.add_argument("--if-possible", action="store_true", help="exit with 0 if a program is missing")
    options = parser.parse_args()
    parts = options.part or ["kopf"]
    if min(options.objects or [2]) < 1:
        parser.error("--objects is at least 1")
    try:
        if platform.system() != "Linux":
            raise controlplane.MissingProgramError("they need Linux")
        if "kopf" in parts and not importlib.util.find_spec("kopf"):
            raise controlplane.MissingProgramError("install kopf")
        if "instructions" in parts and not shutil.which("valgrind"):
            raise controlplane.MissingProgramError("install valgrind")
        controlplane.find_programs()
    except controlplane.MissingProgramError as why:
        parser.exit(0 if options.if_possible else 2, f"Operators are not measured: {why}.\n")
    run(options.out, parts, options.objects or [1000, 10000], options.against)
