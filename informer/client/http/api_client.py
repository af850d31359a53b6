"""One request through the caller's client, which is kubernetes-asyncio's `ApiClient` or the official package's `kubernetes.aio`.

The two differ in one thing only: the official client serialises a request before it takes it, and wraps the response.
"""

from __future__ import annotations

import copy
import inspect
import re
import ssl
from collections.abc import Mapping
from typing import Any

from informer.client.http import redirects
from informer.client.http.server_warnings import log_warnings
from informer.client.http.tracebacks import without_credentials

AUTH = ("BearerToken",)
# aiohttp has public names for only some, and older versions lack the last two.
_SESSION_SETTINGS = ("trust_env", "_default_auth", "_default_proxy", "_middlewares")
# What aiohttp raises, depending on how far it got, when its session is closed before a request has a connection. Replacing the
# client's certificate closes the session, and so does closing the client, so it is no bug then.
_SESSION_CLOSED = (AssertionError, AttributeError, RuntimeError)


def find_api_client(client: Any) -> Any:
    """Return the ApiClient that was passed, or the one inside an API object such as `CoreV1Api`.

    Refuses at once what could never work, and not with its first request.

    Raises:
        TypeError: it is neither, or it is the official package's blocking client.
        ValueError: it was made before a configuration was loaded, so it has no server.
    """
    for candidate in (client, getattr(client, "api_client", None)):
        serialize = getattr(candidate, "param_serialize", None)
        if serialize is not None and not inspect.iscoroutinefunction(serialize):
            raise TypeError(
                f"{type(candidate).__module__}.{type(candidate).__qualname__} blocks the event loop; use"
                " kubernetes.aio.client.ApiClient of the same package, or kubernetes_asyncio.client.ApiClient"
            )
        if callable(getattr(candidate, "call_api", None)) and not inspect.isclass(candidate):
            break
    else:
        what = f"the class {client.__name__}" if inspect.isclass(client) else f"an object of {type(client).__name__}"
        raise TypeError(f"an ApiClient of kubernetes_asyncio is needed, or an API object such as CoreV1Api, not {what}")
    if getattr(getattr(candidate, "configuration", None), "host", None) == "":
        raise ValueError(
            "the ApiClient has no server: load a configuration first and make the ApiClient after that,"
            " or use `async with informer.connect() as api`"
        )
    return candidate


def server_of(api: Any) -> str:
    """Return the address of a client's server, without a user and a password; empty if the client does not tell."""
    host = getattr(getattr(api, "configuration", None), "host", None)
    return re.sub(r"(?<=://)[^/]*@", "", host).rstrip("/") if isinstance(host, str) else ""


def connected_session(api: Any) -> Any:
    """Return the session of a client from `informer.connect`; None for any other client."""
    session = getattr(getattr(api, "rest_client", None), "pool_manager", None)
    return session if hasattr(type(session), "with_own_connections") else None


async def with_own_connections(api: Any) -> Any:
    """Return a copy of a client that shares its settings, headers and credentials, but no connection; `rest_client.close()` ends it.

    A client that cannot be copied is returned itself: one that only passes calls on, or whose session the program has made.
    """
    if "rest_client" not in getattr(api, "__dict__", {}):
        return api
    twin = copy.copy(api)
    if session := connected_session(api):
        twin.rest_client = copy.copy(api.rest_client)
        twin.rest_client.pool_manager = session.with_own_connections()
    else:
        twin.rest_client = type(api.rest_client)(api.configuration)
    theirs, ours = redirects.session_of(api), redirects.session_of(twin)
    if _traits(theirs) != _traits(ours):
        await twin.rest_client.close()
        return api
    if headers := getattr(theirs, "headers", None):
        ours.headers.update(headers)
    return twin


def _traits(session: Any) -> list[object]:
    """Return what tells a session that a program has made from the one that its client would make.

    The buffer tells most apart: both clients ask for 2 MiB. Should aiohttp hide that or the TLS settings, every session counts as
    the program's, and so none is passed by.
    """
    connector, unknown = getattr(session, "connector", None), object()
    tls = getattr(connector, "_ssl", unknown)
    traces = [one for one in getattr(session, "trace_configs", None) or () if not redirects.is_our_trace(one)]
    return [
        type(session),
        type(connector),
        len(traces),
        getattr(session, "_read_bufsize", unknown),
        (tls.verify_mode, tls.cert_store_stats()) if isinstance(tls, ssl.SSLContext) else tls,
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
    """The aiohttp response whatever its status, unread; it is the caller's to release or close. Only a redirect is none.

    Args:
        api: the client.
        method: `GET`, `POST` ….
        path: from the server's root, its parts quoted.
        query: plain text; the client quotes it.
        headers: beside those of the client.
        timeout: an `aiohttp.ClientTimeout`, or seconds for the whole request.
        body: what is sent as JSON.
        sensitive: warnings that might quote the body are not shown.

    Raises:
        RedirectedError: the answer is a redirect, which is not followed.
        ConnectionResetError: the client got another session meanwhile.
    """
    request: dict[str, Any] = {
        "query_params": list(query.items()),
        "header_params": dict(headers),
        "body": body,
        "auth_settings": list(AUTH),
    }
    session = getattr(api, "rest_client", None)
    try:
        with redirects.refused(api):
            response = await without_credentials(lambda: _call(api, method, path, request, timeout))
    except _SESSION_CLOSED as error:
        rest = getattr(api, "rest_client", None)
        if rest is not session:
            raise ConnectionResetError("the client's session was replaced while the request was under way") from error
        if getattr(getattr(rest, "pool_manager", None), "closed", False):
            raise ConnectionResetError("the ApiClient is closed") from error
        raise
    redirects.require_direct(response)
    log_warnings(api, method, path, getattr(response, "headers", None) or {}, sensitive=sensitive)
    return response


async def _call(api: Any, method: str, path: str, request: Mapping[str, Any], timeout: Any) -> Any:  # noqa: ASYNC109
    _strip_token(api)
    if hasattr(api, "param_serialize"):
        ready = await api.param_serialize(method, path, **request)
        return (await api.call_api(*ready, _request_timeout=timeout)).response
    return await api.call_api(path, method, **request, _preload_content=False, _request_timeout=timeout)


def _strip_token(api: Any) -> None:
    """Take the line break off a token that was read from a file. The clients send it along, and no header can hold it."""
    keys = getattr(getattr(api, "configuration", None), "api_key", None)
    if isinstance(keys, dict) and isinstance(token := keys.get("BearerToken"), str) and token != token.rstrip():
        keys["BearerToken"] = token.rstrip()


def refusal(error: BaseException) -> tuple[int, Mapping[str, str]] | None:
    """Status and headers, if this is an answer that a client raised instead of returning it; None for anything else.

    The official client does so after retries of its own, which `configuration.client_go_retries` switches on.
    """
    status = getattr(error, "status", None)
    return (status, getattr(error, "headers", None) or {}) if isinstance(status, int) and status else None
