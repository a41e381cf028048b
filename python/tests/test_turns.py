"""The calls of one hotkey take turns, and an address that the chain has is not published again."""

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import pytest

from mycelium import Keypair, SubstrateInterface
from mycelium.chain.commitments import publish_raw_commitment
from mycelium.chain.post_ip_to_chain import ip_to_int, post_node_ip_to_chain
from mycelium.errors import ChainError
from mycelium.validator.client import ValidatorClient
from mycelium_devchain import Devchain
from processes import ALICE

SIGNER = Keypair.create_from_uri("//Alice")


@pytest.fixture(autouse=True)
def state(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("MYCELIUM_STATE_DIR", str(tmp_path))


def test_threads_with_one_hotkey_take_turns() -> None:
    with Devchain(block_time="250ms") as chain:
        substrate = SubstrateInterface(chain.url)
        client = ValidatorClient(SIGNER, 1, substrate)
        calls: list[Callable[[], object]] = [
            partial(client.set_weights, {2: 1}),
            partial(client.publish_axon, "203.0.113.1", 8091),
            partial(client.publish_prometheus, "203.0.113.1", 9090),
            partial(publish_raw_commitment, substrate, SIGNER, 1, b"model"),
            partial(substrate.submit_call, SIGNER, "System", "remark", {"remark": b""}),
        ]
        with ThreadPoolExecutor(len(calls)) as pool:
            list(pool.map(lambda call: call(), calls))
        assert substrate.get_account_nonce(ALICE) == len(calls)


def test_same_address_is_published_once() -> None:
    with Devchain(block_time="250ms", hyperparameters={"serving_rate_limit": 5000}) as chain:
        substrate = SubstrateInterface(chain.url)
        client = ValidatorClient(SIGNER, 1, substrate)
        for _ in range(2):
            assert post_node_ip_to_chain(substrate, SIGNER, 1, "203.0.113.1", 8091, ALICE, wait_for_finalization=False)
        client.publish_prometheus("203.0.113.1", 9090)
        same = {"netuid": 1, "version": 1, "ip": ip_to_int("203.0.113.1"), "port": 9090, "ip_type": 4}
        receipt = substrate.submit_call(SIGNER, "SubtensorModule", "serve_prometheus", same)
        assert receipt.is_success
        with pytest.raises(ChainError, match="nothing was submitted"):
            receipt.process_events()
        assert substrate.get_account_nonce(ALICE) == 2


def test_another_address_is_published(devchain: Devchain) -> None:
    for port in (8091, 8092):
        ValidatorClient(SIGNER, 1, devchain.url).publish_axon("203.0.113.1", port)
    assert devchain.neurons()[0].axon == "203.0.113.1:8092"


def test_call_needs_no_directory(devchain: Devchain, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "file").touch()
    monkeypatch.setenv("MYCELIUM_STATE_DIR", str(tmp_path / "file"))
    assert SubstrateInterface(devchain.url).submit_call(SIGNER, "System", "remark", {"remark": b""}).finalized
