"""Waiting for an informer's sync, for a resource version, and for a state of one object."""

from __future__ import annotations

import asyncio
import re

import pytest

from informer import (
    ApiError,
    ApiListerWatcher,
    InformerError,
    KubeObject,
    SharedInformer,
    SyncError,
)
from informer.testing import FakeApiServer, FakeListerWatcher
from tests.informers.failing import FORBIDDEN, HOUR, REFUSED, WAITS, nothing_left
from tests.support import WIDGETS, degraded, source


async def test_sync_in_time():
    """When the first list comes, waiting should return, for everybody, also later and after the end."""
    fake = source("a")
    fake.fail_lists(REFUSED, REFUSED)
    async with SharedInformer(fake) as informer:
        await asyncio.gather(*(informer.wait_for_sync(timeout=60) for _ in range(3)))
        await informer.wait_for_sync(timeout=0)
        await informer.wait_for_sync()
    await informer.wait_for_sync(timeout=1)


async def test_sync_not_in_time():
    """When the server has troubles that may pass, waiting should end in time and say with what."""
    fake = source("a")
    busy = ApiError("come back later", status=503, reason="ServiceUnavailable")
    fake.fail_lists(*[busy] * 5)
    async with SharedInformer(fake) as informer:
        before = asyncio.get_running_loop().time()
        with pytest.raises(SyncError, match=r"widgets.*503 ServiceUnavailable: come back later.*waited 10 s") as caught:
            await informer.wait_for_sync(timeout=10)
        assert asyncio.get_running_loop().time() - before == 10
        assert caught.value.__cause__ is busy
        await informer.wait_for_sync(timeout=600)  # it has gone on trying


@pytest.mark.parametrize("status", [400, 401, 403, 405, 422])
async def test_a_refusal_ends_the_wait(status: int):
    """When three refusals in a row since the call come that no waiting fixes, it should raise with the reason, long before the
    timeout; and anew for a later call.
    """
    fake = source("a")
    refusal = ApiError("no", status=status)
    fake.fail_lists(*[refusal] * 9)
    async with SharedInformer(fake) as informer:
        await asyncio.sleep(3)
        for _ in range(2):
            before = fake.count("list")
            with pytest.raises(SyncError, match=f"widgets.*{status}: no$") as caught:
                await informer.wait_for_sync(timeout=HOUR)
            assert fake.count("list") - before == 3
            assert caught.value.__cause__ is refusal
        await informer.wait_for_sync(timeout=600)


async def test_a_kind_that_comes_later():
    """When a kind does not exist yet and there is a timeout, it should be waited for: its CRD may come."""
    fake = source("a")
    fake.fail_lists(*[ApiError("the server could not find the requested resource", status=404)] * 6)
    async with SharedInformer(fake) as informer:
        await informer.wait_for_sync(timeout=600)


async def test_sync_without_an_answer():
    """When nothing came yet, waiting should say so."""

    class Silent(FakeListerWatcher):
        async def list(self, options, /):
            await asyncio.sleep(HOUR)
            raise AssertionError

    async with SharedInformer(Silent(WIDGETS)) as informer:
        with pytest.raises(SyncError, match="no answer from the server yet"):
            await informer.wait_for_sync(timeout=5)


async def test_sync_over_http():
    """When a real server refuses a LIST, the error should say status, reason, verb and resource."""
    async with FakeApiServer([WIDGETS]) as server, server.api_client() as client:
        server.forbid(WIDGETS, "list")
        async with SharedInformer(ApiListerWatcher(client, WIDGETS)) as informer:
            with pytest.raises(SyncError, match=r"403 Forbidden.*list.*widgets"):
                await informer.wait_for_sync(timeout=10)
            with pytest.raises(SyncError, match="403 Forbidden"):
                await informer.wait_for_sync()
            server.allow(WIDGETS)
            await informer.wait_for_sync(timeout=600)
    nothing_left()


@pytest.mark.parametrize("status", [400, 401, 403, 404, 405, 422])
async def test_without_a_timeout_refusals_end_the_hope(status: int):
    """When nothing but waiting is wanted and three refusals in a row come that it cannot mend, it should raise."""
    fake = source("a")
    fake.fail_lists(REFUSED, REFUSED, *[ApiError("no", status=status)] * 4)
    async with SharedInformer(fake) as informer:
        with pytest.raises(SyncError, match=str(status)):
            await informer.wait_for_sync()
        assert fake.count("list") == 5
        await informer.wait_for_sync(timeout=600)


async def test_without_a_timeout_one_refusal_among_failures_is_nothing():
    """When a refusal comes among failures that pass, as from a server that is starting, it should go on waiting."""
    fake = source("a")
    fake.fail_lists(REFUSED, REFUSED, REFUSED, FORBIDDEN, FORBIDDEN, REFUSED, FORBIDDEN)
    async with SharedInformer(fake) as informer:
        await informer.wait_for_sync()


@pytest.mark.parametrize("wait", WAITS.values(), ids=WAITS)
async def test_not_started(wait):
    """When it was never started, waiting should raise at once, since it would never end."""
    with pytest.raises(InformerError, match=r"widgets.* not (started|running)"):
        await wait(SharedInformer(source()))


async def test_wait_for_version():
    """When a version is awaited, it should return as soon as the store has it, by event, list or bookmark."""
    fake = source("a")
    async with SharedInformer(fake) as informer:
        waiting = asyncio.create_task(informer.wait_for_version(fake.cluster.resource_version, timeout=10))
        await waiting
        mine = fake.update("a", {"n": 1})
        await informer.wait_for_version(mine.resource_version, timeout=10)
        assert informer.lister.get("a", namespace="default")["spec"] == {"n": 1}
        fake.cluster.resource_version = str(int(mine.resource_version) + 5)
        beyond = str(int(mine.resource_version) + 3)
        waiting = asyncio.create_task(informer.wait_for_version(beyond, timeout=100))
        await asyncio.sleep(10)
        assert not waiting.done()
        fake.bookmark()
        await waiting


async def test_wait_for_version_in_vain():
    """When the version does not come, it should raise TimeoutError with both versions; ValueError for one without order."""
    fake = source("a")
    async with SharedInformer(fake) as informer:
        await informer.wait_for_sync(timeout=10)
        at = fake.cluster.resource_version
        with pytest.raises(TimeoutError, match=f"widgets.*at version {at}, not yet at 99999.*7 s"):
            await informer.wait_for_version("99999", timeout=7)
        for version in ("", "abc", "-1", "1.0", "٣", "007"):
            with pytest.raises(ValueError, match=re.escape(repr(version))):
                await informer.wait_for_version(version, timeout=1)


async def test_wait_until():
    """When a state of one object is waited for, the object in that state should be returned, however short it lasted."""
    fake = source("a")
    async with SharedInformer(fake) as informer:
        early = asyncio.create_task(informer.wait_until("default/a", lambda obj: obj is not None, timeout=10))
        assert (await early) is informer.lister["default/a"]
        ready = asyncio.create_task(
            informer.wait_until("default/b", lambda obj: obj and obj["spec"].get("ready"), timeout=HOUR)
        )
        await asyncio.sleep(1)
        fake.create("b", {"n": 1})
        await asyncio.sleep(1)
        assert not ready.done()
        wanted = fake.update("b", {"ready": True})
        fake.update("b", {"ready": False})
        assert await ready == wanted


@pytest.mark.parametrize("how", ["watch", "relist", "recreated"])
async def test_wait_until_it_is_gone(how: str):
    """When an object is deleted, waiting for that should end with None, also when a list tells it, or another took its name."""
    fake = source("a", "b")
    async with SharedInformer(fake) as informer:
        await informer.wait_for_sync(timeout=10)
        old = informer.lister["default/a"]
        gone = asyncio.create_task(informer.wait_until(old.key, lambda obj: obj is None or obj.uid != old.uid))
        await asyncio.sleep(5)
        assert not gone.done()
        if how == "watch":
            fake.delete("a")
        else:
            with fake.cluster.drop_events():
                fake.delete("a")
                if how == "recreated":
                    fake.create("a")
            await informer.relist()
        found = await gone
        assert (found is None) == (how != "recreated")


async def test_wait_until_in_vain():
    """When the state does not come, the error should say what there is instead: nothing, another state, an unreadable object."""
    fake = source("a")
    fake.create("bad", {"timeout": "1"})
    async with SharedInformer(degraded(fake)) as informer:
        for name, now in (
            ("a", "exists"),
            ("none", "does not exist"),
            ("bad", "is withheld: it exists and cannot be read"),
        ):
            with pytest.raises(TimeoutError, match=f"default/{name} {now}; not what was waited for .waited 5 s"):
                await informer.wait_until(f"default/{name}", lambda _: False, timeout=5)
        with pytest.raises(TimeoutError, match="withheld"):  # which is not gone
            await informer.wait_until("default/bad", lambda obj: obj is None, timeout=5)
        with pytest.raises(ValueError, match=r"'a' is not a valid key for widgets.*'namespace/name', or obj\.key"):
            await informer.wait_until("a", lambda obj: obj is None, timeout=5)
        waiting = asyncio.create_task(informer.wait_until("default/a", lambda obj: obj is None))
        await asyncio.sleep(1)
    with pytest.raises(InformerError, match="has ended"):
        await waiting


async def test_wait_until_with_a_coroutine_function():
    """When the predicate is a coroutine function, it should be refused, and not taken for true at once."""

    async def ready(_: KubeObject | None) -> bool:
        return False

    async with SharedInformer(source("a")) as informer:
        with pytest.raises(TypeError, match="synchronous function"):
            await informer.wait_until("default/a", ready, timeout=10)


@pytest.mark.parametrize("seconds", [None, 60])
async def test_wait_until_propagates_a_timeout_error_of_the_predicate(seconds: float | None):
    """When the predicate raises TimeoutError, it should propagate that error instead of reporting its own timeout."""

    def ready(_: KubeObject | None) -> bool:
        raise TimeoutError("the pod is overdue")

    async with SharedInformer(source("a")) as informer:
        with pytest.raises(TimeoutError, match="the pod is overdue"):
            await informer.wait_until("default/a", ready, timeout=seconds)


async def test_wait_until_with_a_bug_in_the_predicate():
    """When the predicate raises, now or at a later state, that should reach the one who waits, and not the informer."""
    fake = source("a")
    async with SharedInformer(fake) as informer:
        await informer.wait_for_sync(timeout=10)
        waiting = asyncio.create_task(informer.wait_until("default/a", lambda obj: obj["spec"] and obj["spec"]["no"]))
        await asyncio.sleep(1)
        fake.update("a", {"n": 1})
        with pytest.raises(KeyError, match="no"):
            await waiting
        with pytest.raises(KeyError, match="no"):
            await informer.wait_until("default/a", lambda obj: obj["spec"]["no"])
        # `next(…)` without a default raises what neither a coroutine nor a future can carry.
        waiting = asyncio.create_task(
            informer.wait_until("default/a", lambda obj: obj["spec"] == {"n": 2} and next(iter(())))
        )
        await asyncio.sleep(1)
        fake.update("a", {"n": 2})
        with pytest.raises(RuntimeError, match="StopIteration"):
            await waiting
        with pytest.raises(RuntimeError, match="StopIteration"):
            await informer.wait_until("default/a", lambda _: next(iter(())))
        await asyncio.sleep(1)
        assert informer.health.state == "live"
