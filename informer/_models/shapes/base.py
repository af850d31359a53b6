"""Shapes: each one reads and validates the JSON value at one position of an object. `hints` builds them.

A shape has two ways to read:

- `read` is the slow path and defines what is valid. It splits the JSON one level at a time, lets msgspec check each
  scalar, and reports every invalid field with its path.
- `fast_path` describes how msgspec can decode the same value as part of one pass over the whole object. The module
  `fast_path` explains how that is used.

This module has the base class, scalars and collections. Unions are in `unions`, and classes in `class_shape`.
"""

from collections.abc import Callable, Iterator, Mapping
from datetime import datetime
from functools import partial
from typing import Annotated, Any, Literal, Optional, get_args, get_origin

import msgspec
from attrs import define, field
from msgspec import Raw

from informer._core.invalid.problems import MAX_PROBLEMS, JsonType, Path, Problem
from informer._models import work
from informer._models.reasons import limits
from informer._models.reasons.expected import Expected, LazyProblem
from informer._models.shapes.fast_path import RAW_NULL, FastPath
from informer._models.shapes.tags import Outline
from informer._models.values.leaves import LeafType

type FastPaths = dict["Shape", FastPath]
"""The fast paths of the classes visited so far. It ends the recursion for a class that contains itself."""

NULL = b"null"

split_object = msgspec.json.Decoder(dict[str, Raw]).decode
"""Split a JSON object into its keys and their undecoded values."""
split_array = msgspec.json.Decoder(list[Raw]).decode


@define(eq=False)
class Shape:
    """The reader for one position in an object.

    Attributes:
        expected: Describes the valid values, for error messages and fix commands.
    """

    expected: Expected

    @property
    def nullable(self) -> bool:
        """Whether null is a valid value, which is read as None."""
        return False

    @property
    def empty(self) -> bytes:
        """The JSON that replaces null in a required field: `[]` or `{}`, because Go writes nil slices and maps as null.

        It is empty for every other shape.
        """
        return b""

    @property
    def literals(self) -> tuple[object, ...]:
        """The values that the type lists in a `Literal`."""
        return ()

    def may_accept(self, _json_type: JsonType) -> bool:
        """Return False if no scalar of this type is valid, so that a union can skip the branch. An integer is a number."""
        return True

    def outline(self) -> Outline:
        """Return what tells this shape from the other branches of a union."""
        return Outline()

    def read(self, raw: bytes, path: Path, problems: list[LazyProblem]) -> Any:
        """Return the value of the JSON in `raw`, or append to `problems`, in which case the result is meaningless."""
        raise NotImplementedError

    def fast_path(self, _visited: FastPaths) -> FastPath:
        """Return how the fast path reads this value. By default msgspec leaves it undecoded, and `read` is called."""
        return FastPath(Raw, self._read_or_raise)

    def _read_or_raise(self, raw: Raw) -> Any:
        problems: list[LazyProblem] = []
        value = self.read(bytes(raw), (), problems)
        if problems:
            raise ValueError  # the slow path will find the problems again, with their full paths
        return value

    def _decode(self, decode: Callable[[bytes], Any], raw: bytes, path: Path, problems: list[LazyProblem]) -> Any:
        """Call a msgspec decoder. If it fails, append the problem and return None."""
        try:
            return decode(raw)
        except (msgspec.MsgspecError, UnicodeDecodeError) as error:
            problems.append(partial(self._decode_problem, raw, path, str(error)))
            return None

    def _decode_problem(self, raw: bytes, path: Path, reason: str) -> Problem:
        if limit := self._violated_meta(raw):
            return self.expected.rule_problem(raw, path, reason, limit)
        return self.expected.problem(raw, path, reason)

    def _violated_meta(self, _raw: bytes) -> limits.Limit | None:
        """Return the limit of a `msgspec.Meta` for which the shape's decoder rejects a value, if there is one."""
        return None


@define(eq=False)
class Plain(Shape):
    """A type that msgspec decodes as a whole, such as `int`, an enum or `tuple[int, str]`."""

    hint: Any
    decode: Callable[[bytes], Any]

    @property
    def literals(self) -> tuple[object, ...]:
        return get_args(self.hint) if get_origin(self.hint) is Literal else ()

    def may_accept(self, json_type: JsonType) -> bool:
        types = self.expected.types
        return not types or json_type in types or (json_type == "number" and "integer" in types)

    def read(self, raw: bytes, path: Path, problems: list[LazyProblem]) -> Any:
        return self._decode(self.decode, raw, path, problems)

    def _violated_meta(self, raw: bytes) -> limits.Limit | None:
        return limits.of_msgspec(self.hint, raw)

    def fast_path(self, visited: FastPaths) -> FastPath:
        if self.hint is Raw:
            # A Raw from the fast path would point into the whole object's bytes, and keep them in memory.
            return super().fast_path(visited)
        return FastPath(self.hint, None)


@define(eq=False)
class PlainWithTimes(Plain):
    """A fixed tuple or a `NamedTuple` with a `datetime` at any depth, for which msgspec would not require a time zone."""

    def read(self, raw: bytes, path: Path, problems: list[LazyProblem]) -> Any:
        value = super().read(raw, path, problems)
        if _has_naive_time(value):
            problems.append(self.expected.lazy_problem(raw, path, "a timestamp in it has no time zone"))
        return value

    def fast_path(self, visited: FastPaths) -> FastPath:
        return Shape.fast_path(self, visited)


def _has_naive_time(value: object) -> bool:
    match value:
        case datetime():
            return value.tzinfo is None
        case msgspec.Struct():
            return _has_naive_time(msgspec.structs.astuple(value))
        case Mapping():
            return _has_naive_time([*value.items()])
        case list() | tuple() | set() | frozenset():
            return any(map(_has_naive_time, value))
        case _:
            return False


@define(eq=False)
class Leaf(Shape):
    """A value of a declared leaf type, such as `Duration`. `hint` is that class, or `timedelta` if it stands for it."""

    hint: Any
    leaf: LeafType

    def may_accept(self, json_type: JsonType) -> bool:
        return json_type in self.leaf.json_types

    def read(self, raw: bytes, path: Path, problems: list[LazyProblem]) -> Any:
        value, reason = self.leaf.read(raw)
        if reason:
            problems.append(self.expected.lazy_problem(raw, path, reason))
        return value


@define(eq=False)
class Nullable(Shape):
    """`X | None`, where `inner` is the shape of X."""

    inner: Shape

    @property
    def nullable(self) -> bool:
        return True

    @property
    def literals(self) -> tuple[object, ...]:
        return self.inner.literals

    def read(self, raw: bytes, path: Path, problems: list[LazyProblem]) -> Any:
        return None if raw == NULL else self.inner.read(raw, path, problems)

    def fast_path(self, visited: FastPaths) -> FastPath:
        decoded_as, convert = self.inner.fast_path(visited)
        if decoded_as is Raw:
            return super().fast_path(visited)  # msgspec allows no union with Raw
        optional: Any = Optional[decoded_as]  # noqa: UP045 - built at run time
        if convert is None:
            return FastPath(optional, None)
        return FastPath(optional, lambda value: None if value is None else convert(value))


def without_null(shape: Shape) -> Shape:
    """Return the shape of X for `X | None`, and any other shape unchanged."""
    return shape.inner if isinstance(shape, Nullable) else shape


@define(eq=False)
class Collection(Shape):
    """A JSON array that becomes a list, set or variable-length tuple, or a JSON object that becomes a map.

    Attributes:
        item: The shape of the items, or of the map's values.
        container: The class of the result, such as `list`, `frozenset` or `dict`.
        key_type: The type as which msgspec decodes the keys of a map. None for an array.
        constraints: msgspec's constraints on the collection itself, such as a minimum length.
    """

    item: Shape
    container: Callable[[Any], Any]
    key_type: Any = None
    constraints: tuple[msgspec.Meta, ...] = ()
    _split: Callable[[bytes], Any] = field(init=False)

    def __attrs_post_init__(self) -> None:
        self._split = msgspec.json.Decoder(self._msgspec_type(Raw)).decode

    @property
    def _is_map(self) -> bool:
        return self.key_type is not None

    @property
    def empty(self) -> bytes:
        return b"{}" if self._is_map else b"[]"

    def may_accept(self, _json_type: JsonType) -> bool:
        return False

    def _msgspec_type(self, item: Any) -> Any:
        hint: Any = dict[self.key_type, item] if self._is_map else list[item]  # type: ignore[name-defined]
        return Annotated[(hint, *self.constraints)] if self.constraints else hint

    def read(self, raw: bytes, path: Path, problems: list[LazyProblem]) -> Any:
        problems_before = len(problems)
        parts = self._decode(self._split, raw, path, problems)
        if parts is None:
            return None
        work.spend(20 + 5 * len(parts))

        values = {}
        decode = self.item.decode if type(self.item) is Plain else None
        for key, step, part in self._entries(parts):
            if decode:  # a valid scalar needs no path, which halves the time for a long list
                try:
                    values[key] = decode(bytes(part))
                    continue
                except msgspec.MsgspecError, UnicodeDecodeError:
                    pass
            values[key] = self.item.read(bytes(part), (*path, step), problems)
            if len(problems) > MAX_PROBLEMS:
                break
        if len(problems) > problems_before:
            return None
        return self.container(values if self._is_map else values.values())

    def _violated_meta(self, raw: bytes) -> limits.Limit | None:
        return limits.of_msgspec(self._msgspec_type(Raw), raw)

    def _entries(self, parts: Any) -> Iterator[tuple[Any, str | int, Raw]]:
        """Yield the index or decoded key of each entry, its step in a field path, and its JSON."""
        if not self._is_map:
            for index, part in enumerate(parts):
                yield index, index, part
            return
        for key, part in parts.items():
            if part == RAW_NULL and not self.item.nullable:
                continue  # null counts as absent, in a map as in a class
            yield key, str(msgspec.to_builtins(key)), part

    def fast_path(self, visited: FastPaths) -> FastPath:
        item_type, convert_item = self.item.fast_path(visited)
        decoded_as = self._msgspec_type(item_type)
        container = self.container
        if convert_item is None:
            is_built_by_msgspec = container in {list, dict}
            return FastPath(decoded_as, None if is_built_by_msgspec else container)

        def convert_array(items: list[Any]) -> Any:
            return container(map(convert_item, items))

        def convert_map(items: dict[Any, Any]) -> Any:
            return container(zip(items, map(convert_item, items.values()), strict=True))

        return FastPath(decoded_as, convert_map if self._is_map else convert_array)


@define(eq=False)
class LeafKeyedMap(Shape):
    """A map whose keys are of a leaf type, such as `dict[Duration, int]`.

    It is read with string keys first, so that the path of an invalid value has the key exactly as the object has it.
    """

    with_string_keys: Collection
    leaf: LeafType

    @property
    def empty(self) -> bytes:
        return b"{}"

    def read(self, raw: bytes, path: Path, problems: list[LazyProblem]) -> Any:
        entries = self.with_string_keys.read(raw, path, problems)
        if entries is None:
            return None
        parsed = {}
        for key, value in entries.items():
            try:
                parsed[self.leaf.from_json_value(key)] = value
            except ValueError as error:
                problems.append(self.expected.lazy_problem(raw, path, f"the key {key!r} is invalid: {error}"))
                return None
        return self.with_string_keys.container(parsed)


@define(eq=False)
class Deferred(Shape):
    """The reference of a recursive type alias to itself. `target` is set once the shape of the alias is complete."""

    target: Shape | None = None

    @property
    def nullable(self) -> bool:
        return self.target is not None and self.target.nullable

    def read(self, raw: bytes, path: Path, problems: list[LazyProblem]) -> Any:
        assert self.target is not None
        return self.target.read(raw, path, problems)
