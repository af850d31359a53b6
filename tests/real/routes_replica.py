"""Runs one replica of an operator whose check names each route's missing backend. It writes its PID into the status.

`python -m tests.real.routes_replica GROUP NAMESPACE`. The Lease is named after the namespace.
"""

import asyncio
import logging
import os
import sys

from informer import Resource
from informer.controller import Manager
from tests.bench.growth_cases import dangling_backends


async def reconcile(_widget, context):
    await context.patch_status({"pid": os.getpid()})


async def report(entry, context):
    await context.patch_status({"pid": os.getpid(), "errors": [problem.reason for problem in entry.problems]})


async def main(group, namespace):
    async with Manager(namespace, leader_election=True, port=None) as manager:
        widgets = Resource(group, "v1", "widgets", kind="Widget")
        informer = manager.factory.informer(widgets, namespace=namespace, checks=[dangling_backends])
        manager.controller(informer, reconcile).on_quarantined(report)
        await manager.run()


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(process)d %(levelname)s %(message).300s")
    asyncio.run(main(*sys.argv[1:]))
