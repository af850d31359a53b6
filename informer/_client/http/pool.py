"""Keeps informers from exhausting a client's connection pool, which would make writes wait forever.

A watch occupies a connection for minutes. So each list or watch raises the pool's limit by one while it is open. A
second pool is not an option: it would bypass the session, which the caller may have customized, and aiohttp cannot
copy a connector.

aiohttp cannot resize a pool either, so `_add` sets a private attribute and verifies the effect through the public
one. If that ever stops working, watches leave a tenth of the pool free, and any further watch fails with an error
that says which limit to raise.
"""

import asyncio
import math
from collections.abc import AsyncIterator, Iterator
from contextlib import ExitStack, asynccontextmanager, contextmanager, suppress
from typing import Any
from weakref import WeakKeyDictionary

from attrs import Factory, define

from informer._client.http.transport import Transport

_LISTS_AT_ONCE = 100
"""The limit on concurrent lists for each pool. It also paces TLS handshakes, as a watch reuses its list's connection.
"""
_PLENTY = 1 << 20


@define
class _Usage:
    lists: asyncio.Semaphore = Factory(lambda: asyncio.Semaphore(_LISTS_AT_ONCE))
    watches: int = 0


_usage: WeakKeyDictionary[Any, _Usage] = WeakKeyDictionary()


@asynccontextmanager
async def room_for(api: Transport, *, watch: bool) -> AsyncIterator[None]:
    """Raise the pool's limit for one list or watch. A list may first have to wait for other lists to finish.

    Raises:
        ConnectionError: The limit cannot be raised, and the pool has no room for another watch.
    """
    connector = api.connector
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
def without_queueing(api: Transport) -> Iterator[None]:
    """Let the first request in the block skip the queue of requests that are waiting for a connection.

    Raising the limit by one is not enough, because a pool can already exceed its limit: aiohttp reuses idle
    connections without checking it. So the limit is lifted entirely, but only until the task first yields, which
    keeps it in force for other requests.
    """
    connector = api.connector
    with _raised(connector, 1), ExitStack() as lifted:
        lifted.enter_context(_raised(connector, _PLENTY))
        asyncio.get_running_loop().call_soon(lifted.close)
        yield


@contextmanager
def _raised(connector: Any, amount: int) -> Iterator[float]:
    """Raise a pool's limits inside the block.

    Yield the lowest limit that could not be raised, or infinity if all were.
    """
    fixed = math.inf
    with ExitStack() as stack:
        for name, limit in _limits(connector).items():
            if _add(connector, name, amount):
                stack.callback(_add, connector, name, -amount)
            else:
                fixed = min(fixed, limit)
        yield fixed


def _add(connector: Any, name: str, amount: int) -> bool:
    """Add `amount` to one of a connector's limits, and return whether that took effect."""
    before: int = getattr(connector, name)
    with suppress(AttributeError):
        if getattr(connector, f"_{name}") == before:
            setattr(connector, f"_{name}", before + amount)
    return bool(getattr(connector, name) == before + amount)


def _limits(connector: Any) -> dict[str, int]:
    """Return the connector's limits by name, without those that are 0 (unlimited)."""
    limits = {name: getattr(connector, name, None) for name in ("limit", "limit_per_host")}
    return {name: limit for name, limit in limits.items() if isinstance(limit, int) and limit}
