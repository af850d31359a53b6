"""Another client writes at the worst moment. `tests/real/test_races_real.py` runs the same tests on a real server.

A change that is made just before a request is one that no cache can have seen, so these tests cover lagging caches too.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import nullcontext
from typing import Any
from unittest import mock

import pytest
import pytest_asyncio

from informer import ApiError, Resource
from informer._client.http import single_request
from informer.controller import Context
from tests.controller.managing import managing
from tests.controller.operating import CONFIG_MAPS, WEBSITES, owners, reference
from tests.controller.writes.racing import ACCOUNTS, Scene, account, pull_secrets, with_data
from tests.sending import request

every_attempt = pytest.mark.parametrize("conflicts", range(8))


@pytest_asyncio.fixture
async def scene(server) -> AsyncIterator[Scene]:
    server.add_resource(ACCOUNTS)
    async with server.api_client() as api:
        yield await Scene(api, WEBSITES, "shop").create_parents()


# ---------------------------------------------------------------------- shared applies


@pytest.mark.quick_cases(1)
@every_attempt
async def test_restore_keeps_a_new_item(scene: Scene, conflicts: int) -> None:
    """When a user adds an item to an atomic list just before any attempt to restore a shared field, it should stay."""
    body = account("mine", mine="1")
    both = pull_secrets("mine", "theirs")
    await scene.create(ACCOUNTS, automountServiceAccountToken=False)
    async with scene.reconciling("a", ACCOUNTS) as context:
        await context.apply(ACCOUNTS, body, shared=True)
        await scene.patch(ACCOUNTS, metadata={"labels": {"mine": "edited"}})
        await asyncio.sleep(0.2)  # for the cache
        with (
            scene.after_conflicts(ACCOUNTS, conflicts, lambda: scene.patch(ACCOUNTS, imagePullSecrets=both)),
            pytest.raises(ValueError, match="owns as a whole"),
        ):
            await context.apply(ACCOUNTS, body, shared=True)
    assert (await scene.get(ACCOUNTS))["imagePullSecrets"] == both


async def test_only_contributor_keeps_a_new_list(scene: Scene) -> None:
    """When a second parent sets an atomic list that the first parent's cache has not seen, the first should raise."""
    await scene.apply("a", ACCOUNTS, {"metadata": {"name": "c", "labels": {"a": "1"}}}, shared=True)
    async with scene.reconciling("a", ACCOUNTS) as context:
        with (
            scene.before_writes(lambda: scene.apply("b", ACCOUNTS, account("b"), shared=True)),
            pytest.raises(ValueError, match="owns as a whole"),
        ):
            await context.apply(ACCOUNTS, account("a", a="1"), shared=True)
    assert (await scene.get(ACCOUNTS))["imagePullSecrets"] == pull_secrets("b")


@pytest.mark.quick_cases(1)
@every_attempt
async def test_common_change_keeps_an_edit(scene: Scene, conflicts: int) -> None:
    """When a user edits a common key of a busy object just before any of the attempts, the user's value should stay."""
    await scene.create(CONFIG_MAPS, data={"a": "theirs"})
    for parent in "ab":
        await scene.apply(parent, CONFIG_MAPS, with_data(version="1"), shared=True)
    with (
        scene.after_conflicts(CONFIG_MAPS, conflicts, lambda: scene.patch(CONFIG_MAPS, data={"version": "theirs"})),
        pytest.raises(ValueError, match="may only add fields"),
    ):
        await scene.apply("a", CONFIG_MAPS, with_data(version="2"), shared=True)
    assert (await scene.get(CONFIG_MAPS))["data"]["version"] == "theirs"


async def test_common_value_keeps_an_edited_owner(scene: Scene) -> None:
    """When a user has changed an owner reference that a shared apply sets, it should raise and keep that change."""
    await scene.create(CONFIG_MAPS, data={"a": "theirs"})
    first, second = [reference(await scene.create(CONFIG_MAPS, name)) for name in ("first", "second")]
    body = {"metadata": {"name": "c", "ownerReferences": [first, second]}, "data": {"version": "1"}}
    await scene.apply("a", CONFIG_MAPS, body, shared=True, adopt=True)
    await scene.apply("b", CONFIG_MAPS, with_data(version="1"), shared=True)
    edited = [first, second | {"blockOwnerDeletion": True}]
    await scene.patch(CONFIG_MAPS, metadata={"ownerReferences": edited})
    with pytest.raises(ValueError, match="may only add fields"):
        await scene.apply("a", CONFIG_MAPS, body, shared=True)
    assert (await scene.get(CONFIG_MAPS))["metadata"]["ownerReferences"] == edited


@pytest.mark.quick_cases(1)
@every_attempt
async def test_restore_keeps_an_edit_of_a_key_that_the_user_had_set(scene: Scene, conflicts: int) -> None:
    """When a user changes their own key just before any attempt to restore another one, the user's value should stay."""
    await scene.create(CONFIG_MAPS, data={"both": "1"})
    async with scene.reconciling("a", CONFIG_MAPS) as context:
        await context.apply(CONFIG_MAPS, with_data(both="1", mine="1"), shared=True)
        await scene.patch(CONFIG_MAPS, data={"mine": "edited"})
        await asyncio.sleep(0.2)  # for the cache
        with (
            scene.after_conflicts(CONFIG_MAPS, conflicts, lambda: scene.patch(CONFIG_MAPS, data={"both": "theirs"})),
            pytest.raises(ValueError, match="may only add fields"),
        ):
            await context.apply(CONFIG_MAPS, with_data(both="1", mine="1"), shared=True)
    assert (await scene.get(CONFIG_MAPS))["data"]["both"] == "theirs"


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("is_ours", [True, False])
async def test_key_of_a_busy_object_is_restored(scene: Scene, is_ours: bool) -> None:
    """When an object changes before every request, a shared apply without a list should still restore its key."""
    if not is_ours:
        await scene.create(CONFIG_MAPS, data={"theirs": "1"})
    async with scene.reconciling("a", CONFIG_MAPS) as context:
        await context.apply(CONFIG_MAPS, with_data(a="1"), shared=True)
        await scene.patch(CONFIG_MAPS, data={"a": "edited"})
        await asyncio.sleep(0.2)  # for the cache
        with scene.always_busy(CONFIG_MAPS):
            await context.apply(CONFIG_MAPS, with_data(a="1"), shared=True)
    assert (await scene.get(CONFIG_MAPS))["data"]["a"] == "1"


async def test_new_empty_object_is_not_claimed(scene: Scene) -> None:
    """When a shared apply meets a user's cached, empty object in the second of its creation, it should not claim it."""
    both = pull_secrets("mine", "theirs")
    async with scene.reconciling("a", ACCOUNTS) as context:
        await scene.create(ACCOUNTS)
        await asyncio.sleep(0.1)  # for the cache
        await context.apply(ACCOUNTS, account("mine"), shared=True)
    await scene.apply("a", ACCOUNTS, account("mine"), shared=True)
    await scene.patch(ACCOUNTS, imagePullSecrets=both)
    async with scene.reconciling("a", ACCOUNTS) as context:
        with pytest.raises(ValueError, match="has not made it"):
            await context.apply(ACCOUNTS, account("mine"), shared=True)
        await context.delete(ACCOUNTS, "c", foreign=False)
    assert (await scene.get(ACCOUNTS))["imagePullSecrets"] == both


# ---------------------------------------------------------------------- other applies


async def test_apply_gives_up_on_a_busy_object(scene: Scene) -> None:
    """When an unowned object changes before every request, the apply should raise the conflict after a few attempts."""
    async with scene.reconciling("a", CONFIG_MAPS) as context:
        await context.apply(CONFIG_MAPS, with_data(a="1"), owned=False)
        with scene.always_busy(CONFIG_MAPS), pytest.raises(ApiError, match="409.*has been modified"):
            await context.apply(CONFIG_MAPS, with_data(a="2"), owned=False)
    assert (await scene.get(CONFIG_MAPS))["data"] == {"a": "1"}


async def test_unowned_apply_keeps_a_namesake(scene: Scene) -> None:
    """When a user replaces the operator's object unseen by the cache, an unowned apply should fail with 409."""

    async def replace() -> None:
        await scene.delete(CONFIG_MAPS)
        await scene.create(CONFIG_MAPS, data={"a": "theirs"})

    await scene.apply("a", CONFIG_MAPS, with_data(a="1"), owned=False)
    async with scene.reconciling("a", CONFIG_MAPS) as context:
        with scene.before_writes(replace), pytest.raises(ApiError, match="409.*created again"):
            await context.apply(CONFIG_MAPS, with_data(a="2"), owned=False)
    assert (await scene.get(CONFIG_MAPS))["data"] == {"a": "theirs"}


async def test_unowned_apply_keeps_a_new_controller(scene: Scene) -> None:
    """When a user sets a controller reference unseen by the cache, an unowned apply should keep that reference."""
    metadata = {"ownerReferences": [reference(await scene.create(CONFIG_MAPS, "theirs"), controller=True)]}
    await scene.apply("a", CONFIG_MAPS, with_data(a="1"), owned=False)
    async with scene.reconciling("a", CONFIG_MAPS) as context:
        with scene.before_writes(lambda: scene.patch(CONFIG_MAPS, metadata=metadata)):
            await context.apply(CONFIG_MAPS, with_data(a="2"), owned=False)
    stored = await scene.get(CONFIG_MAPS)
    assert (stored["data"], owners(stored)) == ({"a": "2"}, ["theirs"])


async def test_unowned_apply_keeps_a_users_first_key(scene: Scene) -> None:
    """When a stale cache shows only our fields in a user's object, an unowned apply should keep the user's new key."""
    await scene.create(CONFIG_MAPS)
    await asyncio.sleep(1.1)  # the server records times to the second
    async with scene.reconciling("a", CONFIG_MAPS) as context:
        await context.apply(CONFIG_MAPS, with_data(mine="1"), shared=True)
        with (
            scene.before_writes(lambda: scene.patch(CONFIG_MAPS, data={"a": "theirs"})),
            pytest.raises(ValueError, match="has not made it"),
        ):
            await context.apply(CONFIG_MAPS, with_data(a="ours"), owned=False)
    assert (await scene.get(CONFIG_MAPS))["data"] == {"mine": "1", "a": "theirs"}


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("cached", [True, False], ids=["cached", "no cache"])
@pytest.mark.parametrize("options", [{}, {"owned": False}, {"adopt": True}], ids=["owned", "unowned", "adopt"])
@every_attempt
async def test_apply_keeps_a_new_child_of_another_parent(
    scene: Scene, conflicts: int, options: dict[str, bool], cached: bool
) -> None:
    """When another parent adopts an unowned object just before any attempt, the apply should leave it alone."""

    async def adopt() -> None:
        await scene.apply("b", CONFIG_MAPS, with_data(b="1"), adopt=True)

    async with scene.reconciling("a", *[CONFIG_MAPS] * cached) as context:
        await context.apply(CONFIG_MAPS, with_data(a="1"), owned=False)
        with (
            scene.after_conflicts(CONFIG_MAPS, conflicts, adopt),
            pytest.raises(ValueError, match=r"(was applied for|another controller:) \w+ b"),
        ):
            await context.apply(CONFIG_MAPS, with_data(a="2"), **options)
    stored = await scene.get(CONFIG_MAPS)
    assert (stored["data"], owners(stored)) == ({"b": "1"}, ["b"])


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("conflicts", range(6))
async def test_only_one_parent_adopts_an_orphaned_child(scene: Scene, conflicts: int) -> None:
    """When a child is orphaned just before any attempt and another parent applies it too, only one should succeed."""
    theirs: list[asyncio.Task[Any]] = []
    async with scene.reconciling_all("ab", CONFIG_MAPS) as (first, second):

        async def orphan_and_adopt() -> None:
            await scene.patch(CONFIG_MAPS, metadata={"ownerReferences": None})
            await asyncio.sleep(0.2)  # for the cache
            theirs.append(asyncio.create_task(second.apply(CONFIG_MAPS, with_data(b="1"), adopt=True)))
            await asyncio.wait(theirs, timeout=0.3)

        await first.apply(CONFIG_MAPS, with_data(a="1"))
        with scene.after_conflicts(CONFIG_MAPS, conflicts, orphan_and_adopt):
            await first.apply(CONFIG_MAPS, with_data(a="2"), adopt=True)
        with pytest.raises(ValueError, match=r"another controller: \w+ a"):
            await theirs[0]
    stored = await scene.get(CONFIG_MAPS)
    assert (stored["data"], owners(stored)) == ({"a": "2"}, ["a"])


async def test_busy_child_is_updated(scene: Scene) -> None:
    """When a child changes before every request, its parent's apply should still be stored."""
    async with scene.reconciling("a", CONFIG_MAPS) as context:
        await context.apply(CONFIG_MAPS, with_data(a="1"))
        with scene.always_busy(CONFIG_MAPS):
            await context.apply(CONFIG_MAPS, with_data(a="2"))
    assert (await scene.get(CONFIG_MAPS))["data"] == {"a": "2"}


async def test_apply_does_not_wait_for_an_edit(scene: Scene) -> None:
    """When another reconcile's edit of a child is stalled, the parent's apply should be stored meanwhile."""
    async with scene.reconciling_all("ab", CONFIG_MAPS) as (parent, other):
        await parent.apply(CONFIG_MAPS, with_data(a="1"))
        with scene.before_writes(lambda: parent.apply(CONFIG_MAPS, with_data(a="2"))):
            await other.edit(CONFIG_MAPS, "c", lambda obj: obj | {"data": obj["data"] | {"b": "1"}})
    assert (await scene.get(CONFIG_MAPS))["data"] == {"a": "2", "b": "1"}


@pytest.mark.parametrize("managed_fields", [True, False])
async def test_childs_controller_keeps_the_parents_fields(scene: Scene, managed_fields: bool) -> None:
    """When a second controller applies a label to a child that it reconciles, that should need `shared=True`."""
    label = {"metadata": {"name": "c", "labels": {"checked": "yes"}}}
    errors: asyncio.Queue[str] = asyncio.Queue()

    async def reconcile_parent(_obj: Any, _context: Context) -> None:
        pass

    async def reconcile_child(obj: Any, context: Context) -> None:
        if obj.name == "c":
            try:
                await context.apply(CONFIG_MAPS, label)
            except ValueError as error:
                await context.apply(CONFIG_MAPS, label, shared=True)
                errors.put_nowait(str(error))

    await scene.apply("a", CONFIG_MAPS, with_data(a="1"))
    async with managing(nullcontext(scene.api)) as manager:
        absent = manager.factory.informer(Resource(scene.parents.group, "v1", "absents"), optional=True)
        manager.controller(absent, reconcile_parent)  # its kind cannot be looked up, which must not matter
        for resource, reconcile in (scene.parents, reconcile_parent), (CONFIG_MAPS, reconcile_child):
            informer = manager.factory.informer(resource, namespace=scene.namespace, managed_fields=managed_fields)
            manager.controller(informer, reconcile)
        assert (await asyncio.wait_for(errors.get(), 60)).endswith("Pass shared=True, or use patch")
    stored = await scene.get(CONFIG_MAPS)
    assert (stored["data"], owners(stored), stored["metadata"]["labels"]) == ({"a": "1"}, ["a"], {"checked": "yes"})


# ---------------------------------------------------------------------- JSON Patch

REMOVE = {"op": "remove", "path": "/spec/items/0"}
REPLACE = {"op": "replace", "path": "/spec/items/0", "value": "mine"}
INSERT = {"op": "add", "path": "/spec/items/0", "value": "mine"}
TEST = {"op": "test", "path": "/spec/items/0", "value": "new"}

every_shifted_index = pytest.mark.parametrize(
    ("operations", "theirs"),
    [
        pytest.param([REMOVE], ["theirs", "first", "second"], id="remove"),
        pytest.param([REPLACE], ["theirs", "first", "second"], id="replace"),
        pytest.param([REMOVE, REMOVE], ["first", "theirs", "second"], id="remove twice"),
    ],
)
every_intended_index = pytest.mark.parametrize(
    ("patches", "theirs", "expected"),
    [
        pytest.param([[REMOVE]], ["first", "theirs"], ["theirs"], id="same item"),
        pytest.param([[TEST, REMOVE]], ["new", "theirs"], ["theirs"], id="tested"),
        pytest.param([[INSERT], [REMOVE]], ["first", "second"], ["first", "second"], id="own item"),
    ],
)


@every_shifted_index
async def test_shifted_index_conflicts(scene: Scene, operations: Any, theirs: list[str]) -> None:
    """When another client has inserted an item since the read, a JSON Patch of that index should fail with 409."""
    async with scene.reconciling("a") as context:
        with (
            scene.before_writes(lambda: scene.patch(scene.parents, "a", spec={"items": theirs})),
            pytest.raises(ApiError, match="409.*may select another item"),
        ):
            await context.json_patch(scene.parents, "a", operations)
    assert (await scene.get(scene.parents, "a"))["spec"]["items"] == theirs


@every_intended_index
async def test_intended_index_is_removed(scene: Scene, patches: Any, theirs: list[str], expected: list[str]) -> None:
    """When an index has the item that was read, tested or just inserted by the reconcile, the patch should be stored."""
    async with scene.reconciling("a") as context:
        with scene.before_writes(lambda: scene.patch(scene.parents, "a", spec={"items": theirs})):
            for operations in patches:
                await context.json_patch(scene.parents, "a", operations)
    assert (await scene.get(scene.parents, "a"))["spec"]["items"] == expected


async def test_stored_insertion_is_not_repeated(scene: Scene) -> None:
    """When the server stores an insertion but the response is 504 with Retry-After, it should not be sent again."""

    async def stored_but_timed_out(api: Any, method: str, path: str, **options: Any) -> bytes:
        response = await request(api, method, path, **options)
        if method == "PATCH":
            raise ApiError("too slow", status=504, reason="Timeout", retry_after=1)
        return response

    async with scene.reconciling("a") as context:
        with (
            mock.patch.object(single_request, "request", stored_but_timed_out),
            pytest.raises(ApiError, match="504.*may have been stored"),
        ):
            await context.json_patch(scene.parents, "a", [INSERT])
    assert (await scene.get(scene.parents, "a"))["spec"]["items"] == ["mine", "first", "second"]
