"""Watches do not starve other requests of pooled connections."""

import asyncio
import errno
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from informer import ApiError, InformerFactory, Resource, connect
from informer._client.adapters.api_client import session_of
from informer._client.http import api_errors
from informer.controller import LeaderElector
from informer.testing import FakeApiServer
from tests.clients import CLIENTS, open_client
from tests.kubeconfigs import isolate, write
from tests.sending import request
from tests.support import WIDGETS

LEASES = Resource.parse("leases.v1.coordination.k8s.io")


@pytest.mark.long
@pytest.mark.parametrize(
    ("package", "size", "count"),
    [
        ("connect", 100, 110),
        ("kubernetes_asyncio", 1, 3),
        *(pytest.param(*one.values, 4, 9, marks=one.marks) for one in CLIENTS),
    ],
)
async def test_watches_do_not_exhaust_the_connection_pool(
    package: str, size: int, count: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """When an informer needs more watches than the client's `connection_pool_maxsize`, all watches should open, and
    writes through that client should still succeed. No connection should be leaked.
    """
    isolate(monkeypatch, tmp_path)
    namespaces = [f"n{number}" for number in range(count)]
    async with FakeApiServer([WIDGETS]) as server:
        server.tokens = {"t"}
        if package == "connect":
            client = connect(write(tmp_path / "config", server.url, me={"token": "t"}))
        else:
            client = open_client(package, server.url, token="t", connection_pool_maxsize=size)
        async with client as api:
            for round_ in "ab":
                async with InformerFactory(api) as factory:
                    informer = factory.informer(WIDGETS, namespace=namespaces)
                    await informer.wait_for_sync(timeout=5)
                    await asyncio.sleep(1)
                    body = {"apiVersion": WIDGETS.api_version, "kind": WIDGETS.kind, "metadata": {"name": round_}}
                    await asyncio.gather(
                        *(request(api, "POST", WIDGETS.path(one), body=body, timeout=5) for one in namespaces)
                    )
                    await asyncio.sleep(1)
                    assert sum(obj.name == round_ for obj in informer.lister.list()) == count
            assert api.configuration.connection_pool_maxsize == size
        await server.wait_until(lambda: server.open_connections == 0)


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("package", ["connect", *CLIENTS])
@pytest.mark.parametrize("change", ["header", "session", "session with a trace"])
async def test_custom_session_applies_to_every_request(
    package: str, change: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """When a user configures an ApiClient's aiohttp session to add a header, every list, watch and leader election
    request should carry that header.
    """
    isolate(monkeypatch, tmp_path)

    async def sign(_session: object, _context: object, request: aiohttp.TraceRequestStartParams) -> None:
        request.headers["X-Gateway"] = "1"

    async with FakeApiServer([WIDGETS, LEASES]) as server:
        kubeconfig = write(tmp_path / "config", server.url)
        async with connect(kubeconfig) if package == "connect" else open_client(package, server.url) as api:
            if change == "header":
                session_of(api).headers["X-Gateway"] = "1"
            else:
                await api.rest_client.close()
                trace = aiohttp.TraceConfig()
                trace.on_request_start.append(sign)
                own: Any = {"headers": {"X-Gateway": "1"}} if change == "session" else {"trace_configs": [trace]}
                api.rest_client.pool_manager = aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=4), **own)
            connector = api.rest_client.pool_manager.connector
            limit = connector.limit
            async with InformerFactory(api) as factory:
                await factory.informer(WIDGETS, namespace=[*"abcdef"]).wait_for_sync(timeout=5)
                async with asyncio.timeout(5), LeaderElector(api, "operator").lead():
                    await asyncio.sleep(1)
            assert connector.limit == limit
        assert [one.headers.get("x-gateway") for one in server.requests] == ["1"] * (6 + 6 + 3)


@pytest.mark.long
async def test_lease_renewal_bypasses_a_full_pool() -> None:
    """When the caller's own requests fill the client's connection pool, LeaderElector should still renew its Lease on
    time instead of queueing behind them.
    """
    async with FakeApiServer([WIDGETS, LEASES]) as server, server.api_client() as api:
        await api.rest_client.close()
        session = api.rest_client.pool_manager = aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=2))

        async def watch() -> None:
            async with session.get(f"{server.url}{WIDGETS.path()}?watch=1") as response:
                await response.read()

        async with asyncio.TaskGroup() as group, LeaderElector(api, "operator").lead() as leadership:
            watches = []
            await asyncio.sleep(0.5)  # not in the very turns of the loop in which a renewal lifts the limit
            for _ in range(60):  # aiohttp gives a new request an idle connection even beyond the limit
                watches.append(group.create_task(watch()))
                await asyncio.sleep(1)
            leadership.check()
            assert sum(one.verb == "update" for one in server.requests) >= 29  # one in two seconds
            assert sum(one.verb == "watch" for one in server.requests) < len(watches)
            for one in watches:
                one.cancel()


class FixedConnector(aiohttp.TCPConnector):
    """As if aiohttp kept its limit in a way that cannot be changed."""

    _limit = property(lambda _: 4, lambda *_: None)  # type: ignore[assignment]


async def test_fixed_pool_reserves_room_for_writes(caplog: pytest.LogCaptureFixture) -> None:
    """When one more watch would fill a fixed-size connection pool, the informer should postpone that watch until others
    close, so that writes still get a connection. The log should advise raising `connection_pool_maxsize`.
    """
    async with FakeApiServer([WIDGETS]) as server, server.api_client() as api:
        await api.rest_client.close()
        api.rest_client.pool_manager = aiohttp.ClientSession(connector=FixedConnector())
        async with InformerFactory(api) as late:
            async with InformerFactory(api) as early:
                await early.informer(WIDGETS, namespace=[*"abc"]).wait_for_sync(timeout=5)
                await asyncio.sleep(1)
                informer = late.informer(WIDGETS, namespace="d")
                await asyncio.sleep(1)
                body = {"apiVersion": WIDGETS.api_version, "kind": WIDGETS.kind, "metadata": {"name": "one"}}
                await request(api, "POST", WIDGETS.path("d"), body=body, timeout=5)
                assert "raise connection_pool_maxsize" in caplog.text
            await asyncio.sleep(60)
            assert [one.name for one in informer.lister.list()] == ["one"]


def test_emfile_error_names_the_ulimit() -> None:
    """When a request fails with EMFILE ("Too many open files"), the ApiError should advise raising `ulimit -n`."""
    with pytest.raises(ApiError, match="raise `ulimit -n`"), api_errors.errors_as_api_error("watch pods", 1):
        raise OSError(errno.EMFILE, "Too many open files")
