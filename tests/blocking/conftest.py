"""A fake API server in a thread, and each kind of client for it. No test may leave a thread behind."""

import pytest

from informer import blocking
from informer.resources import PODS
from informer.testing import FakeApiServer
from tests.blocking.support import no_thread_left, open_client, pod


@pytest.fixture
def server():
    with no_thread_left(), FakeApiServer([PODS]) as server:
        server.create(PODS, pod("a"))
        server.create(PODS, pod("b"))
        yield server


@pytest.fixture
def kubeconfig(server, tmp_path):
    return server.kubeconfig(tmp_path / "kubeconfig")


@pytest.fixture(params=["connection", "official"])
def client(request, kubeconfig):
    with open_client(request.param, kubeconfig) as client:
        yield client


@pytest.fixture
def factory(client):
    with blocking.InformerFactory(client) as factory:
        yield factory


@pytest.fixture
def pods(factory):
    pods = factory.informer(PODS)
    factory.wait_for_sync()
    return pods
