"""The built-in checks, each of which validates the JSON of one field."""

__lazy_modules__ = ["difflib"]  # only a mistake needs it

import json
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from difflib import get_close_matches
from itertools import islice
from typing import Any, Literal, Protocol

from attrs import evolve, field, frozen
from msgspec import Struct

from informer._codec import fields
from informer._codec.field_search import Found, Query, Search, find
from informer._codec.fields import Steps
from informer._core.arguments import require_iterable, require_string
from informer._core.invalid.problems import (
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
from informer._core.objects import KubeObject
from informer.checks import _formats as formats
from informer.checks._crd_schema import SchemaCheck

# The number of objects in which `MisspeltPaths` looks for similar field names.
_EXAMPLES = 3
# How many values and field names of an object are read for a hint about a path. A map can have 100,000 keys.
_SAMPLE_SIZE = 1000
# How many `[*]` such a hint inserts. Each needs another search, and lists can be nested hundreds of levels deep.
_MOST_LISTS = 5
# Each check reads a list again for its hints: this many bytes for one hint, and fewer for each of a hundred problems.
_BYTES_FOR_HINT = 20_000
_BYTES_FOR_PROBLEM = 1000
_FIRST_ITEM_IS_NO_SCALAR = re.compile(rb"\[\s*[{\[n\]]")
_TOP_LEVEL_FIELDS = frozenset({"apiVersion", "kind", "metadata", "spec", "status"})


class Check(Protocol):
    """A function that validates one object. It must be synchronous and have no side effects.

    An object is validated whenever it changes, and again on every list. If the result depends on external state, call
    `SharedInformer.relist` after that state has changed.
    """

    def __call__(self, obj: KubeObject, /) -> Iterable[Problem]:
        """Return all problems of the object, or an empty iterable if it is valid.

        An informer stops reading after the 101st. If there can be thousands, yield them instead of returning a list.
        """
        ...


def as_words(words: Iterable[str]) -> tuple[str, ...]:
    """Convert the argument `allow` to a tuple.

    Raises:
        TypeError: It is a single string, or contains something other than strings.
    """
    require_iterable("allow", words)
    found = tuple(words)
    if isinstance(words, str) or not all(isinstance(word, str) for word in found):
        raise TypeError(
            f"allow must be a list of strings, not {words!r:.100}; for a single value, write allow=['Never']"
        )
    return found


class ParsedCheck(Struct, frozen=True):
    """The steps of a `FieldCheck`'s path, and its verdict on one value. The library gets it from `parsed`."""

    steps: Steps
    rule: Callable[[bytes], str | None]
    nullable: bool
    allow: tuple[str, ...]

    def judge(self, raw: bytes) -> str | None:
        """Return why the JSON of one value is invalid, or None. This applies `nullable`, `allow` and `rule`."""
        if raw == b"null":
            return None if self.nullable else "must not be null"
        if self.allow and raw.startswith(b'"') and formats.string_of(raw)[0] in self.allow:
            return None
        return self.rule(raw)


@frozen
class FieldCheck:
    """A check that applies a rule to one field, or to every item or value that `[*]` selects.

    An absent field is valid unless it is `required`. A null field is valid unless `nullable` is False. A null parent
    counts as absent, as it does in Go. A parent of the wrong type, such as a list where the path expects an object,
    is reported as a problem of that parent, because no typed decoder could read the field.

    Attributes:
        path: The field path, such as `spec.nodeDrainTimeout`. `[*]` selects every item of a list or value of a map,
            as in `spec.groups[*].tenant`. Quote a name with special characters in brackets, as in
            `spec.limits["example.test/gpu"]`.
        rule: A function that takes the field's JSON, without surrounding whitespace, and returns why the value is
            invalid, or None. It must be deterministic, because its results are cached.
        expected: A short description of a valid value, for reports and fix commands. It is also shown for sensitive
            resources.
        nullable: Whether null is accepted, like an absent field.
        expected_types: The JSON types that a valid value can have, such as `("integer",)`, or empty if unknown. They
            determine whether a fix command quotes the new value.
        allow: Strings that are accepted regardless of the rule, such as `Never` for a duration.
        required: Whether the field must be present whenever its parent is.
        expected_is_plain: Whether every valid string is free of double quotes, backslashes and control characters.
            If so, the log shows a short `kubectl patch` command for a string field instead of `kubectl edit`. It
            also declares that a name in this field is no password, so the log quotes a rejected name.

    Raises:
        ValueError: The path is malformed, or `expected_types` contains a name that is not a JSON type.
        TypeError: `allow` is not a collection of strings.
    """

    path: str
    rule: Callable[[bytes], str | None]
    expected: str
    nullable: bool = True
    expected_types: tuple[JsonType, ...] = field(default=(), converter=json_types, kw_only=True, eq=False, repr=False)
    allow: tuple[str, ...] = field(default=(), converter=as_words, kw_only=True)
    required: bool = field(default=False, kw_only=True)
    expected_is_plain: bool = field(default=False, kw_only=True, eq=False, repr=False)
    _parsed: ParsedCheck = field(init=False, repr=False, eq=False)
    _search: Search[int] = field(init=False, repr=False, eq=False)

    def __attrs_post_init__(self) -> None:
        object.__setattr__(self, "_parsed", ParsedCheck(parse_path(self.path), self.rule, self.nullable, self.allow))
        object.__setattr__(self, "_search", Search({0: Query(self._parsed.steps, self.required, self._parsed.judge)}))

    def allowing(self, words: Iterable[str]) -> FieldCheck:
        """Return a copy of the check that also accepts the strings in `words` and lists them in `expected`.

        Raises:
            TypeError: `words` is not a collection of strings.
        """
        words = as_words(words)
        return evolve(
            self,
            expected=", or ".join([self.expected, *map(json.dumps, words)]),
            expected_types=(*self.expected_types, "string") if words and self.expected_types else self.expected_types,
            allow=(*self.allow, *words),
            expected_is_plain=self.expected_is_plain and are_plain(words),
        )

    def __call__(self, obj: KubeObject, /) -> Iterable[Problem]:
        """Yield the problems of the field in an object.

        Raises:
            ValueError: The object is not valid JSON.
        """
        return self._problems(found for _, found in self._search.run(obj.raw))

    def _problems(self, results: Iterable[Found]) -> Iterator[Problem]:
        """Yield a problem for each result of the search for invalid values."""
        hints: dict[int, str] = {}
        for found in results:
            if found.wanted:
                yield self._in_the_way(found, hints)
            else:
                yield Problem(
                    found.path,
                    _text(found.raw),
                    found.reason or "required and missing",
                    self.expected,
                    expected_is_constant=True,
                    expected_types=self.expected_types,
                    expected_is_plain=self.expected_is_plain,
                )

    def _in_the_way(self, parent: Found, hints: dict[int, str]) -> Problem:
        """Return the problem of a parent that has the wrong type.

        Users copy field paths from Go's errors, which omit list indexes. If the parent is a list of objects, the
        check's path therefore probably lacks a `[*]`, so suggest that instead of a command that overwrites the list.
        The lists at one depth of an object share the hint for the first of them, which is kept in `hints`.
        """
        steps, depth, advice = self._parsed.steps, len(parent.path), ""
        if _is_list_of_objects(parent.raw):
            if depth not in hints:
                hints[depth] = path_text((*steps[:depth], *_with_lists(parent.raw, steps[depth:])))
            advice = f"it is a list; if the check means its items, write its path as {hints[depth]}"
        types: tuple[JsonType, ...] = ("object",) if steps[depth] is not None else ("object", "array")
        reason = f"not {parent.wanted}"
        return Problem(parent.path, _text(parent.raw), reason, parent.wanted, expected_types=types, no_command=advice)


def parsed(check: FieldCheck) -> ParsedCheck:
    """Return the internal form of a check."""
    return check._parsed


def _is_list_of_objects(raw: bytes) -> bool:
    if not _FIRST_ITEM_IS_NO_SCALAR.match(raw):
        return False
    return len(raw) > _BYTES_FOR_PROBLEM or all(item[0] in b"{[n" for item in fields.list_elements(raw))


def _with_lists(raw: bytes, steps: Steps) -> Steps:
    """Return the path with `[*]` inserted wherever the object has a list of objects that the path does not expect."""
    if len(raw) > _BYTES_FOR_HINT:
        return (None, *steps)
    for _ in range(_MOST_LISTS):
        misfits = (found for found in islice(_find(raw, steps), _SAMPLE_SIZE) if found.wanted)
        depth = next((len(found.path) for found in misfits if _is_list_of_objects(found.raw)), None)
        if depth is None:
            break
        steps = (*steps[:depth], None, *steps[depth:])
    return steps


def _text(raw: bytes) -> str:
    return raw.decode("utf-8", "backslashreplace")


class UnseenPaths:
    """Tracks the paths of checks that no object has had so far. A misspelled path would silently pass every object."""

    def __init__(self, checks: Iterable[FieldCheck]) -> None:
        self._track({check.path: parsed(check).steps for check in checks})

    def _track(self, paths: Mapping[str, Steps]) -> None:
        self._left = paths
        self._search = Search({path: Query(steps) for path, steps in paths.items()})

    def look_into(self, raw: bytes) -> None:
        """Mark the paths that exist in this object as seen."""
        if not self._left:
            return
        with suppress(ValueError):  # The checks report JSON that cannot be read.
            if seen := self._search.first(1, raw):
                self._track({path: steps for path, steps in self._left.items() if path not in seen})

    def paths(self) -> Sequence[str]:
        """Return the paths that have not been seen."""
        return tuple(self._left)


class MisspeltPaths(UnseenPaths):
    """Tracks the unseen paths that look misspelled, because an object has a field with a similar name.

    Other unseen paths are usually just optional fields. They are dropped after a few objects, because looking for
    them in a whole large list would double the cost of the checks.

    A path that lacks `spec.` or `status.` also counts as misspelled.
    """

    def __init__(self, checks: Iterable[FieldCheck]) -> None:
        super().__init__(checks)
        self._unprefixed = _UnprefixedPaths(self._left)
        self._similar: dict[str, str] = {}
        self._examples = _EXAMPLES

    def look_into(self, raw: bytes) -> None:
        """Mark the paths that exist in this object as seen, and look for similar names in the first few objects."""
        self._unprefixed.look_into(raw)
        if not self._left:  # The usual case.
            return
        super().look_into(raw)
        if self._examples:
            self._examples -= 1
            with suppress(ValueError):
                self._similar |= _similar_names(raw, self._left)
            if not self._examples:
                self._track({path: steps for path, steps in self._left.items() if path in self._similar})

    def names(self) -> Mapping[str, str]:
        """Return the similar field name, or the prefixed path, for each path that looks misspelled."""
        similar = {path: self._similar[path] for path in self._left if path in self._similar}
        return {**similar, **self._unprefixed.names()}


class _UnprefixedPaths:
    """Tracks the paths that seem to lack `spec.` or `status.`, because an object has the field there.

    The field may be rare, so every object is searched. That costs nothing for a path that starts with a usual field.
    """

    def __init__(self, paths: Mapping[str, Steps]) -> None:
        self._left = {path: steps for path, steps in paths.items() if steps[0] not in _TOP_LEVEL_FIELDS}
        self._prefixed: dict[str, str] = {}

    def look_into(self, raw: bytes) -> None:
        """Look for each path under this object's `spec` and `status`."""
        if not self._left:
            return
        for path, steps in [*self._left.items()]:
            if any(_find(raw, steps[:1])):  # The kind has such a top-level field, as a ConfigMap has `data`.
                del self._left[path]
                continue
            for prefixed in (("spec", *steps), ("status", *steps)):
                if path not in self._prefixed and any(not found.wanted for found in _find(raw, prefixed)):
                    self._prefixed[path] = path_text(prefixed)

    def names(self) -> Mapping[str, str]:
        """Return the full path for each path that seems to lack its prefix."""
        return {path: prefixed for path, prefixed in self._prefixed.items() if path in self._left}


def _similar_names(raw: bytes, paths: Mapping[str, Steps]) -> dict[str, str]:
    """Return for each path the sibling field whose name is closest to its last name, if one is close.

    Raises:
        ValueError: The input is not valid JSON.
    """
    by_parent: dict[Steps, dict[str, str]] = {}
    for path, steps in paths.items():
        last, name = [(i, step) for i, step in enumerate(steps) if step is not None][-1]
        by_parent.setdefault(steps[:last], {})[path] = name
    search = Search({steps: Query(steps) for steps in by_parent})
    similar = {}
    for steps, results in search.first(_SAMPLE_SIZE, raw).items():
        parents = [found.raw for found in results if found.raw.startswith(b"{")]
        names = dict.fromkeys(name for parent in parents for name in fields.raw_members(parent))
        for path, name in by_parent[steps].items():
            if close := get_close_matches(name, islice(names, _SAMPLE_SIZE), 1, 0.75):
                similar[path] = close[0]
    return similar


def _find(raw: bytes, steps: Steps) -> Iterator[Found]:
    """Yield the results of `find`, up to the first part that is not valid JSON."""
    with suppress(ValueError):
        yield from find(raw, steps)


def as_checks(checks: Iterable[Check]) -> tuple[Check, ...]:
    """Convert the argument `checks` to a tuple.

    Raises:
        TypeError: It is a single check instead of a collection.
    """
    if callable(checks):
        raise TypeError("checks must be a list; for a single check, write checks=[check]")
    require_iterable("checks", checks)
    return tuple(checks)


def require_metadata_checks(checks: Iterable[Check]) -> None:
    """Reject checks that look outside `metadata`, because with `metadata_only=True` they would pass every object.

    Raises:
        ValueError: There is such a check. The message names the first.
    """
    for check in checks:
        if isinstance(check, SchemaCheck) or (isinstance(check, FieldCheck) and parsed(check).steps[0] != "metadata"):
            what = f"the check of {check.path}" if isinstance(check, FieldCheck) else "a schema check"
            raise ValueError(
                f"{what} cannot be used with metadata_only=True, because the objects then contain only metadata;"
                " remove the check or metadata_only=True"
            )


# A name with special characters must be quoted in brackets. Otherwise a JSONPath such as `{.spec.refresh}` or a pointer
# such as `/spec/refresh` would be accepted as a field name that never matches.
_STEP = re.compile(r'\[\*\]|\["((?:[^"\\]|\\.)+)"\]|(?:^(?!\$)|(?<=.)\.)([A-Za-z_$][A-Za-z0-9_$-]*)')


def parse_path(text: str) -> Steps:
    """Parse the field path of a check. None in the result stands for `[*]`.

    Raises:
        ValueError: The path is malformed.
    """
    require_string("path", text)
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
            f"{text!r} is not a valid field path; use a path such as spec.drainTimeout, spec.groups[*].tenant or"
            ' spec.limits["example.test/gpu"]'
        )
    return tuple(steps)


def duration(path: str, *, nullable: bool = True, allow: Iterable[str] = ()) -> FieldCheck:
    """Return a check that a field is a Go duration string, as `metav1.Duration` requires: `10m` or `1h30m`, not `1`.

    Args:
        path: The field path, such as `spec.timeout`. `[*]` selects every item of a list or value of a map.
        nullable: Whether null is accepted, like an absent field. Pass False if the Go field is not a pointer,
            because Go then rejects null.
        allow: Strings that are accepted as well, such as `["Never"]`.

    Raises:
        ValueError: The path is malformed.
        TypeError: `allow` is not a collection of strings.
    """
    return _string_check(path, formats.duration_rule, A_DURATION, nullable).allowing(allow)


def quantity(path: str, *, nullable: bool = True, allow: Iterable[str] = ()) -> FieldCheck:
    """Return a check that a field is a `resource.Quantity`, such as `500m`, `1.5Gi` or a JSON number.

    Args:
        path: The field path, such as `spec.limits[*]`. `[*]` selects every item of a list or value of a map.
        nullable: Whether null is accepted, like an absent field.
        allow: Strings that are accepted as well, such as `["unlimited"]`.

    Raises:
        ValueError: The path is malformed.
        TypeError: `allow` is not a collection of strings.
    """
    return _string_check(path, formats.quantity_rule, A_QUANTITY, nullable).allowing(allow)


def int_or_string(path: str, *, nullable: bool = True) -> FieldCheck:
    """Return a check that a field is an `intstr.IntOrString`: a 32-bit integer or any string.

    Args:
        path: The field path, such as `spec.maxSurge`. `[*]` selects every item of a list or value of a map.
        nullable: Whether null is accepted, like an absent field.

    Raises:
        ValueError: The path is malformed.
    """
    expected = "an integer or a string such as 25%"
    return FieldCheck(path, formats.int_or_string_rule, expected, nullable, expected_types=("integer", "string"))


def timestamp(
    path: str, *, go_type: Literal["Time", "MicroTime"] = "Time", nullable: bool = True, allow: Iterable[str] = ()
) -> FieldCheck:
    """Return a check that a field is an RFC 3339 timestamp that Kubernetes' Go types can parse.

    Args:
        path: The field path, such as `status.lastSeen`. `[*]` selects every item of a list or value of a map.
        go_type: `Time` for `metav1.Time`, or `MicroTime` for `metav1.MicroTime`, which requires exactly six
            fractional digits.
        nullable: Whether null is accepted, like an absent field.
        allow: Strings that are accepted as well, such as `["Never"]`.

    Raises:
        ValueError: The path is malformed, or `go_type` is unknown.
        TypeError: `allow` is not a collection of strings.
    """
    if go_type not in {"Time", "MicroTime"}:
        raise ValueError(f"go_type must be 'Time' or 'MicroTime', not {go_type!r}")
    rule, expected = (formats.time_rule, A_TIME) if go_type == "Time" else (formats.micro_time_rule, A_MICRO_TIME)
    return _string_check(path, rule, expected, nullable).allowing(allow)


def _string_check(path: str, rule: fields.ValueValidator, expected: str, nullable: bool) -> FieldCheck:
    return FieldCheck(path, rule, expected, nullable, expected_types=("string",), expected_is_plain=True)


def schema(crd: Mapping[str, Any]) -> SchemaCheck:
    """Return a check that validates whole objects against a CRD's schema, to find stored objects that violate it.

    Like the API server on a write, the check first prunes unknown fields and applies defaults. It does not validate
    `metadata`. It also skips CEL rules and unsupported patterns and formats, and lists those in its attribute
    `unjudged`. It decodes every object, and costs a few times as much as `json.loads`.

    Args:
        crd: The CustomResourceDefinition (`apiextensions.k8s.io/v1`) as a dict, from a YAML file or the API server.

    Raises:
        ValueError: `crd` is not a CRD, or one of its versions has no valid schema.
    """
    return SchemaCheck(crd)
