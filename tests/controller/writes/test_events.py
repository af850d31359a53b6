"""Events: their names, their counts, their limits, and what happens when they cannot be written."""

from __future__ import annotations

import asyncio

import pytest

from informer.testing import faults, match
from tests.controller.operating import EVENTS, WEBSITES, website
from tests.controller.writes.stepping import BROKEN, stepping, warnings


@pytest.fixture(autouse=True)
def site(server):
    return server.create(WEBSITES, website())


def saying(*messages):
    async def act(context):
        for message in messages:
            context.event("Said", message)

    return act


def counts(server):
    return [event["count"] for event in server.objects(EVENTS)]


async def test_a_repeated_event(server):
    """When an Event repeats, also after a restart, it should be one object that is named after its subject and counts up."""
    for expected in (3, 6):
        async with stepping(server) as step:
            for _ in range(3):
                await step(saying("hello"))
        assert counts(server) == [expected]
    assert server.objects(EVENTS)[0]["metadata"]["name"].startswith("a.")


async def test_an_expired_event(server):
    """When the server has deleted an Event that then repeats, it should be created again and count from one."""
    async with stepping(server) as step:
        await step(saying("hello", "hello"))
        server.delete(EVENTS, server.objects(EVENTS)[0]["metadata"]["name"], namespace="shop")
        await step(saying("hello"))
        assert counts(server) == [1]
        await step(saying("hello"))
    assert counts(server) == [2]


async def test_an_event_that_expires_during_its_creation(server):
    """When an Event seems to exist and is gone a moment later, it should still be written."""
    server.faults.add(match("create", EVENTS), faults.status_answer(409, "AlreadyExists", "exists"))
    async with stepping(server) as step:
        await step(saying("hello"))
    assert counts(server) == [1]


@pytest.mark.parametrize(("message", "is_cut"), [("é" * 500, False), ("x" * 1001, True), ("é" * 501, True)])
async def test_a_long_message(server, message, is_cut):
    """When a message has more than 1,000 bytes, it should be cut to fit. A shorter one should stay as it is."""
    async with stepping(server) as step:
        await step(saying(message))
    written = server.objects(EVENTS)[0]["message"]
    assert (written != message, len(written.encode()) <= 1000) == (is_cut, True)


async def test_the_rate_limit(server):
    """When an object has had 25 Events, it should get one more after five minutes, and a recreated object 25 again."""
    async with stepping(server) as step:
        await step(saying(*["hello"] * 30))
        await step(saying("hello"))
        assert counts(server) == [25]
        await asyncio.sleep(300)
        await step(saying(*["hello"] * 30))
        assert counts(server) == [26]
        server.delete(WEBSITES, "a", namespace="shop")
        server.create(WEBSITES, website())
        await step(saying(*["hello"] * 30))
    assert sorted(counts(server)) == [25, 26]


@pytest.mark.parametrize(
    ("answer", "cause"), [(BROKEN, "events: broken"), (faults.Answer(201, "<p>"), "too: DecodeError")]
)
async def test_events_that_cannot_be_written(server, caplog, answer, cause):
    """When Events fail, one warning should give the server's error, or only the type of any other exception."""
    server.faults.add(match("create", EVENTS), answer, times=None)
    async with stepping(server) as step:
        await step(saying("one", "two"))
    (text,) = warnings(caplog)
    assert text.endswith(cause)
