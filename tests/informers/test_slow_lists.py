"""Lists whose pages take longer than the server allows, and `InformerOptions.page_size`."""

import asyncio
import logging
import random
from contextlib import asynccontextmanager

import pytest

from informer import ApiError, InformerFactory, InformerOptions, ListOptions, Page, SharedInformer, scan
from informer._core.errors import AnswerTooLargeError, InformerError, ItemTooLargeError
from informer.testing import FakeApiServer, FakeListerWatcher, match
from informer.testing.faults import Cut, Delay, Drip, DropEvents, End, NoAnswer, Together, status_answer
from tests.support import TIMEOUT_CHECK, WIDGETS, good, obj

HOUR = 3600
LISTS = match("list")
LATER_PAGES = match("list", when=lambda request: "continue" in request.query)
GATEWAY_TIMEOUT = Together(Delay(60), status_answer(504, "Timeout", "the request timed out"))
BROKEN = ApiError("the connection broke", reason="ConnectionError")
EXPIRED = ApiError("expired", status=410)
UNAVAILABLE = ApiError("starting", status=503)


@pytest.fixture
async def server():
    async with FakeApiServer([WIDGETS]) as running:
        yield running


@asynccontextmanager
async def running(server, **options):
    async with server.api_client() as api, InformerFactory(api, options=InformerOptions(**options)) as factory:
        yield factory.informer(WIDGETS, checks=[TIMEOUT_CHECK])


def create(server, numbers, size=0, timeout="1m"):
    for number in numbers:
        metadata = {"name": f"w{number:04}", "namespace": "ns"}
        server.create(WIDGETS, {"metadata": metadata, "spec": {"timeout": timeout, "text": "x" * size}})


def slow_link(most_bytes, seconds=60, end=End.RESET):
    """Return a fault that sends `most_bytes` of a response in `seconds`, and then ends it."""
    return Together(Drip(most_bytes / seconds, chunk=most_bytes // 5), Cut(after_bytes=most_bytes, then=end))


def limits(server):
    """Return the limit of each list's first request, or None if it had no limit."""
    return [int(one.query.get("limit", 0)) or None for one in server._list_requests() if "continue" not in one.query]


async def lose_an_event(server):
    """Cause a relist that, unlike `relist()`, normally has no limit."""
    await asyncio.sleep(30)
    server.send_to_watches(b"{broken\n")
    await asyncio.sleep(600)


# ---------------------------------------------------------------- slow responses


@pytest.mark.long
@pytest.mark.parametrize("end", End)
async def test_slow_page_that_breaks_off_is_retried_with_fewer_objects(server, end):
    """When a slow page is reset, is truncated or times out, the informer should sync after that one failure."""
    create(server, range(520), size=1000)
    server.faults.add(LISTS, slow_link(300_000, end=end), times=None)
    async with running(server) as informer:
        await informer.wait_for_sync(timeout=HOUR)
        assert len(informer.lister) == 520
    first, second = limits(server)
    assert first == 500
    assert 100 < second < 150


@pytest.mark.long
async def test_large_objects_on_a_later_page_never_cause_a_list_without_a_limit(server):
    """When several lists in a row break off slowly on a later page, the informer should keep shrinking the pages."""
    create(server, range(900))
    create(server, range(900, 1000), size=10_000)
    server.faults.add(LISTS, slow_link(300_000), times=None)
    async with running(server) as informer:
        await informer.wait_for_sync(timeout=HOUR)
        assert len(informer.lister) == 1000
    assert len(limits(server)) > 2
    assert None not in limits(server)


@pytest.mark.long
async def test_collection_that_has_grown_is_relisted_in_pages(server):
    """When a small collection has grown too large for one response, the informer should finish its relist in pages."""
    server.faults.add(LISTS, slow_link(300_000), times=None)
    async with running(server) as informer:
        await informer.wait_for_sync(timeout=HOUR)
        create(server, range(520), size=1000)
        await lose_an_event(server)
        assert (informer.health.state, len(informer.lister)) == ("live", 520)
    assert limits(server) == [500, None, pytest.approx(125, abs=25)]


@pytest.mark.long
@pytest.mark.parametrize(("seed", "recovers"), [(seed, seed >= 30) for seed in range(42)])
async def test_random_slow_lists_deliver_every_object(server, seed, recovers):
    """When large pages break off, always or until the link recovers, the cache and the quarantine should together hold
    the server's objects after a sync and after a relist, and a handler should see only real deletions.
    """
    rng = random.Random(seed)
    count, size = rng.randint(50, 800), rng.randint(200, 3000)
    first_large = rng.choice([0, rng.randrange(count)])
    numbers = rng.sample(range(count), count)
    invalid = set(rng.sample(numbers[3:], 5))
    initial = rng.choice([5, count // 2, count])

    def add(some):
        for number in some:
            padding = rng.randint(size // 2, size) if number >= first_large else 0
            create(server, [number], padding, "1" if number in invalid else "1m")

    def check(informer):
        stored = {one["metadata"]["name"]: one for one in server.objects(WIDGETS)}
        valid = {name: one for name, one in stored.items() if one["spec"]["timeout"] == "1m"}
        assert {one.name: one.to_dict() for one in informer.lister.list()} == valid
        assert {entry.name for entry in informer.lister.withheld()} == stored.keys() - valid.keys()

    add(numbers[:initial])
    link = slow_link(rng.randint(15, 150) * (size + 300), rng.uniform(15, 90), rng.choice([*End]))
    server.faults.add(LISTS, link, times=rng.randint(1, 3) if recovers else None)
    server.faults.add(match("watch"), DropEvents(), times=None)  # so that only the relist can find the changes
    deleted = []
    options = {"consistent_first_list": rng.random() < 0.5, "request_timeout": rng.choice([60, 120])}
    async with running(server, **options) as informer, asyncio.timeout(4 * HOUR):
        informer.add_handler(on_delete=lambda last: deleted.append(last.name))
        await informer.wait_for_sync()
        check(informer)
        add(numbers[initial:])
        gone = sorted(f"w{number:04}" for number in numbers[:2])
        for name in gone:
            server.delete(WIDGETS, name, namespace="ns")
        await informer.relist()
        await asyncio.sleep(1)
        check(informer)
        if recovers:
            await informer.relist()
            assert limits(server)[-1] == 500
    assert sorted(deleted) == gone
    assert None not in limits(server)


# ---------------------------------------------------------------- links that recover


async def test_one_bad_response_costs_one_small_page(server, caplog):
    """When one slow response breaks off on a good link, the informer should request one small page, and then start again
    with the usual size, without a second failure or backoff.
    """
    caplog.set_level(logging.INFO, "informer.reflector")
    create(server, range(1200))
    server.faults.add(LISTS, Together(Delay(0.4), slow_link(5000, seconds=15)), times=1)
    server.faults.add(LISTS, Delay(0.4), times=None)
    async with running(server) as informer:
        await informer.wait_for_sync(timeout=HOUR)
        assert (informer.health.state, len(informer.lister)) == ("live", 1200)
    assert [int(one.query["limit"]) for one in server._list_requests()] == [
        500,
        pytest.approx(15, abs=5),
        500,
        500,
        500,
    ]
    assert [one.levelname for one in caplog.records if "listing again from the start" in one.message] == ["INFO"]
    assert "the server answers again after 1 failure" in caplog.text
    _, small_page, restart, *_ = server._list_requests()
    assert restart.time - small_page.time == pytest.approx(0.4, abs=0.1)


@pytest.mark.long
async def test_later_pages_that_break_off_at_any_size_cause_a_list_without_a_limit(server):
    """When every page after the first is slow and breaks off, however small it is, the informer should sync with a list
    without a limit.
    """
    create(server, range(600), size=1000)
    server.faults.add(LATER_PAGES, slow_link(8000, seconds=15), times=None)
    async with running(server) as informer:
        await informer.wait_for_sync(timeout=HOUR)
        assert len(informer.lister) == 600
    assert limits(server) == [500, 10, 500, 10, 10, None]


@pytest.mark.long
@pytest.mark.parametrize("seconds", [15, 60])
async def test_link_that_is_always_slow_never_retries_the_usual_size(server, seconds):
    """When a link stays slow and the objects are alike, the informer should keep its smaller pages, also in a relist."""
    create(server, range(520), size=1000)
    server.faults.add(LISTS, slow_link(300_000, seconds), times=None)
    async with running(server) as informer, asyncio.timeout(HOUR):
        await informer.wait_for_sync()
        await informer.relist()
    first, shrunken, relist = limits(server)
    assert (first, shrunken, relist) == (500, pytest.approx(125, abs=25), shrunken)


@pytest.mark.long
async def test_small_objects_before_large_ones_cost_one_more_attempt(server):
    """When a link stays slow but the first page has small objects, the informer should retry the usual size once, and
    not again in later relists.
    """
    create(server, range(500))
    create(server, range(500, 1000), size=10_000)
    server.faults.add(LISTS, Drip(30_000, chunk=30_000), times=None)
    async with running(server, request_timeout=20) as informer, asyncio.timeout(HOUR):
        await informer.wait_for_sync()
        await informer.relist()
        await informer.relist()
        assert len(informer.lister) == 1000
    shrunken = limits(server)[1]
    assert shrunken < 100
    assert limits(server) == [500, shrunken, 500, shrunken, shrunken, shrunken]


@pytest.mark.long
@pytest.mark.parametrize("failure", [GATEWAY_TIMEOUT, slow_link(50_000, seconds=8)], ids=["504", "cut after 8 s"])
@pytest.mark.parametrize(
    ("on_first_page", "attempts"),
    [(True, [500, 500, 500]), (False, [500, 500, None])],
    ids=["first page", "later page"],
)
async def test_shrunken_size_returns_if_the_usual_size_keeps_failing(server, failure, on_first_page, attempts):
    """When the usual size is retried, and then always fails in a way that shrinks nothing, the informer should return to
    the small pages that had worked.
    """

    def fails(request):
        if "limit" not in request.query:
            return True
        return int(request.query["limit"]) > 100 and (on_first_page or "continue" in request.query)

    create(server, range(1000))
    server.faults.add(LISTS, slow_link(5000, seconds=15), times=1)
    server.faults.add(match("list", when=fails), failure, times=None)
    async with running(server) as informer:
        await informer.wait_for_sync(timeout=HOUR)
        assert len(informer.lister) == 1000
    assert limits(server) == [500, 10, *attempts, 10]


@pytest.mark.long
async def test_shrunken_size_returns_if_a_size_in_between_keeps_failing(server):
    """When the usual size is retried, shrinks in two steps, and then always gets a 504, the informer should return to
    the small pages that had worked.
    """

    def larger_than(size):
        return match("list", when=lambda request: int(request.query.get("limit", 1000)) > size)

    create(server, range(600), size=1000)
    server.faults.add(LISTS, slow_link(5000, seconds=15), times=1)
    server.faults.add(larger_than(300), slow_link(500_000), times=None)
    server.faults.add(larger_than(150), slow_link(240_000), times=None)
    server.faults.add(larger_than(10), GATEWAY_TIMEOUT, times=None)
    async with running(server) as informer:
        await informer.wait_for_sync(timeout=HOUR)
        assert len(informer.lister) == 600
    assert limits(server) == [500, 10, 500, pytest.approx(200, abs=20), pytest.approx(100, abs=10), 10]


class NumberedPages(FakeListerWatcher):
    """A source whose continue token is a page number, and whose first response is slow and breaks off."""

    def __init__(self, count):
        super().__init__(WIDGETS)
        self.listed = [good(obj(f"w{number:04}")) for number in range(count)]
        self.requests = []

    async def list(self, options, /, *, on_item):
        number = int(options.continue_token or 0)
        self.requests.append((number, options.limit))
        start, end = number * options.limit, (number + 1) * options.limit
        if len(self.requests) == 1:
            await asyncio.sleep(15)
            for item in self.listed[:40]:
                on_item(item)
            raise BROKEN
        version = (await super().list(ListOptions())).resource_version
        return Page(self.listed[start:end], version, str(number + 1) if end < len(self.listed) else "")


async def test_source_with_numbered_pages_loses_no_object():
    """When the usual size returns for a source whose continue token is a page number, the informer should start from the
    first page, because a larger limit in the middle of a list would skip objects.
    """
    source = NumberedPages(1200)
    async with SharedInformer(source) as informer:
        await informer.wait_for_sync(timeout=HOUR)
        assert len(informer.lister) == 1200
    assert source.requests == [(0, 500), (0, 20), (0, 500), (1, 500), (2, 500)]


# ---------------------------------------------------------------- the size of the next pages


class Scripted(FakeListerWatcher):
    """A source whose pages are `(seconds, objects, end)`. The end is an error, a continue token or an empty string."""

    def __init__(self, pages):
        super().__init__(WIDGETS)
        self.pages = pages
        self.limits = []

    async def list(self, options, /, *, on_item):
        self.limits.append(options.limit)
        seconds, objects, end = self.pages.pop(0)
        await asyncio.sleep(seconds)
        for number in range(objects):
            on_item(good(obj(f"w{len(self.limits)}-{number}")))
        if isinstance(end, Exception):
            raise end
        return Page([], (await super().list(ListOptions())).resource_version, end)


async def limit_after(*pages, **options):
    """Return the limit of the request that follows these pages."""
    source = Scripted([*pages, (0, 0, "")])
    async with SharedInformer(source, options=InformerOptions(**options)) as informer, asyncio.timeout(HOUR):
        await informer.wait_for_sync()
        while source.pages:
            await informer.relist()
    return source.limits[-1]


@pytest.mark.parametrize(
    ("page", "page_size", "expected"),
    [
        ((10.1, 271, BROKEN), None, 135),
        ((9.9, 271, BROKEN), None, 500),
        ((60, 0, BROKEN), None, 500),
        ((60, 1, BROKEN), None, 10),
        ((60, 1200, BROKEN), None, 500),
        ((60, 80, BROKEN), 100, 40),
        ((60, 2, BROKEN), 3, 3),
        ((60, 80, ConnectionResetError()), None, 40),
        ((60, 80, ItemTooLargeError("too large")), None, 500),
        ((60, 80, InformerError("rejected")), None, 500),
    ],
)
async def test_next_page_has_half_of_the_objects_that_arrived(page, page_size, expected):
    """When a page breaks off after it delivered objects for more than 10 s, the next page should have half as many, but
    at least 10, and no more than before.
    """
    assert await limit_after(page, page_size=page_size) == expected


async def test_each_page_is_measured_separately():
    """When a later page breaks off, the time and the objects of the earlier pages should not count."""
    assert await limit_after((8, 100, "more"), (8, 80, BROKEN)) == 500
    assert await limit_after((60, 100, "more"), (60, 80, BROKEN)) == 40


@pytest.mark.parametrize("page_size", [None, 100])
async def test_usual_size_returns_after_a_list_of_fast_pages(page_size):
    """When every page of a complete list has taken less than a second, the next list should use the usual size."""
    slow = (60, 80, BROKEN)
    shrunk = [slow, (0, 40, "more"), slow]  # the usual size has been retried, so no further restart follows
    assert await limit_after(*shrunk, (0.9, 40, "more"), (0.9, 1, ""), page_size=page_size) == (page_size or 500)
    assert await limit_after(*shrunk, (1.1, 40, "more"), (0, 1, ""), page_size=page_size) == 40
    assert await limit_after(*shrunk, (0, 40, "more"), (0, 1, BROKEN), page_size=page_size) == 40


@pytest.mark.parametrize("page_size", [None, 100])
async def test_only_a_quick_first_page_of_several_restarts_the_list(page_size):
    """When the first of several shrunken pages takes less than 5 s, the list should start again with the usual size. A
    slower first page, a quick later page and a quick only page should not have that effect.
    """
    slow = (60, 80, BROKEN)
    assert await limit_after(slow, (4.9, 40, "more"), page_size=page_size) == (page_size or 500)
    assert await limit_after(slow, (5.1, 40, "more"), page_size=page_size) == 40
    assert await limit_after(slow, (5.1, 40, "more"), (0, 40, "still more"), page_size=page_size) == 40
    assert await limit_after(slow, (2, 30, ""), page_size=page_size) == 40


async def test_restart_is_repeated_only_after_a_list_with_the_usual_size():
    """When the usual size has been retried, it should be retried again only after a list has ended with that size."""
    slow, quick, last = (60, 80, BROKEN), (2, 40, "more"), (2, 1, "")
    assert await limit_after(slow, quick, slow, quick) == 40
    assert await limit_after(slow, quick, slow, last, quick) == 40
    assert await limit_after(slow, quick, last, slow, quick) == 500


RESTART_FROM_10 = [(60, 20, BROKEN), (2, 10, "more")]
OUTAGE = (0, 0, UNAVAILABLE)
OVERSIZED = (0, 0, AnswerTooLargeError("too large", reason="AnswerTooLarge"))
OUTLASTED_TOKEN = [(2, 10, "more"), (0, 0, EXPIRED)]


@pytest.mark.parametrize(
    ("failures", "expected"),
    [
        ([(60, 400, BROKEN), OUTAGE], 200),
        ([(60, 400, BROKEN), OUTAGE, OUTAGE], 10),
        ([(60, 400, BROKEN), (60, 180, BROKEN), (60, 80, BROKEN)], 10),
        ([OVERSIZED, OUTAGE, OUTAGE], 10),
        ([OUTAGE, OUTAGE, OUTAGE, *OUTLASTED_TOKEN], 500),
        ([OUTAGE, OUTAGE, OUTAGE, *OUTLASTED_TOKEN, OUTAGE], 10),
        ([OUTAGE, OUTAGE, OVERSIZED, OUTAGE], 10),
    ],
    ids=["second", "third", "three steps", "oversized first", "expiry", "fourth after expiry", "fourth at 125"],
)
async def test_shrunken_size_returns_from_the_third_failure_on(failures, expected):
    """When lists with any larger size fail after a restart, the shrunken size should return at the third failure, and
    at later ones.
    """
    assert await limit_after(*RESTART_FROM_10, *failures) == expected


@pytest.mark.parametrize("earlier_failures", [0, 1, 2])
async def test_oversized_page_after_a_restart_quarters_its_own_size(earlier_failures):
    """When a page of 500 is oversized after a restart, the usual size should become 125, even at the third failure."""
    pages = [*RESTART_FROM_10, *[OUTAGE] * earlier_failures, OVERSIZED]
    assert await limit_after(*pages) == 125
    assert await limit_after(*pages, (0, 1, "")) == 125


async def test_shrunken_size_that_outlasts_its_token_does_not_return_forever():
    """When the shrunken size has returned and outlasted its token, and the usual size then breaks off, the informer
    should try the size in between. It should return to the shrunken size only if that fails too.
    """
    slow = (60, 400, BROKEN)
    pages = [*RESTART_FROM_10, slow, OUTAGE, OUTAGE, *OUTLASTED_TOKEN, slow]
    assert await limit_after(*pages) == 200
    assert await limit_after(*pages, (60, 180, BROKEN)) == 90
    assert await limit_after(*pages, OUTAGE) == 10


async def test_size_that_has_completed_a_list_survives_later_outages():
    """When a list has completed with a size between the shrunken and the usual one, failed relists should keep it."""
    synced = [*RESTART_FROM_10, (60, 400, BROKEN), (2, 1, "")]
    assert await limit_after(*synced, *[OUTAGE, (2, 1, "")] * 4) == 200
    assert await limit_after(*synced, *[OUTAGE] * 4) == 200
    assert await limit_after(*synced, *OUTLASTED_TOKEN, OUTAGE, OUTAGE) == 200


async def test_restart_does_not_count_towards_a_list_without_a_limit():
    """When a list starts again with the usual size, that should count neither as an expired token nor as a first page."""
    slow, quick = (60, 80, BROKEN), (2, 40, "more")
    expiry, later_failure = [quick, (0, 0, EXPIRED)], [quick, (0, 0, BROKEN)]
    assert await limit_after(slow, quick, *expiry) == 500
    assert await limit_after(slow, quick, *expiry, *expiry) is None
    assert await limit_after(slow, quick, (0, 0, BROKEN), *later_failure) == 500


async def test_list_without_a_limit_is_never_restarted():
    """When a source paginates the list without a limit that follows two failures, the informer should finish that list."""
    later_failure = [(6, 40, "more"), (0, 0, BROKEN)]
    assert await limit_after((60, 80, BROKEN), *later_failure, *later_failure, (0, 40, "more")) is None


async def test_usual_size_returns_if_small_pages_outlast_their_token():
    """When a continue token expires after the pages have shrunk, the list should start again with the usual size,
    unless its pages were still slow.
    """
    slow, expired = (11, 5, BROKEN), (0, 0, EXPIRED)
    assert await limit_after(slow, (11, 10, "more"), (1.2, 10, "still more"), expired) == 500
    assert await limit_after(slow, (30, 10, "more"), (1.2, 10, "still more"), expired) == 10


async def test_fast_list_does_not_restore_a_size_that_was_too_large():
    """When a page that was shrunk for its slowness has too many bytes, a fast list should not bring back a larger size."""
    too_large = AnswerTooLargeError("too large", reason="AnswerTooLarge")
    assert await limit_after((60, 400, BROKEN), (60, 100, too_large), (0, 50, "")) == 50


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    "outage",
    [
        status_answer(503, "ServiceUnavailable", "starting"),
        GATEWAY_TIMEOUT,
        NoAnswer(),
        Cut(after_bytes=5000, then=End.DROP),
        Cut(after_bytes=5000, then=End.CLOSE),
        Cut(after_bytes=5000, then=End.STALL),
        slow_link(5000, seconds=9, end=End.STALL),
        slow_link(100),
    ],
    ids=["503", "504", "silence", "dropped", "truncated", "stalled", "stalled after 9 s", "slow without objects"],
)
@pytest.mark.parametrize(
    ("count", "affected", "expected"),
    [
        (50, LISTS, [500, 500, 500, None, None, None]),
        (550, LISTS, [500, 500, 500, 500, 500, 500]),
        (550, LATER_PAGES, [500, 500, None, 500, 500, None]),
    ],
    ids=["only page", "first page", "later page"],
)
async def test_ordinary_outages_do_not_change_the_list_requests(server, outage, count, affected, expected):
    """When a first list and a relist each fail twice without a slow response, the informer should send the same list
    requests as release 0.9.5.
    """
    create(server, range(count))
    server.faults.add(affected, outage, times=2)
    async with running(server) as informer:
        await informer.wait_for_sync(timeout=HOUR)
        server.faults.add(affected, outage, times=2)
        await lose_an_event(server)
    assert limits(server) == expected
    with_version = [one for one in server._list_requests() if one.query.get("resourceVersion")]
    assert len(with_version) == (3 if count == 50 else 0)


# ---------------------------------------------------------------- page_size


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("count", [50, 520])
async def test_page_size_limits_the_first_list_and_relists(server, count):
    """When any page of more than 300 objects gets a 504, an informer with `page_size=100` should never request one."""
    create(server, range(count))
    large = match("list", when=lambda request: int(request.query.get("limit", 1000)) > 300)
    server.faults.add(large, GATEWAY_TIMEOUT, times=None)
    async with running(server, page_size=100) as informer:
        await informer.wait_for_sync(timeout=1)
        await lose_an_event(server)
        assert len(informer.lister) == count
    assert limits(server) == [100, 100]


@pytest.mark.long
async def test_page_size_keeps_a_first_list_from_the_watch_cache(server):
    """When `page_size` is combined with `consistent_first_list=False`, only the first list should ask for version 0,
    also if it is repeated because of `max_bad`.
    """
    create(server, [0], timeout="1")
    async with running(server, page_size=100, consistent_first_list=False, max_bad=0):
        await asyncio.sleep(0.5)
        server.delete(WIDGETS, "w0000", namespace="ns")
        await lose_an_event(server)
    assert [one.query["resourceVersion"] for one in server._list_requests()] == ["0", "0", ""]
    assert limits(server) == [100, 100, 100]


@pytest.mark.parametrize("error", [BROKEN, EXPIRED])
async def test_page_size_keeps_the_fallbacks_to_a_whole_list(error):
    """When pagination fails twice between pages, the next list should have no limit even if `page_size` is set."""
    assert await limit_after(*[(0, 5, "more"), (0, 0, error)] * 2, page_size=5) is None


@pytest.mark.parametrize(
    ("value", "error"), [(0, ValueError), (-1, ValueError), (100.0, TypeError), ("100", TypeError), (True, TypeError)]
)
async def test_page_size_must_be_a_positive_integer(value, error):
    """When `page_size` is not a positive integer, the options and `scan` should raise an error that names it."""
    with pytest.raises(error, match=r"^page_size must be"):
        InformerOptions(page_size=value)
    with pytest.raises(error, match=r"^page_size must be"):
        await scan(FakeListerWatcher(WIDGETS), page_size=value)
