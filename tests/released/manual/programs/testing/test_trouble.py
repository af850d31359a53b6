import pytest

from informer.resources import CONFIG_MAPS
from informer.testing import FakeDeployment
from tutorial import WEBSITES, run


@pytest.mark.asyncio
async def test_trouble(fake_deployment: FakeDeployment) -> None:
    server = fake_deployment.server
    await fake_deployment.start(run, [WEBSITES, CONFIG_MAPS], replicas=2)
    website = {"metadata": {"name": "shop"}, "spec": {"domain": "shop.example"}}
    server.create(WEBSITES, website)
    await server.wait_until(lambda: len(server.objects(CONFIG_MAPS)) == 1)

    fake_deployment.take_lease()
    await fake_deployment.outage(600)

    server.delete(CONFIG_MAPS, "shop-site")
    await server.wait_until(lambda: len(server.objects(CONFIG_MAPS)) == 1)
