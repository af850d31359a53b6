"""`DiscoveryCache`: shares the discovery document of each API version between callers."""

import asyncio
import copy
import math
from collections.abc import Sequence

from attrs import Factory, define

from informer._client.discovery import Discovery, Kind
from informer._client.http.transport import Transport
from informer._core.errors import ApiError

KEEP_SECONDS = 300.0
"""How long a document is kept. It becomes wrong only if a CRD is deleted, or is recreated with other names."""
RETRY_SECONDS = 5.0
"""How long a failed request, or a document that lacks the wanted kind, is not requested again."""


@define
class _Entry:
    """The last document of one API version, and the last error. Each has the time of its response."""

    lock: asyncio.Lock = Factory(asyncio.Lock)
    kinds: Sequence[Kind] = ()
    read_at: float = -math.inf
    error: ApiError | None = None
    failed_at: float = -math.inf


class DiscoveryCache:
    """Caches discovery documents. Concurrent callers for one API version share one request."""

    def __init__(self, api: Transport) -> None:
        self._discovery = Discovery(api)
        self._entries: dict[tuple[str, str], _Entry] = {}

    async def kinds(self, group: str, version: str, *, max_age_seconds: float = KEEP_SECONDS) -> Sequence[Kind]:
        """Return the resources in one version of a group. The result is empty if the server does not have that version.

        Raises:
            ApiError: This request failed, or one in the last `RETRY_SECONDS` did.
        """
        now = asyncio.get_running_loop().time
        entry = self._entry(group, version, now())
        if now() - entry.read_at < max_age_seconds:
            return entry.kinds  # without waiting for a request that another caller needs
        async with entry.lock:
            if now() - entry.read_at < max_age_seconds:
                return entry.kinds
            if entry.error and now() - entry.failed_at < RETRY_SECONDS:
                raise copy.copy(entry.error)  # a copy, because each `raise` extends an exception's traceback
            try:
                entry.kinds = await self._discovery.kinds(group, version)
            except ApiError as error:
                entry.error = copy.copy(error)
                entry.failed_at = now()
                raise
            entry.read_at = now()
            return entry.kinds

    def _entry(self, group: str, version: str, now: float) -> _Entry:
        if (group, version) not in self._entries:
            # API versions may come from users' objects, so expired entries must not accumulate.
            self._entries = {
                key: entry
                for key, entry in self._entries.items()
                if entry.lock.locked() or now - max(entry.read_at, entry.failed_at) < KEEP_SECONDS
            }
            self._entries[group, version] = _Entry()
        return self._entries[group, version]
