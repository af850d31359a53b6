"""A fresh token after a 401 for a client that a program has made itself. That of `informer.connect` renews its own.

Inside a pod both clients read the token's file again by themselves. From a kubeconfig they read it once: an exec plugin (EKS, GKE, AKS)
is never asked again, and after an hour or less the server refuses everything.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any
from weakref import WeakKeyDictionary

from informer.client.connection.errors import ConfigError
from informer.client.http.api_client import connected_session
from informer.client.http.tracebacks import without_credentials

if TYPE_CHECKING:
    from informer.client.connection.kubeconfig import KubeContext

REFRESH_SECONDS = 60.0
"""Seconds that a function of the caller may take for a fresh token."""
_HOW_TO = "make the client with informer.connect(), or pass on_unauthorized"
# One for each client's configuration: many informers hear of a 401 at the same time, and one answer serves them all.
_locks: WeakKeyDictionary[Any, asyncio.Lock] = WeakKeyDictionary()


class NoFreshTokenError(Exception):
    """Where a fresh token could come from is not known, or there is none; says why."""


def token_of(api_client: Any) -> str:
    """Return the token that the client sends, with its `Bearer`; empty when it sends none, or answers a 401 by itself."""
    if connected_session(api_client):
        return ""
    keys = getattr(getattr(api_client, "configuration", None), "api_key", None)
    return str(keys.get("BearerToken") or "").rstrip() if isinstance(keys, Mapping) else ""


def fingerprint(api_client: Any) -> int:
    """Return a number that changes with the token, and may stand in the variables of a traceback; 0 without a token."""
    return hash(token_of(api_client))


async def refresh(api_client: Any, refused: int) -> None:
    """Give the client a fresh token from the default kubeconfig, exec plugins included.

    Another identity is worse than none: the one user of that server in the kubeconfig must be beyond doubt, and a token that names its
    subject is only replaced by one of the same subject.

    Args:
        api_client: the caller's client. Without a token, or with a `refresh_api_key_hook`, there is nothing to do here.
        refused: the `fingerprint` of the token that the server refused. If the client has another by now, another informer was first.

    Raises:
        NoFreshTokenError: the token stays as it is.
    """
    configuration: Any = getattr(api_client, "configuration", None)
    if not refused or getattr(configuration, "refresh_api_key_hook", True) is not None:
        return
    async with _locks.setdefault(configuration, asyncio.Lock()):
        if fingerprint(api_client) == refused:
            try:
                configuration.api_key["BearerToken"] = await without_credentials(
                    lambda: _fetch_token(configuration.host, token_of(api_client))
                )
            except (ConfigError, OSError) as error:
                raise NoFreshTokenError(str(error)) from None


async def _fetch_token(server: str, refused: str) -> str:
    from informer.client.connection import identity, kubeconfig, tokens  # noqa: PLC0415 - `import informer` stays quick

    context = _find_context(server, refused)
    # Of several sources the one that the client's loader has taken, which is not kubectl's choice.
    source = next(name for name in ("auth_provider", "exec", "token", "token_file") if getattr(context.user, name))
    user = kubeconfig.User(context.user.title, context.user.file, **{source: getattr(context.user, source)})
    token = (await identity.fetch_credentials(user, context.cluster)).authorization
    if not token or token == refused:
        raise NoFreshTokenError(f"context {context.name!r} of the kubeconfig has no newer one; log in again")
    if tokens.claims(token).get("sub") != tokens.claims(refused).get("sub"):
        raise NoFreshTokenError(f"context {context.name!r} of the kubeconfig is another user's; {_HOW_TO}")
    return token


def _find_context(server: str, refused: str) -> KubeContext:
    """Return a context with the only user of a server that the refused token can be from."""
    from informer.client.connection.kubeconfig import Kubeconfig, default_paths  # noqa: PLC0415 - as above

    kubeconfig = Kubeconfig([path for path in default_paths() if Path(path).is_file()])  # the loader has emptied a pipe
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
