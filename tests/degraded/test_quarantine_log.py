import itertools
import logging
from datetime import UTC, datetime

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule

from informer._core.invalid.problems import Problem
from informer._core.invalid.quarantined import QuarantinedObject
from informer._core.objects import ObjectMeta
from informer._degraded.quarantine_log import QuarantineLog
from tests.support import WIDGETS

KEYS = st.sampled_from([f"k{n}" for n in range(8)])
INTERVAL = 100.0
LINES = 5
NOW = datetime(2026, 1, 1, tzinfo=UTC)


def entry(key: str, *, uid: str = "u", terminating: bool = False) -> QuarantinedObject:
    meta = ObjectMeta(deletion_timestamp=NOW if terminating else None)
    return QuarantinedObject(WIDGETS, key, uid, "1", (Problem(("spec",), "1", "bad"),), NOW, NOW, 1, meta, raw=b"{}")


class Rig(logging.Handler):
    """A log over a few entries, with the lines that it has written: time, key and event."""

    def __init__(self, lines: int = LINES) -> None:
        super().__init__()
        logger = logging.Logger("test")  # noqa: LOG001 - one of its own, which is gone with the test
        logger.addHandler(self)
        self.entries: dict[str, QuarantinedObject] = {}
        self.log = QuarantineLog(self.entries, logger, INTERVAL, lines)
        self.now = 1000.0
        self.written: list[tuple[float, str, str]] = []

    def emit(self, record: logging.LogRecord) -> None:
        self.written.append((self.now, getattr(record, "object_name", ""), record.quarantine_event))

    def add(self, key: str, **about: object) -> None:
        self.entries[key] = entry(key, **about)
        self.log.add(self.entries[key])

    def end(self, key: str, *, recovered: bool = True) -> None:
        self.log.end(self.entries.pop(key), self.now, recovered=recovered)

    def look(self, at_most: int = 100, *, reminders: bool = True) -> None:
        self.log.log_due(self.now, None, reminders=reminders, at_most=at_most)

    def lately(self, *events: str) -> list[str]:
        """The keys of the lines of the last interval that are about these."""
        return [key for time, key, event in self.written if time > self.now - INTERVAL and event in events]


class AnyCourse(RuleBasedStateMachine):
    """When objects turn bad, good, terminate and go in any order, the log should stay within its budget, give no object more
    than its share, and end with the truth about each.
    """

    def __init__(self) -> None:
        super().__init__()
        self.rig = Rig()
        self.terminating: set[tuple[str, str]] = set()  # by key and UID, because Kubernetes never undoes a deletion

    def add(self, key, uid, terminating):
        if terminating:
            self.terminating.add((key, uid))
        self.rig.add(key, uid=uid, terminating=(key, uid) in self.terminating)

    @rule(seconds=st.sampled_from([0.0, 1.0, 19.0, 20.0, 50.0, 100.0, 1000.0]))
    def wait(self, seconds):
        self.rig.now += seconds

    @rule(key=KEYS, terminating=st.booleans(), uid=st.sampled_from("uuuv"))
    def becomes_bad(self, key, terminating, uid):
        if key not in self.rig.entries:
            self.add(key, uid, terminating)

    @rule(key=KEYS)
    def begins_to_terminate(self, key):
        old = self.rig.entries.get(key)
        if old is not None and not old.terminating:
            self.add(key, old.uid, terminating=True)

    @rule(key=KEYS, recovered=st.booleans())
    def ends(self, key, recovered):
        if key in self.rig.entries:
            self.rig.end(key, recovered=recovered)

    @rule(at_most=st.sampled_from([1, 100]), reminders=st.booleans())
    def looks(self, at_most, reminders):
        waiting = {key for key, old in self.rig.entries.items() if old.terminating and key not in self.words()}
        before = len(self.rig.written)
        self.rig.look(at_most, reminders=reminders)
        named = {key: event for _, key, event in self.rig.written[before:] if event in {"first", "reminder"}}
        lines = [(self.rig.entries[key].terminating, event) for key, event in named.items()]
        for earlier, later in itertools.combinations(lines, 2):
            if later[0] and not earlier[0]:
                assert (earlier[1], later[1]) == ("first", "reminder"), (
                    "only news precedes a terminating one's reminder"
                )
        assert not waiting - named.keys() or all(terminating for terminating, _ in lines)

    def words(self) -> dict[str, str]:
        """The last word about each object."""
        return {key: event for _, key, event in self.rig.written if key}

    @invariant()
    def the_budget_holds(self):
        assert len(self.rig.lately("first", "reminder")) <= LINES

    @invariant()
    def no_object_floods_the_log(self):
        lately = self.rig.lately("recovered", "deleted")
        assert all(lately.count(key) <= 2 for key in lately), "an end for each of two objects of that name"

    @invariant()
    def nothing_piles_up(self):
        log = self.rig.log
        assert log._histories.keys() == self.rig.entries.keys() | log._ended.keys()
        scheduled = [key for queue in log._schedule._queues.values() for key in queue.due_at]
        assert sorted(scheduled) == sorted(self.rig.entries)

    def teardown(self):
        for key in [key for key, old in self.rig.entries.items() if old.terminating]:
            self.rig.end(key, recovered=False)  # or they might take every line
        for _ in range(3):  # eight objects with five lines per interval, and ends that were held back
            self.rig.now += INTERVAL + 1
            self.rig.look()
        words = self.words()
        assert all(words[key] in {"first", "reminder"} for key in self.rig.entries)
        assert all(words[key] in {"recovered", "deleted"} for key in words.keys() - self.rig.entries.keys())
        assert not self.rig.log._ended


AnyCourse.TestCase.settings = settings(max_examples=60, stateful_step_count=60, deadline=None)
TestAnyCourse = pytest.mark.long(AnyCourse.TestCase)


def test_all_objects_are_logged_equally_often():
    """When 30 objects stay invalid and the log's rate limit allows only 10 per interval, the library should rotate
    through the objects, so that all are logged equally often.
    """
    rig = Rig(lines=10)
    for n in range(30):
        rig.add(f"k{n}")
    rig.look()
    assert len(rig.written) == 11
    while rig.now < 2000.0:
        rig.now += rig.log.pause
        rig.look(at_most=1)
    named = [key for _, key, event in rig.written if event != "summary"]
    assert set(named) == {f"k{n}" for n in range(30)}
    assert max(named.count(key) for key in named) - min(named.count(key) for key in named) <= 1


def test_summary_is_logged_only_while_too_many_objects_are_invalid():
    """When too many objects are invalid to log each one within the rate limit, the library should periodically log a
    summary of them. The summaries should stop once few enough objects are invalid.
    """
    rig = Rig(lines=2)
    rig.add("a")
    rig.add("b")
    rig.look()
    assert "summary" not in {event for _, _, event in rig.written}
    rig.add("c")
    for seconds in (0, 50, 50, 99, 1):
        rig.now += seconds
        rig.look()
    assert [time for time, _, event in rig.written if event == "summary"] == [1000.0, 1100.0, 1200.0]
    rig.end("c")
    rig.now += 1000
    rig.written.clear()
    rig.look()
    assert "summary" not in {event for _, _, event in rig.written}


def test_flapping_object_neither_floods_the_log_nor_leaks_memory():
    """When an object flips between valid and invalid 10,000 times within a minute, the library should log only the
    first few changes and keep just one record of the object in memory.
    """
    rig = Rig()
    for _ in range(10_000):
        rig.add("a")
        rig.look()
        rig.end("a")
        rig.now += 0.005
    assert [event for _, _, event in rig.written] == ["first", "recovered", "first"]
    assert len(rig.log._histories) == len(rig.log._ended) == 1
