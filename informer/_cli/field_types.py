"""Looks up the type of the field in `--check required:FIELD`, so that its fix command stores `VALUE=5` correctly.

The API server's OpenAPI document covers built-in kinds and CRDs alike, and every authenticated user may read it.
"""

import asyncio
from collections.abc import Mapping, Sequence
from typing import Any

from attrs import evolve

from informer._client.discovery import document
from informer._client.http.transport import Transport
from informer._codec.fields import Steps
from informer._core.errors import ApiError
from informer._core.resource import Resource
from informer.checks._by_name import CheckOption, for_a_string
from informer.checks._field_checks import FieldCheck, parsed

# The document only improves the fix commands, so a slow server must not hold up the report for long.
_WAIT_SECONDS = 5.0


async def with_field_types(api: Transport, resource: Resource, options: Sequence[CheckOption]) -> list[FieldCheck]:
    """Return the checks of the options, in which each `required` check knows the type of its field if possible."""
    schemas = await _schemas(api, resource) if any(one.kind == "required" for one in options) else {}
    return [
        _narrowed(one.check, _schema_at(schemas, resource, parsed(one.check).steps))
        if one.kind == "required"
        else one.check
        for one in options
    ]


def _narrowed(check: FieldCheck, schema: Mapping[str, Any]) -> FieldCheck:
    """Narrow a check to the types that the field's schema allows, if the schema says."""
    match schema:
        case {"x-kubernetes-int-or-string": True} | {"format": "int-or-string"}:
            return evolve(check, expected_types=("integer", "string"))
        case {"type": "string"}:
            return for_a_string(check)
        case {"type": "integer" | "number"}:
            return evolve(check, expected_types=("number",))
        case {"type": "boolean" | "array" | "object" as declared}:
            return evolve(check, expected_types=(declared,))
    return check


async def _schemas(api: Transport, resource: Resource) -> Mapping[str, Any]:
    """Return the schemas of the resource's API version by name. They are unavailable before Kubernetes 1.24."""
    group = f"apis/{resource.group}" if resource.group else "api"
    try:
        async with asyncio.timeout(_WAIT_SECONDS):
            found = await document(api, f"/openapi/v3/{group}/{resource.version}")
    except ApiError, TimeoutError:
        return {}
    return _member(_member(found, "components"), "schemas")


def _schema_at(schemas: Mapping[str, Any], resource: Resource, steps: Steps) -> Mapping[str, Any]:
    """Return the schema of a field of the resource, which is empty if the field is not declared."""
    kind = {"group": resource.group, "version": resource.version, "kind": resource.kind}
    schema: Mapping[str, Any] = {}
    for candidate in schemas.values():
        match candidate:
            case {"x-kubernetes-group-version-kind": [*kinds]} if kind in kinds:
                schema = candidate
    for step in steps:
        others = _member(schema, "additionalProperties")
        declared = _member(schema, "items") if step is None else _member(_member(schema, "properties"), step)
        schema = declared or others
        match schema:
            case {"$ref": str(reference)} | {"allOf": [{"$ref": str(reference)}]}:
                schema = _member(schemas, reference.rpartition("/")[2])
    return schema


def _member(schema: Mapping[str, Any], name: str) -> Mapping[str, Any]:
    found = schema.get(name)
    return found if isinstance(found, Mapping) else {}
