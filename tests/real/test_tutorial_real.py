"""The tutorial on a real API server: with the page's CRD, its operator publishes a website and writes its status."""

import asyncio
import importlib
from typing import Any

import pytest
import yaml
from kubernetes_asyncio.client import ApiException

from informer.controller import Manager
from tests.docs.pages import DOCS, blocks
from tests.real.clusters import CRDS, GIVE_UP_SECONDS, Cluster

pytestmark = pytest.mark.real


@pytest.fixture
def tutorial(monkeypatch: pytest.MonkeyPatch) -> Any:
    monkeypatch.syspath_prepend(DOCS / "examples")
    return importlib.import_module("tutorial")


async def test_tutorial_operator_writes_the_config_map_and_status(core: Cluster, tutorial: Any) -> None:
    """When a custom resource of the tutorial's kind Website is created, the tutorial's operator should create a
    ConfigMap for it and write its status. The CRD's schema should prune none of the status fields, and its
    columns should show the page's table.
    """
    crd = yaml.safe_load((DOCS / "examples" / "websites.crd.yaml").read_text())
    await core.lock(crd["metadata"]["name"])
    try:
        await core.get(CRDS, crd["metadata"]["name"])
    except ApiException as error:
        assert error.status == 404
    else:
        pytest.skip("the cluster has websites of its own")
    await core.install(crd, tutorial.WEBSITES)
    namespace = await core.namespace()
    await core.create(
        tutorial.WEBSITES, {"metadata": {"name": "shop", "namespace": namespace}, "spec": {"domain": "shop.example"}}
    )
    manager = Manager("websites", api=core.client, leader_election=False, port=None)
    running = asyncio.create_task(tutorial.run(manager))
    async with asyncio.timeout(GIVE_UP_SECONDS):
        while "status" not in (site := await core.get(tutorial.WEBSITES, "shop", namespace=namespace)):  # noqa: ASYNC110
            await asyncio.sleep(0.1)
    blog = {"metadata": {"name": "blog", "namespace": namespace}, "spec": {"domain": "blog.example", "refresh": "1"}}
    await core.create(tutorial.WEBSITES, blog)
    await core.discovered(tutorial.WEBSITES)
    await core.kubectl("wait", "--for=condition=Ready=false", "websites.example.test/blog", "-n", namespace)
    table = await core.kubectl("get", "websites.example.test", "-n", namespace)
    await core.delete(tutorial.WEBSITES, "blog", namespace=namespace)
    config_map = await core.get(tutorial.CONFIG_MAPS, "shop-site", namespace=namespace)
    await core.delete(tutorial.WEBSITES, "shop", namespace=namespace)
    async with asyncio.timeout(GIVE_UP_SECONDS):
        while (await core.request("GET", tutorial.WEBSITES.path(namespace)))["items"]:  # noqa: ASYNC110
            await asyncio.sleep(0.1)
    await manager.stop()
    await running
    assert config_map["data"] == {"site.conf": "server_name shop.example; refresh 600;"}
    without_age = [line.split()[:-1] for line in table.splitlines()]
    assert without_age == [line.split() for line in blocks("tutorial", "text")[1].splitlines()]
    (ready,) = site["status"].pop("conditions")
    assert site["status"] == {"domain": "shop.example"}
    assert ready.keys() == {"type", "status", "reason", "message", "lastTransitionTime", "observedGeneration"}
