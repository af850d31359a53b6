"""`Context.get` and `Context.resource_for` on a real server."""

import asyncio
import base64
import uuid

import attrs
import pytest
import yaml
from prometheus_client import CollectorRegistry

from informer import ApiError, InformerOptions, QuarantinedError, Resource
from informer.controller import Manager
from informer.resources import SECRETS
from informer.testing import FakeApiServer
from tests.crds import crd
from tests.real.clusters import CRDS, GIVE_UP_SECONDS

pytestmark = pytest.mark.real


@attrs.frozen
class Numbers:
    data: dict[str, int]


async def in_a_reconcile(api, act):
    """Return or raise what a function does with the context of a singleton."""
    result = asyncio.get_running_loop().create_future()

    async def reconcile(context):
        try:
            result.set_result(await act(context))
        except BaseException as error:
            result.set_exception(error)

    options = InformerOptions(registry=CollectorRegistry())
    async with Manager(
        "reads", api=api, leader_election=False, port=None, handle_signals=False, options=options
    ) as manager:
        manager.singleton(reconcile)
        running = asyncio.create_task(manager.run())
        try:
            return await asyncio.wait_for(result, GIVE_UP_SECONDS)
        finally:
            await manager.stop()
            await running


async def test_get_distinguishes_missing_invalid_and_forbidden_objects(core):
    """When `context.get` reads a Secret, it should return None only if the Secret does not exist. If the Secret cannot
    be decoded or RBAC forbids the read, the call should raise.
    """
    namespace, value = await core.namespace(), base64.b64encode(b"hunter2").decode()
    secret = {"metadata": {"name": "s", "namespace": namespace}, "data": {"password": value}}

    async def read(context):
        secrets = await context.resource_for({"apiVersion": "v1", "kind": "Secret"})
        assert (await context.get(secrets, "s", namespace=namespace))["data"] == secret["data"]
        for name in ("missing", "Not a Name", "ü?x=1"):
            assert await context.get(secrets, name, namespace=namespace) is None
        assert await context.get(secrets, "s", namespace="no-such-namespace") is None
        with pytest.raises(QuarantinedError, match=r"data\.password") as caught:
            await context.get(secrets, "s", namespace=namespace, model=Numbers)
        assert value not in str(caught.value)

    async with FakeApiServer([SECRETS]) as server, server.api_client() as api:
        server.create(SECRETS, secret)
        await in_a_reconcile(api, read)
        rules = yaml.safe_load(server.role("reader"))["rules"]
    await core.create(SECRETS, secret)
    await in_a_reconcile(await core.api_client(kubeconfig=await core.account(*rules)), read)

    with pytest.raises(ApiError, match="403 Forbidden"):
        await in_a_reconcile(await core.api_client(kubeconfig=await core.account()), read)
    for unserved in (Resource("nowhere.test", "v1", "things"), Resource("", "v1", "things")):
        with pytest.raises(ApiError, match="404"):
            await in_a_reconcile(core.client, lambda context, one=unserved: context.get(one, "s", namespace=namespace))


@pytest.mark.one_client
async def test_resource_for_matches_kubectl_api_resources(core):
    """When `resource_for` looks up a built-in kind, it should return the same plural and scope as `kubectl
    api-resources`.
    """
    expected = {}
    for group in ("", "apps", "batch", "networking.k8s.io", "rbac.authorization.k8s.io", "storage.k8s.io"):
        for line in (await core.kubectl("api-resources", "--no-headers", f"--api-group={group}")).splitlines():
            plural, *_, api_version, namespaced, kind = line.split()
            expected[api_version, kind] = (plural, namespaced == "true")

    async def ask(context):
        found = {key: await context.resource_for({"apiVersion": key[0], "kind": key[1]}) for key in expected}
        return {key: (resource.plural, resource.namespaced) for key, resource in found.items()}

    assert len(expected) > 30
    assert await in_a_reconcile(core.client, ask) == expected


async def test_new_crd_is_usable_in_the_same_reconcile(cluster):
    """When a reconcile function applies a new CRD or adds a version to one, it should be able to apply a custom
    resource of that kind and version right away.
    """
    group, namespace = f"g{uuid.uuid4().hex[:10]}.kube-informer.test", await cluster.namespace()

    async def install(context):
        versions = {}
        for version in ("v1", "v2"):
            metadata = {"name": version, "namespace": namespace}
            gadget = {"apiVersion": f"{group}/{version}", "kind": "Gadget", "metadata": metadata}
            with pytest.raises(ApiError, match="has no kind 'Gadget'"):
                await context.resource_for(gadget)
            versions[version] = True
            definition = crd(group=group, versions=versions)
            await context.apply(await context.resource_for(definition), definition)
            gadgets = await context.resource_for(gadget)
            made = await context.apply(gadgets, gadget)
            assert (await context.get(gadgets, version, namespace=namespace)).uid == made.uid

    try:
        await in_a_reconcile(cluster.client, install)
    finally:
        await cluster.delete(CRDS, f"gadgets.{group}")
