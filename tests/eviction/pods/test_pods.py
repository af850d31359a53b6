"""PodRef and pods_to_evict: which pods a drain takes, as `kubectl drain --ignore-daemonsets` decides."""

import json
from types import SimpleNamespace
from typing import Any

import pytest
from kubernetes_asyncio.client import (
    V1EmptyDirVolumeSource,
    V1ObjectMeta,
    V1OwnerReference,
    V1Pod,
    V1PodSpec,
    V1PodStatus,
    V1Volume,
)

from eviction import PodRef, pods_to_evict
from informer import KubeObject


def pod(
    name: str, owner: str | None = "ReplicaSet", *, phase: str = "Running", emptydir: bool = False, **metadata: Any
) -> dict[str, Any]:
    owners = (
        [] if owner is None else [{"apiVersion": "apps/v1", "kind": owner, "name": "x", "uid": "x", "controller": True}]
    )
    identity = {"name": name, "namespace": "shop", "uid": f"uid-{name}"}
    return {
        "metadata": {**identity, "ownerReferences": owners, **metadata},
        "spec": {
            "volumes": [{"name": "tmp", "emptyDir": {}}] if emptydir else [{"name": "c", "configMap": {"name": "c"}}]
        },
        "status": {"phase": phase},
    }


MIRROR = {"kubernetes.io/config.mirror": "x"}
GARBAGE_COLLECTED = [{"apiVersion": "v1", "kind": "ConfigMap", "name": "x", "uid": "x"}]
PODS: dict[str, tuple[dict[str, Any], dict[str, bool], bool | str]] = {
    "of a ReplicaSet": (pod("a"), {}, True),
    "of a DaemonSet": (pod("a", "DaemonSet"), {}, False),
    "of a DaemonSet, with force": (pod("a", "DaemonSet"), {"force": True}, False),
    "of a DaemonSet, finished": (pod("a", "DaemonSet", phase="Failed"), {}, True),
    "static": (pod("a", "Node", annotations=MIRROR), {"force": True}, False),
    "static, without an owner": (pod("a", None, annotations=MIRROR), {}, False),
    "bare": (pod("a", None), {}, r"without a controller \(force=True evicts them\): shop/a"),
    "bare, with force": (pod("a", None), {"force": True}, True),
    "bare, finished": (pod("a", None, phase="Succeeded"), {}, True),
    "with an owner that is no controller": (pod("a", ownerReferences=GARBAGE_COLLECTED), {}, "without a controller"),
    "with an emptyDir": (pod("a", emptydir=True), {}, r"emptyDir volume \(delete_emptydir_data=True evicts them\): shop/a"),
    "with an emptyDir, allowed": (pod("a", emptydir=True), {"delete_emptydir_data": True}, True),
    "with an emptyDir, finished": (pod("a", emptydir=True, phase="Succeeded"), {}, True),
    "bare, with an emptyDir": (pod("a", None, emptydir=True), {"force": True}, "emptyDir"),
}  # fmt: skip


@pytest.mark.parametrize(("body", "options", "expected"), PODS.values(), ids=PODS)
@pytest.mark.parametrize("form", ["dict", "informer's object"])
def test_pods_are_selected_as_in_kubectl(
    body: dict[str, Any], options: dict[str, bool], expected: bool | str, form: str
) -> None:
    """When `pods_to_evict` filters a node's pods, it should skip DaemonSet and static pods. As in `kubectl drain`, an
    unmanaged pod or an `emptyDir` volume should be an error unless the matching option allows it.
    """
    given = body if form == "dict" else KubeObject.parse(json.dumps(body).encode())
    if isinstance(expected, str):
        with pytest.raises(ValueError, match=expected):
            pods_to_evict([pod("other"), given], **options)
    else:
        assert [ref.name for ref in pods_to_evict([given], **options)] == (["a"] if expected else [])


def test_client_models_are_selected_like_dicts() -> None:
    """When pods are `V1Pod` objects instead of dicts, `pods_to_evict` should still select a ReplicaSet's pod for
    eviction, and raise a ValueError for a pod with an `emptyDir` volume.
    """
    owner = V1OwnerReference(api_version="apps/v1", kind="ReplicaSet", name="x", uid="x", controller=True)
    meta = V1ObjectMeta(name="a", namespace="shop", uid="u", owner_references=[owner])
    volume = V1Volume(name="tmp", empty_dir=V1EmptyDirVolumeSource())
    status = V1PodStatus(phase="Running")
    assert pods_to_evict([V1Pod(metadata=meta, spec=V1PodSpec(containers=[]), status=status)])[0].key == "shop/a"
    with pytest.raises(ValueError, match="emptyDir"):
        pods_to_evict([V1Pod(metadata=meta, spec=V1PodSpec(containers=[], volumes=[volume]), status=status)])


def test_pod_refs_are_rejected() -> None:
    """When `pods_to_evict` is given a `PodRef` instead of a full pod, it should raise a TypeError, because it needs the
    pod's `ownerReferences`.
    """
    with pytest.raises(TypeError, match="shop/a, which does not record the pod's controller"):
        pods_to_evict([PodRef(name="a", namespace="shop", uid="u")])


def test_a_skipped_pod_does_not_hide_later_pods() -> None:
    """When a DaemonSet pod comes first in the list, `pods_to_evict` should skip it and still return the next pod."""
    assert [ref.name for ref in pods_to_evict([pod("agent", "DaemonSet"), pod("web")])] == ["web"]


def test_a_pod_without_a_status_has_an_unknown_state() -> None:
    """When a pod has no status, `PodRef.of` should set `phase` to an empty string and `ready` to None (unknown)."""
    ref = PodRef.of({"metadata": pod("a")["metadata"]})
    assert (ref.phase, ref.ready) == ("", None)


def test_a_dict_in_snake_case_is_read() -> None:
    """When a pod dict has a snake_case `deletion_timestamp`, as the Python client's `to_dict()` produces, `PodRef.of`
    should recognize the pod as terminating.
    """
    assert PodRef.of(pod("a", deletion_timestamp="2026-01-01T00:00:00Z")).terminating


def test_a_uid_that_is_not_a_string_counts_as_missing() -> None:
    """When a pod's uid is a number, `PodRef.of` should treat the uid as missing and raise a ValueError that says "no
    metadata.uid".
    """
    with pytest.raises(ValueError, match=r"no metadata\.uid"):
        PodRef.of(pod("a", uid=7))


def test_static_pod_of_the_dynamic_client_is_skipped() -> None:
    """When `pods_to_evict` is given a static pod and an ordinary pod from the Kubernetes dynamic client, it should
    select only the ordinary pod.
    """
    dynamic = pytest.importorskip("kubernetes.dynamic.resource")
    pods = [pod("static", "Node", annotations=MIRROR), pod("web", annotations={"team": "shop"})]
    selected = pods_to_evict(dynamic.ResourceInstance(None, {"kind": "Pod", **one}) for one in pods)
    assert [ref.name for ref in selected] == ["web"]


def test_pykube_pod_is_read_through_its_dict() -> None:
    """When pods come from pykube-ng, which keeps their spec in `obj`, it should protect their emptyDir data."""
    raw = [pod("cache", emptydir=True), pod("plain"), pod("job", emptydir=True, phase="Succeeded")]
    pods = [SimpleNamespace(obj=one, metadata=one["metadata"]) for one in raw]
    assert len(pods_to_evict(pods, delete_emptydir_data=True)) == 3
    with pytest.raises(ValueError, match=r"with an emptyDir volume .*: shop/cache$"):
        pods_to_evict(pods)


@pytest.mark.parametrize("flag", ["force", "delete_emptydir_data"])
def test_flag_must_be_a_bool(flag: str) -> None:
    """When a flag is the string "false", it should raise instead of taking that for consent."""
    with pytest.raises(TypeError, match=f"{flag} must be True or False"):
        pods_to_evict([pod("cache", None, emptydir=True)], **{flag: "false"})


def test_terminating_pod_needs_no_consent() -> None:
    """When an unmanaged pod with an emptyDir volume is terminating, it should be selected, so that it is waited for."""
    (ref,) = pods_to_evict([pod("cache", None, emptydir=True, deletionTimestamp="2030-01-01T00:00:00Z")])
    assert ref.terminating
