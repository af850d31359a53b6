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
from typing import Any

from informer._core.problems import Path, Problem
from informer._core.quoting import is_secret_field, may_quote, may_quote_key

_MAX_TRIALS = 20  # enough to find one string among hundreds
_STRING = re.compile(rb'("(?:[^"\\]++|\\.)*+")')


def may_be_copy(path: Path) -> bool:
    """Return whether the field at `path` is one in which a program or a person may have repeated a reason."""
    is_in_metadata = path[:2] in {("metadata", "annotations"), ("metadata", "labels")}
    return (is_in_metadata or path[:1] == ("status",) or path[-1:] == ("description",)) and not is_secret_field(path)


def not_quoted(
    texts: Mapping[bytes, str], problems: Iterable[Problem], raw: bytes, validate: Callable[[bytes], Iterable[Problem]]
) -> set[bytes]:
    """Return the JSON of the strings that are not quoted. A number, or a string that no trial has cleared, is left out.

    Args:
        texts: The strings in question, by their JSON.
        problems: The problems that seem to repeat them.
        raw: The JSON of the object.
        validate: Returns the problems of a changed copy of the object.
    """
    parts = _STRING.split(raw)
    changed = {literal: json.dumps(_stand_in(texts[literal])).encode() for literal in texts.keys() & parts[1::2]}
    wordings = _wordings(problems)
    # A copy usually has more of a reason's words than a quoted string has, and gets its trial first.
    words = {word for wording in wordings for text in wording for word in text.split()}
    groups = [sorted(changed, key=lambda literal: (-len(words.intersection(texts[literal].split())), literal))]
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


def _stand_in(text: str) -> str:
    """Return a string that has nothing hidden of the given one, but passes a check of its length or is JSON like it."""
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
    return value if may_quote(str(value), path) else _stand_in(str(value))
