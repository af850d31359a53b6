"""Strict validation may reject only a key that the library has guessed. The fake server runs the same checks."""

import uuid

import pytest

from informer import Resource
from tests.controller.writes import lagging_schema
from tests.controller.writes.lagging_schema import GADGET, SCHEMA, reconciling
from tests.crds import crd

pytestmark = [pytest.mark.real, pytest.mark.one_client]


async def new_gadget(core, *, sensitive=False):
    """Install a CRD, create its Gadget `a`, and return the resource and the namespace."""
    group = f"g{uuid.uuid4().hex[:10]}.kube-informer.test"
    resource = Resource(group, "v1", "gadgets", kind="Gadget", sensitive=sensitive)
    await core.install(crd(group=group, schema=SCHEMA), resource)
    namespace = await core.namespace()
    await core.create(resource, GADGET | {"metadata": {"name": "a", "namespace": namespace}})
    return resource, namespace


@pytest.mark.parametrize("sensitive", [False, True], ids=["ordinary", "sensitive"])
@pytest.mark.parametrize("check", lagging_schema.CHECKS)
async def test_only_a_guessed_key_is_rejected(core, check, sensitive):
    """When a CRD lacks fields of a write, the write should fail only if it is an edit or one of them is a guessed key."""
    resource, namespace = await new_gadget(core, sensitive=sensitive)
    async with reconciling(core.client, resource, namespace) as context:
        await check(context, resource)


async def test_only_a_guessed_key_of_a_built_in_kind_is_rejected(core):
    """When a built-in kind lacks fields of a write, the write should fail only if one of them may be a guessed key."""
    async with reconciling(core.client, *await new_gadget(core)) as context:
        await lagging_schema.prune_from_built_in_kind(context)
