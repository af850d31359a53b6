import asyncio
import contextlib
import gc
import json
import shutil
import socket
import ssl
from contextlib import suppress
from pathlib import Path
from urllib.parse import urlsplit

import aiohttp
import pytest
from kubernetes_asyncio.client import CoreV1Api

from informer._core.resource import Resource
from informer.testing import End, FakeApiServer, StatusError, SubresourceCall, faults, match, run
from tests.processes import finished

from .conftest import CLUSTERS, PODS, WIDGETS, Http, event, widget

PATH = "/apis/example.test/v1/widgets"


async def test_requests_are_recorded(server: FakeApiServer, http: Http):
    """When the fake API server receives a request, it should record the verb, resource, object name, time and response
    status in `server.requests`.
    """
    await asyncio.sleep(5)
    await http("GET", "/apis/example.test/v1/namespaces/team-a/widgets/a%20b", x="1")
    await http("POST", "/api/v1/namespaces/ns/pods/p/eviction", {"a": 1})
    await http("DELETE", "/apis/example.test/v1/clusters")
    await http("GET", "/version")
    await http("GET", "/api/v1/namespaces/ns")
    shown = [
        (r.method, r.verb, r.group, r.version, r.plural, r.namespace, r.name, r.subresource, r.status)
        for r in server.requests
    ]
    assert shown == [
        ("GET", "get", "example.test", "v1", "widgets", "team-a", "a b", "", 404),
        ("POST", "create", "", "v1", "pods", "ns", "p", "eviction", 404),
        ("DELETE", "deletecollection", "example.test", "v1", "clusters", "", "", "", 200),
        ("GET", "", "", "", "", "", "", "", 200),
        ("GET", "get", "", "v1", "namespaces", "", "ns", "", 404),
    ]
    assert server.requests[0].time == 1005
    assert server.requests[0].query == {"x": "1"}
    assert server.requests[1].body == b'{"a": 1}'


@pytest.mark.parametrize("value", ["1", "true", "True", "t"])
async def test_watch_parameter_accepts_go_spellings_of_true(server: FakeApiServer, http: Http, value: str):
    """When the `watch` query parameter has any value that Go parses as true, the server should start a watch."""
    async with http.session.get(PATH, params={"watch": value, "timeoutSeconds": "1"}) as answer:
        assert await answer.read() == b""
    assert (len(server._open_watches()), len(server._list_requests())) == (1, 0)
    assert (await http("GET", PATH, watch="false"))[1]["kind"] == "WidgetList"


async def test_credentials_are_not_recorded(server: FakeApiServer, http: Http):
    """When a request has credentials, they should not appear in `server.requests`."""
    async with http.session.get(PATH, headers={"Authorization": "Bearer s3cret", "Cookie": "s3cret"}):
        pass
    assert "s3cret" not in repr(server.requests)
    assert "user-agent" in server.requests[0].headers


async def test_unknown_token_gets_401(server: FakeApiServer, http: Http):
    """When `server.tokens` lists the valid bearer tokens, a new request without one of them should get 401. A watch
    that is already open should continue after its token is removed.
    """
    server.tokens = {"t1"}
    assert await http("GET", PATH) == (
        401,
        {
            "kind": "Status",
            "apiVersion": "v1",
            "metadata": {},
            "status": "Failure",
            "message": "Unauthorized",
            "reason": "Unauthorized",
            "code": 401,
        },
    )
    async with (
        server.api_client(token="t1") as api,
        http.session.get(PATH, params={"watch": "1"}, headers={"Authorization": "Bearer t1"}) as watch,
    ):
        answer = await api.call_api(PATH, "GET", auth_settings=["BearerToken"], _preload_content=False)
        assert answer.status == 200
        answer.release()
        server.tokens = {"t2"}
        server.create(WIDGETS, widget("a"))
        assert (await event(watch))[0] == "ADDED"
        async with http.session.get(PATH, headers={"Authorization": "Bearer t1"}) as refused:
            assert refused.status == 401


async def test_forbidden_verb_gets_403_until_allowed(server: FakeApiServer, http: Http):
    """When a test forbids a verb with `FakeApiServer.forbid`, the server should reject requests for that verb with an
    RBAC 403 until the test calls `FakeApiServer.allow`.
    """
    server.forbid(WIDGETS, "list", "watch")
    status, body = await http("GET", PATH)
    assert (status, body["reason"], body["details"]) == (403, "Forbidden", {"group": "example.test", "kind": "widgets"})
    assert body["message"] == (
        'widgets.example.test is forbidden: User "system:serviceaccount:default:operator" cannot list resource "widgets" '
        'in API group "example.test" at the cluster scope'
    )
    async with http.watch() as answer:
        assert answer.status == 403
    status, _ = await http("POST", "/apis/example.test/v1/namespaces/team-a/widgets", widget("a"))
    assert status == 201
    server.allow(WIDGETS)
    assert (await http("GET", PATH))[0] == 200
    server.forbid(WIDGETS, namespace="team-a")
    status, body = await http("GET", "/apis/example.test/v1/namespaces/team-a/widgets/a")
    assert status == 403
    assert '"a" is forbidden' in body["message"]
    assert body["message"].endswith('in the namespace "team-a"')
    assert (await http("GET", PATH))[0] == 200


async def test_discovery_lists_the_served_resources(server: FakeApiServer, http: Http):
    """When a client reads discovery endpoints such as `/api` and `/apis`, the fake API server should list the groups,
    versions and resources that it serves.
    """
    assert (await http("GET", "/api"))[1]["versions"] == ["v1"]
    groups = (await http("GET", "/apis"))[1]["groups"]
    assert [group["name"] for group in groups] == ["example.test"]
    assert (await http("GET", "/apis/example.test"))[1]["preferredVersion"]["version"] == "v1"
    listed = (await http("GET", "/apis/example.test/v1"))[1]["resources"]
    assert {(one["name"], one["namespaced"], one["kind"]) for one in listed} == {
        ("widgets", True, "Widget"),
        ("widgets/status", True, "Widget"),
        ("clusters", False, "Cluster"),
        ("clusters/status", False, "Cluster"),
    }
    assert (await http("GET", "/api/v1"))[1]["groupVersion"] == "v1"
    assert (await http("GET", "/version"))[1]["gitVersion"] == "v1.34.0"
    assert await http("GET", "/readyz") == (200, "ok")
    assert (await http("GET", "/apis/nope.test/v1"))[0] == 404
    assert (await http("GET", "/nope"))[0] == 404


async def test_subresource_handler_serves_post_requests(server: FakeApiServer, http: Http):
    """When a test registers a handler with `server.add_subresource`, POSTs to that subresource should reach the
    handler. The client should receive whatever the handler returns or raises.
    """
    calls: list[SubresourceCall] = []

    async def evict(call: SubresourceCall) -> tuple[int, object]:
        calls.append(call)
        if call.name == "blocked":
            raise StatusError(429, "TooManyRequests", "no", headers={"Retry-After": "3"})
        call.server.delete(call.resource, call.name, namespace=call.namespace)
        return 201, {"kind": "Status", "apiVersion": "v1", "status": "Success"}

    server.add_subresource(PODS, "eviction", evict)
    server.create(PODS, {"metadata": {"name": "p"}})
    path = "/api/v1/namespaces/default/pods"
    assert (await http("POST", f"{path}/p/eviction", {"x": 1}))[0] == 201
    assert (calls[0].name, calls[0].namespace, calls[0].body, calls[0].resource) == ("p", "default", {"x": 1}, PODS)
    assert server.objects(PODS) == []
    async with http.session.post(f"{path}/blocked/eviction") as answer:
        assert (answer.status, answer.headers["Retry-After"]) == (429, "3")
    assert calls[1].body is None
    assert (await http("POST", f"{path}/p/eviction", b"{"))[0] == 400
    assert (await http("GET", f"{path}/p/eviction"))[0] == 405
    assert (await http("POST", f"{path}/p/binding", {}))[0] == 404


async def test_removed_resource_gets_404_until_added_again(server: FakeApiServer, http: Http):
    """When a test removes a resource type from the fake API server, the server should delete the objects of that type,
    end their watches, and return 404 for later requests.
    """
    uid = server.create(WIDGETS, widget("a"))["metadata"]["uid"]
    async with http.watch(resourceVersion=server.resource_version) as answer:
        server.remove_resource(WIDGETS)
        assert (await event(answer))[0] == "DELETED"
        assert await event(answer) is None
    assert (await http("GET", PATH))[0] == 404
    server.add_resource(WIDGETS)
    assert server.create(WIDGETS, widget("a"))["metadata"]["uid"] != uid
    with pytest.raises(ValueError, match="already served"):
        server.add_resource(WIDGETS)


@pytest.mark.parametrize("turns", range(8))
async def test_stop_closes_a_connection_that_is_still_opening(server: FakeApiServer, turns: int) -> None:
    """When the fake API server is stopped while a client is still connecting, the server should close that client's
    connection instead of leaving it hanging.
    """
    loop = asyncio.get_running_loop()
    with socket.socket() as client:
        client.setblocking(False)
        with suppress(BlockingIOError):
            client.connect(("127.0.0.1", urlsplit(server.url).port))
        for _ in range(turns):
            await asyncio.sleep(0)
        async with asyncio.timeout(5):
            await server.stop()
            with suppress(ConnectionError):
                assert await loop.sock_recv(client, 1) == b""


async def test_restart_keeps_the_port_and_the_objects(server: FakeApiServer, http: Http):
    """When the fake API server is stopped and restarted, it should drop all connections but keep its port and its
    stored objects.
    """
    server.create(WIDGETS, widget("a"))
    url = server.url
    async with http.watch(resourceVersion=server.resource_version) as answer:
        await server.stop()
        with pytest.raises(aiohttp.ClientError):
            await answer.content.readline()
    assert (server.open_watches(), server.open_connections) == (0, 0)
    with pytest.raises(aiohttp.ClientConnectorError):
        await http("GET", PATH)
    await server.start()
    assert server.url == url
    with pytest.raises(RuntimeError, match="already running"):
        await server.start()
    assert (await http("GET", PATH))[1]["items"][0]["metadata"]["name"] == "a"


async def test_two_servers_are_independent():
    """When two fake API servers run at the same time, each should have its own port and objects."""
    async with FakeApiServer([WIDGETS]) as one, FakeApiServer([WIDGETS]) as two:
        one.create(WIDGETS, widget("a"))
        assert one.url != two.url
        assert two.objects(WIDGETS) == []


@pytest.mark.parametrize(
    "fault", [faults.NoAnswer(), faults.Script(b"x", End.STALL), faults.Delay(1e6), faults.Drip(0.001), faults.Pass()]
)
def test_stop_during_a_fault_leaves_no_task(fault: faults.Fault):
    """When the fake server stops while an injected fault is delaying or stalling a response, it should stop immediately
    and leak no asyncio task.
    """

    async def main() -> None:
        loop = asyncio.get_running_loop()
        async with aiohttp.ClientSession(timeout=aiohttp.ClientTimeout()) as session:
            async with FakeApiServer([WIDGETS]) as server:
                server.faults.add(match("watch"), fault)
                request = asyncio.create_task(session.get(server.url + PATH, params={"watch": "1"}))
                await server.wait_until(lambda: len(server.requests) == 1)
            assert loop.time() == 1000
            await asyncio.wait([request])
            if request.exception() is None:
                request.result().close()
        await asyncio.sleep(0)
        assert asyncio.all_tasks() == {asyncio.current_task()}

    run(main())


async def test_wait_until_timeout_lists_the_last_requests(server: FakeApiServer, http: Http):
    """When `server.wait_until` times out, its TimeoutError should list the last requests that the fake server received."""
    await http("GET", "/version")
    with pytest.raises(TimeoutError, match="/version"):
        await server.wait_until(lambda: False, timeout=5)
    assert asyncio.get_running_loop().time() == 1005


async def test_date_header_follows_virtual_time(server: FakeApiServer, http: Http):
    """When an hour passes on the test event loop's simulated clock, the Date header in the fake API server's responses
    should advance by an hour.
    """
    await asyncio.sleep(3600)
    async with http.session.get(PATH) as answer:
        assert answer.headers["Date"] == "Thu, 01 Jan 2026 01:00:00 GMT"


async def test_kubeconfig_has_the_url_and_the_token(server: FakeApiServer, tmp_path: Path):
    """When `FakeApiServer.kubeconfig` writes a kubeconfig with a bearer token, kubernetes-asyncio should be able to
    load that file and authenticate to the fake server.
    """
    from kubernetes_asyncio import client, config

    server.tokens = {"t1"}
    path = server.kubeconfig(tmp_path / "kubeconfig", token="t1")
    configuration = client.Configuration()
    await config.load_kube_config(str(path), client_configuration=configuration)
    async with client.ApiClient(configuration) as api:
        assert (await client.CoreV1Api(api).list_pod_for_all_namespaces()).items == []


@pytest.mark.long
@pytest.mark.real_time
@pytest.mark.skipif(shutil.which("kubectl") is None, reason="kubectl is not installed")
async def test_kubectl_can_get_patch_and_delete_objects(server: FakeApiServer, tmp_path: Path):
    """When kubectl connects to the fake API server, it should be able to get, patch and delete custom resources."""
    server.create(WIDGETS, widget("a", n=1))
    server.put_raw(WIDGETS, "b", json.dumps(widget("b", n="bad")).encode(), namespace="team-a")
    config = server.kubeconfig(tmp_path / "config")

    async def kubectl(*args: str) -> str:
        process = await asyncio.create_subprocess_exec(
            "kubectl", f"--kubeconfig={config}", f"--cache-dir={tmp_path}", "-n", "team-a", *args,
            stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.PIPE,
        )  # fmt: skip
        out, err = await finished(process)
        assert process.returncode == 0, err.decode()
        return out.decode()

    assert "a" in await kubectl("get", "widgets.v1.example.test")
    assert json.loads(await kubectl("get", "widgets", "-o", "json"))["items"][0]["spec"] == {"n": 1}
    await kubectl("patch", "widgets.v1.example.test", "b", "--type=merge", "-p", '{"spec":{"n":2}}')
    await kubectl(
        "patch", "widgets.v1.example.test", "a", "--type=json", "-p", '[{"op":"replace","path":"/spec/n","value":3}]'
    )
    assert [obj["spec"]["n"] for obj in server.objects(WIDGETS)] == [3, 2]
    await kubectl("delete", "widget", "a", "--wait=false")
    assert [obj["metadata"]["name"] for obj in server.objects(WIDGETS)] == ["b"]


async def test_missing_kind_is_guessed_from_the_plural(http: Http, server: FakeApiServer):
    """When a resource is added to the fake server without a kind, the kind should be derived from the plural, such as
    `Node` from `nodes`.
    """
    server.add_resource(Resource("", "v1", "nodes", namespaced=False))
    assert server.create(Resource("", "v1", "nodes", namespaced=False), {"metadata": {"name": "n"}})["kind"] == "Node"
    assert CLUSTERS.kind == "Cluster"


async def test_client_ignores_the_proxy_of_the_environment(
    server: FakeApiServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    """When the environment variable `http_proxy` is set, a client created by `FakeApiServer.api_client` should still
    connect directly to the fake server.
    """
    monkeypatch.setenv("http_proxy", "http://127.0.0.1:1")
    async with server.api_client() as client:
        assert await CoreV1Api(client).list_pod_for_all_namespaces()


async def test_client_does_not_load_system_ca_certificates(
    server: FakeApiServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    """When a client created by `FakeApiServer.api_client` connects to the fake server, it should not load the system's
    CA certificates, because that is slow.
    """

    def read(context: ssl.SSLContext, purpose: ssl.Purpose = ssl.Purpose.SERVER_AUTH) -> None:
        raise AssertionError("the certificates of the machine were read")

    monkeypatch.setattr(ssl.SSLContext, "load_default_certs", read)
    async with server.api_client() as client:
        assert await CoreV1Api(client).list_pod_for_all_namespaces()


async def test_api_client_raises_before_the_first_start() -> None:
    """When a test calls `api_client()` on a `FakeApiServer` that has never been started, the call should raise a
    RuntimeError that says to start the server first.
    """
    server = FakeApiServer([PODS])
    with pytest.raises(RuntimeError, match="start it first"):
        server.api_client()
    await server.start()
    await server.stop()
    assert server.url.startswith("http://127.0.0.1:")  # the port is kept


def test_server_restarts_on_a_loop_without_remove_reader(monkeypatch: pytest.MonkeyPatch) -> None:
    """When the event loop does not support `remove_reader`, like the default loop on Windows, a test should still be
    able to stop the fake API server and start it again.
    """

    def unsupported(_fd: int) -> None:
        raise NotImplementedError

    async def restart() -> None:
        monkeypatch.setattr(asyncio.get_running_loop(), "remove_reader", unsupported)
        async with FakeApiServer() as server:
            await server.stop()
            await server.start()

    with asyncio.Runner(loop_factory=asyncio.SelectorEventLoop) as runner:
        runner.run(restart())


@pytest.mark.parametrize("iterations", range(6))
async def test_stop_during_an_accept_logs_nothing(iterations: int, caplog: pytest.LogCaptureFixture) -> None:
    """When the fake server stops at any stage of accepting a TCP connection, the connection should be closed, and
    asyncio should log nothing.
    """
    async with FakeApiServer() as server:
        with socket.create_connection(("127.0.0.1", int(server.url.rpartition(":")[2])), timeout=60) as client:
            for _ in range(iterations):
                await asyncio.sleep(0)
            await server.stop()
            assert server.open_connections == 0
            with contextlib.suppress(ConnectionResetError):
                assert client.recv(1) == b""
    gc.collect(1)
    assert caplog.messages == []
