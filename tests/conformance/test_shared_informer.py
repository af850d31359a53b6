"""shared_informer_test.go: handlers and indexes over the life of an informer."""

import asyncio
import gc
import logging
import weakref

import pytest
from attrs.exceptions import FrozenInstanceError

from informer import (
    ApiError,
    DegradedListerWatcher,
    InformerError,
    InformerOptions,
    KubeObject,
    SharedInformer,
    SyncError,
)
from informer.testing import FakeListerWatcher

from .support import PODS, names, record, running_informer, settle, tasks


@pytest.fixture
def source() -> FakeListerWatcher:
    return FakeListerWatcher(PODS)


def ignore(_: object) -> None:
    """A handler's function that does nothing."""


# ---------------------------------------------------------------- indexes


@pytest.mark.upstream("shared_informer_test.go: Indexer", verdict="same")
@pytest.mark.upstream("index_test.go: GetIndexFuncValues, MultiIndexKeys", verdict="same")
async def test_indexes_work_whenever_they_are_added(source: FakeListerWatcher) -> None:
    """When one index is added before the informer starts and another while it runs, both should cover the existing
    objects, and reflect later updates and deletions.
    """
    source.create("a", {"n": [1, 2]}, labels={"team": "red"})
    informer: SharedInformer[KubeObject] = SharedInformer(source)
    team = informer.add_index("team", lambda obj: [obj.metadata.labels["team"]])
    async with informer:
        await informer.wait_for_sync(timeout=5)
        source.create("b", {"n": [2, 3]}, labels={"team": "blue"})
        await settle()
        numbers = informer.add_index("numbers", lambda obj: map(str, obj["spec"]["n"]))
        assert [obj.name for obj in team["red"]] == ["a"]
        assert sorted(obj.name for obj in numbers["2"]) == ["a", "b"]
        assert sorted(team.values()) == ["blue", "red"]
        assert sorted(numbers.values()) == ["1", "2", "3"]
        source.update("a", {"n": [3]}, labels={"team": "blue"})
        source.delete("b")
        await settle()
        assert [*team.values()] == ["blue"]
        assert [*numbers.values()] == ["3"]
        assert [obj.name for obj in team["blue"]] == ["a"]
        assert team["red"] == []


# ---------------------------------------------------------------- resync


@pytest.mark.upstream(
    "shared_informer_test.go: ListenerResyncPeriods",
    verdict="different",
    reason="one period for all handlers of an informer: periods of their own are rounded to a common tick upstream, and whoever wants another rhythm has a timer and the lister",
)
@pytest.mark.upstream(
    "shared_informer_test.go: ResyncCheckPeriod",
    verdict="different",
    reason="handlers cannot ask for a period, so adding one never changes how often others are told; at least 1 s, as upstream",
)
async def test_all_handlers_resync_together(source: FakeListerWatcher) -> None:
    """When two handlers are added at different times, both should receive resyncs at the same moments, because the
    resync period belongs to the informer.
    """
    source.create("a")
    source.create("b")
    start = asyncio.get_running_loop().time()
    seen: dict[str, list[tuple[str, float]]] = {"early": [], "late": []}

    def note(who: str) -> None:
        informer.add_handler(
            on_update=lambda _, new: seen[who].append((new.name, asyncio.get_running_loop().time() - start))
        )

    async with running_informer(source, resync_period=2.0) as (informer, delivered):
        note("early")
        await asyncio.sleep(2.5)
        note("late")
        await asyncio.sleep(2)
    assert delivered[:2] == ["add a@2 initial", "add b@3 initial"]
    assert seen["early"] == [("a", 2.0), ("b", 2.0), ("a", 4.0), ("b", 4.0)]
    assert seen["late"] == [("a", 4.0), ("b", 4.0)]
    with pytest.raises(ValueError, match="at least 1 s"):
        InformerOptions(resync_period=0.5)


@pytest.mark.upstream("shared_informer_test.go: ListenerResyncPeriodsDelayed", verdict="same")
async def test_slow_handler_still_receives_resyncs(source: FakeListerWatcher) -> None:
    """When an informer resyncs every second and a handler spends several seconds on its first event, that handler
    should afterwards receive every resync that happened in the meantime.
    """
    source.create("a")
    informer: SharedInformer[KubeObject] = SharedInformer(source, options=InformerOptions(resync_period=1.0))
    slow: list[str] = []

    async def wait(obj: KubeObject) -> None:
        await asyncio.sleep(3.5)
        slow.append(f"add {obj.name}")

    informer.add_handler(on_add=wait, on_update=lambda _, new: slow.append(f"resync {new.name}"))
    fast = record(informer)
    async with informer:
        await asyncio.sleep(3.2)
        assert slow == []
        assert fast == ["add a@2 initial", *["resync a@2"] * 3]
        await asyncio.sleep(0.5)
        assert slow == ["add a", *["resync a"] * 3]


# ---------------------------------------------------------------- start


@pytest.mark.upstream("shared_informer_test.go: SharedInformerInitializationRace", verdict="same")
async def test_handler_added_during_the_start_misses_nothing(source: FakeListerWatcher) -> None:
    """When a handler is added at any point while the informer is starting, it should receive each existing object
    exactly once, and then later changes.
    """
    source.create("a")
    source.create("b")
    informer: SharedInformer[KubeObject] = SharedInformer(source)
    recorders = [record(informer)]
    async with informer:
        for _ in range(30):
            recorders.append(record(informer))
            await asyncio.sleep(0)
        assert informer.health.synced
        source.create("c")
        await settle()
    assert {tuple(delivered) for delivered in recorders} == {("add a@2 initial", "add b@3 initial", "add c@4")}


@pytest.mark.upstream(
    "shared_informer_test.go: SharedInformerStartRace",
    verdict="different",
    reason="there are no setters: the configuration is one frozen value, given when the informer is made",
)
async def test_configuration_is_frozen(source: FakeListerWatcher) -> None:
    """When a field of `InformerOptions` is assigned, it should raise FrozenInstanceError. `SharedInformer` should have
    no setter methods either.
    """
    options = InformerOptions(max_backlog=5)
    async with running_informer(source):
        with pytest.raises(FrozenInstanceError):
            options.max_backlog = 6  # type: ignore[misc]
    assert not [name for name in dir(SharedInformer) if name.startswith("set")]


@pytest.mark.upstream("shared_informer_test.go: StateSharedInformer", verdict="same")
async def test_health_follows_the_lifecycle(source: FakeListerWatcher) -> None:
    """When an informer is created, started, synced and stopped, `health.state` should be "starting", "starting", "live"
    and "stopped" respectively.
    """
    informer: SharedInformer[KubeObject] = SharedInformer(source)
    states = [informer.health.state]
    with pytest.raises(InformerError, match="was not started"):
        await informer.wait_for_sync(timeout=1)
    async with informer:
        states.append(informer.health.state)
        await informer.wait_for_sync(timeout=5)
        states.append(informer.health.state)
    states.append(informer.health.state)
    assert states == ["starting", "starting", "live", "stopped"]
    assert await informer.stopped() is None


# ---------------------------------------------------------------- troubles


@pytest.mark.upstream(
    "shared_informer_test.go: SharedInformerWatchDisruption",
    verdict="stricter",
    reason="an unchanged object is told to nobody on a relist, whether there is a resync period or not; upstream, without one, tells every handler of every unchanged object",
)
@pytest.mark.parametrize("resync_period", [None, 5.0])
async def test_relist_delivers_only_the_missed_changes(source: FakeListerWatcher, resync_period: float | None) -> None:
    """When the watch has missed changes and the informer relists, handlers should be called only for the objects that
    changed. The next resync should still deliver all objects.
    """
    for name in ("pod1", "pod2"):
        source.create(name)
    async with running_informer(source, resync_period=resync_period) as (_, delivered):
        delivered.clear()
        with source.cluster.drop_events():
            source.update("pod2", {"n": 2})
            source.create("pod3")
        source.compact()
        source.drop_watches()
        await asyncio.sleep(4)
        assert delivered == ["update pod2@3 to pod2@4", "add pod3@5"]
        delivered.clear()
        await asyncio.sleep(2)
        assert delivered == ([] if resync_period is None else ["resync pod1@2", "resync pod2@4", "resync pod3@5"])


@pytest.mark.upstream(
    "shared_informer_test.go: SharedInformerErrorHandling",
    verdict="different",
    reason="no error handler to install: `health` has the latest error, `wait_for_sync` raises with it, the log has it; it can be read at any time and stop nothing",
)
async def test_rejected_list_is_reported(source: FakeListerWatcher, caplog: pytest.LogCaptureFixture) -> None:
    """When the first LIST gets 403, the server's message should appear in `health.last_error`, in the log, and in the
    SyncError from `wait_for_sync`.
    """
    source.fail_lists(*[ApiError("Access Denied", status=403, reason="Forbidden")] * 20)
    async with running_informer(source, sync=False) as (informer, _):
        with pytest.raises(SyncError, match="Access Denied"):
            await informer.wait_for_sync(timeout=0.5)
        assert informer.health.state == "failing"
        assert "Access Denied" in (informer.health.last_error or "")
    assert "Access Denied" in caplog.text


@pytest.mark.upstream("shared_informer_test.go: SharedInformerTransformer", verdict="same")
@pytest.mark.upstream("controller_test.go: TransformingInformer", verdict="same")
async def test_handlers_see_decoded_objects(source: FakeListerWatcher) -> None:
    """When a `decode` function is given, the lister and all handler calls should provide decoded objects, including the
    old object of an update.
    """
    source.create("a", 1)

    def decode(obj: KubeObject) -> str:
        return f"{obj.name}={obj['spec']}"

    async with running_informer(DegradedListerWatcher(source, decode=decode)) as (informer, delivered):
        source.create("b", 1)
        source.update("a", 2)
        source.delete("b")
        await settle()
        assert informer.lister.list() == ["a=2"]
    assert delivered == ["add a=1 initial", "add b=1", "update a=1 to a=2", "delete b=1"]


@pytest.mark.upstream(
    "shared_informer_test.go: EventPanics (2)",
    verdict="stricter",
    reason="without a pause of a second, and the handler still becomes synced (kubernetes#129024)",
)
@pytest.mark.parametrize("count", [1, 5], ids=["simple", "many"])
async def test_handler_exception_is_logged_and_isolated(
    source: FakeListerWatcher, caplog: pytest.LogCaptureFixture, count: int
) -> None:
    """When a handler raises the same type of exception for every object, the informer should log one error with the
    handler's name, and keep delivering changes to all handlers.
    """
    for number in range(count):
        source.create(f"p{number}")
    informer: SharedInformer[KubeObject] = SharedInformer(source)

    def explode(obj: KubeObject) -> None:
        raise ValueError(obj.name)

    fragile = informer.add_handler(on_add=explode, name="fragile")
    delivered = record(informer)
    async with informer:
        await informer.wait_for_sync(timeout=5)
        await settle()
        assert fragile.has_synced
        assert len(delivered) == count
        source.create("later")
        await settle()
        assert len(delivered) == count + 1
        assert informer.health.state == "live"
    records = [one for one in caplog.records if one.levelno == logging.ERROR]
    assert len(records) == 1
    assert all("fragile" in one.getMessage() and one.exc_info for one in records)


# ---------------------------------------------------------------- handlers come and go


@pytest.mark.upstream("shared_informer_test.go: SharedInformerRemoveHandler", verdict="same")
@pytest.mark.upstream("shared_informer_test.go: RemoveWhileActive", verdict="same")
@pytest.mark.upstream("shared_informer_test.go: SharedInformerRemovingRemoved", verdict="same")
async def test_removed_handler_is_not_called_again(source: FakeListerWatcher) -> None:
    """When a handler is removed, even twice, it should not be called again, while the other handlers continue."""
    async with running_informer(source) as (informer, delivered):
        mine: list[str] = []
        registration = informer.add_handler(on_add=lambda obj: mine.append(obj.name))
        source.create("a")
        await settle()
        await registration.remove()
        await registration.remove()
        source.create("b")
        await settle()
        assert mine == ["a"]
        assert delivered == ["add a@2", "add b@3"]


@pytest.mark.upstream("shared_informer_test.go: SharedInformerMultipleRegistration", verdict="same")
async def test_function_registered_twice_is_called_twice(source: FakeListerWatcher) -> None:
    """When the same function is registered twice as an event handler, the informer should call it twice per event.
    Removing one registration should leave the other working.
    """
    async with running_informer(source) as (informer, _):
        mine: list[str] = []

        def note(obj: KubeObject) -> None:
            mine.append(obj.name)

        first, second = informer.add_handler(on_add=note), informer.add_handler(on_add=note)
        assert first is not second
        source.create("a")
        await settle()
        assert mine == ["a", "a"]
        await first.remove()
        source.create("b")
        await settle()
        assert mine == ["a", "a", "b"]


@pytest.mark.upstream("shared_informer_test.go: SharedInformerHandlerAbuse", verdict="same")
async def test_handler_misses_nothing_while_others_come_and_go(source: FakeListerWatcher) -> None:
    """When handlers are constantly added and removed while an object is updated, a handler that stays registered should
    receive every update in order.
    """
    stop = asyncio.Event()

    async def come_and_go(informer: SharedInformer[KubeObject]) -> None:
        while not stop.is_set():
            registration = informer.add_handler(on_add=ignore, on_update=lambda _, new: None)
            await asyncio.sleep(0.01)
            await registration.remove()

    async with running_informer(source) as (informer, delivered):
        source.create("a", 0)
        async with asyncio.TaskGroup() as group:
            for _ in range(20):
                group.create_task(come_and_go(informer))
            for number in range(1, 501):
                source.update("a", number)
                await asyncio.sleep(0.001)
            stop.set()
        await settle()
        assert len(delivered) == 501
        assert [int(text.rpartition("@")[2]) for text in delivered] == [*range(2, 503)]
        assert len(informer._runtime.handlers._queues) == 1  # nobody who went is still collected for
    assert not tasks()


@pytest.mark.upstream("shared_informer_test.go: AddOnStoppedSharedInformer", verdict="same")
@pytest.mark.upstream("shared_informer_test.go: RemoveOnStoppedSharedInformer", verdict="same")
async def test_stopped_informer_rejects_adding_but_not_removing_a_handler(source: FakeListerWatcher) -> None:
    """When the informer has stopped, it should reject a new handler, but allow a handler to be removed."""
    async with running_informer(source) as (informer, _):
        registration = informer.add_handler(on_add=ignore)
    with pytest.raises(InformerError, match="has ended"):
        informer.add_handler(on_add=ignore)
    await registration.remove()


@pytest.mark.upstream("shared_informer_test.go: AddWhileActive", verdict="same")
@pytest.mark.upstream(
    "synctrack_test.go, lazy_test.go: BasicLogic (12), AsyncLocking, SingleFileCounting, SingleFile", verdict="same"
)
@pytest.mark.upstream(
    "controller-runtime: priorityqueue_test.go, controller_test.go: no Reconcile before every handler has processed the initial list",
    verdict="same",
)
async def test_late_handler_syncs_after_its_initial_calls(source: FakeListerWatcher) -> None:
    """When a handler is added to a synced informer, its `has_synced` should become true only after its `on_add` calls
    for the existing objects have returned.
    """
    source.create("pod1")
    async with running_informer(source) as (informer, _):
        gate, delivered = asyncio.Event(), list[str]()

        async def on_add(obj: KubeObject) -> None:
            await gate.wait()
            delivered.append(obj.name)

        registration = informer.add_handler(on_add=on_add)
        source.create("pod2")
        await settle()
        assert (registration.has_synced, registration.backlog, delivered) == (
            False,
            3,
            [],
        )  # the end of the initial ones waits too
        gate.set()
        await settle()
        assert (registration.has_synced, registration.backlog, delivered) == (True, 0, ["pod1", "pod2"])


@pytest.mark.upstream("shared_informer_test.go: SharedInformerShutdown (3)", verdict="same")
@pytest.mark.parametrize("when", ["before the start", "after the sync", "never started"])
async def test_stopped_or_unstarted_informer_leaves_no_asyncio_task(source: FakeListerWatcher, when: str) -> None:
    """When an informer with an event handler has been stopped or was never started, it should leave no asyncio task
    running.
    """
    source.create("a")
    informer: SharedInformer[KubeObject] = SharedInformer(source)
    if when != "after the sync":
        informer.add_handler(on_add=ignore)
    if when != "never started":
        async with informer:
            await informer.wait_for_sync(timeout=5)
            if when == "after the sync":
                informer.add_handler(on_add=ignore)
            await settle()
            assert len(tasks()) == 4  # the informer's, the reflector's, the handler's and the one that watches over it
    assert not tasks()


@pytest.mark.upstream(
    "shared_informer_test.go: RemoveEventHandler_AsynchronousPanic",
    verdict="different",
    reason="`remove()` always waits for the running call: what a handler uses can be closed after it",
)
@pytest.mark.upstream("shared_informer_test.go: RemoveEventHandler_SynchronousShutdown", verdict="same")
@pytest.mark.parametrize("fails", [False, True])
async def test_removal_waits_for_the_running_call(source: FakeListerWatcher, fails: bool) -> None:
    """When a handler is removed while it is processing an event, `remove()` should wait for the handler to finish. The
    handler should receive no further events.
    """
    events: list[str] = []

    async def slow(obj: KubeObject) -> None:
        events.append(f"begin {obj.name}")
        await asyncio.sleep(5)
        events.append(f"end {obj.name}")
        if fails:
            raise ValueError("no")

    async with running_informer(source) as (informer, delivered):
        registration = informer.add_handler(on_add=slow)
        source.create("a")
        source.create("b")
        await asyncio.sleep(1)
        await registration.remove()
        events.append("removed")
        source.create("c")
        await asyncio.sleep(60)
        assert len(delivered) == 3
    assert events == ["begin a", "end a", "removed"]


@pytest.mark.upstream("shared_informer_test.go: ShutDownEventHandler_Lifecycles (3)", verdict="same")
@pytest.mark.parametrize("when", ["never started", "added early", "added late"])
async def test_removal_of_an_idle_handler_returns_at_once(source: FakeListerWatcher, when: str) -> None:
    """When an idle event handler is removed from an informer, the removal should finish at once, whether or not the
    informer has started.
    """
    source.create("a")
    informer: SharedInformer[KubeObject] = SharedInformer(source)
    early = informer.add_handler(on_add=ignore)
    start = asyncio.get_running_loop().time()
    if when == "never started":
        await early.remove()
    else:
        async with informer:
            await informer.wait_for_sync(timeout=5)
            registration = early if when == "added early" else informer.add_handler(on_add=ignore)
            await settle()
            await registration.remove()
            assert names(informer) == ["a"]
    assert asyncio.get_running_loop().time() - start < 0.01


@pytest.mark.upstream("util/workqueue: *_test.go: queue: GarbageCollection", verdict="same")
async def test_deleted_object_is_freed_after_it_is_handled() -> None:
    """When handlers have processed an object's deletion and moved on to the next event, the informer should hold no
    reference to the deleted object, so that Python can free it.
    """

    class Value:
        name = "value"

    source = FakeListerWatcher(PODS)
    source.create("a")
    async with running_informer(DegradedListerWatcher(source, decode=lambda _: Value())) as (informer, delivered):
        value = weakref.ref(informer.lister.get("a", namespace="default"))
        assert value() is not None
        source.update("a", 2)
        await settle()
        second = weakref.ref(informer.lister.get("a", namespace="default"))
        source.delete("a")
        source.create("b")  # the latest change may still stand in a frame that waits for the next
        await settle()
        gc.collect()
        assert len(delivered) == 4
        assert value() is None
        assert second() is None
