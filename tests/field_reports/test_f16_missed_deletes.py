"""F16: deletions that no watch delivered, including those of quarantined objects."""

import asyncio
import itertools
import logging

import pytest

from informer import InformerOptions, Removed

from .world import SILENT, WIDGETS, Follower, World, list_json, status_json, watch_line, widget_json

REMIND_EVERY = 300.0


async def test_relist_detects_missed_deletions(world: World) -> None:
    """When a cached object is missing from a relist, the informer should remove it from the cache and indexes, and then
    call the delete handlers.
    """
    bad = {"drainTimeout": "1"}
    world.on_list(
        list_json(
            "10",
            [
                widget_json("a", "1"),
                widget_json("b", "2", spec={"tier": "t"}),
                widget_json("k", "3", spec=bad),
                widget_json("m", "4", spec=bad),
            ],
        )
    )
    world.on_list(list_json("30", [widget_json("a", "1"), widget_json("m", "4", spec=bad), widget_json("n", "20")]))
    world.on_watch([watch_line("ERROR", status_json(410, "Expired", "too old"))])
    world.on_watch(SILENT, times=None)
    seen: list[tuple[list[str], list[str]]] = []

    def prepare(follower: Follower) -> None:
        informer = follower.informer
        tiers = informer.add_index("tier", lambda widget: [widget.spec.tier] if widget.spec.tier else [])
        informer.add_handler(
            on_delete=lambda _: seen.append(([one.name for one in tiers["t"]], follower.store)), name="index reader"
        )

    async with world.follow(before=prepare) as follower:
        await world.until(10)
        assert world.asked()[2] == "LIST rv= limit=500"
        first, second = follower.calls[:4], follower.calls[4:]
        assert first == ["quarantined k", "quarantined m", "add a", "add b"]
        assert second == ["delete b", "add n"]
        (gone,) = [change for change in follower.changes if isinstance(change, Removed)]
        assert gone.final_state_unknown
        assert gone.object.spec.tier == "t"
        assert seen == [([], ["a", "n"])]  # store and index were final before the handler ran
        assert list(follower.quarantine) == ["team-a/m"]
        assert len(world.log.errors("team-a/k ")) == 1
        assert len(world.log.errors("team-a/m ")) == 1
        assert follower.entry("m").times_seen == 2
        await asyncio.sleep(3.5 * REMIND_EVERY)
        assert len(world.log.errors("team-a/k ")) == 1
        assert len(world.log.errors("team-a/m ")) >= 3


@pytest.mark.long
async def test_periodic_relist_detects_a_lost_deletion(world: World) -> None:
    """When a DELETED event is lost, the next periodic relist should report that deletion and nothing else."""
    server = world.server
    for name in "abc":
        server.create(WIDGETS, widget_json(name, ""))
    async with world.follow(options=InformerOptions(relist_period=3600.0)) as follower:
        await world.until(60)
        with server.drop_events():
            server.delete(WIDGETS, "b", namespace="team-a")
        server.create(WIDGETS, widget_json("d", ""))
        await world.until(3200)
        assert follower.store == ["a", "b", "c", "d"]
        await world.until(4000)
        assert follower.store == ["a", "c", "d"]
        await world.until(10 * 3600)
        assert follower.calls == ["add a", "add b", "add c", "add d", "delete b"]  # and of nothing that stayed the same
        assert follower.informer.health.state == "live"
        periods = [later - earlier for earlier, later in itertools.pairwise(world.times("list"))]
        assert len(periods) >= 9
        assert all(3240 <= period <= 3970 for period in periods)
        assert "informer.reflector" not in {one.name for one in world.log.at(logging.DEBUG + 1)}
