"""BudgetIndex: predicting rejections, and waking nodes when a PDB allows a disruption."""

import asyncio
import threading
from types import SimpleNamespace
from typing import Any

import pytest
from kubernetes_asyncio.client import (
    V1LabelSelector,
    V1LabelSelectorRequirement,
    V1ObjectMeta,
    V1Pod,
    V1PodCondition,
    V1PodDisruptionBudget,
    V1PodDisruptionBudgetSpec,
    V1PodDisruptionBudgetStatus,
    V1PodStatus,
)

from eviction import BudgetIndex, EvictionThrottle, Outcome, PodRef, Refusal, RefusalKind, Requeue, evict_node
from informer import ApiListerWatcher, Resource, SharedInformer
from informer.testing import FakeApiServer, FakeListerWatcher
from informer.testing.eviction import BETA_BUDGETS, BUDGETS, PODS, FakeEvictions
from informer.testing.eviction import budget as fake_budget
from tests.eviction.evicting import BLOCKED, GONE, Clock, FakeApi, pdb_rejection
from tests.eviction.evicting import status as error_response

WEB = {"app": "web"}


def budget(
    name: str = "web", selector: Any = None, allowed: Any = 0, *, spec: Any = None, **status: Any
) -> dict[str, Any]:
    return {
        "metadata": {"name": name, "namespace": "default", "generation": 3},
        "spec": {"selector": {"matchLabels": WEB} if selector is None else selector, **(spec or {})},
        "status": {"observedGeneration": 3, "disruptionsAllowed": allowed, **status},
    }


def pod(name: str = "web-0", labels: dict[str, str] | None = None, **more: Any) -> PodRef:
    facts: dict[str, Any] = {"phase": "Running", "ready": True} | more
    return PodRef(
        name=name, namespace="default", uid=f"uid-of-{name}", labels=WEB if labels is None else labels, **facts
    )


class IndexHarness:
    def __init__(self, **options: Any) -> None:
        self.clock = Clock()
        self.throttle = EvictionThrottle(30, clock=self.clock)
        self.woken: list[Any] = []
        self.index = BudgetIndex(self.throttle, wake=self.woken.append, **options)

    def block(self, key: Any, ref: PodRef | None = None) -> None:
        with self.throttle.acquire(key) as permit:  # type: ignore[union-attr]  # the tests wait for their turn
            permit.refused(BLOCKED)
        self.index.waiting(key, ref or pod())

    def take_woken(self) -> list[Any]:
        woken, self.woken[:] = list(self.woken), []
        return woken


@pytest.fixture
def world() -> IndexHarness:
    return IndexHarness()


# ---------------------------------------------------------------- verdicts

VERDICTS: dict[str, tuple[list[dict[str, Any]], PodRef, str]] = {
    "no budget at all": ([], pod(), "allowed"),
    "no budget that selects it": ([budget(selector={"matchLabels": {"app": "db"}})], pod(), "allowed"),
    "headroom": ([budget(allowed=1)], pod(), "allowed"),
    "no headroom": ([budget()], pod(), "blocked"),
    "two budgets": ([budget(allowed=1), budget("other", allowed=1)], pod(), "blocked"),
    "the empty selector selects all": ([budget(selector={})], pod(labels={}), "blocked"),
    "null selects none": ([{**budget(), "spec": {"selector": None}}], pod(), "allowed"),
    "the empty selector of v1beta1 selects none": ([{**budget(selector={}), "apiVersion": "policy/v1beta1"}], pod(), "allowed"),
    "a status behind its spec": ([budget(observedGeneration=2)], pod(), "unknown"),
    "a status never written": ([{**budget(), "status": {}}], pod(), "unknown"),
    "no status": ([{key: value for key, value in budget().items() if key != "status"}], pod(), "unknown"),
    "a negative headroom": ([budget(allowed=-1)], pod(), "unknown"),
    "a headroom that is no number": ([budget(allowed="1")], pod(), "unknown"),
    "an unreadable selector": ([budget(selector={"matchLabels": ["x"]})], pod(), "unknown"),
    "an operator from the future": ([budget(selector={"matchExpressions": [{"key": "a", "operator": "Like"}]})], pod(), "unknown"),
    "an unreadable selector beside a good one": ([budget(), budget("x", selector={"matchLabels": {"a": 1}})], pod(), "unknown"),
    "a pod without known labels": ([budget()], PodRef(name="web-0", namespace="default", uid="u"), "unknown"),
    "a pending pod": ([budget()], pod(phase="Pending"), "allowed"),
    "a finished pod": ([budget()], pod(phase="Succeeded"), "allowed"),
    "a terminating pod": ([budget()], pod(terminating=True), "allowed"),
    "a pending pod with two budgets": ([budget(), budget("other")], pod(phase="Pending"), "allowed"),
    "an unready pod": ([budget(currentHealthy=1, desiredHealthy=2)], pod(ready=False), "blocked"),
    "an unready pod that is not needed": ([budget(currentHealthy=2, desiredHealthy=2)], pod(ready=False), "allowed"),
    "an unready pod when no healthy pod is required": ([budget(currentHealthy=0, desiredHealthy=0)], pod(ready=False), "blocked"),
    "an empty apiVersion counts as absent": ([{**budget(selector={}), "apiVersion": ""}], pod(), "blocked"),
    "an unready pod under AlwaysAllow": ([budget(spec={"unhealthyPodEvictionPolicy": "AlwaysAllow"})], pod(ready=False), "allowed"),
    "a ready pod under AlwaysAllow": ([budget(spec={"unhealthyPodEvictionPolicy": "AlwaysAllow"})], pod(), "blocked"),
}  # fmt: skip


@pytest.mark.parametrize(("budgets", "ref", "verdict"), VERDICTS.values(), ids=VERDICTS)
def test_verdict_predicts_the_api_server(
    world: IndexHarness, budgets: list[dict[str, Any]], ref: PodRef, verdict: str
) -> None:
    """When PDBs are cached, `BudgetIndex.verdict` should predict whether the API server would accept a pod's eviction,
    or return "unknown" if it cannot tell.
    """
    for one in budgets:
        world.index.set(one)
    assert world.index.verdict(ref) == verdict


@pytest.mark.parametrize(
    ("expression", "matching", "other"),
    [
        ({"operator": "In", "values": ["web", "db"]}, {"app": "db"}, {"app": "x"}),
        ({"operator": "NotIn", "values": ["web"]}, {}, {"app": "web"}),
        ({"operator": "Exists"}, {"app": ""}, {}),
        ({"operator": "DoesNotExist"}, {}, {"app": "x"}),
    ],
)
def test_match_expressions_follow_kubernetes_semantics(
    world: IndexHarness, expression: Any, matching: Any, other: Any
) -> None:
    """When a PDB's selector uses In, NotIn, Exists or DoesNotExist, `BudgetIndex` should match the same pods as
    Kubernetes does.
    """
    world.index.set(budget(selector={"matchExpressions": [{"key": "app", **expression}]}))
    assert world.index.verdict(pod(labels=matching)) == "blocked"
    assert world.index.verdict(pod(labels=other)) == "allowed"


def test_client_models_are_read_like_dicts(world: IndexHarness) -> None:
    """When `BudgetIndex` is given a `V1PodDisruptionBudget` and a `V1Pod` instead of dicts, it should still find that
    the PDB blocks the pod.
    """
    selector = V1LabelSelector(match_expressions=[V1LabelSelectorRequirement(key="app", operator="In", values=["web"])])
    world.index.set(
        V1PodDisruptionBudget(
            metadata=V1ObjectMeta(name="web", namespace="default", generation=3),
            spec=V1PodDisruptionBudgetSpec(selector=selector),
            status=V1PodDisruptionBudgetStatus(
                observed_generation=3, disruptions_allowed=0, current_healthy=1, desired_healthy=1, expected_pods=1
            ),
        )
    )
    metadata = V1ObjectMeta(name="web-0", namespace="default", uid="u", labels=WEB)
    ready = V1PodCondition(type="Ready", status="True")
    model = V1Pod(metadata=metadata, status=V1PodStatus(phase="Running", conditions=[ready]))
    assert world.index.verdict(model) == "blocked"
    assert PodRef.of(model) == PodRef(name="web-0", namespace="default", uid="u")
    assert world.index.verdict(model.to_dict()) == "blocked"


@pytest.mark.parametrize(
    "namespace", ["def*", "default,shop", "!shop", "Shop", "a.b", "", "n" * 64, "a/../b"], ids=ascii
)
def test_invalid_namespace_is_rejected(namespace: str) -> None:
    """When a caller identifies a pod to evict with an invalid namespace such as `def*`, the library should raise a
    ValueError. Otherwise the API server's 404 would look like an already deleted pod.
    """
    with pytest.raises(ValueError, match="which no namespace can be called"):
        PodRef(name="web-0", namespace=namespace, uid="u")


def test_non_string_namespace_is_rejected() -> None:
    """When `PodRef` is given a list as a pod's namespace, it should raise a TypeError that names the pod."""
    with pytest.raises(
        TypeError, match=r"the namespace of pod 'web-0' must be a string that names one namespace, not \['a', 'b'\]"
    ):
        PodRef(name="web-0", namespace=["a", "b"], uid="u")  # type: ignore[arg-type]  # the mistake under test


def test_valid_namespace_is_accepted() -> None:
    """When a namespace is unusual but valid, such as `0`, `a--b` or a 63-character name, `PodRef` should accept it."""
    for namespace in ("0", "a--b", "n" * 63):
        assert PodRef(name="web-0", namespace=namespace, uid="u").key == f"{namespace}/web-0"


def test_an_informers_objects_are_read_like_dicts(world: IndexHarness) -> None:
    """When a pod and its blocking PDB are passed as informer objects (`KubeObject`) instead of dicts, the library
    should still read the pod's labels and status and predict that its eviction is blocked.
    """
    import json

    from informer import KubeObject

    world.index.set(KubeObject.parse(json.dumps(budget()).encode()))
    body: dict[str, Any] = {
        "metadata": {"name": "web-0", "namespace": "default", "uid": "u", "labels": WEB, "deletionTimestamp": None},
        "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "False"}]},
    }
    parsed = KubeObject.parse(json.dumps(body).encode())
    assert world.index.verdict(parsed) == "blocked"
    ref = PodRef.of(parsed)
    assert (ref, ref.labels, ref.phase, ref.ready, ref.terminating) == (PodRef(name="web-0", namespace="default", uid="u"), WEB, "Running", False, False)  # fmt: skip
    body["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z"
    assert PodRef.of(KubeObject.parse(json.dumps(body).encode())).terminating


@pytest.mark.parametrize("missing", ["name", "namespace", "uid"])
def test_pod_without_identity_is_rejected(missing: str) -> None:
    """When a pod lacks its name, namespace or uid, `PodRef.of` should raise a ValueError that names the field."""
    metadata = {"name": "web-0", "namespace": "default", "uid": "u"}
    del metadata[missing]
    with pytest.raises(ValueError, match=f"no metadata.{missing}"):
        PodRef.of({"metadata": metadata})


def test_eviction_prediction_is_unknown_if_the_cached_pdb_is_too_old() -> None:
    """When the cached copy of a blocking PDB is older than the configured maximum age, the library's prediction for a
    pod's eviction should change from "blocked" to "unknown".
    """
    world = IndexHarness(probe_every=300)
    world.index.set(budget())
    world.clock.advance(300)
    assert world.index.verdict(pod()) == "blocked"
    world.clock.advance(1)
    assert world.index.verdict(pod()) == "unknown"
    world.index.set(budget())
    assert world.index.verdict(pod()) == "blocked"


def test_eviction_prediction_is_unknown_while_the_namespace_has_an_invalid_pdb(world: IndexHarness) -> None:
    """When a caller asks whether a pod can be evicted and its namespace has an invalid PDB, the library should answer
    "unknown" until that PDB is fixed or deleted.
    """

    class Entry:
        key = "default/broken"

    world.index.set(budget())
    world.index.quarantined(None, Entry())
    assert world.index.verdict(pod()) == "unknown"
    world.index.set(budget("broken", selector={"matchLabels": {"app": "x"}}))
    assert world.index.verdict(pod()) == "blocked"
    world.index.quarantined(None, Entry())
    world.index.drop(Entry())
    assert world.index.verdict(pod()) == "blocked"


def test_pdb_without_a_namespace_is_rejected(world: IndexHarness) -> None:
    """When `BudgetIndex.set` is given a PDB without a namespace, it should raise a ValueError."""
    with pytest.raises(ValueError, match="must have a metadata.namespace and a metadata.name"):
        world.index.set({"metadata": {"name": "web"}})


def test_pdb_with_enough_healthy_pods_does_not_restrict_an_unready_pod(world) -> None:
    """When a pod is unready and its PDB has enough healthy pods, `BudgetIndex.budget_of` should report that no PDB
    restricts the pod's eviction. Kubernetes ignores `disruptionsAllowed` for such a pod.
    """
    world.index.set(budget(allowed=2, currentHealthy=3, desiredHealthy=1))
    assert world.index.budget_of(pod()) == ("default", "web")
    assert world.index.budget_of(pod(ready=False)) is None


def test_delete_event_without_a_name_removes_no_cached_pdb(world) -> None:
    """When the handler for deleted PDBs receives an object without a name, such as `{}`, no cached PDB should be
    removed.
    """
    world.index.set(budget())
    world.index.drop({})
    assert world.index.verdict(pod()) == "blocked"


# ---------------------------------------------------------------- waking up


def test_node_is_enqueued_once_its_pdb_allows_a_disruption(world: IndexHarness) -> None:
    """When a PDB has blocked a node's drain and its `disruptionsAllowed` rises to 1, the node should be queued for a
    reconcile, with no further wait before the eviction is retried.
    """
    world.index.set(budget())
    world.block("n1")
    world.clock.advance(7)
    world.index.set(budget(allowed=0), budget(allowed=1))
    assert world.take_woken() == ["n1"]
    assert world.throttle.acquire("n1")


def test_flapping_pdb_keeps_attempts_a_second_apart(world: IndexHarness) -> None:
    """When a PDB blocks an eviction and then flips between allowing and blocking ten times a second, `EvictionThrottle`
    should allow a retry only after a full second.
    """
    world.index.set(budget())
    world.block("n1")
    for _ in range(9):
        world.clock.advance(0.1)
        world.index.set(budget(allowed=1))
        world.index.set(budget(allowed=0))
        assert not world.throttle.acquire("n1")
    world.clock.advance(0.1)
    assert world.throttle.acquire("n1")
    assert world.take_woken() == ["n1"]


def test_each_allowed_disruption_enqueues_the_longest_waiting_node(world: IndexHarness) -> None:
    """When five nodes wait for a PDB and it starts to allow two disruptions, `BudgetIndex` should tell only the two
    longest-waiting nodes to retry. The next two disruptions should go to the next two nodes.
    """
    world.index.set(budget())
    for number in (3, 1, 5, 2, 4):
        world.block(f"n{number}")
        world.clock.advance(1)
    world.index.set(budget(allowed=2))
    assert world.take_woken() == ["n3", "n1"]
    world.index.set(budget(allowed=0))
    assert world.take_woken() == []
    world.index.set(budget(allowed=2))
    assert world.take_woken() == ["n5", "n2"]
    assert world.throttle.peek("n4") is not None


def test_unrelated_pdbs_trigger_no_eviction_retry(world: IndexHarness) -> None:
    """When one PDB blocks a pod's eviction, disruptions allowed by a PDB for other labels or another namespace should
    not trigger a retry of that eviction.
    """
    world.index.set(budget())
    world.block("n1")
    world.index.set(budget("db", selector={"matchLabels": {"app": "db"}}, allowed=5))
    elsewhere = budget(allowed=5)
    elsewhere["metadata"]["namespace"] = "other"
    world.index.set(elsewhere)
    assert world.take_woken() == []


@pytest.mark.parametrize(
    "changed",
    [
        budget(allowed=5, observedGeneration=2),
        budget(allowed=-1),
        {**budget(), "status": {}},
    ],
    ids=["stale", "negative", "no status"],
)
def test_stale_or_malformed_pdb_status_triggers_no_eviction_retry(world: IndexHarness, changed: dict[str, Any]) -> None:
    """When an eviction is waiting for a PDB to allow a disruption, a PDB update with an unreliable status, such as an
    outdated `observedGeneration`, should not trigger a retry.
    """
    world.index.set(budget())
    world.block("n1")
    world.index.set(changed)
    assert world.take_woken() == []


def test_eviction_is_retried_once_all_blocking_pdbs_are_deleted(world: IndexHarness) -> None:
    """When two PDBs block a pod's eviction, the PDB cache should trigger a retry of that eviction only after both PDBs
    are deleted.
    """
    world.index.set(budget())
    world.index.set(budget("other"))
    world.block("n1")
    world.index.drop(budget("other"))
    assert world.take_woken() == []
    world.index.drop(budget())
    assert world.take_woken() == ["n1"]


def test_eviction_is_retried_once_the_pdb_stops_selecting_the_pod(world: IndexHarness) -> None:
    """When a PDB blocks a pod's eviction and its selector is then changed to exclude that pod, the PDB cache should
    trigger a retry of the eviction.
    """
    world.index.set(budget())
    world.block("n1")
    world.index.set(budget(selector={"matchLabels": {"app": "other"}}))
    assert world.take_woken() == ["n1"]


def test_eviction_rejected_before_its_pdb_is_cached_is_still_retried(world: IndexHarness) -> None:
    """When an eviction is blocked by a PDB that is not cached yet, the pod's node should still be queued for a
    reconcile once that PDB allows a disruption.
    """
    world.block("n1")
    world.index.set(budget())
    assert world.take_woken() == []
    world.index.set(budget(allowed=1))
    assert world.take_woken() == ["n1"]


def test_pod_with_unknown_labels_waits_for_any_pdb_in_its_namespace(world: IndexHarness) -> None:
    """When a pod's eviction is blocked and the library does not know the pod's labels, it should trigger a retry as
    soon as any PDB in the pod's namespace allows a disruption.
    """
    world.index.set(budget())
    world.block("n1", PodRef(name="web-0", namespace="default", uid="u"))
    world.index.set(budget(allowed=1))
    assert world.take_woken() == ["n1"]


def test_pdb_that_unblocks_during_an_eviction_triggers_an_early_retry(world: IndexHarness) -> None:
    """When a PDB starts to allow a disruption while an eviction's 429 response is still in transit, the retry should be
    due after 1 s instead of the usual 30 s.
    """
    world.index.set(budget())
    permit = world.throttle.acquire("n1")
    assert permit
    mark = world.throttle.mark()
    world.index.set(budget(allowed=1))
    permit.refused(BLOCKED)
    world.index.waiting("n1", pod(), since=mark)
    assert world.take_woken() == ["n1"]
    denied = world.throttle.peek("n1")
    assert denied is not None
    assert denied.retry_in == 1


DB = {"matchLabels": {"app": "db"}}
ELSEWHERE = {"metadata": {"name": "other", "namespace": "elsewhere"}}


@pytest.mark.parametrize(
    ("before", "method", "changed", "is_woken"),
    [
        ([budget(allowed=1), budget("other")], "drop", budget("other"), True),
        ([budget(allowed=1), budget("other")], "set", budget("other", DB), True),
        ([budget()], "drop", budget(), True),
        ([budget()], "set", budget(selector=DB), True),
        ([budget(), budget("other")], "drop", budget("other"), False),
        ([budget(allowed=1)], "drop", ELSEWHERE, False),
        ([budget(allowed=1), budget("other", DB)], "set", budget("other", DB, allowed=1), False),
    ],
)
def test_pdb_that_stops_covering_a_pod_mid_eviction_triggers_a_retry(world, before, method, changed, is_woken) -> None:
    """When a PDB rejects an eviction, but is deleted or stops selecting the pod before the response arrives, the
    library should schedule the retry after just 1 s.
    """
    for one in before:
        world.index.set(one)
    rejection = Refusal(RefusalKind.SEVERAL_BUDGETS, "several") if len(before) > 1 else BLOCKED
    with world.throttle.acquire("n1") as permit:
        mark = world.throttle.mark()
        getattr(world.index, method)(changed)
        permit.refused(rejection)
    world.index.waiting("n1", pod(), since=mark)
    assert (world.take_woken(), world.throttle.peek("n1").retry_in == 1) == (["n1"] * is_woken, is_woken)
    world.index.waiting("n1", pod(), since=world.throttle.mark())
    assert world.take_woken() == []


def test_stale_cached_pdb_triggers_no_immediate_retry(world: IndexHarness) -> None:
    """When the API server rejects an eviction although the cached PDB shows an allowed disruption, the library should
    not trigger an immediate retry. Otherwise a stale cache would cause a hot loop.
    """
    world.index.set(budget(allowed=1))
    permit = world.throttle.acquire("n1")
    assert permit
    mark = world.throttle.mark()
    permit.refused(BLOCKED)
    world.index.waiting("n1", pod(), since=mark)
    assert world.take_woken() == []


def test_one_allowed_disruption_enqueues_only_one_node(world: IndexHarness) -> None:
    """When a PDB rejects evictions on three nodes, and then allows one disruption before those rejections reach the
    client, the library should enqueue only one node for a retry.
    """
    world.index.set(budget())
    permits = [world.throttle.acquire(number) for number in range(3)]
    mark = world.throttle.mark()
    world.index.set(budget(allowed=1))
    for number, permit in enumerate(permits):
        assert permit
        permit.refused(BLOCKED)
        world.index.waiting(number, pod(), since=mark)
    assert world.take_woken() == [0]


@pytest.mark.parametrize("ended", ["forget", "success", "interval over"])
def test_disruption_is_not_wasted_on_a_node_that_stopped_waiting(world: IndexHarness, ended: str) -> None:
    """When a PDB has blocked two nodes' drains and only the second node is still waiting, the library should enqueue
    only that node once the PDB allows a disruption.
    """
    world.index.set(budget())
    world.block("n1")
    if ended == "forget":
        world.index.forget("n1")
    else:
        world.clock.advance(30)
    if ended == "success":
        with world.throttle.acquire("n1") as permit:  # type: ignore[union-attr]  # its interval is over
            permit.succeeded()
    world.block("n2")
    world.index.set(budget(allowed=1))
    assert world.take_woken() == ["n2"]


def test_disruption_is_not_wasted_on_a_node_that_is_no_longer_being_drained(world: IndexHarness) -> None:
    """When a PDB blocks two nodes' drains and the operator gives up draining the first, the library should enqueue only
    the second node once the PDB allows a disruption.
    """
    world.index.set(budget())
    world.block("n1")
    world.block("n2")
    world.throttle.prune({"n2"}, mark=world.throttle.mark())
    world.index.set(budget(allowed=1))
    assert world.take_woken() == ["n2"]


def test_blocked_nodes_that_are_never_retried_leak_no_memory(world: IndexHarness) -> None:
    """When a PDB blocks evictions on 500 nodes one after another and none is ever retried, the in-memory list of nodes
    waiting for that PDB should not keep growing.
    """
    world.index.set(budget())
    for number in range(500):
        world.block(number)
        world.clock.advance(31)
    assert sum(len(waiters) for waiters in world.index._waiters.values()) <= 2
    assert len(world.index._budget_keys) <= 2


def test_callback_can_query_cached_pdbs_without_a_deadlock(world: IndexHarness) -> None:
    """When a user registers a callback to learn that a PDB has stopped blocking a drain, that callback should be able
    to query the cached PDBs without a deadlock.
    """
    seen: list[str] = []
    index = BudgetIndex(world.throttle, wake=lambda _key: seen.append(index.verdict(pod())))
    index.set(budget())
    with world.throttle.acquire("n1") as permit:  # type: ignore[union-attr]  # no other caller
        permit.refused(BLOCKED)
    index.waiting("n1", pod())
    thread = threading.Thread(target=index.set, args=(budget(allowed=1),), daemon=True)
    thread.start()
    thread.join(timeout=10)
    assert seen == ["allowed"]


@pytest.mark.parametrize(
    ("changed", "woken"),
    [
        (budget(spec={"unhealthyPodEvictionPolicy": "AlwaysAllow"}), ["n1", "n3"]),
        (budget(spec={"unhealthyPodEvictionPolicy": "AlwaysAllow"}, observedGeneration=2), []),
        (budget(currentHealthy=2, desiredHealthy=2), ["n1", "n3"]),
        (budget(allowed=1, currentHealthy=3, desiredHealthy=2), ["n1", "n2", "n3"]),
    ],
)
def test_all_unready_pods_are_retried_once_their_pdb_stops_protecting_them(world, changed, woken) -> None:
    """When a PDB stops protecting unready pods, for example through `AlwaysAllow`, the library should trigger a retry
    of every blocked eviction of an unready pod, even if `disruptionsAllowed` is 0.
    """
    world.index.set(budget(currentHealthy=1, desiredHealthy=2))
    for node, is_ready in [("n1", False), ("n2", True), ("n3", False)]:
        world.block(node, pod(f"web-{node}", ready=is_ready))
    world.index.set(changed)
    assert world.take_woken() == woken


def test_unrelated_pdb_triggers_no_retry_if_the_blocking_pdb_is_uncached(world) -> None:
    """When an eviction is blocked by a PDB that the library has not seen yet, an update to another workload's PDB
    should not trigger a retry.
    """
    world.block("n1")
    world.index.set(budget("db", DB, allowed=1))
    assert world.take_woken() == []


# ---------------------------------------------------------------- with evict_node


async def test_predicted_rejection_sends_no_request(world: IndexHarness) -> None:
    """When the cached PDB allows no disruption, `evict_node` should report the pod as blocked without sending its
    eviction, and request a requeue after 30 s.
    """
    api = FakeApi()
    world.index.set(budget())
    result = await evict_node(api, "n1", [pod("web-0"), pod("free", {})], throttle=world.throttle, budgets=world.index)
    assert [name for name, _ in api.evictions] == ["free"]
    assert result.blocked[pod("web-0")] == Refusal(
        RefusalKind.BUDGET, "disruption budget web has no headroom; known from its status, not asked", "web"
    )
    assert result.requeue == Requeue.after(30)
    world.index.set(budget(allowed=1))
    assert world.take_woken() == ["n1"]


async def test_overlapping_pdbs_are_reported_without_sending_an_eviction(world: IndexHarness) -> None:
    """When two cached PDBs match the same pod, `evict_node` should report the pod as blocked and name both PDBs,
    without sending an eviction.
    """
    api = FakeApi()
    world.index.set(budget("b", allowed=9))
    world.index.set(budget("a", allowed=9))
    result = await evict_node(api, "n1", [pod()], throttle=world.throttle, budgets=world.index)
    assert api.evictions == []
    assert result.blocked[pod()].kind is RefusalKind.SEVERAL_BUDGETS
    assert "a, b" in result.blocked[pod()].message
    world.index.drop(budget("a"))
    assert world.take_woken() == ["n1"]


async def test_evictions_are_limited_to_the_allowed_disruptions(world: IndexHarness) -> None:
    """When a PDB allows two disruptions and ten of its pods are on the node, `evict_node` should send two evictions and
    report the other eight pods as blocked.
    """
    api = FakeApi()
    world.index.set(budget(allowed=2))
    pods = [pod(f"web-{number}") for number in range(10)]
    result = await evict_node(api, "n1", pods, throttle=world.throttle, budgets=world.index)
    assert len(api.evictions) == 2
    assert len(result.blocked) == 8


async def test_blocking_pdb_is_probed_periodically() -> None:
    """When the cached PDB never allows a disruption, `evict_node` should still send one eviction every `probe_every`
    seconds, in case the cache is stale.
    """
    world = IndexHarness(probe_every=300)
    api = FakeApi({"web-0": pdb_rejection()})
    world.index.set(budget())
    for _ in range(60 * 60 // 30):
        await evict_node(api, "n1", [pod()], throttle=world.throttle, budgets=world.index)
        world.clock.advance(30)
    assert 10 <= len(api.evictions) <= 12
    api.answers = {}
    results = []
    for _ in range(12):
        results.append(await evict_node(api, "n1", [pod()], throttle=world.throttle, budgets=world.index))
        world.clock.advance(30)
    assert any(one.outcome is Outcome.EVICTED for result in results for one in result.results), "the watch was dead"


async def test_all_pods_are_evicted_once_a_trial_eviction_succeeds(world: IndexHarness) -> None:
    """When `evict_node` sends one trial eviction to see whether a PDB still blocks, and that eviction succeeds, it
    should immediately evict the PDB's other pods too.
    """
    api = FakeApi()
    world.index.set(budget())
    pods = [pod(f"web-{number}") for number in range(20)]
    first = await evict_node(api, "n1", pods, throttle=world.throttle, budgets=world.index)
    assert (api.evictions, first.requeue) == ([], Requeue.after(30))
    world.clock.advance(30)
    second = await evict_node(api, "n1", pods, throttle=world.throttle, budgets=world.index)
    assert {one.outcome for one in second.results} == {Outcome.EVICTED}
    assert second.requeue == Requeue.after(1)


async def test_two_nodes_blocked_by_one_pdb_send_only_one_eviction(world: IndexHarness) -> None:
    """When `evict_node` is called for each of two nodes whose pods share a blocking PDB, the calls should send only one
    eviction in total. Its rejection shows that the other pods are blocked too.
    """
    api = FakeApi({f"web-{number}": pdb_rejection() for number in range(20)})
    world.index.set(budget())
    pods = [pod(f"web-{number}") for number in range(20)]
    world.clock.advance(31)
    for node, some in (("n1", pods[:10]), ("n2", pods[10:])):
        result = await evict_node(api, node, some, throttle=world.throttle, budgets=world.index)
        assert len(result.blocked) == 10
        assert result.requeue == Requeue.after(30)
    assert len(api.evictions) == 1


async def test_deleted_pods_do_not_count_against_allowed_disruptions(world: IndexHarness) -> None:
    """When `evict_node` is given four pods under a PDB that allows two disruptions, and the first two are already
    deleted, it should evict the other two in the same call.
    """
    api = FakeApi({"web-0": GONE, "web-1": GONE})
    world.index.set(budget(allowed=2))
    pods = [pod(f"web-{number}") for number in range(4)]
    result = await evict_node(api, "n1", pods, throttle=world.throttle, budgets=world.index)
    assert [one.outcome for one in result.results] == ["gone", "gone", "evicted", "evicted"]


async def test_other_pods_of_a_blocking_pdb_are_not_tried_after_a_timeout(world: IndexHarness) -> None:
    """When `evict_node` sends one eviction to check whether a PDB still blocks and that request times out, it should
    not try the PDB's other pods in the same call.
    """
    api = FakeApi({f"web-{number}": TimeoutError() for number in range(20)})
    world.index.set(budget())
    world.clock.advance(31)
    pods = [pod(f"web-{number}") for number in range(20)]
    await evict_node(api, "n1", pods, throttle=world.throttle, budgets=world.index)
    assert len(api.evictions) == 1


WEBHOOK_DENIAL = error_response(400, 'admission webhook "hold.example.com" denied the request: busy')
POLICY_DENIAL = error_response(422, "ValidatingAdmissionPolicy 'hold' with binding 'hold' denied request")


@pytest.mark.parametrize("denial", [WEBHOOK_DENIAL, POLICY_DENIAL], ids=["webhook", "policy"])
async def test_next_pod_is_evicted_if_admission_denies_the_first_eviction(world, denial) -> None:
    """When a PDB allows one disruption and an admission webhook or policy denies the first pod's eviction, `evict_node`
    should evict exactly one other pod instead.
    """
    api = FakeApi({"web-0": denial})
    world.index.set(budget(allowed=1))
    pods = [pod(f"web-{number}") for number in range(3)]
    result = await evict_node(api, "n1", pods, throttle=world.throttle, budgets=world.index)
    assert [one.outcome for one in result.results] == ["refused", "evicted", "refused"]
    assert [name for name, _ in api.evictions] == ["web-0", "web-1"]


async def test_other_pods_of_a_blocking_pdb_are_not_tried_after_a_webhook_denial(world) -> None:
    """When a PDB allows no disruption and a webhook denies one pod's eviction, `evict_node` should still skip the PDB's
    other pods. The denial is no sign that the PDB has stopped blocking.
    """
    api = FakeApi({"web-0": WEBHOOK_DENIAL})
    world.index.set(budget())
    world.clock.advance(31)
    await evict_node(api, "n1", [pod("web-0"), pod("web-1")], throttle=world.throttle, budgets=world.index)
    assert [name for name, _ in api.evictions] == ["web-0"]


# ---------------------------------------------------------------- fed by an informer


@pytest.mark.parametrize(
    ("resource", "fed", "verdict", "evicted"),
    [
        (BUDGETS, "follow", "blocked", False),
        (BETA_BUDGETS, "follow", "allowed", True),
        (BETA_BUDGETS, "handlers", "unknown", True),
    ],
    ids=["v1", "v1beta1", "v1beta1, version not told"],
)
async def test_empty_selector_depends_on_the_api_version(
    resource: Resource, fed: str, verdict: str, evicted: bool
) -> None:
    """When a PDB has an empty selector and allows no disruption, the library should predict that an eviction is
    "blocked" in policy/v1 and "allowed" in policy/v1beta1. Without an API version, it should answer "unknown".
    """
    async with FakeApiServer([PODS, resource], bookmark_period=None) as server, server.api_client() as api:
        FakeEvictions(server, budgets=resource)
        server.create(resource, {**fake_budget("all", {}, allowed=0), "spec": {"selector": {}}})
        status = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
        one = server.create(PODS, {"metadata": {"name": "web-0"}, "status": status})
        clock = asyncio.get_running_loop().time
        index = BudgetIndex(EvictionThrottle(clock=clock), wake=lambda _key: None)
        async with SharedInformer(ApiListerWatcher(api, resource)) as informer:
            if fed == "follow":
                index.follow(informer)
            else:
                informer.add_handler(on_add=index.set, on_update=index.set, on_delete=index.drop)
            await informer.wait_for_sync(timeout=10)
            await asyncio.sleep(0.1)
            assert index.verdict(one) == verdict
            result = await evict_node(
                api, "n1", [PodRef.of(one)], throttle=EvictionThrottle(clock=clock), budgets=index
            )
        assert (result.results[0].outcome is Outcome.EVICTED) is evicted


def test_pod_informer_is_rejected_where_a_pdb_informer_is_required(world: IndexHarness) -> None:
    """When `BudgetIndex.follow` is given a pod informer instead of a PDB informer, it should raise a ValueError."""
    with pytest.raises(ValueError, match=r"requires an informer for poddisruptionbudgets, not one for pods\.v1"):
        world.index.follow(SharedInformer(FakeListerWatcher(PODS)))


def test_deleted_namespaces_do_not_accumulate(world) -> None:
    """When namespaces with a PDB keep coming and going, it should keep the size of its tables bounded."""
    sizes = []
    for number in range(600):
        made = fake_budget("web", WEB, allowed=0, namespace=f"preview-{number}")
        world.index.set(made)
        if number % 2:
            world.index.quarantined(None, made)
        world.index.drop(made)
        sizes.append(sum(len(table) for table in vars(world.index).values() if isinstance(table, dict)))
    assert sizes[-1] == sizes[300]


@pytest.mark.parametrize(("phase", "verdict"), [("Running", "blocked"), ("Succeeded", "allowed")])
def test_objects_of_pykube_are_read_in_full(world: IndexHarness, phase: str, verdict: str) -> None:
    """When a PDB and a pod have their spec and status only in `obj`, it should predict the same as for dicts."""
    metadata = {"name": "web-0", "namespace": "default", "uid": "u", "labels": WEB}
    world.index.set(SimpleNamespace(metadata=budget()["metadata"], obj=budget()))
    wrapped = SimpleNamespace(metadata=metadata, obj={"metadata": metadata, "status": {"phase": phase}})
    assert world.index.verdict(wrapped) == verdict


def test_dict_whose_keys_are_attributes_is_read(world: IndexHarness) -> None:
    """When a PDB and a pod raise KeyError for an unknown attribute, it should predict the same as for plain dicts."""

    class Dotted(dict):
        __getattr__ = dict.__getitem__

    metadata = {"name": "web-0", "namespace": "default", "uid": "u", "labels": WEB}
    world.index.set(Dotted(budget()))
    assert world.index.verdict(Dotted(metadata=Dotted(metadata), status=Dotted(phase="Running"))) == "blocked"
