"""Detects that an informer was copied into a forked child process, where its cache no longer updates."""

import asyncio
import os
from weakref import WeakSet

LEFT_BEHIND = "this process was forked after the informer had started, and the informer runs only in the parent process"


class ForkDetector:
    """Remembers the process and the event loop in which it was created."""

    def __init__(self) -> None:
        self._pid = os.getpid()
        self._loop = asyncio.get_running_loop()
        _detectors.add(self)

    @property
    def left_behind(self) -> bool:
        """Whether this is a forked child in which the loop has never run."""
        return os.getpid() != self._pid

    def after_fork(self) -> None:
        """Move to the child process as soon as the loop runs there.

        A loop that was running at the fork claims to be running in the child forever. A paused one can be resumed
        there, as a daemon does that forks between `run_until_complete` and `run_forever`.
        """
        if not self._loop.is_running() and not self._loop.is_closed():
            self._loop.call_soon(self._move_to_this_process)

    def _move_to_this_process(self) -> None:
        self._pid = os.getpid()


_detectors: WeakSet[ForkDetector] = WeakSet()


def _after_fork() -> None:
    for detector in _detectors:
        detector.after_fork()


if hasattr(os, "register_at_fork"):  # Windows has no fork.
    os.register_at_fork(after_in_child=_after_fork)
