"""The asyncio store needs no threads, and survives cancellations, forks and many event loops."""

import asyncio
import gc
import multiprocessing
import socket
import threading
import weakref
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from mycelium import _native, aio
from mycelium.errors import StoreError
from mycelium.store import Put
from mycelium_devchain.subnet import Subnet
from processes import DEADLINE_S, until
from stores import store_in_memory


@pytest.fixture
def store(tmp_path):
    with store_in_memory(tmp_path, "--quota-mib", "64") as server:
        yield aio.Store(server.address)


def test_watches_and_calls_use_no_threads(store, monkeypatch):
    async def use():
        watches = [store.watch(str(number)) for number in range(256)]
        events = asyncio.gather(*map(anext, watches))
        async with await store.lease(10) as lease:
            await lease.renew()
            revisions = await asyncio.gather(*(store.put(str(number), "", lease=lease) for number in range(256)))
            assert [event.revision for event in await events] == revisions
            assert len(await store.range("")) == await store.count("") == 256

    monkeypatch.setattr(aio, "_executor", None)
    before = set(threading.enumerate())
    asyncio.run(use())
    assert set(threading.enumerate()) <= before


def test_each_call_gets_its_own_result_or_error(store):
    async def use():
        await store.transaction(then=[Put(str(number), str(number)) for number in range(100)])
        reads = [store.get(str(number), revision=10**6 if number % 2 else None) for number in range(100)]
        return await asyncio.gather(*reads, return_exceptions=True)

    results = asyncio.run(use())
    assert results[::2] == [str(number).encode() for number in range(0, 100, 2)]
    assert all(isinstance(result, StoreError) for result in results[1::2])


def test_large_range_is_read_in_pages(store):
    async def use():
        for number in range(12):
            await store.put(f"{number:02}", bytes(1_000_000))
        return [entry.key for entry in await store.range("", descending=True)]

    assert asyncio.run(use()) == [b"%02d" % number for number in reversed(range(12))]


def test_burst_that_outlasts_the_timeout_waits_for_the_rate_limit():
    async def use(store):
        return await asyncio.gather(*(store.get("shared/missing") for _ in range(700)))

    with Subnet(
        validators=[50_000], miners=1, store={"limits": [{"to": "miner", "requests_per_second": 100}]}
    ) as subnet:
        assert asyncio.run(use(aio.Store(subnet.miners[0].directory / "store.sock", timeout=4))) == [None] * 700


def test_cancelled_calls_leave_no_tasks():
    async def use(store):
        calls = [asyncio.ensure_future(store.get("a")) for _ in range(500)]
        await asyncio.sleep(0)
        assert aio.open_calls() == len(calls)
        for call in calls:
            call.cancel()
        await asyncio.wait(calls)
        assert aio.open_calls() == 0

    before = _native.alive_tasks()
    with socket.create_server(("127.0.0.1", 0)) as silent:
        asyncio.run(use(aio.Store(f"127.0.0.1:{silent.getsockname()[1]}", timeout=600)))
        # A few tasks belong to the connection.
        until("the tasks to end", lambda: _native.alive_tasks() < before + 10 or None)


def test_event_loops_share_a_store_and_release_their_sockets(store):
    loops = weakref.WeakSet()

    async def use(number):
        loops.add(asyncio.get_running_loop())
        await store.put(str(number), str(number))
        return int(await store.get(str(number)))

    def descriptors():
        return len(list(Path("/dev/fd").iterdir()))

    asyncio.run(use(0))
    before = descriptors()
    with ThreadPoolExecutor(4) as pool:
        assert list(pool.map(lambda number: asyncio.run(use(number)), range(200))) == list(range(200))
    until("the sockets to close", lambda: descriptors() <= before or None)
    gc.collect()
    assert not loops


def test_fork_during_a_wait_disturbs_neither_process(store):
    async def use():
        async with store.watch("a") as events:
            waiting = asyncio.ensure_future(anext(events))
            await asyncio.sleep(0.01)
            context = multiprocessing.get_context("fork")
            child = context.Process(target=lambda: asyncio.run(store.put("a", "child")), daemon=True)
            child.start()
            event = await asyncio.wait_for(waiting, DEADLINE_S)
            child.join(DEADLINE_S)
            return event.value, child.exitcode

    assert asyncio.run(use()) == (b"child", 0)
