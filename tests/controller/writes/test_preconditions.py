"""The caller's own preconditions in a patch, and the generation that a condition claims."""

import asyncio

import pytest

from informer import ApiError
from tests.controller.operating import WEBSITES, once, owning, website
from tests.controller.writes.test_status import POOLS, READY


@pytest.fixture(autouse=True)
def objects(server):
    server.add_resource(POOLS)
    server.create(WEBSITES, website())
    server.create(POOLS, website())


def no_cache(_manager, _controller):
    pass


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("target", ["reconciled", "cached", "not cached"])
@pytest.mark.parametrize("call", ["spec", "status", "condition"])
@pytest.mark.parametrize("field", ["uid", "resourceVersion"])
async def test_precondition_beside_the_name_is_kept(server, field, call, target):
    """When a patch has a name and a uid or resourceVersion that the object does not have, it should fail with 409."""
    resource = WEBSITES if target == "reconciled" else POOLS
    outdated = {
        "uid": "another",
        "resourceVersion": server.get(resource, "a", namespace="shop")["metadata"]["resourceVersion"],
    }
    before = server.patch(resource, "a", {"spec": {"size": 1}}, namespace="shop")

    async def act(_, context):
        patch = {"metadata": {"name": "a", field: outdated[field]}, "spec" if call == "spec" else "status": {"size": 2}}
        conditions = [READY] if call == "condition" else []
        await context.patch_object(resource, "a", patch, *conditions, subresource="" if call == "spec" else "status")

    with pytest.raises(ApiError, match="409"):
        await once(server, act, owning(POOLS) if target == "cached" else no_cache)
    assert server.get(resource, "a", namespace="shop") == before


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    ("steps", "generation"),
    [
        ("list change", 1),
        ("get change", 1),
        ("list change label", 1),
        ("list change get", 2),
        ("list resize", 2),
        ("list change resize", 1),
        ("resize change", 2),
        ("change", None),
    ],
)
async def test_condition_claims_only_a_generation_that_was_read(server, steps, generation):
    """When a reconcile sets a condition on another object, its observedGeneration should be that of the newest spec
    which the reconcile has read or written itself, whatever the cache has received since.
    """
    informers = []

    async def act(_, context):
        for step in steps.split():
            match step:
                case "list":
                    informers[0].lister.list()
                case "get":
                    await context.get(POOLS, "a")
                case "change":
                    server.patch(POOLS, "a", {"spec": {"domain": "new.test"}}, namespace="shop")
                    await asyncio.sleep(1)
                case "label":
                    await context.patch_object(POOLS, "a", {"metadata": {"labels": {"a": "b"}}})
                case "resize":
                    await context.patch_object(POOLS, "a", {"spec": {"size": 2}})
        return await context.patch_object(POOLS, "a", {}, READY, subresource="status")

    pool = await once(server, act, lambda manager, _: informers.append(manager.factory.informer(POOLS)))
    assert pool["status"]["conditions"][0].get("observedGeneration") == generation
