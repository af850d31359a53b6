"""How `evict_node` uses a `BudgetIndex` if pods terminate or disappear, or if requests fail."""

from typing import Any
from unittest.mock import patch

import pytest

from eviction import NodeResult, PodRef, evict_node
from tests.eviction.budgets.test_budgets import WEBHOOK_DENIAL, IndexHarness, budget, pod
from tests.eviction.evicting import EVICTED, EXPIRED, GONE, OVERLOAD, FakeApi, pdb_rejection, status


@pytest.fixture
def world() -> IndexHarness:
    """Return an index whose PDB "web" has allowed no disruption for two seconds."""
    world = IndexHarness()
    world.index.set(budget())
    world.clock.advance(2)
    return world


async def attempt(world: IndexHarness, api: FakeApi, node: str, *pods: PodRef, **options: Any) -> NodeResult:
    return await evict_node(api, node, pods, throttle=world.throttle, budgets=world.index, **options)


async def test_terminating_pod_causes_no_probe(world) -> None:
    """When a node has only a terminating pod and a pod that its PDB blocks, it should send no eviction."""
    api = FakeApi()
    result = await attempt(world, api, "n1", pod("web-0"), pod("web-1", terminating=True))
    assert (api.evictions, [one.outcome for one in result.results]) == ([], ["refused", "terminating"])


@pytest.mark.parametrize(
    ("response", "kinds"),
    [
        (OVERLOAD, ["budget", "overloaded", "overloaded"]),
        (status(503), ["budget", "overloaded", "overloaded"]),
        (status(500), ["budget", "transient", "budget"]),
    ],
)
async def test_skipped_pods_do_not_delay_the_retry_of_a_failed_request(world, response, kinds) -> None:
    """When the only eviction that the PDBs allow fails, it should retry after that failure's own delay."""
    world.index.set(budget(allowed=1))
    world.index.set(budget("db", {"matchLabels": {"app": "db"}}))
    api = FakeApi({"web-0": response})
    result = await attempt(world, api, "n1", pod("db-0", {"app": "db"}), pod("web-0"), pod("web-1"))
    assert [refusal.kind for refusal in result.blocked.values()] == kinds
    assert (len(api.evictions), result.requeue.delay) == (1, 1)


@pytest.mark.parametrize(
    ("pods", "response", "deadline", "woken"),
    [
        pytest.param([], EVICTED, None, ["n2"], id="no pod is left"),
        pytest.param([pod("free", {})], EVICTED, None, ["n2"], id="another pod is left"),
        pytest.param([pod("n1")], GONE, None, ["n2"], id="404"),
        pytest.param([pod("n1")], WEBHOOK_DENIAL, None, ["n2"], id="webhook"),
        pytest.param([pod("n1")], EVICTED, EXPIRED, ["n2"], id="timed out"),
        pytest.param([pod("n1")], EVICTED, None, [], id="used"),
        pytest.param([pod("n1")], status(500), None, [], id="still needed"),
    ],
)
async def test_unused_disruption_goes_to_the_next_node(world, pods, response, deadline, woken) -> None:
    """When the node that a PDB released has no use for the disruption, it should release exactly one other node."""
    api = FakeApi({"n1": response})
    for node in ("n1", "n2", "n3"):
        await attempt(world, api, node, pod(node))
    world.clock.advance(3)
    world.index.set(budget(allowed=1))
    assert world.take_woken() == ["n1"]
    for _ in range(2):
        await attempt(world, api, "n1", *pods, deadline=deadline)
    assert world.take_woken() == woken
    assert [node for node in ("n2", "n3") if world.throttle.peek(node) is None] == woken


@pytest.mark.parametrize("others", [[], [pod("free", {})]], ids=["nothing to evict", "another pod"])
async def test_node_that_is_split_over_two_calls_is_woken(world, others) -> None:
    """When one call for a node is blocked and another has the node's other pods, it should still wake the node."""
    api = FakeApi()
    await attempt(world, api, "n1", pod("web-0"))
    await attempt(world, api, "n1", *others)
    world.index.set(budget(allowed=1))
    assert world.take_woken() == ["n1"]


async def test_node_that_raises_passes_its_disruption_on(world) -> None:
    """When the node that a PDB released has gained an unmanaged pod, it should release the next node."""
    api = FakeApi()
    for node in ("n1", "n2"):
        await attempt(world, api, node, pod(node))
    world.index.set(budget(allowed=1))
    unmanaged: Any = {"metadata": {"name": "debug", "namespace": "default", "uid": "1"}}
    with pytest.raises(ValueError, match="without a controller"):
        await attempt(world, api, "n1", pod("n1"), unmanaged)
    assert world.take_woken() == ["n1", "n2"]


@pytest.mark.parametrize("failure", [OVERLOAD, status(500)])
@pytest.mark.parametrize("app", ["web", "unknown-to-the-index"])
async def test_retries_of_a_failed_request_do_not_repeat_a_blocked_eviction(world, failure, app) -> None:
    """When one pod's requests keep failing, it should still try a pod that a PDB blocks only once per interval."""
    api = FakeApi({"blocked": pdb_rejection(app), "failing": failure})
    for _ in range(50):
        await attempt(world, api, "n1", pod("blocked", {"app": app}), pod("failing", {}))
        world.clock.advance(1)
    assert api.count("blocked") == 2


@pytest.mark.quick_cases(4)
@pytest.mark.parametrize("failure", [status(500), status(503), OVERLOAD, ConnectionResetError()])
@pytest.mark.parametrize("failing", ["a", "b", "ac"])
async def test_failing_pod_does_not_keep_the_only_disruption(world, failing, failure) -> None:
    """When a PDB allows one disruption and some pods' requests always fail, it should evict the PDB's other pods."""
    api = FakeApi(dict.fromkeys(failing, failure))
    pods = [pod(name) for name in "abcd"]
    for _ in range(6):
        world.index.set(budget(allowed=1))
        pods = list((await attempt(world, api, "n1", *pods)).blocked)
        world.clock.advance(30)
    assert "".join(one.name for one in pods) == failing
    assert len(api.evictions) == 6


@pytest.mark.parametrize("first", [status(500), WEBHOOK_DENIAL])
async def test_message_settles_while_failing_pods_take_turns(world, first) -> None:
    """When all pods of an open PDB have failed in turn, it should keep one message that does not blame the PDB."""
    world.index.set(budget(allowed=1))
    api = FakeApi({"a": first, "b": status(500), "c": status(500)})
    messages = []
    for _ in range(9):
        messages.append((await attempt(world, api, "n1", *map(pod, "abc"))).message)
        world.clock.advance(30)
    (message,) = set(messages[2:])
    assert "3 pods not evicted" in message
    assert "disruption budget" not in message


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("response", [EVICTED, GONE])
async def test_passing_on_disruptions_takes_linear_work(world, response) -> None:
    """When a PDB releases a tenth of its waiting nodes, it should not examine all the others after each eviction."""
    nodes = [f"n{number}" for number in range(200)]
    for node in nodes:
        world.block(node, pod(node))
    world.clock.advance(3)
    world.index.set(budget(allowed=20))
    api = FakeApi(dict.fromkeys(nodes, response))
    with patch.object(world.throttle, "peek", wraps=world.throttle.peek) as peek:
        for node in nodes:
            await attempt(world, api, node, pod(node))
    assert len(api.evictions) == (20 if response is EVICTED else 200)
    assert peek.call_count <= len(nodes)


async def test_failing_pod_does_not_keep_the_probe(world) -> None:
    """When a PDB opens while its watch is stale and one pod always gets a 500, it should probe with another pod."""
    api = FakeApi({"a": status(500), "b": pdb_rejection()})
    for _ in range(6):
        world.clock.advance(30)
        await attempt(world, api, "n1", pod("a"), pod("b"))
    assert (api.count("a"), api.count("b")) == (3, 3)
