from __future__ import annotations

import inspect
from collections.abc import AsyncIterator
from functools import partial
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from informer import Quarantine
from informer.core.functions import is_asynchronous


async def coroutine() -> None: ...


async def generator() -> AsyncIterator[None]:
    yield


class Awaited:
    async def __call__(self) -> None: ...


@pytest.mark.parametrize("wrapped", [False, True])
@pytest.mark.parametrize(
    "function", [coroutine, generator, Awaited(), Awaited().__call__, Awaited, AsyncMock(), Mock(), dict, lambda: 0]
)
def test_is_asynchronous(function: Any, wrapped: bool) -> None:
    """When it is asked about anything that can be called, it should say what a call shows."""
    result = function()
    if inspect.iscoroutine(result):
        result.close()
    expected = inspect.iscoroutine(result) or inspect.isasyncgen(result)
    assert is_asynchronous(partial(function) if wrapped else function) == expected


def test_a_subscriber() -> None:
    """When a quarantine's subscriber is an object with an asynchronous `__call__`, it should be refused."""
    with pytest.raises(TypeError, match="never be awaited"):
        Quarantine().subscribe(Awaited())
