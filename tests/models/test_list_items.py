"""How the items of a list are paired with the stored ones when an instance is written back."""

from typing import Any

import attrs
import pytest

from informer.models.list_items import pair_items
from tests.models.reading import REQUIRED, make
from tests.models.writing import written_back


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


async def test_changed_nested_list(server):
    """When an item of a nested list changes, it should keep its undeclared fields."""
    cell = make("attrs", name=(str, ""), size=(int, 0))
    spec = make("attrs", rows=(list[list[cell]], REQUIRED))
    stored = {"rows": [[{"name": "a", "size": 1, "note": "kept"}]]}
    found = await written_back(server, spec, stored, lambda spec: setattr(spec.rows[0][0], "size", 2))
    assert found["rows"] == [[{"name": "a", "size": 2, "note": "kept"}]]


def test_items_that_move_behind_one_that_stays():
    """When the first item stays and the others swap places, each should be paired with its old self."""
    assert pair_items(["a", "c", "b"], ["a", "b", "c"]) == {0: 0, 1: 2, 2: 1}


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
