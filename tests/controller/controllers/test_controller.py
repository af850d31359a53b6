"""What triggers a reconcile, and what the controller does with its outcome."""

import asyncio
import itertools
import json
import logging
import pickle
from contextlib import ExitStack
from typing import Any

import pytest
from prometheus_client import CollectorRegistry

from eviction import Requeue
from informer import InformerOptions, KubeObject, QuarantinedObject, checks
from informer.controller import Backoff, Condition, Context, Manager, RetryError, TerminalError
from informer.testing import End, FakeApiServer, faults, match
from tests.controller.managing import Calls, managing
from tests.controller.operating import CONFIG_MAPS, NODES, WEBSITES, operating, website, writes


class Runs(list[str]):
    """A reconcile function that notes down for which keys it was called, and may do something."""

    def __init__(self, act: Any = None) -> None:
        super().__init__()
        self.act = act
        self.times: list[float] = []

    async def __call__(self, obj: KubeObject, context: Context) -> Requeue | None:
        self.append(context.key)
        self.times.append(asyncio.get_running_loop().time())
        return None if self.act is None else await self.act(obj, context)


async def test_each_object_is_reconciled_at_startup_and_after_a_change(server: FakeApiServer) -> None:
    """When a controller starts, it should reconcile each object once, and again after a change."""
    for name in "abc":
        server.create(WEBSITES, website(name))
    runs = Runs()
    async with operating(server, runs):
        await asyncio.sleep(5)
        assert sorted(runs) == ["shop/a", "shop/b", "shop/c"]
        server.patch(WEBSITES, "b", {"spec": {"domain": "new.test"}}, namespace="shop")
        await asyncio.sleep(5)
        assert runs[3:] == ["shop/b"]


@pytest.mark.long
async def test_reconciles_wait_for_informers_and_handlers_to_sync(
    server: FakeApiServer, caplog: pytest.LogCaptureFixture
) -> None:
    """When an informer has not synced, the controller should start no reconcile, and the log should name that informer.
    The controller should also wait until event handlers have processed the initial list.
    """
    server.create(WEBSITES, website())
    server.create(CONFIG_MAPS, {"metadata": {"name": "c", "namespace": "shop"}})
    server.forbid(CONFIG_MAPS)
    heard, runs = [], Runs()

    async def slowly(obj: KubeObject) -> None:
        await asyncio.sleep(20)
        heard.append(obj.name)

    def more(manager: Any, _: Any) -> None:
        manager.factory.informer(CONFIG_MAPS).add_handler(on_add=slowly)

    async with operating(server, runs, more):
        await asyncio.sleep(60)
        assert runs == []
        assert "no controller runs yet: configmaps.v1 is not synced: 403" in caplog.text
        server.allow(CONFIG_MAPS)
        await server.wait_until(lambda: bool(server._open_watches(CONFIG_MAPS)))
        await asyncio.sleep(10)
        assert runs == []
        await asyncio.sleep(20)
        assert (heard, runs) == (["c"], ["shop/a"])


async def test_failed_reconcile_is_retried_with_exponential_backoff(
    server: FakeApiServer, caplog: pytest.LogCaptureFixture
) -> None:
    """When the reconcile of one object keeps failing, the controller should retry it with exponential backoff, log only
    one traceback, and still reconcile other objects.
    """
    server.create(WEBSITES, website("bad"))
    server.create(WEBSITES, website("good"))

    async def fail(obj: KubeObject, _: Context) -> None:
        if obj.name == "bad":
            raise OSError("no such host")

    runs = Runs(fail)
    async with operating(server, runs, backoff=Backoff(initial=1.0, jitter=0.0)):
        await asyncio.sleep(7.5)
        assert runs.count("shop/good") == 1
        times = [time for key, time in zip(runs, runs.times, strict=True) if key == "shop/bad"]
        assert [round(later - earlier) for earlier, later in itertools.pairwise(times)] == [1, 2, 4]
    records = [record for record in caplog.records if "shop/bad failed" in record.getMessage()]
    assert [record.exc_info is not None for record in records] == [True, False, False, False]
    assert "OSError: no such host (failure 2 in a row; next attempt in 2.0 s)" in records[1].getMessage()


@pytest.mark.parametrize(
    ("error", "level", "again"),
    [(TerminalError("never"), logging.ERROR, False), (RetryError("half"), logging.INFO, True)],
)
async def test_error_type_decides_the_retry_and_log_level(
    server: FakeApiServer, caplog: pytest.LogCaptureFixture, error: Exception, level: int, again: bool
) -> None:
    """When a reconcile raises TerminalError, the controller should log at ERROR and not retry until the object changes.
    RetryError should be logged at INFO and retried. Neither should log a traceback.
    """
    caplog.set_level(logging.INFO, "informer.controller")
    server.create(WEBSITES, website())

    async def fail(_obj: KubeObject, _context: Context) -> None:
        raise error

    runs = Runs(fail)
    async with operating(server, runs):
        await asyncio.sleep(60)
        assert (len(runs) > 1) == again
        count = len(runs)
        server.patch(WEBSITES, "a", {"spec": {"domain": "other"}}, namespace="shop")
        await asyncio.sleep(0.1)
        assert len(runs) == count + 1
    records = [record for record in caplog.records if "shop/a failed" in record.getMessage()]
    assert {record.levelno for record in records} == {level}
    assert all(record.exc_info is None for record in records)


@pytest.mark.parametrize(("failures", "text"), [(1, "1 failure"), (2, "2 failures")])
async def test_success_after_failures_logs_their_count(
    server: FakeApiServer, caplog: pytest.LogCaptureFixture, failures: int, text: str
) -> None:
    """When an object's reconcile succeeds after earlier attempts failed, the controller should log the number of
    failures, as in "shop/a succeeded after 2 failures".
    """
    caplog.set_level(logging.INFO, "informer.controller")
    server.create(WEBSITES, website())

    async def fail_first(_obj: KubeObject, _context: Context) -> None:
        if len(runs) <= failures:
            raise OSError("no such host")

    runs = Runs(fail_first)
    async with operating(server, runs):
        await asyncio.sleep(60)
    assert f"shop/a succeeded after {text}" in [record.getMessage().partition(": ")[2] for record in caplog.records]


async def test_a_worker_survives_cancellation(server: FakeApiServer) -> None:
    """When the reconcile function raises CancelledError, the controller should retry the reconcile, and the worker
    should keep running.
    """
    for number in range(8):
        server.create(WEBSITES, website(f"w{number}"))

    async def cancelled(_obj: KubeObject, context: Context) -> None:
        if context.failures == 0:
            raise asyncio.CancelledError

    runs = Runs(cancelled)
    async with operating(server, runs, workers=2):
        await asyncio.sleep(10)
        assert len(runs) == 16


async def test_timed_out_reconcile_is_retried_after_its_write_finishes(server: FakeApiServer) -> None:
    """When a reconcile times out during a write, the controller should wait for the write to finish before it retries
    the reconcile.
    """
    server.create(WEBSITES, website())
    server.faults.add(match("patch", CONFIG_MAPS), faults.Delay(20))

    async def hang(_obj: KubeObject, context: Context) -> None:
        assert context.failures == len(server.objects(CONFIG_MAPS))
        await context.apply(CONFIG_MAPS, {"metadata": {"name": "c"}, "data": {"a": "b"}})

    runs = Runs(hang)
    async with operating(server, runs, timeout=5.0):
        await asyncio.sleep(60)
    assert len(runs) == 2
    assert runs.times[1] - runs.times[0] == pytest.approx(20, abs=1)


async def test_requeue_schedules_the_next_reconcile(server: FakeApiServer) -> None:
    """When a reconcile returns `Requeue.after(30)`, the next reconcile should start 30 s later. After `Requeue.NOW`, it
    should start after the minimum delay of 0.2 s.
    """
    server.create(WEBSITES, website())
    answers = [Requeue.after(30), Requeue.NOW, None]

    async def answer(_obj: KubeObject, _context: Context) -> Requeue | None:
        return answers.pop(0)

    runs = Runs(answer)
    async with operating(server, runs):
        await asyncio.sleep(120)
    first = runs.times[0]
    assert [round(time - first, 1) for time in runs.times] == [0.0, 30.0, 30.2]


async def test_quarantined_object_is_not_reconciled_until_fixed(server: FakeApiServer) -> None:
    """When an object fails the informer's validation and is therefore quarantined, the controller should not reconcile
    it until a user fixes it.
    """
    server.create(WEBSITES, website("bad", refresh="1"))
    runs = Runs()
    async with operating(server, runs, checks=[checks.duration("spec.refresh")]):
        await asyncio.sleep(5)
        assert runs == []
        server.patch(WEBSITES, "bad", {"spec": {"refresh": "1m"}}, namespace="shop")
        await asyncio.sleep(5)
        assert runs == ["shop/bad"]


@pytest.mark.parametrize("refresh", ["1m", "1"], ids=["readable", "withheld"])
async def test_finalize_is_repeated_until_it_is_done(server: FakeApiServer, refresh: str) -> None:
    """When a finalizer's cleanup function asks to be requeued, the controller should keep the finalizer and call the
    function again later, even for an object that fails the informer's validation.
    """
    server.create(WEBSITES, website(refresh="1m"))
    seen: list[object] = []

    async def reconcile(obj: KubeObject, _context: Context) -> None:
        assert obj.metadata.finalizers == ["example.test/dns"]

    async def finalize(obj: KubeObject | QuarantinedObject, _context: Context) -> Requeue | None:
        seen.append(type(obj))
        return Requeue.after(5) if len(seen) == 1 else None

    def setup(_manager: Any, controller: Any) -> None:
        controller.finalizer("example.test/dns", finalize)

    async with operating(server, reconcile, setup, checks=[checks.duration("spec.refresh")]):
        await asyncio.sleep(5)
        server.patch(WEBSITES, "a", {"spec": {"refresh": refresh}}, namespace="shop")
        server.delete(WEBSITES, "a", namespace="shop")
        await asyncio.sleep(1)
        assert server.objects(WEBSITES)
        await asyncio.sleep(10)
        assert server.objects(WEBSITES) == []
    assert seen == [KubeObject if refresh == "1m" else QuarantinedObject] * 2


async def publish(obj: KubeObject, context: Context) -> None:
    """What most operators do: an owned object, and a status with a condition."""
    await context.apply(
        CONFIG_MAPS, {"metadata": {"name": f"{obj.name}-site"}, "data": {"domain": obj["spec"]["domain"]}}
    )
    await context.patch_status({"domain": obj["spec"]["domain"]}, Condition("Ready", True, "Published"))


def owns_config_maps(manager: Any, controller: Any) -> None:
    controller.owns(manager.factory.informer(CONFIG_MAPS))


async def test_new_object_costs_two_reconciles(server: FakeApiServer) -> None:
    """When a controller handles a new object by adding a finalizer, applying a ConfigMap and patching the status, it
    should send each write once. Together, these writes should trigger only one further reconcile.
    """
    runs = Runs(publish)

    async def gone(_obj: object, _context: Context) -> None:
        pass

    def setup(manager: Any, controller: Any) -> None:
        owns_config_maps(manager, controller)
        controller.finalizer("example.test/dns", gone)

    async with operating(server, runs, setup):
        await asyncio.sleep(5)
        server.create(WEBSITES, website())
        await asyncio.sleep(60)
        assert len(runs) == 2
        assert writes(server) == [
            "PATCH shop/websites/a",
            "PATCH shop/configmaps/a-site",
            "PATCH shop/websites/a/status",
        ]


async def test_changed_or_deleted_dependent_is_restored(server: FakeApiServer) -> None:
    """When another client edits or deletes a ConfigMap that a controller manages, the controller should reconcile the
    ConfigMap's owner again, and so revert the edit or recreate the ConfigMap.
    """
    server.create(WEBSITES, website())
    async with operating(server, publish, owns_config_maps):
        await asyncio.sleep(5)
        server.patch(CONFIG_MAPS, "a-site", {"data": {"domain": "evil"}}, namespace="shop")
        await asyncio.sleep(5)
        assert server.get(CONFIG_MAPS, "a-site", namespace="shop")["data"] == {"domain": "a.test"}
        server.delete(CONFIG_MAPS, "a-site", namespace="shop")
        await asyncio.sleep(5)
        found = server.get(CONFIG_MAPS, "a-site", namespace="shop")
    owner = found["metadata"]["ownerReferences"][0]
    assert (owner["kind"], owner["name"], owner["controller"]) == ("Website", "a", True)


async def test_old_and_new_target_are_reconciled_when_a_reference_changes(
    server: FakeApiServer, caplog: pytest.LogCaptureFixture
) -> None:
    """When a controller watches ConfigMaps that refer to its objects, and a ConfigMap's reference changes from object
    "a" to object "b", the controller should reconcile both objects.
    """
    for name in "ab":
        server.create(WEBSITES, website(name))
    runs = Runs()

    def used_by(obj: KubeObject) -> list[str]:
        return [f"shop/{obj['data']['site']}"]

    def setup(manager: Any, controller: Any) -> None:
        controller.watches(manager.factory.informer(CONFIG_MAPS), used_by)

    async with operating(server, runs, setup):
        server.create(CONFIG_MAPS, {"metadata": {"name": "broken", "namespace": "shop"}})
        server.create(CONFIG_MAPS, {"metadata": {"name": "c", "namespace": "shop"}, "data": {"site": "a"}})
        await asyncio.sleep(5)
        runs.clear()
        server.patch(CONFIG_MAPS, "c", {"data": {"site": "b"}}, namespace="shop")
        await asyncio.sleep(5)
        assert sorted(runs) == ["shop/a", "shop/b"]
    assert "the function that names the keys for configmaps.v1 shop/broken failed" in caplog.text


async def test_mapping_receives_only_valid_states(server: FakeApiServer) -> None:
    """When a watched object is created invalid, or is deleted without having been valid, the mapping function should not
    be called. It should be called for the object's repair, and with the last valid state when the object breaks again.
    """
    seen = []

    def used_by(obj: KubeObject) -> list[str]:
        seen.append((obj.name, obj["data"]["ttl"]))
        return []

    def setup(manager: Any, controller: Any) -> None:
        controller.watches(manager.factory.informer(CONFIG_MAPS, checks=[checks.duration("data.ttl")]), used_by)

    async with operating(server, Runs(), setup):
        for name in ("deleted", "repaired"):
            server.create(CONFIG_MAPS, {"metadata": {"name": name, "namespace": "shop"}, "data": {"ttl": "1"}})
        await asyncio.sleep(5)
        server.delete(CONFIG_MAPS, "deleted", namespace="shop")
        await asyncio.sleep(5)
        assert seen == []
        for count, ttl in enumerate(("1m", "2"), 1):
            server.patch(CONFIG_MAPS, "repaired", {"data": {"ttl": ttl}}, namespace="shop")
            await asyncio.sleep(5)
            assert seen == [("repaired", "1m")] * count


async def test_mapping_that_reads_an_unsynced_cache_logs_no_error(
    server: FakeApiServer, caplog: pytest.LogCaptureFixture
) -> None:
    """When the mapping function of `Controller.watches` reads a cache that is still syncing at startup, the controller
    should reconcile after the sync and log no error.
    """
    site = server.create(WEBSITES, website())
    owner = {"apiVersion": "example.test/v1", "kind": "Website", "name": "a", "uid": site["metadata"]["uid"]}
    server.create(CONFIG_MAPS, {"metadata": {"name": "c", "namespace": "shop", "ownerReferences": [owner]}})
    server.faults.add(match("list", WEBSITES), faults.Delay(5))
    runs = Runs()

    def setup(manager: Any, controller: Any) -> None:
        config_maps = manager.factory.informer(CONFIG_MAPS)
        controller.owns(config_maps).watches(config_maps, lambda _: [*controller.informer.lister])

    async with operating(server, runs, setup):
        await asyncio.sleep(10)
        assert runs == ["shop/a"]
    assert caplog.text == ""


async def test_update_filter_ignores_a_status_update_but_not_a_deletion(server: FakeApiServer) -> None:
    """When a controller has the update filter `changed=lambda obj: obj["spec"]`, it should ignore a status update, but
    still run the finalizer of a deleted object.
    """
    server.create(
        WEBSITES, website() | {"metadata": {"name": "a", "namespace": "shop", "finalizers": ["example.test/x"]}}
    )
    runs, ended = Runs(), Runs()

    def setup(_manager: Any, controller: Any) -> None:
        controller.finalizer("example.test/x", ended).on_deleted(lambda obj: ended.append(f"gone {obj.name}"))

    async with operating(server, runs, setup, changed=lambda obj: obj["spec"]):
        await asyncio.sleep(5)
        server.patch(WEBSITES, "a", {"status": {"beat": 1}}, namespace="shop")
        await asyncio.sleep(5)
        assert len(runs) == 1
        server.delete(WEBSITES, "a", namespace="shop")
        await asyncio.sleep(5)
        assert ended == ["shop/a", "gone a"]


async def test_own_writes_keep_the_backoff(server: FakeApiServer) -> None:
    """When a reconcile patches the status and then fails, its own write should not trigger a retry before the backoff
    ends, but another client's edit should.
    """
    server.create(WEBSITES, website())

    async def fail(_obj: KubeObject, context: Context) -> None:
        await context.patch_status({"attempts": context.failures + 1})
        raise OSError("no such host")

    runs = Runs(fail)
    async with operating(server, runs, backoff=Backoff(initial=20.0, jitter=0.0)):
        await asyncio.sleep(15)
        assert len(runs) == 1
        server.patch(WEBSITES, "a", {"spec": {"domain": "b"}}, namespace="shop")
        await asyncio.sleep(1)
        assert len(runs) == 2


async def test_next_reconcile_sees_the_previous_writes(server: FakeApiServer, caplog: pytest.LogCaptureFixture) -> None:
    """When a reconcile increments a counter in its object's status, the next reconcile should receive the object with
    the new count.
    """
    server.create(WEBSITES, website())
    seen: list[int] = []

    async def count(obj: KubeObject, context: Context) -> Requeue | None:
        seen.append((obj.get("status") or {}).get("runs", 0))
        await context.patch_status({"runs": min(seen[-1] + 1, 3)})
        return None

    runs = Runs(count)
    async with operating(server, runs) as (_, controller):
        await asyncio.sleep(1)
        assert seen == [0, 1, 2, 3]
        server.patch(WEBSITES, "a", {"status": {"runs": 0}}, namespace="shop")
        await asyncio.sleep(0.5)
        assert seen[4:] == [0, 1, 2, 3]
        with server.drop_events():
            server.patch(WEBSITES, "a", {"status": {"runs": 7}}, namespace="shop")
            controller.add("shop/a")
            await asyncio.sleep(5)
            assert len(runs) == 9  # it has found nothing to write
    assert "have not seen" not in caplog.text


async def test_next_reconcile_waits_at_most_ten_seconds_for_a_write_to_be_cached(
    server: FakeApiServer, caplog: pytest.LogCaptureFixture
) -> None:
    """When a reconcile's write has not reached the cache after 10 s, the controller should log a warning and start the
    object's next reconcile anyway.
    """
    server.create(WEBSITES, website())

    async def stamp(_obj: KubeObject, context: Context) -> None:
        if len(runs) == 1:
            await context.patch_status({"at": asyncio.get_running_loop().time()})

    runs = Runs(stamp)
    async with operating(server, runs) as (_, controller):
        await asyncio.sleep(5)
        runs.clear()
        runs.times.clear()
        with server.drop_events():
            server.patch(WEBSITES, "a", {"spec": {"x": 1}}, namespace="shop")  # not heard of either
            controller.add("shop/a")
            await asyncio.sleep(15)
        assert len(runs) == 2
        assert runs.times[1] - runs.times[0] == pytest.approx(10, abs=0.5)
    assert "the caches have not seen what was written for shop/a within 10 s" in caplog.text


@pytest.mark.long
async def test_controllers_waiting_for_a_cache_log_one_message_per_five_minutes(
    server: FakeApiServer, caplog: pytest.LogCaptureFixture
) -> None:
    """When several controllers cannot start because the same cache has not synced, the manager should log a single
    message for all of them every five minutes.
    """
    server.forbid(CONFIG_MAPS)

    def more(manager: Manager, _: Any) -> None:
        manager.controller(manager.factory.informer(CONFIG_MAPS), Runs())

    async with operating(server, Runs(), more):
        await asyncio.sleep(290)
        assert caplog.text.count("no controller runs yet") == 1
        await asyncio.sleep(300)
        assert caplog.text.count("no controller runs yet") == 2


@pytest.mark.parametrize("namespace", ["", ["shop", "web"]], ids=["one", "several"])
async def test_stalled_watch_is_reopened_if_a_write_does_not_reach_the_cache(
    server: FakeApiServer, caplog: pytest.LogCaptureFixture, namespace: Any
) -> None:
    """When a reconcile's write does not reach the cache because the watch has silently stalled, the watch should be
    reopened without a relist, so that the next reconcile sees the write.
    """
    found: list[bool] = []

    async def generate(_obj: KubeObject, context: Context) -> None:
        config_maps = manager.factory.informer(CONFIG_MAPS, namespace=namespace)
        found.append("shop/made" in config_maps.lister)
        await context.apply(CONFIG_MAPS, {"metadata": {"name": "made"}})

    def follow(manager: Manager, _: Any) -> None:
        manager.factory.informer(CONFIG_MAPS, namespace=namespace)

    async with operating(server, generate, follow) as (manager, controller):
        await asyncio.sleep(5)
        lists = [one for one in server.requests if one.verb == "list"]
        server.end_watches(CONFIG_MAPS, end=End.STALL)
        server.create(WEBSITES, website())
        await asyncio.sleep(1)
        controller.add("shop/a")
        await asyncio.sleep(10)
        assert [one for one in server.requests if one.verb == "list"] == lists
    assert found == [False, True]
    assert "have not seen" not in caplog.text


async def test_condition_is_updated_and_others_are_kept(server: FakeApiServer) -> None:
    """When a reconcile sets the Ready condition again after a spec edit, `Context.patch_status` should update that
    condition's status and observedGeneration, and leave other conditions unchanged.
    """
    foreign = {
        "type": "Paid",
        "status": "True",
        "reason": "Card",
        "message": "",
        "lastTransitionTime": "2025-01-01T00:00:00Z",
    }
    server.create(WEBSITES, website() | {"status": {"conditions": [foreign]}})

    async def judge(obj: KubeObject, context: Context) -> None:
        domain = obj["spec"]["domain"]
        await context.patch_status({}, Condition("Ready", domain == "a.test", "Checked", f"it is {domain}"))

    def conditions() -> list[dict[str, Any]]:
        found: list[dict[str, Any]] = server.get(WEBSITES, "a", namespace="shop")["status"]["conditions"]
        return found

    async with operating(server, judge):
        await asyncio.sleep(5)
        first = conditions()
        assert first[0] == foreign
        assert (first[1]["status"], first[1]["observedGeneration"]) == ("True", 1)
        server.patch(WEBSITES, "a", {"spec": {"domain": "b.test"}}, namespace="shop")
        await asyncio.sleep(5)
        assert conditions()[0] == foreign
        assert (conditions()[1]["status"], conditions()[1]["observedGeneration"]) == ("False", 2)


async def test_next_reconcile_sees_the_write_of_a_cancelled_one(server: FakeApiServer) -> None:
    """When a reconcile is cancelled during a write, the next reconcile should find that write in the cache."""
    server.create(WEBSITES, website())
    server.faults.add(match("patch", CONFIG_MAPS), faults.Delay(20), times=1)
    seen: list[int] = []

    def setup(manager: Any, controller: Any) -> None:
        config_maps = manager.factory.informer(CONFIG_MAPS)
        controller.owns(config_maps)

        async def add_one(_obj: KubeObject, context: Context) -> None:
            seen.append(len(config_maps.lister))
            if len(seen) < 3:
                await context.apply(CONFIG_MAPS, {"metadata": {"name": f"c{len(config_maps.lister)}"}})

        runs.act = add_one

    runs = Runs()
    async with operating(server, runs, setup, timeout=5.0):
        await asyncio.sleep(60)
    assert seen == [0, 1, 2]


async def test_status_patch_before_a_terminal_error_triggers_no_new_reconcile(
    server: FakeApiServer, caplog: pytest.LogCaptureFixture
) -> None:
    """When a reconcile records a permanent failure in the status and then raises TerminalError to prevent retries, the
    watch event for that status change should not trigger another reconcile.
    """
    server.create(WEBSITES, website())

    async def give_up(_obj: KubeObject, context: Context) -> None:
        await context.patch_status({}, Condition("Ready", False, "BadDomain"))
        raise TerminalError("no such domain")

    runs = Runs(give_up)
    async with operating(server, runs):
        await asyncio.sleep(60)
    assert len(runs) == 1
    assert caplog.text.count("no such domain") == 1


async def test_recreating_a_dependent_does_not_bypass_the_backoff(server: FakeApiServer) -> None:
    """When every reconcile deletes and recreates an owned ConfigMap and then fails, the controller should retry with
    exponential backoff. The ConfigMap's watch events should not trigger earlier retries.
    """
    server.create(WEBSITES, website())

    async def replace(_obj: KubeObject, context: Context) -> None:
        await context.delete(CONFIG_MAPS, "c")
        await context.apply(CONFIG_MAPS, {"metadata": {"name": "c"}, "data": {"n": str(context.failures)}})
        raise OSError("no such host")

    runs = Runs(replace)
    async with operating(server, runs, owns_config_maps, backoff=Backoff(initial=1.0, jitter=0.0)):
        await asyncio.sleep(30)
    assert [round(later - earlier) for earlier, later in itertools.pairwise(runs.times)] == [1, 2, 4, 8]


async def test_owner_change_reconciles_the_old_and_new_owner(server: FakeApiServer) -> None:
    """When a ConfigMap's owner reference moves from one custom resource to another, the controller should reconcile
    both owners. A reference with another API version should count, but one to another kind should not.
    """
    owners = {}
    for name in "ab":
        uid = server.create(WEBSITES, website(name))["metadata"]["uid"]
        owners[name] = {"apiVersion": "example.test/v1alpha1", "kind": "Website", "name": name, "uid": uid}
    stranger = owners["a"] | {"kind": "Deployment", "uid": "that-of-a-namesake"}
    metadata = {"name": "c", "namespace": "shop", "ownerReferences": [owners["a"]]}
    server.create(CONFIG_MAPS, {"metadata": metadata})
    runs = Runs()
    async with operating(server, runs, owns_config_maps):
        await asyncio.sleep(5)
        runs.clear()
        server.patch(CONFIG_MAPS, "c", {"metadata": {"ownerReferences": [owners["b"]]}}, namespace="shop")
        await asyncio.sleep(5)
        assert sorted(runs) == ["shop/a", "shop/b"]
        runs.clear()
        server.patch(CONFIG_MAPS, "c", {"metadata": {"ownerReferences": [stranger]}}, namespace="shop")
        await asyncio.sleep(5)
        assert runs == ["shop/b"]


async def test_errors_in_an_update_filter_or_a_watch_mapping_are_logged(
    server: FakeApiServer, caplog: pytest.LogCaptureFixture
) -> None:
    """When a user's callback for filtering updates or for mapping events to reconcile requests fails, the controller
    should log which callback failed and for which object.
    """
    server.create(WEBSITES, website())

    def setup(manager: Any, controller: Any) -> None:
        controller.watches(manager.factory.informer(CONFIG_MAPS), lambda _: "shop/a")

    runs = Runs()
    async with operating(server, runs, setup, changed=lambda obj: obj["status"]["phase"]) as (_, controller):
        await asyncio.sleep(5)
        server.create(CONFIG_MAPS, {"metadata": {"name": "c", "namespace": "shop"}})
        server.patch(WEBSITES, "a", {"spec": {"domain": "b"}}, namespace="shop")
        await asyncio.sleep(5)
        with pytest.raises(
            ValueError, match="'a' is not a valid key for websites.v1.example.test; use 'namespace/name'"
        ):
            controller.add("a")
    assert runs == ["shop/a", "shop/a"]
    assert "the function that names the keys for configmaps.v1 shop/c failed" in caplog.text
    assert "the function `changed` failed for websites.v1.example.test shop/a" in caplog.text


@pytest.mark.long
async def test_synchronous_reconcile_function_is_reported_and_not_retried(
    server: FakeApiServer, caplog: pytest.LogCaptureFixture
) -> None:
    """When the reconcile function is synchronous, the controller should call it only once, and log that it needs `async
    def`.
    """
    server.create(WEBSITES, website())
    calls: list[str] = []
    async with operating(server, lambda obj, _context: calls.append(obj.key)):
        await asyncio.sleep(600)
    assert calls == ["shop/a"]
    assert "must be a coroutine function: write `async def`" in caplog.text


async def test_plain_function_may_return_a_coroutine(server: FakeApiServer) -> None:
    """When the reconcile function is not `async def` but returns a coroutine, the controller should await that
    coroutine.
    """
    server.create(WEBSITES, website())
    async with operating(server, lambda _obj, context: context.patch_status({"seen": True})):
        await asyncio.sleep(1)
    assert server.get(WEBSITES, "a", namespace="shop")["status"] == {"seen": True}


async def test_mapping_that_returns_a_string_is_reported(
    server: FakeApiServer, caplog: pytest.LogCaptureFixture
) -> None:
    """When the mapping function of `Controller.watches` returns "node-1" instead of ["node-1"], the log should say that
    it must return a list.
    """
    server.add_resource(NODES)
    server.create(CONFIG_MAPS, {"metadata": {"name": "c"}})
    async with managing(server.api_client()) as manager:
        nodes = manager.controller(manager.factory.informer(NODES), Calls())
        nodes.watches(manager.factory.informer(CONFIG_MAPS), lambda _obj: "node-1")
        await asyncio.sleep(1)
    assert "must return a list of keys, such as [key], not a string" in caplog.text


async def test_delete_callback_runs_once_if_a_kind_is_watched_in_several_ways(server: FakeApiServer) -> None:
    """When a controller watches the same kind as its primary resource, as an owned resource and as a related resource,
    deleting an object should call the user's `on_deleted` callback only once.
    """
    server.create(WEBSITES, website())
    gone: list[str] = []

    def setup(_manager: Manager, controller: Any) -> None:
        controller.owns(controller.informer).watches(controller.informer, lambda _obj: [])
        controller.on_deleted(lambda obj: gone.append(obj.key))

    async with operating(server, Calls(), setup):
        await asyncio.sleep(1)
        server.delete(WEBSITES, "a", namespace="shop")
        await asyncio.sleep(1)
    assert gone == ["shop/a"]


async def test_retry_error_delay_replaces_the_backoff(server: FakeApiServer) -> None:
    """When a reconcile raises `RetryError(delay=60)`, the controller should count a failure and retry after 60 s, or as
    soon as the object changes.
    """
    server.create(WEBSITES, website())
    runs: list[tuple[int, int]] = []
    clock = asyncio.get_running_loop().time
    start = clock()

    async def reconcile(_obj: KubeObject, context: Context) -> None:
        runs.append((round(clock() - start), context.failures))
        raise pickle.loads(pickle.dumps(RetryError("not yet", delay=60)))

    async with operating(server, reconcile):
        await asyncio.sleep(130)
        server.patch(WEBSITES, "a", {"spec": {"domain": "b"}}, namespace="shop")
        await asyncio.sleep(70)
    assert runs == [(0, 0), (60, 1), (120, 2), (130, 3), (190, 3)]
    with pytest.raises(ValueError, match="delay"):
        RetryError(delay=float("nan"))


async def test_on_deleted_is_called_before_a_recreated_object_is_reconciled(server: FakeApiServer) -> None:
    """When an object is deleted and recreated during its reconcile, the controller should finish that reconcile, call
    the user's `on_deleted` callback, and only then reconcile the new object.
    """
    server.create(WEBSITES, website(n=1))
    log: list[str] = []

    async def slow(obj: KubeObject, _context: Context) -> None:
        await asyncio.sleep(5)
        log.append(f"ran {obj['spec']['n']}")

    def setup(_manager: Any, controller: Any) -> None:
        controller.on_deleted(lambda obj: log.append(f"gone {obj['spec']['n']}"))

    async with operating(server, slow, setup):
        await asyncio.sleep(3)
        server.delete(WEBSITES, "a", namespace="shop")
        server.create(WEBSITES, website(n=2))
        await asyncio.sleep(20)
        server.delete(WEBSITES, "a", namespace="shop")
        await asyncio.sleep(1)
    assert log == ["ran 1", "gone 1", "ran 2", "gone 2"]


async def test_finalizer_removal_is_retried_after_a_404_for_the_resource(server: FakeApiServer) -> None:
    """When the patch that removes a finalizer gets a 404 because a starting API server does not serve the resource yet,
    the controller should retry instead of assuming that the object is deleted.
    """
    server.create(WEBSITES, website())

    async def finalize(_obj: KubeObject | QuarantinedObject, _context: Context) -> None:
        """Nothing to do."""

    async with operating(server, Runs(), lambda _manager, made: made.finalizer("example.test/dns", finalize)):
        await asyncio.sleep(1)
        answer = faults.status_answer(404, "NotFound", "the server could not find the requested resource")
        server.faults.add(match("patch", WEBSITES), answer, times=1)
        server.delete(WEBSITES, "a", namespace="shop")
        await asyncio.sleep(5)
    assert server.objects(WEBSITES) == []


async def test_on_deleted_is_called_if_the_reconcile_deletes_its_object(server: FakeApiServer) -> None:
    """When a reconcile deletes the object being reconciled and then raises TerminalError to prevent retries, the
    controller should still report the deletion to the user's `on_deleted` callback.
    """
    server.create(WEBSITES, website())
    gone: list[str] = []

    async def expire(obj: KubeObject, context: Context) -> None:
        await context.delete(WEBSITES, obj.name)
        raise TerminalError("its time is over")

    async with operating(server, expire, lambda _manager, made: made.on_deleted(lambda obj: gone.append(obj.key))):
        await asyncio.sleep(5)
    assert gone == ["shop/a"]


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("lost", [False, True])
async def test_cleanup_is_repeated_only_if_the_delete_event_is_lost(
    server: FakeApiServer, caplog: pytest.LogCaptureFixture, lost: bool
) -> None:
    """When a finalizer's cleanup has finished and the object is gone, the controller should wait for the DELETED event
    instead of cleaning up again. If that wait times out, the cleanup should run once more.
    """
    server.create(WEBSITES, website())
    server.faults.add(match("watch", WEBSITES), faults.Drip(1000, chunk=10_000))
    finalized: list[object] = []

    async def finalize(obj: KubeObject | QuarantinedObject, context: Context) -> None:
        finalized.append(obj)
        await context.delete(CONFIG_MAPS, f"{obj.name}-site")
        if lost:
            silence.enter_context(server.drop_events())

    def setup(manager: Any, controller: Any) -> None:
        controller.owns(manager.factory.informer(CONFIG_MAPS)).finalizer("example.test/dns", finalize)

    with ExitStack() as silence:
        async with operating(server, publish, setup):
            await asyncio.sleep(30)
            server.delete(WEBSITES, "a", namespace="shop")
            await asyncio.sleep(30)
            assert server.objects(WEBSITES) == []
    assert len(finalized) == 1 + lost
    assert not [record for record in caplog.records if record.levelname == "ERROR"]


async def test_concurrently_removed_finalizer_is_not_restored(
    server: FakeApiServer, caplog: pytest.LogCaptureFixture
) -> None:
    """When another client removes its own finalizer while the controller's cleanup function runs, the controller should
    not put that finalizer back, and the deletion should complete.
    """
    caplog.set_level(logging.INFO, "informer.controller")
    names = ["example.test/other", "example.test/dns"]
    server.create(WEBSITES, {**website(), "metadata": {"name": "a", "namespace": "shop", "finalizers": names}})
    server.delete(WEBSITES, "a", namespace="shop")

    async def finalize(_obj: object, context: Context) -> None:
        if context.failures == 0:
            server.patch(WEBSITES, "a", {"metadata": {"finalizers": names[1:]}}, namespace="shop")
            await context.patch_status({"phase": "ending"})

    async with operating(server, Runs(), lambda _, controller: controller.finalizer("example.test/dns", finalize)):
        await asyncio.sleep(5)
    assert server.objects(WEBSITES) == []
    assert "failed" not in caplog.text


async def test_rejected_finalizer_removal_logs_the_invalid_field(
    server: FakeApiServer, caplog: pytest.LogCaptureFixture
) -> None:
    """When the API server rejects a finalizer's removal with 422 because the object's `spec.size` is invalid, the
    controller should name that field in its log.
    """
    server.remove_resource(WEBSITES)
    server.add_resource(WEBSITES, validate=lambda obj: [("spec.size", "must be at most 3")] if obj["spec"] else [])
    metadata = {"name": "a", "namespace": "shop", "finalizers": ["example.test/dns"], "uid": "u"}
    metadata |= {"deletionTimestamp": "2026-01-01T00:00:00Z", "resourceVersion": "%s"}
    whole = {"apiVersion": "example.test/v1", "kind": "Website", "metadata": metadata, "spec": {"size": 4}}
    server.put_raw(WEBSITES, "a", lambda version: (json.dumps(whole) % version).encode(), namespace="shop")
    ended = Runs()
    async with operating(server, Runs(), lambda _, controller: controller.finalizer("example.test/dns", ended)):
        await asyncio.sleep(0.1)
        assert "shop/a failed: ApiError: 422" in caplog.text
        assert "spec.size" in caplog.text
        assert server.objects(WEBSITES)


async def test_terminating_object_is_ignored_after_its_cleanup(server: FakeApiServer) -> None:
    """When a terminating object changes after our finalizer was removed, it should be neither reconciled nor finalized."""
    names = ["example.test/other", "example.test/dns"]
    server.create(WEBSITES, {**website(), "metadata": {"name": "a", "namespace": "shop", "finalizers": names}})
    runs, ended = Runs(), Runs()
    async with operating(server, runs, lambda _, controller: controller.finalizer("example.test/dns", ended)):
        await asyncio.sleep(5)
        server.delete(WEBSITES, "a", namespace="shop")
        await asyncio.sleep(5)
        for number in range(3):
            server.patch(WEBSITES, "a", {"spec": {"n": number}}, namespace="shop")
            await asyncio.sleep(1)
    assert (runs, ended) == (["shop/a"], ["shop/a"])
    assert server.get(WEBSITES, "a", namespace="shop")["metadata"]["finalizers"] == names[:1]


async def test_resync_triggers_a_reconcile_despite_the_update_filter(server: FakeApiServer) -> None:
    """When a controller filters out updates that leave an object's spec unchanged, it should still reconcile that
    object at every periodic resync.
    """
    server.create(WEBSITES, website())
    runs = Runs()
    options = InformerOptions(registry=CollectorRegistry(), resync_period=60.0)
    async with operating(server, runs, manager={"options": options}, changed=lambda obj: obj["spec"]):
        await asyncio.sleep(200)
    assert len(runs) == 4


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    "scope", [{"label_selector": "a=b"}, {"field_selector": "metadata.name=x"}, {"namespace": ["x", "y"]}]
)
async def test_write_that_no_informer_selects_is_not_awaited(
    server: FakeApiServer, caplog: pytest.LogCaptureFixture, scope: dict[str, Any]
) -> None:
    """When a reconcile writes an object outside the informer's selectors or namespaces, the next reconcile should not
    wait for that write to reach the cache.
    """
    server.create(WEBSITES, website())

    async def write(_obj: KubeObject, context: Context) -> Requeue | None:
        await context.apply(CONFIG_MAPS, {"metadata": {"name": "c"}})
        await context.delete(CONFIG_MAPS, "c")
        return Requeue.after(1) if len(runs) == 1 else None

    runs = Runs(write)
    async with operating(server, runs, lambda manager, one: one.owns(manager.factory.informer(CONFIG_MAPS, **scope))):
        await asyncio.sleep(5)
    assert runs.times[1] - runs.times[0] == pytest.approx(1, abs=0.1)
    assert caplog.text == ""


async def test_idle_namespace_does_not_delay_the_reconcile_after_a_write(server: FakeApiServer) -> None:
    """When a controller waits for its last write to reach the cache before reconciling again, it should wait only for
    the namespace that it wrote to, not for a second, idle namespace.
    """
    server.create(WEBSITES, website())

    def setup(manager: Any, controller: Any) -> None:
        controller.owns(manager.factory.informer(CONFIG_MAPS, namespace=["quiet", "shop"]))

    runs = Runs(publish)
    async with operating(server, runs, setup):
        await asyncio.sleep(1)
        assert len(runs) == 2
        server.delete(CONFIG_MAPS, "a-site", namespace="shop")
        await asyncio.sleep(1)
        assert len(server.objects(CONFIG_MAPS)) == 1


async def test_reconciles_continue_if_a_namespace_is_unwatched_right_after_a_write(server: FakeApiServer) -> None:
    """When a reconcile writes a ConfigMap and the informer stops watching the ConfigMap's namespace before it sees the
    write, the controller should keep reconciling other objects.
    """
    server.create(WEBSITES, website())

    async def write(_obj: KubeObject, context: Context) -> None:
        if len(runs) == 1:
            await context.apply(CONFIG_MAPS, {"metadata": {"name": "c"}, "data": {"at": str(runs.times)}})

    runs = Runs(write)
    async with operating(server, runs) as (manager, controller):
        config_maps = manager.factory.informer(CONFIG_MAPS, namespace=["other", "shop"])
        await asyncio.sleep(1)
        runs.clear()
        with server.drop_events():  # so that no cache sees the write
            controller.add("shop/a")
            await asyncio.sleep(1)
            await config_maps.remove_namespace("shop")
        server.create(WEBSITES, website("b"))
        await asyncio.sleep(1)
        assert runs == ["shop/a", "shop/b"]


@pytest.mark.long
async def test_changes_during_an_outage_are_reconciled_afterwards(server: FakeApiServer) -> None:
    """When objects change during a ten-minute API server outage, the controller should catch up within 90 s of the
    server's return.
    """
    server.create(WEBSITES, website())
    async with operating(server, publish, owns_config_maps):
        await asyncio.sleep(5)
        await server.stop()
        server.create(WEBSITES, website("b"))
        server.delete(CONFIG_MAPS, "a-site", namespace="shop")
        await asyncio.sleep(600)
        await server.start()
        await asyncio.sleep(90)
        assert len(server.objects(CONFIG_MAPS)) == 2


async def test_object_that_becomes_invalid_during_its_cleanup_is_still_deleted(server: FakeApiServer) -> None:
    """When a terminating object's spec is changed to an invalid value during its finalizer's cleanup, the controller
    should rerun the cleanup for the changed object, and the deletion should complete.
    """
    server.create(WEBSITES, website(refresh="1m"))
    seen: list[object] = []

    async def finalize(obj: KubeObject | QuarantinedObject, _context: Context) -> None:
        seen.append(type(obj))
        if len(seen) == 1:
            server.patch(WEBSITES, "a", {"spec": {"refresh": "1"}}, namespace="shop")

    def setup(_manager: Any, controller: Any) -> None:
        controller.finalizer("example.test/dns", finalize)

    async with operating(server, Runs(), setup, checks=[checks.duration("spec.refresh")]):
        await asyncio.sleep(5)
        server.delete(WEBSITES, "a", namespace="shop")
        await asyncio.sleep(5)
    assert seen == [KubeObject, QuarantinedObject]
    assert server.objects(WEBSITES) == []


async def test_objects_are_reconciled_after_an_etcd_restore(server: FakeApiServer) -> None:
    """When an etcd restore loses a Website's ConfigMap and rolls resourceVersions back, the controller should reconcile
    the Website again and recreate the ConfigMap.
    """
    server.create(WEBSITES, website())
    before = server.resource_version
    options = InformerOptions(registry=CollectorRegistry(), relist_period=300.0)
    async with operating(server, publish, owns_config_maps, manager={"options": options}):
        await asyncio.sleep(5)
        server.patch(WEBSITES, "a", {"spec": {"domain": "new"}}, namespace="shop")
        await asyncio.sleep(5)
        server.restore(before)
        assert server.objects(CONFIG_MAPS) == []
        await asyncio.sleep(700)
        assert server.get(CONFIG_MAPS, "a-site", namespace="shop")["data"] == {"domain": "a.test"}


async def test_only_a_repeated_conflict_is_logged_as_an_error(
    server: FakeApiServer, caplog: pytest.LogCaptureFixture
) -> None:
    """When a reconcile fails twice in a row with 409 Conflict, the controller should log the first failure at INFO and
    the second at ERROR.
    """
    caplog.set_level(logging.INFO, "informer.controller")
    server.create(WEBSITES, website())
    conflict = faults.status_answer(409, "Conflict", "the object has been modified")
    server.faults.add(match("patch", WEBSITES), conflict, times=2)
    async with operating(server, publish):
        await asyncio.sleep(10)
    records = [record for record in caplog.records if record.name == "informer.controller"]
    assert [record.levelname for record in records] == ["INFO", "ERROR", "INFO"]
    assert records[-1].getMessage() == "controller websites: shop/a succeeded after 2 failures"


async def test_gauges_add_up_managers_of_the_same_name(server: FakeApiServer) -> None:
    """When two controller managers share a name and a Prometheus registry, their gauges should add up instead of
    overwriting each other. For example, 3 workers and 5 workers should be reported as 8.
    """
    registry = CollectorRegistry()
    shared = {"options": InformerOptions(registry=registry)}

    def workers() -> float | None:
        return registry.get_sample_value("informer_workers", {"controller": "websites"})

    def leaders() -> float | None:
        return registry.get_sample_value("informer_leader", {"manager": "websites"})

    async with operating(server, Runs(), manager=shared, workers=3):
        async with operating(server, Runs(), manager=shared, workers=5):
            await asyncio.sleep(1)
            assert (workers(), leaders()) == (8, 2)
        assert (workers(), leaders()) == (3, 1)
    assert (workers(), leaders()) == (None, None)


@pytest.mark.parametrize("bug", [False, True])
async def test_write_to_an_object_deleted_meanwhile_is_logged_at_info(
    server: FakeApiServer, caplog: pytest.LogCaptureFixture, bug: bool
) -> None:
    """When a reconcile's write fails because the object has just been deleted, the controller should log that at INFO.
    An unrelated exception, such as a KeyError, should still be logged at ERROR.
    """
    caplog.set_level(logging.INFO, "informer.controller")
    server.create(WEBSITES, website())

    async def slowly(obj: KubeObject, context: Context) -> None:
        await asyncio.sleep(5)
        if bug:
            obj["no such member"]
        await context.patch_status({"ready": True})

    async with operating(server, slowly):
        await asyncio.sleep(2)
        server.delete(WEBSITES, "a", namespace="shop")
        await asyncio.sleep(10)
    (record,) = (record for record in caplog.records if record.name == "informer.controller")
    assert record.levelname == ("ERROR" if bug else "INFO")
    assert record.getMessage().endswith("(it was deleted meanwhile)")


async def test_metrics_can_be_scraped_from_another_thread(server: FakeApiServer) -> None:
    """When a reconcile has been running for 20 s, the metric `informer_longest_run_seconds` should report that
    duration, even if it is scraped from outside the event loop's thread.
    """
    server.create(WEBSITES, website())
    registry = CollectorRegistry()

    async def slow(_obj: KubeObject, _context: Context) -> None:
        await asyncio.sleep(100)

    async with operating(server, slow, manager={"options": InformerOptions(registry=registry)}, timeout=30.0):
        await asyncio.sleep(20)
        found = await asyncio.to_thread(
            registry.get_sample_value, "informer_longest_run_seconds", {"controller": "websites"}
        )
        assert found == pytest.approx(20, abs=1)


async def test_next_reconcile_waits_until_an_applied_config_map_is_cached(server: FakeApiServer) -> None:
    """When a reconcile applies a ConfigMap and the ConfigMap informer lags, the next reconcile should wait until the
    ConfigMap is cached, even though ConfigMap events do not trigger this controller.
    """
    server.create(WEBSITES, website())
    server.faults.add(match("watch", CONFIG_MAPS), faults.Drip(200, chunk=100))
    seen: list[int] = []

    def setup(manager: Any, _controller: Any) -> None:
        config_maps = manager.factory.informer(CONFIG_MAPS)

        async def add_one(_obj: KubeObject, context: Context) -> Requeue | None:
            seen.append(len(config_maps.lister))
            if len(seen) == 4:
                return None
            await context.apply(CONFIG_MAPS, {"metadata": {"name": f"c{seen[-1]}"}})
            return Requeue.NOW

        runs.act = add_one

    runs = Runs()
    async with operating(server, runs, setup):
        await asyncio.sleep(30)
    assert seen == [0, 1, 2, 3]
    assert runs.times[1] - runs.times[0] > 1
