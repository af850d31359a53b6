"""A source for a kind that may not be installed: empty until the server has it, and again once it is uninstalled."""

from __future__ import annotations

import asyncio
import builtins
import logging
from collections.abc import AsyncGenerator, AsyncIterator, Mapping, Sequence
from contextlib import AsyncExitStack, aclosing, asynccontextmanager
from typing import Any

from attrs import Factory, define, evolve

from informer.client.discovery import CRDS, document
from informer.client.hints import similar_plural
from informer.client.http.single_request import request
from informer.client.lister_watcher import ApiListerWatcher, CallsApi
from informer.core.errors import ApiError, is_gone, not_served
from informer.core.objects import KubeObject
from informer.core.problems import excerpt
from informer.core.resource import Resource
from informer.health.status import NOT_INSTALLED
from informer.listerwatcher import timeouts
from informer.listerwatcher.protocol import (
    Bookmark,
    Deleted,
    Event,
    Item,
    Items,
    ListOptions,
    OnItem,
    Page,
    WatchOptions,
    Withheld,
)

_log = logging.getLogger("informer.api")

POLL_SECONDS = 15.0
"""Seconds between two requests for a kind that is not installed."""
AGREEMENT_SECONDS = 600.0
AGREEMENT_ANSWERS = 10
"""For so long, and so often in a row, servers must lack the kind before objects that were never deleted count as gone."""
_API_SERVICES = "/apis/apiregistration.k8s.io/v1/apiservices"
_CUSTOM_K8S_GROUPS = (".networking.k8s.io", ".storage.k8s.io", "autoscaling.k8s.io")
"""The ends of those groups under `k8s.io` that are known to come from CRDs, such as that of the Gateway API."""


class OptionalListerWatcher:
    """Lists nothing, at the version `NOT_INSTALLED`, while the server does not have the kind.

    A watch from that version polls, and expires once the kind is there; a real watch expires once it is gone. The
    reflector lists again in both cases, and needs to know nothing of this.

    The objects of a CRD are deleted before it goes. If some are left, the answer may come from the older of two API servers
    (kubernetes#98548). Unless the CRD is seen to be gone, that is an error at first, so the reflector keeps them and tries
    other connections.
    """

    def __init__(self, source: ApiListerWatcher, api: CallsApi) -> None:
        self.resource = source.resource
        self.shard = source.shard
        self.metadata_only = source.metadata_only
        self.selects = source.selects
        self._source = source
        self._api = api
        self._installed: bool | None = None
        self._present = _Keys()
        self._denied_at: builtins.list[float] = []

    async def list(self, options: ListOptions, /, *, on_item: OnItem[KubeObject] | None = None) -> Page[KubeObject]:
        """As in `ApiListerWatcher`."""
        if options.resource_version == NOT_INSTALLED:
            options = evolve(options, resource_version="")
        items: Items[KubeObject] = []
        hand_on = items.append if on_item is None else on_item

        def add(item: Item[KubeObject] | Withheld) -> None:
            self._present.add(item.key)
            hand_on(item)

        if not options.continue_token:
            self._present.begin_list()
        try:
            page = await self._source.list(options, on_item=add)
        except ApiError as error:
            if options.continue_token:  # an empty last page would publish half a list
                raise
            await self._require_not_installed(error)
            return Page([], NOT_INSTALLED)
        self._found()
        if not page.continue_token:
            self._present.end_list()
        return evolve(page, items=items)

    @asynccontextmanager
    async def watch(self, options: WatchOptions, /) -> AsyncIterator[AsyncIterator[Event[KubeObject]]]:
        """Open a watch, or poll in its place."""
        async with AsyncExitStack() as stack:
            if options.resource_version == NOT_INSTALLED:
                await self._expire_if_installed(options)
            else:
                try:
                    events = await stack.enter_async_context(self._source.watch(options))
                except ApiError as error:
                    await self._require_not_installed(error)
                    if not options.send_initial_events:
                        raise ApiError(f"{self.resource} was uninstalled", status=410) from None
                else:
                    self._found()
                    yield await stack.enter_async_context(aclosing(self._follow(events, options)))
                    return
            yield await stack.enter_async_context(aclosing(self._poll(options)))

    async def _follow(
        self, events: AsyncIterator[Event[KubeObject]], options: WatchOptions
    ) -> AsyncGenerator[Event[KubeObject], None]:
        if options.send_initial_events:
            self._present.begin_list()
        async for event in events:
            if isinstance(event, Deleted):
                self._present.discard(event.key)
            elif not isinstance(event, Bookmark):
                self._present.add(event.key)
            elif event.initial_events_end and options.send_initial_events:
                self._present.end_list()
            yield event

    async def _poll(self, options: WatchOptions) -> AsyncGenerator[Event[KubeObject], None]:
        if options.send_initial_events:
            yield Bookmark(NOT_INSTALLED, initial_events_end=True)
        while True:
            await asyncio.sleep(POLL_SECONDS)
            await self._expire_if_installed(options)
            yield Bookmark(NOT_INSTALLED)

    async def _expire_if_installed(self, options: WatchOptions) -> None:
        page = await self.list(ListOptions(resource_version="", limit=1, request_timeout=options.request_timeout))
        if page.resource_version != NOT_INSTALLED:
            raise ApiError(f"{self.resource} was installed", status=410)

    def _found(self) -> None:
        if self._installed is False:
            _log.info("%s is installed now", self.resource)
        self._installed = True
        self._denied_at.clear()

    async def _require_not_installed(self, error: ApiError) -> None:
        """Raise unless the error means that the kind is not installed.

        A 404 alone does not: a server that is starting answers so, and a proxy that has lost its route. An empty list would
        tell every handler that all objects were deleted.
        """
        if error.status != 404:
            raise error
        if self._installed is False:
            return
        try:
            served = await _served_plurals(self._api, self.resource, every_version=bool(self._present.keys))
        except ApiError as cause:
            raise ApiError(f"{error}; the server cannot say if the kind is installed: {cause}") from None
        versions = [version for version, plurals in served.items() if self.resource.plural in plurals]
        if self.resource.version in versions:
            self._denied_at.clear()
            raise ApiError(f"{error}, although the server's discovery has the kind")
        others = f"the server has it only as {excerpt(', '.join(versions))}"
        if versions and self._installed:  # its objects are still there
            raise not_served(f"{self.resource} is no longer served; {others}", reason=error.reason)
        if self._present.keys and not await _definition_is_gone(self._api, self.resource):
            self._require_agreement(error)
        level = logging.WARNING if versions else logging.INFO
        text = "%s is not installed%s; its informer is empty until it is"
        if not versions and (similar := similar_plural(self.resource.plural, served.get(self.resource.version, ()))):
            text += f". The server does have {excerpt(similar).replace('%', '%%')}: check the plural"
        _log.log(level, text, self.resource, f" ({others})" if versions else "")
        self._installed = False
        self._present = _Keys()

    def _require_agreement(self, error: ApiError) -> None:
        """Raise until the kind has been missing for long. Without a status: after a 404 the reflector would need a list."""
        times = self._denied_at
        times.append(asyncio.get_running_loop().time())
        if len(times) < AGREEMENT_ANSWERS or times[-1] - times[0] < AGREEMENT_SECONDS:
            raise ApiError(
                f"{error}; this API server lacks the kind, but another may have it. Its objects stay in the cache unless"
                f" every answer for {AGREEMENT_SECONDS / 60:g} minutes says the same"
            )


@define
class _Keys:
    """The keys of the objects that were handed on and are not known to be gone."""

    keys: set[str] = Factory(set)
    _listed: set[str] | None = None

    def begin_list(self) -> None:
        self._listed = set()

    def end_list(self) -> None:
        if self._listed is not None:
            self.keys, self._listed = self._listed, None

    def add(self, key: str) -> None:
        self.keys.add(key)
        if self._listed is not None:
            self._listed.add(key)

    def discard(self, key: str) -> None:
        self.keys.discard(key)
        if self._listed is not None:
            self._listed.discard(key)


async def _definition_is_gone(api: CallsApi, resource: Resource) -> bool:
    """True if the kind needs a CRD or an APIService, and has neither. Those are in etcd, so one server speaks for all."""
    group = resource.group
    if "." not in group or (group.endswith(".k8s.io") and not group.endswith(_CUSTOM_K8S_GROUPS)):
        return False  # a newer server may have it built in
    name = f"{resource.plural}.{group}"
    try:
        await document(api, f"{CRDS}/{name}")
    except ApiError as error:
        if not is_gone(error, name):
            return False
    else:
        return False
    try:
        spec = (await document(api, f"{_API_SERVICES}/{resource.version}.{group}")).get("spec")
    except ApiError as error:
        return error.status == 404  # Not `is_gone`: a server without the APIService resource has none either.
    return isinstance(spec, dict) and not spec.get("service")  # without a service, it stands for the group's other CRDs


async def _served_plurals(api: CallsApi, resource: Resource, *, every_version: bool) -> Mapping[str, Sequence[str]]:
    """Return the plurals that the server serves in each version of the resource's group.

    Args:
        api: The client.
        resource: The resource whose group is read.
        every_version: Require discovery to work for the group's other versions too. An uninstalled add-on can leave a
            dead APIService for one of them, which matters only if the cache has objects that might be served there.

    Raises:
        ApiError: The server is not ready, or a required discovery document cannot be read.
    """
    try:
        await request(api, "GET", "/readyz", timeout=timeouts.ONE_OBJECT)
    except ApiError as error:
        if error.status not in {403, 404}:  # a gateway may hide this path
            raise
    versions = ["v1"]
    if resource.group:
        listed = _entries(await document(api, "/apis"), "groups")
        groups = [group for group in listed if group.get("name") == resource.group]
        versions = [str(one.get("version")) for group in groups for one in _entries(group, "versions")]
    root = f"/apis/{resource.group}" if resource.group else "/api"
    served = {}
    for version in versions:
        try:
            kinds = _entries(await document(api, f"{root}/{version}"), "resources")
        except ApiError:
            if every_version or version == resource.version:
                raise
        else:
            served[version] = [str(kind.get("name")) for kind in kinds]
    return served


def _entries(found: Mapping[str, Any], member: str) -> Sequence[Mapping[str, Any]]:
    """Stricter than `Discovery`: to read a malformed list as empty would empty the cache."""
    entries = (found[member] or []) if member in found else None
    if not isinstance(entries, list) or not all(isinstance(entry, dict) for entry in entries):
        raise ApiError(f"its discovery has no list of {member}")
    return entries
