"""Locates the values at several field paths in one walk over an object's JSON.

The paths form a tree, and the walk follows only the fields that are both in the tree and in the object. An item of a list
therefore costs the same whether one path leads through it or three dozen.
"""

from collections.abc import Iterable, Iterator, Mapping, Set
from functools import lru_cache
from typing import NamedTuple

from msgspec import Raw, Struct

from informer._codec.fields import Steps, ValueValidator, raw_elements, raw_members

type _Path = tuple[str | int, ...]
# A path as the pair of its parent and its last step. This is cheaper to extend, and few values become results.
type _LinkedPath = tuple[_LinkedPath, str | int] | None
type _Batches[K] = list[Iterable[tuple[K, Found]]]

# A judge returns this reason if it has failed. `Search.first` then ends its query.
NO_VERDICT = "the rule has raised an exception"


class Query(NamedTuple):
    """Asks for every value at a path, and for every non-null parent whose type prevents following the path.

    Attributes:
        steps: The field path.
        absent: Whether a field that is missing from an existing parent is also a result, with empty `raw`.
        judge: Leaves out the values that it accepts. It must be deterministic.
    """

    steps: Steps
    absent: bool = False
    judge: ValueValidator | None = None


class Found(Struct, frozen=True):
    """A result of a query.

    Attributes:
        path: The concrete field path.
        raw: The value's JSON.
        wanted: Empty for a value at the requested path. For a parent of the wrong type, the type that the path
            needs.
        reason: Why the query's `judge` has rejected the value.
    """

    path: _Path
    raw: bytes
    wanted: str = ""
    reason: str = ""


class Search[K]:
    """A tree of queries. A subtree is a search for the rest of the paths that lead through it.

    Attributes:
        keys: The keys of the queries.
    """

    def __init__(self, queries: Mapping[K, Query]) -> None:
        self.keys = frozenset(queries)
        self._judges: list[tuple[K, ValueValidator | None]] = []  # of the paths that end here
        self._required: list[tuple[K, str]] = []
        by_step: dict[str | None, dict[K, Query]] = {}
        for key, query in queries.items():
            if not query.steps:
                self._judges.append((key, query.judge))
                continue
            step, rest = query.steps[0], query.steps[1:]
            by_step.setdefault(step, {})[key] = query._replace(steps=rest)
            if query.absent and step is not None and not rest:
                self._required.append((key, step))
        self._is_leaf = not by_step
        self._each = Search(by_step[None]) if None in by_step else None
        self._named = {name: Search(below) for name, below in by_step.items() if name is not None}
        self._keys_of_named = frozenset(key for below in self._named.values() for key in below.keys)

    def run(self, raw: bytes) -> Iterator[tuple[K, Found]]:
        """Yield the results with their keys, those of each query in the order of the JSON.

        Raises:
            ValueError: The input is not valid JSON.
        """
        return self._walk(raw, self.keys)

    def first(self, limit: int, raw: bytes) -> dict[K, list[Found]]:
        """Return the first results of each query that has any.

        Raises:
            ValueError: The input is not valid JSON.
        """
        results: dict[K, list[Found]] = {}
        unfinished = set(self.keys)
        for key, found in self._walk(raw, unfinished):
            results.setdefault(key, []).append(found)
            if len(results[key]) == limit or found.reason is NO_VERDICT:
                unfinished.remove(key)
        return results

    def _walk(self, raw: bytes, keys: Set[K]) -> Iterator[tuple[K, Found]]:
        """Yield the results of the queries with these keys. The caller may remove a key after one of its results."""
        batches: _Batches[K] = []
        self._visit(None, raw.lstrip(), keys, batches)
        for batch in batches:
            yield from batch

    def _visit(self, path: _LinkedPath, raw: bytes, keys: Set[K], batches: _Batches[K]) -> None:
        """Append the results in one value to `batches`. Those below a `[*]` are only searched for when they are read.

        This is not a generator, because creating one for each step of each item would cost more than the search.
        """
        for key, judge in self._judges:
            if key not in keys:
                continue
            if judge is None:
                batches.append([(key, Found(_flat(path), raw))])
            elif reason := judge(raw):
                batches.append([(key, Found(_flat(path), raw, reason=reason))])
        if self._is_leaf:
            return
        opening = raw[:1]
        if opening == b"{":
            members = raw_members(raw)
            named = self._named
            for name in members if len(members) < len(named) else named:  # either can be long
                if name in members and name in named:
                    named[name]._visit((path, name), b"" + members[name], keys, batches)
            for key, name in self._required:
                if name not in members and key in keys:
                    batches.append([(key, Found(_flat((path, name)), b""))])
            if self._each:
                batches.append(self._each._visit_all(path, members.items(), keys))
        elif raw != b"null" or not path:
            for key in self._keys_of_named & keys:
                batches.append([(key, Found(_flat(path), raw, "an object"))])
            if self._each and opening == b"[":
                batches.append(self._each._visit_all(path, enumerate(raw_elements(raw)), keys))
            elif self._each:
                for key in self._each.keys & keys:
                    batches.append([(key, Found(_flat(path), raw, "a list or an object"))])

    def _visit_all(
        self, path: _LinkedPath, parts: Iterable[tuple[str | int, Raw]], keys: Set[K]
    ) -> Iterator[tuple[K, Found]]:
        if self.keys.isdisjoint(keys):
            return
        # A list can only have 500,000 items if they are so short that they repeat, so each is searched only once.
        without_results: set[bytes] = set()
        batches: _Batches[K] = []
        for step, view in parts:
            part = b"" + view  # twice as fast as `bytes(view)`
            if part in without_results:
                continue
            without_results.add(part)
            self._visit((path, step), part, keys, batches)
            while batches:
                for result in batches.pop():
                    without_results.discard(part)
                    yield result
                    if self.keys.isdisjoint(keys):
                        return


def _flat(path: _LinkedPath) -> _Path:
    return (*_flat(path[0]), path[1]) if path else ()


def find(raw: bytes, steps: Steps, *, absent: bool = False) -> Iterator[Found]:
    """Yield the results of a single `Query`.

    Raises:
        ValueError: The input is not valid JSON.
    """
    for _, found in _search_for(steps, absent).run(raw):
        yield found


@lru_cache(256)
def _search_for(steps: Steps, absent: bool) -> Search[int]:
    return Search({0: Query(steps, absent)})
