"""Client for the store that the validators of a Network share, and for any etcd.

Keys and values can be `bytes` or `str`. Results contain `bytes`. `prefix` stands for all keys that start with it, and
an empty one for all keys.
"""

import copy
import math
import os
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal, NamedTuple, SupportsIndex

from mycelium import _arguments, _pod
from mycelium._calls import Wait, block, finish
from mycelium._native import StoreClient, StoreLease, StoreWatch
from mycelium.errors import ArgumentError, StoreConnectionError, StoreError

if TYPE_CHECKING:
    from mycelium.locks import Leader, Lock
    from mycelium.models import Access, Author, KeyAuthor
    from mycelium.sidecar import Sidecar

# Seconds. The election of a new leader takes a few seconds, and requests wait for it.
_TIMEOUT = 10.0

# Seconds after which the lock of a dead process passes on. The lease must outlast the election of a new Raft leader.
_LOCK_TTL = 10

_NUMBER_MAX = 2**63 - 1

# Number of keys in the first page of a range that is too large for one response. The page size then adapts.
_PAGE_KEYS = 256
# A page below this size is followed by one with twice as many keys. It is a quarter of what a miner may receive.
_SMALL_PAGE_BYTES = 512 * 1024
# How often a range starts again because the store has compacted the revision of its first page.
_RANGE_RESTARTS = 3


class Entry(NamedTuple):
    """A key with its value."""

    key: bytes
    value: bytes
    revision: int
    """Revision of the last change."""
    create_revision: int
    """Revision at which the key was created."""
    version: int
    """Number of changes since the creation, which is the first one."""
    lease: int | None
    """Id of the lease that deletes the key."""


class Event(NamedTuple):
    """A change of a key."""

    key: bytes
    value: bytes | None
    """New value, or `None` if the key was deleted."""
    revision: int
    """Number of the change. All changes of a transaction have the same one."""


class Entries(list[Entry]):
    """Entries, sorted by key."""

    revision: int
    """Revision of the store at this time. `watch(after=revision)` returns all later changes."""


class Put:
    """Operation of a transaction: set a key. The arguments are those of `Store.put`."""

    def __init__(
        self, key: bytes | str, value: bytes | bytearray | memoryview | str, *, lease: SupportsIndex | None = None
    ) -> None:
        self.key = _key(key)
        self.value = _bytes("value", value)
        self.lease = 0 if lease is None else _arguments.integer("lease", lease, _NUMBER_MAX, 1)


class Get:
    """Operation of a transaction: read a key or a range."""

    def __init__(  # noqa: PLR0913
        self,
        key: bytes | str | None = None,
        *,
        prefix: bytes | str | None = None,
        start: bytes | str | None = None,
        limit: int | None = None,
        revision: int | None = None,
        descending: bool = False,
        keys_only: bool = False,
    ) -> None:
        """`start` is the first key of the range to read. The other arguments are those of `Store.range`."""
        self.key, self.end = _range(key, prefix)
        if start is not None:
            if prefix is None:
                raise ArgumentError(f"start: `{start!r}` has no effect on a single key: remove it, or use `prefix`")
            self.key = max(self.key, _key(start, "start"))
        self.limit = 0 if limit is None else _arguments.integer("limit", limit, _NUMBER_MAX, 1)
        self.revision = 0 if revision is None else _arguments.integer("revision", revision, _NUMBER_MAX, 1)
        self.descending = bool(descending)
        self.keys_only = bool(keys_only)
        self._count_only = False
        # Only locks order their keys by age.
        self._by_age = False
        self._created_until = 0


class Delete:
    """Operation of a transaction: delete a key or a range."""

    def __init__(self, key: bytes | str | None = None, *, prefix: bytes | str | None = None) -> None:
        self.key, self.end = _range(key, prefix)


class Compare:
    """Condition of a transaction, such as `Compare("jobs/1", "value", "==", "open")`.

    `field` is a field of `Entry`. All numbers of a missing key are 0, and a comparison with its value is false.
    """

    def __init__(
        self,
        key: bytes | str,
        field: Literal["value", "revision", "create_revision", "version", "lease"],
        operator: Literal["==", "!=", "<", ">"],
        value: bytes | str | int,
    ) -> None:
        self.key = _key(key)
        self.field: str = field
        self.operator: str = operator
        self.value = value if isinstance(value, int) else _bytes("value", value)


class Result(NamedTuple):
    """Result of a transaction. The object is true if all conditions were true."""

    succeeded: bool
    revision: int
    """Revision of the store after the transaction."""
    entries: list[list[Entry]]
    """The entries that each operation has read, with an empty list for each `Put` and `Delete`."""

    def __bool__(self) -> bool:
        return self.succeeded


class Lease:
    """A result of `Store.lease`. The store deletes the keys of a lease when it ends, and ends it if nobody renews it.

    `with store.lease(10) as lease:` renews the lease in the background, and ends it after the block.
    """

    def __init__(self, lease: StoreLease) -> None:
        self._lease = lease

    @property
    def id(self) -> int:
        """Id of the lease in the store."""
        return self._lease.id

    def __index__(self) -> int:
        return self.id

    @property
    def remaining(self) -> float:
        """Seconds for which the store certainly keeps the lease. 0 if the lease may have ended."""
        return self._lease.remaining

    def renew(self) -> None:
        """Start the time of the lease again."""
        self._lease.renew().wait()

    def revoke(self) -> None:
        """End the lease now, and delete its keys."""
        self._lease.revoke().wait()

    def __enter__(self) -> "Lease":
        self._lease.keep()
        return self

    def __exit__(self, *_: object) -> None:
        try:
            self.revoke()
        except StoreError:
            # The lease has ended, or ends by itself.
            return


class Watch(Iterator[Event]):
    """The iterator that `Store.watch` returns. The watch ends after a `with` block, or when the object is dropped."""

    def __init__(self, watch: StoreWatch) -> None:
        self._watch = watch

    def __next__(self) -> Event:
        while (event := self._watch.take()) is None:
            if not self._watch.readable(math.inf).wait():
                raise StopIteration
        return Event._make(event)

    def close(self) -> None:
        """End the watch. A loop that is waiting for a change in another thread ends too."""
        self._watch.close()

    def __enter__(self) -> "Watch":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class Store:
    """Client for a store. Threads can share it, a forked process can continue to use it, and it can be pickled.

    Every method raises `ValueError` for an invalid argument, `mycelium.errors.StoreConnectionError` if the store does
    not respond in time, and `mycelium.errors.StoreError` if the store refuses the request. Within its `timeout`, a call
    waits until the store is available and the rate limit admits it. It never executes a change twice.
    """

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
        """`address` is a URL of etcd or the path of a unix socket, and defaults to the store of the pod.

        `ca_file` has the certificate authority of an `https` address, and defaults to those of the system. `cert_file`
        and `key_file` have the certificate of the client. `timeout` is in seconds and applies to each call.
        """
        self._options: dict[str, Any] = {"address": address, "user": user, "password": password, "timeout": timeout}
        self._options |= {"ca_file": ca_file, "cert_file": cert_file, "key_file": key_file}
        for names, pair in {"user, password": (user, password), "cert_file, key_file": (cert_file, key_file)}.items():
            if pair.count(None) == 1:
                raise ArgumentError(f"{names}: one of them is missing: use both, or none")
        login = None if user is None or password is None else (user, password)
        ca = _content("ca_file", ca_file)
        certificate, key = _content("cert_file", cert_file), _content("key_file", key_file)
        identity = None if certificate is None or key is None else (certificate, key)
        self._is_of_pod = address is None
        self._address = _store_of_pod() if address is None else _url(address)
        client = StoreClient(self._address, _arguments.seconds("timeout", timeout), login, ca, identity)
        self._requests = _Requests(client, block)

    def get(self, key: bytes | str, *, revision: int | None = None) -> bytes | None:
        """Return the value of a key, now or at a `revision`, or `None` if the key is missing."""
        entry = self.entry(key, revision=revision)
        return None if entry is None else entry.value

    def entry(self, key: bytes | str, *, revision: int | None = None) -> Entry | None:
        """Return a key with its value, revisions and lease."""
        return finish(self._requests.entry(key, revision))

    def range(  # noqa: PLR0913
        self,
        prefix: bytes | str,
        *,
        start: bytes | str | None = None,
        limit: int | None = None,
        revision: int | None = None,
        descending: bool = False,
        keys_only: bool = False,
    ) -> Entries:
        """Return all entries whose keys start with `prefix`, sorted by key, now or at a `revision`.

        `start` is the first key to return, and `limit` the maximum number of entries. To continue after the last entry,
        pass `start=entries[-1].key + bytes(1)`. With `keys_only`, every value is empty.

        A result that is too large for one response is read in pages, all at the same revision. The store's `timeout`
        then applies to each page.
        """
        read = Get(
            prefix=prefix, start=start, limit=limit, revision=revision, descending=descending, keys_only=keys_only
        )
        return finish(self._requests.read_all(read))

    def count(self, prefix: bytes | str, *, revision: int | None = None) -> int:
        """Return the number of keys that start with `prefix`, now or at a `revision`, without reading them."""
        return finish(self._requests.count(prefix, revision))

    def put(
        self, key: bytes | str, value: bytes | bytearray | memoryview | str, *, lease: SupportsIndex | None = None
    ) -> int:
        """Set a key, and return the revision of the change.

        `lease` is a `Lease` or its id. The store deletes the key when the lease ends.
        """
        return finish(self._requests.put(Put(key, value, lease=lease)))

    def delete(self, key: bytes | str | None = None, *, prefix: bytes | str | None = None) -> int:
        """Delete a key, or all keys that start with `prefix`, and return their number."""
        return finish(self._requests.delete(Delete(key, prefix=prefix)))

    def transaction(
        self,
        when: Sequence[Compare] = (),
        then: Sequence[Put | Get | Delete] = (),
        otherwise: Sequence[Put | Get | Delete] = (),
    ) -> Result:
        """Execute `then` if all conditions in `when` are true, and else `otherwise`, as one change of the store."""
        return finish(self._requests.transaction(when, then, otherwise))

    def lease(self, ttl: int) -> Lease:
        """Request a lease that ends after `ttl` seconds without a renewal."""
        return finish(self._requests.lease(ttl))

    def watch(
        self,
        key: bytes | str | None = None,
        *,
        prefix: bytes | str | None = None,
        after: int | None = None,
        deadline: float | None = None,
    ) -> Watch:
        """Iterate over the changes of a key, or of all keys that start with `prefix`, as they happen.

        The iterator returns every change after this call once, also after a lost connection. With `after`, it starts
        with the first change after this revision, and also waits for a store that is down at the start. It raises a
        `StoreError` if the store no longer has the next change.

        With a `deadline`, the iteration ends without an error that many seconds after this call.
        """
        watch = self._start_watch(key, prefix, after, deadline)
        watch.started().wait()
        return Watch(watch)

    def leadership(
        self, name: str, *, ttl: int = _LOCK_TTL, timeout: float | None = None, idle_timeout: float | None = None
    ) -> AbstractContextManager["Leader"]:
        """Wait until this process leads the election `name`, and step down after the `with` block.

        Among the waiting processes, the one on the validator with the highest rank leads. Processes without a rank,
        such as those outside the group, come last. Make changes through the `mycelium.locks.Leader` that the block
        receives, so that the store rejects them once another process leads.

        Args:
            name: Any text. The election's keys are below `/locks/leadership/`.
            ttl: Seconds after which the next candidate takes over if this process dies or loses its connection.
            timeout: Maximum time to wait for other processes, in seconds. 0 tries once. Default: no limit.
                The first attempt is always completed, with the store's own `timeout` for each request.
            idle_timeout: Seconds after which this process steps down if its code has not used the `Leader`.
                Default: no limit, so code that hangs continues to lead.

        Raises:
            LockTimeoutError: The process did not become the leader within `timeout`.
            StoreConnectionError: The store was unavailable from the start. A later outage only delays the election.
            StoreError: The store refused a request. The `kind` is `denied` if the hotkey may not take part.

        """
        from mycelium import locks  # noqa: PLC0415 - that module builds on this one

        return locks._holding(locks._leader(self, name, ttl, timeout, idle_timeout))

    def lock(
        self, name: bytes | str, *, ttl: int = _LOCK_TTL, timeout: float | None = None
    ) -> AbstractContextManager["Lock"]:
        """Wait until this process holds the lock `name`, and release it after the `with` block.

        Processes get the lock in the order in which they asked for it, and `etcdctl lock NAME` waits in the same queue.
        `name` is a key prefix that the hotkey may write, such as `/locks/scoring` on a validator. Other keys below it
        do not affect the lock. The lock is not reentrant. `ttl`, `timeout` and the errors are those of `leadership`.
        """
        from mycelium import locks  # noqa: PLC0415 - that module builds on this one

        return locks._holding(locks._lock(self, name, ttl, timeout))

    def can_i(
        self,
        action: Literal["read", "write", "delete"],
        key: bytes | str | None = None,
        *,
        prefix: bytes | str | None = None,
        hotkey: str | None = None,
    ) -> "Access":
        """Explain whether the hotkey of the pod, or another `hotkey`, may use these keys in the store of the pod."""
        return self._sidecar().can_i(action, key, prefix=prefix, hotkey=hotkey)

    def author(self, key: bytes | str) -> "Author":
        """Return the current value of a key, with a proof of who has written it."""
        return self._sidecar().author(key)

    def authors(self, prefix: bytes | str) -> list["KeyAuthor"]:
        """Return each key that starts with `prefix`, with the verified author of its current value.

        A key can change between two calls, so an author belongs to an `Entry` only if both have the same `revision`.
        """
        return self._sidecar().authors(prefix)

    def _sidecar(self) -> "Sidecar":
        from mycelium.sidecar import Sidecar  # noqa: PLC0415 - pydantic would triple the import time of this module

        if self._is_of_pod:
            return Sidecar()
        # A sidecar creates `store.sock` beside its own socket.
        store = Path(self._address.removeprefix("unix://"))
        if self._address.startswith("unix://") and store.name == "store.sock":
            socket = store.with_name("sidecar.sock")
            if socket.is_socket():
                return Sidecar(socket)
        raise StoreError(
            f"`can_i` and `author` need a sidecar, and there is no `sidecar.sock` beside {self._address}: "
            "call them on `Sidecar(SOCKET)` instead"
        )

    def __reduce__(self) -> tuple[object, ...]:
        return partial(Store, **self._options), ()

    def __repr__(self) -> str:
        return f"Store({self._address!r})"

    def _start_watch(
        self, key: bytes | str | None, prefix: bytes | str | None, after: int | None, deadline: float | None
    ) -> StoreWatch:
        """Check the arguments of `watch`, and start the watch without waiting for the store."""
        seconds = math.inf if deadline is None else _arguments.seconds("deadline", deadline)
        start, end = _range(key, prefix)
        revision = None if after is None else _arguments.integer("after", after, _NUMBER_MAX - 1)
        return self._requests.client.watch(start, end, revision, seconds)


class _Requests:
    """The requests of a store, for both `Store` and `mycelium.aio.Store`. `wait` decides whether they block."""

    def __init__(self, client: StoreClient, wait: Wait) -> None:
        self.client = client
        self._wait = wait

    async def entry(self, key: bytes | str, revision: int | None) -> Entry | None:
        _, _, ((entries, _),) = await self._wait(self.client.execute([], [Get(key, revision=revision)], []))
        return Entry._make(entries[0]) if entries else None

    async def count(self, prefix: bytes | str, revision: int | None) -> int:
        operation = Get(prefix=prefix, revision=revision)
        operation._count_only = True
        _, _, ((_, count),) = await self._wait(self.client.execute([], [operation], []))
        return count

    async def put(self, operation: Put) -> int:
        _, revision, _ = await self._wait(self.client.execute([], [operation], []))
        return revision

    async def delete(self, operation: Delete) -> int:
        _, _, ((_, deleted),) = await self._wait(self.client.execute([], [operation], []))
        return deleted

    async def transaction(
        self, when: Sequence[Compare], then: Sequence[Put | Get | Delete], otherwise: Sequence[Put | Get | Delete]
    ) -> Result:
        succeeded, revision, results = await self._wait(self.client.execute(list(when), list(then), list(otherwise)))
        return Result(succeeded, revision, [list(map(Entry._make, entries)) for entries, _ in results])

    async def lease(self, ttl: int) -> Lease:
        return Lease(await self._wait(self.client.grant_lease(_arguments.integer("ttl", ttl, 9_000_000_000, 1))))

    async def read(self, operation: Get) -> Entries:
        _, revision, ((entries, _),) = await self._wait(self.client.execute([], [operation], []))
        result = Entries(map(Entry._make, entries))
        result.revision = revision
        return result

    async def read_all(self, operation: Get) -> Entries:
        """Read a range with one request, or in pages if it is too large for that."""
        try:
            return await self.read(operation)
        except StoreError as error:
            if error.kind != "too_large":
                raise
        for _ in range(_RANGE_RESTARTS):
            try:
                return await self._read_pages(operation)
            except StoreError as error:  # noqa: PERF203
                if error.kind != "compacted" or operation.revision:
                    raise
        return await self._read_pages(operation)

    async def _read_pages(self, operation: Get) -> Entries:
        """Read a range with several requests. The sizes of the values are unknown, so a refused page is halved."""
        remaining = operation.limit or _NUMBER_MAX
        page_keys = _PAGE_KEYS
        request = copy.copy(operation)
        result: Entries | None = None
        while True:
            request.limit = min(page_keys, remaining)
            try:
                page = await self.read(request)
            except StoreError as error:
                if error.kind != "too_large" or request.limit == 1:
                    raise
                page_keys = request.limit // 2
                continue
            if result is None:
                result = Entries()
                result.revision = page.revision
                request.revision = operation.revision or page.revision
            result.extend(page)
            remaining -= len(page)
            if len(page) < request.limit or remaining == 0:
                return result
            if not operation.descending:
                request.key = page[-1].key + b"\0"
            elif page[-1].key > request.key:
                request.end = page[-1].key
            else:
                return result
            if sum(len(entry.key) + len(entry.value) for entry in page) < _SMALL_PAGE_BYTES:
                page_keys *= 2


def _store_of_pod() -> str:
    """Address of the pod's store, whose socket is beside that of the sidecar."""
    socket = _pod.socket_of_pod()
    if socket is None:
        raise StoreConnectionError(
            f"{_pod.SOCKET_VARIABLE} is not set: run this code in the pod of a Validator, or pass the address of a "
            "store, such as http://127.0.0.1:2379, as `address`"
        )
    folder = Path(socket).absolute().parent
    # The sidecar has a socket of its own for each further container.
    return f"unix://{folder.parent if folder.name == 'containers' else folder}/store.sock"


def _content(name: str, path: str | os.PathLike[str] | None) -> bytes | None:
    try:
        return None if path is None else Path(path).read_bytes()
    except OSError as error:
        raise ArgumentError(f"{name}: cannot read `{path}` ({error.strerror}): check the path") from None


def _url(address: str | os.PathLike[str]) -> str:
    """Convert the address of a store to a URL."""
    if isinstance(address, os.PathLike):
        return f"unix://{Path(address).absolute()}"
    text = _arguments.text("address", address)
    if text.startswith("/"):
        return f"unix://{text}"
    scheme, separator, _ = text.partition("://")
    if separator and scheme not in ("unix", "http", "https"):
        raise ArgumentError(f"address: `{text}` is invalid: use an address such as http://127.0.0.1:2379")
    return text if separator else f"http://{text}"


def _bytes(name: str, value: bytes | bytearray | memoryview | str) -> bytes:
    if isinstance(value, str):
        return value.encode()
    if not isinstance(value, bytes | bytearray | memoryview):
        raise ArgumentError(
            f"{name}: `{value!r:.100}` is neither bytes nor a text: convert it, for example with json.dumps"
        )
    return bytes(value)


def _key(key: bytes | str, name: str = "key") -> bytes:
    encoded = _bytes(name, key)
    if not encoded:
        raise ArgumentError(f"{name}: `{key!r}` is empty: use one character or more")
    return encoded


def _range(key: bytes | str | None, prefix: bytes | str | None) -> tuple[bytes, bytes]:
    """First key of a range, and the key after its last one, which is empty for a single key."""
    if (key is None) == (prefix is None):
        raise ArgumentError(f"key, prefix: `{key!r}` and `{prefix!r}` name no range: pass exactly one of them")
    if prefix is None:
        return _key(key or ""), b""
    start = _bytes("prefix", prefix)
    # The last byte that has a successor is replaced by it. A zero byte alone stands for the end of all keys.
    head = start.rstrip(b"\xff")
    return start or b"\0", head[:-1] + bytes([head[-1] + 1]) if head else b"\0"
