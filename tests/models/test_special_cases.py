"""Less common declarations and writes, each of which depends on a single condition in the models."""

import dataclasses
import json
from typing import Annotated, Any, Generic, Self, TypeVar

import attrs
import msgspec
import pytest

from informer import Quantity
from informer.models.decode_errors import problems_of
from tests.controller.operating import WEBSITES, once
from tests.models.reading import REQUIRED, make, named, read
from tests.models.writing import reconciled, written_back, written_spec

pydantic = pytest.importorskip("pydantic")


# ---------------------------------------------------------------------- reading


def test_attrs_type_without_an_annotation():
    """When an attribute is declared as `attrs.field(type=int)`, its value should be validated as that type."""

    @attrs.define
    class Spec:
        size = attrs.field(type=int)

    assert read(Spec, {"size": 1}).size == 1
    assert named(Spec, {"size": "1"}) == [("size", '"1"')]


def test_self_in_a_generic_class():
    """When a generic class contains `Self`, the nested value should have the same type arguments."""
    item = TypeVar("item")

    @attrs.define
    class Link(Generic[item]):
        value: item
        next: Self | None = None

    spec = make("attrs", first=(Link[int], REQUIRED))
    assert named(spec, {"first": {"value": 1, "next": {"value": "a"}}}) == [("first.next.value", '"a"')]


def test_coercion_under_an_alias_path():
    """When a pydantic field with an `AliasPath` asks for coercion, a number in a string should be accepted."""
    size = pydantic.Field(validation_alias=pydantic.AliasPath("disk", "size"), strict=False)
    assert read(pydantic.create_model("Spec", size=(int, size)), {"disk": {"size": "5"}}).size == 5


def test_pydantic_dataclass_with_aliases_and_underscores():
    """When a nested dataclass names its keys with aliases, its `node_name` should not keep pydantic from reading it."""

    @pydantic.dataclasses.dataclass
    class Place:
        node_name: str = pydantic.Field("", alias="host")

    @pydantic.dataclasses.dataclass
    class Spec:
        place: Place
        size: Annotated[int, pydantic.Field(strict=False)]

    assert read(Spec, {"place": {"host": "a"}, "size": "5"}) == Spec(Place(host="a"), 5)


def test_decoder_error_about_another_document():
    """When a `decode=` function fails at a path that the object lacks, the problem should be about the whole object."""
    with pytest.raises(msgspec.ValidationError) as caught:
        msgspec.json.decode(b'{"size": "a"}', type=make("msgspec", size=(int, 0)))
    (problem,) = problems_of(caught.value, b'{"spec": {}}', None)
    assert problem.path == ()
    assert "Expected `int`, got `str` - at `$.size`" in problem.reason


def test_quantity_as_the_right_operand():
    """When only the right operand is a quantity, the order should be kept, and the result should have its notation."""
    assert str(4096 - Quantity("1Ki")) == "3Ki"
    assert str(Quantity(0) + Quantity("1Ki")) == "1Ki"
    assert str(Quantity(0) + 1024) == "1024"


def test_quantity_compared_with_another_type():
    """When a quantity is ordered against a string, it should raise TypeError and not parse the string."""
    with pytest.raises(TypeError):
        _ = Quantity(1) < "2"


def test_largest_binary_quantity():
    """When a binary quantity exceeds an int64, it should be capped as in Go, and a larger sum should be decimal."""
    assert str(Quantity("8Ei")) == "9223372036854775807"
    assert str(Quantity("4Ei") * 2) == "9223372036854775808"


# ---------------------------------------------------------------------- writing


async def test_none_in_place_of_a_default_factory(server):
    """When the caller passes None for an attribute whose default is a factory, the stored value should be removed."""

    @dataclasses.dataclass
    class Site:
        metadata: dict[str, Any]
        spec: dict[str, Any] | None = dataclasses.field(default_factory=dict)

    server.create(WEBSITES, {"metadata": {"name": "a", "namespace": "shop"}, "spec": {"size": 1}})
    await once(server, lambda _, context: context.patch(Site({"name": "a"}, spec=None)))
    assert "spec" not in server.objects(WEBSITES)[0]


async def test_default_that_is_not_none_in_a_whole_object(server):
    """When the caller passes None for an attribute with another default, the stored value should be removed."""
    site = make("attrs", metadata=(dict[str, Any], REQUIRED), spec=(Any, "unset"))
    server.create(WEBSITES, {"metadata": {"name": "a", "namespace": "shop"}, "spec": {"size": 1}})
    await once(server, lambda _, context: context.patch(site(metadata={"name": "a"}, spec=None)))
    assert "spec" not in server.objects(WEBSITES)[0]


async def test_nested_list_in_place_of_an_object(server):
    """When an item is replaced by a list, the item should still be recognized at its new index, and only there."""
    item = make("attrs", size=(int, 0), zone=(str, ""))
    spec = make("attrs", items=(list[item | list[int]], REQUIRED))
    stored = {"items": [[1], {"size": 1, "zone": "a", "note": "kept"}]}

    def swap(spec):
        spec.items = [attrs.evolve(spec.items[1], size=2), [2]]

    found = await written_back(server, spec, stored, swap)
    assert found["items"] == [{"size": 2, "zone": "a", "note": "kept"}, [2]]


async def test_pydantic_instance_in_an_any_field(server):
    """When an `Any` field contains a pydantic instance, its unset defaults should not overwrite stored values."""
    inner = make("pydantic", size=(int, 0), zone=(str, "default"))
    server.create(WEBSITES, {"metadata": {"name": "a", "namespace": "shop"}, "spec": {"it": {"zone": "a"}}})
    await once(server, written_spec(make("pydantic", it=(Any, None))(it=inner(size=2))))
    assert server.objects(WEBSITES)[0]["spec"] == {"it": {"size": 2, "zone": "a"}}


async def test_new_entry_with_none_in_a_map_of_an_item(server):
    """When a list item's map has a default entry of None that the object lacks, the entry should not be written."""

    @attrs.define
    class Item:
        size: int
        limits: dict[str, int | None] = attrs.field(converter=lambda limits: {"cpu": None} | limits)

    spec = make("attrs", items=(list[Item], REQUIRED))
    stored = {"items": [{"size": 1, "limits": {"pods": 1}}]}
    found = await written_back(server, spec, stored, lambda spec: spec.items[0].limits.update(pods=2))
    assert found["items"] == [{"size": 1, "limits": {"pods": 2}}]


async def test_unset_none_in_a_new_part(server):
    """When a pydantic instance is a new part of the object, the patch should have its defaults but no unset None."""
    part = make("pydantic", size=(int, 3), zone=(str | None, None))
    site = make("attrs", spec=(dict[str, Any], REQUIRED))
    await reconciled(server, site, {}, written_spec({"part": part()}))
    assert [json.loads(one.body)["spec"] for one in server.requests if one.method == "PATCH"] == [{"part": {"size": 3}}]


# ---------------------------------------------------------------------- secrets


async def test_secrets_that_a_serializer_joins(server):
    """When a serializer joins a map of secrets into one masked string, the write should be rejected."""
    joined = pydantic.PlainSerializer(lambda secrets: ",".join(map(str, secrets.values())), when_used="json")
    spec = make("pydantic", keys=(Annotated[dict[str, pydantic.SecretStr], joined], REQUIRED))
    server.create(WEBSITES, {"metadata": {"name": "a", "namespace": "shop"}, "spec": {}})
    with pytest.raises(TypeError, match="writes a secret as stars"):
        await once(server, written_spec(spec(keys={"a": "secret"})))


@pytest.mark.parametrize("call", ["patch", "apply"])
async def test_secret_bytes_of_a_model(server, call):
    """When a model reads `SecretBytes`, a write should store the secrets' real values, changed or not."""
    spec = make("pydantic", key=(pydantic.SecretBytes, REQUIRED), old=(list[pydantic.SecretBytes], REQUIRED))

    def rotate(spec):
        spec.old.append(spec.key)
        spec.key = pydantic.SecretBytes(b"Yw==")

    found = await written_back(server, spec, {"key": "Yg==", "old": ["YQ=="]}, rotate, call)
    assert found == {"key": "Yw==", "old": ["YQ==", "Yg=="]}


async def test_secret_bytes_outside_a_model(server):
    """When a class that no informer reads has `SecretBytes`, only a serializer of its own should reveal the secret."""
    server.create(WEBSITES, {"metadata": {"name": "a", "namespace": "shop"}, "spec": {}})
    with pytest.raises(TypeError, match="writes a secret as stars"):
        await once(server, written_spec(make("pydantic", key=(pydantic.SecretBytes, REQUIRED))(key=b"abc")))

    as_text = pydantic.PlainSerializer(lambda secret: secret.get_secret_value().decode())
    await once(
        server, written_spec(make("pydantic", key=(Annotated[pydantic.SecretBytes, as_text], REQUIRED))(key=b"abc"))
    )
    assert server.objects(WEBSITES)[0]["spec"] == {"key": "abc"}
