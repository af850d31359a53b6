"""The facts that a decoder's error gives away about the object that it could not read."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

from attrs import field, frozen

from informer.checks.value_types import RANGES
from informer.codec.fields import Steps
from informer.core.problems import excerpt, path_text

TEXT_FAULTS = frozenset({"duration", "quantity", "timestamp", "base64", "enum"})
"""Faults of what a string says. With the others, the JSON type is wrong or the field itself."""

_FOUND = {"array": "a list", "object": "an object", "null": "null", "": "a value"}
_WANTED = {
    "duration": "a duration",
    "quantity": "a quantity",
    "timestamp": "a timestamp",
    "base64": "base64",
    "enum": "one of some words",
    "string": "a string",
    "number": "a number",
    "boolean": "a boolean",
    "array": "a list",
    "object": "an object",
    "int-or-string": "an integer or a string",
    **{name: f"an integer ({name})" for name in RANGES},
    "integer": "an integer",
}


@frozen
class Clues:
    """One error. Whatever it does not tell is empty.

    Attributes:
        fault: the kind of `--check` that the value fails; empty when only the program knows the rule.
        found: the value's JSON type: `string`, `number`, `boolean`, `array`, `object` or `null`.
        value: the text of a string, or the JSON of a number or boolean.
        partial: `value` is only a piece of it.
        trail: names on the way to the field. Go leaves out list indexes and map keys, and adds embedded structs.
        complete: the trail leaves out nothing, and has None for each list index.
        words: all that an enum accepts.
        kind: of the object, or its plural.
        version: of that kind.
        group: of that kind.
        controller: the kind that the controller serves, which may have read another one.
        struct: the name of the type that has the field.
        wanted: the name of the field's type, if that is the program's own.
        near: a few bytes of the object before and after the place at which jsoniter has stopped.
        guess: a name for each struct in jsoniter's error, of which the trail has the only certain one.
        mentions: For each record that has this error without a kind, the words that may name a resource.
    """

    fault: str = ""
    found: str = ""
    value: str | None = None
    partial: bool = False
    trail: Steps = ()
    complete: bool = False
    words: tuple[str, ...] = ()
    kind: str = ""
    version: str = ""
    group: str = ""
    controller: str = field(default="", eq=False)
    struct: str = field(default="", eq=False)
    wanted: str = field(default="", eq=False)
    near: tuple[str, str] | None = field(default=None, eq=False)  # it may have the resource version in it
    guess: Steps = field(default=(), eq=False)
    mentions: tuple[frozenset[str], ...] = field(default=(), eq=False)

    @property
    def exact_value(self) -> bool:
        """The whole value is known."""
        return self.value is not None and not self.partial

    @property
    def types(self) -> frozenset[str]:
        """The JSON types that the value can have; empty for any. A type's own decoder may take a number for its digits."""
        digits = self.fault in {"duration", "timestamp"}
        return frozenset({self.found, "number"} if digits else {self.found} - {""})

    @property
    def of_text(self) -> bool:
        """A string is refused for what it says, and another string would be right."""
        return self.fault in TEXT_FAULTS or (not self.fault and self.found == "string" and not self.wanted)

    def covers(self, other: Clues) -> bool:
        """True when the other is this error again, perhaps cut short or without its kind."""
        value = other.value in {None, self.value} or (other.partial and str(other.value) in (self.value or ""))
        return (
            value
            and other.fault in {"", self.fault}
            and other.found in {"", self.found}
            and other.kind in {"", self.kind}
            and other.group in {"", self.group}
            and other.controller in {"", self.controller, self.kind}
            and other.struct in {"", self.struct}
            and other.trail == self.trail[: len(other.trail)]
            and (other.trail == self.trail or not other.trail or not other.fault)
        )

    def understood(self) -> Mapping[str, Any]:
        """The four clues in printable words; None for those that the error does not give."""
        value = json.dumps(self.value) if self.found == "string" else self.value
        return {
            "kind": excerpt(self.kind or self.controller) or None,
            "fault": self._fault(),
            "value": None if self.value is None else "with " * self.partial + excerpt(str(value)),
            "trail": excerpt(path_text(self.trail), 400) or None,
        }

    def __str__(self) -> str:
        clues = self.understood()
        lacking = ", ".join(name for name, text in clues.items() if text is None)
        given = [f"{name}: {text}" for name, text in clues.items() if text is not None]
        return "; ".join(given) + (f" (not given: {lacking})" if lacking else "")

    def _fault(self) -> str:
        if self.fault in {"required", "absent"}:
            return "a missing field" if self.fault == "required" else "a field that the program does not know"
        found = _FOUND.get(self.found, f"a {self.found}")
        return f"{found} that is not {_WANTED[self.fault]}" if self.fault else f"{found} that the program refuses"
