import pytest

from informer import ApiError, ApiListerWatcher, InformerFactory, ListOptions, Resource, WatchOptions
from informer.resources import EVENTS, JOBS
from informer.testing import FakeApiServer

from .conftest import CLUSTERS, PODS, WIDGETS, Http, widget

PATH = "/apis/example.test/v1/widgets"


def names(body: dict) -> list[str]:
    return [item["metadata"]["name"] for item in body["items"]]


async def test_list_response_has_kind_api_version_resource_version_and_items(server: FakeApiServer, http: Http):
    """When a client lists custom resources, the fake API server should return a standard Kubernetes list, with a kind,
    an apiVersion, a resourceVersion and the complete objects.
    """
    created = server.create(WIDGETS, widget("a", tier="x"))
    status, body = await http("GET", PATH)
    assert status == 200
    assert body["kind"] == "WidgetList"
    assert body["apiVersion"] == "example.test/v1"
    assert body["metadata"] == {"continue": "", "resourceVersion": server.resource_version}
    assert body["items"] == [created]
    assert created["metadata"]["uid"]


async def test_items_of_built_in_kinds_carry_no_type(server: FakeApiServer, http: Http):
    """When a client lists a built-in kind such as Pod, the fake API server should omit `kind` and `apiVersion` from the
    items, unless the resource was registered with `add_resource(typed_items=True)`.
    """
    server.create(PODS, {"metadata": {"name": "a"}})
    _, body = await http("GET", "/api/v1/pods")
    assert list(body) == ["kind", "apiVersion", "metadata", "items"]
    assert list(body["items"][0]) == ["metadata"]
    server.remove_resource(PODS)
    server.add_resource(PODS, typed_items=True)
    server.create(PODS, {"metadata": {"name": "a"}})
    _, body = await http("GET", "/api/v1/pods")
    assert list(body["items"][0]) == ["kind", "apiVersion", "metadata"]


@pytest.mark.parametrize("resource", [WIDGETS, PODS])
async def test_metadata_only_requests_omit_other_fields(server: FakeApiServer, http: Http, resource: Resource):
    """When a LIST or WATCH requests PartialObjectMetadata, its objects should have no spec."""
    server.create(resource, {"metadata": {"name": "a"}, "spec": {"secret": 1}})
    accept = {"Accept": "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1"}
    async with http.session.get(resource.path(), headers=accept) as answer:
        text = await answer.text()
    assert text.startswith(
        '{"kind":"PartialObjectMetadataList","apiVersion":"meta.k8s.io/v1","metadata":{"resourceVersion":"2"},'
        '"items":[{"kind":"PartialObjectMetadata","apiVersion":"meta.k8s.io/v1","metadata":{"name":"a",'
    )
    async with server.api_client() as api, InformerFactory(api) as factory:
        informer = factory.informer(resource, metadata_only=True)
        await factory.wait_for_sync(timeout=5)
        server.create(resource, {"metadata": {"name": "b"}, "spec": {"secret": 1}})
        await informer.wait_for_version(server.resource_version, timeout=5)
        assert [set(one) for one in informer.lister.list()] == [{"kind", "apiVersion", "metadata"}] * 2


async def test_fields_of_custom_resources_are_sorted(server: FakeApiServer, http: Http):
    """When a client lists custom resources, the fake API server should return the JSON fields in alphabetical order."""
    server.create(WIDGETS, widget("a", b=[{"d": 1, "c": 2}], a="x") | {"zeta": 1, "alpha": 1.0})
    async with http.session.get(PATH) as answer:
        text = await answer.text()
    assert text.startswith(
        '{"apiVersion":"example.test/v1","items":[{"alpha":1,"apiVersion":"example.test/v1","kind":"Widget"'
    )
    assert '"spec":{"a":"x","b":[{"c":2,"d":1}]}' in text
    assert text.endswith('"kind":"WidgetList","metadata":{"continue":"","resourceVersion":"2"}}\n')


@pytest.mark.parametrize(
    ("size", "headers"),
    [
        (100, {"Content-Length"}),
        (3000, {"Transfer-Encoding"}),
        (200_000, {"Content-Length", "Content-Encoding", "Vary"}),
    ],
)
async def test_large_responses_are_chunked_or_compressed(
    server: FakeApiServer, http: Http, size: int, headers: set[str]
):
    """When a client that accepts gzip sends a LIST, the fake API server should choose the response encoding by size:
    plain for a tiny list, chunked for 3 kB, and gzip for 200 kB.
    """
    server.create(WIDGETS, widget("a", text="x" * size))
    always = {"Audit-Id", "Cache-Control", "Content-Type", "Date"}
    async with http.session.get(PATH, headers={"Accept-Encoding": "gzip"}) as answer:
        assert set(answer.headers) == always | headers
        body = await answer.read()
    async with http.session.get(PATH, headers={"Accept-Encoding": "identity"}) as answer:
        assert "Content-Encoding" not in answer.headers
        assert await answer.read() == body


@pytest.mark.parametrize(
    ("agent", "query", "lines"), [("curl/8", "", 2), ("curl/8", "?pretty=0", 1), ("x", "?pretty=1", 2)]
)
async def test_json_is_indented_for_curl_or_on_request(
    server: FakeApiServer, http: Http, agent: str, query: str, lines: int
):
    """When a request comes from curl or has `?pretty=1`, the fake API server should indent its JSON response. With
    `?pretty=0`, even curl should get a single line.
    """
    async with http.session.get(PATH + query, headers={"User-Agent": agent}) as answer:
        assert len((await answer.text()).splitlines()) >= lines
        assert (await answer.text()).endswith("\n") is (lines == 1)


async def test_namespace_limits_a_list(server: FakeApiServer, http: Http):
    """When a LIST names a namespace, the fake API server should return only the objects in that namespace. If the
    resource is cluster-scoped, the server should return 404.
    """
    server.create(WIDGETS, widget("a"))
    server.create(WIDGETS, widget("b", namespace="team-b"))
    server.create(CLUSTERS, {"metadata": {"name": "c"}})
    assert names((await http("GET", PATH))[1]) == ["a", "b"]
    assert names((await http("GET", "/apis/example.test/v1/namespaces/team-b/widgets"))[1]) == ["b"]
    assert names((await http("GET", "/apis/example.test/v1/clusters"))[1]) == ["c"]
    status, body = await http("GET", "/apis/example.test/v1/namespaces/team-b/clusters")
    assert (status, body["reason"]) == (404, "NotFound")
    with pytest.raises(ValueError, match="cluster-scoped"):
        server.create(CLUSTERS, {"metadata": {"name": "c", "namespace": "x"}})


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ({"labelSelector": "app=web"}, ["a", "c"]),
        ({"labelSelector": "app in (db),tier!=x"}, ["b"]),
        ({"labelSelector": "!app"}, ["d"]),
        ({"fieldSelector": "metadata.name=b"}, ["b"]),
        ({"fieldSelector": "metadata.namespace!=team-a"}, ["c"]),
        ({"fieldSelector": "spec.nodeName=n1", "labelSelector": "app=web"}, ["a"]),
    ],
)
async def test_selectors_filter_a_list(server: FakeApiServer, http: Http, query: dict[str, str], expected: list[str]):
    """When a LIST has label or field selectors, the fake API server should return only the matching objects."""
    server.create(WIDGETS, widget("a", labels={"app": "web"}, nodeName="n1"))
    server.create(WIDGETS, widget("b", labels={"app": "db"}))
    server.create(WIDGETS, widget("c", namespace="team-b", labels={"app": "web"}))
    server.create(WIDGETS, widget("d", nodeName="n1"))
    _, body = await http("GET", PATH, **query)
    assert names(body) == expected


async def test_pages_come_from_one_snapshot(server: FakeApiServer, http: Http):
    """When objects change during a paginated LIST, the fake API server should serve every page from the same snapshot
    as the first page, with the same resourceVersion.
    """
    for name in "abcde":
        server.create(WIDGETS, widget(name))
    version = server.resource_version
    _, one = await http("GET", PATH, limit="2")
    server.delete(WIDGETS, "c", namespace="team-a")
    server.create(WIDGETS, widget("cc"))
    server.patch(WIDGETS, "d", {"spec": {"new": True}}, namespace="team-a")
    _, two = await http("GET", PATH, limit="2", **{"continue": one["metadata"]["continue"]})
    _, three = await http("GET", PATH, limit="2", **{"continue": two["metadata"]["continue"]})
    assert [names(page) for page in (one, two, three)] == [["a", "b"], ["c", "d"], ["e"]]
    assert {page["metadata"]["resourceVersion"] for page in (one, two, three)} == {version}
    assert [page["metadata"].get("remainingItemCount") for page in (one, two, three)] == [3, 1, None]
    assert two["items"][1]["spec"] == {}
    assert three["metadata"]["continue"] == ""
    assert len(server._list_requests(WIDGETS)) == 3


async def test_expired_continue_token_gets_410_and_a_new_token(server: FakeApiServer, http: Http):
    """When a LIST has an expired continue token, the fake API server should return 410 with a new token, which lists
    the remaining objects at the latest resourceVersion.
    """
    for name in "abc":
        server.create(WIDGETS, widget(name))
    _, one = await http("GET", PATH, limit="1")
    server.create(WIDGETS, widget("bb"))
    server.compact()
    status, body = await http("GET", PATH, limit="1", **{"continue": one["metadata"]["continue"]})
    assert (status, body["code"], body["reason"]) == (410, 410, "Expired")
    assert body["message"].startswith("The provided continue parameter is too old to display a consistent list result.")
    _, rest = await http("GET", PATH, **{"continue": body["metadata"]["continue"]})
    assert names(rest) == ["b", "bb", "c"]
    assert rest["metadata"]["resourceVersion"] == server.resource_version


async def test_version_zero_ignores_the_limit(server: FakeApiServer, http: Http):
    """When a LIST has `resourceVersion=0`, the fake API server should ignore `limit` and return all objects, as a real
    server's watch cache does.
    """
    for name in "abc":
        server.create(WIDGETS, widget(name))
    _, body = await http("GET", PATH, resourceVersion="0", limit="1")
    assert names(body) == ["a", "b", "c"]
    assert body["metadata"]["continue"] == ""


async def test_list_version_is_exact_only_on_request_or_with_a_limit(server: FakeApiServer, http: Http):
    """When a LIST has a resourceVersion but no `resourceVersionMatch`, the fake server should treat it as NotOlderThan,
    or as Exact if the LIST also has a `limit`.
    """
    server.create(WIDGETS, widget("a"))
    then = server.resource_version
    server.create(WIDGETS, widget("b"))
    answers = {
        "not older": await http("GET", PATH, resourceVersion=then),
        "not older, said": await http(
            "GET", PATH, resourceVersion=then, resourceVersionMatch="NotOlderThan", limit="5"
        ),
        "exact": await http("GET", PATH, resourceVersion=then, resourceVersionMatch="Exact"),
        "limit": await http("GET", PATH, resourceVersion=then, limit="5"),
    }
    assert {what: names(body) for what, (_, body) in answers.items()} == {
        "not older": ["a", "b"],
        "not older, said": ["a", "b"],
        "exact": ["a"],
        "limit": ["a"],
    }
    assert answers["exact"][1]["metadata"]["resourceVersion"] == then
    server.compact()
    status, body = await http("GET", PATH, resourceVersion=then, resourceVersionMatch="Exact")
    assert (status, body["reason"], body["message"]) == (
        410,
        "Expired",
        "The resourceVersion for the provided list is too old.",
    )
    assert (await http("GET", PATH, resourceVersion=then))[0] == 200


async def test_future_version_gets_504(server: FakeApiServer, http: Http):
    """When a LIST requests a future version, it should get a 504 with the cause ResourceVersionTooLarge."""
    status, body = await http("GET", PATH, resourceVersion="999")
    assert status == 504
    assert body == {
        "kind": "Status",
        "apiVersion": "v1",
        "metadata": {},
        "status": "Failure",
        "message": "Timeout: Too large resource version: 999, current: 1",
        "reason": "Timeout",
        "details": {
            "causes": [{"reason": "ResourceVersionTooLarge", "message": "Too large resource version"}],
            "retryAfterSeconds": 1,
        },
        "code": 504,
    }


@pytest.mark.parametrize(
    ("query", "status", "message"),
    [
        ({"resourceVersion": "None"}, 400, 'Invalid value: "None"'),
        ({"limit": "x"}, 400, 'parsing "x"'),
        ({"continue": "xyz"}, 400, "continue key is not valid"),
        ({"continue": "MQ"}, 400, "continue key is not valid"),
        ({"labelSelector": "a,,"}, 400, "label selector"),
        ({"fieldSelector": "a"}, 400, "field selector"),
        ({"resourceVersionMatch": "Exact"}, 422, "forbidden unless resourceVersion is provided"),
        ({"resourceVersionMatch": "Exact", "resourceVersion": "0"}, 422, 'forbidden for resourceVersion "0"'),
        ({"resourceVersionMatch": "Newest", "resourceVersion": "1"}, 422, "supported values"),
        ({"sendInitialEvents": "true"}, 422, "sendInitialEvents is forbidden for list"),
    ],
)
async def test_invalid_list_options_are_rejected(http: Http, query: dict[str, str], status: int, message: str):
    """When a LIST has an invalid query parameter, such as `limit=x`, the fake API server should reject the request with
    the same status code and reason as a real server.
    """
    got, body = await http("GET", PATH, **query)
    assert got == status
    assert message in body["message"]
    assert body["reason"] == {400: "BadRequest", 422: "Invalid"}[status]


@pytest.mark.quick_cases(5)
@pytest.mark.parametrize(
    ("kind", "selector", "message"),
    [
        ("pods.v1", "spec.nodeName=n1,status.phase!=Failed,metadata.namespace=a", ""),
        ("pods.v1", r"metadata.name=a\,status.nope\=1", ""),
        ("pods.v1", r"metadata.name=a\\,status.nope=1", "field label not supported: status.nope"),
        ("pods.v1", "metadata.name=a,status.nope=1", "field label not supported: status.nope"),
        ("events.v1", "involvedObject.uid=1,type!=Normal", ""),
        ("configmaps.v1", "data.a==1", '"data.a" is not a known field selector: only "metadata.name"'),
        ("deployments.v1.apps", "spec.replicas=1", '"spec.replicas" is not a known field selector'),
        ("widgets.v1.example.test", "spec.nope=1", ""),
    ],
)
@pytest.mark.parametrize("watch", [False, True])
async def test_built_in_kinds_reject_unsupported_field_selectors(kind: str, selector: str, message: str, watch: bool):
    """When a field selector names a field that a built-in kind does not support, the fake API server should respond
    with 400. For custom resources, it accepts any field.
    """
    resource = Resource.parse(kind)
    async with FakeApiServer([resource]) as server, server.api_client() as api:
        source = ApiListerWatcher(api, resource, field_selector=selector)
        try:
            if watch:
                async with source.watch(WatchOptions(resource_version="", timeout=1)):
                    pass
            else:
                await source.list(ListOptions())
        except ApiError as error:
            assert message
            assert error.status == 400
            assert message in str(error)
        else:
            assert not message


async def test_version_with_a_continue_token_is_rejected(server: FakeApiServer, http: Http):
    """When a LIST has both a resourceVersion and a continue token, it should be rejected with 400."""
    server.create(WIDGETS, widget("a"))
    server.create(WIDGETS, widget("b"))
    _, one = await http("GET", PATH, limit="1")
    status, body = await http("GET", PATH, resourceVersion="1", **{"continue": one["metadata"]["continue"]})
    assert (status, body["message"]) == (400, "specifying resource version is not allowed when using continue")


async def test_bytes_are_served_as_they_are(server: FakeApiServer, http: Http):
    """When a test stores raw bytes as an object with `server.put_raw`, a LIST should return them unchanged, even if
    they are not a JSON object.
    """
    version = server.put_raw(
        WIDGETS, "a", lambda rv: b'{"metadata":{"name":"a","resourceVersion":"%s"}, "spec":1e400}' % rv.encode()
    )
    server.put_raw(WIDGETS, "b", b"null")
    server.put_raw(WIDGETS, "c", b'{"metadata":{"name":"\xff"}}')
    async with http.session.get(PATH) as answer:
        body = await answer.read()
    expected = (
        b'[{"metadata":{"name":"a","resourceVersion":"'
        + version.encode()
        + b'"}, "spec":1e400},null,{"metadata":{"name":"\xff"}}]'
    )
    assert expected in body
    assert server.objects(WIDGETS, label_selector="x") == []


async def test_unknown_resource_gets_404(server: FakeApiServer, http: Http):
    """When the fake server does not serve a resource, an HTTP request for it should get 404, and `server.create` should
    raise LookupError.
    """
    status, body = await http("GET", "/apis/example.test/v1/gadgets")
    assert (status, body["code"], body["reason"]) == (404, 404, "NotFound")
    assert body["message"] == "the server could not find the requested resource"
    with pytest.raises(LookupError, match="add_resource"):
        server.create(PODS.parse("gadgets.v1"), {"metadata": {"name": "a"}})


async def test_core_group_is_served_under_api(server: FakeApiServer, http: Http):
    """When a client gets an object of the core API group, such as a pod, the fake API server should serve it under
    `/api/v1`.
    """
    server.create(PODS, {"metadata": {"name": "p"}})
    status, body = await http("GET", "/api/v1/namespaces/default/pods/p")
    assert (status, body["kind"], body["apiVersion"]) == (200, "Pod", "v1")


async def test_version_zero_with_a_continue_token_is_accepted(server: FakeApiServer, http: Http):
    """When a LIST has resourceVersion=0 and a continue token, it should return the next page."""
    for name in "ab":
        server.create(WIDGETS, widget(name))
    _, first = await http("GET", PATH, limit="1")
    _, second = await http("GET", PATH, resourceVersion="0", **{"continue": first["metadata"]["continue"]})
    assert names(second) == ["b"]


@pytest.mark.parametrize(
    ("path", "selector", "name"),
    [
        ("/api/v1/events", "source=kubelet", "a"),
        ("/api/v1/events", "source=operator", "b"),
        ("/apis/batch/v1/jobs", "status.successful=1", "a"),
        ("/apis/batch/v1/jobs", "status.successful=0", "b"),
    ],
)
async def test_selector_finds_a_field_stored_under_another_name(
    server: FakeApiServer, http: Http, path: str, selector: str, name: str
):
    """When a field selector's name differs from the stored field, as a Job's `status.successful` does from
    `status.succeeded`, the fake server should filter on the stored field.
    """
    server.add_resource(EVENTS)
    server.add_resource(JOBS)
    server.create(EVENTS, {"metadata": {"name": "a"}, "source": {"component": "kubelet"}})
    server.create(EVENTS, {"metadata": {"name": "b"}, "reportingComponent": "operator"})
    server.create(JOBS, {"metadata": {"name": "a"}, "status": {"succeeded": 1}})
    server.create(JOBS, {"metadata": {"name": "b"}})
    assert names((await http("GET", path, fieldSelector=selector))[1]) == [name]
