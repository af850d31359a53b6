"""Finds a new token for a caller's own client after a 401. A client from `informer.connect` refreshes its own.

In a pod, both client packages reread the service account token themselves. With a kubeconfig they load the token
only once and never run the exec plugin (EKS, GKE, AKS) again, so every request fails after an hour or less.
"""

from contextlib import suppress
from pathlib import Path

from informer._client.connection.errors import ConfigError
from informer._client.http.transport import NoFreshTokenError
lazy from informer._client.connection import identity, kubeconfig, tokens
lazy from informer._client.connection.kubeconfig import Kubeconfig, KubeContext, default_paths

_HOW_TO = "make the client with informer.connect(), or pass on_unauthorized"


async def fresh_token(server: str, refused: str) -> str:
    """Return a new token from the default kubeconfig, running its exec plugin if it has one.

    Acting as the wrong user would be worse than failing. So the kubeconfig must have exactly one matching user for
    the server, and a JWT is only replaced by one with the same subject. Call this inside `without_credentials`.

    Args:
        server: The URL of the API server.
        refused: The token that the server rejected.

    Raises:
        NoFreshTokenError: There is no such token.
        ConfigError: The kubeconfig or its plugin cannot be used.
    """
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
