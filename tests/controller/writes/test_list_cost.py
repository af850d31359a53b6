"""The search for another client's changes to a list stays linear, and it never undoes such a change to save work."""

from contextlib import nullcontext
from unittest import mock

import pytest

from informer import ApiError, KubeObject
from informer.controller._writes.ownership import replaced_lists
from informer.testing import match
from tests.controller.operating import WEBSITES, once, website
from tests.controller.writes.stepping import BROKEN
from tests.controller.writes.test_lists import items_of, set_items


async def patch_and_fail(server, context, sent, stored):
    """Patch the list in a request that fails, after which the server has the items in `stored`."""

    async def store_and_fail(exchange, proceed):
        set_items(server, stored)
        await BROKEN(exchange, proceed)

    server.faults.add(match("patch"), store_and_fail)
    with pytest.raises(ApiError, match="500"):
        await context.patch({"spec": {"items": sent}})


@pytest.mark.parametrize("is_ours", [True, False], ids=["defaults", "another client"])
async def test_stored_items_are_not_compared_with_every_sent_item(server, is_ours):
    """When each of 200 stored items differs from the sent one, a later patch should need at most one comparison for
    each, and conflict only if the difference is more than defaults.
    """
    old = [{"kind": "Pod", "ref": {"name": f"n{n}"}, "weight": 0} for n in range(200)]
    sent = [item | {"weight": 1, "note": None} for item in old]
    stored = [item | {"weight": 1 if is_ours else 2, "default": True} for item in old]
    server.create(WEBSITES, website(items=old))

    async def act(_, context):
        await patch_and_fail(server, context, sent, stored)
        with mock.patch.object(replaced_lists, "is_noop", wraps=replaced_lists.is_noop) as compare:
            with nullcontext() if is_ours else pytest.raises(ApiError, match="409.*would undo"):
                await context.patch({"spec": {"items": old}})
        assert compare.call_count <= 4 * len(old)  # the old and the new items, in up to two attempts

    await once(server, act)
    assert items_of(server) == (old if is_ours else stored)


async def test_long_list_is_restored_after_a_failed_patch_has_shortened_it(server):
    """When a failed patch has replaced 300 items with one that shares a field with them, a later patch should be able to
    restore them.
    """
    old = [{"kind": "Pod", "name": f"n{n}"} for n in range(300)]
    sent = [{"kind": "Pod", "name": "new"}]
    server.create(WEBSITES, website(items=old))

    async def act(_, context):
        await patch_and_fail(server, context, sent, sent)
        await context.patch({"spec": {"items": old}})

    await once(server, act)
    assert items_of(server) == old


@pytest.mark.parametrize("change", ["added", "removed"])
async def test_doubtful_item_counts_as_another_clients_change(server, monkeypatch, change):
    """When the budget for comparisons has run out, a patch should still not undo another client's change."""
    monkeypatch.setattr(replaced_lists, "_COMPARISONS_PER_ITEM", 0)
    sent = [{"id": 1, "weight": 1}]
    old, stored = ([], [{"id": 1, "weight": 2}]) if change == "added" else ([sent[0] | {"default": True}], [])
    server.create(WEBSITES, website(items=old))

    async def act(_, context):
        await patch_and_fail(server, context, sent, stored)
        await context.get(WEBSITES, "a")
        with (
            mock.patch.object(replaced_lists, "is_noop", side_effect=AssertionError),
            pytest.raises(ApiError, match="409.*would undo"),
        ):
            await context.patch({"spec": {"items": old}})

    await once(server, act)
    assert items_of(server) == stored


async def test_object_is_not_decoded_for_each_list(server):
    """When a reconcile patches 200 lists twice, the second patch should not decode the object once for each list."""
    keys = [f"k{n}" for n in range(200)]
    server.create(WEBSITES, website(items={key: [0] for key in keys}))

    async def act(_, context):
        await context.patch({"spec": {"items": {key: [1] for key in keys}}})
        with mock.patch.object(KubeObject, "to_dict", autospec=True, side_effect=KubeObject.to_dict) as decode:
            await context.patch({"spec": {"items": {key: [2] for key in keys}}})
        assert decode.call_count < 50

    await once(server, act)
    assert items_of(server) == {key: [2] for key in keys}
