"""The instructions that a new Website costs the operator. On a busy machine, they vary far less than CPU time."""

import asyncio
import re
import signal
import subprocess
import tempfile
from pathlib import Path

from tests.bench.operators.beside_checkout import require_importable
from tests.bench.operators.scene import ROOT, Operator, create_websites, new_server, running
from tests.real.clusters import Cluster

WARM_UP = 12
"""The number of Websites that are not counted, because they pay for imports and connections."""


async def _tell_callgrind(operator: Operator, *words: str) -> None:
    command = ["vgdb", f"--pid={operator.process.pid}", *words]
    await asyncio.to_thread(subprocess.run, command, check=True, capture_output=True)


async def count(cluster: Cluster, checkout: Path, scene: str, objects: int) -> float:
    """Return the instructions for each Website, including the reconciles that the operator's own writes trigger."""
    namespace = await cluster.namespace()
    await create_websites(cluster, range(WARM_UP), namespace)
    milestones = f"{WARM_UP},{WARM_UP + objects}"
    with tempfile.TemporaryDirectory() as directory:
        out = Path(directory, "counts")
        valgrind = ["valgrind", "--quiet", "--tool=callgrind", "--instr-atstart=no", f"--callgrind-out-file={out}"]
        async with running(
            cluster, "with_informer", milestones, scene, checkout, namespace=namespace, under=valgrind
        ) as operator:
            await operator.handled_all()
            await operator.rests()
            await _tell_callgrind(operator, "instrumentation", "on")
            operator.process.send_signal(signal.SIGSTOP)  # The backlog must not depend on the speed of the server.
            await create_websites(cluster, range(WARM_UP, WARM_UP + objects), namespace)
            operator.process.send_signal(signal.SIGCONT)
            await operator.handled_all()
            await operator.rests()
            await _tell_callgrind(operator, "dump")
        return int(re.findall(r"^totals: (\d+)", out.with_suffix(".1").read_text(), re.MULTILINE)[0]) / objects


async def _count_each(checkouts: list[Path], scene: str, objects: int) -> list[float]:
    async with new_server() as cluster:
        return [await count(cluster, checkout, scene, objects) for checkout in checkouts]


def compare(other: Path, scene: str, objects: int) -> None:
    """Print the instructions for a new Website with this checkout's library, and with that of another checkout."""
    checkouts = [ROOT.resolve(), other.resolve()]
    for checkout in checkouts:
        require_importable(checkout)
    this, that = asyncio.run(_count_each(checkouts, scene, objects))
    print(f"{scene}, {objects} objects: {this:,.0f} instructions each, {this / that:.3f} × the other's {that:,.0f}")
