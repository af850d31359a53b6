"""Keeps a problem from quoting the hidden strings in an object's other fields. `Problem` itself masks its own value.

Judging every string of an object would cost many times as much as the rest of a quarantine, so there are three steps:

1. `_traces` derives from a reason what the JSON must contain if the reason repeats one of its strings.
2. `_scalars_with` descends only into those parts of the undecoded JSON that have such a trace. Usually none has.
3. `_classified` divides what was found by whether it may be quoted. The rest is masked, except for `stored_copies`.

Steps 2 and 3 spend from one `WorkBudget`. If that runs out, each text that may quote the object is hidden as a whole.
"""

import base64
import re
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from collections.abc import Set as AbstractSet
from contextlib import suppress
from copy import copy
from functools import cache, lru_cache
from typing import Any, NamedTuple

from attrs import evolve

from informer._codec import fields
from informer._core import work_limits
from informer._core.invalid.problems import (
    HIDDEN_KEY,
    QUOTES_A_SECRET,
    REFUSED_AS_A_WHOLE,
    SECRET_REASON,
    Path,
    Problem,
    excerpt,
)
from informer._core.redaction.constant_reasons import is_constant
from informer._core.redaction.masking import (
    FROM_THE_PROGRAM,
    MIN_CHARACTERS,
    MIN_PHRASE_CHARACTERS,
    HiddenStrings,
    pieces,
)
from informer._core.redaction.quoting import MASK, may_quote, may_quote_key, stripped, unquoted
from informer._core.work_budget import NOT_SEARCHED, OverBudgetError, WorkBudget
from informer._degraded import stored_copies
from informer._degraded.stored_copies import Validate

# These copy the rest of the object, and would make each of its values a part of a hidden string.
_COPIES = frozenset({"managedFields", "kubectl.kubernetes.io/last-applied-configuration"})
_QUOTE_NOTHING = frozenset({"", HIDDEN_KEY, NOT_SEARCHED, QUOTES_A_SECRET, REFUSED_AS_A_WHOLE, SECRET_REASON})
_IF_NOT_SEARCHED = {"reason": NOT_SEARCHED, "expected": "", "no_command": "use kubectl edit"}
_OVER_BUDGET = (
    b"there is too much to search"  # a part of `NOT_SEARCHED`, because an operator may truncate what it stores
)
_NAME_CHARACTERS = 400  # more than a name has, even if each character is escaped
_MAX_DEPTH = 32  # each level reads its JSON again
# Letters and digits, which JSON and a repr spell alike. The other alternatives skip an escape.
_WORD = re.compile(r"\\u[0-9a-f]{4}|\\x[0-9a-f]{2}|\\[nrt]|%[0-9A-F]{2}|([A-Za-z0-9]+)")
_REST_OF_KEY = re.compile(rb'[^"]*"\s*:')


def without_other_fields(
    problems: Sequence[Problem],
    raw: bytes,
    harmless: AbstractSet[Problem],
    validate: Validate,
) -> Sequence[Problem]:
    """Mask what the problems repeat of those strings and keys in the object `raw` that may not be quoted.

    Args:
        problems: The problems of the object.
        raw: The JSON of the object.
        harmless: The problems that cannot quote another field. They are left as they are.
        validate: Returns the problems of a changed copy of the object.
    """
    suspects = [problem for problem in problems if problem not in harmless]
    traces = {trace for one in suspects for text in _texts(one).values() for trace in _traces(text, one.value)}
    own_names = _masked_own_names(suspects, raw)
    traces.update(name.encode(errors="replace").lower() for name in own_names)
    if not traces:
        return problems
    try:
        searched = _without_unquoted_status(raw, traces, suspects, validate)
        masked = _search(suspects, problems, traces, own_names, searched, validate)
    except OverBudgetError:
        masked = {problem: _not_searched(problem) for problem in suspects}
    return [masked.get(problem, problem) for problem in problems] if masked else problems


def _masked_own_names(suspects: Iterable[Problem], raw: bytes) -> set[str]:
    """Return the names that problems have masked as their own value.

    Such a name can also be a part of another hidden string, which the reason then repeats with a gap.
    """
    paths = [one.path for one in suspects if one.value.startswith(MASK) and MASK in one.reason]
    if not paths:
        return set()
    values = fields.Values(raw)
    literals = (values.at(path) or b"" for path in paths if values.first_byte(path) == b'"')
    texts = (unquoted(literal.decode(errors="replace")) for literal in literals)
    return {stripped(text) for text in texts if may_quote(text) and len(stripped(text)) >= MIN_CHARACTERS}


def _without_unquoted_status(
    raw: bytes, traces: Collection[bytes], suspects: Sequence[Problem], validate: Validate
) -> bytes:
    """Empty the status if it has a trace, and the problems are the same without it.

    Operators store reasons there. Those then use up neither the budget nor the trials, and the next reasons are the same.
    """
    status = fields.value_at(raw, ("status",))
    if status is None:
        return raw
    with suppress(OverBudgetError):  # then the status is assumed to have a trace
        if _OVER_BUDGET not in status and not _traces_in(status, traces, WorkBudget(work_limits.STATUS_SEARCH_STEPS)):
            return raw
    emptied = fields.replaced(raw, ("status",), b"{}")
    is_affordable = stored_copies.steps_to_validate(emptied) <= work_limits.WITHOUT_STATUS_STEPS
    return emptied if is_affordable and stored_copies.still_has(suspects, emptied, validate) else raw


def _search(
    suspects: Sequence[Problem],
    problems: Sequence[Problem],
    traces: Collection[bytes],
    own_names: Collection[str],
    raw: bytes,
    validate: Validate,
) -> dict[Problem, Problem]:
    """Return the masked form of each suspect, or nothing if the object has no trace of them.

    Raises:
        OverBudgetError: The search needs more than one budget, or the object records that an earlier search did.
    """
    # Stored reasons may be what exceeded the budget. If they came back now, the operator would write for ever.
    if _OVER_BUDGET in raw:
        raise OverBudgetError
    budget = WorkBudget(work_limits.OTHER_FIELDS_STEPS)
    found = [*_scalars_with(traces, raw, (), budget)]
    if not found:
        return {}
    shown, hidden, doubtful = _classified(found, problems)
    masked_words = [excerpt(name, _NAME_CHARACTERS).lower() for name in own_names]

    def masked_with(also_hidden: Iterable[bytes]) -> dict[Problem, Problem]:
        texts = hidden.union(doubtful[literal].text for literal in also_hidden)
        return _masked(suspects, HiddenStrings(texts, budget, shown, masked_words).mask if texts else str)

    masked = masked_with(doubtful)
    if doubtful:
        certain = masked_with(())
        if in_doubt := [one for one in suspects if _texts(masked[one]) != _texts(certain[one])]:
            trials = stored_copies.Trials(doubtful, raw, validate, budget, problem_count=len(problems))
            masked = masked_with(doubtful.keys() - trials.not_quoted_by(in_doubt))
    return masked


def _not_searched(problem: Problem) -> Problem:
    """Return a problem without the texts that may quote the object. If it had no fix command, it still has none."""
    replaced = copy(problem)  # `evolve` would hide an enum's value that only the old reason showed to be no password
    for name in _texts(problem):
        object.__setattr__(replaced, name, _IF_NOT_SEARCHED[name])
    return replaced


def _texts(problem: Problem) -> dict[str, str]:
    """Return the attributes that may quote the object, by name."""
    texts = {"reason": problem.reason, "expected": problem.expected, "no_command": problem.no_command}
    if is_constant(problem.reason):
        del texts["reason"]
    if problem.expected_is_constant:
        del texts["expected"]
    return {name: text for name, text in texts.items() if text not in _QUOTE_NOTHING}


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


def _scalars_with(
    traces: Collection[bytes], raw: bytes, path: Path, budget: WorkBudget
) -> Iterator[tuple[Path, bytes]]:
    """Yield the path and the JSON of each scalar that has a trace, and of the keys that have one, with empty JSON."""
    traces = _traces_in(raw, traces, budget)
    if not traces:
        return
    budget.spend_on_scan(5 * len(raw), steps=50)  # for splitting it, or for classifying it
    members: Mapping[str, bytes] | Sequence[bytes] | None = None
    if raw.startswith((b"{", b"[")) and len(path) < _MAX_DEPTH:
        with suppress(ValueError):
            members = fields.object_members(raw) if raw[:1] == b"{" else fields.list_elements(raw)
    if members is None:  # JSON that is not split counts as one string, and is therefore hidden
        yield path, raw
        return
    budget.spend(20 * len(members))
    for step, member in members.items() if isinstance(members, Mapping) else enumerate(members):
        if step in _COPIES:
            continue
        if isinstance(step, str):
            yield (*path, step), b""
        yield from _scalars_with(traces, member, (*path, step), budget)


def _traces_in(raw: bytes, traces: Collection[bytes], budget: WorkBudget) -> list[bytes]:
    budget.spend_on_search(len(traces), len(raw))
    folded = raw.lower()
    return [trace for trace in traces if trace in folded and not _is_only_in_names(trace, folded, budget)]


def _is_only_in_names(trace: bytes, folded: bytes, budget: WorkBudget) -> bool:
    """Return whether a word occurs only as the name of a field, as `name` may in each item of a long list."""
    count = folded.count(trace)
    budget.spend_on_scan(2 * len(folded), steps=10 + 10 * (count // 5))
    if trace.isalpha():
        return count == folded.count(b'"%b":' % trace)
    return trace.startswith(b'"') and all(map(_REST_OF_KEY.match, folded.split(trace)[1:]))


class _Strings(NamedTuple):
    """The keys and scalars of an object, by whether a reason may repeat them."""

    shown: set[str]
    hidden: set[str]
    doubtful: dict[bytes, stored_copies.Candidate]
    """These are hidden too, unless they are copies of a reason. The keys are their JSON."""


def _classified(found: Iterable[tuple[Path, bytes]], problems: Sequence[Problem]) -> _Strings:
    strings = _Strings({unquoted(problem.value) for problem in problems}, set(), {})
    for problem in problems:
        if problem.expected_is_constant:  # a gap in place of an allowed value would reveal that a password equals it
            strings.shown.update(problem.expected.replace(",", "").split())
    for path, literal in found:
        text = unquoted(literal.decode(errors="replace"))
        if not literal and path and isinstance(key := path[-1], str):
            (strings.shown if may_quote_key(key) else strings.hidden).add(key)
        elif may_quote(text, path):
            strings.shown.add(text)
        elif stored_copies.may_be_copy(path):
            strings.doubtful[literal] = stored_copies.Candidate(text, path)
        else:
            strings.hidden.add(text)
    return strings


def _masked(problems: Sequence[Problem], mask: Callable[[str], str]) -> dict[Problem, Problem]:
    """Return the masked form of each problem."""
    mask = cache(mask)  # many problems have the same reason

    def masked(problem: Problem) -> Problem:
        changes: dict[str, Any] = {name: new for name, old in _texts(problem).items() if (new := mask(old)) != old}
        return evolve(problem, **changes) if changes else problem

    return {problem: masked(problem) for problem in problems}
