"""Writes that replace a list which another client changes too."""

import asyncio
import json

import pytest

from informer import ApiError, KubeObject, Resource
from informer.controller import Condition
from informer.testing import faults, match
from tests.controller.operating import WEBSITES, once, owning, website
from tests.controller.writes.list_scenes import copied
from tests.controller.writes.stepping import BROKEN, before_writes, stepping
from tests.controller.writes.test_someone_elses_objects import for_sibling
from tests.controller.writes.test_status import POOLS

ACCOUNTS = Resource("", "v1", "serviceaccounts", kind="ServiceAccount")
BUDGETS = Resource("policy", "v1", "poddisruptionbudgets", kind="PodDisruptionBudget")


@pytest.fixture(autouse=True)
def objects(server):
    server.add_resource(POOLS)
    server.create(WEBSITES, website(items=["old"]) | {"status": {"items": ["old"]}})
    server.create(POOLS, website(items=["old"]) | {"status": {"items": ["old"]}})


def set_items(server, items, part="spec", resource=WEBSITES):
    """Change the list as another client, whose write no cache gets to see."""
    with server.drop_events():
        server.patch(resource, "a", {part: {"items": items}}, namespace="shop")


def items_of(server, part="spec", resource=WEBSITES):
    return server.get(resource, "a", namespace="shop").get(part, {}).get("items")


def json_patch(context, *operations, **options):
    operations = [dict(zip(("op", "path", "value"), one, strict=False)) for one in operations]
    return context.json_patch(WEBSITES, "a", operations, **options)


REPLACING = {
    "patch": ("spec", lambda context, items: context.patch({"spec": {"items": items}})),
    "status": ("status", lambda context, items: context.patch_status({"items": items})),
    "status with replace": ("status", lambda context, items: context.patch_status({"items": items}, replace=True)),
    "plain status": (
        "status",
        lambda context, items: context.patch_object(WEBSITES, "a", {"status": {"items": items}}, subresource="status"),
    ),
    "JSON Patch": ("spec", lambda context, items: json_patch(context, ("add", "/spec/items", items))),
    "JSON Patch of the parent": (
        "spec",
        lambda context, items: json_patch(
            context, ("test", "/kind", "Website"), ("replace", "/spec", {"items": items})
        ),
    ),
    "JSON Patch of the status": (
        "status",
        lambda context, items: json_patch(context, ("replace", "/status/items", items), subresource="status"),
    ),
}


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("theirs", [["old", "theirs"], []], ids=["added", "removed"])
@pytest.mark.parametrize("moment", ["unseen", "cached", "in a response", "in flight"])
@pytest.mark.parametrize("call", REPLACING)
async def test_patch_that_would_undo_a_change_to_a_list_conflicts(server, call, moment, theirs):
    """When another client has added or removed an item since the reconcile read a list, a patch that would undo that
    should fail with 409 and store nothing, even if the cache or an unrelated response has shown the change since.
    """
    part, write = REPLACING[call]

    async def act(obj, context):
        if moment == "in flight":
            before_writes(server, lambda: set_items(server, theirs, part))
        elif moment == "cached":
            server.patch(WEBSITES, "a", {part: {"items": theirs}}, namespace="shop")
            await asyncio.sleep(1)
        else:
            set_items(server, theirs, part)
        if moment == "in a response":
            await context.patch({"metadata": {"labels": {"a": "b"}}})
        await write(context, [*obj[part]["items"], "mine"])

    with pytest.raises(ApiError, match=rf"409.*changed {part}\.items .*context\.edit"):
        await once(server, act)
    assert items_of(server, part) == theirs


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("read", ["get", "lister.get", "list", "index", "metadata cache and get", "result of a write"])
async def test_every_read_of_another_object_counts(server, read):
    """When a reconcile has got another object in any way, a patch of its list should not drop a newer item."""
    informers = []

    def setup(manager, _controller):
        if read not in {"get", "result of a write"}:
            informers.append(manager.factory.informer(POOLS, metadata_only=read.startswith("metadata")))
            informers[0].add_index("all", lambda _pool: ["yes"])

    async def act(_, context):
        match read:
            case "lister.get":
                pool = informers[0].lister.get("shop/a")
            case "list":
                (pool,) = informers[0].lister.list()
            case "index":
                (pool,) = informers[0].lister.by_index("all", "yes")
            case "result of a write":
                pool = await context.patch_object(POOLS, "a", {"spec": {"size": 1}})
            case _:
                pool = await context.get(POOLS, "a")
        set_items(server, ["old", "theirs"], resource=POOLS)
        await context.patch_object(POOLS, "a", {"spec": {"items": [*pool["spec"]["items"], "mine"]}})

    with pytest.raises(ApiError, match="409"):
        await once(server, act, setup)
    assert items_of(server, resource=POOLS) == ["old", "theirs"]


@pytest.mark.parametrize(
    ("before", "write"),
    [
        (["old"], lambda context: context.patch({"spec": {"items": None}})),
        (None, lambda context: context.patch({"spec": {"items": None, "size": 1}})),
        (None, lambda context: context.patch({"spec": {"items": ["mine"]}})),
        (["old"], lambda context: context.patch({"spec": None})),
        (["old"], lambda context: json_patch(context, ("remove", "/spec/items"))),
    ],
)
async def test_removed_or_new_list_counts(server, before, write):
    """When a patch removes a list or its parent, or creates a list, it should not drop an item that was just added."""
    set_items(server, before)

    async def act(_, context):
        set_items(server, [*(before or ()), "theirs"])
        await write(context)

    with pytest.raises(ApiError, match="409"):
        await once(server, act)
    assert "theirs" in items_of(server)


async def test_list_inside_an_item_counts(server):
    """When a JSON Patch replaces a list inside a list item, it should not drop a newer item of that list."""
    set_items(server, [{"args": ["a"]}])

    async def act(_, context):
        set_items(server, [{"args": ["a", "theirs"]}])
        await json_patch(context, ("replace", "/spec/items/0/args", ["a", "mine"]))

    with pytest.raises(ApiError, match="409"):
        await once(server, act)


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("call", REPLACING)
async def test_patch_that_undoes_nothing_is_stored(server, call):
    """When the reconcile reads a list again and keeps the other client's item, and that client then changes only
    another field, the patch should be stored.
    """
    part, write = REPLACING[call]

    async def act(_, context):
        set_items(server, ["old", "theirs"], part)
        await context.get(WEBSITES, "a")
        before_writes(server, lambda: server.patch(WEBSITES, "a", {"spec": {"size": 2}}, namespace="shop"))
        await write(context, ["theirs", "mine"])

    await once(server, act)
    assert items_of(server, part) == ["theirs", "mine"]


def adding(obj):
    obj["spec"]["items"] = ["temporary"]
    return obj


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("first", ["edit", "patch", "append", "apply"])
async def test_own_changes_can_be_undone(server, first):
    """When a reconcile changes a list and then patches a fixed list, its own change should cause no conflict."""

    async def act(_, context):
        match first:
            case "edit":
                await context.edit(WEBSITES, "a", adding)
            case "patch":
                await context.patch({"spec": {"items": ["temporary"]}})
            case "append":
                await json_patch(context, ("add", "/spec/items/-", "temporary"))
            case "apply":
                await context.apply(WEBSITES, website(items=["temporary"]), adopt=True)
        await context.patch({"spec": {"items": ["old"]}})

    await once(server, act)
    assert items_of(server) == ["old"]


@pytest.mark.parametrize("first", ["edit", "append"])
async def test_own_change_does_not_hide_another_clients(server, first):
    """When the reconcile's own addition has kept another client's new item, a later patch should still not drop it."""

    def appending(obj):
        obj["spec"]["items"].append("mine")
        return obj

    async def act(_, context):
        set_items(server, ["old", "theirs"])
        if first == "edit":
            await context.edit(WEBSITES, "a", appending)
        else:
            await json_patch(context, ("add", "/spec/items/-", "mine"))
        await context.patch({"spec": {"items": ["old"]}})

    with pytest.raises(ApiError, match="409"):
        await once(server, act)
    assert items_of(server) == ["old", "theirs", "mine"]


async def test_requests_for_lists(server):
    """When a list is unchanged, was never read, or is merged or appended to, it should cost no further request."""
    ready = Condition("Ready", True, "Fine")

    async def merging(context):
        with server.drop_events():
            server.patch(WEBSITES, "a", {"status": {"conditions": [{"type": "Theirs"}]}}, namespace="shop")
        await context.patch_status({}, ready)

    async with stepping(server) as step:
        assert await step.sends(lambda context: context.patch({"spec": {"items": ["old"]}})) == ""
        assert await step.sends(lambda context: context.patch({"spec": {"items": ["new"]}})) == "patch!"
        assert await step.sends(lambda context: json_patch(context, ("add", "/spec/items/-", "x"))) == "patch"
        assert await step.sends(lambda context: context.patch_object(POOLS, "a", {"spec": {"items": []}})) == "patch"
        assert await step.sends(merging) == "patch! 409, list, patch!"


async def test_list_that_decode_has_dropped_is_replaced_by_the_retry(server):
    """When an informer's `decode` drops a list, and a reconcile always writes a label first, a patch of that list should
    conflict once, and succeed in the retry.
    """

    def without_spec(obj):
        return KubeObject.parse(json.dumps({"metadata": obj["metadata"]}).encode())

    async def act(context):
        step.manager.factory.informer(POOLS, decode=without_spec).lister.get("shop/a")
        await context.patch_object(POOLS, "a", {"metadata": {"labels": {"a": server.resource_version}}})
        await context.patch_object(POOLS, "a", {"spec": {"items": ["new"]}})

    async with stepping(server, owning(POOLS, decode=without_spec)) as step:
        with pytest.raises(ApiError, match="409"):
            await step(act)
        await step(act)
    assert items_of(server, resource=POOLS) == ["new"]


# ---------------------------------------------------------------------- single items


@pytest.mark.parametrize("moment", ["unseen", "in flight"])
@pytest.mark.parametrize("operation", [("remove", "/spec/items/0"), ("replace", "/spec/items/0", "mine")], ids=str)
async def test_index_does_not_select_another_clients_item(server, operation, moment):
    """When another client has inserted an item since the read, a JSON Patch of that index should fail with 409."""

    async def act(_, context):
        if moment == "in flight":
            before_writes(server, lambda: set_items(server, ["theirs", "old"]))
        else:
            set_items(server, ["theirs", "old"])
        await json_patch(context, operation)

    with pytest.raises(ApiError, match="409.*may select another item"):
        await once(server, act)
    assert items_of(server) == ["theirs", "old"]


async def test_second_removal_of_an_index_is_checked_too(server):
    """When a JSON Patch removes one index twice, it should not remove an item that was inserted behind the first."""
    set_items(server, ["first", "second"])

    async def act(_, context):
        set_items(server, ["first", "theirs", "second"])
        await json_patch(context, ("remove", "/spec/items/0"), ("remove", "/spec/items/0"))

    with pytest.raises(ApiError, match="409"):
        await once(server, act)
    assert items_of(server) == ["first", "theirs", "second"]


@pytest.mark.parametrize(
    ("theirs", "operations"),
    [
        (["old", "theirs"], [("remove", "/spec/items/0")]),
        (["new", "theirs"], [("test", "/spec/items/0", "new"), ("remove", "/spec/items/0")]),
    ],
    ids=["same item", "tested"],
)
async def test_index_of_the_intended_item_is_removed(server, theirs, operations):
    """When an index still has the item that was read, or the patch tests the item, the patch should be stored."""

    async def act(_, context):
        set_items(server, theirs)
        await json_patch(context, *operations)

    await once(server, act)
    assert items_of(server) == ["theirs"]


async def test_index_may_refer_to_the_reconciles_own_change(server):
    """When a reconcile inserts an item and then removes it by its index, its own change should cause no conflict."""

    async def act(_, context):
        await json_patch(context, ("add", "/spec/items/0", "temporary"))
        await json_patch(context, ("remove", "/spec/items/0"))

    await once(server, act)
    assert items_of(server) == ["old"]


@pytest.mark.parametrize(
    ("operation", "stored"),
    [(("add", "/spec/items/-", "mine"), ["old", "theirs", "mine"]), (("remove", "/spec/items/0"), ["theirs"])],
    ids=["add", "remove"],
)
async def test_change_of_an_item_is_not_repeated_after_a_timeout(server, operation, stored):
    """When the server stores a JSON Patch of an item but responds 504 with Retry-After, it should not be sent again."""

    async def stored_but_timed_out(exchange, proceed):
        set_items(server, stored)
        await faults.status_answer(504, "Timeout", "too slow", retry_after=1)(exchange, proceed)

    async def act(_, context):
        set_items(server, ["old", "theirs"])
        server.faults.add(match("patch"), stored_but_timed_out)
        await json_patch(context, ("test", "/kind", "Website"), operation)

    with pytest.raises(ApiError, match="504.*may have been stored"):
        await once(server, act)
    assert items_of(server) == stored


@pytest.mark.parametrize(
    ("status", "operation"), [(429, ("add", "/spec/items/-", "mine")), (504, ("add", "/spec/items", ["old", "mine"]))]
)
async def test_json_patch_that_is_safe_to_repeat_is_retried(server, status, operation):
    """When a JSON Patch was rejected or is idempotent, it should be sent again after the Retry-After."""
    server.faults.add(match("patch"), faults.status_answer(status, "Timeout", "later", retry_after=1))
    await once(server, lambda _, context: json_patch(context, operation))
    assert items_of(server) == ["old", "mine"]


# ---------------------------------------------------------------------- server-side apply


def applying(items, **options):
    return lambda context: context.apply(WEBSITES, {"metadata": {"name": "a"}, "spec": {"items": items}}, **options)


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("options", [{}, {"adopt": False}, {"shared": True}])
@pytest.mark.parametrize("items", [["mine"], ["old", "mine"], [], None])
async def test_apply_does_not_take_another_managers_atomic_list(server, items, options):
    """When an apply would change an atomic list of the reconciled object that another manager owns, it should raise."""
    async with stepping(server, owning(POOLS)) as step:
        with pytest.raises(ValueError, match=r"replace spec\.items .*context\.edit\(\), or pass adopt=True"):
            await step(applying(items, **options))
        assert items_of(server) == ["old"]
        await step(applying(["mine"], adopt=True))
    assert items_of(server) == ["mine"]


async def test_apply_keeps_its_own_list_until_another_client_adds_to_it(server):
    """When the operator's apply alone owns a list, it should change it in one request and skip a no-op. It should raise
    if another client adds an item while the request is in flight.
    """
    set_items(server, None)
    async with stepping(server) as step:
        await step(applying(["mine"]))
        assert [await step.sends(applying(["new"])) for _ in range(2)] == ["apply!", ""]
        before_writes(server, lambda: set_items(server, ["new", "theirs"]))
        with pytest.raises(ValueError, match="edit"):
            await step(applying(["newer"]))
    assert items_of(server) == ["new", "theirs"]


async def test_apply_does_not_erase_the_items_that_an_edit_has_kept(server):
    """When the operator owns a list only because its edit has added an item, its apply should not replace the list."""

    def appending(obj):
        obj["spec"]["items"].append("mine")
        return obj

    async with stepping(server) as step:
        await step(applying(["old"]))
        await step(lambda context: context.edit(WEBSITES, "a", appending))
        with pytest.raises(ValueError, match="edit"):
            await step(applying(["mine"]))


async def test_apply_drops_no_field_of_another_managers_item(server):
    """When an apply to the reconciled object repeats an item of an atomic list without one field, it should raise."""
    set_items(server, [{"key": "a", "value": "theirs"}])
    with pytest.raises(ValueError, match="owns as a whole"):
        await once(server, lambda _, context: applying([{"key": "a"}])(context))
    assert items_of(server) == [{"key": "a", "value": "theirs"}]


@pytest.mark.parametrize(
    ("selector", "is_stored"),
    [
        ({"matchExpressions": [{"key": "mine", "operator": "Exists"}]}, False),
        ({"matchLabels": {"mine": "1"}}, False),
        ({"matchLabels": {"theirs": "1", "mine": "1"}}, True),
    ],
)
async def test_apply_drops_no_key_of_another_managers_atomic_map(server, selector, is_stored):
    """When an apply to the reconciled object would drop a key of an atomic map at any depth, it should raise."""
    theirs = {"matchLabels": {"theirs": "1"}}
    server.add_resource(BUDGETS)
    server.create(BUDGETS, {"metadata": {"name": "a", "namespace": "shop"}, "spec": {"selector": theirs}})
    errors = []

    async def reconcile(_, context):
        try:
            await context.apply(BUDGETS, {"metadata": {"name": "a"}, "spec": {"selector": selector}})
        except ValueError as error:
            errors.append(str(error))

    async with stepping(server, lambda manager, _: manager.controller(manager.factory.informer(BUDGETS), reconcile)):
        await asyncio.sleep(1)
    assert server.objects(BUDGETS)[0]["spec"]["selector"] == (selector if is_stored else theirs)
    assert ["a map that the field manager" in error for error in errors] == ([] if is_stored else [True])


def pulling_with(*names, **options):
    body = {"metadata": {"name": "robot"}, "imagePullSecrets": [{"name": name} for name in names]}
    return lambda context: context.apply(ACCOUNTS, body, shared=True, **options)


def pull_secrets(server):
    return [one["name"] for one in server.get(ACCOUNTS, "robot", namespace="shop")["imagePullSecrets"]]


async def test_shared_apply_does_not_replace_another_parents_atomic_list(server):
    """When two parents contribute different items to an atomic list, the second should raise, unless it adopts."""
    server.add_resource(ACCOUNTS)
    await for_sibling(server, pulling_with("b"))
    async with stepping(server, owning(ACCOUNTS)) as step:
        with pytest.raises(ValueError, match="replace imagePullSecrets .*owns as a whole"):
            await step(pulling_with("a"))
        assert pull_secrets(server) == ["b"]
        await step(pulling_with("a", adopt=True))
    assert pull_secrets(server) == ["a"]


async def test_parents_can_change_a_list_that_they_have_in_common(server):
    """When all parents apply the same atomic list, the first one to apply a new version of it should succeed."""
    server.add_resource(ACCOUNTS)
    await for_sibling(server, pulling_with("old"))
    async with stepping(server, owning(ACCOUNTS)) as step:
        await step(pulling_with("old"))
        await step(pulling_with("new"))
    assert pull_secrets(server) == ["new"]


async def test_shared_apply_does_not_claim_the_default_account_of_a_new_namespace(server):
    """When a shared apply reaches the account `default` as soon as it exists, a user's later item should stay."""
    server.add_resource(ACCOUNTS)
    mine = [{"name": "mine"}]
    both = [*mine, {"name": "theirs"}]

    def act(context):
        return context.apply(ACCOUNTS, {"metadata": {"name": "default"}, "imagePullSecrets": mine}, shared=True)

    async with stepping(server, owning(ACCOUNTS)) as step:
        server.create(ACCOUNTS, {"metadata": {"name": "default", "namespace": "shop"}})
        await step(act)
        server.patch(ACCOUNTS, "default", {"imagePullSecrets": both}, namespace="shop")
        with pytest.raises(ValueError, match="owns as a whole"):
            await step(act)
    assert server.get(ACCOUNTS, "default", namespace="shop")["imagePullSecrets"] == both


async def test_shared_apply_does_not_restore_a_list_over_a_users_item(server):
    """When a user appends to the atomic list that the operator has set in the user's object, that item should stay."""
    server.add_resource(ACCOUNTS)
    server.create(ACCOUNTS, {"metadata": {"name": "robot", "namespace": "shop", "labels": {"team": "a"}}})
    async with stepping(server, owning(ACCOUNTS)) as step:
        await step(pulling_with("mine"))
        server.patch(ACCOUNTS, "robot", {"imagePullSecrets": [{"name": "mine"}, {"name": "theirs"}]}, namespace="shop")
        with pytest.raises(ValueError, match="owns as a whole"):
            await step(pulling_with("mine"))
    assert pull_secrets(server) == ["mine", "theirs"]


@pytest.mark.parametrize("status", [409, 500])
async def test_longer_item_of_another_client_is_not_taken_for_a_defaulted_one(server, status):
    """When a patch fails, and another client has added an item with all the fields of an existing one, the next attempt
    should not remove it.
    """
    old = {"key": "gpu", "operator": "Exists"}
    theirs = old | {"effect": "NoExecute"}
    server.patch(WEBSITES, "a", {"spec": {"items": [old]}}, namespace="shop")
    patch = {"spec": {"items": [old, {"key": "mine"}]}}

    async def act(_, context):
        set_items(server, [old, theirs])
        if status == 500:
            server.faults.add(match("patch"), BROKEN)
            with pytest.raises(ApiError, match="500"):
                await context.patch(patch)
        with pytest.raises(ApiError, match="409.*would undo"):
            await context.patch(patch)

    await once(server, act)
    assert items_of(server) == [old, theirs]


async def test_rejected_attempt_does_not_explain_another_clients_item(server):
    """When a patch adds an item, and another client has just added a longer version of it, it should fail with 409."""
    theirs = {"key": "gpu", "effect": "NoExecute"}

    async def act(_, context):
        set_items(server, ["old", theirs])
        with pytest.raises(ApiError, match="409.*would undo"):
            await context.patch({"spec": {"items": ["old", {"key": "gpu"}]}})

    await once(server, act)
    assert items_of(server) == ["old", theirs]


async def test_apply_stays_an_own_change_if_only_its_second_request_is_rejected(server):
    """When an apply has added an item, and then may not remove the owner reference, a patch should remove the item."""

    def items():
        return server.get(POOLS, "b", namespace="shop")["spec"]["items"]

    async def act(_, context):
        await context.create(POOLS, website("b", items=["old"]))
        server.faults.add(
            match("patch", POOLS, when=lambda _: "new" in items()), faults.status_answer(403, "Forbidden", "no")
        )
        with pytest.raises(ApiError, match="403"):
            await context.apply(POOLS, website("b", items=["old", "new"]), owned=False)
        assert items() == ["old", "new"]
        await context.patch_object(POOLS, "b", {"spec": {"items": ["old"]}})

    await once(server, act)
    assert items() == ["old"]


@pytest.mark.parametrize("first", ["own precondition", "JSON Patch"])
async def test_field_of_an_item_can_be_dropped_and_restored(server, first):
    """When a reconcile drops a field of a list item, a later patch should be able to restore that field."""
    short = {"key": "gpu"}
    long = short | {"effect": "NoExecute"}
    set_items(server, [long])

    async def act(obj, context):
        match first:
            case "own precondition":
                await context.patch({"metadata": {"resourceVersion": obj.resource_version}, "spec": {"items": [short]}})
            case "JSON Patch":
                await json_patch(context, ("remove", "/spec/items/0/effect"))
        await context.patch({"spec": {"items": [long]}})

    await once(server, act)
    assert items_of(server) == [long]


@pytest.mark.parametrize("appended", ["mine", "-v"])
async def test_duplicate_item_of_another_client_is_kept(server, appended):
    """When another client repeats an item just before a JSON Patch appends one, a later patch should not drop it."""
    set_items(server, ["-v"])

    async def act(_, context):
        before_writes(server, lambda: set_items(server, ["-v", "-v"]))
        await json_patch(context, ("add", "/spec/items/-", appended))
        await context.patch({"spec": {"items": ["-v", appended, "new"]}})

    with pytest.raises(ApiError, match="409.*would undo"):
        await once(server, act)
    assert items_of(server) == ["-v", "-v", appended]


@pytest.mark.parametrize(
    "operations",
    [[("add", "/spec/items/-", "-v")], [("test", "/spec/items/0", "-v"), ("remove", "/spec/items/0")]],
    ids=["added", "removed"],
)
async def test_own_duplicate_item_can_be_undone(server, operations):
    """When a JSON Patch adds or removes one copy of a repeated item, a later patch should be able to undo that."""
    set_items(server, ["-v", "-v"])

    async def act(_, context):
        await json_patch(context, *operations)
        await context.patch({"spec": {"items": ["-v", "-v"]}})

    await once(server, act)
    assert items_of(server) == ["-v", "-v"]


async def test_removal_just_before_a_json_patch_is_not_undone(server):
    """When another client removes an item just before a JSON Patch of an object that no informer caches, a patch that
    is built from the first read should not put that item back.
    """

    async def act(_, context):
        await context.get(POOLS, "a")
        set_items(server, [], resource=POOLS)
        await context.json_patch(POOLS, "a", [{"op": "add", "path": "/spec/items/-", "value": "mine"}])
        await context.patch_object(POOLS, "a", {"spec": {"items": ["old", "mine", "new"]}})

    with pytest.raises(ApiError, match="409.*would undo"):
        await once(server, act)
    assert items_of(server, resource=POOLS) == ["mine"]


async def test_json_patches_of_an_uncached_object_can_be_undone(server):
    """When JSON Patches add and remove items of an object that no informer caches, a patch should restore the list."""

    async def act(_, context):
        await context.get(POOLS, "a")
        for name in ("first", "second"):
            await context.json_patch(POOLS, "a", [{"op": "add", "path": "/spec/items/-", "value": name}])
        removal = [{"op": "test", "path": "/spec/items/0", "value": "old"}, {"op": "remove", "path": "/spec/items/0"}]
        await context.json_patch(POOLS, "a", removal)
        await context.patch_object(POOLS, "a", {"spec": {"items": ["old"]}})

    await once(server, act)
    assert items_of(server, resource=POOLS) == ["old"]


async def test_json_patch_that_tests_an_earlier_write_can_be_undone(server):
    """When a JSON Patch of an uncached object tests a field that the reconcile has set, a patch should restore its list."""

    async def act(_, context):
        await context.get(POOLS, "a")
        await context.patch_object(POOLS, "a", {"spec": {"phase": "new"}})
        removal = [
            {"op": "test", "path": "/spec/phase", "value": "new"},
            {"op": "test", "path": "/spec/items/0", "value": "old"},
            {"op": "remove", "path": "/spec/items/0"},
        ]
        await context.json_patch(POOLS, "a", removal)
        await context.patch_object(POOLS, "a", {"spec": {"items": ["old"]}})

    await once(server, act)
    assert items_of(server, resource=POOLS) == ["old"]


async def test_status_list_is_written_three_times_with_decode(server):
    """When an informer has `decode`, a reconcile should be able to replace a status list three times."""

    def without_spec(obj):
        return KubeObject.parse(json.dumps({"metadata": obj["metadata"], "status": obj["status"]}).encode())

    async def act(context):
        step.manager.factory.informer(POOLS, decode=without_spec).lister.get("shop/a")
        for phase in ("first", "second", "third"):
            await context.patch_object(POOLS, "a", {"status": {"items": [phase]}}, subresource="status")

    async with stepping(server, owning(POOLS, decode=without_spec)) as step:
        await step(act)
    assert items_of(server, "status", POOLS) == ["third"]


async def test_label_patch_with_decode_hides_no_new_item(server):
    """When an informer has `decode`, and a patch of a label precedes that of a list, an unseen item should stay."""

    async def act(context):
        step.manager.factory.informer(POOLS, decode=copied).lister.get("shop/a")
        set_items(server, ["old", "theirs"], resource=POOLS)
        await context.patch_object(POOLS, "a", {"metadata": {"labels": {"a": "b"}}})
        await context.patch_object(POOLS, "a", {"spec": {"items": ["old", "mine"]}})

    async with stepping(server, owning(POOLS, decode=copied)) as step:
        with pytest.raises(ApiError, match="409"):
            await step(act)
    assert items_of(server, resource=POOLS) == ["old", "theirs"]
