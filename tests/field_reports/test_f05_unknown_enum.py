"""F05: an enum value newer than the client, edited again and again, and then deleted."""

import asyncio

from informer.testing.faults import Wait

from .world import SILENT, World, list_json, watch_line, widget_json

REMIND_EVERY = 300.0


async def test_often_edited_invalid_object_is_logged_once_and_causes_no_relist(world: World) -> None:
    """When an object with an unknown enum value is edited sixty times and then deleted, the informer should log only
    one error, and never relist.
    """
    world.on_list(
        list_json(
            "200",
            [widget_json("ok", "150", "u1", {"mode": "Auto"}), widget_json("new", "151", "u2", {"mode": "Adaptive"})],
        )
    )
    edits = [
        step
        for version in range(201, 261)
        for step in (
            Wait(1),
            watch_line("MODIFIED", widget_json("new", str(version), "u2", {"mode": "Adaptive", "tier": f"x{version}"})),
        )
    ]
    gone = watch_line("DELETED", widget_json("new", "261", "u2", {"mode": "Adaptive"}))
    world.on_watch([*edits, Wait(1), gone, Wait(5)])
    world.on_watch(SILENT, times=None)
    async with world.follow() as follower:
        assert follower.store == ["ok"]
        assert follower.bad == {"team-a/new": ["spec.mode"]}
        await world.until(60.5)
        entry = follower.entry("new")
        assert entry.resource_version == "260"
        assert entry.times_seen == 61
        assert len(world.log.errors()) == 1
        assert world.asked() == ["LIST rv= limit=500", "WATCH rv=200"]
        await world.until(70)
        assert not follower.quarantine
        assert follower.calls == ["quarantined new", "add ok"]
        assert world.asked() == ["LIST rv= limit=500", "WATCH rv=200", "WATCH rv=261"]
        assert follower.informer.lister.complete
        await asyncio.sleep(4 * REMIND_EVERY)
        assert len(world.log.errors()) == 1


async def test_watch_resumes_after_an_invalid_last_event(world: World) -> None:
    """When the last event of a watch contains an invalid object, the informer should start the next watch from that
    object's resourceVersion.
    """
    world.on_list(list_json("200", []))
    world.on_watch(
        [Wait(1), watch_line("ADDED", widget_json("new", "201", "u2", {"mode": "Adaptive"})), Wait(1)], SILENT
    )
    async with world.follow() as follower:
        await world.until(30)
        assert world.asked() == ["LIST rv= limit=500", "WATCH rv=200", "WATCH rv=201"]
        assert follower.entry("new").times_seen == 1


async def test_invalid_object_is_logged_periodically_not_on_every_edit(world: World) -> None:
    """When an invalid object is edited every 10 s, the informer should repeat its error log line only periodically, not
    for every edit.
    """
    world.on_list(list_json("200", [widget_json("new", "151", "u2", {"mode": "Adaptive"})]))
    edits = [
        step
        for version in range(201, 301)
        for step in (Wait(10), watch_line("MODIFIED", widget_json("new", str(version), "u2", {"mode": "Adaptive"})))
    ]
    world.on_watch([*edits, Wait(100)])
    async with world.follow():
        await world.until(3.5 * REMIND_EVERY)
        assert len(world.log.errors("spec.mode")) == 4


async def test_terminating_invalid_object_is_reported_again(world: World) -> None:
    """When the informer has reported an object as invalid and the object then gets a deletionTimestamp, handlers should
    be notified a second time, so that a controller can run its finalizer.
    """
    world.on_list(
        list_json("200", [widget_json("new", "151", "u2", {"mode": "Adaptive"}, finalizers=["example.test/clean-up"])])
    )
    ending = {"deletionTimestamp": "2026-01-01T00:00:00Z", "finalizers": ["example.test/clean-up"]}
    world.on_watch(
        [Wait(5), watch_line("MODIFIED", widget_json("new", "201", "u2", {"mode": "Adaptive"}, **ending)), Wait(60)]
    )
    async with world.follow() as follower:
        assert not follower.entry("new").terminating
        assert not world.log.errors("terminating")
        await world.until(6)
        entry = follower.entry("new")
        assert entry.terminating
        assert len(world.log.errors()) == 2  # again at once, long before the interval is over
        assert world.log.errors("terminating")
        # Its owner hears of it again, and gets at what it needs to run the finalizer.
        assert follower.calls == ["quarantined new", "quarantined new"]
        assert entry.to_dict()["metadata"]["finalizers"] == ["example.test/clean-up"]
