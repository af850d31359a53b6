"""What a loop of the caller's own can report through its throttle: the pods that block a node, and its timeout."""

import asyncio
from datetime import UTC, datetime, timedelta

import pytest
from attrs import evolve
from prometheus_client import CollectorRegistry, generate_latest

from eviction import BudgetIndex, Deadline, EvictionMetrics, EvictionThrottle, evict, evict_node
from eviction._throttle import timeouts
from informer.testing.eviction import budget
from tests.eviction.evicting import BLOCKED, OVERLOAD, FakeApi, pdb_rejection, pod

WEB = pod("web-0", labels={"app": "web"})
SENTENCE = "n1: 1 pod not evicted: default/web-0 (disruption budget web allows no disruption)"
START = datetime(2026, 1, 1, tzinfo=UTC)


def blocked(_node):
    return [evolve(BLOCKED, pod=WEB)]


def timeouts_of(registry):
    return registry.get_sample_value("eviction_drain_timeouts_total")


async def test_refusal_of_evict_can_be_yielded_to_an_attempt(throttle, clock, caplog):
    """When `attempt_async` with `budgets=` gets the refusal of `evict`, it should name the pod and wait for its PDB."""
    woken = []
    budgets = BudgetIndex(throttle, wake=woken.append)
    budgets.set(budget("web", {"app": "web"}, allowed=0))

    async def evict_all(_node):
        yield (await evict(FakeApi({"web-0": pdb_rejection()}), WEB)).refusal

    await throttle.attempt_async("n1", evict_all, budgets=budgets)
    clock.advance(2)
    budgets.set(budget("web", {"app": "web"}, allowed=1))
    assert (caplog.messages, woken) == ([SENTENCE], ["n1"])


@pytest.mark.parametrize("cause", ["rejected", "postponed", "predicted", "cancelled"])
async def test_each_refusal_of_evict_node_knows_its_pod(cause):
    """When `evict_node` reports a pod as blocked, with or without a request, its refusal should know that pod."""
    clock = asyncio.get_running_loop().time
    throttle, pods = EvictionThrottle(clock=clock), [pod(name, labels={"app": "web"}) for name in "abc"]
    answer = {"postponed": OVERLOAD, "cancelled": lambda: asyncio.sleep(60)}.get(cause, pdb_rejection())
    options = {"concurrency": 1, "deadline": Deadline.since(START, 5, now=START, clock=clock)}
    if cause == "predicted":
        options["budgets"] = BudgetIndex(throttle, wake=lambda _node: None)
        options["budgets"].set(budget("web", {"app": "web"}, allowed=0))
    result = await evict_node(FakeApi(dict.fromkeys("abc", answer)), "n1", pods, throttle=throttle, **options)
    assert [refusal.pod for refusal in result.blocked.values()] == pods


@pytest.mark.parametrize("interval", [30, 0])
async def test_message_is_the_sentence_of_evict_node(clock, interval):
    """When a PDB blocks a node, `message` should be `NodeResult.message`, also once the retry is due."""
    own, other = EvictionThrottle(interval, clock=clock), EvictionThrottle(interval, clock=clock)
    assert own.message("n1") == ""
    own.attempt("n1", blocked)
    result = await evict_node(FakeApi({"web-0": pdb_rejection()}), "n1", [WEB], throttle=other)
    assert own.message("n1") == other.message("n1") == result.message == SENTENCE
    clock.advance(31)
    assert (own.peek("n1"), own.message("n1")) == (None, SENTENCE)


def test_message_leaves_the_servers_words_in_the_refusal(throttle):
    """When an attempt was rejected, `Denied.refusal` should still have the server's own message."""
    throttle.attempt("n1", blocked)
    assert throttle.peek("n1").refusal.message == BLOCKED.message


@pytest.mark.parametrize("interval", [30, 0])
@pytest.mark.parametrize(
    "end",
    [
        pytest.param(lambda throttle: throttle.attempt("n1", lambda _node: []), id="success"),
        pytest.param(lambda throttle: throttle.forget("n1"), id="forget"),
        pytest.param(lambda throttle: throttle.prune({"n2"}, mark=throttle.mark()), id="prune"),
    ],
)
def test_message_ends_with_the_block(clock, interval, end):
    """When a node succeeds, is forgotten or is pruned, it should have no message, and its neighbour should keep one."""
    throttle = EvictionThrottle(interval, clock=clock)
    for node in ("n1", "n2"):
        throttle.attempt(node, blocked)
    clock.advance(30)
    end(throttle)
    throttle.acquire("n1")
    assert (throttle.message("n1"), throttle.message("n2")) == ("", SENTENCE.replace("n1", "n2"))


def test_message_survives_a_prune_with_an_older_mark(throttle):
    """When a node is blocked while the nodes are being listed, `prune` should keep its message."""
    mark = throttle.mark()
    throttle.attempt("n1", blocked)
    throttle.prune(set(), mark=mark)
    assert throttle.message("n1") == SENTENCE


def test_timeout_is_reported_once(clock, caplog):
    """When each pass creates the deadline anew and forgets a late node, it should log and count one timeout."""
    registry, began = CollectorRegistry(), clock.now
    throttle = EvictionThrottle(clock=clock, registry=registry)
    throttle.attempt("n1", blocked)
    answers = []
    for number in range(6):
        now = START + timedelta(seconds=clock.now - began - 0.01 * number)
        answers.append(throttle.timed_out("n1", Deadline.since(START, 15, now=now, clock=clock)))
        if answers[-1]:
            throttle.forget("n1")
            throttle.prune(set(), mark=throttle.mark())
        clock.advance(10)
    assert answers == [False, False, True, True, True, True]
    assert (caplog.messages, timeouts_of(registry)) == ([SENTENCE, f"{SENTENCE}; time is up"], 1)


async def test_timeout_after_evict_node_names_the_pods(throttle, clock, caplog):
    """When `evict_node` has seen the deadline first, it should keep the message until no pod remains."""
    api, deadline = FakeApi({"web-0": pdb_rejection()}), Deadline.since(START, 15, now=START, clock=clock)
    for _ in range(2):
        await evict_node(api, "n1", [WEB], throttle=throttle, deadline=deadline)
        clock.advance(40)
    assert throttle.timed_out("n1", deadline)
    assert (caplog.messages, throttle.message("n1")) == ([SENTENCE, f"{SENTENCE}; time is up"], SENTENCE)
    await evict_node(api, "n1", [], throttle=throttle, deadline=deadline)
    assert throttle.message("n1") == ""


@pytest.mark.parametrize("exporter", ["registry", "metrics", "both"])
def test_each_drain_of_a_node_counts(clock, caplog, exporter):
    """When three drains of one node time out, it should count three, however the throttle's metrics are exported."""
    registry = CollectorRegistry()
    throttle = EvictionThrottle(clock=clock, registry=None if exporter == "metrics" else registry)
    if exporter != "registry":
        EvictionMetrics(registry, throttle=throttle)
    for _ in range(3):
        deadline = Deadline.since(START, 10, now=START, clock=clock)
        for _ in range(2):
            clock.advance(10)
            assert throttle.timed_out(("n1", "uid"), deadline)
    assert (caplog.messages, timeouts_of(registry)) == (["n1: time is up"] * 3, 3)


def test_drain_without_a_limit_never_times_out(throttle, caplog):
    """When the deadline has no limit, `timed_out` should be false, and when it is no deadline, it should raise."""
    assert (throttle.timed_out("n1", Deadline()), caplog.messages) == (False, [])
    with pytest.raises(TypeError, match="deadline must be a Deadline"):
        throttle.timed_out("n1", 600)


def test_timeouts_of_deleted_nodes_are_dropped(throttle, clock, caplog, monkeypatch):
    """When ever new nodes time out, it should keep a bounded number of records, and among them a node that stays."""
    monkeypatch.setattr(timeouts, "_MAX_KEYS", 3)
    deadline = Deadline.at(START, clock=clock)
    for node in ["staying", "a", "staying", "b", "staying", "c", "staying", "a"]:
        throttle.timed_out(node, deadline)
    assert [message.partition(":")[0] for message in caplog.messages] == ["staying", "a", "b", "c", "a"]


@pytest.mark.parametrize(
    "name",
    ["eviction_oldest_block_seconds", "eviction_blocked_keys", "eviction_oldest_drain_seconds", "eviction_nodes"],
)
def test_gauge_can_be_scraped_by_name(name):
    """When a scrape asks for one gauge by its name, it should get that gauge and no other."""
    registry = CollectorRegistry()
    EvictionThrottle(registry=registry)
    lines = generate_latest(registry.restricted_registry([name])).decode().splitlines()
    assert {line.split()[2] for line in lines if line.startswith("# TYPE")} == {name}


def test_delay_and_deadline_last_until_their_last_millisecond(throttle, clock):
    """When a millisecond of a delay and of a deadline remains, it should deny the node and report no timeout."""
    deadline = Deadline.since(START, 30, now=START, clock=clock)
    throttle.attempt("n1", blocked)
    clock.advance(29.999)
    assert (throttle.peek("n1") is None, throttle.timed_out("n1", deadline)) == (False, False)
    clock.advance(0.001)
    assert (throttle.peek("n1") is None, throttle.timed_out("n1", deadline)) == (True, True)
