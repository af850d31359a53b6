"""What a dry run predicts about volumes, compared with the result of the real drain."""

import asyncio
from typing import Any

import pytest

from eviction import DrainError, NodeProgress, drain
from eviction._drains.send.volumes import ATTACHMENTS, CLAIMS, VOLUMES
from informer.testing import faults, match

from .observing import times_of
from .simulation import NODES, PODS, Simulation
from .test_commands import INTERNAL_ERROR
from .test_leftovers import dead_node
from .test_out_of_service import taint


async def predict_and_drain(server: Simulation, api: Any, **options: Any) -> tuple[NodeProgress, NodeProgress]:
    version = server.resource_version
    predicted = (await drain(api, "n0", dry_run=True, **options)).nodes["n0"]
    assert server.resource_version == version
    try:
        return predicted, (await drain(api, "n0", **options)).nodes["n0"]
    except DrainError as error:
        return predicted, error.result.nodes["n0"]


def storage_requests(server: Simulation) -> int:
    return len(times_of(server, lambda request: "volume" in request.path))


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("limit", [None, 2, 500])
async def test_missing_permission_fails_a_strict_dry_run(server: Simulation, api: Any, limit: int | None) -> None:
    """When a strict drain may not list VolumeAttachments, it should fail the dry run, which still checks the pods."""
    server.pod(*server.nodes(1))
    server.forbid(ATTACHMENTS)
    predicted, real = await predict_and_drain(server, api, strict=True, timeout=limit)
    assert (predicted.failed, predicted.timed_out, predicted.evicted) == (True, False, ("default/web-0",))
    assert (real.failed, "needs permission to list volumeattachments" in predicted.problem) == (True, True)


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    ("options", "failed"),
    [
        ({}, True),
        ({"volume_timeout": None}, True),
        ({"volume_timeout": 60, "strict": True}, True),
        ({"volume_timeout": 60}, False),
        ({"timeout": 60}, False),
        ({"wait_for_volumes": False}, False),
    ],
)
async def test_volume_of_an_unreachable_node(server: Simulation, api: Any, options: Any, failed: bool) -> None:
    """When an unreachable node has a volume, it should fail the dry run exactly if the drain would not wait for it."""
    server.later(30, server.attach(*server.nodes(1), "data", 1))
    server.report("n0", "Unknown")
    predicted, real = await predict_and_drain(server, api, **options)
    assert (predicted.failed, real.failed, predicted.volumes) == (failed, failed, real.volumes)
    assert ("the node is unreachable" in predicted.problem) == failed


@pytest.mark.long
@pytest.mark.parametrize(("user", "failed"), [("running", False), ("DaemonSet", False), ("finished", True)])
async def test_volumes_of_accepted_pods_do_not_count(server: Simulation, api: Any, user: str, failed: bool) -> None:
    """When the volume of an unreachable node belongs to a pod that stays or is accepted, it should pass the dry run."""
    pod = dead_node(server, detaches_after=900, owner="DaemonSet" if user == "DaemonSet" else "ReplicaSet")
    if user == "finished":
        server.edit(pod, "Succeeded")
        server.later(0.5, server.remove, pod)
    predicted, real = await predict_and_drain(server, api, skip_wait_for_delete_timeout=1)
    assert (predicted.failed, real.failed) == (failed, failed)


@pytest.mark.long
@pytest.mark.parametrize(("pod_state", "failed"), [("running", False), ("skipped", True), ("finished", True)])
async def test_volume_that_is_already_detaching(server: Simulation, api: Any, pod_state: str, failed: bool) -> None:
    """When a volume is detaching from an unreachable node, it should pass if the drain would first wait for a pod."""
    pod = dead_node(server)
    if pod_state == "skipped":
        server.delete(PODS, pod)
        await asyncio.sleep(3600)
    server.attach("n0", "data", 20)()
    await asyncio.sleep(1)
    if pod_state == "finished":
        server.edit(pod, "Succeeded")
        server.later(0.5, server.remove, pod)
    predicted, real = await predict_and_drain(server, api, skip_wait_for_delete_timeout=1)
    assert (predicted.failed, real.failed) == (failed, failed)


@pytest.mark.long
@pytest.mark.parametrize("forbidden", [CLAIMS, VOLUMES, None])
@pytest.mark.parametrize("strict", [False, True])
async def test_unreadable_claim_of_a_pod_that_stays(server: Simulation, api: Any, forbidden: Any, strict: bool) -> None:
    """When the claim of a DaemonSet's volume may not be read, it should fail only a strict dry run."""
    server.pod(*server.nodes(1), "agent", owner="DaemonSet", detaches_after=1)
    server.pod("n0", detaches_after=1)
    if forbidden:
        server.forbid(forbidden)
    predicted, real = await predict_and_drain(server, api, strict=strict)
    failed = strict and forbidden is not None
    assert (predicted.failed, real.failed, "cannot tell the volumes" in predicted.problem) == (failed, failed, failed)


@pytest.mark.long
@pytest.mark.parametrize("is_inline", [False, True], ids=["claimed", "inline"])
async def test_unreadable_claim_without_an_attachment_passes(server: Simulation, api: Any, is_inline: bool) -> None:
    """When a pod that stays has an unreadable NFS claim and only an evicted pod's volume is attached, it should pass."""
    shared = [{"name": "nfs", "persistentVolumeClaim": {"claimName": "nfs"}}]
    server.pod(*server.nodes(1), "agent", owner="DaemonSet", volumes=shared)
    if is_inline:
        server.pod("n0", volumes=[{"name": "san", "fc": {"wwids": ["36"]}}])
        server.patch(NODES, "n0", {"status": {"volumesAttached": [{"name": "kubernetes.io/fc/[36]"}]}})
        server.later(0.4, server.patch, NODES, "n0", {"status": {"volumesAttached": []}})
    else:
        server.pod("n0", detaches_after=1)
    server.forbid(CLAIMS)
    predicted, real = await predict_and_drain(server, api, strict=True)
    assert (predicted.failed, real.failed) == (False, False)


@pytest.mark.parametrize("fault", [INTERNAL_ERROR, faults.NoAnswer()])
@pytest.mark.parametrize("is_unreachable", [False, True])
async def test_failed_check_of_the_volumes(server: Simulation, api: Any, fault: Any, is_unreachable: bool) -> None:
    """When the volumes cannot be checked, it should fail only a node for which the drain would not try again."""
    server.pod(*server.nodes(1), "agent", owner="DaemonSet", detaches_after=1)
    if is_unreachable:
        server.report("n0", "Unknown")
    server.faults.add(match("list", ATTACHMENTS), fault, times=None)
    node = (await drain(api, "n0", dry_run=True, strict=True)).nodes["n0"]
    assert (node.failed, "volumes not checked" in node.problem) == (is_unreachable, is_unreachable)
    assert server.elapsed <= 32


@pytest.mark.parametrize("dry_run", [False, True])
async def test_one_failed_check_does_not_fail_an_unreachable_node(server: Simulation, api: Any, dry_run: bool) -> None:
    """When one list of VolumeAttachments gets a 500 for an unreachable node without volumes, it should list again."""
    server.report(*server.nodes(1), "Unknown")
    server.faults.add(match("list", ATTACHMENTS), INTERNAL_ERROR)
    node = (await drain(api, "n0", dry_run=dry_run)).nodes["n0"]
    assert (node.failed, node.problem, server.elapsed) == (False, "", 1)


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(("failures", "seconds"), [(1, 1), (None, 120)])
async def test_failed_checks_only_delay_the_failure(server: Simulation, api: Any, failures: Any, seconds: int) -> None:
    """When an unreachable node has a volume, it should fail at the first answered check, or else after two minutes."""
    server.attach(*server.nodes(1), "data", 0)
    server.report("n0", "Unknown")
    server.faults.add(match("list", ATTACHMENTS), INTERNAL_ERROR, times=failures)
    with pytest.raises(DrainError, match="1 volume still attached"):
        await drain(api, "n0")
    assert server.elapsed == pytest.approx(seconds)


@pytest.mark.long
@pytest.mark.parametrize("unreachable_at", [0, 20, 200])
async def test_failed_checks_end_an_unlimited_wait(server: Simulation, api: Any, unreachable_at: int) -> None:
    """When every check of an unreachable node fails, it should fail after two minutes even with `volume_timeout=None`."""
    server.attach(*server.nodes(1), "data", 0)
    server.later(unreachable_at, server.report, "n0", "Unknown")
    server.faults.add(match("list", ATTACHMENTS), INTERNAL_ERROR, times=None)
    with pytest.raises(DrainError, match="1 volume still attached"):
        await asyncio.wait_for(drain(api, "n0", volume_timeout=None), 600)
    assert server.elapsed == pytest.approx(max(120, unreachable_at))


@pytest.mark.quick_cases(2)
@pytest.mark.parametrize(
    ("node", "options", "sent"),
    [
        ("ready", {}, 0),
        ("ready", {"strict": True}, 1),
        ("ready", {"strict": True, "wait_for_volumes": False}, 0),
        ("unreachable", {"timeout": 60, "skip_wait_for_delete_timeout": 1}, 0),
        ("out of service", {}, 0),
    ],
)
async def test_other_dry_runs_do_not_read_volumes(
    server: Simulation, api: Any, node: str, options: Any, sent: int
) -> None:
    """When a volume may detach in time, it should pass, and send no request about it but a strict drain's check."""
    nodes = server.nodes(3)
    server.pod("n0", detaches_after=900)
    if node != "ready":
        server.report("n0", "Unknown")
    if node == "out of service":
        taint(server)
    result = await drain(api, nodes, dry_run=True, **options)
    assert (result.nodes["n0"].failed, storage_requests(server)) == (False, sent)
