"""What the log says about an invalid object while other invalid objects compete for its 100 lines in 300 seconds."""

import asyncio
import logging
import os
import random
from collections import defaultdict
from itertools import pairwise
from typing import NamedTuple

import pytest

from informer import DegradedListerWatcher, Deleted, ListOptions, Quarantine, SharedInformer, checks
from informer.testing import FakeListerWatcher
from tests.degraded.support import Scripted, bad, receive, widget
from tests.support import WIDGETS

DYING = {"deletionTimestamp": "2026-01-01T00:00:00Z", "finalizers": ["f"]}
SEEDS = range(int(os.environ.get("INFORMER_FAULT_EXAMPLES", "8")))


class Change(NamedTuple):
    time: int
    name: str
    state: str  # "invalid", "terminating" (and invalid), "valid" or "deleted"


class Log(logging.Handler):
    """Records the lines of one quarantine, with their times in seconds since this handler was created."""

    def __init__(self):
        super().__init__()
        self.clock = asyncio.get_running_loop().time
        self.start = self.clock()
        self.lines = []  # the time, name and event of each ERROR about one object
        self.summaries = []
        self.quarantine = Quarantine(logger=__name__)
        logger = logging.getLogger(__name__)
        logger.handlers, logger.propagate = [self], False

    @property
    def now(self):
        return round(self.clock() - self.start, 3)

    def emit(self, record):
        if record.quarantine_event == "summary":
            self.summaries.append(self.now)
        elif record.quarantine_event in {"first", "reminder"}:
            self.lines.append((self.now, record.object_name, record.quarantine_event))

    def times(self, name):
        return [time for time, other, _ in self.lines if other == name]

    def longest_silence(self, name, since=0):
        return max(end - start for start, end in pairwise([since, *self.times(name), self.now]))


async def play(changes, seconds, relists=()):
    """List and watch a history of changes, and return the log. A change at the time of a list arrives in that list."""
    log, script = Log(), Scripted()
    source = DegradedListerWatcher(script, checks=[checks.duration("spec.drainTimeout")], quarantine=log.quarantine)
    objects = {"healthy": widget("healthy")}
    changes = sorted(changes, key=lambda change: change.time)

    def apply(change):
        time, name, state = change
        if state == "deleted":
            old = objects.pop(name)
            return Deleted(old.key, old.uid, str(time), None)
        uid = objects[name].uid if name in objects else f"{name}-{time}"
        metadata = DYING if state == "terminating" else {}
        objects[name] = bad(name, str(time), "1s" if state == "valid" else "1", uid=uid, **metadata)
        return objects[name]

    async def events(start, end):
        for change in changes:
            if start < change.time < end:
                await asyncio.sleep(change.time - log.now)
                yield apply(change)
        await asyncio.sleep(end - log.now)

    for start, end in pairwise([0, *relists, seconds]):
        for change in changes:
            if change.time == start:
                apply(change)
        script.pages.append([*objects.values()])
        await source.list(ListOptions())
        script.events = events(start, end)
        await receive(source)
    return log


def lasting(count, *, since=0, state="invalid"):
    """Objects that stay invalid. Their names sort after those of all neighbours."""
    return [Change(since, f"web-{number}", state) for number in range(count)]


def short_lived(times, lifetime, *, size=1, state="invalid", prefix="ci", same_names=False, end="deleted"):
    """A group of `size` objects that become invalid at each of the times, and end after the lifetime."""
    changes = []
    for time in times:
        for number in range(size):
            name = f"{prefix}-{number}" if same_names else f"{prefix}-{time}-{number}"
            changes += [Change(time, name, state), Change(time + lifetime, name, end)]
    return changes


def assert_within_the_limits(log):
    times = [time for time, _, _ in log.lines]
    assert all(later - earlier >= 300 for earlier, later in zip(times, times[100:], strict=False))
    assert all(later - earlier >= 300 for earlier, later in pairwise(log.summaries))


@pytest.mark.long
@pytest.mark.parametrize(
    ("every", "lifetime", "own_state", "other_state"),
    [
        (1, 60, "invalid", "invalid"),
        (2, 600, "invalid", "invalid"),
        (1, 60, "terminating", "terminating"),
        (1, 60, "terminating", "invalid"),
    ],
)
async def test_lasting_object_is_named_beside_a_stream(every, lifetime, own_state, other_state):
    """When a pipeline keeps creating short-lived invalid objects, it should name a lasting one at least every 900 s."""
    stream = short_lived(range(1, 2000, every), lifetime, state=other_state)
    log = await play([*stream, *lasting(1, since=200, state=own_state)], 2000)
    assert log.longest_silence("web-0", since=200) <= 900
    assert_within_the_limits(log)


@pytest.mark.long
@pytest.mark.parametrize(
    "options",
    [{}, {"same_names": True}, {"same_names": True, "end": "valid"}],
    ids=["new names", "reused names", "flapping"],
)
async def test_fifty_lasting_objects_are_named_beside_batches(options):
    """When 150 other objects are briefly invalid every 300 s, it should name each of 50 lasting ones every 900 s."""
    fifty = lasting(50, since=2)
    log = await play([*short_lived(range(1, 2000, 300), 60, size=150, **options), *fifty], 2000)
    assert max(log.longest_silence(change.name, since=2) for change in fifty) <= 900
    assert_within_the_limits(log)


@pytest.mark.long
async def test_terminating_objects_are_named_beside_batches_of_others():
    """When batches that are not terminating claim the lines as soon as they are free, it should still name each of 50
    terminating objects every 900 s.
    """
    fifty = lasting(50, since=2, state="terminating")
    log = await play([*short_lived(range(1, 2000, 300), 60, size=150), *fifty], 2000)
    assert max(log.longest_silence(change.name, since=2) for change in fifty) <= 900


async def test_new_object_does_not_flush_the_reminders_of_terminating_ones():
    """When many lines are free and the reminders of 100 terminating objects are due, it should name new objects at once."""
    news = [Change(310, "young", "invalid"), Change(320, "younger", "terminating")]
    log = await play([*lasting(100, state="terminating"), *news], 330)
    assert (log.times("young"), log.times("younger")) == ([310], [320])


@pytest.mark.long
@pytest.mark.parametrize("count", [100, 150, 500])
async def test_first_line_precedes_the_reminders_of_terminating_objects(count):
    """When objects turn invalid while terminating ones take every line, it should name each before any reminder."""
    news = [Change(time, f"young-{time}", "invalid") for time in (2000, 2500, 3000)]
    log = await play([*lasting(count, state="terminating"), *news], 3400)
    for change in news:
        assert next(line[1:] for line in log.lines if line[0] > change.time or line[1] == change.name) == (
            change.name,
            "first",
        )
    assert_within_the_limits(log)


@pytest.mark.long
async def test_changing_object_keeps_its_place():
    """When a lasting object is updated every few seconds beside a stream, it should still be named every 900 s."""
    updates = [Change(time, "web", "invalid") for time in range(200, 1500, 10)]
    log = await play([*short_lived(range(1, 1500), 60), *updates], 1500)
    assert log.longest_silence("web", since=200) <= 900


async def test_summary_announces_a_delayed_known_bad_key():
    """When deleted objects have used up the limit and a known-bad key is added, it should log the summary at once, and
    the key's own line once the limit allows it.
    """
    log, source, known_bad = Log(), FakeListerWatcher(WIDGETS), set()
    source.create("web")
    source.create("healthy")
    for number in range(100):
        source.create(f"ci-{number}", {"drainTimeout": "1"})
    all_checks = [checks.duration("spec.drainTimeout"), checks.known_bad(known_bad)]
    async with SharedInformer(DegradedListerWatcher(source, checks=all_checks, quarantine=log.quarantine)) as informer:
        await informer.wait_for_sync()
        for number in range(100):
            source.delete(f"ci-{number}")
        await asyncio.sleep(5)
        assert log.summaries == []
        known_bad.add("default/web")
        await informer.relist()
        assert [entry.key for entry in informer.lister.withheld()] == ["default/web"]
        assert (log.times("web"), log.summaries) == ([], [log.now])
        await asyncio.sleep(900)
    assert 300 <= log.times("web")[0] <= 303
    assert len(log.summaries) == 1


async def test_summary_announces_a_delayed_termination():
    """When the limit holds back the line that says an object is terminating, it should log the summary."""
    log = await play([*lasting(100), Change(10, "web-0", "terminating")], 1000)
    assert log.summaries == [10]


@pytest.mark.long
@pytest.mark.parametrize(
    "changes",
    [lasting(100), short_lived(range(1, 1500, 2), 1, same_names=True, end="valid")],
    ids=["100 lasting objects", "one flapping object"],
)
async def test_no_summary_unless_news_is_held_back(changes):
    """When the limit delays only reminders, or only one object's own limit applies, it should log no summary."""
    log = await play(changes, 1500, relists=[100, 450, 1000])
    assert log.lines
    assert log.summaries == []


async def test_order_below_the_limit():
    """When the limit is never reached, it should log news at once, and spread the reminders even if news comes between."""
    news = [Change(301, "ci-b", "invalid"), Change(301, "ci-a", "invalid"), Change(304, "ci-c", "invalid")]
    log = await play([*reversed(lasting(3)), *news], 310)
    assert log.lines == [
        (0, "web-0", "first"),
        (0, "web-1", "first"),
        (0, "web-2", "first"),
        (300, "web-0", "reminder"),
        (301, "ci-b", "first"),
        (301, "ci-a", "first"),
        (303, "web-1", "reminder"),
        (304, "ci-c", "first"),
        (306, "web-2", "reminder"),
    ]


async def test_usual_order_returns_once_the_log_has_caught_up():
    """When the limit was reached long ago, it should no longer put reminders between the lines of new objects."""
    batches = [*short_lived([1], 60, size=150), *short_lived([901], 60, size=3, prefix="new")]
    log = await play([*lasting(10, since=600), *batches], 904)  # nine reminders are overdue when the new objects arrive
    assert log.summaries[0] == 1  # the limit was reached
    assert [(time, name) for time, name, _ in log.lines if time >= 900] == [
        (900, "web-0"),
        (901, "new-901-0"),
        (901, "new-901-1"),
        (901, "new-901-2"),
        (903, "web-1"),
    ]


@pytest.mark.long
async def test_new_object_does_not_wait_for_old_ones():
    """When an object becomes invalid beside 1,000 whose reminders are overdue, it should be named within 3 s."""
    log = await play([*lasting(1000), Change(3301, "young", "invalid"), Change(3400, "younger", "invalid")], 3410)
    assert (log.times("young"), log.times("younger")) == ([3303], [3402])


async def test_terminating_objects_go_first_while_the_log_is_behind():
    """When 100 terminating objects arrive while other objects are overdue, it should give them the next 100 lines."""
    log = await play([*lasting(300), *short_lived([700], 1000, size=100, state="terminating")], 1000)
    assert [name[:2] for time, name, _ in log.lines if time >= 700] == ["ci"] * 100


def random_neighbours(rng, prefix, seconds, state):
    """A stream, batches or flapping objects, which are active for a part of the time."""
    start = rng.choice([1, rng.randrange(1, seconds // 2)])
    options = {"prefix": prefix, "state": state}
    kind = rng.choice(["stream", "batches", "reused names", "flapping"])
    if kind == "stream":
        return short_lived(range(start, seconds, rng.choice([1, 2, 4])), rng.choice([1, 60, 290, 600]), **options)
    every = rng.choice([150, 299, 300, 301, 600])
    options |= {"size": rng.choice([30, 99, 100, 150]), "same_names": kind != "batches"}
    end = "valid" if kind == "flapping" else "deleted"
    return short_lived(range(start, seconds, every), rng.choice([1, 60, every - 1]), end=end, **options)


def invalid_periods(changes):
    """The start, end and state of each period in which an object is invalid."""
    by_name = defaultdict(list)
    for change in sorted(changes, key=lambda change: change.time):
        by_name[change.name].append(change)
    for own in by_name.values():
        for change, following in pairwise([*own, Change(10**9, "", "deleted")]):
            if change.state in {"invalid", "terminating"}:
                yield change.time, following.time, change.state


@pytest.mark.long
@pytest.mark.once
@pytest.mark.parametrize("seed", SEEDS)
async def test_lasting_object_is_named_within_the_documented_bound(seed):
    """When streams, batches, flapping objects and relists are mixed at random, it should name each lasting object at
    least every 2 + n / 50 intervals, plus a hundredth of an interval for each line that terminating objects took from it.
    """
    rng, seconds = random.Random(seed), 2400
    states = rng.choice([["invalid"], ["invalid"], ["terminating"], ["invalid", "terminating"]])
    watched = [
        Change(rng.choice([0, rng.randrange(600)]), f"web-{number}", rng.choice(states))
        for number in range(rng.choice([1, 10, 50, 120]))
    ]
    changes = [*watched]
    for prefix in "abc"[: rng.randint(1, 3)]:
        changes += random_neighbours(rng, prefix, seconds, rng.choice(states))
    log = await play(changes, seconds, relists=sorted(rng.sample(range(1, seconds), rng.choice([0, 3, 10]))))

    assert_within_the_limits(log)
    periods = [period for period in invalid_periods(changes) if period[1] - period[0] >= 300]
    terminating = {change.name for change in changes if change.state == "terminating"}
    urgent_lines = [time for time, name, _ in log.lines if name in terminating]
    for since, name, state in watched:
        for start, end in pairwise([since, *log.times(name), seconds]):
            n = sum(first <= start and start + 300 <= last and other == state for first, last, other in periods)
            taken = sum(start <= time <= end for time in urgent_lines) if state == "invalid" else 0
            assert end - start <= 300 * (2 + n / 50) + 3 * taken, (name, start, end, n, taken)
