"""Reads a busy connection in batches, which saves CPU time at the cost of a few milliseconds of latency."""

import asyncio
import os
import re
import socket
import sys
from contextlib import suppress
from typing import Any

from informer._client.http.streaming import socket_of, transport_of
from informer._core.concurrency.aio import begin_common_slice

BUSY_RATE = 200
"""The number of events per second from which a watch is read in batches."""
BUSY_DELAY = 0.017
"""The number of seconds for which a batch is collected. Timer latency and reading the batch add up to 3 ms."""
BUSY_BYTES = 256 << 10
"""A batch that reaches this size is read without further delay."""
_SHORTEST = 0.002  # In seconds. Timers cannot measure a shorter delay.
_LIST_BYTES = 64 << 10  # The batch size for a list. It is smaller because large lists are usually compressed.
# The rate is measured over at least this many events, so that the few writes of one reconcile do not look like a busy
# stream.
_BUSY_EVENTS = 5
# Since 4.18, Linux wakes a waiting reader when SO_RCVLOWAT is lowered. On other systems, buffered events might stay
# unread until the next event arrives.
_HAS_LOW_WATER_MARK = sys.platform == "linux" and [*map(int, re.findall(r"\d+", os.uname().release))] >= [4, 18]


class Batching:
    """Lets the kernel buffer the events of a busy stream, because waking up for each event costs more than handling it.

    A socket with a low-water mark (SO_RCVLOWAT) only becomes readable once that many bytes have arrived, or the
    connection has ended. A burst is therefore still read at full speed. `pause_reading` would instead make the
    server wait, and over TLS each event would still wake the event loop. Batching only takes effect on Linux 4.18
    and later.
    """

    def __init__(self, response: Any) -> None:
        self._loop = asyncio.get_running_loop()
        self._transport = transport_of(response) if _HAS_LOW_WATER_MARK else None
        self._events, self._since = 0, self._loop.time()
        self._collecting = False

    def note(self, events: int, arrived: float) -> None:
        """Start a batch if the recent event rate is high. `events` is the total received by the time `arrived`.

        `BUSY_DELAY` is counted from `arrived`, because later events have already waited while these were handled.
        """
        count = events - self._events
        if count < _BUSY_EVENTS or self._collecting:
            return
        if count >= BUSY_RATE * (arrived - self._since):
            self._collect(BUSY_BYTES, until=arrived + BUSY_DELAY)
        self._events, self._since = events, arrived

    def collect_list(self, seconds_left: float) -> None:
        """Start a batch for a list page that the server writes more slowly than we read it. This saves 10 % of the CPU
        time.

        The batch lasts for at most a third of the expected remaining time, because leaving the end of the page
        unread would delay the next page.
        """
        if not self._collecting and (seconds := min(BUSY_DELAY, seconds_left / 3)) >= _SHORTEST:
            self._collect(_LIST_BYTES, until=self._loop.time() + seconds)

    def _collect(self, size: int, *, until: float) -> None:
        self._wake_at(size)
        # This timer is never cancelled, because the mark must be reset even if another request has the connection by
        # then.
        self._loop.call_at(until, self._end_batch)

    def _end_batch(self) -> None:
        self._wake_at(1)
        begin_common_slice()

    def _wake_at(self, size: int) -> None:
        self._collecting = size > 1
        if (sock := socket_of(self._transport)) is not None:
            with suppress(OSError):  # The connection may already be closed.
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVLOWAT, size)
