"""Rejects requests to a fake server whose event loop is not running, because they would otherwise hang forever.

That happens if a plain `def` test uses the async fixture `fake_api_server`. The fixture itself cannot fail, because such
a test may rightly use only the server's direct methods. So a thread watches the listening socket instead.
"""

import asyncio
import select
import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from informer.testing._apiserver.api_errors import status_body
from informer.testing._apiserver.encoding import encode
from informer.testing._apiserver.listener import Site

PATIENCE_SECONDS = 15.0
"""How long a connection may wait. A test may start a client first, sleep for some seconds, and then run the loop."""
_LOOKS = 20
_MESSAGE = (
    "this FakeApiServer cannot respond, because the fixture fake_api_server needs an async test; "
    "in a plain def test, use the fixture blocking_api_server instead"
)


@contextmanager
def rejecting_while_idle(site: Site) -> Iterator[None]:
    """Inside the block, respond with an explanation to connections that arrive while the current loop is stopped."""
    finished = threading.Event()
    arguments = (site, asyncio.get_running_loop(), finished)
    thread = threading.Thread(target=_watch, args=arguments, name="fake_api_server", daemon=True)
    thread.start()
    try:
        yield
    finally:
        finished.set()
        thread.join()


def _watch(site: Site, loop: asyncio.AbstractEventLoop, finished: threading.Event) -> None:
    looks_with_connection = 0
    while not finished.wait(PATIENCE_SECONDS / _LOOKS):
        if loop.is_running():
            looks_with_connection = 0
            continue
        with suppress(OSError, ValueError):  # the client has disconnected, or the server has just been stopped
            for listener in select.select(site.sockets, [], [], 0)[0]:
                looks_with_connection += 1
                if looks_with_connection >= _LOOKS:
                    _reject(listener.dup())


def _reject(listener: socket.socket) -> None:
    with listener:
        connection, _ = listener.accept()
    body = encode(status_body(400, "BadRequest", _MESSAGE))  # clients do not retry a 400
    head = "HTTP/1.1 400 Bad Request\r\nContent-Type: application/json\r\nConnection: close\r\n"
    with connection:
        connection.settimeout(1)
        connection.recv(65536)
        connection.sendall(f"{head}Content-Length: {len(body)}\r\n\r\n".encode() + body)
        while connection.recv(65536):  # closing with unread data would reset the connection
            pass
