"""`informer.connect` from a kubeconfig to the first request."""

from pathlib import Path

import pytest

from informer import InformerFactory, connect
from informer.testing import FakeApiServer
from tests.kubeconfigs import isolate
from tests.support import PODS


async def test_connect_sends_nothing_until_an_informer_lists(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """When `connect()` is entered, it should send no request, and an informer should then use the context's token."""
    isolate(monkeypatch, tmp_path)
    async with FakeApiServer([PODS]) as server:
        server.tokens = {"let-me-in"}
        server.create(PODS, {"metadata": {"name": "a"}})
        monkeypatch.setenv("KUBECONFIG", str(server.kubeconfig(tmp_path / "config", token="let-me-in")))
        async with connect() as api:
            assert server.requests == []
            async with InformerFactory(api) as factory:
                pods = factory.informer(PODS)
                await factory.wait_for_sync(timeout=30)
                assert list(pods.lister.keys()) == ["default/a"]
