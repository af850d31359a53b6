"""A list that is built from a lister whose `decode` returns no `KubeObject` undoes no other client's change."""

import asyncio

import pytest

from informer import ApiError, InformerFactory, KubeObject, Resource
from informer.testing import FakeApiServer
from tests.controller.operating import WEBSITES, once, operating, website

THINGS = Resource("example.test", "v1", "things", kind="Thing")


class Thing:
    """An object with the items `a` and `b`, and an informer that caches only a tuple of them."""

    def __init__(self, server):
        self.server = server
        server.add_resource(THINGS)
        server.create(WEBSITES, website())
        server.create(THINGS, {"metadata": {"name": "t", "namespace": "shop"}, "spec": {"items": [*"ab"]}})

    def setup(self, manager, _controller):
        self.lister = manager.factory.informer(THINGS, decode=lambda obj: tuple(obj["spec"]["items"])).lister

    def other_sets(self, **spec):
        self.server.patch(THINGS, "t", {"spec": spec}, namespace="shop")

    @property
    def stored(self):
        return "".join(self.server.get(THINGS, "t", namespace="shop")["spec"]["items"])


@pytest.fixture
def thing(server):
    return Thing(server)


def patch(context, items):
    return context.patch_object(THINGS, "t", {"spec": {"items": [*items]}})


def label(context):
    return context.patch_object(THINGS, "t", {"metadata": {"labels": {"seen": "yes"}}})


def append(context):
    return context.json_patch(THINGS, "t", [{"op": "add", "path": "/spec/items/-", "value": "x"}])


def apply(context):
    return context.apply(THINGS, {"metadata": {"name": "t"}, "spec": {"size": 1}}, shared=True)


def edit(context):
    return context.edit(THINGS, "t", lambda obj: obj | {"spec": {"items": ["x"]}})


@pytest.mark.quick_cases(2)
@pytest.mark.parametrize("read", [lambda lister: lister["shop/t"], lambda lister: lister.list()[0]])
@pytest.mark.parametrize("theirs", ["abc", "a", "", "ba"])
@pytest.mark.parametrize("label_moment", ["never", "before", "after"])
async def test_change_since_the_read_is_kept(server, thing, read, theirs, label_moment):
    """When another client has changed the list since the read, the patch should fail, and the retry should keep both."""
    attempts = []

    async def reconcile(_, context):
        items = read(thing.lister)
        attempts.append(items)
        if label_moment == "before":
            await label(context)
        if len(attempts) == 1:
            thing.other_sets(items=[*theirs])
        if label_moment == "after":
            await label(context)
        await patch(context, [*items, "m"])

    async with operating(server, reconcile, thing.setup):
        await asyncio.sleep(5)
    assert (thing.stored, len(attempts)) == (theirs + "m", 2)


async def test_index_from_an_opaque_read_is_checked(server, thing):
    """When another client has inserted an item since the read, a removal by index should fail with 409."""

    async def act(_, context):
        index = thing.lister["shop/t"].index("b")
        thing.other_sets(items=[*"xab"])
        await context.json_patch(THINGS, "t", [{"op": "remove", "path": f"/spec/items/{index}"}])

    with pytest.raises(ApiError, match="409"):
        await once(server, act, thing.setup)
    assert thing.stored == "xab"


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("first", [label, append, edit, apply, lambda context: patch(context, "x")])
@pytest.mark.parametrize("reads_again", [False, True])
async def test_no_patch_fails_without_another_writer(server, thing, first, reads_again):
    """When only the reconcile has written since the read, it should be able to change the list and to restore it."""

    async def act(_, context):
        items = thing.lister["shop/t"]
        await first(context)
        if reads_again:
            await asyncio.sleep(1)
            thing.lister.list()
        await patch(context, "m")
        await patch(context, items)

    await once(server, act, thing.setup)
    assert thing.stored == "ab"


async def test_get_after_an_opaque_read_is_the_latest_read(server, thing):
    """When a reconcile gets a changed object after listing it, it should be able to add an item, but not to drop theirs."""

    async def act(_, context):
        thing.lister.list()
        thing.other_sets(items=[*"abc"])
        await context.get(THINGS, "t")
        with pytest.raises(ApiError, match="409"):
            await patch(context, "abm")
        await patch(context, "abcm")

    await once(server, act, thing.setup)
    assert thing.stored == "abcm"


async def test_opaque_read_does_not_replace_the_latest_read(server, thing):
    """When an opaque read follows a `get` and another client's removal, a patch should not restore the changed item."""

    async def act(_, context):
        await context.get(THINGS, "t")
        thing.other_sets(items=["a"])
        await asyncio.sleep(1)
        thing.lister.list()
        await patch(context, "aB")

    with pytest.raises(ApiError, match="409"):
        await once(server, act, thing.setup)
    assert thing.stored == "a"


@pytest.mark.parametrize("edits_first", [False, True])
async def test_retry_converges_although_another_field_keeps_changing(server, thing, edits_first):
    """When another client changes another field after every read, the first retry should store the list."""
    attempts = []

    async def reconcile(_, context):
        attempts.append(thing.lister["shop/t"])
        thing.other_sets(heartbeat=len(attempts))
        if edits_first:
            await context.edit(THINGS, "t", lambda obj: obj | {"spec": obj["spec"] | {"attempt": len(attempts)}})
        await patch(context, [*attempts[-1], "m"])

    async with operating(server, reconcile, thing.setup):
        await asyncio.sleep(5)
    assert (thing.stored, len(attempts)) == ("abm", 2)


async def test_retries_converge_for_several_busy_objects(server, thing):
    """When each attempt rewrites the lists of four objects that keep changing, it should be refused once for each."""
    names = [*"tuvw"]
    for name in names[1:]:
        server.create(THINGS, {"metadata": {"name": name, "namespace": "shop"}, "spec": {"items": [*"ab"]}})
    attempts = []

    async def reconcile(_, context):
        attempts.append({name: thing.lister[f"shop/{name}"] for name in names})
        for name, items in attempts[-1].items():
            server.patch(THINGS, name, {"spec": {"heartbeat": len(attempts)}}, namespace="shop")
            await context.patch_object(THINGS, name, {"spec": {"items": [*items[:2], str(len(attempts))]}})

    async with operating(server, reconcile, thing.setup):
        await asyncio.sleep(60)
    assert [one["spec"]["items"] for one in server.objects(THINGS)] == [["a", "b", "5"]] * 4


async def test_lister_of_another_factory_is_checked(server, thing):
    """When the read comes from a factory that is not the manager's, the patch should still keep another client's item."""

    async def reconcile(_, context):
        items = things.lister["shop/t"]
        if "c" not in items:
            thing.other_sets(items=[*"abc"])
        await patch(context, [*items, "m"])

    async with server.api_client() as api, InformerFactory(api) as factory:
        things = factory.informer(THINGS, decode=lambda obj: tuple(obj["spec"]["items"]))
        await things.wait_for_sync()
        async with operating(server, reconcile):
            await asyncio.sleep(5)
    assert thing.stored == "abcm"


@pytest.mark.parametrize("read", ["lister", "get"])
async def test_plain_read_of_a_predecessor_is_checked(server, thing, read):
    """When the cache has seen a recreated object, a list that was built from its predecessor should not be stored."""

    def setup(manager, _controller):
        thing.lister = manager.factory.informer(THINGS).lister

    async def reconcile(_, context):
        obj = thing.lister["shop/t"] if read == "lister" else await context.get(THINGS, "t")
        if "a" in obj["spec"]["items"]:
            server.delete(THINGS, "t", namespace="shop")
            server.create(THINGS, {"metadata": {"name": "t", "namespace": "shop"}, "spec": {"items": ["c"]}})
            await asyncio.sleep(1)
        await patch(context, [*obj["spec"]["items"], "m"])

    async with operating(server, reconcile, setup):
        await asyncio.sleep(5)
    assert thing.stored == "cm"


async def test_object_that_the_reconcile_has_recreated_can_be_patched(server, thing):
    """When a reconcile reads an object and recreates it itself, it should be able to patch the new list."""

    def setup(manager, _controller):
        thing.lister = manager.factory.informer(THINGS).lister

    async def reconcile(_, context):
        await context.delete(THINGS, "t", uid=thing.lister["shop/t"].uid)
        new = await context.create(THINGS, {"metadata": {"name": "t"}, "spec": {"items": ["c"]}})
        await patch(context, [*new["spec"]["items"], "m"])

    async with operating(server, reconcile, setup):
        await asyncio.sleep(5)
    assert thing.stored == "cm"
    assert [one.method for one in server.requests].count("DELETE") == 1


async def test_object_that_the_reconcile_has_deleted_is_no_predecessor(server, thing):
    """When a reconcile deletes an object that another client then recreates, it should be able to patch the new list."""

    def setup(manager, _controller):
        thing.lister = manager.factory.informer(THINGS).lister

    async def reconcile(_, context):
        await context.delete(THINGS, "t", uid=thing.lister["shop/t"].uid)
        server.create(THINGS, {"metadata": {"name": "t", "namespace": "shop"}, "spec": {"items": [*"ab"]}})
        await asyncio.sleep(1)
        await patch(context, "m")

    async with operating(server, reconcile, setup):
        await asyncio.sleep(5)
    assert thing.stored == "m"


@pytest.mark.parametrize("decode", [None, KubeObject.to_dict], ids=["plain", "opaque"])
async def test_list_can_be_copied_from_another_cluster(server, thing, decode):
    """When a reconcile reads a namesake in another cluster, it should be able to patch that list into its own."""

    async def reconcile(_, context):
        await patch(context, things.lister["shop/t"]["spec"]["items"])

    async with FakeApiServer([THINGS]) as remote, remote.api_client() as api, InformerFactory(api) as factory:
        remote.create(THINGS, {"metadata": {"name": "t", "namespace": "shop"}, "spec": {"items": [*"xy"]}})
        things = factory.informer(THINGS, decode=decode)
        await things.wait_for_sync()
        async with operating(server, reconcile, thing.setup):
            await asyncio.sleep(5)
    assert thing.stored == "xy"


async def test_list_of_a_recreated_object_is_kept(server, thing):
    """When another client has recreated the object since the read, the patch should fail, and the retry should keep its list."""

    async def reconcile(_, context):
        items = thing.lister["shop/t"]
        if items == ("a", "b"):
            server.delete(THINGS, "t", namespace="shop")
            server.create(THINGS, {"metadata": {"name": "t", "namespace": "shop"}, "spec": {"items": ["c"]}})
        await patch(context, [*items, "m"])

    async with operating(server, reconcile, thing.setup):
        await asyncio.sleep(5)
    assert thing.stored == "cm"
