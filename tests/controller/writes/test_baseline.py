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
from tests.controller.writes.test_instances import WEB, create, with_containers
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
async def test_generated_reconciles_keep_the_other_clients_edits(server, library, seed):
    """When randomly generated reconciles write model instances while another client edits the object and the cache
    lags, each field should keep the value from whoever changed it last.
    """
    flowing = holding_events(server)
    flowing.set()
    async with server.api_client() as api:
        edits = ConcurrentEdits(api, WEBSITES, "shop", library, seed, flowing)
        await edits.play(30)
    assert edits.successes


# ---------------------------------------------------------------------- preconditions


@pytest.mark.parametrize("first", ["patch_status", "patch"])
async def test_exact_conflicts_after_an_own_write(server, first):
    """When a user appends to a list during a reconcile, `patch(exact=True)` (optimistic concurrency) should fail with
    409, even if an earlier write of that reconcile has returned a resourceVersion that includes the user's edit.
    """

    async def act(site, context):
        with server.drop_events():
            edit(server, spec={"ports": [1, 2]})
            await (context.patch({"spec": {"size": 2}}) if first == "patch" else context.patch_status({"size": 2}))
            with pytest.raises(ApiError, match="409"):
                await context.patch({"spec": {"ports": [*site.spec.ports, 3]}}, exact=True)

    assert (await reconciled(server, Site, INITIAL, act))["spec"]["ports"] == [1, 2]


async def test_exact_tolerates_a_stamp_on_an_own_write(server):
    """When the response to a reconcile's patch has an extra annotation, as a mutating webhook would add, a later
    `patch(exact=True)` (optimistic concurrency) in that reconcile should still succeed.
    """

    async def act(_, context):
        before_writes(server, lambda: touch(server, WEBSITES, "a"))
        await context.patch({"spec": {"size": 2}})
        await context.patch({"spec": {"size": 3}}, exact=True)

    assert (await reconciled(server, Site, INITIAL, act))["spec"]["size"] == 3


async def test_whole_instance_is_accepted_after_own_status_writes(server):
    """When a reconcile patches the status and then passes its whole model instance to `Context.patch`, the patch should
    succeed, although the status write has outdated the instance's resourceVersion.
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
async def test_whole_instance_conflicts_after_a_change_to_the_spec(server, writer):
    """When the reconcile or another client has changed the spec since a model instance was read, passing that whole
    instance to `Context.patch` should fail with 409.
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
async def test_each_get_has_its_own_baseline(server, cached, which):
    """When `Context.get` reads a Deployment twice and another client changes `spec.size` after each read, a patch with
    either edited instance should write only the edited field, and keep the latest size.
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


async def test_status_of_an_unwatched_object_keeps_new_conditions(server):
    """When a reconcile reads an uncached object with `Context.get` and writes back an edited status instance, a
    condition that another client added in between should be kept.
    """
    create_deployment(server)
    edit(server, "d", DEPLOYMENTS, status=INITIAL)

    async def act(_, context):
        status = (await context.get(DEPLOYMENTS, "d", model=Site)).status
        edit(server, "d", DEPLOYMENTS, status={"conditions": [{"type": "Other"}]})
        await context.patch_object(DEPLOYMENTS, "d", {"status": evolve(status, size=2)}, subresource="status")

    await run(server, Site, act)
    assert server.objects(DEPLOYMENTS)[0]["status"] == INITIAL | {"size": 2, "conditions": [{"type": "Other"}]}


async def test_status_instance_needs_no_permission_to_list(server):
    """When RBAC forbids listing Deployments in a namespace, a reconcile should still be able to read one there with
    `Context.get(model=...)` and write back its edited status.
    """
    create_deployment(server)
    edit(server, "d", DEPLOYMENTS, status=INITIAL)
    server.forbid(DEPLOYMENTS, "list", namespace="shop")

    async def act(_, context):
        status = (await context.get(DEPLOYMENTS, "d", model=Site)).status
        await context.patch_object(DEPLOYMENTS, "d", {"status": evolve(status, size=2)}, subresource="status")

    await once(server, act, lambda manager, _: manager.factory.informer(DEPLOYMENTS, namespace="ops"))
    assert server.objects(DEPLOYMENTS)[0]["status"] == INITIAL | {"size": 2}


async def test_status_write_in_flight_can_be_set_back(server):
    """When a reconcile writes back the status that it originally read while its own patch of `status.size` is still in
    flight, the size should be restored, and another client's change to a different field should be kept.
    """

    async def act(site, context):
        edit(server, status={"weight": 2})
        await asyncio.gather(context.patch_status({"size": 2}, READY), context.patch_status(site.status))

    status = (await reconciled(server, Site, INITIAL, act, INITIAL))["status"]
    assert (status["size"], status["weight"], len(status["conditions"])) == (1, 2, 1)


async def test_scale_can_be_set_back(server):
    """When a reconcile reads a typed Deployment with three replicas, scales it to zero through /scale, and then patches
    it with the spec that it read, the Deployment should have three replicas again.
    """
    create_deployment(server, replicas=3)
    model = make("attrs", spec=(make("attrs", replicas=(int, REQUIRED)), REQUIRED))

    async def act(_, context):
        deployment = await context.get(DEPLOYMENTS, "d", model=model)
        await context.patch_object(DEPLOYMENTS, "d", {"spec": {"replicas": 0}}, subresource="scale")
        await context.patch_object(DEPLOYMENTS, "d", {"spec": deployment.spec})

    await once(server, act)
    assert server.objects(DEPLOYMENTS)[0]["spec"] == {"replicas": 3}


async def test_skipped_write_can_be_set_back(server):
    """When a patch to `size: 2` is skipped because another client already set that value, writing back the spec that
    the reconcile originally read should still restore the old size, and keep that client's other edit.
    """

    async def act(site, context):
        edit(server, spec={"size": 2, "weight": 2})
        await asyncio.sleep(1)
        await context.patch({"spec": {"size": 2}})
        await context.patch({"spec": site.spec})

    assert (await reconciled(server, Site, INITIAL, act))["spec"] == INITIAL | {"weight": 2}
    assert [json.loads(one.body)["spec"]["size"] for one in server.requests if one.verb == "patch"] == [INITIAL["size"]]


async def test_only_fields_removed_by_an_own_apply_are_set_back(server):
    """When the reconcile's apply removes one spec field and another client removes a second, a patch with the spec
    instance that was read earlier should restore only the first field.
    """

    async def act(_, context):
        await context.apply(WEBSITES, {"metadata": {"name": "a"}, "spec": {"limit": 5}})
        site = await context.get(WEBSITES, "a", model=Site)
        with server.drop_events():
            edit(server, spec={"ports": None})
            await context.apply(WEBSITES, {"metadata": {"name": "a"}, "spec": {"size": 1}})
            await context.patch({"spec": site.spec})

    assert (await reconciled(server, Site, INITIAL, act))["spec"] == {"size": 1, "weight": 1, "limit": 5}


async def test_list_items_keep_the_latest_undeclared_fields(server):
    """When a write's response shows that another client changed a container's `args`, which the model does not declare,
    a later patch of that container's image should keep the new `args`.
    """

    async def act(site, context):
        edit(server, spec={"containers": [WEB | {"args": ["--new"]}]})
        await context.patch_status({}, READY)
        site.spec.containers[0].image = "web:2"
        await context.patch({"spec": site.spec})

    found = await reconciled(server, with_containers("attrs", name=(str, REQUIRED))[0], {"containers": [WEB]}, act)
    assert found["spec"]["containers"] == [WEB | {"image": "web:2", "args": ["--new"]}]


@pytest.mark.parametrize("replace", [True, False])
@pytest.mark.parametrize("stored", [None, {"phase": "New"}])
async def test_conditions_that_are_passed_on_are_kept(server, replace, stored):
    """When a reconcile sets the Ready condition and then writes an edited copy of the status that it read earlier,
    `patch_status` should keep Ready, even with `replace=True`.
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
    """When a patch with an edited model instance gets a 503, the retried reconcile should again send only the edited
    field, and none of the model's defaults.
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


async def test_only_the_fields_of_a_failed_write_are_set_back(server):
    """When a patch of `spec.size` gets a 503 and so may have been stored, writing back the spec that was originally
    read should restore the size, and keep another client's change to a different field.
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
async def test_items_keep_undeclared_fields_under_any_spelling(server, key):
    """When a dict patch has a list of model instances under the key that the stored object uses, such as `allowedCIDRs`
    or `allowed_cidrs`, the items should keep the stored fields that their class does not declare.
    """
    spec = make("attrs", allowed_cidrs=(list[make("attrs", name=(str, ""), image=(str, ""))], REQUIRED))

    async def act(site, context):
        site.spec.allowed_cidrs[0].image = "web:2"
        await context.patch({"spec": {key: site.spec.allowed_cidrs}})

    found = await reconciled(server, make("attrs", spec=(spec, REQUIRED)), {key: [WEB]}, act)
    assert found["spec"] == {key: [WEB | {"image": "web:2"}]}


async def test_instance_is_compared_through_its_own_model(server):
    """When the informer's model class has only metadata and `Context.get` reads a Deployment with a class that also has
    containers, patching a container's image should keep the container fields that neither class declares.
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
async def test_result_of_decode_is_not_the_whole_object(server, name, change):
    """When an informer's `decode` function strips the status from cached objects, setting a condition or removing a
    status field should take one write, and keep the rest of the stored status.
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


async def test_get_or_create_does_not_return_a_result_of_decode(server):
    """When an informer's `decode` function strips a ConfigMap's data from the cache, `get_or_create` should still
    return the ConfigMap with its data, write nothing, and need only the informer's RBAC permissions.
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
async def test_exact_accepts_a_field_that_the_cache_omits(server, options):
    """When the cache omits the spec and no other client writes, `patch(exact=True)` of the spec should succeed after
    the reconcile's own status write.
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
    """When a JSON Patch replaces a map with what `decode` has left of it, it should remove the other keys."""
    create(server, {})
    server.create(CONFIG_MAPS, config_map(namespace="shop"))

    def without_data(obj: KubeObject) -> KubeObject:
        return KubeObject.parse(json.dumps(obj.to_dict() | {"data": {}}).encode())

    async def act(_, context):
        await asyncio.sleep(1)
        await context.json_patch(CONFIG_MAPS, "c", [{"op": "replace", "path": "/data", "value": {}}])

    await once(server, act, lambda manager, _: manager.factory.informer(CONFIG_MAPS, decode=without_data))
    assert not server.objects(CONFIG_MAPS)[0].get("data")


async def test_cancelled_spec_patch_can_be_set_back(server):
    """When the caller stops waiting for a patch and then patches the spec that it read, it should undo that patch."""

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


async def test_gathered_spec_patches_keep_both_changes(server):
    """When concurrent patches change different fields in copies of one spec, neither should undo the other."""

    async def act(site, context):
        copies = [evolve(site.spec, size=2), evolve(site.spec, weight=2), site.spec]
        await asyncio.gather(*(context.patch({"spec": spec}) for spec in copies))

    assert (await reconciled(server, Site, INITIAL, act))["spec"] == INITIAL | {"size": 2, "weight": 2}
