"""Exchanges an OIDC refresh token for new tokens, with the same two requests that client-go sends.

kubernetes-asyncio's implementation is not used, because it does not verify the issuer's certificate. Errors never
quote the issuer's response, which may echo a secret.
"""

import json
import ssl
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, quote_plus

import aiohttp
from attrs import frozen
from yarl import URL

from informer._client.connection import route
from informer._client.connection.kubeconfig import Cluster, User
from informer._client.connection.tls import Tls, read_pem
from informer._client.connection.tokens import basic
from informer._client.http import disconnects
from informer._client.http.limited import LimitedBody
from informer._core.errors import AnswerTooLargeError

_AUTHORITY = "idp-certificate-authority"
_MAX_ANSWER_BYTES = 1 << 20
_MAX_REQUESTS = 10
_FIXES = {
    "invalid_grant": "log in again",
    "invalid_client": "check client-id and client-secret",
    "unauthorized_client": "check client-id and client-secret",
}
"""The advice for each OAuth 2.0 error code (RFC 6749)."""


@frozen(repr=False)
class _Answer:
    status: int
    members: Mapping[str, Any]

    @property
    def refused(self) -> bool:
        return self.status >= 300 or bool(self.members.get("error"))  # Some providers report errors with status 200.

    def text(self, name: str) -> str:
        value = self.members.get(name)
        return value if isinstance(value, str) else ""


async def refresh(user: User, config: Mapping[str, str]) -> dict[str, str]:
    """Return the new `id-token` and `refresh-token`. A token that the issuer did not send is omitted.

    Raises:
        ConfigError: The issuer is unreachable or untrusted, or it rejects the request.
    """
    for name in ("refresh-token", "idp-issuer-url", "client-id"):
        if name not in config:
            raise user.error(f"auth-provider has no valid id-token, and no {name} to get one; log in again")
    async with aiohttp.ClientSession(cookie_jar=aiohttp.DummyCookieJar()) as session:
        issuer = _Issuer(user, session, _trust(user, config))
        answer = await issuer.trade(await issuer.find_endpoint(config["idp-issuer-url"]), config)
    tokens = {"id-token": answer.text("id_token"), "refresh-token": answer.text("refresh_token")}
    return {name: token for name, token in tokens.items() if token}


def _trust(user: User, config: Mapping[str, str]) -> ssl.SSLContext:
    """Return the SSL context that verifies the issuer's certificate."""
    path = config.get(_AUTHORITY)
    if path and Path(path).is_file():  # Unlike other paths, kubectl resolves this one against the working directory.
        path = str(Path(path).absolute())
    authority = read_pem(user, _AUTHORITY, path, config.get(f"{_AUTHORITY}-data"))
    tls = Tls(Cluster(user.title, user.file), authority, None, None)
    tls.close()
    return tls.context


@frozen(repr=False)
class _Issuer:
    _user: User
    _session: aiohttp.ClientSession
    _tls: ssl.SSLContext

    async def find_endpoint(self, issuer: str) -> URL:
        url = self._parse("idp-issuer-url", f"{issuer.strip().removesuffix('/')}/.well-known/openid-configuration")
        answer = await self._ask(url)
        if answer.status != 200 or not answer.text("token_endpoint"):
            problem = f"the issuer {url.origin()} names no token_endpoint (status {answer.status})"
            raise self._user.error(f"{problem}; check idp-issuer-url")
        return self._parse("the issuer's token_endpoint", answer.text("token_endpoint"))

    async def trade(self, endpoint: URL, config: Mapping[str, str]) -> _Answer:
        """Redeem the refresh token at the token endpoint.

        Many providers accept the client's credentials in only one place, so send them as basic authentication first,
        and in the form if that is rejected.
        """
        form = {"grant_type": "refresh_token", "refresh_token": config["refresh-token"]}
        client, secret = config["client-id"], config.get("client-secret", "")
        answer = first = await self._ask(endpoint, form, basic(quote_plus(client), quote_plus(secret)))
        if answer.refused:
            form |= {"client_id": client} | ({"client_secret": secret} if secret else {})
            answer = await self._ask(endpoint, form)
        if not answer.refused:
            return answer
        # Consider both errors, because one of them may only mean that the client's credentials were in the wrong place.
        code = next((code for code in _FIXES if code in (first.text("error"), answer.text("error"))), "")
        problem = f"the issuer {endpoint.origin()} refuses the refresh-token ({code or f'status {answer.status}'})"
        raise self._user.error(f"{problem}; {_FIXES.get(code, 'try later, or log in again')}")

    async def _ask(self, url: URL, form: Mapping[str, str] | None = None, authorization: str = "") -> _Answer:
        """Send a GET, or POST a form. Redirects are followed by hand, because each host may need a different proxy."""
        for _ in range(_MAX_REQUESTS):
            answer, location = await self._send(url, form, authorization)
            if not location:
                return answer
            target = self._parse("a redirect of the issuer", location, url)
            form = form if answer.status in {307, 308} else None
            authorization = authorization if target.host == url.host else ""
            url = target
        raise self._user.error(f"the issuer {url.origin()} redirects without an end; check idp-issuer-url")

    async def _send(self, url: URL, form: Mapping[str, str] | None, authorization: str) -> tuple[_Answer, str]:
        """Send one request. Return the response, and its Location header if it is a redirect."""
        where, proxy = f"the issuer {url.origin()}", route.proxy_of_environment(url)
        if route.is_unencrypted(url):  # Even the discovery document counts, because it says where the token goes.
            raise self._user.error(f"{where} is unencrypted, which would expose the refresh-token; use https:")
        headers = {"Authorization": authorization} if authorization else {}
        options: dict[str, Any] = {"ssl": self._tls, "proxy": proxy, "allow_redirects": False, "headers": headers}
        try:
            async with self._session.request("POST" if form else "GET", url, data=form, **options) as response:
                moved = response.status in {301, 302, 303, 307, 308}
                answer = _Answer(response.status, _members(await _read(response)))
                return answer, response.headers.get("Location", "") if moved else ""
        except aiohttp.ClientConnectorCertificateError as error:
            reason = getattr(error.certificate_error, "verify_message", "").rstrip(".")
            problem = f"the certificate of {where} is not trusted ({reason}); check {_AUTHORITY} and idp-issuer-url"
            raise self._user.error(problem) from None
        except (aiohttp.ClientError, OSError, ValueError) as error:
            reason = getattr(error, "strerror", None) or type(error).__name__
            problem = f"cannot reach {where}{' through the proxy' if proxy else ''}: {reason}; check idp-issuer-url"
            raise self._user.error(problem) from None

    def _parse(self, source: str, text: str, base: URL | None = None) -> URL:
        url = route.parse_address(text, base)
        if url is None or url.scheme not in route.SCHEMES:
            raise self._user.error(f"{source} is not an http or https address; check idp-issuer-url")
        return url


async def _read(response: aiohttp.ClientResponse) -> bytes:
    body = bytearray()
    with disconnects.reported(response), suppress(AnswerTooLargeError):
        await LimitedBody(response, _MAX_ANSWER_BYTES).read_into(body)
    return bytes(body)


def _members(body: bytes) -> Mapping[str, Any]:
    """Parse a response body as JSON, or else as the URL-encoded form that some providers send."""
    try:
        found = json.loads(body)
    except ValueError, RecursionError:
        return dict(parse_qsl(body.decode(errors="replace")))
    return found if isinstance(found, dict) else {}
