"""`DegradedListerWatcher`: wraps a source, passes on its valid objects, and quarantines the invalid ones.

1. `_validate` runs the `Validator` on each object of a list or a watch.
2. `_record` puts an invalid object into the `Quarantine`, and a `Withheld` marker replaces the object.
3. The entry is cleared when the object is valid again (`_validate`), is deleted (`_deleted`), or is missing from a
   complete list (`_complete`).
"""

import asyncio
import logging
from collections import OrderedDict
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from typing import Any, cast, overload

from attrs import define, evolve, field

from informer._core.arguments import require_instance, require_source
from informer._core.concurrency.aio import TimeSlice
from informer._core.concurrency.tasks import create_task
from informer._core.errors import TooManyBadObjectsError
from informer._core.invalid.problems import REFUSED_AS_A_WHOLE, Problem, is_known_bad
from informer._core.invalid.quarantined import QuarantinedObject
from informer._core.objects import KubeObject, content_digest, is_recreated
from informer._core.resource import Resource
from informer._degraded.identity import with_identity_of
from informer._degraded.quarantine import Quarantine, ledger_of
from informer._degraded.transitions import Transition
from informer._degraded.validator import Validator
from informer._listerwatcher import activity
from informer._listerwatcher.paging import list_each
from informer._listerwatcher.protocol import (
    NOT_IN_A_CLUSTER,
    Bookmark,
    Deleted,
    Event,
    Item,
    Items,
    ListerWatcher,
    ListOptions,
    OnItem,
    Page,
    WatchOptions,
    Withheld,
)
from informer._listerwatcher.source_info import SourceInfo
from informer._models.read.reader import Reader
from informer.checks._field_checks import Check, as_checks, require_metadata_checks
from informer.checks._known_bad_keys import KnownBadKeys

_logger = logging.getLogger("informer.degraded.lister_watcher")

# The number of recent continue tokens for which the progress of their list is remembered.
_UNFINISHED = 16
# The number of known-bad keys that one warning names.
_KEYS_NAMED = 100


@define
class _ListSoFar:
    """The progress of one paginated list, or of the initial events of a streaming list.

    Attributes:
        mark: The value of `Quarantine._mark` when the list began.
        withheld: The keys of the invalid objects in the list so far.
        good: Whether the list has had a valid object so far.
    """

    mark: int
    withheld: set[str] = field(factory=set)
    good: bool = False

    def add(self, item: Item[Any] | Withheld) -> None:
        """Record one validated item of the list."""
        if isinstance(item, Withheld):
            self.withheld.add(item.key)
        else:
            self.good = True


class DegradedListerWatcher[T]:
    """A source that wraps another source and quarantines invalid objects, so that they cannot block the valid ones.

    Each object in a list or a watch is validated separately, first by all `checks` and then by `model` or `decode`.
    A valid object is passed on in decoded form. An invalid object is recorded in the quarantine and passed on as
    `Withheld`, so the cache advances its `resourceVersion` and does not mistake the object for deleted. Every list
    validates the quarantined objects again. The wrapper sends no requests of its own, and never treats a server or
    network error as invalid data.

    Deletions are not validated. Objects that the wrapped source has already withheld, for example because their JSON
    is malformed, are recorded in the quarantine too. Any `Exception` from a check or from `decode` quarantines the
    object, including `RecursionError`; only `MemoryError` propagates.

    Args:
        source: The source to wrap. Each of its items must hold a `KubeObject`.
        model: The class whose instances listers and handlers receive: an attrs class, a dataclass, a msgspec Struct,
            a pydantic model, or a generated client class. An object that does not fit the class is quarantined. Only
            the instance is cached, so a `Manager`'s controller needs `InformerFactory.informer(model=...)` instead.
        decode: A synchronous function that converts an object into the value to cache. If it raises, or returns None
            (usually a forgotten `return`), the object is quarantined. By default, the `KubeObject` itself is cached.
        checks: Functions that return an object's problems, such as those in `informer.checks`.
        quarantine: The quarantine to fill, which no other wrapper may use. By default, a new one is created.

    Raises:
        TypeError: `source` is itself a `DegradedListerWatcher`, `decode` or a check is a coroutine function, the model
            is not supported, or both `model` and `decode` are given.
        ValueError: The quarantine belongs to another wrapper, or the source is metadata-only and a check or the model
            needs a field outside `metadata`.
    """

    @overload
    def __init__(
        self: DegradedListerWatcher[KubeObject],
        source: ListerWatcher[KubeObject],
        /,
        *,
        checks: Iterable[Check] = (),
        quarantine: Quarantine | None = None,
    ) -> None: ...
    @overload
    def __init__(
        self,
        source: ListerWatcher[KubeObject],
        /,
        *,
        model: type[T],
        checks: Iterable[Check] = (),
        quarantine: Quarantine | None = None,
    ) -> None: ...
    @overload
    def __init__(
        self,
        source: ListerWatcher[KubeObject],
        /,
        *,
        decode: Callable[[KubeObject], T],
        checks: Iterable[Check] = (),
        quarantine: Quarantine | None = None,
    ) -> None: ...
    def __init__(
        self,
        source: ListerWatcher[KubeObject],
        /,
        *,
        model: type[Any] | None = None,
        decode: Callable[[KubeObject], Any] | None = None,
        checks: Iterable[Check] = (),
        quarantine: Quarantine | None = None,
    ) -> None:
        require_source(source)
        if quarantine is not None:
            require_instance("quarantine", quarantine, Quarantine, "a Quarantine")
        if isinstance(source, DegradedListerWatcher):
            raise TypeError(
                "a DegradedListerWatcher cannot wrap another one, because every object would be checked twice;"
                " pass all checks to a single one"
            )
        checks = as_checks(checks)
        wrapped = SourceInfo.of(source)
        if model is not None:
            if decode is not None:
                raise TypeError("pass model= or decode=, not both")
            decode = Reader(model, source.resource, metadata_only=wrapped.metadata_only).read
        self._validator = Validator(checks, decode)
        if wrapped.metadata_only:
            require_metadata_checks(checks)
        self._known_bad = [check for check in checks if isinstance(check, KnownBadKeys)]
        self._source = source
        self._quarantine = Quarantine() if quarantine is None else quarantine
        self._ledger = ledger_of(self._quarantine)
        self._info = evolve(wrapped, yields_instances=model is not None)
        self._bad = self._ledger.claim(source.resource, self._validator.refusals)
        self._unfinished: OrderedDict[str, _ListSoFar] = OrderedDict()
        self._warned = False  # whether the one-time search for typos in the checks' field paths is done

    def __repr__(self) -> str:
        # The wrapped source is not shown, because the repr of a user's class may contain credentials.
        return f"<{type(self).__name__} of {self.resource}: {len(self._quarantine)} quarantined>"

    @property
    def resource(self) -> Resource:
        """The resource that is listed and watched."""
        return self._source.resource

    @property
    def shard(self) -> Any:
        """The wrapped source's `shard`, or None if it has none."""
        return self._info.shard

    def selects(self, namespace: str, labels: Mapping[str, str], uid: str = "", /) -> bool | None:
        """Return whether the wrapped source would serve an object.

        Args:
            namespace: The object's namespace.
            labels: The object's labels.
            uid: The object's UID.

        Returns:
            True or False, or None if the wrapped source cannot tell or has no `selects` method.
        """
        return self._info.selects(namespace, labels, uid)

    @property
    def quarantine(self) -> Quarantine:
        """The objects that this wrapper has quarantined."""
        return self._quarantine

    async def list(self, options: ListOptions, /, *, on_item: OnItem[T] | None = None) -> Page[T]:
        """Fetch and validate one page, yielding to the event loop every few milliseconds.

        After the last page of a list, quarantine entries whose objects were not in the list are cleared as deleted.
        No entries are cleared that way for a list that is abandoned, or whose first page this wrapper did not see.

        Args:
            options: The options to pass to the wrapped source.
            on_item: If given, it is called with each validated item, and the returned page has no items.

        Raises:
            TooManyBadObjectsError: At the end of a list, the quarantine has more than `max_entries` objects.
            TypeError: The source produced something other than items that hold a `KubeObject`.
            ApiError, OSError, TimeoutError, aiohttp.ClientError: The wrapped source failed.
        """
        if not activity.listener().wants_items:
            return await self._list_without_recording(options, on_item)
        if options.continue_token:
            so_far = self._unfinished.get(options.continue_token)
        else:
            self._ledger.log_pending()  # log the findings of an earlier list that was abandoned
            so_far = _ListSoFar(self._ledger.mark())
        items: Items[T] = []
        hand_on = items.append if on_item is None else on_item

        def validate(item: Item[KubeObject] | Withheld) -> None:
            checked = self._validate(item)
            if so_far is not None:
                so_far.add(checked)
            hand_on(checked)

        try:
            page = await list_each(self._source, options, validate)
        except BaseException:
            items.clear()  # a stored exception would keep this frame, and so the items, in memory
            self._ledger.log_pending()
            raise
        if page.continue_token:
            if so_far is not None:
                self._remember(page.continue_token, so_far)
        else:
            try:
                await self._complete(so_far)
            except TooManyBadObjectsError:
                items.clear()  # as above
                raise
        return Page(items, page.resource_version, page.continue_token, page.unidentifiable)

    async def _list_without_recording(self, options: ListOptions, on_item: OnItem[T] | None) -> Page[T]:
        """Fetch and validate one page without changing the quarantine. Newly invalid objects are omitted.

        The reflector discards the items, but a user's wrapper around this source may keep track of them.
        """
        items: Items[T] = []
        hand_on = items.append if on_item is None else on_item

        def validate(item: Item[KubeObject] | Withheld) -> None:
            if isinstance(item, Withheld):
                hand_on(item)
                return
            value, problems = self._validator(item.object)
            self._validator.refusals.clear()  # otherwise they would be attributed to the next quarantined object
            if not problems:
                digest = content_digest(item.object.raw)
                decoded = Item(item.key, item.uid, item.resource_version, item.labels, value, digest)
                hand_on(cast("Item[T]", item if self._validator.decode is None else decoded))
            elif (entry := self._quarantine.get(item.key)) is not None:
                hand_on(Withheld(item.key, item.uid, item.resource_version, entry))

        page = await list_each(self._source, options, validate)
        return Page(items, page.resource_version, page.continue_token, page.unidentifiable)

    def _remember(self, token: str, so_far: _ListSoFar) -> None:
        # Progress is stored by token, because several consumers may list concurrently. A token is kept after its use,
        # because a page may be requested twice.
        self._unfinished[token] = so_far
        self._unfinished.move_to_end(token)
        while len(self._unfinished) > _UNFINISHED:
            self._unfinished.popitem(last=False)

    async def _complete(self, so_far: _ListSoFar | None) -> None:
        if so_far is not None:
            await self._clear_missing(so_far)
            self._ledger.note_good(any_good=so_far.good)
            if so_far.good or so_far.withheld:
                self._warn_of_unseen_paths()
            self._warn_of_impossible_keys()
        self._ledger.log_pending(reminders=True)
        if so_far is not None:
            self._ledger.refuse_if_overfull()

    async def _clear_missing(self, so_far: _ListSoFar) -> None:
        """Clear the entries that a complete list lacks, in time slices, because there may be thousands."""
        time_slice = TimeSlice()
        time_slice.begin()
        for key in self._ledger.missing(so_far.withheld, so_far.mark):
            self._ledger.clear(key, Transition.DELETED)
            if time_slice.expired():
                await time_slice.yield_to_loop()

    def _warn_of_unseen_paths(self) -> None:
        if not self._warned:
            self._warned = True
            for path, name in self._validator.misspelt.names().items():
                _logger.warning(
                    "no object of %s has the field %s, which a check looks at; check its spelling: there is %r",
                    self.resource,
                    path,
                    name,
                )

    def _warn_of_impossible_keys(self) -> None:
        for check in self._known_bad:
            mistakes = check.new_mistakes(self.resource, self._bad, in_a_cluster=self._info.suggest_kubectl)
            if mistakes:
                more = f"; and {len(mistakes) - _KEYS_NAMED} more" if len(mistakes) > _KEYS_NAMED else ""
                text = "these known-bad keys can never match an object of %s, so they quarantine nothing: %s%s"
                _logger.warning(text, self.resource, "; ".join(mistakes[:_KEYS_NAMED]), more)

    def watch(self, options: WatchOptions, /) -> AbstractAsyncContextManager[AsyncIterator[Event[T]]]:
        """Return a context manager that opens a watch and yields its validated events.

        While the watch is open, a background task logs periodic reminders about the quarantined objects.

        Args:
            options: The options to pass to the wrapped source.

        Raises:
            TooManyBadObjectsError: At the end of a streaming list, the quarantine has more than `max_entries`
                objects.
            TypeError: The source produced something other than items that hold a `KubeObject`.
            ApiError, OSError, TimeoutError, aiohttp.ClientError: The wrapped source failed.
        """
        return self._watch(options)

    @asynccontextmanager
    async def _watch(self, options: WatchOptions) -> AsyncGenerator[AsyncIterator[Event[T]]]:
        so_far = _ListSoFar(self._ledger.mark()) if options.send_initial_events else None
        async with self._source.watch(options) as events:
            self._ledger.log_pending()
            reminders = create_task(self._ledger.remind(), name=f"reminders of bad {self.resource}")
            watching = asyncio.current_task()

            def ended(task: asyncio.Task[None]) -> None:
                # Report nothing if the watching task is being cancelled too, as at the end of `asyncio.run`.
                if not (task.cancelled() and watching is not None and (watching.cancelling() or watching.done())):
                    self._reminders_ended(task)

            reminders.add_done_callback(ended)
            stream = self._validate_events(events, so_far)
            try:
                yield stream
            finally:
                reminders.remove_done_callback(ended)
                reminders.cancel()
                await asyncio.wait([reminders])
                await stream.aclose()
                self._ledger.log_pending()

    def _reminders_ended(self, reminders: asyncio.Task[None]) -> None:
        error = None if reminders.cancelled() else reminders.exception()
        how = "were cancelled from outside" if error is None else "have failed"
        failure = self._ledger.reminders_failed(how)
        _logger.error("%s; they begin again with the next watch", failure, exc_info=error)

    async def _validate_events(
        self, events: AsyncIterator[Event[KubeObject]], so_far: _ListSoFar | None
    ) -> AsyncGenerator[Event[T]]:
        async for event in events:  # no time slicing here, because the consumer yields to the event loop
            if isinstance(event, (Item, Withheld)):  # a tuple, because `A | B` would be rebuilt for each event
                checked = self._validate(event)
                if so_far is not None:  # a streaming list is logged at its end, with terminating objects first
                    so_far.add(checked)
                elif isinstance(checked, Withheld):
                    self._ledger.log_pending()
                else:
                    self._ledger.note_good()
                yield checked
            elif isinstance(event, Deleted):
                yield self._deleted(event)
            elif isinstance(cast("object", event), dict):
                raise self._wrong_type(event)
            else:
                if isinstance(event, Bookmark) and event.initial_events_end and so_far is not None:
                    await self._complete(so_far)
                    so_far = None
                yield event

    def _validate(self, item: Item[KubeObject] | Withheld) -> Item[T] | Withheld:
        if isinstance(item, Withheld):
            return Withheld(item.key, item.uid, item.resource_version, self._record_withheld(item.entry))
        try:
            raw = item.object.raw
        except AttributeError:
            raise self._wrong_type(item) from None
        key = item.key  # docs/on-call.md reads this variable from the stack of a blocked process
        # A quarantined object is validated again even if it has not changed, because the verdict may depend on state
        # outside the object, such as a set of known-bad keys.
        value, problems = self._validator(item.object)
        if not self._warned and not (problems and is_known_bad(problems)):
            self._validator.misspelt.look_into(raw)
        if problems:
            return Withheld(key, item.uid, item.resource_version, self._record(item, problems))
        if key in self._bad:
            self._ledger.drop_if_replaced(key, item.uid)
            self._ledger.clear(key, Transition.RECOVERED)
        if self._validator.decode is None:
            return cast("Item[T]", item)
        digest = content_digest(raw)  # lets a relist recognize an unchanged value that has no `__eq__`
        return Item(key, item.uid, item.resource_version, item.labels, cast("T", value), digest)

    def _record(self, item: Item[KubeObject], problems: Sequence[Problem]) -> QuarantinedObject:
        """Add an invalid object to the quarantine, or refresh its entry, and return the entry."""
        known = self._ledger.known_bad(item)
        if known is not None and known.problems == tuple(problems):
            return self._ledger.seen_again(known)
        if not self._info.suggest_kubectl:
            problems = [_without_kubectl(problem) for problem in problems]
        return self._ledger.record(item, problems)

    def _record_withheld(self, entry: QuarantinedObject) -> QuarantinedObject:
        """Quarantine an object that the source has withheld, and return the entry.

        No check can read such an object, but `Lister.last_valid` must still learn whether its key is known-bad.
        """
        if problems := self._known_bad_problems(entry.key):
            entry = evolve(entry, problems=tuple(problems))
        return self._ledger.add(entry)

    def _known_bad_problems(self, key: str) -> Sequence[Problem]:
        """Return the problem of each `known_bad` check that has this key now."""
        problems = []
        for check in self._known_bad:
            with suppress(Exception):  # a user's container that raises must not fail the whole list or watch
                if key in check.keys:
                    problems.append(check.problem)
        return problems

    def _wrong_type(self, item: object) -> TypeError:
        found = f"an Item of a {type(item.object).__name__}" if isinstance(item, Item) else f"a {type(item).__name__}"
        return TypeError(
            f"the source of {self.resource} produced {found}, which a DegradedListerWatcher cannot read. If your"
            " objects are plain dicts, build the source with informer.ListWatch(resource, list_objects, watch_objects);"
            " a source class of your own must convert each object to a KubeObject and wrap that in an Item"
        )

    def _deleted(self, event: Deleted[KubeObject]) -> Deleted[T]:
        entry = self._quarantine.get(event.key)
        if entry is not None and not is_recreated(entry.uid, event.uid):
            self._ledger.clear(event.key, Transition.DELETED)
        last: object = event.last
        if event.last is not None and self._validator.decode is not None:
            try:
                was_known_bad = entry is not None and is_known_bad(entry.problems)
                if was_known_bad or self._known_bad_problems(event.key):  # the decoder may hang on this object
                    last = None
                else:
                    last = with_identity_of(event.last, self._validator.decode(event.last))
            except MemoryError:
                raise
            except Exception:  # noqa: BLE001 - a deletion is applied whatever the last state was
                last = None
        return Deleted(event.key, event.uid, event.resource_version, cast("T | None", last))


def _without_kubectl(problem: Problem) -> Problem:
    """Mark a problem so that no kubectl command is suggested for it. A check's own `no_command` advice is kept."""
    if problem.no_command and problem.no_command != REFUSED_AS_A_WHOLE:  # that text recommends `kubectl edit`
        return problem
    return evolve(problem, no_command=NOT_IN_A_CLUSTER)
