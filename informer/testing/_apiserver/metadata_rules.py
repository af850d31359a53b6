"""The API server's validation and normalization of `metadata`."""

import json
import re
from collections.abc import Iterator, Mapping
from typing import Any, Final

import msgspec
from attrs import frozen

from informer.testing._apiserver.api_errors import Cause

_MAX_ANNOTATIONS_BYTES: Final = 256 * 1024
_STANDARD_FINALIZERS: Final = ("kubernetes", "orphan", "foregroundDeletion")


@frozen
class Syntax:
    """The maximum length and the pattern of one type of name, such as a DNS label."""

    max_bytes: int
    pattern: str
    description: str

    def errors(self, text: str) -> Iterator[str]:
        """Yield an error message for each rule that the string violates."""
        if _size(text) > self.max_bytes:
            yield f"must be no more than {self.max_bytes} characters"
        if not re.fullmatch(self.pattern, text):
            yield f"{self.description} (regex used for validation is '{self.pattern}')"


_ENDS: Final = "and must start and end with an alphanumeric character"
DNS_LABEL: Final = Syntax(
    63,
    "[a-z0-9]([-a-z0-9]*[a-z0-9])?",
    f"a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', {_ENDS}",
)
SUBDOMAIN: Final = Syntax(
    253,
    rf"{DNS_LABEL.pattern}(\.{DNS_LABEL.pattern})*",
    f"a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', {_ENDS}",
)
SERVICE_NAME: Final = Syntax(
    63,
    "[a-z]([-a-z0-9]*[a-z0-9])?",
    "a DNS-1035 label must consist of lower case alphanumeric characters or '-', start with an alphabetic character, "
    "and end with an alphanumeric character",
)
PATH_SEGMENT: Final = Syntax(1 << 20, r"(?!\.\.?$)[^/%]+", "may not be '.' or '..', and may not contain '/' or '%'")
_WORD: Final = Syntax(
    63, "([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]", f"must consist of alphanumeric characters, '-', '_' or '.', {_ENDS}"
)


class _Owner(msgspec.Struct, rename="camel"):
    api_version: str | None = None
    kind: str | None = None
    name: str | None = None
    uid: str | None = None
    controller: bool | None = None
    block_owner_deletion: bool | None = None


OWNER_MEMBERS: Final = _Owner.__struct_encode_fields__
"""The JSON keys of an owner reference."""


class _Metadata(msgspec.Struct, rename="camel"):
    name: str | None = None
    generate_name: str | None = None
    namespace: str | None = None
    uid: str | None = None
    resource_version: str | None = None
    labels: dict[str, str | None] | None = None
    annotations: dict[str, str | None] | None = None
    finalizers: list[str] | None = None
    owner_references: list[_Owner] | None = None


def type_error(meta: object) -> str:
    """Describe the first metadata field of the wrong type, such as a numeric label, or return an empty string."""
    try:
        msgspec.convert(meta, _Metadata | None)
    except msgspec.ValidationError as error:
        return f"cannot unmarshal metadata: {error}"
    return ""


def apply_error(meta: Mapping[str, Any]) -> str:
    """Like `type_error`, but for server-side apply, which also rejects duplicate list entries."""
    if error := type_error(meta):
        return error
    uids = [owner.get("uid") for owner in meta.get("ownerReferences") or ()]
    for name, keys in (("finalizers", meta.get("finalizers") or ()), ("ownerReferences", uids)):
        if len(set(keys)) < len(keys):
            return f".metadata.{name}: duplicate entries"
    return ""


def decoded(meta: Mapping[str, Any]) -> dict[str, Any]:
    """Normalize metadata as the server does: turn null labels and annotations into ""."""
    kept = dict(meta)
    for name in ("labels", "annotations"):
        if isinstance(kept.get(name), dict):
            kept[name] = {key: "" if value is None else value for key, value in kept[name].items()}
    return kept


def malformed(meta: Mapping[str, Any]) -> Iterator[Cause]:
    """Yield the errors in labels, annotations, owners and finalizers that are rejected in every write.

    Unlike the rules of `for_clients`, these also apply when a test writes through a `FakeCluster` method.
    """
    for key, value in (meta.get("labels") or {}).items():
        yield from (invalid("labels", key, error) for error in _qualified_name(key))
        yield from (invalid("labels", value, error) for error in (_WORD.errors(value) if value else ()))
    for key in meta.get("annotations") or ():
        yield from (invalid("annotations", key, error) for error in _qualified_name(key.lower()))
    controllers = [owner for owner in meta.get("ownerReferences") or () if owner.get("controller")]
    if any(owner != controllers[0] for owner in controllers):
        yield invalid("ownerReferences", controllers, "Only one reference can have Controller set to true")
    finalizers = meta.get("finalizers") or []
    for name in finalizers:
        yield from (invalid("finalizers", name, error) for error in _qualified_name(name))
    if "orphan" in finalizers and "foregroundDeletion" in finalizers:
        yield invalid("finalizers", finalizers, "finalizer orphan and foregroundDeletion cannot be both set")


def for_clients(meta: Mapping[str, Any], *, finalizers_need_domain: bool) -> Iterator[Cause]:
    """Yield the errors that are rejected only in HTTP requests.

    Through a `FakeCluster` method, a test may store incomplete owner references or oversized annotations.
    """
    annotations = meta.get("annotations") or {}
    if sum(_size(key) + _size(value or "") for key, value in annotations.items()) > _MAX_ANNOTATIONS_BYTES:
        yield "metadata.annotations", "Too long", f"may not be more than {_MAX_ANNOTATIONS_BYTES} bytes"
    for owner in meta.get("ownerReferences") or ():
        version = owner.get("apiVersion") or ""
        if not re.fullmatch("([^/]*/)?[^/]+", version):
            yield invalid("ownerReferences.apiVersion", version, "version must not be empty")
        for name in ("kind", "name", "uid"):
            if not owner.get(name):
                yield invalid(f"ownerReferences.{name}", "", "must not be empty")
        if (version, owner.get("kind")) == ("v1", "Event"):
            yield invalid("ownerReferences", owner, "/v1, Kind=Event is disallowed from being an owner")
    for name in meta.get("finalizers") or ():
        if finalizers_need_domain and "/" not in name and name not in _STANDARD_FINALIZERS:
            yield invalid("finalizers", name, "name is neither a standard finalizer name nor is it fully qualified")


def invalid(member: str, value: object, error: str) -> Cause:
    """Build the validation error for an invalid value in a field of `metadata`."""
    return f"metadata.{member}", "Invalid value", f"{json.dumps(value, ensure_ascii=False)}: {error}"


def _qualified_name(text: str) -> Iterator[str]:
    prefix, slash, name = text.rpartition("/")
    if slash:
        yield from (f"prefix part {error}" for error in SUBDOMAIN.errors(prefix))
    yield from (f"name part {error}" for error in _WORD.errors(name))


def _size(text: str) -> int:
    return len(text.encode(errors="replace"))
