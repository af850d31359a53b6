"""An operator as a Deployment runs it: in several replicas, each of which is started again when it ends."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable

from prometheus_client import CollectorRegistry

from informer.controller import Manager, NotLeaderError
from informer.core.resource import Resource
from informer.core.tasks import create_task
from informer.informers.shared_informer import InformerOptions
from informer.testing.server import FakeApiServer

LEASES = Resource("coordination.k8s.io", "v1", "leases", kind="Lease")
EVENTS = Resource("", "v1", "events", kind="Event")

_PATIENCE = 300.0


class FakeDeployment:
    """Runs replicas of an operator on a `FakeApiServer`, and lets them lose the server and the lease.

    A replica that has lost its lease ends, as a process does, and is started again a second later. Whatever else ends one is a
    bug, which `stop()` raises.

    Args:
        server: Where they work.

    Attributes:
        server: The same.
        managers: That of each replica, the latest.
    """

    def __init__(self, server: FakeApiServer) -> None:
        self.server = server
        self.managers: list[Manager] = []
        self._replicas: list[asyncio.Task[None]] = []
        self._stopped = False
        self._name = ""

    async def start(
        self,
        operate: Callable[[Manager], Awaitable[object]],
        resources: Iterable[Resource],
        /,
        *,
        replicas: int = 1,
        name: str = "operator",
    ) -> Manager:
        """Start the replicas; returns the manager of the one that leads first.

        Args:
            operate: The program: gets a `Manager`, enters it, adds informers and controllers, and awaits `manager.run()`.
            resources: What the server has to serve beside Leases and Events.
            replicas: How many there are.
            name: Of the managers, and so of the Lease.
        """
        self._name = name
        for resource in (*resources, LEASES, EVENTS):
            self.server.add_resource(resource)
        self._replicas = [create_task(self._run(operate, number)) for number in range(replicas)]
        return await self.leader()

    async def _run(self, operate: Callable[[Manager], Awaitable[object]], number: int) -> None:
        while not self._stopped:
            async with self.server.api_client() as api:
                api.user_agent = f"replica-{number}"
                manager = Manager(
                    self._name,
                    api=api,
                    leader_election=True,
                    port=None,
                    handle_signals=False,
                    options=InformerOptions(registry=CollectorRegistry()),
                    on_fatal=lambda _reason: None,  # it is in the log; the process has other tests to run
                )
                self.managers[number : number + 1] = [manager]
                try:
                    await operate(manager)
                except NotLeaderError:
                    await asyncio.sleep(1)
                else:
                    return

    async def leader(self) -> Manager:
        """Wait for a replica that leads; returns its manager. Raises what has ended a replica.

        Raises:
            TimeoutError: none does, and none will: the program does not await `manager.run()`, or returns.
        """
        end = asyncio.get_running_loop().time() + _PATIENCE
        while asyncio.get_running_loop().time() < end:
            for replica in self._replicas:
                if replica.done():
                    replica.result()
            for manager in self.managers:
                if manager.leads:
                    return manager
            if all(replica.done() for replica in self._replicas):
                break
            await asyncio.sleep(0.1)
        raise TimeoutError(
            f"no replica of {self._name} leads; the program has to await manager.run(), and not to return"
        )

    async def outage(self, seconds: float) -> None:
        """Take the API server away for so many seconds."""
        await self.server.stop()
        await asyncio.sleep(seconds)
        await self.server.start()

    def take_lease(self) -> None:
        """Give the lease to a process that does not exist: the leader ends, and 15 s later a replica takes over."""
        holder = {"holderIdentity": "nobody", "leaseDurationSeconds": 15}
        self.server.patch(LEASES, self._name, {"spec": holder}, namespace="default")

    async def stop(self) -> None:
        """End all replicas as SIGTERM does. Raises what has ended one before.

        Raises:
            TimeoutError: a program goes on although its manager was stopped. It is cancelled.
        """
        self._stopped = True
        for manager in self.managers:
            await manager.stop()
        try:
            async with asyncio.timeout(_PATIENCE) as limit:
                await asyncio.gather(*self._replicas)
        except TimeoutError:
            if not limit.expired():
                raise
            raise TimeoutError(f"a replica of {self._name} goes on although its manager was stopped") from None
