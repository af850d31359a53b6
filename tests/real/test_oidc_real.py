"""An OIDC `auth-provider`, compared with kubectl on the same kubeconfig and an identically configured provider."""

import asyncio
import ssl
import subprocess
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest
from attrs import Factory, frozen

from informer import ApiError, ConfigError, connect
from informer._codec import kube_yaml
from tests.kubeconfigs import data, isolate, write
from tests.oidc import Provider, jwt, serving
from tests.processes import finished
from tests.real.clusters import GIVE_UP_SECONDS
from tests.security.tls import Authority
from tests.sending import request

pytestmark = [pytest.mark.real, pytest.mark.one_client, pytest.mark.usefixtures("core_kubeconfig")]

FILE, DATA = "idp-certificate-authority", "idp-certificate-authority-data"


@frozen
class Case:
    """`config` is laid over a user whose token has expired. Of the `certificate`, see `certificates`."""

    works: bool
    habits: tuple[str, ...] = ()
    config: dict[str, Any] = Factory(dict)
    client: tuple[str, str] = ("kube", "s3cret")
    certificate: str = "good"
    system_trusts: bool = False


CASES = {
    "single-use token": Case(True),
    "reusable token": Case(True, ("reusable",)),
    "no ID token yet": Case(True, config={"id-token": None}),
    "ID token without an end": Case(True, config={"id-token": jwt(sub="me")}),
    "public client": Case(True, ("client in form",), client=("kube", "")),
    "client in the form": Case(True, ("client in form",)),
    "client in the header": Case(True, ("client in header",), client=("https://kube", "s3cret +%:é/~*")),
    "refusal as 200": Case(True, ("client in form", "always 200")),
    "answer as a form": Case(True, ("form",)),
    "description without a login": Case(True, ("public description",)),
    "description of another type": Case(True, ("no JSON type",)),
    "redirects": Case(True, ("moved", "moved endpoint")),
    "authority as data": Case(True, config={FILE: None, DATA: "authority"}),
    "data before the file": Case(True, config={FILE: "stranger/ca.crt", DATA: "authority"}),
    "authority of the system": Case(True, config={FILE: None}, system_trusts=True),
    "unknown authority": Case(False, config={FILE: None}),
    "another authority": Case(False, config={FILE: "stranger/ca.crt"}, system_trusts=True),
    "missing authority": Case(False, config={FILE: "missing"}, system_trusts=True),
    "certificate of another host": Case(False, certificate="other host"),
    "host in the common name only": Case(False, certificate="common name"),
    "expired certificate": Case(False, certificate="expired"),
    "used token": Case(False, config={"refresh-token": "s3cret-used"}),
    "wrong secret": Case(False, config={"client-secret": "s3cret-wrong"}),
    "no refresh token": Case(False, config={"refresh-token": None}),
    "no issuer": Case(False, config={"idp-issuer-url": None}),
    "no client": Case(False, config={"client-id": None}),
    "no JWT": Case(False, config={"id-token": "s3cret"}),
    "no ID token in the answer": Case(False, ("no ID token", "reusable")),
    "no endpoint": Case(False, ("no endpoint",)),
    "login page": Case(False, ("login page",)),
    "endless redirects": Case(False, ("circle",)),
}


@pytest.fixture(scope="module")
def home(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("oidc")


@pytest.fixture(scope="module")
def certificates(home: Path) -> dict[str, ssl.SSLContext]:
    Authority.create(home / "stranger")
    authority, contexts = Authority.create(home / "authority"), {}
    for name, names, seconds in (
        ("good", "DNS:localhost", 9999),
        ("other host", "DNS:other.test", 9999),
        ("common name", "email:a@other.test", 9999),
        ("expired", "DNS:localhost", -60),
    ):
        issued = authority.issue("localhost", names=names, seconds=seconds)
        contexts[name] = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        contexts[name].load_cert_chain(issued.cert, issued.key)
    return contexts


@pytest.fixture(autouse=True)
def _at_home(monkeypatch: pytest.MonkeyPatch, home: Path) -> None:
    isolate(monkeypatch, home)
    monkeypatch.chdir(home)


async def kubectl(path: Path) -> bool:
    process = await asyncio.create_subprocess_exec(
        *("kubectl", "get", "--raw=/api", f"--kubeconfig={path}"),
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
    )
    await finished(process, GIVE_UP_SECONDS)
    return not process.returncode


async def ours(path: Path) -> bool:
    try:
        async with connect(path) as api:
            await request(api, "GET", "/api", timeout=GIVE_UP_SECONDS)
    except (ConfigError, ApiError) as error:
        text = str(error)
    else:
        return True
    assert (text.isprintable(), "; " in text, str(path) in text, "s3cret" in text) == (True, True, True, False), text
    return False


def kubeconfig(path: Path, provider: Provider, config: dict[str, Any]) -> Path:
    config = {FILE: "authority/ca.crt"} | config  # from the working directory, unlike all other paths
    if DATA in config:
        config[DATA] = data(Path(config[DATA], "ca.crt"))
    write(path, {"server": provider.url, "insecure-skip-tls-verify": True}, me=provider.user(**config))
    path.write_text(kube_yaml.dump(kube_yaml.load(path.read_text())))
    return path


@pytest.mark.parametrize("name", CASES)
async def test_expired_id_token_is_refreshed_as_in_kubectl(
    name: str, certificates: dict[str, ssl.SSLContext], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """When a kubeconfig's OIDC ID token has expired, the client should refresh it just as kubectl does. For example,
    both should follow the provider's redirects, and both should fail if its certificate is untrusted.
    """
    case = CASES[name]
    monkeypatch.setenv("SSL_CERT_FILE", f"{'authority' if case.system_trusts else 'stranger'}/ca.crt")

    async def outcome(program: Callable[[Path], Awaitable[bool]]) -> object:
        async with serving(Provider(frozenset(case.habits), case.client), certificates[case.certificate]) as provider:
            path = kubeconfig(tmp_path / program.__name__, provider, case.config)
            assert await program(path) == case.works, program.__name__
            if case.works:
                assert await kubectl(path)
            [user] = kube_yaml.load(path.read_text())["users"]
            stored = user["user"]["auth-provider"]["config"]
            tokens = (stored.get("refresh-token"), stored.get("id-token") in provider.issued)
            return provider.received, tokens, sorted(stored)

    assert await outcome(kubectl) == await outcome(ours)


@pytest.mark.parametrize(("seconds", "renewals"), [(5, 1), (110, 0)])
async def test_id_token_is_refreshed_as_late_as_in_kubectl(
    certificates: dict[str, ssl.SSLContext], tmp_path: Path, seconds: int, renewals: int
) -> None:
    """When an OIDC ID token expires in 5 s, both our client and kubectl should refresh it. With 110 s left, neither
    should.
    """
    for program in (kubectl, ours):
        token = jwt(sub="me", exp=time.time() + seconds)
        async with serving(Provider(issued=[token]), certificates["good"]) as provider:
            assert await program(kubeconfig(tmp_path / "config", provider, {"id-token": token}))
        assert len(provider.received) == renewals


async def test_single_use_refresh_tokens_are_shared_with_kubectl(
    certificates: dict[str, ssl.SSLContext], tmp_path: Path
) -> None:
    """When kubectl and our client share a kubeconfig and take turns refreshing the OIDC token, each should use the
    single-use refresh token that the other saved there.
    """
    async with serving(Provider(lifetime=5), certificates["good"]) as provider:
        path = kubeconfig(tmp_path / "config", provider, {})
        async with connect(path) as api:
            for _ in range(3):
                assert await kubectl(path)
                await request(api, "GET", "/api", timeout=GIVE_UP_SECONDS)
    assert len(set(provider.received)) == len(provider.received) == 7
