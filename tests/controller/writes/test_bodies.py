"""The values that an author may pass to a write."""

from __future__ import annotations

import asyncio
from datetime import date
from types import MappingProxyType

import pytest
from kubernetes_asyncio.client import V1ConfigMap, V1ObjectMeta, V1ObjectReference

from informer.controller import Condition
from tests.controller.operating import CONFIG_MAPS, WEBSITES, config_map, once, operating, website


class Text(str):
    """A string as YAML and template libraries return it."""

    __slots__ = ()


@pytest.fixture(autouse=True)
def site(server):
    server.create(WEBSITES, website())


@pytest.mark.parametrize("call", ["apply", "get_or_create", "patch", "patch_status"])
async def test_one_template(server, call):
    """When all runs fill in the same dictionary, each should write what it held at the call."""
    server.create(WEBSITES, website("b"))
    template, creates = config_map(), not call.startswith("patch")
    ran = set()

    async def reconcile(obj, context):
        if obj.name not in ran:
            ran.add(obj.name)
            template["metadata"]["name"] = template["data"]["a"] = obj.name
            await getattr(context, call)(*[CONFIG_MAPS] * creates, template)

    async with operating(server, reconcile):
        await asyncio.sleep(1)
    found = server.objects(CONFIG_MAPS if creates else WEBSITES)
    assert [one.get("status", one)["data"]["a"] for one in found] == ["a", "b"]


async def test_what_the_client_can_send(server):
    """When a patch has values that only the client turns into JSON, it should be sent, and only once."""
    given = {80: Text("a"), "day": date(2020, 1, 2), "of": V1ObjectReference(api_version="v1"), "file": "\udc80"}

    async def act(_, context):
        for _ in range(2):
            await context.patch_status(MappingProxyType({"it": given}), Condition("Ready", True, "Done", None))
            await context.patch({"spec": {"it": given}})
        return len(context.writes)

    assert await once(server, act) == 2
    (found,) = server.objects(WEBSITES)
    expected = {"80": "a", "day": "2020-01-02", "of": {"apiVersion": "v1"}, "file": "?"}
    assert found["spec"]["it"] == found["status"]["it"] == expected


async def test_written_with_another_client(server):
    """When a run knows an object only from a model passed to `wrote`, it should still get the whole of it."""
    made = server.create(CONFIG_MAPS, config_map(namespace="shop"))["metadata"]
    metadata = V1ObjectMeta(name="c", namespace="shop", uid=made["uid"], resource_version=made["resourceVersion"])

    async def act(_, context):
        context.wrote(CONFIG_MAPS, V1ConfigMap(metadata=metadata))
        return await context.get_or_create(CONFIG_MAPS, {"metadata": {"name": "c"}})

    assert (await once(server, act))["data"] == {"a": "b"}
