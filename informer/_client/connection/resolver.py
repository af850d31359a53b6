"""Looks up host names in threads of the library's own."""

import asyncio
import socket

from aiohttp.abc import AbstractResolver, ResolveResult

from informer._core.concurrency.daemon_threads import ThreadPerJob


class OwnThreadResolver(AbstractResolver):
    """Starts a thread for each lookup, because the program's slow calls can occupy all threads of the event loop."""

    async def resolve(
        self, host: str, port: int = 0, family: socket.AddressFamily = socket.AF_INET
    ) -> list[ResolveResult]:
        """Return the addresses of a host."""
        return await asyncio.get_running_loop().run_in_executor(ThreadPerJob(), _look_up, host, port, family)

    async def close(self) -> None:
        """Do nothing, because each thread ends with its lookup."""


def _look_up(host: str, port: int, family: socket.AddressFamily) -> list[ResolveResult]:
    # Ask only for the families that this machine can use. Without a network, that could exclude the loopback address.
    flags = 0 if host == "localhost" else socket.AI_ADDRCONFIG
    return [
        ResolveResult(
            hostname=host,
            host=socket.getnameinfo(address, socket.NI_NUMERICHOST | socket.NI_NUMERICSERV)[0],  # with its IPv6 zone
            port=int(address[1]),
            family=found_family,
            proto=protocol,
            flags=socket.AI_NUMERICHOST | socket.AI_NUMERICSERV,
        )
        for found_family, _, protocol, _, address in socket.getaddrinfo(
            host, port, family=family, type=socket.SOCK_STREAM, flags=flags
        )
    ]
