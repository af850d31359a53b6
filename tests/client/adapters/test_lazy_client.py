"""A `Manager` uses its `ApiClient` once the program asks for it. With `lazy_api=True`, it also creates it only then."""

import asyncio
from datetime import date

import aiohttp
import pytest
from kubernetes_asyncio.client import ApiClient, CoreV1Api

from informer import ConfigError, Resource
from informer._client.connection.client import ConnectedClient
from informer.controller import Manager
from informer.testing import FakeApiServer
from tests.kubeconfigs import isolate, write
from tests.support import PODS

LEASES = Resource.parse("leases.v1.coordination.k8s.io")


@pytest.fixture
async def server(monkeypatch, tmp_path):
    isolate(monkeypatch, tmp_path)
    async with FakeApiServer([PODS, LEASES]) as server:
        server.tokens = {"1"}
        (tmp_path / "token").write_text("1")
        monkeypatch.setenv("KUBECONFIG", str(write(tmp_path / "config", server.url, me={"tokenFile": "token"})))
        yield server


@pytest.fixture
def created(monkeypatch):
    """The `ApiClient`s that have been created."""
    clients, initialize = [], ConnectedClient.__init__

    def record(self, *arguments):
        clients.append(self)
        initialize(self, *arguments)

    monkeypatch.setattr(ConnectedClient, "__init__", record)
    return clients


async def label(pod, context):
    await context.patch_object(PODS, pod.name, {"metadata": {"labels": {"seen": "yes"}}}, namespace="default")


also_by_default = pytest.mark.parametrize("lazy_api", [True, False])


@pytest.fixture
def lazy_api():
    return True


@pytest.fixture
async def manager(server, created, lazy_api):
    """A leader that labels every pod."""
    manager = Manager("lazy", leader_election=True, port=None, lazy_api=lazy_api)
    await manager.start()
    manager.controller(manager.factory.informer(PODS), label)
    await asyncio.sleep(10.5)
    yield manager
    await manager.stop()


async def requests_for_a_new_pod(server, name):
    """Create a pod, and return the requests of the next minute: the pod's patch and the Lease's renewals."""
    before = len(server.requests)
    server.create(PODS, {"metadata": {"name": name, "namespace": "default"}})
    await asyncio.sleep(61)
    found = server.requests[before:]
    assert {one.verb for one in found} >= {"patch", "update"}
    return found


@pytest.mark.long
async def test_unused_api_client_is_never_created(server, manager, created):
    """When a Manager has `lazy_api=True` and the caller never accesses `manager.api`, the Manager should win leader
    election, watch and write without creating a kubernetes-asyncio ApiClient.
    """
    requests = await requests_for_a_new_pod(server, "a")
    assert {one.status for one in requests} == {200}
    assert manager.leads
    assert created == []


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("ask", [lambda manager: manager.api, lambda manager: manager.factory.api_client])
@also_by_default
async def test_lazy_api_client_is_created_once_and_picks_up_a_rotated_token(server, manager, created, tmp_path, ask):
    """When a Manager is configured to create its ApiClient on first use, every access to `manager.api` should return
    the same client, and that client should keep working after the token is rotated.
    """
    api = ask(manager)
    assert isinstance(api, ApiClient)
    assert [api] == [manager.api] == [manager.factory.api_client] == created
    assert (api.context, api.namespace, api.configuration.host) == ("me", "default", server.url)
    (tmp_path / "token").write_text("2")
    server.tokens = {"2"}
    assert "watch" not in {one.verb for one in await requests_for_a_new_pod(server, "a")}, "the open watch goes on"
    assert (await CoreV1Api(api).read_namespaced_pod("a", "default")).metadata.labels == {"seen": "yes"}
    assert api.configuration.api_key["BearerToken"] == "Bearer 2"
    await manager.stop()
    assert manager.api.rest_client.pool_manager.closed


@pytest.mark.quick_cases(1)
@also_by_default
async def test_custom_header_and_token_apply_to_later_requests(server, manager):
    """When the caller sets a header and a token on the lazily created `manager.api`, the Manager should send both with
    every later request, including renewals of the leader election Lease.
    """
    manager.api.set_default_header("X-Team", "shop")
    manager.api.configuration.api_key["BearerToken"] = "Bearer own"
    server.tokens = {"own"}
    requests = await requests_for_a_new_pod(server, "a")
    assert {(one.headers["x-team"], one.status) for one in requests} == {("shop", 200)}
    assert manager.leads


@pytest.mark.long
@also_by_default
async def test_call_api_wrapper_sees_later_requests(server, manager):
    """When a user wraps `manager.api.call_api` on a running Manager, for example to trace requests, the Manager's own
    requests should go through that wrapper from then on.
    """
    methods, call_api = [], manager.api.call_api

    def wrapper(path, method, **options):
        methods.append(method)
        return call_api(path, method, **options)

    manager.api.call_api = wrapper
    requests = await requests_for_a_new_pod(server, "a")
    assert len(methods) == len(requests)


@pytest.mark.long
@also_by_default
async def test_custom_session_carries_later_requests(server, manager):
    """When the caller replaces the aiohttp session of the lazily created ApiClient `manager.api`, the Manager should
    send all its later requests through the new session.
    """
    manager.api.rest_client.pool_manager = session = aiohttp.ClientSession(headers={"X-Gateway": "key"})
    assert {one.headers["x-gateway"] for one in await requests_for_a_new_pod(server, "a")} == {"key"}
    await manager.stop()
    assert session.closed


async def test_first_access_from_a_thread_or_after_stop_raises(manager, created):
    """When `manager.api`, a lazily created ApiClient, is first read outside the event loop's thread or after the
    manager has stopped, the read should raise a RuntimeError that explains the fix.
    """
    with pytest.raises(RuntimeError, match=r"read manager\.api once inside"):
        await asyncio.to_thread(lambda: manager.api)
    await manager.stop()
    with pytest.raises(RuntimeError, match=r"read manager\.api once inside"):
        _ = manager.api
    assert created == []


@pytest.mark.long
@pytest.mark.parametrize("lazy_api", [False])
async def test_default_client_is_created_at_once_but_bypassed(server, manager, created):
    """When a program has not read `manager.api`, the default client should exist for any thread, but carry no request."""
    assert len(created) == 1
    requests = await requests_for_a_new_pod(server, "a")
    assert {one.headers["user-agent"] for one in requests} == {"OpenAPI-Generator/kube-informer/python"}
    assert [manager._api.identity] == created, "what is kept for each client must not exist twice"
    assert [await asyncio.to_thread(lambda: manager.api)] == created


@pytest.mark.parametrize("lazy_api", [False])
async def test_default_client_serializes_before_it_is_read(manager):
    """When a program has not read `manager.api`, the default client should still convert the values of a body."""
    assert manager._api.serialize(date(2026, 1, 2)) == "2026-01-02"


async def test_explicit_client_is_used(server):
    """When a Manager is given an ApiClient, it should use that client, even if `lazy_api=True` tells it to create one
    on first use.
    """
    async with (
        server.api_client() as api,
        Manager("lazy", leader_election=False, port=None, api=api, lazy_api=True) as manager,
    ):
        assert manager.api is manager.factory.api_client is api


async def test_missing_kubeconfig_raises_config_error(monkeypatch, tmp_path):
    """When there is no kubeconfig, `Manager.start()` should raise ConfigError even with
    `lazy_api=True`. That option postpones creating the ApiClient, but the kubeconfig is still loaded at startup.
    """
    isolate(monkeypatch, tmp_path)
    with pytest.raises(ConfigError, match="there is no kubeconfig"):
        await Manager("lazy", leader_election=False, port=None, lazy_api=True).start()


async def test_kubeconfig_without_a_context_raises_config_error(monkeypatch, tmp_path):
    """When the kubeconfig has no context, a manager should raise ConfigError."""
    isolate(monkeypatch, tmp_path)
    (tmp_path / "config").write_text("apiVersion: v1\nkind: Config\n")
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "config"))
    with pytest.raises(ConfigError, match="context"):
        await Manager("eager", leader_election=False, port=None, handle_signals=False).start()
