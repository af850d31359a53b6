"""Uncommon inputs to the store's comparisons, metrics, indexes and waits."""

import asyncio
from unittest.mock import Mock

import pytest

from informer import Item
from informer._cache.state import unchanged
from informer._core.concurrency.aio import BackgroundTasks, TimeSlice
from tests.support import Bench, bad, by_spec, good, obj


def test_object_of_another_type_counts_as_changed() -> None:
    """When the cache compares two copies of an object that are instances of different Python classes, it should treat
    the object as changed, even if both have the same resourceVersion.
    """
    raw = good(obj("a"))
    decoded = Item(raw.key, raw.uid, raw.resource_version, raw.labels, object())
    assert not unchanged(raw, decoded)
    assert not unchanged(decoded, raw)


async def test_list_counts_quarantined_and_unidentifiable_objects_as_undecodable() -> None:
    """When a LIST has one invalid object and two without a readable namespace/name, the cache should add three to the
    metric of undecodable objects.
    """
    bench = Bench()
    bench.cache.recorder = Mock()
    await bench.relist(bad(obj("a")), unidentifiable=2)
    bench.cache.recorder.undecodable.assert_called_once_with(3)


@pytest.mark.parametrize(("running", "slow", "built"), [(False, True, True), (True, False, True), (True, True, False)])
async def test_only_a_slow_index_of_a_running_informer_is_built_later(
    running: bool, slow: bool, built: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """When `add_index` on a running informer would block the event loop for too long, the index should be built in a
    background task. In every other case, the index should be ready when `add_index` returns.
    """
    bench = Bench()
    await bench.relist(*(good(obj(f"widget-{number}")) for number in range(110)))
    monkeypatch.setattr(TimeSlice, "expired", lambda _: slow)
    async with BackgroundTasks() as tasks:
        bench.cache.add_index("teams", by_spec("teams"), tasks=tasks if running else None)
        assert bench.cache.readable is built
        await asyncio.sleep(1)
        assert bench.cache.readable


async def test_consecutive_events_wake_all_their_waiters() -> None:
    """When two tasks wait for resource versions 1 and 2, and both events arrive before either task can run, the cache
    should wake both tasks.
    """
    cache = Bench().cache
    first = asyncio.create_task(cache.wait(lambda: cache.reached(1)))
    second = asyncio.create_task(cache.wait(lambda: cache.reached(2)))
    await asyncio.sleep(1)
    cache.apply(good(obj("a", 1)))
    cache.apply(good(obj("a", 2)))
    done, _ = await asyncio.wait([first, second], timeout=1)
    assert done == {first, second}


async def test_waits_for_versions_end_in_the_order_of_their_versions():
    """When several tasks wait for versions and one is cancelled, each other should resume at its own version, or when
    the cache ends, and none should stay registered.
    """
    cache = Bench().cache
    late, cancelled, twin, early = [asyncio.create_task(cache.wait_for_version(version)) for version in (10, 9, 9, 2)]
    await asyncio.sleep(1)
    cancelled.cancel()
    await asyncio.sleep(1)
    assert len(cache._version_waits) == 3
    for version, done in ((1, []), (3, [early]), (9, [twin, early])):
        cache.apply(good(obj("a", version)))
        await asyncio.sleep(1)
        assert [wait for wait in (late, twin, early) if wait.done()] == done
    cache.end()
    await late
    assert cache._version_waits == []
