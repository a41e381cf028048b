"""The calls of this package for asyncio. None of them blocks the event loop.

`aio.connect(url)` returns a connection whose methods are coroutines, and `aio.Store` is such a client for the store.
`aio.call(function, ...)` awaits any other blocking function of this package. When a task is cancelled, its call ends at
once.
"""

import asyncio
import math
import os
import threading
import time
import weakref
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager, closing, suppress
from functools import partial
from typing import Any, Literal, ParamSpec, SupportsIndex, TypeVar

from mycelium import _inbox, connection, locks, metagraph, store, weights
from mycelium._native import Call, CancelToken, StoreWatch
from mycelium._threads import DaemonPool
from mycelium.chain import fetch_nodes
from mycelium.chain.models import Node
from mycelium.connection import Block, ChainValue, SubstrateInterface
from mycelium.errors import StoreError
from mycelium.keypair import KeypairLike, Wallet
from mycelium.models import Access, Author, KeyAuthor, Metagraph
from mycelium.store import _LOCK_TTL, _TIMEOUT
from mycelium.weights import WeightsReceipt

_Parameters = ParamSpec("_Parameters")
_Result = TypeVar("_Result")

# Calls wait for the network most of the time, so many of them can run at once.
_THREADS = 64

# How long a task may read a backlog of changes before other tasks get a turn.
_TURN_SECONDS = 0.001

_executor: DaemonPool
# Reentrant, because the garbage collector can end an abandoned call at any time.
_count_lock = threading.RLock()
_open_calls = 0


def _start() -> None:
    global _executor, _open_calls  # noqa: PLW0603
    _executor = DaemonPool(_THREADS, "mycelium-aio")
    _open_calls = 0


_start()
# A forked process has no copies of the threads.
os.register_at_fork(after_in_child=_start)


def open_calls() -> int:
    """Return the number of calls in progress in this process."""
    return _open_calls


def _count(change: int) -> None:
    global _open_calls  # noqa: PLW0603
    with _count_lock:
        _open_calls += change


async def call(
    function: Callable[_Parameters, _Result], /, *args: _Parameters.args, **kwargs: _Parameters.kwargs
) -> _Result:
    """Await a blocking function of this package."""
    return await _run(_executor, partial(function, *args, **kwargs))


async def _run(executor: DaemonPool, function: Callable[[], _Result]) -> _Result:
    token = CancelToken()

    def run() -> _Result:
        token.hold()
        try:
            return function()
        finally:
            token.release()
            _count(-1)

    _count(1)
    future = executor.submit(run)
    try:
        return await asyncio.wrap_future(future)
    except asyncio.CancelledError:
        token.cancel()
        if future.cancel():
            # The call had not started.
            _count(-1)
        raise
    finally:
        # As in `DaemonPool`, a traceback must not form a cycle with its future.
        del future


async def _suspend(native: Call[_Result], *, is_queued: bool = True) -> _Result:
    """Wait for a native call without a thread. Watches and leases must not wait in the queue of requests."""
    _count(1)
    try:
        return await _inbox.of_running_loop().wait(native, is_queued)
    finally:
        _count(-1)


def _own_thread() -> DaemonPool:
    """Return a thread for an iterator. It can wait forever, so it does not use the threads of the other calls."""
    return DaemonPool(1, "mycelium-aio-iterator")


class Substrate:
    """A connection whose methods are coroutines. It connects on first use.

    The methods have the parameters and results of `SubstrateInterface`. `call(substrate.blocking.METHOD)` awaits all
    others.
    """

    def __init__(self, url: str, **options: Any) -> None:  # noqa: ANN401
        """Take the address and the options of `SubstrateInterface`."""
        self.blocking = SubstrateInterface(url, connect=False, **options)
        self.open_calls = 0
        """Number of calls in progress over this connection."""

    async def _call(
        self, function: Callable[_Parameters, _Result], /, *args: _Parameters.args, **kwargs: _Parameters.kwargs
    ) -> _Result:
        return await self._run(_executor, partial(function, *args, **kwargs))

    async def _run(self, executor: DaemonPool, function: Callable[[], _Result]) -> _Result:
        self.open_calls += 1
        try:
            return await _run(executor, function)
        finally:
            self.open_calls -= 1

    @property
    def url(self) -> str:
        """Address of the first endpoint."""
        return self.blocking.url

    async def metagraph(self, netuid: int | str, block: int | None = None) -> Metagraph:
        """Read all neurons of a subnet, as `get_metagraph`."""
        return await self._call(metagraph.get_metagraph, self.blocking, netuid, block)

    async def nodes(self, netuid: int | str, block: int | None = None) -> list[Node]:
        """Return all nodes of a subnet, as Fiber's `get_nodes_for_netuid`."""
        return await self._call(fetch_nodes.get_nodes_for_netuid, self.blocking, netuid, block)

    async def set_weights(self, keypair: KeypairLike | Wallet, **arguments: Any) -> WeightsReceipt:  # noqa: ANN401
        """Set weights, with the arguments of `mycelium.set_weights`."""
        return await self._call(partial(weights.set_weights, keypair, url=self.blocking, **arguments))

    async def follow_blocks(self, finalized: bool = True) -> AsyncIterator[Block]:
        """Iterate over new blocks. The iterator outlives outages, as `SubstrateInterface.follow_blocks` does."""
        blocks = self.blocking.follow_blocks(finalized)
        with closing(_own_thread()) as thread:
            while True:
                yield await self._run(thread, partial(next, blocks))

    async def query(
        self, module: str, storage_function: str, params: Sequence[Any] | None = None, block_hash: str | None = None
    ) -> ChainValue:
        """Read a storage value."""
        return await self._call(self.blocking.query, module, storage_function, params, block_hash)

    async def query_map(
        self, module: str, storage_function: str, params: Sequence[Any] | None = None, block_hash: str | None = None
    ) -> list[tuple[ChainValue, ChainValue]]:
        """Read keys and values of a map."""
        return await self._call(self.blocking.query_map, module, storage_function, params, block_hash)

    async def runtime_call(
        self, api: str, method: str, params: Sequence[Any] | None = None, block_hash: str | None = None
    ) -> ChainValue:
        """Call a runtime API."""
        return await self._call(self.blocking.runtime_call, api, method, params, block_hash)

    async def get_constant(self, module_name: str, constant_name: str, block_hash: str | None = None) -> ChainValue:
        """Read a constant of a module."""
        return await self._call(self.blocking.get_constant, module_name, constant_name, block_hash)

    async def get_block_number(self, block_hash: str | None = None) -> int:
        """Number of a block, or of the best block."""
        return await self._call(self.blocking.get_block_number, block_hash)

    async def get_block_hash(self, block_id: int | None = None) -> str:
        """Hash of a block, or of the best block."""
        return await self._call(self.blocking.get_block_hash, block_id)

    async def close(self) -> None:
        """Close the connection."""
        await self._call(self.blocking.close)

    async def __aenter__(self) -> "Substrate":
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()


def connect(url: str, *, timeout: float = connection.TIMEOUT, **options: Any) -> Substrate:  # noqa: ANN401
    """Return a connection, which connects on first use. The options are those of `SubstrateInterface`."""
    return Substrate(url, timeout=timeout, **options)


class Lease:
    """A lease whose methods are coroutines. The object has the properties of `mycelium.store.Lease`."""

    def __init__(self, blocking: store.Lease) -> None:
        self.blocking = blocking

    @property
    def id(self) -> int:
        """Id of the lease in the store."""
        return self.blocking.id

    def __index__(self) -> int:
        return self.id

    @property
    def remaining(self) -> float:
        """Seconds for which the store certainly keeps the lease."""
        return self.blocking.remaining

    async def renew(self) -> None:
        """Start the time of the lease again."""
        await _suspend(self.blocking._lease.renew(), is_queued=False)

    async def revoke(self) -> None:
        """End the lease now, and delete its keys."""
        await _suspend(self.blocking._lease.revoke(), is_queued=False)

    async def __aenter__(self) -> "Lease":
        self.blocking.__enter__()
        return self

    async def __aexit__(self, *_: object) -> None:
        # After an error, the lease has ended, or ends by itself.
        with suppress(StoreError):
            await self.revoke()


class Watch(AsyncIterator[store.Event]):
    """The iterator that `Store.watch` returns. Cancelling a wait for the next change loses no change.

    `async with` waits until the watch has started, and ends it after the block. Dropping the object ends it too.
    """

    def __init__(self, watch: StoreWatch) -> None:
        self._watch = watch
        self._turn_ends = 0.0

    async def __anext__(self) -> store.Event:
        # A backlog of changes must not keep other tasks, or a cancellation, waiting.
        if time.monotonic() >= self._turn_ends:
            await asyncio.sleep(0)
            self._turn_ends = time.monotonic() + _TURN_SECONDS
        while (event := self._watch.take()) is None:
            if not await _suspend(self._watch.readable(math.inf), is_queued=False):
                raise StopAsyncIteration
            self._turn_ends = time.monotonic() + _TURN_SECONDS
        return store.Event._make(event)

    async def aclose(self) -> None:
        """End the watch. A loop that is waiting for a change in another task ends too."""
        self._watch.close()

    async def __aenter__(self) -> "Watch":
        try:
            await _suspend(self._watch.started(), is_queued=False)
        except BaseException:
            await self.aclose()
            raise
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()


class Lock:
    """A lock that this process has acquired, with the methods of `mycelium.locks.Lock` as coroutines."""

    def __init__(self, blocking: locks.Lock) -> None:
        self.blocking = blocking

    @property
    def active(self) -> bool:
        """Whether this process still holds the lock."""
        return self.blocking.active

    @property
    def fencing_token(self) -> int:
        """A number that is higher for each later holder."""
        return self.blocking.fencing_token

    async def put(
        self, key: bytes | str, value: bytes | bytearray | memoryview | str, *, lease: SupportsIndex | None = None
    ) -> int:
        """Set a key, and return the revision of the change."""
        return (await self.transaction(then=[store.Put(key, value, lease=lease)])).revision

    async def delete(self, key: bytes | str | None = None, *, prefix: bytes | str | None = None) -> int:
        """Delete a key or a range, and return the number of deleted keys."""
        _, (deleted,) = await self.blocking._execute(_suspend, [], [store.Delete(key, prefix=prefix)], [])
        return deleted

    async def transaction(
        self,
        when: Sequence[store.Compare] = (),
        then: Sequence[store.Put | store.Get | store.Delete] = (),
        otherwise: Sequence[store.Put | store.Get | store.Delete] = (),
    ) -> store.Result:
        """Execute `then` if all conditions in `when` are true, and else `otherwise`. Both branches are guarded."""
        result, _ = await self.blocking._execute(_suspend, when, then, otherwise)
        return result


class Leader(Lock):
    """A leadership that this process has won, with the methods of `mycelium.locks.Leader` as coroutines."""

    def __init__(self, blocking: locks.Leader) -> None:
        super().__init__(blocking)
        self._leader = blocking

    @property
    def outranked(self) -> bool:
        """Whether a validator with a higher rank is waiting."""
        return self._leader.outranked


_Held = TypeVar("_Held", bound=Lock)


@asynccontextmanager
async def _holding(held: _Held) -> AsyncGenerator[_Held, None]:
    """Wait for a lock or a leadership, and release it after the block."""
    claim = held.blocking._claim
    decided = asyncio.wrap_future(claim.decided)
    try:
        claim.start()
        await asyncio.wait([decided], timeout=claim.patience)
        claim.check_progress()
        await decided
        claim.check_acquired()
        yield held
    finally:
        decided.cancel()
        claim.stop()
        await call(claim.join)


class Store:
    """Client for the store with the methods of `mycelium.store.Store` as coroutines."""

    def __init__(  # noqa: PLR0913
        self,
        address: str | os.PathLike[str] | None = None,
        *,
        user: str | None = None,
        password: str | None = None,
        ca_file: str | os.PathLike[str] | None = None,
        cert_file: str | os.PathLike[str] | None = None,
        key_file: str | os.PathLike[str] | None = None,
        timeout: float = _TIMEOUT,
    ) -> None:
        """Take the address and the options of `mycelium.store.Store`."""
        files = {"ca_file": ca_file, "cert_file": cert_file, "key_file": key_file}
        self.blocking = store.Store(address, user=user, password=password, timeout=timeout, **files)
        self._starting: weakref.WeakSet[Watch] = weakref.WeakSet()

    async def get(self, key: bytes | str, *, revision: int | None = None) -> bytes | None:
        """Return the value of a key."""
        entry = await self._requests.entry(key, revision)
        return None if entry is None else entry.value

    async def entry(self, key: bytes | str, *, revision: int | None = None) -> store.Entry | None:
        """Return a key with its value, revisions and lease."""
        return await self._requests.entry(key, revision)

    async def range(  # noqa: PLR0913
        self,
        prefix: bytes | str,
        *,
        start: bytes | str | None = None,
        limit: int | None = None,
        revision: int | None = None,
        descending: bool = False,
        keys_only: bool = False,
    ) -> store.Entries:
        """Return all entries whose keys start with `prefix`."""
        read = store.Get(
            prefix=prefix, start=start, limit=limit, revision=revision, descending=descending, keys_only=keys_only
        )
        return await self._requests.read_all(read)

    async def count(self, prefix: bytes | str, *, revision: int | None = None) -> int:
        """Return the number of keys that start with `prefix`."""
        return await self._requests.count(prefix, revision)

    async def put(
        self, key: bytes | str, value: bytes | bytearray | memoryview | str, *, lease: SupportsIndex | None = None
    ) -> int:
        """Set a key, and return the revision of the change."""
        await self._wait_for_watches()
        return await self._requests.put(store.Put(key, value, lease=lease))

    async def delete(self, key: bytes | str | None = None, *, prefix: bytes | str | None = None) -> int:
        """Delete a key or a range, and return the number of deleted keys."""
        await self._wait_for_watches()
        return await self._requests.delete(store.Delete(key, prefix=prefix))

    async def transaction(
        self,
        when: Sequence[store.Compare] = (),
        then: Sequence[store.Put | store.Get | store.Delete] = (),
        otherwise: Sequence[store.Put | store.Get | store.Delete] = (),
    ) -> store.Result:
        """Execute `then` if all conditions in `when` are true, and else `otherwise`."""
        await self._wait_for_watches()
        return await self._requests.transaction(when, then, otherwise)

    async def lease(self, ttl: int) -> Lease:
        """Request a lease. `async with await store.lease(10) as lease:` renews it, and ends it after the block."""
        return Lease(await self._requests.lease(ttl))

    def watch(
        self,
        key: bytes | str | None = None,
        *,
        prefix: bytes | str | None = None,
        after: int | None = None,
        deadline: float | None = None,
    ) -> Watch:
        """Start a watch, as in `async with store.watch(key) as events:`, and iterate over it with `async for`.

        The watch returns every change after the start of the block. Without a block, it starts in the background, and
        this object's `put`, `delete` and `transaction` wait until it has.
        """
        watch = Watch(self.blocking._start_watch(key, prefix, after, deadline))
        if after is None:
            self._starting.add(watch)
        return watch

    def leadership(
        self,
        name: str,
        *,
        ttl: int = _LOCK_TTL,
        timeout: float | None = None,
        idle_timeout: float | None = None,
    ) -> AbstractAsyncContextManager[Leader]:
        """Wait until this process leads the election `name`, in `async with store.leadership(name) as leader:`."""
        return _holding(Leader(locks._leader(self.blocking, name, ttl, timeout, idle_timeout)))

    def lock(
        self, name: bytes | str, *, ttl: int = _LOCK_TTL, timeout: float | None = None
    ) -> AbstractAsyncContextManager[Lock]:
        """Wait until this process holds the lock `name`, in `async with store.lock(name):`."""
        return _holding(Lock(locks._lock(self.blocking, name, ttl, timeout)))

    async def can_i(
        self,
        action: Literal["read", "write", "delete"],
        key: bytes | str | None = None,
        *,
        prefix: bytes | str | None = None,
        hotkey: str | None = None,
    ) -> Access:
        """Explain whether a hotkey may use these keys in the store of the pod."""
        return await call(self.blocking.can_i, action, key, prefix=prefix, hotkey=hotkey)

    async def author(self, key: bytes | str) -> Author:
        """Return the current value of a key, with a proof of who has written it."""
        return await call(self.blocking.author, key)

    async def authors(self, prefix: bytes | str) -> list[KeyAuthor]:
        """Return each key that starts with `prefix`, with the verified author of its current value."""
        return await call(self.blocking.authors, prefix)

    @property
    def _requests(self) -> store._Requests:
        return store._Requests(self.blocking._requests.client, _suspend)

    async def _wait_for_watches(self) -> None:
        """Wait until the new watches have started, so that they see the next change."""
        if not self._starting:
            return
        for watch in list(self._starting):
            # The watch raises its error when it is read.
            with suppress(StoreError):
                await _suspend(watch._watch.started(), is_queued=False)
            self._starting.discard(watch)
