"""Detects that an informer was copied into a forked child process, where its cache no longer updates."""

from __future__ import annotations

import asyncio
import os
from weakref import WeakSet

LEFT_BEHIND = "this process was forked after the informer had started, and the informer runs only in the parent process"


class ForkDetector:
    """Remembers the process and the event loop in which it was created."""

    def __init__(self) -> None:
        self._pid = os.getpid()
        self.loop = asyncio.get_running_loop()
        self.was_paused_at_fork = False
        _detectors.add(self)

    @property
    def left_behind(self) -> bool:
        """Whether this is a forked child in which the loop does not run."""
        if os.getpid() == self._pid:
            return False
        # A loop that was running at the fork claims to be running in the child forever. A paused one can be resumed
        # there, as a daemon does that forks between `run_until_complete` and `run_forever`.
        return not (self.was_paused_at_fork and self.loop.is_running())


_detectors: WeakSet[ForkDetector] = WeakSet()


def _note_paused_loops() -> None:
    for detector in _detectors:
        detector.was_paused_at_fork = not detector.loop.is_running()


if hasattr(os, "register_at_fork"):  # Windows has no fork.
    os.register_at_fork(after_in_child=_note_paused_loops)
