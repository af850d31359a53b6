"""Which fields a kind has, as a structural schema.

A custom resource has the schema of its stored CRD. A built-in kind has the fields of its class in kubernetes-asyncio,
which is generated from the API server's OpenAPI document.
"""

from collections.abc import Mapping
from functools import cache
from typing import Any, Final, get_args, get_origin

from informer._core.resource import Resource, built_in_kind
from informer._core.structural_schema import ANYTHING, OBJECT_MEMBERS, Schema
from informer._models.introspection.classes import describe, is_generated
from informer.checks._crd_schema import version_schema
from informer.testing._apiserver.encoding import METADATA_MEMBERS
from informer.testing._apiserver.metadata_rules import OWNER_MEMBERS
lazy from informer._client.generated_package import client

_OWNERS: Final = {"items": {"properties": dict.fromkeys(OWNER_MEMBERS, ANYTHING)}}
_METADATA: Final = {"properties": dict.fromkeys(METADATA_MEMBERS, ANYTHING) | {"ownerReferences": _OWNERS}}
OBJECT_AND_METADATA_MEMBERS: Final[Mapping[str, Schema]] = {**OBJECT_MEMBERS, "metadata": _METADATA}
"""The fields that every object has, whatever its schema says about them."""

_IMITATED_RELEASE: Final = 34
"""The minor version of Kubernetes that the fake imitates, and the major version of the matching kubernetes-asyncio."""


def of_custom_resource(resource: Resource, crd: Mapping[str, Any]) -> Schema:
    """Return the schema that a CRD has for a resource's version. Without one, every field is allowed."""
    return version_schema(crd, resource.version) or ANYTHING


@cache
def of_built_in(resource: Resource) -> Schema:
    """Return the schema of a built-in kind. If kubernetes-asyncio does not describe it, every field is allowed."""
    if int(client.__version__.partition(".")[0]) < _IMITATED_RELEASE:
        return ANYTHING  # its classes lack the newer fields, so valid objects would be rejected
    name = resource.version.capitalize() + built_in_kind(resource)
    # The name starts with the group if two groups have that kind, as in `CoreV1Event` and `EventsV1Event`.
    group = (resource.group.partition(".")[0] or "core").capitalize()
    classes = client.models
    return _of_type(getattr(classes, group + name, None) or getattr(classes, name, None), {})


def _of_type(hint: Any, seen: dict[type, Schema]) -> Schema:
    """Convert a client's class, or the hint of one of its attributes. `seen` ends the recursion in a CRD's own schema."""
    if hint in seen:
        return seen[hint]
    if is_generated(hint):
        properties: dict[str, Schema] = {}
        seen[hint] = {"type": "object", "properties": properties}
        properties |= {one.key: _of_type(one.hint, seen) for one in describe(hint, {}).attributes}
        return seen[hint]
    origin, arguments = get_origin(hint), get_args(hint)
    if origin is list:
        return {"type": "array", "items": _of_type(arguments[0], seen)}
    if origin is dict:
        return {"type": "object", "additionalProperties": _of_type(arguments[1], seen)}
    if type(None) in arguments:
        return _of_type(arguments[0], seen)
    return ANYTHING
