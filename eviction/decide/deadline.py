"""The time by which a drain has to be over. It shortens a delay, so that a pass runs when the time is up.

A drain that may take ten seconds, and a throttle that wants to try again in thirty:

>>> from datetime import datetime, timedelta, timezone
>>> from eviction import Deadline, Requeue
>>> start = datetime(2026, 1, 1, tzinfo=timezone.utc)
>>> clock = iter([100.0, 100.0, 110.0, 110.0]).__next__       # time.monotonic where you leave it out
>>> deadline = Deadline.since(start, 10, now=start, clock=clock)
>>> deadline.clamp(Requeue.after(30))
Requeue(delay=10.0)
>>> deadline.expired, deadline.clamp(Requeue.after(30)) == Requeue.NOW
(True, True)
"""

from __future__ import annotations

import time
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from typing import Final, Literal

from attrs import field, frozen

from eviction.decide.requeue import Requeue, soonest
from eviction.decide.seconds import at_least

# Event loops fire timers up to their clock's resolution early: the pass that a timer starts must see the deadline passed.
_TICK: Final = 1e-6


@frozen
class Deadline:
    """The moment at which a drain has to be over. `Deadline()` never comes.

    It is a point in time and not a number of attempts: a limit of two hours, counted as 360 attempts of 20 s, took eleven
    hours (gardener/machine-controller-manager#785). The start of the drain comes from the API object, so it survives a
    restart. From then on the monotonic clock counts, and a change of the wall clock does not move the deadline.

    Look at `expired` before you ask a throttle.
    """

    _left: float | None = None
    _anchor: float = 0.0
    _clock: Callable[[], float] = field(default=time.monotonic, repr=False)

    @classmethod
    def since(
        cls,
        started_at: datetime | None,
        timeout: float | timedelta | None,
        /,
        *,
        zero: Literal["unlimited", "expired"] = "unlimited",
        now: datetime | None = None,
        clock: Callable[[], float] = time.monotonic,
    ) -> Deadline:
        """Return the deadline of something that started at this time and may take this long.

        Args:
            started_at: When it started, with a time zone. None: it has not started, so there is no deadline yet. In the
                future, because another machine's clock is ahead: the whole timeout is left.
            timeout: Seconds or a timedelta. None: no deadline.
            zero: What a timeout of zero means. "unlimited" is what kubectl and Cluster API mean by it.
            now: The current time, with a time zone.
            clock: A monotonic clock in seconds, which counts from now on.

        Raises:
            ValueError: A datetime without time zone; a timeout that is negative, NaN, infinite, text or bool; another `zero`.
            TypeError: A start or a present that is not a datetime, such as a number of seconds or a text.
        """
        if zero not in ("unlimited", "expired"):
            raise ValueError(f'zero must be "unlimited" or "expired", not {zero!r}')
        limit = None if timeout is None else at_least(0.0, timeout, "the timeout of Deadline.since")
        began = None if started_at is None else _utc(started_at, "started_at")
        present = datetime.now(UTC) if now is None else _utc(now, "now")
        if began is None or limit is None or (limit == 0 and zero == "unlimited"):
            return cls(clock=clock)
        return cls(min(limit, limit - (present - began).total_seconds()), clock(), clock)

    @staticmethod
    def earliest(*deadlines: Deadline) -> Deadline:
        """Return the deadline that comes first; `Deadline()` if none of them ever comes."""
        running = [(left, deadline) for deadline in deadlines if (left := deadline.remaining()) is not None]
        return min(running, key=lambda pair: pair[0])[1] if running else Deadline()

    @property
    def expired(self) -> bool:
        """True once the deadline has passed."""
        return self.remaining() == 0

    def remaining(self) -> float | None:
        """Seconds left, never negative; None if there is no deadline."""
        left = self._seconds_left()
        return None if left is None else max(0.0, left)

    def clamp(self, requeue: Requeue, /) -> Requeue:
        """Shorten a requeue to what is left until the deadline; never lengthen it.

        `DONE` becomes the deadline itself, because no event will announce it. After the deadline the answer is always
        `NOW`; the floor of `PassResults` keeps that from spinning.
        """
        left = self._seconds_left()
        if left is None:
            return requeue
        return soonest(requeue, Requeue(left, deadline_in=left)) if left > 0 else Requeue(0.0, overdue=-left)

    def _seconds_left(self) -> float | None:
        """Negative once the deadline has passed."""
        if self._left is None:
            return None
        # A monotonic clock that runs backwards (a bad fake, a restored VM) must not give out more than there was.
        left = self._left - max(0.0, self._clock() - self._anchor)
        return 0.0 if 0 < left <= _TICK else left


def _utc(moment: datetime, what: str) -> datetime:
    if not isinstance(moment, datetime):
        raise TypeError(
            f"{what} is a datetime with a time zone, not {moment!r:.200}: datetime.now(UTC), or of what you have "
            "datetime.fromtimestamp(seconds, UTC) or datetime.fromisoformat(text)"
        )
    # Also because subtracting two datetimes of one zone would compare their wall clocks, an hour off across a DST change.
    if moment.tzinfo is None or moment.utcoffset() is None:
        raise ValueError(
            f"{what} needs a time zone, such as datetime.now(UTC) has: {moment!r} could be any of 24 moments"
        )
    return moment.astimezone(UTC)
