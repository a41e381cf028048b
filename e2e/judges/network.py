"""A network between validators that a judge can cut."""

from __future__ import annotations

import asyncio
import contextlib
import threading
from collections.abc import Iterator


class Links:
    """The connections between validators. A cut one stays open, and loses all data, as in a broken network."""

    def __init__(self) -> None:
        """Starts a thread that passes on the data."""
        self.loop = asyncio.new_event_loop()
        self.lost: set[int] = set()
        threading.Thread(target=self.loop.run_forever, daemon=True).start()

    def ports(self, source: int, peers: dict[int, int]) -> dict[int, int]:
        """The ports at which a validator reaches the others."""

        def port(target: int) -> int:
            async def connect(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
                with contextlib.suppress(OSError):
                    others = await asyncio.open_connection("127.0.0.1", peers[target])
                    await asyncio.gather(self.pump(reader, others[1], ends), self.pump(others[0], writer, ends))

            ends = {source, target}
            serving = asyncio.run_coroutine_threadsafe(asyncio.start_server(connect, "127.0.0.1", 0), self.loop)
            return int(serving.result().sockets[0].getsockname()[1])

        return {target: peers[target] if target == source else port(target) for target in peers}

    @contextlib.contextmanager
    def cut(self, number: int) -> Iterator[None]:
        """Cuts a validator off until the end of the block."""
        self.lost.add(number)
        try:
            yield
        finally:
            self.lost.clear()

    async def pump(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, ends: set[int]) -> None:
        """Passes on the data of a connection in one direction."""
        with contextlib.suppress(OSError):
            while data := await reader.read(65536):
                while self.lost & ends:
                    await asyncio.sleep(0.05)
                writer.write(data)
                await writer.drain()
        writer.close()
