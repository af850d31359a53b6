"""The transport of a `Manager` without `api=`. It switches from a `Sender` to an `ApiClient` on demand."""

from collections.abc import Callable

lazy import aiohttp

from informer._client.adapters.api_client import ApiClientTransport
from informer._client.http.transport import CallsApi, Request, Transport


class LazyTransport(Transport):
    """Forwards to a `Sender` until the program asks for an `ApiClient`, and to that client's adapter afterwards.

    Any header or wrapper that the program sets on the `ApiClient` therefore applies to the library's later requests.
    Until then, the sender saves the CPU time that the client would spend on each request.

    Args:
        sender: The transport to begin with.
        create_api_client: Creates the `ApiClient` on the sender's session.
        create_now: Whether to create the client at once, instead of when the program asks for it.
    """

    def __init__(self, sender: Transport, create_api_client: Callable[[], CallsApi], *, create_now: bool) -> None:
        self._current = self._sender = sender
        self._create_api_client = create_api_client
        self._early_client = ApiClientTransport(create_api_client()) if create_now else None

    def for_program(self) -> CallsApi:
        """Return the `ApiClient`, and send all later requests through it."""
        if self._current is self._sender:
            self._current = self._early_client or ApiClientTransport(self._create_api_client())
        return self._current.for_program()

    def serialize(self, value: object) -> object:
        """Use only a client that was created at once, so that whether a body is accepted does not depend on the swap."""
        return (self._early_client or self._sender).serialize(value)

    @property
    def current(self) -> Transport:
        return self._current

    @property
    def identity(self) -> object:
        """The client if it was created at once, and otherwise this transport. It stays the same after the swap."""
        return self._early_client.identity if self._early_client else self

    @property
    def server(self) -> str:
        return self._current.server

    @property
    def namespace(self) -> str:
        return self._current.namespace

    @property
    def connector(self) -> aiohttp.BaseConnector | None:
        return self._current.connector

    @property
    def pool_size(self) -> float:
        return self._current.pool_size

    async def _send(self, request: Request) -> aiohttp.ClientResponse:
        return await self._current._send(request)

    def token_fingerprint(self) -> int:
        return self._current.token_fingerprint()

    async def renew_credentials(self, refused: int) -> None:
        await self._current.renew_credentials(refused)

    async def with_own_connections(self) -> Transport:
        original = self._current
        copied = await original.with_own_connections()
        return self if copied is original else copied

    async def close(self) -> None:
        await self._current.close()
