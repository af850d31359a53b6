"""Reads an object's metadata from its JSON, with a fast path for valid input and a fallback for malformed input."""

import re
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Self

import msgspec
from msgspec import Raw, Struct
from msgspec.structs import force_setattr, replace

from informer._codec import brackets
from informer._codec.raw_json import DECODE_ERRORS, MAX_DEPTH, loosely, text_of, texts_of

_ABSENT = Raw(b"")
_NO_LABELS: Mapping[str, str] = {}


class ReadOnlyDict(dict[str, str]):
    """A dict that rejects changes because all readers of a cached object share it. Its copies are ordinary dicts."""

    __slots__ = ()

    def _refuse(self, *_: object, **__: object) -> Any:
        raise TypeError(
            "these labels or annotations are read-only, because all readers of the cache share them;"
            " change a copy, such as dict(obj.metadata.labels)"
        )

    __setitem__ = __delitem__ = __ior__ = clear = pop = popitem = setdefault = update = _refuse

    def __reduce__(self) -> tuple[type[dict[str, str]], tuple[dict[str, str]]]:
        return dict, (dict(self),)


class OwnerReference(Struct, gc=False, frozen=True):
    """One entry of `metadata.ownerReferences`.

    Attributes:
        kind: The owner's kind.
        name: The owner's name.
        uid: The owner's UID.
        controller: Whether the owner is the object's managing controller.
    """

    kind: str = ""
    name: str = ""
    uid: str = ""
    controller: bool = False


class _Identity:
    """The attributes of `ObjectMeta` that identify the object. `set_identity` fills them in.

    They are plain slots rather than Struct fields, so they are neither compared nor serialized. Programs compare
    `obj.metadata` to filter updates, and copy it into bodies, where a resourceVersion would change with every write.
    """

    __slots__ = ("name", "namespace", "resource_version", "uid")

    name: str
    namespace: str
    resource_version: str
    uid: str


class ObjectMeta(_Identity, Struct, gc=False, frozen=True, rename="camel"):
    """The commonly used fields of an object's `metadata`. A field that is absent or null has its empty default.

    An instance is immutable, because all readers of the cached object share it. `==`, `repr` and serialization to JSON
    leave out `name`, `namespace`, `uid` and `resource_version`, so `old.metadata == new.metadata` is true after an
    update that changed only the status.

    PyYAML does not recognize the read-only dicts, so pass it a copy, such as `dict(obj.metadata.labels)`.

    Attributes:
        generation: The generation of the desired state, or 0 if the object has none.
        creation_timestamp: When the object was created, as an RFC 3339 string.
        deletion_timestamp: The deletion timestamp as an RFC 3339 string, or None unless the object is terminating.
        labels: The labels, as a read-only dict.
        annotations: The annotations, as a read-only dict.
        finalizers: The names of the finalizers.
        owner_references: The references to the object's owners.
        name: The object's name.
        namespace: The object's namespace, or an empty string if the object is cluster-scoped.
        uid: The object's UID.
        resource_version: The object's `resourceVersion`.
    """

    generation: int = 0
    creation_timestamp: str | None = None
    deletion_timestamp: str | None = None
    labels: Mapping[str, str] = {}
    annotations: Mapping[str, str] = {}
    finalizers: tuple[str, ...] = ()
    owner_references: tuple[OwnerReference, ...] = ()

    def __post_init__(self) -> None:
        force_setattr(self, "labels", ReadOnlyDict(self.labels))
        force_setattr(self, "annotations", ReadOnlyDict(self.annotations))

    def __copy__(self) -> Self:
        duplicate = replace(self)
        duplicate.__setstate__(self._identity())
        return duplicate

    def __reduce__(self) -> tuple[Any, ...]:
        return (*Struct.__reduce__(self), self._identity() or None)

    def _identity(self) -> dict[str, str]:
        """Return the identity that msgspec would not copy or pickle. In `Metadata`, these are ordinary fields."""
        slots = (name for name in _Identity.__slots__ if name not in self.__struct_fields__)
        return {name: getattr(self, name) for name in slots if hasattr(self, name)}

    def __setstate__(self, identity: Mapping[str, str]) -> None:
        for name, value in identity.items():
            force_setattr(self, name, value)

    def __rich_repr__(self) -> list[tuple[str, Any]]:
        shown = {name: getattr(self, name) for name in self.__struct_fields__}
        # Show only the annotations' keys, because kubectl's last-applied-configuration contains a Secret's data.
        return list((shown | {"annotations": [*self.annotations]}).items())

    def __repr__(self) -> str:
        return f"{type(self).__name__}({', '.join(f'{name}={value!r}' for name, value in self.__rich_repr__())})"

    if not TYPE_CHECKING:  # Hidden from type checkers, which would otherwise accept any attribute name.

        def __getattr__(self, name: str) -> Any:
            raise AttributeError(f"ObjectMeta has no attribute {name!r}; read {_elsewhere(name)}")


def set_identity(meta: ObjectMeta, owner: Any) -> ObjectMeta:
    """Copy the name, namespace, uid and version of `owner` into a newly created `meta`, and return `meta`."""
    for name in _Identity.__slots__:
        force_setattr(meta, name, getattr(owner, name))
    return meta


def _elsewhere(name: str) -> str:
    snake = "".join(f"_{letter.lower()}" if letter.isupper() else letter for letter in name)
    if snake in _Identity.__slots__:
        return f"obj.{snake}"
    if snake in ObjectMeta.__struct_fields__:
        return f"obj.metadata.{snake}"
    first, *others = name.split("_")
    return f"obj['metadata'][{first + ''.join(word.title() for word in others)!r}]"


class Head(Struct, gc=False):
    """The metadata that an informer reads from every object: its identity, version and labels.

    `managed_fields` is the undecoded JSON of `metadata.managedFields`, or empty if the object has none.
    """

    name: str = ""
    namespace: str = ""
    uid: str = ""
    resource_version: str = ""
    labels: Mapping[str, str] = {}
    managed_fields: Raw = _ABSENT


class _WireHeadMeta(Struct, gc=False, rename="camel"):
    name: str = ""
    namespace: str = ""
    uid: str = ""
    resource_version: str = ""
    labels: Raw = _ABSENT
    managed_fields: Raw = _ABSENT


class _WireHead(Struct, gc=False):
    metadata: _WireHeadMeta


class _WireMeta(Struct, gc=False):
    metadata: ObjectMeta


_labels = msgspec.json.Decoder(dict[str, str]).decode
_members = msgspec.json.Decoder(dict[str, Raw]).decode
_head = msgspec.json.Decoder(_WireHead).decode
_meta = msgspec.json.Decoder(_WireMeta).decode


def read_head(raw: bytes) -> Head | None:
    """Return the `Head` of an object, or None if the object is malformed and needs `read_head_tolerant`."""
    try:
        meta: _WireHeadMeta = _head(raw).metadata
        labels = _label_sets[bytes(meta.labels)] if meta.labels else _NO_LABELS
    except DECODE_ERRORS:
        return None
    # Derive an upper bound for the nesting of JSON objects from the size, because counting braces takes 9,000
    # instructions. Each level needs at least five bytes (`{"":}`). The deepest value is either inside or outside
    # managedFields, which itself starts two levels down.
    inside = len(meta.managed_fields)
    outside = len(raw) - inside
    if brackets.deeper_than(MAX_DEPTH, raw, 3 + (max(outside, inside)) // 5):
        return None
    return Head(meta.name, meta.namespace, meta.uid, meta.resource_version, labels, meta.managed_fields)


class _LabelSets(dict[bytes, Mapping[str, str]]):
    """Decodes labels. Equal JSON gives the same mapping, which saves memory because the pods of a workload share labels.

    A lookup raises one of the `DECODE_ERRORS` if the JSON is not a map of strings. The cache is limited in bytes,
    because an object can have any number of labels, and each change of one label makes a new set.
    """

    _LARGEST_SET_BYTES = 8 << 10
    _TOTAL_BYTES = 1 << 20
    _bytes = 0

    def __missing__(self, text: bytes) -> Mapping[str, str]:
        labels: Mapping[str, str] = _labels(text)
        if len(text) <= self._LARGEST_SET_BYTES:
            self._bytes += len(text)
            if self._bytes > self._TOTAL_BYTES:
                self.clear()
                self._bytes = len(text)
            self[text] = labels
        return labels


_label_sets = _LabelSets()


# Matches the UID in a watch event of a built-in kind. Its fields are in the order of the Go struct, so only a few
# string fields come before the UID.
_UID_EARLY = re.compile(
    rb'\{"type":"[A-Z]+","object":\{(?:"(?:kind|apiVersion)":"[^"\\]*",)*'
    rb'"metadata":\{(?:"(?:name|generateName|namespace|selfLink)":"[^"\\]*",)*"uid":"([^"\\]+)"'
)
# The fields of a custom resource are in alphabetical order, so its UID follows its resourceVersion.
_VERSION = b'"resourceVersion":"'
_UID_LATE = re.compile(rb'"resourceVersion":"[^"\\]*","uid":"([^"\\]+)"')


def read_uid_fast(data: bytes, start: int, end: int) -> str:
    """Return the object's UID from the watch event in `data[start:end]` without decoding, or "" if it is ambiguous.

    In a custom resource, the first `uid` may belong to an owner reference, so this takes the one after
    `resourceVersion`.
    """
    found = _UID_EARLY.match(data, start, end)
    if found is None:
        at = data.find(_VERSION, start, end)
        if at >= 0 and data.find(_VERSION, at + 1, end) < 0:
            found = _UID_LATE.match(data, at, end)
    return "" if found is None else found[1].decode("utf-8", "replace")


def read_head_tolerant(raw: bytes) -> Head:
    """Read as much as possible of a malformed object's `Head`. A field that cannot be read is empty.

    If the namespace is malformed, the name is dropped too, because the name alone could be another object's key.
    """
    meta = _loose_metadata(raw)
    name, namespace, uid, version = (
        text_of(meta.get(field)) for field in ("name", "namespace", "uid", "resourceVersion")
    )
    if not namespace and meta.get("namespace") not in (None, ""):
        name = ""
    return Head(name, namespace, uid, version, texts_of(meta.get("labels")))


# Matches an object in which only apiVersion and kind precede the metadata, as is true for nearly all kinds.
_METADATA_FIRST = re.compile(rb'\{(?:"(?:apiVersion|kind)":"[^"\\]*",)*"metadata":\{')


def without_managed_fields(raw: bytes, head: Head) -> bytes:
    """Return the object's JSON without `metadata.managedFields`, which often makes up a third of it."""
    # Search the bytes instead of parsing them. The search cannot match inside a string value, where the closing quote
    # would be escaped. The metadata comes first in the object, so the first match that is followed by
    # `head.managed_fields` is the right one.
    name = b'"managedFields":'
    start = raw.find(name) if head.managed_fields and _METADATA_FIRST.match(raw) else -1
    while start >= 0 and not raw.startswith(bytes(head.managed_fields), start + len(name)):
        start = raw.find(name, start + 1)
    if start < 0:
        return _without_managed_fields_slow(raw)
    end = start + len(name) + len(head.managed_fields)
    if raw.startswith(b",", end):
        return raw[:start] + raw[end + 1 :]
    return raw[: start - 1 if raw[start - 1] == ord(",") else start] + raw[end:]


def _without_managed_fields_slow(raw: bytes) -> bytes:
    """Remove `metadata.managedFields` by parsing and re-encoding, which works for any field order and whitespace."""
    try:
        members = _members(raw)
        meta = _members(members["metadata"])
    except (*DECODE_ERRORS, KeyError):
        return raw
    if meta.pop("managedFields", None) is None:
        return raw
    return msgspec.json.encode(members | {"metadata": Raw(msgspec.json.encode(meta))})


def read_metadata(raw: bytes) -> ObjectMeta:
    """Return an object's metadata. A field of the wrong type is treated as empty instead of raising an error."""
    try:
        meta: ObjectMeta = _meta(raw).metadata
    except DECODE_ERRORS:
        return _salvage_metadata(raw)
    return meta


def _salvage_metadata(raw: bytes) -> ObjectMeta:
    meta = _loose_metadata(raw)
    owners = meta.get("ownerReferences")
    finalizers = meta.get("finalizers")
    generation = meta.get("generation")
    return ObjectMeta(
        generation=generation if type(generation) is int else 0,
        creation_timestamp=text_of(meta.get("creationTimestamp")) or None,
        deletion_timestamp=text_of(meta.get("deletionTimestamp")) or None,
        labels=texts_of(meta.get("labels")),
        annotations=texts_of(meta.get("annotations")),
        finalizers=tuple(f for f in finalizers if isinstance(f, str)) if isinstance(finalizers, list) else (),
        owner_references=tuple(
            OwnerReference(
                text_of(o.get("kind")), text_of(o.get("name")), text_of(o.get("uid")), o.get("controller") is True
            )
            for o in (owners if isinstance(owners, list) else ())
            if isinstance(o, dict)
        ),
    )


def _loose_metadata(raw: bytes) -> dict[str, Any]:
    """Decode each field of `metadata` separately, so that a malformed annotation does not also lose the name."""
    try:
        meta = brackets.members(raw).get("metadata")
        return {} if meta is None else {name: loosely(value) for name, value in brackets.members(meta).items()}
    except brackets.ScanError:
        return {}
