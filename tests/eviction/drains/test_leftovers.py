"""A node is not drained while a pod may still run on it, a volume is still attached, or it is schedulable again."""

import asyncio
import math
from typing import Any

import pytest

from eviction import DrainError, NodeProgress, Requeue, drain, uncordon
from eviction._drains.send.volumes import ATTACHMENTS, CLAIMS, VOLUMES
from informer.testing import faults, match

from .observing import drainer_of, evicted_at, in_seconds
from .simulation import GRACE, NODES, PODS, TOLERATES, Simulation
from .test_commands import INTERNAL_ERROR, failing_drain
from .test_run import replace_node

UNCORDON = {"spec": {"unschedulable": None}}


async def failed_node(api: Any, **options: Any) -> NodeProgress:
    return (await failing_drain(api, "n0", **{"timeout": None, **options})).result.nodes["n0"]


def dead_node(server: Simulation, **pod: Any) -> str:
    """Create an unreachable node with one pod, and return the pod's name."""
    name = server.pod(*server.nodes(1), stops_after=None, **pod)
    server.report("n0", "Unknown")
    return name


@pytest.mark.long
@pytest.mark.coarse_too
@pytest.mark.parametrize("strict", [False, True])
@pytest.mark.parametrize("limit", [None, 500])
async def test_pod_on_an_unreachable_node_fails_it(server: Simulation, api: Any, limit: Any, strict: bool) -> None:
    """When an evicted pod is on an unreachable node, it should fail at the timeout, or else after the grace period."""
    pod = f"default/{dead_node(server)}"
    node = await failed_node(api, timeout=limit, strict=strict)
    assert (node.failed, node.timed_out, node.unconfirmed, [*node.blocked]) == (True, bool(limit), (pod,), [pod])
    assert server.elapsed == pytest.approx(limit or GRACE, abs=0.1)
    assert (node.message.count(pod), "skip_wait_for_delete_timeout" in node.message) == (1, not strict)


@pytest.mark.long
async def test_node_that_comes_back_in_time_is_drained(server: Simulation, api: Any) -> None:
    """When an unreachable node removes its pod before the timeout, it should be drained."""
    server.later(200, server.remove, dead_node(server))
    assert (str(await drain(api, "n0", timeout=500)), server.elapsed) == ("n0: drained", 200)


@pytest.mark.long
async def test_last_pod_waits_only_for_the_grace_period_of_an_unconfirmed_pod(server: Simulation, api: Any) -> None:
    """When a pod on an unreachable node never stops, it should still evict the pods that go last before the timeout."""
    dead_node(server)
    storage = server.pod("n0", "storage", stops_after=None)
    await failed_node(api, timeout=500, last="app=storage")
    assert evicted_at(server, storage) == GRACE


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("limit", [None, 500])
async def test_caller_can_accept_an_unconfirmed_pod(server: Simulation, api: Any, limit: Any) -> None:
    """When `skip_wait_for_delete_timeout` expires on an unreachable node, it should accept the pod and its volume."""
    pod = dead_node(server, detaches_after=1)
    node = (await drain(api, "n0", timeout=limit, skip_wait_for_delete_timeout=10)).nodes["n0"]
    assert (node.unconfirmed, node.skipped, node.blocked) == ((f"default/{pod}",), (), {})
    assert server.elapsed == GRACE + 10


@pytest.mark.long
@pytest.mark.parametrize("leftover", ["pod", "volume", "permission"])
async def test_drainer_keeps_checking_a_failed_node(server: Simulation, api: Any, leftover: str) -> None:
    """When a node has failed without a deadline, it should be requeued, and be done once the cause has disappeared."""
    if leftover == "pod":
        server.later(300, server.remove, dead_node(server))
    elif leftover == "volume":
        server.pod(*server.nodes(1), detaches_after=300)
    else:
        server.nodes(1)
        server.forbid(ATTACHMENTS)
        server.later(300, server.allow, ATTACHMENTS)
    failures = []
    async with drainer_of(api, strict=leftover == "permission") as drainer:
        while (progress := await drainer.step("n0")).requeue != Requeue.DONE:
            failures.append(progress.failed)
            assert server.elapsed < 330
            await asyncio.sleep(progress.requeue.delay)
    assert (progress.done, server.elapsed >= 300, failures[-4:]) == (True, True, [True] * 4)


@pytest.mark.long
@pytest.mark.parametrize(
    ("options", "seconds"),
    [({}, 120.5), ({"timeout": 7}, 7), ({"timeout": 500}, 500), ({"timeout": 500, "volume_timeout": None}, 500)],
)
async def test_attached_volume_fails_the_node(server: Simulation, api: Any, options: Any, seconds: float) -> None:
    """When a volume stays attached, it should fail at the timeout, or else after two minutes."""
    server.pod(*server.nodes(1), detaches_after=900)
    node = await failed_node(api, **options)
    assert (node.failed, node.timed_out, node.volumes, node.detaching) == (True, bool(options), ("web-0",), False)
    assert server.elapsed == pytest.approx(seconds)


@pytest.mark.long
@pytest.mark.parametrize("options", [{"volume_timeout": None}, {"volume_timeout": 0}, {"timeout": 2000}])
async def test_slow_volume_is_awaited(server: Simulation, api: Any, options: Any) -> None:
    """When `volume_timeout` is unlimited or the timeout is long, it should wait for a volume beyond two minutes."""
    server.pod(*server.nodes(1), detaches_after=900)
    assert (str(await drain(api, "n0", **options)), server.attached) == ("n0: drained", {})


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(("options", "seconds"), [({}, 0), ({"volume_timeout": None}, 0), ({"timeout": 300}, 300)])
async def test_volume_of_an_unreachable_node_fails_it(server: Simulation, api: Any, options: Any, seconds: int) -> None:
    """When an empty node is unreachable and has a volume, it should fail at the timeout, or else at once."""
    server.attach(*server.nodes(1), "data", math.inf)
    server.report("n0", "Unknown")
    assert ((await failed_node(api, **options)).volumes, server.elapsed) == (("data",), seconds)


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("limit", [None, 50])
@pytest.mark.parametrize("detaches_after", [None, 900], ids=["no volume is seen", "a volume"])
async def test_strict_drain_needs_to_list_attachments(
    server: Simulation, api: Any, detaches_after: float | None, limit: Any
) -> None:
    """When a strict drain loses the permission to list VolumeAttachments, it should fail, as a volume may be detaching."""
    server.pod(*server.nodes(1), detaches_after=detaches_after)
    server.later(0.1, server.forbid, ATTACHMENTS)
    assert "permission to list volumeattachments" in (await failed_node(api, strict=True, timeout=limit)).problem
    assert server.elapsed == pytest.approx(limit or 1, abs=0.5)
    assert (await drain(api, "n0", strict=True, wait_for_volumes=False)).done


async def test_expired_drain_retries_a_failed_check_of_the_volumes(server: Simulation, api: Any) -> None:
    """When a drain begins after its deadline and cannot check the volumes, it should try again, and then be done."""
    server.patch(NODES, *server.nodes(1), {"spec": {"unschedulable": True}})
    server.faults.add(match("list", ATTACHMENTS), INTERNAL_ERROR)
    async with drainer_of(api) as drainer:
        first, second = [await drainer.step("n0", deadline=in_seconds(0)) for _ in range(2)]
    assert (first.failed, first.requeue, second.done) == (True, Requeue.after(5), True)


@pytest.mark.quick_cases(2)
@pytest.mark.parametrize("is_inline", [True, False], ids=["inline", "claimed"])
@pytest.mark.parametrize(
    ("source", "name"),
    [
        ({"iscsi": {"targetPortal": "192.0.2.1:3260", "iqn": "iqn.a:b", "lun": 2}}, "iscsi/192.0.2.1:3260:iqn.a:b:2"),
        ({"fc": {"targetWWNs": ["50", "51"], "lun": 0}}, "fc/[50 51]:0"),
        ({"fc": {"wwids": ["36"]}}, "fc/[36]"),
    ],
)
async def test_daemonset_volume_without_a_csi_driver_stays(
    server: Simulation, api: Any, source: Any, name: str, is_inline: bool
) -> None:
    """When a DaemonSet's pod has an iSCSI or Fibre Channel volume, it should wait only for the other volumes."""
    server.create(VOLUMES, {"metadata": {"name": "san"}, "spec": source})
    server.create(CLAIMS, {"metadata": {"name": "san"}, "spec": {"volumeName": "san"}})
    volume = source if is_inline else {"persistentVolumeClaim": {"claimName": "san"}}
    server.pod(*server.nodes(1), "agent", owner="DaemonSet", volumes=[{"name": "san", **volume}])
    own, other = {"name": f"kubernetes.io/{name}"}, {"name": f"kubernetes.io/{name}0"}
    server.patch(NODES, "n0", {"status": {"volumesAttached": [own, other]}})
    server.later(5, server.patch, NODES, "n0", {"status": {"volumesAttached": [own]}})
    assert (str(await drain(api, "n0", strict=True)), server.elapsed) == ("n0: drained", pytest.approx(5.5, abs=0.5))


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("stops_after", [9, None], ids=["in time", "after the timeout"])
async def test_node_that_another_client_uncordons_fails(server: Simulation, api: Any, stops_after: Any) -> None:
    """When another client uncordons a drained node during the drain of a second one, it should fail the first, and
    neither cordon it again nor evict its new pods.
    """
    server.pod(server.nodes(2)[1], stops_after=stops_after)
    server.later(3, server.patch, NODES, "n0", UNCORDON)
    server.later(4, server.pod, "n0", "db")
    node = (await failing_drain(api, ["n0", "n1"])).result.nodes["n0"]
    assert (node.done, node.failed, node.timed_out, "uncordoned" in node.problem) == (False, True, False, True)
    assert (server.cordoned("n0"), server.on("n0")) == (False, ["db-1"])


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("stops_after", [9, None], ids=["in time", "after the timeout"])
@pytest.mark.parametrize("how", ["uncordon", "new node"])
async def test_node_that_is_back_in_service_on_purpose_stays_drained(
    server: Simulation, api: Any, how: str, stops_after: Any
) -> None:
    """When the program uncordons a drained node, or a new Node takes its name, it should still count as drained."""
    server.pod(server.nodes(2)[1], stops_after=stops_after)
    draining = asyncio.create_task(drain(api, ["n0", "n1"], timeout=20))
    await asyncio.sleep(3)
    if how == "uncordon":
        await uncordon(api, "n0")
    else:
        replace_node(server, "n0")
    try:
        result = await draining
    except DrainError as error:
        result = error.result
    assert (result.nodes["n0"].done, server.cordoned("n0")) == (True, False)


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("which", ["another cluster", "undone by the drain"])
async def test_unrelated_call_of_uncordon_excuses_nothing(server: Simulation, api: Any, which: str) -> None:
    """When the program's `uncordon` was for a namesake, or the drain has undone it, another client's should still fail."""
    for node, seconds in zip(server.nodes(2), (3, 9), strict=True):
        server.pod(node, node, stops_after=seconds)
    server.later(6, server.patch, NODES, "n0", UNCORDON)
    draining = asyncio.create_task(failing_drain(api, ["n0", "n1"]))
    await asyncio.sleep(1 if which == "undone by the drain" else 5)
    async with Simulation() as other, other.api_client() as other_api:
        other.nodes(2)
        replace_node(other, "n0")  # so that the two UIDs differ
        await uncordon(api if which == "undone by the drain" else other_api, "n0")
    assert "uncordoned" in (await draining).result.nodes["n0"].problem


async def test_check_after_the_timeout_is_brief(server: Simulation, api: Any) -> None:
    """When the API server hangs after the timeout, it should give up on a drained node's cordon after two seconds."""
    server.pod(server.nodes(2)[1], stops_after=None)
    server.later(9, lambda: server.faults.add(match("get", NODES), faults.NoAnswer(), times=None))
    assert (await failing_drain(api, ["n0", "n1"], timeout=10)).result.nodes["n0"].done
    assert server.elapsed == 12


@pytest.mark.quick_cases(3)
@pytest.mark.parametrize(
    ("event", "problem"),
    [("nothing", ""), ("new pod", "default/late-1"), ("error", "not checked"), ("hang", "not checked")],
)
async def test_strict_drain_checks_for_new_pods_after_the_timeout(
    server: Simulation, api: Any, event: str, problem: str
) -> None:
    """When another node uses up the timeout of a strict drain, it should still fail a node that may have a new pod."""
    server.pod(server.nodes(2)[1], stops_after=None)
    if event == "new pod":
        server.later(5, lambda: server.pod("n0", "late", tolerations=TOLERATES))
    elif event != "nothing":
        fault = INTERNAL_ERROR if event == "error" else faults.NoAnswer()
        server.later(9, lambda: server.faults.add(match("list", PODS), fault, times=None))
    node = (await failing_drain(api, ["n0", "n1"], timeout=10, strict=True)).result.nodes["n0"]
    assert (node.done, problem in node.problem, server.elapsed <= 12) == (not problem, True, True)


async def test_pod_without_a_grace_period_is_not_force_deleted(server: Simulation, api: Any) -> None:
    """When a pod on an unreachable node has a grace period of 0, it should get one second, and fail the node."""
    pod = dead_node(server, terminationGracePeriodSeconds=0)
    assert ((await failed_node(api)).unconfirmed, server.graces) == ((f"default/{pod}",), {pod: 1})


async def test_skipped_pod_on_a_reachable_node_is_named(server: Simulation, api: Any) -> None:
    """When `skip_wait_for_delete_timeout` expires on a reachable node, it should accept the pod and name it in `skipped`."""
    server.pod(*server.nodes(1), stops_after=None)
    node = (await drain(api, "n0", timeout=600, skip_wait_for_delete_timeout=1)).nodes["n0"]
    assert (node.skipped, node.unconfirmed) == (("default/web-0",), ())


@pytest.mark.long
@pytest.mark.parametrize(
    "pod", [{"tolerations": TOLERATES, "comes_back": True}, {"stops_after": None}], ids=["left", "skipped"]
)
async def test_leftovers_are_logged_once(
    server: Simulation, api: Any, caplog: pytest.LogCaptureFixture, pod: Any
) -> None:
    """When a drained node with a leftover pod gets further steps, it should warn only once."""
    server.pod(*server.nodes(1), **pod)
    async with drainer_of(api, skip_wait_for_delete_timeout=1) as drainer:
        for _ in range(10):
            progress = await drainer.step("n0")
            await asyncio.sleep(10)
    assert [record.getMessage() for record in caplog.records if record.levelname == "WARNING"] == [progress.message]
