"""`connect_from_data`: an untrusted kubeconfig runs nothing, reads nothing, and leaves nothing on disk."""

# ruff: noqa: ASYNC240 - the files are what is tested

import asyncio
import base64
import json
import ssl
import tempfile
import traceback
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from kubernetes_asyncio.client import Configuration

from informer import ApiError, ApiListerWatcher, ConfigError, ListOptions, connect_from_data
from informer.resources import PODS
from informer.testing import FakeApiServer
from tests.kubeconfigs import NOWHERE, Plugin, data, isolate, write
from tests.oidc import Provider, serving
from tests.security.tls import Authority, tls_front
from tests.sending import request


def content(cluster: dict[str, Any] | None = None, **user: object) -> str:
    """Return a kubeconfig with one context."""
    return json.dumps(
        {
            "clusters": [{"name": "c", "cluster": {"server": NOWHERE} | (cluster or {})}],
            "users": [{"name": "me", "user": user}],
            "contexts": [{"name": "me", "context": {"cluster": "c", "user": "me", "namespace": "shop"}}],
            "current-context": "me",
        }
    )


@pytest.fixture(autouse=True)
def home(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Path:
    """The home and working directory. Creating a temporary file fails."""
    isolate(monkeypatch, tmp_path)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "missing"))
    return tmp_path


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> Authority:
    return Authority.create(tmp_path_factory.mktemp("memory") / "authority")


@pytest.fixture
async def server() -> AsyncIterator[FakeApiServer]:
    async with FakeApiServer([PODS]) as server:
        yield server


async def failure(kubeconfig: Any, **allowed: bool) -> str:
    """Return the message of the ConfigError, whose traceback must have no secret in the library's variables."""
    with pytest.raises(ConfigError) as caught:
        async with connect_from_data(kubeconfig, **allowed):
            pass
    error = caught.value
    frames = [frame for frame, _ in traceback.walk_tb(error.__traceback__) if frame.f_code.co_filename != __file__]
    assert "s3cret" not in f"{error} {[frame.f_locals for frame in frames]}"
    assert (error.__cause__, error.__context__) == (None, None)
    assert "the kubeconfig in memory" in str(error)
    return str(error)


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("together", [False, True])
async def test_client_certificate_is_presented_without_a_file(
    server: FakeApiServer, authority: Authority, home: Path, together: bool
) -> None:
    """When `connect_from_data` gets a kubeconfig with `client-certificate-data`, it should authenticate with that
    certificate without writing a file or leaking a file descriptor.
    """
    issued = authority.issue("tenant")
    user = {"client-certificate-data": data(issued.cert), "client-key-data": data(issued.key)}
    if together:
        user = {
            "client-certificate-data": base64.b64encode(issued.cert.read_bytes() + issued.key.read_bytes()).decode()
        }
    async with tls_front(server.url, authority.server_context()) as front:
        kubeconfig = content({"server": front.url, "certificate-authority-data": data(authority.root.cert)}, **user)
        descriptors = len([*Path("/dev/fd").iterdir()])
        async with connect_from_data(kubeconfig.encode()) as api:
            assert len([*Path("/dev/fd").iterdir()]) <= descriptors
            assert (api.context, api.namespace, api.configuration.key_file) == ("me", "shop", None)
            await request(api, "GET", "/api", timeout=60)
        assert front.peers == ["tenant"]
    assert [*home.iterdir()] == []


async def test_server_signed_by_another_ca_is_rejected(server: FakeApiServer, authority: Authority, home: Path) -> None:
    """When the server's certificate is not from the kubeconfig's CA, no request should reach the server."""
    other = Authority.create(home / "other")
    async with tls_front(server.url, authority.server_context(demand=False)) as front:
        kubeconfig = content({"server": front.url, "certificate-authority-data": data(other.root.cert)}, token="s3cret")
        async with connect_from_data(kubeconfig) as api:
            with pytest.raises(ApiError, match="CERTIFICATE_VERIFY_FAILED"):
                await request(api, "GET", "/api", timeout=60)
    assert server.requests == []


@pytest.mark.parametrize(
    ("cluster", "user", "argument"),
    [
        ({"certificate-authority": "ca.crt"}, {}, "allow_files"),
        ({}, {"client-certificate": "a.crt"}, "allow_files"),
        ({}, {"client-key": "a.key"}, "allow_files"),
        ({}, {"tokenFile": "token"}, "allow_files"),
        ({}, {"exec": {"apiVersion": "v1", "command": "true"}}, "allow_exec"),
        ({}, {"auth-provider": {"name": "oidc"}}, "allow_auth_provider"),
        ({}, {"auth-provider": {"name": "oidc", "config": {"idp-certificate-authority": "ca.crt"}}}, "allow_files"),
        ({}, {"auth-provider": {"name": "gcp", "config": {"cmd-path": "true"}}}, "allow_exec"),
    ],
)
async def test_unsafe_field_requires_its_own_allow_argument(
    cluster: dict[str, Any], user: dict[str, Any], argument: str
) -> None:
    """When a kubeconfig refers to a file, an exec plugin or an auth provider, `connect_from_data` should reject it
    unless `allow_files`, `allow_exec` or `allow_auth_provider`, respectively, is True.
    """
    others = dict.fromkeys({"allow_files", "allow_exec", "allow_auth_provider"} - {argument}, True)
    kubeconfig = content(cluster, token="s3cret", **user)
    assert f"pass {argument}=True" in await failure(kubeconfig, **others)
    assert "pass allow_" in await failure(kubeconfig)


async def test_string_is_not_consent() -> None:
    """When `allow_exec` is the string "false", as from an environment variable, it should reject an exec plugin."""
    flags: dict[str, Any] = {"allow_exec": "false"}
    assert "pass allow_exec=True" in await failure(content(exec={"apiVersion": "v1", "command": "true"}), **flags)


@pytest.mark.real_time
async def test_exec_plugin_runs_only_if_allowed(server: FakeApiServer, home: Path) -> None:
    """When a kubeconfig has an exec plugin, `connect_from_data` should run the plugin only with `allow_exec=True`."""
    plugin = Plugin(home / "plugin", token="s3cret")
    kubeconfig, server.tokens = content({"server": server.url}, **plugin.user), {"s3cret"}
    await failure(kubeconfig)
    assert plugin.calls == []
    async with connect_from_data(kubeconfig, allow_exec=True) as api:
        await request(api, "GET", "/api", timeout=60)


async def test_relative_path_resolves_against_the_working_directory(server: FakeApiServer, home: Path) -> None:
    """When `connect_from_data` gets `allow_files=True` and a kubeconfig with a relative `tokenFile`, it should resolve
    that path against the working directory.
    """
    (home / "token").write_text("s3cret")
    server.tokens = {"s3cret"}
    async with connect_from_data(content({"server": server.url}, tokenFile="token"), allow_files=True) as api:
        await request(api, "GET", "/api", timeout=60)


@pytest.mark.real_time
async def test_oidc_tokens_are_renewed_in_memory(
    authority: Authority, home: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """When `connect_from_data` renews the OIDC tokens of an in-memory kubeconfig, it should write no file, keep the new
    refresh token for later connections, and warn once that only this process has that token.
    """
    issued, tls = authority.issue("issuer", names="DNS:localhost"), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(issued.cert, issued.key)
    root = data(authority.root.cert)
    async with serving(Provider(lifetime=1), tls) as provider:
        user = provider.user(**{"idp-certificate-authority-data": root})
        kubeconfig = content({"server": provider.url, "certificate-authority-data": root}, **user)
        for _ in range(2):
            async with connect_from_data(kubeconfig, allow_auth_provider=True) as api:
                await request(api, "GET", "/api", timeout=60)
    assert len(provider.received) == len(set(provider.received)) >= 2
    assert ["only this process has the new one" in text for text in caplog.messages] == [True]
    assert "s3cret" not in caplog.text
    assert [*home.iterdir()] == []


@pytest.mark.parametrize("user", [{}, {"token": "wrong"}])
async def test_ambient_credentials_are_never_sent(
    server: FakeApiServer, home: Path, monkeypatch: pytest.MonkeyPatch, user: dict[str, str]
) -> None:
    """When a client built from an in-memory kubeconfig gets a 401, it should not fall back to credentials from
    ~/.kube/config, ~/.netrc or the default Configuration.
    """
    write(home / ".kube/config", server.url, me={"token": "ambient"})
    (home / ".netrc").write_text("default login me password ambient")
    default = Configuration(api_key={"BearerToken": "Bearer ambient"})
    monkeypatch.setattr(Configuration, "_default", default)
    server.tokens, received = {"ambient"}, set()

    async def note(exchange: Any, proceed: Any) -> None:
        received.add(exchange._bearer_token or "")
        await proceed()

    server.faults.add(lambda _: True, note, times=None)
    async with connect_from_data(content({"server": server.url}, **user)) as api:
        for _ in range(2):
            with pytest.raises(ApiError, match="401"):
                await request(api, "GET", "/api", timeout=60)
            with pytest.raises(ApiError, match="401"):
                await ApiListerWatcher(api, PODS).list(ListOptions())
            await asyncio.sleep(120)
    assert received == {user.get("token", "")}


JUNK = base64.b64encode(b"s3cret").decode()


@pytest.mark.parametrize(
    ("kubeconfig", "message"),
    [
        ("", "has no current-context"),
        (None, "is of type NoneType"),
        ({"token": "s3cret"}, "is of type dict"),
        ("/etc/s3cret.yaml", "pass its content and not a path"),
        (base64.b64encode(content(token="s3cret").encode()), "decode the base64"),
        ("token: [s3cret", "is not YAML"),
        (b"token: s3cret\xff", "is not valid UTF-8"),
        ("token: s3cret\ud800", "is not YAML"),
        pytest.param(b"#" * (17 << 20), "larger than 16 MiB", id="large"),
        (content(token="s3cret\nmore"), "line break"),
        (content(token=["s3cret"]), "expected str"),
        (content({"certificate-authority-data": JUNK}), "holds no PEM certificate"),
        (content(**{"client-certificate-data": JUNK, "client-key-data": JUNK}), "not a PEM certificate"),
        pytest.param(content(**{"client-certificate-data": JUNK * 200_000}), "is larger than", id="large certificate"),
    ],
    ids=lambda value: value if isinstance(value, str) and value.isascii() and len(value) < 30 else "",
)
async def test_invalid_content_is_rejected_without_a_fallback(
    home: Path, monkeypatch: pytest.MonkeyPatch, kubeconfig: Any, message: str
) -> None:
    """When `connect_from_data` gets something other than kubeconfig content, such as a path, a dict or base64, it
    should explain the mistake without quoting a secret, and not fall back to ~/.kube/config or the in-cluster config.
    """
    write(home / ".kube/config")
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "127.0.0.1")
    assert message in await failure(kubeconfig)


@pytest.mark.real_time
async def test_relative_exec_command_starts_at_the_working_directory(home: Path) -> None:
    """When an in-memory kubeconfig has an exec credential plugin whose command starts with `./`,
    `connect_from_data(..., allow_exec=True)` should run that file from the working directory, not a program of the same
    name in PATH.
    """
    plugin = Plugin(home / "plugin", token="s3cret")
    (home / "false").write_text('#!/bin/sh\nexec sh "$@"\n')
    (home / "false").chmod(0o700)
    async with connect_from_data(content(exec=plugin.user["exec"] | {"command": "./false"}), allow_exec=True):
        assert len(plugin.calls) == 1
