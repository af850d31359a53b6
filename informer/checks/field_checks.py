"""Ready-made checks: one field, one rule about its JSON text."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from difflib import get_close_matches
from typing import Any, Literal, Protocol

from attrs import asdict, evolve, field, frozen

from informer.checks import formats
from informer.checks.crd_schema import SchemaCheck
from informer.codec import fields
from informer.codec.fields import Found, Steps
from informer.core.objects import KubeObject
from informer.core.problems import (
    A_DURATION,
    A_MICRO_TIME,
    A_QUANTITY,
    A_TIME,
    JsonType,
    Problem,
    are_plain,
    json_types,
    path_text,
)

__all__ = ["Check", "FieldCheck", "SchemaCheck", "duration", "int_or_string", "quantity", "schema", "timestamp"]

# So many objects tell which of the paths that they lack may be misspelt.
_EXAMPLES = 3


class Check(Protocol):
    """Checks one object: returns every problem it has, nothing when it is good. Synchronous and without side effects."""

    def __call__(self, obj: KubeObject, /) -> Iterable[Problem]:
        """The problems of this object."""
        ...


def as_words(words: Iterable[str]) -> tuple[str, ...]:
    """The words of `allow=` as a tuple.

    Raises:
        TypeError: it is a single string, or has something else than strings in it.
    """
    found = tuple(words)
    if isinstance(words, str) or not all(isinstance(word, str) for word in found):
        raise TypeError(f"`allow` is a list of strings, even if there is one: allow=['Never'], not {words!r:.100}")
    return found


@frozen
class FieldCheck:
    """A rule for one field, or for every item or value below `[*]`.

    An absent field is no problem unless it is `required`; a null one is when `nullable` is False. A null parent counts as absent, as Go's decoders
    count it. A parent of another type, such as a list where the path goes through an object, is a problem at the parent:
    the field could not be read by any typed decoder.

    Attributes:
        path: `spec.nodeDrainTimeout`; `[*]` for every item of a list or every value of a map: `spec.groups[*].tenant`,
            `spec.limits[*]`; a member whose name is not plain stands in brackets: `spec.limits["example.test/gpu"]`.
        rule: from the field's raw JSON (no white space around it) to the reason why it is refused, or None. It must return
            the same for the same bytes every time.
        expected: what would be accepted, for the report and the placeholder of a fix command; shown for sensitive objects, too.
        nullable: whether null is as good as absent.
        expected_types: the JSON types that a right value can have; see `Problem`.
        allow: strings that are accepted whatever the rule says, such as `Never` for a duration.
        required: the field must be there wherever its parent is.
        expected_is_plain: Whether every valid string is free of double quotes, backslashes and control characters.

    Raises:
        ValueError: the path cannot be read, or an expected type is none of JSON's.
    """

    path: str
    rule: Callable[[bytes], str | None]
    expected: str
    nullable: bool = True
    expected_types: tuple[JsonType, ...] = field(default=(), converter=json_types, kw_only=True, eq=False, repr=False)
    allow: tuple[str, ...] = field(default=(), converter=as_words, kw_only=True)
    required: bool = field(default=False, kw_only=True)
    expected_is_plain: bool = field(default=False, kw_only=True, eq=False, repr=False)
    steps: Steps = field(init=False, repr=False, eq=False)

    def __attrs_post_init__(self) -> None:
        object.__setattr__(self, "steps", parse_path(self.path))

    def __getstate__(self) -> Mapping[str, object]:
        return asdict(self, recurse=False)

    def __setstate__(self, state: Mapping[str, object]) -> None:
        # A pickle of an earlier release lacks these attributes.
        added = {"expected_types": (), "allow": (), "required": False, "expected_is_plain": False}
        for name, value in {**added, **state}.items():
            object.__setattr__(self, name, value)

    def allowing(self, words: Iterable[str]) -> FieldCheck:
        """The same check, which accepts these strings too, and says so in what it expects."""
        words = as_words(words)
        return evolve(
            self,
            expected=", or ".join([self.expected, *map(json.dumps, words)]),
            expected_types=(*self.expected_types, "string") if words and self.expected_types else self.expected_types,
            allow=(*self.allow, *words),
            expected_is_plain=self.expected_is_plain and are_plain(words),
        )

    def judge(self, raw: bytes) -> str | None:
        """Apply the rule, and `nullable` to null."""
        if raw == b"null":
            return None if self.nullable else "must not be null"
        if self.allow and raw.startswith(b'"') and formats.string_of(raw)[0] in self.allow:
            return None
        return self.rule(raw)

    def __call__(self, obj: KubeObject, /) -> Iterable[Problem]:
        """Every problem of the field in this object.

        Raises:
            ValueError: the object's bytes are not valid JSON.
        """
        for found in fields.find(obj.raw, self.steps, absent=self.required):
            if found.wanted:
                yield self._in_the_way(found)
            elif reason := self.judge(found.raw) if found.raw else "required and missing":
                yield Problem(
                    found.path,
                    _text(found.raw),
                    reason,
                    self.expected,
                    expected_is_constant=True,
                    expected_types=self.expected_types,
                    expected_is_plain=self.expected_is_plain,
                )

    def _in_the_way(self, parent: Found) -> Problem:
        """The problem of a parent. Go prints paths without their lists, so with a list of objects the path is the likelier fault."""
        depth, advice = len(parent.path), ""
        if _is_list_of_objects(parent.raw):
            meant = path_text((*self.steps[:depth], *_with_lists(parent.raw, self.steps[depth:])))
            advice = f"it is a list; if the check means its items, write its path as {meant}"
        types: tuple[JsonType, ...] = ("object",) if self.steps[depth] is not None else ("object", "array")
        reason = f"not {parent.wanted}"
        return Problem(parent.path, _text(parent.raw), reason, parent.wanted, expected_types=types, no_command=advice)


def _is_list_of_objects(raw: bytes) -> bool:
    return raw.startswith(b"[") and all(item.startswith((b"{", b"[", b"n")) for item in fields.list_elements(raw))


def _with_lists(raw: bytes, steps: Steps) -> Steps:
    """The steps with a `[*]` added for each list that is in their way."""
    for found in _find(raw, steps):
        if found.wanted and _is_list_of_objects(found.raw):
            depth = len(found.path)
            return _with_lists(raw, (*steps[:depth], None, *steps[depth:]))
    return steps


def _text(raw: bytes) -> str:
    return raw.decode("utf-8", "backslashreplace")


class UnseenPaths:
    """The paths of checks that no object has had so far. A misspelt one would let every object pass, unnoticed."""

    def __init__(self, checks: Iterable[FieldCheck]) -> None:
        self._left = {check.path: check.steps for check in checks}

    def look_into(self, raw: bytes) -> None:
        """Take an object's bytes into account."""
        for path in [path for path, steps in self._left.items() if _find(raw, steps)]:
            del self._left[path]

    def paths(self) -> Sequence[str]:
        """The paths that are left."""
        return tuple(self._left)


class MisspeltPaths(UnseenPaths):
    """The unseen paths that look misspelt, since an object has a similar name in their place.

    The others are mostly optional fields. To look for them in all of a large list would double what the checks cost, so they are
    given up after a few objects.
    """

    def __init__(self, checks: Iterable[FieldCheck]) -> None:
        super().__init__(checks)
        self._similar: dict[str, str] = {}
        self._examples = _EXAMPLES

    def look_into(self, raw: bytes) -> None:
        """Take an object's bytes into account."""
        if not self._left:  # nearly always
            return
        super().look_into(raw)
        if self._examples:
            self._examples -= 1
            self._similar |= {path: name for path, steps in self._left.items() if (name := _similar_name(raw, steps))}
            if not self._examples:
                self._left = {path: steps for path, steps in self._left.items() if path in self._similar}

    def names(self) -> Mapping[str, str]:
        """The similar name for each path."""
        return {path: self._similar[path] for path in self._left if path in self._similar}


def _similar_name(raw: bytes, steps: Steps) -> str:
    """The name in an object that is most like the last one of a path; empty when there is none."""
    last = max(i for i, step in enumerate(steps) if step is not None)
    parents = [found.raw for found in _find(raw, steps[:last]) if found.raw.startswith(b"{")]
    names = [name for parent in parents for name in fields.object_members(parent)]
    return next(iter(get_close_matches(str(steps[last]), names, 1, 0.75)), "")


def _find(raw: bytes, steps: Steps) -> Sequence[Found]:
    """Everything at a path; nothing in what is no JSON."""
    try:
        return [*fields.find(raw, steps)]
    except ValueError:
        return ()


def as_checks(checks: Iterable[Check]) -> tuple[Check, ...]:
    """Several checks as a tuple.

    Raises:
        TypeError: it is a single check.
    """
    if callable(checks):
        raise TypeError("`checks` are several, even if there is one: checks=[…]")
    return tuple(checks)


def require_metadata_checks(checks: Iterable[Check]) -> None:
    """Refuse checks that would find every object good when there is nothing but metadata.

    Raises:
        ValueError: names the first one.
    """
    for check in checks:
        if isinstance(check, SchemaCheck) or (isinstance(check, FieldCheck) and check.steps[0] != "metadata"):
            what = f"the check of {check.path}" if isinstance(check, FieldCheck) else "a schema"
            raise ValueError(
                f"{what} cannot find anything with metadata_only=True: the objects have nothing but metadata"
            )


# A name that is not plain has to stand in brackets: taken for one, `{.spec.refresh}` or `/spec/refresh` would find nothing.
_STEP = re.compile(r'\[\*\]|\["((?:[^"\\]|\\.)+)"\]|(?:^(?!\$)|(?<=.)\.)([A-Za-z_$][A-Za-z0-9_$-]*)')


def parse_path(text: str) -> Steps:
    """Read the path of a check; None stands for `[*]`.

    Raises:
        ValueError: it is not such a path.
    """
    steps: list[str | None] = []
    position = 0
    while position < len(text):
        match = _STEP.match(text, position)
        if match is None:
            break
        quoted, plain = match.groups()
        steps.append(re.sub(r"\\(.)", r"\1", quoted) if quoted else plain)
        position = match.end()
    if not steps or steps[0] is None or position < len(text):
        raise ValueError(
            f"{text!r} is no path of a field; write it like spec.drainTimeout, spec.groups[*].tenant or"
            ' spec.limits["example.test/gpu"]'
        )
    return tuple(steps)


def duration(path: str, *, nullable: bool = True, allow: Iterable[str] = ()) -> FieldCheck:
    """The field is a Go duration in a string, as metav1.Duration reads it: `10m`, `1h30m`, never a bare `1`.

    Set `nullable=False` where the Go type is no pointer: there null is as bad as `""`. `allow` names words that the program
    takes as well, such as `["Never"]`; `quantity` and `timestamp` have it too.
    """
    return _string_check(path, formats.duration_rule, A_DURATION, nullable).allowing(allow)


def quantity(path: str, *, nullable: bool = True, allow: Iterable[str] = ()) -> FieldCheck:
    """The field is a resource.Quantity: `500m`, `1.5Gi`, or a bare number."""
    return _string_check(path, formats.quantity_rule, A_QUANTITY, nullable).allowing(allow)


def int_or_string(path: str, *, nullable: bool = True) -> FieldCheck:
    """The field is an intstr.IntOrString: a 32-bit integer or any string. `true` is neither."""
    expected = "an integer or a string such as 25%"
    return FieldCheck(path, formats.int_or_string_rule, expected, nullable, expected_types=("integer", "string"))


def timestamp(
    path: str, *, go_type: Literal["Time", "MicroTime"] = "Time", nullable: bool = True, allow: Iterable[str] = ()
) -> FieldCheck:
    """The field is an RFC 3339 timestamp, as metav1.Time reads it, or metav1.MicroTime, which wants six digits of fraction.

    Raises:
        ValueError: there is no such type.
    """
    if go_type not in {"Time", "MicroTime"}:
        raise ValueError(f"go_type is {go_type!r}; it must be 'Time' or 'MicroTime'")
    rule, expected = (formats.time_rule, A_TIME) if go_type == "Time" else (formats.micro_time_rule, A_MICRO_TIME)
    return _string_check(path, rule, expected, nullable).allowing(allow)


def _string_check(path: str, rule: fields.ValueValidator, expected: str, nullable: bool) -> FieldCheck:
    return FieldCheck(path, rule, expected, nullable, expected_types=("string",), expected_is_plain=True)


def schema(crd: Mapping[str, Any]) -> SchemaCheck:
    """The whole object is what a CRD's schema asks for: finds stored objects that a later schema would reject.

    Checked as the API server would check the object if it were written anew: unknown fields are pruned and defaults filled in
    first. CEL rules are not run; `unjudged` of the result names them. It decodes each object and costs a millisecond for a
    large one: for scans rather than for busy informers.

    Args:
        crd: the CustomResourceDefinition (apiextensions.k8s.io/v1), as read from YAML or from a server.

    Raises:
        ImportError: the extra is not installed: `pip install 'kube-informer[schema]'`.
        ValueError: no CRD, or one without a schema.
    """
    return SchemaCheck(crd)
