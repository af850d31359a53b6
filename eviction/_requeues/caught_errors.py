"""Describe an exception that `PassResults.collect` has caught, and report it to the log or to the running reconcile."""

import logging
import sys
import traceback
from collections.abc import Callable, Hashable
from contextlib import suppress
from contextvars import ContextVar
from types import FrameType
from typing import Final

from attrs import frozen

from eviction._core.status import one_line, read_exception

_log = logging.getLogger("eviction.drain")

_LIBRARIES: Final = sys.stdlib_module_names | {"eviction", "informer"}


@frozen
class CaughtError:
    """An exception that has ended one part of a pass.

    Attributes:
        part: The source of the `collect` block, as one line of text.
        error: The exception.
        retry_seconds: The `retry_errors_in` of the pass.
    """

    part: str
    error: Exception
    retry_seconds: float

    @property
    def signature(self) -> Hashable:
        """What two occurrences of one failure have in common. It omits the text, which may contain a request's ID."""
        error, place = _locate(self.error)
        return type(error).__name__, read_exception(error).status, place

    def describe(self, *, with_text: bool) -> str:
        """Return one line with the exception's type and text, and the last line of the program in its traceback."""
        error, place = _locate(self.error)
        what = type(error).__name__
        with suppress(Exception):  # from the exception's own `__str__`
            if with_text and str(error):
                what = one_line(f"{what}: {error}")
        return f"{what} ({place})" if place else what

    def log(self, *, with_text: bool = True) -> None:
        """Log the exception as a warning."""
        __tracebackhide__ = True  # Sentry can attach the stack to a record, with the variables of each unmarked frame.
        _log.warning("%s: %s", self.part, self.describe(with_text=with_text))


current_reporter: Final[ContextVar[Callable[[CaughtError], None] | None]] = ContextVar("current_reporter", default=None)
"""The function that receives the caught exceptions of the running reconcile. It is None outside a `Manager`."""


def _locate(error: Exception) -> tuple[Exception, str]:
    """Return the exception, or the first member of a group, with the last file and line of the program that it left."""
    frames = [*traceback.walk_tb(error.__traceback__)]
    while isinstance(error, ExceptionGroup):  # The text of a task group's exception only counts the failed tasks.
        error = error.exceptions[0]
        frames += traceback.walk_tb(error.__traceback__)
    for frame, line in reversed(frames):
        if _is_program(frame, block=frames[0][0]):
            return error, f"{frame.f_code.co_filename}:{line}"
    return error, ""


def _is_program(frame: FrameType, *, block: FrameType) -> bool:
    """Return whether a frame runs the program's own code. `block` is the frame that contains the `collect` block."""
    path = frame.f_code.co_filename
    if path.startswith("<"):  # generated code, such as the `__init__` of a dataclass, or a program without a file
        return path == block.f_code.co_filename
    if _package(frame) == _package(block):  # An installed operator is in site-packages too.
        return True
    return _package(frame) not in _LIBRARIES and "site-packages" not in path and "dist-packages" not in path


def _package(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__")).partition(".")[0]
