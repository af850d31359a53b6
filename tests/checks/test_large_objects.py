"""What the built-in checks do with a large object. The tests count work, and never time."""

from __future__ import annotations

import json
from difflib import SequenceMatcher
from itertools import islice
from unittest import mock

import pytest

from informer import FieldCheck, KubeObject, Problem, checks
from informer._codec import fields
from informer.checks import _field_checks as field_checks
from informer.checks._by_name import KINDS
from informer.checks._field_checks import MisspeltPaths


def with_spec(spec: object) -> KubeObject:
    return KubeObject.parse(json.dumps({"metadata": {"name": "a"}, "spec": spec}).encode())


@pytest.mark.parametrize("kind", [kind for kind in KINDS if kind != "enum"])
def test_field_check_builds_only_the_problems_that_are_read(kind: str) -> None:
    """When 1,000 items are invalid and the caller reads three problems, it should build only those three."""
    item = None if kind == "required" else 1 if kind in {"array", "object"} else []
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
    with mock.patch.object(fields, "list_elements", wraps=fields.list_elements) as parse:
        (problem,) = checks.duration("spec.route.timeout")(with_spec({"route": nested}))
    assert problem.path_text == "spec.route"
    assert parse.call_count < 30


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
