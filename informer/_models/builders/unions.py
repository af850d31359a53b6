"""The shapes of unions. `Literal` fields narrow down the classes (`tags`), and the first valid branch wins."""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from contextvars import ContextVar
from functools import cached_property, partial
from typing import Any

import msgspec
from attrs import define, field
from msgspec import Raw

from informer._core.invalid.problems import JsonType, Path, Problem
from informer._models import work
from informer._models.builders.class_shape import ClassShape
from informer._models.reasons.expected import LazyProblem
from informer._models.reasons.limits import Limit
from informer._models.reasons.spelling import missing_field
from informer._models.shapes.base import Collection, Deferred, Nullable, Shape, split_array, split_object
from informer._models.shapes.tags import Selector

type _Outcome = tuple[Any, list[LazyProblem]]

_CONTAINER_TYPES = {b"{": "object", b"[": "array"}
_FIRST_BYTES: Mapping[JsonType, bytes] = {"string": b'"', "number": b"-0123456789", "boolean": b"tf"}
_outcomes: ContextVar[dict[tuple[tuple[Shape, ...], Path, bytes], _Outcome]] = ContextVar("outcomes of unions")
"""What nested unions have already read. It exists only while the outermost union is being read."""


@define(eq=False)
class TaggedUnion(Shape):
    """A union of classes in which the value of one field, the tag, selects the class.

    Attributes:
        key: The JSON key of the tag.
        tag: The shape of the tag, which accepts the tag values of all the classes.
        classes: The shape of the class for each tag value.
    """

    key: str
    tag: Shape
    classes: Mapping[object, ClassShape]

    def read(self, raw: bytes, path: Path, problems: list[LazyProblem]) -> Any:
        fields = self._decode(split_object, raw, path, problems)
        if fields is None:
            return None
        key = self.key if self.key in fields else self._other_spelling(fields)
        if key is None:
            problems.append(partial(missing_field, self.tag.expected, (*path, self.key), fields, was_seen=False))
            return None
        tag = self.tag.read(bytes(fields[key]), (*path, key), problems)
        if tag not in self.classes:
            return None  # reading the tag has reported the problem
        return self.classes[tag].read(raw, path, problems)

    def _other_spelling(self, found: Mapping[str, Raw]) -> str | None:
        """Return the key under which one of the classes finds its tag in an object, or None."""
        for shape in self.classes.values():
            tag = next(one for one in shape.fields if one.attribute.key == self.key)
            if key := shape.key_of(tag, found):
                return key
        return None


class _ItemSelector:
    """Chooses among the lists or among the maps of a union, as in `list[Mine] | list[Other]`, by their items' tags."""

    def __init__(self, branches: Sequence[Shape]) -> None:
        self._collections = {branch for branch in branches if isinstance(branch, Collection)}
        items = [(one, item) for one in self._collections for item in alternatives(one.item)]
        self._owners = [owner for owner, _ in items]
        self._selector = Selector([item.outline() for _, item in items])

    def ruled_out(self, raw: bytes) -> set[Collection]:
        """Return the collections that may not read one of the items."""
        if len(self._collections) < 2 or not self._selector.has_tags:
            return set()
        by_item: set[frozenset[Collection]] = set()
        with suppress(msgspec.MsgspecError, UnicodeDecodeError):  # if it is malformed, each branch reports that
            for item in split_array(raw) if raw.startswith(b"[") else split_object(raw).values():
                if bytes(memoryview(item)[:1]) == b"{":
                    by_item.add(frozenset(self._owners[n] for n in self._selector.eligible(split_object(item))))
        by_item.discard(frozenset(self._collections))
        # If the items rule out each other's collections, each of those gets a try.
        allowed = self._collections.intersection(*by_item) or set().union(*by_item)
        return self._collections - allowed


@define(eq=False)
class UntaggedUnion(Shape):
    """A union whose branches are tried in order."""

    branches: Sequence[Shape]
    # They are made on first use, because a class that contains this union has only some of its fields until then.
    _selector: Selector | None = field(default=None, init=False)
    _item_selectors: dict[str, _ItemSelector] = field(factory=dict, init=False)

    @property
    def literals(self) -> tuple[object, ...]:
        return tuple(value for branch in self.branches for value in branch.literals)

    @property
    def empty(self) -> bytes:
        return next((branch.empty for branch in self.branches if branch.empty), b"")

    @cached_property
    def _container_branches(self) -> Mapping[int, Sequence[Shape]]:
        """The branches for an object and for an array, by first byte. Only they are tried, so a problem names a field."""
        return {
            ord(bracket): [branch for branch in self.branches if json_type in branch.expected.types]
            for bracket, json_type in _CONTAINER_TYPES.items()
        }

    @cached_property
    def _scalar_branches(self) -> Mapping[int, Sequence[Shape]]:
        """The branches that may accept a scalar, by its first byte."""
        return {
            byte: [branch for branch in self.branches if branch.may_accept(json_type)]
            for json_type, first_bytes in _FIRST_BYTES.items()
            for byte in first_bytes
        }

    def read(self, raw: bytes, path: Path, problems: list[LazyProblem]) -> Any:
        candidates = self._container_branches.get(raw[0])
        if not candidates:
            return self._read_with_any_branch(raw, path, problems)
        if len(candidates) > 1:
            container_type = _CONTAINER_TYPES[raw[:1]]
            if container_type not in self._item_selectors:
                self._item_selectors[container_type] = _ItemSelector(candidates)
            if container_type == "object":
                candidates = self._eligible(candidates, raw)
            if ruled_out := self._item_selectors[container_type].ruled_out(raw):
                candidates = [branch for branch in candidates if branch not in ruled_out] or candidates
        if len(candidates) == 1:
            return candidates[0].read(raw, path, problems)
        value, found = _read_memoized(candidates, raw, path)
        problems += found
        return value

    def _eligible(self, object_branches: Sequence[Shape], raw: bytes) -> Sequence[Shape]:
        """Return the branches that the tags in an object do not rule out."""
        if self._selector is None:
            self._selector = Selector([branch.outline() for branch in object_branches])
        if not self._selector.has_tags:
            return object_branches
        found = self._decode(split_object, raw, (), []) or {}  # if it is malformed, each branch reports that
        return [object_branches[n] for n in self._selector.eligible(found)]

    def _read_with_any_branch(self, raw: bytes, path: Path, problems: list[LazyProblem]) -> Any:
        """Try the branches. If none accepts the value, report one problem that lists what all of them expect."""
        failures: dict[Shape, list[LazyProblem]] = {}
        for branch in self._scalar_branches.get(raw[0], self.branches):
            found = failures[branch] = []
            value = branch.read(raw, path, found)
            if not found:
                return value
        problems.append(partial(self._problem_of_all_branches, failures, raw, path))
        return None

    def _problem_of_all_branches(self, failures: dict[Shape, list[LazyProblem]], raw: bytes, path: Path) -> Problem:
        """Return the problem for a value that no branch accepts. A branch for its JSON type has the likeliest reason."""
        candidates = [branch for branch in self.branches if branch.expected.has_type_of(raw)] or self.branches
        for branch in candidates:
            if branch not in failures:  # it was skipped
                branch.read(raw, path, failures.setdefault(branch, []))
        found = {branch: failures[branch][0]() for branch in candidates}
        reason = found[min(candidates, key=lambda branch: len(failures[branch]))].reason
        if all(problem.expected == branch.expected.words for branch, problem in found.items()):
            return self.expected.problem(raw, path, reason)
        # A branch has found the right type and a violated limit, so the branches for other types are not mentioned.
        words = " or ".join(dict.fromkeys(problem.expected for problem in found.values() if problem.expected))
        return self.expected.rule_problem(raw, path, reason, Limit(words))


def alternatives(shape: Shape) -> Sequence[Shape]:
    """Return the shapes behind unions, aliases and `| None` that are given the same JSON value as `shape`."""
    match shape:
        case UntaggedUnion():
            return [inner for branch in shape.branches for inner in alternatives(branch)]
        case TaggedUnion():
            return [*shape.classes.values()]
        case Nullable(inner=inner) | Deferred(target=Shape() as inner):
            return alternatives(inner)
        case _:
            return [shape]


def _read_memoized(branches: Sequence[Shape], raw: bytes, path: Path) -> _Outcome:
    """Try the branches, unless a union of the same branches has already read this value.

    Each branch reads the nested unions again. In a recursive class, the work would double with every level.
    """
    outcomes = _outcomes.get({})
    key = (tuple(branches), path, raw)
    if key not in outcomes:
        with _outcomes.set(outcomes):
            outcomes[key] = _first_valid(branches, raw, path)
    return outcomes[key]


def _first_valid(branches: Sequence[Shape], raw: bytes, path: Path) -> _Outcome:
    """Return the value of the first branch that accepts the JSON, or else the problems of the branch with the fewest."""
    failures = []
    for branch in branches:
        work.spend(15)
        problems: list[LazyProblem] = []
        value = branch.read(raw, path, problems)
        if not problems:
            return value, []
        failures.append(problems)
    return None, min(failures, key=len)
