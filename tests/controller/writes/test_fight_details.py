"""Which fields the warnings about fights and hot loops name, and when a fight ends."""

from __future__ import annotations

import asyncio
import json
from itertools import count

import pytest

from informer import KubeObject
from informer.controller.workqueue import Backoff
from informer.controller.writes.record.fights import WriteFight, changed_fields, spec_revision
from informer.controller.writes.record.history import FIGHT_SECONDS, History, WriteRecord
from tests.controller.operating import CONFIG_MAPS, WEBSITES, config_map, operating, owning, website
from tests.controller.writes.stepping import after_writes, stepping, warnings


def state(version, metadata=None, **content):
    metadata = {"name": "c", "resourceVersion": str(version)} | (metadata or {})
    return KubeObject.parse(json.dumps({"metadata": metadata, **content}).encode())


def test_what_counts_as_an_edit_of_the_spec():
    """When a kind has a generation, that should decide. Otherwise a change of data should count, and a label not."""
    assert spec_revision(state(1, {"generation": 7}, spec={})) == 7
    before = spec_revision(state(1, data={"a": "b"}))
    assert spec_revision(state(2, {"labels": {"a": "b"}}, data={"a": "b"})) == before
    assert spec_revision(state(2, data={"a": "c"})) != before


def test_changed_fields_with_a_cache_of_metadata():
    """When only the old metadata is known, a label should be named exactly, and other content by its top-level field."""
    before = state(1, {"labels": {"a": "old"}}, kind="PartialObjectMetadata")
    body = {"metadata": {"labels": {"a": "new"}}, "data": {"a": "b"}}
    assert [*changed_fields(body, before, state(2, **body))] == [("metadata", "labels", "a"), ("data",)]


@pytest.mark.parametrize(
    ("body", "before", "after"),
    [({"a": None}, {"a": "b"}, None), ([1], [1, 2], [1])],
    ids=["the last key is removed", "a list gets shorter"],
)
def test_a_field_that_changes_its_form(body, before, after):
    """When a write removes a map or changes the length of a list, that field should be named as a whole."""
    assert [*changed_fields({"data": body}, state(1, data=before), state(2, data=after))] == [("data",)]


def test_the_command_for_a_core_resource():
    """When the resource has no API group, the command should omit the version, which kubectl would take for a group."""
    assert "kubectl get configmaps --field-selector" in WriteFight.deleted_again(CONFIG_MAPS, "shop/c").description


@pytest.mark.parametrize(("pause", "is_repeat"), [(FIGHT_SECONDS - 1, True), (FIGHT_SECONDS + 1, False)])
async def test_the_same_write_after_a_pause(pause, is_repeat):
    """When the same write is needed again, it should count as a repeat only within a minute."""
    history = History("site")
    write_id = (CONFIG_MAPS, "shop/c", "manager")
    history.add(write_id, WriteRecord(1, "uid"))
    history.end_reconcile(None, None, Backoff())
    await asyncio.sleep(pause)
    assert (history.add(write_id, WriteRecord(1, "uid")) is not None) == is_repeat


async def test_short_fights_do_not_add_up(server, caplog):
    """When a write is undone twice in a row every few minutes, each fight should start from zero and log nothing."""
    server.create(WEBSITES, website())
    async with stepping(server, owning()) as step:
        for _ in range(6):
            for _ in range(2):
                await step(lambda context: context.apply(CONFIG_MAPS, config_map()))
                server.delete(CONFIG_MAPS, "c", namespace="shop")
            await asyncio.sleep(2 * FIGHT_SECONDS)
    assert warnings(caplog) == []


async def test_an_edit_during_a_fight_over_a_label(server):
    """When the fight is over a label of the reconciled object, an edit of its spec should be reconciled at once."""
    server.create(WEBSITES, website(size=1))
    theirs = {"metadata": {"labels": {"a": "theirs"}}}
    after_writes(server, lambda: server.patch(WEBSITES, "a", theirs, namespace="shop"), name="a")
    sizes = []

    async def reconcile(site, context):
        sizes.append(site["spec"]["size"])
        await context.patch({"metadata": {"labels": {"a": "ours"}}})

    async with operating(server, reconcile, backoff=Backoff(initial=30, jitter=0)):
        await asyncio.sleep(5)
        assert sizes == [1, 1]
        server.patch(WEBSITES, "a", {"spec": {"size": 2}}, namespace="shop")
        await asyncio.sleep(5)
    assert sizes == [1, 1, 2]


async def test_a_hot_loop_in_a_nested_field(server, caplog):
    """When a nested field changes in every reconcile, the warning should name that field and none of its parents."""
    server.create(WEBSITES, website())
    steps = count()

    async def reconcile(_, context):
        await context.patch_status({"sync": {"step": next(steps)}})

    async with operating(server, reconcile):
        await asyncio.sleep(1.5)
    (text,) = warnings(caplog)
    assert "a new value to 'status.sync.step' of" in text
