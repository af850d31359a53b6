"""How owners are looked up, and how an object that a finalizer created gets its owner later."""

import asyncio

import pytest
from attrs import evolve

from informer import ApiError, checks
from informer.testing import match
from tests.controller.operating import CONFIG_MAPS, NODES, SECRETS, WEBSITES, config_map, owners, reference, website
from tests.controller.writes.collector import Collector
from tests.controller.writes.stepping import BROKEN, FORBIDDEN, describe, is_write, stepping, warnings


@pytest.fixture(autouse=True)
def site(server):
    server.add_resource(SECRETS)
    server.add_resource(NODES)
    return server.create(WEBSITES, website())


@pytest.fixture
def parent(server):
    return reference(server.create(SECRETS, {"metadata": {"name": "parent", "namespace": "shop"}}))


def owned_by(*references):
    return lambda context: context.apply(CONFIG_MAPS, config_map(ownerReferences=[*references]), adopt=True)


def watching_secrets(manager, _):
    manager.factory.informer(SECRETS)


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    ("is_watched", "exists", "expected"),
    [(True, False, "apply!"), (True, True, "list, apply!"), (False, False, "get, apply!")],
)
async def test_cached_owner_is_trusted_only_for_a_new_object(server, parent, is_watched, exists, expected):
    """When `Context.apply` adds an owner reference to an existing ConfigMap, it should first ask the API server whether
    the owner exists. For a new ConfigMap, finding the owner in the cache is enough.
    """
    if exists:
        server.create(CONFIG_MAPS, config_map(namespace="shop"))

    def setup(manager, _):
        for resource in (CONFIG_MAPS, SECRETS)[: 1 + is_watched]:
            manager.factory.informer(resource)

    async with stepping(server, setup) as step:
        assert (await step.sends(owned_by(parent))).removeprefix("peek, ") == expected


async def test_owner_is_read_if_the_cache_has_an_older_uid(server, parent):
    """When an applied owner reference names a recreated Secret and the cache still has the old UID, `Context.apply`
    should confirm the owner with the server and then send the apply.
    """
    async with stepping(server, watching_secrets) as step:
        await asyncio.sleep(1)
        with server.drop_events():
            server.delete(SECRETS, "parent", namespace="shop")
            new = server.create(SECRETS, {"metadata": {"name": "parent", "namespace": "shop"}})
        assert await step.sends(owned_by(reference(new))) == "list, apply!"


async def test_owner_is_checked_by_dry_run_if_get_is_forbidden(server, parent):
    """When a manifest names an owner that has been deleted, `Context.apply` should detect this and raise. If RBAC
    forbids `get` on the owner, it should find out with a dry-run patch.
    """
    server.forbid(SECRETS, "get")
    server.delete(SECRETS, "parent", namespace="shop")
    async with stepping(server) as step:
        with pytest.raises(ApiError, match="its owner Secret parent is gone"):
            await step(owned_by(parent))
    assert step.requests == "get 403, peek 404"


@pytest.mark.parametrize("request_for", ["the owner", "discovery"])
async def test_server_error_in_an_owner_lookup_fails_the_write(server, parent, request_for):
    """When `Context.apply` gets a 500 while checking that the owner in an owner reference exists, it should raise
    instead of assuming that the owner exists.
    """
    path = "/api/v1" if request_for == "discovery" else SECRETS.path("shop", "parent")
    server.faults.add(match(when=lambda one: one.path == path), BROKEN)
    async with stepping(server) as step:
        with pytest.raises(ApiError, match="500"):
            await step(owned_by(parent))


@pytest.mark.parametrize("owner", ["a watched one", "the reconciled object"])
async def test_apply_fails_if_confirming_a_cached_owner_is_forbidden(server, site, parent, owner):
    """When `Context.apply` is about to add an owner to a ConfigMap but gets a 403 reading that owner, it should raise
    instead of trusting the cached owner, which may have been deleted.
    """
    server.create(CONFIG_MAPS, config_map(namespace="shop"))
    resource = SECRETS if owner == "a watched one" else WEBSITES

    async def act(context):
        server.faults.add(match(resource=resource), FORBIDDEN, times=None)
        if resource is WEBSITES:  # a write with an unknown outcome makes the cached state unusable
            server.faults.clear()
            server.faults.add(match("patch", WEBSITES), BROKEN)
            await asyncio.gather(context.patch({"spec": {"size": 1}}), return_exceptions=True)
            server.faults.add(match(resource=resource), FORBIDDEN, times=None)
        await owned_by(parent if resource is SECRETS else reference(site))(context)

    async with stepping(server, watching_secrets) as step:
        with pytest.raises(ApiError, match="403"):
            await step(act)


async def test_owner_is_found_in_the_cache_of_another_api_version(server):
    """When a new ConfigMap's owner reference says `v1beta1` and an informer caches that owner as `v1`, `Context.apply`
    should confirm from that cache that the owner exists, without an extra request.
    """
    old = evolve(SECRETS, group="example.test", plural="pools", kind="Pool", version="v1beta1")
    new = evolve(old, version="v1")
    for resource in (old, new):
        server.add_resource(resource)
    owner = reference(server.create(new, {"metadata": {"name": "p", "namespace": "shop"}}), apiVersion=old.api_version)
    async with stepping(server, lambda manager, _: manager.factory.informer(new)) as step:
        assert await step.sends(owned_by(owner)) == "apply!"


async def test_owner_is_trusted_if_reading_it_is_forbidden(server, parent):
    """When a patch sets an owner reference and RBAC forbids reading the owner, `Context.patch_object` should assume
    that the owner exists and write the reference.
    """
    server.forbid(SECRETS)
    server.create(CONFIG_MAPS, config_map(namespace="shop"))
    patch = {"metadata": {"ownerReferences": [parent]}}

    async def act(context):
        result = await context.patch_object(CONFIG_MAPS, "c", patch)
        again = {"metadata": patch["metadata"] | {"resourceVersion": result.resource_version}, "data": {"x": "y"}}
        return await context.patch_object(CONFIG_MAPS, "c", again)

    async with stepping(server) as step:
        assert owners(await step(act)) == ["parent"]
    assert step.requests.count("get 403") == 2


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("meanwhile", ["deleted", "recreated", "given an owner", "forbidden", "broken"])
async def test_forbidden_owner_reference_does_not_block_finalizer_removal(server, parent, caplog, meanwhile):
    """When a controller creates a ConfigMap while finalizing a custom resource, and then gets a 403 adding the
    ConfigMap's owner reference, it should still remove its finalizer. After a 500, it should retry the request first.
    """
    Collector(server, WEBSITES, CONFIG_MAPS)
    calls = []

    async def finalize(_, context):
        calls.append(1)
        if len(calls) > 1:
            return
        await context.apply(CONFIG_MAPS, config_map())
        if meanwhile in {"deleted", "recreated"}:
            server.delete(CONFIG_MAPS, "c", namespace="shop")
        if meanwhile == "recreated":
            server.create(CONFIG_MAPS, config_map(namespace="shop"))
        if meanwhile == "given an owner":
            server.patch(CONFIG_MAPS, "c", {"metadata": {"ownerReferences": [parent]}}, namespace="shop")
        if meanwhile in {"forbidden", "broken"}:
            server.faults.add(match(name="c", when=is_write), FORBIDDEN if meanwhile == "forbidden" else BROKEN)

    async with stepping(server, lambda _, controller: controller.finalizer("a.test/f", finalize)):
        await asyncio.sleep(1)
        server.delete(WEBSITES, "a", namespace="shop", propagation="Foreground")
        await asyncio.sleep(5)
    assert server.objects(WEBSITES)[0]["metadata"]["finalizers"] == ["foregroundDeletion"]
    expected = {"deleted": [], "given an owner": [["parent"]], "broken": [["a"]]}.get(meanwhile, [[]])
    assert [owners(one) for one in server.objects(CONFIG_MAPS)] == expected
    assert len(warnings(caplog)) == (meanwhile in {"forbidden", "broken"})
    assert ("gets no owner and will stay" in caplog.text) == (meanwhile == "forbidden")


@pytest.mark.parametrize(("write", "expected"), [("owners", "get, patch!"), ("status", "patch!")])
async def test_finalizer_patches_an_invalid_object_without_reading_it(server, parent, write, expected):
    """When a finalizer function patches an object that failed validation, the patch should be sent without reading that
    object first. If the patch adds an owner reference, only that owner should be read, to check that it exists.
    """
    results = []

    async def finalize(_, context):
        server.requests.clear()
        if write == "owners":
            await context.patch({"metadata": {"ownerReferences": [parent]}})
        else:
            await context.patch_status({"phase": "Deleting"})
        results.append(describe(server.requests))

    server.patch(WEBSITES, "a", {"metadata": {"finalizers": ["a.test/f"]}, "spec": {"wait": "x"}}, namespace="shop")
    server.delete(WEBSITES, "a", namespace="shop")
    invalid = [checks.duration("spec.wait")]
    async with stepping(server, lambda _, controller: controller.finalizer("a.test/f", finalize), checks=invalid):
        await asyncio.sleep(1)
    assert results == [expected]


@pytest.mark.parametrize("is_collected", [True, False])
async def test_apply_does_not_replace_an_existing_controller_reference(server, parent, is_collected):
    """When two successive applies of a ConfigMap name different owners with `controller: true`, the second apply should
    raise ValueError, unless the ConfigMap was deleted in between.
    """
    async with stepping(server) as step:
        await step(owned_by(parent | {"controller": True}))
        successor = server.create(SECRETS, {"metadata": {"name": "successor", "namespace": "shop"}})
        apply = owned_by(reference(successor, controller=True))
        if is_collected:
            server.delete(CONFIG_MAPS, "c", namespace="shop")
            assert owners(await step(apply)) == ["successor"]
        else:
            with pytest.raises(ValueError, match="belongs to another controller: Secret parent"):
                await step(apply)
