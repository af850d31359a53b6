"""Waiting for an informer's sync, for a resource version, and for a state of one object."""

import asyncio
import re

import pytest

from informer import (
    ApiError,
    ApiListerWatcher,
    InformerError,
    InformerFactory,
    InformerOptions,
    KubeObject,
    Page,
    SharedInformer,
    SyncError,
)
from informer.testing import FakeApiServer, FakeListerWatcher, match
from informer.testing.faults import Cut, Drip, End, NoAnswer
from tests.informers.failing import CONNECTION_REFUSED, FORBIDDEN, HOUR, WAITS, assert_no_leaked_tasks
from tests.support import WIDGETS, degraded, source


async def test_wait_for_sync_returns_for_all_callers_once_synced():
    """When an informer's initial list succeeds, all pending `wait_for_sync` calls should return. Later calls should
    return too, even after the informer has stopped.
    """
    fake = source("a")
    fake.fail_lists(CONNECTION_REFUSED, CONNECTION_REFUSED)
    async with SharedInformer(fake) as informer:
        await asyncio.gather(*(informer.wait_for_sync(timeout=60) for _ in range(3)))
        await informer.wait_for_sync(timeout=0)
        await informer.wait_for_sync()
    await informer.wait_for_sync(timeout=1)


async def test_sync_timeout_reports_the_last_error():
    """When `wait_for_sync` times out because lists keep getting 503, it should raise a SyncError that quotes the last
    error. The informer should keep retrying in the background.
    """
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
async def test_three_permanent_errors_fail_the_wait_early(status: int):
    """When three consecutive lists get a 400, 401, 403, 405 or 422 during `wait_for_sync`, the call should raise
    SyncError without waiting for its timeout.
    """
    fake = source("a")
    rejection = ApiError("no", status=status)
    fake.fail_lists(*[rejection] * 9)
    async with SharedInformer(fake) as informer:
        await asyncio.sleep(3)
        for _ in range(2):
            before = fake.count("list")
            with pytest.raises(SyncError, match=f"widgets.*{status}: no$") as caught:
                await informer.wait_for_sync(timeout=HOUR)
            assert fake.count("list") - before == 3
            assert caught.value.__cause__ is rejection
        await informer.wait_for_sync(timeout=600)


async def test_wait_with_a_timeout_tolerates_404():
    """When LIST requests get 404, `wait_for_sync(timeout=600)` should keep waiting, because the CRD may be installed
    before the timeout.
    """
    fake = source("a")
    fake.fail_lists(*[ApiError("the server could not find the requested resource", status=404)] * 6)
    async with SharedInformer(fake) as informer:
        await informer.wait_for_sync(timeout=600)


async def test_sync_timeout_says_that_the_server_has_not_responded():
    """When `wait_for_sync` times out while the initial LIST is still pending, the call should raise a SyncError that
    says "no answer from the server yet".
    """

    class Silent(FakeListerWatcher):
        async def list(self, options, /):
            await asyncio.sleep(HOUR)
            raise AssertionError

    async with SharedInformer(Silent(WIDGETS)) as informer:
        with pytest.raises(SyncError, match="no answer from the server yet"):
            await informer.wait_for_sync(timeout=5)


async def sync_errors(fault, **options) -> list[str]:
    """Return the errors of an informer's and its factory's `wait_for_sync` if all lists and watches have this fault."""
    errors = []
    async with FakeApiServer([WIDGETS]) as server, server.api_client() as api:
        for number in range(100):
            server.create(WIDGETS, {"metadata": {"name": f"w{number}", "namespace": "ns"}})
        for verb in ("list", "watch"):
            server.faults.add(match(verb), fault, times=None)
        async with InformerFactory(api, options=InformerOptions(**options)) as factory:
            for waiter in (factory.informer(WIDGETS), factory):
                with pytest.raises(SyncError) as caught:
                    await waiter.wait_for_sync(timeout=3)
                errors.append(str(caught.value))
    return errors


@pytest.mark.parametrize("options", [{}, {"page_size": 10}, {"initial_list": "stream"}], ids=str)
async def test_sync_timeout_says_that_the_first_list_is_incomplete(options):
    """When `wait_for_sync` times out after objects of the first list have arrived, it should not blame a silent server."""
    errors = await sync_errors(Drip(1000, chunk=1000), **options)
    assert errors == [f"{WIDGETS} is not synced: the first list is incomplete (waited 3 s)"] * 2


async def test_empty_page_counts_as_part_of_the_first_list():
    """When `wait_for_sync` times out after only an empty page, as with a selector, it should call the list incomplete."""

    class Sparse(FakeListerWatcher):
        async def list(self, options, /):
            await asyncio.sleep(HOUR if options.continue_token else 0)
            return Page([], "1", "more")

    async with SharedInformer(Sparse(WIDGETS)) as informer:
        with pytest.raises(SyncError, match="the first list is incomplete"):
            await informer.wait_for_sync(timeout=5)


@pytest.mark.parametrize(
    ("fault", "initial_list", "words"),
    [
        (NoAnswer(), "list", "no answer from the server yet"),
        (NoAnswer(), "stream", "no answer from the server yet"),
        (Cut(after_bytes=5000, then=End.DROP), "list", "ConnectionError"),
    ],
    ids=["silent list", "silent stream", "broken list"],
)
async def test_sync_timeout_still_names_silence_or_a_failed_request(fault, initial_list, words):
    """When the server is silent, or a list fails after its first objects, the timeout should name that cause."""
    for error in await sync_errors(fault, initial_list=initial_list):
        assert error.startswith(f"{WIDGETS} is not synced: {words}")


async def test_sync_timeout_says_that_the_sync_completed_too_late():
    """When the sync completes after the timeout has fired, but before the waiting task resumes, the error should say
    that, and not blame an index.
    """
    released = asyncio.Event()

    class Late(FakeListerWatcher):
        async def list(self, options, /):
            await released.wait()
            return Page([], "1")

    async with SharedInformer(Late(WIDGETS)) as informer:
        # As on a busy event loop, both timers fire in one iteration. The list then resumes before the waiting task.
        asyncio.get_running_loop().call_later(5 - 1e-10, released.set)
        with pytest.raises(SyncError) as caught:
            await informer.wait_for_sync(timeout=5)
    assert str(caught.value) == f"{WIDGETS} is synced, but the sync completed too late (waited 5 s)"


async def test_sync_error_names_status_verb_and_resource():
    """When the API server rejects an informer's LIST with 403, `wait_for_sync` should raise a SyncError that includes
    "403 Forbidden", the verb and the resource.
    """
    async with FakeApiServer([WIDGETS]) as server, server.api_client() as client:
        server.forbid(WIDGETS, "list")
        async with SharedInformer(ApiListerWatcher(client, WIDGETS)) as informer:
            with pytest.raises(SyncError, match=r"403 Forbidden.*list.*widgets"):
                await informer.wait_for_sync(timeout=10)
            with pytest.raises(SyncError, match="403 Forbidden"):
                await informer.wait_for_sync()
            server.allow(WIDGETS)
            await informer.wait_for_sync(timeout=600)
    assert_no_leaked_tasks()


@pytest.mark.parametrize("status", [400, 401, 403, 404, 405, 422])
async def test_three_permanent_errors_fail_a_wait_without_timeout(status: int):
    """When three consecutive LIST requests get a 400, 401, 403, 404, 405 or 422, `wait_for_sync()` without a timeout
    should raise SyncError instead of waiting forever.
    """
    fake = source("a")
    fake.fail_lists(CONNECTION_REFUSED, CONNECTION_REFUSED, *[ApiError("no", status=status)] * 4)
    async with SharedInformer(fake) as informer:
        with pytest.raises(SyncError, match=str(status)):
            await informer.wait_for_sync()
        assert fake.count("list") == 5
        await informer.wait_for_sync(timeout=600)


async def test_missing_crd_does_not_pass_for_an_empty_resource():
    """When the API server does not serve an informer's resource, `wait_for_sync` should raise SyncError."""
    async with FakeApiServer([]) as server, server.api_client() as api, InformerFactory(api) as factory:
        factory.informer(WIDGETS)
        with pytest.raises(SyncError, match="404"):
            await factory.wait_for_sync(timeout=30)


async def test_occasional_403_does_not_fail_a_wait_without_timeout():
    """When LIST requests get a mix of connection errors and 403s, as from a starting API server, but never three 403s
    in a row, `wait_for_sync()` should keep waiting until a LIST succeeds.
    """
    fake = source("a")
    fake.fail_lists(
        CONNECTION_REFUSED, CONNECTION_REFUSED, CONNECTION_REFUSED, FORBIDDEN, FORBIDDEN, CONNECTION_REFUSED, FORBIDDEN
    )
    async with SharedInformer(fake) as informer:
        await informer.wait_for_sync()


@pytest.mark.parametrize("wait", WAITS.values(), ids=WAITS)
async def test_waiting_on_an_unstarted_informer_raises(wait):
    """When an informer was never started, `wait_for_sync`, `wait_for_version` and `relist` should raise InformerError
    instead of waiting.
    """
    with pytest.raises(InformerError, match=r"widgets.* not (started|running)"):
        await wait(SharedInformer(source()))


async def test_wait_for_version_returns_after_a_list_event_or_bookmark():
    """When a list, watch event or bookmark brings the cache up to the requested resourceVersion or beyond,
    `wait_for_version` should return.
    """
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


async def test_wait_for_version_raises_on_timeout_or_a_malformed_version():
    """When the cache does not reach a requested resourceVersion in time, `informer.wait_for_version` should raise
    TimeoutError. For a malformed version such as "abc", it should raise ValueError.
    """
    fake = source("a")
    async with SharedInformer(fake) as informer:
        await informer.wait_for_sync(timeout=10)
        at = fake.cluster.resource_version
        with pytest.raises(TimeoutError, match=f"widgets.*at version {at}, not yet at 99999.*7 s"):
            await informer.wait_for_version("99999", timeout=7)
        for version in ("", "abc", "-1", "1.0", "٣", "007"):
            with pytest.raises(ValueError, match=re.escape(repr(version))):
                await informer.wait_for_version(version, timeout=1)


async def test_wait_until_returns_even_a_transient_matching_state():
    """When an object satisfies the predicate only briefly before its next update, `wait_until` should still return the
    object in the matching state.
    """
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
async def test_wait_until_detects_deletion_and_replacement(how: str):
    """When a caller uses `informer.wait_until` to wait for an object to be deleted or recreated, the call should return
    once a watch event or a relist shows that change.
    """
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


async def test_wait_until_timeout_describes_the_current_state():
    """When `informer.wait_until` times out waiting for an object to meet a condition, its TimeoutError should say
    whether the object exists, does not exist, or exists but is invalid.
    """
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


async def test_wait_until_rejects_a_coroutine_function():
    """When `informer.wait_until` is given an `async def` predicate, the call should raise TypeError instead of treating
    the unawaited coroutine as true.
    """

    async def ready(_: KubeObject | None) -> bool:
        return False

    async with SharedInformer(source("a")) as informer:
        with pytest.raises(TypeError, match="synchronous function"):
            await informer.wait_until("default/a", ready, timeout=10)


@pytest.mark.parametrize("seconds", [None, 60])
async def test_wait_until_propagates_a_timeout_error_of_the_predicate(seconds: float | None):
    """When a predicate passed to `informer.wait_until` raises TimeoutError, the caller should get that error, not a
    message that the wait itself timed out.
    """

    def ready(_: KubeObject | None) -> bool:
        raise TimeoutError("the pod is overdue")

    async with SharedInformer(source("a")) as informer:
        with pytest.raises(TimeoutError, match="the pod is overdue"):
            await informer.wait_until("default/a", ready, timeout=seconds)


async def test_predicate_error_reaches_only_the_caller_of_wait_until():
    """When a predicate passed to `informer.wait_until` raises, immediately or on a later watch event, the caller should
    get the exception and the informer should keep running.
    """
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


async def test_wait_until_rejects_a_coroutine_as_the_result():
    """When a lambda passes the object to an async function, `wait_until` should raise TypeError instead of succeeding.
    It should still treat a task as true.
    """
    async with SharedInformer(FakeListerWatcher(WIDGETS)) as informer:
        with pytest.raises(TypeError, match="returned a coroutine; define sleep with def"):
            await informer.wait_until("n/a", lambda obj: asyncio.sleep(0, obj), timeout=5)
        assert await informer.wait_until("n/a", lambda _: asyncio.current_task(), timeout=5) is None


async def test_an_event_concerns_only_the_waits_for_its_object(monkeypatch: pytest.MonkeyPatch):
    """When 50 calls of `wait_until` wait for one object each, an event should be checked only against its own wait."""
    source, checked = FakeListerWatcher(WIDGETS), []
    async with SharedInformer(source) as informer:
        await informer.wait_for_sync()
        cache = informer._runtime.scopes[""].cache
        wait = cache.wait
        monkeypatch.setattr(cache, "wait", lambda met, **more: wait(lambda: checked.append(met) or met(), **more))
        waits = asyncio.gather(*(informer.wait_until(f"n/w{number}", bool, timeout=5) for number in range(50)))
        await asyncio.sleep(1)
        checked.clear()
        for number in range(50):
            source.create(f"w{number}", namespace="n")
        assert len(await waits) == len(checked) == 50
