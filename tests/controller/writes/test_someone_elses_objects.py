"""By default, an operator neither overwrites nor deletes an object that is someone else's."""

import asyncio
import logging

import pytest

from informer import ApiError
from informer.controller import RetryError
from informer.testing import faults, match
from tests.controller.operating import (
    CACHES,
    CONFIG_MAPS,
    NODES,
    SECRETS,
    WEBSITES,
    config_map,
    once,
    operating,
    owners,
    owning,
    reference,
    website,
)
from tests.controller.writes.stepping import FORBIDDEN, before_writes, stepping

every_cache = pytest.mark.parametrize("setup", CACHES.values(), ids=CACHES)
NAME_ONLY = {"metadata": {"name": "c"}}
THEIRS = {"metadata": {"name": "c", "namespace": "shop"}, "data": {"a": "theirs"}}


@pytest.fixture(autouse=True)
def site(server):
    return server.create(WEBSITES, website())


def applying(body=None, **options):
    return lambda context: context.apply(CONFIG_MAPS, body or config_map(), **options)


def sharing(**data):
    return applying(NAME_ONLY | {"data": data}, shared=True)


def deleting(**options):
    return lambda context: context.delete(CONFIG_MAPS, "c", **options)


def stored(server):
    return server.get(CONFIG_MAPS, "c", namespace="shop")


def edit(server, **data):
    server.patch(CONFIG_MAPS, "c", {"data": data}, namespace="shop")


async def restarted(server, setup, act):
    return await once(server, lambda _, context: act(context), setup)


async def for_sibling(server, act):
    """Run a function in a reconcile of the Website `b`."""
    server.create(WEBSITES, website("b"))

    async def reconcile(obj, context):
        if obj.name == "b":
            await act(context)

    async with operating(server, reconcile):
        await asyncio.sleep(1)


# ---------------------------------------------------------------------- apply


@pytest.mark.quick_cases(1)
@every_cache
@pytest.mark.parametrize("options", [{}, {"owned": False}, {"take_fields_of": ["test"]}, {"shared": True}], ids=str)
async def test_apply_does_not_overwrite_a_users_object(server, setup, options):
    """When a user's ConfigMap has the name and a key of the applied one, it should raise and stay unchanged."""
    theirs = server.create(CONFIG_MAPS, THEIRS)
    with pytest.raises(ValueError, match="has not made it.*adopt=True"):
        await restarted(server, setup, applying(**options))
    assert stored(server) == theirs


@pytest.mark.quick_cases(1)
@every_cache
@pytest.mark.parametrize(
    "first",
    [
        applying(NAME_ONLY, owned=False),
        sharing(mine="1"),
        lambda context: context.patch_object(CONFIG_MAPS, "c", {"data": {"mine": "1"}}),
        lambda context: context.get_or_create(CONFIG_MAPS, config_map()),
    ],
    ids=["only the name", "shared", "patch", "get_or_create"],
)
async def test_harmless_write_does_not_make_an_object_ours(server, site, setup, first):
    """When the operator has touched a user's ConfigMap without adopting it, it should still not claim or delete it."""
    server.create(CONFIG_MAPS, THEIRS)
    async with stepping(server, setup) as step:
        await step(first)
        before = stored(server)
        owning_it = applying({"metadata": {"name": "c", "ownerReferences": [reference(site)]}}, shared=True)
        for act in (applying(), applying(owned=False), applying(shared=True), owning_it, deleting()):
            with pytest.raises(ValueError, match="has not made it|someone else"):
                await step(act)
    assert stored(server) == before


@pytest.mark.quick_cases(1)
@every_cache
@pytest.mark.parametrize("adopt", [None, False])
async def test_another_parents_entry_does_not_permit_overwriting(server, setup, adopt):
    """When one parent has added a key to a user's ConfigMap, a second parent should not overwrite the user's keys."""
    server.create(CONFIG_MAPS, THEIRS)
    await for_sibling(server, sharing(b="1"))
    with pytest.raises(ValueError, match="may only add fields"):
        await restarted(server, setup, applying(shared=True, adopt=adopt))
    assert stored(server)["data"] == {"a": "theirs", "b": "1"}


@pytest.mark.quick_cases(1)
@every_cache
async def test_shared_apply_restores_only_what_it_has_set(server, setup):
    """When a user changes the operator's key in the user's ConfigMap, it should restore that key, and take no other."""
    server.create(CONFIG_MAPS, THEIRS)
    async with stepping(server, setup) as step:
        await step(sharing(mine="1"))
        edit(server, mine="edited")
        await step(sharing(mine="1"))
        with pytest.raises(ValueError, match="may only add fields"):
            await step(sharing(mine="1", a="ours"))
    assert stored(server)["data"] == {"a": "theirs", "mine": "1"}


@pytest.mark.quick_cases(1)
@every_cache
async def test_shared_apply_does_not_restore_a_value_that_it_only_had_in_common(server, setup):
    """When a shared apply has repeated a user's value and the user then changes it, the user's change should stay."""
    server.create(CONFIG_MAPS, THEIRS)
    async with stepping(server, setup) as step:
        await step(sharing(a="theirs"))
        edit(server, a="changed")
        with pytest.raises(ValueError, match="may only add fields"):
            await step(sharing(a="theirs"))
    assert stored(server)["data"] == {"a": "changed"}


@pytest.mark.quick_cases(1)
@every_cache
async def test_parents_can_change_a_value_that_they_have_in_common(server, setup):
    """When all parents apply the same key to a user's object, the first one to apply a new value should succeed."""
    server.create(CONFIG_MAPS, THEIRS)
    await restarted(server, setup, sharing(version="1"))
    await for_sibling(server, sharing(version="1", b="1"))
    server.delete(WEBSITES, "b", namespace="shop")
    await restarted(server, setup, sharing(version="2"))
    assert stored(server)["data"] == {"a": "theirs", "b": "1", "version": "2"}


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("key", ["a", "b", "users"], ids=["the user's too", "another parent's", "only the user's"])
async def test_change_of_a_common_value_takes_no_other_field(server, key):
    """When a new value of a common key comes with a change of someone else's key, it should raise and store nothing."""
    server.create(CONFIG_MAPS, THEIRS | {"data": {"a": "theirs", "users": "1"}})
    common = {"version": "1", "a": "theirs"}
    await restarted(server, owning(), sharing(**common))
    await for_sibling(server, sharing(**common, b="1"))
    server.delete(WEBSITES, "b", namespace="shop")
    before = stored(server)
    with pytest.raises(ValueError, match="may only add fields"):
        await restarted(server, owning(), sharing(**common | {"version": "2", key: "ours"}))
    assert stored(server) == before


async def test_shared_apply_takes_no_field_that_the_cache_has_not_seen(server):
    """When a stale cache shows only our fields in a user's object, a shared apply should keep the user's new key."""
    server.create(CONFIG_MAPS, {"metadata": THEIRS["metadata"]})
    await asyncio.sleep(60)
    async with stepping(server, owning()) as step:
        await step(sharing(mine="1"))
        before_writes(server, lambda: edit(server, a="theirs"), name="c")
        with pytest.raises(ValueError, match="may only add fields"):
            await step(sharing(mine="1", a="ours"))
    assert stored(server)["data"] == {"mine": "1", "a": "theirs"}


@pytest.mark.quick_cases(1)
@every_cache
async def test_shared_apply_does_not_claim_an_object_that_existed_empty(server, setup):
    """When a shared apply sets the first field of a user's empty object, the user's later keys should be safe."""
    server.create(CONFIG_MAPS, {"metadata": THEIRS["metadata"]})
    await asyncio.sleep(60)
    await restarted(server, setup, sharing(mine="1"))
    edit(server, a="theirs")
    for act in (sharing(mine="1", a="ours"), deleting()):
        with pytest.raises(ValueError, match="has not made it|someone else"):
            await restarted(server, setup, act)
    assert stored(server)["data"] == {"mine": "1", "a": "theirs"}


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("options", [{}, {"owned": False}], ids=str)
async def test_uncached_object_is_checked_once_after_a_restart(server, options):
    """When no informer has an unchanged object, each apply but the first after a restart should need one request."""
    await restarted(server, lambda *_: None, applying(**options))
    async with stepping(server, lambda *_: None) as step:
        await step(applying(**options))
        server.requests.clear()
        await step(applying(**options))
        await step(applying(**options))
    assert [request.status for request in server.requests if request.plural == "configmaps"] == [200, 200]


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("has_restarted", [False, True])
async def test_uncached_object_is_checked_again_after_a_change(server, has_restarted):
    """When another parent has adopted an object that no informer has, the next unowned apply should leave it alone."""
    if has_restarted:
        await restarted(server, lambda *_: None, applying(owned=False))
    async with stepping(server) as step:
        await step(applying(owned=False))
        await for_sibling(server, applying(NAME_ONLY | {"data": {"b": "1"}}, adopt=True))
        with pytest.raises(ValueError, match="was applied for Website b"):
            await step(applying(owned=False))
    assert (stored(server)["data"], owners(stored(server))) == ({"b": "1"}, ["b"])


@pytest.mark.quick_cases(1)
@every_cache
@pytest.mark.parametrize("options", [{}, {"owned": False}, {"shared": True}], ids=str)
async def test_own_object_is_restored_after_an_edit_and_a_restart(server, setup, options):
    """When a user edits every key of the operator's ConfigMap while the operator is down, it should restore them."""
    await restarted(server, setup, applying(**options))
    edit(server, a="edited", note="theirs")
    await restarted(server, setup, applying(**options))
    assert stored(server)["data"] == {"a": "b", "note": "theirs"}


@pytest.mark.quick_cases(1)
@every_cache
async def test_own_object_under_another_controller_is_written_but_not_claimed(server, setup):
    """When another controller has claimed the operator's object, only an apply that names no controller should work."""
    await restarted(server, setup, applying(owned=False))
    controller = reference(server.create(WEBSITES, website("b")), controller=True)
    server.patch(CONFIG_MAPS, "c", {"metadata": {"ownerReferences": [controller]}}, namespace="shop")
    server.delete(WEBSITES, "b", namespace="shop")
    await restarted(server, setup, applying(NAME_ONLY | {"data": {"a": "new"}}, owned=False))
    with pytest.raises(ValueError, match="belongs to another controller"):
        await restarted(server, setup, applying())
    assert (stored(server)["data"], owners(stored(server))) == ({"a": "new"}, ["b"])


@pytest.mark.quick_cases(1)
@every_cache
async def test_object_with_only_our_fields_is_ours(server, setup):
    """When the operator's own patches have taken every field that it applied, the object should still be its own."""
    await restarted(server, setup, applying(owned=False, adopt=True))
    await restarted(server, setup, lambda context: context.patch_object(CONFIG_MAPS, "c", {"data": {"a": "patched"}}))
    assert (await restarted(server, setup, applying(owned=False)))["data"] == {"a": "b"}


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("cache", ["cached", "no cache"])
async def test_each_parent_of_a_shared_object_costs_one_request(server, cache):
    """When 40 parents add their keys to one new ConfigMap, it should cost one request each, and a few for the marker."""
    for number in range(39):
        server.create(WEBSITES, website(f"w{number}"))

    async def reconcile(obj, context):
        await sharing(**{obj.name: "1"})(context)

    async with operating(server, reconcile, CACHES[cache], workers=8):
        await asyncio.sleep(10)
    assert len(stored(server)["data"]) == 40
    assert 40 < len([one for one in server.requests if one.name == "c"]) <= 48


async def test_parents_of_a_shared_object_do_not_wait_for_each_other(server):
    """When each write takes ten seconds, eight parents should add their keys to one ConfigMap side by side."""
    server.create(CONFIG_MAPS, THEIRS)
    for number in range(7):
        server.create(WEBSITES, website(f"w{number}"))
    server.faults.add(match("patch", CONFIG_MAPS), faults.Delay(10), times=None)

    async def reconcile(obj, context):
        await sharing(**{f"key-{obj.name}": "1"})(context)

    async with operating(server, reconcile, owning(), workers=8):
        await asyncio.sleep(25)
        assert len(stored(server)["data"]) == len(THEIRS["data"]) + 8


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("options", [{}, {"owned": False}, {"shared": True}], ids=str)
async def test_unchanged_cached_object_costs_no_request(server, options):
    """When a cached object is as the operator has applied it, the apply should send nothing, even after a restart."""
    await restarted(server, owning(), applying(**options))
    async with stepping(server, owning()) as step:
        assert await step.sends(applying(**options)) == ""


@pytest.mark.parametrize("call", [applying(adopt="false"), deleting(foreign="false")], ids=["adopt", "foreign"])
async def test_consent_must_be_a_boolean(server, call):
    """When `adopt` or `foreign` is a string, it should raise TypeError instead of taking that for consent."""
    theirs = server.create(CONFIG_MAPS, THEIRS)
    with pytest.raises(TypeError, match="must be True or False"):
        await restarted(server, owning(), call)
    assert stored(server) == theirs


# ---------------------------------------------------------------------- owner references


@pytest.mark.quick_cases(1)
@every_cache
@pytest.mark.parametrize("verb", ["get_or_create", "create"])
@pytest.mark.parametrize("created", [config_map(), NAME_ONLY], ids=["with data", "empty"])
@pytest.mark.parametrize("applied", [config_map(), NAME_ONLY], ids=["data", "only the name"])
async def test_unowned_apply_removes_the_reference_that_a_create_has_set(server, setup, verb, created, applied):
    """When an object was created with an owner, `apply(owned=False)` should remove that owner and keep the object ours."""
    await restarted(server, setup, lambda context: getattr(context, verb)(CONFIG_MAPS, created))
    await restarted(server, setup, sharing(shared="1"))
    assert owners(stored(server)) == ["a"]
    result = await restarted(server, setup, applying(applied, owned=False))
    assert (owners(result), owners(stored(server))) == ([], [])
    assert result["data"] == {"shared": "1"} | created.get("data", {}) | applied.get("data", {})
    edit(server, note="theirs")
    await restarted(server, setup, deleting())
    assert server.objects(CONFIG_MAPS) == []


@pytest.mark.quick_cases(1)
@every_cache
@pytest.mark.parametrize("controller", [True, False])
async def test_unowned_apply_keeps_a_reference_that_another_client_has_set(server, site, setup, controller):
    """When another client has made the reconciled object an owner, `apply(owned=False)` should keep that reference."""
    await restarted(server, setup, applying(owned=False))
    metadata = {"ownerReferences": [reference(site, controller=controller)]}
    server.patch(CONFIG_MAPS, "c", {"metadata": metadata}, namespace="shop")
    await restarted(server, setup, applying(NAME_ONLY | {"data": {"a": "new"}}, owned=False))
    assert (stored(server)["data"], owners(stored(server))) == ({"a": "new"}, ["a"])


@pytest.mark.quick_cases(1)
@every_cache
@pytest.mark.parametrize("body", [NAME_ONLY | {"data": {"mine": "1"}}, NAME_ONLY], ids=["data", "only the name"])
async def test_unowned_apply_does_not_strip_another_parents_child(server, setup, body):
    """When an object was applied for another parent, `apply(owned=False)` should raise, unless it has `adopt=True`."""
    await for_sibling(server, applying())
    theirs = stored(server)
    async with stepping(server, setup) as step:
        with pytest.raises(ValueError, match="was applied for Website b.*shared=True.*adopt=True"):
            await step(applying(body, owned=False))
        assert stored(server) == theirs
        assert owners(await step(sharing(more="1"))) == ["b"]
        assert owners(await step(applying(body, owned=False, adopt=True))) == []


@pytest.mark.quick_cases(1)
@every_cache
async def test_apply_does_not_become_the_owner_of_other_parents_contributions(server, setup):
    """When other parents share an object, an apply that would own it should raise, unless it has `adopt=True`."""
    await for_sibling(server, sharing(b="1"))
    theirs = stored(server)
    async with stepping(server, setup) as step:
        with pytest.raises(ValueError, match="would be deleted with its owner.*adopt=True"):
            await step(applying())
        assert stored(server) == theirs
        assert owners(await step(applying(adopt=True))) == ["a"]


async def test_unowned_apply_keeps_an_owner_that_is_added_meanwhile(server):
    """When another client adds an owner while `apply(owned=False)` removes ours, that owner should stay."""
    other = reference(server.create(WEBSITES, website("b")))

    def add_owner():
        patch = {"metadata": {"ownerReferences": [*stored(server)["metadata"]["ownerReferences"], other]}}
        server.patch(CONFIG_MAPS, "c", patch, namespace="shop")

    async def before_removal(_exchange, proceed):
        add_owner()
        await proceed()

    async with stepping(server, owning()) as step:
        await step(lambda context: context.create(CONFIG_MAPS, config_map()))
        server.faults.add(match(when=lambda one: b'"ownerReferences"' in one.body), before_removal)
        await step(applying(owned=False))
    assert owners(stored(server)) == ["b"]


@pytest.mark.quick_cases(1)
@every_cache
async def test_second_parent_cannot_reuse_the_first_parents_object(server, setup):
    """When two parents call `get_or_create` with one name, the second should raise, unless they want no owner."""
    await for_sibling(server, lambda context: context.get_or_create(CONFIG_MAPS, config_map()))
    with pytest.raises(ValueError, match="belongs to another controller: Website b"):
        await restarted(server, setup, lambda context: context.get_or_create(CONFIG_MAPS, config_map()))
    unowned = config_map(ownerReferences=[])
    assert owners(await restarted(server, setup, lambda context: context.get_or_create(CONFIG_MAPS, unowned))) == ["b"]


async def test_get_or_create_returns_what_another_program_provides(server, site):
    """When a controller of another kind has made the object, `get_or_create` should return it."""
    provider = reference(site, apiVersion="other.test/v1", kind="SealedSecret", uid="other", controller=True)
    server.create(CONFIG_MAPS, THEIRS | {"metadata": THEIRS["metadata"] | {"ownerReferences": [provider]}})
    found = await restarted(server, owning(), lambda context: context.get_or_create(CONFIG_MAPS, config_map()))
    assert found["data"] == THEIRS["data"]


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("verb", ["apply", "create", "get_or_create", "patch_object"])
async def test_cluster_scoped_object_cannot_get_a_namespaced_owner(server, site, verb):
    """When a cluster-scoped body names a namespaced owner, it should raise ValueError and store nothing."""
    server.add_resource(NODES)
    old = server.create(NODES, {"metadata": {"name": "old"}})
    metadata = {"ownerReferences": [reference(site)]}
    arguments = ["old", {"metadata": metadata}] if verb == "patch_object" else [{"metadata": metadata | {"name": "n"}}]
    with pytest.raises(ValueError, match="cluster-scoped and cannot be owned by a Website"):
        await restarted(server, owning(), lambda context: getattr(context, verb)(NODES, *arguments))
    assert server.objects(NODES) == [old]


# ---------------------------------------------------------------------- delete


@pytest.mark.quick_cases(1)
@every_cache
@pytest.mark.parametrize("maker", ["user", "sibling"])
async def test_delete_leaves_someone_elses_object(server, setup, maker):
    """When the name is a user's or another parent's, `delete` should raise, unless `foreign=` says what to do."""
    if maker == "user":
        server.create(CONFIG_MAPS, THEIRS)
    else:
        await for_sibling(server, applying())
    theirs = stored(server)
    async with stepping(server, setup) as step:
        with pytest.raises(ValueError, match="shop/c belongs to someone else.*foreign=False.*foreign=True"):
            await step(deleting())
        await step(deleting(foreign=False))
        await step(deleting(foreign=False, uid=theirs["metadata"]["uid"]))
        assert stored(server) == theirs
        assert await step.sends(deleting(foreign=True)) == "delete"
    assert server.objects(CONFIG_MAPS) == []


async def test_delete_leaves_the_child_of_a_namesake(server, site):
    """When an object belongs to another parent with the reconciled object's name, `delete` should leave it."""
    successor = reference(site, uid="successor", controller=True)
    async with stepping(server) as step:
        await step(applying(owned=False))
        server.patch(CONFIG_MAPS, "c", {"metadata": {"ownerReferences": [successor]}}, namespace="shop")
        with pytest.raises(RetryError):
            await step(deleting())
        await step(deleting(foreign=False))
    assert owners(stored(server)) == ["a"]


@pytest.mark.quick_cases(1)
@every_cache
@pytest.mark.parametrize("foreign", [None, False])
@pytest.mark.parametrize(
    "make",
    [
        applying(),
        applying(owned=False),
        applying(shared=True),
        applying(NAME_ONLY, owned=False),
        lambda context: context.create(CONFIG_MAPS, NAME_ONLY, owned=False),
        lambda context: context.get_or_create(CONFIG_MAPS, {"metadata": {"name": "c", "ownerReferences": []}}),
    ],
    ids=["owned", "unowned", "shared", "empty", "created empty", "created once and empty"],
)
async def test_delete_removes_what_the_operator_has_made(server, setup, make, foreign):
    """When the operator has made an object in any way, `delete` should remove it, even after an edit and a restart."""
    await restarted(server, setup, make)
    edit(server, a="edited")
    for _ in range(2):
        await restarted(server, setup, deleting(foreign=foreign))
        assert server.objects(CONFIG_MAPS) == []


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("verb", ["get_or_create", "create"])
@pytest.mark.parametrize("metadata", [{}, {"ownerReferences": []}, {"ownerReferences": [], "labels": {"a": "b"}}])
async def test_rotated_secret_is_still_ours(server, verb, metadata):
    """When another client has changed every key of a Secret that the operator has created, `delete` should remove it."""
    server.add_resource(SECRETS)
    body = {"metadata": {"name": "s", **metadata}, "data": {"password": "b2xk"}}
    async with stepping(server) as step:
        await step(lambda context: getattr(context, verb)(SECRETS, body))
    server.patch(SECRETS, "s", {"data": {"password": "bmV3"}}, namespace="shop")
    async with stepping(server) as step:
        await step(lambda context: context.delete(SECRETS, "s"))
    assert server.objects(SECRETS) == []


async def test_delete_logs_the_object_that_it_leaves(server, caplog):
    """When `foreign=False` leaves an object, it should name that object at INFO, so that a leftover can be explained."""
    caplog.set_level(logging.INFO, "informer.controller")
    server.create(CONFIG_MAPS, THEIRS)
    await restarted(server, owning(), deleting(foreign=False))
    (line,) = (record for record in caplog.records if "shop/c, which belongs to someone else" in record.getMessage())
    assert (line.levelno, line.key) == (logging.INFO, "shop/a")


async def test_deleting_a_cached_child_costs_no_read(server, site):
    """When a cached object has an owner reference to the reconciled object, `delete` should send only the DELETE."""
    server.create(CONFIG_MAPS, config_map(namespace="shop", ownerReferences=[reference(site)]))
    async with stepping(server, owning()) as step:
        assert await step.sends(deleting()) == "delete"


@pytest.mark.parametrize("options", [{}, {"decode": len}], ids=["objects", "decoded"])
async def test_listing_or_a_uid_shows_intent_but_a_lookup_does_not(server, options):
    """When a reconcile has listed a user's object or passes its uid, it should delete it, but not after a mere lookup."""
    async with stepping(server, lambda manager, _: manager.factory.informer(CONFIG_MAPS, **options)) as step:
        lister = step.manager.factory.informer(CONFIG_MAPS, **options).lister

        def after(read):
            return lambda context: (read(), deleting()(context))[1]

        server.create(CONFIG_MAPS, THEIRS)
        await step(lambda _: asyncio.sleep(0, lister.list()))  # an earlier reconcile's listing does not count
        for read in (lambda: "shop/c" in lister, lambda: lister.get("shop/c"), lister.keys):
            with pytest.raises(ValueError, match="someone else"):
                await step(after(read))
        assert await step.sends(after(lister.list)) == "delete"
        uid = server.create(CONFIG_MAPS, THEIRS)["metadata"]["uid"]
        assert await step.sends(deleting(uid=uid)) == "delete"
    assert server.objects(CONFIG_MAPS) == []


async def test_listing_does_not_cover_a_replacement(server):
    """When a listed object is replaced before the `delete`, it should leave the replacement without an error."""
    server.create(CONFIG_MAPS, THEIRS)
    async with stepping(server, owning()) as step:

        async def act(context):
            step.manager.factory.informer(CONFIG_MAPS).lister.list()
            server.delete(CONFIG_MAPS, "c", namespace="shop")
            server.create(CONFIG_MAPS, THEIRS)
            await asyncio.sleep(1)
            await deleting()(context)

        await step(act)
    assert stored(server)["data"] == THEIRS["data"]


@pytest.mark.quick_cases(1)
@every_cache
async def test_delete_spares_an_object_that_replaces_ours_after_the_check(server, setup):
    """When a user replaces the operator's object between the check and the DELETE, the user's object should stay."""
    await restarted(server, setup, applying())

    def replace():
        server.delete(CONFIG_MAPS, "c", namespace="shop")
        server.create(CONFIG_MAPS, THEIRS)

    before_writes(server, replace, name="c")
    await restarted(server, setup, deleting())
    assert stored(server)["data"] == THEIRS["data"]


async def test_delete_without_permission_to_read_names_the_way_out(server):
    """When the Role allows either `get` or `patch`, `delete` should work. With neither, it should name `foreign=True`."""
    for forbidden in ("patch", "get"):
        await restarted(server, CACHES["no cache"], applying())
        server.faults.add(match(forbidden, CONFIG_MAPS), FORBIDDEN)
        await restarted(server, CACHES["no cache"], deleting())
        assert server.objects(CONFIG_MAPS) == []
    server.create(CONFIG_MAPS, THEIRS)
    server.faults.add(match(name="c"), FORBIDDEN, times=None)
    with pytest.raises(ApiError, match="403.*pass foreign=True"):
        await restarted(server, CACHES["no cache"], deleting())


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("foreign", [None, False])
async def test_refused_delete_holds_a_finalizer_like_any_other_error(server, foreign):
    """When a cleanup meets a user's object, it should keep failing by default, and finish with `foreign=False`."""
    theirs = server.create(CONFIG_MAPS, THEIRS)

    async def finalize(_, context):
        await deleting(foreign=foreign)(context)

    async with stepping(server, lambda _, controller: controller.finalizer("a.test/f", finalize)):
        await asyncio.sleep(1)
        server.delete(WEBSITES, "a", namespace="shop")
        await asyncio.sleep(1800)
    assert (stored(server), len(server.objects(WEBSITES))) == (theirs, foreign is None)
