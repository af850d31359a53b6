"""A write is skipped only if sending it would not change the stored object."""

import asyncio
import json
import os
from unittest.mock import AsyncMock

import pytest
from prometheus_client import CollectorRegistry

from informer import ApiError, InformerFactory, InformerOptions, KubeObject, Resource, checks
from informer.controller._writes.noop import server_side_apply
from informer.testing import FakeApiServer, faults, match
from tests.controller.operating import (
    CONFIG_MAPS,
    SECRETS,
    WEBSITES,
    config_map,
    once,
    operating,
    owning,
    website,
    writes,
)
from tests.controller.writes.judge import Judge

DEPLOYMENTS = Resource("apps", "v1", "deployments", kind="Deployment")


def holding_events(server) -> asyncio.Event:
    """Return a switch without which no watch gets an event."""
    flowing = asyncio.Event()

    async def fault(exchange, proceed):
        async def hold(data, send):
            await flowing.wait()
            await send(data)

        exchange._filters.append(hold)
        await proceed()

    server.faults.add(match("watch"), fault, times=None)
    return flowing


@pytest.mark.long
@pytest.mark.once
@pytest.mark.parametrize("seed", range(int(os.environ.get("INFORMER_FAULT_EXAMPLES", "14"))))
async def test_skipping_noop_writes_gives_the_same_result_as_sending_every_write(server, seed):
    """When an operator makes random writes and skips those that it considers no-ops, its objects should end up the same
    as with a client that sends every write. This holds despite other clients' edits, lagging caches and restarts.
    """
    async with server.api_client() as api:
        judge = Judge(api, WEBSITES, ["shop", "twin"], seed, holding_events(server))
        await judge.play(60)
    assert judge.counts["sent"] > judge.counts["refused"]


@pytest.mark.parametrize("first", ["apply", "wrote", "no answer"])
async def test_patch_back_to_the_stale_cached_value_is_sent(server, first):
    """When a reconcile changes a label from "idle" to "busy" and then patches it back, `Context.patch` should send the
    change back to "idle", although the lagging cache still shows that value.
    """
    server.create(WEBSITES, website() | {"metadata": {"name": "a", "namespace": "shop", "labels": {"state": "idle"}}})
    busy = {"metadata": {"name": "a", "labels": {"state": "busy"}}}

    async def stored_in_silence(exchange, _proceed):
        server.patch(WEBSITES, "a", busy, namespace="shop")
        await faults.Answer(504)(exchange, _proceed)

    async def act(_, context):
        with server.drop_events():
            if first == "apply":
                await context.apply(WEBSITES, busy)
            elif first == "wrote":
                context.wrote(WEBSITES, server.patch(WEBSITES, "a", busy, namespace="shop"))
            else:
                server.faults.add(match("patch"), stored_in_silence)
                with pytest.raises(ApiError, match="504"):
                    await context.patch(busy)
            await context.patch({"metadata": {"labels": {"state": "idle"}}})

    await once(server, act)
    assert server.objects(WEBSITES)[0]["metadata"]["labels"] == {"state": "idle"}


@pytest.mark.long
@pytest.mark.parametrize(
    "options", [{}, {"adopt": False}, {"owned": False, "adopt": False}, {"shared": True, "adopt": False}], ids=str
)
async def test_noop_applies_are_skipped_and_counted_after_a_restart(server, options):
    """When an operator restarts, it should send only the applies that change something, and count the others as skipped."""
    server.create(WEBSITES, website())
    registry, heads = CollectorRegistry(), set()

    async def restart(**data):
        async def reconcile(_, context):
            found = await context.apply(CONFIG_MAPS, config_map() | {"data": data}, **options)
            heads.add((found.get("apiVersion"), found.get("kind")))

        before = len(writes(server))
        async with operating(server, reconcile, owning(), manager={"options": InformerOptions(registry=registry)}):
            await asyncio.sleep(1)
        return len(writes(server)) - before

    def count(outcome):
        labels = {"manager": "websites", "resource": "configmaps.v1", "verb": "apply", "outcome": outcome}
        return registry.get_sample_value("informer_writes_total", labels)

    assert await restart(a="1", b="1") == 1
    skipped = count("skipped") or 0
    server.patch(CONFIG_MAPS, "c", {"data": {"note": "by a person"}}, namespace="shop")
    assert (await restart(a="1", b="1"), count("skipped") - skipped) == (0, 1)
    assert [await restart(a="2", b="1"), await restart(a="2"), await restart(a="2", note="by a person")] == [1, 1, 1]
    server.faults.add(match("patch"), faults.status_answer(403, "Forbidden", "no"))
    await restart(a="3")
    assert (count("sent"), count("refused")) == (5, 1)
    assert heads == {("v1", "ConfigMap")}


async def test_stale_uid_of_an_unwatched_object_does_not_block_a_delete(server):
    """When another client has recreated a ConfigMap that no informer watches, `Context.delete` should delete the new
    ConfigMap, although an earlier reconcile saw the old UID.
    """
    server.create(WEBSITES, website())

    async def reconcile(obj, context):
        if "size" in obj["spec"]:
            await context.delete(CONFIG_MAPS, "c", foreign=True)
        else:
            await context.get_or_create(CONFIG_MAPS, config_map())

    async def created_in_silence(exchange, proceed):
        server.create(CONFIG_MAPS, config_map(namespace="shop"))
        await faults.Answer(504)(exchange, proceed)

    server.faults.add(match("patch"), created_in_silence)
    async with operating(server, reconcile):
        await asyncio.sleep(5)
        server.delete(CONFIG_MAPS, "c", namespace="shop")
        server.create(CONFIG_MAPS, config_map(namespace="shop"))
        server.patch(WEBSITES, "a", {"spec": {"size": 1}}, namespace="shop")
        await asyncio.sleep(1)
    assert server.objects(CONFIG_MAPS) == []


@pytest.mark.parametrize("cached", [True, False])
async def test_repeated_patch_is_skipped_only_if_the_object_is_cached(server, cached):
    """When `Context.patch_object` is called twice with the same Deployment patch, it should skip the second request
    only if an informer caches Deployments.
    """
    server.add_resource(DEPLOYMENTS)
    server.create(WEBSITES, website())
    server.create(DEPLOYMENTS, {"metadata": {"name": "d", "namespace": "other"}, "spec": {"replicas": 1}})
    patches = {
        "": {"spec": {"paused": True}},
        "status": {"status": {"replicas": 1}},
        "scale": {"spec": {"replicas": 3}},
    }

    async def act(_, context):
        for subresource, patch in patches.items():
            for _ in range(2):
                await context.patch_object(DEPLOYMENTS, "d", patch, namespace="other", subresource=subresource)
                await asyncio.sleep(0.1)
        assert len(writes(server)) == (3 if cached else 6)
        for subresource, patch in patches.items():
            with pytest.raises(ApiError, match="404"):
                await context.patch_object(DEPLOYMENTS, "d", patch, subresource=subresource)
        for subresource, text in (
            ("status", "must have the form"),
            ("scale", "must have the form"),
            ("log", "must be"),
        ):
            with pytest.raises(ValueError, match=text):
                await context.patch_object(DEPLOYMENTS, "d", {"replicas": 1}, subresource=subresource)

    await once(server, act, owning(DEPLOYMENTS if cached else CONFIG_MAPS))
    (found,) = server.objects(DEPLOYMENTS)
    assert (found["spec"], found["status"]) == ({"paused": True, "replicas": 3}, {"replicas": 1})


async def test_next_reconcile_waits_for_the_cache_to_see_a_scale(server):
    """When a reconcile scales a Deployment through /scale and the watch event is delayed, the next reconcile should
    wait until the cache has the new `spec.replicas`.
    """
    server.add_resource(DEPLOYMENTS)
    server.create(WEBSITES, website())
    server.create(DEPLOYMENTS, {"metadata": {"name": "d", "namespace": "shop", "labels": {"a": "b"}}, "spec": {}})
    flowing, seen = holding_events(server), []
    flowing.set()

    async def reconcile(_, context):
        seen.append(manager.factory.informer(DEPLOYMENTS, label_selector="a=b").lister.get("shop/d")["spec"])
        if len(seen) == 1:
            flowing.clear()
            asyncio.get_running_loop().call_later(2, flowing.set)
            await context.patch_object(DEPLOYMENTS, "d", {"spec": {"replicas": 3}}, subresource="scale")
            controller.add("shop/a")

    async with operating(server, reconcile, owning(DEPLOYMENTS, label_selector="a=b")) as (manager, controller):
        await asyncio.sleep(5)
    assert seen[1:] == [{"replicas": 3}]


@pytest.mark.parametrize("subresource", ["", "status"])
async def test_recreated_object_is_not_patched(server, subresource):
    """When another client has deleted and recreated an object and the cache still holds the old one,
    `Context.patch_object` should raise ApiError and leave the new object unchanged.
    """
    for name in "ab":
        server.create(WEBSITES, website(name))

    async def reconcile(obj, context):
        if obj.name == "a":
            with server.drop_events():
                server.delete(WEBSITES, "b", namespace="shop")
                server.create(WEBSITES, website("b"))
            with pytest.raises(ApiError, match="created again"):
                await context.patch_object(WEBSITES, "b", {subresource or "spec": {"x": 1}}, subresource=subresource)
            done.append(obj.name)

    done = []
    async with operating(server, reconcile):
        await asyncio.sleep(1)
    found = server.get(WEBSITES, "b", namespace="shop")
    assert (done, found["spec"], found.get("status")) == (["a"], {"domain": "b.test"}, None)


async def test_reading_one_cluster_and_writing_to_another_is_logged(server, caplog):
    """When a controller's informer watches one API server but its Manager writes to another, the library should log one
    message that names both URLs.
    """
    async with FakeApiServer([WEBSITES]) as other:
        for source, lines in ((server, 0), (other, 1)):
            async with source.api_client() as api, InformerFactory(api) as factory:
                async with operating(server, AsyncMock()) as (manager, _):
                    manager.controller(
                        factory.informer(WEBSITES, checks=[checks.duration("spec.x")]), AsyncMock(), name="x"
                    )
            assert len(caplog.messages) == lines
        assert f"from {other.url}, but its writes go to {server.url}" in caplog.text


async def test_string_data_patch_corrects_drift_every_time(server):
    """When every reconcile sets a Secret value by patching `stringData` and a user keeps overwriting that value, the
    controller should restore its own value each time.
    """
    server.add_resource(SECRETS)
    server.create(SECRETS, {"metadata": {"name": "s", "namespace": "shop"}})
    server.create(WEBSITES, website())

    async def reconcile(_, context):
        await context.patch_object(SECRETS, "s", {"stringData": {"a": "b"}})

    async with operating(server, reconcile, owning(SECRETS)):
        for number in range(4):
            server.patch(SECRETS, "s", {"data": {"a": "eA=="}}, namespace="shop")
            await asyncio.sleep(1)
            server.patch(WEBSITES, "a", {"metadata": {"labels": {"n": str(number)}}}, namespace="shop")
            await asyncio.sleep(5)
            assert server.objects(SECRETS)[0]["data"] == {"a": "Yg=="}


@pytest.mark.parametrize(("theirs", "same"), [({}, False), ({"f:podSelector": {"f:matchLabels": {}}}, True)])
def test_labels_added_to_an_empty_selector_can_count_as_drift(theirs, same):
    """When an operator has applied `podSelector: {}` and labels later appear in the selector, the library should treat
    them as drift, unless managedFields attributes them to another field manager.
    """

    def policy_with(selector, others):
        entries = [
            {"manager": "ours", "operation": "Apply", "fieldsV1": {"f:spec": {"f:podSelector": {}}}},
            {"manager": "theirs", "operation": "Update", "fieldsV1": {"f:spec": others}},
        ]
        policy = {"metadata": {"name": "p", "managedFields": entries}, "spec": {"podSelector": selector}}
        return KubeObject.parse(json.dumps(policy).encode())

    for stored in ({}, {"default": 1, "matchLabels": {}}):
        before = server_side_apply.fingerprint(policy_with(stored, {}), "ours")
        after = policy_with(stored | {"matchLabels": {"a": "b"}}, theirs)
        assert server_side_apply.is_unchanged(after, "ours", before) is same
