"""The thread that renews a leader's Lease while the event loop is too late to do so.

1. `_is_needed` looks several times in each `retry_period` whether a renewal is overdue and the loop is late. A healthy
   leader's thread sends nothing, and neither does one whose loop is only waiting for the server.
2. `_charge_running_task` adds up for how long each task has held the loop. At the limit, the thread stops renewing.
3. `_extend` reads the Lease, and changes its `renewTime` if this process wrote the stored record. It never takes,
   creates or revives a Lease, and the write has a `resourceVersion` precondition.
4. Only a confirmed write moves the deadline, counted from the time at which it was sent. If the thread fails or hangs,
   the term ends as it would without the thread.

The thread shares this state with the loop, and nothing else:

- The deadline of the term, under the lock of `ElectedLeadership`. Both sides can postpone it, or end the term if
  another process holds the Lease. A deadline that has passed is final for the thread.
- The records that this process has written, under the lock of `OwnRecords`.
- Without a lock, single attributes that are replaced as a whole: `Lease.route`, `ElectedLeadership.renewals` and
  `last_error`, and the measurements of `BlockedLoop`. A stale value changes only whether the thread tries, and what
  is logged.

Neither lock is held during a request or a call into the program. The thread does not use the client, but only the plain
data of a `Route`. So it renews no credentials, and calls no hook, plugin or wrapper. Nor does it call a log handler.
"""

import asyncio
import json
import logging
import math
import threading
from collections import defaultdict
from contextlib import closing

from informer._client.http.direct import DirectClient, Route
from informer._core.concurrency.loop_thread import threads_are_greenlets
from informer._core.concurrency.timers import VirtualTime
from informer._core.errors import ApiError
from informer.controller._leaderelection.leadership import ElectedLeadership, log_without_waiting
from informer.controller._leaderelection.lease import Lease, decode_lease, micro_time

PATIENCE_IN_LEASES = 8
"""For how many times `lease_duration` one task may keep the event loop from renewing the Lease."""
_WARN_EVERY_SECONDS = 60.0


class StandIn:
    """Renews the Lease for a blocked event loop, from `start` until the end of the term."""

    def __init__(
        self,
        lease: Lease,
        leadership: ElectedLeadership,
        *,
        lease_duration: float,
        renew_deadline: float,
        retry_period: float,
    ) -> None:
        self._lease = lease
        self._leadership = leadership
        self._loop = asyncio.get_running_loop()
        self._interval = min(retry_period, renew_deadline - retry_period) / 4
        # The loop gets the first quarter of the time between a renewal's due date and the deadline.
        self._overdue_at_seconds_left = (renew_deadline - retry_period) * 3 / 4
        self._patience_seconds = PATIENCE_IN_LEASES * lease_duration
        self._held_seconds: defaultdict[asyncio.Task[object] | None, float] = defaultdict(float)
        """For how long each task has held the loop since the loop's last renewal. None stands for plain callbacks."""
        self._renewals = leadership.renewals
        self._looked_at = lease.clock()
        self._warned_at = -math.inf

    def start(self) -> None:
        """Start the thread, unless it could not help."""
        if isinstance(self._loop, VirtualTime):  # Its Lease does not expire in real time.
            return
        if threads_are_greenlets():  # The blocking code would hold up this thread too.
            return
        if self._lease.route is None:
            return
        name = f"stand-in for the lease {self._lease}"
        threading.Thread(target=self._run, args=[DirectClient()], name=name, daemon=True).start()

    def _run(self, client: DirectClient) -> None:
        with closing(client):
            while not self._leadership.ended.wait(self._interval):
                if not self._leadership.blocked.was_late:
                    client.disconnect()
                route = self._lease.route
                self._charge_running_task()
                if self._is_within_limit() and self._is_needed() and route is not None:
                    self._renew(client, route)

    def _charge_running_task(self) -> None:
        """Add the time since the last call to that of the task which holds the loop.

        The time of a task that has ended is forgotten, so a backlog of slow reconciles may last for longer. A task
        that yields between its blocks keeps its time, unless the loop gets to renew the Lease itself.
        """
        if self._renewals != self._leadership.renewals:
            self._renewals = self._leadership.renewals
            self._held_seconds.clear()
        now = self._lease.clock()
        self._held_seconds[asyncio.current_task(self._loop)] += now - self._looked_at
        self._looked_at = now
        for task in [*self._held_seconds]:
            if task is not None and task.done():
                del self._held_seconds[task]

    def _is_within_limit(self) -> bool:
        return all(seconds < self._patience_seconds for seconds in self._held_seconds.values())

    def _is_needed(self) -> bool:
        is_overdue = 0 < self._leadership.seconds_left < self._overdue_at_seconds_left
        return is_overdue and self._leadership.blocked.was_late and not self._loop.is_closed()

    def _renew(self, client: DirectClient, route: Route) -> None:
        try:
            sent_at = self._extend(client, route)
        except ApiError as error:
            if error.status != 409:  # A conflict means that the loop was faster, or that another process holds it.
                self._leadership.last_error = self._leadership.last_error or str(error)
            return
        if sent_at is not None and self._leadership.extended(sent_at):
            self._warn()

    def _extend(self, client: DirectClient, route: Route) -> float | None:
        """Extend this process's record. Return the time before the write, or None if there is nothing to extend."""
        lease, leadership = self._lease, self._leadership
        # The connection may have died since the last extension, so leave time for another attempt.
        answer = client.request(route, "GET", lease.path, timeout=leadership.seconds_left / 2)
        stored = decode_lease(f"GET lease {lease}", answer)
        record = stored.get("spec") or {}
        holder = record.get("holderIdentity")
        if holder and holder != lease.identity:
            leadership.lose(f"{holder!r} holds it")
        if record not in lease.own_records or leadership.seconds_left <= 0:
            return None
        extension = {**record, "renewTime": micro_time()}
        lease.own_records.add_extension(record, extension)
        sent_at = lease.clock()
        body = json.dumps({**stored, "spec": extension})
        answer = client.request(route, "PUT", lease.path, timeout=leadership.seconds_left, body=body)
        lease.own_records.add(decode_lease(f"PUT lease {lease}", answer).get("spec") or {})
        return sent_at

    def _warn(self) -> None:
        """Name the code that blocks the loop. If the loop is running by now, the delay may have been the server's."""
        blocked, now = self._leadership.blocked, self._lease.clock()
        if now < self._warned_at + _WARN_EVERY_SECONDS or not blocked.is_blocked:
            return
        blocked.find_culprit()
        if cause := blocked.describe():
            self._warned_at = now
            log_without_waiting(
                logging.WARNING,
                f"{cause}. All other work waits, and a thread renews the lease {self._lease} for up to"
                f" {self._patience_seconds:g} s. Call what blocks with asyncio.to_thread",
            )
