"""F14: 200 with an empty body, at once, again and again."""

import itertools

from informer.testing.faults import Wait

from .world import WIDGETS, World, list_json, widget_json


async def test_short_empty_watches_slow_down_and_lead_to_a_list(world: World) -> None:
    """When watches keep ending immediately without events, the informer should back off between them, and relist after
    the third empty watch.
    """
    world.on_list(list_json("40", [widget_json("a", "1")]), times=None)
    world.on_watch([Wait(0.05)], times=None)
    async with world.follow() as follower:
        await world.until(30)
        watches = world.times("watch")
        assert 3 <= len(watches) <= 10
        asked = world.asked()
        assert asked[:4] == ["LIST rv= limit=500", *["WATCH rv=40"] * 3]
        assert asked[4] == "LIST rv=40"  # it does not insist
        gaps = [later - earlier for earlier, later in itertools.pairwise(watches)]
        assert gaps[1] > gaps[0] >= 0.8
        assert follower.store == ["a"]
        assert follower.calls == ["add a"]
        await world.until(3600)
        assert len(world.server.requests) <= 3600 / 30 + 20


async def test_long_empty_watch_causes_no_relist(world: World) -> None:
    """When a server ignores `timeoutSeconds` and closes every watch after five minutes without an event, the informer
    should keep resuming from the same resourceVersion and never relist.
    """
    world.on_list(list_json("40", [widget_json("a", "1")]))
    world.on_watch([Wait(300)], times=None)
    async with world.follow() as follower:
        for seconds in range(1000, 3000, 100):
            await world.until(seconds)
            assert follower.informer.health.state == "live"
        asked = world.asked()
        assert asked[0] == "LIST rv= limit=500"
        assert set(asked[1:]) == {"WATCH rv=40"}
        assert 6 <= sum(time > 1000 for time in world.times("watch")) <= 7
        assert ["answers again" in one.getMessage() for one in world.log.at(30)] == [False, True]


async def test_missing_bookmarks_cause_a_probe_instead_of_a_relist(world: World) -> None:
    """When the server stops sending bookmarks, the informer should check the server's resourceVersion with a LIST of
    `limit=1`, and resume watching without a full relist. The check is needed because watches also go silent after an
    etcd restore rolls the resourceVersion back.
    """
    world.server.watch_rules.bookmark_period = 60
    world.server.create(WIDGETS, widget_json("a", ""))
    version = world.server.resource_version
    async with world.follow() as follower:
        await world.until(120)
        world.server.watch_rules.bookmark_period = None
        world.server.end_watches()
        await world.until(1000)
        asked = [one for one, _ in itertools.groupby(world.asked())]
        assert asked[:4] == ["LIST rv= limit=500", f"WATCH rv={version}", "LIST rv= limit=1", f"WATCH rv={version}"]
        assert world.times("list")[1] >= 120 + 299
        assert follower.calls == ["add a"]
