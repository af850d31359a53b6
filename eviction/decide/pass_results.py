"""Collect when each part of a pass wants to be looked at again, and which parts failed.

One pass over three nodes. The second wants to come back first, and the third fails:

>>> from eviction import PassResults, Requeue
>>> results = PassResults()
>>> for node, delay in [("a", 30), ("b", 2), ("c", None)]:
...     with results.collect(node) as report:
...         report(Requeue.after(delay) if delay else 1 / 0)
>>> results.requeue, results.source, list(results.errors)
(Requeue(delay=2.0), 'b', ['c'])
"""

from __future__ import annotations

import time
from collections.abc import Callable, Hashable, Mapping
from contextlib import AbstractContextManager
from types import MappingProxyType, TracebackType
from typing import Final

from attrs import evolve, frozen

from eviction.decide.deadline import Deadline
from eviction.decide.requeue import Requeue, soonest
from eviction.decide.seconds import at_least

# Seconds that do not count on the real clock, so that a short pass returns its delays as they were reported, in any order.
_INSTANT: Final = 0.1

# The deadline and the beginning of the pass are read from the real clock one after the other.
_READING: Final = 1e-4


class PassResults:
    """The results of one pass over many things. Make a new one when the pass begins, and read `requeue` when it ends.

    Every delay counts from when it was reported: after a pass that took 20 seconds, a delay of 30 has 10 left. The earliest
    one wins. A part that raised does not hide the others, and is tried again itself.

    Args:
        floor: Shortest delay to return, in seconds. It never delays the first pass after a deadline. The passes after that
            one respect it, so a pass that always answers `NOW` does not spin.
        ceiling: Longest delay to return, in seconds. `DONE` stays `DONE`.
        retry_errors_in: Seconds after which a part that raised is tried again.
        clock: A monotonic clock in seconds. On the default one, a tenth of a second does not count.

    Raises:
        ValueError: A number is negative or not finite, or the floor is above the ceiling.
    """

    def __init__(
        self,
        *,
        floor: float = 0.0,
        ceiling: float | None = None,
        retry_errors_in: float = 30.0,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._floor = at_least(0.0, floor, "floor")
        self._ceiling = None if ceiling is None else at_least(0.0, ceiling, "ceiling")
        if self._ceiling is not None and self._floor > self._ceiling:
            raise ValueError(f"floor {self._floor:g} s is above ceiling {self._ceiling:g} s")
        self._retry_errors = Requeue.after(at_least(0.0, retry_errors_in, "retry_errors_in"))
        self._clock = clock
        self._instant, self._reading = (_INSTANT, _READING) if clock is time.monotonic else (0.0, 0.0)
        self._started = clock()
        self._reports: list[_Report] = []
        self._errors: dict[Hashable, list[Exception]] = {}

    def collect(
        self, source: Hashable, /, *, deadline: Deadline | None = None
    ) -> AbstractContextManager[Callable[[Requeue | None], None], bool]:
        """Run one part of the pass: `with results.collect(node, deadline=deadline) as report: ... report(requeue)`.

        An exception is kept in `errors`, the part is tried again later, but no later than at its deadline, and the pass goes
        on. Cancellation, KeyboardInterrupt and whatever else is not an `Exception` are raised as usual.
        """
        return _Part(self, source, deadline)

    def add(self, source: Hashable, requeue: Requeue | None, /, *, deadline: Deadline | None = None) -> None:
        """Report when to look at one part again, clamped to its deadline if one is given.

        Raises:
            TypeError: Neither a Requeue nor None.
        """
        wanted = soonest(requeue)
        self._reports.append(_Report(source, wanted if deadline is None else deadline.clamp(wanted), self._clock()))

    @property
    def requeue(self) -> Requeue:
        """The time of the next pass, counted from now. `DONE` if no part wants one."""
        return self._first()[0]

    @property
    def source(self) -> Hashable | None:
        """The part that wants the next pass; of equal ones the first by text. None if no part does."""
        return self._first()[1]

    @property
    def errors(self) -> Mapping[Hashable, Exception]:
        """The exception of each part; an ExceptionGroup if it raised several times."""
        return MappingProxyType({source: _as_one(source, errors) for source, errors in self._errors.items()})

    def raise_errors(self) -> None:
        """Raise the exceptions of the pass, if there are any. For tests, and for commands that make a single pass.

        A controller logs `errors` and returns `requeue`: raising would lose the time of the next pass.

        Raises:
            ExceptionGroup: All exceptions, in the order they came.
        """
        if kept := [error for errors in self._errors.values() for error in errors]:
            raise ExceptionGroup(f"{len(self._errors)} part(s) of the pass failed", kept)

    def _failed(self, source: Hashable, error: Exception, deadline: Deadline | None) -> None:
        self._errors.setdefault(source, []).append(error)
        requeue = self._retry_errors
        if deadline is not None:  # it may shorten the wait, but once it has passed, there is no hurry any more
            requeue = evolve(deadline.clamp(requeue), delay=requeue.delay)
        self.add(source, requeue)

    def _first(self) -> tuple[Requeue, Hashable | None]:
        now = self._clock()
        wanted: list[tuple[float, float, str, Hashable]] = []
        deadlines: list[float] = []
        for report in self._reports:
            if report.requeue.delay is None:
                continue
            elapsed = now - report.at if now - report.at > self._instant else 0.0
            left = max(0.0, report.requeue.delay - elapsed)
            delay = max(left, self._floor)
            if (deadline_in := self._deadline_in(report, elapsed)) is not None:
                deadlines.append(deadline_in)
                delay = min(delay, deadline_in)
            if self._ceiling is not None:
                delay = min(delay, self._ceiling)
            wanted.append((delay, left, str(report.source), report.source))
        if not wanted:
            return Requeue.DONE, None
        delay, _, _, source = min(wanted, key=lambda entry: entry[:3])
        return Requeue(delay, deadline_in=min(deadlines, default=None)), source

    def _deadline_in(self, report: _Report, elapsed: float) -> float | None:
        """Seconds until the nearest deadline that this pass could not see expired when it began; 0 if it passed since."""
        requeue = report.requeue
        if requeue.overdue is not None and report.at - requeue.overdue > self._started + self._reading:
            return 0.0
        return None if requeue.deadline_in is None else max(0.0, requeue.deadline_in - elapsed)


@frozen
class _Report:
    """One answer, and the time at which it was given."""

    source: Hashable
    requeue: Requeue
    at: float


@frozen
class _Part:
    """A class and not a generator, so that type checkers see that it may swallow an exception."""

    results: PassResults
    source: Hashable
    deadline: Deadline | None

    def __enter__(self) -> Callable[[Requeue | None], None]:
        return lambda requeue: self.results.add(self.source, requeue, deadline=self.deadline)

    def __exit__(self, et: type[BaseException] | None, e: BaseException | None, tb: TracebackType | None, /) -> bool:
        if not isinstance(e, Exception):
            return False
        self.results._failed(self.source, e, self.deadline)  # noqa: SLF001 - one idea in two classes
        return True


def _as_one(source: Hashable, errors: list[Exception]) -> Exception:
    return errors[0] if len(errors) == 1 else ExceptionGroup(f"{source} failed {len(errors)} times", errors)
