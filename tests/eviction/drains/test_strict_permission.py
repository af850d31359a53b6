"""A strict drain checks that it may list VolumeAttachments before it changes anything."""

import asyncio
from typing import Any

import pytest

from eviction import drain
from eviction._drains.send.volumes import ATTACHMENTS
from informer.testing import faults, match

from .observing import drainer_of, evicted_at, times_of
from .simulation import NODES, Simulation
from .test_commands import FORBIDDEN, INTERNAL_ERROR, failing_drain

CHECK = match("list", ATTACHMENTS, when=lambda request: bool(request.query.get("fieldSelector")))


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("limit", [None, 500])
@pytest.mark.parametrize("was_cordoned", [False, True])
async def test_forbidden_list_fails_the_node_before_the_cordon(
    server: Simulation, api: Any, was_cordoned: bool, limit: int | None
) -> None:
    """When a strict drain may not list VolumeAttachments, it should fail after three tries, and change nothing."""
    server.pod(*server.nodes(1))
    server.patch(NODES, "n0", {"spec": {"unschedulable": was_cordoned}})
    server.forbid(ATTACHMENTS)
    version, announced = server.resource_version, []
    error = await failing_drain(api, "n0", strict=True, timeout=limit, on_cordon=announced.append)
    node = error.result.nodes["n0"]
    assert (node.timed_out, "needs permission to list volumeattachments" in node.problem) == (False, True)
    assert (times_of(server, match("list", ATTACHMENTS)), server.resource_version, announced) == (
        [0, 1, 3],
        version,
        [],
    )


@pytest.mark.long
@pytest.mark.parametrize("has_drained_before", [False, True], ids=["never granted", "revoked"])
async def test_drainer_continues_once_it_is_permitted(server: Simulation, api: Any, has_drained_before: bool) -> None:
    """When a strict Drainer lacks the permission, it should fail the node uncordoned, and drain it once it is granted."""
    server.pod(server.nodes(2)[0])
    async with drainer_of(api, strict=True) as drainer:
        if has_drained_before:
            assert (await drainer.step("n1")).done
        await asyncio.sleep(1)
        server.forbid(ATTACHMENTS)
        failures = []
        for _ in range(5):
            progress = await drainer.step("n0")
            failures.append(progress.failed)
            await asyncio.sleep(progress.requeue.delay)
        assert (failures, server.cordoned("n0"), server.evicted) == ([False, False, True, True, True], False, [])
        server.allow(ATTACHMENTS)
        progress = await drainer.step("n0")
        assert (progress.failed, progress.evicted) == (False, ("default/web-0",))
        await asyncio.sleep(1)
        assert (await drainer.step("n0")).done


@pytest.mark.long
@pytest.mark.parametrize("dry_run", [False, True])
@pytest.mark.parametrize(
    ("fault", "times", "seconds"),
    [
        pytest.param(FORBIDDEN, 2, 3, id="a brief 403"),
        pytest.param(faults.Answer(404, "default backend"), None, 0, id="404"),
        pytest.param(INTERNAL_ERROR, None, 0, id="500"),
        pytest.param(faults.NoAnswer(), None, 2, id="no response"),
    ],
)
async def test_other_failures_of_the_check_fail_no_node(
    server: Simulation, api: Any, fault: Any, times: int | None, seconds: int, dry_run: bool
) -> None:
    """When the check fails for any reason but a lasting 403, it should go on to the evictions within seconds."""
    pod = server.pod(*server.nodes(1))
    server.faults.add(CHECK, fault, times=times)
    node = (await drain(api, "n0", strict=True, dry_run=dry_run)).nodes["n0"]
    assert (node.failed, node.evicted) == (False, (f"default/{pod}",))
    assert (server.elapsed if dry_run else evicted_at(server, pod)) == seconds


@pytest.mark.long
@pytest.mark.parametrize("parallel", [None, 1])
async def test_nodes_share_one_check(server: Simulation, api: Any, parallel: int | None) -> None:
    """When the check hangs in a drain of 50 nodes, it should be sent once, and delay the drain by 2 s in all."""
    nodes = server.nodes(50)
    pod = server.pod("n0")
    server.faults.add(CHECK, faults.NoAnswer(), times=None)
    assert (await drain(api, nodes, strict=True, parallel=parallel)).done
    assert (times_of(server, CHECK), evicted_at(server, pod)) == ([0], 2)


@pytest.mark.long
async def test_drainer_checks_once_for_a_drain(server: Simulation, api: Any) -> None:
    """When a strict Drainer reads a node many times during its drain, it should check the permission only once."""
    server.pod(*server.nodes(1), stops_after=100)
    async with drainer_of(api, strict=True) as drainer:
        while not (progress := await drainer.step("n0")).done:  # noqa: ASYNC110 - as a controller does
            await asyncio.sleep(progress.requeue.delay)
    assert times_of(server, CHECK) == [0]


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("options", [{}, {"strict": True, "wait_for_volumes": False}])
async def test_other_drains_need_no_permission(server: Simulation, api: Any, options: Any) -> None:
    """When a drain is not strict or ignores volumes, it should send no check, and succeed without the permission."""
    server.pod(*server.nodes(1))
    server.forbid(ATTACHMENTS)
    assert ((await drain(api, "n0", **options)).done, times_of(server, CHECK)) == (True, [])
