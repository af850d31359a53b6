"""The checks by their names, as `--check KIND:FIELD` asks for them and a diagnosis proposes them."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import get_args

from attrs import evolve, frozen

from informer.checks import field_checks
from informer.checks.field_checks import FieldCheck
from informer.checks.value_types import TypeName, of_type
from informer.core.objects import KubeObject
from informer.core.problems import JsonType, Problem

UNKNOWN_FIELD = "no value is right for a field that the program does not know; rename or remove it"
COMMA = "\\,"  # inside a word of --allow


def _required(path: str) -> FieldCheck:
    # The field's type is unknown, so the fix command must be able to store any type.
    return FieldCheck(path, lambda _: None, "a value", nullable=False, required=True, expected_types=get_args(JsonType))


class _Absent(FieldCheck):
    """A field that must not be there, since a strict decoder does not know it."""

    __slots__ = ()

    def __call__(self, obj: KubeObject, /) -> Iterable[Problem]:
        return [evolve(problem, no_command=UNKNOWN_FIELD) for problem in super().__call__(obj)]


KINDS: Mapping[str, Callable[[str], FieldCheck]] = {
    "duration": field_checks.duration,
    "quantity": field_checks.quantity,
    "int-or-string": field_checks.int_or_string,
    "timestamp": field_checks.timestamp,
    **{name: partial(of_type, name=name) for name in get_args(TypeName)},
    "required": _required,
    "absent": lambda path: _Absent(path, lambda _: "an unknown field", ""),
}


@frozen
class CheckOption:
    """One `--check`.

    Attributes:
        kind: one of `KINDS`.
        check: the check of that field.
    """

    kind: str
    check: FieldCheck

    @classmethod
    def of(cls, kind: str, path: str, allow: Sequence[str] = ()) -> CheckOption:
        """The check of a kind, which accepts the words of `allow` too.

        Raises:
            ValueError: the path cannot be read, or an enum has no words.
        """
        return cls(kind, of_type(path, "enum", allow=allow) if kind == "enum" else KINDS[kind](path).allowing(allow))

    @property
    def arguments(self) -> Sequence[str]:
        """The words of a command line that ask for it."""
        allow = [f"--allow={word.replace(',', COMMA)}" for word in self.check.allow]
        return ["--check", f"{self.kind}:{self.check.path}", *allow]
