"""Masks what a problem's reason repeats of the strings that `quoting` hides.

A validator or a parser may print such a string, or a part of it. But a reason also shares ordinary words with the
descriptions in an object, and those must stay. `HiddenStrings.mask` therefore looks for two things:

1. A whole hidden string, or a whole line of one (`_mask_whole`).
2. A *piece* of the reason that occurs in a hidden string. A piece is a quotation, or an unusual word (`pieces`).

Every reason has passed through `excerpt`, so it is short, and consists of printable ASCII.
"""

import base64
import json
import re
from collections.abc import Collection, Container, Iterable, Iterator
from contextlib import suppress
from string import ascii_lowercase, ascii_uppercase
from urllib.parse import quote, quote_plus

from informer._core.redaction.quoting import MASK, may_quote, random_words
from informer._core.work_budget import WorkBudget

MIN_CHARACTERS = 4  # a shorter string would match a part of almost any reason
MIN_PHRASE_CHARACTERS = 10  # a shorter phrase, such as "the port", is a coincidence
_MAX_URL_CHARACTERS = 1000  # more than a reason shows

FROM_THE_PROGRAM = re.compile(
    r"""((?:match(?:ing)? (?:pattern|regex)) (?:'(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*")|\(raised at \S+:\d+\))"""
)
"""The parts of a reason that look unusual, but are never masked: a pattern, and a file and line."""

_QUOTATION = re.compile(r"""(?:(?<!\w)|(?<=\bb))(['"])(?P<text>.+?)\1(?!\w)""")
# The text between spaces and masks, without the punctuation around it.
_WORD = re.compile(r"""[^\s'"`(<\[*.,:;)>\]](?:(?:(?!\*\*\*)\S)*[^\s'"`.,:;)>\]*])?""")
_ORDINARY_WORD = re.compile(r"[A-Za-z]{1,7}|[A-Za-z]+'[a-z]{1,2}")
_CODE = re.compile(r"(?=.*\d).{8,}")  # may be quoted as a value, but is too specific to be a coincidence
_LOGIN_PREFIX = r"""(?://[^/\s]{0,100}:|(?:pass|pwd|token|secret)\w{0,10}["']? ?[=:] ?["']?)"""
# A line of which a parser has cut off one end or both, as PyYAML does.
_SNIPPET = re.compile(r"\\n *(?P<start>\.\.\. )?(?P<text>(?:(?!\\n).)+?)(?(start)(?: \.\.\.)?| \.\.\.) *(?=\\n|$)")
_ESCAPE = re.compile(r"\\u[0-9a-f]{4}|(?:\\x|%)[0-9a-fA-F]{2}|\\[nrt]")
_TRUNCATED = re.compile(r".*?(?=\.\.\.|\*\*\*)")
_ASCII_LOWER = str.maketrans(ascii_uppercase, ascii_lowercase)  # `str.lower` can change the length
_WORD_BOUNDARY = re.compile(r"(?<![a-z0-9])|(?<=\\[nrt])|(?![a-z0-9])")
_ADJACENT_MASKS = re.compile(r"\*\*\*(?:(?: |\\[nrt])*\*\*\*)+")


class HiddenStrings:
    """Some strings that may not be quoted.

    Args:
        texts: The hidden strings.
        budget: Pays for the constructor and for `mask`. Both raise `OverBudgetError` once it is spent.
        shown: Words that are never masked, because the object also has them as keys or as values that may be quoted.
        masked_words: Words that `without_word` has masked in the reasons already, even inside a hidden string.
    """

    def __init__(
        self, texts: Iterable[str], budget: WorkBudget, shown: Container[str] = (), masked_words: Collection[str] = ()
    ) -> None:
        self._budget = budget
        self._shown = shown
        hidden = [text for text in texts if text not in shown]
        budget.spend(sum(map(steps_to_spell, hidden)))
        spellings = {spelling.lower() for text in hidden for spelling in spellings_of(text)}
        self._with_gaps = {*_with_gaps(spellings, masked_words, budget)}
        spellings |= self._with_gaps
        budget.spend(2.5 * sum(spelling.count(r"\n") for spelling in spellings))
        lines = {line.strip() for spelling in spellings for line in spelling.split(r"\n")}
        self._wholes = spellings | lines
        self._all = "\n".join(spellings)

    def mask(self, reason: str) -> str:
        """Return a reason in which `MASK` replaces the hidden strings and their parts."""
        parts = FROM_THE_PROGRAM.split(reason)
        parts[::2] = map(self._mask_part, parts[::2])
        return "".join(parts)

    def _mask_part(self, text: str) -> str:
        self._budget.spend(5 * len(text))
        self._budget.spend_on_search(len(self._wholes), len(text))
        folded = text.lower()
        begun = [whole for whole in self._wholes if whole[:MIN_PHRASE_CHARACTERS] in folded and is_distinctive(whole)]
        # A spelling without its gap would match only up to the gap, so the other goes first.
        for whole in sorted(begun, key=lambda whole: (whole not in self._with_gaps, -len(whole), whole)):
            self._budget.spend(20 + 30 * text.lower().count(whole[:MIN_PHRASE_CHARACTERS]))
            text = _mask_whole(text, whole)
        characters = [*text]
        for piece, (start, end) in pieces(text):
            if self._has(piece):
                characters[start:end] = [MASK] * (end - start)
        return _ADJACENT_MASKS.sub(MASK, "".join(characters))

    def _has(self, piece: str) -> bool:
        if piece in self._shown:
            return False
        folded = piece.lower()
        self._budget.spend_on_search(1, len(self._all))
        # A scheme is no secret, and a reason often names the one that it requires.
        if len(folded) < MIN_CHARACTERS or folded.endswith("://") or folded not in self._all:
            return False
        if folded.isalpha() and may_quote(piece):
            # `KeyError: 'port'` does not quote `--port=80`. An ordinary word counts only where a password would be.
            self._budget.spend_on_scan(30 * len(self._all), steps=3000)  # compiling the pattern, and running it
            return re.search(rf"{_LOGIN_PREFIX}{folded}(?![a-z])|:{folded}@", self._all) is not None
        return True


def pieces(reason: str) -> Iterator[tuple[str, tuple[int, int]]]:
    """Yield each piece of a reason that could reveal a secret, with the span to mask if it does."""
    for quotation in (*_QUOTATION.finditer(reason), *_SNIPPET.finditer(reason)):
        yield quotation["text"], quotation.span("text")
    for word in _WORD.finditer(reason):
        if _ORDINARY_WORD.fullmatch(word[0]):
            continue
        for part in {word[0], word[0].partition("=")[2], *random_words(_ESCAPE.sub(" ", word[0]))}:
            if _CODE.match(part) or not may_quote(part):
                yield part, word.span()


def spellings_of(text: str) -> set[str]:
    """Return how a reason may spell a string: as it is, as a repr, as JSON, in a URL, or decoded from base64."""
    contents = [(text, text.encode(errors="replace"))]
    with suppress(ValueError):
        decoded = base64.b64decode(text, validate=True)
        contents.append((decoded.decode(errors="replace"), decoded))
    in_url = text[:_MAX_URL_CHARACTERS].encode(errors="replace")
    forms = {quote(in_url), quote(in_url, safe=""), quote_plus(in_url)}
    for string, data in contents:
        forms |= {string, repr(string)[1:-1], json.dumps(string)[1:-1], repr(data)[2:-1]}
    # `excerpt` escapes as JSON does, except for quotes and backslashes.
    return {json.dumps(form.strip())[1:-1].replace(r"\"", '"').replace(r"\\", "\\") for form in forms}


def _with_gaps(spellings: Collection[str], words: Collection[str], budget: WorkBudget) -> Iterator[str]:
    """Yield what `without_word` leaves of each spelling that contains one of the words."""
    for word in words:
        for spelling in spellings:
            budget.spend_on_search(1, len(spelling))
            if count := spelling.count(word):
                budget.spend(10 * count + len(spelling))
                yield without_word(spelling, word)


def steps_to_spell(text: str) -> int:
    """Return what `spellings_of` costs."""
    return 200 + 10 * (len(text.encode(errors="replace")) // 12)


def without_word(text: str, word: str) -> str:
    """Mask a short string, in upper or lower case, wherever it is not a part of a longer word."""
    # Compiling a pattern for each word would cost ten times as much as the rest of a `Problem`.
    folded, word = text.translate(_ASCII_LOWER), word.translate(_ASCII_LOWER)
    kept = []
    position = 0
    start = folded.find(word) if word else -1
    while start >= 0:
        end = start + len(word)
        if _WORD_BOUNDARY.match(folded, start) and _WORD_BOUNDARY.match(folded, end):
            kept.append(text[position:start])
            position = end
        start = folded.find(word, max(position, start + 1))
    return MASK.join([*kept, text[position:]])


def is_distinctive(text: str) -> bool:
    """Return whether a string is too specific to occur in a message by chance."""
    is_phrase = " " in text and text.replace(" ", "").isalpha()
    return len(text) >= (MIN_PHRASE_CHARACTERS if is_phrase else MIN_CHARACTERS)


def _mask_whole(text: str, whole: str) -> str:
    """Mask each occurrence of a string, also if its end has been truncated or masked already."""
    start = 0
    while (start := text.lower().find(whole[:MIN_PHRASE_CHARACTERS], start)) >= 0:
        rest = text[start:].lower()
        truncated = _TRUNCATED.match(rest)
        if rest.startswith(whole):
            text = text[:start] + MASK + text[start + len(whole) :]
        elif truncated and truncated[0] and whole.startswith(truncated[0]):
            text = text[:start] + MASK + text[start + truncated.end() :]
            start += len(MASK) - 1  # the string may begin with asterisks, and would be found again in the mask
        start += 1
    return text
