"""One informer that watches several namespaces."""

import asyncio
import sys
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from itertools import count
from types import FrameType
from typing import Any

import pytest
from attrs import define
from hypothesis import given, settings
from hypothesis import strategies as st
from prometheus_client import CollectorRegistry

from informer import (
    ApiListerWatcher,
    IncompleteError,
    InformerError,
    InformerFactory,
    InformerOptions,
    KubeObject,
    ListOptions,
    NotFollowedError,
    NotFoundError,
    NotSyncedError,
    QuarantinedError,
    SharedInformer,
    SyncError,
    liveness,
    readiness,
)
from informer.testing import FakeApiServer, faults, match, run
from tests.support import CLUSTERS, TIMEOUT_CHECK, WIDGETS, Replay, by_spec, names, short

HOUR = 3600.0


def widget(namespace: str, name: str, **spec: Any) -> dict[str, Any]:
    return {"metadata": {"name": name, "namespace": namespace}, "spec": spec}


@pytest.fixture
async def server() -> AsyncIterator[FakeApiServer]:
    async with FakeApiServer([WIDGETS, CLUSTERS]) as server:
        for namespace in "abc":
            server.create(WIDGETS, widget(namespace, f"{namespace}1", tags=["x"]))
        yield server


@pytest.fixture
async def factory(server: FakeApiServer) -> AsyncIterator[InformerFactory]:
    async with server.api_client() as client, InformerFactory(client) as factory:
        yield factory


def forbid(server: FakeApiServer, namespace: str) -> None:
    """Reject every list in the namespace with a 403."""
    answer = faults.status_answer(403, "Forbidden", "widgets is forbidden")
    server.faults.add(match("list", WIDGETS, namespace=namespace), answer, times=None)


async def test_one_informer_serves_exactly_the_listed_namespaces(
    server: FakeApiServer, factory: InformerFactory
) -> None:
    """When `factory.informer()` gets `namespace=["a", "b"]`, one lister should return the objects of both namespaces.
    Reading any other namespace should raise NotFollowedError.
    """
    informer = factory.informer(WIDGETS, namespace=["b", "a"])
    assert factory.informer(WIDGETS, namespace=("a", "b", "a")) is informer
    assert factory.informer(WIDGETS, namespace="a") is not informer
    index = informer.add_index("tag", by_spec("tags"))
    await factory.wait_for_sync(timeout=10)
    lister = informer.lister
    assert names(lister.list()) == names(index["x"]) == ["a1", "b1"]
    assert names(lister.list(namespace="a")) == ["a1"]
    assert list(index.values()) == ["x"]
    assert lister.get("a1", namespace="a") is lister["a/a1"] is lister.get("a/a1")
    assert set(lister) == lister.keys() == {"a/a1", "b/b1"} == {*dict(lister.items())}
    assert len(lister) == informer._runtime.size == 2
    assert lister.complete
    with pytest.raises(NotFoundError):
        lister.get("none", namespace="a")
    for read in (
        lambda: lister.get("c1", namespace="c"),
        lambda: lister.list(namespace="c"),
        lambda: "c/c1" in lister,
    ):
        with pytest.raises(NotFollowedError, match="widgets.* is followed in a, b, and not in 'c'"):
            read()
    assert informer.name == "widgets.v1.example.test (ns=a,b)"
    assert informer.selects(widget("a", "new"))
    assert informer.selects(widget("c", "new")) is False
    paths = {request.path.rpartition("/namespaces/")[2] for request in server._list_requests(WIDGETS)}
    assert paths == {"a/widgets", "b/widgets"}


async def test_handlers_receive_events_from_every_namespace(server: FakeApiServer, factory: InformerFactory) -> None:
    """When a handler is added to a multi-namespace informer before, during or after the initial sync, it should get the
    events of every namespace. Its `has_synced` should stay False until all namespaces have synced.
    """
    server.faults.add(match("list", WIDGETS, namespace="b"), faults.status_answer(503, "Busy", "later"), times=2)
    informer = factory.informer(WIDGETS, namespace=["a", "b"])
    early, between, late = Replay(), Replay(), Replay()
    handlers = [informer.add_handler(on_change=early)]
    await asyncio.sleep(0.5)
    handlers.append(informer.add_handler(on_change=between))
    await asyncio.sleep(0.1)
    assert early.known.keys() == between.known.keys() == {"a/a1"}
    assert not any(handler.has_synced for handler in handlers)
    await informer.wait_for_sync(timeout=60)
    handlers.append(informer.add_handler(on_change=late))
    await asyncio.sleep(1)
    assert all(handler.has_synced and not handler.backlog for handler in handlers)
    server.delete(WIDGETS, "a1", namespace="a")
    server.create(WIDGETS, widget("b", "b2"))
    await asyncio.sleep(1)
    for replay in (early, between, late):
        assert replay.known.keys() == {"b/b1", "b/b2"}
        assert [short(change)[0] for change in replay.calls[:2]] == ["add", "add"]
        assert all(short(change)[-1] == "initial" for change in replay.calls[:2])
        assert sorted(short(change)[0] for change in replay.calls[2:]) == ["add", "delete"]


async def test_forbidden_namespace_is_named_and_others_stay_readable(
    server: FakeApiServer, factory: InformerFactory
) -> None:
    """When RBAC forbids one namespace of a multi-namespace informer, the SyncError and `informer.health` should name
    that namespace. Lister reads that are limited to another namespace should still work.
    """
    forbid(server, "b")
    informer = factory.informer(WIDGETS, namespace=["a", "b"])
    with pytest.raises(SyncError, match=r"widgets.* .ns=b. is not synced: 403 Forbidden") as caught:
        await factory.wait_for_sync(timeout=HOUR)
    assert "ns=a" not in str(caught.value)
    assert names(informer.lister.list(namespace="a")) == ["a1"]
    for read in (informer.lister.list, informer.lister.keys, lambda: informer.lister.get("x", namespace="b")):
        with pytest.raises(NotSyncedError):
            read()
    with pytest.raises(NotSyncedError, match="not synced yet in b"):
        informer.lister.list()
    assert informer.health.state == "failing"
    assert (informer.health.last_error or "").startswith("in b: 403 Forbidden")
    assert readiness(informer)[0] == 503
    registration = informer.add_handler(on_add=lambda _: None)
    await asyncio.sleep(1)
    assert not registration.has_synced
    await informer.remove_namespace("b")
    await asyncio.sleep(1)
    assert registration.has_synced
    assert names(informer.lister.list()) == ["a1"]
    assert readiness(informer)[0] == 200


async def test_adding_and_removing_namespaces_updates_cache_and_handlers(
    server: FakeApiServer, factory: InformerFactory
) -> None:
    """When `add_namespace` or `remove_namespace` is called on a running informer, the informer should cache or drop
    that namespace's objects and notify its handlers. Invalid objects in a removed namespace should no longer be
    reported.
    """
    server.create(WIDGETS, widget("a", "bad", timeout="1"))
    informer = factory.informer(WIDGETS, namespace=["a"], checks=[TIMEOUT_CHECK])
    index = informer.add_index("tag", by_spec("tags"))
    await informer.wait_for_sync(timeout=10)
    replay = Replay()

    def on_change(change: Any) -> None:
        replay(change)
        if short(change)[0] == "add":  # the store is final before a handler hears of a change
            assert change.object.key in informer.lister

    informer.add_handler(on_change=on_change)
    await informer.add_namespace("c", timeout=10)
    await informer.add_namespace("c")
    assert names(index["x"]) == names(informer.lister.list()) == ["a1", "c1"]
    with pytest.raises(QuarantinedError):
        informer.lister.get("a/bad")
    with pytest.raises(IncompleteError, match="a/bad"):
        informer.lister.list(require_complete=True)
    assert [entry.key for entry in factory.quarantined()] == ["a/bad"]
    await asyncio.sleep(1)
    assert replay.known.keys() == {"a/a1", "c/c1"}
    await informer.remove_namespace("a")
    await asyncio.sleep(1)
    assert replay.known.keys() == {"c/c1"}
    assert names(index["x"]) == names(informer.lister.list()) == ["c1"]
    with pytest.raises(NotFollowedError):
        informer.lister.list(namespace="a")
    assert not factory.quarantined()
    await server.wait_until(lambda: server.open_watches() == 1)
    with pytest.raises(NotFollowedError):
        await informer.remove_namespace("a")
    forbid(server, "b")
    with pytest.raises(SyncError, match="403"):
        await informer.add_namespace("b")
    assert names(informer.lister.list()) == ["c1"]
    assert informer.health.state == "live"
    await informer.remove_namespace("c")
    assert (len(informer.lister), readiness(informer)[0]) == (0, 200)
    await informer.add_namespace("a", timeout=10)
    assert names(informer.lister.list()) == ["a1"]


async def test_merged_changes_are_counted(server: FakeApiServer) -> None:
    """When a multi-namespace informer merges queued updates because a consumer is slow, it should count them in
    `informer_merged_changes_total`, even after namespaces have been added and removed at runtime.
    """
    registry = CollectorRegistry()
    options = InformerOptions(max_backlog=3, registry=registry)
    async with server.api_client() as client, InformerFactory(client, options=options) as factory:
        informer = factory.informer(WIDGETS, namespace=["a", "b"])
        await informer.wait_for_sync(timeout=10)
        async with informer.changes():
            for removed, left in (("a", "b"), ("b", "c")):
                await informer.add_namespace(left)
                await informer.remove_namespace(removed)
                for number in range(10):
                    server.patch(WIDGETS, f"{left}1", {"spec": {"n": number}}, namespace=left)
                await asyncio.sleep(1)
                labels = {"resource": str(WIDGETS), "informer": f"ns={left}"}
                assert registry.get_sample_value("informer_merged_changes_total", labels)


def interleave(read: Callable[[], object], act: Callable[[], object], at: int) -> None:
    """Read, and act at that step of the reading, as another thread would."""
    steps = count()

    def trace(frame: FrameType, _event: str, _argument: object) -> Any:
        if not frame.f_globals.get("__name__", "").startswith("informer."):
            return None
        if next(steps) == at:
            sys.settrace(None)
            act()
            sys.settrace(trace)
        return trace

    before = sys.gettrace()
    sys.settrace(trace)
    try:
        read()
    finally:
        sys.settrace(before)


READS: dict[str, Callable[[InformerFactory, SharedInformer[Any]], object]] = {
    "probes": lambda factory, _: (readiness(*factory.informers), liveness(*factory.informers)),
    "quarantined": lambda factory, _: factory.quarantined(),
    "size": lambda _, informer: informer._runtime.size,
    "readable": lambda _, informer: informer._runtime.readable,
    "selects": lambda _, informer: informer.selects({"metadata": {"namespace": "a"}}),
}


@pytest.mark.long
@pytest.mark.parametrize("read", READS.values(), ids=READS)
async def test_reads_in_other_threads_survive_concurrent_additions(
    factory: InformerFactory, read: Callable[..., object]
) -> None:
    """When another thread reads the state of a factory's informers, as a readiness probe does, adding an informer or a
    watched namespace at the same moment should not make that read raise.
    """
    informer = factory.informer(WIDGETS, namespace=["a", "b"])
    await informer.wait_for_sync(timeout=10)
    followed: Any = informer._runtime.scopes

    def add() -> None:
        factory.informer(WIDGETS, namespace=f"n{len(followed)}")
        followed[f"n{len(followed)}"] = followed["a"]  # as `add_namespace` does, which takes a turn of the loop

    for at in range(20):  # what is added makes the next read longer, so there is no last step
        interleave(lambda: read(factory, informer), add, at)
    assert len(followed) > 3


async def test_wait_in_one_namespace_ignores_the_others(server: FakeApiServer, factory: InformerFactory) -> None:
    """When a caller waits for a multi-namespace informer to reach a resourceVersion in one given namespace, the wait
    should end once that namespace has caught up, even if the others have not.
    """
    informer = factory.informer(WIDGETS, namespace=["a", "b"])
    await informer.wait_for_sync(timeout=10)
    await server.wait_until(lambda: server.open_watches() == 2)
    written = server.create(WIDGETS, widget("a", "a2"))
    version = written["metadata"]["resourceVersion"]
    await informer.wait_for_version(version, timeout=5, namespace="a")
    with pytest.raises(TimeoutError):
        await informer.wait_for_version(version, timeout=5)
    server.delete(WIDGETS, "a2", namespace="a")
    assert await informer.wait_until("a/a2", lambda obj: obj is None, timeout=5) is None
    with pytest.raises(NotFollowedError):
        await informer.wait_until("c/c1", lambda obj: obj is None, timeout=5)
    await informer.relist()


async def test_removing_a_namespace_unblocks_waits_on_all_namespaces(
    server: FakeApiServer, factory: InformerFactory
) -> None:
    """When `wait_for_version` and `relist` are stuck because one of an informer's namespaces returns 403, both calls
    should return once `informer.remove_namespace` drops that namespace.
    """
    informer = factory.informer(WIDGETS, namespace=["a", "b"])
    await informer.wait_for_sync(timeout=10)
    forbid(server, "b")
    version = server.create(WIDGETS, widget("a", "a2"))["metadata"]["resourceVersion"]
    waiting = [
        asyncio.create_task(informer.wait_for_version(version, timeout=60)),
        asyncio.create_task(informer.relist()),
    ]
    await asyncio.sleep(5)
    assert not any(wait.done() for wait in waiting)
    await informer.remove_namespace("b")
    await asyncio.gather(*waiting)


async def test_adding_a_forbidden_namespace_keeps_readiness(server: FakeApiServer, factory: InformerFactory) -> None:
    """When a synced informer is told to also watch a namespace that RBAC forbids, it should report its health as
    `failing`, but the operator pod's readiness probe should still return 200.
    """
    informer = factory.informer(WIDGETS, namespace=["a", "b"])
    assert readiness(informer)[0] == 503
    await informer.wait_for_sync(timeout=10)
    forbid(server, "c")
    adding = asyncio.create_task(informer.add_namespace("c", timeout=600))
    await asyncio.sleep(1)
    assert not adding.done()
    assert readiness(informer)[0] == 200
    assert (informer.health.synced, informer.health.complete) == (True, False)
    assert informer.health.state == "failing"
    with pytest.raises(SyncError):
        await adding


async def test_readiness_probe_passes_if_any_namespace_has_a_valid_object(
    server: FakeApiServer, factory: InformerFactory
) -> None:
    """When an informer watches two namespaces and every object in one fails validation, the operator pod's readiness
    probe should still return 200, because the other namespace has a valid object.
    """
    for name in ("bad1", "bad2"):
        server.create(WIDGETS, widget("d", name, timeout="1"))
    informer = factory.informer(WIDGETS, namespace=["a", "d"], checks=[TIMEOUT_CHECK])
    await informer.wait_for_sync(timeout=10)
    assert readiness(informer)[0] == 200
    assert not informer.health.all_withheld
    await informer.remove_namespace("a")
    assert readiness(informer)[0] == 503
    assert informer.health.all_withheld


async def test_stop_fails_a_pending_add_namespace(server: FakeApiServer) -> None:
    """When a multi-namespace informer is shut down while `informer.add_namespace()` is waiting for a new namespace's
    cache to sync, that call should raise SyncError.
    """
    forbid(server, "c")
    async with server.api_client() as client:
        async with InformerFactory(client) as factory:
            informer = factory.informer(WIDGETS, namespace=["a", "b"])
            await informer.wait_for_sync(timeout=10)
            adding = asyncio.create_task(informer.add_namespace("c", timeout=600))
            ending = asyncio.create_task(informer.stopped())
            await asyncio.sleep(1)
        assert await ending is None
        with pytest.raises(SyncError):
            await adding


async def test_crash_in_one_namespace_reaches_the_informers_consumers(server: FakeApiServer) -> None:
    """When the ListerWatcher of one namespace crashes in a multi-namespace informer, iterating `informer.changes()`
    should raise InformerError, and `informer.stopped()` should return the original exception.
    """

    def wrap(source: Any) -> Any:
        return CrashingSource(source) if source.selects("b", {}) else source

    async with server.api_client() as client:
        factory = InformerFactory(client, wrap=wrap)
        await factory.start()
        informer = factory.informer(WIDGETS, namespace=["a", "b"])
        with pytest.raises(InformerError, match="a bug") as caught:
            async with informer.changes() as changes:
                async for _ in changes:
                    pass
        assert await informer.stopped() is caught.value.__cause__ is await factory.stopped()


async def test_wait_for_sync_ignores_a_removed_namespace(server: FakeApiServer, factory: InformerFactory) -> None:
    """When `informer.remove_namespace` drops a namespace that returns 403, a pending `wait_for_sync` call should wait
    only for the informer's remaining namespace.
    """
    forbid(server, "b")
    server.faults.add(match("list", WIDGETS, namespace="a"), faults.Delay(5))
    informer = factory.informer(WIDGETS, namespace=["a", "b"])
    syncing = asyncio.create_task(factory.wait_for_sync(timeout=20))
    late = asyncio.create_task(factory.wait_for_sync(timeout=4))
    await asyncio.sleep(2)
    await informer.remove_namespace("b")
    with pytest.raises(SyncError, match="ns=a"):
        await late
    await syncing
    assert names(informer.lister.list()) == ["a1"]


@define
class CrashingSource:
    """A source with a bug that ends the informer a second after its start."""

    source: Any

    def __getattr__(self, name: str) -> Any:
        return getattr(self.source, name)

    async def list(self, _options: Any) -> Any:
        await asyncio.sleep(1)
        raise TypeError("a bug")


@define
class SlowClosingSource:
    """A source whose watches take a while to close, as after a removal with much to do."""

    source: Any

    def __getattr__(self, name: str) -> Any:
        return getattr(self.source, name)

    @asynccontextmanager
    async def watch(self, options: Any) -> AsyncIterator[Any]:
        async with self.source.watch(options) as events:
            try:
                yield events
            finally:
                await asyncio.sleep(5)


@define
class GatedSource:
    """A source whose lists come when the gate is opened."""

    source: Any
    gate: asyncio.Event

    def __getattr__(self, name: str) -> Any:
        return getattr(self.source, name)

    async def list(self, options: Any) -> Any:
        page = await self.source.list(options)
        await self.gate.wait()
        return page


@pytest.mark.quick_cases(2)
@pytest.mark.parametrize("turns", range(5))
async def test_cancelled_add_namespace_leaves_no_objects(server: FakeApiServer, turns: int) -> None:
    """When `informer.add_namespace()` is cancelled just as the new namespace's initial LIST returns, the informer
    should keep none of that namespace's objects in its cache.
    """
    gate = asyncio.Event()

    def wrap(source: Any) -> Any:
        return GatedSource(source, gate) if source.selects("c", {}) else source

    async with server.api_client() as client, InformerFactory(client, wrap=wrap) as factory:
        informer = factory.informer(WIDGETS, namespace=["a"])
        await informer.wait_for_sync(timeout=10)
        replay = Replay()
        informer.add_handler(on_change=replay)
        adding = asyncio.create_task(informer.add_namespace("c"))
        await asyncio.sleep(1)
        adding.cancel()
        for _ in range(turns):
            await asyncio.sleep(0)
        gate.set()
        await asyncio.wait([adding])
        await asyncio.sleep(1)
        assert names(informer.lister.list()) == ["a1"]
        assert replay.known.keys() == {"a/a1"}


@pytest.mark.parametrize("gives_up", ["first", "second", "both"])
async def test_namespace_is_added_unless_all_callers_cancel(
    server: FakeApiServer, factory: InformerFactory, gives_up: str
) -> None:
    """When two tasks call `add_namespace("c")` concurrently and one is cancelled, the informer should still add the
    namespace. If both are cancelled, it should not.
    """
    server.faults.add(match("list", WIDGETS, namespace="c"), faults.Delay(5))
    informer = factory.informer(WIDGETS, namespace=["a"])
    await informer.wait_for_sync(timeout=10)
    callers = {}
    for name in ("first", "second"):
        callers[name] = asyncio.create_task(informer.add_namespace("c"))
        await asyncio.sleep(1)
    for name, caller in callers.items():
        if gives_up in {name, "both"}:
            caller.cancel()
    await asyncio.wait(callers.values())
    failed = {name for name, caller in callers.items() if caller.cancelled() or caller.exception() is not None}
    assert failed == ({*callers} if gives_up == "both" else {gives_up})
    await asyncio.sleep(10)
    assert names(informer.lister.list()) == (["a1"] if gives_up == "both" else ["a1", "c1"])


async def test_timeout_of_add_namespace_keeps_an_initial_namespace(
    server: FakeApiServer, factory: InformerFactory
) -> None:
    """When an informer was created with `namespace=["a", "b"]` and a redundant `add_namespace("b")` times out, the
    informer should keep watching `b`.
    """
    server.faults.add(match("list", WIDGETS, namespace="b"), faults.Delay(5))
    informer = factory.informer(WIDGETS, namespace=["a", "b"])
    with pytest.raises(SyncError):
        await informer.add_namespace("b", timeout=1)
    await informer.wait_for_sync(timeout=10)
    assert names(informer.lister.list()) == ["a1", "b1"]


@pytest.mark.parametrize("cancelled", [False, True])
async def test_namespace_added_during_its_removal_is_watched(server: FakeApiServer, cancelled: bool) -> None:
    """When `add_namespace("b")` is called while `remove_namespace("b")` is still running or was just cancelled, the
    cache and the handlers should end up with the current objects of `b`.
    """
    async with server.api_client() as client, InformerFactory(client, wrap=SlowClosingSource) as factory:
        informer, replay = factory.informer(WIDGETS, namespace=["a", "b"]), Replay()
        informer.add_handler(on_change=replay)
        await informer.wait_for_sync(timeout=10)
        await server.wait_until(lambda: server.open_watches() == 2)
        removal = asyncio.create_task(informer.remove_namespace("b"))
        await asyncio.sleep(1)
        if cancelled:
            removal.cancel()
        server.delete(WIDGETS, "b1", namespace="b")
        server.create(WIDGETS, widget("b", "b2"))
        await informer.add_namespace("b")
        await asyncio.sleep(10)
        assert replay.known.keys() == informer.lister.keys() == {"a/a1", "b/b2"}


@pytest.mark.parametrize(
    ("resource", "namespace", "message"),
    [
        (WIDGETS, [], "namespace must list at least one name"),
        (WIDGETS, ["a", ""], "for all namespaces, pass namespace=None"),
        (WIDGETS, ["a", "*"], r"'\*' is not a valid namespace name"),
        (CLUSTERS, ["a"], "cluster"),
    ],
)
async def test_invalid_namespace_lists_are_rejected(
    factory: InformerFactory, resource: Any, namespace: list[str], message: str
) -> None:
    """When `factory.informer(namespace=[...])` gets an empty list, an invalid namespace name or a cluster-scoped
    resource, it should raise ValueError.
    """
    with pytest.raises(ValueError, match=message):
        factory.informer(resource, namespace=namespace)
    with pytest.raises(TypeError, match=r"pass namespace=\[…\] to factory"):
        await factory.informer(resource).add_namespace("a")


@pytest.mark.parametrize("namespace", ["", None])
async def test_add_namespace_rejects_an_empty_name(factory: InformerFactory, namespace: Any) -> None:
    """When `add_namespace` gets an empty name or None, it should raise ValueError instead of watching all namespaces."""
    informer = factory.informer(WIDGETS, namespace=["a"])
    await informer.wait_for_sync(timeout=10)
    with pytest.raises(ValueError, match="for a Namespace object, pass obj.name"):
        await informer.add_namespace(namespace, timeout=10)
    assert names(informer.lister.list()) == ["a1"]


STEPS = st.lists(
    st.tuples(
        st.sampled_from(["add", "remove", "create", "delete", "relist", "join", "pause"]), st.sampled_from("abc")
    ),
    max_size=25,
)


@pytest.mark.long
@settings(max_examples=30)
@given(STEPS)
def test_handlers_converge_after_any_sequence_of_namespace_changes(steps: list[tuple[str, str]]) -> None:
    """When an informer starts and stops watching namespaces at random while objects are created and deleted, each
    handler should get a consistent event sequence that ends in the server's state.
    """

    async def main() -> None:
        async with (
            FakeApiServer([WIDGETS]) as server,
            server.api_client() as client,
            InformerFactory(client, options=InformerOptions(max_backlog=3)) as factory,
        ):
            informer: SharedInformer[KubeObject] = factory.informer(WIDGETS, namespace=["a"])
            await informer.wait_for_sync(timeout=60)
            followed, objects, number = {"a"}, {}, 0
            replays: list[Replay] = []
            errors: list[BaseException] = []

            def join() -> None:
                replay = Replay()
                replays.append(replay)

                def on_change(change: Any) -> None:
                    try:
                        replay(change)
                    except AssertionError as error:
                        errors.append(error)

                informer.add_handler(on_change=on_change)

            join()
            for what, namespace in steps:
                if what == "add":
                    await informer.add_namespace(namespace)
                    followed.add(namespace)
                elif what == "remove" and namespace in followed and len(followed) > 1:
                    followed.remove(namespace)
                    await informer.remove_namespace(namespace)
                elif what == "create":
                    number += 1
                    server.create(WIDGETS, widget(namespace, f"w{number}"))
                    objects[f"{namespace}/w{number}"] = namespace
                elif what == "delete" and (key := next((key for key in objects if objects[key] == namespace), None)):
                    del objects[key]
                    server.delete(WIDGETS, key.partition("/")[2], namespace=namespace)
                elif what == "relist":
                    await informer.relist()
                elif what == "join":
                    join()
                elif what == "pause":
                    await asyncio.sleep(1)
            await asyncio.sleep(60)
            expected = {key for key, namespace in objects.items() if namespace in followed}
            assert errors == []
            assert informer.lister.keys() == expected
            for replay in replays:
                assert replay.known.keys() == expected

    run(main())


async def test_health_is_reported_per_namespace(server: FakeApiServer, factory: InformerFactory) -> None:
    """When one of an informer's namespaces is forbidden, `health.namespaces` should report that namespace as `failing`
    and the others as `live`.
    """
    forbid(server, "b")
    informer = factory.informer(WIDGETS, namespace=["a", "b"])
    await informer.add_namespace("c")  # before the informer's task has run
    await asyncio.sleep(1)
    each = informer.health.namespaces
    assert {name: health.state for name, health in each.items()} == {"a": "live", "b": "failing", "c": "live"}
    assert [name for name, health in each.items() if health.last_error or not health.synced] == ["b"]
    await informer.remove_namespace("b")
    assert informer.health.namespaces.keys() == {"a", "c"}
    assert not factory.informer(WIDGETS).health.namespaces


async def test_wait_for_version_fails_when_its_namespace_is_removed(factory: InformerFactory) -> None:
    """When an informer stops watching namespace `a` because of `remove_namespace`, a pending `wait_for_version(...,
    namespace="a")` call should raise InformerError.
    """
    informer = factory.informer(WIDGETS, namespace=["a", "b"])
    waiting = asyncio.create_task(informer.wait_for_version("9999", timeout=60, namespace="a"))
    await asyncio.sleep(1)
    await informer.remove_namespace("a")
    with pytest.raises(InformerError, match="has ended"):
        await waiting


@pytest.mark.parametrize(
    ("invalid", "valid", "state"), [("de", "", "failing"), ("dde", "", "failing"), ("dd", "e", "live")]
)
async def test_invalid_objects_count_across_namespaces(
    server: FakeApiServer, factory: InformerFactory, invalid: str, valid: str, state: str
) -> None:
    """When invalid objects are spread over the namespaces of a multi-namespace informer, its health should match a
    cluster-wide informer's: `failing` if all objects are invalid, and `live` if any namespace has a valid object.
    """
    for namespace in "abc":
        server.delete(WIDGETS, f"{namespace}1", namespace=namespace)
    for number, namespace in enumerate(invalid + valid):
        server.create(WIDGETS, widget(namespace, f"w{number}", timeout="1m" if namespace in valid else "1"))
    several = factory.informer(WIDGETS, namespace=["d", "e"], checks=[TIMEOUT_CHECK])
    whole = factory.informer(WIDGETS, checks=[TIMEOUT_CHECK])
    await factory.wait_for_sync(timeout=10)
    assert several.health.state == whole.health.state == state
    assert str(several.health.last_error).endswith(str(whole.health.last_error))


async def test_invalid_objects_are_not_blamed_on_a_past_outage(server: FakeApiServer, factory: InformerFactory) -> None:
    """When all objects become invalid after an API server outage has ended, the readiness probe should report the
    invalid objects as the cause, instead of the old outage.
    """
    server.faults.add(match("list"), faults.status_answer(500, "", "outage"))
    informer = factory.informer(WIDGETS, checks=[TIMEOUT_CHECK])
    await informer.wait_for_sync(timeout=60)
    for namespace in "abc":
        server.patch(WIDGETS, f"{namespace}1", {"spec": {"timeout": "1"}}, namespace=namespace)
    await asyncio.sleep(5)
    assert "all 3 objects" in readiness(informer)[1]


async def test_wait_until_rejects_another_namespace(factory: InformerFactory) -> None:
    """When `informer.wait_until` is asked to wait for an object's deletion in an unwatched namespace, it should raise
    NotFollowedError instead of treating the uncached object as deleted.
    """
    with pytest.raises(NotFollowedError, match="and not in 'b'"):
        await factory.informer(WIDGETS, namespace="a").wait_until("b/b1", lambda obj: obj is None)


@pytest.mark.parametrize(
    ("namespace", "labels", "expected"),
    [("a", "", True), ("a", "x=y", None), (["b", "a"], "x=y", None), ("b", "x=y", False)],
)
async def test_whether_a_scale_matches_a_label_selector_is_unknown(
    server: FakeApiServer, factory: InformerFactory, namespace: Any, labels: str, expected: bool | None
) -> None:
    """When `informer.selects` is asked whether a Scale subresource matches the informer's label selector, it should
    return None for "unknown", because a Scale does not carry its parent's labels.
    """
    server.patch(WIDGETS, "a1", {"metadata": {"labels": {"x": "y"}}}, namespace="a")
    informer = factory.informer(WIDGETS, namespace=namespace, label_selector=labels)
    await informer.wait_for_sync(timeout=10)
    assert informer.selects({"kind": "Scale", **widget("a", "a1")}) is expected


async def test_none_means_no_selector(server: FakeApiServer, factory: InformerFactory) -> None:
    """When `label_selector` and `field_selector` are None, InformerFactory and ApiListerWatcher should behave as if
    those arguments were omitted, and filter nothing.
    """
    assert factory.informer(WIDGETS, label_selector=None, field_selector=None) is factory.informer(WIDGETS)
    async with server.api_client() as api:
        source = ApiListerWatcher(api, WIDGETS, label_selector=None, field_selector=None)
        assert len((await source.list(ListOptions())).items) == 3
