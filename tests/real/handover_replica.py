"""A replica whose reconcile writes a journal without asking whether it leads. It runs on 0.13.2 and on today's library.

`python -m tests.real.handover_replica KUBECONFIG NAMESPACE DIRECTORY NAME`

The reconcile appends to `DIRECTORY/journal`, and blocks the event loop for as long as `DIRECTORY/NAME.block` exists.
"""

import asyncio
import logging
import sys
import time
from pathlib import Path

import informer
from informer.controller import LeaderElector, Manager, Requeue
from informer.resources import CONFIG_MAPS

# A blocked leader has about 4 s for a renewal by its thread, and 2 s to end before a standby takes over.
LEASE_DURATION, RENEW_DEADLINE, RETRY_PERIOD = 10, 6.0, 0.5


async def main(kubeconfig: str, namespace: str, directory: str, name: str) -> None:
    def act(how: str) -> None:
        with Path(directory, "journal").open("a") as journal:
            journal.write(f"{name} {how} {time.monotonic()}\n")

    def block() -> None:
        while Path(directory, f"{name}.block").exists():
            act("blocking")
            time.sleep(0.05)

    async def reconcile(config_map, context):
        block()
        act("reconciled")
        return Requeue.after(0.1)

    async with informer.connect(kubeconfig) as api:
        durations = {"lease_duration": LEASE_DURATION, "renew_deadline": RENEW_DEADLINE, "retry_period": RETRY_PERIOD}
        elector = LeaderElector(api, "handover", namespace=namespace, identity=name, **durations)
        async with Manager("handover", api=api, leader_election=elector, port=None) as manager:
            work = manager.factory.informer(CONFIG_MAPS, namespace=namespace, field_selector="metadata.name=work")
            manager.controller(work, reconcile)
            await manager.run()


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO)
    logging.getLogger("replica").info("running on %s", informer.__file__)
    asyncio.run(main(*sys.argv[1:]))
