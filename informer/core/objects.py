"""`KubeObject`: a Kubernetes object as the immutable bytes that the server sent, decoded on demand.

If every object of a large list were decoded, Python's cyclic garbage collector would take four fifths of the time. It
ignores bytes.
"""

from __future__ import annotations

import re
from collections.abc import ItemsView, Iterator, KeysView, Mapping, ValuesView
from typing import TYPE_CHECKING, Any, Self

from msgspec import Struct
from msgspec.structs import force_setattr

from informer.codec import metadata, raw_json
from informer.codec.metadata import ObjectMeta, OwnerReference

__all__ = ["KubeObject", "ObjectMeta", "OwnerReference", "content_digest", "describe_value", "make_key", "same_content"]


# Attributes that other clients have, and what to write instead.
_ELSEWHERE = {
    spelling: f"obj.metadata.{name}"
    for name, camel in zip(ObjectMeta.__struct_fields__, ObjectMeta.__struct_encode_fields__, strict=True)
    for spelling in (name, camel)
} | {
    "meta": "obj.metadata (labels, annotations, finalizers, …); name, namespace and uid are on the object itself",
    "body": "obj.to_dict()",
    "terminating": "obj.metadata.deletion_timestamp, which is None unless it is being deleted",
    "api_version": "obj['apiVersion']",
    "resourceVersion": "obj.resource_version",
}


class KubeObject(Struct, gc=False, frozen=True, eq=False):
    """An object in a cache: its JSON bytes and what identifies it. Equal when the bytes are equal.

    It reads like a dict: `obj["spec"]`, `"spec" in obj`, `dict(obj)`. Each read decodes anew, so that no reader sees
    the changes of another.

    Attributes:
        raw: the JSON text as the server sent it. Built-in kinds carry no `kind` and `apiVersion` inside a LIST
            (kubernetes#3030); the resource knows them.
        name: `metadata.name`.
        namespace: `metadata.namespace`, empty when cluster-scoped.
        uid: `metadata.uid`.
        resource_version: `metadata.resourceVersion`, opaque.
    """

    raw: bytes
    name: str
    namespace: str = ""
    uid: str = ""
    resource_version: str = ""
    _metadata: ObjectMeta | None = None

    @classmethod
    def parse(cls, raw: bytes) -> Self:
        """Make an object from its JSON text, as a test or a tool needs it.

        Raises:
            ValueError: the text is not JSON, or has no usable name.
        """
        head = metadata.read_head(raw)
        if head is None and not (raw_json.text_problem(raw) or raw_json.json_problem(raw)):
            head = metadata.read_head_tolerant(raw)  # as an informer reads it, such as with `labels: null`
        if head is None or not head.name:
            size = len(raw)
            del raw  # it may be a Secret's, and some loggers print the local variables of a traceback
            raise ValueError(f"no Kubernetes object with a name in {size} bytes")
        return cls(raw, head.name, head.namespace, head.uid, head.resource_version)

    @property
    def key(self) -> str:
        """`namespace/name`, or `name` when cluster-scoped, as in client-go."""
        return f"{self.namespace}/{self.name}" if self.namespace else self.name

    @property
    def metadata(self) -> ObjectMeta:
        """Labels, annotations, owner references, finalizers and dates; decoded at first use, O(size), and kept."""
        if self._metadata is None:
            force_setattr(self, "_metadata", metadata.read_metadata(self.raw))
        assert self._metadata is not None
        return self._metadata

    def to_dict(self) -> dict[str, Any]:
        """The whole object as a new dict at each call, so that no reader sees the changes of another.

        Raises:
            ValueError: the bytes are not valid JSON.
        """
        value = raw_json.decode_json(self.raw)
        if not isinstance(value, dict):
            raise ValueError(f"{self.key} is no JSON object")  # noqa: TRY004 - a fault of the bytes, not of a type
        return value

    def __getitem__(self, field: str) -> Any:
        """One top-level member, decoded anew at each call; the others are skipped.

        Raises:
            KeyError: the object has no such member.
            ValueError: the bytes are not valid JSON.
        """
        return raw_json.decode_member(self.raw, field)

    def get(self, field: str, default: Any = None) -> Any:
        """As `obj[field]`, with a default where the member is absent."""
        try:
            return self[field]
        except KeyError:
            return default

    def __iter__(self) -> Iterator[str]:
        return iter(raw_json.member_names(self.raw))

    def __len__(self) -> int:
        return len(raw_json.member_names(self.raw))

    def __contains__(self, field: object) -> bool:
        return field in raw_json.member_names(self.raw)

    def __bool__(self) -> bool:  # else `if obj:` would count the members
        return True

    def keys(self) -> KeysView[str]:
        """The names of the top-level members."""
        return self.to_dict().keys()

    def values(self) -> ValuesView[Any]:
        """The top-level members, decoded anew."""
        return self.to_dict().values()

    def items(self) -> ItemsView[str, Any]:
        """The top-level members with their names, decoded anew."""
        return self.to_dict().items()

    if not TYPE_CHECKING:  # a type checker refuses such an attribute by itself, and would then no longer

        def __getattr__(self, name: str) -> Any:
            raise AttributeError(
                f"a KubeObject has no attribute {name!r}; read {_ELSEWHERE[name]}"
                if name in _ELSEWHERE
                else f"a KubeObject has no attribute {name!r}; a member of the object is read as obj[{name!r}]"
            )

    def __eq__(self, other: object) -> bool:
        return self.raw == other.raw if isinstance(other, KubeObject) else NotImplemented

    def __ne__(self, other: object) -> bool:  # a Struct does not derive `!=` from `__eq__`
        return not self == other

    def __hash__(self) -> int:
        return hash(self.raw)

    # It is immutable, so a copy is the object itself. A pickle leaves out what is decoded on demand.

    def __copy__(self) -> Self:
        return self

    def __deepcopy__(self, _: object) -> Self:
        return self

    def __reduce__(self) -> tuple[type[Self], tuple[object, ...]]:
        return type(self), (self.raw, self.name, self.namespace, self.uid, self.resource_version)

    # Without the bytes: a Secret must not reach a log by its repr, nor by Rich, which prints the fields of a Struct.

    def __repr__(self) -> str:
        return f"KubeObject({self.key!r}, uid={self.uid!r}, resource_version={self.resource_version!r})"

    def __rich_repr__(self) -> list[tuple[str, Any]]:  # a Struct's own would show every attribute
        return [("key", self.key), ("uid", self.uid), ("resource_version", self.resource_version)]

    # Sentry and devtools would write out every member of a Mapping, Sentry for each local variable of a traceback.

    def __sentry_repr__(self) -> str:
        return repr(self)

    def __pretty__(self, fmt: object, **_: object) -> Iterator[str]:
        yield repr(self)


Mapping.register(KubeObject)  # a Struct cannot inherit from it


def describe_value(value: object) -> str:
    """Return a text for logs that names a cached value and never shows what is in it.

    The repr of what `decode` has made of a Secret would show all of it, so of such a value only the type is named.
    """
    return repr(value) if value is None or isinstance(value, KubeObject) else f"<{type(value).__qualname__}>"


def make_key(namespace: str, name: str) -> str:
    """The key under which caches know an object: `namespace/name`, or `name` when cluster-scoped."""
    return f"{namespace}/{name}" if namespace else name


_TYPE_MEMBERS = frozenset({"kind", "apiVersion"})
# The beginning of a built-in object in a watch event, which an item of a LIST does not have (kubernetes#3030).
_TYPE_META = re.compile(rb'\{"kind":"[^"]*","apiVersion":"[^"]*",')


def same_content(one: bytes, other: bytes) -> bool:
    """True when both are the same object, by LIST or by WATCH, however its JSON is written: a gateway may change the
    order of members, spaces and escapes. `1`, `1.0` and `true` differ. O(size), and 100 times dearer when the bytes
    differ.
    """
    if one == other:
        return True
    long, short = (one, other) if len(one) > len(other) else (other, one)
    prefix = _TYPE_META.match(long)
    if prefix is not None and len(long) - prefix.end() == len(short) - 1 and long.endswith(short[1:]):
        return True
    try:
        trees = [raw_json.decode_json(raw) for raw in (one, other)]
        if any(_TYPE_MEMBERS.isdisjoint(tree) for tree in trees):
            trees = [{name: value for name, value in tree.items() if name not in _TYPE_MEMBERS} for tree in trees]
        first, second = (raw_json.encode_sorted(tree) for tree in trees)
    except (ValueError, RecursionError):
        return False
    return first == second


def content_digest(raw: bytes) -> int:
    """A hash of an object's text that is the same for a LIST and a WATCH, never 0, and good for this process only."""
    prefix = _TYPE_META.match(raw)
    return hash(raw[prefix.end() :] if prefix else raw[1:]) or 1
