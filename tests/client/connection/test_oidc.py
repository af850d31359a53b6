"""How the tokens of an OIDC `auth-provider` are shared and stored. What is sent is compared with kubectl in `tests/real`."""

# ruff: noqa: ASYNC240 - the files are what is tested

import asyncio
import errno
import json
import os
import ssl
import traceback
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from informer import connect, connect_from_data
from informer._codec import kube_yaml
from informer._core import logs
from tests.kubeconfigs import failure, isolate, write
from tests.oidc import EXPIRED, Provider, jwt, serving
from tests.security.tls import Authority, proxy_to
from tests.sending import request


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, ssl.SSLContext]:
    authority = Authority.create(tmp_path_factory.mktemp("oidc") / "authority")
    issued, context = (
        authority.issue("issuer", names="DNS:localhost,DNS:issuer.test"),
        ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER),
    )
    context.load_cert_chain(issued.cert, issued.key)
    return authority.root.cert, context


@pytest.fixture
async def provider(authority: tuple[Path, ssl.SSLContext], monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Provider]:
    monkeypatch.setenv("SSL_CERT_FILE", str(authority[0]))
    async with serving(Provider(), authority[1]) as provider:
        yield provider


@pytest.fixture
def path(monkeypatch: pytest.MonkeyPatch, tmp_path: Path, provider: Provider) -> Path:
    isolate(monkeypatch, tmp_path)
    return write(tmp_path / "config", provider.url, me=provider.user())


async def use(path: Path) -> None:
    async with connect(path) as api:
        await request(api, "GET", "/api", timeout=60)


def stored(path: Path) -> Any:
    return kube_yaml.load(path.read_bytes())["users"][-1]["user"]["auth-provider"]["config"]


HEAD = """\
# Zoë's clusters 🙂
current-context: me
contexts: [{name: me, context: {cluster: c, user: me}}]
clusters: [{name: c, cluster: {server: URL}}]
unknown: 012   # stays
users:
- name: other
  user: {auth-provider: {name: oidc, config: {id-token: a.b.c, refresh-token: s3cret-0}}}
- name: me
  user:
    auth-provider:
      name: oidc
      config:
        idp-issuer-url: URL/realm
        client-id: kube
        client-secret: 's3cret'
"""
NEW = "        id-token: ID\n        refresh-token: REFRESH\n"


@pytest.mark.quick_cases(2)
@pytest.mark.parametrize(("start", "line_break"), [("", "\n"), ("\ufeff", "\r\n")])
@pytest.mark.parametrize(
    "tokens",
    [
        f"        id-token: {EXPIRED}\n        refresh-token: 's3cret-0'\n",
        f"        id-token: >-\n          {EXPIRED}\n        refresh-token: |-\n          s3cret-0\n",
        "        id-token:\n        refresh-token: s3cret-0\n",
        "        refresh-token: s3cret-0\n",
    ],
    ids=["plain", "blocks", "empty", "missing"],
)
async def test_storing_tokens_preserves_the_rest_of_the_file(
    provider: Provider, path: Path, tokens: str, start: str, line_break: str
) -> None:
    """When renewed OIDC tokens are written back to the kubeconfig, the rest of the file, including comments and line
    endings, should stay byte for byte the same.
    """

    def content(tokens: str) -> bytes:
        return f"{start}{HEAD}{tokens}# the end\n".replace("URL", provider.url).replace("\n", line_break).encode()

    path.write_bytes(content(tokens))
    await use(path)
    new = NEW.replace("ID", f'"{provider.issued[0]}"').replace("REFRESH", f'"{provider.refresh_token}"')
    assert path.read_bytes() == content(new)


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(("indent", "by"), [(None, "Zoë"), ("\t", "🙂")])
@pytest.mark.parametrize("token", [None, EXPIRED], ids=["missing", "expired"])
async def test_saving_renewed_tokens_keeps_a_kubeconfig_in_json_format(
    provider: Provider, path: Path, indent: str | None, by: str, token: str | None
) -> None:
    """When renewed OIDC tokens are saved to a kubeconfig in JSON format, the file should remain JSON, with only the
    tokens changed.
    """
    content = json.loads(write(path, provider.url, me=provider.user(**{"id-token": token})).read_text()) | {"by": by}
    path.write_text(json.dumps(content, indent=indent))
    await use(path)
    content["users"][0]["user"] = provider.user(**{"id-token": provider.issued[0]})
    assert json.loads(path.read_text()) == content


@pytest.mark.parametrize(
    ("tokens", "encoding"), [("<<: {refresh-token: s3cret-0}", "utf-8"), ("refresh-token: s3cret-0", "utf-16")]
)
async def test_file_is_reserialized_if_it_cannot_be_edited(
    provider: Provider, path: Path, tokens: str, encoding: str
) -> None:
    """When renewed OIDC tokens cannot be saved by editing the kubeconfig's text, because the file uses UTF-16 or a YAML
    merge (`<<:`), the client should rewrite the whole file and preserve all other values.
    """
    path.write_text(f"{HEAD}        {tokens}\n".replace("URL", provider.url), encoding=encoding)
    expected = kube_yaml.load(path.read_bytes())
    await use(path)
    expected["users"][1]["user"] = provider.user(**{"id-token": provider.issued[0]})
    assert kube_yaml.load(path.read_bytes()) == expected


async def test_tokens_are_stored_atomically(provider: Provider, path: Path) -> None:
    """When the client saves renewed OIDC tokens, it should replace the kubeconfig atomically, and preserve the file's
    mode, its owner and a symlink to it.
    """
    link = path.with_name("link")
    link.symlink_to(path)
    path.chmod(0o640)
    if not os.getuid():
        os.chown(path, 1234, 1234)
    before, content = path.stat(), path.read_bytes()
    with path.open("rb") as reader:
        await use(link)
        assert reader.read() == content
    after = path.stat()
    assert (after.st_mode, after.st_uid, after.st_gid) == (before.st_mode, before.st_uid, before.st_gid)
    assert stored(path)["refresh-token"] == provider.refresh_token
    assert (link.is_symlink(), sorted(one.name for one in path.parent.iterdir())) == (True, ["config", "link"])


@pytest.mark.parametrize("code", [errno.EBUSY, errno.ENOSPC])
async def test_kubeconfig_is_written_in_place_after_ebusy_but_not_after_enospc(
    provider: Provider, path: Path, monkeypatch: pytest.MonkeyPatch, code: int
) -> None:
    """When the kubeconfig cannot be replaced atomically because it is a mount point (EBUSY), renewed OIDC tokens should
    be written into the existing file. If the disk is full (ENOSPC), the file should keep its old tokens.
    """

    def refuse(*_: object) -> None:
        raise OSError(code, os.strerror(code))

    monkeypatch.setattr(Path, "replace", refuse)
    await use(path)
    assert stored(path)["refresh-token"] == (provider.refresh_token if code == errno.EBUSY else "s3cret-0")
    assert list(path.parent.iterdir()) == [path]


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("token", [None, EXPIRED], ids=["missing", "expired"])
async def test_read_only_kubeconfig_keeps_tokens_in_memory(
    provider: Provider, path: Path, caplog: pytest.LogCaptureFixture, token: str | None
) -> None:
    """When a client renews its OIDC tokens but the kubeconfig is read-only, the library should keep the new tokens in
    memory for later clients and log one warning.
    """
    write(path, provider.url, me=provider.user(**{"id-token": token})).chmod(0o400)
    content, provider.lifetime = path.read_bytes(), 5
    await use(path)
    await use(path)
    assert (path.read_bytes(), len(set(provider.received)), len(provider.received)) == (content, 4, 4)
    [warning] = caplog.messages
    assert "cannot store the new refresh-token: the file is read-only" in warning


async def test_warning_of_the_first_renewal_names_the_clients_server(provider, path, caplog):
    """When a task of another cluster connects and cannot store the new tokens, it should name the kubeconfig's server."""
    path.chmod(0o400)
    with logs.working_for("https://management"):
        async with connect(path):
            assert logs.current_server() == "https://management"
    (record,) = caplog.records
    assert "cannot store the new refresh-token" in record.getMessage()
    assert record.api_server == provider.url


async def test_concurrent_clients_share_one_renewal(provider: Provider, path: Path) -> None:
    """When five clients connect concurrently with a kubeconfig whose OIDC token needs renewal, they should send the
    refresh token to the issuer only once.
    """
    await asyncio.gather(*(use(path) for _ in range(5)))
    assert provider.received == ["s3cret-0"]


async def test_kubectl_lock_delays_but_does_not_prevent_storing(provider: Provider, path: Path) -> None:
    """When kubectl's lock file `config.lock` exists, the client should wait before saving renewed OIDC tokens, and
    preserve edits made in the meantime. If the lock is never released, it should save the tokens anyway.
    """
    lock = path.with_name("config.lock")
    lock.touch()
    using = asyncio.create_task(use(path))
    await asyncio.sleep(1)
    assert (provider.received, stored(path)["refresh-token"]) == (["s3cret-0"], "s3cret-0")
    path.write_text(path.read_text().replace("{", '{"preferences": {}, ', 1))
    await using
    assert (stored(path)["refresh-token"], "preferences" in path.read_text()) == (provider.refresh_token, True)
    assert lock.exists()


async def test_tokens_of_another_subject_are_left_alone(provider: Provider, path: Path) -> None:
    """When someone else's OIDC tokens (another `sub` claim) are written to the kubeconfig's user entry, a running
    client should neither use those tokens nor overwrite them with its own.
    """
    provider.lifetime = 5
    async with connect(path) as api:
        theirs = provider.user(**{"id-token": jwt(sub="admin", exp=1), "refresh-token": "theirs"})
        content = write(path, provider.url, me=theirs).read_bytes()
        await request(api, "GET", "/api", timeout=60)
    assert (path.read_bytes(), len(provider.issued), "theirs" in provider.received) == (content, 2, False)


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("meanwhile", ["", "users: [", None], ids=["empty", "half", "missing"])
async def test_tokens_are_stored_once_the_file_is_complete(
    provider: Provider, path: Path, meanwhile: str | None
) -> None:
    """When the kubeconfig is missing or half written while the client renews its OIDC tokens, the client should save
    those tokens once the file is back, without another renewal.
    """
    provider.lifetime = 5
    async with connect(path) as api:
        content, provider.lifetime = path.read_bytes(), 3600
        path.unlink()
        if meanwhile is not None:
            path.write_text(meanwhile)
        await request(api, "GET", "/api", timeout=60)
        path.write_bytes(content)
        await asyncio.sleep(61)
        await request(api, "GET", "/api", timeout=60)
    assert (stored(path)["refresh-token"], len(provider.received)) == (provider.refresh_token, 2)


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("token", [None, EXPIRED], ids=["missing", "expired"])
async def test_restored_kubeconfig_does_not_reuse_a_refresh_token(
    provider: Provider, path: Path, token: str | None
) -> None:
    """When the kubeconfig is repeatedly overwritten with an old copy whose OIDC refresh token is already used, the
    client should keep using its newest refresh token and never send the same token twice.
    """
    content, provider.lifetime = write(path, provider.url, me=provider.user(**{"id-token": token})).read_bytes(), 5
    async with connect(path) as api:
        for _ in range(3):
            path.write_bytes(content)
            await request(api, "GET", "/api", timeout=60)
    assert len(set(provider.received)) == len(provider.received) == 4
    assert stored(path)["refresh-token"] == provider.refresh_token


async def test_refresh_token_is_stored_without_an_id_token(provider: Provider, path: Path) -> None:
    """When the OIDC issuer responds to a renewal with a new refresh token but no ID token, `connect` should fail but
    still save the new refresh token in the kubeconfig.
    """
    provider.habits = frozenset({"no ID token"})
    assert "sent no id_token" in str(await failure(path))
    assert stored(path)["refresh-token"] == provider.refresh_token != "s3cret-0"


async def test_unresponsive_issuer_does_not_block_a_valid_token(provider: Provider, path: Path) -> None:
    """When the OIDC issuer does not respond, a client whose ID token is still valid should keep sending API requests. A
    `connect` call that needs a new token should fail after 60 s.
    """
    provider.lifetime = 100
    async with connect(path) as api:
        provider.silent = True
        await asyncio.sleep(61)
        await request(api, "GET", "/api", timeout=2)
        provider.silent = False
        await asyncio.sleep(61)
        await request(api, "GET", "/api", timeout=2)
        assert len(provider.issued) == 2
    provider.silent = True
    assert "no answer within 60 s" in str(await failure(write(path, provider.url, me=provider.user())))


async def test_closing_during_a_renewal_still_stores_the_token(provider: Provider, path: Path) -> None:
    """When a client is closed while an OIDC renewal is in flight, it should still write the new refresh token to the
    kubeconfig, because the issuer has already consumed the old token.
    """
    provider.lifetime = 100
    async with connect(path) as api:
        provider.delay = 3
        await asyncio.sleep(61)
        await request(api, "GET", "/api", timeout=2)
        assert stored(path)["refresh-token"] != provider.refresh_token
    assert stored(path)["refresh-token"] == provider.refresh_token


@pytest.mark.parametrize(("delay", "ended", "is_stored"), [(3, 3, True), (30, 6, False)])
async def test_cancelled_connect_waits_briefly_for_the_new_token(
    provider: Provider, path: Path, delay: float, ended: float, is_stored: bool
) -> None:
    """When `connect` is cancelled while an OIDC renewal is in flight, it should wait up to 5 s to save the new refresh
    token in the kubeconfig, and then propagate the cancellation.
    """
    provider.delay, loop = delay, asyncio.get_running_loop()
    began = loop.time()
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(use(path), 1)
    assert loop.time() - began == pytest.approx(ended, abs=0.1)
    assert (stored(path)["refresh-token"] == provider.refresh_token) is is_stored


async def test_issuer_is_reached_through_the_environment_proxy(
    provider: Provider, path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """When HTTPS_PROXY is set, the client should reach the OIDC issuer through that proxy. If the proxy rejects the
    request, the error should not contain the proxy password.
    """
    heads: list[bytes] = []
    write(path, provider.url, me=provider.user(**{"idp-issuer-url": "https://issuer.test/realm"}))
    async with proxy_to(int(provider.url.rpartition(":")[2]), heads) as proxy:
        monkeypatch.setenv("HTTPS_PROXY", f"http://me:s3cret@{proxy}")
        assert "through the proxy" in str(await failure(path))
        monkeypatch.setenv("HTTPS_PROXY", f"http://me:p%40ss@{proxy}")
        await use(path)
    assert {head.split()[1] for head in heads} == {b"issuer.test:443"}


async def test_a_cancelled_login_leaves_no_token_in_the_traceback(provider: Provider, path: Path) -> None:
    """When `connect()` is cancelled while waiting for a slow OIDC provider, no local variable in the traceback should
    contain a secret such as the refresh token.
    """
    provider.delay = 30
    with pytest.raises(TimeoutError) as caught:
        await asyncio.wait_for(asyncio.create_task(use(path)), 1)
    report = traceback.TracebackException.from_exception(caught.value.__cause__, capture_locals=True)
    text = "".join(report.format())
    assert "in connect" in text
    assert "s3cret" not in text


async def test_a_failed_early_renewal_is_retried_after_a_delay(provider: Provider, path: Path) -> None:
    """When the OIDC issuer rejects the renewal of an ID token that has not expired yet, the client should retry the
    renewal after 10 s instead of on every API request.
    """
    provider.lifetime = 100
    async with connect(path) as api:
        valid = provider.refresh_token
        provider.refresh_token = "another"
        await asyncio.sleep(61)
        await request(api, "GET", "/api", timeout=60)
        assert valid in provider.received
        provider.received.clear()
        for _ in range(5):
            await request(api, "GET", "/api", timeout=60)
        assert provider.received == []
        provider.refresh_token = valid
        await asyncio.sleep(10)
        await request(api, "GET", "/api", timeout=60)
    assert len(provider.issued) == 2


async def test_clients_of_a_kubeconfig_in_memory_share_one_renewal(provider: Provider, path: Path) -> None:
    """When three concurrent `connect_from_data` calls get the same kubeconfig content, they should send its OIDC
    refresh token to the issuer only once.
    """

    async def use_content() -> None:
        async with connect_from_data(path.read_bytes(), allow_auth_provider=True) as api:
            await request(api, "GET", "/api", timeout=60)

    await asyncio.gather(*(use_content() for _ in range(3)))
    assert provider.received == ["s3cret-0"]


async def test_notes_after_a_separator_survive_a_renewal(provider: Provider, path: Path) -> None:
    """When a kubeconfig has free text after a YAML `---` separator, saving renewed OIDC tokens should preserve that
    text.
    """
    notes = "---\n@team: todo: rotate\n"
    path.write_bytes(f"{HEAD}        refresh-token: s3cret-0\n{notes}".replace("URL", provider.url).encode())
    await use(path)
    assert stored(path)["refresh-token"] == provider.refresh_token
    assert path.read_bytes().endswith(notes.encode())
