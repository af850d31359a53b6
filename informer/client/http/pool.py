"""Keeps informers from taking all connections of a client: each watch holds one for minutes, and writes would wait for ever.

Lists and watches do not count against the limit of the client's pool: each raises it by one while it is open. A second pool would
go round the session, which a program may have set up in its own way.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager, nullcontext
from typing import Any
from weakref import WeakKeyDictionary

from informer.client.http.redirects import session_of

_LISTS_AT_ONCE = 100
"""For each pool. A watch takes over the connection of its list, so this also paces the TLS handshakes."""
# aiohttp has no public way to change them. Should they go, a client has as many watches as its pool allows.
_LIMITS = ("_limit", "_limit_per_host")

_lists: WeakKeyDictionary[Any, asyncio.Semaphore] = WeakKeyDictionary()


@asynccontextmanager
async def room_for(api: Any, *, watch: bool) -> AsyncIterator[None]:
    """Make room for one more list or watch; a list may have to wait for others."""
    connector = _connector(api)
    paced = not watch and _limits(connector)
    async with _lists.setdefault(connector, asyncio.Semaphore(_LISTS_AT_ONCE)) if paced else nullcontext():
        with one_more_connection(api):
            yield


@contextmanager
def one_more_connection(api: Any) -> Iterator[None]:
    """Raise the limits of a client's pool by one inside the block."""
    connector = _connector(api)
    limits = _limits(connector)
    for name in limits:
        setattr(connector, name, getattr(connector, name) + 1)
    try:
        yield
    finally:
        for name in limits:
            setattr(connector, name, getattr(connector, name) - 1)


def _connector(api: Any) -> Any:
    return getattr(session_of(api), "connector", None)


def _limits(connector: Any) -> list[str]:
    """Return the names of the limits that are set; 0 means no limit."""
    return [name for name in _LIMITS if isinstance(limit := getattr(connector, name, None), int) and limit]
