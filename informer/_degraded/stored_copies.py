"""Tells a string that a reason quotes from a copy of that reason, which an operator has stored in the object.

The two can have the same text. But if a stored copy were masked in the next reason, then the operator would store that
one too, and would write for ever. So a *trial* changes the string, and validates the object again. If its problems stay
the same, they do not quote the string.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterable

from informer._core.problems import Path, Problem
from informer._core.quoting import MASK

_MAX_TRIALS = 20  # enough to find one string among hundreds
_STRING = re.compile(rb'("(?:[^"\\]++|\\.)*+")')
_WORD = re.compile(rb"\\u[0-9a-f]{4}|\\.|([A-Za-z0-9]{4,})")  # the first two alternatives skip an escape


def may_be_copy(path: Path) -> bool:
    """Return whether the field at `path` is one in which a program or a person may have repeated a reason."""
    is_in_metadata = path[:2] in {("metadata", "annotations"), ("metadata", "labels")}
    return is_in_metadata or path[:1] == ("status",) or path[-1:] == ("description",)


def not_quoted(
    literals: Collection[bytes],
    problems: Collection[Problem],
    masked: Iterable[Problem],
    raw: bytes,
    validate: Callable[[bytes], Iterable[Problem]],
) -> set[bytes]:
    """Return the strings that some problems do not quote. A number, or a string that no trial has cleared, is left out.

    Args:
        literals: The JSON of the strings in question.
        problems: The problems that seem to repeat them.
        masked: The same problems, as they are if all those strings are masked.
        raw: The JSON of the object.
        validate: Returns the problems of a changed copy of the object.
    """
    parts = _STRING.split(raw)
    wordings = _wordings(problems)
    text = _joined(wordings)
    repeated = re.compile(b"|".join(_words(text) - _words(_joined(_wordings(masked)))) or b"(?!)", re.IGNORECASE)
    changed = {literal: _changed(literal, repeated) for literal in {*literals}.intersection(parts[1::2])}

    cleared: set[bytes] = set()
    # A copy usually has more of a reason's prose than a quoted string has, and gets its trial first.
    prose = {*text.split()}
    groups = [sorted(changed, key=lambda literal: (-len(prose.intersection(literal[1:-1].split())), literal))]
    for _ in range(_MAX_TRIALS):
        if not groups:
            break
        group = groups.pop()
        tried = cleared.union(group)
        if wordings <= _wordings(validate(b"".join([changed[part] if part in tried else part for part in parts]))):
            cleared = tried
        elif half := len(group) // 2:
            groups += (group[half:], group[:half])
    return cleared


def _changed(literal: bytes, repeated: re.Pattern[bytes]) -> bytes:
    """Overwrite the words of a string that a problem repeats, or all of it if it has no such word.

    The rest is kept, because a decoder may parse the string or check its length.
    """
    result = _WORD.sub(lambda word: b"x" * len(word[0]) if repeated.search(word[1] or b"") else word[0], literal)
    return f'"{MASK}"'.encode() if result == literal else result


def _wordings(problems: Iterable[Problem]) -> set[tuple[str, ...]]:
    return {(problem.reason, problem.expected, problem.no_command) for problem in problems}


def _joined(wordings: Iterable[tuple[str, ...]]) -> bytes:
    return " ".join(map(" ".join, wordings)).encode()


def _words(text: bytes) -> set[bytes]:
    return {*_WORD.findall(text)} - {b""}
