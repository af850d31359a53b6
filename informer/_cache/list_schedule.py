"""Decides, without any I/O, when the reflector lists again although it has a `resourceVersion` to watch from.

There are three occasions:

- A list is `required` before the next watch, for example because an event was lost.
- A list is planned for the time `planned_at`, which interrupts the watch. It is a periodic list, a list that a caller
  of `relist` awaits, or the retry of a required list that has failed.
- A list `replaces_watch`, because watches keep failing.
"""

import math
import random
from collections.abc import Callable

from attrs import define, field

from informer._core.concurrency.timers import EARLY

LIST_ATTEMPTS = 3
"""The number of lists to try before watching again, in situations where a watch is unlikely to help."""
UNCONFIRMED_SECONDS = 600.0
"""The reflector lists if nothing has shown the cache to be up to date for this long, and at least two requests have
failed.

A shorter `relist_period` replaces this value. Listing more often would add load to a struggling server
(kubernetes#97991).
"""
RELIST_RETRY_SECONDS = 60.0
"""How long to keep watching after a required list has failed, before that list is tried again.

Each further failure doubles this time, up to `UNCONFIRMED_SECONDS`. The time does not grow while a caller is waiting in
`relist`.
"""


@define
class ListSchedule:
    """The reasons for the next list, and its time.

    Attributes:
        period: The number of seconds between periodic lists, with 10 % of jitter, or None for no periodic lists.
        rng: Returns a random float in [0, 1) for the jitter.
        planned_at: The time of the planned list, or infinity if there is none.
        overdue: Whether a list was due and has failed, with no successful list since. An open watch then proves
            nothing, because a server that cannot read a stored object still accepts watches on its frozen watch
            cache.
        watches_fail: Whether so many watches have failed in a row that a list is worth one attempt.
        failed_lists: The number of consecutive failed lists.
    """

    period: float | None = None
    rng: Callable[[], float] = field(default=random.random, repr=False)
    planned_at: float = field(default=math.inf, init=False)
    overdue: bool = field(default=False, init=False)
    watches_fail: bool = field(default=False, init=False)
    failed_lists: int = field(default=0, init=False)
    _attempts_left: int = field(default=0, init=False)
    # `_failures` counts the failed requests since the cache was confirmed, and `_checked_at` is the time of that
    # confirmation or of the last attempt to list.
    _failures: int = field(default=0, init=False)
    _checked_at: float = field(default=0.0, init=False)

    @property
    def required(self) -> bool:
        """Whether a list must be attempted before the next watch."""
        return self._attempts_left > 0

    def require(self, attempts: int) -> None:
        """Require a list before the next watch. After `attempts` failed lists, watching resumes."""
        self._attempts_left = max(self._attempts_left, attempts)

    def plan(self, now: float, *, awaited: bool, backoff: float = 0.0) -> None:
        """Plan the next list, because a list has succeeded or its last attempt has failed.

        Args:
            now: The current time.
            awaited: Whether a caller of `relist` is still waiting, for a list that starts after its call and succeeds.
            backoff: The number of seconds for which the reflector is about to back off.
        """
        if awaited:
            delay = RELIST_RETRY_SECONDS if self.overdue else 0.0
        elif self.overdue:
            delay = min(self._unconfirmed_seconds, RELIST_RETRY_SECONDS * 2 ** min(self.failed_lists - 1, 10))
        else:
            delay = math.inf if self.period is None else self.period * (0.9 + 0.2 * self.rng())
        # Leave as much time for a watch as the backoff takes. Otherwise the list could be due again when the backoff
        # ends, and no watch would ever reset the backoff.
        self.planned_at = now + max(delay, backoff + min(backoff, RELIST_RETRY_SECONDS))

    def take_planned(self, now: float) -> bool:
        """Return whether the time of the planned list has come, and if so, remove that list from the plan."""
        if now + EARLY < self.planned_at:
            return False
        self.planned_at = math.inf
        return True

    def replaces_watch(self, now: float) -> bool:
        """Return whether watches have failed so often, or for so long, that a list is tried instead."""
        if self.watches_fail:
            return True
        return self._failures >= 2 and now - self._checked_at >= self._unconfirmed_seconds

    def on_confirmed(self, now: float) -> None:
        """Record that the cache was shown to be up to date."""
        self._failures = 0
        self._checked_at = now

    def on_failure(self) -> None:
        """Record that a request of any kind has failed to confirm the cache."""
        self._failures += 1

    def on_list(self) -> None:
        """Record that a list has succeeded."""
        self.overdue = self.watches_fail = False
        self._attempts_left = self.failed_lists = 0

    def on_failed_list(self, now: float) -> None:
        """Record that an ordinary list has failed."""
        self.use_attempt()
        self.failed_lists += 1
        self.watches_fail = False
        self._checked_at = now
        self._failures = min(self._failures, 1)  # a watch must fail too before failures cause another list

    def use_attempt(self) -> None:
        """Count one failed attempt at the required list, if there is such a list."""
        self._attempts_left = max(0, self._attempts_left - 1)

    @property
    def _unconfirmed_seconds(self) -> float:
        return min(UNCONFIRMED_SECONDS, self.period or math.inf)
