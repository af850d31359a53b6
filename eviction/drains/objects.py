"""The fields of nodes and pods that a drain needs. They are Structs because an informer may hold one for each pod of the cluster."""

from __future__ import annotations

import re
from datetime import datetime
from typing import Final, TypedDict, TypeVar

import msgspec
from attrs import frozen

from eviction.decide.pods import FINISHED, PodRef
from informer.core.changes import Added, Change, Removed, Updated
from informer.core.objects import KubeObject
from informer.core.resource import Resource

T = TypeVar("T")

NODES: Final = Resource("", "v1", "nodes", kind="Node", namespaced=False)
PODS: Final = Resource("", "v1", "pods", kind="Pod")
BUDGETS: Final = [
    Resource("policy", one, "poddisruptionbudgets", kind="PodDisruptionBudget") for one in ("v1", "v1beta1")
]

_CRITICAL: Final = ("system-cluster-critical", "system-node-critical")
_CORDON_TAINT: Final = "node.kubernetes.io/unschedulable"
_NODE_NAME: Final = re.compile(r"[a-z0-9]([-.a-z0-9]{0,251}[a-z0-9])?")

_Annotations = TypedDict("_Annotations", {"kubernetes.io/config.mirror": str}, total=False)


class _Fields(msgspec.Struct, rename="camel", frozen=True, gc=False):
    pass


class _Condition(_Fields, frozen=True):
    type: str = ""
    status: str = ""


class _Status(_Fields, frozen=True):
    phase: str = ""
    conditions: tuple[_Condition, ...] | None = None

    @property
    def ready(self) -> str | None:
        return next((one.status for one in self.conditions or () if one.type == "Ready"), None)

    @property
    def unschedulable(self) -> bool:
        return _Condition("PodScheduled", "False") in (self.conditions or ())


class _Owner(_Fields, frozen=True):
    kind: str = ""
    name: str = ""
    controller: bool | None = None


class _PodMetadata(_Fields, frozen=True):
    name: str
    namespace: str
    uid: str
    resource_version: str = ""
    deletion_timestamp: datetime | None = None
    deletion_grace_period_seconds: int | None = None
    labels: dict[str, str] | None = None
    annotations: _Annotations | None = None
    owner_references: tuple[_Owner, ...] | None = None
    finalizers: tuple[str, ...] | None = None


class _Toleration(_Fields, frozen=True):
    key: str = ""
    operator: str = ""
    value: str = ""
    effect: str = ""


class _Claim(_Fields, frozen=True):
    claim_name: str = ""


class _Volume(_Fields, frozen=True):
    name: str = ""
    empty_dir: _Fields | None = None
    ephemeral: _Fields | None = None
    persistent_volume_claim: _Claim | None = None


class _PodSpec(_Fields, frozen=True):
    node_name: str = ""
    priority_class_name: str = ""
    termination_grace_period_seconds: int | None = None
    tolerations: tuple[_Toleration, ...] | None = None
    volumes: tuple[_Volume, ...] | None = None


class Pod(_Fields, frozen=True):
    """A pod, shaped like a client's model so that `pods_to_evict` reads it."""

    metadata: _PodMetadata
    spec: _PodSpec
    status: _Status = _Status()

    def ref(self) -> PodRef:
        """Return the reference for an eviction."""
        meta, ready = self.metadata, self.status.ready
        return PodRef(
            name=meta.name,
            namespace=meta.namespace,
            uid=meta.uid,
            terminating=meta.deletion_timestamp is not None,
            labels=meta.labels or {},
            phase=self.status.phase,
            ready=None if ready is None else ready == "True",
        )

    @property
    def key(self) -> str:
        """`namespace/name`."""
        return f"{self.metadata.namespace}/{self.metadata.name}"

    @property
    def app(self) -> tuple[str, str, str]:
        """Namespace, kind and name of what creates the pod again, or else of the pod. All revisions of a Deployment are one."""
        meta = self.metadata
        owner = next((one for one in meta.owner_references or () if one.controller), _Owner("Pod", meta.name))
        revision = f"-{(meta.labels or {}).get('pod-template-hash')}"
        if owner.kind == "ReplicaSet" and owner.name.endswith(revision):
            return meta.namespace, "Deployment", owner.name.removesuffix(revision)
        return meta.namespace, owner.kind, owner.name

    @property
    def is_alive(self) -> bool:
        """True unless it is terminating or has finished."""
        return self.metadata.deletion_timestamp is None and self.status.phase not in FINISHED

    @property
    def critical(self) -> bool:
        """True if it has one of the two priority classes of the system."""
        return self.spec.priority_class_name in _CRITICAL

    @property
    def claims(self) -> list[tuple[str, str]]:
        """Namespace and name of its PersistentVolumeClaims."""
        meta, volumes = self.metadata, self.spec.volumes or ()
        names = [one.persistent_volume_claim.claim_name for one in volumes if one.persistent_volume_claim]
        names += [f"{meta.name}-{one.name}" for one in volumes if one.ephemeral is not None]
        return [(meta.namespace, name) for name in names]

    @property
    def tolerates_cordon(self) -> bool:
        """True if the scheduler may put it on a cordoned node."""
        return any(
            one.key in ("", _CORDON_TAINT)
            and one.effect in ("", "NoSchedule")
            and (one.operator == "Exists" or not one.value)
            for one in self.spec.tolerations or ()
        )


class _NodeMetadata(_Fields, frozen=True):
    name: str
    uid: str


class _NodeSpec(_Fields, frozen=True):
    unschedulable: bool = False


class _NodeStatus(_Status, frozen=True):
    volumes_attached: tuple[_Volume, ...] | None = None


class Node(_Fields, frozen=True):
    """A node."""

    metadata: _NodeMetadata
    spec: _NodeSpec = _NodeSpec()
    status: _NodeStatus = _NodeStatus()

    @property
    def unreachable(self) -> bool:
        """True if its kubelet has stopped reporting. One that reports "not ready" still ends its pods."""
        return self.status.ready == "Unknown"

    @classmethod
    def deleted(cls, name: str) -> Node:
        """Return what stands for a node that was deleted: it gets no new pods, and no kubelet may end those it has."""
        status = _NodeStatus(conditions=(_Condition("Ready", "Unknown"),))
        return cls(_NodeMetadata(name, ""), _NodeSpec(unschedulable=True), status)


def decode_pod(obj: KubeObject) -> Pod:
    """Decode a pod for an informer."""
    return msgspec.json.decode(obj.raw, type=Pod)


def decode_node(obj: KubeObject) -> Node:
    """Decode a node for an informer."""
    return msgspec.json.decode(obj.raw, type=Node)


def require_node_name(name: object) -> str:
    """Return the name, or refuse it. In a field selector a wrong one could select no pod, which reads as an empty node."""
    if not isinstance(name, str):
        raise TypeError(f"a node is given by its name, such as 'node-1', not as {type(name).__name__}")
    if not _NODE_NAME.fullmatch(name):
        raise ValueError(f"{name!r:.300} is not the name of a node: use one name as `kubectl get nodes` shows it")
    return name


@frozen
class PodList:
    """The pods of one node, and by key the problem of each that cannot be read."""

    pods: list[Pod]
    unreadable: dict[str, str]
    resource_version: str


def last_state(change: Change[T]) -> T | None:
    """Return the last readable state of the object that changed."""
    if isinstance(change, Added | Removed):
        return change.object
    return change.new if isinstance(change, Updated) else change.old
