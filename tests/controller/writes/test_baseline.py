"""An instance is compared with the state that the caller read, so a write does not undo another client's change."""

import asyncio
import json
import os
from typing import Any

import pytest
from attrs import evolve

from informer import ApiError, KubeObject
from informer.controller import Condition
from informer.testing import faults, match
from tests.controller.managing import managing
from tests.controller.operating import CONFIG_MAPS, WEBSITES, config_map, once, website, writes
from tests.controller.writes.concurrent_edits import INITIAL, ConcurrentEdits, site_model
from tests.controller.writes.stepping import before_writes, is_write, touch
from tests.controller.writes.stored_instances import WEB, create
from tests.controller.writes.test_no_write_is_lost import DEPLOYMENTS, holding_events
from tests.crds import GADGETS
from tests.models.reading import REQUIRED, each_library, make
from tests.models.writing import reconciled, reconciled_status, run

Site = site_model("attrs")
READY = Condition("Ready", True, "Published")
UNAVAILABLE = faults.status_answer(503, "ServiceUnavailable", "try again")


def edit(server, name: str = "a", resource=WEBSITES, **patch: Any) -> None:
    server.patch(resource, name, patch, namespace="shop")


def create_deployment(server, **spec: Any) -> None:
    server.add_resource(DEPLOYMENTS)
    server.create(DEPLOYMENTS, {"metadata": {"name": "d", "namespace": "shop"}, "spec": spec})
    create(server, INITIAL)


def create_gadget(server) -> None:
    server.add_resource(GADGETS)
    server.create(GADGETS, {"metadata": {"name": "d", "namespace": "shop"}, "spec": {}, "status": INITIAL})
    create(server, INITIAL)


@pytest.mark.quick_cases(1)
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


# ---------------------------------------------------------------------- which state was read


@pytest.mark.parametrize("cached", [True, False])
async def test_status_from_a_stale_read_writes_only_the_edited_field(server, cached):
    """When one field of a stale, typed status is changed and the whole status is sent, only that field should change."""
    create_gadget(server)

    async def act(_, context):
        status = (await context.get(GADGETS, "d", model=Site)).status
        edit(server, "d", GADGETS, status={"size": 10})
        await asyncio.sleep(1)
        for status.weight in (2, 3):
            await context.patch_object(GADGETS, "d", {"status": status}, subresource="status")

    await run(server, Site, act, {GADGETS: Site} if cached else None)
    assert server.objects(GADGETS)[0]["status"] == INITIAL | {"size": 10, "weight": 3}


async def test_status_patch_of_an_uncached_object_keeps_a_new_condition(server):
    """When a reconcile reads an uncached Gadget into an attrs class and sends an edited copy of its status as a
    patch, a condition that another client added in between should be kept.
    """
    create_gadget(server)

    async def act(_, context):
        status = (await context.get(GADGETS, "d", model=Site)).status
        edit(server, "d", GADGETS, status={"conditions": [{"type": "Other"}]})
        await context.patch_object(GADGETS, "d", {"status": evolve(status, size=2)}, subresource="status")

    await run(server, Site, act)
    assert server.objects(GADGETS)[0]["status"] == INITIAL | {"size": 2, "conditions": [{"type": "Other"}]}


async def test_reading_and_patching_a_typed_status_needs_no_list_permission(server):
    """When a reconcile gets a Gadget in an unwatched namespace and patches its status with a typed object, neither
    call should depend on listing Gadgets there, because RBAC may not allow that.
    """
    create_gadget(server)
    server.forbid(GADGETS, "list", namespace="shop")

    async def act(_, context):
        status = (await context.get(GADGETS, "d", model=Site)).status
        await context.patch_object(GADGETS, "d", {"status": evolve(status, size=2)}, subresource="status")

    await once(server, act, lambda manager, _: manager.factory.informer(GADGETS, namespace="ops"))
    assert server.objects(GADGETS)[0]["status"] == INITIAL | {"size": 2}


async def test_writing_the_original_status_undoes_a_patch_still_in_flight(server):
    """When a reconcile patches `status.size` and, without waiting for the response, writes back the status that it
    originally read, the original size should be restored. Another client's change to a different field should be kept.
    """

    async def act(site, context):
        edit(server, status={"weight": 2})
        await asyncio.gather(context.patch_status({"size": 2}, READY), context.patch_status(site.status))

    status = (await reconciled(server, Site, INITIAL, act, INITIAL))["status"]
    assert (status["size"], status["weight"], len(status["conditions"])) == (1, 2, 1)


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


async def test_writing_the_original_status_undoes_only_the_fields_of_a_failed_patch(server):
    """When a reconcile's patch takes effect despite a 503, patching again with the original status should undo that
    change and keep other clients' changes.
    """

    async def act(site, context):
        server.faults.add(match("patch"), UNAVAILABLE)
        with pytest.raises(ApiError, match="503"):
            await context.patch_status(evolve(site.status, size=2))
        edit(server, status={"size": 2, "weight": 2})
        await context.patch_status(site.status)

    assert (await reconciled_status(server, Site, INITIAL, act))["status"] == INITIAL | {"weight": 2}


# ---------------------------------------------------------------------- which model has read it


@pytest.mark.parametrize("key", ["allowedCidrs", "allowedCIDRs", "allowed_cidrs", "allowed-cidrs"])
async def test_list_items_keep_undeclared_fields_however_the_list_key_is_spelled(server, key):
    """When a list is patched with attrs objects, its items should keep the fields that the attrs class lacks, whether
    the list is named `allowedCIDRs`, `allowed_cidrs` or a similar variant.
    """
    status = make("attrs", allowed_cidrs=(list[make("attrs", name=(str, ""), image=(str, ""))], REQUIRED))

    async def act(site, context):
        site.status.allowed_cidrs[0].image = "web:2"
        await context.patch_status({key: site.status.allowed_cidrs})

    found = await reconciled_status(server, make("attrs", status=(status, REQUIRED)), {key: [WEB]}, act)
    assert found["status"] == {key: [WEB | {"image": "web:2"}]}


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
