"""An attrs attribute whose `type=` is not a plain class receives plain JSON, and causes a warning."""

import inspect
from typing import Any, List, Literal, NewType, Optional  # noqa: UP035 - as in classes that use `type=`

import attr
import attrs
import pytest

from informer import InformerFactory
from informer.testing import FakeApiServer
from tests.models.reading import THINGS, named, read

FIELD_HAS_TYPE = "type" in inspect.signature(attrs.field).parameters
OPTIONAL_BOOL = Optional[bool]  # noqa: UP045
ENV = [{"name": "A", "valueFrom": {"secretKeyRef": {"name": "a"}}}]


@attrs.define
class Env:
    name: str


def with_ib(annotations=None, **options):
    return attr.s(type("Spec", (), {"value": attr.ib(**options), "__annotations__": annotations or {}}))


def with_field(annotations=None, **options):
    return attrs.define(type("Spec", (), {"value": attrs.field(**options), "__annotations__": annotations or {}}))


def with_these(annotations=None, **options):
    return attr.s(these={"value": attr.ib(**options)})(type("Spec", (), {"__annotations__": annotations or {}}))


each_style = pytest.mark.parametrize(
    "declare",
    [
        with_ib,
        with_these,
        pytest.param(with_field, marks=pytest.mark.skipif(not FIELD_HAS_TYPE, reason="needs attrs 23.1")),
    ],
)


def warned(caplog):
    """The attribute that each warning names."""
    return [line.split()[0] for line in caplog.messages if "receives plain JSON" in line]


@each_style
@pytest.mark.parametrize(
    "hint", [OPTIONAL_BOOL, bool | None, list[int], Literal["a"], NewType("Flag", bool), "bool", "Undefined"], ids=str
)
def test_ignored_type_keeps_its_value_and_warns_once(declare, hint, caplog):
    """When `type=` is not a plain class, the attribute should get any JSON value, and cause one warning."""
    model = declare(type=hint)
    assert [read(model, {"value": value}).value for value in ("false", {"a": 1})] == ["false", {"a": 1}]
    assert warned(caplog) == ["Spec.value"]
    assert [(one.name, one.levelname) for one in caplog.records] == [("informer.models", "WARNING")]


async def test_each_attribute_warns_once_for_all_informers(caplog):
    """When several informers read such attributes, also through a subclass, each attribute should cause one warning,
    which names the class that declares it.
    """

    @attr.s
    class Base:
        paused = attr.ib(type=OPTIONAL_BOOL, default=None)
        ports = attr.ib(type=list[int], default=None)

    @attr.s
    class Derived(Base):
        size = attr.ib(type=int | None, default=None)

    class Undecorated(Derived):
        pass

    async with FakeApiServer([THINGS]) as server, server.api_client() as api:
        server.create(THINGS, {"metadata": {"name": "a", "namespace": "shop"}, "spec": {"paused": "false"}})
        for spec in (Undecorated, Derived, Base, Base):
            async with InformerFactory(api) as factory:
                things = factory.informer(THINGS, model=attr.make_class("Thing", {"spec": attr.ib(type=spec)}))
                await things.wait_for_sync()
                assert [one.spec.paused for one in things.lister.list()] == ["false"]
    assert warned(caplog) == ["Base.paused", "Base.ports", "Derived.size"]


def test_items_keep_their_undeclared_fields():
    """When `type=` is a list of a partial class, the items should stay whole dicts, which a child's body can reuse."""
    assert read(with_ib(type=List[Env]), {"value": ENV}).value == ENV  # noqa: UP006


def test_class_can_convert_its_own_items():
    """When `__attrs_post_init__` creates the instances that `type=` names, it should receive dicts."""

    @attr.s
    class Spec:
        env = attr.ib(type=list[Env])

        def __attrs_post_init__(self):
            self.env = [Env(**item) for item in self.env]

    assert read(Spec, {"env": [{"name": "A"}]}).env == [Env("A")]


def test_unreadable_type_is_rejected_only_as_an_annotation():
    """When `type=` cannot be read from JSON, the model should still work."""
    hint = dict[Env, int]
    assert read(with_ib(type=hint), {"value": {"a": 1}}).value == {"a": 1}
    with pytest.raises(TypeError, match="cannot be read from JSON"):
        read(with_ib({"value": hint}), {"value": {"a": 1}})


@each_style
@pytest.mark.parametrize(
    "options",
    [
        {},
        {"type": bool},
        {"type": Any},
        {"annotations": {"value": Any}},
        {"annotations": {"value": "Any"}},
        {"annotations": {"value": OPTIONAL_BOOL}},
        {"type": OPTIONAL_BOOL, "init": False, "default": True},
        {"type": OPTIONAL_BOOL, "converter": attrs.converters.to_bool},
        {"type": OPTIONAL_BOOL, "converter": attrs.converters.default_if_none(False)},
    ],
)
def test_other_attributes_cause_no_warning(declare, options, caplog):
    """When an attribute's type is enforced, absent or left to a converter, it should cause no warning."""
    assert read(declare(**options), {"value": True}).value is True
    assert caplog.messages == []


@pytest.mark.parametrize("container", [tuple, list, frozenset, sorted])
def test_container_converter_does_not_hide_the_warning(container, caplog):
    """When a converter changes only the container, the unvalidated items should still cause the warning."""
    assert read(with_ib(type=list[int], converter=container), {"value": ["1"]}).value == container(["1"])
    assert warned(caplog) == ["Spec.value"]


def test_validator_still_checks_the_plain_json(caplog):
    """When such an attribute has a validator, it should run. The warning stays, because it may check anything."""
    model = with_ib(type=OPTIONAL_BOOL, validator=attrs.validators.instance_of(bool))
    assert named(model, {"value": "false"}) == [("value", '"false"')]
    assert warned(caplog) == ["Spec.value"]


def test_make_class_warns_only_if_it_creates_no_annotation(caplog):
    """When `make_class` turns `type=` into an annotation, as it does from attrs 24.1 on, the type should be enforced."""
    model = attr.make_class("Spec", {"value": attr.ib(type=OPTIONAL_BOOL)})
    if inspect.get_annotations(model):
        assert (named(model, {"value": "false"}), warned(caplog)) == ([("value", '"false"')], [])
    else:
        assert (read(model, {"value": "false"}).value, warned(caplog)) == ("false", ["Spec.value"])


@each_style
def test_advice_has_the_effects_that_the_warning_names(declare, caplog):
    """When `type=` is removed, the values should stay. When it becomes an annotation, it should be enforced."""
    assert read(declare(), {"value": ENV}).value == ENV
    assert read(declare({"value": list[bytes]}), {"value": ["YQ=="]}).value == [b"a"]
    annotated = declare({"value": list[Env]})
    assert read(annotated, {"value": ENV}).value == [Env("A")]
    assert named(annotated, {"value": [{"name": 1}]}) == [("value[0].name", "1")]
    assert caplog.messages == []
