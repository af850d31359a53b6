"""Informers and controllers over a model."""

import asyncio
import copy
import pickle
from datetime import timedelta
from typing import Any, Literal

import attrs
import pytest
from kubernetes_asyncio.client import V1ConfigMap, V1ObjectMeta
from prometheus_client import CollectorRegistry

from informer import (
    Added,
    ApiListerWatcher,
    Duration,
    InformerFactory,
    InformerOptions,
    KubeObject,
    Metadata,
    Quarantined,
    QuarantinedError,
    QuarantinedObject,
    Removed,
    Updated,
    checks,
    scan,
)
from informer.controller import Context, Manager
from informer.testing import FakeApiServer
from tests.controller.managing import managing
from tests.controller.operating import CONFIG_MAPS, EVENTS, SECRETS, WEBSITES, config_map, website
from tests.models.reading import REQUIRED, make


@attrs.define
class Spec:
    domain: str
    refresh_period: timedelta | None = None


@attrs.define
class Website:
    metadata: Metadata
    spec: Spec


@attrs.define
class OnlySpec:
    spec: Spec


def manager_of(api: Any) -> Manager:
    options = InformerOptions(registry=CollectorRegistry())
    return Manager("websites", api=api, leader_election=False, port=None, handle_signals=False, options=options)


async def test_lister_indexes_and_handlers_deliver_instances_of_the_model_class(server: FakeApiServer) -> None:
    """When an informer has `model=SomeClass`, its lister, indexes, handlers and `changes()` should all deliver
    instances of that class. Invalid objects should be quarantined (left out of the lister's results).
    """
    server.create(WEBSITES, website("a", refreshPeriod="10m"))
    server.create(WEBSITES, website("b", refreshPeriod="1"))
    server.create(WEBSITES, website("c", size="big"))
    async with server.api_client() as api, InformerFactory(api) as factory:
        sites = factory.informer(WEBSITES, model=OnlySpec, checks=[checks.quantity("spec.size")])
        by_domain = sites.add_index("domain", lambda site: [site.spec.domain])
        heard: list[Any] = []
        sites.add_handler(on_change=heard.append)
        await factory.wait_for_sync()
        first, lister = OnlySpec(Spec("a.test", timedelta(minutes=10))), sites.lister
        assert lister["shop/a"] == lister.get("a", namespace="shop") == first
        assert lister.list(namespace="shop") == by_domain["a.test"] == [*lister.values()] == [first]
        assert [entry.problems[0].path_text for entry in lister.withheld()] == ["spec.refreshPeriod", "spec.size"]
        async with sites.changes() as changes:
            assert await anext(changes) == Added(first, initial=True)

        second = OnlySpec(Spec("new.test", timedelta(minutes=10)))
        server.patch(WEBSITES, "a", {"spec": {"domain": "new.test"}}, namespace="shop")
        assert await sites.wait_until("shop/a", lambda site: site.spec.domain == "new.test") == second
        await sites.relist()
        server.patch(WEBSITES, "a", {"spec": {"domain": 5}}, namespace="shop")
        server.delete(WEBSITES, "a", namespace="shop")
        await asyncio.sleep(1)
    assert heard[2:4] == [Added(first, initial=True), Updated(first, second, resync=False)]
    assert (type(heard[4]), heard[4].old) == (Quarantined, second)
    assert heard[5:] == [Removed(second, final_state_unknown=True)]


async def test_unusable_model_is_rejected_without_starting_an_informer(server: FakeApiServer) -> None:
    """When `factory.informer` cannot parse objects into the class given as `model=`, it should raise and start no
    informer. For example, a class with a mandatory `spec` cannot be used with `metadata_only=True`.
    """
    async with server.api_client() as api, InformerFactory(api) as factory:
        with pytest.raises(TypeError, match="model= or decode=, not both"):
            factory.informer(WEBSITES, model=Website, decode=dict)
        with pytest.raises(TypeError, match="model must be"):
            factory.informer(WEBSITES, model=dict)
        with pytest.raises(ValueError, match="Website requires the field 'spec', but with metadata_only"):
            factory.informer(WEBSITES, model=Website, metadata_only=True)
        assert factory.informers == []
        assert factory.informer(WEBSITES, model=Website) is factory.informer(WEBSITES, model=Website)
        with pytest.raises(ValueError, match="with a different value for model"):
            factory.informer(WEBSITES)


async def story(typed: bool, selector: str) -> tuple[list[str], list[str]]:
    """The calls and the requests of one operator that uses all that a controller offers."""
    calls: list[str] = []

    def domain(site: Any) -> str:
        return site.spec.domain if typed else site["spec"]["domain"]

    def named_by(one: Any) -> list[str]:
        return [f"shop/{name}" for name in (one.data if typed else one["data"]).get("sites", "").split()]

    async def reconcile(site: Any, context: Context) -> None:
        calls.append(f"reconcile {domain(site)} {context.object.metadata.finalizers}")
        await context.apply(CONFIG_MAPS, {"metadata": {"name": context.object.name}, "data": {"domain": domain(site)}})
        await context.patch_status({"domain": domain(site)})

    async def finalize(site: Any, context: Context) -> None:
        calls.append(f"finalize {site.key if isinstance(site, QuarantinedObject) else domain(site)}")
        await context.delete(CONFIG_MAPS, context.key.rpartition("/")[2])

    async with FakeApiServer([WEBSITES, CONFIG_MAPS, EVENTS]) as server, server.api_client() as api:
        for name in "abc":
            server.create(WEBSITES, website(name))
        async with manager_of(api) as manager:
            reading = {"model": OnlySpec} if typed else {"checks": [checks.duration("spec.refreshPeriod")]}
            sites = manager.factory.informer(WEBSITES, label_selector=selector, **reading)
            maps = manager.factory.informer(CONFIG_MAPS, **({"model": V1ConfigMap} if typed else {}))
            controller = manager.controller(sites, reconcile, changed=domain, workers=1).owns(maps)
            controller.watches(maps, named_by, changed=named_by).finalizer("a.test/f", finalize, unselected=True)
            controller.on_deleted(lambda site: calls.append(f"deleted {domain(site)}"))
            running = asyncio.create_task(manager.run())
            for step in (
                lambda: server.patch(WEBSITES, "a", {"spec": {"domain": "new.test"}}, namespace="shop"),
                lambda: server.patch(WEBSITES, "a", {"spec": {"other": 1}}, namespace="shop"),
                lambda: server.patch(CONFIG_MAPS, "a", {"data": {"domain": "spoilt"}}, namespace="shop"),
                lambda: server.create(CONFIG_MAPS, config_map("list", namespace="shop") | {"data": {"sites": "b"}}),
                lambda: server.delete(WEBSITES, "a", namespace="shop"),
                lambda: server.patch(WEBSITES, "b", {"spec": {"refreshPeriod": "1"}}, namespace="shop"),
                lambda: server.delete(WEBSITES, "b", namespace="shop"),
                lambda: server.patch(WEBSITES, "c", {"metadata": {"labels": {"out": "1"}}}, namespace="shop"),
                lambda: server.delete(WEBSITES, "c", namespace="shop"),
                manager.stop,
            ):
                await asyncio.sleep(10)
                if asyncio.iscoroutine(result := step()):
                    await result
            await running
        return calls, sorted(f"{one.method} {one.path}" for one in server.requests)


@pytest.mark.long
@pytest.mark.parametrize("selector", ["", "!out"])
async def test_operator_behaves_the_same_with_typed_and_untyped_objects(selector: str) -> None:
    """When the same operator runs with and without `model=` (typed objects), its callbacks should be called in the same
    order, and it should send the same requests.
    """
    calls, requests = await story(True, selector)
    assert (calls, requests) == await story(False, selector)
    assert calls[0] == "reconcile a.test ('a.test/f',)"
    assert [call for call in calls if not call.startswith("reconcile")] == [
        *("finalize new.test", "deleted new.test", "finalize shop/b", "deleted b.test"),
        *(("deleted c.test", "finalize c.test") if selector else ("finalize c.test", "deleted c.test")),
    ]


async def test_each_reconcile_gets_its_own_instance(server: FakeApiServer) -> None:
    """When a reconcile mutates the typed object (`model=`) that it received, neither the cache nor the next reconcile
    should see the change.
    """
    server.create(WEBSITES, website(extra=1))
    seen: list[tuple[str, KubeObject]] = []

    async def reconcile(site: Website, context: Context) -> None:
        seen.append((site.spec.domain, context.object))
        site.spec.domain = "changed"

    async with server.api_client() as api, manager_of(api) as manager:
        sites = manager.factory.informer(WEBSITES, model=Website)
        controller = manager.controller(sites, reconcile)
        running = asyncio.create_task(manager.run())
        await asyncio.sleep(5)
        controller.add("shop/a")
        await asyncio.sleep(5)
        assert [sites.lister["shop/a"].spec.domain, *(domain for domain, _ in seen)] == ["a.test"] * 3
        await manager.stop()
        await running
    whole = seen[0][1]
    assert whole["spec"]["extra"] == 1
    assert whole == copy.copy(whole) == pickle.loads(pickle.dumps(whole)) == KubeObject.parse(whole.raw)


async def test_reconcile_gets_an_instance_of_a_class_of_the_client(server: FakeApiServer) -> None:
    """When a controller's model is `V1ConfigMap`, a reconcile should get an instance, and be able to apply another."""
    server.create(CONFIG_MAPS, config_map(labels={"copy": "yes"}))

    async def reconcile(original: V1ConfigMap, context: Context) -> None:
        metadata = V1ObjectMeta(name=f"{original.metadata.name}-copy")
        await context.apply(CONFIG_MAPS, V1ConfigMap(metadata=metadata, data=original.data))

    async with managing(server.api_client()) as manager:
        manager.controller(manager.factory.informer(CONFIG_MAPS, model=V1ConfigMap, label_selector="copy"), reconcile)
        await asyncio.sleep(5)
    assert server.get(CONFIG_MAPS, "c-copy")["data"] == {"a": "b"}


async def test_context_object_raises_for_a_quarantined_object(server: FakeApiServer) -> None:
    """When a finalizer runs for an object that is quarantined because it does not fit the informer's model, reading
    `context.object` should raise QuarantinedError.
    """
    server.create(WEBSITES, {"metadata": {"name": "a", "namespace": "shop", "finalizers": ["a.test/f"]}})
    server.delete(WEBSITES, "a", namespace="shop")
    seen = []

    async def finalize(site: Website | QuarantinedObject, context: Context) -> None:
        with pytest.raises(QuarantinedError):
            _ = context.object
        seen.append(site.summary)

    async with server.api_client() as api, manager_of(api) as manager:
        manager.controller(manager.factory.informer(WEBSITES, model=Website), finalize).finalizer("a.test/f", finalize)
        running = asyncio.create_task(manager.run())
        await asyncio.sleep(5)
        await manager.stop()
        await running
    assert seen == ["spec: required and missing (expected: an object)"]


async def test_object_is_reconciled_if_its_validator_rejects_it_later(server: FakeApiServer) -> None:
    """When objects are decoded into a user's attrs class whose validation depends on the time, an object that is
    already cached should still be reconciled, even if it would now fail that validation.
    """
    server.create(WEBSITES, website())
    expired, seen = False, []

    @attrs.define
    class Expiring:
        spec: Spec

        def __attrs_post_init__(self) -> None:
            if expired:
                raise ValueError("too late")

    async def reconcile(site: Expiring, _context: Context) -> None:
        seen.append(site)

    async with server.api_client() as api, manager_of(api) as manager:
        sites = manager.factory.informer(WEBSITES, model=Expiring)
        manager.controller(sites, reconcile)
        await sites.wait_for_sync()
        expired = True
        running = asyncio.create_task(manager.run())
        await asyncio.sleep(5)
        assert seen == [sites.lister["shop/a"]]
        assert seen[0].spec is not sites.lister["shop/a"].spec
        await manager.stop()
        await running


async def test_controller_rejects_an_informer_that_caches_strings_or_dicts(
    server: FakeApiServer, caplog: pytest.LogCaptureFixture
) -> None:
    """When an informer's `decode` function replaces Kubernetes objects with plain strings or dicts, creating a
    controller for that informer should raise a TypeError that recommends the supported alternative, a typed class.
    """

    def name_of(obj: KubeObject) -> str:
        return obj.name

    def whole(obj: KubeObject) -> KubeObject:
        return obj

    async def reconcile(_site: Any, _context: Context) -> None: ...

    server.create(CONFIG_MAPS, config_map(namespace="shop"))
    async with server.api_client() as api, manager_of(api) as manager:
        for number, decode in enumerate((name_of, dict)):
            with pytest.raises(TypeError, match="uses decode=.*model=YourClass"):
                manager.controller(manager.factory.informer(WEBSITES, namespace=f"n{number}", decode=decode), reconcile)
        controller = manager.controller(manager.factory.informer(WEBSITES, decode=whole), reconcile)
        controller.owns(manager.factory.informer(CONFIG_MAPS, decode=name_of))
        await asyncio.sleep(5)
    assert "model=YourClass" in caplog.text


@pytest.mark.parametrize("library", ["attrs", "pydantic"])
async def test_invalid_secret_is_logged_without_its_values(
    server: FakeApiServer, library: str, caplog: pytest.LogCaptureFixture
) -> None:
    """When a Secret does not fit its model, the log should name the field and never its value."""
    data = make(library, password=(Literal["other"], REQUIRED), wait=(Duration, REQUIRED))
    server.add_resource(SECRETS)
    server.create(SECRETS, {"metadata": {"name": "a"}, "data": {"password": "c2VjcmV0", "wait": "c2VjcmV0"}})
    async with server.api_client() as api, InformerFactory(api) as factory:
        factory.informer(SECRETS, model=make(library, data=(data, REQUIRED)))
        await factory.wait_for_sync()
    assert "data.password" in caplog.text
    assert "c2Vj" not in caplog.text


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("library", ["attrs", "dataclass"])
@pytest.mark.parametrize("typed", [True, False], ids=["its own model", "that of another informer"])
async def test_typed_spec_is_written_with_its_original_json_keys(
    server: FakeApiServer, library: str, typed: bool, caplog: Any
) -> None:
    """When a spec has been parsed into a dataclass or attrs class, a reconcile that writes it elsewhere should send the
    original JSON keys, such as `podIP` for the attribute `pod_ip`.
    """
    waits = (tuple[timedelta, ...], (timedelta(minutes=5),))
    part = make(library, pod_ip=(str, ""), from_=(str, ""), max_waits=waits, node_name=(str | None, None))
    model, given = make(library, spec=(part, REQUIRED)), {"podIP": "1", "from": "2"}
    server.create(WEBSITES, website(**given) | {"metadata": {"name": "a", "namespace": "shop", "labels": {"a": "b"}}})
    server.patch(WEBSITES, "a", {"status": {"nodeName": "old"}}, namespace="shop")

    async def reconcile(_site: Any, context: Context) -> None:
        spec = sites.lister[context.key].spec
        await context.patch_status(spec)
        await context.apply(WEBSITES, {"metadata": {"name": "b"}, "spec": spec})

    async with server.api_client() as api, manager_of(api) as manager:
        sites = manager.factory.informer(WEBSITES, label_selector="a", model=model)
        manager.controller(sites if typed else manager.factory.informer(WEBSITES, label_selector="a=b"), reconcile)
        running = asyncio.create_task(manager.run())
        await asyncio.sleep(5)
        await manager.stop()
        await running
    first, second = server.objects(WEBSITES)
    assert first["status"] == second["spec"] == given | {"maxWaits": ["5m0s"]}
    assert caplog.text == ""


async def test_typed_status_is_written_with_camel_case_and_go_durations(server: FakeApiServer) -> None:
    """When a controller that uses typed objects passes an attrs instance to `Context.patch_status`, the status should
    follow Kubernetes' JSON conventions: `ready_replicas` becomes `readyReplicas`, and a one-hour timedelta becomes
    "1h0m0s".
    """

    @attrs.frozen
    class Status:
        ready_replicas: int
        _last_wait: timedelta
        pod_ip: str = attrs.field(metadata={"json": "podIP"})
        _cache: int = attrs.field(init=False, default=0)

    server.create(WEBSITES, website())
    async with server.api_client() as api, manager_of(api) as manager:
        sites = manager.factory.informer(WEBSITES, model=Website)
        manager.controller(sites, lambda _, context: context.patch_status(Status(0, timedelta(hours=1), "1")))
        running = asyncio.create_task(manager.run())
        await asyncio.sleep(5)
        await manager.stop()
        await running
    assert server.objects(WEBSITES)[0]["status"] == {"readyReplicas": 0, "lastWait": "1h0m0s", "podIP": "1"}


async def test_metadata_only_instances_keep_their_kind(server: FakeApiServer) -> None:
    """When an informer has `metadata_only=True`, its model instances should have the real apiVersion and kind, such as
    Website, and not PartialObjectMetadata.
    """
    model = make("attrs", api_version=(str, REQUIRED), kind=(Literal["Website"], REQUIRED))
    server.create(WEBSITES, website())
    async with server.api_client() as api, InformerFactory(api) as factory:
        sites = factory.informer(WEBSITES, model=model, metadata_only=True)
        await factory.wait_for_sync()
        assert sites.lister["shop/a"] == model(api_version="example.test/v1", kind="Website")
        source = ApiListerWatcher(api, WEBSITES, metadata_only=True)
        assert (await scan(source, model=model)).bad == ()
        with pytest.raises(ValueError, match="Website requires the field 'spec', but with metadata_only"):
            await scan(source, model=Website)


async def test_decoded_object_that_arrives_after_the_start_names_decode(
    server: FakeApiServer, caplog: pytest.LogCaptureFixture
) -> None:
    """When a running controller's informer has an unannotated `decode`, and its first object is created and deleted,
    the log should recommend a model instead of reporting a missing attribute.
    """

    async def reconcile(_site: Any, _context: Context) -> None: ...

    async with server.api_client() as api, manager_of(api) as manager:
        decoded = manager.factory.informer(CONFIG_MAPS, decode=lambda obj: obj.to_dict())
        manager.controller(decoded, reconcile).on_deleted(print)
        running = asyncio.create_task(manager.run())
        await asyncio.sleep(5)
        name = server.create(CONFIG_MAPS, config_map(namespace="shop"))["metadata"]["name"]
        await asyncio.sleep(5)
        server.delete(CONFIG_MAPS, name, namespace="shop")
        await asyncio.sleep(5)
        await manager.stop()
        await running
    assert ("uses decode=" in caplog.text, "has no attribute" in caplog.text) == (True, False)
