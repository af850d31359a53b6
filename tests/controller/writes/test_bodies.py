"""Which value types a write accepts, and how it encodes them."""

import asyncio
import dataclasses
import enum
import importlib
import logging
import uuid
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from types import MappingProxyType

import attrs
import msgspec
import pytest
from kubernetes_asyncio.client import V1ConfigMap, V1ObjectMeta, V1ObjectReference

from informer import Duration, Metadata, Quantity
from informer.controller import Condition
from tests.clients import CLIENTS
from tests.controller.operating import CONFIG_MAPS, WEBSITES, config_map, once, operating, owners, website, writes


class Text(str):
    """A string as YAML and template libraries return it."""

    __slots__ = ()


@pytest.fixture(autouse=True)
def site(server):
    server.create(WEBSITES, website())


@pytest.mark.parametrize("call", ["apply", "get_or_create", "patch", "patch_status"])
async def test_body_is_copied_at_the_time_of_the_call(server, call):
    """When concurrent reconciles mutate one shared dict and pass it to a write method such as `Context.apply`, each
    write should send what the dict contained at the time of its call.
    """
    server.create(WEBSITES, website("b"))
    template, creates = config_map(), not call.startswith("patch")
    ran = set()

    async def reconcile(obj, context):
        if obj.name not in ran:
            ran.add(obj.name)
            template["metadata"]["name"] = template["data"]["a"] = obj.name
            await getattr(context, call)(*[CONFIG_MAPS] * creates, template)

    async with operating(server, reconcile):
        await asyncio.sleep(1)
    found = server.objects(CONFIG_MAPS if creates else WEBSITES)
    assert [one.get("status", one)["data"]["a"] for one in found] == ["a", "b"]


async def test_patch_with_non_json_values_is_serialized_and_sent_only_once(server):
    """When a patch contains Python values such as a date or a V1ObjectReference, `Context.patch` should serialize them
    to JSON, and still recognize a repeat of that patch as a no-op.
    """
    given = {80: Text("a"), "day": date(2020, 1, 2), "of": V1ObjectReference(api_version="v1"), "file": "\udc80"}

    async def act(_, context):
        for _ in range(2):
            await context.patch_status(MappingProxyType({"it": given}), Condition("Ready", True, "Done", None))
            await context.patch({"spec": {"it": given}})
        return len(context._reconcile.writes)

    assert await once(server, act) == 2
    (found,) = server.objects(WEBSITES)
    expected = {"80": "a", "day": "2020-01-02", "of": {"apiVersion": "v1"}, "file": "?"}
    assert found["spec"]["it"] == found["status"]["it"] == expected


async def test_get_or_create_returns_the_full_object_if_only_metadata_is_known(server):
    """When a reconcile tells the controller about a ConfigMap written with a separate client, but passes only its
    metadata, a later `Context.get_or_create` should still return the full ConfigMap with its data.
    """
    made = server.create(CONFIG_MAPS, config_map(namespace="shop"))["metadata"]
    metadata = V1ObjectMeta(name="c", namespace="shop", uid=made["uid"], resource_version=made["resourceVersion"])

    async def act(_, context):
        context.wrote(CONFIG_MAPS, V1ConfigMap(metadata=metadata))
        return await context.get_or_create(CONFIG_MAPS, {"metadata": {"name": "c"}})

    assert (await once(server, act))["data"] == {"a": "b"}


class Phase(enum.Enum):
    READY = "Ready"
    FAILED = "Failed"


@attrs.frozen
class Port:
    number: int
    _hidden: int = 0
    name: str | None = None


@dataclasses.dataclass
class Endpoint:
    node_name: str
    pod_ip: str = dataclasses.field(metadata={"json": "podIP"})


class Limits(msgspec.Struct, rename="camel", omit_defaults=True):
    max_wait: object
    max_size: object = None


class Row(msgspec.Struct, array_like=True, tag=True):
    size: object


CALLS = ["apply", "get_or_create", "patch", "patch_status"]


async def write(server, call, value, *, times=1):
    """Write a value as `it`, and return what the server has there."""
    name = "b" if call == "get_or_create" else "a"

    async def act(_site, context):
        for _ in range(times):
            if call.startswith("patch"):
                await getattr(context, call)({"it": value} if call == "patch_status" else {"spec": {"it": value}})
            else:
                await getattr(context, call)(WEBSITES, {"metadata": {"name": name}, "spec": {"it": value}})

    await once(server, act)
    found = server.get(WEBSITES, name, namespace="shop")
    return found["status" if call == "patch_status" else "spec"].get("it")


def warnings(caplog):
    return [record.getMessage() for record in caplog.records if record.levelno == logging.WARNING]


@pytest.mark.parametrize("call", CALLS)
async def test_all_write_methods_encode_values_alike(server, call, caplog):
    """When a body has values such as a Decimal, bytes, a set or an enum, every write method of `Context` should convert
    them to the same JSON, without a warning.
    """
    pairs = {
        "duration": (Duration.parse("90m"), "1h30m0s"),
        "quantity": (Quantity("1Gi") / 2, "512Mi"),
        "decimal": (Decimal("1.50"), "1.50"),
        "bytes": (b"\xff", "/w=="),
        "set": ({"b", "a"}, ["a", "b"]),
        "enum": ((Phase.READY,), ["Ready"]),
        "uuid": (uuid.UUID(int=0), "00000000-0000-0000-0000-000000000000"),
        "time": (time(1, 2), "01:02:00"),
        "moment": (datetime(2030, 1, 2, tzinfo=timezone(timedelta(hours=1))), "2030-01-02T00:00:00+01:00"),
        "keys": ({80: Text("a"), True: 1.5, Phase.READY: "\udc80"}, {"80": "a", "true": 1.5, "Ready": "?"}),
        "attrs": ([Port(80)], [{"number": 80, "name": None}]),
        "struct": (Limits(Duration(seconds=1)), {"maxWait": "1s"}),
        "enums": ({*Phase}, ["Failed", "Ready"]),
        "row": (Row(Quantity(1000)), ["Row", "1k"]),
        "raw": (msgspec.Raw(b"[1]"), [1]),
        "client": (V1ObjectReference(api_version="v1", name=Quantity(1000)), {"apiVersion": "v1", "name": "1k"}),
    }
    found = await write(server, call, MappingProxyType({name: given for name, (given, _) in pairs.items()}))
    assert found == {name: expected for name, (_, expected) in pairs.items()}
    assert warnings(caplog) == []


@pytest.mark.parametrize(("call", "zone"), [("apply", "Z"), ("patch", "+00:00")])
async def test_utc_suffix_of_each_write_method_is_stable(server, call, zone):
    """When a UTC datetime is serialized, `Context.apply` should use the suffix "Z" and `Context.patch` "+00:00". If a
    library upgrade changed either format, workloads with a timestamp in their pod template would restart.
    """
    assert await write(server, call, datetime(2030, 1, 2, tzinfo=UTC)) == f"2030-01-02T00:00:00{zone}"


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("package", CLIENTS)
async def test_kubernetes_client_model_can_be_applied(server, package):
    """When `Context.apply` is given a `V1ConfigMap` from a supported Kubernetes Python client instead of a dict, it
    should create that ConfigMap.
    """
    client = importlib.import_module(f"{package}.client")
    body = client.V1ConfigMap(metadata=client.V1ObjectMeta(name="c"), binary_data={"a": "/w=="})
    found = await once(server, lambda _, context: context.apply(CONFIG_MAPS, body))
    assert (found.key, found["binaryData"]) == ("shop/c", {"a": "/w=="})


async def test_pydantic_model_is_written_with_its_aliases(server):
    """When a manifest contains a pydantic model, `Context.apply` should use the model's field aliases as JSON keys,
    such as `maxWait` for `max_wait`.
    """
    pydantic = pytest.importorskip("pydantic")
    model = pydantic.create_model("Spec", max_wait=(Duration, pydantic.Field(alias="maxWait")))
    assert await write(server, "apply", model(maxWait="10m")) == {"maxWait": "10m0s"}


async def test_empty_metadata_fields_are_not_written(server):
    """When a reconcile writes a `Metadata` instance with only some attributes set, the others should be ignored. For
    example, patching with `Metadata(labels=...)` should not clear the object's finalizers.
    """
    server.patch(WEBSITES, "a", {"metadata": {"finalizers": ["a.test/f"]}}, namespace="shop")

    async def act(_, context):
        site = await context.patch({"metadata": Metadata(labels={"a": "b"})})
        return site.metadata, await context.apply(CONFIG_MAPS, {"metadata": Metadata(name="c")})

    metadata, child = await once(server, act)
    assert (metadata.labels, metadata.finalizers, owners(child)) == ({"a": "b"}, ("a.test/f",), ["a"])


NAIVE = datetime(2030, 1, 2)  # noqa: DTZ001


@pytest.mark.parametrize(
    ("call", "value", "error"),
    [
        ("patch", timedelta(minutes=10), r"spec.it is a timedelta.*informer\.Duration\.of"),
        ("patch_status", {"ratio": float("nan")}, "status.it.ratio is NaN"),
        ("patch", [float("-inf")], r"spec.it\[0\] is NaN or infinite"),
        ("apply", Duration(days=200_000), "spec.it is not a duration: it is longer than 290 years"),
        ("apply", {"a": 1j}, "spec.it.a is a complex, which has no JSON form"),
        ("patch", {(1, 2): 3}, "spec.it is a map with a tuple as a key"),
    ],
)
async def test_unencodable_value_raises_type_error_with_its_path(server, call, value, error):
    """When a patch or apply contains a value that cannot be encoded as Kubernetes JSON, such as a complex number, the
    call should raise a TypeError naming the field, and write nothing.
    """
    with pytest.raises(TypeError, match=error):
        await write(server, call, value)
    assert writes(server) == []


async def test_circular_body_raises_value_error(server):
    """When `Context.patch` is given a patch with a list that contains itself, it should raise a ValueError that reports
    a circular reference.
    """
    endless = []
    endless.append(endless)
    with pytest.raises(ValueError, match="circular reference"):
        await write(server, "patch", endless)
