"""Sends one request through the caller's `ApiClient`, from kubernetes-asyncio or from the official `kubernetes.aio`.

The only difference between the two is that the official client serializes a request in a separate step, and wraps
the response.
"""

from __future__ import annotations

import copy
import inspect
import re
import ssl
from collections.abc import Mapping
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from typing import Any

from informer._client.http import redirects
from informer._client.http.lazy_client import current_client
from informer._client.http.server_warnings import log_warnings
from informer._client.http.tracebacks import without_credentials
from informer._core import logs

AUTH = ("BearerToken",)
# The session settings that `_traits` compares. aiohttp exposes only the first publicly.
_SESSION_SETTINGS = ("trust_env", "_default_auth", "_default_proxy", "_middlewares")
# aiohttp raises one of these if its session is closed before a request gets a connection. That is not a bug if the
# client was closed, or if its session was replaced to load a new certificate.
_SESSION_CLOSED = (AssertionError, AttributeError, RuntimeError)


class MalformedResponseError(ConnectionError):
    """aiohttp could not parse the response as HTTP."""


def find_api_client(client: Any, *, instead: str = "") -> Any:
    """Return the given `ApiClient`, or the one inside an API object such as `CoreV1Api`.

    A client that could never work is rejected here, instead of failing at its first request.

    Args:
        client: What the user has passed.
        instead: The function or class that the error recommends for a blocking client, if there is one.

    Raises:
        TypeError: The argument is not a client, or it is the official package's synchronous client.
        ValueError: The client has no server, because it was created before a configuration was loaded.
    """
    for candidate in (client, getattr(client, "api_client", None)):
        if _is_blocking(candidate):
            raise TypeError(
                f"{type(candidate).__module__}.{type(candidate).__qualname__} blocks the event loop; use"
                " kubernetes.aio.client.ApiClient of the same package, or kubernetes_asyncio.client.ApiClient"
                + (f". To keep this client, use {instead}" if instead else "")
            )
        if callable(getattr(candidate, "call_api", None)) and not inspect.isclass(candidate):
            break
    else:
        if inspect.isclass(client):
            what = f"the class {client.__name__}; pass an instance, not a class"
        else:
            what = type(client).__name__
        raise TypeError(
            "the client must be an ApiClient of kubernetes_asyncio or kubernetes.aio, or an API object such as CoreV1Api,"
            f" not {what}" + _advice_about_connect(client, instead)
        )
    if getattr(getattr(candidate, "configuration", None), "host", None) == "":
        raise ValueError(
            "the ApiClient has no server address; load a configuration before you create the ApiClient,"
            " or use `async with informer.connect() as api`"
        )
    return candidate


def _advice_about_connect(client: object, instead: str) -> str:
    """Return a sentence for a caller who has passed the result of one of the two `connect` functions, if so."""
    if isinstance(client, AbstractAsyncContextManager):
        return ". If this is the result of connect(), enter it first: `async with informer.connect() as api`"
    # Compared by name, because `informer.blocking` imports this module.
    if type(client).__module__ == "informer.blocking._connection":
        return ". With asyncio, use `async with informer.connect() as api` instead of blocking.connect()" + (
            f". To keep this client, use {instead}" if instead else ""
        )
    return ""


def _is_blocking(client: Any) -> bool:
    """Return whether this is the official package's synchronous `ApiClient`, or a wrapper that forwards to its methods."""
    serialize = getattr(client, "param_serialize", None)
    if serialize is not None:  # kubernetes 37 or later
        return not inspect.iscoroutinefunction(serialize)
    # The older client has the same methods as kubernetes-asyncio's, whose `call_api` is a plain function too. So look
    # at where the code comes from. `__module__` would not do, because `functools.wraps` copies it to an async wrapper.
    call = getattr(client, "call_api", None)
    if not inspect.ismethod(call) or getattr(call, "__globals__", {}).get("__name__") != "kubernetes.client.api_client":
        return False
    return type(getattr(call.__self__, "rest_client", None)).__module__ == "kubernetes.client.rest"


def server_of(api: Any) -> str:
    """Return the URL of a client's server without any user name and password, or an empty string if it is unknown."""
    host: Any = getattr(getattr(api, "configuration", None), "host", None)
    is_string = issubclass(type(host), str)  # `isinstance` would also accept the mock that `create_autospec` makes
    return re.sub(r"(?<=://)[^/]*@", "", host).rstrip("/") if is_string else ""


def logging_about(api: Any) -> AbstractContextManager[None]:
    """Return a `working_for` block for a client's server, or for the caller's server if the client does not show one."""
    return logs.working_for(server_of(api) or logs.current_server())


def connected_session(api: Any) -> Any:
    """Return the session of a client from `informer.connect`, or None for any other client."""
    session = getattr(getattr(api, "rest_client", None), "pool_manager", None)
    return session if hasattr(type(session), "with_own_connections") else None


async def with_own_connections(api: Any) -> Any:
    """Return a copy of a client that shares its settings, headers and credentials, but has its own connection pool.

    Close the copy with `rest_client.close()`. If the client cannot be copied, because it is only a wrapper around
    `call_api`, has a custom session or has lost its certificate files, the client itself is returned.
    """
    given = api
    api = current_client(given)
    if "rest_client" not in getattr(api, "__dict__", {}):
        return given
    twin = copy.copy(api)
    if session := connected_session(api):
        twin.rest_client = copy.copy(api.rest_client)
        twin.rest_client.pool_manager = session.with_own_connections()
    else:
        try:
            twin.rest_client = type(api.rest_client)(api.configuration)
        except OSError:  # The files were deleted or partly replaced after the client had loaded them.
            return given
    theirs, ours = redirects.session_of(api), redirects.session_of(twin)
    if _traits(theirs) != _traits(ours):
        await twin.rest_client.close()
        return given
    if headers := getattr(theirs, "headers", None):
        ours.headers.update(headers)
    return twin


def _traits(session: Any) -> list[object]:
    """Return the properties that distinguish a custom aiohttp session from the one that the client creates by default.

    The read buffer size identifies most custom sessions, because both clients set it to 2 MiB. If the buffer size
    or the TLS settings cannot be read, as with truststore or a future aiohttp, the session is treated as custom, so a
    custom session is never bypassed.
    """
    connector, unknown = getattr(session, "connector", None), object()
    tls = getattr(connector, "_ssl", unknown)
    if isinstance(tls, ssl.SSLContext):
        try:
            tls = (tls.verify_mode, tls.cert_store_stats())
        except NotImplementedError:  # truststore's context leaves the certificates to the operating system.
            tls = unknown
    traces = [one for one in getattr(session, "trace_configs", None) or () if not redirects.is_our_trace(one)]
    return [
        type(session),
        type(connector),
        len(traces),
        getattr(session, "_read_bufsize", unknown),
        tls,
        *(getattr(session, name, None) for name in _SESSION_SETTINGS),
    ]


async def send(
    api: Any,
    method: str,
    path: str,
    *,
    query: Mapping[str, str],
    headers: Mapping[str, str],
    timeout: Any,  # noqa: ASYNC109 - handed to the client, which then closes the connection as well
    body: Any = None,
    sensitive: bool = False,
) -> Any:
    """Send a request and return the unread aiohttp response, whatever its status. The caller must release or close it.

    Args:
        api: The client.
        method: The HTTP method.
        path: The URL path, already percent-encoded.
        query: The query parameters, which the client encodes.
        headers: Headers to send in addition to the client's own.
        timeout: An `aiohttp.ClientTimeout`, or the number of seconds for the whole request.
        body: The value to send as JSON.
        sensitive: Whether to hide server warnings that might quote the body.

    Raises:
        RedirectedError: The response is a redirect, which is not followed.
        ConnectionResetError: The client was closed, or its session was replaced, during the request.
        MalformedResponseError: aiohttp could not parse the response.
    """
    request: dict[str, Any] = {
        "query_params": list(query.items()),
        "header_params": dict(headers),
        "body": body,
        "auth_settings": list(AUTH),
    }
    session = getattr(api, "rest_client", None)
    # A request can log the server's warnings, and warnings about renewing the credentials.
    with logs.attributed_to(server_of(api) or logs.current_server()):
        try:
            with redirects.refused(api):
                response = await without_credentials(lambda: _call(api, method, path, request, timeout))
        except _SESSION_CLOSED as error:
            rest = getattr(api, "rest_client", None)
            if rest is not session:
                raise ConnectionResetError(
                    "the client's session was replaced while the request was under way"
                ) from error
            if getattr(getattr(rest, "pool_manager", None), "closed", False):
                raise ConnectionResetError("the ApiClient is closed") from error
            raise
        redirects.require_direct(response)
        log_warnings(api, method, path, getattr(response, "headers", None) or {}, sensitive=sensitive)
    return response


async def _call(api: Any, method: str, path: str, request: Mapping[str, Any], timeout: Any) -> Any:  # noqa: ASYNC109
    _strip_token(api)
    try:
        if hasattr(api, "param_serialize"):
            ready = await api.param_serialize(method, path, **request)
            return (await api.call_api(*ready, _request_timeout=timeout)).response
        return await api.call_api(path, method, **request, _preload_content=False, _request_timeout=timeout)
    except Exception as error:
        if (replacement := _without_quotation(error)) is None:
            raise
    raise replacement  # Outside the `except` block, because Rollbar follows even a suppressed `__context__`.


def _without_quotation(error: Exception) -> Exception | None:
    """Return a replacement for an error that quotes a response that aiohttp could not parse, and otherwise None.

    This applies to every resource, because the quoted bytes can be the rest of an earlier response on the same
    connection, such as a Secret whose Content-Length was too short.
    """
    import aiohttp  # noqa: PLC0415 - keeps `import informer` fast

    cause = error.__cause__
    if isinstance(error, aiohttp.ClientResponseError) and isinstance(cause, aiohttp.http.HttpProcessingError):
        # Drop the status too. aiohttp invents a 400, which would make an eviction look invalid.
        parser_error = cause.__cause__ or cause  # Newer versions of aiohttp wrap it in a copy of the base class.
        return MalformedResponseError(f"malformed HTTP (not shown): {type(parser_error).__name__}")
    if isinstance(error, aiohttp.ServerDisconnectedError) and not isinstance(error.message, str):
        # The message holds the unfinished headers. If the last one has no line end, it includes the body.
        return aiohttp.ServerDisconnectedError()
    return None


def _strip_token(api: Any) -> None:
    """Strip the trailing newline from a token that was read from a file. The clients keep it, but headers forbid it."""
    keys = getattr(getattr(api, "configuration", None), "api_key", None)
    if isinstance(keys, dict) and isinstance(token := keys.get("BearerToken"), str) and token != token.rstrip():
        keys["BearerToken"] = token.rstrip()


def refusal(error: BaseException) -> tuple[int, Mapping[str, str]] | None:
    """Return the status and headers if a client raised this exception for an HTTP response, and otherwise None.

    The official client raises after its own retries if `configuration.client_go_retries` is enabled.
    """
    status = getattr(error, "status", None)
    return (status, getattr(error, "headers", None) or {}) if isinstance(status, int) and status else None
