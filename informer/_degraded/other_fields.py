"""Keeps a problem from quoting the hidden strings in an object's other fields. `Problem` itself masks its own value.

Judging every string of an object would cost many times as much as the rest of a quarantine, so there are three steps:

1. `_traces` derives from a reason what the JSON must contain if the reason repeats one of its strings.
2. `_scalars_with` descends only into those parts of the undecoded JSON that have such a trace. Usually none has.
3. `_Strings` sorts what was found there by whether it may be quoted, and masks the reason.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import lru_cache

from attrs import evolve

from informer._codec import fields
from informer._core.masking import FROM_THE_PROGRAM, MIN_CHARACTERS, MIN_PHRASE_CHARACTERS, HiddenStrings, pieces
from informer._core.problems import Path, Problem
from informer._core.quoting import MASK, may_quote, may_quote_key, unquoted

# These copy the rest of the object, and would make each of its values a part of a hidden string.
_COPIES = frozenset({"managedFields", "kubectl.kubernetes.io/last-applied-configuration"})
_MAX_DEPTH = 32  # each level reads its JSON again
# Letters and digits, which JSON and a repr spell alike. The other alternatives skip an escape.
_WORD = re.compile(r"\\u[0-9a-f]{4}|\\x[0-9a-f]{2}|\\[nrt]|%[0-9A-F]{2}|([A-Za-z0-9]+)")
_REST_OF_KEY = re.compile(rb'[^"]*"\s*:')


def without_other_fields(problems: Sequence[Problem], raw: bytes, harmless: Collection[Problem]) -> Sequence[Problem]:
    """Mask what the problems repeat of those strings and keys in the object `raw` that may not be quoted.

    The problems in `harmless` cannot quote another field, and are left as they are.
    """
    suspects = [problem for problem in problems if problem not in harmless]
    traces = {trace for problem in suspects for text in _texts(problem) for trace in _traces(text, problem.value)}
    found = [*_scalars_with(traces, raw, ())] if traces else []
    if not found:
        return problems
    # A gap in place of an allowed value would reveal that a password equals it.
    expected = " ".join(problem.expected for problem in suspects if problem.expected_is_constant)
    strings = _Strings(found, [*(unquoted(problem.value) for problem in suspects), *expected.replace(",", "").split()])
    return [problem if problem in harmless else strings.without_them(problem) for problem in problems]


def _texts(problem: Problem) -> list[str]:
    return [problem.reason] if problem.expected_is_constant else [problem.reason, problem.expected]


@lru_cache(256)  # many objects have the same fault
def _traces(reason: str, value: str) -> Collection[bytes]:
    """Return texts in lower case, of which a string's JSON has at least one if the reason repeats that string.

    The problem's own `value` needs no trace, because it is shown anyway.
    """
    reason = FROM_THE_PROGRAM.sub("", reason)
    traces = set()
    for piece, _ in pieces(reason):
        if len(piece) >= MIN_CHARACTERS and f'"{piece}"' != value:
            traces.add(max(_WORD.findall(piece), key=len, default="").encode())
            traces.update(_in_base64(piece.encode()))
    for word in _WORD.finditer(reason):
        phrase = reason[word.start() :][:MIN_PHRASE_CHARACTERS]
        if len(phrase) == MIN_PHRASE_CHARACTERS and "'" not in phrase:  # a quotation is a piece
            traces.add(phrase.encode())
        # An ordinary word is hidden if it is the value of a field such as `password`.
        if len(word[1] or "") >= MIN_CHARACTERS and word[0] not in value and word[0].encode() not in traces:
            traces.add((f'"{word[0]}' if word[0].isalpha() else word[0]).encode())
    return {trace.lower() for trace in traces}


def _in_base64(text: bytes) -> Iterator[bytes]:
    """Yield the base64 of six bytes of a text, for each of the three positions that it can have in a longer one."""
    for offset in range(3):
        if len(part := text[offset : offset + 6]) == 6:
            yield base64.b64encode(part)


def _scalars_with(traces: Iterable[bytes], raw: bytes, path: Path) -> Iterator[tuple[Path, str]]:
    """Yield the path and the text of each scalar that has a trace, and of the keys that have one, with an empty text."""
    folded = raw.lower()
    traces = [trace for trace in traces if trace in folded and not _begins_only_keys(trace, folded)]
    if not traces:
        return
    members: Iterable[tuple[str | int, bytes]] | None = None
    if raw.startswith((b"{", b"[")) and len(path) < _MAX_DEPTH:
        with suppress(ValueError):
            members = fields.object_members(raw).items() if raw[:1] == b"{" else enumerate(fields.list_elements(raw))
    if members is None:  # JSON that is not split counts as one string, and is therefore hidden
        yield path, unquoted(raw.decode(errors="replace"))
        return
    for step, member in members:
        if step in _COPIES:
            continue
        if isinstance(step, str):
            yield (*path, step), ""
        yield from _scalars_with(traces, member, (*path, step))


def _begins_only_keys(trace: bytes, folded: bytes) -> bool:
    return trace.startswith(b'"') and all(map(_REST_OF_KEY.match, folded.split(trace)[1:]))


class _Strings:
    """The keys and scalars that were found in an object, and the words that its problems show anyway."""

    def __init__(self, found: Iterable[tuple[Path, str]], shown: Iterable[str]) -> None:
        self._shown = set(shown)
        hidden: set[str] = set()
        self._notes: set[str] = set()  # hidden sentences that may be a copy of a reason
        for path, text in found:
            if not text and path and isinstance(key := path[-1], str):
                (self._shown if may_quote_key(key) else hidden).add(key)
            elif may_quote(text, path):
                self._shown.add(text)
            elif " " in text and path and (path[0] in {"status", "metadata"} or path[-1] == "description"):
                self._notes.add(text)
            else:
                hidden.add(text)
        self._hidden = HiddenStrings(hidden, self._shown) if hidden else None

    def without_them(self, problem: Problem) -> Problem:
        """Return a problem that repeats none of the hidden strings."""
        reason = self._mask(problem.reason)
        expected = problem.expected if problem.expected_is_constant else self._mask(problem.expected)
        is_unchanged = (reason, expected) == (problem.reason, problem.expected)
        return problem if is_unchanged else evolve(problem, reason=reason, expected=expected)

    def _mask(self, reason: str) -> str:
        if self._hidden:
            reason = self._hidden.mask(reason)
        if not self._notes:
            return reason
        # If an operator stores the reason, and that copy changed the next reason, then it would write for ever.
        opening = _WORD.findall(reason)[:3]
        others = [note for note in self._notes if MASK not in note and not all(word in note for word in opening)]
        return HiddenStrings(others, self._shown).mask(reason)
