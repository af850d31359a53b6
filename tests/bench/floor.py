"""What a Python process pays to receive the server's bytes over TLS and to keep them, each event as it comes, and nothing else."""

import socket
import ssl
from pathlib import Path
from typing import Any

import yaml

from tests.bench.measure import begin
from tests.bench.objects import FIRST_VERSION
from tests.bench.process import Bursts, bring_updates


async def measure(kubeconfig: str, go: str, objects: int, bursts: Bursts, *, path: str) -> dict[str, Any]:
    """Costs per object of one LIST, and per event of a WATCH."""
    cluster = yaml.safe_load(Path(kubeconfig).read_text())["clusters"][0]["cluster"]  # noqa: ASYNC240 - nothing else runs
    context = ssl.create_default_context(cafile=cluster["certificate-authority"])
    host, port = cluster["server"].removeprefix("https://").split(":")
    kept: list[bytes] = []
    with context.wrap_socket(socket.create_connection((host, int(port))), server_hostname=host) as connection:
        span = await begin()
        _get(connection, path)
        _keep(connection, kept, b"\r\n0\r\n\r\n")
        result = {"objects": span.costs(objects)}
        _get(connection, f"{path}?watch=true")
        last = FIRST_VERSION + objects
        for rate, events in bursts:
            last += events
            span = await begin(turns=False)
            bring_updates(go, rate, events)
            _keep(connection, kept, b'"resourceVersion":"%d"' % last)
            result[f"{rate}"] = span.costs(events)
    return result


def _get(connection: ssl.SSLSocket, path: str) -> None:
    request = f"GET {path} HTTP/1.1\r\nHost: localhost\r\nAccept: application/json\r\n\r\n"
    connection.sendall(request.encode())


def _keep(connection: ssl.SSLSocket, kept: list[bytes], last: bytes) -> None:
    before = b""
    while last not in before[-len(last) :] + (data := connection.recv(1 << 16)):
        assert data, "the server has closed the connection"
        kept.append(data)
        before = data
