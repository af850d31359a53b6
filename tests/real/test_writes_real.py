"""An operator's writes among the real garbage collector, field management and admission."""

import asyncio
import logging
import re
from typing import Any

import pytest
import yaml

from eviction import Requeue
from informer import ApiError, Resource
from informer.controller import Condition
from informer.testing import FakeApiServer
from tests.controller.operating import CONFIG_MAPS, EVENTS, SECRETS, config_map, owners, reference
from tests.logs import Log
from tests.real.clusters import GIVE_UP_SECONDS, NAMESPACES, Cluster, may_read, wait_until
from tests.real.servers import own_server
from tests.real.writing import CLAIMS, HOLD, OWNERS, Place, during_a_run, operator

pytestmark = [pytest.mark.real, pytest.mark.one_client]

DEPLOYMENTS = Resource("apps", "v1", "deployments", kind="Deployment")


@pytest.fixture
async def place(core: Cluster) -> Place:
    made = Place(core, await core.namespace())
    await made.create(OWNERS, "a", spec={})
    return made


async def test_write_to_a_recreated_object_fails_even_if_it_is_not_cached(cluster: Cluster):
    """When an object is deleted and recreated between two writes of the same reconcile, the second write should fail
    with 409, even if no informer watches that object.
    """
    widgets, place = await cluster.widgets(), Place(cluster, await cluster.namespace())
    children = SECRETS if cluster.serves_core else await cluster.widgets()
    member = "data" if cluster.serves_core else "spec"
    await place.create(widgets, "a", spec={})
    theirs = await place.create(children, "theirs", **{member: {"password": "dXNlcg=="}})

    def body(name, **content):
        return {"metadata": {"name": name}, member: content}

    async with during_a_run(cluster.client, widgets, place.name) as (context, _):
        with pytest.raises(ValueError, match="has not made it"):
            await context.apply(children, body("theirs", password="b3Vycw=="), adopt=False)
        assert (await context.get_or_create(children, body("theirs")))[member] == theirs[member]
        assert await cluster.get(children, "theirs", namespace=place.name) == theirs

        assert len((await context.apply(children, body("theirs", more="YQ=="), shared=True))[member]) == 2
        assert (await context.apply(children, {"metadata": {"name": "theirs"}}, shared=True))[member] == theirs[member]
        assert owners(await context.apply(children, body("theirs", more="YQ=="), adopt=True)) == ["a"]

        await context.get_or_create(children, body("ours", password="b3Vycw=="))
        assert len((await context.apply(children, body("ours", more="YQ=="), adopt=False))[member]) == 2

        for resource, name in ((children, "ours"), (widgets, "a")):
            await place.delete(resource, name)
            await place.create(resource, name)
        for write in (
            lambda: context.apply(children, body("ours", more="Yg=="), owned=False),
            lambda: context.patch({"spec": {"size": 1}}),
            lambda: context.patch_status({"ready": True}),
        ):
            with pytest.raises(ApiError, match="409.*created again"):
                await write()
    assert (await place.objects(widgets))["a"].keys() == {"apiVersion", "kind", "metadata"}


async def test_apply_leaves_an_orphaned_pvc_without_an_owner(core: Cluster, place: Place):
    """When an object that owns a PVC is deleted with `--cascade=orphan` while it is being reconciled, applying the PVC
    again should fail instead of restoring the owner reference.
    """
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    async with during_a_run(core.client, OWNERS, place.name) as (context, _):
        await context.apply(CLAIMS, {"metadata": {"name": "data"}, "spec": spec})
        await place.collector_has_seen(CLAIMS, spec=spec)
        await core.kubectl("delete", "pdb", "a", "-n", place.name, "--cascade=orphan")
        with pytest.raises(ApiError, match="its owner PodDisruptionBudget a is gone"):
            await context.apply(CLAIMS, {"metadata": {"name": "data", "labels": {"a": "b"}}, "spec": spec})
    claim = (await place.objects(CLAIMS))["data"]
    assert not claim["metadata"].keys() & {"ownerReferences", "deletionTimestamp"}


async def test_owner_in_another_namespace_is_rejected(core: Cluster, place: Place):
    """When a reconcile writes an ownerReference to an object in another namespace, the write should raise ApiError. A
    reference to a cluster-scoped owner should be accepted.
    """
    far = await Place(core, await core.namespace()).create(SECRETS, "far")
    namespace = await core.get(NAMESPACES, place.name)
    async with during_a_run(core.client, OWNERS, place.name) as (context, _):
        await context.apply(CONFIG_MAPS, config_map(ownerReferences=[reference(namespace)]))
        with pytest.raises(ApiError, match="another namespace"):
            await context.apply(CONFIG_MAPS, config_map(ownerReferences=[reference(far)]))
        with pytest.raises(ApiError, match="another namespace"):
            await context.patch({"metadata": {"ownerReferences": [reference(far)]}})
    await place.collector_has_seen(CONFIG_MAPS)
    assert owners((await place.objects(CONFIG_MAPS))["c"]) == [place.name]


async def test_foreground_deletion_waits_for_dependents_and_the_finalizer(core: Cluster, place: Place):
    """When the reconciled object is deleted with foreground propagation, it should remain until its dependents are
    gone. A ConfigMap that the operator creates during finalization should not be garbage-collected before finalization
    ends.
    """
    jobs, done = set(), asyncio.Event()

    async def reconcile(_, context):
        await context.apply(CONFIG_MAPS, config_map(finalizers=HOLD), adopt=False)

    async def finalize(_, context):
        jobs.add((await context.apply(CONFIG_MAPS, config_map("job"), adopt=False)).uid)
        return None if done.is_set() else Requeue.after(0.1)

    async with operator(core.client, OWNERS, place.name, reconcile, CONFIG_MAPS) as (_, controller):
        controller.finalizer("kube-informer.test/job", finalize)
        await place.until(CONFIG_MAPS, lambda found: "c" in found)
        await place.collector_has_seen(CONFIG_MAPS)
        await place.delete(OWNERS, "a", "Foreground")
        await place.until(CONFIG_MAPS, lambda found: "job" in found and "deletionTimestamp" in found["c"]["metadata"])
        await place.collector_has_seen(CONFIG_MAPS)
        assert {(await place.objects(CONFIG_MAPS))["job"]["metadata"]["uid"]} == jobs
        done.set()
        await place.until(OWNERS, lambda found: found["a"]["metadata"]["finalizers"] == ["foregroundDeletion"])
        await place.patch(CONFIG_MAPS, "c", {"metadata": {"finalizers": None}})
        await place.until(OWNERS, lambda found: not found)
        await place.until(CONFIG_MAPS, lambda found: not found.keys() & {"c", "job"})


def deployment(image: str = "web:1") -> dict[str, Any]:
    container = {
        "name": "web",
        "image": image,
        "ports": [{"containerPort": 80}],
        "resources": {"limits": {"cpu": "1000m", "memory": "2048Mi"}},
    }
    template = {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [container]}}
    return {
        "metadata": {"name": "web"},
        "spec": {"replicas": 0, "strategy": {}, "selector": {"matchLabels": {"app": "web"}}, "template": template},
    }


async def test_repeated_apply_is_skipped_until_an_applied_field_changes(core: Cluster, place: Place):
    """When `context.apply` is called again with the same manifest, it should skip the write unless someone has changed
    a field that the manifest sets.
    """
    secret = {"metadata": {"name": "web"}, "stringData": {"a": "b"}}
    cases = [
        (
            DEPLOYMENTS,
            deployment(),
            {"spec": {"strategy": {"rollingUpdate": {"maxSurge": 3}}}},
            {"spec": {"template": {"spec": {"containers": [{"name": "web", "image": "web:1"}]}}}},
        ),
        (SECRETS, secret, {"data": {"other": "eA=="}}, {"data": {"a": "eA=="}}),
    ]
    async with during_a_run(core.client, OWNERS, place.name, DEPLOYMENTS, SECRETS) as (context, manager):
        for resource, body, theirs, ours in cases:
            await context.apply(resource, body, adopt=False)
            await place.until(DEPLOYMENTS, lambda found: found["web"]["status"])
            for patch, expected in ((theirs, 0), (ours, 1)):
                version = (await place.patch(resource, "web", patch))["metadata"]["resourceVersion"]
                await manager.factory.informer(resource, namespace=place.name).wait_for_version(
                    version, timeout=GIVE_UP_SECONDS
                )
                before = len(context._reconcile.writes)
                await context.apply(resource, body, adopt=False)
                assert len(context._reconcile.writes) - before == expected


async def test_write_fight_warning_names_the_field_and_the_other_manager(core: Cluster, place: Place, caplog):
    """When an operator applies a Deployment and another client keeps overwriting the container image, the operator
    should log a warning that names the field and the other client's field manager. The warning should include a working
    diagnostic command.
    """

    async def reconcile(_, context):
        await context.apply(DEPLOYMENTS, deployment(), adopt=False)

    async def fight():
        await place.patch(DEPLOYMENTS, "web", deployment("web:2"))
        return bool(Log(caplog).at(logging.WARNING, "keeps repeating"))

    async with operator(core.client, OWNERS, place.name, reconcile, DEPLOYMENTS):
        await place.until(DEPLOYMENTS, bool)
        await wait_until(fight)
    (line,) = Log(caplog).at(logging.WARNING, "keeps repeating")
    assert re.search(r"'spec.template.spec.containers\[0].image' of .*/web is changed back by 'user'\.", line.message)
    assert "manager: shop" in await core.shell(line.message.partition("run: ")[2].replace(" --watch", ""))


async def test_server_warnings_are_logged_once_and_secrets_are_redacted(core: Cluster, place: Place, caplog):
    """When the API server responds to writes with warnings or errors, the library should pass them on without logging
    the same warning twice or exposing a Secret's data.
    """
    await place.create(SECRETS, "s", data={"a": "aHVudGVyMg=="})
    async with during_a_run(core.client, OWNERS, place.name) as (context, _):
        for _ in range(3):
            await context.patch_status({"externalId": "1"}, Condition("Ready", False, "Failed", "x" * 40000))
    assert len(Log(caplog).at(logging.WARNING, 'unknown field "status.externalId"')) == 1
    async with during_a_run(core.client, SECRETS, place.name) as (context, _):
        with pytest.raises(ApiError) as patched:
            await context.patch({"data": {"b": "!"}})
        with pytest.raises(ApiError) as applied:
            await context.apply(SECRETS, {"metadata": {"name": "pin"}, "data": {"pin": 192837465}})
    assert "aHVudGVyMg" not in str(patched.value)
    assert "192837465" not in str(applied.value)


async def test_write_to_a_terminating_namespace_logs_no_error(core: Cluster, place: Place, caplog):
    """When a reconciler cannot create an object because the namespace is terminating, the controller should log the
    failure at INFO level, not as an error.
    """
    caplog.set_level(logging.INFO, "informer.controller")
    doomed = Place(core, await core.namespace())
    await core.create(SECRETS, {"metadata": {"name": "hold", "namespace": doomed.name, "finalizers": HOLD}})
    await core.delete(NAMESPACES, doomed.name)

    async def reconcile(_, context):
        await context.apply(CONFIG_MAPS, config_map(namespace=doomed.name), owned=False)
        return Requeue.after(0.1)

    async def refused():
        return len(Log(caplog).at(logging.INFO, "being terminated")) > 2

    async with operator(core.client, OWNERS, place.name, reconcile):
        await wait_until(refused)
    await doomed.patch(SECRETS, "hold", {"metadata": {"finalizers": None}})
    assert not Log(caplog).errors()


@pytest.fixture(scope="module")
def openshift():
    with own_server(
        "cluster", "--enable-admission-plugins=OwnerReferencesPermissionEnforcement", controllers=False
    ) as server:
        yield server


async def generated_rules(adopt: bool) -> list[Any]:
    async with FakeApiServer([OWNERS, CONFIG_MAPS, EVENTS]) as server, server.api_client() as api:
        server.create(OWNERS, {"metadata": {"name": "a"}, "spec": {}})
        async with during_a_run(api, OWNERS, "default") as (context, _):
            await context.apply(CONFIG_MAPS, config_map(), adopt=adopt)
        return yaml.safe_load(server.role("shop"))["rules"]


# As the first release generated them for the same operator.
OLD_RULES = [{"apiGroups": [""], "resources": ["configmaps"], "verbs": ["create", "patch"]}, may_read(OWNERS)]


@pytest.mark.parametrize(
    ("role", "blocks"), [("adopting", [True, True]), ("safe", [True, None]), ("old", [None, None])]
)
async def test_apply_works_when_owner_reference_permissions_are_enforced(openshift, caplog, role, blocks):
    """When a cluster requires extra RBAC permissions to set `blockOwnerDeletion`, as OpenShift does, `context.apply`
    should still succeed. An operator without those permissions should omit the flag and log one warning.
    """
    async with openshift.cluster() as cluster:
        rules = OLD_RULES if role == "old" else await generated_rules(role == "adopting")
        api = await cluster.api_client(kubeconfig=await cluster.account(*rules))
        place = Place(cluster, await cluster.namespace())
        owner = reference(await place.create(OWNERS, "a", spec={}), controller=True)
        old = {"apiVersion": "v1", "kind": "ConfigMap", **config_map("old", ownerReferences=[owner])}
        await cluster.kubectl(
            "apply", "--server-side", "--field-manager=shop", "-n", place.name, "-f-", stdin=yaml.safe_dump(old)
        )
        await place.create(CONFIG_MAPS, "helm")
        async with during_a_run(api, OWNERS, place.name) as (context, _):
            for value in "12":
                found = [
                    await context.apply(CONFIG_MAPS, config_map(name) | {"data": {"b": value}}, adopt=False)
                    for name in ("new", "old")
                ]
                assert [one["data"] for one in found] == [{"b": value}] * 2
                assert [one["metadata"]["ownerReferences"][0].get("blockOwnerDeletion") for one in found] == blocks
            if role == "adopting":
                assert owners(await context.apply(CONFIG_MAPS, config_map("helm"), adopt=True)) == ["a"]
    assert len(Log(caplog).at(logging.WARNING, "blockOwnerDeletion")) == (role != "adopting")


async def test_role_with_only_the_write_verbs_is_sufficient(core: Cluster, place: Place):
    """When RBAC lets an operator create and patch ConfigMaps but not read them, `context.apply` should still be able to
    write ConfigMaps and set their owner references.
    """
    patching = {"apiGroups": ["policy"], "resources": [OWNERS.plural, f"{OWNERS.plural}/status"], "verbs": ["patch"]}
    api = await core.api_client(kubeconfig=await core.account(*OLD_RULES, patching))
    parent = [reference(await place.create(SECRETS, "parent"))]
    await place.create(CONFIG_MAPS, "helm")
    async with during_a_run(api, OWNERS, place.name) as (context, _):
        await place.patch(OWNERS, "a", {"metadata": {"labels": {"a": "b"}}})
        await context.patch_status({}, Condition("Ready", True, "Done"))
        assert owners(await context.apply(CONFIG_MAPS, config_map("helm"), adopt=True)) == ["a"]
        assert owners(await context.apply(CONFIG_MAPS, config_map(ownerReferences=parent))) == ["parent"]
        await place.collector_has_seen(CONFIG_MAPS)
        await core.kubectl("delete", "secret", "parent", "-n", place.name, "--cascade=orphan")
        with pytest.raises(ApiError, match="was removed from its owners"):
            await context.apply(CONFIG_MAPS, config_map(ownerReferences=parent, labels={"a": "b"}))
    assert owners((await place.objects(CONFIG_MAPS))["c"]) == []
