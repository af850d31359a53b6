"""A response that aiohttp cannot parse is a connection error, and no error quotes it."""

import asyncio
import re
from contextlib import asynccontextmanager, closing, suppress

import pytest
import sentry_sdk

from eviction import EvictionThrottle, PodRef, RefusalKind, evict_node
from informer import ApiError, ApiListerWatcher, InformerFactory, ListOptions
from informer._client.http.server_warnings import MAX_HEADERS
from informer.resources import CONFIG_MAPS
from tests.client.http.test_disconnects import READERS
from tests.clients import CLIENTS, open_client
from tests.security.trackers.sentry import tracking
from tests.sending import request

pytestmark = pytest.mark.usefixtures("_any_parser")
VALUE = "hunter2"
SECRET = b'{"data":{"password":"%b"}}\n' % VALUE.encode()
CHUNKED = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"
# The parts of each response, which arrive one second apart.
DAMAGED = {
    "no status line": [SECRET + b"\r\n\r\n"],
    "header without a line end": [b"HTTP/1.1 200 OK\r\nAudit-Id: 1" + SECRET.replace(b"\n", b"\r\n")],
    "header that is too long": [b"HTTP/1.1 200 OK\r\nAudit-Id: 1" + SECRET.rstrip() * 1000 + b"\r\n\r\n"],
    "chunk with the headers": [CHUNKED + SECRET + b"\r\n"],
    "chunk after a valid one": [CHUNKED, b"1\r\n \r\n" + SECRET + b"\r\n"],
    "trailer with the headers": [CHUNKED + b"0\r\n" + VALUE.encode() + b"\r\n\r\n"],
    "trailer without a colon": [CHUNKED, b"0\r\n" + VALUE.encode() + b"\r\n\r\n"],
    "trailer that is too long": [CHUNKED, b"0\r\nAudit-Id: 1" + SECRET.rstrip() * 1000 + b"\r\n\r\n"],
    "too many trailers": [CHUNKED, b"0\r\n" + b"Audit-Id: %b\r\n" % VALUE.encode() * (MAX_HEADERS + 1) + b"\r\n"],
}


@asynccontextmanager
async def client_of(responses, package="kubernetes_asyncio"):
    """Yield a client whose server sends these responses on each connection, one for each request, and then closes it."""

    async def serve(reader, writer):
        with closing(writer), suppress(asyncio.IncompleteReadError, ConnectionError):
            for parts in responses:
                await reader.readuntil(b"\r\n\r\n")
                for part in parts:
                    writer.write(part)
                    await asyncio.sleep(1)

    async with await asyncio.start_server(serve, "127.0.0.1") as server:
        async with open_client(package, f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}") as api:
            yield api
        await asyncio.sleep(5)


def leaks(error):
    """Return where Sentry shows the Secret, and the errors that quote it on the chain that Rollbar follows."""
    with tracking(tasks=False) as tracker:
        sentry_sdk.capture_exception(error)
    assert tracker.exceptions
    found = tracker.leaks(VALUE)
    while error is not None:
        if VALUE in f"{error} {error!r}":
            found.append(type(error).__name__)
        error = error.__cause__ or error.__context__
    return found


@pytest.mark.quick_cases(2)
@pytest.mark.parametrize("package", CLIENTS)
@pytest.mark.parametrize("reader", ["list", "watch", "write"])
@pytest.mark.parametrize("damage", DAMAGED)
async def test_malformed_response_is_not_quoted_for_any_resource(damage, reader, package):
    """When aiohttp cannot parse the response for a resource that is not sensitive, the request should raise a
    connection error, in which no error tracker finds the response.
    """
    async with client_of([DAMAGED[damage]], package) as api:
        with pytest.raises(ApiError) as caught:
            await READERS[reader](api)
    assert (caught.value.reason, caught.value.status) == ("ConnectionError", 0)
    assert leaks(caught.value) == []


async def test_rest_of_a_secret_is_not_logged_for_the_next_request(caplog):
    """When a Secret's Content-Length is too short, and the rest arrives during a list of ConfigMaps on the same
    connection, the informer's warning should name the parser's error instead of quoting the Secret.
    """
    start = b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n" + SECRET[:5]
    async with client_of([[start], [SECRET[5:] + b"\r\n\r\n"]]) as api:
        assert await request(api, "GET", "/api/v1/namespaces/a/secrets/b", timeout=30, sensitive=True) == SECRET[:5]
        async with InformerFactory(api) as factory:
            factory.informer(CONFIG_MAPS)
            await asyncio.sleep(60)
    assert VALUE not in caplog.text
    assert re.search(r"configmaps.*: malformed HTTP \(not shown\): Bad\w+", caplog.text)


async def test_error_names_the_type_of_the_parsers_error():
    """When a header is too long for aiohttp, the error should name `LineTooLong`, and not the class that wraps it."""
    async with client_of([DAMAGED["header that is too long"]]) as api:
        with pytest.raises(ApiError, match=r"malformed HTTP \(not shown\): LineTooLong$"):
            await ApiListerWatcher(api, CONFIG_MAPS).list(ListOptions())


@pytest.mark.parametrize("status", [407, 502])
async def test_proxys_own_status_is_still_shown(status):
    """When a proxy rejects a tunnel with a valid response, the error should show that response's status and reason."""
    async with client_of([[b"HTTP/1.1 %d No tunnel\r\nContent-Length: 0\r\n\r\n" % status]]) as direct:
        proxy = direct.configuration.host
        async with open_client("kubernetes_asyncio", "https://127.0.0.1:1", proxy=proxy) as api:
            with pytest.raises(ApiError, match=f"ClientHttpProxyError: {status}, message='No tunnel'"):
                await ApiListerWatcher(api, CONFIG_MAPS).list(ListOptions())


@pytest.mark.quick_cases(3)
@pytest.mark.parametrize("package", CLIENTS)
@pytest.mark.parametrize("damage", DAMAGED)
async def test_malformed_response_to_an_eviction_is_a_transient_refusal(damage, package):
    """When aiohttp cannot parse the response to an eviction, `evict_node` should report a transient refusal that does
    not quote the response, and retry after a second.
    """
    pod = PodRef(namespace="shop", name="web", uid="1")
    async with client_of([DAMAGED[damage]], package) as api:
        result = await evict_node(api, "node", [pod], throttle=EvictionThrottle(clock=lambda: 0.0))
    refusal = result.blocked[pod]
    assert (refusal.kind, refusal.status, result.requeue.delay) == (RefusalKind.TRANSIENT, None, 1)
    assert VALUE not in refusal.message


async def test_incomplete_response_to_an_eviction_keeps_aiohttps_message():
    """When the response to an eviction is merely cut off, the refusal should keep aiohttp's text, which quotes nothing."""
    pod = PodRef(namespace="shop", name="web", uid="1")
    async with client_of([[CHUNKED + b"1\r\n{\r\n"]]) as api:
        result = await evict_node(api, "node", [pod], throttle=EvictionThrottle())
    assert result.blocked[pod].message.startswith("ClientPayloadError: Response payload is not completed")
