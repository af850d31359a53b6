"""One operator beside the same in kopf or on another checkout of this library, each on a real API server of its own."""

import argparse
import importlib.metadata
import importlib.util
import json
import platform
import shutil
import time
from pathlib import Path
from typing import Any

import informer
from tests import controlplane
from tests.bench.operators import beside_checkout, beside_kopf, instructions
from tests.bench.report import describe_runs, put_into, table

SCENES = {"config-map": ("a ConfigMap", [1000]), "workload": ("a Deployment and a Service", [1000])}
"""The children of a Website, and the usual numbers of Websites."""


def document(results: dict[str, Any]) -> str:
    lines = []
    for scene, (title, _) in SCENES.items():
        lines += beside_kopf.lines(title, results.get(scene, {}))
    return table(beside_kopf.HEADS, lines, results["machine"])


def run(out: Path, scenes: list[str], sizes: list[int] | None, runs: int) -> None:
    """Measure, and write the figures into a directory, and into its page if it has one."""
    file, page = out / "performance-operators.json", out / "performance.md"
    results: dict[str, Any] = {}
    for scene in scenes:
        for size in sizes or SCENES[scene][1]:
            results.setdefault(scene, {})[str(size)] = beside_kopf.take_turns(size, scene, runs)
    results["machine"] = (
        f"{describe_runs(runs)}; kube-informer {informer.__version__}, kopf {importlib.metadata.version('kopf')},"
        f" Python {platform.python_version()}, {time.strftime('%Y-%m-%d')}."
    )
    out.mkdir(parents=True, exist_ok=True)
    file.write_text(json.dumps(results, indent=1) + "\n")
    if page.exists():
        page.write_text(put_into(page.read_text(), document(results), "operators"))
    print(document(results))


if __name__ == "__main__":
    parser = argparse.ArgumentParser(prog="python -m tests.bench.operators", description=__doc__)
    parser.add_argument("--scene", action="append", choices=SCENES, help="default: all")
    parser.add_argument("--objects", action="append", type=int, metavar="N", help="default: those of the page")
    parser.add_argument("--out", type=Path, default=Path("build/bench"), help="docs for the page")
    parser.add_argument("--if-possible", action="store_true", help="exit with 0 if a program is missing")
    parser.add_argument("--beside", type=Path, metavar="CHECKOUT", help="compare with that checkout instead of kopf")
    parser.add_argument("--instructions", action="store_true", help="with --beside, count them with valgrind")
    parser.add_argument("--pairs", type=int, default=5, metavar="N", help="with --beside; default: 5")
    parser.add_argument(
        "--runs", type=int, default=3, metavar="N", help="of each operator, without --beside; default: 3"
    )
    options = parser.parse_args()
    if min(options.objects or [2]) < 1:
        parser.error("--objects is at least 1")
    if min(options.pairs, options.runs) < 1:
        parser.error("--pairs and --runs must be at least 1")
    if options.instructions and not (options.beside and shutil.which("valgrind")):
        parser.error("--instructions needs --beside, and valgrind on PATH")
    try:
        if platform.system() != "Linux":
            raise controlplane.MissingProgramError("they need Linux")
        if not options.beside and not importlib.util.find_spec("kopf"):
            raise controlplane.MissingProgramError("install kopf")
        controlplane.find_programs()
    except controlplane.MissingProgramError as why:
        parser.exit(0 if options.if_possible else 2, f"Operators are not measured: {why}.\n")
    if options.beside:
        for scene in options.scene or SCENES:
            if options.instructions:
                for size in options.objects or [60]:
                    instructions.compare(options.beside, scene, size)
            else:
                for size in options.objects or [1000]:
                    beside_checkout.compare(options.beside, scene, size, options.pairs)
    else:
        run(options.out, options.scene or [*SCENES], options.objects, options.runs)
