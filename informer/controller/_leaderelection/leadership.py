"""The right to act as the leader, and the deadline at which it ends."""

import asyncio
import logging
import math
import os
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Protocol

from informer._core.concurrency.timers import EARLY, VirtualTime
from informer._core.errors import InformerError
from informer.controller._leaderelection.blocked_loop import BlockedLoop
from informer.controller._leaderelection.clock import LeaseClock
from informer.controller._leaderelection.thread_calls import ThreadCalls
from informer.controller._leaderelection.watchdog import Watchdog

_log = logging.getLogger("informer.leaderelection")


class NotLeaderError(InformerError):
    """The process is no longer the leader, or cannot be sure that it is because its renew deadline has passed."""


class Leadership(Protocol):
    """One uninterrupted term as the leader. `LeaderElector.lead` yields it."""

    def check(self) -> None:
        """Raise unless this process is still the leader. Call this immediately before each write.

        After a pause, such as a blocked event loop, a stopped process or a suspended machine, code can run for a few
        more steps before it is cancelled. This check closes that gap. It sends no request and can be called from any
        thread.

        Raises:
            NotLeaderError: The Lease was not renewed in time, another process holds it, or the `lead` block has
                ended.
        """

    def keep_lease(self) -> None:
        """Let the Lease expire at the end of the term, instead of releasing it.

        Call this if work that cannot be cancelled, such as a thread of your own, may still write after the `lead` block
        ends. A call of `asyncio.to_thread` that is still running has this effect already.
        """


def has_ended(leadership: Leadership) -> bool:
    """Return whether a term is over. If it is not, a `NotLeaderError` must have come from another elector."""
    try:
        leadership.check()
    except NotLeaderError:
        return True
    return False


def exit_process(_reason: str) -> None:
    """Terminate the process at once. This is the default `on_fatal`."""
    os._exit(1)


def log_without_waiting(level: int, message: str, *, patience: float = 0.0) -> None:
    """Log from a separate thread, and wait for at most `patience` seconds.

    Logging in the calling thread would block forever if the code that blocks the event loop holds a log handler's lock.
    """
    thread = threading.Thread(target=_log.log, args=(level, "%s", message), daemon=True)
    with suppress(RuntimeError):  # The process has reached its limit of threads.
        thread.start()
        thread.join(patience)


class ElectedLeadership:
    """Enforces the end of a term: it cancels the `lead` block at the deadline, and ends the process if the block hangs.

    The event loop moves the deadline with `renewed`, and the thread of a `StandIn` with `extended`. Every change of the
    deadline happens under `_lock`, so that this thread cannot revive a term that the loop is ending.

    Attributes:
        timeout: The timeout that surrounds the block and cancels it.
        last_error: The reason why the last renewal failed.
        keeps_lease: Whether the Lease is left to expire instead of being released.
        renewals: How often the event loop has renewed the Lease, or would have done so in time but for the thread.
        blocked: Measures the delays of the event loop.
        thread_calls: The calls of `asyncio.to_thread` that have begun in this term.
        ended: Set once the block has exited.
    """

    def __init__(
        self,
        lease: str,
        clock: LeaseClock,
        renew_deadline: float,
        lease_duration: float,
        on_fatal: Callable[[str], object],
    ) -> None:
        self._lease = lease
        self._renew_deadline = renew_deadline
        # End the process halfway to the time at which a standby takes over, because the standby's clock may run faster.
        self._grace = (lease_duration - renew_deadline) / 2
        self._on_fatal = on_fatal
        self._clock = clock
        self._loop = asyncio.get_running_loop()
        self._lock = threading.Lock()
        self._suspended = clock.suspended  # The suspended time as of when the timers were last set.
        self._valid_until = -math.inf
        self._is_final = False  # Whether the deadline can no longer move.
        self._is_handing_over = False
        self._timer: asyncio.Handle | None = None
        self._watchdog = Watchdog(self._end_process)
        # The watchdog counts real time, in which the Lease of a test on virtual time does not expire. It would
        # terminate the whole test run at a breakpoint, or on a slow machine.
        has_virtual_time = isinstance(self._loop, VirtualTime)
        self._spares_process = has_virtual_time and on_fatal is exit_process
        self._at_deadline = Watchdog(self._find_culprit)
        self._taken = ""
        self.timeout = asyncio.timeout(None)
        self.last_error = ""
        self.keeps_lease = False
        self.renewals = 0
        self.blocked = BlockedLoop(renew_deadline / 10)
        self.thread_calls = ThreadCalls()
        self.ended = threading.Event()

    @property
    def lost(self) -> bool:
        """Whether the Lease was lost, so that the block has been cancelled."""
        return self.timeout.expired()

    @property
    def reason(self) -> str:
        """The reason why this process is no longer the leader."""
        error = f" ({self.last_error})" if self.last_error else ""
        if (suspended := self._clock.suspended - self._suspended) >= 1:
            error += f", and the machine was suspended for {suspended:.0f} s"
        if blocked := self.blocked.describe():
            error += f", and {blocked}. Call what blocks with asyncio.to_thread"
        return f"{self._lease} was lost: " + (self._taken or f"not renewed for {self._renew_deadline:g} s{error}")

    @property
    def seconds_left(self) -> float:
        """The number of seconds until the renew deadline."""
        return self._valid_until - self._clock()

    def check(self) -> None:
        """Raise NotLeaderError if the renew deadline has passed or the term has ended."""
        if self.seconds_left <= 0:
            raise NotLeaderError(self.reason)
        if self._is_handing_over:
            raise NotLeaderError(f"{self._lease} is being given back")

    async def wait_for_thread_calls(self) -> None:
        """Wait until the term's calls of `asyncio.to_thread` have returned, while the Lease is still renewed.

        Later calls are not waited for, so `check` fails from now on. Otherwise a task that the term has left behind could
        confirm its leadership, and begin a call that runs beside the next leader.
        """
        self._is_handing_over = True
        await self.thread_calls.wait()

    def keep_lease(self) -> None:
        """Let the Lease expire at the end of the term, instead of releasing it."""
        self.keeps_lease = True

    def renewed(self, sent_at: float) -> None:
        """Extend the deadline after the event loop has renewed the Lease, with a request sent at the time `sent_at`."""
        self.notice_suspension()
        with self._lock:
            if self._is_final:
                return
            self._postpone_deadline(sent_at)
            self.renewals += 1
        self.blocked.forget()
        self._cancel_at_deadline()

    def extended(self, sent_at: float) -> bool:
        """Extend the deadline after another thread has renewed the Lease. Return False if the term is already over."""
        with self._lock:
            if self._is_final or self.seconds_left <= 0:
                return False
            self._postpone_deadline(sent_at)
            return True

    def notice_suspension(self) -> None:
        """Cancel the block if the deadline passed while the machine was suspended, because timers do not count that
        time.
        """
        if self._clock.suspended > self._suspended and -math.inf < self.seconds_left <= 0 and not self._taken:
            self.lose(f"the machine was suspended for {self._clock.suspended - self._suspended:.0f} s")

    def lose(self, taken: str) -> None:
        """End the term now, and cancel the block. `taken` is the reason to report. Any thread can call this."""
        with self._lock:
            if self._is_final:
                return
            self._taken = taken
            self._is_final = True
            self._set_deadline(self._clock())
            self._loop.call_soon_threadsafe(self._cancel_at_deadline)

    def end(self) -> None:
        """End the term and stop the timers, because the block has exited.

        If a call of `asyncio.to_thread` is still running, the Lease is left to expire and the watchdog stays armed.
        Python would otherwise wait for that call at exit, while it works beside the next leader.
        """
        with self._lock:
            self._is_final = True
            self._valid_until = -math.inf
        if self._timer is not None:
            self._timer.cancel()
        self._at_deadline.cancel()
        self.blocked.stop()
        if self.thread_calls.are_running():
            self.keep_lease()
        else:
            self._watchdog.cancel()
        if not self.lost and not self._taken:
            self._taken = "it was left to expire" if self.keeps_lease else "it was given back"
        self.ended.set()

    def _postpone_deadline(self, sent_at: float) -> None:
        self.last_error = ""
        # The loop and the thread can report their renewals in either order.
        self._set_deadline(max(sent_at + self._renew_deadline, self._valid_until))

    def _set_deadline(self, time: float) -> None:
        self._valid_until, self._suspended = time, self._clock.suspended
        self._at_deadline.set(time - self._clock())
        self._watchdog.set(time + self._grace - self._clock())

    def _cancel_at_deadline(self) -> None:
        """Cancel the block if the deadline has come. Otherwise look again then, because a thread may have moved it."""
        if self._timer is not None:
            self._timer.cancel()
        if self.lost or self.ended.is_set():
            return
        with self._lock:
            if self.seconds_left > EARLY:
                when = self._valid_until - self._clock.suspended
                self._timer = self._loop.call_at(when, self._cancel_at_deadline)
                return
            self._is_final = True
        self.timeout.reschedule(self._loop.time())

    def _find_culprit(self) -> None:
        # If this thread is late too, the whole process was paused, and the code that is running now is not to blame.
        if -self.seconds_left < self._grace / 2:
            self.blocked.find_culprit()

    def _end_process(self) -> None:
        if self._spares_process:
            return
        if not self.ended.is_set():
            problem = f"What ran under the lease did not end in {self._grace:g} s"
        elif self.thread_calls.are_running():
            problem = "A call of asyncio.to_thread that began under the lease is still running"
        else:
            return
        reason = f"{self.reason}. {problem}: this process ends"
        log_without_waiting(logging.CRITICAL, reason, patience=self._grace / 2)
        self._on_fatal(reason)
