"""The shapes of unions. A `Literal` field selects the class if there is one; otherwise the first valid branch wins."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextvars import ContextVar
from typing import Any, TypeAlias

from attrs import define

from informer.core.problems import Path, Problem
from informer.models.shapes import Shape, split_object
from informer.models.spelling import missing_field

_Outcome: TypeAlias = tuple[Any, list[Problem]]

_CONTAINER_TYPES = {b"{": "object", b"[": "array"}
_outcomes: ContextVar[dict[tuple[Shape, Path, bytes], _Outcome]] = ContextVar("outcomes of unions")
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
    classes: Mapping[object, Shape]

    def read(self, raw: bytes, path: Path, problems: list[Problem]) -> Any:  # noqa: D102
        fields = self._decode(split_object, raw, path, problems)
        if fields is None:
            return None
        tag_path = (*path, self.key)
        if self.key not in fields:
            problems.append(missing_field(self.tag.expected, tag_path, fields, was_seen=False))
            return None
        tag = self.tag.read(bytes(fields[self.key]), tag_path, problems)
        if tag not in self.classes:
            return None  # reading the tag has reported the problem
        return self.classes[tag].read(raw, path, problems)


@define(eq=False)
class UntaggedUnion(Shape):
    """A union whose branches are tried in order."""

    branches: Sequence[Shape]

    @property
    def empty(self) -> bytes:  # noqa: D102
        return next((branch.empty for branch in self.branches if branch.empty), b"")

    def read(self, raw: bytes, path: Path, problems: list[Problem]) -> Any:  # noqa: D102
        # An object or array is tried only with the branches of its JSON type, so that a problem names the field in it.
        container_type = _CONTAINER_TYPES.get(raw[:1])
        candidates = [branch for branch in self.branches if container_type in branch.expected.types]
        if not candidates:
            return self._read_with_any_branch(raw, path, problems)
        if len(candidates) == 1:
            return candidates[0].read(raw, path, problems)
        value, found = self._read_memoized(candidates, raw, path)
        problems += found
        return value

    def _read_with_any_branch(self, raw: bytes, path: Path, problems: list[Problem]) -> Any:
        """Try every branch. If none accepts the value, report one problem that lists what all of them expect."""
        value, found = _first_valid(self.branches, raw, path)
        if found:
            problems.append(self.expected.problem(raw, path, found[0].reason))
        return value

    def _read_memoized(self, branches: Sequence[Shape], raw: bytes, path: Path) -> _Outcome:
        """Try the branches, unless this union has already read this value.

        Each branch reads the nested unions again. In a recursive class, the work would double with every level.
        """
        outcomes = _outcomes.get({})
        token = _outcomes.set(outcomes)
        try:
            if (self, path, raw) not in outcomes:
                outcomes[self, path, raw] = _first_valid(branches, raw, path)
            return outcomes[self, path, raw]
        finally:
            _outcomes.reset(token)


def _first_valid(branches: Sequence[Shape], raw: bytes, path: Path) -> _Outcome:
    """Return the value of the first branch that accepts the JSON, or else the problems of the likeliest branch.

    That is a branch for the value's JSON type, such as the `str` of `int | str`, and then the one with the fewest problems.
    """
    failures = []
    for branch in branches:
        problems: list[Problem] = []
        value = branch.read(raw, path, problems)
        if not problems:
            return value, []
        failures.append(problems)
    of_its_type = [found for branch, found in zip(branches, failures, strict=True) if _takes_scalar(branch, raw)]
    return None, min(of_its_type or failures, key=len)


def _takes_scalar(branch: Shape, raw: bytes) -> bool:
    """Return whether the JSON is a string or a number, and the branch accepts some values of that type."""
    types = branch.expected.types
    if raw.startswith(b'"'):
        return "string" in types
    if raw.removeprefix(b"-").isdigit():
        return "integer" in types or "number" in types
    return raw[-1:].isdigit() and "number" in types
