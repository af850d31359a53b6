"""Follows the token, the headers and the certificates of the official package's blocking `ApiClient`."""

import asyncio
import logging
import re
import ssl
from collections.abc import Mapping, Sequence

from yarl import URL

from informer._client.connection.borrowed_route import BlockingClient, TlsSettings, read_route
from informer._client.connection.errors import ConfigError, config_error
from informer._client.connection.identity import Credentials
from informer._core.concurrency.tasks import create_task

_log = logging.getLogger("informer.api")

# The library chooses the format of each request and response itself.
_OUR_HEADERS = {"Accept", "Content-Type"}
_CONTROL_CHARACTER = re.compile(r"[\x00-\x08\x0a-\x1f\x7f]")  # A tab is allowed.


class BorrowedLogin:
    """A `Source` that reads a blocking client's settings again before each request.

    Only the client decides when its token is refreshed. If its settings cannot be read, the request fails with a
    `ConnectionError`, which informers retry. It is never sent without credentials, or with other ones.

    Raises:
        ConfigError: The client's certificates cannot be loaded.
    """

    def __init__(self, client: BlockingClient, server: str) -> None:
        self.credentials = Credentials()
        self.identity_headers: Sequence[tuple[str, str]] = ()
        self.ssl_context: ssl.SSLContext | None = None
        self.proxy: URL | None = None
        self.proxy_headers: Mapping[str, str] = {}
        self.disable_compression = False
        self.keeps_cookies = False  # As in urllib3.
        self._client = client
        self._server = server
        self._tls: TlsSettings | None = None
        self._file_versions: list[object] = []
        self._refresh: asyncio.Task[dict[str, str] | str] | None = None
        self._follow_route()

    async def renew_if_due(self) -> int:
        """Let the client refresh its token, and read its current settings."""
        # The refresh may run an exec plugin, so it needs a thread. Concurrent requests share it, because the client
        # has no lock and would run the plugin once for each of them.
        if self._refresh is None or self._refresh.done():
            self._refresh = create_task(asyncio.to_thread(self._ask_for_token), name="refresh the client's token")
        refresh = self._refresh
        await asyncio.wait([refresh])
        token = "the connection is closed" if refresh.cancelled() else refresh.result()
        if isinstance(token, str):
            raise ConnectionError(token)
        try:
            self._follow_route()
            self._follow_headers(token)
        except (ConfigError, ValueError) as error:
            raise ConnectionError(str(error)) from None
        return 0

    async def renew_refused(self, _attempts: int, /) -> None:
        """Read the settings again after a 401, because the token may have been replaced during the request."""
        await self.renew_if_due()

    async def read_files(self) -> None:
        """Read the settings again, because the CA certificate may have been replaced during the request."""
        await self.renew_if_due()

    async def close(self) -> None:
        """Stop waiting for a refresh that is in progress. Its thread cannot be interrupted."""
        if self._refresh and self._refresh.cancel():
            await asyncio.wait([self._refresh])

    def _ask_for_token(self) -> dict[str, str] | str:
        """Return the client's authentication header, if it has one, or else the reason for a failure."""
        try:
            # Do not read `api_key`. Its keys differ between versions, and only this call runs `refresh_api_key_hook`.
            setting = self._client.configuration.auth_settings().get("BearerToken")
        except Exception as error:  # noqa: BLE001 - the caller's hook, whose messages may quote a secret
            return f"the client could not refresh its token ({type(error).__name__}); check its refresh_api_key_hook"
        if not setting or not setting["value"]:
            return {}
        if setting["in"] != "header":
            return f"cannot honour a client that sends its token in the {setting['in']}; send it in a header"
        return {setting["key"]: setting["value"]}

    def _follow_headers(self, token: Mapping[str, str]) -> None:
        cookie = {"Cookie": self._client.cookie} if self._client.cookie else {}
        merged = {**self._client.default_headers, **cookie, **token}  # In the client's order of precedence.
        # If two spellings of a header are set, the client sends both. aiohttp does so only if they are spelled alike.
        headers = [(name.title(), _header_text(name, value)) for name, value in merged.items()]
        # The API server uses the first of these.
        authorization = next((value for name, value in headers if name == "Authorization"), "")
        self.credentials = Credentials(authorization)
        self.identity_headers = [one for one in headers if one[0] not in {"Authorization", *_OUR_HEADERS}]

    def _follow_route(self) -> None:
        route = read_route(self._client)
        # The new token must not reach the old server, and a cache must not mix the objects of two clusters.
        if route.server != self._server:
            raise config_error(f"the client's host has changed to {route.server}; use one client per cluster")
        if route.tls:
            self._follow_tls(route.tls)
        self.proxy = route.proxy
        self.proxy_headers = route.proxy_headers

    def _follow_tls(self, tls: TlsSettings) -> None:
        versions = tls.file_versions()
        if (tls, versions) == (self._tls, self._file_versions):
            return
        try:
            self.ssl_context = tls.load()
        except ConfigError as error:
            if tls != self._tls:
                raise
            # A certificate and its key are replaced one after the other, and do not match in between.
            _log.warning("the client's old certificates stay in use: %s", str(error))
        self._tls = tls
        self._file_versions = versions


def _header_text(name: str, value: object) -> str:
    """Return the string for which aiohttp, which writes UTF-8, sends the same bytes as the client, which writes Latin-1."""
    if not isinstance(value, str | bytes):  # For a member of a string enum, `str` would return its name.
        value = str(value)
    try:
        raw = value if isinstance(value, bytes) else value.encode("latin-1")
        text = raw.strip().decode()  # A token that was read from a file may end with a newline.
    except UnicodeError:
        raise config_error(f"the client's {name} header is not sent as UTF-8; set it to value.encode()") from None
    if _CONTROL_CHARACTER.search(text):
        raise config_error(f"the client's {name} header holds a line break or a control character; remove it")
    return text
