"""The `status` that the API server gives a new object of a built-in kind, as observed on Kubernetes 1.34."""

from collections.abc import Mapping
from typing import Any, Final

from informer._core.resource import Resource
from informer._models.values.quantity import Quantity

_NODE_INFO: Final = (
    *("architecture", "bootID", "containerRuntimeVersion", "kernelVersion", "kubeProxyVersion", "kubeletVersion"),
    *("machineID", "operatingSystem", "osImage", "systemUUID"),
)
_CONSTANT: Final[Mapping[tuple[str, str], Mapping[str, Any]]] = {
    ("", "namespaces"): {"phase": "Active"},
    ("", "nodes"): {"daemonEndpoints": {"kubeletEndpoint": {"Port": 0}}, "nodeInfo": dict.fromkeys(_NODE_INFO, "")},
    ("", "persistentvolumeclaims"): {"phase": "Pending"},
    ("", "replicationcontrollers"): {"replicas": 0},
    ("", "resourcequotas"): {},
    ("", "services"): {"loadBalancer": {}},
    ("apps", "daemonsets"): dict.fromkeys(
        ("currentNumberScheduled", "numberMisscheduled", "desiredNumberScheduled", "numberReady"), 0
    ),
    ("apps", "deployments"): {},
    ("apps", "replicasets"): {"replicas": 0},
    ("apps", "statefulsets"): {"replicas": 0, "availableReplicas": 0},
    ("batch", "cronjobs"): {},
    ("batch", "jobs"): {},
    ("networking.k8s.io", "ingresses"): {"loadBalancer": {}},
    ("policy", "poddisruptionbudgets"): dict.fromkeys(
        ("disruptionsAllowed", "currentHealthy", "desiredHealthy", "expectedPods"), 0
    ),
}


def initial_status(resource: Resource, obj: Mapping[str, Any]) -> Mapping[str, Any] | None:
    """Return the status of an object that has just been created, or None if its kind has no known initial status."""
    created = obj["metadata"]["creationTimestamp"]
    match resource.group, resource.plural:
        case "", "pods":
            return _of_pod(obj.get("spec") or {}, created)
        case "", "persistentvolumes":
            return {"phase": "Pending", "lastPhaseTransitionTime": created}
    return _CONSTANT.get((resource.group, resource.plural))


def _of_pod(spec: Mapping[str, Any], created: str) -> Mapping[str, Any]:
    try:
        status: dict[str, Any] = {"phase": "Pending", "qosClass": _qos_class(spec)}
    except AttributeError, TypeError, ValueError:  # the fake validates no schema, so the spec may be malformed
        return {"phase": "Pending"}
    if spec.get("schedulingGates"):
        gated = {
            "type": "PodScheduled",
            "status": "False",
            "lastProbeTime": None,
            "lastTransitionTime": created,
            "reason": "SchedulingGated",
            "message": "Scheduling is blocked due to non-empty scheduling gates",
        }
        status["conditions"] = [gated]
    return status


def _qos_class(spec: Mapping[str, Any]) -> str:
    """Compute the quality of service class from the CPU and memory of the containers."""
    amounts = []
    for container in (*(spec.get("containers") or ()), *(spec.get("initContainers") or ())):
        resources = container.get("resources") or {}
        limits = resources.get("limits") or {}
        requests = limits | (resources.get("requests") or {})  # a request defaults to its limit
        for name in ("cpu", "memory"):
            amounts.append((Quantity(requests.get(name, 0)), Quantity(limits.get(name, 0))))  # noqa: PERF401
    if not any(request or limit for request, limit in amounts):
        return "BestEffort"
    return "Guaranteed" if all(request == limit != 0 for request, limit in amounts) else "Burstable"
