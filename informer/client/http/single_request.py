"""One request whose answer is one object: what a controller, a leader election or an eviction sends."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping
from contextlib import nullcontext, suppress
from typing import Any

from attrs import frozen

from informer.client.http import api_client, credentials, disconnects, transport
from informer.listerwatcher import timeouts

_log = logging.getLogger("informer.api")


@frozen(repr=False)  # the body may be a Secret
class Reply:
    """The server's answer. `content` is None for a refusal whose body was cut off."""

    status: int
    headers: Mapping[str, str]
    content: bytes | None

    def checked(self, what: str, *, sensitive: bool = False, path: str = "") -> bytes:
        """Return the body, or raise the ApiError for a refusal of the request `what`."""
        content = self.content or b""
        if 200 <= self.status < 300:
            return content
        head = content[: transport.ERROR_BYTES]
        raise transport.status_error(what, self.status, head, self.headers, sensitive=sensitive, path=path)


async def request(
    api: Any,
    method: str,
    path: str,
    *,
    timeout: float | None,  # noqa: ASYNC109 - for the whole answer, and part of the error's text
    body: Mapping[str, Any] | bytes | None = None,
    content_type: str = "application/json",
    query: Mapping[str, str] | None = None,
    sensitive: bool = False,
) -> bytes:
    """Send one request, and once more with a fresh token if the server refuses the old one; returns the body of the answer.

    Args:
        api: An `ApiClient` of either client.
        method: Such as `PATCH`.
        path: From the server's root.
        timeout: Seconds until the answer is complete; None inside a time limit of the caller.
        body: Sent as JSON; bytes as they are, for which the content type must not be one of JSON.
        content_type: Of the body.
        query: Plain text.
        sensitive: An error must not quote what the server says of the object's content.

    Raises:
        ApiError: The server refused, or did not answer in time.
    """
    what = f"{method} {path}"
    with transport.errors_as_api_error(what, timeout or timeouts.ONE_OBJECT):
        reply = await exchange(
            api, method, path, timeout=timeout, body=body, content_type=content_type, query=query, sensitive=sensitive
        )
    return reply.checked(what, sensitive=sensitive, path=path)


async def exchange(
    api: Any,
    method: str,
    path: str,
    *,
    timeout: float | None,  # noqa: ASYNC109 - as above
    body: Mapping[str, Any] | bytes | None = None,
    content_type: str = "application/json",
    query: Mapping[str, str] | None = None,
    sensitive: bool = False,
    on_unauthorized: Callable[[], Awaitable[None]] | None = None,
) -> Reply:
    """As `request`, for a caller that reads refusals itself: any status is returned, and the client's errors pass unchanged."""
    headers = {"Accept": "application/json"} | ({"Content-Type": content_type} if body is not None else {})

    async def send() -> Reply:
        async with nullcontext() if timeout is None else asyncio.timeout(timeout):
            response = await api_client.send(
                api, method, path, query=query or {}, headers=headers, timeout=timeout, body=body, sensitive=sensitive
            )
            return Reply(response.status, response.headers, await _read(response))

    token = credentials.fingerprint(api)
    reply = await send()
    if reply.status != 401:
        return reply
    if on_unauthorized is not None:
        try:
            async with asyncio.timeout(credentials.REFRESH_SECONDS):
                await on_unauthorized()
        except Exception:  # noqa: BLE001 - the caller's function
            _log.exception("%s %s: on_unauthorized failed", method, path)
            return reply
        return await send()  # it may have renewed a certificate, which no token shows
    with suppress(credentials.NoFreshTokenError):
        await credentials.refresh(api, token)
    # Once only: some plugins make another token each time, whatever the server says of them.
    return reply if credentials.fingerprint(api) == token else await send()


async def _read(response: Any) -> bytes | None:
    try:
        with disconnects.reported(response):
            content: bytes = await disconnects.read(response.read())
    except BaseException as error:
        response.close()
        if response.status < 300 or not isinstance(error, Exception):
            raise
        return None
    response.release()
    return content
