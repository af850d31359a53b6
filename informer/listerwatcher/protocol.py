"""The `ListerWatcher` protocol between a source of objects and a cache: LIST pages, WATCH streams, and their items.

Wrap a source to filter or change what it brings, or write another one for tests. Each item has the object's identity
beside its value, so T needs no metadata of its own, and an unreadable object still has a key.
"""

from __future__ import annotations

import builtins
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from typing import Any, Generic, Protocol, TypeAlias, TypeVar

from attrs import field, frozen
from msgspec import Struct

from informer.core.objects import describe_value
from informer.core.quarantined import QuarantinedObject
from informer.core.resource import Resource
from informer.listerwatcher import timeouts

T_co = TypeVar("T_co", covariant=True)

NOT_IN_A_CLUSTER = "the object is not in a cluster; correct it at its source"
"""The `Problem.no_command` for the objects of a source whose `in_cluster` is False."""


class Item(Struct, Generic[T_co], gc=False, frozen=True):
    """One good object as the source saw it: identity beside the decoded value.

    Attributes:
        key: `namespace/name`, or `name` when cluster-scoped.
        uid: tells an object from another one that later has the same key.
        resource_version: as the server wrote it; versions that are no decimals have no order.
        labels: for label selectors of a lister.
        object: the value, as decoded.
        digest: a hash of the bytes `object` was decoded from (`objects.content_digest`), 0 when unknown; tells an
            unchanged object on a relist where `object` itself cannot be compared.
    """

    key: str
    uid: str
    resource_version: str
    labels: Mapping[str, str]
    object: T_co
    digest: int = 0

    def __repr__(self) -> str:
        return f"Item({self.key!r}, resource_version={self.resource_version!r}, object={describe_value(self.object)})"

    def __rich_repr__(self) -> builtins.list[tuple[str, Any]]:
        shown = {"key": self.key, "resource_version": self.resource_version, "object": describe_value(self.object)}
        return [*shown.items()]


@frozen
class Withheld:
    """One bad object, which exists on the server and is kept out of the cache. `entry` has its problems."""

    key: str
    uid: str
    resource_version: str
    entry: QuarantinedObject


@frozen
class Deleted(Generic[T_co]):
    """The server deleted the object, or it left the selection. `last` is None when its final state does not decode."""

    key: str
    uid: str
    resource_version: str
    last: T_co | None = field(repr=describe_value)


@frozen
class Bookmark:
    """The version that a stream has reached, without a change of an object.

    Attributes:
        resource_version: where the stream is now.
        initial_events_end: this bookmark marks a streaming list as complete.
        unidentifiable: how many objects without a usable key this stands for. They cannot be withheld under a key, yet
            the cache is incomplete from here on. 0 for a bookmark of the server.
    """

    resource_version: str
    initial_events_end: bool = False
    unidentifiable: int = 0


# What a watch yields. ADDED and MODIFIED are both an Item: the store decides which it is. ERROR is raised as ApiError.
Event: TypeAlias = Item[T_co] | Withheld | Deleted[T_co] | Bookmark


@frozen
class Page(Generic[T_co]):
    """One page of a LIST.

    Attributes:
        items: good and withheld objects, in the server's order.
        resource_version: the version of the whole list.
        continue_token: non-empty when there are more pages.
        unidentifiable: how many items had no usable key.
    """

    items: Sequence[Item[T_co] | Withheld]
    resource_version: str
    continue_token: str = ""
    unidentifiable: int = 0


@frozen(kw_only=True)
class ListOptions:
    """The parameters of one LIST request.

    Attributes:
        resource_version: None or `""` for the newest state, `"0"` for any state at hand, else for one not older.
        limit: page size; None asks for everything at once.
        continue_token: the next page; never sent together with a resource version (the server refuses that).
        request_timeout: seconds that the server may take for the whole page.
    """

    resource_version: str | None = None
    limit: int | None = field(default=500)
    continue_token: str = ""
    request_timeout: float = timeouts.REQUEST

    @limit.validator
    def _positive(self, _: object, value: int | None) -> None:
        if value is not None and value < 1:
            raise ValueError(f"limit is {value}; it must be at least 1, or None for no limit")


@frozen(kw_only=True)
class WatchOptions:
    """The parameters of one WATCH request.

    Attributes:
        resource_version: where to begin; what happened up to it is known.
        timeout: seconds after which the server is asked to end the stream (`timeoutSeconds`).
        send_initial_events: a streaming list: all objects first, then the marked bookmark, then changes (KEP-3157).
        request_timeout: seconds until the watch must be open.
    """

    resource_version: str
    timeout: float = timeouts.WATCH
    send_initial_events: bool = False
    request_timeout: float = timeouts.REQUEST


class ListerWatcher(Protocol[T_co]):
    """A source of objects. Nothing to open or close between calls: a connection belongs to the context of `watch()`.

    It may also have the members `selects`, `shard` and `metadata_only` of `ApiListerWatcher`, and one that wraps another should
    pass them on: without them, `SharedInformer.selects()` cannot tell. Its `list` may also take `on_item`, as that of
    `ApiListerWatcher` does: without it, a whole page is in memory before the first of its objects is decoded.
    """

    @property
    def resource(self) -> Resource:
        """The resource that is listed and watched."""
        ...

    async def list(self, options: ListOptions, /) -> Page[T_co]:
        """Fetch one page.

        Raises:
            ApiError: the server refused.
            OSError, TimeoutError, aiohttp.ClientError: there was no (whole) answer.
        """
        ...

    def watch(self, options: WatchOptions, /) -> AbstractAsyncContextManager[AsyncIterator[Event[T_co]]]:
        """Open a stream; leaving the context closes the connection. Raises as `list` does, and on an ERROR event."""
        ...


Items: TypeAlias = builtins.list[Item[T_co] | Withheld]
OnItem: TypeAlias = Callable[[Item[T_co] | Withheld], None]
