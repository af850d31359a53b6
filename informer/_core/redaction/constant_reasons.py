"""The reasons of problems that an Event or a status may show, because they are constants of this library or the program.

Any other reason may quote the object. A reason is recognized by its text, so it does not matter whether it has passed
through a user's check or a class library's exception.
"""

from typing import LiteralString

_MAX_OF_PROGRAM = 10_000  # a program that formats its texts by mistake must not fill the memory

_OF_LIBRARY: set[str] = set()
_OF_PROGRAM: set[str] = set()


def constant(reason: LiteralString) -> str:
    """Declare that a reason may be shown to anyone, and return it. Call this only while a module is imported."""
    _OF_LIBRARY.add(reason)
    return reason


def declare_safe(*spellings: str) -> None:
    """Record the spellings of a text that the program has passed to `safe_reason`."""
    if len(_OF_PROGRAM) < _MAX_OF_PROGRAM:
        _OF_PROGRAM.update(spellings)


def is_declared_safe(reason: str) -> bool:
    """Return whether a reason equals one that the program has passed to `safe_reason`."""
    return reason in _OF_PROGRAM


def is_of_library(reason: str) -> bool:
    """Return whether a reason equals one that was declared with `constant`."""
    return reason in _OF_LIBRARY


def is_constant(reason: str) -> bool:
    """Return whether a reason equals one that was declared with `constant` or with `safe_reason`."""
    return reason in _OF_LIBRARY or reason in _OF_PROGRAM
