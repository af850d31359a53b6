"""A kubernetes-asyncio `ApiClient` whose session adds the current credentials to each request."""

from __future__ import annotations

import asyncio
from contextlib import nullcontext
from typing import TYPE_CHECKING, Any

import aiohttp
from kubernetes_asyncio.client import ApiClient, Configuration

from informer.client.connection.kubeconfig import KubeContext
from informer.client.connection.login import Login
from informer.client.connection.tokens import basic
from informer.client.http import redirects
from informer.client.http.body import READ_AHEAD
from informer.client.http.tracebacks import without_credentials


class ConnectedClient(ApiClient):
    """The `ApiClient` that `informer.connect` yields. It renews its own credentials.

    Attributes:
        context: The name of the kubeconfig context, or None for a pod's service account.
        namespace: The namespace of the context or the pod, or `default` if there is none.
    """

    def __init__(self, context: KubeContext) -> None:
        configuration = Configuration()
        self._login = Login(context, configuration)
        super().__init__(configuration)
        self.context = context.name
        self.namespace = context.namespace

    async def log_in(self) -> None:
        """Get the initial credentials, and install the session that sends them."""
        rest: Any = self.rest_client
        await rest.close()  # Replace the default session, which older clients always allow to read `.netrc`.
        await self._login.start()
        rest.pool_manager = Session(self._login, self.configuration.connection_pool_maxsize)

    def call_api(self, *args: Any, **kwargs: Any) -> Any:
        """Send a request like any `ApiClient`, but keep credentials out of the tracebacks of its exceptions."""
        call: Any = super().call_api
        # The lambda delays creating the inner coroutine. Otherwise a task that is cancelled before it starts would
        # cause a "never awaited" warning.
        return call(*args, **kwargs) if kwargs.get("async_req") else without_credentials(lambda: call(*args, **kwargs))

    if not TYPE_CHECKING:  # Hidden from type checkers, which would otherwise accept any attribute.

        def __getattr__(self, name: str) -> Any:
            if name == "param_serialize":  # The official package's API classes call this first in every request.
                raise AttributeError(
                    "informer.connect() does not serve the API classes of kubernetes.aio;"
                    " import them from kubernetes_asyncio.client"
                )
            return object.__getattribute__(self, name)

    async def close(self) -> None:
        """Close all connections, stop renewing the credentials, and delete any temporary certificate files."""
        try:
            await super().close()
        finally:
            await self._login.close()


class Session:
    """Wraps the aiohttp session through which an `ApiClient` sends every request, and adds the current credentials.

    The SSL context is passed with each request, and aiohttp pools connections by SSL context. After a certificate is
    renewed, new requests therefore get new connections, while running watches keep theirs.
    """

    def __init__(self, login: Login, max_connections: int) -> None:
        self._login = login
        self._max_connections = max_connections
        # kubernetes-asyncio's `Watch` needs a buffer that holds a whole object.
        self._session = aiohttp.ClientSession(
            connector=aiohttp.TCPConnector(limit=max_connections), read_bufsize=2 << 20
        )

    def __getattr__(self, name: str) -> Any:
        return getattr(object.__getattribute__(self, "_session"), name)

    def with_own_connections(self) -> Session:
        """Return a session that shares the credentials, but has its own connection pool."""
        return Session(self._login, self._max_connections)

    async def request(self, method: str, url: str, *, headers: Any = None, **options: Any) -> aiohttp.ClientResponse:
        """Send a request with the current credentials.

        After a certificate error, retry once if the certificates have changed on disk. After a 401, renew the
        credentials and retry once if they have changed, unless the caller set its own Authorization header.
        """
        login = self._login
        if self._session.closed:
            raise RuntimeError("the client is closed; use it inside of `async with informer.connect()`")
        # Remove the token that the client copied from its configuration, because it may be renewed below. Any other
        # Authorization header was set by the caller, and is kept.
        headers = dict(headers or {})
        if headers.get("authorization") == login.credentials.authorization:
            del headers["authorization"]
        timeout = options.get("timeout")
        seconds = getattr(timeout, "total", timeout)
        async with asyncio.timeout(seconds) if seconds else nullcontext():
            attempts = await login.renew_if_due()
            sent, trusted = login.credentials, login.tls
            try:
                response = await self._send(method, url, headers, options)
            # The handshake failed before anything was sent, so a retry is safe.
            except aiohttp.ClientConnectorCertificateError:
                await login.read_files()
                if login.tls is trusted:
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
        self, method: str, url: str, given: dict[str, str], options: dict[str, Any]
    ) -> aiohttp.ClientResponse:
        login, headers = self._login, list(given.items())
        if login.credentials.authorization and not _has(given, "authorization"):
            headers.append(("Authorization", login.credentials.authorization))
        if not _has(given, "impersonate-user"):
            headers += login.impersonation
        if login.disable_compression and not _has(given, "accept-encoding"):
            headers.append(("Accept-Encoding", "identity"))
        route: dict[str, Any] = {"proxy": login.proxy}
        if login.tls:
            # Enlarge a list's buffer here, which works from the first byte and with any aiohttp version.
            if "watch=" not in url:
                route["read_bufsize"] = READ_AHEAD // 2
            route["ssl"] = login.tls.context
            # Move the password to a header, because aiohttp's errors quote the proxy's URL.
            if login.proxy and login.proxy.user:
                route["proxy"] = login.proxy.with_user(None)
                route["proxy_headers"] = {"Proxy-Authorization": basic(login.proxy.user, login.proxy.password)}
        if not redirects.is_ours():
            return await self._session.request(method, url, headers=headers, **route | options)
        response = await self._session.request(
            method, url, headers=headers, **route | options | {"allow_redirects": False}
        )
        redirects.refuse(response)
        return response


def _has(headers: dict[str, str], name: str) -> bool:
    return name in map(str.lower, headers)
