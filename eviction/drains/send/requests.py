"""The requests of a drain, and what their failures mean. Every read here is a consistent one."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterable
from contextlib import suppress
from email.utils import parsedate_to_datetime
from typing import Any, Final, NamedTuple, TypeVar

import msgspec
from attrs import define

from eviction.decide.backoff import MAX_REFUSALS
from eviction.decide.pods import PodRef
from eviction.decide.refusal import Refusal
from eviction.decide.status import MAX_RETRY_AFTER
from eviction.drains.objects import NODES, PODS, Node, Pod, PodList, decode_pod, require_node_name
from eviction.send.request import delete_pod, post_eviction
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

REQUESTS_AT_ONCE: Final = 20
UNDONE: Final = "CordonUndone"
"""The reason of an `ApiError` about a cordon that the server accepts, but that does not hold."""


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
        found = msgspec.json.decode(reply.checked(what, path=path), type=kind)
    except (msgspec.DecodeError, ValueError, RecursionError) as error:
        raise ApiError(f"{what}: unreadable answer: {error}", reason="UnreadableAnswer") from None
    try:
        return found, parsedate_to_datetime(reply.headers.get("Date", "")).timestamp()
    except (ValueError, OverflowError):
        return found, time.time()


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
