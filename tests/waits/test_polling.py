"""Waits under a Role without the verb `watch`."""

import asyncio
import itertools

import pytest

from informer import SyncError, WaitError, wait_for_deletion
from informer.resources import JOBS
from tests.waits.objects import COMPLETE, begin, job, now, serving_a_job, set_status


@pytest.mark.parametrize("after", [1, pytest.param(3600, marks=pytest.mark.long)])
async def test_polling_notices_success_within_five_seconds(after, caplog) -> None:
    """When RBAC forbids watching, `wait_for` should poll, and notice a completed Job within five seconds, even after an
    hour of waiting.
    """
    async with serving_a_job() as (server, api):
        server.forbid(JOBS, "watch")
        server.create(JOBS, job("other"))
        waiting = await begin(api, timeout=None)
        for active in range(after // 100):  # the resource version advances, while this Job stays the same
            set_status(server, {"active": active}, "other")
            await asyncio.sleep(100)
        set_status(server, COMPLETE)
        completed = now()
        await waiting
        assert now() - completed <= 5.1
        assert len(server._list_requests()) <= 3 + after / 5
        assert len(server._open_watches()) <= 1 + after / 300
    assert caplog.records == []


async def test_unchanged_state_is_not_evaluated_again() -> None:
    """When `wait_for` polls because RBAC forbids watching, it should call the condition function again only if the
    object has changed.
    """
    calls = itertools.count()
    async with serving_a_job() as (server, api):
        server.forbid(JOBS, "watch")
        waiting = await begin(api, lambda _: next(calls) == 1)
        await asyncio.sleep(60)
        assert not waiting.done()
        set_status(server, COMPLETE)
        await waiting


async def test_success_after_the_last_poll_is_found_at_the_timeout() -> None:
    """When `wait_for` is polling a Job that completes between the last poll and the timeout, the call should check one
    final time and succeed.
    """
    async with serving_a_job() as (server, api):
        server.forbid(JOBS, "watch")
        waiting = await begin(api, timeout=3)
        set_status(server, COMPLETE)
        await waiting


async def test_polling_detects_creation_and_deletion() -> None:
    """When RBAC forbids watching, `wait_for` and `wait_for_deletion` should detect the creation or deletion of an
    object by polling.
    """
    async with serving_a_job() as (server, api):
        server.forbid(JOBS, "watch")
        deletion = asyncio.create_task(wait_for_deletion(api, JOBS, "migrate", namespace="shop", timeout=None))
        old = await begin(api, timeout=None)
        new = await begin(api, name="later", wait_for_creation=True, timeout=None)
        server.delete(JOBS, "migrate", namespace="shop")
        server.create(JOBS, job("later", COMPLETE))
        await asyncio.gather(deletion, new)
        with pytest.raises(WaitError, match="final state is unknown"):
            await old


async def test_polling_adapts_to_revoked_and_granted_permissions() -> None:
    """When `wait_for` polls because RBAC forbids `watch`, and then loses `list` too, it should keep retrying and start
    watching once both verbs are granted. If it times out first, it should raise an error that mentions the 403.
    """
    async with serving_a_job() as (server, api):
        server.forbid(JOBS, "watch")
        short, long = await begin(api, timeout=60), await begin(api, timeout=None)
        server.forbid(JOBS)
        with pytest.raises(SyncError, match="403"):
            await short
        server.allow(JOBS)
        await server.wait_until(lambda: server.open_watches() == 1, timeout=120)
        set_status(server, COMPLETE)
        await long
