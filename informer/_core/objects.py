"""`KubeObject`: a Kubernetes object that is stored as the server's JSON bytes and decoded on demand.

If every object of a large list were decoded into dicts, Python's cyclic garbage collector would take four fifths of
the total time. The collector does not track bytes.
"""

import re
from collections.abc import ItemsView, Iterator, KeysView, Mapping, ValuesView
from typing import TYPE_CHECKING, Any, Self

from msgspec import Struct
from msgspec.structs import force_setattr

from informer._codec import metadata, raw_json
from informer._codec.json_equality import canonical_json
from informer._codec.metadata import ObjectMeta, OwnerReference
from informer._core.arguments import plain_string

__all__ = ["KubeObject", "ObjectMeta", "OwnerReference", "content_digest", "describe_value", "make_key", "same_content"]


# Attribute names that users know from other clients, mapped to the equivalent that the AttributeError suggests.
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
    """An immutable Kubernetes object, stored as JSON bytes together with the fields that identify it.

    Read it like a dict: `obj["spec"]`, `"spec" in obj`, `dict(obj)`. Each read decodes a new copy, so changing the
    result affects neither the cache nor other readers. Two objects are equal if their bytes are equal.

    Attributes:
        raw: The JSON as the server sent it, except that `managed_fields=False` removes `metadata.managedFields`. Items
            in a list of a built-in kind have no `kind` and `apiVersion` (kubernetes#3030); use the `Resource` for
            those.
        name: The object's `metadata.name`.
        namespace: The object's `metadata.namespace`, or an empty string if the object is cluster-scoped.
        uid: The object's `metadata.uid`.
        resource_version: The object's `metadata.resourceVersion`. Treat it as an opaque string.
    """

    raw: bytes
    name: str
    namespace: str = ""
    uid: str = ""
    resource_version: str = ""
    _metadata: ObjectMeta | None = None

    @classmethod
    def parse(cls, raw: bytes) -> Self:
        """Create an object from its JSON, for example in a test or a custom source.

        Args:
            raw: The JSON of one object, encoded as UTF-8.

        Raises:
            ValueError: The bytes are not JSON, or the object has no usable name.
        """
        head = metadata.read_head(raw)
        if head is None and not (raw_json.text_problem(raw) or raw_json.json_problem(raw)):
            head = metadata.read_head_tolerant(raw)  # tolerates malformed metadata, such as `labels: null`
        if head is None or not head.name:
            size = len(raw)
            del raw  # the bytes may be a Secret, and some loggers print a traceback's local variables
            raise ValueError(f"no Kubernetes object with a name in {size} bytes")
        return cls(raw, head.name, head.namespace, head.uid, head.resource_version)

    @property
    def key(self) -> str:
        """The cache key, as in client-go: `namespace/name`, or `name` for a cluster-scoped object."""
        return f"{self.namespace}/{self.name}" if self.namespace else self.name

    @property
    def metadata(self) -> ObjectMeta:
        """The object's name, labels, annotations, owner references, finalizers and timestamps.

        The metadata is decoded at the first access, in time proportional to the object's size, and is then cached.
        """
        if self._metadata is None:
            force_setattr(self, "_metadata", metadata.set_identity(metadata.read_metadata(self.raw), self))
        assert self._metadata is not None
        return self._metadata

    def to_dict(self) -> dict[str, Any]:
        """Decode the whole object into a new dict, which the caller may change without affecting other readers.

        Raises:
            ValueError: The bytes are not a valid JSON object.
        """
        value = raw_json.decode_json(self.raw)
        if not isinstance(value, dict):
            raise ValueError(f"{self.key} is no JSON object")  # noqa: TRY004 - a fault of the bytes, not of a type
        return value

    def __getitem__(self, field: str) -> Any:
        """Decode and return a new copy of one top-level field, without decoding the other fields.

        Raises:
            KeyError: The object has no such field.
            ValueError: The bytes are not valid JSON.
        """
        return raw_json.decode_member(self.raw, field)

    def get(self, field: str, default: Any = None) -> Any:
        """Return a new copy of the top-level field `field`, or `default` if the object has no such field."""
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

    def __bool__(self) -> bool:  # otherwise `if obj:` would call `__len__`, which scans the JSON
        return True

    def keys(self) -> KeysView[str]:
        """Return the names of the top-level fields."""
        return self.to_dict().keys()

    def values(self) -> ValuesView[Any]:
        """Return newly decoded copies of the top-level fields."""
        return self.to_dict().values()

    def items(self) -> ItemsView[str, Any]:
        """Return the names of the top-level fields, each with a newly decoded copy of its value."""
        return self.to_dict().items()

    if not TYPE_CHECKING:  # A type checker that saw `__getattr__` would stop reporting misspelled attributes.

        def __getattr__(self, name: str) -> Any:
            if name in _ELSEWHERE:
                raise AttributeError(f"a KubeObject has no attribute {name!r}; read {_ELSEWHERE[name]}")
            raise AttributeError(
                f"a KubeObject has no attribute {name!r}; a member of the object is read as obj[{name!r}]."
                " To get instances of your own class instead, pass model= to factory.informer() or wait_for()"
            )

    def __eq__(self, other: object) -> bool:
        return self.raw == other.raw if isinstance(other, KubeObject) else NotImplemented

    def __ne__(self, other: object) -> bool:  # a Struct does not derive `!=` from `__eq__`
        return not self == other

    def __hash__(self) -> int:
        return hash(self.raw)

    # The object is immutable, so copying returns the object itself. A pickle omits the lazily decoded metadata.

    def __copy__(self) -> Self:
        return self

    def __deepcopy__(self, _: object) -> Self:
        return self

    def __reduce__(self) -> tuple[type[Self], tuple[object, ...]]:
        return type(self), (self.raw, self.name, self.namespace, self.uid, self.resource_version)

    # Both representations omit the bytes, so that a Secret's data cannot reach a log through `repr` or through Rich.

    def __repr__(self) -> str:
        return f"KubeObject({self.key!r}, uid={self.uid!r}, resource_version={self.resource_version!r})"

    def __rich_repr__(self) -> list[tuple[str, Any]]:  # the Struct default would show every attribute
        return [("key", self.key), ("uid", self.uid), ("resource_version", self.resource_version)]

    # Without these hooks, Sentry and devtools would print every field of this Mapping, including a Secret's data.
    # Sentry does that for each local variable of a traceback.

    def __sentry_repr__(self) -> str:
        return repr(self)

    def __pretty__(self, fmt: object, **_: object) -> Iterator[str]:
        yield repr(self)


Mapping.register(KubeObject)  # registered, because a Struct cannot inherit from Mapping


def describe_value(value: object) -> str:
    """Describe a cached value for a log line without revealing its content.

    A value that a `decode` function made from a Secret could show the secret data in its repr, so only its type is
    named.
    """
    return repr(value) if value is None or isinstance(value, KubeObject) else f"<{type(value).__qualname__}>"


def make_key(namespace: str, name: str) -> str:
    """Return an object's cache key: `namespace/name`, or `name` for a cluster-scoped object."""
    if type(namespace) is not str or type(name) is not str:  # saves two calls on this hot path
        namespace, name = plain_string(namespace), plain_string(name)
    return f"{namespace}/{name}" if namespace else name


def is_recreated(uid: str, later_uid: str) -> bool:
    """Return whether two UIDs that were seen under the same key belong to different objects.

    An empty UID is no evidence of that, because a source may have no UIDs, and an invalid object's may be unreadable.
    """
    return bool(uid and later_uid) and uid != later_uid


_TYPE_MEMBERS = frozenset({"kind", "apiVersion"})
# The `kind` and `apiVersion` that a built-in object starts with in a watch event, but lacks in a list
# (kubernetes#3030).
_TYPE_META = re.compile(rb'\{"kind":"[^"]*","apiVersion":"[^"]*",')


def same_content(one: bytes, other: bytes) -> bool:
    """Return whether two JSON documents are the same object state, whether each came from a list or from a watch.

    Field order, whitespace and escapes are ignored, because a gateway may rewrite them. `1`, `1.0` and `true` count
    as different values. The cost is linear in the size, and about 100 times higher if the documents have to be
    decoded.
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
        first, second = map(canonical_json, trees)
    except ValueError, RecursionError:
        return False
    return first == second


def content_digest(raw: bytes) -> int:
    """Return a nonzero hash of an object's JSON that is the same whether the object came from a list or from a watch.

    The hash is valid only within this process.
    """
    prefix = _TYPE_META.match(raw)
    return hash(raw[prefix.end() :] if prefix else raw[1:]) or 1
