"""`Quarantine`: the invalid objects of one source and their problems, kept until each object is fixed or deleted."""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from collections.abc import Callable, Collection, Container, ItemsView, Iterator, Mapping, Sequence, ValuesView
from contextlib import AbstractContextManager, contextmanager
from datetime import UTC, datetime, timedelta
from enum import StrEnum

from attrs import evolve, frozen
from msgspec.structs import replace

from informer._core.arguments import require_number
from informer._core.errors import AllObjectsBadError, InformerError, TooManyBadObjectsError
from informer._core.functions import is_asynchronous
from informer._core.log_guard import guard
from informer._core.objects import KubeObject, is_recreated, same_content
from informer._core.problems import Problem
from informer._core.quarantined import QuarantinedObject, same_for_handlers
from informer._core.resource import Resource
from informer._core.seconds import as_seconds
from informer._degraded.kept_bytes import KeptBytes
from informer._degraded.quarantine_log import QuarantineLog
from informer._listerwatcher.protocol import Item


class Transition(StrEnum):
    """The way in which a quarantine entry has changed.

    Attributes:
        ADDED: The object was quarantined.
        CHANGED: The object is still invalid, and its problems, finalizers or deletion timestamp have changed.
        RECOVERED: The object is valid again.
        DELETED: The object was deleted or no longer matches the selectors. A watch cannot tell these two apart.
    """

    ADDED = "added"
    CHANGED = "changed"
    RECOVERED = "recovered"
    DELETED = "deleted"


@frozen
class QuarantineChange:
    """The notification that a subscriber of a `Quarantine` receives.

    Attributes:
        transition: How the entry has changed.
        entry: The current entry, or the last one if the object has recovered or was deleted.
    """

    transition: Transition
    entry: QuarantinedObject


class Quarantine(Mapping[str, QuarantinedObject]):
    """A read-only mapping from `namespace/name` to the entry of each quarantined object.

    A quarantine belongs to one `DegradedListerWatcher`, which fills it. It may be read from any thread. Like any
    mapping, an empty quarantine is falsy, so test an optional quarantine with `is None`.

    Args:
        remind_every: The number of seconds between two reminders (ERROR lines) about the same object, on the event
            loop's clock. At most 100 objects are logged in this interval, so in a larger quarantine each is repeated less
            often. While a watch is open, an object that stays invalid is named at least every 2 + n / 50 intervals, where
            n counts the objects that stay invalid for a whole interval. By default, that is 900 s for 50 such objects,
            beside any number that are invalid for less than 300 s. Terminating objects go first, so each line about one
            of them can delay the other objects by a further fiftieth of the interval. An object's first line precedes
            their reminders.
        max_entries: If more objects than this are quarantined at the end of a complete list, that list fails with
            `TooManyBadObjectsError`. None means no limit.
        max_bytes: The total size of the JSON that is kept for `QuarantinedObject.to_dict`. It includes outdated
            entries that are still referenced, for example by a handler's backlog. Beyond the limit, those lose their
            JSON first, then the oldest entries, and terminating objects last.
        logger: The name of the logger to write to.
        now: Returns the current time as an aware datetime, for `first_seen` and `last_seen`.

    Raises:
        ValueError: `remind_every` is not positive and finite, or `max_entries` or `max_bytes` is negative.
    """

    def __init__(
        self,
        *,
        remind_every: float | timedelta = 300.0,
        max_entries: int | None = None,
        max_bytes: int = 64 << 20,
        logger: str = "informer.degraded",
        now: Callable[[], datetime] = lambda: datetime.now(UTC),
    ) -> None:
        remind_every = as_seconds(remind_every, "remind_every")
        require_number("max_entries", max_entries, optional=True)
        require_number("max_bytes", max_bytes)
        if remind_every <= 0:
            raise ValueError(f"remind_every must be a positive, finite number of seconds, not {remind_every}")
        if max_entries is not None and max_entries < 0:
            raise ValueError(f"max_entries must be 0 or more, or None for no limit, not {max_entries}")
        if max_bytes < 0:
            raise ValueError(f"max_bytes must be 0 or more, not {max_bytes}")
        self._max_entries = max_entries
        self._entries: dict[str, QuarantinedObject] = {}
        self._recorded_at: dict[str, int] = {}
        self._count = 0
        self._kept = KeptBytes(max_bytes)
        self._logger = logging.getLogger(logger)
        guard(self._logger)
        self._log = QuarantineLog(self._entries, self._logger, remind_every)
        self._now = now
        self._callbacks: list[Callable[[QuarantineChange], object]] = []
        self._reminder_error: InformerError | None = None
        self._resource: Resource | None = None
        self._refusals: Counter[str] = Counter()
        self._culprits: dict[str, tuple[str, ...]] = {}  # by key, what rejected the object when it was last validated
        self._culprit_counts: Counter[str] = Counter()  # running totals, because `failure` is read after each rejection
        self._any_good = True  # stays True until a complete list has no valid object

    def __getitem__(self, key: str, /) -> QuarantinedObject:
        return self._entries[key]

    def __iter__(self) -> Iterator[str]:
        return iter(tuple(self._entries))

    def __len__(self) -> int:
        return len(self._entries)

    # These methods copy the dict, so that another thread can iterate while the event loop changes the entries.
    def values(self) -> ValuesView[QuarantinedObject]:
        """Return a snapshot of the entries."""
        return self._entries.copy().values()

    def items(self) -> ItemsView[str, QuarantinedObject]:
        """Return a snapshot of the keys and their entries."""
        return self._entries.copy().items()

    def __contains__(self, key: object, /) -> bool:
        return key in self._entries

    def __repr__(self) -> str:
        return f"<Quarantine of {self._resource or 'nothing yet'}: {len(self)} objects>"

    @property
    def _failure(self) -> InformerError | None:
        """The error that makes the informer's health `failing`, or None if only individual objects are affected.

        There is such an error if more than `max_entries` objects are quarantined, if several objects are quarantined
        and the source has had no valid object since the start of its last complete list, or if the reminders in the log
        have stopped working.
        """
        if self._max_entries is not None and len(self) > self._max_entries:
            return TooManyBadObjectsError(len(self), self._max_entries)
        if not self._any_good and len(self) > 1:
            return AllObjectsBadError(f"all {len(self)} objects of {self._resource} are withheld: {self._culprit}")
        return self._reminder_error

    @property
    def _culprit(self) -> str:
        """The check or `decode` function that rejects the most objects that are quarantined now."""
        [(name, count)] = self._culprit_counts.most_common(1) or [("", 0)]
        return name if count else "nothing can read their bytes"

    def subscribe(self, callback: Callable[[QuarantineChange], object], /) -> AbstractContextManager[None]:
        """Return a context manager that calls `callback` for every change of the quarantine while it is open.

        Args:
            callback: Receives a `QuarantineChange`. It is called synchronously on the event loop, so it must not
                block. If it raises, the error is logged and the subscription continues.

        Raises:
            TypeError: `callback` is a coroutine function, which would never be awaited.
        """
        if is_asynchronous(callback):
            raise TypeError(
                f"the callback must be a synchronous function (def, not async def), but {callback!r} is a coroutine"
                " function and would never be awaited; for asynchronous work, put the change into an asyncio.Queue"
            )
        return self._subscribed(callback)

    @contextmanager
    def _subscribed(self, callback: Callable[[QuarantineChange], object]) -> Iterator[None]:
        self._callbacks.append(callback)
        try:
            yield
        finally:
            self._callbacks.remove(callback)

    # The remaining methods are for the DegradedListerWatcher that fills this quarantine.

    def _claim(self, resource: Resource, refusals: Counter[str] | None = None) -> Container[str]:
        """Bind the quarantine to one wrapper, and return a live view of the quarantined keys for fast lookups.

        Args:
            resource: The resource that the objects belong to.
            refusals: The wrapper's `Validator.refusals`, which is used to name the culprit if every object is
                rejected. Each time that an entry is stored, the quarantine moves the counter's content to that entry.

        Raises:
            ValueError: The quarantine already belongs to a wrapper.
        """
        if self._resource is not None:
            raise ValueError(
                f"this Quarantine is already used by the DegradedListerWatcher of {self._resource};"
                " create a separate Quarantine for each"
            )
        self._resource = resource
        self._refusals = self._refusals if refusals is None else refusals
        return self._entries

    def _known_bad(self, item: Item[KubeObject]) -> QuarantinedObject | None:
        """Return the item's entry if that entry has the same UID, `resourceVersion` and content as the item; otherwise
        None.
        """
        entry = self._entries.get(item.key)
        if entry is None or (entry.uid, entry.resource_version) != (item.uid, item.resource_version):
            return None
        raw = entry._kept_content.raw
        return entry if item.resource_version and raw is not None and same_content(raw, item.object.raw) else None

    def _seen_again(self, entry: QuarantinedObject) -> QuarantinedObject:
        """Update `last_seen` and `times_seen` of an object that was received again unchanged, and
        return the new entry.
        """
        again = evolve(entry, last_seen=self._now(), times_seen=entry.times_seen + 1)
        self._entries[entry.key] = again
        self._note(entry.key)
        return again

    def _record(self, item: Item[KubeObject], problems: Sequence[Problem]) -> QuarantinedObject:
        """Quarantine an item with the given problems, or update its entry if it is quarantined already. Return the
        entry.
        """
        assert self._resource is not None
        stamp = self._now()
        metadata = item.object.metadata
        if item.labels:  # A selector must match the same labels whether or not the object is quarantined.
            metadata = replace(metadata, labels={**item.labels, **metadata.labels})
        fresh = QuarantinedObject(
            self._resource,
            item.key,
            item.uid,
            item.resource_version,
            tuple(problems),
            first_seen=stamp,
            last_seen=stamp,
            times_seen=1,
            metadata=metadata,
            raw=item.object.raw,
        )
        return self._add(fresh)

    def _add(self, fresh: QuarantinedObject) -> QuarantinedObject:
        """Store a newly created entry, notify subscribers, and return the stored entry.

        If the same object is quarantined already, the stored entry keeps its `first_seen` and increments its
        `times_seen`.
        """
        key = fresh.key
        self._drop_if_replaced(key, fresh.uid)
        old = self._entries.get(key)
        stamp = self._now()
        first, times = (old.first_seen, old.times_seen + 1) if old else (stamp, 1)
        entry = evolve(fresh, first_seen=first, last_seen=stamp, times_seen=times)
        self._entries[key] = entry
        self._note(key)
        self._kept.keep(entry)
        self._log.add(entry)
        if old is None:
            self._notify(Transition.ADDED, entry)
        elif not same_for_handlers(old, entry):
            self._notify(Transition.CHANGED, entry)
        return entry

    def _drop_if_replaced(self, key: str, uid: str) -> None:
        """Clear the entry under `key` as deleted if it has a different UID, which means that the
        object was recreated.
        """
        entry = self._entries.get(key)
        if entry is not None and is_recreated(entry.uid, uid):
            self._clear(key, Transition.DELETED)

    def _clear(self, key: str, transition: Transition) -> None:
        """Remove the entry of an object that has recovered or was deleted. This is a no-op if the key has no entry."""
        entry = self._entries.pop(key, None)
        if entry is None:
            return
        self._recorded_at.pop(key, None)
        self._culprit_counts.subtract(self._culprits.pop(key, ()))
        self._kept.release(key)
        self._log.end(entry, self._time(), recovered=transition is Transition.RECOVERED)
        self._notify(transition, entry)

    def _mark(self) -> int:
        """Return the sequence number of the latest entry update.

        A list reads this number when it starts, and passes it to `_missing` when it is complete.
        """
        return self._count

    def _note_good(self, *, any_good: bool = True) -> None:
        """Record that a valid object was seen or, with `any_good=False`, that a complete list had no valid object."""
        self._any_good = any_good

    def _missing(self, present: Collection[str], mark: int) -> Iterator[str]:
        """Yield the keys that are not in `present`, the invalid keys of a complete list.

        Entries that were updated after `mark` are left out, because a concurrent watch may be ahead of the list. The
        quarantine may change between two steps.
        """
        for key in tuple(self._entries):
            if key not in present and key in self._entries and self._recorded_at[key] <= mark:
                yield key

    def _limit_entries(self, max_entries: int) -> None:
        """Apply an informer's `max_bad`. If the quarantine has a limit of its own, the lower one applies."""
        self._max_entries = max_entries if self._max_entries is None else min(self._max_entries, max_entries)

    def _refuse_if_overfull(self) -> None:
        """Fail a complete list if too many objects are quarantined.

        Raises:
            TooManyBadObjectsError: More than `max_entries` objects are quarantined.
        """
        if isinstance(failure := self._failure, TooManyBadObjectsError):
            raise failure

    def _log_pending(self, *, reminders: bool = False) -> None:
        """Log the objects that are newly quarantined, terminating, recovered or deleted. With `reminders`, also log due
        reminders. Once the limit has been reached, a few reminders may precede a new object even without `reminders`.
        """
        self._log.log_due(self._time(), self._failure, reminders=reminders)

    async def _remind(self) -> None:
        """Log reminders about quarantined objects until cancelled. Each open watch runs this in a background task."""
        while True:
            pause = self._log.interval
            try:
                self._log.log_due(self._time(), self._failure, reminders=True, at_most=1)
                self._reminder_error = None
                pause = self._log.pause
            except Exception as error:
                self._logger.exception("%s; trying again", self._reminders_failed(f"fail: {type(error).__name__}"))
            await asyncio.sleep(pause)

    def _reminders_failed(self, how: str) -> InformerError:
        """Record and return an error saying that the reminders have stopped. `failure` reports it until a reminder
        succeeds.
        """
        self._reminder_error = InformerError(f"the reminders of bad {self._resource} {how}")
        return self._reminder_error

    def _note(self, key: str) -> None:
        self._count += 1
        self._recorded_at[key] = self._count
        self._take_refusals(key)

    def _take_refusals(self, key: str) -> None:
        """Replace the culprits of the object that has just been validated with the validator's new refusals."""
        culprits = tuple(self._refusals)
        self._refusals.clear()
        self._culprit_counts.update(culprits)
        self._culprit_counts.subtract(self._culprits.get(key, ()))
        self._culprits[key] = culprits

    def _notify(self, transition: Transition, entry: QuarantinedObject) -> None:
        for callback in tuple(self._callbacks):
            try:
                callback(QuarantineChange(transition, entry))
            except MemoryError:
                raise
            except Exception:
                self._logger.exception("a subscriber of the quarantine failed on %s of %r", transition, entry)

    def _time(self) -> float:
        return asyncio.get_running_loop().time()
