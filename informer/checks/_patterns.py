"""Matches a CRD's regular expressions in time that is linear in the string, as Go's `regexp` does in the API server.

Python's `re` backtracks. For a pattern such as `^([-a-z0-9]+[.]?)+$` from Cilium's CRDs, it tries 2ⁿ ways to match a
name of n letters before it fails, and even `[0-9]+B$` takes quadratic time. The bindings of RE2 have no wheels for musl
or for a free-threaded Python. This module therefore uses Thompson's construction:

1. `pattern_syntax.parse` turns the pattern into a tree.
2. `Pattern._add` turns the tree into a graph of steps. A step reads a character, tests an anchor, or branches.
3. `Pattern.is_in` reads the string once, and tracks all steps that a match can have reached, as the bits of an integer.
4. `Pattern._follow` moves from one such set to the next. It is cached, so most characters cost only two lookups.
"""

from __future__ import annotations

from functools import lru_cache
from typing import Literal, assert_never

from informer.checks._pattern_syntax import WORD, Anchor, Characters, Choice, Node, Repeat, Series, parse

# What is on one side of a position in the string. Anchors depend on nothing else.
type _Side = Literal["edge", "newline", "word", "other"]

_MOST_NODES = 100_000  # Nested repetitions multiply.
_FINAL_STEP = 0


@lru_cache(maxsize=512)
def compiled(pattern: str) -> Pattern:
    """Compile a pattern in Go's syntax.

    Raises:
        ValueError: The pattern is invalid or unsupported.
    """
    try:
        return Pattern(parse(pattern))
    except RecursionError, OverflowError:
        raise ValueError("the pattern is too large") from None


class Pattern:
    """A compiled pattern, which any thread may use."""

    def __init__(self, tree: Node) -> None:
        self._tests: list[Characters | Anchor | None] = [None]  # by step; a step without a test only branches
        self._successors: list[list[int]] = [[]]
        self._readers: dict[Characters, int] = {}  # the steps that read each set of characters
        self._nodes = 0
        self._first_step = self._add(tree, _FINAL_STEP)
        self._cached_follow = lru_cache(4096)(self._follow)
        self._cached_classify = lru_cache(1024)(self._classify)

    def is_in(self, text: str) -> bool:
        """Return whether the pattern matches anywhere in the string."""
        follow, classify = self._cached_follow, self._cached_classify
        passed = 0  # the steps that have accepted the previous character
        before: _Side = "edge"
        for character in text:
            accepting, after = classify(character)
            waiting = follow(passed, before, after)
            if waiting is None:
                return True
            passed = waiting & accepting
            before = after
        return follow(passed, before, "edge") is None

    def _classify(self, character: str) -> tuple[int, _Side]:
        """Return the steps that accept a character, and what the character is to an anchor."""
        accepting = sum(steps for characters, steps in self._readers.items() if character in characters)
        return accepting, "word" if character in WORD else "newline" if character == "\n" else "other"

    def _follow(self, passed: int, before: _Side, after: _Side) -> int | None:
        """Return the steps that can read the next character, or None if a match ends at this position."""
        pending = [self._first_step]  # A match can start at any position.
        while passed:
            step = passed.bit_length() - 1
            passed ^= 1 << step
            pending += self._successors[step]
        waiting = 0
        seen: set[int] = set()
        while pending:
            step = pending.pop()
            if step in seen:
                continue
            seen.add(step)
            test = self._tests[step]
            if isinstance(test, Characters):
                waiting |= 1 << step
            elif test is None or _holds(test, before, after):
                pending += self._successors[step]
        return None if _FINAL_STEP in seen else waiting

    def _add(self, node: Node, then: int) -> int:
        """Add the steps of a node, which lead to the step `then`. Return the first of them."""
        self._nodes += 1
        if self._nodes > _MOST_NODES:
            raise OverflowError
        match node:
            case Series(parts):
                for part in reversed(parts):
                    then = self._add(part, then)
                return then
            case Choice(branches):
                return self._step(None, [self._add(branch, then) for branch in branches])
            case Repeat():
                return self._add_repeat(node, then)
            case _:
                return self._step(node, [then])

    def _add_repeat(self, repeat: Repeat, then: int) -> int:
        first, required = then, repeat.least
        if repeat.most is None:
            loop = self._step(None, [then])
            body = self._add(repeat.body, loop)
            self._successors[loop].append(body)
            # The loop's body is also the last required repetition. A copy would double the steps of each nested `+`.
            first = body if required else loop
            required -= 1
        else:
            for _ in range(repeat.most - repeat.least):
                first = self._step(None, [self._add(repeat.body, first), then])
        for _ in range(required):
            first = self._add(repeat.body, first)
        return first

    def _step(self, test: Characters | Anchor | None, successors: list[int]) -> int:
        step = len(self._tests)
        self._tests.append(test)
        self._successors.append(successors)
        if isinstance(test, Characters):
            self._readers[test] = self._readers.get(test, 0) | 1 << step
        return step


def _holds(anchor: Anchor, before: _Side, after: _Side) -> bool:
    match anchor:
        case "text start":
            return before == "edge"
        case "text end":
            return after == "edge"
        case "line start":
            return before in {"edge", "newline"}
        case "line end":
            return after in {"edge", "newline"}
        case "word boundary":
            return (before == "word") != (after == "word")
        case "no word boundary":
            return (before == "word") == (after == "word")
        case _:
            assert_never(anchor)
