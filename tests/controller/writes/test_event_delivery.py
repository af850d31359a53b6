"""Events that meet an outage, and Events about other objects."""

import asyncio
from dataclasses import dataclass

import pytest

from informer import KubeObject, Metadata, checks
from informer.testing import End, faults, match
from tests.controller.managing import managing, named
from tests.controller.operating import CONFIG_MAPS, EVENTS, NODES, WEBSITES, website
from tests.controller.writes.stepping import stepping, warnings
from tests.controller.writes.test_events import counts, saying

TRANSIENT = {
    "reset": faults.NoAnswer(End.RESET),
    "timeout": faults.NoAnswer(End.STALL),
    "429": faults.status_answer(429, "TooManyRequests", "slow down"),
    "503": faults.status_answer(503, "ServiceUnavailable", "unavailable"),
}


@pytest.fixture(autouse=True)
def _site(server):
    server.create(WEBSITES, website())


def times(server):
    sent = [one.time for one in server.requests if one.plural == "events"]
    return [time - sent[0] for time in sent]


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("fault", TRANSIENT)
async def test_event_arrives_after_an_outage(server, caplog, fault):
    """When writing Events fails for 100 s, an Event should arrive afterwards with its exact count, and log nothing."""
    rule = server.faults.add(match(resource=EVENTS), TRANSIENT[fault], times=None)
    async with stepping(server) as step:
        await step(saying("hello"))
        await asyncio.sleep(50)
        await step(saying("hello"))
        await asyncio.sleep(50)
        server.faults.remove(rule)
        await asyncio.sleep(30)
    assert (counts(server), warnings(caplog)) == ([2], [])
    assert len(times(server)) < 15


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("verb", ["create", "patch"])
@pytest.mark.parametrize("earlier", [0, 3], ids=["first process", "after a restart"])
async def test_event_whose_response_is_lost_counts_once(server, verb, earlier):
    """When the server stores an Event but its response is lost, the retry should not count the occurrence again."""
    async with stepping(server) as step:
        await step(saying(*["hello"] * earlier))
        await asyncio.sleep(5)
    server.faults.add(match(verb, EVENTS), faults.Cut(after_bytes=1), times=2)
    async with stepping(server) as step:
        for _ in range(2):
            await step(saying("hello"))
            await asyncio.sleep(30)
    assert counts(server) == [earlier + 2]


async def test_event_is_dropped_after_two_minutes(server, caplog):
    """When an Event fails for two minutes, it should be dropped and logged then, and not before."""
    server.faults.add(match(resource=EVENTS), TRANSIENT["503"], times=None)
    async with stepping(server) as step:
        await step(saying("hello"))
        await asyncio.sleep(110)
        assert warnings(caplog) == []
        await asyncio.sleep(600)
        assert len(warnings(caplog)) == 1
    assert times(server)[-1] == pytest.approx(120, abs=0.5)


async def test_rejected_event_is_not_retried(server, caplog):
    """When an Event gets a 403, it should be dropped at once."""
    server.forbid(EVENTS, "create")
    async with stepping(server) as step:
        await step(saying("hello"))
        await asyncio.sleep(200)
    assert (len(times(server)), len(warnings(caplog))) == (1, 1)


async def test_retry_after_delays_the_retry(server):
    """When the server responds with Retry-After, the retry should wait that long."""
    server.faults.add(match(resource=EVENTS), faults.Answer(429, "slow down", headers={"Retry-After": "40"}))
    async with stepping(server) as step:
        await step(saying("hello"))
        await asyncio.sleep(60)
    assert (counts(server), times(server)) == ([1], [0, pytest.approx(40, abs=0.5)])


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("fault", ["timeout", "503"])
async def test_failing_events_hold_up_neither_others_nor_a_shutdown(server, fault):
    """When some Events keep failing, another should be written at once, and a shutdown should wait at most 2 s."""
    clock = asyncio.get_running_loop().time
    server.faults.add(match(resource=EVENTS, when=lambda one: "stuck" in str(one.body)), TRANSIENT[fault], times=None)
    async with stepping(server) as step:
        await step(saying("stuck 1", "stuck 2", "first"))
        await asyncio.sleep(1)
        assert counts(server) == [1]
        await step(saying(*(f"stuck {number}" for number in range(3, 15))))
        await asyncio.sleep(60)
        await step(saying("second"))
        await asyncio.sleep(1)
        assert counts(server) == [1, 1]
        stopped_at = clock()
    assert clock() - stopped_at <= 2.1


async def test_pending_events_are_bounded(server, caplog, monkeypatch):
    """When more Events are pending than the limit, the further ones should be dropped and logged."""
    monkeypatch.setattr("informer.controller._writes.event_delivery._MAX_PENDING", 3)
    async with stepping(server) as step:
        await step(saying(*"abcde"))
        await asyncio.sleep(5)
    assert (len(counts(server)), len(warnings(caplog))) == (3, 1)


@dataclass
class WithMetadata:
    metadata: Metadata


@dataclass
class WithoutMetadata:
    data: dict[str, str]


@pytest.mark.parametrize("model", [None, WithMetadata, WithoutMetadata])
async def test_singleton_records_events_about_listed_objects(server, model):
    """When a singleton passes `about=` with a lister's objects, instances or quarantined objects, each should get its Event."""

    async def one_pass(context):
        for obj in [*lister.list(), *lister.withheld()]:
            context.event("Seen", "it was listed", about=(CONFIG_MAPS, obj))

    created = [
        server.create(CONFIG_MAPS, named(f"ops/{name}") | {"data": {"ttl": ttl}})["metadata"]
        for name, ttl in (("a", "1m"), ("b", "1m"), ("invalid", "1"))
    ]
    async with managing(server.api_client()) as manager:
        lister = manager.factory.informer(CONFIG_MAPS, model=model, checks=[checks.duration("data.ttl")]).lister
        manager.singleton(one_pass)
        await asyncio.sleep(5)
    about = [event["involvedObject"] for event in server.objects(EVENTS) if event["reason"] == "Seen"]
    assert sorted((one["kind"], one["namespace"], one["name"], one["uid"]) for one in about) == [
        ("ConfigMap", "ops", one["name"], one["uid"]) for one in created
    ]


@pytest.mark.parametrize(
    "about",
    [
        (NODES, "node-1"),
        (NODES, None),
        (NODES, KubeObject(b"{}", "a", "shop", "uid")),
        (NODES, {"metadata": {"name": "a"}}),
        NODES,
        ("nodes", {}),
    ],
)
async def test_about_must_identify_an_object(server, about):
    """When `about=` does not identify an object, `event` should raise instead of recording it for another one."""

    async def act(context):
        with pytest.raises(TypeError, match="about"):
            context.event("Seen", "it was listed", about=about)

    async with stepping(server) as step:
        await step(act)
    assert server.objects(EVENTS) == []
