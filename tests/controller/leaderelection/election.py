"""A small world for elections: processes with clocks and event loops of their own, one API server, and a network between them.

Each process runs the real elector on a real event loop in a thread. Only one thread runs at a time, and time passes when all of
them wait, so that a minute takes milliseconds and a schedule always plays the same.
"""

import asyncio
import heapq
import json
import random
import selectors
import threading
from collections import defaultdict
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Any, Literal
from unittest import mock

from attrs import Factory, define, field, frozen

from informer.controller import LeaderElector, Leadership, NotLeaderError
from informer.controller._leaderelection import leadership as leadership_module
from tests.support import Content

type Kind = Literal[
    "silence", "lost answers", "slow answers", "late requests", "errors", "pause", "block", "kill", "deaf", "end"
]

LEASE_DURATION, RENEW_DEADLINE, RETRY_PERIOD = 15, 10.0, 2.0
RECOVERY = 30.0
"""Seconds after the last trouble in which somebody must lead: the lease runs out, on the slowest clock, and two attempts may
meet others."""
LATE = 12.0
"""Seconds that a request may be on its way. One that a killed leader has sent renews its lease when it arrives."""


@frozen
class Trouble:
    """Something that goes wrong: from `at`, for so many seconds, with one process."""

    kind: Kind
    process: int
    at: float
    seconds: float


@define(eq=False)
class World:
    """The one true time, what happens at which moment of it, and who has written when."""

    now: float = 0.0
    log: list[str] = Factory(list)
    _events: list[tuple[float, int, Callable[[], object]]] = Factory(list)
    _count: int = 0

    def at(self, time: float, event: Callable[[], object]) -> None:
        self._count += 1
        heapq.heappush(self._events, (max(time, self.now), self._count, event))

    def run(self, until: float) -> None:
        while self._events and self._events[0][0] <= until:
            self.now, _, event = heapq.heappop(self._events)
            event()
        self.now = until

    def note(self, text: str) -> None:
        self.log.append(f"{self.now:8.3f} {text}")


class _Selector(selectors.DefaultSelector):  # type: ignore[misc, valid-type, unused-ignore]  # a class chosen at run time
    """The loop's wait is the only moment in which another process runs."""

    process: Process

    def select(self, timeout: float | None = None) -> list[Any]:
        if timeout is None or timeout > 0:
            self.process.wait(timeout, wakeable=True)
        while self.process.inbox:
            self.process.inbox.pop(0)()
        return []


class _Loop(asyncio.SelectorEventLoop):
    def __init__(self, process: Process) -> None:
        self.process = process
        selector = _Selector()
        selector.process = process
        super().__init__(selector)

    def time(self) -> float:
        return 1000.0 + self.process.world.now * self.process.rate


class _FinishedError(Exception):
    """A leader has done its work."""


def _locked() -> threading.Lock:
    lock = threading.Lock()
    lock.acquire()
    return lock


@define(eq=False)
class Process:
    """One candidate.

    Attributes:
        rate: how fast its clock is.
        gone: it has ended, and what is left of it has no effect.
        until: when each kind of trouble is over.
        steps: what happens inside the next step of its work as a leader.
    """

    world: World
    server: Server
    name: str
    rate: float
    gone: bool = False
    leading: bool = False
    until: dict[Kind, float] = Factory(lambda: defaultdict(float))
    steps: list[Callable[[], object]] = Factory(list)
    inbox: list[Callable[[], object]] = Factory(list)
    finished: bool = False
    _turn: threading.Lock = field(factory=_locked)
    _back: threading.Lock = field(factory=_locked)
    _waiting: int = 0
    _wakeable: bool = False
    _task: asyncio.Task[None] | None = None

    def start(self) -> None:
        threading.Thread(target=self._main, daemon=True).start()
        self.world.at(self.world.now, self._run)

    def _main(self) -> None:
        self._turn.acquire()
        loop = _Loop(self)
        loop.set_exception_handler(lambda _loop, context: self.server.faults.append(f"{self.name}: {context}"))
        self._task = loop.create_task(self._candidate())
        with suppress(asyncio.CancelledError):
            loop.run_until_complete(self._task)
        loop.close()
        self.finished = True
        self._back.release()

    def _run(self) -> None:
        """Let its thread go on until it waits."""
        self._turn.release()
        self._back.acquire()

    def wait(self, seconds: float | None, *, wakeable: bool = False) -> None:
        """Called by its own thread: others have their turn for so long, by its own clock."""
        self._waiting += 1
        self._wakeable = wakeable
        if seconds is not None:
            self.world.at(self.world.now + seconds / self.rate, lambda number=self._waiting: self._wake(number))
        self._back.release()
        self._turn.acquire()

    def _wake(self, number: int) -> None:
        if number != self._waiting or self.finished:
            return
        if self.has("pause") and not self.gone:
            self.world.at(self.until["pause"], lambda: self._wake(number))
        else:
            self._waiting += 1
            self._run()

    def post(self, callback: Callable[[], object]) -> None:
        """Called by others: something has come for its event loop."""
        self.inbox.append(callback)
        if self._wakeable:
            self._wake(self._waiting)

    def has(self, trouble: Kind) -> bool:
        return self.world.now < self.until[trouble]

    def suffer(self, kind: Kind, seconds: float) -> None:
        """Have this trouble from now on."""
        self.world.note(f"{self.name}: {kind} for {seconds:g} s")
        if kind == "kill":
            self.exit()
        elif kind == "block":
            (self.steps.append if self.leading else self.post)(lambda: self.wait(seconds))
        elif kind == "end":
            self.steps.append(self._finish)
        elif kind == "pause" and self.leading:
            self.steps.append(lambda: self._pause(seconds))
        else:
            self.until[kind] = max(self.until[kind], self.world.now + seconds)

    def _finish(self) -> None:
        raise _FinishedError

    def _pause(self, seconds: float) -> None:
        """In the middle of a step, so that the next ones come before any timer."""
        self.until["pause"] = self.world.now + seconds
        self.wait(0.001)

    def exit(self, reason: str = "killed") -> None:
        if not self.gone:
            self.world.note(f"{self.name} is gone: {reason}")
            self.gone, self.leading = True, False
            self.post(lambda: self._task and self._task.cancel())
            self.server.on_exit(self)

    # ------------------------------------------------------------------ its program

    async def _candidate(self) -> None:
        elector = LeaderElector(
            self, "operator", identity=self.name, lease_duration=LEASE_DURATION, renew_deadline=RENEW_DEADLINE,
            retry_period=RETRY_PERIOD, on_fatal=self.exit,
        )  # fmt: skip
        while not self.gone:
            try:
                async with elector.lead() as leadership:
                    self.leading = not self.gone
                    self.world.note(f"{self.name} leads")
                    try:
                        await self._lead(leadership)
                    finally:
                        self.leading = False
                        self.world.note(f"{self.name} leads no longer")
            except (NotLeaderError, _FinishedError) as error:
                self.world.note(f"{self.name}: {error!r}")

    async def _lead(self, leadership: Leadership) -> None:
        self.steps.clear()
        while True:
            leadership.check()
            self.server.write(self)
            try:
                await asyncio.sleep(0.7)
            except asyncio.CancelledError:
                while self.has("deaf") and not self.gone:
                    with suppress(asyncio.CancelledError):
                        await asyncio.sleep(0.7)
                raise
            while self.steps:
                self.steps.pop(0)()

    async def call_api(self, path: str, method: str, /, *_: Any, body: Any = None, **_more: Any) -> Any:
        """As an ApiClient's."""
        if self.gone:
            raise ConnectionResetError("the process is gone")
        answer = asyncio.get_running_loop().create_future()
        self.server.receive(self, method, json.loads(json.dumps(body)), answer)
        return await answer


@define(eq=False)
class Answer:
    status: int
    body: bytes
    headers: dict[str, str] = Factory(dict)
    history: tuple[()] = ()

    @property
    def content(self) -> Content:
        return Content(self.body)

    def release(self) -> None:
        """Nothing to do."""


@define(eq=False)
class Server:
    """One Lease and the rules for it, and the judge of what leaders do."""

    world: World
    random: Any
    lease: dict[str, Any] | None = None
    version: int = 0
    last_holder: str = ""
    processes: list[Process] = Factory(list)
    faults: list[str] = Factory(list)
    writes: list[tuple[float, str]] = Factory(list)
    on_exit: Callable[[Process], object] = lambda _process: None

    def write(self, process: Process) -> None:
        """What leaders do."""
        if process.gone:
            return
        if self.last_holder != process.name:
            self.faults.append(f"{self.world.now:.3f}: {process.name} wrote beside its successor {self.last_holder}")
        self.writes.append((self.world.now, process.name))

    def receive(self, process: Process, method: str, body: Any, answer: asyncio.Future[Any]) -> None:
        there, back = (self.random.expovariate(50) for _ in range(2))
        if process.has("silence"):
            return
        if process.has("late requests"):
            there = self.random.uniform(0, LATE)
        if process.has("slow answers"):
            back = self.random.uniform(0, RENEW_DEADLINE / 2)

        def arrive() -> None:
            status, content = self._refusal() if process.has("errors") else (0, b"")
            if not status or self.random.random() < 0.3:  # a proxy's error may hide a success
                done = self.handle(method, body)
                status, content = (status, content) if status else done
            if not process.has("lost answers") and not process.has("silence"):
                self.world.at(self.world.now + back, lambda: process.post(lambda: deliver(Answer(status, content))))

        def deliver(received: Answer) -> None:
            if not answer.done():
                answer.set_result(received)

        self.world.at(self.world.now + there, arrive)

    def _refusal(self) -> tuple[int, bytes]:
        return self.random.choice(
            [(500, b"{}"), (429, b"slow down"), (404, b"404"), (409, b"{}"), (200, b"<html>"), (200, b"")]
        )

    def handle(self, method: str, body: Any) -> tuple[int, bytes]:
        if method == "POST" and self.lease is not None:
            return 409, b'{"kind":"Status","reason":"AlreadyExists"}'
        if method != "POST" and self.lease is None:
            return 404, b'{"kind":"Status","reason":"NotFound"}'
        if method == "PUT" and body["metadata"]["resourceVersion"] != str(self.version):
            return 409, b'{"kind":"Status","reason":"Conflict"}'
        if method != "GET":
            self._store(body)
        return 200, json.dumps(self.lease).encode()

    def _store(self, lease: dict[str, Any]) -> None:
        self.version += 1
        self.lease = {**lease, "metadata": {**lease["metadata"], "resourceVersion": str(self.version)}}
        holder = lease["spec"]["holderIdentity"]
        if holder and holder != self.last_holder:
            self.world.note(f"{holder} has the lease")
            for other in self.processes:
                if other.leading and other.name != holder and not other.has("pause"):
                    self.faults.append(f"{self.world.now:.3f}: {other.name} still leads when {holder} gets the lease")
            self.last_holder = holder


class _Watchdog:
    """As the real one, in the time of the world: it runs while the event loop is blocked, but not while the process is stopped."""

    def __init__(self, function: Callable[[], object]) -> None:
        loop = asyncio.get_running_loop()
        assert isinstance(loop, _Loop)
        self._process, self._function, self._number = loop.process, function, 0

    def set(self, seconds: float) -> None:
        self._number += 1
        process, number = self._process, self._number
        process.world.at(process.world.now + seconds / process.rate, lambda: self._bark(number))

    def cancel(self) -> None:
        self._number += 1

    def _bark(self, number: int) -> None:
        process = self._process
        if number == self._number and not process.gone:
            if process.has("pause"):
                # The event loop may be faster than this thread when the process goes on.
                process.world.at(process.until["pause"] + 0.01, lambda: self._bark(number))
            else:
                self._function()


def play(rates: Iterable[float], troubles: Iterable[Trouble], *, seed: int = 0) -> Server:
    """Run candidates with clocks of these rates through all troubles, and then until somebody must lead again.

    Raises:
        AssertionError: Two leaders at once, none in time, or a process that does not end when it is told to.
    """
    world = World()
    server = Server(world, random.Random(seed))
    running: list[Process] = []

    def start(place: int, rate: float) -> None:
        process = Process(world, server, f"p{place}.{len(server.processes)}", rate)
        server.processes.append(process)
        running[place : place + 1] = [process]
        process.start()

    def restart(process: Process) -> None:
        """As Kubernetes does."""
        world.at(world.now + 3, lambda: start(running.index(process), process.rate))

    def strike(trouble: Trouble) -> None:
        if not running[trouble.process].gone:
            running[trouble.process].suffer(trouble.kind, trouble.seconds)

    with mock.patch.object(leadership_module, "Watchdog", _Watchdog):
        server.on_exit = restart
        for place, rate in enumerate(rates):
            start(place, rate)
        end = RECOVERY
        for trouble in troubles:
            world.at(trouble.at, lambda trouble=trouble: strike(trouble))
            last_effect = trouble.at + trouble.seconds + (LATE if trouble.kind == "late requests" else 0)
            end = max(end, last_effect + RECOVERY)
        world.run(end)
        server.on_exit = lambda _process: None
        for process in server.processes:
            process.exit("the end")
        world.run(end + 1000)
    if not any(time > end - 1 for time, _ in server.writes):
        server.faults.append("nobody leads in the end")
    server.faults += [f"{process.name} does not end" for process in server.processes if not process.finished]
    assert not server.faults, "\n".join([*server.faults[:5], "", *world.log])
    return server
