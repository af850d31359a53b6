"""Strict validation may reject only a key that the library has guessed."""

import asyncio

import pytest

from informer import ApiError, Resource
from informer.resources import CUSTOM_RESOURCE_DEFINITIONS
from informer.testing import faults, match
from tests.controller.writes import lagging_schema
from tests.controller.writes.guessed_keys import POD_TEMPLATES
from tests.controller.writes.lagging_schema import GADGET, READY, SCHEMA, instance, operating, reconciling
from tests.controller.writes.stepping import is_write, warnings
from tests.crds import GADGETS, crd, knows_built_in_fields

SECRET_GADGETS = Resource("gadgets.test", "v1", "gadgets", kind="Gadget", sensitive=True)


@pytest.fixture
async def api(server):
    for resource in (GADGETS, POD_TEMPLATES, CUSTOM_RESOURCE_DEFINITIONS):
        server.add_resource(resource)
    server.create(CUSTOM_RESOURCE_DEFINITIONS, crd(schema=SCHEMA))
    server.create(GADGETS, GADGET)
    async with server.api_client() as client:
        yield client


def validations(server):
    return [request.query.get("fieldValidation") for request in server.requests if is_write(request)]


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("resource", [GADGETS, SECRET_GADGETS], ids=["ordinary", "sensitive"])
@pytest.mark.parametrize("check", lagging_schema.CHECKS)
async def test_only_a_guessed_key_is_rejected(api, check, resource):
    """When a CRD lacks fields of a write, the write should fail only if it is an edit or one of them is a guessed key."""
    async with reconciling(api, resource, "default") as context:
        await check(context, resource)


@knows_built_in_fields
async def test_only_a_guessed_key_of_a_built_in_kind_is_rejected(api):
    """When a built-in kind lacks fields of a write, the write should fail only if one of them may be a guessed key."""
    async with reconciling(api, GADGETS, "default") as context:
        await lagging_schema.prune_from_built_in_kind(context)


async def test_second_request_is_needed_only_for_a_new_key(api, server, caplog):
    """When the server prunes a field, it should be logged, and a key that is stored should need no strict request."""
    async with reconciling(api, GADGETS, "default") as context:
        for replicas in (1, 2):
            await context.patch_status(instance(ready_replicas=replicas), READY)
    assert validations(server) == ["Strict", None, None]
    (warning,) = warnings(caplog)
    assert 'unknown field "status.conditions[0].observedGeneration"' in warning


async def test_operator_comes_to_rest(api, server):
    """When the condition of every reconcile is pruned, the operator should store the status and then stop writing."""

    async def reconcile(_, context):
        await context.patch_status(instance(ready_replicas=2), READY)

    async with operating(api, GADGETS, "default", reconcile):
        await asyncio.sleep(3600)
    assert server.get(GADGETS, "a", namespace="default")["status"]["readyReplicas"] == 2
    assert validations(server) == ["Strict", None, None]  # the last one is from the reconcile that the write has caused


async def test_attribute_that_is_none_needs_no_validation(api, server):
    """When the only guessed key has None as its value, the request should not be strict."""
    async with reconciling(api, GADGETS, "default") as context:
        await context.patch_status(instance(pod_ip=None), READY)
    assert validations(server) == [None]


async def test_other_error_is_not_retried(api, server):
    """When a strict request fails for another reason than unknown fields, it should not be sent again."""
    server.faults.add(match(when=is_write), faults.status_answer(422, "Invalid", "status.podIp: Required"), times=1)
    async with reconciling(api, GADGETS, "default") as context:
        with pytest.raises(ApiError, match="422"):
            await context.patch_status(instance(pod_ip="10.0.0.1"), READY)
    assert validations(server) == ["Strict"]


async def test_map_key_of_a_sensitive_resource_is_not_printed(api, caplog):
    """When a patch of a sensitive resource has an unknown field inside a map, nothing should show the map's key."""
    async with reconciling(api, SECRET_GADGETS, "default") as context:
        with pytest.raises(ApiError) as raised:
            await context.patch_status(instance(zones={"hunter2": instance(pod_ip="10.0.0.1")}))
        await context.patch_status(instance(zones={"hunter2": instance(node_name="n", role="r")}))
    assert 'unknown field "….role"' in caplog.text
    assert "hunter2" not in f"{raised.value} {raised.value!r} {raised.value.causes} {caplog.text}"
