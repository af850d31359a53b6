"""Options of a drain in combination with a deadline, or with changes that other clients make to its pods."""

import asyncio
import gc

import pytest

from eviction._drains.decide.pod_state import PodState

from .observing import drainer_of, in_seconds
from .simulation import PODS


@pytest.mark.long
@pytest.mark.parametrize(
    ("strict", "deadline_seconds", "volume_timeout", "timed_out"),
    [(True, 20, 120, True), (True, 120, 20, False), (False, 20, 120, False)],
)
async def test_volume_that_stays_attached_fails_the_drain_only_in_strict_mode(
    server, api, strict, deadline_seconds, volume_timeout, timed_out
):
    """When an evicted pod's volume does not detach from the node in time, a drain with a `volume_timeout` should
    fail only if the caller passed `strict=True`.
    """
    server.pod(*server.nodes(1), detaches_after=500)
    deadline = in_seconds(deadline_seconds)
    async with drainer_of(api, strict=strict, volume_timeout=volume_timeout) as drainer:
        for _ in range(4):
            progress = await drainer.step("n0", deadline=deadline)
            await asyncio.sleep(15)
    assert (progress.failed, progress.timed_out) == (strict, timed_out)


async def test_pod_deleted_by_another_client_does_not_leak_memory(server, api):
    """When a node is drained while one of its pods is already being deleted by another client, the library should not
    keep that pod in memory forever.
    """
    pod = server.pod(*server.nodes(1), "deleted-by-another-client", stops_after=3)
    server.delete(PODS, pod)
    server.later(2, server.edit, pod, "Succeeded")
    async with drainer_of(api, keep_one_ready=True) as drainer:
        for seconds in (5, 700, 0):
            await drainer.step("n0")
            await asyncio.sleep(seconds)
        gc.collect()
        assert pod not in [one.ref.name for one in gc.get_objects() if type(one) is PodState]
