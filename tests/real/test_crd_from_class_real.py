"""A CRD that is made from a pydantic class by the steps in docs/models.md."""

from typing import Any

import pytest

from informer import Duration, InformerFactory, LabelSelector, Metadata, Quantity, Resource
from tests.checks.schema_cases import crd
from tests.models.selector_cases import INVALID, VALID
from tests.real.clusters import GIVE_UP_SECONDS, Cluster

pydantic = pytest.importorskip("pydantic")
pytestmark = [pytest.mark.real, pytest.mark.one_client]


class Template(pydantic.BaseModel):
    metadata: Metadata


class Spec(pydantic.BaseModel):
    selector: LabelSelector | None = None
    selectors: dict[str, list[LabelSelector]] = pydantic.Field(default_factory=dict)
    template: Template | None = None
    limits: dict[str, Quantity] = pydantic.Field(default_factory=dict)
    timeout: Duration | None = None
    values: dict[str, Any] = pydantic.Field(default_factory=dict)
    anything: pydantic.JsonValue = None
    by_name: dict[str, pydantic.JsonValue] = pydantic.Field(default_factory=dict)


class Widget(pydantic.BaseModel):
    metadata: Metadata
    spec: Spec


def by_the_manual(model: Any) -> dict[str, Any]:
    root = model.model_json_schema()
    definitions = root.pop("$defs")

    def convert(schema: dict[str, Any]) -> dict[str, Any]:
        if "$ref" in schema:
            return convert(definitions[schema["$ref"].rpartition("/")[2]])
        if "anyOf" in schema:
            return convert(schema["anyOf"][0]) | {"nullable": True}
        result = dict(schema)
        if schema.get("additionalProperties") is True or "type" not in schema:
            result.pop("additionalProperties", None)
            result["x-kubernetes-preserve-unknown-fields"] = True
        if "type" not in schema:
            result["nullable"] = True
        if "properties" in result:
            result["properties"] = {name: convert(one) for name, one in result["properties"].items()}
        return result | {word: convert(result[word]) for word in ("items", "additionalProperties") if word in result}

    converted = convert(root)
    converted["properties"]["metadata"] = {"type": "object"}
    return converted


async def installed(cluster: Cluster, schema: dict[str, Any]) -> tuple[Resource, str]:
    namespace = await cluster.namespace()
    resource = Resource(f"{namespace}.kube-informer.test", "v1", "widgets", kind="Widget")
    definition = crd({}, name=f"widgets.{resource.group}")
    del definition["spec"]["names"]["shortNames"]
    definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"] = schema
    await cluster.install(definition, resource)
    return resource, namespace


async def test_server_keeps_every_valid_value(cluster: Cluster) -> None:
    """When a CRD is made from a class with the library's types and arbitrary JSON, it should store values unchanged."""
    resource, namespace = await installed(cluster, by_the_manual(Widget))
    owner = {"apiVersion": "v1", "kind": "Pod", "name": "a", "uid": "u", "controller": True}
    spec = {
        "selector": {"matchLabels": {"app": "web"}},
        "selectors": {"all": [selector for selector, _ in VALID]},
        "template": {"metadata": {"labels": {"a": "b"}, "annotations": {"c": "d"}, "ownerReferences": [owner]}},
        "limits": {"memory": "1Gi", "cpu": 0.5, "pods": 2},
        "timeout": "1h30m",
        "values": {"image": {"tags": [{"name": "a"}]}},
        "anything": [{"a": {"b": 1}}],
        "by_name": {"unset": None, "set": {"a": None}},
    }
    await cluster.create(resource, {"metadata": {"name": "a", "namespace": namespace}, "spec": spec})
    assert (await cluster.get(resource, "a", namespace=namespace))["spec"] == spec
    async with InformerFactory(cluster.client) as factory:
        widgets = factory.informer(resource, model=Widget)
        await factory.wait_for_sync(timeout=GIVE_UP_SECONDS)
        assert str(widgets.lister[f"{namespace}/a"].spec.selector) == "app=web"


async def test_invalid_selector_is_not_pruned_into_a_wider_one(cluster: Cluster) -> None:
    """When a selector is invalid, such as the plain map `{app: web}`, the server should keep it for the model to reject."""
    resource, namespace = await installed(cluster, by_the_manual(Widget))
    spec = {"selectors": {"all": [selector for selector, _ in INVALID if isinstance(selector, dict)]}}
    stored = await cluster.create(resource, {"metadata": {"name": "a", "namespace": namespace}, "spec": spec})
    assert stored["spec"]["selectors"] == spec["selectors"]


async def test_schemas_of_the_librarys_types_need_no_change(cluster: Cluster) -> None:
    """When pydantic's schemas of a selector and of metadata go into a CRD as they are, the server should keep the labels."""
    model = pydantic.create_model("Spec", selector=(LabelSelector, ...), metadata=(Metadata, ...))
    resource = await cluster.widgets(schema=model.model_json_schema())
    spec = {"selector": {"matchLabels": {"app": "web"}}, "metadata": {"labels": {"app": "web"}}}
    metadata = {"name": "a", "namespace": await cluster.namespace()}
    assert (await cluster.create(resource, {"metadata": metadata, "spec": spec}))["spec"] == spec
