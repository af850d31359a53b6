import asyncio
import json
from datetime import datetime, timedelta
from types import MappingProxyType

import pytest

from informer._core.resource import Resource
from informer.resources import NODES, SERVICES
from informer.testing import FakeApiServer, FakeCluster, StatusError, now

from .conftest import CLUSTERS, PODS, WIDGETS, Http, event, widget

CONFIG_MAPS = Resource("", "v1", "configmaps", kind="ConfigMap")
PATH = "/apis/example.test/v1/namespaces/team-a/widgets"
MERGE, STEPS = "application/merge-patch+json", "application/json-patch+json"


async def test_create_sets_metadata_and_drops_the_status(server: FakeApiServer, http: Http):
    """When a client POSTs a new object, the fake API server should set its UID, generation and creationTimestamp, and
    discard the status that the client sent.
    """
    await asyncio.sleep(90)
    status, body = await http("POST", PATH, widget("a", tier="x") | {"status": {"ready": True}})
    assert status == 201
    meta = body["metadata"]
    assert (meta["name"], meta["namespace"], meta["generation"]) == ("a", "team-a", 1)
    assert meta["creationTimestamp"] == now().strftime("%Y-%m-%dT%H:%M:%SZ") == "2026-01-01T00:01:30Z"
    assert len(meta["uid"]) == 36
    assert meta["resourceVersion"] == server.resource_version
    assert "status" not in body
    assert (await http("GET", f"{PATH}/a"))[1] == body == server.get(WIDGETS, "a", namespace="team-a")


async def test_direct_writes_store_the_status(server: FakeApiServer):
    """When a test bypasses HTTP with `server.create`, `server.update` or `server.patch`, the fake server should store
    the object's status too.
    """
    pod = server.create(PODS, {"metadata": {"name": "p"}, "status": {"phase": "Running"}})
    assert pod["status"] == {"phase": "Running"}
    pod = server.update(PODS, pod | {"status": {"phase": "Failed"}})
    assert pod["status"] == {"phase": "Failed"}
    assert server.patch(PODS, "p", {"status": {"phase": "Unknown"}})["status"] == {"phase": "Unknown"}


async def test_generate_name_gives_unique_names(server: FakeApiServer, http: Http):
    """When only generateName is given, each object should get a name of its own."""
    names = {
        (await http("POST", PATH, {**widget(""), "metadata": {"generateName": "w-"}}))[1]["metadata"]["name"]
        for _ in range(5)
    }
    assert len(names) == 5
    assert all(name.startswith("w-") and len(name) == 7 for name in names)


@pytest.mark.parametrize(
    ("body", "status", "reason", "message"),
    [
        (widget("a"), 409, "AlreadyExists", 'widgets.example.test "a" already exists'),
        (b"{bad", 400, "BadRequest", "the object provided is unrecognized (must be of type Widget)"),
        (b"[]", 400, "BadRequest", "it is no JSON object"),
        ({"metadata": {"name": "b"}}, 400, "BadRequest", "must be of type Widget"),
        (widget("b") | {"kind": "Gadget"}, 422, "Invalid", "must be Widget"),
        (widget(""), 422, "Invalid", "name or generateName is required"),
        (widget("a_B"), 422, "Invalid", 'metadata.name: Invalid value: "a_B"'),
        (widget("b", namespace="team-b"), 400, "BadRequest", "namespace of the provided object does not match"),
        (
            widget("b") | {"metadata": {"name": "b", "resourceVersion": "3"}},
            500,
            None,
            "resourceVersion should not be set on objects to be created",
        ),
    ],
)
async def test_invalid_create_is_rejected(
    server: FakeApiServer, http: Http, body: object, status: int, reason: str, message: str
):
    """When a create request is invalid, for example because of malformed JSON or a duplicate name, the fake API server
    should return the same status code and reason as a real server, and store nothing.
    """
    server.create(WIDGETS, widget("a"))
    before = server.resource_version
    got, answer = await http("POST", PATH, body)
    assert (got, answer["kind"], answer.get("reason"), answer["code"]) == (status, "Status", reason, status)
    assert message in answer["message"]
    assert server.resource_version == before


async def test_error_status_bodies_match_a_real_server(server: FakeApiServer, http: Http):
    """When the fake API server rejects a request with NotFound, AlreadyExists or Conflict, it should return the same
    Status body as a real server.
    """
    server.create(WIDGETS, widget("a"))
    head = {"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure"}
    found = {"group": "example.test", "kind": "widgets"}
    assert await http("GET", f"{PATH}/nope") == (
        404,
        head
        | {
            "message": 'widgets.example.test "nope" not found',
            "reason": "NotFound",
            "details": {"name": "nope"} | found,
            "code": 404,
        },
    )
    assert await http("POST", PATH, widget("a")) == (
        409,
        head
        | {
            "message": 'widgets.example.test "a" already exists',
            "reason": "AlreadyExists",
            "details": {"name": "a"} | found,
            "code": 409,
        },
    )
    modified = "the object has been modified; please apply your changes to the latest version and try again"
    assert await http("PUT", f"{PATH}/a", widget("a") | {"metadata": {"name": "a", "resourceVersion": "1"}}) == (
        409,
        head
        | {
            "message": f'Operation cannot be fulfilled on widgets.example.test "a": {modified}',
            "reason": "Conflict",
            "details": {"name": "a"} | found,
            "code": 409,
        },
    )
    server.create(PODS, {"metadata": {"name": "p"}})
    assert (await http("GET", "/api/v1/namespaces/default/pods/q"))[1]["details"] == {"name": "q", "kind": "pods"}


async def test_only_a_spec_change_increments_the_generation(server: FakeApiServer, http: Http):
    """When a client updates an object with PUT, the fake API server should increment `metadata.generation` if the spec
    changed, but not if only the labels changed.
    """
    created = server.create(WIDGETS, widget("a", n=1) | {"status": {"ready": True}})
    body = created | {"spec": {"n": 2}, "status": {"ready": False}}
    status, one = await http("PUT", f"{PATH}/a", body)
    assert (status, one["spec"], one["status"], one["metadata"]["generation"]) == (200, {"n": 2}, {"ready": True}, 2)
    labelled = {
        **one,
        "metadata": one["metadata"] | {"labels": {"x": "y"}, "uid": created["metadata"]["uid"], "generation": 77},
    }
    _, two = await http("PUT", f"{PATH}/a", labelled)
    assert (two["metadata"]["labels"], two["metadata"]["generation"]) == ({"x": "y"}, 2)
    assert int(two["metadata"]["resourceVersion"]) == int(one["metadata"]["resourceVersion"]) + 1
    assert two["metadata"]["creationTimestamp"] == created["metadata"]["creationTimestamp"]


async def test_update_without_change_writes_nothing(server: FakeApiServer, http: Http):
    """When a PUT or PATCH changes nothing, the fake API server should keep the object's resourceVersion and send no
    watch event.
    """
    created = server.create(WIDGETS, widget("a", n=1))
    async with http.watch(resourceVersion=server.resource_version, timeoutSeconds="3") as answer:
        assert await http("PUT", f"{PATH}/a", created) == (200, created)
        assert await http("PATCH", f"{PATH}/a", {"spec": {"n": 1}}, kind=MERGE) == (200, created)
        assert await event(answer) is None


@pytest.mark.parametrize("part", ["data", "binaryData"])
@pytest.mark.parametrize("empty", [{}, None])
def test_adding_an_empty_map_to_a_built_in_kind_is_a_no_op(part: str, empty: object):
    """When an update only adds an empty `data` or `binaryData` map to a ConfigMap, the fake API server should treat it
    as a no-op, because Kubernetes does not store these maps when they are empty.
    """
    cluster = FakeCluster([CONFIG_MAPS, WIDGETS])
    plain = cluster.create(CONFIG_MAPS, {"metadata": {"name": "a"}})
    assert cluster.update(CONFIG_MAPS, plain | {part: empty}) == plain
    custom = cluster.create(WIDGETS, widget("a"))
    version = cluster.update(WIDGETS, custom | {part: empty})["metadata"]["resourceVersion"]
    assert custom["metadata"]["resourceVersion"] != version == cluster.resource_version


@pytest.mark.parametrize(
    ("meta", "status", "message"),
    [
        ({"name": "b"}, 400, "the name of the object (b) does not match the name on the URL (a)"),
        ({"name": "a"}, 422, "metadata.resourceVersion: Invalid value: 0: must be specified for an update"),
        ({"name": "a", "resourceVersion": "1"}, 409, "the object has been modified"),
        ({"name": "a", "resourceVersion": "2", "uid": "other"}, 409, "Precondition failed: UID in precondition: other"),
    ],
)
async def test_invalid_update_is_rejected(
    server: FakeApiServer, http: Http, meta: dict[str, str], status: int, message: str
):
    """When a PUT has the wrong name or UID, or a stale or missing resourceVersion, it should be rejected."""
    server.create(WIDGETS, widget("a"))
    if status == 400:
        meta = meta | {"resourceVersion": "2"}
    got, answer = await http("PUT", f"{PATH}/a", widget("a") | {"metadata": meta})
    assert got == status
    assert message in answer["message"]


async def test_put_of_a_pod_needs_no_resource_version(server: FakeApiServer, http: Http):
    """When a client replaces a pod with a PUT that has no `resourceVersion`, the fake API server should accept the
    update.
    """
    server.create(PODS, {"metadata": {"name": "p"}})
    spec = {"activeDeadlineSeconds": 1}
    status, body = await http("PUT", "/api/v1/namespaces/default/pods/p", {"metadata": {"name": "p"}, "spec": spec})
    assert (status, body["spec"]) == (200, spec | {"dnsPolicy": "ClusterFirst"})


@pytest.mark.parametrize(
    ("kind", "patch", "spec"),
    [
        (MERGE, {"spec": {"a": None, "b": {"d": 4}}}, {"b": {"c": 1, "d": 4}, "l": [1, 2]}),
        (MERGE, {"spec": {"l": [3]}}, {"a": 1, "b": {"c": 1}, "l": [3]}),
        (
            STEPS,
            [{"op": "test", "path": "/spec/a", "value": 1}, {"op": "replace", "path": "/spec/a", "value": 2}],
            {"a": 2, "b": {"c": 1}, "l": [1, 2]},
        ),
        (
            STEPS,
            [{"op": "add", "path": "/spec/l/-", "value": 9}, {"op": "remove", "path": "/spec/l/0"}],
            {"a": 1, "b": {"c": 1}, "l": [2, 9]},
        ),
        (STEPS, [{"op": "move", "from": "/spec/b/c", "path": "/spec/x~1y"}], {"a": 1, "b": {}, "l": [1, 2], "x/y": 1}),
    ],
)
async def test_patch_changes_only_the_named_fields(
    server: FakeApiServer, http: Http, kind: str, patch: object, spec: dict
):
    """When the fake API server receives a merge patch or a JSON Patch, it should change the `spec` fields that the
    patch names and keep the others.
    """
    server.create(WIDGETS, widget("a", a=1, b={"c": 1}, l=[1, 2]))
    status, body = await http("PATCH", f"{PATH}/a", patch, kind=kind)
    assert (status, body["spec"], body["metadata"]["generation"]) == (200, spec, 2)


@pytest.mark.parametrize(
    ("kind", "patch", "status", "message"),
    [
        (
            STEPS,
            [{"op": "test", "path": "/spec/a", "value": True}],
            422,
            "the server rejected our request due to an error in our request",
        ),
        (STEPS, [{"op": "remove", "path": "/spec/nope"}], 422, "the server rejected our request"),
        (STEPS, [{"op": "replace", "path": "/spec/nope/x", "value": 1}], 422, "the server rejected our request"),
        (STEPS, {"op": 1}, 400, "error decoding patch"),
        (MERGE, [], 400, "error decoding patch"),
        (MERGE, b"{bad", 400, "error decoding patch"),
        (
            "text/plain",
            {},
            415,
            "accepted media types include: application/json-patch+json, application/merge-patch+json",
        ),
        ("application/strategic-merge-patch+json", {}, 415, "accepted media types"),
        (MERGE, {"metadata": {"resourceVersion": "1"}}, 409, "the object has been modified"),
        (MERGE, {"metadata": {"name": "b"}}, 400, "does not match the name on the URL"),
    ],
)
async def test_invalid_patch_is_rejected(
    server: FakeApiServer, http: Http, kind: str, patch: object, status: int, message: str
):
    """When a client sends a patch that cannot be parsed or applied, such as a JSON Patch that removes a missing field,
    the fake API server should reject it and leave the object unchanged.
    """
    created = server.create(WIDGETS, widget("a", a=1))
    got, answer = await http("PATCH", f"{PATH}/a", patch, kind=kind)
    assert got == status
    assert message in answer["message"]
    assert server.get(WIDGETS, "a", namespace="team-a") == created


async def test_status_changes_only_through_its_subresource(server: FakeApiServer, http: Http):
    """When a request changes both spec and status, the fake API server should store only the status if the request went
    to `/status`, and only the spec if it went to the main resource.
    """
    created = server.create(WIDGETS, widget("a", n=1))
    body = created | {"status": {"ready": True}, "spec": {"n": 9}}
    status, one = await http("PUT", f"{PATH}/a/status", body)
    assert (status, one["status"], one["spec"], one["metadata"]["generation"]) == (200, {"ready": True}, {"n": 1}, 1)
    _, two = await http("PATCH", f"{PATH}/a/status", {"status": {"ready": None, "n": 1}, "spec": {"n": 9}}, kind=MERGE)
    assert (two["status"], two["spec"]) == ({"n": 1}, {"n": 1})
    _, three = await http("PATCH", f"{PATH}/a", {"status": {"n": 2}, "spec": {"n": 2}}, kind=MERGE)
    assert (three["status"], three["spec"]) == ({"n": 1}, {"n": 2})
    assert (await http("GET", f"{PATH}/a/status"))[1] == three
    assert (await http("GET", f"{PATH}/a/scale"))[0] == 404


async def test_status_is_an_ordinary_field_without_the_subresource(server: FakeApiServer, http: Http):
    """When a resource has no status subresource, the fake API server should store the `status` field of a create
    request, and return 404 for `/status`.
    """
    gadgets = Resource("example.test", "v1", "gadgets")
    server.add_resource(gadgets, status=False)
    body = {"apiVersion": "example.test/v1", "kind": "Gadget", "metadata": {"name": "g"}, "status": {"x": 1}}
    _, created = await http("POST", "/apis/example.test/v1/namespaces/d/gadgets", body)
    assert created["status"] == {"x": 1}
    assert (await http("GET", "/apis/example.test/v1/namespaces/d/gadgets/g/status"))[0] == 404


async def test_delete_removes_the_object_and_returns_a_status(server: FakeApiServer, http: Http):
    """When a client deletes a custom resource that has no finalizers, the fake API server should remove it immediately
    and respond with a `Status` object that reports success.
    """
    uid = server.create(WIDGETS, widget("a"))["metadata"]["uid"]
    assert await http("DELETE", f"{PATH}/a") == (
        200,
        {
            "kind": "Status",
            "apiVersion": "v1",
            "metadata": {},
            "status": "Success",
            "details": {"name": "a", "group": "example.test", "kind": "widgets", "uid": uid},
        },
    )
    assert (await http("DELETE", f"{PATH}/a"))[0] == 404


async def test_object_is_deleted_with_its_last_finalizer(server: FakeApiServer, http: Http):
    """When finalizers hold an object, it should stay terminating until the last is removed, then be deleted."""
    created = server.create(
        WIDGETS, {**widget("a"), "metadata": {"name": "a", "namespace": "team-a", "finalizers": ["x/f", "x/g"]}}
    )
    async with http.watch(resourceVersion=server.resource_version, timeoutSeconds="100") as answer:
        await asyncio.sleep(60)
        status, one = await http("DELETE", f"{PATH}/a")
        assert (status, one["metadata"]["deletionTimestamp"]) == (200, "2026-01-01T00:01:00Z")
        assert (one["metadata"]["deletionGracePeriodSeconds"], one["metadata"]["generation"]) == (0, 2)
        assert (await http("DELETE", f"{PATH}/a"))[1] == one
        status, refused = await http("PATCH", f"{PATH}/a", {"metadata": {"finalizers": ["x/f", "x/new"]}}, kind=MERGE)
        assert status == 422
        assert (
            'no new finalizers can be added if the object is being deleted, found new finalizers []string{"x/new"}'
            in refused["message"]
        )
        await http("PATCH", f"{PATH}/a", {"metadata": {"finalizers": ["x/g"], "deletionTimestamp": None}}, kind=MERGE)
        await http("PATCH", f"{PATH}/a", {"metadata": {"finalizers": None}}, kind=MERGE)
        seen = [await event(answer) for _ in range(3)]
        assert [kind for kind, _ in seen] == ["MODIFIED", "MODIFIED", "DELETED"]
        assert seen[1][1]["metadata"]["deletionTimestamp"] == one["metadata"]["deletionTimestamp"]
        assert {obj["metadata"]["uid"] for _, obj in seen} == {created["metadata"]["uid"]}
        assert await event(answer) is None
    assert server.objects(WIDGETS) == []


@pytest.mark.parametrize("field", ["uid", "resourceVersion"])
async def test_failed_delete_precondition_gets_409(server: FakeApiServer, http: Http, field: str):
    """When the UID or resourceVersion precondition of a DELETE fails, it should get a 409 that shows both values."""
    created = server.create(WIDGETS, widget("a"))
    status, body = await http("DELETE", f"{PATH}/a", {"preconditions": {field: "7"}})
    assert (status, body["reason"], body["details"]["kind"]) == (409, "Conflict", "Widget")
    assert "in the precondition (7) does not match" in body["message"]
    assert f"in record ({created['metadata'][field]})" in body["message"]
    assert (await http("DELETE", f"{PATH}/a", {"preconditions": {field: created["metadata"][field]}}))[0] == 200


async def test_delete_collection_deletes_only_selected_objects(server: FakeApiServer, http: Http):
    """When a collection is deleted, only the matching objects in that namespace should be deleted."""
    for name, labels in (("a", {"x": "1"}), ("b", {"x": "2"}), ("c", {"x": "1"})):
        server.create(WIDGETS, widget(name, labels=labels))
    server.create(WIDGETS, widget("d", namespace="team-b", labels={"x": "1"}))
    assert (await http("DELETE", PATH, labelSelector="x=1"))[0] == 200
    assert [obj["metadata"]["name"] for obj in server.objects(WIDGETS)] == ["b", "d"]


async def test_dry_run_stores_nothing(server: FakeApiServer, http: Http):
    """When a write is a dry run, it should get the usual response but store nothing."""
    server.create(WIDGETS, widget("a", n=1))
    before = server.resource_version
    assert (await http("POST", PATH, widget("b"), dryRun="All"))[0] == 201
    assert (await http("POST", PATH, widget("a"), dryRun="All"))[0] == 409
    assert (await http("PATCH", f"{PATH}/a", {"spec": {"n": 2}}, kind=MERGE, dryRun="All"))[1]["spec"] == {"n": 2}
    assert (await http("DELETE", f"{PATH}/a", dryRun="All"))[0] == 200
    assert server.resource_version == before
    assert server.get(WIDGETS, "a", namespace="team-a")["spec"] == {"n": 1}


async def test_validator_applies_to_all_writes_except_put_raw(server: FakeApiServer, http: Http):
    """When a resource is added with a `validate` callback, writes that fail it should be rejected with 422.
    `server.put_raw`, which stores raw bytes, should bypass the callback.
    """
    gadgets = Resource("example.test", "v1", "gadgets", kind="Gadget")
    server.add_resource(gadgets, validate=lambda obj: [("spec.n", "must be small")] if obj["spec"]["n"] > 9 else [])
    obj = {"apiVersion": "example.test/v1", "kind": "Gadget", "metadata": {"name": "g"}, "spec": {"n": 1}}
    server.create(gadgets, obj)
    path = "/apis/example.test/v1/namespaces/default/gadgets"
    status, body = await http("PATCH", f"{path}/g", {"spec": {"n": 10}}, kind=MERGE)
    assert (status, body["reason"]) == (422, "Invalid")
    assert body["message"] == 'Gadget.example.test "g" is invalid: spec.n: Invalid value: must be small'
    assert body["details"]["causes"] == [
        {"reason": "FieldValueInvalid", "message": "Invalid value: must be small", "field": "spec.n"}
    ]
    with pytest.raises(StatusError, match="must be small"):
        server.create(gadgets, obj | {"metadata": {"name": "h"}, "spec": {"n": 10}})
    server.put_raw(gadgets, "h", json.dumps(obj | {"metadata": {"name": "h"}, "spec": {"n": 10}}).encode())
    assert (await http("PATCH", f"{path}/h", {"spec": {"n": 2}}, kind=MERGE))[1]["spec"] == {"n": 2}


async def test_unsupported_method_gets_405(server: FakeApiServer, http: Http):
    """When a request uses an HTTP method that its path does not support, such as PUT on a collection, the fake API
    server should respond with 405.
    """
    server.create(WIDGETS, widget("a"))
    for method, path in (
        ("POST", f"{PATH}/a"),
        ("PUT", PATH),
        ("PATCH", PATH),
        ("POST", "/api/v1/pods"),
    ):
        status, body = await http(method, path, widget("b"))
        assert (method, status, body["reason"]) == (method, 405, "MethodNotAllowed")


async def test_all_resources_share_one_version_counter(server: FakeApiServer):
    """When objects of different kinds are written, their resourceVersions should come from one counter. A test should
    be able to set `server.resource_version` forward but not back.
    """
    versions = [
        server.create(WIDGETS, widget("a"))["metadata"]["resourceVersion"],
        server.create(CLUSTERS, {"metadata": {"name": "c"}})["metadata"]["resourceVersion"],
    ]
    server.resource_version = "999999"
    versions.append(server.patch(WIDGETS, "a", {"spec": {"n": 1}}, namespace="team-a")["metadata"]["resourceVersion"])
    assert versions == ["2", "3", "1000000"]
    with pytest.raises(ValueError, match="restore"):
        server.resource_version = "5"


async def test_kubernetes_asyncio_client_can_read_write_and_watch_objects(server: FakeApiServer):
    """When the kubernetes_asyncio client connects to the fake API server, the client should be able to create, list,
    patch, watch and delete pods, and to create and patch custom resources.
    """
    from kubernetes_asyncio import client, watch

    async with server.api_client() as api:
        core, custom = client.CoreV1Api(api), client.CustomObjectsApi(api)
        made = await core.create_namespaced_pod(
            "ns", client.V1Pod(metadata=client.V1ObjectMeta(name="p", labels={"x": "y"}))
        )
        assert made.metadata.creation_timestamp - now() < timedelta(seconds=1)
        assert (await core.list_pod_for_all_namespaces(label_selector="x=y")).items[0].metadata.uid == made.metadata.uid
        patched = await core.patch_namespaced_pod("p", "ns", {"metadata": {"labels": {"x": "z"}}})
        assert patched.metadata.labels == {"x": "z"}
        args = ("example.test", "v1", "team-a", "widgets")
        await custom.create_namespaced_custom_object(*args, widget("a", n=1))
        await custom.patch_namespaced_custom_object(*args, "a", {"spec": {"n": 2}}, _content_type=MERGE)
        with pytest.raises(client.ApiException) as caught:
            await custom.get_namespaced_custom_object(*args, "b")
        assert (caught.value.status, json.loads(caught.value.body)["reason"]) == (404, "NotFound")
        async with watch.Watch() as stream:
            seen = [one async for one in stream.stream(core.list_namespaced_pod, "ns", timeout_seconds=5)]
        assert [(one["type"], one["object"].metadata.name) for one in seen] == [("ADDED", "p")]
        await core.delete_namespaced_pod("p", "ns")
    assert server.objects(PODS) == []
    assert server.get(WIDGETS, "a", namespace="team-a")["spec"] == {"n": 2}


def test_role_names_may_contain_colons() -> None:
    """When an object's name contains a colon, the fake cluster should accept the name for a ClusterRole, but reject it
    for a custom resource.
    """
    roles = Resource.parse("clusterroles.v1.rbac.authorization.k8s.io")
    cluster = FakeCluster([roles, WIDGETS])
    assert (
        cluster.create(roles, {"metadata": {"name": "system:Node_reader"}})["metadata"]["name"] == "system:Node_reader"
    )
    for resource, name in ((roles, "a/b"), (roles, ".."), (WIDGETS, "a:b")):
        with pytest.raises(StatusError, match="Invalid value"):
            cluster.create(resource, {"metadata": {"name": name}})


async def test_immutable_config_map_rejects_data_changes(server: FakeApiServer, http: Http):
    """When a ConfigMap is immutable, it should accept new labels, but no change to `data` or `immutable`."""
    server.add_resource(CONFIG_MAPS)
    server.create(CONFIG_MAPS, {"metadata": {"name": "a"}, "immutable": True, "data": {"key": "1"}})
    path = "/api/v1/namespaces/default/configmaps/a"
    assert (await http("PATCH", path, {"metadata": {"labels": {"tier": "x"}}}, kind=MERGE))[0] == 200
    for patch, part in (({"data": {"key": "2"}}, "data"), ({"immutable": None}, "immutable")):
        status, refused = await http("PATCH", path, patch, kind=MERGE)
        text = f'ConfigMap "a" is invalid: {part}: Forbidden: field is immutable when `immutable` is set'
        assert (status, refused["message"]) == (422, text)
    assert server.get(CONFIG_MAPS, "a")["data"] == {"key": "1"}


@pytest.mark.parametrize(("policy", "finalizer"), [("Orphan", "orphan"), ("Foreground", "foregroundDeletion")])
async def test_propagation_policy_adds_the_garbage_collectors_finalizer(
    server: FakeApiServer, http: Http, policy: str, finalizer: str
):
    """When a DELETE has the `propagationPolicy` Orphan or Foreground, the fake server should add the garbage
    collector's finalizer. With `server.finish_deletions = False`, the object should then stay terminating.
    """
    for name, finish in (("a", True), ("b", False)):
        server.finish_deletions = finish
        server.create(WIDGETS, widget(name))
        _, body = await http("DELETE", f"{PATH}/{name}", {"propagationPolicy": policy})
        assert body["metadata"]["finalizers"] == [finalizer]
    assert server.objects(WIDGETS) == [body]
    server.delete(WIDGETS, "b", namespace="team-a", propagation="Background")
    assert server.objects(WIDGETS) == []


async def test_terminating_namespace_rejects_only_new_objects(server: FakeApiServer, http: Http):
    """When a namespace is terminating, the fake API server should reject new objects in that namespace with 403, but
    allow changes to existing objects.
    """
    namespaces = Resource.parse("namespaces.v1")
    server.add_resource(namespaces)
    server.create(namespaces, {"metadata": {"name": "team-a", "finalizers": ["example.test/hold"]}})
    assert (await http("POST", PATH, widget("a")))[0] == 201
    server.delete(namespaces, "team-a")
    status, body = await http("POST", PATH, widget("b"))
    assert (status, body["details"]["causes"][0]["reason"]) == (403, "NamespaceTerminating")
    assert (await http("PATCH", f"{PATH}/a", {"spec": {"n": 1}}, kind=MERGE))[0] == 200


@pytest.mark.parametrize(
    "meta",
    [
        {"labels": {"a": "https://example.test"}},
        {"labels": {"a": "x" * 64}},
        {"annotations": {"a b": ""}},
        {"finalizers": ["a/b/c"]},
        {"ownerReferences": [{"name": name, "controller": True} for name in "ab"]},
    ],
)
async def test_malformed_metadata_is_always_rejected(server: FakeApiServer, http: Http, meta: dict):
    """When an object has malformed metadata, such as a 64-character label value, the fake API server should reject it
    with 422, whether a client POSTs it or a test inserts it with `FakeApiServer.create`.
    """
    pod = {"metadata": {"name": "p", **meta}}
    assert (await http("POST", PODS.path("default"), pod))[0] == 422
    with pytest.raises(StatusError, match=f"422 .*metadata.{min(meta)}"):
        server.create(PODS, pod)


@pytest.mark.parametrize(
    ("meta", "status"),
    [
        ({"finalizers": ["hold"]}, 422),
        ({"ownerReferences": [{"kind": "DaemonSet", "controller": True}]}, 422),
        ({"annotations": {"a": "x" * 300_000}}, 422),
        ({"labels": {"a": 1}}, 400),
    ],
)
async def test_direct_writes_accept_metadata_that_http_rejects(
    server: FakeApiServer, http: Http, meta: dict, status: int
):
    """When a test inserts an object directly with `FakeApiServer.create`, the fake server should tolerate some invalid
    metadata that it rejects over HTTP, such as an owner reference without a name.
    """
    pod = {"metadata": {"name": "p", **meta}}
    assert (await http("POST", PODS.path("default"), pod))[0] == status
    server.create(PODS, pod)
    patch = {"metadata": {"labels": {"b": "c"}}}
    assert (await http("PATCH", PODS.path("default", "p"), patch, kind=MERGE))[0] == 200


@pytest.mark.parametrize(
    ("name", "kind", "namespace"),
    [
        ("configmaps.v1", "ConfigMap", "default"),
        ("endpoints.v1", "Endpoints", "default"),
        ("networkpolicies.v1.networking.k8s.io", "NetworkPolicy", "default"),
        ("devicetaintrules.v1.resource.k8s.io", "DeviceTaintRule", None),
        ("nodes.v1.example.test", "Node", "default"),
        ("policies.v1.example.test", "Policy", "default"),
        ("databases.v1.example.test", "Database", "default"),
    ],
)
def test_kind_and_scope_are_derived_from_the_resource_name(name: str, kind: str, namespace: str | None):
    """When `FakeCluster` is given only the name of a built-in resource, such as `configmaps.v1`, it should know the
    kind and whether the resource is namespaced. For a custom resource, it should derive the kind from the plural, such
    as Policy from `policies`.
    """
    resource = Resource.parse(name)
    made = FakeCluster([resource]).create(resource, {"metadata": {"name": "a"}})
    assert (made["kind"], made["metadata"].get("namespace")) == (kind, namespace)


@pytest.mark.parametrize(
    ("given", "sent", "status"), [("", "NodePool", 200), ("", "Pool", 422), ("Nodepool", "NodePool", 422)]
)
async def test_guessed_kind_accepts_any_capitalization(
    server: FakeApiServer, http: Http, given: str, sent: str, status: int
):
    """When the fake server had to guess the kind from the plural `nodepools`, it should accept a patch with `kind:
    NodePool`, although its guess is capitalized differently.
    """
    pools = Resource("example.test", "v1", "nodepools", kind=given)
    server.add_resource(pools)
    server.create(pools, {"metadata": {"name": "a"}})
    assert (await http("PATCH", pools.path("default", "a"), {"kind": sent}, kind=MERGE))[0] == status


@pytest.mark.parametrize(
    "content", [{"stringData": "a"}, {"stringData": {"a": 1}}, {"stringData": {"a": ""}, "data": "a"}]
)
def test_malformed_secret_is_rejected(content: dict):
    """When a Secret's `stringData` is not a map of strings, or cannot be merged into `data` because `data` is not a
    map, the fake API server should reject the Secret with 400.
    """
    secrets = Resource.parse("secrets.v1")
    with pytest.raises(StatusError, match="400"):
        FakeCluster([secrets]).create(secrets, {"metadata": {"name": "a"}, **content})


async def test_delete_response_has_the_version_of_the_deletion(server: FakeApiServer, http: Http):
    """When the fake API server deletes a pod, it should return the pod with the new resourceVersion of the deletion. A
    dry run should return the old resourceVersion.
    """
    before = server.create(PODS, {"metadata": {"name": "p", "namespace": "a"}})["metadata"]["resourceVersion"]
    path = PODS.path("a", "p")
    assert (await http("DELETE", f"{path}?dryRun=All"))[1]["metadata"]["resourceVersion"] == before
    assert (await http("DELETE", path))[1]["metadata"]["resourceVersion"] == server.resource_version != before


@pytest.mark.parametrize(("old", "new"), [(1, True), (True, 1), (0, False), ([0], [False])])
@pytest.mark.parametrize("kind", [MERGE, "application/apply-patch+yaml"])
async def test_replacing_a_number_with_a_boolean_counts_as_a_change(http: Http, kind: str, old: object, new: object):
    """When a patch only replaces 1 with true or 0 with false, the fake API server should store it as a change, even
    though Python considers those values equal.
    """
    await http("PATCH", f"{PATH}/a", widget("a", it=old), kind="application/apply-patch+yaml", fieldManager="first")
    await asyncio.sleep(5)
    _, changed = await http("PATCH", f"{PATH}/a", widget("a", it=new), kind=kind, fieldManager="first")
    assert json.dumps(changed["spec"]["it"]) == json.dumps(new)
    assert changed["metadata"]["generation"] == 2
    assert changed["metadata"]["managedFields"][-1]["time"] == "2026-01-01T00:00:05Z"
    assert await http("PATCH", f"{PATH}/a", widget("a", it=new), kind=kind, fieldManager="first") == (200, changed)


def test_deeply_nested_object_can_be_updated():
    """When an object's `spec` is nested 600 levels deep, `FakeCluster.update` should still detect a change to the
    innermost value, and keep the resourceVersion if nothing changed.
    """
    cluster = FakeCluster([WIDGETS])
    spec = json.loads('{"a":' * 600 + "1" + "}" * 600)
    created = cluster.create(WIDGETS, {"metadata": {"name": "a"}, "spec": spec})
    assert cluster.update(WIDGETS, created)["metadata"] == created["metadata"]
    created["spec"] = json.loads('{"a":' * 600 + "true" + "}" * 600)
    assert cluster.update(WIDGETS, created)["metadata"]["generation"] == 2


@pytest.mark.parametrize("time", ["2026-01-01T12:00+02:00", "2026-01-01T10:00"])
def test_timestamps_are_in_utc(time: str):
    """When the clock passed to `FakeCluster` returns a time with a UTC offset, `creationTimestamp` should be converted
    to UTC. A naive datetime should count as UTC.
    """
    cluster = FakeCluster([WIDGETS], now=lambda: datetime.fromisoformat(time))
    assert cluster.create(WIDGETS, widget("a"))["metadata"]["creationTimestamp"] == "2026-01-01T10:00:00Z"


async def test_empty_map_does_not_change_an_immutable_object(server: FakeApiServer):
    """When a patch adds `data: {}` to an immutable ConfigMap, the fake API server should treat it as a no-op. Adding
    `binaryData: {}` should be rejected, because a real server defaults only `data` to an empty map.
    """
    server.add_resource(CONFIG_MAPS)
    made = server.create(CONFIG_MAPS, {"metadata": {"name": "a"}, "immutable": True, "binaryData": {}})
    assert server.patch(CONFIG_MAPS, "a", {"data": {}}) == made
    with pytest.raises(StatusError, match="field is immutable"):
        server.patch(CONFIG_MAPS, "a", {"binaryData": {}})


async def test_immutable_object_stored_with_empty_data_accepts_labels(server: FakeApiServer):
    """When an immutable ConfigMap is stored with a literal `data: {}`, the fake API server should accept a patch that
    adds a label. Writes drop empty maps, and that must not count as a change to the immutable data.
    """
    server.add_resource(CONFIG_MAPS)
    made = server.create(CONFIG_MAPS, {"metadata": {"name": "a"}, "immutable": True})
    server.put_raw(CONFIG_MAPS, "a", lambda _: json.dumps(made | {"data": {}}).encode())
    patched = server.patch(CONFIG_MAPS, "a", {"metadata": {"labels": {"tier": "x"}}})
    assert patched["metadata"]["labels"] == {"tier": "x"}


async def test_merge_patch_may_be_any_mapping(server: FakeApiServer):
    """When `server.patch` is given a Mapping that is not a dict, such as a MappingProxyType, it should treat it as a
    merge patch.
    """
    server.create(WIDGETS, widget("a", size=1))
    patched = server.patch(WIDGETS, "a", MappingProxyType({"spec": {"more": 2}}), namespace="team-a")
    assert patched["spec"] == {"size": 1, "more": 2}


async def test_put_of_a_service_needs_no_resource_version(server: FakeApiServer, http: Http):
    """When a client replaces a Service with a PUT that has no `resourceVersion`, the fake API server should accept the
    request.
    """
    server.add_resource(SERVICES)
    server.create(SERVICES, {"metadata": {"name": "a"}})
    body = {"metadata": {"name": "a"}, "spec": {"ports": [{"port": 80}]}}
    assert (await http("PUT", "/api/v1/namespaces/default/services/a", body))[0] == 200


@pytest.mark.parametrize(
    ("resource", "path", "time"),
    [
        (NODES, "/api/v1/nodes/a/status", "lastHeartbeatTime"),
        (PODS, "/api/v1/namespaces/default/pods/a/status", "lastProbeTime"),
    ],
    ids=["node", "pod"],
)
async def test_missing_time_of_a_condition_is_null(
    server: FakeApiServer, http: Http, resource: Resource, path: str, time: str
):
    """When a Node's condition has no heartbeat time, or a pod's no probe time, the server should return it as null."""
    server.add_resource(NODES)
    server.create(resource, {"metadata": {"name": "a"}})
    without = {"type": "Drained", "status": "True"}
    timed = {"type": "Ready", "status": "True", time: "2030-01-01T00:00:00Z"}
    patch = {"status": {"conditions": [without, timed]}}
    _, response = await http("PATCH", path, patch, kind=MERGE)
    assert response["status"]["conditions"] == [without | {time: None}, timed]
