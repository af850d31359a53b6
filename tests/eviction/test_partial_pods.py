"""`pods_to_evict` warns about a class that cannot show an emptyDir volume, and selects the same pods regardless."""

import dataclasses
import json
import logging
import uuid
from functools import partial
from types import SimpleNamespace
from typing import NamedTuple
from unittest.mock import MagicMock, Mock, patch

import attrs
import msgspec
import pytest
from kubernetes_asyncio.client import V1Pod

from eviction import pods_to_evict
from informer import InformerFactory, KubeObject, Metadata, checks
from informer.codec import raw_json
from informer.resources import PODS
from informer.testing import FakeApiServer
from tests.eviction.test_pods import pod
from tests.models.reading import read


def pydantic_model(name, fields, **config):
    pydantic = pytest.importorskip("pydantic")
    return pydantic.create_model(name, __config__=config, **{key: (hint, None) for key, hint in fields})


# Each function takes a class's name, and the names and types of its fields.
KINDS = {
    "attrs": lambda name, fields: attrs.define(type(name, (), {"__annotations__": dict(fields)})),
    "dataclass": dataclasses.make_dataclass,
    "Struct": msgspec.defstruct,
    "pydantic": pydantic_model,
    "NamedTuple": NamedTuple,
}
every_kind = pytest.mark.parametrize("kind", KINDS.values(), ids=KINDS)
every_field = pytest.mark.parametrize("missing", ["spec", "volumes", "emptyDir"])


def model(kind, missing=None):
    """Define a pod class that no warning has named yet, and return a function that converts a dict to that class."""

    def define(name, /, **hints):
        hints.pop(missing, None)
        made = kind(name, list(hints.items()))
        return lambda values: made(**{key: values.get(key) for key in hints})

    make_volume = define("Volume", name=str, emptyDir=dict | None)
    make_spec = define("Spec", nodeName=str | None, volumes=list)
    make_pod = define(f"Pod{uuid.uuid4().hex}", metadata=dict, spec=object, status=dict)

    def convert(body):
        volumes = [make_volume(volume) for volume in body["spec"].get("volumes", [])]
        return make_pod(body | {"spec": make_spec({"volumes": volumes})})

    return convert


def selected(pods, **options):
    return [ref.name for ref in pods_to_evict(pods, **options)]


def assert_is_protected(convert):
    assert selected([convert(pod("plain")), convert(pod("bare") | {"spec": {}})]) == ["plain", "bare"]
    with pytest.raises(ValueError, match=r"with an emptyDir volume .*: shop/cache"):
        pods_to_evict([convert(pod("cache", emptydir=True))])


@every_kind
@every_field
def test_partial_class_causes_one_warning(kind, missing, caplog):
    """When a class lacks a field on the path to `emptyDir`, it should select its pods, and warn once for each class."""
    for convert in (model(kind, missing), model(kind, missing)):
        caplog.clear()
        pods = [convert(pod("cache", emptydir=True)), convert(pod("plain"))]
        assert selected(pods) == selected(pods, force=True) == ["cache", "plain"]
        ((logger, level, message),) = caplog.record_tuples
        assert (logger, level) == ("eviction.drain", logging.WARNING)
        assert f".{type(pods[0]).__name__} lacks spec.volumes[].emptyDir; pass complete pods" in message


@every_kind
@every_field
def test_no_warning_if_no_data_is_at_risk(kind, missing, caplog):
    """When the caller accepts the loss, or a partial pod has finished or is skipped, it should not warn."""
    convert = model(kind, missing)
    assert selected([convert(pod("cache", emptydir=True))], delete_emptydir_data=True) == ["cache"]
    assert selected([convert(pod("job", phase="Succeeded")), convert(pod("agent", "DaemonSet"))]) == ["job"]
    assert caplog.messages == []


@every_kind
def test_complete_class_is_protected_without_a_warning(kind, caplog):
    """When a class declares `spec.volumes[].emptyDir`, it should raise for such a volume, and never warn."""
    assert_is_protected(model(kind))
    assert caplog.messages == []


def test_one_volume_class_with_the_field_is_enough(caplog):
    """When only one of a pod's volume classes declares `emptyDir`, it should protect that volume without a warning."""
    cache = model(KINDS["attrs"])(pod("cache", emptydir=True))
    cache.spec.volumes += model(KINDS["attrs"], "emptyDir")(pod("plain")).spec.volumes
    with pytest.raises(ValueError, match="with an emptyDir volume"):
        pods_to_evict([cache])
    assert caplog.messages == []


class Wrapper:
    """Offers a dict's keys as attributes, and raises KeyError for any other name."""

    def __init__(self, **fields):
        self._fields = fields

    def __getattr__(self, name):
        return self._fields[name]


def nested(cls, body):
    return json.loads(json.dumps(body), object_hook=lambda fields: cls(**fields))


def with_extra_fields(body):
    define = partial(pydantic_model, extra="allow")
    spec = define("Spec", [("volumes", list[define("Volume", [])])])
    return define("OpenPod", [("spec", spec)])(**body)


def of_the_dynamic_client(body):
    return pytest.importorskip("kubernetes.dynamic.resource").ResourceInstance(None, {"kind": "Pod", **body})


FORMS = {
    "dict": dict,
    "KubeObject": lambda body: KubeObject.parse(json.dumps(body).encode()),
    "kubernetes-asyncio": partial(read, V1Pod),
    "kubernetes": lambda body: read(pytest.importorskip("kubernetes.client").V1Pod, body),
    "dynamic client": of_the_dynamic_client,
    "SimpleNamespace": partial(nested, SimpleNamespace),
    "wrapper": partial(nested, Wrapper),
    "extra=allow": with_extra_fields,
}


@pytest.mark.parametrize("convert", FORMS.values(), ids=FORMS)
def test_complete_pod_is_protected_without_a_warning(convert, caplog):
    """When a pod keeps all of its fields, it should raise for an emptyDir volume, and not warn about unset fields."""
    assert_is_protected(convert)
    assert caplog.messages == []


@pytest.mark.parametrize("double", [Mock, MagicMock, SimpleNamespace, dict])
def test_double_without_a_spec_causes_no_warning(double, caplog):
    """When a user's test passes a stand-in that has only metadata, it should select the pod without a warning."""
    assert (selected([double(metadata=pod("web")["metadata"])]), caplog.messages) == (["web"], [])


def test_spec_of_a_finished_pod_is_not_read():
    """When a pod has finished, it should select the pod without reading its `spec`."""

    class Job:
        metadata = pod("job")["metadata"]
        status = SimpleNamespace(phase="Failed")
        spec = property(lambda _: pytest.fail("the spec was read"))

    assert selected([Job()]) == ["job"]


def test_ordinary_pod_is_not_decoded_again():
    """When it protects the emptyDir data of an informer's ordinary pod, it should decode only `spec` for that, once."""

    def decoded_fields(**options):
        with patch.object(raw_json, "decode_member", wraps=raw_json.decode_member) as decode:
            pods_to_evict([FORMS["KubeObject"](pod("web"))], **options)
        return [call.args[1] for call in decode.call_args_list]

    assert decoded_fields() == [*decoded_fields(delete_emptydir_data=True), "spec"]


@attrs.frozen
class SlimSpec:
    node_name: str = ""


@attrs.frozen
class SlimPod:
    metadata: Metadata
    spec: SlimSpec


async def test_partial_and_quarantined_pods_of_an_informer_cause_warnings(caplog):
    """When the pods come from an informer with a partial model, or from its quarantine, it should name each class."""
    async with FakeApiServer([PODS]) as server, server.api_client() as api, InformerFactory(api) as factory:
        server.create(PODS, pod("valid", emptydir=True))
        server.create(PODS, pod("invalid", emptydir=True, labels={"ttl": "1"}))
        lister = factory.informer(PODS, model=SlimPod, checks=[checks.duration("metadata.labels.ttl")]).lister
        await factory.wait_for_sync(timeout=10)
        caplog.clear()
        assert selected([*lister.list(), *lister.withheld()]) == ["valid", "invalid"]
        with pytest.raises(ValueError, match="with an emptyDir volume"):
            pods_to_evict(entry.to_dict() for entry in lister.withheld())
    of_model, of_quarantine = caplog.messages
    assert "SlimPod lacks" in of_model
    assert "QuarantinedObject lacks" in of_quarantine
    assert "to_dict()" in of_quarantine
