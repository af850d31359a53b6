"""Sends the streaming GET of a list or watch, enforces its timeouts, and turns every failure into an ApiError.

aiohttp is imported inside the functions, because that takes 0.1 s, which `import informer` should not pay. A caller
that has an `ApiClient` has already imported it.
"""

from __future__ import annotations

import asyncio
import errno
import re
import socket
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager, suppress
from email.utils import parsedate_to_datetime
from typing import Any

from informer._client.http import api_client, disconnects, pool
from informer._client.http.base import MalformedResponseError, Transport
from informer._client.http.limited import LimitedBody
from informer._client.http.redirects import RedirectedError
from informer._client.http.server_messages import (
    DENIAL,
    NOT_SHOWN,
    one_line,
    without_hidden_keys,
    without_sensitive_values,
    without_values,
)
from informer._client.http.strict_errors import unknown_fields_in
from informer._codec import raw_json
from informer._core.errors import AnswerTooLargeError, ApiError, describe_response
from informer._core.portable_timeout import portable
from informer._core.quoting import unquoted
from informer._listerwatcher import timeouts

ERROR_BYTES = 256 << 10
"""The maximum number of bytes that are read from the error response to a list or watch. A `Status` can have 100 long causes."""
_REASON_CHARACTERS = 100
_MESSAGE = re.compile(r'"message":\s*("[^"\\]*+(?:\\.[^"\\]*+)*+)')

_ADVICE_BY_ERRNO = {
    errno.EMFILE: "; each watch needs one, so raise `ulimit -n`",
    errno.ECONNREFUSED: "; check that the API server is running, and that the kubeconfig has the right address",
}


@contextmanager
def errors_as_api_error(what: str, seconds: float) -> Iterator[None]:
    """Convert the client's exceptions into an ApiError that starts with `what`.

    A timeout's message quotes `seconds`.
    """
    import aiohttp  # noqa: PLC0415 - see the module's docstring

    try:
        yield
    except aiohttp.ServerTimeoutError as error:
        hint = "the server cannot be reached, or other requests hold all connections of the client"
        message = f"{what}: no connection within {timeouts.CONNECT:g} s ({hint}): {_describe(error)}"
        raise ApiError(message, reason="Timeout") from error
    except TimeoutError as error:
        raise ApiError(f"{what}: no answer within {seconds:g} s", reason="Timeout") from error
    except MalformedResponseError as error:
        raise ApiError(f"{what}: {error}", reason="ConnectionError") from None
    except aiohttp.ClientResponseError as error:
        # Do not chain the cause. It shows the response headers, in which a proxy may echo the client's credentials.
        raise ApiError(f"{what}: {_describe(error)}", reason="ConnectionError") from None
    except aiohttp.ClientPayloadError:
        # aiohttp's message is not used, because it mentions a 400 that the server never sent, and can quote the body.
        cause = aiohttp.ClientPayloadError("the body is incomplete or malformed")
        raise ApiError(f"{what}: the connection broke in the middle of the answer", reason="ConnectionError") from cause
    except (aiohttp.ClientError, OSError) as error:
        fix = _ADVICE_BY_ERRNO.get(getattr(error, "errno", 0), "")
        raise ApiError(f"{what}: {_describe(error)}{fix}", reason="ConnectionError") from error
    except ApiError:
        raise
    except RedirectedError as error:
        raise ApiError(f"{what}: {one_line(str(error))}", status=error.status, reason="Redirected") from None
    except Exception as error:
        if (refused := api_client.refusal(error)) is None:
            raise
        raise status_error(what, refused[0], b"", refused[1]) from error


@asynccontextmanager
async def get(
    api: Transport,
    path: str,
    query: Mapping[str, str],
    *,
    what: str,
    first_byte: float,
    headers: Mapping[str, str],
    sensitive: bool = False,
) -> AsyncIterator[Any]:
    """Send a GET, and yield the response if its status is 200. On exit, close the connection unless it was fully read.

    A redirect is an error. An API server never redirects a list or watch, so the target is a proxy's login page or a
    hijacked address. It must neither receive the request's credentials nor supply the cache's content.

    The timeouts use our own timers, because aiohttp's `sock_read` timeout does not fire in every connection state.

    Raises:
        ApiError: The status is not 200, the response did not start within `first_byte` seconds, or the connection
            failed.
    """
    import aiohttp  # noqa: PLC0415 - see the module's docstring

    limits = aiohttp.ClientTimeout(total=None, connect=timeouts.CONNECT, sock_connect=timeouts.CONNECT)
    headers = {"Accept": "application/json", **headers}
    async with AsyncExitStack() as stack:
        with errors_as_api_error(what, first_byte):
            async with portable(asyncio.timeout(first_byte)):
                await stack.enter_async_context(pool.room_for(api, watch="watch" in query))
                response = await api.send("GET", path, query=query, headers=headers, timeout=limits)
        stack.callback(_finish, response)
        stack.enter_context(disconnects.reported(response))
        _keep_alive(response)
        if response.status != 200:
            body = await _read_some(response)
            error = status_error(what, response.status, body, response.headers, sensitive=sensitive)
            # Error trackers record local variables, and a proxy's error page may echo the client's credentials.
            del body
            raise error
        yield response


def _finish(response: Any) -> None:
    """Return the connection to the pool if the response was read to its end, and otherwise close it."""
    if response.content.at_eof():
        response.release()
        return
    if response.content.is_eof() and response.content.exception() is None:
        # Discard the unread data, which the pooled connection would otherwise keep in memory.
        response.content.read_nowait(-1)
    response.close()


@contextmanager
def deadline(response: Any, seconds: float, what: str) -> Iterator[None]:
    """Close the connection if the block lasts longer than `seconds`, so that a read raises an ApiError."""

    def expire() -> None:
        message = f"{what}: the server did not end the watch; the connection seems dead after {seconds:.0f} s"
        response.content.set_exception(ApiError(message, reason="Timeout"))
        response.close()

    timer = asyncio.get_running_loop().call_later(seconds, expire)
    try:
        yield
    finally:
        timer.cancel()


def status_error(
    what: str, http_status: int, body: bytes, headers: Mapping[str, str], *, sensitive: bool = False, path: str = ""
) -> ApiError:
    """Build an ApiError from an unexpected response, whose body may be a `Status` or anything else.

    If `sensitive` is true, the body of an error response is only quoted if it is a `Status`.
    """
    status = raw_json.read_status(body)
    waits = [wait for wait in (_retry_after(headers), status.retry_after if status else None) if wait is not None]
    retry_after = max(waits, default=None)
    if status is None and http_status == 200:
        # The body could be part of an object, so only quote it if it looks like HTML, and only enough to recognize a
        # proxy's page.
        shown = raw_json.excerpt(body, 40) if body.lstrip()[:1] == b"<" else f"{len(body)} bytes that are no JSON"
        return ApiError(f"{what}: unreadable answer: {shown}", reason="UnreadableAnswer", retry_after=retry_after)
    if status is None:
        text = (
            f"{len(body)} bytes that are no Status"
            if sensitive
            else one_line(without_values(_text_of(body))) or "an empty answer"
        )
        reason = _REASONS.get(http_status, "")
        error = ApiError(f"{what}: {text}", status=http_status, reason=reason, retry_after=retry_after)
        return describe_response(error, is_status=False)
    error = from_status(what, status, http_status=http_status, retry_after=retry_after, sensitive=sensitive)
    error._unknown_fields = unknown_fields_in(status.message)
    return describe_response(error, is_status=True, details_name=_details_name(body), request_path=path)


def _text_of(body: bytes) -> str:
    """Return the text of a body that is no `Status`, or the messages of a `Status` that was cut off at ERROR_BYTES."""
    text = body[:ERROR_BYTES].decode("utf-8", "replace")
    messages = _MESSAGE.findall(text) if len(body) >= ERROR_BYTES else []
    return ": ".join(unquoted(f'{message}"') for message in messages) or text


def _details_name(status_body: bytes) -> str:
    """Return the name of the object that a `Status` is about, or an empty string."""
    status = raw_json.loosely(status_body)
    details = status.get("details") if isinstance(status, dict) else None
    return raw_json.text_of(details.get("name")) if isinstance(details, dict) else ""


def from_status(
    what: str,
    status: raw_json.Status,
    *,
    http_status: int = 200,
    retry_after: float | None = None,
    sensitive: bool = False,
) -> ApiError:
    """Build an ApiError from a `Status`. If the HTTP status was 200, the `Status` supplies the error's status code."""
    code = http_status if http_status != 200 else status.code or 500
    status = without_hidden_keys(status)
    redact = without_sensitive_values if sensitive else without_values
    causes: tuple[Mapping[str, str], ...]
    denial = DENIAL.search(status.message) if sensitive else None
    if denial:
        # A webhook or a policy writes its own message, reason and causes, and any of them may quote the object.
        message = redact(status.message[: denial.end()]) + NOT_SHOWN
        causes = tuple({**cause, "message": NOT_SHOWN} for cause in status.causes)
        reason = status.reason if status.reason in _STANDARD_REASONS else ""
    else:
        message = redact(status.message)
        causes = tuple(_without_content(cause, redact) for cause in status.causes)
        reason = status.reason
    return ApiError(
        f"{what}: {one_line(message, keep_end=True) or 'no message'}",
        status=code,
        reason=one_line(reason)[:_REASON_CHARACTERS] or _REASONS.get(code, ""),
        causes=causes,
        retry_after=retry_after if retry_after is not None else status.retry_after,
    )


def _without_content(cause: Mapping[str, str], redact: Callable[[str], str]) -> Mapping[str, str]:
    """Return a cause without the parts of its message that can quote an object."""
    if "message" not in cause:
        return cause
    prefix = f"{cause.get('field', '')}: "  # as in the message of the whole `Status`, which `redact` expects
    return {**cause, "message": redact(prefix + cause["message"]).removeprefix(prefix)}


# The API server's usual reason for each status code. These are used if a response has no reason, as with a proxy's
# errors and with a 429 in plain text.
_REASONS = {
    400: "BadRequest",
    401: "Unauthorized",
    403: "Forbidden",
    404: "NotFound",
    405: "MethodNotAllowed",
    410: "Expired",
    429: "TooManyRequests",
    500: "InternalError",
    503: "ServiceUnavailable",
    504: "Timeout",
}
_STANDARD_REASONS = {*_REASONS.values(), "AlreadyExists", "Conflict", "Invalid", "RequestEntityTooLarge"}


def _retry_after(headers: Mapping[str, str]) -> float | None:
    """Return the Retry-After header in seconds.

    A date is compared with the Date header, because our clock may differ.
    """
    text = headers.get("Retry-After", "").strip()
    if text.isascii() and text.isdigit():
        return float(text[:9])
    try:
        seconds = (parsedate_to_datetime(text) - parsedate_to_datetime(headers.get("Date", ""))).total_seconds()
    except TypeError, ValueError, OverflowError:
        return None
    return max(0.0, seconds)


async def _read_some(response: Any) -> bytes:
    """Read as much of an error response's body as arrives in time.

    A failure is ignored, as the status code is enough.
    """
    import aiohttp  # noqa: PLC0415 - see the module's docstring

    body = bytearray()
    try:
        async with portable(asyncio.timeout(timeouts.ERROR_BODY)):
            await LimitedBody(response, ERROR_BYTES).read_into(body)
    except TimeoutError, OSError, aiohttp.ClientError, AnswerTooLargeError:
        pass
    return bytes(body)


def transport_of(response: Any) -> Any:
    """Return a response's asyncio transport, or None if the response has released its connection."""
    return None if response.connection is None else response.connection.transport


def socket_of(transport: Any) -> Any:
    """Return a transport's socket, or None if the transport is closing."""
    return None if transport is None or transport.is_closing() else transport.get_extra_info("socket")


def _keep_alive(response: Any) -> None:
    """Enable TCP keep-alive, so that the kernel detects half-open connections behind proxies (kubernetes#65012)."""
    sock = socket_of(transport_of(response))
    if sock is None:
        return
    with suppress(OSError):  # The connection may already be closed, or may not use TCP.
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        idle = "TCP_KEEPIDLE" if hasattr(socket, "TCP_KEEPIDLE") else "TCP_KEEPALIVE"  # macOS uses the second name.
        for name, value in ((idle, 30), ("TCP_KEEPINTVL", 15), ("TCP_KEEPCNT", 3)):
            if hasattr(socket, name):  # not every platform has all three
                sock.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)


def _describe(error: BaseException) -> str:
    text = one_line(str(error))
    reset = getattr(error, "os_error", None)
    if isinstance(reset, OSError) and not reset.strerror:
        # aiohttp writes "[None]" for a connection that ends in the middle of the handshake.
        text = f"{text.removesuffix(' [None]')} [{_describe(reset)}]"
    return f"{type(error).__name__}: {text}" if text else type(error).__name__
