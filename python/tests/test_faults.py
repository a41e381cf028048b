"""Calls under the faults of public endpoints. Each one ends before its deadline, with a result or an error."""

import itertools
import re
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import ExitStack
from pathlib import Path
from typing import Any, TypeVar

import pytest

import mycelium
import mycelium_devchain
from mycelium import Keypair
from mycelium._threads import DaemonPool
from mycelium.chain import interface
from mycelium.chain.chain_utils import load_hotkey_keypair
from mycelium.chain.fetch_nodes import get_nodes_for_netuid
from mycelium.chain.interface import SubstrateInterface
from mycelium.chain.metagraph import follow_metagraph
from mycelium.errors import (
    ChainConnectionError,
    ChainError,
    ChainTimeoutError,
    OutcomeUnknownError,
    StoreConnectionError,
    WeightsTooSoonError,
)
from mycelium.miner.core.configuration import factory_config
from mycelium.store import Store
from processes import DEADLINE_S, GENESIS, NETUID, Devchain, SidecarProcess, network_config, until
from stores import store_in_memory

SIGNER = Keypair.create_from_uri("//Alice")

T = TypeVar("T")


def in_background(function: Callable[[], T]) -> Future[T]:
    pool = DaemonPool(1, "test")
    future = pool.submit(function)
    pool.close()
    return future


def take(iterator: Iterator[T], count: int) -> Future[list[T]]:
    return in_background(lambda: list(itertools.islice(iterator, count)))


@pytest.mark.parametrize(
    ("fault", "error"),
    [
        ("drop:after_replies=7,times=1", None),
        ("truncate:methods=state_call,times=1", None),
        ("slow:delay_ms=200,times=3", None),
        ("slow:delay_ms=9000", ChainTimeoutError),
        ("half_open:after_replies=3", ChainTimeoutError),
        ("drop:after_replies=2", ChainConnectionError),
        ("rate_limit:per_second=1", ChainConnectionError),
    ],
)
def test_reads_end_before_their_deadline(fault: str, error: type[ChainError] | None, tmp_path: Path) -> None:
    timeout = 1.5 if error else DEADLINE_S
    with Devchain(tmp_path, faults=[fault]) as chain:
        substrate = SubstrateInterface(chain.url, connect=False, timeout=timeout)
        if error is None:
            assert len(get_nodes_for_netuid(substrate, NETUID)) == 5
        else:
            with pytest.raises(error):
                get_nodes_for_netuid(substrate, NETUID)


def test_read_tries_again_until_its_timeout(tmp_path: Path) -> None:
    with Devchain(tmp_path) as chain:
        chain.stop()
        patient = in_background(SubstrateInterface(chain.url, connect=False, timeout=DEADLINE_S).get_block_number)
        started = time.monotonic()
        with pytest.raises(ChainConnectionError, match="could not connect"):
            SubstrateInterface(chain.url, timeout=2)
        assert time.monotonic() - started > 1.9
        chain.start()
        assert patient.result(DEADLINE_S) >= 0


def test_read_does_not_wait_for_a_pause_beyond_its_timeout(tmp_path: Path) -> None:
    with Devchain(tmp_path, faults=["rate_limit:per_second=1,retry_after=500"]) as chain:
        read = in_background(SubstrateInterface(chain.url, connect=False, timeout=2 * DEADLINE_S).get_block_number)
        error = read.exception(DEADLINE_S)
        assert isinstance(error, ChainConnectionError)
        assert error.retry_after is not None
        assert error.retry_after > 2 * DEADLINE_S


def test_iterators_outlive_outages_also_at_their_start(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    with Devchain(tmp_path) as chain:
        substrate = SubstrateInterface(chain.url, connect=False, timeout=2)
        blocks, values = substrate.follow_blocks(), substrate.follow_value("System", "Number")
        numbers: list[int] = []
        changes: list[int] = []
        skipped: list[int] = []
        for _ in range(2):
            chain.stop()
            caplog.clear()
            next_blocks, next_values = take(blocks, 6), take(values, 6)
            until("a failed call", lambda: "will try again" in caplog.text or None)
            chain.start()
            chain.make_blocks(3)
            numbers += [block.number for block in next_blocks.result(DEADLINE_S)]
            changes += [int(value) for _, value in next_values.result(DEADLINE_S)]
            # A restart discards the old states, so an iterator that was behind must name what it has missed.
            skipped += map(int, re.findall(r"block (\d+) is skipped: the node no longer has the state", caplog.text))
    assert numbers == list(range(numbers[0], numbers[0] + 12))
    assert changes == [number for number in range(changes[0], changes[-1] + 1) if number not in skipped]


def test_metagraphs_and_headers_outlive_an_outage_during_their_read(caplog: pytest.LogCaptureFixture) -> None:
    with mycelium_devchain.Devchain() as chain:
        substrate = SubstrateInterface(chain.url, timeout=2)
        metagraphs, numbers = follow_metagraph(substrate, 1), []
        assert take(metagraphs, 1).result(DEADLINE_S)[0].block == 0

        def handle(block: dict[str, Any]) -> list[int] | None:
            numbers.append(block["header"]["number"])
            return numbers if len(numbers) == 2 else None

        headers = in_background(lambda: substrate.subscribe_block_headers(handle, finalized_only=True))
        until("the first header", lambda: numbers or None)
        # Subscriptions still deliver blocks.
        chain.inject("truncate", methods=["state_call", "chain_getHeader"])
        later = take(metagraphs, 1)
        chain._control("POST", "/blocks", {"blocks": 1})
        until("two failed reads", lambda: caplog.text.count("cannot read block 1") > 1 or None)
        chain.clear_faults()
        assert (later.result(DEADLINE_S)[0].block, headers.result(DEADLINE_S)) == (1, [0, 1])


@pytest.mark.parametrize(
    ("kind", "fields"), [("half_open", {"times": 1}), ("rate_limit", {"times": 1}), ("upgrade", {"at_block": 11})]
)
def test_values_are_followed_under_a_fault(kind: str, fields: dict[str, int]) -> None:
    with mycelium_devchain.Devchain() as chain:
        chain.make_blocks(10)
        values = SubstrateInterface(chain.url, timeout=4 if kind == "half_open" else 20).follow_value(
            "System", "Number"
        )
        assert take(values, 1).result(DEADLINE_S)[0][0] == 10
        chain.inject(kind, **fields)
        chain._control("POST", "/blocks", {"blocks": 2})
        assert [int(value) for _, value in take(values, 2).result(DEADLINE_S)] == [11, 12]


def test_values_of_discarded_blocks_are_skipped(caplog: pytest.LogCaptureFixture) -> None:
    with mycelium_devchain.Devchain(arguments=["--history", "8"]) as chain:
        substrate = SubstrateInterface(chain.url)
        values = substrate.follow_value("System", "Number")
        assert next(values)[0] == 0
        chain.make_blocks(20)
        ((block, value),) = take(values, 1).result(DEADLINE_S)
        assert block == int(value) > 10
        assert "block 1 is skipped" in caplog.text
        with pytest.raises(ChainError, match="Numbr"):
            next(substrate.follow_value("System", "Numbr"))


@pytest.mark.parametrize("kind", ["stall", "finality_stall"])
def test_iterator_leaves_a_stalled_endpoint(kind: str, tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    with Devchain(tmp_path / "first") as first, Devchain(tmp_path / "second") as second:
        blocks = SubstrateInterface(first.url, fallback_urls=[second.url]).follow_blocks()
        start = next(blocks).number
        first.inject(kind)
        second.make_blocks(first.block + 10)
        count = first.block + 5 - start
        followed = take(blocks, count).result(DEADLINE_S)
        assert [block.number for block in followed] == list(range(start + 1, start + 1 + count))
        until("the message", lambda: f"so `{second.url}` replaces it" in caplog.text or None)


def test_reads_leave_a_stalled_endpoint(tmp_path: Path) -> None:
    with Devchain(tmp_path / "first", faults=["stall:at_block=4"]) as first, Devchain(tmp_path / "second") as second:
        substrate = SubstrateInterface(first.url, fallback_urls=[second.url], timeout=DEADLINE_S)
        until("a block of the fallback", lambda: substrate.get_block_number() > 4 or None)
        # A new connection sees the age of the block, so its first read is current.
        until("an old block", lambda: second.block > 20 or None)
        assert SubstrateInterface(first.url, fallback_urls=[second.url], timeout=100).get_block_number() > 20


def test_stalled_endpoint_stays_if_no_other_is_ahead(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    with (
        Devchain(tmp_path / "first", faults=["stall:at_block=6"]) as first,
        Devchain(tmp_path / "behind", faults=["stall:at_block=3"]) as behind,
        Devchain(tmp_path / "foreign", GENESIS | {"accounts": []}) as foreign,
    ):
        foreign.make_blocks(50)
        substrate = SubstrateInterface(first.url, fallback_urls=[behind.url, foreign.url], timeout=DEADLINE_S)
        blocks = substrate.follow_blocks(finalized=False)
        last = in_background(lambda: next(block for block in blocks if block.number == 6))
        assert last.result(DEADLINE_S).hash == first.rpc("chain_getBlockHash", 6)
        until("the warning", lambda: f"`{first.url}` has no block after 6" in caplog.text or None)
        until("an old block", lambda: foreign.block > 70 or None)
        assert substrate.get_block_number() == 6
        assert "replaces it" not in caplog.text


@pytest.mark.usefixtures("environment")
def test_miner_starts_during_an_outage(monkeypatch: pytest.MonkeyPatch) -> None:
    with mycelium_devchain.Devchain() as chain:
        chain.stop()
        for name, value in {"REFRESH_NODES": "true", "SUBTENSOR_ADDRESS": chain.url, "NETUID": "1"}.items():
            monkeypatch.setenv(name, value)
        connect = interface.get_substrate

        def connect_or_fail_soon(subtensor_network: str | None, subtensor_address: str | None) -> SubstrateInterface:
            # The short limit must not apply to later reads.
            connect(subtensor_network, subtensor_address, timeout=0.2).close()
            return connect(subtensor_network, subtensor_address)

        monkeypatch.setattr(interface, "get_substrate", connect_or_fail_soon)
        metagraph = factory_config().metagraph
        chain.start()
        metagraph.sync_nodes()
        assert len(metagraph.nodes) == 5


def test_watch_after_a_revision_waits_for_its_store(tmp_path: Path) -> None:
    server = store_in_memory(tmp_path)
    store = Store(server.address, timeout=1)
    with pytest.raises(StoreConnectionError):
        store.watch("key")
    changes = take(store.watch("key", after=0), 1)
    with server:
        Store(server.address, timeout=DEADLINE_S).put("key", "value")
        assert changes.result(DEADLINE_S)[0].value == b"value"


@pytest.mark.parametrize("fault", ["drop:after_replies=25,times=3", "reorg:blocks=2,every=5", "upgrade:at_block=15"])
def test_weights_reach_the_chain_once(fault: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("MYCELIUM_STATE_DIR", str(tmp_path / "records"))
    with Devchain(tmp_path, faults=[fault]) as chain:
        substrate = SubstrateInterface(chain.url)
        until("a permit", lambda: any(substrate.query("SubtensorModule", "ValidatorPermit", [NETUID])) or None)
        before = substrate.get_account_nonce(SIGNER.ss58_address)
        for _ in range(3):
            assert mycelium.set_weights(SIGNER, netuid=NETUID, weights={2: 1.0}, url=chain.url, timeout=60).finalized
        assert substrate.get_account_nonce(SIGNER.ss58_address) == before + 3


@pytest.mark.parametrize("place", ["wallet", "pod"])
def test_stopped_chain_leads_to_an_unknown_outcome(place: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("MYCELIUM_STATE_DIR", str(tmp_path / "records"))
    with ExitStack() as stack:
        chain = stack.enter_context(Devchain(tmp_path))
        # The first epoch gives the permit.
        chain.make_blocks(16)
        substrate, keypair = SubstrateInterface(chain.url), SIGNER
        if place == "pod":
            sidecar = stack.enter_context(SidecarProcess(tmp_path, network_config(chain.url)))
            sidecar.wait_for_signer()
            monkeypatch.setenv("MYCELIUM_SOCKET", str(sidecar.socket))
            keypair = load_hotkey_keypair("default", "default")
        # The call below has little time, so the connection must be open already.
        substrate.get_block_number()
        chain.inject("stall")
        with pytest.raises(OutcomeUnknownError, match="idempotency_key: `stalled`") as raised:
            mycelium.set_weights(
                keypair, netuid=NETUID, weights={2: 1.0}, url=chain.url, timeout=2, idempotency_key="stalled"
            )
        assert raised.value.idempotency_key == "stalled"


def test_rate_limit_of_the_pool_is_an_error_for_weights(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("MYCELIUM_STATE_DIR", str(tmp_path / "records"))
    with Devchain(tmp_path, GENESIS, ["pool_error:code=1010,custom=6"]) as chain:
        substrate = SubstrateInterface(chain.url)
        until("a permit", lambda: any(substrate.query("SubtensorModule", "ValidatorPermit", [NETUID])) or None)
        with pytest.raises(WeightsTooSoonError, match="wait until the rate limit has passed"):
            mycelium.set_weights(SIGNER, netuid=NETUID, weights={2: 1.0}, url=chain.url)
