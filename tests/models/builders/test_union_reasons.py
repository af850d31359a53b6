"""The reason for an invalid scalar in a union comes from the branch for the scalar's type."""

from itertools import permutations
from typing import Annotated, Literal, Union

import pytest
from msgspec import Meta

from informer import Duration
from informer._models.shapes.base import Plain
from tests.models.reading import REQUIRED, each_library, make, problems

PERCENT = "^(100|[1-9]?[0-9])%$"


def constrained(library):
    if library == "pydantic":
        pydantic = pytest.importorskip("pydantic")
        return {int: pydantic.PositiveInt, float: pydantic.PositiveFloat, str: pydantic.constr(pattern=PERCENT)}
    positive = Meta(gt=0)
    return {
        int: Annotated[int, positive],
        float: Annotated[float, positive],
        str: Annotated[str, Meta(pattern=PERCENT)],
    }


def problem_of(library, branches, value):
    (problem,) = problems(make(library, limit=(Union[*branches], REQUIRED)), {"limit": value})
    return problem


@pytest.mark.quick_cases(1)
@each_library
@pytest.mark.parametrize(
    ("value", "meant", "other"),
    [
        ("150%", str, int),
        ("0", str, int),
        ("", str, float),
        (0, int, str),
        (-1, float, str),
        (-1.5, float, str),
        (-1.5, float, int),
    ],
)
def test_reason_names_the_violated_constraint(library, value, meant, other):
    """When a value violates its branch's constraint, it should give that branch's reason, and expect either type."""
    hints = constrained(library)
    alone = problem_of(library, [hints[meant]], value)
    assert (PERCENT in alone.reason) == (meant is str)
    for branches in permutations([hints[meant], hints[other]]):
        problem = problem_of(library, branches, value)
        assert (problem.path, problem.value, problem.reason) == (("limit",), alone.value, alone.reason)
        assert len(problem.expected_types) == 2  # the fix command is built from these


@each_library
@pytest.mark.parametrize("strings", [Literal["auto"], Duration])
def test_reason_beside_a_branch_for_certain_strings(library, strings):
    """When the other branch is a literal or a duration, it should explain a number as a number, and a string as a string."""
    number = constrained(library)[int]
    for branches, value, meant in (
        ([strings, number], 0, number),
        ([number, strings], 1.5, number),
        ([number, strings], "x", strings),
    ):
        assert problem_of(library, branches, value).reason == problem_of(library, [meant], value).reason


@pytest.mark.parametrize(("meant", "value"), [(int, "10s"), (int, []), (float, "x"), (bool, "maybe"), (str, 1)])
def test_reason_does_not_ask_for_null(meant, value):
    """When None is a branch of its own, as with `SkipJsonSchema`, it should give the reason of the other branch."""
    null = pytest.importorskip("pydantic.json_schema").SkipJsonSchema[None]
    assert problem_of("pydantic", [meant, null], value).reason == problem_of("pydantic", [meant], value).reason


def test_no_branch_reads_the_value_twice(monkeypatch):
    """When no branch accepts a value, it should choose the reason without reading the value again."""
    branches = constrained("attrs").values()
    reads = []
    read = Plain.read
    monkeypatch.setattr(
        Plain, "read", lambda self, raw, path, found: reads.append(path) or read(self, raw, path, found)
    )
    problem_of("attrs", branches, "150%")
    assert reads.count(("limit",)) == 1  # only one branch takes a string
