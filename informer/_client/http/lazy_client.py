"""The client of `Manager(lazy_api=True)`, which changes from the small sender to an `ApiClient` on demand."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any


class LazyClient:
    """A `CallsApi` that forwards to a `Sender` until the program asks for an `ApiClient`, and to that client afterwards.

    Only the library holds this object. The program gets the `ApiClient` itself, so any header or wrapper that it sets
    there applies to the library's later requests.

    Attributes:
        current: The client that sends requests now.
    """

    def __init__(self, sender: Any, create_api_client: Callable[[], Any]) -> None:
        self.current = sender
        self._sender = sender
        self._create_api_client = create_api_client

    @property
    def configuration(self) -> Any:
        """The current client's configuration."""
        return self.current.configuration

    @property
    def rest_client(self) -> Any:
        """The holder of the current client's session."""
        return self.current.rest_client

    async def call_api(self, resource_path: str, method: str, /, *args: Any, **kwargs: Any) -> Any:
        """Send a request through the current client."""
        return await self.current.call_api(resource_path, method, *args, **kwargs)

    def hand_out(self) -> Any:
        """Return the `ApiClient`, which the first call creates."""
        if self.current is self._sender:
            self.current = self._create_api_client()
        return self.current


def for_program(api: Any) -> Any:
    """Return the client that a program may be given: the `ApiClient` of a `LazyClient`, and any other client itself."""
    return api.hand_out() if isinstance(api, LazyClient) else api


def current_client(api: Any) -> Any:
    """Return the client that sends the requests of `api` now. This never creates an `ApiClient`."""
    return api.current if isinstance(api, LazyClient) else api
