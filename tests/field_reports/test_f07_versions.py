"""F07: an object becomes invalid and valid again, while resource versions gain a digit or are not numbers."""

import pytest

from informer import QuarantinedError
from informer.testing.faults import Wait

from .world import SILENT, World, list_json, watch_line, widget_json


async def test_object_that_becomes_invalid_is_not_served_stale(world: World) -> None:
    """When a cached object becomes invalid, reading it should raise QuarantinedError until it is repaired."""
    world.on_list(list_json("999998", [widget_json("x", "999990", spec={"tier": "v1"})]))
    world.on_watch(
        [
            Wait(1),
            watch_line("MODIFIED", widget_json("x", "999999", spec={"tier": "v2"})),
            Wait(1),
            watch_line("MODIFIED", widget_json("x", "1000000", spec={"tier": ["v3"]})),
            Wait(1),
            watch_line("MODIFIED", widget_json("x", "1000001", spec={"tier": "v4"})),
            Wait(1),
            watch_line("ADDED", widget_json("y", "abc-7", spec={"tier": "q"})),
            Wait(1),
        ],
        SILENT,
    )
    async with world.follow() as follower:
        await world.until(1.5)
        assert follower.get("x").spec.tier == "v2"
        await world.until(2.5)
        assert follower.store == []
        with pytest.raises(QuarantinedError) as caught:
            follower.get("x")
        assert not isinstance(caught.value, KeyError)
        assert follower.bad == {"team-a/x": ["spec.tier"]}
        assert follower.calls == ["add x", "update x", "quarantined x"]
        assert follower.changes[-1].old.spec.tier == "v2"
        await world.until(3.5)
        assert follower.get("x").spec.tier == "v4"
        assert not follower.quarantine
        await world.until(6)
        assert follower.calls == ["add x", "update x", "quarantined x", "add x", "add y"]
        assert world.asked() == ["LIST rv= limit=500", "WATCH rv=999998", "WATCH rv=abc-7"]


async def test_events_are_applied_without_comparing_versions(world: World) -> None:
    """When the resource versions of watch events decrease or are not numbers, the informer should still deliver every
    event to its handlers in the order received.
    """
    world.on_list(list_json("1000000", [widget_json("x", "1000000", spec={"tier": "v1"})]))
    world.on_watch(
        [
            watch_line("MODIFIED", widget_json("x", "999", spec={"tier": "v2"})),
            watch_line("MODIFIED", widget_json("x", "9", spec={"tier": "v3"})),
            watch_line("MODIFIED", widget_json("x", "00x", spec={"tier": "v4"})),
            Wait(5),
        ],
        SILENT,
    )
    async with world.follow() as follower:
        await world.until(10)
        assert [change.new.spec.tier for change in follower.changes[1:]] == ["v2", "v3", "v4"]
        assert world.asked()[-1] == "WATCH rv=00x"
