"""Reads one object into a model, and makes the same model in each library."""

import dataclasses
import json
from typing import Any

import attrs
import msgspec
import pytest

from informer import KubeObject, Problem, Resource
from informer._models.introspection.classes import camel
from informer._models.read.reader import Reader, UnfitError

THINGS = Resource("example.test", "v1", "things", kind="Thing")
REQUIRED = object()
LIBRARIES = ["attrs", "dataclass", "msgspec", "pydantic"]
each_library = pytest.mark.parametrize("library", LIBRARIES)


def make(library: str, name: str = "Thing", /, **fields: tuple[Any, Any]) -> type:
    """A class with these (hint, default), whose keys are in camel case."""
    if library == "attrs":
        made = {n: attrs.field(default=attrs.NOTHING if d is REQUIRED else d) for n, (_, d) in fields.items()}
        hints = {n: hint for n, (hint, _) in fields.items()}
        return attrs.define(kw_only=True)(type(name, (), {"__annotations__": hints, **made}))
    listed = [(n, hint) if default is REQUIRED else (n, hint, default) for n, (hint, default) in fields.items()]
    if library == "dataclass":
        return dataclasses.make_dataclass(name, listed, kw_only=True)
    if library == "msgspec":
        return msgspec.defstruct(name, listed, rename="camel", kw_only=True)
    pydantic = pytest.importorskip("pydantic")
    declared = {n: (hint, ... if default is REQUIRED else default) for n, (hint, default) in fields.items()}
    return pydantic.create_model(name, __config__=pydantic.ConfigDict(alias_generator=camel), **declared)


def thing(value: Any) -> KubeObject:
    return KubeObject(json.dumps(value, ensure_ascii=False).encode(), "a", "shop")


def read(model: Any, value: Any) -> Any:
    """The instance. It is read twice, since the first object teaches the reader its keys."""
    reader = Reader(model, THINGS)
    first, second = reader.read(thing(value)), reader.read(thing(value))
    assert first == second
    return second


def problems(model: Any, value: Any) -> list[Problem]:
    with pytest.raises(UnfitError) as caught:
        Reader(model, THINGS).read(thing(value))
    return [*caught.value.problems]


def named(model: Any, value: Any) -> list[tuple[str, str]]:
    """Path and value of each problem."""
    return [*dict.fromkeys((problem.path_text, problem.value) for problem in problems(model, value))]
