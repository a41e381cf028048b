"""A node whose newest block is old."""

import asyncio
import contextlib
import threading
from asyncio import StreamReader, StreamWriter
from collections.abc import Iterator
from pathlib import Path

import pytest

import mycelium
from mycelium import Keypair
from mycelium.chain.fetch_nodes import get_nodes_for_netuid
from mycelium.chain.interface import SubstrateInterface
from mycelium.errors import ChainError
from processes import NETUID, Devchain, until

# With slots of 249 ms instead of 250 ms in the metadata, all blocks seem to be more than 80 days old.
REPLACEMENTS = {b"20fa00000000000000": b"20f900000000000000", b'"shouldHavePeers":false': b'"shouldHavePeers":true '}


async def forward(reader: StreamReader, writer: StreamWriter, replacements: dict[bytes, bytes]) -> None:
    """Copy a stream, and replace texts in it."""
    with contextlib.closing(writer), contextlib.suppress(OSError):
        while data := await reader.read(1 << 20):
            # The next bytes may complete a text.
            with contextlib.suppress(asyncio.TimeoutError):
                while any(data.endswith(old[:length]) for old in replacements for length in range(1, len(old))):
                    data += await asyncio.wait_for(reader.read(1 << 20), 5) or b"\0"
            for old, new in replacements.items():
                data = data.replace(old, new)
            writer.write(data)


@pytest.fixture
def behind(chain: Devchain) -> Iterator[str]:
    """The address of a proxy through which the chain seems to be behind."""

    async def serve(client_reader: StreamReader, client_writer: StreamWriter) -> None:
        reader, writer = await asyncio.open_connection("127.0.0.1", chain.url.rpartition(":")[2])
        await asyncio.gather(forward(client_reader, writer, {}), forward(reader, client_writer, REPLACEMENTS))

    chain.make_blocks(1)
    loop = asyncio.new_event_loop()
    server = loop.run_until_complete(asyncio.start_server(serve, "127.0.0.1"))
    threading.Thread(target=loop.run_forever, daemon=True).start()
    yield f"ws://127.0.0.1:{server.sockets[0].getsockname()[1]}"
    loop.call_soon_threadsafe(server.close)


def test_first_read_warns_once(
    behind: str, caplog: pytest.LogCaptureFixture, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    substrate = SubstrateInterface(behind)
    assert len(get_nodes_for_netuid(substrate, NETUID)) == 5
    until("the warning", lambda: f"`{behind}` is behind" in caplog.text or None)

    get_nodes_for_netuid(substrate, NETUID)
    with pytest.raises(ChainError, match="is behind"):
        mycelium.set_weights(Keypair.create_from_uri("//Alice"), netuid=NETUID, weights={2: 1}, url=behind, timeout=8)
    assert caplog.text.count("is behind") == 1
