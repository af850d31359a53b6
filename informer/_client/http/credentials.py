"""Refreshes the token of a caller's own client after a 401. A client from `informer.connect` refreshes its own.

In a pod, both client packages reread the service account token themselves. With a kubeconfig they load the token
only once and never run the exec plugin (EKS, GKE, AKS) again, so every request fails after an hour or less.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any
from weakref import WeakKeyDictionary

from informer._client.connection.errors import ConfigError
from informer._client.http.api_client import connected_session
from informer._client.http.tracebacks import without_credentials

if TYPE_CHECKING:
    from informer._client.connection.kubeconfig import KubeContext

REFRESH_SECONDS = 60.0
"""The number of seconds that the caller's `on_unauthorized` function may take."""
_HOW_TO = "make the client with informer.connect(), or pass on_unauthorized"
# One lock for each client configuration. Many informers get a 401 at the same time, and one refresh serves them all.
_locks: WeakKeyDictionary[Any, asyncio.Lock] = WeakKeyDictionary()


class NoFreshTokenError(Exception):
    """No new token is available. The message says why."""


def token_of(api_client: Any) -> str:
    """Return the client's token as `Bearer ...`, or "" if it has no token or comes from `informer.connect`."""
    if connected_session(api_client):
        return ""
    keys = getattr(getattr(api_client, "configuration", None), "api_key", None)
    key = str(keys.get("BearerToken") or "").rstrip() if isinstance(keys, Mapping) else ""
    return f"Bearer {key}" if key and _adds_prefix(api_client.configuration) else key


def _set_token(configuration: Any, token: str) -> None:
    configuration.api_key["BearerToken"] = token.removeprefix("Bearer ") if _adds_prefix(configuration) else token


def _adds_prefix(configuration: Any) -> bool:
    """Return whether the client takes the scheme from `api_key_prefix`, so that `api_key` holds the bare token."""
    prefixes = getattr(configuration, "api_key_prefix", None)
    return isinstance(prefixes, Mapping) and bool(prefixes.get("BearerToken"))


def fingerprint(api_client: Any) -> int:
    """Return a hash of the client's token, or 0 if it has none.

    Unlike the token, it can safely appear in a traceback.
    """
    return hash(token_of(api_client))


async def refresh(api_client: Any, refused: int) -> None:
    """Give the client a new token from the default kubeconfig, running its exec plugin if it has one.

    Acting as the wrong user would be worse than failing. So the kubeconfig must have exactly one matching user for
    the server, and a JWT is only replaced by one with the same subject.

    Args:
        api_client: The caller's client. Nothing is done if it has no token, or has a `refresh_api_key_hook`.
        refused: The `fingerprint` of the token that the server rejected. If the client has a different token by now,
            another informer has already refreshed it.

    Raises:
        NoFreshTokenError: The token was not replaced.
    """
    configuration: Any = getattr(api_client, "configuration", None)
    if not refused or getattr(configuration, "refresh_api_key_hook", True) is not None:
        return
    async with _locks.setdefault(configuration, asyncio.Lock()):
        if fingerprint(api_client) == refused:
            try:
                token = await without_credentials(lambda: _fetch_token(configuration.host, token_of(api_client)))
            except (ConfigError, OSError) as error:
                raise NoFreshTokenError(str(error)) from None
            _set_token(configuration, token)


async def _fetch_token(server: str, refused: str) -> str:
    from informer._client.connection import identity, kubeconfig, tokens  # noqa: PLC0415 - `import informer` stays quick

    context = _find_context(server, refused)
    # If the user has several credentials, pick the one that the client's own loader uses. Its order differs from
    # kubectl's.
    source = next(name for name in ("auth_provider", "exec", "token", "token_file") if getattr(context.user, name))
    user = kubeconfig.User(context.user.title, context.user.file, **{source: getattr(context.user, source)})
    token = (await identity.fetch_credentials(user, context.cluster)).authorization
    if not token or token == refused:
        raise NoFreshTokenError(f"context {context.name!r} of the kubeconfig has no newer one; log in again")
    if tokens.claims(token).get("sub") != tokens.claims(refused).get("sub"):
        raise NoFreshTokenError(f"context {context.name!r} of the kubeconfig is another user's; {_HOW_TO}")
    return token


def _find_context(server: str, refused: str) -> KubeContext:
    """Return the context of the only user of this server to whom the rejected token can belong."""
    from informer._client.connection.kubeconfig import Kubeconfig, default_paths  # noqa: PLC0415 - as above

    # Skip pipes, because the client's loader has already consumed them.
    kubeconfig = Kubeconfig([path for path in default_paths() if Path(path).is_file()])
    by_user = {}
    for name in kubeconfig.names("context"):
        with suppress(ConfigError):
            context = kubeconfig.context(name)
            if context.cluster.server.rstrip("/") == server.rstrip("/"):
                by_user[context.user.title] = context
    changing = [one for one in by_user.values() if one.user.exec or one.user.auth_provider or one.user.token_file]
    written = {f"Bearer {one.user.token}": one for one in by_user.values() if one.user.token}
    found = [written[refused]] if refused in written else changing or [*written.values()]
    if len(found) != 1:
        many = "several users" if found else "no user with a token"
        raise NoFreshTokenError(f"the default kubeconfig has {many} for this server; {_HOW_TO}")
    return found[0]
