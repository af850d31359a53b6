"""F01: a drain timeout without a unit, and the values that the duration check accepts."""

import logging
from typing import Any

from informer import checks
from informer.testing.faults import End, Wait

from .commands import Command
from .world import WIDGETS, World, list_json, to_bytes, watch_line, widget_json


def bare(name: str, rv: str, timeout: object) -> dict[str, Any]:
    """An item as built-in kinds have it in a LIST: without kind and apiVersion."""
    meta = {"name": name, "namespace": "team-a", "uid": f"u-{name}", "resourceVersion": rv}
    return {"metadata": meta, "spec": {"drainTimeout": timeout}}


async def test_invalid_duration_quarantines_only_its_object(world: World) -> None:
    """When one listed object has the duration "1", which lacks a unit, the informer should quarantine that object (keep
    it out of the cache) until it is repaired, and cache the others as usual.
    """
    world.on_list(list_json("100", [bare("a", "91", "10m"), bare("b", "92", "1"), bare("c", "93", None)]))
    world.on_watch([Wait(60), watch_line("MODIFIED", widget_json("b", "105", spec={"drainTimeout": "1m"})), End.STALL])
    async with world.follow() as follower:
        assert follower.informer.health.synced
        assert world.now < 1
        assert follower.store == ["a", "c"]
        assert follower.bad == {"team-a/b": ["spec.drainTimeout"]}
        assert follower.entry("b").problems[0].value == '"1"'
        assert follower.calls == ["quarantined b", "add a", "add c"]
        assert not follower.informer.lister.complete

        (record,) = world.log.errors()
        text = record.getMessage()
        (command,) = follower.entry("b").fix_commands()
        for part in ("Widget", "team-a/b", "spec.drainTimeout", '"1"', command):
            assert part in text
        fix = Command.read(command)
        assert fix.words[:6] == ["kubectl", "patch", "widgets.v1.example.test", "b", "-n", "team-a"]
        (placeholder,) = fix.payload["spec"].values()
        assert fix.payload == {"spec": {"drainTimeout": placeholder}}
        assert checks.duration("x").rule(to_bytes(placeholder)) is not None  # pasted blindly, it is refused
        assert placeholder == "$VALUE"

        await world.until(59)
        assert "team-a/b" in follower.quarantine
        follower.calls.clear()
        await world.until(61)
        assert follower.calls == ["add b"]
        assert follower.store == ["a", "b", "c"]
        assert not follower.quarantine
        (recovered,) = world.log.at(logging.WARNING, "recovered")
        assert "team-a/b" in recovered.getMessage()
        assert len(world.log.errors()) == 1
        assert world.asked() == ["LIST rv= limit=500", "WATCH rv=100"]


async def test_fix_command_repairs_the_object(world: World) -> None:
    """When the `kubectl patch` that `fix_commands` suggests for an invalid duration is applied with "1h", the informer
    should deliver the repaired object to its handlers.
    """
    world.server.create(
        WIDGETS, widget_json("b", "", spec={"drainTimeout": "1", "tier": "kept"}) | {"metadata": {"name": "b"}}
    )
    async with world.follow() as follower:
        (command,) = follower.quarantine["default/b"].fix_commands()
        fix = Command.read(command)
        assert fix.kind == "merge"
        world.server.patch(WIDGETS, "b", fix.with_value("1h"))
        await world.until(1)
        assert follower.calls == ["quarantined b", "add b"]
        assert world.server.get(WIDGETS, "b")["spec"] == {"drainTimeout": "1h", "tier": "kept"}


GOOD = ["0", "300ms", "-1.5h", "+5s", "1h30m", ".5s", "5.s", "1\u00b5s", "1\u03bcs"]
BAD = ["", "1", "1d", "1 h", "h", ".s", "1e3s", "\uff11m", 1, True, []]


async def test_duration_check_accepts_what_go_accepts(world: World) -> None:
    """When the informer validates a duration field, it should cache objects with values that Go can parse, such as
    "1h30m". Objects with other values, such as "1" or "1d", should be quarantined as invalid.
    """
    good = [widget_json(f"good-{i}", "1", spec={"drainTimeout": value}) for i, value in enumerate(GOOD)]
    bad = [widget_json(f"bad-{i}", "1", spec={"drainTimeout": value}) for i, value in enumerate(BAD)]
    world.on_list(list_json("9", [*good, *bad]))
    async with world.follow() as follower:
        assert follower.store == [f"good-{i}" for i in range(len(GOOD))]
        assert follower.bad == {f"team-a/bad-{i}": ["spec.drainTimeout"] for i in range(len(BAD))}
        assert follower.entry("bad-8").problems[0].value == "1"
        assert follower.entry("bad-9").problems[0].value == "true"
        assert follower.entry("bad-10").problems[0].value == "[]"
