"""An informer reports `live` only if its cache is current, after the first list and whenever a relist is due."""

import asyncio
from typing import Literal

import pytest

from informer import ApiError, Health, InformerOptions, KubeObject, ListOptions, Page, SharedInformer
from informer._core.errors import StreamBrokenError
from informer.testing import FakeListerWatcher
from tests.support import WIDGETS

ETCD_TIMEOUT = ApiError("etcdserver: request timed out", status=500)
CONVERSION_FAILED = ApiError("conversion webhook for example.test/v1, Kind=Widget failed: no size", status=500)


class LaggingServer(FakeListerWatcher):
    """Answers from `past` wherever a watch cache may, and fails other lists with `error`."""

    stale_page: Page[KubeObject] | None = None
    error: ApiError | None = None

    async def list(self, options: ListOptions, /) -> Page[KubeObject]:
        page = await super().list(options)
        if self.stale_page is not None and options.resource_version:
            return self.stale_page
        if self.error is not None:
            raise self.error
        return page


async def sample_health_states(informer: SharedInformer[KubeObject], seconds: int) -> set[str]:
    seen: set[str] = set()
    for _ in range(seconds):
        await asyncio.sleep(1)
        seen.add(informer.health.state)
    return seen


async def test_first_list_bypasses_a_stale_watch_cache() -> None:
    """When the API server's watch cache is stale and lacks an existing object, the informer's first LIST should bypass
    that cache and find the object.
    """
    server = LaggingServer(WIDGETS)
    server.stale_page = Page([], server.create("old").resource_version)
    async with SharedInformer(server) as informer:
        await informer.wait_for_sync()
        assert [*informer.lister.keys()] == ["default/old"]


async def test_inconsistent_first_list_may_come_from_the_watch_cache() -> None:
    """When an informer has `consistent_first_list=False`, its first LIST should come from the API server's possibly
    stale watch cache. A later `relist()` should still get current data.
    """
    server = LaggingServer(WIDGETS)
    server.stale_page = Page([], server.create("old").resource_version)
    async with SharedInformer(server, options=InformerOptions(consistent_first_list=False)) as informer:
        await informer.wait_for_sync()
        assert "default/old" not in informer.lister
        await informer.relist()
        assert "default/old" in informer.lister


async def test_forbidden_watches_fall_back_to_paginated_lists() -> None:
    """When every watch gets 403 Forbidden, the informer should still discover a new object by relisting, even if the
    list spans several pages.
    """
    server = LaggingServer(WIDGETS)
    for number in range(501):
        server.create(f"w{number}")
    server.fail_watches(*[ApiError("no", status=403)] * 100)
    async with SharedInformer(server) as informer:
        await informer.wait_for_sync()
        server.create("new")
        await asyncio.sleep(700)
        assert "default/new" in informer.lister


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("why", ["period", "long period", "asked", "lost event"])
async def test_failed_relist_keeps_the_informer_unhealthy_until_a_retry_succeeds(
    why: str, caplog: pytest.LogCaptureFixture
) -> None:
    """When a relist fails, the informer should keep retrying and report its health as `failing` until a LIST succeeds,
    even if its watch still delivers events.
    """
    server = LaggingServer(WIDGETS, bookmark_period=5)
    server.create("a")
    period = {"period": 15.0, "long period": 3600.0}.get(why)
    async with SharedInformer(server, options=InformerOptions(relist_period=period)) as informer:
        await informer.wait_for_sync()
        await asyncio.sleep(1)
        server.error = ETCD_TIMEOUT
        if why == "asked":
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(informer.relist(), 1)
        elif why == "lost event":
            server.drop_watches(StreamBrokenError("cut"))
        await asyncio.sleep(1.1 * (period or 10))
        server.create("b")
        assert await sample_health_states(informer, 900) == {"failing"}
        assert "answers again" not in caplog.text
        assert "default/b" in informer.lister
        assert server.count("list") < (70 if why == "period" else 12)
        server.error = None
        await asyncio.sleep(660)
        lists = server.count("list")
        assert await sample_health_states(informer, 700) == {"live"}
        assert period or server.count("list") == lists
        assert caplog.text.count("answers again") == 1


async def test_overdue_relist_is_retried_soon_after_an_outage() -> None:
    """When a periodic relist has failed throughout a long outage and the API server recovers, the informer should be
    healthy again in about two minutes instead of waiting out the relist's backoff.
    """
    server = LaggingServer(WIDGETS)
    server.create("a")
    async with SharedInformer(server, options=InformerOptions(relist_period=1000)) as informer:
        await informer.wait_for_sync()
        await asyncio.sleep(1)
        server.error = ETCD_TIMEOUT
        server.fail_watches(*[ETCD_TIMEOUT] * 1000)
        server.drop_watches()
        while server.count("list") < 8:  # noqa: ASYNC110 - on the virtual clock
            await asyncio.sleep(10)
        server.error = None
        server._watch_errors.clear()
        await asyncio.sleep(125)
        assert informer.health.state == "live"


@pytest.mark.parametrize("initial_list", ["list", "stream"])
async def test_failing_periodic_relists_make_an_idle_informer_unhealthy(
    initial_list: Literal["list", "stream"],
) -> None:
    """When an informer's periodic relists keep failing, it should report itself as unhealthy, even though its watch
    still receives bookmarks. Bookmarks that repeat one resourceVersion do not prove that the cache is current.
    """
    server, reports = LaggingServer(WIDGETS, bookmark_period=5), list[Health]()
    server.create("a")
    options = InformerOptions(initial_list=initial_list, relist_period=60, on_unhealthy=reports.append)
    async with SharedInformer(server, options=options) as informer:
        await informer.wait_for_sync()
        server.error, server.streaming_lists = CONVERSION_FAILED, False
        await asyncio.sleep(700)
        assert [health.state for health in reports] == ["failing"]


async def test_log_suggests_the_scan_command_for_an_unreadable_stored_object(caplog: pytest.LogCaptureFixture) -> None:
    """When a list fails because the API server cannot decrypt or convert a stored object, the log should suggest the
    `informer scan` command. A plain "storage is (re)initializing" error should not get that advice.
    """
    starting = "storage is (re)initializing"
    unreadable = f'{starting}: failed to list: unable to transform key "/registry/example.test/widgets/a/b"'
    server = LaggingServer(WIDGETS)
    server.fail_lists(ApiError(starting, status=429), ApiError(unreadable, status=429), CONVERSION_FAILED)
    async with SharedInformer(server) as informer:
        await informer.wait_for_sync()
    command = "`python -m informer scan widgets.v1.example.test -A`"
    assert [command in line for line in caplog.messages if "in a row" in line] == [False, True, True]
