"""Matches a CRD's regular expressions without exponential backtracking, as Go's `regexp` does in the API server.

Python's `re` backtracks. For a pattern such as `^([-a-z0-9]+[.]?)+$` from Cilium's CRDs, it tries 2ⁿ ways to match a
name of n letters before it fails. This module follows all alternatives at once by tracking the set of positions that
have been reached in the string. It still uses `re` for a short string, for a pattern without a repeated group, and
for a pattern with an unsupported feature such as inline flags.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from functools import lru_cache
from importlib import import_module
from typing import Any, TypeAlias

# A compiled part of a pattern. It maps the positions reached so far in a string to the positions after that part.
Step: TypeAlias = Callable[[str, set[int]], set[int]]

# For strings up to this length, backtracking cannot take long and `re` is faster.
_SHORT = 12
_REPEATED_GROUP = re.compile(r"\)[*+{]")


def found(pattern: re.Pattern[str], text: str) -> bool:
    """Return whether the pattern matches anywhere in the string."""
    step = compiled(pattern) if len(text) > _SHORT else None
    return pattern.search(text) is not None if step is None else bool(step(text, set(range(len(text) + 1))))


@lru_cache(maxsize=512)
def compiled(pattern: re.Pattern[str]) -> Step | None:
    """Compile a pattern to a `Step`. Return None to use `re` if no group repeats or a feature is unsupported."""
    if pattern.flags & ~(re.ASCII | re.UNICODE) or not _REPEATED_GROUP.search(pattern.pattern):
        return None
    try:
        # Python's regular expression parser has no public interface.
        return _sequence(import_module("re._parser").parse(pattern.pattern, pattern.flags))
    except (ImportError, LookupError):
        return None


def _sequence(parts: Iterable[tuple[Any, Any]]) -> Step:
    steps = [_step(str(kind), details) for kind, details in parts]

    def run(text: str, places: set[int]) -> set[int]:
        for step in steps:
            places = step(text, places)
        return places

    return run


def _step(kind: str, details: Any) -> Step:
    match kind:
        case "SUBPATTERN" if not (details[1] or details[2]):  # A group with inline flags is unsupported.
            return _sequence(details[3])
        case "BRANCH":
            branches = [_sequence(branch) for branch in details[1]]
            return lambda text, places: {place for branch in branches for place in branch(text, places)}
        case "MAX_REPEAT" | "MIN_REPEAT":
            return _repeat(details[0], details[1], _sequence(details[2]))
        case "AT":
            start = {"AT_BEGINNING": True, "AT_BEGINNING_STRING": True, "AT_END_STRING": False}[str(details)]
            return lambda text, places: places & {0 if start else len(text)}
    accepts = _character(kind, details)
    return lambda text, places: {place + 1 for place in places if place < len(text) and accepts(text[place])}


def _repeat(least: int, most: int, body: Step) -> Step:
    def run(text: str, places: set[int]) -> set[int]:
        for _ in range(least):
            places = body(text, places)
        reached, times = set(places), least
        while places and times < most:
            places = body(text, places) - reached
            reached |= places  # A copy of the set for each repetition would take quadratic time.
            times += 1
        return reached

    return run


def _character(kind: str, details: Any) -> Callable[[str], bool]:
    match kind:
        case "LITERAL":
            return lambda character: ord(character) == details
        case "NOT_LITERAL":
            return lambda character: ord(character) != details
        case "ANY":
            return lambda character: character != "\n"
        case "RANGE":
            return lambda character: details[0] <= ord(character) <= details[1]
        case "CATEGORY":
            letter = {"CATEGORY_DIGIT": "d", "CATEGORY_WORD": "w", "CATEGORY_NOT_DIGIT": "D", "CATEGORY_NOT_WORD": "W"}
            one = re.compile(rf"\{letter[str(details)]}", re.ASCII)
            return lambda character: one.match(character) is not None
        case "IN":
            negated = str(details[0][0]) == "NEGATE"
            members = [_character(str(kind), more) for kind, more in details[negated:]]
            return lambda character: any(member(character) for member in members) is not negated
    raise LookupError(kind)
