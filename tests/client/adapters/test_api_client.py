"""Requests and responses are the same with kubernetes-asyncio and with `kubernetes.aio`."""

import asyncio
import importlib
import inspect
import json
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from informer import (
    ApiError,
    ApiListerWatcher,
    InformerFactory,
    KubeObject,
    ListOptions,
    WatchOptions,
    checks,
)
from informer._client.adapters.api_client import find_api_client
from informer._client.http.api_errors import refusal
from informer.testing import End, FakeApiServer, faults, match
from tests.clients import CLIENTS, open_blocking_client, open_client
from tests.security.tls import Authority
from tests.sending import send
from tests.support import WIDGETS

TRICKY = "env in (a,b),app!=x y,k=%2B+/&=ü"

pytestmark = pytest.mark.parametrize("client", CLIENTS)


@pytest.fixture
async def server() -> AsyncIterator[FakeApiServer]:
    async with FakeApiServer([WIDGETS]) as server:
        yield server


@pytest.fixture
async def api(client: str, server: FakeApiServer) -> AsyncIterator[Any]:
    async with open_client(client, server.url, token="t-1") as api:
        yield api


def answered(server: FakeApiServer) -> list[tuple[str, int | None]]:
    return [(one.verb, one.status) for one in server.requests]


async def test_informer_lists_watches_and_validates_with_either_client(server: FakeApiServer, api: Any) -> None:
    """When an informer uses either kubernetes-asyncio or the official `kubernetes.aio` client, it should list, watch
    for changes, and leave an invalid object out of the lister's results until the object is fixed.
    """
    for name, timeout in (("a", "10m"), ("b", "1")):
        server.create(WIDGETS, {"metadata": {"name": name}, "spec": {"timeout": timeout}})
    async with InformerFactory(api) as factory:
        widgets = factory.informer(WIDGETS, checks=[checks.duration("spec.timeout")])
        await factory.wait_for_sync(timeout=10)
        assert [one.name for one in widgets.lister.list()] == ["a"]
        made = server.patch(WIDGETS, "b", {"spec": {"timeout": "1m"}})
        await widgets.wait_for_version(made["metadata"]["resourceVersion"], timeout=10)
        assert widgets.lister.complete
    assert answered(server) == [("list", 200), ("watch", 200)]


async def test_query_parameters_are_url_encoded(server: FakeApiServer, api: Any) -> None:
    """When a selector or continue token contains reserved URL characters, `ApiListerWatcher` should encode it so that
    the API server receives the original value.
    """
    server.tokens = {"t-1"}
    source = ApiListerWatcher(api, WIDGETS, namespace="team-a", label_selector=TRICKY, field_selector="metadata.name=a")
    server.faults.add(match(), faults.Answer(200, b'{"kind":"List","metadata":{"resourceVersion":"7"},"items":[]}'))
    await source.list(ListOptions(limit=2, continue_token="a+b/c=="))
    server.faults.add(match("watch"), faults.Script())
    async with source.watch(WatchOptions(resource_version="7", timeout=300)):
        pass
    listed, watched = server.requests
    assert {listed.status, watched.status} == {200}, "with the token"
    selectors = {"labelSelector": TRICKY, "fieldSelector": "metadata.name=a"}
    assert listed.query == selectors | {"limit": "2", "continue": "a+b/c=="}
    assert watched.query == selectors | {
        "watch": "true",
        "allowWatchBookmarks": "true",
        "resourceVersion": "7",
        "timeoutSeconds": "300",
    }
    assert listed.path == watched.path == "/apis/example.test/v1/namespaces/team-a/widgets"
    for request in (listed, watched):
        assert request.headers["accept"] == "application/json"
        assert "python" in request.headers["user-agent"], "the client's own"
    assert watched.headers["accept-encoding"] == "identity"


async def test_expired_token_calls_on_unauthorized(server: FakeApiServer, api: Any) -> None:
    """When a LIST gets a 401, `ApiListerWatcher` should call the user's `on_unauthorized` callback and raise the error.
    The next LIST should use the token that the callback has set.
    """
    server.tokens = {"t-2"}

    async def fetch() -> None:
        api.configuration.api_key["BearerToken"] = "Bearer t-2"

    source = ApiListerWatcher(api, WIDGETS, on_unauthorized=fetch)
    with pytest.raises(ApiError) as caught:
        await source.list(ListOptions())
    assert (caught.value.status, caught.value.reason) == (401, "Unauthorized")
    assert (await source.list(ListOptions())).items == []


async def test_refresh_hook_runs_before_every_request(server: FakeApiServer, api: Any) -> None:
    """When a user's ApiClient has an async `refresh_api_key_hook`, each LIST request should run that hook first and
    carry the token that it sets.
    """
    if not inspect.iscoroutinefunction(api.configuration.get_api_key_with_prefix):
        pytest.skip("kubernetes-asyncio before 33.3 awaits no hook; a plain one is in test_f20_token_rotation.py")
    asked = 0

    async def refresh(configuration: Any) -> None:
        nonlocal asked
        asked += 1
        configuration.api_key["BearerToken"] = f"Bearer fresh-{asked}"

    api.configuration.refresh_api_key_hook = refresh
    for number in (1, 2):
        server.tokens = {f"fresh-{number}"}
        await ApiListerWatcher(api, WIDGETS).list(ListOptions())
    assert answered(server) == [("list", 200)] * 2


async def test_trailing_newline_is_stripped_from_the_token(client: str, server: FakeApiServer) -> None:
    """When a bearer token ends with a newline, as it may when read from a file, requests should carry the token without
    the newline.
    """
    server.tokens = {"t-1"}
    async with open_client(client, server.url, token="t-1\r\n") as api:
        await ApiListerWatcher(api, WIDGETS).list(ListOptions())
    assert answered(server) == [("list", 200)]


@pytest.mark.parametrize(
    ("fault", "status", "reason"),
    [
        (faults.status_answer(403, "Forbidden", "no"), 403, "Forbidden"),
        (faults.status_answer(410, "Expired", "old"), 410, "Expired"),
        (faults.Answer(502, "<html>\xff</html>", content_type="text/html"), 502, ""),
        (faults.Cut(after_bytes=20, then=End.RESET), 0, "ConnectionError"),
        (faults.NoAnswer(), 0, "Timeout"),
    ],
    ids=["403", "410", "proxy", "reset", "silence"],
)
async def test_failed_list_raises_api_error_with_either_client_package(
    server: FakeApiServer, api: Any, fault: Any, status: int, reason: str
) -> None:
    """When a LIST is rejected, cut off or never answered, the caller should get an ApiError that identifies the
    failure, regardless of which async Kubernetes client package is in use.
    """
    server.create(WIDGETS, {"metadata": {"name": "a"}})
    server.faults.add(match("list"), fault)
    with pytest.raises(ApiError) as caught:
        await ApiListerWatcher(api, WIDGETS).list(ListOptions())
    assert (caught.value.status, caught.value.reason) == (status, reason)


async def test_idle_watch_outlives_the_clients_default_request_timeout(server: FakeApiServer, api: Any) -> None:
    """When a watch is idle for longer than the official Python client's default request timeout of five minutes, it
    should stay open and deliver the next event.
    """
    async with ApiListerWatcher(api, WIDGETS).watch(WatchOptions(resource_version="0", timeout=600)) as events:
        asyncio.get_running_loop().call_later(550, lambda: server.create(WIDGETS, {"metadata": {"name": "late"}}))
        found = [event async for event in events if isinstance(getattr(event, "object", None), KubeObject)]
    assert [item.key for item in found] == ["default/late"]  # type: ignore[union-attr]  # an Item, by the line above


async def test_partly_read_responses_leak_no_connection(server: FakeApiServer, api: Any) -> None:
    """When `ApiListerWatcher` reads only part of a watch or of a large error response, it should close that connection
    instead of leaking it.
    """
    server.create(WIDGETS, {"metadata": {"name": "a"}})
    source = ApiListerWatcher(api, WIDGETS)
    async with source.watch(WatchOptions(resource_version="0", timeout=300)) as events:
        await anext(events)
    server.faults.add(match("list"), faults.Answer(500, b"x" * 100_000))
    with pytest.raises(ApiError):
        await source.list(ListOptions())
    assert len((await source.list(ListOptions())).items) == 1
    await server.wait_until(lambda: server.open_connections <= 1)


async def test_exhausted_client_retries_raise_the_429(client: str, server: FakeApiServer) -> None:
    """When the Kubernetes client has retries enabled and every attempt at a LIST gets a 429, `ApiListerWatcher` should
    raise an ApiError with that status and the server's Retry-After delay.
    """
    answer = faults.status_answer(429, "TooManyRequests", "slow down", retry_after=1)
    server.faults.add(match("list"), answer, times=None)
    async with open_client(client, server.url, retries=2, client_go_retries=True) as api:
        with pytest.raises(ApiError) as caught:
            await ApiListerWatcher(api, WIDGETS).list(ListOptions())
    assert (caught.value.status, caught.value.retry_after) == (429, 1.0)


async def test_a_post_is_sent_once(client: str, server: FakeApiServer) -> None:
    """When a POST gets a 503, `send()` should not repeat the request, even if the ApiClient is configured with
    `retries=3`.
    """
    server.faults.add(match(), faults.Answer(503, "busy"), times=None)
    async with open_client(client, server.url, retries=3) as api:
        body: dict[str, Any] = {"metadata": {"name": "a"}}
        response = await send(
            api, "POST", WIDGETS.path("x"), query={"dryRun": "All"}, headers={}, timeout=30, body=body
        )
        assert (response.status, await response.read()) == (503, b"busy")
    (request,) = server.requests
    assert (request.verb, request.query) == ("create", {"dryRun": "All"})
    assert json.loads(request.body) == body


async def test_blocking_client_is_rejected(client: str) -> None:
    """When `InformerFactory` or `ApiListerWatcher` is given the official synchronous Kubernetes client, it should raise
    a TypeError that recommends `kubernetes.aio`.
    """
    api = open_blocking_client(client)
    for make in (lambda: ApiListerWatcher(api, WIDGETS), lambda: InformerFactory(api), lambda: find_api_client(api)):
        with pytest.raises(TypeError, match=r"blocks the event loop; use kubernetes\.aio"):
            make()


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("name", ["CoreV1Api", "CustomObjectsApi"])
async def test_api_object_is_accepted_as_a_client(client: str, server: FakeApiServer, api: Any, name: str) -> None:
    """When ApiListerWatcher or InformerFactory gets a CoreV1Api or CustomObjectsApi instead of an ApiClient, it should
    use the ApiClient inside that object.
    """
    objects = getattr(importlib.import_module(f"{client}.client"), name)(api)
    assert (await ApiListerWatcher(objects, WIDGETS).list(ListOptions())).items == []
    async with InformerFactory(objects) as factory:
        factory.informer(WIDGETS)
        await factory.wait_for_sync(timeout=10)


@pytest.mark.parametrize("make", [lambda _: None, lambda _: "https://host", type, lambda api: api.configuration])
async def test_non_client_argument_is_rejected(client: str, api: Any, make: Any) -> None:
    """When InformerFactory or ApiListerWatcher gets None, a URL or a Configuration as its client, it should raise a
    TypeError that asks for an ApiClient.
    """
    for take in (InformerFactory, lambda api: ApiListerWatcher(api, WIDGETS)):
        with pytest.raises(TypeError, match="must be an ApiClient of kubernetes_asyncio"):
            take(make(api))


async def test_client_class_is_rejected(client: str, api: Any) -> None:
    """When InformerFactory gets the ApiClient class itself, it should raise a TypeError that says to pass an instance."""
    with pytest.raises(TypeError, match=r"not the class \w+; pass an instance"):
        InformerFactory(type(api))


def test_server_response_is_none_for_an_exception_without_http_status(client: str) -> None:
    """When an exception has no HTTP status, as after a failed connection, extracting the API server's response from it
    should return None.
    """
    assert refusal(ValueError("x")) is None
    assert refusal(ApiError("no connection")) is None


async def test_unconfigured_client_is_rejected(client: str) -> None:
    """When an InformerFactory or ApiListerWatcher is created from an ApiClient without a server address, the
    constructor should raise a ValueError that says to load a configuration first.
    """
    async with open_client(client, "") as api:
        for take in (InformerFactory, lambda api: ApiListerWatcher(api, WIDGETS)):
            with pytest.raises(ValueError, match=r"has no server address; load a configuration before"):
                take(api)


async def test_original_client_is_returned_if_its_ca_file_cannot_be_reloaded(
    client: str, server: FakeApiServer, tmp_path: Path
) -> None:
    """When `with_own_connections` cannot copy a client into a separate connection pool because the client's CA file is
    now empty or deleted, it should return the original client.
    """
    file = Authority.create(tmp_path / "authority").root.cert
    async with open_client(client, server.url, ssl_ca_cert=str(file)) as api:
        adapter = find_api_client(api)
        file.write_bytes(b"")
        assert await adapter.with_own_connections() is adapter
        file.unlink()
        assert await adapter.with_own_connections() is adapter
