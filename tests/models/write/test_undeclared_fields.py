"""No write passes an undeclared field from one list item to another by similarity or position."""

from copy import deepcopy
from typing import TypedDict

import pytest

from tests.controller.operating import writes
from tests.controller.writes.stored_instances import replaced
from tests.models.editing import edited, setting
from tests.models.reading import REQUIRED, each_library, make
from tests.models.writing import reconciled_status, written_back

Source = make("attrs", "Source", kind=(str, ""))
Mount = make("attrs", "Mount", name=(str, ""), path=(str, ""), source=(Source | None, None))
Mounts = make("attrs", mounts=(list[Mount], REQUIRED))
FIRST = {"name": "config", "path": "/a", "subPath": "a"}
TLS = {"name": "tls", "path": "/tls"}
SUB_PATH = {"subPath": "b"}
SOURCE = {"source": {"kind": "git", "x": 1}}
each_call = pytest.mark.parametrize("call", ["edit", "patch_status", "apply"])


async def written(server, call, cls, stored, change):
    return await (
        edited(server, cls, stored, change) if call == "edit" else written_back(server, cls, stored, change, call)
    )


def replacing_the_second(server, call, fields, replace):
    def change(spec):
        spec.mounts = [replaced(spec.mounts[0]), replace(spec.mounts[1])]

    return written(server, call, Mounts, {"mounts": [FIRST, {"name": "config", "path": "/b", **fields}]}, change)


def renamed_in_place(mount):
    mount.name, mount.path = TLS.values()
    return mount


@pytest.mark.quick_cases(1)
@each_call
@pytest.mark.parametrize(
    ("fields", "replace", "named"),
    [
        pytest.param(SUB_PATH, lambda _: Mount(**TLS), "subPath", id="new instance"),
        pytest.param(SUB_PATH, lambda _: TLS, "subPath", id="dict"),
        pytest.param(SUB_PATH, lambda old: replaced(old, **TLS), "subPath", id="changed copy"),
        pytest.param(SOURCE, lambda _: Mount(**TLS, source=Source(kind="git")), "source.x", id="new part"),
    ],
)
async def test_item_that_would_inherit_by_a_guess(server, call, fields, replace, named):
    """When an item of a list without unique names would inherit an undeclared field, the write should raise and name it."""
    with pytest.raises(ValueError, match=f"mounts is new, or is a changed copy that must keep {named},"):
        await replacing_the_second(server, call, fields, replace)
    assert writes(server) == []


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    ("fields", "replace", "expected"),
    [
        pytest.param(SOURCE, lambda old: replaced(old, **TLS), SOURCE, id="original part"),
        pytest.param(SOURCE, lambda _: Mount(**TLS), {}, id="removed part"),
        pytest.param(SUB_PATH, lambda _: TLS | {"subPath": "c"}, {"subPath": "c"}, id="dict with the field"),
        pytest.param(SUB_PATH, lambda _: make("attrs", name=(str, "tls"), path=(str, "/tls"))(), {}, id="class"),
        pytest.param(SUB_PATH, renamed_in_place, SUB_PATH, id="in place"),
        pytest.param({}, lambda _: Mount(**TLS), {}, id="nothing undeclared"),
    ],
)
async def test_edit_that_needs_no_guess(server, fields, replace, expected):
    """When no undeclared field depends on which item was replaced, the edit should be written."""
    assert await replacing_the_second(server, "edit", fields, replace) == {"mounts": [FIRST, TLS | expected]}


@pytest.mark.quick_cases(2)
@each_library
@each_call
async def test_renamed_copy(server, library, call):
    """When a copy of a named item is renamed, the write should raise instead of losing the item's undeclared fields."""
    spec = make(library, parts=(list[make(library, name=(str, ""))], REQUIRED))

    def change(spec):
        spec.parts[0] = replaced(spec.parts[0], name="c")

    with pytest.raises(ValueError, match="must keep args,"):
        await written(server, call, spec, {"parts": [{"name": "a", "args": [1]}, {"name": "b"}]}, change)


@pytest.mark.quick_cases(1)
@each_library
@each_call
async def test_named_copy_and_removal(server, library, call):
    """When one named item is removed and another is copied, the copy should keep its own undeclared fields."""
    spec = make(library, parts=(list[make(library, name=(str, ""), port=(int, 0))], REQUIRED))

    def change(spec):
        spec.parts = [replaced(spec.parts[1], port=1)]

    stored = await written(server, call, spec, {"parts": [{"name": "a", "x": 1}, {"name": "b", "y": 2}]}, change)
    assert stored == {"parts": [{"name": "b", "port": 1, "y": 2}]}


@each_call
async def test_copy_of_one_of_two_items_that_look_equal(server, call):
    """When one of two items that differ only in undeclared fields is copied and the other removed, it should raise."""

    def change(spec):
        spec.mounts = deepcopy(spec.mounts[1:])

    with pytest.raises(ValueError, match="must keep subPath,"):
        await written(server, call, Mounts, {"mounts": [FIRST, FIRST | SUB_PATH]}, change)


async def test_renamed_typed_dict(server):
    """When a `TypedDict` in a list is replaced by a renamed copy, the edit should raise instead of losing its undeclared fields."""

    class Item(TypedDict):
        name: str

    spec = make("attrs", parts=(list[Item], REQUIRED))
    with pytest.raises(ValueError, match="must keep x,"):
        await edited(server, spec, {"parts": [{"name": "a", "x": 1}]}, setting(parts=[Item(name="b")]))


@pytest.mark.quick_cases(2)
@each_call
@pytest.mark.parametrize("key", ["host", "name"])
async def test_fields_in_a_nested_list(server, call, key):
    """When the undeclared fields of a replaced item are in a list of its own, the write should raise too."""
    rule = make("attrs", **{key: (str, "")}, sources=(list[Source], REQUIRED))

    def change(spec):
        spec.rules = [rule(**{key: "new"}, sources=[Source(kind="git")])]

    stored = {"rules": [{key: "old", "sources": [{"kind": "git", "x": 1}]}]}
    with pytest.raises(ValueError, match=r"must keep sources\.x,"):
        await written(server, call, make("attrs", rules=(list[rule], REQUIRED)), stored, change)


async def test_replace_treats_an_unrecognized_item_as_new(server):
    """When a status is written with `replace=True`, an unrecognized item should get no undeclared field."""

    def act(site, context):
        return context.patch_status(Mounts(mounts=[site.status.mounts[0], Mount(**TLS)]), replace=True)

    stored = {"mounts": [FIRST, {"name": "config", "path": "/b"} | SUB_PATH]}
    found = await reconciled_status(server, make("attrs", status=(Mounts, REQUIRED)), stored, act)
    assert found["status"] == {"mounts": [FIRST, TLS]}
