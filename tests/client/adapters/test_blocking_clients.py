"""The official blocking client is rejected by every asyncio entry point, and the clients that resemble it are not."""

import contextlib
import functools
import inspect
from types import SimpleNamespace
from unittest import mock

import pytest

import eviction
from informer import ApiListerWatcher, InformerFactory, blocking, connect
from informer._client.adapters.api_client import find_api_client
from informer.controller import LeaderElector, Manager
from informer.resources import PODS
from tests.clients import open_blocking_client

POD = eviction.PodRef(name="web-0", namespace="shop", uid="u")


def class_in(module, source):
    names = {"__name__": module}
    exec(source, names)
    return next(value for value in names.values() if inspect.isclass(value))


# The client of kubernetes 36 and earlier. It cannot be installed beside the version that the other tests need.
Rest = class_in("kubernetes.client.rest", "class RESTClientObject: ...")
OldClient = class_in("kubernetes.client.api_client", "class ApiClient:\n def call_api(self, *a, **k): assert 0, 'sent'")
OldClient.rest_client = Rest()


class Forwarding:
    def __init__(self, client):
        self._client = client

    def __getattr__(self, name):
        return getattr(self._client, name)


BLOCKING = {
    "36": OldClient,
    "37": lambda: open_blocking_client("kubernetes_asyncio"),
    "a subclass": type("Mine", (OldClient,), {}),
    "an API object": lambda: SimpleNamespace(api_client=OldClient()),
    "a wrapper": lambda: Forwarding(OldClient()),
}


@pytest.mark.quick_cases(8)
@pytest.mark.parametrize("kind", BLOCKING)
@pytest.mark.parametrize(
    ("call", "advice"),
    [
        (lambda api: eviction.cordon(api, "node"), "eviction.blocking.cordon"),
        (lambda api: eviction.uncordon(api, "node"), "eviction.blocking.uncordon"),
        (lambda api: eviction.drain(api, "node"), "eviction.blocking.drain"),
        (lambda api: eviction.evict(api, POD), "eviction.blocking.drain"),
        (
            lambda api: eviction.evict_node(api, "node", [POD], throttle=eviction.EvictionThrottle()),
            "eviction.blocking.drain",
        ),
        (InformerFactory, "informer.blocking.InformerFactory"),
        (lambda api: ApiListerWatcher(api, PODS), "informer.blocking.InformerFactory"),
        (lambda api: Manager("operator", api=api, leader_election=False), "kubernetes_asyncio.client.ApiClient"),
        (lambda api: LeaderElector(api, "operator"), "kubernetes_asyncio.client.ApiClient"),
    ],
)
async def test_blocking_client_is_rejected_before_any_request(kind, call, advice):
    """When an async function such as `eviction.drain` gets the synchronous `kubernetes` client, it should raise a
    TypeError that names the alternatives, such as `kubernetes.aio` and `eviction.blocking.drain`.
    """
    with pytest.raises(TypeError, match=f"blocks the event loop; use kubernetes.aio.*{advice}"):
        await call(BLOCKING[kind]())


def test_blocking_connection_is_rejected_with_alternatives():
    """When InformerFactory gets the result of `blocking.connect()`, it should raise a TypeError that suggests `async
    with informer.connect()` or `informer.blocking.Informer`.
    """
    connection = blocking.Connection(contextlib.nullcontext(SimpleNamespace()))
    with connection, pytest.raises(TypeError, match=r"async with informer\.connect.*use informer\.blocking\.Informer"):
        InformerFactory(connection)


def test_connect_without_async_with_is_rejected():
    """When a user writes `InformerFactory(connect())`, the factory should raise a TypeError that says to use
    `connect()` in an `async with` statement.
    """
    with pytest.raises(TypeError, match="enter it first: `async with informer"):
        InformerFactory(connect())


class Adapted(OldClient):
    @functools.wraps(OldClient.call_api)
    async def call_api(self, *args, **kwargs): ...


class ReturnsAnAwaitable(OldClient):
    def call_api(self, *args, **kwargs):
        return Adapted().call_api(*args, **kwargs)


class OtherTransport(OldClient):
    rest_client = SimpleNamespace()


@pytest.mark.parametrize(
    "client",
    [
        Adapted(),
        ReturnsAnAwaitable(),
        OtherTransport(),
        Forwarding(Adapted()),
        SimpleNamespace(call_api=functools.partial(Adapted().call_api)),
        mock.AsyncMock(),
        mock.Mock(spec=OldClient, call_api=mock.AsyncMock()),
    ],
    ids=lambda client: type(client).__name__,
)
def test_async_wrapper_or_mock_is_not_mistaken_for_a_blocking_client(client):
    """When a user passes an async wrapper or an AsyncMock as the ApiClient, this library's asyncio API should accept
    it, instead of mistaking it for the official blocking client.
    """
    assert find_api_client(client).for_program() is client
