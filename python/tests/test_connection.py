"""Connections: time limits, fail-over, copies, signals, and everything that is read by name."""

import contextlib
import copy
import itertools
import multiprocessing
import os
import pickle
import signal
import socket
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from urllib.parse import urlsplit

import pytest

from mycelium.chain import fetch_nodes
from mycelium.chain.fetch_nodes import get_nodes_for_netuid
from mycelium.chain.interface import SubstrateInterface, get_substrate
from mycelium.errors import ChainConnectionError, ChainTimeoutError
from processes import BOB, FERDIE, GENESIS, NETUID, PAYER, Devchain, until

pytestmark = pytest.mark.usefixtures("both")


@pytest.fixture(scope="module")
def substrate(chain: Devchain) -> SubstrateInterface:
    return get_substrate(subtensor_address=chain.url)


@pytest.fixture
def silent_url() -> Iterator[str]:
    """An endpoint that accepts connections but never responds."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield f"ws://127.0.0.1:{server.getsockname()[1]}"


def test_misspelt_methods_are_found(substrate: SubstrateInterface) -> None:
    assert hasattr(substrate, "query_multi")
    assert not hasattr(substrate, "quary")
    with pytest.raises(AttributeError, match="no attribute 'quary'"):
        # If mypy accepts the name, it reports this comment as unused.
        substrate.quary()  # type: ignore[attr-defined]


def test_many_values_are_read_with_one_request(substrate: SubstrateInterface, chain: Devchain) -> None:
    keys = [substrate.create_storage_key("SubtensorModule", "Uids", [NETUID, hotkey]) for hotkey in (BOB, FERDIE)]
    keys.append(substrate.create_storage_key("System", "Number"))
    values = substrate.query_multi(keys, block_hash=chain.genesis_hash)
    assert [key for key, _ in values] == keys
    assert [value.value for _, value in values] == [1, None, 0]


def test_repeated_key_has_its_value_each_time(substrate: SubstrateInterface) -> None:
    uid = substrate.create_storage_key("SubtensorModule", "Uids", [NETUID, BOB])
    # This entry has a default, which a missing value would turn into.
    owner = substrate.create_storage_key("SubtensorModule", "Owner", [BOB])
    values = substrate.query_multi([uid, owner, uid, owner])
    assert [value.value for _, value in values] == [1, BOB, 1, BOB]


def test_blocks_contain_extrinsics_and_events(substrate: SubstrateInterface) -> None:
    call = substrate.compose_call("System", "remark", {"remark": "0x1234"})
    extrinsic = substrate.create_signed_extrinsic(call, PAYER)
    receipt = substrate.submit_extrinsic(extrinsic, wait_for_inclusion=True)
    block = substrate.get_block(receipt.block_hash)
    assert (block["header"]["number"], block["header"]["hash"]) == (receipt.block_number, receipt.block_hash)
    (signed,) = [extrinsic for extrinsic in block["extrinsics"] if extrinsic["address"] == PAYER.ss58_address]
    assert signed["call"] == {
        "call_module": "System",
        "call_function": "remark",
        "call_args": {"remark": "0x1234"},
    }
    events = substrate.get_events(receipt.block_hash)
    own = [event["event_id"] for event in events if event["extrinsic_idx"] == signed["extrinsic_idx"]]
    assert "ExtrinsicSuccess" in own
    assert substrate.get_account_nonce(PAYER.ss58_address) <= substrate.get_account_next_index(PAYER.ss58_address)


def test_final_blocks_are_followed_without_gaps(substrate: SubstrateInterface) -> None:
    blocks = list(itertools.islice(substrate.follow_blocks(), 4))
    assert [block.number for block in blocks] == list(range(blocks[0].number, blocks[0].number + 4))
    assert substrate.get_block_hash(blocks[1].number) == blocks[1].hash
    changes = list(itertools.islice(substrate.follow_value("System", "Number"), 3))
    assert [int(value) for _, value in changes] == [block for block, _ in changes]
    assert substrate.subscribe_block_headers(lambda header, number, _: header if number == 1 else None)


def test_netuid_can_be_a_text(substrate: SubstrateInterface) -> None:
    assert get_nodes_for_netuid(substrate, "2") == get_nodes_for_netuid(substrate, 2)
    for wrong in ("two", None, 1.5, True):
        with pytest.raises(ValueError, match=f"netuid: `{wrong}` is not an integer from 0 to 65535"):
            get_nodes_for_netuid(substrate, wrong)  # type: ignore[arg-type]


def test_replaced_function_opens_the_connection(chain: Devchain, monkeypatch: pytest.MonkeyPatch) -> None:
    opened = []

    def replacement(subtensor_network: str | None = None, subtensor_address: str | None = None) -> SubstrateInterface:
        opened.append(subtensor_address)
        return get_substrate(subtensor_network, chain.url)

    monkeypatch.setattr(fetch_nodes, "get_substrate", replacement)
    assert get_nodes_for_netuid(SimpleNamespace(url="ws://elsewhere:1"), 2)[0].hotkey == FERDIE
    assert set(opened) == {"ws://elsewhere:1"}


def sockets(url: str) -> int:
    """Count the connections of this process to an endpoint."""
    count = 0
    for file in Path("/dev/fd").iterdir():
        with contextlib.suppress(OSError):
            if file.is_socket():
                with socket.fromfd(int(file.name), socket.AF_INET, socket.SOCK_STREAM) as duplicate:
                    count += duplicate.getpeername() == ("127.0.0.1", urlsplit(url).port)
    return count


def test_all_objects_for_an_address_share_one_socket(tmp_path: Path) -> None:
    with Devchain(tmp_path) as own:
        first, second = get_substrate(subtensor_address=own.url), get_substrate(subtensor_address=own.url)
        foreign = SimpleNamespace(url=own.url)
        assert get_nodes_for_netuid(foreign, 2) == get_nodes_for_netuid(first, 2) == get_nodes_for_netuid(second, 2)
        assert sockets(own.url) == 1
        first.close()
        assert second.get_block_number() >= 0
        assert sockets(own.url) == 1


def test_silent_endpoint_is_given_up_after_the_timeout(
    chain: Devchain, silent_url: str, caplog: pytest.LogCaptureFixture
) -> None:
    with pytest.raises(ChainTimeoutError, match=r"no response within 0\.5 s") as raised:
        # In a pod, the first call connects.
        get_substrate(subtensor_address=silent_url, timeout=0.5).get_block_number()
    assert (raised.value.endpoints, isinstance(raised.value, TimeoutError)) == ((silent_url,), True)
    # The other endpoint takes over.
    substrate = get_substrate(subtensor_address=silent_url, timeout=10, fallback_addresses=[chain.url])
    assert substrate.get_block_hash(0) == chain.genesis_hash
    until("the message", lambda: "a call to the chain is repeated: no response in time" in caplog.text or None)
    with pytest.raises(ValueError, match="timeout: `0` is invalid"):
        get_substrate(subtensor_address=chain.url, timeout=0)


def test_endpoints_of_another_chain_are_not_used(chain: Devchain, tmp_path: Path) -> None:
    with Devchain(tmp_path, GENESIS | {"accounts": []}) as other:
        assert other.genesis_hash != chain.genesis_hash
        substrate = get_substrate(subtensor_address=other.url, fallback_addresses=[chain.url])
        assert substrate.genesis_hash == other.genesis_hash
        other.stop()
        with pytest.raises(ValueError, match=f"`{chain.url}` belongs to another chain"):
            substrate.get_block_number()


def test_signal_handler_can_use_the_package_during_a_call(chain: Devchain, silent_url: str) -> None:
    answers: list[object] = []
    waiting = SubstrateInterface(silent_url, connect=False, timeout=1.5)

    def handler(_signal: int, _frame: object) -> None:
        answers.append(get_nodes_for_netuid(SimpleNamespace(url=chain.url), 2)[0].hotkey)
        # The interrupted call is connecting, so this one waits for the same connection.
        with pytest.raises(ChainConnectionError):
            waiting.get_block_number()
        answers.append("second")

    before = signal.signal(signal.SIGALRM, handler)
    try:
        signal.setitimer(signal.ITIMER_REAL, 0.3)
        with pytest.raises(ChainConnectionError):
            waiting.get_block_number()
    finally:
        signal.signal(signal.SIGALRM, before)
    assert answers == [FERDIE, "second"]


def test_ctrl_c_ends_a_call_within_200_ms(silent_url: str) -> None:
    waiting = SubstrateInterface(silent_url, connect=False, timeout=30)
    pressed = 0.0

    def press() -> None:
        nonlocal pressed
        pressed = time.monotonic()
        os.kill(os.getpid(), signal.SIGINT)

    def call() -> None:
        threading.Timer(0.3, press).start()
        waiting.get_block_number()

    def is_quick() -> bool | None:
        with pytest.raises(KeyboardInterrupt):
            call()
        return time.monotonic() - pressed < 0.2 or None

    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        # A busy machine only adds time, so one quick interruption is proof enough.
        until("a quick interruption", is_quick)
    finally:
        signal.signal(signal.SIGINT, before)


def test_connections_are_copied_and_pickled(chain: Devchain) -> None:
    substrate = get_substrate(subtensor_address=chain.url, timeout=7)
    for copied in (copy.copy(substrate), copy.deepcopy(substrate), pickle.loads(pickle.dumps(substrate))):  # noqa: S301
        assert copied.url == chain.url
        substrate.close()
        assert copied.get_block_hash(0) == chain.genesis_hash
    context = multiprocessing.get_context("spawn")
    with context.Pool(1) as pool:
        assert pool.apply(first_hotkey, (substrate,)) == FERDIE


def first_hotkey(substrate: SubstrateInterface) -> str:
    return get_nodes_for_netuid(substrate, 2)[0].hotkey


def test_api_keys_are_not_shown() -> None:
    substrate = SubstrateInterface("wss://user:pass@host:1/v2/SECRETKEY1234", connect=False)
    assert repr(substrate) == "SubstrateInterface('wss://host:1')"
