"""Smaller rules of writing: condition times, metric labels, who may share an object, and what a fight's warning says."""

from __future__ import annotations

import asyncio
import logging

import pytest
from prometheus_client import CollectorRegistry

from informer import ApiError, InformerOptions
from informer.controller import Condition
from tests.controller.operating import (
    CONFIG_MAPS,
    EVENTS,
    WEBSITES,
    config_map,
    operating,
    owners,
    owning,
    reference,
    website,
)
from tests.controller.writes.stepping import after_writes, stepping, warnings

LONG_AGO = "2001-01-01T00:00:00Z"


@pytest.fixture(autouse=True)
def site(server):
    return server.create(WEBSITES, website())


def applying(body=None, **options):
    return lambda context: context.apply(CONFIG_MAPS, body or config_map(), **options)


async def test_transition_times(server):
    """When a condition is set again, lastTransitionTime should change only if the status does."""
    stored = [{"type": name, "status": "True", "lastTransitionTime": LONG_AGO} for name in "AB"]
    server.patch(WEBSITES, "a", {"status": {"conditions": stored}}, namespace="shop")
    async with stepping(server) as step:
        await step(lambda context: context.patch_status({}, Condition("A", True, "R"), Condition("B", False, "R")))
    conditions = server.objects(WEBSITES)[0]["status"]["conditions"]
    assert [one["lastTransitionTime"] == LONG_AGO for one in conditions] == [True, False]


async def test_labels_and_types(server):
    """When writes are made, each should be counted under its verb, an Event be Normal, and a read stay in its namespace."""
    registry = CollectorRegistry()

    async def act(context):
        context.event("Said", "hello")
        await context.patch({"spec": {"size": 1}})
        await context.patch_status({"a": 1})
        server.create(CONFIG_MAPS, config_map(namespace="shop"))
        await applying(adopt=True)(context)

    async with stepping(server, manager={"options": InformerOptions(registry=registry)}) as step:
        await step(act)
    samples = [one for family in registry.collect() for one in family.samples if one.name == "informer_writes_total"]
    assert {one.labels["verb"] for one in samples} == {"patch", "patch_status", "apply"}
    assert [one["type"] for one in server.objects(EVENTS)] == ["Normal"]
    assert {one.namespace for one in server.requests if "fieldSelector" in one.query and one.verb == "list"} == {"shop"}


async def test_a_further_owner(server, site):
    """When an apply only adds a non-controlling owner to another controller's object, only adopt=False should reject it."""
    controller = reference(server.create(WEBSITES, website("b")), controller=True)
    server.create(CONFIG_MAPS, config_map(namespace="shop", ownerReferences=[controller]))
    body = config_map(ownerReferences=[reference(site)])
    async with stepping(server) as step:
        with pytest.raises(ValueError, match="another controller"):
            await step(applying(body, adopt=False))
        assert sorted(owners(await step(applying(body)))) == ["a", "b"]


async def test_what_shared_fields_entitle_to(server):
    """When an object is a person's, adopt=False should reject a shared apply, and our shared fields should not make it ours."""
    server.create(CONFIG_MAPS, config_map(namespace="shop"))
    async with stepping(server) as step:
        with pytest.raises(ValueError, match="has not made it"):
            await step(applying(shared=True, adopt=False))
        await step(applying(shared=True))
        with pytest.raises(ValueError, match="has not made it"):
            await step(applying(adopt=False))


async def test_a_child_of_a_terminating_owner(server):
    """When a finalizer creates an object during a background deletion, the object should have its owner at once."""
    seen = []

    async def finalize(_, context):
        seen.append(owners(await applying()(context)))

    async with stepping(server, lambda _, controller: controller.finalizer("a.test/f", finalize)):
        await asyncio.sleep(1)
        server.delete(WEBSITES, "a", namespace="shop")
        await asyncio.sleep(1)
    assert seen == [["a"]]


async def test_owners_in_other_places(server):
    """When a singleton names an owner, or a reconcile names one in the object's other namespace, it should be accepted."""
    owner = reference(server.create(WEBSITES, {"metadata": {"name": "b", "namespace": "other"}}))

    def body(name):
        return config_map(name, namespace="other", ownerReferences=[owner])

    async def everything(context):
        await context.apply(CONFIG_MAPS, body("d"))

    async with stepping(server, lambda manager, _: manager.singleton(everything)) as step:
        await step(applying(body("c")))
    assert [owners(one) for one in server.objects(CONFIG_MAPS)] == [["b"], ["b"]]


async def test_a_reported_write_proves_nothing(server):
    """When another client's response lacks a field, a patch that removes that field should still be sent."""

    async def act(context):
        response = server.patch(WEBSITES, "a", {"spec": {"size": 1}}, namespace="shop")
        context.wrote(WEBSITES, response | {"spec": {}})
        await context.patch({"spec": {"size": None}})

    async with stepping(server) as step:
        assert await step.sends(act) == "patch"


async def test_responses_out_of_order(server):
    """When an older response is reported after a newer one, a cache that has only the older write should prove nothing."""
    server.create(CONFIG_MAPS, config_map(namespace="shop"))

    async def act(context):
        older = server.patch(CONFIG_MAPS, "c", {"data": {"a": "1"}}, namespace="shop")
        await asyncio.sleep(1)
        with server.drop_events():
            context.wrote(CONFIG_MAPS, server.patch(CONFIG_MAPS, "c", {"data": {"a": "2"}}, namespace="shop"))
        context.wrote(CONFIG_MAPS, older)
        await context.patch_object(CONFIG_MAPS, "c", {"data": {"a": "1"}})

    async with stepping(server, owning()) as step:
        assert await step.sends(act) == "patch"


async def test_applying_a_recreated_reconciled_object(server):
    """When the reconciled object was recreated and the cache knows, an apply of it should leave the new one alone."""

    async def act(context):
        server.delete(WEBSITES, "a", namespace="shop")
        server.create(WEBSITES, website())
        await asyncio.sleep(1)
        await context.apply(WEBSITES, {"metadata": {"name": "a", "labels": {"a": "b"}}})

    async with stepping(server) as step:
        with pytest.raises(ApiError, match="created again"):
            await step(act)


async def test_removing_the_orphan_finalizer_on_purpose(server):
    """When the caller has seen `orphan` on another object and leaves it out, the patch should remove it."""
    server.finish_deletions = False
    server.create(CONFIG_MAPS, config_map(namespace="shop", finalizers=["a.test/f", "orphan"]))
    async with stepping(server, owning()) as step:
        patch = {"metadata": {"finalizers": ["a.test/f"]}}
        result = await step(lambda context: context.patch_object(CONFIG_MAPS, "c", patch))
    assert list(result.metadata.finalizers) == ["a.test/f"]


async def test_a_fight_over_the_own_spec(server, caplog):
    """When the fight is over the reconciled object's own spec, the opponent's edits should not end the backoff."""
    after_writes(server, lambda: server.patch(WEBSITES, "a", {"spec": {"size": 2}}, namespace="shop"), name="a")

    async def reconcile(_, context):
        await context.patch({"spec": {"size": 1}})

    async with operating(server, reconcile):
        await asyncio.sleep(10)
    assert len([one for one in server.requests if one.verb == "patch"]) <= 8
    (text,) = warnings(caplog)
    assert "kubectl get websites.v1.example.test " in text


async def test_a_repair_every_few_minutes(server, caplog):
    """When a write is undone only every two minutes, it should not count as a fight and delay the next reconcile."""
    async with stepping(server, owning()) as step:
        for _ in range(7):
            await step(applying())
            server.delete(CONFIG_MAPS, "c", namespace="shop")
            await asyncio.sleep(61)
    assert [record for record in caplog.records if record.levelno >= logging.WARNING] == []
