"""F02: invalid objects and a watch that ends every 30 seconds must cause no relist loop and no memory growth."""

import gc
import logging
import tracemalloc
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager

import kubernetes_asyncio.client  # noqa: F401  # its 30 MB are not what is measured
import pytest

from informer import Quarantine
from informer.testing.faults import Wait
from tests.logs import keeping

from .world import World, list_json, watch_line, widget_json

GOOD, BAD, ROUNDS = 2000, 20, 200
REMIND_EVERY = 600.0  # ten minutes instead of five, for the sake of this test's run time


@contextmanager
def tracing() -> Iterator[None]:
    tracemalloc.start()
    try:
        yield
    finally:
        tracemalloc.stop()


@pytest.mark.long
async def test_reconnects_cause_no_relist_or_memory_growth(world: World) -> None:
    """When some objects fail validation and the watch reconnects 200 times, the informer should neither relist nor leak
    memory.
    """
    good = [widget_json(f"good-{i}", "1", spec={"drainTimeout": "24h"}) for i in range(GOOD)]
    bad = [widget_json(f"bad-{i}", "1", spec={"drainTimeout": "1d", "tier": "x" * 2000}) for i in range(BAD)]
    world.on_list(list_json("100", [*good, *bad]))
    healed = [
        step
        for i in range(5)
        for step in (
            Wait(1),
            watch_line("MODIFIED", widget_json(f"bad-{i}", str(101 + i), spec={"drainTimeout": "24h"})),
        )
    ]
    world.on_watch([Wait(30)], times=ROUNDS // 2)
    world.on_watch([*healed, Wait(25)])
    world.on_watch([Wait(30)], times=None)
    versions: list[str] = []
    said: Counter[str] = Counter()
    peaks: dict[int, int] = {}
    with tracing(), keeping("informer") as log:
        async with world.follow(quarantine=Quarantine(remind_every=REMIND_EVERY)) as follower:
            assert len(log) == BAD
            assert len(world.server._list_requests()) == 1
            for number in range(1, ROUNDS + 1):
                await world.server.wait_until(lambda: bool(world.server._open_watches()))
                assert len(follower.quarantine) == (BAD if number <= ROUNDS // 2 + 1 else BAD - 5)
                if number == ROUNDS // 2 + 1:
                    begin = world.now
                    for i in range(5):  # each is back within one event of its repair
                        await world.until(begin + i + 1.5)
                        assert follower.calls[-1] == f"add bad-{i}"
                        assert len(follower.quarantine) == BAD - 1 - i
                # The test must not keep what would count as growth: what was asked and said is counted and dropped.
                versions += [one.query["resourceVersion"] for one in world.server._open_watches()]
                assert number == 1 or not world.server._list_requests()
                said.update(vars(record)["object_name"] for record in log if record.levelno == logging.ERROR)
                assert all(len(record.getMessage()) < 4096 for record in log)
                world.server.requests.clear()
                log.clear()
                gc.collect()  # what the collector has not come to yet is no growth either
                peaks[number] = tracemalloc.get_traced_memory()[1]
                tracemalloc.reset_peak()
            run_time = world.now
    assert run_time > 30 * (ROUNDS - 2)
    assert versions == ["100"] * (ROUNDS // 2 + 1) + ["105"] * (ROUNDS // 2 - 1)
    # On a schedule: not once per round, and not never.
    assert said.total() <= BAD * run_time / REMIND_EVERY + BAD
    assert all(said[f"bad-{i}"] >= run_time // REMIND_EVERY for i in range(5, BAD))
    assert set(said) == {f"bad-{i}" for i in range(BAD)}
    # Not from the beginning: yarl and the client keep their last 128 addresses, and that many watches fill these caches.
    early = max(peaks[number] for number in range(140, 161))
    late = max(peaks[number] for number in range(180, ROUNDS + 1))
    assert late <= 1.02 * early


async def test_huge_invalid_value_is_truncated(world: World) -> None:
    """When an invalid field value is 100,000 characters long, it should be truncated both in the validation result and
    in the log.
    """
    huge = "1d" * 50_000
    world.on_list(list_json("100", [widget_json("bad", "1", spec={"drainTimeout": huge})]))
    async with world.follow() as follower:
        (problem,) = follower.entry("bad").problems
        assert len(problem.value) < 200
        assert len(problem.reason) < 600
        assert problem.value == "*** (100000 characters)"
        (record,) = world.log.errors()
        assert len(record.getMessage()) < 4096
