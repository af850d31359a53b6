"""Classes that datamodel-code-generator makes of other projects' CRDs, and objects that the server has accepted for those."""

import asyncio
import copy
import gzip
import importlib.util
import json
import random
import re
import sys
import uuid
import warnings
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml
from prometheus_client import CollectorRegistry

from informer import InformerOptions, Resource
from informer._core.invalid.problems import Path as Place
from informer._models.reasons.spelling import fold
from informer.controller import Context, Manager
from tests.real.clusters import GIVE_UP_SECONDS, Cluster, shared_files

pytestmark = [pytest.mark.real, pytest.mark.one_client]

KINDS = ["pydantic_v2.BaseModel", "pydantic_v2.dataclass", "dataclasses.dataclass", "msgspec.Struct"]
OBJECTS = 3
FREE = "any text"
TEXTS = ["abc", "5", "10m", "100Mi", "1Gi", "5%", "Abc", "a.test/b", "https://a.test", "/a", "10.0.0.0/8", "ami-1"]
FORMATS = {"date-time": "2030-01-02T03:04:05Z", "date": "2030-01-02", "byte": "YWJj", "duration": "10m"}
NOTHING = object()


def published() -> Iterator[dict[str, Any]]:
    data = shared_files() / "data"
    texts = [gzip.decompress(file.read_bytes()) for file in sorted(data.glob("crds/*.yaml.gz"))]
    for text in (*texts, (data / "nodepools.crd.yaml").read_bytes()):
        yield from filter(None, yaml.load_all(text, Loader=getattr(yaml, "CSafeLoader", yaml.SafeLoader)))


def without_rules(schema: Any) -> Any:
    """A schema without what no generated class knows, and no random object would meet."""
    if isinstance(schema, dict):
        return {key: without_rules(one) for key, one in schema.items() if key != "x-kubernetes-validations"}
    return [*map(without_rules, schema)] if isinstance(schema, list) else schema


def value_of(schema: dict[str, Any], rng: random.Random, depth: int = 0) -> Any:
    """A value that a schema takes, or NOTHING."""
    if "enum" in schema:
        return rng.choice([one for one in schema["enum"] if one is not None])
    if schema.get("x-kubernetes-int-or-string") and "pattern" not in schema:
        return rng.choice([5, "5%"])
    match schema.get("type", "string" if "pattern" in schema else "object"):
        case "boolean":
            return rng.random() < 0.5
        case "integer" | "number":
            return min(schema.get("minimum", 0) + 1, schema.get("maximum", 2**31))
        case "string":
            texts = [FORMATS[schema["format"]]] if schema.get("format") in FORMATS else [FREE, *TEXTS]
            lengths = range(schema.get("minLength", 0), schema.get("maxLength", 99) + 1)
            pattern = schema.get("pattern", "")
            return next((one for one in texts if len(one) in lengths and re.search(pattern, one)), NOTHING)
        case "array":
            is_keyed = schema.get("x-kubernetes-list-type") in {"set", "map"}
            count = max(schema.get("minItems", 0), min(1 if is_keyed else 2, schema.get("maxItems", 2)))
            items = [value_of(schema.get("items", {}), rng, depth + 1) for _ in range(count)]
            return NOTHING if NOTHING in items else items
    required = {*schema.get("required", ()), *schema.get("x-kubernetes-list-map-keys", ())}
    alternatives = [{*one.get("required", ())} for one in schema.get("oneOf", schema.get("anyOf", ()))] or [set()]
    required |= alternatives[0]
    others = set().union(*alternatives) - required
    declared = dict(schema.get("properties", {}))
    if isinstance(schema.get("additionalProperties"), dict):
        declared["key"] = schema["additionalProperties"]
    wanted = [key for key in declared if key in required or (key not in others and rng.random() < 0.9 - depth / 8)]
    members = {key: value_of(declared[key], rng, depth + 1) for key in wanted}
    if schema.get("x-kubernetes-embedded-resource") or any(members.get(key, NOTHING) is NOTHING for key in required):
        return NOTHING
    takes_any = schema.get("x-kubernetes-preserve-unknown-fields") and "additionalProperties" not in schema
    unknown = {"notInTheSchema": 1} if takes_any else {}
    return unknown | {key: member for key, member in members.items() if member is not NOTHING}


def free_texts(value: Any, instance: Any, path: Place) -> Iterator[tuple[Place, Any, Any]]:
    """Each place of an object where an instance has a text without limits, with the holder and its name for it."""
    if isinstance(value, list) and isinstance(instance, list):
        for n, item in enumerate(value):
            yield from free_texts(item, instance[n], (*path, n))
    elif isinstance(value, dict) and not isinstance(instance, dict):
        names = {
            fold(name): name
            for name in getattr(instance, "__struct_fields__", None) or getattr(instance, "__dict__", ())
        }
        for key in value:
            if name := names.get(fold(key)):
                if getattr(instance, name) == FREE and key not in {"name", "type", "key", "uid"}:
                    yield (*path, key), instance, name
                yield from free_texts(value[key], getattr(instance, name), (*path, key))


def generated(schema: dict[str, Any], kind: str, file: Path, monkeypatch: pytest.MonkeyPatch) -> type:
    generator = pytest.importorskip("datamodel_code_generator")
    with warnings.catch_warnings(action="ignore"):  # about the generator's own output
        generator.generate(
            json.dumps(schema),
            input_file_type=generator.InputFileType.JsonSchema,
            output=file,
            output_model_type=generator.DataModelType(kind),
            class_name="Root",
            snake_case_field=kind != "typing.TypedDict",  # a TypedDict has no aliases
            formatters=[],
        )
        spec = importlib.util.spec_from_file_location(file.stem, file)
        module = importlib.util.module_from_spec(spec)
        monkeypatch.setitem(sys.modules, file.stem, module)
        spec.loader.exec_module(module)
    return module.Root


async def installed(cluster: Cluster, crd: dict[str, Any]) -> tuple[Resource, dict[str, Any]]:
    """The stored version of a CRD, in a group of its own."""
    names, group = crd["spec"]["names"], f"g{uuid.uuid4().hex[:10]}.kube-informer.test"
    (schema,) = (one["schema"]["openAPIV3Schema"] for one in crd["spec"]["versions"] if one["storage"])
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": without_rules(schema)}}
    resource = Resource(group, "v1", names["plural"], kind=names["kind"])
    spec = {"group": group, "scope": "Namespaced", "names": names, "versions": [version]}
    await cluster.install({"metadata": {"name": f"{resource.plural}.{group}"}, "spec": spec}, resource)
    return resource, schema


def content(obj: Any) -> dict[str, Any]:
    return {key: copy.deepcopy(obj[key]) for key in obj if key != "metadata"}


async def read_change_write(cluster: Cluster, resource: Resource, model: type, namespace: str) -> int:
    """Write each object back as it is, then change it by an edit. Returns how many texts were changed."""
    results: asyncio.Queue[int | Exception] = asyncio.Queue()
    seen = set()

    async def write(instance: Any, context: Context) -> int:
        expected = content(context.object.to_dict())
        await context.edit(resource, context.object.name, lambda copied: copied, model=model)
        assert not context._reconcile.writes
        paths = sorted((path for path, _, _ in free_texts(expected, instance, ())), key=len, reverse=True)[:2]
        for path in paths:

            def change(copied: Any, path: Any = path) -> Any:
                holder, name = next(rest for found, *rest in free_texts(expected, copied, ()) if found == path)
                setattr(holder, name, "changed")
                return copied

            found = await context.edit(resource, context.object.name, change, model=model)
            parent = expected
            for step in path[:-1]:
                parent = parent[step]
            parent[path[-1]] = "changed"
            assert content(found.to_dict()) == expected, path
        return len(paths)

    async def reconcile(instance: Any, context: Context) -> None:
        if context.key not in seen:
            seen.add(context.key)
            try:
                results.put_nowait(await write(instance, context))
            except Exception as error:
                results.put_nowait(error)

    options = InformerOptions(registry=CollectorRegistry())
    async with Manager("generated", api=cluster.client, leader_election=False, port=None, options=options) as manager:
        informer = manager.factory.informer(resource, namespace=namespace, model=model)
        manager.controller(informer, reconcile)
        await informer.wait_for_sync(timeout=GIVE_UP_SECONDS)
        assert [entry.summary for entry in informer.lister.withheld()] == []
        running = asyncio.create_task(manager.run())
        async with asyncio.timeout(GIVE_UP_SECONDS):
            found = [await results.get() for _ in range(OBJECTS)]
        await manager.stop()
        await running
    for one in found:
        if isinstance(one, Exception):
            raise one
    return sum(found)


@pytest.mark.exhaustive
@pytest.mark.parametrize("kind", KINDS)
async def test_generated_classes_read_and_write_objects_without_loss(
    crd: Cluster, kind: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """When Python model classes are generated from a CRD's schema, every valid object should decode into them. Writing
    an edited instance back should change only the edited fields.
    """
    modules = changes = 0
    for number, published_crd in enumerate(published()):
        resource, schema = await installed(crd, published_crd)
        print(resource.plural)
        rng, namespace = random.Random(f"{resource.plural} {kind}"), await crd.namespace()
        model = generated(schema, kind, tmp_path / f"generated_{number}_{KINDS.index(kind)}.py", monkeypatch)
        for name in range(OBJECTS):
            head = {"apiVersion": resource.api_version, "kind": resource.kind}
            metadata = {"name": f"o{name}", "namespace": namespace}
            await crd.create(resource, value_of(schema, rng) | head | {"metadata": metadata})
        changes += await read_change_write(crd, resource, model, namespace)
        modules += 1
    print(f"{modules} modules, {changes} changes")
    assert modules * len(KINDS) >= 40
    assert changes > 3 * modules
