"""Explains why the API server responds with 404 to an informer's list or watch.

The usual causes are a mistake in the `Resource` and a CRD that is not installed, and the server's response is the same
for both. `NotServedHint` tells them apart from the server's discovery documents. If discovery is unavailable, it falls
back on what is known without a request. A healthy informer never gets here, so hints cost it nothing.
"""

__lazy_modules__ = ["difflib"]  # only a mistake needs it

import asyncio
import difflib
import math
from collections.abc import Iterable, Sequence
from contextlib import suppress

from attrs import define, field, frozen

from informer._client.discovery import Discovery, Kind
from informer._client.http.transport import Transport
from informer._core.errors import ApiError
from informer._core.invalid.problems import excerpt
from informer._core.resource import Resource
lazy from informer import resources

_DISCOVERY_SECONDS = 5.0
"""How long discovery may delay the report of the 404."""
_REUSE_SECONDS = 600.0
"""How long a hint is reused before discovery is read again."""
_SIMILARITY = 0.8
_LISTED_CHARACTERS = 300


@frozen
class _Hint:
    """A sentence to append to a 404 error, and whether it blames the `Resource` and not the cluster."""

    text: str = ""
    blames_resource: bool = False


@define(eq=False)
class NotServedHint:
    """Appends an explanation to the 404 errors of one resource."""

    _api: Transport
    _resource: Resource
    _hint: _Hint = field(default=_Hint(), init=False)
    _expires_at: float = field(default=-math.inf, init=False)

    async def add_to(self, error: ApiError) -> None:
        """Append the explanation to the error's message."""
        now = asyncio.get_running_loop().time()
        if now >= self._expires_at:
            self._hint = await _find_hint(self._api, self._resource)
            self._expires_at = now + _REUSE_SECONDS
        if self._hint.text:
            error.message += f"; {self._hint.text}"
        vars(error)["_blames_resource"] = self._hint.blames_resource


def blames_resource(error: BaseException | None) -> bool:
    """Return whether the hint on an error says that the `Resource` is probably wrong."""
    return getattr(error, "_blames_resource", False)


def similar_plural(plural: str, served: Iterable[str]) -> str | None:
    """Return the served plural that `plural` is probably a misspelling of, or None."""
    return next(iter(difflib.get_close_matches(plural, served, n=1, cutoff=_SIMILARITY)), None)


async def _find_hint(api: Transport, resource: Resource) -> _Hint:
    with suppress(ApiError, TimeoutError):
        async with asyncio.timeout(_DISCOVERY_SECONDS):
            if hint := await _from_discovery(Discovery(api), resource):
                return hint
    return _from_built_in_kinds(resource) or _general_advice(resource)


async def _from_discovery(discovery: Discovery, resource: Resource) -> _Hint | None:
    """Compare the resource with what the server serves. Return None if discovery does not tell."""
    versions = await discovery.versions(resource.group)
    if not versions:
        return _from_built_in_kinds(resource) or _for_missing_group(resource, await discovery.group_names())
    kinds = await discovery.kinds_of((resource.group, version) for version in versions)
    same_plural = [kind for kind in kinds if kind.plural == resource.plural]
    for kind in same_plural:
        if kind.version == resource.version:
            return _for_served_kind(resource, kind)
    if discovery.failures:  # The resource may be in the document that could not be read.
        return None
    if same_plural:
        return _Hint(f"the server serves it only as {_join(kind.full_name for kind in same_plural)}")
    return _for_missing_plural(resource, kinds)


def _for_served_kind(resource: Resource, kind: Kind) -> _Hint:
    if resource.namespaced and not kind.namespaced:
        text = f"{resource} is cluster-scoped: pass namespaced=False to Resource, and no namespace to the informer"
        return _Hint(text, blames_resource=True)
    # The CRD was installed just now, or the 404 came from a proxy. Neither is the caller's mistake.
    return _Hint()


def _for_missing_plural(resource: Resource, kinds: Sequence[Kind]) -> _Hint:
    if hint := _from_built_in_kinds(resource):
        return hint
    named = [kind.plural for kind in kinds if kind.is_called(resource.plural) or resource.plural in kind.short_names]
    if meant := next(iter(named), None) or similar_plural(resource.plural, {kind.plural for kind in kinds}):
        served = _join(kind.full_name for kind in kinds if kind.plural == meant)
        text = f"the server has no {resource.plural!r}, but it serves {served}: check the plural"
        return _Hint(text, blames_resource=True) if named else _for_similar_name(resource, text)
    served = _join(kind.plural for kind in kinds)
    if not _may_be_custom(resource):
        text = f"check the plural and the group, because the {resource.group or 'core'} group has only {served}"
        return _Hint(text, blames_resource=True)
    return _Hint(f"its CRD is not installed: in the group {resource.group}, the server has only {served}")


def _for_missing_group(resource: Resource, groups: Sequence[str]) -> _Hint | None:
    if not groups:  # Every API server has groups, so an empty list means that a proxy hides discovery.
        return None
    text = f"the server has no API group {resource.group}"
    # Unrelated groups often share a long suffix such as `.k8s.io`, so only a near match is worth mentioning.
    if similar := difflib.get_close_matches(resource.group, groups, n=1, cutoff=0.9):
        return _for_similar_name(resource, f"{text}, but it has {excerpt(similar[0])}: check the group")
    if not _may_be_custom(resource):
        return _Hint(f"{text}; write the group in full, as in the objects' apiVersion", blames_resource=True)
    return _Hint(f"its CRD is not installed: {text}")


def _for_similar_name(resource: Resource, text: str) -> _Hint:
    """Add the other explanation to a suspected typo: `tcproutes` resembles `httproutes`, but is a kind of its own."""
    if not _may_be_custom(resource):
        return _Hint(text, blames_resource=True)
    return _Hint(f"{text}. If that is correct, its CRD is not installed or its API is not enabled")


def _may_be_custom(resource: Resource) -> bool:
    """Return whether a CRD could define the resource. Kubernetes requires a dot in the group of a CRD."""
    return "." in resource.group


def _from_built_in_kinds(resource: Resource) -> _Hint | None:
    """Compare the resource with the constants in `informer.resources`, without sending a request.

    If it equals a constant, the hint blames the cluster. If its plural only matches a constant's plural or kind, the
    hint suggests that constant.
    """
    constants: dict[str, Resource] = {name: getattr(resources, name) for name in resources.__all__}
    if _may_be_custom(resource) and all(resource.group != constant.group for constant in constants.values()):
        return None  # A CRD may reuse a built-in plural, such as `services`, in its own group.
    if resource in constants.values():
        return _Hint("this cluster may be too old for that API version, or have it disabled")
    for name, constant in constants.items():
        if resource.plural in {constant.plural, constant.kind.lower()}:
            return _Hint(f"did you mean {constant}, which is informer.resources.{name}?", blames_resource=True)
    return None


def _general_advice(resource: Resource) -> _Hint:
    command = f"kubectl api-resources --api-group={resource.group}"
    return _Hint(f"check the plural and the version against `{command}`; if it is missing there, install its CRD")


def _join(names: Iterable[str]) -> str:
    return excerpt(", ".join(sorted(set(names))), _LISTED_CHARACTERS) or "an empty list of resources"
