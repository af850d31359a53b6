"""A replica whose work writes a journal without ever asking whether it leads. `test_never_two_leaders.py` runs three.

`python -m tests.controller.leaderelection.replica KUBECONFIG JOURNAL NAME SEED [pretend]`
"""

import asyncio
import os
import random
import sys
import time

from informer import connect
from informer.controller import LeaderElector, Manager
from informer.controller._leaderelection.stand_in import StandIn

LEASE_DURATION, RENEW_DEADLINE = 6, 2.0


async def main(kubeconfig, journal, name, seed, pretend=None):
    choices = random.Random(f"{seed} {name}")
    descriptor = os.open(journal, os.O_WRONLY | os.O_APPEND)
    if pretend:
        StandIn._extend = lambda self, *_: self._lease.clock()

    def act(how, seconds):
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            os.write(descriptor, f"{name} {how} {time.monotonic()}\n".encode())
            time.sleep(0.05)

    async def work():
        while True:
            seconds = choices.uniform(0.5, 2 * LEASE_DURATION)
            if pretend or choices.random() < 0.7:
                act("blocking", seconds)
            else:
                await asyncio.to_thread(act, "thread", seconds)
            await asyncio.sleep(choices.choice([0, 0.3]))

    async with connect(kubeconfig) as api:
        elector = LeaderElector(
            api, "chaos", identity=name, lease_duration=LEASE_DURATION, renew_deadline=RENEW_DEADLINE, retry_period=0.2
        )
        async with Manager("chaos", api=api, leader_election=elector, port=None, grace_period=1) as manager:
            manager.task(work)
            await manager.run()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
