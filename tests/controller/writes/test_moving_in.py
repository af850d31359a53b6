"""Migrating an earlier operator's fields and finalizers, and converging despite user edits and webhooks."""

from __future__ import annotations

import asyncio
import json
from itertools import count

import pytest

from informer import ApiError, checks
from informer.controller import RetryError
from informer.testing import faults, match
from tests.controller.managing import Calls
from tests.controller.operating import (
    CACHES,
    CONFIG_MAPS,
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
from tests.controller.writes.stepping import BROKEN, stepping

OLD, NEW, OTHER = "old.test/marker", "example.test/dns", "other.test/x"
MARK = "kube-informer/applied-by"
every_cache = pytest.mark.parametrize("setup", CACHES.values(), ids=CACHES)


def watching(**options):
    return lambda manager, one: one.watches(manager.factory.informer(CONFIG_MAPS, **options), lambda _: ["shop/a"])


KEPT = {
    "all": watching(),
    "no managed fields": watching(managed_fields=False),
    "metadata": watching(metadata_only=True),
    "the least": watching(metadata_only=True, managed_fields=False),
    "decoded": watching(decode=len),
    "decoded, by a field selector": watching(decode=len, field_selector="metadata.name=c"),
}
whatever_is_kept = pytest.mark.parametrize("setup", KEPT.values(), ids=KEPT)


@pytest.fixture(autouse=True)
def site(server):
    return server.create(WEBSITES, website())


async def made_by_old(server, **metadata):
    body = {"metadata": {"name": "c", **metadata}, "data": {"a": "b", "dropped": "1"}}
    async with server.api_client() as api:
        options = {"query_params": [("fieldManager", "old")], "header_params": {"Content-Type": "application/json"}}
        await (
            await api.call_api(CONFIG_MAPS.path("shop"), "POST", body=body, _preload_content=False, **options)
        ).read()
    return stored(server)


def stored(server):
    return server.get(CONFIG_MAPS, "c", namespace="shop")


def edit(server, **data):
    """Write as the manager `test`."""
    server.patch(CONFIG_MAPS, "c", {"data": data}, namespace="shop")


def taking(*managers, **options):
    async def reconcile(_, context):
        await context.apply(CONFIG_MAPS, config_map(), take_fields_of=managers, **options)

    return reconcile


def is_take(request):
    return b"managedFields" in request.body


@every_cache
async def test_taken_fields_missing_from_the_body_are_removed_once(server, site, setup, caplog):
    """When `apply(take_fields_of=["old"])` takes over from field manager "old", it should remove that manager's fields
    that the body omits, but keep finalizers and other managers' fields. A repeat should not patch managedFields again.
    """
    await made_by_old(server, ownerReferences=[reference(site, controller=True)], finalizers=[OLD], labels={"a": "b"})
    edit(server, note="1")
    for _ in range(2):
        await once(server, taking("old", "unknown", adopt=False), setup)
    found = stored(server)
    assert (found["data"], owners(found), found["metadata"]["finalizers"]) == ({"a": "b", "note": "1"}, ["a"], [OLD])
    assert "labels" not in found["metadata"]
    assert (sum(map(is_take, server.requests)), caplog.text) == (1, "")


@every_cache
@pytest.mark.parametrize(
    ("controlled", "options"), [(False, {"adopt": False}), (True, {"adopt": True}), (True, {"owned": False})], ids=str
)
async def test_fields_of_a_foreign_object_are_not_taken(server, site, setup, controlled, options):
    """When `Context.apply` is asked to take over fields in another controller's ConfigMap, it should raise ValueError
    and change nothing. With `adopt=False`, it should likewise reject a ConfigMap that another client created.
    """
    other = reference(site, name="b", uid="other", controller=True)
    before = await made_by_old(server, ownerReferences=[other] * controlled)
    with pytest.raises(ValueError, match="another controller" if controlled else "has not made it"):
        await once(server, taking("old", **options), setup)
    assert stored(server) == before


async def test_fields_are_not_taken_if_the_owner_is_deleted(server):
    """When `Context.apply` would take over an existing ConfigMap and its fields for an owner that has just been
    deleted, it should raise an `ApiError` saying that the owner is gone, and change nothing.
    """
    before = await made_by_old(server)

    async def act(obj, context):
        server.delete(WEBSITES, "a", namespace="shop")
        await taking("old", adopt=True)(obj, context)

    with pytest.raises(ApiError, match="is gone"):
        await once(server, act)
    assert stored(server) == before


@pytest.mark.parametrize("step", [is_take, lambda request: b'"data"' in request.body], ids=["take", "apply"])
async def test_edit_during_a_field_migration_is_kept(server, caplog, step):
    """When a user adds a key to a ConfigMap while `Context.apply` is migrating field ownership from an old field
    manager, the user's key should be kept.
    """
    await made_by_old(server)

    async def interfere(_exchange, proceed):
        edit(server, note="1")
        await proceed()

    server.faults.add(match(name="c", when=step), interfere)
    await once(server, taking("old"), owning())
    assert stored(server)["data"] == {"a": "b", "note": "1"}
    assert [one["manager"] for one in stored(server)["metadata"]["managedFields"]] == ["websites", "test"]
    assert caplog.text.count("took over") == 1


@whatever_is_kept
async def test_field_of_a_replaced_manager_is_removed_despite_a_failed_apply(server, setup):
    """When an operator is configured to take over a field manager's fields, and that manager adds a key missing from
    the operator's manifest, the operator should remove the key, even if its first attempt gets a 500.
    """
    async with operating(server, taking("test", adopt=False), setup):
        await asyncio.sleep(1)
        server.faults.add(match(name="c", when=lambda one: b'"data"' in one.body), faults.status_answer(500, "", "no"))
        edit(server, note="1")
        await asyncio.sleep(5)
    assert stored(server)["data"] == {"a": "b"}


async def test_taking_fields_of_an_active_manager_backs_off(server, caplog):
    """When `Context.apply` keeps removing a field and another field manager keeps setting it again, the controller
    should back off and warn once. The apply uses `take_fields_of=`, which takes over that manager's fields and removes
    those that the manifest omits.
    """
    async with operating(server, taking("test"), owning()):
        for _ in range(300):
            await asyncio.sleep(0.5)
            edit(server, note="1")
    assert len(writes(server)) < 30
    (line,) = caplog.messages
    assert "take_fields_of removes from configmaps.v1 shop/c is set again by 'test'" in line


@pytest.mark.parametrize(
    ("options", "error"),
    [
        ({"take_fields_of": "old"}, TypeError),
        ({"take_fields_of": [None]}, TypeError),
        ({"take_fields_of": ["old"], "shared": True}, ValueError),
    ],
)
async def test_invalid_take_fields_of_raises_before_any_write(server, options, error):
    """When `Context.apply` gets an invalid `take_fields_of` argument, such as a string instead of a list of field
    manager names, it should raise an error naming that argument and write nothing.
    """
    with pytest.raises(error, match="take_fields_of"):
        await once(server, lambda _, context: context.apply(CONFIG_MAPS, config_map(), **options))
    assert writes(server) == []


def finalizers(server):
    return {one["metadata"]["name"]: one["metadata"].get("finalizers") for one in server.objects(WEBSITES)}


async def test_former_finalizers_are_replaced_or_finalized(server):
    """When a finalizer has been renamed and `formerly=` lists its old names, the controller should replace those names
    with the new one, in one write per object. For an object that is already terminating, it should instead run the
    cleanup function and remove the finalizer.
    """
    cases = {
        "living": ([OLD, OTHER, "legacy"], {}),
        "both": ([NEW, OLD], {}),
        "deleted": ([OLD], {}),
        "deleted-both": ([OLD, NEW, OTHER], {}),
        "deleted-unreadable": ([OLD], {"refresh": "1"}),
        "deleted-unselected": ([OLD], {}),
        "deleted-theirs": ([OTHER], {}),
    }
    for name, (names, spec) in cases.items():
        obj = website(name, **spec)
        obj["metadata"] |= {"finalizers": names, "labels": {} if "unselected" in name else {"ours": "yes"}}
        server.create(WEBSITES, obj)
        if "deleted" in name:
            server.delete(WEBSITES, name, namespace="shop")
    cleaned = Calls()

    def setup(manager, _):
        ours = manager.factory.informer(WEBSITES, label_selector="ours", checks=[checks.duration("spec.refresh")])
        manager.controller(ours, Calls(), name="ours").finalizer(
            NEW, cleaned, unselected=True, formerly=[OLD, "legacy", NEW]
        )

    async with operating(server, Calls(), setup):
        await asyncio.sleep(20)
    assert finalizers(server) == {
        "a": None,
        "living": [OTHER, NEW],
        "both": [NEW],
        "deleted-both": [OTHER],
        "deleted-theirs": [OTHER],
    }
    assert sorted(cleaned) == [f"shop/deleted{end}" for end in ("", "-both", "-unreadable", "-unselected")]
    assert len(writes(server)) == 6


async def test_former_finalizer_stays_until_cleanup_succeeds(server):
    """When a controller has renamed its finalizer and a terminating object still carries the old finalizer, the
    controller should remove the old finalizer only after the cleanup succeeds.
    """
    server.patch(WEBSITES, "a", {"metadata": {"finalizers": [OLD]}}, namespace="shop")
    attempts, reconciled = [], Calls()

    async def delete_first(_exchange, proceed):
        server.delete(WEBSITES, "a", namespace="shop")
        await proceed()

    async def clean_up(_, _context):
        attempts.append(finalizers(server))
        if len(attempts) < 3:
            raise RetryError("not yet")

    server.faults.add(match(name="a"), delete_first)
    async with operating(server, reconciled, lambda _, one: one.finalizer(NEW, clean_up, formerly=[OLD])):
        await asyncio.sleep(10)
    assert (attempts, finalizers(server), reconciled) == ([{"a": [OLD]}] * 3, {}, [])


@pytest.mark.parametrize(("formerly", "error"), [(OLD, TypeError), (["orphan"], ValueError)])
async def test_invalid_former_finalizer_names_raise(server, formerly, error):
    """When `formerly`, the list of a finalizer's old names, is a bare string or includes the garbage collector's
    `orphan`, `Controller.finalizer` should raise.
    """
    async with operating(server, Calls()) as (_, controller):
        with pytest.raises(error, match="formerly"):
            controller.finalizer(NEW, Calls(), formerly=formerly)


def stamp_each_write(server, resource, name):
    """After each write the object changes, as when a controller answers a webhook's stamp."""
    stamps = count()

    async def stamp(_exchange, proceed):
        try:
            await proceed()
        finally:
            server.patch(resource, name, {"metadata": {"annotations": {"stamp": str(next(stamps))}}}, namespace="shop")

    server.faults.add(
        match(name=name, when=lambda one: one.method == "PATCH" and "dryRun" not in one.query), stamp, times=None
    )


@whatever_is_kept
@pytest.mark.parametrize("options", [{"adopt": False}, {"owned": False}, {"shared": True}], ids=str)
async def test_apply_converges_despite_an_annotation_after_each_write(server, caplog, setup, options):
    """When another client annotates a ConfigMap after every write and so triggers another reconcile, `Context.apply`
    should not loop. It should write again only if the applied data is changed.
    """
    stamp_each_write(server, CONFIG_MAPS, "c")
    async with operating(server, taking(**options), setup) as (_, controller):
        await asyncio.sleep(5)
        assert len(writes(server)) == 1
        edit(server, a="theirs")
        await asyncio.sleep(5)
        assert (len(writes(server)), stored(server)["data"], caplog.text) == (2, {"a": "b"}, "")
        if setup in (KEPT["no managed fields"], KEPT["the least"]):
            server.requests.clear()
            controller.add("shop/a")
            await asyncio.sleep(5)
            assert server.requests == []


async def test_patch_converges_despite_an_annotation_after_each_write(server):
    """When every reconcile patches the spec to a fixed value and another client annotates the object after each write,
    `Context.patch` should write once instead of looping, even if only metadata is cached.
    """
    stamp_each_write(server, WEBSITES, "a")

    async def reconcile(_, context):
        await context.patch({"spec": {"size": 1}})

    def setup(manager, _):
        partial = manager.factory.informer(WEBSITES, namespace="shop", metadata_only=True)
        manager.controller(partial, reconcile, name="partial")

    async with operating(server, Calls(), setup):
        await asyncio.sleep(5)
        assert len(writes(server)) == 1
        server.patch(WEBSITES, "a", {"spec": {"size": 2}}, namespace="shop")
        await asyncio.sleep(5)
    assert (len(writes(server)), server.objects(WEBSITES)[0]["spec"]["size"]) == (2, 1)


@pytest.mark.long
@pytest.mark.parametrize("metadata_only", [False, True])
async def test_pruned_patch_is_suspended_and_retried_later(server, metadata_only):
    """When a patch never takes full effect because the API server drops a field, yet each attempt triggers another
    reconcile, `Context.patch` should stop after two attempts. A reconcile ten minutes later should try again.
    """
    stamps = count()

    async def stamp(_exchange, proceed):
        server.patch(WEBSITES, "a", {"metadata": {"annotations": {"stamp": str(next(stamps))}}}, namespace="shop")
        await proceed()

    async def reconcile(_, context):
        await context.patch({"spec": {"size": 1}, "status": {"dropped": True}})

    def setup(manager, _):
        sites = manager.factory.informer(WEBSITES, namespace="shop", metadata_only=metadata_only)
        manager.controller(sites, reconcile, name="patching")

    server.faults.add(match("patch", WEBSITES), stamp, times=None)
    async with operating(server, Calls(), setup):
        await asyncio.sleep(10)
        assert len(writes(server)) == 2
        server.patch(WEBSITES, "a", {"spec": {"size": 2}}, namespace="shop")
        await asyncio.sleep(600)
        assert (len(writes(server)), server.objects(WEBSITES)[0]["spec"]["size"]) == (4, 1)
        server.patch(WEBSITES, "a", {"metadata": {"labels": {"a": "b"}}}, namespace="shop")
        await asyncio.sleep(600)
        assert len(writes(server)) == 5


@every_cache
@pytest.mark.parametrize("options", [{"owned": False}, {"shared": True}], ids=str)
async def test_edited_unowned_object_is_corrected_after_a_restart(server, setup, options):
    """When a user overwrites the data of an operator's ConfigMap and the operator restarts, the operator should
    recognize the ConfigMap as its own and restore the data, even without an owner reference.
    """
    for _ in range(3):
        await once(server, taking(adopt=False, **options), setup)
        assert stored(server)["data"] == {"a": "b"}
        edit(server, a="theirs")


async def test_own_object_is_restored_after_its_data_and_annotations_are_overwritten(server):
    """When a user overwrites the data and removes all annotations of a ConfigMap that a running operator created, the
    operator should still recognize the ConfigMap as its own and restore the data.
    """
    async with operating(server, taking(adopt=False, owned=False), watching()):
        await asyncio.sleep(1)
        server.patch(CONFIG_MAPS, "c", {"metadata": {"annotations": None}, "data": {"a": "theirs"}}, namespace="shop")
        await asyncio.sleep(1)
    assert stored(server)["data"] == {"a": "b"}


@pytest.mark.parametrize(
    ("metadata", "options", "marked"),
    [
        ({}, {"owned": False, "adopt": False}, True),
        ({"labels": {}, "ownerReferences": []}, {"adopt": False}, True),
        ({}, {"adopt": False}, False),
        ({}, {"owned": False}, False),
        ({"labels": {"a": "b"}}, {"owned": False, "adopt": False}, False),
        ({"annotations": {"a": "b"}}, {"owned": False, "adopt": False}, False),
    ],
    ids=str,
)
async def test_applied_by_annotation_is_added_only_if_needed(server, metadata, options, marked):
    """When an operator may modify only objects that it created (`adopt=False`), it should mark a new ConfigMap with an
    `applied-by` annotation, unless it can already recognize the ConfigMap by an owner reference, label or annotation.
    """
    found = await once(server, lambda _, context: context.apply(CONFIG_MAPS, config_map(**metadata), **options))
    assert (MARK in found.metadata.annotations) == marked


async def test_copied_applied_by_annotation_does_not_prove_ownership(server):
    """When an operator may modify only objects that it created (`adopt=False`), `Context.apply` should reject another
    client's ConfigMap, even if the ConfigMap has an `applied-by` annotation naming this operator.
    """
    before = await made_by_old(server, annotations={MARK: "websites"})
    with pytest.raises(ValueError, match="kubectl apply --server-side") as refusal:
        await once(server, taking(adopt=False, owned=False))
    assert json.dumps(before["metadata"]["uid"]) in str(refusal.value)
    assert stored(server) == before


@pytest.mark.parametrize("status", [400, 403, 422, 500])
@pytest.mark.parametrize("applied_before", [False, True])
async def test_rejected_apply_restores_field_ownership(server, status, applied_before):
    """When `Context.apply` first patches managedFields to take over another manager's fields, and the server-side apply
    that follows is rejected, it should give those fields back to their previous manager.
    """
    await made_by_old(server)
    if applied_before:
        await once(server, taking(adopt=True))
    before = stored(server)["metadata"]["managedFields"]

    async def refuse_applies(exchange, proceed):
        is_apply = "force" in exchange.request.query
        await (faults.status_answer(status, "Refused", "no")(exchange, proceed) if is_apply else proceed())

    rule = server.faults.add(match("patch"), refuse_applies, times=None)
    with pytest.raises(ApiError, match=str(status)):
        await once(server, taking("old", adopt=True), owning())
    assert sum(map(is_take, server.requests)) == 2
    assert [
        (one["manager"], one["operation"], one["fieldsV1"]) for one in stored(server)["metadata"]["managedFields"]
    ] == [(one["manager"], one["operation"], one["fieldsV1"]) for one in before]
    server.faults.remove(rule)
    await once(server, taking(adopt=True))
    assert stored(server)["data"] == {"a": "b", "dropped": "1"}


async def test_failure_to_restore_field_ownership_logs_a_warning(server, caplog):
    """When the API server becomes unavailable just after `Context.apply` has taken over another field manager's fields,
    the call should fail and warn that the operator still owns those fields.
    """
    await made_by_old(server)

    async def away_after_taking(exchange, proceed):
        is_away = any(is_take(one) and one is not exchange.request for one in server.requests)
        await (faults.Answer(503)(exchange, proceed) if is_away else proceed())

    server.faults.add(match("patch"), away_after_taking, times=None)
    with pytest.raises(ApiError, match="503"):
        await once(server, taking("old", adopt=True))
    assert "shop/c keeps the fields that were taken from ['old']" in caplog.text


async def test_apply_is_a_single_request_if_no_fields_are_to_be_taken_over(server):
    """When `Context.apply` is given `take_fields_of=None` instead of a list of field managers to take over from, it
    should send one ordinary apply and no other request.
    """
    async with stepping(server) as step:
        assert (
            await step.sends(lambda context: context.apply(CONFIG_MAPS, config_map(), take_fields_of=None)) == "apply!"
        )


async def test_deletion_during_a_migration_does_not_hide_the_apply_error(server):
    """When an apply gets a 500 after taking over another field manager's fields, it should raise that 500, even if it
    cannot give the fields back because the object has been deleted.
    """
    await made_by_old(server)

    async def delete_and_fail(exchange, proceed):
        server.delete(CONFIG_MAPS, "c", namespace="shop")
        await BROKEN(exchange, proceed)

    def follows_the_take(request):
        return "force" in request.query and any(map(is_take, server.requests))

    server.faults.add(match("patch", when=follows_the_take), delete_and_fail)
    with pytest.raises(ApiError, match="broken"):
        await once(server, taking("old", adopt=True))
