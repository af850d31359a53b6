"""The requests and errors of `Context.edit`. `tests/models/write/test_overlay.py` covers what is written for an instance."""

import asyncio
import json
import os
from datetime import UTC, datetime

import pytest
from prometheus_client import CollectorRegistry

from informer import ApiError, InformerOptions, QuarantinedError
from informer.controller import Condition, NotLeaderError
from informer.testing import faults, match
from tests.controller.operating import (
    CACHES,
    CONFIG_MAPS,
    LEASES,
    NODES,
    SECRETS,
    WEBSITES,
    config_map,
    once,
    operating,
    owning,
    reference,
    website,
    writes,
)
from tests.controller.writes.concurrent_edits import INITIAL
from tests.controller.writes.generated_edits import GeneratedEdits, each_form, losing_response
from tests.controller.writes.stepping import after_writes, before_writes, describe, stepping, touch, warnings
from tests.controller.writes.test_no_write_is_lost import holding_events
from tests.models.reading import REQUIRED, make

READY = Condition("Ready", True, "Done")
RETRY_LATER = faults.status_answer(504, "Timeout", "try again", retry_after=1)


@pytest.fixture
def shop(server):
    server.create(WEBSITES, website(**INITIAL))
    server.create(CONFIG_MAPS, config_map(namespace="shop"))
    return server


def append_x(obj):
    """Make a change that is not idempotent, so that a repetition shows."""
    obj["data"]["a"] += "x"
    return obj


def editing(change=append_x, **options):
    return lambda context: context.edit(CONFIG_MAPS, "c", change, **options)


def data(server):
    return server.get(CONFIG_MAPS, "c", namespace="shop")["data"]


@pytest.mark.long
@each_form
@pytest.mark.parametrize("seed", range(int(os.environ.get("INFORMER_FAULT_EXAMPLES", "2"))))
async def test_generated_edits(server, form, seed):
    """When random edits meet another writer, a lagging cache, lost responses and cancellation, each should change the
    server's newest object exactly once.
    """
    async with server.api_client() as api:
        await GeneratedEdits(api, WEBSITES, "shop", form, seed).play(40, server, holding_events(server))


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("cache", CACHES)
async def test_one_read_and_at_most_one_write(shop, cache):
    """When an edit meets no conflict, it should read once, and write only the difference, if there is any."""
    read = "get" if cache == "no cache" else "list"
    before = shop.get(CONFIG_MAPS, "c", namespace="shop")
    seen = []
    async with stepping(shop, CACHES[cache]) as step:
        assert await step.sends(editing(lambda obj: seen.append(obj) or obj)) == read
        assert await step.sends(editing()) == f"{read}, patch!"
    assert seen == [before]
    (patch,) = (one for one in shop.requests if one.verb == "patch")
    preconditions = {name: before["metadata"][name] for name in ("uid", "resourceVersion")}
    assert json.loads(patch.body) == {"data": {"a": "bx"}, "metadata": preconditions}
    assert patch.query["fieldValidation"] == "Strict"


async def test_concurrent_edits_take_turns(shop):
    """When twenty reconciles edit one object at once, they should need forty requests."""
    for n in range(19):
        shop.create(WEBSITES, website(f"site-{n}"))
    shop.faults.add(match("patch"), faults.Delay(0.1), times=None)

    async def reconcile(_, context):
        await editing()(context)

    async with operating(shop, reconcile, workers=20):
        await asyncio.sleep(10)
    assert data(shop) == {"a": "b" + "x" * 20}
    assert describe([one for one in shop.requests if one.plural == "configmaps"]) == ", ".join(["get, patch!"] * 20)


async def test_precondition_is_never_dropped(shop):
    """When every attempt meets a conflict, the edit should time out without having overwritten anything."""
    before_writes(shop, lambda: touch(shop), times=None)
    shop.faults.add(match("get", CONFIG_MAPS), faults.Delay(0.7), times=None)
    with pytest.raises(ApiError, match="within 30 s"):
        await in_reconcile(shop, editing())
    assert len(writes(shop)) > 31
    assert data(shop) == {"a": "b"}


async def in_reconcile(server, act):
    async with stepping(server) as step:
        return await step(act)


async def test_retry_after_repeats_an_unstored_edit(shop):
    """When a 5xx with Retry-After has left the object unchanged, the edit should be sent again."""
    shop.faults.add(match("patch"), RETRY_LATER)
    assert (await in_reconcile(shop, editing()))["data"] == {"a": "bx"}


async def test_retry_after_does_not_repeat_a_stored_edit(shop):
    """When a write was stored despite a 5xx with Retry-After, the edit should raise instead of being made twice."""
    shop.faults.add(match("patch"), losing_response(shop, CONFIG_MAPS, "c", RETRY_LATER))
    with pytest.raises(ApiError, match="may have been stored"):
        await in_reconcile(shop, editing())
    assert data(shop) == {"a": "bx"}


@pytest.mark.parametrize("status", [404, 409])
async def test_deleted_or_recreated_object(shop, status):
    """When the object is deleted or recreated between the read and the write, the edit should raise 404 or 409."""

    def interfere():
        shop.delete(CONFIG_MAPS, "c", namespace="shop")
        if status == 409:
            shop.create(CONFIG_MAPS, config_map(namespace="shop"))

    before_writes(shop, interfere)
    with pytest.raises(ApiError) as raised:
        await in_reconcile(shop, editing())
    assert raised.value.status == status
    assert [one["data"] for one in shop.objects(CONFIG_MAPS)] == ([{"a": "b"}] if status == 409 else [])


@pytest.mark.parametrize(
    ("name", "change", "subresource", "error", "message"),
    [
        ("a", lambda _: None, "", TypeError, "must return a dict, not NoneType"),
        ("a", asyncio.sleep, "", TypeError, "not async"),
        ("a", {"spec": {}}, "", TypeError, "must be a function"),
        ("a", lambda obj: {"spec": obj["spec"]}, "", ValueError, "metadata.name"),
        ("a", lambda obj: obj | {"metadata": obj["metadata"] | {"resourceVersion": "0"}}, "", ValueError, "resourceV"),
        ("a", lambda obj: obj | {"status": {"size": 1}}, "", ValueError, "cannot change status"),
        ("a", lambda obj: obj | {"spec": {}}, "status", ValueError, "cannot change spec"),
        ("a", lambda obj: obj.update(spec=obj) or obj, "", ValueError, "circular"),
        ("a", lambda obj: obj["typo"], "", KeyError, "typo"),
        (
            "a",
            lambda obj: obj | {"status": {"conditions": [READY]}},
            "status",
            TypeError,
            "must be a separate argument",
        ),
        ("a", dict, "scale", ValueError, "subresource must be"),
        ("", dict, "", ValueError, "empty"),
        ("shop/a", dict, "", ValueError, "not a valid object name"),
        ("missing", dict, "", ApiError, "not found"),
    ],
)
async def test_mistakes(shop, name, change, subresource, error, message):
    """When a call or its function has a mistake, it should raise an error that names it, and write nothing."""
    with pytest.raises(error, match=message):
        await once(shop, lambda _, context: context.edit(WEBSITES, name, change, subresource=subresource))
    assert writes(shop) == []


async def test_quarantined_secret(shop):
    """When a Secret is invalid for a model, an edit with that model should raise without quoting a value, and an edit
    with a dict should repair it.
    """
    model = make("attrs", data=(dict[str, int], REQUIRED))
    shop.add_resource(SECRETS)
    shop.create(SECRETS, {"metadata": {"name": "s", "namespace": "shop"}, "data": {"a": "aHVudGVy"}})
    async with stepping(shop, owning(SECRETS, model=model)) as step:
        with pytest.raises(QuarantinedError, match=r"data\.a") as raised:
            await step(lambda context: context.edit(SECRETS, "s", lambda obj: obj, model=model))
        assert "aHVudGVy" not in str(raised.value)
        assert not (await step(lambda context: context.edit(SECRETS, "s", lambda obj: obj | {"data": {}}))).get("data")


async def test_fight_is_detected(shop, caplog):
    """When another client keeps reverting an edit, the controller should back off and name the field."""
    after_writes(shop, lambda: shop.patch(WEBSITES, "a", {"spec": {"size": 1}}, namespace="shop"))

    async def reconcile(_, context):
        await context.edit(WEBSITES, "a", lambda obj: obj | {"spec": obj["spec"] | {"size": 2}})

    async with operating(shop, reconcile):
        await asyncio.sleep(30)
    assert len(writes(shop)) < 20
    assert any("spec.size" in line for line in warnings(caplog))


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("subresource", ["", "status"])
async def test_fight_over_another_object_is_detected(shop, caplog, subresource):
    """When another client keeps reverting an edit of another object or its status, the controller should back off."""
    part = subresource or "spec"
    shop.create(WEBSITES, website("b"))

    def revert():
        shop.patch(WEBSITES, "b", {part: {"size": 1}}, namespace="shop")
        touch(shop, WEBSITES, "a")

    async def reconcile(site, context):
        if site.name == "a":
            await context.edit(WEBSITES, "b", lambda obj: obj | {part: {"size": 2}}, subresource=subresource)

    after_writes(shop, revert)
    async with operating(shop, reconcile):
        await asyncio.sleep(30)
    assert len(writes(shop)) < 20
    assert any(f"{part}.size" in line for line in warnings(caplog))


async def test_lease_is_lost_during_the_read(shop):
    """When the Lease is lost during an edit's read, neither that edit nor a later one should be written."""
    shop.faults.add(match("get", CONFIG_MAPS), faults.Delay(20))
    errors = []

    async def reconcile(_, context):
        shop.patch(LEASES, "websites", {"spec": {"holderIdentity": "other"}}, namespace="default")
        for _attempt in range(2):
            try:
                await editing()(context)
            except (asyncio.CancelledError, NotLeaderError) as error:
                errors.append(type(error))

    with pytest.raises(NotLeaderError):
        async with operating(shop, reconcile, manager={"leader_election": True}):
            await asyncio.sleep(60)
    assert errors == [asyncio.CancelledError, NotLeaderError]
    assert data(shop) == {"a": "b"}


async def test_next_reconcile_waits_for_the_cache(shop):
    """When the cache lags behind an edit, the next reconcile should start only once it can see that edit."""
    flowing = holding_events(shop)
    seen = []

    async def reconcile(site, context):
        seen.append("edited" in site["spec"])
        await context.edit(WEBSITES, "a", lambda obj: obj | {"spec": {"edited": True}})

    async with operating(shop, reconcile) as (_, controller):
        await asyncio.sleep(1)
        controller.add("shop/a")
        await asyncio.sleep(5)
        assert seen == [False]
        flowing.set()
        await asyncio.sleep(1)
        assert seen[:2] == [False, True]


@pytest.mark.parametrize(("subresource", "verb"), [("", "patch"), ("status", "patch_status")])
async def test_metrics(shop, subresource, verb):
    """When an edit conflicts, succeeds and is then repeated, it should count as refused, sent and skipped once each."""
    registry = CollectorRegistry()
    before_writes(shop, lambda: touch(shop, WEBSITES, "a"))

    async def act(context):
        fields = {subresource or "spec": {"size": 7}}
        await context.edit(WEBSITES, "a", lambda obj: obj | fields, subresource=subresource)

    async with stepping(shop, manager={"options": InformerOptions(registry=registry)}) as step:
        await step(act)
        await step(act)
    samples = [one for family in registry.collect() for one in family.samples if one.name == "informer_writes_total"]
    counts = {(one.labels["verb"], one.labels["outcome"]): one.value for one in samples if one.value}
    assert counts == {(verb, "refused"): 1, (verb, "sent"): 1, (verb, "skipped"): 1}


async def test_deleted_owner_is_not_written(shop):
    """When an edit adds an owner that no longer exists, it should raise instead of getting the object collected."""
    owner = reference(shop.create(WEBSITES, website("gone")))
    shop.delete(WEBSITES, "gone", namespace="shop")
    with pytest.raises(ApiError, match="409"):
        await in_reconcile(
            shop, editing(lambda obj: obj | {"metadata": obj["metadata"] | {"ownerReferences": [owner]}})
        )
    assert writes(shop) == []


async def test_micro_time(shop):
    """When an edit sets a Lease's time to a whole second, it should send the six digits that the server requires."""
    shop.create(LEASES, {"metadata": {"name": "l", "namespace": "shop"}})
    spec = {"renewTime": datetime(2026, 1, 1, tzinfo=UTC)}
    lease = await once(shop, lambda _, context: context.edit(LEASES, "l", lambda obj: obj | {"spec": spec}))
    assert lease["spec"]["renewTime"].startswith("2026-01-01T00:00:00.000000")


async def test_missing_status_subresource(shop):
    """When the status of an existing object gets a 404, the error should say that the CRD lacks the subresource."""
    shop.faults.add(match(subresource="status"), faults.status_answer(404, "NotFound", 'websites "a" not found'))
    with pytest.raises(ApiError, match="has no `subresources"):
        await once(
            shop,
            lambda _, context: context.edit(
                WEBSITES, "a", lambda obj: obj | {"status": {"a": 1}}, subresource="status"
            ),
        )


async def test_rejected_guess_is_not_learned(shop):
    """When the server has rejected an edit with a guessed key, a later edit should use the spelling of stored objects."""
    model = make("attrs", spec=(make("attrs", pod_cidr=(str, "")), REQUIRED))
    shop.add_resource(NODES)
    shop.create(NODES, {"metadata": {"name": "new"}, "spec": {}})
    shop.create(NODES, {"metadata": {"name": "old"}, "spec": {"podCIDR": "a"}})
    shop.faults.add(match("patch"), faults.status_answer(422, "Invalid", 'unknown field "spec.podCidr"'))

    def change(node):
        node.spec.pod_cidr = "b"
        return node

    async def act(_, context):
        with pytest.raises(ApiError, match="unknown field"):
            await context.edit(NODES, "new", change, model=model)
        await context.get(NODES, "old", model=model)
        return await context.edit(NODES, "new", change, model=model)

    assert (await once(shop, act))["spec"] == {"podCIDR": "b"}
