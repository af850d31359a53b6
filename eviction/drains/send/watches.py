"""The informers of a drain. They only make it faster, so it goes on without those that the account may not have."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, Final

from attrs import define, field

from eviction.drains.send.requests import Client, Failures
from informer.core.changes import Change
from informer.core.errors import ApiError, SyncError
from informer.core.objects import KubeObject
from informer.core.resource import Resource
from informer.informers.factory import InformerFactory
from informer.informers.shared_informer import SharedInformer
from informer.listerwatcher.protocol import ListOptions, WatchOptions

_log = logging.getLogger("eviction.drain")


_START_SECONDS: Final = 5.0
_ASK_AGAIN_SECONDS: Final = 300.0


@define(eq=False)
class Watch:
    """The informers of one kind. They are made once the server has allowed a list and a watch.

    An informer that is refused would try for ever, and keep a `Manager` from being ready.

    Args:
        factory: Where the informers come from.
        versions: The resource; the first version that the server has counts.
        field_selectors: One for each informer. They also keep these apart from the program's own informers of the kind.
        decode: For the informers.
        on_change: Their handler.
        benefit: Completes the warning "with the right to list and watch them, …".
    """

    _factory: InformerFactory
    _versions: Sequence[Resource]
    _field_selectors: Sequence[str]
    _decode: Callable[[KubeObject], Any]
    _on_change: Callable[[Change[Any]], None]
    _benefit: str
    informers: list[SharedInformer[Any]] = field(factory=list, init=False)
    retry_at: float = field(default=float("-inf"), init=False)
    _failures: Failures = field(factory=Failures, init=False)
    _warned: bool = field(default=False, init=False)
    _lock: asyncio.Lock = field(factory=asyncio.Lock, init=False)

    @property
    def live(self) -> bool:
        """True while changes arrive."""
        return bool(self.informers) and all(informer.health.state == "live" for informer in self.informers)

    @property
    def stumbled(self) -> bool:
        """True after a first attempt that failed for another reason than a right, and is about to be repeated."""
        soon = self.retry_at <= asyncio.get_running_loop().time() + 1
        return soon and self._failures.count == 1 and not self._failures.refusals

    async def start(self) -> None:
        """Make the informers if that is due, and give them a few seconds to sync."""
        clock = asyncio.get_running_loop().time
        if self._failures.last and self._lock.locked():
            return  # only the first attempt holds up every node
        async with self._lock:
            if clock() < self.retry_at:
                return
            try:
                async with asyncio.timeout(_START_SECONDS * (1 + min(self._failures.count, 3))):
                    resource = await self._allowed_version()
            except (ApiError, TimeoutError) as error:
                self.retry_at = clock() + self._failed(error)
                return
            self.informers = [
                self._factory.informer(resource, field_selector=selector, decode=self._decode)
                for selector in self._field_selectors
            ]
            self.retry_at = float("inf")
            handlers = [informer.add_stored_handler(self._on_change, "drain") for informer in self.informers]
            with suppress(TimeoutError, SyncError):
                async with asyncio.timeout(_START_SECONDS):
                    for handler in handlers:
                        await handler.wait_for_sync()

    async def _allowed_version(self) -> Resource:
        client = Client(self._factory.api_client, self._factory.on_unauthorized)
        for resource in self._versions:
            source = client.source(resource, self._field_selectors[0])
            try:
                page = await source.list(ListOptions(limit=1))
                async with source.watch(WatchOptions(resource_version=page.resource_version, timeout=1)):
                    break
            except ApiError as error:
                if error.status != 404 or resource is self._versions[-1]:
                    raise
        return resource

    def _failed(self, error: ApiError | TimeoutError) -> float:
        """Return the seconds until the next attempt."""
        if isinstance(error, TimeoutError):
            self._failures.add(ApiError("no answer"))
            return 60.0
        self._failures.add(error)
        if self._failures.refusals and error.status != 401 and not self._warned:
            self._warned = True
            _log.warning("with the right to list and watch %s, %s (%s)", self._versions[0].plural, self._benefit, error)
        return _ASK_AGAIN_SECONDS if self._failures.needs_human and error.status != 401 else self._failures.retry_in
