"""`checks.schema`, which finds stored objects that violate the schema of their CRD.

The API server validates an object when it is written, never when it is read. If a schema becomes stricter, existing
objects therefore stay as they are until a write fails or a typed client cannot decode them.

1. `Compiler` turns the structural schema of each version into rules.
2. For each object, `prune_and_default` does what the API server does before it validates.
3. `violations` applies the rules, and `_problem` converts each violation to a `Problem`.
4. `without_secrets` hides the values that `_passwords` finds.

See "Specifying a structural schema" in the Kubernetes documentation.
"""

import json
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import date
from functools import reduce
from itertools import islice
from operator import getitem
from typing import Any, Literal, NamedTuple

from informer._codec import fields
from informer._codec.fields import Steps
from informer._core.invalid.problems import JSON_TYPES, MAX_PROBLEMS, JsonType, Path, Problem, are_plain, as_secret
from informer._core.invalid.secret_values import without_secrets
from informer._core.objects import KubeObject
from informer._core.redaction.constant_reasons import constant
from informer._core.structural_schema import EMBEDDED, INT_OR_STRING, OBJECT_MEMBERS, PRESERVE, Schema
from informer._core.work_budget import OverBudgetError
from informer.checks._work_limit import Work
lazy from informer.checks._pruning import Layout, prune_and_default
lazy from informer.checks._schema_rules import Compiler, Rules, Violation, require_shapes, violations

_MEMBERS = ("items", "additionalProperties")
_TOO_MUCH_WORK = constant("too large or complex for checks.schema; shorten its longest lists and strings")

# True for a password. Otherwise the fields that contain a password, with None for every item or value.
type _PasswordPlaces = Literal[True] | Mapping[str | None, _PasswordPlaces]


class _Version(NamedTuple):
    """The compiled schema of one version of a CRD."""

    # Without the quotes, NamedTuple would import these at once, although most programs have no such check.
    layout: "Layout"  # noqa: UP037
    rules: "Rules"  # noqa: UP037
    passwords: _PasswordPlaces

    def problems(self, obj: dict[str, Any], stored_values: fields.Values) -> Iterator[Problem]:
        """Prune and default an object in place, and yield its problems.

        They are sorted and masked in batches. An informer reads only the first batch, but a caller that filters the
        problems needs them all. The batches grow, because each of them costs a search for passwords.

        Raises:
            OverBudgetError: The object is too much work.
        """
        work = Work()
        prune_and_default(obj, self.layout, work)
        found = violations(self.rules, obj, work)
        batch_size = MAX_PROBLEMS + 1
        while batch := [*islice(found, batch_size)]:
            batch.sort(key=lambda violation: [*map(str, violation.path)])
            problems = [_problem(violation, self.layout.schema, obj, stored_values) for violation in batch]
            yield from without_secrets(problems, _passwords(self.passwords, obj, ()))
            batch_size *= 2


class SchemaCheck:
    """A check that validates each object against the CRD's schema for the object's version.

    Create it with `checks.schema`, which describes the argument and the exceptions.

    It rejects a few values that Kubernetes 1.34 accepts:

    - An `int32` that is out of range, such as a large AS number.
    - A value whose validity depends on an `unjudged` constraint inside `oneOf` or `not`.
    - A number that the server accepts only because it converts it, such as 0 for `minimum: 0.5`, or 97 for `enum: [a]`.
    - An empty list in place of a string with a `format`.
    - An empty or unknown field in the `metadata` of an embedded resource, if it violates the schema. The server drops it.
    - An object that exceeds a limit on work, which takes one or two seconds to reach. An example is 500,000 empty items
      that each get four defaults, or are compared with the branches of a `oneOf`. The work is counted, so the verdict
      does not depend on the machine.

    Attributes:
        versions: The names of the CRD's versions, with the storage version first.
        unjudged: Descriptions of the constraints that this check does not evaluate: CEL rules, and patterns and
            formats that it does not support, such as a huge pattern or one with a Unicode class. An object without
            problems may still violate them.
    """

    def __init__(self, crd: Mapping[str, Any]) -> None:
        self._name, schemas = _read(as_stored(crd))
        self._schemas = {version: _prepared(schema) for version, schema in schemas.items()}
        self.versions: Sequence[str] = tuple(schemas)
        self._compiled: dict[str, _Version] = {}
        unjudged: list[str] = []
        for version, schema in self._schemas.items():
            compiler = Compiler()
            rules = compiler.rules(schema)
            # Like an embedded resource, the object keeps `apiVersion`, `kind` and `metadata` without declaring them.
            self._compiled[version] = _Version(Layout({**schema, EMBEDDED: True}), rules, _password_places([schema]))
            unjudged += [f"{version}: {text}" for text in compiler.unjudged]
        self.unjudged: Sequence[str] = tuple(unjudged)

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
        in `unjudged` are not checked. If the CRD lacks the object's version, that is the only problem reported. A value
        passes if the server may have stored it: `5` under `multipleOf: 0.01`, because it may have been sent as `5.0`, and a
        `format: mac` without separators, which Kubernetes 1.36 accepts.
        """
        value = obj.to_dict()
        version = self._version_of(value)
        if version not in self._compiled:
            known = ", ".join(self._schemas)
            reason = f"the CRD {self._name} has no such version"
            yield Problem(
                ("apiVersion",), json.dumps(value["apiVersion"]), reason, f"one of {known}", expected_types=("string",)
            )
            return
        try:
            yield from self._compiled[version].problems(value, fields.Values(obj.raw))
        except OverBudgetError:
            yield Problem((), "", _TOO_MUCH_WORK, no_command="use kubectl edit")

    def _version_of(self, value: Mapping[str, Any]) -> str:
        return str(value.get("apiVersion", "")).rpartition("/")[2] or self.versions[0]


def without_passwords(check: SchemaCheck, problems: Sequence[Problem], obj: KubeObject) -> list[Problem]:
    """Return what a model or another check has found in an object, without the values that have `format: password`."""
    if not any(version.passwords for version in check._compiled.values()):
        return [*problems]
    try:
        value = obj.to_dict()
        version = check._compiled.get(check._version_of(value))
        return without_secrets(problems, _passwords(version.passwords, value, ()) if version else ())
    except ValueError, RecursionError:
        return [as_secret(problem) if problem.value else problem for problem in problems]


def _password_places(schemas: Iterable[Schema]) -> _PasswordPlaces:
    """Return where one of the schemas of a value has `format: password`."""
    below: defaultdict[str | None, list[Schema]] = defaultdict(list)
    for part in (part for schema in schemas for part in _combined(schema)):
        if part.get("format") == "password":
            return True
        for name, member in part.get("properties", {}).items():
            below[name].append(member)
        for word in _MEMBERS:
            if isinstance(part.get(word), Mapping):
                below[None].append(part[word])
    return {step: places for step, inner in below.items() if (places := _password_places(inner))}


def _passwords(places: _PasswordPlaces, value: Any, path: Path) -> Iterator[tuple[Path, Any]]:
    """Yield the path and value of each password in a value."""
    if places is True:
        yield path, value
    elif isinstance(value, dict | list):
        for step, inner in value.items() if isinstance(value, dict) else enumerate(value):
            if isinstance(step, str) and step in places:
                yield from _passwords(places[step], inner, (*path, step))
            if None in places:
                yield from _passwords(places[None], inner, (*path, step))
    elif None in places:  # a single password stands in place of a list or a map of them
        yield from _passwords(places[None], value, path)


def _combined(schema: Schema) -> Iterator[Schema]:
    """Yield a schema, and the schemas that it combines for the same value."""
    yield schema
    for word in ("allOf", "anyOf", "oneOf"):
        for part in schema.get(word, ()):
            yield from _combined(part)


def _problem(violation: Violation, root: Schema, obj: dict[str, Any], stored_values: fields.Values) -> Problem:
    field_schema = schema_at(root, violation.path)
    return Problem(
        violation.path,
        "" if violation.is_missing else _json_at(violation.path, obj, stored_values),
        violation.reason,
        violation.expected,
        expected_is_constant=True,
        expected_types=violation.types or types_of(field_schema),
        expected_is_plain="enum" in field_schema and are_plain(one for one in field_schema["enum"] if one is not None),
    )


def _json_at(path: Path, obj: Any, stored_values: fields.Values) -> str:
    value = reduce(getitem, path, obj)
    if isinstance(value, dict | list) and (stored := stored_values.at(path)):
        return stored.decode()  # The fix command tests for the stored value, before pruning and defaulting.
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


def _prepared(schema: Mapping[str, Any]) -> dict[str, Any]:
    """Return the root schema without `apiVersion`, `kind` and `metadata`, which are not checked."""
    require_shapes(schema, "")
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
