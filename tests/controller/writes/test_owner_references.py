"""No write makes the garbage collector delete an object that would have stayed."""

import asyncio
from contextlib import nullcontext

import pytest

from eviction import Requeue
from informer import ApiError
from informer.controller._failures import DeletedError
from informer.testing import faults, match
from tests.controller.operating import (
    CACHES,
    CONFIG_MAPS,
    NODES,
    SECRETS,
    WEBSITES,
    config_map,
    once,
    operating,
    owners,
    owning,
    reference,
    website,
)
from tests.controller.writes.collector import Collector
from tests.controller.writes.stepping import stepping

CASCADES = ["Background", "Foreground", "Orphan"]
HOLD = {"metadata": {"finalizers": ["example.test/hold"]}}
CHANGED = config_map() | {"data": {"a": "changed"}}


@pytest.fixture(autouse=True)
def site(server):
    return server.create(WEBSITES, website())


@pytest.fixture(autouse=True)
def collector(server):
    server.add_resource(NODES)
    server.add_resource(SECRETS)
    return Collector(server, WEBSITES, CONFIG_MAPS, NODES, SECRETS)


@pytest.fixture
def parent(server):
    """An owner of a kind that no informer follows."""
    return server.create(SECRETS, {"metadata": {"name": "parent", "namespace": "shop"}})


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("seen", [True, False], ids=["seen", "unseen"])
@pytest.mark.parametrize("in_body", [True, False], ids=["in the body", "added"])
@pytest.mark.parametrize("stage", ["marked", "orphaned", "held", "gone", "replaced"])
async def test_dependent_orphaned_during_a_reconcile_survives(server, site, collector, stage, in_body, seen):
    """When an object is deleted with --cascade=orphan during its reconcile, and the reconcile then reapplies a
    ConfigMap that the object owned, the ConfigMap should survive without an owner.
    """
    body = config_map(ownerReferences=[reference(site, controller=True)]) if in_body else config_map()
    if stage == "held":
        server.patch(WEBSITES, "a", HOLD, namespace="shop")

    async def act(_, context):
        await context.apply(CONFIG_MAPS, body)
        with nullcontext() if seen else server.drop_events():
            server.delete(WEBSITES, "a", namespace="shop", propagation="Orphan")
            for _ in range({"marked": 0, "orphaned": 1}.get(stage, 2)):
                collector.step()
            if stage == "replaced":
                server.create(WEBSITES, website())
        await asyncio.sleep(1)
        await context.apply(CONFIG_MAPS, body | {"data": {"a": "changed"}})

    with nullcontext() if stage == "marked" else pytest.raises(ApiError, match="409.*its owner Website a"):
        await once(server, act, owning())
    collector.settle()
    assert [owners(one) for one in server.objects(CONFIG_MAPS)] == [[]]


@pytest.mark.parametrize("cascade", CASCADES)
async def test_owner_deleted_while_waiting_to_retry_is_not_added(server, collector, cascade):
    """When a request to add an owner to a ConfigMap gets a 429, and that owner is deleted before the retry,
    `Context.apply` should fail and leave the ConfigMap unchanged.
    """
    theirs = server.create(CONFIG_MAPS, config_map(namespace="shop"))
    busy = faults.status_answer(429, "TooManyRequests", "busy", retry_after=2)
    server.faults.add(match(when=lambda request: b"ownerReferences" in request.body), busy)
    asyncio.get_running_loop().call_later(
        1, lambda: server.delete(WEBSITES, "a", namespace="shop", propagation=cascade)
    )
    with pytest.raises(ApiError, match="409"):
        await once(server, lambda _, context: context.apply(CONFIG_MAPS, CHANGED, adopt=True), owning())
    collector.settle()
    assert server.objects(CONFIG_MAPS) == [theirs]


PATHS = {
    "apply": lambda context, ones: context.apply(CONFIG_MAPS, config_map(ownerReferences=ones), adopt=True),
    "unowned": lambda context, ones: context.apply(
        CONFIG_MAPS, config_map(ownerReferences=ones), owned=False, adopt=True
    ),
    "shared": lambda context, ones: context.apply(
        CONFIG_MAPS, config_map(ownerReferences=ones), shared=True, adopt=True
    ),
    "create": lambda context, ones: context.get_or_create(CONFIG_MAPS, config_map("new", ownerReferences=ones)),
    "patch": lambda context, ones: context.patch({"metadata": {"ownerReferences": ones}}),
}


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("write", PATHS.values(), ids=PATHS)
async def test_dangling_owner_references_are_rejected_or_dropped(server, collector, parent, write):
    """When a reconcile writes an object whose only owner reference is dangling, for example with an outdated UID, the
    call should raise a 409 error. If there are valid references too, the write should succeed with only those.
    """
    server.create(CONFIG_MAPS, config_map(namespace="shop"))
    node = server.create(NODES, {"metadata": {"name": "node"}})
    elsewhere = server.create(SECRETS, {"metadata": {"name": "far", "namespace": "other"}})
    going = server.create(SECRETS, {"metadata": {"name": "going", "namespace": "shop"}})
    server.delete(SECRETS, "going", namespace="shop", propagation="Foreground")
    bad = [
        reference(elsewhere),
        reference(going),
        reference(parent, uid="old"),
        reference(parent, name="typo"),
        reference(parent, kind="ConfigMap"),
        reference(node, uid="older"),
    ]

    async def act(_, context):
        for one in bad:
            with pytest.raises(ApiError, match="409.*is not written"):
                await write(context, [one])
        with pytest.raises(ValueError, match="apiVersion, kind, name and uid"):
            await write(context, [{"name": "parent"}])
        return await write(context, [reference(node), reference(going), reference(parent)])

    assert owners(await once(server, act)) == ["node", "parent"]
    collector.settle()
    assert collector.deleted == []


async def test_owner_reference_across_namespaces_is_never_sent(server, site):
    """When a manifest makes the object being reconciled the owner of a ConfigMap in a different namespace,
    `Context.apply` should raise ValueError, because Kubernetes does not allow cross-namespace owner references.
    """
    ones = [reference(site)]
    with pytest.raises(ValueError, match="other/c cannot be owned by shop/a"):
        await once(
            server, lambda _, context: context.apply(CONFIG_MAPS, config_map(namespace="other", ownerReferences=ones))
        )


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("path", ["apply", "patch"])
@pytest.mark.parametrize("readable", [True, False])
async def test_reference_to_an_orphaning_owner_is_not_restored(server, collector, parent, path, readable):
    """When a ConfigMap's owner was deleted with --cascade=orphan, an apply or patch that would put the owner reference
    back should raise a 409 error. Otherwise the ConfigMap would be garbage collected.
    """
    if not readable:
        server.forbid(SECRETS)

    async def act(_, context):
        assert owners(await PATHS[path](context, [reference(parent)])) == ["parent"]
        server.delete(SECRETS, "parent", namespace="shop", propagation="Orphan")
        collector.settle()
        await PATHS[path](context, [reference(parent, controller=True)])

    with pytest.raises(ApiError, match="409"):
        await once(server, act)
    collector.settle()
    assert collector.deleted == []


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("path", ["apply", "patch"])
@pytest.mark.parametrize("cache", ["cached", "no managed fields"])
async def test_write_that_leaves_only_a_deleted_owner_is_rejected(server, collector, parent, path, cache):
    """When one of an object's two owners has been deleted, an apply or patch that keeps only the deleted owner should
    raise 409, so that the object is not garbage collected.
    """
    node = server.create(NODES, {"metadata": {"name": "node"}})

    async def act(_, context):
        await PATHS[path](context, [reference(parent, controller=True), reference(node)])
        server.delete(SECRETS, "parent", namespace="shop")
        await asyncio.sleep(1)
        await PATHS[path](context, [reference(parent, controller=True)])

    with pytest.raises(ApiError, match="409"):
        await once(server, act, CACHES[cache])
    collector.settle()
    assert collector.deleted == []


@pytest.mark.parametrize("path", ["patch", "delete"])
async def test_patch_and_delete_keep_the_orphan_finalizer(server, collector, path):
    """When an object is being deleted with --cascade=orphan, its dependents should survive even if a reconcile deletes
    the object again or patches it with `finalizers: []`.
    """
    server.patch(WEBSITES, "a", HOLD, namespace="shop")

    async def act(_, context):
        await context.apply(CONFIG_MAPS, config_map())
        server.delete(WEBSITES, "a", namespace="shop", propagation="Orphan")
        await asyncio.sleep(1)
        await (context.patch({"metadata": {"finalizers": []}}) if path == "patch" else context.delete(WEBSITES, "a"))

    await once(server, act)
    collector.settle()
    assert [owners(one) for one in server.objects(CONFIG_MAPS)] == [[]]


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("cascade", CASCADES)
@pytest.mark.parametrize("call", ["apply", "get_or_create"])
@pytest.mark.parametrize("slow", [False, True], ids=["", "slow dependent"])
async def test_object_created_by_a_finalizer_is_collected_only_after_the_cleanup(
    server, collector, caplog, cascade, call, slow
):
    """When a finalizer function creates a ConfigMap as a dependent of the terminating object, the ConfigMap should be
    garbage collected only after the cleanup has finished. With --cascade=orphan, the ConfigMap should remain.
    """
    jobs = []

    async def reconcile(_, context):
        await context.apply(CONFIG_MAPS, config_map(), adopt=False)

    async def finalize(_, context):
        jobs.append((await getattr(context, call)(CONFIG_MAPS, config_map("job"))).uid)
        collector.settle()
        await context.apply(CONFIG_MAPS, CHANGED, adopt=False)
        return Requeue.after(1) if len(jobs) < 4 else None

    async with operating(server, reconcile, lambda _, one: one.finalizer("example.test/job", finalize)):
        await asyncio.sleep(1)
        if slow:
            server.patch(CONFIG_MAPS, "c", HOLD, namespace="shop")
        server.delete(WEBSITES, "a", namespace="shop", propagation=cascade)
        await asyncio.sleep(10)
    server.patch(CONFIG_MAPS, "c", {"metadata": {"finalizers": []}}, namespace="shop")
    collector.settle()
    assert (len(jobs), len(set(jobs)), server.objects(WEBSITES), caplog.text) == (4, 1, [], "")
    assert len(server.objects(CONFIG_MAPS)) == (2 if cascade == "Orphan" else 0)


async def test_reconciled_object_is_neither_self_owned_nor_recreated(server):
    """When `Context.apply` targets the very object being reconciled, the apply should neither make that object its own
    owner nor recreate the object after a deletion.
    """

    async def act(_, context):
        assert owners(await context.apply(WEBSITES, website(size=1), adopt=False)) == []
        server.delete(WEBSITES, "a", namespace="shop")
        await context.apply(WEBSITES, website(size=2))

    with pytest.raises(ApiError, match="404"):
        await once(server, act)
    assert server.objects(WEBSITES) == []


async def test_constantly_changing_object_is_still_applied(server):
    """When an operator updates a ConfigMap that it owns, and another client edits the ConfigMap just before every PATCH
    request, `Context.apply` should still succeed and leave `ownerReferences` intact.
    """
    await once(server, lambda _, context: context.apply(CONFIG_MAPS, config_map()))

    async def change(_exchange, proceed):
        server.patch(CONFIG_MAPS, "c", {"data": {"beat": server.resource_version}}, namespace="shop")
        await proceed()

    server.faults.add(match("patch", CONFIG_MAPS), change, times=None)
    found = await once(server, lambda _, context: context.apply(CONFIG_MAPS, CHANGED, adopt=False))
    assert (found["data"]["a"], owners(found)) == ("changed", ["a"])


async def test_bad_owner_references_are_rejected_even_if_rbac_hides_the_owner(server, site, collector, parent):
    """When RBAC forbids reading an owner, `Context.apply` should still reject owner references that it can tell are
    wrong, such as one that a deletion with --cascade=orphan has just removed.
    """
    ones = [reference(parent, controller=True)]
    server.patch(WEBSITES, "a", {"metadata": {"ownerReferences": ones}}, namespace="shop")
    server.create(CONFIG_MAPS, config_map(namespace="shop", ownerReferences=ones))
    server.forbid(SECRETS)

    async def act(_, context):
        with pytest.raises(ValueError, match="cannot be owned by shop/parent"):
            await context.apply(CONFIG_MAPS, config_map(namespace="other", ownerReferences=ones))
        with server.drop_events():
            server.delete(SECRETS, "parent", namespace="shop", propagation="Orphan")
            collector.settle()
        await context.apply(CONFIG_MAPS, config_map(ownerReferences=ones), adopt=True)

    with pytest.raises(ApiError, match="was removed from its owners"):
        await once(server, act, owning())


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("path", ["apply", "patch"])
async def test_reference_orphaned_between_reconciles_is_not_restored(server, collector, parent, caplog, path):
    """When a ConfigMap's owner is deleted with --cascade=orphan, later reconciles should not be able to restore the
    owner reference, which would get the ConfigMap garbage collected. Here RBAC forbids reading the owner.
    """
    server.forbid(SECRETS)
    runs = []

    async def reconcile(_, context):
        runs.append(await context.apply(CONFIG_MAPS, config_map("other")))
        if len(runs) not in {2, 3}:
            await PATHS[path](context, [reference(parent)])
        return Requeue.after(1)

    async with operating(server, reconcile):
        await asyncio.sleep(0.5)
        server.delete(SECRETS, "parent", namespace="shop", propagation="Orphan")
        collector.settle()
        await asyncio.sleep(4)
    collector.settle()
    assert collector.deleted == []
    assert "allow `get`" in caplog.text


async def test_owner_is_kept_if_discovery_is_forbidden(server, parent):
    """When `Context.apply` cannot check that an object's owner exists because API discovery returns 403, it should
    still apply the object with the caller's owner reference.
    """
    refusal = faults.status_answer(403, "Forbidden", "no")
    server.faults.add(match(when=lambda request: request.path == "/api/v1"), refusal, times=None)
    assert owners(await once(server, lambda _, context: PATHS["apply"](context, [reference(parent)]))) == ["parent"]


@pytest.mark.parametrize("by", ["the finalizer", "a user"])
async def test_object_created_by_a_finalizer_gets_no_owner_once_orphaned(server, collector, by):
    """When a user switches a custom resource's deletion from foreground to --cascade=orphan, a ConfigMap that the
    resource's finalizer has created should not get an owner reference to that resource.
    """

    async def finalize(_, context):
        if not server.objects(CONFIG_MAPS):
            await context.apply(CONFIG_MAPS, config_map())
        if by == "a user":
            server.delete(WEBSITES, "a", namespace="shop", propagation="Orphan")
            await asyncio.sleep(0.1)
        else:
            await context.apply(CONFIG_MAPS, config_map(), owned=False)

    async with operating(server, lambda *_: asyncio.sleep(0), lambda _, one: one.finalizer("a.test/f", finalize)):
        await asyncio.sleep(1)
        server.delete(WEBSITES, "a", namespace="shop", propagation="Foreground")
        await asyncio.sleep(2)
    assert [owners(one) for one in server.objects(CONFIG_MAPS)] == [[]]


def applying(body=None, **options):
    return lambda context: context.apply(CONFIG_MAPS, body or config_map(), **options)


async def test_owner_is_set_at_once_during_a_background_deletion(server):
    """When a custom resource is deleted with background propagation and its finalizer applies a new ConfigMap, that
    same apply should set the owner reference, so that the ConfigMap is later garbage collected.
    """
    seen = []

    async def finalize(_, context):
        seen.append(owners(await applying()(context)))

    async with stepping(server, lambda _, controller: controller.finalizer("a.test/f", finalize)):
        await asyncio.sleep(1)
        server.delete(WEBSITES, "a", namespace="shop")
        await asyncio.sleep(1)
    assert seen == [["a"]]


async def test_owner_in_the_dependents_namespace_is_accepted(server):
    """When a ConfigMap and its owner share a namespace, `Context.apply` should accept the owner reference, even if the
    object being reconciled is in a different namespace.
    """
    owner = reference(server.create(WEBSITES, {"metadata": {"name": "b", "namespace": "other"}}))

    def body(name):
        return config_map(name, namespace="other", ownerReferences=[owner])

    async def everything(context):
        await context.apply(CONFIG_MAPS, body("d"))

    async with stepping(server, lambda manager, _: manager.singleton(everything)) as step:
        await step(applying(body("c")))
    assert [owners(one) for one in server.objects(CONFIG_MAPS)] == [["b"], ["b"]]


@pytest.fixture
def child(server):
    return server.create(CONFIG_MAPS, config_map(namespace="shop"))


@pytest.mark.usefixtures("child")
async def test_adoption_by_a_deleted_object_raises_deleted_error(server):
    """When an object is deleted during its reconcile, and the reconcile then tries to adopt an existing ConfigMap,
    `Context.apply` should raise DeletedError.
    """

    async def act(_, context):
        server.delete(WEBSITES, "a", namespace="shop")
        await context.apply(CONFIG_MAPS, config_map(), adopt=True)

    with pytest.raises(DeletedError, match="its owner Website a is gone"):
        await once(server, act)
