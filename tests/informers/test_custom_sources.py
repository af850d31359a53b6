"""How errors in a custom ListerWatcher, check or index function are reported."""

import asyncio
from contextlib import asynccontextmanager

import pytest
from attrs import evolve

from informer import (
    DegradedListerWatcher,
    IncompleteError,
    InformerOptions,
    Item,
    KubeObject,
    ListOptions,
    Page,
    Problem,
    Resource,
    SharedInformer,
    checks,
)
from informer._cache.lister import Lister
from tests.degraded.support import Scripted, receive, widget
from tests.support import TIMEOUT_CHECK, WIDGETS, Bench, Replay, bad, gone, good, names, obj, source

HOUR = 3600


@pytest.mark.parametrize("initial_list", ["list", "stream"])
async def test_relist_admits_an_object_after_a_transient_decode_error(initial_list) -> None:
    """When the caller's `decode` function raises once and so keeps a valid object out of the cache, the next relist
    should cache that object, although it has not changed.
    """
    errors = [OSError("the lookup failed")]

    def decode(one: KubeObject) -> KubeObject:
        if errors:
            raise errors.pop()
        return one

    wrapper = DegradedListerWatcher(source("a"), decode=decode)
    async with SharedInformer(wrapper, options=InformerOptions(initial_list=initial_list)) as informer:
        await informer.wait_for_sync(timeout=5)
        assert [*wrapper.quarantine] == ["default/a"]
        await informer.relist()
        assert (names(informer.lister.list()), [*wrapper.quarantine]) == (["a"], [])


@pytest.mark.parametrize("resource", [WIDGETS, evolve(WIDGETS, sensitive=True)], ids=["plain", "sensitive"])
async def test_relist_does_not_report_the_same_validation_errors_again(
    resource: Resource, caplog: pytest.LogCaptureFixture
) -> None:
    """When a relist finds that an object still fails validation with the same errors as before, the informer should not
    log it or notify any callback a second time.
    """
    fake, seen, notified = source("good", resource=resource), Replay(), []
    fake.create("bad", {"timeout": "1"})
    wrapper = DegradedListerWatcher(fake, checks=[TIMEOUT_CHECK])
    async with SharedInformer(wrapper) as informer:
        await informer.add_handler(on_change=seen).wait_for_sync(timeout=5)
        assert (len(seen.calls), len(caplog.records)) == (2, 1)
        with wrapper.quarantine.subscribe(notified.append):
            await informer.relist()
            await informer.relist()
        await asyncio.sleep(1)
        assert (len(seen.calls), len(caplog.records), notified) == (2, 1, [])
        assert wrapper.quarantine["default/bad"].times_seen == 3


async def test_new_validation_errors_of_an_unchanged_object_reach_handlers() -> None:
    """When an object is both malformed and on a user's denylist, and the user then clears the denylist, the next relist
    should notify event handlers again with the validation error, which the key had hidden.
    """
    keys, summaries = {"default/a"}, []
    fake = source()
    fake.create("a", {"timeout": "1"})
    async with SharedInformer(DegradedListerWatcher(fake, checks=[checks.known_bad(keys), TIMEOUT_CHECK])) as informer:
        informer.add_handler(on_quarantined=lambda _, entry: summaries.append(entry.summary))
        await informer.wait_for_sync(timeout=5)
        keys.clear()
        await informer.relist()
        await asyncio.sleep(1)
    assert [("known-bad" in text, "missing unit" in text) for text in summaries] == [(True, False), (False, True)]


@pytest.mark.parametrize("item", [Item("a", "", "1", {}, {"port": 1}), {"port": 1}], ids=["in an Item", "bare"])
async def test_lister_watcher_that_returns_dicts_causes_a_type_error(item: object) -> None:
    """When a custom ListerWatcher returns plain dicts instead of `KubeObject` instances, the validating wrapper
    `DegradedListerWatcher` should raise a TypeError that names the classes to use.
    """
    wrapper = DegradedListerWatcher(Scripted([item], events=[item]), checks=[])
    with pytest.raises(TypeError, match=r"dict, which.*ListWatch.*KubeObject"):
        await wrapper.list(ListOptions())
    with pytest.raises(TypeError, match=r"dict, which.*ListWatch.*KubeObject"):
        await receive(wrapper)


@pytest.mark.parametrize("result", [[], {"items": []}])
async def test_list_result_that_is_not_a_page_stops_the_informer(result: object) -> None:
    """When `list()` of a custom ListerWatcher returns a Python list or dict instead of a Page, the informer should stop
    with a TypeError that points to the Page and ListWatch classes.
    """

    class Plain(Scripted):
        async def list(self, _options: ListOptions) -> object:
            return result

    with pytest.raises(TypeError, match=r"must return a Page.*ListWatch"):
        async with SharedInformer(Plain()):
            await asyncio.sleep(1)


class SlowSource:
    """A source that ignores its timeouts. Each step takes the given number of seconds."""

    resource = WIDGETS

    def __init__(self, *, page: float = 0, pages: int = 1, opening: float = 0, stream: float | None = None) -> None:
        self.page, self.pages, self.opening, self.stream = page, pages, opening, stream
        self.calls = 0

    async def list(self, options: ListOptions) -> Page[KubeObject]:
        self.calls += 1
        await asyncio.sleep(self.page)
        number = int(options.continue_token or 1)
        return Page([widget(f"w{number}")], "1", str(number + 1) if number < self.pages else "")

    @asynccontextmanager
    async def watch(self, options):
        async def events():
            await asyncio.sleep(self.stream or options.timeout)
            for event in ():
                yield event

        self.calls += 1
        await asyncio.sleep(self.opening)
        yield events()


@pytest.mark.parametrize(
    ("step", "calls", "text"),
    [
        ("page", 1, "list() has not returned after 180 s, although options.request_timeout is 120 s"),
        ("opening", 2, "watch() has not opened its stream after 180 s, although options.request_timeout is 120 s"),
        ("stream", 2, "watch() has not ended after"),
    ],
)
async def test_overdue_source_call_is_logged_once_and_not_cancelled(
    step: str, calls: int, text: str, caplog: pytest.LogCaptureFixture
) -> None:
    """When `list()` or `watch()` of a custom ListerWatcher hangs for an hour, the informer should log one warning that
    names the method, and keep waiting instead of cancelling the call.
    """
    slow = SlowSource(**{step: HOUR})
    async with SharedInformer(slow) as informer:
        await asyncio.sleep(HOUR - 1)
        assert slow.calls == calls
        setattr(slow, step, 0)
        await asyncio.sleep(HOUR)
        assert (informer.health.state, names(informer.lister.list())) == ("live", ["w1"])
    (record,) = caplog.records
    assert record.levelname == "WARNING"
    assert record.getMessage().startswith(f"widgets.v1.example.test: the source's {text}")


async def test_overdue_watch_is_logged_only_once_it_is_idle(caplog: pytest.LogCaptureFixture) -> None:
    """When the watch of a custom ListerWatcher runs past its timeout, the informer should log nothing while events
    still arrive, and warn once after they stop.
    """

    async def events():
        for version in range(2, 122):
            await asyncio.sleep(30)
            yield widget("a", str(version))
        await asyncio.sleep(10 * HOUR)

    async with SharedInformer(Scripted([], events=events())):
        await asyncio.sleep(HOUR + 59)
        assert caplog.messages == []
        await asyncio.sleep(HOUR)
    (message,) = caplog.messages
    assert "watch() has not ended after 3660 s" in message


async def test_slow_calls_within_their_timeouts_are_not_logged(caplog: pytest.LogCaptureFixture) -> None:
    """When a custom ListerWatcher is slow but each `list()` and `watch()` call stays within its timeout, the informer
    should log no warning about a hung call.
    """
    async with SharedInformer(SlowSource(page=110, pages=5, opening=110)) as informer:
        await asyncio.sleep(HOUR)
        assert len(informer.lister) == 5
    await asyncio.sleep(HOUR)
    assert caplog.messages == []


@pytest.mark.parametrize(
    ("result", "text"),
    [
        (None, "'NoneType' object is not iterable"),
        (True, "'bool' object is not iterable"),
        (Problem((), "", "wrong"), "'Problem' object is not iterable"),
        ("wrong", "must return problems and returned something else"),
    ],
)
async def test_wrong_return_type_of_a_check_is_explained(result: object, text: str) -> None:
    """When a custom validation check returns the wrong type, such as None or a string, the checked object should be
    reported as invalid, with a hint that checks must return a list.
    """
    (item,) = (await DegradedListerWatcher(source("a"), checks=[lambda _: result]).list(ListOptions())).items
    assert text in item.entry.summary
    assert item.entry.summary.endswith("a check returns a list of its problems, or [] for a valid object")


async def test_type_error_in_a_check_is_not_blamed_on_its_return_value() -> None:
    """When the code inside a custom validation check raises TypeError, the checked object should be reported as invalid
    with that error. The report should not suggest that the check returned the wrong type.
    """
    (item,) = (await DegradedListerWatcher(source("a"), checks=[lambda _: list(None)]).list(ListOptions())).items
    assert "is not iterable" in item.entry.summary
    assert "a check returns" not in item.entry.summary


async def cache_with_failing_index() -> tuple[Bench, Lister[KubeObject]]:
    """A cache whose index function raises for the object `b`."""
    bench = Bench()
    bench.cache.add_index("team", lambda one: [one["spec"]["team"]])
    await bench.relist(good(obj("a", team="x")), good(obj("b")))
    return bench, Lister(WIDGETS, {"": bench.cache})


async def test_failing_index_function_makes_only_its_index_incomplete() -> None:
    """When an index function has raised for an object, `by_index(..., require_complete=True)` should raise
    IncompleteError for that index. Other indexes, and reads without `require_complete`, should still work.
    """
    bench, lister = await cache_with_failing_index()
    bench.cache.add_index("name", lambda one: [one.name])
    for _ in range(2):
        with pytest.raises(IncompleteError, match="index 'team' failed for 1 objects: ns/b") as raised:
            lister.by_index("team", "x", require_complete=True)
        assert raised.value.keys == ["ns/b"]
        await bench.relist(good(obj("a", team="x")), good(obj("b")))
    assert names(lister.by_index("team", "x")) == ["a"]
    assert names(lister.by_index("name", "b", require_complete=True)) == ["b"]
    assert names(lister.list(require_complete=True)) == ["a", "b"]


@pytest.mark.parametrize("how", ["update", "delete", "update in a list", "missing from a list", "quarantine, delete"])
async def test_index_recovers_once_an_unindexable_object_is_fixed_or_deleted(how: str) -> None:
    """When an object that made an index function raise is fixed or deleted, the lister should stop treating that index
    as incomplete.
    """
    bench, lister = await cache_with_failing_index()
    a, fixed = good(obj("a", team="x")), good(obj("b", 2, team="y"))
    match how:
        case "update":
            bench.cache.apply(fixed)
        case "delete":
            bench.cache.apply(gone(obj("b")))
        case "update in a list":
            await bench.relist(a, fixed)
        case "missing from a list":
            await bench.relist(a)
        case _:
            await bench.relist(a, bad(obj("b", 2)))
            bench.cache.apply(gone(obj("b")))
    assert names(lister.by_index("team", "x", require_complete=True)) == ["a"]
