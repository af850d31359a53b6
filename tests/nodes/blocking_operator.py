"""An operator of the Websites in one namespace, which blocks its event loop once for each of four names."""

import asyncio
import logging
import sys
import time

from informer import Resource
from informer.controller import Manager
from informer.resources import CONFIG_MAPS, NETWORK_POLICIES

WEBSITES = Resource("example.test", "v1", "websites", kind="Website")
BLOCKED_SECONDS = 100
seen = set()


def huge_policy(number):
    peers = [{"ipBlock": {"cidr": f"10.{number}.{host // 250}.{host % 250}/32"}} for host in range(7000)]
    return {"metadata": {"name": f"policy-{number}"}, "spec": {"podSelector": {}, "ingress": [{"from": peers}]}}


async def reconcile(website, context):
    if website.name not in seen:
        seen.add(website.name)
        print(website.name, "begins", flush=True)
        end = time.monotonic() + BLOCKED_SECONDS
        while website.name == "hangs" or (website.name == "sleeps" and time.monotonic() < end):
            time.sleep(1)  # noqa: ASYNC251
        while website.name == "computes" and time.monotonic() < end:
            pass
        if website.name == "applies":
            await asyncio.gather(*(context.apply(NETWORK_POLICIES, huge_policy(number)) for number in range(4)))
        print(website.name, "ends", flush=True)
    await context.apply(CONFIG_MAPS, {"metadata": {"name": website.name}, "data": website["spec"]})


async def main(namespace):
    async with Manager("websites", leader_election=True) as manager:
        manager.controller(manager.factory.informer(WEBSITES, namespace=namespace), reconcile)
        await manager.run()


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(message)s")
    asyncio.run(main(sys.argv[1]))
