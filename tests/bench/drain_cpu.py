"""`python -m tests.bench.drain_cpu [--budgets N ...]`: the CPU time that a drain spends for each eviction.

The drain runs against the simulated cluster, on the virtual clock and in this process. Only the callbacks that
descend from the drain's task are timed, which includes its informers and HTTP client and excludes the fake server.
"""

import argparse
import asyncio
import contextvars
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any
from unittest import mock

from eviction import drain
from informer.testing import run
from informer.testing.eviction import BUDGETS
from tests.eviction.drains.simulation import Simulation

IN_DRAIN = contextvars.ContextVar("in_drain", default=False)


class Fleet(Simulation):
    """Finds the PDB of a pod by its name, so that the fake server's own search does not slow the benchmark down."""

    def __init__(self) -> None:
        super().__init__()
        check_budgets = self.evictions._ask_budgets

        def check_own_budget(pod: Mapping[str, Any], *, dry_run: bool) -> None:
            with mock.patch.object(self, "objects", return_value=[self.get(BUDGETS, app_of(pod))]):
                check_budgets(pod, dry_run=dry_run)

        self.evictions._ask_budgets = check_own_budget  # type: ignore[method-assign]

    def admit(self, name: str) -> bool:
        return True


def app_of(pod: Mapping[str, Any]) -> str:
    return str(pod["metadata"]["labels"]["app"])


@contextmanager
def timing_the_drain() -> Iterator[list[float]]:
    """Yield a list whose only item grows by the CPU seconds of the drain's callbacks."""
    seconds, run_callback = [0.0], asyncio.Handle._run

    def timed(handle: Any) -> None:
        began = time.thread_time()
        run_callback(handle)
        if handle._context.get(IN_DRAIN):
            seconds[0] += time.thread_time() - began

    with mock.patch.object(asyncio.Handle, "_run", timed):
        yield seconds


async def measure(nodes: int, pods_per_node: int, budgets: int) -> float:
    """Drain a fleet whose pods are spread evenly over the PDBs, and return the CPU milliseconds per eviction."""
    async with Fleet() as server, server.api_client() as api:
        names, pods = server.nodes(nodes), nodes * pods_per_node
        for number in range(budgets):
            server.budget(f"app{number}", max(1, pods // budgets // 10))  # maxUnavailable: 10%
        for number in range(pods):
            server.pod(names[number // pods_per_node], f"app{number % budgets}")

        async def timed_drain() -> None:
            IN_DRAIN.set(True)
            await drain(api, names, on_progress=lambda _: None)

        with timing_the_drain() as seconds:
            await asyncio.create_task(timed_drain())
        return 1000 * seconds[0] / len(server.evicted)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(prog="python -m tests.bench.drain_cpu", description=__doc__)
    parser.add_argument("--budgets", type=int, nargs="+", default=[5, 50, 500])
    parser.add_argument("--nodes", type=int, default=100)
    parser.add_argument("--pods-per-node", type=int, default=30)
    options = parser.parse_args()
    for count in options.budgets:
        milliseconds = run(measure(options.nodes, options.pods_per_node, count))
        print(f"{count} PDBs: {milliseconds:.2f} ms per eviction", flush=True)
