"""From a kubeconfig's user to what its requests carry: a token, a certificate, and the headers of impersonation."""

from __future__ import annotations

import asyncio
import base64
import json
import math
import time
from typing import Any
from urllib.parse import quote

from attrs import field, frozen

from informer.client.connection import exec_plugin
from informer.client.connection.errors import ConfigError
from informer.client.connection.kubeconfig import Cluster, User
from informer.client.connection.route import find_server
from informer.client.connection.tls import Pem, read_pem


@frozen
class Credentials:
    """The proof of a user's identity.

    Attributes:
        authorization: The value of that header; may be empty.
        expires: For an exec plugin's answer, in seconds since 1970; it may be infinite. None for all other credentials.
    """

    authorization: str = field(default="", repr=False)
    certificate: Pem | None = None
    key: Pem | None = None
    expires: float | None = field(default=None, eq=False)


async def fetch_credentials(user: User, cluster: Cluster) -> Credentials:
    """Return a user's credentials. Of several kinds those count that kubectl sends: a plugin is asked only if there are no others.

    `user` keeps the state from one call to the next, such as the refresh token of an `auth-provider`.

    Raises:
        ConfigError: A file or a plugin fails.
    """
    server = find_server(cluster)
    certificate = key = None
    if server.scheme == "https":
        certificate = read_pem(user, "client-certificate", user.client_certificate, user.client_certificate_data)
        key = read_pem(user, "client-key", user.client_key, user.client_key_data) if certificate else None
    authorization = ""
    if server.user:
        authorization = basic(server.user, server.password)
    elif user.token or user.token_file:
        authorization = _read_token(user)
    elif user.username:
        authorization = basic(user.username, user.password)
    elif user.auth_provider and user.auth_provider.get("name") in ("oidc", "gcp"):
        authorization = await _ask_provider(user, user.auth_provider)
    elif user.exec and not certificate:
        return _from_plugin(user, await exec_plugin.ask(user.exec, user, cluster))
    elif user.auth_provider and not certificate:
        raise user.error("auth-provider is neither oidc nor gcp; replace it with the provider's exec plugin")
    return Credentials(authorization, certificate, key)


def impersonation_headers(user: User) -> list[tuple[str, str]]:
    """Return the headers for `as`, `as-uid`, `as-groups` and `as-user-extra`."""
    found = [("as", "User", user.as_user)] if user.as_user else []
    found += [("as-uid", "Uid", user.as_uid)] if user.as_uid else []
    found += [("as-groups", "Group", group) for group in user.as_groups]
    for key, values in (user.as_user_extra or {}).items():
        header = f"Extra-{quote(key, safe='', errors='replace').lower()}"
        found += [("as-user-extra", header, value) for value in values or ()]
    for name, _, value in found:
        if not user.as_user.strip():
            raise user.error(f"{name} is set without a user to impersonate; name one in `as`")
        if not value.isprintable():
            raise user.error(f"{name} holds a line break or a control character; remove it")
    return [(f"Impersonate-{header}", value) for _, header, value in found]


def basic(name: str, password: str | None) -> str:
    """Return the value of a header for basic authentication."""
    return "Basic " + base64.b64encode(f"{name}:{password or ''}".encode(errors="replace")).decode()


def claim(token: str, name: str) -> object:
    """Return a claim of a JWT, unverified; None for any other token."""
    try:
        return json.loads(base64.urlsafe_b64decode(token.split(".")[1] + "==")).get(name)
    except (LookupError, ValueError, AttributeError):
        return None


def id_token(user: User) -> str:
    """Return the token that an OIDC `auth-provider` has stored, if any."""
    config = (user.auth_provider or {}).get("config")
    return str(config.get("id-token", "")) if isinstance(config, dict) else ""


def _from_plugin(user: User, status: exec_plugin.Status) -> Credentials:
    certificate = key = None
    if status.client_certificate_data and status.client_key_data:
        certificate = Pem(user, "the exec plugin's clientCertificateData", status.client_certificate_data.encode())
        key = Pem(user, "clientKeyData", status.client_key_data.encode())
    authorization = _bearer(user, "the exec plugin's token", status.token) if status.token else ""
    until = status.expiration_timestamp
    expires = until.timestamp() if until and until.year > 1 else math.inf  # the year 1 is Go's "not set"
    return Credentials(authorization, certificate, key, expires)


def _read_token(user: User) -> str:
    if user.token_file:
        try:
            text = user.read("tokenFile", user.token_file).decode("utf-8-sig", errors="replace")
            authorization = _bearer(user, f"tokenFile {user.resolve(user.token_file)}", text)
        except ConfigError:
            if not user.token:
                raise
        else:
            user.token = None  # it stands in only until the file has been read once
            return authorization
    return _bearer(user, "token", user.token or "")


def _bearer(user: User, source: str, token: str) -> str:
    token = token.strip()
    if not token or not token.isprintable():
        problem = "holds a line break or a control character" if token else "is empty"
        raise user.error(f"{source} {problem}; it must be one token on one line")
    return f"Bearer {token}"


async def _ask_provider(user: User, provider: dict[str, Any]) -> str:
    """Leave an `auth-provider` to kubernetes-asyncio, which keeps the tokens that it renews in `provider`."""
    from kubernetes_asyncio import client, config  # noqa: PLC0415 - 0.3 s; the official client has no need of it

    # The loader cannot read a token with a - or a _ in its base64, which names outside of ASCII often cause.
    if isinstance(expires := claim(id_token(user), "exp"), int | float):
        if expires > time.time() + 120:  # this is called each minute
            return _bearer(user, "id-token", id_token(user))
        del provider["config"]["id-token"]
    settings = client.Configuration()
    content = {
        "clusters": [{"name": "-", "cluster": {"server": "unused"}}],
        "users": [{"name": "-", "user": {"auth-provider": provider}}],
        "contexts": [{"name": "-", "context": {"cluster": "-", "user": "-"}}],
    }
    try:
        async with asyncio.timeout(exec_plugin.SECONDS):
            await config.load_kube_config_from_dict(content, "-", client_configuration=settings)
        token = settings.api_key["BearerToken"].removeprefix("Bearer ")
    except Exception as error:  # noqa: BLE001 - the loader raises anything, and its texts may quote a secret
        also = [kind for kind in (OSError, ValueError) if isinstance(error, kind)]
        raise user.error(f"auth-provider gave no token ({type(error).__name__}); log in again", *also) from None
    return _bearer(user, "the token of auth-provider", token)
