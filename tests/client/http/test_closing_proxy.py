"""A proxy that closes its TLS connection after each response, and a reader that is slower than the network."""

import asyncio
import gzip
import socket
import ssl
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import cache
from pathlib import Path
from typing import Any

import pytest

from informer import ApiError, ApiListerWatcher, ListOptions, connect
from informer._client.http.body import Body
from tests.clients import open_client
from tests.hosts import closing_sockets
from tests.kubeconfigs import isolate, write
from tests.security.tls import Authority
from tests.support import WIDGETS

pytestmark = pytest.mark.every_host
ITEMS_PER_MB = 10


@pytest.fixture(scope="module")
def tls(tmp_path_factory: pytest.TempPathFactory) -> ssl.SSLContext:
    return Authority.create(tmp_path_factory.mktemp("proxy") / "authority").server_context(demand=False)


@pytest.fixture(autouse=True)
def _slow_reader(monkeypatch: pytest.MonkeyPatch) -> None:
    read = Body.read

    async def slow(body: Body) -> bytes:
        first, part = not body.size, await read(body)
        await asyncio.sleep(0.05 if first else 0.002)
        return part

    monkeypatch.setattr(Body, "read", slow)


@cache
def answer(megabytes: int, *, compressed: bool, announced: bool) -> bytes:
    item = b'{"metadata":{"name":"w%d","namespace":"a","resourceVersion":"7"},"spec":"' + b"x" * 100_000 + b'"}'
    body = b'{"items":[%b]}' % b",".join(item % number for number in range(megabytes * ITEMS_PER_MB))
    body = gzip.compress(body, 1) if compressed else body
    head = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n"
    head += b"Connection: close\r\n" * announced + b"Content-Encoding: gzip\r\n" * compressed
    chunks = [body[at : at + 32_768] for at in range(0, len(body), 32_768)]
    return head + b"\r\n" + b"".join(b"%x\r\n%b\r\n" % (len(chunk), chunk) for chunk in (*chunks, b""))


@contextmanager
def proxy(
    tls: ssl.SSLContext, megabytes: int, *, compresses: bool, announced: bool, meet: Callable[[], object] = lambda: None
) -> Iterator[str]:
    """In a thread, so that it writes and closes while the loop is busy. It calls `meet` before and after each close."""

    def serve() -> None:
        with suppress(OSError):
            while True:
                with tls.wrap_socket(listener.accept()[0], server_side=True) as connection, suppress(OSError):
                    compressed = b"gzip" in connection.recv(65_536) and compresses
                    connection.sendall(answer(megabytes, compressed=compressed, announced=announced))
                    meet()
                    connection.setblocking(False)
                    connection.unwrap()
                meet()

    with socket.create_server(("127.0.0.1", 0)) as listener:
        thread = threading.Thread(target=serve)
        thread.start()
        try:
            yield f"https://127.0.0.1:{listener.getsockname()[1]}"
        finally:
            with suppress(OSError):
                listener.shutdown(socket.SHUT_RDWR)
    thread.join()


async def count(source: ApiListerWatcher) -> int:
    return len((await source.list(ListOptions())).items)


def own_client(url: str) -> Any:
    return open_client("kubernetes_asyncio", url, verify_ssl=False)


@pytest.mark.long
@pytest.mark.parametrize("compresses", [False, True])
@pytest.mark.parametrize(
    ("client", "megabytes", "announced"),
    [
        ("own", 4, True),
        ("connect", 10, False),
        ("own", 10, False),
        ("own", 20, True),
    ],
)
async def test_every_page_arrives(
    tls: ssl.SSLContext,
    client: str,
    megabytes: int,
    announced: bool,
    compresses: bool,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """When a proxy closes the connection right after sending a LIST response of several megabytes, ApiListerWatcher
    should still return every item.
    """
    isolate(monkeypatch, tmp_path)
    with proxy(tls, megabytes, compresses=compresses, announced=announced) as url:
        kubeconfig = write(tmp_path / "config", {"server": url, "insecure-skip-tls-verify": True})
        async with closing_sockets(), connect(kubeconfig) if client == "connect" else own_client(url) as api:
            assert await count(ApiListerWatcher(api, WIDGETS)) == megabytes * ITEMS_PER_MB


@pytest.mark.long
async def test_large_list_succeeds_on_retry_behind_a_proxy_that_disconnects(
    tls: ssl.SSLContext, monkeypatch: pytest.MonkeyPatch
) -> None:
    """When a large LIST fails because a proxy disconnects before the client has read everything sent, a retry should
    succeed. After such a failure, the client buffers the whole response as it arrives.
    """
    read, barrier = Body.read, threading.Barrier(2, timeout=60)

    # The source learns from a broken page. If the proxy closed too late, the first page would not break, and the second
    # attempt would be unprepared. So each connection ends between the headers and the first read of the body.
    async def read_after_close(body: Body) -> bytes:
        if not body.size:
            barrier.wait()
            barrier.wait()
        return await read(body)

    monkeypatch.setattr(Body, "read", read_after_close)
    with proxy(tls, 20, compresses=True, announced=False, meet=barrier.wait) as url:
        async with closing_sockets(), own_client(url) as api:
            source = ApiListerWatcher(api, WIDGETS)
            with pytest.raises(ApiError, match="the connection broke"):
                await count(source)
            assert await count(source) == 20 * ITEMS_PER_MB
