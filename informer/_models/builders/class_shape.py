"""The shape of a JSON object that becomes an instance of a class. pydantic classes are in `pydantic/models.py` instead.

1. Split the object, and find the key of each attribute (`KeyMatcher.match`).
2. Read each value with the attribute's shape. Null counts as absent, as in Go (`_read_arguments`).
3. Call the constructor, which runs the class's own validators.
4. If the constructor raises, find the field that caused it, so that the problem has a path (`_find_culprit`), and the
   declared limit that its value violates (`_violated_limit`).
"""

from collections.abc import Callable, Mapping, Sequence
from functools import cached_property, partial
from typing import Any

import attrs
from attrs import define
from msgspec import Raw

from informer._core.invalid.problems import MAX_PROBLEMS, JsonType, Path, Problem
from informer._core.redaction.constant_reasons import is_declared_safe
from informer._models import work
from informer._models.builders.keys import Field, KeyMatcher, by_folded_name
from informer._models.pydantic.errors import ErrorDetails, first_error, limit_of_argument
from informer._models.pydantic.schemas import is_dataclass as is_pydantic_dataclass
from informer._models.reasons import decode_errors, limits
from informer._models.reasons.expected import MISSING, LazyProblem, object_problem
from informer._models.reasons.spelling import fold, missed_key, missing_field
from informer._models.shapes.base import NULL, FastPaths, Plain, Shape, split_object, without_null
from informer._models.shapes.fast_path import FastField, FastPath, can_be_struct_key, generate_builder, struct_type
from informer._models.shapes.tags import Outline, Tag


@define(eq=False)
class ClassShape(Shape):
    """A JSON object that becomes an instance of a class.

    Attributes:
        construct: Creates the instance from keyword arguments.
        fields: The attributes. They are added after the shape is created, because they may refer to this shape.
        matcher: Finds each attribute's JSON key, accepts other spellings, and warns of typos. It is None for a class of
            a Kubernetes client, whose keys come from the API's schema and are always right.
    """

    construct: Callable[..., Any]
    fields: list[Field]
    matcher: KeyMatcher | None

    def may_accept(self, _json_type: JsonType) -> bool:
        return False

    def read(self, raw: bytes, path: Path, problems: list[LazyProblem]) -> Any:
        found = self._decode(split_object, raw, path, problems)
        if found is None:
            return None
        keys = self.matcher.match(found) if self.matcher else self._declared_keys
        undeclared = max(len(found) - len(keys), 0)
        work.spend(40 + 15 * len(found) + 25 * undeclared + len(self.fields) // 4)

        problems_before = len(problems)
        arguments = self._read_arguments(found, keys, path, problems)
        if self.matcher:
            for field, key in self.matcher.missed_keys(found, keys):
                own_key = keys.get(field, field.attribute.key)
                problems.append(
                    partial(missed_key, self.matcher.class_name, field.attribute.name, own_key, (*path, key))
                )
        if len(problems) > problems_before:
            return None

        try:
            return self.construct(**arguments)
        except MemoryError, RecursionError:
            raise  # these are no verdict of a validator, and the caller reports them differently
        except Exception as error:  # noqa: BLE001 - a validator of the class may raise anything
            problems.append(partial(self._rejection, error, arguments, raw, path, keys))
            return None

    def _rejection(
        self, error: Exception, arguments: Mapping[str, Any], raw: bytes, path: Path, keys: Mapping[Field, str]
    ) -> Problem:
        """Return the problem for an exception from the constructor."""
        details = first_error(error)  # a pydantic dataclass wraps what its validators raise
        reason = decode_errors.pydantic_message(details) if details else ""
        if not reason or not is_declared_safe(reason):
            reason = decode_errors.describe_rejection(error)
        culprit = self._find_culprit(error, details, arguments)
        if culprit is None:
            return object_problem(raw, path, reason)
        key = keys.get(culprit, culprit.attribute.key)
        path = (*path, key)
        value = bytes(split_object(raw).get(key, b""))
        if value in {b"", NULL}:
            return culprit.shape.expected.problem(value, path, reason)
        limit = self._violated_limit(culprit, arguments[culprit.argument], details, path)
        return culprit.shape.expected.rule_problem(value, path, reason, limit)

    def _violated_limit(self, field: Field, argument: object, details: ErrorDetails, path: Path) -> limits.Limit | None:
        """Return a limit that the constructor enforces for an attribute, and that its argument violates."""
        cls: Any = self.construct
        if is_pydantic_dataclass(cls) and details.get("loc"):
            return limit_of_argument(cls, details)
        if isinstance(cls, type) and attrs.has(cls):
            return limits.of_attrs(attrs.fields_dict(cls)[field.attribute.name], argument, path)
        return None

    @cached_property
    def _declared_keys(self) -> Mapping[Field, str]:
        return {field: field.attribute.key for field in self.fields}

    def spelled_like(self, key: str) -> Sequence[Field]:
        """Return the attributes whose key or argument differs from `key` only in case and word separators."""
        return self._by_folded_name.get(fold(key), ())

    @cached_property
    def _by_folded_name(self) -> Mapping[str, Sequence[Field]]:
        return by_folded_name(self.fields)

    def key_of(self, field: Field, found: Mapping[str, Raw]) -> str | None:
        """Return the key under which an object has an attribute, or None."""
        if self.matcher:
            return self.matcher.key_of(field, found)
        return field.attribute.key if field.attribute.key in found else None

    def outline(self) -> Outline:
        def find(field: Field, found: Mapping[str, Raw]) -> bytes | None:
            key = self.key_of(field, found)
            return None if key is None else bytes(found[key])

        keys = {field: fold(field.attribute.key) for field in self.fields}
        return Outline(
            frozenset(keys.values()),
            frozenset(key for field, key in keys.items() if field.must_be_present),
            [
                Tag(key, field.shape.literals, partial(find, field), isinstance(without_null(field.shape), Plain))
                for field, key in keys.items()
                if field.shape.literals
            ],
        )

    def _read_arguments(
        self, found: Mapping[str, Raw], keys: Mapping[Field, str], path: Path, problems: list[LazyProblem]
    ) -> dict[str, Any]:
        """Return the constructor's arguments. An absent or null field is left out, so that it gets its default."""
        arguments: dict[str, Any] = dict.fromkeys(self._none_by_default)
        for field in self.fields:
            if field not in keys or keys[field] not in found:
                if field.must_be_present:
                    problems.append(partial(_absent_field, field, found, keys, path))
                continue
            if len(problems) > MAX_PROBLEMS:
                return arguments
            key = keys[field]
            raw = bytes(found[key])
            if raw == NULL and field.must_be_present:
                raw = field.shape.empty or NULL  # Go writes an empty list or map as null
            if raw != NULL:
                arguments[field.argument] = field.shape.read(raw, (*path, key), problems)
            elif field.must_be_present:
                problems.append(field.shape.expected.lazy_problem(raw, (*path, key), MISSING))
        return arguments

    @cached_property
    def _none_by_default(self) -> list[str]:
        """Return the arguments that have no default but accept None. Like a Go pointer, such a field may be absent."""
        return [field.argument for field in self.fields if field.attribute.required and field.shape.nullable]

    def _find_culprit(self, error: Exception, details: ErrorDetails, arguments: Mapping[str, Any]) -> Field | None:
        """Return the field that made the constructor raise `error`, or None if no single field did."""
        passed = [field for field in self.fields if field.argument in arguments]
        if location := details.get("loc"):
            return next((field for field in passed if field.attribute.name == location[0]), None)
        for field in passed:
            if _own_validator_raises(field, arguments, error):
                return field
        # A validator of the whole class, such as `__post_init__`, names no field. Try each field's default instead.
        optional = [field for field in passed if not field.attribute.required]
        suspects = [field for field in optional if self._constructs_without(field, arguments)]
        return suspects[0] if len(suspects) == 1 else None

    def _constructs_without(self, field: Field, arguments: Mapping[str, Any]) -> bool:
        try:
            self.construct(**{name: value for name, value in arguments.items() if name != field.argument})
        except Exception:  # noqa: BLE001 - a validator of the class may raise anything
            return False
        return True

    def fast_path(self, visited: FastPaths) -> FastPath:
        if self in visited:
            return visited[self]
        # While the fields are visited, a class that contains itself finds this entry, which leads to the slow path.
        visited[self] = super().fast_path(visited)
        if not all(can_be_struct_key(field.fast_key) for field in self.fields):
            return visited[self]

        fields = [_fast_field(field, visited, tracks_keys=self.matcher is not None) for field in self.fields]
        if self.matcher:
            struct = struct_type(fields, [*self.matcher.ignored_keys], forbid_unknown=True)
        else:
            struct = struct_type(fields, [], forbid_unknown=False)
        visited[self] = FastPath(struct, generate_builder(fields, self.construct, self._none_by_default))
        return visited[self]


def _absent_field(field: Field, found: Mapping[str, Raw], keys: Mapping[Field, str], path: Path) -> Problem:
    """Return the problem for a required field that an object lacks."""
    read = {*keys.values()}
    undeclared = (key for key in found if key not in read)
    # Use the spelling of other objects, because the API server would prune a fix under any other key.
    return missing_field(field.shape.expected, (*path, field.fast_key), undeclared, was_seen=bool(field.seen_keys))


def _own_validator_raises(field: Field, arguments: Mapping[str, Any], error: Exception) -> bool:
    """Return whether the converter or validator of this one attribute raises the same error. Only attrs has those."""
    if field.attribute.validate is None:
        return False
    try:
        field.attribute.validate(arguments)
    except Exception as again:  # noqa: BLE001 - a validator may raise anything
        return decode_errors.describe(again) == decode_errors.describe(error)
    return False


def _fast_field(field: Field, visited: FastPaths, *, tracks_keys: bool) -> FastField:
    on_present = None
    if tracks_keys and field.fast_key not in field.seen_keys:
        # An object with the expected key never reaches the matcher, so the fast path has to record that key.
        on_present = partial(field.seen_keys.add, field.fast_key)
    value = without_null(field.shape).fast_path(visited)  # the generated code handles null itself
    return FastField(field.fast_key, field.argument, value, field.must_be_present, on_present)
