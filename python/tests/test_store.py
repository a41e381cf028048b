"""Client for the store, with a store on its own, with that of a validator, and with etcd."""

import asyncio
import copy
import json
import multiprocessing
import os
import pickle
import socket
import subprocess
import threading
from collections.abc import Callable, Iterator
from hashlib import sha256
from pathlib import Path

import pytest

from certificates import write_certificates
from mycelium import aio
from mycelium.errors import ArgumentError, SidecarError, StoreConnectionError, StoreError, StoreTimeoutError
from mycelium.models import Author, Consensus
from mycelium.sidecar import Sidecar
from mycelium.store import Compare, Delete, Event, Get, Put, Store
from processes import ALICE, BOB, DEADLINE_S, assert_interruptible, program, until
from snippets import STORE, blocks
from stores import StoreServer, ValidatorStore, etcd, store_in_memory, wait_for_store

ETCD = pytest.param(etcd, marks=pytest.mark.etcd)


@pytest.fixture(scope="module", params=[store_in_memory, ETCD])
def address(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """The address of a store."""
    with request.param(tmp_path_factory.mktemp("store")) as server:
        yield server.address


@pytest.fixture
def store(address: str) -> Store:
    """A client of an empty store."""
    store = Store(address)
    store.delete(prefix="")
    return store


def test_keys_are_written_read_and_deleted(store: Store) -> None:
    assert store.get("jobs/1") is None
    first = store.put("jobs/1", "old")
    second = store.put(b"jobs/1", b"\x00new\xff")
    assert second == first + 1
    assert store.get("jobs/1") == b"\x00new\xff"
    assert store.get("jobs/1", revision=first) == b"old"
    entry = store.entry("jobs/1")
    assert entry is not None
    assert (entry.key, entry.revision, entry.create_revision) == (b"jobs/1", second, first)
    assert (entry.version, entry.lease) == (2, None)
    assert (store.delete("jobs/1"), store.delete("jobs/1")) == (1, 0)
    for value in (bytearray(b"array"), memoryview(b"view")):
        store.put("jobs/1", value)
        assert store.get("jobs/1") == value


def test_ranges_have_all_keys_with_a_prefix(store: Store) -> None:
    for key in (b"a", b"a/1", b"a/2", b"a/3", b"a0", b"\xff\xff", b"\xff\xff1"):
        store.put(key, key)
    entries = store.range("a/")
    assert [entry.key for entry in entries] == [b"a/1", b"a/2", b"a/3"]
    assert entries.revision == entries[-1].revision + 3
    assert [entry.key for entry in store.range("a/", limit=2, descending=True)] == [b"a/3", b"a/2"]
    assert [entry.key for entry in store.range("a/", start=entries[0].key + bytes(1))] == [b"a/2", b"a/3"]
    assert [entry.key for entry in store.range(b"\xff\xff")] == [b"\xff\xff", b"\xff\xff1"]
    assert len(store.range("")) == 7
    assert len(store.range("a", revision=entries[0].revision)) == 2
    assert (store.delete(prefix="a/"), store.delete(prefix="")) == (3, 4)


def test_large_ranges_are_read_at_once(store: Store) -> None:
    for number in range(6):
        store.put(f"large/{number}", bytes(1_000_000))
    assert sum(len(entry.value) for entry in store.range("large/")) == 6_000_000


def test_transactions_have_conditions_and_both_branches(store: Store) -> None:
    store.put("job", "open")

    def take() -> tuple[bool, list[list[bytes]]]:
        result = store.transaction(
            when=[Compare("job", "value", "==", "open"), Compare("owner", "version", "==", 0)],
            then=[Put("job", "taken"), Put("owner", "me"), Get(prefix="o")],
            otherwise=[Get("owner"), Delete("owner")],
        )
        return bool(result), [[entry.value for entry in entries] for entries in result.entries]

    assert take() == (True, [[], [], [b"me"]])
    assert take() == (False, [[b"me"], []])
    assert store.get("owner") is None
    entry = store.entry("job")
    assert entry is not None
    for field in ("revision", "create_revision", "version"):
        number = getattr(entry, field)
        assert store.transaction([Compare("job", field, "==", number), Compare("job", field, "<", number + 1)])
        assert not store.transaction([Compare("job", field, ">", number)])


def test_the_end_of_a_lease_deletes_its_keys(store: Store) -> None:
    with store.lease(5) as lease:
        assert 0 < lease.remaining <= 5
        store.put("worker", "here", lease=lease)
        entry = store.entry("worker")
        assert entry is not None
        assert entry.lease == lease.id
        # The lease is renewed, so it lives longer than a later one with the same time.
        forgotten = store.lease(5)
        store.put("forgotten", "here", lease=forgotten.id)
        until("the end of the lease", lambda: store.get("forgotten") is None or None)
        assert forgotten.remaining == 0
        assert store.get("worker") == b"here"
    assert (store.get("worker"), lease.remaining) == (None, 0)
    with pytest.raises(StoreError, match="the lease has expired: request a new one"):
        lease.renew()


def test_watches_return_each_change_once(store: Store) -> None:
    first = store.put("jobs/1", "a")
    changes = store.watch(prefix="jobs/")
    one_key = store.watch("jobs/2")
    store.put("other", "")
    second = store.put("jobs/1", "b")
    third = store.transaction(then=[Delete("jobs/1"), Put("jobs/2", "c")]).revision
    expected = [
        Event(b"jobs/1", b"b", second),
        Event(b"jobs/1", None, third),
        Event(b"jobs/2", b"c", third),
    ]
    assert [next(changes) for _ in expected] == expected
    assert next(one_key) == expected[2]
    assert next(store.watch(prefix="jobs/", after=first - 1)) == Event(b"jobs/1", b"a", first)


def test_unread_changes_of_a_watch_delay_no_other_call(store: Store) -> None:
    watches = [store.watch("large") for _ in range(5)]
    for _ in range(4):
        store.put("large", bytes(1_000_000))
    assert store.get("large") == bytes(1_000_000)
    assert all(len(next(watch).value or b"") == 1_000_000 for watch in watches)


@pytest.mark.parametrize("create", [ETCD, ValidatorStore])
def test_watches_survive_a_restart(
    create: Callable[[Path], StoreServer | ValidatorStore], tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    with create(tmp_path) as server:
        store = Store(server.address, timeout=DEADLINE_S)
        wait_for_store(store)
        changes = store.watch(prefix="a/")
        expected: list[int] = []

        def put(count: int) -> None:
            expected.extend(store.put(f"a/{number}", str(number)) for number in range(count))

        put(3)
        received = [next(changes).revision]
        caplog.clear()
        server.stop()
        # The watch waits, and finds the changes that were made before it is back.
        reader = threading.Thread(target=lambda: received.extend(next(changes).revision for _ in range(7)))
        reader.start()
        until("a failed attempt of the watch", lambda: "is repeated" in caplog.text or None)
        server.start()
        put(3)
        server.stop()
        server.start()
        # A write on the old connection would have an unknown outcome. A read is repeated on a new one.
        wait_for_store(store)
        put(2)
        reader.join(DEADLINE_S)
        assert received == expected


def test_quiet_watch_survives_compactions_and_a_restart(tmp_path: Path) -> None:
    with ValidatorStore(tmp_path) as server:
        store = Store(server.address, timeout=DEADLINE_S)
        wait_for_store(store)
        first = store.put("large", b"")
        jobs = store.watch(prefix="jobs/")
        for _ in range(40):
            store.put("large", os.urandom(1_000_000))
        with pytest.raises(StoreError, match="has changes since revision"):
            next(store.watch(prefix="jobs/", after=first))
        server.stop()
        server.start()
        wait_for_store(store)
        revision = store.put("jobs/1", "new")
        assert next(jobs).revision == revision


@pytest.mark.slow
def test_watch_that_falls_behind_inside_a_response_reports_the_compaction(tmp_path: Path) -> None:
    with ValidatorStore(tmp_path) as server:
        store = Store(server.address, timeout=DEADLINE_S)
        wait_for_store(store)
        changes = store.watch("large")
        # The client's window fills in the middle of a response, and the store then drops the rest of that response.
        for _ in range(100):
            store.put("large", os.urandom(1_000_000))
        with pytest.raises(StoreError) as raised:
            list(changes)
        assert raised.value.kind == "compacted"


def test_watches_notice_that_a_store_has_lost_its_keys(tmp_path: Path) -> None:
    with store_in_memory(tmp_path) as server:
        store = Store(server.address)
        changes = store.watch("a")
        store.put("a", "1")
        assert next(changes).value == b"1"
        server.stop()
        server.start()
        for _ in range(2):
            with pytest.raises(StoreError, match="has lost its keys: read the keys again"):
                next(changes)


def test_watches_report_forgotten_changes(tmp_path: Path) -> None:
    with store_in_memory(tmp_path, "--quota-mib", "1") as server:
        store = Store(server.address)
        for _ in range(10):
            store.put("a", bytes(100_000))
        with pytest.raises(StoreError, match="read the keys again, and start a new watch"):
            next(store.watch("a", after=1))


def test_refused_requests_have_the_reason(tmp_path: Path) -> None:
    password = sha256(b"secret").hexdigest()
    access = {"users": {"bob": {"role": "miner", "password_sha256": password}}}
    (tmp_path / "access.json").write_text(json.dumps(access))
    with store_in_memory(tmp_path, "--access-file", str(tmp_path / "access.json")) as server:
        store = Store(server.address, user="bob", password="secret")  # noqa: S106
        store.put("miners/bob/a", "1")
        with pytest.raises(StoreError, match="permission denied: no rule lets `miner` write these keys") as raised:
            store.put("shared/a", "1")
        assert (raised.value.role, "no rule lets `miner`" in (raised.value.reason or "")) == ("miner", True)
        with pytest.raises(StoreError, match="permission denied"):
            store.watch("jobs")
        # The login is repeated after a restart.
        server.stop()
        server.start()
        assert store.get("miners/bob/a") is None
        with pytest.raises(StoreError, match="invalid user ID or password"):
            Store(server.address, user="bob", password="wrong").get("a")  # noqa: S106


@pytest.mark.etcd
def test_certificates_protect_the_connection_to_etcd(tmp_path: Path) -> None:
    write_certificates(tmp_path)
    ca_file, cert_file, key_file = (tmp_path / name for name in ("ca.pem", "cert.pem", "key.pem"))
    options = [f"--cert-file={cert_file}", f"--key-file={key_file}", f"--trusted-ca-file={ca_file}"]
    with etcd(tmp_path, "https", *options, "--client-cert-auth") as server:
        store = Store(server.address, ca_file=ca_file, cert_file=cert_file, key_file=key_file)
        store.put("a", "1")
        assert next(store.watch("a", after=0)).value == b"1"
        with pytest.raises(StoreConnectionError, match="invalid peer certificate: UnknownIssuer"):
            # The call ends with the last error, so the time must cover a handshake on a busy machine.
            Store(server.address, timeout=5).get("a")
        with pytest.raises(StoreConnectionError):
            Store(server.address, ca_file=ca_file, timeout=0.5).get("a")
    with pytest.raises(ArgumentError, match="and PEM files with certificates"):
        Store(server.address, cert_file=ca_file, key_file=ca_file)


def test_calls_end_in_time(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    with pytest.raises(StoreConnectionError, match=r"cannot connect to the store at `unix:.*missing.sock` \(No such"):
        Store(tmp_path / "missing.sock", timeout=0.2).get("a")
    until("the warning", lambda: "missing.sock is repeated: No such file" in caplog.text or None)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        address = f"127.0.0.1:{silent.getsockname()[1]}"
        with pytest.raises(StoreTimeoutError, match=r"did not respond within 0\.2 s"):
            Store(address, timeout=0.2).put("a", "1")
        assert_interruptible(lambda timeout: Store(address, timeout=timeout).get("a"))


def _read(store: Store) -> bytes | None:
    return store.get("a")


def test_stores_are_copied_and_sent_to_other_processes(store: Store) -> None:
    store.put("a", "1")
    for copied in (copy.copy(store), copy.deepcopy(store), pickle.loads(pickle.dumps(store))):  # noqa: S301
        assert copied.get("a") == b"1"
    with multiprocessing.get_context("spawn").Pool(1) as pool:
        assert pool.apply(_read, (store,)) == b"1"


def test_forked_process_continues_to_use_a_store(store: Store) -> None:
    store.put("a", "1")
    child = multiprocessing.get_context("fork").Process(target=lambda: os._exit(0 if _read(store) == b"1" else 1))
    child.start()
    child.join(DEADLINE_S)
    assert child.exitcode == 0
    assert _read(store) == b"1"


def test_coroutines_do_the_same(store: Store, address: str) -> None:
    async def use() -> None:
        client = aio.Store(address)
        changes = client.watch(prefix="a/", after=store.put("before", ""))
        async with await client.lease(10) as lease:
            revision = await client.put("a/1", "1", lease=lease)
            assert await anext(changes) == Event(b"a/1", b"1", revision)
            assert await client.get("a/1") == b"1"
            entry = await client.entry("a/1")
            assert entry is not None
            assert entry.lease == lease.id
            await lease.renew()
        assert (await anext(changes)).value is None
        assert await client.range("a/") == []
        assert await client.transaction([Compare("a/1", "version", "==", 0)], [Put("a/2", "2")])
        assert await client.delete(prefix="a/") == 1
        with pytest.raises(asyncio.TimeoutError):
            await asyncio.wait_for(anext(client.watch("b")), 0.2)

        start = await client.put("c", "")

        async def wait() -> None:
            async for _ in client.watch("b", after=start):
                return

        # Many watches delay no other call.
        waiting = [asyncio.create_task(wait()) for _ in range(100)]
        while aio.open_calls() < len(waiting):
            await asyncio.sleep(0.01)
        await client.put("b", "1")
        await asyncio.gather(*waiting)

    asyncio.run(use())
    until("the end of the calls", lambda: aio.open_calls() == 0 or None)


def test_pods_find_their_store(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(StoreError, match="MYCELIUM_SOCKET is not set"):
        Store()
    with ValidatorStore(tmp_path) as validator:
        monkeypatch.setenv("MYCELIUM_SOCKET", str(validator.socket))
        wait_for_store(Store())
        Store().put("shared/a", "1")
        decision = until("the role", lambda: Store().can_i("write", "jobs/1") or None)
        assert (decision.caller, decision.role, decision.fix) == (ALICE, "owner", None)
        denied = Store().can_i("read", prefix="jobs/", hotkey=BOB)
        assert not denied
        assert denied.fix is not None
        # A second container has a socket of its own.
        monkeypatch.setenv("MYCELIUM_SOCKET", str(tmp_path / "containers/second.sock"))
        assert Store().get("shared/a") == b"1"
        assert Store(validator.address).author("shared/a").hotkey == ALICE
        with pytest.raises(StoreError, match=r"call them on `Sidecar\(SOCKET\)`"):
            Store(tmp_path / "other/store.sock").can_i("read", "a")


def test_authors_are_proven_without_a_sidecar(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for vector in json.loads((Path(__file__).parents[2] / "docs/proofs.json").read_text()):
        assert Author.model_validate(vector["response"]).hotkey == vector["author"], vector["case"]
    with ValidatorStore(tmp_path) as validator:
        monkeypatch.setenv("MYCELIUM_SOCKET", str(validator.socket))
        wait_for_store(Store())
        Store().transaction(then=[Put(f"shared/{number}", f"\0{number}") for number in range(20)])
        author = Store().author("shared/7")
        assert (author.value, author.hotkey) == (b"\x007", ALICE)
        [entry] = Store().range("shared/7")
        assert Store().author(entry.key) == author
        assert Store().can_i("read", entry.key) == Store().can_i("read", "shared/7")
        for key, text in ((entry, "neither bytes nor a text"), (7, "neither bytes"), (b"shared/\xff", "not UTF-8")):
            with pytest.raises(ArgumentError, match=text):
                Store().author(key)  # type: ignore[arg-type]
        for call in (Sidecar().node, Sidecar().verify, Sidecar().balance, Sidecar().commitments):
            with pytest.raises(ArgumentError, match="neither a text nor a number"):
                call([ALICE])  # type: ignore[arg-type]
        proof = author.model_dump_json()
        assert Author.model_validate_json(proof).hotkey == ALICE
        assert author.model_copy(update={"value": b"8"}).hotkey is None
        with pytest.raises(SidecarError, match="the store has no key `missing`"):
            Store().author("missing")
    command = [program("MYCELIUM_SIDECAR", "sidecar"), "author", "--file", "-"]
    for text, code in ((proof, 0), (proof.replace('"sequence":', '"sequence":1'), 2)):
        checked = subprocess.run(command, input=text, capture_output=True, text=True, check=False)
        assert (checked.returncode, ALICE in checked.stdout) == (code, code == 0), checked


def test_the_ranking_has_the_reason_of_the_last_election(tmp_path: Path) -> None:
    with ValidatorStore(tmp_path) as validator:

        def after_elections(count: int) -> Consensus | None:
            try:
                found = Sidecar(validator.socket).consensus()
            except SidecarError:
                return None
            return found if len(found.elections) == count else None

        consensus = until("an election", lambda: after_elections(1))
        assert (consensus.leader, consensus.successor, consensus.block) == (ALICE, None, None)
        assert [(member.hotkey, member.role, member.health) for member in consensus.members] == [
            (ALICE, "leader", "ready")
        ]
        assert [election.reason for election in consensus.elections] == ["created"]
        validator.stop()
        validator.start()
        consensus = until("another election", lambda: after_elections(2))
        assert [election.reason for election in consensus.elections] == ["leader_silent", "created"]


def test_examples_of_the_documentation(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    names: dict[str, object] = {}
    with ValidatorStore(tmp_path) as validator:
        monkeypatch.setenv("MYCELIUM_SOCKET", str(validator.socket))
        wait_for_store(Store())
        for code in blocks(STORE):
            exec(code, names)  # noqa: S102
    assert capsys.readouterr().out.splitlines() == [
        "b'hello'",
        "b'shared/jobs/1' b'hello'",
        "b'shared/jobs/2' b'world'",
        "True",
        "True",
        ALICE,
        str({b"shared/jobs/1": ALICE, b"shared/jobs/2": ALICE}),
    ]


@pytest.mark.parametrize(
    ("message", "call"),
    [
        ("address: `ftp://host` is invalid", lambda: Store("ftp://host")),
        ("address: `''` is not a text", lambda: Store("")),
        ("timeout: `0` is invalid", lambda: Store("host:1", timeout=0)),
        ("user, password: one of them is missing", lambda: Store("host:1", user="bob")),
        ("ca_file: cannot read `missing` (No such file", lambda: Store("https://host:1", ca_file="missing")),
        ("key: `''` is empty", lambda: Get("")),
        ("key: `5` is neither bytes nor a text", lambda: Get(5)),  # type: ignore[arg-type]
        ("key, prefix: `None` and `None` name no range", Delete),
        ("value: `{}` is neither bytes nor a text", lambda: Put("a", {})),  # type: ignore[arg-type]
        ("start: `'a'` has no effect on a single key", lambda: Get("a", start="a")),
        ("limit: `0` is not an integer", lambda: Get(prefix="", limit=0)),
        ("lease: `x` is not an integer", lambda: Put("a", "", lease="x")),  # type: ignore[arg-type]
        ("operator: `=` is unknown", lambda: _compare("value", "=", "")),
        ("field: `size` cannot be compared", lambda: _compare("size", "==", 1)),
        ("field: `version` cannot be compared", lambda: _compare("version", "==", "1")),
        ("ttl: `0` is not an integer", lambda: Store("host:1").lease(0)),
        ("after: `-1` is not an integer", lambda: Store("host:1").watch("a", after=-1)),
    ],
)
def test_errors_name_the_argument(message: str, call: Callable[[], object]) -> None:
    with pytest.raises(ArgumentError) as raised:
        call()
    assert message in str(raised.value)


def _compare(field: str, operator: str, value: str | int) -> object:
    return Store("host:1").transaction([Compare("a", field, operator, value)])  # type: ignore[arg-type]


def test_watch_ends_at_its_deadline_or_when_it_is_closed(tmp_path: Path) -> None:
    with store_in_memory(tmp_path) as server:
        store = Store(server.address)
        revision = store.put("a", "1")
        store.put("a", "2")
        assert [event.value for event in store.watch("a", after=revision, deadline=3)] == [b"2"]

        async def collect() -> list[object]:
            return [event async for event in aio.Store(server.address).watch("a", deadline=0.1)]

        assert asyncio.run(collect()) == []
        with store.watch("a") as events:
            threading.Timer(0.1, events.close).start()
            assert list(events) == []
        during_outage = store.watch("a", deadline=0.5)
    assert list(during_outage) == []
