"""Runs one replica of the operator in `tests.docs.tenants`. Its Websites are the widgets of an API group.

`python -m tests.real.tenants_replica GROUP`
"""

import asyncio
import logging
import sys

from informer import Resource
from informer.controller import Manager
from tests.docs.tenants import publish_domains


async def main(group):
    async with Manager("domains", leader_election=True, port=None) as manager:
        await publish_domains(manager, Resource(group, "v1", "widgets", kind="Widget"), "tenant")


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(process)d %(levelname)s %(message)s")
    asyncio.run(main(sys.argv[1]))
