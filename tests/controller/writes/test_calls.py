"""How a write call ends if it is cancelled, or runs out of time."""

import asyncio

import pytest

from informer import ApiError
from informer.controller import Condition
from informer.testing import match
from tests.controller.operating import (
    WEBSITES,
    operating,
    website,
)
from tests.controller.writes.stepping import CONFLICT, is_write, stepping, touch, warnings


@pytest.fixture(autouse=True)
def site(server):
    return server.create(WEBSITES, website())


async def test_cancelled_write_logs_no_warning(server, caplog):
    """When a `Context.patch` in flight is cancelled, as happens when the leader loses its Lease, the call should end as
    cancelled without any warning or error in the log.
    """
    outcomes = []

    async def reconcile(_, context):
        if not outcomes:
            write = asyncio.ensure_future(context.patch({"spec": {"size": 1}}))
            await asyncio.sleep(1)
            context._reconcile.calls.cancel()
            await asyncio.wait([write])
            outcomes.append(write.cancelled())

    async def slow(_exchange, proceed):
        await asyncio.sleep(2)
        await proceed()

    server.faults.add(match("patch", WEBSITES), slow)
    async with operating(server, reconcile):
        await asyncio.sleep(5)
    assert (outcomes, warnings(caplog)) == ([True], [])


def delay_writes(server, seconds, *, busy):
    """Act as a slow webhook. If `busy`, another client changes the Website during each delay."""

    async def webhook(_exchange, proceed):
        await asyncio.sleep(seconds)
        if busy:
            touch(server, WEBSITES, "a")
        await proceed()

    server.faults.add(match(when=is_write), webhook, times=None)


def grow(site):
    site["spec"]["size"] = 1
    return site


STARVED = {
    "edit": lambda context: context.edit(WEBSITES, "a", grow),
    "patch of a list": lambda context: context.patch({"spec": {"hosts": ["a"]}}),
    "patch_status": lambda context: context.patch_status({}, Condition("Ready", True, "Served")),
}


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("write", STARVED)
async def test_timeout_names_the_conflicts(server, write):
    """When every attempt of a write meets a conflict, it should keep its precondition, and end in a timeout that says
    how many conflicts there were.
    """
    server.patch(WEBSITES, "a", {"spec": {"hosts": ["b"]}}, namespace="shop")
    async with stepping(server) as step:
        delay_writes(server, 7, busy=True)
        with pytest.raises(ApiError) as caught:
            await step(STARVED[write])
    assert caught.value.message == (
        "the write to shop/a: not finished within 30 s, after 4 conflict(s) with other changes of the object"
    )
    assert (caught.value.reason, caught.value.status) == ("Timeout", 0)
    assert step.requests.count("patch!") == step.requests.count("patch") == 5


async def test_timeout_behind_a_starved_write_names_its_conflicts(server):
    """When a write runs out of time behind a write that meets only conflicts, it should not blame a silent server."""

    async def write_twice(context):
        starved = STARVED["edit"](context)
        return await asyncio.gather(starved, context.patch({"spec": {"a": 1}}), return_exceptions=True)

    async with stepping(server) as step:
        delay_writes(server, 7, busy=True)
        errors = await step(write_twice)
    assert ["after 4 conflict(s)" in str(error) for error in errors] == [True, True]


async def test_timeout_after_an_early_conflict_names_the_silence(server):
    """When a write meets one conflict and its retry gets no response, the timeout should report both."""
    async with stepping(server) as step:

        async def overtaken(_exchange, proceed):
            touch(server, WEBSITES, "a")
            delay_writes(server, 60, busy=False)
            await proceed()

        server.faults.add(match("patch", WEBSITES), overtaken)
        with pytest.raises(ApiError, match=r"after 1 conflict\(s\) .*, and then no answer for 30 s$"):
            await step(STARVED["edit"])


async def test_timeout_omits_the_conflicts_of_a_finished_write(server):
    """When a write gets no response, it should say so, even if an earlier write to that object has met a conflict."""

    async def write_twice(context):
        server.faults.add(match("patch", WEBSITES), CONFLICT)
        with pytest.raises(ApiError, match="409"):
            await context.patch({"spec": {"a": 1}})
        delay_writes(server, 60, busy=False)
        await context.patch({"spec": {"a": 2}})

    async with stepping(server) as step:
        with pytest.raises(ApiError, match="Timeout: the write to shop/a: no answer within 30 s$"):
            await step(write_twice)
