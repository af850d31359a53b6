"""How evictions are sent, and what follows from each response."""

import asyncio
from typing import Any

import pytest

from eviction import EvictionThrottle, NodeProgress, drain
from informer.testing import faults, match

from .observing import drainer_of, times_of
from .simulation import EVICTION, NODES, Simulation
from .test_commands import FORBIDDEN, failing_drain

pytestmark = pytest.mark.coarse_too

SEVERAL = faults.status_answer(500, "", "This pod has more than one PodDisruptionBudget")


@pytest.mark.quick_cases(1)
async def test_other_errors_do_not_count_towards_the_retry_limit_for_403s(server: Simulation, api: Any) -> None:
    """When an eviction fails twice because of overlapping PDBs and then twice with 403, `drain` should retry and
    succeed. The first two errors must not count towards the limit of three 403s.
    """
    server.pod(*server.nodes(1))
    server.faults.add(EVICTION, SEVERAL, times=2)
    server.faults.add(EVICTION, FORBIDDEN, times=2)
    assert (await drain(api, "n0")).done


async def test_server_overload_postpones_evictions_on_other_nodes_too(server: Simulation, api: Any) -> None:
    """When an overloaded API server rejects one pod's eviction with Retry-After, the drain should postpone evictions on
    other nodes too, and report "the API server is overloaded".
    """
    for node in server.nodes(2):
        server.pod(node, node)
    server.evictions.overload(retry_after=8)
    async with drainer_of(api) as drainer:
        await drainer.step("n0")
        progress = await drainer.step("n1")
    assert progress.blocked == {"default/n1-1": "the API server is overloaded"}
    assert (progress.requeue.delay or 0) >= 8
    assert len(times_of(server, EVICTION)) == 1


async def test_missing_pod_is_not_reported_as_evicted(server: Simulation, api: Any) -> None:
    """When an eviction gets a 404 because someone else has just deleted the pod, `drain` should succeed without listing
    that pod as evicted.
    """
    pod = server.pod(*server.nodes(1))
    server.faults.add(EVICTION, faults.Delay(2), times=None)
    server.later(1, server.remove, pod)
    assert (await drain(api, "n0")).nodes["n0"] == NodeProgress("n0", done=True)


async def test_redirect_fails_the_drain_quickly(server: Simulation, api: Any) -> None:
    """When a login proxy redirects every request, the drain should fail within seconds instead of waiting."""
    server.nodes(1)
    server.faults.add(match("get", NODES), faults.Answer(300, "log in"), times=None)
    assert "not cordoned: 300" in str(await failing_drain(api, "n0"))
    assert server.elapsed == 3


@pytest.mark.long
@pytest.mark.parametrize(("allowed", "times"), [(None, [1] * 5 + [2]), (6, [1, 2, 3, 4, 5, 6])])
async def test_evictions_are_serialized_only_under_a_pdb(
    server: Simulation, api: Any, allowed: int | None, times: list[int]
) -> None:
    """When a node has six pods, `drain` should send up to five evictions concurrently. If the pods share a PDB, it
    should send one at a time.
    """
    if allowed:
        server.budget("web", allowed)
    for node in server.nodes(1) * 6:
        server.pod(node)
    server.faults.add(EVICTION, faults.Delay(1), times=None)
    await drain(api, "n0")
    assert [at for at, _ in server.asked] == times


async def test_forbidden_eviction_backs_off_after_three_attempts(server: Simulation, api: Any) -> None:
    """When a pod's eviction keeps getting a 403, the drain should back off after three attempts, even if the node is
    reconciled every second.
    """
    server.pod(*server.nodes(1))
    server.faults.add(EVICTION, FORBIDDEN, times=None)
    async with drainer_of(api) as drainer:
        for _ in range(10):
            await drainer.step("n0")
            await asyncio.sleep(1)
    assert times_of(server, EVICTION) == [0, 1, 2]


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(("own_throttle", "times"), [(False, [0, 5, 10]), (True, [0, 8])])
async def test_denied_pod_is_retried_every_five_seconds(
    server: Simulation, api: Any, own_throttle: bool, times: list[int]
) -> None:
    """When a webhook denies an eviction, `drain` should retry every five seconds by default. If the caller passes an
    `EvictionThrottle`, it should use that throttle's interval instead.
    """
    server.pod(*server.nodes(1))
    server.evictions.deny("later")
    throttle = EvictionThrottle(8, clock=asyncio.get_running_loop().time) if own_throttle else None
    await failing_drain(api, "n0", timeout=12, throttle=throttle)
    assert times_of(server, EVICTION) == times


@pytest.mark.quick_cases(1)
async def test_retry_after_of_a_second_webhook_denial_is_honored(server: Simulation, api: Any) -> None:
    """When a webhook denies an eviction twice, the second time with `Retry-After: 50`, `drain` should wait the full 50
    s instead of the usual 5 s.
    """
    server.pod(*server.nodes(1))
    denial = 'admission webhook "migrate" denied the request'
    server.faults.add(EVICTION, faults.status_answer(429, "", denial), times=1)
    server.faults.add(EVICTION, faults.status_answer(429, "", denial, retry_after=50), times=1)
    await drain(api, "n0")
    assert times_of(server, EVICTION) == [0, 5, 55]


@pytest.mark.quick_cases(1)
async def test_retry_after_of_a_pdb_does_not_postpone_the_periodic_retry(server: Simulation, api: Any) -> None:
    """When `drain` is retrying a PDB-blocked eviction every 30 s, an extra attempt in between should not shift that
    schedule, even if the PDB's rejection carries a Retry-After.
    """
    server.pod(*server.nodes(1))
    server.budget("web", 0)
    server.later(28, server.budget, "web", 1)
    cause = {"reason": "DisruptionBudget", "message": "The disruption budget web is still being processed"}
    server.later(27, server.faults.add, EVICTION, faults.status_answer(429, "", "", causes=[cause], retry_after=10))
    await drain(api, "n0")
    assert times_of(server, EVICTION) == [0, 28, 30]


@pytest.mark.quick_cases(1)
async def test_pod_follows_its_pdb_again_once_a_webhook_relents(server: Simulation, api: Any) -> None:
    """When a webhook denies an eviction and the PDB rejects the retry, it should evict as soon as the PDB allows it."""
    server.pod(*server.nodes(1))
    server.budget("web", 1)
    server.evictions.deny("later")
    server.later(5, server.budget, "web", 0)
    server.later(10, server.evictions.allow)
    server.later(35, server.budget, "web", 1)
    await drain(api, "n0", retry_interval=30)
    assert [time for time, _ in server.asked] == pytest.approx([0, 30, 35], abs=1)
