"""Creating objects, conditions on other objects, defaulted fields and untracked objects, on a real API server."""

import asyncio
from contextlib import suppress
from functools import partial

import pytest
from kubernetes_asyncio.client import ApiException
from prometheus_client import CollectorRegistry

from informer import ApiError, InformerOptions
from informer.controller import Condition, Manager
from informer.controller._writes.record.pool import MIN_LIFETIME_SECONDS
from informer.controller._writes.send.writer import Writer
from informer.resources import CONFIG_MAPS, DEPLOYMENTS, PODS, SERVICE_ACCOUNTS, STATEFUL_SETS
from tests.controller.operating import owners
from tests.docs.pages import program
from tests.real.clusters import Cluster, wait_until
from tests.real.shop import container, deployment, shop
from tests.real.writing import OWNERS, Place, during_a_run

pytestmark = [pytest.mark.real, pytest.mark.one_client]


@pytest.fixture
async def place(core: Cluster) -> Place:
    made = Place(core, await core.namespace())
    await made.create(OWNERS, "a", spec={})
    return made


async def test_documented_operator_keeps_the_desired_number_of_pods(core: Cluster, place: Place):
    """When the operator in docs/writes.md runs, it should keep as many pods as a custom resource's `spec.workers`
    asks for, each owned by that resource.
    """
    names = program("writes", "add_worker_controller")
    widgets = names["WEBSITES"] = await core.widgets()
    await place.until(SERVICE_ACCOUNTS, lambda found: "default" in found)
    await place.create(widgets, "w", spec={"workers": 3})

    def live(found):
        return [pod for pod in found.values() if not pod["metadata"].get("deletionTimestamp")]

    options = InformerOptions(registry=CollectorRegistry())
    quiet = {"leader_election": False, "port": None, "handle_signals": False, "on_fatal": print}
    manager = Manager("workers", api=core.client, options=options, **quiet)
    await manager.start()
    try:
        names["add_worker_controller"](manager)
        await place.until(PODS, lambda found: len(found) >= 3)
        first = await place.objects(PODS)
        assert [(name[:9], owners(pod)) for name, pod in first.items()] == [("w-worker-", ["w"])] * 3
        await place.delete(PODS, min(first))
        await place.until(PODS, lambda found: len(live(found)) == 3 and found.keys() - first.keys())
        await place.patch(widgets, "w", {"spec": {"workers": 1}})
        await place.until(PODS, lambda found: len(live(found)) == 1)
    finally:
        await manager.stop()


async def test_retry_after_a_lost_response_creates_no_duplicate(core: Cluster, place: Place, monkeypatch):
    """When a reconciler creates an object with `generateName` and the response is lost, calling `context.create` again
    should return the object that was already stored instead of creating a duplicate.
    """
    body, send = {"metadata": {"generateName": "c-"}, "data": {"a": "b"}}, Writer.send

    async def lose_response(*args):
        await send(*args)
        raise ApiError("the connection was reset")

    async with during_a_run(core.client, OWNERS, place.name) as (context, _):
        with monkeypatch.context() as patched:
            patched.setattr(Writer, "send", lose_response)
            with pytest.raises(ApiError, match="reset"):
                await context.create(CONFIG_MAPS, body, owned=False)
        made = await context.create(CONFIG_MAPS, body, owned=False)
        assert [name for name in await place.objects(CONFIG_MAPS) if name.startswith("c-")] == [made.name]
        labelled = {"metadata": {"name": made.name, "labels": {"a": "b"}}}
        assert (await context.apply(CONFIG_MAPS, labelled, owned=False, adopt=False))["data"] == {"a": "b"}
        with pytest.raises(ApiError, match="409 AlreadyExists"):
            await context.create(CONFIG_MAPS, {"metadata": {"name": made.name}})


async def test_conditions_of_an_uncached_object_are_merged_by_type(core: Cluster, place: Place):
    """When `context.patch_object` sets the status conditions Ready and then Scaled on an object that no informer
    caches, the object should end up with both conditions, and the generation that the reconcile has read.
    """
    widgets = await core.widgets()
    await place.create(widgets, "w", spec={})
    async with during_a_run(core.client, OWNERS, place.name) as (context, _):
        await context.get(widgets, "w")
        for name in ("Ready", "Scaled"):
            result = await context.patch_object(widgets, "w", {}, Condition(name, True, "Fine"), subresource="status")
    found = [(one["type"], one["observedGeneration"]) for one in result["status"]["conditions"]]
    assert found == [("Ready", 1), ("Scaled", 1)]


async def test_switch_to_recreate_suggests_a_working_patch(core: Cluster, place: Place):
    """When `context.apply` switches a Deployment's strategy to Recreate and gets a 422, the error should suggest a
    patch that removes `rollingUpdate`. After that patch, the apply should succeed.
    """
    body = deployment(shop(replicas=0))
    recreating = body | {"spec": body["spec"] | {"strategy": {"type": "Recreate"}}}
    async with during_a_run(core.client, OWNERS, place.name) as (context, _):
        await context.apply(DEPLOYMENTS, body)
        with pytest.raises(ApiError, match=r'422.*patch_object\(\) with .*"type": …, "rollingUpdate": None'):
            await context.apply(DEPLOYMENTS, recreating)
        cure = {"spec": {"strategy": {"type": "Recreate", "rollingUpdate": None}}}
        await context.patch_object(DEPLOYMENTS, "shop", cure)
        assert (await context.apply(DEPLOYMENTS, recreating))["spec"]["strategy"] == {"type": "Recreate"}


async def test_apply_error_suggests_a_fix_for_an_object_without_managed_fields(core: Cluster, place: Place):
    """When the API server rejects `context.apply` because an old field is left over in a Deployment without
    managedFields, the error should suggest an extra argument. Retrying with that argument should succeed.
    """
    body = deployment(shop(replicas=0))
    await place.create(DEPLOYMENTS, "shop", spec=body["spec"])
    untracked = await place.patch(DEPLOYMENTS, "shop", {"metadata": {"managedFields": [{}]}})
    assert "managedFields" not in untracked["metadata"]
    env = container(body)["env"] = [{"name": "DEBUG", "valueFrom": {"secretKeyRef": {"name": "s", "key": "k"}}}]
    async with during_a_run(core.client, OWNERS, place.name) as (context, _):
        with pytest.raises(ApiError, match=r"422.*take_fields_of=\['before-first-apply'\]"):
            await context.apply(DEPLOYMENTS, body, adopt=True)
        result = await context.apply(DEPLOYMENTS, body, adopt=True, take_fields_of=["before-first-apply"])
    assert container(result)["env"] == env


async def test_replacing_pods_repeatedly_does_not_warn_of_competing_controllers(core: Cluster, place: Place, caplog):
    """When pods keep failing or being deleted, the operator in docs/writes.md should replace them. It should not
    log the "keeps repeating" warning, which is meant for two controllers that undo each other's writes.
    """
    names = program("writes", "add_worker_controller")
    widgets = names["WEBSITES"] = await core.widgets()
    await place.until(SERVICE_ACCOUNTS, lambda found: "default" in found)
    await place.create(widgets, "w", spec={"workers": 6})

    def live(found):
        return sorted(name for name, pod in found.items() if not pod["metadata"].get("deletionTimestamp"))

    async def fail_until_replaced(victims):
        with suppress(ApiException):  # repeated, because a slow kubelet may still report the pod as running
            failed = {"status": {"phase": "Failed"}}
            await core.patch(PODS, victims[0], failed, namespace=place.name, subresource="status")
        return len({*live(await place.objects(PODS))} - {*victims}) == 6

    options = InformerOptions(registry=CollectorRegistry())
    quiet = {"leader_election": False, "port": None, "handle_signals": False, "on_fatal": print}
    manager = Manager("workers", api=core.client, options=options, **quiet)
    await manager.start()
    try:
        names["add_worker_controller"](manager)
        await place.until(PODS, lambda found: len(live(found)) == 6)
        for _ in range(7):
            await asyncio.sleep(MIN_LIFETIME_SECONDS + 1)
            victims = live(await place.objects(PODS))[:3]
            await asyncio.gather(*(place.delete(PODS, name) for name in victims[1:]))
            await wait_until(partial(fail_until_replaced, victims))
    finally:
        await manager.stop()
    assert "keeps repeating" not in caplog.text


async def test_name_collision_is_retried_only_for_a_generated_name(core: Cluster, place: Place, monkeypatch):
    """When `context.create` gets 409 AlreadyExists, it should raise if the caller set `metadata.name`, and retry with a
    new name if the caller set only `generateName`.
    """
    await place.create(CONFIG_MAPS, "c-taken")
    drawn = iter(["c-taken", "c-taken", "c-fresh"])
    monkeypatch.setattr("informer.controller._writes.verbs.create._generate_name", lambda _: next(drawn))
    async with during_a_run(core.client, OWNERS, place.name) as (context, _):
        with pytest.raises(ApiError, match="409 AlreadyExists") as caught:
            await context.create(CONFIG_MAPS, {"metadata": {"name": "c-taken", "generateName": "c-"}})
        assert caught.value.retry_after == 1
        assert (await context.create(CONFIG_MAPS, {"metadata": {"generateName": "c-"}})).name == "c-fresh"


async def test_switch_to_on_delete_suggests_a_working_patch(core: Cluster, place: Place):
    """When `context.apply` switches a StatefulSet to OnDelete and gets a 422, the error should suggest a patch that
    removes the defaulted `rollingUpdate`. A 422 about another defaulted field should suggest no patch.
    """
    spec = deployment(shop(replicas=0))["spec"]
    spec = {name: spec[name] for name in ("replicas", "selector", "template")}

    def body(**more):
        return {"metadata": {"name": "db"}, "spec": spec | more}

    on_delete = body(serviceName="db", updateStrategy={"type": "OnDelete"})
    async with during_a_run(core.client, OWNERS, place.name) as (context, _):
        await context.apply(STATEFUL_SETS, body(serviceName="db"))
        with pytest.raises(ApiError, match=r'422.*patch_object\(\) with .*"type": …, "rollingUpdate": None'):
            await context.apply(STATEFUL_SETS, on_delete)
        cure = {"spec": {"updateStrategy": {"type": "OnDelete", "rollingUpdate": None}}}
        await context.patch_object(STATEFUL_SETS, "db", cure)
        assert (await context.apply(STATEFUL_SETS, on_delete))["spec"]["updateStrategy"] == {"type": "OnDelete"}

        await context.apply(DEPLOYMENTS, body())
        with pytest.raises(ApiError, match="422.*progressDeadlineSeconds") as caught:
            await context.apply(DEPLOYMENTS, body(minReadySeconds=700))
        assert "patch_object" not in str(caught.value)
