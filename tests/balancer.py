"""A TCP balancer on the loopback interface. Its own kernel answers keepalives, whatever has become of the server."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

from attrs import Factory, define


@define(eq=False)
class Balancer:
    """Hands each new connection to the next of `ports`, which a test may change.

    Attributes:
        port: its own.
        chosen: the server of each connection so far.
    """

    ports: list[int]
    port: int = 0
    chosen: list[int] = Factory(list)
    _open: dict[asyncio.Task[None], int] = Factory(dict)
    _dead: set[asyncio.Task[None]] = Factory(set)

    def vanish(self, port: int) -> None:
        """Let the connections to a server pass on nothing more, not even their end, and send no new ones there."""
        self.ports = [one for one in self.ports if one != port]
        self._dead |= {task for task, server in self._open.items() if server == port}

    async def cut(self) -> None:
        """Close all connections."""
        for task in (tasks := [*self._open]):
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    def accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Serve a new connection."""
        if not self.ports:
            writer.close()
            return
        self.chosen.append(port := self.ports[len(self.chosen) % len(self.ports)])
        task = asyncio.create_task(self._relay(reader, writer, port))
        self._open[task] = port
        task.add_done_callback(self._open.pop)
        task.add_done_callback(lambda _: writer.close())

    async def _relay(self, client: asyncio.StreamReader, to_client: asyncio.StreamWriter, port: int) -> None:
        connection = asyncio.current_task()

        async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            with suppress(OSError):
                while data := await reader.read(1 << 16):
                    if connection not in self._dead:
                        writer.write(data)

        async def answers() -> None:
            await copy(server, to_client)
            if connection not in self._dead:
                to_client.close()

        with suppress(OSError):
            server, to_server = await asyncio.open_connection("127.0.0.1", port)
            answering = asyncio.create_task(answers())
            try:
                await copy(client, to_server)
            finally:
                to_server.close()
                answering.cancel()


@asynccontextmanager
async def balancer(*ports: int, port: int = 0) -> AsyncIterator[Balancer]:
    """A running balancer before these ports."""
    made = Balancer([*ports])
    async with await asyncio.start_server(made.accept, "127.0.0.1", port) as listener:
        made.port = listener.sockets[0].getsockname()[1]
        try:
            yield made
        finally:
            made.ports = []
            await made.cut()
