"""`scan --error` prints no fix command in a cluster with many published CRDs and only valid objects.

The objects are the projects' own examples, and objects generated from their schemas. Their free-form strings have
values that another program would reject. The errors come from public bug reports, or are what each kind's controller
would have logged for an invalid object that has since been deleted.
"""

import asyncio
import gzip
import io
import json
import os
import random
import re
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import pytest
import yaml
from kubernetes_asyncio.client import ApiException

from informer import Resource
from informer._cli.diagnosis.log import Log
from informer._cli.main import main
from tests.cli.diagnosis.test_decoders import ERRORS
from tests.real.clusters import Cluster, shared_files
from tests.real.servers import OwnServer, own_server
from tests.real.test_diagnosis_real import LOADER

pytestmark = [pytest.mark.real, pytest.mark.one_client]

SEED = os.environ.get("INFORMER_FAULT_EXAMPLES", "")
FREE_TEXT = ["1w", "2d", "30", "1hr", "http", "10GB", "4g", "512m", "10m", "1Gi", "2019-01-12", "big", "5", "bar1bar"]
# What a controller reads in fields of these names, though its schema says only `string`.
BY_NAME = {
    r"(?i)(timeout|ttl|interval|after|duration|delay)$": ["10m", "1h"],
    r"(?i)(limits|requests|capacity)\.\*$|(memory|cpu|storage|sizeLimit|size)$": ["1Gi", "2"],
    r"(?i)(time|timestamp)$|At$": ["2030-01-31T12:00:00Z"],
    r"(?i)data\.\*$": ["YmFy"],
}
BY_FORMAT = {"date-time": "2030-01-31T12:00:00Z", "date": "2030-01-31", "byte": "YmFy"}
GO_TYPES = {"string": "string", "integer": "int32", "boolean": "bool", "array": "[]v1.Item", "object": "v1.Part"}
# Fields that other projects declare, with values that their own controllers read.
WIDGETS = [
    {"spec": {"timeout": timeout, "retention": timeout, "memory": memory, "probe": {"port": port}}}
    for timeout, memory, port in [("1w", "4g", "http"), ("1h", "512m", 80), ("5m", "256m", 8080), ("2d", "512m", 80)]
]
WIDGET = {
    "type": "object",
    "x-kubernetes-preserve-unknown-fields": True,
    "properties": {"timeout": {"type": "string", "format": "duration"}},
}
ABOUT_WIDGETS = [
    "json: cannot unmarshal string into Go struct field ServicePort.port of type int32",
    "json: cannot unmarshal string into Go struct field WidgetSpec.items.spec.port of type int32",
    "json: cannot unmarshal object into Go struct field Job.spec of type []v1.Step",
    'json: unknown field "spec"',
    "quantities must match the regular expression",
    'invalid type: string "http", expected i32',
]


@pytest.fixture
def server() -> Iterator[OwnServer]:
    with own_server("cluster", controllers=False) as running:
        yield running


def projects() -> dict[str, tuple[Any, list[Any]]]:
    """Each CRD by its name, with the good ones of its project's examples."""
    data, found = shared_files() / "data", {}
    for file in [data / "nodepools.crd.yaml", *sorted(data.glob("crds/*.gz")), *sorted(data.glob("*/*/crd.yaml.gz"))]:
        crd = yaml.load(gzip.decompress(file.read_bytes()) if file.suffix == ".gz" else file.read_text(), Loader=LOADER)
        examples = file.with_name("objects.yaml")
        objects = [*yaml.load_all(examples.read_text(), Loader=LOADER)][:-1] if examples.exists() else []
        if crd["metadata"]["name"] in found:  # two versions of one project
            crd["spec"]["group"] = f"other.{crd['spec']['group']}"
            crd["metadata"]["name"] = f"{crd['spec']['names']['plural']}.{crd['spec']['group']}"
        found[crd["metadata"]["name"]] = crd, objects
    return found


def generated(chance: random.Random, schema: Any, path: str = "") -> Any:
    """A value for a schema; None if this cannot make one."""
    kind = schema.get("type")
    if "enum" in schema or "default" in schema:
        return schema["default"] if "default" in schema else chance.choice(schema["enum"])
    if kind == "object" and isinstance(others := schema.get("additionalProperties"), dict):
        return {key: value for key in "ab" if (value := generated(chance, others, f"{path}.*")) is not None}
    if kind == "object":
        often = 0.9 if path.count(".") < 2 else 0.4
        parts = schema.get("properties", {})
        names = [name for name in parts if name in schema.get("required", ()) or chance.random() < often]
        members = {name: generated(chance, parts[name], f"{path}.{name}") for name in names}
        return {name: value for name, value in members.items() if value is not None}
    if kind == "array":
        return [] if (item := generated(chance, schema["items"], f"{path}.*")) is None else [item]
    if kind == "string":
        texts = next((texts for name, texts in BY_NAME.items() if re.search(name, path)), FREE_TEXT)
        texts = [text for text in texts if re.search(schema.get("pattern", "").replace(r"\p{L}", "a-z"), text)]
        return BY_FORMAT.get(schema.get("format")) or (chance.choice(texts) if texts else None)
    if schema.get("x-kubernetes-int-or-string") and "pattern" not in schema:
        return chance.choice([80, 80, "http"])
    return {"integer": max(1, int(schema.get("minimum", 1))), "number": 1, "boolean": True}.get(kind)


async def create(cluster: Cluster, resource: Resource, name: str, obj: Any) -> Any:
    """The stored object, less the fields that the server objects to; None if it refuses the rest too."""
    body = {"apiVersion": resource.api_version, "kind": resource.kind, "spec": obj["spec"], "metadata": {"name": name}}
    for _ in range(8):
        try:
            return await cluster.request("POST", resource.path("default" if resource.namespaced else None), body)
        except ApiException as error:
            if error.status != 422:
                raise
            for cause in json.loads(error.reason)["details"]["causes"]:
                path = re.findall(r"[^.\[\]]+", cause.get("field", ""))
                holder = body
                with suppress(LookupError, TypeError, ValueError):
                    *parents, last = path[: -1 if "Required" in cause["reason"] else None]
                    for part in parents:
                        holder = holder[int(part) if isinstance(holder, list) else part]
                    if parents:
                        del holder[int(last) if isinstance(holder, list) else last]
    return None


def fields(schema: Any, value: Any, trail: tuple[str, ...]) -> Iterator[tuple[tuple[str, ...], str]]:
    """The trail that Go would print for each declared field of a value, and its type."""
    if isinstance(value, list):
        for item in value:
            yield from fields(schema.get("items", {}), item, trail)
    for name, part in schema.get("properties", {}).items():
        if isinstance(value, dict) and name in value and part.get("type") in GO_TYPES:
            yield (*trail, name), part["type"]
            yield from fields(part, value[name], (*trail, name))


def errors_about(chance: random.Random, resource: Resource, known: list[tuple[tuple[str, ...], str]]) -> Iterator[str]:
    """What its controller has logged while one of those fields had another type; and what its own types say."""
    kind = f"failed to list *{resource.version}.{resource.kind}: "
    for trail, wanted in chance.sample(known, min(len(known), 6)):
        found = chance.choice([one for one in ("string", "number", "bool", "array", "object") if one[:3] != wanted[:3]])
        found = "string" if (found, wanted) == ("number", "integer") else found
        struct = trail[-2].capitalize().removesuffix("s")
        for place in (f"struct field {struct}.items.{'.'.join(trail)}", f"struct field {struct}.{trail[-1]}", "value"):
            yield f"{kind * (chance.random() < 0.8)}json: cannot unmarshal {found} into Go {place} of type {GO_TYPES[wanted]}"
    yield from (kind + text for text, clues in ERRORS if not clues.kind and chance.random() < 0.25)


def batches(lines: list[str]) -> Iterator[str]:
    """Logs in which each of the lines counts, so that the cluster is not searched once for each."""
    logs: list[list[Any]] = []
    for line in dict.fromkeys(lines):
        (clues,) = Log.read(io.BytesIO(line.encode())).errors
        roomy = (log for log in logs if len(log) < 50 and not any(clues.covers(c) or c.covers(clues) for _, c in log))
        if (log := next(roomy, None)) is None:
            logs.append(log := [])
        log.append((line, clues))
    return ("\n".join(f"2030-01-31T12:00:00Z {line}" for line, _ in log) for log in logs)


@pytest.mark.exhaustive
async def test_valid_objects_are_never_blamed_for_an_error(
    server: OwnServer, capsys: pytest.CaptureFixture[str]
) -> None:
    """When `kube-informer scan --error` searches for the cause of a decoding error in a cluster with only valid
    objects, it should report none as invalid and suggest no fix.
    """
    chance = random.Random(SEED)
    reports = sorted(shared_files().glob("data/unreadable/*/case.json"))
    lines = [json.loads(file.read_text())["log_line"] for file in reports] + [text for text, _ in ERRORS]
    lines += [text.replace("failed to list *v1.Shop: ", "") for text, _ in ERRORS]
    lines += [f"{kind}{text}" for text in ABOUT_WIDGETS for kind in ("", "failed to list *v1.Widget: ")]
    async with server.cluster() as cluster:
        widgets = await cluster.widgets(schema=WIDGET)
        stored = [await create(cluster, widgets, f"w{number}", obj) for number, obj in enumerate(WIDGETS)]
        assert all(stored)

        async def install(crd: Any, examples: list[Any], chance: random.Random) -> list[str]:
            spec = crd["spec"]
            (version,) = [one for one in spec["versions"] if one["storage"]]
            names, schema = spec["names"], version["schema"]["openAPIV3Schema"].get("properties", {}).get("spec", {})
            namespaced = spec["scope"] != "Cluster"
            resource = Resource(
                spec["group"], version["name"], names["plural"], kind=names["kind"], namespaced=namespaced
            )
            await cluster.install(crd, resource)
            objects = [one for one in examples if "spec" in one] + [
                {"spec": generated(chance, schema) or {}} for _ in range(4)
            ]
            made = [one for n, obj in enumerate(objects) if (one := await create(cluster, resource, f"o{n}", obj))]
            stored.extend(made)
            await cluster.discovered(resource)
            known = sorted({one for obj in made for one in fields(schema, obj.get("spec"), ("spec",))})
            return [*errors_about(chance, resource, known)]

        installing = [install(*project, random.Random(chance.random())) for project in projects().values()]
        lines += [line for about in await asyncio.gather(*installing) for line in about]
    assert len(stored) > 90
    assert len(lines) > 500
    accused = []
    for log in batches(lines):
        capsys.readouterr()
        arguments = ["scan", "--kubeconfig", str(server.directory / "kubeconfig"), "-o", "json", "--error", log]
        await asyncio.to_thread(main, arguments)
        report = json.loads(capsys.readouterr().out)
        assert (report["notListed"], report["moreErrors"]) == ({}, False)
        assert not any(entry["commands"] for entry in report["possible"])
        accused += [f"{one['resource']} {problem}" for one in report["bad"] for problem in one["problems"]]
    assert not accused, "\n".join(sorted(set(accused)))
