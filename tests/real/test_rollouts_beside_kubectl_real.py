"""kubectl is the judge of `rolled_out`, on generated histories of Deployments, StatefulSets and DaemonSets.

Racing two waiters would compare their speed. So the real controllers play each history while an informer records every
state. A fake server then shows each distinct state to `kubectl rollout status`, and the two verdicts are compared.

INFORMER_ROLLOUT_HISTORIES says how many histories of each kind are generated (3), and INFORMER_ROLLOUT_SEED from which
seed on (0). The seed is part of each workload's name.
"""

import asyncio
import json
import os
import random
import re
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path

import pytest
from kubernetes_asyncio.client import ApiException

from informer import InformerFactory, Resource, WaitError
from informer.conditions import rolled_out
from informer.resources import DAEMON_SETS, DEPLOYMENTS, PODS, STATEFUL_SETS
from informer.testing import FakeApiServer
from tests.processes import finished
from tests.real.clusters import GIVE_UP_SECONDS
from tests.real.waiting import Stage, staged

pytestmark = [pytest.mark.real, pytest.mark.usefixtures("realapi_cluster")]

KINDS = [DEPLOYMENTS, STATEFUL_SETS, DAEMON_SETS]
FIRST_SEED = int(os.environ.get("INFORMER_ROLLOUT_SEED", "0"))
SEEDS = range(FIRST_SEED, FIRST_SEED + int(os.environ.get("INFORMER_ROLLOUT_HISTORIES", "3")))
HISTORIES_AT_ONCE = 12
REPAIR_ROUNDS = 20
STATES_PER_KUBECTL = 50


def first_spec(resource: Resource, rng: random.Random) -> dict:
    spec = {"minReadySeconds": rng.choice([0, 0, 1])}
    surges = [{"maxSurge": 1, "maxUnavailable": 0}, {"maxSurge": 0, "maxUnavailable": 1}]
    rolling = {"rollingUpdate": rng.choice(surges)}
    if resource is DAEMON_SETS:
        return spec | {"updateStrategy": rolling}
    spec["replicas"] = rng.randint(1, 3)
    if resource is DEPLOYMENTS:
        return spec | {"strategy": rng.choice([rolling, rolling, {"type": "Recreate"}])}
    # A strategy that has only a type gets no default partition, and kubectl then compares the revisions.
    strategy = rng.choice([{}, {"type": "RollingUpdate"}, {"rollingUpdate": {"partition": 1}}])
    return spec | {"updateStrategy": strategy, "podManagementPolicy": rng.choice(["OrderedReady", "Parallel"])}


async def play(stage: Stage, resource: Resource, seed: int) -> None:
    """Update, break, scale and roll back a workload in a random order, and then repair it."""
    name = f"{resource.kind.lower()}-{seed}"
    rng = random.Random(name)
    is_deployment = resource is DEPLOYMENTS

    async def settle(seconds: float) -> bool:
        with suppress(TimeoutError, WaitError):
            return bool(await stage.wait(resource, name, rolled_out, timeout=seconds))
        return False

    await stage.workload(resource, name, **first_spec(resource, rng))
    await stage.wait(resource, name, rolled_out)
    steps = ["update", "break", "scale", "undo", rng.choice(["update", "scale", "undo"])]
    rng.shuffle(steps)
    for number, step in enumerate(steps):
        if step == "update":
            await stage.update(resource, name, f"v{number}", ready_after=rng.choice([0, 0.3]))
        elif step == "break":
            deadline = {"progressDeadlineSeconds": 2} if is_deployment else {}
            await stage.update(resource, name, f"v{number}", ready_after="never", **deadline)
        elif step == "scale" and resource is DAEMON_SETS:
            selector = {"kubernetes.io/hostname": rng.choice([None, f"{stage.namespace}-0", "nowhere"])}
            await stage.patch(resource, name, {"spec": {"template": {"spec": {"nodeSelector": selector}}}})
        elif step == "scale":
            await stage.patch(resource, name, {"spec": {"replicas": rng.randint(0, 4)}}, "scale")
        else:  # This fails if there is no earlier revision yet.
            await stage.cluster.shell(f"kubectl rollout undo {resource}/{name} -n {stage.namespace} || true")
        await settle(rng.choice([0, 1, 4]))  # Whether this succeeds only varies the history.

    # If a Deployment is scaled to the size that a rollout has just given its only active ReplicaSet, the controller of
    # 1.34 stops rolling until the next scaling. The repair therefore scales to a size that no history uses.
    repair = {"progressDeadlineSeconds": 600, "replicas": 5} if is_deployment else {}
    if resource is STATEFUL_SETS:
        repair = {"updateStrategy": {"rollingUpdate": {"partition": 0}}}
    await stage.update(resource, name, "repaired", **repair)
    # A controller occasionally stalls even so. That is no failure, because kubectl judges the stalled state too.
    for _ in range(REPAIR_ROUNDS):
        if await settle(2):
            async with asyncio.timeout(GIVE_UP_SECONDS):
                await (await stage.kubectl(f"rollout status {resource}/{name}")).ends(0, "")
            break
        for pod in await stage.pods(f"app={name}"):  # A StatefulSet never replaces an unready pod: kubernetes#67250
            if pod["metadata"]["annotations"]["realapi/ready-after"] == "never":
                await stage.cluster.delete(PODS, pod["metadata"]["name"], namespace=stage.namespace)
    else:
        print(f"{name} has stalled")
    await stage.delete(resource, name)


async def play_partitions(stage: Stage, seed: int) -> None:
    """Roll a canary out and back, and then move the partition, scale, and switch versions in a random order.

    After each step, the pods show whether the wait was right, which kubectl cannot judge after a rollback.
    """
    name = f"partitioned-{seed}"
    rng = random.Random(name)
    version, replicas, partition = "none", 3, rng.randint(1, 2)

    def spec() -> dict:
        return {"replicas": replicas, "updateStrategy": {"rollingUpdate": {"partition": partition}}}

    async def pods() -> dict[int, bool]:
        """Return for the ordinal of each pod whether that pod has the wanted version."""
        found = {}
        for pod in await stage.pods(f"app={name}"):
            ordinal = int(pod["metadata"]["name"].rpartition("-")[2])
            found[ordinal] = pod["spec"]["containers"][0]["image"] == f"example.test/{version}"
        return found

    async def settle() -> dict:
        """Wait for the rollout, and return its status. If a timeout advises deleting a pod, that must end the wait."""
        while True:
            try:
                return (await stage.wait(STATEFUL_SETS, name, rolled_out, timeout=2))["status"]
            except TimeoutError as error:
                if "lower the partition" not in str(error):
                    continue
            for ordinal, is_updated in (await pods()).items():
                if ordinal < min(partition, replicas) and not is_updated:
                    with suppress(ApiException):  # The pod may have been terminating already.
                        await stage.delete(PODS, f"{name}-{ordinal}")

    await stage.workload(STATEFUL_SETS, name, podManagementPolicy=rng.choice(["OrderedReady", "Parallel"]), **spec())
    await stage.wait(STATEFUL_SETS, name, rolled_out)
    for step in ["switch", "switch", "switch", *rng.sample(["move", "move", "scale", "switch", "switch"], 5)]:
        if step == "switch":
            version = "v2" if version == "none" else "none"
        elif step == "move":
            partition = rng.randint(0, replicas + 1)
        else:
            replicas = rng.randint(1, 4)
        await stage.update(STATEFUL_SETS, name, version, **spec())
        status = await asyncio.wait_for(settle(), GIVE_UP_SECONDS)
        is_updated = await pods()
        if status["currentRevision"] != status["updateRevision"] and any(map(is_updated.get, range(partition))):
            continue  # As documented, updated pods below the partition can then stand in for pods above it.
        assert all(map(is_updated.get, range(partition, replicas))), f"{name} succeeded early: {spec()}, {status}"
    await stage.delete(STATEFUL_SETS, name)


def our_verdict(state: dict) -> str:
    try:
        return "success" if rolled_out(state) else "waits"
    except WaitError:
        return "error"


def essence(state: dict) -> str:
    """What distinguishes two states for a waiter, without their names, hashes and times."""
    spec, status = state["spec"], state["status"]
    counters = {key: value for key, value in status.items() if isinstance(value, int)}
    current = counters.pop("observedGeneration", 0) == state["metadata"]["generation"]
    reasons = [one["reason"] for one in status.get("conditions", ()) if one["type"] == "Progressing"]
    promoted = status.get("currentRevision") == status.get("updateRevision")
    settings = [spec.get(key) for key in ("replicas", "updateStrategy")]
    return json.dumps([current, counters, reasons, promoted, settings, our_verdict(state)], sort_keys=True)


async def kubectl_verdicts(resource: Resource, states: list[dict], directory: Path) -> list[str]:
    names = [f"state-{number}" for number in range(len(states))]
    async with FakeApiServer([resource]) as server:
        for name, state in zip(names, states, strict=True):
            metadata = {**state["metadata"], "name": name, "namespace": "default", "uid": name}
            whole = {**state, "kind": resource.kind, "apiVersion": resource.api_version, "metadata": metadata}
            server.put_raw(resource, name, json.dumps(whole).encode(), namespace="default")
        process = await asyncio.create_subprocess_exec(
            *["kubectl", "rollout", "status", "--watch=false", resource.plural, *names],
            *[f"--kubeconfig={server.kubeconfig(directory / resource.plural)}", f"--cache-dir={directory}/cache"],
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
        )
        out, err = await finished(process, GIVE_UP_SECONDS)
    failed = re.findall(r'"(state-\d+)" exceeded its progress deadline', err.decode())
    lines = out.decode().splitlines()
    assert len(lines) + len(failed) == len(names), (out, err)
    others = ("waits" if line.lower().startswith("waiting") else "success" for line in lines)
    return ["error" if name in failed else next(others) for name in names]


def documented_difference(state: dict, ours: str, kubectl: str) -> str:
    """Return the manual's reason for two different verdicts, or an empty string. Only waiting longer can have one."""
    spec, status = state["spec"], state["status"]
    if ours != "waits":
        return ""
    if kubectl == "error":
        return "a leftover failure"
    if status.get("replicas", 0) > spec.get("replicas", 0):
        return "a scale-down"
    if "podManagementPolicy" in spec and spec.get("minReadySeconds") and status["availableReplicas"] < spec["replicas"]:
        return "minReadySeconds"
    if spec.get("updateStrategy") == {"type": "RollingUpdate"} and status.get("updatedReplicas", 0) < spec["replicas"]:
        return "pods of an abandoned revision"
    partition = spec.get("updateStrategy", {}).get("rollingUpdate", {}).get("partition", 0)
    if partition and status["currentRevision"] == status["updateRevision"]:
        unfinished = partition < spec["replicas"] and status.get("updatedReplicas", 0) < spec["replicas"]
        return "a rollback with a partition" if unfinished else ""
    return ""


@pytest.mark.one_client
async def test_rollout_verdicts_match_kubectl(
    core_kubeconfig: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """When the predicate `rolled_out` reports that a rollout has succeeded or failed, `kubectl rollout status` should
    report the same. `rolled_out` may wait longer than kubectl only in documented cases, such as an unfinished
    scale-down.
    """
    monkeypatch.setattr("informer._waits.observer.LOOK_SECONDS", GIVE_UP_SECONDS)
    recorded = {resource: [] for resource in KINDS}
    room = asyncio.Semaphore(HISTORIES_AT_ONCE)
    async with staged(core_kubeconfig, nodes=2) as stage, InformerFactory(stage.cluster.client) as factory:
        for resource, states in recorded.items():
            informer = factory.informer(resource, namespace=stage.namespace)
            informer.add_handler(on_add=states.append, on_update=lambda _, new, states=states: states.append(new))
        await factory.wait_for_sync(timeout=GIVE_UP_SECONDS)

        async def in_turn(history: Callable[..., Awaitable[None]], *arguments: object) -> None:
            async with room:
                await history(stage, *arguments)

        async with asyncio.TaskGroup() as group:
            for seed in SEEDS:
                for resource in KINDS:
                    group.create_task(in_turn(play, resource, seed))
                group.create_task(in_turn(play_partitions, seed))

    async def judge(resource: Resource) -> list[str]:
        states = [*{essence(state): state for state in (one.to_dict() for one in recorded[resource])}.values()]
        theirs = []
        for start in range(0, len(states), STATES_PER_KUBECTL):
            theirs += await kubectl_verdicts(resource, states[start : start + STATES_PER_KUBECTL], tmp_path)
        tally, wrong = Counter(), []
        for state, kubectl in zip(states, theirs, strict=True):
            ours = our_verdict(state)
            outcome = ours if ours == kubectl else documented_difference(state, ours, kubectl)
            tally[outcome] += 1
            if not outcome:
                wrong.append(f"{state['metadata']['name']}: we say {ours}, kubectl {kubectl}: {essence(state)}")
        print(f"{resource.kind}: {len(recorded[resource])} states, {len(states)} distinct: {dict(tally)}")
        assert tally["success"]
        assert tally["waits"]
        return wrong

    assert await asyncio.gather(*map(judge, KINDS)) == [[], [], []]
