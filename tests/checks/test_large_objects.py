"""What the built-in checks do with a large object. The tests count work, and never time."""

import json
from difflib import SequenceMatcher
from itertools import islice
from random import Random
from typing import Any
from unittest import mock

import pytest

from informer import FieldCheck, KubeObject, Problem, checks
from informer._codec import fields
from informer._core import work_limits
from informer._core.invalid import secret_values
from informer._core.invalid.problems import QUOTES_A_SECRET
from informer._degraded.validator import Validator
from informer.checks import _crd_schema as crd_schema
from informer.checks import _field_checks as field_checks
from informer.checks._by_name import KINDS
from informer.checks._field_checks import MisspeltPaths
from tests.checks.schema_cases import crd

TEXT = {"type": "string"}
TOO_MUCH = "too large or complex for checks.schema; shorten its longest lists and strings"


def with_spec(spec: object) -> KubeObject:
    return KubeObject.parse(json.dumps({"metadata": {"name": "a"}, "spec": spec}).encode())


@pytest.mark.parametrize("kind", [kind for kind in KINDS if kind != "enum"])
def test_field_check_builds_only_the_problems_that_are_read(kind: str) -> None:
    """When 1,000 items are invalid and the caller reads three problems, it should build only those three."""
    item: object = None if kind == "required" else 1 if kind in {"array", "object"} else []
    with mock.patch.object(field_checks, "Problem", wraps=Problem) as built:
        problems = [*islice(KINDS[kind]("spec.items[*]")(with_spec({"items": [item] * 1000})), 3)]
    assert [problem.path[-1] for problem in problems] == [0, 1, 2]
    assert built.call_count == 3


def test_repeated_valid_item_is_judged_once() -> None:
    """When a list repeats a valid item and an invalid one, it should judge the first once and report each of the others."""
    rule = mock.Mock(side_effect=lambda raw: None if raw == b"1" else "not one")
    items = [{"n": 1}] * 1000 + [{"n": 2}] * 2
    problems = FieldCheck("spec.items[*].n", rule, "one")(with_spec({"items": items}))
    assert [problem.path_text for problem in problems] == ["spec.items[1000].n", "spec.items[1001].n"]
    assert rule.call_count == 3


def test_hint_for_nested_lists_needs_few_passes() -> None:
    """When 300 nested lists stand in place of an object, it should not parse each of them again for each level."""
    nested = json.loads("[" * 300 + "{}" + "]" * 300)
    with mock.patch.object(fields, "_elements", wraps=fields._elements) as parse:
        (problem,) = checks.duration("spec.route.timeout")(with_spec({"route": nested}))
    assert problem.path_text == "spec.route"
    assert 0 < parse.call_count < 30


def test_fields_that_the_items_lack_cost_no_calls() -> None:
    """When a dozen checks name fields that 1,000 items lack, an informer should not visit each item for each check."""
    validate = Validator([checks.duration(f"spec.items[*].field{number}") for number in range(12)], None)
    items = [{"name": str(number)} for number in range(1000)]
    with mock.patch.object(fields._Node, "fine", autospec=True, side_effect=fields._Node.fine) as fine:
        assert not validate(with_spec({"items": items}))[1]
    assert 12 < fine.call_count < 20
    problems = validate(with_spec({"items": [*items, None, {"field11": 0}]}))[1]
    assert [problem.path_text for problem in problems] == ["spec.items[1001].field11"]


def test_hint_for_a_misspelled_path_compares_few_names() -> None:
    """When an object has 5,000 keys beside a misspelled one, it should compare at most 1,000 of them."""
    paths = MisspeltPaths([checks.duration("spec.timeuot")])
    spec = {"timeout": "1s"} | {f"key{number}": 0 for number in range(5000)}
    with mock.patch.object(SequenceMatcher, "real_quick_ratio", return_value=1.0) as compared:
        paths.look_into(with_spec(spec).raw)
    assert paths.names() == {"spec.timeuot": "timeout"}
    assert compared.call_count == 1000


def test_exponent_may_have_thousands_of_leading_zeros() -> None:
    """When a quantity's exponent has more digits than `int` accepts, it should be judged by its value, as in Go."""
    check = checks.quantity("spec")
    assert not [*check(with_spec(f"e{'0' * 5000}1"))]
    assert [problem.reason for problem in check(with_spec(f"e-{'0' * 5000}10"))] == [
        "not a quantity: there is no number"
    ]


def list_of(items: dict[str, Any], **keywords: Any) -> checks.SchemaCheck:
    return checks.schema(crd({"type": "array", "items": items, **keywords}))


@pytest.mark.parametrize(
    ("items", "last"), [(100, "spec[99]"), (101, "and more problems"), (5000, "and more problems")]
)
def test_schema_check_stops_after_101_problems(items: int, last: str) -> None:
    """When every item violates the schema, an informer should build at most 101 problems, and say if there are more."""
    with mock.patch.object(crd_schema, "Problem", wraps=Problem) as built:
        problems = Validator([list_of(TEXT)], None)(with_spec([0] * items))[1]
    assert built.call_count == min(items, 101)
    assert str(problems[-1]).startswith(last)


def test_caller_that_filters_gets_every_problem() -> None:
    """When a check wraps `checks.schema` and ignores its first 500 problems, it should still get the one after them."""
    problems = [*list_of(TEXT | {"maxLength": 1})(with_spec([0] * 500 + ["long"]))]
    assert len(problems) == 501
    assert [problem.path_text for problem in problems if problem.reason == "too long"] == ["spec[500]"]


@pytest.mark.parametrize(
    ("items", "spec"),
    [
        ({"type": "object", "properties": {f"a{n}": TEXT | {"default": "x"} for n in range(30)}}, [{}] * 2000),
        ({"type": "integer", "anyOf": [{"minimum": n} for n in range(30, -1, -1)]}, [0] * 2000),
        ({"type": "integer", "allOf": [{"maximum": n} for n in range(30)]}, [0] * 2000),
        (TEXT | {"pattern": "a.{20}c"}, ["".join(Random(0).choices("ab", k=6000)) + "a" * 21 + "c"]),
    ],
    ids=["defaults", "anyOf", "allOf", "pattern"],
)
def test_object_that_multiplies_the_work_is_refused(items: dict[str, Any], spec: list[Any]) -> None:
    """When a valid object exceeds the limit on work, it should be refused, even if the pattern's cache is warm."""
    check = list_of(items)
    assert not [*check(with_spec(spec))]
    with mock.patch.object(work_limits, "SCHEMA_STEPS", work_limits.SCHEMA_STEPS // 250):  # for 6 kB instead of 1.5 MB
        (problem,) = check(with_spec(spec))
    assert (str(problem), problem.no_command) == (TOO_MUCH, "use kubectl edit")


@pytest.mark.parametrize(
    ("check", "spec"),
    [
        (
            list_of(TEXT | {"anyOf": [{"format": name} for name in ("ipv4", "ipv6", "cidr")]}),
            [f"10.{n // 256}.{n % 256}.0/24" for n in range(1900)],
        ),
        (list_of(TEXT | {"pattern": "^[A-Za-z0-9+/]*={0,2}$", "format": "byte"}), ["YWJj" * 7500]),
        (list_of({"type": "integer", "format": "int32", "minimum": 0, "maximum": 9}), [0] * 15_000),
        (
            list_of(
                {
                    "type": "object",
                    "required": ["host"],
                    "properties": {
                        "host": TEXT
                        | {"maxLength": 253, "pattern": r"^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?(\.[a-z]+)*$"},
                        "protocol": TEXT | {"default": "TCP", "enum": ["TCP", "UDP"]},
                    },
                },
                **{"x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["host", "protocol"]},
            ),
            [{"host": f"h{n}.test"} for n in range(1500)],
        ),
    ],
    ids=["networks", "file", "numbers", "routes"],
)
def test_largest_ordinary_object_is_within_the_limit(check: checks.SchemaCheck, spec: list[Any]) -> None:
    """When an ordinary object has a fiftieth of 1.5 MB, it should need less than a fiftieth of the limit on work."""
    with mock.patch.object(work_limits, "SCHEMA_STEPS", work_limits.SCHEMA_STEPS // 50):
        assert not [*check(with_spec(spec))]


@pytest.mark.parametrize("name", ["string", "password"])
def test_format_that_accepts_everything_is_no_work(name: str) -> None:
    """When the API server ignores a format, as Istio's `string`, it should not bring an object closer to the limit."""
    with mock.patch.object(work_limits, "SCHEMA_STEPS", 100):
        assert not [*list_of(TEXT | {"format": name})(with_spec(["a" * 1000]))]


def test_too_many_passwords_hide_reasons_without_a_search() -> None:
    """When an object has more passwords than are searched for, it should hide every reason that is not a constant."""
    passwords = [f"sunflower-{number}" for number in range(10_000)]
    spec = {"passwords": passwords, "size": 2}
    parts = {"passwords": {"type": "array", "items": TEXT | {"format": "password"}}, "size": {"maximum": 1}}

    def quoting(_: KubeObject) -> list[Problem]:
        return [Problem(("spec", "user"), "", f"cannot log in with {passwords[-1]}")]

    validate = Validator([checks.schema(crd({"type": "object", "properties": parts})), quoting], None)
    with mock.patch.object(secret_values, "spellings_of") as spelled:
        problems = validate(with_spec(spec))[1]
    assert [problem.reason for problem in problems] == ["too large", QUOTES_A_SECRET]
    assert not spelled.called
