"""Leases and locks leave nothing behind, however they end."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest

from group import LEASES_MAX, PREFIX, ROUTES, of_validator
from mycelium import aio
from mycelium.errors import LockTimeoutError
from mycelium.store import Store
from repetition import TIMEOUT_S

KEY = f"{PREFIX}leased"
LOCK = f"{PREFIX}lock"
COUNTER = f"{PREFIX}counter"
# Longer than the wait for a release, so that a forgotten lease cannot expire unnoticed.
TTL = 600


def padded(number):
    """A value of constant size, so that the size of the store stays the same."""
    return f"{number:09}".encode()


@pytest.mark.parametrize("route", ROUTES)
def test_revoked_leases_are_released(group, repeat, route):
    store = aio.Store(group.address(route), timeout=TIMEOUT_S)

    async def lease_in_both_styles(_):
        with store.blocking.lease(TTL) as lease:
            store.blocking.put(KEY, "blocking", lease=lease)
            lease.renew()
        async with await store.lease(TTL) as lease:
            await lease.renew()
        assert await store.get(KEY) is None

    repeat(lease_in_both_styles, group.meters(), times=10 * LEASES_MAX, short=10, margins=group.write_margins())


def test_expired_leases_are_released(group, repeat):
    store = Store(group.address("miner"), timeout=TIMEOUT_S)

    def abandon_half_of_the_quota(_):
        for _ in range(LEASES_MAX // 2 - 1):
            store.lease(1)
        store.put(KEY, "last", lease=store.lease(2))
        group.wait_for(lambda: store.get(KEY) is None, "the last lease to expire")

    repeat(abandon_half_of_the_quota, group.meters(), times=20, short=2, margins=group.write_margins())


@pytest.mark.parametrize("route", ROUTES)
def test_contended_locks_are_released(group, repeat, route):
    store = aio.Store(group.address(route), timeout=TIMEOUT_S)
    store.blocking.put(COUNTER, padded(0))

    def count_blocking():
        with store.blocking.lock(LOCK, ttl=TTL, timeout=TIMEOUT_S) as lock:
            lock.put(COUNTER, padded(int(store.blocking.get(COUNTER)) + 1))

    async def count_in_asyncio():
        async with store.lock(LOCK, ttl=TTL, timeout=TIMEOUT_S) as lock:
            await lock.put(COUNTER, padded(int(await store.get(COUNTER)) + 1))

    async def contend(number):
        await asyncio.gather(asyncio.wrap_future(thread.submit(count_blocking)), count_in_asyncio())
        assert await store.get(COUNTER) == padded(2 * (number + 1))

    with ThreadPoolExecutor(1) as thread:
        repeat(contend, group.meters(), times=10 * LEASES_MAX, short=10, margins=group.write_margins())


@pytest.mark.parametrize("route", ["validator", "miner"])
def test_abandoned_waits_for_a_lock_are_released(group, repeat, route):
    store = aio.Store(group.address(route), timeout=TIMEOUT_S)

    async def wait(timeout):
        async with store.lock(LOCK, ttl=TTL, timeout=timeout):
            pytest.fail("the lock has two holders")

    async def give_up(number):
        # The waits end at different steps: before the lease is granted, in the queue, and in between.
        seconds = number % 15 / 1000
        if number % 2:
            with pytest.raises(LockTimeoutError), store.blocking.lock(LOCK, ttl=TTL, timeout=seconds):
                pytest.fail("the lock has two holders")
        else:
            with pytest.raises(asyncio.TimeoutError):
                await asyncio.wait_for(wait(None), seconds)

    with group.validator.store.lock(LOCK, ttl=TTL, timeout=TIMEOUT_S):
        group.wait_for(lambda: of_validator(group.validator)["watches"], "the holder's own watch")
        repeat(give_up, group.meters(), times=2 * 10 * LEASES_MAX, margins=group.write_margins())
    with store.blocking.lock(LOCK, timeout=TIMEOUT_S) as lock:
        assert lock.active
