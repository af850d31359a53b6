"""Matches a CRD's regular expressions in time that is linear in the string, as Go's `regexp` does in the API server.

Python's `re` backtracks. For a pattern such as `^([-a-z0-9]+[.]?)+$` from Cilium's CRDs, it tries 2ⁿ ways to match a
name of n letters before it fails, and even `[0-9]+B$` takes quadratic time. The bindings of RE2 have no wheels for musl
or for a free-threaded Python. This module therefore uses Thompson's construction:

1. `_pattern_syntax.parse` turns the pattern into a tree.
2. `Pattern._add` turns the tree into a graph of steps. A step reads a character, tests an anchor, or branches.
3. `Pattern.is_in` reads the string once, and tracks all steps that a match can have reached, as the bits of an integer.
4. `Pattern._follow` moves from one such set to the next. It is cached, so most characters cost only two lookups.

A pattern such as `a.{100}b` has too many such sets for any cache, so `is_in` also counts its work against a limit.
"""

from functools import lru_cache
from itertools import chain
from typing import Literal, assert_never

from informer.checks._pattern_syntax import WORD, Anchor, Characters, Choice, Node, Repeat, Series, parse
from informer.checks._work_limit import Work

# What is on one side of a position in the string. Anchors depend on nothing else.
type _Side = Literal["edge", "newline", "word", "other"]

_MOST_NODES = 100_000  # Nested repetitions multiply.
_CACHED_MOVES = 4096
_FINAL_STEP = 0
_MATCH = -1  # in place of a set of steps

# The estimated costs, in the unit of `Work`.
_COST_PER_LOOKUP = 2
_COST_PER_VISIT = 3
_COST_PER_RESULT = 50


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
        self._width = 1 + len(self._tests) // 2000  # An operation on a set of steps takes longer for a wide integer.
        self._cached_follow = lru_cache(_CACHED_MOVES)(self._follow)
        self._cached_classify = lru_cache(1024)(self._classify)

    def is_in(self, text: str, work: Work | None = None) -> bool:
        """Return whether the pattern matches anywhere in the string.

        Raises:
            OverBudgetError: The search exceeds the limit, together with the `work` that was done for the same object.
        """
        work = work or Work()
        work.spend(_COST_PER_LOOKUP * self._width * (len(text) + 3))
        # Each result is paid for once per object. Otherwise the verdict would depend on what other objects have cached.
        characters, moves = work.paid_for[self]
        passed = 0  # the steps that have accepted the previous character
        before: _Side = "edge"
        for character in chain(text, [""]):
            if character not in characters:
                work.spend(_COST_PER_RESULT * (1 + len(self._readers)))
                characters[character] = self._cached_classify(character)
            accepting, after = characters[character]
            move = (passed, before, after)
            if (waiting := moves.get(move)) is None:
                waiting, visits = self._cached_follow(*move)
                work.spend(_COST_PER_RESULT + _COST_PER_VISIT * self._width * visits)
                if len(moves) == _CACHED_MOVES:
                    moves.clear()
                moves[move] = waiting
            if waiting == _MATCH:
                return True
            passed = waiting & accepting
            before = after
        return False

    def _classify(self, character: str) -> tuple[int, _Side]:
        """Return the steps that accept a character, and what the character is to an anchor. An empty one is the end."""
        if not character:
            return 0, "edge"
        accepting = sum(steps for characters, steps in self._readers.items() if character in characters)
        return accepting, "word" if character in WORD else "newline" if character == "\n" else "other"

    def _follow(self, passed: int, before: _Side, after: _Side) -> tuple[int, int]:
        """Return the steps that can read the next character, or `_MATCH`, and how many steps this has visited."""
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
        return _MATCH if _FINAL_STEP in seen else waiting, len(seen)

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
