"""Watches leave connections for everything else."""

from __future__ import annotations

import asyncio
import errno
from pathlib import Path

import pytest

from informer import ApiError, InformerFactory, connect
from informer.client.http import transport
from informer.client.http.single_request import request
from informer.testing import FakeApiServer
from tests.clients import CLIENTS, open_client
from tests.kubeconfigs import isolate, write
from tests.support import WIDGETS


@pytest.mark.parametrize(
    ("package", "size", "count"),
    [
        ("connect", 100, 110),
        ("kubernetes_asyncio", 1, 3),
        *(pytest.param(*one.values, 4, 9, marks=one.marks) for one in CLIENTS),
    ],
)
async def test_more_watches_than_connections(
    package: str, size: int, count: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """When there are more watches than the client has connections, all should be open, writes pass, and none stay behind."""
    isolate(monkeypatch, tmp_path)
    namespaces = [f"n{number}" for number in range(count)]
    async with FakeApiServer([WIDGETS]) as server:
        server.tokens = {"t"}
        if package == "connect":
            client = connect(write(tmp_path / "config", server.url, me={"token": "t"}))
        else:
            client = open_client(package, server.url, token="t", connection_pool_maxsize=size)
        async with client as api:
            for round_ in "ab":  # the second pool is closed in between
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


async def test_few_watches_use_the_session_of_the_program() -> None:
    """When a program has set up its session, watches should go through it as long as there is room."""
    async with FakeApiServer([WIDGETS]) as server, server.api_client() as api, InformerFactory(api) as factory:
        api.rest_client.pool_manager.headers["X-Mine"] = "1"
        factory.informer(WIDGETS, namespace=["a", "b"])
        await asyncio.sleep(1)
        assert [one.headers.get("x-mine") for one in server.requests] == ["1"] * 4


def test_too_many_open_files() -> None:
    """When the process may open no more files, the error should name the limit."""
    with pytest.raises(ApiError, match="raise `ulimit -n`"), transport.errors_as_api_error("watch pods", 1):
        raise OSError(errno.EMFILE, "Too many open files")
