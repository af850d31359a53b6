"""A wait survives what an informer survives, and never concludes "not yet" from an outdated state."""

import asyncio
import logging

import prometheus_client
import pytest

from informer import (
    InformerFactory,
    InformerOptions,
    Resource,
    SyncError,
    conditions,
    connect,
    wait_for,
    wait_for_deletion,
)
from informer._core import logs
from informer.resources import JOBS, PODS
from informer.testing import faults, match
from informer.testing.faults import End
from tests.waits.objects import COMPLETE, begin, job, now, serving_a_job, set_status


@pytest.fixture(autouse=True)
def _nothing_logged_yet(monkeypatch) -> None:
    monkeypatch.setattr(logs, "_last_logged", {})


async def test_wait_survives_a_server_restart_and_compaction() -> None:
    """When a Job completes while the API server is down, and the watch history is compacted, `wait_for` should still
    return the Job once the server is back.
    """
    async with serving_a_job() as (server, api):
        waiting = await begin(api, timeout=None)
        await server.stop()
        await asyncio.sleep(100)
        set_status(server, COMPLETE)
        server.compact()
        await server.start()
        assert (await waiting).name == "migrate"


@pytest.mark.parametrize(("seconds", "noticed_after"), [(None, 75), (30, 30)])
async def test_wait_survives_a_dead_connection(seconds, noticed_after) -> None:
    """When the watch connection dies silently and the awaited Job completes, `wait_for` should still succeed, either by
    reconnecting or through the last LIST that it sends at its timeout.
    """
    async with serving_a_job() as (server, api):
        began = now()
        waiting = await begin(api, timeout=seconds)
        server.end_watches(end=End.STALL)
        set_status(server, COMPLETE)
        assert (await waiting).name == "migrate"
        assert now() - began == pytest.approx(noticed_after, abs=1)


async def test_outage_at_the_timeout_raises_sync_error() -> None:
    """When `wait_for` times out on a Job while the API server is down, it should raise a SyncError that says the Job
    cannot be read, instead of reporting the Job as still running.
    """
    async with serving_a_job() as (server, api):
        waiting = await begin(api, timeout=3)
        await server.stop()
        for wait in (waiting, await begin(api, timeout=3)):
            with pytest.raises(SyncError, match=r"cannot read jobs\.v1\.batch shop/migrate: .*onnect"):
                await wait


async def test_unresponsive_server_fails_ten_seconds_after_the_timeout() -> None:
    """When the API server never responds, `wait_for(timeout=20)` should raise SyncError after 30 s: the timeout, plus
    10 s for one last LIST.
    """
    async with serving_a_job() as (server, api):
        server.faults.add(match("list"), faults.NoAnswer(End.STALL), times=None)
        began = now()
        with pytest.raises(SyncError, match="no response within 10 s"):
            await (await begin(api, timeout=20))
        assert now() - began == pytest.approx(30, abs=0.1)


async def test_timeout_shorter_than_a_list_still_checks_once() -> None:
    """When `wait_for` is called on an already completed Job with a timeout of 10 ms, it should return the Job even
    though a LIST takes 2 s.
    """
    async with serving_a_job() as (server, api):
        server.faults.add(match("list"), faults.Delay(2), times=None)
        set_status(server, COMPLETE)
        assert (await (await begin(api, timeout=0.01))).name == "migrate"


@pytest.mark.parametrize(("seconds", "lists"), [(4, 1), (30, 2)])
async def test_timeout_relists_only_after_an_idle_watch(seconds, lists) -> None:
    """When `wait_for` reaches its timeout, it should check the object with one last LIST if the watch has been silent
    for long (30 s), but not after a short silence (4 s).
    """
    async with serving_a_job() as (server, api):
        with pytest.raises(TimeoutError):
            await (await begin(api, timeout=seconds))
        assert (len(server._list_requests()), len(server._open_watches())) == (lists, 1)


async def test_final_list_is_retried_after_401() -> None:
    """When `wait_for` checks the object with one last LIST at its timeout and gets a 401, it should retry that LIST."""
    async with serving_a_job() as (server, api):
        waiting = await begin(api, timeout=30)
        server.faults.add(match("list"), faults.Answer(401, {"kind": "Status", "code": 401}))
        with pytest.raises(TimeoutError):
            await waiting
        assert [one.status for one in server._list_requests()] == [200, 401, 200]


def busy(code=429, retry_after=1, message="storage is (re)initializing"):
    return faults.status_answer(code, "TooManyRequests", message, retry_after=retry_after)


@pytest.mark.parametrize(
    ("responses", "seconds"),
    [
        ([busy()], 1),
        ([busy(retry_after=3)] * 3, 9),
        ([busy(), faults.status_answer(401, "Unauthorized", "expired"), busy()], 2),
    ],
)
async def test_final_list_honors_retry_after(responses, seconds) -> None:
    """When `wait_for` checks the object with one last LIST at its timeout and gets a 429 with Retry-After, it should
    retry after the requested delay.
    """
    async with serving_a_job() as (server, api):
        set_status(server, COMPLETE)
        for response in responses:
            server.faults.add(match("list"), response)
        began = now()
        await wait_for(api, JOBS, "migrate", conditions.job_succeeded, namespace="shop", timeout=0)
        assert now() - began == pytest.approx(seconds, abs=0.1)
        assert len(server._list_requests()) == len(responses) + 1


@pytest.mark.parametrize(
    ("response", "lists"),
    [
        (busy(), 10),
        (busy(retry_after=60), 1),
        (busy(retry_after=None), 1),
        (busy(503, 5), 1),
        (busy(403), 1),
        (busy(message="storage is (re)initializing: failed to decrypt"), 1),
    ],
)
async def test_one_time_deletion_check_gives_up_when_every_list_fails(response, lists) -> None:
    """When `wait_for_deletion` is used as a one-time check (`timeout=0`) and every LIST fails, it should raise
    SyncError after retrying briefly. If a quick retry cannot help, as after a 403, it should raise immediately.
    """
    async with serving_a_job() as (server, api):
        server.faults.add(match("list"), response, times=None)
        began = now()
        with pytest.raises(SyncError, match="initializing") as raised:
            await wait_for_deletion(api, JOBS, "migrate", namespace="shop", timeout=0)
        assert raised.value.__cause__.status == response.status
        assert now() - began == pytest.approx(lists - 1, abs=0.1)
        assert len(server._list_requests()) == lists


async def test_slow_condition_skips_to_the_current_state_at_the_timeout() -> None:
    """When updates queue up behind a slow condition function and the timeout expires, `wait_for` should skip the queued
    states and evaluate the object's current state.
    """

    async def slowly(obj):
        await asyncio.sleep(10)
        return conditions.job_succeeded(obj)

    async with serving_a_job() as (server, api):
        began = now()
        waiting = await begin(api, slowly, timeout=15)
        for active in range(100):
            set_status(server, {"active": active})
        set_status(server, COMPLETE)
        await waiting
        assert now() - began == pytest.approx(30, abs=1)


async def test_forbidden_or_unknown_resource_fails_within_seconds() -> None:
    """When `wait_for` lacks the RBAC permission to list or is given an unknown resource type, it should fail within
    seconds with a SyncError that names the cause.
    """
    async with serving_a_job() as (server, api):
        server.forbid(JOBS)
        began = now()
        with pytest.raises(SyncError, match=r"403 Forbidden.*needs the RBAC verb `list`") as raised:
            await (await begin(api))
        assert raised.value.__cause__.status == 403
        with pytest.raises(SyncError, match=r"404.*jobs\.v1\.batch"):
            await wait_for(api, Resource("batch", "v1", "job"), "migrate", bool, namespace="shop", timeout=600)
        assert now() - began < 10


@pytest.mark.long
@pytest.mark.parametrize("client", ["connect", "own"])
async def test_concurrent_waits_share_a_client_and_log_an_outage_once(client, tmp_path, caplog) -> None:
    """When 200 `wait_for` calls share one client and the API server restarts, all of them should succeed, and the
    outage should be logged only once. Their watches should not block the client's other requests.
    """
    registry = prometheus_client.CollectorRegistry()
    async with serving_a_job() as (server, own), connect(server.kubeconfig(tmp_path / "config")) as connected:
        api = own if client == "own" else connected
        names = [server.create(JOBS, job(f"job-{number}"))["metadata"]["name"] for number in range(200)]
        waits = [wait_for(api, JOBS, name, conditions.job_succeeded, namespace="shop", timeout=None) for name in names]
        everything = asyncio.gather(*waits)
        await server.wait_until(lambda: server.open_watches() == 200)
        assert (len(server._list_requests()), len(server._open_watches())) == (200, 200)

        async with InformerFactory(api, options=InformerOptions(registry=registry)) as factory:
            factory.informer(PODS)
            await factory.wait_for_sync(timeout=1)
            for one in (registry, prometheus_client.REGISTRY):
                assert "jobs" not in prometheus_client.generate_latest(one).decode()
        async with asyncio.timeout(1):
            response = await api.call_api(JOBS.path("shop", "migrate"), "GET", _preload_content=False)
            assert b"migrate" in await response.read()

        await server.stop()
        await asyncio.sleep(0.5)
        await server.start()
        for name in names:
            set_status(server, COMPLETE, name)
        assert [one.name for one in await everything] == names
    assert [record.levelname for record in caplog.records] == ["WARNING"] * 2, "the failure and the recovery"


async def test_disabled_debug_level_does_not_repeat_warnings(caplog) -> None:
    """When a logger's level is DEBUG but `logging.disable` turns that level off, repeated waits should warn once."""
    caplog.set_level(logging.DEBUG, "informer")
    logging.disable(logging.DEBUG)
    try:
        async with serving_a_job() as (server, api):
            server.forbid(JOBS)
            for _ in range(2):
                with pytest.raises(SyncError):
                    await wait_for(api, JOBS, "migrate", bool, namespace="shop", timeout=60)
    finally:
        logging.disable(logging.NOTSET)
    assert caplog.text.count("failure 1 in a row") == 1


async def test_repeated_waits_log_the_same_warning_once_a_minute(caplog) -> None:
    """When repeated `wait_for` calls run into the same API error, the warning about it should be logged only once a
    minute, unless DEBUG logging is enabled.
    """
    async with serving_a_job() as (server, api):
        server.forbid(JOBS)
        for level, expected in ((logging.WARNING, 1), (logging.WARNING, 0), (logging.DEBUG, 1)):
            caplog.clear()
            with caplog.at_level(level, "informer"), pytest.raises(SyncError):
                await wait_for(api, JOBS, "migrate", bool, namespace="shop", timeout=60)
            assert caplog.text.count("failure 1 in a row") == expected
        caplog.clear()
        async with InformerFactory(api) as factory:
            factory.informer(JOBS)
            await asyncio.sleep(0.5)
        assert "failure 1 in a row" in caplog.text

        caplog.clear()
        logs._last_logged = {call: when - 60 for call, when in logs._last_logged.items()}
        with pytest.raises(SyncError):
            await wait_for(api, JOBS, "migrate", bool, namespace="shop", timeout=60)
        assert "failure 1 in a row" in caplog.text, "a minute later"


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("recreated", [False, True])
@pytest.mark.parametrize("polling", [False, True])
async def test_slow_predicate_does_not_miss_a_job_that_completed_in_time(recreated, polling) -> None:
    """When a Job completes in time but is deleted while the caller's slow predicate is still running, `wait_for` should
    return the completed Job instead of raising an error.
    """

    async def slowly(obj):
        await asyncio.sleep(60)
        return conditions.job_succeeded(obj)

    async with serving_a_job() as (server, api):
        if polling:
            server.forbid(JOBS, "watch")
        waiting = await begin(api, slowly, timeout=15)
        set_status(server, COMPLETE)
        await asyncio.sleep(20)
        server.delete(JOBS, "migrate", namespace="shop")
        if recreated:
            server.create(JOBS, job())
        assert conditions.job_succeeded(await waiting)
