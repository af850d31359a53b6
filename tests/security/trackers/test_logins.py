"""A failed login gives an error tracker no credential."""

import asyncio
import base64

import pytest

from informer import ApiError, ApiListerWatcher, ConfigError, ListOptions, blocking, connect, connect_from_data
from tests.clients import open_client
from tests.kubeconfigs import Plugin, isolate, write
from tests.oidc import EXPIRED, Provider, serving
from tests.security.secrets import ENCODED, PASSWORD, SECRETS, TOKEN
from tests.security.tls import Authority
from tests.security.trackers.programs import logged

BASIC = base64.b64encode(f"kube:{PASSWORD}".encode()).decode()


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    authority = Authority.create(tmp_path_factory.mktemp("trackers") / "authority")
    return {"idp-certificate-authority": authority.root.cert}, authority.server_context(demand=False)


@pytest.fixture
async def provider(authority, monkeypatch, tmp_path):
    isolate(monkeypatch, tmp_path)
    async with serving(Provider(client=("kube", PASSWORD), refresh_token=TOKEN), authority[1]) as provider:
        yield provider


@pytest.mark.quick_cases(1)
@pytest.mark.real_time
@pytest.mark.parametrize("source", ["file", "data", "blocking"])
@pytest.mark.parametrize(
    "login", ["untrusted issuer", "refused grant", "exec", "gcp", "token", "token file", "certificate"]
)
async def test_failed_login_reaches_only_the_caller(tracker, provider, authority, tmp_path, login, source):
    """When a login fails, it should cause no event but the one that the caller logs, which has no credential."""
    plugin = Plugin(tmp_path / "plugin")
    plugin.runs(f"echo {TOKEN}")
    (tmp_path / "token").write_text(f"{TOKEN}\nmore")
    user = {
        "untrusted issuer": provider.user(),
        "refused grant": provider.user(**authority[0], **{"refresh-token": f"{TOKEN}-used"}),
        "exec": plugin.user,
        "gcp": {"auth-provider": {"name": "gcp", "config": {"access-token": TOKEN, "expiry": "2001-01-01T00:00:00Z"}}},
        "token": {"token": f"{TOKEN}\nmore"},
        "token file": {"tokenFile": tmp_path / "token"},
        "certificate": {"client-certificate-data": ENCODED, "client-key-data": ENCODED},
    }[login]
    path = write(tmp_path / "config", provider.url, me=user)
    allowed = {"allow_exec": True, "allow_auth_provider": True, "allow_files": True}
    with logged(ConfigError):
        if source == "blocking":
            await asyncio.to_thread(blocking.connect, path)
        else:
            async with connect(path) if source == "file" else connect_from_data(path.read_bytes(), **allowed):
                pass
    assert tracker.leaks(BASIC, EXPIRED) == []
    assert len(tracker.events) == 1


@pytest.mark.quick_cases(1)
@pytest.mark.real_time
@pytest.mark.parametrize("login", ["oidc", "exec", "token", "basic", "own client"])
async def test_failed_renewal_reaches_only_the_caller(tracker, server, provider, authority, tmp_path, login):
    """When credentials are rejected and cannot be renewed, it should cause only the caller's event, without them."""
    server.tokens = {"another"}
    provider.lifetime = 1
    plugin = Plugin(tmp_path / "plugin", token=TOKEN)
    users = {"exec": plugin.user, "token": {"token": TOKEN}, "basic": {"username": "kube", "password": PASSWORD}}
    path = write(tmp_path / ".kube/config", server.url, me=users.get(login) or provider.user(**authority[0]))
    client = open_client("kubernetes_asyncio", server.url, token=EXPIRED) if login == "own client" else connect(path)
    async with client as api:
        provider.refresh_token = "revoked"
        plugin.runs("cat answer; exit 1")
        with logged(ApiError):
            await ApiListerWatcher(api, SECRETS).list(ListOptions())
    assert tracker.leaks(BASIC, EXPIRED, *provider.issued, *provider.received) == []
    assert len(tracker.events) == 1


async def test_cancelled_renewal_stores_its_tokens(tracker, provider, authority, tmp_path):
    """When `connect` is cancelled after the issuer has consumed the refresh token, it should store the new tokens."""
    provider.delay = 3
    path = write(tmp_path / "config", provider.url, me=provider.user(**authority[0]))
    with logged(TimeoutError):
        async with asyncio.timeout(1), connect(path):
            pass
    assert provider.issued[0] in path.read_text()
    assert tracker.leaks(BASIC, EXPIRED, provider.refresh_token, *provider.issued) == []
