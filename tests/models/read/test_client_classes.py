"""The classes of the Kubernetes clients, on generated objects. Each client's own deserializer is the judge."""

import copy
import importlib
import inspect
import json
import pickle
import random
import re
import tracemalloc
from functools import cache
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

import pytest

from informer._models.read.reader import Reader
from tests.models.reading import THINGS, named, thing

# Between them, these have every attribute that a client stores under another name, such as `_exec` and `_from`.
KINDS = ["V1Pod", "V1NetworkPolicy", "V1CustomResourceDefinition", "V1Status", "V1Secret", "V1Node", "V1Service"]
SCALARS = {
    "str": ["", "a", "null", 'quote " and é😀'],
    "int": [0, -1, 2**40],
    "float": [0.5, -3.0],
    "bool": [True, False],
    "datetime": ["2030-01-31T12:00:00Z", "2030-01-31T12:00:00.250000Z"],
    "bytes": ["", "aGk="],
    "bytearray": ["", "aGk="],
    "object": [{}, {"a": [1, "b"]}],
    "IntOrString": [80, "http"],
}
PORTS = {"port", "target_port"}  # `openapi_types` calls their type "object"


def client_of(package: str) -> Any:
    pytest.importorskip(package)
    return importlib.import_module(f"{package}.client")


@cache
def deserializer(package: str) -> Any:
    with patch(f"{package}.client.rest.RESTClientObject"):  # it sends nothing
        return client_of(package).ApiClient()


def deserialize(package: str, kind: str, value: Any) -> Any:
    api, text = deserializer(package), json.dumps(value)
    if hasattr(api, "response_deserialize"):  # version 37 of the official client
        return api.deserialize(text, kind, "application/json")
    return api.deserialize(SimpleNamespace(data=text), kind)


@cache
def is_required(cls: Any, name: str) -> bool:
    if hasattr(cls, "model_fields"):
        return name in cls.model_fields and cls.model_fields[name].is_required()
    return "must not be `None`" in inspect.getsource(getattr(cls, name).fset)


def generate(client: Any, type_name: str, rng: random.Random, depth: int = 0) -> Any:
    """Return JSON for a type in `openapi_types`, with some optional fields left out."""
    if match := re.fullmatch(r"[Ll]ist\[(.*)\]", type_name):
        return [generate(client, match[1], rng, depth) for _ in range(rng.randrange(3))]
    if match := re.fullmatch(r"[Dd]ict[\[(]str, (.*)[\])]", type_name):
        return {key: generate(client, match[1], rng, depth) for key in rng.sample(["a", "b/c"], rng.randrange(3))}
    if match := re.fullmatch(r"Optional\[(.*)\]", type_name):
        return generate(client, match[1], rng, depth)
    if type_name in SCALARS:
        return rng.choice(SCALARS[type_name])
    cls = getattr(client, type_name)
    names = [name for name in cls.openapi_types if is_required(cls, name) or rng.random() < 0.9 - depth * 0.12]
    types = cls.openapi_types | {name: "IntOrString" for name in PORTS if cls.openapi_types.get(name) == "object"}
    return {cls.attribute_map[name]: generate(client, types[name], rng, depth + 1) for name in names}


def state(value: Any) -> Any:
    """Return everything that an instance stores, in order. `==` compares less."""
    if isinstance(value, list):
        return [state(item) for item in value]
    if isinstance(value, dict):
        return [(key, state(item)) for key, item in value.items() if key != "local_vars_configuration"]
    if hasattr(value, "model_fields_set"):
        return type(value), state(vars(value)), value.model_fields_set, value.model_extra
    if hasattr(value, "openapi_types"):
        return type(value), state(vars(value))
    return type(value), value


@pytest.mark.long
@pytest.mark.parametrize("package", ["kubernetes", "kubernetes.aio", "kubernetes_asyncio"])
@pytest.mark.parametrize("kind", KINDS)
def test_instance_matches_the_clients_deserializer(package, kind):
    """When `Reader` decodes JSON into a Kubernetes client class such as V1Pod, the result should equal what that
    client's own deserializer returns.
    """
    client = client_of(package)
    reader = Reader(getattr(client, kind), THINGS)
    for seed in range(10):
        value = generate(client, kind, random.Random(seed))
        assert state(reader.read(thing(value))) == state(deserialize(package, kind, value)), seed


@pytest.fixture
def official():
    client = client_of("kubernetes")
    if not hasattr(client.V1Probe, "model_construct"):
        pytest.skip("the official client's classes are pydantic models from version 37 on")
    return client


@pytest.mark.long
def test_instances_share_nothing_but_the_set_of_fields(official):
    """When several JSON objects are decoded into the official Kubernetes client's V1Probe class, modifying one of the
    probes should not affect the others.
    """
    reader = Reader(official.V1Probe, THINGS)
    first, second = (reader.read(thing({"exec": {"command": ["true"]}})) for _ in range(2))
    first.period_seconds = 5
    first.var_exec.command.append("changed")
    del first.timeout_seconds
    assert first.period_seconds == 5
    for other in (second, reader.read(thing({"exec": {"command": ["true"]}}))):
        assert state(other) == state(deserialize("kubernetes", "V1Probe", {"exec": {"command": ["true"]}}))
        assert other.model_fields_set is first.model_fields_set


POD = {"metadata": {"name": "web", "labels": {"app": "web"}}, "spec": {"containers": [{"name": "main"}]}}
SHALLOW_COPIES = {
    "copy": copy.copy,
    "model_copy": lambda pod: pod.model_copy(),
    "model_copy with an update": lambda pod: pod.model_copy(update={"kind": None}),
}
DEEP_COPIES = {
    "deepcopy": copy.deepcopy,
    "deep model_copy": lambda pod: pod.model_copy(deep=True),
    "pickle": lambda pod: pickle.loads(pickle.dumps(pod)),
}


@pytest.mark.long
@pytest.mark.parametrize("how", SHALLOW_COPIES | DEEP_COPIES)
def test_copy_is_equal_and_independent(official, how):
    """When a decoded V1Pod is copied or pickled, the copy should equal it, and changing the copy or its set of fields
    should affect no other pod.
    """
    reader, expected = Reader(official.V1Pod, THINGS), state(deserialize("kubernetes", "V1Pod", POD))
    original, other = reader.read(thing(POD)), reader.read(thing(POD))
    copied = (SHALLOW_COPIES | DEEP_COPIES)[how](original)
    assert state(copied) == expected

    copied.kind = "Pod"
    copied.model_fields_set.clear()
    if how in DEEP_COPIES:
        copied.metadata.labels["app"] = "changed"
        copied.spec.containers[0].image = "nginx"
        copied.spec.model_fields_set.clear()

    assert copied.kind == "Pod"
    assert [state(pod) for pod in (original, other, reader.read(thing(POD)))] == [expected] * 3


@pytest.mark.long
def test_unknown_or_invalid_field_reaches_no_other_instance(official):
    """When a decoded V1Pod is given an invalid value or an unknown field, pydantic should reject the assignment as
    usual, and `model_copy` should add the field only to the copy.
    """
    reader = Reader(official.V1Pod, THINGS)
    pod, other = reader.read(thing(POD)), reader.read(thing(POD))
    for name in ("kind", "unknown"):
        with pytest.raises(ValueError, match=name):
            setattr(pod, name, 5)
    assert "unknown" in pod.model_copy(update={"unknown": 5}).model_fields_set
    assert state(pod) == state(other) == state(deserialize("kubernetes", "V1Pod", POD))


@pytest.mark.long
def test_instances_take_half_the_memory_of_the_clients_own(official):
    """When many V1Pods are decoded, they should take less than half the memory of those from the client's deserializer."""

    def bytes_kept(read):
        read()  # creates the decoders
        tracemalloc.start()
        try:
            _kept = [read() for _ in range(500)]
            return tracemalloc.get_traced_memory()[0]
        finally:
            tracemalloc.stop()

    reader, obj = Reader(official.V1Pod, THINGS), thing(POD)
    assert bytes_kept(lambda: reader.read(obj)) < bytes_kept(lambda: official.V1Pod.from_dict(POD)) / 2


@pytest.mark.long
def test_subclass_gets_unshared_defaults_and_its_post_init(official):
    """When JSON is decoded into a user's subclass of a pydantic-based Kubernetes client class, pydantic's usual rules
    should hold: mutable defaults are copied for each instance, and `model_post_init` runs.
    """

    class Noted(official.V1ContainerPort):
        notes: list[str] = []  # noqa: RUF012 - pydantic copies it

    class Doubled(official.V1ContainerPort):
        def model_post_init(self, _):
            self.host_port = self.container_port * 2

    reader = Reader(Noted, THINGS)
    reader.read(thing({})).notes.append("seen")
    later = reader.read(thing({}))
    assert (later.notes, later.container_port) == ([], None)
    assert Reader(Doubled, THINGS).read(thing({"containerPort": 40})).host_port == 80


@pytest.mark.long
def test_decode_error_uses_the_json_name_not_the_attribute_name(official):
    """When a probe with an invalid `exec.command` is decoded into the official client's V1Probe, the error should use
    the JSON name `exec`, although the Python attribute has another name.
    """
    assert named(official.V1Probe, {"exec": {"command": "true"}}) == [("exec.command", '"true"')]
