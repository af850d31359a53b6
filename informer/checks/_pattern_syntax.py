r"""Parses a regular expression in the syntax of Go's `regexp` (RE2), which the API server uses for a CRD's `pattern`.

The syntax differs from Python's. For example, `$` matches only at the very end, `\d` and `\s` match only ASCII, `{,3}`
is literal text, and flags may change in the middle. See https://pkg.go.dev/regexp/syntax.

The tree only describes which strings match, so it has no capturing groups and no lazy repetitions.
"""

import re
import string
from functools import cache
from typing import Literal

from attrs import frozen


@frozen
class Characters:
    """Matches one character of a set.

    Attributes:
        ranges: The first and last character of each range in the set.
        classes: Named classes, such as `[:alpha:]`, that are part of the set too.
        negated: Whether the set has all other characters instead.
        ignores_case: Whether the ranges include the other cases of their letters.
    """

    ranges: tuple[tuple[str, str], ...]
    classes: tuple[Characters, ...] = ()
    negated: bool = False
    ignores_case: bool = False

    def __contains__(self, character: str) -> bool:
        cases = _cases().get(_folded(character), character) if self.ignores_case else character
        is_in_range = any(first <= case <= last for case in cases for first, last in self.ranges)
        return (is_in_range or any(character in named for named in self.classes)) != self.negated


type Anchor = Literal["text start", "text end", "line start", "line end", "word boundary", "no word boundary"]


@frozen
class Series:
    """Matches its parts one after another."""

    parts: tuple[Node, ...]


@frozen
class Choice:
    """Matches any of its branches."""

    branches: tuple[Node, ...]


@frozen
class Repeat:
    """Matches its body at least `least` and at most `most` times. None means no limit."""

    body: Node
    least: int
    most: int | None


type Node = Characters | Anchor | Series | Choice | Repeat

_MOST_REPETITIONS = 1000
_REPETITION = re.compile(r"(?:([*+?])|\{(0|[1-9][0-9]*)(,(0|[1-9][0-9]*)?)?\})\??")
_OPERATORS = {"*": (0, None), "+": (1, None), "?": (0, 1)}
_GROUP = re.compile(r"\((?:\?P?<\w+>|\?([imsU]*)(?:-([imsU]+))?([:)])|(?!\?))", re.ASCII)
_QUOTED = re.compile(r"\\Q(.*?)(?:\\E|\Z)", re.DOTALL)
_ANCHOR = re.compile(r"\\([AzbB])")
_ANCHORS: dict[str, Anchor] = {"A": "text start", "z": "text end", "b": "word boundary", "B": "no word boundary"}
_PERL_CLASS = re.compile(r"\\([dswDSW])")
_POSIX_CLASS = re.compile(r"\[:(\^?)(.*?):\]", re.DOTALL)
_RANGE_DASH = re.compile(r"-(?=[^\]])")
_CHARACTER = re.compile(
    r"(?P<plain>[^\\])|\\(?P<octal>0[0-7]{0,2}|[1-7][0-7]{1,2})|\\x(?P<hex>[0-9A-Fa-f]{2}|\{[0-9A-Fa-f]+\})"
    r"|\\(?P<escaped>[afnrtv]|[^0-9A-Za-z\x80-\U0010ffff])"
)
_CONTROLS = dict(zip("afnrtv", "\a\f\n\r\t\v", strict=True))
WORD = string.ascii_letters + string.digits + "_"
_PERL_CLASSES = {"d": string.digits, "s": "\t\n\f\r ", "w": WORD}
_POSIX_CLASSES = {
    "alnum": string.ascii_letters + string.digits,
    "alpha": string.ascii_letters,
    "ascii": "".join(map(chr, range(128))),
    "blank": "\t ",
    "cntrl": "".join(map(chr, (*range(32), 127))),
    "digit": string.digits,
    "graph": "".join(map(chr, range(33, 127))),
    "lower": string.ascii_lowercase,
    "print": "".join(map(chr, range(32, 127))),
    "punct": string.punctuation,
    "space": string.whitespace,
    "upper": string.ascii_uppercase,
    "word": WORD,
    "xdigit": string.hexdigits,
}


def parse(pattern: str) -> Node:
    r"""Return the tree of a pattern.

    Raises:
        ValueError: The pattern is invalid, or has a Unicode class such as `\pL`. The members of such a class depend on
            the Go version of the API server.
    """
    parser = _Parser(pattern)
    tree = parser.choice()
    if parser.position < len(pattern):
        raise parser.error("unexpected )")
    return tree


class _Parser:
    """A recursive descent parser for one pattern."""

    def __init__(self, pattern: str) -> None:
        self._pattern = pattern
        self._flags: set[str] = set()
        self.position = 0

    def error(self, problem: str) -> ValueError:
        return ValueError(f"{problem} at offset {self.position}")

    def choice(self) -> Node:
        branches = [self._series()]
        while self._skip("|"):
            branches.append(self._series())
        return branches[0] if len(branches) == 1 else Choice(tuple(branches))

    def _series(self) -> Node:
        parts: list[Node] = []
        while self._pattern[self.position : self.position + 1] not in {"", "|", ")"}:
            repetition = self._take(_REPETITION)
            if repetition is None:
                parts += self._atoms()
            elif not parts or _REPETITION.match(self._pattern, self.position):
                raise self.error("a repetition of nothing, or of another repetition")
            else:
                parts[-1] = self._repeat(parts[-1], repetition)
        return Series(tuple(parts))

    def _repeat(self, body: Node, repetition: re.Match[str]) -> Repeat:
        operator, first, comma, second = repetition.groups()
        if operator:
            return Repeat(body, *_OPERATORS[operator])
        least = int(first)
        most = None if comma and not second else int(second or first)
        if not least <= (least if most is None else most) <= _MOST_REPETITIONS:
            raise self.error("invalid repeat count")
        return Repeat(body, least, most)

    def _atoms(self) -> list[Node]:
        r"""Parse one atom. The exceptions are `(?i)`, which has none, and `\Q…\E`, which has one for each character."""
        if quoted := self._take(_QUOTED):
            return [self._any_of(character) for character in quoted[1]]
        if self._pattern.startswith("(", self.position):
            return self._group()
        return [self._anchor() or self._characters()]

    def _group(self) -> list[Node]:
        opening = self._take(_GROUP)
        if opening is None:
            raise self.error("unsupported kind of group")
        added, removed, end = opening.groups(default="")
        outer_flags = self._flags
        self._flags = outer_flags.union(added).difference(removed)
        if end == ")":  # These flags apply to the rest of the enclosing group.
            return []
        body = self.choice()
        self._flags = outer_flags
        if not self._skip(")"):
            raise self.error("missing )")
        return [body]

    def _anchor(self) -> Anchor | None:
        if self._skip("^"):
            return "line start" if "m" in self._flags else "text start"
        if self._skip("$"):
            return "line end" if "m" in self._flags else "text end"
        escape = self._take(_ANCHOR)
        return None if escape is None else _ANCHORS[escape[1]]

    def _characters(self) -> Characters:
        if self._skip("."):
            return self._any_of("" if "s" in self._flags else "\n", negated=True)
        if self._skip("["):
            return self._brackets()
        return self._perl_class() or self._any_of(self._character())

    def _brackets(self) -> Characters:
        negated = self._skip("^")
        ranges: list[tuple[str, str]] = []
        classes: list[Characters] = []
        while not ((ranges or classes) and self._skip("]")):  # A `]` in the first place is an ordinary character.
            if named := self._posix_class() or self._perl_class():
                classes.append(named)
                continue
            first = self._character()
            last = self._character() if self._take(_RANGE_DASH) else first
            if last < first:
                raise self.error("invalid range of characters")
            ranges.append((first, last))
        return Characters(tuple(ranges), tuple(classes), negated, "i" in self._flags)

    def _perl_class(self) -> Characters | None:
        found = self._take(_PERL_CLASS)
        return None if found is None else self._any_of(_PERL_CLASSES[found[1].lower()], negated=found[1].isupper())

    def _posix_class(self) -> Characters | None:
        found = self._take(_POSIX_CLASS)
        if found is None:
            return None
        if found[2] not in _POSIX_CLASSES:
            raise self.error("unknown class of characters")
        return self._any_of(_POSIX_CLASSES[found[2]], negated=bool(found[1]))

    def _character(self) -> str:
        found = self._take(_CHARACTER)
        if found is None:
            raise self.error("unsupported escape" if self.position < len(self._pattern) else "missing ]")
        if found["octal"]:
            return chr(int(found["octal"], 8))
        if found["hex"]:
            return chr(int(found["hex"].strip("{}"), 16))
        return found["plain"] or _CONTROLS.get(found["escaped"], found["escaped"])

    def _any_of(self, members: str, *, negated: bool = False) -> Characters:
        return Characters(tuple((member, member) for member in members), (), negated, "i" in self._flags)

    def _take(self, token: re.Pattern[str]) -> re.Match[str] | None:
        found = token.match(self._pattern, self.position)
        if found is not None:
            self.position = found.end()
        return found

    def _skip(self, character: str) -> bool:
        is_next = self._pattern.startswith(character, self.position)
        self.position += is_next
        return is_next


def _folded(character: str) -> str:
    """Return the one character that represents all cases of a letter. As in Go, `ß` does not become `ss`."""
    return next(case for case in (character.casefold(), character.lower(), character) if len(case) == 1)


@cache
def _cases() -> dict[str, str]:
    """Return all cases of each letter, by its folded form. Some letters have three, such as k with the Kelvin sign."""
    cases: dict[str, str] = {}
    for character in map(chr, range(0x20000)):  # The higher planes of Unicode have no cases.
        if character.lower() != character or character.casefold() != character:
            folded = _folded(character)
            cases[folded] = cases.get(folded, folded) + character
    return cases
