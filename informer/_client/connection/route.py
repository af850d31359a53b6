"""Finds a cluster's URL, and the proxy that a Go program would use to reach it.

aiohttp's own proxy detection (`trust_env`) is not used. It also reads `~/.netrc`, whose passwords conflict with a
bearer token, and it supports neither CIDR ranges nor ports in NO_PROXY.
"""

import ipaddress
import os
import re
from contextlib import suppress

from yarl import URL

from informer._client.connection.errors import config_error
from informer._client.connection.kubeconfig import Cluster

SCHEMES = ("http", "https")


def find_server(cluster: Cluster) -> URL:
    """Return the address of the API server."""
    server = parse_address(cluster.server)
    if server is None or server.scheme not in SCHEMES:
        problem = "is not an http or https address" if cluster.server else "is not set"
        raise cluster.error(f"server {problem}; write it as https://host:port")
    return server


def find_proxy(cluster: Cluster) -> URL | None:
    """Return the cluster's `proxy-url`, or else the environment's proxy; None for a direct connection."""
    if cluster.proxy_url:
        return _parse_proxy(f"{cluster.location}: proxy-url", cluster.proxy_url)
    return proxy_of_environment(find_server(cluster))


def proxy_of_environment(server: URL) -> URL | None:
    """Return the proxy that HTTPS_PROXY or HTTP_PROXY names. Return None for a loopback server or one in NO_PROXY."""
    source, text = _variable(f"{server.scheme}_proxy")
    exemptions = _variable("no_proxy")[1].lower().split(",")
    if not text or is_loopback(server) or any(_matches(server, one.strip()) for one in exemptions):
        return None
    return _parse_proxy(source, text if "://" in text else f"http://{text}")


def _parse_proxy(source: str, text: str) -> URL:
    proxy = parse_address(text)
    if proxy is None:
        raise config_error(f"{source} is not an address; write it as http://host:port")
    if proxy.scheme not in SCHEMES:
        raise config_error(f"{source} is a {proxy.scheme} proxy, which aiohttp cannot use; name an http or https proxy")
    return proxy


def is_loopback(server: URL) -> bool:
    """Return whether a server is on this machine."""
    try:
        return ipaddress.ip_address(server.raw_host or "").is_loopback
    except ValueError:
        return server.raw_host == "localhost"


def is_unencrypted(url: URL, proxy: URL | None = None) -> bool:
    """Return whether a request would leave this machine in plain text, on its way to the server or to the proxy."""
    if url.scheme != "http":
        return False
    return not is_loopback(url) or (proxy is not None and not is_loopback(proxy))


def parse_address(text: str, base: URL | None = None) -> URL | None:
    """Parse a URL, and return None if no request could be sent to it. A relative URL is resolved against `base`."""
    text = text.strip()
    with suppress(ValueError, IndexError):
        url = base.join(URL(text)) if base else URL(text)
        if url.scheme and url.host and url.port != 0 and text.isprintable() and " " not in text:
            url.host.encode("idna")  # Fail here on a host name that the resolver could not encode.
            return url
    return None


def _variable(name: str) -> tuple[str, str]:
    """Return the name and value of an environment variable. As in Go, the upper-case name takes precedence."""
    name = name.upper() if os.environ.get(name.upper()) else name
    return name, os.environ.get(name, "")


def _matches(server: URL, entry: str) -> bool:
    """Return whether an entry of NO_PROXY covers the server."""
    if entry == "*":
        return True
    if with_port := re.fullmatch(r"(\[.*\]|[^:]*):(\d+)", entry):
        if with_port[2] != str(server.port):
            return False
        entry = with_port[1].strip("[]")
    host = server.raw_host or ""
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        if entry.startswith((".", "*.")):  # subdomains only
            return host.endswith(entry.removeprefix("*"))
        return bool(entry) and f".{host}".endswith(f".{entry}")
    try:
        return address in ipaddress.ip_network(entry, strict=False)
    except ValueError:
        return False
