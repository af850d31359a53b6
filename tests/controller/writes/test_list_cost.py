"""The search for another client's changes to a list stays linear, and it never undoes such a change to save work."""

import itertools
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
async def test_stored_items_are_not_compared_with_every_sent_item(server, monkeypatch, is_ours):
    """When each of 200 stored items differs from the sent one, a later patch should need at most one comparison for
    each, and conflict only if the difference is more than defaults.
    """
    monkeypatch.setattr(replaced_lists, "_MAX_COMPARED_BYTES", 10_000)  # less than the list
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


def matrix(*sizes, **fields):
    """Return items that share each of their fields with many others."""
    cells = itertools.product(*map(range, sizes))
    return [{f"axis{n}": value for n, value in enumerate(cell)} | fields for cell in cells]


RULES = [{"action": "allow", "host": f"host-{n}.example.test"} for n in range(300)]
ROLLBACKS = {
    "shortened": (RULES, [{"action": "allow", "host": "any"}], {}),
    "merged": (RULES, [{"action": "allow", "hosts": [rule["host"] for rule in RULES]}], {}),
    "flipped matrix": (matrix(5, 5, 5, 5, enabled=True), matrix(5, 5, 5, 5, enabled=False), {}),
    "defaulted matrix": ([], matrix(*[2] * 8), {"retries": 3}),
}


@pytest.mark.parametrize(("old", "sent", "defaults"), ROLLBACKS.values(), ids=ROLLBACKS)
async def test_similar_items_are_restored_after_a_failed_patch(server, old, sent, defaults):
    """When a failed patch has changed hundreds of similar items, a later patch should be able to restore them."""
    server.create(WEBSITES, website(items=old))

    async def act(_, context):
        await patch_and_fail(server, context, sent, [item | defaults for item in sent])
        await context.patch({"spec": {"items": old}})

    await once(server, act)
    assert items_of(server) == old


@pytest.mark.parametrize(
    ("sent", "stored"),
    [
        (matrix(*[2] * 6), matrix(*[2] * 6, retries=3)),
        ([dict.fromkeys(f"unset{n}" for n in range(200)) | {"map": {}}], [{"id": n} for n in range(200)]),
    ],
    ids=["no rare field", "many nulls"],
)
async def test_patch_is_refused_beyond_the_budget_for_comparisons(server, monkeypatch, sent, stored):
    """When the budget for comparisons has run out, a patch should be refused with the remedy, and write nothing."""
    monkeypatch.setattr(replaced_lists, "_MAX_COMPARED_BYTES", 10_000)
    server.create(WEBSITES, website(items=[]))

    async def act(_, context):
        await patch_and_fail(server, context, sent, stored)
        with pytest.raises(ApiError, match=r"409.*too many similar items.*context\.edit"):
            await context.patch({"spec": {"items": []}})

    await once(server, act)
    assert items_of(server) == stored


async def test_tiny_items_do_not_stretch_the_budget(server, monkeypatch):
    """When the items have only a few bytes, each comparison should still use up a minimum of the budget."""
    monkeypatch.setattr(replaced_lists, "_MAX_COMPARED_BYTES", 10_000)
    server.create(WEBSITES, website(items=[]))

    async def act(_, context):
        await patch_and_fail(server, context, [{str(n): {}} for n in range(100)], [{"i": n} for n in range(100)])
        with mock.patch.object(replaced_lists, "is_noop", wraps=replaced_lists.is_noop) as compare:
            with pytest.raises(ApiError, match="409.*too many similar items"):
                await context.patch({"spec": {"items": []}})
        assert compare.call_count < 200

    await once(server, act)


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
