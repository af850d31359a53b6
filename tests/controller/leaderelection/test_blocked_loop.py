"""A lease that is lost to a blocked event loop, and one that is lost to an outage."""

import asyncio
import dataclasses
import json
import threading
from concurrent.futures import ThreadPoolExecutor

import attr
import msgspec
import pytest
from prometheus_client import Summary

from informer import DegradedListerWatcher, InformerFactory, KubeObject, ListOptions
from informer.controller import Context, LeaderElector, NotLeaderError
from informer.controller._leaderelection.blocked_loop import BlockedLoop
from informer.testing import FakeApiServer, FakeListerWatcher
from tests.controller.operating import CONFIG_MAPS, EVENTS, LEASES, WEBSITES, operating, website


@pytest.mark.long
@pytest.mark.real_time
async def test_lost_lease_message_names_the_reconcile_that_blocked_the_loop() -> None:
    """When a reconcile function blocks the event loop until the leader loses its Lease, the fatal error message should
    name that function and the object being reconciled, and suggest `asyncio.to_thread`.
    """
    reasons: list[str] = []
    ended = threading.Event()

    async def query(_obj: KubeObject, _context: Context) -> None:
        ended.wait(30)

    def on_fatal(reason: str) -> None:
        reasons.append(reason)
        ended.set()

    async with FakeApiServer([WEBSITES, CONFIG_MAPS, EVENTS, LEASES]) as server, server.api_client() as api:
        server.create(WEBSITES, website())
        elector = LeaderElector(api, "test", lease_duration=7, renew_deadline=3, retry_period=0.2, on_fatal=on_fatal)
        with pytest.raises(NotLeaderError, match="the event loop was blocked"):
            async with operating(server, query, manager={"leader_election": elector}):
                await asyncio.to_thread(ended.wait, 30)
                await asyncio.sleep(0.1)
    [reason] = reasons
    assert "s by the task 'reconcile shop/a', in query (test_blocked_loop.py:" in reason
    assert "asyncio.to_thread" in reason


async def test_outage_is_not_blamed_on_a_blocked_loop() -> None:
    """When the Lease is lost in an API server outage, the NotLeaderError should not blame a blocked event loop, even if
    the loop was briefly blocked earlier.
    """
    async with FakeApiServer([LEASES]) as server, server.api_client() as api:
        with pytest.raises(NotLeaderError) as raised:
            async with LeaderElector(api, "test").lead():
                asyncio.get_running_loop()._jump(6)  # type: ignore[attr-defined]
                await asyncio.sleep(5)
                await server.stop()
                await asyncio.sleep(60)
    assert "blocked" not in str(raised.value)


@pytest.fixture
async def blocked():
    blocked = BlockedLoop(1)
    yield blocked
    blocked.stop()


@pytest.fixture
def block(blocked):
    """Provide a driver's blocking call, during which another thread looks for the culprit."""

    def block():
        asyncio.get_running_loop()._jump(5)
        with ThreadPoolExecutor() as pool:
            pool.submit(blocked.find_culprit).result()

    return block


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("role", ["check", "decode", "index", "handler"])
async def test_blocking_callback_is_named(blocked, block, role):
    """When a plain function of the program blocks an informer, it should be named, and not its decorator or driver.
    So should the object, if it was being validated.
    """

    @Summary("callback", "Its duration.", registry=None).time()
    def callback(_obj):
        block()
        return []

    arguments = {"check": {"checks": [callback]}, "decode": {"decode": callback}}.get(role, {})
    async with FakeApiServer([WEBSITES]) as server, server.api_client() as api, InformerFactory(api) as factory:
        websites = factory.informer(WEBSITES, **arguments)
        if role == "index":
            websites.add_index("any", callback)
        if role == "handler":
            websites.add_handler(on_add=callback)
        await websites.wait_for_sync(timeout=60)
        server.create(WEBSITES, website())
        await asyncio.sleep(30)
    assert ", in callback (test_blocked_loop.py:" in blocked.describe()
    names_object = blocked.describe().endswith("while it validated the object shop/a, which checks.known_bad can skip")
    assert names_object == (role in {"check", "decode"})


@pytest.mark.parametrize("library", ["dataclasses", "attrs", "msgspec", "pydantic"])
async def test_blocking_model_is_named(blocked, block, library):
    """When a model's own code blocks a list, it should be named, and not the generated code that calls it."""

    def validate(_self, *_context):
        block()

    if library == "dataclasses":
        model = dataclasses.make_dataclass("Model", [("spec", dict)], namespace={"__post_init__": validate})
    elif library == "attrs":
        model = attr.make_class("Model", {"spec": attr.ib(type=dict, validator=[validate])})
    elif library == "msgspec":
        model = msgspec.defstruct("Model", [("spec", dict)], namespace={"__post_init__": validate})
    else:
        base = pytest.importorskip("pydantic").BaseModel
        model = type("Model", (base,), {"__annotations__": {"spec": dict}, "model_post_init": validate})
    source = FakeListerWatcher(WEBSITES)
    source.create("a", {"domain": "a.test"})
    await DegradedListerWatcher(source, model=model).list(ListOptions())
    assert ", in validate (test_blocked_loop.py:" in blocked.describe()


async def test_coroutine_is_named_instead_of_its_driver(blocked, block):
    """When a coroutine of the program calls a blocking function, it should name the coroutine."""
    block()
    assert ", in test_coroutine_is_named_instead_of_its_driver (" in blocked.describe()


async def test_standard_library_is_not_named(blocked):
    """When the standard library calls the blocking function, it should name that function, whatever its signature."""

    def hook(*_args, **_kwargs):
        asyncio.get_running_loop()._jump(5)
        with ThreadPoolExecutor() as pool:
            pool.submit(blocked.find_culprit).result()

    source = FakeListerWatcher(WEBSITES)
    source.create("a", {})
    await DegradedListerWatcher(source, decode=json.JSONEncoder(default=hook).encode).list(ListOptions())
    assert ", in hook (test_blocked_loop.py:" in blocked.describe()
