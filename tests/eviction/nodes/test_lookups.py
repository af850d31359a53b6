"""When `evict_node` looks up its leaving pods, when it is done before a deadline, and when it forces a pod."""

import asyncio
import json
import math
import tracemalloc
import weakref
from collections import Counter
from datetime import UTC, datetime

import pytest
from attrs import Factory, define, evolve

from eviction import BudgetIndex, Deadline, EvictionThrottle, Outcome, PassResults, PodRef, Requeue, evict, evict_node
from eviction._nodes.departures import Departure
from eviction._nodes.lookup_queue import LookupQueue
from eviction._nodes.memory import Memory
from eviction._throttle.throttle import parts_of
from informer.testing.eviction import budget
from tests.eviction.evicting import EVICTED, OVERLOAD, FakeApi, Response, pod, status

START = datetime(2026, 1, 1, tzinfo=UTC)


@define(eq=False)
class Cluster:
    """An API client with its server, and a throttle. A pod's name begins with that of its node.

    Attributes:
        failures: The responses to the next lookups, in place of a list. None stands for the list.
        lookups: The time and the pod of each lookup.
        evictions: The time, the pod and the grace period of each eviction.
    """

    stops_after: float = 30
    lookup_seconds: float = 0
    failures: list[Response | None] = Factory(list)
    lookups: list[tuple[float, str]] = Factory(list)
    evictions: list[tuple[float, str, int | None]] = Factory(list)
    held_by_finalizer: bool = False
    pass_count: int = 0
    _began: float = Factory(lambda: asyncio.get_running_loop().time())
    throttle: EvictionThrottle = Factory(lambda self: EvictionThrottle(clock=self.now), takes_self=True)
    _gone_at: dict[str, float] = Factory(dict)

    def now(self) -> float:
        return asyncio.get_running_loop().time() - self._began

    def add(self, name: str, *, gone_at: float = math.inf) -> None:
        """Add a pod, which is terminating if it has an end."""
        self._gone_at[name] = gone_at

    def pods(self, node: str = "") -> list[PodRef]:
        return [
            pod(name, terminating=gone_at < math.inf, labels={"app": "web"})
            for name, gone_at in self._gone_at.items()
            if gone_at > self.now() and node in ("", name.partition("-")[0])
        ]

    def deadline(self, seconds: float) -> Deadline:
        return Deadline.since(START, seconds, now=START, clock=self.now)

    async def call_api(self, path, method, /, **options) -> Response:
        if method == "POST":
            name, grace = path.split("/")[6], options["body"]["deleteOptions"].get("gracePeriodSeconds")
            self.evictions.append((self.now(), name, grace))
            seconds = 0 if grace == 0 and not self.held_by_finalizer else self.stops_after
            self._gone_at[name] = min(self._gone_at[name], self.now() + seconds)
            return EVICTED
        if not path.endswith("/pods"):
            return Response(200, b"{}")
        name = dict(options["query_params"])["fieldSelector"].partition("=")[2]
        self.lookups.append((self.now(), name))
        await asyncio.sleep(self.lookup_seconds)
        if self.failures and (failure := self.failures.pop(0)) is not None:
            return failure
        items = [{"metadata": {"uid": one.uid}} for one in self.pods() if one.name == name]
        return Response(200, json.dumps({"kind": "PodList", "items": items}).encode())

    async def call(self, pods: list[PodRef] | None = None, node: str = "n0", **options):
        return await evict_node(
            self, node, self.pods(node) if pods is None else pods, throttle=self.throttle, **options
        )

    async def until_done(self, pods: list[PodRef] | None = None, **options) -> None:
        """Call after each requeue, with this fixed list, or else with a fresh one."""
        while (delay := (await self.call(pods, **options)).requeue.delay) is not None:
            assert self.now() < 7200, "the loop does not end"
            await asyncio.sleep(delay)

    async def stalled_list(self, **options) -> list[PodRef]:
        """Evict a pod, and return a list that shows it as terminating."""
        self.add("n0-a")
        await self.call(**options)
        return self.pods()

    async def passes(self, lists: dict[str, list[PodRef]], seconds: float) -> float:
        """Make passes with these fixed lists until all are done or time is up. Return the duration of the longest."""
        longest, end = 0.0, self.now() + seconds
        while self.now() < end:
            results, began = PassResults(floor=1.0, clock=self.now), self.now()
            self.pass_count += 1
            for node, pods in lists.items():
                results.add(node, (await self.call(pods, node)).requeue)
            longest = max(longest, self.now() - began)
            if results.requeue == Requeue.DONE:
                break
            await asyncio.sleep(results.requeue.delay)
        return longest

    def terminating_nodes(self, count: int, *, gone_at: float = 1e6) -> dict[str, list[PodRef]]:
        for number in range(count):
            self.add(f"n{number}-a", gone_at=gone_at)
        return {f"n{number}": self.pods(f"n{number}") for number in range(count)}

    @property
    def lookup_times(self) -> list[float]:
        return [round(at, 1) for at, _ in self.lookups]


@pytest.fixture
async def cluster() -> Cluster:
    return Cluster()


# ---------------------------------------------------------------- trusting the caller's list


async def test_fresh_list_needs_no_lookup(cluster):
    """When the list is fresh and the pods stop after 30 s, it should send one request for each pod."""
    cluster.add("n0-a")
    cluster.add("n0-b")
    await cluster.until_done()
    assert (len(cluster.evictions), cluster.lookups, cluster.now()) == (2, [], pytest.approx(32))


async def test_trusted_list_is_checked_ever_less_often(cluster):
    """When a pod terminates for long, it should look it up after one, two and four minutes, and then every five."""
    cluster.stops_after = 1000
    cluster.add("n0-a")
    await cluster.until_done()
    assert cluster.lookup_times == [62, 122, 242, 542, 842]


async def test_fixed_list_with_a_terminating_pod_is_not_trusted(cluster):
    """When a fixed list has a pod that was terminating from the start, it should notice its end within seconds."""
    cluster.add("n0-a", gone_at=3)
    await cluster.until_done(cluster.pods())
    assert cluster.now() == pytest.approx(4)


async def test_stalled_cache_still_ends(cluster):
    """When the list stops changing after it has shown the eviction, it should be done after a minute."""
    await cluster.until_done(await cluster.stalled_list())
    assert (cluster.lookup_times, cluster.now()) == ([62], pytest.approx(62))


async def test_pod_that_is_gone_is_not_reported_at_the_deadline(cluster):
    """When the cache stalls and the deadline is 20 s, it should look the pod up once, in the last call before it."""
    cluster.stops_after, deadline = 5, cluster.deadline(20)
    pods = await cluster.stalled_list(deadline=deadline)
    await cluster.until_done(pods, deadline=deadline)
    assert (cluster.lookup_times, cluster.now()) == ([16], pytest.approx(20))
    assert (await cluster.call(pods, deadline=deadline)).message == ""


# ---------------------------------------------------------------- failed and slow lookups


@pytest.mark.long
@pytest.mark.parametrize(
    "response",
    [evolve(OVERLOAD, headers={"Retry-After": "20"}), status(429, Retry_After="20"), status(504, Retry_After="20")],
    ids=["plain 429", "429 with a Status", "504"],
)
async def test_retry_after_of_a_lookup_pauses_the_throttle(cluster, response):
    """When a lookup gets a Retry-After, it should start no request until that is over, and then evict first."""
    lists = cluster.terminating_nodes(100)
    cluster.failures.append(response)
    await cluster.passes(lists, 1.5)
    cluster.add("new-a")
    await cluster.passes(lists | {"new": cluster.pods("new")}, 60)
    assert [at for at, _, _ in cluster.evictions] == [pytest.approx(21)]
    assert cluster.lookup_times[0] == 1
    assert cluster.lookup_times[1] >= 22


@pytest.mark.long
async def test_hanging_lookups_hold_up_a_pass_only_once(cluster):
    """When every lookup hangs, it should take 5 s for a pass over 100 nodes, and give later nodes a turn."""
    cluster.lookup_seconds = 3600
    assert await cluster.passes(cluster.terminating_nodes(100), 600) == pytest.approx(5)
    assert len({name for _, name in cluster.lookups}) >= 10


@pytest.mark.parametrize("response", [status(500), status(503), Response(200, b"<html>")], ids=["500", "503", "page"])
async def test_failed_lookups_do_not_pause_evictions(cluster, response):
    """When lookups fail without asking for a pause, it should send one a second, and evict a later node's pod at once."""
    lists = cluster.terminating_nodes(10)
    cluster.failures = [response] * 100
    await cluster.passes(lists, 2.5)
    cluster.add("new-a")
    await cluster.passes(lists | {"new": cluster.pods("new")}, 0.5)
    assert (cluster.lookup_times, cluster.evictions) == ([1, 2, 3], [(pytest.approx(3), "new-a", None)])


@pytest.mark.long
@pytest.mark.parametrize("count", [20, 100])
async def test_failing_lookups_do_not_hurry_the_caller(cluster, count):
    """When every lookup gets a 500 for 20 minutes, it should ask for a pass only every ten seconds."""
    cluster.failures = [status(500)] * 10_000
    await cluster.passes(cluster.terminating_nodes(count), 1200)
    assert cluster.pass_count <= 125


async def test_nodes_finish_together_when_lookups_recover(cluster):
    """When lookups work again after failing on many nodes, it should finish the nodes that got no turn within 10 s."""
    cluster.failures = [status(500)] * 5
    await cluster.passes(cluster.terminating_nodes(20, gone_at=0.5), 1200)
    last_failure, *answers = cluster.lookup_times[4:]
    assert answers[14] <= last_failure + 10
    assert len(answers) == 20


async def test_failed_lookups_do_not_cost_the_last_check_before_a_deadline(cluster):
    """When other nodes' lookups have failed, it should still look up a pod in the last seconds before its deadline."""
    cluster.failures = [status(500)] * 3
    await cluster.passes(cluster.terminating_nodes(3), 3.5)
    cluster.stops_after, deadline = 5, cluster.deadline(20)
    cluster.add("new-a")
    await cluster.call(node="new", deadline=deadline)
    pods = cluster.pods("new")
    for seconds in (9, 6):  # The second call comes before the pod's check is due.
        await asyncio.sleep(seconds)
        result = await cluster.call(pods, "new", deadline=deadline)
    assert result.requeue.delay == pytest.approx(3)


async def test_lookups_that_always_get_a_429_starve_no_node(cluster):
    """When every lookup of the first nodes gets a 429, it should still evict the last node's pod within seconds."""
    lists = cluster.terminating_nodes(20)
    cluster.failures = [OVERLOAD] * 100
    await cluster.passes(lists, 0.5)
    cluster.add("new-a")
    await cluster.passes(lists | {"new": cluster.pods("new")}, 10)
    assert [at for at, _, _ in cluster.evictions] == [pytest.approx(2)]


async def test_slow_lookups_of_stuck_pods_leave_turns_for_other_nodes(cluster):
    """When lookups take 2 s and the first nodes' pods never stop, it should still notice that the last node is empty."""
    cluster.lookup_seconds = 2
    lists = cluster.terminating_nodes(5)
    cluster.add("last-a", gone_at=1)
    lists["last"] = cluster.pods("last")
    assert await cluster.passes(lists, 120) == pytest.approx(2)
    assert (await cluster.call(lists["last"], "last")).requeue == Requeue.DONE


@pytest.mark.long
@pytest.mark.parametrize(
    ("lookup_seconds", "failures"),
    [(4, []), (5, []), (0, [None, OVERLOAD] * 1000)],
    ids=["slow", "timing out", "every second one rejected"],
)
async def test_every_stuck_node_keeps_getting_lookups(cluster, lookup_seconds, failures):
    """When more pods are stuck than their backoff leaves turns for, it should look each of them up again and again."""
    cluster.lookup_seconds, cluster.failures = lookup_seconds, list(failures)
    lists = cluster.terminating_nodes(40)
    await cluster.passes(lists, 1500)
    counts = Counter(name for _, name in cluster.lookups)
    assert min(counts[pods[0].name] for pods in lists.values()) >= 2


@pytest.mark.long
async def test_slow_lookups_of_stuck_pods_do_not_prevent_a_forced_eviction(cluster):
    """When the lookups of 40 stuck nodes take every turn, it should force the last node's pod after one round."""
    cluster.lookup_seconds = 4
    lists = cluster.terminating_nodes(40)
    await cluster.passes(lists, 400)
    cluster.add("last-a", gone_at=1e6)
    end = cluster.now() + 42 * 8
    while cluster.now() < end:
        for node, pods in lists.items():
            await cluster.call(pods, node)
        await cluster.call(node="last", grace_period=0)
        await asyncio.sleep(4)
    assert cluster.pods("last") == []


async def test_pod_that_has_left_the_list_delays_one_lookup_by_a_second(cluster):
    """When the pods that wait for a lookup are no longer given, it should wait for them only once, for a second."""
    cluster.failures.append(status(500))
    lists = cluster.terminating_nodes(10)
    await cluster.passes(lists, 1.5)
    await cluster.passes({"n0": lists["n0"]}, 20)
    assert cluster.lookup_times == [1, 4, 8, 16]


async def test_turns_end_when_lookups_have_recovered(cluster):
    """When one lookup has failed and the nodes are called on timers, it should soon force each new pod at once again."""
    cluster.failures.append(status(500))
    await cluster.passes(cluster.terminating_nodes(2), 1.5)  # The second pod is turned away.
    waiting, delayed = [], []
    for number in range(20):
        await asyncio.sleep(10)
        cluster.add(f"new{number}-a", gone_at=1e6)
        for node in [f"new{number}", *waiting]:
            await cluster.call(node=node, grace_period=0)
        waiting = [node for node in [f"new{number}", *waiting] if cluster.pods(node)]
        delayed += waiting
    assert delayed == ["new0", "new1"]


async def test_backoff_of_a_pod_ends_at_five_minutes(cluster):
    """When a pod's lookups keep failing, it should double the time between them up to five minutes."""
    cluster.failures = [status(500)] * 100
    await cluster.passes(cluster.terminating_nodes(1), 1500)
    assert cluster.lookup_times == [1, 3, 7, 15, 31, 63, 127, 255, 511, 811, 1111, 1411]


async def test_one_429_costs_seconds(cluster):
    """When one lookup gets a 429, it should finish a short drain only a few seconds later."""
    cluster.failures.append(OVERLOAD)
    await cluster.passes(cluster.terminating_nodes(3, gone_at=1.5), 600)
    assert cluster.now() == pytest.approx(5)


@pytest.mark.parametrize(("between", "pauses"), [(None, [1, 1, 1]), (status(500), [1, 2, 4])], ids=["200", "500"])
async def test_answered_lookup_resets_the_pause_of_lookups(cluster, between, pauses):
    """When lookups get a 429 without Retry-After, it should double the pause only if none is answered in between."""
    cluster.add("n0-a", gone_at=1e6)
    await cluster.call()
    seen = []
    for _ in pauses:
        for response in (between, evolve(OVERLOAD, headers={})):
            cluster.failures = [response]
            await asyncio.sleep(300)
            await cluster.call()
        seen.append(cluster.throttle.peek("other").retry_in)
    assert seen == pytest.approx(pauses)


async def test_answered_lookup_resets_the_pause_after_concurrent_429s(cluster):
    """When two concurrent lookups get a 429 and later ones are answered, it should begin the next pause at a second."""
    cluster.lookup_seconds, seen = 0.1, []
    lists = cluster.terminating_nodes(2)
    for _ in range(3):
        for response in (None, evolve(OVERLOAD, headers={})):
            await asyncio.sleep(60)
            cluster.failures = [response] * 2
            await asyncio.gather(*(cluster.call(pods, node) for node, pods in lists.items()))
        seen.append(cluster.throttle.peek("other").retry_in)
    assert seen == pytest.approx([1, 1, 1])


async def test_answered_lookup_keeps_the_backoff_of_evictions(cluster):
    """When only evictions keep getting a 429 without Retry-After, it should go on doubling their pause."""
    api, seen = FakeApi({"a": evolve(OVERLOAD, headers={})}), []
    cluster.add("n0-a", gone_at=1e6)
    await cluster.call()
    cluster.failures = [evolve(OVERLOAD, headers={})]
    for _ in range(3):
        await asyncio.sleep(60)
        await cluster.call()
        await asyncio.sleep(60)
        seen.append((await evict_node(api, "other", [pod("a")], throttle=cluster.throttle)).requeue.delay)
    assert seen == pytest.approx([2, 4, 8])


async def test_lookup_that_a_deadline_cuts_short_delays_no_other(cluster):
    """When a node's deadline ends its lookup, it should look up the next node's pod at once."""
    lists = cluster.terminating_nodes(2, gone_at=0.5)
    await cluster.passes(lists, 0.5)
    cluster.lookup_seconds = 0.5
    await cluster.call(lists["n0"], deadline=cluster.deadline(0.2))
    assert (await cluster.call(lists["n1"], "n1")).requeue == Requeue.DONE


async def test_forbidden_lookup_delays_no_other(cluster):
    """When it may not list the pods of one namespace, it should look up the next node's pod at once."""
    cluster.failures.append(status(403, "cannot list pods"))
    await cluster.passes(cluster.terminating_nodes(2, gone_at=0.5), 1.5)
    assert cluster.lookup_times == [1, 1]


# ---------------------------------------------------------------- DONE with a deadline


async def test_finalizer_with_a_deadline_ends_with_the_last_pod(cluster):
    """When the list is empty long before the deadline, it should be done."""
    cluster.add("n0-a")
    await cluster.until_done(deadline=cluster.deadline(600))
    assert cluster.now() == pytest.approx(32)


@pytest.mark.parametrize("phase", ["Running", "Succeeded"])
async def test_list_with_stopped_pods_is_polled_without_a_request(cluster, phase):
    """When the list still shows a pod that has stopped, it should requeue after 1 s to 30 s until the deadline."""
    cluster.stops_after, deadline, delays = 0, cluster.deadline(100), []
    cluster.add("n0-a")
    while not deadline.expired:
        delays.append((await cluster.call([pod("n0-a", phase=phase)], deadline=deadline)).requeue.delay)
        await asyncio.sleep(delays[-1])
    assert delays == pytest.approx([1, 1, 2, 4, 8, 16, 30, 30, 8])
    assert cluster.lookup_times == ([1] if phase == "Running" else [])
    assert (await cluster.call([pod("n0-a", phase=phase)], deadline=deadline)).requeue == Requeue.DONE


async def test_deadline_that_expires_during_the_call_gives_a_requeue(cluster):
    """When the deadline expires while a lookup finds the last pod gone, it should still give the caller a delay."""
    readings = iter([0.0])
    lists = cluster.terminating_nodes(1, gone_at=0.5)
    await cluster.passes(lists, 0.5)
    deadline = Deadline.since(START, 10, now=START, clock=lambda: next(readings, 10.0 * len(cluster.lookups)))
    assert (await cluster.call(lists["n0"], deadline=deadline)).requeue == Requeue.NOW


# ---------------------------------------------------------------- grace_period=0


@pytest.mark.parametrize(
    ("grace", "outcome"), [(0, Outcome.EVICTED), (1, Outcome.TERMINATING), (None, Outcome.TERMINATING)]
)
async def test_evict_forces_a_terminating_pod(grace, outcome):
    """When a pod is terminating, `evict` should send a request only for a grace period of 0."""
    api = FakeApi()
    result = await evict(api, pod("a", terminating=True), grace_period=grace)
    assert (result.outcome, api.count("a")) == (outcome, int(grace == 0))


@pytest.mark.parametrize("is_fixed", [False, True], ids=["fresh list", "fixed list"])
@pytest.mark.parametrize("was_evicted", [False, True])
async def test_leaving_pod_is_forced_after_a_lookup(cluster, was_evicted, is_fixed):
    """When a pod is terminating, it should look it up, force it, and be done a second later, even with a fixed list."""
    cluster.stops_after = 3600
    cluster.add("n0-a", gone_at=math.inf if was_evicted else 3600)
    await cluster.call()
    await asyncio.sleep(20)
    await cluster.until_done(cluster.pods() if is_fixed else None, grace_period=0)
    assert cluster.evictions[was_evicted:] == [(pytest.approx(20), "n0-a", 0)]
    assert (cluster.lookup_times, cluster.now()) == ([20, 21] if is_fixed else [20], pytest.approx(21))


async def test_stale_pod_is_not_forced(cluster):
    """When a pod of a stale list is gone, it should send no eviction, which could count against its successor."""
    pods = await cluster.stalled_list()
    await asyncio.sleep(31)
    result = await cluster.call(pods, grace_period=0)
    assert (len(cluster.evictions), result.results[0].outcome, result.requeue) == (1, Outcome.GONE, Requeue.DONE)


@pytest.mark.parametrize(("failure", "forced_at"), [(status(500), 2), (OVERLOAD, 4), (status(403), 0)])
async def test_pod_is_forced_only_after_a_final_answer(cluster, failure, forced_at):
    """When the lookup fails, it should force the pod after the next one, unless it may not list pods at all."""
    cluster.add("n0-a", gone_at=3600)
    cluster.failures.append(failure)
    await cluster.until_done(grace_period=0)
    assert cluster.evictions == [(pytest.approx(forced_at), "n0-a", 0)]


@pytest.mark.parametrize("gone_at", [math.inf, 1000], ids=["running", "terminating"])
async def test_pod_with_a_finalizer_is_forced_once(cluster, gone_at):
    """When a finalizer holds a pod for a long time, it should force the pod only once."""
    cluster.held_by_finalizer, cluster.stops_after = True, 1000
    cluster.add("n0-a", gone_at=gone_at)
    await cluster.until_done(grace_period=0)
    assert len(cluster.evictions) == 1


async def test_finished_pod_that_is_terminating_is_forced(cluster):
    """When a finished pod is stuck in Terminating, it should force that pod too."""
    cluster.add("n0-a", gone_at=3600)
    result = await cluster.call([pod("n0-a", terminating=True, phase="Failed")], grace_period=0)
    assert (cluster.pods(), result.requeue) == ([], Requeue.DONE)


async def test_index_does_not_hold_back_a_forced_eviction(cluster):
    """When an evicted pod has used up its PDB, it should force the pod nevertheless, as the API server allows."""
    cluster.add("n0-a")
    pods, budgets = cluster.pods(), BudgetIndex(cluster.throttle, wake=print)
    await cluster.call(pods)
    budgets.set(budget("web", {"app": "web"}, allowed=0, healthy=2, expected=3, namespace="default"))
    assert budgets.predict_refusals(pods)
    await cluster.call(pods, budgets=budgets, grace_period=0)
    assert cluster.pods() == []


def test_head_of_a_long_queue_is_read_without_a_copy():
    """When thousands of queued pods lose their places in one call, it should not copy the queue for each of them."""
    queue, departures = LookupQueue(), [Departure("n0", since=0) for _ in range(5000)]
    for departure in departures:
        queue.join(departure)
    assert queue.must_yield(departures[-1], 10, open_since=5)
    tracemalloc.start()
    try:
        assert not queue.must_yield(departures[-1], 11, open_since=5)
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak_bytes < len(departures)


async def test_pod_leaves_the_lookup_queue_with_its_record():
    """When pods wait for a lookup and their node gets no further call, it should free their records."""
    cluster = Cluster(failures=[status(500)])
    for number in range(10):
        cluster.add(f"n0-{number}", gone_at=3600)
    await cluster.call(grace_period=0, concurrency=1)
    queued = [weakref.ref(one) for one in parts_of(cluster.throttle).attachment(Memory).lookups._queue._yielded_at]
    await asyncio.sleep(301)
    await cluster.call([], "n1")
    assert (len(queued), any(reference() for reference in queued)) == (9, False)
