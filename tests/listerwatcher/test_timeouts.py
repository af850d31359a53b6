"""An informer waits as long as docs/limits.md says, and does not give up a stream that is alive."""

import asyncio
from typing import Any

import pytest

from informer import InformerFactory, InformerOptions, Shard
from informer.testing import End, FakeApiServer, faults, match
from tests.client.test_selection import event, widget
from tests.support import WIDGETS


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("initial_list", ["list", "stream"])
@pytest.mark.parametrize(("options", "delay"), [({}, 119), ({"request_timeout": 400}, 399)])
async def test_responses_just_within_the_timeout_are_accepted(
    initial_list: Any, options: dict[str, Any], delay: int
) -> None:
    """When every LIST page and WATCH response arrives one second before `request_timeout`, the informer should sync and
    receive events without any error.
    """
    async with FakeApiServer([WIDGETS]) as server, server.api_client() as api:
        for number in range(501):
            server.create(WIDGETS, {"metadata": {"name": f"w{number}", "namespace": "shop"}})
        server.faults.add(match(), faults.Delay(delay), times=None)
        async with InformerFactory(api, options=InformerOptions(initial_list=initial_list, **options)) as factory:
            informer = factory.informer(WIDGETS)
            await informer.wait_for_sync(timeout=2 * delay + 5)
            server.delete(WIDGETS, "w0", namespace="shop")
            await informer.wait_until("shop/w0", lambda obj: obj is None, timeout=delay + 5)
            assert informer.health.last_error is None


async def test_timeout_error_suggests_increasing_the_timeout() -> None:
    """When an informer's first request to the API server times out, the error in `informer.health.last_error` should
    suggest increasing the `request_timeout` option.
    """
    async with FakeApiServer([WIDGETS]) as server, server.api_client() as api, InformerFactory(api) as factory:
        server.faults.add(match(), faults.Delay(121))
        informer = factory.informer(WIDGETS)
        await informer.wait_for_sync()
        assert "raise request_timeout" in str(informer.health.last_error)


@pytest.mark.parametrize("seconds", [0, float("nan"), float("inf")])
def test_invalid_request_timeout_is_rejected(seconds: float) -> None:
    """When `request_timeout` is zero, NaN or infinite, `InformerOptions` should raise ValueError."""
    with pytest.raises(ValueError, match="request_timeout"):
        InformerOptions(request_timeout=seconds)


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("scope", [{"namespace": "other"}, {"label_selector": "app=db"}, {"shard": Shard(0, 1000)}])
async def test_filtered_events_keep_a_stream_alive(scope: dict[str, Any]) -> None:
    """When a streaming list delivers only objects that the informer filters out by namespace, label or shard, the
    informer should not time out the connection as silent, either before or after the sync.
    """
    foreign = [faults.Wait(5), event("ADDED", widget())] * 15
    mark = {"resourceVersion": "9", "annotations": {"k8s.io/initial-events-end": "true"}}
    bookmarks = [faults.Wait(5), event("BOOKMARK", {"metadata": mark})] * 4
    async with FakeApiServer([WIDGETS]) as server, server.api_client() as api:
        server.faults.add(match("watch"), faults.Script(*foreign, *bookmarks, *foreign, End.STALL))
        async with InformerFactory(api, options=InformerOptions(initial_list="auto")) as factory:
            informer = factory.informer(WIDGETS, **scope)
            await asyncio.sleep(175)
            assert (informer.health.state, len(informer.lister), len(server.requests)) == ("live", 0, 1)
            await asyncio.sleep(20)
            assert "seems dead" in str(informer.health.last_error)
