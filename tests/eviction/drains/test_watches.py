"""Which watches a drain opens, and how it polls without them."""

import asyncio
from typing import Any

import pytest

from eviction import Drainer, Requeue, drain
from informer import InformerFactory
from informer.testing import faults, match
from informer.testing.eviction import BUDGETS, budget

from .observing import damage, drainer_of, times_of
from .simulation import NODES, PODS, Simulation
from .test_commands import FORBIDDEN, logged

pytestmark = pytest.mark.coarse_too

UNAUTHORIZED = faults.status_answer(401, "Unauthorized", "expired")


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    ("watches", "reads"), [("live", [0, 30, 60, 70]), ("silent", [0, 5, 35, 65, 95])], ids=["live", "silent"]
)
async def test_watched_node_is_still_read_periodically(
    server: Simulation, api: Any, watches: str, reads: list[int]
) -> None:
    """When `drain` is watching a pod that takes long to terminate, it should also poll the API server every 30 s, in
    case a watch event was lost.
    """
    server.pod(*server.nodes(1), stops_after=70)
    if watches == "silent":
        server.faults.add(match("watch"), faults.DropEvents(), times=None)
    await drain(api, "n0")
    assert times_of(server, match("get", NODES))[1:] == reads


@pytest.mark.long
async def test_polling_slows_down(server: Simulation, api: Any) -> None:
    """When RBAC forbids watching pods, `drain` should poll every second at first, and later at intervals of a tenth of
    the time that it has waited.
    """
    server.pod(*server.nodes(1), stops_after=20)
    server.forbid(PODS, "watch")
    await drain(api, "n0")
    reads = times_of(server, match("get", NODES))[1:]
    assert reads[:14] == [*range(13), 13.1]
    assert len(reads) == 19


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    ("fault", "attempts", "warnings"),
    [(FORBIDDEN, [0, 1, 3], 1), (UNAUTHORIZED, [0, 1, 3, 7, 15], 0)],
    ids=["403", "401"],
)
async def test_pdb_list_is_suspended_after_403s_but_retried_after_401s(
    server: Simulation, api: Any, caplog: pytest.LogCaptureFixture, *, fault: Any, attempts: list[int], warnings: int
) -> None:
    """When three LISTs of PDBs in a row get a 403, `drain` should log one warning and continue without listing PDBs for
    now. After 401s, it should keep retrying the LIST with exponential backoff and not warn.
    """
    server.pod(*server.nodes(1), stops_after=20)
    server.faults.add(match("list", BUDGETS), fault, times=None)
    await drain(api, "n0")
    assert (sorted(set(times_of(server, match("list", BUDGETS)))), len(logged(caplog))) == (attempts, warnings)


async def test_pods_are_not_polled_while_a_pdb_blocks_their_eviction(server: Simulation, api: Any) -> None:
    """When RBAC forbids watching pods and a PDB blocks every eviction on a node, the drain should requeue after 30 s
    instead of polling the pods every second.
    """
    server.create(BUDGETS, budget("web", {"app": "web"}, allowed=0))
    server.pod(*server.nodes(1))
    server.forbid(PODS, "watch")
    async with drainer_of(api) as drainer:
        assert (await drainer.step("n0")).requeue == Requeue.after(30)


@pytest.mark.long
async def test_timed_out_pdb_list_is_retried_with_a_longer_timeout(server: Simulation, api: Any) -> None:
    """When `drain` starts an informer for PDBs and the initial LIST times out on a slow API server, it should retry
    with a longer timeout so that the informer can sync.
    """
    server.pod(*server.nodes(1), stops_after=90)
    server.faults.add(match("list", BUDGETS), faults.Delay(7), times=2)
    await drain(api, "n0")
    assert times_of(server, match("watch", BUDGETS))[0] == 72


async def test_periodic_read_notices_that_an_invalid_pod_left(server: Simulation, api: Any) -> None:
    """When an operator's drain has failed on a pod that cannot be decoded, and that pod leaves the node without a watch
    event, the drain should succeed at its next poll, 30 s later.
    """
    pod = server.pod(*server.nodes(1))
    damage(server, pod)
    server.faults.add(match("watch"), faults.DropEvents(), times=None)
    async with drainer_of(api) as drainer:
        assert (await drainer.step("n0")).failed
        server.put_raw(PODS, pod, lambda version: pod_on_another_node(pod, version))
        await asyncio.sleep(29)
        assert (await drainer.step("n0")).failed
        await asyncio.sleep(1)
        assert (await drainer.step("n0")).done


def pod_on_another_node(name: str, version: str) -> bytes:
    metadata = f'"name":"{name}","namespace":"default","uid":"new","resourceVersion":"{version}"'
    return f'{{"metadata":{{{metadata}}},"spec":{{"nodeName":"elsewhere"}}}}'.encode()


@pytest.mark.long
@pytest.mark.parametrize(("nodes", "pool_size", "watches"), [(10, 100, 10), (11, 100, 1), (3, 8, 1)])
async def test_many_nodes_share_one_pod_watch(
    server: Simulation, api: Any, nodes: int, pool_size: int, watches: int
) -> None:
    """When `drain` is given more than ten nodes, or a client with a small connection pool, it should open one pod watch
    for all nodes instead of one per node.
    """
    api.configuration.connection_pool_maxsize = pool_size
    await drain(api, server.nodes(nodes))
    assert len({request.query["fieldSelector"] for request in server._open_watches(PODS)}) == watches


@pytest.mark.long
async def test_forbidden_node_watch_falls_back_to_polling(server: Simulation, api: Any) -> None:
    """When RBAC forbids watching nodes and another client uncordons a node mid-drain, `drain` should notice by polling
    and cordon the node again within a second.
    """
    server.pod(*server.nodes(1), stops_after=9)
    server.forbid(NODES, "watch")
    server.later(2.5, server.patch, NODES, "n0", {"spec": {"unschedulable": None}})
    await drain(api, "n0")
    assert times_of(server, match("patch", NODES)) == [0, 3]


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("drainer_first", [False, True])
async def test_closing_a_drainer_keeps_the_operators_own_informers(
    server: Simulation, api: Any, drainer_first: bool
) -> None:
    """When an operator and its node drainer watch the same pods and nodes through one shared informer factory, closing
    the drainer should leave the operator's informers in place and readable.
    """
    server.pod(*server.nodes(1), stops_after=None)
    async with InformerFactory(api) as factory:
        drainer = Drainer(factory, wake=lambda _: None, nodes=["n0"])
        if drainer_first:
            await drainer.step("n0")
        pods = factory.informer(PODS, field_selector="spec.nodeName=n0")
        nodes = factory.informer(NODES, field_selector="spec.unschedulable=true")
        assert (await drainer.step("n0")).evicted == ("default/web-0",)
        await drainer.close()
        await factory.wait_for_sync()
        assert factory.informers == [pods, nodes]
        assert [pod.name for pod in pods.lister.list()] == ["web-0"]
