"""How an informer runs many field checks together. The tests count work, and never time."""

from itertools import chain, repeat
from random import Random
from unittest import mock

import pytest

from informer import FieldCheck, KubeObject, checks
from informer._codec import field_search, fields
from informer._degraded.validator import Validator
from informer.checks._by_name import KINDS
from informer.checks._field_check_group import FieldCheckGroup
from tests.checks.test_large_objects import with_spec

ITEMS = [{"name": number} for number in range(1000)]
EACH_FIELD = {f"field{number}": 0 for number in range(36)}


def work_for(kind: str, path: str, count: int, items: list[object]) -> tuple[int, int]:
    """Return how many values the library visits, and how many objects it splits, for a number of checks."""
    validate = Validator([KINDS[kind](f"{path}.field{number}") for number in range(count)], None)
    obj = with_spec({"items": items})
    search = field_search.Search
    with (
        mock.patch.object(search, "_visit", autospec=True, side_effect=search._visit) as visit,
        mock.patch.object(fields, "_members", wraps=fields._members) as split,
    ):
        assert validate(obj)[1]
        validate.misspelt.look_into(obj.raw)
    return visit.call_count, split.call_count


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    ("kind", "path", "items"),
    [
        ("duration", "spec.items[*]", [*ITEMS, EACH_FIELD]),
        ("duration", "spec.items[*]", [*ITEMS, 1]),
        ("duration", "spec.items[*]", [*range(1000)]),
        ("duration", "spec.items[*]", [[{"name": number} for number in range(2000)]]),
        ("absent", "spec.items[*]", [*ITEMS, EACH_FIELD]),
        ("required", "spec.items[*].inner", [*ITEMS, {"inner": {}}]),
        ("duration", "spec.items[*].inner[*]", [{"inner": [item]} for item in [*ITEMS, EACH_FIELD]]),
    ],
    ids=["last item", "last is a number", "numbers", "list as item", "absent", "required", "nested"],
)
def test_checks_share_the_walk_over_a_list(kind: str, path: str, items: list[object]) -> None:
    """When 36 checks lead through a long list of different items, it should walk that list as often as for one."""
    for one, many in zip(work_for(kind, path, 1, items), work_for(kind, path, 36, items), strict=True):
        assert 0 < one <= many <= one + 2 * 36


def test_check_with_enough_problems_does_not_end_the_others() -> None:
    """When one check rejects the first 200 items, it should still find the other check's problem in the last one."""
    group = FieldCheckGroup({0: checks.duration("spec[*].a"), 1: checks.duration("spec[*].b")})
    problems = group.problems(with_spec([*[{"a": 0}] * 200, {"b": 0}]))
    assert len([*problems[0]]) == 101
    assert [problem.path_text for problem in problems[1]] == ["spec[200].b"]


def test_rule_that_raises_does_not_end_the_others() -> None:
    """When one rule raises for the first item, it should report that and the other check's problem."""
    raising = FieldCheck("spec[*].a", lambda raw: None if 1 / int(raw) else "", "a number")
    problems = Validator([raising, checks.duration("spec[*].b")], None)(with_spec([{"a": 0}, {"b": 0}]))[1]
    assert problems[0].reason.startswith("the check of spec[*].a raised ZeroDivisionError")
    assert [problem.path_text for problem in problems[1:]] == ["spec[1].b"]


def test_rules_that_raise_share_the_walk_over_a_list() -> None:
    """When 36 rules raise for the last item of a long list, it should not walk the list again for each of them."""
    some = [FieldCheck(f"spec[*].{name}", lambda raw: None if 1 / int(raw) else "", "a number") for name in EACH_FIELD]
    with mock.patch.object(fields, "_members", wraps=fields._members) as split:
        problems = Validator(some, None)(with_spec([*ITEMS, EACH_FIELD]))[1]
    assert ["raised ZeroDivisionError" in problem.reason for problem in problems] == [True] * 36
    assert split.call_count < 2 * len(ITEMS)


def test_rule_that_raises_is_not_applied_to_later_items() -> None:
    """When a rule raises for the first of many items, it should not be applied to the others."""
    rule = mock.Mock(side_effect=OSError)
    assert Validator([FieldCheck("spec[*].name", rule, "a number")], None)(with_spec(ITEMS))[1]
    assert {call.args for call in rule.call_args_list} == {(b"0",)}


def test_rule_that_raises_only_once_is_applied_again() -> None:
    """When a rule does not raise a second time, it should report the rule's verdict."""
    rule = mock.Mock(side_effect=chain([OSError], repeat("too small")))
    problems = Validator([FieldCheck("spec.a", rule, "a number", required=True)], None)(with_spec({"a": 0}))[1]
    assert [problem.reason for problem in problems] == ["too small"]


def test_valid_object_of_many_tiny_items_is_accepted_without_a_projection() -> None:
    """When 36 checks lead through 60,000 empty items, it should accept them without a wide struct for each."""
    validate = Validator([checks.duration(f"spec[*].{name}") for name in EACH_FIELD], None)
    with mock.patch.object(fields._Tree, "passes") as passes:
        assert not validate(with_spec([*[{}] * 60_000, {"field0": "1s"}]))[1]
        assert validate(with_spec([*[{}] * 60_000, {"field0": "1"}]))[1]
    assert not passes.called


@pytest.mark.parametrize("count", [1, 60_000])
def test_whitespace_before_an_object_is_ignored(count: int) -> None:
    """When the JSON of a valid object starts with a line break, it should be accepted whatever its size."""
    some = [checks.duration(f"spec[*].{name}") for name in EACH_FIELD]
    obj = KubeObject.parse(b"\n " + with_spec([{}] * count).raw)
    assert not Validator(some, None)(obj)[1]
    assert not [*some[0](obj)]


@pytest.mark.parametrize("count", [1, 60_000])
def test_valid_object_is_not_searched_for_a_few_checks(count: int) -> None:
    """When two checks accept an object, it should not start a search, even for a long list."""
    validate = Validator([checks.duration("spec[*].timeout"), checks.duration("spec[*].interval")], None)
    with mock.patch.object(field_search.Search, "first") as first:
        assert not validate(with_spec([{"timeout": "1s"}] * count))[1]
    assert not first.called


def test_required_check_does_not_search_the_projected_fields() -> None:
    """When the projection accepts its fields, it should not split them again beside a required field."""
    validate = Validator([KINDS["required"]("spec[*].name"), checks.duration("spec[*].probe.timeout")], None)
    obj = with_spec([{**item, "probe": {"timeout": "1s"}} for item in ITEMS])
    with mock.patch.object(fields, "_members", wraps=fields._members) as split:
        assert not validate(obj)[1]
    assert split.call_count == 1 + len(ITEMS)


def test_direct_call_judges_only_up_to_the_problem_that_is_read() -> None:
    """When a caller reads only the first problem in nested lists, it should apply the rule only once."""
    rule = mock.Mock(return_value="too small")
    problems = FieldCheck("spec[*][*].name", rule, "a number")(with_spec([ITEMS, ITEMS]))
    assert not rule.called
    assert next(iter(problems)).path_text == "spec[0][0].name"
    assert rule.call_count == 1


def test_long_list_in_place_of_an_object_keeps_its_hint() -> None:
    """When a path lacks the `[*]` for a list of 30 kB, it should suggest that instead of a command."""
    (problem,) = checks.duration("spec.items.timeout")(with_spec({"items": ITEMS * 2}))
    assert problem.no_command.endswith("write its path as spec.items[*].timeout")


def test_unreadable_field_name_does_not_break_the_search_for_misspelled_paths() -> None:
    """When a name beside a checked field is not UTF-8, it should report the object and go on looking for typos."""
    validate = Validator([checks.duration("spec.timeout"), KINDS["required"]("spec.name")], None)
    obj = KubeObject.parse(with_spec({"?": 1}).raw.replace(b"?", b"\xff"))
    assert "not readable as JSON" in validate(obj)[1][0].reason
    validate.misspelt.look_into(obj.raw)
    validate.misspelt.look_into(with_spec({"timeuot": "1s"}).raw)
    assert validate.misspelt.names() == {"spec.timeout": "timeuot"}


def random_value(rng: Random, depth: int) -> object:
    match rng.randrange(5) if depth else 0:
        case 0:
            return rng.choice([None, 1, "1s", "x"])
        case 1:
            return [random_value(rng, depth - 1) for _ in range(rng.randrange(4))]
        case _:
            return {name: random_value(rng, depth - 1) for name in rng.sample("ab", rng.randrange(3))}


@pytest.mark.long
def test_group_finds_what_each_check_finds_alone() -> None:
    """When random checks with overlapping paths run together, each should have the problems that it has alone."""
    rng = Random(0)
    for _ in range(200):
        paths = ["spec" + "".join(rng.choices([".a", ".b", "[*]"], k=rng.randrange(4))) for _ in range(6)]
        some = [KINDS[rng.choice(["duration", "object", "required", "absent"])](path) for path in paths]
        obj = with_spec(random_value(rng, 4))
        together = FieldCheckGroup(dict(enumerate(some))).problems(obj)
        for position, check in enumerate(some):
            assert [*together.get(position, ())] == [*check(obj)], (check.path, obj.raw)
