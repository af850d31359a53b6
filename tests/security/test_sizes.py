"""An endless response is cut off at a known size, whichever part of it is endless."""

import asyncio
import gc
import gzip
import json
import tracemalloc
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from itertools import count
from unittest import mock

import pytest
from kubernetes_asyncio.client import ApiClient, Configuration

from eviction import PodRef, RefusalKind, evict
from informer import (
    AnswerTooLargeError,
    ApiError,
    ApiListerWatcher,
    DegradedListerWatcher,
    ItemTooLargeError,
    ListOptions,
    Quarantine,
    SharedInformer,
    WatchOptions,
    checks,
)
from informer._client.http import single_request
from informer._core.invalid.quarantined import content_of
from informer.testing import End, FakeApiServer, faults, match
from tests.sending import request
from tests.support import PODS

MIB = 1 << 20
ENOUGH = 64 * MIB
"""Bytes after which a client that still reads has no limit."""

OK = b"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\n"


class Endless:
    """A server that sends the beginning and then the same again and again, as long as somebody reads."""

    def __init__(self, begin: bytes, again: bytes) -> None:
        self.begin = begin
        self.again = again * (1 + 65536 // len(again))
        self.sent = 0

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            await reader.readuntil(b"\r\n\r\n")
            writer.write(self.begin)
            while self.sent < ENOUGH:
                writer.write(self.again)
                await writer.drain()
                self.sent += len(self.again)
        except ConnectionError, asyncio.IncompleteReadError:
            pass
        finally:
            writer.close()

    @asynccontextmanager
    async def client(self) -> AsyncIterator[ApiClient]:
        server = await asyncio.start_server(self.serve, "127.0.0.1", 0)
        host, port = server.sockets[0].getsockname()
        async with server, ApiClient(Configuration(host=f"http://{host}:{port}")) as client:
            yield client

    @asynccontextmanager
    async def source(self, **options: int) -> AsyncIterator[ApiListerWatcher]:
        async with self.client() as client:
            yield ApiListerWatcher(client, PODS, **options)


def page(*items: object) -> bytes:
    body = {"kind": "PodList", "apiVersion": "v1", "metadata": {"resourceVersion": "5"}, "items": items}
    return json.dumps(body, separators=(",", ":")).encode()


POD = json.dumps({"metadata": {"name": "a", "namespace": "b", "uid": "c", "resourceVersion": "1"}}).encode()

LISTS = {
    "white space": (OK + b"\r\n", b" "),
    "zeros": (OK + b"\r\n", b"\x00"),
    "a list without items": (OK + b'\r\n{"kind":"PodList","apiVersion":"v1","metadata":{', b'"x":"y",'),
    "items": (OK + b"\r\n" + page()[:-2], POD + b","),
    "one item": (OK + b"\r\n" + page()[:-2] + b'{"metadata":{"name":"', b"x"),
    "brackets": (OK + b"\r\n", b"["),
    "an error": (b"HTTP/1.1 500 Sorry\r\n\r\n", b"sorry "),
    "an error as a Status": (b'HTTP/1.1 403 Forbidden\r\n\r\n{"kind":"Status","message":"', b"sorry "),
    "a header": (OK + b"X-Long: ", b"x"),
    "headers": (OK, b"X-Many: yes\r\n"),
    "a status line": (b"HTTP/1.1 200 ", b"OK"),
}


@pytest.mark.quick_cases(2)
@pytest.mark.parametrize("answer", LISTS)
async def test_endless_list_response_is_cut_off(answer: str):
    """When the headers or the body of a LIST response never end, the client should raise ApiError after reading a
    bounded number of bytes.
    """
    endless = Endless(*LISTS[answer])
    with mock.patch("informer._client.http.body.PAGE_BYTES", 4 * MIB):
        async with endless.source() as source:
            with pytest.raises(ApiError) as refused:
                await source.list(ListOptions())
    assert endless.sent < 16 * MIB
    assert len(str(refused.value)) < 1200


@pytest.mark.parametrize(
    ("begin", "again"),
    [(OK + b'\r\n{"type":"ADDED","object":{"metadata":{"name":"big"},"x":"', b"x"), (OK + b"\r\n", b"x")],
    ids=["an object", "no event"],
)
async def test_endless_watch_line_is_cut_off(begin: bytes, again: bytes):
    """When a line in a watch stream never ends, the watch should fail after reading about `max_object_bytes`."""
    endless = Endless(begin, again)
    async with endless.source(max_object_bytes=MIB) as source:
        with pytest.raises(ItemTooLargeError):
            async with source.watch(WatchOptions(resource_version="1")) as events:
                async for _ in events:
                    pass
    assert endless.sent < 16 * MIB


async def test_errors_do_not_retain_response_bodies():
    """When LIST requests fail on oversized, truncated or malformed responses, the resulting ApiErrors should not keep
    the response bodies in memory.
    """
    body = page(*({"metadata": {"name": "p", "namespace": "b"}, "spec": {"x": "y" * 10_000}} for _ in range(300)))
    answers = {
        "too large": faults.Answer(200, body),
        "cut": faults.Cut(after_bytes=len(body) // 2, then=End.RESET),
        "no list": faults.Answer(200, body.replace(b'"items"', b'"other"').replace(b"PodList", b"Pod")),
        "no JSON": faults.Answer(200, body[:-3]),
    }
    async with FakeApiServer([PODS]) as server, server.api_client() as client:
        server.create(PODS, {"metadata": {"name": "large"}, "spec": {"x": "y" * len(body)}})  # which is cut
        source = ApiListerWatcher(client, PODS)
        for name, answer in answers.items():
            server.faults.add(match("list"), answer, times=6)
            errors: list[ApiError] = []
            with mock.patch(
                "informer._client.http.body.PAGE_BYTES", len(body) // 2 if name == "too large" else len(body)
            ):
                for attempt in range(6):
                    try:
                        await source.list(ListOptions())
                    except ApiError as error:
                        errors.append(error)
                    if attempt == 0:
                        gc.collect()
                        tracemalloc.start()
            await asyncio.sleep(0.01)  # the last connection closes
            client.last_response = None  # the client keeps it, with as much as happened to be unread
            gc.collect()
            grown = tracemalloc.get_traced_memory()[0]
            tracemalloc.stop()
            assert len(errors) == 6, name
            assert isinstance(errors[0], AnswerTooLargeError) is (name == "too large")
            assert grown < len(body) / 10, name


async def test_list_at_the_size_limit_is_accepted():
    """When a LIST response has exactly the maximum size, `PAGE_BYTES`, it should be accepted. One byte more should
    raise ApiError.
    """
    body = page(*({"metadata": {"name": f"p{n}", "namespace": "b", "resourceVersion": "1"}} for n in range(100)))
    async with FakeApiServer([PODS]) as server, server.api_client() as client:
        server.faults.add(match("list"), faults.Answer(200, body), times=2)
        source = ApiListerWatcher(client, PODS)
        with mock.patch("informer._client.http.body.PAGE_BYTES", len(body)):
            assert len((await source.list(ListOptions())).items) == 100
        with (
            mock.patch("informer._client.http.body.PAGE_BYTES", len(body) - 1),
            pytest.raises(ApiError, match=f"larger than {len(body) - 1} bytes"),
        ):
            await source.list(ListOptions())


async def test_the_quarantine_is_bounded():
    """When many large objects fail validation, the `Quarantine` that records them should keep at most `max_bytes` of
    their JSON.
    """
    numbers: Iterator[int] = count()

    def large(version: str) -> bytes:
        n = next(numbers)
        meta = {"name": f"p{n % 50}", "namespace": "default", "uid": f"u{n}", "resourceVersion": version}
        return json.dumps({"metadata": meta, "spec": {"timeout": "1", "x": "y" * 20_000}}).encode()

    quarantine = Quarantine(max_bytes=200_000)
    async with FakeApiServer([PODS]) as server, server.api_client() as client:
        source = DegradedListerWatcher(
            ApiListerWatcher(client, PODS), checks=[checks.duration("spec.timeout")], quarantine=quarantine
        )
        async with SharedInformer(source) as informer:
            await informer.wait_for_sync(timeout=10)
            for n in range(300):
                server.put_raw(PODS, f"p{n % 50}", large)
                if n % 20 == 0:
                    await asyncio.sleep(0.1)
            await asyncio.sleep(1)
            await informer.relist()
            assert len(quarantine) == len(informer.lister.withheld()) == 50
            held = [*quarantine.values(), *informer.lister.withheld()]
            kept = {id(content_of(entry)): len(content_of(entry).raw or b"") for entry in held}
            assert 100_000 < sum(kept.values()) <= 200_000


async def test_endless_list_item_is_cut_off_at_max_object_bytes():
    """When a list item opens brackets without an end, the list should fail at `max_object_bytes`, and name the object."""
    endless = Endless(OK + b"\r\n" + page()[:-2] + b'{"metadata":{"name":"big"},"spec":', b"[")
    async with endless.source(max_object_bytes=MIB) as source:
        with pytest.raises(ItemTooLargeError, match=r"an item of more than 1048576 bytes \(an object named 'big'\)"):
            await source.list(ListOptions())
    assert endless.sent < 16 * MIB


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("method", ["GET", "PATCH"])
@pytest.mark.parametrize("status", [200, 409])
async def test_endless_response_to_a_single_request_is_cut_off(method: str, status: int):
    """When the response to a get or a write never ends, the request should fail at the limit. An error response should
    keep its status.
    """
    endless = Endless(b"HTTP/1.1 %d Hello\r\n\r\n" % status, b"x")
    with mock.patch.object(single_request, "RESPONSE_BYTES", MIB):
        async with endless.client() as api:
            with pytest.raises(ApiError) as refused:
                await request(api, method, "/api/v1", timeout=30)
    assert endless.sent < 16 * MIB
    assert isinstance(refused.value, AnswerTooLargeError) if status == 200 else refused.value.status == status


@pytest.mark.parametrize("packed", [False, True])
async def test_single_response_may_have_exactly_the_limit(packed: bool):
    """When a response has exactly the maximum size after decompression, it should be accepted, but not one byte more."""
    body, headers = b"x" * 5000, {"Content-Encoding": "gzip"} if packed else {}
    async with FakeApiServer() as server, server.api_client() as api:
        server.faults.add(
            match(), faults.Answer(200, gzip.compress(body) if packed else body, headers=headers), times=2
        )
        with mock.patch.object(single_request, "RESPONSE_BYTES", 5000):
            assert await request(api, "GET", "/api/v1", timeout=30) == body
        with mock.patch.object(single_request, "RESPONSE_BYTES", 4999), pytest.raises(AnswerTooLargeError):
            await request(api, "GET", "/api/v1", timeout=30)


async def test_endless_response_to_an_eviction_is_transient():
    """When the responses to discovery and to an eviction never end, `evict` should report a transient failure."""
    endless = Endless(OK + b"\r\n", b"x")
    with mock.patch.object(single_request, "RESPONSE_BYTES", MIB):
        async with endless.client() as api:
            result = await evict(api, PodRef(name="a", namespace="b", uid="c"))
    assert endless.sent < 32 * MIB
    assert result.refusal.kind is RefusalKind.TRANSIENT
    assert f"larger than {MIB} bytes" in result.refusal.message
