"""Chooses the resources in which to look for each error."""

from collections.abc import Sequence

from attrs import Factory, define

from informer._cli.diagnosis import mentions
from informer._cli.diagnosis.clues import Clues
from informer._cli.diagnosis.evidence import About
from informer._client.discovery import Kind
from informer._core.resource import Resource, built_in_kind


@define
class Plan:
    """Which errors to search for in which resources.

    Attributes:
        errors: For each resource, its errors and how well the kind in each error matches the resource.
        missing: The kinds that errors name but the cluster does not have.
        elsewhere: The resources that errors name, other than the RESOURCE that the user gave.
        everywhere: Whether all custom resources are searched, because an error names no kind that the cluster has.
    """

    errors: dict[Resource, list[tuple[Clues, About]]] = Factory(dict)
    missing: list[str] = Factory(list)
    elsewhere: list[Resource] = Factory(list)
    everywhere: bool = False

    @classmethod
    def for_cluster(cls, errors: Sequence[Clues], kinds: Sequence[Kind]) -> Plan:
        """Assign each error to the resources of its kind.

        If the error names no kind, assign it to all custom resources. Do the same if the cluster lacks the kind,
        because a Go type may be named differently from its kind.

        A kind that the log record only mentions is searched in addition and never instead, because the record may
        mention it for another reason, as in `cannot create deployments.apps: <the error>`.
        """
        plan = cls()
        for clues in errors:
            places = _called(kinds, clues.kind, clues.version, clues.group)
            if not places:
                plan.everywhere = True
                hinted = _called(kinds, "" if clues.kind else clues.controller or _kind_of_struct(clues))
                other = About.ANOTHER_KIND if clues.kind else About.ANY_KIND
                places = {one: hinted.get(one, other) for one in _resources(kinds) if not built_in_kind(one)}
                if (name := clues.kind or clues.controller) and not hinted and name not in plan.missing:
                    plan.missing.append(name)
            for resource, about in _mentioned(clues, kinds).items():
                if places.get(resource) is not About.THIS_KIND:
                    places[resource] = about
            for resource, about in places.items():
                plan.errors.setdefault(resource, []).append((clues, about))
        return plan

    @classmethod
    def for_resource(cls, errors: Sequence[Clues], resource: Resource, kinds: Sequence[Kind]) -> Plan:
        """Assign all errors to the RESOURCE that the user gave, but flag those that name another kind of the cluster."""
        plan = cls({resource: []})
        for clues in errors:
            others = {} if is_named(resource, clues) else _called(kinds, clues.kind, clues.version, clues.group)
            others = {one: about for one, about in others.items() if about is About.THIS_KIND}
            plan.elsewhere += [one for one in others if one not in plan.elsewhere]
            plan.errors[resource].append((clues, About.ANOTHER_KIND if others else About.THIS_KIND))
        return plan


def is_named(resource: Resource, clues: Clues) -> bool:
    """Return whether an error names either this resource or no kind at all."""
    return clues.kind.lower() in {"", resource.kind.lower(), resource.plural}


def _called(kinds: Sequence[Kind], name: str, version: str = "", group: str = "") -> dict[Resource, About]:
    """Return the resources with the given kind or plural, in the given version if the API server has it."""
    named = [kind for kind in kinds if name and kind.is_called(name.lower()) and group in {"", kind.group}]
    exact = [kind for kind in named if version in {"", kind.version}]
    resources = _resources(exact or named)
    return dict.fromkeys(resources, About.THIS_KIND if len(resources) == 1 and (exact or group) else About.THIS_NAME)


def _mentioned(clues: Clues, kinds: Sequence[Kind]) -> dict[Resource, About]:
    """Return the resources that the log records of an error mention outside the error message."""
    resources: dict[Resource, About] = {}
    for named in mentions.with_mentioned_kinds(clues, kinds):
        resources |= _called(kinds, named.kind or named.controller, group=named.group)
    return resources


def _kind_of_struct(clues: Clues) -> str:
    """Infer the kind from a Go struct name, such as `Shop` from `ShopSpec.spec.size`.

    Return "" for `ShopSpec.spec.template.spec.size`, where the struct is embedded in another kind.
    """
    names = [name for name in clues.trail if name and not name[0].isupper()]
    for part in ("spec", "status"):
        if clues.struct.endswith(part.title()) and len(names) == 1 + (names[:1] == [part]):
            return clues.struct.removesuffix(part.title())
    return clues.struct if names in (["spec"], ["status"]) else ""


def _resources(kinds: Sequence[Kind]) -> Sequence[Resource]:
    """Return each resource once, in the first version that discovery lists, which is the preferred one."""
    first: dict[tuple[str, str], Resource] = {}
    for kind in kinds:
        try:
            first.setdefault((kind.group, kind.plural), kind.resource())
        except ValueError:
            continue  # Its name cannot be used in a request path.
    return [*first.values()]
