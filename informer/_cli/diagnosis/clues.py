"""`Clues`: what a decoding error reveals about the object that caused it."""

import json
from collections.abc import Mapping
from typing import Any

from attrs import field, frozen

from informer._codec.fields import Steps
from informer._core.invalid.problems import excerpt, path_text
from informer._core.redaction.quoting import quote_json
from informer.checks._value_types import RANGES

TEXT_FAULTS = frozenset({"duration", "quantity", "timestamp", "base64", "enum"})
"""The faults that concern the contents of a string. The others concern a value's JSON type or a field's presence."""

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
    """The information in one decoding error. An attribute is empty if the error does not provide it.

    Attributes:
        fault: The kind of `--check` that the value fails. Empty if the rule is specific to the controller.
        found: The value's JSON type: `string`, `number`, `boolean`, `array`, `object` or `null`.
        value: The contents of a string, or the JSON of a number or boolean.
        partial: Whether `value` is only a substring of the real value.
        trail: The field path as the decoder printed it. Go omits list indexes and map keys, and adds the names of
            embedded structs.
        complete: Whether `trail` omits nothing. It then has None for each list index.
        words: The allowed values of an enum.
        kind: The object's kind, or its plural.
        version: The API version of that kind.
        group: The API group of that kind.
        controller: The kind that the controller was working on. The error may be about another kind that it reads.
        struct: The name of the Go, Java or Rust type that contains the field.
        wanted: The name of the field's type, if the controller defines that type itself.
        near: The few bytes of the object before and after the position at which jsoniter failed.
        guess: One field name per struct in a jsoniter error. Only the last is reliable, and is also in `trail`.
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
    # Not compared, because it may include the resourceVersion and so differ between repeats of one error.
    near: tuple[str, str] | None = field(default=None, eq=False)
    guess: Steps = field(default=(), eq=False)
    mentions: tuple[frozenset[str], ...] = field(default=(), eq=False)

    @property
    def exact_value(self) -> bool:
        """Whether the error contains the whole value."""
        return self.value is not None and not self.partial

    @property
    def types(self) -> frozenset[str]:
        """The JSON types that the value can have, or empty for any type.

        A duration or timestamp may also be a number, because a custom decoder may parse a number's digits as a
        string.
        """
        digits = self.fault in {"duration", "timestamp"}
        return frozenset({self.found, "number"} if digits else {self.found} - {""})

    @property
    def of_text(self) -> bool:
        """Whether the error is about the contents of a string, so that a different string would be valid."""
        return self.fault in TEXT_FAULTS or (not self.fault and self.found == "string" and not self.wanted)

    def covers(self, other: Clues) -> bool:
        """Return whether `other` is the same error, possibly truncated or without its kind."""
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
        """Return the kind, fault, value and field path (`trail`) as printable strings, with None for unknown ones."""
        value = json.dumps(self.value) if self.found == "string" else self.value
        path = [0 if step is None else step for step in self.trail]
        return {
            "kind": excerpt(self.kind or self.controller) or None,
            "fault": self._fault(),
            "value": None if self.value is None else "with " * self.partial + excerpt(quote_json(str(value), path)[0]),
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
