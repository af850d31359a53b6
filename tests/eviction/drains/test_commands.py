"""`drain`, `cordon` and `uncordon` on the virtual clock."""

import asyncio
import json
import logging
import pickle
import re
from collections.abc import Callable
from itertools import groupby
from typing import Any

import pytest
from prometheus_client import CollectorRegistry

from eviction import DrainError, EvictionMetrics, EvictionThrottle, NodeProgress, cordon, drain, evict_node, uncordon
from informer import ApiError, Resource
from informer.testing import FakeApiServer, faults, match
from informer.testing.eviction import BETA_BUDGETS, BUDGETS, NODES, FakeEvictions, budget
from tests.clients import CLIENTS, open_client

from .simulation import EVICTION, GRACE, PODS, TOLERATES, Simulation

INTERNAL_ERROR = faults.status_answer(500, "InternalError", "etcd is away")
FORBIDDEN = faults.status_answer(403, "Forbidden", "no")
STUCK_PDB_ADVICE = "even with all its pods ready: add a replica or lower its minAvailable"
NO_ROUTE = faults.Answer(404, "default backend")


def logged(caplog: pytest.LogCaptureFixture, level: int = logging.WARNING) -> list[str]:
    return [one.getMessage() for one in caplog.records if one.levelno >= level]


async def failing_drain(api: Any, nodes: Any, **options: Any) -> DrainError:
    with pytest.raises(DrainError) as raised:
        await drain(api, nodes, **{"timeout": 100, **options})
    return raised.value


@pytest.mark.long
@pytest.mark.parametrize("client", CLIENTS)
async def test_drain_skips_daemonsets_static_pods_and_other_nodes(
    server: Simulation, client: str, caplog: pytest.LogCaptureFixture
) -> None:
    """When `drain` is called for one node, it should leave DaemonSet pods, static pods and other nodes' pods running,
    and return once the evicted pods are gone.
    """
    server.nodes(2)
    web = server.pod("n0", stops_after=17)
    stay = [server.pod("n0", "agent", owner="DaemonSet"), server.pod("n0", "etcd", owner="Node"), server.pod("n1")]
    async with open_client(client, server.url) as api:
        result = await drain(api, "n0")
        assert (result.done, str(result), result.nodes["n0"].evicted) == (True, "n0: drained", (f"default/{web}",))
        assert (server.elapsed, server.on("n0") + server.on("n1"), logged(caplog)) == (17, stay, [])
        await uncordon(api, "n0")
        await cordon(api, "n1")
        assert (server.cordoned("n0"), server.cordoned("n1")) == (False, True)
        with pytest.raises(ApiError, match=r"404.*n9"):
            await cordon(api, "n9")


async def test_cordon_and_uncordon_are_idempotent(server: Simulation, api: Any) -> None:
    """When `cordon` or `uncordon` is called twice, the second call should succeed and leave the node as it is."""
    server.nodes(1)
    for command in (cordon, cordon, uncordon, uncordon):
        await command(api, "n0")
        assert server.cordoned("n0") == (command is cordon)


@pytest.mark.coarse_too
async def test_drain_succeeds_if_the_server_serves_only_nodes_and_pods(caplog: pytest.LogCaptureFixture) -> None:
    """When the fake API server has no PDB or VolumeAttachment API, `drain` should still empty a node without logging a
    warning.
    """
    async with FakeApiServer([NODES, PODS]) as server, server.api_client() as api:
        evictions = FakeEvictions(server)
        server.create(NODES, {"metadata": {"name": "n0"}})
        server.create(PODS, {"metadata": {"name": "web"}, "spec": {"nodeName": "n0"}})
        await drain(api, "n0", force=True, timeout=60)
    assert (evictions.evicted, logged(caplog)) == (["default/web"], [])


async def test_all_nodes_are_cordoned_first(server: Simulation, api: Any) -> None:
    """When cordoning one of two nodes is slow, `drain` should evict nothing until both are cordoned. It should also
    evict a pod that was scheduled in the meantime.
    """
    nodes = server.nodes(2)
    server.pod("n0")
    server.faults.add(match("patch", NODES, name="n1"), faults.Delay(5))
    server.later(4.9, server.pod, "n1", "db")
    await drain(api, nodes)
    assert [time for time, _, _ in server.evicted] == [5, 5]


async def test_on_cordon_is_called_once_per_newly_cordoned_node(server: Simulation, api: Any) -> None:
    """When some nodes are already cordoned, `drain` should call its `on_cordon` callback only for nodes that it cordons
    itself, once each. That includes a node that someone uncordons during the drain.
    """
    nodes, reports = server.nodes(3), list[str]()
    for node in ("n1", "n2"):
        await cordon(api, node)
    server.pod("n2", stops_after=9)
    server.faults.add(match("patch", NODES, name="n0"), INTERNAL_ERROR)
    await drain(api, nodes, dry_run=True, on_cordon=reports.append)
    assert reports == []
    server.faults.add(match("patch", NODES, name="n0"), INTERNAL_ERROR)
    server.later(5, server.patch, NODES, "n2", {"spec": {"unschedulable": None}})
    await drain(api, nodes, on_cordon=reports.append)
    assert reports == ["n0", "n2"]


# ---------------------------------------------------------------- done means gone


async def test_repeated_list_page_is_reported_with_backoff(server: Simulation, api: Any) -> None:
    """When the API server keeps returning the same continue token for a LIST of pods, `drain` should back off instead
    of paging forever, and finally raise an error that says "the server repeats itself".
    """
    server.nodes(1)
    page = {"kind": "PodList", "metadata": {"resourceVersion": "1", "continue": "again"}, "items": []}
    server.faults.add(match("list", PODS), faults.Answer(200, json.dumps(page)), times=500)
    assert "the server repeats itself" in str(await failing_drain(api, "n0", timeout=30))
    assert len(server._list_requests(PODS)) < 50


@pytest.mark.long
@pytest.mark.parametrize(
    "fault", [faults.DropEvents(), INTERNAL_ERROR, FORBIDDEN, faults.NoAnswer()], ids=lambda one: type(one).__name__
)
async def test_drain_finishes_without_working_watches(server: Simulation, api: Any, fault: Any) -> None:
    """When every WATCH fails or delivers no events, `drain` should still evict a pod that appears during the drain, and
    return only once the node is empty.
    """
    server.nodes(1)
    server.pod("n0", stops_after=10)
    server.later(8, server.pod, "n0", "late")
    server.faults.add(match("watch"), fault, times=None)
    await drain(api, "n0", timeout=100)
    assert (server.on("n0"), len(server.evicted)) == ([], 2)


async def test_failed_list_does_not_count_as_an_empty_node(server: Simulation, api: Any) -> None:
    """When every LIST of a node's pods fails, `drain` should retry with backoff until it times out, instead of treating
    the node as empty.
    """
    server.faults.add(match("list", PODS), INTERNAL_ERROR, times=None)
    assert "n0: time is up; 500 InternalError: list pods.v1: etcd is away" in str(
        await failing_drain(api, server.nodes(1))
    )
    assert len(server._list_requests(PODS)) <= 20


@pytest.mark.quick_cases(2)
@pytest.mark.parametrize("at", [0, 3])
@pytest.mark.parametrize("bad", [b"7", b'"\xff"', b"Running"], ids=["type", "utf-8", "json"])
async def test_invalid_pod_fails_the_drain_before_the_timeout(
    server: Simulation, api: Any, bad: bytes, at: int
) -> None:
    """When a pod's JSON cannot be decoded, `drain` should fail with that pod's name as soon as the other pods are gone,
    instead of waiting for its timeout.
    """
    server.nodes(1)
    server.budget("db", 0)
    db, _ = server.pod("n0", "db"), server.pod("n0", stops_after=5)
    server.later(at, server.store, server.get(PODS, db), lambda raw: raw.replace(b'"Running"', bad))
    assert f"1 pod not evicted: default/{db} (cannot be read: " in str(await failing_drain(api, "n0"))
    assert server.elapsed == 5


async def test_same_name_pod_on_another_node_is_ignored(server: Simulation, api: Any) -> None:
    """When a StatefulSet recreates an evicted pod with the same name on another node, `drain` should neither evict the
    new pod nor wait for it.
    """
    server.nodes(2)
    name = server.pod("n0", owner="StatefulSet")
    server.pod("n0", stops_after=3)
    server.later(1, server.create, PODS, {"metadata": {"name": name}, "spec": {"nodeName": "n1"}})
    await drain(api, "n0", timeout=100)
    assert (server.on("n1"), len(server.evicted)) == ([name], 2)


async def test_pod_selector_limits_the_drain(server: Simulation, api: Any) -> None:
    """When `drain` is given a `pod_selector`, it should evict only matching pods. It should keep waiting for an evicted
    pod that loses its labels while it terminates.
    """
    server.nodes(1)
    db, bare = server.pod("n0", "db", stops_after=9), server.pod("n0", owner="")

    def unlabel() -> None:
        pod = server.get(PODS, db)
        pod["metadata"]["labels"] = {}
        server.store(pod)

    server.later(1, unlabel)
    await drain(api, "n0", pod_selector="app in (db)")
    assert server.on("n0") == [bare]


async def test_uncordoned_node_is_cordoned_again(
    server: Simulation, api: Any, caplog: pytest.LogCaptureFixture
) -> None:
    """When another client uncordons the node, `drain` should cordon it again and evict the pod that was scheduled in
    the meantime.
    """
    server.nodes(1)
    server.pod("n0", stops_after=9)
    server.later(3, server.patch, NODES, "n0", {"spec": {"unschedulable": None}})
    server.later(3, server.pod, "n0")
    await drain(api, "n0")
    assert (server.cordoned("n0"), server.on("n0")) == (True, [])
    assert logged(caplog) == ["n0: was uncordoned during its drain; cordoning it again"]


@pytest.mark.long
async def test_repeated_uncordons_fail_the_drain(server: Simulation, api: Any) -> None:
    """When another client uncordons the node after every cordon, `drain` should give up after four cordons, and fail
    with "another program keeps uncordoning the node".
    """
    server.pod(*server.nodes(1), stops_after=9)
    for tenth in range(1, 100):
        server.later(tenth / 10, server.patch, NODES, "n0", {"spec": {"unschedulable": None}})
    assert "another program keeps uncordoning the node" in str(await failing_drain(api, "n0"))
    assert sum(one.method == "PATCH" for one in server.requests) == 4


async def test_replaced_node_is_not_cordoned(server: Simulation, api: Any) -> None:
    """When a node is deleted and recreated under the same name during its drain, `drain` should fail without cordoning
    the new node.
    """
    server.pod(*server.nodes(1), stops_after=None)
    server.later(3, lambda: (server.delete(NODES, "n0"), server.nodes(1)))
    assert "was replaced" in str(await failing_drain(api, "n0"))
    assert not server.cordoned("n0")


# ---------------------------------------------------------------- errors


@pytest.mark.long
async def test_timeout_error_names_every_remaining_pod(server: Simulation, api: Any) -> None:
    """When `drain` times out, its exception should name every blocked or terminating pod, and carry each node's
    progress in `result`.
    """
    nodes = server.nodes(2)
    server.budget("db", 0)
    blocked, stuck = [server.pod("n0", "db") for _ in range(7)], server.pod("n0", stops_after=None)
    error = await failing_drain(api, nodes, timeout=45)
    assert server.elapsed == pytest.approx(45)
    assert str(error).startswith("1 of 2 nodes not drained\nn0: time is up; 7 pods not evicted")
    assert all(f"{pod} (disruption budget db allows no disruption {STUCK_PDB_ADVICE})" in str(error) for pod in blocked)
    assert f"{stuck} (terminating)" in str(error)
    assert "and 2 more" in error.result.nodes["n0"].message
    assert (error.result.nodes["n1"].done, server.cordoned("n0")) == (True, True)
    assert pickle.loads(pickle.dumps(error)).result == error.result
    assert (error.result.nodes["n0"].failed, server.cordoned("n1")) == (True, True)
    assert set(error.result.nodes["n0"].blocked) == {f"default/{pod}" for pod in (*blocked, stuck)}


@pytest.mark.quick_cases(2)
@pytest.mark.parametrize("verb", ["get", "patch", "list", "create"])
async def test_hanging_request_ends_at_the_timeout(server: Simulation, api: Any, verb: str) -> None:
    """When the API server never responds to a get, patch, list or eviction request, `drain(timeout=12)` should fail
    after 12 s instead of hanging.
    """
    server.pod(*server.nodes(1))
    server.faults.add(match(verb), faults.NoAnswer(), times=None)
    assert "time is up" in str(await failing_drain(api, "n0", timeout=12))
    assert server.elapsed == pytest.approx(12)


PERMANENT_FAILURES: dict[str, Callable[[Simulation], object]] = {
    "without a controller: force=True evicts it": lambda server: server.pod("n0", owner=""),
    "delete_emptydir_data=True evicts it": lambda server: server.pod("n0", volumes=[{"emptyDir": {}}]),
    "n0: the node does not exist": lambda server: server.delete(NODES, "n0"),
    "n0: not cordoned: 403": lambda server: server.faults.add(match("patch", name="n0"), FORBIDDEN, times=None),
    "n0: not cordoned: 500": lambda server: server.faults.add(match("patch", name="n0"), INTERNAL_ERROR, times=None),
    "web-0 (forbidden: no)": lambda server: server.faults.add(match("create", name="web-0"), FORBIDDEN, times=None),
    "n0: not cordoned: 404": lambda server: server.faults.add(match(name="n0"), NO_ROUTE, times=None),
    "resets spec.unschedulable": lambda server: server.faults.add(
        match("patch", name="n0"), faults.Answer(200, json.dumps(server.get(NODES, "n0"))), times=None
    ),
    "comes back after each eviction": lambda server: server.pod("n0", "pinned", comes_back=True),
    "more than one disruption budget": lambda server: [
        server.pod("n0", "db"),
        *(server.create(BUDGETS, budget(name, {"app": "db"}, allowed=1)) for name in "ab"),
    ],
}


@pytest.mark.long
@pytest.mark.parametrize("text", PERMANENT_FAILURES)
async def test_permanent_failure_on_one_node_does_not_stop_the_other(server: Simulation, api: Any, text: str) -> None:
    """When one of two nodes has a problem that retries cannot fix, `drain` should still drain the other node, and raise
    an error without waiting for its timeout.
    """
    nodes = server.nodes(2)
    server.budget("web", 1)
    for node in ("n0", "n1", "n1"):
        server.pod(node)
    PERMANENT_FAILURES[text](server)
    error = await failing_drain(api, nodes, timeout=3600)
    assert text in str(error)
    assert (error.result.nodes["n1"].done, server.on("n1")) == (True, [])
    assert server.elapsed < (40 if "500" in text else 8)


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(("resource", "verb"), [(NODES, "get"), (NODES, "patch"), (PODS, "list"), (PODS, "create")])
async def test_missing_permission_is_reported_quickly(
    server: Simulation, api: Any, resource: Resource, verb: str
) -> None:
    """When `drain` lacks a required RBAC permission, it should fail within three seconds and name the forbidden verb.
    Two transient 403s should not make it fail.
    """
    server.pod(*server.nodes(1))
    server.forbid(resource, verb)
    assert f"cannot {verb} resource" in str(await failing_drain(api, "n0"))
    assert server.elapsed <= 3
    server.allow(resource)
    server.faults.add(match(verb, resource), FORBIDDEN, times=2)
    assert (await drain(api, "n0")).done


async def test_initial_outage_is_waited_out_only_with_a_timeout(server: Simulation, api: Any) -> None:
    """When the API server returns only 500s from the start, `drain` should keep retrying if the caller set a timeout.
    Without a timeout, `drain` should fail instead of retrying forever.
    """
    server.nodes(1)
    server.faults.add(match(), INTERNAL_ERROR, times=None)
    assert "not cordoned" in str(await failing_drain(api, "n0", timeout=None))
    server.later(100, server.faults.clear)
    assert (await drain(api, "n0", timeout=600)).done


@pytest.mark.long
@pytest.mark.parametrize(("given", "sent"), [(None, None), (7, 7), (0, 1)])
async def test_unmanaged_emptydir_pod_needs_force_and_delete_emptydir_data(
    server: Simulation, api: Any, given: int | None, sent: int | None
) -> None:
    """When a node has an unmanaged pod with an `emptyDir` volume, `drain` should evict the node's pods only if both
    `force` and `delete_emptydir_data` are set.
    """
    server.pod(*server.nodes(1))
    server.pod("n0", owner="", volumes=[{"emptyDir": {}}])
    await failing_drain(api, "n0", force=True)
    await failing_drain(api, "n0", delete_emptydir_data=True)
    assert server.evicted == []
    await drain(api, "n0", force=True, delete_emptydir_data=True, grace_period=given)
    options = [json.loads(one.body)["deleteOptions"] for one in server.requests if EVICTION(one)]
    assert [one.get("gracePeriodSeconds") for one in options] == [sent, sent]


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    ("flag", "spec"), [("force", {"owner": ""}), ("delete_emptydir_data", {"volumes": [{"emptyDir": {}}]})]
)
async def test_each_flag_alone_allows_its_own_loss(server: Simulation, api: Any, flag: str, spec: Any) -> None:
    """When a pod is either unmanaged or has an `emptyDir` volume, `drain` should need only the flag for that."""
    pod = server.pod(*server.nodes(1), **spec)
    assert f"default/{pod}" in str(await failing_drain(api, "n0"))
    assert server.on("n0") == [pod]
    assert (await drain(api, "n0", **{flag: True})).done
    assert server.on("n0") == []


async def test_invalid_arguments_raise_before_any_request(server: Simulation, api: Any) -> None:
    """When `drain` is given an invalid argument such as `timeout="10m"`, it should raise an error that names the
    argument, without sending a request.
    """
    bad: Any
    for bad in ("", "n0,n1", "node/n0", "n0\n", ["n0", None], None, {"metadata": {"name": "n0"}}):
        with pytest.raises((TypeError, ValueError), match="name"):
            await drain(api, bad)
    options = {"timeout": "10m", "grace_period": -1, "force": "false", "pod_selector": {"a": "b"}, "on_progress": 1}
    options |= {"parallel": -1, "strict": 1.5, "request_timeout": "5s", "skip_wait_for_delete_timeout": -1}
    options |= {"on_cordon": asyncio.sleep}
    for name, bad in {**options, "dry_run": "false", "throttle": 30, "metrics": CollectorRegistry()}.items():
        with pytest.raises((TypeError, ValueError), match=name):
            await drain(api, "n0", **{name: bad})
    assert (await drain(api, [])).done
    assert server.requests == []


# ---------------------------------------------------------------- budgets


@pytest.mark.long
@pytest.mark.coarse_too
@pytest.mark.parametrize(("budgets", "allowed"), [(BUDGETS, 1), (BUDGETS, 3), (BETA_BUDGETS, 1)])
async def test_nodes_sharing_a_pdb_finish_in_order(
    budgets: Resource, allowed: int, caplog: pytest.LogCaptureFixture
) -> None:
    """When one PDB covers pods on several nodes, `drain` should spend the allowed disruptions on one node after
    another, in the order in which the caller listed the nodes.
    """
    async with Simulation(budgets) as server, server.api_client() as api:
        nodes = server.nodes(6)
        server.budget("web", allowed)
        for node in nodes * 2:
            server.pod(node)
        await drain(api, nodes)
        assert (server.elapsed, server.refused, logged(caplog)) == ((12 / allowed - 1) * 2 + 0.5, 0, [])
        assert [node for node, _ in groupby(node for _, node, _ in sorted(server.evicted))] == nodes


WAYS_TO_UNBLOCK: dict[str, Callable[[Simulation], object]] = {
    "headroom": lambda server: server.budget("db", 6),
    "deleted": lambda server: server.delete(BUDGETS, "db"),
    "selector": lambda server: server.patch(BUDGETS, "db", {"spec": {"selector": {"matchLabels": {"app": "x"}}}}),
}


@pytest.mark.long
@pytest.mark.parametrize("opening", WAYS_TO_UNBLOCK)
async def test_blocking_pdb_gets_one_eviction_retry_every_30_seconds(
    server: Simulation, api: Any, opening: str
) -> None:
    """When one PDB keeps blocking pods on several nodes, `drain` should send a single retry every 30 s for the whole
    PDB, instead of a retry for each pod or node.
    """
    nodes = server.nodes(3)
    server.budget("db", 0)
    server.budget("web", 1)
    for node in nodes * 2:
        server.pod(node, "db")
        server.pod(node)
    server.later(250, WAYS_TO_UNBLOCK[opening], server)
    began = asyncio.get_running_loop().time()
    await drain(api, nodes)
    assert (server.elapsed, server.refused) == (pytest.approx(250.5), 6 + 8)
    watches = server._open_watches()  # a quiet one is renewed
    assert sum(20 < one.time - began < 249 for one in server.requests if one not in watches) == 8


@pytest.mark.long
@pytest.mark.coarse_too
@pytest.mark.parametrize("trouble", ["hangs", "fails"])
async def test_failing_eviction_on_one_node_does_not_block_the_next_node(
    server: Simulation, api: Any, trouble: str
) -> None:
    """When two nodes share a PDB and an eviction on the first hangs or keeps failing, `drain` should still finish the
    second node within seconds.
    """
    nodes = server.nodes(2)
    server.budget("web", 1)
    first, *_ = [server.pod(node) for node in nodes * 2]
    server.faults.add(
        match("create", name=first), INTERNAL_ERROR if trouble == "fails" else faults.NoAnswer(), times=None
    )
    assert (await failing_drain(api, nodes, timeout=10)).result.nodes["n1"].done


@pytest.mark.long
@pytest.mark.coarse_too
async def test_overlapping_drains_both_finish(server: Simulation, api: Any) -> None:
    """When two concurrent `drain` calls have a node and a PDB in common, both should finish as fast as the PDB allows."""
    server.budget("web", 1)
    for node in server.nodes(3) * 2:
        server.pod(node)
    await asyncio.gather(drain(api, ["n0", "n1"]), drain(api, ["n2", "n1"]))
    assert (server.elapsed, len(server.evicted)) == (10.5, 6)


@pytest.mark.quick_cases(1)
@pytest.mark.coarse_too
@pytest.mark.parametrize("observed", [0, 1])
async def test_pdb_sync_failure_is_reported_for_each_node(server: Simulation, api: Any, observed: int) -> None:
    """When a PDB has a `SyncFailed` condition, the error from `drain` should quote the condition's message for each
    node that the PDB blocks.
    """
    nodes, cause = server.nodes(2), "jobs.batch does not implement the scale subresource"
    server.budget("web", 0)
    condition = {"type": "DisruptionAllowed", "status": "False", "reason": "SyncFailed", "message": cause}
    server.patch(BUDGETS, "web", {"status": {"observedGeneration": observed, "conditions": [condition]}})
    for node in nodes:
        server.pod(node)
    assert str(await failing_drain(api, nodes)).count(f"(disruption budget web failed to sync: {cause})") == 2


async def test_repeated_webhook_failure_is_reported_only_once(server: Simulation, api: Any) -> None:
    """When evictions get three "failed calling webhook" errors that differ only in a port number, `drain` should report
    that cause to `on_progress` only once.
    """
    server.pod(*server.nodes(1))
    for port in range(3):
        server.faults.add(EVICTION, faults.status_answer(500, "InternalError", f"failed calling webhook: port {port}"))
    reports: list[NodeProgress] = []
    await drain(api, "n0", on_progress=reports.append)
    assert ["failed calling webhook" in one.message for one in reports] == [True, False, False]


@pytest.mark.long
@pytest.mark.coarse_too
async def test_one_rejected_pdb_list_does_not_slow_the_drain(server: Simulation, api: Any) -> None:
    """When the first LIST of PDBs gets a 403, as from an API server that is starting, draining three PDB-protected pods
    should take at most one second longer than usual.
    """
    server.budget("web", 1)
    for node in server.nodes(1) * 3:
        server.pod(node)
    server.faults.add(match("list", BUDGETS), FORBIDDEN)
    await drain(api, "n0")
    assert server.elapsed <= 4.5 + 1


@pytest.mark.long
async def test_blocked_nodes_do_not_delay_later_nodes() -> None:
    """When a PDB blocks pods on the first two of six nodes, `drain` should finish the other four nodes just as fast as
    it would without those blocked pods.
    """

    async def done_at(*, blocked: bool) -> dict[str, float]:
        async with Simulation() as server, server.api_client() as api:
            nodes, times = server.nodes(6), {}
            for app, allowed in (("db", 0), ("web", 1), ("cache", 2)):
                server.budget(app, allowed)
                for node in nodes if allowed else nodes[: 2 * blocked]:
                    server.pod(node, app)
            server.later(100, server.budget, "db", 2)
            await drain(api, nodes, on_progress=lambda progress: times.update({progress.node: server.elapsed}))
            return {node: times[node] for node in nodes[2:]}

    assert await done_at(blocked=True) == await done_at(blocked=False) == {"n2": 4.5, "n3": 6.5, "n4": 8.5, "n5": 10.5}


@pytest.mark.quick_cases(1)
@pytest.mark.coarse_too
async def test_unready_pod_is_evicted_once_its_pdb_is_healthy(server: Simulation, api: Any) -> None:
    """When a PDB blocks an unready pod, `drain` should evict that pod as soon as `currentHealthy` reaches
    `desiredHealthy`. Kubernetes permits this even while `disruptionsAllowed` is 0.
    """
    pod = server.pod(*server.nodes(1))
    server.patch(PODS, pod, {"status": {"conditions": [{"type": "Ready", "status": "False"}]}})
    server.budget("web", 0)
    server.patch(BUDGETS, "web", {"status": {"currentHealthy": 99}})
    server.later(5, server.patch, BUDGETS, "web", {"status": {"currentHealthy": 100}})
    await drain(api, "n0")
    assert (server.elapsed, server.refused) == (5.5, 1)


@pytest.mark.quick_cases(1)
@pytest.mark.coarse_too
@pytest.mark.parametrize("way", ["drain", "without reading budgets", "dry run", "evict_node"])
async def test_always_allow_is_suggested_only_for_unready_pods(server: Simulation, api: Any, way: str) -> None:
    """When a PDB blocks the eviction of one ready pod and two unready pods, the drain's message should suggest
    `unhealthyPodEvictionPolicy: AlwaysAllow` only for the unready pods.
    """
    ready, *crashing = [server.pod(node) for node in server.nodes(1) * 3]
    for pod in crashing:
        server.patch(PODS, pod, {"status": {"conditions": [{"type": "Ready", "status": "False"}]}})
    closed = budget("web", {"app": "web"}, allowed=0, healthy=1, expected=3)
    closed["status"]["desiredHealthy"] = 2
    server.create(BUDGETS, closed)
    if way == "without reading budgets":
        server.forbid(BUDGETS)
    if way == "dry run":
        text = str(await drain(api, "n0", dry_run=True))
    elif way == "evict_node":
        text = (await evict_node(api, "n0", server.objects(PODS), throttle=EvictionThrottle())).message
    else:
        text = str(await failing_drain(api, "n0", timeout=10))
    reasons = dict(re.findall(r"default/(\S+) \((disruption budget web allows no disruption.*?)\)", text))
    advice = "; the pod is not ready: unhealthyPodEvictionPolicy: AlwaysAllow in the budget would let it be evicted"
    assert [reasons[pod] for pod in crashing] == [reasons[ready] + advice] * 2


@pytest.mark.long
@pytest.mark.coarse_too
async def test_webhook_denial_gets_no_pdb_advice(server: Simulation, api: Any) -> None:
    """When a webhook denies the eviction of an unready pod, the error from `drain` should not suggest
    `unhealthyPodEvictionPolicy: AlwaysAllow`. That setting helps an unready pod only if a PDB blocks it.
    """
    pod = server.pod(*server.nodes(1))
    server.patch(PODS, pod, {"status": {"conditions": [{"type": "Ready", "status": "False"}]}})
    server.evictions.deny("later")
    assert str(await failing_drain(api, "n0", timeout=10)).endswith("denied the request: later)")


@pytest.mark.long
@pytest.mark.coarse_too
async def test_denied_pod_leaves_disruptions_to_others(server: Simulation, api: Any) -> None:
    """When a webhook keeps denying the eviction of one of a PDB's pods, `drain` should use the allowed disruptions for
    the other pods, and retry the denied pod once per `retry_interval`.
    """
    nodes = server.nodes(2)
    server.budget("web", 1)
    held, *_ = [server.pod(node) for node in nodes * 3]
    server.evictions.deny("migrating", when=lambda pod: pod["metadata"]["name"] == held)
    server.later(50, server.evictions.allow)
    await drain(api, nodes, retry_interval=30)
    assert [time for time, _, _ in server.evicted] == [0, 2, 4, 6, 8, 60]
    assert server.refused == 2


@pytest.mark.long
@pytest.mark.coarse_too
@pytest.mark.parametrize("verb", ["list", "watch"])
async def test_blocked_eviction_is_retried_on_a_timer_without_pdb_access(
    server: Simulation, api: Any, verb: str, caplog: pytest.LogCaptureFixture
) -> None:
    """When RBAC forbids listing or watching PDBs, `drain` should retry a blocked eviction at the configured interval,
    and warn once about the missing permission.
    """
    server.pod(*server.nodes(1))
    server.budget("web", 0)
    server.forbid(BUDGETS, verb)
    server.later(350, server.budget, "web", 1)
    registry = CollectorRegistry()
    throttle = EvictionThrottle(100, clock=asyncio.get_running_loop().time)
    await drain(api, "n0", metrics=EvictionMetrics(registry, throttle=throttle))
    assert (server.elapsed, registry.get_sample_value("eviction_attempts_total", {"result": "budget"})) == (400.5, 4)
    (warning,) = logged(caplog)
    assert "list and watch poddisruptionbudgets, a drain would use a budget as soon as it opens" in warning


# ---------------------------------------------------------------- pods that are not waited for


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("hidden", [(b'"Running"', b"7"), (b'"app":', b'"other":')], ids=["unreadable", "not selected"])
async def test_existing_pod_noticed_late_is_not_mistaken_for_a_replacement(
    server: Simulation, api: Any, hidden: tuple[bytes, bytes]
) -> None:
    """When an existing pod starts to match `pod_selector` or becomes decodable mid-drain, `drain` should evict it. It
    must not be mistaken for a newly created replacement, which may stay on the node.
    """
    server.pod(*server.nodes(1), stops_after=9)
    pod = server.get(PODS, server.pod("n0", tolerations=TOLERATES))
    server.store(pod, lambda raw: raw.replace(*hidden))
    await asyncio.sleep(5)
    server.later(3, server.store, pod)
    await drain(api, "n0", pod_selector="app")
    assert server.on("n0") == []


@pytest.mark.long
@pytest.mark.coarse_too
@pytest.mark.parametrize("dies_at", [0, 10, 50])
async def test_unreachable_node_leaves_pods_unconfirmed(server: Simulation, api: Any, dies_at: int) -> None:
    """When a node is or becomes unreachable, `drain` should evict its pods as their PDB allows, wait for their grace
    period, and then fail and list them in `unconfirmed`, because no kubelet confirms that they stopped.
    """
    server.nodes(1)
    server.budget("web", 1)
    pods = [server.pod("n0", stops_after=None) for _ in range(2)]
    server.report("n0", "False")
    server.later(dies_at, server.report, "n0", "Unknown")
    result = (await failing_drain(api, "n0", timeout=None)).result
    assert result.nodes["n0"].unconfirmed == tuple(f"default/{pod}" for pod in pods)
    assert (server.elapsed, server.on("n0")) == (max(dies_at, 2 + GRACE), pods)
    await drain(api, "n0", timeout=3, skip_wait_for_delete_timeout=1)  # the grace period does not begin again


# ---------------------------------------------------------------- reports and cost


async def test_dry_run_reports_without_changing_anything(server: Simulation, api: Any) -> None:
    """When `drain` is called with `dry_run=True`, it should change nothing, return at once, and report which pods would
    be evicted or blocked.
    """
    server.pod(*server.nodes(1))
    server.pod("n0", "db")
    server.pod("n0", "bare", owner="")
    server.budget("db", 0)
    version = server.resource_version
    result = await drain(api, ["n0", "n9"], dry_run=True)
    assert (server.resource_version, server.elapsed, result.done) == (version, 0, False)
    assert str(result) == (
        "n0: 1 pod would be evicted: default/web-0; 2 pods not evicted: default/bare-2 (without a controller: force=True"
        f" evicts it), default/db-1 (disruption budget db allows no disruption {STUCK_PDB_ADVICE})\nn9: the node does not exist"
    )


@pytest.mark.long
@pytest.mark.coarse_too
@pytest.mark.parametrize("callback", [True, False])
async def test_status_is_reported_on_change_or_else_logged_every_minute(
    server: Simulation, api: Any, callback: bool, caplog: pytest.LogCaptureFixture
) -> None:
    """When a PDB blocks `drain` for minutes, `on_progress` should be called only when the status changes. Without that
    callback, `drain` should log the status every minute.
    """
    caplog.set_level(logging.INFO, "eviction")
    server.pod(*server.nodes(1))
    server.budget("web", 0)
    server.later(200, server.budget, "web", 1)
    reports: list[str] = []

    async def on_progress(progress: NodeProgress) -> None:
        reports.append(progress.message)

    await drain(api, "n0", on_progress=on_progress if callback else None)
    blocked = [f"n0: 1 pod not evicted: default/web-0 (disruption budget web allows no disruption {STUCK_PDB_ADVICE})"]
    end = ["n0: 1 pod not gone yet: default/web-0 (terminating)", "n0: drained"]
    assert (reports, logged(caplog, logging.INFO)) == ((blocked + end, []) if callback else ([], blocked * 4 + end))


async def test_small_drain_reads_only_its_own_pods(server: Simulation, api: Any) -> None:
    """When `drain` is given only two nodes, it should list and watch pods with a `spec.nodeName` field selector for
    each node, instead of reading every pod in the cluster.
    """
    await drain(api, server.nodes(3)[:2])
    asked = {one.query.get("fieldSelector") for one in server._list_requests(PODS) + server._open_watches(PODS)}
    assert asked == {"spec.nodeName=n0", "spec.nodeName=n1"}


@pytest.mark.long
async def test_large_drain_bounds_watches_and_connections(server: Simulation, api: Any) -> None:
    """When 100 nodes are drained, `drain` should use at most six watches and 25 connections."""
    nodes, connections = server.nodes(100), []
    for node in nodes[::3]:
        server.pod(node)
    await drain(api, nodes, on_progress=lambda _: connections.append(server.open_connections))
    assert len(server._open_watches()) <= 6
    assert max(connections) <= 25


@pytest.mark.quick_cases(2)
@pytest.mark.parametrize("after", [0.5, 2.5, 4.5, 8.5, 12])
async def test_cancelled_drain_leaves_nothing_running(server: Simulation, api: Any, after: float) -> None:
    """When `drain` is cancelled at any stage, it should send no further request and leave no task or watch running."""
    nodes = server.nodes(2)
    server.budget("web", 1)
    for node in nodes * 3:
        server.pod(node)
    server.faults.add(match(), faults.Delay(1), times=None)
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(drain(api, nodes), after + 0.01)
    running = {getattr(task.get_coro(), "__qualname__", "") for task in asyncio.all_tasks()}
    assert {name for name in running if not name.startswith("RequestHandler")} == {
        "test_cancelled_drain_leaves_nothing_running"
    }
    sent = len(server.requests)
    await asyncio.sleep(700)
    assert (len(server.requests), server.open_watches()) == (sent, 0)


async def test_on_progress_exception_ends_the_drain(server: Simulation, api: Any) -> None:
    """When `on_progress` raises, the drain should end with that exception."""
    with pytest.raises(ZeroDivisionError):
        await drain(api, server.nodes(2), on_progress=lambda _: 1 / 0)
