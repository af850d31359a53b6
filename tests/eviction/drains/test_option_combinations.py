"""Options of a drain in combination with a deadline, or with changes that other clients make to its pods."""

from __future__ import annotations

import asyncio
import gc

import pytest

from eviction.drains.decide.pod_state import PodState

from .observing import drainer_of, in_seconds
from .simulation import PODS


@pytest.mark.parametrize(
    ("strict", "deadline_seconds", "volume_timeout", "timed_out"),
    [(True, 20, 120, True), (True, 120, 20, False), (False, 20, 120, False)],
)
async def test_strict_step_times_out_while_waiting_for_volumes(
    server, api, strict, deadline_seconds, volume_timeout, timed_out
):
    """When a volume stays attached to a node, a `Drainer` should report a failure only with `strict=True`, which
    requires volumes to detach. That failure should be marked `timed_out` only if the caller's deadline expires before
    `volume_timeout`.
    """
    server.pod(*server.nodes(1), detaches_after=500)
    deadline = in_seconds(deadline_seconds)
    async with drainer_of(api, strict=strict, volume_timeout=volume_timeout) as drainer:
        for _ in range(4):
            progress = await drainer.step("n0", deadline=deadline)
            await asyncio.sleep(15)
    assert (progress.failed, progress.timed_out) == (strict, timed_out)


async def test_keep_one_ready_forgets_finished_pods_that_others_deleted(server, api):
    """When another client deletes a pod that then reaches Succeeded, the `Drainer` should not keep that pod in memory
    forever. With `keep_one_ready=True`, it remembers departed pods for a while in order to wait for their replacements.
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
