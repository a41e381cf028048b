"""Every way of ending a watch releases it in the store, and an asyncio watch behaves like a blocking one."""

import asyncio
import multiprocessing
import re
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from mycelium import aio
from mycelium.errors import StoreConnectionError, StoreError
from mycelium.store import Put, Store
from mycelium_devchain.subnet import Subnet
from processes import DEADLINE_S, until
from stores import store_in_memory

KEY = "shared/watched"


@pytest.fixture(scope="module")
def group() -> Iterator[Subnet]:
    with Subnet(validators=[50_000], miners=1) as subnet:
        yield subnet


@pytest.fixture(params=["validator", "miner"])
def socket(request, group) -> Path:
    expect_watches(group, 0)
    return group.members[request.param == "miner"].directory / "store.sock"


def expect_watches(group, count):
    def gauge():
        metrics = group.validators[0].sidecar._client.get("/metrics", []).decode()
        return int(re.search(r"^mycelium_sidecar_store_watches (\d+)", metrics, re.MULTILINE)[1])

    until(f"{count} watches", lambda: gauge() == count or None)


def test_blocking_watch_is_released_however_it_ends(group, socket):
    store = Store(socket)
    closed, dropped, left = (store.watch(KEY) for _ in range(3))
    expect_watches(group, 3)
    closed.close()
    expect_watches(group, 2)
    del dropped
    expect_watches(group, 1)
    with pytest.raises(ZeroDivisionError), left:
        _ = 1 / 0
    expect_watches(group, 0)

    read, unread = (store.watch(KEY, deadline=0.2) for _ in range(2))
    assert list(read) == []
    expect_watches(group, 0)
    assert list(unread) == []

    for _ in store.watch(KEY, after=group.validators[0].store.put(KEY, "") - 1):
        break
    expect_watches(group, 0)


def test_asyncio_watch_is_released_however_it_ends(group, socket):
    store = aio.Store(socket)

    async def read():
        async for _ in store.watch(KEY):
            pass

    async def use():
        async with store.watch(KEY) as left, store.watch(KEY) as closed:
            await asyncio.to_thread(expect_watches, group, 2)
            waiting = asyncio.ensure_future(anext(closed, None))
            await asyncio.sleep(0)
            await closed.aclose()
            assert await waiting is None
            await asyncio.to_thread(expect_watches, group, 1)
        await asyncio.to_thread(expect_watches, group, 0)
        assert [event async for event in left] == []

        reader = asyncio.create_task(read())
        await asyncio.to_thread(expect_watches, group, 1)
        reader.cancel()
        await asyncio.wait([reader])
        del reader
        await asyncio.to_thread(expect_watches, group, 0)

    asyncio.run(use())


def test_watch_that_ends_while_it_starts_is_released(group, socket):
    store = aio.Store(socket)

    async def use():
        for number in range(100):
            watch = store.watch(KEY)
            await asyncio.to_thread(time.sleep, number % 10 / 5000)
            await watch.aclose()
        await store.get(KEY)

    asyncio.run(use())
    expect_watches(group, 0)


class CountedWatches:
    """Counts the watches that a store's client opens."""

    def __init__(self, client):
        self.client, self.count = client, 0

    def __getattr__(self, name):
        self.count += name == "watch"
        return getattr(self.client, name)


def test_leader_and_candidate_keep_one_watch_each(group):
    stores = [Store(group.validators[0].directory / "store.sock") for _ in range(2)]
    for store in stores:
        store._requests.client = CountedWatches(store._requests.client)

    def follow():
        with stores[1].leadership("quiet", ttl=1, timeout=DEADLINE_S):
            time.sleep(1)

    with ThreadPoolExecutor(1) as pool, stores[0].leadership("quiet", ttl=1):
        successor = pool.submit(follow)
        expect_watches(group, 2)
        time.sleep(1.5)
        pool.shutdown(wait=False)
        first_count = stores[0]._requests.client.count
        stores[0].delete("/locks/leadership/quiet/leader")
        successor.result(DEADLINE_S)
    assert (first_count, stores[1]._requests.client.count) == (1, 1)
    expect_watches(group, 0)


def test_one_watch_too_many_names_the_limit(group, socket):
    store = Store(socket)
    limit = 100 if "miner" in str(socket) else 2000
    watches = [store.watch(KEY) for _ in range(limit)]
    with pytest.raises(StoreError, match=f"too many watches: a connection can have {limit}") as raised:
        store.watch(KEY)
    assert raised.value.kind == "quota"
    assert store.get("shared/missing") is None
    watches.clear()
    expect_watches(group, 0)
    store.watch(KEY).close()


def count_descriptors():
    return len(list(Path("/dev/fd").iterdir()))


def test_dropped_store_closes_its_socket(tmp_path):
    def use(store):
        store.watch("a").close()
        with store.lock("a"), pytest.raises(StoreError), store.lock("a", timeout=0):
            pass

    with store_in_memory(tmp_path) as server:
        kept = Store(server.address)
        use(kept)
        before = count_descriptors()
        for _ in range(20):
            use(Store(server.address))
        until("the sockets to close", lambda: count_descriptors() <= before or None)


def test_asyncio_watch_sees_the_change_that_follows_it(tmp_path):
    async def use(store):
        for _ in range(50):
            async with store.watch("a") as events:
                revision = store.blocking.put("a", "")
                assert (await asyncio.wait_for(anext(events), DEADLINE_S)).revision == revision
            events = store.watch("a")
            revision = await store.put("a", "")
            assert (await asyncio.wait_for(anext(events), DEADLINE_S)).revision == revision

    with store_in_memory(tmp_path) as server:
        asyncio.run(use(aio.Store(server.address)))


def test_cancelled_waits_lose_no_change(tmp_path):
    def write(store):
        for number in range(300):
            store.put("a", str(number))
            time.sleep(0.001)

    async def use(store):
        values = []
        async with store.watch("a", deadline=DEADLINE_S) as events:
            with pytest.raises(asyncio.TimeoutError):
                await asyncio.wait_for(anext(events), 0.05)
            writing = asyncio.create_task(asyncio.to_thread(write, store.blocking))
            while len(values) < 300:
                waiting = asyncio.ensure_future(anext(events))
                await asyncio.sleep(0.001)
                waiting.cancel()
                await asyncio.wait([waiting])
                if not waiting.cancelled():
                    values.append(int(waiting.result().value))
            await writing
        return values

    with store_in_memory(tmp_path) as server:
        assert asyncio.run(use(aio.Store(server.address))) == list(range(300))


def test_backlog_of_changes_lets_other_tasks_run(tmp_path):
    async def read(store, seen):
        async for event in store.watch(prefix="", after=0):
            seen.append(event)
            time.sleep(0.001)

    async def use(store):
        await store.transaction(then=[Put(str(number), "") for number in range(100)])
        seen = []
        reader = asyncio.create_task(read(store, seen))
        while not seen:
            await asyncio.sleep(0)
        reader.cancel()
        assert len(seen) < 10

    with store_in_memory(tmp_path) as server:
        asyncio.run(use(aio.Store(server.address)))


def test_forked_process_cannot_wait_for_the_watch_of_its_parent(tmp_path):
    def read():
        with pytest.raises(StoreError, match="start a new watch in this process"), watch:
            next(watch)

    with store_in_memory(tmp_path) as server:
        store = Store(server.address)
        watch = store.watch("a")
        child = multiprocessing.get_context("fork").Process(target=read, daemon=True)
        child.start()
        child.join(DEADLINE_S)
        assert child.exitcode == 0
        revision = store.put("a", "")
        assert next(watch).revision == revision


def test_asyncio_watch_reports_a_missing_store_when_the_block_starts(tmp_path):
    async def use():
        async with aio.Store(tmp_path / "missing.sock", timeout=0.2).watch("a"):
            pytest.fail("the block has started")

    with pytest.raises(StoreConnectionError, match="is it running"):
        asyncio.run(use())
