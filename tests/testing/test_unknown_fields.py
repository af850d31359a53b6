"""Fields that a kind does not declare. `tests/real/test_fake_unknown_fields_real.py` compares with a real server."""

import kubernetes_asyncio
import pytest
import yaml

from informer import Resource
from informer.resources import CUSTOM_RESOURCE_DEFINITIONS as CRDS
from informer.resources import PODS
from informer.testing._apiserver import schemas
from tests.crds import ANYTHING, GADGETS, crd, knows_built_in_fields

APPLY = "application/apply-patch+yaml"
MERGE = "application/merge-patch+json"
STRATEGIC = "application/strategic-merge-patch+json"
GADGET = {"apiVersion": GADGETS.api_version, "kind": "Gadget", "metadata": {"name": "a"}}
ALL_GADGETS, THE_GADGET, THE_POD = GADGETS.path("default"), GADGETS.path("default", "a"), PODS.path("default", "a")


def schema(**fields):
    return {"type": "object", "properties": {"spec": {"type": "object", "properties": fields}}}


@pytest.fixture
def gadgets(server):
    """Serve gadgets whose spec has only a `size`."""
    server.add_resource(GADGETS)
    server.add_resource(CRDS)
    server.create(CRDS, crd(schema=schema(size={"type": "integer"})))


@pytest.mark.usefixtures("gadgets")
@pytest.mark.parametrize(
    ("mode", "warning"),
    [("", r'299 - "unknown field \"spec.sise\""'), ("Warn", r'299 - "unknown field \"spec.sise\""'), ("Ignore", None)],
)
async def test_lenient_write_is_pruned(server, http, mode, warning):
    """When a write is not strict, it should prune an unknown field, and warn unless the request says `Ignore`."""
    body = GADGET | {"spec": {"size": 1, "sise": 2}}
    async with http.session.post(ALL_GADGETS, json=body, params={"fieldValidation": mode}) as answer:
        assert (answer.status, answer.headers.get("Warning")) == (201, warning)
    assert server.get(GADGETS, "a")["spec"] == {"size": 1}


@pytest.mark.usefixtures("gadgets")
async def test_warnings_fit_into_a_header(http):
    """When a write has hundreds of unknown fields with long and odd names, the client should still read the response."""
    spec = {f"{number}\r\né{'ü' * 300}": 1 for number in range(200)}
    status, stored = await http("POST", ALL_GADGETS, GADGET | {"spec": spec})
    assert (status, stored["spec"]) == (201, {})


@pytest.mark.usefixtures("gadgets")
async def test_misspelled_mode_is_rejected(http):
    """When `fieldValidation` has an unsupported value, it should be rejected instead of counting as lenient."""
    status, error = await http("POST", ALL_GADGETS, GADGET, fieldValidation="strict")
    assert (status, error["details"]["causes"][0]["field"]) == (422, "fieldValidation")


@pytest.mark.usefixtures("gadgets")
async def test_changed_crd_takes_effect(server, http):
    """When a field is added to the stored CRD, an apply that was rejected for it should succeed."""
    body = GADGET | {"spec": {"colour": "red"}}
    status, error = await http("PATCH", THE_GADGET, body, kind=APPLY, fieldManager="test")
    assert (status, error["message"].endswith(".spec.colour: field not declared in schema")) == (500, True)
    server.update(CRDS, crd(schema=schema(colour={"type": "string"})))
    assert (await http("PATCH", THE_GADGET, body, kind=APPLY, fieldManager="test"))[0] == 201


async def test_custom_resource_without_a_crd(server, http):
    """When no CRD is stored, only an unknown field of the metadata should count as unknown."""
    server.add_resource(GADGETS)
    body = GADGET | {"spec": {"any": 1}, "metadata": {"name": "a", "lables": {}}}
    status, error = await http("POST", ALL_GADGETS, body, fieldValidation="Strict")
    assert (status, error["message"].partition("error: ")[2]) == (400, 'unknown field "metadata.lables"')


@pytest.mark.parametrize("malformed", [{"properties": ["spec"]}, {"properties": {"spec": {"properties": 1}}}, None])
async def test_malformed_crd(server, http, malformed):
    """When the stored CRD has a schema that a real server would reject, a write should not crash the server."""
    server.add_resource(GADGETS)
    server.add_resource(CRDS)
    server.create(CRDS, crd(schema=malformed))
    assert (await http("POST", ALL_GADGETS, GADGET | {"spec": {"size": 1}}))[0] == 201


@pytest.mark.usefixtures("gadgets")
async def test_field_of_a_direct_write_stays(server, http):
    """When the test has stored an unknown field itself, only a write that changes that field should be rejected."""
    server.create(GADGETS, {"metadata": {"name": "a"}, "spec": {"note": "seeded"}})
    status, stored = await http("PATCH", THE_GADGET, {"spec": {"size": 1}}, kind=MERGE, fieldValidation="Strict")
    assert (status, stored["spec"]) == (200, {"note": "seeded", "size": 1})
    status, _ = await http("PATCH", THE_GADGET, {"spec": {"note": "new"}}, kind=MERGE, fieldValidation="Strict")
    assert status == 422


@pytest.mark.usefixtures("gadgets")
async def test_apply_of_a_stored_unknown_field(server, http):
    """When an apply has a field that is stored but no longer in the CRD, it should be rejected all the same."""
    server.create(GADGETS, {"metadata": {"name": "a"}, "spec": {"old": 1}})
    assert (await http("PATCH", THE_GADGET, GADGET | {"spec": {"old": 1}}, kind=APPLY, fieldManager="test"))[0] == 500


async def test_yaml_alias_is_pruned_separately(server, http):
    """When an apply prunes a map, it should keep the fields of a YAML alias of that map in another place."""
    server.add_resource(GADGETS)
    server.add_resource(CRDS)
    server.create(CRDS, crd(schema=schema(bare={"type": "object"}, free=ANYTHING)))
    part = {"a": "1"}
    body = yaml.dump(GADGET | {"spec": {"bare": part, "free": part}}).encode()
    status, stored = await http("PATCH", THE_GADGET, body, kind=APPLY, fieldManager="test")
    assert (b"*id" in body, status, stored["spec"]) == (True, 201, {"bare": {}, "free": part})


@knows_built_in_fields
async def test_directive_of_a_strategic_patch_is_no_field(server, http, capsys):
    """When a strict strategic merge patch has a directive, as that of `kubectl apply` does, it should be accepted."""
    server.create(PODS, {"metadata": {"name": "a"}})
    containers = [{"name": "app"}]
    patch = {"spec": {"$setElementOrder/containers": containers, "containers": containers}}
    status, stored = await http("PATCH", THE_POD, patch, kind=STRATEGIC, fieldValidation="Strict")
    assert (status, stored["spec"]) == (200, {"containers": containers, "dnsPolicy": "ClusterFirst"})
    assert capsys.readouterr().err == ""
    assert (await http("PATCH", THE_POD, {"spec": {"$typo": 1}}, kind=STRATEGIC, fieldValidation="Strict"))[0] == 422


@knows_built_in_fields
@pytest.mark.parametrize(
    ("group", "version", "known", "unknown"),
    [("", "v1", "involvedObject", "regarding"), ("events.k8s.io", "v1", "regarding", "involvedObject")],
)
def test_kind_of_two_groups(group, version, known, unknown):
    """When two API groups have a kind of the same name, each should have its own fields."""
    fields = schemas.of_built_in(Resource(group, version, "events"))["properties"]
    assert (known in fields, unknown in fields) == (True, False)


def test_outdated_client_decides_nothing(monkeypatch):
    """When kubernetes-asyncio is older than the imitated Kubernetes, a built-in kind should accept every field."""
    monkeypatch.setattr(kubernetes_asyncio.client, "__version__", "33.3.0")
    assert schemas.of_built_in.__wrapped__(PODS) == schemas.ANYTHING
