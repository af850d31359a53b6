"""Keeps watches from taking all connections of a client: each holds one for minutes, and lists and writes would wait for ever.

Watches use the client's own pool as long as a tenth of it stays free, since a program may have set up that session in its own way.
Further ones share a second pool without a limit, which is closed with the last of them.
"""

from __future__ import annotations

import math
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any
from weakref import WeakKeyDictionary

from attrs import define

from informer.client.http.api_client import with_own_connections


@define
class _Watches:
    """The open watches of one client."""

    in_pool: int = 0
    beyond: int = 0
    second_client: Any = None


# By `rest_client`: a new one, made for a new certificate, gets a second pool with that certificate.
_watches: WeakKeyDictionary[Any, _Watches] = WeakKeyDictionary()


@asynccontextmanager
async def client_for_watch(api: Any) -> AsyncIterator[Any]:
    """Yield the client that one more watch should use."""
    rest = getattr(api, "__dict__", {}).get("rest_client")
    if not hasattr(rest, "pool_manager"):  # an object that only passes calls on cannot be copied
        yield api
        return
    watches = _watches.setdefault(rest, _Watches())
    if watches.in_pool < _share_of_watches(rest):
        watches.in_pool += 1
        try:
            yield api
        finally:
            watches.in_pool -= 1
        return
    second = watches.second_client = watches.second_client or with_own_connections(api, unlimited=True)
    watches.beyond += 1
    try:
        yield second
    finally:
        watches.beyond -= 1
        if not watches.beyond:
            watches.second_client = None
            await second.rest_client.close()


def _share_of_watches(rest: Any) -> float:
    connector = getattr(rest.pool_manager, "connector", None)  # none once it is closed, and then a watch must fail
    limits = [getattr(connector, name, None) for name in ("limit", "limit_per_host")]
    return min((limit * 9 // 10 for limit in limits if isinstance(limit, int) and limit), default=math.inf)
