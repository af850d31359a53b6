"""How built-in kinds differ from each other and from custom resources, as observed on Kubernetes 1.34."""

import base64
import re
from collections.abc import Callable, Iterable, Mapping, Set
from datetime import UTC, datetime
from typing import Any, Final

from attrs import evolve, frozen

from informer._core.resource import Resource, built_in_kind
from informer.testing._apiserver.metadata_rules import DNS_LABEL, PATH_SEGMENT, SERVICE_NAME, SUBDOMAIN, Syntax

type Object = dict[str, Any]

_BASE64: Final = re.compile(r"(?:[A-Za-z0-9+/]{4})*+(?:[A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?")
_MICRO_TIME: Final = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{6}(Z|[+-]\d\d:\d\d)")


class DecodeError(ValueError):
    """A field's value cannot be decoded into the Go type that the kind declares for it."""


@frozen(kw_only=True)
class BuiltIn:
    """The API server's rules for one built-in kind.

    Attributes:
        status: Whether the kind has a `status` subresource.
        scale: Whether the kind has a `scale` subresource.
        generation: Whether a change of the spec increments `metadata.generation`.
        needs_version: Whether a PUT without `metadata.resourceVersion` is rejected.
        put_creates: Whether a PUT creates an object that does not exist.
        delete_returns_object: Whether a DELETE returns the object instead of a Status.
        collected: Whether the kind supports garbage collection, so that `propagationPolicy` has an effect.
        names: The syntax of valid object names.
        finalizers_need_domain: Whether a finalizer without a domain prefix, such as `cleanup`, is rejected.
        selectable: The fields that `fieldSelector` supports in addition to name and namespace.
        decode: Normalizes an object in place to its stored form, or raises `DecodeError`.
        validate: Yields a (field path, message) pair for each problem of a decoded object.
    """

    status: bool = True
    scale: bool = False
    generation: bool = False
    needs_version: bool = False
    put_creates: bool = False
    delete_returns_object: bool = False
    collected: bool = True
    names: Syntax = SUBDOMAIN
    finalizers_need_domain: bool = True
    selectable: Set[str] = frozenset()
    decode: Callable[[Object], None] = lambda _obj: None
    validate: Callable[[Mapping[str, Any]], Iterable[tuple[str, str]]] = lambda _obj: ()


def built_in(resource: Resource) -> BuiltIn | None:
    """Return the rules of a built-in kind, or None for a custom resource. Kinds not in `_KINDS` get the defaults."""
    if "." in resource.group and not built_in_kind(resource):
        return None
    return _KINDS.get((resource.group, resource.plural), BuiltIn())


def _decode_secret(secret: Object) -> None:
    """Merge the write-only field `stringData` into `data`, and default the Secret's type."""
    data, texts = secret.pop("data", None) or {}, secret.pop("stringData", None) or {}
    maps = isinstance(data, dict) and isinstance(texts, dict)
    if texts and not (maps and all(isinstance(text, str | None) for text in texts.values())):
        raise DecodeError("json: cannot unmarshal into Go struct field Secret.stringData of type string")
    for value in data.values() if isinstance(data, dict) else ():
        _require_base64(value)
    for key, text in texts.items():
        data[key] = base64.b64encode((text or "").encode(errors="replace")).decode()
    secret |= ({"data": data} if data else {}) | {"type": secret.pop("type", None) or "Opaque"}


def _require_base64(value: object) -> None:
    """Validate like Go's `base64.StdEncoding`, which requires padding and ignores line breaks."""
    if not isinstance(value, str | None):
        kind = {bool: "bool", dict: "object", list: "array"}.get(type(value), "number")
        raise DecodeError(f"json: cannot unmarshal {kind} into Go struct field Secret.data of type []uint8")
    text = (value or "").replace("\n", "").replace("\r", "")
    valid = _BASE64.match(text)
    assert valid
    if valid.end() < len(text):
        illegal = re.search(r"[^A-Za-z0-9+/=]", text)
        raise DecodeError(f"illegal base64 data at input byte {illegal.start() if illegal else valid.end()}")


def _with_condition_time(name: str) -> Callable[[Object], None]:
    """Return a decoder that adds a time to each condition as null, because Go's `omitempty` keeps a zero time."""

    def decode(obj: Object) -> None:
        match obj:
            case {"status": {"conditions": list(conditions)}}:
                for condition in conditions:
                    if isinstance(condition, dict):
                        condition.setdefault(name, None)

    return decode


def _decode_pod(pod: Object) -> None:
    """Complete the conditions, and default `dnsPolicy`, by which `pods_to_evict` recognizes a dict as a whole pod."""
    _with_condition_time("lastProbeTime")(pod)
    spec = pod.get("spec")
    if isinstance(spec, dict) and spec.get("dnsPolicy") in (None, ""):
        spec["dnsPolicy"] = "ClusterFirst"


_LEASE_SPEC: Final = ("holderIdentity", "leaseDurationSeconds", "acquireTime", "renewTime", "leaseTransitions")


def _decode_lease(lease: Object) -> None:
    given = lease.get("spec") or {}
    spec = lease["spec"] = {name: given[name] for name in _LEASE_SPEC if given.get(name) is not None}
    for name in ("acquireTime", "renewTime"):
        if name in spec:
            spec[name] = _micro_time(f"v1.LeaseSpec.{name[0].upper()}{name[1:]}", spec[name])
    for name in ("leaseDurationSeconds", "leaseTransitions"):
        if name in spec and type(spec[name]) is not int:
            raise DecodeError(f"v1.LeaseSpec.{name[0].upper()}{name[1:]}: can not decode {spec[name]!r} as int")


def _micro_time(path: str, text: object) -> str:
    """Normalize a `metav1.MicroTime` to UTC. Like the real server, require exactly six fractional digits."""
    if not isinstance(text, str) or not _MICRO_TIME.fullmatch(text):
        raise DecodeError(f'{path}: parsing time "{text}" as "2006-01-02T15:04:05.000000Z07:00": cannot parse')
    return datetime.fromisoformat(text).astimezone(UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")


def _validate_lease(lease: Mapping[str, Any]) -> Iterable[tuple[str, str]]:
    spec = lease.get("spec") or {}
    if (seconds := spec.get("leaseDurationSeconds")) is not None and seconds <= 0:
        yield "spec.leaseDurationSeconds", f"{seconds}: must be greater than 0"
    if (transitions := spec.get("leaseTransitions")) is not None and transitions < 0:
        yield "spec.leaseTransitions", f"{transitions}: must be greater than or equal to 0"


# An Event's fields in the order of the Go struct. `_EVENT_EMPTY` has the fields that are serialized even when empty.
_EVENT: Final = (
    *("involvedObject", "reason", "message", "source", "firstTimestamp", "lastTimestamp", "count", "type", "eventTime"),
    *("series", "action", "related", "reportingComponent", "reportingInstance"),
)
_EVENT_EMPTY: Final[Mapping[str, Any]] = {
    "involvedObject": {},
    "source": {},
    "firstTimestamp": None,
    "lastTimestamp": None,
    "eventTime": None,
    "reportingComponent": "",
    "reportingInstance": "",
}
_REFERENCE: Final = ("kind", "namespace", "name", "uid", "apiVersion", "resourceVersion", "fieldPath")


def _decode_event(event: Object) -> None:
    found: Object = {name: event.pop(name, None) or _EVENT_EMPTY.get(name) for name in _EVENT}
    found["involvedObject"] = {
        name: found["involvedObject"][name] for name in _REFERENCE if found["involvedObject"].get(name)
    }
    if found["eventTime"]:
        found["eventTime"] = _micro_time("v1.Event.EventTime", found["eventTime"])
    event |= {name: value for name, value in found.items() if value is not None or name in _EVENT_EMPTY}


def _validate_event(event: Mapping[str, Any]) -> Iterable[tuple[str, str]]:
    """Require an Event to be in its involved object's namespace, or in `default` if that object is cluster-scoped."""
    about = event["involvedObject"].get("namespace", "")
    if (about or "default") != event["metadata"].get("namespace"):
        yield "involvedObject.namespace", f'"{about}": does not match event.namespace'


def duplicate_ports(value: Any, path: str = "") -> Iterable[tuple[str, str]]:
    """Yield field path and name of each port that has the name of an earlier one in its list."""
    if isinstance(value, dict):
        for name, part in value.items():
            yield from duplicate_ports(part, f"{path}.{name}" if path else name)
    elif isinstance(value, list):
        names = [item.get("name") if isinstance(item, dict) else None for item in value]
        for index, (item, name) in enumerate(zip(value, names, strict=True)):
            if path.endswith(".ports") and name and name in names[:index]:
                yield f"{path}[{index}].name", name
            yield from duplicate_ports(item, f"{path}[{index}]")


_POD_FIELDS: Final = frozenset(
    {
        "spec.nodeName",
        "spec.restartPolicy",
        "spec.schedulerName",
        "spec.serviceAccountName",
        "spec.hostNetwork",
        "status.phase",
        "status.podIP",
        "status.podIPs",
        "status.nominatedNodeName",
    }
)
_EVENT_FIELDS: Final = frozenset(
    {
        *(f"involvedObject.{name}" for name in ("kind", "namespace", "name", "uid", "apiVersion")),
        *("involvedObject.resourceVersion", "involvedObject.fieldPath"),
        *("reason", "reportingComponent", "source", "type"),
    }
)
_RBAC: Final = BuiltIn(names=PATH_SEGMENT, status=False, put_creates=True)
_EVENTS: Final = BuiltIn(status=False, put_creates=True, collected=False, selectable=_EVENT_FIELDS)
_CORE_EVENTS: Final = evolve(
    _EVENTS, names=PATH_SEGMENT, finalizers_need_domain=False, decode=_decode_event, validate=_validate_event
)
_WORKLOAD: Final = BuiltIn(generation=True)

_KINDS: Final[Mapping[tuple[str, str], BuiltIn]] = {
    ("", "configmaps"): BuiltIn(status=False),
    ("", "endpoints"): BuiltIn(status=False, put_creates=True),
    ("", "events"): _CORE_EVENTS,
    ("", "namespaces"): BuiltIn(names=DNS_LABEL, delete_returns_object=True, selectable={"status.phase"}),
    ("", "nodes"): BuiltIn(selectable={"spec.unschedulable"}, decode=_with_condition_time("lastHeartbeatTime")),
    ("", "persistentvolumeclaims"): BuiltIn(delete_returns_object=True),
    ("", "persistentvolumes"): BuiltIn(delete_returns_object=True),
    ("", "pods"): BuiltIn(generation=True, delete_returns_object=True, selectable=_POD_FIELDS, decode=_decode_pod),
    ("", "replicationcontrollers"): BuiltIn(scale=True, generation=True, selectable={"status.replicas"}),
    ("", "resourcequotas"): BuiltIn(delete_returns_object=True),
    ("", "secrets"): BuiltIn(status=False, selectable={"type"}, decode=_decode_secret),
    ("", "serviceaccounts"): BuiltIn(delete_returns_object=True, status=False),
    ("", "services"): BuiltIn(
        names=SERVICE_NAME, delete_returns_object=True, selectable={"spec.clusterIP", "spec.type"}
    ),
    ("apps", "daemonsets"): _WORKLOAD,
    ("apps", "deployments"): evolve(_WORKLOAD, scale=True),
    ("apps", "replicasets"): BuiltIn(scale=True, generation=True, selectable={"status.replicas"}),
    ("apps", "statefulsets"): evolve(_WORKLOAD, scale=True, names=DNS_LABEL),
    ("batch", "cronjobs"): _WORKLOAD,
    ("batch", "jobs"): BuiltIn(generation=True, selectable={"status.successful"}),
    ("coordination.k8s.io", "leases"): BuiltIn(
        status=False,
        needs_version=True,
        put_creates=True,
        finalizers_need_domain=False,
        decode=_decode_lease,
        validate=_validate_lease,
    ),
    ("discovery.k8s.io", "endpointslices"): BuiltIn(status=False, generation=True),
    ("events.k8s.io", "events"): _EVENTS,
    ("networking.k8s.io", "ingresses"): _WORKLOAD,
    ("networking.k8s.io", "networkpolicies"): BuiltIn(status=False, generation=True),
    ("policy", "poddisruptionbudgets"): BuiltIn(
        names=PATH_SEGMENT, finalizers_need_domain=False, generation=True, needs_version=True
    ),
    ("rbac.authorization.k8s.io", "clusterrolebindings"): _RBAC,
    ("rbac.authorization.k8s.io", "clusterroles"): _RBAC,
    ("rbac.authorization.k8s.io", "rolebindings"): _RBAC,
    ("rbac.authorization.k8s.io", "roles"): _RBAC,
    ("scheduling.k8s.io", "priorityclasses"): BuiltIn(status=False, generation=True),
    ("storage.k8s.io", "storageclasses"): BuiltIn(delete_returns_object=True, status=False),
}
