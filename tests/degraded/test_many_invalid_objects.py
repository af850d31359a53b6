"""The end of a list that finds many objects invalid, or many invalid objects gone."""

import asyncio
import weakref
from contextlib import suppress

import pytest

from informer import (
    Bookmark,
    DegradedListerWatcher,
    ListOptions,
    Page,
    Quarantine,
    SharedInformer,
    TooManyBadObjectsError,
    checks,
)
from informer._core.concurrency.aio import TimeSlice
from informer.testing import FakeListerWatcher
from tests.degraded.support import Scripted, bad, receive, widget
from tests.support import WIDGETS

DURATION = [checks.duration("spec.drainTimeout")]


@pytest.mark.parametrize("limit", [0, 1])
async def test_rejected_list_says_that_the_object_may_still_be_served(limit: int, caplog) -> None:
    """When a list exceeds the limit, the log line should say that the previous state may be served, and should still end
    with the fix command.
    """
    source = DegradedListerWatcher(Scripted([bad("x")]), checks=DURATION, quarantine=Quarantine(max_entries=limit))
    with suppress(TooManyBadObjectsError):
        await source.list(ListOptions())
    (line,), entry = caplog.messages, source.quarantine["team-a/x"]
    assert line.startswith(f"Widget team-a/x cannot be read and is withheld: {entry.summary}. ")
    assert line.endswith(f". To fix it, run: {entry.fix_commands()[0]}")
    assert ("its previous state may still be served" in line) == (limit == 0)


@pytest.mark.parametrize("streaming", [False, True])
async def test_missing_entries_are_cleared_in_time_slices(streaming: bool, monkeypatch) -> None:
    """When a list finds many quarantined objects gone, other tasks should run while their entries are cleared. What a
    concurrent watch reports meanwhile should be kept.
    """
    script = Scripted([bad(str(number)) for number in range(50)], [], events=[Bookmark("9", initial_events_end=True)])
    source = DegradedListerWatcher(script, checks=DURATION)
    await source.list(ListOptions())
    monkeypatch.setattr(TimeSlice, "expired", lambda _: True)
    cleared = asyncio.Event()
    with source.quarantine.subscribe(lambda _: cleared.set()):
        relist = asyncio.create_task(receive(source, streaming=True) if streaming else source.list(ListOptions()))
        await cleared.wait()
    assert len(source.quarantine) > 40
    script.events = [widget("48", "2"), bad("49", "2")]
    await receive(source)
    await relist
    assert [*source.quarantine] == ["team-a/49"]


async def test_cache_frees_old_entries_in_time_slices(monkeypatch) -> None:
    """When a relist finds many quarantined objects gone, other tasks should run while the cache frees their entries."""
    source = FakeListerWatcher(WIDGETS)
    for number in range(300):
        source.create(f"w{number}", {"drainTimeout": "1"})
    async with SharedInformer(DegradedListerWatcher(source, checks=DURATION)) as informer:
        await informer.wait_for_sync()
        held = weakref.WeakSet(informer._runtime.scopes[""].cache.state.quarantined.values())
        monkeypatch.setattr(source, "list", Scripted(Page([], source.cluster.resource_version)).list)
        await asyncio.sleep(30)
        monkeypatch.setattr(TimeSlice, "expired", lambda _: True)
        relist, counts = asyncio.create_task(informer.relist()), set()
        while not relist.done():
            await asyncio.sleep(0)
            counts.add(len(held))
    assert any(10 < count < 290 for count in counts)
