"""A patch raises if the server would ignore its status, or the metadata beside a status."""

import pytest
from kubernetes_asyncio.client import CoreV1Api

from informer.resources import DEPLOYMENTS, PODS
from tests.controller.operating import WEBSITES, once, owning, website
from tests.controller.writes import ignored_fields
from tests.controller.writes.ignored_fields import STATUS
from tests.controller.writes.stepping import stepping
from tests.crds import GADGETS


@pytest.fixture
def server(server):
    server.create(WEBSITES, website())
    return server


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("resource", [WEBSITES, GADGETS], ids=["cached", "not cached"])
@pytest.mark.parametrize(
    "check", [ignored_fields.check_status_in_a_patch, ignored_fields.check_labels_in_a_status_patch]
)
async def test_ignored_change_is_refused(server, resource, check):
    """When a patch changes a field that its endpoint ignores, it should raise, unless it only carries that field along."""
    server.add_resource(GADGETS)
    async with stepping(server) as step:
        await step(lambda context: check(context, resource))


async def test_built_in_kind_has_its_own_rule(server):
    """When a status patch of a built-in kind changes metadata, it should raise only if that kind ignores the change."""
    server.add_resource(DEPLOYMENTS)
    await once(server, lambda _, context: ignored_fields.check_metadata_of_a_deployment(context, DEPLOYMENTS))


async def test_status_of_the_reconciled_object(server):
    """When `patch` sets the status, it should raise. A whole copy with a changed spec should cost only its one request."""
    async with stepping(server) as step:
        with pytest.raises(ValueError, match="patch_status"):
            await step(lambda context: context.patch(STATUS))
        await step(lambda context: context.patch_status({"size": 1}))
        assert (
            await step.sends(lambda context: context.patch(context.object.to_dict() | {"spec": {"a": 1}})) == "patch!"
        )


async def test_copy_in_a_class_of_the_client(server):
    """When a whole `V1Pod` is patched, its status should count as unchanged although the client has reformatted it."""
    server.add_resource(PODS)
    condition = {"type": "Ready", "status": "True", "lastProbeTime": None, "lastTransitionTime": "2030-01-01T00:00:00Z"}
    server.create(PODS, {"metadata": {"name": "p", "namespace": "shop"}, "status": {"conditions": [condition]}})
    async with server.api_client() as api:
        pod = await CoreV1Api(api).read_namespaced_pod("p", "shop")
    pod.metadata.labels = {"a": "b"}
    assert (await once(server, lambda _, context: context.patch_object(PODS, "p", pod))).metadata.labels == {"a": "b"}


async def test_kind_without_the_subresource(server):
    """When a kind has no status subresource, a patch and an edit should store its status, and a repeat should be free."""
    server.add_resource(GADGETS, status=False)
    server.create(GADGETS, {"metadata": {"name": "g", "namespace": "shop"}})
    async with stepping(server, owning(GADGETS)) as step:
        sent = [await step.sends(lambda context: context.patch_object(GADGETS, "g", STATUS)) for _ in range(2)]
        assert sent == ["patch", ""]
        edited = await step(lambda context: context.edit(GADGETS, "g", lambda obj: obj | {"status": {"size": 3}}))
    assert edited["status"] == {"size": 3}
