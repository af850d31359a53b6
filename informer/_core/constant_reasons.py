"""The reasons of problems that an Event or a status may show, because they are constants of this library.

Any other reason may quote the object. A reason is recognized by its text, so it does not matter whether it has passed
through a user's check or a class library's exception, and no option can declare another text to be safe.
"""

from __future__ import annotations

from typing import LiteralString

_CONSTANTS: set[str] = set()


def constant(reason: LiteralString) -> str:
    """Declare that a reason may be shown to anyone, and return it. Call this only while a module is imported."""
    _CONSTANTS.add(reason)
    return reason


def is_constant(reason: str) -> bool:
    """Return whether a reason equals one that the library has declared with `constant`."""
    return reason in _CONSTANTS
