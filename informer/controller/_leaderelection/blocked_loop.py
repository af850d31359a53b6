"""Detects a blocked event loop, so that a lost Lease is not wrongly blamed on an API server outage."""

import asyncio
import inspect
import sys
import threading
import traceback
from pathlib import PurePath
from types import FrameType

from informer._core.invalid.problems import excerpt
from informer._degraded.validator import Validator

_ANY_ARGUMENTS = inspect.CO_VARARGS | inspect.CO_VARKEYWORDS  # `*args, **kwargs`
_KEY_CHARACTERS = 317  # a namespace, a slash and a name
_OUR_PACKAGES = frozenset({"informer", "eviction"})
# The packages that this library calls while it decodes or checks an object. They may call the program in turn.
_INTERMEDIARIES = sys.stdlib_module_names | {
    "attr",
    "attrs",
    "kubernetes",
    "kubernetes_asyncio",
    "msgspec",
    "pydantic",
    "yaml",
}


class BlockedLoop:
    """Measures for how long the running event loop was blocked, by how late a periodic timer fires.

    Args:
        period: The timer's interval in seconds. Delays below twice this interval are not reported.
    """

    def __init__(self, period: float) -> None:
        self._period = period
        self._loop = asyncio.get_running_loop()
        self._thread = threading.get_ident()
        self._due = self._loop.time() + period
        self._timer = self._loop.call_later(period, self._tick)
        self._longest = 0.0
        self._culprit = ""

    def _tick(self) -> None:
        self._longest = self._seconds
        self._due = self._loop.time() + self._period
        self._timer = self._loop.call_later(self._period, self._tick)

    @property
    def _seconds(self) -> float:
        return max(self._longest, self._loop.time() - self._due)

    @property
    def is_blocked(self) -> bool:
        """Whether the loop is at least one period late right now."""
        return self._loop.time() - self._due >= self._period

    @property
    def was_late(self) -> bool:
        """Whether the loop has been noticeably late since the last `forget`, as it is between many short blocks."""
        return self._seconds > self._period / 4

    def forget(self) -> None:
        """Reset the longest delay. This is called after a successful renewal, which shows that earlier delays did no
        harm.
        """
        self._longest = 0.0
        self._culprit = ""

    def stop(self) -> None:
        """Stop measuring, and keep the result for `describe`."""
        self._timer.cancel()
        self._longest, self._due = self._seconds, float("inf")

    def find_culprit(self) -> None:
        """Record which task and function are blocking the event loop right now, if any.

        Call this from another thread.
        """
        task = asyncio.current_task(self._loop)
        top = sys._current_frames().get(self._thread)
        if task is None or top is None or not self.is_blocked:
            return
        self._culprit = f" by the task {task.get_name()!r}"
        if frame := _frame_to_blame(top):
            code = frame.f_code
            self._culprit += f", in {code.co_name} ({PurePath(code.co_filename).name}:{frame.f_lineno})"
        if key := _key_being_validated(top):
            self._culprit += f", while it validated the object {key}, which checks.known_bad can skip"

    def describe(self) -> str:
        """Describe the longest delay as a clause for an error message, or return an empty string if it was
        insignificant.
        """
        if self._seconds < 2 * self._period:
            return ""
        if self._culprit:
            return f"the event loop was blocked for about {self._seconds:.0f} s{self._culprit}"
        return f"the event loop was blocked, or the process paused, for about {self._seconds:.0f} s"


def _key_being_validated(top: FrameType) -> str:
    """Return the key of the object that a thread is validating, if any.

    The key is read from the stack, so that the validation of all other objects has nothing to record.
    """
    for frame, _ in traceback.walk_stack(top):
        if frame.f_code is Validator.__call__.__code__:
            return excerpt(getattr(frame.f_locals.get("obj"), "key", ""), _KEY_CHARACTERS)
    return ""


def _frame_to_blame(top: FrameType) -> FrameType | None:
    """Return the frame that made the blocking call, which is more useful than a frame deep in a driver.

    That is the innermost coroutine, unless this library has since called a plain function of the program, such as a
    model's validator, a check, an index function or a handler.
    """
    callback = None
    for frame, _ in traceback.walk_stack(top):  # from the innermost frame outwards
        package = str(frame.f_globals.get("__name__", "")).partition(".")[0]
        if package in _OUR_PACKAGES and callback is not None:
            return callback
        if frame.f_code.co_flags & inspect.CO_COROUTINE:
            return frame
        if callback is not None and frame.f_code.co_flags & _ANY_ARGUMENTS == _ANY_ARGUMENTS:
            continue  # probably the wrapper of a decorator
        if _is_written_by_the_program(frame, package):
            callback = frame
    return None


def _is_written_by_the_program(frame: FrameType, package: str) -> bool:
    if package in _OUR_PACKAGES or package in _INTERMEDIARIES:
        return False
    if not package:  # the generated fast path of a model
        return False
    is_generated_constructor = frame.f_code.co_name == "__init__" and frame.f_code.co_filename.startswith("<")
    return not is_generated_constructor
