"""F18: the object in a bookmark is only a placeholder for a resourceVersion."""

import logging

from informer.testing.faults import End, Wait

from .world import SILENT, World, list_json, watch_line, widget_json

HOLLOW = {
    "kind": "Widget",
    "apiVersion": "example.test/v1",
    "metadata": {"resourceVersion": "12746", "creationTimestamp": None},
    "spec": {"template": {"spec": {"containers": None}}, "drainTimeout": "", "count": -1},
    "status": {},
}


async def test_bookmark_advances_the_resource_version_without_being_validated(world: World) -> None:
    """When the object in a BOOKMARK event has a spec that would fail validation, the informer should take only its
    resourceVersion, and not report an invalid object.
    """
    world.on_list(list_json("100", [widget_json("a", "1")]))
    world.on_watch([watch_line("BOOKMARK", HOLLOW), Wait(1), End.RESET], SILENT)
    async with world.follow() as follower:
        await world.until(10)
        assert world.asked() == ["LIST rv= limit=500", "WATCH rv=100", "WATCH rv=12746"]
        assert follower.store == ["a"]
        assert follower.calls == ["add a"]
        assert not follower.quarantine
        assert not world.log.errors()
        await follower.informer.wait_for_version("12746", timeout=0.1)


async def test_bookmark_without_version_is_ignored_with_a_warning(world: World) -> None:
    """When a BOOKMARK event has no resourceVersion, the informer should ignore the event and log a warning."""
    hollow = [{"kind": "Widget", "metadata": meta} for meta in ({}, {"resourceVersion": ""}, {"resourceVersion": None})]
    world.on_list(list_json("100", [widget_json("a", "1")]))
    world.on_watch([*[watch_line("BOOKMARK", one) for one in [*hollow, {"kind": "Widget"}]], Wait(5)], SILENT)
    async with world.follow() as follower:
        await world.until(4)
        assert len(world.log.at(logging.WARNING, "bookmark")) == 4
        assert not world.log.errors()
        await world.until(30)
        assert world.asked()[-1] == "WATCH rv=100"
        assert follower.calls == ["add a"]


async def test_unknown_event_type_is_logged_and_ignored(world: World) -> None:
    """When an event has an unknown type, it should be logged, and change neither the cache nor the resourceVersion."""
    world.on_list(list_json("100", [widget_json("a", "1")]))
    world.on_watch([watch_line("SYNC", widget_json("b", "999")), Wait(5)], SILENT)
    async with world.follow() as follower:
        await world.until(4)
        (record,) = world.log.at(logging.WARNING)
        assert "SYNC" in record.getMessage()
        assert follower.store == ["a"]
        await world.until(30)
        assert world.asked() == ["LIST rv= limit=500", "WATCH rv=100", "WATCH rv=100"]
        assert follower.calls == ["add a"]
