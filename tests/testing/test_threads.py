"""`with FakeApiServer(...)`: a server in a thread, as tests of blocking code use it."""

import asyncio
import inspect
import json
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection

import pytest

from informer import InformerFactory, ListOptions
from informer.resources import CONFIG_MAPS, PODS
from informer.testing import FakeApiServer, FakeListerWatcher, StatusError, faults, match


@pytest.fixture
def threaded():
    with FakeApiServer([CONFIG_MAPS]) as server:
        yield server


def connection(server):
    return closing(HTTPConnection(server.url.removeprefix("http://"), timeout=60))


def status_of_a_list(server):
    with connection(server) as client:
        client.request("GET", CONFIG_MAPS.path())
        return client.getresponse().status


def named(name):
    return {"metadata": {"name": name}}


def test_concurrent_writes_reach_a_watch_in_order(threaded):
    """When several threads create objects in the fake API server at the same time, a watch should receive every event,
    in resourceVersion order.
    """
    with connection(threaded) as client, ThreadPoolExecutor(4) as pool:
        client.request("GET", f"{CONFIG_MAPS.path()}?watch=1")
        watch = client.getresponse()
        made = list(pool.map(lambda number: threaded.create(CONFIG_MAPS, named(f"c{number}")), range(100)))
        versions = [int(json.loads(watch.readline())["object"]["metadata"]["resourceVersion"]) for _ in made]
    assert versions == list(range(2, 102))


def test_events_can_be_dropped_and_watches_expired_from_another_thread(threaded):
    """When the fake API server runs in a background thread, a test should still be able to hide events from an open
    watch with `drop_events`, and end that watch with a 410 by calling `expire_watches`.
    """
    with connection(threaded) as client:
        client.request("GET", f"{CONFIG_MAPS.path()}?watch=1")
        watch = client.getresponse()
        with threaded.drop_events():
            threaded.create(CONFIG_MAPS, named("lost"))
        threaded.create(CONFIG_MAPS, named("sent"))
        threaded.expire_watches()
        events = [json.loads(line) for line in watch]
    assert [event["object"]["metadata"].get("name") for event in events] == ["sent", None]
    assert events[1]["object"]["code"] == 410


def test_stateful_methods_run_in_the_serving_thread():
    """When a public method of `FakeApiServer` accesses the server's state, the method should have a decorator such as
    `@in_serving_thread`, which forwards calls to the server's background thread.
    """
    methods = inspect.getmembers(FakeApiServer, inspect.isfunction)
    direct = {name for name, method in methods if name[0] != "_" and not hasattr(method, "__wrapped__")}
    assert direct == {"api_client", "kubeconfig"}


def test_errors_reach_the_caller(threaded):
    """When a method of `FakeApiServer` raises in the server's background thread, the calling thread should get the same
    exception.
    """
    with pytest.raises(StatusError, match="not found"):
        threaded.get(CONFIG_MAPS, "missing")
    with pytest.raises(ValueError, match="use restore"):
        threaded.resource_version = "0"


def test_fault_can_call_the_server_without_deadlock(threaded):
    """When a fault injection callback, which runs in the server's background thread, calls `server.create`, it should
    not deadlock.
    """

    async def fault(_exchange, proceed):
        threaded.create(CONFIG_MAPS, named("by-fault"))
        await proceed()

    threaded.faults.add(match("list"), fault)
    assert status_of_a_list(threaded) == 200
    assert threaded.get(CONFIG_MAPS, "by-fault")


def test_removing_a_rule_during_a_request_skips_no_other(threaded):
    """When a fault injection rule is removed while the server is matching a request against it, the next rule should
    still apply to that request.
    """
    first = threaded.faults.add(match(when=lambda _: bool(threaded.faults.remove(first))), faults.Pass())
    threaded.faults.add(match("list"), faults.Answer(503))
    assert status_of_a_list(threaded) == 503


def test_coroutines_can_be_awaited_on_another_loop(threaded):
    """When `FakeApiServer` runs in a background thread, a synchronous test should be able to call its `stop`, `start`
    and `wait_until` coroutines with `asyncio.run`.
    """
    asyncio.run(threaded.stop())
    with pytest.raises(ConnectionRefusedError):
        status_of_a_list(threaded)
    threaded.create(CONFIG_MAPS, named("meanwhile"))
    asyncio.run(threaded.start())
    assert status_of_a_list(threaded) == 200
    asyncio.run(threaded.wait_until(lambda: threaded.open_connections == 0))
    with pytest.raises(TimeoutError, match="the last requests were"):
        asyncio.run(threaded.wait_until(lambda: False, timeout=0))


def test_informer_on_another_loop_sees_direct_writes(threaded):
    """When `FakeApiServer` runs in a background thread, an informer on another event loop should see the objects that
    the test writes through the server's methods.
    """

    async def main():
        async with threaded.api_client() as api, InformerFactory(api) as factory:
            informer = factory.informer(CONFIG_MAPS)
            await factory.wait_for_sync(timeout=60)
            threaded.create(CONFIG_MAPS, named("c"))
            return await informer.wait_until("default/c", bool, timeout=60)

    assert asyncio.run(main()).name == "c"


def test_exit_stops_the_thread_and_allows_reuse():
    """When a `with FakeApiServer(...)` block exits while a watch is open, the server's background thread should stop,
    and the same server should be usable in another `with` block.
    """
    before, server = set(threading.enumerate()), FakeApiServer([CONFIG_MAPS])
    for name in ("first", "second"):
        with server:
            client = HTTPConnection(server.url.removeprefix("http://"), timeout=60)
            client.request("GET", f"{CONFIG_MAPS.path()}?watch=1")
            asyncio.run(server.wait_until(lambda: server.open_watches() == 1))
            server.create(CONFIG_MAPS, named(name))
        client.close()
        assert set(threading.enumerate()) <= before
    assert len(server.objects(CONFIG_MAPS)) == 2


def test_failed_start_leaves_no_thread(threaded):
    """When a `FakeApiServer` fails to start because its port is taken or it is already running, the failed attempt
    should not leak a background thread.
    """
    before = set(threading.enumerate())
    with pytest.raises(OSError, match="bind"), FakeApiServer(port=int(threaded.url.rpartition(":")[2])):
        pass
    with pytest.raises(RuntimeError, match="already running"), threaded:
        pass
    assert set(threading.enumerate()) <= before
    assert status_of_a_list(threaded) == 200


def test_in_memory_source_rejects_a_threaded_server(threaded):
    """When a `FakeListerWatcher` is backed by a `FakeApiServer` that runs in another thread, `list` should raise
    RuntimeError, because events could be missed across threads.
    """
    threaded.add_resource(PODS)
    with pytest.raises(RuntimeError, match="serves from a thread"):
        asyncio.run(FakeListerWatcher(PODS, cluster=threaded).list(ListOptions()))


def test_wait_until_polls_on_a_threaded_server(threaded):
    """When `FakeApiServer` runs in a background thread, `wait_until` should poll its predicate, and return once the
    predicate is true even if no request arrives.
    """
    answers = iter([False, False, True])
    asyncio.run(threaded.wait_until(lambda: next(answers)))
    assert list(answers) == []
