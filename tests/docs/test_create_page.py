"""The program of the page on creating objects does what the page says."""

from __future__ import annotations

import asyncio

from informer.resources import PODS
from informer.testing import FakeApiServer, faults, match
from tests.controller.managing import Calls
from tests.controller.operating import EVENTS, WEBSITES, operating, website
from tests.docs.pages import program


async def test_workers(caplog) -> None:
    """When workers are added, finish or are too many, it should keep the wanted number, even if a response is lost."""
    add_worker_controller = program("howto/create", "add_worker_controller")["add_worker_controller"]
    async with FakeApiServer([WEBSITES, PODS, EVENTS]) as server:

        def names() -> set[str]:
            return {pod["metadata"]["name"] for pod in server.objects(PODS)}

        server.create(WEBSITES, website(workers=3))
        server.faults.add(match("create", PODS), faults.Cut(after_bytes=1))
        async with operating(server, Calls(), lambda manager, _: add_worker_controller(manager), name="idle"):
            await asyncio.sleep(5)
            first = names()
            assert (
                len(first) == len([one for one in server.requests if one.verb == "create" and one.status == 201]) == 3
            )
            server.patch(PODS, min(first), {"status": {"phase": "Failed"}}, namespace="shop")
            await asyncio.sleep(5)
            assert (len(names()), first - names()) == (3, {min(first)})
            server.patch(WEBSITES, "a", {"spec": {"workers": 1}}, namespace="shop")
            await asyncio.sleep(5)
            assert len(names()) == 1
    assert "keeps repeating" not in caplog.text
