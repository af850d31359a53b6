"""Builds the values of the `Authorization` header, and reads the claims of a JWT."""

import base64
import json

from informer._client.connection.kubeconfig import User


def basic(name: str, password: str | None) -> str:
    """Return the value of a header for basic authentication."""
    return "Basic " + base64.b64encode(f"{name}:{password or ''}".encode(errors="replace")).decode()


def bearer(user: User, source: str, token: str) -> str:
    """Return the header value for a bearer token. If the token is malformed, `source` names it in the ConfigError."""
    token = token.strip()
    if not token or not token.isprintable():
        problem = "holds a line break or a control character" if token else "is empty"
        raise user.error(f"{source} {problem}; it must be one token on one line")
    return f"Bearer {token}"


def claims(token: str) -> dict[str, object]:
    """Return the claims of a JWT without verifying it, or an empty dict for any other token."""
    try:
        found = json.loads(base64.urlsafe_b64decode(token.split(".")[1] + "=="))
    except LookupError, ValueError, RecursionError:
        return {}
    return found if isinstance(found, dict) else {}
