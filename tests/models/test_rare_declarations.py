"""Rare ways to declare a model, and rare objects to write back, each of which depends on a single condition."""

from datetime import datetime, timedelta, timezone
from typing import Annotated, Any

import pytest

from informer.models.list_items import pair_items
from informer.models.pydantic import schemas as pydantic_schemas
from informer.models.reader import Reader
from tests.controller.operating import CONFIG_MAPS, WEBSITES, once
from tests.controller.writes.stepping import warnings
from tests.models.reading import REQUIRED, THINGS, make, named, read, thing
from tests.models.writing import reconciled, written_back, written_spec

pydantic = pytest.importorskip("pydantic")
core_schema = pytest.importorskip("pydantic_core").core_schema
typing_extensions = pytest.importorskip("typing_extensions")

Loop = typing_extensions.TypeAliasType("Loop", "int | Loop")


async def patched(server, spec: Any) -> Any:
    """Patch an empty spec in a controller without a model, and return what is stored."""
    server.create(WEBSITES, {"metadata": {"name": "a", "namespace": "shop"}, "spec": {}})
    await once(server, written_spec(spec))
    return server.objects(WEBSITES)[0]["spec"]


# ---------------------------------------------------------------------- reading


def test_an_unhashable_annotation():
    """When the items of a list are annotated with a dict, which makes the hint unhashable, they should be read."""
    model = make("attrs", sizes=(list[Annotated[int, {"unit": "GiB"}]], REQUIRED))
    assert read(model, {"sizes": [1]}).sizes == [1]


def test_a_key_that_only_the_fast_path_has_read():
    """When a later object is the first to have an optional key, a write should know that spelling and not guess."""
    model = make("attrs", max_replicas=(int, 0))
    reader = Reader(model, THINGS)
    for value in ({}, {}, {"maxReplicas": 1}):
        reader.read(thing(value))
    assert reader.spellings(model, "max_replicas") == {"maxReplicas"}


def test_a_typo_in_a_class_with_an_after_validator(caplog):
    """When a validator runs only after the fields were read, it cannot rename keys, so a typo should get its warning."""
    spec = Annotated[make("pydantic", "Spec", refersh=(str, "")), pydantic.AfterValidator(lambda value: value)]
    read(make("pydantic", spec=(spec, REQUIRED)), {"spec": {"refresh": "1h"}})
    (text,) = warnings(caplog)
    assert "has 'refresh' instead" in text


def test_a_union_with_one_choice():
    """When a custom schema is a union with one choice, a problem inside it should have its whole path."""
    union = pydantic.GetPydanticSchema(lambda source, handler: core_schema.union_schema([handler(source)]))
    model = make("pydantic", part=(Annotated[make("pydantic", size=(int, 0)), union], REQUIRED))
    assert named(model, {"part": {"size": "many"}}) == [("part.size", '"many"')]


def test_an_alias_that_is_its_own_branch():
    """When a pydantic field has an alias that lists itself as a branch, the model should still be read."""
    assert read(make("pydantic", size=(Loop, REQUIRED)), {"size": 1}).size == 1


def test_an_absent_field_below_a_forgiving_validator():
    """When a validator hides errors, an absent field that accepts None should still be None, and cause no error."""

    def or_none(value, handler):
        try:
            return handler(value)
        except pydantic.ValidationError:
            return None

    part = make("pydantic", size=(int | None, REQUIRED))
    model = make("pydantic", part=(Annotated[part, pydantic.WrapValidator(or_none)], REQUIRED))
    assert read(model, {"part": {}}).part == part(size=None)


def test_optional_keys_of_a_typed_dict_in_pydantic():
    """When a key of a TypedDict is not required, it should stay absent, and null should count as absent."""

    class Part(typing_extensions.TypedDict, total=False):
        size: int
        note: str | None

    assert read(make("pydantic", part=(Part, REQUIRED)), {"part": {"size": None}}).part == {}


def test_a_class_that_a_function_validates():
    """When the custom schema of a class has a function in place of its fields, the class should have no attributes."""
    schema = core_schema.model_schema(make("pydantic"), core_schema.no_info_plain_validator_function(dict))
    assert [*pydantic_schemas.fields(schema, {})] == []


# ---------------------------------------------------------------------- writing


def test_items_that_move_behind_one_that_stays():
    """When the first item stays and the others swap places, each should be paired with its old self."""
    assert pair_items(["a", "c", "b"], ["a", "b", "c"]) == {0: 0, 1: 2, 2: 1}


async def test_a_foreign_class_with_a_serializer(server):
    """When a serializer turns a class that pydantic does not know into a dict, that dict should be written."""

    class Point:
        x = 1

    class Spec(pydantic.BaseModel, arbitrary_types_allowed=True):
        point: Annotated[Point, pydantic.PlainSerializer(lambda point: {"x": point.x})]

    assert await patched(server, Spec(point=Point())) == {"point": {"x": 1}}


@pytest.mark.parametrize("zone", [None, timezone(timedelta(hours=2))], ids=["naive", "with an offset"])
async def test_time_zones_in_pydantic(server, caplog, zone):
    """When pydantic writes a timestamp, there should be a warning only if it has no time zone."""
    noon = datetime(2030, 1, 1, 12, tzinfo=zone)
    assert await patched(server, make("pydantic", at=(datetime, REQUIRED))(at=noon)) == {"at": noon.isoformat()}
    assert ["without a time zone" in text for text in warnings(caplog)] == ([] if zone else [True])


async def test_base64_beside_binary_data(server):
    """When a class has `Base64Bytes` and bytes that are not UTF-8, each should be encoded exactly once."""
    spec = make("pydantic", text=(pydantic.Base64Bytes, REQUIRED), binary=(bytes, REQUIRED))
    assert await patched(server, spec(text=b"YWJj", binary=b"\xff")) == {"text": "YWJj", "binary": "/w=="}


async def test_a_dict_in_place_of_an_equal_instance(server):
    """When a nested pydantic instance is replaced by a dict with the same values, the object should stay as it is."""
    part = make("pydantic", name=(str, ""), size=(int, 0))
    spec = make("attrs", part=(part, REQUIRED))
    stored = {"part": {"name": "a"}}
    assert (
        await written_back(server, spec, stored, lambda spec: setattr(spec, "part", spec.part.model_dump())) == stored
    )


async def test_items_that_spell_a_key_differently(server):
    """When the items of a list spell one key in two ways, each should keep its own spelling."""
    item = make("attrs", name=(str, ""), pod_ip=(str, ""))
    stored = {"items": [{"name": "a", "podIP": "1"}, {"name": "b", "podIp": "2"}]}

    def change(spec):
        for one in spec.items:
            one.pod_ip += "0"

    found = await written_back(server, make("attrs", items=(list[item], REQUIRED)), stored, change)
    assert found == {"items": [{"name": "a", "podIP": "10"}, {"name": "b", "podIp": "20"}]}


async def test_a_default_in_a_template(server):
    """When a nested class has metadata, as a pod template does, a field that is set back to 0 should be written."""
    template = make("attrs", metadata=(dict[str, Any], REQUIRED), size=(int, 0))
    stored = {"template": {"metadata": {"name": "t"}, "size": 3}}
    spec = make("attrs", template=(template, REQUIRED))
    found = await written_back(server, spec, stored, lambda spec: setattr(spec.template, "size", 0))
    assert found == {"template": {"metadata": {"name": "t"}, "size": 0}}


@pytest.mark.parametrize(("hint", "default"), [(tuple[str, ...], ("a",)), (dict[str, str], {"a": "b"})])
async def test_null_in_the_object_that_spells_a_key(server, hint, default):
    """When the reconciled object has null for a list or map with a default, a child should still get its spelling."""
    data = make("attrs", max_replicas=(str, ""))
    spec = make("attrs", extras=(hint, default), data=(data, REQUIRED))

    def act(site, context):
        return context.apply(CONFIG_MAPS, {"metadata": {"name": "c"}, "data": site.spec.data})

    found = await reconciled(
        server, make("attrs", spec=(spec, REQUIRED)), {"extras": None, "data": {"MaxReplicas": "2"}}, act
    )
    assert found["spec"]["extras"] is None
    assert server.objects(CONFIG_MAPS)[0]["data"] == {"MaxReplicas": "2"}
