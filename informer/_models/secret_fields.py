"""Keep the values of the fields that a class declares secret out of an object's problems.

A field is secret if it has `repr=False` or a type such as `SecretStr`. The problems are filtered after they were found,
because a check can report the same field, and a validator of another field can quote it. Valid objects pay nothing.
"""

from __future__ import annotations

import json
import traceback
from collections.abc import Iterable, Iterator, Sequence
from functools import lru_cache
from typing import Any, TypeAlias

from attrs import evolve, frozen

from informer._core.masking import MASK
from informer._core.problems import Path, Problem, as_secret, excerpt
from informer._models.class_shape import ClassShape
from informer._models.converters import Converted
from informer._models.hints import ShapeBuilder
from informer._models.pydantic import schemas as pydantic_schemas
from informer._models.pydantic.models import PydanticShape
from informer._models.pydantic.nodes import Node, NodeTree
from informer._models.shapes import Collection, Deferred, LeafKeyedMap, Nullable, Shape
from informer._models.unions import TaggedUnion, UntaggedUnion

_Position: TypeAlias = Shape | Node

_MIN_CHARACTERS = 4  # a shorter secret would match a part of almost any reason


@frozen
class SecretFields:
    """The secret fields of one class, whose shape or node is `root`."""

    root: _Position

    @classmethod
    def of(cls, root: _Position) -> SecretFields | None:
        """Return the secret fields at or below a position, or None if it has none."""
        seen: set[_Position] = set()
        pending = [root]
        while pending:
            for position in _readers(pending.pop()):
                if position in seen:
                    continue
                seen.add(position)
                for member, is_secret in _members(position, None):
                    if is_secret:
                        return cls(root)
                    pending.append(member)
        return None

    def hide(self, problems: Iterable[Problem], raw: bytes) -> list[Problem]:
        """Return the problems of the object `raw` without its secret values."""
        try:
            secrets = dict(_secrets({self.root}, json.loads(raw), ()))
            strings = {excerpt(text, len(text) * 12) for value in secrets.values() for text in _strings(value)}
        except (ValueError, RecursionError):
            return [as_secret(problem) if problem.value else problem for problem in problems]
        longest_first = sorted((text for text in strings if len(text) >= _MIN_CHARACTERS), key=len, reverse=True)

        def hidden(problem: Problem) -> Problem:
            if problem.value not in {"", "null"} and any(
                problem.path[: n + 1] in secrets for n in range(len(problem.path))
            ):
                return as_secret(problem)
            reason = problem.reason
            for text in longest_first:
                reason = reason.replace(text, MASK)
            return evolve(problem, reason=reason) if reason != problem.reason else problem

        return [*map(hidden, problems)]


def of_decoder(error: Exception) -> SecretFields | None:
    """Return the secret fields of the class that a `decode=` function failed to create with pydantic or cattrs."""
    if isinstance(error, BaseExceptionGroup):
        cls: Any = getattr(error, "cl", None)
        return _of_class(cls) if isinstance(cls, type) else None
    # pydantic's error has only the name of its class. The class itself is an argument of the method that raised it.
    for frame, _ in traceback.walk_tb(error.__traceback__):
        if frame.f_globals.get("__name__") == "pydantic.main":
            cls = frame.f_locals.get("cls") or type(frame.f_locals.get("self"))
            return _of_class(cls) if pydantic_schemas.is_model(cls) else None
    return None


@lru_cache(64)
def _of_class(cls: type) -> SecretFields | None:
    if pydantic_schemas.is_model(cls):
        return SecretFields.of(NodeTree(cls).root)
    try:
        return SecretFields.of(ShapeBuilder(lambda: None).of_model(cls))
    except TypeError:  # it has a type that only the decoder can read
        return None


def _secrets(positions: Iterable[_Position], value: Any, path: Path) -> Iterator[tuple[Path, Any]]:
    """Yield the path and value of each secret field in a JSON value. In a union, one class that says so is enough."""
    if not isinstance(value, dict | list):
        return
    readers = {reader for position in positions for reader in _readers(position)}
    for step, inner in value.items() if isinstance(value, dict) else enumerate(value):
        members = [member for reader in readers for member in _members(reader, step)]
        if any(is_secret for _, is_secret in members):
            yield (*path, step), inner
        elif members:
            yield from _secrets({member for member, _ in members}, inner, (*path, step))


def _readers(position: _Position | None) -> Sequence[_Position]:
    """Return the positions behind unions and wrappers that read the same JSON value."""
    inner: Iterable[_Position | None]
    match position:
        case None:
            inner = []
        case UntaggedUnion():
            inner = position.branches
        case TaggedUnion():
            inner = position.classes.values()
        case (
            Nullable(inner=one)
            | Deferred(target=one)
            | Converted(declared=one)
            | LeafKeyedMap(with_string_keys=one)
            | PydanticShape(root=one)
        ):
            inner = [one]
        case _:
            return [position]
    return [reader for each in inner for reader in _readers(each)]


def _members(position: _Position, step: str | int | None) -> Iterator[tuple[_Position, bool]]:
    """Yield the position of the member at a key or index, or of all members for None, and whether it is secret."""
    if isinstance(position, ClassShape):
        for field in position.fields:
            if step is None or field.is_spelled(str(step)):
                yield field.shape, field.attribute.is_secret
    if isinstance(position, Node):
        for key, node in position.fields.items():
            if step in {None, key}:
                yield node, key in position.secret_keys
    if isinstance(position, Collection | Node) and position.item:
        yield position.item, False


def _strings(value: Any) -> Iterator[str]:
    if isinstance(value, dict | list):
        for inner in value.values() if isinstance(value, dict) else value:
            yield from _strings(inner)
    elif value is not None and not isinstance(value, bool):
        yield str(value)
