"""Gets and renews the ID token of an OIDC `auth-provider`.

Many issuers accept each refresh token only once. The kubeconfig must therefore always contain the newest one,
because kubectl and the user's other programs share it. A renewal locks the file, reads it again, requests new tokens
(`issuer.py`), and writes them back (`token_storage.py`). For a kubeconfig in memory, the new tokens stay in this
process.
"""

import asyncio
import logging
import math
import threading
import time
from collections.abc import Mapping
from contextlib import suppress

from attrs import Factory, define

from informer._client.connection import issuer, token_storage
from informer._client.connection.errors import ConfigError
from informer._client.connection.kubeconfig import Kubeconfig, User
from informer._client.connection.tokens import claims
from informer._core.concurrency.tasks import QuietTask

_log = logging.getLogger("informer.api")

_SECONDS = 60.0
"""The number of seconds that the issuer may take."""
_LAST_SECONDS = 5.0
"""The number of seconds for which a renewal may continue after it was cancelled."""
_EARLY_SECONDS = 10.0
"""A token is renewed this many seconds before it expires, as in client-go."""
_LOGIN = ("idp-issuer-url", "client-id")
_TOKENS = ("id-token", "refresh-token")
_NOT_IN_FILE = "the file lacks this login now"


@define(repr=False)
class _Chain:
    """A series of tokens in which this process has exchanged each refresh token for the next.

    Attributes:
        newest: The latest tokens of the series. The earlier ones may no longer be valid.
        problem: The reason why the latest tokens could not be written to the kubeconfig, if any.
        lock: Held during a renewal if there is no file to lock. The clients may run in different threads.
    """

    newest: dict[str, str] = Factory(dict)
    problem: str = ""
    lock: threading.Lock = Factory(threading.Lock)


# Maps the `_key` of every set of tokens, old or new, to its chain, at about 100 bytes for each renewal. This finds the
# newest tokens if the kubeconfig has old ones, because it is read-only or was restored.
_chains: dict[int, _Chain] = {}


async def fetch_token(user: User, ahead: float) -> tuple[str, float]:
    """Return a valid ID token, and the Unix time at which to renew it. The newest tokens are stored in `user`.

    If there is a refresh token, an ID token that is due within `ahead` seconds is renewed now.

    Raises:
        ConfigError: No valid ID token could be obtained.
    """
    config = _config(user)
    if "id-token" in config and not claims(config["id-token"]):
        raise user.error("auth-provider gave no token: its id-token is not a JWT; log in again")
    until = time.time() + (ahead if "refresh-token" in config else 0)
    chain = _chains.setdefault(_key(user, config), _Chain())
    # Also retry storing the tokens if the file lacked this user last time, because another program may have been
    # rewriting it.
    if _due(config) <= until or chain.problem == _NOT_IN_FILE:
        async with token_storage.locked(user.file, fallback=chain.lock):
            config = await _renew_to_the_end(user, until)
    return config["id-token"], _due(config)


def subject(user: User) -> object:
    """Return the `sub` claim of the user's stored ID token, or None."""
    return _subject(_config(user))


async def _renew_to_the_end(user: User, until: float) -> dict[str, str]:
    """Renew the tokens, and let the renewal continue briefly after a cancellation.

    Once the issuer has consumed the old refresh token, its response contains the only valid one, which must be
    stored.
    """
    renewal = QuietTask(_renew(user, until), name="renew OIDC tokens")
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
    # The tokens of a different account are neither used nor overwritten.
    if in_file and _is_same_login(config, in_file):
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
        raise user.error(f"the issuer gave no answer within {_SECONDS:g} s; check idp-issuer-url") from None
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
    """Write the newest tokens to the kubeconfig, if it contains older tokens of the same chain."""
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
    """Return the auth provider's `config` as the kubeconfig file has it now, or an empty dict if it cannot be read."""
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
    """Return the Unix time at which the ID token must be renewed."""
    if "id-token" not in config:
        return -math.inf
    end = claims(config["id-token"]).get("exp")
    if isinstance(end, int | float):
        return min(max(end, 0), 1e18) - _EARLY_SECONDS
    return -math.inf if "refresh-token" in config else math.inf
