"""Server-side apply and field ownership. tests/real compares the responses with those of a real server."""

from typing import Any

import pytest

from informer.testing import FakeApiServer

from .conftest import PODS, WIDGETS, Http, widget

PATH = "/apis/example.test/v1/namespaces/team-a/widgets"
APPLY, MERGE = "application/apply-patch+yaml", "application/merge-patch+json"


async def apply(http: Http, body: object, *, manager: str = "operator", path: str = f"{PATH}/a", **query: str) -> Any:
    return await http("PATCH", path, body, kind=APPLY, fieldManager=manager, **query)


async def test_apply_creates_then_updates(server: FakeApiServer, http: Http):
    """When a client server-side applies an object several times, the fake API server should create it the first time,
    and afterwards update it only if the manifest has changed.
    """
    status, made = await apply(http, widget("a", size=1))
    assert (status, made["spec"]) == (201, {"size": 1})
    assert await apply(http, widget("a", size=1)) == (200, made)
    status, larger = await apply(http, widget("a", size=2))
    assert (status, larger["spec"], larger["metadata"]["generation"]) == (200, {"size": 2}, 2)
    assert larger["metadata"]["uid"] == made["metadata"]["uid"]


async def test_omitted_field_is_removed_unless_shared(http: Http):
    """When a later apply omits a field, it should be removed unless another field manager also owns it."""
    await apply(http, widget("a", labels={"x": "1"}, mine=1, shared=1))
    await apply(http, widget("a", shared=1), manager="other")
    _, left = await apply(http, widget("a"))
    assert left["spec"] == {"shared": 1}
    assert "labels" not in left["metadata"]


async def test_emptied_spec_is_rejected(http: Http):
    """When a server-side apply removes every field from a custom resource's `spec`, the fake API server should return
    422. A real server turns the emptied map into null, and the schema requires `spec` to be an object.
    """
    await apply(http, widget("a", size=1, inner={"x": 1}))
    assert (await apply(http, widget("a", inner={})))[1]["spec"] == {"inner": None}
    status, refused = await apply(http, widget("a"))
    assert (status, refused["details"]["causes"][0]["field"]) == (422, "spec")


async def test_conflict_is_rejected_unless_forced(server: FakeApiServer, http: Http):
    """When a server-side apply changes a field that another manager owns, the fake API server should return a 409 that
    names the field and that manager. With `force=true`, the apply should succeed.
    """
    await apply(http, widget("a", replicas=1, image="x"))
    await http("PATCH", f"{PATH}/a", {"spec": {"replicas": 5}}, kind=MERGE, fieldManager="kubectl-scale")
    status, refused = await apply(http, widget("a", replicas=1, image="y"))
    assert (status, refused["reason"]) == (409, "Conflict")
    (cause,) = refused["details"]["causes"]
    assert (cause["field"], cause["message"]) == (
        ".spec.replicas",
        'conflict with "kubectl-scale" using example.test/v1',
    )
    assert server.get(WIDGETS, "a", namespace="team-a")["spec"] == {"replicas": 5, "image": "x"}
    assert (await apply(http, widget("a", replicas=1), force="true"))[1]["spec"] == {"replicas": 1}
    (entry,) = server.get(WIDGETS, "a", namespace="team-a")["metadata"]["managedFields"]
    assert entry["manager"] == "operator"


async def test_apply_to_an_object_without_managed_fields_conflicts(server: FakeApiServer, http: Http):
    """When a server-side apply changes a field of an object that has no managedFields, the fake API server should
    report a conflict with `before-first-apply`, the field manager that Kubernetes assigns to such fields.
    """
    server.create(WIDGETS, widget("a", size=1))
    _, refused = await apply(http, widget("a", size=2))
    assert 'conflict with "before-first-apply"' in refused["message"]


async def test_status_and_spec_are_applied_separately(server: FakeApiServer, http: Http):
    """When a server-side apply targets `/status`, it should leave the spec unchanged. An apply to the main resource
    should leave the status unchanged.
    """
    made = server.create(WIDGETS, widget("a", size=1))
    _, one = await apply(http, widget("a", size=7) | {"status": {"ready": True}}, path=f"{PATH}/a/status")
    assert (one["spec"], one["status"], one["metadata"]["uid"]) == (
        {"size": 1},
        {"ready": True},
        made["metadata"]["uid"],
    )
    _, two = await apply(http, widget("a", size=1))
    assert two["status"] == {"ready": True}


async def test_first_status_apply_tracks_only_the_status(server: FakeApiServer, http: Http):
    """When an object without managedFields gets its first apply on `/status`, the placeholder field manager
    `before-first-apply` should own the existing status but not the spec.
    """
    made = server.create(WIDGETS, widget("a", size=1))
    assert await apply(http, widget("a"), path=f"{PATH}/a/status") == (200, made)
    server.update(WIDGETS, made | {"status": {"ready": False}})
    _, refused = await apply(http, widget("a") | {"status": {"ready": True}}, path=f"{PATH}/a/status")
    assert 'conflict with "before-first-apply" with subresource "status"' in refused["message"]
    _, found = await apply(http, widget("a") | {"status": {"seen": 1}}, path=f"{PATH}/a/status")
    owned = {entry["manager"]: entry["fieldsV1"].keys() for entry in found["metadata"]["managedFields"]}
    assert owned == {"operator": {"f:status"}, "before-first-apply": {"f:status"}}


async def test_apply_replaces_a_map_with_a_list(http: Http):
    """When a server-side apply sets a field that holds a map to `[]`, the fake server should store the empty list."""
    await apply(http, widget("a", inner={"x": 1}))
    assert (await apply(http, widget("a", inner=[])))[1]["spec"] == {"inner": []}


async def test_conflicts_list_leaf_fields_before_nested_fields(http: Http):
    """When a server-side apply has several conflicts, the error should list `.spec.nodeName` before the more deeply
    nested `.spec.dnsConfig.searches`, as a real server does.
    """
    path = "/api/v1/namespaces/default/pods/p"

    def pod(value: str) -> dict[str, Any]:
        spec = {"nodeName": value, "dnsConfig": {"searches": [value]}}
        return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, "spec": spec}

    await apply(http, pod("a"), path=path)
    _, refused = await apply(http, pod("b"), path=path, manager="other")
    fields = [cause["field"] for cause in refused["details"]["causes"]]
    assert fields == [".spec.nodeName", ".spec.dnsConfig.searches"]


async def test_lists_of_built_in_kinds_are_merged_by_key(http: Http):
    """When two field managers apply containers of one pod, each should add and remove only its own containers."""
    path = "/api/v1/namespaces/default/pods/p"

    def pod(*names: str, **more: object) -> dict[str, Any]:
        containers = [{"name": name, "image": "x"} | more for name in names]
        return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, "spec": {"containers": containers}}

    await apply(http, pod("web", "log"), path=path)
    _, both = await apply(http, pod("proxy"), path=path, manager="mesh")
    assert [one["name"] for one in both["spec"]["containers"]] == ["web", "log", "proxy"]
    _, left = await apply(http, pod("web"), path=path)
    assert [one["name"] for one in left["spec"]["containers"]] == ["web", "proxy"]


async def test_array_fields_of_custom_resources_are_atomic(http: Http):
    """When a server-side apply sets an array field of a custom resource, such as `spec.ports`, the fake API server
    should replace the whole array.
    """
    await apply(http, widget("a", ports=[{"name": "a"}, {"name": "b"}]))
    assert (await apply(http, widget("a", ports=[{"name": "c"}])))[1]["spec"] == {"ports": [{"name": "c"}]}
    _, forced = await apply(http, widget("a", ports=[{"name": "d"}]), manager="other", force="true")
    assert forced["spec"] == {"ports": [{"name": "d"}]}


async def test_apply_accepts_yaml(http: Http):
    """When the body of a server-side apply is YAML, the fake server should handle it like the equivalent JSON."""
    body = b"apiVersion: example.test/v1\nkind: Widget\nmetadata: {name: a}\nspec:\n  size: 3\n"
    assert (await apply(http, body))[1]["spec"] == {"size": 3}


@pytest.mark.parametrize(
    ("body", "query", "status", "message"),
    [
        (widget("a"), {"manager": ""}, 422, "fieldManager: Required value"),
        (widget("b"), {}, 400, "does not match the name on the URL"),
        (widget("a") | {"kind": "Gadget"}, {}, 400, "invalid object type"),
        (b"{a: [", {}, 400, "error decoding YAML"),
        # What json.dumps makes of an emoji is no YAML: send UTF-8.
        (widget("a", mood="\U0001f600"), {}, 400, "found invalid Unicode character escape code"),
        (widget("a") | {"metadata": {"name": "a", "managedFields": [{"manager": "x"}]}}, {}, 400, "must be nil"),
        (widget("a") | {"metadata": {"name": "a", "uid": "1"}}, {}, 409, "uid mismatch"),
    ],
)
async def test_invalid_apply_is_rejected(
    server: FakeApiServer, http: Http, body: object, query: dict, status: int, message: str
):
    """When a server-side apply is invalid, for example because it has no `fieldManager`, the fake API server should
    return the same error as a real server and store nothing.
    """
    got, answer = await apply(http, body, **query)
    assert got == status
    assert message in answer["message"]
    assert server.objects(WIDGETS) == server.objects(PODS) == []


async def apply_containers(http: Http, names: str, manager: str = "operator") -> str:
    """Apply a pod with one container for each letter, and return the letters of the resulting containers."""
    spec = {"containers": [{"name": name, "image": "x"} for name in names]}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, "spec": spec}
    _, stored = await apply(http, pod, path=PODS.path("default", "p"), manager=manager)
    return "".join(container["name"] for container in stored["spec"]["containers"])


@pytest.mark.parametrize(
    ("live", "applied", "merged"),
    [
        ("ab", "ba", "ba"),
        ("b", "ab", "ab"),
        ("axb", "ba", "xba"),
        ("xay", "ca", "xcay"),
        ("xay", "ac", "xayc"),
        ("axbyc", "cadb", "xycadb"),
    ],
)
async def test_list_items_get_the_applied_order(http: Http, live: str, applied: str, merged: str):
    """When a server-side apply inserts or reorders containers, the fake API server should order them as Kubernetes 1.34
    does. For example, applying [b, a] over another manager's [a, x, b] gives [x, b, a].
    """
    await apply_containers(http, live, manager="other")
    assert await apply_containers(http, applied) == merged


async def test_omitted_list_item_is_removed_despite_an_edit(server: FakeApiServer, http: Http):
    """When a field manager omits a container that it applied earlier, the fake server should remove the container, even
    if someone else has changed its image since.
    """
    await apply_containers(http, "ab")
    server.patch(PODS, "p", [{"op": "replace", "path": "/spec/containers/1/image", "value": "y"}])
    assert await apply_containers(http, "a") == "a"


@pytest.mark.parametrize("force", ["false", "true"])
async def test_status_in_an_apply_of_the_main_resource_is_ignored(http: Http, force: str):
    """When an apply to the main resource includes a `status` that another field manager owns, the fake server should
    ignore that status, with no conflict and no change of ownership.
    """
    await apply(http, widget("a", size=1))
    _, ready = await apply(http, widget("a") | {"status": {"ready": True}}, manager="other", path=f"{PATH}/a/status")
    assert await apply(http, widget("a", size=1) | {"status": {"ready": False}}, force=force) == (200, ready)


async def test_list_in_nested_metadata_is_replaced(http: Http):
    """When a server-side apply shortens `spec.template.metadata.finalizers` in a custom resource, the fake API server
    should store the shorter list.
    """
    for finalizers in (["a", "b"], ["a"]):
        template = {"metadata": {"finalizers": finalizers}}
        assert (await apply(http, widget("a", template=template)))[1]["spec"] == {"template": template}
    template = {"metadata": {"finalizers": ["c"]}}
    _, forced = await apply(http, widget("a", template=template), manager="other", force="true")
    assert forced["spec"] == {"template": template}
