"""What `evict_node` remembers about a blocked node between its attempts."""

import gc
import weakref
from datetime import timedelta

import pytest

from eviction import EvictionThrottle, evict_node
from eviction._throttle import history
from eviction._throttle.throttle import parts_of
from tests.eviction.evicting import EVICTED, EXPIRED, OVERLOAD, SEVERAL, FakeApi, Response, pdb_rejection, pod, status


def forbidden(name: str = "a") -> Response:
    return status(403, f'pods "{name}" is forbidden: cannot create resource "pods/eviction"')


def lasting(caplog) -> list[str]:
    return [message for message in caplog.messages if "retrying will not help" in message]


@pytest.mark.quick_cases(6)
@pytest.mark.parametrize("interval", [30, 0])
@pytest.mark.parametrize(
    ("responses", "warnings"),
    [
        pytest.param([forbidden()] * 3, 1, id="unchanged"),
        pytest.param([status(401, "Unauthorized")] * 3, 1, id="credentials"),
        pytest.param([status(401), EVICTED, status(401), pdb_rejection(), status(401)], 0, id="single 401s"),
        pytest.param([status(401), status(500), status(401)], 1, id="401s around an outage"),
        pytest.param([forbidden(), status(500), OVERLOAD, forbidden()], 1, id="an outage in between"),
        pytest.param([forbidden(), SEVERAL, status(422, "denied by a policy")], 3, id="changing"),
        pytest.param([forbidden(), EVICTED, forbidden(), pdb_rejection(), forbidden()], 3, id="recurring"),
        pytest.param([pdb_rejection(), status(500), OVERLOAD], 0, id="temporary"),
    ],
)
async def test_rejection_that_needs_a_person_is_logged_once(clock, caplog, interval, responses, warnings) -> None:
    """When a rejection needs a person, it should be logged once for each node until its cause changes."""
    throttle = EvictionThrottle(interval, clock=clock)
    for number, response in enumerate(responses):
        for node in ("n1", "n2"):
            uid = f"{node}-{responses[:number].count(EVICTED)}"  # An evicted pod is followed by a new one.
            await evict_node(FakeApi({"a": response}), node, [pod("a", uid)], throttle=throttle)
            clock.advance(300)
    assert [message[:2] for message in lasting(caplog)] == ["n1", "n2"] * warnings


async def test_warning_names_only_the_pods_that_need_a_person(throttle, clock, caplog) -> None:
    """When a PDB blocks one pod and a permission is missing for others, it should warn once about the permission."""
    api = FakeApi({"a": forbidden("a"), "b": forbidden("b"), "c": pdb_rejection()})
    for name in "ab":
        await evict_node(api, ("n1", "uid"), [pod(name), pod("c")], throttle=throttle)
        clock.advance(30)
    _of_the_pdb, record = caplog.records
    assert (record.name, record.levelname) == ("eviction.drain", "WARNING")
    assert record.getMessage() == (
        'n1: 1 pod not evicted: default/a (forbidden: pods "a" is forbidden: cannot create resource "pods/eviction");'
        " retrying will not help until the cause is fixed"
    )


def test_histories_are_bounded(monkeypatch) -> None:
    """When blocked nodes keep being deleted, it should drop the histories that were used least recently."""
    monkeypatch.setattr(history, "_MAX_NODES", 2)
    histories = history.Histories(history.BlockLog, parts_of(EvictionThrottle()).table)
    kept, dropped, _, _ = (histories.of(node) for node in "abac")
    assert histories.of("a") is kept
    assert histories.of("b") is not dropped


async def test_causes_that_show_in_turns_are_logged_once(throttle, clock, caplog) -> None:
    """When two pods need a person and their requests fail in turns, it should log each cause once."""
    for responses in [{"a": forbidden(), "b": status(500)}, {"a": status(500), "b": SEVERAL}] * 3:
        await evict_node(FakeApi(responses), "n1", [pod("a"), pod("b")], throttle=throttle)
        clock.advance(30)
    assert len(lasting(caplog)) == 2


async def test_new_drain_after_a_timeout_logs_again(throttle, clock, caplog) -> None:
    """When a node's drain has timed out, it should log the same cause again for its next drain."""
    for deadline in (None, EXPIRED, None):
        await evict_node(FakeApi({"a": forbidden()}), "n1", [pod("a")], throttle=throttle, deadline=deadline)
        clock.advance(300)
    assert len(caplog.records) == 2


@pytest.mark.parametrize("method", ["forget", "prune"])
async def test_new_drain_of_a_dropped_node_logs_again(throttle, clock, caplog, method) -> None:
    """When the throttle has dropped one of two nodes, it should log the same cause again only for that node."""
    for _ in range(2):
        for node in ("n1", "n2"):
            await evict_node(FakeApi({"a": forbidden()}), node, [pod("a")], throttle=throttle)
        if method == "forget":
            throttle.forget("n1")
        else:
            throttle.prune({"n2"}, mark=throttle.mark())
        clock.advance(300)
    assert [message[:2] for message in caplog.messages] == ["n1", "n2", "n1"]


HOUR = 3600


class Configured(EvictionThrottle):
    interval = timedelta(seconds=30)


@pytest.mark.parametrize("cls", [EvictionThrottle, Configured])
@pytest.mark.parametrize("interval", [0, 30, 5 * HOUR])
async def test_pods_of_a_deleted_node_are_freed(clock, cls, interval) -> None:
    """When a blocked node gets no more calls, it should free that node's pods during calls for other nodes."""
    throttle, pods = cls(interval, clock=clock), [pod("a")]
    await evict_node(FakeApi({"a": pdb_rejection()}), "deleted", pods, throttle=throttle)
    kept = weakref.ref(pods.pop())
    for _ in range(26):
        clock.advance(HOUR)
        await evict_node(FakeApi(), "empty", [], throttle=throttle)
    gc.collect()
    assert kept() is None


@pytest.mark.parametrize(
    ("interval_hours", "pass_hours", "every_nth_pass"), [(0, 1, 11), (0, 100, 1), (0.01, 100, 1), (50, 1, 50)]
)
async def test_rarely_tried_node_keeps_its_history(clock, caplog, interval_hours, pass_hours, every_nth_pass) -> None:
    """When a node's attempts are hours or days apart, it should remember the first 401, and so log the second."""
    throttle = EvictionThrottle(interval_hours * HOUR, clock=clock)
    api = FakeApi({"a": status(401), "b": pdb_rejection()})
    for number in range(every_nth_pass + 1):
        await evict_node(api, "busy", [pod("b")], throttle=throttle)
        if number % every_nth_pass == 0:
            await evict_node(api, "rare", [pod("a"), pod("b")], throttle=throttle)
        clock.advance(pass_hours * HOUR)
    assert (api.count("a"), len(lasting(caplog))) == (2, 1)


@pytest.mark.parametrize("interval", [30, 0])
async def test_block_is_logged_when_it_begins(clock, caplog, interval) -> None:
    """When a PDB blocks a node for many attempts, it should log that once, and again for another PDB or a new block."""
    throttle = EvictionThrottle(interval, clock=clock)
    steps = [("a", pdb_rejection())] * 3 + [("a", pdb_rejection("db")), ("a", EVICTED)] + [("b", pdb_rejection())] * 2
    for name, response in steps:
        await evict_node(FakeApi({name: response}), "n1", [pod(name)], throttle=throttle)
        clock.advance(30)
    assert caplog.messages == [
        f"n1: 1 pod not evicted: default/{name} (disruption budget {budget} allows no disruption)"
        for name, budget in [("a", "web"), ("a", "db"), ("b", "web")]
    ]
    assert {(record.name, record.levelname) for record in caplog.records} == {("eviction.drain", "WARNING")}
