"""When a handler's queue merges its changes, and what a merge preserves."""

import pytest

from tests.support import Bench, bad, good, obj


async def test_update_after_a_large_initial_list_is_delivered_separately() -> None:
    """When a handler's queue is long only because of the initial list, a later update should still arrive as a separate
    event. Events are coalesced only for handlers that fall behind.
    """
    bench = Bench(max_backlog=2)
    await bench.relist(*(good(obj(name)) for name in "abc"))
    bench.cache.apply(good(obj("a", 2)))
    assert bench.delivered()[3:] == [("update", "a 1", "a 2")]


async def caught_up(max_backlog: int) -> Bench:
    bench = Bench(max_backlog)
    await bench.relist(good(obj("a", 1)))
    bench.delivered()
    return bench


async def test_relist_that_exactly_fills_the_backlog_is_not_merged() -> None:
    """When a relist fills a handler's queue exactly to its limit, `max_backlog`, the handler should still receive each
    update separately. Updates of the same object are merged only above that limit.
    """
    bench = await caught_up(max_backlog=2)
    bench.cache.apply(good(obj("a", 2)))
    await bench.relist(good(obj("a", 3)))
    assert bench.delivered() == [("update", "a 1", "a 2"), ("update", "a 2", "a 3")]


@pytest.mark.parametrize("resync_first", [True, False])
async def test_update_merged_with_a_resync_is_not_a_resync(resync_first: bool) -> None:
    """When a handler's queue overflows and merges an update with a resync of the same object, the handler should
    receive one ordinary update that is not flagged as a resync.
    """
    bench = await caught_up(max_backlog=1)
    if resync_first:
        await bench.cache.resync()
    bench.cache.apply(good(obj("a", 2)))
    if not resync_first:
        await bench.cache.resync()
    assert bench.delivered() == [("update", "a 1", "a 2")]


async def test_overflow_drops_the_add_of_an_object_that_became_invalid() -> None:
    """When an object's add event is still in a handler's full queue and a newer version fails validation, the handler
    should get no add event, only a notification that the object is invalid.
    """
    bench = await caught_up(max_backlog=1)
    bench.cache.apply(good(obj("b", 2)))
    bench.cache.apply(bad(obj("b", 3)))
    assert bench.delivered() == [("quarantined", None, "b 3")]
    assert not bench.queue.saw_valid_state("ns/b")
