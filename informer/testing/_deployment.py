"""`FakeDeployment`: runs several replicas of an operator, and restarts a replica that has lost leadership."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable

from prometheus_client import CollectorRegistry

from informer._core.arguments import wrong_type
from informer._core.concurrency.tasks import create_task
from informer._core.resource import Resource
from informer._informers.options import InformerOptions
from informer.controller import Manager, NotLeaderError
from informer.controller._leaderelection.elector import own_namespace
from informer.resources import EVENTS, LEASES
from informer.testing._server import FakeApiServer

_PATIENCE = 300.0


class FakeDeployment:
    """Runs replicas of an operator against a `FakeApiServer`, and simulates outages and lost leadership.

    Each replica is a task with its own `Manager` and leader election. A replica that loses the Lease exits with
    `NotLeaderError` and is restarted one second later. Any other exception is considered a bug in the operator, and
    `leader()` or `stop()` raises it.

    Args:
        server: The server that the replicas connect to. It must be running before `start()` is called.

    Attributes:
        server: The server that the replicas connect to.
        managers: The current `Manager` of each replica. A restarted replica gets a new `Manager`.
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
        """Start the replicas, and wait until one of them is the leader.

        Args:
            operate: Your operator. It receives a `Manager`, enters it with `async with`, adds informers and
                controllers, and awaits `manager.run()`.
            resources: The resources to add to the server, unless it already serves them. Leases and Events are always
                added.
            replicas: The number of replicas.
            name: The name of each `Manager`, which is also the name of the Lease.

        Returns:
            The `Manager` of the leader.

        Raises:
            TimeoutError: No replica became the leader within 300 seconds, or every replica returned.
        """
        if not callable(operate):
            raise wrong_type("operate", operate, "an async function that takes a Manager")
        self._name = name
        self.server._deployment_lease = name
        for resource in (*resources, LEASES, EVENTS):
            self.server._add_if_missing(resource)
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
                    on_fatal=lambda _reason: None,  # the reason is already logged, and the test process must not exit
                )
                self.managers[number : number + 1] = [manager]
                try:
                    await operate(manager)
                except NotLeaderError:
                    await asyncio.sleep(1)
                else:
                    return

    async def leader(self) -> Manager:
        """Wait until a replica is the leader, and return its `Manager`.

        If a replica has crashed, its exception is raised instead.

        Raises:
            TimeoutError: No replica became the leader within 300 seconds, or every replica returned. Usually the
                operator does not await `manager.run()`.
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
        """Stop the API server, wait for the given number of seconds, and start the server again."""
        await self.server.stop()
        await asyncio.sleep(seconds)
        await self.server.start()

    def take_lease(self) -> None:
        """Assign the Lease to a holder that does not exist.

        The leader exits when it notices the loss. A replica takes over when the Lease expires, 15 seconds later.
        """
        holder = {"holderIdentity": "nobody", "leaseDurationSeconds": 15}
        self.server.patch(LEASES, self._name, {"spec": holder}, namespace=own_namespace())

    async def stop(self) -> None:
        """Shut all replicas down gracefully, as SIGTERM would.

        If a replica has crashed, its exception is raised.

        Raises:
            TimeoutError: A replica was still running 300 seconds after its `Manager` stopped, and was cancelled.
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
