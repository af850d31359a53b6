"""The programs of docs/throttle.md, and the README's throttle, do what the text says."""

from __future__ import annotations

import asyncio
import sys
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from functools import partial
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from eviction import EvictionThrottle, Refusal, RefusalKind, Requeue, evict_node
from informer import InformerFactory
from informer.resources import NODES, PODS
from informer.testing import FakeApiServer, faults
from informer.testing.eviction import BUDGETS, FakeEvictions, budget
from tests.clients import needs_official, official_client
from tests.docs.pages import README, blocks, evict_with_pods, is_fragment, one_pass_with_timeouts, program
from tests.docs.test_programs import pod

BLOCKED = Refusal(RefusalKind.BUDGET, "no disruption is allowed")


def started(seconds_ago):
    return datetime.now(UTC) - timedelta(seconds=seconds_ago)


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


def test_readme_example_goes_on_after_an_exception(capsys):
    """When `evict` raises for one node, the README's eviction loop should print the error and try the next node."""
    evict = Mock(side_effect=[ValueError("a pod has no controller"), []])
    assert program(README, "one_pass")["one_pass"](["broken", "free"], evict) != Requeue.DONE
    assert (evict.call_count, capsys.readouterr().out) == (2, "broken a pod has no controller\n")


def test_example_eviction_loop_requeues_for_the_nearest_deadline():
    """When several nodes are draining and one drain will time out in 10 s, the example eviction loop in
    docs/throttle.md should ask to be requeued within those 10 s.
    """
    attempts = []

    def evict(node):
        attempts.append(node)
        if node == "broken":
            raise ConnectionError
        return [BLOCKED]

    drains = {"broken": started(0), "expired": started(601), "hurried": started(590), "blocked": started(0)}
    results = program("throttle", "one_pass")["one_pass"](drains, evict, EvictionThrottle())
    assert attempts == ["broken", "hurried", "blocked"]
    assert (results.source, [*results.errors]) == ("hurried", ["broken"])
    assert results.requeue.delay <= 10


def test_one_pass_logs_the_type_of_an_error(caplog):
    """When `evict` raises an exception that has no text, `one_pass` should still name its type."""
    program("throttle", "one_pass")["one_pass"](
        {"node-1": started(0)}, Mock(side_effect=TimeoutError), EvictionThrottle()
    )
    assert caplog.messages == ["node-1: TimeoutError: "]


@needs_official
def test_one_pass_logs_the_text_of_the_official_clients_error(caplog):
    """When listing the pods is forbidden, `one_pass` should log the server's message, which `repr` would omit."""
    from kubernetes.client import CoreV1Api

    with FakeApiServer([PODS]) as server, official_client(server.url) as client:
        server.faults.add(lambda _request: True, faults.status_answer(403, "Forbidden", "cannot list pods"))
        evict = partial(program("throttle", "evict")["evict"], CoreV1Api(client))
        results = program("throttle", "one_pass")["one_pass"]({"node-1": started(0)}, evict, EvictionThrottle())
    (line,) = caplog.messages
    assert line.startswith(f"node-1: {type(results.errors['node-1']).__name__}: (403)")
    assert "cannot list pods" in line


def pass_with(loop):
    """Return the guide's `one_pass`, with a loop that reads `timeouts`."""
    names = {}
    exec(one_pass_with_timeouts(loop), names)
    return names["one_pass"]


@pytest.fixture
def timed_pass():
    """The guide's `one_pass`, with the loop of the section "The deadline"."""
    (loop,) = filter(is_fragment, blocks("throttle"))
    return pass_with(loop)


@pytest.mark.parametrize(
    "invalid", [{}, *({"invalid": value} for value in ("-1s", "1d", "10", "", None, 600))], ids=str
)
def test_invalid_timeout_affects_only_its_node(timed_pass, invalid, caplog):
    """When one node's timeout is invalid or missing, the guide's loop should report that error, log and skip a node
    that has timed out, and still try the next node.
    """
    drains = dict.fromkeys(["invalid", "expired", "blocked"], started(20))
    evict = Mock(return_value=[BLOCKED])
    results = timed_pass(drains, evict, EvictionThrottle(), invalid | {"expired": "10s", "blocked": "10m"})
    assert [*results.errors] == ["invalid"]
    evict.assert_called_once_with("blocked")
    assert "expired: the drain has timed out" in caplog.messages


@pytest.mark.parametrize("timeout", ["0s", "48h"])
@pytest.mark.parametrize(("refusals", "delay"), [([], 60), ([BLOCKED], 30)], ids=["accepted", "blocked"])
def test_node_is_requeued_with_or_without_a_timeout(timed_pass, timeout, refusals, delay):
    """When a drain began a day ago and its timeout is "0s" or far away, the guide's loop should send the evictions. It
    should requeue the node after a minute if they are accepted, and for the throttle's next attempt otherwise.
    """
    evict = Mock(return_value=refusals)
    results = timed_pass({"node": started(86400)}, evict, EvictionThrottle(), {"node": timeout})
    evict.assert_called_once_with("node")
    assert (results.source, results.errors) == ("node", {})
    assert results.requeue.delay == pytest.approx(delay, abs=5)


@pytest.mark.parametrize("outcome", [[], [BLOCKED], ValueError("no controller")], ids=["accepted", "blocked", "raises"])
def test_node_is_requeued_for_its_deadline_whatever_the_work_does(timed_pass, outcome):
    """When `evict` succeeds, is blocked or raises 10 s before a node's timeout, the guide's loop should requeue for that
    deadline.
    """
    results = timed_pass({"node": started(590)}, Mock(side_effect=[outcome]), EvictionThrottle(), {"node": "10m"})
    assert results.errors == ({"node": outcome} if isinstance(outcome, Exception) else {})
    assert 0 < results.requeue.delay <= 10


def test_node_that_has_timed_out_is_not_requeued(timed_pass):
    """When the only node has timed out, the guide's loop should request no requeue, to avoid a hot loop."""
    assert timed_pass({"node": started(601)}, Mock(), EvictionThrottle(), {"node": "10m"}).requeue == Requeue.DONE


# Users have copied this form from the manual of 0.10.15.
NESTED_LOOP = """\
for node, started_at in drains.items():
    with results.collect(node):
        deadline = Deadline.since(started_at, Duration.parse(timeouts[node]))
        if deadline.expired:
            log.warning("%s: the drain has timed out", node)
            continue
        with results.collect(node, deadline=deadline) as report:
            ...  # the body of one_pass's collect block
"""


def test_nested_collect_blocks_confine_errors_and_keep_the_deadline():
    """When a loop nests two `collect` blocks, an invalid timeout should affect only its node. If `evict` raises 10 s
    before another node's timeout, the loop should requeue for that deadline, and report the exception once.
    """
    error, timeouts = ValueError("a pod has no controller"), {"invalid": "1d", "expired": "10s", "node": "10m"}
    drains = dict.fromkeys(timeouts, started(590))
    results = pass_with(NESTED_LOOP)(drains, Mock(side_effect=error), EvictionThrottle(), timeouts)
    assert [*results.errors] == ["invalid", "node"]
    assert results.errors["node"] is error
    assert 0 < results.requeue.delay <= 10


def test_example_requeues_after_a_minute_if_evictions_are_accepted():
    """When all evictions on a node are accepted, the example eviction loop in docs/throttle.md should request a requeue
    after one minute, instead of waiting for its ten-minute timeout.
    """
    results = program("throttle", "one_pass")["one_pass"]({"node": started(0)}, lambda _node: [], EvictionThrottle())
    assert results.requeue.delay == 60


@pytest.mark.parametrize("other", [RefusalKind.GONE, RefusalKind.REPLACED, RefusalKind.FORBIDDEN])
@pytest.mark.parametrize("order", [1, -1])
def test_examples_retry_a_blocked_eviction_despite_another_error(other, order):
    """When a PDB blocks one eviction and another gets an error such as 403, the examples in the README and
    docs/throttle.md should still requeue after the default retry delay of 30 s.
    """

    def evict(_node):
        return [BLOCKED, Refusal(other, "another pod")][::order]

    readme = program(README, "one_pass")
    readme["throttle"] = EvictionThrottle(clock=lambda: 0.0)
    assert readme["one_pass"](["node"], evict).delay == pytest.approx(30, abs=5)
    results = program("throttle", "one_pass")["one_pass"]({"node": started(0)}, evict, EvictionThrottle())
    assert results.requeue.delay == pytest.approx(30, abs=5)


def test_evict_continues_after_a_rejection_and_skips_terminating_pods():
    """When an eviction is rejected, `evict` from docs/throttle.md should continue with the next pod. It should skip
    pods that are already terminating.
    """
    client = pytest.importorskip("kubernetes.client")
    pods = [pod(name, "node") for name in ("a", "terminating", "b")]
    for one in pods:
        one["metadata"]["uid"] = one["metadata"]["name"]
    pods[1]["metadata"]["deletionTimestamp"] = "2030-01-01T00:00:00Z"
    core = Mock()
    core.list_pod_for_all_namespaces.return_value.items = pods
    core.create_namespaced_pod_eviction.side_effect = [client.ApiException(403), client.ApiException(503)]
    assert [refusal.status for refusal in program("throttle", "evict")["evict"](core, "node")] == [403, 503]
    sent = [call.args[2]["deleteOptions"] for call in core.create_namespaced_pod_eviction.call_args_list]
    assert sent == [{"preconditions": {"uid": uid}} for uid in "ab"]


def test_results_example_picks_the_earlier_node():
    """When two nodes report a requeue in the example of `PassResults`, it should return the earlier one."""
    results = program("throttle", "results")["results"]
    assert results.source == "node-2"
    assert results.requeue.delay <= 5


def test_documented_unit_test_passes(monkeypatch):
    """When the example unit test in docs/throttle.md runs against that guide's `one_pass` function, it should pass."""
    monkeypatch.setitem(sys.modules, "drains", SimpleNamespace(**program("throttle", "one_pass")))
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
        assert (await names["evict_once"](api, "node-1", server.objects(PODS))).delay is None
    assert evictions.evicted == ["shop/web-1"]


async def test_evict_once_resumes_promptly_after_the_guides_steps(server):
    """When `evict_once` gets the index from `watch_budgets`, in a loop that follows the steps in docs/throttle.md, it
    should try a blocked pod only after 30 s and 60 s, and evict it within two seconds of its PDB allowing that.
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
        await asyncio.wait_for(evicting, 2)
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


@needs_official
@pytest.mark.parametrize("cause", ["closed PDB", "two PDBs", "lost response"])
def test_one_pass_logs_the_rejected_pod_once(cause, caplog):
    """When an eviction fails, `one_pass` and `evict` should log one line, which names the pod and its namespace once."""
    from kubernetes.client import CoreV1Api

    with FakeApiServer([PODS, BUDGETS]) as server, official_client(server.url) as client:
        FakeEvictions(server)
        status = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
        server.create(PODS, pod("web-1", "node-1") | {"status": status})
        server.create(BUDGETS, budget("web", {"app": "web"}, namespace="shop", allowed=0))
        if cause == "two PDBs":
            server.create(BUDGETS, budget("other", {"app": "web"}, namespace="shop", allowed=1))
        if cause == "lost response":
            server.faults.add(lambda request: request.method == "POST", faults.NoAnswer(faults.End.RESET), times=None)
        evict = partial(program("throttle", "evict")["evict"], CoreV1Api(client))
        program("throttle", "one_pass")["one_pass"]({"node-1": started(0)}, evict, EvictionThrottle())
        ((_, refusal),) = evict_with_pods()(CoreV1Api(client), "node-1")
    kinds = {"closed PDB": "budget", "two PDBs": "several-budgets", "lost response": "transient"}
    assert refusal.kind == kinds[cause]
    # The line adds no claim such as "not evicted", which would be false after a lost response.
    assert caplog.messages == [f"node-1: shop/web-1: {refusal.message}"]
    assert "web-1" not in refusal.message
