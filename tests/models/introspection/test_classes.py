"""Which attributes of a class are read, however the class declares them."""

from typing import Generic, Self, TypeVar

import attrs

from tests.models.reading import REQUIRED, make, named, read


def test_attrs_type_argument_is_validated():
    """When an attribute is declared as `attrs.field(type=int)`, its value should be validated as that type."""

    @attrs.define
    class Spec:
        size = attrs.field(type=int)

    assert read(Spec, {"size": 1}).size == 1
    assert named(Spec, {"size": "1"}) == [("size", '"1"')]


def test_attributes_after_init_false_are_read():
    """When JSON is decoded into an attrs class that has an `init=False` attribute, the decoder should skip that
    attribute and still fill in those declared after it.
    """

    @attrs.define
    class Spec:
        cached: int = attrs.field(init=False, default=0)
        size: int = 0

    assert read(Spec, {"cached": 1, "size": 2}) == Spec(size=2)


def test_self_in_a_generic_class_keeps_its_type_arguments():
    """When a field is a generic `Link[int]` that has `next: Self`, `next` should be validated as a `Link[int]` too."""
    item = TypeVar("item")

    @attrs.define
    class Link(Generic[item]):
        value: item
        next: Self | None = None

    spec = make("attrs", first=(Link[int], REQUIRED))
    assert named(spec, {"first": {"value": 1, "next": {"value": "a"}}}) == [("first.next.value", '"a"')]
