"""Redirects are not followed: the target receives no request, and its data never reaches the cache."""

import asyncio
import ssl
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
from aiohttp import ClientSession, web
from attrs import Factory, define

from eviction import Outcome, PodRef, RefusalKind, evict
from informer import ApiError, ApiListerWatcher, ListOptions, SharedInformer, WatchOptions
from informer._client.connection import open_sender
from informer._client.connection.borrowed import Borrowed
from informer.testing import FakeApiServer, faults, match
from tests.clients import CLIENTS, SENDERS, official_client, open_client
from tests.kubeconfigs import write
from tests.security.tls import Authority, tls_front
from tests.sending import send
from tests.support import PODS

TOKEN, API_KEY, COOKIE, PROXY_AUTH = "tok3n-of-the-client", "k3y-in-a-header", "session=c00kie", "Basic cHJveHk6cHc="
EMPTY = b'{"kind":"PodList","apiVersion":"v1","metadata":{"resourceVersion":"7"},"items":[]}'
HEADERS = {"X-Api-Key": API_KEY, "Cookie": COOKIE, "Proxy-Authorization": PROXY_AUTH}
CODES = [301, 302, 303, 307, 308]


@define
class Stranger:
    """A server that answers everybody, and writes down who came with what.

    Attributes:
        connections: for each, the subject of the client's certificate.
        requests: for each, all that was in it, as one text.
    """

    url: str = ""
    connections: list[Any] = Factory(list)
    requests: list[str] = Factory(list)

    async def answer(self, request: web.BaseRequest) -> web.Response:
        self.requests.append(f"{request.method} {request.raw_path} {dict(request.headers)} {await request.text()}")
        return web.Response(body=EMPTY, content_type="application/json")

    @property
    def untouched(self) -> bool:
        return not self.connections and not self.requests


class _Listening(web.Server):
    def __init__(self, stranger: Stranger) -> None:
        super().__init__(stranger.answer)
        self.stranger = stranger

    def connection_made(self, handler: Any, transport: asyncio.Transport) -> None:
        super().connection_made(handler, transport)
        self.stranger.connections.append((transport.get_extra_info("peercert") or {}).get("subject"))


@asynccontextmanager
async def listening(context: ssl.SSLContext | None = None) -> AsyncIterator[Stranger]:
    """A stranger under another name than the API server's, which is 127.0.0.1."""
    stranger = Stranger()
    serving = _Listening(stranger)
    listener = await asyncio.get_running_loop().create_server(serving, "127.0.0.1", 0, ssl=context)
    stranger.url = f"{'https' if context else 'http'}://localhost:{listener.sockets[0].getsockname()[1]}"
    try:
        yield stranger
    finally:
        listener.close()
        await serving.shutdown(0)


@pytest.fixture
async def theirs() -> AsyncIterator[Stranger]:
    async with listening() as stranger:
        yield stranger


@pytest.fixture
async def ours() -> AsyncIterator[FakeApiServer]:
    async with FakeApiServer([PODS]) as server:
        yield server


@asynccontextmanager
async def loaded(client: str, url: str, **settings: Any) -> AsyncIterator[Any]:
    """A client with a secret in each place where a user can put one."""
    if client == "sender":
        user = {"token": TOKEN, "client-certificate": settings.get("cert_file"), "client-key": settings.get("key_file")}
        cluster = {"server": url, "certificate-authority": settings.get("ssl_ca_cert")}
        with tempfile.TemporaryDirectory() as directory:
            async with open_sender(write(Path(directory, "config"), cluster, me=user)) as api:
                api._headers = HEADERS
                yield api
        return
    if client == "borrowed":
        official = official_client(url, token=TOKEN, **settings)
        official.default_headers |= HEADERS
        async with Borrowed(official) as api:
            yield api
        return
    async with open_client(client, url, token=TOKEN, **settings) as api:
        for name, value in HEADERS.items():
            api.set_default_header(name, value)
        yield api


def redirect(code: int, to: str) -> faults.Answer:
    return faults.Answer(code, "moved", headers={"Location": to})


async def ask_list(api: Any) -> None:
    await ApiListerWatcher(api, PODS).list(ListOptions())


async def ask_watch(api: Any) -> None:
    async with ApiListerWatcher(api, PODS).watch(WatchOptions(resource_version="1")) as events:
        async for _ in events:
            pass


ASK: dict[str, Callable[[Any], Awaitable[None]]] = {"list": ask_list, "watch": ask_watch}


@pytest.mark.quick_cases(4)
@pytest.mark.parametrize("client", [*CLIENTS, *SENDERS])
@pytest.mark.parametrize("code", CODES)
@pytest.mark.parametrize("verb", ASK)
async def test_redirect_to_another_host_is_not_followed(
    client: str, code: int, verb: str, ours: FakeApiServer, theirs: Stranger
):
    """When a request is redirected to another host, it should fail with an error that names the host, and nothing
    should be sent to that host.
    """
    ours.faults.add(match(verb), redirect(code, f"{theirs.url}/login?state=s3cret"))
    async with loaded(client, ours.url) as api:
        with pytest.raises(ApiError) as refused:
            await ASK[verb](api)
    assert (refused.value.status, refused.value.reason) == (code, "Redirected")
    assert f"redirected to {theirs.url}; an API server never redirects" in str(refused.value)
    assert "`server` of the kubeconfig" in str(refused.value)
    assert theirs.untouched
    (asked,) = ours.requests
    assert asked.headers["x-api-key"] == API_KEY, "at home it was sent"


@pytest.mark.quick_cases(4)
@pytest.mark.parametrize("client", [*CLIENTS, *SENDERS])
@pytest.mark.parametrize("code", CODES)
async def test_redirected_eviction_fails(client: str, code: int, ours: FakeApiServer, theirs: Stranger):
    """When the response to an eviction request is an HTTP redirect, `evict` should report a failure without following
    the redirect. Otherwise a login page's 200 could be mistaken for a successful eviction.
    """
    ours.faults.add(match("create"), redirect(code, f"{theirs.url}/login"))
    async with loaded(client, ours.url) as api:
        result = await evict(api, PodRef(name="a", namespace="default", uid="u"))
    assert result.outcome is Outcome.REFUSED
    assert result.refusal is not None
    assert (result.refusal.kind, result.refusal.status) == (RefusalKind.INVALID, code)
    assert f"redirected to {theirs.url}; an API server never redirects" in result.refusal.message
    assert theirs.untouched
    assert [one.verb for one in ours.requests].count("create") == 1


@pytest.mark.parametrize("client", [*CLIENTS, *SENDERS])
async def test_redirected_eviction_discovery_is_not_followed(client: str, ours: FakeApiServer, theirs: Stranger):
    """When the API discovery request that `evict` sends is redirected to another host, that host should get no request."""
    ours.faults.add(match(), redirect(302, theirs.url))
    ours.faults.add(match("create"), faults.status_answer(429, "TooManyRequests", "later"))
    async with loaded(client, ours.url) as api:
        await evict(api, PodRef(name="a", namespace="default", uid="u"))
    assert len(ours.requests) == 2
    assert theirs.untouched


@pytest.mark.quick_cases(4)
@pytest.mark.parametrize("client", [*CLIENTS, *SENDERS])
@pytest.mark.parametrize("method", ["POST", "PATCH"])
async def test_redirected_write_is_not_followed(client: str, method: str, ours: FakeApiServer, theirs: Stranger):
    """When the API server redirects a POST or PATCH, the library should raise an error and send nothing to the
    redirect's destination.
    """
    ours.faults.add(match(), redirect(307, theirs.url))
    async with loaded(client, ours.url) as api:
        with pytest.raises(Exception, match="redirected to"):
            await send(api, method, PODS.path("x"), query={}, headers={}, timeout=9, body={"note": "n"})
    assert theirs.untouched


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> Authority:
    return Authority.create(tmp_path_factory.mktemp("redirects") / "authority")


@asynccontextmanager
async def certified(client: str, ours: FakeApiServer, authority: Authority) -> AsyncIterator[tuple[Any, Any, Any]]:
    """Another server, what stands before our own with TLS, and a client that has a certificate."""
    issued = authority.issue("user")
    async with (
        listening(authority.server_context(demand=False)) as theirs,
        tls_front(ours.url, authority.server_context()) as front,
        loaded(
            client,
            front.url,
            ssl_ca_cert=str(authority.root.cert),
            cert_file=str(issued.cert),
            key_file=str(issued.key),
        ) as api,
    ):
        yield theirs, front, api


@pytest.mark.long
@pytest.mark.parametrize("client", [*CLIENTS, *SENDERS])
@pytest.mark.parametrize("verb", [*ASK, "evict"])
async def test_client_certificate_is_not_presented_to_the_target(
    client: str, verb: str, ours: FakeApiServer, authority: Authority
):
    """When a request is redirected to another host, the TLS client certificate should not be presented to that host."""
    async with certified(client, ours, authority) as (theirs, front, api):
        ours.faults.add(match("create" if verb == "evict" else verb), redirect(307, theirs.url))
        if verb == "evict":
            result = await evict(api, PodRef(name="a", namespace="default", uid="u"))
            assert "redirected to" in str(result.refusal)
        else:
            with pytest.raises(ApiError, match=f"redirected to {theirs.url}"):
                await ASK[verb](api)
    assert set(front.peers) == {"user"}
    assert theirs.untouched


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("client", CLIENTS)
async def test_plain_client_leaks_credentials_when_it_follows_a_redirect(
    client: str, ours: FakeApiServer, authority: Authority
):
    """When a direct `ApiClient.call_api` request follows a redirect, the destination server should record the client's
    certificate and API key. This proves that the other tests in this file can detect a leak.
    """
    async with certified(client, ours, authority) as (theirs, _, api):
        await ask_list(api)  # from here on the session asks before it follows
        ours.faults.add(match("list"), redirect(307, theirs.url))
        path: tuple[str, str] = (PODS.path(), "GET")
        if client == "kubernetes_asyncio":
            response = await api.call_api(*path, auth_settings=["BearerToken"], _preload_content=False)
        else:
            response = (await api.call_api(*await api.param_serialize(*reversed(path)))).response
        assert (response.status, len(response.history)) == (200, 1)
        response.release()
    assert theirs.connections == [((("commonName", "user"),),)]
    assert API_KEY in theirs.requests[0]


@pytest.mark.parametrize("client", CLIENTS)
@pytest.mark.parametrize(
    "settings",
    [{"retries": 2}, {"retries": 2, "client_go_retries": True}, {"client_session_kwargs": {"trace_configs": []}}],
)
async def test_client_retries_and_traces_do_not_enable_redirects(
    client: str, settings: Any, ours: FakeApiServer, theirs: Stranger
):
    """When the user's API client is configured with retries or aiohttp `trace_configs`, a redirected LIST should still
    fail without following the redirect.
    """
    ours.faults.add(match("list"), redirect(302, theirs.url), times=None)
    async with loaded(client, ours.url, **settings) as api:
        with pytest.raises(ApiError, match="302 Redirected"):
            await ask_list(api)
    assert theirs.untouched


@pytest.mark.parametrize("client", CLIENTS)
async def test_new_session_also_rejects_redirects(client: str, ours: FakeApiServer, theirs: Stranger):
    """When a program replaces its API client's aiohttp session, the library should disable HTTP redirects on the new
    session, so that a redirected LIST raises ApiError.
    """
    async with loaded(client, ours.url) as api:
        for _ in range(3):
            await ask_list(api)
            await evict(api, PodRef(name="a", namespace="default", uid="u"))
        assert len(api.rest_client.pool_manager.trace_configs) == 1
        old, api.rest_client = api.rest_client, type(api.rest_client)(api.configuration)
        await old.close()
        ours.faults.add(match("list"), redirect(302, theirs.url))
        with pytest.raises(ApiError, match="302 Redirected"):
            await ask_list(api)
    assert theirs.untouched


class Passing:
    """A user's own object around a client, which has nothing but `call_api`."""

    def __init__(self, inner: Any) -> None:
        self._inner = inner

    async def call_api(self, *args: Any, **kwargs: Any) -> Any:
        return await self._inner.call_api(*args, **kwargs)


class PassingMore(Passing):
    @property
    def rest_client(self) -> Any:
        return self._inner.rest_client


async def test_wrapped_client_rejects_a_redirected_response(ours: FakeApiServer, theirs: Stranger):
    """When a LIST or eviction is sent through a user's own wrapper around `ApiClient` and gets an HTTP redirect, the
    library should report a failure, even if the wrapped client followed the redirect.
    """
    ours.faults.add(match(), redirect(302, theirs.url), times=None)
    pod = PodRef(name="a", namespace="default", uid="u")
    async with loaded("kubernetes_asyncio", ours.url) as api:
        with pytest.raises(ApiError, match=f"302 Redirected: list pods.v1: redirected to {theirs.url}"):
            await ask_list(PassingMore(api))
        assert (await evict(PassingMore(api), pod)).outcome is Outcome.REFUSED
        assert theirs.untouched
    async with loaded("kubernetes_asyncio", ours.url) as api:
        with pytest.raises(ApiError, match=f"302 Redirected: list pods.v1: redirected to {theirs.url}"):
            await ask_list(Passing(api))
        assert (await evict(Passing(api), pod)).outcome is Outcome.REFUSED
        assert not theirs.untouched


@pytest.mark.parametrize(
    ("location", "shown"),
    [
        ("/login?token=s3cret", "http://127.0.0.1:"),
        ("//evil.test/s3cret", "http://evil.test;"),
        ("https://user:s3cret@evil.test:8443/x", "https://evil.test:8443;"),
        ("http://[s3cret", "an address that cannot be read"),
        ("ftp://evil.test/s3cret", "ftp://evil.test;"),
        ("", "http://127.0.0.1:"),
    ],
)
async def test_redirect_error_names_only_the_origin(location: str, shown: str, ours: FakeApiServer):
    """When a request is redirected, even to the same host, the error should show only the target's scheme, host and
    port, because the rest of the URL may contain a secret.
    """
    ours.create(PODS, {"metadata": {"name": "a"}})
    ours.faults.add(match("list"), redirect(302, location))
    async with loaded("kubernetes_asyncio", ours.url) as api:
        with pytest.raises(ApiError) as refused:
            await ask_list(api)
    assert f"302 Redirected: list pods.v1: redirected to {shown}" in str(refused.value)
    assert "s3cret" not in repr((refused.value, refused.value.__cause__))
    assert TOKEN not in repr(refused.value)
    assert refused.value.__suppress_context__
    assert len(ours.requests) == 1


async def test_no_connection_is_left_behind(ours: FakeApiServer):
    """When the API server responds to a LIST with a redirect that has a large body, the library should raise ApiError
    and close the connection.
    """
    page = faults.Answer(302, b"x" * 10_000_000, headers={"Location": "/login"})
    ours.faults.add(match("list"), page, times=3)
    async with loaded("kubernetes_asyncio", ours.url) as api:
        for _ in range(3):
            with pytest.raises(ApiError):
                await ask_list(api)
        await ours.wait_until(lambda: ours.open_connections == 0)


async def test_callers_own_requests_still_follow_redirects(ours: FakeApiServer):
    """When an application sends its own request through the aiohttp session that it shares with the library, that
    request should still follow redirects.
    """
    ours.create(PODS, {"metadata": {"name": "a"}})
    async with loaded("kubernetes_asyncio", ours.url) as api:
        await ask_list(api)
        await evict(api, PodRef(name="a", namespace="default", uid="u"))
        session: ClientSession = api.rest_client.pool_manager
        ours.faults.add(match("list"), redirect(302, PODS.path("default")))
        async with session.get(ours.url + PODS.path()) as response:
            assert (response.status, len(response.history)) == (200, 1)


async def test_informer_does_not_follow_redirects_to_another_server(ours: FakeApiServer):
    """When the API server temporarily redirects all requests to another server, the informer should send nothing there,
    and afterwards cache only the objects of its own server.
    """
    async with FakeApiServer([PODS]) as theirs, ours.api_client(token=TOKEN) as client:
        theirs.create(PODS, {"metadata": {"name": "theirs", "namespace": "default"}})
        ours.create(PODS, {"metadata": {"name": "ours", "namespace": "default"}})
        rule = ours.faults.add(match(), redirect(307, theirs.url + PODS.path()), times=None)
        async with SharedInformer(ApiListerWatcher(client, PODS)) as informer:
            await asyncio.sleep(60)
            assert informer.health.state == "failing"
            assert not informer.health.synced
            ours.faults.remove(rule)
            await informer.wait_for_sync(timeout=120)
            assert [pod.name for pod in informer.lister.list()] == ["ours"]
        assert not theirs.requests
