"""Tells a string that a reason quotes from a copy of that reason, which an operator has stored in the object.

The two can have the same text. But if a stored copy were masked in the next reason, then the operator would store that
one too, and would write for ever. So a *trial* changes the string, and validates the object again. If its problems stay
the same, they do not quote the string.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from typing import Any, NamedTuple

from informer._core.problems import Path, Problem
from informer._core.quoting import is_secret_field, may_quote, may_quote_key

_MAX_TRIALS = 20  # enough to find one string among hundreds
_STRING = re.compile(rb'("(?:[^"\\]++|\\.)*+")')


class Candidate(NamedTuple):
    """A string of the object that may be a stored copy."""

    text: str
    path: Path


def may_be_copy(path: Path) -> bool:
    """Return whether the field at `path` is one in which a program or a person may have repeated a reason."""
    is_in_metadata = path[:2] in {("metadata", "annotations"), ("metadata", "labels")}
    return is_in_metadata or path[:1] == ("status",) or path[-1:] == ("description",)


def not_quoted(
    candidates: Mapping[bytes, Candidate],
    problems: Iterable[Problem],
    raw: bytes,
    validate: Callable[[bytes], Iterable[Problem]],
) -> set[bytes]:
    """Return the JSON of the strings that are not quoted. A number, or a string that no trial has cleared, is left out.

    Args:
        candidates: The strings in question, by their JSON.
        problems: The problems that seem to repeat them.
        raw: The JSON of the object.
        validate: Returns the problems of a changed copy of the object.
    """
    parts = _STRING.split(raw)
    literals = candidates.keys() & parts[1::2]
    changed = {literal: json.dumps(_stand_in(*candidates[literal])).encode() for literal in literals}
    wordings = _wordings(problems)
    # A copy usually has more of a reason's words than a quoted string has, and gets its trial first.
    words = {word for wording in wordings for text in wording for word in text.split()}
    groups = [sorted(literals, key=lambda one: (-len(words.intersection(candidates[one].text.split())), one))]
    cleared: set[bytes] = set()
    for _ in range(_MAX_TRIALS):
        if not groups:
            break
        group = groups.pop()
        tried = cleared.union(group)
        found: Iterable[Problem] = ()
        with suppress(SystemExit):  # argparse exits if it cannot parse a stand-in
            found = validate(b"".join([changed[part] if part in tried else part for part in parts]))
        if wordings <= _wordings(found):
            cleared = tried
        elif half := len(group) // 2:
            groups += (group[half:], group[:half])
    return cleared


def _wordings(problems: Iterable[Problem]) -> set[tuple[str, ...]]:
    return {(problem.reason, problem.expected, problem.no_command) for problem in problems}


def _stand_in(text: str, path: Path) -> str:
    """Return a replacement for a string that has none of its hidden parts.

    A check may parse the string or test its length. So a JSON document keeps its structure and its plain values, unless
    its field has a secret's name, and any other string keeps its length.
    """
    if not is_secret_field(path):
        with suppress(ValueError, RecursionError):
            document = json.loads(text)
            if isinstance(document, dict | list) and (changed := _without_hidden(document, ())) != document:
                return json.dumps(changed)
    return "*" * len(text)


def _without_hidden(value: Any, path: Path) -> Any:
    if isinstance(value, dict):
        return {key: _without_hidden(one, (*path, key)) for key, one in value.items() if may_quote_key(key)}
    if isinstance(value, list):
        return [_without_hidden(one, (*path, n)) for n, one in enumerate(value)]
    return value if may_quote(str(value), path) else _stand_in(str(value), path)
