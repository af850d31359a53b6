"""Logs a warning when a call of a source outlasts the timeout that it was given.

The library's own sources enforce their timeouts. A custom source may not, and its informer would then stay `starting`
or `stale` without any explanation. The call is never cancelled, because a source may be that slow and still correct.
"""

import asyncio
import logging
import math
from collections.abc import Callable

from attrs import define, field

from informer._core.concurrency.timers import EARLY
from informer._core.resource import Resource
from informer._listerwatcher.timeouts import SLOW_CALL_GRACE

_log = logging.getLogger("informer.reflector")


@define(eq=False)
class SlowCallWarning:
    """The timer for the one call that a reflector has in progress. Each `expect_*` method replaces the previous timer.

    Attributes:
        name: The informer's name, for the log line.
        resource: The resource, for the log record's attributes.
    """

    name: str
    resource: Resource
    _timer: asyncio.TimerHandle | None = field(default=None, init=False)

    def expect_page(self, seconds: float) -> None:
        """Start timing a call of `list()`."""
        self._start("list() has not returned", "request_timeout", seconds)

    def expect_open_watch(self, seconds: float) -> None:
        """Start timing the opening of a watch."""
        self._start("watch() has not opened its stream", "request_timeout", seconds)

    def expect_end_of_watch(self, seconds: float, last_event_at: Callable[[], float]) -> None:
        """Start timing an open watch.

        A watch that outlasts its timeout is reported only once it is also silent, because events prove that it works.
        """
        self._start("watch() has not ended", "timeout", seconds, last_event_at)

    def cancel(self) -> None:
        """Stop timing, because the call has finished."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _start(
        self, symptom: str, option: str, seconds: float, last_event_at: Callable[[], float] = lambda: -math.inf
    ) -> None:
        self.cancel()
        loop = asyncio.get_running_loop()
        started = loop.time()

        def check() -> None:
            due = max(started + seconds, last_event_at()) + SLOW_CALL_GRACE
            if due > loop.time() + EARLY:
                self._timer = loop.call_at(due, check)
                return
            _log.warning(
                "%s: the source's %s after %.0f s, although options.%s is %.0f s. The informer keeps waiting; the"
                " source should enforce that timeout",
                self.name,
                symptom,
                loop.time() - started,
                option,
                seconds,
                extra={"resource": str(self.resource)},
            )

        self._timer = loop.call_later(seconds + SLOW_CALL_GRACE, check)
