"""Telling a write fight from a user who sets a marker (a label or annotation that triggers work) again."""

from __future__ import annotations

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


@pytest.mark.parametrize("field", ["annotations", "labels"])
@pytest.mark.parametrize("verb", VERBS)
async def test_label_or_annotation_set_again_after_three_seconds_causes_no_backoff(server, caplog, verb, field):
    """When a user repeatedly requests work by setting a label or annotation that the controller then clears, requests
    more than three seconds apart should each be handled at once, without a warning.
    """

    async def reconcile(site, context):
        if is_requested(site, field):
            await VERBS[verb](context, field)

    async with operating(server, reconcile, backoff=Backoff(initial=30)):
        waiting = await request_in_intervals(server, [3.1] * 7, field)
    assert (any(waiting), warnings(caplog)) == (False, [])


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
    """When each reconcile removes an annotation and another client immediately restores it, the controller should log a
    warning about the repeated write, even if each reconcile takes 5 s.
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
    """When a controller backs off because another client restored an annotation that it had just removed, the backoff
    should end on time, even if a user keeps setting that annotation meanwhile.
    """
    after_writes(server, lambda: edit(server), times=1, name="a")
    edit(server)
    async with operating(server, clear, backoff=Backoff(initial=30, jitter=0)):
        assert await request_in_intervals(server, [7] * 8) == [True] * 4 + [False] * 4


async def test_occasional_slow_revert_does_not_reset_the_backoff(server, caplog):
    """When a controller keeps removing an annotation and another client keeps restoring it immediately, the controller
    should stay in backoff, even if that client occasionally takes a few seconds.
    """
    delays = itertools.cycle([0.1] * 5 + [4])
    after_writes(server, lambda: asyncio.get_running_loop().call_later(next(delays), edit, server), name="a")
    edit(server)
    async with operating(server, clear):
        await asyncio.sleep(900)
    assert sum(map(is_write, server.requests)) <= 35
    (text,) = warnings(caplog)
    assert "keeps repeating a write" in text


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


async def test_stop_after_a_write_releases_the_informer(server):
    """When a `Manager` stops just after a reconcile has removed an annotation, Python should be able to garbage collect
    the controller's informer. Such a write starts a timer that checks for a revert, and that timer must not keep the
    informer alive.
    """
    edit(server)
    async with operating(server, clear) as (manager, controller):
        await asyncio.sleep(1)
        informer = weakref.ref(controller.informer)
    del manager, controller
    await asyncio.sleep(0.1)
    gc.collect()
    assert (is_waiting(server), informer()) == (False, None)


async def test_same_status_writes_for_each_refresh_request_cause_no_backoff(server, caplog):
    """When a user sets a `refresh` annotation every 10 s and each reconcile writes the phases Refreshing and Done, the
    controller should neither back off nor warn of repeated writes.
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
    """When an operator restarts and a user then changes an annotation that the operator had applied, the operator
    should reapply its own value at once, without backing off.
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


@pytest.mark.parametrize("requests", [False, True], ids=["alone", "between requests"])
@pytest.mark.parametrize(("resource", "name", "template"), OTHER_FIGHTS.values(), ids=OTHER_FIGHTS)
async def test_slow_reverts_of_spec_finalizers_or_other_objects_log_a_warning(
    server, caplog, resource, name, template, requests
):
    """When a controller patches its object's spec, its finalizers or a different object, and another client undoes the
    patch every 20 seconds, the controller should warn that it keeps repeating a write.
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
