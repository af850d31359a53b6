"""Which objects and fields an operator takes, and which it leaves alone."""

import asyncio
from contextlib import nullcontext, suppress
from itertools import count

import pytest
import yaml

from eviction import Requeue
from informer import ApiError, Resource
from informer.controller import Backoff, RetryError
from informer.testing import faults, match
from tests.controller.operating import (
    CACHES,
    CONFIG_MAPS,
    EVENTS,
    WEBSITES,
    config_map,
    once,
    operating,
    owners,
    owning,
    reference,
    website,
    writes,
)
from tests.controller.writes.stepping import stepping, warnings

every_cache = pytest.mark.parametrize("setup", CACHES.values(), ids=CACHES)
THEIRS = {"metadata": {"name": "c", "namespace": "shop"}, "data": {"a": "theirs"}}


@pytest.fixture(autouse=True)
def site(server):
    return server.create(WEBSITES, website())


@pytest.mark.quick_cases(1)
@every_cache
@pytest.mark.parametrize("how", ["owned", "unowned", "reference in the body"])
async def test_adopt_false_leaves_a_foreign_object_unchanged(server, site, setup, how):
    """When a reconcile applies a ConfigMap that another client created, `Context.apply(adopt=False)` should raise
    ValueError and leave the ConfigMap unchanged, whether or not an informer caches it.
    """
    theirs = server.create(CONFIG_MAPS, THEIRS)
    body = config_map(ownerReferences=[reference(site)]) if how == "reference in the body" else config_map()
    with pytest.raises(ValueError, match="shop/c exists and this operator has not made it"):
        await once(
            server, lambda _, context: context.apply(CONFIG_MAPS, body, adopt=False, owned=how != "unowned"), setup
        )
    assert server.objects(CONFIG_MAPS) == [theirs]


@pytest.mark.quick_cases(1)
@every_cache
@pytest.mark.parametrize("owned", [True, False])
async def test_operator_recognizes_an_object_it_created_before_a_restart(server, setup, owned):
    """When an operator creates a ConfigMap and then restarts, it should still be able to update the ConfigMap with
    `apply(adopt=False)`, which rejects objects created by others.
    """
    await once(server, lambda _, context: context.apply(CONFIG_MAPS, config_map(), adopt=False, owned=owned), setup)
    assert len(writes(server)) == 1
    body = config_map() | {"data": {"a": "new"}}
    found = await once(server, lambda _, context: context.apply(CONFIG_MAPS, body, adopt=False, owned=owned), setup)
    assert found["data"] == {"a": "new"}
    assert len(writes(server)) <= 4
    assert len(server._list_requests(WEBSITES)) <= 2


async def test_unwatched_object_costs_one_request_per_reconcile(server, caplog):
    """When a periodic reconcile applies a ConfigMap that no informer caches, the controller should send one write per
    reconcile and log no warning.
    """

    async def reconcile(_, context):
        await context.apply(CONFIG_MAPS, config_map(), adopt=False)
        return Requeue.after(1)

    async with operating(server, reconcile):
        await asyncio.sleep(9.5)
    assert len(writes(server)) == 10
    assert not caplog.records


@pytest.mark.quick_cases(2)
@every_cache
async def test_adopt_true_takes_over_an_existing_object(server, site, setup, caplog):
    """When `apply(adopt=True)` finds a ConfigMap of another client, it should take it over without a warning, and keep
    the fields that the manifest lacks.
    """
    theirs = server.create(CONFIG_MAPS, THEIRS | {"data": {"a": "theirs", "chart": "1"}})
    found = await once(server, lambda _, context: context.apply(CONFIG_MAPS, config_map(), adopt=True), setup)
    assert (found.uid, found["data"]) == (theirs["metadata"]["uid"], {"a": "b", "chart": "1"})
    (owner,) = found["metadata"]["ownerReferences"]
    assert owner.items() >= reference(site, controller=True).items()
    assert (caplog.messages, server.objects(EVENTS)) == ([], [])


@pytest.mark.quick_cases(2)
@every_cache
async def test_object_of_another_controller_is_never_taken_over(server, site, setup):
    """When a ConfigMap's ownerReferences already name another controller, `Context.apply` should raise ValueError and
    change nothing, even if the caller allows taking over existing objects.
    """
    other = reference(site, apiVersion="other.test/v1", uid="other", controller=True)
    theirs = server.create(CONFIG_MAPS, config_map(namespace="shop", ownerReferences=[other]))
    with pytest.raises(ValueError, match="belongs to another controller"):
        await once(server, lambda _, context: context.apply(CONFIG_MAPS, config_map(), adopt=True), setup)
    assert server.objects(CONFIG_MAPS) == [theirs]


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("options", [{}, {"owned": False}, {"shared": True}], ids=str)
@pytest.mark.parametrize("replaced", [True, False])
async def test_apply_recreates_a_deleted_object_unless_another_client_already_has(server, options, replaced):
    """When a ConfigMap is deleted between two applies in one reconcile, the second apply should recreate it. If another
    client has recreated it first, the apply should fail instead of overwriting that client's data.
    """

    async def act(_, context):
        await context.apply(CONFIG_MAPS, config_map(), **options)
        server.delete(CONFIG_MAPS, "c", namespace="shop")
        if replaced:
            server.create(CONFIG_MAPS, THEIRS)
        await context.apply(CONFIG_MAPS, config_map() | {"data": {"a": "new"}}, **options)

    with pytest.raises(ApiError, match="409") if replaced else nullcontext():
        await once(server, act)
    assert server.objects(CONFIG_MAPS)[0]["data"] == {"a": "theirs" if replaced else "new"}


async def test_resource_version_in_the_body_is_a_precondition(server):
    """When a manifest passed to `Context.apply` has a resourceVersion, the apply should succeed if that version is
    current, and fail with 409 if it is stale.
    """

    async def act(_, context):
        made = await context.apply(CONFIG_MAPS, config_map())
        for value in ("first", "second"):
            await context.apply(CONFIG_MAPS, config_map(resourceVersion=made.resource_version) | {"data": {"a": value}})

    with pytest.raises(ApiError, match="409"):
        await once(server, act)
    assert server.objects(CONFIG_MAPS)[0]["data"] == {"a": "first"}


@pytest.mark.quick_cases(1)
@every_cache
@pytest.mark.parametrize("exists", [True, False])
async def test_get_or_create_neither_overwrites_nor_adopts(server, setup, exists):
    """When a ConfigMap already exists, `Context.get_or_create` should return it unchanged, even if each reconcile
    passes different data. The ConfigMap should get an owner reference only from a call that creates it.
    """
    if exists:
        server.create(CONFIG_MAPS, THEIRS)
    passwords = map(str, count())
    for _ in range(2):
        found = await once(
            server,
            lambda _, context: context.get_or_create(CONFIG_MAPS, config_map() | {"data": {"a": next(passwords)}}),
            setup,
        )
        assert (found["data"]["a"], owners(found)) == (("theirs", []) if exists else ("0", ["a"]))


async def test_apply_keeps_the_fields_of_get_or_create(server):
    """When a reconcile creates a ConfigMap with `Context.get_or_create` and then server-side applies only a label to
    it, the ConfigMap should keep its data.
    """

    async def act(_, context):
        await context.get_or_create(CONFIG_MAPS, config_map())
        return await context.apply(CONFIG_MAPS, {"metadata": {"name": "c", "labels": {"a": "b"}}}, adopt=False)

    assert (await once(server, act))["data"] == {"a": "b"}


async def test_get_or_create_waits_for_a_stale_dependent_to_be_collected(server, site):
    """When the object being reconciled was recreated and a ConfigMap still belongs to its deleted predecessor,
    `Context.get_or_create` should raise RetryError instead of returning that ConfigMap. The ConfigMap is about to be
    garbage collected.
    """
    server.create(
        CONFIG_MAPS, config_map(namespace="shop", ownerReferences=[reference(site, uid="old", controller=True)])
    )
    with pytest.raises(RetryError, match="earlier Website a"):
        await once(server, lambda _, context: context.get_or_create(CONFIG_MAPS, config_map()))


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("verb", ["apply", "get_or_create"])
@pytest.mark.parametrize(
    "backoff", [Backoff(), Backoff(maximum=2), Backoff(initial=280)], ids=["default", "short", "long"]
)
async def test_dependent_that_is_never_collected_causes_one_warning(server, site, caplog, verb, backoff):
    """When a predecessor's dependent is not garbage-collected, the operator should leave it alone, and name it in one
    warning after a few minutes, whatever its backoff is.
    """
    body = config_map(namespace="shop", ownerReferences=[reference(site, uid="old", controller=True)])
    stale = server.create(CONFIG_MAPS, body)

    async def reconcile(_, context):
        await getattr(context, verb)(CONFIG_MAPS, config_map())

    async with operating(server, reconcile, owning(), backoff=backoff):
        await asyncio.sleep(290)
        assert not warnings(caplog)
        await asyncio.sleep(600)
    warning, about_the_key = warnings(caplog)
    assert "shop/a waits for configmaps.v1 shop/c, which still belongs to an earlier Website a" in warning
    assert "shop/a failed: RetryError (it has not succeeded for 10 minutes" in about_the_key
    assert server.objects(CONFIG_MAPS) == [stale]


async def test_uncollected_dependent_causes_a_warning_even_if_the_error_is_caught(server, site, caplog):
    """When a reconcile catches the RetryError about a predecessor's dependent and requeues, it should still warn."""
    body = config_map(namespace="shop", ownerReferences=[reference(site, uid="old", controller=True)])
    server.create(CONFIG_MAPS, body)

    async def reconcile(_, context):
        with suppress(RetryError):
            await context.apply(CONFIG_MAPS, config_map())
        return Requeue.after(30)

    async with operating(server, reconcile, owning()):
        await asyncio.sleep(900)
    (warning,) = warnings(caplog)
    assert "has not been garbage-collected" in warning


async def test_removing_one_entry_from_a_shared_config_map_keeps_the_others(server):
    """When a controller keeps one entry per custom resource in a shared ConfigMap, each under its own field manager,
    applying an empty manifest for one resource should remove only that resource's entry.
    """
    names = ["x" * 200 + last for last in "yz"]
    for name in names:
        server.create(WEBSITES, website(name))
    server.create(CONFIG_MAPS, THEIRS)

    async def reconcile(obj, context):
        await context.apply(CONFIG_MAPS, config_map() | {"data": {f"of-{obj.name[-1]}": "1"}}, shared=True)

    async def finalize(_, context):
        await context.apply(CONFIG_MAPS, {"metadata": {"name": "c"}}, shared=True)

    async with operating(server, reconcile, lambda _, one: one.finalizer("example.test/share", finalize)):
        await asyncio.sleep(1)
        server.delete(WEBSITES, names[0], namespace="shop")
        await asyncio.sleep(1)
        (found,) = server.objects(CONFIG_MAPS)
        assert (found["data"], owners(found)) == ({"a": "theirs", "of-a": "1", "of-z": "1"}, [])
        managers = [one["manager"] for one in found["metadata"]["managedFields"]]
        assert "websites/websites/shop/a" in managers
        assert max(map(len, managers)) == 128

        server.delete(CONFIG_MAPS, "c", namespace="shop")
        server.delete(WEBSITES, names[1], namespace="shop")
        await asyncio.sleep(1)
    assert server.objects(CONFIG_MAPS) == [], "taking a share back creates nothing"
    assert len(server.objects(WEBSITES)) == 1


@pytest.mark.quick_cases(1)
@every_cache
async def test_shared_apply_replaces_only_the_entry_of_its_own_object(server, setup):
    """When an object's entry in a shared ConfigMap gets a new key or is withdrawn, only its old key should be removed."""

    async def route(obj, context):
        entry = {"data": {obj["spec"]["domain"]: obj.name}} if obj["spec"] else {}
        await context.apply(CONFIG_MAPS, {"metadata": {"name": "routes"}, **entry}, shared=True)

    for name in "bc":
        server.create(WEBSITES, website(name))
    async with operating(server, route, setup):
        await asyncio.sleep(5)
        server.patch(WEBSITES, "a", {"spec": {"domain": "new.test"}}, namespace="shop")
        server.patch(WEBSITES, "b", {"spec": {"domain": None}}, namespace="shop")
        await asyncio.sleep(5)
    (routes,) = server.objects(CONFIG_MAPS)
    assert (routes["data"], owners(routes)) == ({"new.test": "a", "c.test": "c"}, [])


async def test_unowned_apply_replaces_what_the_reconcile_of_another_object_applied(server):
    """When every reconcile applies one whole ConfigMap with `owned=False`, it should hold exactly the last manifest."""

    async def route(_, context):
        data = {one["spec"]["domain"]: one["metadata"]["name"] for one in server.objects(WEBSITES)}
        await context.apply(CONFIG_MAPS, {"metadata": {"name": "routes"}, "data": data}, owned=False)

    async with operating(server, route, lambda manager, _: manager.factory.informer(CONFIG_MAPS)):
        await asyncio.sleep(5)
        server.create(WEBSITES, website("b"))
        await asyncio.sleep(5)
        server.patch(WEBSITES, "a", {"spec": {"domain": "new.test"}}, namespace="shop")
        await asyncio.sleep(5)
    (routes,) = server.objects(CONFIG_MAPS)
    assert (routes["data"], owners(routes)) == ({"new.test": "a", "b.test": "b"}, [])
    assert [entry["manager"] for entry in routes["metadata"]["managedFields"]] == ["websites"]


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(("adopt", "exists"), [(False, False), (None, False), (True, False), (True, True)])
async def test_generated_role_grants_delete_only_if_objects_may_be_taken_over(server, adopt, exists):
    """When an RBAC role is generated from the requests that an operator made in a test, it should grant `delete` on
    ConfigMaps only if the operator may take over existing ones. Changing ownerReferences can require that verb.
    """
    if exists:
        server.create(CONFIG_MAPS, THEIRS)
    for _ in range(2):
        await once(server, lambda _, context: context.apply(CONFIG_MAPS, config_map(), adopt=adopt), owning())
    verbs = {name: rule["verbs"] for rule in yaml.safe_load(server.role("r"))["rules"] for name in rule["resources"]}
    assert verbs["websites/finalizers"] == ["update"]
    assert ("delete" in verbs["configmaps"]) == (adopt is True)


async def test_rejected_block_owner_deletion_is_omitted_and_retried_later(server, caplog):
    """When the API server forbids `blockOwnerDeletion` in an owner reference, `Context.apply` should warn once and omit
    the flag. It should try the flag again after a while, in case permission has been granted.
    """
    refusal = faults.status_answer(403, "Forbidden", "cannot set blockOwnerDeletion if an ownerReference refers to")
    server.faults.add(match(when=lambda request: b"blockOwnerDeletion" in request.body), refusal)
    names = map(str, count())

    async def reconcile(_, context):
        await context.apply(CONFIG_MAPS, config_map(next(names)))
        return Requeue.after(400)

    async with operating(server, reconcile):
        await asyncio.sleep(900)
    blocking = [one["metadata"]["ownerReferences"][0].get("blockOwnerDeletion") for one in server.objects(CONFIG_MAPS)]
    assert blocking == [None, None, True]
    (line,) = caplog.messages
    assert "websites/finalizers" in line


def applying(body=None, **options):
    return lambda context: context.apply(CONFIG_MAPS, body or config_map(), **options)


async def test_apply_adds_a_second_owner_only_with_adopt(server, site):
    """When a ConfigMap already has a controller owner reference, `Context.apply` should add a second, non-controller
    owner only with `adopt=True`.
    """
    controller = reference(server.create(WEBSITES, website("b")), controller=True)
    server.create(CONFIG_MAPS, config_map(namespace="shop", ownerReferences=[controller]))
    body = config_map(ownerReferences=[reference(site)])
    async with stepping(server) as step:
        with pytest.raises(ValueError, match="another controller"):
            await step(applying(body))
        assert sorted(owners(await step(applying(body, adopt=True)))) == ["a", "b"]


async def test_applying_fields_to_an_object_does_not_count_as_creating_it(server):
    """When an operator is restricted to objects that it created, `Context.apply` should reject a user's ConfigMap with
    ValueError, even if the operator has applied fields to that ConfigMap before.
    """
    server.create(CONFIG_MAPS, config_map(namespace="shop"))
    async with stepping(server) as step:
        with pytest.raises(ValueError, match="has not made it"):
            await step(applying(shared=True, adopt=False))
        await step(applying(shared=True))
        with pytest.raises(ValueError, match="has not made it"):
            await step(applying(adopt=False))


@pytest.mark.parametrize("verb", ["get_or_create", "patch_object"])
async def test_a_skipped_write_returns_the_kind(server, verb):
    """When `get_or_create` or `patch_object` has nothing to write and returns a cached ConfigMap, the result should
    have `kind` and `apiVersion`, although the items of a LIST response lack them.
    """
    server.create(CONFIG_MAPS, THEIRS)
    arguments = [THEIRS] if verb == "get_or_create" else ["c", {"data": THEIRS["data"]}]
    found = await once(server, lambda _, context: getattr(context, verb)(CONFIG_MAPS, *arguments), owning())
    assert (found["apiVersion"], found["kind"], writes(server)) == ("v1", "ConfigMap", [])


async def test_a_skipped_patch_needs_no_discovery(server):
    """When a patch would not change a cached ConfigMap, `Context.patch_object` should return the ConfigMap, even while
    the API server's discovery endpoints are down.
    """
    server.create(CONFIG_MAPS, THEIRS)
    resource = Resource("", "v1", "configmaps")
    async with stepping(server, owning(resource)) as step:
        unavailable = faults.status_answer(503, "ServiceUnavailable", "no discovery")
        server.faults.add(match(when=lambda request: not request.plural), unavailable, times=None)
        found = await step(lambda context: context.patch_object(resource, "c", {"data": THEIRS["data"]}))
    assert (found["data"], found.get("kind")) == (THEIRS["data"], "ConfigMap")


NAME_ONLY = {"metadata": {"name": "c"}}
LABELLED = {"metadata": {"name": "c", "labels": {"a": "b"}}}


async def apply_after_restart(server, setup, body, **options):
    return await once(server, lambda _, context: context.apply(CONFIG_MAPS, body, **options), setup)


@pytest.mark.quick_cases(1)
@every_cache
@pytest.mark.parametrize("metadata", [{}, {"labels": {"a": "b"}}, {"annotations": {"a": "b"}}], ids=str)
async def test_operator_can_refill_an_object_that_it_created_and_emptied(server, setup, metadata):
    """When an operator may modify only objects that it created, it should still be able to write to its own ConfigMap
    after removing all the fields that it applied and restarting.
    """
    body = config_map(**metadata)
    for _ in range(2):
        await apply_after_restart(server, setup, body, shared=True, adopt=False)
    released = await apply_after_restart(server, setup, NAME_ONLY, shared=True)
    assert [one["manager"] for one in released["metadata"]["managedFields"]] == ["websites/created"]
    found = await apply_after_restart(server, setup, body, shared=True, adopt=False)
    assert found["data"] == {"a": "b"}
    assert metadata.get("annotations", {}).items() <= found.metadata.annotations.items()


async def test_adding_and_removing_a_label_does_not_count_as_creating_the_object(server):
    """When an operator is restricted to objects that it created, `Context.apply` should reject someone else's ConfigMap
    with ValueError, even if the operator earlier added and removed a label there.
    """
    server.create(CONFIG_MAPS, config_map(namespace="shop", annotations={"kube-informer/applied-by": "other"}))
    for body in (LABELLED, NAME_ONLY):
        await apply_after_restart(server, owning(), body, shared=True)
    with pytest.raises(ValueError, match="has not made it"):
        await apply_after_restart(server, owning(), LABELLED, shared=True, adopt=False)


async def test_removing_shared_fields_keeps_the_operators_other_fields(server):
    """When an operator has written to one ConfigMap under several field managers and applies an empty manifest under
    one of them, the entries written under the others should stay.
    """
    async with stepping(server) as step:
        await step(lambda context: context.get_or_create(CONFIG_MAPS, config_map(ownerReferences=[])))
        await step(applying(NAME_ONLY | {"data": {"main": "1"}}, owned=False, adopt=False))
        await step(applying(NAME_ONLY | {"data": {"shared": "1"}}, shared=True, adopt=False))
        assert (await step(applying(NAME_ONLY, shared=True)))["data"] == {"a": "b", "main": "1"}


@pytest.mark.quick_cases(1)
@every_cache
async def test_restarted_operator_can_modify_an_object_it_created_with_only_a_name(server, setup):
    """When an operator may modify only objects that it created, and creates a ConfigMap with nothing but a name, it
    should still be able to label that ConfigMap after a restart.
    """
    created, again, labelled = [
        await apply_after_restart(server, setup, body, owned=False, adopt=False)
        for body in (NAME_ONLY, NAME_ONLY, LABELLED)
    ]
    assert again.resource_version == created.resource_version
    assert labelled.metadata.labels == {"a": "b"}


@pytest.mark.quick_cases(1)
@every_cache
async def test_applying_only_a_name_does_not_count_as_creating_an_existing_object(server, setup):
    """When an operator may modify only objects that it created, applying just `metadata.name` to another client's
    ConfigMap should succeed, but a later apply that adds a label should still raise ValueError.
    """
    server.create(CONFIG_MAPS, THEIRS)
    found = await apply_after_restart(server, setup, NAME_ONLY, owned=False, adopt=False)
    assert not found.metadata.annotations
    with pytest.raises(ValueError, match="has not made it"):
        await apply_after_restart(server, setup, LABELLED, owned=False, adopt=False)


unowned_or_shared = pytest.mark.parametrize("options", [{"owned": False}, {"shared": True}], ids=str)


@pytest.mark.quick_cases(1)
@every_cache
@unowned_or_shared
async def test_operator_can_write_to_an_object_it_created_after_others_edit_it(server, setup, options):
    """When an operator may modify only objects that it created, it should still be able to write to its own ConfigMap,
    even if all of the ConfigMap's content so far came from another client.
    """
    await apply_after_restart(server, setup, NAME_ONLY, owned=False)
    server.patch(CONFIG_MAPS, "c", LABELLED, namespace="shop")
    async with stepping(server, setup) as step:
        for _ in range(2):
            await step(applying(NAME_ONLY, adopt=False, **options))
            assert (await step(applying(adopt=False, **options)))["data"] == {"a": "b"}
            server.patch(CONFIG_MAPS, "c", THEIRS, namespace="shop")


async def test_apply_recreates_a_deleted_object_that_had_another_controller(server):
    """When another controller's ConfigMap is deleted without the operator noticing, `Context.apply` should create a new
    ConfigMap of that name instead of failing because of the old one's owner.
    """
    controller = reference(server.create(WEBSITES, website("b")), controller=True)
    server.create(CONFIG_MAPS, config_map(namespace="shop", ownerReferences=[controller]))
    async with stepping(server) as step:
        await step(applying(LABELLED, owned=False, adopt=True))
        server.delete(CONFIG_MAPS, "c", namespace="shop")
        assert owners(await step(applying(owned=False, adopt=False))) == []


@pytest.mark.quick_cases(1)
@every_cache
async def test_restoring_a_replaced_child_is_not_reported_as_foreign(server, caplog, setup):
    """When a user replaces every field of the operator's own object, it should be restored without an ownership warning."""
    async with stepping(server, setup) as step:
        await step(applying(config_map(), adopt=False))
        server.update(CONFIG_MAPS, THEIRS)
        await asyncio.sleep(1)
        assert (await step(applying(config_map(), adopt=False)))["data"] == {"a": "b"}
    assert "another client" not in caplog.text
