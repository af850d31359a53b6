from dataclasses import dataclass

from informer import Lister, Metadata


@dataclass
class Spec:
    host: str


@dataclass
class Route:
    metadata: Metadata
    spec: Spec


def keep_published(routes: Lister[Route], published: dict[str, str]) -> dict[str, str]:
    quarantined = {entry.uid for entry in routes.withheld()}
    kept = {uid: host for uid, host in published.items() if uid in quarantined}
    return kept | {route.metadata.uid: route.spec.host for route in routes.list()}


def use_last_valid(routes: Lister[Route]) -> dict[str, str]:
    previous = [routes.last_valid(entry.key) for entry in routes.withheld()]
    served = [route for route in [*previous, *routes.list()] if route is not None]
    return {route.metadata.uid: route.spec.host for route in served}


def stop_if_incomplete(routes: Lister[Route]) -> dict[str, str]:
    complete = routes.list(require_complete=True)  # raises IncompleteError
    return {route.metadata.uid: route.spec.host for route in complete}
