"""An instance is compared with the state that the caller read, so a write does not undo another client's change."""

from __future__ import annotations

import asyncio
import json
import os
from typing import Any

import pytest
from attrs import evolve

from informer import ApiError, KubeObject, Metadata
from informer.controller import Condition
from informer.testing import faults, match
from tests.controller.managing import managing
from tests.controller.operating import CONFIG_MAPS, WEBSITES, config_map, once, website, writes
from tests.controller.writes.concurrent_edits import INITIAL, ConcurrentEdits, site_model
from tests.controller.writes.stepping import before_writes, is_write, touch
from tests.controller.writes.test_instances import WEB, create
from tests.controller.writes.test_no_write_is_lost import DEPLOYMENTS, holding_events
from tests.models.reading import REQUIRED, each_library, make
from tests.models.writing import reconciled, run

Site = site_model("attrs")
READY = Condition("Ready", True, "Published")
UNAVAILABLE = faults.status_answer(503, "ServiceUnavailable", "try again")


def edit(server, name: str = "a", resource=WEBSITES, **patch: Any) -> None:
    server.patch(resource, name, patch, namespace="shop")


def create_deployment(server, **spec: Any) -> None:
    server.add_resource(DEPLOYMENTS)
    server.create(DEPLOYMENTS, {"metadata": {"name": "d", "namespace": "shop"}, "spec": spec})
    create(server, INITIAL)


@each_library
@pytest.mark.parametrize("seed", range(int(os.environ.get("INFORMER_FAULT_EXAMPLES", "6"))))
async def test_random_concurrent_edits_are_not_lost(server, library, seed):
    """When a controller and another client make random edits to the same object while the controller's cache lags, each
    field should keep the value from whoever changed it last.
    """
    flowing = holding_events(server)
    flowing.set()
    async with server.api_client() as api:
        edits = ConcurrentEdits(api, WEBSITES, "shop", library, seed, flowing)
        await edits.play(30)
    assert edits.successes


# ---------------------------------------------------------------------- preconditions


@pytest.mark.parametrize("first", ["patch_status", "patch"])
async def test_earlier_write_does_not_hide_a_user_edit_from_optimistic_concurrency(server, first):
    """When a user edits an object during its reconcile, `Context.patch` with optimistic concurrency (`exact=True`)
    should raise 409. This holds even if another write in that reconcile has since returned the latest resourceVersion.
    """

    async def act(site, context):
        with server.drop_events():
            edit(server, spec={"ports": [1, 2]})
            await (context.patch({"spec": {"size": 2}}) if first == "patch" else context.patch_status({"size": 2}))
            with pytest.raises(ApiError, match="409"):
                await context.patch({"spec": {"ports": [*site.spec.ports, 3]}}, exact=True)

    assert (await reconciled(server, Site, INITIAL, act))["spec"]["ports"] == [1, 2]


async def test_webhook_annotation_causes_no_optimistic_concurrency_conflict(server):
    """When a reconcile sends two patches and a simulated mutating webhook adds an annotation to the first, the second
    should succeed without a conflict, even though it uses optimistic concurrency.
    """

    async def act(_, context):
        before_writes(server, lambda: touch(server, WEBSITES, "a"))
        await context.patch({"spec": {"size": 2}})
        await context.patch({"spec": {"size": 3}}, exact=True)

    assert (await reconciled(server, Site, INITIAL, act))["spec"]["size"] == 3


async def test_own_status_write_does_not_make_a_later_patch_conflict(server):
    """When a reconcile writes the status and then passes the typed object that it originally received to
    `Context.patch`, the patch should succeed, although that object's resourceVersion is now out of date.
    """

    async def act(site, context):
        await context.patch_status({"size": 1})
        await context.patch_status({}, READY)
        await context.patch(site)
        assert len(writes(server)) == 2
        site.spec.size = 2
        await context.patch(site)

    assert (await reconciled(server, Site, INITIAL, act))["spec"] == INITIAL | {"size": 2}


@pytest.mark.parametrize("writer", ["another client", "the reconcile"])
async def test_patching_with_a_whole_stale_object_fails_with_a_conflict(server, writer):
    """When a reconcile passes its entire typed object to `Context.patch`, but the spec on the server has changed since
    that object was read, the patch should fail with 409 Conflict.
    """

    async def act(site, context):
        if writer == "another client":
            edit(server, spec={"size": 2})
        else:
            await context.patch({"spec": {"size": 2}})
        await context.patch_status({}, READY)
        with pytest.raises(ApiError, match="409"):
            await context.patch(site)

    assert (await reconciled(server, Site, INITIAL, act))["spec"]["size"] == 2


# ---------------------------------------------------------------------- which state was read


@pytest.mark.parametrize("cached", [True, False])
@pytest.mark.parametrize("which", [0, 1])
async def test_patch_from_either_of_two_stale_reads_writes_only_the_edited_field(server, cached, which):
    """When a reconcile edits one field of a stale, typed Deployment and sends the whole spec as a patch, only that
    field should change. This holds for either copy if the Deployment was read twice.
    """
    create_deployment(server, size=3)

    async def act(_, context):
        reads = []
        for size in (5, 10):
            reads.append(await context.get(DEPLOYMENTS, "d", model=Site))
            edit(server, "d", DEPLOYMENTS, spec={"size": size})
            await asyncio.sleep(1)
        for weight in (1, 2):
            reads[which].spec.weight = weight
            await context.patch_object(DEPLOYMENTS, "d", {"spec": reads[which].spec})

    await run(server, Site, act, {DEPLOYMENTS: Site} if cached else None)
    assert server.objects(DEPLOYMENTS)[0]["spec"] == {"size": 10, "weight": 2}


async def test_status_patch_of_an_uncached_object_keeps_a_new_condition(server):
    """When a reconcile reads an uncached Deployment into an attrs class and sends an edited copy of its status as a
    patch, a condition that another client added in between should be kept.
    """
    create_deployment(server)
    edit(server, "d", DEPLOYMENTS, status=INITIAL)

    async def act(_, context):
        status = (await context.get(DEPLOYMENTS, "d", model=Site)).status
        edit(server, "d", DEPLOYMENTS, status={"conditions": [{"type": "Other"}]})
        await context.patch_object(DEPLOYMENTS, "d", {"status": evolve(status, size=2)}, subresource="status")

    await run(server, Site, act)
    assert server.objects(DEPLOYMENTS)[0]["status"] == INITIAL | {"size": 2, "conditions": [{"type": "Other"}]}


async def test_reading_and_patching_a_typed_status_needs_no_list_permission(server):
    """When a reconcile gets a Deployment in an unwatched namespace and patches its status with a typed object, neither
    call should depend on listing Deployments there, because RBAC may not allow that.
    """
    create_deployment(server)
    edit(server, "d", DEPLOYMENTS, status=INITIAL)
    server.forbid(DEPLOYMENTS, "list", namespace="shop")

    async def act(_, context):
        status = (await context.get(DEPLOYMENTS, "d", model=Site)).status
        await context.patch_object(DEPLOYMENTS, "d", {"status": evolve(status, size=2)}, subresource="status")

    await once(server, act, lambda manager, _: manager.factory.informer(DEPLOYMENTS, namespace="ops"))
    assert server.objects(DEPLOYMENTS)[0]["status"] == INITIAL | {"size": 2}


async def test_writing_the_original_status_undoes_a_patch_still_in_flight(server):
    """When a reconcile patches `status.size` and, without waiting for the response, writes back the status that it
    originally read, the original size should be restored. Another client's change to a different field should be kept.
    """

    async def act(site, context):
        edit(server, status={"weight": 2})
        await asyncio.gather(context.patch_status({"size": 2}, READY), context.patch_status(site.status))

    status = (await reconciled(server, Site, INITIAL, act, INITIAL))["status"]
    assert (status["size"], status["weight"], len(status["conditions"])) == (1, 2, 1)


async def test_writing_the_original_spec_undoes_a_scale_to_zero(server):
    """When a reconcile reads a Deployment and then scales it to zero through /scale, patching the Deployment with the
    spec read earlier should restore the original replica count.
    """
    create_deployment(server, replicas=3)
    model = make("attrs", spec=(make("attrs", replicas=(int, REQUIRED)), REQUIRED))

    async def act(_, context):
        deployment = await context.get(DEPLOYMENTS, "d", model=model)
        await context.patch_object(DEPLOYMENTS, "d", {"spec": {"replicas": 0}}, subresource="scale")
        await context.patch_object(DEPLOYMENTS, "d", {"spec": deployment.spec})

    await once(server, act)
    assert server.objects(DEPLOYMENTS)[0]["spec"] == {"replicas": 3}


async def test_original_spec_restores_a_field_that_two_clients_set_to_one_value(server):
    """When a reconcile sets `spec.size` to 2 and then patches with the original spec, the original size should be
    restored, even if another client had set the size to 2 first.
    """

    async def act(site, context):
        edit(server, spec={"size": 2, "weight": 2})
        await asyncio.sleep(1)
        await context.patch({"spec": {"size": 2}})
        await context.patch({"spec": site.spec})

    assert (await reconciled(server, Site, INITIAL, act))["spec"] == INITIAL | {"weight": 2}
    assert [json.loads(one.body)["spec"]["size"] for one in server.requests if one.verb == "patch"] == [INITIAL["size"]]


async def test_writing_an_earlier_spec_restores_only_fields_the_reconcile_removed(server):
    """When a reconcile patches with a spec that it read earlier, `Context.patch` should undo only the reconcile's own
    changes. A field that the reconcile removed should return, but not one that another client removed.
    """

    async def act(_, context):
        await context.apply(WEBSITES, {"metadata": {"name": "a"}, "spec": {"limit": 5}})
        site = await context.get(WEBSITES, "a", model=Site)
        with server.drop_events():
            edit(server, spec={"ports": None})
            await context.apply(WEBSITES, {"metadata": {"name": "a"}, "spec": {"size": 1}})
            await context.patch({"spec": site.spec})

    assert (await reconciled(server, Site, INITIAL, act))["spec"] == {"size": 1, "weight": 1, "limit": 5}


@pytest.mark.parametrize("replace", [True, False])
@pytest.mark.parametrize("stored", [None, {"phase": "New"}])
async def test_writing_an_earlier_status_keeps_a_condition_set_in_between(server, replace, stored):
    """When a reconcile sets the Ready condition and then updates the phase using a typed copy of the status from before
    that write, `Context.patch_status` should keep the Ready condition.
    """
    status = make("attrs", phase=(str, ""), conditions=(tuple[dict[str, Any], ...], ()))

    async def act(site, context):
        await context.patch_status({}, READY)
        await context.patch_status(evolve(site.status or status(), phase="Done"), replace=replace)

    found = (await reconciled(server, make("attrs", status=(status | None, None)), {}, act, stored))["status"]
    assert (found["phase"], [one["type"] for one in found["conditions"]]) == ("Done", ["Ready"])


# ---------------------------------------------------------------------- writes with an unknown outcome


@pytest.mark.parametrize("name", ["a", "b"])
async def test_retried_reconcile_sends_the_same_patch(server, name):
    """When a reconcile changes one field of a spec parsed into an attrs class and its patch gets a 503, the retried
    reconcile should again send only that field. None of the class's defaults should be sent.
    """
    create(server, {"size": 1})
    server.create(WEBSITES, website("b"))
    server.faults.add(match("patch"), UNAVAILABLE)

    async def reconcile(site, context):
        if site.metadata.name == "a":
            spec = (site if name == "a" else informer.lister.get("shop/b")).spec
            await context.patch_object(WEBSITES, name, {"spec": evolve(spec, size=2)})

    async with managing(server.api_client()) as manager:
        informer = manager.factory.informer(WEBSITES, model=Site)
        manager.controller(informer, reconcile)
        await asyncio.sleep(30)
    sent = [json.loads(one.body)["spec"] for one in server.requests if one.method == "PATCH"]
    assert sent == [{"size": 2}] * 2


async def test_writing_the_original_spec_undoes_only_the_fields_of_a_failed_patch(server):
    """When a reconcile's patch takes effect despite a 503, patching again with the original spec should undo that
    change and keep other clients' changes.
    """

    async def act(site, context):
        server.faults.add(match("patch"), UNAVAILABLE)
        with pytest.raises(ApiError, match="503"):
            await context.patch({"spec": evolve(site.spec, size=2)})
        edit(server, spec={"size": 2, "weight": 2})
        await context.patch({"spec": site.spec})

    assert (await reconciled(server, Site, INITIAL, act))["spec"] == INITIAL | {"weight": 2}


# ---------------------------------------------------------------------- which model has read it


@pytest.mark.parametrize("key", ["allowedCidrs", "allowedCIDRs", "allowed_cidrs", "allowed-cidrs"])
async def test_list_items_keep_undeclared_fields_however_the_list_key_is_spelled(server, key):
    """When a list is patched with attrs objects, its items should keep the fields that the attrs class lacks, whether
    the list is named `allowedCIDRs`, `allowed_cidrs` or a similar variant.
    """
    spec = make("attrs", allowed_cidrs=(list[make("attrs", name=(str, ""), image=(str, ""))], REQUIRED))

    async def act(site, context):
        site.spec.allowed_cidrs[0].image = "web:2"
        await context.patch({"spec": {key: site.spec.allowed_cidrs}})

    found = await reconciled(server, make("attrs", spec=(spec, REQUIRED)), {key: [WEB]}, act)
    assert found["spec"] == {key: [WEB | {"image": "web:2"}]}


async def test_patch_keeps_undeclared_fields_if_the_informer_uses_another_class(server):
    """When a reconcile patches a container's image using an attrs class that has no `args` field, the container should
    keep its args, even if the informer decodes only the Deployment's metadata.
    """
    create_deployment(server, containers=[WEB])
    spec = make("attrs", containers=(list[make("attrs", name=(str, ""), image=(str, ""))], REQUIRED))
    large = make("attrs", metadata=(Metadata, REQUIRED), spec=(spec, REQUIRED))

    async def act(_, context):
        deployment = await context.get(DEPLOYMENTS, "d", model=large)
        deployment.spec.containers[0].image = "web:2"
        await context.patch_object(DEPLOYMENTS, "d", deployment)

    await run(server, Site, act, {DEPLOYMENTS: make("attrs", metadata=(Metadata, REQUIRED))})
    assert server.objects(DEPLOYMENTS)[0]["spec"]["containers"] == [WEB | {"image": "web:2"}]


# ---------------------------------------------------------------------- results of `decode`


def only_metadata(obj: KubeObject) -> KubeObject:
    return KubeObject.parse(json.dumps({"metadata": obj["metadata"]}).encode())


@pytest.mark.parametrize("name", ["a", "b"])
@pytest.mark.parametrize("change", ["condition", "removal"])
async def test_status_patch_keeps_stored_fields_that_the_cache_strips(server, name, change):
    """When an informer strips the status from cached objects, and a reconcile sets a condition or removes a status
    field with `Context.patch_object`, the rest of the status on the server should be kept.
    """
    for one in "ab":
        server.create(WEBSITES, website(one))
    edit(server, name, status={"error": "old", "conditions": [{"type": "Other"}]})

    def without_status(obj: KubeObject) -> KubeObject:
        return KubeObject.parse(json.dumps(obj.to_dict() | {"status": {}}).encode())

    async def reconcile(obj, context):
        arguments = [{}, READY] if change == "condition" else [{"status": {"error": None}}]
        if obj.name == "a":
            await context.patch_object(WEBSITES, name, *arguments, subresource="status")

    async with managing(server.api_client()) as manager:
        manager.controller(manager.factory.informer(WEBSITES, decode=without_status), reconcile)
        await asyncio.sleep(5)
    status = server.get(WEBSITES, name, namespace="shop")["status"]
    expected = ("old", ["Other", "Ready"]) if change == "condition" else (None, ["Other"])
    assert (status.get("error"), [one["type"] for one in status["conditions"]]) == expected
    assert len(writes(server)) == 1


async def test_get_or_create_returns_data_that_the_cache_strips(server):
    """When an informer strips the data from cached ConfigMaps, `Context.get_or_create` should fetch an existing
    ConfigMap from the API server and return it with its data.
    """
    server.forbid(CONFIG_MAPS, "get", "patch")
    create(server, {})
    server.create(CONFIG_MAPS, config_map(namespace="shop"))

    async def act(_, context):
        await asyncio.sleep(1)
        return await context.get_or_create(CONFIG_MAPS, config_map())

    found = await once(server, act, lambda manager, _: manager.factory.informer(CONFIG_MAPS, decode=only_metadata))
    assert (found.get("data"), [*filter(is_write, server.requests)]) == ({"a": "b"}, [])


@pytest.mark.parametrize("options", [{"metadata_only": True}, {"decode": only_metadata}], ids=["metadata", "decode"])
async def test_spec_missing_from_the_cache_causes_no_false_conflict(server, options):
    """When a reconcile writes the status and then patches the spec with optimistic concurrency, the patch should
    succeed without a conflict, even if the controller caches only metadata.
    """
    create(server, {"size": 1})

    async def reconcile(_, context):
        await context.patch_status({"failures": context.failures})
        await context.patch({"spec": {"size": 2}}, exact=True)

    async with managing(server.api_client()) as manager:
        manager.controller(manager.factory.informer(WEBSITES, **options), reconcile)
        await asyncio.sleep(5)
    assert server.objects(WEBSITES)[0]["spec"] == {"size": 2}


async def test_json_patch_replaces_a_map_that_decode_has_emptied(server):
    """When an informer's `decode` function empties a ConfigMap's `data` in the cache only, a JSON Patch that sets
    `data` to `{}` should still be sent and clear the data on the server.
    """
    create(server, {})
    server.create(CONFIG_MAPS, config_map(namespace="shop"))

    def without_data(obj: KubeObject) -> KubeObject:
        return KubeObject.parse(json.dumps(obj.to_dict() | {"data": {}}).encode())

    async def act(_, context):
        await asyncio.sleep(1)
        await context.json_patch(CONFIG_MAPS, "c", [{"op": "replace", "path": "/data", "value": {}}])

    await once(server, act, lambda manager, _: manager.factory.informer(CONFIG_MAPS, decode=without_data))
    assert not server.objects(CONFIG_MAPS)[0].get("data")


async def test_writing_the_original_spec_undoes_a_patch_that_timed_out(server):
    """When a patch times out on the client but takes effect on the server, a second patch with the original spec should
    restore the old value, instead of being skipped as a no-op.
    """

    async def act(site, context):
        edit(server, spec={"weight": 2})
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0):
                await context.patch({"spec": {"size": 2}})
        await context.patch({"spec": site.spec})

    assert (await reconciled(server, Site, INITIAL, act))["spec"] == INITIAL | {"weight": 2}
    assert [json.loads(one.body)["spec"]["size"] for one in server.requests if one.verb == "patch"] == [
        2,
        INITIAL["size"],
    ]


async def test_concurrent_spec_patches_keep_both_changes(server):
    """When concurrent `Context.patch` calls each pass the whole typed spec, one with a new `size` and another with a
    new `weight`, the object should end up with both changes.
    """

    async def act(site, context):
        copies = [evolve(site.spec, size=2), evolve(site.spec, weight=2), site.spec]
        await asyncio.gather(*(context.patch({"spec": spec}) for spec in copies))

    assert (await reconciled(server, Site, INITIAL, act))["spec"] == INITIAL | {"size": 2, "weight": 2}
