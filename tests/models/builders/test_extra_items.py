"""Classes that give their undeclared keys a type."""

from typing import Annotated, Never, NoReturn, ReadOnly, TypedDict

import pytest

from informer import InformerFactory
from informer._models.read.reader import Reader, UnfitError
from tests.models.reading import REQUIRED, THINGS, make, named, problems, read, thing

pydantic = pytest.importorskip("pydantic")


class Limits(TypedDict, extra_items=int):
    cpu: int


class MemoryLimits(Limits, total=False):
    memory: int


class LimitsOf[T](TypedDict, extra_items=T):
    cpu: T


class IntLimits(LimitsOf[int]):
    pass


class RepeatedLimits(LimitsOf[int], extra_items=int):
    pass


class AnyLimits(TypedDict, extra_items=ReadOnly[object]):
    cpu: int


class OnlyCpu(AnyLimits, closed=True):
    pass


class StillOnlyCpu(OnlyCpu):
    pass


class ModelLimits(pydantic.BaseModel, extra="allow"):
    __pydantic_extra__: dict[str, int]
    cpu: int


def with_limits(library, hint):
    return make(library, limits=(hint, REQUIRED))


GPU = {"cpu": 1, "gpu": 2}
each_typed_class = pytest.mark.parametrize("limits", [Limits, MemoryLimits, LimitsOf[int], RepeatedLimits, ModelLimits])


@pytest.mark.parametrize("library", ["attrs", "dataclass", "msgspec"])
@pytest.mark.parametrize(
    "limits", [Limits, MemoryLimits, LimitsOf[int], IntLimits, AnyLimits, list[Limits] | None, tuple[str, Limits]]
)
def test_extra_items_are_refused_outside_pydantic(library, limits):
    """When a TypedDict or its base has `extra_items`, it should refuse the model instead of dropping those keys."""
    with pytest.raises(TypeError, match=r"declares extra_items.* use dict\[str, \.\.\.\].* or remove extra_items"):
        Reader(with_limits(library, limits), THINGS)


async def test_extra_items_are_refused_when_the_informer_is_created(server):
    """When a model has `extra_items`, it should raise before any object is read."""
    async with server.api_client() as api, InformerFactory(api) as factory:
        with pytest.raises(TypeError, match="Limits declares extra_items"):
            factory.informer(THINGS, model=with_limits("attrs", Limits))


@pytest.mark.parametrize(
    ("limits", "expected"),
    [
        (dict[str, int], GPU),
        (TypedDict("Limits", {"cpu": int}), {"cpu": 1}),
        (TypedDict("Limits", {"cpu": int}, closed=True), {"cpu": 1}),
        (TypedDict("Limits", {"cpu": int}, extra_items=Never), {"cpu": 1}),
    ],
)
@pytest.mark.parametrize("library", ["attrs", "pydantic"])
def test_remedies_and_closed_classes_are_read(library, limits, expected):
    """When a model has a dict, or a TypedDict that promises no further keys, it should read the object."""
    assert read(with_limits(library, limits), {"limits": GPU}).limits == expected


@pytest.mark.parametrize(
    "limits", [OnlyCpu, StillOnlyCpu, TypedDict("Limits", {"cpu": int}, extra_items=ReadOnly[NoReturn])]
)
def test_subclass_may_close_its_base(limits):
    """When a TypedDict closes its base, or allows no value for other keys, it should read the declared keys."""
    assert read(with_limits("attrs", limits), {"limits": GPU}).limits == {"cpu": 1}


@each_typed_class
def test_pydantic_keeps_typed_extras(limits):
    """When pydantic reads undeclared keys of the declared type, it should keep them, and treat null as absent."""
    assert dict(read(with_limits("pydantic", limits), {"limits": GPU | {"tpu": None}}).limits) == GPU


@each_typed_class
def test_pydantic_does_not_coerce_typed_extras(limits):
    """When an undeclared key has a string for an integer, it should reject it, also after objects with a valid one."""
    reader = Reader(with_limits("pydantic", limits), THINGS)
    for _ in range(4):
        reader.read(thing({"limits": GPU}))
    with pytest.raises(UnfitError) as caught:
        reader.read(thing({"limits": {"cpu": 1, "gpu": "2"}}))
    assert [(one.path_text, one.expected) for one in caught.value.problems] == [("limits.gpu", "an integer")]


def test_extra_items_that_pydantic_does_not_inherit_are_refused():
    """When pydantic ignores the `extra_items` of a generic base, it should refuse the model instead of dropping keys."""
    with pytest.raises(TypeError, match=r"IntLimits declares extra_items.* repeat extra_items in the subclass"):
        Reader(with_limits("pydantic", IntLimits), THINGS)


def test_typed_extras_are_not_coerced_in_a_class_without_attributes():
    """When a TypedDict declares only `extra_items`, it should check them like the values of a map."""
    model = with_limits("pydantic", TypedDict("Limits", {}, extra_items=int))
    assert read(model, {"limits": GPU}).limits == GPU
    assert [path for path, _ in named(model, {"limits": {"gpu": "2"}})] == ["limits.gpu"]


def test_key_in_another_style_is_not_taken_for_an_extra():
    """When an object spells a declared key in another style, it should report it although extras are allowed."""
    model = with_limits("pydantic", TypedDict("Limits", {"maxPods": int}, total=False, extra_items=int))
    assert [one.path_text for one in problems(model, {"limits": {"max_pods": 1}})] == ["limits.max_pods"]


def test_typed_extras_may_ask_for_coercion():
    """When the type of the extras has `Field(strict=False)`, it should coerce their values."""
    limits = TypedDict("limits", {"cpu": int}, extra_items=Annotated[int, pydantic.Field(strict=False)])  # noqa: UP013
    assert read(with_limits("pydantic", limits), {"limits": {"cpu": 1, "gpu": "2"}}).limits == GPU
