"""When a repeated write counts as a fight, and when the backoff ends."""

import asyncio

import pytest

from informer.controller._queue.workqueue import Backoff
from informer.controller._writes.record.history import FIGHT_SECONDS, History, WriteRecord
from tests.controller.operating import CONFIG_MAPS, WEBSITES, config_map, operating, owning, website
from tests.controller.writes.stepping import after_writes, stepping, warnings


@pytest.mark.parametrize(("pause", "is_repeat"), [(FIGHT_SECONDS - 1, True), (FIGHT_SECONDS + 1, False)])
async def test_same_write_is_a_repeat_only_within_a_minute(pause, is_repeat):
    """When two reconciles send the same write, the controller's record of recent writes (`History`) should flag the
    second as a repeat only if they are less than a minute apart.
    """
    history = History("site")
    write_id = (CONFIG_MAPS, "shop/c", "manager")
    history.add(write_id, WriteRecord(1, "uid"))
    history.end_reconcile(None, None, Backoff())
    await asyncio.sleep(pause)
    assert (history.add(write_id, WriteRecord(1, "uid")) is not None) == is_repeat


async def test_occasionally_undoing_two_writes_in_a_row_logs_no_warning(server, caplog):
    """When another client deletes a controller's ConfigMap only in short bursts, two minutes apart, the controller
    should not warn that its writes keep being undone.
    """
    server.create(WEBSITES, website())
    async with stepping(server, owning()) as step:
        for _ in range(6):
            for _ in range(2):
                await step(lambda context: context.apply(CONFIG_MAPS, config_map()))
                server.delete(CONFIG_MAPS, "c", namespace="shop")
            await asyncio.sleep(2 * FIGHT_SECONDS)
    assert warnings(caplog) == []


async def test_spec_edit_is_reconciled_at_once_despite_a_backoff(server):
    """When a controller is backing off because another client keeps reverting a label on an object, it should still
    reconcile an edit of that object's spec at once.
    """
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
