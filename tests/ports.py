"""Keeps a stopped server's port from the servers of other test processes.

A test simulates an outage by stopping its server, while its clients go on connecting. If another server got the freed
port, both tests would see stray requests, and the first could not restart its server.
"""

import asyncio
import socket

LOOPBACK = "127.0.0.1"
_create_server = asyncio.BaseEventLoop.create_server


def reserved_port() -> int:
    """Return a free port that Linux gives to no `bind` with port 0 for a minute. asyncio's servers can still ask for it.

    The reservation is a connection in TIME_WAIT, because an open socket would look like a leak to some tests.
    """
    with socket.create_server((LOOPBACK, 0)) as listener, socket.socket() as client:
        client.connect(listener.getsockname())
        accepted, _ = listener.accept()
        accepted.close()  # The side that closes first enters TIME_WAIT.
        return listener.getsockname()[1]


async def create_server_on_a_reserved_port(loop, protocol_factory, host=None, port=None, **options):
    """Act as `loop.create_server`, but choose a reserved port if any port on the loopback address will do."""
    if host == LOOPBACK and not port:
        port = reserved_port()
    return await _create_server(loop, protocol_factory, host, port, **options)
