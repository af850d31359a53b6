"""Time, CPU, memory and requests of each operator: for new objects, and after a restart."""

import asyncio
import os
import statistics
import time
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import Any

from informer import InformerFactory, KubeObject
from tests.bench.operators.scene import ROOT, WEBSITES, Operator, create_websites, new_server, requests, running
from tests.real.clusters import Cluster, wait_until

CONTESTANTS: dict[str, tuple[str, Sequence[str]]] = {
    "with_informer": ("with_informer", []),
    "with_32_workers": ("with_informer", ["32_workers"]),
    "with_kopf": ("with_kopf", []),
}
"""The program and the options of each operator, by its name in the results."""
HEADS = ["kube-informer / kopf", "Time, s", "CPU time, s", "Peak memory, MB", "Requests"]


async def _cost(
    cluster: Cluster,
    contestant: str,
    objects: int,
    scene: str,
    checkout: Path,
    done: Callable[[Operator], Awaitable[object]],
) -> dict[str, float]:
    program, options = CONTESTANTS[contestant]
    before, began = await requests(cluster), time.monotonic()
    async with running(cluster, program, objects, scene, checkout, *options) as operator:
        await done(operator)
        seconds = time.monotonic() - began
        await operator.rests()
        return {
            "seconds": round(seconds, 1),
            "cpu_seconds": round(operator.cpu_seconds, 2),
            "megabytes": round(operator.peak_megabytes),
            "requests": await requests(cluster) - before,
            "load": round(os.getloadavg()[0], 1),
        }


async def measure(contestant: str, objects: int, scene: str, checkout: Path = ROOT) -> dict[str, Any]:
    """Measure one operator on a server of its own."""
    program, _ = CONTESTANTS[contestant]
    ready, all_ready = set(), asyncio.Event()

    def see(_old: KubeObject, website: KubeObject) -> None:
        if any(one["status"] == "True" for one in website.get("status", {}).get("conditions", ())):
            ready.add(website.name)
        if len(ready) == objects:
            all_ready.set()

    async def until_ready(operator: Operator) -> None:
        await operator.handled_all()
        await all_ready.wait()

    async def is_empty() -> bool:
        return not (await cluster.request("GET", WEBSITES.path("default")))["items"]

    async with new_server() as cluster:
        await create_websites(cluster, range(objects, objects + 1))
        async with running(cluster, program, 1, scene, checkout) as operator:  # writes the bytecode
            await operator.handled_all()
            await cluster.delete(WEBSITES, f"site-{objects}", namespace="default")
            await wait_until(is_empty)
        await create_websites(cluster, range(objects))
        async with InformerFactory(cluster.client) as factory:
            factory.informer(WEBSITES).add_handler(on_update=see)
            await factory.wait_for_sync(timeout=120)
            new = await _cost(cluster, contestant, objects, scene, checkout, until_ready)
        return {"new": new, "restart": await _cost(cluster, contestant, objects, scene, checkout, Operator.handled_all)}


def take_turns(objects: int, scene: str, runs: int) -> dict[str, list[dict[str, Any]]]:
    """Measure each operator so often. The order alternates, so that a drift of the machine affects them alike."""
    results: dict[str, list[dict[str, Any]]] = {name: [] for name in CONTESTANTS}
    for number in range(runs):
        for name in reversed(CONTESTANTS) if number % 2 else CONTESTANTS:
            results[name].append(asyncio.run(measure(name, objects, scene)))
            print(scene, objects, name, results[name][-1], flush=True)
    return results


def _medians(runs: list[dict[str, Any]], phase: str) -> dict[str, float]:
    return {key: statistics.median(run[phase][key] for run in runs) for key in runs[0][phase]}


def lines(children: str, results: dict[str, dict[str, Any]]) -> list[list[str]]:
    """Return the cells under `HEADS` for each number of Websites."""
    found = []
    for objects, runs in sorted(results.items(), key=lambda item: int(item[0])):
        for contestant, phase, name in (
            ("with_informer", "new", f"{int(objects):,} new Websites, each with {children}"),
            ("with_32_workers", "new", "… with `workers=32`"),
            ("with_informer", "restart", "… a restart"),
        ):
            ours, kopf = _medians(runs[contestant], phase), _medians(runs["with_kopf"], phase)
            cells = [f"{ours[key]:,.1f} / {kopf[key]:,.1f}" for key in ("seconds", "cpu_seconds")]
            cells += [f"{ours[key]:,.0f} / {kopf[key]:,.0f}" for key in ("megabytes", "requests")]
            found.append([name, *cells])
    return found
