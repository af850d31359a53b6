"""The real and the fake API server lead to the same verdicts about whose an object is."""

import asyncio
import json
from contextlib import asynccontextmanager
from typing import Any

import pytest

from eviction import Requeue
from informer import Resource
from informer.resources import NAMESPACES
from informer.testing import FakeApiServer
from tests.controller.operating import CONFIG_MAPS, config_map, owners, reference
from tests.real.clusters import MERGE, Cluster
from tests.real.writing import HOLD, OWNERS, Place, during_a_run, operator

pytestmark = [pytest.mark.real, pytest.mark.one_client]

ACCOUNTS = Resource("", "v1", "serviceaccounts", kind="ServiceAccount")
NAME_ONLY = {"metadata": {"name": "c"}}
CALLS = {
    "apply": lambda context: context.apply(CONFIG_MAPS, config_map()),
    "adopt": lambda context: context.apply(CONFIG_MAPS, config_map(), adopt=True),
    "unowned": lambda context: context.apply(CONFIG_MAPS, config_map(), owned=False),
    "name": lambda context: context.apply(CONFIG_MAPS, NAME_ONLY, owned=False),
    "share": lambda context: context.apply(CONFIG_MAPS, config_map(), shared=True),
    "add": lambda context: context.apply(CONFIG_MAPS, NAME_ONLY | {"data": {"more": "1"}}, shared=True),
    "patch": lambda context: context.patch_object(CONFIG_MAPS, "c", {"data": {"more": "1"}}),
    "create": lambda context: context.create(CONFIG_MAPS, config_map()),
    "create-empty": lambda context: context.create(CONFIG_MAPS, NAME_ONLY, owned=False),
    "once": lambda context: context.get_or_create(CONFIG_MAPS, config_map()),
    "once-empty": lambda context: context.get_or_create(CONFIG_MAPS, NAME_ONLY),
    "once-unowned": lambda context: context.get_or_create(CONFIG_MAPS, config_map(), owned=False),
    "once-bare": lambda context: context.get_or_create(CONFIG_MAPS, NAME_ONLY, owned=False),
    "create-unowned": lambda context: context.create(CONFIG_MAPS, config_map(), owned=False),
    "delete": lambda context: context.delete(CONFIG_MAPS, "c"),
    "tidy": lambda context: context.delete(CONFIG_MAPS, "c", foreign=False),
    "force": lambda context: context.delete(CONFIG_MAPS, "c", foreign=True),
}
THEIRS = {"a": "theirs"}
STORIES = {
    # Each call is made by a new process. "!" marks one that raises ValueError, and "user" creates or edits the object.
    "user !apply !unowned !share name !unowned !delete tidy": (THEIRS, []),
    "user add !share !apply !delete": (THEIRS | {"more": "1"}, []),
    "user patch !apply !delete": (THEIRS | {"more": "1"}, []),
    "user adopt apply": ({"a": "b"}, ["a"]),
    "user force": None,
    "user once !delete": (THEIRS, []),
    "unowned user unowned": ({"a": "b"}, []),
    "share user share": ({"a": "b"}, []),
    "create unowned": ({"a": "b"}, []),
    "once unowned user unowned": ({"a": "b"}, []),
    "once-empty name user delete": None,
    "create-empty user delete": None,
    "once-unowned user delete": None,
    "once-bare user delete": None,
    "create-unowned user delete": None,
    "name user tidy delete": None,
}


@asynccontextmanager
async def either(core: Cluster, server: str):
    """Yield a cluster that stands for the real or the fake server, and a namespace."""
    if server == "real":
        yield core, await core.namespace()
        return
    async with FakeApiServer([OWNERS, CONFIG_MAPS, ACCOUNTS]) as fake, fake.api_client() as api:
        yield Cluster(core.kubeconfig, serves_core=True, package=core.package, admin=api, client=api), "shop"


@pytest.mark.parametrize("server", ["real", "fake"])
@pytest.mark.parametrize("story", STORIES)
async def test_verdicts(core: Cluster, server, story):
    """When a user and an operator write one ConfigMap in turn, the same calls should raise on both servers."""
    async with either(core, server) as (cluster, namespace):
        place, path = Place(cluster, namespace), CONFIG_MAPS.path(namespace)
        await place.create(OWNERS, "a", spec={})
        for step in story.split():
            if step == "user" and "c" in await place.objects(CONFIG_MAPS):
                await cluster.request("PATCH", f"{path}/c", {"data": THEIRS}, content_type=MERGE)
            elif step == "user":
                await cluster.request("POST", path, NAME_ONLY | {"data": THEIRS})
            else:
                async with during_a_run(cluster.client, OWNERS, namespace) as (context, _):
                    if step.startswith("!"):
                        with pytest.raises(ValueError, match="has not made it|someone else"):
                            await CALLS[step[1:]](context)
                    else:
                        await CALLS[step](context)
        found = (await place.objects(CONFIG_MAPS)).get("c")
    assert (found and (found["data"], owners(found))) == STORIES[story]


@pytest.mark.parametrize("server", ["real", "fake"])
async def test_unowned_apply_keeps_a_users_controller_reference(core: Cluster, server):
    """When a user has made the reconciled object the controller, `apply(owned=False)` should keep that reference."""
    async with either(core, server) as (cluster, namespace):
        place = Place(cluster, namespace)
        owner = await place.create(OWNERS, "a", spec={})
        async with during_a_run(cluster.client, OWNERS, namespace) as (context, _):
            await CALLS["unowned"](context)
            await place.patch(CONFIG_MAPS, "c", {"metadata": {"ownerReferences": [reference(owner, controller=True)]}})
            assert owners(await CALLS["unowned"](context)) == ["a"]


@pytest.mark.parametrize("server", ["real", "fake"])
async def test_users_pull_secret_survives_a_shared_apply(core: Cluster, server):
    """When a user appends to the pull secrets that the operator has set in a ServiceAccount that existed empty, the
    same shared apply should raise and keep the user's item.
    """
    body = {"metadata": {"name": "robot"}, "imagePullSecrets": [{"name": "mine"}]}
    both = [{"name": "mine"}, {"name": "theirs"}]
    async with either(core, server) as (cluster, namespace):
        place = Place(cluster, namespace)
        await place.create(OWNERS, "a", spec={})
        await place.create(ACCOUNTS, "robot")
        await asyncio.sleep(1.1)  # the server records times to the second
        async with during_a_run(cluster.client, OWNERS, namespace) as (context, _):
            await context.apply(ACCOUNTS, body, shared=True)
            await place.patch(ACCOUNTS, "robot", {"imagePullSecrets": both})
            with pytest.raises(ValueError, match="replace imagePullSecrets"):
                await context.apply(ACCOUNTS, body, shared=True)
        assert (await place.objects(ACCOUNTS))["robot"]["imagePullSecrets"] == both


@pytest.mark.parametrize("server", ["real", "fake"])
async def test_shared_apply_leaves_a_value_that_it_only_had_in_common(core: Cluster, server):
    """When a shared apply has repeated a user's value and the user then changes it, the apply should raise."""
    async with either(core, server) as (cluster, namespace):
        place = Place(cluster, namespace)
        await place.create(OWNERS, "a", spec={})
        await place.create(CONFIG_MAPS, "c", data={"a": "b"})
        async with during_a_run(cluster.client, OWNERS, namespace) as (context, _):
            await CALLS["share"](context)
            await place.patch(CONFIG_MAPS, "c", {"data": THEIRS})
            with pytest.raises(ValueError, match="may only add fields"):
                await CALLS["share"](context)


@pytest.mark.parametrize("server", ["real", "fake"])
async def test_apply_keeps_a_users_atomic_selector(core: Cluster, server):
    """When an apply would drop a key of the reconciled object's selector, it should raise."""
    body = {"metadata": {"name": "a"}, "spec": {"selector": {"matchLabels": {"mine": "1"}}}}
    async with either(core, server) as (cluster, namespace):
        await Place(cluster, namespace).create(OWNERS, "a", spec={"selector": {"matchLabels": THEIRS}})
        async with during_a_run(cluster.client, OWNERS, namespace) as (context, _):
            with pytest.raises(ValueError, match=r"replace spec\.selector .*a map"):
                await context.apply(OWNERS, body)


@pytest.mark.parametrize("manager", ["helm", "OpenAPI-Generator", "the-operators-former-name"])
async def test_object_of_a_predecessor_stays_until_it_is_handed_over(core: Cluster, manager):
    """When Helm, kopf or the operator under another name has made an unowned object, the apply should raise and change
    nothing until a person has run the command in the error.
    """
    place = Place(core, await core.namespace())
    await place.create(OWNERS, "a", spec={})
    manifest = json.dumps(NAME_ONLY | {"apiVersion": "v1", "kind": "ConfigMap", "data": {"a": "old", "kept": "1"}})
    await core.kubectl("apply", "--server-side", f"--field-manager={manager}", "-n", place.name, "-f-", stdin=manifest)
    before = (await place.objects(CONFIG_MAPS))["c"]
    async with during_a_run(core.client, OWNERS, place.name) as (context, _):
        with pytest.raises(ValueError, match="has not made it") as refusal:
            await CALLS["unowned"](context)
        assert (await place.objects(CONFIG_MAPS))["c"] == before
        await core.shell(str(refusal.value).partition("run: ")[2])
        assert (await CALLS["unowned"](context))["data"] == {"a": "b", "kept": "1"}


async def test_namespace_that_existed_before_is_not_deleted(core: Cluster):
    """When a cleanup deletes a namespace that the operator has only labelled, it should raise and leave it."""
    place, theirs = Place(core, await core.namespace()), await core.namespace()
    owner = await place.create(OWNERS, "a", spec={})
    async with during_a_run(core.client, OWNERS, place.name) as (context, _):
        await context.apply(NAMESPACES, {"metadata": {"name": theirs, "labels": {"a": "b"}}}, shared=True)
        with pytest.raises(ValueError, match="someone else"):
            await context.delete(NAMESPACES, theirs)
        with pytest.raises(ValueError, match="cluster-scoped"):
            await context.patch_object(NAMESPACES, theirs, {"metadata": {"ownerReferences": [reference(owner)]}})
    assert not {"deletionTimestamp", "ownerReferences"} & (await core.get(NAMESPACES, theirs))["metadata"].keys()


async def test_object_of_a_finalizer_is_collected_after_a_restart(core: Cluster):
    """When a finalizer applies an object during a foreground deletion and the operator restarts, it should be collected."""
    place = Place(core, await core.namespace())
    metadata = {"name": "a", "namespace": place.name, "finalizers": ["kube-informer.test/clean-up"]}
    owner = await core.create(OWNERS, {"metadata": metadata, "spec": {}})
    blocking = [reference(owner, blockOwnerDeletion=True)]
    await core.create(CONFIG_MAPS, config_map("slow", namespace=place.name, finalizers=HOLD, ownerReferences=blocking))
    await place.delete(OWNERS, "a", "Foreground")

    async def reconcile(_obj: Any, _context: Any) -> None:
        """Do nothing."""

    async def run_finalizer(result: Requeue) -> None:
        applied = asyncio.Event()

        async def clean_up(_obj: Any, context: Any) -> Requeue:
            await context.apply(CONFIG_MAPS, config_map())
            applied.set()
            return result

        async with operator(core.client, OWNERS, place.name, reconcile) as (_, controller):
            controller.finalizer("kube-informer.test/clean-up", clean_up)
            await applied.wait()

    await run_finalizer(Requeue.after(600))
    assert owners((await place.objects(CONFIG_MAPS))["c"]) == []
    await run_finalizer(Requeue.DONE)
    await core.patch(CONFIG_MAPS, "slow", {"metadata": {"finalizers": None}}, namespace=place.name)
    await place.until(OWNERS, lambda found: not found)
    await place.until(CONFIG_MAPS, lambda found: "c" not in found)
