"""Edge cases of waits, compared with `kubectl wait` or `kubectl rollout status`.

docs/scripts.md explains the differences. The scenarios mostly wait for controllers, so the first test runs
them all concurrently, and each test reports one outcome.
"""

import asyncio
import functools
from dataclasses import dataclass
from pathlib import Path

import pytest

from informer import Duration, QuarantinedError, SyncError, WaitError, wait_for_deletion
from informer.conditions import has_condition, job_succeeded, pod_ready, pod_succeeded, rolled_out
from informer.resources import DEPLOYMENTS, JOBS, PODS, STATEFUL_SETS
from tests.docs.described.rollback_step import wait_for_step
from tests.real.clusters import GIVE_UP_SECONDS, may_read
from tests.real.waiting import PATIENCE_SECONDS, Stage, staged

pytestmark = [pytest.mark.real, pytest.mark.usefixtures("realapi_cluster")]

MET, ROLLED_OUT = "condition met", "successfully rolled out"
SCENES = {}


def scene(function):
    SCENES[function.__name__] = function
    return function


async def fails(wait, reason: str) -> WaitError:
    with pytest.raises(WaitError) as raised:
        await wait
    assert raised.value.reason == reason
    return raised.value


async def times_out(stage: Stage, resource, name, condition, text: str) -> None:
    with pytest.raises(TimeoutError, match=text):
        await stage.wait(resource, name, condition, timeout=PATIENCE_SECONDS)


async def account(stage: Stage, *verbs: str, **rule):
    """A kubeconfig and a client with these verbs on Jobs. `Cluster.account` waits until its last rule is in force."""
    jobs = {**may_read(JOBS), "verbs": verbs, **rule}
    kubeconfig = await stage.cluster.account(jobs, may_read(STATEFUL_SETS))
    return kubeconfig, await stage.cluster.api_client(kubeconfig=kubeconfig)


async def widgets_of(stage: Stage, name: str, spec):
    """A new custom resource, with one object that is Ready in its first generation."""
    widgets = await stage.cluster.widgets()
    await stage.cluster.discovered(widgets)
    await stage.create(widgets, name, spec=spec)
    ready = {"observedGeneration": 1, "conditions": [{"type": "Ready", "status": "True"}]}
    await stage.patch(widgets, name, {"status": ready}, "status")
    return widgets


@scene
async def condition_of_an_older_generation(stage: Stage) -> None:
    widgets = await widgets_of(stage, "old", {"size": 1})
    await stage.patch(widgets, "old", {"spec": {"size": 2}})
    kubectl = await stage.watching(f"wait --for=condition=Ready {widgets}/old")
    ours = await stage.begin(widgets, "old", has_condition("Ready"))
    await times_out(stage, widgets, "old", has_condition("Ready"), "has not observed generation 2")
    await kubectl.keeps_waiting()
    await stage.patch(widgets, "old", {"status": {"observedGeneration": 2}}, "status")
    assert (await ours)["status"]["observedGeneration"] == 2
    await kubectl.ends(0, MET)


@scene
async def rollout_of_an_older_generation(stage: Stage) -> None:
    await stage.workload(DEPLOYMENTS, "older")
    await stage.wait(DEPLOYMENTS, "older", rolled_out)
    written = await stage.update(DEPLOYMENTS, "older", "v2", ready_after="never")
    assert written["status"]["availableReplicas"] == written["status"]["updatedReplicas"] == 1
    assert not rolled_out(written)
    await times_out(stage, DEPLOYMENTS, "older", rolled_out, "kubectl describe pods .* -l app=older")
    await (await stage.watching("rollout status deployment/older")).keeps_waiting()


@scene
async def job_fails(stage: Stage) -> None:
    job = await stage.job("fails")
    kubectl = await stage.watching("wait --for=condition=Complete job/fails")
    ours = await stage.begin(JOBS, "fails", job_succeeded)
    await stage.finish(job, "Failed")
    await fails(ours, "BackoffLimitExceeded")
    await kubectl.keeps_waiting()


@scene
async def pod_ends_before_it_is_ready(stage: Stage) -> None:
    await stage.pod("ends", ready_after="never")
    await stage.wait(PODS, "ends", has_condition("Ready", "False"))
    kubectl = await stage.watching("wait --for=condition=Ready pod/ends")
    ready, succeeded = await stage.begin(PODS, "ends", pod_ready), await stage.begin(PODS, "ends", pod_succeeded)
    await stage.patch(PODS, "ends", {"status": {"phase": "Succeeded"}}, "status")
    await fails(ready, "Succeeded")
    await succeeded
    await kubectl.keeps_waiting()


@scene
async def terminating_pod_is_still_ready(stage: Stage) -> None:
    await stage.pod("leaves", stops_after="never")
    await stage.wait(PODS, "leaves", pod_ready)
    await stage.delete(PODS, "leaves")
    await fails(stage.wait(PODS, "leaves", pod_ready), "Deleted")
    await (await stage.kubectl("wait --for=condition=Ready pod/leaves")).ends(0, MET)

    deletion = functools.partial(wait_for_deletion, stage.cluster.client, PODS, "leaves", namespace=stage.namespace)
    ours = stage.spawn(deletion(timeout=GIVE_UP_SECONDS))
    kubectl = await stage.watching("wait --for=delete pod/leaves")
    with pytest.raises(TimeoutError, match="it is terminating"):
        await deletion(timeout=PATIENCE_SECONDS)
    await stage.delete(PODS, "leaves", "gracePeriodSeconds=0")
    await ours
    await kubectl.ends(0, MET)


@scene
async def object_is_deleted(stage: Stage) -> None:
    await stage.workload(DEPLOYMENTS, "deleted", ready_after="never")
    wait = await stage.watching("wait --for=condition=Available deployment/deleted")
    rollout = await stage.watching("rollout status deployment/deleted")
    ours = [await stage.begin(DEPLOYMENTS, "deleted", met) for met in (has_condition("Available"), rolled_out)]
    await stage.delete(DEPLOYMENTS, "deleted")
    for one in ours:
        await fails(one, "Deleted")
    await rollout.ends(1, "object has been deleted")
    await wait.keeps_waiting()


@scene
async def object_is_created_again(stage: Stage) -> None:
    first = await stage.job("again")
    kubectl = await stage.watching("wait --for=condition=Complete job/again")
    ours = await stage.begin(JOBS, "again", job_succeeded)
    await stage.delete(JOBS, "again")
    await stage.finish(await stage.job("again"))
    assert (await fails(ours, "Deleted")).object.uid == first["metadata"]["uid"]
    await kubectl.ends(0, MET)


@scene
async def object_does_not_exist(stage: Stage) -> None:
    await fails(stage.wait(JOBS, "late", job_succeeded), "NotFound")
    await (await stage.kubectl("wait --for=condition=Complete job/late")).ends(1, "NotFound")
    ours = stage.spawn(stage.wait(JOBS, "late", job_succeeded, wait_for_creation=True))
    kubectl = await stage.kubectl("wait --for=create job/late", until="404 Not Found")
    await stage.finish(await stage.job("late"))
    await ours
    await kubectl.ends(0, MET)


@scene
async def job_is_removed_by_its_ttl(stage: Stage) -> None:
    job = await stage.job("ttl", ttlSecondsAfterFinished=0)
    kubectl = await stage.watching("wait --for=condition=Complete job/ttl")
    ours = await stage.begin(JOBS, "ttl", job_succeeded)
    await stage.finish(job)
    await wait_for_deletion(stage.cluster.client, JOBS, "ttl", namespace=stage.namespace, timeout=GIVE_UP_SECONDS)
    assert (await ours)["status"]["succeeded"] == 1
    await kubectl.ends(0, MET)


@scene
async def role_with_resource_names(stage: Stage) -> None:
    job = await stage.job("named")
    kubeconfig, _ = await account(stage, "get", "list", "watch", resourceNames=["named"])
    _, api = await account(stage, "list", "watch", resourceNames=["named"])
    kubectl = await stage.watching("wait --for=condition=Complete job/named", kubeconfig=kubeconfig)
    ours = await stage.begin(JOBS, "named", job_succeeded, api=api)
    await stage.finish(job)
    await ours
    await kubectl.ends(0, MET)
    with pytest.raises(SyncError, match="403"):
        await stage.wait(JOBS, "another", job_succeeded, api=api, timeout=0)


@scene
async def forbidden(stage: Stage) -> None:
    await stage.job("forbidden", suspend=True)
    kubeconfig, api = await account(stage, "create")
    await (await stage.kubectl("wait --for=condition=Complete job/forbidden", kubeconfig=kubeconfig)).ends(
        1, "Forbidden"
    )
    with pytest.raises(SyncError, match="403 Forbidden"):
        await stage.wait(JOBS, "forbidden", job_succeeded, api=api, timeout=None)


@scene
async def role_with_only_get(stage: Stage) -> None:
    job = await stage.job("get")
    kubeconfig, api = await account(stage, "get")
    kubectl = await stage.kubectl("wait --for=condition=Complete job/get", kubeconfig=kubeconfig, until="403 Forbidden")
    await stage.finish(job)
    with pytest.raises(SyncError, match="needs the RBAC verb `list`"):
        await stage.wait(JOBS, "get", job_succeeded, api=api, timeout=None)
    await stage.wait(JOBS, "get", job_succeeded)
    await kubectl.keeps_waiting()


@scene
async def role_without_watch(stage: Stage) -> None:
    job = await stage.job("polled")
    kubeconfig, api = await account(stage, "get", "list")
    kubectl = await stage.watching("wait --for=condition=Complete job/polled", kubeconfig=kubeconfig)
    ours = await stage.begin(JOBS, "polled", job_succeeded, api=api, timeout=None)
    await stage.finish(job)
    await ours
    await kubectl.ends(0, MET)


@dataclass
class Spec:
    refresh: Duration


@dataclass
class Widget:
    spec: Spec


@scene
async def object_is_quarantined(stage: Stage) -> None:
    widgets = await widgets_of(stage, "invalid", {"refresh": "1"})
    with pytest.raises(QuarantinedError, match=r"spec\.refresh"):
        await stage.wait(widgets, "invalid", bool, model=Widget)
    await stage.wait(widgets, "invalid", has_condition("Ready"))  # without a model, as in kubectl
    await (await stage.kubectl(f"wait --for=condition=Ready {widgets}/invalid")).ends(0, MET)


@scene
async def progress_deadline_is_exceeded(stage: Stage) -> None:
    await stage.workload(DEPLOYMENTS, "stuck", ready_after="never", progressDeadlineSeconds=2)
    kubectl = await stage.kubectl("rollout status deployment/stuck")
    await fails(stage.wait(DEPLOYMENTS, "stuck", rolled_out), "ProgressDeadlineExceeded")
    await kubectl.ends(1, "exceeded its progress deadline")


@scene
async def failure_is_left_over_after_a_rollback(stage: Stage) -> None:
    await stage.workload(DEPLOYMENTS, "undone")
    await stage.wait(DEPLOYMENTS, "undone", rolled_out)
    await stage.update(DEPLOYMENTS, "undone", "broken", ready_after="never", progressDeadlineSeconds=2)
    # On a busy cluster, the deadline can pass before the broken pod exists. Creating it then clears that first failure.
    await stage.wait(DEPLOYMENTS, "undone", lambda obj: obj["status"]["replicas"] == 2)
    await fails(stage.wait(DEPLOYMENTS, "undone", rolled_out), "ProgressDeadlineExceeded")
    # The old failure normally remains for only a moment. Pausing holds that state, so that kubectl's race is certain.
    await stage.update(DEPLOYMENTS, "undone", "none", progressDeadlineSeconds=600, paused=True)
    ours = await stage.begin(DEPLOYMENTS, "undone", rolled_out)
    await (await stage.kubectl("rollout status deployment/undone")).ends(1, "exceeded its progress deadline")
    await stage.patch(DEPLOYMENTS, "undone", {"spec": {"paused": False}})
    await ours
    await (await stage.kubectl("rollout status deployment/undone")).ends(0, ROLLED_OUT)


@scene
async def deployment_is_paused(stage: Stage) -> None:
    await stage.workload(DEPLOYMENTS, "paused", paused=True)
    kubectl = await stage.watching("rollout status deployment/paused")
    ours = await stage.begin(DEPLOYMENTS, "paused", rolled_out)
    await times_out(stage, DEPLOYMENTS, "paused", rolled_out, "it is paused")
    await kubectl.keeps_waiting()
    await stage.patch(DEPLOYMENTS, "paused", {"spec": {"paused": False}})
    await ours
    await kubectl.ends(0, ROLLED_OUT)


@scene
async def min_ready_seconds_of_a_stateful_set(stage: Stage) -> None:
    await stage.workload(STATEFUL_SETS, "young", minReadySeconds=3600)
    ours = await stage.begin(STATEFUL_SETS, "young", rolled_out)
    await (await stage.kubectl("rollout status statefulset/young")).ends(0, "roll out complete")
    await times_out(stage, STATEFUL_SETS, "young", rolled_out, "availableReplicas=0")
    await stage.patch(STATEFUL_SETS, "young", {"spec": {"minReadySeconds": 1}})
    assert (await ours)["status"]["availableReplicas"] == 1


@scene
async def on_delete(stage: Stage) -> None:
    await stage.workload(STATEFUL_SETS, "manual", updateStrategy={"type": "OnDelete"})
    await stage.wait(STATEFUL_SETS, "manual", rolled_out)
    await stage.update(STATEFUL_SETS, "manual", "v2")
    ours = await stage.begin(STATEFUL_SETS, "manual", rolled_out)
    await (await stage.kubectl("rollout status statefulset/manual")).ends(1, "only available for RollingUpdate")
    await stage.wait(STATEFUL_SETS, "manual", lambda obj: obj["status"]["observedGeneration"] == 2)
    await times_out(stage, STATEFUL_SETS, "manual", rolled_out, "update strategy is OnDelete")
    (old,) = await stage.pods("app=manual")
    await stage.delete(PODS, "manual-0")
    await ours
    (new,) = await stage.pods("app=manual")
    assert new["spec"]["containers"][0]["image"] == "example.test/v2"
    uid = old["metadata"]["uid"]
    await wait_for_deletion(stage.cluster.client, PODS, "manual-0", namespace=stage.namespace, uid=uid, timeout=0)


def partition(ordinal: int) -> dict:
    return {"updateStrategy": {"rollingUpdate": {"partition": ordinal}}}


async def versions(stage: Stage, name: str) -> list[str]:
    return [pod["spec"]["containers"][0]["image"].rpartition("/")[2] for pod in await stage.pods(f"app={name}")]


async def canary(stage: Stage, name: str, ordinal: int) -> None:
    """Create a StatefulSet of three pods with the image `none`, and update those from this ordinal on to `v2`."""
    await stage.workload(STATEFUL_SETS, name, replicas=3, **partition(ordinal))
    await stage.wait(STATEFUL_SETS, name, rolled_out)
    await stage.update(STATEFUL_SETS, name, "v2")
    await stage.wait(STATEFUL_SETS, name, rolled_out)
    assert await versions(stage, name) == ["none"] * ordinal + ["v2"] * (3 - ordinal)


async def roll_back_until_stalled(stage: Stage, name: str) -> None:
    """Roll a canary back with partition 2, and return once one pod remains. kubectl already reports success then."""
    generation = (await stage.update(STATEFUL_SETS, name, "none", **partition(2)))["metadata"]["generation"]
    counters = {"replicas": 3, "readyReplicas": 3, "currentReplicas": 2, "updatedReplicas": 2}
    expected = {"observedGeneration": generation, **counters}
    await stage.wait(STATEFUL_SETS, name, lambda obj: expected.items() <= obj["status"].items())
    await (await stage.kubectl(f"rollout status statefulset/{name}")).ends(0, "roll out complete")


@scene
async def partition_is_rolled_back(stage: Stage) -> None:
    await canary(stage, "canary", 2)
    await stage.patch(PODS, "canary-2", {"metadata": {"annotations": {"realapi/stops-after": "never"}}})
    await roll_back_until_stalled(stage, "canary")
    ours = await stage.begin(STATEFUL_SETS, "canary", rolled_out)
    await times_out(stage, STATEFUL_SETS, "canary", rolled_out, "updatedReplicas=2")
    assert await versions(stage, "canary") == ["none", "none", "v2"]
    await stage.delete(PODS, "canary-2", "gracePeriodSeconds=0")
    await ours
    assert await versions(stage, "canary") == ["none"] * 3


@scene
async def rollback_leaves_a_pod_below_the_partition(stage: Stage) -> None:
    """The StatefulSet has the same spec and counters as in the previous scene, so the verdict must be the same."""
    await canary(stage, "stranded", 1)
    await roll_back_until_stalled(stage, "stranded")
    await times_out(stage, STATEFUL_SETS, "stranded", rolled_out, r"below its partition \(2\), delete that pod")
    assert await versions(stage, "stranded") == ["none", "v2", "none"]
    await stage.delete(PODS, "stranded-1")
    await stage.wait(STATEFUL_SETS, "stranded", rolled_out)
    assert await versions(stage, "stranded") == ["none"] * 3


@scene
async def partition_is_rolled_back_step_by_step(stage: Stage) -> None:
    await canary(stage, "stepwise", 1)
    for ordinal, expected in ((2, ["none", "v2", "none"]), (1, ["none"] * 3), (0, ["none"] * 3)):
        await stage.update(STATEFUL_SETS, "stepwise", "none", **partition(ordinal))
        await wait_for_step(stage.cluster.client, stage.namespace, "stepwise", ordinal)
        assert await versions(stage, "stepwise") == expected


@scene
async def partition_holds_back_every_pod(stage: Stage) -> None:
    await canary(stage, "held", 2)
    for ordinal in (3, 9):
        await stage.update(STATEFUL_SETS, "held", "none", **partition(ordinal))
        await stage.wait(STATEFUL_SETS, "held", rolled_out)
        await (await stage.kubectl("rollout status statefulset/held")).ends(0, "roll out complete")
    assert await versions(stage, "held") == ["none", "none", "v2"]


@scene
async def partition_is_scaled_and_raised(stage: Stage) -> None:
    await canary(stage, "grown", 2)
    for version, spec, expected in (
        ("v2", {"replicas": 4}, ["none", "none", "v2", "v2"]),
        ("v2", partition(3), ["none", "none", "v2", "v2"]),
        ("none", {"replicas": 5, **partition(2)}, ["none"] * 5),
    ):
        await stage.update(STATEFUL_SETS, "grown", version, **spec)
        await stage.wait(STATEFUL_SETS, "grown", rolled_out)
        assert await versions(stage, "grown") == expected
        await (await stage.kubectl("rollout status statefulset/grown")).ends(0, "roll out complete")


@scene
async def on_delete_is_rolled_back(stage: Stage) -> None:
    await stage.workload(STATEFUL_SETS, "by-hand", replicas=2, updateStrategy={"type": "OnDelete"})
    await stage.wait(STATEFUL_SETS, "by-hand", rolled_out)
    await stage.update(STATEFUL_SETS, "by-hand", "v2")
    await stage.wait(STATEFUL_SETS, "by-hand", lambda obj: obj["status"]["observedGeneration"] == 2)
    await stage.delete(PODS, "by-hand-1")
    await stage.wait(STATEFUL_SETS, "by-hand", lambda obj: obj["status"].get("updatedReplicas") == 1)
    await stage.update(STATEFUL_SETS, "by-hand", "none")
    await stage.wait(STATEFUL_SETS, "by-hand", lambda obj: obj["status"]["observedGeneration"] == 3)
    await times_out(stage, STATEFUL_SETS, "by-hand", rolled_out, "update strategy is OnDelete")
    await stage.delete(PODS, "by-hand-1")
    await stage.wait(STATEFUL_SETS, "by-hand", rolled_out)
    assert await versions(stage, "by-hand") == ["none"] * 2


@scene
async def generation_is_a_string(stage: Stage) -> None:
    widgets = await stage.cluster.widgets()
    await stage.cluster.discovered(widgets)
    await stage.create(widgets, "argo", spec={"image": "v1"})
    status = {"observedGeneration": "1", "conditions": [{"type": "Healthy", "status": "True"}]}
    await stage.patch(widgets, "argo", {"status": status}, "status")
    await stage.patch(widgets, "argo", {"spec": {"image": "v2"}})
    await (await stage.kubectl(f"wait --for=condition=Healthy {widgets}/argo")).ends(0, MET)
    await times_out(stage, widgets, "argo", has_condition("Healthy"), "has not observed generation 2")
    for observed in ("2", "7565448966"):
        await stage.patch(widgets, "argo", {"status": {"observedGeneration": observed}}, "status")
        await stage.wait(widgets, "argo", has_condition("Healthy"), timeout=0)


@scene
async def image_cannot_be_pulled(stage: Stage) -> None:
    await stage.pod("pull", ready_after="never")
    await stage.wait(PODS, "pull", has_condition("Ready", "False"))
    waiting = {"reason": "ImagePullBackOff", "message": 'Back-off pulling image "example.test/none"'}
    status = {"containerStatuses": [{"name": "c", "state": {"waiting": waiting}}]}
    await stage.patch(PODS, "pull", {"status": status}, "status")
    await times_out(stage, PODS, "pull", pod_ready, r"container c is waiting \(ImagePullBackOff: .*example\.test/none")
    await (await stage.watching("wait --for=condition=Ready pod/pull")).keeps_waiting()


@functools.cache
def outcomes(kubeconfig: Path) -> dict[str, BaseException | None]:
    async def play() -> list[BaseException | None]:
        async with staged(kubeconfig, nodes=1) as stage:
            plays = [asyncio.wait_for(one(stage), GIVE_UP_SECONDS) for one in SCENES.values()]
            return await asyncio.gather(*plays, return_exceptions=True)

    return dict(zip(SCENES, asyncio.run(play()), strict=True))


@pytest.mark.parametrize("name", SCENES)
def test_wait_for_and_kubectl_handle_edge_cases_as_documented(
    name: str, core_kubeconfig: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """When a Job fails, `wait_for` should raise an error, whereas `kubectl wait --for=condition=Complete` keeps
    waiting. Each of the other test cases compares `wait_for` with kubectl in another edge case.
    """
    monkeypatch.setattr("informer._waits.observer.LOOK_SECONDS", GIVE_UP_SECONDS)
    if (failure := outcomes(core_kubeconfig)[name]) is not None:
        raise failure
