"""A small transport for the library's own requests, which spares a process the import of kubernetes-asyncio.

That import loads every generated API class and model. It takes about 40 MB, and the library uses none of them.
"""

import copy
import json
import re
from collections.abc import AsyncIterator, Mapping
from contextlib import AsyncExitStack, asynccontextmanager
from importlib import import_module

import aiohttp
from yarl import URL

from informer._client.connection.login import Login
from informer._client.connection.session import Session, Source
from informer._client.http.direct import Route
from informer._client.http.tracebacks import without_credentials
from informer._client.http.transport import SESSION_CLOSED, Request, Transport, without_user

# The same limit as kubernetes-asyncio's. Lists and watches do not count against it: see `http/pool.py`.
_MAX_CONNECTIONS = 100
_NO_TIMEOUT = aiohttp.ClientTimeout(total=None)
_PLAIN_PATH = re.compile(r"(?:/[\w:~-][\w.:~-]*+)++", re.ASCII)
"""A path that has nothing to encode or to normalize, such as a space or `..`."""
# If a write names no field manager, as those of Leases do not, the API server uses the text before the first slash. That
# text is the same as kubernetes-asyncio's, so that `managedFields` does not depend on which client has sent a write.
_USER_AGENT = "OpenAPI-Generator/kube-informer/python"

# A request, or the hint after a 404, would import these lazily on the thread of a blocking factory. A child that is
# forked at that moment would inherit the module's import lock, and hang.
for _module in ("informer._client.http.api_errors", "informer.resources", "difflib"):
    import_module(_module)


class Sender(Transport):
    """Sends requests through the library's own session, with the credentials and over the route of a `Source`.

    Attributes:
        session: The session, which an `ApiClient` can share.
        context: The name of the kubeconfig context, or None for a pod's service account or a borrowed client.
    """

    def __init__(
        self,
        source: Source,
        host: str,
        *,
        headers: Mapping[str, str],
        context: str | None = None,
        namespace: str = "default",
    ) -> None:
        self.session = Session(source, _MAX_CONNECTIONS)
        self.context = context
        self._host = host
        self._url = URL(host)
        self._server = without_user(host)
        self._namespace = namespace
        self._headers = headers

    @property
    def server(self) -> str:
        """The URL of the server."""
        return self._server

    @property
    def namespace(self) -> str:
        """The namespace of the context or the pod, or `default` if there is none."""
        return self._namespace

    @property
    def connector(self) -> aiohttp.BaseConnector | None:
        """The session's connector, or None once it is closed."""
        connector: aiohttp.BaseConnector | None = self.session.connector
        return connector

    async def _send(self, request: Request) -> aiohttp.ClientResponse:
        url = self._url_of(request.path, request.query)
        timeout, body = request.timeout, request.body
        if not isinstance(timeout, aiohttp.ClientTimeout):
            timeout = aiohttp.ClientTimeout(total=timeout) if timeout else _NO_TIMEOUT
        headers = {**self._headers, **request.headers}
        data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        try:
            return await self.session.request(request.method, url, headers=headers, data=data, timeout=timeout)
        except SESSION_CLOSED as error:
            if self.session.closed:
                raise ConnectionResetError("the ApiClient is closed") from error
            raise

    def _url_of(self, path: str, query: Mapping[str, str]) -> URL:
        """Return the URL of a request. Given a string, aiohttp would parse and encode it a second time."""
        "".join(query.values()).encode()  # Raise for a lone surrogate, which yarl would drop from a selector.
        if not _PLAIN_PATH.fullmatch(path):
            return URL(self._host + path).extend_query(query)
        base = self._url
        path = base.raw_path.removesuffix("/") + path
        return URL.build(scheme=base.scheme, authority=base.raw_authority, path=path, query=query, encoded=True)

    async def with_own_connections(self) -> Sender:
        """Return a copy with a new session on the same `Source`."""
        twin = copy.copy(self)
        twin.session = self.session.with_own_connections()
        return twin

    def route(self) -> Route:
        """Return the session's current credentials and route."""
        return self.session.route(self._host, self._headers)

    async def close(self) -> None:
        """Close all connections."""
        await self.session.close()


@asynccontextmanager
async def logged_in(login: Login) -> AsyncIterator[Sender]:
    """Start a login, and yield a sender that uses it. Both are closed when the block ends."""
    async with AsyncExitStack() as stack:
        stack.push_async_callback(login.close)
        await without_credentials(login.start)
        sender = Sender(
            login,
            login.host,
            headers={"User-Agent": _USER_AGENT},
            context=login.context.name,
            namespace=login.context.namespace,
        )
        stack.push_async_callback(sender.close)
        yield sender
