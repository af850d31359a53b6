"""How the items of a list are paired with the stored ones when an instance is written back."""

from typing import Any

import attrs
import pytest

from informer._models.write.list_items import pair_items
from tests.models.editing import edited
from tests.models.reading import REQUIRED, make
from tests.models.writing import written_back


@pytest.mark.parametrize("first", [[1], {"a": 1}])
async def test_item_with_a_converted_value_keeps_undeclared_fields(server, first):
    """When a reconciler appends to a list of attrs instances, `Context.patch_status` should preserve the unknown JSON fields
    of an existing item, even if an attrs converter altered that item during decoding.
    """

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


async def test_item_of_a_nested_list_keeps_undeclared_fields(server):
    """When a reconciler edits an item in a list of lists, `Context.edit` should preserve stored fields that the item's
    Python class does not declare.
    """
    cell = make("attrs", name=(str, ""), size=(int, 0))
    spec = make("attrs", rows=(list[list[cell]], REQUIRED))
    stored = {"rows": [[{"name": "a", "size": 1, "note": "kept"}]]}
    found = await edited(server, spec, stored, lambda spec: setattr(spec.rows[0][0], "size", 2))
    assert found["rows"] == [[{"name": "a", "size": 2, "note": "kept"}]]


def test_swapped_items_are_paired_with_their_originals():
    """When the list [a, b, c] becomes [a, c, b], `pair_items` should map each item's new index to its old index."""
    assert pair_items(["a", "c", "b"], ["a", "b", "c"]) == {0: 0, 1: 2, 2: 1}


async def test_new_item_uses_the_key_spelling_of_other_items(server):
    """When an item with the attribute `pod_ip` is appended to a list whose stored items have `podIP`, it should be
    written with `podIP` too, instead of the default `podIp`.
    """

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
