"""Migrating an earlier operator's fields and finalizers, and converging despite user edits and webhooks."""

import asyncio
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


@pytest.mark.quick_cases(1)
@every_cache
async def test_takeover_removes_old_fields_that_the_manifest_omits(server, site, setup, caplog):
    """When `Context.apply` is asked to take over a previous operator's fields, it should remove those that the new
    manifest omits. Finalizers and other clients' fields should be kept.
    """
    await made_by_old(server, ownerReferences=[reference(site, controller=True)], finalizers=[OLD], labels={"a": "b"})
    edit(server, note="1")
    for _ in range(2):
        await once(server, taking("old", "unknown", adopt=False), setup)
    found = stored(server)
    assert (found["data"], owners(found), found["metadata"]["finalizers"]) == ({"a": "b", "note": "1"}, ["a"], [OLD])
    assert "labels" not in found["metadata"]
    assert (sum(map(is_take, server.requests)), caplog.text) == (1, "")


@pytest.mark.quick_cases(1)
@every_cache
@pytest.mark.parametrize(
    ("controlled", "options"), [(False, {"adopt": False}), (True, {"adopt": True}), (True, {"owned": False})], ids=str
)
async def test_fields_are_not_taken_over_in_someone_elses_object(server, site, setup, controlled, options):
    """When `Context.apply` is asked to take over fields in a ConfigMap that belongs to someone else, such as another
    controller, it should raise ValueError and change nothing.
    """
    other = reference(site, name="b", uid="other", controller=True)
    before = await made_by_old(server, ownerReferences=[other] * controlled)
    with pytest.raises(ValueError, match="another controller" if controlled else "has not made it"):
        await once(server, taking("old", **options), setup)
    assert stored(server) == before


async def test_fields_are_not_taken_if_the_owner_is_deleted(server):
    """When a custom resource is deleted just before its reconcile takes over an existing ConfigMap, `Context.apply`
    should raise `ApiError` and leave the ConfigMap unchanged, including its managedFields.
    """
    before = await made_by_old(server)

    async def act(obj, context):
        server.delete(WEBSITES, "a", namespace="shop")
        await taking("old", adopt=True)(obj, context)

    with pytest.raises(ApiError, match="is gone"):
        await once(server, act)
    assert stored(server) == before


@pytest.mark.parametrize("step", [is_take, lambda request: b'"data"' in request.body], ids=["take", "apply"])
async def test_edit_during_a_field_migration_is_kept(server, step):
    """When a user adds a key to a ConfigMap while `Context.apply` is migrating field ownership from an old field
    manager, the user's key should be kept.
    """
    await made_by_old(server)

    async def interfere(_exchange, proceed):
        edit(server, note="1")
        await proceed()

    server.faults.add(match(name="c", when=step), interfere)
    await once(server, taking("old", adopt=True), owning())
    assert stored(server)["data"] == {"a": "b", "note": "1"}
    assert [one["manager"] for one in stored(server)["metadata"]["managedFields"]] == ["websites", "test"]


@pytest.mark.quick_cases(1)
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


async def test_fight_over_a_removed_field_backs_off_and_warns_once(server, caplog):
    """When a controller keeps removing another field manager's field from a ConfigMap, and that manager keeps setting
    it again, the controller should back off and warn once.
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
async def test_apply_rejects_an_invalid_list_of_field_managers_before_writing(server, options, error):
    """When `Context.apply` gets an invalid `take_fields_of` argument, such as a string instead of a list of field
    manager names, it should raise an error naming that argument and write nothing.
    """
    with pytest.raises(error, match="take_fields_of"):
        await once(server, lambda _, context: context.apply(CONFIG_MAPS, config_map(), **options))
    assert writes(server) == []


def finalizers(server):
    return {one["metadata"]["name"]: one["metadata"].get("finalizers") for one in server.objects(WEBSITES)}


async def test_renamed_finalizer_is_still_recognized_under_its_old_names(server):
    """When a controller has renamed its finalizer and declares the old names, it should switch existing objects to the
    new name. Objects already terminating under an old name should still be cleaned up.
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


@pytest.mark.quick_cases(1)
@whatever_is_kept
@pytest.mark.parametrize("options", [{"adopt": False}, {"owned": False}, {"shared": True}], ids=str)
async def test_apply_converges_despite_an_annotation_after_each_write(server, caplog, setup, options):
    """When every reconcile applies the same ConfigMap and another client annotates it after each write, `Context.apply`
    should not write again just because the annotation changed.
    """
    stamp_each_write(server, CONFIG_MAPS, "c")
    async with operating(server, taking(**options), setup) as (_, controller):
        await asyncio.sleep(5)
        first = 2 if "shared" in options else 1  # a new shared object also gets the marker
        assert len(writes(server)) == first
        edit(server, a="theirs")
        await asyncio.sleep(5)
        assert (len(writes(server)), stored(server)["data"], caplog.text) == (first + 1, {"a": "b"}, "")
        if setup in (KEPT["no managed fields"], KEPT["the least"]):
            server.requests.clear()
            controller.add("shop/a")
            await asyncio.sleep(5)
            assert server.requests == []


async def test_patch_converges_despite_an_annotation_after_each_write(server):
    """When another client annotates an object after each write and so triggers a new reconcile, `Context.patch` should
    not resend a spec patch that has already taken effect.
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
        await context.patch({"spec": {"size": 1}, "metadata": {"dropped": True}})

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


@pytest.mark.quick_cases(1)
@every_cache
@pytest.mark.parametrize("options", [{"owned": False}, {"shared": True}], ids=str)
async def test_restarted_operator_restores_a_config_map_without_owner_references(server, setup, options):
    """When an operator creates a ConfigMap without an owner reference and a user overwrites its data, the operator
    should restore the data, even after a restart.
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


@pytest.mark.quick_cases(2)
@pytest.mark.parametrize(
    ("metadata", "options", "marked"),
    [
        ({}, {"owned": False, "adopt": False}, True),
        ({"labels": {}, "ownerReferences": []}, {"adopt": False}, True),
        ({}, {"adopt": False}, False),
        ({}, {"owned": False}, True),
        ({}, {"owned": False, "adopt": True}, False),
        ({"labels": {"a": "b"}}, {"owned": False, "adopt": False}, False),
        ({"annotations": {"a": "b"}}, {"owned": False, "adopt": False}, False),
    ],
    ids=str,
)
async def test_applied_by_annotation_is_added_only_if_needed(server, metadata, options, marked):
    """When an operator may modify only objects that it created, it should put an `applied-by` annotation on a new
    ConfigMap only if no other metadata, such as an owner reference, would identify the creator.
    """
    found = await once(server, lambda _, context: context.apply(CONFIG_MAPS, config_map(**metadata), **options))
    assert (MARK in found.metadata.annotations) == marked


async def test_copied_applied_by_annotation_does_not_prove_ownership(server):
    """When an operator may modify only objects that it created (`adopt=False`), `Context.apply` should reject another
    client's ConfigMap, even if the ConfigMap has an `applied-by` annotation naming this operator.
    """
    before = await made_by_old(server, annotations={MARK: "websites"})
    with pytest.raises(ValueError, match="kubectl annotate") as refusal:
        await once(server, taking(adopt=False, owned=False))
    assert before["metadata"]["uid"] in str(refusal.value)
    assert stored(server) == before


@pytest.mark.quick_cases(1)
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


async def test_outage_in_the_middle_of_a_field_takeover_logs_a_warning(server, caplog):
    """When `Context.apply` takes over another field manager's fields and the API server then goes down, the call should
    fail and warn that the takeover was not rolled back. A later apply could delete those fields.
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
    """When the optional argument `take_fields_of` is None, `Context.apply` should send one ordinary server-side apply
    and no other request.
    """
    async with stepping(server) as step:
        assert (
            await step.sends(lambda context: context.apply(CONFIG_MAPS, config_map(), take_fields_of=None)) == "apply!"
        )


async def test_failed_rollback_of_managed_fields_does_not_hide_the_apply_error(server):
    """When `Context.apply` edits an object's managedFields and the apply request itself then gets a 500, the caller
    should see that 500, even if the edit cannot be rolled back because the object was deleted.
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
