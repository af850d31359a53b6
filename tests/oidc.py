"""An OIDC provider on loopback, with the habits of the public ones. It is the API server as well."""

import asyncio
import base64
import json
import ssl
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any
from urllib.parse import unquote_plus, urlencode

from aiohttp import web
from attrs import Factory, define

from tests.security.tls import tls_front


def jwt(**claims: object) -> str:
    return f"e30.{base64.urlsafe_b64encode(json.dumps(claims).encode()).decode().rstrip('=')}.c2ln"


EXPIRED = jwt(sub="me", exp=1e9, name="???")  # has a _ in base64


@define
class Provider:
    """Takes each refresh token once, unless it has the habit `reusable`.

    Attributes:
        habits: How it differs from the plainest provider.
        received: The refresh token of each request for new ones.
        issued: The ID tokens that the API accepts.
        lifetime: Of an ID token, in seconds.
        silent: It answers only as the API server.
        delay: Seconds between taking a refresh token and answering.
    """

    habits: frozenset[str] = frozenset()
    client: tuple[str, str] = ("kube", "s3cret")
    lifetime: float = 3600
    silent: bool = False
    delay: float = 0
    url: str = ""
    refresh_token: str = "s3cret-0"
    received: list[str] = Factory(list)
    issued: list[str] = Factory(list)

    def user(self, **changes: object) -> dict[str, Any]:
        """Return a kubeconfig's user whose ID token has expired. None leaves a field out."""
        config = {
            "idp-issuer-url": f"{self.url}/realm",
            "client-id": self.client[0],
            "client-secret": self.client[1] or None,
            "id-token": EXPIRED,
            "refresh-token": self.refresh_token,
        } | changes
        return {"auth-provider": {"name": "oidc", "config": {key: one for key, one in config.items() if one}}}

    async def handle(self, asked: web.BaseRequest) -> web.StreamResponse:
        match asked.method, asked.path:
            case _, path if self.silent and path != "/api":
                await asyncio.sleep(61)
            case "GET", "/realm/.well-known/openid-configuration":
                return self._describe(asked)
            case "GET", "/configuration":
                return web.json_response({"token_endpoint": f"{self.url}/token"})
            case "POST", "/token" if "moved endpoint" in self.habits and not asked.query:
                return web.Response(status=308, headers={"Location": "/token?moved=1"})
            case "POST", "/token":
                answer = self._issue(asked.headers.get("Authorization", ""), dict(await asked.post()))
                await asyncio.sleep(self.delay)
                return answer
            case "GET", "/api":
                token = asked.headers.get("Authorization", "").removeprefix("Bearer ")
                return web.json_response({}, status=200 if token in self.issued else 401)
        return web.Response(status=404)

    def _describe(self, asked: web.BaseRequest) -> web.Response:
        if "moved" in self.habits or "circle" in self.habits:
            return web.Response(status=302, headers={"Location": "/configuration" * ("moved" in self.habits) or "?"})
        if "login page" in self.habits:
            return web.Response(text="<html>s3cret</html>", content_type="text/html")
        if "public description" in self.habits and "Authorization" in asked.headers:
            return web.Response(status=401)
        found = {} if "no endpoint" in self.habits else {"token_endpoint": f"https://{asked.host}/token"}
        return web.json_response(
            found, content_type="text/plain" if "no JSON type" in self.habits else "application/json"
        )

    def _issue(self, authorization: str, form: dict[str, Any]) -> web.Response:
        self.received.append(form["refresh_token"])
        client: Any = (form.get("client_id"), form.get("client_secret", ""))
        if authorization:
            client = tuple(map(unquote_plus, base64.b64decode(authorization.split()[1]).decode().split(":")))
        refused_way = "client in form" if authorization else "client in header"
        if client != self.client or refused_way in self.habits:
            return web.json_response({"error": "invalid_client"}, status=200 if "always 200" in self.habits else 401)
        if (form["grant_type"], form["refresh_token"]) != ("refresh_token", self.refresh_token):
            return web.json_response({"error": "invalid_grant", "error_description": form["refresh_token"]}, status=400)
        self.issued.append(jwt(sub="me", exp=time.time() + self.lifetime, jti=len(self.issued)))
        answer = {"access_token": "unused", "token_type": "Bearer"}
        if "no ID token" not in self.habits:
            answer["id_token"] = self.issued[-1]
        if "reusable" not in self.habits:
            answer["refresh_token"] = self.refresh_token = f"s3cret-{len(self.issued)}+/=&: #"
        if "form" in self.habits:
            return web.Response(text=urlencode(answer), content_type="application/x-www-form-urlencoded")
        return web.json_response(answer)


@asynccontextmanager
async def serving(provider: Provider, tls: ssl.SSLContext) -> AsyncIterator[Provider]:
    runner = web.ServerRunner(web.Server(provider.handle), access_log=None)
    await runner.setup()
    try:
        await web.TCPSite(runner, "127.0.0.1", 0).start()
        async with tls_front(f"http://127.0.0.1:{runner.addresses[0][1]}", tls) as front:
            provider.url = f"https://localhost:{front.port}"
            yield provider
    finally:
        await runner.cleanup()
