"""Fixtures for tests against real API servers: those whose kubeconfigs INFORMER_TEST_KUBECONFIGS names.

`nox -s real` starts `tests.controlplane` and names it. Without one, every test here is skipped, and says so.
A server that is named and does not answer is a failure, not a skip.

Every test runs once with each client that a user may bring, unless it is marked `one_client`.

Tests share these servers and run in parallel. To kill or compact a server, or to give it flags, use `servers.own_server`.
"""

import asyncio
import functools
import os
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest
from kubernetes_asyncio.client import ApiException

from informer._cache.backoff import RetryDelays
from tests.clients import CLIENTS
from tests.real.clusters import NONE_NAMED, Cluster, cluster_of, kubeconfigs

SLOWEST_FILES = {
    "test_drain_beside_kubectl_real.py",
    "test_eviction_alert_real.py",
    "test_maintenance_real.py",
    "test_operator_real.py",
    "test_other_reconciles_real.py",
    "test_races_real.py",
    "test_resilience_real.py",
    "test_second_client_real.py",
    "test_tenants_real.py",
    "test_two_clusters_real.py",
    "test_unreadable_real.py",
    "test_upgrade_real.py",
    "test_waits_real.py",
}
"""These take minutes, so they run first. Otherwise one process would still be at them while the others are idle."""


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "one_client: runs once, because the choice of client does not matter to it")


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    if "kubeconfig" in metafunc.fixturenames:
        files = kubeconfigs()
        if files:
            metafunc.parametrize("kubeconfig", files, ids=[file.parent.name for file in files])
        else:
            metafunc.parametrize("kubeconfig", [pytest.param(None, marks=pytest.mark.skip(reason=NONE_NAMED))])
    if "package" in metafunc.fixturenames and not metafunc.definition.get_closest_marker("one_client"):
        metafunc.parametrize("package", CLIENTS)


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    here = Path(__file__).parent
    for item in items:
        if here in item.path.parents:
            item.add_marker(pytest.mark.real)
    items.sort(key=lambda item: item.path.name not in SLOWEST_FILES)


@functools.cache
def _kind(kubeconfig: Path) -> str:
    """The name of the fixture that this server is for."""

    async def ask() -> str:
        async with cluster_of(kubeconfig, core=False, package="kubernetes_asyncio") as server:
            try:
                await server.request("GET", "/api")
            except ApiException as error:
                if error.status == 404:
                    return "crd"
                raise
            minor = int((await server.request("GET", "/version"))["minor"].rstrip("+"))
            return "old" if minor <= 20 else "core"

    with asyncio.Runner() as runner:
        return runner.run(ask())


def _find(kind: str, description: str) -> Path:
    for file in kubeconfigs():
        if _kind(file) == kind:
            return file
    pytest.skip(f"INFORMER_TEST_KUBECONFIGS names no {description}" if kubeconfigs() else NONE_NAMED)


@pytest.fixture(autouse=True, scope="module")
def _kubectl() -> Iterator[None]:
    """The kubectl of the control plane comes first on PATH."""
    with pytest.MonkeyPatch.context() as patch:
        for file in kubeconfigs():
            if (file.parent / "bin/kubectl").exists():
                patch.setenv("PATH", str(file.parent / "bin"), prepend=os.pathsep)
        yield


@pytest.fixture(autouse=True)
def _short_backoff(monkeypatch: pytest.MonkeyPatch) -> None:
    """An informer tries again after 4 s at most, not after a minute. How delays grow is shown on the virtual clock."""
    monkeypatch.setattr("informer._cache.reflector.RetryDelays", lambda rng, **_: RetryDelays(cap=2.0, rng=rng))


@pytest.fixture
def package() -> str:
    """Whose `ApiClient` is handed to the library."""
    return "kubernetes_asyncio"


@pytest.fixture
def core_kubeconfig() -> Path:
    return _find("core", "cluster")


@pytest.fixture
def realapi_cluster(core_kubeconfig: Path) -> None:
    """Skips the test on a cluster such as kind."""
    if not core_kubeconfig.with_name("kubelet.pid").exists():
        pytest.skip("needs the simulated nodes or the static tokens of tests.controlplane")


@pytest.fixture
def old_kubeconfig() -> Path:
    return _find("old", "API server of Kubernetes 1.20, which comes from ../shared")


@pytest.fixture
def crd_kubeconfig() -> Path:
    return _find("crd", "apiextensions-apiserver of Kubernetes 1.36, which comes from ../shared")


@pytest.fixture
def serves_core(kubeconfig: Path) -> bool:
    """Whether the server of this test has core/v1."""
    return _kind(kubeconfig) != "crd"


@pytest.fixture
async def cluster(kubeconfig: Path, serves_core: bool, package: str) -> AsyncIterator[Cluster]:
    """Each server in turn: for what must work with every version of Kubernetes."""
    async with cluster_of(kubeconfig, core=serves_core, package=package) as made:
        yield made


@pytest.fixture
async def core(core_kubeconfig: Path, package: str) -> AsyncIterator[Cluster]:
    """A whole control plane: garbage collector, scheduler and all other controllers act on what the test creates."""
    async with cluster_of(core_kubeconfig, core=True, package=package) as made:
        yield made


@pytest.fixture
async def old(old_kubeconfig: Path, package: str) -> AsyncIterator[Cluster]:
    """The API server of Kubernetes 1.20, without controllers: for tests that are about old servers."""
    async with cluster_of(old_kubeconfig, core=True, package=package) as made:
        yield made


@pytest.fixture
async def crd(crd_kubeconfig: Path, package: str) -> AsyncIterator[Cluster]:
    """The server of custom resources."""
    async with cluster_of(crd_kubeconfig, core=False, package=package) as made:
        yield made
