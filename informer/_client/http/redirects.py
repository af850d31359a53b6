"""Prevents the library's requests from following redirects.

aiohttp would send the client's custom headers, its certificate and the request body to the redirect's target, and
the target's response would be mistaken for the API server's.

Neither client's `call_api` can disable redirects, so a trace hook is added to the client's session. aiohttp calls it
before following a redirect. The hook only raises for the library's own requests, and leaves the caller's unchanged.
The session of `informer.connect` checks `is_ours` instead, because tracing adds about 40 calls to each request.
"""

from contextlib import suppress
from contextvars import ContextVar
from functools import cache
from typing import Any
from urllib.parse import urljoin, urlsplit

lazy import aiohttp

_ours: ContextVar[bool] = ContextVar("_ours", default=False)


class RedirectedError(Exception):
    """The response is a redirect.

    Attributes:
        status: The HTTP status code of the redirect.
    """

    def __init__(self, status: int, target: str) -> None:
        super().__init__(
            f"redirected to {target}; an API server never redirects, so this is a proxy, a login page or a wrong address:"
            " make `server` of the kubeconfig (`host` of the Configuration) the API server's own"
        )
        self.status = status


class refused:  # noqa: N801 - used like a function, but cheaper than a `contextmanager`
    """Make a redirect inside the block raise an error before anything is sent to its target.

    This needs `add_hook` on the client's session, which a wrapper that only forwards `call_api` does not expose. For
    such a client, `require_direct` rejects the response after the redirect has been followed.

    Raises:
        RedirectedError: A request inside the block was redirected.
    """

    def __enter__(self) -> None:
        self._token = _ours.set(True)

    def __exit__(self, *_: object) -> None:
        with suppress(ValueError):  # The reset fails if the garbage collector closes the coroutine in another context.
            _ours.reset(self._token)


def add_hook(traces: list[object]) -> None:
    """Add the hook to a session's `trace_configs`, unless it is there already."""
    if not any(map(is_our_trace, traces)):
        traces.append(_trace())


def is_our_trace(trace: object) -> bool:
    """Return whether this is the trace hook that `add_hook` adds to a session."""
    return trace is _trace()


def is_ours() -> bool:
    """Return whether the current request is the library's own, that is, whether it is sent inside `refused`."""
    return _ours.get()


def refuse(response: Any) -> None:
    """If the response is a redirect, close it and raise RedirectedError."""
    if response.status in {301, 302, 303, 307, 308}:
        location = response.headers.get("Location") or response.headers.get("URI") or ""
        response.close()  # Otherwise, the connection could stay open until the response is garbage collected.
        raise RedirectedError(response.status, _origin(str(response.url), location))


def require_direct(response: Any) -> None:
    """If aiohttp has followed a redirect to get this response, close it and raise RedirectedError."""
    if history := getattr(response, "history", ()):
        response.close()
        raise RedirectedError(history[0].status, _origin(str(response.url), ""))


@cache
def _trace() -> Any:

    trace = aiohttp.TraceConfig()
    trace.on_request_redirect.append(_refuse)
    trace.freeze()
    return trace


async def _refuse(_session: Any, _context: Any, redirect: Any) -> None:
    if _ours.get():
        refuse(redirect.response)


def _origin(here: str, location: str) -> str:
    """Return only the scheme, host and port of a redirect's target, because the rest may contain credentials."""
    try:
        parts = urlsplit(urljoin(here, location))
    except ValueError:
        return "an address that cannot be read"
    return f"{parts.scheme}://{parts.netloc.rpartition('@')[2]}"
