"""After an outage, the elector is the first to know that the server is back, and the informers follow it."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from informer import KubeObject
from informer._cache.backoff import RetryDelays
from informer.controller import Context, Manager
from informer.testing import FakeApiServer, faults, match
from informer.testing._deployment import FakeDeployment
from tests.controller.operating import CONFIG_MAPS, LEASES, WEBSITES, website

DOWN = faults.status_answer(503, "ServiceUnavailable", "starting")


@pytest.fixture(autouse=True)
def _no_jitter(monkeypatch: pytest.MonkeyPatch) -> None:
    """Without a hint, informers try again about 2, 5, 11, 24, 50 and 101 s into an outage, and then each minute."""
    monkeypatch.setattr("informer._cache.reflector.RetryDelays", lambda **_: RetryDelays(rng=lambda: 1.0))


@pytest.fixture
async def server() -> AsyncIterator[FakeApiServer]:
    async with FakeApiServer([WEBSITES, CONFIG_MAPS]) as made:
        yield made


@asynccontextmanager
async def deployed(server: FakeApiServer, replicas: int) -> AsyncIterator[tuple[FakeDeployment, asyncio.Event]]:
    """An operator, and an event that its first run sets."""
    deployment, worked = FakeDeployment(server), asyncio.Event()

    async def reconcile(_obj: KubeObject, _context: Context) -> None:
        worked.set()

    async def operate(manager: Manager) -> None:
        async with manager:
            manager.factory.informer(CONFIG_MAPS, namespace=["shop", "blog"])
            manager.controller(manager.factory.informer(WEBSITES), reconcile)
            await manager.run()

    await deployment.start(operate, [], replicas=replicas)
    try:
        await asyncio.sleep(21)
        yield deployment, worked
    finally:
        await deployment.stop()


@pytest.mark.long
@pytest.mark.parametrize(("replicas", "outage", "refusals"), [(3, 65, 0), (2, 120, 1), (1, 120, 0)])
async def test_reconciles_resume_soon_after_an_outage(
    server: FakeApiServer, replicas: int, outage: int, refusals: int
) -> None:
    """When the API server returns after a long outage, an operator should resume reconciling within 10 s if a standby
    replica can take over, and within 25 s otherwise.
    """
    async with deployed(server, replicas) as (deployment, worked):
        # A standby that has missed the last renewal would have to wait for the lease, too.
        frozen = server.faults.add(match("update", LEASES), DOWN, times=None)
        await asyncio.sleep(2)
        await deployment.outage(outage)
        server.faults.remove(frozen)
        if refusals:
            server.faults.add(match(resource=WEBSITES), DOWN, times=refusals * replicas)
        server.create(WEBSITES, website())
        await asyncio.wait_for(worked.wait(), 10 + 15 * (replicas == 1))


@pytest.mark.long
async def test_new_leader_skips_the_backoff_of_its_informers(server: FakeApiServer) -> None:
    """When a standby replica becomes the leader while one of its informers is backing off after errors, that informer
    should retry at once.
    """
    async with deployed(server, 2) as (deployment, worked):
        rule = server.faults.add(match(resource=WEBSITES), DOWN, times=None)
        await deployment.outage(0)
        await asyncio.sleep(120)
        server.faults.remove(rule)
        await (await deployment.leader()).stop()
        server.create(WEBSITES, website())
        await asyncio.wait_for(worked.wait(), 5)


@pytest.mark.long
@pytest.mark.parametrize(
    ("status", "retry_after", "outage", "retries"),
    [(503, None, 3, True), (503, 1, 3, True), (503, 100, 3, False), (429, None, 3, False), (403, None, 0, False)],
)
async def test_informer_retries_early_after_an_outage_unless_told_to_slow_down(
    server: FakeApiServer, status: int, retry_after: int | None, outage: int, retries: bool
) -> None:
    """When a successful Lease renewal shows that an API server outage is over, an informer should cut its backoff
    short, unless the server has sent it a 429 or a long Retry-After.
    """
    async with deployed(server, 1) as (deployment, _):
        refusal = faults.status_answer(status, "", "no", retry_after=retry_after)
        rule = server.faults.add(match(resource=WEBSITES), refusal, times=None)
        await deployment.outage(0)
        await asyncio.sleep(120)
        before = rule.hits
        if outage:
            await deployment.outage(outage)
        await asyncio.sleep(10)
        assert (rule.hits > before) is retries
