"""The timer that ends a leader whose event loop cannot do so."""

import math
import threading
import time
from collections.abc import Callable


class Watchdog:
    """A timer that runs in its own thread, so that it fires even if the event loop is blocked."""

    def __init__(self, function: Callable[[], object]) -> None:
        self._function = function
        self._end: float | None = math.inf
        self._changed = threading.Condition()
        threading.Thread(target=self._watch, name="watchdog of a lease", daemon=True).start()

    def set(self, seconds: float) -> None:
        """Schedule the function to be called in `seconds`, replacing any earlier schedule."""
        with self._changed:
            self._end = time.monotonic() + seconds
            self._changed.notify()

    def cancel(self) -> None:
        """Stop the timer's thread without calling the function."""
        with self._changed:
            self._end = None
            self._changed.notify()

    def _watch(self) -> None:
        with self._changed:
            while self._end is not None and (left := self._end - time.monotonic()) > 0:
                self._changed.wait(min(left, threading.TIMEOUT_MAX))
            if self._end is None:
                return
        self._function()
