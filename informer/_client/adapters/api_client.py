"""Adapts the caller's `ApiClient`, from kubernetes-asyncio or from the official `kubernetes.aio`, to a `Transport`.

The only difference between the two is that the official client serializes a request in a separate step, and wraps
the response. The caller may also pass a wrapper that has nothing but `call_api`, so every other member is optional.
No other module looks into an asynchronous client.
"""

import asyncio
import copy
import inspect
import math
import ssl
from collections.abc import Mapping
from contextlib import AbstractAsyncContextManager, suppress
from typing import Any, Protocol, cast
from weakref import WeakKeyDictionary

lazy import aiohttp

from informer._client.adapters.credentials import fresh_token
from informer._client.connection.errors import ConfigError
from informer._client.http import redirects
from informer._client.http.transport import (
    SESSION_CLOSED,
    CallsApi,
    NoFreshTokenError,
    Request,
    Transport,
    without_user,
)
lazy from informer._client.http.direct import Route
lazy from informer._client.http.server_warnings import MAX_HEADER_BYTES, MAX_HEADERS
lazy from informer._client.http.tracebacks import without_credentials

AUTH = ("BearerToken",)
# The session settings that a `Route` cannot carry. aiohttp does not expose them publicly.
_CUSTOM_SETTINGS = ("_default_auth", "_default_proxy", "_middlewares")
# The session settings that `_traits` compares.
_SESSION_SETTINGS = ("trust_env", *_CUSTOM_SETTINGS)
_CLIENT_PACKAGES = frozenset({"informer", "kubernetes", "kubernetes_asyncio"})
# One lock for each client configuration. Many informers get a 401 at the same time, and one refresh serves them all.
_locks: WeakKeyDictionary[object, asyncio.Lock] = WeakKeyDictionary()


class _ApiClient(CallsApi, Protocol):
    """The members of a client that the adapter uses, each after checking that it exists."""

    configuration: Any
    rest_client: Any
    default_headers: Mapping[str, str]
    cookie: str | None

    async def param_serialize(self, method: str, resource_path: str, /, **options: object) -> Any: ...

    def sanitize_for_serialization(self, value: object, /) -> object: ...


def find_api_client(client: object, *, instead: str = "") -> Transport:
    """Return a transport for the given `ApiClient`, or for the one inside an API object such as `CoreV1Api`.

    A client that could never work is rejected here, instead of failing at its first request.

    Args:
        client: What the user has passed, or a transport that the library passes on, which is returned unchanged.
        instead: The function or class that the error recommends for a blocking client, if there is one.

    Raises:
        TypeError: The argument is not a client, or it is the official package's synchronous client.
        ValueError: The client has no server, because it was created before a configuration was loaded.
    """
    if isinstance(client, Transport):
        return client
    for candidate in (client, getattr(client, "api_client", None)):
        if _is_blocking(candidate):
            raise TypeError(
                f"{type(candidate).__module__}.{type(candidate).__qualname__} blocks the event loop; use"
                " kubernetes.aio.client.ApiClient of the same package, or kubernetes_asyncio.client.ApiClient"
                + (f". To keep this client, use {instead}" if instead else "")
            )
        if callable(getattr(candidate, "call_api", None)) and not inspect.isclass(candidate):
            break
    else:
        if inspect.isclass(client):
            what = f"the class {client.__name__}; pass an instance, not a class"
        else:
            what = type(client).__name__
        raise TypeError(
            "the client must be an ApiClient of kubernetes_asyncio or kubernetes.aio, or an API object such as CoreV1Api,"
            f" not {what}" + _advice_about_connect(client, instead)
        )
    if _setting(candidate, "host") == "":
        raise ValueError(
            "the ApiClient has no server address; load a configuration before you create the ApiClient,"
            " or use `async with informer.connect() as api`"
        )
    return ApiClientTransport(cast("CallsApi", candidate))


def _advice_about_connect(client: object, instead: str) -> str:
    """Return a sentence for a caller who has passed the result of one of the two `connect` functions, if so."""
    if isinstance(client, AbstractAsyncContextManager):
        return ". If this is the result of connect(), enter it first: `async with informer.connect() as api`"
    # Compared by name, because `informer.blocking` imports this module.
    if type(client).__module__ == "informer.blocking._connection":
        return ". With asyncio, use `async with informer.connect() as api` instead of blocking.connect()" + (
            f". To keep this client, use {instead}" if instead else ""
        )
    return ""


def _is_blocking(client: object) -> bool:
    """Return whether this is the official package's synchronous `ApiClient`, or a wrapper that forwards to its methods."""
    serialize = getattr(client, "param_serialize", None)
    if serialize is not None:  # kubernetes 37 or later
        return not inspect.iscoroutinefunction(serialize)
    # The older client has the same methods as kubernetes-asyncio's, whose `call_api` is a plain function too. So look
    # at where the code comes from. `__module__` would not do, because `functools.wraps` copies it to an async wrapper.
    call = getattr(client, "call_api", None)
    if not inspect.ismethod(call) or getattr(call, "__globals__", {}).get("__name__") != "kubernetes.client.api_client":
        return False
    return type(getattr(call.__self__, "rest_client", None)).__module__ == "kubernetes.client.rest"


class ApiClientTransport(Transport):
    """Sends each request through the client's `call_api`, so that the caller's headers and wrappers apply.

    The client of `informer.connect` is adapted too. `configuration` and `rest_client` are read again for each request,
    because the caller may replace them, for example to load a new certificate.
    """

    def __init__(self, client: CallsApi) -> None:
        self._client = cast("_ApiClient", client)
        self._is_official = hasattr(client, "param_serialize")

    @property
    def server(self) -> str:
        """The `host` of the client's configuration."""
        host = _setting(self._client, "host")
        is_string = issubclass(type(host), str)  # `isinstance` would also accept the mock that `create_autospec` makes
        return without_user(host) if is_string else ""

    @property
    def namespace(self) -> str:
        """The client's namespace, which only the client of `informer.connect` has."""
        namespace = getattr(self._client, "namespace", None)
        return namespace if isinstance(namespace, str) else ""

    @property
    def connector(self) -> aiohttp.BaseConnector | None:
        """The connector of the client's session."""
        return getattr(session_of(self._client), "connector", None)

    @property
    def pool_size(self) -> float:
        """The `connection_pool_maxsize` of the client's configuration."""
        return _setting(self._client, "connection_pool_maxsize") or math.inf

    @property
    def identity(self) -> object:
        """The client."""
        return self._client

    async def _send(self, request: Request) -> aiohttp.ClientResponse:
        rest_before = getattr(self._client, "rest_client", None)
        try:
            self._add_redirect_hook()
            self._raise_header_limits()
            self._strip_token()
            return await self._call_api(request)
        except SESSION_CLOSED as error:
            rest = getattr(self._client, "rest_client", None)
            if rest is not rest_before:
                raise ConnectionResetError(
                    "the client's session was replaced while the request was under way"
                ) from error
            if getattr(getattr(rest, "pool_manager", None), "closed", False):
                raise ConnectionResetError("the ApiClient is closed") from error
            raise

    async def _call_api(self, request: Request) -> aiohttp.ClientResponse:
        client, timeout = self._client, request.timeout
        options = {
            "query_params": list(request.query.items()),
            "header_params": dict(request.headers),
            "body": request.body,
            "auth_settings": list(AUTH),
        }
        if self._is_official:
            ready = await client.param_serialize(request.method, request.path, **options)
            response = (await client.call_api(*ready, _request_timeout=timeout)).response
        else:
            response = await client.call_api(
                request.path, request.method, **options, _preload_content=False, _request_timeout=timeout
            )
        return cast("aiohttp.ClientResponse", response)

    def _add_redirect_hook(self) -> None:
        """Make the client's session refuse the redirects of the library's requests, unless it is our own session."""
        session = session_of(self._client)
        if not _is_our_session(session) and isinstance(traces := getattr(session, "trace_configs", None), list):
            redirects.add_hook(traces)

    def _raise_header_limits(self) -> None:
        """Let the client's session read all of the server's warnings.

        Neither client passes such options to aiohttp. If its private attributes disappear, its own limits apply.
        """
        session = session_of(self._client)
        for name, needed in (("_max_headers", MAX_HEADERS), ("_max_field_size", MAX_HEADER_BYTES)):
            limit = getattr(session, name, None)
            if type(limit) is int and limit < needed:  # `isinstance` would accept the mock of an int.
                setattr(session, name, needed)

    def _strip_token(self) -> None:
        """Strip the trailing newline from a token that was read from a file. The clients keep it, but headers forbid it."""
        keys = _setting(self._client, "api_key")
        if isinstance(keys, dict) and isinstance(token := keys.get("BearerToken"), str) and token != token.rstrip():
            keys["BearerToken"] = token.rstrip()

    def token_fingerprint(self) -> int:
        """Return a hash of the client's token, or 0 if it has none or comes from `informer.connect`."""
        return hash(self._token())

    async def renew_credentials(self, refused: int) -> None:
        """Give the client a new token from the default kubeconfig, unless it has none or has a `refresh_api_key_hook`."""
        configuration: Any = getattr(self._client, "configuration", None)
        if not refused or getattr(configuration, "refresh_api_key_hook", True) is not None:
            return
        async with _locks.setdefault(configuration, asyncio.Lock()):
            if self.token_fingerprint() == refused:
                try:
                    token = await without_credentials(lambda: fresh_token(configuration.host, self._token()))
                except (ConfigError, OSError) as error:
                    raise NoFreshTokenError(str(error)) from None
                configuration.api_key["BearerToken"] = (
                    token.removeprefix("Bearer ") if _adds_prefix(configuration) else token
                )

    def _token(self) -> str:
        """Return the client's token as `Bearer ...`, or "" if it has no token or comes from `informer.connect`."""
        if self._uses_our_session():
            return ""
        keys = _setting(self._client, "api_key")
        key = str(keys.get("BearerToken") or "").rstrip() if isinstance(keys, Mapping) else ""
        return f"Bearer {key}" if key and _adds_prefix(self._client.configuration) else key

    def _uses_our_session(self) -> bool:
        return _is_our_session(getattr(getattr(self._client, "rest_client", None), "pool_manager", None))

    async def with_own_connections(self) -> Transport:
        """Copy the client, unless it only wraps `call_api`, has a custom session or has lost its certificate files."""
        client = self._client
        if "rest_client" not in getattr(client, "__dict__", {}):
            return self
        twin = copy.copy(client)
        if self._uses_our_session():
            twin.rest_client = copy.copy(client.rest_client)
            twin.rest_client.pool_manager = client.rest_client.pool_manager.with_own_connections()
        else:
            try:
                twin.rest_client = type(client.rest_client)(client.configuration)
            except OSError:  # The files were deleted or partly replaced after the client had loaded them.
                return self
        theirs, ours = session_of(client), session_of(twin)
        if _traits(theirs) != _traits(ours):
            await twin.rest_client.close()
            return self
        if headers := getattr(theirs, "headers", None):
            ours.headers.update(headers)
        return ApiClientTransport(twin)

    def route(self) -> Route | None:
        """Read the client's settings, unless the program has subclassed the client or replaced one of its methods."""
        client = self._client
        rest, session = client.rest_client, session_of(client)
        if not (_is_unmodified(client) and _is_unmodified(rest)):
            return None
        host = client.configuration.host
        headers = {**client.default_headers, **({"Cookie": client.cookie} if client.cookie else {})}
        if _is_our_session(session):
            return cast("Route", session.route(host, headers))
        if any(getattr(session, name, None) for name in _CUSTOM_SETTINGS):
            return None  # The official client passes `client_session_kwargs` on to its session.
        if token := self._token():
            headers["Authorization"] = token
        options = {
            "ssl": session.connector._ssl,
            "server_hostname": _setting(client, "tls_server_name") or None,
            "proxy": rest.proxy or None,
            "proxy_headers": rest.proxy_headers or None,
        }
        return Route(host, [*{**session.headers, **headers}.items()], options, session.trust_env)

    async def close(self) -> None:
        """Close the client's session. The client's own `close` would also end a login that its copies share."""
        await self._client.rest_client.close()

    def serialize(self, value: object) -> object:
        """Apply the client's `sanitize_for_serialization`."""
        with suppress(AttributeError, TypeError):
            return self._client.sanitize_for_serialization(value)
        return value

    def for_program(self) -> CallsApi:
        """Return the client."""
        return self._client


def _setting(client: object, name: str) -> Any:
    """Return an attribute of the client's `configuration`, or None if either is missing."""
    return getattr(getattr(client, "configuration", None), name, None)


def _is_unmodified(part: object) -> bool:
    """Return whether an object's class belongs to a client package, and none of its methods has been replaced."""
    package = type(part).__module__.partition(".")[0]
    return package in _CLIENT_PACKAGES and not any(hasattr(type(part), name) for name in vars(part))


def _adds_prefix(configuration: object) -> bool:
    """Return whether the client takes the scheme from `api_key_prefix`, so that `api_key` holds the bare token."""
    prefixes = getattr(configuration, "api_key_prefix", None)
    return isinstance(prefixes, Mapping) and bool(prefixes.get("BearerToken"))


def session_of(client: object) -> Any:
    """Return the client's aiohttp session, creating it if necessary, or None if the client does not expose one.

    The official client only creates its session during the first request, which is too late to add a hook. Calling
    its `_create_pool_manager` respects any override in a subclass. If that method ever disappears,
    `redirects.require_direct` covers the first request, and the hook covers all later ones.
    """
    rest = getattr(client, "rest_client", None)
    session = getattr(rest, "pool_manager", None)
    if rest is not None and session is None and (make := getattr(rest, "_create_pool_manager", None)) is not None:
        session = rest.pool_manager = make()
    return session


def _is_our_session(session: object) -> bool:
    """Return whether this is a `Session` of `informer.connect`. Unlike `isinstance`, this needs no import of aiohttp."""
    return hasattr(type(session), "with_own_connections")


def _traits(session: object) -> list[object]:
    """Return the properties that distinguish a custom aiohttp session from the one that the client creates by default.

    The read buffer size identifies most custom sessions, because both clients set it to 2 MiB. If the buffer size
    or the TLS settings cannot be read, as with truststore or a future aiohttp, the session is treated as custom, so a
    custom session is never bypassed.
    """
    connector, unknown = getattr(session, "connector", None), object()
    tls = getattr(connector, "_ssl", unknown)
    if isinstance(tls, ssl.SSLContext):
        try:
            tls = (tls.verify_mode, tls.cert_store_stats())
        except NotImplementedError:  # truststore's context leaves the certificates to the operating system.
            tls = unknown
    traces = [one for one in getattr(session, "trace_configs", None) or () if not redirects.is_our_trace(one)]
    return [
        type(session),
        type(connector),
        len(traces),
        getattr(session, "_read_bufsize", unknown),
        tls,
        *(getattr(session, name, None) for name in _SESSION_SETTINGS),
    ]
