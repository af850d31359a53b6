"""Numeric quantities in the clients' classes, with the API server as the judge."""

import asyncio
import importlib
import json

import pytest
from prometheus_client import CollectorRegistry

from eviction import Requeue
from informer import InformerOptions, Metadata, Resource
from informer._models.introspection.quantity_fields import quantity_keys
from informer.controller import Manager
from tests.models.reading import REQUIRED, make
from tests.real.clusters import GIVE_UP_SECONDS

pytestmark = pytest.mark.real

POD_TEMPLATES = Resource("", "v1", "podtemplates", kind="PodTemplate")
QUANTITY = '"#/definitions/io.k8s.apimachinery.pkg.api.resource.Quantity"'


def class_name(definition):
    """Return the clients' name for a definition such as `io.k8s.api.core.v1.Pod`."""
    *_, version, kind = definition.split(".")
    return version.capitalize() + kind


@pytest.mark.one_client
async def test_every_quantity_of_the_server_is_known(core):
    """When the server's OpenAPI document declares a field as a Quantity, the library should know that field."""
    definitions = (await core.request("GET", "/openapi/v2"))["definitions"]
    declared = {
        (class_name(name), key)
        for name, schema in definitions.items()
        for key, field in schema.get("properties", {}).items()
        if QUANTITY in json.dumps(field)
    }
    assert ("V1ResourceRequirements", "limits") in declared
    assert [(name, key) for name, key in declared if key not in quantity_keys(type(name, (), {}))] == []


@pytest.mark.parametrize("call", ["edit", "apply", "child"])
async def test_numeric_quantities_are_reconciled_and_writes_settle(core, call):
    """When a custom resource's pod template has numeric quantities, it should be reconciled. Writing another field, or
    applying the template to a child, should leave the stored numbers alone, and the write should not be repeated.
    """
    client = importlib.import_module(f"{core.package}.client")
    spec = make("attrs", template=(client.V1PodTemplateSpec, REQUIRED))
    model = make("attrs", metadata=(Metadata, REQUIRED), spec=(spec, REQUIRED))
    widgets, namespace = await core.widgets(), await core.namespace()
    container = {"name": "main", "image": "old", "resources": {"limits": {"cpu": 0.5, "nvidia.com/gpu": 1}}}
    stored = {"template": {"spec": {"containers": [container]}}}
    await core.create(widgets, {"metadata": {"name": "it", "namespace": namespace}, "spec": stored})
    registry, seen, done = CollectorRegistry(), [], asyncio.Event()

    def change(widget):
        widget.spec.template.spec.containers[0].image = "new"
        return widget

    async def reconcile(widget, context):
        if call == "edit":
            await context.edit(widgets, "it", change, model=model)
        elif call == "apply":
            await context.apply(widgets, {"metadata": {"name": "it"}, "spec": change(widget).spec}, adopt=True)
        else:
            await context.apply(POD_TEMPLATES, {"metadata": {"name": "it"}, "template": widget.spec.template})
        seen.append(widget.spec.template.spec.containers[0].resources.limits)
        if len(seen) == 5:
            done.set()
        return Requeue.after(0.1)

    options = InformerOptions(registry=registry)
    async with Manager("typed", api=core.client, leader_election=False, port=None, options=options) as manager:
        children = manager.factory.informer(POD_TEMPLATES, namespace=namespace)
        manager.controller(manager.factory.informer(widgets, model=model), reconcile).owns(children)
        running = asyncio.create_task(manager.run())
        await asyncio.wait_for(done.wait(), GIVE_UP_SECONDS)
        await manager.stop()
        await running
    assert seen[:5] == [{"cpu": "0.5", "nvidia.com/gpu": "1"}] * 5
    writes = [one for metric in registry.collect() for one in metric.samples if one.name == "informer_writes_total"]
    assert sum(one.value for one in writes if one.labels["outcome"] != "skipped") == 1
    container["image"] = "old" if call == "child" else "new"
    assert (await core.get(widgets, "it", namespace=namespace))["spec"] == stored
