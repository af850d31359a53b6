"""The fields of nodes and pods that a drain needs, and the requests for them. Every read here is a consistent one.

They are Structs because an informer may hold one for each pod of the cluster.
"""

from __future__ import annotations

import asyncio
import re
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterable
from contextlib import suppress
from datetime import datetime
from email.utils import parsedate_to_datetime
from typing import Any, Final, NamedTuple, TypedDict, TypeVar

import msgspec
from attrs import define, frozen

from eviction._request import delete_pod, post_eviction
from eviction._status import MAX_RETRY_AFTER
from eviction.pods import FINISHED, PodRef
from eviction.refusal import Refusal
from informer.client.http.single_request import exchange
from informer.client.http.transport import errors_as_api_error
from informer.client.lister_watcher import ApiListerWatcher
from informer.core.errors import ApiError
from informer.core.objects import KubeObject
from informer.core.resource import Resource
from informer.core.tasks import TaskGroup
from informer.listerwatcher import timeouts
from informer.listerwatcher.paging import pages
from informer.listerwatcher.protocol import Item, ListOptions, OnItem, Page, Withheld

T = TypeVar("T")

NODES: Final = Resource("", "v1", "nodes", kind="Node", namespaced=False)
PODS: Final = Resource("", "v1", "pods", kind="Pod")
BUDGETS: Final = [
    Resource("policy", one, "poddisruptionbudgets", kind="PodDisruptionBudget") for one in ("v1", "v1beta1")
]

REQUESTS_AT_ONCE: Final = 20
MAX_REFUSALS: Final = 3
"""Refusals in a row that end a drain. One is not enough: an API server that has just started refuses valid accounts."""
UNDONE: Final = "CordonUndone"
"""The reason of an `ApiError` about a cordon that the server accepts, but that does not hold."""

_CRITICAL: Final = ("system-cluster-critical", "system-node-critical")
_CORDON_TAINT: Final = "node.kubernetes.io/unschedulable"
_NODE_NAME: Final = re.compile(r"[a-z0-9]([-.a-z0-9]{0,251}[a-z0-9])?")

_Annotations = TypedDict("_Annotations", {"kubernetes.io/config.mirror": str}, total=False)


class Client(NamedTuple):
    """The caller's ApiClient, the function that renews its credentials, and the caller's limit for each request."""

    api: Any
    on_unauthorized: Callable[[], Awaitable[None]] | None = None
    request_seconds: float | None = None

    def source(
        self, resource: Resource, field_selector: str, label_selector: str = "", namespace: str | None = None
    ) -> ApiListerWatcher:
        """Return a source to list or watch."""
        return ApiListerWatcher(
            self.api,
            resource,
            namespace=namespace,
            field_selector=field_selector,
            label_selector=label_selector,
            on_unauthorized=self.on_unauthorized,
        )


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


async def read_node(client: Client, name: str) -> tuple[Node, float]:
    """Return a node, and the time on the server's clock."""
    return await _node_request(client, "GET", name)


async def set_cordoned(client: Client, name: str, *, cordoned: bool, dry_run: bool = False) -> tuple[Node, float]:
    """Cordon or uncordon a node, and return as `read_node` does."""
    node, server_time = await _node_request(
        client,
        "PATCH",
        name,
        body={"spec": {"unschedulable": cordoned or None}},
        content_type="application/merge-patch+json",
        # A field manager of its own keeps the cordon apart from the program's other writes.
        query={"fieldManager": "kube-informer-cordon"} | ({"dryRun": "All"} if dry_run else {}),
    )
    if node.spec.unschedulable != cordoned:
        raise ApiError(f"patch node {name}: an admission webhook or policy resets spec.unschedulable", reason=UNDONE)
    return node, server_time


async def _node_request(client: Client, method: str, name: str, **more: Any) -> tuple[Node, float]:
    return await _request(client, method, NODES, None, require_node_name(name), Node, **more)


async def _request(
    client: Client, method: str, resource: Resource, namespace: str | None, name: str, kind: type[T], **more: Any
) -> tuple[T, float]:
    what, path = f"{method} {resource.kind}".lower() + f" {name}", resource.path(namespace, name)
    limit = client.request_seconds or timeouts.ONE_OBJECT
    with errors_as_api_error(what, limit):
        reply = await exchange(client.api, method, path, timeout=limit, on_unauthorized=client.on_unauthorized, **more)
    try:
        found = msgspec.json.decode(reply.checked(what), type=kind)
    except (msgspec.DecodeError, ValueError, RecursionError) as error:
        raise ApiError(f"{what}: unreadable answer: {error}", reason="UnreadableAnswer") from None
    try:
        return found, parsedate_to_datetime(reply.headers.get("Date", "")).timestamp()
    except (ValueError, OverflowError):
        return found, time.time()


@frozen
class PodList:
    """The pods of one node, and by key the problem of each that cannot be read."""

    pods: list[Pod]
    unreadable: dict[str, str]
    resource_version: str


async def list_pods(client: Client, node: str) -> PodList:
    """Return the pods of a node, as they are now."""
    pods, unreadable, version = [], {}, ""

    def add(item: Item[KubeObject] | Withheld) -> None:
        if isinstance(item, Withheld):
            unreadable[item.key] = item.entry.summary
            return
        try:
            pods.append(decode_pod(item.object))
        except (msgspec.DecodeError, ValueError, RecursionError) as error:
            unreadable[item.key] = str(error)

    async for page in _pages(client, client.source(PODS, f"spec.nodeName={node}"), add):
        version = page.resource_version
        if page.unidentifiable:
            unreadable["a pod"] = "it has no usable name"
    return PodList(pods, unreadable, version)


async def find_pods(client: Client, namespace: str, label_selector: str) -> list[Pod]:
    """Return the readable pods of a namespace that have these labels, as they are now."""
    pods = []
    async for one in list_objects(client, PODS, label_selector=label_selector, namespace=namespace):
        with suppress(msgspec.DecodeError, ValueError, RecursionError):
            pods.append(decode_pod(one))
    return pods


async def list_objects(
    client: Client, resource: Resource, field_selector: str = "", label_selector: str = "", namespace: str | None = None
) -> AsyncIterator[KubeObject]:
    """Yield the readable objects of a resource, as they are now."""
    items: list[Item[KubeObject] | Withheld] = []
    async for _ in _pages(client, client.source(resource, field_selector, label_selector, namespace), items.append):
        for item in items:
            if not isinstance(item, Withheld):
                yield item.object
        items.clear()


async def _pages(
    client: Client, source: ApiListerWatcher, on_item: OnItem[KubeObject]
) -> AsyncIterator[Page[KubeObject]]:
    limit, all_pages = client.request_seconds, pages(source, ListOptions(), on_item)
    while True:
        try:
            async with asyncio.timeout(limit):
                page = await anext(all_pages, None)
        except TimeoutError:
            raise ApiError(f"list {source.resource}: no answer within {limit:g} s", reason="Timeout") from None
        if page is None:
            return
        yield page


async def remove_pod(
    client: Client, pod: PodRef, grace_period: int | None, *, delete: bool, dry_run: bool = False
) -> Refusal | None:
    """Evict a pod, or delete it past its budgets. Returns None if the server accepts that."""
    send, limit = delete_pod if delete else post_eviction, client.request_seconds or timeouts.ONE_OBJECT
    return await send(
        client.api, pod, limit, dry_run=dry_run, grace_period=grace_period, on_unauthorized=client.on_unauthorized
    )


async def read_object(client: Client, resource: Resource, namespace: str | None, name: str) -> dict[str, Any]:
    """Return one object."""
    return (await _request(client, "GET", resource, namespace, name, dict[str, Any]))[0]


def is_missing(node: str, error: ApiError) -> bool:
    """Return whether the API server says that there is no such node. A proxy that has lost its route answers 404 too."""
    return error.status == 404 and f'"{node}" not found' in str(error)


@define
class Failures:
    """The failures of one request in a row.

    Attributes:
        last: The latest; None if there is none.
        count: All of them.
        refusals: Those at the end that say no to the request itself, unlike an outage.
    """

    last: ApiError | None = None
    count: int = 0
    refusals: int = 0

    def add(self, error: ApiError) -> None:
        """Count one more."""
        refused = error.reason == UNDONE or (300 <= error.status < 500 and error.status not in (408, 409, 410, 429))
        self.last, self.count, self.refusals = error, self.count + 1, self.refusals + 1 if refused else 0

    @property
    def needs_human(self) -> bool:
        """True if waiting does not help."""
        return self.refusals >= MAX_REFUSALS

    @property
    def retry_in(self) -> float:
        """The seconds between the last failure and the next attempt."""
        asked = self.last.retry_after if self.last else None
        return max(2.0 ** min(self.count - 1, 4), min(asked or 0.0, MAX_RETRY_AFTER))


async def run_all(calls: Iterable[Coroutine[Any, Any, T]]) -> list[T]:
    """Run calls side by side. The first exception cancels the others and is raised as it is, not in a group."""
    try:
        async with TaskGroup() as group:
            tasks = [group.create_task(call) for call in calls]
    except ExceptionGroup as errors:
        raise errors.exceptions[0] from errors.exceptions[0].__cause__
    return [task.result() for task in tasks]
