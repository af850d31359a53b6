"""`QuarantinedObject`: the identity and the problems of an object that failed validation."""

import json
from collections.abc import Callable, Sequence
from datetime import datetime
from functools import partial
from typing import Any

from attrs import define, field, frozen
from msgspec.structs import replace

from informer._codec import raw_json
from informer._codec.metadata import set_identity
from informer._core.arguments import require_instance, require_string
from informer._core.base_errors import ContentNotKeptError
from informer._core.invalid import fix_commands
from informer._core.invalid.problems import (
    MORE_PROBLEMS,
    QUOTES_A_SECRET,
    SECRET_REASON,
    KnownBadProblem,
    Problem,
    concealed,
    excerpt,
)
from informer._core.objects import KubeObject, ObjectMeta
from informer._core.redaction.constant_reasons import is_constant
from informer._core.resource import Resource, require_resource

_SHOWN = 10
_FINALIZERS = 5
_FINALIZER = 100
_HIDDEN = "the value is refused (not shown: the resource is sensitive)"
_NOT_IN_LOG = frozenset({_HIDDEN, SECRET_REASON, QUOTES_A_SECRET})
_SEE_LOG = "the operator's log has the reason"


@define(eq=False)
class Content:
    """A mutable holder for an object's JSON, so that the quarantine can free it while callers still have the entry."""

    raw: bytes | None

    def __repr__(self) -> str:
        return f"<{len(self.raw or b'')} bytes>"


def _content(raw: bytes | Content | None) -> Content:
    return raw if isinstance(raw, Content) else Content(raw)


@frozen(repr=False)
class QuarantinedObject:
    """An object that exists on the API server but failed validation, and is therefore kept out of the cache.

    For a sensitive resource such as Secrets, the constructor discards the object's JSON and the values and reasons
    of its problems. Annotations are always removed from `metadata`, because they can be large and `kubectl apply`
    copies the whole object into one. `to_dict()` still returns them.

    Attributes:
        resource: The resource that the object belongs to.
        key: `namespace/name`, or `name` if the object is cluster-scoped.
        uid: The object's UID.
        resource_version: The `resourceVersion` that was validated last.
        problems: The invalid fields.
        first_seen: When the object with this UID was first found invalid, as a timezone-aware datetime.
        last_seen: When the invalid object was last received, as a timezone-aware datetime.
        times_seen: How many times the object has been received while invalid.
        metadata: The labels, finalizers, owner references and timestamps, without the annotations.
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
    _raw: Content = field(default=None, converter=_content, eq=False)  # The constructor's argument is `raw`.

    def __attrs_post_init__(self) -> None:
        require_resource(self.resource)
        require_string("key", self.key)
        require_instance("metadata", self.metadata, ObjectMeta, "an ObjectMeta")
        object.__setattr__(self, "metadata", set_identity(replace(self.metadata, annotations={}), self))
        if self.resource.sensitive:
            object.__setattr__(self, "problems", tuple(concealed(problem, "", _HIDDEN) for problem in self.problems))
            object.__setattr__(self, "_raw", Content(None))

    @property
    def terminating(self) -> bool:
        """Whether the object has a deletion timestamp, which usually means that it is waiting for its finalizers."""
        return self.metadata.deletion_timestamp is not None

    @property
    def termination(self) -> str:
        """A phrase for messages about a terminating object, such as `is terminating`, with its remaining finalizers."""
        names = [excerpt(name, _FINALIZER) for name in self.metadata.finalizers]
        if not names:
            return "is terminating"
        more = f" and {len(names) - _FINALIZERS} more" if len(names) > _FINALIZERS else ""
        return f"is terminating, and its finalizers wait ({', '.join(names[:_FINALIZERS])}{more})"

    @property
    def namespace(self) -> str:
        """The object's namespace, or an empty string if the object is cluster-scoped."""
        return self.key.rpartition("/")[0]

    @property
    def name(self) -> str:
        """The object's name, without the namespace."""
        return self.key.rpartition("/")[2]

    @property
    def summary(self) -> str:
        """The first ten problems in one line, each with its field, value, reason and expected value."""
        return summarize(self.problems, str)

    @property
    def safe_summary(self) -> str:
        """The first ten invalid fields in one line that quotes no value, for a status, an Event or a notification.

        It names each field and what is expected there. It gives a reason only if that is a fixed text of this library,
        such as `not a duration: missing unit`, or has passed through `safe_reason`, because any other reason may quote
        the object. If it can give neither, it says that the operator's log has the reason.
        """
        return summarize_safely(self.problems)

    def to_dict(self) -> dict[str, Any]:
        """Return the whole object as a new dict, for example to run its finalizer.

        Input that is not strict JSON, such as `NaN` or a lone surrogate, is parsed with Python's more lenient `json`
        module. Invalid UTF-8 is replaced with U+FFFD.

        Raises:
            ContentNotKeptError: The JSON was discarded to stay within `max_bytes`, or the resource is sensitive.
            ValueError: The stored bytes cannot be parsed as a JSON object.
        """
        raw = self._raw.raw
        if raw is None:
            raise ContentNotKeptError(self.key, sensitive=self.resource.sensitive)
        try:
            value = raw_json.decode_json(raw)
        except ValueError:
            value = self._tolerantly(raw)
        if not isinstance(value, dict):
            raise ValueError(f"{self.key} is no JSON object")  # noqa: TRY004 - the data is wrong, not an argument
        return value

    def _tolerantly(self, raw: bytes) -> object:
        try:
            return json.loads(raw.decode("utf-8", "replace"), strict=False, parse_int=_any_integer)
        except (ValueError, RecursionError) as error:
            raise ValueError(f"{self.key} is not readable as JSON: {error}") from None

    def fix_commands(self) -> tuple[str, ...]:
        """Return `kubectl patch` commands for a POSIX shell that replace the invalid values.

        Set the shell variable `VALUE` to the correct value first, or `VALUE1`, `VALUE2` and so on if several fields
        are invalid. Otherwise a command fails without calling kubectl. Most commands use `sed` to escape or validate
        the value. For those, the log shows a shorter patch or `kubectl edit` instead.

        Returns:
            One command for the fields outside `.status` and one for the fields inside it, as needed. Problems that
            have no path or that set `no_command` are not covered, so the result can be empty. If the command
            for the status must test the `resourceVersion`, it is left out until the other fields are fixed.
        """
        return fix_commands.commands(self)

    def __repr__(self) -> str:  # Omits the values, which must not reach a log through a repr.
        state = ", terminating" if self.terminating else ""
        return f"QuarantinedObject({self.resource} {excerpt(self.key)!r}, {len(self.problems)} problems{state})"


def summarize(problems: Sequence[Problem], describe: Callable[[Problem], str]) -> str:
    """Describe the first problems in one line, and count the others."""
    shown = [*map(describe, problems[:_SHOWN])]
    if len(problems) > _SHOWN:
        is_count_known = problems[-1].reason != MORE_PROBLEMS
        shown.append(f"and {len(problems) - _SHOWN} more" if is_count_known else MORE_PROBLEMS)
    return "; ".join(shown)


def content_of(entry: QuarantinedObject) -> Content:
    """Return the holder of an entry's JSON. The quarantine may empty it to stay within `max_bytes`."""
    return entry._raw


def summarize_safely(problems: Sequence[Problem], *, with_reasons: bool = True) -> str:
    """Describe the first problems in one line, without any text that may come from the object's values."""
    return summarize(problems, partial(_describe_safely, with_reason=with_reasons))


def _describe_safely(problem: Problem, *, with_reason: bool) -> str:
    if isinstance(problem, KnownBadProblem):
        return problem.reason  # it comes from the program
    shows_reason = with_reason and is_constant(problem.reason)
    if not problem.path:
        return problem.reason if shows_reason else _SEE_LOG
    text = f"{excerpt(problem.path_text)} is {'invalid' if problem.value else 'missing or invalid'}"
    if shows_reason:
        text += f": {problem.reason}"
    if problem.expected and problem.expected_is_constant:
        return f"{text} (expected: {problem.expected})"
    if shows_reason or not with_reason or problem.reason in _NOT_IN_LOG:
        return text
    return f"{text} ({_SEE_LOG})"


def same_for_handlers(old: QuarantinedObject, new: QuarantinedObject) -> bool:
    """Return whether two states of a quarantined object have the same problems, deletion timestamp and finalizers.

    Other changes are reported neither to an informer's handlers nor to the quarantine's subscribers.
    """
    return (
        old.problems == new.problems
        and old.metadata.deletion_timestamp == new.metadata.deletion_timestamp
        and tuple(old.metadata.finalizers) == tuple(new.metadata.finalizers)
    )


def is_unreported_edit(old: QuarantinedObject, new: QuarantinedObject) -> bool:
    """Return whether an object's generation has changed, although its handlers see no difference between two states."""
    return old.metadata.generation != new.metadata.generation and old.uid == new.uid and same_for_handlers(old, new)


def kept_object(entry: QuarantinedObject) -> KubeObject | None:
    """Return the unvalidated content of a quarantined object, or None if it was not kept or is not strict JSON."""
    raw = entry._raw.raw
    if raw is None or not raw.startswith(b"{") or raw_json.text_problem(raw) or raw_json.json_problem(raw):
        return None
    return KubeObject(raw, entry.name, entry.namespace, entry.uid, entry.resource_version)


def _any_integer(digits: str) -> int | float:
    return int(digits) if len(digits) < 4300 else float(digits)  # Python limits `int()` to 4,300 digits.
