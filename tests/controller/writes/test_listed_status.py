"""A status instance from a lister is written like one from `context.get`."""

import asyncio
from contextlib import nullcontext
from typing import Any
from unittest import mock

import pytest
from attrs import Factory, define, evolve

from informer import ApiError
from informer.controller import Condition
from informer.controller._writes.encode import instances
from informer.testing import match
from tests.controller.operating import WEBSITES, once, website
from tests.controller.writes.stepping import BROKEN
from tests.controller.writes.test_status import POOLS

READY = Condition("Ready", True, "Done")


@define
class Status:
    size: int = 0
    phase: str = ""
    conditions: list[dict[str, Any]] = Factory(list)


@define
class Pool:
    status: Status = Factory(Status)


def conditions(*types):
    return [{"type": one, "status": "True", "reason": "Done"} for one in types]


def set_status(server, **status):
    server.patch(POOLS, "b", {"status": status}, namespace="shop")


def patch_status(context, status, *more):
    return context.patch_object(POOLS, "b", {"status": status}, *more, subresource="status")


def growing(pool):
    pool["status"]["size"] += 1
    return pool


@pytest.fixture(params=["get", "lister"])
def run(request, server):
    """Run a function with a way to read the Pool, and return the size, phase and condition types that it leaves."""
    server.add_resource(POOLS)
    server.create(POOLS, website("b"))
    set_status(server, size=1, phase="old", conditions=conditions("Old"))
    server.create(WEBSITES, website())
    informers = []

    async def run(act):
        async def reconcile(_, context):
            async def read():
                if request.param == "get":
                    return (await context.get(POOLS, "b", model=Pool)).status
                return informers[0].lister.get("shop/b").status

            await act(read, context)

        await once(server, reconcile, lambda manager, _: informers.append(manager.factory.informer(POOLS, model=Pool)))
        status = server.get(POOLS, "b", namespace="shop")["status"]
        return status["size"], status["phase"], [one["type"] for one in status["conditions"]]

    return run


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("theirs", [[], ["Theirs"]])
async def test_condition_that_was_just_set_is_kept(server, run, theirs):
    """When a reconcile sets a condition after reading a status, a patch with that status should keep the condition."""

    async def act(read, context):
        status = await read()
        set_status(server, conditions=conditions("Old", *theirs))
        await patch_status(context, {}, READY)
        await patch_status(context, evolve(status, phase="new"))

    assert await run(act) == (1, "new", ["Old", *theirs, "Ready"])


async def test_condition_whose_response_was_lost_is_kept(server, run):
    """When a condition is stored although its request fails, a patch with an older status should keep the condition."""

    async def store_and_fail(exchange, proceed):
        with server.drop_events():
            set_status(server, conditions=conditions("Old", "Ready"))
        await BROKEN(exchange, proceed)

    async def act(read, context):
        status = await read()
        server.faults.add(match("patch"), store_and_fail)
        with pytest.raises(ApiError, match="500"):
            await patch_status(context, {}, READY)
        await patch_status(context, evolve(status, phase="new"))

    assert await run(act) == (1, "new", ["Old", "Ready"])


@pytest.mark.quick_cases(2)
@pytest.mark.parametrize("is_read_again", [False, True])
async def test_edit_is_not_reverted(run, is_read_again):
    """When a reconcile has edited a field, a patch should raise only for a status that was read before the edit."""

    async def act(read, context):
        status = await read()
        await context.edit(POOLS, "b", growing, subresource="status")
        if is_read_again:
            await asyncio.sleep(1)
            status = await read()
        with nullcontext() if is_read_again else pytest.raises(ValueError, match=r"has edited status\.size"):
            await patch_status(context, evolve(status, phase="new"))

    assert await run(act) == (2, "new" if is_read_again else "old", ["Old"])


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("first", ["sent", "skipped", "in flight"])
async def test_own_write_is_set_back(server, run, first):
    """When a reconcile patches a field and then the status that it read before, it should set that field back."""

    async def act(read, context):
        status = await read()
        if first == "in flight":
            await asyncio.gather(patch_status(context, {"size": 2}), patch_status(context, status))
            return
        if first == "skipped":
            set_status(server, size=2)
            await asyncio.sleep(1)
        await patch_status(context, {"size": 2})
        await patch_status(context, status)

    assert await run(act) == (1, "old", ["Old"])


async def test_state_from_both_a_lister_and_get_is_one_candidate(server):
    """When a lister and `get` return the same state, a status patch should not compare the two, which is costly."""
    server.add_resource(POOLS)
    server.create(POOLS, website("b"))
    set_status(server, size=1)
    server.create(WEBSITES, website())
    informers = []

    async def reconcile(_, context):
        informers[0].lister.get("shop/b")
        pool = await context.get(POOLS, "b", model=Pool)
        with mock.patch.object(instances, "_instance_ids", wraps=instances._instance_ids) as compare:
            await patch_status(context, evolve(pool.status, size=2))
        compare.assert_not_called()

    await once(server, reconcile, lambda manager, _: informers.append(manager.factory.informer(POOLS, model=Pool)))
    assert server.get(POOLS, "b", namespace="shop")["status"]["size"] == 2
