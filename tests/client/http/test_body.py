"""`informer._client.http.body`: reading a response body in chunks, or in lines of any length."""

import asyncio
import gzip
import random
import ssl
import tracemalloc
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from functools import cache
from typing import Any

import aiohttp
import pytest
from hypothesis import given
from hypothesis import strategies as st

from informer._client.http import api_errors
from informer._client.http.body import Body, Lines
from informer._core.errors import ApiError, ItemTooLargeError
from informer.testing import FakeApiServer, faults, match
from informer.testing._virtual import run
from tests import sending
from tests.security.tls import Authority
from tests.support import WIDGETS

WHAT = "list widgets"


class Content:
    """The reading side of a response: chunks, then perhaps an error, then the end."""

    def __init__(self, chunks: Sequence[bytes], error: BaseException | None = None) -> None:
        self.chunks = [chunk for chunk in chunks if chunk]
        self.error = error

    async def readany(self) -> bytes:
        await asyncio.sleep(0)
        if self.chunks:
            return self.chunks.pop(0)
        if self.error is not None:
            raise self.error
        return b""

    async def read(self, most: int) -> bytes:
        chunk = await self.readany()
        if len(chunk) > most:
            self.chunks.insert(0, chunk[most:])
        return chunk[:most]


class Response:
    def __init__(self, *chunks: bytes, error: BaseException | None = None) -> None:
        self.content = Content(chunks, error)


def lines_of(response: Any, limit: int = 1 << 20) -> Lines:
    return Lines(response, limit, "watch widgets")


async def each(reader: Lines) -> AsyncIterator[bytes]:
    while await reader.more():
        for data, start, end in reader:
            yield data[start:end]


def cut(data: bytes, sizes: Sequence[int]) -> list[bytes]:
    chunks, at = [], 0
    for size in sizes:
        chunks.append(data[at : at + size])
        at += size
    return [*chunks, data[at:]]


# ---------------------------------------------------------------------- lines

LINE = st.binary(max_size=12).map(lambda line: line.replace(b"\n", b"")) | st.sampled_from(
    ["日本語 – ünï".encode(), "a\u2028b\u0085c".encode(), b"\r", b"", b"x\ry", b"\x0b\x0c\x1c"]
)


@pytest.mark.long
@given(st.lists(LINE, max_size=12), LINE, st.lists(st.integers(1, 9), max_size=40))
def test_lines_do_not_depend_on_chunk_boundaries(lines: list[bytes], rest: bytes, sizes: list[int]) -> None:
    """When a watch response arrives in arbitrary chunks, the line reader should split it only at newline bytes. Any
    bytes after the last newline should be stored in `fragment`, not returned as a line.
    """
    data = b"".join(line + b"\n" for line in lines) + rest
    reader = lines_of(Response(*cut(data, sizes)))

    async def main() -> list[bytes]:
        return [line async for line in each(reader)]

    kept = [line for line in lines if line not in (b"", b"\r")]
    assert run(main()) == kept
    assert reader.fragment == rest
    assert reader.delivered == len(kept)


@pytest.mark.long
@given(st.lists(LINE, min_size=1, max_size=12), LINE, st.lists(st.integers(1, 9), max_size=40), st.data())
def test_line_reader_can_return_the_current_line_and_remaining_body(
    lines: list[bytes], torn: bytes, sizes: list[int], data: st.DataObject
) -> None:
    """When the line reader for watch responses is asked midway for the remaining body, it should return the current
    line and everything after it. This allows a multi-line error response to be parsed.
    """
    lines = [line for line in lines if line not in (b"", b"\r")] or [b"x"]
    at = data.draw(st.integers(0, len(lines) - 1))
    body = b"".join(line + b"\n" for line in lines) + torn
    reader = lines_of(Response(*cut(body, sizes)))

    async def main() -> bytes:
        async for line in each(reader):
            if reader.delivered == at + 1:
                return await reader.rest(line)
        raise AssertionError

    assert run(main()) == b"\n".join([*lines[at:], torn])


async def test_error_body_of_a_watch_is_read_up_to_a_size_limit() -> None:
    """When a watch gets a huge HTML page instead of events, the client should keep only the first 256 KiB for its error
    message. If the connection breaks during such a read, the client should keep what has arrived.
    """
    reader = lines_of(Response(b"<html>\n", *[b"x" * 1000] * 1000))
    async for line in each(reader):
        assert await reader.rest(line) == (b"<html>\n" + b"x" * 1_000_000)[: api_errors.ERROR_BYTES]
        break
    for error in (ApiError("reset"), ConnectionResetError("reset")):
        reader = lines_of(Response(b"{\n", b' "kind": "Status"}', error=error))
        async for line in each(reader):
            assert await reader.rest(line) == b'{\n "kind": "Status"}'
            break


async def test_long_line_is_scanned_in_linear_time() -> None:
    """When a 3 MiB line of a watch response arrives in small chunks, the line reader should search each chunk for a
    newline only once.
    """
    data = b"x" * (3 << 20) + b"\n"
    chunks = cut(data, [1024] * 3072)[::-1]

    class Fast:
        async def read(self, _: int) -> bytes:
            assert len(reader._data) <= 1024
            return chunks.pop() if chunks else b""

    response = Response()
    response.content = Fast()  # type: ignore[assignment]
    reader = lines_of(response, 4 << 20)
    assert [len(line) async for line in each(reader)] == [3 << 20]


@pytest.mark.parametrize(
    ("chunks", "named"),
    [
        ([b'{"type":"ADDED","object":{"metadata":{"name":"big-one"},"x":"', *[b"x" * 500] * 50], "big-one"),
        ([b"x" * 2001 + b"\n"], ""),
        ([b"ok\n" + b"y" * 1500, b"y" * 501], ""),
        ([b"ok\n" + b'{"metadata":{"name":"z"}' + b"y" * 2000 + b"\nok\n"], "z"),
    ],
    ids=["growing", "in one chunk", "after another line", "between lines"],
)
async def test_oversized_line_raises_item_too_large(chunks: list[bytes], named: str) -> None:
    """When a line of a watch response exceeds `max_object_bytes`, the line reader should raise ItemTooLargeError, with
    the object's name if the line contains it.
    """
    response = Response(*chunks)
    with pytest.raises(ItemTooLargeError, match="a line of more than 2000 bytes.*raise max_object_bytes") as caught:
        async for line in each(lines_of(response, 2000)):
            assert line == b"ok"
    assert named in str(caught.value)
    assert ("an object named" in str(caught.value)) == bool(named)


async def test_endless_line_uses_bounded_memory() -> None:
    """When a watch response sends data forever without a newline, the line reader should raise ItemTooLargeError at its
    8 MiB limit, having used less than 20 MiB of memory.
    """
    chunk = b"x" * 65536

    class Endless:
        async def read(self, _: int) -> bytes:
            return bytes(chunk)

    response = Response()
    response.content = Endless()  # type: ignore[assignment]
    tracemalloc.start()
    try:
        with pytest.raises(ItemTooLargeError):
            async for _ in each(lines_of(response, 8 << 20)):
                pass
        assert tracemalloc.get_traced_memory()[1] < 20 << 20
    finally:
        tracemalloc.stop()


async def test_line_exactly_at_the_limit_is_delivered() -> None:
    """When a line of a watch response is exactly `max_object_bytes` long, the line reader should deliver it."""
    assert [len(x) async for x in each(lines_of(Response(b"x" * 1999, b"x\n", b"y" * 2000), 2000))] == [2000]


# ---------------------------------------------------------------------- parts


async def test_timeout_counts_only_time_spent_waiting() -> None:
    """When the caller pauses for 100 s between calls of `Body.read()`, the pause should not count towards the
    response's 10 s timeout. Only the total time spent waiting for the server should count.
    """
    script = faults.Script(b"a", faults.Wait(104), b"b", faults.Wait(4), b"c", faults.Wait(4), b"d")
    server = FakeApiServer([WIDGETS])
    server.faults.add(match("list"), script)
    async with (
        server,
        server.api_client() as api,
        sending.get(api, WIDGETS.path(), {}, what=WHAT, first_byte=30, headers={}) as response,
    ):
        body = Body(response, WHAT, seconds=10, since=asyncio.get_running_loop().time())
        assert await body.read() == b"a"
        await asyncio.sleep(100)
        assert [await body.read(), await body.read()] == [b"b", b"c"]
        with pytest.raises(ApiError, match="no answer within 10 s"):
            await body.read()


# ---------------------------------------------------------------------- a reader that falls behind


@pytest.fixture(scope="module")
def tls(tmp_path_factory: pytest.TempPathFactory) -> ssl.SSLContext:
    return Authority.create(tmp_path_factory.mktemp("body") / "authority").server_context(demand=False)


@cache
def rows(count: int) -> bytes:
    """Lines of 1 kB that shrink to a thirtieth, as pods do."""
    return b"".join(random.Random(number).randbytes(20).hex().encode() + b"x" * 959 + b"\n" for number in range(count))


@asynccontextmanager
async def answer(
    text: bytes, framing: str, encoding: str, tls: ssl.SSLContext | None = None, *, abrupt: bool = False
) -> AsyncIterator[Any]:
    """The response of a server that writes all of a text at once, and closes the connection; `abrupt`: without telling TLS."""
    data = gzip.compress(text, 1) if encoding == "gzip" else text
    head = f"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Encoding: {encoding}\r\n"
    if framing == "length":
        head += f"Content-Length: {len(data)}\r\n"
    elif framing == "chunks":
        head += "Transfer-Encoding: chunked\r\n"
        chunks = [data[at : at + 2048] for at in range(0, len(data), 2048)]
        data = b"".join(b"%x\r\n%b\r\n" % (len(chunk), chunk) for chunk in (*chunks, b""))

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(head.encode() + b"\r\n")
        await asyncio.sleep(0.01)
        writer.write(data)
        if abrupt:
            writer.transport._ssl_protocol._transport.close()
            await reader.read()
        writer.close()

    async with (
        await asyncio.start_server(serve, "127.0.0.1", ssl=tls) as server,
        aiohttp.ClientSession(read_bufsize=2 << 20) as session,  # as both clients have it
        session.get(f"http{'s' * bool(tls)}://127.0.0.1:{server.sockets[0].getsockname()[1]}", ssl=False) as response,
    ):
        yield response
    await asyncio.sleep(0.01)


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("count", [0, 400, 5_000])
@pytest.mark.parametrize("end", ["plain", "TLS", "abrupt"])
@pytest.mark.parametrize("encoding", ["identity", "gzip"])
@pytest.mark.parametrize("framing", ["length", "chunks", "none"])
async def test_slow_reader_gets_every_byte_after_the_connection_closes(
    framing: str, encoding: str, end: str, count: int, tls: ssl.SSLContext
) -> None:
    """When the server closes the connection before a slow consumer has read the response, `Body.read()` should still
    return every byte, with or without TLS, gzip and chunked encoding.
    """
    text, found = rows(count), []
    async with answer(text, framing, encoding, None if end == "plain" else tls, abrupt=end == "abrupt") as response:
        body = Body(response, WHAT, seconds=10, since=asyncio.get_running_loop().time())
        while part := await body.read():
            found.append(part)
            await asyncio.sleep(0.01)
    assert b"".join(found) == text


async def test_read_ahead_is_bounded() -> None:
    """When a large LIST response arrives and the caller is not reading it yet, the HTTP client should buffer only part
    of it in memory.
    """
    async with answer(text := rows(6_000), "chunks", "identity") as response:
        Body(response, WHAT, seconds=10, since=0)
        await asyncio.sleep(1)
        assert 0 < response.content.total_bytes < len(text)


async def test_watch_resumes_after_its_buffer_was_full() -> None:
    """When a watch has stopped reading from its socket because the buffer is full, it should resume once the consumer
    catches up, and deliver every line.
    """
    async with answer(text := rows(6_000), "chunks", "identity") as response:
        lines = lines_of(response)
        await asyncio.sleep(1)
        assert response.content.total_bytes < len(text)
        assert [line async for line in each(lines)] == text.splitlines()
