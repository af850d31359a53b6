"""The volumes that have to be detached from a node before it is switched off: all but those of the pods that stay.

A volume leaves the node's `status.volumesAttached` when its detach begins. Only its VolumeAttachment tells when that is over.
"""

from __future__ import annotations

import asyncio
import hashlib
import logging
import math
from collections.abc import Set
from typing import Any, Final

from attrs import define, field, frozen

from eviction.decide.pods import read
from eviction.drains.objects import Node
from eviction.drains.send.requests import Client, list_objects, read_object
from informer.core.errors import ApiError, is_gone
from informer.core.resource import Resource

_log = logging.getLogger("eviction.drain")

ATTACHMENTS: Final = Resource("storage.k8s.io", "v1", "volumeattachments", kind="VolumeAttachment", namespaced=False)
CLAIMS: Final = Resource("", "v1", "persistentvolumeclaims", kind="PersistentVolumeClaim")
VOLUMES: Final = Resource("", "v1", "persistentvolumes", kind="PersistentVolume", namespaced=False)

_NODES_AT_ONCE: Final = 4
_CSI: Final = "kubernetes.io/csi/"


@frozen
class Attached:
    """The volumes on a node that are not known to belong to a pod that stays.

    Attributes:
        names: Of their PersistentVolumes, or else as the node's status has them.
        may_stay: So many of them can belong to pods that stay, whose claims may not be read.
        refusal: The answer to that read.
    """

    names: tuple[str, ...] = ()
    may_stay: int = 0
    refusal: ApiError | None = None


@define(eq=False)
class Attachments:
    """Finds VolumeAttachments. The server cannot select them by node, so one list of them all serves many nodes.

    Attributes:
        client: Sends the requests.
        refusal: Why they may not be listed; None if they may.
        slots: Limits the nodes that look for volumes at a time. If that hangs, evictions go on.
    """

    client: Client
    refusal: ApiError | None = None
    slots: asyncio.Semaphore = field(factory=lambda: asyncio.Semaphore(_NODES_AT_ONCE))
    _by_node: dict[str, set[str]] = field(factory=dict)
    _listed_at: float = -math.inf
    _warned: bool = False
    _lock: asyncio.Lock = field(factory=asyncio.Lock)

    async def names(self, node: str, *, since: float) -> set[str]:
        """Return those that a node had at some time after `since`; none if they may not be listed."""
        async with self._lock:
            if self._listed_at <= since:
                began, refusal, found = asyncio.get_running_loop().time(), None, dict[str, set[str]]()
                try:
                    async for one in list_objects(self.client, ATTACHMENTS):
                        found.setdefault(read(one, "spec", "nodeName"), set()).add(one.name)
                except ApiError as error:
                    refusal = _lasting(error)
                self._listed_at, self.refusal, self._by_node = began, refusal, found
            return set(self._by_node.get(node, ()))

    async def volume_of(self, name: str) -> str | None:
        """Return the volume of an attachment as it is now; None if that is gone."""
        found = [one async for one in list_objects(self.client, ATTACHMENTS, f"metadata.name={name}")]  # needs no `get`
        return next((read(one, "spec", "source", "persistentVolumeName") or name for one in found), None)

    def warn_if_refused(self) -> None:
        """Say once what the missing right would buy."""
        if self.refusal is not None and self.refusal.status == 403 and not self._warned:
            self._warned = True
            benefit = "a drain would wait until volumes are detached, and not only until that has begun"
            _log.warning("with the right to list volumeattachments, %s (%s)", benefit, self.refusal)


@define(eq=False)
class NodeVolumes:
    """Follows the volumes of one node through its drain."""

    _attachments: Attachments
    _began: float
    _seen: set[str] = field(factory=set)  # attachments that may still exist
    _in_use: set[str] = field(factory=set)  # all that the node's status has had
    _listed: bool = False
    _claims: dict[tuple[str, str], set[str]] = field(factory=dict)  # the names that the volume of each goes by

    def on_node(self, node: Node) -> None:
        """Remember the volumes in a node's status, since they leave it too early."""
        self._seen |= _in_status(node).keys()
        self._in_use |= _in_status(node).keys()

    async def attached(self, node: Node, staying: Set[tuple[str, str]], going: Set[tuple[str, str]]) -> Attached:
        """Return what is attached now, given the claims of the pods that stay and of those that had to go.

        Raises:
            ApiError: A request failed, and is worth repeating.
        """
        async with self._attachments.slots:
            found = await self._find(node)
            return await self._without_staying(found, node, staying, len(going - staying))

    async def _find(self, node: Node) -> dict[str, str]:
        """Return the attached volumes, by the name of their attachment."""
        attachments, found = self._attachments, _in_status(node)
        if not self._listed:
            self._seen |= await attachments.names(node.metadata.name, since=self._began)
            self._listed = attachments.refusal is None
        for name in sorted(self._seen) if self._listed else ():
            if (volume := await attachments.volume_of(name)) is not None:
                found[name] = volume
            else:
                self._seen.discard(name)
        if self._seen:
            attachments.warn_if_refused()
        return found

    async def _without_staying(
        self, found: dict[str, str], node: Node, staying: Set[tuple[str, str]], going: int
    ) -> Attached:
        unknown, refusal, in_use = 0, None, set(self._in_use)
        for claim in staying if found else ():
            try:
                stays = await self._names_of(claim, node.metadata.name)
            except ApiError as error:
                if not is_gone(_lasting(error)):
                    unknown, refusal = unknown + 1, error
                continue
            found = {name: volume for name, volume in found.items() if stays.isdisjoint((name, volume))}
            in_use -= stays
        # A claim that may not be read need not have an attached volume: NFS has none. So each claim of a pod that had to go is
        # taken to have one first. A volume that has left the node's status is being detached, whoever had it.
        may_stay = min(unknown, max(0, len(in_use) - going), len(found.keys() & _in_status(node).keys()))
        return Attached(tuple(sorted(found.values())), may_stay, refusal)

    async def _names_of(self, claim: tuple[str, str], node: str) -> set[str]:
        if claim not in self._claims:
            client = self._attachments.client
            if not (name := read(await read_object(client, CLAIMS, *claim), "spec", "volumeName")):
                return set()
            csi: Any = read(await read_object(client, VOLUMES, None, name), "spec", "csi") or {}
            self._claims[claim] = {name, _attachment_name(csi.get("driver", ""), csi.get("volumeHandle", ""), node)}
        return self._claims[claim]


def _in_status(node: Node) -> dict[str, str]:
    """Return the volumes in a node's status, by the name that their attachment has."""
    found = {}
    for volume in node.status.volumes_attached or ():
        driver, _, handle = volume.name.removeprefix(_CSI).partition("^")
        found[_attachment_name(driver, handle, node.metadata.name)] = volume.name
    return found


def _attachment_name(driver: str, handle: str, node: str) -> str:
    """As `getAttachmentName` in pkg/volume/csi of kubernetes/kubernetes, by which the kubelet finds it too."""
    return f"csi-{hashlib.sha256(f'{handle}{driver}{node}'.encode()).hexdigest()}"


def _lasting(error: ApiError) -> ApiError:
    """Return an error that says "no right" or "no such thing", and raise any other."""
    if error.status not in (403, 404):
        raise error
    return error
