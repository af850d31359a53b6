"""An object that exists and cannot be used: its identity, its problems and their fix."""

from __future__ import annotations

import json
from datetime import datetime
from typing import Any

from attrs import define, evolve, field, frozen
from msgspec.structs import replace

from informer.codec import raw_json
from informer.core import fix_commands
from informer.core._base_errors import ContentNotKeptError
from informer.core.objects import ObjectMeta
from informer.core.problems import Problem, excerpt
from informer.core.resource import Resource

_SHOWN = 10
_FINALIZERS = 5
_FINALIZER = 100
_HIDDEN = "the value is refused (not shown: the resource is sensitive)"


@define(eq=False)
class Content:
    """The bytes of an object in one place, so that they can be dropped for every holder of the entry."""

    raw: bytes | None

    def __repr__(self) -> str:
        return f"<{len(self.raw or b'')} bytes>"


def _content(raw: bytes | Content | None) -> Content:
    return raw if isinstance(raw, Content) else Content(raw)


@frozen(repr=False)
class QuarantinedObject:
    """An object that exists on the server and cannot be used.

    For a sensitive resource only metadata and the paths of the problems are kept; the constructor drops the rest. Annotations
    are never kept here: they may be large, and kubectl quotes the whole object in one of them; `to_dict()` has them.

    Attributes:
        resource: what it is one of.
        key: `namespace/name`, or `name` when cluster-scoped.
        uid: `metadata.uid`.
        resource_version: the version that was checked last.
        problems: every bad field.
        first_seen: when the object with this uid was first found bad; aware.
        last_seen: when it was last seen, bad as before or in a new way; aware.
        times_seen: how often it was received since then.
        metadata: labels, finalizers, owner references and dates; no annotations.
    """

    resource: Resource
    key: str
    uid: str
    resource_version: str
    problems: tuple[Problem, ...]
    first_seen: datetime
    last_seen: datetime
    times_seen: int
    metadata: ObjectMeta
    _raw: Content = field(default=None, converter=_content, eq=False)  # init argument `raw`, the bytes

    def __attrs_post_init__(self) -> None:
        if self.metadata.annotations:
            object.__setattr__(self, "metadata", replace(self.metadata, annotations={}))
        if self.resource.sensitive:
            object.__setattr__(self, "problems", tuple(_without_value(problem) for problem in self.problems))
            object.__setattr__(self, "_raw", Content(None))

    @property
    def terminating(self) -> bool:
        """It has a deletion timestamp: it waits for the owners of its finalizers."""
        return self.metadata.deletion_timestamp is not None

    @property
    def termination(self) -> str:
        """The words for an object that terminates, with the finalizers that are left: they may be another program's."""
        names = [excerpt(name, _FINALIZER) for name in self.metadata.finalizers]
        if not names:
            return "is terminating"
        more = f" and {len(names) - _FINALIZERS} more" if len(names) > _FINALIZERS else ""
        return f"is terminating, and its finalizers wait ({', '.join(names[:_FINALIZERS])}{more})"

    @property
    def content(self) -> Content:
        """The bytes, shared with the quarantine, which may drop them."""
        return self._raw

    @property
    def namespace(self) -> str:
        """The namespace, empty when cluster-scoped."""
        return self.key.rpartition("/")[0]

    @property
    def name(self) -> str:
        """The name without the namespace."""
        return self.key.rpartition("/")[2]

    @property
    def summary(self) -> str:
        """Every problem in one line: field, value, reason, what is expected."""
        shown = [str(problem) for problem in self.problems[:_SHOWN]]
        if len(self.problems) > _SHOWN:
            shown.append(f"and {len(self.problems) - _SHOWN} more")
        return "; ".join(shown)

    def to_dict(self) -> dict[str, Any]:
        """The untouched object, as a fresh tree each call: a controller must still run its finalizer.

        Bytes that are not strict JSON (`NaN`, lone surrogates, invalid UTF-8) are read as far as Python's own decoder goes,
        with U+FFFD for what is not a character.

        Raises:
            ContentNotKeptError: the bytes were dropped to stay within `max_bytes`, or the resource is sensitive.
            ValueError: nothing can be read of it.
        """
        raw = self._raw.raw
        if raw is None:
            raise ContentNotKeptError(self.key, sensitive=self.resource.sensitive)
        try:
            value = raw_json.decode_json(raw)
        except ValueError:
            value = self._tolerantly(raw)
        if not isinstance(value, dict):
            raise ValueError(f"{self.key} is no JSON object")  # noqa: TRY004 - a fault of the bytes, not of a type
        return value

    def _tolerantly(self, raw: bytes) -> object:
        try:
            return json.loads(raw.decode("utf-8", "replace"), strict=False, parse_int=_any_integer)
        except (ValueError, RecursionError) as error:
            raise ValueError(f"{self.key} is not readable as JSON: {error}") from None

    def fix_commands(self) -> tuple[str, ...]:
        """The commands that help once `$VALUE` is set; until then they refuse to run. See `informer.core.fix_commands`."""
        return fix_commands.commands(self)

    def __repr__(self) -> str:  # never a value: an entry must not carry one into a log by way of a repr
        state = ", terminating" if self.terminating else ""
        return f"QuarantinedObject({self.resource} {excerpt(self.key)!r}, {len(self.problems)} problems{state})"


def _without_value(problem: Problem) -> Problem:
    expected = problem.expected if problem.expected_is_constant else ""
    return evolve(problem, value="", reason=_HIDDEN, expected=expected)


def _any_integer(digits: str) -> int | float:
    return int(digits) if len(digits) < 4300 else float(digits)  # the longest integer that Python reads
