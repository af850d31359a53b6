"""What the API server does with a field that the kind's schema does not declare.

A write with `fieldValidation=Strict` is rejected. Otherwise the field is pruned, and the response has a warning unless the
request has `fieldValidation=Ignore`. A server-side apply disregards that parameter; see `_fails_apply`.
"""

import json
from collections.abc import Mapping
from typing import Any, Final

from attrs import Factory, define

from informer._core.structural_schema import EMBEDDED, Schema
from informer.checks._pruning import UnknownField, unknown_fields
from informer.testing._apiserver import api_errors
from informer.testing._apiserver.api_errors import StatusError
from informer.testing._apiserver.encoding import encode
from informer.testing._apiserver.objects import Object, Served
from informer.testing._apiserver.requests import RecordedRequest
from informer.testing._apiserver.schemas import OBJECT_AND_METADATA_MEMBERS

_MODES: Final = ("", "Ignore", "Strict", "Warn")
# Like the real server, limit the warnings, so that the response's headers stay within what a client accepts.
_WARNING_CHARACTERS: Final = 256
_ALL_WARNINGS_CHARACTERS: Final = 4096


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
        if rejected := [_path(one) for one in unknown if _fails_apply(one)]:
            resource = self.served.resource
            namespace = (obj.get("metadata") or {}).get("namespace", "")
            about = f"{namespace}/{self.request.name}; {resource.group}/{resource.version}, Kind={self.served.kind}"
            message = f"failed to create typed patch object ({about}): .{min(rejected)}: field not declared in schema"
            raise StatusError(500, "", message)
        self._prune(unknown, warn=False)

    def _unknown_in(self, obj: Mapping[str, Any]) -> list[UnknownField]:
        # Like an embedded resource, the object has `apiVersion`, `kind` and `metadata` without declaring them.
        return unknown_fields(obj, {**self.schema, EMBEDDED: True}, OBJECT_AND_METADATA_MEMBERS)

    def _introduced(self, obj: Object) -> list[UnknownField]:
        """Return the unknown fields that the stored object does not have yet.

        A test's direct write can store any field. A real server would never have it, so it must not fail a request.
        """
        unknown = self._unknown_in(obj)
        before = self.served.table.objects.get((self.request.namespace, self.request.name))
        stored = {_content(one) for one in self._unknown_in(before.tree)} if unknown and before else set()
        return [one for one in unknown if _content(one) not in stored]

    def _prune(self, unknown: list[UnknownField], *, warn: bool) -> None:
        for one in unknown:
            del one.parent[one.key]
        if warn and self._mode != "Ignore":
            self._warnings += [_complaint(one) for one in unknown]


def _fails_apply(field: UnknownField) -> bool:
    """Return whether a server-side apply is rejected because of a field.

    An apply only prunes it if its map has no declared field at all, or is inside a part that preserves unknown fields.
    """
    has_declared_fields = bool(field.parent_schema.get("properties") or field.parent_schema.get(EMBEDDED))
    return has_declared_fields and not field.inside_preserved


def _path(field: UnknownField) -> str:
    """Return a field's path as in the server's messages, such as `spec.ports[0].name`."""
    return "".join(f"[{step}]" if isinstance(step, int) else f".{step}" for step in field.steps)[1:]


def _content(field: UnknownField) -> bytes:
    """Return a field's path and value, in a form that stays equal if an item moves within its list."""
    return encode([[step for step in field.steps if isinstance(step, str)], field.parent[field.key]], sort=True)


def _complaint(field: UnknownField) -> str:
    return f'unknown field "{_path(field)}"'


def _strict_error(unknown: list[UnknownField]) -> str:
    return f"strict decoding error: {', '.join(map(_complaint, unknown))}"
