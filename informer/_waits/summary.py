"""Describes what an object is waiting for. Conditions can therefore return a plain bool, and still explain a timeout."""

from collections.abc import Iterator

from informer._core.invalid.problems import excerpt
from informer._core.objects import KubeObject
from informer._core.resource import Resource
from informer._models.status import StatusView, explanation, mapping, mappings

_MAX_NOTES = 20


def summarize(obj: KubeObject, resource: Resource) -> str:
    """Return one line about an object's progress. It starts with the causes that only a person can remove."""
    if resource.sensitive:
        details = ["its status is not shown, because the resource is sensitive"]
        return "; ".join([*_deletion(obj), *details])
    view = StatusView.of(obj)
    notes = [*_deletion(obj), *_obstacles(view), *_initialization(view), *view.container_problems(), *_status(view)]
    return "; ".join([*(notes[:_MAX_NOTES] or ["it has no status"]), *view.where_to_look()])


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
    elif view.kind == "StatefulSet" and _update_is_blocked(view):
        yield "its update waits until every pod is Ready, so after a rollback or a fix, delete the broken pod"
    if view.is_rolling_back_partition:
        yield (
            f"if a rollback has left a pod of another revision below its partition ({view.partition}), delete that pod"
            " or lower the partition"
        )
    if view.condition("FailureTarget").get("status") == "True" and not view.condition("Failed"):
        yield "it will fail once its pods have terminated"
    if view.is_outdated(view.status):
        yield f"its controller has not observed generation {view.metadata['generation']} yet"


def _update_is_blocked(view: StatusView) -> bool:
    """Return whether a StatefulSet has old pods, and a pod that keeps it from replacing them (kubernetes#67250)."""
    ordered = view.spec.get("podManagementPolicy") != "Parallel"
    return ordered and max(view.count("updatedReplicas"), view.count("readyReplicas")) < view.count("replicas")


def _initialization(view: StatusView) -> Iterator[str]:
    if view.status.get("phase") == "Pending":
        for container in mappings(view.status.get("initContainerStatuses")):
            if "running" in mapping(container.get("state")):
                yield f"init container {excerpt(str(container.get('name')))} is running"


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
