"""Runs all field checks of a resource together, so that the cost of an object hardly grows with their number.

1. A `Projection` shows in one pass of msgspec that the checks accept the object, which is the usual case.
2. Otherwise one `Search` locates the invalid values of all checks. It always runs for a check that cannot be projected.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import partial

from informer._codec.field_search import Found, Query, Search
from informer._codec.fields import Projection, ValueValidator
from informer._core.objects import KubeObject
from informer._core.problems import MAX_PROBLEMS, Problem
from informer.checks._field_checks import FieldCheck, parsed

_RAISED = "the rule has raised an exception"


class FieldCheckGroup:
    """Field checks, by their positions in a list of checks. None of them may override `__call__`."""

    def __init__(self, checks: Mapping[int, FieldCheck]) -> None:
        self._checks = checks
        projected = {position: parsed(check) for position, check in checks.items() if _can_be_projected(check)}
        self._projection = Projection((check.steps, check.judge) for check in projected.values())
        self._not_projected = checks.keys() - projected.keys()
        self._search = Search({position: _query(check) for position, check in checks.items()})

    def problems(self, obj: KubeObject) -> Mapping[int, Iterable[Problem]]:
        """Return the first problems of each check that rejects an object. Reading them raises what the check would."""
        positions = self._not_projected if self._projection.passes(obj.raw) else self._checks.keys()
        if not positions:
            return {}
        try:
            results = self._search.first(MAX_PROBLEMS + 1, obj.raw, positions)
        except ValueError:  # The object is not valid JSON, which each check reports.
            return {position: self._checks[position](obj) for position in positions}
        return {position: _problems(self._checks[position], found, obj) for position, found in results.items()}


def _problems(check: FieldCheck, results: Sequence[Found], obj: KubeObject) -> Iterator[Problem]:
    """Yield the problems for the results of a check, or raise what its rule has raised during the search."""
    if raised := next((found for found in results if found.reason is _RAISED), None):
        parsed(check).judge(raised.raw)  # This raises it again, without another walk over the object.
        yield from check(obj)  # The exception did not depend on the value.
    else:
        yield from check._problems(results)


def _query(check: FieldCheck) -> Query:
    return Query(parsed(check).steps, check.required, partial(_without_raising, parsed(check).judge))


def _without_raising(judge: ValueValidator, raw: bytes) -> str | None:
    """Keep the exception of one rule from ending the search for the other checks."""
    try:
        return judge(raw)
    except Exception:  # noqa: BLE001 - `_problems` raises it again
        return _RAISED


def _can_be_projected(check: FieldCheck) -> bool:
    """Return False for a required field, and for a name that needs escaping in JSON, which msgspec does not allow."""
    names = "".join(step or "" for step in parsed(check).steps)
    return not check.required and names.isprintable() and not {'"', "\\"} & {*names}
