import asyncio
import itertools
import logging
import shlex
from collections import Counter
from datetime import UTC, datetime, timedelta

import pytest

from informer import checks
from informer._core.errors import ContentNotKeptError
from informer._core.invalid.problems import Problem
from informer._core.invalid.quarantined import content_of
from informer._core.objects import KubeObject
from informer._core.resource import Resource
from informer._degraded.lister_watcher import DegradedListerWatcher
from informer._degraded.quarantine import Quarantine
from informer._degraded.transitions import Transition
from informer._listerwatcher.protocol import Deleted, Item, ListOptions, WatchOptions
from informer.testing._virtual import run
from tests.degraded.support import WIDGETS, Scripted, bad, widget

PROBLEM = Problem(("spec", "drainTimeout"), '"1"', "missing unit", "a duration such as 10m")
DYING = {"deletionTimestamp": "2026-01-01T00:00:00Z", "finalizers": ["f"]}


def claimed(**options: object) -> Quarantine:
    quarantine = Quarantine(**options)
    quarantine._ledger.claim(WIDGETS, Counter())
    return quarantine


def lines(caplog: pytest.LogCaptureFixture, level: int = logging.ERROR) -> list[str]:
    return [record.getMessage() for record in caplog.records if record.levelno == level]


async def open_watch(quarantine: Quarantine, seconds: float, items: object = ()) -> None:
    """A watch that is open so long, and at once brings these."""

    async def events():
        for item in items:
            yield item
        await asyncio.sleep(seconds)

    source = DegradedListerWatcher(
        Scripted(events=events()), checks=[checks.duration("spec.drainTimeout")], quarantine=quarantine
    )
    async with source.watch(WatchOptions(resource_version="1")) as stream:
        async for _ in stream:
            pass


@pytest.mark.parametrize(
    "options",
    [
        {"remind_every": 0},
        {"remind_every": float("nan")},
        {"remind_every": float("inf")},
        {"max_entries": -1},
        {"max_bytes": -1},
    ],
)
def test_invalid_limits_are_rejected(options):
    """When `Quarantine` is given an out-of-range argument, such as `max_entries=-1`, it should raise a ValueError that
    names the argument.
    """
    with pytest.raises(ValueError, match=next(iter(options))):
        Quarantine(**options)


async def test_quarantine_is_a_read_only_mapping():
    """When a `Quarantine` is used like a dict of invalid objects by namespace/name, it should support `in`, `get` and
    iteration, but not assignment.
    """
    quarantine = claimed()
    assert not quarantine
    assert quarantine is not None
    entry = quarantine._ledger.record(bad("a"), [PROBLEM])
    assert dict(quarantine) == {"team-a/a": entry}
    assert "team-a/a" in quarantine
    assert quarantine.get("team-a/b") is None
    assert not hasattr(quarantine, "__setitem__")
    assert "1 objects" in repr(quarantine)


async def test_entries_can_be_cleared_during_iteration():
    """When code loops over the mapping of invalid objects (`Quarantine`) and removes entries as it goes, the loop
    should visit every entry instead of failing as it would for a dict.
    """
    quarantine = claimed()
    for name in "abc":
        quarantine._ledger.record(bad(name), [PROBLEM])
    for key, entry in quarantine.items():
        assert entry in quarantine.values()
        quarantine._ledger.clear(key, Transition.DELETED)
    assert len(quarantine) == 0
    for name in "abc":
        quarantine._ledger.record(bad(name), [PROBLEM])
    for entry in quarantine.values():
        quarantine._ledger.clear(entry.key, Transition.DELETED)
    assert not dict(quarantine)


async def test_seeing_an_invalid_object_again_advances_last_seen_not_first_seen():
    """When the same invalid object is received a second time, the library should report a later `last_seen` time for
    it, but the same `first_seen` time.
    """
    moments = iter(datetime(2026, 1, 1, tzinfo=UTC) + timedelta(days=n) for n in range(9))
    quarantine = claimed(now=lambda: next(moments))
    entry = quarantine._ledger.record(bad("a"), [PROBLEM])
    later = quarantine._ledger.seen_again(entry)
    assert (later.first_seen, later.times_seen) == (entry.first_seen, 2)
    assert later.last_seen > entry.last_seen
    assert Quarantine()._ledger._now().tzinfo is UTC


async def test_failing_subscriber_does_not_affect_the_others(caplog):
    """When two callbacks subscribe to notifications about invalid objects and one raises an exception, the other should
    still be told whenever an object becomes invalid, gets different errors or recovers.
    """
    quarantine = claimed()
    heard: list[str] = []

    def broken(change: object) -> None:
        raise ValueError("mine")

    with quarantine.subscribe(broken), quarantine.subscribe(lambda change: heard.append(change.transition)):
        quarantine._ledger.record(bad("a"), [PROBLEM])
        quarantine._ledger.record(bad("a", "2"), [PROBLEM])
        quarantine._ledger.record(bad("a", "3"), [])
        quarantine._ledger.clear("team-a/a", Transition.RECOVERED)
        quarantine._ledger.clear("team-a/a", Transition.RECOVERED)
    quarantine._ledger.record(bad("b"), [PROBLEM])
    assert heard == ["added", "changed", "recovered"]
    assert len([line for line in lines(caplog) if "a subscriber of the quarantine failed on added" in line]) == 1


async def test_subscriber_can_unsubscribe_in_its_callback():
    """When a callback is subscribed to notifications about invalid objects and unsubscribes while handling the first
    notification, it should not be called again.
    """
    quarantine = claimed()
    heard: list[object] = []
    context = quarantine.subscribe(lambda change: (heard.append(change), context.__exit__(None, None, None)))
    context.__enter__()
    quarantine._ledger.record(bad("a"), [PROBLEM])
    quarantine._ledger.record(bad("b"), [PROBLEM])
    assert len(heard) == 1


def test_async_subscriber_is_rejected():
    """When an `async` function is registered for notifications about invalid objects, `Quarantine.subscribe` should
    raise a TypeError that suggests a synchronous function and an `asyncio.Queue`.
    """

    async def callback(change: object) -> None: ...

    with pytest.raises(TypeError, match=r"synchronous function.*asyncio\.Queue"):
        Quarantine().subscribe(callback)


async def test_max_bytes_drops_the_oldest_json_first():
    """When the stored JSON of invalid objects exceeds `max_bytes`, `Quarantine` should discard the oldest object's JSON
    first, but keep the JSON of terminating objects for as long as possible.
    """
    quarantine = claimed(max_bytes=3 * 250)

    def sized(name: str, metadata: dict[str, object]) -> Item[KubeObject]:
        missing = 250 - len(bad(name, **metadata).object.raw)
        return bad(name, value="1" + "x" * missing, **metadata)

    states = []
    for name, metadata in (("a", DYING), ("b", {}), ("c", {}), ("d", {}), ("e", DYING), ("f", DYING), ("g", DYING)):
        quarantine._ledger.record(sized(name, metadata), [PROBLEM])
        states.append("".join(key[-1] for key, entry in quarantine.items() if _kept(entry)))
    assert states == ["a", "ab", "abc", "acd", "ade", "aef", "efg"]
    with pytest.raises(ContentNotKeptError, match="max_bytes"):
        quarantine["team-a/b"].to_dict()


def _kept(entry: object) -> bool:
    return content_of(entry).raw is not None


async def test_object_larger_than_max_bytes_keeps_no_json():
    """When an invalid object is larger than the memory allowed for storing invalid objects (`max_bytes`), the library
    should record that the object is invalid without keeping its JSON.
    """
    quarantine = claimed(max_bytes=10)
    entry = quarantine._ledger.record(bad("a"), [PROBLEM])
    assert not _kept(entry)
    assert quarantine._ledger.known_bad(bad("a")) is None, "what cannot be compared is looked at again"


async def test_cleared_entry_frees_its_share_of_max_bytes():
    """When an invalid object is deleted, its JSON should stop counting towards the memory limit for invalid objects
    (`max_bytes`). Code that still holds the object's record should still be able to read that JSON.
    """
    size = len(bad("a").object.raw)
    quarantine = claimed(max_bytes=size)
    for _ in range(3):
        entry = quarantine._ledger.record(bad("a"), [PROBLEM])
        assert _kept(entry)
        quarantine._ledger.clear("team-a/a", Transition.DELETED)
        assert entry.to_dict(), "whoever still holds the entry can read it"


async def test_first_log_line_has_the_object_field_and_fix(caplog):
    """When an object is first found invalid, `Quarantine` should log one line with the object's name, the field, its
    value, the reason, and a kubectl command to repair it.
    """
    quarantine = Quarantine()
    await open_watch(quarantine, 1, [bad("b", "92")])
    (record,) = caplog.records
    (line,) = lines(caplog)
    assert record.name == "informer.degraded"
    for part in ("team-a/b", "spec.drainTimeout", '"1"', "missing unit", "Widget"):
        assert part in line
    command = line[line.index("kubectl") :]
    assert shlex.split(command) == shlex.split(quarantine["team-a/b"].fix_commands()[0])
    assert (record.resource, record.namespace, record.object_name, record.paths, record.terminating, record.quarantine_event) == (
        "widgets.v1.example.test", "team-a", "b", ("spec.drainTimeout",), False, "first",
    )  # fmt: skip


async def test_invalid_objects_are_logged_to_the_configured_logger(caplog):
    """When a user configures a logger name for objects that fail validation, the library should log such objects only
    to that logger.
    """
    await open_watch(Quarantine(logger="mine"), 1, [bad("b")])
    assert [record.name for record in caplog.records] == ["mine"]


async def test_frequently_edited_invalid_object_is_logged_only_every_five_minutes(caplog):
    """When a watched object is edited every ten seconds and fails validation each time, the library should log it only
    once every five minutes.
    """

    async def events():
        for n in range(360):
            yield bad("b", str(n), "x" * n)
            await asyncio.sleep(10)

    source = DegradedListerWatcher(Scripted(events=events()), checks=[checks.duration("spec.drainTimeout")])
    times = _times(caplog)
    async with source.watch(WatchOptions(resource_version="1")) as stream:
        async for _ in stream:
            pass
    assert len(times) == len(lines(caplog)) == 12
    logged = [record.getMessage() for record in caplog.records if hasattr(record, "object_name")]
    assert [" still cannot be read and is withheld: " in line for line in logged] == [False, *[True] * 11]
    assert min(later - earlier for earlier, later in itertools.pairwise(times)) >= 300


def _times(caplog: pytest.LogCaptureFixture) -> list[float]:
    """The loop's time of every record about one object."""
    times: list[float] = []

    def note(record: logging.LogRecord) -> bool:
        if hasattr(record, "object_name"):
            times.append(asyncio.get_running_loop().time())
        return True

    caplog.handler.addFilter(note)
    return times


async def test_watch_restarts_do_not_change_how_often_invalid_objects_are_logged(caplog):
    """When objects stay invalid while their watch restarts every 30 s, the library should log each object about once
    every five minutes, not on every restart.
    """
    items = [bad(f"w{n}", value="1d") for n in range(20)]
    rounds = [[]] * 200
    rounds[0] = items

    def events():
        return rounds.pop(0)

    class Rounds(Scripted):
        def watch(self, options):
            brought = events()

            async def stream():
                for item in brought:
                    yield item
                await asyncio.sleep(30)

            self.events = stream()
            return super().watch(options)

    source = DegradedListerWatcher(Rounds(), checks=[checks.duration("spec.drainTimeout")])
    for _ in range(200):
        async with source.watch(WatchOptions(resource_version="1")) as stream:
            async for _ in stream:
                pass
    assert 20 * 18 <= len(lines(caplog)) <= 20 * (6000 / 300) + 20


async def test_starting_to_terminate_is_logged_at_once(caplog):
    """When an object that was already logged as invalid gets a deletionTimestamp, the library should immediately log
    one more line, saying that the object is terminating.
    """
    quarantine = Quarantine()
    await open_watch(quarantine, 1, [bad("b"), bad("b", "2"), bad("b", "3", **DYING), bad("b", "4", **DYING)])
    assert ["terminating" in line for line in lines(caplog)] == [False, True]
    assert [record.terminating for record in caplog.records] == [False, True]


@pytest.mark.parametrize(
    ("finalizers", "words"),
    [
        (["example.test/a"], " is terminating, and its finalizers wait (example.test/a): it cannot be read"),
        ([f"f{n}" for n in range(9)], " is terminating, and its finalizers wait (f0, f1, f2, f3, f4 and 4 more): it"),
        ([], " is terminating: it cannot be read"),
    ],
)
async def test_log_lists_the_finalizers_of_a_terminating_invalid_object(caplog, finalizers, words):
    """When a terminating object fails validation, the library should log a message that lists up to five of the
    object's remaining finalizers.
    """
    await open_watch(Quarantine(), 1, [bad("b", **DYING | {"finalizers": finalizers})])
    (line,) = lines(caplog)
    assert line.startswith(f"Widget team-a/b{words}")


async def test_invalid_object_that_is_already_terminating_is_logged_once(caplog):
    """When an object is already terminating the first time it fails validation, the library should log a single line,
    which says that the object is terminating.
    """
    await open_watch(Quarantine(), 1, [bad("b", **DYING), bad("b", "2", **DYING)])
    (line,) = lines(caplog)
    assert "terminating" in line


async def test_invalid_object_is_logged_every_five_minutes_even_without_a_watch(caplog):
    """When a caller polls a ListerWatcher with `list()` instead of watching, and the same object fails validation every
    time, the library should log that object every five minutes.
    """
    source = DegradedListerWatcher(Scripted(*[[bad("b")]] * 20), checks=[checks.duration("spec.drainTimeout")])
    for _ in range(20):
        await source.list(ListOptions())
        await asyncio.sleep(100)
    assert events(caplog) == ["first", *["reminder"] * 6]


async def test_no_reminder_is_logged_during_an_outage(caplog):
    """When the API server is unreachable for an hour, `Quarantine` should not log its periodic reminder that an object
    is still invalid, because the object may have been fixed meanwhile.
    """
    outage = [OSError("away")] * 60
    source = DegradedListerWatcher(
        Scripted([bad("b")], *outage, [widget("b")]), checks=[checks.duration("spec.drainTimeout")]
    )
    await source.list(ListOptions())
    for _ in outage:
        await asyncio.sleep(60)
        with pytest.raises(OSError, match="away"):
            await source.list(ListOptions())
    await source.list(ListOptions())
    assert events(caplog) == ["first", "recovered"]


async def test_invalid_object_is_logged_again_when_a_watch_opens_an_hour_later(caplog):
    """When a LIST finds an invalid object and the watch starts only an hour later, the library should log the object
    exactly twice: at the LIST, and as a reminder when the watch starts.
    """
    source = DegradedListerWatcher(Scripted([bad("b")]), checks=[checks.duration("spec.drainTimeout")])
    await source.list(ListOptions())
    await asyncio.sleep(3600)
    assert len(lines(caplog)) == 1

    async def short():
        await asyncio.sleep(1)
        yield widget("other")

    source._source.events = short()
    async with source.watch(WatchOptions(resource_version="1")) as stream:
        async for _ in stream:
            pass
    assert [record.quarantine_event for record in caplog.records] == ["first", "reminder"]


async def test_list_logs_a_hundred_objects_with_terminating_ones_first(caplog):
    """When a LIST has 1,000 invalid objects, the library should log only 100 of them, terminating objects first, and
    then one line with the total.
    """
    items = [bad(f"w{n:03}") for n in range(990)] + [bad(f"dying{n}", **DYING) for n in range(10)]
    source = DegradedListerWatcher(Scripted(items, items), checks=[checks.duration("spec.drainTimeout")])
    await source.list(ListOptions())
    await source.list(ListOptions())
    found = lines(caplog)
    assert len(found) == 101
    assert all("team-a/dying" in line for line in found[:10])
    assert found[100].startswith(
        "1000 objects of widgets.v1.example.test cannot be read and are withheld, 10 of them terminating"
    )


async def test_every_object_is_eventually_logged_within_the_rate_limit(caplog):
    """When 250 objects fail validation and logging is limited to 100 lines per 100 seconds, the library should
    eventually log every object without exceeding that limit.
    """
    quarantine = Quarantine(remind_every=100.0)
    times = _times(caplog)
    await open_watch(quarantine, 400, [bad(f"w{n:03}") for n in range(250)])
    named = {record.object_name for record in caplog.records if hasattr(record, "object_name")}
    assert len(named) == 250
    assert all(sum(start <= time < start + 100 for time in times) <= 100 for start in times)
    summaries = [record for record in caplog.records if getattr(record, "quarantine_event", "") == "summary"]
    assert 4 <= len(summaries) <= 5
    later = [time for time in times if time > times[0] + 100]
    assert max(b - a for a, b in itertools.pairwise(later)) >= 1, "spread over the interval"


async def test_recovery_is_logged_once(caplog):
    """When an invalid object becomes valid again, the library should log exactly one warning, saying that the object
    has recovered.
    """
    await open_watch(Quarantine(), 1, [bad("b"), widget("b", "2"), widget("b", "3")])
    (line,) = lines(caplog, logging.WARNING)
    assert line == "Widget team-a/b has recovered and is no longer withheld"


async def test_deletion_is_not_logged_as_a_recovery(caplog):
    """When an invalid object is missing from the next LIST, the library should log that the object is gone, not that it
    has recovered.
    """
    source = DegradedListerWatcher(Scripted([bad("b")], [], []), checks=[checks.duration("spec.drainTimeout")])
    await source.list(ListOptions())
    await source.list(ListOptions())
    (line,) = lines(caplog, logging.WARNING)
    assert line == "Widget team-a/b is gone: deleted or left the selection"
    await asyncio.sleep(1000)
    await source.list(ListOptions())  # would log a reminder that is due
    assert len(lines(caplog)) == 1


async def test_flapping_object_does_not_flood_the_log(caplog):
    """When an object flaps between valid and invalid a hundred times, the library should log only a few lines about it."""
    flapping = [item for n in range(100) for item in (bad("b", f"{n}a"), widget("b", f"{n}b"))]
    await open_watch(Quarantine(), 1000, [*flapping, bad("b", "last")])
    assert events(caplog) == ["first", "recovered", "first", *["reminder"] * 3]


BAD, GOOD, GONE = bad("b"), widget("b"), Deleted("team-a/b", "u-b", "9", None)


@pytest.mark.parametrize(
    ("changes", "at_once", "later"),
    [
        ([BAD, GOOD, BAD], ["first", "recovered", "first"], ["reminder"]),
        ([BAD, GOOD, BAD, GOOD], ["first", "recovered", "first"], ["recovered"]),
        ([BAD, GOOD, BAD, GOOD, BAD], ["first", "recovered", "first"], ["reminder"]),
        ([BAD, GOOD, BAD, GONE], ["first", "recovered", "first"], ["deleted"]),
        ([BAD, GOOD, BAD, GOOD, BAD, GONE], ["first", "recovered", "first"], ["deleted"]),
        ([BAD, GOOD, BAD, GOOD, bad("b", **DYING)], ["first", "recovered", "first", "reminder"], ["reminder"]),
        ([BAD, GONE, BAD, GONE, BAD, GONE], ["first", "deleted", "first"], ["deleted"]),
        ([BAD, GONE, BAD, GONE, BAD, GONE, BAD], ["first", "deleted", "first"], ["reminder"]),
        ([BAD, GOOD, BAD, GOOD, bad("b", uid="next")], ["first", "recovered", "first", "first"], ["reminder"]),
        ([BAD, GOOD, BAD, GOOD, bad("b", uid="next"), widget("b", uid="next")],
         ["first", "recovered", "first", "first", "recovered"], []),
    ],
)  # fmt: skip
async def test_last_log_line_matches_the_state_of_the_object(caplog, changes, at_once, later):
    """When an object changes between invalid, valid and deleted so fast that log lines are rate-limited, the last line
    logged about the object should eventually match its final state.
    """
    quarantine = Quarantine()
    watch = asyncio.create_task(open_watch(quarantine, 500, changes))
    await asyncio.sleep(1)
    assert events(caplog) == at_once
    assert all(content_of(entry).raw is None for entry, _ in quarantine._ledger._log._ended.values()), (
        "no bytes past the budget"
    )
    await asyncio.sleep(400)
    assert not watch.done()
    assert events(caplog) == [*at_once, *later]
    await watch
    assert events(caplog) == [*at_once, *later]


async def test_log_rate_limit_does_not_drop_a_second_recovery(caplog):
    """When an object fails validation and is repaired, twice in quick succession, the library should log both repairs.
    Log rate limiting may delay the second message by five minutes, but must not drop it.
    """
    after: list[str] = []

    async def changes():
        await asyncio.sleep(100)
        for item in (BAD, GOOD, BAD, GOOD):
            yield item
        await asyncio.sleep(305)
        after.extend(events(caplog))

    source = DegradedListerWatcher(Scripted(events=changes()), checks=[checks.duration("spec.drainTimeout")])
    async with source.watch(WatchOptions(resource_version="1")) as stream:
        async for _ in stream:
            pass
    assert after == ["first", "recovered", "first", "recovered"]


@pytest.mark.parametrize(
    ("then", "logged"),
    [([BAD], ["recovered", "first"]), ([GOOD], ["recovered"]), ([], ["recovered"])],
    ids=["bad", "good", "gone"],
)
async def test_delayed_message_about_a_repaired_object_is_logged_at_a_later_relist(caplog, then, logged):
    """When log rate limiting holds back the message that an invalid object was repaired, the library should still log
    that message during a later relist, even with no watch running.
    """
    source = DegradedListerWatcher(Scripted(*[[BAD], [GOOD]] * 2, then), checks=[checks.duration("spec.drainTimeout")])
    for _ in range(4):
        await source.list(ListOptions())
    assert events(caplog) == ["first", "recovered", "first"]
    await asyncio.sleep(1000)
    await source.list(ListOptions())
    assert events(caplog) == ["first", "recovered", "first", *logged]


async def test_flapping_object_logs_one_pair_of_lines_per_interval(caplog):
    """When an object flips between valid and invalid twice a second, the library should log only two lines every five
    minutes: that the object recovered, and that it is invalid again.
    """

    async def flapping():
        for n in range(1200):
            yield bad("b", f"{n}a")
            await asyncio.sleep(0.5)
            yield widget("b", f"{n}b")
            await asyncio.sleep(0.5)

    source = DegradedListerWatcher(Scripted(events=flapping()), checks=[checks.duration("spec.drainTimeout")])
    async with source.watch(WatchOptions(resource_version="1")) as stream:
        async for _ in stream:
            pass
    assert events(caplog) == ["first", *["recovered", "first"] * 4]


def events(caplog: pytest.LogCaptureFixture) -> list[str]:
    return [record.quarantine_event for record in caplog.records]


async def test_each_invalid_object_is_logged_as_one_short_printable_line(caplog):
    """When invalid objects contain huge values or control characters, each object should be logged as one short line of
    printable ASCII.
    """
    hostile = KubeObject(bad("b").object.raw, "b\n\x1b[31m" + "n" * 5000, "team\u202ea", "u\n", "7\r")
    item = Item(hostile.key, hostile.uid, hostile.resource_version, {}, hostile)
    wide = bad("wide", value="x" * (2 << 20), annotations={"a": "y" * (2 << 20)})
    finalizers = ["example.test/\n" + "f" * 5000] * 50
    many = widget(
        "many",
        deletionTimestamp="2026-01-01T00:00:00Z",
        finalizers=finalizers,
        spec={"drainTimeout": {f"k{n}\n": n for n in range(5000)}},
    )
    source = DegradedListerWatcher(Scripted([item, wide, many]), checks=[checks.duration("spec.drainTimeout[*]")])
    await source.list(ListOptions())
    assert len(lines(caplog)) == 3
    for record in caplog.records:
        assert len(record.getMessage()) < 4096
        assert record.getMessage().isascii()
        assert record.getMessage().isprintable()
        assert len(str(record.__dict__)) < 20_000
    assert len(source.quarantine["team-a/many"].problems) == 101
    assert ["too long for the log" in line for line in lines(caplog) if "team-a/many" in line] == [True]


async def test_log_suggests_no_patch_if_the_invalid_field_is_unknown(caplog):
    """When a user's decoding function rejects an object without naming the invalid field, the library should log that
    it cannot suggest a fix. Normally it logs a `kubectl patch` command to repair the field.
    """
    source = DegradedListerWatcher(Scripted([widget("b")]), decode=lambda obj: obj["spec"]["missing"])
    await source.list(ListOptions())
    (line,) = lines(caplog)
    assert "no fix command for 1 of 1 problems: the decoder does not tell the field" in line
    assert "kubectl" not in line


async def test_failed_list_still_logs_its_invalid_objects(caplog):
    """When a paginated LIST fails on its second page, the invalid objects of the first page should still be logged."""
    from informer._listerwatcher.protocol import Page

    source = DegradedListerWatcher(
        Scripted(Page([bad("b")], "1", "t1"), OSError("reset")), checks=[checks.duration("spec.drainTimeout")]
    )
    await source.list(ListOptions())
    with pytest.raises(OSError, match="reset"):
        await source.list(ListOptions(continue_token="t1"))
    assert len(lines(caplog)) == 1


def test_resource_without_kind_is_named_by_its_plural(caplog):
    """When the library logs an invalid object and knows only its group, version and resource, it should write a name
    such as "widgets.v1.example.test" in place of the kind.
    """

    async def main() -> None:
        source = DegradedListerWatcher(
            Scripted([bad("b")], resource=Resource("example.test", "v1", "widgets")),
            checks=[checks.duration("spec.drainTimeout")],
        )
        await source.list(ListOptions())

    run(main())
    assert lines(caplog)[0].startswith("widgets.v1.example.test team-a/b cannot be read")
