"""Locks and leaderships on a single store, where no candidate has a rank. `test_leadership.py` uses a group."""

import asyncio
import ctypes
import select
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import pytest

from mycelium import aio
from mycelium.errors import (
    ArgumentError,
    LeadershipLostError,
    LockLostError,
    LockTimeoutError,
    StoreConnectionError,
    StoreError,
)
from mycelium.locks import Lock
from mycelium.scores import ScoreTable
from mycelium.store import Compare, Delete, Get, Put, Store
from processes import ALICE, DEADLINE_S, assert_interruptible, until
from stores import etcd, etcdctl, store_in_memory

Acquire = Callable[..., AbstractContextManager[Lock]]


@pytest.fixture(params=[store_in_memory, pytest.param(etcd, marks=pytest.mark.etcd)])
def address(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[str]:
    with request.param(tmp_path) as server:
        yield server.address


@pytest.fixture
def store(address: str) -> Store:
    return Store(address)


@pytest.fixture(params=["lock", "leadership"])
def acquire(request: pytest.FixtureRequest, store: Store) -> Acquire:
    method: Acquire = getattr(store, request.param)
    return method


def wait_for_leases(store: Store, count: int) -> None:
    """Wait until this many processes hold or wait."""
    until(f"{count} leases", lambda: len({entry.lease for entry in store.range("")} - {None}) == count or None)


def test_blocks_run_one_at_a_time_in_order(store: Store, acquire: Acquire) -> None:
    def append(letter: str) -> None:
        with acquire("a") as held:
            before = store.get("order") or b""
            time.sleep(0.05)
            held.put("order", before + letter.encode())

    with ThreadPoolExecutor(4) as pool:
        with acquire("a"), acquire("ab"):
            waiting = []
            for letter in "wxyz":
                waiting.append(pool.submit(append, letter))
                wait_for_leases(store, 2 + len(waiting))
            assert store.get("order") is None
        for future in waiting:
            future.result(DEADLINE_S)
    assert store.get("order") == b"wxyz"
    wait_for_leases(store, 0)


def test_guarded_changes_return_their_results(store: Store, acquire: Acquire) -> None:
    with acquire("a") as held:
        revision = held.put("jobs/1", "open")
        assert store.get("jobs/1", revision=revision) == b"open"
        for expected in (True, False):
            result = held.transaction([Compare("jobs/1", "value", "==", "open")], [Put("jobs/1", "x")], [Get("jobs/1")])
            assert (result.succeeded, result.revision) == (expected, revision + 1)
        assert [entry.value for entry in result.entries[0]] == [b"x"]
        assert held.delete(prefix="jobs/") == 1
    assert not held.active
    with pytest.raises(LockLostError):
        held.put("jobs/2", "late")


@pytest.mark.parametrize("is_true", [True, False])
def test_store_rejects_both_branches_of_a_former_holder(
    store: Store, acquire: Acquire, monkeypatch: pytest.MonkeyPatch, is_true: bool
) -> None:
    # The holder must not notice the loss by itself, as if it had been frozen.
    monkeypatch.setattr("mycelium._claim.Claim._hold", lambda claim, *_: claim._stopped.wait())
    with acquire("a") as former:
        store.delete(prefix="")
        with acquire("a") as current:
            current.put("job", "current")
            assert former.active
            condition = Compare("job", "version", "==" if is_true else "!=", 1)
            with pytest.raises(LockLostError, match="no longer has the l") as raised:
                former.transaction([condition], [Put("job", "then")], [Put("job", "otherwise")])
            assert raised.value.kind == "lock_lost"
            assert not former.active
            assert current.active
    assert store.get("job") == b"current"


def test_holder_notices_that_an_administrator_has_removed_it(store: Store, acquire: Acquire) -> None:
    with acquire("a") as held:
        store.delete(prefix="")
        until("the loss", lambda: not held.active or None)
        wait_for_leases(store, 0)


def test_waiting_ends_at_the_timeout_or_with_ctrl_c(store: Store, acquire: Acquire) -> None:
    def wait(timeout: float) -> None:
        with acquire("a", timeout=timeout):
            pytest.fail("two holders")

    with acquire("a"):
        with pytest.raises(LockTimeoutError, match=r"`a` was not acquired within 0\.3 s: another process has it"):
            wait(0.3)
        assert_interruptible(wait)
        wait_for_leases(store, 1)


def test_timeout_of_zero_tries_once_and_names_the_holder(store: Store, acquire: Acquire) -> None:
    def wait() -> None:
        with acquire("a"):
            pass

    with ThreadPoolExecutor(1) as pool, acquire("a", timeout=0):
        (holder,) = (entry.key.decode() for entry in store.range("") if not entry.key.endswith(b"/leader"))
        pool.submit(wait)
        wait_for_leases(store, 2)
        with pytest.raises(LockTimeoutError, match=f"another process has it, with the key `{holder}`"):
            acquire("a", timeout=0).__enter__()
        wait_for_leases(store, 2)
    with acquire("a", timeout=0.0001) as held:
        assert held.active


def test_data_and_longer_names_do_not_block_a_lock(store: Store) -> None:
    def hold(number: int) -> None:
        with store.lock("jobs", timeout=DEADLINE_S) as lock:
            assert lock.transaction([Compare("jobs/0", "version", "==", 0)], [Put("jobs/0", "", lease=lease)])
            lock.put(f"jobs/{number}", bytes(100_000))
            lock.delete("jobs/0")

    with store.lease(60) as lease, store.lock("jobs/longer"), ThreadPoolExecutor(8) as pool:
        list(pool.map(hold, range(1, 25)))
        with store.lock("jobs", timeout=0) as lock:
            lock.put("jobs/newest", "")
            (holder,) = (entry.key for entry in store.range("jobs/") if entry.lease and entry.key.count(b"/") == 1)
            with pytest.raises(LockTimeoutError, match=holder.decode()), store.lock("jobs", timeout=0):
                pass


def test_holder_cannot_delete_its_own_key_with_its_data(store: Store) -> None:
    with store.lock("jobs") as lock:
        lock.put("jobs/open/1", "")
        for prefix in ("jobs/", "jobs", ""):
            with pytest.raises(ArgumentError, match="would also delete the key of the lock `jobs`"):
                lock.transaction(otherwise=[Delete(prefix=prefix)])
        assert lock.delete(prefix="jobs/open/") == 1
        assert lock.delete("jobs") == 0
        with pytest.raises(LockTimeoutError), store.lock("jobs", timeout=0):
            pass


class CountedReads:
    """Counts the requests of a store's client, and the keys that they return."""

    def __init__(self, client):
        self.client, self.keys = client, []

    def __getattr__(self, name):
        return getattr(self.client, name)

    def execute(self, *arguments):
        """Send a request, and count the keys in its response."""
        outcome = self.client.execute(*arguments).wait()
        self.keys.append(sum(len(entries) for entries, _ in outcome[2]))
        return SimpleNamespace(wait=lambda: outcome)


def test_each_waiter_costs_the_same_in_a_long_queue(store: Store, address: str) -> None:
    def cost(waiters: int) -> tuple[int, int]:
        client = Store(address)
        client._requests.client = reads = CountedReads(client._requests.client)

        def wait() -> None:
            with client.lock("a"):
                pass

        with ThreadPoolExecutor(waiters) as pool, store.lock("a"):
            for count in range(1, waiters + 1):
                pool.submit(wait)
                until("the waiter's first read", lambda count=count: len(reads.keys) >= 2 * count or None)
        return len(reads.keys), sum(reads.keys)

    (few_requests, few_keys), (requests, keys) = cost(5), cost(20)
    assert requests <= 4.5 * few_requests
    assert keys <= 4.5 * few_keys


def test_scores_pass_to_the_next_holder_and_never_back(store: Store, acquire: Acquire) -> None:
    with acquire("a") as former:
        old = ScoreTable(store=former, key="scores", smoothing=0.5)
        old.update({ALICE: 1})
        old.save()
        store.delete(prefix="a/")
        store.delete(prefix="/locks/")
        with acquire("a") as current:
            new = ScoreTable(store=current, key="scores", smoothing=0.5)
            new.update({ALICE: 0})
            new.save()
            with pytest.raises(LockLostError):
                old.save()
    assert dict(ScoreTable(store=store, key="scores")) == {ALICE: 0.5}
    with acquire("a") as latest:
        assert 0 < former.fencing_token < current.fencing_token < latest.fencing_token


def test_guarded_transaction_states_its_limit(acquire: Acquire) -> None:
    puts = [Put(f"jobs/{number}", "") for number in range(127)]
    with acquire("a") as held:
        assert held.transaction(then=puts[:126])
        with pytest.raises(StoreError, match=r"127 operations .* is 126") as raised:
            held.transaction(then=puts)
        assert raised.value.kind == "too_large"
        assert held.active


def test_exception_releases_the_lock(store: Store, acquire: Acquire) -> None:
    with pytest.raises(ZeroDivisionError), acquire("a", ttl=600):
        _ = 1 / 0
    wait_for_leases(store, 0)


def hold_the_gil(seconds: int) -> None:
    ctypes.PyDLL(None).sleep(seconds)


def test_busy_leader_stays_and_idle_leader_steps_down(store: Store) -> None:
    with store.leadership("a", ttl=3) as leader:
        hold_the_gil(5)
        leader.put("job", "after a long computation")
    with store.leadership("a", idle_timeout=2) as idle:
        for _ in range(30):
            assert idle.active
            time.sleep(0.1)
        with store.leadership("a", timeout=DEADLINE_S), pytest.raises(LeadershipLostError):
            idle.put("job", "late")


@pytest.mark.parametrize("state", ["leading", "waiting"])
def test_process_that_never_releases_the_gil_blocks_nobody(store: Store, address: str, state: str) -> None:
    code = f"""
import ctypes, sys, threading
from mycelium.store import Store
def lead():
    with Store({address!r}).leadership("a", ttl=2, idle_timeout=2) as leader:
        while leader.active:
            threading.Event().wait(0.1)
threading.Thread(target=lead).start()
sys.stdin.read()
ctypes.PyDLL(None).sleep(600)
"""
    with (
        store.leadership("a" if state == "waiting" else "b"),
        subprocess.Popen([sys.executable, "-c", code], stdin=subprocess.PIPE) as process,
    ):
        try:
            wait_for_leases(store, 2)
            assert process.stdin is not None
            process.stdin.close()
            wait_for_leases(store, 1)
            assert process.poll() is None
        finally:
            process.kill()


def test_keys_of_no_candidate_do_not_block_an_election(store: Store) -> None:
    with store.lease(60) as lease:
        store.put("/locks/leadership/a/candidates/1", '{"rank": 1}')
        store.put(f"/locks/leadership/a/candidates/{lease.id:x}", "[]", lease=lease)
        with store.leadership("a/candidates"), store.leadership("a", timeout=DEADLINE_S) as leader:
            assert not leader.outranked


@pytest.mark.etcd
def test_lock_and_etcdctl_exclude_each_other(store: Store, address: str) -> None:
    command = [*etcdctl(), f"--endpoints={address}", "lock", "/locks/a"]
    with ExitStack() as cleanup:
        with store.lock("/locks/a"):
            other = cleanup.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE))
            cleanup.callback(other.terminate)
            wait_for_leases(store, 2)
            assert other.stdout is not None
            # etcdctl prints its key when it has the lock.
            assert select.select([other.stdout], [], [], 1)[0] == []
        assert select.select([other.stdout], [], [], DEADLINE_S)[0] == [other.stdout]
        with pytest.raises(LockTimeoutError), store.lock("/locks/a", timeout=1):
            pass
    with store.lock("/locks/a", timeout=DEADLINE_S):
        pass


def test_coroutines_wait_hold_and_can_be_cancelled(store: Store, address: str) -> None:
    client = aio.Store(address)

    async def lead(timeout: float | None = None) -> None:
        async with client.leadership("a", ttl=600, timeout=timeout) as leader:
            assert (leader.active, leader.outranked) == (True, False)
            await leader.put("second", "")

    async def use() -> None:
        async with client.leadership("a") as leader, client.lock("b") as lock:
            assert await lock.transaction(then=[Put("first", "")])
            assert await leader.delete("first") == 1
            with pytest.raises(LockTimeoutError):
                await lead(timeout=0.2)
            with pytest.raises(asyncio.TimeoutError):
                await asyncio.wait_for(lead(), 0.2)
            await asyncio.to_thread(wait_for_leases, store, 2)
            successor = asyncio.create_task(lead())
            await asyncio.to_thread(wait_for_leases, store, 3)
            assert await client.get("second") is None
        await asyncio.wait_for(successor, DEADLINE_S)
        with pytest.raises(LeadershipLostError):
            await leader.put("late", "")

    asyncio.run(use())
    assert [entry.key for entry in store.range("")] == [b"second"]


@pytest.mark.parametrize("timeout", [None, 0, 0.05])
def test_missing_store_is_an_error(tmp_path: Path, timeout: float | None) -> None:
    store = Store(tmp_path / "a", timeout=0.2)
    with pytest.raises(StoreConnectionError, match="is it running"), store.leadership("a", timeout=timeout):
        pass


def test_frozen_store_is_not_blamed_on_another_process(tmp_path: Path) -> None:
    with store_in_memory(tmp_path) as server:
        store = Store(server.address)
        freeze = partial(server.process.send_signal, signal.SIGSTOP)
        with store.lock("a", ttl=60):
            threading.Timer(0.5, freeze).start()
            with pytest.raises(LockTimeoutError, match="has no response yet"), store.lock("a", timeout=1):
                pass
            with pytest.raises(StoreConnectionError), Store(server.address, timeout=0.3).lock("b", timeout=0.1):
                pass
            server.process.send_signal(signal.SIGCONT)


@pytest.mark.parametrize(
    ("message", "call"),
    [
        ("name: `''` is empty", lambda store: store.lock("")),
        ("name: `''` is not a text", lambda store: store.leadership("")),
        ("ttl: `0.5` is not an integer", lambda store: store.lock("a", ttl=0.5)),
        ("timeout: `-1` is invalid", lambda store: store.lock("a", timeout=-1)),
        ("idle_timeout: `0` is invalid", lambda store: store.leadership("a", idle_timeout=0)),
    ],
)
def test_errors_name_the_argument(message: str, call: Callable[[Store], object]) -> None:
    with pytest.raises(ArgumentError, match=message):
        call(Store("host:1"))
