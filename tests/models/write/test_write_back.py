"""What is stored when an instance is written back: the rules for null, defaults, formats and list items."""

import dataclasses
import json
from datetime import UTC, datetime, timedelta
from typing import Annotated, Any

import attrs
import msgspec
import pytest

from informer import Duration
from informer._models.write.list_items import pair_items
from tests.controller.operating import CONFIG_MAPS, WEBSITES, once, writes
from tests.models.reading import REQUIRED, each_library, make
from tests.models.writing import reconciled, reconciled_status, written_back, written_spec, written_status

pydantic = pytest.importorskip("pydantic")
each_call = pytest.mark.parametrize("call", ["patch_status", "apply"])


def setting(**values: Any) -> Any:
    return lambda spec: [setattr(spec, name, value) for name, value in values.items()]


def with_spec(spec: type, **more: Any) -> type:
    return make("attrs", spec=(spec, REQUIRED), **more)


def with_status(status: type) -> type:
    return make("attrs", status=(status, REQUIRED))


async def patched_without_a_model(server, spec: Any, stored: Any = None) -> Any:
    server.create(WEBSITES, {"metadata": {"name": "a", "namespace": "shop"}, "spec": stored or {}})
    await once(server, written_spec(spec))
    return server.objects(WEBSITES)[0]["spec"]


# ---------------------------------------------------------------------- null and defaults


@pytest.mark.quick_cases(1)
@each_library
@each_call
async def test_changed_item_keeps_nulls_and_gains_no_defaults(server, library, call):
    """When one field of a list item is changed and written back, the item's stored nulls should stay. Fields that the
    stored item lacks should not be filled in with the model's defaults.
    """
    item = make(library, a=(int | None, None), b=(int | None, None), c=(int, 3), d=(int | None, 4), size=(int, 0))
    spec = make(library, items=(list[item], REQUIRED))
    stored = {"items": [{"a": None, "d": None, "size": 1}]}
    found = await written_back(server, spec, stored, lambda spec: setattr(spec.items[0], "size", 2), call)
    assert found == {"items": [{"a": None, "d": None, "size": 2}]}


@pytest.mark.quick_cases(2)
@each_library
async def test_none_clears_the_field_of_an_item(server, library):
    """When a reconciler sets a field of a list item to None and calls `Context.patch_status`, the field's old value should be
    gone from the object on the server.
    """
    item = make(library, name=(str, ""), size=(int | None, None))
    spec = make(library, items=(list[item], REQUIRED))
    stored = {"items": [{"name": "a", "size": 1}]}
    found = await written_back(server, spec, stored, lambda spec: setattr(spec.items[0], "size", None))
    assert found == {"items": [{"name": "a", "size": None} if library == "pydantic" else {"name": "a"}]}


@pytest.mark.parametrize(("library", "stored"), [("attrs", {"size": None}), ("pydantic", {})])
async def test_default_none_in_a_list_item_is_sent_for_attrs_but_not_pydantic(server, library, stored):
    """When a controller that reads untyped objects adds a list item with a field left at its default None,
    `Context.patch` should send null if the item is an attrs instance, but omit the field if it is a pydantic model.
    """
    item = make(library, size=(int | None, None))
    assert await patched_without_a_model(server, {"items": [item()]}) == {"items": [stored]}


@pytest.mark.parametrize("library", ["attrs", "dataclass", "msgspec"])
async def test_default_is_added_to_the_status(server, library):
    """When a status has no `ready` field and is patched with a class that defaults it to False, it should gain it."""
    status = make(library, size=(int, 0), ready=(bool, False))
    found = await reconciled_status(server, with_status(status), {"size": 1}, written_status(status(size=2)))
    assert found["status"] == {"size": 2, "ready": False}


async def test_explicitly_assigned_default_is_written(server):
    """When a reconciler explicitly sets a pydantic field to its default and the stored object lacks that field,
    `Context.patch_status` should write the value, unless the value is None.
    """
    inner = make("pydantic", size=(int, 3), zone=(str | None, None))
    status = make("pydantic", inner=(inner, REQUIRED), other=(inner, REQUIRED))

    async def act(site, context):
        site.status.other.zone = None
        await context.patch_status(site.status)
        assert writes(server) == []
        site.status.inner.size = 3
        await context.patch_status(site.status)

    found = await reconciled_status(server, with_status(status), {"inner": {}, "other": {}}, act)
    assert found["status"] == {"inner": {"size": 3}, "other": {}}


async def test_unset_defaults_do_not_overwrite_an_uncached_object(server):
    """When `patch_object` sends a pydantic instance to an object that is not cached, the defaults of unset fields
    should not overwrite the stored values.
    """
    server.create(CONFIG_MAPS, {"metadata": {"name": "c", "namespace": "shop"}, "data": {"a": "kept"}})
    data = make("pydantic", a=(str, "default"), b=(str, ""))
    body = {"data": data(b="new")}
    await reconciled(server, with_spec(dict), {}, lambda _, context: context.patch_object(CONFIG_MAPS, "c", body))
    assert server.objects(CONFIG_MAPS)[0]["data"] == {"a": "kept", "b": "new"}


@pytest.mark.parametrize("library", ["attrs", "dataclass"])
async def test_none_removes_a_spec_field_even_if_the_spec_class_has_metadata(server, library):
    """When a reconciler patches a spec with `size=None`, `size` should be removed on the server, even if the spec's
    Python class has a `metadata` attribute and so resembles a whole Kubernetes object.
    """
    spec = make(library, metadata=(dict | None, None), size=(int | None, None))
    found = await reconciled(server, with_spec(dict), {"size": 1}, written_spec(spec()))
    assert found["spec"] == {}


@attrs.define
class AttrsMeta:
    finalizers: list[str] = attrs.field(default=(), converter=list)
    labels: dict[str, str] | None = attrs.Factory(dict)
    annotations: dict[str, str] = attrs.Factory(dict)


@dataclasses.dataclass
class DataclassMeta:
    finalizers: list[str] = dataclasses.field(default_factory=list)
    labels: dict[str, str] | None = dataclasses.field(default_factory=dict)
    annotations: dict[str, str] = dataclasses.field(default_factory=dict)


class StructMeta(msgspec.Struct):
    finalizers: list[str] = []
    labels: dict[str, str] | None = {}
    annotations: dict[str, str] = {}


@pydantic.dataclasses.dataclass
class FieldMeta:
    finalizers: list[str] | None = pydantic.Field(None)
    labels: dict[str, str] | None = pydantic.Field(default_factory=dict)
    annotations: dict[str, str] = pydantic.Field(default_factory=dict)


@pydantic.dataclasses.dataclass
class AliasMeta:
    finalizers: list[str] = pydantic.Field(default_factory=list, alias="finalizers")
    labels: dict[str, str] | None = pydantic.Field(default_factory=dict)
    annotations: dict[str, str] = pydantic.Field(default_factory=dict)


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("meta", [AttrsMeta, DataclassMeta, StructMeta, FieldMeta, AliasMeta])
async def test_empty_metadata_defaults_remove_nothing(server, meta):
    """When a reconciler patches `metadata` with an instance of a user-defined class and leaves `finalizers` at its
    empty default, the object should keep its existing finalizers.
    """

    async def act(_, context):
        await context.patch({"metadata": {"finalizers": ["a.test/f"], "labels": {"a": "b"}}})
        await context.patch({"metadata": meta(labels=None, annotations={"c": "d"})})

    found = (await reconciled(server, with_spec(dict), {}, act))["metadata"]
    assert (found["finalizers"], found.get("labels"), found["annotations"]) == (["a.test/f"], None, {"c": "d"})


@each_library
async def test_new_value_for_an_absent_field_is_written(server, library):
    """When a spec field is absent on the server and a reconciler sets it to a list or a nested object, `Context.patch_status`
    should add the field with that value.
    """
    inner = make(library, size=(int, 1))
    spec = make(library, sizes=(tuple[int, ...], (1,)), inner=(inner | None, None))
    found = await written_back(server, spec, {}, setting(sizes=(1, 2), inner=inner(size=2)))
    assert found == {"sizes": [1, 2], "inner": {"size": 2}}


@pytest.mark.parametrize(
    ("stored", "expected"),
    [("2030-01-02T03:04:05Z", "2031-01-01T00:00:00+00:00"), ("2030-01-02T03:04:05.000001Z", None)],
)
async def test_patch_adds_no_microseconds_to_a_whole_second_timestamp(server, stored, expected):
    """When a reconciler changes a timestamp that is stored in whole seconds, `Context.patch_status` should write the new time
    without the ".000000" that only a MicroTime needs.
    """
    spec = make("attrs", at=(datetime | None, None))
    new = datetime(2031, 1, 1, tzinfo=UTC) if expected else None
    assert (await written_back(server, spec, {"at": stored}, setting(at=new))).get("at") == expected


async def test_key_stored_as_null_keeps_its_spelling(server):
    """When a reconciler sets `pod_ip` on a list item stored with `podIp: null`, `Context.patch_status` should write to
    `podIp`, even if another item uses `podIP`. Both JSON names decode to the same Python attribute.
    """
    item = make("attrs", name=(str, ""), pod_ip=(str | None, None))
    stored = {"items": [{"name": "a", "podIP": "1"}, {"name": "b", "podIp": None}]}
    spec = make("attrs", items=(list[item], REQUIRED))
    found = await written_back(server, spec, stored, lambda spec: setattr(spec.items[1], "pod_ip", "2"))
    assert found["items"] == [{"name": "a", "podIP": "1"}, {"name": "b", "podIp": "2"}]


# ---------------------------------------------------------------------- pairing list items

Rule = make("attrs", "Rule", a=(Any, None), b=(Any, None), c=(Any, None))


@pytest.mark.parametrize(
    ("old", "new", "partners"),
    [
        ([(1, 1), (2, 2)], [(2, 9), (1, 9)], [1, 0]),  # by the most equal values
        ([(1,), (2,)], [(8,), (9,)], [0, 1]),  # by index, if nothing else is known
        ([(1,), (2,)], [(9,)], [None]),  # but not if the length has changed
        ([(1, 1), (1, 2), (3, 3)], [(1, 9)], [None]),  # two old items are equally similar
        ([(1, 1, 1), (5, 5, 5), (6, 6, 6)], [(1, 8, 8), (1, 1, 9)], [None, 0]),  # an old item is continued only once
        ([(1, 1, 1), (1, 5, 5), (6, 6, 6)], [(1, 1, 9)], [0]),  # and a new item continues only the best
        ([(1, 1), (1, 2), (7, 7)], [(1, 1, 9), (1, 9)], [0, 1]),  # a taken item causes no tie
        ([(1,), (1,)], [(1,), (1,), (1,)], [0, 1, None]),  # equal items, in order
        ([(1,), (1,)], [(2,), (1,)], [0, 1]),  # an equal item at the same index comes first
        ([({"x": 1}, 1), ([2], 2)], [([2], 9), ({"x": 1}, 9)], [1, 0]),  # nested values count
        ([(None, 1), (5, 2), (6, 3)], [(None, 9)], [None]),  # but two nulls do not
        ([(True,), (1,)], [(1,), (True,)], [1, 0]),  # true is not 1
    ],
)
def test_unnamed_item_is_paired_with_the_most_similar_old_item(old, new, partners):
    """When the items of a list have no names, each should be paired with the old item that it resembles most."""
    old, new = ([dict(zip("abc", values, strict=False)) for values in items] for items in (old, new))
    pairs = pair_items(new, old)
    assert [pairs.get(n) for n in range(len(new))] == partners


def converting(hint: Any, converter: Any) -> type:
    return attrs.define(
        type("Spec", (), {"__annotations__": {"items": hint}, "items": attrs.field(converter=converter)})
    )


async def test_filtered_list_keeps_undeclared_fields(server):
    """When a reconciler appends to a list, `Context.patch_status` should keep fields that the item's attrs class does not
    declare, even if an attrs converter dropped earlier items from the list.
    """
    spec = converting(list[Rule], lambda items: items if items[-1].a == 0 else [*items[2:], Rule(a=0)])
    stored = {"items": [{"a": n, "b": n, "note": n} for n in (1, 2, 3)]}
    found = await written_back(server, spec, stored, lambda spec: spec.items.append({"a": 4}))
    assert found["items"] == [{"a": 3, "b": 3, "note": 3}, {"a": 0}, {"a": 4}]


async def test_editing_a_list_item_does_not_reformat_stored_durations(server):
    """When a reconciler edits one field in a list of objects, `Context.patch_status` should leave the rest as stored, even if
    every item has a duration like "60s" that decoding normalizes to "1m0s".
    """
    item = make("attrs", name=(Duration, REQUIRED), size=(int, 0))
    stored = {"items": [{"name": "60s", "note": 0}, {"name": "120s", "note": 1}]}
    spec = make("attrs", items=(list[item], REQUIRED))
    found = await written_back(server, spec, stored, lambda spec: setattr(spec.items[0], "size", 2))
    assert found["items"] == [{"name": "60s", "note": 0, "size": 2}, {"name": "120s", "note": 1}]


async def test_removing_a_duration_from_a_sorted_list_keeps_the_right_one(server):
    """When an attrs converter sorts the stored durations ["120s", "60s"] and a reconciler removes the longer one,
    `Context.patch_status` should keep the shorter one, written in Go's canonical form "1m0s".
    """
    spec = converting(list[Duration], sorted)
    found = await written_back(server, spec, {"items": ["120s", "60s"]}, lambda spec: spec.items.pop())
    assert found["items"] == ["1m0s"]


async def test_new_item_uses_the_same_json_field_name_as_existing_items(server):
    """When the JSON field `podIP` of a list item was decoded into the Python attribute `pod_ip`, `Context.patch_status` should
    also write `podIP`, not `podIp`, for a newly added item.
    """
    item = make("attrs", pod_ip=(str, ""), label=(str, ""))
    spec = make("attrs", by_zone=(dict[str, list[item]], REQUIRED), defaults=(tuple[int, ...], (1,)))
    stored = {"byZone": {"a": [{"podIP": "1"}]}}
    found = await written_back(server, spec, stored, lambda spec: spec.by_zone.update(b=[item(pod_ip="2")]))
    assert found["byZone"]["b"] == [{"podIP": "2", "label": ""}]


# ---------------------------------------------------------------------- pydantic's JSON


@each_call
async def test_pydantic_writes_to_the_alias_that_was_read(server, call):
    """When a pydantic field accepts several JSON names through `AliasChoices`, a patch or apply should write a changed
    value under the name that the stored object already uses.
    """

    class Spec(pydantic.BaseModel):
        hidden: int = pydantic.Field(0, exclude=True)
        size: int = pydantic.Field(validation_alias=pydantic.AliasChoices("new", pydantic.AliasPath("a", "b"), "old"))

    assert await written_back(server, Spec, {"a": {}, "old": 1}, setting(size=2), call) == {"a": {}, "old": 2}


async def test_serialization_alias_and_alias_path_set_the_written_key(server):
    """When a pydantic field has `serialization_alias="other"` or `AliasPath("x", "y")`, a patch should write it to
    `other` or `x.y`. If the AliasPath has a list index, the patch should use the attribute's name.
    """

    class Spec(pydantic.BaseModel):
        renamed: int = pydantic.Field(1, serialization_alias="other")
        nested: int | None = pydantic.Field(None, validation_alias=pydantic.AliasPath("a", "b"))
        first: int = pydantic.Field(1, validation_alias=pydantic.AliasPath("all", 0))
        deep: int = pydantic.Field(3, validation_alias=pydantic.AliasPath("x", "renamed"))

    spec = Spec.model_construct(renamed=2, nested=None, first=5)
    assert await patched_without_a_model(server, spec) == {"other": 2, "first": 5, "x": {"renamed": 3}}


async def test_unset_fields_of_nested_instances_are_not_written(server):
    """When a patch has pydantic instances inside a dict or an `Any` field, their unset fields should not overwrite
    stored values, even if they have a default factory.
    """

    class Inner(pydantic.BaseModel):
        size: int = 0
        zones: list[str] = pydantic.Field(default_factory=list)
        name: str = ""

    class Spec(pydantic.BaseModel):
        by_name: dict[str, Inner]
        free: Any

    old = {"size": 1, "zones": ["a"]}
    spec = Spec(by_name={"a": Inner(name="n")}, free=Inner(name="n"))
    found = await patched_without_a_model(server, spec, {"by_name": {"a": old}, "free": old})
    assert found == {"by_name": {"a": old | {"name": "n"}}, "free": old | {"name": "n"}}


def serialized(hint: Any, function: Any) -> Any:
    return Annotated[hint, pydantic.PlainSerializer(function, when_used="json")]


@pytest.mark.quick_cases(5)
@pytest.mark.parametrize(
    ("hint", "value", "stored"),
    [
        (timedelta, Duration(minutes=1), "1m0s"),
        (serialized(timedelta, lambda _: "soon"), timedelta(), "soon"),
        (serialized(datetime, datetime.isoformat), datetime(2030, 1, 1, tzinfo=UTC), "2030-01-01T00:00:00+00:00"),
        (serialized(datetime, lambda _: "then"), datetime(2030, 1, 1), "then"),  # noqa: DTZ001
        (set[int | str], {"b", 1, "a"}, ["a", "b", 1]),
        (serialized(list[int], lambda _: [7]), [1, 2], [7]),
        (pydantic.Json[list[int]], "[1]", "[1]"),
        (list[pydantic.SecretStr], ["a"], ["a"]),
        (serialized(pydantic.SecretStr, lambda _: "hash"), "a", "hash"),
        (tuple[str, pydantic.SecretStr], ("**********", "a"), ["**********", "a"]),
    ],
)
async def test_patch_keeps_pydantic_format(server, hint, value, stored):
    """When `Context.patch` is given a pydantic model, it should send values as pydantic serializes them."""
    spec = pydantic.create_model("Spec", it=(hint, ...), mask=(str, ...))(it=value, mask="**********")
    assert (await patched_without_a_model(server, spec))["it"] == stored


async def test_bytes_of_a_pydantic_model_are_not_encoded_again(server):
    """When a reconciler sets a pydantic `bytes` field to `b"Yg=="`, `Context.patch_status` should write "Yg==" without
    base64-encoding it again, because pydantic does not base64-decode the field when reading.
    """
    spec = make("pydantic", data=(bytes, REQUIRED))
    assert await written_back(server, spec, {"data": "YQ=="}, setting(data=b"Yg==")) == {"data": "Yg=="}


async def test_model_dump_override_is_used(server):
    """When a pydantic model overrides `model_dump`, a write should send what the override returns, and raise any
    exception from it.
    """

    class Spec(pydantic.BaseModel):
        size: int

        def model_dump(self, **options: Any) -> Any:
            if self.size < 0 and options.get("mode") == "json":
                raise ValueError("negative")
            return {"size": json.dumps(self.size)}

    assert await patched_without_a_model(server, Spec(size=1)) == {"size": "1"}
    with pytest.raises(ValueError, match="negative"):
        await once(server, written_spec(Spec(size=-1)))


# ---------------------------------------------------------------------- values that are not instances


async def test_apply_keeps_the_format_of_unchanged_values(server):
    """When a decoded spec is written back with server-side apply, unchanged values should keep their stored format:
    "60s" should not become "1m0s".
    """
    spec = make("attrs", wait=(Duration, REQUIRED), waits=(list[Duration], REQUIRED), size=(int, 0))
    stored = {"wait": "60s", "waits": ["60s"], "size": 1}
    assert await written_back(server, spec, stored, setting(size=2), "apply") == stored | {"size": 2}


async def test_true_in_place_of_one_is_a_change(server):
    """When a reconciler changes a spec field from 1 to True, `Context.patch_status` should write `true` to the server,
    although `1 == True` in Python.
    """
    spec = make("attrs", it=(Any, None), size=(int, 0))
    found = await written_back(server, spec, {"it": 1}, setting(it=True, size=1))
    assert found["it"] is True


async def test_replacing_an_item_with_a_dict_is_deliberate(server):
    """When a reconciler replaces an attrs instance in a list with a plain dict that has a different `name`,
    `Context.patch_status` should write exactly that dict.
    """
    item = make("attrs", name=(str, ""))
    stored = {"items": [{"name": "a", "note": 1}, {"name": "b", "note": 2}]}
    spec = make("attrs", items=(list[item], REQUIRED))
    found = await written_back(server, spec, stored, setting(items=[item(name="a"), {"name": "c"}]))
    assert found["items"] == [{"name": "a", "note": 1}, {"name": "c"}]


@pytest.mark.parametrize("names", [("", "b"), (1, 2)])
async def test_empty_or_numeric_names_do_not_identify_items(server, names):
    """When a list contains empty or numeric `name` values and a reconciler changes an item, `Context.patch_status` should
    raise, because only a guess could pass on the fields that the class lacks.
    """
    item = make("attrs", name=(Any, None), size=(int, 0))
    stored = {"items": [{"name": name, "size": n, "note": n} for n, name in enumerate(names)]}
    spec = make("attrs", items=(list[item], REQUIRED))
    with pytest.raises(ValueError, match="must keep note,"):
        await written_back(server, spec, stored, lambda spec: setattr(spec.items[1], "size", 5))


async def test_changed_default_map_is_written_in_full(server):
    """When a map is absent on the server but defaults to `{"a": 1}` in Python, and a reconciler adds the key `b`,
    `Context.patch_status` should write both `a` and `b`.
    """
    spec = attrs.make_class("Spec", {"limits": attrs.field(factory=lambda: {"a": 1})})
    assert await written_back(server, spec, {}, lambda spec: spec.limits.update(b=2)) == {"limits": {"a": 1, "b": 2}}


async def test_explicit_none_removes_a_field_that_defaults_to_an_empty_dict(server):
    """When a dataclass's `spec` defaults to an empty dict and a reconciler passes an instance with `spec=None` to
    `Context.patch`, the object's spec should be removed on the server.
    """

    @dataclasses.dataclass
    class Site:
        metadata: dict[str, Any]
        spec: dict[str, Any] | None = dataclasses.field(default_factory=dict)

    server.create(WEBSITES, {"metadata": {"name": "a", "namespace": "shop"}, "spec": {"size": 1}})
    await once(server, lambda _, context: context.patch(Site({"name": "a"}, spec=None)))
    assert "spec" not in server.objects(WEBSITES)[0]


async def test_explicit_none_removes_a_top_level_field(server):
    """When `Context.patch` is given an attrs instance with `spec=None`, it should remove the stored spec. The class's
    default for `spec` is not None, so the caller must have set None on purpose.
    """
    site = make("attrs", metadata=(dict[str, Any], REQUIRED), spec=(Any, "unset"))
    server.create(WEBSITES, {"metadata": {"name": "a", "namespace": "shop"}, "spec": {"size": 1}})
    await once(server, lambda _, context: context.patch(site(metadata={"name": "a"}, spec=None)))
    assert "spec" not in server.objects(WEBSITES)[0]


async def test_none_entry_added_by_a_converter_is_not_written(server):
    """When an attrs converter adds `"cpu": None` to a `limits` dict during decoding and a reconciler changes only
    `limits["pods"]`, `Context.patch_status` should not write `cpu` to the server.
    """

    @attrs.define
    class Item:
        size: int
        limits: dict[str, int | None] = attrs.field(converter=lambda limits: {"cpu": None} | limits)

    spec = make("attrs", items=(list[Item], REQUIRED))
    stored = {"items": [{"size": 1, "limits": {"pods": 1}}]}
    found = await written_back(server, spec, stored, lambda spec: spec.items[0].limits.update(pods=2))
    assert found["items"] == [{"size": 1, "limits": {"pods": 2}}]


async def test_template_field_reset_to_its_default_is_written(server):
    """When a reconciler changes `spec.template.size` from 3 to 0, `Context.patch_status` should write the 0, even though 0 is
    the default in the template's Python class.
    """
    template = make("attrs", metadata=(dict[str, Any], REQUIRED), size=(int, 0))
    stored = {"template": {"metadata": {"name": "t"}, "size": 3}}
    spec = make("attrs", template=(template, REQUIRED))
    found = await written_back(server, spec, stored, lambda spec: setattr(spec.template, "size", 0))
    assert found == {"template": {"metadata": {"name": "t"}, "size": 0}}
