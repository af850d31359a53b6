"""The subresource `scale`: an object's replicas, read and written as a Scale of autoscaling/v1."""

from collections.abc import Mapping
from typing import Any, Final

from informer._core.resource import Resource
from informer.testing._apiserver import api_errors, patches
from informer.testing._apiserver.history import Key, Stored
from informer.testing._apiserver.objects import Object, Objects, Served, WriteOptions

SCALES: Final = Resource("autoscaling", "v1", "scales", kind="Scale")

_METADATA: Final = ("name", "namespace", "uid", "resourceVersion", "creationTimestamp")
_OPERATORS: Final = {"In": "{} in ({})", "NotIn": "{} notin ({})", "Exists": "{}", "DoesNotExist": "!{}"}


def read(served: Served, stored: Stored) -> Object:
    """Return the Scale of an object."""
    spec, status = stored.tree.get("spec") or {}, stored.tree.get("status") or {}
    replicas = spec.get("replicas", 1 if served.built_in else 0)
    selector = selector_text(spec.get("selector") or {}) if served.built_in else ""
    return {
        "kind": SCALES.kind,
        "apiVersion": SCALES.api_version,
        "metadata": {name: stored.metadata[name] for name in _METADATA if name in stored.metadata},
        "spec": {"replicas": replicas} if replicas else {},
        "status": {"replicas": status.get("replicas", 0)} | ({"selector": selector} if selector else {}),
    }


def patch(objects: Objects, served: Served, key: Key, change: patches.Patch, options: WriteOptions) -> Object:
    """Patch the Scale of an object, and return the new one."""
    return update(objects, served, key, patches.patched(read(served, served.get(key)), change), options)


def update(objects: Objects, served: Served, key: Key, scale: Mapping[str, Any], options: WriteOptions) -> Object:
    """Copy `spec.replicas` from a Scale to its object, and return the new Scale.

    The Scale's UID and resource version are preconditions, if it has them.
    """
    meta, spec = scale.get("metadata") or {}, scale.get("spec") or {}
    objects.check_key(key, meta)
    replicas = spec.get("replicas") or 0 if isinstance(spec, dict) else spec
    if type(replicas) is not int:
        text = "json: cannot unmarshal into Go struct field ScaleSpec.spec.replicas of type int32"
        raise api_errors.invalid(SCALES, key[1], SCALES.kind, [("patch", "Invalid value", text)])
    if replicas < 0:
        fault = ("spec.replicas", "Invalid value", f"{replicas}: must be greater than or equal to 0")
        raise api_errors.invalid(SCALES, key[1], SCALES.kind, [fault])
    uid = served.get(key).metadata.get("uid", "")
    if (meta.get("uid") or uid) != uid:
        why = f"Precondition failed: UID in precondition: {meta['uid']}, UID in object meta: {uid}"
        raise api_errors.conflict(served.resource, key[1], why, kind=f"{served.resource.plural}/scale")
    change = {"metadata": {"resourceVersion": meta.get("resourceVersion")}, "spec": {"replicas": replicas}}
    return read(served, objects.patch(served, key, change, options))


def selector_text(selector: Mapping[str, Any]) -> str:
    """Format a label selector as a string for `kubectl -l`. A ReplicationController's selector is a plain map."""
    labels = selector.get("matchLabels", {} if "matchExpressions" in selector else selector)
    terms = [(name, f"{name}={value}") for name, value in labels.items()]
    for term in selector.get("matchExpressions", ()):
        values = ",".join(sorted(term.get("values") or ()))
        terms.append((term["key"], _OPERATORS[term["operator"]].format(term["key"], values)))
    return ",".join(text for _, text in sorted(terms))
