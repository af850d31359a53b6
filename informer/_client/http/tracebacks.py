"""Keeps credentials out of exceptions, because Sentry, Rich and similar tools record each frame's local variables."""

import sys
import traceback
from collections.abc import Awaitable, Callable
from typing import Any

import aiohttp


async def without_credentials[T](call: Callable[[], Awaitable[T]]) -> T:
    """Await a call that handles credentials, and strip the call's frames from any exception that it raises."""
    outer = sys.exception()
    try:
        return await call()
    except BaseException as error:
        _strip(error, {id(outer)})
        raise


def _strip(error: BaseException | None, done: set[int]) -> None:
    """Remove the traceback and any credentials from an exception, and from every exception that is linked to it."""
    if error is None or id(error) in done:
        return
    done.add(id(error))
    expected = isinstance(error, (OSError, aiohttp.ClientError)) or hasattr(error, "status")
    if isinstance(error, Exception) and not expected and (frames := traceback.format_tb(error.__traceback__)[1:]):
        # This may be a bug in a custom client, so keep its location as plain text.
        error.add_note("Raised in:\n" + "".join(frames).rstrip())
    # Do not use `clear_frames`. Tasks may share an exception, and clearing the frame of a suspended coroutine would
    # close that coroutine.
    error.__traceback__ = None
    if isinstance(error, aiohttp.ClientResponseError) and (request := error.request_info):
        url = request.real_url.with_user(None)
        error.request_info, error.history = aiohttp.RequestInfo(url, request.method, {}, url), ()  # type: ignore[arg-type]
        error.args = (error.request_info, error.history)
    elif isinstance(error, aiohttp.ClientConnectorError) and error.args and hasattr(error.args[0], "proxy"):
        cause = (
            error.certificate_error if isinstance(error, aiohttp.ClientConnectorCertificateError) else error.os_error
        )
        type(error).__init__(error, _bare(error.args[0]), cause)  # type: ignore[arg-type]
    for other in (error.__cause__, error.__context__, *getattr(error, "exceptions", ())):
        _strip(other, done)


def _bare(key: Any) -> Any:
    """Return aiohttp's connection key without the proxy's password, and without the SSL context, which cannot be
    pickled.
    """
    bare = {"proxy": key.proxy and key.proxy.with_user(None), "ssl": key.ssl is not False}
    if hasattr(key, "proxy_auth"):  # aiohttp 4 removes it.
        bare["proxy_auth"] = None
    return key._replace(**bare)
