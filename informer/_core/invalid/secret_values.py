"""Remove the values of an object's secret fields from its problems. A model or a schema says which fields those are."""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from functools import cache
from itertools import pairwise
from typing import Any

from informer._core import work_limits
from informer._core.invalid.problems import (
    QUOTES_A_SECRET,
    SECRET_REASON,
    Path,
    Problem,
    as_secret,
    concealed,
    masked_step,
)
from informer._core.redaction.constant_reasons import is_constant
from informer._core.redaction.masking import MIN_CHARACTERS, spellings_of, steps_to_spell
from informer._core.redaction.quoting import MASK
from informer._core.work_budget import OverBudgetError, WorkBudget

# A reason is searched for the beginning of each secret, because the reason may have been truncated inside the secret.
_HEAD_CHARACTERS = 8
_LENGTHS = range(MIN_CHARACTERS, _HEAD_CHARACTERS + 1)


def without_secrets(problems: Sequence[Problem], secrets: Iterable[tuple[Path, Any]]) -> list[Problem]:
    """Conceal each problem at or below a secret field, and each reason that quotes one.

    Such a reason is replaced as a whole. A gap in a well-known message would reveal the secret that it had matched. If
    there are too many secrets to search for, every reason that is not a constant is replaced.

    Args:
        problems: The problems of one object.
        secrets: The path and the JSON value of each secret field of that object.
    """
    steps = {step for problem in problems for step in problem.path}
    masked = cache(masked_step)  # many secrets share their parents
    paths = set()
    values = []
    for path, value in secrets:
        if path and steps.issuperset(map(masked, reversed(path))):  # Most items of a long list have no problem.
            paths.add(tuple(map(masked, path)))
        values.append(value)
    search = None
    with suppress(OverBudgetError):
        search = _Search(values, WorkBudget(work_limits.DECLARED_SECRETS_STEPS))

    def may_quote(reason: str) -> bool:
        if search is not None:
            with suppress(OverBudgetError):
                return search.may_quote(reason)
        return not is_constant(reason)

    def hidden(problem: Problem) -> Problem:
        is_secret = any(problem.path[: n + 1] in paths for n in range(len(problem.path)))
        if is_secret and problem.value not in {"", "null"}:
            return as_secret(problem)
        if problem.reason != SECRET_REASON and may_quote(problem.reason):
            return concealed(problem, problem.value, QUOTES_A_SECRET)
        return problem

    return [*map(hidden, problems)]


class _Search:
    """Looks for the secrets of one object in its reasons.

    `Problem` may have masked one end of a secret, such as `mykey=x` or one that begins with the problem's own value. So
    the text on each side of a mask is searched for the other end.
    """

    def __init__(self, values: list[Any], budget: WorkBudget) -> None:
        texts = {text for text in map(str.strip, _strings(values, budget)) if len(text) >= MIN_CHARACTERS}
        budget.spend(sum(map(steps_to_spell, texts)))
        spellings = {spelling for text in texts for spelling in spellings_of(text)}
        self._budget = budget
        self._size = sum(len(spelling) + 100 for spelling in spellings)
        self._heads = {spelling[:_HEAD_CHARACTERS] for spelling in spellings}
        self._beginnings = {head[:length] for head in self._heads for length in _LENGTHS}
        self._containing = cache(lambda part: [spelling for spelling in spellings if part in spelling])

    def may_quote(self, reason: str) -> bool:
        if not self._heads:
            return False
        self._budget.spend_on_scan(reason.count(MASK) * self._size)
        if f"{MASK}@" in reason or not self._heads.isdisjoint(_substrings(reason)):
            return True
        sides = pairwise(reason.split(MASK))
        return any(self._begins_a_secret(before) or self._ends_a_secret(after) for before, after in sides)

    def _begins_a_secret(self, before: str) -> bool:
        return any(before[-length:] in self._beginnings for length in _LENGTHS)

    def _ends_a_secret(self, after: str) -> bool:
        after = after.partition("...")[0]  # it may have been cut short
        start = after[:MIN_CHARACTERS]
        return len(start) == MIN_CHARACTERS and any(
            after in secret or after.startswith(secret[secret.rfind(start) :]) for secret in self._containing(start)
        )


def _strings(value: Any, budget: WorkBudget) -> Iterator[str]:
    if isinstance(value, dict | list):
        budget.spend(10 * len(value))
        for inner in value.values() if isinstance(value, dict) else value:
            yield from _strings(inner, budget)
    elif value is not None and not isinstance(value, bool):
        yield str(value)


def _substrings(reason: str) -> Iterator[str]:
    for length in _LENGTHS:
        for start in range(len(reason) - length + 1):
            yield reason[start : start + length]
