"""Each scenario is set up twice, to compare `kube-informer drain` with `kubectl drain`.

INFORMER_FAULT_EXAMPLES sets the number of generated scenarios (12), and INFORMER_DRAIN_SEED the first seed (0). A
failing scenario is printed as Python: reduce it, and add it to `KNOWN`. docs/limits.md lists the intended differences.
"""

import asyncio
import json
import os
import sys
from collections import Counter
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
from attrs import define, frozen

from tests.processes import within
from tests.real.clusters import GIVE_UP_SECONDS, cluster_of
from tests.real.drain_scenes import USUAL_FLAGS, App, Scene, Stage, app_of, generate, staged

pytestmark = [pytest.mark.real, pytest.mark.usefixtures("realapi_cluster")]

FIRST_SEED = int(os.environ.get("INFORMER_DRAIN_SEED", "0"))
SEEDS = range(FIRST_SEED, FIRST_SEED + int(os.environ.get("INFORMER_FAULT_EXAMPLES", "12")))
SCENES_AT_ONCE = 6
KUBECTL_SECONDS = 17
"""For each node: four attempts. If a busy machine makes kubectl miss that, less is asked of our command, and never more."""
OUR_SECONDS = 110
"""Only a failure takes so long: in a scene that cannot be drained, our command is stopped once it has got as far as kubectl.

This also limits `keep_one_ready`, which reserves 80 s on a node with a critical pod, and so waits for 30 s at most there.
"""

KNOWN = {
    "a protected pod that came after an earlier cordon": Scene(
        (App(budget="closed", tolerates=True, late=True),), cordoned=(0,)
    ),
    "a budget that goes with a critical pod": Scene((App(budget="storage"), App(critical=True))),
    "a critical pod beside a closed budget": Scene((App(budget="closed"), App(critical=True))),
    "two replicas without a budget": Scene((App(on=(0, 1)),), nodes=2),
    "two replicas beside critical pods": Scene(
        (App(on=(0, 1)), App("bare", on=(0,), critical=True), App("bare", on=(1,), critical=True)), nodes=2
    ),
    "an hour of grace": Scene((App(first="slow"),), flags=(*USUAL_FLAGS, "--grace-period=20")),
    "only the rights of kubectl": Scene(
        (App(on=(0, 0, 0, 0), budget="one"),), flags=("--timeout=60s",), few_rights=True
    ),
}


@frozen
class Run:
    """What one command has said, and done to its stage."""

    stage: Stage
    code: int
    out: str
    err: str

    def __str__(self) -> str:
        return f"exit code {self.code}\n{self.err[-2500:]}".replace(self.stage.pool.namespace, "ns")


def complaints(scene: Scene, kubectl: Run, ours: Run) -> Iterator[str]:
    """Yield each way in which our command was worse."""
    foresees_failure = "--dry-run=client" in scene.flags and "more than one disruption budget" in ours.err
    if kubectl.code == 0 and ours.code != 0 and not foresees_failure:
        yield "kubectl succeeds, and we do not"
    if not ours.out:
        yield "we have printed no report"
        return
    for node in json.loads(ours.out)["nodes"]:
        if node["drained"]:
            yield from _untruths(scene, ours, node)
    if missed := _missed(kubectl, ours.stage):
        yield f"kubectl has removed pods that we have not: {dict(missed)}"
    for app in sorted(ours.stage.outages - kubectl.stage.outages):
        if not _survives_by_luck(scene, scene.app(app)):
            yield f"{app} keeps a ready pod under kubectl, and not here"
    if not _meant_to_go_further(scene, kubectl):
        if extra := ours.stage.asked_to_go() - kubectl.stage.asked_to_go():
            yield f"we have removed pods that kubectl has not: {dict(extra)}"
        if kubectl.code != 0 and ours.code == 0:
            yield "kubectl refuses, and we do not"
    if (
        "--dry-run=server" in scene.flags
        and kubectl.code != 0
        and ours.code == 0
        and "cannot delete" not in kubectl.err
    ):
        yield "the dry run of kubectl fails, and ours does not"


def _missed(kubectl: Run, ours: Stage) -> Counter[tuple[str, int]]:
    """Count the pods that kubectl has removed, and we have not. Under `--parallel`, nodes that are stuck keep their places."""
    if kubectl.code != 0 and "--parallel=2" in ours.scene.own_flags and ours.scene.nodes > 2:
        return Counter()
    return kubectl.stage.removed() - ours.asked_to_go()


def _untruths(scene: Scene, ours: Run, node: dict[str, Any]) -> Iterator[str]:
    """Compare "drained" with the pods that are there at the end."""
    stage, may_skip = ours.stage, "--skip-wait-for-delete-timeout=1" in scene.flags
    for uid, pod in stage.pods.items():
        name, key = app_of(pod), f"{stage.pool.namespace}/{pod['metadata']['name']}"
        unselected = f"--pod-selector=app!={name}" in scene.flags
        if pod["spec"].get("nodeName") != node["name"] or scene.app(name).kind in ("DaemonSet", "static") or unselected:
            continue
        if key in node["skipped"] and "deletionTimestamp" in pod["metadata"] and may_skip:
            continue
        if uid in stage.before:
            yield f"we say drained, and {key} is still there"
        elif ours.code == 0 and uid in stage.arrived_in_time and key not in node["left"]:
            yield f"we say drained, and do not name {key}, which has come to the node"


def _survives_by_luck(scene: Scene, app: App) -> bool:
    """Return whether it depends on a race that an app keeps a ready pod under kubectl."""
    if app.budget in ("one", "closed") and "--disable-eviction" not in scene.flags:
        return False
    # Only a ReplicaSet replaces a pod while that terminates, and kubectl takes all pods of one node at once.
    ready_on = app.on[app.first != "ready" :]
    return app.kind != "ReplicaSet" or len({*ready_on}) < 2 or app.budget == "storage"


def _meant_to_go_further(scene: Scene, kubectl: Run) -> bool:
    """Return whether kubectl has given up where we need not."""
    out_of_time = "timeout reached" in kubectl.err or "deadline" in kubectl.err
    # kubectl wants --force or --delete-emptydir-data even for a pod that is terminating already.
    needless_flag = "cannot delete" in kubectl.err and any(
        app.first in ("slow", "stuck") and (app.kind == "bare" or app.empty_dir) for app in scene.apps
    )
    return out_of_time or needless_flag


@define
class Command:
    """A command that runs on a stage."""

    stage: Stage
    process: asyncio.subprocess.Process
    has_begun: bool = False

    async def ended(self) -> Run:
        assert self.process.stderr is not None
        first_line = await self.process.stderr.readline()
        self.has_begun = True
        out, err = await self.process.communicate()
        await self.stage.catch_up()
        return Run(self.stage, await self.process.wait(), out.decode(), (first_line + err).decode())


@asynccontextmanager
async def started(stage: Stage, *words: str) -> AsyncIterator[Command]:
    arguments = (*stage.nodes, *stage.scene.flags, f"--kubeconfig={stage.kubeconfig}")
    pipes = {"stdout": asyncio.subprocess.PIPE, "stderr": asyncio.subprocess.PIPE}
    process = await asyncio.create_subprocess_exec(*words, *arguments, stdin=asyncio.subprocess.DEVNULL, **pipes)
    async with within(process, GIVE_UP_SECONDS):
        yield Command(stage, process)


async def play(kubeconfig: Path, scene: Scene, cache: Path) -> tuple[Run, Run]:
    """Return the run of kubectl and ours."""
    kubectl_drain = ("kubectl", "drain", f"--timeout={KUBECTL_SECONDS}s", f"--cache-dir={cache}")
    our_drain = (sys.executable, "-m", "informer", "drain", f"--timeout={OUR_SECONDS}s", "-ojson", *scene.own_flags)
    async with (
        cluster_of(kubeconfig, core=True, package="kubernetes_asyncio") as cluster,
        staged(cluster, scene) as their_stage,
        staged(cluster, scene) as our_stage,
        started(their_stage, *kubectl_drain) as theirs,
        started(our_stage, *our_drain) as ours,
        asyncio.TaskGroup() as tasks,
    ):
        ended = tasks.create_task(ours.ended())
        kubectl = await theirs.ended()
        if kubectl.code != 0:
            while not ended.done() and (not ours.has_begun or _missed(kubectl, our_stage)):
                await asyncio.wait([ended], timeout=0.5)
            await asyncio.wait([ended], timeout=3)  # time to claim too much
            if ours.process.returncode is None:
                ours.process.terminate()
        return kubectl, await ended


async def judge(kubeconfig: Path, scenes: dict[str, Scene], cache: Path) -> None:
    """Play the scenes side by side, since they mostly wait, and fail with all complaints."""
    slots, reports, drained = asyncio.Semaphore(SCENES_AT_ONCE), list[str](), list[str]()

    async def judge_one(name: str, scene: Scene) -> None:
        async with slots:
            kubectl, ours = await play(kubeconfig, scene, cache)
        print(f"{name}: kubectl ends with {kubectl.code}, and we with {ours.code}")
        drained.extend([name] * bool(kubectl.stage.removed()))
        if found := [*complaints(scene, kubectl, ours)]:
            reports.append(
                "\n".join([f"=== {name}", *found, repr(scene), f"--- kubectl: {kubectl}", f"--- ours: {ours}"])
            )

    async with asyncio.TaskGroup() as tasks:
        for name, scene in scenes.items():
            tasks.create_task(judge_one(name, scene))
    if reports:
        pytest.fail("\n".join(reports), pytrace=False)
    assert drained or len(scenes) < SCENES_AT_ONCE, "kubectl has removed no pod at all, so it has judged nothing"


async def test_drain_succeeds_wherever_kubectl_does_in_predefined_scenarios(
    core_kubeconfig: Path, tmp_path: Path
) -> None:
    """When `kube-informer drain` and `kubectl drain` run on the same predefined workloads and PDBs, kube-informer
    should succeed wherever kubectl does, and remove the pods that kubectl removes.
    """
    await judge(core_kubeconfig, KNOWN, tmp_path)


@pytest.mark.exhaustive
@pytest.mark.parametrize("seeds", [SEEDS[start : start + 24] for start in range(0, len(SEEDS), 24)], ids=str)
async def test_drain_is_no_worse_than_kubectl_in_generated_scenarios(
    core_kubeconfig: Path, tmp_path: Path, seeds: range
) -> None:
    """When `kube-informer drain` runs on randomly generated workloads and PDBs, it should succeed if `kubectl drain`
    does, remove the pods that kubectl removes, and cause no additional outage.
    """
    await judge(core_kubeconfig, {f"seed {seed}": generate(seed) for seed in seeds}, tmp_path)
