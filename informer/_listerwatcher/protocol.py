"""The `ListerWatcher` protocol between a source of objects and a cache, with its options, pages and events.

Wrap a source to filter or transform its objects, or implement a new source. Each item carries the object's identity
next to its value, so the value's type needs no metadata, and an object that cannot be decoded still has a key.
"""

import builtins
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from typing import Any, Generic, Protocol, TypeVar

from attrs import field, frozen
from msgspec import Struct

from informer._core.arguments import as_seconds, require_number, total_seconds
from informer._core.invalid.quarantined import QuarantinedObject
from informer._core.objects import describe_value
from informer._core.resource import Resource
from informer._listerwatcher import timeouts

# With a type parameter, mypy or Pyright would infer that these classes are invariant, although they are frozen.
T_co = TypeVar("T_co", covariant=True)


NOT_IN_A_CLUSTER = "the object is not in a cluster; correct it at its source"
"""The `Problem.no_command` for the objects of a source whose `suggest_kubectl` is False."""


class Item(Struct, Generic[T_co], gc=False, frozen=True):  # noqa: UP046
    """A valid object from a list or a watch, together with its identity.

    Attributes:
        key: `namespace/name`, or `name` for a cluster-scoped object.
        uid: The object's UID, which distinguishes it from a later object with the same key.
        resource_version: The object's `resourceVersion`. Only versions that are decimal numbers can be ordered.
        labels: The labels that a lister's label selectors match against.
        object: The value to cache.
        _digest: A hash of the JSON that `object` was decoded from, or 0 if that is unknown. It lets a relist
            recognize an unchanged object whose type cannot be compared.
    """

    key: str
    uid: str
    resource_version: str
    labels: Mapping[str, str]
    object: T_co
    _digest: int = 0

    def __repr__(self) -> str:
        return f"Item({self.key!r}, resource_version={self.resource_version!r}, object={describe_value(self.object)})"

    def __rich_repr__(self) -> builtins.list[tuple[str, Any]]:
        shown = {"key": self.key, "resource_version": self.resource_version, "object": describe_value(self.object)}
        return [*shown.items()]


@frozen
class Withheld:
    """A marker for an invalid object, which exists at the source but is kept out of the cache.

    Attributes:
        key: `namespace/name`, or `name` for a cluster-scoped object.
        uid: The object's UID.
        resource_version: The `resourceVersion` of the invalid state.
        entry: The quarantine entry, which lists the object's problems.
    """

    key: str
    uid: str
    resource_version: str
    entry: QuarantinedObject


@frozen
class Deleted(Generic[T_co]):  # noqa: UP046
    """A watch event for an object that was deleted, or that no longer matches the selectors.

    Attributes:
        key: `namespace/name`, or `name` for a cluster-scoped object.
        uid: The object's UID.
        resource_version: The `resourceVersion` in the event.
        last: The object's final state, or None if that state cannot be decoded.
    """

    key: str
    uid: str
    resource_version: str
    last: T_co | None = field(repr=describe_value)


@frozen
class Bookmark:
    """A watch event that advances the `resourceVersion` without changing an object.

    Attributes:
        resource_version: The version that the watch has reached.
        initial_events_end: True if this bookmark marks the end of the initial events of a streaming list.
        unidentifiable: The number of objects without a usable key that this bookmark replaces. Such objects cannot
            be quarantined, but they make the cache incomplete. It is 0 for a bookmark that the server sent.
    """

    resource_version: str
    initial_events_end: bool = False
    unidentifiable: int = 0


# The events of a watch. ADDED and MODIFIED both become an Item, because the store knows whether it has the object. An
# ERROR event is raised as an ApiError.
type Event[T] = Item[T] | Withheld | Deleted[T] | Bookmark


@frozen
class Page(Generic[T_co]):  # noqa: UP046
    """One page of a list.

    Attributes:
        items: The valid and the withheld objects, in the server's order.
        resource_version: The `resourceVersion` of the whole list.
        continue_token: The token for the next page, or an empty string on the last page.
        unidentifiable: The number of items that were skipped because they had no usable key.
    """

    items: Sequence[Item[T_co] | Withheld]
    resource_version: str
    continue_token: str = ""
    unidentifiable: int = 0


@frozen(kw_only=True)
class ListOptions:
    """The parameters of one list request.

    Attributes:
        resource_version: None or `""` asks for the most recent state, `"0"` for any state that the server has
            cached, and any other version for a state that is not older than that version. Together with a `limit`,
            however, an API server returns exactly that version.
        limit: The maximum number of items in the page, or None for all items in one response.
        continue_token: The token from the previous page. The API server rejects a token together with a
            `resource_version`, so the two are never sent together.
        request_timeout: The number of seconds that the server may take for the whole page.

    Raises:
        ValueError: `limit` is less than 1.
    """

    resource_version: str | None = None
    limit: int | None = field(default=500)
    continue_token: str = ""
    request_timeout: float = field(default=timeouts.REQUEST, converter=total_seconds)

    def __attrs_post_init__(self) -> None:
        as_seconds(self.request_timeout, "request_timeout")
        require_number("limit", self.limit, optional=True)
        if self.limit is not None and self.limit < 1:
            raise ValueError(f"limit must be at least 1, or None for no limit, not {self.limit}")


@frozen(kw_only=True)
class WatchOptions:
    """The parameters of one watch request.

    Attributes:
        resource_version: The watch delivers the changes after this version.
        timeout: The number of seconds after which the server should end the watch (`timeoutSeconds`).
        send_initial_events: True to request a streaming list (KEP-3157): first all existing objects, then a bookmark
            with `initial_events_end`, then the changes.
        request_timeout: The number of seconds that opening the watch may take.
    """

    resource_version: str
    timeout: float = field(default=timeouts.WATCH, converter=total_seconds)
    send_initial_events: bool = False
    request_timeout: float = field(default=timeouts.REQUEST, converter=total_seconds)

    def __attrs_post_init__(self) -> None:
        as_seconds(self.timeout, "timeout")
        as_seconds(self.request_timeout, "request_timeout")


class ListerWatcher[T](Protocol):
    """The protocol for a source of objects, like client-go's `ListerWatcher`.

    A source is never opened or closed as a whole. A watch's connection belongs to the context manager that `watch()`
    returns.

    A source may also have the following optional members. A wrapper should pass on those of the source that it
    wraps.

    - `selects`, `shard` and `metadata_only`, as on `ApiListerWatcher`. Without `selects`, `SharedInformer.selects`
      returns None.
    - `suggest_kubectl`. If it is False, no kubectl command is suggested for a quarantined object.
    - An `on_item` keyword argument of `list`, as on `ApiListerWatcher`. Without it, a whole page is in memory before
      its first object is decoded. A wrapper that passes it on must filter or change the items inside that callback,
      because the returned page then has no items.
    """

    @property
    def resource(self) -> Resource:
        """The resource that is listed and watched."""
        ...

    async def list(self, options: ListOptions, /) -> Page[T]:
        """Fetch one page of a list.

        The caller can abandon a list after any page, so do not hold a lock until the last page. A request without a
        continue token must start from the beginning. A source that resumes from its own cursor silently loses objects.

        Args:
            options: The version, page size, continue token and timeout of the request.

        Raises:
            ApiError: The server rejected the request.
            OSError, TimeoutError, aiohttp.ClientError: No complete response arrived.
        """
        ...

    def watch(self, options: WatchOptions, /) -> AbstractAsyncContextManager[AsyncIterator[Event[T]]]:
        """Return a context manager that opens a watch, yields an iterator of its events, and closes the watch on exit.

        Args:
            options: The version to start from, and the timeouts.

        Raises:
            ApiError: The server rejected the request, or sent an ERROR event.
            OSError, TimeoutError, aiohttp.ClientError: The connection failed.
        """
        ...


type Items[T] = builtins.list[Item[T] | Withheld]
type OnItem[T] = Callable[[Item[T] | Withheld], None]


def same_digest[T](one: Item[T], other: Item[T]) -> bool:
    """Return whether the objects of two items are known to have been decoded from the same JSON."""
    return bool(one._digest) and one._digest == other._digest
