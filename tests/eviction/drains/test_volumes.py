"""Which volumes a drain waits for."""

import asyncio
from contextlib import nullcontext
from typing import Any

import pytest

from eviction import DrainError, drain
from eviction._drains.send.volumes import ATTACHMENTS, CLAIMS
from informer.resources import NODES, PODS
from informer.testing import FakeApiServer, faults, match

from .simulation import TOLERATES, Simulation


@pytest.mark.long
@pytest.mark.parametrize("deleted", [True, False], ids=["the claim is deleted", "a proxy has lost its route"])
async def test_only_the_api_servers_404_means_a_deleted_claim(server: Simulation, api: Any, deleted: bool) -> None:
    """When `drain` reads a PVC to work out which volumes must detach and gets a 404, it should treat the PVC as deleted
    only if the API server sent that response, not a proxy.
    """
    pod = server.pod(*server.nodes(1), "agent", owner="DaemonSet", detaches_after=1)
    if deleted:
        server.delete(CLAIMS, pod)
    else:
        server.faults.add(match("get", CLAIMS), faults.Answer(404, "default backend"), times=None)
    node = (await drain(api, "n0", volume_timeout=5)).nodes["n0"]
    assert (server.elapsed, "cannot tell the volumes" in node.problem) == ((5, False) if deleted else (0, True))


async def test_drain_does_not_wait_for_the_volume_of_a_pod_recreated_on_the_node(server: Simulation, api: Any) -> None:
    """When an evicted pod is recreated on the same node with the same PVC, `drain` should not wait for that volume to
    detach.
    """
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": "disk"}}]
    server.pod(*server.nodes(1), comes_back=True, tolerations=TOLERATES, volumes=volumes)
    server.attach("n0", "disk", 0)
    node = (await drain(api, "n0")).nodes["n0"]
    assert (node.left, node.volumes, server.elapsed) == (("default/web-1",), (), 0.5)


@pytest.mark.quick_cases(2)
@pytest.mark.parametrize(
    ("pod", "options", "warns"),
    [
        pytest.param({"detaches_after": 100}, {"strict": True}, True, id="while the volume detaches"),
        pytest.param({"detaches_after": 100, "stops_after": None}, {"strict": True}, True, id="while the pod stops"),
        pytest.param({"stops_after": None}, {"strict": True}, False, id="no volume"),
        pytest.param({"detaches_after": 100}, {}, False, id="not strict"),
        pytest.param(
            {"detaches_after": 100, "stops_after": None},
            {"strict": True, "wait_for_volumes": False},
            False,
            id="volumes are ignored",
        ),
    ],
)
async def test_strict_drain_warns_if_a_node_with_a_volume_is_deleted(
    server: Simulation, api: Any, caplog: pytest.LogCaptureFixture, pod: Any, options: Any, warns: bool
) -> None:
    """When the Node is deleted while a volume is attached, a strict drain should succeed and log one warning."""
    name = server.pod(*server.nodes(1), **pod)
    server.later(5, server.delete, NODES, "n0")
    if "stops_after" in pod:
        server.later(10, FakeApiServer.delete, server, PODS, name)  # as the pod garbage collector does
    assert (await drain(api, "n0", **options)).done
    assert caplog.text.count("n0: the Node was deleted during its drain") == warns


async def test_strict_drain_warns_if_a_queued_node_is_deleted(
    server: Simulation, api: Any, caplog: pytest.LogCaptureFixture
) -> None:
    """When a Node is deleted before its turn, a strict drain should warn, because it has not seen the node's volumes."""
    nodes = server.nodes(2)
    server.pod("n0", stops_after=10)
    server.attach("n1", "data", 100)
    server.later(5, server.delete, NODES, "n1")
    assert (await drain(api, nodes, strict=True, parallel=1)).done
    assert caplog.text.count("n1: the Node was deleted during its drain") == 1


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("detaches_after", [100, None], ids=["a volume", "no volume"])
async def test_drain_warns_if_volume_attachments_are_not_served(
    server: Simulation, api: Any, caplog: pytest.LogCaptureFixture, detaches_after: float | None
) -> None:
    """When the list of VolumeAttachments gets a 404, the drain of a node with a volume should log a warning, and
    fail if it is strict.
    """
    server.pod(*server.nodes(1), detaches_after=detaches_after)
    server.faults.add(match("list", ATTACHMENTS), faults.Answer(404, "default backend"), times=None)
    with pytest.raises(DrainError, match="volumes not checked") if detaches_after else nullcontext():
        await drain(api, "n0", strict=True)
    assert caplog.text.count("would wait until volumes are detached") == bool(detaches_after)


@pytest.mark.long
@pytest.mark.parametrize("status", [403, 404])
@pytest.mark.parametrize("restarted", [False, True])
async def test_rejected_list_of_attachments_is_repeated(
    server: Simulation, api: Any, status: int, restarted: bool
) -> None:
    """When one list of VolumeAttachments is rejected, it should still wait until the volume is detached."""
    pod = server.pod(*server.nodes(1), detaches_after=10)
    server.pod("n0", "agent", owner="DaemonSet", detaches_after=1)
    if restarted:
        server.remove(pod)
        await asyncio.sleep(1)  # the volume leaves the node's status
    server.faults.add(match("list", ATTACHMENTS), faults.Answer(status, "proxy"))
    await drain(api, "n0", strict=True)
    assert pod not in server.attached


async def test_forbidden_attachments_are_not_polled(
    server: Simulation, api: Any, caplog: pytest.LogCaptureFixture
) -> None:
    """When a drain may never list VolumeAttachments, it should try twice, warn once, and end as soon as the
    volume begins to detach.
    """
    server.pod(*server.nodes(1), stops_after=1)
    server.later(5, server.attach("n0", "data", 100))
    server.forbid(ATTACHMENTS)
    await drain(api, "n0")
    assert (server.elapsed, len(server._list_requests(ATTACHMENTS))) == (6, 2)
    assert caplog.text.count("right to list volumeattachments") == 1


@pytest.mark.long
async def test_nodes_share_the_repeated_list_of_attachments(server: Simulation, api: Any) -> None:
    """When many nodes have no volumes and the list is forbidden, it should repeat the list once for all of them."""
    nodes = server.nodes(20)
    for number, node in enumerate(nodes):
        server.pod(node, node, stops_after=number // 5)
    slow_rejection = faults.Together(faults.Delay(0.1), faults.Answer(403, "forbidden"))
    server.faults.add(match("list", ATTACHMENTS), slow_rejection, times=None)
    await drain(api, nodes)
    assert len(server._list_requests(ATTACHMENTS)) == 2


def detach_one_by_one(server: Simulation, count: int, interval: float) -> None:
    server.nodes(1)
    for number in range(1, count + 1):
        server.later(number * interval, server.attach("n0", f"data-{number}", 0))


@pytest.mark.long
@pytest.mark.parametrize(("count", "interval"), [(30, 5), (5, 118)])
async def test_default_wait_lasts_while_volumes_detach(server: Simulation, api: Any, count: int, interval: int) -> None:
    """When volumes detach one by one, less than two minutes apart, a drain without a timeout should wait for all."""
    detach_one_by_one(server, count, interval)
    assert (str(await drain(api, "n0")), server.attached) == ("n0: drained", {})


@pytest.mark.long
async def test_default_wait_ends_after_the_last_detachment(server: Simulation, api: Any) -> None:
    """When one volume stays after the others have detached, it should fail two minutes after it saw the last one go."""
    detach_one_by_one(server, 10, 10)
    server.attach("n0", "stuck", 0)
    with pytest.raises(DrainError, match="1 volume still attached: stuck"):
        await drain(api, "n0")
    assert 100 + 120 < server.elapsed < 111 + 120


@pytest.mark.long
async def test_volume_that_comes_and_goes_does_not_extend_the_wait(server: Simulation, api: Any) -> None:
    """When a volume stays and a second one is attached and detached again and again, it should fail after two minutes."""
    server.attach(*server.nodes(1), "stuck", 0)
    for number in range(20):
        server.later(5 + 30 * number, lambda name=f"data-{number}": server.later(15, server.attach("n0", name, 0)))
    with pytest.raises(DrainError, match="stuck"):
        await drain(api, "n0")
    assert server.elapsed == pytest.approx(120)


@pytest.mark.long
async def test_explicit_volume_timeout_is_a_total(server: Simulation, api: Any) -> None:
    """When volumes keep detaching, it should still end the wait at the caller's `volume_timeout`."""
    detach_one_by_one(server, 30, 5)
    node = (await drain(api, "n0", volume_timeout=120)).nodes["n0"]
    assert (bool(node.volumes), server.elapsed) == (True, pytest.approx(120))


@pytest.mark.long
async def test_volume_timeout_ends_with_a_read(server: Simulation, api: Any) -> None:
    """When a volume detaches just before `volume_timeout`, a strict drain should succeed."""
    server.pod(*server.nodes(1), detaches_after=297)
    result = await drain(api, "n0", strict=True, volume_timeout=300)
    assert (str(result), server.attached) == ("n0: drained", {})


@pytest.mark.long
async def test_new_pod_just_before_the_volume_timeout(server: Simulation, api: Any) -> None:
    """When no watch shows that the node was uncordoned and got a pod just before `volume_timeout`, it should evict it."""
    server.pod(*server.nodes(1), detaches_after=900)
    server.forbid(NODES, "watch")
    server.forbid(PODS, "watch")
    server.later(297, server.patch, NODES, "n0", {"spec": {"unschedulable": None}})
    server.later(298, server.pod, "n0", "late")
    node = (await drain(api, "n0", volume_timeout=300)).nodes["n0"]
    assert ("default/late-1" in node.evicted, server.cordoned("n0")) == (True, True)


@pytest.mark.long
@pytest.mark.parametrize("pod", [{"detaches_after": 297}, {"stops_after": 297}], ids=["volume", "pod"])
async def test_timeout_ends_with_a_read(server: Simulation, api: Any, pod: Any) -> None:
    """When no watch shows that a volume or a pod has gone shortly before `timeout`, it should still succeed."""
    server.pod(*server.nodes(1), **pod)
    server.forbid(PODS, "watch")
    assert (str(await drain(api, "n0", timeout=300)), server.elapsed) == ("n0: drained", pytest.approx(298))


@pytest.mark.long
async def test_new_pod_shortly_before_the_timeout(server: Simulation, api: Any) -> None:
    """When no watch shows that the node was uncordoned and got a pod shortly before `timeout`, it should evict it."""
    server.pod(*server.nodes(1), detaches_after=900)
    server.forbid(NODES, "watch")
    server.forbid(PODS, "watch")
    server.later(296, server.patch, NODES, "n0", {"spec": {"unschedulable": None}})
    server.later(297, server.pod, "n0", "late")
    await drain(api, "n0", timeout=300, volume_timeout=600)
    assert (server.on("n0"), server.cordoned("n0")) == ([], True)
