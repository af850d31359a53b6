"""Locates the values at several field paths in one walk over an object's JSON.

The paths form a tree, and the walk follows only the fields that are both in the tree and in the object. An item of a list
therefore costs the same whether one path leads through it or three dozen.
"""

from collections.abc import Iterable, Iterator, Mapping
from functools import lru_cache
from typing import NamedTuple

from attrs import frozen
from msgspec import Raw

from informer._codec.fields import Steps, ValueValidator, raw_elements, raw_members

type _Path = tuple[str | int, ...]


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


@frozen
class Found:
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
    """A tree of queries, each of which has a key. A subtree is a search for the rest of the paths that lead through it."""

    def __init__(self, queries: Mapping[K, Query]) -> None:
        self._keys = frozenset(queries)
        self._judges: dict[K, ValueValidator | None] = {}  # of the paths that end here
        self._required: dict[K, str] = {}
        by_step: dict[str | None, dict[K, Query]] = {}
        for key, query in queries.items():
            if not query.steps:
                self._judges[key] = query.judge
                continue
            step, rest = query.steps[0], query.steps[1:]
            by_step.setdefault(step, {})[key] = query._replace(steps=rest)
            if query.absent and step is not None and not rest:
                self._required[key] = step
        self._each = Search(by_step[None]) if None in by_step else None
        self._named = {name: Search(below) for name, below in by_step.items() if name is not None}
        self._keys_of_named = frozenset(key for below in self._named.values() for key in below._keys)

    def run(self, raw: bytes, keys: set[K]) -> Iterator[tuple[K, Found]]:
        """Yield the results of the queries with these keys, those of each query in the order of the JSON.

        To end a query early, the caller removes its key from the set after one of its results.

        Raises:
            ValueError: The input is not valid JSON.
        """
        return self._visit((), raw.lstrip(), keys)

    def first(self, limit: int, raw: bytes, keys: Iterable[K]) -> dict[K, list[Found]]:
        """Return the first results of each of these queries that has any.

        Raises:
            ValueError: The input is not valid JSON.
        """
        results: dict[K, list[Found]] = {}
        unfinished = set(keys)
        for key, found in self.run(raw, unfinished):
            results.setdefault(key, []).append(found)
            if len(results[key]) == limit:
                unfinished.remove(key)
        return results

    def _visit(self, path: _Path, raw: bytes, keys: set[K]) -> Iterator[tuple[K, Found]]:
        for key, judge in self._judges.items():
            if key not in keys:
                continue
            if judge is None:
                yield key, Found(path, raw)
            elif reason := judge(raw):
                yield key, Found(path, raw, reason=reason)
        if not (self._named or self._each) or (path and raw == b"null"):
            return
        opening = raw[:1]
        if opening == b"{":
            members = raw_members(raw)
            for name in self._named.keys() & members.keys():
                below = self._named[name]
                if not below._keys.isdisjoint(keys):
                    yield from below._visit((*path, name), bytes(members[name]), keys)
            for key, name in self._required.items():
                if key in keys and name not in members:
                    yield key, Found((*path, name), b"")
            if self._each:
                yield from self._each._visit_all(path, members.items(), keys)
            return
        for key in self._keys_of_named & keys:
            yield key, Found(path, raw, "an object")
        if self._each and opening == b"[":
            yield from self._each._visit_all(path, enumerate(raw_elements(raw)), keys)
        elif self._each:
            for key in self._each._keys & keys:
                yield key, Found(path, raw, "a list or an object")

    def _visit_all(
        self, path: _Path, parts: Iterable[tuple[str | int, Raw]], keys: set[K]
    ) -> Iterator[tuple[K, Found]]:
        # A list can only have 500,000 items if they are so short that they repeat, so each is searched only once.
        without_results: set[bytes] = set()
        for step, view in parts:
            part = bytes(view)
            if part in without_results:
                continue
            if self._keys.isdisjoint(keys):
                return
            without_results.add(part)
            for result in self._visit((*path, step), part, keys):
                without_results.discard(part)
                yield result


def find(raw: bytes, steps: Steps, *, absent: bool = False) -> Iterator[Found]:
    """Yield the results of a single `Query`.

    Raises:
        ValueError: The input is not valid JSON.
    """
    for _, found in _search_for(steps, absent).run(raw, {0}):
        yield found


@lru_cache(256)
def _search_for(steps: Steps, absent: bool) -> Search[int]:
    return Search({0: Query(steps, absent)})
