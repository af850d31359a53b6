"""The verdict of each condition, for each representation of an object. tests/real compares them with kubectl's."""

import json

import pytest
from kubernetes_asyncio import client

from informer import KubeObject, Resource, WaitError
from informer._models.read.reader import Reader
from informer.conditions import has_condition, job_succeeded, pod_ready, pod_succeeded, rolled_out
from tests.waits.objects import COMPLETE, FAILED, condition

EARLY, LATE = "2026-01-01T00:00:00Z", "2026-01-01T00:10:00Z"
TERMINATING = {"deletionTimestamp": LATE}
READY = {"phase": "Running", "conditions": [condition("Ready")]}
STUCK = [condition("Progressing", "False", reason="ProgressDeadlineExceeded", lastUpdateTime=LATE)]
POD = {"containers": [{"name": "main"}]}
WORKLOAD = {"selector": {}, "template": {"spec": POD}}


def made(kind, spec, status, metadata=None):
    metadata = {"name": "web", "namespace": "shop", "generation": 2, **(metadata or {})}
    return {"kind": kind, "metadata": metadata, "spec": spec, "status": status}


def job(status):
    return made("Job", WORKLOAD, status)


def pod(status, metadata=None):
    return made("Pod", POD, status, metadata)


def deployment(metadata=None, wanted=3, **status):
    done = {"observedGeneration": 2, "replicas": 3, "updatedReplicas": 3, "availableReplicas": 3}
    return made("Deployment", {**WORKLOAD, "replicas": wanted}, done | status, metadata)


def stateful_set(spec=None, **status):
    done = {"observedGeneration": 2, "replicas": 3, "updatedReplicas": 3, "readyReplicas": 3}
    strategy = {"type": "RollingUpdate", "rollingUpdate": {"partition": 0}}
    whole = {**WORKLOAD, "serviceName": "web", "replicas": 3, "updateStrategy": strategy, **(spec or {})}
    return made("StatefulSet", whole, done | status)


def strategy(kind, **rolling):
    return {"updateStrategy": {"type": kind, **({"rollingUpdate": rolling} if rolling else {})}}


def rolled_back(partition, updated):
    revisions = {"currentRevision": "a", "updateRevision": "a"}
    return stateful_set(strategy("RollingUpdate", partition=partition), updatedReplicas=updated, **revisions)


def daemon_set(**status):
    counters = ("desiredNumberScheduled", "currentNumberScheduled", "updatedNumberScheduled", "numberAvailable")
    done = {"observedGeneration": 2, "numberMisscheduled": 0, "numberReady": 2, **dict.fromkeys(counters, 2)}
    return made("DaemonSet", {**WORKLOAD, **strategy("RollingUpdate")}, done | status)


def written(time, part):
    return {
        "managedFields": [{"manager": "scaler", "fieldsV1": {"f:spec": {}}}, {"time": time, "fieldsV1": {part: {}}}]
    }


CASES = {
    "complete Job": (job_succeeded, job(COMPLETE), True),
    "Job that retries": (job_succeeded, job({"failed": 2, "succeeded": 1}), False),
    "Job that has not failed": (job_succeeded, job({"conditions": [condition("Failed", "False")]}), False),
    "failed Job": (job_succeeded, job(FAILED), "BackoffLimitExceeded"),
    "succeeded pod": (pod_succeeded, pod({"phase": "Succeeded"}), True),
    "terminating pod may succeed": (pod_succeeded, pod(READY, TERMINATING), False),
    "evicted pod": (pod_succeeded, pod({"phase": "Failed", "reason": "Evicted"}), "Evicted"),
    "ready pod": (pod_ready, pod(READY), True),
    "pending pod": (pod_ready, pod({"phase": "Pending"}), False),
    "pod with a new image": (pod_ready, pod({**READY, "observedGeneration": 1}), False),
    "terminating pod": (pod_ready, pod(READY, TERMINATING), "Deleted"),
    "completed pod": (pod_ready, pod({"phase": "Succeeded"}), "Succeeded"),
    "failed pod": (pod_ready, pod({**READY, "phase": "Failed"}), "Failed"),
    "other case": (has_condition("ready", "true"), pod(READY), True),
    "other status": (has_condition("Ready", "False"), pod(READY), False),
    "missing condition": (has_condition("Ready", "False"), pod({}), False),
    "Deployment": (rolled_out, deployment(), True),
    "old generation": (rolled_out, deployment(observedGeneration=1), False),
    "old pod": (rolled_out, deployment(replicas=4), False),
    "pod not updated": (rolled_out, deployment(updatedReplicas=2), False),
    "pod not available": (rolled_out, deployment(availableReplicas=2), False),
    "scaling down": (rolled_out, deployment(wanted=2), False),
    "scaled to zero": (rolled_out, made("Deployment", {**WORKLOAD, "replicas": 0}, {"observedGeneration": 2}), True),
    "never observed": (rolled_out, made("Deployment", {**WORKLOAD, "replicas": 0}, {}), False),
    "terminating Deployment": (rolled_out, deployment(TERMINATING), "Deleted"),
    "stuck": (
        rolled_out,
        deployment(written(EARLY, "f:spec"), replicas=4, conditions=STUCK),
        "ProgressDeadlineExceeded",
    ),
    "stuck, status written": (
        rolled_out,
        deployment(written(LATE, "f:status"), replicas=4, conditions=STUCK),
        "ProgressDeadlineExceeded",
    ),
    "rolled back": (rolled_out, deployment(written(LATE, "f:spec"), replicas=4, conditions=STUCK), False),
    "stuck in the old generation": (rolled_out, deployment(observedGeneration=1, replicas=4, conditions=STUCK), False),
    "complete, failure not cleared": (rolled_out, deployment(conditions=STUCK), False),
    "StatefulSet": (rolled_out, stateful_set(), True),
    "member not ready": (rolled_out, stateful_set(readyReplicas=2), False),
    "member not updated": (rolled_out, stateful_set(updatedReplicas=2), False),
    "member to remove": (rolled_out, stateful_set({"replicas": 2}), False),
    "member not available": (rolled_out, stateful_set({"minReadySeconds": 9}, availableReplicas=2), False),
    "members available": (rolled_out, stateful_set({"minReadySeconds": 9}, availableReplicas=3), True),
    "partition": (rolled_out, stateful_set(strategy("RollingUpdate", partition=2), updatedReplicas=1), True),
    "partition, two revisions": (
        rolled_out,
        stateful_set(
            strategy("RollingUpdate", partition=2), updatedReplicas=1, currentRevision="a", updateRevision="b"
        ),
        True,
    ),
    "partition, rolling back": (rolled_out, rolled_back(partition=2, updated=2), False),
    "partition, one of two pods rolled back": (rolled_out, rolled_back(partition=1, updated=2), False),
    "partition, rolled back": (rolled_out, rolled_back(partition=2, updated=3), True),
    "rollback held by a partition of all pods": (rolled_out, rolled_back(partition=3, updated=2), True),
    "rollback held by a partition above the replicas": (rolled_out, rolled_back(partition=9, updated=0), True),
    "revision not promoted": (rolled_out, stateful_set(strategy("RollingUpdate"), updateRevision="b"), False),
    "rolled back halfway": (rolled_out, stateful_set(strategy("RollingUpdate"), updatedReplicas=2), False),
    "OnDelete": (rolled_out, stateful_set(strategy("OnDelete"), updatedReplicas=0), False),
    "OnDelete, replaced": (rolled_out, stateful_set(strategy("OnDelete"), updateRevision="b"), True),
    "DaemonSet": (rolled_out, daemon_set(), True),
    "daemon not updated": (rolled_out, daemon_set(updatedNumberScheduled=1), False),
    "daemon not available": (rolled_out, daemon_set(numberAvailable=1), False),
}


def representations(whole):
    """The object as a dict, and as the item of a list, which has no kind, in a KubeObject and in a client's class."""
    listed = KubeObject.parse(json.dumps({key: value for key, value in whole.items() if key != "kind"}).encode())
    model = getattr(client, f"V1{whole['kind']}")
    yield from (whole, listed)
    if whole["kind"] != "Pod" or "observedGeneration" not in whole["status"]:  # older clients lack that field
        yield Reader(model, Resource("", "v1", "things")).read(listed)


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("case", CASES)
def test_condition_returns_its_verdict_or_raises_on_failure(case) -> None:
    """When a predicate such as `pod_ready` or `job_succeeded` is given an object, it should return whether the object
    has reached that state, or raise WaitError if the object has failed.
    """
    met, whole, expected = CASES[case]
    for obj in representations(whole):
        if isinstance(expected, bool):
            assert met(obj) is expected
            continue
        with pytest.raises(WaitError, match=f"{whole['kind']} shop/web") as raised:
            met(obj)
        assert raised.value.reason == expected
        assert raised.value.object is obj


@pytest.mark.parametrize(
    ("of_status", "of_condition", "expected"),
    [(1, None, False), (2, None, True), (2, 1, False), (1, 2, True), (None, None, True), ("1a2b", None, True)],
)
def test_observed_generation_of_the_condition_takes_precedence(of_status, of_condition, expected) -> None:
    """When a status condition has its own `observedGeneration`, `has_condition` should use that value instead of
    `status.observedGeneration` to decide whether the condition is up to date, as kubectl does.
    """
    ready = condition("Ready") | ({"observedGeneration": of_condition} if of_condition else {})
    widget = made("Widget", {}, {"observedGeneration": of_status, "conditions": [ready]})
    assert has_condition("Ready")(widget) is expected


@pytest.mark.parametrize(
    ("observed", "expected"),
    [
        *[(older, False) for older in ("0", "1", "9")],
        *[(not_older, True) for not_older in ("10", "11")],
        *[(a_hash, True) for a_hash in ("5d8f7c9b4", "7565448966", "00000007", "9" * 5000)],
        *[(other, True) for other in ("", "-1", " 1", "1\n", "1.0", "0_1", "²")],
    ],
    ids=lambda value: repr(value)[:20],
)
def test_older_observed_generation_string_makes_a_condition_stale(observed, expected) -> None:
    """When `metadata.generation` is 10 and `observedGeneration` is the string "9", `has_condition` should return False,
    because the status is stale. A hash such as "5d8f7c9b4" in `observedGeneration` should be ignored.
    """
    of_status = {"observedGeneration": observed, "conditions": [condition("Ready")]}
    of_condition = {"conditions": [condition("Ready", observedGeneration=observed)]}
    for status in (of_status, of_condition):
        assert has_condition("Ready")(made("Rollout", {}, status, {"generation": 10})) is expected


@pytest.mark.parametrize("ignored", [None, "5d8f7c9b4", "7565448966"])
@pytest.mark.parametrize(("of_status", "expected"), [(9, False), ("9", False), (10, True)])
def test_unusable_generation_falls_back_to_that_of_the_status(ignored, of_status, expected) -> None:
    """When a condition's `observedGeneration` is null or a hash such as "5d8f7c9b4", `has_condition` should use
    `status.observedGeneration` instead, as kubectl does.
    """
    status = {"observedGeneration": of_status, "conditions": [condition("Ready", observedGeneration=ignored)]}
    assert has_condition("Ready")(made("Rollout", {}, status, {"generation": 10})) is expected


def test_failed_pod_error_names_the_container_and_exit_code() -> None:
    """When `pod_succeeded` is called on a failed pod, it should raise a WaitError that names the terminated container
    and its exit code.
    """
    killed = [{"name": "main", "state": {"terminated": {"exitCode": 137, "reason": "OOMKilled"}}}]
    with pytest.raises(WaitError, match=r"container main exited with 137 \(OOMKilled\)"):
        pod_succeeded(pod({"phase": "Failed", "containerStatuses": killed}))


@pytest.mark.parametrize("met", [job_succeeded, pod_ready, pod_succeeded, rolled_out, has_condition("Ready")])
def test_missing_object_does_not_meet_a_condition(met) -> None:
    """When a predicate such as `pod_ready` is given None, which stands for a missing object, it should return False."""
    assert met(None) is False


def test_wrong_kind_or_argument_raises() -> None:
    """When a predicate is given an unsuitable argument, such as a Deployment passed to `pod_ready`, it should raise
    TypeError or ValueError instead of returning False.
    """
    with pytest.raises(TypeError, match="for a Pod, not a 'Deployment'"):
        pod_ready(deployment())
    with pytest.raises(TypeError, match="for a Job, not a 'Pod'"):
        job_succeeded(client.V1Pod())
    with pytest.raises(TypeError, match="snake_case"):
        pod_ready(client.V1Pod(metadata=client.V1ObjectMeta(name="web")).to_dict())
    with pytest.raises(TypeError, match="must be strings"):
        has_condition("Ready", False)
    with pytest.raises(ValueError, match="not a valid condition type"):
        has_condition("Ready=False")


def test_failed_workload_points_to_its_pods() -> None:
    """When `job_succeeded` or `rolled_out` is given a failed workload, its WaitError should include a `kubectl describe
    pods` command for that workload. For an indexed Job, it should also list the failed indexes.
    """
    spec = {**WORKLOAD, "selector": {"matchLabels": {"app": "web"}}}
    with pytest.raises(WaitError, match=r"failed indexes are 1,3-5; .*`kubectl describe pods -n shop -l app=web`"):
        job_succeeded(made("Job", spec, {**FAILED, "failedIndexes": "1,3-5"}))
    with pytest.raises(WaitError, match="`kubectl describe pods -n shop -l app=web`"):
        rolled_out(made("Deployment", spec, {"observedGeneration": 2, "conditions": STUCK}))


def test_watch_event_in_place_of_an_object_raises() -> None:
    """When a predicate such as `pod_ready` is given a watch event instead of the event's object, it should raise
    instead of returning False forever.
    """
    with pytest.raises(TypeError, match="watch event"):
        job_succeeded({"type": "MODIFIED", "object": job(COMPLETE)})
