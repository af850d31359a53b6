"""An informer that is assembled from its parts behaves like a factory's, or says how it differs."""

import asyncio
from datetime import timedelta
from types import SimpleNamespace

import pytest

from informer import (
    ApiListerWatcher,
    DegradedListerWatcher,
    InformerFactory,
    InformerOptions,
    ListWatch,
    Quarantine,
    Shard,
    SharedInformer,
)
from informer.testing import FakeApiServer, FakeListerWatcher
from tests.controller.managing import Calls, managing
from tests.informers.test_last_valid import Spec, Widget, widget
from tests.support import WIDGETS


@pytest.mark.long
async def test_model_gives_the_same_results_as_from_the_factory() -> None:
    """When a `DegradedListerWatcher` has a model, its informer should deliver the same instances, problems and fix
    commands as a factory's informer with that model.
    """

    def record(informer):
        calls = []
        informer.add_handler(
            on_add=calls.append,
            on_update=lambda old, new: calls.append((old, new)),
            on_delete=calls.append,
            on_quarantined=lambda old, entry: calls.append((old, entry.problems, entry.fix_commands())),
        )
        return calls

    async with FakeApiServer([WIDGETS]) as server, server.api_client() as api, InformerFactory(api) as factory:
        server.create(WIDGETS, widget("1m"))
        async with SharedInformer(DegradedListerWatcher(ApiListerWatcher(api, WIDGETS), model=Widget)) as by_hand:
            ours, theirs = record(by_hand), record(factory.informer(WIDGETS, model=Widget))
            await asyncio.sleep(30)
            for timeout in ("2m", "3", "3m"):
                server.patch(WIDGETS, "x", widget(timeout), namespace="a")
                await asyncio.sleep(30)
                await by_hand.relist()
            assert by_hand.lister.list() == [Widget(Spec(timedelta(minutes=3)))]
            server.delete(WIDGETS, "x", namespace="a")
            await asyncio.sleep(30)
    assert (ours, len(ours)) == (theirs, 5)


async def test_model_reads_the_rows_of_a_list_watch() -> None:
    """When a model reads a `ListWatch`, an invalid row should be quarantined with its field and no kubectl command, and
    the wrapper's repr should count it.
    """

    async def list_rows(_options):
        rows = [
            {"metadata": {"name": name, "namespace": "a", "resourceVersion": 1}, "spec": {"timeout": timeout}}
            for name, timeout in [("x", "1m"), ("y", "1")]
        ]
        return {"items": rows, "metadata": {"resourceVersion": 1}}

    async def no_changes(options):
        await asyncio.sleep(options.timeout)
        yield {"type": "BOOKMARK", "object": {"metadata": {"resourceVersion": 1}}}

    source = DegradedListerWatcher(ListWatch(WIDGETS, list_rows, no_changes), model=Widget)
    async with SharedInformer(source) as informer:
        await informer.wait_for_sync()
        assert informer.lister.list() == [Widget(Spec(timedelta(minutes=1)))]
        (entry,) = informer.lister.withheld()
        assert (entry.problems[0].path_text, entry.fix_commands()) == ("spec.timeout", ())
        assert repr(source) == f"<DegradedListerWatcher of {WIDGETS}: 1 quarantined>"


async def test_unusable_model_is_rejected_at_once() -> None:
    """When a model is combined with `decode`, or needs more than a metadata-only source has, it should be rejected."""
    with pytest.raises(TypeError, match="not both"):
        DegradedListerWatcher(FakeListerWatcher(WIDGETS), model=Widget, decode=dict)
    async with FakeApiServer([WIDGETS]) as server, server.api_client() as api:
        with pytest.raises(ValueError, match="requires the field 'spec'"):
            DegradedListerWatcher(ApiListerWatcher(api, WIDGETS, metadata_only=True), model=Widget)


async def test_controller_points_to_the_factory() -> None:
    """When a controller is given an informer that caches only model instances, it should recommend the factory."""
    informer = SharedInformer(DegradedListerWatcher(FakeListerWatcher(WIDGETS), model=Widget))
    async with FakeApiServer([WIDGETS]) as server, managing(server.api_client()) as manager:
        with pytest.raises(TypeError, match=r"uses DegradedListerWatcher\(model=.*factory.informer"):
            manager.controller(informer, Calls())


@pytest.mark.parametrize(
    ("max_bad", "max_entries", "syncs"), [(0, None, False), (0, 5, False), (5, 0, False), (1, None, True), (1, 5, True)]
)
async def test_max_bad_limits_the_quarantine(max_bad, max_entries, syncs) -> None:
    """When a list has more invalid objects than `max_bad` or the quarantine's own limit allows, it should be rejected."""
    source = FakeListerWatcher(WIDGETS)
    source.create("x", {"timeout": "1"})
    degraded = DegradedListerWatcher(source, model=Widget, quarantine=Quarantine(max_entries=max_entries))
    async with SharedInformer(degraded, options=InformerOptions(max_bad=max_bad)) as informer:
        await asyncio.sleep(5)
        assert (informer.health.synced, informer.health.state) == (syncs, "live" if syncs else "failing")


async def test_wrapper_passes_on_the_quarantine() -> None:
    """When a wrapper without `__getattr__` has its source's `quarantine`, it should report too many invalid objects."""
    source = FakeListerWatcher(WIDGETS)
    degraded = DegradedListerWatcher(source, model=Widget, quarantine=Quarantine(max_entries=1))
    wrapper = SimpleNamespace(
        resource=WIDGETS, list=degraded.list, watch=degraded.watch, quarantine=degraded.quarantine
    )
    source.create("valid", {"timeout": "1s"})
    async with SharedInformer(wrapper) as informer:
        await informer.wait_for_sync()
        for name in ("x", "y"):
            source.create(name, {"timeout": "1"})
        await asyncio.sleep(5)
        assert informer.health.state == "failing"
        assert "2 objects are bad" in informer.health.last_error


def test_max_bad_without_a_quarantine_is_refused() -> None:
    """When `max_bad` is set for a source that has no quarantine, it should raise instead of having no effect."""
    with pytest.raises(ValueError, match="max_bad limits a quarantine, but the source of widgets"):
        SharedInformer(FakeListerWatcher(WIDGETS), options=InformerOptions(max_bad=1))


@pytest.mark.parametrize("options", [{}, {"namespace": ["a", "b"]}, {"optional": True}, {"model": Widget}])
async def test_shard_is_kept_behind_a_minimal_wrapper(options) -> None:
    """When `wrap=` returns only the three required members, the informer should keep its shard, but not `selects`."""

    def wrap(source):
        return SimpleNamespace(resource=source.resource, list=source.list, watch=source.watch)

    async with (
        FakeApiServer([WIDGETS]) as server,
        server.api_client() as api,
        InformerFactory(api, wrap=wrap) as factory,
    ):
        informer = factory.informer(WIDGETS, shard=Shard(1, 3), **options)
        assert (informer.shard, informer.selects(widget("1m"))) == (Shard(1, 3), None)
