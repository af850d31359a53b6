"""The CPU time of this checkout's library beside that of another checkout, in interleaved pairs."""

import asyncio
import os
import statistics
import subprocess
import sys
from pathlib import Path

from tests.bench.operators import beside_kopf
from tests.bench.operators.scene import ROOT

PHASES = {"new": "new objects", "restart": "a restart, in which every reconcile is a no-op"}


def require_importable(checkout: Path) -> None:
    """Exit unless the operator would import the library from this checkout, and not from an installed copy."""
    command = [sys.executable, "-P", "-c", "import informer; print(informer.__file__)"]
    found = subprocess.check_output(command, env=os.environ | {"PYTHONPATH": str(checkout)}, text=True)
    if Path(found.strip()).parent != checkout / "informer":
        sys.exit(f"{checkout} is not a checkout of this project: the library was imported from {found.strip()}")


def compare(other: Path, scene: str, objects: int, pairs: int) -> None:
    """Print the CPU seconds of each pair, and the median ratio. The seconds include starting the process."""
    checkouts = [ROOT.resolve(), other.resolve()]
    for checkout in checkouts:
        require_importable(checkout)
    ratios: dict[str, list[float]] = {phase: [] for phase in PHASES}
    for pair in range(pairs):
        # Alternate the order, so that a drift of the machine affects both sides alike.
        order = (1, 0) if pair % 2 else (0, 1)
        costs = {n: asyncio.run(beside_kopf.measure("with_informer", objects, scene, checkouts[n])) for n in order}
        for phase in PHASES:
            this, that = costs[0][phase], costs[1][phase]
            ratios[phase].append(this["cpu_seconds"] / that["cpu_seconds"])
            figures = "; ".join(f"{key} {this[key]} / {that[key]}" for key in ("cpu_seconds", "requests", "load"))
            print(f"{scene}, {objects} objects, {phase}, this / other: {figures}", flush=True)
    for phase, title in PHASES.items():
        found = ratios[phase]
        spread = f"{min(found):.2f} to {max(found):.2f} in {pairs} pairs"
        print(f"{scene}, {objects} objects, {title}: {statistics.median(found):.2f} × the other's CPU time ({spread})")
