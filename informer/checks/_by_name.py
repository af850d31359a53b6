"""Maps the names in `--check TYPE:FIELD` to checks. `scan --error` uses the same names to propose a check."""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import get_args

from attrs import evolve, frozen

from informer._codec.field_search import Found
from informer._codec.fields import Steps
from informer._core.invalid.fix_values import A_VALUE
from informer._core.invalid.problems import JSON_TYPES, Problem
from informer.checks import _field_checks as field_checks
from informer.checks._field_checks import FieldCheck, parsed
from informer.checks._value_types import TypeName, of_type

UNKNOWN_FIELD = "no value is right for a field that the program does not know; rename or remove it"
COMMA = "\\,"  # An escaped comma inside a value of --allow.


def _required(path: str) -> FieldCheck:
    # The field's type is unknown, so the fix command must be able to store any type.
    check = FieldCheck(path, lambda _: None, A_VALUE, nullable=False, required=True, expected_types=JSON_TYPES)
    return for_a_string(check) if _is_label_or_annotation(parsed(check).steps) else check


def for_a_string(check: FieldCheck) -> FieldCheck:
    """Return a copy of a `required` check whose fix command always stores a string."""
    return evolve(check, expected_types=("string",))


def _is_label_or_annotation(steps: Steps) -> bool:
    """Return whether the path names a label or an annotation, also in a template or a label selector."""
    match steps:
        case [*_, "metadata", "labels" | "annotations", _] | [*_, "matchLabels", _]:
            return True
    return False


class _Absent(FieldCheck):
    """A check that a field is absent, for fields that a strict decoder rejects as unknown."""

    __slots__ = ()

    def _problems(self, results: Iterable[Found]) -> Iterator[Problem]:
        return (evolve(problem, no_command=UNKNOWN_FIELD) for problem in super()._problems(results))


KINDS: Mapping[str, Callable[[str], FieldCheck]] = {
    "duration": field_checks.duration,
    "quantity": field_checks.quantity,
    "int-or-string": field_checks.int_or_string,
    "timestamp": field_checks.timestamp,
    **{name: partial(of_type, name=name) for name in get_args(TypeName.__value__)},
    "required": _required,
    "absent": lambda path: _Absent(path, lambda _: "an unknown field", ""),
}


@frozen
class CheckOption:
    """One `--check` option.

    Attributes:
        kind: The name of the check, a key of `KINDS`.
        check: The check itself.
    """

    kind: str
    check: FieldCheck

    @classmethod
    def of(cls, kind: str, path: str, allow: Sequence[str] = ()) -> CheckOption:
        """Create the check named `kind` for a field path. The check also accepts the strings in `allow`.

        Raises:
            KeyError: `kind` is not a key of `KINDS`.
            ValueError: The path is malformed, or the kind is `enum` and `allow` is empty.
        """
        return cls(kind, of_type(path, "enum", allow=allow) if kind == "enum" else KINDS[kind](path).allowing(allow))

    @property
    def arguments(self) -> Sequence[str]:
        """The command-line arguments that request this check."""
        allow = [f"--allow={word.replace(',', COMMA)}" for word in self.check.allow]
        return ["--check", f"{self.kind}:{self.check.path}", *allow]
