"""Removes the local variables from tracebacks, because error trackers record them and they may hold a Secret's values."""

import sys
import traceback
from types import FrameType, FunctionType, TracebackType

from informer._core.resource import Resource


class hiding_variables:  # noqa: N801 - used like a function, as `contextlib.suppress` is
    """Remove the variables from any exception that leaves the block, if the resource is sensitive or unknown (None).

    This covers the frame that contains the block, the frames below it, and the linked exceptions. It includes a
    cancellation, because `asyncio.timeout` makes that the cause of its error. The tracebacks keep their files, lines
    and function names, and the exceptions are otherwise unchanged.
    """

    def __init__(self, resource: Resource | None) -> None:
        self._is_sensitive = getattr(resource, "sensitive", True)

    def __enter__(self) -> None:
        self._outer_id = id(sys.exception())  # An exception that the caller is already handling is not ours to change.

    def __exit__(self, _type: object, error: BaseException | None, _traceback: object) -> None:
        if self._is_sensitive:
            _hide(error, {self._outer_id})


def _hide(error: BaseException | None, done: set[int]) -> None:
    if error is None or id(error) in done:
        return
    done.add(id(error))
    copy = None
    for frame, known_line in reversed([*traceback.walk_tb(error.__traceback__)]):
        line = max(known_line or 1, 1)  # An instruction without a line gives None or -1.
        copy = TracebackType(copy, _empty_copy(frame, line), 0, line)
    error.with_traceback(copy)  # Unlike an assignment, this also works for a frozen dataclass.
    members = error.exceptions if isinstance(error, BaseExceptionGroup) else ()
    for linked in (error.__cause__, error.__context__, *members):
        _hide(linked, done)


def _empty_copy(frame: FrameType, line: int) -> FrameType:
    """Return a frame with the same module and function name, but no variables.

    `frame.clear()` is no alternative: it fails for a running function, and would close a suspended coroutine. Frames
    have no constructor, so this one comes from a renamed generator that is never started. Its only line becomes
    `line`, because debuggers and formatters derive the location from the frame's code.
    """
    code = frame.f_code
    renamed = (lambda: (yield)).__code__.replace(
        co_filename=code.co_filename, co_name=code.co_name, co_qualname=code.co_qualname, co_firstlineno=line
    )
    copy: FrameType = FunctionType(renamed, frame.f_globals)().gi_frame
    return copy
