import asyncio
import gc
import json
from collections import Counter
from collections.abc import AsyncIterator
from types import SimpleNamespace
from typing import Any

import pytest
from attrs import frozen
from kubernetes_asyncio.client import V1ObjectMeta, V1Pod
from prometheus_client import CollectorRegistry

from informer import (
    ApiListerWatcher,
    DegradedListerWatcher,
    InformerError,
    InformerFactory,
    InformerOptions,
    KubeObject,
    ListerWatcher,
    NotFollowedError,
    Resource,
    Shard,
    SharedInformer,
    SyncError,
    checks,
    readiness,
)
from informer.testing import FakeApiServer, faults, match
from tests.support import CLUSTERS, PODS, TIMEOUT_CHECK, WIDGETS, names

HOUR = 3600.0
UID = "0c5e2d1a-7b3f-4c68-9e10-d3b07384d113"
OWN_SHARD = next(shard for shard in (Shard(0, 2), Shard(1, 2)) if shard.has(UID))
WIDGET_CRD = {
    "kind": "CustomResourceDefinition",
    "spec": {
        "group": WIDGETS.group,
        "names": {"kind": "Widget", "plural": "widgets"},
        "scope": "Namespaced",
        "versions": [{"name": "v1", "schema": {"openAPIV3Schema": {"type": "object"}}}],
    },
}


@frozen
class PassThroughSource:
    """A source of a user's own."""

    delegate: ListerWatcher[KubeObject]

    @property
    def resource(self) -> Resource:
        return self.delegate.resource

    def list(self, options):
        return self.delegate.list(options)

    def watch(self, options):
        return self.delegate.watch(options)


class Bug(Exception):
    pass


@pytest.fixture
async def server() -> AsyncIterator[FakeApiServer]:
    async with FakeApiServer([WIDGETS, CLUSTERS, PODS]) as server:
        yield server


@pytest.fixture
async def client(server: FakeApiServer):
    async with server.api_client() as client:
        yield client


async def assert_no_leaked_tasks_or_watches(server: FakeApiServer) -> None:
    gc.collect()
    await server.wait_until(lambda: server.open_watches() == 0)
    ours = [task for task in asyncio.all_tasks() if "RequestHandler" not in repr(task.get_coro())]
    assert ours == [asyncio.current_task()]


def widget(name: str, *, namespace: str = "team-a", labels: dict | None = None, **spec) -> dict:
    return {"metadata": {"name": name, "namespace": namespace, "labels": labels or {}}, "spec": spec}


async def test_equivalent_requests_share_one_informer(server: FakeApiServer, client):
    """When `factory.informer()` is called twice for a resource with equivalent arguments, such as `namespace=""` and
    `namespace=None`, it should return the same informer and send only one LIST.
    """
    server.create(WIDGETS, widget("a"))
    async with InformerFactory(client) as factory:
        one = factory.informer(WIDGETS)
        assert factory.informer(Resource.parse("widgets.v1.example.test")) is one
        assert factory.informer(WIDGETS, namespace="") is one
        assert factory.informer(WIDGETS, namespace=None, label_selector="", checks=[]) is one
        scoped = factory.informer(WIDGETS, namespace="team-a")
        selected = factory.informer(WIDGETS, label_selector="app=web")
        assert len({one, scoped, selected, factory.informer(WIDGETS, field_selector="metadata.name=a")}) == 4
        await factory.wait_for_sync(timeout=60)
        assert len(server._list_requests(WIDGETS)) == 4
        assert names(one.lister.list()) == ["a"]
        assert factory.informer(WIDGETS) is one
    await assert_no_leaked_tasks_or_watches(server)


def as_dict(obj: KubeObject) -> dict:
    return obj.to_dict()


@pytest.mark.parametrize(
    ("first", "second", "difference"),
    [
        ({}, {"checks": [TIMEOUT_CHECK]}, "different value for checks;"),
        ({"checks": [TIMEOUT_CHECK]}, {}, "different value for checks;"),
        ({}, {"decode": as_dict}, "different value for decode;"),
        ({"decode": as_dict}, {"decode": lambda obj: obj}, "different value for decode;"),
        ({"decode": as_dict, "checks": [TIMEOUT_CHECK]}, {}, "different value for decode and checks;"),
    ],
)
async def test_conflicting_decode_or_checks_raise_value_error(client, first: dict, second: dict, difference: str):
    """When `factory.informer()` is called again for the same resource, namespace and selectors but with a different
    `decode` function or validation `checks`, it should raise a ValueError that names the differing argument.
    """
    async with InformerFactory(client) as factory:
        scope = {"namespace": "team-a", "label_selector": "app=web"}
        factory.informer(WIDGETS, **scope, **first)
        with pytest.raises(ValueError, match=difference) as caught:
            factory.informer(WIDGETS, **scope, **second)
        assert "widgets.v1.example.test (ns=team-a labels=app=web)" in str(caught.value)
        factory.informer(WIDGETS, **second)  # another scope


async def test_equal_checks_share_one_informer(client):
    """When `factory.informer()` is called twice with separately built but equal validation checks, such as
    `checks.duration("spec.timeout")`, it should return the same informer.
    """
    async with InformerFactory(client) as factory:
        one = factory.informer(WIDGETS, checks=[checks.duration("spec.timeout")])
        assert factory.informer(WIDGETS, checks=iter([checks.duration("spec.timeout")])) is one


async def test_namespace_and_selectors_are_sent_to_the_server(server: FakeApiServer, client):
    """When `InformerFactory.informer` is given a namespace, a label selector and a field selector, the new informer
    should request and cache only matching objects.
    """
    server.create(WIDGETS, widget("a", labels={"app": "web"}))
    server.create(WIDGETS, widget("b"))
    server.create(WIDGETS, widget("c", namespace="team-b", labels={"app": "web"}))
    async with InformerFactory(client) as factory:
        informer = factory.informer(
            WIDGETS, namespace="team-a", label_selector="app=web", field_selector="metadata.name=a"
        )
        await factory.wait_for_sync(timeout=60)
        assert names(informer.lister.list()) == ["a"]
        (request,) = server._list_requests(WIDGETS)
        assert request.path == "/apis/example.test/v1/namespaces/team-a/widgets"
        assert request.query["labelSelector"] == "app=web"
        assert request.query["fieldSelector"] == "metadata.name=a"


@pytest.mark.parametrize(
    ("scope", "selected"),
    [
        ({}, True),
        ({"namespace": "team-a"}, True),
        ({"namespace": "team-b"}, False),
        ({"label_selector": "app in (web,db),!old"}, True),
        ({"label_selector": "app=db"}, False),
        ({"namespace": "team-a", "field_selector": "status.phase=Running"}, None),
        ({"namespace": "team-b", "field_selector": "status.phase=Running"}, False),
        ({"shard": OWN_SHARD}, True),
        ({"shard": Shard(1 - OWN_SHARD.index, 2)}, False),
        ({"shard": OWN_SHARD, "field_selector": "status.phase=Running"}, None),
    ],
)
async def test_selects_reports_whether_an_object_matches_namespace_and_selectors(
    client, scope: dict, selected: bool | None
):
    """When `informer.selects(pod)` is called, it should return whether the pod matches the informer's namespace and
    selectors. It should return None if that depends on a server-side filter such as `status.phase=Running`.
    """
    written = {"metadata": {"name": "a", "namespace": "team-a", "uid": UID, "labels": {"app": "web"}}}
    model = V1Pod(metadata=V1ObjectMeta(name="a", namespace="team-a", uid=UID, labels={"app": "web"}))
    async with InformerFactory(client) as factory:
        informer = factory.informer(PODS, **scope)
        for obj in (written, model, KubeObject.parse(json.dumps(written).encode())):
            assert informer.selects(obj) is selected
        with pytest.raises(TypeError, match="this str has no metadata"):
            informer.selects("team-a/a")
        if selected and scope.get("shard"):  # an object that was not written yet has no uid
            assert informer.selects({"metadata": {"name": "a"}}) is None
    async with InformerFactory(client, wrap=PassThroughSource) as factory:
        assert factory.informer(PODS).selects(written) is None


async def test_factory_rejects_use_before_start_and_after_stop(client):
    """When `factory.informer()` is called before the factory starts or after it stops, it should raise RuntimeError.
    Starting the factory or one of its informers a second time should raise RuntimeError too.
    """
    factory = InformerFactory(client)
    with pytest.raises(RuntimeError, match="the factory has not been started"):
        factory.informer(WIDGETS)
    async with factory:
        informer = factory.informer(WIDGETS)
        with pytest.raises(RuntimeError, match="already started"):
            await informer.__aenter__()
    assert informer.health.state == "stopped"
    for resource in (WIDGETS, PODS):
        with pytest.raises(RuntimeError, match="have stopped"):
            factory.informer(resource)
    with pytest.raises(RuntimeError, match="InformerFactory was already started"):
        async with factory:
            pass
    gc.collect()


async def test_informer_outlives_the_task_that_requested_it(server: FakeApiServer, client):
    """When an asyncio task gets an informer from an `InformerFactory` and then ends, the informer should keep running."""
    async with InformerFactory(client) as factory:

        async def ask() -> None:
            await factory.informer(WIDGETS).wait_for_sync(timeout=10)

        await asyncio.create_task(ask())
        server.create(WIDGETS, widget("a"))
        await asyncio.sleep(1)
        assert names(factory.informer(WIDGETS).lister.list()) == ["a"]


async def test_crash_of_one_informer_stops_the_factory(server: FakeApiServer, client):
    """When one informer crashes inside `async with InformerFactory(...)`, the factory should cancel that block, stop
    its other informers, and raise the original exception rather than an ExceptionGroup.
    """

    async def broken() -> None:
        raise Bug("died")

    with pytest.raises(Bug):
        async with InformerFactory(client, options=InformerOptions(resync_period=10)) as factory:
            pods = factory.informer(PODS)
            widgets = factory.informer(WIDGETS)
            widgets._runtime.scopes[""].cache.resync = broken  # type: ignore[method-assign]
            await factory.wait_for_sync(timeout=5)
            await asyncio.sleep(HOUR)
    assert pods.health.state == widgets.health.state == "stopped"
    assert await pods.stopped() is None
    assert isinstance(await widgets.stopped(), Bug)
    with pytest.raises(RuntimeError):
        factory.informer(CLUSTERS)
    await assert_no_leaked_tasks_or_watches(server)


async def test_exception_in_the_block_propagates_unwrapped(client):
    """When code inside `async with InformerFactory(...)` raises, the factory should propagate that exception without
    wrapping it in an ExceptionGroup.
    """
    with pytest.raises(LookupError):
        async with InformerFactory(client) as factory:
            factory.informer(WIDGETS)
            raise LookupError


async def test_sync_error_names_every_unsynced_informer(server: FakeApiServer, client):
    """When `factory.wait_for_sync` times out because two of three informers cannot list, it should raise a SyncError
    that names only those two, each with its reason.
    """
    server.faults.add(match("list", WIDGETS), faults.status_answer(503, "Busy", "later"), times=None)
    server.faults.add(match("list", CLUSTERS), faults.NoAnswer(), times=None)
    async with InformerFactory(client) as factory:
        for resource in (PODS, WIDGETS, CLUSTERS):
            factory.informer(resource)
        before = asyncio.get_running_loop().time()
        with pytest.raises(SyncError) as caught:
            await factory.wait_for_sync(timeout=10)
        assert asyncio.get_running_loop().time() - before == pytest.approx(10)
        text = str(caught.value)
        assert "widgets.v1.example.test is not synced: 503 Busy" in text
        assert "clusters.v1.example.test is not synced: no answer" in text
        assert "pods" not in text
        assert "10 s" in text
        assert caught.value.__cause__ is not None


@pytest.mark.quick_cases(2)
@pytest.mark.parametrize(("seconds", "shown"), [(0.25, "0.25"), (12.34, "12.3"), (999.7, "1000"), (1800, "1800")])
async def test_time_waited_has_no_exponent(server: FakeApiServer, client, seconds, shown):
    """When `factory.wait_for_sync` times out, its error should give even a long time as a plain number."""
    server.faults.add(match("list"), faults.NoAnswer(), times=None)
    async with InformerFactory(client) as factory:
        factory.informer(WIDGETS)
        with pytest.raises(SyncError, match=rf"\(waited {shown} s\)"):
            await factory.wait_for_sync(timeout=seconds)


async def test_forbidden_list_fails_wait_for_sync_early(server: FakeApiServer, client):
    """When an informer's LIST requests keep getting 403, `factory.wait_for_sync` should raise SyncError within seconds,
    even if the caller gave it a one-hour timeout.
    """
    server.forbid(WIDGETS, "list")
    async with InformerFactory(client) as factory:
        factory.informer(WIDGETS)
        with pytest.raises(SyncError, match=r"widgets.*403 Forbidden.*waited \d"):
            await factory.wait_for_sync(timeout=HOUR)
        assert asyncio.get_running_loop().time() < 1015


async def test_one_forbidden_informer_fails_a_wait_without_timeout(server: FakeApiServer, client):
    """When one of a factory's informers keeps getting 403, `wait_for_sync()` should raise even without a timeout,
    because waiting cannot fix missing RBAC permissions. The error should name every informer that has not synced.
    """
    server.forbid(WIDGETS, "list")
    server.faults.add(match("list", CLUSTERS), faults.Answer(503, "later"), times=None)
    async with InformerFactory(client) as factory:
        factory.informer(WIDGETS)
        factory.informer(CLUSTERS)
        with pytest.raises(SyncError, match=r"clusters.*503.*widgets.*403"):
            async with asyncio.timeout(HOUR):
                await factory.wait_for_sync()
        server.allow(WIDGETS)
        server.faults.clear()
        await factory.wait_for_sync(timeout=600)


async def test_empty_factory_syncs_at_once(client):
    """When the factory has no informers, it should return from `wait_for_sync` at once."""
    async with InformerFactory(client) as factory:
        await factory.wait_for_sync()
        await factory.wait_for_sync(timeout=0)
        assert list(factory.quarantined()) == []


async def test_quarantined_lists_the_entries_of_all_informers_in_order(server: FakeApiServer, client):
    """When several informers have quarantined objects as invalid, `factory.quarantined()` should return all of those
    objects, sorted by resource and then by namespace/name.
    """
    for name in ("b", "a", "fine"):
        server.create(WIDGETS, widget(name, timeout="1m" if name == "fine" else "1"))
    server.create(CLUSTERS, {"metadata": {"name": "c"}, "spec": {"timeout": "2"}})
    async with InformerFactory(client) as factory:
        factory.informer(WIDGETS, checks=[TIMEOUT_CHECK])
        clusters = factory.informer(CLUSTERS, decode=lambda obj: 1 / (obj["spec"]["timeout"] != "2"))
        await factory.wait_for_sync(timeout=60)
        assert [(entry.resource.plural, entry.key) for entry in factory.quarantined()] == [
            ("clusters", "c"),
            ("widgets", "team-a/a"),
            ("widgets", "team-a/b"),
        ]
        assert not clusters.lister.complete


async def test_exceeding_max_bad_prevents_the_sync(server: FakeApiServer, client):
    """When an informer lists more invalid objects than its `max_bad` option allows, `wait_for_sync` should raise a
    SyncError that says how many are invalid.
    """
    for name in ("a", "b"):
        server.create(WIDGETS, widget(name, timeout="1"))
    async with InformerFactory(client, options=InformerOptions(max_bad=1)) as factory:
        factory.informer(WIDGETS, checks=[TIMEOUT_CHECK])
        with pytest.raises(SyncError, match="2 objects"):
            await factory.wait_for_sync(timeout=60)


async def test_factory_wraps_each_lister_watcher_once(server: FakeApiServer, client):
    """When a user gives InformerFactory a `wrap` function to decorate ListerWatchers, the factory should call it once
    per informer, even if the same informer is requested twice.
    """
    server.create(WIDGETS, widget("a", timeout="1"))
    wrapped = []

    def wrap(source):
        wrapped.append(source)
        return source

    async with InformerFactory(client, wrap=wrap) as factory:
        informer = factory.informer(WIDGETS, checks=[TIMEOUT_CHECK])
        factory.informer(WIDGETS, checks=[TIMEOUT_CHECK])
        factory.informer(PODS)
        await factory.wait_for_sync(timeout=60)
        assert [type(source) for source in wrapped] == [ApiListerWatcher, ApiListerWatcher]
        assert [source.resource for source in wrapped] == [WIDGETS, PODS]
        assert informer.health.quarantined == 1
    async with InformerFactory(client, wrap=lambda source: DegradedListerWatcher(source, checks=[])) as factory:
        with pytest.raises(TypeError, match="cannot wrap another"):
            factory.informer(WIDGETS)


async def test_metrics_distinguish_informers_by_namespace(client):
    """When two informers differ only in the namespace that they watch, their Prometheus metrics should have different
    values for the `informer` label.
    """
    registry = CollectorRegistry()
    options = InformerOptions(registry=registry, name="mine")
    async with InformerFactory(client, options=options) as factory:
        factory.informer(WIDGETS)
        factory.informer(WIDGETS, namespace="team-a")
        await factory.wait_for_sync(timeout=60)
        (family,) = [family for family in registry.collect() if family.name == "informer_synced"]
        assert {(s.labels["informer"], s.value) for s in family.samples} == {("mine", 1), ("mine ns=team-a", 1)}


@pytest.mark.parametrize("stream", [False, True])
async def test_errors_logs_and_probes_show_namespace_and_selectors(
    server: FakeApiServer, client, stream: bool, caplog: pytest.LogCaptureFixture
):
    """When several informers watch the same resource, each informer's name should include its namespace and selectors
    in errors, logs, readiness output and `repr()`.
    """
    server.faults.add(match("list"), faults.status_answer(500, "InternalError", "no"), times=None)
    server.faults.add(match("watch"), faults.status_answer(500, "InternalError", "no"), times=None)
    options = InformerOptions(initial_list="stream" if stream else "list")
    async with InformerFactory(client, options=options) as factory:
        informers = [
            factory.informer(WIDGETS),
            factory.informer(WIDGETS, namespace="team-a", label_selector="app=web"),
            factory.informer(WIDGETS, namespace="team-b", field_selector="metadata.name=a"),
        ]
        own = [
            "widgets.v1.example.test",
            "widgets.v1.example.test (ns=team-a labels=app=web)",
            "widgets.v1.example.test (ns=team-b fields=metadata.name=a)",
        ]
        with pytest.raises(SyncError) as caught:
            await factory.wait_for_sync(timeout=20)
        for name in own:
            assert f"{name} is not synced: 500 InternalError" in str(caught.value)
        assert [informer.name for informer in informers] == own
        assert [repr(informer) for informer in informers] == [f"SharedInformer({name}, failing)" for name in own]
        assert readiness(*informers)[1].splitlines() == [
            f"{informer.name}: failing, not synced, last error: {informer.health.last_error}" for informer in informers
        ]
        warnings = [record for record in caplog.records if record.name == "informer.reflector"]
        for name in own:
            assert any(record.getMessage().startswith(f"{name}: 500 InternalError") for record in warnings)
        assert {record.resource for record in warnings if hasattr(record, "resource")} == {own[0]}
        caplog.clear()
        server.faults.clear()
        await factory.wait_for_sync(timeout=100)
        for name in own:
            assert any(record.getMessage().startswith(f"{name}: the server answers again") for record in caplog.records)
        assert repr(informers[1]) == f"SharedInformer({own[1]}, live)"
    assert repr(informers[1]) == f"SharedInformer({own[1]}, stopped)"


async def test_stopping_the_factory_fails_a_pending_wait_for_sync(server: FakeApiServer, client):
    """When the factory stops before it has synced, it should raise InformerError from a pending `wait_for_sync`."""
    server.forbid(WIDGETS, "list")
    async with InformerFactory(client) as factory:
        factory.informer(WIDGETS)
        waiting = asyncio.create_task(factory.wait_for_sync(timeout=HOUR))
        await asyncio.sleep(0.1)
    with pytest.raises(InformerError, match="widgets"):
        await waiting


@pytest.mark.parametrize(
    "check", [checks.duration("spec.drainTimeout"), checks.schema(WIDGET_CRD)], ids=["field", "schema"]
)
async def test_metadata_only_rejects_checks_of_other_fields(check: Any) -> None:
    """When an informer has `metadata_only=True` and a validation check of a field such as `spec.drainTimeout`, creating
    it should raise ValueError, because the check would never see that field.
    """
    async with FakeApiServer([WIDGETS]) as server, server.api_client() as api, InformerFactory(api) as factory:
        with pytest.raises(ValueError, match="cannot be used with metadata_only=True"):
            factory.informer(WIDGETS, checks=[check], metadata_only=True)
        with pytest.raises(ValueError, match="cannot be used with metadata_only=True"):
            DegradedListerWatcher(ApiListerWatcher(api, WIDGETS, metadata_only=True), checks=[check])
        factory.informer(WIDGETS, checks=[checks.quantity("metadata.generation")], metadata_only=True)


async def test_managed_fields_and_metadata_only_trim_objects() -> None:
    """When an informer has `managed_fields=False`, it should drop managedFields from cached objects. With
    `metadata_only=True`, it should ask the API server for PartialObjectMetadata.
    """
    managed = [{"manager": "a", "fieldsV1": {}}]
    async with FakeApiServer([WIDGETS]) as server, server.api_client() as api, InformerFactory(api) as factory:
        server.create(WIDGETS, {"metadata": {"name": "a", "managedFields": managed}, "spec": {"x": 1}})
        widgets = factory.informer(WIDGETS, managed_fields=False)
        await factory.wait_for_sync(timeout=10)
        (one,) = widgets.lister.list()
        assert "managedFields" not in one["metadata"]
        assert one["spec"] == {"x": 1}
        with pytest.raises(ValueError, match="with a different value for metadata_only and managed_fields"):
            factory.informer(WIDGETS, metadata_only=True)
        factory.informer(WIDGETS, namespace="default", metadata_only=True)
        await factory.wait_for_sync(timeout=10)
        accept = {request.headers["accept"] for request in server.requests if "/namespaces/default/" in request.path}
        assert {"application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1"} <= accept


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    "settings",
    [
        {},
        {"namespace": ["team-a", "team-b"]},
        {"metadata_only": True},
        {"managed_fields": False, "label_selector": "app"},
        {"checks": [TIMEOUT_CHECK]},
        {"decode": as_dict},
    ],
    ids=" ".join,
)
async def test_each_object_belongs_to_exactly_one_shard(server: FakeApiServer, settings: dict[str, Any]):
    """When three informers each watch one of three shards of a resource, every object, valid or invalid, should be held
    by exactly one of them until the object is deleted.
    """
    keys = {f"{namespace}/w{number}" for namespace in ("team-a", "team-b") for number in range(10)}
    change_counts: list[Counter[str]] = []

    def create(key: str) -> None:
        namespace, name = key.split("/")
        bad = {"timeout": "1"} if name == "w3" else {}
        server.create(WIDGETS, widget(name, namespace=namespace, labels={"app": "x"}, **bad))

    async def replica(factory: InformerFactory, index: int) -> SharedInformer[Any]:
        informer: SharedInformer[Any] = factory.informer(WIDGETS, shard=Shard(index, 3), **settings)
        assert factory.informer(WIDGETS, shard=Shard(index, 3), **settings) is informer
        assert (informer.shard, f"shard={index}/3" in informer.name) == (Shard(index, 3), True)
        await informer.wait_for_sync(timeout=10)
        change_counts.append(counts := Counter())
        informer.add_handler(on_change=lambda change: counts.update([type(change).__name__]))
        return informer

    first, *later = sorted(keys)
    create(first)
    async with server.api_client() as client, InformerFactory(client) as factory:
        informers = [await replica(factory, index) for index in range(3)]
        assert len({*informers, factory.informer(WIDGETS, **settings)}) == 4
        for key in later:
            create(key)
        await asyncio.sleep(1)
        bad = [entry.key for one in informers for entry in one.lister.withheld()]
        known = [key for one in informers for key in one.lister] + bad
        assert (sorted(known), all(one._runtime.size for one in informers)) == (sorted(keys), True)
        for key in keys:
            server.patch(WIDGETS, key.partition("/")[2], {"spec": {"a": 1}}, namespace=key.partition("/")[0])
            server.delete(WIDGETS, key.partition("/")[2], namespace=key.partition("/")[0])
        await asyncio.sleep(1)
        assert [one._runtime.size for one in informers] == [0, 0, 0]
        assert sum(change_counts, Counter())["Removed"] == len(keys) - len(bad)


async def test_tuple_as_shard_raises_type_error(client):
    """When `factory.informer` is called with the plain tuple `shard=(0, 3)`, it should raise a TypeError that suggests
    `shard=Shard(0, 3)`.
    """
    async with InformerFactory(client) as factory:
        with pytest.raises(TypeError, match=r"write shard=Shard\(0, 3\)"):
            factory.informer(WIDGETS, shard=(0, 3))  # type: ignore[call-overload]


async def handle_a_failure_of_a_task_group() -> None:
    async def fail() -> None:
        raise ValueError("a bug")

    try:
        async with asyncio.TaskGroup() as group:
            group.create_task(fail())
    except* ValueError:
        pass


@pytest.mark.parametrize("moment", ["before", "inside"])
async def test_handled_task_group_failure_does_not_stop_the_factory(moment: str) -> None:
    """When the calling task has caught an error from an `asyncio.TaskGroup`, which cancels that task for a moment,
    InformerFactory should keep its informers running.
    """

    async def program() -> None:
        if moment == "before":
            await handle_a_failure_of_a_task_group()
        async with FakeApiServer([WIDGETS]) as server, server.api_client() as api, InformerFactory(api) as factory:
            if moment == "inside":
                await handle_a_failure_of_a_task_group()
            widgets = factory.informer(WIDGETS)
            await factory.wait_for_sync(timeout=5)
            server.create(WIDGETS, {"metadata": {"name": "a"}})
            await widgets.wait_until("default/a", bool, timeout=5)

    await asyncio.create_task(program())


@frozen
class Anything:
    pass


@pytest.mark.parametrize("way", ["text", "list", "model", "optional", "wrap", "no factory"])
async def test_complete_read_of_an_unwatched_namespace_raises(way: str) -> None:
    """When an informer watches only the namespace `shop`, `lister.list(namespace="bank", require_complete=True)` should
    raise NotFollowedError instead of returning an empty list.
    """
    wrap: Any = (
        (lambda source: SimpleNamespace(resource=WIDGETS, list=source.list, watch=source.watch))
        if way == "wrap"
        else None
    )
    options: Any = {"list": {"namespace": ["shop"]}, "model": {"model": Anything}, "optional": {"optional": True}}
    async with (
        FakeApiServer([WIDGETS]) as server,
        server.api_client() as api,
        InformerFactory(api, wrap=wrap) as factory,
        SharedInformer(DegradedListerWatcher(ApiListerWatcher(api, WIDGETS, namespace="shop"))) as alone,
    ):
        informer = (
            alone if way == "no factory" else factory.informer(WIDGETS, **{"namespace": "shop"} | options.get(way, {}))
        )
        await informer.wait_for_sync(timeout=5)
        with pytest.raises(NotFollowedError, match="is followed in shop, and not in 'bank'"):
            informer.lister.list(namespace="bank", require_complete=True)
        assert [informer.lister.list(namespace=one, require_complete=True) for one in ("shop", "", None)] == [[]] * 3
