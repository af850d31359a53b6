"""The programs of docs/throttle.md and its example loop, on a whole control plane."""

import asyncio
import threading
from contextlib import nullcontext
from datetime import UTC, datetime, timedelta
from functools import partial
from types import SimpleNamespace

import pytest
from kubernetes_asyncio.client import ApiException, CoreV1Api

from eviction import EvictionThrottle, Outcome, Requeue, classify_refusal, evict_node
from informer import Resource
from informer.resources import NODES, POD_DISRUPTION_BUDGETS, PODS
from tests.controller.managing import managing
from tests.crds import crd
from tests.docs.pages import README, load, program
from tests.real.clusters import GIVE_UP_SECONDS, Cluster, may_read, wait_until
from tests.real.draining import Pool, record

pytestmark = [pytest.mark.real, pytest.mark.one_client, pytest.mark.usefixtures("realapi_cluster")]


async def test_own_client_evicts_four_replicas_without_waiting_for_the_throttle(core: Cluster) -> None:
    """When a PDB allows one of four replicas on two nodes to be unavailable, examples/evict_promptly.py
    should evict them all without waiting for the `EvictionThrottle` retry interval.
    """
    kubernetes = pytest.importorskip("kubernetes")
    pool = Pool(core, await core.namespace())
    nodes = await pool.nodes(2)
    await pool.app("web", 4)
    await pool.budget("web", 1)
    await pool.nodes(1)
    for node in nodes:
        await core.patch(NODES, node, {"spec": {"unschedulable": True}})
    may_evict = {"apiGroups": [""], "resources": ["pods/eviction"], "verbs": ["create"]}
    account = await core.account(may_read(PODS), may_read(POD_DISRUPTION_BUDGETS), may_evict)

    class Event(threading.Event):
        def wait(self, timeout):
            was_set = super().wait(min(timeout, GIVE_UP_SECONDS))
            assert was_set or timeout < GIVE_UP_SECONDS, "the index has not woken the program"

    names = load("examples/evict_promptly.py")
    names["EvictionThrottle"] = partial(EvictionThrottle, interval=3600)  # only the index can end this delay in time
    names["threading"] = SimpleNamespace(Event=Event)
    with kubernetes.config.new_client_from_config(str(account)) as client:
        api = kubernetes.client.CoreV1Api(client)
        await asyncio.to_thread(
            names["evict_promptly"], api, nodes, partial(program("throttle", "drain")["evict"], api)
        )

    async def are_empty() -> bool:
        return not await pool.pods(*nodes)

    await wait_until(are_empty)


async def test_synchronous_drain_example_skips_deleted_pods_and_requeues(core: Cluster) -> None:
    """When the documentation's synchronous drain example meets pods that are already deleted or blocked by a PDB, it
    should still evict the rest, and requeue the node to try again.
    """
    kubernetes = pytest.importorskip("kubernetes")
    pool = Pool(core, await core.namespace())
    (node,) = await pool.nodes(1)
    for app in ("a-gone", "blocked", "free", "z-gone"):
        await pool.app(app, 1)
    await pool.budget("blocked", 0)
    await core.patch(NODES, node, {"spec": {"unschedulable": True}})
    kinds = []

    class LosesPods(kubernetes.client.CoreV1Api):
        def list_pod_for_all_namespaces(self, **options):
            pods = super().list_pod_for_all_namespaces(**options)
            for pod in pods.items:
                if pod.metadata.labels["app"].endswith("gone"):
                    self.delete_namespaced_pod(pod.metadata.name, pool.namespace, grace_period_seconds=0)
            return pods

    def evict(name):
        with kubernetes.config.new_client_from_config(str(core.kubeconfig)) as client:
            for refusal in program("throttle", "drain")["evict"](LosesPods(client), name):
                kinds.append(refusal.kind)
                yield refusal

    names = program(README, "one_pass")
    names["throttle"] = throttle = EvictionThrottle(clock=lambda: 0.0)
    requeue = await asyncio.to_thread(names["one_pass"], [node], evict)
    assert kinds == ["gone", "budget", "gone"]
    assert 0 < requeue.delay <= 30
    assert throttle.peek(node).refusal.budget == "blocked"

    async def only_the_blocked_pod_is_left() -> bool:
        return [key.split("/")[1].partition("-")[0] for key in await pool.pods(node)] == ["blocked"]

    await wait_until(only_the_blocked_pod_is_left)


@pytest.mark.parametrize("kind", ["budget", "several-budgets"])
async def test_log_names_the_blocked_pod_once(core, kind, caplog):
    """When a pod is under a closed PDB or under two, `attempt` should log one line that names it and its namespace."""
    kubernetes = pytest.importorskip("kubernetes")
    pool = Pool(core, await core.namespace())
    (node,) = await pool.nodes(1)
    await pool.app("web", 1)
    await pool.budget("web", 0)
    if kind == "several-budgets":
        second = {"metadata": {"name": "all", "namespace": pool.namespace}, "spec": {"selector": {}, "minAvailable": 0}}
        await core.create(POD_DISRUPTION_BUDGETS, second)
    throttle = EvictionThrottle(clock=lambda: 0.0)
    with kubernetes.config.new_client_from_config(str(core.kubeconfig)) as client:
        evict = partial(program("throttle", "drain")["evict"], kubernetes.client.CoreV1Api(client))
        await asyncio.to_thread(throttle.attempt, node, evict)
    (key,) = await pool.pods(node)
    assert throttle.peek(node).refusal.kind == kind
    assert [record.message.count(key) for record in caplog.records if record.name == "eviction.drain"] == [1]


async def test_guide_drains_with_an_optional_timeout(core: Cluster) -> None:
    """When the guide's `drain` has only the documented permissions, it should return a node that a PDB blocks once its
    timeout is over, and empty that node without a timeout after the PDB has been relaxed.
    """
    kubernetes = pytest.importorskip("kubernetes")
    pool = Pool(core, await core.namespace())
    (node,) = await pool.nodes(1)
    await pool.app("web", 1)
    await pool.budget("web", 0)
    verbs = {"nodes": "patch", "pods": "list", "pods/eviction": "create"}
    account = await core.account(*({"apiGroups": [""], "resources": [name], "verbs": [verbs[name]]} for name in verbs))
    with kubernetes.config.new_client_from_config(str(account)) as client:
        drain = partial(program("throttle", "drain")["drain"], kubernetes.client.CoreV1Api(client), [node])
        assert await asyncio.to_thread(drain, 1) == {node}
        await pool.allow("web", 1)
        assert await asyncio.to_thread(drain) == set()
    assert not await pool.pods(node)


async def test_guide_does_not_force_delete_a_pod(core: Cluster) -> None:
    """When a pod's own grace period is 0, the guide's `evict` should leave it terminating until it has stopped."""
    kubernetes = pytest.importorskip("kubernetes")
    pool = Pool(core, await core.namespace())
    (node,) = await pool.nodes(1)
    for app, seconds in (("instant", 0), ("slow", 45)):
        await pool.app(app, 1, stops_after=600, terminationGracePeriodSeconds=seconds)
    await core.patch(NODES, node, {"spec": {"unschedulable": True}})
    with kubernetes.config.new_client_from_config(str(core.kubeconfig)) as client:
        refusals = program("throttle", "drain")["evict"](kubernetes.client.CoreV1Api(client), node)
        assert await asyncio.to_thread(list, refusals) == []
    on_node = [pod["metadata"] for pod in await pods_of(pool) if pod["spec"].get("nodeName") == node]
    assert {one["labels"]["app"]: one["deletionGracePeriodSeconds"] for one in on_node} == {"instant": 1, "slow": 45}


async def pods_of(pool: Pool) -> list[dict]:
    return (await pool.cluster.request("GET", PODS.path(pool.namespace)))["items"]


async def test_evict_once_is_done_only_when_the_pod_is_gone(core: Cluster) -> None:
    """When `evict_once` is given the same list until it is done, and may list pods but not get them, it should send one
    eviction, and be done only after the pod has stopped.
    """
    pool = Pool(core, await core.namespace())
    (node,) = await pool.nodes(1)
    await pool.app("web", 1, stops_after=2)
    await core.patch(NODES, node, {"spec": {"unschedulable": True}})
    verbs = {"pods": "list", "pods/eviction": "create"}
    account = await core.account(*({"apiGroups": [""], "resources": [name], "verbs": [verbs[name]]} for name in verbs))
    api = await core.api_client(kubeconfig=account)
    sent, pods, evict_once = record(api), await pods_of(pool), program("throttle", "evict_once")["evict_once"]
    async with asyncio.timeout(GIVE_UP_SECONDS):
        delay = 0
        while delay is not None:
            await asyncio.sleep(delay)
            delay = (await evict_once(api, node, pods)).delay
    assert not await pool.pods(node)
    assert [one.status for one in sent if one.is_eviction] == [201]


async def test_finalizer_releases_a_pool_when_it_is_empty_or_time_is_up(core: Cluster) -> None:
    """When NodePools are deleted, the guide's finalizer should release a drained one long before its timeout, report a
    blocking PDB until time is up, and keep an invalid one until it is fixed.
    """
    pool, names = Pool(core, await core.namespace()), program("throttle", "manage_pools")
    group = f"{pool.namespace}.test"
    resource = names["NODEPOOLS"] = Resource(group, "v1", "gadgets", kind="Gadget", namespaced=False)
    label = names["POOL"] = f"{group}/pool"
    await core.install(crd(group=group, scope="Cluster"), resource)
    nodes = {}
    for name, timeout in {"free": "1h", "blocked": "20s", "invalid": "1h"}.items():
        (nodes[name],) = await pool.nodes(1, **{label: name})
        await pool.app(name, 1, stops_after=2, nodeSelector={label: name})
        await core.create(resource, {"metadata": {"name": name}, "spec": {"nodeDrainTimeout": timeout}})
    await pool.budget("blocked", 0)

    async def reports() -> dict[str, str]:
        found = (await core.request("GET", resource.path()))["items"]
        ready = {one["metadata"]["name"]: one.get("status", {}).get("conditions", [{}])[0] for one in found}
        return {name: f"{one.get('reason')}: {one.get('message')}" for name, one in ready.items()}

    async def wait_for(name: str, text: str) -> None:
        async def says_so() -> bool:
            return text in (await reports()).get(name, "released")

        await wait_until(says_so)

    async with managing(nullcontext(await core.api_client())) as manager:
        names["manage_pools"](manager)
        for name in nodes:
            await wait_for(name, "Valid")
        await core.patch(resource, "invalid", {"spec": {"nodeDrainTimeout": "1"}})
        deleted_at = datetime.now(UTC)
        for name in nodes:
            await core.request("DELETE", resource.path(None, name))

        await wait_for("blocked", "disruption budget blocked allows no disruption")
        await wait_for("free", "released")
        assert not await pool.pods(nodes["free"])
        await wait_for("blocked", "released")
        assert datetime.now(UTC) - deleted_at >= timedelta(seconds=20)
        assert len(await pool.pods(nodes["blocked"])) == 1

        await wait_for("invalid", "Invalid: spec.nodeDrainTimeout is invalid")
        assert not await pool.cordoned(nodes["invalid"])
        await core.patch(resource, "invalid", {"spec": {"nodeDrainTimeout": "1h"}})
        await wait_for("invalid", "released")
        assert not await pool.pods(nodes["invalid"])


async def test_second_drain_with_its_own_key_evicts_the_new_pod(core: Cluster) -> None:
    """When a node is drained again just after its uncordon, it should evict the new pod only under a key of its own."""
    pool = Pool(core, await core.namespace())
    (node,) = await pool.nodes(1)
    await pool.app("web", 1)
    api, throttle = await core.api_client(), EvictionThrottle(clock=lambda: 0.0)
    await core.patch(NODES, node, {"spec": {"unschedulable": True}})
    first = await pool.pods(node)
    await evict_node(api, (node, 1), await pods_of(pool), throttle=throttle)
    await core.patch(NODES, node, {"spec": {"unschedulable": False}})

    async def has_only_a_new_pod() -> bool:
        pods = await pool.pods(node)
        return bool(pods) and pods.keys().isdisjoint(first)

    await wait_until(has_only_a_new_pod)
    await core.patch(NODES, node, {"spec": {"unschedulable": True}})
    pods = await pods_of(pool)
    assert "recreated on the node" in (await evict_node(api, (node, 1), pods, throttle=throttle)).message
    result = await evict_node(api, (node, 2), pods, throttle=throttle)
    assert [one.outcome for one in result.results] == [Outcome.EVICTED]


async def test_replacements_that_tolerate_the_cordon_stay(core: Cluster) -> None:
    """When a ReplicaSet tolerates the cordon, `evict_node` should stop evicting its pods, and name the replacements."""
    pool = Pool(core, await core.namespace())
    (node,) = await pool.nodes(1)
    await pool.app("web", 2, tolerations=[{"key": "node.kubernetes.io/unschedulable", "operator": "Exists"}])
    await core.patch(NODES, node, {"spec": {"unschedulable": True}})
    api, throttle, originals = await core.api_client(), EvictionThrottle(), await pool.pods(node)

    async def has_settled() -> bool:
        result = await evict_node(api, node, await pods_of(pool), throttle=throttle)
        return result.requeue == Requeue.DONE and "2 pods recreated on the node and left running" in result.message

    await wait_until(has_settled)
    assert not originals.keys() & await pool.pods(node)


async def test_asynchronous_client_is_throttled(core: Cluster) -> None:
    """When a PDB blocks the eviction that an asynchronous generator sends, `attempt_async` should send it only once."""
    pool = Pool(core, await core.namespace())
    (node,) = await pool.nodes(1)
    await pool.app("web", 1)
    await pool.budget("web", 0)
    throttle, sent = EvictionThrottle(clock=lambda: 0.0), []

    async def evict(_node):
        for pod in await pods_of(pool):
            name = pod["metadata"]["name"]
            sent.append(name)
            eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
            try:
                await CoreV1Api(core.client).create_namespaced_pod_eviction(name, pool.namespace, eviction)
            except ApiException as error:
                yield classify_refusal(error, pod)

    assert [await throttle.attempt_async(node, evict) for _ in range(2)] == [Requeue.after(30)] * 2
    assert (len(sent), throttle.peek(node).refusal.budget) == (1, "web")


async def test_terminating_pod_is_forced_despite_its_budget(core: Cluster) -> None:
    """When a slow pod is evicted and its PDB closes, it should send no lookup for a fresh list, and remove the pod with
    one lookup and one eviction for `grace_period=0`.
    """
    pool = Pool(core, await core.namespace())
    (node,) = await pool.nodes(1)
    await pool.app("web", 1, stops_after=600, terminationGracePeriodSeconds=600)
    await pool.budget("web", 1)
    await core.patch(NODES, node, {"spec": {"unschedulable": True}})
    api, now = await core.api_client(), 0.0
    sent, throttle = record(api), EvictionThrottle(clock=lambda: now)

    async def call(**options) -> Requeue:
        pods = [pod for pod in await pods_of(pool) if pod["spec"].get("nodeName") == node]
        return (await evict_node(api, node, pods, throttle=throttle, **options)).requeue

    while now < 30:
        now += (await call()).delay
    await pool.status(POD_DISRUPTION_BUDGETS, "web", disruptionsAllowed=0)
    assert [await call(grace_period=0) for _ in range(2)] == [Requeue.after(1), Requeue.DONE]
    assert [(one.method, one.status) for one in sent if "/pods" in one.path] == [
        ("POST", 201),
        ("GET", 200),
        ("POST", 201),
    ]
