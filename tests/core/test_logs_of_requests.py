"""Naming the server of a request does not break mocks, slow down logging or keep event loops alive."""

import asyncio
import gc
import logging
import weakref
from contextlib import asynccontextmanager
from types import SimpleNamespace
from unittest.mock import create_autospec

import pytest
from kubernetes_asyncio.client import ApiClient, Configuration

from eviction import Drainer, EvictionThrottle, PodRef, cordon, evict, evict_node
from informer import InformerFactory
from informer._core import logs
from informer.resources import NODES, PODS
from informer.testing import VirtualTimeLoop
from tests.eviction.drains.simulation import Simulation

SERVER = "https://workload.test"
POD = PodRef(name="web", namespace="shop", uid="1")
log = logging.getLogger("informer.api")


class HangingClient:
    """Logs each request, and never responds."""

    configuration = SimpleNamespace(host=SERVER)

    async def call_api(self, *_, **__):
        log.warning("sent")
        await asyncio.Event().wait()


@asynccontextmanager
async def in_flight(calls):
    tasks = [asyncio.create_task(call) for call in calls]
    try:
        await asyncio.sleep(1)
        assert not any(task.done() for task in tasks)
        yield
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)


def comparisons_of_a_record():
    """Log a record about `SERVER`, and count how often that address is compared with the servers in use."""

    class Address(str):
        __slots__ = ()
        __hash__ = str.__hash__

        def __eq__(self, other):
            compared.append(other)
            return super().__eq__(other)

    compared = []
    with logs.working_for(Address(SERVER)):
        log.warning("measured")
    return len(compared)


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::DeprecationWarning")  # the autospec reads aiohttp's deprecated properties
@pytest.mark.parametrize("function", [evict, evict_node, cordon])
async def test_autospec_of_a_client_works(function):
    """When a user's test passes an autospec of an `ApiClient` instance, it should send its requests through the mock."""
    async with Simulation() as server, server.api_client() as real, ApiClient(Configuration(SERVER)) as template:
        server.pod(*server.nodes(1))
        api = create_autospec(template)
        api.call_api.side_effect = real.call_api
        if function is cordon:
            await cordon(api, "n0")
            assert server.get(NODES, "n0")["spec"]["unschedulable"]
        elif function is evict:
            await evict(api, *server.objects(PODS))
            assert len(server.evicted) == 1
        else:
            await evict_node(api, "n0", server.objects(PODS), throttle=EvictionThrottle())
            assert len(server.evicted) == 1


@pytest.mark.parametrize("call", ["cordon", "step"])
async def test_cost_of_a_record_does_not_depend_on_requests(call, caplog):
    """When 300 calls are in flight, it should do no more work for a log record than with one, and name their server."""
    api = HangingClient()
    comparisons = {}
    async with InformerFactory(api) as factory:
        drainer = Drainer(factory, wake=lambda _: None)
        start = drainer.step if call == "step" else lambda node: cordon(api, node)
        for count in (1, 300):
            async with in_flight(start(f"n{number}") for number in range(count)):
                comparisons[count] = comparisons_of_a_record()
    assert comparisons[300] == comparisons[1]
    assert {record.api_server for record in caplog.records if record.msg == "sent"} == {SERVER}


async def test_server_is_in_use_until_its_last_block_ends(caplog):
    """When one of two blocks for a server ends, it should keep prefixing another server's records until both have."""

    def log_about_another_server():
        with logs.working_for("other"):
            log.warning("hello")

    with logs.working_for(SERVER):
        with logs.working_for(SERVER):
            pass
        log_about_another_server()
    log_about_another_server()
    assert caplog.messages == ["[other] hello", "hello"]


@pytest.mark.filterwarnings("ignore::ResourceWarning")
@pytest.mark.parametrize(("function", "target"), [(evict, POD), (cordon, "n0")], ids=["evict", "cordon"])
def test_loop_that_is_dropped_during_a_request_is_collected(function, target, caplog):
    """When an event loop is dropped unclosed during a request, it should be garbage-collected without an exception."""
    loop = VirtualTimeLoop()
    loop.set_exception_handler(lambda *_: None)  # for "Task was destroyed but it is pending"
    task = loop.create_task(function(HangingClient(), target))
    loop.run_until_complete(asyncio.sleep(1))
    assert (caplog.messages, task.done()) == (["sent"], False)

    reference = weakref.ref(loop)
    del loop, task
    gc.collect()
    assert reference() is None
