"""How a drain of several nodes ends, and what it reports."""

import asyncio
from typing import Any

import pytest

from eviction import NodeProgress, Requeue, drain
from informer import ApiError
from informer.testing import faults, match

from .observing import drain_for, drainer_of, in_seconds
from .simulation import NODES, PODS, TOLERATES, Simulation
from .test_commands import INTERNAL_ERROR, failing_drain


async def test_cancellation_during_the_list_reports_nothing(server: Simulation, api: Any) -> None:
    """When a drain is cancelled before its first LIST of pods returns, it should never call `on_progress`, because it
    does not know yet what is on the node.
    """
    server.pod(*server.nodes(1))
    server.faults.add(match("list", PODS), faults.NoAnswer(), times=None)
    reports: list[NodeProgress] = []
    await drain_for(8, api, "n0", on_progress=reports.append)
    assert reports == []


async def test_single_node_error_has_no_summary_line(server: Simulation, api: Any) -> None:
    """When `drain` is given a single node and fails, the error message should be just one line, such as "n9: the node
    does not exist", with no summary line.
    """
    assert str(await failing_drain(api, "n9")) == "n9: the node does not exist"


@pytest.mark.long
async def test_drain_is_repeated_at_most_three_times_if_new_pods_keep_arriving(server: Simulation, api: Any) -> None:
    """When new pods keep landing on nodes that `drain` has already emptied, it should go back to evict them only three
    times in total, instead of looping forever.
    """
    nodes = server.nodes(2)
    server.pod("n1", "db", stops_after=2)
    server.later(1, server.pod, "n0", "late")

    def on_progress(progress: NodeProgress) -> None:
        if progress.done and server.elapsed > 2:
            server.pod("n1" if progress.node == "n0" else "n0", f"late{len(server.evicted)}")

    await drain(api, nodes, on_progress=on_progress)
    assert [node for _, node, _ in server.evicted] == ["n1", "n0", "n1", "n0"]


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(("seconds", "requeue"), [(100, Requeue.after(30)), (2, Requeue.DONE)])
async def test_failed_strict_drain_is_requeued_until_its_deadline(
    server: Simulation, api: Any, seconds: int, requeue: Requeue
) -> None:
    """When an operator's drain with `strict=True` has failed because an evicted pod was recreated on the node, the
    drain should be retried until it times out. The new pod may still go away.
    """
    server.pod(*server.nodes(1), comes_back=True, tolerations=TOLERATES)
    async with drainer_of(api, strict=True) as drainer:
        deadline = in_seconds(seconds)
        await drainer.step("n0", deadline=deadline)
        await asyncio.sleep(3)
        progress = await drainer.step("n0", deadline=deadline)
    assert (progress.failed, progress.requeue) == (True, requeue)


def replace_node(server: Simulation, name: str, **spec: Any) -> None:
    server.delete(NODES, name)
    server.create(NODES, {"metadata": {"name": name}, "spec": spec})
    server.pod(name, "new")


async def test_node_replaced_before_its_turn_is_left_alone(server: Simulation, api: Any) -> None:
    """When `drain(parallel=1)` is busy with the first node and the second is recreated under the same name, it should
    neither cordon nor drain the new node.
    """
    nodes = server.nodes(2)
    server.pod("n0", stops_after=5)
    server.later(2, replace_node, server, "n1")
    assert "n1: the node was replaced" in str(await failing_drain(api, nodes, parallel=1))
    assert (server.cordoned("n1"), server.on("n1")) == (False, ["new-1"])


async def test_node_replaced_between_cordon_attempts_is_left_alone(server: Simulation, api: Any) -> None:
    """When a cordon request fails and the node is recreated under the same name before the retry, `drain` should fail
    without cordoning or draining the new node.
    """
    server.faults.add(match("patch", NODES), INTERNAL_ERROR)
    server.later(0.5, replace_node, server, "n0")
    assert "n0: the node was replaced" in str(await failing_drain(api, server.nodes(1)))
    assert (server.cordoned("n0"), server.evicted) == (False, [])


async def test_node_replaced_after_its_drain_is_left_alone(server: Simulation, api: Any) -> None:
    """When a drained node is deleted and recreated with the same name while another node is still draining, `drain`
    should not evict the new node's pods, even if it is cordoned.
    """
    nodes = server.nodes(2)
    server.pod("n0", stops_after=5)
    server.later(2, lambda: replace_node(server, "n1", unschedulable=True))
    await drain(api, nodes)
    assert server.on("n1") == ["new-1"]


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("uncordoned_later", [False, True])
@pytest.mark.parametrize("kind", [TimeoutError, ApiError])
async def test_on_cordon_error_stops_the_drain(
    server: Simulation, api: Any, kind: type[Exception], uncordoned_later: bool
) -> None:
    """When the user's `on_cordon` callback raises just before a node is cordoned, `drain` should propagate the
    exception and leave the node uncordoned. Even a TimeoutError or ApiError is not retried.
    """
    server.pod(*server.nodes(1), stops_after=5)
    if uncordoned_later:
        server.patch(NODES, "n0", {"spec": {"unschedulable": True}})
        server.later(1, server.patch, NODES, "n0", {"spec": {"unschedulable": None}})

    def on_cordon(_: str) -> None:
        raise kind("not recorded")

    with pytest.raises(kind, match="not recorded"):
        await drain(api, "n0", on_cordon=on_cordon)
    assert not server.cordoned("n0")


async def test_strict_drain_evicts_a_late_pod_despite_failed_requests(server: Simulation, api: Any) -> None:
    """When a new pod lands on an emptied node while a second node is still draining, `drain(strict=True)` should find
    and evict that pod before returning, despite two transient API errors.
    """
    nodes = server.nodes(2)
    server.pod("n1", stops_after=5)
    server.later(2, server.pod, "n0", "late")
    server.later(2, lambda: server.faults.add(match("get", NODES, name="n0"), INTERNAL_ERROR, times=2))
    await drain(api, nodes, strict=True)
    assert server.on("n0") == []


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(("limit", "seconds"), [(None, 12), (7, 7)])
async def test_strict_drain_fails_if_it_cannot_confirm_that_a_node_is_empty(
    server: Simulation, api: Any, limit: int | None, seconds: int
) -> None:
    """When a drain must leave no pod behind (`strict=True`) but API errors prevent it from confirming that a node is
    still empty, it should fail with "not safe to switch off".
    """
    nodes = server.nodes(2)
    server.pod("n1", stops_after=5)
    server.later(2, lambda: server.faults.add(match("get", NODES, name="n0"), INTERNAL_ERROR, times=None))
    error = await failing_drain(api, nodes, strict=True, timeout=limit)
    assert "n0: not safe to switch off; not checked for new pods" in str(error)
    assert server.elapsed == seconds


async def test_strict_drain_succeeds_if_a_drained_node_is_deleted(server: Simulation, api: Any) -> None:
    """When a drained node is deleted while another node is still draining, `drain` should succeed. This holds even with
    `strict=True`, which requires every node to be safe to switch off.
    """
    nodes = server.nodes(2)
    server.pod("n1", stops_after=5)
    server.later(2, server.delete, NODES, "n0")
    assert (await drain(api, nodes, strict=True)).done


@pytest.mark.long
async def test_empty_node_is_reported_as_drained_if_another_times_out(server: Simulation, api: Any) -> None:
    """When `drain` is given an empty node and a node with a stuck pod, it should time out but still report the empty
    node as drained.
    """
    nodes = server.nodes(2)
    server.pod("n1", stops_after=None)
    assert (await failing_drain(api, nodes, strict=True)).result.nodes["n0"].done
