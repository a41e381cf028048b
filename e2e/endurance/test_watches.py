"""Every way of ending a watch releases it, on every route to the store."""

import asyncio
import contextlib
import threading

import pytest

from group import PREFIX, ROUTES
from mycelium import aio
from mycelium.store import Store
from repetition import TIMEOUT_S

KEY = f"{PREFIX}watched"
QUIET_KEY = f"{PREFIX}quiet"
# A connection to a validator's socket has room for 2,048 streams, and a client outside the group for 100 watches.
WATCHES_MAX = {"validator": 2048, "miner": 100, "connect": 100}


class Interruption(Exception):  # noqa: N818
    """Raised by the code that reads a watch."""


def leave_block(store, after):
    with store.watch(KEY, after=after, deadline=TIMEOUT_S) as watch:
        assert next(watch).value == b"changed"


def close_unread(store, _):
    store.watch(QUIET_KEY).close()


def drop_unread(store, _):
    store.watch(QUIET_KEY)


def break_loop(store, after):
    for event in store.watch(KEY, after=after, deadline=TIMEOUT_S):
        assert event.value == b"changed"
        break
    else:
        pytest.fail("the watch has lost the change")


def raise_in_block(store, _):
    with contextlib.suppress(Interruption), store.watch(QUIET_KEY):
        raise Interruption


def reach_deadline(store, _):
    assert list(store.watch(QUIET_KEY, deadline=0.002)) == []


def close_from_another_thread(store, _):
    watch = store.watch(QUIET_KEY, deadline=TIMEOUT_S)
    closing = threading.Timer(0.001, watch.close)
    closing.start()
    assert list(watch) == []
    closing.join()


async def leave_async_block(store, after):
    async with store.watch(KEY, after=after, deadline=TIMEOUT_S) as watch:
        assert (await anext(watch)).value == b"changed"


async def close_async(store, after):
    watch = store.watch(KEY, after=after, deadline=TIMEOUT_S)
    assert (await anext(watch)).value == b"changed"
    await watch.aclose()


async def break_async_loop(store, after):
    async for event in store.watch(KEY, after=after, deadline=TIMEOUT_S):
        assert event.value == b"changed"
        break
    else:
        pytest.fail("the watch has lost the change")


async def raise_in_async_block(store, _):
    with contextlib.suppress(Interruption):
        async with store.watch(QUIET_KEY):
            raise Interruption


async def reach_async_deadline(store, _):
    assert [event async for event in store.watch(QUIET_KEY, deadline=0.002)] == []


async def cancel_reader(store, _):
    has_started = asyncio.Event()

    async def read():
        async with store.watch(QUIET_KEY) as watch:
            has_started.set()
            await anext(watch)

    reader = asyncio.create_task(read())
    reader.add_done_callback(lambda _: has_started.set())
    await has_started.wait()
    reader.cancel()
    with pytest.raises(asyncio.CancelledError):
        await reader


async def time_out_at_start(store, _):
    with pytest.raises(asyncio.TimeoutError):
        await asyncio.wait_for(anext(store.watch(QUIET_KEY)), 0.001)


ENDINGS = {
    "blocking": [
        leave_block,
        close_unread,
        drop_unread,
        break_loop,
        raise_in_block,
        reach_deadline,
        close_from_another_thread,
    ],
    "asyncio": [
        leave_async_block,
        close_async,
        break_async_loop,
        raise_in_async_block,
        reach_async_deadline,
        cancel_reader,
        time_out_at_start,
    ],
}


@pytest.mark.parametrize("style", ENDINGS)
@pytest.mark.parametrize("route", ROUTES)
def test_ended_watches_are_released(group, repeat, route, style):
    store = {"blocking": Store, "asyncio": aio.Store}[style](group.address(route), timeout=TIMEOUT_S)
    before_change = group.validator.store.put(KEY, "changed") - 1
    endings = ENDINGS[style]

    def watch(number):
        return endings[number % len(endings)](store, before_change)

    # Outside the group, each ending passes the limit ten times by itself.
    times = 10 * WATCHES_MAX[route] * (1 if route == "validator" else len(endings))
    repeat(watch, group.meters(), times=times, short=10 * len(endings))


@pytest.mark.parametrize("route", ROUTES)
def test_dropped_stores_close_their_sockets_and_watches(group, repeat, route):
    before_change = group.validator.store.put(KEY, "changed") - 1

    async def use_new_store(number):
        if number % 2:
            await break_async_loop(aio.Store(group.address(route), timeout=TIMEOUT_S), before_change)
        else:
            break_loop(Store(group.address(route), timeout=TIMEOUT_S), before_change)

    times = 10 * WATCHES_MAX[route]
    repeat(use_new_store, group.meters(), times=times)
