"""Leader election over HTTP, with both clients. `test_leaderelection_simulation.py` covers random orders of events."""

import asyncio
import doctest
import json
import logging
import random
import re
import socket
import sys
import threading
import time
import traceback
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

from informer import Resource, connect
from informer.controller import LeaderElector, Leadership, Manager, NotLeaderError
from informer.controller._leaderelection import elector as leaderelection
from informer.testing import End, FakeApiServer, faults, match
from tests.clients import CLIENTS, open_client
from tests.processes import finished

from .election import Answer, Server, World

LEASES = Resource("coordination.k8s.io", "v1", "leases", kind="Lease")


def now() -> float:
    return asyncio.get_running_loop().time()


@pytest.fixture
async def server() -> AsyncIterator[FakeApiServer]:
    async with FakeApiServer([LEASES]) as made:
        yield made


@pytest.fixture(params=CLIENTS)
async def api(server: FakeApiServer, request: pytest.FixtureRequest) -> AsyncIterator[Any]:
    async with open_client(request.param, server.url) as made:
        yield made


def lease(server: FakeApiServer) -> dict[str, Any]:
    return server.get(LEASES, "operator", namespace="default")["spec"]


def hold(server: FakeApiServer, holder: str = "go", seconds: int = 15) -> None:
    """As another process."""
    spec = {"holderIdentity": holder, "leaseDurationSeconds": seconds, "leaseTransitions": 4}
    server.create(LEASES, {"metadata": {"name": "operator", "namespace": "default"}, "spec": spec})


class Candidate:
    """Leads until it is told to stop, in a task of its own."""

    def __init__(self, api: Any, **settings: Any) -> None:
        self.elector = LeaderElector(api, "operator", **settings)
        self.since: float | None = None
        self.until: float | None = None
        self.leadership: Leadership | None = None
        self.stop = asyncio.Event()
        self.task = asyncio.create_task(self._run())

    async def _run(self) -> None:
        async with self.elector.lead() as self.leadership:
            self.since = now()
            try:
                await self.stop.wait()
            finally:
                self.until = now()


@asynccontextmanager
async def candidates(*apis: Any, **settings: Any) -> AsyncIterator[list[Candidate]]:
    made = [Candidate(api, **settings) for api in apis]
    try:
        yield made
    finally:
        for one in made:
            one.task.cancel()
        await asyncio.gather(*(one.task for one in made), return_exceptions=True)


@pytest.mark.long
async def test_standby_takes_over_a_released_lease(server: FakeApiServer, api: Any) -> None:
    """When the leader shuts down cleanly, it should release the Lease, and a standby replica should become the leader
    within one retry period.
    """
    async with candidates(api, api) as both:
        await asyncio.sleep(60)
        first, second = sorted(both, key=lambda one: one.since is None)
        assert first.since is not None
        assert second.since is None
        assert lease(server)["holderIdentity"] == first.elector.identity
        first.stop.set()
        await first.task
        released = now()
        assert lease(server)["holderIdentity"] == ""
        await asyncio.sleep(2.1)
        assert second.since is not None
        assert second.since <= released + 2
        assert lease(server)["leaseTransitions"] == 1


@pytest.mark.quick_cases(2)
@pytest.mark.parametrize("error", [ValueError("a bug"), asyncio.CancelledError(), KeyboardInterrupt()])
async def test_lease_is_released_if_the_block_raises(server: FakeApiServer, api: Any, error: BaseException) -> None:
    """When the code inside `async with elector.lead()` raises, the elector should release the Lease and propagate the
    same exception.
    """
    with pytest.raises(type(error)) as caught:
        async with LeaderElector(api, "operator").lead():
            raise error
    assert caught.value is error
    assert lease(server)["holderIdentity"] == ""


async def test_lease_has_the_fields_that_client_go_writes(server: FakeApiServer, api: Any) -> None:
    """When `LeaderElector` acquires, renews and releases a Lease, it should write the same fields in the same format as
    client-go does.
    """
    hold(server, "")
    async with LeaderElector(api, "operator", identity="me").lead():
        first = lease(server)
        await asyncio.sleep(3)
        second = lease(server)
    moment = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{6}Z")
    assert sorted(first) == ["acquireTime", "holderIdentity", "leaseDurationSeconds", "leaseTransitions", "renewTime"]
    assert (first["holderIdentity"], first["leaseDurationSeconds"], first["leaseTransitions"]) == ("me", 15, 5)
    assert moment.fullmatch(first["acquireTime"])
    assert first["acquireTime"] == first["renewTime"]
    assert second["renewTime"] > first["renewTime"]
    assert second == {**first, "renewTime": second["renewTime"]}
    released = lease(server)
    assert released["acquireTime"] == released["renewTime"] > second["renewTime"]
    assert {**released, "acquireTime": "", "renewTime": ""} == {
        "holderIdentity": "",
        "leaseDurationSeconds": 1,
        "leaseTransitions": 5,
        "acquireTime": "",
        "renewTime": "",
    }


@pytest.mark.long
async def test_renewals_keep_the_labels_of_the_lease(server: FakeApiServer, api: Any) -> None:
    """When another client adds a label to the Lease, the leader should keep renewing the Lease without removing the
    label.
    """
    hold(server, "")
    async with LeaderElector(api, "operator").lead():
        server.patch(LEASES, "operator", {"metadata": {"labels": {"team": "shop"}}}, namespace="default")
        await asyncio.sleep(30)
    assert server.get(LEASES, "operator", namespace="default")["metadata"]["labels"] == {"team": "shop"}


@pytest.mark.long
@pytest.mark.parametrize("renewing", [True, False])
async def test_standby_waits_for_the_holders_lease_duration(server: FakeApiServer, api: Any, renewing: bool) -> None:
    """When another process holds the Lease with a leaseDurationSeconds of 30, a standby should wait until it has seen
    no renewal for a full 30 s, and then take over.
    """
    hold(server, seconds=30)
    start = now()
    async with candidates(api) as [standby]:
        for number in range(20 if renewing else 0):
            await asyncio.sleep(5)
            # A clock that is years off: only that it changes counts.
            patch = {"spec": {"renewTime": f"1999-01-01T00:00:{number:02}.000000Z"}}
            server.patch(LEASES, "operator", patch, namespace="default")
        renewed = now()
        await asyncio.sleep(29.9)
        assert standby.since is None
        await asyncio.sleep(5)
        assert standby.since is not None
        assert renewed + 30 <= standby.since <= renewed + 34
    assert renewed - start == (100 if renewing else 0)


TROUBLES: dict[str, faults.Fault] = {
    "reset": faults.NoAnswer(End.RESET),
    "silence": faults.NoAnswer(),
    "429": faults.status_answer(429, "TooManyRequests", "slow down", retry_after=60),
    "401": faults.status_answer(401, "Unauthorized", "who?"),
    "403": faults.status_answer(403, "Forbidden", "no"),
    "404": faults.Answer(404, "404 page not found", content_type="text/plain"),
    "409": faults.status_answer(409, "Conflict", "changed"),
    "503": faults.Answer(503, "<html>down</html>", content_type="text/html"),
    "login page": faults.Answer(200, "<html>log in</html>", content_type="text/html"),
    "no lease": faults.Answer(200, [1]),
    "redirect": faults.Answer(302, "", headers={"Location": "/login"}),
}


@pytest.mark.long
@pytest.mark.parametrize("trouble", TROUBLES)
async def test_leader_survives_renewal_failures_within_the_deadline(
    server: FakeApiServer, api: Any, trouble: str
) -> None:
    """When Lease renewals fail or hang but recover before the renew deadline, the leader should keep its leadership."""
    async with candidates(api) as [leader]:
        await asyncio.sleep(5)
        for _ in range(3):
            rule = server.faults.add(match(resource=LEASES), TROUBLES[trouble], times=None)
            await asyncio.sleep(4.5)
            server.faults.remove(rule)
            await asyncio.sleep(10)
        assert leader.until is None


@pytest.mark.quick_cases(1)
async def test_outage_cancels_the_block_at_the_renew_deadline(server: FakeApiServer, api: Any) -> None:
    """When no Lease renewal succeeds before the renew deadline, `LeaderElector` should cancel the body of `async with
    elector.lead()`, raise NotLeaderError, and leave the Lease to expire.
    """
    async with candidates(api) as [leader]:
        await asyncio.sleep(5)
        [*_, renewal] = server.requests
        await server.stop()
        with pytest.raises(NotLeaderError, match="default/operator was lost: not renewed for 10 s .*Connect"):
            await leader.task
        assert leader.until == pytest.approx(renewal.time + 10, abs=0.01)
        assert leader.leadership is not None
        with pytest.raises(NotLeaderError):
            leader.leadership.check()
        await server.start()
        await asyncio.sleep(1)
        assert lease(server)["holderIdentity"] == leader.elector.identity


async def slow_answer(exchange: faults.Exchange, proceed: faults.Proceed) -> None:
    """It is done at once, and the answer comes 4 s later."""

    async def hold_back(data: bytes, send: Callable[[bytes], Awaitable[None]]) -> None:
        await asyncio.sleep(4)
        await send(data)

    exchange._filters.append(hold_back)
    await proceed()


@pytest.mark.long
@pytest.mark.parametrize("kind", ["held", "dropped", "answers lost", "refused"])
async def test_leader_survives_a_stall_that_ends_before_the_deadline(server: FakeApiServer, kind: str) -> None:
    """When Lease requests hang or fail for several seconds but the server recovers before the renew deadline, however
    narrowly, `LeaderElector` should remain the leader.
    """

    async def stall(exchange: faults.Exchange, proceed: faults.Proceed) -> None:
        fault = {
            "held": faults.Delay(end - now()),
            "dropped": faults.NoAnswer(),
            "answers lost": faults.Cut(after_bytes=0, then=End.STALL),
            "refused": TROUBLES["503"],
        }[kind]
        await fault(exchange, proceed)

    end = 0.0
    server.faults.add(match(resource=LEASES, when=lambda _request: now() < end), stall, times=None)
    async with server.api_client() as api, LeaderElector(api, "operator").lead() as leadership:
        for since_renewal, seconds in [(0.1, 5.5), (1.9, 5.5), (1.0, 7.0), (1.99, 7.8), (1.0, 8.8), (0.01, 9.8)]:
            await asyncio.sleep(server.requests[-1].time + 2 + since_renewal - now())
            end = now() + seconds
            await asyncio.sleep(seconds + 5)
            leadership.check()
    assert (lease(server)["holderIdentity"], lease(server)["leaseTransitions"]) == ("", 0)


@pytest.mark.long
@pytest.mark.parametrize("fault", [faults.Delay(2.5), faults.Delay(4.5), slow_answer], ids=["2.5", "4.5", "answer"])
async def test_leader_survives_overlapping_slow_renewals(server: FakeApiServer, api: Any, fault: faults.Fault) -> None:
    """When every Lease request takes longer than `retry_period`, so that renewal attempts overlap, `LeaderElector`
    should remain the leader.
    """
    async with LeaderElector(api, "operator").lead() as leadership:
        rule = server.faults.add(match(resource=LEASES), fault, times=None)
        await asyncio.sleep(40)
        leadership.check()
        server.faults.remove(rule)
    await server.wait_until(lambda: server.open_connections == 0, timeout=10)


@pytest.mark.long
async def test_response_just_before_the_deadline_renews_the_lease(
    server: FakeApiServer, api: Any, caplog: pytest.LogCaptureFixture
) -> None:
    """When a Lease renewal is so slow that it succeeds only just before the renew deadline, the leader should keep its
    leadership.
    """
    async with LeaderElector(api, "operator").lead() as leadership:
        server.faults.add(match("update", LEASES), faults.Delay(7.9))
        rule = server.faults.add(match("get", LEASES), faults.NoAnswer(), times=None)
        await asyncio.sleep(15)
        leadership.check()
        server.faults.remove(rule)
    assert caplog.text.count("tries again: no answer") == 1


@pytest.mark.long
async def test_leader_survives_many_failed_renewals_within_the_deadline(server: FakeApiServer) -> None:
    """When over a hundred Lease renewals in a row get a 503, but the server recovers before the renew deadline, the
    leader should keep its leadership.
    """
    async with server.api_client() as api, LeaderElector(api, "operator", retry_period=0.05).lead() as leadership:
        rule = server.faults.add(match("update", LEASES), TROUBLES["503"], times=110)
        await asyncio.sleep(6)
        leadership.check()
        assert rule.left == 0


async def test_rejected_renewals_cause_few_requests_and_log_lines(
    server: FakeApiServer, caplog: pytest.LogCaptureFixture
) -> None:
    """When every request for the Lease gets a 429, the leader should not flood the server or the log. It should send at
    most ten requests and log "could not renew" only twice.
    """
    with pytest.raises(NotLeaderError):
        async with server.api_client() as api, LeaderElector(api, "operator").lead():
            rule = server.faults.add(match(resource=LEASES), TROUBLES["429"], times=None)
            await asyncio.sleep(60)
    assert rule.hits <= 10
    assert caplog.text.count("could not renew") == 2


@pytest.mark.long
async def test_deadline_counts_from_when_the_renewal_was_sent(server: FakeApiServer, api: Any) -> None:
    """When the last successful Lease renewal had a slow response, the leader should step down 10 s (the renew deadline)
    after it sent that request, and not 10 s after the response.
    """
    async with candidates(api) as [leader]:
        await asyncio.sleep(5)
        server.faults.add(match("update", LEASES), slow_answer)
        server.faults.add(match(resource=LEASES), faults.status_answer(503, "", "down"), times=None)
        renewed = len(server.requests)
        with pytest.raises(NotLeaderError, match="503"):
            await leader.task
        assert leader.until == pytest.approx(server.requests[renewed].time + 10, abs=0.01)


@pytest.mark.long
async def test_standby_counts_the_duration_from_the_response(server: FakeApiServer, api: Any) -> None:
    """When a standby's first GET of another replica's Lease takes 4 s, the standby should wait a full lease duration
    from the response, and not from the request, before it takes over.
    """
    hold(server)
    server.faults.add(match("get", LEASES), faults.Delay(4))
    start = now()
    async with candidates(api) as [standby]:
        await asyncio.sleep(30)
        assert standby.since is not None
        assert start + 4 + 15 <= standby.since <= start + 4 + 15 + 2


@pytest.mark.quick_cases(1)
async def test_a_lost_lease_is_not_released(server: FakeApiServer, api: Any) -> None:
    """When a leader misses its renew deadline, it should leave the Lease to expire instead of releasing it, because the
    program's threads may still be writing.
    """
    async with candidates(api) as [leader]:
        await asyncio.sleep(5)
        end = server.requests[-1].time + 9.99
        down = match(resource=LEASES, when=lambda _request: now() < end)
        server.faults.add(down, faults.status_answer(503, "", "down"), times=None)
        with pytest.raises(NotLeaderError):
            await leader.task
        assert lease(server)["holderIdentity"] == leader.elector.identity


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("steps", range(6))
async def test_opting_out_of_lease_release_survives_a_double_cancellation(
    server: FakeApiServer, api: Any, steps: int
) -> None:
    """When a leader has opted out of releasing its Lease on shutdown, the Lease should still name it as the holder
    after its task is cancelled twice in quick succession.
    """
    async with candidates(api) as (one,):
        await asyncio.sleep(5)
        assert one.leadership is not None
        one.leadership.keep_lease()
        one.task.cancel()
        for _ in range(steps):
            await asyncio.sleep(0)
        one.task.cancel()
        await asyncio.wait([one.task])
    assert lease(server)["holderIdentity"] == one.elector.identity


async def test_leader_stops_if_another_process_holds_the_lease(server: FakeApiServer, api: Any) -> None:
    """When the Lease is deleted and recreated with another holder, the previous leader should raise NotLeaderError at
    its next renewal.
    """
    async with candidates(api) as [leader]:
        await asyncio.sleep(5)
        server.delete(LEASES, "operator", namespace="default")
        hold(server, "go")
        deleted = now()
        with pytest.raises(NotLeaderError, match="'go' holds it"):
            await leader.task
        assert now() <= deleted + 4
        assert lease(server)["holderIdentity"] == "go"


@pytest.mark.long
async def test_leader_recreates_a_deleted_lease(server: FakeApiServer, api: Any) -> None:
    """When the Lease is deleted and no other candidate acquires it, the leader should recreate the Lease and keep its
    leadership.
    """
    async with candidates(api) as [leader]:
        await asyncio.sleep(5)
        server.delete(LEASES, "operator", namespace="default")
        await asyncio.sleep(60)
        assert leader.until is None
        assert lease(server)["holderIdentity"] == leader.elector.identity


@pytest.mark.long
async def test_only_one_of_two_candidates_with_the_same_identity_leads(server: FakeApiServer, api: Any) -> None:
    """When two candidates compete for a Lease with the same holder identity, exactly one of them should become the
    leader.
    """
    async with candidates(api, api, identity="pod-0") as both:
        await asyncio.sleep(60)
        assert [one.since is None for one in both].count(True) == 1


@pytest.mark.long
async def test_leader_survives_lost_responses(server: FakeApiServer, api: Any) -> None:
    """When the API server stores Lease renewals but its responses are repeatedly lost, the leader should keep its
    leadership.
    """
    async with candidates(api) as [leader]:
        await asyncio.sleep(5)
        for _ in range(10):
            server.faults.add(match("update", LEASES), faults.Cut(after_bytes=0, then=End.RESET))
            await asyncio.sleep(6)
        assert leader.until is None


@pytest.mark.long
@pytest.mark.parametrize("package", CLIENTS)
async def test_lease_is_renewed_despite_an_exhausted_connection_pool(server: FakeApiServer, package: str) -> None:
    """When a hanging request occupies the only connection in the API client's pool, `LeaderElector` should still
    acquire and renew the Lease.
    """
    async with open_client(package, server.url, connection_pool_maxsize=1) as api:
        server.faults.add(match("list", LEASES), faults.NoAnswer())
        path, arguments = LEASES.path("default"), {"auth_settings": ["BearerToken"]}
        if hasattr(api, "param_serialize"):
            call = api.call_api(*await api.param_serialize("GET", path, **arguments))
        else:
            call = api.call_api(path, "GET", **arguments, _preload_content=False)
        silent = asyncio.create_task(call)
        async with candidates(api) as [leader]:
            await asyncio.sleep(60)
            assert leader.since is not None
            assert leader.until is None
        silent.cancel()
        await asyncio.wait([silent])


@pytest.mark.long
async def test_elector_accepts_a_wrapped_client(server: FakeApiServer, api: Any) -> None:
    """When `LeaderElector` is given a wrapper that delegates to an ApiClient, the elector should acquire and renew the
    Lease as usual, and leave the ApiClient open afterwards.
    """

    class Wrapper:
        def __init__(self) -> None:
            self._inner = api

        def __getattr__(self, name: str) -> Any:
            return getattr(self._inner, name)

    async with LeaderElector(Wrapper(), "operator").lead():
        await asyncio.sleep(30)
    async with LeaderElector(api, "operator").lead():  # and the client is still open
        assert lease(server)["leaseTransitions"] == 1


@pytest.mark.long
async def test_silent_connection_is_replaced_before_the_deadline(server: FakeApiServer, api: Any) -> None:
    """When a Lease renewal never gets a response, `LeaderElector` should retry over a new connection before the renew
    deadline, and remain the leader.
    """
    async with candidates(api) as [leader]:
        for _ in range(5):
            await asyncio.sleep(15)
            server.faults.add(match(resource=LEASES), faults.NoAnswer())
        await asyncio.sleep(15)
        assert leader.until is None


@pytest.mark.quick_cases(1)
async def test_leaving_the_election_closes_all_connections(server: FakeApiServer, api: Any) -> None:
    """When a leader and its standby replicas stop taking part in leader election, they should leave no connection to
    the API server open.
    """
    async with LeaderElector(api, "operator").lead():
        async with candidates(api, api):
            await asyncio.sleep(10)
            assert server.open_connections == 3
    await server.wait_until(lambda: server.open_connections == 0, timeout=5)


async def test_cancelled_candidate_does_not_leave_the_lease_held(server: FakeApiServer, api: Any) -> None:
    """When a candidate is cancelled while it creates the Lease, the next candidate should not have to wait for an
    expiry.
    """
    server.faults.add(match("create", LEASES), faults.Delay(1))
    async with candidates(api) as [standby]:
        await asyncio.sleep(0.5)
        standby.task.cancel()
        await asyncio.wait([standby.task])
    start = now()
    async with LeaderElector(api, "operator").lead():
        assert now() <= start + 3


async def test_lease_is_released_despite_a_late_renewal() -> None:
    """When a leader is stepping down and a delayed renewal reaches the server between its final read and update of the
    Lease, `LeaderElector` should still release the Lease.
    """
    server = Server(World(), random.Random(0))
    under_way: list[Any] = []

    class Api:
        async def call_api(self, path: str, method: str, /, *_: Any, body: Any = None, **_more: Any) -> Any:
            if method == "PUT" and body["spec"]["holderIdentity"] and not under_way:
                under_way.append(body)
                await asyncio.sleep(60)
            answer = Answer(*server.handle(method, body))
            if method == "GET" and under_way and under_way[0]:
                server.handle("PUT", under_way[0])
                under_way[0] = None
            return answer

    async with LeaderElector(Api(), "operator").lead():
        await asyncio.sleep(3)
    assert under_way == [None]
    assert server.lease is not None
    assert server.lease["spec"]["holderIdentity"] == ""


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    "trouble",
    [
        faults.status_answer(429, "TooManyRequests", "slow down", retry_after=1),
        faults.status_answer(500, "InternalError", "etcdserver: leader changed"),
        faults.Cut(after_bytes=0),
    ],
    ids=["overloaded", "error", "connection cut"],
)
@pytest.mark.parametrize("verb", ["get", "update"])
async def test_failed_release_is_retried(server: FakeApiServer, api: Any, trouble: Any, verb: str) -> None:
    """When a leader steps down and its first attempt to release the Lease fails, the leader should try again and
    release the Lease.
    """
    async with LeaderElector(api, "operator").lead():
        server.faults.add(match("update", LEASES), trouble, times=1)
        if verb == "get":
            server.faults.add(match("get", LEASES), trouble, times=1)
    assert lease(server)["holderIdentity"] == ""


async def test_release_gives_up_on_a_silent_server(server: FakeApiServer, api: Any) -> None:
    """When a leader tries to release its Lease and the API server does not respond, the leader should give up within
    six seconds.
    """
    async with LeaderElector(api, "operator").lead():
        server.faults.add(match(resource=LEASES), faults.NoAnswer(), times=None)
        start = now()
    assert now() <= start + 6


async def test_check_raises_after_the_loop_was_blocked_past_the_deadline(server: FakeApiServer, api: Any) -> None:
    """When the event loop was blocked past the renew deadline, `leadership.check()` should raise NotLeaderError
    immediately, although no timer has had a chance to fire.
    """
    loop = asyncio.get_running_loop()
    with pytest.raises(NotLeaderError, match="not renewed for 10 s"):
        async with LeaderElector(api, "operator").lead() as leadership:
            leadership.check()
            loop._jump(9.9)  # type: ignore[attr-defined]
            leadership.check()
            loop._jump(0.2)  # type: ignore[attr-defined]
            leadership.check()


async def test_check_raises_after_the_block_has_ended(server: FakeApiServer, api: Any) -> None:
    """When `leadership.check()` is called inside `async with elector.lead()`, even from another thread, it should
    return normally. After that block, it should raise NotLeaderError.
    """
    async with LeaderElector(api, "operator").lead() as leadership:
        await asyncio.to_thread(leadership.check)
    with pytest.raises(NotLeaderError, match="given back"):
        leadership.check()


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("error", [None, ValueError("while cleaning up")])
async def test_lost_lease_is_raised_despite_a_swallowed_cancellation(
    server: FakeApiServer, api: Any, error: Exception | None
) -> None:
    """When the Lease is lost, `async with elector.lead()` should raise NotLeaderError, even if its body swallows the
    cancellation or raises a different error.
    """
    with pytest.raises(NotLeaderError) as caught:
        async with LeaderElector(api, "operator").lead():
            await server.stop()
            try:
                await asyncio.sleep(60)
            except asyncio.CancelledError:
                if error is not None:
                    raise error from None
    assert error is None or caught.value.__cause__ is error


async def test_cancelled_leader_reports_a_release_that_times_out(server, api, caplog):
    """When a leader is cancelled and the release of its Lease gets no response, it should log that, close its
    connections, and end as cancelled.
    """
    async with candidates(api) as [leader]:
        await asyncio.sleep(1)
        server.faults.add(match(), faults.NoAnswer(), times=None)
    assert leader.task.cancelled()
    assert "was not released, and runs out in 15 s" in caplog.text
    await server.wait_until(lambda: server.open_connections == 0)


@pytest.mark.quick_cases(1)
async def test_traceback_of_a_lost_lease_omits_the_cancellation(server: FakeApiServer, api: Any) -> None:
    """When the leader loses its Lease, `async with elector.lead()` should raise NotLeaderError with no chained
    exception. The CancelledError that interrupts the leader's work is an internal detail.
    """
    with pytest.raises(NotLeaderError) as caught:
        async with LeaderElector(api, "operator").lead():
            await server.stop()
            await asyncio.sleep(60)
    assert "".join(traceback.format_exception(caught.value)).count("Traceback") == 1


@pytest.mark.quick_cases(1)
async def test_outer_cancellation_wins_over_a_lost_lease(server: FakeApiServer, api: Any) -> None:
    """When a leader's asyncio task is cancelled just as the renew deadline passes, the task should end with
    CancelledError instead of NotLeaderError.
    """
    async with candidates(api) as [leader]:
        await asyncio.sleep(5)
        [*_, renewal] = server.requests
        await server.stop()
        asyncio.get_running_loop().call_at(renewal.time + 10, leader.task.cancel)
        await asyncio.wait([leader.task])
        assert leader.task.cancelled()
        assert leader.until == pytest.approx(renewal.time + 10, abs=0.01)


@pytest.mark.long
async def test_standby_logs_the_holder_once(server: FakeApiServer, api: Any, caplog: pytest.LogCaptureFixture) -> None:
    """When another process holds the Lease, a waiting candidate should log the holder's identity only once."""
    caplog.set_level("INFO")
    hold(server, seconds=3600)
    async with candidates(api):
        await asyncio.sleep(60)
    assert [one.getMessage() for one in caplog.records if "'go' holds it" in one.getMessage()] != []
    assert len([one for one in caplog.records if one.name == "informer.leaderelection"]) == 1


@pytest.mark.long
async def test_standby_logs_a_missing_permission_once(
    server: FakeApiServer, api: Any, caplog: pytest.LogCaptureFixture
) -> None:
    """When a leader election candidate lacks the RBAC permission to read Leases, it should log the 403 once instead of
    at every retry.
    """
    server.forbid(LEASES)
    async with candidates(api):
        await asyncio.sleep(60)
    [record] = [one for one in caplog.records if one.name == "informer.leaderelection" and one.levelno >= 30]
    assert "403 Forbidden" in record.getMessage()


@pytest.mark.parametrize(
    ("wrong", "message"),
    [
        ({"lease_duration": 10}, "renew_deadline < lease_duration"),
        ({"retry_period": 9.0}, "renew_deadline < lease_duration"),
        ({"retry_period": 0}, "renew_deadline < lease_duration"),
        ({"lease_duration": 15.5}, "a whole number of seconds"),
        ({"identity": ""}, "identity must not be empty"),
        ({"identity": " "}, "identity must not be empty"),
        ({"namespace": "a/b"}, "namespace"),
        ({"name": ""}, "needs a name"),
        ({"name": "Website_Operator"}, "try 'website-operator'"),
    ],
)
async def test_invalid_settings_raise_value_error(server: FakeApiServer, wrong: dict[str, Any], message: str) -> None:
    """When `LeaderElector` gets invalid settings, such as an empty identity or a `lease_duration` no longer than
    `renew_deadline`, its constructor should raise ValueError.
    """
    async with server.api_client() as api:
        with pytest.raises(ValueError, match=message):
            LeaderElector(api, **{"name": "operator", **wrong})


async def test_defaults_are_a_unique_identity_and_the_pods_namespace(
    server: FakeApiServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """When `LeaderElector` is created without `identity` and `namespace`, it should use the hostname plus a unique
    suffix as its identity, and the pod's namespace for the Lease.
    """
    async with server.api_client() as api:
        one, other = (LeaderElector(api, "operator") for _ in range(2))
        assert one.identity != other.identity
        assert one.identity.startswith(f"{socket.gethostname()}_")
        assert "default/operator" in repr(one)
        file = tmp_path / "namespace"
        file.write_text("shop\n")
        monkeypatch.setattr(leaderelection, "_NAMESPACE_FILE", file)
        assert "shop/operator" in repr(LeaderElector(api, "operator"))


@pytest.mark.quick_cases(2)
@pytest.mark.parametrize("lazy_api", [False, True])
@pytest.mark.parametrize(
    ("context", "pod", "is_ambiguous"), [("ops", "", True), ("default", "", False), ("ops", "default", False)]
)
async def test_ambiguous_namespace_of_the_lease_is_rejected(
    server, tmp_path, monkeypatch, lazy_api, context, pod, is_ambiguous
):
    """When the Lease would be in `default` outside a cluster although the kubeconfig names another namespace, the manager
    should raise before it writes a Lease. Otherwise, the Lease should be in `default`.
    """
    kubeconfig = server.kubeconfig(tmp_path / "kubeconfig")
    config = json.loads(kubeconfig.read_text())
    config["contexts"][0]["context"]["namespace"] = context
    kubeconfig.write_text(json.dumps(config))
    monkeypatch.setenv("KUBECONFIG", str(kubeconfig))
    monkeypatch.setattr(leaderelection, "_NAMESPACE_FILE", tmp_path / "namespace")
    if pod:
        (tmp_path / "namespace").write_text(pod)

    manager = Manager("operator", leader_election=True, lazy_api=lazy_api, port=None, handle_signals=False)
    if is_ambiguous:
        with pytest.raises(ValueError, match=r"LeaderElector\(api, 'operator', namespace=…\)"):
            await manager.start()
        assert server.objects(LEASES) == []
        async with connect() as api:
            LeaderElector(api, "operator", namespace="default")
        return
    await manager.start()
    await asyncio.sleep(10)
    await manager.stop()
    assert [lease["metadata"]["namespace"] for lease in server.objects(LEASES)] == ["default"]


# ---------------------------------------------------------------- the end of the process

SHORT = {"lease_duration": 2, "renew_deadline": 0.6, "retry_period": 0.2}


def block(until: threading.Event) -> None:
    until.wait(10)


def block_with_the_log(until: threading.Event) -> None:
    """As code does that writes into a full pipe."""
    handler, log = logging.StreamHandler(), logging.getLogger("informer.leaderelection")
    log.addHandler(handler)
    handler.acquire()
    try:
        until.wait(10)
    finally:
        handler.release()
        log.removeHandler(handler)


@pytest.mark.long
@pytest.mark.real_time
@pytest.mark.parametrize("blocking", [block, block_with_the_log])
async def test_blocked_leader_calls_on_fatal_before_the_lease_expires(
    server: FakeApiServer, blocking: Callable[[threading.Event], None]
) -> None:
    """When the leader blocks the event loop and so cannot renew its Lease, `LeaderElector` should call `on_fatal`,
    which by default ends the process, before a standby could take over.
    """
    ended, reasons = threading.Event(), []

    def on_fatal(reason: str) -> None:
        reasons.append((time.monotonic(), reason))
        ended.set()

    async with server.api_client() as api:
        with pytest.raises(NotLeaderError):
            async with LeaderElector(api, "operator", on_fatal=on_fatal, **SHORT).lead():
                start = time.monotonic()
                blocking(ended)
                await asyncio.sleep(1)
    [(moment, reason)] = reasons
    assert 0.6 < moment - start < 2
    assert "this process ends" in reason


@pytest.mark.long
@pytest.mark.real_time
async def test_blocked_leader_exits_with_status_1_by_default(server: FakeApiServer) -> None:
    """When a leader cannot renew its Lease because its event loop is blocked, the process should by default log that it
    is ending and exit with status 1.
    """
    program = f"""
import asyncio, time
from kubernetes_asyncio.client import ApiClient, Configuration
from informer.controller import LeaderElector

async def main():
    async with ApiClient(Configuration(host={server.url!r})) as api, LeaderElector(api, "operator", **{SHORT}).lead():
        time.sleep(60)

asyncio.run(main())
"""
    child = await asyncio.create_subprocess_exec(sys.executable, "-c", program, stderr=asyncio.subprocess.PIPE)
    _, errors = await finished(child)
    assert child.returncode == 1
    assert b"this process ends" in errors


@pytest.mark.long
async def test_real_pause_on_virtual_time_calls_only_an_explicit_on_fatal(
    server: FakeApiServer, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """When a test on virtual time pauses for longer than its Lease lasts, as at a breakpoint, it should stay the leader
    and not be terminated. An elector with `on_fatal` should still call that function.
    """
    exits, called = [], threading.Event()
    monkeypatch.setattr("os._exit", exits.append)
    async with server.api_client() as api, LeaderElector(api, "plain", **SHORT).lead() as leadership:
        longer = SHORT | {"lease_duration": 4}
        async with LeaderElector(api, "explicit", on_fatal=lambda _reason: called.set(), **longer).lead():
            assert called.wait(60)
        await asyncio.sleep(5)
        leadership.check()
    assert exits == []
    assert "default/plain was lost" not in caplog.text


def test_module_doctest_passes() -> None:
    """When the examples in the docstrings of `leaderelection` are run with doctest, they should pass."""
    assert doctest.testmod(leaderelection).failed == 0
    assert doctest.testmod(leaderelection).attempted > 0


def suspend(monkeypatch: pytest.MonkeyPatch, seconds: float) -> None:
    """Move every clock on but the monotonic one, as a suspension of the machine does."""
    read, wall = time.clock_gettime, time.time
    monkeypatch.setattr(time, "clock_gettime", lambda clock: read(clock) + seconds * (clock != time.CLOCK_MONOTONIC))
    monkeypatch.setattr(time, "time", lambda: wall() + seconds)


@pytest.mark.skipif(sys.platform != "linux", reason="imitates the clocks of Linux")
@pytest.mark.parametrize("moment", ["between renewals", "in a renewal"])
async def test_suspension_past_the_deadline_ends_the_leadership(
    server: FakeApiServer, api: Any, monkeypatch: pytest.MonkeyPatch, moment: str
) -> None:
    """When the leader's machine wakes from an hour of suspension, long after the renew deadline, the process should
    stop considering itself the leader at once and raise NotLeaderError.
    """
    fatal: list[str] = []
    async with candidates(api, on_fatal=fatal.append) as [leader]:
        await asyncio.sleep(1)
        if moment == "in a renewal":
            server.faults.add(match("update"), faults.Delay(1))
            await asyncio.sleep(1.5)
        suspend(monkeypatch, 3600)
        woke = now()
        assert leader.leadership is not None
        with pytest.raises(NotLeaderError, match="suspended for 3600 s"):
            leader.leadership.check()
        with pytest.raises(NotLeaderError, match="suspended for 3600 s"):
            await asyncio.wait_for(leader.task, 60)
    assert (now() - woke <= 2, fatal) == (True, [])


@pytest.mark.long
@pytest.mark.skipif(sys.platform != "linux", reason="imitates the clocks of Linux")
async def test_leader_survives_a_short_suspension_unless_renewals_are_failing(
    server: FakeApiServer, api: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """When the leader's machine is suspended for 5 s, the leader should stay in charge, unless failed Lease renewals
    and the suspension together exceed the renew deadline.
    """
    async with candidates(api) as [leader]:
        await asyncio.sleep(1)
        monkeypatch.setattr(time, "time", lambda wall=time.time: wall() + 1e6)
        suspend(monkeypatch, 5)
        await asyncio.sleep(60)
        assert leader.until is None
        server.faults.add(match("update"), faults.Answer(503), times=None)
        await asyncio.sleep(2)
        suspend(monkeypatch, 5)
        await asyncio.sleep(3.2)
        assert leader.until is not None


@pytest.mark.long
@pytest.mark.skipif(sys.platform != "linux", reason="imitates the clocks of Linux")
async def test_suspension_is_noticed_without_the_boottime_constant(api, monkeypatch):
    """When Python was built without `time.CLOCK_BOOTTIME`, the elector should lead, and still notice a suspension."""
    boottime, read = getattr(time, "CLOCK_BOOTTIME", 7), time.clock_gettime
    monkeypatch.delattr(time, "CLOCK_BOOTTIME", raising=False)
    with pytest.raises(NotLeaderError, match="suspended for 3600 s"):
        async with LeaderElector(api, "operator").lead() as leadership:
            await asyncio.sleep(60)
            leadership.check()
            monkeypatch.setattr(time, "clock_gettime", lambda clock: read(clock) + 3600 * (clock == boottime))
            await asyncio.sleep(3)
