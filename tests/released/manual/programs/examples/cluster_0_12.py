"""Run a fake API server with the resources that the tutorial needs, until Ctrl-C."""

import asyncio
import contextlib

from informer import Resource
from informer.resources import CONFIG_MAPS, EVENTS, LEASES
from informer.testing import FakeApiServer

WEBSITES = Resource("example.test", "v1", "websites", kind="Website")


async def main() -> None:
    async with FakeApiServer([WEBSITES, CONFIG_MAPS, EVENTS, LEASES]) as server:
        kubeconfig = server.kubeconfig("kubeconfig").absolute()
        print(f"serving on {server.url}; export KUBECONFIG={kubeconfig}", flush=True)
        await asyncio.Event().wait()


if __name__ == "__main__":
    with contextlib.suppress(KeyboardInterrupt):
        asyncio.run(main())
