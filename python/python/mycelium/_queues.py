"""The keys behind locks and elections, and the rules that decide whose turn it is.

Each process that waits or holds has one key below the queue's prefix. The key is attached to the process's lease and
named after it, because processes can share a hotkey.

    NAME/LEASE                                  a lock, as in `etcdctl lock`: the oldest key holds it
    /locks/leadership/NAME/candidates/LEASE     a candidate, with its rank as the value
    /locks/leadership/NAME/leader               created by one transaction, and attached to the leader's lease

Each candidate publishes the rank that its own sidecar reports. All candidates therefore compare the same numbers, and
agree on who tries first even while their sidecars disagree about the ranking.
"""

import json
import math
import time
from hashlib import sha256
from typing import Protocol
from urllib.parse import quote

from mycelium.errors import SidecarError, StoreError
from mycelium.store import Compare, Entry, Get, Put, Store

# With the default access rules, only the Network's own validators can write here.
_ELECTIONS = "/locks/leadership/"

# How long a candidate reuses its rank, so that a burst of changes does not cause a request to the sidecar for each.
_RANK_SECONDS = 1.0


class Queue(Protocol):
    """The rules of a lock or an election. `lease` is this process's lease, and `entries` are all keys of the queue."""

    prefix: bytes
    description: str

    def own_key(self, lease: int) -> bytes:
        """Return the key that this process has while it waits or holds."""
        ...

    def own_value(self, cluster_id: int) -> bytes:
        """Return the value that this key should have now. `cluster_id` identifies the store."""
        ...

    def acquire(self, lease: int, entries: list[Entry]) -> Entry | None:
        """Take the turn if it has come, and return the key that proves it."""
        ...

    def is_outranked(self, lease: int, entries: list[Entry]) -> bool:
        """Return whether a process with a higher rank is waiting."""
        ...


class LockQueue:
    """First come, first served, with the keys of etcd's `concurrency` package."""

    def __init__(self, name: bytes) -> None:
        self.prefix = name + b"/"
        self.description = f"the lock `{name.decode(errors='replace')}`"

    def own_key(self, lease: int) -> bytes:
        return b"%s%x" % (self.prefix, lease)

    def own_value(self, cluster_id: int) -> bytes:  # noqa: ARG002
        return b""

    def acquire(self, lease: int, entries: list[Entry]) -> Entry | None:
        oldest = min(entries, key=lambda entry: entry.create_revision)
        return oldest if oldest.key == self.own_key(lease) else None

    def is_outranked(self, lease: int, entries: list[Entry]) -> bool:  # noqa: ARG002
        return False


class Election:
    """The candidate with the best rank tries first. Among equal ranks, the one that has waited longest does."""

    def __init__(self, store: Store, name: str) -> None:
        self.prefix = f"{_ELECTIONS}{quote(name, safe='')}/".encode()
        self.description = f"the leadership `{name}`"
        self._store = store
        self._leader_key = self.prefix + b"leader"
        self._candidates = self.prefix + b"candidates/"
        self._hotkey: str | None = None
        self._rank: int | None = None
        self._rank_time = -math.inf

    def own_key(self, lease: int) -> bytes:
        return b"%s%x" % (self._candidates, lease)

    def own_value(self, cluster_id: int) -> bytes:
        if time.monotonic() - self._rank_time >= _RANK_SECONDS:
            self._read_rank(cluster_id)
            self._rank_time = time.monotonic()
        return json.dumps({"hotkey": self._hotkey, "rank": self._rank}).encode()

    def acquire(self, lease: int, entries: list[Entry]) -> Entry | None:
        for entry in entries:
            if entry.key == self._leader_key:
                # This process's transaction may have succeeded although its response was lost.
                return entry if entry.lease == lease else None
        best = min(self._ranks(entries), default=None)
        if best is None or best[-1].key != self.own_key(lease):
            return None
        result = self._store.transaction(
            when=[Compare(self._leader_key, "create_revision", "==", 0)],
            then=[Put(self._leader_key, best[-1].value, lease=lease), Get(self._leader_key)],
        )
        return result.entries[1][0] if result else None

    def is_outranked(self, lease: int, entries: list[Entry]) -> bool:
        own_rank = math.inf if self._rank is None else self._rank
        return any(rank < own_rank and entry.lease != lease for rank, _, entry in self._ranks(entries))

    def _read_rank(self, cluster_id: int) -> None:
        """Ask the sidecar for this validator's position. If it cannot tell, the last known rank remains."""
        try:
            sidecar = self._store._sidecar()
            self._hotkey = self._hotkey or sidecar.status().hotkey
            consensus = sidecar.consensus()
        except (SidecarError, StoreError):
            return
        hotkeys = list(dict.fromkeys(member.hotkey for member in consensus.members))
        # A validator that uses another owner's store has a rank in its own group, which means nothing here.
        if self._hotkey in hotkeys and _cluster_id(consensus.cluster_id) == cluster_id:
            self._rank = hotkeys.index(self._hotkey) + 1
        else:
            self._rank = None

    def _ranks(self, entries: list[Entry]) -> list[tuple[float, int, Entry]]:
        """Return the rank, age and key of each candidate. Keys that no running candidate has written are ignored."""
        ranks = []
        for entry in entries:
            if entry.lease is None or entry.key != self.own_key(entry.lease):
                continue
            try:
                rank = json.loads(entry.value)["rank"]
                ranks.append((math.inf if rank is None else int(rank), entry.create_revision, entry))
            except (ValueError, TypeError, KeyError, OverflowError):
                continue
        return ranks


def _cluster_id(group: str) -> int:
    """Return the number by which the store of a group identifies itself in etcd's API."""
    return int.from_bytes(sha256(group.encode()).digest()[:8], "big")
