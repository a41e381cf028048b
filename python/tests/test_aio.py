"""Calls with asyncio."""

import asyncio
import multiprocessing
import socket
import threading
from pathlib import Path

import pytest

from mycelium import aio
from mycelium.errors import ChainTimeoutError
from processes import CHARLIE, DEADLINE_S, FERDIE, NETUID, Devchain, until

pytestmark = pytest.mark.usefixtures("both")


def test_calls_run_at_the_same_time(chain: Devchain) -> None:
    async def read() -> None:
        async with aio.connect(chain.url) as substrate:
            nodes, found, number = await asyncio.gather(
                substrate.nodes(2),
                substrate.query("SubtensorModule", "Uids", [NETUID, CHARLIE]),
                substrate.get_block_number(),
            )
            assert (nodes[0].hotkey, found.value, number >= 0) == (FERDIE, 2, True)
            blocks = []
            async for block in substrate.follow_blocks():
                blocks.append(block.number)
                if len(blocks) == 3:
                    break
            assert blocks == list(range(blocks[0], blocks[0] + 3))

    asyncio.run(read())
    assert aio.open_calls() == 0


def test_iterators_wait_for_the_chain_in_threads_of_their_own(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    async def follow(own: Devchain) -> None:
        substrate = aio.connect(own.url, timeout=2)
        # More iterators than there are threads for calls.
        blocks = [asyncio.ensure_future(anext(substrate.follow_blocks())) for _ in range(aio._THREADS + 1)]
        await aio.call(until, "a failed call", lambda: "cannot read new blocks" in caplog.text or None)
        for block in blocks[1:]:
            block.cancel()
        await aio.call(own.start)
        assert (await blocks[0]).number >= 0

    with Devchain(tmp_path) as own:
        own.stop()
        asyncio.run(asyncio.wait_for(follow(own), DEADLINE_S))
    until("the end of the threads", lambda: all("iterator" not in each.name for each in threading.enumerate()) or None)


def _count_nodes(url: str) -> int:
    return len(asyncio.run(aio.connect(url).nodes(NETUID)))


def test_forked_process_has_its_own_threads(chain: Devchain) -> None:
    assert _count_nodes(chain.url) == 5
    with multiprocessing.get_context("fork").Pool(1) as pool:
        assert pool.apply_async(_count_nodes, (chain.url,)).get(timeout=DEADLINE_S) == 5


def test_cancelled_task_ends_its_call_at_once(caplog: pytest.LogCaptureFixture) -> None:
    async def cancel(url: str) -> None:
        substrate = aio.connect(url, timeout=30)
        task = asyncio.create_task(substrate.nodes(NETUID))
        ticks = 0
        while aio.open_calls() == 0 or ticks < 20:
            # The event loop continues during the call.
            await asyncio.sleep(0.01)
            ticks += 1
        assert substrate.open_calls == 1
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task
        assert substrate.open_calls == 0

    with socket.create_server(("127.0.0.1", 0)) as silent:
        url = f"ws://127.0.0.1:{silent.getsockname()[1]}"
        asyncio.run(cancel(url))
        until("the end of the call", lambda: aio.open_calls() == 0 or None)
        # A call that continued would have logged its first failed attempt.
        assert url not in caplog.text
        with pytest.raises(ChainTimeoutError):
            asyncio.run(aio.connect(url, timeout=0.2).nodes(NETUID))
    assert aio.open_calls() == 0
