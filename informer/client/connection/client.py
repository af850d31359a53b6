"""kubernetes-asyncio's client over a session that adds a login's credentials to each request."""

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
    """An `ApiClient` whose credentials stay fresh; see `informer.connect`.

    Attributes:
        context: The name of the kubeconfig's context; None for the service account of a pod.
        namespace: That of the context or the pod, or `default`.
    """

    def __init__(self, context: KubeContext) -> None:
        configuration = Configuration()
        self._login = Login(context, configuration)
        super().__init__(configuration)
        self.context = context.name
        self.namespace = context.namespace

    async def log_in(self) -> None:
        """Get the first credentials."""
        rest: Any = self.rest_client
        await rest.close()  # older versions of the client cannot be told to leave `.netrc` alone
        await self._login.start()
        rest.pool_manager = Session(self._login, self.configuration.connection_pool_maxsize)

    def call_api(self, *args: Any, **kwargs: Any) -> Any:
        """Send a request as any `ApiClient` does, but leave no credentials in the traceback of an error."""
        call: Any = super().call_api
        # Made only once it is awaited: the coroutine of a task that is cancelled before it starts would cause a warning.
        return call(*args, **kwargs) if kwargs.get("async_req") else without_credentials(lambda: call(*args, **kwargs))

    if not TYPE_CHECKING:  # a type checker would accept every attribute

        def __getattr__(self, name: str) -> Any:
            if name == "param_serialize":  # the API classes of the official package begin each request with it
                raise AttributeError(
                    "informer.connect() does not serve the API classes of kubernetes.aio;"
                    " import them from kubernetes_asyncio.client"
                )
            return object.__getattribute__(self, name)

    async def close(self) -> None:
        """Close all connections, and end the login."""
        try:
            await super().close()
        finally:
            await self._login.close()


class Session:
    """Takes the place of the aiohttp session, which every request of an `ApiClient` goes through.

    The SSL context is an argument of each request, and aiohttp pools connections by it. So requests with a new certificate get new
    connections, and running watches keep theirs.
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
        """Return a new session with the same login."""
        return Session(self._login, self._max_connections)

    async def request(self, method: str, url: str, *, headers: Any = None, **options: Any) -> aiohttp.ClientResponse:
        """Send a request. After an untrusted certificate or a 401 once more, if there is another authority or login by then."""
        login = self._login
        if self._session.closed:
            raise RuntimeError("the client is closed; use it inside of `async with informer.connect()`")
        # The client has copied the token from its configuration, and it may be about to change. Any other is the caller's own.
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
            except aiohttp.ClientConnectorCertificateError:  # nothing was sent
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
            if "watch=" not in url:  # from the first byte on, and with any version of aiohttp
                route["read_bufsize"] = READ_AHEAD // 2
            route["ssl"] = login.tls.context
            if login.proxy and login.proxy.user:  # aiohttp quotes the proxy's address when a tunnel is refused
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
