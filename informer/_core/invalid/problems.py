"""`Problem`, which describes one invalid field of an object, and helpers that make untrusted strings safe to log."""

import json
import re
from collections.abc import Generator, Iterable
from itertools import islice
from typing import Final, Literal, LiteralString, get_args

from attrs import evolve, field, frozen

from informer._core import work_limits
from informer._core.arguments import require_iterable, require_string
from informer._core.redaction.constant_reasons import constant, declare_safe, is_declared_safe, is_of_library
from informer._core.redaction.credential_patterns import mask_credentials, mask_url_tokens
from informer._core.redaction.masking import HiddenStrings, without_word
from informer._core.redaction.quoting import (
    MASK,
    may_be_password,
    may_quote_key,
    placeholder,
    quote_json,
    stripped,
    unquoted,
)
from informer._core.work_budget import NOT_SEARCHED, OverBudgetError, WorkBudget

type Path = tuple[str | int, ...]
type JsonType = Literal["string", "integer", "number", "boolean", "array", "object"]
JSON_TYPES: Final[tuple[JsonType, ...]] = get_args(JsonType.__value__)

REFUSED_AS_A_WHOLE = "it is refused as a whole, and which value in it is wrong is not known; use kubectl edit"
HIDDEN_KEY = "a patch would quote its key, which may be secret; use kubectl edit"
SECRET_REASON = "the value is refused (not shown: it is secret)"  # noqa: S105 - not a password
QUOTES_A_SECRET = "the value is refused (the reason is not shown: it may quote a secret)"  # noqa: S105

# The `expected` descriptions of Kubernetes' string formats. No valid value contains a quote or a backslash, so their
# fix commands need no escaping.
A_DURATION = "a duration such as 10m"
# The example names the use of each unit, because the API server would accept a storage size of 500m as half a byte.
A_QUANTITY = "a quantity such as 500m for CPU or 10Gi for bytes"
A_TIME = "an RFC 3339 timestamp such as 2030-01-31T12:00:00Z"
A_MICRO_TIME = "an RFC 3339 timestamp such as 2030-01-31T12:00:00.000000Z"
FORMATS = frozenset({A_DURATION, A_QUANTITY, A_TIME, A_MICRO_TIME})
_EXPECTS_NO_TEXT = re.compile("|".join(["^one of ", "^the format (?:date|duration)", *map(re.escape, sorted(FORMATS))]))
# How a reason rejects the value of an enum, if the problem says nothing else about the field.
_NAMES_A_CHOICE = re.compile(
    r"""
        Invalid\ enum\ value\  | Input\ should\ be\ '  # msgspec and pydantic
      | '\ must\ be\ in\  | '\ is\ not\ a\ valid\ [A-Z][a-z]  # attrs and `enum`
      | \ not\ in\ literal\   # cattrs
      | (?<!not\ )(?<!n't\ ) \b (?:be|use|not|expected) \ one\ of\b  # a check's own words
    """,
    re.VERBOSE,
)

MAX_PROBLEMS = 100
"""How many problems are kept for one object. Building one for each of 300,000 items would block the event loop."""
MORE_PROBLEMS = constant("and more problems")

_VALUE_LIMIT = 120
_REASON_LIMIT = 400
_SEARCHED_CHARACTERS = 4000


def excerpt(text: str, limit: int = _VALUE_LIMIT) -> str:
    """Return a string as one line of printable ASCII, truncated after `limit` characters.

    Other characters become JSON escapes, because they could reverse the text direction or imitate other characters.
    JSON that needs no truncation therefore keeps its meaning.
    """
    head = text[:limit]
    if not (head.isascii() and head.isprintable()):
        head = "".join(c if " " <= c <= "~" else json.dumps(c).strip('"') for c in head).replace("\x7f", "\\u007f")
    if len(text) <= limit and len(head) <= limit:
        return head
    return f"{head[:limit]}... ({len(text)} characters)"


def first_findings[T](findings: Iterable[T]) -> list[T]:
    """Return the first `MAX_PROBLEMS` findings, and one more if there is one. A generator that is left over is closed."""
    first = [*islice(findings, MAX_PROBLEMS + 1)]
    if len(first) > MAX_PROBLEMS and isinstance(findings, Generator):
        findings.close()
    return first


def _path(parts: Iterable[str | int]) -> Path:
    """Convert a path to a tuple. Validate it, so that a wrong path fails in the check and not later in the logging
    code.
    """
    require_iterable("path", parts)
    path = tuple(parts)
    if isinstance(parts, str) or not all(isinstance(part, (str, int)) for part in path):
        raise TypeError(f"the path of a problem is written ('spec', 'groups', 1), not {excerpt(repr(parts))}")
    return tuple(map(masked_step, path))


def masked_step(step: str | int) -> str | int:
    """Return a step of a path, or `MASK` if it is a key that may not be quoted, such as a URL.

    A key that is too long to be shown is not examined, because a hundred problems can share one that fills the object.
    """
    return step if isinstance(step, int) or (len(step) <= _REASON_LIMIT and may_quote_key(step)) else MASK


def json_types(names: Iterable[JsonType]) -> tuple[JsonType, ...]:
    """Return the names of JSON types as a tuple without duplicates.

    Raises:
        ValueError: A name is not that of a JSON type.
    """
    require_iterable("expected_types", names)
    types = tuple(dict.fromkeys(names))
    if not all(name in JSON_TYPES for name in types):
        raise ValueError(f"expected_types is a tuple of some of {JSON_TYPES}, not {excerpt(repr(names))}")
    return types


def are_plain(values: Iterable[object]) -> bool:
    """Return whether all values are strings that need no escaping in JSON, as `Problem.expected_is_plain` requires."""
    return all(isinstance(value, str) and value.isprintable() and not {'"', "\\"} & set(value) for value in values)


def _short_reason(text: str) -> str:
    require_string("each of reason, expected and no_command", text)
    return excerpt(text, _REASON_LIMIT)


def _masked_reason(text: str) -> str:
    require_string("each of reason, expected and no_command", text)
    if is_declared_safe(text):
        return _short_reason(text)
    # Only the beginning is searched, because a hundred reasons can each quote a list that fills the object.
    beginning, rest = text[:_SEARCHED_CHARACTERS], text[_SEARCHED_CHARACTERS:]
    if "@" in rest:  # it may end a password that starts in the beginning
        beginning += "@"
    masked = mask_url_tokens(mask_credentials(beginning))
    if rest and len(masked) <= _REASON_LIMIT:
        return _short_reason(f"{masked}...")
    return _short_reason(masked + rest)  # the rest is only counted


def safe_reason(text: LiteralString, /) -> str:
    """Declare that the owner of an invalid object may read a reason, in `safe_summary` and in the Event.

    Write `raise ValueError(safe_reason("must be odd"))` in a validator, or pass the result as the reason of a `Problem`.
    The reason is recognized by its text, so a longer text that contains it is not shown. The reason of a secret field
    or of a sensitive resource stays hidden, and so does a reason that repeats the problem's hidden value.

    Args:
        text: The whole reason, of at most 400 characters. Never format it with a value from an object, because everyone
            who may read Events can see it. A type checker such as Pyright enforces that.

    Returns:
        The same text.
    """
    require_string("text", text)
    declare_safe(text, _short_reason(text))
    return text


@frozen
class Problem:
    """One invalid field of an object, as reported by a check or a decoder.

    The constructor makes the strings safe to log. It truncates them, escapes unprintable characters, and drops the
    contents of an object or a list. It hides a string unless that is an amount, a time or a short name, and its field
    is not called `password`, `secret`, `token` or the like. A name could be a password, so it is shown only if
    the problem rules out free text: by `expected_is_plain`, by `expected_types` that are only numbers and booleans, or
    by words such as `must be one of`. In the reason, `***` replaces what is repeated of a hidden string.

    Attributes:
        path: The field path, such as `("spec", "groups", 1, "tenant")`. Empty if the decoder does not name the
            field. A key that is a URL or a connection string, or has over 400 characters, is `***`, and then the log
            advises `kubectl edit`.
        value: The invalid value as JSON. An object is `{...}`, a list is `[...]`, a hidden string is
            `*** (53 characters)`, and the value of a field that is declared secret is `***`. Empty if the field is
            missing or unknown, or if the resource is sensitive. `QuarantinedObject.to_dict()` has the value itself.
        reason: Why the value is invalid.
        expected: A short description of a valid value, such as `a duration such as 10m`.
        expected_is_constant: Whether `expected` is independent of the object's contents. Only then is it shown in an
            Event, for a secret field, or for a sensitive resource.
        expected_types: The JSON types that a valid value can have, such as `("integer",)`, or empty if unknown. With
            `("string",)`, the fix command quotes the new value.
        no_command: If replacing the value is not the right fix, the reason why. No fix command is then offered for
            this field. It is set automatically if the value is a non-empty list or object of an expected type,
            because replacing it would also discard its valid contents.
        expected_is_plain: Whether every valid string is free of double quotes, backslashes and control characters,
            as the values of a typical enum are. If so, and `expected_types` is `("string",)`, the log shows a short
            `kubectl patch` command instead of `kubectl edit`. It also declares that a name in this field is no password.

    Raises:
        TypeError: `path` is a single string, or contains something other than strings and integers.
        ValueError: `expected_types` contains a name that is not a JSON type.
    """

    path: Path = field(converter=_path)
    value: str
    reason: str = field(converter=_masked_reason)
    expected: str = field(default="", converter=_short_reason)
    expected_is_constant: bool = field(default=False, kw_only=True, eq=False, repr=False)
    expected_types: tuple[JsonType, ...] = field(default=(), converter=json_types, kw_only=True, eq=False, repr=False)
    no_command: str = field(default="", converter=_short_reason, kw_only=True, eq=False, repr=False)
    expected_is_plain: bool = field(default=False, kw_only=True, eq=False, repr=False)

    def __attrs_post_init__(self) -> None:
        require_string("the value of a Problem", self.value)
        shown, hidden = quote_json(self.value, self.path)
        if hidden:
            object.__setattr__(self, "reason", _without_value(self.reason, hidden))
        elif not _rules_out_free_text(self) and may_be_password(shown):
            name = unquoted(shown)
            shown = placeholder(name)
            object.__setattr__(self, "reason", _without_name(self.reason, name))
            if not self.expected_is_constant:
                object.__setattr__(self, "expected", _without_name(self.expected, name))
        object.__setattr__(self, "value", excerpt(shown, _REASON_LIMIT))
        whole = {"{": "object", "[": "array"}.get(self.value[:1])
        if whole in self.expected_types and len(self.value) > 2 and not self.no_command:
            object.__setattr__(self, "no_command", REFUSED_AS_A_WHOLE)
        if MASK in self.path and not self.no_command:
            object.__setattr__(self, "no_command", HIDDEN_KEY)

    @property
    def path_text(self) -> str:
        """The field path as a string, such as `spec.groups[1].tenant` or `spec.limits["example.test/gpu"]`."""
        return path_text(self.path)

    def __str__(self) -> str:
        shown = self.path_text + (f" is {self.value}" if self.value else "")
        text = f"{excerpt(shown, _REASON_LIMIT)}: {self.reason}" if shown else self.reason
        return f"{text} (expected: {self.expected})" if self.expected else text


def _rules_out_free_text(problem: Problem) -> bool:
    """Return whether a problem says that its field holds a duration, a quantity, a time, an enum, a number or a boolean."""
    if problem.expected_is_plain or _EXPECTS_NO_TEXT.search(problem.expected):
        return True
    if problem.expected_types and {*problem.expected_types} <= {"integer", "number", "boolean"}:
        return True
    return _NAMES_A_CHOICE.search(problem.reason) is not None


def _without_value(reason: str, hidden: str) -> str:
    """Mask what a reason repeats of the problem's hidden value."""
    if is_of_library(reason):  # it quotes nothing, and a gap in it would reveal the value
        return reason
    # An object can have a hundred such values. Together, their budgets grow only with the size of the object.
    size = len(hidden.encode(errors="replace"))
    budget = WorkBudget(work_limits.OWN_VALUE_STEPS + work_limits.OWN_VALUE_STEPS_PER_3_BYTES * size // 3)
    try:
        return HiddenStrings([hidden], budget).mask(reason)
    except OverBudgetError:
        return NOT_SEARCHED


def _without_name(text: str, name: str) -> str:
    """Mask the problem's value if it is hidden only because it could be a password."""
    return text if is_of_library(text) else without_word(text, excerpt(stripped(name), _REASON_LIMIT))


def as_secret(problem: Problem) -> Problem:
    """Return a problem of a field that is declared secret. The reason is hidden too, because it may quote the value."""
    is_container = problem.value.startswith(("{", "["))  # a fix command needs to know that, and it shows nothing
    return concealed(problem, problem.value if is_container else MASK, SECRET_REASON)


def concealed(problem: Problem, value: str, reason: str) -> Problem:
    """Return a problem with another value and reason, and without anything else that may depend on the object."""
    is_public = problem.expected_is_constant and not isinstance(problem, ChoiceProblem)
    return evolve(problem, value=value, reason=reason, expected=problem.expected if is_public else "")


class ChoiceProblem(Problem):
    """A problem whose `expected` lists the options of a validator. In a secret field, those may be the valid tokens."""

    __slots__ = ()


class KnownBadProblem(Problem):
    """The problem of `checks.known_bad`. Its class identifies it, even if a user's function wraps the check."""

    __slots__ = ()


def is_known_bad(problems: Iterable[Problem]) -> bool:
    """Return whether an object with these problems was taken out of service by its key."""
    return any(isinstance(problem, KnownBadProblem) for problem in problems)


_PLAIN_NAME = re.compile(r"[A-Za-z_$][A-Za-z0-9_$-]*")


def path_text(path: Iterable[str | int | None]) -> str:
    """Format a field path. A name with special characters is quoted in brackets, and None becomes `[*]`."""
    text = ""
    for part in path:
        if part is None:
            text += "[*]"
        elif isinstance(part, int):
            text += f"[{part}]"
        elif _PLAIN_NAME.fullmatch(part):
            text += f".{part}" if text else part
        else:
            text += f"[{json.dumps(part)}]".replace("\x7f", "\\u007f")
    return text
