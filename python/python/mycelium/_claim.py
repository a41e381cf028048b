"""The thread that waits for a lock or a leadership, and then watches that this process still has it.

The thread owns the lease, and revokes it when it ends. A caller that times out, is interrupted or is cancelled only has
to stop the thread, so it cannot leave a lock behind that was acquired at the same moment.

The thread reads all keys of the queue after each change, and at least three times per lease time. The native module
renews the lease, so a holder keeps its lock while other code holds the GIL. While the thread is waiting, renewals
continue only as long as it makes progress. Otherwise, a process that hangs would block everybody behind it.
"""

import logging
import math
import threading
import time
from concurrent.futures import Future
from contextlib import suppress

from mycelium import _arguments
from mycelium._native import CancelToken, StoreLease
from mycelium._queues import Queue
from mycelium.errors import LockTimeoutError, StoreConnectionError, StoreError
from mycelium.store import Compare, Entries, Entry, Store

_logger = logging.getLogger("mycelium")

# How long the end of a `with` block waits for the store to revoke the lease. The thread then continues on its own.
_RELEASE_SECONDS = 2.0
# Pause before a failed request is repeated.
_RETRY_SECONDS = 0.2


class Claim:
    """One attempt to acquire and hold a lock or a leadership. It cannot be started twice."""

    def __init__(
        self, store: Store, queue: Queue, ttl: int, timeout: float | None, idle_timeout: float | None = None
    ) -> None:
        self.store = store
        self.description = queue.description
        self.timeout = None if timeout is None else _arguments.seconds("timeout", timeout)
        self.acquired: Future[None] = Future()
        """Completes when this process has its turn, or with the error that prevents it."""
        self.guard: list[Compare] = []
        """Conditions that are true exactly as long as this process has its turn."""
        self.is_outranked = False
        self._queue = queue
        self._ttl = _arguments.integer("ttl", ttl, 9_000_000_000, 1)
        self._idle_timeout = math.inf if idle_timeout is None else _arguments.seconds("idle_timeout", idle_timeout)
        self._last_use = math.inf
        self._lease: StoreLease | None = None
        self._outage: StoreError | None = None
        self._stopped = threading.Event()
        self._cancellation = CancelToken()
        self._thread = threading.Thread(target=self._run, name="mycelium-lock", daemon=True)

    def start(self) -> None:
        """Join the queue."""
        self.acquired.set_running_or_notify_cancel()
        self._thread.start()

    def check_acquired(self) -> None:
        """Raise the reason why this process does not have its turn after the wait."""
        if not self.acquired.done():
            cause = "another process has it" if self._outage is None else str(self._outage)
            raise LockTimeoutError(f"{self.description} was not acquired within {self.timeout:g} s: {cause}")
        self.acquired.result()

    def use(self) -> bool:
        """Record that the caller's code is alive. Return false if the claim has ended."""
        if self._is_idle():
            self.stop()
        if self._stopped.is_set() or self._lease is None:
            return False
        self._last_use = time.monotonic()
        self._lease.limit_renewals(self._idle_timeout)
        return True

    def is_certain(self) -> bool:
        """Return whether the lease cannot have expired."""
        return self._lease is not None and self._lease.remaining > 0

    def stop(self) -> None:
        """Leave the queue, without waiting for the store."""
        self._stopped.set()
        self._cancellation.cancel()

    def join(self) -> None:
        """After `stop`, wait briefly until the store has revoked the lease."""
        if self._thread.is_alive():
            self._thread.join(_RELEASE_SECONDS)

    def _run(self) -> None:
        self._cancellation.hold()
        try:
            lease, held = self._wait_for_turn()
            self.guard = [
                Compare(held.key, "create_revision", "==", held.create_revision),
                Compare(held.key, "lease", "==", lease.id),
            ]
            self.use()
            self.acquired.set_result(None)
            self._hold(lease, held)
        except Exception as error:
            # `stop` interrupts the current call with an error, which nobody needs to see.
            if self._stopped.is_set():
                return
            if self.acquired.done():
                _logger.exception("giving up %s after an unexpected error", self.description)
            else:
                self.acquired.set_exception(error)
        finally:
            self._stopped.set()
            self._cancellation.release()
            if self._lease is not None:
                # If the store is unreachable, the lease expires by itself.
                with suppress(StoreError):
                    self._lease.revoke()

    def _wait_for_turn(self) -> tuple[StoreLease, Entry]:
        """Wait through outages and expired leases. The first request fails if there is no store, as other calls do."""
        lease = self._grant_lease()
        has_ended = False
        while True:
            try:
                if has_ended:
                    lease = self._grant_lease()
                    has_ended = False
                held = self._try_turn(lease)
                if held is not None:
                    return lease, held
            except StoreError as error:  # noqa: PERF203
                if isinstance(error, StoreConnectionError):
                    self._outage = error
                elif error.kind == "lease_ended":
                    has_ended = True
                elif error.kind not in ("compacted", "rate_limited"):
                    raise
                self._stopped.wait(_RETRY_SECONDS)

    def _grant_lease(self) -> StoreLease:
        self._lease = self.store._client.grant_lease(self._ttl)
        self._lease.keep()
        return self._lease

    def _try_turn(self, lease: StoreLease) -> Entry | None:
        """Take one step in the queue. Return the key that proves the turn, if it has come."""
        lease.limit_renewals(self._ttl)
        value = self._queue.own_value(lease.cluster_id)
        entries = self.store.range(self._queue.prefix)
        self._outage = None
        if self._update_own_key(lease, value, entries):
            return None
        held = self._queue.acquire(lease.id, entries)
        if held is None:
            self._wait_for_change(entries)
            return None
        # After an outage, the lease may be about to expire.
        if lease.remaining < self._ttl / 2:
            lease.renew()
        return held

    def _hold(self, lease: StoreLease, held: Entry) -> None:
        """Return when the turn has passed on, or when the caller's code has been idle for too long."""
        while not self._is_idle():
            try:
                value = self._queue.own_value(lease.cluster_id)
                entries = self.store.range(self._queue.prefix)
                if not any(
                    entry.key == held.key and entry.create_revision == held.create_revision for entry in entries
                ):
                    return
                self.is_outranked = self._queue.is_outranked(lease.id, entries)
                if not self._update_own_key(lease, value, entries):
                    self._wait_for_change(entries)
            except StoreError as error:  # noqa: PERF203
                # A hotkey that loses its permissions also loses its leases. Other errors say nothing about the lease.
                if error.kind == "denied":
                    return
                self._stopped.wait(_RETRY_SECONDS)
        _logger.warning("giving up %s, because it was not used for %g s", self.description, self._idle_timeout)

    def _update_own_key(self, lease: StoreLease, value: bytes, entries: Entries) -> bool:
        """Write this process's key if it is missing or outdated, and return whether it was."""
        key = self._queue.own_key(lease.id)
        if any(entry.key == key and entry.value == value for entry in entries):
            return False
        self.store.put(key, value, lease=lease.id)
        return True

    def _wait_for_change(self, entries: Entries) -> None:
        seconds = min(self._ttl / 3, self._idle_timeout)
        with self.store.watch(prefix=self._queue.prefix, after=entries.revision, deadline=seconds) as changes:
            next(changes, None)

    def _is_idle(self) -> bool:
        return time.monotonic() - self._last_use > self._idle_timeout
