"""A verb that implements nothing but its request still gets the safeguards of the pipeline."""

import asyncio
from itertools import count

import pytest

from informer import ApiError
from informer._codec.json_equality import canonical_json
from informer.controller._writes.encode.body import encode_patch
from informer.controller._writes.pipeline import execute
from informer.controller._writes.send.request import Request
from informer.controller._writes.verb import Verb
from tests.controller.operating import CONFIG_MAPS, WEBSITES, config_map, once, operating, owning, reference, website
from tests.controller.writes.stepping import after_writes, warnings


class Trial(Verb):
    def __init__(self, context, patch):
        body = encode_patch(context._reconcile, CONFIG_MAPS, "shop/c", patch)
        super().__init__(context._reconcile, CONFIG_MAPS, "shop/c", body, digest=hash(canonical_json(body)))

    async def request(self, attempt):
        if attempt.base:
            attempt.set_metadata("uid", attempt.base.uid)
        return Request.merge_patch(attempt.body)


@pytest.fixture(autouse=True)
def site(server):
    site = server.create(WEBSITES, website())
    server.create(CONFIG_MAPS, config_map(namespace="shop", ownerReferences=[reference(site)]))
    return site


async def test_new_write_operation_inherits_the_check_for_deleted_owners(server, site):
    """When a patch names a nonexistent object as a ConfigMap's only owner, the write should raise `ApiError`. This test
    defines its own minimal write operation to show that new operations inherit the check.
    """
    patch = {"metadata": {"ownerReferences": [reference(site) | {"name": "gone", "uid": "1"}]}}
    with pytest.raises(ApiError, match="its owner Website gone"):
        await once(server, lambda _, context: execute(Trial(context, patch)))


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("problem", ["fight", "hot loop"])
async def test_new_write_operation_inherits_warnings_about_reverts_and_hot_loops(server, caplog, problem):
    """When a patch keeps being reverted or keeps triggering new reconciles, the controller should warn once. This test
    defines its own minimal write operation to show that new operations inherit these warnings.
    """
    numbers = count()
    if problem == "fight":
        after_writes(server, lambda: server.patch(CONFIG_MAPS, "c", {"data": {"a": "x"}}, namespace="shop"))

    async def reconcile(_, context):
        await execute(Trial(context, {"data": {"a": "ours" if problem == "fight" else str(next(numbers))}}))

    async with operating(server, reconcile, owning()):
        await asyncio.sleep(10 if problem == "fight" else 2)
    (text,) = warnings(caplog)
    assert "'data.a'" in text
    assert ("keeps repeating a write" if problem == "fight" else "causes the next run") in text
