"""Less common declarations and writes, each of which depends on a single condition in the models."""

import dataclasses
import json
from typing import Annotated, Any, Generic, Self, TypeVar

import attrs
import msgspec
import pytest

from informer import Quantity
from informer.models.decode_errors import problems_of
from informer.models.reader import Reader, UnfitError
from informer.models.shapes import MAX_PROBLEMS
from tests.controller.operating import WEBSITES, once
from tests.models.reading import REQUIRED, THINGS, make, named, read, thing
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


def test_attribute_after_one_without_an_argument():
    """When an attrs attribute has `init=False`, the attributes after it should still be read."""

    @attrs.define
    class Spec:
        cached: int = attrs.field(init=False, default=0)
        size: int = 0

    assert read(Spec, {"cached": 1, "size": 2}) == Spec(size=2)


def test_entry_after_a_null_in_a_map():
    """When a map has a null entry, the entries after it should still be read."""
    spec = make("attrs", sizes=(dict[str, int], REQUIRED))
    assert read(spec, {"sizes": {"a": None, "b": 1}}).sizes == {"b": 1}


def test_unfit_error_names_the_place():
    """When an object is invalid, the error should name the first invalid field, or else the object's root."""
    reader = Reader(make("attrs", size=(int, 0)), THINGS)
    with pytest.raises(UnfitError, match=r"it does not fit Thing at size$"):
        reader.read(thing({"size": "a"}))
    with pytest.raises(UnfitError, match=r"it does not fit Thing at its root$"):
        reader.read(thing([]))


def test_problems_of_a_list_after_other_problems():
    """When earlier fields are invalid too, a list should still report each of its invalid items."""
    spec = make("attrs", first=(list[int], REQUIRED), second=(list[int], REQUIRED))
    found = named(spec, {"first": ["a"] * (MAX_PROBLEMS // 2), "second": ["a", "b"]})
    assert found[-2:] == [("second[0]", '"a"'), ("second[1]", '"b"')]


def test_typo_in_a_later_pydantic_attribute(caplog):
    """When the misspelled attribute of a pydantic model is not its first, there should still be a warning."""
    read(make("pydantic", "Later", size=(int, 0), refersh=(int, 0)), {"refresh": 1})
    assert "refersh" in caplog.text


def test_absent_nullable_field_of_a_pydantic_model():
    """When a required `X | None` field of a pydantic model is absent, it should be read as None."""
    assert read(make("pydantic", size=(int | None, REQUIRED)), {}).size is None


def test_invalid_key_at_the_root_of_a_decoder():
    """When a `decode=` function rejects a key of the object itself, the problem should quote none of the object."""
    raw = b'{"password": 1}'
    with pytest.raises(msgspec.ValidationError) as caught:
        msgspec.json.decode(raw, type=dict[int, int])
    assert [(one.path, one.value) for one in problems_of(caught.value, raw, None)] == [((), "")]


def test_decoder_error_below_a_map_that_lacks_the_path():
    """When the path of a `decode=` error cannot be followed into an inner map, the outer map should be blamed."""
    hint = make("msgspec", it=(dict[str, make("msgspec", sizes=(dict[str, int], REQUIRED))], REQUIRED))
    with pytest.raises(msgspec.ValidationError) as caught:
        msgspec.json.decode(b'{"it": {"a": {"sizes": {"b": "c"}}}}', type=hint)
    assert [one.path for one in problems_of(caught.value, b'{"it": {"a": {}}}', None)] == [("it",)]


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


@pytest.mark.parametrize("first", [[1], {"a": 1}])
async def test_item_whose_converter_changes_a_value_type(server, first):
    """When a converter turns a stored string into another JSON type, the item should keep its undeclared fields."""

    def convert(value: Any) -> Any:
        return first if value == "auto" else value

    @attrs.define
    class Item:
        size: int
        mode: Any = attrs.field(converter=convert)

    stored = {"items": [{"size": 1, "mode": "auto", "note": "kept"}]}
    spec = make("attrs", items=(list[Item], REQUIRED))
    found = await written_back(server, spec, stored, lambda spec: spec.items.append(Item(2, "manual")))
    assert [(item["size"], item.get("note")) for item in found["items"]] == [(1, "kept"), (2, None)]


async def test_spelling_from_another_item(server):
    """When a new item has an attribute whose key is guessed, it should be spelled as in the object's other items."""

    @attrs.define
    class Item:
        name: str
        zone: str | None = None
        tags: list[str] = attrs.Factory(list)
        pod_ip: str | None = None

    @attrs.define
    class Spec:
        items: list[Item]

    stored = {"items": [{"name": "a", "podIP": "10.0.0.1"}]}
    found = await written_back(server, Spec, stored, lambda spec: spec.items.append(Item("b", pod_ip="10.0.0.2")))
    assert found["items"][1]["podIP"] == "10.0.0.2"


async def test_changed_nested_list(server):
    """When an item of a nested list changes, it should keep its undeclared fields."""
    cell = make("attrs", name=(str, ""), size=(int, 0))
    spec = make("attrs", rows=(list[list[cell]], REQUIRED))
    stored = {"rows": [[{"name": "a", "size": 1, "note": "kept"}]]}
    found = await written_back(server, spec, stored, lambda spec: setattr(spec.rows[0][0], "size", 2))
    assert found["rows"] == [[{"name": "a", "size": 2, "note": "kept"}]]


async def test_dict_in_place_of_a_pydantic_instance(server):
    """When a nested pydantic instance is replaced by an equal dict, the stored object should stay as it is."""
    disk = make("pydantic", size=(int, 0))
    spec = make("attrs", disk=(disk, REQUIRED), replicas=(int, 0))

    def replace(spec):
        spec.disk, spec.replicas = {"size": 1}, 2

    assert await written_back(server, spec, {"disk": {"size": 1}}, replace) == {"disk": {"size": 1}, "replicas": 2}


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
