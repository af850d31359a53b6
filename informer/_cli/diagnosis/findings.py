"""The verdict on a suspect field, and its conversion to a `Problem` for each object."""

from enum import Enum, auto

from attrs import evolve, frozen

from informer._codec.field_search import Found
from informer._codec.fields import Steps
from informer._core.invalid.problems import JsonType, Problem
from informer.checks._by_name import UNKNOWN_FIELD, CheckOption
from informer.checks._field_checks import FieldCheck, parsed


class Verdict(Enum):
    """The verdict on a suspect field. Both `*_IN_DOUBT` verdicts are reported as "possible"."""

    GOOD = auto()
    FIELD_IN_DOUBT = auto()
    KIND_IN_DOUBT = auto()  # The field is invalid if the error is about this resource, which is uncertain.
    BAD = auto()


DOUBTS = {
    Verdict.FIELD_IN_DOUBT: "the error may be about another field; the program's types or manual decide",
    Verdict.KIND_IN_DOUBT: "the error may be about another kind; naming the RESOURCE that the program reads decides",
}


@frozen
class Finding:
    """The verdict on one suspect field, with what is needed to report it.

    Attributes:
        steps: The field path.
        option: The `--check` that finds the same fault, if there is one.
        wanted: The check that corresponds to the error, if one is known.
        types: The JSON types of a valid value, used if the check does not specify them.
        is_in_struct: Whether the error names only a struct around the field. `wanted` then replaces a missing `option`.
    """

    verdict: Verdict
    steps: Steps
    option: CheckOption | None
    wanted: FieldCheck | None
    types: tuple[JsonType, ...]
    is_in_struct: bool = False

    def problem(self, found: Found) -> Problem:
        """Return the problem for one value of this field."""
        value = found.raw.decode("utf-8", "backslashreplace")
        check = self.option.check if self.option else None
        if check is None and self.is_in_struct:
            check = self.wanted if self.wanted and parsed(self.wanted).judge(found.raw) else None
        reason = "missing" if not found.raw else (check and parsed(check).judge(found.raw)) or "the program refuses it"
        if (check := check or (self.wanted if found.raw == b"null" else None)) is None:
            problem = Problem(found.path, value, reason, expected_types=self.types)
        else:
            # A `required` check accepts every type, so the types from the schema or the error are more precise.
            types = self.types if check.required else check.expected_types or self.types
            problem = Problem(
                found.path,
                value,
                reason,
                check.expected,
                expected_is_constant=True,
                expected_types=types or check.expected_types,
                expected_is_plain=check.expected_is_plain,
            )
        if self.verdict in DOUBTS:
            return evolve(problem, no_command=DOUBTS[self.verdict])
        if self.option and self.option.kind == "absent":
            return evolve(problem, no_command=UNKNOWN_FIELD)
        return problem
