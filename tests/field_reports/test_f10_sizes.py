"""F10: lines longer than the HTTP library's default, and one that never ends."""

import inspect
import tracemalloc

from informer import ApiListerWatcher
from informer._client.http.body import Lines
from informer.testing.faults import End, Exchange, Proceed, Wait

from .world import SILENT, World, list_json, watch_line, widget_json

KIB, MIB = 1 << 10, 1 << 20
SIZES = [60 * KIB, 64 * KIB + 1, 130 * KIB, 3 * MIB // 2, 3 * MIB]


def blob(name: str, version: str, size: int, **spec: object) -> bytes:
    return watch_line("ADDED", widget_json(name, version, spec=dict(spec), annotations={"blob": "x" * size}))


def pieces(line: bytes, size: int = 16 * KIB) -> list[bytes]:
    return [line[i : i + size] for i in range(0, len(line), size)]


async def test_events_of_several_megabytes_are_read(world: World) -> None:
    """When watch events are up to 3 MiB long, the informer should cache their objects without reconnecting. If such a
    large object is invalid, the error logged for it should stay under 4 KiB.
    """
    lines = [blob(f"w{i}", str(11 + i), size) for i, size in enumerate(SIZES)]
    lines.append(blob("bad", "16", 2 * MIB, drainTimeout="1"))
    world.on_list(list_json("10", []))
    world.on_watch([*[piece for line in lines for piece in pieces(line)], End.STALL])
    async with world.follow() as follower:
        await world.until(10)
        assert follower.store == ["w0", "w1", "w2", "w3", "w4"]
        assert follower.bad == {"team-a/bad": ["spec.drainTimeout"]}
        (record,) = world.log.errors()
        assert len(record.getMessage().encode()) < 4 * KIB
        assert max(len(str(value)) for value in vars(record).values()) < 8 * KIB  # nor in the record's extras
        assert world.asked() == ["LIST rv= limit=500", "WATCH rv=10"]


async def test_endless_watch_event_is_abandoned_at_max_object_bytes(world: World) -> None:
    """When the server sends an endless watch event, the informer should stop reading at `max_object_bytes`, log a
    warning and relist.
    """
    limit, sent = 4 * MIB, 0
    chunk = b"x" * (64 * KIB)

    async def endless(exchange: Exchange, _proceed: Proceed) -> None:
        nonlocal sent
        await exchange.start()
        await exchange.write(b'{"type":"ADDED","object":{"metadata":{"name":"huge","namespace":"team-a"},"spec":"')
        while sent < 200 * MIB:
            await exchange.write(chunk)
            sent += len(chunk)
        raise AssertionError("the client has read 200 MiB of one line")

    world.on_list(
        list_json("10", [widget_json("a", "1")]), list_json("50", [widget_json("a", "1"), widget_json("b", "2")])
    )
    world.on_watch(endless, SILENT)
    tracemalloc.start()
    try:
        async with world.follow(max_object_bytes=limit) as follower:
            await world.server.wait_until(lambda: len(world.times("list")) == 2)
            peak = tracemalloc.get_traced_memory()[1]
            (record,) = world.log.at(30)
            assert f"more than {limit} bytes" in record.getMessage()
            assert "huge" in record.getMessage()
            assert "max_object_bytes" in record.getMessage()
            assert len(record.getMessage()) < 1000
            await world.until(30)
            assert follower.store == ["a", "b"]
    finally:
        tracemalloc.stop()
    assert sent < limit + 24 * MIB  # the rest fills the kernel's buffers
    assert peak < 3 * limit
    # The event cannot be skipped unseen: a delay, and a LIST.
    assert world.asked() == ["LIST rv= limit=500", "WATCH rv=10", "LIST rv=10", "WATCH rv=50"]
    assert world.times("list")[1] - world.times("watch")[0] >= 0.8


async def test_oversized_events_relist_with_backoff(world: World) -> None:
    """When every watch delivers an event larger than `max_object_bytes`, the informer should back off instead of
    relisting in a hot loop.
    """
    world.on_list(list_json("10", []), times=None)
    world.on_watch(pieces(blob("w", "11", 2 * MIB)), times=None)
    async with world.follow(max_object_bytes=1 * MIB):
        await world.until(300)
        assert len(world.times("list")) <= 16


def test_default_size_limit_is_32_mib() -> None:
    """When `ApiListerWatcher` is created without `max_object_bytes`, its size limit for one object should default to 32
    MiB.
    """
    default = inspect.signature(ApiListerWatcher).parameters["max_object_bytes"].default
    assert default == 32 * MIB
    assert default > 3 * MIB


async def test_large_watch_event_is_read_in_linear_time() -> None:
    """When a 12 MiB watch event arrives in 1 KiB chunks, the line splitter `Lines` should search only each new chunk
    for the newline, so that reading takes linear time.
    """
    line = blob("w", "1", 12 * MIB)

    class Content:
        chunks = iter(pieces(line, KIB))

        async def read(self, _: int) -> bytes:
            assert len(lines._data) <= KIB  # what came before is not looked at again
            return next(self.chunks, b"")

    class Response:
        content = Content()

    lines = Lines(Response(), 32 * MIB, "watch")
    found = []
    while await lines.more():
        found += [data[start:end] for data, start, end in lines]
    assert found == [line[:-1]]


async def test_slowly_arriving_event_causes_no_relist(world: World) -> None:
    """When a large watch event arrives in pieces 20 seconds apart, the informer should wait for all of it and cache the
    object, without a relist.
    """
    line = blob("w", "11", 64 * KIB)
    world.on_list(list_json("10", []))
    world.on_watch([step for piece in pieces(line) for step in (piece, Wait(20))], SILENT)
    async with world.follow() as follower:
        await world.until(110)
        assert follower.store == ["w"]
        assert len(world.times("list")) == 1
