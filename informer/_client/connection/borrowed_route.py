"""Reads the server, the certificates and the proxy of the official package's blocking `ApiClient`.

Except for the server, these come from the client's urllib3 pool manager and not from its `Configuration`. The pool
manager is what the client really uses: it reflects `no_proxy`, each version's default CA bundle and any adjustment by
the program, and it ignores changes that were made to the `Configuration` after the client was created.
"""

import os
import ssl
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Protocol

from attrs import field, frozen
from yarl import URL

from informer._client.connection.errors import ConfigError, config_error
from informer._client.connection.route import SCHEMES, parse_address
from informer._client.connection.tls import NamingContext

_TLS_OPTIONS = {"cert_reqs", "ca_certs", "ca_cert_data", "cert_file", "key_file", "server_hostname", "assert_hostname"}
_PROXY_OPTIONS = {"_proxy", "_proxy_headers", "_proxy_config"}
# The library has its own connection pool, timeouts, retries and TCP keepalive.
_IRRELEVANT_OPTIONS = {"maxsize", "block", "blocksize", "timeout", "retries", "socket_options"}
_NO_SERVER = ("", "http://localhost")  # The second is the default of a new `Configuration`.


@frozen(repr=False)  # No repr, because a program may have put the key itself where its path belongs.
class TlsSettings:
    """The options of a pool manager from which an SSL context is built."""

    host: str
    verify: bool
    check_hostname: bool
    server_name: str | None
    ca_file: str | None
    ca_data: str | bytes | None
    certificate_file: str | None
    key_file: str | None

    def file_versions(self) -> list[object]:
        """Return a value that changes whenever one of the files is rewritten, replaced or removed."""
        return [_version(path) for path in (self.ca_file, self.certificate_file, self.key_file) if path]

    def load(self) -> ssl.SSLContext:
        """Read the files into a new SSL context, or raise ConfigError."""
        context = NamingContext(ssl.PROTOCOL_TLS_CLIENT)
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # As in Go and in urllib3.
        context.hostname_checks_common_name = False  # As in Go, and in urllib3 since 2.0.
        context.check_hostname = self.verify and self.check_hostname
        if self.server_name:
            context.names = {self.host: self.server_name}
        try:
            if not self.verify:
                context.verify_mode = ssl.CERT_NONE
            elif self.ca_file or self.ca_data:
                context.load_verify_locations(self.ca_file, cadata=self.ca_data)
            else:
                context.load_default_certs()
        except (OSError, ValueError, TypeError) as error:
            raise _unreadable("ssl_ca_cert" if self.ca_file else "ca_cert_data", "PEM certificates", error) from None
        try:
            if self.certificate_file:
                # Without a password, OpenSSL would prompt for an encrypted key at the terminal.
                context.load_cert_chain(self.certificate_file, self.key_file, password=b"")
        except (OSError, ValueError, TypeError) as error:
            raise _unreadable("cert_file and key_file", "a PEM certificate and its unencrypted key", error) from None
        return context


@frozen
class Route:
    """How a client reaches its API server. `tls` is None for an `http:` server."""

    server: str
    tls: TlsSettings | None
    proxy: URL | None = field(repr=False)
    proxy_headers: Mapping[str, str] = field(repr=False)


class BlockingClient(Protocol):
    """The members of the official package's blocking `ApiClient` that the library reads."""

    configuration: Any
    rest_client: Any
    default_headers: dict[str, str]
    cookie: str | None


def read_route(client: BlockingClient) -> Route:
    """Return the route that the client's next request would take. This does no I/O.

    Raises:
        ValueError: The client has no server.
        ConfigError: The client has a setting that cannot be honoured.
    """
    server = _read_server(client.configuration.host)
    pool = client.rest_client.pool_manager
    _require_supported(pool)
    tls = _read_tls(server, pool.connection_pool_kw) if server.scheme == "https" else None
    proxy = URL(pool.proxy.url).with_user(None) if pool.proxy else None  # urllib3 ignores a password in the URL.
    proxy_headers = dict(pool.proxy_headers) if proxy else {}
    # aiohttp uses the server's SSL context for the proxy too, so the proxy's name would not be verified either.
    if proxy and proxy.scheme == "https" and tls and not tls.check_hostname:
        raise _unsupported("assert_hostname=False together with an https proxy", "set tls_server_name instead")
    return Route(str(server).rstrip("/"), tls, proxy, proxy_headers)


def _read_server(host: object) -> URL:
    if not host or host in _NO_SERVER:
        raise ValueError(
            "the ApiClient has no server address; load a configuration before you create the ApiClient,"
            " or use informer.blocking.connect()"
        )
    server = parse_address(str(host))
    if server is None or server.scheme not in SCHEMES:
        raise config_error("the client's host is not an http or https address; write it as https://host:port")
    return server.with_user(None)  # urllib3 ignores a user name and password here, whereas aiohttp would send them.


def _require_supported(pool: Any) -> None:
    kind = type(pool)
    if kind.__name__ == "SOCKSProxyManager":
        raise _unsupported("SOCKS proxy", "use an http or https proxy")
    if kind.__module__ != "urllib3.poolmanager":
        raise _unsupported(f"pool manager, a {kind.__qualname__}")
    if wrapped := {"request", "urlopen"} & vars(pool).keys():
        raise _unsupported(f"wrapper around pool_manager.{min(wrapped)}")
    options = {name for name, value in pool.connection_pool_kw.items() if value is not None}
    if unknown := options - _TLS_OPTIONS - _PROXY_OPTIONS - _IRRELEVANT_OPTIONS:
        raise _unsupported(", ".join(sorted(unknown)))
    # This has the fields `ssl_context`, `use_forwarding_for_https`, `assert_hostname` and `assert_fingerprint`.
    for name, value in (pool.proxy_config._asdict() if pool.proxy_config else {}).items():
        if value:
            raise _unsupported(f"proxy_{name}")


def _read_tls(server: URL, options: Mapping[str, Any]) -> TlsSettings:
    if options.get("assert_hostname") not in (None, False):
        raise _unsupported("assert_hostname", "set tls_server_name instead")
    ca_file = options.get("ca_certs") or None
    if isinstance(ca_file, str | bytes | os.PathLike):  # `TlsSettings.load` reports any other type.
        # urllib3 expands `~` in this path, but not in those of the client certificate and its key.
        ca_file = os.path.expanduser(os.fsdecode(ca_file))  # noqa: PTH111 - `Path` raises for an unknown user
    return TlsSettings(
        host=server.raw_host or "",
        verify=options.get("cert_reqs") not in (ssl.CERT_NONE, "CERT_NONE", "NONE"),
        check_hostname=options.get("assert_hostname") is not False,
        server_name=options.get("server_hostname"),
        ca_file=ca_file,
        ca_data=options.get("ca_cert_data") or None,
        certificate_file=options.get("cert_file"),
        key_file=options.get("key_file") or None,
    )


def _version(path: str) -> object:
    try:
        status = Path(path).stat()
    except OSError, ValueError:
        return None
    return status.st_ino, status.st_mtime_ns, status.st_size


def _unsupported(what: str, fix: str = "pass a client without it, or use informer.blocking.connect()") -> ConfigError:
    return config_error(f"cannot honour the client's {what}; {fix}")


def _unreadable(setting: str, expected: str, error: Exception) -> ConfigError:
    # The value is not quoted, because a program may have put the key itself where its path belongs.
    problem = getattr(error, "reason", None) or getattr(error, "strerror", None) or type(error).__name__
    return config_error(f"cannot load the client's {setting} ({problem}); provide {expected}")
