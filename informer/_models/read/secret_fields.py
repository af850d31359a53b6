"""Keep the values of the fields that a class declares secret out of an object's problems.

A field is secret if it has `repr=False` or a type such as `SecretStr`. The problems are filtered after they were found,
because a check can report the same field, and a validator of another field can quote it. Valid objects pay nothing.
"""

import json
import traceback
from collections.abc import Iterable, Iterator, Sequence
from functools import lru_cache
from types import FrameType, ModuleType
from typing import Any

import msgspec
from attrs import frozen

from informer._core.invalid.problems import Path, Problem, as_secret
from informer._core.invalid.secret_values import without_secrets
from informer._models.builders.hints import ShapeBuilder
from informer._models.introspection import classes
from informer._models.pydantic import schemas as pydantic_schemas
from informer._models.pydantic.nodes import Node, tree_of
from informer._models.read.model_walk import Position, members_of, positions_in, readers_of

_OUR_PACKAGE = __name__.partition(".")[0]


@frozen
class SecretFields:
    """The secret fields of some classes.

    Attributes:
        roots: The shape or node of each class.
        at_any_depth: The classes may describe any part of an object, and not only the whole.
    """

    roots: frozenset[Position]
    at_any_depth: bool = False

    @classmethod
    def of(cls, root: Position) -> SecretFields | None:
        """Return the secret fields at or below a position, or None if it has none."""
        has_secrets = any(is_secret for position in positions_in(root) for _, is_secret in members_of(position, None))
        return cls(frozenset({root})) if has_secrets else None

    def hide(self, problems: Sequence[Problem], raw: bytes) -> list[Problem]:
        """Return the problems of the object `raw` without its secret values."""
        try:
            return without_secrets(problems, self._secrets(self.roots, json.loads(raw), ()))
        except ValueError, RecursionError:
            return [as_secret(problem) if problem.value else problem for problem in problems]

    def _secrets(self, positions: Iterable[Position], value: Any, path: Path) -> Iterator[tuple[Path, Any]]:
        """Yield the path and value of each secret field in an object or list. In a union, one class that says so is enough."""
        readers = {reader for position in positions for reader in readers_of(position)}
        has_secret_extras = any(isinstance(reader, Node) and reader.has_secret_extras for reader in readers)
        for step, inner in value.items() if isinstance(value, dict) else enumerate(value):
            is_container = isinstance(inner, dict | list)
            if isinstance(step, int) and not (is_container or has_secret_extras):
                continue  # an item of a list is no field
            members = [member for reader in readers for member in members_of(reader, step)]
            if any(is_secret for _, is_secret in members):
                yield (*path, step), inner
            elif is_container and inner:
                below = {member for member, _ in members}.union(self.roots if self.at_any_depth else ())
                if below:
                    yield from self._secrets(below, inner, (*path, step))


def of_decoder(error: Exception) -> SecretFields | None:
    """Return the secret fields of the classes that a `decode=` function was using when it raised.

    Only the errors of cattrs have their class, so the others are taken from the variables in the traceback.
    """
    values = [getattr(error, "cl", None)]
    for frame, _ in traceback.walk_tb(error.__traceback__):
        if str(frame.f_globals.get("__name__")).partition(".")[0] != _OUR_PACKAGE:
            values += _variables(frame)
    found = [_of_class(cls) for cls in map(_class_behind, values) if _is_users_model(cls)]
    roots = frozenset(root for fields in found if fields for root in fields.roots)
    return SecretFields(roots, at_any_depth=True) if roots else None


def _variables(frame: FrameType) -> list[object]:
    """Return the local variables of a function, and the globals that it names, also as in `models.Database`."""
    names = frame.f_code.co_names
    values = [*frame.f_locals.values(), *map(frame.f_globals.get, names)]
    modules = [value for value in values if type(value) is ModuleType]
    return values + [vars(module).get(name) for module in modules for name in names]


def _class_behind(value: Any) -> Any:
    """Return a class itself, the class that a decoder of msgspec or pydantic creates, or the class of an instance."""
    cls = type(value)
    if cls is msgspec.json.Decoder:
        return value.type
    if cls.__module__ == "pydantic.type_adapter":
        return getattr(value, "_type", None)
    return value if issubclass(cls, type) else cls


def _is_users_model(cls: Any) -> bool:
    is_model = classes.is_class(cls) or pydantic_schemas.is_model(cls)
    return is_model and not classes.is_generated(cls) and cls.__module__.partition(".")[0] != _OUR_PACKAGE


@lru_cache(64)
def _of_class(cls: type) -> SecretFields | None:
    try:
        root = tree_of(cls).root if pydantic_schemas.is_model(cls) else ShapeBuilder(lambda: None).of_model(cls)
    except Exception:  # noqa: BLE001 - the class may have any type that only the decoder can read
        return None
    return SecretFields.of(root)
