"""The tests' own protection against a port that passes from one test's server to another's."""

import socket
import sys
from urllib.parse import urlsplit

import pytest

from informer.testing import FakeApiServer


@pytest.mark.skipif(sys.platform != "linux", reason="ports are reserved only on Linux")
async def test_stopped_server_keeps_its_port():
    """When a test stops a server that no client has used, it should refuse connections but keep its port."""
    async with FakeApiServer() as server:
        address = ("127.0.0.1", urlsplit(server.url).port)
        await server.stop()
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection(address)
        with socket.socket() as other, pytest.raises(OSError, match="in use"):
            other.bind(address)
        await server.start()
        socket.create_connection(address).close()
