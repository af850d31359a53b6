"""Keep an apply from scaling a workload down only because its body has stopped setting `replicas`.

The server would remove the field and default it to 1. The caller may mean that, or may be leaving the field to an
autoscaler that has not scaled yet, so the apply raises and the caller has to choose.
"""

from collections.abc import Collection, Mapping
from typing import Any

from informer._core.objects import KubeObject
from informer._core.resource import Resource
from informer.controller._failures import LeftUnchanged
from informer.controller._writes.managed_fields import BEFORE_FIRST_APPLY, Entry, entries
from informer.controller._writes.noop.merge_patch import value_at

_WORKLOADS = {
    ("apps", "deployments"),
    ("apps", "statefulsets"),
    ("apps", "replicasets"),
    ("", "replicationcontrollers"),
}


def is_omitted(resource: Resource, body: Mapping[str, Any]) -> bool:
    """Return whether a body is that of a workload, and has no `replicas`."""
    return (resource.group, resource.plural) in _WORKLOADS and value_at(body, ("spec", "replicas")) is None


def is_released(obj: KubeObject, manager: str, take_from: Collection[str]) -> bool:
    """Return whether our apply owns `replicas`, once it has taken the fields of the managers in `take_from`."""
    return any(_claims(obj, manager, take_from))


def _claims(obj: KubeObject, manager: str, take_from: Collection[str]) -> list[bool]:
    """Return for each owner of `replicas` whether it would lose the field in our apply."""
    if not entries(obj):
        return [BEFORE_FIRST_APPLY in take_from]

    def is_replaced(entry: Entry) -> bool:
        is_our_apply = (entry.get("manager"), entry.get("operation")) == (manager, "Apply")
        return not entry.get("subresource") and (is_our_apply or entry.get("manager") in take_from)

    owning = [entry for entry in entries(obj) if "f:replicas" in (entry.get("fieldsV1") or {}).get("f:spec", {})]
    return [*map(is_replaced, owning)]


def require_kept(
    resource: Resource, live: KubeObject, manager: str, take_from: Collection[str], *, shared: bool
) -> None:
    """Raise ValueError if an apply that releases `replicas` would stop pods, because no other manager owns the field."""
    count = live.get("spec", {}).get("replicas") or 0
    if count <= 1 or not all(_claims(live, manager, take_from)):
        return
    if shared:  # another shared apply would have the same field manager, so it cannot hold the field
        remedy = (
            "skip this apply if it sets nothing else. Otherwise, read the workload with context.get(), and copy its"
            " spec.replicas and metadata.resourceVersion into the body"
        )
    else:
        remedy = "first apply a body that has only the name and the present value of spec.replicas, with shared=True"
    raise LeftUnchanged(resource, live.key, "would be scaled to one pod").error(
        f"this apply omits spec.replicas, which would scale {resource} {live.key} from {count} pods to one."
        f" If you mean that, set replicas to 1. To leave the field to an autoscaler, {remedy}"
    )
