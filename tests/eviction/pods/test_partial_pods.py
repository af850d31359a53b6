"""`pods_to_evict` refuses a pod object that cannot show what its eviction would destroy."""

import dataclasses
import json
from contextlib import nullcontext
from functools import partial
from types import SimpleNamespace
from typing import Any, NamedTuple, NotRequired, TypedDict
from unittest.mock import Mock

import attrs
import msgspec
import pytest
from kubernetes_asyncio.client import V1Pod

from eviction import pods_to_evict
from informer import InformerFactory, KubeObject, Metadata, checks
from informer.resources import PODS
from informer.testing import FakeApiServer
from tests.eviction.pods.test_pods import pod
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
    """Define a pod class, and return a function that converts a dict to that class."""

    def define(name, /, **hints):
        hints.pop(missing, None)
        made = kind(name, list(hints.items()))
        return lambda values: made(**{key: values.get(key) for key in hints})

    make_volume = define("Volume", name=str, emptyDir=dict | None)
    make_spec = define("Spec", nodeName=str | None, volumes=list)
    make_pod = define("Pod", metadata=dict, spec=object, status=dict)

    def convert(body):
        volumes = [make_volume(volume) for volume in body["spec"].get("volumes", [])]
        return make_pod(body | {"spec": make_spec({"volumes": volumes})})

    return convert


def selected(pods, **options):
    return [ref.name for ref in pods_to_evict(pods, **options)]


def assert_is_protected(convert):
    assert selected([convert(pod("plain")), convert(pod("bare") | {"spec": {"dnsPolicy": "Default"}})]) == [
        "plain",
        "bare",
    ]
    with pytest.raises(ValueError, match=r"with an emptyDir volume .*: shop/cache"):
        pods_to_evict([convert(pod("cache", emptydir=True))])


@every_kind
@every_field
def test_partial_class_is_refused(kind, missing):
    """When a class lacks a field on the path to `emptyDir`, it should refuse its pods, also with `force`."""
    convert = model(kind, missing)
    with pytest.raises(ValueError, match=r"cannot show spec\.volumes\[\]\.emptyDir .*: shop/cache, shop/plain"):
        pods_to_evict([convert(pod("cache", emptydir=True)), convert(pod("plain"))], force=True)


@every_kind
@every_field
def test_partial_class_is_accepted_if_no_data_is_at_risk(kind, missing):
    """When the caller accepts the loss, or a partial pod has finished or is skipped, it should not raise."""
    convert = model(kind, missing)
    assert selected([convert(pod("cache", emptydir=True))], delete_emptydir_data=True) == ["cache"]
    assert selected([convert(pod("job", phase="Succeeded")), convert(pod("agent", "DaemonSet"))]) == ["job"]


@every_kind
def test_complete_class_is_protected(kind):
    """When a class declares `spec.volumes[].emptyDir`, it should raise for such a volume."""
    assert_is_protected(model(kind))


def test_one_volume_class_with_the_field_is_enough():
    """When only one of a pod's volume classes declares `emptyDir`, it should protect that volume."""
    cache = model(KINDS["attrs"])(pod("cache", emptydir=True))
    cache.spec.volumes += model(KINDS["attrs"], "emptyDir")(pod("plain")).spec.volumes
    with pytest.raises(ValueError, match="with an emptyDir volume"):
        pods_to_evict([cache])


class Wrapper:
    """Offers a dict's keys as attributes, and raises KeyError for any other name."""

    __slots__ = ("_fields",)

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


@pytest.mark.quick_cases(2)
@pytest.mark.parametrize("convert", FORMS.values(), ids=FORMS)
def test_complete_pod_is_protected(convert):
    """When a pod keeps all of its fields, it should raise for an emptyDir volume, and accept unset fields."""
    assert_is_protected(convert)


@pytest.mark.parametrize("double", [Mock, SimpleNamespace, dict])
def test_object_without_a_spec_is_refused(double):
    """When an object has only metadata, it should refuse the pod."""
    with pytest.raises(ValueError, match="cannot show"):
        pods_to_evict([double(metadata=pod("web")["metadata"])])


@pytest.mark.parametrize(
    ("spec", "is_whole"),
    [
        ({"nodeName": "n1"}, False),
        ({"containers": [{"name": "main"}]}, False),
        ({"volumes": [{"name": "cache"}]}, False),
        ({"volumes": [{"name": "c", "configMap": {}}, {"name": "cache", "configMap": None}]}, False),
        ({"volumes": [{"name": "cache"}], "dnsPolicy": "Default"}, False),
        ({"volumes": [{"name": "c", "configMap": {}}]}, True),
        ({"volumes": [{"name": "new", "empty_dir": None}]}, True),
        ({"volumes": []}, True),
        ({"volumes": None}, True),
        ({"dnsPolicy": None}, False),
        ({"dnsPolicy": "Default"}, True),
    ],
    ids=str,
)
def test_dict_must_prove_that_it_is_whole(spec, is_whole):
    """When a pod is a dict, as a `TypedDict` gives, it should be accepted only if no volume can be missing from it."""
    with nullcontext() if is_whole else pytest.raises(ValueError, match="cannot show"):
        assert selected([pod("web") | {"spec": spec}]) == ["web"]


@pytest.mark.parametrize("form", ["dict", "SimpleNamespace", "dynamic client"])
def test_volumes_of_none_differ_from_omitted_volumes(form):
    """When a slim pod has no fixed fields, it should accept `volumes` that are None, and refuse omitted ones."""
    assert selected([FORMS[form](pod("web") | {"spec": {"volumes": None}})]) == ["web"]
    with pytest.raises(ValueError, match="cannot show"):
        pods_to_evict([FORMS[form](pod("web") | {"spec": {"nodeName": "n1"}})])


def test_informers_object_is_whole_if_it_has_a_spec():
    """When a pod is a `KubeObject`, it should be accepted with any spec, and refused if it has only metadata."""
    assert selected([FORMS["KubeObject"](pod("web") | {"spec": {}})]) == ["web"]
    with pytest.raises(ValueError, match="cannot show"):
        pods_to_evict([FORMS["KubeObject"]({"metadata": pod("web")["metadata"]})])


@every_kind
@pytest.mark.parametrize("missing", ["ownerReferences", "annotations"])
def test_class_without_owners_or_annotations_is_always_refused(kind, missing):
    """When a class cannot show that a pod is static or a DaemonSet's, it should refuse the pod whatever the flags."""
    values = pod("agent", "DaemonSet", annotations={})["metadata"]
    del values[missing]
    metadata = kind("Metadata", [(name, object) for name in values])(**values)
    with pytest.raises(ValueError, match=f"lacks metadata.{missing};"):
        pods_to_evict([pod("agent") | {"metadata": metadata}], force=True, delete_emptydir_data=True)


def test_spec_of_a_finished_pod_is_not_read():
    """When a pod has finished, it should select the pod without reading its `spec`."""

    class Job:
        metadata = pod("job")["metadata"]
        status = SimpleNamespace(phase="Failed")
        spec = property(lambda _: pytest.fail("the spec was read"))

    assert selected([Job()]) == ["job"]


@attrs.frozen
class SlimSpec:
    node_name: str = ""


@attrs.frozen
class SlimPod:
    metadata: Metadata
    spec: SlimSpec


async def test_partial_and_quarantined_pods_of_an_informer_are_refused():
    """When the pods come from an informer with a partial model, or from its quarantine, it should refuse them."""
    async with FakeApiServer([PODS]) as server, server.api_client() as api, InformerFactory(api) as factory:
        server.create(PODS, pod("valid", emptydir=True))
        server.create(PODS, pod("invalid", emptydir=True, labels={"ttl": "1"}))
        lister = factory.informer(PODS, model=SlimPod, checks=[checks.duration("metadata.labels.ttl")]).lister
        await factory.wait_for_sync(timeout=10)
        for pods in (lister.list(), lister.withheld()):
            with pytest.raises(ValueError, match=r"pass whole pods.*to_dict\(\)"):
                pods_to_evict(pods)
        with pytest.raises(ValueError, match="with an emptyDir volume"):
            pods_to_evict(entry.to_dict() for entry in lister.withheld())


async def pods_by_name(**options):
    """Return the pods of an informer: `bare` has no volumes, `plain` has a ConfigMap, and `cache` has an emptyDir."""
    async with FakeApiServer([PODS]) as server, server.api_client() as api, InformerFactory(api) as factory:
        for body in (pod("bare") | {"spec": {}}, pod("plain"), pod("cache", emptydir=True)):
            server.create(PODS, body | {"spec": body["spec"] | {"dnsPolicy": "Default"}})
        lister = factory.informer(PODS, **options).lister
        await factory.wait_for_sync(timeout=10)
        return {one["metadata"]["name"]: one for one in lister.list()}


def typed_dict(**spec):
    return TypedDict("Pod", {"metadata": dict[str, Any], "spec": TypedDict("Spec", spec)})


def slim_dict(body):
    return {"metadata": body["metadata"], "spec": {"volumes": body["spec"].get("volumes")}}


@pytest.mark.parametrize(
    "options",
    [
        {"decode": slim_dict},
        {"model": typed_dict(dnsPolicy=str, volumes=NotRequired[list[dict[str, Any]]])},
    ],
    ids=["decode", "TypedDict"],
)
async def test_slim_dict_that_keeps_whole_volumes_is_protected(options):
    """When a decoder keeps `volumes`, or a `TypedDict` follows the error's advice, it should refuse only an emptyDir."""
    pods = await pods_by_name(**options)
    assert selected([pods["bare"], pods["plain"]]) == ["bare", "plain"]
    with pytest.raises(ValueError, match="with an emptyDir volume"):
        pods_to_evict([pods["cache"]])


class Named(TypedDict):
    name: str


class NamedOrEmptyDir(Named):
    emptyDir: NotRequired[dict[str, Any]]


async def test_typed_dict_of_a_volume_is_refused_with_advice():
    """When a `TypedDict` leaves only a volume's name, it should refuse the pod, and say what to declare instead."""
    declaring = await pods_by_name(model=typed_dict(dnsPolicy=str, volumes=NotRequired[list[NamedOrEmptyDir]]))
    omitting = await pods_by_name(model=typed_dict(dnsPolicy=str, volumes=NotRequired[list[Named]]))
    for one in (declaring["plain"], omitting["cache"]):  # nothing tells these two apart
        assert [[*volume] for volume in one["spec"]["volumes"]] == [["name"]]
        with pytest.raises(ValueError, match=r"TypedDict must declare spec\.volumes as .*list\[dict.*dnsPolicy"):
            pods_to_evict([one])
