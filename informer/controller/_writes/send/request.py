"""`Request`: the parts of an HTTP request that differ between kinds of write."""

import re
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from informer._codec.json_equality import canonical_json

# With the usual content type, the Kubernetes clients would serialize the body themselves, and would write an emoji as
# a pair of JSON escapes that the server's YAML parser rejects. The charset suffix makes them pass our bytes through.
_APPLY = "application/apply-patch+yaml; charset=utf-8"
_MERGE_PATCH = "application/merge-patch+json"
_JSON_PATCH = "application/json-patch+json"
# The server parses an apply as YAML. It takes U+0085, U+2028 and U+2029 for line breaks, even inside quotes, and rejects
# the rest of these characters. JSON needs no escape for any of them.
_NEEDS_YAML_ESCAPE = re.compile(r"[\x7f-\x9f\u2028\u2029\ufffe\uffff]")


class Request(NamedTuple):
    """One write request, without the resource and key that determine its path.

    Attributes:
        verb: The `verb` label under which `informer_writes_total` counts the request.
        method: The HTTP method. A POST goes to the collection, and any other method to the object.
        body: JSON data, which the client serializes. Bytes are passed through only with a content type that
            the client does not serialize itself, such as the one that `Request.apply` uses.
        content_type: The content type of the body.
        subresource: The subresource, such as `status`. Empty for the object itself.
        query: Query parameters. `fieldManager` defaults to the name of the `Manager`.
        fields: The fields that a patch or an apply writes, in the shape of the object.
    """

    verb: str
    method: str
    body: Mapping[str, Any] | Sequence[Mapping[str, Any]] | bytes
    content_type: str = "application/json"
    subresource: str = ""
    query: Mapping[str, str] = {}
    fields: Mapping[str, Any] = {}

    @property
    def is_merge_patch(self) -> bool:
        """Whether the body is a JSON merge patch."""
        return self.content_type == _MERGE_PATCH

    @property
    def operations(self) -> Sequence[Mapping[str, Any]]:
        """The operations of a JSON Patch. Empty for any other request."""
        return self.body if isinstance(self.body, list) else ()

    @property
    def precondition(self) -> object:
        """The resourceVersion that the stored object must have, or None."""
        if self.content_type != _JSON_PATCH:
            return (self.fields.get("metadata") or {}).get("resourceVersion")
        versions = [one.get("value") for one in self.operations if one["path"] == "/metadata/resourceVersion"]
        return versions[-1] if versions else None

    def strict(self) -> Request:
        """Return a request that the server rejects if it would otherwise prune a field."""
        return self._replace(query={**self.query, "fieldValidation": "Strict"})

    @classmethod
    def merge_patch(cls, patch: Mapping[str, Any], subresource: str = "") -> Request:
        """Return the request for a JSON merge patch."""
        return cls(patch_verb(subresource), "PATCH", patch, _MERGE_PATCH, subresource, fields=patch)

    @classmethod
    def json_patch(cls, operations: list[Mapping[str, Any]], fields: Mapping[str, Any], subresource: str) -> Request:
        """Return the request for a JSON Patch that writes these fields."""
        return cls(patch_verb(subresource), "PATCH", operations, _JSON_PATCH, subresource, fields=fields)

    @classmethod
    def apply(cls, body: Mapping[str, Any], field_manager: str, *, force: bool) -> Request:
        """Return the request for a server-side apply."""
        query = {"fieldManager": field_manager, "force": "true" if force else "false"}
        return cls("apply", "PATCH", _yaml_safe_json(body), _APPLY, query=query, fields=body)


def patch_verb(subresource: str) -> str:
    """Return the `verb` label for a patch: `patch`, `patch_status` or `patch_scale`."""
    return f"patch_{subresource}" if subresource else "patch"


def _yaml_safe_json(body: Mapping[str, Any]) -> bytes:
    """Return JSON whose strings have the same values if it is parsed as YAML."""
    encoded = canonical_json(body)
    if encoded.isascii() and b"\x7f" not in encoded:
        return encoded
    return _NEEDS_YAML_ESCAPE.sub(lambda match: f"\\u{ord(match[0]):04x}", encoded.decode()).encode()
