"""The HTTP server of a manager: `/livez`, `/readyz` and `/metrics`."""

import errno
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager

lazy from aiohttp import web
lazy from prometheus_client import CollectorRegistry, generate_latest

from informer._health.metrics import served_registries

# The format that `generate_latest` writes. Since prometheus-client 0.23, `CONTENT_TYPE_LATEST` names version 1.0.0, which
# not every scraper accepts. Do not negotiate the format, because a user's series `a.b`, now `a_b`, could change its name.
_METRICS_CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"


@asynccontextmanager
async def serving(
    host: str | None, port: int, probes: Mapping[str, Callable[[], tuple[int, str]]], registry: CollectorRegistry
) -> AsyncIterator[None]:
    """Run an HTTP server during the block. It serves `/metrics`, and each probe's status code and text at its path.

    Raises:
        OSError: The address or the port cannot be bound.
    """

    async def answer(request: web.Request) -> web.Response:
        if request.path == "/metrics":
            return web.Response(body=generate_latest(registry), headers={"Content-Type": _METRICS_CONTENT_TYPE})
        status, text = probes[request.path]()
        return web.Response(status=status, text=text)

    application = web.Application()
    for path in (*probes, "/metrics"):
        application.router.add_get(path, answer)
    runner = web.AppRunner(application, access_log=None, handle_signals=False)
    try:
        await runner.setup()
        try:
            await web.TCPSite(runner, host=host, port=port).start()
        except OSError as error:
            advice = f"the Manager serves its probes and metrics on port {port}; pass another port=, or port=None for no server"
            if host and error.errno not in {errno.EADDRINUSE, errno.EACCES}:
                advice += f"; host={host!r} must be an address of this machine, without a port"
            if error.errno is None:
                raise OSError(f"{error}; {advice}") from None
            raise OSError(error.errno, f"{error.strerror}; {advice}") from None
        served_registries.add(registry)
        yield
    finally:
        await runner.cleanup()
