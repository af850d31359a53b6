"""`checks.schema`, which finds stored objects that violate the schema of their CRD.

The API server validates an object when it is written, never when it is read. If a schema becomes stricter, existing
objects therefore stay as they are until a write fails or a typed client cannot decode them.

1. `Translation` converts the structural schema to JSON Schema.
2. `validator` extends the `jsonschema` library with Kubernetes' keywords, `nullable` and `x-kubernetes-*`.
3. For each object, `prune_and_default` does what the API server does before it validates.
4. `_problem` converts each validation error to a `Problem`.

See "Specifying a structural schema" in the Kubernetes documentation.
"""

from __future__ import annotations

import json
import math
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from datetime import date
from functools import partial
from typing import TYPE_CHECKING, Any

from attrs import define, field

from informer._codec import fields, raw_json
from informer._codec.fields import Steps
from informer._core.constant_reasons import constant
from informer._core.objects import KubeObject
from informer._core.problems import JSON_TYPES, JsonType, Path, Problem, are_plain, as_secret
from informer._core.secret_values import without_secrets
from informer._core.structural_schema import EMBEDDED, OBJECT_MEMBERS, PRESERVE, Schema
from informer.checks import _openapi_formats as openapi_formats
from informer.checks._pruning import prune_and_default

if TYPE_CHECKING:
    from informer.checks._patterns import Pattern

INT_OR_STRING = "x-kubernetes-int-or-string"
LIST_TYPE = "x-kubernetes-list-type"
_RULES = "x-kubernetes-validations"
_MEMBERS = ("items", "additionalProperties")
_DROPPED_IF_EMPTY = ("anyOf", "enum", "oneOf", "type")
# The keywords that need no translation. `$ref` and `uniqueItems` are absent because the API server rejects them in a
# CRD. `Translation._note` removes a `pattern` or `format` again if it is unsupported.
_PLAIN = (
    *("enum", "exclusiveMaximum", "exclusiveMinimum", "format", "maximum", "maxItems", "maxLength", "maxProperties"),
    *("minimum", "minItems", "minLength", "minProperties", "multipleOf", "nullable", "pattern", "required", "type"),
    *(INT_OR_STRING, EMBEDDED, LIST_TYPE, "x-kubernetes-list-map-keys"),
)
_SHAPES: Mapping[str, tuple[Any, str]] = {
    "properties": (Mapping, "an object"),
    **dict.fromkeys(("allOf", "anyOf", "enum", "oneOf", "required", _RULES), (list | tuple, "a list")),
    **dict.fromkeys(("format", "pattern", "type"), (str, "a string")),
    **{word: (int | float, "a number") for word in _PLAIN if word.startswith(("min", "max", "multiple"))},
}


def _one_of(values: list[Any]) -> str:
    if not values:
        return "no value"
    return f"one of {', '.join(json.dumps(one) for one in values[:10])}{', …' * (len(values) > 10)}"


_EXPECTED: Mapping[str, Callable[[Any], str]] = {
    "enum": _one_of,
    "maxItems": lambda value: f"at most {value} items",
    "maxLength": lambda value: f"at most {value} characters",
    "maxProperties": lambda value: f"at most {value} members",
    "maximum": lambda value: f"a number up to {value}",
    "minItems": lambda value: f"at least {value} items",
    "minLength": lambda value: f"at least {value} characters",
    "minProperties": lambda value: f"at least {value} members",
    "minimum": lambda value: f"a number from {value}",
    "multipleOf": lambda value: f"a multiple of {value}",
    "pattern": lambda value: f"a match of {value}",
    "format": lambda value: f"the format {value}",
    "type": str,
    INT_OR_STRING: lambda _: "integer or string",
}
_REASONS = {
    "additionalProperties": constant("has members that are not allowed"),
    "maxItems": constant("too many items"),
    "maxLength": constant("too long"),
    "maxProperties": constant("too many members"),
    "maximum": constant("too large"),
    "minItems": constant("too few items"),
    "minLength": constant("too short"),
    "minProperties": constant("too few members"),
    "minimum": constant("too small"),
    "multipleOf": constant("not a multiple"),
    "allOf": constant("does not fit all schemas of allOf"),
    "anyOf": constant("fits no schema of anyOf"),
    "oneOf": constant("does not fit exactly one schema of oneOf"),
    "not": constant("fits the schema of not"),
}


class SchemaCheck:
    """A check that validates each object against the CRD's schema for the object's version.

    Create it with `checks.schema`, which describes the argument and the exceptions.

    It rejects a few values that Kubernetes 1.34 accepts:

    - An `int32` that is out of range, such as a large AS number.
    - A value whose validity depends on an `unjudged` constraint inside `oneOf` or `not`.
    - A number that the server accepts only because it converts it, such as 0 for `minimum: 0.5`, or 97 for `enum: [a]`.
    - An empty list in place of a string with a `format`.
    - An empty or unknown field in the `metadata` of an embedded resource, if it violates the schema. The server drops it.

    Attributes:
        versions: The names of the CRD's versions, with the storage version first.
        unjudged: Descriptions of the constraints that this check does not evaluate: CEL rules, and patterns and
            formats that it does not support. An object without problems may still violate them.
    """

    def __init__(self, crd: Mapping[str, Any]) -> None:
        translation = Translation()
        self._name, schemas = _read(as_stored(crd))
        self._schemas = {version: _prepared(schema) for version, schema in schemas.items()}
        self.versions: Sequence[str] = tuple(schemas)
        self._validators: dict[str, Any] = {}
        for version, schema in self._schemas.items():
            before = len(translation.unjudged)
            self._validators[version] = validator(translation(schema))
            translation.unjudged[before:] = [f"{version}: {text}" for text in translation.unjudged[before:]]
        self.unjudged: Sequence[str] = tuple(translation.unjudged)

    def __repr__(self) -> str:
        return f"checks.schema({self._name}: {', '.join(self._schemas)})"

    def __eq__(self, other: object) -> bool:
        """Compare the schemas, because a factory shares an informer only between callers whose checks are equal."""
        if type(self) is not SchemaCheck or type(other) is not SchemaCheck:
            return NotImplemented  # a subclass may have state of its own
        return (self._name, self.versions, self._schemas) == (other._name, other.versions, other._schemas)

    def __hash__(self) -> int:
        return hash(self._name)

    def __call__(self, obj: KubeObject, /) -> Iterable[Problem]:
        """Yield the schema violations that the API server would report if the object and its status were written now.

        The object's `apiVersion`, `kind` and `metadata`, Kubernetes' own rules for embedded metadata, and the constraints
        in `unjudged` are not checked. If the CRD lacks the object's version, that is the only problem reported.
        """
        value = obj.to_dict()
        version = self._version_of(value)
        schema = self._schemas.get(version)
        if schema is None:
            known = ", ".join(self._schemas)
            reason = f"the CRD {self._name} has no such version"
            yield Problem(
                ("apiVersion",), json.dumps(value["apiVersion"]), reason, f"one of {known}", expected_types=("string",)
            )
            return
        # These fields are never pruned, and keywords at the root, such as `minProperties`, count them.
        kept = {name: value.pop(name) for name in OBJECT_MEMBERS if name in value}
        prune_and_default(value, schema)
        value |= kept
        stored_values = fields.Values(obj.raw)
        errors = self._validators[version].iter_errors(value)
        ordered = sorted(errors, key=lambda error: [str(part) for part in error.absolute_path])
        if ordered:
            problems = [_problem(error, schema, stored_values) for error in ordered]
            yield from without_secrets(problems, _passwords([schema], value, ()))

    def _version_of(self, value: Mapping[str, Any]) -> str:
        return str(value.get("apiVersion", "")).rpartition("/")[2] or self.versions[0]


def without_passwords(check: SchemaCheck, problems: Sequence[Problem], obj: KubeObject) -> list[Problem]:
    """Return what a model or another check has found in an object, without the values that have `format: password`."""
    try:
        value = obj.to_dict()
        return without_secrets(problems, _passwords([check._schemas.get(check._version_of(value), {})], value, ()))
    except ValueError, RecursionError:
        return [as_secret(problem) if problem.value else problem for problem in problems]


def _passwords(schemas: Iterable[Schema], value: Any, path: Path) -> Iterator[tuple[Path, Any]]:
    """Yield the path and value of each field that has `format: password` in one of its schemas."""
    parts = [part for schema in schemas for part in _combined(schema)]
    if any(part.get("format") == "password" for part in parts):
        yield path, value
    elif isinstance(value, dict | list):
        for step, inner in value.items() if isinstance(value, dict) else enumerate(value):
            if below := [found for part in parts if (found := schema_at(part, (step,)))]:
                yield from _passwords(below, inner, (*path, step))
    elif members := [one for part in parts for word in _MEMBERS if isinstance(one := part.get(word), Mapping)]:
        yield from _passwords(members, value, path)  # a single password stands in place of a list or a map of them


def _combined(schema: Schema) -> Iterator[Schema]:
    """Yield a schema, and the schemas that it combines for the same value."""
    yield schema
    for word in ("allOf", "anyOf", "oneOf"):
        for part in schema.get(word, ()):
            yield from _combined(part)


def _problem(error: Any, root: Schema, stored_values: fields.Values) -> Problem:
    word, path = str(error.validator), tuple(error.absolute_path)
    value = "" if error.instance is None and word in {"required", EMBEDDED} else _json(error.instance)
    if value.startswith(("{", "[")) and (stored := stored_values.at(path)):
        # Report the stored value, before pruning and defaulting, because the fix command tests for it.
        value = _json(raw_json.decode_json(stored))
    expected = _EXPECTED.get(word)
    named = word == EMBEDDED and path[-1] != "metadata"
    field_schema = schema_at(root, path)
    return Problem(
        path,
        value,
        _REASONS.get(word) or error.message,
        "" if expected is None else expected(error.validator_value),
        expected_is_constant=True,
        expected_types=("string",) if named else types_of(field_schema),
        expected_is_plain="enum" in field_schema and are_plain(one for one in field_schema["enum"] if one is not None),
    )


def _json(value: object) -> str:
    return json.dumps(value, separators=(",", ":"))


def version_schema(crd: Mapping[str, Any], version: str) -> Schema:
    """Return the schema of one version of a CRD. It is empty if the CRD lacks that version or is malformed."""
    try:
        return _read(crd)[1].get(version, {})
    except ValueError:
        return {}


def open_places(schema: Schema, path: Steps = ()) -> Iterator[Steps]:
    """Yield the field paths at which a schema accepts any string or preserves unknown fields."""
    if schema.get(PRESERVE) or ("string" in types_of(schema) and not {"enum", "format", "pattern"} & schema.keys()):
        yield path
    for name, part in schema.get("properties", {}).items():
        if path or name not in OBJECT_MEMBERS:
            yield from open_places(part, (*path, name))
    for word in _MEMBERS:
        if isinstance(schema.get(word), Mapping):
            yield from open_places(schema[word], (*path, None))


def schema_at(schema: Schema, path: Iterable[str | int]) -> Schema:
    """Return the part of a structural schema that describes a field path, or an empty mapping if it is undeclared."""
    for part in path:
        others = schema.get("items" if isinstance(part, int) else "additionalProperties")
        found = schema.get("properties", {}).get(part, others)
        schema = found if isinstance(found, Mapping) else {}
    return schema


def types_of(schema: Schema) -> tuple[JsonType, ...]:
    """Return the JSON types that a field's schema allows, or an empty tuple if it declares none."""
    if schema.get(INT_OR_STRING):
        return ("integer", "string")
    return (schema["type"],) if schema.get("type") in JSON_TYPES else ()


def _require_shapes(schema: Schema, where: str) -> None:
    """Reject a schema keyword whose value has the wrong type. Otherwise valid objects would be reported as invalid."""
    for word, (types, expected) in _SHAPES.items():
        if word in schema and not isinstance(schema[word], types):
            raise ValueError(f"the keyword {word!r} of the schema at {where or 'its root'} must be {expected}")


def _prepared(schema: Mapping[str, Any]) -> dict[str, Any]:
    """Return the root schema without `apiVersion`, `kind` and `metadata`, which are not checked."""
    _require_shapes(schema, "")
    properties = {name: part for name, part in (schema.get("properties") or {}).items() if name not in OBJECT_MEMBERS}
    required = [name for name in schema.get("required") or () if name not in OBJECT_MEMBERS]
    return {**schema, "properties": properties, "required": required}


def as_stored(value: Any, *, data: bool = False, names: bool = False) -> Any:
    """Normalize a CRD from a file as the API server would: drop null keywords, and turn PyYAML's dates into strings.

    Args:
        value: The CRD, or a part of it.
        data: Whether the part is inside `default` or `enum`, where null is a real value.
        names: Whether the part's keys are field names instead of keywords.
    """
    if isinstance(value, Mapping):
        return {
            key: as_stored(
                part, data=data or (key in {"default", "enum"} and not names), names=key == "properties" and not names
            )
            for key, part in value.items()
            if part is not None or data or names
        }
    if isinstance(value, list):
        return [as_stored(item, data=data) for item in value]
    return value.isoformat().replace("+00:00", "Z") if isinstance(value, date) else value


def _read(crd: Mapping[str, Any]) -> tuple[str, dict[str, Mapping[str, Any]]]:
    """Return the name of a CRD and its schemas by version, with the storage version first."""
    if not isinstance(crd, Mapping) or crd.get("kind", "CustomResourceDefinition") != "CustomResourceDefinition":
        kind = crd.get("kind") if isinstance(crd, Mapping) else type(crd).__name__
        raise ValueError(f"expected a CustomResourceDefinition, got {kind!s:.100}")
    name = str(_member(crd, "metadata", "name") or "without a name")
    versions = _member(crd, "spec", "versions")
    if not isinstance(versions, list) or not versions:
        raise ValueError(
            f"CustomResourceDefinition {name} has no spec.versions; pass it in its apiextensions.k8s.io/v1 form"
        )
    schemas: dict[str, Mapping[str, Any]] = {}
    for version in sorted(versions, key=lambda version: not _member(version, "storage")):
        schema = _member(version, "schema", "openAPIV3Schema")
        if not isinstance(schema, Mapping):
            text = f"version {_member(version, 'name')} of CustomResourceDefinition {name} has no openAPIV3Schema"
            raise ValueError(text)  # noqa: TRY004 - a fault of the document, not of an argument
        schemas[str(version.get("name"))] = schema
    return name, schemas


def _member(value: Any, *path: str) -> Any:
    for name in path:
        value = value.get(name) if isinstance(value, Mapping) else None
    return value


@define
class Translation:
    """Converts structural schemas to JSON Schema, and records the constraints that it has to leave out.

    Attributes:
        unjudged: A description of each constraint that was left out.
    """

    unjudged: list[str] = field(factory=list)

    def __call__(self, schema: Any, where: str = "") -> dict[str, Any]:
        """Return the JSON Schema for the schema of the field at path `where`.

        Raises:
            ValueError: The schema is malformed. The message gives the path.
        """
        if not isinstance(schema, Mapping):
            text = f"the schema at {where or 'its root'} must be a mapping, not {type(schema).__name__}"
            raise ValueError(text)  # noqa: TRY004 - a fault of the document, not of an argument
        _require_shapes(schema, where)
        # The server drops these when it stores the CRD. In JSON Schema, an empty `enum` or `anyOf` rejects every value.
        schema = {word: value for word, value in schema.items() if word not in _DROPPED_IF_EMPTY or value}
        made: dict[str, Any] = {word: schema[word] for word in _PLAIN if word in schema}
        if schema.get(INT_OR_STRING):
            made.pop("type", None)
        if "enum" in made:  # the server rejects null even if it is listed
            made["enum"] = [one for one in made["enum"] if one is not None]
        self._note(schema, made, where)
        if "properties" in schema:
            parts = schema["properties"].items()
            made["properties"] = {name: self(part, f"{where}.{name}".strip(".")) for name, part in parts}
        for word in ("items", "not"):
            if word in schema:
                made[word] = self(schema[word], f"{where}[*]" if word == "items" else where)
        if isinstance(schema.get("additionalProperties"), Mapping):
            made["additionalProperties"] = self(schema["additionalProperties"], f"{where}[*]")
        elif schema.get("additionalProperties") is False:
            made["additionalProperties"] = False
        for word in ("allOf", "anyOf", "oneOf"):
            if word in schema:
                made[word] = [self(part, where) for part in schema[word]]
        return made

    def _note(self, schema: Schema, made: dict[str, Any], where: str) -> None:
        rules = len(schema.get(_RULES, ()))
        if rules:
            self.unjudged.append(f"{where or 'the root'}: {rules} CEL rule{'s' * (rules > 1)} ({_RULES})")
        if "pattern" in made:
            try:
                _compiled(made["pattern"])
            except ValueError as error:
                self.unjudged.append(f"{where}: pattern {made.pop('pattern')!r}: {error}")
        if "format" in made and made["format"] in openapi_formats.UNJUDGED:
            self.unjudged.append(f"{where}: format {made.pop('format')!r}")


def validator(schema: Schema) -> Any:
    """Return a `jsonschema` validator for a translated schema.

    Raises:
        ImportError: `jsonschema` is not installed.
    """
    try:
        import jsonschema  # noqa: PLC0415 - it is an extra; `import_module` would hide it from PyInstaller
    except ImportError as error:
        raise ImportError(
            "checks.schema needs the library jsonschema: pip install 'kube-informer[schema]'", name="jsonschema"
        ) from error
    invalid = jsonschema.exceptions.ValidationError
    plain = jsonschema.Draft4Validator.VALIDATORS
    extended = jsonschema.validators.extend(
        jsonschema.Draft4Validator,
        {word: partial(_unless_null, plain[word]) for word in ("allOf", "anyOf", "not", "oneOf")}
        | {
            "enum": partial(_enum, invalid),
            "format": partial(_format, invalid),
            "multipleOf": partial(_multiple_of, invalid),
            "pattern": partial(_pattern, invalid),
            "required": partial(_required, invalid),
            "type": partial(_type, invalid),
            EMBEDDED: partial(_embedded, invalid),
            INT_OR_STRING: partial(_int_or_string, invalid),
            LIST_TYPE: partial(_list_type, invalid),
        },
    )
    return extended(schema)


# The following functions implement schema keywords. jsonschema calls them with the validator, the keyword's value, the
# instance and the schema. A first argument `invalid` is jsonschema's ValidationError class.


def _type(invalid: Any, _: Any, wanted: str, value: Any, schema: Schema) -> Iterator[Any]:
    if value is None and schema.get("nullable"):
        return
    if not _is_a(wanted, value):
        yield invalid(f"{json_type(value)}, not {_article(wanted)}")


def _int_or_string(invalid: Any, _: Any, wanted: bool, value: Any, schema: Schema) -> Iterator[Any]:
    nullable = value is None and schema.get("nullable")
    if wanted and not nullable and not _is_a("integer", value) and not isinstance(value, str):
        yield invalid(f"{json_type(value)}, neither an integer nor a string")


def _unless_null(
    plain: Callable[..., Iterator[Any]], known: Any, parts: Any, value: Any, schema: Schema
) -> Iterator[Any]:
    """Apply a keyword unless the value is null. The API server checks a null only against `type` and `enum`."""
    if value is not None:
        yield from plain(known, parts, value, schema)


def _multiple_of(invalid: Any, _: Any, factor: float, value: Any, _schema: Schema) -> Iterator[Any]:
    if isinstance(value, bool) or not isinstance(value, int | float):
        return
    # For an integer, the API server truncates the factor, so no integer is a multiple of 0.5.
    if isinstance(value, int):
        fits = factor >= 1 and value % int(factor) == 0
    else:  # Allow for rounding errors, so that 19.99 is a multiple of 0.01.
        fits = abs(math.remainder(value, factor)) <= 1e-9 * abs(value)
    if not fits:
        yield invalid("not a multiple")


def _enum(invalid: Any, _: Any, values: list[Any], value: Any, _schema: Schema) -> Iterator[Any]:
    if not any(_same(value, one) for one in values):
        yield invalid("not one of the allowed values")


def _required(invalid: Any, _: Any, names: list[str], value: Any, _schema: Schema) -> Iterator[Any]:
    if isinstance(value, Mapping):
        for name in names:
            if name not in value:
                yield invalid("required, and missing", path=(name,), instance=None)


def _compiled(pattern: str) -> Pattern:
    from informer.checks._patterns import compiled  # noqa: PLC0415 - it is slow to import, and few programs need it

    return compiled(pattern)


def _pattern(invalid: Any, _: Any, pattern: str, value: Any, _schema: Schema) -> Iterator[Any]:
    if isinstance(value, str) and not _compiled(pattern).is_in(value):
        yield invalid("does not match the pattern")


def _format(invalid: Any, _: Any, name: str, value: Any, schema: Schema) -> Iterator[Any]:
    if reason := openapi_formats.problem(name, value, schema.get("type", "")):
        yield invalid(reason)


def _list_type(invalid: Any, _: Any, kind: str, value: Any, schema: Schema) -> Iterator[Any]:
    if kind not in {"set", "map"} or not isinstance(value, list):
        return
    keys = schema.get("x-kubernetes-list-map-keys", ()) if kind == "map" else ()
    seen: set[str] = set()
    for number, item in enumerate(value):
        if kind == "map" and not isinstance(item, Mapping):
            continue  # The `items` keyword reports the wrong type.
        identity = repr(_ordered({key: item.get(key) for key in keys} if kind == "map" else item))
        if identity in seen:
            yield invalid(f"the same {'keys' if kind == 'map' else 'item'} twice", path=(number,), instance=item)
        seen.add(identity)


_KIND = re.compile(r"[A-Za-z]([-A-Za-z0-9]*[A-Za-z0-9])?")


def _embedded(invalid: Any, _: Any, wanted: bool, value: Any, _schema: Schema) -> Iterator[Any]:
    if not wanted or not isinstance(value, Mapping):
        return
    for name in ("apiVersion", "kind"):
        text = value.get(name)
        if text is None:
            yield invalid("required of an embedded resource, and missing", path=(name,), instance=None)
        elif not isinstance(text, str) or not text or (name == "kind" and not _KIND.fullmatch(text)):
            yield invalid("not usable for an embedded resource", path=(name,), instance=text)
    metadata = value.get("metadata")
    if metadata is not None and not isinstance(metadata, Mapping):
        yield invalid(f"{json_type(metadata)}, not an object", path=("metadata",), instance=metadata)


def json_type(value: object) -> str:
    """Return a value's JSON type as a phrase for messages, such as `a string` or `null`."""
    names = {str: "a string", bool: "a boolean", list: "a list", dict: "an object", type(None): "null"}
    if isinstance(value, int | float) and not isinstance(value, bool):
        return "an integer" if isinstance(value, int) else "a number"
    return names[type(value)]


def _article(wanted: str) -> str:
    return {"array": "a list", "integer": "an integer", "object": "an object"}.get(wanted, f"a {wanted}")


def _is_a(wanted: str, value: object) -> bool:
    if isinstance(value, bool) or value is None:
        return wanted == "boolean" and value is not None
    match wanted:
        case "string":
            return isinstance(value, str)
        case "array":
            return isinstance(value, list)
        case "object":
            return isinstance(value, Mapping)
        case "number":
            return isinstance(value, int | float)
        case "integer":  # The API server has 64-bit integers, and accepts 1.0 as 1.
            return isinstance(value, int | float) and value == int(value) and -(1 << 63) <= value < 1 << 63
    return False


def _same(one: object, other: object) -> bool:
    return repr(_ordered(one)) == repr(_ordered(other))


def _ordered(value: Any) -> Any:
    """Normalize a value so that equal JSON has an equal `repr`. Keys are sorted, 1.0 becomes 1, and True stays True."""
    if isinstance(value, Mapping):
        return sorted((name, _ordered(member)) for name, member in value.items())
    if isinstance(value, list):
        return [_ordered(item) for item in value], "list"
    return int(value) if isinstance(value, float) and value.is_integer() else value
