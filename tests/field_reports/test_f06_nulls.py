"""F06: null in place of a list, null inside a list, and items without a name."""

from typing import Any

import pytest

from .world import SILENT, World, list_json, status_json, watch_line, widget_json


@pytest.mark.parametrize("absent", [False, True], ids=["items is null", "no items"])
async def test_list_without_items_syncs_an_empty_cache(world: World, absent: bool) -> None:
    """When a LIST response has null or no `items`, the informer should sync with an empty cache."""
    body = {"kind": "WidgetList", "apiVersion": "example.test/v1", "metadata": {"resourceVersion": "7"}}
    world.on_list(body if absent else body | {"items": None})
    world.on_watch(SILENT)
    async with world.follow() as follower:
        assert follower.informer.health.synced
        assert follower.store == []
        assert follower.informer.lister.complete
        assert world.asked() == ["LIST rv= limit=500", "WATCH rv=7"]
        assert not world.log.at(30)


async def test_list_with_null_items_and_an_unusual_kind_syncs_an_empty_cache(world: World) -> None:
    """When a LIST response has `items: null` and a kind such as "Widgets" instead of "WidgetList", the informer should
    still treat it as an empty list.
    """
    meta = {"resourceVersion": "7"}
    world.on_list({"kind": "Widgets", "apiVersion": "example.test/v1", "metadata": meta, "items": None})
    world.on_watch(SILENT)
    async with world.follow() as follower:
        assert follower.store == []
        assert world.asked() == ["LIST rv= limit=500", "WATCH rv=7"]


async def test_non_list_response_does_not_empty_the_cache(world: World) -> None:
    """When the response to a relist is a Widget instead of a WidgetList, the informer should keep its cache, log a
    warning and retry.
    """
    gone = watch_line("ERROR", status_json(410, "Expired", "too old"))
    world.on_list(
        list_json("7", [widget_json("a", "1")]), widget_json("a", "1"), list_json("9", [widget_json("a", "1")])
    )
    world.on_watch([gone], SILENT)
    async with world.follow() as follower:
        await world.until(30)
        assert len(world.times("list")) == 3
        assert follower.calls == ["add a"]
        assert world.log.at(30, "expected a list, got a Widget")


async def test_null_is_valid_as_a_field_but_not_inside_an_array(world: World) -> None:
    """When objects contain nulls, the informer should cache an object with `ports: null`, but reject an object with
    `ports: [80, null]` as invalid.
    """
    specs: dict[str, Any] = {"n1": {"ports": None}, "n2": {"ports": [80, None]}, "n3": {}}
    items: list[Any] = [widget_json(name, "1", spec=spec) for name, spec in specs.items()]
    items += [widget_json("n4", "1") | {"spec": None}, widget_json("n5", "1"), None]
    del items[4]["spec"]
    items.append({"spec": {"tier": "without metadata"}})
    unnamed = widget_json("x", "1")
    unnamed["metadata"]["name"] = 42
    items.append(unnamed)
    items.append({"metadata": None})
    world.on_list(list_json("7", items))
    async with world.follow() as follower:
        assert follower.store == ["n1", "n3", "n4", "n5"]
        assert follower.bad == {"team-a/n2": ["spec.ports[1]"]}
        assert follower.entry("n2").problems[0].value == "null"
        assert [call for call in follower.calls if call.startswith("add")] == ["add n1", "add n3", "add n4", "add n5"]
        said = sorted(record.getMessage() for record in world.log.errors("unidentifiable item at index"))
        assert [f"index {i}" in text for i, text in enumerate(said, start=5)] == [True] * 4
        assert len(said) == 4
        assert not follower.informer.lister.complete
        assert follower.informer.health.quarantined == 1
        assert world.asked() == ["LIST rv= limit=500", "WATCH rv=7"]
