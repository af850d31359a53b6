"""`Quarantine`: the invalid objects of one source and their problems, kept until each object is fixed or deleted."""

import logging
from collections.abc import Callable, ItemsView, Iterator, Mapping, ValuesView
from contextlib import AbstractContextManager
from datetime import UTC, datetime, timedelta

from informer._core.arguments import as_seconds, is_asynchronous, require_number
from informer._core.invalid.quarantined import QuarantinedObject
from informer._degraded.ledger import Ledger
from informer._degraded.transitions import QuarantineChange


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
        self._ledger = Ledger(remind_every, max_entries, max_bytes, logging.getLogger(logger), now)

    def __getitem__(self, key: str, /) -> QuarantinedObject:
        return self._ledger.entries[key]

    def __iter__(self) -> Iterator[str]:
        return iter(tuple(self._ledger.entries))

    def __len__(self) -> int:
        return len(self._ledger.entries)

    # These methods copy the dict, so that another thread can iterate while the event loop changes the entries.
    def values(self) -> ValuesView[QuarantinedObject]:
        """Return a snapshot of the entries."""
        return self._ledger.entries.copy().values()

    def items(self) -> ItemsView[str, QuarantinedObject]:
        """Return a snapshot of the keys and their entries."""
        return self._ledger.entries.copy().items()

    def __contains__(self, key: object, /) -> bool:
        return key in self._ledger.entries

    def __repr__(self) -> str:
        return f"<Quarantine of {self._ledger.resource or 'nothing yet'}: {len(self)} objects>"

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
        return self._ledger.subscribed(callback)


def ledger_of(quarantine: Quarantine) -> Ledger:
    """Return the internal state of a quarantine."""
    return quarantine._ledger


def quarantine_of(source: object) -> Quarantine | None:
    """Return the quarantine that a source fills, or None if it has none.

    A user's wrapper passes it on by name or through `__getattr__`. Its own `quarantine` may be something else.
    """
    found = (getattr(source, name, None) for name in ("quarantine", "_quarantine"))
    return next((one for one in found if isinstance(one, Quarantine)), None)
