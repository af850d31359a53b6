"""A shared apply remembers its fields in someone else's object while the reconcile function does not reach it."""

import asyncio

import pytest

from informer import checks
from informer.controller import Condition
from tests.controller.operating import CACHES, CONFIG_MAPS, WEBSITES, operating, website


def switching(key, value):
    """Return a reconcile function that applies a shared key while `spec.on` is true, and otherwise patches it away."""

    async def reconcile(site, context):
        if site["spec"]["on"]:
            await context.apply(CONFIG_MAPS, {"metadata": {"name": "c"}, "data": {key: value}}, shared=True)
        else:
            await context.patch_object(CONFIG_MAPS, "c", {"data": {key: None}})

    return reconcile


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("cache", CACHES)
@pytest.mark.parametrize("ttl", ["0s", "1"], ids=["early return", "quarantine"])
async def test_edit_is_reverted_after_calls_that_only_wrote_the_status(server, cache, ttl):
    """When a person edits a shared field while the operator only reports a problem, it should revert that edit once the
    problem is solved.
    """

    async def report(_site, context):
        await context.patch_status({}, Condition("Ready", False, "Invalid"))

    async def reconcile(site, context):
        if site["spec"]["ttl"] == "0s":
            await report(site, context)
        else:
            await context.apply(CONFIG_MAPS, {"metadata": {"name": "c"}, "data": {"ours": "1"}}, shared=True)

    def setup(manager, controller):
        CACHES[cache](manager, controller)
        controller.on_quarantined(report)

    server.create(CONFIG_MAPS, {"metadata": {"name": "c", "namespace": "shop"}, "data": {"theirs": "1"}})
    server.create(WEBSITES, website(ttl="1h"))
    async with operating(server, reconcile, setup, checks=[checks.duration("spec.ttl")]):
        await asyncio.sleep(10)
        server.patch(WEBSITES, "a", {"spec": {"ttl": ttl}}, namespace="shop")
        await asyncio.sleep(10)
        server.patch(CONFIG_MAPS, "c", {"data": {"ours": "edited"}}, namespace="shop")
        server.patch(WEBSITES, "a", {"spec": {"ttl": "1h"}}, namespace="shop")
        await asyncio.sleep(10)
    assert server.get(CONFIG_MAPS, "c", namespace="shop")["data"] == {"theirs": "1", "ours": "1"}


async def test_field_that_the_operator_switches_on_and_off_is_no_fight(server, caplog):
    """When a shared apply and a patch that removes its field take turns as a spec changes, it should report no fight."""
    reconcile = switching("ours", "1")
    server.create(CONFIG_MAPS, {"metadata": {"name": "c", "namespace": "shop"}, "data": {"theirs": "1"}})
    server.create(WEBSITES, website(on=True))
    async with operating(server, reconcile, CACHES["cached"]):
        for on in [False, True] * 10:
            await asyncio.sleep(5)
            server.patch(WEBSITES, "a", {"spec": {"on": on}}, namespace="shop")
    assert "keeps repeating a write" not in caplog.text


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("cache", CACHES)
async def test_value_that_a_person_sets_after_the_operator_removed_its_own_stays(server, cache, caplog):
    """When a patch has removed a shared field and a person has then set it, it should refuse to overwrite that value."""
    reconcile = switching("key", "ours")
    server.create(CONFIG_MAPS, {"metadata": {"name": "c", "namespace": "shop"}, "data": {"theirs": "1"}})
    server.create(WEBSITES, website(on=True))
    async with operating(server, reconcile, CACHES[cache]):
        await asyncio.sleep(10)
        server.patch(WEBSITES, "a", {"spec": {"on": False}}, namespace="shop")
        await asyncio.sleep(10)
        server.patch(CONFIG_MAPS, "c", {"data": {"key": "theirs"}}, namespace="shop")
        server.patch(WEBSITES, "a", {"spec": {"on": True}}, namespace="shop")
        await asyncio.sleep(10)
    assert server.get(CONFIG_MAPS, "c", namespace="shop")["data"] == {"theirs": "1", "key": "theirs"}
    assert "shared=True may only add fields" in caplog.text
