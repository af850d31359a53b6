"""The aiohttp session that adds the current credentials, certificates and proxy to each request."""

import asyncio
import ssl
import sys
from collections.abc import Mapping, Sequence
from contextlib import nullcontext
from typing import Any, Protocol

import aiohttp
from yarl import URL

from informer._client.connection.identity import Credentials
from informer._client.connection.resolver import OwnThreadResolver
from informer._client.connection.tls import NamingContext
from informer._client.connection.tokens import basic
from informer._client.http import redirects
from informer._client.http.body import READ_AHEAD
from informer._client.http.direct import Route
from informer._client.http.server_warnings import MAX_HEADER_BYTES, MAX_HEADERS
from informer._client.http.streaming import transport_of


class Source(Protocol):
    """Where a session gets its credentials and its route: a `Login` for a kubeconfig, or a `BorrowedLogin`.

    Attributes:
        identity_headers: The headers besides Authorization that say who is asking, such as `Impersonate-User`.
        ssl_context: The context for new connections, or None if the server does not use TLS.
        proxy_headers: The headers that are meant for the proxy alone.
        keeps_cookies: Whether cookies that a response sets are sent with later requests.
    """

    credentials: Credentials
    identity_headers: Sequence[tuple[str, str]]
    ssl_context: ssl.SSLContext | None
    proxy: URL | None
    proxy_headers: Mapping[str, str]
    disable_compression: bool
    keeps_cookies: bool

    async def renew_if_due(self) -> int:
        """Bring the attributes up to date before a request, and return the argument for `renew_refused`."""

    async def renew_refused(self, attempts: int, /) -> None:
        """Try to get other credentials after a 401."""

    async def read_files(self) -> None:
        """Reread the certificates, because the server's certificate was not accepted."""


class _Response(aiohttp.ClientResponse):
    def close(self) -> None:
        """Close an unfinished response's socket now.

        aiohttp would start a TLS shutdown and wait for the server's reply. If the event loop ends first, as it does
        after a blocking call, the socket stays open.
        """
        transport = transport_of(self)
        if transport is not None and not transport.is_closing():
            transport.abort()
        super().close()


class Session:
    """Wraps the aiohttp session through which a client sends every request, and adds the current credentials.

    The SSL context is passed with each request, and aiohttp pools connections by SSL context. After a certificate is
    renewed, new requests therefore get new connections, while running watches keep theirs.
    """

    def __init__(self, login: Source, max_connections: int) -> None:
        self._login = login
        self._max_connections = max_connections
        # kubernetes-asyncio's `Watch` needs a buffer that holds a whole object.
        self._session = aiohttp.ClientSession(
            connector=aiohttp.TCPConnector(limit=max_connections, resolver=OwnThreadResolver()),
            read_bufsize=2 << 20,
            max_headers=MAX_HEADERS,
            max_field_size=MAX_HEADER_BYTES,
            response_class=_Response,
            cookie_jar=None if login.keeps_cookies else aiohttp.DummyCookieJar(),
        )

    def __getattr__(self, name: str) -> Any:
        return getattr(object.__getattribute__(self, "_session"), name)

    def with_own_connections(self) -> Session:
        """Return a session that shares the credentials, but has its own connection pool."""
        return Session(self._login, self._max_connections)

    def route(self, host: str, headers: Mapping[str, str]) -> Route:
        """Return what a request with these headers would carry now, without renewing the credentials."""
        return Route(host, *self._headers_and_route(URL(host), dict(headers)))

    async def request(
        self, method: str, url: URL | str, *, headers: Any = None, **options: Any
    ) -> aiohttp.ClientResponse:
        """Send a request with the current credentials.

        After a certificate error, retry once if the certificates have changed on disk. After a 401, renew the
        credentials and retry once if they have changed, unless the caller set its own Authorization header.
        """
        login = self._login
        if self._session.closed:
            raise RuntimeError("the client is closed; use it inside of `async with informer.connect()`")
        url = URL(url)
        # Remove the token that the client copied from its configuration, because it may be renewed below. Any other
        # Authorization header was set by the caller, and is kept.
        headers = dict(headers or {})
        if headers.get("authorization") == login.credentials.authorization:
            del headers["authorization"]
        timeout = options.get("timeout")
        seconds = getattr(timeout, "total", timeout)
        async with asyncio.timeout(seconds) if seconds else nullcontext():
            attempts = await login.renew_if_due()
            sent, trusted = login.credentials, login.ssl_context
            try:
                response = await self._send(method, url, headers, options)
            # The handshake failed before anything was sent, so a retry is safe.
            except aiohttp.ClientConnectorCertificateError:
                await login.read_files()
                if login.ssl_context is trusted:
                    raise
                sent = login.credentials
                response = await self._send(method, url, headers, options)
            if response.status != 401 or _has(headers, "authorization"):
                return response
            try:
                await login.renew_refused(attempts)
            except BaseException:
                response.close()
                raise
            if login.credentials == sent:
                return response
            response.close()
            return await self._send(method, url, headers, options)

    async def _send(
        self, method: str, url: URL, given: dict[str, str], options: dict[str, Any]
    ) -> aiohttp.ClientResponse:
        headers, route = self._headers_and_route(url, given)
        if not redirects.is_ours():
            return await self._session.request(method, url, headers=headers, **route | options)
        arguments: dict[str, Any] = {**route, **options, "allow_redirects": False}
        response = await self._session.request(method, url, headers=headers, **arguments)
        redirects.refuse(response)
        return response

    def _headers_and_route(self, url: URL, given: dict[str, str]) -> tuple[list[tuple[str, str]], dict[str, Any]]:
        """Return all headers of a request, and aiohttp's arguments for TLS and the proxy."""
        login, headers = self._login, list(given.items())
        if login.credentials.authorization and not _has(given, "authorization"):
            headers.append(("Authorization", login.credentials.authorization))
        if not _has(given, "impersonate-user"):
            headers += login.identity_headers
        if login.disable_compression and not _has(given, "accept-encoding"):
            headers.append(("Accept-Encoding", "identity"))
        route: dict[str, Any] = {"proxy": login.proxy}
        if login.ssl_context:
            # Enlarge a list's buffer here, which works from the first byte and with any aiohttp version.
            if "watch=" not in url.raw_query_string:
                route["read_bufsize"] = READ_AHEAD // 2
            route["ssl"] = login.ssl_context
            route |= _server_name_option(login.ssl_context, url)
            route["proxy_headers"] = login.proxy_headers or None
            # Move the password to a header, because aiohttp's errors quote the proxy's URL.
            if login.proxy and login.proxy.user:
                route["proxy"] = login.proxy.with_user(None)
                password = {"Proxy-Authorization": basic(login.proxy.user, login.proxy.password)}
                route["proxy_headers"] = {**login.proxy_headers, **password}
        else:  # Without TLS there is no tunnel, so the proxy reads the request itself.
            headers += login.proxy_headers.items()
        return headers, route


def _server_name_option(context: ssl.SSLContext, url: URL) -> dict[str, str | None]:
    """Return aiohttp's argument for `tls-server-name`, because aiofastnet does not call `NamingContext.wrap_bio`."""
    if not isinstance(context, NamingContext) or not context.names:
        return {}
    if "aiofastnet" not in sys.modules:  # Avoid the argument, because it also applies after a redirect to another host.
        return {}
    return {"server_hostname": context.names.get(url.raw_host)}


def _has(headers: dict[str, str], name: str) -> bool:
    return name in map(str.lower, headers)
