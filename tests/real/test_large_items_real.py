"""Lists in which the end of an item can only be found by counting brackets, across chunks that end inside a string."""

import json

import pytest

from informer import ApiListerWatcher, SharedInformer
from informer.resources import CONFIG_MAPS
from tests.crds import crd
from tests.real.clusters import GIVE_UP_SECONDS
from tests.real.test_write_mistakes_real import new_resource

pytestmark = [pytest.mark.real, pytest.mark.one_client]

LINE = "A line of ordinary text, long\n"
DASHBOARD = json.dumps({"panels": [{"id": number, "title": "Requests"} for number in range(17_000)]})


async def assert_synced_whole(core, resource, contents):
    namespace = await core.namespace()
    for number, content in enumerate(contents):
        metadata = {"name": f"item-{number}", "namespace": namespace, "labels": {"large": "yes"}}
        await core.create(resource, {"metadata": metadata, **content})
    source = ApiListerWatcher(core.client, resource, namespace=namespace, label_selector="large")
    async with SharedInformer(source) as informer:
        await informer.wait_for_sync(timeout=GIVE_UP_SECONDS)
        cached = [one.to_dict() for one in sorted(informer.lister.list(), key=lambda one: one.name)]
    assert [{key: one[key] for key in ("data", "spec") if key in one} for one in cached] == contents


@pytest.mark.parametrize("text", [LINE * 30_000, DASHBOARD], ids=["900 kB of text", "600 kB of JSON"])
async def test_large_config_map_syncs(core, text):
    """When the second of four ConfigMaps is large, the informer should sync with all of them whole."""
    await assert_synced_whole(core, CONFIG_MAPS, [{"data": {"file": one}} for one in ("a", text, "c", "d")])


async def test_custom_resources_with_different_fields_sync(core):
    """When every other custom resource has a top-level `data`, the informer should sync with all of them whole."""
    gadgets = new_resource()
    definition = crd(group=gadgets.group)
    schema = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
    definition["spec"]["versions"][0]["schema"] = {"openAPIV3Schema": schema}
    await core.install(definition, gadgets)
    plain = {"spec": {"text": LINE * 100}}
    await assert_synced_whole(core, gadgets, [plain, plain | {"data": {"a": "b"}}] * 3)
