"""A network between validators that a judge can cut and slow down."""

from __future__ import annotations

import asyncio
import contextlib
import threading
from collections.abc import Iterator


class Links:
    """The connections between validators. A cut one stays open, and loses all data, as in a broken network."""

    def __init__(self, round_trip_s: float = 0) -> None:
        """Starts a thread that passes on the data."""
        self.delay_s = round_trip_s / 2
        self.loop = asyncio.new_event_loop()
        self.lost: set[int] = set()
        threading.Thread(target=self.loop.run_forever, daemon=True).start()

    def ports(self, source: int, peers: dict[int, int]) -> dict[int, int]:
        """The ports at which a validator reaches the others."""
        return {
            target: port if target == source else self.relay(("127.0.0.1", port), {source, target})
            for target, port in peers.items()
        }

    def relay(self, target: tuple[str, int], ends: set[int], host: str = "127.0.0.1") -> int:
        """A port at `host` that leads to an address, until one of its ends is cut."""

        async def connect(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            with contextlib.suppress(OSError), contextlib.closing(writer):
                others = await asyncio.open_connection(*target)
                await asyncio.gather(self.pump(reader, others[1], ends), self.pump(others[0], writer, ends))

        serving = asyncio.run_coroutine_threadsafe(asyncio.start_server(connect, host, 0), self.loop)
        return int(serving.result().sockets[0].getsockname()[1])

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
        travelling: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue(256)

        async def receive() -> None:
            with contextlib.suppress(OSError):
                while data := await reader.read(65536):
                    await travelling.put((self.loop.time() + self.delay_s, data))
            await travelling.put((0, b""))

        receiving = asyncio.ensure_future(receive())
        with contextlib.suppress(OSError):
            while (packet := await travelling.get())[1]:
                await asyncio.sleep(packet[0] - self.loop.time())
                while self.lost & ends:
                    await asyncio.sleep(0.05)
                writer.write(packet[1])
                await writer.drain()
        receiving.cancel()
        writer.close()
