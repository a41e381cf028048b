"""The keys behind locks and elections, and the rules that decide whose turn it is.

Each process that waits or holds has one key below the queue's prefix. The key is attached to the process's lease and
named after it, because processes can share a hotkey.

    NAME/LEASE                                  a lock, as in `etcdctl lock`: the oldest key holds it
    /locks/leadership/NAME/candidates/LEASE     a candidate, with its rank as the value
    /locks/leadership/NAME/leader               created by one transaction, and attached to the leader's lease

A process that waits for a lock reads and watches only the key before its own, so a release wakes a single process. Any
key that is not named after its lease is the user's data, or belongs to a lock with a longer name.

Each candidate publishes the rank that its own sidecar reports. All candidates therefore compare the same numbers, and
agree on who tries first even while their sidecars disagree about the ranking.
"""

import json
import math
import time
from hashlib import sha256
from typing import NamedTuple, Protocol
from urllib.parse import quote

from mycelium._calls import finish
from mycelium._native import StoreLease
from mycelium.errors import SidecarError, StoreError
from mycelium.store import Compare, Entries, Entry, Get, Put, Store, _range

# With the default access rules, only the Network's own validators can write here.
_ELECTIONS = "/locks/leadership/"

# How long a candidate reuses its rank, so that a burst of changes does not cause a request to the sidecar for each.
_RANK_SECONDS = 1.0


class Position(NamedTuple):
    """Where this process stands in a queue, at one revision of the store."""

    proof: Entry | None
    """The key that proves this process's turn, or `None` if it does not have it."""
    revision: int
    watched: tuple[bytes, bytes]
    """The keys whose next change can affect the position: the first key, and the end of the range."""
    is_outranked: bool = False


class Queue(Protocol):
    """The rules of a lock or an election. `lease` is this process's lease."""

    description: str

    def advance(self, lease: StoreLease) -> Position:
        """Join the queue if this process is not in it, and take the turn if it has come."""
        ...

    def confirm(self, lease: StoreLease, proof: Entry) -> Position:
        """Check whether this process still has the turn that it took."""
        ...

    def has_news(self, lease: StoreLease) -> bool:
        """Return whether this process's key must be updated, although the store has not changed."""
        ...

    def obstacle(self, lease: StoreLease) -> str | None:
        """Describe the process that comes before this one, or return `None` if there is no longer one."""
        ...


class LockQueue:
    """First come, first served, with the keys of etcd's `concurrency` package."""

    def __init__(self, store: Store, name: bytes) -> None:
        self.description = f"the lock `{_text(name)}`"
        self._store = store
        self._prefix = name + b"/"
        self._own: Entry | None = None

    def advance(self, lease: StoreLease) -> Position:
        while True:
            if self._own is None or self._own.lease != lease.id:
                key = _key_of(self._prefix, lease.id)
                self._own = self._store.transaction(then=[Put(key, b"", lease=lease.id), Get(key)]).entries[1][0]
            until = self._own.create_revision - 1
            result = self._store.transaction(then=[Get(self._own.key), self._by_age(until, newest=True)])
            own, older = result.entries
            if _contains(own, self._own):
                break
            self._own = None

        if older and not _is_member(self._prefix, older[0]):
            older = self._members(until, result.revision)
        if older:
            return Position(None, result.revision, (older[-1].key, b""))
        return Position(self._own, result.revision, (self._own.key, b""))

    def confirm(self, lease: StoreLease, proof: Entry) -> Position:  # noqa: ARG002
        entries = finish(self._store._requests.read(Get(proof.key)))
        return Position(proof if _contains(entries, proof) else None, entries.revision, (proof.key, b""))

    def has_news(self, lease: StoreLease) -> bool:  # noqa: ARG002
        return False

    def obstacle(self, lease: StoreLease) -> str | None:
        oldest: list[Entry] = finish(self._store._requests.read(self._by_age(0, newest=False)))
        if oldest and not _is_member(self._prefix, oldest[0]):
            oldest = self._members(0, None)
        if not oldest or oldest[0].lease == lease.id:
            return None
        return _holder(oldest[0].key)

    def _by_age(self, until: int, *, newest: bool) -> Get:
        """Return a read of the oldest or the newest key below the name, among those created up to a revision."""
        operation = Get(prefix=self._prefix, limit=1, descending=newest)
        operation._by_age = True
        operation._created_until = until
        return operation

    def _members(self, until: int, revision: int | None) -> list[Entry]:
        """Read all keys below the name that were created up to a revision, and return the queue's, oldest first."""
        operation = Get(prefix=self._prefix, revision=revision)
        operation._created_until = until
        entries = finish(self._store._requests.read_all(operation))
        members = [entry for entry in entries if _is_member(self._prefix, entry)]
        return sorted(members, key=lambda entry: entry.create_revision)


class Election:
    """The candidate with the best rank tries first. Among equal ranks, the one that has waited longest does."""

    def __init__(self, store: Store, name: str) -> None:
        self.description = f"the leadership `{name}`"
        self._store = store
        self._prefix = f"{_ELECTIONS}{quote(name, safe='')}/".encode()
        self._leader_key = self._prefix + b"leader"
        self._candidates = self._prefix + b"candidates/"
        self._hotkey: str | None = None
        self._rank: int | None = None
        self._rank_time = -math.inf
        self._published = b""

    def advance(self, lease: StoreLease) -> Position:
        entries = self._store.range(self._prefix)
        while self._publish(lease, entries):
            entries = self._store.range(self._prefix)
        return self._position(lease, self._acquire(lease, entries), entries)

    def confirm(self, lease: StoreLease, proof: Entry) -> Position:
        entries = self._store.range(self._prefix)
        if not _contains(entries, proof):
            return self._position(lease, None, entries)
        self._publish(lease, entries)
        return self._position(lease, proof, entries)

    def has_news(self, lease: StoreLease) -> bool:
        return self._own_value(lease) != self._published

    def obstacle(self, lease: StoreLease) -> str | None:
        entries = self._store.range(self._prefix)
        if leader := self._leader(entries):
            if leader.lease is None:
                return f"the key `{_text(leader.key)}` exists, but belongs to no process: delete it"
            return None if leader.lease == lease.id else _holder(_key_of(self._candidates, leader.lease))
        best = self._best(entries)
        if best is None or best.lease == lease.id:
            return None
        return f"nobody leads, but the candidate with the key `{_text(best.key)}` comes first"

    def _publish(self, lease: StoreLease, entries: Entries) -> bool:
        """Write this process's key if it is missing or outdated, and return whether it was."""
        key, value = _key_of(self._candidates, lease.id), self._own_value(lease)
        is_outdated = not any(entry.key == key and entry.value == value for entry in entries)
        if is_outdated:
            self._store.put(key, value, lease=lease.id)
        self._published = value
        return is_outdated

    def _acquire(self, lease: StoreLease, entries: Entries) -> Entry | None:
        if leader := self._leader(entries):
            # This process's transaction may have succeeded although its response was lost.
            return leader if leader.lease == lease.id else None
        best = self._best(entries)
        if best is None or best.lease != lease.id:
            return None
        result = self._store.transaction(
            when=[Compare(self._leader_key, "create_revision", "==", 0)],
            then=[Put(self._leader_key, best.value, lease=lease.id), Get(self._leader_key)],
        )
        return result.entries[1][0] if result else None

    def _position(self, lease: StoreLease, proof: Entry | None, entries: Entries) -> Position:
        own_rank = math.inf if self._rank is None else self._rank
        is_outranked = any(rank < own_rank and entry.lease != lease.id for rank, _, entry in self._ranks(entries))
        return Position(proof, entries.revision, _range(None, self._prefix), is_outranked)

    def _leader(self, entries: Entries) -> Entry | None:
        return next((entry for entry in entries if entry.key == self._leader_key), None)

    def _best(self, entries: Entries) -> Entry | None:
        ranks = self._ranks(entries)
        return min(ranks)[-1] if ranks else None

    def _own_value(self, lease: StoreLease) -> bytes:
        if time.monotonic() - self._rank_time >= _RANK_SECONDS:
            self._read_rank(lease.cluster_id)
            self._rank_time = time.monotonic()
        return json.dumps({"hotkey": self._hotkey, "rank": self._rank}).encode()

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
            if not _is_member(self._candidates, entry):
                continue
            try:
                rank = json.loads(entry.value)["rank"]
                ranks.append((math.inf if rank is None else int(rank), entry.create_revision, entry))
            except (ValueError, TypeError, KeyError, OverflowError):
                continue
        return ranks


def _key_of(prefix: bytes, lease: int) -> bytes:
    return b"%s%x" % (prefix, lease)


def _is_member(prefix: bytes, entry: Entry) -> bool:
    """Return whether a key belongs to a process in the queue, and so is named after its lease."""
    if entry.lease is None:
        return False
    # A client can choose a negative ID. Go writes it with a sign, and the store's Lock service without one.
    return entry.key in (_key_of(prefix, entry.lease), _key_of(prefix, entry.lease % 2**64))


def _contains(entries: list[Entry], expected: Entry) -> bool:
    """Return whether a key is among the entries, and has not been deleted and created again."""
    return any(entry.key == expected.key and entry.create_revision == expected.create_revision for entry in entries)


def _holder(key: bytes) -> str:
    return f"another process has it, with the key `{_text(key)}`"


def _text(key: bytes) -> str:
    return key.decode(errors="replace")


def _cluster_id(group: str) -> int:
    """Return the number by which the store of a group identifies itself in etcd's API."""
    return int.from_bytes(sha256(group.encode()).digest()[:8], "big")
