"""`Transport`, the only form in which the library holds a client behind its public entry points.

`ApiClientTransport` in `adapters/api_client.py` adapts the caller's `ApiClient`, and `Sender` in `connection/sender.py` uses the
library's own session. `LazyTransport` in `adapters/lazy_client.py` starts as the second and can become the first.
"""

import math
import re
from abc import ABC, abstractmethod
from collections.abc import Mapping
from contextlib import AbstractContextManager
from typing import Any, Protocol, cast

from attrs import frozen
lazy import aiohttp

from informer._client.http import redirects
from informer._core import logs
lazy from informer._client.http.direct import Route
lazy from informer._client.http.server_warnings import log_warnings
lazy from informer._client.http.tracebacks import without_credentials

type Timeout = aiohttp.ClientTimeout | float | None  # As an alias, it is not evaluated when attrs builds `Request`.

REFRESH_SECONDS = 60.0
"""The number of seconds that the caller's `on_unauthorized` function may take."""
SESSION_CLOSED = (AssertionError, AttributeError, RuntimeError)
"""aiohttp raises one of these if its session is closed before a request gets a connection. That is not a bug if the
client was closed, or if its session was replaced to load a new certificate.
"""


class CallsApi(Protocol):
    """The interface that the library needs from a client.

    Both `kubernetes_asyncio.client.ApiClient` and `kubernetes.aio.client.ApiClient` implement it.
    """

    async def call_api(self, resource_path: str, method: str, /, *args: Any, **kwargs: Any) -> Any:
        """Send one request with the client's own authentication, proxy and TLS settings."""
        ...


class NoFreshTokenError(Exception):
    """No new token is available. The message says why."""


class MalformedResponseError(ConnectionError):
    """aiohttp could not parse the response as HTTP."""


@frozen(repr=False)  # No repr, because the body may be a Secret.
class Request:
    """The arguments of `Transport.send`."""

    method: str
    path: str
    query: Mapping[str, str]
    headers: Mapping[str, str]
    timeout: Timeout
    body: object


class Transport(ABC):
    """Sends the library's requests to one API server, with one client's credentials."""

    @property
    @abstractmethod
    def server(self) -> str:
        """The URL of the server without any user name and password, or an empty string if it is unknown."""

    @property
    @abstractmethod
    def namespace(self) -> str:
        """The namespace of the kubeconfig context or the pod, or an empty string if it is unknown."""

    @property
    @abstractmethod
    def connector(self) -> aiohttp.BaseConnector | None:
        """The connection pool that the next request will use, or None if the client does not expose one."""

    @property
    def pool_size(self) -> float:
        """The limit on connections that the caller has configured, or infinity."""
        return math.inf

    @property
    def identity(self) -> object:
        """The key for state that is kept per client. All transports that adapt the same `ApiClient` share it."""
        return self

    @property
    def current(self) -> Transport:
        """The transport that sends the requests now. Only that of a `LazyTransport` changes."""
        return self

    async def send(
        self,
        method: str,
        path: str,
        *,
        query: Mapping[str, str],
        headers: Mapping[str, str],
        timeout: Timeout,  # noqa: ASYNC109 - aiohttp then closes the connection as well
        body: object = None,
        sensitive: bool = False,
    ) -> aiohttp.ClientResponse:
        """Send a request and return the unread response, whatever its status. The caller must release or close it.

        Args:
            method: The HTTP method.
            path: The URL path, already percent-encoded.
            query: The query parameters, not yet encoded.
            headers: Headers to send in addition to the client's own.
            timeout: An `aiohttp.ClientTimeout`, or the number of seconds for the whole request.
            body: The value to send as JSON, or bytes to send unchanged.
            sensitive: Whether to hide server warnings that might quote the body.

        Raises:
            RedirectedError: The response is a redirect, which is not followed.
            ConnectionResetError: The client was closed, or its session was replaced, during the request.
            MalformedResponseError: aiohttp could not parse the response.
        """
        request, server = Request(method, path, query, headers, timeout, body), self.server
        # A request can log the server's warnings, and warnings about renewing the credentials.
        with logs.attributed_to(server or logs.current_server()):
            with redirects.refused():
                response = await without_credentials(lambda: self._send_without_quotation(request))
            redirects.require_direct(response)
            received = getattr(response, "headers", None) or {}  # A test double's response may have none.
            log_warnings((id(self.identity), server), method, path, received, sensitive=sensitive, sent=body)
        return response

    async def _send_without_quotation(self, request: Request) -> aiohttp.ClientResponse:
        try:
            return await self._send(request)
        except Exception as error:
            if (replacement := _without_quotation(error)) is None:
                raise
        raise replacement  # Outside the `except` block, because Rollbar follows even a suppressed `__context__`.

    @abstractmethod
    async def _send(self, request: Request) -> aiohttp.ClientResponse:
        """Send a request with the credentials. `send` keeps them out of any exception."""

    def token_fingerprint(self) -> int:
        """Return a hash of the token that `renew_credentials` would replace, or 0 if there is none.

        Unlike the token, it can safely appear in a traceback.
        """
        return 0

    async def renew_credentials(self, refused: int) -> None:  # noqa: B027 - the default is a no-op
        """Replace the token after a 401. This is a no-op for the library's own session, which renews its own.

        Args:
            refused: The `token_fingerprint` from before the request. If the client has a different token by now,
                another informer has already renewed it.

        Raises:
            NoFreshTokenError: The token was not replaced.
        """

    @abstractmethod
    async def with_own_connections(self) -> Transport:
        """Return a copy that shares the settings, headers and credentials, but has its own connection pool.

        The caller must close the copy. If no copy can be made, this transport itself is returned.
        """

    def route(self) -> Route | None:
        """Return what a request would carry now, or None if code of the program might change that.

        Call this on a copy from `with_own_connections`, after a request. That rules out a custom session.
        """
        return None

    @abstractmethod
    async def close(self) -> None:
        """Close all connections. Only the code that has created or copied the client may call this."""

    def serialize(self, value: object) -> object:
        """Return what the client's own serializer makes of a value, or the value itself if there is no result."""
        return value

    def logging_about(self) -> AbstractContextManager[None]:
        """Return a `working_for` block for the server, or for the caller's server if this one is unknown."""
        return logs.working_for(self.server or logs.current_server())

    def as_argument(self) -> CallsApi:
        """Return this transport as the client argument of a public entry point, where `find_api_client` accepts it.

        The cast keeps this private class out of the public signatures.
        """
        return cast("CallsApi", self)

    def for_program(self) -> CallsApi:
        """Return the client for `manager.api` and `factory.api_client`. The blocking API exposes neither."""
        return self.as_argument()


def without_user(url: str) -> str:
    """Return a server's URL without any user name, password and trailing slash."""
    return re.sub(r"(?<=://)[^/]*@", "", url).rstrip("/")


def _without_quotation(error: Exception) -> Exception | None:
    """Return a replacement for an error that quotes a response that aiohttp could not parse, and otherwise None.

    This applies to every resource, because the quoted bytes can be the rest of an earlier response on the same
    connection, such as a Secret whose Content-Length was too short.
    """
    cause = error.__cause__
    if isinstance(error, aiohttp.ClientResponseError) and isinstance(cause, aiohttp.http.HttpProcessingError):
        # Drop the status too. aiohttp invents a 400, which would make an eviction look invalid.
        parser_error = cause.__cause__ or cause  # Newer versions of aiohttp wrap it in a copy of the base class.
        return MalformedResponseError(f"malformed HTTP (not shown): {type(parser_error).__name__}")
    if isinstance(error, aiohttp.ServerDisconnectedError) and not isinstance(error.message, str):
        # The message holds the unfinished headers. If the last one has no line end, it includes the body.
        return aiohttp.ServerDisconnectedError()
    return None
