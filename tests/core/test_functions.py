import inspect
from collections.abc import AsyncIterator
from functools import partial
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from informer import Quarantine
from informer._core.arguments import is_asynchronous


async def coroutine() -> None: ...


async def generator() -> AsyncIterator[None]:
    yield


class Awaited:
    async def __call__(self) -> None: ...


@pytest.mark.parametrize("wrapped", [False, True])
@pytest.mark.parametrize(
    "function", [coroutine, generator, Awaited(), Awaited().__call__, Awaited, AsyncMock(), Mock(), dict, lambda: 0]
)
def test_is_asynchronous_agrees_with_the_call_result(function: Any, wrapped: bool) -> None:
    """When calling a function yields a coroutine or an async generator, `is_asynchronous` should return True for that
    function, and otherwise False.
    """
    result = function()
    if inspect.iscoroutine(result):
        result.close()
    expected = inspect.iscoroutine(result) or inspect.isasyncgen(result)
    assert is_asynchronous(partial(function) if wrapped else function) == expected


def test_async_callable_subscriber_is_rejected() -> None:
    """When `Quarantine.subscribe` gets an object with an async `__call__`, it should raise TypeError, because the call
    would never be awaited.
    """
    with pytest.raises(TypeError, match="never be awaited"):
        Quarantine().subscribe(Awaited())
