"""`Ledger`: records, updates and clears the entries of a `Quarantine`."""

import asyncio
import logging
from collections import Counter
from collections.abc import Callable, Collection, Container, Iterator, Sequence
from contextlib import contextmanager
from datetime import datetime

from attrs import evolve
from msgspec.structs import replace

from informer._core.errors import AllObjectsBadError, InformerError, TooManyBadObjectsError
from informer._core.invalid.problems import Problem
from informer._core.invalid.quarantined import QuarantinedObject, content_of, same_for_handlers
from informer._core.log_guard import guard
from informer._core.objects import KubeObject, is_recreated, same_content
from informer._core.resource import Resource
from informer._degraded.kept_bytes import KeptBytes
from informer._degraded.quarantine_log import QuarantineLog
from informer._degraded.transitions import QuarantineChange, Transition
from informer._listerwatcher.protocol import Item


class Ledger:
    """The entries behind one `Quarantine`. A `DegradedListerWatcher` writes them, and an informer reads `failure`.

    The arguments are those of `Quarantine`.

    Attributes:
        entries: The entry of each quarantined object, by key.
        resource: The resource that the objects belong to. It is None until `claim` is called.
        is_silent: Whether a list logs nothing. `scan` sets this, because it returns its findings in a report.
    """

    def __init__(
        self,
        remind_every: float,
        max_entries: int | None,
        max_bytes: int,
        logger: logging.Logger,
        now: Callable[[], datetime],
    ) -> None:
        self._max_entries = max_entries
        self.entries: dict[str, QuarantinedObject] = {}
        self._recorded_at: dict[str, int] = {}
        self._count = 0
        self._kept = KeptBytes(max_bytes)
        self._logger = logger
        guard(self._logger)
        self._log = QuarantineLog(self.entries, self._logger, remind_every)
        self._now = now
        self._callbacks: list[Callable[[QuarantineChange], object]] = []
        self._reminder_error: InformerError | None = None
        self.resource: Resource | None = None
        self.is_silent = False
        self._refusals: Counter[str] = Counter()
        self._culprits: dict[str, tuple[str, ...]] = {}  # by key, what rejected the object when it was last validated
        self._culprit_counts: Counter[str] = Counter()  # running totals, because `failure` is read after each rejection
        self._any_good = True  # stays True until a complete list has no valid object

    @property
    def failure(self) -> InformerError | None:
        """The error that makes the informer's health `failing`, or None if only individual objects are affected.

        There is such an error if more than `max_entries` objects are quarantined, if several objects are quarantined
        and the source has had no valid object since the start of its last complete list, or if the reminders in the log
        have stopped working.
        """
        if self._max_entries is not None and len(self.entries) > self._max_entries:
            return TooManyBadObjectsError(len(self.entries), self._max_entries)
        if not self._any_good and len(self.entries) > 1:
            return AllObjectsBadError(
                f"all {len(self.entries)} objects of {self.resource} are withheld: {self.culprit}"
            )
        return self._reminder_error

    @property
    def culprit(self) -> str:
        """The check or `decode` function that rejects the most objects that are quarantined now."""
        [(name, count)] = self._culprit_counts.most_common(1) or [("", 0)]
        return name if count else "nothing can read their bytes"

    @contextmanager
    def subscribed(self, callback: Callable[[QuarantineChange], object]) -> Iterator[None]:
        """Call `callback` for every change while the block runs."""
        self._callbacks.append(callback)
        try:
            yield
        finally:
            self._callbacks.remove(callback)

    def claim(self, resource: Resource, refusals: Counter[str]) -> Container[str]:
        """Bind the quarantine to one wrapper, and return a live view of the quarantined keys for fast lookups.

        Args:
            resource: The resource that the objects belong to.
            refusals: The wrapper's `Validator.refusals`, which is used to name the culprit if every object is
                rejected. Each time that an entry is stored, the quarantine moves the counter's content to that entry.

        Raises:
            ValueError: The quarantine already belongs to a wrapper.
        """
        if self.resource is not None:
            raise ValueError(
                f"this Quarantine is already used by the DegradedListerWatcher of {self.resource};"
                " create a separate Quarantine for each"
            )
        self.resource = resource
        self._refusals = refusals
        return self.entries

    def known_bad(self, item: Item[KubeObject]) -> QuarantinedObject | None:
        """Return the item's entry if that entry has the same UID, `resourceVersion` and content as the item; otherwise
        None.
        """
        entry = self.entries.get(item.key)
        if entry is None or (entry.uid, entry.resource_version) != (item.uid, item.resource_version):
            return None
        raw = content_of(entry).raw
        return entry if item.resource_version and raw is not None and same_content(raw, item.object.raw) else None

    def seen_again(self, entry: QuarantinedObject) -> QuarantinedObject:
        """Update `last_seen` and `times_seen` of an object that was received again unchanged, and
        return the new entry.
        """
        again = evolve(entry, last_seen=self._now(), times_seen=entry.times_seen + 1)
        self.entries[entry.key] = again
        self._note(entry.key)
        return again

    def record(self, item: Item[KubeObject], problems: Sequence[Problem]) -> QuarantinedObject:
        """Quarantine an item with the given problems, or update its entry if it is quarantined already. Return the
        entry.
        """
        assert self.resource is not None
        stamp = self._now()
        metadata = item.object.metadata
        if item.labels:  # A selector must match the same labels whether or not the object is quarantined.
            metadata = replace(metadata, labels={**item.labels, **metadata.labels})
        fresh = QuarantinedObject(
            self.resource,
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
        return self.add(fresh)

    def add(self, fresh: QuarantinedObject) -> QuarantinedObject:
        """Store a newly created entry, notify subscribers, and return the stored entry.

        If the same object is quarantined already, the stored entry keeps its `first_seen` and increments its
        `times_seen`.
        """
        key = fresh.key
        self.drop_if_replaced(key, fresh.uid)
        old = self.entries.get(key)
        stamp = self._now()
        first, times = (old.first_seen, old.times_seen + 1) if old else (stamp, 1)
        entry = evolve(fresh, first_seen=first, last_seen=stamp, times_seen=times)
        self.entries[key] = entry
        self._note(key)
        self._kept.keep(entry)
        self._log.add(entry)
        if old is None:
            self._notify(Transition.ADDED, entry)
        elif not same_for_handlers(old, entry):
            self._notify(Transition.CHANGED, entry)
        return entry

    def drop_if_replaced(self, key: str, uid: str) -> None:
        """Clear the entry under `key` as deleted if it has a different UID, which means that the
        object was recreated.
        """
        entry = self.entries.get(key)
        if entry is not None and is_recreated(entry.uid, uid):
            self.clear(key, Transition.DELETED)

    def clear(self, key: str, transition: Transition) -> None:
        """Remove the entry of an object that has recovered or was deleted. This is a no-op if the key has no entry."""
        entry = self.entries.pop(key, None)
        if entry is None:
            return
        self._recorded_at.pop(key, None)
        self._culprit_counts.subtract(self._culprits.pop(key, ()))
        self._kept.release(key)
        self._log.end(entry, self._time(), recovered=transition is Transition.RECOVERED)
        self._notify(transition, entry)

    def mark(self) -> int:
        """Return the sequence number of the latest entry update.

        A list reads this number when it starts, and passes it to `missing` when it is complete.
        """
        return self._count

    def note_good(self, *, any_good: bool = True) -> None:
        """Record that a valid object was seen or, with `any_good=False`, that a complete list had no valid object."""
        self._any_good = any_good

    def missing(self, present: Collection[str], mark: int) -> Iterator[str]:
        """Yield the keys that are not in `present`, the invalid keys of a complete list.

        Entries that were updated after `mark` are left out, because a concurrent watch may be ahead of the list. The
        quarantine may change between two steps.
        """
        for key in tuple(self.entries):
            if key not in present and key in self.entries and self._recorded_at[key] <= mark:
                yield key

    def limit_entries(self, max_entries: int) -> None:
        """Apply an informer's `max_bad`. If the quarantine has a limit of its own, the lower one applies."""
        self._max_entries = max_entries if self._max_entries is None else min(self._max_entries, max_entries)

    def refuse_if_overfull(self) -> None:
        """Fail a complete list if too many objects are quarantined.

        Raises:
            TooManyBadObjectsError: More than `max_entries` objects are quarantined.
        """
        if isinstance(failure := self.failure, TooManyBadObjectsError):
            raise failure

    def log_pending(self, *, reminders: bool = False) -> None:
        """Log the objects that are newly quarantined, terminating, recovered or deleted. With `reminders`, also log due
        reminders. Once the limit has been reached, a few reminders may precede a new object even without `reminders`.
        """
        if not self.is_silent:
            self._log.log_due(self._time(), self.failure, reminders=reminders)

    async def remind(self) -> None:
        """Log reminders about quarantined objects until cancelled. Each open watch runs this in a background task."""
        while True:
            pause = self._log.interval
            try:
                self._log.log_due(self._time(), self.failure, reminders=True, at_most=1)
                self._reminder_error = None
                pause = self._log.pause
            except Exception as error:
                self._logger.exception("%s; trying again", self.reminders_failed(f"fail: {type(error).__name__}"))
            await asyncio.sleep(pause)

    def reminders_failed(self, how: str) -> InformerError:
        """Record and return an error saying that the reminders have stopped. `failure` reports it until a reminder
        succeeds.
        """
        self._reminder_error = InformerError(f"the reminders of bad {self.resource} {how}")
        return self._reminder_error

    def _note(self, key: str) -> None:
        """Number the update of an entry, and replace its culprits with the validator's new refusals."""
        self._count += 1
        self._recorded_at[key] = self._count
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
