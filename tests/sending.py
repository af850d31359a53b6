"""The library's private ways to send a request, for tests that hold a client instead of its `Transport`."""

from contextlib import AbstractAsyncContextManager
from typing import Any

from informer import Resource
from informer._cli import resource_names
from informer._client.adapters.api_client import find_api_client
from informer._client.http import streaming
from informer._client.http.single_request import request as single_request


async def request(client: object, method: str, path: str, **options: Any) -> bytes:
    """Call `single_request.request`."""
    return await single_request(find_api_client(client), method, path, **options)


async def send(client: object, method: str, path: str, **options: Any) -> Any:
    """Call `Transport.send`."""
    return await find_api_client(client).send(method, path, **options)


def get(client: object, *arguments: Any, **options: Any) -> AbstractAsyncContextManager[Any]:
    """Call `streaming.get`."""
    return streaming.get(find_api_client(client), *arguments, **options)


async def resolve(client: object, name: str, **options: Any) -> Resource:
    """Call `resource_names.resolve`."""
    return await resource_names.resolve(find_api_client(client), name, **options)
