"""Derives the credentials and impersonation headers of a request from a kubeconfig's user."""

import asyncio
import math
from typing import Any
from urllib.parse import quote

from attrs import field, frozen

from informer._client.connection import exec_plugin, oidc
from informer._client.connection.errors import ConfigError
from informer._client.connection.kubeconfig import Cluster, User
from informer._client.connection.route import find_server
from informer._client.connection.tls import Pem, read_pem
from informer._client.connection.tokens import basic, bearer
lazy from informer._client.generated_package import client, config


@frozen
class Credentials:
    """The token and client certificate that authenticate a user.

    Attributes:
        authorization: The value of the Authorization header, or an empty string.
        expires: The expiry time as a Unix timestamp.
        from_plugin: Whether an exec plugin supplied them. They are then reused until they expire or are rejected.
    """

    authorization: str = field(default="", repr=False)
    certificate: Pem | None = None
    key: Pem | None = None
    expires: float = field(default=math.inf, eq=False)
    from_plugin: bool = False


async def fetch_credentials(user: User, cluster: Cluster, *, ahead: float = 0) -> Credentials:
    """Return a user's credentials, with kubectl's precedence: an exec plugin only runs if there are no others.

    `user` is modified to carry state to the next call, such as the refresh token of an `auth-provider`. An OIDC
    token is renewed if it is due within `ahead` seconds.

    Raises:
        ConfigError: A file cannot be read, or a plugin or auth provider fails.
    """
    server = find_server(cluster)
    certificate = key = None
    if server.scheme == "https":
        certificate = read_pem(user, "client-certificate", user.client_certificate, user.client_certificate_data)
        key = read_pem(user, "client-key", user.client_key, user.client_key_data) if certificate else None
    authorization, expires = "", math.inf
    if server.user:
        authorization = basic(server.user, server.password)
    elif user.token or user.token_file:
        authorization = _read_token(user)
    elif user.username:
        authorization = basic(user.username, user.password)
    elif user.auth_provider and user.auth_provider.get("name") == "oidc":
        token, expires = await oidc.fetch_token(user, ahead)
        authorization = bearer(user, "id-token", token)
    elif user.auth_provider and user.auth_provider.get("name") == "gcp":
        authorization = await _ask_gcloud(user, user.auth_provider)
    elif user.exec and not certificate:
        return _from_plugin(user, await exec_plugin.ask(user.exec, user, cluster))
    elif user.auth_provider and not certificate:
        raise user.error("auth-provider is neither oidc nor gcp; replace it with the provider's exec plugin")
    return Credentials(authorization, certificate, key, expires)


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


def _from_plugin(user: User, status: exec_plugin.Status) -> Credentials:
    certificate = key = None
    if status.client_certificate_data and status.client_key_data:
        certificate = Pem(user, "the exec plugin's clientCertificateData", status.client_certificate_data.encode())
        key = Pem(user, "clientKeyData", status.client_key_data.encode())
    authorization = bearer(user, "the exec plugin's token", status.token) if status.token else ""
    until = status.expiration_timestamp
    # The year 1 is Go's zero time, which means "not set".
    expires = until.timestamp() if until and until.year > 1 else math.inf
    return Credentials(authorization, certificate, key, expires, from_plugin=True)


def _read_token(user: User) -> str:
    if user.token_file:
        try:
            text = user.read("tokenFile", user.token_file).decode("utf-8-sig", errors="replace")
            authorization = bearer(user, f"tokenFile {user.resolve(user.token_file)}", text)
        except ConfigError:
            if not user.token:
                raise
        else:
            user.token = None  # The inline token is only a fallback until the file has been read once.
            return authorization
    return bearer(user, "token", user.token or "")


async def _ask_gcloud(user: User, provider: dict[str, Any]) -> str:
    """Get a token from the `gcp` auth provider through kubernetes-asyncio's loader.

    The loader runs `cmd-path`, sends no request itself, and caches the token in `provider`.
    """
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
        raise user.error(f"auth-provider gave no token ({type(error).__name__}); log in again") from None
    return bearer(user, "the token of auth-provider", token)
