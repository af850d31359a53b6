"""Find the `Resource` for a manifest's `apiVersion` and `kind`, for `Context.resource_for`.

1. `_type_of` validates the two fields.
2. `_discover` looks for the kind in the cached discovery document, and in a recent one if it is missing there.
3. If this reconcile has written the kind's CRD (`_promised_by_crd`), `_discover` polls until the server has
   established it.
"""

import asyncio
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from attrs import evolve

from informer._client.discovery import Kind
from informer._client.discovery_cache import RETRY_SECONDS, DiscoveryCache
from informer._core.errors import ApiError, not_served
from informer._core.objects import KubeObject
from informer._core.resource import Resource
from informer.controller._writes.reconcile_writer import ReconcileWriter

# A single API server establishes a CRD within milliseconds, but several wait five seconds for each other.
_PAUSES_SECONDS = (0.05, 0.1, 0.2, 0.4, 0.8, 1.6, 3.2, 3.2, 3.2)


class _Type(NamedTuple):
    """The group, version and kind that a manifest names."""

    group: str
    version: str
    kind: str


async def resource_for(reconcile: ReconcileWriter, manifest: object) -> Resource:
    """Return the resource that serves a manifest's kind. `Context.resource_for` documents the errors."""
    wanted = _type_of(manifest)
    resource = await _discover(reconcile.writer.discovery, wanted, _promised_by_crd(reconcile, wanted))
    # Discovery cannot know that a custom resource is sensitive. Without that flag, the result would not equal the
    # informer's resource, so a write would neither use that cache nor hide the object's values.
    sensitive = evolve(resource, sensitive=True)
    return sensitive if reconcile.writer.informers_of(sensitive) else resource


def _type_of(manifest: object) -> _Type:
    """Return the type that a manifest names. No error quotes another field, because the manifest may be a Secret."""
    if isinstance(manifest, Mapping):
        api_version, kind = manifest.get("apiVersion"), manifest.get("kind")
    elif hasattr(manifest, "kind"):
        api_version, kind = getattr(manifest, "api_version", None), manifest.kind
    else:
        hint = "; skip the empty documents of a YAML file" if manifest is None else ""
        raise TypeError(
            f"the manifest must be a single object with apiVersion and kind, not {type(manifest).__name__}{hint}"
        )
    for field, value in (("apiVersion", api_version), ("kind", kind)):
        if not value or not isinstance(value, str):
            raise ValueError(f"the manifest's {field} must be a non-empty string")
    assert isinstance(api_version, str)
    assert isinstance(kind, str)
    if (api_version, kind) == ("v1", "List"):
        raise ValueError("a manifest of the kind List has no resource; pass each of its items instead")
    group, _, version = api_version.rpartition("/")
    try:
        Resource(group, version, "any")  # rejects a name that would send the request to another path
    except ValueError:
        raise ValueError(f"the apiVersion {api_version!r:.200} does not have the form 'apps/v1' or 'v1'") from None
    return _Type(group, version, kind)


async def _discover(discovery: DiscoveryCache, wanted: _Type, promised: Resource | None) -> Resource:
    """Look up a kind. If a CRD has `promised` a resource for it, wait until discovery shows exactly that resource."""
    served = await discovery.kinds(wanted.group, wanted.version)
    if promised is not None:
        for pause in _PAUSES_SECONDS:
            if _find(served, wanted.kind) == promised:
                break
            await asyncio.sleep(pause)
            served = await discovery.kinds(wanted.group, wanted.version, max_age_seconds=pause / 2)
    elif _find(served, wanted.kind) is None:
        served = await discovery.kinds(wanted.group, wanted.version, max_age_seconds=RETRY_SECONDS)
    found = _find(served, wanted.kind)
    if found is None:
        raise _missing(wanted, served, has_crd=promised is not None)
    return found


def _find(served: Sequence[Kind], kind: str) -> Resource | None:
    candidates = [one for one in served if one.kind == kind]
    # Several resources can have one kind, like OpenShift's templates and processedtemplates. Only one stores objects.
    best = max(candidates, key=lambda one: "get" in one.verbs, default=None)
    return best.resource() if best else None


def _promised_by_crd(reconcile: ReconcileWriter, wanted: _Type) -> Resource | None:
    """Return the resource that the server will soon serve for a kind, because this reconcile has written its CRD."""
    last_writes = {
        write.key: write.object
        for write in reconcile.writes
        if (write.resource.group, write.resource.plural) == ("apiextensions.k8s.io", "customresourcedefinitions")
    }
    for crd in last_writes.values():
        if crd is not None and _defines(crd, wanted):
            spec = crd["spec"]
            return Resource(
                wanted.group, wanted.version, spec["names"]["plural"], namespaced=spec["scope"] != "Cluster"
            )
    return None


def _defines(crd: KubeObject, wanted: _Type) -> bool:
    spec: Mapping[str, Any] = crd.get("spec") or {}
    if spec.get("group") != wanted.group or spec["names"]["kind"] != wanted.kind:
        return False
    conditions = (crd.get("status") or {}).get("conditions") or ()
    if any((one["type"], one["status"]) == ("NamesAccepted", "False") for one in conditions):
        return False  # its names conflict with those of another CRD, so waiting would not help
    return any(version["name"] == wanted.version and version.get("served") for version in spec["versions"])


def _missing(wanted: _Type, served: Sequence[Kind], *, has_crd: bool) -> ApiError:
    similar = [one.kind for one in served if one.is_called(wanted.kind.lower())]
    if similar:
        hint = f"did you mean {similar[0]}?"
    elif has_crd:
        hint = f"its CRD was not established within {sum(_PAUSES_SECONDS):.0f} s; see the conditions of that CRD"
    elif wanted.kind == "List" or _find(served, wanted.kind.removesuffix("List")):
        hint = "it is a list, so pass each of its items instead, as informer.load_manifests returns them"
    else:
        hint = "check the apiVersion, or install the kind's CRD first"
    api_version = f"{wanted.group}/{wanted.version}".removeprefix("/")
    return not_served(f"the server has no kind {wanted.kind!r:.200} in {api_version}; {hint}")
