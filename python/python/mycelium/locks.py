"""What the `with` blocks of `Store.lock` and `Store.leadership` receive.

Only changes that are made through these objects are guarded. After a long pause, a process can believe that it still
has the lock, so its other actions, including writes through the `Store` itself, can overlap with the next holder's.
"""

import concurrent.futures
import math
import time
from collections.abc import Generator, Sequence
from contextlib import contextmanager
from typing import SupportsIndex, TypeVar

from mycelium import _arguments
from mycelium._calls import Wait, block, finish
from mycelium._claim import Claim
from mycelium._queues import Election, LockQueue
from mycelium.errors import ArgumentError, LeadershipLostError, LockLostError, StoreError
from mycelium.store import Compare, Delete, Entry, Get, Put, Result, Store, _key

# If another thread receives Ctrl-C, Python raises `KeyboardInterrupt` only after the current wait.
_SIGNAL_CHECK_SECONDS = 0.1

# A transaction can have 128 operations, and the guard's two conditions count towards that.
_OPERATIONS_MAX = 126


class Lock:
    """A lock that this process has acquired. Threads can share it.

    `put`, `delete` and `transaction` work like those of `Store`, but take effect only if this process still holds the
    lock. The store checks that in the same transaction. Otherwise, they change nothing and raise `LockLostError`.
    """

    _lost_error = LockLostError

    def __init__(self, claim: Claim) -> None:
        self._claim = claim

    @property
    def active(self) -> bool:
        """Whether this process still holds the lock. It is also false while the lease may have expired unnoticed."""
        return self._claim.use() and self._claim.is_certain()

    @property
    def fencing_token(self) -> int:
        """A number that is higher for each later holder, so that another system can reject a former holder's writes."""
        return self._claim.fencing_token

    def put(
        self, key: bytes | str, value: bytes | bytearray | memoryview | str, *, lease: SupportsIndex | None = None
    ) -> int:
        """Set a key, and return the revision of the change."""
        return self.transaction(then=[Put(key, value, lease=lease)]).revision

    def delete(self, key: bytes | str | None = None, *, prefix: bytes | str | None = None) -> int:
        """Delete a key, or all keys that start with `prefix`, and return their number."""
        _, (deleted,) = finish(self._execute(block, [], [Delete(key, prefix=prefix)], []))
        return deleted

    def transaction(
        self,
        when: Sequence[Compare] = (),
        then: Sequence[Put | Get | Delete] = (),
        otherwise: Sequence[Put | Get | Delete] = (),
    ) -> Result:
        """Execute `then` if all conditions in `when` are true, and else `otherwise`. Both branches are guarded.

        Each of the three lists can have 126 items.
        """
        result, _ = finish(self._execute(block, when, then, otherwise))
        return result

    async def _execute(
        self,
        wait: Wait,
        when: Sequence[Compare],
        then: Sequence[Put | Get | Delete],
        otherwise: Sequence[Put | Get | Delete],
    ) -> tuple[Result, list[int]]:
        """Return the result of a guarded transaction, and the number of keys that each operation has deleted."""
        claim = self._claim
        for operation in (*then, *otherwise):
            if isinstance(operation, Delete) and _covers(operation, claim.key):
                raise ArgumentError(
                    f"prefix: it would also delete the key of {claim.description}, and so admit the next process: "
                    "delete the keys one by one, or use a longer prefix"
                )
        outcome = None
        if claim.use():
            client = claim.store._requests.client
            try:
                outcome = await wait(client.execute_guarded(claim.guard, list(when), list(then), list(otherwise)))
            except StoreError as error:
                longest = max(len(when), len(then), len(otherwise))
                if error.kind == "too_large" and longest > _OPERATIONS_MAX:
                    error.reason = (
                        f"the transaction has a list of {longest} operations or conditions, and the limit through "
                        f"{claim.description} is {_OPERATIONS_MAX}: split the transaction"
                    )
                    error.args = (f"the store refuses the request: {error.reason}",)
                raise
        if outcome is None:
            claim.stop()
            raise self._lost_error(
                f"this process no longer has {claim.description}, so nothing was changed: leave the `with` block, and "
                "enter a new one to wait for it again"
            )
        succeeded, revision, results = outcome
        entries = [[Entry(*entry) for entry in read] for read, _ in results]
        return Result(succeeded, revision, entries), [deleted for _, deleted in results]


class Leader(Lock):
    """A leadership that this process has won. Once it is lost, changes raise `LeadershipLostError`.

    Reading `active` or `outranked`, or making a change, counts as use for the `idle_timeout`.
    """

    _lost_error = LeadershipLostError

    @property
    def outranked(self) -> bool:
        """Whether a validator with a higher rank is waiting. It takes over when this process leaves the block."""
        self._claim.use()
        return self._claim.is_outranked


def _covers(delete: Delete, key: bytes) -> bool:
    """Return whether a deletion of a prefix includes a key. An `end` of a zero byte stands for the end of all keys."""
    return delete.key <= key and (key < delete.end or delete.end == b"\0")


def _lock(store: Store, name: bytes | str, ttl: int, timeout: float | None) -> Lock:
    return Lock(Claim(store, LockQueue(store, _key(name, "name")), ttl, timeout))


def _leader(store: Store, name: str, ttl: int, timeout: float | None, idle_timeout: float | None) -> Leader:
    return Leader(Claim(store, Election(store, _arguments.text("name", name)), ttl, timeout, idle_timeout))


_Held = TypeVar("_Held", bound=Lock)


@contextmanager
def _holding(held: _Held) -> Generator[_Held, None, None]:
    """Wait for a lock or a leadership, and release it after the block."""
    claim = held._claim
    try:
        claim.start()
        deadline = time.monotonic() + (claim.patience or math.inf)
        while not concurrent.futures.wait([claim.decided], _SIGNAL_CHECK_SECONDS).done:
            if time.monotonic() >= deadline:
                claim.check_progress()
        claim.check_acquired()
        yield held
    finally:
        claim.stop()
        claim.join()
