"""Skipping no-op writes, backing off from a client that reverts writes, and limiting hot loops."""

import asyncio
import logging
from contextlib import suppress
from unittest.mock import AsyncMock

import pytest

from eviction import Requeue
from informer.controller import Backoff, Condition
from informer.testing import StatusError, match
from tests.controller.managing import managing
from tests.controller.operating import (
    CACHES,
    CONFIG_MAPS,
    SECRETS,
    WEBSITES,
    config_map,
    operating,
    owning,
    reference,
    website,
    writes,
)
from tests.controller.writes.stepping import after_writes, stepping, warnings


@pytest.fixture(autouse=True)
def site(server):
    return server.create(WEBSITES, website())


def now() -> float:
    return asyncio.get_running_loop().time()


def undoing(server, undo, name="c"):
    """Call a function right after each write to an object."""

    async def fault(_exchange, proceed):
        try:
            await proceed()
        finally:
            with suppress(StatusError):
                undo(server)

    server.faults.add(match(name=name), fault, times=None)


def change_back(server):
    server.patch(CONFIG_MAPS, "c", {"data": {"a": "theirs"}}, namespace="shop")


async def publish(_, context):
    await context.apply(CONFIG_MAPS, config_map(), adopt=False)


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("cache", ["cached", "metadata only", "no managed fields"])
async def test_changes_to_other_managers_fields_cause_no_write(server, caplog, cache):
    """When a controller manages a ConfigMap's data with server-side apply and another client keeps changing an
    unrelated annotation, the controller should neither send another apply nor log a warning.
    """
    async with operating(server, publish, CACHES[cache]):
        for number in range(8):
            await asyncio.sleep(1)
            server.patch(CONFIG_MAPS, "c", {"metadata": {"annotations": {"n": str(number)}}}, namespace="shop")
        await asyncio.sleep(1)
        assert len(writes(server)) == 1
        change_back(server)
        await asyncio.sleep(1)
    assert (server.objects(CONFIG_MAPS)[0]["data"], caplog.text) == ({"a": "b"}, "")


async def test_noop_write_yields_to_the_event_loop(server):
    """When a reconcile polls by calling `Context.apply` in a loop, each call that is skipped as a no-op should still
    yield to the event loop, so that the cache can update and the polling ends.
    """
    rounds = []

    async def reconcile(_, context):
        await context.apply(CONFIG_MAPS, config_map())
        server.patch(CONFIG_MAPS, "c", {"data": {"done": "1"}}, namespace="shop")
        while "done" not in (await context.apply(CONFIG_MAPS, config_map()))["data"] and len(rounds) < 10_000:
            rounds.append(1)

    async with operating(server, reconcile, owning()):
        await asyncio.sleep(1)
    assert 0 < len(rounds) < 10_000


async def test_apparent_noop_waits_for_a_write_in_flight(server):
    """When a patch of `status.phase` from Done to Working is still in flight, a second patch back to Done should be
    sent after it, and not skipped as a no-op.
    """

    async def reconcile(obj, context):
        if "status" not in obj:
            await context.patch_status({"phase": "Done"})
            await asyncio.gather(context.patch_status({"phase": "Working"}), context.patch_status({"phase": "Done"}))

    async with operating(server, reconcile):
        await asyncio.sleep(1)
    assert server.objects(WEBSITES)[0]["status"] == {"phase": "Done"}


async def test_apply_of_string_data_corrects_drift(server):
    """When a reconcile applies a Secret with `stringData` and a user then changes one of those values, the next
    `Context.apply` should restore the value.
    """
    server.add_resource(SECRETS)

    async def reconcile(_, context):
        await context.apply(
            SECRETS, {"metadata": {"name": "s"}, "stringData": {"a": "é"}, "data": {"a": "", "b": "Yg=="}}
        )

    async with operating(server, reconcile, owning(SECRETS)):
        await asyncio.sleep(1)
        server.patch(SECRETS, "s", {"data": {"a": "eA=="}}, namespace="shop")
        await asyncio.sleep(1)
    assert server.objects(SECRETS)[0]["data"] == {"a": "w6k=", "b": "Yg=="}
    assert not any(b"stringData" in one.body for one in server.requests)


FIGHTS = {
    "field": (publish, "c", change_back, "'data.a' of configmaps.v1 shop/c is changed back by 'test'"),
    "deleted": (
        publish,
        "c",
        lambda server: server.delete(CONFIG_MAPS, "c", namespace="shop"),
        "shop/c is deleted each time",
    ),
    "created": (
        lambda _, context: context.delete(CONFIG_MAPS, "c", foreign=True),
        "c",
        lambda server: server.create(
            CONFIG_MAPS, config_map(namespace="shop", ownerReferences=[reference(server.objects(WEBSITES)[0])])
        ),
        "shop/c is created again",
    ),
    "status": (
        lambda _, context: context.patch_status({}, Condition("Ready", True, "Up")),
        "a",
        lambda server: server.patch(WEBSITES, "a", {"status": {"conditions": []}}, namespace="shop"),
        "'status.conditions'",
    ),
    "spec": (
        lambda _, context: context.patch({"spec": {"size": 1}}),
        "a",
        lambda server: server.patch(WEBSITES, "a", {"spec": {"size": 2}}, namespace="shop"),
        "'spec.size'",
    ),
}


@pytest.mark.long
@pytest.mark.parametrize(("write", "name", "undo", "text"), FIGHTS.values(), ids=FIGHTS)
async def test_controller_backs_off_if_its_writes_keep_being_reverted(server, caplog, write, name, undo, text):
    """When another client reverts every write that a controller makes, the controller should back off to one reconcile
    a minute and warn once.
    """
    undoing(server, undo, name)
    times = []

    async def reconcile(obj, context):
        times.append(now())
        await write(obj, context)

    async with operating(server, reconcile, owning()):
        await asyncio.sleep(400)
    assert len(times) < 25
    assert times[-1] - times[-2] == pytest.approx(60, abs=1)
    (line,) = caplog.messages
    assert text in line
    assert "kubectl get" in line


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(("write", "name", "undo", "_text"), FIGHTS.values(), ids=FIGHTS)
async def test_reverted_writes_repeat_at_the_rate_limit_if_backoff_is_disabled(
    server, caplog, write, name, undo, _text
):
    """When a controller has `fight_backoff=False` and another client reverts every write, the controller should keep
    rewriting at its rate limit of about 20 reconciles a second, and log nothing.
    """
    undoing(server, undo, name)

    async def reconcile(obj, context):
        await write(obj, context)

    async with operating(server, reconcile, owning(), fight_backoff=False):
        await asyncio.sleep(1.5)
    assert (25 < len(writes(server)) <= 40, caplog.text) == (True, "")


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("metadata", [{"generateName": "c-"}, {"name": "c"}], ids=["generated", "fixed"])
@pytest.mark.parametrize("kind", ["controller", "singleton"])
@pytest.mark.parametrize("fight_backoff", [True, False])
async def test_backoff_for_repeated_creates_can_be_turned_off(server, caplog, kind, metadata, fight_backoff):
    """When a controller creates a ConfigMap every second and another client deletes it each time, the controller should
    back off and warn. Setting `fight_backoff=False` should turn off both the backoff and the warning.
    """

    async def create(*arguments):
        made = await arguments[-1].create(CONFIG_MAPS, {"metadata": metadata | {"namespace": "shop"}})
        server.delete(CONFIG_MAPS, made.name, namespace="shop")
        return Requeue.after(1)

    async with managing(server.api_client()) as manager:
        if kind == "singleton":
            manager.singleton(create, fight_backoff=fight_backoff)
        else:
            manager.controller(manager.factory.informer(WEBSITES), create, fight_backoff=fight_backoff)
        await asyncio.sleep(19.5)
    assert (len(writes(server)) < 20, len(warnings(caplog))) == (fight_backoff, int(fight_backoff))


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("data", [lambda name: {name: "1"}, lambda name: {"last": name}], ids=["fields", "values"])
async def test_reconciles_that_overwrite_each_other_back_off_and_warn(server, caplog, data):
    """When the reconciles of two objects keep overwriting each other's apply to one ConfigMap, the controller should
    back off. Its warnings should suggest `shared=True` (one field manager per reconciled object).
    """
    server.create(WEBSITES, website("b"))

    async def reconcile(obj, context):
        await context.apply(CONFIG_MAPS, config_map() | {"data": data(obj.name)}, owned=False)

    async with operating(
        server,
        reconcile,
        lambda manager, one: one.watches(manager.factory.informer(CONFIG_MAPS), lambda _: ["shop/a", "shop/b"]),
    ):
        await asyncio.sleep(200)
    assert len(writes(server)) < 40
    assert ["shared=True" in line for line in caplog.messages] == [True, True]


async def test_backoff_does_not_delay_spec_edits_deletions_or_other_objects(server):
    """When a controller backs off from one object because another client keeps reverting the controller's writes, it
    should still handle that object's spec edit or deletion at once. Other objects should not be delayed either, even
    with a single worker.
    """
    undoing(server, change_back)
    seen = []

    async def reconcile(obj, context):
        seen.append((obj.name, obj.metadata.generation))
        if obj.name == "a":
            await publish(obj, context)

    async with operating(
        server,
        reconcile,
        lambda manager, one: owning()(manager, one).finalizer("example.test/f", AsyncMock(return_value=None)),
        workers=1,
        backoff=Backoff(initial=60),
    ):
        await asyncio.sleep(10)
        seen.clear()
        server.create(WEBSITES, website("b"))
        server.patch(WEBSITES, "a", {"spec": {"size": 1}}, namespace="shop")
        await asyncio.sleep(1)
        assert set(seen) == {("a", 2), ("b", 1)}
        server.delete(WEBSITES, "a", namespace="shop")
        await asyncio.sleep(1)
        assert len(server.objects(WEBSITES)) == 1


async def test_writes_repeated_after_spec_edits_or_rare_drift_log_no_warning(server, caplog):
    """When a controller repeats a write only because the spec was edited or to correct occasional drift, it should not
    warn that another client keeps undoing its writes.
    """

    async def reconcile(obj, context):
        await publish(obj, context)
        if obj.get("status", {}).get("seen") != obj.metadata.generation:
            await context.patch_status({"phase": "Working"})
            await context.patch_status({"phase": "Done", "seen": obj.metadata.generation})

    async with operating(server, reconcile, owning()):
        for number in range(8):
            server.patch(WEBSITES, "a", {"spec": {"size": number}}, namespace="shop")
            await asyncio.sleep(5)
        for _ in range(8):
            change_back(server)
            await asyncio.sleep(70)
    assert caplog.text == ""


async def test_hot_loop_is_limited_to_twenty_reconciles_a_second(server):
    """When each reconcile of an object triggers the next by writing a new status value, the controller should reconcile
    that object at most 20 times a second.
    """
    times = []

    async def reconcile(_, context):
        times.append(now())
        await context.patch_status({"runs": min(len(times), 50)})

    async with operating(server, reconcile):
        await asyncio.sleep(5)
    assert len(times) == 51
    assert all(late - early > 1 for early, late in zip(times, times[20:], strict=False))


LOOPS = {
    "status": (lambda context: context.patch_status({"ok": True, "lastChecked": now()}), "'status.lastChecked' of web"),
    "condition": (
        lambda context: context.patch_status({}, Condition("Ready", True, "Up", f"at {now()}")),
        "'status.conditions[0].message'",
    ),
    "child": (
        lambda context: context.apply(CONFIG_MAPS, config_map(context.object.name, annotations={"at": str(now())})),
        "'metadata.annotations.at' of configmaps",
    ),
}


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(("write", "text"), LOOPS.values(), ids=LOOPS)
async def test_hot_loop_logs_one_warning_without_backing_off(server, caplog, write, text):
    """When every reconcile triggers the next by writing a new value, such as a timestamp, the controller should log one
    warning that names the field, and keep reconciling without backoff.
    """
    server.create(WEBSITES, website("b"))

    async def reconcile(_, context):
        await write(context)

    async with operating(server, reconcile, owning()):
        await asyncio.sleep(1.6)
    (line,) = caplog.messages
    assert text in line
    assert "changed=" in line
    assert len(writes(server)) >= 60


async def test_write_that_triggers_no_reconcile_is_not_a_hot_loop(server, caplog):
    """When a controller updates `status.lastChecked` every second but is configured to react only to spec changes, it
    should not warn about a hot loop, because those writes trigger no reconcile.
    """

    async def reconcile(_, context):
        await context.patch_status({"lastChecked": now()})
        return Requeue.after(1)

    async with operating(server, reconcile, changed=lambda obj: obj["spec"]):
        await asyncio.sleep(25)
    assert (20 < len(writes(server)) < 30, caplog.text) == (True, "")


def applying(body=None, **options):
    return lambda context: context.apply(CONFIG_MAPS, body or config_map(), **options)


async def test_reverts_of_the_reconciled_spec_do_not_end_the_backoff(server, caplog):
    """When a controller patches the reconciled object's spec and another client keeps reverting the change, the
    controller should back off and warn once. Unlike ordinary spec edits, these reverts should not end the backoff.
    """
    after_writes(server, lambda: server.patch(WEBSITES, "a", {"spec": {"size": 2}}, namespace="shop"), name="a")

    async def reconcile(_, context):
        await context.patch({"spec": {"size": 1}})

    async with operating(server, reconcile):
        await asyncio.sleep(10)
    assert len([one for one in server.requests if one.verb == "patch"]) <= 8
    (text,) = warnings(caplog)
    assert "kubectl get websites.v1.example.test " in text


async def test_write_undone_less_than_once_a_minute_logs_no_warning(server, caplog):
    """When another client deletes a controller's ConfigMap after every apply, but the applies are more than a minute
    apart, the controller should not warn that its writes keep being undone.
    """
    async with stepping(server, owning()) as step:
        for _ in range(7):
            await step(applying())
            server.delete(CONFIG_MAPS, "c", namespace="shop")
            await asyncio.sleep(61)
    assert [record for record in caplog.records if record.levelno >= logging.WARNING] == []


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(("fight_backoff", "seconds"), [(True, 60), (False, 5)])
async def test_alternating_phases_count_as_a_fight(server, fight_backoff, seconds):
    """When each poll writes two phases in turn, polling should slow to once a minute unless `fight_backoff` is off."""
    times = []

    async def poll(_, context):
        times.append(now())
        for phase in ("Checking", "Ready"):
            await context.patch_status({"phase": phase})
        return Requeue.after(5)

    async with operating(server, poll, changed=lambda site: site.metadata.generation, fight_backoff=fight_backoff):
        await asyncio.sleep(600)
    assert times[-1] - times[-2] == pytest.approx(seconds, rel=0.1)
