"""What writes.md says about field ownership, on a real API server."""

import json
from contextlib import nullcontext

import pytest

from informer import ApiError
from informer.resources import DEPLOYMENTS
from tests.controller.managing import managing
from tests.controller.operating import CONFIG_MAPS
from tests.controller.writes.racing import Scene
from tests.controller.writes.test_other_reconciles import NAME_ONLY, Stepped, controllers
from tests.real.clusters import Cluster
from tests.real.shop import deployment, shop
from tests.real.writing import OWNERS, Place, during_a_run

pytestmark = [pytest.mark.real, pytest.mark.one_client]


@pytest.fixture
async def scene(core: Cluster) -> Scene:
    return await Scene(core.client, await core.widgets(), await core.namespace()).create_parents()


def with_keys(**data: str):
    return NAME_ONLY | {"data": data}


async def test_switch_to_recreate_succeeds_after_the_suggested_patch(core: Cluster):
    """When `context.apply` cannot switch a Deployment to Recreate because of the defaulted `rollingUpdate`, the error
    should suggest a patch. After that patch, the apply should succeed.
    """
    place = Place(core, await core.namespace())
    await place.create(OWNERS, "a", spec={})
    body = deployment(shop(replicas=0))
    recreated = body | {"spec": body["spec"] | {"strategy": {"type": "Recreate"}}}

    async with during_a_run(core.client, OWNERS, place.name) as (context, _):
        await context.apply(DEPLOYMENTS, body, adopt=False)
        with pytest.raises(ApiError, match="rollingUpdate") as rejected:
            await context.apply(DEPLOYMENTS, recreated, adopt=False)
        strategy = {"type": "Recreate", "rollingUpdate": None}
        await context.patch_object(DEPLOYMENTS, "shop", {"spec": {"strategy": strategy}})
        applied = await context.apply(DEPLOYMENTS, recreated, adopt=False)

    assert rejected.value.status == 422
    assert '{"spec": {"strategy": {"type": …, "rollingUpdate": None}}}' in rejected.value.message
    assert applied["spec"]["strategy"] == {"type": "Recreate"}


@pytest.mark.parametrize(
    ("parent", "options", "keys"),
    [
        ("a", {}, ["second"]),
        ("a", {"owned": False}, ["second"]),
        ("b", {"owned": False}, ["second"]),
        ("b", {}, ["first"]),
        ("a", {"shared": True}, ["first", "second"]),
    ],
    ids=str,
)
async def test_two_controllers_apply_different_keys(scene: Scene, parent, options, keys):
    """When two controllers apply different keys of a ConfigMap, it should raise only for another parent's child."""
    async with controllers(scene, scene.parents) as (first, second):
        await first.apply("a", CONFIG_MAPS, with_keys(first="1"), **options)
        with pytest.raises(ValueError, match="another controller") if keys == ["first"] else nullcontext():
            await second.apply(parent, CONFIG_MAPS, with_keys(second="2"), **options)
    assert sorted((await scene.get(CONFIG_MAPS))["data"]) == keys


@pytest.mark.parametrize("owned", [True, False])
@pytest.mark.parametrize("change", ["patch", "replace one value", "replace all values"])
async def test_only_replacing_every_field_disowns_an_object(core: Cluster, scene: Scene, change, owned):
    """When `kubectl replace` leaves none of its fields, a restarted operator should refuse the object, until the
    command in its error is run.
    """
    body = with_keys(one="1", two="2")
    await scene.apply("a", CONFIG_MAPS, body, owned=owned)
    edited = with_keys(one="edited", two="2" if change == "replace one value" else "edited")
    if change == "patch":
        await scene.patch(CONFIG_MAPS, **edited)
    else:
        manifest = json.dumps({"apiVersion": "v1", "kind": "ConfigMap"} | edited)
        await core.kubectl("replace", "-n", scene.namespace, "-f-", stdin=manifest)
    if change == "replace all values":
        async with scene.reconciling("a") as context:
            with pytest.raises(ValueError, match="belongs to someone else"):
                await context.delete(CONFIG_MAPS, "c")
            with pytest.raises(ValueError, match="has not made it") as refusal:
                await context.apply(CONFIG_MAPS, body, owned=owned)
        await core.shell(str(refusal.value).partition("run: ")[2])
    await scene.apply("a", CONFIG_MAPS, body, owned=owned)
    assert (await scene.get(CONFIG_MAPS))["data"] == body["data"]


async def test_running_operator_repairs_a_replaced_object(core: Cluster, scene: Scene):
    """When `kubectl replace` removes all fields of an apply that the operator remembers, it should apply them again."""
    async with managing(nullcontext(scene.api)) as manager:
        parents = Stepped(manager, scene, scene.parents, "parents")
        await parents.apply("a", CONFIG_MAPS, with_keys(one="1"))
        manifest = json.dumps({"apiVersion": "v1", "kind": "ConfigMap"} | with_keys(one="edited"))
        await core.kubectl("replace", "-n", scene.namespace, "-f-", stdin=manifest)
        assert (await parents.apply("a", CONFIG_MAPS, with_keys(one="1")))["data"] == {"one": "1"}


async def test_shared_apply_reverts_an_edit_only_until_a_restart(scene: Scene):
    """When a user edits a shared field of the user's own object, it should be reverted, but raise after a restart."""
    await scene.create(CONFIG_MAPS, data={"theirs": "1"})
    async with managing(nullcontext(scene.api)) as manager:
        parents = Stepped(manager, scene, scene.parents, "parents")
        with pytest.raises(ValueError, match="may only add fields"):
            await parents.apply("a", CONFIG_MAPS, with_keys(theirs="2"), shared=True)
        await parents.apply("a", CONFIG_MAPS, with_keys(ours="1"), shared=True)
        await scene.patch(CONFIG_MAPS, data={"ours": "edited"})
        assert (await parents.apply("a", CONFIG_MAPS, with_keys(ours="1"), shared=True))["data"]["ours"] == "1"
    await scene.patch(CONFIG_MAPS, data={"ours": "edited"})
    async with managing(nullcontext(scene.api)) as manager:
        parents = Stepped(manager, scene, scene.parents, "parents")
        with pytest.raises(ValueError, match="may only add fields"):
            await parents.apply("a", CONFIG_MAPS, with_keys(ours="1"), shared=True)
