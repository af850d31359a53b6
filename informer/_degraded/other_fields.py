"""Keeps a problem from quoting the hidden strings in an object's other fields. `Problem` itself masks its own value.

Judging every string of an object would cost many times as much as the rest of a quarantine, so there are three steps:

1. `_traces` derives from a reason what the JSON must contain if the reason repeats one of its strings.
2. `_scalars_with` descends only into those parts of the undecoded JSON that have such a trace. Usually none has.
3. `_masking_of` sorts what was found there by whether it may be quoted, and the rest is masked.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from collections.abc import Set as AbstractSet
from contextlib import suppress
from functools import lru_cache

from attrs import evolve

from informer._codec import fields
from informer._core.masking import FROM_THE_PROGRAM, MIN_CHARACTERS, MIN_PHRASE_CHARACTERS, HiddenStrings, pieces
from informer._core.problems import Path, Problem
from informer._core.quoting import MASK, may_quote, may_quote_key, random_words, unquoted

# These copy the rest of the object, and would make each of its values a part of a hidden string.
_COPIES = frozenset({"managedFields", "kubectl.kubernetes.io/last-applied-configuration"})
_MAX_DEPTH = 32  # each level reads its JSON again
# Letters and digits, which JSON and a repr spell alike. The other alternatives skip an escape.
_WORD = re.compile(r"\\u[0-9a-f]{4}|\\x[0-9a-f]{2}|\\[nrt]|%[0-9A-F]{2}|([A-Za-z0-9]+)")
_REST_OF_KEY = re.compile(rb'[^"]*"\s*:')


def without_other_fields(problems: Sequence[Problem], raw: bytes, harmless: AbstractSet[Problem]) -> Sequence[Problem]:
    """Mask what the problems repeat of those strings and keys in the object `raw` that may not be quoted.

    The problems in `harmless` cannot quote another field, and are left as they are.
    """
    suspects = [problem for problem in problems if problem not in harmless]
    traces = {trace for problem in suspects for text in _texts(problem) for trace in _traces(text, problem.value)}
    found = [*_scalars_with(traces, raw, ())] if traces else []
    if not found:
        return problems
    mask = _masking_of(found, problems)

    def masked(problem: Problem) -> Problem:
        reason = mask(problem.reason)
        expected = problem.expected if problem.expected_is_constant else mask(problem.expected)
        is_unchanged = (reason, expected) == (problem.reason, problem.expected)
        return problem if is_unchanged else evolve(problem, reason=reason, expected=expected)

    return [problem if problem in harmless else masked(problem) for problem in problems]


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
        elif reason.startswith(tuple("_-.@"), word.end()):  # as in `my_pass`
            traces.add(f'"{reason[word.start() :][:MIN_CHARACTERS]}'.encode())
    return {trace.lower() for trace in traces}


def _in_base64(text: bytes) -> Iterator[bytes]:
    """Yield the base64 of six bytes of a text, for each of the three positions that it can have in a longer one."""
    for offset in range(3):
        if len(part := text[offset : offset + 6]) == 6:
            yield base64.b64encode(part)


def _scalars_with(traces: Iterable[bytes], raw: bytes, path: Path) -> Iterator[tuple[Path, str]]:
    """Yield the path and the text of each scalar that has a trace, and of the keys that have one, with an empty text."""
    folded = raw.lower()
    traces = [trace for trace in traces if trace in folded and not _is_only_in_names(trace, folded)]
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


def _is_only_in_names(trace: bytes, folded: bytes) -> bool:
    """Return whether a word occurs only as the name of a field, as `name` may in each item of a long list."""
    if trace.isalpha():
        return folded.count(trace) == folded.count(b'"%b":' % trace)
    return trace.startswith(b'"') and all(map(_REST_OF_KEY.match, folded.split(trace)[1:]))


def _masking_of(found: Iterable[tuple[Path, str]], problems: Sequence[Problem]) -> Callable[[str], str]:
    """Return a function that masks the hidden ones among some keys and scalars of an object with these problems."""
    shown = {unquoted(problem.value) for problem in problems}
    for problem in problems:
        if problem.expected_is_constant:  # a gap in place of an allowed value would reveal that a password equals it
            shown.update(problem.expected.replace(",", "").split())
    hidden: set[str] = set()
    notes: set[str] = set()  # hidden strings that may be a copy of a reason
    for path, text in found:
        if not text and path and isinstance(key := path[-1], str):
            (shown if may_quote_key(key) else hidden).add(key)
        elif may_quote(text, path):
            shown.add(text)
        elif path and (path[0] in {"status", "metadata"} or path[-1] == "description"):
            notes.add(text)
        else:
            hidden.add(text)
    if notes:
        hidden.update(_other_than_copies(notes, problems))
    return HiddenStrings(hidden, shown).mask if hidden else str


def _other_than_copies(notes: Iterable[str], problems: Sequence[Problem]) -> Iterator[str]:
    """Yield the notes that are no copy of a reason, which would have a mask or the first three words of that reason.

    If an operator stores a reason, and that copy changed the next reason, then the operator would write for ever.
    """
    reasons = {problem.reason for problem in problems}
    openings = {tuple(_WORD.findall(reason.lower())[:3]) for reason in reasons}
    for note in notes:
        if MASK in note or note in reasons:
            continue
        # In `f"{hook} is not allowed"`, the first words are the note's own.
        is_quoted = any(note in reason for reason in reasons) and ("://" in note or random_words(note))
        if is_quoted or not any(map({"", *_WORD.findall(note.lower())}.issuperset, openings)):
            yield note
