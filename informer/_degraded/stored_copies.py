"""Tells a string that a reason quotes from a copy of that reason, which an operator has stored in the object.

The two can have the same text. But if a stored copy were masked in the next reason, then the operator would store that
one too, and would write for ever. So a *trial* changes the string, and validates the object again. If its problems stay
the same, they do not quote the string.
"""

import json
import re
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from typing import Any, NamedTuple

from informer._core.invalid.problems import Path, Problem
from informer._core.redaction.quoting import MASK, is_secret_field, may_quote, may_quote_key
from informer._core.work_budget import OverBudgetError, WorkBudget

type Validate = Callable[[bytes], Iterable[Problem]]

_MAX_TRIALS = 20  # enough to find one string among hundreds
_STEPS_PER_PROBLEM = 2500
_STRING = re.compile(rb'("(?:[^"\\]++|\\.)*+")')


class Candidate(NamedTuple):
    """A string of the object that may be a stored copy."""

    text: str
    path: Path


def may_be_copy(path: Path) -> bool:
    """Return whether the field at `path` is one in which a program or a person may have repeated a reason."""
    is_in_metadata = path[:2] in {("metadata", "annotations"), ("metadata", "labels")}
    return is_in_metadata or path[:1] == ("status",) or path[-1:] == ("description",)


class Trials:
    """Validates copies of one object in which some strings are changed.

    Args:
        candidates: The strings in question, by their JSON.
        raw: The JSON of the object.
        validate: Returns the problems of a changed copy of the object.
        budget: Pays for the constructor and for each trial.
        problem_count: How many problems the object has. Each trial builds them again.
    """

    def __init__(
        self,
        candidates: Mapping[bytes, Candidate],
        raw: bytes,
        validate: Validate,
        budget: WorkBudget,
        *,
        problem_count: int,
    ) -> None:
        self._validate = validate
        self._budget = budget
        self._steps_per_trial = steps_to_validate(raw) + _STEPS_PER_PROBLEM * problem_count
        budget.spend_on_scan(50 * len(raw), steps=sum(map(steps_to_validate, candidates)))
        self._parts = _STRING.split(raw)
        self._texts = {literal: candidates[literal].text for literal in candidates.keys() & self._parts[1::2]}
        self._stand_ins = {literal: json.dumps(_stand_in(*candidates[literal])).encode() for literal in self._texts}
        self._cleared: set[bytes] = set()

    def not_quoted_by(self, problems: Collection[Problem]) -> set[bytes]:
        """Return the JSON of the strings that are not quoted. A number, or a string that no trial has cleared, is left out.

        Raises:
            OverBudgetError: The budget is spent, or the trials do not suffice for the strings that look like copies.
        """
        self._budget.spend_on_search(len(problems), sum(map(len, self._texts)))
        signs = {MASK, *(problem.reason for problem in problems)}
        likely = {literal for literal, text in self._texts.items() if any(sign in text for sign in signs)}
        # These have trials of their own, so that storing a reason leaves as many trials to the other strings as before.
        if not self._bisect(likely, problems):
            raise OverBudgetError
        self._bisect(self._texts.keys() - likely, problems)
        return self._cleared

    def _bisect(self, literals: Collection[bytes], problems: Collection[Problem]) -> bool:
        """Clear the strings that the problems do not quote, and return whether the trials have sufficed."""
        # A copy usually has more of a reason's words than a quoted string has, and gets its trial first.
        words = {word for wording in _wordings(problems) for text in wording for word in text.split()}
        ranked = sorted(literals, key=lambda one: (-len(words.intersection(self._texts[one].split())), one))
        groups = [ranked] if ranked else []
        for _ in range(_MAX_TRIALS):
            if not groups:
                break
            group = groups.pop()
            self._budget.spend(self._steps_per_trial)
            tried = self._cleared.union(group)
            changed = b"".join([self._stand_ins[part] if part in tried else part for part in self._parts])
            if still_has(problems, changed, self._validate):
                self._cleared = tried
            elif half := len(group) // 2:
                groups += (group[half:], group[:half])
        return not groups


def still_has(problems: Iterable[Problem], changed: bytes, validate: Validate) -> bool:
    """Return whether a changed copy of an object has these problems too, word for word."""
    with suppress(SystemExit):  # argparse exits if it cannot parse a stand-in
        return _wordings(problems) <= _wordings(validate(changed))
    return False


def steps_to_validate(raw: bytes) -> int:
    """Estimate the work of decoding and checking some JSON, from its size and its numbers of values and containers."""
    return 2 * len(raw) + 40 * raw.count(b",") + 150 * (raw.count(b"{") + raw.count(b"["))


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
