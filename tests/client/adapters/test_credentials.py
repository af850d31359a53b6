"""Expired credentials are refreshed from the kubeconfig, and never replaced by those of another user."""

import asyncio
import base64
import json
import os
import sys
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from informer import ApiError, ApiListerWatcher, InformerFactory, ListOptions
from informer.testing import FakeApiServer
from tests.clients import CLIENTS, open_client, open_configured
from tests.support import WIDGETS

PLUGIN = """
import json, pathlib, sys
with open(sys.argv[2], "a") as runs: runs.write("x")
status = {"token": pathlib.Path(sys.argv[1]).read_text(), "expirationTimestamp": "2999-01-01T00:00:00Z"}
print(json.dumps({"apiVersion": "client.authentication.k8s.io/v1", "kind": "ExecCredential", "status": status}))
"""

# An exec plugin is another process.
pytestmark = [pytest.mark.parametrize("client", CLIENTS), pytest.mark.real_time]


@pytest.fixture
async def server() -> AsyncIterator[FakeApiServer]:
    async with FakeApiServer([WIDGETS]) as server:
        server.create(WIDGETS, {"metadata": {"name": "a"}})
        yield server


class Home:
    """A kubeconfig whose users are exec plugins, or have tokens of their own."""

    def __init__(self, folder: Path, server: str) -> None:
        self.kubeconfig, self.token, self.runs = folder / "config", folder / "token", folder / "runs"
        (folder / "plugin.py").write_text(PLUGIN)
        args = [str(folder / "plugin.py"), str(self.token), str(self.runs)]
        self.plugin: dict[str, dict[str, Any]] = {
            "exec": {"apiVersion": "client.authentication.k8s.io/v1", "command": sys.executable, "args": args}
        }
        self.relative_command = os.path.relpath(sys.executable, folder)
        self.server = server
        self.write(robot=self.plugin)

    def write(self, **users: object) -> None:
        content = {
            "clusters": [{"name": "c", "cluster": {"server": self.server}}],
            "users": [{"name": name, "user": user} for name, user in users.items()],
            "contexts": [{"name": name, "context": {"cluster": "c", "user": name}} for name in users],
            "current-context": next(iter(users)),
        }
        self.kubeconfig.write_text(json.dumps(content))


@pytest.fixture
def home(tmp_path: Path, server: FakeApiServer, monkeypatch: pytest.MonkeyPatch) -> Home:
    home = Home(tmp_path, server.url)
    monkeypatch.setenv("KUBECONFIG", str(home.kubeconfig))
    return home


def jwt(subject: str, serial: int = 0) -> str:
    claims = json.dumps({"sub": subject, "jti": str(serial)}).encode()
    return f"e30.{base64.urlsafe_b64encode(claims).decode().rstrip('=')}.c2ln"


@pytest.mark.long
async def test_exec_plugin_runs_once_for_all_informers(client: str, server: FakeApiServer, home: Home) -> None:
    """When several informers share a client and its token expires, the kubeconfig's exec plugin should run once to
    renew the token, not once per informer.
    """
    home.token.write_text("t-1")
    server.tokens = {"t-2"}
    async with await open_configured(client, str(home.kubeconfig)) as api:
        home.token.write_text("t-2")
        async with InformerFactory(api) as factory:
            informers = [factory.informer(WIDGETS, namespace=name) for name in ("default", "other", None)]
            await factory.wait_for_sync(timeout=20)
            assert informers[0].lister.list()
    assert home.runs.read_text() == "xx", "once by the client, once after the 401s"


@pytest.mark.quick_cases(1)
async def test_relative_plugin_is_found_in_a_merged_kubeconfig(
    client: str, server: FakeApiServer, home: Home, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """When KUBECONFIG lists several files and one names an exec plugin by a relative path, a token refresh should look
    for the plugin relative to that file.
    """
    (tmp_path / "empty").touch()
    monkeypatch.setenv("KUBECONFIG", f"{tmp_path / 'empty'}{os.pathsep}{home.kubeconfig}")
    home.plugin["exec"]["command"] = home.relative_command
    home.write(robot=home.plugin)
    home.token.write_text("t-2")
    server.tokens = {"t-2"}
    async with open_client(client, server.url, token="t-1") as api:
        with pytest.raises(ApiError):
            await ApiListerWatcher(api, WIDGETS).list(ListOptions())
        assert api.configuration.api_key["BearerToken"] == "Bearer t-2"


@pytest.mark.quick_cases(1)
async def test_unchanged_token_raises_the_401_and_logs_advice(
    client: str, server: FakeApiServer, home: Home, caplog: pytest.LogCaptureFixture
) -> None:
    """When a list gets a 401 and the kubeconfig's exec plugin returns the same token again, ApiListerWatcher should
    raise the 401 and log advice to log in again, without logging the token.
    """
    home.token.write_text("t-1")
    server.tokens = {"t-2"}
    async with await open_configured(client, str(home.kubeconfig)) as api:
        with pytest.raises(ApiError) as caught:
            await ApiListerWatcher(api, WIDGETS).list(ListOptions())
    assert caught.value.status == 401
    assert "has no newer one; log in again" in caplog.text
    assert "t-1" not in caplog.text


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    ("refused", "offered", "accepted"),
    [
        (jwt("robot"), jwt("robot", 1), True),
        (jwt("robot"), jwt("admin"), False),
        (jwt("robot"), "opaque", False),
        ("opaque-1", "opaque-2", True),
    ],
)
async def test_token_of_another_subject_is_not_adopted(
    client: str, server: FakeApiServer, home: Home, refused: str, offered: str, accepted: bool
) -> None:
    """When a JWT for `robot` gets a 401 and the default kubeconfig supplies a token for another subject, such as
    `admin`, ApiListerWatcher should not switch to that token.
    """
    home.token.write_text(offered)
    server.tokens = {offered}
    async with open_client(client, server.url, token=refused) as api:
        source = ApiListerWatcher(api, WIDGETS)
        with pytest.raises(ApiError):
            await source.list(ListOptions())
        assert api.configuration.api_key["BearerToken"] == f"Bearer {offered if accepted else refused}"


@pytest.mark.quick_cases(1)
async def test_token_is_refreshed_only_from_an_unambiguous_user(client: str, server: FakeApiServer, home: Home) -> None:
    """When a token gets a 401 and could have come from either of two kubeconfig users, the client should not refresh
    it, because that might switch identities. With only one candidate, it should load that user's token.
    """
    home.token.write_text("fresh")
    server.tokens = {"fresh"}
    cases: list[tuple[dict[str, Any], str, str]] = [
        ({"robot": home.plugin, "viewer": {"token": "fixed"}}, "expired", "fresh"),
        ({"robot": home.plugin, "viewer": {"token": "fixed"}}, "fixed", "fixed"),
        ({"robot": home.plugin, "admin": home.plugin}, "expired", "expired"),
        ({"viewer": {"token": "rotated"}, "other": {"username": "x"}}, "expired", "rotated"),
    ]
    for users, before, after in cases:
        home.write(**users)
        async with open_client(client, server.url, token=before) as api:
            with pytest.raises(ApiError):
                await ApiListerWatcher(api, WIDGETS).list(ListOptions())
            assert api.configuration.api_key["BearerToken"] == f"Bearer {after}", users


@pytest.mark.quick_cases(3)
@pytest.mark.parametrize("content", ["", "[]", "contexts: 5", "contexts: [{}]", "a: [", "\xff"])
async def test_malformed_kubeconfig_does_not_mask_the_401(
    client: str, server: FakeApiServer, home: Home, content: str
) -> None:
    """When a LIST gets a 401 and the token cannot be refreshed because the default kubeconfig is empty or malformed,
    the caller should get the 401, not a kubeconfig error.
    """
    home.kubeconfig.write_bytes(content.encode("latin-1"))
    server.tokens = {"other"}
    async with open_client(client, server.url, token="t-1") as api:
        with pytest.raises(ApiError, match="Unauthorized"):
            await ApiListerWatcher(api, WIDGETS).list(ListOptions())


@pytest.mark.long
async def test_401_calls_the_users_callback_instead_of_the_exec_plugin(
    client: str, server: FakeApiServer, home: Home
) -> None:
    """When an `InformerFactory` is given an `on_unauthorized` callback, its informers should handle a 401 by calling
    the callback instead of running the kubeconfig's exec plugin.
    """
    server.tokens = {"t-2"}
    asked: list[str] = []
    async with open_client(client, server.url, token="t-1") as api:

        async def fetch() -> None:
            asked.append("fetch")
            api.configuration.api_key["BearerToken"] = "Bearer t-2"
            await asyncio.sleep(0)

        async with InformerFactory(api, on_unauthorized=fetch) as factory:
            factory.informer(WIDGETS)
            await factory.wait_for_sync(timeout=20)
    assert asked == ["fetch"]
    assert not home.runs.exists()


@pytest.mark.parametrize("in_kubeconfig", ["t-1", "t-2"], ids=["same token", "new token"])
async def test_api_key_prefix_is_not_doubled(
    client: str, server: FakeApiServer, home: Home, in_kubeconfig: str
) -> None:
    """When a client with the `api_key_prefix` "Bearer" reloads its token from the kubeconfig after a 401, it should
    send `Bearer <token>`, not `Bearer Bearer <token>`.
    """
    home.write(robot={"token": in_kubeconfig})
    server.tokens = {"another"}
    settings = {"api_key": {"BearerToken": "t-1"}, "api_key_prefix": {"BearerToken": "Bearer"}}
    async with open_client(client, server.url, **settings) as api:
        source = ApiListerWatcher(api, WIDGETS)
        with pytest.raises(ApiError, match="401"):
            await source.list(ListOptions())
        server.tokens = {in_kubeconfig}
        await source.list(ListOptions())
        assert api.configuration.api_key == {"BearerToken": in_kubeconfig}
