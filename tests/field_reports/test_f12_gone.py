"""F12: 410 as an ERROR event inside a 200 response."""

import itertools

import pytest

from informer.testing import faults

from .world import SILENT, World, list_json, status_json, watch_line, widget_json

GONE = watch_line("ERROR", status_json(410, "Gone", "too old resource version: 500 (9000)"))


async def test_gone_event_causes_one_immediate_relist(world: World) -> None:
    """When a watch gets an ERROR event with 410, the informer should relist once, immediately."""
    world.on_list(
        list_json("500", [widget_json("a", "400", spec={"tier": "old"})]),
        list_json("9001", [widget_json("a", "8000"), widget_json("b", "8001")]),
    )
    world.on_watch([GONE], SILENT)
    async with world.follow() as follower:
        await world.until(30)
        assert world.asked() == ["LIST rv= limit=500", "WATCH rv=500", "LIST rv= limit=500", "WATCH rv=9001"]
        assert world.times("list")[1] < 0.5  # the first time at once
        assert follower.calls == ["add a", "update a", "add b"]
        assert len(follower.changes) == 3
        assert follower.store == ["a", "b"]
        assert follower.informer.health.state == "live"
        assert not follower.quarantine


async def test_expired_list_is_retried_without_a_version(world: World) -> None:
    """When a watch gets 410 Gone and the following LIST gets 410 too, the informer should retry the LIST with backoff
    and without a resourceVersion.
    """
    expired = faults.Answer(410, status_json(410, "Expired", "too old"))
    world.on_list(
        list_json("500", [widget_json("a", "400")]),
        *[expired] * 3,
        list_json("9001", [widget_json("a", "8000"), widget_json("b", "8001")]),
    )
    world.on_watch([GONE], SILENT)
    async with world.follow() as follower:
        await world.until(60)
        assert world.asked()[1:] == ["WATCH rv=500", *["LIST rv= limit=500"] * 4, "WATCH rv=9001"]
        gaps = [later - earlier for earlier, later in itertools.pairwise(world.times("list")[1:])]
        assert gaps[0] >= 0.8
        assert gaps[1] >= 1.6
        assert gaps[2] >= 3.2
        assert follower.store == ["a", "b"]


@pytest.mark.parametrize("shape", ["event", "status"])
async def test_repeated_410_relists_with_backoff(world: World, shape: str) -> None:
    """When every watch gets 410 Gone, the informer should relist with backoff."""
    world.on_list(list_json("500", [widget_json("a", "400")]), times=None)
    refusal = [GONE] if shape == "event" else faults.Answer(410, status_json(410, "Expired", "too old"))
    world.on_watch(refusal, times=None)
    async with world.follow() as follower:
        await world.until(60)
        lists = world.times("list")
        assert 3 <= len(lists) <= 8
        gaps = [later - earlier for earlier, later in itertools.pairwise(lists)]
        assert gaps[-1] > gaps[1]
        queries = [one.query.get("resourceVersion", "") for one in world.server._list_requests()]
        assert queries == [""] * len(lists)
        assert follower.calls == ["add a"]
        assert follower.store == ["a"]
