"""`FakeListerWatcher`: an in-memory `ListerWatcher` for unit tests that need no server and no sockets."""

import asyncio
import builtins
from collections import deque
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Mapping
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from datetime import datetime
from typing import Any

from attrs import Factory, define, frozen

from informer._core.errors import ApiError
from informer._core.objects import KubeObject, make_key
from informer._core.resource import Resource, require_namespace
from informer._core.selectors import compile_field_selector, compile_label_selector, optional_selector
from informer._listerwatcher.protocol import Bookmark, Deleted, Event, Item, ListOptions, Page, WatchOptions, Withheld
from informer.testing._apiserver import api_errors
from informer.testing._apiserver.api_errors import StatusError
from informer.testing._apiserver.history import LogEntry, Stored
from informer.testing._apiserver.lists import read_version, snapshot
from informer.testing._cluster import FakeCluster
from informer.testing._virtual import now as loop_now

type Signal = BaseException | Bookmark | Withheld | None
"""What a test can send to an open watch: an exception to raise, an event to deliver, or None to end it cleanly."""


@define(eq=False)
class _Watch:
    position: int
    signals: deque[Signal] = Factory(deque)
    changed: asyncio.Event = Factory(asyncio.Event)

    def send(self, signal: Signal) -> None:
        self.signals.append(signal)
        self.changed.set()


@frozen
class Call:
    """A recorded call of `list` or `watch`, with its options and the `loop.time()` at which it was made."""

    verb: str
    options: ListOptions | WatchOptions
    time: float


class FakeListerWatcher:
    """An in-memory `ListerWatcher` whose objects and failures the test controls.

    It follows the API server's rules for resource versions, pagination, expiry and streaming lists. A watch stays
    open until `WatchOptions.timeout` is over or the test ends it.

    Args:
        resource: The resource to serve.
        namespace: The namespace to list and watch, or None for all namespaces.
        label_selector: If given, only objects that match this label selector are served.
        field_selector: If given, only objects that match this field selector are served. Each field is read as a
            path in the object, so an alias such as a Job's `status.successful` is not resolved.
        bookmark_period: Seconds between the bookmarks of a watch, or None to send no periodic bookmarks.
        cluster: The object store, to share it with other sources or a `FakeApiServer`. It must already serve the
            resource. By default, the source has a store of its own.
        now: Returns the time for timestamps, unless `cluster` is given.

    Attributes:
        calls: Every call of `list` and `watch` so far. Each entry has `verb`, `options` and `time`.
        cluster: The `FakeCluster` that stores the objects.
        streaming_lists: Set this to False to reject streaming lists with 422, as older API servers do.
        withhold: A function that receives each object. If it returns a `Withheld` instead of None, the source
            delivers that in place of the object, which quarantines the object.
    """

    def __init__(
        self,
        resource: Resource,
        *,
        namespace: str | None = None,
        label_selector: str | None = "",
        field_selector: str | None = "",
        bookmark_period: float | None = None,
        cluster: FakeCluster | None = None,
        now: Callable[[], datetime] = loop_now,
    ) -> None:
        require_namespace(namespace)
        self._resource = resource
        self._namespace = namespace or None
        self._labels = compile_label_selector(optional_selector("label_selector", label_selector))
        self._fields = compile_field_selector(optional_selector("field_selector", field_selector))
        self._bookmark_period = bookmark_period
        self.cluster = FakeCluster([resource], now=now) if cluster is None else cluster
        self.calls: builtins.list[Call] = []
        self.streaming_lists = True
        self.withhold: Callable[[KubeObject], Withheld | None] = lambda _obj: None
        self._list_errors: deque[BaseException | None] = deque()
        self._watch_errors: deque[BaseException | None] = deque()
        self._open: set[_Watch] = set()

    # ------------------------------------------------------------------ the test's side

    def create(
        self, name: str, spec: Any = None, *, namespace: str | None = None, labels: Mapping[str, str] | None = None
    ) -> KubeObject:
        """Create an object.

        Args:
            name: The object's name.
            spec: The object's `spec`. The default is an empty dict.
            namespace: The object's namespace. The default is the source's namespace, or else `default`.
            labels: The object's labels.

        Returns:
            The stored object.

        Raises:
            StatusError: The object already exists (409), or its name or labels are invalid (422).
        """
        metadata: dict[str, Any] = {"name": name, "labels": dict(labels or {})}
        if self._resource.namespaced:
            metadata["namespace"] = self._in(namespace)
        self.cluster.create(self._resource, {"metadata": metadata, "spec": {} if spec is None else spec})
        return self._now(name, namespace)

    def update(
        self, name: str, spec: Any, *, namespace: str | None = None, labels: Mapping[str, str] | None = None
    ) -> KubeObject:
        """Replace an object's `spec`, and optionally its labels.

        Args:
            name: The object's name.
            spec: The new `spec`.
            namespace: The object's namespace. The default is the source's namespace, or else `default`.
            labels: The new labels, or None to keep the current labels.

        Returns:
            The stored object.

        Raises:
            StatusError: The object does not exist (404), or the labels are invalid (422).
        """
        obj = self.cluster.get(self._resource, name, namespace=self._in(namespace))
        obj["spec"] = spec
        if labels is not None:
            obj["metadata"]["labels"] = dict(labels)
        self.cluster.update(self._resource, obj)
        return self._now(name, namespace)

    def delete(self, name: str, *, namespace: str | None = None) -> None:
        """Delete an object.

        Args:
            name: The object's name.
            namespace: The object's namespace. The default is the source's namespace, or else `default`.

        Raises:
            StatusError: The object does not exist (404).
        """
        self.cluster.delete(self._resource, name, namespace=self._in(namespace))

    def fail_lists(self, *errors: BaseException | None) -> None:
        """Make the next calls of `list` raise these exceptions, one per call. None lets a call succeed."""
        self._list_errors.extend(errors)

    def fail_watches(self, *errors: BaseException | None) -> None:
        """Make the next watches raise these exceptions when they are opened, one each. None lets a watch open."""
        self._watch_errors.extend(errors)

    def drop_watches(self, signal: Signal = None) -> None:
        """End every open watch. Changes made before the test's next `await` are still delivered first.

        Args:
            signal: None ends each watch cleanly, and an exception is raised inside each watch. A `Bookmark` or a
                `Withheld` is delivered as an event instead, and the watch stays open.
        """
        for watch in self._open:
            watch.send(signal)

    def bookmark(self, resource_version: str | None = None) -> None:
        """Send a bookmark to every open watch. By default, it carries the current resource version."""
        for watch in self._open:
            watch.send(Bookmark(self.cluster.resource_version if resource_version is None else resource_version))

    def compact(self) -> None:
        """Discard the history of changes, as etcd compaction does.

        A watch that starts from an older resource version, or that has not yet delivered a discarded change, then
        fails with 410 Expired.
        """
        self.cluster.compact()

    def count(self, verb: str) -> int:
        """Return how often a method has been called. `verb` is `"list"` or `"watch"`."""
        return sum(call.verb == verb for call in self.calls)

    @property
    def open_watches(self) -> int:
        """The number of watches that are currently open."""
        return len(self._open)

    # ------------------------------------------------------------------ the ListerWatcher

    @property
    def resource(self) -> Resource:
        """The resource to list and watch."""
        return self._resource

    async def list(self, options: ListOptions, /) -> Page[KubeObject]:
        """Return one page of objects. An exception queued by `fail_lists` is raised instead.

        Raises:
            ApiError: The resource version or the continue token is invalid or has expired.
        """
        self._record("list", options)
        await asyncio.sleep(0)  # a real request always yields to other tasks
        if self._list_errors and (error := self._list_errors.popleft()):
            raise error
        served, history = self.cluster._table(self._resource)
        query = {"resourceVersion": options.resource_version or "", "continue": options.continue_token}
        try:
            page = snapshot(history, served, query, options.limit or 0)
        except StatusError as refusal:
            raise _as_api_error(refusal) from None
        taken, token, _ = page.cut(self._selected, options.limit or 0)
        objects = [self._item(stored) for stored in taken]
        good = [one for one in objects if one is not None]
        return Page(good, str(page.version), token, len(objects) - len(good))

    def watch(self, options: WatchOptions, /) -> AbstractAsyncContextManager[AsyncIterator[Event[KubeObject]]]:
        """Return an async context manager that opens a watch and yields an iterator over its events.

        Entering it raises an exception queued by `fail_watches`, if there is one.

        Raises:
            ApiError: On entering or while iterating, if the resource version is invalid or has expired, or if a
                streaming list is requested while `streaming_lists` is False.
        """
        return self._watch(options)

    @asynccontextmanager
    async def _watch(self, options: WatchOptions) -> AsyncIterator[AsyncIterator[Event[KubeObject]]]:
        self._record("watch", options)
        await asyncio.sleep(0)
        if self._watch_errors and (error := self._watch_errors.popleft()):
            raise error
        served, history = self.cluster._table(self._resource)
        try:
            version = read_version(options.resource_version)
            if options.send_initial_events and not self.streaming_lists:
                fault = ("sendInitialEvents", "Forbidden", "sendInitialEvents is forbidden for watch")
                raise api_errors.invalid_options([fault])
            if not options.send_initial_events and version and version < history.compacted:
                raise api_errors.watch_expired(version, history.compacted)
        except StatusError as refusal:
            raise _as_api_error(refusal) from None
        initial = options.send_initial_events or version == 0
        watch = _Watch(history.version if initial else version)
        present = [one for _, one in sorted(served.table.objects.items())] if initial else []
        self._open.add(watch)
        served.table.listeners.add(watch.changed.set)
        events = self._events(watch, options, present)
        try:
            yield events
        finally:
            served.table.listeners.discard(watch.changed.set)
            self._open.discard(watch)
            await events.aclose()

    async def _events(
        self, watch: _Watch, options: WatchOptions, present: builtins.list[Stored]
    ) -> AsyncGenerator[Event[KubeObject]]:
        served, history = self.cluster._table(self._resource)
        time = asyncio.get_running_loop().time
        end = time() + options.timeout
        period = self._bookmark_period
        next_bookmark = end if period is None else time() + period
        for stored in present:
            if self._selected(stored) and (item := self._item(stored)):
                yield item
        if options.send_initial_events:
            yield Bookmark(str(watch.position), initial_events_end=True)
        while time() < end:
            watch.changed.clear()
            if watch.position < served.table.forgotten:
                raise _as_api_error(api_errors.watch_expired(watch.position, history.compacted))
            for change in served.table.since(watch.position):
                watch.position = change.version
                if not change.silent and (event := self._event(change)):
                    yield event
            while watch.signals:
                signal = watch.signals.popleft()
                if signal is None:
                    return
                if isinstance(signal, BaseException):
                    raise signal
                yield signal
            if period is not None and time() >= next_bookmark:
                next_bookmark = time() + period
                if not served.table.since(watch.position):  # a bookmark must not skip an undelivered change
                    watch.position = max(watch.position, history.version)
                yield Bookmark(str(watch.position))
            if not served.table.since(watch.position) and not watch.signals:
                try:
                    async with asyncio.timeout_at(min(end, next_bookmark)):
                        await watch.changed.wait()
                except TimeoutError:
                    pass

    # ------------------------------------------------------------------ inside

    def _record(self, verb: str, options: ListOptions | WatchOptions) -> None:
        self.calls.append(Call(verb, options, asyncio.get_running_loop().time()))

    def _in(self, namespace: str | None) -> str | None:
        return namespace or self._namespace or "default" if self._resource.namespaced else None

    def _now(self, name: str, namespace: str | None) -> KubeObject:
        served, _ = self.cluster._table(self._resource)
        return KubeObject.parse(served.get((self._in(namespace) or "", name)).whole)

    def _selected(self, stored: Stored) -> bool:
        return self._namespace in (None, stored.key[0]) and self._labels(stored.labels) and self._fields(stored.tree)

    def _item(self, stored: Stored) -> Item[KubeObject] | Withheld | None:
        try:
            obj = KubeObject.parse(stored.whole)
        except ValueError:
            return None
        withheld = self.withhold(obj)
        return withheld or Item(obj.key, obj.uid, obj.resource_version, obj.metadata.labels, obj)

    def _event(self, change: LogEntry) -> Event[KubeObject] | None:
        if change.new is not None and self._selected(change.new):
            return self._item(change.new)
        if change.old is None or not self._selected(change.old):
            return None
        last = change.last or change.old
        uid, key = str(last.metadata.get("uid", "")), make_key(*last.key)
        try:
            return Deleted(key, uid, str(change.version), KubeObject.parse(last.whole))
        except ValueError:
            return Deleted(key, uid, str(change.version), None)


def _as_api_error(refusal: StatusError) -> ApiError:
    details = refusal.body.get("details", {})
    return ApiError(
        refusal.body["message"],
        status=refusal.code,
        reason=refusal.reason,
        causes=details.get("causes", ()),
        retry_after=details.get("retryAfterSeconds"),
    )
