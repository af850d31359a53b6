"""The fake API server rejects, prunes and warns about the same unknown fields as a real server."""

import copy
import json
import random
import re
import uuid

import pytest

from informer import Resource
from informer._core.resource import built_in_kind
from informer.resources import DEPLOYMENTS
from informer.testing import FakeApiServer
from informer.testing._apiserver import schemas
from tests.crds import crd
from tests.real.clusters import CRDS, MERGE
from tests.real.test_fake_server_real import APPLY

pytestmark = [pytest.mark.real, pytest.mark.one_client]

JSON, JSON_PATCH = "application/json", "application/json-patch+json"
PRESERVE = {"x-kubernetes-preserve-unknown-fields": True}


def having(**fields):
    return {"type": "object", "properties": fields}


NAMED = having(name={"type": "string"})
# Each way in which a CRD can declare a part, with a valid value.
PARTS = {
    "plain": (NAMED, {"name": "a"}),
    "bare": ({"type": "object"}, {}),
    "list": ({"type": "array", "items": NAMED}, [{"name": "a"}]),
    "map": ({"type": "object", "additionalProperties": NAMED}, {"key": {"name": "a"}}),
    "anyKey": ({"type": "object", "additionalProperties": True}, {"key": {}}),
    "preserved": (having(inner=NAMED) | PRESERVE, {"inner": {"name": "a"}, "free": {}}),
    "untyped": (PRESERVE, {"free": [{}]}),
    "preservedList": ({"type": "array", "items": having(inner=NAMED)} | PRESERVE, [{"inner": {}}]),
    "bareEmbedded": (
        {"type": "object", "x-kubernetes-embedded-resource": True} | PRESERVE,
        {"apiVersion": "v1", "kind": "Any"},
    ),
    "embedded": (
        having(spec=NAMED) | {"x-kubernetes-embedded-resource": True},
        {"apiVersion": "v1", "kind": "Any", "metadata": {"name": "a"}, "spec": {}},
    ),
}
SCHEMA = having(spec=having(**{name: schema for name, (schema, _) in PARTS.items()}), status=NAMED)
GADGET = {"spec": {name: value for name, (_, value) in PARTS.items()}, "status": {}}
CONTAINER = {"name": "c", "image": "none", "readinessProbe": {"httpGet": {"port": "web"}}, "resources": {}}
TEMPLATE = {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [CONTAINER]}}
DEPLOYMENT = {"spec": {"replicas": 0, "selector": {"matchLabels": {"a": "b"}}, "template": TEMPLATE}, "status": {}}


def places(value, path=()):
    """Yield the path of each map, except for those whose values must be strings."""
    if isinstance(value, dict) and path[-1:] not in {("labels",), ("matchLabels",)}:
        yield path
    for step, part in value.items() if isinstance(value, dict) else enumerate(value) if isinstance(value, list) else ():
        yield from places(part, (*path, step))


def with_typos(body, paths):
    body = copy.deepcopy(body)
    for path in paths:
        part = body
        for step in path:
            part = part[step]
        part["typo"] = {}
    return body


def writes(body, version):
    """Yield the method, the object's path, the content type and the body of each kind of write."""
    new = body | {"metadata": body["metadata"] | {"name": "new"}}
    yield "POST", "", JSON, new
    yield "PUT", "/old", JSON, body | {"metadata": body["metadata"] | {"resourceVersion": version}}
    yield "PATCH", "/old", MERGE, body
    yield "PATCH", "/old", JSON_PATCH, [{"op": "add", "path": "/spec", "value": body["spec"]}]
    yield "PATCH", "/old/status", MERGE, body
    yield "PATCH", "/new", APPLY, new


async def outcome(client, method, path, content_type, body):
    """Return the status, the reason, the fields that the error and the warnings name, and the typos that are kept."""
    answer = await client.call_api(
        path,
        method,
        header_params={"Content-Type": content_type},
        body=body,
        auth_settings=["BearerToken"],
        _preload_content=False,
    )
    result = json.loads(await answer.read())
    if result["kind"] == "Status":
        named = set(re.findall(r'unknown field "(.*?)"|field not declared in schema', result["message"]))
        return answer.status, result.get("reason"), named
    warned = set(re.findall(r'unknown field \\"(.*?)\\"', ", ".join(answer.headers.getall("Warning", ()))))
    result["metadata"].pop("managedFields", None)
    return answer.status, warned, {path for path in places(result) if "typo" in path}


@pytest.mark.parametrize("kind", ["custom", "built-in"])
async def test_both_servers_treat_a_typo_alike(core, kind):
    """When any kind of write has unknown fields at any place, both servers should respond alike in every mode."""
    namespace, resource, content = await core.namespace(), DEPLOYMENTS, DEPLOYMENT
    async with FakeApiServer([CRDS, DEPLOYMENTS], install_crds=True) as server, server.api_client() as fake:
        if kind == "custom":
            resource, content = Resource(f"g{uuid.uuid4().hex[:10]}.test", "v1", "gadgets", kind="Gadget"), GADGET
            definition = crd(group=resource.group, schema=SCHEMA)
            await core.install(definition, resource)
            server.create(CRDS, definition)
        metadata = {"name": "old", "namespace": namespace}
        valid = {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": metadata, **content}
        servers = [(core.client, await core.create(resource, valid)), (fake, server.create(resource, valid))]

        chance, everywhere = random.Random(0), list(places(valid))
        statuses = set()
        for paths in [[], *([path] for path in everywhere), *(chance.sample(everywhere, 3) for _ in range(5))]:
            for mode in ("Strict", "Warn", "Ignore"):
                found = []
                for client, old in servers:
                    # The PUT of a Deployment needs no version, which its controller would outdate.
                    version = old["metadata"]["resourceVersion"] if kind == "custom" else ""
                    query = f"?dryRun=All&fieldManager=test&fieldValidation={mode}"
                    found.append(
                        [
                            await outcome(client, method, resource.path(namespace) + end + query, content_type, body)
                            for method, end, content_type, body in writes(with_typos(valid, paths), version)
                        ]
                    )
                assert found[1] == found[0], (paths, mode)
                statuses |= {one[0] for one in found[0]}
    assert statuses == {200, 201, 400, 422, 500}


def missing_fields(real, fake, definitions, path, seen):
    """Yield the fields of a schema in the server's OpenAPI document that the fake server's schema lacks."""
    name = real.get("allOf", [real])[0].get("$ref", "").rpartition("/")[2]
    if name in seen or fake == schemas.ANYTHING:
        return
    real, seen = definitions.get(name, real), seen | {name} - {""}
    for word in ("items", "additionalProperties"):
        if word in real:
            yield from missing_fields(real[word], fake[word], definitions, path, seen)
    for key, part in real.get("properties", {}).items():
        if key in fake["properties"]:
            yield from missing_fields(part, fake["properties"][key], definitions, f"{path}.{key}", seen)
        else:
            yield f"{path}.{key}"


async def test_every_field_of_a_built_in_kind_is_known(core):
    """When the real server's OpenAPI document has a field of a built-in kind, the fake server should accept it."""
    missing, kinds = [], 0
    for path in (await core.request("GET", "/openapi/v3"))["paths"]:
        if not (found := re.fullmatch(r"api(?:s/([a-z]+|.*\.k8s\.io))?/(v\w+)", path)):
            continue
        definitions = (await core.request("GET", f"/openapi/v3/{path}"))["components"]["schemas"]
        by_kind = {
            (one["group"], one["version"], one["kind"]): schema
            for schema in definitions.values()
            for one in schema.get("x-kubernetes-group-version-kind", ())
        }
        for served in (await core.request("GET", f"/{path}"))["resources"]:
            if "/" in served["name"] or not built_in_kind(
                resource := Resource(found[1] or "", found[2], served["name"])
            ):
                continue
            real, fake = by_kind[resource.group, resource.version, served["kind"]], schemas.of_built_in(resource)
            missing += missing_fields(real, fake, definitions, served["kind"], frozenset())
            kinds += fake != schemas.ANYTHING
    assert missing == []
    assert kinds > 50
