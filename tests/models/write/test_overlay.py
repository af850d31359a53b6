"""What `Context.edit` stores after a function has changed an instance."""

from datetime import UTC, datetime
from typing import Annotated, Literal

import msgspec
import pytest

from informer import Duration, Metadata
from tests.controller.operating import WEBSITES, once, writes
from tests.controller.writes.stored_instances import replaced
from tests.models.editing import edited, setting
from tests.models.reading import REQUIRED, each_library, make

pydantic = pytest.importorskip("pydantic")


def item_class(library):
    return make(library, "Item", name=(str, ""), port=(int, 80), note=(str | None, None))


@pytest.mark.quick_cases(1)
@each_library
async def test_new_parts_have_defaults(server, library):
    """When a part and a list item are added, they should be stored with their defaults and without nulls."""
    item = item_class(library)
    spec = make(library, main=(item | None, None), parts=(list[item] | None, None))
    change = setting(main=item(name="a"), parts=[item(name="b", note=None)])
    assert await edited(server, spec, {}, change) == {
        "main": {"name": "a", "port": 80},
        "parts": [{"name": "b", "port": 80}],
    }


@pytest.mark.quick_cases(1)
@each_library
async def test_moved_instances_keep_undeclared_fields(server, library):
    """When instances swap places between a map and a list, their undeclared fields should move with them."""
    item = item_class(library)
    spec = make(library, named=(dict[str, item], REQUIRED), parts=(list[item], REQUIRED))
    a, b = {"name": "a", "x": 1}, {"name": "b", "y": 2}

    def swap(spec):
        spec.named["k"], spec.parts[0] = spec.parts[0], spec.named["k"]

    assert await edited(server, spec, {"named": {"k": a}, "parts": [b]}, swap) == {"named": {"k": b}, "parts": [a]}


@pytest.mark.quick_cases(1)
@each_library
async def test_items_that_look_equal(server, library):
    """When the first of two items that differ only in undeclared fields is removed, the second should remain."""
    spec = make(library, parts=(list[item_class(library)], REQUIRED))
    stored = await edited(
        server, spec, {"parts": [{"x": 1}, {"x": 2}]}, lambda spec: replaced(spec, parts=spec.parts[1:])
    )
    assert stored == {"parts": [{"x": 2}]}


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("library", ["attrs", "dataclass", "pydantic"])
async def test_other_class_of_a_union(server, library):
    """When a union is switched to another class, no field of the old part should remain."""
    git = make(library, "Git", kind=(Literal["git"], "git"), url=(str, ""))
    disk = make(library, "Disk", kind=(Literal["disk"], "disk"))
    spec = make(library, source=(git | disk, REQUIRED))
    stored = await edited(server, spec, {"source": {"kind": "git", "url": "u", "x": 1}}, setting(source=disk()))
    assert stored == {"source": {"kind": "disk"}}


@pytest.mark.quick_cases(1)
@each_library
async def test_metadata(server, library):
    """When the last label and finalizer are removed from `Metadata`, the annotations should stay."""
    metadata = {
        "name": "a",
        "namespace": "shop",
        "labels": {"a": "b"},
        "annotations": {"c": "d"},
        "finalizers": ["a/b"],
    }
    server.create(WEBSITES, {"metadata": metadata})
    model = make(library, metadata=(Metadata, REQUIRED))

    def change(site):
        return replaced(site, metadata=replaced(site.metadata, labels={}, finalizers=()))

    stored = (await once(server, lambda _, context: context.edit(WEBSITES, "a", change, model=model))).metadata
    assert (stored.labels, stored.finalizers, stored.annotations) == ({}, (), {"c": "d"})


@each_library
async def test_unreadable_result(server, library):
    """When the model could not read the result, the edit should raise instead of getting the object quarantined."""
    with pytest.raises(ValueError, match=r"would make .* invalid.*spec\.size"):
        await edited(server, make(library, size=(int, 0)), {}, setting(size="large"))
    assert writes(server) == []


async def test_stored_spellings(server):
    """When changed fields have their own spelling of a key or a timestamp, they should keep it."""
    spec = make("attrs", pod_ip=(str, ""), steps=(dict[Duration, int], REQUIRED), at=(datetime, REQUIRED))
    change = setting(pod_ip="b", steps={Duration.parse("10m"): 2}, at=datetime(2027, 1, 1, tzinfo=UTC))
    stored = await edited(
        server, spec, {"podIP": "a", "steps": {"10m": 1}, "at": "2026-01-01T00:00:00.000000Z"}, change
    )
    assert stored == {"podIP": "b", "steps": {"10m": 2}, "at": "2027-01-01T00:00:00.000000+00:00"}


async def test_omitted_default(server):
    """When a Struct with `omit_defaults` is reset to its default, the stored value should be removed."""
    spec = msgspec.defstruct("Spec", [("paused", bool, False)], omit_defaults=True)
    assert await edited(server, spec, {"paused": True, "x": 1}, setting(paused=False)) == {"x": 1}


async def test_assigned_pydantic_default(server):
    """When an absent pydantic field of a list item is assigned its default, it should be written."""
    spec = make("pydantic", parts=(list[item_class("pydantic")], REQUIRED))
    assert await edited(server, spec, {"parts": [{}]}, lambda spec: setattr(spec.parts[0], "port", 80)) == {
        "parts": [{"port": 80}]
    }


async def test_value_read_as_none(server):
    """When a validator reads a stored value as None, an edit of another field should keep that value."""
    note = Annotated[str | None, pydantic.AfterValidator(lambda text: text or None)]
    spec = make("pydantic", note=(note, None), size=(int, 0))
    assert await edited(server, spec, {"note": ""}, setting(size=1)) == {"note": "", "size": 1}


@pytest.mark.parametrize(("before", "after"), [({"cpu": 1}, {}), ({}, {"cpu": 1})])
async def test_nested_alias(server, before, after):
    """When a field with a nested `AliasPath` is set or removed, the other keys of its map should stay."""
    field = pydantic.Field(None, validation_alias=pydantic.AliasPath("limits", "cpu"))
    spec = pydantic.create_model("Spec", cpu=(int | None, field))
    assert await edited(server, spec, {"limits": before | {"x": 1}}, setting(cpu=after.get("cpu"))) == {
        "limits": after | {"x": 1}
    }


@pytest.mark.parametrize("added", [[], [{"name": "c"}, {"name": "d"}]])
async def test_filtered_list(server, added):
    """When a validator has dropped an item of a list that the edit changes, it should raise instead of deleting it."""
    item = item_class("pydantic")
    parts = Annotated[list[item], pydantic.BeforeValidator(lambda parts: parts[1:] + added)]
    spec = make("pydantic", parts=(parts, REQUIRED))
    with pytest.raises(ValueError, match=r"items of spec\.parts"):
        await edited(server, spec, {"parts": [{"name": "a"}, {"name": "b"}]}, lambda spec: spec.parts.append(item()))


async def test_client_class(server):
    """When an attribute of a client's class is set to None, its field should be removed."""
    spec = pytest.importorskip("kubernetes_asyncio.client").V1NodeSpec
    stored = await edited(
        server, spec, {"unschedulable": True, "x": 1}, lambda spec: setattr(spec, "unschedulable", None)
    )
    assert stored == {"x": 1}


@pytest.mark.quick_cases(1)
@each_library
async def test_frozendict_gets_another_entry(server, library):
    """When an entry is added to a `frozendict` of instances, the others should keep their undeclared fields."""
    item = item_class(library)
    cls = make(library, parts=(frozendict[str, item], REQUIRED))
    stored = {"a": {"name": "a", "args": ["-v"]}}
    spec = await edited(server, cls, {"parts": stored}, lambda spec: replaced(spec, parts=spec.parts | {"b": item()}))
    assert spec["parts"] == stored | {"b": {"name": "", "port": 80}}


async def test_deleted_attribute_of_a_clients_class_is_removed(server):
    """When an edit deletes an attribute of the official client's class with `del`, it should remove that field."""
    client = pytest.importorskip("kubernetes.client")
    stored = {"nodeName": "n", "hostname": "h", "containers": [{"name": "main", "image": "web", "args": ["-v"]}]}

    def change(spec):
        del spec.hostname, spec.containers[0].args

    expected = {"nodeName": "n", "containers": [{"name": "main", "image": "web"}]}
    assert await edited(server, client.V1PodSpec, stored, change) == expected
