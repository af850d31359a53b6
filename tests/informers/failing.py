"""Errors for the tests of `SharedInformer`, and a way to make one of its tasks fail."""

import asyncio
import gc
from collections.abc import Callable

from informer import (
    ApiError,
    InformerOptions,
    SharedInformer,
)

HOUR = 3600.0
FORBIDDEN = ApiError("widgets.example.test is forbidden", status=403, reason="Forbidden")
CONNECTION_REFUSED = OSError("connection refused")


class Bug(Exception):
    pass


def crash_after(informer: SharedInformer, seconds: float) -> None:
    """Let an internal task of the informer die; it must have a resync period."""

    async def broken() -> None:
        raise Bug("died")

    informer._runtime.scopes[""].cache.resync = broken  # type: ignore[method-assign]
    informer._runtime.scopes[""].options = InformerOptions(resync_period=seconds)


def assert_no_leaked_tasks() -> None:
    gc.collect()
    assert asyncio.all_tasks() == {asyncio.current_task()}
    task = asyncio.current_task()
    assert task is not None
    assert task.cancelling() == 0


WAITS: dict[str, Callable[[SharedInformer], object]] = {
    "wait_for_version": lambda informer: informer.wait_for_version("99999", timeout=HOUR),
    "relist": lambda informer: informer.relist(),
    "wait_for_sync": lambda informer: informer.wait_for_sync(timeout=HOUR),
    "wait_for_sync without a timeout": lambda informer: informer.wait_for_sync(),
}
