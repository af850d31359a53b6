"""What `informer.connect` means."""

import json

import pytest
from kubernetes_asyncio.client import CoreV1Api
from kubernetes_asyncio.config import ConfigException

import informer
from tests.released.shop_operator import CONFIG_MAPS


@pytest.fixture(autouse=True)
def kubeconfig(server, tmp_path, monkeypatch):
    """A file with the contexts `fake` and `books`, which KUBECONFIG names."""
    server.tokens = {"let-me-in"}
    path = server.kubeconfig(tmp_path / "config", token="let-me-in")
    config = json.loads(path.read_text())
    config["contexts"].append({"name": "books", "context": {**config["contexts"][0]["context"], "namespace": "books"}})
    path.write_text(json.dumps(config))
    monkeypatch.setenv("KUBECONFIG", str(path))
    monkeypatch.delenv("KUBERNETES_SERVICE_HOST", raising=False)
    return path


async def test_current_context(server):
    """When it gets no argument, it should send nothing yet, and informers should log in as the current context's user."""
    server.create(CONFIG_MAPS, {"metadata": {"name": "a"}})
    async with informer.connect() as api:
        assert (api.context, api.namespace, server.requests) == ("fake", "default", [])
        async with informer.InformerFactory(api) as factory:
            configs = factory.informer(CONFIG_MAPS)
            await factory.wait_for_sync(timeout=30)
            assert list(configs.lister.keys()) == ["default/a"]


async def test_file_and_context(server, kubeconfig, monkeypatch):
    """When a file and a context are named, it should use those, and serve the generated classes of kubernetes-asyncio."""
    monkeypatch.setenv("KUBECONFIG", str(kubeconfig.with_name("missing")))
    for namespace in ("default", "books"):
        server.create(CONFIG_MAPS, {"metadata": {"name": f"in-{namespace}", "namespace": namespace}})
    async with informer.connect(kubeconfig=kubeconfig, context="books") as api:
        found = await CoreV1Api(api).list_namespaced_config_map(api.namespace)
    assert [one.metadata.name for one in found.items] == ["in-books"]


async def test_unknown_context(kubeconfig):
    """When there is no such context, it should raise a ConfigError that names it and catches as a ConfigException."""
    with pytest.raises(informer.ConfigError, match="toys") as raised:
        async with informer.connect(kubeconfig, "toys"):
            pass
    assert isinstance(raised.value, ConfigException)
