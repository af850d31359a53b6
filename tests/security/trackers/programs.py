"""Parts of the programs that run under an error tracker."""

import asyncio
import logging
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

import pytest

from informer import Resource
from informer.testing import FakeApiServer
from tests.controller.operating import operating

log = logging.getLogger("program")


@dataclass
class Model:
    """Its repr shows a Secret's values, unlike that of a `KubeObject`."""

    data: dict[str, str]


def fail(obj: Any, *_: Any) -> Any:
    """Raise an error that quotes a Secret's values."""
    raise ValueError(obj.data if isinstance(obj, Model) else obj["data"])


@contextmanager
def logged(expected: Any) -> Iterator[None]:
    """Expect an exception, and log it with its traceback."""
    with pytest.raises(expected) as caught:
        yield
    log.error("it failed", exc_info=caught.value)


async def reconcile_once(server: FakeApiServer, resource: Resource, function: Any, model: Any = None) -> None:
    """Call a function in the first reconcile of a controller for this resource."""
    pending = [function]

    async def reconcile(obj: Any, context: Any) -> None:
        if pending:
            await pending.pop()(obj, context)

    async with operating(server, lambda *_: asyncio.sleep(0)) as (manager, _):
        manager.controller(manager.factory.informer(resource, model=model), reconcile, name="tracked")
        await asyncio.sleep(40)
    assert not pending
