"""The programs of docs/throttle.md, and the README's throttle, do what the text says."""

import asyncio
import math
import re
from contextlib import suppress
from functools import partial
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from prometheus_client import CollectorRegistry

from eviction import Deadline, EvictionThrottle, PassResults, Refusal, RefusalKind, Requeue, evict_node
from informer import InformerFactory, checks
from informer.resources import NODES, PODS
from informer.testing import FakeApiServer, faults, match
from informer.testing.eviction import BUDGETS, FakeEvictions, budget
from tests.clients import needs_official, official_client
from tests.docs.pages import README, program
from tests.docs.test_programs import pod

BLOCKED = Refusal(RefusalKind.BUDGET, "no disruption is allowed")


def test_readme_example_throttles_only_the_blocked_node():
    """When a PDB blocks evictions on one of two nodes, the README's example eviction loop should skip that node for
    about 30 s and keep evicting on the other.
    """
    names, attempts, now = program(README, "one_pass"), [], 0.0
    names["throttle"] = EvictionThrottle(clock=lambda: now)

    def evict(node):
        attempts.append(node)
        return [BLOCKED] if node == "blocked" else []

    assert names["one_pass"](["blocked", "free"], evict).delay == pytest.approx(30, abs=5)
    now = 20.0
    assert names["one_pass"](["blocked", "free"], evict).delay == pytest.approx(10, abs=5)
    assert attempts == ["blocked", "free", "free"]
    assert names["one_pass"](["free"], evict) == Requeue.DONE


def test_readme_example_goes_on_after_an_exception(caplog):
    """When `evict` raises for one node, the README's eviction loop should log the error and try the next node."""
    evict = Mock(side_effect=[ValueError("a pod has no controller"), []])
    assert program(README, "one_pass")["one_pass"](["broken", "free"], evict) != Requeue.DONE
    assert evict.call_count == 2
    assert "broken: ValueError: a pod has no controller" in caplog.text


@pytest.mark.parametrize("other", [RefusalKind.GONE, RefusalKind.REPLACED, RefusalKind.FORBIDDEN])
@pytest.mark.parametrize("order", [1, -1])
def test_examples_retry_a_blocked_eviction_despite_another_error(other, order):
    """When a PDB blocks one eviction and another gets an error such as 403, the example in the README
    should still requeue after the default retry delay of 30 s.
    """

    def evict(_node):
        return [BLOCKED, Refusal(other, "another pod")][::order]

    readme = program(README, "one_pass")
    readme["throttle"] = EvictionThrottle(clock=lambda: 0.0)
    assert readme["one_pass"](["node"], evict).delay == pytest.approx(30, abs=5)


def test_evict_continues_after_a_rejection_and_skips_terminating_pods():
    """When an eviction is rejected, `evict` from docs/throttle.md should continue with the next pod. It should skip
    pods that are already terminating, and give a pod whose own grace period is 0 one second.
    """
    client = pytest.importorskip("kubernetes.client")
    pods = [pod(name, "node") for name in ("a", "terminating", "b")]
    for one in pods:
        one["metadata"]["uid"] = one["metadata"]["name"]
        one["spec"]["dnsPolicy"] = "Default"
    pods[1]["metadata"]["deletionTimestamp"] = "2030-01-01T00:00:00Z"
    pods[2]["spec"]["terminationGracePeriodSeconds"] = 0
    core = Mock()
    core.list_pod_for_all_namespaces.return_value.items = [client.V1Pod.from_dict(one) for one in pods]
    core.create_namespaced_pod_eviction.side_effect = [client.ApiException(403), client.ApiException(503)]
    assert [refusal.status for refusal in program("throttle", "drain")["evict"](core, "node")] == [403, 503]
    sent = [call.args[2]["deleteOptions"] for call in core.create_namespaced_pod_eviction.call_args_list]
    assert sent == [{"preconditions": {"uid": "a"}}, {"preconditions": {"uid": "b"}, "gracePeriodSeconds": 1}]


def test_documented_unit_test_passes():
    """When the example unit test in docs/throttle.md runs, it should pass."""
    name = "test_a_blocked_node_is_retried_after_30_seconds"
    program("throttle", name)[name]()


@pytest.fixture
async def server():
    """A server with one pod on `node-1`, under a PDB that allows no disruption."""
    owner = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": "1", "controller": True}
    metadata = {"name": "web-1", "namespace": "shop", "labels": {"app": "web"}, "ownerReferences": [owner]}
    async with FakeApiServer([NODES, PODS, BUDGETS]) as server:
        server.create(PODS, {"metadata": metadata, "spec": {"nodeName": "node-1"}})
        server.create(BUDGETS, budget("web", {"app": "web"}, namespace="shop", allowed=0))
        yield server


async def test_evict_once_requeues_until_the_pdb_is_deleted(server):
    """When a PDB blocks a pod's eviction, `evict_once` from docs/throttle.md should ask to be requeued after 30 s, and
    evict the pod once the PDB is deleted.
    """
    names, evictions = program("throttle", "evict_once"), FakeEvictions(server)
    names["throttle"] = EvictionThrottle(clock=asyncio.get_running_loop().time)
    async with server.api_client() as api:
        assert (await names["evict_once"](api, "node-1", server.objects(PODS))).delay == 30
        server.delete(BUDGETS, "web", namespace="shop")
        await asyncio.sleep(30)
        for delay in (1, None):
            assert (await names["evict_once"](api, "node-1", server.objects(PODS))).delay == delay
    assert evictions.evicted == ["shop/web-1"]


async def test_evict_once_resumes_promptly_with_an_index(server):
    """When `evict_once` gets the index from `watch_budgets`, in a loop that `wake` interrupts, it
    should try a blocked pod only after 30 s and 60 s, and see it gone within three seconds of its PDB allowing that.
    """
    names, evictions, woken = program("throttle", "evict_once"), FakeEvictions(server), asyncio.Event()
    names["throttle"] = throttle = EvictionThrottle(clock=asyncio.get_running_loop().time)

    async def evict_until_done(api):
        while True:
            woken.clear()
            delay = (await names["evict_once"](api, "node-1", server.objects(PODS))).delay
            if delay is None:
                return
            with suppress(TimeoutError):
                await asyncio.wait_for(woken.wait(), delay)

    async with server.api_client() as api, InformerFactory(api) as factory:
        budgets = await program("throttle", "watch_budgets")["watch_budgets"](factory, throttle, woken)
        names["evict_node"] = partial(evict_node, budgets=budgets)
        evicting = asyncio.create_task(evict_until_done(api))
        await asyncio.sleep(65)
        assert [request.status for request in server.requests if request.subresource == "eviction"] == [429] * 2
        server.patch(BUDGETS, "web", {"status": {"disruptionsAllowed": 1}}, namespace="shop")
        await asyncio.wait_for(evicting, 3)
    assert evictions.evicted == ["shop/web-1"]


def test_permit_that_is_never_returned_delays_the_retries():
    """When a loop only tests its permit, it should get a new one every 120 s."""
    clock = Mock(return_value=0)
    throttle = EvictionThrottle(clock=clock)
    attempts = []
    for second in range(300):
        clock.return_value = second
        if throttle.acquire("node"):
            attempts.append(second)
    assert attempts == [0, 120, 240]


class GuideDrain:
    """Runs the guide's `drain` on a fake clock, for the nodes `blocked` and `free`. A PDB protects the first one's pod."""

    def __init__(self, server):
        self.server, self.now, self.attempts, self.opens_at = server, 0.0, [], math.inf
        self.evictions = FakeEvictions(server)
        self.registry = CollectorRegistry()
        status = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
        for node in ("blocked", "free"):
            server.create(NODES, {"metadata": {"name": node}, "spec": {}})
            body = pod(node, node) | {"status": status}
            body["metadata"]["labels"] = {"app": node}
            server.create(PODS, body)
        server.create(BUDGETS, budget("web", {"app": "blocked"}, namespace="shop", allowed=0))

    def sleep(self, seconds):
        self.now += seconds
        assert self.now < 1000, "the program does not finish"
        if self.now >= self.opens_at:
            self.server.patch(BUDGETS, "web", {"status": {"disruptionsAllowed": 1}}, namespace="shop")

    def run(self, timeout):
        from kubernetes.client import CoreV1Api

        def evict(core, node):
            self.attempts.append((self.now, node))
            return original(core, node)

        names = program("throttle", "drain")
        original, clock = names["evict"], lambda: self.now
        names |= {"evict": evict, "time": self, "REGISTRY": self.registry}
        names |= {cls.__name__: partial(cls, clock=clock) for cls in (EvictionThrottle, PassResults)}
        names["Deadline"] = SimpleNamespace(
            since=lambda start, limit: Deadline.since(start, limit, now=start, clock=clock)
        )
        with official_client(self.server.url) as client:
            return names["drain"](CoreV1Api(client), ["blocked", "free"], timeout)


@pytest.fixture
def guide():
    with FakeApiServer([NODES, PODS, BUDGETS]) as server:
        yield GuideDrain(server)


@pytest.mark.long
@needs_official
@pytest.mark.parametrize("timeout", [None, 0, 600])
def test_guide_drains_with_or_without_a_timeout(guide, timeout, caplog):
    """When a PDB blocks one node for 40 s, `drain` should try it every 30 s, log that once, and not delay the other."""
    guide.opens_at = 40
    assert guide.run(timeout) == set()
    assert guide.attempts == [(0, "blocked"), (0, "free"), (30, "blocked"), (60, "blocked")]
    assert [node["spec"]["unschedulable"] for node in guide.server.objects(NODES)] == [True, True]
    assert guide.server.objects(PODS) == []
    assert caplog.messages == ["blocked: 1 pod not evicted: shop/blocked (disruption budget web allows no disruption)"]


@needs_official
def test_guide_returns_a_late_node_on_time(guide, caplog):
    """When a PDB blocks a node beyond the timeout, `drain` should return, log and count that node as soon as time is up."""
    assert (guide.run(42.5), guide.now) == ({"blocked"}, pytest.approx(42.5))
    assert re.fullmatch("blocked: 1 pod not evicted: .*; time is up", caplog.messages[-1])
    assert guide.registry.get_sample_value("eviction_drain_timeouts_total") == 1


@needs_official
def test_guide_notices_a_node_that_empties_just_in_time(guide):
    """When a node empties during the last wait before the timeout, `drain` should count it as drained."""
    guide.opens_at = 1
    assert guide.run(32) == set()


@needs_official
def test_guide_times_out_although_a_call_keeps_failing(guide):
    """When listing the pods always fails, `drain` should still return as soon as time is up."""
    guide.server.faults.add(match("list", PODS), faults.status_answer(403, "Forbidden", "denied"), times=None)
    assert (guide.run(42.5), guide.now) == ({"blocked", "free"}, pytest.approx(42.5))


@needs_official
def test_guide_logs_the_text_of_the_clients_error(guide, caplog):
    """When listing one node's pods is forbidden, `drain` should log the server's message, and drain the other node."""
    guide.server.faults.add(match("list", PODS), faults.status_answer(403, "Forbidden", "cannot list pods"))
    assert guide.run(20) == {"blocked"}
    assert re.match(r"blocked: \w+: \(403\).*cannot list pods", caplog.messages[0])


async def test_evict_once_evicts_a_quarantined_pod_that_it_is_given(server):
    """When a pod is quarantined, the cache should omit it, and `evict_once` should evict it if given its `to_dict()`."""
    evict_once, evictions = program("throttle", "evict_once")["evict_once"], FakeEvictions(server)
    server.delete(BUDGETS, "web", namespace="shop")
    async with server.api_client() as api, InformerFactory(api) as factory:
        lister = factory.informer(PODS, checks=[checks.known_bad({"shop/web-1"})]).lister
        await factory.wait_for_sync(timeout=60)
        assert not lister.list()
        await evict_once(api, "node-1", [entry.to_dict() for entry in lister.withheld()])
    assert evictions.evicted == ["shop/web-1"]
