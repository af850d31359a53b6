"""The program of the page on creating objects does what the page says."""

import asyncio

import pytest

from informer import ApiError
from informer.resources import CUSTOM_RESOURCE_DEFINITIONS, PODS
from informer.testing import FakeApiServer, faults, match
from tests.controller.managing import Calls
from tests.controller.operating import EVENTS, WEBSITES, operating, website
from tests.controller.writes.stepping import stepping
from tests.crds import GADGETS, crd
from tests.docs.pages import program


async def test_worker_controller_keeps_the_desired_number_of_pods(caplog) -> None:
    """When a pod fails or the desired pod count is lowered, the example controller in docs/writes.md should
    converge on the desired count. A lost response to a pod creation should not cause a duplicate pod, and a negative
    count should delete nothing.
    """
    add_worker_controller = program("writes", "add_worker_controller")["add_worker_controller"]
    async with FakeApiServer([WEBSITES, PODS, EVENTS]) as server:

        def names() -> set[str]:
            return {pod["metadata"]["name"] for pod in server.objects(PODS)}

        server.create(WEBSITES, website(workers=3))
        server.faults.add(match("create", PODS), faults.Cut(after_bytes=1))
        async with operating(server, Calls(), lambda manager, _: add_worker_controller(manager), name="idle"):
            await asyncio.sleep(5)
            first = names()
            assert (
                len(first) == len([one for one in server.requests if one.verb == "create" and one.status == 201]) == 3
            )
            server.patch(PODS, min(first), {"status": {"phase": "Failed"}}, namespace="shop")
            await asyncio.sleep(5)
            assert (len(names()), first - names()) == (3, {min(first)})
            server.patch(WEBSITES, "a", {"spec": {"workers": 1}}, namespace="shop")
            await asyncio.sleep(5)
            assert len(names()) == 1
            server.patch(WEBSITES, "a", {"spec": {"workers": -1}}, namespace="shop")
            await asyncio.sleep(5)
            assert len(names()) == 1
    assert "must not be negative" in caplog.text
    assert "keeps repeating" not in caplog.text


async def test_resource_for_and_delete_raise_404_if_the_crd_was_deleted() -> None:
    """When a CRD has been deleted, `context.resource_for` and `context.delete` should both raise a 404 for its kind,
    which docs/writes.md tells readers to catch.
    """
    async with FakeApiServer([WEBSITES, EVENTS, CUSTOM_RESOURCE_DEFINITIONS], install_crds=True) as server:
        server.create(WEBSITES, website())
        definition = server.create(CUSTOM_RESOURCE_DEFINITIONS, crd())
        server.delete(CUSTOM_RESOURCE_DEFINITIONS, definition["metadata"]["name"])
        async with stepping(server) as step:
            for call in (
                lambda context: context.resource_for({"apiVersion": GADGETS.api_version, "kind": "Gadget"}),
                lambda context: context.delete(GADGETS, "g"),
            ):
                with pytest.raises(ApiError) as raised:
                    await step(call)
                assert raised.value.status == 404
