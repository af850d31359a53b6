"""Wraps a source and checks each object alone: a bad one is withheld and named, the others pass."""

from __future__ import annotations

import asyncio
import logging
from collections import OrderedDict
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from typing import Any, Generic, TypeVar, cast, overload

from attrs import define, evolve, field

from informer.checks.field_checks import Check, as_checks, require_metadata_checks
from informer.core.objects import KubeObject, content_digest
from informer.core.problems import REFUSED_AS_A_WHOLE, Problem
from informer.core.quarantined import QuarantinedObject
from informer.core.resource import Resource
from informer.core.tasks import create_task
from informer.degraded.quarantine import Quarantine, Transition
from informer.degraded.validator import Validator
from informer.listerwatcher.origin import origin_of
from informer.listerwatcher.paging import list_each
from informer.listerwatcher.protocol import (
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

T_co = TypeVar("T_co", covariant=True)

_logger = logging.getLogger(__name__)

# How many unfinished LISTs and pages to be asked for again are remembered.
_UNFINISHED = 16


@define
class _ListSoFar:
    """One LIST, or the first part of a streaming list, so far: its bad objects by key, and whether any was good."""

    mark: int
    withheld: set[str] = field(factory=set)
    good: bool = False

    def add(self, item: Item[Any] | Withheld) -> None:
        """Note one more."""
        if isinstance(item, Withheld):
            self.withheld.add(item.key)
        else:
            self.good = True


class DegradedListerWatcher(Generic[T_co]):
    """Wraps a source of objects so that a bad one does no harm to the others.

    Every object is checked alone, in LIST pages and in watch events alike: all `checks`, then `decode`. A good one is passed
    on decoded; a bad one goes into the quarantine and on as `Withheld`, so that a cache moves its version on and never
    takes it for deleted. It costs no request, and no error of the server or the network is ever taken for bad data.

    Deletions are applied unchecked. What the source itself withholds, because its bytes cannot be read, is recorded
    too. `MemoryError` and what is no `Exception` pass through from `decode` and `checks`; a `RecursionError` is the object's.

    Args:
        source: where objects come from; not another degraded wrapper.
        decode: from the object to the value; synchronous. None passes the objects on as they are. An object for which it
            returns None is withheld, since a `return` is missing there, mostly.
        checks: see `informer.checks`.
        quarantine: of this wrapper alone; None makes one.

    Raises:
        TypeError: a degraded wrapper over another, or a coroutine function as `decode` or check.
        ValueError: the quarantine belongs to another wrapper; a check outside `metadata`, of objects that have nothing else.
    """

    @overload
    def __init__(
        self: DegradedListerWatcher[KubeObject],
        source: ListerWatcher[KubeObject],
        /,
        *,
        checks: Iterable[Check],
        quarantine: Quarantine | None = None,
    ) -> None: ...
    @overload
    def __init__(
        self,
        source: ListerWatcher[KubeObject],
        /,
        *,
        decode: Callable[[KubeObject], T_co],
        checks: Iterable[Check] = (),
        quarantine: Quarantine | None = None,
    ) -> None: ...
    def __init__(
        self,
        source: ListerWatcher[KubeObject],
        /,
        *,
        decode: Callable[[KubeObject], Any] | None = None,
        checks: Iterable[Check] = (),
        quarantine: Quarantine | None = None,
    ) -> None:
        if isinstance(source, DegradedListerWatcher):
            raise TypeError(
                "a DegradedListerWatcher over another would check everything twice: give one of them more checks"
            )
        checks = as_checks(checks)
        self._validator = Validator(checks, decode)
        if getattr(source, "metadata_only", False):
            require_metadata_checks(checks)
        self._source = source
        self._origin = origin_of(source)
        self._in_cluster: bool = getattr(source, "in_cluster", True)
        self._quarantine = Quarantine() if quarantine is None else quarantine
        self._bad = self._quarantine.claim(source.resource, self._validator.refusals)
        self._unfinished: OrderedDict[str, _ListSoFar] = OrderedDict()
        self._warned = False  # of paths that no object has

    @property
    def resource(self) -> Resource:
        """The resource to list and watch."""
        return self._source.resource

    @property
    def shard(self) -> Any:
        """The source's `shard`; None when it has none."""
        return getattr(self._source, "shard", None)

    def selects(self, namespace: str, labels: Mapping[str, str], uid: str = "", /) -> bool | None:
        """As the source's method of that name; None when it has none."""
        selects = getattr(self._source, "selects", None)
        return None if selects is None else cast("bool | None", selects(namespace, labels, uid))

    @property
    def quarantine(self) -> Quarantine:
        """The bad objects."""
        return self._quarantine

    async def list(self, options: ListOptions, /, *, on_item: OnItem[T_co] | None = None) -> Page[T_co]:
        """One page, checked in slices of a few milliseconds; `on_item` as in `ApiListerWatcher.list`.

        The last page of a LIST completes it: entries that it has not brought are gone. A LIST whose further pages are never
        asked for changes nothing about the others, and neither does one that begins in the middle.

        Raises:
            TooManyBadObjectsError: at the end of a LIST, more than `max_entries` objects are bad.
            ApiError, OSError, TimeoutError, aiohttp.ClientError: from the source.
        """
        if options.continue_token:
            so_far = self._unfinished.get(options.continue_token)
        else:
            self._quarantine.log_pending()  # what an earlier LIST has found before it died
            so_far = _ListSoFar(self._quarantine.mark())
        items: Items[T_co] = []
        hand_on = items.append if on_item is None else on_item

        def validate(item: Item[KubeObject] | Withheld) -> None:
            checked = self._validate(item)
            if so_far is not None:
                so_far.add(checked)
            hand_on(checked)

        try:
            page = await list_each(self._source, options, validate)
        except BaseException:
            items.clear()  # the error may be kept, and this frame with it
            self._quarantine.log_pending()
            raise
        if page.continue_token:
            if so_far is not None:
                self._remember(page.continue_token, so_far)
        else:
            self._complete(so_far)
        return Page(items, page.resource_version, page.continue_token, page.unidentifiable)

    def _remember(self, token: str, so_far: _ListSoFar) -> None:
        # By token, since several consumers may list at a time; a page may be asked for twice, so tokens are not used up.
        self._unfinished[token] = so_far
        self._unfinished.move_to_end(token)
        while len(self._unfinished) > _UNFINISHED:
            self._unfinished.popitem(last=False)

    def _complete(self, so_far: _ListSoFar | None) -> None:
        if so_far is not None:
            self._quarantine.clear_missing(so_far.withheld, so_far.mark)
            self._quarantine.note_good(any_good=so_far.good)
            if so_far.good or so_far.withheld:
                self._warn_of_unseen_paths()
        self._quarantine.log_pending(reminders=True)
        if so_far is not None:
            self._quarantine.refuse_if_overfull()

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

    def watch(self, options: WatchOptions, /) -> AbstractAsyncContextManager[AsyncIterator[Event[T_co]]]:
        """An open stream, checked event by event, O(bytes) for each. While it is open, bad objects are repeated in the log.

        Raises:
            TooManyBadObjectsError: at the end of a streaming list, more than `max_entries` objects are bad.
            ApiError, OSError, TimeoutError, aiohttp.ClientError: from the source.
        """
        return self._watch(options)

    @asynccontextmanager
    async def _watch(self, options: WatchOptions) -> AsyncGenerator[AsyncIterator[Event[T_co]], None]:
        so_far = _ListSoFar(self._quarantine.mark()) if options.send_initial_events else None
        async with self._source.watch(options) as events:
            self._quarantine.log_pending()
            reminders = create_task(self._quarantine.remind(), name=f"reminders of bad {self.resource}")
            watching = asyncio.current_task()

            def ended(task: asyncio.Task[None]) -> None:
                # Where everything is cancelled, as at the end of `asyncio.run`, the watch is over as well.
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
                self._quarantine.log_pending()

    def _reminders_ended(self, reminders: asyncio.Task[None]) -> None:
        error = None if reminders.cancelled() else reminders.exception()
        how = "were cancelled from outside" if error is None else "have failed"
        failure = self._quarantine.reminders_failed(how)
        _logger.error("%s; they begin again with the next watch", failure, exc_info=error)

    async def _validate_events(
        self, events: AsyncIterator[Event[KubeObject]], so_far: _ListSoFar | None
    ) -> AsyncGenerator[Event[T_co], None]:
        async for event in events:  # one at a time: a caller that reads many has time slices of its own
            if isinstance(event, (Item, Withheld)):  # no union, which would be made anew for each event
                checked = self._validate(event)
                if so_far is not None:  # logged as a whole once it is complete, terminating objects first
                    so_far.add(checked)
                elif isinstance(checked, Withheld):
                    self._quarantine.log_pending()
                else:
                    self._quarantine.note_good()
                yield checked
            elif isinstance(event, Deleted):
                yield self._deleted(event)
            elif isinstance(event, dict):
                raise self._wrong_type(event)
            else:
                if isinstance(event, Bookmark) and event.initial_events_end and so_far is not None:
                    self._complete(so_far)
                    so_far = None
                yield event

    def _validate(self, item: Item[KubeObject] | Withheld) -> Item[T_co] | Withheld:
        quarantine = self._quarantine
        if isinstance(item, Withheld):
            return Withheld(item.key, item.uid, item.resource_version, quarantine.add(item.entry))
        try:
            raw = item.object.raw
        except AttributeError:
            raise self._wrong_type(item) from None
        if not self._warned:
            self._validator.misspelt.look_into(raw)
        # A quarantined object is validated again even if it has not changed, because the verdict may depend on state
        # outside the object, such as a set of known-bad keys.
        value, problems = self._validator(item.object)
        if problems:
            return Withheld(item.key, item.uid, item.resource_version, self._record(item, problems))
        if item.key in self._bad:
            quarantine.drop_if_replaced(item.key, item.uid)
            quarantine.clear(item.key, Transition.RECOVERED)
        if self._validator.decode is None:
            return cast("Item[T_co]", item)
        digest = content_digest(raw)  # tells an unchanged value on a relist, where T has no equality
        return Item(item.key, item.uid, item.resource_version, item.labels, cast("T_co", value), digest)

    def _record(self, item: Item[KubeObject], problems: Sequence[Problem]) -> QuarantinedObject:
        """Add an invalid object to the quarantine, or refresh its entry, and return the entry."""
        known = self._quarantine.known_bad(item)
        if known is not None and known.problems == tuple(problems):
            return self._quarantine.seen_again(known)
        if not self._in_cluster:
            problems = [_without_kubectl(problem) for problem in problems]
        return self._quarantine.record(item, problems)

    def _wrong_type(self, item: object) -> TypeError:
        found = f"an Item of a {type(item.object).__name__}" if isinstance(item, Item) else f"a {type(item).__name__}"
        return TypeError(
            f"the source of {self.resource} produced {found}, but a DegradedListerWatcher needs each object as an Item"
            " of a KubeObject; informer.ListWatch makes such a source from functions that return plain dicts"
        )

    def _deleted(self, event: Deleted[KubeObject]) -> Deleted[T_co]:
        entry = self._quarantine.get(event.key)
        if entry is not None and (not entry.uid or not event.uid or entry.uid == event.uid):
            self._quarantine.clear(event.key, Transition.DELETED)
        last: object = event.last
        if event.last is not None and self._validator.decode is not None:
            try:
                last = self._validator.decode(event.last)
            except MemoryError:
                raise
            except Exception:  # noqa: BLE001 - a deletion is applied whatever the last state was
                last = None
        return Deleted(event.key, event.uid, event.resource_version, cast("T_co | None", last))


def _without_kubectl(problem: Problem) -> Problem:
    """Mark a problem so that no kubectl command is suggested for it. A check's own `no_command` advice is kept."""
    if problem.no_command and problem.no_command != REFUSED_AS_A_WHOLE:  # that text recommends `kubectl edit`
        return problem
    return evolve(problem, no_command=NOT_IN_A_CLUSTER)
