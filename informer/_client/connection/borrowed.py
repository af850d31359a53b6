"""Sends the library's requests as the caller's blocking `ApiClient` of the official `kubernetes` package would.

The client itself never sends them, because it would block the event loop. Instead:

1. `Borrowed` checks the client, and refuses one whose requests we could not reproduce.
2. `borrowed_route.py` reads the certificates and the proxy from the client's urllib3 pool manager.
3. `borrowed_login.py` reads the headers and the token before each request, which lets the client refresh its token.
4. A `Sender` sends the request.
"""

from typing import cast

from informer._client.connection.errors import ConfigError, config_error
lazy from informer._client.connection import borrowed_route
lazy from informer._client.connection.borrowed_login import BorrowedLogin
lazy from informer._client.connection.borrowed_route import BlockingClient
lazy from informer._client.connection.sender import Sender

_API_CLIENT = "kubernetes.client.api_client.ApiClient"
_REST_CLIENT = "kubernetes.client.rest.RESTClientObject"
# The methods that every request passes through, and in which a program could therefore add headers. No version of the
# package has all of them.
_SENDING_METHODS = ("call_api", "_ApiClient__call_api", "request", "param_serialize", "update_params_for_auth")


class Borrowed:
    """An asynchronous context manager that yields a `Sender` with the identity and the route of a blocking client.

    The constructor needs no event loop and does no I/O. Entering the block reads the certificate files. The client is
    never closed, and no other credentials are ever used.

    Args:
        client: An `ApiClient` of the package `kubernetes`, or an API object such as `CoreV1Api`.

    Attributes:
        server: The URL of the client's API server, without any user name and password.

    Raises:
        TypeError: `client` is not such a client.
        ValueError: The client has no server, because it was created before a configuration was loaded.
        ConfigError: The client has a setting that cannot be honoured. On entering the block: its certificates cannot
            be loaded.
    """

    def __init__(self, client: object) -> None:
        self._client = _find_api_client(client)
        _require_unchanged(self._client, _API_CLIENT)
        _require_unchanged(self._client.rest_client, _REST_CLIENT)

        try:
            self.server = borrowed_route.read_route(self._client).server
        except ConfigError as error:
            raise error.with_traceback(None) from None  # Those frames hold the proxy's password.

    async def __aenter__(self) -> Sender:

        try:
            self._login = BorrowedLogin(self._client, self.server)
        except ConfigError as error:
            raise error.with_traceback(None) from None
        self._sender = Sender(self._login, self.server, headers={})
        return self._sender

    async def __aexit__(self, *_: object) -> None:
        try:
            await self._sender.close()
        finally:
            await self._login.close()


def _find_api_client(client: object) -> BlockingClient:
    for candidate in (client, getattr(client, "api_client", None)):
        if _base_named(candidate, _API_CLIENT):
            return cast("BlockingClient", candidate)
    kind = client if isinstance(client, type) else type(client)
    name = f"{kind.__module__}.{kind.__qualname__}"
    what = f"the class {name}; pass an instance, not a class" if kind is client else f"an object of {name}"
    raise TypeError(
        "the client must be an ApiClient of the package `kubernetes`, an API object such as CoreV1Api,"
        f" or the result of informer.blocking.connect(), not {what}"
    )


def _base_named(instance: object, name: str) -> type | None:
    """Return an object's base class with this full name. Unlike `isinstance`, this needs no import of the package."""
    return next((base for base in type(instance).__mro__ if f"{base.__module__}.{base.__name__}" == name), None)


def _require_unchanged(instance: object, class_name: str) -> None:
    """Refuse an object whose sending methods are overridden or wrapped.

    We would bypass that code. If it adds an `Impersonate-User` header, we would silently act as a more powerful user.
    """
    base = _base_named(instance, class_name)
    for name in _SENDING_METHODS:
        method = getattr(instance, name, None)
        if getattr(method, "__func__", method) == getattr(base, name, None) or _is_exec_stream(method):
            continue
        raise config_error(
            f"the client overrides or wraps {class_name.rpartition('.')[2]}.{name}, which our requests would bypass;"
            " pass a plain kubernetes.client.ApiClient(client.configuration), and add headers with set_default_header"
        )


def _is_exec_stream(method: object) -> bool:
    """Return whether this is the wrapper that `kubernetes.stream` installs for the duration of one call."""
    function = getattr(method, "func", method)  # Before version 37, the wrapper is a `functools.partial`.
    return str(getattr(function, "__module__", "")).startswith("kubernetes.stream.")
