"""Describes what an object is waiting for. Conditions can therefore return a plain bool, and still explain a timeout."""

from __future__ import annotations

import shlex
from collections.abc import Iterator

from informer.core.objects import KubeObject
from informer.core.problems import excerpt
from informer.core.resource import Resource
from informer.models.status import StatusView, explanation, mapping

_MAX_NOTES = 20


def summarize(obj: KubeObject, resource: Resource) -> str:
    """Return one line about an object's progress. It starts with the causes that only a person can remove."""
    if resource.sensitive:
        details = ["its status is not shown, because the resource is sensitive"]
        return "; ".join([*_deletion(obj), *details])
    view = StatusView.of(obj)
    notes = [*_deletion(obj), *_obstacles(view), *view.container_problems(), *_status(view)]
    return "; ".join([*(notes[:_MAX_NOTES] or ["it has no status"]), *_where_to_look(view)])


def _deletion(obj: KubeObject) -> Iterator[str]:
    if obj.metadata.deletion_timestamp is None:
        return
    if obj.metadata.finalizers:
        yield f"it is terminating, and waits for the finalizers {excerpt(', '.join(obj.metadata.finalizers), 300)}"
    else:
        yield "it is terminating"


def _obstacles(view: StatusView) -> Iterator[str]:
    if view.spec.get("paused") is True:
        yield "it is paused (spec.paused)"
    if view.spec.get("suspend") is True:
        yield "it is suspended (spec.suspend)"
    if mapping(view.spec.get("updateStrategy")).get("type") == "OnDelete":
        yield "its update strategy is OnDelete, so a pod is updated only after someone has deleted it"
    if view.is_outdated(view.status):
        yield f"its controller has not observed generation {view.metadata['generation']} yet"


def _status(view: StatusView) -> Iterator[str]:
    if view.status.get("phase"):
        yield f"its phase is {excerpt(str(view.status['phase']))}{explanation(view.status)}"
    counters = {"spec.replicas": view.spec.get("replicas"), **view.status}
    counters.pop("observedGeneration", None)
    if shown := [f"{name}={value}" for name, value in counters.items() if type(value) is int]:
        yield excerpt(", ".join(shown), 300)
    for condition in view.conditions:
        state = excerpt(f"{condition.get('type')}={condition.get('status')}")
        has_own_generation = "observedGeneration" in condition
        age = " for an older generation" if has_own_generation and view.is_outdated(condition) else ""
        yield f"{state}{age}{explanation(condition)}"


def _where_to_look(view: StatusView) -> Iterator[str]:
    """Point to a workload's pods, because only their status shows an image that cannot be pulled or a crash loop."""
    labels = mapping(mapping(view.spec.get("selector")).get("matchLabels"))
    if labels and "template" in view.spec and not view.terminating:
        selector = ",".join(f"{key}={value}" for key, value in labels.items())
        command = ["kubectl", "describe", "pods", "-n", str(view.metadata.get("namespace")), "-l", selector]
        yield f"for the state of its pods, run `{excerpt(shlex.join(command), 1000)}`"
