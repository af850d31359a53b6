"""A pruner whose listing of parents omits a quarantined one."""

from __future__ import annotations

import asyncio

import pytest

from informer import Problem
from tests.controller.managing import managing
from tests.controller.operating import CONFIG_MAPS, WEBSITES, config_map, reference, website
from tests.controller.writes.stepping import stepping, warnings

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
