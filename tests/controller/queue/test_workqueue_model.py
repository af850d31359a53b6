"""The work queue against a plain model: any calls in any order, also while the loop is blocked."""

import asyncio
import os
from typing import Any

import pytest
from attrs import define, evolve
from hypothesis import Phase, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, precondition, rule

from eviction import Requeue
from informer.controller import Backoff, WorkItem, WorkQueue
from informer.testing import VirtualTimeLoop

EXAMPLES = int(os.environ.get("INFORMER_FAULT_EXAMPLES", "0"))

INITIAL, MAXIMUM = 0.25, 2.0
MOMENT = 2.0**-20
"""Passes with every call, so that no two things happen at the same time. All times are exact in binary."""

KEYS = st.sampled_from("abc")
DELAYS = st.sampled_from([0.0, 0.0, 0.0, 0.25, 1.0, 3.0])
PRIORITIES = st.sampled_from([0, 0, -100, 7])
PAUSES = st.sampled_from([0.0, 0.25, 0.5, 2.0])
RESULTS = st.sampled_from([None, Requeue.DONE, Requeue.NOW, Requeue.after(1), Requeue.after(3), KeyError(), KeyError()])


@define
class Wanted:
    """A run that somebody asked for. `since`: when it began to wait; `came`: when it got this priority."""

    due: float
    priority: int
    since: float = 0.0
    came: float = 0.0


@define
class Key:
    wanted: Wanted | None = None
    held: bool = False
    failures: int = 0
    retry_at: float | None = None


class QueueMachine(RuleBasedStateMachine):
    """Compares `WorkQueue` with a simple model of its rules, which scans all keys for every decision."""

    def __init__(self) -> None:
        super().__init__()
        self.loop = VirtualTimeLoop()
        backoff = Backoff(initial=INITIAL, maximum=MAXIMUM, jitter=0.0)
        self.queue: WorkQueue[str] = WorkQueue(backoff=backoff)
        self.keys = {key: Key() for key in "abc"}
        self.getters: list[asyncio.Task[None]] = []
        self.taken: list[WorkItem[str]] = []
        self.held: list[WorkItem[str]] = []
        self.count = 0

    def teardown(self) -> None:
        async def end() -> None:
            await asyncio.gather(*self.getters)

        try:
            self.call(self.queue.shut_down)
            self.loop.run_until_complete(end())
            assert self.taken == []
            for item in self.held:
                assert self.call(self.queue.done, item, KeyError()) is None
            assert self.queue._entries == {}
        finally:
            self.loop.close()

    def call(self, function: Any, *args: Any, **kwargs: Any) -> Any:
        """As code in the loop does, with no turn for any other task."""
        self.loop._jump(MOMENT)
        asyncio._set_running_loop(self.loop)
        try:
            return function(*args, **kwargs)
        finally:
            asyncio._set_running_loop(None)

    # ------------------------------------------------------------------ the model

    def ask(self, name: str, due: float, priority: int) -> None:
        key, now = self.keys[name], self.loop.time()
        before = key.wanted
        if before is None:
            key.wanted = Wanted(due, priority)
        else:
            key.wanted = evolve(before, due=min(due, before.due), priority=max(priority, before.priority))
        if key.held:
            return
        if before is None or before.due > now:  # it did not wait yet
            key.wanted.since = key.wanted.came = key.wanted.due
        elif key.wanted.priority > before.priority:
            key.wanted.came = now

    def waiting(self) -> dict[str, Wanted]:
        now = self.loop.time()
        return {
            name: key.wanted
            for name, key in self.keys.items()
            if key.wanted is not None and not key.held and key.wanted.due <= now
        }

    def hand_out(self) -> tuple[str, int, int, float]:
        self.count += 1
        waiting = self.waiting()
        if self.count % 5:
            name = min(waiting, key=lambda name: (-waiting[name].priority, waiting[name].came))
        else:
            name = min(waiting, key=lambda name: waiting[name].since)
        key, now = self.keys[name], self.loop.time()
        if key.retry_at is not None and key.retry_at <= now:
            key.retry_at = None
        key.held, key.wanted = True, None
        return name, key.failures, waiting[name].priority, now - waiting[name].since

    # ------------------------------------------------------------------ the calls

    @rule(name=KEYS, after=DELAYS, priority=PRIORITIES)
    def add(self, name: str, after: float, priority: int) -> None:
        self.call(self.queue.add, name, after=after, priority=priority)
        self.ask(name, self.loop.time() + after, priority)

    @rule()
    def get(self) -> None:
        async def take() -> None:
            if (item := await self.queue.get()) is not None:
                self.taken.append(item)

        self.getters.append(self.loop.create_task(take()))

    @precondition(lambda self: self.getters)
    @rule(data=st.data())
    def cancel(self, data: st.DataObject) -> None:
        """Perhaps just when a key has come for it."""
        self.getters.pop(data.draw(st.integers(0, len(self.getters) - 1))).cancel()

    @precondition(lambda self: self.held)
    @rule(data=st.data(), result=RESULTS)
    def done(self, data: st.DataObject, result: Requeue | BaseException | None) -> None:
        self.give_back(self.held.pop(data.draw(st.integers(0, len(self.held) - 1))), result)

    @rule(name=KEYS, runs=st.lists(st.tuples(st.booleans(), PAUSES, RESULTS), min_size=2, max_size=6))
    def work(self, name: str, runs: list[tuple[bool, float, Requeue | BaseException | None]]) -> None:
        """What happens most of the time: a key changes or is due, and a worker has a result."""
        for changed, pause, result in runs:
            self.loop._jump(pause)
            if changed:
                self.add(name, 0.0, 0)
            self.get()
            self.turn()
            if self.held:
                self.give_back(self.held.pop(), result)

    def give_back(self, item: WorkItem[str], result: Requeue | BaseException | None) -> None:
        answer = self.call(self.queue.done, item, result)
        key, now = self.keys[item.key], self.loop.time()
        if isinstance(result, BaseException):
            if key.retry_at is None:
                key.failures += 1
                key.retry_at = now + min(MAXIMUM, INITIAL * 2 ** (key.failures - 1))
            self.ask(item.key, key.retry_at, item.priority)
        else:
            key.failures, key.retry_at = 0, None
            if result is not None and result.delay is not None:
                self.ask(item.key, now + max(INITIAL, result.delay), item.priority)
        key.held = False
        if key.wanted is None:
            assert answer is None
        else:
            key.wanted.since = key.wanted.came = max(now, key.wanted.due)
            assert answer == key.wanted.since - now

    @rule(quarters=st.integers(1, 8))
    def block(self, quarters: int) -> None:
        """Time passes, and the loop does not run."""
        self.loop._jump(quarters * 0.25)

    @rule()
    def turn(self) -> None:
        """Run the event loop, and check that the waiting workers get keys in the order that `hand_out` predicts."""

        async def turns() -> None:
            for _ in range(8):
                await asyncio.sleep(0)

        self.loop.run_until_complete(turns())
        waiting = len(self.waiting())
        expected = [self.hand_out() for _ in range(min(waiting, len(self.getters)))]
        assert [(one.key, one.failures, one.priority, one.queued_seconds) for one in self.taken] == expected
        self.held += self.taken
        self.taken.clear()
        self.getters = [task for task in self.getters if not task.done()]
        assert len(self.queue) == len(self.waiting())

    @invariant()
    def knows_no_idle_key(self) -> None:
        busy = {name for name, key in self.keys.items() if key.held or key.wanted is not None}
        assert self.queue._entries.keys() == busy


TestQueueMachine = pytest.mark.long(QueueMachine.TestCase)
TestQueueMachine.settings = settings(
    max_examples=EXAMPLES or 60,
    stateful_step_count=20,
    deadline=None,
    database=None,
    report_multiple_bugs=False,
    phases=(Phase.generate, Phase.shrink),
)
