"""A running manager without informers or controllers, for tests that choose their own."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from prometheus_client import CollectorRegistry

from informer import InformerOptions
from informer.controller import Context, Manager


class Calls(list[str]):
    """A reconcile or finalize function that notes its keys."""

    async def __call__(self, obj: Any, _context: Context) -> None:
        self.append(obj.key)


def named(key: str, **metadata: Any) -> dict[str, Any]:
    namespace, _, name = key.rpartition("/")
    return {"metadata": {"name": name, "namespace": namespace, **metadata}}


@asynccontextmanager
async def managing(client: Any, *, elect: bool = False, **settings: Any) -> AsyncIterator[Manager]:
    options = InformerOptions(registry=CollectorRegistry(), **settings)
    fatal: list[str] = []
    async with client as api:
        manager = Manager(
            "test",
            api=api,
            leader_election=elect,
            port=None,
            handle_signals=False,
            options=options,
            on_fatal=fatal.append,
        )
        await manager.start()
        try:
            yield manager
        finally:
            await manager.stop()
    assert not fatal
