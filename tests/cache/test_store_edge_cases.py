"""Uncommon inputs to the store's comparisons, metrics, indexes and waits."""

from __future__ import annotations

import asyncio
from unittest.mock import Mock

import pytest

from informer import Item
from informer.cache.state import unchanged
from informer.core._aio import BackgroundTasks, TimeSlice
from tests.support import Bench, bad, by_spec, good, obj


def test_object_of_another_type_counts_as_changed() -> None:
    """When only one of two objects with the same version is a `KubeObject`, it should report a change."""
    raw = good(obj("a"))
    decoded = Item(raw.key, raw.uid, raw.resource_version, raw.labels, object())
    assert not unchanged(raw, decoded)
    assert not unchanged(decoded, raw)


async def test_list_counts_quarantined_and_unidentifiable_objects_as_undecodable() -> None:
    """When a list has quarantined objects and objects without a key, it should count both in the metric."""
    bench = Bench()
    bench.cache.recorder = Mock()
    await bench.relist(bad(obj("a")), unidentifiable=2)
    bench.cache.recorder.undecodable.assert_called_once_with(3)


@pytest.mark.parametrize(("running", "slow", "built"), [(False, True, True), (True, False, True), (True, True, False)])
async def test_only_a_slow_index_of_a_running_informer_is_built_later(
    running: bool, slow: bool, built: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """When an index is added, it should be built immediately unless the time slice expires and a task can continue."""
    bench = Bench()
    await bench.relist(*(good(obj(f"widget-{number}")) for number in range(110)))
    monkeypatch.setattr(TimeSlice, "expired", lambda _: slow)
    async with BackgroundTasks() as tasks:
        bench.cache.add_index("teams", by_spec("teams"), tasks=tasks if running else None)
        assert bench.cache.readable is built
        await asyncio.sleep(1)
        assert bench.cache.readable


async def test_consecutive_events_wake_all_their_waiters() -> None:
    """When a second event arrives before the first event's waiter has resumed, it should wake its own waiter too."""
    cache = Bench().cache
    first = asyncio.create_task(cache.wait(lambda: cache.reached(1)))
    second = asyncio.create_task(cache.wait(lambda: cache.reached(2)))
    await asyncio.sleep(1)
    cache.apply(good(obj("a", 1)))
    cache.apply(good(obj("a", 2)))
    done, _ = await asyncio.wait([first, second], timeout=1)
    assert done == {first, second}
