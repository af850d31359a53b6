"""Sends a request whose response is read as a whole, as controllers, leader election and evictions do."""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any

from attrs import frozen
lazy import aiohttp

from informer._client.http.limited import LimitedBody
from informer._client.http.transport import REFRESH_SECONDS, NoFreshTokenError, Transport
from informer._core.errors import AnswerTooLargeError
from informer._listerwatcher import timeouts
lazy from informer._client.http import api_errors, disconnects

_log = logging.getLogger("informer.api")

RESPONSE_BYTES = 32 << 20
"""The maximum size of a response. By default, the API server stores no object above 1.5 MiB."""


@frozen(repr=False)  # No repr, because the body may be a Secret.
class Reply:
    """A response from the server. `content` is None for an error response whose body could not be read completely."""

    status: int
    headers: Mapping[str, str]
    content: bytes | None

    def checked(self, what: str, *, sensitive: bool = False, path: str = "", sent: object = None) -> bytes:
        """Return the body of a successful response, or raise an ApiError whose message starts with `what`.

        `path` is the request's URL path, which lets `is_gone` check that a 404 is about the requested object. `sent` is
        the request's body, whose hidden strings the error does not repeat.
        """
        content = self.content or b""
        if 200 <= self.status < 300:
            return content
        raise api_errors.status_error(
            what, self.status, content, self.headers, sensitive=sensitive, path=path, sent=sent
        )


async def request(
    api: Transport,
    method: str,
    path: str,
    *,
    timeout: float | None,  # noqa: ASYNC109 - the error message quotes it
    body: Mapping[str, Any] | Sequence[Mapping[str, Any]] | bytes | None = None,
    content_type: str = "application/json",
    query: Mapping[str, str] | None = None,
    sensitive: bool = False,
) -> bytes:
    """Send a request and return the response body. After a 401, retry once if a new token is available.

    Args:
        api: The transport to send the request with.
        method: The HTTP method.
        path: The URL path, already percent-encoded.
        timeout: The number of seconds for the whole response, or None if the caller enforces its own timeout.
        body: Data to send as JSON, or bytes to send unchanged. Bytes need a content type other than JSON,
            because the clients would serialize them again.
        content_type: The content type of the body.
        query: The query parameters, which the client encodes.
        sensitive: Whether to remove quotations of the object's content from error messages.

    Raises:
        ApiError: The server rejected the request, or did not respond in time.
        AnswerTooLargeError: A successful response is larger than `RESPONSE_BYTES`.
    """
    what = f"{method} {path}"
    as_api_error = api_errors.errors_as_api_error  # Import it now, because the error may be a lack of descriptors.
    try:
        reply = await exchange(
            api, method, path, timeout=timeout, body=body, content_type=content_type, query=query, sensitive=sensitive
        )
    except Exception:
        with as_api_error(what, timeout or timeouts.ONE_OBJECT):
            raise
    return reply.checked(what, sensitive=sensitive, path=path, sent=body)


async def exchange(
    api: Transport,
    method: str,
    path: str,
    *,
    timeout: float | None,  # noqa: ASYNC109 - as above
    body: Mapping[str, Any] | Sequence[Mapping[str, Any]] | bytes | None = None,
    content_type: str = "application/json",
    query: Mapping[str, str] | None = None,
    sensitive: bool = False,
    on_unauthorized: Callable[[], Awaitable[None]] | None = None,
) -> Reply:
    """Send a request like `request`, but return the response whatever its status, and do not wrap client errors.

    If `on_unauthorized` is given, it is awaited after a 401 in place of the default token refresh. The request is
    then retried once, unless `on_unauthorized` failed.
    """
    headers = {"Accept": "application/json"} | ({"Content-Type": content_type} if body is not None else {})

    async def send() -> Reply:
        response = await api.send(
            method, path, query=query or {}, headers=headers, timeout=timeout, body=body, sensitive=sensitive
        )
        return Reply(response.status, response.headers, await _read(response, f"{method} {path}"))

    async def send_in_time() -> Reply:
        async with asyncio.timeout(timeout):
            return await send()

    attempt = send if timeout is None else send_in_time
    token = api.token_fingerprint()
    reply = await attempt()
    if reply.status != 401:
        return reply
    if on_unauthorized is not None:
        try:
            async with asyncio.timeout(REFRESH_SECONDS):
                await on_unauthorized()
        except Exception:  # noqa: BLE001 - the caller's function
            _log.exception("%s %s: on_unauthorized failed", method, path)
            return reply
        return await attempt()  # Always retry, because a renewed certificate does not change the token's fingerprint.
    with suppress(NoFreshTokenError):
        await api.renew_credentials(token)
    # Retry only once, because some plugins return a different token every time, even if the server rejects them all.
    return reply if api.token_fingerprint() == token else await attempt()


async def _read(response: Any, what: str) -> bytes | None:
    if _has_arrived(response.content):  # As usual, the body has come with the headers, so nothing can fail.
        whole: bytes = response.content.read_nowait()
        response.release()
        return whole
    content = bytearray()
    try:
        with disconnects.reported(response):
            await LimitedBody(response, RESPONSE_BYTES, what).read_into(content)
    except BaseException as error:
        response.close()
        if response.status < 300 or not isinstance(error, Exception):
            raise
        return bytes(content[: api_errors.ERROR_BYTES]) if isinstance(error, AnswerTooLargeError) else None
    response.release()
    return bytes(content)


def _has_arrived(body: object) -> bool:
    """Return whether a body is complete, intact and within the limit. A test double's body may only have `read`."""
    if type(body) is not aiohttp.StreamReader:
        return False
    return body.is_eof() and body.exception() is None and body.total_bytes <= RESPONSE_BYTES
