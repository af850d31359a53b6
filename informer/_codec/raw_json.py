"""Splits LIST responses and watch events into objects without decoding the objects.

Splitting with `msgspec.Raw` takes 1.7 µs per object, whereas `json.loads` takes 140 µs. The caller copies each item,
so that one cached object does not keep the whole response in memory.

This module also works around two properties of msgspec. It does not validate UTF-8 in the fields that it skips, and
it rejects a whole response if one item has `NaN`, a lone surrogate or too deep nesting.
"""

import math
import re
from collections.abc import Mapping, Sequence
from typing import Any

import msgspec
from msgspec import UNSET, Raw, Struct, UnsetType

from informer._codec import brackets

# What msgspec raises for invalid input. RecursionError means that the nesting exceeds the interpreter's limit.
DECODE_ERRORS = (msgspec.MsgspecError, UnicodeDecodeError, RecursionError)

MAX_DEPTH = 768
"""The maximum nesting depth of a valid object. It leaves room below Python's default recursion limit of 1,000."""


class WireError(ValueError):
    """A response does not have the format that the Kubernetes API specifies."""


class ListBody(Struct):
    """A LIST response with undecoded items. `items` is None if the response has no such field."""

    kind: str
    api_version: str
    resource_version: str
    continue_token: str
    items: list[Raw] | list[memoryview] | None


class Status(Struct, gc=False):
    """The well-formed fields of a `v1.Status`. Missing or malformed fields have their defaults."""

    message: str = ""
    reason: str = ""
    code: int = 0
    causes: tuple[Mapping[str, str], ...] = ()
    retry_after: float | None = None


class _ListMeta(Struct, gc=False, rename="camel"):
    resource_version: str | None = None
    continue_token: str | None = msgspec.field(default=None, name="continue")


class _WireList(Struct, rename="camel"):
    kind: str = ""
    api_version: str = ""
    metadata: _ListMeta | None = None
    items: list[Raw] | UnsetType | None = UNSET


class _WireEvent(Struct, gc=False):
    type: str
    object: Raw


def _float(text: str) -> float:
    """Parse a float in place of msgspec, which takes 10 µs for one such as `1e308`, or 2 s for an object full of them."""
    number = float(text)
    if math.isinf(number):
        raise ValueError("Number out of range")
    return number


_list = msgspec.json.Decoder(_WireList).decode
_event = msgspec.json.Decoder(_WireEvent).decode
_any = msgspec.json.Decoder(float_hook=_float).decode
_raw_any = msgspec.json.Decoder(Raw).decode
_members = msgspec.json.Decoder(dict[str, Raw]).decode


def split_list(body: bytes | bytearray) -> ListBody:
    """Split a LIST response into undecoded items.

    Raises:
        WireError: The body is not a JSON object, or its brackets do not match.
    """
    try:
        page = _list(body)
    except DECODE_ERRORS:
        return _scan_list(body)
    meta = page.metadata or _ListMeta()
    items = None if page.items is UNSET else page.items or []
    return ListBody(page.kind, page.api_version, meta.resource_version or "", meta.continue_token or "", items)


def _scan_list(body: bytes | bytearray) -> ListBody:
    try:
        found = brackets.members(body)
        raw_items = found.get("items")
        items = None if raw_items is None else [] if bytes(raw_items) == b"null" else brackets.elements(raw_items)
    except brackets.ScanError as error:
        raise WireError(f"the answer is no JSON list: {error}") from None
    meta = loosely(found.get("metadata"))
    kind, api_version = (loosely(found.get(name)) for name in ("kind", "apiVersion"))
    version, token = (meta.get(name) if isinstance(meta, dict) else "" for name in ("resourceVersion", "continue"))
    return ListBody(text_of(kind), text_of(api_version), text_of(version), text_of(token), items)


def split_event(line: bytes) -> tuple[str, Raw | memoryview]:
    """Split one line of a watch stream into the event type and the undecoded object.

    Raises:
        WireError: The line is not a watch event, so the rest of the stream cannot be trusted.
    """
    try:
        event = _event(line)
    except DECODE_ERRORS:
        try:
            found = brackets.members(line)
        except brackets.ScanError as error:
            raise WireError(f"a line of the watch is no event: {error}") from None
        kind = loosely(found.get("type"))
        if not isinstance(kind, str) or "object" not in found:
            raise WireError("a line of the watch has no type and object") from None
        return kind, found["object"]
    return event.type, event.object


# Matches the usual form of a watch event. The lookahead rejects a line that does not end in `}}` at once. Without it,
# `.*` would backtrack over the whole line.
_USUAL = re.compile(rb'\{"type":"(?:MODIFIED|ADDED)","object":(?=.*+(?<=\}\}))(\{.*)\}', re.DOTALL).fullmatch


def split_event_fast(data: bytes, start: int, end: int) -> bytes | None:
    """Return the object of the ADDED or MODIFIED event in `data[start:end]`, or None if its form is unusual.

    The object is sliced out by position, which saves a pass over the bytes. The slice is not validated: if it later
    fails to decode as one JSON value, the caller must fall back to `split_event`.
    """
    found = _USUAL(data, start, end)  # `.*` jumps to the end without examining each byte.
    return found and found[1]


def text_problem(raw: bytes) -> str | None:
    """Return why the bytes are not valid UTF-8, or None. msgspec does not check the strings that it skips."""
    if raw.isascii():
        return None
    try:
        raw.decode()
    except UnicodeDecodeError as error:
        return f"invalid UTF-8: byte 0x{raw[error.start]:02x} at offset {error.start}"
    return None


def json_problem(raw: bytes) -> str | None:
    """Return why the bytes are not strict JSON, or None. This reads all bytes, so use it only after a failure."""
    if brackets.deeper_than(MAX_DEPTH, raw):
        return f"nested too deeply: more than {MAX_DEPTH} levels"
    try:
        _raw_any(raw)
    except DECODE_ERRORS as error:
        return f"not valid JSON: {error}"
    return None


def decode_json(raw: bytes) -> Any:
    """Decode JSON strictly.

    Raises:
        ValueError: The input is not valid JSON.
    """
    try:
        return _any(raw)
    except DECODE_ERRORS as error:
        del raw  # Error trackers record the local variables of a traceback, and this may be a Secret.
        raise ValueError(f"not readable as JSON: {error}") from None


def decode_member(raw: bytes, name: str) -> Any:
    """Decode one top-level field of a JSON object and skip the others.

    Raises:
        KeyError: The object has no such field.
        ValueError: The object or the field is not valid JSON.
    """
    try:
        member = _members(raw).get(name)
    except DECODE_ERRORS as error:
        del raw  # Keep a Secret out of the traceback's local variables.
        raise ValueError(f"not readable as JSON: {error}") from None
    del raw
    if member is None:
        raise KeyError(name)
    return decode_json(bytes(member))


def member_names(raw: bytes) -> Sequence[str]:
    """Return the top-level field names of a JSON object.

    Raises:
        ValueError: The input is not a valid JSON object.
    """
    try:
        return [*_members(raw)]
    except DECODE_ERRORS as error:
        del raw  # Keep a Secret out of the traceback's local variables.
        raise ValueError(f"not readable as JSON: {error}") from None


MAX_CAUSES = 1000
"""How many causes of a `Status` are read. The server sends one for each invalid key of a map."""


def read_status(body: bytes, *, expected: bool = False) -> Status | None:
    """Parse a response body as a `v1.Status`, or return None if it is something else.

    Some servers omit `kind`. Such a body counts if its `status` is `Failure`, or if the caller `expected` a Status
    and the body has a `code` or a `reason`.
    """
    value = loosely(body)
    if not isinstance(value, dict):
        return None
    alike = value.get("status") == "Failure" or (expected and ("code" in value or "reason" in value))
    if value.get("kind") != "Status" and (value.get("kind") or not alike):
        return None
    details = value.get("details")
    details = details if isinstance(details, dict) else {}
    causes = details.get("causes")
    code, wait = value.get("code"), details.get("retryAfterSeconds")
    return Status(
        message=text_of(value.get("message")),
        reason=text_of(value.get("reason")),
        code=code if type(code) is int and 100 <= code <= 599 else 0,
        causes=tuple(
            texts_of(c) for c in (causes[:MAX_CAUSES] if isinstance(causes, list) else ()) if isinstance(c, dict)
        ),
        retry_after=float(min(wait, _LONG_WAIT)) if type(wait) is int and wait > 0 else None,
    )


def excerpt(data: bytes | bytearray | memoryview, limit: int = 80) -> str:
    """Return the first bytes as a printable string for an error message."""
    shown = ascii(bytes(data[:limit]))[1:]
    return shown if len(data) <= limit else f"{shown}…"


_UNREADABLE = sentinel("_UNREADABLE")
_LONG_WAIT = 10**9


def loosely(raw: bytes | memoryview | None) -> Any:
    """Decode JSON without raising. Return None if `raw` is None, and the sentinel `_UNREADABLE` if it is invalid."""
    if raw is None:
        return None
    try:
        return _any(raw)
    except DECODE_ERRORS:
        return _UNREADABLE


def text_of(value: object) -> str:
    """Return the value if it is a string, and otherwise an empty string."""
    return value if isinstance(value, str) else ""


def texts_of(value: object) -> dict[str, str]:
    """Return the entries of a dict that have string values, or an empty dict if the value is not a dict."""
    items = value.items() if isinstance(value, dict) else ()
    return {name: text for name, text in items if isinstance(text, str)}
