"""Lists whose pages are so small that they outlast their continue token, and the probe of the usual size that follows."""

import asyncio
import random

import pytest

from informer import ApiError, ListOptions, Page, SharedInformer
from informer.testing import FakeListerWatcher
from tests.informers.test_slow_lists import BROKEN, EXPIRED, HOUR, OUTAGE, OVERSIZED, RESTART_FROM_10, limit_after
from tests.support import WIDGETS, good, obj

ITEMS = [good(obj(f"w{number:04}")) for number in range(5000)]
TIMED_OUT = ApiError("the request timed out", status=504, reason="Timeout")
REQUEST_SECONDS = 60
COMPACTION_SECONDS = 300

# Pages for `Link` and `limit_after`, as (seconds, objects, end).
CRAWL = (60, 20, BROKEN)
GATEWAY_TIMEOUT = (60, 0, TIMED_OUT)
SLOW_PAGE = (11, 10, "more")
SLOW_LAST_PAGE = (11, 1, "")
EXPIRY = [SLOW_PAGE, (11, 0, EXPIRED)]
UNTIL_THE_PROBE = [CRAWL, *EXPIRY, *EXPIRY, GATEWAY_TIMEOUT]


class Link(FakeListerWatcher):
    """A source that is steady after its `history`, which decides the duration and the failure of the first requests.

    A steady request waits for `latency` seconds, and then delivers `rate` objects per second until it is cut off. If the
    server `buffers` its response, it sends a 504 instead of a part. A token expires at the second compaction.
    """

    def __init__(self, count, history, *, latency, rate, buffers=False):
        super().__init__(WIDGETS)
        self.listed, self.history = ITEMS[:count], [*history]
        self.latency, self.rate, self.buffers = latency, rate, buffers
        self.limits = []

    async def list(self, options, /, *, on_item):
        compactions = asyncio.get_running_loop().time() // COMPACTION_SECONDS
        start = int(options.continue_token or 0)
        if not start:
            self.limits.append(options.limit)
            self.expires_at_compaction = compactions + 2
        items = self.listed[start:][: options.limit]
        if self.history:
            seconds, objects, end = self.history.pop(0)
        elif compactions >= self.expires_at_compaction:
            seconds, objects, end = self.latency, 0, EXPIRED
        else:
            seconds, objects, end = self.steady_page(len(items))
        await asyncio.sleep(seconds)
        if isinstance(end, Exception):
            for item in items[:objects]:
                on_item(item)
            raise end.with_traceback(None)
        version = (await super().list(ListOptions())).resource_version
        return Page(items, version, "" if items[-1] is self.listed[-1] else str(start + len(items)))

    def steady_page(self, objects):
        seconds = self.latency + objects / self.rate
        if seconds <= REQUEST_SECONDS:
            return seconds, objects, ""
        if self.buffers:
            return GATEWAY_TIMEOUT
        return REQUEST_SECONDS, round((REQUEST_SECONDS - self.latency) * self.rate), BROKEN


async def list_until_steady(link, within_seconds=HOUR):
    """Sync, relist until the link's history is over, and check that the cache has every object."""
    async with SharedInformer(link) as informer, asyncio.timeout(within_seconds):
        await informer.wait_for_sync()
        while link.history:
            await informer.relist()
        assert sorted(one.key for one in informer.lister.list()) == [item.key for item in link.listed]


@pytest.mark.parametrize("buffers", [False, True], ids=["cut", "504"])
async def test_usual_size_is_probed_after_the_list_without_a_limit_fails(buffers):
    """When small pages outlast two tokens, and the collection does not fit into one response, the informer should sync
    with the usual size.
    """
    link = Link(3000, [CRAWL], latency=11, rate=25, buffers=buffers)
    await list_until_steady(link, within_seconds=HOUR / 2)
    assert link.limits == [500, 10, 10, None, 500]


@pytest.mark.parametrize(
    ("history", "limits"),
    [([CRAWL], [500]), ([*RESTART_FROM_10, (60, 400, BROKEN), OUTAGE, OUTAGE], [500, 10, 500, 200, 200])],
    ids=["one bad response", "an outage after a restart"],
)
async def test_probe_that_breaks_off_raises_the_size(history, limits):
    """When the probe breaks off after 326 objects, the informer should sync with pages of half that number."""
    link = Link(1000, history, latency=11, rate=326 / 49)
    await list_until_steady(link)
    assert link.limits == [*limits, 10, 10, None, 500, 163]


@pytest.mark.parametrize("page_size", [500, 200])
async def test_oversized_list_without_a_limit_keeps_the_usual_size(page_size):
    """When the list that follows two expired tokens is oversized, four times over, the usual size should not change."""
    expiry = [(0, 5, "more"), (0, 0, EXPIRED)]
    assert await limit_after(*[*expiry, *expiry, OVERSIZED] * 4, page_size=page_size) == page_size


@pytest.mark.quick_cases(3)
@pytest.mark.parametrize(
    ("probe", "expected"),
    [
        pytest.param([SLOW_PAGE, SLOW_LAST_PAGE], 500, id="complete"),
        pytest.param([OVERSIZED], 125, id="oversized"),
        pytest.param([(2, 10, "more"), (0, 0, EXPIRED)], 500, id="expired after quick pages"),
        pytest.param(EXPIRY, 10, id="expired after slow pages"),
        pytest.param([OUTAGE], 10, id="503"),
        pytest.param([GATEWAY_TIMEOUT], 10, id="504"),
        pytest.param([(5, 326, BROKEN)], 10, id="broken quickly"),
        pytest.param([OUTAGE, *EXPIRY, *EXPIRY, GATEWAY_TIMEOUT], 500, id="probed again"),
    ],
)
async def test_outcome_of_the_probe_decides_the_next_size(probe, expected):
    """When a probe ends, the shrunken size should stay unless the probe has shown that another size is better."""
    assert await limit_after(*UNTIL_THE_PROBE) == 500
    assert await limit_after(*UNTIL_THE_PROBE, *probe) == expected


async def test_probe_uses_the_configured_page_size():
    """When `page_size` is set, the probe should use that size."""
    assert await limit_after(*UNTIL_THE_PROBE, page_size=200) == 200


async def test_probe_needs_an_expired_token_and_a_failed_list_without_a_limit():
    """When no token has expired since the last complete list, or no list without a limit has failed, the informer should
    keep its shrunken pages.
    """
    failed_fallback = [SLOW_PAGE, OUTAGE, SLOW_PAGE, OUTAGE, GATEWAY_TIMEOUT]
    assert await limit_after(CRAWL, *EXPIRY, *failed_fallback) == 500
    assert await limit_after(CRAWL, *failed_fallback) == 10
    assert await limit_after(CRAWL, *EXPIRY, SLOW_LAST_PAGE, *failed_fallback) == 10
    assert await limit_after(CRAWL, *EXPIRY, GATEWAY_TIMEOUT) == 10
    assert await limit_after(CRAWL, *EXPIRY, *EXPIRY, SLOW_LAST_PAGE) == 10


async def test_pages_before_an_expiry_count_towards_a_list_without_a_limit():
    """When two lists in a row lose a token and then fail on their first page, the next list should have no limit."""
    assert await limit_after(*EXPIRY, OUTAGE, *EXPIRY, OUTAGE) is None


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("seed", range(60))
async def test_list_completes_on_a_steady_link_after_any_history(seed):
    """When any slow, broken, rejected and expired pages are followed by a steady link with up to 15 s of latency, on which
    pages of 500 finish within four minutes, a list should complete.
    """
    rng = random.Random(seed)
    history = []
    for _ in range(rng.randint(1, 15)):
        page = (rng.choice([0.5, 2, 7, 11, 40]), None, "more")
        broken = (rng.choice([5, 15, 60]), rng.randrange(500), BROKEN)
        history += rng.choice([[page], [CRAWL], [broken], [OUTAGE], [GATEWAY_TIMEOUT], [page, (1, 0, EXPIRED)]])
    latency = rng.uniform(rng.choice([0, 10]), 15)  # prefer latencies at which even the smallest page is slow
    page_seconds = rng.uniform(latency, REQUEST_SECONDS)
    count = rng.randint(501, min(len(ITEMS), 500 * int(240 / page_seconds)))
    link = Link(count, history, latency=latency, rate=500 / (page_seconds - latency), buffers=rng.random() < 0.5)
    await list_until_steady(link, within_seconds=2 * HOUR)
