"""A garbage collector that deletes cloud machines whose NodePool no longer exists.

Deleting orphans is only safe if the collector can see every owner, so it takes two
precautions:

* It reads with `require_complete=True`, which raises if a NodePool is quarantined or
  could not be identified, and if the cache could be far behind.
* Even a complete cache lags slightly, so it asks the API server before each deletion.
"""

import logging
from collections.abc import Iterable, Sequence
from typing import Any, Protocol

from attrs import frozen
from kubernetes_asyncio.client import ApiClient, CustomObjectsApi

from informer import (
    IncompleteError,
    KubeObject,
    NotSyncedError,
    Resource,
    SharedInformer,
)

log = logging.getLogger("collector")

NODEPOOLS = Resource("hypershift.openshift.io", "v1beta1", "nodepools", kind="NodePool")


@frozen
class Machine:
    """A cloud machine that is tagged with the NodePool that owns it."""

    id: str
    pool_namespace: str
    pool_name: str
    pool_uid: str


class Cloud(Protocol):
    """The API of the cloud provider."""

    async def machines(self) -> Sequence[Machine]:
        """Return all machines."""

    async def remove(self, machine: Machine) -> None:
        """Delete a machine permanently."""


async def collect(
    api: ApiClient, pools: SharedInformer[KubeObject], cloud: Cloud
) -> Sequence[Machine]:
    """Delete orphaned machines and return them, if the cache is complete."""
    # List the machines first, so that each is older than our view of the NodePools.
    machines = await cloud.machines()
    try:
        orphans = _without_owner(pools.lister.list(require_complete=True), machines)
    except (IncompleteError, NotSyncedError) as error:
        log.warning("nothing is collected: %s", error)
        return []
    removed = []
    for machine in orphans:
        try:
            if await _owner_exists(api, machine):
                continue
            await cloud.remove(machine)
        except Exception:  # one machine must not hold up the others
            log.exception("machine %s: left for the next collection", machine.id)
            continue
        log.info(
            "machine %s: removed, its pool %s/%s is gone",
            machine.id,
            machine.pool_namespace,
            machine.pool_name,
        )
        removed.append(machine)
    return removed


def _without_owner(
    pools: Iterable[KubeObject], machines: Iterable[Machine]
) -> Sequence[Machine]:
    alive = {pool.uid for pool in pools}
    return [machine for machine in machines if machine.pool_uid not in alive]


async def _owner_exists(api: ApiClient, machine: Machine) -> bool:
    # An empty list proves that the NodePool is gone. A 404 could come from a proxy.
    pools: dict[str, Any] = await CustomObjectsApi(api).list_namespaced_custom_object(
        NODEPOOLS.group,
        NODEPOOLS.version,
        machine.pool_namespace,
        NODEPOOLS.plural,
        field_selector=f"metadata.name={machine.pool_name}",
    )
    return any(pool["metadata"]["uid"] == machine.pool_uid for pool in pools["items"])
