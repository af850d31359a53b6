"""Models in a module without `from __future__ import annotations`, whose annotations Python evaluates on demand."""

import dataclasses
from datetime import date
from typing import TYPE_CHECKING, Annotated, ClassVar, Literal, NotRequired, Optional, TypedDict

import attrs
import msgspec
import pytest

from informer._models.read.reader import Reader
from tests.models.reading import THINGS, named, read

if TYPE_CHECKING:
    from decimal import Context

type Ports = list[Port]
type Port = Annotated[int, msgspec.Meta(ge=1)]
type ByName[T] = dict[str, T]


@attrs.define
class WithAttrs:
    rules: ByName[Rule[Ports]]
    parent: WithAttrs | None = None
    context: ClassVar[Context]


@dataclasses.dataclass
class WithDataclass:
    rules: ByName[Rule[Ports]]
    parent: WithDataclass | None = None
    context: ClassVar[Context]


class WithStruct(msgspec.Struct):
    rules: ByName[Rule[Ports]]
    parent: WithStruct | None = None


class WithTypedDict(TypedDict):
    rules: ByName[Rule[Ports]]
    parent: NotRequired[WithTypedDict]


@attrs.define
class Rule[T = str]:
    to: T


@pytest.mark.parametrize("model", [WithAttrs, WithDataclass, WithStruct, WithTypedDict])
def test_later_classes_and_aliases_are_resolved(model):
    """When a model names itself, a later generic class and `type` aliases without quotes, it should enforce them all."""
    assert read(model, {"rules": {"web": {"to": [80]}}}) == model(rules={"web": Rule([80])})
    invalid = {"rules": {}, "parent": {"rules": {"web": {"to": [0]}}}}
    assert named(model, invalid) == [("parent.rules.web.to[0]", "0")]


def test_default_of_a_type_parameter_is_enforced():
    """When a generic model has no type argument, it should validate against the default of its type parameter."""
    assert named(Rule, {"to": 1}) == [("to", "1")]


@pytest.mark.parametrize("decorate", [attrs.define, dataclasses.dataclass])
def test_later_local_class_is_resolved(decorate):
    """When a model in a function names a class that the function defines later, it should read that class."""

    @decorate
    class Outer:
        inner: list[Inner]

    @decorate
    class Inner:
        size: int

    assert read(Outer, {"inner": [{"size": 1}]}) == Outer([Inner(1)])


@pytest.mark.parametrize("decorate", [attrs.define, dataclasses.dataclass])
def test_name_for_type_checkers_is_refused(decorate):
    """When an attribute's type is imported only under TYPE_CHECKING, it should refuse the model and name the remedy."""

    @decorate
    class Spec:
        contexts: list[Context]

    with pytest.raises(TypeError, match=r"Spec.contexts cannot be resolved: .*Context.* not under TYPE_CHECKING"):
        Reader(Spec, THINGS)


def test_pydantic_model_with_aliases_is_read():
    """When a pydantic model names itself and `type` aliases without quotes, it should validate them."""
    pydantic = pytest.importorskip("pydantic")

    class Spec(pydantic.BaseModel):
        sizes: ByName[int]
        parent: Spec | None = None

    assert named(Spec, {"sizes": {}, "parent": {"sizes": {"web": "x"}}}) == [("parent.sizes.web", '"x"')]


def plain(cls):
    return cls


each_kind = pytest.mark.parametrize(
    ("decorate", "base"),
    [(attrs.define, object), (dataclasses.dataclass, object), (plain, msgspec.Struct)],
    ids=["attrs", "dataclass", "msgspec"],
)


@each_kind
def test_attribute_may_have_the_name_of_its_type(decorate, base):
    """When an attribute has the name of a type, it should read that type for it and for the other attributes."""

    @decorate
    class Window(base):
        start: date
        date: Optional[date] = None  # noqa: UP045 - unlike `None | None`, this evaluates without an error

    day = date(2030, 1, 31)
    assert read(Window, {"start": "2030-01-31", "date": "2030-01-31"}) == Window(day, day)
    assert named(Window, {"start": "2030-01-31", "date": "x"}) == [("date", '"x"')]


@pytest.mark.parametrize(
    ("decorate", "default"),
    [(attrs.define(slots=False), None), (dataclasses.dataclass, dataclasses.field(default_factory=date.today))],
    ids=["attrs without slots", "dataclass with a factory"],
)
def test_removed_default_does_not_hide_a_type(decorate, default):
    """When a decorator removes the default of an attribute with the name of its type, it should read that type."""

    @decorate
    class Window:
        date: Optional[date] = default  # noqa: UP045 - unlike `None | None`, this evaluates without an error

    assert read(Window, {"date": "2030-01-31"}) == Window(date(2030, 1, 31))
    assert named(Window, {"date": "x"}) == [("date", '"x"')]


def test_changed_annotation_is_kept_if_nothing_hid_its_type():
    """When a program changes the annotation of a required attribute named like its type, it should read the new type."""

    @dataclasses.dataclass
    class Window:
        date: date

    Window.__annotations__["date"] |= None
    assert read(Window, {"date": None}) == Window(None)


@each_kind
def test_property_may_have_the_name_of_a_type(decorate, base):
    """When a property has the name of an attribute's type, it should read that type."""

    @decorate
    class Backup(base):
        data: bytes

        @property
        def bytes(self):
            return len(self.data)

    assert read(Backup, {"data": "aGk="}).bytes == 2


@each_kind
def test_other_names_are_found_beside_an_attribute_named_like_a_type(decorate, base):
    """When an attribute is named `type`, it should still find local classes, and the class's own constants and aliases."""

    @decorate
    class Inner(base):
        size: int

    @decorate
    class Outer(base):
        MAX: ClassVar[int] = 5
        Rule = int | str
        inner: Inner | Literal["type"]
        rule: Rule
        size: Annotated[int, msgspec.Meta(le=MAX)]
        type: str = ""

    assert named(Outer, {"inner": {"size": 1}, "rule": "a", "size": 6}) == [("size", "6")]


def test_attribute_named_like_a_type_may_hold_a_local_class():
    """When the attribute `list` has no default and is a list of a local class, it should read that class."""

    @attrs.define
    class Inner:
        size: int

    @attrs.define
    class Outer:
        list: list[Inner]

    assert read(Outer, {"list": [{"size": 1}]}) == Outer([Inner(1)])


@each_kind
def test_any_expression_may_be_beside_an_attribute_named_like_a_type(decorate, base):
    """When an attribute has the name of its type, it should read annotations with an f-string, a lambda or a constant."""
    letters = "a-z"

    @decorate
    class Window(base):
        MAX: ClassVar[int] = 1
        name: Annotated[str, msgspec.Meta(pattern=f"^[{letters}]+$")]
        date: Annotated[date, lambda day: day.isoformat()]
        holidays: Annotated[list[date], msgspec.Meta(max_length=MAX)]

    valid = {"name": "a", "date": "2030-01-31", "holidays": []}
    assert read(Window, valid).date == date(2030, 1, 31)
    invalid = valid | {"name": "A", "holidays": ["2030-01-01", "2030-01-02"]}
    assert named(Window, invalid) == [("name", '"A"'), ("holidays", "[...]")]


class Entry(msgspec.Struct):
    other: int = 0


@each_kind
def test_own_types_take_precedence_over_those_of_the_module(decorate, base):
    """When a local class or a class's alias has the name of a class of the module, it should read the nearer one."""

    @decorate
    class Entry(base):
        size: int

    @decorate
    class Outer(base):
        date: ClassVar = Literal["today"]
        day: date
        list: list[Entry]

    assert read(Outer, {"day": "today", "list": [{"size": 1}]}) == Outer("today", [Entry(1)])
