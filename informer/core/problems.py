"""Problems of one object, as values that are safe to log: short, printable, and never a secret."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Mapping
from typing import Literal, TypeAlias, get_args

from attrs import asdict, field, frozen

Path: TypeAlias = tuple[str | int, ...]
JsonType: TypeAlias = Literal["string", "integer", "number", "boolean", "array", "object"]

REFUSED_AS_A_WHOLE = "it is refused as a whole, and which value in it is wrong is not known; use kubectl edit"

# What is expected in Kubernetes' formats of text. No right value has a quote or a backslash, so their fix commands are short.
A_DURATION = "a duration such as 10m"
A_QUANTITY = "a quantity such as 500m for CPU or 10Gi for bytes"  # the server takes 500m for half a byte
A_TIME = "an RFC 3339 timestamp such as 2030-01-31T12:00:00Z"
A_MICRO_TIME = "an RFC 3339 timestamp such as 2030-01-31T12:00:00.000000Z"
FORMATS = frozenset({A_DURATION, A_QUANTITY, A_TIME, A_MICRO_TIME})

_VALUE_LIMIT = 120
_REASON_LIMIT = 400
# Go writes `<`, `>` and `&` as escapes. The last alternative takes a pair of backslashes, after which nothing is escaped.
_ESCAPE = re.compile(r"\\(?:u00([2-7][0-9a-fA-F])|.)", re.DOTALL)
_DECODED = 6 * _VALUE_LIMIT  # longer ones do not fit even if they are nothing but escapes


def excerpt(text: str, limit: int = _VALUE_LIMIT) -> str:
    """Return any text as one short line of printable ASCII; a JSON text that fits stays an equal JSON text.

    Characters beyond ASCII come as JSON escapes: they may turn the reading direction or look like others.
    """
    head = text[:limit]
    if not (head.isascii() and head.isprintable()):
        head = "".join(c if " " <= c <= "~" else json.dumps(c).strip('"') for c in head).replace("\x7f", "\\u007f")
    if len(text) <= limit and len(head) <= limit:
        return head
    return f"{head[:limit]}... ({len(text)} characters)"


def _path(parts: Iterable[str | int]) -> Path:
    """The path as a tuple. What is none is refused where a check makes it, and not when the log wants to name it."""
    path = tuple(parts)
    if isinstance(parts, str) or not all(isinstance(part, str | int) for part in path):
        raise TypeError(f"the path of a problem is written ('spec', 'groups', 1), not {excerpt(repr(parts))}")
    return path


def json_types(names: Iterable[JsonType]) -> tuple[JsonType, ...]:
    """The names of JSON types as a tuple, each once.

    Raises:
        ValueError: one of them is no such name.
    """
    types = tuple(dict.fromkeys(names))
    if not all(name in get_args(JsonType) for name in types):
        raise ValueError(f"expected_types is a tuple of some of {get_args(JsonType)}, not {excerpt(repr(names))}")
    return types


def are_plain(values: Iterable[object]) -> bool:
    """Return whether all values are strings that need no escaping in JSON, as `Problem.expected_is_plain` requires."""
    return all(isinstance(value, str) and value.isprintable() and not {'"', "\\"} & set(value) for value in values)


def readable(text: str) -> str:
    """A JSON text whose escapes of printable ASCII are the characters themselves, as far as they can be; a long one as it is."""
    return _ESCAPE.sub(_readable, text) if len(text) <= _DECODED else text


def _short_value(text: str) -> str:
    return excerpt(readable(text))


def _readable(escape: re.Match[str]) -> str:
    """The character of a JSON escape that need not be one; the text stays an equal JSON text."""
    character = chr(int(escape[1], 16)) if escape[1] else ""
    return character if character.isprintable() and character not in {"", '"', "\\"} else escape[0]


def _short_reason(text: str) -> str:
    return excerpt(text, _REASON_LIMIT)


@frozen
class Problem:
    """One offending field.

    The texts are made short and printable here, so they can stand in a log line as they are.

    Attributes:
        path: where, such as `("spec", "groups", 1, "tenant")`; empty when the decoder does not tell.
        value: the offending value as JSON text, never dropped for being falsy; shortened when long, and then no JSON any
            more. Empty when there is none: the field is missing, or its resource is sensitive.
        reason: why it is refused.
        expected: what would be accepted, as a few words: `a duration such as 10m`.
        expected_is_constant: `expected` is the same for every object, so a sensitive one may show it, too.
        expected_types: the JSON types that a right value can have, such as `("integer",)`; empty when they are not known.
            With `("string",)` the fix command puts the new value into quotes.
        no_command: why a new value at this path is not the fix, if it is not; no command changes the field then.
            It is set by itself for a list or object of an expected type: most of what is in it is good.
        expected_is_plain: Whether every valid string is free of double quotes, backslashes and control characters, as
            the values of a typical enum are. If so, and `expected_types` is `("string",)`, the log shows a short
            `kubectl patch` command instead of `kubectl edit`.

    Raises:
        TypeError: the path is one string, or has something else than strings and integers in it.
        ValueError: an expected type is none of JSON's.
    """

    path: Path = field(converter=_path)
    value: str = field(converter=_short_value)
    reason: str = field(converter=_short_reason)
    expected: str = field(default="", converter=_short_reason)
    expected_is_constant: bool = field(default=False, kw_only=True, eq=False, repr=False)
    expected_types: tuple[JsonType, ...] = field(default=(), converter=json_types, kw_only=True, eq=False, repr=False)
    no_command: str = field(default="", converter=_short_reason, kw_only=True, eq=False, repr=False)
    expected_is_plain: bool = field(default=False, kw_only=True, eq=False, repr=False)

    def __attrs_post_init__(self) -> None:
        whole = {"{": "object", "[": "array"}.get(self.value[:1])
        if whole in self.expected_types and len(self.value) > 2 and not self.no_command:
            object.__setattr__(self, "no_command", REFUSED_AS_A_WHOLE)

    def __getstate__(self) -> Mapping[str, object]:
        return asdict(self, recurse=False)

    def __setstate__(self, state: Mapping[str, object]) -> None:
        # A pickle of an earlier release lacks these attributes.
        added = {"expected_types": (), "no_command": "", "expected_is_plain": False}
        for name, value in {**added, **state}.items():
            object.__setattr__(self, name, value)

    @property
    def path_text(self) -> str:
        """The path as people write it: `spec.groups[1].tenant`, `spec.limits["example.test/gpu"]`."""
        return path_text(self.path)

    def __str__(self) -> str:
        shown = self.path_text + (f" is {self.value}" if self.value else "")
        text = f"{excerpt(shown, _REASON_LIMIT)}: {self.reason}" if shown else self.reason
        return f"{text} (expected: {self.expected})" if self.expected else text


_PLAIN_NAME = re.compile(r"[A-Za-z_$][A-Za-z0-9_$-]*")


def path_text(path: Iterable[str | int | None]) -> str:
    """The text form of a path; names that are not plain stand in brackets, as JSON, and None is `[*]`."""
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
