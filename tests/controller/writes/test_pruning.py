"""A pruner whose listing of parents omits a quarantined one.

`tests/real/test_silent_losses_real.py` runs the tests that take a `scene` on a real server.
"""

import asyncio
from contextlib import nullcontext
from unittest import mock

import pytest
import pytest_asyncio

from informer import Problem
from informer.controller._writes.states import omissions
from tests.controller.managing import managing, named
from tests.controller.operating import CONFIG_MAPS, WEBSITES, config_map, reference, website
from tests.controller.writes.racing import Scene
from tests.controller.writes.stepping import stepping, warnings
from tests.controller.writes.test_other_reconciles import Stepped

PARENT = "example.test/parent"


def no_typo(obj):
    if "typo" in obj["spec"]:
        yield Problem(("spec", "typo"), "is a typo")


@pytest.fixture
def uids(server):
    """Create the Websites `a`, `gone` and the invalid `typo`, each with a labelled ConfigMap, and delete `gone`."""
    found = {}
    for parent in (website("a"), website("gone"), website("typo", typo=True)):
        name = parent["metadata"]["name"]
        found[name] = server.create(WEBSITES, parent)["metadata"]["uid"]
        server.create(CONFIG_MAPS, config_map(name, namespace="shop", labels={PARENT: found[name]}))
    server.delete(WEBSITES, "gone", namespace="shop")
    return found


def names(server, resource=CONFIG_MAPS):
    return [one["metadata"]["name"] for one in server.objects(resource)]


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("option", ["none", "uid", "foreign"])
@pytest.mark.parametrize("read", ["list", "keys", "index", "index values"])
async def test_child_of_a_quarantined_parent_stays(server, uids, read, option, caplog):
    """When a singleton deletes each ConfigMap whose parent is not listed, it should delete the real orphan, and leave
    and log the child of the quarantined parent unless it passes `foreign=True`.
    """

    def has_parent(child):
        uid = child.metadata.labels[PARENT]
        match read:
            case "list":
                return uid in {parent.uid for parent in parents.lister.list()}
            case "keys":
                return child.key in set(parents.lister.keys())
            case "index":
                return bool(by_uid[uid])
        return uid in by_uid.values()

    async def prune(context):
        for child in children.lister.list():
            if not has_parent(child):
                options = {"none": {}, "uid": {"uid": child.uid}, "foreign": {"foreign": True}}[option]
                await context.delete(CONFIG_MAPS, child.name, namespace="shop", **options)

    async with managing(server.api_client()) as manager:
        parents = manager.factory.informer(WEBSITES, checks=[no_typo])
        by_uid = parents.add_index("uid", lambda parent: [parent.uid])
        children = manager.factory.informer(CONFIG_MAPS)
        manager.singleton(prune).watches(parents)
        await asyncio.sleep(5)
        assert names(server) == (["a"] if option == "foreign" else ["a", "typo"])
        assert any("shop/typo is not deleted" in line for line in warnings(caplog)) == (option != "foreign")
        server.delete(WEBSITES, "typo", namespace="shop")
        await asyncio.sleep(5)
    assert (names(server), len(uids)) == (["a"], 3)


@pytest.mark.quick_cases(2)
@pytest.mark.parametrize(
    ("case", "stays"),
    [
        ("annotation", True),
        ("name", True),
        ("owner", True),
        ("dependent", False),
        ("unrelated", False),
        ("no listing", False),
        ("listing of another namespace", False),
    ],
)
async def test_only_objects_with_the_omitted_uid_stay(server, uids, case, stays):
    """When a reconcile deletes an uncached object by uid, that should stay only if a listing has omitted a quarantined
    object whose uid is in its metadata, and if it is no dependent of the reconciled object.
    """
    parents = {name: server.get(WEBSITES, name, namespace="shop") for name in ("a", "typo")}
    metadata = {
        "name": {"name": f"data-{uids['typo']}-0"},
        "owner": {"ownerReferences": [reference(parents["typo"])]},
        "dependent": {"ownerReferences": [reference(parent) for parent in parents.values()]},
        "unrelated": {},
    }.get(case, {"annotations": {PARENT: f"uid={uids['typo']}"}})
    child = server.create(CONFIG_MAPS, config_map(namespace="shop", **metadata))["metadata"]

    async def act(context):
        if case != "no listing":
            step.controller.informer.lister.list(namespace="blog" if "namespace" in case else "shop")
        await context.delete(CONFIG_MAPS, child["name"], uid=child["uid"])

    async with stepping(server, checks=[no_typo]) as step:
        await step(act)
    assert (child["name"] in names(server)) == stays


async def test_quarantined_object_itself_is_deleted(server, uids):
    """When a reconcile deletes the quarantined object that its listing has omitted, that object should go."""

    async def act(context):
        step.controller.informer.lister.list()
        await context.delete(WEBSITES, "typo", uid=uids["typo"])

    async with stepping(server, checks=[no_typo]) as step:
        await step(act)
    assert names(server, WEBSITES) == ["a"]


# ---------------------------------------------------------------------- links by name


@pytest_asyncio.fixture
async def scene(server):
    async with server.api_client() as api:
        yield await Scene(api, WEBSITES, "shop").create_parents()


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("remedy", ["correct the parent", "count withheld", "foreign"])
async def test_child_that_names_a_quarantined_parent_stays(scene: Scene, remedy, caplog):
    """When a pruner links children by name, it should leave those of a quarantined parent, until it follows a remedy."""
    await scene.create(scene.parents, "config", spec={"typo": True})
    for name in ("a", "config", "gone"):
        await scene.create(CONFIG_MAPS, metadata={"name": f"{name}-config", "labels": {PARENT: name}})

    async def prune(context, *, counts_withheld=False, foreign=None):
        existing = [*parents.lister.list(), *(parents.lister.withheld() if counts_withheld else ())]
        for child in children.lister.list():
            if child.metadata.labels[PARENT] not in {parent.name for parent in existing}:
                await context.delete(CONFIG_MAPS, child.name, foreign=foreign)
        return [name for name in ("a", "config", "gone") if await context.get(CONFIG_MAPS, f"{name}-config")]

    async with managing(nullcontext(scene.api)) as manager:
        parents = manager.factory.informer(scene.parents, namespace=scene.namespace, checks=[no_typo])
        children = manager.factory.informer(CONFIG_MAPS, namespace=scene.namespace, label_selector=PARENT)
        await manager.factory.wait_for_sync()
        pruner = Stepped(manager, scene, scene.parents, "pruner", checks=[no_typo])
        assert await pruner.run("a", prune) == ["a", "config", "gone"]  # the name of the orphan is a coincidence
        assert sum("is not deleted, because its metadata has the name of" in line for line in warnings(caplog)) == 2

        caplog.clear()
        if remedy == "correct the parent":
            await scene.patch(scene.parents, "config", spec={"typo": None})
            await asyncio.sleep(1)
        options = {"counts_withheld": remedy == "count withheld", "foreign": remedy == "foreign" or None}
        left = await pruner.run("a", lambda context: prune(context, **options))
    assert left == (["a"] if remedy == "foreign" else ["a", "config"])
    assert not any("is not deleted" in line for line in warnings(caplog))


def pruning(step, children, child, *, namespace=None, label_selector="", lists_children=True):
    """Return a reconcile that lists the Websites, and then deletes one ConfigMap."""

    async def prune(context):
        step.controller.informer.lister.list(namespace=namespace, label_selector=label_selector)
        if lists_children:
            children.lister.list()
        child_namespace, _, name = child.partition("/")
        await context.delete(CONFIG_MAPS, name, namespace=child_namespace, uid=children.lister[child].uid)

    return prune


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    ("child", "metadata", "options", "stays"),
    [
        ("shop/my-typo", {}, {}, True),
        ("shop/route-my-typo-1", {}, {}, True),
        ("shop/my-typo.example", {}, {}, True),
        ("shop/c", {"labels": {PARENT: "my-typo"}}, {}, True),
        ("shop/c", {"annotations": {PARENT: "my-typo"}}, {}, True),
        ("gateway/c", {"annotations": {PARENT: "shop/my-typo"}}, {}, True),
        ("gateway/c", {"labels": {PARENT: "shop.my-typo"}}, {}, True),
        ("gateway/c", {"labels": {PARENT: "shop_my-typo"}}, {}, True),
        ("gateway/c", {"labels": {PARENT: "my-typo", "namespace": "shop"}}, {}, True),
        ("gateway/shop-my-typo", {}, {}, True),
        ("shop/my-typos", {}, {}, False),
        ("shop/c", {"annotations": {PARENT: "blog/my-typo"}}, {}, False),
        ("blog/my-typo", {"labels": {PARENT: "my-typo"}}, {}, False),
        ("shop/my-typo", {}, {"namespace": "blog"}, False),
        ("shop/my-typo", {}, {"label_selector": "tier=gold"}, False),
        ("shop/my-typo", {}, {"lists_children": False}, False),
    ],
    ids=str,
)
async def test_only_listed_objects_that_name_an_omitted_parent_stay(server, child, metadata, options, stays):
    """When a listing omits a parent, it should protect the listed objects that name it, but none of a namesake."""
    server.create(WEBSITES, website())
    server.create(WEBSITES, website("my-typo", typo=True))
    server.create(CONFIG_MAPS, named(child, **metadata))
    async with stepping(server, checks=[no_typo]) as step:
        await step(pruning(step, step.manager.factory.informer(CONFIG_MAPS), child, **options))
    assert bool(names(server)) == stays


async def test_finalizer_deletes_an_object_that_names_a_quarantined_one(server):
    """When a finalizer deletes a listed object, a name should not keep it, because no later reconcile would delete it."""
    server.create(WEBSITES, website())
    server.create(WEBSITES, website("config", typo=True))
    server.create(CONFIG_MAPS, named("shop/a-config"))

    async def clean_up(_, context):
        step.controller.informer.lister.list()
        for child in children.lister.list():
            await context.delete(CONFIG_MAPS, child.name)

    async with stepping(server, lambda _, one: one.finalizer("a.test/f", clean_up), checks=[no_typo]) as step:
        children = step.manager.factory.informer(CONFIG_MAPS)
        await asyncio.sleep(1)
        server.delete(WEBSITES, "a", namespace="shop")
        await asyncio.sleep(1)
    assert names(server) == []


async def test_parent_of_the_same_kind_needs_a_label_or_an_annotation(server):
    """When a janitor lists one kind, a quarantined object should protect its copy, but no object with a similar name."""
    server.create(WEBSITES, website())
    server.create(WEBSITES, website("worker", typo=True))
    server.create(WEBSITES, website("worker-2"))
    server.create(WEBSITES, named("blog/copy", annotations={PARENT: "shop/worker"}) | {"spec": {}})

    async def delete_others(context):
        for site in step.controller.informer.lister.list():
            if site.name != "a":
                await context.delete(WEBSITES, site.name, namespace=site.namespace)

    async with stepping(server, checks=[no_typo]) as step:
        await step(delete_others)
    assert sorted(names(server, WEBSITES)) == ["a", "copy", "worker"]


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("label_selector", ["", "tier=gold"])
async def test_deletes_do_not_search_all_quarantined_objects(server, label_selector):
    """When many parents with one name are quarantined, a reconcile should examine them once, not once for each delete."""
    parents, deletes = 200, 20
    server.create(WEBSITES, website())
    for number in range(parents):
        server.create(WEBSITES, named(f"tenant-{number}/config") | {"spec": {"typo": True}})
    for number in range(deletes):
        server.create(CONFIG_MAPS, named(f"shop/config-{number}"))
    matcher = mock.Mock(return_value=not label_selector)

    async def prune(context):
        for child in children.lister.list():
            step.controller.informer.lister.list(label_selector=label_selector)
            await context.delete(CONFIG_MAPS, child.name)

    async with stepping(server, checks=[no_typo]) as step:
        children = step.manager.factory.informer(CONFIG_MAPS)
        with mock.patch.object(omissions, "compile_label_selector", return_value=matcher):
            await step(prune)
    assert (names(server), matcher.call_count) == ([], parents if label_selector else 1)
