"""JSON as the API server reads and writes it: which member comes first, what is escaped, and how numbers look."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any, Final

# These occur inside strings only, so they can be replaced in the whole text. Go's encoder escapes them for the sake of HTML.
_ESCAPED: Final = ((b"<", rb"\u003c"), (b">", rb"\u003e"), (b"&", rb"\u0026"))
_LINE_ENDS: Final = (("\u2028".encode(), rb"\u2028"), ("\u2029".encode(), rb"\u2029"))

# The order of members in Go's ObjectMeta.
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
    """Compact JSON, or indented by two spaces; `sort` puts the members of every object in alphabetical order."""
    style: dict[str, Any] = {"indent": 2} if pretty else {"separators": (",", ":")}
    try:
        data = json.dumps(value, ensure_ascii=False, sort_keys=sort, **style).encode()
    except UnicodeEncodeError:  # a lone surrogate can only be written escaped
        return json.dumps(value, sort_keys=sort, **style).encode()
    for plain, escaped in _ESCAPED if data.isascii() else (*_ESCAPED, *_LINE_ENDS):
        data = data.replace(plain, escaped)
    return data


def decode(data: bytes) -> Any:
    """The value of a JSON text; raises ValueError. Numbers lose a fraction of zero, as on their way through the server."""
    return json.loads(data, parse_float=_number)


def copy(value: Any) -> Any:
    """A deep copy of a JSON value, as if it had been sent to the server."""
    return decode(json.dumps(value).encode())


def encode_custom(api_version: str, kind: str, obj: Mapping[str, Any]) -> bytes:
    """A custom resource: all members in alphabetical order."""
    return encode({**obj, "apiVersion": api_version, "kind": kind}, sort=True)


def encode_built_in(obj: Mapping[str, Any]) -> bytes:
    """An object of a built-in kind without `kind` and `apiVersion`, as it stands in a LIST.

    The members have the order of the Go type as far as all kinds share it. Those of a spec or status, which are not known
    here, stay in the order in which they came.
    """
    metadata = obj["metadata"]
    ordered = {name: metadata[name] for name in METADATA_MEMBERS if name in metadata}
    body = {"metadata": _sort_maps(ordered | metadata), **{name: obj[name] for name in obj if name not in _NOT_CONTENT}}
    return encode(_sort_maps(body))


def encode_metadata(obj: bytes) -> bytes:
    """The metadata of an object alone, as a `PartialObjectMetadata`; bytes that are not a JSON object stay as they are."""
    try:
        metadata = json.loads(obj)["metadata"]
    except (ValueError, TypeError, KeyError):
        return obj
    head = encode({"kind": "PartialObjectMetadata", "apiVersion": "meta.k8s.io/v1"})
    return head[:-1] + b"," + encode_built_in({"metadata": metadata})[1:]


_NOT_CONTENT: Final = ("kind", "apiVersion", "metadata")


def without_empty_maps(members: Mapping[str, Any]) -> dict[str, Any]:
    """The members that Go writes: a kind's own maps, like `data`, are left out when they are empty."""
    return {name: value for name, value in members.items() if value or name not in _MAPS}


def _sort_maps(members: dict[str, Any]) -> dict[str, Any]:
    return {
        name: dict(sorted(value.items())) if name in _MAPS and isinstance(value, dict) else value
        for name, value in without_empty_maps(members).items()
    }


def _number(text: str) -> float:
    value = float(text)
    return int(value) if value.is_integer() and abs(value) < 1e21 else value
