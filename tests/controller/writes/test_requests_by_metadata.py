"""Telling a write fight from a user who sets a marker (a label or annotation that triggers work) again."""

import asyncio
import gc
import itertools
import json
import weakref

import pytest

from informer.controller import Backoff
from tests.controller.operating import CONFIG_MAPS, WEBSITES, config_map, operating, website
from tests.controller.writes.stepping import after_writes, is_write, warnings

REFRESH = {"metadata": {"annotations": {"refresh": "now"}}}
CLEARED = {"metadata": {"annotations": {"refresh": None}}}


@pytest.fixture(autouse=True)
def site(server):
    server.create(WEBSITES, website())


def edit(server, patch=REFRESH):
    server.patch(WEBSITES, "a", patch, namespace="shop")


def is_requested(site, field="annotations"):
    return site["metadata"].get(field, {}).get("refresh") == "now"


def is_waiting(server, field="annotations"):
    return is_requested(server.objects(WEBSITES)[0], field)


async def clear(site, context):
    if is_requested(site):
        await context.patch(CLEARED)


async def request_in_intervals(server, intervals, field="annotations"):
    """Set the marker after each interval, and return for each request whether it was still waiting 0.5 s later."""
    waiting = []
    for seconds in intervals:
        await asyncio.sleep(seconds - 0.5)
        edit(server, {"metadata": {field: {"refresh": "now"}}})
        await asyncio.sleep(0.5)
        waiting.append(is_waiting(server, field))
    return waiting


VERBS = {
    "patch": lambda context, field: context.patch({"metadata": {field: {"refresh": None}}}),
    "patch_object": lambda context, field: context.patch_object(WEBSITES, "a", {"metadata": {field: {"refresh": ""}}}),
    "json_patch": lambda context, field: context.json_patch(
        WEBSITES, "a", [{"op": "remove", "path": f"/metadata/{field}/refresh"}]
    ),
    "json_patch of the map": lambda context, field: context.json_patch(
        WEBSITES, "a", [{"op": "remove", "path": f"/metadata/{field}"}]
    ),
    "apply": lambda context, field: context.apply(WEBSITES, {"metadata": {"name": "a", field: {"refresh": "done"}}}),
    "take_fields_of": lambda context, _: context.apply(
        WEBSITES, website(), take_fields_of=["test", "before-first-apply"]
    ),
}


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("field", ["annotations", "labels"])
@pytest.mark.parametrize("verb", VERBS)
async def test_label_or_annotation_set_again_seconds_later_causes_no_backoff(server, caplog, verb, field):
    """When a user sets a `refresh` label or annotation every few seconds and the controller clears it each time, the
    controller should respond at once, instead of backing off as if its writes were being reverted.
    """

    async def reconcile(site, context):
        if is_requested(site, field):
            await VERBS[verb](context, field)

    async with operating(server, reconcile, backoff=Backoff(initial=30)):
        waiting = await request_in_intervals(server, [3.1] * 7, field)
    assert (any(waiting), warnings(caplog)) == (False, [])


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("verb", VERBS)
async def test_annotation_restored_within_three_seconds_causes_a_backoff(server, caplog, verb):
    """When each reconcile removes an annotation and another client puts it back within 3 s, the controller should back
    off and warn once.
    """
    after_writes(server, lambda: asyncio.get_running_loop().call_later(2.9, edit, server), name="a")
    edit(server)

    async def reconcile(site, context):
        if is_requested(site):
            await VERBS[verb](context, "annotations")

    async with operating(server, reconcile):
        await asyncio.sleep(120)
    assert sum(is_write(one) and b"managedFields" not in one.body for one in server.requests) <= 11
    (text,) = warnings(caplog)
    assert "keeps repeating a write" in text


async def test_reverted_writes_are_detected_despite_slow_reconciles(server, caplog):
    """When a controller keeps removing an annotation and another client immediately restores it, the controller should
    warn about the loop, even if slow reconciles space the writes out so that they look unrelated.
    """
    after_writes(server, lambda: edit(server), name="a")
    edit(server)

    async def reconcile(site, context):
        await asyncio.sleep(5)
        await clear(site, context)

    async with operating(server, reconcile):
        await asyncio.sleep(60)
    (text,) = warnings(caplog)
    assert "keeps repeating a write" in text


async def test_setting_an_annotation_again_does_not_prolong_a_backoff(server):
    """When a controller postpones its next reconcile to avoid fighting another client over an annotation, setting that
    annotation again in the meantime should not postpone the reconcile any further.
    """
    after_writes(server, lambda: edit(server), times=1, name="a")
    edit(server)
    async with operating(server, clear, backoff=Backoff(initial=30, jitter=0)):
        assert await request_in_intervals(server, [7] * 8) == [True] * 4 + [False] * 4


async def test_occasional_slow_revert_does_not_reset_the_backoff(server, caplog):
    """When a controller has backed off because another client keeps reverting its writes immediately, an occasional
    revert that takes a few seconds should not reset that backoff.
    """
    delays = itertools.cycle([0.1] * 5 + [4])
    after_writes(server, lambda: asyncio.get_running_loop().call_later(next(delays), edit, server), name="a")
    edit(server)
    async with operating(server, clear):
        await asyncio.sleep(900)
    assert sum(map(is_write, server.requests)) <= 35
    (text,) = warnings(caplog)
    assert "keeps repeating a write" in text


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("seconds", [0, 4])
async def test_reconcile_that_toggles_an_annotation_backs_off(server, caplog, seconds):
    """When each reconcile triggers the next by setting an annotation to "working" and then back to "done", the
    controller should back off and warn once.
    """

    async def reconcile(_, context):
        await context.patch({"metadata": {"annotations": {"phase": "working"}}})
        await asyncio.sleep(seconds)
        await context.patch({"metadata": {"annotations": {"phase": "done"}}})

    async with operating(server, reconcile):
        await asyncio.sleep(600)
    assert sum(map(is_write, server.requests)) <= 40
    (text,) = warnings(caplog)
    assert "keeps repeating a write" in text


async def test_stopping_just_after_a_write_does_not_leak_the_informer(server):
    """When a controller manager stops just after a reconcile has patched an object, no leftover timer should keep
    Python from garbage collecting the controller's informer.
    """
    edit(server)
    async with operating(server, clear) as (manager, controller):
        await asyncio.sleep(1)
        informer = weakref.ref(controller.informer)
    del manager, controller
    await asyncio.sleep(0.1)
    gc.collect()
    assert (is_waiting(server), informer()) == (False, None)


async def test_repeated_refresh_requests_are_not_mistaken_for_a_write_loop(server, caplog):
    """When a user sets a `refresh` annotation every 10 s and each request leads to the same status writes, the
    controller should not mistake those writes for an endless loop and back off.
    """

    async def reconcile(site, context):
        if is_requested(site):
            await context.patch_status({"phase": "Refreshing"})
            await context.patch({"metadata": {"annotations": {"refresh": "done"}}})
            await context.patch({"metadata": {"annotations": {"served": site.resource_version}}})
            await context.patch_status({"phase": "Done"})

    async with operating(server, reconcile):
        waiting = await request_in_intervals(server, [10] * 10)
    assert (any(waiting), warnings(caplog)) == (False, [])


async def test_annotation_edit_after_a_restart_is_reconciled_without_backoff(server):
    """When a user edits an annotation that an operator applied before it restarted, the operator should restore its
    value at once, instead of mistaking the user for a competing controller and backing off.
    """

    async def reconcile(_, context):
        await VERBS["apply"](context, "annotations")

    async with operating(server, reconcile):
        await asyncio.sleep(1)
    async with operating(server, reconcile, backoff=Backoff(initial=30)):
        assert await request_in_intervals(server, [5, 5]) == [False, False]


OTHER_FIGHTS = {
    "spec": (WEBSITES, "a", {"spec": {"size": "?"}}),
    "marker and spec": (WEBSITES, "a", {"metadata": {"labels": {"a": "?"}}, "spec": {"size": "?"}}),
    "finalizers": (WEBSITES, "a", {"metadata": {"finalizers": ["a.test/?"]}}),
    "annotation of another object": (CONFIG_MAPS, "c", {"metadata": {"annotations": {"a": "?"}}}),
}


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("requests", [False, True], ids=["alone", "between requests"])
@pytest.mark.parametrize(("resource", "name", "template"), OTHER_FIGHTS.values(), ids=OTHER_FIGHTS)
async def test_patch_that_is_reverted_every_20_seconds_causes_a_warning(
    server, caplog, resource, name, template, requests
):
    """When a controller patches a spec, a list of finalizers or a related ConfigMap, and another client reverts the
    patch every 20 seconds, the controller should warn once about the repeated write.
    """
    server.create(CONFIG_MAPS, config_map(namespace="shop"))
    ours, theirs = (json.loads(json.dumps(template).replace("?", value)) for value in ("ours", "theirs"))

    async def reconcile(site, context):
        await context.patch(CLEARED)
        await context.patch_object(resource, name, ours)

    async with operating(
        server, reconcile, lambda manager, one: one.watches(manager.factory.informer(CONFIG_MAPS), lambda _: ["shop/a"])
    ):
        for _ in range(7):
            await asyncio.sleep(10)
            if requests:
                edit(server)
            await asyncio.sleep(10)
            server.patch(resource, name, theirs, namespace="shop")
    (text,) = warnings(caplog)
    assert "keeps repeating a write" in text
