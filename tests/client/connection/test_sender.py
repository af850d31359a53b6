"""The small client of `open_sender`. `test_login.py` and `tests/security` run their tests against it too."""

import asyncio
import json
import os
import pickle
import subprocess
import sys
from collections import namedtuple
from contextlib import AsyncExitStack
from urllib.parse import parse_qsl, unquote, urlsplit

import aiohttp
import pytest

from informer import ApiListerWatcher, ConfigError, InformerFactory, ListOptions, WatchOptions, connect
from informer._client.connection import open_sender
from informer._client.connection.borrowed import Borrowed
from informer.testing import FakeApiServer
from tests.client.connection.test_login import authority, path, server, status  # noqa: F401 - fixtures
from tests.clients import SENDERS, official_client
from tests.kubeconfigs import NOWHERE, write
from tests.processes import CHILD_SECONDS
from tests.security.tls import tls_front
from tests.sending import request, send
from tests.support import PODS

# ruff: noqa: F811 - the fixtures above


@pytest.mark.parametrize(
    ("method", "body", "content_type"),
    [
        ("POST", {}, "application/json"),
        ("DELETE", {"preconditions": {"uid": "u"}}, "application/json"),
        ("PATCH", {"a": ["é", None, 1.5, 2**70]}, "application/merge-patch+json"),
        ("PATCH", [{"op": "remove", "path": "/a"}], "application/json-patch+json"),
        ("PATCH", b"a: 1", "application/apply-patch+yaml; charset=utf-8"),
    ],
)
async def test_built_in_client_sends_the_same_request_as_kubernetes_asyncio(server, path, method, body, content_type):
    """When the same write is sent through the library's built-in HTTP client and through kubernetes-asyncio, the two
    requests should be identical apart from the User-Agent header.
    """
    write(path, f"{server.url}/prefix/", me={"token": "t", "as": "zoë", "as-groups": ["a", "b"]})
    options = {"body": body, "content_type": content_type, "query": {"fieldManager": "a/b é&+%2F"}, "timeout": 5}
    async with connect(path) as theirs, open_sender(path) as ours:
        expected, found = [await request(api, method, "/a%20b%2Fc", **options) for api in (theirs, ours)]
    assert found == expected
    expected, found = (
        sorted((name, value.partition("/")[0] if name == "User-Agent" else value) for name, value in headers.items())
        for headers in server.headers
    )
    assert found == expected


async def test_changed_token_file_is_reloaded(server, path):
    """When the token in a kubeconfig's `tokenFile` changes, this library's HTTP client should pick up the new token
    within a minute, or immediately after a 401.
    """
    file = path.with_name("token")
    file.write_text("1\n")
    path.with_name(".netrc").write_text("default login a password b")
    async with open_sender(write(path, server.url, me={"tokenFile": "token", "as": "viewer"})) as api:
        second = await api.with_own_connections()
        assert second.connector is not api.connector
        await status(api)
        file.write_text("2")
        await asyncio.sleep(61)
        await status(second)
        file.write_text("3")
        server.refused = {"2"}
        assert await status(api) == 200
        await second.close()
    assert server.tokens == ["1", "2", "2", "3"]
    assert [headers["Impersonate-User"] for headers in server.headers] == ["viewer"] * 4


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("kind", SENDERS)
async def test_rotated_client_certificate_is_used_once_its_key_matches(server, path, authority, kind):
    """When a client certificate file is rotated before its private key file, this library's HTTP client should keep
    using the old pair until the new key is written. Open watches should survive the switch.
    """
    old, new = authority.issue("old"), authority.issue("new")
    async with tls_front(server.url, authority.server_context()) as front:
        if kind == "sender":
            cluster = {"server": front.url, "certificate-authority": authority.root.cert}
            opener = open_sender(write(path, cluster, me={"client-certificate": old.cert, "client-key": old.key}))
        else:
            files = {"ssl_ca_cert": str(authority.root.cert), "cert_file": str(old.cert), "key_file": str(old.key)}
            opener = Borrowed(official_client(front.url, **files))
        async with opener as api:
            watch = await send(api, "GET", "/", query={"watch": "1"}, headers={}, timeout=None)
            new.cert.replace(old.cert)
            await asyncio.sleep(61)
            await status(api)
            new.key.replace(old.key)
            await status(api)
            server.events.put_nowait("still there")
            assert b"still there" in await watch.content.readline()
            watch.close()
    assert front.peers == ["old", "old", "new"]


@pytest.mark.quick_cases(1)
@pytest.mark.every_host
async def test_closing_a_tls_watch_does_not_wait_for_the_server(server, path, authority):
    """When a watch over TLS is closed, its socket should be closed without waiting for the server."""
    async with tls_front(server.url, authority.server_context(demand=False)) as front:
        async with open_sender(write(path, {"server": front.url, "certificate-authority": authority.root.cert})) as api:
            watch = await send(api, "GET", "/", query={"watch": "1"}, headers={}, timeout=None)
            descriptor = watch.connection.transport.get_extra_info("socket").fileno()
            watch.close()
            await asyncio.sleep(0)
            await asyncio.sleep(0)
            with pytest.raises(OSError, match="Bad file descriptor"):
                os.fstat(descriptor)


@pytest.mark.long
@pytest.mark.parametrize("kind", SENDERS)
async def test_many_watches_do_not_block_other_requests(path, kind):
    """When 200 watches are open on one client, it should deliver events to each and still complete other requests."""
    async with FakeApiServer([PODS]) as fake, AsyncExitStack() as stack:
        opener = open_sender(write(path, fake.url)) if kind == "sender" else Borrowed(official_client(fake.url))
        source = ApiListerWatcher(await stack.enter_async_context(opener), PODS)
        options = WatchOptions(resource_version=(await source.list(ListOptions())).resource_version)
        watches = [await stack.enter_async_context(source.watch(options)) for _ in range(200)]
        fake.create(PODS, {"metadata": {"name": "a", "namespace": "default"}})
        assert len((await source.list(ListOptions())).items) == 1
        assert len(await asyncio.gather(*(anext(aiter(watch)) for watch in watches))) == 200


async def test_missing_token_file_raises_without_leaking_a_password(path):
    """When a kubeconfig contains a password and names a `tokenFile` that does not exist, connecting should raise a
    ConfigError whose traceback does not expose the password in any local variable.
    """
    write(path, me={"tokenFile": "missing", "password": "s3cret"})
    with pytest.raises(ConfigError) as expected:
        await connect(path).__aenter__()
    with pytest.raises(ConfigError) as caught:
        await open_sender(path).__aenter__()
    for error in (caught.value, pickle.loads(pickle.dumps(caught.value))):
        assert type(error) is ConfigError
        assert (str(error), error.__context__) == (str(expected.value), None)
    assert not any("s3cret" in repr(entry.locals) for entry in caught.traceback[1:])


IMPORTS = """
import asyncio, os, sys
from eviction import Drainer
from informer._cli.main import main
from informer._client.connection import kubeconfig
from informer.controller import Manager

async def start():
    async with Manager("a", leader_election=False, port=None, lazy_api=True) as manager:
        Drainer(manager.factory, wake=print)

kubeconfig._SERVICE_ACCOUNT = sys.argv[1]
if sys.argv[2] != "pod without a token":
    asyncio.run(start())
print(main(["scan", "pods"]), *sorted({"kubernetes_asyncio", "yaml"} & sys.modules.keys()))
"""


@pytest.mark.long
@pytest.mark.parametrize("place", ["pod", "pod without a token", "kubeconfig"])
def test_connecting_does_not_import_kubernetes_asyncio(path, authority, place):
    """When the CLI connects to a cluster, it should use the built-in HTTP client and avoid the slow import of
    kubernetes-asyncio. So should an operator that opts in with `Manager(lazy_api=True)`.
    """
    variables = {"KUBERNETES_SERVICE_HOST": "127.0.0.1", "KUBERNETES_SERVICE_PORT": "1"}
    path.with_name("ca.crt").write_bytes(authority.root.cert.read_bytes())
    if place == "pod":
        path.with_name("token").write_text("t")
    elif place == "kubeconfig":
        variables = {"KUBECONFIG": str(write(path))}
    command = [sys.executable, "-c", IMPORTS, path.parent, place]
    done = subprocess.run(
        command, env=os.environ | variables, capture_output=True, text=True, check=True, timeout=CHILD_SECONDS
    )
    assert done.stdout.split() == ["2"]
    assert ("no token at" if place == "pod without a token" else NOWHERE) in done.stderr


async def test_refused_connection_is_retried_if_aiohttp_has_no_proxy_auth(monkeypatch, tmp_path):
    """When aiohttp's connection key has no `proxy_auth`, as in version 4, an informer should retry a refused connection."""
    key = namedtuple("ConnectionKey", "host port is_ssl ssl proxy")("127.0.0.1", 443, False, True, None)
    errors = [aiohttp.ClientConnectorError(key, ConnectionRefusedError())]
    original = aiohttp.TCPConnector.connect

    async def refuse_once(*arguments, **options):
        if errors:
            raise errors.pop()
        return await original(*arguments, **options)

    monkeypatch.setattr(aiohttp.TCPConnector, "connect", refuse_once)
    async with FakeApiServer([PODS]) as server, connect(server.kubeconfig(tmp_path / "config")) as api:
        async with InformerFactory(api) as factory:
            pods = factory.informer(PODS)
            await factory.wait_for_sync(timeout=60)
            assert (errors, pods.health.synced) == ([], True)


AWKWARD = ["a/b", "../b", "a/../..", "a?b=c", "100%", "%2F", "%2e%2e", "a+b c", "a;b=c&d#e", "é", ".a", "a..b", "a:b~_"]
PREFIXES = ["", "/", "/k8s/clusters/c-1", "/a%2Fb/é/", "/a/../b;c"]


@pytest.mark.quick_cases(2)
@pytest.mark.parametrize("prefix", PREFIXES)
async def test_awkward_names_and_parameters_reach_the_server_unchanged(server, path, prefix):
    """When a name, a selector or a continue token has a reserved character, the server should decode the same value,
    and get the same path as from kubernetes-asyncio, also if its URL has a path.
    """
    write(path, server.url + prefix)
    async with connect(path) as theirs, open_sender(path) as ours:
        for text in AWKWARD:
            query = {"labelSelector": text, "fieldSelector": f"metadata.name={text}", "continue": text, "empty": ""}
            expected, found = [
                urlsplit(json.loads(await request(api, "GET", PODS.path("shop", text), query=query, timeout=5))["url"])
                for api in (theirs, ours)
            ]
            assert found.path == expected.path
            assert unquote(found.path.rpartition("/pods/")[2]) == text
            assert dict(parse_qsl(found.query, keep_blank_values=True)) == query
            assert ";" not in found.query  # Go drops a parameter that has one.


@pytest.mark.parametrize("unusual", ["/api/v1/../v2", "/api/./v1", "/api/é b", "/api/", "/api?a=b"])
async def test_path_that_is_not_encoded_is_normalized(server, path, unusual):
    """When a path has a dot segment or an unencoded character, it should be sent as kubernetes-asyncio sends it."""
    write(path, f"{server.url}/prefix")
    async with connect(path) as theirs, open_sender(path) as ours:
        assert await request(ours, "GET", unusual, timeout=5) == await request(theirs, "GET", unusual, timeout=5)


async def test_lone_surrogate_is_not_dropped_from_a_selector(server, path):
    """When a selector has an undecodable byte, the request should fail instead of selecting other objects."""
    async with open_sender(write(path, server.url)) as ours:
        with pytest.raises(UnicodeEncodeError):
            await request(ours, "GET", PODS.path(), query={"fieldSelector": "spec.nodeName=\udc80"}, timeout=5)
    assert server.headers == []
