"""Converts the plain dicts of a `ListWatch` into items, so that one malformed dict does not affect the others.

`PlainObjects.to_item` has three outcomes:

- A dict without a usable name has no key, so it raises `UnidentifiableError`.
- A dict that has a key, but has no version or cannot be encoded as JSON, becomes `Withheld`. Skipping it would look
  like a deletion.
- Any other dict becomes an `Item` that holds a `KubeObject`.
"""

from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from typing import Any, TypeGuard

import msgspec
from attrs import define
from msgspec.structs import replace

from informer._core.invalid.problems import Problem
from informer._core.invalid.quarantined import QuarantinedObject
from informer._core.objects import KubeObject
from informer._core.resource import Resource
from informer._listerwatcher.protocol import NOT_IN_A_CLUSTER, Item, Withheld

_ENCODING_ERRORS = (TypeError, ValueError, OverflowError, RecursionError, msgspec.MsgspecError)
_IDENTITY_FIELDS = ("name", "namespace", "uid", "resourceVersion")


class UnidentifiableError(Exception):
    """An object has no usable key. The message gives the reason and quotes no value, so it is safe to log."""


def version_in(metadata: object) -> str:
    """Return the `resourceVersion` in a metadata dict as a string, or an empty string if there is none."""
    version = metadata.get("resourceVersion") if isinstance(metadata, Mapping) else None
    if _is_integer(version):  # a database revision
        return str(int(version))
    return version if isinstance(version, str) else ""


def _is_integer(value: object) -> TypeGuard[int]:
    return isinstance(value, int) and not isinstance(value, bool)


@define(eq=False)
class PlainObjects:
    """The converter of one `ListWatch`.

    Attributes:
        resource: The resource that the objects belong to.
        metadata: The caller's function from an object to its metadata, or None if objects have a `metadata` field.
    """

    resource: Resource
    metadata: Callable[[Any], Mapping[str, Any]] | None

    def to_item(self, plain: object) -> Item[KubeObject] | Withheld:
        """Convert one dict.

        Raises:
            UnidentifiableError: The dict has no usable key.
        """
        if not isinstance(plain, Mapping):
            raise UnidentifiableError(f"it is a {type(plain).__name__}, not a dict")
        metadata = self._metadata_of(plain)
        labels = metadata.get("labels")
        try:
            obj = _encode({**plain, "metadata": metadata})
        except _ENCODING_ERRORS as error:
            identity = _identity_and_labels(metadata)
            self._require_usable_key(identity)
            return self._withheld(identity, labels, self._encoding_problem(error), raw=None)
        self._require_usable_key(obj)
        if not obj.resource_version:
            # The next watch resumes from this version, so an invented one would skip or repeat events.
            reason = "it is missing, or is neither a string nor an integer"
            problem = Problem(("metadata", "resourceVersion"), "", reason, no_command=NOT_IN_A_CLUSTER)
            return self._withheld(obj, labels, problem, raw=obj.raw)
        return Item(obj.key, obj.uid, obj.resource_version, self._labels_for_selectors(obj, labels), obj)

    def _labels_for_selectors(self, obj: KubeObject, given: object) -> Mapping[str, str]:
        """Return `obj.metadata.labels`, which has only the strings, together with the JSON of the other labels."""
        strings = obj.metadata.labels
        if not isinstance(given, Mapping) or len(given) == len(strings):
            return strings
        others = {str(name): _as_label(value) for name, value in given.items() if name not in strings}
        return {name: text for name, text in others.items() if text is not None} | {**strings}

    def _metadata_of(self, plain: Mapping[str, Any]) -> dict[str, Any]:
        """Return a copy of the object's metadata, in which an integer version, name or namespace is a string."""
        try:
            metadata = plain.get("metadata") if self.metadata is None else self.metadata(plain)
        except MemoryError:
            raise
        except Exception as error:  # noqa: BLE001 - the caller's function may raise anything for one malformed object
            raise UnidentifiableError(f"the metadata function raised {self._describe(error)}") from None
        if not isinstance(metadata, Mapping):
            raise UnidentifiableError(
                "it has no metadata dict; ListWatch(metadata=...) can derive that from the object"
            )
        integers = {name: str(int(metadata[name])) for name in ("name", "namespace") if _is_integer(metadata.get(name))}
        return {**metadata, **integers, "resourceVersion": version_in(metadata)}

    def _require_usable_key(self, obj: KubeObject) -> None:
        """Reject an object whose key could be mistaken for another object's key, or could not be looked up."""
        if "/" in obj.name or "/" in obj.namespace:
            raise UnidentifiableError("its name or namespace contains '/'")
        if self.resource.namespaced and not obj.namespace:
            raise UnidentifiableError("it has no metadata.namespace; if none has, use Resource(..., namespaced=False)")
        if obj.namespace and not self.resource.namespaced:
            raise UnidentifiableError("it has a metadata.namespace, but the Resource has namespaced=False")

    def _encoding_problem(self, error: Exception) -> Problem:
        return Problem((), "", f"it cannot be encoded as JSON: {self._describe(error)}", no_command=NOT_IN_A_CLUSTER)

    def _describe(self, error: Exception) -> str:
        """Return the error's type and message. For a sensitive resource, omit the message, which may quote a value."""
        return type(error).__name__ if self.resource.sensitive else f"{type(error).__name__}: {error}"

    def _withheld(self, obj: KubeObject, labels: object, problem: Problem, *, raw: bytes | None) -> Withheld:
        now = datetime.now(UTC)
        entry = QuarantinedObject(
            self.resource,
            obj.key,
            obj.uid,
            obj.resource_version,
            (problem,),
            first_seen=now,
            last_seen=now,
            times_seen=1,
            metadata=replace(obj.metadata, labels=self._labels_for_selectors(obj, labels)),
            raw=raw,
        )
        return Withheld(obj.key, obj.uid, obj.resource_version, entry)


def _encode(plain: Mapping[str, Any]) -> KubeObject:
    # Unlike `json`, msgspec encodes the datetimes, UUIDs and decimals that database drivers return.
    return KubeObject.parse(msgspec.json.encode(plain, enc_hook=_as_dict))


def _as_dict(value: object) -> dict[Any, Any]:
    if isinstance(value, Mapping):
        return dict(value)
    raise TypeError(f"a value of type {type(value).__name__} is not supported")


def _identity_and_labels(metadata: Mapping[str, Any]) -> KubeObject:
    """Return an object that has only the identifying fields of `metadata`, and the labels that can be encoded.

    The labels tell a read with a label selector and `require_complete=True` that its result lacks this object.
    """
    kept = {name: metadata[name] for name in _IDENTITY_FIELDS if name in metadata}
    labels = metadata.get("labels")
    if isinstance(labels, Mapping):
        kept["labels"] = {key: value for key, value in labels.items() if _can_encode({key: value})}
    try:
        return _encode({"metadata": kept})
    except _ENCODING_ERRORS:
        raise UnidentifiableError(
            "its metadata.name is missing or empty, or its identity is not made of strings"
        ) from None


def _as_label(value: object) -> str | None:
    """Return the JSON of a label's value, such as `7` or `true`. Return None if it is null or cannot be encoded."""
    try:
        text = msgspec.json.encode(value, enc_hook=_as_dict).decode()
    except _ENCODING_ERRORS:
        return None
    return None if text == "null" else text


def _can_encode(value: object) -> bool:
    try:
        msgspec.json.encode(value)
    except _ENCODING_ERRORS:
        return False
    return True
