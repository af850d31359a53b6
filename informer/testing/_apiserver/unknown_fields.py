"""What the API server does with a field that the kind's schema does not declare.

A write with `fieldValidation=Strict` is rejected. Otherwise the field is pruned, and the response has a warning unless the
request has `fieldValidation=Ignore`. A server-side apply disregards that parameter; see `_Unknown.fails_apply`.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from typing import Any, Final

from attrs import Factory, define, frozen

from informer.checks._crd_schema import EMBEDDED, PRESERVE, Schema
from informer.testing._apiserver import api_errors
from informer.testing._apiserver.api_errors import StatusError
from informer.testing._apiserver.encoding import encode
from informer.testing._apiserver.objects import Object, Served
from informer.testing._apiserver.requests import RecordedRequest
from informer.testing._apiserver.schemas import OBJECT_MEMBERS

_MODES: Final = ("", "Ignore", "Strict", "Warn")
# Like the real server, limit the warnings, so that the response's headers stay within what a client accepts.
_WARNING_CHARACTERS: Final = 256
_ALL_WARNINGS_CHARACTERS: Final = 4096


@frozen
class _Unknown:
    """One undeclared field of an object.

    Attributes:
        parent: The map that contains the field.
        steps: The field's path, which ends with its key in `parent`.
        fails_apply: Whether a server-side apply is rejected because of it. An apply only prunes it if `parent` has no
            declared field at all, or is inside a part that preserves unknown fields.
    """

    parent: Object
    steps: tuple[str | int, ...]
    fails_apply: bool

    @property
    def key(self) -> str:
        return str(self.steps[-1])

    @property
    def path(self) -> str:
        """The path as in the server's messages, such as `spec.ports[0].name`."""
        return "".join(f"[{step}]" if isinstance(step, int) else f".{step}" for step in self.steps)[1:]

    @property
    def content(self) -> bytes:
        """The path and the value, in a form that stays equal if an item moves within its list."""
        return encode([[step for step in self.steps if isinstance(step, str)], self.parent[self.key]], sort=True)

    @property
    def complaint(self) -> str:
        return f"unknown field {json.dumps(self.path)}"


@define(eq=False)
class FieldValidation:
    """Rejects or prunes the unknown fields of one HTTP write. Each `validate_…` method prunes its object in place."""

    served: Served
    schema: Schema
    request: RecordedRequest
    _warnings: list[str] = Factory(list)

    def __attrs_post_init__(self) -> None:
        if self._mode not in _MODES:
            text = f"{json.dumps(self._mode)}: supported values: {', '.join(map(json.dumps, _MODES))}"
            raise api_errors.invalid_option(self.request.verb, "fieldValidation", "Unsupported value", text)

    @property
    def _mode(self) -> str:
        return self.request.query.get("fieldValidation", "")

    @property
    def headers(self) -> Mapping[str, str]:
        """The response's `Warning` header, if there is anything to warn about."""
        header = ""
        for text in self._warnings:
            if len(header) < _ALL_WARNINGS_CHARACTERS:
                header += f", 299 - {json.dumps(text[:_WARNING_CHARACTERS])}"
        return {"Warning": header.removeprefix(", ")} if header else {}

    def validate_body(self, obj: Object) -> None:
        """Prune the body of a POST or PUT, or raise 400 if the request is strict."""
        unknown = self._introduced(obj)
        if unknown and self._mode == "Strict":
            raise api_errors.undecodable(self.served.resource, self.served.kind, _strict_error(unknown))
        self._prune(unknown, warn=True)

    def validate_patched(self, obj: Object) -> None:
        """Prune the result of a patch, or raise 422 if the request is strict.

        The error quotes the whole object, as a real server's does for a merge patch.
        """
        unknown = self._introduced(obj)
        if unknown and self._mode == "Strict":
            raise api_errors.invalid_patch(f"{json.dumps(encode(obj).decode())}: {_strict_error(unknown)}")
        self._prune(unknown, warn=True)

    def validate_applied(self, obj: Object) -> None:
        """Prune the body of a server-side apply, or raise 500. `fieldValidation` makes no difference here."""
        unknown = self._unknown_in(obj)
        if rejected := [one.path for one in unknown if one.fails_apply]:
            resource = self.served.resource
            namespace = (obj.get("metadata") or {}).get("namespace", "")
            about = f"{namespace}/{self.request.name}; {resource.group}/{resource.version}, Kind={self.served.kind}"
            message = f"failed to create typed patch object ({about}): .{min(rejected)}: field not declared in schema"
            raise StatusError(500, "", message)
        self._prune(unknown, warn=False)

    def _unknown_in(self, obj: Mapping[str, Any]) -> list[_Unknown]:
        # Like an embedded resource, the object has `apiVersion`, `kind` and `metadata` without declaring them.
        return list(_find(obj, {**self.schema, EMBEDDED: True}))

    def _introduced(self, obj: Object) -> list[_Unknown]:
        """Return the unknown fields that the stored object does not have yet.

        A test's direct write can store any field. A real server would never have it, so it must not fail a request.
        """
        unknown = self._unknown_in(obj)
        before = self.served.table.objects.get((self.request.namespace, self.request.name))
        stored = {one.content for one in self._unknown_in(before.tree)} if unknown and before else set()
        return [one for one in unknown if one.content not in stored]

    def _prune(self, unknown: list[_Unknown], *, warn: bool) -> None:
        for one in unknown:
            del one.parent[one.key]
        if warn and self._mode != "Ignore":
            self._warnings += [one.complaint for one in unknown]


def _strict_error(unknown: list[_Unknown]) -> str:
    return f"strict decoding error: {', '.join(one.complaint for one in unknown)}"


def _find(
    value: object, schema: Schema, steps: tuple[str | int, ...] = (), *, inside_preserved: bool = False
) -> Iterator[_Unknown]:
    """Yield the undeclared fields of a value. A value of the wrong type is another mistake, so it is skipped.

    `steps` is the value's path, and `inside_preserved` says whether a map above it preserves unknown fields.
    """
    if isinstance(value, list) and isinstance(schema.get("items"), Mapping):
        items = {**schema["items"], PRESERVE: True} if schema.get(PRESERVE) else schema["items"]
        for index, item in enumerate(value):
            yield from _find(item, items, (*steps, index), inside_preserved=inside_preserved)
    elif isinstance(value, dict) and schema.get("type", "object") == "object":
        yield from _find_in_map(value, schema, steps, inside_preserved=inside_preserved or bool(schema.get(PRESERVE)))


def _find_in_map(
    value: Object, schema: Schema, steps: tuple[str | int, ...], *, inside_preserved: bool
) -> Iterator[_Unknown]:
    properties = schema.get("properties") or {}
    others = schema.get("additionalProperties")
    if not isinstance(properties, Mapping):
        return  # the fake stores a malformed CRD, which a real server would reject
    for key, member in value.items():
        path = (*steps, key)
        if schema.get(EMBEDDED) and key in OBJECT_MEMBERS:
            yield from _find(member, OBJECT_MEMBERS[key], path)
        elif key in properties or others is not None:
            declared = properties.get(key, others)
            # `additionalProperties: true` allows any key, but declares no field inside the values.
            inner = declared if isinstance(declared, Mapping) else {}
            yield from _find(member, inner, path, inside_preserved=inside_preserved)
        elif not schema.get(PRESERVE):
            has_declared_fields = bool(properties or schema.get(EMBEDDED))
            yield _Unknown(value, path, fails_apply=has_declared_fields and not inside_preserved)
