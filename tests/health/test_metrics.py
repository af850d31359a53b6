import asyncio
import gc
import weakref

import pytest
from prometheus_client import CollectorRegistry, Gauge, generate_latest

from informer import ApiError, InformerOptions, KubeObject, Lister, SharedInformer
from informer._core.concurrency.aio import BackgroundTasks
from informer._health.metrics import Recorder, observe
from informer._informers.runtime import InformerRuntime
from tests.support import degraded, source

WIDGETS = "widgets.v1.example.test"


@pytest.fixture
def registry() -> CollectorRegistry:
    return CollectorRegistry()


def options(registry: CollectorRegistry, name: str = "", **more) -> InformerOptions:
    return InformerOptions(registry=registry, name=name, **more)


async def test_metrics_track_requests_events_and_cache_state(registry: CollectorRegistry):
    """When an informer is given a Prometheus registry, it should export metrics of its requests, events, object counts
    and health until it stops.
    """

    def value(name: str, **labels: str) -> float | None:
        return registry.get_sample_value(f"informer_{name}", {"resource": WIDGETS, "informer": "mine", **labels})

    fake = source("a", "b")
    fake.create("bad", {"timeout": "1"})
    fake.fail_lists(ApiError("later", status=503), TimeoutError())
    informer = SharedInformer(degraded(fake), options=options(registry, "mine"))
    async with informer:
        await asyncio.sleep(0.1)
        assert (value("synced"), value("live"), value("objects")) == (0, 0, 0)
        await informer.wait_for_sync(timeout=60)
        assert (value("synced"), value("live"), value("objects"), value("quarantined_objects")) == (1, 1, 2, 1)
        assert value("requests_total", verb="list", outcome="503") == 1
        assert value("requests_total", verb="list", outcome="timeout") == 1
        assert value("requests_total", verb="list", outcome="ok") == 1
        assert value("events_total", type="added") == 2
        assert value("events_total", type="quarantined") == 1
        assert value("decode_failures_total") == 1
        fake.update("a", {"n": 1})
        fake.update("a", {"timeout": "1"})
        fake.delete("b")
        await asyncio.sleep(5)
        assert value("events_total", type="updated") == 1
        assert value("events_total", type="quarantined") == 2
        assert value("events_total", type="removed") == 1
        assert value("decode_failures_total") == 2
        assert (value("objects"), value("quarantined_objects")) == (0, 2)
        assert value("seconds_since_contact") == pytest.approx(5, abs=0.1)
        fake.drop_watches()
        await asyncio.sleep(60)
        assert value("requests_total", verb="watch", outcome="ok") == 1
    assert "mine" not in generate_latest(registry).decode()


async def test_handler_backlog_and_merged_changes_are_exported(registry: CollectorRegistry):
    """When a slow handler's queue exceeds `max_backlog`, so that updates of one object are merged, the Prometheus
    metrics should show the queue's length and the number of merged changes.
    """

    def value(name: str) -> float | None:
        return registry.get_sample_value(f"informer_{name}", {"resource": WIDGETS, "informer": ""})

    fake = source("a", "b")
    informer = SharedInformer(fake, options=options(registry, max_backlog=5))
    informer.add_handler(on_add=lambda _: asyncio.sleep(100))  # there before the informer knows its registry
    async with informer:
        await informer.wait_for_sync(timeout=10)
        await asyncio.sleep(1)
        assert value("handler_backlog") == 3  # one in progress, one waiting, and the mark behind them
        assert not value("merged_changes_total")
        for number in range(20):
            fake.update("a", {"n": number})
        await asyncio.sleep(1)
        merged = value("merged_changes_total")
        assert merged
        assert value("handler_backlog") == 3 + 20 - merged
        assert value("handler_backlog") <= 7


async def test_informers_on_one_registry_have_separate_series(registry: CollectorRegistry):
    """When two informers for the same resource share a Prometheus registry, each should export its own metrics,
    distinguished by the `informer` label.
    """
    async with (
        SharedInformer(source("a"), options=options(registry, "one")) as one,
        SharedInformer(source("a", "b"), options=options(registry, "two")) as two,
    ):
        await one.wait_for_sync(timeout=10)
        await two.wait_for_sync(timeout=10)
        for name, size in (("one", 1), ("two", 2)):
            labels = {"resource": WIDGETS, "informer": name}
            assert registry.get_sample_value("informer_objects", labels) == size
            assert registry.get_sample_value("informer_events_total", {**labels, "type": "added"}) == size
    text = generate_latest(registry).decode()
    assert text.count("# TYPE informer_objects gauge") == 1


async def test_duplicate_informer_labels_get_a_numbered_suffix(registry: CollectorRegistry):
    """When two informers named "x" share a Prometheus registry, the second should be labeled "x #2". An informer that
    reuses "x" after the first has stopped should start its counters at zero.
    """

    def objects() -> dict[str, float]:
        return {
            sample.labels["informer"]: sample.value
            for family in registry.collect()
            for sample in family.samples
            if sample.name == "informer_objects"
        }

    one, two = (SharedInformer(source(*names), options=options(registry, "x")) for names in ("a", "ab"))
    await one.start()
    await two.start()
    for informer in (one, two):
        await informer.wait_for_sync(timeout=10)
    assert objects() == {"x": 1, "x #2": 2}
    await one.stop()
    assert objects() == {"x #2": 2}
    async with SharedInformer(source(*"abc"), options=options(registry, "x")) as three:
        await three.wait_for_sync(timeout=10)
        assert objects() == {"x": 3, "x #2": 2}
        labels = {"resource": WIDGETS, "informer": "x", "type": "added"}
        assert registry.get_sample_value("informer_events_total", labels) == 3
    await two.stop()


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("end", ["left", "bug"])
async def test_stopped_or_crashed_informers_leave_no_series(registry: CollectorRegistry, end: str):
    """When an informer stops or crashes, its metrics should disappear from the Prometheus registry, even if the program
    still holds a reference to the informer.
    """

    async def broken() -> None:
        raise LookupError("a bug")

    held = []
    for number in range(50):
        informer = SharedInformer(source("a"), options=options(registry, f"n{number}", resync_period=10))
        held.append(informer)
        await informer.start()
        await informer.wait_for_sync(timeout=10)
        assert f'informer="n{number}"' in generate_latest(registry).decode()
        if end == "bug":
            informer._runtime.scopes[""].cache.resync = broken  # type: ignore[method-assign]
            await informer.stopped()
        await informer.stop()
    assert [line for line in generate_latest(registry).splitlines() if not line.startswith(b"#")] == []


def test_metric_names_are_declared_to_the_registry(registry: CollectorRegistry):
    """When an informer's metrics are added to a Prometheus registry, the registry should know their names:
    `restricted_registry` can filter by them, and another gauge named `informer_synced` is rejected.
    """
    observed = SharedInformer(source("a"))
    observe(registry, *observed._runtime.scopes.values(), WIDGETS, "")
    text = generate_latest(registry.restricted_registry(["informer_objects"])).decode()
    assert "informer_objects{" in text
    assert "informer_synced" not in text
    with pytest.raises(ValueError, match="informer_synced"):
        Gauge("informer_synced", "another", registry=registry)


async def test_unreferenced_running_informer_keeps_its_series(registry: CollectorRegistry):
    """When a program drops its reference to a running informer and keeps only the lister, the informer's Prometheus
    metrics should still be exported after a garbage collection.
    """

    async def start() -> tuple[Lister[KubeObject], weakref.ref[InformerRuntime]]:
        informer = SharedInformer(source("a"), options=options(registry, "x"))
        await informer.start()
        return informer.lister, weakref.ref(informer._runtime)

    lister, reference = await start()
    await asyncio.sleep(1)
    gc.collect()
    assert len(lister) == 1
    assert registry.get_sample_value("informer_objects", {"resource": WIDGETS, "informer": "x"}) == 1
    runtime = reference()
    assert runtime is not None
    await runtime.lifetime.stop()


@pytest.mark.parametrize("end", ["left", "cancelled", "stopped", "in a factory"])
async def test_stopped_informer_drops_its_metrics_without_garbage_collection(registry: CollectorRegistry, end: str):
    """When an informer stops, its Prometheus metrics should disappear at once, without waiting for Python's garbage
    collector.
    """
    references: list[weakref.ref[SharedInformer]] = []

    def new() -> SharedInformer:
        informer = SharedInformer(degraded(source("a")), options=options(registry, on_unhealthy=print, resync_period=5))
        informer.add_handler(on_add=lambda _: asyncio.sleep(100))
        informer.add_handler(on_add=lambda _: None, in_thread=True)
        references.append(weakref.ref(informer))
        return informer

    async def live() -> None:
        if end == "stopped":
            informer = new()
            await informer.start()
            await informer.wait_for_sync(timeout=10)
            await informer.stop()
        elif end == "in a factory":
            async with BackgroundTasks() as tasks:
                informer = new()
                informer._runtime.start_in(tasks)
                await informer.wait_for_sync(timeout=10)
        else:
            async with new() as informer:
                await informer.wait_for_sync(timeout=10)
                if end == "cancelled":
                    await asyncio.sleep(1000)

    gc.disable()
    try:
        living = asyncio.create_task(live())
        await asyncio.sleep(1 if end == "cancelled" else 0.001)
        if end == "cancelled":
            assert "informer_objects{" in generate_latest(registry).decode()
            living.cancel()
        await asyncio.wait([living])
        del living
        await asyncio.sleep(0)
        if end != "cancelled":  # there the exception that asyncio keeps has the frame with the informer
            assert [reference() for reference in references] == [None]
        assert "informer_objects{" not in generate_latest(registry).decode()
    finally:
        gc.enable()


async def test_no_object_names_in_labels(registry: CollectorRegistry):
    """When metrics are exposed, no label should carry the name, namespace or content of an object."""
    fake = source()
    fake.create("tell-tale", {"timeout": "tell-tale-value"}, namespace="tell-tale-ns")
    fake.create("tell-tale-too", namespace="tell-tale-ns")
    fake.fail_lists(ApiError("tell-tale message", status=500, reason="InternalError"), ValueError("tell-tale error"))
    async with SharedInformer(degraded(fake), options=options(registry)) as informer:
        informer.add_handler(on_add=lambda _: None, name="tell-tale handler")
        await informer.wait_for_sync(timeout=60)
        text = generate_latest(registry).decode()
        assert "informer_objects{" in text
        assert "tell-tale" not in text


def test_dropped_registry_is_not_kept_alive():
    """When the caller drops its last reference to a Prometheus registry, the metrics module should not keep the
    registry alive.
    """

    class Observed:
        pass

    registry, observed = CollectorRegistry(), Observed()
    observe(registry, observed, WIDGETS, "")  # type: ignore[arg-type]
    reference = weakref.ref(registry)
    del registry
    assert reference() is None


def test_recording_metrics_without_a_registry_is_a_no_op():
    """When informer metrics are set up without a Prometheus registry, recording a request or an event should do nothing
    instead of raising.
    """
    recorder = observe(None, object(), WIDGETS, "")  # type: ignore[arg-type]
    assert type(recorder) is Recorder
    recorder.request("list", "ok")
    recorder.event("added")
    recorder.undecodable()
    recorder.merged(1)
