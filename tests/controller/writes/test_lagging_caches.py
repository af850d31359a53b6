"""Which known state may be used to skip a write, while a cache lags behind or does not cover the object."""

import asyncio
from itertools import count

import pytest

from informer.testing import faults, match
from tests.controller.operating import CONFIG_MAPS, WEBSITES, config_map, operating, owning, website
from tests.controller.writes.stepping import stepping, warnings

CHANGE = {"data": {"a": "changed"}}


@pytest.fixture(autouse=True)
def site(server):
    server.create(CONFIG_MAPS, config_map(namespace="shop"))
    return server.create(WEBSITES, website())


@pytest.mark.parametrize(
    ("options", "expected"),
    [({}, "patch"), ({"label_selector": "a=b"}, "patch, patch"), ({"namespace": ["other", "third"]}, "patch, patch")],
    ids=["selected", "not selected", "another namespace"],
)
async def test_immediate_repeat_is_skipped_only_for_a_watched_object(server, options, expected):
    """When a reconcile makes the same patch twice in a row, `Context.patch_object` should skip the second only if an
    informer watches the object. Without a watch, another client's edit in between would go unnoticed.
    """
    server.faults.add(match("watch", CONFIG_MAPS), faults.DropEvents(lambda line: b"changed" in line), times=None)

    async def twice(context):
        for _ in range(2):
            await context.patch_object(CONFIG_MAPS, "c", CHANGE)

    async with stepping(server, owning(**options)) as step:
        assert await step.sends(twice) == expected


async def test_apply_is_resent_after_the_cache_sees_a_deletion(server):
    """When a reconcile applies a ConfigMap and the informer then sees its deletion, a second identical `Context.apply`
    should be sent, and not skipped as a no-op.
    """

    async def act(context):
        await context.apply(CONFIG_MAPS, config_map("d"), owned=False)
        server.delete(CONFIG_MAPS, "d", namespace="shop")
        await asyncio.sleep(1)
        await context.apply(CONFIG_MAPS, config_map("d"), owned=False)

    async with stepping(server, owning()) as step:
        await step(act)
    assert step.requests.startswith("apply!, apply")


async def test_delete_uses_the_uid_of_an_object_not_yet_cached(server):
    """When a reconcile deletes a ConfigMap that an earlier reconcile created, `Context.delete` should send the
    ConfigMap's UID as a precondition, even if the cache has not seen the ConfigMap yet.
    """
    server.faults.add(match("watch", CONFIG_MAPS), faults.DropEvents(lambda line: b'"d"' in line), times=None)
    server.watch_rules.bookmark_period = None
    async with stepping(server, owning()) as step:
        made = await step(lambda context: context.apply(CONFIG_MAPS, config_map("d")))
        await step(lambda context: context.delete(CONFIG_MAPS, "d"))
    assert [made.uid.encode() in one.body for one in server.requests if one.verb == "delete"] == [True]


async def test_hot_loop_is_reported_only_if_the_same_field_keeps_changing(server, caplog):
    """When each reconcile triggers the next by writing to its object, the controller should warn about a hot loop only
    if the same field changes every time. Writes to varying fields may be real progress.
    """
    steps = count()

    async def reconcile(_, context):
        step = next(steps)
        if step < 25:
            await context.patch({"spec": {"size": step}} if step % 2 else {"metadata": {"labels": {"n": str(step)}}})
        else:
            await context.patch_status({"step": step})

    async with operating(server, reconcile):
        await asyncio.sleep(1.5)
        assert warnings(caplog) == []
        await asyncio.sleep(1)
    (text,) = warnings(caplog)
    assert "'status.step'" in text


@pytest.mark.parametrize("meanwhile", ["changed after the read", "deleted before the read"])
async def test_patch_is_sent_if_the_object_changes_during_the_noop_check(server, meanwhile):
    """When another client edits or deletes a watched ConfigMap while `Context.patch_object` is reading it to see
    whether a patch is needed, the patch should be sent instead of skipped as a no-op.
    """

    async def interfere(exchange, proceed):
        async def change_first(data, send):
            server.patch(CONFIG_MAPS, "c", {"data": {"x": "back"}}, namespace="shop")
            await asyncio.sleep(1)
            await send(data)

        if meanwhile == "changed after the read":
            exchange._filters.append(change_first)
        else:
            server.delete(CONFIG_MAPS, "c", namespace="shop")
        await proceed()

    def remove(context):
        return asyncio.gather(context.patch_object(CONFIG_MAPS, "c", {"data": None}), return_exceptions=True)

    async with stepping(server, owning(metadata_only=True)) as step:
        await step(remove)
        server.faults.add(match("list", CONFIG_MAPS), interfere)
        assert await step.sends(remove) == (
            "list, patch" if meanwhile == "changed after the read" else "list, patch 404"
        )
