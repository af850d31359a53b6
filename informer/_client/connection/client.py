"""A kubernetes-asyncio `ApiClient` whose session adds the current credentials to each request."""

from typing import TYPE_CHECKING, Any

from informer._client.connection.login import Login
from informer._client.connection.session import Session
from informer._client.generated_package import client
from informer._client.http.tracebacks import without_credentials


class ConnectedClient(client.ApiClient):
    """The `ApiClient` that `informer.connect` yields. It renews its own credentials.

    Attributes:
        context: The name of the kubeconfig context, or None for a pod's service account.
        namespace: The namespace of the context or the pod, or `default` if there is none.
    """

    def __init__(self, login: Login, session: Session) -> None:
        """Create a client that sends through a session, whose login has been started. This needs a running loop."""
        super().__init__(client.Configuration())
        self._login = login
        login.configure(self.configuration)
        self.context = login.context.name
        self.namespace = login.context.namespace
        # Replace the default session, which older clients always allow to read `.netrc`. It has no connections, but
        # aiohttp warns unless it is closed, and that must be awaited. It is None if the base class creates it lazily, as
        # clients from OpenAPI Generator 7 do.
        rest: Any = self.rest_client
        self._unused_session = rest.pool_manager
        rest.pool_manager = session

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
            if self._unused_session is not None:
                await self._unused_session.close()
            await super().close()
        finally:
            await self._login.close()
