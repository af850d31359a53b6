import asyncio

from informer.resources import CONFIG_MAPS
from informer.testing import FakeDeployment
from tutorial import WEBSITES, run


async def test_a_fixed_website_gets_its_config_map(
    fake_deployment: FakeDeployment,
) -> None:
    server = fake_deployment.server
    await fake_deployment.start(run, [WEBSITES, CONFIG_MAPS])
    spec = {"domain": "shop.example", "refresh": "1"}
    server.create(WEBSITES, {"metadata": {"name": "shop"}, "spec": spec})
    await asyncio.sleep(60)
    assert server.objects(CONFIG_MAPS) == []  # the Website is quarantined

    server.patch(WEBSITES, "shop", {"spec": {"refresh": "1h"}})
    await server.wait_until(lambda: len(server.objects(CONFIG_MAPS)) == 1)
