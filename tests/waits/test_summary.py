"""The message of a timeout says what the object is waiting for."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from informer import KubeObject, conditions
from informer._waits.summary import summarize
from informer.resources import PODS, SECRETS
from tests.waits.objects import condition


def summary(resource=PODS, **parts):
    metadata = {"name": "web", "namespace": "shop", "generation": 2, **parts.pop("metadata", {})}
    return summarize(KubeObject.parse(json.dumps({"metadata": metadata, **parts}).encode()), resource)


def container(**state):
    return [{"name": "main", "state": state}]


def restarted(*, ready, **state):
    killed = {"terminated": {"exitCode": 137, "reason": "OOMKilled", "message": "its log"}}
    return {"status": {"containerStatuses": [{"name": "main", "ready": ready, "state": state, "lastState": killed}]}}


@pytest.mark.parametrize(
    ("parts", "expected"),
    [
        ({}, "it has no status"),
        ({"spec": {"paused": True, "replicas": 3}}, "it is paused (spec.paused); spec.replicas=3"),
        ({"spec": {"suspend": True}}, "it is suspended (spec.suspend)"),
        ({"status": {"observedGeneration": 1}}, "its controller has not observed generation 2 yet"),
        ({"status": {"observedGeneration": "1"}}, "its controller has not observed generation 2 yet"),
        ({"status": {"observedGeneration": "7565448966", "replicas": 1}}, "replicas=1"),
        (
            {"status": {"conditions": [condition("Ready", observedGeneration="1")]}},
            "Ready=True for an older generation",
        ),
        ({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}}, "it is terminating"),
        (
            {"status": {"containerStatuses": container(waiting={"reason": "ImagePullBackOff", "message": "web:9"})}},
            "container main is waiting (ImagePullBackOff: web:9)",
        ),
        (
            {"status": {"initContainerStatuses": container(terminated={"exitCode": 137, "message": "its log"})}},
            "container main exited with 137",
        ),
        (
            {"status": {"phase": "Pending", "conditions": [condition("PodScheduled", "False", message="no\nnode")]}},
            r"its phase is Pending; PodScheduled=False (no\nnode)",
        ),
        ({"status": {"conditions": [condition("Ready", observedGeneration=1)]}}, "Ready=True for an older generation"),
        (
            {"spec": {"template": {}, "selector": {"matchLabels": {"app": "a; b"}}}, "status": {"active": 1}},
            "active=1; for the state of its pods, run `kubectl describe pods -n shop -l 'app=a; b'`",
        ),
        (
            {"kind": "Job", "spec": {"template": {}, "selector": {"matchLabels": {"a": "b"}}}, "status": {"ready": 0}},
            (
                "ready=0; for the state of its pods, run `kubectl describe pods -n shop -l a=b`;"
                " if a pod is missing, run `kubectl describe job -n shop web`"
            ),
        ),
        (
            restarted(ready=False, waiting={"reason": "CrashLoopBackOff"}),
            "container main is waiting (CrashLoopBackOff); container main previously exited with 137 (OOMKilled)",
        ),
        (restarted(ready=False, running={}), "container main previously exited with 137 (OOMKilled)"),
        (
            {"status": {"phase": "Pending", "initContainerStatuses": container(running={})}},
            "init container main is running; its phase is Pending",
        ),
        ({"status": {"phase": "Running", "initContainerStatuses": container(running={})}}, "its phase is Running"),
        (
            {"status": {"conditions": [condition("FailureTarget")]}},
            "it will fail once its pods have terminated; FailureTarget=True",
        ),
    ],
)
def test_summary_names_what_blocks_the_object(parts, expected) -> None:
    """When `summarize` describes an object's status for a timeout error message, it should say why the object is not
    progressing, for example because `spec.paused` is set.
    """
    assert summary(**parts) == expected


def test_summary_omits_the_crash_of_a_recovered_container() -> None:
    """When `summarize` describes a pod's status for a timeout error message, it should not mention an earlier crash of
    a container that is Ready again.
    """
    assert "exited" not in summary(**restarted(ready=True, running={}))


@pytest.mark.parametrize(
    ("spec", "updated", "ready", "blocked"),
    [({}, 1, 1, True), ({}, 2, 1, False), ({}, 1, 2, False), ({"podManagementPolicy": "Parallel"}, 1, 1, False)],
)
def test_blocked_stateful_set_suggests_deleting_the_pod(spec, updated, ready, blocked) -> None:
    """When a StatefulSet's rollout is stuck on a pod that is not Ready, the text for `wait_for`'s timeout error should
    advise deleting that pod.
    """
    status = {"replicas": 2, "updatedReplicas": updated, "readyReplicas": ready}
    assert ("delete the broken pod" in summary(kind="StatefulSet", spec=spec, status=status)) == blocked


@pytest.mark.parametrize(("partition", "updated", "named"), [(2, 2, True), (2, 3, False), (0, 2, False), (3, 2, False)])
def test_pod_below_the_partition_suggests_lowering_it(partition, updated, named) -> None:
    """When a StatefulSet was rolled back but its `rollingUpdate.partition` keeps one pod on the abandoned revision, the
    text for `wait_for`'s timeout error should suggest lowering the partition.
    """
    spec = {"updateStrategy": {"rollingUpdate": {"partition": partition}}}
    status = {"replicas": 3, "updatedReplicas": updated, "currentRevision": "a", "updateRevision": "a"}
    assert ("lower the partition" in summary(kind="StatefulSet", spec=spec, status=status)) == named


def test_summary_of_a_sensitive_resource_omits_the_status() -> None:
    """When `wait_for` times out on a sensitive object such as a Secret, the error message should quote no value from
    the object's `status`.
    """
    assert "hunter2" not in summary(SECRETS, status={"phase": "hunter2"})


FIELDS = "conditions type status phase state waiting terminated exitCode containerStatuses observedGeneration selector"
JSON = st.recursive(
    st.none() | st.booleans() | st.integers(0, 3) | st.sampled_from(["", "True", "Ready", "a\nb"]),
    lambda inner: st.lists(inner, max_size=2) | st.dictionaries(st.sampled_from(FIELDS.split()), inner, max_size=3),
    max_leaves=8,
)


@pytest.mark.long
@given(JSON, JSON)
def test_status_of_any_shape_does_not_raise(spec, status) -> None:
    """When an object's `spec` and `status` contain arbitrary JSON, `summarize` should still produce a printable
    description for a timeout message, and `has_condition` should still return True or False.
    """
    assert summary(spec=spec, status=status).isprintable()
    assert conditions.has_condition("Ready")({"spec": spec, "status": status}) in {True, False}
