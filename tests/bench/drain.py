"""`python -m tests.bench.drain [--out docs]`: `eviction.drain` beside `kubectl drain`, on a control plane of its own.

kubectl is the one that comes with that control plane.
"""

import argparse
import asyncio
import json
import os
import re
import time
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from pathlib import Path
from statistics import median
from typing import Any

from attrs import frozen

import eviction
import informer
from informer.resources import PODS
from informer.testing.eviction import BUDGETS
from tests import controlplane
from tests.bench.report import put_into, table
from tests.real.clusters import Cluster, cluster_of
from tests.real.draining import Pool, record

READY_AFTER = 2
WAITING_SECONDS = 60
BLOCK_SECONDS = (40.5, 41.5, 42.5, 43.5, 44.5)
"""One for each run. kubectl retries every 5 s, so the blocks end at even distances within one such interval."""

Drain = Callable[[Cluster, list[str]], Awaitable[int]]
"""Drains the nodes, and returns how many evictions the server has refused."""


@frozen
class Scene:
    """One drain. Scenes with the same name are runs of one row, which shows their medians."""

    name: str
    nodes: int
    pods: int
    max_unavailable: int | None = None
    closed_seconds: float = 0
    migration_seconds: float = 0

    @property
    def limit(self) -> int | None:
        """The seconds that the budget needs: each pod but the first waits for the replacement of the one before."""
        return (self.pods - 1) * READY_AFTER if self.max_unavailable == 1 else None


SCENES = [
    Scene("1 node, 6 pods, `maxUnavailable: 1`", 1, 6, 1),
    Scene("6 nodes, 12 pods, `maxUnavailable: 1`", 6, 12, 1),
    Scene("1 node, 110 pods, no PDB", 1, 110),
    *(Scene("First eviction after a blocking PDB opens, median of 5 runs", 1, 10, 0, one) for one in BLOCK_SECONDS),
    Scene("3 virtual machines that migrate in 3 s when evicted", 1, 3, migration_seconds=3),
]


async def ours(cluster: Cluster, nodes: list[str]) -> int:
    async with informer.connect(cluster.kubeconfig) as api:
        sent = record(api)
        await eviction.drain(api, nodes, timeout=600)
    return sum(one.is_eviction and one.status >= 400 for one in sent)


async def kubectl(cluster: Cluster, nodes: list[str]) -> int:
    log = await cluster.shell(f"kubectl drain --ignore-daemonsets -v=6 {' '.join(nodes)} 2>&1")
    statuses = re.findall(r'/eviction"? (?:status=")?(\d{3})', log)
    assert statuses, "kubectl's log of requests has another form"
    return sum(int(status) >= 400 for status in statuses)


async def play(cluster: Cluster, scenes: list[Scene], drain: Drain) -> list[dict[str, Any]]:
    """Set the scenes, and then drain them side by side."""
    async with AsyncExitStack() as stack:
        stages = [await _set(cluster, scene, stack) for scene in scenes]
        return await asyncio.gather(
            *(_timed(*stage, scene, drain) for stage, scene in zip(stages, scenes, strict=True))
        )


async def _set(cluster: Cluster, scene: Scene, stack: AsyncExitStack) -> tuple[Pool, list[str]]:
    pool = Pool(cluster, await cluster.namespace())
    nodes = await pool.nodes(scene.nodes)
    if scene.migration_seconds:
        for number in range(scene.pods):
            await pool.machine(f"machine-{number}", nodes[0])
        await stack.enter_async_context(pool.migrations(scene.migration_seconds))
        return pool, nodes
    await pool.app("web", scene.pods, ready_after=READY_AFTER)
    await pool.nodes(1)  # for the replacements
    if scene.max_unavailable is not None:
        await pool.budget("web", scene.max_unavailable)
    return pool, nodes


async def _timed(pool: Pool, nodes: list[str], scene: Scene, drain: Drain) -> dict[str, Any]:
    began, draining = time.monotonic(), asyncio.ensure_future(drain(pool.cluster, nodes))
    if scene.closed_seconds:
        first_eviction = asyncio.ensure_future(_first_eviction(pool))
        await asyncio.sleep(scene.closed_seconds)
        began = time.monotonic()
        await pool.allow("web", scene.pods)
        seconds = await first_eviction - began
        refused = await draining
    else:
        refused = await draining
        seconds = time.monotonic() - began
    assert not await pool.pods(*nodes)
    return {"seconds": round(seconds, 3), "refused": refused, "load": round(os.getloadavg()[0], 1)}


async def _first_eviction(pool: Pool) -> float:
    """Return the monotonic time at which a plain watch first shows a terminating pod, whoever has evicted it."""
    path = f"{PODS.path(pool.namespace)}?watch=true"
    watch = await pool.cluster.client.call_api(path, "GET", auth_settings=["BearerToken"], _preload_content=False)
    async with watch:
        async for line in watch.content:
            if "deletionTimestamp" in json.loads(line)["object"]["metadata"]:
                return time.monotonic()
    raise AssertionError("the watch ended before any pod was evicted")


async def scenes(cluster: Cluster) -> list[dict[str, Any]]:
    """Play each scene with both commands. Those with a budget mostly wait, so they share their minute."""
    rows: dict[str, dict[str, Any]] = {scene.name: {"scene": scene.name, "limit": scene.limit} for scene in SCENES}
    waiting = [scene for scene in SCENES if scene.max_unavailable is not None]
    for group in (waiting, *([scene] for scene in SCENES if scene not in waiting)):
        for drain in (kubectl, ours):
            for scene, figures in zip(group, await play(cluster, group, drain), strict=True):
                rows[scene.name].setdefault(drain.__name__, []).append(figures)
                print(scene.name, drain.__name__, figures, flush=True)
    return list(rows.values())


async def fleet(cluster: Cluster, size: int) -> dict[str, Any]:
    """Move 30 pods a node between two sets of nodes: with one budget closed, back without its pods, again by kubectl."""
    pool, tenth = Pool(cluster, await cluster.namespace()), size // 10
    apps = [f"app-{number}" for number in range(size // 2)]

    async def nodes() -> list[str]:  # the first app runs on the first tenth only
        return await pool.nodes(tenth, first="yes") + await pool.nodes(size - tenth)

    async def settle(emptied: list[str]) -> None:
        for node in emptied:
            await eviction.uncordon(cluster.client, node)
        await pool.schedulable(emptied)
        for app in apps[1:]:
            await pool.status(BUDGETS, app, disruptionsAllowed=6)

    here = await nodes()
    await pool.app(apps[0], 60, nodeSelector={"first": "yes"})
    await pool.budget(apps[0], 0)
    for batch in (apps[start : start + 4] for start in range(1, len(apps), 4)):
        await asyncio.gather(*(pool.app(app, 60, ready_after=READY_AFTER) for app in batch))
        await asyncio.gather(*(pool.budget(app, 6) for app in batch))
    there = await nodes()
    found: dict[str, Any] = {"nodes": size, "free": size - tenth, "pods": 60 * len(apps), "budgets": len(apps)}
    found |= await _drain_fleet(pool, here, here[tenth:], closed=True)
    await settle(here)
    found |= await _drain_fleet(pool, there, there[tenth:], closed=False)
    await settle(there)
    said = await cluster.shell(f"timeout {WAITING_SECONDS} kubectl drain {' '.join(here[tenth:])} || test $? = 124")
    return found | {"kubectl": {"seconds": WAITING_SECONDS, "nodes": said.count(" drained\n")}}


async def _drain_fleet(pool: Pool, nodes: list[str], free: list[str], *, closed: bool) -> dict[str, Any]:
    left, free_are_done = set(free), asyncio.Event()

    def on_progress(progress: eviction.NodeProgress) -> None:
        if progress.done:
            left.discard(progress.node)
        if not left:
            free_are_done.set()

    async def cost(until: Awaitable[object]) -> dict[str, float]:
        sent.clear()
        began, cpu = time.monotonic(), time.process_time()
        await until
        return {
            "seconds": round(time.monotonic() - began, 1),
            "evicted": sum(one.is_eviction and one.status == 201 for one in sent),
            "refused": sum(one.is_eviction and one.status != 201 for one in sent),
            "requests": len(sent),
            "cpu_seconds": round(time.process_time() - cpu, 2),
            "load": round(os.getloadavg()[0], 1),
        }

    async with informer.connect(pool.cluster.kubeconfig) as api, asyncio.TaskGroup() as tasks:
        sent = record(api)
        draining = tasks.create_task(eviction.drain(api, nodes, timeout=1800, on_progress=on_progress))
        found = {"closed" if closed else "open": await cost(free_are_done.wait())}
        if closed:
            found["waiting"] = await cost(asyncio.sleep(WAITING_SECONDS))
            draining.cancel()
    assert not await pool.pods(*free)
    print(found, flush=True)
    return found


async def measure(kubeconfig: Path, part: str, nodes: int) -> dict[str, Any]:
    async with cluster_of(kubeconfig, core=True, package="kubernetes_asyncio") as cluster:
        versions = json.loads(await cluster.kubectl("version", "-o", "json"))
        about = "Kubernetes {serverVersion[gitVersion]}, kubectl {clientVersion[gitVersion]}".format(**versions)
        machine = f"One run unless stated; kube-informer {informer.__version__}, {about}, {time.strftime('%Y-%m-%d')}."
        if part == "fleet":
            return {"machine": machine, **await fleet(cluster, nodes)}
        return {"machine": machine, "rows": await scenes(cluster)}


def comparison(scenes: dict[str, Any]) -> str:
    """Return the manual's table."""
    heads = ["", "`drain`, s", "kubectl, s", "PDB's minimum, s", "Rejected evictions, `drain` / kubectl"]
    lines = []
    for row in scenes["rows"]:
        commands = (row["ours"], row["kubectl"])
        seconds = [median(run["seconds"] for run in runs) for runs in commands]
        refused = " / ".join(str(median(run["refused"] for run in runs)) for runs in commands)
        times = [f"{one:.3f}" if one < 1 else f"{one:.1f}" for one in seconds]
        lines.append([row["scene"], *times, f"{row['limit'] or ''}", refused])
    return table(heads, lines, scenes["machine"])


def document(results: dict[str, Any]) -> str:
    lines = [comparison(results["scenes"]), ""] if "scenes" in results else []
    if large := results.get("fleet"):
        head = "| {nodes} nodes, {pods:,} pods, {budgets} budgets | seconds | evicted | refused | requests | CPU seconds | load average |"
        lines += [head.format(**large), "| --- | --: | --: | --: | --: | --: | --: |"]
        for key, name in (
            ("closed", f"one PDB blocks: until the {large['free']} nodes without its pods are drained"),
            ("open", "the same without that PDB's pods"),
            ("waiting", "waiting for the blocking PDB afterwards"),
        ):
            lines += [f"| {name} | {' | '.join(f'{value:,}' for value in large[key].values())} |"]
        theirs = "In {kubectl[seconds]:.0f} s, kubectl drains {kubectl[nodes]} of the {free} nodes. {machine}"
        lines += ["", theirs.format(**large), ""]
    return "\n".join(lines)


def run(out: Path, parts: list[str], nodes: int = 100) -> None:
    """Measure, and write the figures into a directory, and into its page if it has one."""
    file, page = out / "performance-drains.json", out / "performance.md"
    results = json.loads(file.read_text()) if file.exists() else {}
    out.mkdir(parents=True, exist_ok=True)
    for part in parts:
        began = time.monotonic()
        with controlplane.running() as kubeconfig:
            os.environ["PATH"] = f"{kubeconfig.parent / 'bin'}{os.pathsep}{os.environ['PATH']}"
            results[part] = asyncio.run(measure(kubeconfig, part, nodes))
        print(f"{part}: measured in {time.monotonic() - began:.0f} s", flush=True)
        file.write_text(json.dumps(results, indent=1) + "\n")
    if page.exists() and "scenes" in results:
        page.write_text(put_into(page.read_text(), comparison(results["scenes"]), "drains"))
    print(document(results))


if __name__ == "__main__":
    parser = argparse.ArgumentParser(prog="python -m tests.bench.drain", description=__doc__)
    parser.add_argument("--part", action="append", choices=["scenes", "fleet"], help="default: scenes")
    parser.add_argument("--nodes", type=int, default=100, choices=range(10, 501, 10), metavar="N", help="of the fleet")
    parser.add_argument("--out", type=Path, default=Path("build/bench"), help="docs for the page")
    parser.add_argument("--if-possible", action="store_true", help="exit with 0 if no cluster can be started")
    options = parser.parse_args()
    try:
        controlplane.find_programs()
    except controlplane.MissingProgramError as why:
        parser.exit(0 if options.if_possible else 2, f"Drains are not measured: {why}.\n")
    run(options.out, options.part or ["scenes"], options.nodes)
