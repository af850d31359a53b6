"""Keeps informers from taking all connections of a client: each watch holds one for minutes, and writes would wait for ever.

Lists and watches use the client's own pool as long as a tenth of it stays free, since a program may have set up that session in its
own way. Further ones share a second pool without a limit, which is closed with the last of them.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, nullcontext
from typing import Any
from weakref import WeakKeyDictionary

from attrs import Factory, define

from informer.client.http.api_client import with_own_connections

_LISTS_AT_ONCE = 50
"""In the second pool. A watch takes over the connection of its list, so this also paces the TLS handshakes."""


@define
class _SecondPool:
    client: Any
    requests: int = 0
    lists: asyncio.Semaphore = Factory(lambda: asyncio.Semaphore(_LISTS_AT_ONCE))


@define
class _Usage:
    """The open lists and watches of one client."""

    requests: int = 0
    second: _SecondPool | None = None


# By `rest_client`: a new one, made for a new certificate, gets a second pool with that certificate.
_usage: WeakKeyDictionary[Any, _Usage] = WeakKeyDictionary()


@asynccontextmanager
async def client_for(api: Any, *, watch: bool) -> AsyncIterator[Any]:
    """Yield the client that one more list or watch should use."""
    rest: Any = getattr(api, "__dict__", {}).get("rest_client")
    if not hasattr(rest, "pool_manager"):  # an object that only passes calls on cannot be copied
        yield api
        return
    usage = _usage.setdefault(rest, _Usage())
    if usage.requests < _share(rest) or not (watch or usage.requests):  # a pool of one still has room for a list
        usage.requests += 1
        try:
            yield api
        finally:
            usage.requests -= 1
        return
    second = usage.second = usage.second or _SecondPool(with_own_connections(api, unlimited=True))
    second.requests += 1
    try:
        async with nullcontext() if watch else second.lists:
            yield second.client
    finally:
        second.requests -= 1
        if not second.requests:
            usage.second = None
            await second.client.rest_client.close()


def _share(rest: Any) -> float:
    connector = getattr(rest.pool_manager, "connector", None)  # none once it is closed, and then a request must fail
    limits = [getattr(connector, name, None) for name in ("limit", "limit_per_host")]
    return min((limit * 9 // 10 for limit in limits if isinstance(limit, int) and limit), default=math.inf)
