"""The thread that waits for a lock or a leadership, and then watches that this process still has it.

The thread owns the lease, and revokes it when it ends. A caller that times out, is interrupted or is cancelled only has
to stop the thread, so it cannot leave a lock behind that was acquired at the same moment.

The thread reads the queue only after its watch has reported a change. The native module renews the lease, so a holder
keeps its lock while other code holds the GIL. While the thread is waiting, renewals continue only as long as it makes
progress. Otherwise, a process that hangs would block everybody behind it.
"""

import logging
import math
import threading
import time
from concurrent.futures import Future
from contextlib import suppress

from mycelium import _arguments
from mycelium._native import CancelToken, StoreLease, StoreWatch
from mycelium._queues import Position, Queue
from mycelium.errors import LockTimeoutError, StoreConnectionError, StoreError
from mycelium.store import _TIMEOUT, Compare, Entry, Store

_logger = logging.getLogger("mycelium")

# How long the end of a `with` block waits for the store to revoke the lease. The thread then continues on its own.
_RELEASE_SECONDS = 2.0
# How long after its timeout the caller waits for the thread's last look at the queue, which names the holder.
_LAST_LOOK_SECONDS = 2.0
# Pause before a failed request is repeated.
_RETRY_SECONDS = 0.2
# How long a holder waits before it watches its key. Many locks are released sooner, and so save a request.
_BRIEF_HOLD_SECONDS = 0.1


class Claim:
    """One attempt to acquire and hold a lock or a leadership. It cannot be started twice."""

    def __init__(
        self, store: Store, queue: Queue, ttl: int, timeout: float | None, idle_timeout: float | None = None
    ) -> None:
        self.store = store
        self.description = queue.description
        self._timeout = math.inf if timeout is None else _arguments.seconds("timeout", timeout, allow_zero=True)
        self.patience = None if timeout is None else self._timeout + _LAST_LOOK_SECONDS
        """Seconds after which the caller stops waiting for `decided`, and calls `check_progress`."""
        self.decided: Future[None] = Future()
        """Completes when this process has its turn, or has given up."""
        self.guard: list[Compare] = []
        """Conditions that are true exactly as long as this process has its turn."""
        self.key = b""
        """The key that proves the turn."""
        self.fencing_token = 0
        self.is_outranked = False
        self._queue = queue
        self._ttl = _arguments.integer("ttl", ttl, 9_000_000_000, 1)
        self._idle_timeout = math.inf if idle_timeout is None else _arguments.seconds("idle_timeout", idle_timeout)
        self._deadline = math.inf
        self._last_use = math.inf
        self._lease: StoreLease | None = None
        self._changes = _Changes(store)
        self._error: Exception | None = None
        # What the caller reports if the thread is stuck in a request. `None` during the first attempt.
        self._delay: str | None = None
        self._stopped = threading.Event()
        self._cancellation = CancelToken()
        self._thread = threading.Thread(target=self._run, name="mycelium-lock", daemon=True)

    def start(self) -> None:
        """Join the queue."""
        self._deadline = time.monotonic() + self._timeout
        self.decided.set_running_or_notify_cancel()
        self._thread.start()

    def check_progress(self) -> None:
        """Give up on a store that has stopped responding. The first attempt is left to the store's own timeout."""
        if self._delay is not None and not self.decided.done():
            raise self._timed_out(self._delay)

    def check_acquired(self) -> None:
        """After `decided`, raise the reason why this process does not have its turn."""
        try:
            if self._error is not None:
                raise self._error
        finally:
            # Its traceback refers to this object, and the cycle would keep the store's socket open.
            self._error = None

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
        if self._lease is not None:
            self._thread.join(_RELEASE_SECONDS)

    def _run(self) -> None:
        try:
            lease, position, proof = self._wait_for_turn()
            self.guard = [
                Compare(proof.key, "create_revision", "==", proof.create_revision),
                Compare(proof.key, "lease", "==", lease.id),
            ]
            self.key = proof.key
            self.fencing_token = proof.create_revision
            self.is_outranked = position.is_outranked
            self.use()
            self.decided.set_result(None)
            self._hold(lease, position, proof)
        except Exception as error:
            # `stop` interrupts the current call with an error, which nobody needs to see.
            if self._stopped.is_set():
                return
            if self.decided.done():
                _logger.exception("giving up %s after an unexpected error", self.description)
            else:
                self._error = error
                self.decided.set_result(None)
        finally:
            self._stopped.set()
            self._cancellation.release()
            self._changes.close()
            if self._lease is not None:
                # If the store is unreachable, the lease expires by itself.
                with suppress(StoreError):
                    self._lease.revoke().wait()

    def _wait_for_turn(self) -> tuple[StoreLease, Position, Entry]:
        """Wait through outages and expired leases. The first request fails if there is no store, as other calls do."""
        lease = None
        while True:
            try:
                if lease is None:
                    lease = self._grant_lease()
                return self._stand_in_queue(lease)
            except StoreError as error:  # noqa: PERF203
                is_outage = isinstance(error, StoreConnectionError) and self._lease is not None
                is_temporary = is_outage or error.kind in ("lease_ended", "compacted", "rate_limited")
                if not is_temporary or self._stopped.is_set():
                    raise
                if time.monotonic() >= self._deadline:
                    raise self._timed_out(str(error)) from error
                if error.kind == "lease_ended":
                    lease = None
                self._delay = str(error)
                self._stopped.wait(_RETRY_SECONDS)

    def _grant_lease(self) -> StoreLease:
        """Request a lease. `stop` does not interrupt that, because only the response says which lease to revoke."""
        self._cancellation.release()
        self._lease = self.store._requests.client.grant_lease(self._ttl).wait()
        self._cancellation.hold()
        self._lease.keep()
        return self._lease

    def _stand_in_queue(self, lease: StoreLease) -> tuple[StoreLease, Position, Entry]:
        while True:
            # A request can wait for the rate limit, although this process makes progress.
            lease.limit_renewals(self._ttl + _TIMEOUT)
            position = self._queue.advance(lease)
            if position.proof is not None:
                # After an outage, the lease may be about to expire.
                if lease.remaining < self._ttl / 2:
                    lease.renew().wait()
                return lease, position, position.proof
            if time.monotonic() >= self._deadline and (obstacle := self._queue.obstacle(lease)):
                raise self._timed_out(obstacle)

            self._delay = "a request has no response yet: the store is unavailable, or the rate limit delays it"
            while (seconds_left := self._deadline - time.monotonic()) > 0:
                lease.limit_renewals(self._ttl)
                if self._wait_for_change(lease, position, seconds_left):
                    break

    def _hold(self, lease: StoreLease, position: Position, proof: Entry) -> None:
        """Return when the turn has passed on, or when the caller's code has been idle for too long."""
        if self._stopped.wait(_BRIEF_HOLD_SECONDS):
            return
        is_current = True
        while not self._is_idle():
            try:
                if not is_current:
                    position = self._queue.confirm(lease, proof)
                    if position.proof is None:
                        return
                    self.is_outranked = position.is_outranked
                is_current = not self._wait_for_change(lease, position, self._idle_timeout)
            except StoreError as error:  # noqa: PERF203
                # A hotkey that loses its permissions also loses its leases. Other errors say nothing about the lease.
                if error.kind == "denied" or self._stopped.wait(_RETRY_SECONDS):
                    return
                is_current = False
        _logger.warning("giving up %s, because it was not used for %g s", self.description, self._idle_timeout)

    def _wait_for_change(self, lease: StoreLease, position: Position, seconds: float) -> bool:
        """Wait for at most a third of the lease's time, and return whether the queue must be read again."""
        if self._changes.wait(position, min(seconds, self._ttl / 3)):
            return True
        return lease.remaining == 0 or self._queue.has_news(lease)

    def _is_idle(self) -> bool:
        return time.monotonic() - self._last_use > self._idle_timeout

    def _timed_out(self, cause: str) -> LockTimeoutError:
        return LockTimeoutError(f"{self.description} was not acquired within {self._timeout:g} s: {cause}")


class _Changes:
    """The watch of a claim. It stays open for as long as the position depends on the same keys."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._watch: StoreWatch | None = None
        self._watched = (b"", b"")

    def wait(self, position: Position, seconds: float) -> bool:
        """Wait for a change that is newer than the position, and return whether there was one."""
        if self._watch is None or self._watched != position.watched:
            self.close()
            self._watched = position.watched
            self._watch = self._store._requests.client.watch(*position.watched, position.revision, math.inf)
        try:
            self._watch.readable(seconds).wait()
        except StoreError:
            self.close()
            raise
        revisions = [revision for _, _, revision in iter(self._watch.take, None)]
        return any(revision > position.revision for revision in revisions)

    def close(self) -> None:
        if self._watch is not None:
            self._watch.close()
            self._watch = None
