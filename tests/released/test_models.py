"""Objects are read into the classes of each library, and these are written."""

import asyncio
import dataclasses
from datetime import UTC, datetime, timedelta

import attrs
import msgspec
import pytest
from kubernetes_asyncio.client import V1ConfigMap, V1ObjectMeta

from informer import Duration, InformerFactory, Metadata, Quantity, QuarantinedError
from tests.released.shop_operator import CONFIG_MAPS, SHOPS

SPEC = {"podIP": "10.0.0.1", "refreshPeriod": "90m", "memory": "1Gi", "replicas": 2, "unknown": True}


def of_attrs():
    @attrs.frozen
    class Spec:
        pod_ip: str
        refresh_period: timedelta
        memory: Quantity
        replicas: int = 1
        note: str | None = None

    return attrs.make_class("Shop", {"metadata": attrs.field(type=Metadata), "spec": attrs.field(type=Spec)})


def of_dataclasses():
    @dataclasses.dataclass
    class Spec:
        pod_ip: str = dataclasses.field(metadata={"json": "podIP"})
        refresh_period: Duration
        memory: Quantity
        replicas: int = 1
        note: str | None = None

    return dataclasses.make_dataclass("Shop", [("metadata", Metadata), ("spec", Spec)])


def of_msgspec():
    class Spec(msgspec.Struct, rename="camel", kw_only=True):
        pod_ip: str = msgspec.field(name="podIP")
        refresh_period: Duration
        memory: Quantity
        replicas: int = 1
        note: str | None = None

    return msgspec.defstruct("Shop", [("metadata", Metadata), ("spec", Spec)])


def of_pydantic():
    pydantic = pytest.importorskip("pydantic")

    class Spec(pydantic.BaseModel):
        pod_ip: str = pydantic.Field(alias="podIP")
        refresh_period: Duration = pydantic.Field(alias="refreshPeriod")
        memory: Quantity
        replicas: int = 1
        note: str | None = None

    return pydantic.create_model("Shop", metadata=(Metadata, ...), spec=(Spec, ...))


each_library = pytest.mark.parametrize("model", [of_attrs, of_dataclasses, of_msgspec, of_pydantic])


@each_library
async def test_read(server, api, model):
    """When one object fits the class and others do not, it should serve an instance and name the others' fields."""
    faults = {"good": {}, "unit": {"refreshPeriod": "1"}, "text": {"replicas": "5"}}
    for name, fault in faults.items():
        server.create(SHOPS, {"metadata": {"name": name, "labels": {"team": "web"}}, "spec": SPEC | fault})
    async with InformerFactory(api) as factory:
        shops = factory.informer(SHOPS, model=model())
        await factory.wait_for_sync(timeout=30)
        (shop,) = shops.lister.list()
        assert (shop.metadata.key, shop.metadata.labels) == ("default/good", {"team": "web"})
        spec = shop.spec
        assert (spec.pod_ip, spec.replicas, spec.note) == ("10.0.0.1", 2, None)
        assert (spec.refresh_period, spec.memory) == (timedelta(minutes=90), Quantity("1024Mi"))
        for name, field in (("unit", "refreshPeriod"), ("text", "replicas")):
            with pytest.raises(QuarantinedError) as raised:
                shops.lister.get(name, namespace="default")
            assert [problem.path for problem in raised.value.entry.problems] == [("spec", field)]


@each_library
async def test_written_as_read(server, start, model):
    """When a part that was read is written, it should have the keys that it was read from, and Go's formats."""
    server.create(SHOPS, {"metadata": {"name": "books"}, "spec": SPEC})

    async def reconcile(shop, context):
        assert context.object["spec"]["unknown"]
        await context.patch_status({"served": shop.spec})

    manager = await start()
    manager.controller(manager.factory.informer(SHOPS, model=model()), reconcile)
    await asyncio.sleep(5)
    served = server.get(SHOPS, "books")["status"]["served"]
    assert served == {"podIP": "10.0.0.1", "refreshPeriod": "1h30m0s", "memory": "1Gi", "replicas": 2}


async def test_none(server, start):
    """When an attribute is set to None, a patch should remove its field, and an apply should give it no value."""
    server.create(SHOPS, {"metadata": {"name": "books"}, "spec": {}, "status": {"lastError": "old", "other": "stays"}})

    @attrs.frozen
    class Status:
        last_error: str | None = attrs.field(metadata={"json": "lastError"})
        checked_at: datetime = attrs.field(metadata={"json": "checkedAt"})

    @dataclasses.dataclass
    class ConfigMap:
        metadata: Metadata
        data: dict[str, str]
        immutable: bool | None = None

    async def reconcile(shop, context):
        await context.patch_status(Status(None, datetime(2027, 1, 1, tzinfo=UTC)))
        await context.apply(CONFIG_MAPS, ConfigMap(Metadata(name=shop.name), {"a": "b"}), adopt=False)

    manager = await start()
    manager.controller(manager.factory.informer(SHOPS), reconcile)
    await asyncio.sleep(5)
    status = server.get(SHOPS, "books")["status"]
    assert status.keys() == {"checkedAt", "other"}
    assert datetime.fromisoformat(status["checkedAt"]) == datetime(2027, 1, 1, tzinfo=UTC)
    stored = server.get(CONFIG_MAPS, "books")
    assert (stored["data"], stored.get("immutable")) == ({"a": "b"}, None)


async def test_class_of_the_client(server, start):
    """When the model is a class of the client, a run should get its instance, and may write another."""
    server.create(CONFIG_MAPS, {"metadata": {"name": "a", "labels": {"copy": "yes"}}, "data": {"key": "value"}})

    async def reconcile(original, context):
        copy = V1ConfigMap(metadata=V1ObjectMeta(name=f"{original.metadata.name}-copy"), data=original.data)
        await context.apply(CONFIG_MAPS, copy, adopt=False)

    manager = await start()
    manager.controller(manager.factory.informer(CONFIG_MAPS, model=V1ConfigMap, label_selector="copy"), reconcile)
    await asyncio.sleep(5)
    assert server.get(CONFIG_MAPS, "a-copy")["data"] == {"key": "value"}
