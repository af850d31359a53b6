import asyncio

import pytest
from kubernetes_asyncio.client import ApiClient

from informer import InformerFactory
from informer.resources import PODS
from informer.testing import FakeApiServer


@pytest.mark.asyncio
@pytest.mark.usefixtures("virtual_loop")
async def test_an_outage_of_half_an_hour(
    fake_api_server: FakeApiServer, fake_api_client: ApiClient
) -> None:
    fake_api_server.add_resource(PODS)
    fake_api_server.create(PODS, {"metadata": {"name": "a"}})
    async with InformerFactory(fake_api_client) as factory:
        pods = factory.informer(PODS)
        await factory.wait_for_sync(timeout=30)
        await fake_api_server.stop()
        await asyncio.sleep(1800)
        assert [pod.name for pod in pods.lister.list()] == ["a"]
