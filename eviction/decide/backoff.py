"""The wait of a refused key, by the kind of its refusal; and the pause for all keys while the server is overloaded."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from attrs import define, frozen

from eviction.decide.refusal import Refusal, RefusalKind
from eviction.decide.status import MAX_RETRY_AFTER

SETTLING_SECONDS: Final = 10.0
"""Wait for a state that the cluster leaves by itself. Servers after 1.20 ask for this with "still being processed"."""

MAX_OVERLOAD_SECONDS: Final = 30.0

MAX_REFUSALS: Final = 3
"""Refusals in a row that end a drain. One is not enough: an API server that has just started refuses valid accounts."""

NEEDS_HUMAN: Final = frozenset({RefusalKind.SEVERAL_BUDGETS, RefusalKind.FORBIDDEN, RefusalKind.INVALID})
"""Refusals that only a person can end. Such a pod must not slow down the other pods of its node, which only need time."""

_SETTLING: Final = frozenset({RefusalKind.BUDGET_NOT_OBSERVED, RefusalKind.NAMESPACE_TERMINATING})
_UNAUTHORIZED: Final = 401


def needs_human(refusal: Refusal) -> bool:
    """Return whether only a person can end it. The next attempt may get a fresh token in place of an expired one."""
    return refusal.kind in NEEDS_HUMAN and refusal.status != _UNAUTHORIZED


def requested_wait(refusal: Refusal) -> float | None:
    """Return the seconds the server asked to wait, capped; None if it did not, or asked for nonsense."""
    wait = refusal.retry_after
    return min(wait, MAX_RETRY_AFTER) if wait is not None and wait > 0 else None


@frozen(kw_only=True)
class BackoffPolicy:
    """The waits of one throttle; `EvictionThrottle` documents the attributes.

    Raises:
        ValueError: The factor is so large that powers of it overflow.
    """

    interval: float
    factor: float
    max_interval: float
    jitter: float
    rng: Callable[[], float]

    def __attrs_post_init__(self) -> None:
        if self.factor > 100:
            raise ValueError(f"factor must be at most 100, not {self.factor!r}")

    @property
    def longest(self) -> float:
        """Seconds. An interval above `max_interval` is its own maximum."""
        return max(self.interval, self.max_interval)

    @property
    def memory(self) -> float:
        """Seconds for which a key is remembered after its wait, so that its next refusal is not counted as its first."""
        return self.interval if self.factor == 1 else 2 * self.longest

    def wait_after_attempts(self, attempts: int) -> float:
        """Return the wait after this many refused attempts in a row. Jitter only adds to it."""
        growth = self.factor ** min(attempts - 1, 60)
        return min(self.interval * growth, self.longest) * (1 + self.jitter * self.rng())

    def wait_after(self, refusal: Refusal, attempts: int) -> tuple[float, bool]:
        """Return the wait after this refusal, and whether it is the server's Retry-After."""
        requested = requested_wait(refusal)
        if requested is not None and refusal.kind is RefusalKind.BUDGET_NOT_OBSERVED:
            return requested, True  # the only kind for which the server may ask for less than the interval
        own = self._own_wait(refusal, attempts)
        return (requested, True) if requested is not None and requested > own else (own, False)

    def _own_wait(self, refusal: Refusal, attempts: int) -> float:
        if needs_human(refusal):
            return self.longest
        if refusal.kind in _SETTLING:
            return min(SETTLING_SECONDS, self.interval)
        if refusal.kind is RefusalKind.TRANSIENT or refusal.status == _UNAUTHORIZED:
            return min(2.0 ** min(attempts - 1, 60), self.interval)
        return self.wait_after_attempts(attempts)


@define
class OverloadPause:
    """Holds back every key while the server is overloaded, since each key's next request would meet the same server."""

    until: float = 0.0
    refusal: Refusal | None = None
    _extended_at: float = float("-inf")
    _streak: int = 0

    def extend(self, refusal: Refusal, *, now: float, started: float) -> None:
        """Pause, because an attempt that began at `started` met an overloaded server."""
        # Requests that were under way when the pause began report the same overload, not a worse one.
        if started > self._extended_at:
            self._streak += 1
            self._extended_at = now
        wait = requested_wait(refusal)
        if wait is None:
            wait = min(2.0 ** min(self._streak - 1, 60), MAX_OVERLOAD_SECONDS)
        self.until = max(self.until, now + wait)
        self.refusal = refusal

    def answered(self, *, started: float) -> None:
        """Note a proper answer to an attempt that began at `started`: the next overload starts again with one second."""
        if started > self._extended_at:
            self._streak = 0
