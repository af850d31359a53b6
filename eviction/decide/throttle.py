"""Decide how often evictions of a node are tried: after a refusal, once per interval, however often the controller runs.

The node is refused, and the passes that follow know it without asking the server:

>>> from eviction import EvictionThrottle, Refusal, RefusalKind
>>> now = 0.0
>>> throttle = EvictionThrottle(interval=30, clock=lambda: now)
>>> with throttle.acquire("node-1") as permit:
...     permit.refused(Refusal(RefusalKind.BUDGET, "needs 2 healthy pods and has 2"))
>>> permit.requeue
Requeue(delay=30.0)
>>> now = 2.0
>>> denied = throttle.acquire("node-1")
>>> bool(denied), denied.reason, denied.requeue, denied.refusal.message
(False, 'interval', Requeue(delay=28.0), 'needs 2 healthy pods and has 2')
>>> now = 30.0
>>> bool(throttle.acquire("node-1")), bool(throttle.acquire("node-2"))
(True, True)
"""

from __future__ import annotations

import random
import threading
import time
from collections import deque
from collections.abc import Callable, Collection, Hashable, Mapping, Sequence, Set
from types import TracebackType
from typing import Final, Literal, Self, TypeAlias, cast

from attrs import define, frozen
from msgspec import Struct

from eviction.decide.backoff import BackoffPolicy, OverloadPause, needs_human
from eviction.decide.refusal import Refusal, RefusalKind
from eviction.decide.requeue import Requeue
from eviction.decide.seconds import at_least

__all__ = ["Denied", "EvictionThrottle", "Permit"]

RESERVATION: Final = 120.0
"""Seconds after which a permit that was never answered no longer counts as in flight."""

# Event loops fire timers up to their clock's resolution early, and a wake-up must not miss its moment by that.
_TICK: Final = 1e-6

# With the throttle off, a refused key is tried again after this many seconds: "now" would be a busy loop.
_UNTHROTTLED: Final = 1.0

_TWICE: Final = (1, 2)

Reason: TypeAlias = Literal["interval", "in flight", "retry-after", "overload"]


@frozen
class Denied:
    """The key must wait. Always false, so that `if permit:` works; test what `peek` returns with `is not None`.

    Attributes:
        key: The key that was asked for.
        reason: "interval" (refused a short while ago), "in flight" (another caller is trying it), "retry-after" (the server
            named a time), "overload" (the server is overloaded, and every key waits).
        retry_in: Seconds until it makes sense to ask again.
        refusal: The last refusal of the key, so that a status condition does not change between two attempts.
        blocked_for: Seconds since the first of the refusals in a row.
    """

    key: Hashable
    reason: Reason
    retry_in: float
    refusal: Refusal | None
    blocked_for: float = 0.0

    def __bool__(self) -> Literal[False]:
        return False

    @property
    def requeue(self) -> Requeue:
        """The time to ask again."""
        return Requeue.after(self.retry_in)


@define(eq=False, repr=False, weakref_slot=False)  # frozen would triple the cost of acquire; nothing public can be set
class Permit:
    """The permission to try the evictions of one key now. Always true.

    Use it as a context manager around the evictions of the whole node. One refusal is enough to make the key wait, whatever
    else is reported. Leaving the block by an exception, or without an answer, also makes it wait: it was an attempt. A permit
    that is answered after its reservation expired, and after another was given out, changes nothing.
    """

    _entry: _Entry
    _throttle: EvictionThrottle
    _started: float

    @property
    def key(self) -> Hashable:
        """The key that was asked for."""
        return self._entry.key

    @property
    def requeue(self) -> Requeue:
        """The time to try the key again: `DONE` after a success, else the end of its wait. Read it after the `with` block."""
        return self._throttle._requeue(self._entry)  # noqa: SLF001 - one idea in two classes

    def __repr__(self) -> str:
        return f"Permit(key={self.key!r})"

    def __bool__(self) -> Literal[True]:
        return True

    def __enter__(self) -> Self:
        return self

    def __exit__(self, et: type[BaseException] | None, e: BaseException | None, tb: TracebackType | None, /) -> None:
        self._throttle._left(self._entry, failed=et is not None)  # noqa: SLF001

    def succeeded(self) -> None:
        """Report that nothing was refused. Without effect if this permit reported a refusal before."""
        self._throttle._succeeded(self._entry, self._started)  # noqa: SLF001

    def refused(self, refusal: Refusal, /) -> None:
        """Report that one eviction was refused. Of several the longest wait counts, and the last one is remembered.

        A refusal that only a person can end does not slow down one that only needs time. "Gone" and "replaced" count as
        success.

        Raises:
            TypeError: Not a Refusal. `classify_refusal` makes one from an exception.
        """
        if not isinstance(refusal, Refusal):
            raise TypeError(f"Permit.refused takes a Refusal, not {refusal!r}; see classify_refusal")
        self._throttle._refused(self._entry, refusal, self._started)  # noqa: SLF001


class EvictionThrottle:
    """Decides whether the evictions of a key may be tried now. Never blocks or sleeps; tasks and threads can share it.

    The key is any hashable. Ask once per node and pass, not once per pod, or the first pod would lock out the others. With
    `(name, uid)` as the key, a node that was recreated under its old name starts afresh.

    The state is in memory on purpose. Losing it, in a restart or to a new leader, costs one immediate attempt per blocked
    node. Keeping it in an annotation would cost one write per blocked node and interval, on the API server that is to be
    spared; it would need clocks that agree between replicas, and it would outlive what it describes. Only the start of a drain
    changes what happens, and that belongs in the API object: see `Deadline`.

    Keys that are no longer asked for disappear by themselves some time after their wait. `prune` forgets them at once.

    Args:
        interval: Seconds between a refusal and the next attempt. 0 turns the throttle off. The default is not 0, because such
            defaults have made whole fleets of controllers retry without pause (kubernetes#133461, kubermatic/kubeone#4105).
        factor: Growth of the interval with each refused attempt in a row, 1 to 100. By default it does not grow: growth makes
            a drain resume later (NVIDIA/NVSentinel#1847).
        max_interval: Seconds at which the growth stops; also the wait after a refusal that only a person can end.
        jitter: Random part added to the interval, as a fraction of it.
        clock: A monotonic clock in seconds. In tests on a virtual-time loop, pass `clock=loop.time`.
        rng: Random numbers from 0 to 1 for the jitter.

    Raises:
        ValueError: A number is negative, NaN, infinite, a bool or out of range.
    """

    def __init__(
        self,
        interval: float = 30.0,
        *,
        factor: float = 1.0,
        max_interval: float = 300.0,
        jitter: float = 0.0,
        clock: Callable[[], float] = time.monotonic,
        rng: Callable[[], float] = random.random,
    ) -> None:
        self._policy = BackoffPolicy(
            interval=at_least(0.0, interval, "interval"),
            factor=at_least(1.0, factor, "factor"),
            max_interval=at_least(0.0, max_interval, "max_interval"),
            jitter=at_least(0.0, jitter, "jitter"),
            rng=rng,
        )
        self._memory = self._policy.memory
        self._reserved = max(RESERVATION, self._policy.interval)
        self._clock = clock
        self._lock = threading.Lock()
        self._entries: dict[Hashable, _Entry] = {}
        # Holds every entry of the table once, and void ones that were not dropped yet.
        self._queue: deque[_Entry] = deque()
        self._pause = OverloadPause()
        self._marks = 0
        self._last = clock()
        self._skew = 0.0

    @property
    def interval(self) -> float:
        """Seconds between a refusal and the next attempt, before growth and jitter."""
        return self._policy.interval

    def now(self) -> float:
        """Return the time on the throttle's clock, which never runs backwards."""
        with self._lock:
            return self._now()

    def acquire(self, key: Hashable, /) -> Permit | Denied:
        """Ask to try the key now. Of fifty tasks that ask at once, one gets the permit."""
        with self._lock:
            now = self._now()
            if not self._policy.interval:
                return Permit(_Entry(key, "in flight", now, now, 0), self, now)  # in no table
            self._drop_expired(now)
            last = self._entries.get(key)
            # For a new key without an overload, the call would be a tenth of the cost.
            if (last is not None or self._pause.until > now) and (denied := self._denied(key, last, now)) is not None:
                return denied
            entry = _Entry(key, "in flight", now + self._reserved, now, self._marks)
            if last is not None:
                entry.attempts, entry.refusal, entry.blocked_since = last.attempts, last.refusal, last.blocked_since
                last.state = "void"
            self._entries[key] = entry
            self._queue.append(entry)
            return Permit(entry, self, now)

    def peek(self, key: Hashable, /) -> Denied | None:
        """Return what `acquire` would deny the key with, or None. Reserves nothing. Test it with `is not None`."""
        with self._lock:
            return self._denied(key, self._entries.get(key), self._now()) if self._policy.interval else None

    def release(self, key: Hashable, /, *, min_gap: float = 1.0) -> None:
        """Allow the next attempt `min_gap` seconds after the refusal, because the reason to wait is gone.

        Changes neither an attempt in flight nor a wait that the server asked for (Retry-After, overload).

        Raises:
            ValueError: `min_gap` is negative or not finite.
        """
        gap = at_least(0.0, min_gap, "min_gap")
        with self._lock:
            entry = self._entries.get(key)
            if entry is not None and entry.state == "interval":
                # Not into the past: the key would look expired, and lose its count of attempts.
                entry.due = min(entry.due, max(entry.since + gap, self._now()))

    def forget(self, key: Hashable, /) -> None:
        """Forget the key, unless an attempt is in flight."""
        with self._lock:
            entry = self._entries.get(key)
            if entry is not None and not self._in_flight(entry, self._now()):
                self._remove(entry)

    def mark(self) -> int:
        """Return a mark for `prune`. Take it before you list the nodes."""
        with self._lock:
            self._marks += 1
            return self._marks - 1

    def prune(self, live: Collection[Hashable], /, *, mark: int) -> None:
        """Forget every key that is not in `live`, except those in flight and those used after the mark.

        Take the mark, then list, then prune. A node that appeared during the listing is missing from it, but its key was used
        after the mark. Pass complete listings only.

        Raises:
            TypeError: `live` is not a collection of keys, but for example the None of a failed listing.
        """
        if not isinstance(live, Collection) or isinstance(live, (str, bytes)):
            raise TypeError(f"prune takes a collection of keys, not {live!r}")
        keep = live if isinstance(live, (Set, Mapping)) else set(live)
        with self._lock:
            now = self._now()
            for entry in list(self._entries.values()):
                if entry.touched <= mark and not self._in_flight(entry, now) and entry.key not in keep:
                    self._remove(entry)

    def snapshot(self) -> Sequence[Denied]:
        """Return the keys that must wait now, sorted by their text, without those that only an overload holds back."""
        with self._lock:
            now = self._now()
            denied = [self._waiting(entry, now) for entry in self._entries.values()]
        return sorted((entry for entry in denied if entry is not None), key=lambda entry: str(entry.key))

    # ------------------------------------------------------------------ for Permit

    def _requeue(self, entry: _Entry) -> Requeue:
        if entry.state == "cleared":
            return Requeue.DONE
        if not self._policy.interval:
            return Requeue.after(_UNTHROTTLED)
        denied = self.peek(entry.key)
        return Requeue.NOW if denied is None else denied.requeue

    def _succeeded(self, entry: _Entry, started: float) -> None:
        with self._lock:
            now = self._now()
            self._pause.answered(started=started)
            if entry.state == "in flight":
                # Kept for a while without denying anything, in case the same permit still reports a refusal.
                entry.state, entry.due, entry.since, entry.touched = "cleared", now, now, self._marks
                entry.attempts, entry.refusal, entry.blocked_since = 0, None, None

    def _refused(self, entry: _Entry, refusal: Refusal, started: float) -> None:
        if not refusal.blocks:
            self._succeeded(entry, started)
            return
        with self._lock:
            now = self._now()
            overloaded = refusal.kind is RefusalKind.OVERLOADED
            # A late answer says nothing new about its key, but an overload concerns the server.
            if overloaded and self._policy.interval:
                self._pause.extend(refusal, now=now, started=started)
            elif refusal.kind is not RefusalKind.TRANSIENT:
                self._pause.answered(started=started)
            if entry.state == "void":
                return
            if entry.state in ("in flight", "cleared"):
                self._arm(entry, now)
            elif entry.refusal is not None and needs_human(entry.refusal) is not needs_human(refusal):
                if needs_human(refusal):
                    return
                entry.due = now  # a refusal that only needs time takes the place of one that needs a person
            state: Reason = "overload"
            wait = self._pause.until - now
            if not overloaded:
                wait, by_server = self._policy.wait_after(refusal, entry.attempts)
                state = "retry-after" if by_server else "interval"
            if now + wait > entry.due:
                entry.due, entry.state = now + wait, state
            entry.refusal = refusal

    def _left(self, entry: _Entry, *, failed: bool) -> None:
        with self._lock:
            if entry.state == "in flight" or (failed and entry.state == "cleared"):
                now = self._now()
                self._arm(entry, now)
                entry.due = now + self._policy.wait_after_attempts(entry.attempts)

    # ------------------------------------------------------------------ under the lock

    def _arm(self, entry: _Entry, now: float) -> None:
        entry.state, entry.due, entry.since, entry.touched = "interval", now, now, self._marks
        entry.attempts += 1
        if entry.blocked_since is None:
            entry.blocked_since = now

    def _denied(self, key: Hashable, entry: _Entry | None, now: float) -> Denied | None:
        own = None if entry is None else self._waiting(entry, now)
        pause = self._pause.until - now
        if pause <= _TICK or (own is not None and own.retry_in >= pause):
            return own
        refusal = self._pause.refusal if own is None or own.refusal is None else own.refusal
        return Denied(key, "overload", pause, refusal, 0.0 if own is None else own.blocked_for)

    def _waiting(self, entry: _Entry, now: float) -> Denied | None:
        left = entry.due - now
        if entry.state in ("cleared", "void") or left <= _TICK:
            return None
        reason = cast("Reason", entry.state)  # the two other states have returned above
        if reason == "in flight":
            left = min(left, self._policy.interval)
            if not self._in_flight(entry, now):
                reason = "interval"  # an attempt without an answer is an attempt, made when the permit was given
        blocked_for = 0.0 if entry.blocked_since is None else now - entry.blocked_since
        return Denied(entry.key, reason, left, entry.refusal, blocked_for)

    @staticmethod
    def _in_flight(entry: _Entry, now: float) -> bool:
        return entry.state == "in flight" and now < entry.since + RESERVATION

    def _drop_expired(self, now: float) -> None:
        # Two checks for each key that may be added keep the table within a small multiple of the keys in use.
        queue = self._queue
        for _ in _TWICE:
            if not queue:
                return
            entry = queue.popleft()
            if entry.state != "void":
                if now > entry.due + self._memory:
                    self._remove(entry)
                else:
                    queue.append(entry)

    def _remove(self, entry: _Entry) -> None:
        entry.state = "void"
        del self._entries[entry.key]

    def _now(self) -> float:
        now = self._clock() + self._skew
        if now < self._last:
            self._skew += self._last - now
            now = self._last
        self._last = now
        return now


class _Entry(Struct, gc=False, eq=False):
    """One attempt of one key, and what is remembered of the attempts before it. Guarded by the throttle's lock.

    Kept out of the cyclic collector's sight: its walks over a large table would be a third of what `acquire` costs. Nothing
    that an entry refers to refers back. A key that holds its own throttle would keep it alive for ever.

    `state` goes from "in flight" to a reason to wait or to "cleared", from "cleared" to a reason to wait (a permit may report
    a refusal after its success), and from any state to "void" when the entry leaves the table.
    """

    key: Hashable
    state: Reason | Literal["cleared", "void"]
    due: float
    since: float  # of this state
    # The number of marks at that time. A counter of its own would be one more int object for each entry.
    touched: int
    attempts: int = 0  # refused in a row
    refusal: Refusal | None = None
    blocked_since: float | None = None
