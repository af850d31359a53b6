"""Requests with the settings of the official package's blocking client. These tests pass with its versions 33 to 37."""

import asyncio
import base64
import enum
import ssl
import threading
from pathlib import Path

import pytest
from aiohttp import web

from informer import ApiError, ConfigError
from informer._client.connection.borrowed import Borrowed
from tests.client.connection.test_login import authority, path, plugin, server, status  # noqa: F401 - fixtures
from tests.clients import official_client, open_client
from tests.kubeconfigs import NOWHERE, write
from tests.security.tls import Authority, proxy_to, tls_front
from tests.sending import request

# ruff: noqa: F811 - the fixtures above

kubernetes = pytest.importorskip("kubernetes")
urllib3 = pytest.importorskip("urllib3")
pytestmark = [pytest.mark.usefixtures("path"), pytest.mark.real_time]

PROXY_PASSWORD = {"Proxy-Authorization": "Basic " + base64.b64encode(b"me:p@ss").decode()}


async def ask_official(client):
    """Send a request with the client itself, and return whether it was answered."""

    def ask():
        try:
            kubernetes.client.CoreV1Api(client).list_namespace(_request_timeout=60)
        except urllib3.exceptions.HTTPError, kubernetes.client.ApiException:
            return False
        finally:
            client.rest_client.pool_manager.clear()
        return True

    return await asyncio.to_thread(ask)


async def ask_borrowed(client):
    async with Borrowed(client) as api:
        try:
            await request(api, "GET", "/", timeout=60)
        except ApiError:
            return False
    return True


@pytest.mark.quick_cases(2)
@pytest.mark.parametrize(
    ("settings", "headers"),
    [
        ({}, {}),
        ({"token": "t"}, {"Impersonate-User": "viewer", "Impersonate-Group": "a,b", "X-Tenant": 7, "X-Raw": b"raw"}),
        ({"api_key": {"authorization": "t"}, "api_key_prefix": {"authorization": "Bearer"}}, {}),
        ({"api_key": {"BearerToken": "Bearer only since 36"}}, {}),
        ({"username": "unused", "password": "unused", "access_token": "unused"}, {}),
        ({}, {"Authorization": "Bearer header"}),
        ({"token": "t"}, {"Authorization": "Bearer header"}),
        ({"token": "t"}, {"authorization": "Bearer header"}),
        ({"retries": 0, "connection_pool_maxsize": 1, "socket_options": [], "keep_alive": True}, {"Cookie": "c=d"}),
    ],
)
async def test_headers_match_the_official_client(server, path, monkeypatch, settings, headers):
    """When the library sends its own request with the settings of an official `kubernetes` ApiClient, it should send
    the same credentials and headers as that client, and none from KUBECONFIG or `.netrc`.
    """
    monkeypatch.setenv("KUBECONFIG", str(write(path, server.url, admin={"token": "admin"})))
    path.with_name(".netrc").write_text("default login a password b")
    client = official_client(server.url.replace("//", "//ignored:ignored@"), **settings)
    client.default_headers |= headers
    client.cookie = "a=b"
    assert await ask_official(client)
    assert await ask_borrowed(kubernetes.client.CoreV1Api(client))
    ignored = {"accept-encoding", "content-type"}
    theirs, ours = ({name.lower(): one[name] for name in one if name.lower() not in ignored} for one in server.headers)
    assert ours == theirs


@pytest.mark.parametrize(
    "headers",
    [
        {"Impersonate-User": "first", "impersonate-user": "second"},
        {"Impersonate-Group": "a", "impersonate-group": "b", "IMPERSONATE-GROUP": "c"},
        {"Impersonate-User": enum.Enum("User", {"VIEWER": "viewer"}, type=str).VIEWER},
        {"Impersonate-User": "jörg".encode()},
        {"Impersonate-User": "jörg 李\u00a0à".encode().decode("latin-1")},
    ],
)
async def test_impersonation_headers_match_the_official_client(server, headers):
    """When the library reuses the settings of an official `kubernetes` ApiClient, it should send exactly the same
    impersonation headers as that client. That includes unusual ones, such as two headers whose names differ only in
    case.
    """
    client = official_client(server.url)
    client.default_headers |= headers
    assert await ask_official(client)
    assert await ask_borrowed(client)
    theirs, ours = (one.getall(next(iter(headers))) for one in server.headers)
    assert ours == theirs
    assert len(ours) == len(headers)


@pytest.mark.parametrize("user", ["s3cret-ö", "s3cret-李", b"s3cret-\xf6"])
async def test_non_utf8_header_fails_the_request(server, user):
    """When the library reuses the settings of an official `kubernetes` ApiClient whose `Impersonate-User` header is not
    UTF-8 encoded, it should fail the request rather than risk impersonating a different user.
    """
    client = official_client(server.url)
    client.set_default_header("Impersonate-User", user)
    async with Borrowed(client) as api:
        with pytest.raises(ApiError, match="Impersonate-User header is not sent as UTF-8") as caught:
            await request(api, "GET", "/", timeout=60)
    assert "s3cret" not in f"{caught.value} {caught.value.__cause__.__context__!r}"
    assert server.headers == []


async def test_changed_token_and_headers_apply_to_the_next_request(server):
    """When a user hands the library an official Kubernetes ApiClient and later changes that client's token or headers,
    the library should use the new values in its next request.
    """
    client = official_client(server.url, token="1")
    async with Borrowed(client) as api:
        await status(api)
        client.configuration.api_key["authorization"] = "Bearer 2\n"
        client.default_headers |= {"Impersonate-User": "viewer", "accept": "application/yaml"}
        await request(api, "GET", "/", timeout=60)
        client.set_default_header("X-Key", "s3cret\r\nImpersonate-Group: admins")
        with pytest.raises(ApiError, match="X-Key header holds a line break") as caught:
            await request(api, "GET", "/", timeout=60)
        client.configuration.host = NOWHERE
        with pytest.raises(ApiError, match="host has changed"):
            await request(api, "GET", "/", timeout=60)
    assert "s3cret" not in str(caught.value)
    assert server.tokens == ["1", "2"]
    assert (server.headers[1]["Impersonate-User"], server.headers[1].getall("Accept")) == (
        "viewer",
        ["application/json"],
    )


async def test_rejected_token_does_not_fall_back_to_the_kubeconfig(server, path, monkeypatch):
    """When the server rejects the token of an official ApiClient, its asyncio adapter `Borrowed` should not retry with
    a token from the default kubeconfig.
    """
    monkeypatch.setenv("KUBECONFIG", str(write(path, server.url, admin={"token": "admin"})))
    server.refused = {"1"}
    assert not await ask_borrowed(official_client(server.url, token="1"))
    assert server.tokens == ["1"]


async def test_server_cookies_are_not_sent_back():
    """When a response sets a cookie, `Borrowed`, the asyncio adapter of an official ApiClient, should not send the
    cookie back, because the official client does not either.
    """
    cookies = []

    async def handle(asked):
        cookies.append(asked.headers.get("Cookie"))
        return web.Response(headers={"Set-Cookie": "session=of-the-first-user"})

    runner = web.ServerRunner(web.Server(handle))
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    async with Borrowed(official_client(f"http://localhost:{runner.addresses[0][1]}")) as api:
        await status(api)
        await status(api)
    await runner.cleanup()
    assert cookies == [None, None]


@pytest.mark.filterwarnings("ignore::DeprecationWarning", "ignore::ResourceWarning")  # of the official loader
async def test_exec_plugin_runs_once_for_concurrent_requests(server, path, plugin):
    """When 20 concurrent requests find that an exec plugin's token has expired, `Borrowed`, the asyncio adapter of an
    official ApiClient, should have the plugin run once and use the new token for all of them.
    """
    plugin.answers(token="1", expirationTimestamp="2000-01-01T00:00:00Z")
    client = kubernetes.config.new_client_from_config(str(write(path, server.url, me=plugin.user)))
    plugin.answers(token="2", expirationTimestamp="2200-01-01T00:00:00Z")
    async with Borrowed(client) as api:
        assert len(plugin.calls) == 1
        await asyncio.gather(*(status(api) for _ in range(20)))
    assert (len(plugin.calls), server.tokens) == (2, ["2"] * 20)


async def test_slow_refresh_is_shared_with_the_next_request(server):
    """When a request times out while the official client's `refresh_api_key_hook` is still fetching a token, the next
    request should wait for that token instead of calling the hook again.
    """
    calls, go_on = [], threading.Event()

    def refresh(configuration):
        calls.append(go_on.wait(60))
        configuration.api_key["authorization"] = "Bearer 2"

    async with Borrowed(official_client(server.url, token="1", refresh_api_key_hook=refresh)) as api:
        with pytest.raises(ApiError, match="no answer within"):
            await request(api, "GET", "/", timeout=0.01)
        asyncio.get_running_loop().call_soon(go_on.set)
        await status(api)
    assert (calls, server.tokens) == ([True], ["2"])


async def test_failed_refresh_fails_only_the_current_request(server, caplog):
    """When an official ApiClient's `refresh_api_key_hook` raises, its asyncio adapter `Borrowed` should fail only the
    current request. The exception's message, which may contain a secret, should appear in no error or log.
    """
    caplog.set_level("DEBUG")
    errors = [KeyError("s3cret")]

    def refresh(_):
        if errors:
            raise errors.pop()

    async with Borrowed(official_client(server.url, token="1", refresh_api_key_hook=refresh)) as api:
        with pytest.raises(ApiError, match=r"could not refresh its token \(KeyError\)") as caught:
            await request(api, "GET", "/", timeout=60)
        await status(api)
    assert "s3cret" not in f"{caught.value} {caught.value.__cause__.__context__} {caplog.text}"
    assert server.tokens == ["1"]


async def test_401_is_retried_with_a_new_token(server):
    """When a request gets a 401 and an official ApiClient's refresh hook then supplies a new token, the asyncio adapter
    `Borrowed` should retry the request with that token.
    """
    tokens = iter("12")

    def refresh(configuration):
        configuration.api_key["authorization"] = f"Bearer {next(tokens)}"

    server.refused = {"1"}
    assert await ask_borrowed(official_client(server.url, token="0", refresh_api_key_hook=refresh))
    assert server.tokens == ["1", "2"]


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:Unverified HTTPS request")
@pytest.mark.parametrize(
    ("names", "settings", "accepted"),
    [
        ("IP:127.0.0.1", {}, True),
        ("IP:127.0.0.1", {"ssl_ca_cert": None}, False),
        ("IP:127.0.0.1", {"tls_server_name": "other.test"}, False),
        ("DNS:other.test", {}, False),
        ("IP:127.0.0.1", {"tls_server_name": "front"}, False),  # the certificate's common name
        ("DNS:other.test", {"tls_server_name": "other.test"}, True),
        ("DNS:other.test", {"assert_hostname": False}, True),
        ("DNS:other.test", {"assert_hostname": False, "ssl_ca_cert": None}, False),
        ("DNS:other.test", {"verify_ssl": False, "ssl_ca_cert": None}, True),
    ],
)
async def test_server_verification_matches_the_official_client(server, authority, names, settings, accepted):
    """When an official ApiClient has TLS settings such as a CA file or `tls_server_name`, its asyncio adapter
    `Borrowed` should accept and reject the same server certificates as the client itself.
    """
    issued = authority.issue("front", names=names)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(issued.cert, issued.key)
    async with tls_front(server.url, context) as front:
        client = official_client(front.url, **{"ssl_ca_cert": str(authority.root.cert), "retries": 0} | settings)
        # The client ignores what is changed after its creation.
        client.configuration.verify_ssl = not client.configuration.verify_ssl
        assert (await ask_official(client), await ask_borrowed(client)) == (accepted, accepted)


@pytest.mark.skipif(not hasattr(kubernetes.client.Configuration(), "ca_cert_data"), reason="added in version 37")
async def test_ca_cert_data_is_trusted(server, authority):
    """When an official ApiClient has its CA certificate in `ca_cert_data` instead of a file, its asyncio adapter
    `Borrowed` should trust that CA.
    """
    async with tls_front(server.url, authority.server_context(demand=False)) as front:
        assert await ask_borrowed(official_client(front.url, ca_cert_data=authority.root.cert.read_text()))


@pytest.fixture
def home(authority, monkeypatch, path):
    """Make the directory with the certificates the home directory."""
    for variable in ("HOME", "USERPROFILE"):
        monkeypatch.setenv(variable, str(authority.directory))


@pytest.mark.long
@pytest.mark.usefixtures("home")
@pytest.mark.parametrize("ca_file", ["~/ca.crt", Path("~/ca.crt")], ids=["str", "Path"])
async def test_tilde_in_the_ca_path_is_expanded(server, authority, ca_file):
    """When an official ApiClient has `ssl_ca_cert="~/ca.crt"`, its asyncio adapter `Borrowed` should expand the tilde,
    as the official client does.
    """
    async with tls_front(server.url, authority.server_context(demand=False)) as front:
        client = official_client(front.url, ssl_ca_cert=ca_file)
        assert (await ask_official(client), await ask_borrowed(client)) == (True, True)


@pytest.mark.long
@pytest.mark.usefixtures("home")
@pytest.mark.parametrize("setting", ["cert_file", "key_file"])
async def test_tilde_in_the_client_certificate_path_is_not_expanded(server, authority, setting):
    """When this library is given an official `kubernetes` ApiClient whose `cert_file` or `key_file` starts with `~`, it
    should raise ConfigError instead of expanding the tilde. The official client fails on such a path too.
    """
    issued = authority.issue("me")
    files = {"ssl_ca_cert": authority.root.cert, "cert_file": issued.cert, "key_file": issued.key}
    async with tls_front(server.url, authority.server_context()) as front:
        client = official_client(front.url, retries=0, **(files | {setting: f"~/{files[setting].name}"}))
        assert not await ask_official(client)
        with pytest.raises(ConfigError, match="cannot load the client's cert_file and key_file"):
            await Borrowed(client).__aenter__()
        # Keep this last: asyncio leaks a connection that it has only just accepted when the listener closes.
        assert await ask_official(official_client(front.url, **files))


@pytest.mark.long
async def test_replaced_ca_file_is_reloaded(server, path, authority, caplog):
    """When this library uses the settings of an official `kubernetes` ApiClient and the CA file is deleted, it should
    keep trusting the old CA until a new file appears, and then trust the new CA.
    """
    other, file = Authority.create(path.with_name("other")), path.with_name("ca.crt")
    file.write_bytes(authority.root.cert.read_bytes())
    async with (
        tls_front(server.url, authority.server_context(demand=False)) as front,
        Borrowed(official_client(front.url, ssl_ca_cert=str(file))) as api,
    ):
        file.unlink()
        assert [await status(api), await status(api)] == [200, 200]
        await front.demand(other.server_context(demand=False))
        file.write_bytes(other.root.cert.read_bytes())
        assert await status(api) == 200
    assert caplog.text.count("old certificates stay in use") == 1


@pytest.mark.long
@pytest.mark.parametrize("no_proxy", [None, "other.test", "127.0.0.1", "127.0.0.0/8", "10.0.0.0/8", "*"])
async def test_proxy_use_matches_the_official_client(server, authority, no_proxy):
    """When this library is given an official `kubernetes` ApiClient with `proxy` and `no_proxy` settings, it should use
    the proxy in exactly the same cases as that client.
    """
    heads = []
    async with (
        tls_front(server.url, authority.server_context(demand=False)) as front,
        proxy_to(front.port, heads) as proxy,
    ):
        settings = {"proxy": f"http://{proxy}", "proxy_headers": PROXY_PASSWORD, "no_proxy": no_proxy}
        client = official_client(front.url, token="t", ssl_ca_cert=str(authority.root.cert), **settings)
        assert await ask_official(client)
        tunnels = len(heads)
        assert await ask_borrowed(client)
    assert len(heads) == 2 * tunnels
    assert tunnels or no_proxy
    assert not any(b"Bearer" in head for head in heads)
    assert not any("Proxy-Authorization" in headers for headers in server.headers)


async def test_proxy_headers_are_sent_with_plain_http_requests(server):
    """When this library is given an official `kubernetes` ApiClient with a proxy and an `http://` server, it should
    send the client's `proxy_headers` on the request itself, because plain HTTP has no CONNECT request to carry them.
    """
    client = official_client("http://127.0.0.1:1", proxy=server.url, proxy_headers=PROXY_PASSWORD)
    assert await ask_borrowed(client)
    assert server.headers[0].getall("Proxy-Authorization") == [*PROXY_PASSWORD.values()]


async def test_password_in_the_proxy_url_is_not_sent(server):
    """When the proxy URL of an official ApiClient contains a password, its asyncio adapter `Borrowed` should send no
    Proxy-Authorization header, because the official client sends none.
    """
    client = official_client(server.url, proxy=server.url.replace("//", "//me:s3cret@"))
    assert await ask_official(client)
    assert await ask_borrowed(client)
    assert [one.get("Proxy-Authorization") for one in server.headers] == [None, None]


async def test_environment_proxy_is_ignored(server, monkeypatch):
    """When HTTP_PROXY is set but an official ApiClient is configured without a proxy, its asyncio adapter `Borrowed`
    should connect directly.
    """
    client = official_client(server.url)
    monkeypatch.setenv("HTTP_PROXY", "http://127.0.0.1:1")
    assert await ask_borrowed(client)


def with_pool(pool):
    client = official_client(NOWHERE)
    client.rest_client.pool_manager = pool
    return client


def wrapped(find, name):
    client = official_client(NOWHERE)
    setattr(find(client), name, lambda *_, **__: None)
    return client


def subclassed():
    subclass = type("Impersonating", (kubernetes.client.ApiClient,), {"call_api": lambda *_: None})
    return subclass(official_client(NOWHERE).configuration)


REFUSED = {
    "assert_hostname; set tls_server_name": lambda: official_client(NOWHERE, assert_hostname="other.test"),
    "together with an https proxy": lambda: official_client(NOWHERE, assert_hostname=False, proxy=NOWHERE),
    "host is not an http or https address": lambda: official_client("127.0.0.1:1"),
    "SOCKS proxy": lambda: with_pool(type("SOCKSProxyManager", (urllib3.PoolManager,), {})()),
    "pool manager, a Custom": lambda: with_pool(type("Custom", (urllib3.PoolManager,), {})()),
    "client's ssl_context": lambda: with_pool(urllib3.PoolManager(ssl_context=ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))),
    "assert_fingerprint, key_password": lambda: with_pool(
        urllib3.PoolManager(key_password="s3cret", assert_fingerprint="00")
    ),
    "proxy_ssl_context": lambda: with_pool(
        urllib3.ProxyManager(NOWHERE, proxy_ssl_context=ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))
    ),
    "wraps ApiClient.call_api": subclassed,
    "ApiClient.update_params_for_auth": lambda: wrapped(lambda client: client, "update_params_for_auth"),
    "RESTClientObject.request": lambda: wrapped(lambda client: client.rest_client, "request"),
    "pool_manager.urlopen": lambda: wrapped(lambda client: client.rest_client.pool_manager, "urlopen"),
}


@pytest.mark.parametrize("message", REFUSED)
def test_unsupported_settings_are_rejected(message):
    """When the library is given an official `kubernetes` ApiClient with a setting that it cannot apply to its own
    requests, such as a SOCKS proxy, it should raise ConfigError without revealing any secret.
    """
    with pytest.raises(ConfigError, match=message) as caught:
        Borrowed(REFUSED[message]())
    assert "s3cret" not in str(caught.value)


@pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning")
async def test_client_used_for_pod_exec_is_accepted(server):
    """When this library is given an official `kubernetes` ApiClient during or after a pod exec, it should accept the
    client, even though `kubernetes.stream` monkeypatches the client to run the exec.
    """
    servers = []
    subclass = type("Lenient", (kubernetes.client.ApiClient,), {"deserialize": lambda *_: None})
    client = subclass(official_client(server.url).configuration)
    api = kubernetes.client.CoreV1Api(client)

    def during_the_call(_):
        servers.append(Borrowed(api).server)
        raise InterruptedError

    client.configuration.api_key["authorization"] = "Bearer t"
    client.configuration.refresh_api_key_hook = during_the_call
    with pytest.raises(InterruptedError):
        kubernetes.stream.stream(api.connect_get_namespaced_pod_exec, "a", "default")
    assert [*servers, Borrowed(api).server] == [server.url] * 2


@pytest.mark.parametrize("setting", ["ssl_ca_cert", "cert_file"])
async def test_certificate_load_error_names_the_setting(setting):
    """When the `ssl_ca_cert` or `cert_file` of an official ApiClient cannot be loaded, `async with Borrowed(client)`
    should raise a ConfigError that names the setting without quoting its value.
    """
    borrowed = Borrowed(official_client(NOWHERE, **{setting: "s3cret"}))
    with pytest.raises(ConfigError, match=f"cannot load the client's {setting}") as caught:
        await borrowed.__aenter__()
    assert "s3cret" not in str(caught.value)


async def test_invalid_client_argument_is_rejected():
    """When the asyncio adapter `Borrowed` gets something other than a synchronous `kubernetes` ApiClient, such as a
    URL, it should raise TypeError. A client without a host should raise ValueError.
    """
    async with open_client("kubernetes_asyncio", NOWHERE) as asynchronous:
        for wrong in (None, NOWHERE, kubernetes.client.CoreV1Api, kubernetes.client.Configuration(), asynchronous):
            with pytest.raises(TypeError, match="must be an ApiClient of the package `kubernetes`"):
                Borrowed(wrong)
    with pytest.raises(TypeError, match=r"not the class .*CoreV1Api; pass an instance"):
        Borrowed(kubernetes.client.CoreV1Api)
    with pytest.raises(ValueError, match="has no server"):
        Borrowed(kubernetes.client.ApiClient(kubernetes.client.Configuration()))
