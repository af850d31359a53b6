"""The ID token of an OIDC `auth-provider`.

Many issuers take a refresh token only once. The kubeconfig therefore holds the only valid one, for kubectl and for all other clients
of that user: a renewal locks the file, reads it again, asks the `issuer`, and stores the answer.
"""

from __future__ import annotations

import asyncio
import logging
import math
import time
from collections.abc import Mapping
from contextlib import suppress

from attrs import Factory, define

from informer.client.connection import issuer, token_storage
from informer.client.connection.errors import ConfigError
from informer.client.connection.kubeconfig import Kubeconfig, User
from informer.client.connection.tokens import claims
from informer.core.tasks import create_task

_log = logging.getLogger("informer.api")

_SECONDS = 60.0
"""How long the issuer may take."""
_LAST_SECONDS = 5.0
"""How long a renewal may go on after it was cancelled."""
_EARLY_SECONDS = 10.0
"""As in client-go, a token is renewed so long before its end."""
_LOGIN = ("idp-issuer-url", "client-id")
_TOKENS = ("id-token", "refresh-token")
_NOT_IN_FILE = "the file lacks this login now"


@define(repr=False)
class _Chain:
    """Tokens that this process has traded one for the next.

    Attributes:
        newest: The only ones that are still valid.
        problem: Why they are not in the kubeconfig.
    """

    newest: dict[str, str] = Factory(dict)
    problem: str = ""


# By the `_key` of each link, about 100 bytes for a renewal. A file that is read-only, or that was put back, has an old link.
_chains: dict[int, _Chain] = {}


async def fetch_token(user: User, ahead: float) -> tuple[str, float]:
    """Return a valid ID token, and when to ask again, in seconds since 1970. `user` keeps the newest tokens.

    A token that is due within `ahead` seconds is renewed already, if there is a refresh token.

    Raises:
        ConfigError: There is none.
    """
    config = _config(user)
    if "id-token" in config and not claims(config["id-token"]):
        raise user.error("auth-provider gave no token: its id-token is not a JWT; log in again", ValueError)
    until = time.time() + (ahead if "refresh-token" in config else 0)
    chain = _chains.get(_key(user, config))
    if _due(config) <= until or (chain and chain.problem == _NOT_IN_FILE):  # another program may have been writing it
        async with token_storage.locked(user.file):
            config = await _renew_to_the_end(user, until)
    return config["id-token"], _due(config)


def subject(user: User) -> object:
    """Return the person that the stored ID token names, if there is one."""
    return _subject(_config(user))


async def _renew_to_the_end(user: User, until: float) -> dict[str, str]:
    """Renew, and delay a cancellation: once the issuer has taken the old refresh token, its answer has the only valid one."""
    renewal = create_task(_renew(user, until), name="renew OIDC tokens")
    try:
        await asyncio.wait([renewal])
    except asyncio.CancelledError:
        await asyncio.wait([renewal], timeout=_LAST_SECONDS)
        raise
    finally:
        renewal.cancel()
        await asyncio.gather(renewal, return_exceptions=True)
    return renewal.result()


async def _renew(user: User, until: float) -> dict[str, str]:
    config, in_file = _config(user), _read_again(user)
    if in_file and _is_same_login(config, in_file):  # another is neither used nor overwritten
        config = in_file
    chain = _chains.setdefault(_key(user, config), _Chain())
    config = _keep(user, config | chain.newest)
    if _due(config) > until:
        await _store(user, chain)
        return config
    try:
        async with asyncio.timeout(_SECONDS):
            new = await issuer.refresh(user, config)
    except TimeoutError:
        raise user.error(f"the issuer gave no answer within {_SECONDS:g} s; check idp-issuer-url", OSError) from None
    if user.in_memory and not chain.newest and new.get("refresh-token") not in {None, config["refresh-token"]}:
        text = "the issuer has replaced the refresh-token, and only this process has the new one; log in again after a restart"
        _log.warning("%s", user.error(text))
    config = _keep(user, config | new)
    chain.newest = {name: config[name] for name in _TOKENS if name in config}
    _chains[_key(user, config)] = chain
    await _store(user, chain)
    if "id-token" not in new:
        raise user.error("the issuer sent no id_token; log in again, with the scope openid")
    return config


async def _store(user: User, chain: _Chain) -> None:
    """Write the newest tokens into the kubeconfig, if that has older ones of the same chain."""
    if user.in_memory:
        return
    in_file = _read_again(user)
    problem = "" if in_file else _NOT_IN_FILE
    if _chains.get(_key(user, in_file)) is chain and in_file != in_file | chain.newest:
        try:
            if not await token_storage.store(user, chain.newest, in_place_of=in_file.get("refresh-token")):
                problem = _NOT_IN_FILE
        except (OSError, ValueError) as error:
            problem = str(getattr(error, "strerror", None) or error)
    if problem not in {"", chain.problem} and chain.newest.get("refresh-token") != in_file.get("refresh-token"):
        text = f"cannot store the new refresh-token: {problem}; other programs may have to log in again"
        _log.warning("%s", user.error(text))
    chain.problem = problem


def _key(user: User, config: Mapping[str, str]) -> int:
    return hash((user.file, *map(config.get, _LOGIN + _TOKENS)))


def _read_again(user: User) -> dict[str, str]:
    """Return the provider's fields as the kubeconfig has them now."""
    if user.in_memory:
        return {}
    with suppress(ConfigError):
        if now := Kubeconfig([user.file]).user(user.name):
            return _config(now)
    return {}


def _is_same_login(ours: Mapping[str, str], other: Mapping[str, str]) -> bool:
    return all(ours.get(name) == other.get(name) for name in _LOGIN) and _subject(ours) in (None, _subject(other))


def _subject(config: Mapping[str, str]) -> object:
    return claims(config.get("id-token", "")).get("sub")


def _config(user: User) -> dict[str, str]:
    config = (user.auth_provider or {}).get("config")
    fields = config.items() if isinstance(config, dict) else ()
    return {name: str(value) for name, value in fields if value not in (None, "")}


def _keep(user: User, config: dict[str, str]) -> dict[str, str]:
    user.auth_provider = {"name": "oidc", "config": config}
    return config


def _due(config: Mapping[str, str]) -> float:
    """Return when the ID token must be renewed."""
    if "id-token" not in config:
        return -math.inf
    end = claims(config["id-token"]).get("exp")
    if isinstance(end, int | float):
        return min(max(end, 0), 1e18) - _EARLY_SECONDS
    return -math.inf if "refresh-token" in config else math.inf
