"""An object that would take a model too long is refused, and ordinary objects of the same models are still read."""

import operator
from dataclasses import dataclass
from functools import reduce
from typing import Annotated, Any, Literal
from unittest import mock
from uuid import UUID

import msgspec
import pytest

from informer import Quantity
from informer._core import work_limits
from informer._core.redaction.constant_reasons import is_constant
from informer._models.builders.class_shape import ClassShape
from informer._models.read import collisions
from tests.bench.growth_models import Branch, Twig, holding, wide
from tests.models.read.test_cost import problems, spying, validator
from tests.models.reading import REQUIRED, each_library, make

pydantic = pytest.importorskip("pydantic")

SAME_HASH = [n * (2**61 - 1) for n in range(2000)]
COLLISIONS = "too many of the same hash"
TOO_MUCH_WORK = "for the model's unions or recursive classes"


def assert_refused(found, words):
    (problem,) = found
    assert words in problem.reason
    assert is_constant(problem.reason)


# ---------------------------------------------------------------------- hashes


@dataclass(frozen=True)
class Port:
    number: int


@pytest.mark.long
@each_library
@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (set[Quantity], [*map(str, SAME_HASH)]),
        (set[Quantity], ["invalid", *map(str, SAME_HASH)]),
        (set[int], [*SAME_HASH[:100], *[0] * 15_000]),
        (frozenset[Port] | None, [{"number": n} for n in SAME_HASH]),
        (dict[int, int], dict.fromkeys(SAME_HASH, 1)),
        (dict[Quantity, int], dict.fromkeys(SAME_HASH, 1)),
        (dict[UUID, int], {str(UUID(int=n)): 1 for n in SAME_HASH}),
        (dict[str, list[set[int]]], {"a": [SAME_HASH[:500]] * 10}),
    ],
    ids=["quantities", "after an invalid one", "repeated", "classes", "keys", "leaf keys", "UUIDs", "several sets"],
)
def test_colliding_hashes_are_refused(library, hint, value):
    """When the entries of a set or a map have the same hash, it should refuse the object."""
    assert_refused(problems(library, hint, value), COLLISIONS)


@pytest.mark.quick_cases(1)
@each_library
@pytest.mark.parametrize(
    ("hint", "value", "length"),
    [
        (set[int], [*range(65_536)], 65_536),
        (set[int], [*range(100_000, 120_000)], 20_000),
        (set[Quantity], ["1Gi", "1024Mi"] * 2000, 1),
        (frozenset[Port], [{"number": 80, "name": f"http-{n}"} for n in range(2000)], 1),
        (dict[int, str], dict.fromkeys(range(4096), "vlan"), 4096),
        (list[int], SAME_HASH, 2000),
    ],
    ids=["ports", "numbers", "equal quantities", "equal classes", "keys", "list"],
)
def test_large_sets_and_maps_are_read(library, hint, value, length):
    """When a large collection has distinct hashes or equal entries, or is a list, it should be read."""
    instance, found = validator(library, hint)(holding(value))
    assert not found
    assert len(instance.it) == length


@pytest.mark.long
@each_library
def test_length_of_sets_and_maps_of_numbers_is_limited(library):
    """When numbers are so many that they could be chosen to probe the same slots, it should refuse them unread."""
    assert_refused(problems(library, set[int], [*range(50_000, 70_001)]), COLLISIONS)
    assert_refused(problems(library, set[int], [*range(20_000), 80]), COLLISIONS)
    assert_refused(problems(library, list[dict[int, int]], [dict.fromkeys(range(60_000, 75_000), 1)] * 2), COLLISIONS)
    assert not problems(library, list[set[int]], [[*range(1000)]] * 30)
    assert not problems(library, set[str], [*map(str, range(20_001))])


@pytest.mark.long
def test_sets_of_ports_share_a_limit():
    """When an object has several large sets of ports, it should read four and refuse five."""
    ports = [*range(21_000)]
    assert not problems("attrs", list[set[int]], [ports] * 4)
    assert_refused(problems("attrs", list[set[int]], [ports] * 5), COLLISIONS)


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    ("library", "name"),
    [
        ("attrs", Annotated[str, msgspec.Meta(max_length=63)]),
        ("pydantic", Annotated[str, pydantic.AfterValidator(lambda name: name.lower())]),
    ],
)
def test_length_of_sets_and_maps_of_validated_strings_is_not_limited(library, name):
    """When the entries are strings with a constraint or a validator, it should read more than 20,000 of them."""
    names = [f"n{n}" for n in range(20_001)]
    assert not problems(library, set[name], names)
    assert not problems(library, dict[name, int], dict.fromkeys(names, 1))


@each_library
def test_strings_are_not_searched_for_collisions(library):
    """When a model hashes only strings, it should not search the object."""
    with spying(collisions, "has_collisions") as search:
        assert not problems(library, dict[str, set[str]], {"a": [*map(str, SAME_HASH)]})
    assert not search.called


# ---------------------------------------------------------------------- unions


def union_of(library: str, classes: int) -> Any:
    """Return a union without a tag, of which only the last class accepts an empty object."""
    failing = [wide(library, f"class{n}x", 5, REQUIRED) for n in range(classes - 1)]
    return reduce(operator.or_, [*failing, wide(library, "last", 5)])


@pytest.mark.long
@pytest.mark.parametrize(("library", "of_items"), [("attrs", "attrs"), ("attrs", "pydantic"), ("pydantic", "pydantic")])
def test_wide_union_has_a_budget(library, of_items, monkeypatch):
    """When thousands of objects are each tried with many classes, it should stop at the budget, but read a few."""
    monkeypatch.setattr(work_limits, "MODEL_STEPS", 500_000)
    hint = list[union_of(of_items, 20)]
    with spying(ClassShape, "read") as read:
        assert_refused(problems(library, hint, [{}] * 5000), TOO_MUCH_WORK)
    assert read.call_count < 15_000
    assert not problems(library, hint, [{"last0": 1}] * 20)


@pytest.mark.long
def test_wide_union_reads_thousands_of_objects():
    """When 3,000 objects match only the last of twenty classes, it should read them."""
    assert not problems("attrs", list[union_of("attrs", 20)], [{"last0": 1, "last1": 1}] * 3000)


def test_recursive_union_pays_only_for_what_it_reads():
    """When a long list is below many levels of a union, it should be read, although a class fails at each level."""
    value: object = {"values": [1] * 100_000}
    for _ in range(40):
        value = {"weight": "", "child": value}
    assert not problems("dataclass", Branch | Twig, value)


# ---------------------------------------------------------------------- recursive pydantic classes


class All(pydantic.BaseModel):
    op: Literal["all"]
    args: list[All | AnyOf | str]


class AnyOf(pydantic.BaseModel):
    op: Literal["any"]
    args: list[All | AnyOf | str]


class TaggedAll(pydantic.BaseModel):
    op: Literal["all"]
    args: list[Annotated[TaggedAll | TaggedAny, pydantic.Field(discriminator="op")] | str]


class TaggedAny(pydantic.BaseModel):
    op: Literal["any"]
    args: list[Annotated[TaggedAll | TaggedAny, pydantic.Field(discriminator="op")] | str]


class Not(pydantic.BaseModel):
    negated: Not | Either | str


class Either(pydantic.BaseModel):
    either: list[Not | Either | str]


type Json = str | bool | list[Json] | dict[str, Json]


def nest(levels: int, wrap: Any, value: object = "x") -> object:
    for _ in range(levels):
        value = wrap(value)
    return value


def expression(levels: int) -> object:
    return nest(levels, lambda inner: {"op": "all", "args": [inner]})


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    ("hint", "value"),
    [(All, expression(20)), (Json, nest(60, lambda inner: {"a": inner}, [0.5] * 100_000))],
    ids=["doubles at each level", "copied at each level"],
)
def test_costly_recursion_does_not_reach_pydantic(hint, value):
    """When the levels of a recursive union multiply pydantic's work, it should refuse the object unvalidated."""
    model = make("pydantic", it=(hint, REQUIRED))
    with mock.patch.object(model, "model_validate_json") as validate:
        assert_refused(problems("attrs", model, {"it": value}), TOO_MUCH_WORK)
    assert not validate.called
    assert_refused(problems("pydantic", hint, value), TOO_MUCH_WORK)


def test_recursive_items_share_one_budget(monkeypatch):
    """When each item of a small object stays within the budget, it should still limit their sum."""
    monkeypatch.setattr(work_limits, "MODEL_STEPS", 200_000)
    assert not problems("attrs", list[All], [expression(8)])
    assert_refused(problems("attrs", list[All], [expression(8)] * 30), TOO_MUCH_WORK)


@pytest.mark.quick_cases(4)
@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (All, expression(12)),
        (All, {"op": "all", "args": [expression(4)] * 1000}),
        (TaggedAll, expression(40)),
        (Not, nest(30, lambda inner: {"negated": {"either": [inner]}})),
        (Json, nest(40, lambda inner: {"a": [inner]})),
        (Json, nest(8, lambda inner: {"a": inner}, [{"name": "x", "ports": ["80"]}] * 5000)),
    ],
    ids=["deep", "wide", "discriminator", "different keys", "list or map", "large"],
)
def test_ordinary_recursion_is_read(hint, value):
    """When a tree is of ordinary size, or only one branch reads each level, it should be read."""
    assert not problems("pydantic", hint, value)


def test_invalid_leaf_of_a_recursive_union_is_located():
    """When one leaf of an ordinary tree is invalid, it should name that leaf."""
    (problem,) = problems("pydantic", Json, {"a": [{"b": 0.5}]})
    assert problem.path == ("it", "a", 0, "b")
