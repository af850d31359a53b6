"""F13: a continue token expires during a list, and the 410 response offers another token."""

from informer.testing import faults

from .world import SILENT, World, list_json, status_json, watch_line, widget_json

EXPIRED = faults.Answer(
    410,
    status_json(410, "Expired", "The provided continue parameter is too old", metadata={"continue": "t2-inconsistent"}),
)
FIRST = list_json("700", [widget_json("a", "1"), widget_json("b", "2")], "t1")
SECOND = list_json("700", [widget_json("c", "3"), widget_json("d", "4", spec={"drainTimeout": "1"})], "t2")


async def test_pages_of_two_snapshots_are_never_mixed(world: World) -> None:
    """When a continue token expires, the list should restart instead of using the token that the 410 offers."""
    fresh = [
        list_json("760", [widget_json("a", "1"), widget_json("c", "3")], "t3"),
        list_json("760", [widget_json("d", "750", spec={"drainTimeout": "1m"}), widget_json("e", "751")]),
    ]
    world.on_list(FIRST, SECOND, EXPIRED, *fresh)
    world.on_watch(SILENT)
    async with world.follow() as follower:
        assert follower.store == ["a", "c", "d", "e"]
        assert not follower.quarantine
        assert follower.calls == ["add a", "add c", "add d", "add e"]
        assert world.asked() == [
            "LIST rv= limit=500",
            "LIST limit=500 continue=t1",
            "LIST limit=500 continue=t2",
            "LIST rv= limit=500",
            "LIST limit=500 continue=t3",
            "WATCH rv=760",
        ]


async def test_partial_list_never_reaches_the_cache(world: World) -> None:
    """When a relist is waiting for its second page, the cache should be unchanged."""
    world.on_list(
        list_json("600", [widget_json("a", "1"), widget_json("b", "2")]),
        FIRST,
        faults.Delay(30),
        list_json("760", [widget_json("a", "1")]),
    )
    world.on_watch([watch_line("ERROR", status_json(410, "Expired", "too old"))], SILENT)
    async with world.follow() as follower:
        await world.until(20)  # the second page is on its way
        assert follower.store == ["a", "b"]
        assert follower.calls == ["add a", "add b"]


async def test_second_expiry_falls_back_to_an_unpaginated_list(world: World) -> None:
    """When a continue token expires twice, the informer should list without pagination."""
    whole = list_json("780", [widget_json("a", "1"), widget_json("e", "751")])
    world.on_list(FIRST, SECOND, EXPIRED, FIRST, SECOND, EXPIRED, whole)
    world.on_watch(SILENT)
    async with world.follow() as follower:
        assert follower.store == ["a", "e"]
        assert world.asked()[-2:] == ["LIST rv=", "WATCH rv=780"]
        assert len(world.times("list")) == 7
        assert all(
            "resourceVersion" not in one.query for one in world.server._list_requests() if "continue" in one.query
        )
        assert not follower.quarantine
