"""`Controller.owns` also matches the references to a deleted predecessor of an object.

`tests/real/test_silent_losses_real.py` recreates an owner with kubectl, beside the real garbage collector.
"""

import asyncio
from unittest import mock

import pytest

from informer import KubeObject, Resource
from tests.controller.managing import Calls, managing, named
from tests.controller.operating import CONFIG_MAPS, WEBSITES, reference, website

WITHOUT_KIND = Resource.parse("websites.v1.example.test")
MISSPELLED = Resource("example.test", "v1", "websites", kind="Websites")


@pytest.mark.long
@pytest.mark.parametrize(
    ("resource", "options", "kind", "counts"),
    [
        (WEBSITES, {}, "Website", True),
        (WEBSITES, {}, "website", True),
        (WEBSITES, {}, "Deployment", False),
        (WEBSITES, {"metadata_only": True}, "Website", True),
        (WEBSITES, {"metadata_only": True}, "Deployment", False),
        (WITHOUT_KIND, {}, "Website", True),
        (WITHOUT_KIND, {}, "Deployment", False),
        (WITHOUT_KIND, {"metadata_only": True}, "Website", True),
        (MISSPELLED, {}, "Website", True),
    ],
)
async def test_dependent_of_a_predecessor_triggers_a_reconcile(server, resource, options, kind, counts):
    """When a dependent of a deleted namesake is collected, it should trigger a reconcile if that had the same kind."""
    former = reference(server.create(WEBSITES, website()), kind=kind, uid="of-the-predecessor")
    server.create(CONFIG_MAPS, named("shop/c", ownerReferences=[former]))
    calls = Calls()
    async with managing(server.api_client()) as manager:
        controller = manager.controller(manager.factory.informer(resource, **options), calls)
        controller.owns(manager.factory.informer(CONFIG_MAPS))
        await asyncio.sleep(5)
        calls.clear()
        server.delete(CONFIG_MAPS, "c", namespace="shop")
        await asyncio.sleep(5)
    assert calls == ["shop/a"] * counts


async def test_many_references_scan_the_owner_once(server):
    """When several objects have 3,000 references to predecessors, their events should cost one scan of the owner."""
    owner = server.create(WEBSITES, website())
    references = [reference(owner, uid=f"former-{number}") for number in range(1000)]
    calls = Calls()
    async with managing(server.api_client()) as manager:
        manager.controller(manager.factory.informer(WITHOUT_KIND), calls).owns(manager.factory.informer(CONFIG_MAPS))
        await asyncio.sleep(5)
        with mock.patch.object(KubeObject, "get", autospec=True, side_effect=KubeObject.get) as get:
            for name in "bcd":
                server.create(CONFIG_MAPS, named(f"shop/{name}", ownerReferences=references))
                await asyncio.sleep(5)
    scans = [call.args[0].key for call in get.call_args_list if call.args[1] == "kind"]
    assert (scans, calls) == (["shop/a"], ["shop/a"] * 4)
