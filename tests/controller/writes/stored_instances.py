"""Stored objects, and copies of their instances, for the tests that write instances."""

import dataclasses
from typing import Any

import attrs
import msgspec

from tests.controller.operating import WEBSITES
from tests.models.reading import REQUIRED, make

OWNER = {"apiVersion": "v1", "kind": "Node", "name": "n", "uid": "1", "blockOwnerDeletion": True}
WEB = {"name": "web", "image": "web:1", "args": ["--serve"]}


def create(server, spec: dict[str, Any], **metadata: Any) -> None:
    server.create(WEBSITES, {"metadata": {"name": "a", "namespace": "shop", **metadata}, "spec": spec})


def create_status(server, status: dict[str, Any]) -> None:
    create(server, {})
    server.patch(WEBSITES, "a", {"status": status}, namespace="shop")


def replaced(instance: Any, **changes: Any) -> Any:
    if hasattr(instance, "model_copy"):
        return instance.model_copy(update=changes)
    if isinstance(instance, msgspec.Struct):
        return msgspec.structs.replace(instance, **changes)
    return (attrs.evolve if attrs.has(type(instance)) else dataclasses.replace)(instance, **changes)


def with_containers(library: str, part: str = "spec", **declared: Any) -> tuple[type, type]:
    container = make(library, "Container", image=(str, REQUIRED), **declared)
    return make(library, **{part: (make(library, containers=(list[container], REQUIRED)), REQUIRED)}), container
