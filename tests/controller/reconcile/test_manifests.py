"""`Context.resource_for`."""

import asyncio

import pytest
from kubernetes_asyncio.client import V1ConfigMap

from informer import ApiError, Resource
from informer._core.errors import is_gone
from informer.resources import CUSTOM_RESOURCE_DEFINITIONS as CRDS
from informer.testing import faults, match
from tests.controller.operating import CONFIG_MAPS, NODES, SECRETS, WEBSITES, website
from tests.controller.writes.stepping import stepping
from tests.crds import GADGETS, crd

GADGET = {"apiVersion": "gadgets.test/v1", "kind": "Gadget", "metadata": {"name": "g"}}
DISCOVERY = match(when=lambda request: request.path == "/apis/gadgets.test/v1")


@pytest.fixture(autouse=True)
def _objects(server):
    for resource in (SECRETS, NODES, CRDS):
        server.add_resource(resource)
    server.create(WEBSITES, website())


def discoveries(server):
    return sum(map(DISCOVERY, server.requests))


async def gadgets_or_error(context):
    try:
        return await context.resource_for(GADGET)
    except ApiError as error:
        return error


async def test_kinds_of_one_api_version_share_a_discovery_request(server):
    """When separate reconciles call `Context.resource_for` with a Node, a Secret and a ConfigMap manifest, one
    discovery request to /api/v1 should serve all three lookups.
    """
    manifests = [{"apiVersion": "v1", "kind": kind} for kind in ("Node", "Secret")]
    manifests.append(V1ConfigMap(api_version="v1", kind="ConfigMap"))
    async with stepping(server) as step:
        found = [await step(lambda context, one=one: context.resource_for(one)) for one in manifests]
    assert found == [NODES, SECRETS, CONFIG_MAPS]
    assert [one.kind for one in found] == ["Node", "Secret", "ConfigMap"]
    assert [request.path for request in server.requests if not request.verb] == ["/api/v1"]


@pytest.mark.long
@pytest.mark.parametrize("fault", [faults.Pass(), faults.status_answer(503, "ServiceUnavailable", "down")])
async def test_failed_discovery_is_rate_limited(server, fault):
    """When a kind is not served or discovery is down, 2,000 calls of `Context.resource_for` in 20 s should send only
    four discovery requests. Once the kind is available, the lookup should succeed.
    """
    server.faults.add(DISCOVERY, fault, times=None)

    async def ask(context):
        errors = []
        for _ in range(20):
            errors += await asyncio.gather(*(gadgets_or_error(context) for _ in range(100)))
            await asyncio.sleep(1)
        return errors

    async with stepping(server) as step:
        errors = await step(ask)
        assert {error.status for error in errors} == {getattr(fault, "status", 404)}
        assert not any(map(is_gone, errors))
        assert discoveries(server) == 4
        server.faults.clear()
        server.add_resource(GADGETS)
        assert await step(gadgets_or_error) == GADGETS


async def test_failed_discovery_does_not_affect_known_kinds(server):
    """When `Context.resource_for` hangs and times out in discovery for an unknown kind, lookups of an already
    discovered kind of the same API version should keep succeeding.
    """
    server.add_resource(GADGETS)

    async def ask(context):
        await context.resource_for(GADGET)
        await asyncio.sleep(10)
        server.faults.add(DISCOVERY, faults.NoAnswer(), times=None)
        missing = asyncio.create_task(context.resource_for(GADGET | {"kind": "Other"}))
        await asyncio.sleep(1)
        assert await context.resource_for(GADGET) == GADGETS
        assert not missing.done()
        with pytest.raises(ApiError, match="Timeout"):
            await missing
        assert await context.resource_for(GADGET) == GADGETS

    async with stepping(server) as step:
        await step(ask)


async def test_removed_kind_is_forgotten_within_five_minutes(server):
    """When a CRD is deleted, `Context.resource_for` should stop using its cached discovery result within five minutes,
    and raise an error that says to install the CRD.
    """
    server.add_resource(GADGETS)
    async with stepping(server) as step:
        assert await step(gadgets_or_error) == GADGETS
        server.remove_resource(GADGETS)
        await asyncio.sleep(300)
        assert "install the kind's CRD first" in str(await step(gadgets_or_error))


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("write", ["apply", "create", "get_or_create"])
async def test_kind_is_usable_in_the_reconcile_that_writes_its_crd(server, write):
    """When `Context.resource_for` fails for an unknown kind and the reconcile then installs the CRD, the same reconcile
    should be able to look up that kind and apply an object of it.
    """
    server.install_crds = True

    async def install(context):
        assert isinstance(await gadgets_or_error(context), ApiError)
        definition = crd()
        definition["metadata"]["ownerReferences"] = []
        await getattr(context, write)(await context.resource_for(definition), definition)
        await context.apply(await context.resource_for(GADGET), GADGET)

    async with stepping(server) as step:
        await step(install)
    assert server.get(GADGETS, "g", namespace="shop")["kind"] == "Gadget"


async def install_and_ask(context, definition=None):
    await context.apply(CRDS, definition or crd(), owned=False)
    return await gadgets_or_error(context)


async def test_waits_until_a_written_crd_is_established(server):
    """When a reconcile applies a CRD and immediately looks up the new kind in API discovery with
    `Context.resource_for`, the lookup should wait until the CRD is established and then succeed.
    """

    def slowly(context):
        asyncio.get_running_loop().call_later(5, server.add_resource, GADGETS)
        return install_and_ask(context)

    async with stepping(server) as step:
        assert await step(slowly) == GADGETS
        before = discoveries(server)
        assert await step(install_and_ask) == GADGETS
    assert discoveries(server) == before <= 8


async def test_gives_up_on_a_crd_that_is_never_established(server):
    """When a reconcile applies a CRD that never becomes established, looking up the new kind in API discovery with
    `Context.resource_for` should fail after 13 s instead of waiting forever.
    """
    async with stepping(server) as step:
        assert "its CRD was not established within 13 s" in str(await step(install_and_ask))
        assert discoveries(server) == 10
        conflict = {"status": {"conditions": [{"type": "NamesAccepted", "status": "False"}]}}
        server.patch(CRDS, "gadgets.gadgets.test", conflict)
        assert "has no kind 'Gadget' in gadgets.test/v1" in str(await step(install_and_ask))
        assert discoveries(server) == 10


@pytest.mark.parametrize("other", [crd(kind="Gizmo"), crd(versions={"v1": False}), crd(group="other.test")])
async def test_does_not_wait_for_an_unrelated_crd(server, other):
    """When a reconcile applies a CRD and then looks up a group, version or kind that this CRD does not serve,
    `Context.resource_for` should raise 404 without waiting for the CRD to be established.
    """
    async with stepping(server) as step:
        assert (await step(lambda context: install_and_ask(context, other))).status == 404
    assert discoveries(server) == 1


async def test_recreated_crd_replaces_the_cached_resource(server):
    """When a namespaced CRD is deleted and a reconcile recreates it as cluster-scoped, `Context.resource_for` should
    return the new scope instead of its cached discovery result.
    """
    server.install_crds = True
    async with stepping(server) as step:
        assert (await step(install_and_ask)).namespaced
        server.delete(CRDS, "gadgets.gadgets.test")
        assert not (await step(lambda context: install_and_ask(context, crd(scope="Cluster")))).namespaced


async def test_resource_lookup_keeps_the_setting_that_hides_values_from_logs(server):
    """When an informer's resource is marked `sensitive=True` to keep its values out of logs, looking up that resource
    by kind with `Context.resource_for` should return it with the same setting.
    """
    sensitive = Resource("gadgets.test", "v1", "gadgets", sensitive=True)
    server.add_resource(GADGETS)
    async with stepping(server, lambda manager, _: manager.factory.informer(sensitive)) as step:
        assert await step(gadgets_or_error) == sensitive


async def test_served_kind_whose_name_ends_in_list_is_found(server):
    """When a manifest has `kind: GadgetList` and the server has a resource of that kind, `Context.resource_for` should
    return `gadgetlists` instead of mistaking the manifest for a list of Gadgets.
    """
    entry = {"namespaced": True, "verbs": ["get"]}
    entries = [entry | {"name": f"{kind.lower()}s", "kind": kind} for kind in ("Gadget", "GadgetList")]
    server.faults.add(DISCOVERY, faults.Answer(200, {"resources": entries}))
    async with stepping(server) as step:
        resource = await step(lambda context: context.resource_for(GADGET | {"kind": "GadgetList"}))
    assert resource.plural == "gadgetlists"


async def test_resource_that_supports_get_is_preferred_if_two_share_a_kind(server):
    """When discovery lists two resources of the same kind, one that supports only `create` and one that supports `get`,
    `Context.resource_for` should return the one that supports `get`.
    """
    entry = {"kind": "Gadget", "namespaced": True}
    entries = [entry | {"name": "builtgadgets", "verbs": ["create"]}, entry | {"name": "gadgets", "verbs": ["get"]}]
    server.faults.add(DISCOVERY, faults.Answer(200, {"resources": entries}))
    async with stepping(server) as step:
        assert await step(gadgets_or_error) == GADGETS


@pytest.mark.quick_cases(3)
@pytest.mark.parametrize(
    ("manifest", "error", "message"),
    [
        (None, TypeError, "skip the empty documents"),
        ("kind: Secret\ndata: hunter2", TypeError, "not str$"),
        ([GADGET], TypeError, "not list"),
        ({"kind": "Secret", "data": "hunter2"}, ValueError, "apiVersion must be a non-empty string$"),
        ({"apiVersion": "v1", "kind": 1}, ValueError, "kind must be a non-empty string"),
        (V1ConfigMap(), ValueError, "apiVersion must be a non-empty string"),
        ({"apiVersion": "v1", "kind": "List", "items": []}, ValueError, "each of its items"),
        ({"apiVersion": "v1", "kind": "ConfigMapList", "items": []}, ApiError, "each of its items"),
        ({"apiVersion": WEBSITES.api_version, "kind": "WebsiteList"}, ApiError, "each of its items"),
        ({"apiVersion": WEBSITES.api_version, "kind": "List"}, ApiError, "each of its items"),
        ({"apiVersion": "v1", "kind": "AllowList"}, ApiError, "install the kind's CRD first"),
        ({"apiVersion": "../api/v1", "kind": "Secret"}, ValueError, "does not have the form"),
        ({"apiVersion": "apps/", "kind": "Deployment"}, ValueError, "does not have the form"),
        ({"apiVersion": "v1", "kind": "configmap"}, ApiError, "did you mean ConfigMap"),
        ({"apiVersion": "apps", "kind": "Deployment"}, ApiError, "check the apiVersion"),
    ],
)
async def test_manifest_without_a_valid_type_is_rejected(server, manifest, error, message):
    """When a manifest is not a single object, or its apiVersion or kind is missing or wrong (such as "configmap"),
    `Context.resource_for` should raise an error that explains the mistake.
    """
    async with stepping(server) as step:
        with pytest.raises(error, match=message):
            await step(lambda context: context.resource_for(manifest))
