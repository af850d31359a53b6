"""A small client for the library's own requests, which spares a process the import of kubernetes-asyncio.

That import loads every generated API class and model. It takes about 40 MB, and the library uses none of them.
"""

from __future__ import annotations

import json
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Any
from urllib.parse import urlencode

import aiohttp
from attrs import define, frozen

from informer._client.connection.login import Login
from informer._client.connection.session import Session, Source
from informer._client.http.tracebacks import without_credentials

# The same limit as kubernetes-asyncio's. Lists and watches do not count against it: see `http/pool.py`.
_MAX_CONNECTIONS = 100
# If a write names no field manager, as a cordon does not, the API server uses the text before the first slash. That
# text is the same as kubernetes-asyncio's, so that `managedFields` does not depend on which client has sent a write.
_USER_AGENT = "OpenAPI-Generator/kube-informer/python"


@frozen
class _Configuration:
    host: str


@define
class _RestClient:
    pool_manager: Session

    async def close(self) -> None:
        await self.pool_manager.close()


class Sender:
    """A `CallsApi` that sends requests with the credentials and over the route of a `Source`.

    `configuration.host` and `rest_client.pool_manager` are named as in an `ApiClient`, so that `client/http/` treats
    both alike.

    Attributes:
        context: The name of the kubeconfig context, or None for a pod's service account or a borrowed client.
        namespace: The namespace of the context or the pod, or `default` if there is none.
    """

    def __init__(self, source: Source, host: str, *, headers: Mapping[str, str]) -> None:
        self.configuration = _Configuration(host)
        self.rest_client = _RestClient(Session(source, _MAX_CONNECTIONS))
        self.context: str | None = None
        self.namespace = "default"
        self._headers = headers

    async def call_api(
        self,
        resource_path: str,
        method: str,
        /,
        *_: Any,
        query_params: Sequence[tuple[str, str]] = (),
        header_params: Mapping[str, str] | None = None,
        body: object = None,
        _request_timeout: aiohttp.ClientTimeout | float | None = None,
        **_options: Any,
    ) -> aiohttp.ClientResponse:
        """Send a request, and return the unread response whatever its status. See `http.api_client.send`."""
        url = self.configuration.host + resource_path
        if query_params:
            url += f"?{urlencode(query_params)}"
        timeout = _request_timeout
        if not isinstance(timeout, aiohttp.ClientTimeout):
            timeout = aiohttp.ClientTimeout(total=timeout or None)
        headers = {**self._headers, **(header_params or {})}
        data = body if body is None or isinstance(body, bytes) else json.dumps(body)
        return await self.rest_client.pool_manager.request(method, url, headers=headers, data=data, timeout=timeout)

    async def close(self) -> None:
        """Close all connections."""
        await self.rest_client.close()


@asynccontextmanager
async def logged_in(login: Login) -> AsyncIterator[Sender]:
    """Start a login, and yield a sender that uses it. Both are closed when the block ends."""
    async with AsyncExitStack() as stack:
        stack.push_async_callback(login.close)
        await without_credentials(login.start)
        sender = Sender(login, login.host, headers={"User-Agent": _USER_AGENT})
        stack.push_async_callback(sender.close)
        sender.context = login.context.name
        sender.namespace = login.context.namespace
        yield sender
