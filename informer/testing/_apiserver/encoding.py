"""JSON encoding that matches the API server's in key order, escaping and number format."""

import json
from collections.abc import Mapping
from typing import Any, Final

# Go's encoder escapes these characters to make JSON safe inside HTML. They can only occur inside strings, so replacing
# them in the whole encoded document is safe.
_ESCAPED: Final = ((b"<", rb"\u003c"), (b">", rb"\u003e"), (b"&", rb"\u0026"))
_LINE_ENDS: Final = (("\u2028".encode(), rb"\u2028"), ("\u2029".encode(), rb"\u2029"))

# The order of the fields in Go's ObjectMeta struct.
METADATA_MEMBERS: Final = (
    "name",
    "generateName",
    "namespace",
    "selfLink",
    "uid",
    "resourceVersion",
    "generation",
    "creationTimestamp",
    "deletionTimestamp",
    "deletionGracePeriodSeconds",
    "labels",
    "annotations",
    "ownerReferences",
    "finalizers",
    "managedFields",
)
_MAPS: Final = frozenset({"labels", "annotations", "data", "binaryData", "stringData"})


def encode(value: Any, *, sort: bool = False, pretty: bool = False) -> bytes:
    """Encode a value as JSON. `sort` orders all keys alphabetically, and `pretty` indents the output."""
    style: dict[str, Any] = {"indent": 2} if pretty else {"separators": (",", ":")}
    try:
        data = json.dumps(value, ensure_ascii=False, sort_keys=sort, **style).encode()
    except UnicodeEncodeError:  # a lone surrogate can only be written escaped
        return json.dumps(value, sort_keys=sort, **style).encode()
    for plain, escaped in _ESCAPED if data.isascii() else (*_ESCAPED, *_LINE_ENDS):
        data = data.replace(plain, escaped)
    return data


def decode(data: bytes) -> Any:
    """Decode JSON, or raise ValueError. As on the real server, a number such as 1.0 becomes the integer 1."""
    return json.loads(data, parse_float=_number)


def copy(value: Any) -> Any:
    """Deep-copy a JSON value, normalizing its numbers as `decode` does."""
    return decode(json.dumps(value).encode())


def encode_custom(api_version: str, kind: str, obj: Mapping[str, Any]) -> bytes:
    """Encode a custom resource. The real server sorts all its keys alphabetically."""
    return encode({**obj, "apiVersion": api_version, "kind": kind}, sort=True)


def encode_built_in(obj: Mapping[str, Any]) -> bytes:
    """Encode a built-in object as a LIST item, that is, without `kind` and `apiVersion`.

    The metadata fields follow the order of the Go struct. The fake does not know each kind's own struct, so the
    fields of `spec` and `status` keep the order in which the client sent them.
    """
    metadata = obj["metadata"]
    ordered = {name: metadata[name] for name in METADATA_MEMBERS if name in metadata}
    body = {"metadata": _sort_maps(ordered | metadata), **{name: obj[name] for name in obj if name not in _NOT_CONTENT}}
    return encode(_sort_maps(body))


def encode_metadata(obj: bytes) -> bytes:
    """Convert an encoded object to a `PartialObjectMetadata`. Bytes without metadata are returned unchanged."""
    try:
        metadata = json.loads(obj)["metadata"]
    except ValueError, TypeError, KeyError:
        return obj
    head = encode({"kind": "PartialObjectMetadata", "apiVersion": "meta.k8s.io/v1"})
    return head[:-1] + b"," + encode_built_in({"metadata": metadata})[1:]


_NOT_CONTENT: Final = ("kind", "apiVersion", "metadata")


def without_empty_maps(members: Mapping[str, Any]) -> dict[str, Any]:
    """Drop map fields such as `labels` and `data` if they are empty, as Go's `omitempty` does."""
    return {name: value for name, value in members.items() if value or name not in _MAPS}


def _sort_maps(members: dict[str, Any]) -> dict[str, Any]:
    return {
        name: dict(sorted(value.items())) if name in _MAPS and isinstance(value, dict) else value
        for name, value in without_empty_maps(members).items()
    }


def _number(text: str) -> float:
    value = float(text)
    return int(value) if value.is_integer() and abs(value) < 1e21 else value
