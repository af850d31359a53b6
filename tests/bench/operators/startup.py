"""What it costs to start an operator and to run `kube-informer scan`, beside kopf and optionally another commit.

All programs take turns on one API server, each in a new namespace. The order is reversed in every other round, so that
a drift of the machine affects them alike.
"""

import argparse
import asyncio
import importlib.metadata
import importlib.util
import itertools
import json
import os
import platform
import resource
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

from attrs import frozen

import informer
from tests import controlplane
from tests.bench.operators.beside_checkout import require_importable
from tests.bench.operators.scene import ROOT, create_websites, environment, new_server, running
from tests.bench.report import put_into, table
from tests.real.clusters import Cluster

ROWS = {
    "megabytes": ("Peak memory at the first reconcile, MB", ".0f"),
    "start_seconds": ("CPU time until the first reconcile, s", ".2f"),
    "object_milliseconds": ("CPU time for each new object, ms", ".1f"),
    "scan_seconds": ("`kube-informer scan`, elapsed time, s", ".2f"),
    "scan_cpu_seconds": ("`kube-informer scan`, CPU time, s", ".2f"),
}
_namespaces = (f"run-{number}" for number in itertools.count())


@frozen
class Contestant:
    program: str
    checkout: Path = ROOT
    options: tuple[str, ...] = ()
    scans: bool = False


async def _measure(cluster: Cluster, who: Contestant, objects: int) -> dict[str, float]:
    """Start an operator on one Website, create more while it runs, and then scan them."""
    namespace = next(_namespaces)
    await cluster.request("POST", "/api/v1/namespaces", {"metadata": {"name": namespace}})
    await create_websites(cluster, range(1), namespace)
    arguments = (who.program, f"1,{objects + 1}", "config-map", who.checkout, *who.options)
    async with running(cluster, *arguments, namespace=namespace) as operator:
        await operator.handled_all()
        costs = {"megabytes": operator.peak_megabytes, "start_seconds": operator.cpu_seconds}
        await operator.rests(0.3)
        before = operator.cpu_seconds
        await create_websites(cluster, range(1, objects + 1), namespace)
        await operator.handled_all()
        await operator.rests(0.5)
        costs["object_milliseconds"] = (operator.cpu_seconds - before) * 1000 / objects
    if who.scans:
        costs |= await asyncio.to_thread(_scan, cluster, who.checkout, namespace)
    return {name: round(value, 3) for name, value in costs.items()}


def _scan(cluster: Cluster, checkout: Path, namespace: str) -> dict[str, float]:
    def cpu_seconds() -> float:
        usage = resource.getrusage(resource.RUSAGE_CHILDREN)
        return usage.ru_utime + usage.ru_stime

    command = [sys.executable, "-P", "-m", "informer", "scan", "websites", "--namespace", namespace]
    before, began = cpu_seconds(), time.monotonic()
    subprocess.run(command, env=environment(cluster, checkout), capture_output=True, check=True)
    return {"scan_seconds": time.monotonic() - began, "scan_cpu_seconds": cpu_seconds() - before}


async def _measure_all(other: Path | None, objects: int, rounds: int) -> dict[str, list[dict[str, float]]]:
    contestants = {
        "lazy_api": Contestant("with_informer", options=("lazy_api",)),
        "default": Contestant("with_informer", scans=other is not None),
        "kopf": Contestant("with_kopf"),
    }
    if other is not None:
        contestants["other"] = Contestant("with_informer", other, scans=True)
    runs: dict[str, list[dict[str, float]]] = {name: [] for name in contestants}
    async with new_server() as cluster:
        for who in contestants.values():  # Write the bytecode.
            await _measure(cluster, who, 1)
        for number in range(rounds):
            for name in reversed(contestants) if number % 2 else contestants:
                runs[name].append(await _measure(cluster, contestants[name], objects))
                print(name, runs[name][-1], file=sys.stderr, flush=True)
    return runs


def _cell(runs: dict[str, list[dict[str, float]]], name: str, row: str, peer: str) -> str:
    """Return a median, and for this checkout also its ratio to the peer's median, as the table prints them both."""
    if row not in runs[name][0]:
        return ""
    ours, theirs = (format(statistics.median(run[row] for run in runs[who]), ROWS[row][1]) for who in (name, peer))
    if name in {"other", "kopf"} or not float(theirs):
        return ours
    return f"{ours} ({float(ours) / float(theirs):.2f} ×)"


def document(results: dict[str, Any]) -> str:
    """Return the table and its method, in Markdown."""
    runs, other = results["runs"], results["other"]
    heads = {
        "lazy_api": "With `lazy_api=True`",
        "default": "By default",
        "kopf": f"kopf {results['kopf']}",
        "other": other,
    }
    peer = "other" if other else "kopf"
    # kopf has no counterpart of `scan`, so those rows are shown only beside another commit.
    rows = [row for row in ROWS if row in runs[peer][0]]
    lines = [[ROWS[row][0], *(_cell(runs, name, row, peer) for name in runs)] for row in rows]
    method = (
        f"Medians of {len(runs[peer])} interleaved rounds, with their ratio to {heads[peer]} in parentheses. Each"
        f" operator starts with one object and cached bytecode, and {results['objects']:,} more are then created."
        f" {results['machine']}"
    )
    return table(["", *(heads[name] for name in runs)], lines, method)


def _export(commit: str, directory: Path) -> str:
    """Write a commit's packages into a directory, and return a name for them: their version and the commit."""
    archive = subprocess.check_output(["git", "archive", commit, "informer", "eviction"], cwd=ROOT)
    subprocess.run(["tar", "-x"], input=archive, cwd=directory, check=True)
    require_importable(directory)
    command = [sys.executable, "-c", "import informer; print(informer.__version__)"]
    return f"{subprocess.check_output(command, cwd=directory, text=True).strip()} (`{commit}`)"


def run(out: Path, commit: str | None, objects: int, rounds: int) -> None:
    """Measure, and write the figures into a directory, and into its page if it has one."""
    require_importable(ROOT.resolve())
    with tempfile.TemporaryDirectory() as directory:
        checkout = Path(directory).resolve()
        other = _export(commit, checkout) if commit else ""
        runs = asyncio.run(_measure_all(checkout if commit else None, objects, rounds))
    machine = (
        f"{os.cpu_count()} cores, which the API server shares; load average {os.getloadavg()[0]:.1f};"
        f" kube-informer {informer.__version__}, Python {platform.python_version()}, {time.strftime('%Y-%m-%d')}."
    )
    kopf = importlib.metadata.version("kopf")
    results = {"other": other, "kopf": kopf, "objects": objects, "machine": machine, "runs": runs}
    out.mkdir(parents=True, exist_ok=True)
    (out / "performance-startup.json").write_text(json.dumps(results, indent=1) + "\n")
    print(document(results))
    if (page := out / "performance.md").exists():
        page.write_text(put_into(page.read_text(), document(results), "start-up"))


if __name__ == "__main__":
    parser = argparse.ArgumentParser(prog="python -m tests.bench.operators.startup", description=__doc__)
    parser.add_argument("--beside", metavar="COMMIT", help="also measure that commit, and `kube-informer scan` in both")
    parser.add_argument("--objects", type=int, default=300, metavar="N", help="default: %(default)s")
    parser.add_argument("--rounds", type=int, default=5, metavar="N", help="default: %(default)s")
    parser.add_argument("--out", type=Path, default=Path("build/bench"), help="docs for the page")
    parser.add_argument("--if-possible", action="store_true", help="exit with 0 if a program is missing")
    options = parser.parse_args()
    if min(options.objects, options.rounds) < 1:
        parser.error("--objects and --rounds are at least 1")
    try:
        if platform.system() != "Linux":
            raise controlplane.MissingProgramError("it needs Linux")
        if not importlib.util.find_spec("kopf"):
            raise controlplane.MissingProgramError("install kopf")
        controlplane.find_programs()
    except controlplane.MissingProgramError as why:
        parser.exit(0 if options.if_possible else 2, f"The start-up is not measured: {why}.\n")
    run(options.out, options.beside, options.objects, options.rounds)
