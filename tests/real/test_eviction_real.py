"""Evictions under real PDBs: policy/v1 with its controller, and v1beta1 on 1.20, where tests write the status."""

import asyncio
from collections.abc import AsyncIterator, Hashable, Mapping
from pathlib import Path
from typing import Any

import pytest
from attrs import define
from kubernetes_asyncio.client import ApiException, CoreV1Api

from eviction import (
    BudgetIndex,
    EvictionThrottle,
    EvictResult,
    NodeResult,
    Outcome,
    PodRef,
    Refusal,
    RefusalKind,
    Requeue,
    classify_refusal,
    evict,
    evict_node,
)
from informer import ApiListerWatcher, KubeObject, Resource, SharedInformer
from informer.testing.eviction import BETA_BUDGETS, BUDGETS, PODS
from tests.clients import CLIENTS
from tests.real.clusters import GIVE_UP_SECONDS, Cluster, cluster_of
from tests.real.draining import Pool

pytestmark = [pytest.mark.real, pytest.mark.one_client, pytest.mark.usefixtures("realapi_cluster")]

# For policy/v1beta1, and for states that a controller would end at once.
old_only = pytest.mark.parametrize("server", [pytest.param("old", marks=pytest.mark.old_server)], indirect=True)
K = RefusalKind


class CountingEvictions:
    """An ApiClient of either package that counts the evictions it asks for: the server's own count has everybody's."""

    def __init__(self, inner: Any) -> None:
        self._inner = inner
        self.evictions = 0

    def __getattr__(self, name: str) -> Any:
        return getattr(self._inner, name)

    async def call_api(self, *args: Any, **kwargs: Any) -> Any:
        # kubernetes-asyncio's takes path and verb; the official one verb and URL.
        self.evictions += any(str(one).endswith("/eviction") for one in args[:2])
        return await self._inner.call_api(*args, **kwargs)


@define
class World:
    """A namespace of its own with pods and budgets in it."""

    cluster: Cluster
    namespace: str
    client: CountingEvictions
    budgets: Resource

    async def pod(self, name: str, app: str = "web", *, phase: str = "Running") -> PodRef:
        container = {"name": "c", "image": "example.test/none"}
        meta = {"name": name, "namespace": self.namespace, "labels": {"app": app}}
        await self.cluster.create(
            PODS, {"metadata": meta, "spec": {"containers": [container], "schedulerName": "none"}}
        )
        ready = {"type": "Ready", "status": "True"}
        status = {"status": {"phase": phase, "conditions": [ready]}}
        made = await self.cluster.patch(PODS, name, status, namespace=self.namespace, subresource="status")
        return PodRef.of(made)

    async def budget(self, name: str, app: str = "web", *, allowed: int, observed: int = 1) -> None:
        """Create a budget for pods that exist already."""
        meta = {"name": name, "namespace": self.namespace}
        spec = {"minAvailable": 100, "selector": {"matchLabels": {"app": app}}}
        await self.cluster.create(self.budgets, {"metadata": meta, "spec": spec})
        await self.allow(name, allowed, app=app, observed=observed)

    async def allow(self, name: str, allowed: int, *, app: str = "web", observed: int = 1) -> None:
        healthy = sum(pod.startswith(app) for pod in await self.names())
        status = {"disruptionsAllowed": allowed, "currentHealthy": healthy, "desiredHealthy": healthy - allowed}
        if self.budgets == BETA_BUDGETS:
            status |= {"observedGeneration": observed, "expectedPods": healthy}
            await self.cluster.patch(
                self.budgets, name, {"status": status}, namespace=self.namespace, subresource="status"
            )
        else:
            await self.cluster.patch(
                self.budgets, name, {"spec": {"minAvailable": healthy - allowed}}, namespace=self.namespace
            )
            await Pool(self.cluster, self.namespace).status(self.budgets, name, **status)

    async def allowed(self, name: str) -> int:
        found = await self.cluster.get(self.budgets, name, namespace=self.namespace)
        return int(found["status"].get("disruptionsAllowed", 0))

    async def names(self) -> list[str]:
        found = await self.cluster.request("GET", PODS.path(self.namespace))
        return sorted(one["metadata"]["name"] for one in found["items"])

    async def evict(self, pod: PodRef, **options: Any) -> EvictResult:
        return await evict(self.client, pod, **options)

    async def refusal(self, pod: PodRef) -> Refusal:
        result = await self.evict(pod)
        assert result.refusal is not None, result
        return result.refusal

    async def one_pass(self, node: Hashable, pods: list[PodRef], **options: Any) -> NodeResult:
        return await evict_node(self.client, node, pods, **options)


@pytest.fixture(params=["core", pytest.param("old", marks=pytest.mark.old_server)])
def server(request: pytest.FixtureRequest) -> tuple[Path, Resource]:
    return request.getfixturevalue(f"{request.param}_kubeconfig"), BUDGETS if request.param == "core" else BETA_BUDGETS


@pytest.fixture
async def world(server: tuple[Path, Resource], package: str) -> AsyncIterator[World]:
    kubeconfig, budgets = server
    async with cluster_of(kubeconfig, core=True, package=package) as cluster:
        made = World(cluster, await cluster.namespace(), CountingEvictions(cluster.client), budgets)
        yield made
        for resource in (PODS, budgets):
            await cluster.request("DELETE", resource.path(made.namespace) + "?gracePeriodSeconds=0")


@pytest.mark.parametrize("package", CLIENTS)
async def test_blocked_eviction_names_its_pdb(world: World) -> None:
    """When a PDB allows no disruption, the eviction's result should name that PDB as the cause of the 429, and the pod
    should remain.
    """
    pod = await world.pod("web-0")
    await world.budget("web", allowed=0)
    refusal = await world.refusal(pod)
    assert (refusal.kind, refusal.budget, refusal.status, refusal.retry_after) == (K.BUDGET, "web", 429, None)
    assert "The disruption budget web needs 1 healthy pods and has 1 currently" in refusal.message
    assert await world.names() == ["web-0"]


@pytest.mark.parametrize("package", CLIENTS)
async def test_eviction_consumes_a_disruption_but_a_dry_run_does_not(world: World) -> None:
    """When a PDB allows one disruption, a dry-run eviction should leave `disruptionsAllowed` at 1. An actual eviction
    should lower it to 0, so that evicting a second pod is rejected.
    """
    first, second = await world.pod("web-0"), await world.pod("web-1")
    await world.budget("web", allowed=1)
    assert (await world.evict(first, dry_run=True)).outcome is Outcome.EVICTED
    assert (await world.names(), await world.allowed("web")) == (["web-0", "web-1"], 1)
    assert (await world.evict(first)).outcome is Outcome.EVICTED
    assert (await world.names(), await world.allowed("web")) == (["web-1"], 0)
    assert (await world.refusal(second)).kind is K.BUDGET
    assert (await world.evict(first)).outcome is Outcome.GONE


async def test_overlapping_pdbs_are_recognized_from_the_500(world: World) -> None:
    """When two PDBs cover one pod, the eviction's 500 response should be classified as `SEVERAL_BUDGETS`."""
    pod = await world.pod("web-0")
    await world.budget("a", allowed=1)
    await world.budget("b", allowed=1)
    refusal = await world.refusal(pod)
    assert (refusal.kind, refusal.status) == (K.SEVERAL_BUDGETS, 500)


@old_only
async def test_unobserved_pdb_is_recognized_from_the_message(world: World) -> None:
    """When Kubernetes 1.20 rejects an eviction because the PDB's `observedGeneration` is stale, the 429 should be
    classified as `BUDGET_NOT_OBSERVED` from its message text.
    """
    pod = await world.pod("web-0")
    await world.budget("web", allowed=1, observed=0)
    refusal = await world.refusal(pod)
    assert (refusal.kind, refusal.budget, refusal.retry_after) == (K.BUDGET_NOT_OBSERVED, "web", None)


async def test_uid_precondition_protects_a_recreated_pod(world: World) -> None:
    """When a pod was recreated under the same name, an eviction of the old pod should report the old pod as gone and
    keep the new pod.
    """
    old = await world.pod("web-0")
    await world.cluster.request("DELETE", PODS.path(world.namespace, "web-0") + "?gracePeriodSeconds=0")
    new = await world.pod("web-0")
    assert old.uid != new.uid
    assert (await world.evict(old)).outcome is Outcome.GONE
    assert await world.names() == ["web-0"]
    await world.budget("web", allowed=0)
    assert (await world.refusal(old)).kind is K.BUDGET, "the budget is checked before the uid"
    await world.allow("web", 1)
    assert (await world.evict(old)).outcome is Outcome.GONE
    assert await world.allowed("web") == 0, "and its headroom is used up even so"
    assert await world.names() == ["web-0"]


async def test_pdbs_do_not_protect_pending_and_finished_pods(world: World) -> None:
    """When a pod is Pending, Succeeded or Failed, the server should evict it although its PDB allows no disruption.
    `BudgetIndex`, the client-side cache of PDBs, should predict that result.
    """
    await world.budget("web", allowed=0)
    index = BudgetIndex(EvictionThrottle(), wake=lambda _key: None)
    index.set(await world.cluster.get(world.budgets, "web", namespace=world.namespace))
    for phase in ("Pending", "Succeeded", "Failed"):
        pod = await world.pod(f"web-{phase.lower()}", phase=phase)
        assert index.verdict(pod) == "allowed"
        assert (await world.evict(pod)).outcome is Outcome.EVICTED


async def test_missing_permission_is_classified_as_forbidden(world: World) -> None:
    """When the client lacks the RBAC permission to evict pods, `evict` should classify the 403 as `FORBIDDEN`."""
    pod = await world.pod("web-0")
    viewer = await world.cluster.api_client("viewer-token")
    result = await evict(viewer, pod)
    assert result.refusal is not None
    assert (result.refusal.kind, result.refusal.status) == (K.FORBIDDEN, 403)


async def test_missing_pod_or_namespace_counts_as_gone(world: World) -> None:
    """When the pod or its namespace does not exist, the eviction should report the pod as gone."""
    assert (await world.evict(PodRef(name="none", namespace=world.namespace, uid="u"))).outcome is Outcome.GONE
    assert (await world.evict(PodRef(name="none", namespace="no-such-namespace", uid="u"))).outcome is Outcome.GONE


@old_only
async def test_eviction_error_identifies_a_terminating_namespace(world: World) -> None:
    """When an eviction is rejected because the pod's namespace is being deleted, the error should be classified as
    `NAMESPACE_TERMINATING`.
    """
    pod = await world.pod("web-0")
    await world.cluster.request("DELETE", f"/api/v1/namespaces/{world.namespace}")
    assert (await world.refusal(pod)).kind is K.NAMESPACE_TERMINATING


async def test_blocked_pod_does_not_delay_the_other_pods(world: World) -> None:
    """When a PDB blocks one of a node's five pods, a single round of evictions should still evict the other four."""
    pods = [await world.pod(f"web-{number}") for number in range(4)] + [await world.pod("db-0", "db")]
    await world.budget("db", "db", allowed=0)
    result = await world.one_pass("n1", pods, throttle=EvictionThrottle(30))
    assert {one.pod.name: one.outcome for one in result.results} == {
        "db-0": "refused",
        **{f"web-{number}": "evicted" for number in range(4)},
    }
    assert await world.names() == ["db-0"]
    assert "db-0 (disruption budget db allows no disruption)" in result.message


async def test_a_throttled_minute_sends_at_most_three_evictions(world: World) -> None:
    """When a PDB blocks a pod's eviction and its node is reconciled every 2 s for a minute, an `EvictionThrottle` with
    a 30 s interval should let at most three eviction requests through.
    """
    pod = await world.pod("web-0")
    await world.budget("web", allowed=0)
    now = 0.0
    throttle = EvictionThrottle(30, clock=lambda: now)
    messages = set()
    while now <= 60:
        messages.add((await world.one_pass("n1", [pod], throttle=throttle)).message)
        now += 2
    assert 2 <= world.client.evictions <= 3
    assert len(messages) == 1


async def test_allowed_disruption_resumes_the_drain_within_two_seconds(world: World) -> None:
    """When a PDB has blocked a drain and a watch event shows that it now allows a disruption, the drain should retry
    the eviction within 2 s, even with a retry interval of one hour.
    """
    pod = await world.pod("web-0")
    await world.budget("web", allowed=0)
    woken: asyncio.Queue[Hashable] = asyncio.Queue()
    throttle = EvictionThrottle(3600)
    index = BudgetIndex(throttle, wake=woken.put_nowait)
    options: Mapping[str, Any] = {"throttle": throttle, "budgets": index}
    source = ApiListerWatcher(world.cluster.client, world.budgets, namespace=world.namespace)
    async with SharedInformer(source) as informer:
        result = await world.one_pass("n1", [pod], **options)
        assert result.blocked[pod].status == 429
        known = asyncio.Event()

        def learn(budget: KubeObject) -> None:
            index.set(budget)
            known.set()

        informer.add_handler(on_add=learn, on_update=index.set, on_delete=index.drop, on_quarantined=index.quarantined)
        await informer.wait_for_sync(timeout=GIVE_UP_SECONDS)
        await known.wait()
        assert index.verdict(pod) == "blocked"
        assert (await world.one_pass("n1", [pod], **options)).denied is not None
        await world.allow("web", 1)
        delays = []
        async with asyncio.timeout(GIVE_UP_SECONDS):
            assert await woken.get() == "n1"
            result = await world.one_pass("n1", [pod], **options)
            while result.denied is not None or result.blocked:
                delays.append(result.requeue.delay or 0)
                await asyncio.sleep(delays[-1])
                result = await world.one_pass("n1", [pod], **options)
        assert sum(delays) <= 2
    assert result.results[0].outcome is Outcome.EVICTED
    assert await world.names() == []


@pytest.mark.parametrize("fed", ["follow", "handlers"])
@old_only
async def test_empty_v1beta1_selector_selects_nothing(world: World, fed: str) -> None:
    """When a policy/v1beta1 PDB has an empty selector, which matches no pods in that version, it should not delay an
    eviction. This should hold even though the cached PDB has no `apiVersion` to tell it from policy/v1.
    """
    pod = await world.pod("web-0")
    meta = {"name": "all", "namespace": world.namespace}
    await world.cluster.create(world.budgets, {"metadata": meta, "spec": {"minAvailable": 2, "selector": {}}})
    await world.allow("all", 0)
    throttle = EvictionThrottle()
    index = BudgetIndex(throttle, wake=lambda _key: None)
    async with SharedInformer(
        ApiListerWatcher(world.cluster.client, world.budgets, namespace=world.namespace)
    ) as informer:
        if fed == "follow":
            index.follow(informer)
        known = asyncio.Event()
        informer.add_handler(on_add=index.set if fed == "handlers" else None, on_change=lambda _change: known.set())
        async with asyncio.timeout(GIVE_UP_SECONDS):
            await known.wait()
        assert "apiVersion" not in informer.lister.list()[0].to_dict()
        assert index.verdict(pod) == ("allowed" if fed == "follow" else "unknown")
        result = await world.one_pass("n1", [pod], throttle=throttle, budgets=index)
    assert (result.requeue, await world.names()) == (Requeue.after(1), [])


async def test_stale_pdb_cache_delays_evictions_by_one_interval(world: World) -> None:
    """When a PDB starts to allow disruptions but `BudgetIndex` (the cache of PDBs) misses the update, the regular retry
    after 30 s should still evict all pods of that PDB.
    """
    pods = [await world.pod(f"web-{number}") for number in range(8)]
    await world.budget("web", allowed=0)
    now = 0.0
    throttle = EvictionThrottle(clock=lambda: now)
    index = BudgetIndex(throttle, wake=lambda _key: None)
    index.set(await world.cluster.get(world.budgets, "web", namespace=world.namespace))
    result = await world.one_pass("n1", pods, throttle=throttle, budgets=index)
    assert (result.requeue, world.client.evictions) == (Requeue.after(30), 8)  # it cannot open by itself
    await world.allow("web", 8)
    now = 30.0
    result = await world.one_pass("n1", pods, throttle=throttle, budgets=index)
    assert (result.requeue, await world.names()) == (Requeue.after(1), [])


@pytest.mark.parametrize(("field", "kind"), [("uid", K.REPLACED), ("resourceVersion", K.CONFLICT)])
async def test_failed_precondition_of_a_pod_with_uid_in_its_name(world: World, field: str, kind: RefusalKind) -> None:
    """When a precondition fails for a pod with "uid" in its name, it should be classified by that precondition."""
    pod = await world.pod("uid-service-0")
    eviction = {"metadata": {"name": pod.name}, "deleteOptions": {"preconditions": {field: "1"}}}
    with pytest.raises(ApiException) as caught:
        await CoreV1Api(world.cluster.client).create_namespaced_pod_eviction(pod.name, pod.namespace, eviction)
    assert classify_refusal(caught.value).kind is kind
