"""What surrounds the controllers: election, shutdown, probes, metrics, Events."""

import asyncio
import contextlib
import errno
import os
import signal
from collections.abc import AsyncIterator
from contextlib import suppress
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import aiohttp
import pytest

from informer import InformerError, KubeObject, Shard, checks
from informer.controller import Context, Controller, LeaderElector, Manager, NotLeaderError
from informer.controller._manager import manager as controller_manager
from informer.testing import FakeApiServer, faults, match
from tests.controller.operating import CONFIG_MAPS, EVENTS, LEASES, WEBSITES, operating, website


async def nothing(_obj: KubeObject, _context: Context) -> None:
    pass


def election(**options: Any) -> dict[str, Any]:
    return {"leader_election": True} | options


async def test_only_the_leader_reconciles_until_the_standby_takes_over(server: FakeApiServer) -> None:
    """When two replicas use leader election, only the leader should reconcile, and the standby should take over within
    five seconds after the leader stops.
    """
    server.create(WEBSITES, website())
    log: list[str] = []

    def working(name: str) -> Any:
        async def reconcile(obj: KubeObject, _context: Context) -> None:
            log.append(f"{name} {obj.name}")

        return reconcile

    async with operating(server, working("second"), manager=election()) as (second, _):
        async with operating(server, working("first"), manager=election()) as (first, _):
            await asyncio.sleep(30)
            assert first.leads != second.leads
            assert len(log) == 1
            leader, standby = (first, second) if first.leads else (second, first)
            await leader.stop()
            assert not leader.leads
            await asyncio.sleep(5)
            assert standby.leads
            assert len(log) == 2


async def test_new_leader_relists_before_reconciling(server: FakeApiServer) -> None:
    """When a standby becomes the leader, it should relist first, because its watch may lag."""
    holder = {"holderIdentity": "other", "leaseDurationSeconds": 15, "renewTime": "2026-01-01T00:00:00.000000Z"}
    server.create(LEASES, {"metadata": {"name": "websites", "namespace": "default"}, "spec": holder})
    domains: list[str] = []

    async def reconcile(obj: KubeObject, _context: Context) -> None:
        domains.append(obj["spec"]["domain"])

    server.create(WEBSITES, website())
    async with operating(server, reconcile, manager=election()):
        await asyncio.sleep(5)
        with server.drop_events():
            server.patch(WEBSITES, "a", {"spec": {"domain": "new"}}, namespace="shop")
        await asyncio.sleep(30)
    assert domains == ["new"]


@pytest.mark.long
async def test_new_leader_uses_its_cache_if_the_relist_fails(
    server: FakeApiServer, caplog: pytest.LogCaptureFixture
) -> None:
    """When a new leader relists to catch up with the previous leader's writes, but the list keeps failing, the new
    leader should log a warning and reconcile from its existing cache.
    """
    holder = {"holderIdentity": "other", "leaseDurationSeconds": 15, "renewTime": "2026-01-01T00:00:00.000000Z"}
    server.create(LEASES, {"metadata": {"name": "websites", "namespace": "default"}, "spec": holder})
    server.create(WEBSITES, website())
    runs: list[str] = []

    async def reconcile(_obj: KubeObject, context: Context) -> None:
        runs.append(context.key)

    def owns(manager: Manager, controller: Any) -> None:
        controller.owns(manager.factory.informer(CONFIG_MAPS))

    async with operating(server, reconcile, owns, manager=election()):
        await asyncio.sleep(5)
        busy = faults.status_answer(429, "TooManyRequests", "slow down")
        server.faults.add(match("list", CONFIG_MAPS), busy, times=None)
        await asyncio.sleep(60)
        assert runs == ["shop/a"]
    assert "leads, but could not list configmaps.v1 within 30 s" in caplog.text


async def test_run_raises_if_the_lease_is_lost(server: FakeApiServer) -> None:
    """When a manager loses its leadership in the middle of a reconcile because it cannot renew its Lease, `Manager.run`
    should raise NotLeaderError.
    """
    server.create(WEBSITES, website())
    errors: list[BaseException] = []

    async def keep_writing(obj: KubeObject, context: Context) -> None:
        while True:
            try:
                await context.patch({"spec": {"n": len(errors) + asyncio.get_running_loop().time()}})
            except NotLeaderError as error:
                errors.append(error)
                raise
            await asyncio.sleep(1)

    async with server.api_client() as api:
        with pytest.raises(NotLeaderError, match="lost"):
            async with Manager(
                "websites", api=api, leader_election=True, port=None, handle_signals=False, on_fatal=errors.append
            ) as manager:
                manager.controller(manager.factory.informer(WEBSITES), keep_writing)
                asyncio.get_running_loop().call_later(30, server.forbid, LEASES)
                await manager.run()


async def test_stop_releases_the_lease_after_reconciles_finish(server: FakeApiServer) -> None:
    """When the manager is stopped, it should let reconciles finish before it releases the Lease."""
    server.create(WEBSITES, website())
    log: list[str] = []

    async def slow(_obj: KubeObject, _context: Context) -> None:
        log.append("begun")
        await asyncio.sleep(10)
        log.append(f"ended, lease held: {bool(server.objects(LEASES)[0]['spec'].get('holderIdentity'))}")

    async with operating(server, slow, manager=election()) as (manager, _):
        await asyncio.sleep(5)
        await manager.stop()
    assert log == ["begun", "ended, lease held: True"]
    assert not server.objects(LEASES)[0]["spec"].get("holderIdentity")


async def test_lease_is_not_released_if_a_reconcile_outlasts_the_grace_period(server: FakeApiServer) -> None:
    """When a reconcile is still running `grace_period` seconds after `Manager.stop()` was called, the manager should
    stop anyway, and let its Lease expire instead of releasing it.
    """
    server.create(WEBSITES, website())

    async def hang(_obj: KubeObject, _context: Context) -> None:
        await asyncio.Event().wait()

    async with operating(server, hang, manager=election(grace_period=3.0)) as (manager, _):
        await asyncio.sleep(5)
        started = asyncio.get_running_loop().time()
        await manager.stop()
    assert asyncio.get_running_loop().time() - started == pytest.approx(3.0, abs=0.5)
    assert server.objects(LEASES)[0]["spec"]["holderIdentity"]


@pytest.mark.long
@pytest.mark.real_time
@pytest.mark.parametrize("when", ["before the sync", "while it runs"])
async def test_sigterm_ends_the_block_without_an_error(server: FakeApiServer, when: str) -> None:
    """When SIGTERM arrives inside an `async with Manager(...)` block, the block should exit without an exception,
    whether or not the program has reached `manager.run()`.
    """
    if when == "before the sync":
        server.forbid(WEBSITES)
    async with server.api_client() as api:
        async with Manager("websites", api=api, leader_election=False, port=None) as manager:
            websites = manager.factory.informer(WEBSITES)
            manager.controller(websites, nothing)
            asyncio.get_running_loop().call_later(0.3, os.kill, os.getpid(), signal.SIGTERM)
            if when == "before the sync":
                await websites.wait_until("shop/a", lambda obj: obj is not None)
                pytest.fail("the body went on")
            await manager.run()
        assert not asyncio.current_task().cancelling()  # type: ignore[union-attr]


async def test_only_a_second_signal_terminates_the_process(
    server: FakeApiServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    """When the manager receives SIGTERM during a reconcile, it should let the reconcile finish. A second signal should
    terminate the process immediately.
    """
    server.create(WEBSITES, website())
    log: list[object] = []
    monkeypatch.setattr(os, "_exit", log.append)

    async def slow(_obj: KubeObject, _context: Context) -> None:
        await asyncio.sleep(10)
        log.append("finished")

    async with operating(server, slow, manager={"handle_signals": True}) as (manager, _):
        await asyncio.sleep(5)
        for number in (signal.SIGTERM, signal.SIGINT):
            os.kill(os.getpid(), number)
            await asyncio.sleep(1)
        await manager.stop()
    assert log == [128 + signal.SIGINT, "finished"]


async def test_signal_stops_every_manager_in_the_process(server: FakeApiServer) -> None:
    """When two managers run in one process, SIGTERM should stop both, even if a third manager has started and stopped
    in the meantime.
    """
    options = {"leader_election": False, "port": None}
    async with server.api_client() as api:
        async with Manager("one", api=api, **options) as one, Manager("two", api=api, **options) as two:
            async with Manager("three", api=api, **options):
                pass
            assert signal.getsignal(signal.SIGTERM) is not signal.SIG_DFL  # else the next lines end the tests
            running = [asyncio.create_task(manager.run()) for manager in (one, two)]
            await asyncio.sleep(1)
            os.kill(os.getpid(), signal.SIGTERM)
            await asyncio.wait(running, timeout=10)
            assert all(task.done() for task in running)
            await asyncio.gather(one.stop(), two.stop())


async def test_endpoints_report_the_state_of_informers_and_controllers(
    server: FakeApiServer, unused_tcp_port: int
) -> None:
    """When a `Manager` serves its HTTP endpoints, /readyz should fail until the informers have synced, /metrics should
    count active workers, and /livez should fail once every worker is stuck.
    """
    server.create(WEBSITES, website())
    url = f"http://127.0.0.1:{unused_tcp_port}"

    async def get(path: str) -> tuple[int, str]:
        async with aiohttp.ClientSession() as session, session.get(url + path) as response:
            assert response.charset == "utf-8"
            return response.status, await response.text()

    async def hang(_obj: KubeObject, _context: Context) -> None:
        while True:
            try:
                await asyncio.sleep(3600)
            except asyncio.CancelledError:
                if done.is_set():
                    raise

    done = asyncio.Event()
    server.forbid(WEBSITES)
    async with operating(server, hang, manager={"port": unused_tcp_port}, workers=1, timeout=60.0):
        try:
            await asyncio.sleep(1)
            assert (await get("/readyz"))[0] == 503
            assert (await get("/livez"))[0] == 200
            server.allow(WEBSITES)
            await asyncio.sleep(50)
            assert (await get("/readyz"))[0] == 200
            status, text = await get("/metrics")
            assert status == 200
            assert 'informer_workers_active{controller="websites"} 1.0' in text
            assert 'informer_reconcile_total{controller="websites",result="error"} 0.0' in text
            await asyncio.sleep(120)
            status, text = await get("/livez")
            assert (status, "every worker of websites" in text) == (503, True)
        finally:
            done.set()  # or the manager, which waits for the run, ends the process


@pytest.mark.parametrize(
    "accept", ["text/plain;version=0.0.4", "application/openmetrics-text;version=1.0.0;escaping=allow-utf-8", "*/*"]
)
async def test_metrics_are_always_in_the_classic_text_format(server, unused_tcp_port, accept):
    """When a scraper requests /metrics, it should get version 0.0.4 of the text format, whatever it accepts."""
    url = f"http://127.0.0.1:{unused_tcp_port}/metrics"
    async with operating(server, nothing, manager={"port": unused_tcp_port}):
        await asyncio.sleep(1)
        async with aiohttp.request("GET", url, headers={"Accept": accept}) as response:
            assert response.headers["Content-Type"] == "text/plain; version=0.0.4; charset=utf-8"
            assert 'informer_workers_active{controller="websites"} 0.0' in await response.text()


async def test_repeated_event_increments_its_count(server: FakeApiServer) -> None:
    """When a reconcile records the same Kubernetes Event 40 times, the controller should create a single Event and
    increase its `count`. The count should stop at 25, because Events are rate limited.
    """
    server.create(WEBSITES, website())

    async def report(_obj: KubeObject, context: Context) -> None:
        for _ in range(40):
            context.event("Busy", "there is much to do", warning=True)

    async with operating(server, report):
        await asyncio.sleep(5)
    (event,) = server.objects(EVENTS)
    assert (event["reason"], event["type"], event["count"]) == ("Busy", "Warning", 25)
    assert (event["involvedObject"]["kind"], event["involvedObject"]["name"]) == ("Website", "a")


async def test_event_of_an_earlier_process_is_incremented(server: FakeApiServer) -> None:
    """When an earlier process has recorded the same Event, the manager should increment its count, and need no RBAC
    permission to `get` Events.
    """
    server.create(WEBSITES, website())
    server.faults.add(
        match("get", EVENTS), faults.status_answer(403, "Forbidden", "may only create and patch"), times=None
    )

    async def report(_obj: KubeObject, context: Context) -> None:
        context.event("Published", "it is online")

    for _ in range(2):
        async with operating(server, report):
            await asyncio.sleep(5)
    (event,) = server.objects(EVENTS)
    assert event["count"] == 2


async def test_quarantined_object_gets_an_event_with_the_fix(server: FakeApiServer) -> None:
    """When an object is quarantined because a field is invalid, the manager should record an `Unreadable` Event on it,
    with the `kubectl patch` command that fixes the field.
    """
    server.create(WEBSITES, website(refresh="1"))
    async with operating(server, nothing, checks=[checks.duration("spec.refresh")]):
        await asyncio.sleep(15)
    (event,) = server.objects(EVENTS)
    assert (event["reason"], event["involvedObject"]["name"]) == ("Unreadable", "a")
    assert "kubectl patch websites.v1.example.test a -n shop" in event["message"]


@pytest.mark.parametrize("message", ["\ud800 half a character", "\N{ROCKET}" * 2_000, "line\nbreak \x00"])
async def test_event_with_a_malformed_or_long_message_is_written(server: FakeApiServer, message: str) -> None:
    """When an Event's message is very long, or contains control characters or a lone Unicode surrogate, `Context.event`
    should still write the Event without failing the reconcile.
    """
    server.create(WEBSITES, website())
    runs = []

    async def report(obj: KubeObject, context: Context) -> None:
        context.event("Odd", message)
        runs.append(obj.name)

    async with operating(server, report):
        await asyncio.sleep(5)
    assert runs == ["a"]
    assert [event["reason"] for event in server.objects(EVENTS)] == ["Odd"]


async def test_forbidden_events_are_logged_once(server: FakeApiServer, caplog: pytest.LogCaptureFixture) -> None:
    """When the operator lacks the RBAC permission to create Events, a reconcile that records several Events should
    still succeed, and the failure should be logged only once.
    """
    server.create(WEBSITES, website())
    server.forbid(EVENTS)
    runs = []

    async def report(obj: KubeObject, context: Context) -> None:
        runs.append(obj.name)
        for number in range(5):
            context.event("Busy", f"{number}")

    async with operating(server, report):
        await asyncio.sleep(30)
    assert runs == ["a"]
    assert caplog.text.count("an Event could not be written") == 1


async def test_controller_added_after_start_runs_until_stop(server: FakeApiServer) -> None:
    """When a controller is added to a Manager that has already started, the controller should begin reconciling.
    `Manager.stop()` should then close all watches.
    """
    server.create(WEBSITES, website())
    seen: list[str] = []

    async def reconcile(obj: KubeObject, _context: Context) -> None:
        seen.append(obj.name)

    async with server.api_client() as api:
        manager = Manager("websites", api=api, leader_election=False, port=None, handle_signals=False)
        await asyncio.create_task(manager.start())
        manager.controller(manager.factory.informer(WEBSITES), reconcile)
        await asyncio.sleep(5)
        assert seen == ["a"]
        await asyncio.create_task(manager.stop())
        assert server.open_watches() == 0


async def test_duplicate_controller_name_is_rejected(server: FakeApiServer) -> None:
    """When a second controller is registered under a name that is already in use, `Manager.controller` should raise
    ValueError.
    """

    def twice(manager: Manager, _: Any) -> None:
        with pytest.raises(ValueError, match="already has a controller named 'websites'"):
            manager.controller(manager.factory.informer(WEBSITES), nothing)
        manager.controller(manager.factory.informer(WEBSITES), nothing, name="other")

    async with operating(server, nothing, twice):
        await asyncio.sleep(1)


@pytest.mark.long
async def test_each_object_is_reconciled_by_exactly_one_shard(server: FakeApiServer) -> None:
    """When two replicas of an operator divide the objects into shards, exactly one replica should reconcile each
    object. If a ConfigMap owned by an object is deleted, the same replica should recreate it.
    """
    keys = [f"shop/w{number}" for number in range(12)]
    runs: list[tuple[int, str]] = []

    def replica(index: int) -> Any:
        async def publish(site: KubeObject, context: Context) -> None:
            runs.append((index, site.key))
            await context.apply(CONFIG_MAPS, {"metadata": {"name": site.name}})
            await context.patch_status({"replica": index})

        def owns(manager: Manager, controller: Controller) -> None:
            controller.owns(manager.factory.informer(CONFIG_MAPS))

        return operating(server, publish, owns, shard=Shard(index, 2))

    for key in keys:
        server.create(WEBSITES, website(key.partition("/")[2]))
    async with replica(0), replica(1):
        await asyncio.sleep(5)
        owners = {key: index for index, key in runs}
        assert set(runs) == {(owners[key], key) for key in keys}
        assert {*owners.values()} == {0, 1}
        runs.clear()
        for config_map in server.objects(CONFIG_MAPS):
            server.delete(CONFIG_MAPS, config_map["metadata"]["name"], namespace="shop")
        await asyncio.sleep(5)
        assert set(runs) == {(owners[key], key) for key in keys}
        assert len(server.objects(CONFIG_MAPS)) == len(keys)


async def test_sharded_informer_is_rejected_where_objects_would_be_missed(server: FakeApiServer) -> None:
    """When an informer caches only one shard of the objects, using it for a leader-elected controller or for a
    controller's secondary watch should raise ValueError. Changes in the other shards would be missed.
    """
    shard = Shard(0, 2)

    def misuse(manager: Manager, controller: Controller) -> None:
        websites, config_maps = (manager.factory.informer(one, shard=shard) for one in (WEBSITES, CONFIG_MAPS))
        with pytest.raises(ValueError, match=r"\(shard=0/2\) is sharded .* without shard="):
            controller.owns(config_maps)
        with pytest.raises(ValueError, match="without shard="):
            controller.watches(config_maps, lambda obj: [obj.key])
        with pytest.raises(ValueError, match="the other shards would never be reconciled"):
            manager.controller(websites, nothing, name="other")

    async with operating(server, nothing, misuse, manager={"leader_election": True}):
        pass


async def test_custom_elector_chooses_the_lease(server: FakeApiServer) -> None:
    """When a Manager is given a `LeaderElector` as its `leader_election` argument, the manager should use that
    elector's Lease instead of the default Lease.
    """
    async with server.api_client() as api:
        elector = LeaderElector(api, "shared-lease", namespace="shop")
        async with operating(server, nothing, manager={"leader_election": elector}):
            await asyncio.sleep(5)
            assert [lease["metadata"]["name"] for lease in server.objects(LEASES)] == ["shared-lease"]


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("elected", [True, False])
async def test_unsynced_manager_takes_no_lease_and_stops_at_once(server: FakeApiServer, elected: bool) -> None:
    """When a controller manager's informer cache cannot sync, the manager should not acquire the leader election Lease,
    and a call to `Manager.stop()` should still return promptly.
    """
    server.forbid(WEBSITES)
    async with operating(server, nothing, manager={"leader_election": elected, "on_fatal": pytest.fail}) as (
        manager,
        _,
    ):
        await asyncio.sleep(20)
        assert manager.leads != elected
        started = asyncio.get_running_loop().time()
        await manager.stop()
    assert asyncio.get_running_loop().time() - started < 1
    assert server.objects(LEASES) == []


async def test_stop_is_safe_at_any_time(server: FakeApiServer) -> None:
    """When `Manager.stop` is called before `start`, on a standby, twice concurrently or after the shutdown, it should
    return, leave no watch open, and not release another replica's Lease.
    """
    lease = {"holderIdentity": "other", "leaseDurationSeconds": 3600, "renewTime": "2026-01-01T00:00:00.000000Z"}
    server.create(LEASES, {"metadata": {"name": "websites", "namespace": "default"}, "spec": lease})
    async with server.api_client() as api:
        manager = Manager("websites", api=api, leader_election=True, port=None, handle_signals=False)
        await manager.stop()
        await manager.start()
        with pytest.raises(RuntimeError, match="was already started"):
            await manager.start()
        manager.controller(manager.factory.informer(WEBSITES), nothing)
        await asyncio.sleep(10)
        assert not manager.leads
        await asyncio.gather(manager.stop(), manager.stop())
        await manager.stop()
        assert server.open_watches() == 0
    assert server.objects(LEASES)[0]["spec"]["holderIdentity"] == "other"


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("elects", [False, True])
async def test_run_after_start_only_waits_for_the_shutdown(server: FakeApiServer, elects: bool) -> None:
    """When `Manager.run` is called after `Manager.start`, it should only wait for the shutdown, and not start
    controllers, tasks or the election a second time.
    """
    log: list[str] = []

    async def reconcile(obj: KubeObject, _context: Context) -> None:
        log.append(obj.name)

    async def follow() -> None:
        log.append("task")

    async with server.api_client() as api:
        manager = Manager("websites", api=api, leader_election=elects, port=None, handle_signals=False)
        await manager.start()
        manager.controller(manager.factory.informer(WEBSITES), reconcile)
        manager.task(follow)
        second = asyncio.create_task(manager.run())
        await asyncio.sleep(5)
        server.create(WEBSITES, website())
        await asyncio.sleep(30)
        assert not second.done()
        await manager.stop()
        await second
    assert log == ["task", "a"]
    assert not [one for one in server.requests[10:] if one.method == "GET" and "/leases" in one.path]  # no standby


async def test_run_after_start_raises_if_the_lease_is_lost(server: FakeApiServer) -> None:
    """When `Manager.run` is called after `Manager.start` and the Lease is then lost, `run` should raise NotLeaderError
    instead of waiting to reacquire the Lease.
    """
    async with server.api_client() as api:
        manager = Manager(
            "websites", api=api, leader_election=True, port=None, handle_signals=False, on_fatal=lambda _: None
        )
        await manager.start()
        asyncio.get_running_loop().call_later(30, server.forbid, LEASES)
        with pytest.raises(NotLeaderError, match="lost"):
            await asyncio.wait_for(manager.run(), 600)
        with pytest.raises(NotLeaderError):
            await manager.stop()


async def test_start_propagates_its_failure_or_cancellation(server: FakeApiServer, unused_tcp_port: int) -> None:
    """When `Manager.start` cannot bind its health probe port, or is cancelled, it should raise. A later `Manager.stop`
    should still return normally.
    """
    async with server.api_client() as api, await asyncio.start_server(lambda *_: None, port=unused_tcp_port):
        manager = Manager("websites", api=api, leader_election=False, port=unused_tcp_port, handle_signals=False)
        with pytest.raises(OSError, match="pass another port=") as raised:
            await manager.start()
        assert raised.value.errno == errno.EADDRINUSE
        await manager.stop()
        other = Manager("websites", api=api, leader_election=False, port=None, handle_signals=False)
        starting = asyncio.create_task(other.start())
        await asyncio.sleep(0)
        starting.cancel()
        with pytest.raises(asyncio.CancelledError):
            await starting
        await other.stop()


async def test_failure_after_a_cancelled_start_is_not_fatal(server: FakeApiServer, unused_tcp_port: int) -> None:
    """When a call to `Manager.start` is cancelled and the startup then fails in the background, the error should be
    raised by `Manager.stop` instead of ending the process.
    """
    async with server.api_client() as api, await asyncio.start_server(lambda *_: None, port=unused_tcp_port):
        reasons: list[str] = []
        manager = Manager(
            "websites",
            api=api,
            leader_election=False,
            port=unused_tcp_port,
            handle_signals=False,
            on_fatal=reasons.append,
        )
        starting = asyncio.create_task(manager.start())
        await asyncio.sleep(0)
        starting.cancel()
        with pytest.raises(OSError, match="pass another port=") as raised:
            await manager.stop()
        assert raised.value.errno == errno.EADDRINUSE
        assert reasons == []


async def test_sigterm_cancels_a_pending_start(monkeypatch: pytest.MonkeyPatch) -> None:
    """When SIGTERM arrives while `Manager.start` is still connecting to the cluster, that call should be cancelled, and
    `Manager.stop` should return normally.
    """

    @contextlib.asynccontextmanager
    async def never() -> AsyncIterator[object]:
        yield await asyncio.Event().wait()

    monkeypatch.setattr(controller_manager, "open_lazy_client", never)
    manager = Manager("websites", leader_election=False, port=None)
    starting = asyncio.create_task(manager.start())
    await asyncio.sleep(1)
    os.kill(os.getpid(), signal.SIGTERM)
    await asyncio.wait([starting], timeout=10)
    assert starting.cancelled()
    await manager.stop()


async def test_failure_after_start_calls_on_fatal(server: FakeApiServer) -> None:
    """When a manager runs in the background after `Manager.start` and loses its Lease, it should call the `on_fatal`
    callback, because no caller is waiting to receive the exception.
    """
    reasons: list[str] = []
    async with server.api_client() as api:
        manager = Manager(
            "websites", api=api, leader_election=True, port=None, handle_signals=False, on_fatal=reasons.append
        )
        await manager.start()
        await asyncio.sleep(5)
        server.patch(LEASES, "websites", {"spec": {"holderIdentity": "other"}}, namespace="default")
        await asyncio.sleep(10)
        assert len(reasons) == 1
        assert reasons[0].startswith("manager websites has ended: NotLeaderError: the lease default/websites was lost")
        with pytest.raises(NotLeaderError):
            await manager.stop()


async def test_crashed_informer_fails_the_manager(server: FakeApiServer) -> None:
    """When other code cancels the asyncio task that delivers an informer's events to a controller, the `async with
    Manager(...)` block should raise `InformerError`.
    """

    async with server.api_client() as api:
        with pytest.raises(InformerError, match="handler controller websites.* was cancelled by"):
            async with Manager("websites", api=api, leader_election=False, port=None, handle_signals=False) as manager:
                manager.controller(manager.factory.informer(WEBSITES), nothing)
                asyncio.get_running_loop().call_later(5, cancel_a_task, "handler controller websites")
                await manager.run()


def cancel_a_task(name: str) -> None:
    (task,) = [task for task in asyncio.all_tasks() if task.get_name() == name]
    task.cancel()


async def test_reconcile_that_ignores_cancellation_is_fatal(server: FakeApiServer) -> None:
    """When a reconcile ignores its cancellation at shutdown, the manager should keep the Lease and call `on_fatal`, the
    callback that by default ends the process.
    """
    server.create(WEBSITES, website())
    done, reasons = asyncio.Event(), list[str]()

    async def deaf(_obj: KubeObject, _context: Context) -> None:
        while not done.is_set():
            with suppress(asyncio.CancelledError):
                await done.wait()

    def on_fatal(reason: str) -> None:
        reasons.append(reason)
        done.set()  # or this test would not end

    async with operating(server, deaf, manager=election(grace_period=3.0, on_fatal=on_fatal)) as (manager, _):
        await asyncio.sleep(5)
        await manager.stop()
    assert reasons == ["manager websites: runs go on although they were cancelled"]
    assert server.objects(LEASES)[0]["spec"]["holderIdentity"]


async def test_cancelled_manager_cancels_reconciles_without_releasing_the_lease(server: FakeApiServer) -> None:
    """When the asyncio task that runs a `Manager` is cancelled, the manager should cancel the reconcile in progress and
    exit without releasing its leader election Lease.
    """
    server.create(WEBSITES, website())
    ended: list[str] = []

    async def work(obj: KubeObject, _context: Context) -> None:
        try:
            await asyncio.sleep(3600)
        finally:
            ended.append(obj.name)

    async def host() -> None:
        async with (
            server.api_client() as api,
            Manager("websites", api=api, leader_election=True, port=None, handle_signals=False) as manager,
        ):
            manager.controller(manager.factory.informer(WEBSITES), work)
            await manager.run()

    task = asyncio.create_task(host())
    await asyncio.sleep(5)
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    assert ended == ["a"]
    assert server.objects(LEASES)[0]["spec"]["holderIdentity"]


async def test_stop_returns_after_the_manager_is_cancelled_twice(server: FakeApiServer) -> None:
    """When the task that runs a manager is cancelled twice in the middle of a reconcile, `Manager.stop` should still
    wait for that reconcile to clean up, and then return.
    """
    server.create(WEBSITES, website())
    ended: list[str] = []

    async def work(obj: KubeObject, _context: Context) -> None:
        try:
            await asyncio.sleep(3600)
        finally:
            await asyncio.sleep(3)
            ended.append(obj.name)

    async with server.api_client() as api:
        manager = Manager("websites", api=api, leader_election=False, port=None, handle_signals=False)

        async def host() -> None:
            async with manager:
                manager.controller(manager.factory.informer(WEBSITES), work)
                await manager.run()

        task = asyncio.create_task(host())
        await asyncio.sleep(5)
        for _ in range(2):
            task.cancel()
            await asyncio.sleep(1)
        async with asyncio.timeout(10):
            await manager.stop()
        assert ended == ["a"]


@pytest.mark.long
async def test_leaving_the_block_stops_run_in_another_task(server: FakeApiServer) -> None:
    """When an exception ends an `async with Manager(...)` block while another task awaits `Manager.run`, the manager
    should finish the reconcile in progress and release its Lease. `Manager.run` should then return.
    """
    server.create(WEBSITES, website())
    finished: list[str] = []

    async def work(obj: KubeObject, _context: Context) -> None:
        await asyncio.sleep(10)
        finished.append(obj.name)

    async with server.api_client() as api:
        with pytest.raises(OSError, match="the other part"):
            async with Manager("websites", api=api, leader_election=True, port=None, handle_signals=False) as manager:
                manager.controller(manager.factory.informer(WEBSITES), work)
                running = asyncio.create_task(manager.run())
                await asyncio.sleep(5)
                raise OSError("the other part has failed")
        assert finished == ["a"]
        await running
        assert server.objects(LEASES)[0]["spec"]["holderIdentity"] == ""


async def test_lost_lease_aborts_the_write_in_flight(server: FakeApiServer) -> None:
    """When the Lease is lost while a patch is in flight, the manager should abort that request, and the reconcile's
    next patch should raise NotLeaderError without being sent.
    """
    server.create(WEBSITES, website())
    server.faults.add(match("patch", WEBSITES), faults.NoAnswer())

    async def write(_obj: KubeObject, context: Context) -> None:
        with suppress(asyncio.CancelledError):
            await context.patch({"spec": {"n": 1}})
        with pytest.raises(NotLeaderError):
            await context.patch({"spec": {"n": 2}})

    async with server.api_client() as api:
        with pytest.raises(NotLeaderError, match="lost"):
            async with Manager("websites", api=api, leader_election=True, port=None, handle_signals=False) as manager:
                manager.controller(manager.factory.informer(WEBSITES), write)
                asyncio.get_running_loop().call_later(5, server.forbid, LEASES)
                await manager.run()
        assert len([one for one in server.requests if one.method == "PATCH"]) == 1
        assert server.open_connections <= 1


async def test_a_standby_is_ready(server: FakeApiServer, unused_tcp_port: int) -> None:
    """When an operator replica is not the leader, its `/readyz` endpoint should still return 200. Otherwise a rolling
    update of the operator would never finish.
    """
    lease = {"holderIdentity": "other", "leaseDurationSeconds": 3600, "renewTime": "2026-01-01T00:00:00.000000Z"}
    server.create(LEASES, {"metadata": {"name": "websites", "namespace": "default"}, "spec": lease})
    async with operating(server, nothing, manager=election(port=unused_tcp_port)) as (manager, _):
        await asyncio.sleep(20)
        async with aiohttp.ClientSession() as session:
            async with session.get(f"http://127.0.0.1:{unused_tcp_port}/readyz") as answer:
                assert (answer.status, manager.leads) == (200, False)
            async with session.get(f"http://127.0.0.1:{unused_tcp_port}/metrics") as answer:
                assert 'informer_leader{manager="websites"} 0.0' in await answer.text()


async def test_default_client_comes_from_kubeconfig_and_is_closed(
    server: FakeApiServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """When a `Manager` is created without an API client, it should build one from KUBECONFIG, and close that client's
    connections at shutdown.
    """
    monkeypatch.setenv("KUBECONFIG", str(server.kubeconfig(tmp_path / "config")))
    server.create(WEBSITES, website())
    seen = asyncio.Event()

    async def see(_obj: KubeObject, _context: Context) -> None:
        seen.set()

    async with Manager("websites", leader_election=False, port=None, handle_signals=False) as manager:
        manager.controller(manager.factory.informer(WEBSITES), see)
        running = asyncio.create_task(manager.run())
        await seen.wait()
        await manager.stop()
        await running
    await asyncio.sleep(1)
    assert server.open_connections == 0


async def test_events_are_flushed_at_shutdown(server: FakeApiServer) -> None:
    """When a reconcile records a Kubernetes Event while the `Manager` is shutting down, the manager should send that
    Event to the API server before exiting.
    """
    server.create(WEBSITES, website())
    server.faults.add(match("create", EVENTS), faults.Delay(1.0))

    async def report(_obj: KubeObject, context: Context) -> None:
        await asyncio.sleep(5)
        context.event("Ending", "the last word")

    async with operating(server, report) as (manager, _):
        await asyncio.sleep(3)
        await manager.stop()
    assert [event["message"] for event in server.objects(EVENTS)] == ["the last word"]


async def test_misusing_the_manager_raises_an_error_that_names_the_mistake(server: FakeApiServer) -> None:
    """When a `Manager` is misused, it should raise an error that names the mistake. The cases are calling `run` before
    starting the manager, and giving a controller an informer that caches strings instead of objects.
    """
    server.create(WEBSITES, website())
    async with server.api_client() as api:
        manager = Manager("websites", api=api, leader_election=False, port=None, handle_signals=False)
        with pytest.raises(RuntimeError, match="the manager has not been started"):
            await manager.run()
        with pytest.raises(TypeError, match="uses decode=.*model=YourClass"):
            async with manager:
                decoded: Any = manager.factory.informer(WEBSITES, decode=lambda obj: obj.name)
                manager.controller(decoded, nothing)
                await manager.run()


async def test_lease_is_kept_if_a_write_is_aborted_at_shutdown(server: FakeApiServer) -> None:
    """When a write is aborted at shutdown, the manager should let the Lease expire instead of releasing it, because the
    write may still reach the server.
    """
    server.create(WEBSITES, website())
    server.faults.add(match("patch", WEBSITES), faults.NoAnswer())

    async def write(_obj: KubeObject, context: Context) -> None:
        await context.patch({"spec": {"n": 1}})

    async with operating(server, write, manager=election(grace_period=3.0), timeout=1.0) as (manager, _):
        await asyncio.sleep(5)
        await manager.stop()
    assert server.objects(LEASES)[0]["spec"]["holderIdentity"]


async def test_reconcile_can_stop_its_manager(server: FakeApiServer) -> None:
    """When a reconcile function awaits `Manager.stop` on its own manager, the manager should shut down and release its
    Lease without a deadlock.
    """
    server.create(WEBSITES, website())
    managers: list[Manager] = []

    async def stop(_obj: KubeObject, _context: Context) -> None:
        await managers[0].stop()

    async with operating(
        server, stop, lambda manager, _: managers.append(manager), manager=election(on_fatal=pytest.fail)
    ) as (manager, _):
        await asyncio.sleep(5)
        assert not manager.leads
        assert not server.objects(LEASES)[0]["spec"]["holderIdentity"]


async def test_run_raises_the_error_of_a_crashed_worker(server: FakeApiServer, monkeypatch: pytest.MonkeyPatch) -> None:
    """When one of a controller's reconcile workers crashes because of a bug in the work queue, `Manager.run` should
    raise that exception instead of carrying on without the worker.
    """
    server.create(WEBSITES, website())

    def broken(*_: object) -> None:
        raise LookupError("a bug")

    monkeypatch.setattr("informer.controller._queue.workqueue.WorkQueue.done", broken)
    async with server.api_client() as api:
        with pytest.raises(LookupError, match="a bug"):
            async with Manager("websites", api=api, leader_election=True, port=None, handle_signals=False) as manager:
                manager.controller(manager.factory.informer(WEBSITES), nothing)
                await manager.run()
    assert server.open_watches() == 0


async def test_liveness_probe_succeeds_during_graceful_shutdown(server: FakeApiServer, unused_tcp_port: int) -> None:
    """When a `Manager` is shutting down and still waiting for a reconcile to finish, it should keep responding to
    `/livez` with 200.
    """
    server.create(WEBSITES, website())
    ended = []

    async def slow(_obj: KubeObject, _context: Context) -> None:
        await asyncio.sleep(10)
        ended.append(True)

    async with operating(server, slow, manager={"port": unused_tcp_port}) as (manager, _):
        await asyncio.sleep(2)
        stopping = asyncio.create_task(manager.stop())
        await asyncio.sleep(2)
        async with aiohttp.ClientSession() as session:
            async with session.get(f"http://127.0.0.1:{unused_tcp_port}/livez") as response:
                assert (response.status, ended) == (200, [])
        await stopping
    assert ended == [True]


@pytest.mark.real_time
@pytest.mark.parametrize(("options", "expected"), [({}, [True, True]), ({"host": "127.0.0.1"}, [True, False])])
async def test_host_restricts_the_http_server(server: FakeApiServer, unused_tcp_port: int, options, expected) -> None:
    """When a manager has a `host`, it should listen only on that address, and otherwise on all addresses."""

    async def listens_on(address: str) -> bool:
        with suppress(aiohttp.ClientConnectorError):
            async with aiohttp.request("GET", f"http://{address}:{unused_tcp_port}/metrics") as response:
                await response.read()
                return response.ok
        return False

    async with server.api_client() as api:
        async with Manager("a", api=api, leader_election=False, port=unused_tcp_port, handle_signals=False, **options):
            assert [await listens_on(one) for one in ("127.0.0.1", "127.0.0.2")] == expected


async def test_unusable_host_is_named(server: FakeApiServer, unused_tcp_port: int, monkeypatch) -> None:
    """When `host` is not a string or not a local address, the error should name it, but not if the port is at fault."""
    with pytest.raises(TypeError, match="host must be a string"):
        Manager("a", leader_election=False, host=8080)
    async with server.api_client() as api, await asyncio.start_server(lambda *_: None, port=unused_tcp_port):
        options = {"host": "127.0.0.1", "port": unused_tcp_port, "handle_signals": False}
        with pytest.raises(OSError, match="port=None for no server$"):
            await Manager("a", api=api, leader_election=False, **options).start()
        monkeypatch.setattr("aiohttp.web.TCPSite.start", Mock(side_effect=OSError(errno.EACCES, "privileged port")))
        with pytest.raises(OSError, match="port=None for no server$"):
            await Manager("a", api=api, leader_election=False, **options).start()
        monkeypatch.setattr("aiohttp.web.TCPSite.start", Mock(side_effect=OSError(errno.EADDRNOTAVAIL, "not local")))
        with pytest.raises(OSError, match="host='127.0.0.1' must be an address of this machine"):
            await Manager("a", api=api, leader_election=False, **options).start()
