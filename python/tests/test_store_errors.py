"""The kinds of store errors, and ranges that are too large for one response."""

import json
import os
from collections.abc import Callable, Iterator
from hashlib import sha256
from pathlib import Path

import pytest

from mycelium.errors import StoreError
from mycelium.store import Entries, Get, Put, Store
from mycelium_devchain.subnet import Subnet
from stores import store_in_memory


def kind_of(call: Callable[[], object]) -> str:
    with pytest.raises(StoreError) as raised:
        call()
    return raised.value.kind


def test_errors_have_a_kind(tmp_path: Path) -> None:
    roles = {"alice": "owner", "bob": "miner"}
    users = {name: {"role": role, "password_sha256": sha256(name.encode()).hexdigest()} for name, role in roles.items()}
    (tmp_path / "access.json").write_text(json.dumps({"users": users}))
    with store_in_memory(tmp_path, "--access-file", str(tmp_path / "access.json"), "--quota-mib", "1") as server:
        owner, miner = (Store(server.address, user=name, password=name) for name in roles)
        assert kind_of(lambda: miner.put("shared/a", "")) == "denied"
        assert kind_of(lambda: miner.watch("jobs")) == "denied"
        assert kind_of(lambda: Store(server.address, user="bob", password="wrong").get("a")) == "denied"  # noqa: S106

        lease = owner.lease(5)
        lease.revoke()
        assert kind_of(lease.renew) == "lease_ended"
        assert kind_of(lambda: owner.put("a", "", lease=lease)) == "lease_ended"

        first = owner.put("a", "")
        for _ in range(10):
            owner.put("a", bytes(100_000))
        assert kind_of(lambda: owner.get("a", revision=first)) == "compacted"
        assert kind_of(lambda: next(owner.watch("a", after=first))) == "compacted"

        assert kind_of(lambda: owner.get("a", revision=10**9)) == "other"
        assert kind_of(lambda: owner.put("a", bytes(1_600_000))) == "too_large"
        assert kind_of(lambda: [owner.put(f"large/{number}", bytes(500_000)) for number in range(4)]) == "quota"
    assert kind_of(lambda: Store(server.address, timeout=0.2).get("a")) == "unavailable"


def test_miner_reads_large_ranges_and_is_told_about_its_quota() -> None:
    with Subnet(validators=[50_000], miners=1, store={"limits": [{"to": "miner", "keys": 2}]}) as subnet:
        validator, miner = subnet.members
        for number in range(30):
            validator.store.put(f"shared/jobs/{number:02}", os.urandom(100_000))
        assert kind_of(lambda: miner.store.transaction(then=[Get(prefix="shared/jobs/")])) == "too_large"
        assert miner.store.range("shared/jobs/") == validator.store.range("shared/jobs/")

        own = f"miners/{miner.hotkey}/"
        assert kind_of(lambda: miner.store.put(own + "large", bytes(100_000))) == "quota"
        assert kind_of(lambda: [miner.store.put(f"{own}{number}", "") for number in range(3)]) == "quota"
        assert kind_of(lambda: [miner.store.lease(60) for _ in range(3)]) == "quota"


@pytest.mark.parametrize("descending", [False, True])
def test_page_costs_a_miner_one_request_however_large_the_range(descending):
    limits = [
        {"to": "validator", "keys": 20_000, "requests_per_second": 10**6},
        {"to": "miner", "requests_per_second": 2},
    ]
    with Subnet(validators=[50_000], miners=1, store={"limits": limits}) as subnet:
        validator, miner = subnet.members
        for start in range(0, 15_000, 125):
            validator.store.transaction(then=[Put(f"shared/{start + number:05}", "") for number in range(125)])
        # A page that visited the whole range would count as 16 requests, and delay the next one by eight seconds.
        store = Store(miner.directory / "store.sock", timeout=4)
        for _ in range(3):
            (entry,) = store.range("shared/", limit=1, descending=descending)
            assert entry.key == (b"shared/14999" if descending else b"shared/00000")


def test_limits_are_named_with_their_figures() -> None:
    with Subnet(validators=[50_000], miners=1) as subnet:
        validator, miner = subnet.members
        own = f"miners/{miner.hotkey}/"
        with pytest.raises(StoreError, match=r"stores 0 bytes, .* is 65536, so a request of 100\d{3} bytes"):
            miner.store.put(own, bytes(100_000))

        for store, key in ((validator.store, "shared/"), (miner.store, own)):
            for size in (1_600_000, 2_200_000, 20_000_000):
                figures = rf"it has {size // 1000}\d{{3}} bytes, and the limit is 1572864"
                with pytest.raises(StoreError, match=figures) as raised:
                    store.put(key, bytes(size))
                assert raised.value.kind == "too_large"
            with pytest.raises(StoreError, match="can have 128 conditions, and as many operations") as raised:
                store.transaction(then=[Put(f"{key}{number}", "") for number in range(129)])
            assert raised.value.kind == "too_large"

        miner.store.put(own, bytes(30_000))
        access = miner.store.can_i("write", own)
        assert (access.keys, access.bytes) == (None, None)
        access = validator.store.can_i("write", own, hotkey=miner.hotkey)
        assert (access.keys, access.bytes) == (1, 30_000 + len(own))


# Together, the large values exceed the 8 MiB of one response. The small ones make the pages grow again.
KEYS = [f"a/{number:04}".encode() for number in range(700)]
LARGE = set(KEYS[:10] + KEYS[-10:])


@pytest.fixture
def large_store(tmp_path: Path) -> Iterator[Store]:
    with store_in_memory(tmp_path, "--quota-mib", "64") as server:
        store = Store(server.address)
        for key in [b"a", *KEYS, b"b"]:
            store.put(key, bytes(1_000_000) if key in LARGE else b"old")
        yield store


def keys(entries: Entries) -> list[bytes]:
    return [entry.key for entry in entries]


def test_pages_follow_the_arguments_of_the_range(large_store: Store) -> None:
    before = large_store.put("other", "")
    large_store.delete(KEYS[-1])
    current = KEYS[:-1]
    assert keys(large_store.range("a/")) == current
    assert keys(large_store.range("a/", revision=before)) == KEYS
    assert keys(large_store.range("a/", descending=True)) == current[::-1]
    assert keys(large_store.range("a/", start=KEYS[1], limit=300)) == KEYS[1:301]
    assert keys(large_store.range("a/", start=KEYS[1], descending=True)) == current[:0:-1]
    assert keys(large_store.range("")) == [b"a", *current, b"b", b"other"]


@pytest.mark.parametrize("is_compacted", [False, True])
def test_pages_show_one_revision(large_store: Store, monkeypatch: pytest.MonkeyPatch, is_compacted: bool) -> None:
    read = large_store._requests.read
    changes: list[int] = []

    async def read_and_change(operation: Get) -> Entries:
        page = await read(operation)
        if not changes:
            changes.append(large_store.put(KEYS[500], "new"))
            for _ in range(40 if is_compacted else 0):
                large_store.put("other", bytes(1_000_000))
        return page

    monkeypatch.setattr(large_store._requests, "read", read_and_change)
    entries = large_store.range("a/")
    assert keys(entries) == KEYS
    # After a compaction, the range starts again at a newer revision.
    assert (entries.revision >= changes[0]) is is_compacted
    assert entries[500].value == (b"new" if is_compacted else b"old")
