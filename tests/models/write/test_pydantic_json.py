"""What is written for a pydantic instance: defaults, serializers, timestamps and secrets."""

import json
from datetime import datetime, timedelta, timezone
from enum import Enum
from pathlib import PurePosixPath
from typing import Annotated, Any

import pytest

from informer import Duration, Metadata, Quantity
from informer.resources import CONFIG_MAPS
from tests.controller.operating import WEBSITES, once
from tests.models.reading import REQUIRED, make
from tests.models.writing import reconciled, reconciled_status, written_back, written_spec, written_status

pydantic = pytest.importorskip("pydantic")


async def test_replacing_a_pydantic_instance_with_an_equal_dict_changes_nothing(server):
    """When a reconciler replaces a pydantic instance in an object's spec with a plain dict of the same content,
    `Context.patch_status` should leave that field unchanged on the server.
    """
    disk = make("pydantic", size=(int, 0))
    spec = make("attrs", disk=(disk, REQUIRED), replicas=(int, 0))

    def replace(spec):
        spec.disk, spec.replicas = {"size": 1}, 2

    assert await written_back(server, spec, {"disk": {"size": 1}}, replace) == {"disk": {"size": 1}, "replicas": 2}


async def test_unset_defaults_in_an_any_field_are_not_written(server):
    """When `Context.patch` is given a pydantic instance nested in an `Any` field, it should not overwrite values on the
    server with defaults that the caller never set.
    """
    inner = make("pydantic", size=(int, 0), zone=(str, "default"))
    server.create(WEBSITES, {"metadata": {"name": "a", "namespace": "shop"}, "spec": {"it": {"zone": "a"}}})
    await once(server, written_spec(make("pydantic", it=(Any, None))(it=inner(size=2))))
    assert server.objects(WEBSITES)[0]["spec"] == {"it": {"size": 2, "zone": "a"}}


async def test_patch_that_adds_a_pydantic_instance_sends_defaults_except_none(server):
    """When a reconciler adds a new pydantic instance to a spec, `Context.patch` should send default values such as
    `size=3`, but omit fields left at a default of None.
    """
    part = make("pydantic", size=(int, 3), zone=(str | None, None))
    site = make("attrs", spec=(dict[str, Any], REQUIRED))
    await reconciled(server, site, {}, written_spec({"part": part()}))
    assert [json.loads(one.body)["spec"] for one in server.requests if one.method == "PATCH"] == [{"part": {"size": 3}}]


async def test_secrets_masked_by_a_serializer_are_rejected(server):
    """When a custom pydantic serializer turns `SecretStr` values into a string of asterisks, `Context.patch` should
    raise TypeError instead of sending the asterisks to the server.
    """
    joined = pydantic.PlainSerializer(lambda secrets: ",".join(map(str, secrets.values())), when_used="json")
    spec = make("pydantic", keys=(Annotated[dict[str, pydantic.SecretStr], joined], REQUIRED))
    server.create(WEBSITES, {"metadata": {"name": "a", "namespace": "shop"}, "spec": {}})
    with pytest.raises(TypeError, match="serializes a secret as asterisks"):
        await once(server, written_spec(spec(keys={"a": "secret"})))


@pytest.mark.parametrize("call", ["patch_status", "apply"])
async def test_secret_bytes_of_a_model_are_written_unmasked(server, call):
    """When an informer's model class has `SecretBytes` fields, writing an instance back should store their real values
    instead of pydantic's asterisks.
    """
    spec = make("pydantic", key=(pydantic.SecretBytes, REQUIRED), old=(list[pydantic.SecretBytes], REQUIRED))

    def rotate(spec):
        spec.old.append(spec.key)
        spec.key = pydantic.SecretBytes(b"Yw==")

    found = await written_back(server, spec, {"key": "Yg==", "old": ["YQ=="]}, rotate, call)
    assert found == {"key": "Yw==", "old": ["YQ==", "Yg=="]}


async def test_patch_raises_instead_of_sending_secret_bytes_as_asterisks(server):
    """When `Context.patch` is given a pydantic instance with a `SecretBytes` field, it should raise TypeError instead
    of sending asterisks. With a serializer that returns the real value, the patch should succeed.
    """
    server.create(WEBSITES, {"metadata": {"name": "a", "namespace": "shop"}, "spec": {}})
    with pytest.raises(TypeError, match="serializes a secret as asterisks"):
        await once(server, written_spec(make("pydantic", key=(pydantic.SecretBytes, REQUIRED))(key=b"abc")))

    as_text = pydantic.PlainSerializer(lambda secret: secret.get_secret_value().decode())
    await once(
        server, written_spec(make("pydantic", key=(Annotated[pydantic.SecretBytes, as_text], REQUIRED))(key=b"abc"))
    )
    assert server.objects(WEBSITES)[0]["spec"] == {"key": "abc"}


async def patched(server, spec: Any) -> Any:
    """Patch an empty spec in a controller without a model, and return what is stored."""
    server.create(WEBSITES, {"metadata": {"name": "a", "namespace": "shop"}, "spec": {}})
    await once(server, written_spec(spec))
    return server.objects(WEBSITES)[0]["spec"]


async def test_arbitrary_class_is_written_by_its_serializer(server):
    """When a pydantic field holds an arbitrary Python object and its serializer returns a dict, `Context.patch` should
    send that dict to the server.
    """

    class Point:
        x = 1

    class Spec(pydantic.BaseModel, arbitrary_types_allowed=True):
        point: Annotated[Point, pydantic.PlainSerializer(lambda point: {"x": point.x})]

    assert await patched(server, Spec(point=Point())) == {"point": {"x": 1}}


async def test_timestamp_keeps_its_offset(server):
    """When a pydantic model in a patch has a datetime with an offset, it should be sent in ISO format."""
    noon = datetime(2030, 1, 1, 12, tzinfo=timezone(timedelta(hours=2)))
    assert await patched(server, make("pydantic", at=(datetime, REQUIRED))(at=noon)) == {"at": noon.isoformat()}


async def test_bytes_are_base64_encoded_exactly_once(server):
    """When a patch has a pydantic `Base64Bytes` field and a `bytes` field with binary data, each should be
    base64-encoded exactly once.
    """
    spec = make("pydantic", text=(pydantic.Base64Bytes, REQUIRED), binary=(bytes, REQUIRED))
    assert await patched(server, spec(text=b"YWJj", binary=b"\xff")) == {"text": "YWJj", "binary": "/w=="}


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (Metadata, {"name": "a", "annotations": {"banner": "**********"}}),
        (PurePosixPath, "/**********"),
        (pydantic.AnyUrl, "https://example.test/**********"),
    ],
)
async def test_asterisks_in_data_are_not_a_masked_secret(server, hint, value):
    """When an ordinary value such as a URL contains ten asterisks, `Context.patch` should send it unchanged instead of
    mistaking it for a secret masked by pydantic. A `SecretStr` in the same model should be sent with its real value.
    """
    stored = {"value": value, "password": "secret"}
    spec = make("pydantic", value=(hint, REQUIRED), password=(pydantic.SecretStr, REQUIRED))(**stored)
    site = await reconciled(server, make("attrs", spec=(dict, REQUIRED)), {}, written_spec(spec))
    assert site["spec"] == stored


async def test_timedelta_assigned_to_a_duration_is_written_in_go_format(server):
    """When a reconciler assigns `timedelta(minutes=10)` to a pydantic model's `Duration` field, `Context.patch_status` should
    send it to the server in Go's format, as "10m0s".
    """
    spec = make("pydantic", wait=(Duration, REQUIRED))
    found = await written_back(server, spec, {"wait": "1m"}, lambda spec: setattr(spec, "wait", timedelta(minutes=10)))
    assert found == {"wait": "10m0s"}


@pytest.mark.parametrize("key", [1, Enum("Tier", {"FIRST": "1"}).FIRST, Quantity(1)], ids=repr)
async def test_unset_fields_are_kept_in_a_map_with_typed_keys(server, key):
    """When a reconciler patches a map entry with a partly filled pydantic instance, the unset fields should keep their
    stored values, even if the entry's key is `1` in Python but `"1"` in JSON.
    """
    disk = make("pydantic", size=(int, 0), zone=(str, ""))
    spec = make("pydantic", disks=(dict[type(key), disk], REQUIRED))
    stored = {"disks": {"1": {"size": 1, "zone": "a"}}}
    found = await written_back(server, spec, stored, lambda spec: spec.disks.update({key: disk(size=2)}))
    assert found == {"disks": {"1": {"size": 2, "zone": "a"}}}


async def test_class_with_a_deferred_schema_keeps_undeclared_fields(server):
    """When a pydantic model with `defer_build=True` is changed and sent as a patch, stored fields that the model does
    not declare should be kept. Defaults that the caller never set should not be written.
    """

    class Disk(pydantic.BaseModel, defer_build=True):
        name: str
        size: int

    class Spec(pydantic.BaseModel, defer_build=True):
        disks: list[Disk]
        replicas: int = 1

    async def act(site, context):
        site.status.disks[0].size = 2
        await context.patch_status(site.status)

    class Site(pydantic.BaseModel, defer_build=True):
        status: Spec

    site = await reconciled_status(server, Site, {"disks": [{"name": "d", "size": 1, "zone": "a"}]}, act)
    assert site["status"] == {"disks": [{"name": "d", "size": 2, "zone": "a"}]}


@pytest.mark.parametrize("is_assigned", [True, False])
async def test_assignment_inside_a_default_instance_is_written(server, is_assigned):
    """When a reconciler builds a pydantic status from defaults and explicitly assigns `status.ingress.tls.enabled = False`,
    `Context.patch_status` should write that value, even though False is also the default.
    """
    tls = make("pydantic", "Tls", enabled=(bool, False), port=(int, 443))
    ingress = make("pydantic", "Ingress", tls=(tls, tls()))
    status_class = make("pydantic", "Spec", ingress=(ingress, ingress()))
    status = status_class()
    if is_assigned:
        status.ingress.tls.enabled = False
    stored = {"ingress": {"tls": {"enabled": True, "port": 8443}}}
    site = await reconciled_status(
        server, make("attrs", status=(status_class, REQUIRED)), stored, written_status(status)
    )
    assert site["status"] == {"ingress": {"tls": {"enabled": not is_assigned, "port": 8443}}}


@pytest.mark.parametrize("in_config", [True, False])
async def test_validated_defaults_do_not_overwrite_stored_values(server, in_config):
    """When pydantic's `validate_default=True` converts the default of an unset field, `Context.patch_status` should not
    mistake the conversion for a user's edit and overwrite the value on the server.
    """
    disk = make("pydantic", "Disk", size=(int, 0))
    options = {} if in_config else {"validate_default": True}

    class Spec(pydantic.BaseModel, validate_default=in_config):
        wait: Duration = pydantic.Field("10m", **options)
        boot: disk = pydantic.Field({"size": 1}, **options)
        data: disk = pydantic.Field({"size": 1}, **options)

    status = Spec()
    status.data.size = 2
    stored = {"wait": "1h", "boot": {"size": 5}, "data": {"size": 5}}
    site = await reconciled_status(server, make("attrs", status=(Spec, REQUIRED)), stored, written_status(status))
    assert site["status"] == stored | {"data": {"size": 2}}


async def test_default_that_a_validator_fills_in_is_written(server):
    """When a pydantic validator replaces a field's empty default with "v2", a patch should write "v2", although the
    caller never set the field.
    """
    version = Annotated[str, pydantic.AfterValidator(lambda value: value or "v2")]
    status = make("pydantic", version=(version, pydantic.Field("", validate_default=True)))
    site = await reconciled_status(
        server, make("attrs", status=(status, REQUIRED)), {"version": "v1"}, written_status(status())
    )
    assert site["status"] == {"version": "v2"}


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    ("hint", "value", "stored"),
    [
        (Duration | int, 5, 5),
        (Duration | bool, False, False),
        (Duration | list[int], [1], [1]),
        (Duration | int, Duration.parse("5s"), "5s"),
        (Duration | int | None, 5, 5),
        (Duration | int | str, 5, "5"),
        (Duration, 0, "0"),
        (Quantity | int, 5, "5"),
    ],
)
async def test_later_type_of_a_union_with_a_leaf(server, hint, value, stored):
    """When a union that starts with `Duration` or `Quantity` cannot read a value as a string, it should keep its type."""
    spec = pydantic.create_model("Spec", value=(hint, ...))
    assert await written_back(server, spec, {"value": "1m"}, lambda spec: setattr(spec, "value", value)) == {
        "value": stored
    }


async def test_later_type_of_a_union_stays_a_string_elsewhere(server):
    """When `Duration | int` is dumped, or written to a resource that its class does not read, 5 should be a string."""
    status = pydantic.create_model("Spec", value=(Duration | int, ...))

    async def act(site, context):
        await context.apply(CONFIG_MAPS, {"metadata": {"name": "c"}, "data": site.status})
        await context.patch_status(status(value=6))
        assert site.status.model_dump(mode="json") == {"value": "5"}

    site = await reconciled_status(server, make("attrs", status=(status, REQUIRED)), {"value": 5}, act)
    assert site["status"] == {"value": 6}
    assert server.get(CONFIG_MAPS, "c", namespace="shop")["data"] == {"value": "5"}
