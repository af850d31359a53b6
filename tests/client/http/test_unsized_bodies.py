"""A body that has neither a length nor chunks ends with its TLS connection, as with nginx's `chunked_transfer_encoding off`."""

import asyncio
import json
from contextlib import asynccontextmanager, closing

import pytest

from informer import ApiListerWatcher, ListOptions, connect
from tests.kubeconfigs import isolate, write
from tests.oidc import Provider, jwt
from tests.security.tls import Authority
from tests.sending import request
from tests.support import WIDGETS

pytestmark = pytest.mark.usefixtures("_any_parser")
HEAD = b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n"
LIST = b'{"metadata":{"resourceVersion":"7"},"items":[{"metadata":{"name":"a","resourceVersion":"7"}}]}'


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    return Authority.create(tmp_path_factory.mktemp("unsized") / "authority")


@pytest.fixture(scope="module")
def tls(authority):
    return authority.server_context(demand=False)


@pytest.fixture
def kubeconfig(authority, monkeypatch, tmp_path):
    """A function that writes a kubeconfig for a server's URL."""
    isolate(monkeypatch, tmp_path)
    trust = {"certificate-authority": authority.root.cert}
    return lambda url, **users: write(tmp_path / "config", {"server": url} | trust, **users)


@pytest.fixture(params=["with the headers", "after the headers"])
def send(request):
    """A function that sends a body without a length."""

    async def send(writer, body):
        writer.write(HEAD)
        if request.param == "after the headers":
            for _ in range(20):  # until the client waits for the body
                await asyncio.sleep(0)
        writer.write(body)

    return send


@asynccontextmanager
async def serving(tls, respond):
    """Yield the URL of a server that awaits `respond(writer)` for a request, and then closes the connection."""

    async def serve(reader, writer):
        with closing(writer):
            await reader.readuntil(b"\r\n\r\n")
            await respond(writer)

    async with await asyncio.start_server(serve, "127.0.0.1", ssl=tls) as server:
        yield f"https://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        await asyncio.sleep(60)


@pytest.mark.long
@pytest.mark.parametrize("reader", ["list", "write"])
async def test_body_that_ends_with_its_connection_is_read(reader, tls, kubeconfig, send):
    """When the response to a list or a write ends with its TLS connection, the client should read all of it."""
    async with serving(tls, lambda writer: send(writer, LIST)) as url, connect(kubeconfig(url)) as api:
        if reader == "list":
            page = await ApiListerWatcher(api, WIDGETS).list(ListOptions())
            assert [item.key for item in page.items] == ["a"]
        else:
            assert await request(api, "POST", "/", body={}, timeout=30) == LIST


@pytest.mark.quick_cases(1)
async def test_new_refresh_token_is_stored_if_the_issuers_body_ends_with_its_connection(
    authority, tls, kubeconfig, send
):
    """When an OIDC issuer's responses end with their TLS connections, `connect` should store the new refresh token."""

    async def respond(writer):  # One document serves as the response to both requests.
        tokens = {"id_token": jwt(sub="me", exp=1e10), "refresh_token": "replacement"}
        await send(writer, json.dumps({"token_endpoint": f"{url}/token"} | tokens).encode())

    async with serving(tls, respond) as url:
        file = kubeconfig(url, me=Provider(url=url).user(**{"idp-certificate-authority": authority.root.cert}))
        async with connect(file):
            pass
    assert "replacement" in file.read_text()
