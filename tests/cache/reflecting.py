"""A scripted source and a recording store, for the tests of the reflector."""

import asyncio
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager
from datetime import UTC, datetime
from typing import Any, Literal

import pytest
from attrs import Factory, define

from informer._cache.backoff import Limiter, RetryDelays
from informer._cache.reflector import Reflector
from informer._core.errors import ApiError
from informer._core.invalid.problems import Problem
from informer._core.invalid.quarantined import QuarantinedObject
from informer._core.objects import KubeObject
from informer._core.resource import Resource
from informer._health.metrics import Recorder
from informer._health.status import ConnectionStatus
from informer._listerwatcher.protocol import Bookmark, Deleted, Item, ListOptions, Page, WatchOptions, Withheld
from tests.support import WIDGETS

FOREVER = object()
EXPIRED = ApiError("too old resource version: 10 (9000)", status=410, reason="Expired")
GONE = ApiError("too old resource version: 10 (9000)", status=410, reason="Gone")
NO_TOKEN = ApiError("The provided continue parameter is too old", status=410, reason="Expired")
NO_KIND = ApiError("the server could not find the requested resource", status=404, reason="NotFound")
TOO_LARGE = "Too large resource version"
WORDINGS = [
    ApiError("Timeout", status=504, reason="Timeout", causes=[{"reason": "ResourceVersionTooLarge", "message": "x"}]),
    ApiError("Timeout", status=504, reason="Timeout", causes=[{"message": TOO_LARGE}]),
    ApiError(f"Timeout: {TOO_LARGE}: 10, current: 8", status=504, reason="Timeout"),
]


KEEP_VERSION = [
    ApiError("no", status=401, reason="Unauthorized"),
    ApiError("no", status=403, reason="Forbidden"),
    ApiError("no", status=429, reason="TooManyRequests"),
    ApiError("no", status=500, reason="InternalError"),
    ApiError("no", status=503, reason="ServiceUnavailable"),
    ApiError("no", status=504, reason="Timeout"),
    ApiError("<html>504 Gateway Time-out</html>", status=504),
    ApiError("refused", reason="ConnectionError"),
    ApiError("no answer within 30 s", reason="Timeout"),
    ConnectionRefusedError("refused"),
    TimeoutError(),
    ValueError("a strict decoder's"),
]


def item(name: str, version: str) -> Item[KubeObject]:
    raw = b'{"metadata":{"name":"%s","resourceVersion":"%s"}}' % (name.encode(), version.encode())
    return Item(name, f"u-{name}", version, {}, KubeObject(raw, name, "", f"u-{name}", version))


def withheld(name: str, version: str) -> Withheld:
    now = datetime(2026, 1, 1, tzinfo=UTC)
    entry = QuarantinedObject(
        resource=WIDGETS,
        key=name,
        uid=f"u-{name}",
        resource_version=version,
        problems=(Problem(("spec",), "1", "bad"),),
        first_seen=now,
        last_seen=now,
        times_seen=1,
        metadata=KubeObject(b"{}", name).metadata,
        raw=b"{}",
    )
    return Withheld(name, f"u-{name}", version, entry)


def deleted(name: str, version: str) -> Deleted[KubeObject]:
    return Deleted(name, f"u-{name}", version, None)


def page(version: str, *names: str, token: str = "") -> Page[KubeObject]:
    return Page([item(name, version) for name in names], version, token)


def final_bookmark(version: str) -> Bookmark:
    return Bookmark(version, initial_events_end=True)


@define(eq=False)
class Source:
    """Plays its answers one after the other. When they are used up, a LIST hangs, a WATCH is silent.

    A page, or seconds before the next answer, for a LIST; for a WATCH a list of events, seconds, errors, `...` for silence
    until the watch's own time is up, or FOREVER. An exception refuses the request.
    """

    answers: list[Any]
    resource: Resource = WIDGETS
    calls: list[tuple[float, str]] = Factory(list)
    options: list[ListOptions | WatchOptions] = Factory(list)
    open: int = 0

    def _next(self, text: str, options: ListOptions | WatchOptions) -> Any:
        self.calls.append((round(asyncio.get_running_loop().time() - 1000.0, 6), text))
        self.options.append(options)
        return self.answers.pop(0) if self.answers else FOREVER

    async def list(self, options: ListOptions, /) -> Page[KubeObject]:
        version = "-" if options.resource_version is None else f"'{options.resource_version}'"
        limit = "all" if options.limit is None else options.limit
        answer = self._next(
            f"PAGE {options.continue_token} {limit} {version}" if options.continue_token else f"LIST {version} {limit}",
            options,
        )
        await asyncio.sleep(0)
        while isinstance(answer, float | int):
            await asyncio.sleep(answer)
            answer = self.answers.pop(0)
        if answer is FOREVER:
            await asyncio.sleep(1e9)
        if isinstance(answer, BaseException):
            raise answer
        assert isinstance(answer, Page), f"a LIST cannot be answered with {answer}"
        return answer

    @asynccontextmanager
    async def watch(self, options: WatchOptions, /) -> AsyncIterator[AsyncIterator[Any]]:
        verb = "STREAM" if options.send_initial_events else "WATCH"
        answer = self._next(f"{verb} '{options.resource_version}'", options)
        await asyncio.sleep(0)
        if isinstance(answer, BaseException):
            raise answer
        steps = [FOREVER] if answer is FOREVER else answer
        assert isinstance(steps, list), f"a WATCH cannot be answered with {answer}"
        self.open += 1
        events = self._events(steps, asyncio.get_running_loop().time() + options.timeout)
        try:
            yield events
        finally:
            self.open -= 1
            await events.aclose()

    async def _events(self, steps: Sequence[Any], end: float) -> Any:
        for step in steps:
            if step is ...:
                await asyncio.sleep(end - asyncio.get_running_loop().time())
            elif step is FOREVER:
                await asyncio.sleep(1e9)
            elif isinstance(step, float | int):
                await asyncio.sleep(step)
            elif isinstance(step, BaseException):
                raise step
            else:
                yield step


@define(eq=False)
class List:
    """A complete list on its way into the store."""

    store: ReflectorStore
    unidentifiable: int = 0
    found: dict[str, Any] = Factory(dict)

    def add(self, event: Item[Any] | Withheld, /) -> None:
        self.found[event.key] = event

    def discard(self, key: str, /) -> None:
        self.found.pop(key, None)

    async def publish(self, resource_version: str, /) -> None:
        await asyncio.sleep(0)
        if self.store.error is not None:
            raise self.store.error
        words = [f"{key}!" if isinstance(event, Withheld) else key for key, event in self.found.items()]
        self.store.calls.append(f"all {resource_version}: {' '.join(words)}".rstrip())
        self.store.unidentifiable = self.unidentifiable

    def release(self) -> None:
        self.found.clear()


@define(eq=False)
class ReflectorStore:
    """Notes down what it is told."""

    calls: list[str] = Factory(list)
    unidentifiable: int = 0
    error: Exception | None = None

    def collect(self) -> List:
        return List(self)

    def apply(self, event: Any, /) -> None:
        if self.error is not None:
            raise self.error
        self.calls.append(f"{type(event).__name__.lower()} {event.key} {event.resource_version}")

    def bookmark(self, bookmark: Bookmark, /) -> None:
        if self.error is not None:
            raise self.error
        self.calls.append(f"bookmark {bookmark.resource_version}")
        self.unidentifiable += bookmark.unidentifiable


class Counter(Recorder):
    def __init__(self) -> None:
        self.requests: list[tuple[str, str]] = []

    def request(self, verb: str, outcome: str) -> None:
        self.requests.append((verb, outcome))


@define(eq=False)
class Running:
    """A reflector at work."""

    source: Any
    store: ReflectorStore
    connection: ConnectionStatus
    counter: Counter
    reflector: Reflector[KubeObject]
    task: asyncio.Task[None]

    async def until(self, seconds: float) -> None:
        await asyncio.sleep(1000.0 + seconds - asyncio.get_running_loop().time())


@asynccontextmanager
async def running(
    source: Any,
    *,
    initial_list: Literal["list", "stream", "auto"] = "list",
    chance: float = 0.0,
    limiter: Limiter | None = None,
    **options: Any,
) -> AsyncIterator[Running]:
    """Run a reflector without jitter and, unless given, without a limit, and see that it ends within a second."""
    loop = asyncio.get_running_loop()
    store, counter = ReflectorStore(), Counter()
    connection = ConnectionStatus(clock=loop.time, deadline=630.0)
    reflector = Reflector(
        source,
        store,
        connection=connection,
        recorder=counter,
        initial_list=initial_list,
        backoff=RetryDelays(rng=lambda: chance),
        limiter=Limiter(burst=10_000) if limiter is None else limiter,
        rng=lambda: chance,
        **options,
    )
    task = asyncio.create_task(reflector.run())
    try:
        yield Running(source, store, connection, counter, reflector, task)
    finally:
        begin = loop.time()
        task.cancel()
        await asyncio.wait([task], timeout=1.0)
        assert task.done()
        assert loop.time() - begin < 1.0
        if isinstance(source, Source):
            assert source.open == 0
    if not task.cancelled():
        task.result()
        pytest.fail("the reflector ended by itself")


START: Any = page("10", "a")
FIRST: tuple[float, str] = (0, "LIST '' 500")
STREAM: tuple[float, str] = (0, "STREAM ''")


@define(eq=False)
class AnyServer(Source):
    """Answers each request with anything that fits it."""

    lists: Iterator[Any] = Factory(lambda: iter(()))
    streams: Iterator[Any] = Factory(lambda: iter(()))

    def _next(self, text: str, options: ListOptions | WatchOptions) -> Any:
        Source._next(self, text, options)
        return next(self.lists if isinstance(options, ListOptions) else self.streams, FOREVER)
