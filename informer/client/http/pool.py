"""Keeps informers from taking all connections of a client: each watch holds one for minutes, and writes would wait for ever.

Lists and watches do not count against the limit of the client's pool: each raises it by one while it is open. A second pool would
go round the session, which a program may have set up in its own way, and aiohttp can neither copy a connector nor resize one.

So `_add` sets a private member of aiohttp, and checks the effect through the public one. Should that stop working, watches leave a
tenth of the pool free, and further ones fail with the fix.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import AsyncIterator, Iterator
from contextlib import ExitStack, asynccontextmanager, contextmanager, suppress
from typing import Any
from weakref import WeakKeyDictionary

from attrs import Factory, define

from informer.client.http.redirects import session_of

_LISTS_AT_ONCE = 100
"""For each pool. A watch takes over the connection of its list, so this also paces the TLS handshakes."""
_PLENTY = 1 << 20


@define
class _Usage:
    lists: asyncio.Semaphore = Factory(lambda: asyncio.Semaphore(_LISTS_AT_ONCE))
    watches: int = 0


_usage: WeakKeyDictionary[Any, _Usage] = WeakKeyDictionary()


@asynccontextmanager
async def room_for(api: Any, *, watch: bool) -> AsyncIterator[None]:
    """Make room for one more list or watch; a list may have to wait for others.

    Raises:
        ConnectionError: The pool cannot grow, and has no room for another watch.
    """
    connector = _connector(api)
    if not _limits(connector):
        yield
        return
    usage = _usage.setdefault(connector, _Usage())
    if not watch:
        async with usage.lists:
            with _raised(connector, 1):
                yield
        return
    with _raised(connector, 1) as fixed_limit:
        if usage.watches + 1 > fixed_limit * 0.9:
            raise ConnectionError(
                f"the client's {fixed_limit} connections are too few for another watch; raise connection_pool_maxsize,"
                " or the limit of your session's connector"
            )
        usage.watches += 1
        try:
            yield
        finally:
            usage.watches -= 1


@contextmanager
def without_queueing(api: Any) -> Iterator[None]:
    """Let the request that the block begins with pass those that wait for a connection.

    One more is not enough for that, since a pool can be beyond its limit: aiohttp hands out idle connections without counting.
    The limit is lifted only until the task first waits, so it goes on holding the others back.
    """
    connector = _connector(api)
    with _raised(connector, 1), ExitStack() as lifted:
        lifted.enter_context(_raised(connector, _PLENTY))
        asyncio.get_running_loop().call_soon(lifted.close)
        yield


@contextmanager
def _raised(connector: Any, amount: int) -> Iterator[float]:
    """Raise the limits of a pool inside the block. Yields the lowest one that could not be raised; normally infinity."""
    fixed = math.inf
    with ExitStack() as stack:
        for name, limit in _limits(connector).items():
            if _add(connector, name, amount):
                stack.callback(_add, connector, name, -amount)
            else:
                fixed = min(fixed, limit)
        yield fixed


def _add(connector: Any, name: str, amount: int) -> bool:
    """Change a limit; returns whether that worked."""
    before: int = getattr(connector, name)
    with suppress(AttributeError):
        if getattr(connector, f"_{name}") == before:
            setattr(connector, f"_{name}", before + amount)
    return bool(getattr(connector, name) == before + amount)


def _connector(api: Any) -> Any:
    return getattr(session_of(api), "connector", None)


def _limits(connector: Any) -> dict[str, int]:
    """Return the limits that are set; 0 means no limit."""
    limits = {name: getattr(connector, name, None) for name in ("limit", "limit_per_host")}
    return {name: limit for name, limit in limits.items() if isinstance(limit, int) and limit}
