"""The bad objects of one source: what is wrong with each, until it is fixed or gone."""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from collections.abc import Callable, Collection, Container, ItemsView, Iterator, Mapping, Sequence, ValuesView
from contextlib import AbstractContextManager, contextmanager
from datetime import UTC, datetime
from enum import StrEnum

from attrs import define, evolve, field, frozen

from informer.core.errors import AllObjectsBadError, InformerError, TooManyBadObjectsError
from informer.core.functions import is_asynchronous
from informer.core.objects import KubeObject, same_content
from informer.core.problems import Problem
from informer.core.quarantined import Content, QuarantinedObject
from informer.core.resource import Resource
from informer.degraded.quarantine_log import QuarantineLog
from informer.listerwatcher.protocol import Item

__all__ = ["Quarantine", "QuarantineChange", "Transition"]


class Transition(StrEnum):
    """The kind of change of an entry. DELETED is "deleted or left the selection": a watch does not tell one from the other."""

    ADDED = "added"
    CHANGED = "changed"
    RECOVERED = "recovered"
    DELETED = "deleted"


@frozen
class QuarantineChange:
    """A change of the quarantine, as a subscriber gets it."""

    transition: Transition
    entry: QuarantinedObject


class Quarantine(Mapping[str, QuarantinedObject]):
    """A read-only mapping from key to bad object. An empty one is falsy, as every mapping: test with `is None`, never `or`.

    It belongs to one `DegradedListerWatcher`, which fills it. It may be read from any thread.

    Args:
        remind_every: seconds between two ERROR lines about the same object, on the clock of the running loop.
        max_entries: more bad objects than this at the end of a complete LIST refuse that LIST; None for no limit.
        max_bytes: how much of bad objects is kept for `to_dict()`; past it the oldest that are not terminating lose theirs
            first.
        logger: name of the logger.
        now: an aware datetime, for `first_seen` and `last_seen`.

    Raises:
        ValueError: a limit that cannot be.
    """

    def __init__(
        self,
        *,
        remind_every: float = 300.0,
        max_entries: int | None = None,
        max_bytes: int = 64 << 20,
        logger: str = "informer.degraded",
        now: Callable[[], datetime] = lambda: datetime.now(UTC),
    ) -> None:
        if not 0 < remind_every < float("inf"):
            raise ValueError(f"remind_every is {remind_every}; it must be a positive number of seconds")
        if max_entries is not None and max_entries < 0:
            raise ValueError(f"max_entries is {max_entries}; it must not be negative, or None for no limit")
        if max_bytes < 0:
            raise ValueError(f"max_bytes is {max_bytes}; it must not be negative")
        self._max_entries = max_entries
        self._entries: dict[str, QuarantinedObject] = {}
        self._recorded_at: dict[str, int] = {}
        self._count = 0
        self._kept = _KeptBytes(max_bytes)
        self._logger = logging.getLogger(logger)
        self._log = QuarantineLog(self._entries, self._logger, remind_every)
        self._now = now
        self._callbacks: list[Callable[[QuarantineChange], object]] = []
        self._reminder_error: InformerError | None = None
        self._resource: Resource | None = None
        self._refusals: Counter[str] = Counter()
        self._any_good = True  # until a complete list shows otherwise

    def __getitem__(self, key: str, /) -> QuarantinedObject:
        return self._entries[key]

    def __iter__(self) -> Iterator[str]:
        return iter(tuple(self._entries))

    def __len__(self) -> int:
        return len(self._entries)

    # Copies, so that another thread may read while objects come and go.
    def values(self) -> ValuesView[QuarantinedObject]:
        """The entries as they are now."""
        return self._entries.copy().values()

    def items(self) -> ItemsView[str, QuarantinedObject]:
        """The keys and entries as they are now."""
        return self._entries.copy().items()

    def __contains__(self, key: object, /) -> bool:
        return key in self._entries

    def __repr__(self) -> str:
        return f"<Quarantine of {self._resource or 'nothing yet'}: {len(self)} objects>"

    @property
    def failure(self) -> InformerError | None:
        """The problem beyond single objects that makes `health` `failing`: every object is bad (of more than one), there
        are more than `max_entries`, or the reminders do not work. None when there is none.
        """
        if self._max_entries is not None and len(self) > self._max_entries:
            return TooManyBadObjectsError(len(self), self._max_entries)
        if not self._any_good and len(self) > 1:
            (name, _), *_ = self._refusals.most_common(1) or [("nothing can read their bytes", 0)]
            return AllObjectsBadError(f"all {len(self)} objects of {self._resource} are withheld: {name}")
        return self._reminder_error

    def subscribe(self, callback: Callable[[QuarantineChange], object], /) -> AbstractContextManager[None]:
        """Call back about every change while the context is open, at once and on the loop; it must not block.

        One that raises is logged and called again next time.

        Raises:
            TypeError: a coroutine function, which would never be awaited.
        """
        if is_asynchronous(callback):
            raise TypeError(
                f"{callback!r} is a coroutine function and would never be awaited; subscribe a plain function, which may"
                " put the change into an asyncio.Queue"
            )
        return self._subscribed(callback)

    @contextmanager
    def _subscribed(self, callback: Callable[[QuarantineChange], object]) -> Iterator[None]:
        self._callbacks.append(callback)
        try:
            yield
        finally:
            self._callbacks.remove(callback)

    # What follows is for the wrapper that fills it.

    def claim(self, resource: Resource, refusals: Counter[str] | None = None) -> Container[str]:
        """Become the quarantine of one wrapper, which gets the keys to look into at every object.

        Args:
            resource: what the objects are.
            refusals: see `Validator`.

        Raises:
            ValueError: it is another's already.
        """
        if self._resource is not None:
            raise ValueError(
                f"this quarantine already belongs to a wrapper of {self._resource}; make one for each wrapper"
            )
        self._resource = resource
        self._refusals = self._refusals if refusals is None else refusals
        return self._entries

    def known_bad(self, item: Item[KubeObject]) -> QuarantinedObject | None:
        """The entry of this very object, which needs no second look: same uid, same version, same bytes."""
        entry = self._entries.get(item.key)
        if entry is None or (entry.uid, entry.resource_version) != (item.uid, item.resource_version):
            return None
        raw = entry.content.raw
        return entry if item.resource_version and raw is not None and same_content(raw, item.object.raw) else None

    def seen_again(self, entry: QuarantinedObject) -> QuarantinedObject:
        """Note that a known bad object came once more, unchanged."""
        again = evolve(entry, last_seen=self._now(), times_seen=entry.times_seen + 1)
        self._entries[entry.key] = again
        self._note(entry.key)
        return again

    def record(self, item: Item[KubeObject], problems: Sequence[Problem]) -> QuarantinedObject:
        """Take a bad object in, or note how it is bad now."""
        assert self._resource is not None
        stamp = self._now()
        fresh = QuarantinedObject(
            self._resource,
            item.key,
            item.uid,
            item.resource_version,
            tuple(problems),
            first_seen=stamp,
            last_seen=stamp,
            times_seen=1,
            metadata=item.object.metadata,
            raw=item.object.raw,
        )
        return self.add(fresh)

    def add(self, fresh: QuarantinedObject) -> QuarantinedObject:
        """As `record`, for an entry that the source made because it could not read the object at all."""
        key = fresh.key
        self.drop_if_replaced(key, fresh.uid)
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
        elif _differs(old, entry):
            self._notify(Transition.CHANGED, entry)
        return entry

    def drop_if_replaced(self, key: str, uid: str) -> None:
        """An object of this key is there. If it has another uid than the entry's, the entry's is gone."""
        entry = self._entries.get(key)
        if entry is not None and uid and entry.uid and uid != entry.uid:
            self.clear(key, Transition.DELETED)

    def clear(self, key: str, transition: Transition) -> None:
        """The object is good again, or gone; nothing happens when it is not here."""
        entry = self._entries.pop(key, None)
        if entry is None:
            return
        self._recorded_at.pop(key, None)
        self._kept.release(key)
        self._log.end(entry, self._time(), recovered=transition is Transition.RECOVERED)
        self._notify(transition, entry)

    def mark(self) -> int:
        """The number of the latest record, for `clear_missing`."""
        return self._count

    def note_good(self, *, any_good: bool = True) -> None:
        """Some object is good, or a complete list had none that is."""
        self._any_good = any_good

    def clear_missing(self, present: Collection[str], mark: int) -> None:
        """A complete list has not brought these entries, so their objects are gone. What was recorded after `mark` stays:
        a watch may have brought newer ones than the list.
        """
        for key in tuple(self._entries):
            if key not in present and self._recorded_at[key] <= mark:
                self.clear(key, Transition.DELETED)

    def refuse_if_overfull(self) -> None:
        """Refuse a complete LIST that has too many bad objects.

        Raises:
            TooManyBadObjectsError: more than `max_entries` objects are bad.
        """
        if isinstance(failure := self.failure, TooManyBadObjectsError):
            raise failure

    def log_pending(self, *, reminders: bool = False) -> None:
        """Log what cannot wait; with `reminders`, after a complete list, also what has not been fixed."""
        self._log.log_due(self._time(), self.failure, reminders=reminders)

    async def remind(self) -> None:
        """Log again what has not been fixed, for ever; the child task of an open watch."""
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
        """Note that bad objects are not repeated in the log, until a reminder succeeds; `health` shows it."""
        self._reminder_error = InformerError(f"the reminders of bad {self._resource} {how}")
        return self._reminder_error

    def _note(self, key: str) -> None:
        self._count += 1
        self._recorded_at[key] = self._count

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


def _differs(old: QuarantinedObject, new: QuarantinedObject) -> bool:
    """True when more has changed than the version: something that a reader acts on."""
    return (old.problems, old.metadata.deletion_timestamp, tuple(old.metadata.finalizers)) != (
        new.problems,
        new.metadata.deletion_timestamp,
        tuple(new.metadata.finalizers),
    )


@define
class _KeptBytes:
    """The bytes of bad objects within one limit: a finalizer's owner needs them, and a thousand must not fill the memory.

    Over the limit, what is not terminating goes first, the oldest before the newest.

    Attributes:
        limit: bytes.
    """

    limit: int
    _total: int = field(default=0, init=False)
    # By key, the oldest first: of objects that do not terminate, and of those that do.
    _contents: tuple[dict[str, Content], dict[str, Content]] = field(factory=lambda: ({}, {}), init=False)

    def keep(self, entry: QuarantinedObject) -> None:
        """Count the entry's bytes, in place of the earlier ones of its key, and drop others until they fit."""
        self.release(entry.key)
        if entry.content.raw is None:
            return
        self._contents[entry.terminating][entry.key] = entry.content
        self._total += len(entry.content.raw)
        while self._total > self.limit:
            key, oldest = next(iter((self._contents[False] or self._contents[True]).items()))
            self.release(key)
            oldest.raw = None  # for every holder of the entry: caches hold entries, too

    def release(self, key: str) -> None:
        """Count the bytes of a key no longer; a caller that still holds the entry keeps them."""
        for contents in self._contents:
            if (content := contents.pop(key, None)) is not None:
                self._total -= len(content.raw or b"")
