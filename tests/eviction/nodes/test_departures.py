"""What `evict_node` does after an eviction: it waits for the pod, does not repeat itself, and knows a replacement."""

import asyncio
import json
from functools import partial
from itertools import chain

import pytest
from prometheus_client import CollectorRegistry

from eviction import Deadline, EvictionMetrics, EvictionThrottle, Outcome, PodRef, Requeue, evict_node, pods_to_evict
from informer.resources import PODS
from informer.testing import now
from tests.eviction.drains.simulation import TOLERATES, Simulation
from tests.eviction.evicting import GONE, OVERLOAD, FakeApi, Response, pdb_rejection, pod, status

DENIED = status(403, "cannot list pods")


def listing(**fields):
    return Response(200, json.dumps({"kind": "PodList", "items": [fields]}).encode())


def lookups(api):
    return sum(path.endswith("/pods") for _, path, _ in api.calls)


class Node:
    """Calls `evict_node` for the node `n0` of a simulated cluster."""

    def __init__(self, server, api):
        self.server, self.api = server, api
        self.throttle = EvictionThrottle(clock=asyncio.get_running_loop().time)

    def pods(self):
        return [one for one in self.server.objects(PODS) if one["spec"]["nodeName"] == "n0"]

    async def call(self, pods=None, **options):
        return await evict_node(
            self.api, "n0", self.pods() if pods is None else pods, throttle=self.throttle, **options
        )

    async def until_done(self, pods=None):
        results = [await self.call(pods)]
        while results[-1].requeue != Requeue.DONE:
            assert self.server.elapsed < 3600, "the loop does not end"
            await asyncio.sleep(results[-1].requeue.delay)
            results.append(await self.call(pods))
        return results

    async def every_second(self, seconds):
        for _ in range(seconds):
            result = await self.call()
            await asyncio.sleep(1)
        return result


@pytest.fixture
async def server():
    async with Simulation() as server:
        server.nodes(1)
        yield server


@pytest.fixture
async def node(server, api):
    return Node(server, api)


# ---------------------------------------------------------------- which pods are evicted


async def test_daemon_set_pods_and_static_pods_stay(server, node):
    """When it is given all pods of a node, it should evict only those that a drain would evict."""
    web, *staying = (server.pod("n0", owner.lower(), owner=owner) for owner in ("ReplicaSet", "DaemonSet", "Node"))
    await node.until_done()
    assert ([name for _, name in server.asked], sorted(server.on("n0"))) == ([web], staying)


@pytest.mark.parametrize("risk", [{"owner": ""}, {"volumes": [{"name": "cache", "emptyDir": {}}]}], ids=str)
async def test_loss_needs_consent(server, node, risk):
    """When a pod is unmanaged or has an emptyDir volume, it should evict nothing unless the caller has chosen that pod."""
    server.pod("n0", "web")
    server.pod("n0", "cache", **risk)
    with pytest.raises(ValueError, match=r"default/cache-1; .* pods_to_evict\(pods, "):
        await node.call()
    assert server.asked == []
    await node.call(pods_to_evict(node.pods(), force=True, delete_emptydir_data=True))
    assert len(server.evicted) == 2
    await node.until_done()  # The pods are terminating, so they need no consent.


async def test_pods_of_several_nodes_are_refused(server, node):
    """When it is given the pods of several nodes, it should evict nothing unless the caller has chosen those pods."""
    server.pod("n0")
    server.pod("n1")
    with pytest.raises(ValueError, match="on 2 nodes, such as n0 and n1"):
        await node.call(server.objects(PODS))
    assert server.asked == []
    await node.call(pods_to_evict(server.objects(PODS)))
    assert len(server.evicted) == 2


async def test_exhausted_generator_is_refused(throttle):
    """When a generator of pods is given a second time, it should raise instead of reporting an empty node."""
    api, pods = FakeApi({"a": pdb_rejection()}), (pod(name) for name in "a")
    assert (await evict_node(api, "n1", pods, throttle=throttle)).blocked
    with pytest.raises(ValueError, match="exhausted generator"):
        await evict_node(api, "n1", pods, throttle=throttle)


class ReadOnce:
    """An iterable that is not an iterator itself, but can be read only once, like the result of lightkube's `list`."""

    def __init__(self, items):
        self.items = iter(items)

    def __iter__(self):
        yield from self.items


@pytest.mark.parametrize("iterator", [iter, partial(filter, None), partial(map, dict), chain, ReadOnce])
async def test_iterator_that_may_be_exhausted_is_refused(server, node, iterator):
    """When an iterator cannot show whether it was read before, it should raise instead of reporting an empty node."""
    server.pod("n0")
    pods = iterator(node.pods())
    assert list(pods)
    with pytest.raises(TypeError, match=r"pass list\(pods\)"):
        await node.call(pods)


@pytest.mark.parametrize("read", [next, list])
async def test_only_an_unread_generator_is_accepted(server, node, read):
    """When a generator has been read in part or in full, it should raise. A new one should be accepted, even if empty."""
    server.pod("n0")
    pods = (one for one in node.pods())
    assert read(pods)
    with pytest.raises(ValueError, match=r"pass list\(pods\)"):
        await node.call(pods)
    assert (await node.call(one for one in ())).requeue == Requeue.DONE


@pytest.mark.parametrize("read", [next, list])
async def test_pods_to_evict_refuses_a_used_generator(server, node, read):
    """When `pods_to_evict` gets a generator that has been read, it should raise, but accept a new one or a `filter`."""
    server.pod("n0")
    pods = (one for one in node.pods())
    assert read(pods)
    with pytest.raises(ValueError, match=r"pass list\(pods\)"):
        pods_to_evict(pods)
    valid = [(one for one in node.pods()), filter(None, node.pods()), (one for one in ())]
    assert [len(pods_to_evict(pods)) for pods in valid] == [1, 1, 0]


async def test_evicted_pod_needs_no_consent(server, node):
    """When a webhook accepts an eviction, orphans the pod and deletes it later, it should wait for the pod."""
    server.pod("n0", webhook="takes over")
    await node.until_done()
    assert (server.on("n0"), len(server.asked)) == ([], 1)


@pytest.mark.parametrize(("own", "argument", "sent"), [(0, None, 1), (0, 0, 0), (5, None, None)])
async def test_only_the_caller_can_force_delete(server, node, own, argument, sent):
    """When a pod's own grace period is 0, it should send 1 unless the caller asks for 0."""
    name = server.pod("n0", terminationGracePeriodSeconds=own)
    await node.call(pods_to_evict(node.pods()), grace_period=argument)
    assert server.graces == {name: sent}


# ---------------------------------------------------------------- waiting for the pods


async def test_forbidden_lookup_is_logged_once(throttle, clock, caplog):
    """When it may not list pods, it should name that permission once."""
    api = FakeApi(lookup=DENIED)
    for _ in range(4):
        await evict_node(api, "n1", [pod("a")], throttle=throttle)
        clock.advance(30)
    (message,) = caplog.messages
    assert (lookups(api), "permission to list pods" in message) == (3, True)


@pytest.mark.long
async def test_stuck_pod_shows_in_the_gauges(server, node):
    """When a pod does not stop, it should count the node as blocked from five minutes on, until the pod is gone."""
    registry = CollectorRegistry()
    EvictionMetrics(registry, throttle=node.throttle)

    async def gauges_after(seconds):
        await node.every_second(seconds)
        return [registry.get_sample_value(f"eviction_{name}") for name in ("blocked_keys", "oldest_block_seconds")]

    names = [server.pod("n0", stops_after=None) for _ in range(2)]
    assert await gauges_after(290) == [0, 0]
    assert await gauges_after(20) == [1, pytest.approx(310, abs=1)]
    for name in names:
        server.remove(name)
    assert await gauges_after(61) == [0, 0]


@pytest.mark.parametrize("is_fixed", [True, False], ids=["fixed list", "fresh list"])
async def test_done_only_once_the_pods_are_gone(server, node, is_fixed):
    """When pods need 100 s to stop, it should back off from 1 s to 30 s with an empty message, and evict each once."""
    for _ in range(3):
        server.pod("n0", stops_after=100)
    results = await node.until_done(node.pods() if is_fixed else None)
    assert [result.requeue.delay for result in results] == pytest.approx([1, 1, 2, 4, 8, 16, 30, 30, 30, None], abs=0.1)
    assert ({result.message for result in results}, server.on("n0"), len(server.asked)) == ({""}, [], 3)
    assert sum(request.verb == "list" for request in server.requests) == (11 if is_fixed else 1)


async def test_frequent_calls_cause_no_more_lookups(server, node):
    """When it is called every second for a pod that another client has deleted, it should look it up only after each delay."""
    server.delete(PODS, server.pod("n0", stops_after=None))
    await node.every_second(60)
    assert sum(request.verb == "list" for request in server.requests) == 6


@pytest.mark.long
async def test_stuck_pod_is_named_after_five_minutes(server, node, caplog):
    """When a pod does not stop, it should name the pod after five minutes, log that once, and keep requeueing."""
    server.pod("n0", stops_after=None)
    assert (await node.every_second(299)).message == ""
    result = await node.every_second(60)
    assert caplog.messages == [result.message] == ["n0: 1 pod not seen to stop within five minutes: default/web-0"]
    assert (result.requeue.delay <= 30, len(server.asked)) == (True, 1)


@pytest.mark.parametrize(
    ("lookup", "outcome", "delay"),
    [
        pytest.param(listing(metadata={"uid": "successor"}), Outcome.GONE, None, id="replaced"),
        pytest.param(listing(metadata={"uid": "uid-of-a"}, status={"phase": "Failed"}), Outcome.TERMINATING, None, id="finished"),
        pytest.param(listing(metadata={"uid": "uid-of-a"}), Outcome.TERMINATING, 1, id="running"),
        pytest.param(DENIED, Outcome.TERMINATING, 1, id="forbidden"),
        pytest.param(GONE, Outcome.TERMINATING, 1, id="404"),
        pytest.param(Response(200, b'{"items": []}'), Outcome.TERMINATING, 1, id="no PodList"),
        pytest.param(Response(200, b"<html>"), Outcome.TERMINATING, 1, id="web page"),
    ],
)  # fmt: skip
async def test_only_a_pod_list_proves_that_a_pod_has_stopped(throttle, clock, lookup, outcome, delay):
    """When it looks up an evicted pod, it should be done only if a `PodList` shows the pod gone or finished."""
    api = FakeApi(lookup=lookup)
    await evict_node(api, "n1", [pod("a")], throttle=throttle)
    clock.advance(1)
    result = await evict_node(api, "n1", [pod("a")], throttle=throttle)
    assert (result.results[0].outcome, result.requeue.delay, api.count("a")) == (outcome, delay, 1)


async def test_finished_pod_is_not_waited_for(throttle):
    """When it evicts a pod that has finished, it should be done at once."""
    assert (await evict_node(FakeApi(), "n1", [pod("a", phase="Failed")], throttle=throttle)).requeue == Requeue.DONE


async def test_no_lookup_while_blocked_or_overloaded(throttle, clock):
    """When a node is blocked, or the API server has asked for a pause, it should not look up the leaving pods."""
    api = FakeApi({"blocked": pdb_rejection(), "other": OVERLOAD})
    await evict_node(api, "n2", [pod("b", terminating=True)], throttle=throttle)
    for _ in range(2):
        assert (await evict_node(api, "n1", [pod("a"), pod("blocked")], throttle=throttle)).requeue.delay == 30
        clock.advance(30)
        await evict_node(api, "n3", [pod("other")], throttle=throttle)
        assert (await evict_node(api, "n2", [pod("b", terminating=True)], throttle=throttle)).requeue.delay == 30
        clock.advance(1)
    assert (lookups(api), api.count("a")) == (0, 1)


async def test_empty_node_is_done_before_its_deadline(node):
    """When it is given no pods before the deadline, it should be done, and `clamp` should still requeue for the deadline."""
    deadline = Deadline.since(now(), 600, now=now(), clock=asyncio.get_running_loop().time)
    requeue = (await node.call([], deadline=deadline)).requeue
    assert (requeue, deadline.clamp(requeue).delay) == (Requeue.DONE, pytest.approx(600))


async def test_replacement_that_stays_is_done_only_after_the_deadline(server, node):
    """When a loop sleeps until its list is empty or time is up, and a replacement stays, it should always give a delay."""
    server.pod("n0", comes_back=True, tolerations=TOLERATES)
    deadline = Deadline.since(now(), 100, now=now(), clock=asyncio.get_running_loop().time)
    while pods_to_evict(node.pods()) and not deadline.expired:
        result = await node.call(deadline=deadline)
        await asyncio.sleep(result.requeue.delay)
    assert (len(server.evicted), (await node.call(deadline=deadline)).requeue) == (1, Requeue.DONE)


async def test_own_grace_period_of_zero_forces_nothing(server, node):
    """When a terminating pod's own grace period is 0, it should send no eviction."""
    server.delete(PODS, server.pod("n0", terminationGracePeriodSeconds=0, stops_after=5))
    await node.until_done()
    assert server.asked == []


async def test_deadline_is_noticed_while_a_pod_terminates(server, node):
    """When a pod outlasts the deadline, it should requeue for the deadline, say that time is up, and then back off."""
    server.pod("n0", stops_after=None)
    deadline = Deadline.since(now(), 10, now=now(), clock=asyncio.get_running_loop().time)
    while not deadline.expired:
        result = await node.call(deadline=deadline)
        await asyncio.sleep(result.requeue.delay)
    assert server.elapsed == pytest.approx(10, abs=0.2)
    await asyncio.sleep(600)
    result = await node.call(deadline=deadline)
    assert (result.requeue.delay, result.message) == (30, "n0: time is up; 1 pod remaining: default/web-0")
    empty = await node.call([], deadline=deadline)
    assert (empty.requeue, empty.message) == (Requeue.DONE, "")


# ---------------------------------------------------------------- no second eviction


@pytest.mark.parametrize("answers", [{}, {"a": GONE}], ids=["evicted", "found gone"])
async def test_pod_from_a_lagging_cache_is_not_evicted_again(throttle, clock, answers):
    """When a removed pod is given for an hour, it should get one eviction, even if the throttle forgets the node."""
    api = FakeApi(answers)
    for _ in range(60):
        result = await evict_node(api, "n1", [pod("a")], throttle=throttle)
        throttle.forget("n1")
        clock.advance(60)
    assert (api.count("a"), result.results[0].outcome, result.requeue) == (1, Outcome.GONE, Requeue.DONE)


async def test_old_eviction_is_repeated_only_after_a_lookup(throttle, clock):
    """When an evicted pod is given again ten minutes later, it should get no eviction if a lookup finds it gone."""
    api = FakeApi()
    await evict_node(api, "n1", [pod("a")], throttle=throttle)
    clock.advance(600)
    result = await evict_node(api, "n1", [pod("a")], throttle=throttle)
    assert (api.count("a"), result.results[0].outcome, result.requeue) == (1, Outcome.GONE, Requeue.DONE)


async def test_swallowed_eviction_is_repeated_after_five_minutes(server, node):
    """When a webhook accepts an eviction and does nothing, it should evict the pod again after five minutes."""
    server.pod("n0", webhook="swallows")
    await node.until_done()
    (first, _), (second, _) = server.asked
    assert 300 <= second - first <= 331


async def test_unused_records_are_dropped(throttle, clock):
    """When no call has needed a pod's record for five minutes, it should drop the record during another node's call."""
    api = FakeApi({"a": GONE})
    for node, pods, seconds in [("n1", [pod("a")], 301), ("n2", [], 0), ("n1", [pod("a")], 0)]:
        await evict_node(api, node, pods, throttle=throttle)
        clock.advance(seconds)
    assert api.count("a") == 2


# ---------------------------------------------------------------- replacements


@pytest.mark.long
@pytest.mark.parametrize("owner", ["ReplicaSet", "StatefulSet"])
@pytest.mark.parametrize("replicas", [1, 2])
async def test_replacement_that_tolerates_the_cordon_stays(server, node, caplog, owner, replicas):
    """When a workload tolerates the cordon, it should evict each original pod once, and name the replacements."""
    for _ in range(replicas):
        server.pod("n0", owner=owner, comes_back=True, tolerations=TOLERATES)
    server.budget("web", 1)
    result = await node.every_second(400)
    assert (len(server.evicted), len(server.on("n0")), result.requeue) == (replicas, replicas, Requeue.DONE)
    assert "left running" in result.message
    assert all(name in result.message for name in server.on("n0"))
    assert sum("left running" in message for message in caplog.messages) == 1


async def test_other_replacement_waits_for_30_seconds(server, node):
    """When pods keep returning to a node that is not cordoned, it should evict one every 30 s, and say why."""
    server.pod("n0", comes_back=True)
    result = await node.every_second(70)
    assert [at for at, _, _ in server.evicted] == pytest.approx([0, 30, 60], abs=0.5)
    assert result.message == "n0: 1 pod recreated on the node, which may not be cordoned: default/web-3"
    assert result.requeue.delay == pytest.approx(21, abs=0.5)


async def test_only_a_new_pod_of_the_same_controller_is_a_replacement(server, node):
    """When a pod is older than the eviction, has another controller, or is given as a handmade `PodRef`, it should be
    evicted although it tolerates the cordon.
    """
    first, _older = (server.pod("n0", tolerations=TOLERATES) for _ in range(2))
    await asyncio.sleep(2)
    await node.call([server.get(PODS, first)])
    server.pod("n0", "other", tolerations=TOLERATES)
    pods = node.pods()
    new = server.get(PODS, server.pod("n0", tolerations=TOLERATES))["metadata"]
    await node.call([*pods, PodRef(name=new["name"], namespace="default", uid=new["uid"])])
    assert len(server.evicted) == 4


async def test_one_replacement_stays_for_each_eviction(server, node):
    """When a workload that tolerates the cordon grows during the drain, it should let only one new pod stay."""
    server.pod("n0", tolerations=TOLERATES, stops_after=20)
    await node.call()
    for _ in range(2):
        server.pod("n0", tolerations=TOLERATES)
    await node.until_done()
    assert server.on("n0") == ["web-1"]


@pytest.mark.parametrize("comes_back", [False, True])
async def test_later_drain_knows_no_replacements(server, node, comes_back):
    """When a node is drained again after more than five minutes without a call, it should evict each of its pods."""
    server.pod("n0", tolerations=TOLERATES, comes_back=comes_back)
    await node.until_done()
    await asyncio.sleep(301)
    server.pod("n0", tolerations=TOLERATES)
    present = set(server.on("n0"))
    await node.until_done()
    assert present.isdisjoint(server.on("n0"))


@pytest.mark.parametrize("tolerations", [[], TOLERATES], ids=["ordinary", "tolerating"])
@pytest.mark.parametrize("has_own_key", [False, True])
async def test_second_drain_needs_its_own_key(server, node, caplog, tolerations, has_own_key):
    """When a node is drained again just after its uncordon, it should evict the new pod at once if the drain has a key
    of its own, and otherwise name that remedy in its warning.
    """
    for _ in range(2):
        server.pod("n0", tolerations=tolerations)
        key = ("n0", now()) if has_own_key else "n0"
        result = await evict_node(node.api, key, node.pods(), throttle=node.throttle)
        await asyncio.sleep(10)
    if has_own_key:
        assert (server.on("n0"), result.message, caplog.messages) == ([], "", [])
    else:
        (warning,) = caplog.messages
        assert server.on("n0") == ["web-1"]
        assert warning.startswith(f"{result.message}; if this is the node's second drain within five minutes")
        assert warning.endswith("a different key for each drain, such as (name, started_at)")


async def test_replacement_stays_while_the_node_has_a_long_delay(server, node):
    """When another pod blocks the node for more than five minutes at a time, it should still let a replacement stay."""
    node.throttle = EvictionThrottle(400, clock=asyncio.get_running_loop().time)
    server.pod("n0", tolerations=TOLERATES, comes_back=True)
    server.pod("n0", "db")
    server.budget("db", 0)
    for _ in range(3):
        await asyncio.sleep((await node.call()).requeue.delay)
    assert len(server.evicted) == 1
