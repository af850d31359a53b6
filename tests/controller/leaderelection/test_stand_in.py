"""The thread that renews the Lease while the event loop is blocked. `test_never_two_leaders.py` has random histories."""

# ruff: noqa: ASYNC251 - these tests block the event loop on purpose

import asyncio
import itertools
import logging
import sys
import threading
import time
from collections import deque
from contextlib import asynccontextmanager

import aiohttp
import msgspec
import pytest
from kubernetes_asyncio.client import ApiClient, Configuration

from informer import connect
from informer._client.connection import open_sender
from informer.controller import LeaderElector, NotLeaderError
from informer.controller._leaderelection import stand_in
from informer.testing import faults, match
from tests import kubeconfigs
from tests.clients import CLIENTS, needs_official, open_client
from tests.controller.leaderelection.short_terms import (
    LEASE_DURATION,
    LONG_BLOCK,
    RENEW_DEADLINE,
    elector,
    lease_requests,
    record,
)
from tests.controller.operating import LEASES, WEBSITES, operating, website
from tests.processes import finished


def in_real_time(test):
    return pytest.mark.long(pytest.mark.real_time(test))


def warnings(caplog):
    return [one.getMessage() for one in caplog.records if one.levelno >= logging.WARNING]


@pytest.fixture
def server(threaded_server):
    return threaded_server


@pytest.fixture
async def api(server):
    async with open_client("kubernetes_asyncio", server.url) as api:
        yield api


@pytest.fixture
def little_patience(monkeypatch):
    """Let the thread give up after one `lease_duration` instead of eight."""
    monkeypatch.setattr(stand_in, "PATIENCE_IN_LEASES", 1)


@asynccontextmanager
async def client_of(kind, url, tmp_path, *, proxy=None):
    """Open one of the clients that a leader may have, with the token `s3cret`."""
    if kind in {"connect", "sender"}:
        cluster = {"server": url} | ({"proxy-url": proxy} if proxy else {})
        kubeconfig = kubeconfigs.write(tmp_path / "config", cluster, me={"token": "s3cret"})
        client = (connect if kind == "connect" else open_sender)(kubeconfig)
    else:
        client = open_client(kind, url, token="s3cret", proxy=proxy)
    async with client as api:
        yield api


async def survives(api, fatal, block=lambda: time.sleep(LONG_BLOCK)):
    async with elector(api, fatal).lead() as leadership:
        block()
        leadership.check()
        await asyncio.sleep(RENEW_DEADLINE / 2)  # The timer of the old deadline fires, and the loop renews again.
        leadership.check()
    assert fatal.reasons == []


async def ends(api, fatal, before_blocking=lambda: None):
    """Block until the process would be terminated, and return the reason."""
    with pytest.raises(NotLeaderError):
        async with elector(api, fatal).lead():
            before_blocking()
            fatal.wait()
            await asyncio.sleep(60)
    [reason] = fatal.reasons
    return reason


# ---------------------------------------------------------------- a blocked leader keeps its Lease


@in_real_time
@pytest.mark.parametrize("kind", ["connect", "sender", *CLIENTS])
async def test_blocked_leader_keeps_its_lease(server, fatal, kind, tmp_path, caplog):
    """When a leader blocks its event loop for longer than the Lease lasts, it should keep the Lease with its client's
    credentials and headers, change only `renewTime`, log one warning, and release the Lease in the end.
    """
    server.tokens = {"s3cret"}
    records = []

    def block():
        records.append(record(server))
        time.sleep(LONG_BLOCK)
        records.append(record(server))

    async with client_of(kind, server.url, tmp_path) as api:
        await survives(api, fatal, block)
    before, after = records
    assert [name for name in before | after if before[name] != after[name]] == ["renewTime"]
    assert len({request.headers["user-agent"] for request in lease_requests(server)}) == 1
    [warning] = warnings(caplog)
    assert f"a thread renews the lease default/operator for up to {8 * LEASE_DURATION} s" in warning
    assert record(server)["holderIdentity"] == ""


def compute():
    end = time.monotonic() + LONG_BLOCK
    while time.monotonic() < end:
        pass


@pytest.mark.long
@pytest.mark.every_host
async def test_leader_that_computes_keeps_its_lease(api, fatal):
    """When Python code keeps the event loop busy for longer than the Lease lasts, the leader should keep the Lease."""
    await survives(api, fatal, compute)


@in_real_time
async def test_thread_does_not_wait_for_a_log_handler(server, api, fatal, caplog):
    """When the blocking code holds a log handler's lock, and everything down to the server's warnings would be logged,
    the leader should keep its Lease.
    """
    caplog.set_level(logging.DEBUG)

    async def warn(exchange, _proceed):
        lease = server.get(LEASES, "operator", namespace="default")
        await exchange.answer(200, msgspec.json.encode(lease), headers={"Warning": '299 - "a new warning"'})

    def block():
        server.faults.add(match("get", LEASES), warn, times=None)
        with caplog.handler.lock:
            time.sleep(LONG_BLOCK)

    await survives(api, fatal, block)


@in_real_time
async def test_thread_does_not_wait_for_a_lazy_import(server, tmp_path):
    """When the blocking code is a slow `lazy import`, which holds Python's import lock, the leader should keep its Lease."""
    (tmp_path / "slow_sdk.py").write_text(f"import time\ntime.sleep({LONG_BLOCK})\nREADY = True")
    program = f"""
import asyncio, sys
from informer import connect
from tests.controller.leaderelection.short_terms import elector
sys.path.append({str(tmp_path)!r})
lazy import slow_sdk

async def main():
    async with connect({str(server.kubeconfig(tmp_path / "config"))!r}) as api, elector(api, sys.exit).lead() as leadership:
        assert slow_sdk.READY
        leadership.check()

asyncio.run(main())
"""
    child = await asyncio.create_subprocess_exec(sys.executable, "-c", program, stderr=asyncio.subprocess.PIPE)
    _, errors = await finished(child)
    assert child.returncode == 0, errors.decode()


@in_real_time
@pytest.mark.parametrize("kind", ["connect", *CLIENTS])
async def test_thread_uses_the_clients_proxy(server, fatal, kind, tmp_path):
    """When the server can only be reached through the client's proxy, a blocked leader should keep its Lease."""
    async with client_of(kind, "http://127.0.0.1:1", tmp_path, proxy=server.url) as api:
        await survives(api, fatal)


@in_real_time
async def test_thread_replaces_a_silent_connection(server, api, fatal):
    """When one of the thread's requests gets no response, it should try again in time."""

    def block():
        server.faults.add(match("get", LEASES), faults.NoAnswer())
        time.sleep(LONG_BLOCK)

    await survives(api, fatal, block)


@in_real_time
async def test_thread_is_in_time_with_a_long_retry_period(api, fatal):
    """When `retry_period` is almost as long as `renew_deadline`, a blocked leader should keep its Lease."""
    async with elector(api, fatal, lease_duration=16, renew_deadline=15, retry_period=12).lead() as leadership:
        time.sleep(15.5)
        leadership.check()


@in_real_time
@pytest.mark.parametrize("role", ["reconcile", "check"])
async def test_neighbours_of_a_blocking_object_are_served(server, api, fatal, role, caplog, monkeypatch):
    """When one object's reconcile or check blocks the event loop for longer than the Lease lasts, repeated warnings
    should name the object and the line, and the same leader should then reconcile the other objects.
    """
    monkeypatch.setattr(stand_in, "_WARN_EVERY_SECONDS", 1.0)
    reconciled, has_blocked = asyncio.Queue(), []

    def check(obj):
        if role == "check" and obj.name == "slow":
            time.sleep(LONG_BLOCK)
        return []

    async def reconcile(obj, _context):
        if role == "reconcile" and obj.name == "slow" and not has_blocked:
            has_blocked.append(obj)
            time.sleep(LONG_BLOCK)
        reconciled.put_nowait(obj.name)

    settings = {"leader_election": elector(api, fatal)}
    async with asyncio.timeout(60), operating(server, reconcile, checks=[check], manager=settings) as (manager, _):
        for name in ("before", "slow", "after"):
            server.create(WEBSITES, website(name))
            while await reconciled.get() != name:
                pass
        assert manager.leads
    named = [text for text in warnings(caplog) if "shop/slow" in text and f"in {role} (test_stand_in.py:" in text]
    assert len(named) >= 2
    assert fatal.reasons == []


@in_real_time
@pytest.mark.usefixtures("little_patience")
async def test_backlog_may_last_longer_than_the_limit(server, api, fatal):
    """When many reconciles that each block briefly keep the loop from renewing for longer than one task may, the
    leader should keep its Lease.
    """
    names = {f"site-{number}" for number in range(round(2 * (LEASE_DURATION + RENEW_DEADLINE)) + 4)}
    for name in names:
        server.create(WEBSITES, website(name))
    done = asyncio.Event()

    async def reconcile(obj, _context):
        time.sleep(0.5)
        names.discard(obj.name)
        if not names:
            done.set()

    settings = {"leader_election": elector(api, fatal)}
    async with asyncio.timeout(60), operating(server, reconcile, workers=100, manager=settings) as (manager, _):
        await done.wait()
        assert manager.leads
    assert fatal.reasons == []


@in_real_time
@pytest.mark.usefixtures("little_patience")
@pytest.mark.parametrize("seconds", [0.02, 0.2, 0.3])
async def test_task_that_yields_often_is_not_limited(api, fatal, seconds):
    """When one task computes for longer than the limit, but yields often enough for the loop to renew the Lease, the
    leader should keep it.
    """
    async with elector(api, fatal).lead() as leadership:
        for _ in range(round((LEASE_DURATION + RENEW_DEADLINE + 1) / seconds)):
            time.sleep(seconds)
            await asyncio.sleep(0)
        leadership.check()


# ---------------------------------------------------------------- and when it does not


@in_real_time
@pytest.mark.usefixtures("little_patience")
@pytest.mark.parametrize("seconds", [60, RENEW_DEADLINE], ids=["one block", "a yield between blocks"])
async def test_task_that_never_stops_blocking_ends_the_leader(api, fatal, seconds):
    """When one task keeps the loop from renewing beyond the limit, the term should end, and the reason should name it."""
    start = time.monotonic()
    with pytest.raises(NotLeaderError, match="the event loop was blocked .* by the task"):
        async with elector(api, fatal).lead():
            while time.monotonic() < start + 60:
                fatal.called.wait(seconds)
                await asyncio.sleep(0)
    assert time.monotonic() - start > LEASE_DURATION


CHANGES = {
    "taken": {"holderIdentity": "other"},
    "freed": {"holderIdentity": ""},
    "same identity": {"renewTime": "2000-01-01T00:00:00.000000Z"},
    "deleted": None,
}


@in_real_time
@pytest.mark.parametrize("change", CHANGES)
async def test_thread_only_extends_its_own_record(server, api, fatal, change):
    """When another client changes or deletes the Lease of a blocked leader, the thread should not write to it."""

    def interfere():
        if CHANGES[change] is None:
            server.delete(LEASES, "operator", namespace="default")
        else:
            server.patch(LEASES, "operator", {"spec": CHANGES[change]}, namespace="default")
        server.requests.clear()

    await ends(api, fatal, interfere)
    assert {request.method for request in lease_requests(server)} == {"GET"}


@in_real_time
async def test_term_ends_once_the_thread_sees_another_holder(server, api, fatal):
    """When the thread reads that another process holds the Lease, the term should end before the renew deadline."""
    with pytest.raises(NotLeaderError, match="'other' holds it"):
        async with elector(api, fatal).lead() as leadership:
            server.patch(LEASES, "operator", {"spec": CHANGES["taken"]}, namespace="default")
            with pytest.raises(NotLeaderError, match="'other' holds it"):
                while True:
                    leadership.check()
                    time.sleep(0.01)
            await asyncio.sleep(60)


@in_real_time
@pytest.mark.parametrize("verb", ["get", "update"])
async def test_late_response_does_not_revive_the_term(server, api, fatal, verb):
    """When the thread's request is answered only after the deadline, the term should stay over."""
    delay = faults.Delay(RENEW_DEADLINE)
    reason = await ends(api, fatal, lambda: server.faults.add(match(verb, LEASES), delay, times=None))
    assert "TimeoutError" in reason


@in_real_time
@pytest.mark.parametrize("kind", ["plugin", "hook"])
async def test_thread_does_not_renew_credentials(server, fatal, kind, tmp_path):
    """When the token of a blocked leader expires, no exec plugin or hook should be called, and the leader should end."""
    plugin, hook_calls = kubeconfigs.Plugin(tmp_path / "plugin", token="old"), []
    if kind == "plugin":
        client = connect(kubeconfigs.write(tmp_path / "config", server.url, me=plugin.user))
    else:
        client = open_client("kubernetes_asyncio", server.url, token="old", refresh_api_key_hook=hook_calls.append)

    def expire():
        plugin.answers(token="new")
        server.tokens = {"new"}
        hook_calls.clear()

    async with client as api:
        assert "401" in await ends(api, fatal, expire)
    assert (len(plugin.calls), hook_calls) == (kind == "plugin", [])


class Subclass(ApiClient):
    __module__ = "kubernetes_helpers"


class Wrapper:
    def __init__(self, api):
        self.call_api = api.call_api


@in_real_time
@pytest.mark.parametrize(
    "kind",
    ["subclass", "wrapper", "replaced method", "custom session", pytest.param("middleware", marks=needs_official)],
)
async def test_customized_client_is_not_bypassed(server, fatal, kind):
    """When the program has customized its client with code, the thread should send nothing, and a blocked leader should end."""
    if kind == "middleware":
        settings = {"middlewares": [lambda request, send: send(request)]}
        client = open_client("kubernetes.aio", server.url, client_session_kwargs=settings)
    else:
        client = (Subclass if kind == "subclass" else ApiClient)(Configuration(host=server.url))
    async with client as api:
        if kind == "replaced method":
            api.call_api = lambda *args, **kwargs: ApiClient.call_api(api, *args, **kwargs)
        if kind == "custom session":
            await api.rest_client.pool_manager.close()
            api.rest_client.pool_manager = aiohttp.ClientSession()
        await ends(Wrapper(api) if kind == "wrapper" else api, fatal, server.requests.clear)
    assert lease_requests(server) == []


# ---------------------------------------------------------------- a leader whose loop is running


@in_real_time
async def test_healthy_leader_sends_only_the_loops_requests(server, api, fatal, caplog):
    """When the event loop runs, the leader should read the Lease once, and then only write it."""
    async with elector(api, fatal).lead():
        await asyncio.sleep(RENEW_DEADLINE)
    methods = [method for method, _ in itertools.groupby(request.method for request in lease_requests(server))]
    assert methods[:3] == ["GET", "POST", "PUT"]
    assert len([request for request in lease_requests(server) if request.method == "GET"]) <= 2  # the release may read
    assert warnings(caplog) == []


@in_real_time
async def test_stalled_server_is_not_blamed_on_the_program(server, api, fatal, caplog):
    """When the server stalls just after a short block, and then recovers, no warning should blame the event loop."""
    async with elector(api, fatal).lead() as leadership:
        stall = server.faults.add(match(resource=LEASES), faults.Delay(0.2), faults.Answer(503), times=None)
        time.sleep(RENEW_DEADLINE / 5)
        await asyncio.sleep(RENEW_DEADLINE / 5)
        server.faults.remove(stall)
        await asyncio.sleep(RENEW_DEADLINE)
        leadership.check()
    assert "could not renew" in caplog.text
    assert "blocked" not in caplog.text


@in_real_time
@pytest.mark.parametrize("keeps", [True, False])
async def test_term_ends_while_the_threads_write_is_in_flight(server, api, fatal, keeps):
    """When the block ends during a write of the thread, the Lease should be released unless `keep_lease` was called."""
    arrived, answered = threading.Event(), threading.Event()

    async def hold(_exchange, proceed):
        arrived.set()
        await asyncio.sleep(0.3)
        try:
            await proceed()
        finally:
            answered.set()

    async with elector(api, fatal).lead() as leadership:
        server.faults.add(match("update", LEASES), hold)
        assert arrived.wait(60)
        if keeps:
            leadership.keep_lease()
    assert answered.wait(60)
    assert record(server)["holderIdentity"] == ("me" if keeps else "")


@in_real_time
async def test_lease_is_released_right_after_a_long_block(server, api, fatal, monkeypatch):
    """When the block ends after so many renewals by the thread that the loop's last record is forgotten, the Lease should
    be released.
    """
    monkeypatch.setattr("informer.controller._leaderelection.lease.deque", lambda maxlen: deque(maxlen=6))
    async with elector(api, fatal).lead():
        time.sleep(LONG_BLOCK)
    assert record(server)["holderIdentity"] == ""


def stand_ins():
    return [thread for thread in threading.enumerate() if thread.name == "stand-in for the lease default/operator"]


@pytest.mark.real_time
async def test_thread_ends_with_the_term(api, fatal):
    """When the term ends, the thread should end too."""
    async with elector(api, fatal).lead():
        threads = stand_ins()
    for thread in threads:
        thread.join(60)
    assert threads
    assert stand_ins() == []


async def test_virtual_time_gets_no_thread(api):
    """When the leader runs on virtual time, it should start no thread that renews the Lease."""
    before = stand_ins()
    async with LeaderElector(api, "operator").lead():
        assert set(stand_ins()) <= set(before)


@in_real_time
async def test_gevent_gets_no_thread(server, tmp_path):
    """When gevent has patched the process, the leader should lead without the thread."""
    pytest.importorskip("gevent")
    program = f"""
from gevent import monkey; monkey.patch_all()
import asyncio, sys, threading
from informer import connect
from informer.controller import LeaderElector

async def main():
    async with connect({str(server.kubeconfig(tmp_path / "config"))!r}) as api, LeaderElector(api, "operator").lead():
        assert not [thread for thread in threading.enumerate() if "stand-in" in thread.name]

asyncio.run(main())
"""
    child = await asyncio.create_subprocess_exec(sys.executable, "-c", program, stderr=asyncio.subprocess.PIPE)
    _, errors = await finished(child)
    assert child.returncode == 0, errors.decode()


@in_real_time
async def test_lease_is_not_renewed_for_a_closed_loop(server, tmp_path):
    """When the event loop is closed inside a `lead` block and the process lives on, the thread should send nothing."""
    program = f"""
import asyncio, os, time
from informer import connect
from tests.controller.leaderelection.short_terms import elector

async def main():
    async with connect({str(server.kubeconfig(tmp_path / "config"))!r}) as api, elector(api, lambda _: os._exit(3)).lead():
        asyncio.get_running_loop().stop()
        await asyncio.Event().wait()

loop = asyncio.new_event_loop()
leader = loop.create_task(main())
loop.run_forever()
loop.close()
time.sleep({2 * LEASE_DURATION})
"""
    child = await asyncio.create_subprocess_exec(sys.executable, "-c", program, stderr=asyncio.subprocess.PIPE)
    _, errors = await finished(child)
    assert child.returncode == 3, errors.decode()
    assert record(server)["renewTime"] == record(server)["acquireTime"]
