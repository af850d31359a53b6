"""Runs all field checks of a resource together, so that the cost of an object hardly grows with their number.

1. A `Projection` shows in one pass of msgspec that the checks accept the object, which is the usual case.
2. Otherwise one `Search` locates the invalid values of all checks. It always runs for a check that cannot be projected.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence

from informer._codec.field_search import NO_VERDICT, Found, Query, Search
from informer._codec.fields import Projection
from informer._core.invalid.problems import MAX_PROBLEMS, Problem
from informer._core.objects import KubeObject
from informer.checks._field_checks import FieldCheck, parsed


class FieldCheckGroup:
    """Field checks, by their positions in a list of checks. None of them may override `__call__`."""

    def __init__(self, checks: Mapping[int, FieldCheck]) -> None:
        self._checks = checks
        projected = {position: parsed(check) for position, check in checks.items() if _can_be_projected(check)}
        self._projection = Projection((check.steps, check.judge) for check in projected.values())
        queries = {position: _query(check) for position, check in checks.items()}
        self._search = Search(queries)
        not_projected = {position: query for position, query in queries.items() if position not in projected}
        self._search_of_not_projected = Search(not_projected) if not_projected else None

    def problems(self, obj: KubeObject) -> Mapping[int, Iterable[Problem]]:
        """Return the first problems of each check that rejects an object. Reading them raises what the check would."""
        search = self._search_of_not_projected if self._projection.passes(obj.raw) else self._search
        if search is None:
            return {}
        try:
            results = search.first(MAX_PROBLEMS + 1, obj.raw)
        except ValueError:  # The object is not valid JSON, which each check reports.
            return {position: self._checks[position](obj) for position in search.keys}
        return {position: _problems(self._checks[position], found, obj) for position, found in results.items()}


def _problems(check: FieldCheck, results: Sequence[Found], obj: KubeObject) -> Iterator[Problem]:
    """Yield the problems for the results of a check, or raise what its rule has raised during the search."""
    if results[-1].reason is NO_VERDICT:
        parsed(check).judge(results[-1].raw)  # This raises it again, without another walk over the object.
        yield from check(obj)  # The exception did not depend on the value.
    else:
        yield from check._problems(results)


def _query(check: FieldCheck) -> Query:
    judge = parsed(check).judge

    def without_raising(raw: bytes) -> str | None:
        """Keep the exception of one rule from ending the search for the other checks."""
        try:
            return judge(raw)
        except Exception:  # noqa: BLE001 - `_problems` raises it again
            return NO_VERDICT

    return Query(parsed(check).steps, check.required, without_raising)


def _can_be_projected(check: FieldCheck) -> bool:
    """Return False for a required field, and for a name that needs escaping in JSON, which msgspec does not allow."""
    names = "".join(step or "" for step in parsed(check).steps)
    return not check.required and names.isprintable() and not {'"', "\\"} & {*names}
