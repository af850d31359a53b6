"""A cache that calls itself `live` is current: after its first list, and whenever another list is due."""

from __future__ import annotations

import asyncio
from typing import Literal

import pytest

from informer import ApiError, Health, InformerOptions, KubeObject, ListOptions, Page, SharedInformer
from informer.core.errors import StreamBrokenError
from informer.testing import FakeListerWatcher
from tests.support import WIDGETS

FAILED = ApiError("etcdserver: request timed out", status=500)
NOT_CONVERTED = ApiError("conversion webhook for example.test/v1, Kind=Widget failed: no size", status=500)


class Server(FakeListerWatcher):
    """Answers from `past` wherever a watch cache may, and fails other lists with `error`."""

    past: Page[KubeObject] | None = None
    error: ApiError | None = None

    async def list(self, options: ListOptions, /) -> Page[KubeObject]:
        page = await super().list(options)
        if self.past is not None and options.resource_version:
            return self.past
        if self.error is not None:
            raise self.error
        return page


async def states(informer: SharedInformer[KubeObject], seconds: int) -> set[str]:
    seen: set[str] = set()
    for _ in range(seconds):
        await asyncio.sleep(1)
        seen.add(informer.health.state)
    return seen


async def test_first_list() -> None:
    """When the server's cache lags, the first list should have what exists all the same."""
    server = Server(WIDGETS)
    server.past = Page([], server.create("old").resource_version)
    async with SharedInformer(server) as informer:
        await informer.wait_for_sync()
        assert [*informer.lister.keys()] == ["default/old"]


async def test_first_list_from_the_cache() -> None:
    """When the first list need not be consistent, it should be what the server has at hand, and only the first."""
    server = Server(WIDGETS)
    server.past = Page([], server.create("old").resource_version)
    async with SharedInformer(server, options=InformerOptions(consistent_first_list=False)) as informer:
        await informer.wait_for_sync()
        assert "default/old" not in informer.lister
        await informer.relist()
        assert "default/old" in informer.lister


async def test_lists_in_place_of_watches() -> None:
    """When watches are refused and the objects fill several pages, a list should bring what has changed."""
    server = Server(WIDGETS)
    for number in range(501):
        server.create(f"w{number}")
    server.fail_watches(*[ApiError("no", status=403)] * 100)
    async with SharedInformer(server) as informer:
        await informer.wait_for_sync()
        server.create("new")
        await asyncio.sleep(700)
        assert "default/new" in informer.lister


@pytest.mark.parametrize("why", ["period", "long period", "asked", "lost event"])
async def test_overdue_list(why: str, caplog: pytest.LogCaptureFixture) -> None:
    """When a list is due and fails, no watch should make the cache `live`, and the list should be tried until it works."""
    server = Server(WIDGETS, bookmark_period=5)
    server.create("a")
    period = {"period": 15.0, "long period": 3600.0}.get(why)
    async with SharedInformer(server, options=InformerOptions(relist_period=period)) as informer:
        await informer.wait_for_sync()
        await asyncio.sleep(1)
        server.error = FAILED
        if why == "asked":
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(informer.relist(), 1)
        elif why == "lost event":
            server.drop_watches(StreamBrokenError("cut"))
        await asyncio.sleep(1.1 * (period or 10))
        server.create("b")
        assert await states(informer, 900) == {"failing"}
        assert "answers again" not in caplog.text
        assert "default/b" in informer.lister
        assert server.count("list") < (70 if why == "period" else 12)
        server.error = None
        await asyncio.sleep(660)
        lists = server.count("list")
        assert await states(informer, 700) == {"live"}
        assert period or server.count("list") == lists
        assert caplog.text.count("answers again") == 1


async def test_list_that_fell_into_an_outage() -> None:
    """When the server is back after a long outage, the overdue list should not wait for its own long delay."""
    server = Server(WIDGETS)
    server.create("a")
    async with SharedInformer(server, options=InformerOptions(relist_period=1000)) as informer:
        await informer.wait_for_sync()
        await asyncio.sleep(1)
        server.error = FAILED
        server.fail_watches(*[FAILED] * 1000)
        server.drop_watches()
        while server.count("list") < 8:  # noqa: ASYNC110 - on the virtual clock
            await asyncio.sleep(10)
        server.error = None
        server._watch_errors.clear()
        await asyncio.sleep(125)
        assert informer.health.state == "live"


@pytest.mark.parametrize("initial_list", ["list", "stream"])
async def test_frozen_cache_is_reported(initial_list: Literal["list", "stream"]) -> None:
    """When lists fail and watches only repeat one version, it should call `on_unhealthy`."""
    server, reports = Server(WIDGETS, bookmark_period=5), list[Health]()
    server.create("a")
    options = InformerOptions(initial_list=initial_list, relist_period=60, on_unhealthy=reports.append)
    async with SharedInformer(server, options=options) as informer:
        await informer.wait_for_sync()
        server.error, server.streaming_lists = NOT_CONVERTED, False
        await asyncio.sleep(700)
        assert [health.state for health in reports] == ["failing"]


async def test_log_points_to_scan(caplog: pytest.LogCaptureFixture) -> None:
    """When the server says that it cannot read its storage, and not only that it starts, the log should name `scan`."""
    starting = "storage is (re)initializing"
    unreadable = f'{starting}: failed to list: unable to transform key "/registry/example.test/widgets/a/b"'
    server = Server(WIDGETS)
    server.fail_lists(ApiError(starting, status=429), ApiError(unreadable, status=429), NOT_CONVERTED)
    async with SharedInformer(server) as informer:
        await informer.wait_for_sync()
    command = "`python -m informer scan widgets.v1.example.test -A`"
    assert [command in line for line in caplog.messages if "in a row" in line] == [False, True, True]
