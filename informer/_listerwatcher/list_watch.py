"""`ListWatch`: a source that is made from a list function and a watch function."""

import asyncio
import inspect
import logging
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, aclosing, asynccontextmanager
from typing import Any

from informer._core.arguments import is_asynchronous, require_takes
from informer._core.concurrency.aio import TimeSlice
from informer._core.errors import ApiError, StreamBrokenError
from informer._core.invalid.problems import excerpt
from informer._core.objects import KubeObject
from informer._core.resource import Resource, require_resource
from informer._listerwatcher.plain_objects import PlainObjects, UnidentifiableError, version_in
from informer._listerwatcher.protocol import (
    Bookmark,
    Deleted,
    Event,
    Item,
    Items,
    ListOptions,
    Page,
    WatchOptions,
    Withheld,
)
from informer._listerwatcher.timeouts import WATCH_GRACE

_log = logging.getLogger("informer.api")


_LIST_SHAPE = "{'items': [...], 'metadata': {'resourceVersion': ...}}"
_EVENT_SHAPE = "{'type': 'ADDED', 'object': {...}}"
_END = sentinel("_END")
_MAX_REASON_LENGTH = 400


class ListWatch:
    """A source of objects that is made from two functions, like client-go's `ListWatch`.

    Use it to run an informer over an inventory, a database or test data. For an API server, use `ApiListerWatcher`.
    The functions produce plain dicts in the format of the Kubernetes API, and the informer receives each as a
    `KubeObject`.

    Every object needs a `metadata.name` and a `metadata.resourceVersion`, and a `metadata.namespace` if the resource is
    namespaced. A name or namespace cannot contain `/`. A version is a string or an integer from which the watch
    function can resume. A `metadata.uid` is optional. Without it, an object that was deleted and recreated between two
    lists arrives as an update. A UID that is a number is ignored, so convert it with `str()`.

    Selectors see a label that is not a string as its JSON, so `rack=7` matches `rack: 7`, and `protected=true` matches
    `protected: True`. None means no label. The row keeps its values, and `obj.metadata.labels` has only the strings.

    An integer name or namespace becomes a string, so the row with the primary key 7 is `lister.get("7")`. In all fields
    except the version, datetimes, UUIDs and decimals become strings, bytes become base64, and NaN becomes null.

    An object is skipped if it has no usable name, or if the `metadata` function raises for it. The log gives its
    position in your list. `Lister.complete` is then false until a list has no such object, so call `relist()` after you
    fix it. If a watch yields such an object, the informer lists again. An object that has no version or cannot be
    encoded as JSON is logged, and is quarantined until it is fixed.

    If a function raises, the informer retries with exponential backoff. `AttributeError`, `NameError` and `TypeError`
    count as bugs and stop the informer, and so does a list or an event of the wrong shape. If a call is cancelled
    because it took too long, a warning names the function.

    If a list has different objects with the same key, only the last one is cached, and the cache is incomplete until a
    list has no such key. `ADDED` and `MODIFIED` are interchangeable. The result of the `metadata` function replaces a
    column of that name.

    Args:
        resource: The name under which the objects appear in logs and metrics. It need not exist in any cluster.
        list_objects: A coroutine function that takes `ListOptions` and returns
            `{"items": [...], "metadata": {"resourceVersion": ...}}`. It may ignore the options and return all objects.
            To paginate, it returns a token in `metadata["continue"]`, which the next call receives as
            `options.continue_token`. The token is a string or a nonzero integer, and must differ for each page. A call
            that exceeds `options.request_timeout` is cancelled and retried.
        watch_objects: An async generator function that takes `WatchOptions`. It yields
            `{"type": ..., "object": ...}` for each change after `options.resource_version`, in order, and returns after
            `options.timeout` seconds. The type is `ADDED`, `MODIFIED`, `DELETED`, `BOOKMARK` or `ERROR`. If the version
            is too old to resume from, it raises `ApiError(..., status=410)`, and the informer lists again. A watch that
            is still running 30 seconds after its timeout is cancelled and retried. If several changes
            share a version, it must read all of them before it yields the first, because the next watch starts after
            that version.
        metadata: A function that returns the metadata dict of an object, for objects that have no `metadata` field.
            It is not called for `BOOKMARK` and `ERROR` events.
        partial_deletes: Pass True if the object of a `DELETED` event has only its name and version. Handlers then
            receive the cached object, with `final_state_unknown` set. By default, they receive the event's object.

    Attributes:
        suggest_kubectl: Always False, so that no kubectl command is suggested for a quarantined object, because the
            object is in no cluster.

    Raises:
        TypeError: `resource` is not a `Resource`, a function does not take one argument, or `metadata` is a coroutine
            function.
    """

    suggest_kubectl = False

    def __init__(
        self,
        resource: Resource,
        list_objects: Callable[[ListOptions], Awaitable[Mapping[str, Any]]],
        watch_objects: Callable[[WatchOptions], AsyncIterator[Mapping[str, Any]]],
        *,
        metadata: Callable[[Any], Mapping[str, Any]] | None = None,
        partial_deletes: bool = False,
    ) -> None:
        require_resource(resource)
        require_takes(list_objects, 1, "list_objects")
        require_takes(watch_objects, 1, "watch_objects")
        require_takes(metadata, 1, "metadata")
        if metadata is not None and is_asynchronous(metadata):
            raise TypeError("metadata= must be a synchronous function (def, not async def)")
        self._resource = resource
        self._list_objects = list_objects
        self._watch_objects = watch_objects
        self._objects = PlainObjects(resource, metadata)
        self._partial_deletes = partial_deletes

    @property
    def resource(self) -> Resource:
        """The resource that is listed and watched."""
        return self._resource

    async def list(self, options: ListOptions, /) -> Page[KubeObject]:
        """Call the list function and return its result as a page.

        Args:
            options: The options to pass to the list function.

        Raises:
            TimeoutError: The function did not return within `options.request_timeout` seconds.
            TypeError: The function is not a coroutine function, or its result lacks the items or the version.
        """
        call = self._list_objects(options)
        if not inspect.isawaitable(call):
            raise TypeError(f"the list function of {self._resource} must be a coroutine function (async def)")
        deadline = asyncio.get_running_loop().time() + options.request_timeout
        overdue = f"the list function of {self._resource} did not return within {options.request_timeout:g} s"
        result = await _wait_until(deadline, call, overdue)
        self._require_list(result)
        version = version_in(result["metadata"])
        continue_token = str(result["metadata"].get("continue") or "")
        # Copied at once, because the items may be a live view of a collection that changes while they are converted.
        items, unidentifiable = await self._convert([*(result["items"] or ())])
        return Page(items, version, continue_token, unidentifiable)

    def _require_list(self, result: object) -> None:
        if not isinstance(result, Mapping):
            fault = f"it returned a {type(result).__name__}"
        elif not _is_collection_or_none(result.get("items", _END)):
            fault = "its result has no list of items"
        elif not version_in(result.get("metadata")):
            fault = "its result has no resourceVersion, from which the watch has to start; it must be a string or an integer"
        else:
            return
        raise TypeError(f"the list function of {self._resource} must return {_LIST_SHAPE}, but {fault}")

    async def _convert(self, objects: Sequence[object]) -> tuple[Items[KubeObject], int]:
        """Return the items of a page and the number of objects without a key. Log at most two lines for the page."""
        items: Items[KubeObject] = []
        skipped = []
        time_slice = TimeSlice()
        for index, plain in enumerate(objects):
            if time_slice.expired():
                await time_slice.yield_to_loop()
            try:
                items.append(self._objects.to_item(plain))
            except UnidentifiableError as error:
                skipped.append(f"item at index {index}: {error}")
        if skipped:
            self._log_faults("skipping an unidentifiable", skipped)
        if withheld := [_describe(item) for item in items if isinstance(item, Withheld)]:
            self._log_faults("withholding", withheld)
        return items, len(skipped)

    def _log_faults(self, action: str, faults: Sequence[str]) -> None:
        others = f" (and {len(faults) - 1} more in this page)" if len(faults) > 1 else ""
        first = excerpt(faults[0], _MAX_REASON_LENGTH)
        _log.error("%s: %s %s%s", self._resource, action, first, others, extra={"resource": str(self._resource)})

    def watch(self, options: WatchOptions, /) -> AbstractAsyncContextManager[AsyncIterator[Event[KubeObject]]]:
        """Return a context manager that yields the events of the watch function, and closes its generator on exit.

        Args:
            options: The options to pass to the watch function.

        Raises:
            ApiError: The function yielded an `ERROR` event. Also raised, with status 422, if `options` asks for a
                streaming list; an informer then falls back to `list`.
            StreamBrokenError: The object of an event has no usable key, so the informer has to list again.
            TimeoutError: The function was still running 30 seconds after `options.timeout`.
            TypeError: The function is not an async generator function, or it yielded something other than an event.
        """
        return self._watch(options)

    @asynccontextmanager
    async def _watch(self, options: WatchOptions) -> AsyncIterator[AsyncIterator[Event[KubeObject]]]:
        if options.send_initial_events:
            raise ApiError("a ListWatch does not serve streaming lists", status=422, reason="Invalid")
        async with aclosing(self._events(options)) as events:
            yield events

    async def _events(self, options: WatchOptions) -> AsyncGenerator[Event[KubeObject]]:
        # An overdue watch must fail. A clean end would confirm the cache, so a dead source would be reported as `live`.
        deadline = asyncio.get_running_loop().time() + options.timeout + WATCH_GRACE
        overdue = f"the watch function of {self._resource} did not end after options.timeout ({options.timeout:.0f} s)"
        stream = self._open(options)
        try:
            while (event := await _wait_until(deadline, anext(stream, _END), overdue)) is not _END:
                yield self._to_event(event)
        finally:
            if isinstance(stream, AsyncGenerator):
                await stream.aclose()

    def _open(self, options: WatchOptions) -> AsyncIterator[object]:
        stream: object = self._watch_objects(options)
        if isinstance(stream, AsyncIterator):
            return stream
        if inspect.iscoroutine(stream):
            stream.close()  # otherwise Python also warns that it was never awaited
        raise TypeError(
            f"the watch function of {self._resource} must be an async generator function (async def with yield),"
            f" but it returned a {type(stream).__name__}"
        )

    def _to_event(self, event: object) -> Event[KubeObject]:
        match event:
            case {"type": "ADDED" | "MODIFIED", "object": plain}:
                item = self._identify(plain)
                if isinstance(item, Withheld):
                    self._log_faults("withholding", [_describe(item)])
                return item
            case {"type": "DELETED", "object": plain}:
                item = self._identify(plain)
                last = None if self._partial_deletes or isinstance(item, Withheld) else item.object
                return Deleted(item.key, item.uid, item.resource_version, last)
            case {"type": "BOOKMARK", "object": {"metadata": metadata}} if version_in(metadata):
                return Bookmark(version_in(metadata))
            case {"type": "ERROR", "object": {"code": int(code), **status}}:
                message = (
                    "(not shown: the resource is sensitive)" if self._resource.sensitive else status.get("message")
                )
                raise ApiError(f"watch {self._resource}: {excerpt(str(message), _MAX_REASON_LENGTH)}", status=code)
        raise TypeError(f"the watch function of {self._resource} yielded {_describe_malformed(event)}")

    def _identify(self, plain: object) -> Item[KubeObject] | Withheld:
        """Convert the object of an event. Without its key, only a new list can tell which object has changed."""
        try:
            return self._objects.to_item(plain)
        except UnidentifiableError as error:
            reason = excerpt(str(error), _MAX_REASON_LENGTH)
            message = f"watch {self._resource}: an event has an unidentifiable object: {reason}"
            raise StreamBrokenError(message, reason="UnreadableEvent") from None


async def _wait_until[T](deadline: float, call: Awaitable[T], overdue: str) -> T:
    """Await a call. At the deadline, cancel it and raise a `TimeoutError` with the message `overdue`."""
    timeout = asyncio.timeout_at(deadline)
    try:
        async with timeout:
            result = await call
    except TimeoutError:
        if not timeout.expired():  # the call itself raised the error
            raise
    if timeout.expired():  # also if the call suppressed its cancellation and returned
        raise TimeoutError(overdue)
    return result


def _is_collection_or_none(items: object) -> bool:
    """Return whether `items` can be the items of a list. As in the Kubernetes API, None stands for no items."""
    return items is None or (isinstance(items, Iterable) and not isinstance(items, str | bytes | Mapping))


def _describe(item: Withheld) -> str:
    return f"{item.key}: {item.entry.summary}"


def _describe_malformed(event: object) -> str:
    """Describe a malformed event and the rule that it breaks, without quoting its object."""
    if not isinstance(event, Mapping):
        return f"a {type(event).__name__}; it must yield a dict such as {_EVENT_SHAPE}"
    if "object" not in event:
        return f"a dict without 'object'; it must yield a dict such as {_EVENT_SHAPE}"
    match event.get("type"):
        case "BOOKMARK":
            rule = "its object must have a metadata.resourceVersion"
        case "ERROR":
            rule = "its object must have an integer 'code', such as 410"
        case _:
            rule = "'type' must be 'ADDED', 'MODIFIED', 'DELETED', 'BOOKMARK' or 'ERROR'"
    return f"an invalid event of type {excerpt(repr(event.get('type')))}; {rule}"
