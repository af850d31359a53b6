"""Tells a string that a reason quotes from a copy of that reason, which an operator has stored in the object.

The two can have the same text. But if a stored copy were masked in the next reason, then the operator would store that
one too, and would write for ever. The object is therefore validated again without the string. If its problems stay the
same, they do not quote it.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Callable, Container, Iterable

from informer._core.problems import Path, Problem
from informer._core.quoting import MASK

_MAX_TRIALS = 20  # enough to find one quoted string among hundreds
_STRING = re.compile(rb'("(?:[^"\\]++|\\.)*+")')
_STAND_IN = f'"{MASK}"'.encode()  # an empty string could mean "unset", and so make the object valid


def may_be_copy(path: Path) -> bool:
    """Return whether the field at `path` is one in which a program or a person may have repeated a reason."""
    is_in_metadata = path[:2] in {("metadata", "annotations"), ("metadata", "labels")}
    return is_in_metadata or path[:1] == ("status",) or path[-1:] == ("description",)


def not_quoted(
    literals: set[bytes], problems: Iterable[Problem], raw: bytes, validate: Callable[[bytes], Iterable[Problem]]
) -> set[bytes]:
    """Return those string literals of the object `raw` without which `validate` still finds the same problems.

    A string that no trial has cleared counts as quoted, and so does a number.
    """
    parts = _STRING.split(raw)

    def without(removed: Container[bytes]) -> bytes:
        return b"".join([_STAND_IN if part in removed else part for part in parts])

    wordings = _wordings(problems)
    cleared: set[bytes] = set()
    groups = deque([sorted(literals.intersection(parts[1::2]))])
    for _ in range(_MAX_TRIALS):
        if not groups:
            break
        group = groups.popleft()
        if wordings <= _wordings(validate(without(cleared.union(group)))):
            cleared.update(group)
        elif half := len(group) // 2:
            groups += (group[:half], group[half:])
    return cleared


def _wordings(problems: Iterable[Problem]) -> set[tuple[str, str]]:
    return {(problem.reason, problem.expected) for problem in problems}
