"""What a complete list means for the store and for the informer's health."""

import pytest

from informer._cache.backoff import Limiter
from informer._core.errors import ApiError, StreamBrokenError
from tests.cache.reflecting import START, Source, page, running


async def test_list_without_a_resource_version_does_not_update_the_store() -> None:
    """When a LIST response has no resource version, the reflector should count the request as failed, and not update
    the store.
    """
    async with running(Source([page("", "a")])) as one:
        await one.until(5)
        assert one.store.calls == []
        assert one.counter.requests == [("list", "UnreadableAnswer")]


async def test_store_error_while_applying_a_list_stops_the_reflector() -> None:
    """When the store raises an exception while its contents are replaced with a LIST result, the reflector should stop
    with that exception instead of retrying.
    """

    async def publish() -> None:
        async with running(Source([START])) as one:
            one.store.error = ValueError("broken index")
            await one.until(5)

    with pytest.raises(ValueError, match="broken index"):
        await publish()


async def test_successful_list_resets_the_failure_count_after_a_failed_list() -> None:
    """When a LIST succeeds after a failed LIST, the reflector should reset its failure count and the time since it last
    heard from the server, without waiting for a watch to open.
    """
    source = Source([ApiError("no", status=503), 20, START])
    async with running(source, limiter=Limiter(burst=2, period=100)) as one:
        await one.until(25)
        assert len(source.calls) == 2
        assert one.connection.failures == 0
        assert one.connection.silence == pytest.approx(25 - 20.8)


async def test_successful_list_keeps_the_failure_count_after_a_failed_watch() -> None:
    """When a LIST succeeds after a failed watch, the reflector should not reset its failure count until a watch works
    too.
    """
    async with running(Source([START, [StreamBrokenError("x")], page("20", "b")])) as one:
        await one.until(5)
        assert one.store.calls[-1] == "all 20: b"
        assert one.connection.failures == 1
        await one.until(15)
        assert one.connection.failures == 0
