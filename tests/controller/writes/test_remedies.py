"""Each remedy that a refused write names does what the error says.

`tests/real/test_remedies_real.py` runs the same tests on a real server. The remedies that need a second controller or a
workload are run in `test_other_reconciles.py` and `tests/real/test_cleanups_real.py`.
"""

import re

import pytest

from informer.resources import CLUSTER_ROLES
from tests.controller.operating import CONFIG_MAPS, WEBSITES, owners, reference
from tests.controller.writes.racing import ACCOUNTS, Scene, with_data
from tests.controller.writes.test_other_reconciles import NAME_ONLY, controllers, hand_over

OLD, NEW, BOTH = {"old": "1"}, {"new": "1"}, {"old": "1", "new": "1"}
SHARED, UNOWNED = {"shared": True}, {"owned": False}


@pytest.fixture
async def scene(server):
    for resource in (ACCOUNTS, CLUSTER_ROLES):
        server.add_resource(resource)
    async with server.api_client() as api:
        yield await Scene(api, WEBSITES, "shop").create_parents()


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    ("maker", "data", "options", "remedy", "result"),
    [
        # How `b` has applied the object, or None for a user; what `a` applies, and how; the data and owners afterwards.
        (None, NEW, {}, "shared", (BOTH, [])),
        (None, NEW, {}, "adopt", (BOTH, ["a"])),
        (None, NEW, {}, "kubectl annotate", (BOTH, ["a"])),
        (None, {"old": "2"}, SHARED, "adopt", ({"old": "2"}, [])),
        (None, {"old": "2"}, SHARED, "kubectl annotate", ({"old": "2"}, [])),
        ({}, NEW, {}, "shared", (BOTH, ["b"])),
        ({}, NEW, UNOWNED, "shared", (BOTH, ["b"])),
        ({}, NEW, UNOWNED, "adopt", (NEW, [])),
        ({}, {"old": "2"}, SHARED, "adopt", ({"old": "2"}, ["b"])),
        (SHARED, NEW, {}, "shared", (BOTH, [])),
        (SHARED, NEW, {}, "adopt", (BOTH, ["a"])),
    ],
)
async def test_remedy_for_an_apply(scene, maker, data, options, remedy, result):
    """When an apply is refused because the object is someone else's, each remedy should make the same apply succeed."""
    async with controllers(scene, CONFIG_MAPS) as (parents, _):
        if maker is None:
            await scene.create(CONFIG_MAPS, data=OLD)
        else:
            await parents.apply("b", CONFIG_MAPS, with_data(**OLD), **maker)
        is_command = remedy.startswith("kubectl")
        with pytest.raises(ValueError, match=remedy if is_command else f"{remedy}=True") as refusal:
            await parents.apply("a", CONFIG_MAPS, with_data(**data), **options)
        if is_command:
            await hand_over(scene, refusal.value)
        await parents.apply("a", CONFIG_MAPS, with_data(**data), **options, **{} if is_command else {remedy: True})
    stored = await scene.get(CONFIG_MAPS)
    assert (stored["data"], owners(stored)) == result


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("is_child", [False, True], ids=["a user's", "another parent's"])
@pytest.mark.parametrize("claim", ["adopt=False", "ownerReferences"])
async def test_remedy_for_a_shared_apply_that_claims_the_object(scene, claim, is_child):
    """When a shared apply is refused for claiming an object, it should advise omitting the claim, not `shared=True`."""
    body, options = with_data(**NEW), {"adopt": False}
    if claim == "ownerReferences":
        owner = reference(await scene.get(scene.parents, "a"))
        body, options = body | {"metadata": body["metadata"] | {"ownerReferences": [owner]}}, {}
    await scene.create(CONFIG_MAPS, data=OLD)
    async with controllers(scene, CONFIG_MAPS) as (parents, _):
        if is_child:
            controller = reference(await scene.get(scene.parents, "b"), controller=True)
            patch = {"metadata": {"ownerReferences": [controller]}}
            await parents.run("b", lambda context: context.patch_object(CONFIG_MAPS, "c", patch))
        with pytest.raises(ValueError, match=f"omit .*{claim}.* to only add fields") as refusal:
            await parents.apply("a", CONFIG_MAPS, body, shared=True, **options)
        await parents.apply("a", CONFIG_MAPS, with_data(**NEW), shared=True)
    assert "shared=True" not in str(refusal.value)
    assert (await scene.get(CONFIG_MAPS))["data"] == BOTH


async def test_remedy_for_reusing_another_parents_child(scene):
    """When `get_or_create` finds another parent's child, the advised `owned=False` should return it unchanged."""
    async with controllers(scene, CONFIG_MAPS) as (parents, _):
        await parents.apply("b", CONFIG_MAPS, with_data(**OLD))
        with pytest.raises(ValueError, match="another controller.*pass owned=False"):
            await parents.run("a", lambda context: context.get_or_create(CONFIG_MAPS, with_data(**NEW)))
        found = await parents.run("a", lambda context: context.get_or_create(CONFIG_MAPS, with_data(**NEW), **UNOWNED))
    assert (found["data"], owners(found)) == (OLD, ["b"])


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(("remedy", "names"), [("context.edit()", ["theirs", "ours"]), ("adopt=True", ["ours"])])
async def test_remedy_for_an_atomic_list(scene, remedy, names):
    """When a shared apply would drop an item of another parent's atomic list, each remedy should write the item."""

    def body(*names):
        return NAME_ONLY | {"imagePullSecrets": [{"name": name} for name in names]}

    async with controllers(scene, ACCOUNTS) as (parents, _):
        await parents.apply("b", ACCOUNTS, body("theirs"), shared=True)
        with pytest.raises(ValueError, match=re.escape(remedy)):
            await parents.apply("a", ACCOUNTS, body("ours"), shared=True)
        if remedy == "adopt=True":
            await parents.apply("a", ACCOUNTS, body("ours"), shared=True, adopt=True)
        else:
            both = {"imagePullSecrets": body(*names)["imagePullSecrets"]}
            await parents.run("a", lambda context: context.edit(ACCOUNTS, "c", lambda account: account | both))
    assert [one["name"] for one in (await scene.get(ACCOUNTS))["imagePullSecrets"]] == names


@pytest.mark.parametrize("foreign", [False, True])
async def test_remedy_for_a_delete(scene, foreign):
    """When a delete is refused, `foreign=False` should leave the object, and `foreign=True` should delete it."""
    await scene.create(CONFIG_MAPS, data=OLD)
    async with controllers(scene, CONFIG_MAPS) as (parents, _):
        with pytest.raises(ValueError, match=f"pass foreign={foreign}"):
            await parents.run("a", lambda context: context.delete(CONFIG_MAPS, "c"))
        await parents.run("a", lambda context: context.delete(CONFIG_MAPS, "c", foreign=foreign))
        found = await parents.run("a", lambda context: context.get(CONFIG_MAPS, "c"))
    assert (found is None) == foreign


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("verb", ["apply", "create", "get_or_create"])
@pytest.mark.parametrize("is_explicit", [False, True], ids=["default owner", "owner in the body"])
async def test_remedy_for_an_owner_out_of_scope(scene, verb, is_explicit):
    """When the parent cannot own an object, `owned=False` should create it without an owner, and a delete accept it."""
    name = scene.namespace
    given = {"ownerReferences": [reference(await scene.get(scene.parents, "a"))]} if is_explicit else {}

    def write(metadata, **options):
        return lambda context: getattr(context, verb)(CLUSTER_ROLES, {"metadata": {"name": name} | metadata}, **options)

    async with controllers(scene, CONFIG_MAPS) as (parents, _):
        with pytest.raises(ValueError, match=rf"pass owned=False if the call is .*\b{verb}\(\)"):
            await parents.run("a", write(given))
        assert owners(await parents.run("a", write({}, owned=False))) == []
        await parents.run("a", lambda context: context.delete(CLUSTER_ROLES, name))
        assert await parents.run("a", lambda context: context.get(CLUSTER_ROLES, name)) is None


async def test_remedy_for_taking_fields_in_a_shared_apply(scene):
    """When a shared apply has `take_fields_of`, the advised second apply should remove only that manager's fields."""
    taking = {"take_fields_of": ["user"]}
    await scene.create(CONFIG_MAPS, data=OLD)
    async with controllers(scene, CONFIG_MAPS) as (parents, _):
        with pytest.raises(ValueError, match="separate apply with owned=False and a body that has only the name"):
            await parents.apply("a", CONFIG_MAPS, with_data(**NEW), shared=True, **taking)
        await parents.apply("a", CONFIG_MAPS, with_data(**NEW), shared=True)
        await parents.apply("a", CONFIG_MAPS, NAME_ONLY, owned=False, **taking)
    assert (await scene.get(CONFIG_MAPS))["data"] == NEW


async def test_remedy_for_a_generated_name(scene):
    """When an apply has only `generateName`, the advised `create` should accept the same body."""
    body = {"metadata": {"generateName": "c-"}, "data": NEW}
    async with controllers(scene, CONFIG_MAPS) as (parents, _):
        with pytest.raises(ValueError, match=r"call context\.create\(resource, body\)"):
            await parents.apply("a", CONFIG_MAPS, body)
        created = await parents.run("a", lambda context: context.create(CONFIG_MAPS, body))
    assert (await scene.get(CONFIG_MAPS, created.name))["data"] == NEW
