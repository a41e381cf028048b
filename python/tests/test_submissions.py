"""Submissions end in time, and their records are valid only as long as the chain has their blocks."""

import json
import os
import tempfile
from base64 import b64encode
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any

import pytest

import mycelium
from mycelium import Keypair, SubstrateInterface
from mycelium.chain.chain_utils import load_hotkey_keypair
from mycelium.chain.weights import set_node_weights
from mycelium.errors import (
    ArgumentError,
    ChainConnectionError,
    ExtrinsicError,
    MyceliumError,
    OutcomeUnknownError,
    SidecarError,
    SignerError,
    WeightsTooSoonError,
)
from mycelium.sidecar import Sidecar
from mycelium.validator.client import ValidatorClient
from mycelium_devchain import Devchain
from processes import ALICE, CHARLIE, DEADLINE_S, FERDIE, SidecarProcess, network_config, until

SIGNER = Keypair.create_from_uri("//Alice")

set_weights = partial(mycelium.set_weights, netuid=1, timeout=DEADLINE_S)


@pytest.fixture(autouse=True)
def state(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("MYCELIUM_STATE_DIR", str(tmp_path / "records"))
    return tmp_path / "records"


@pytest.fixture
def running() -> Iterator[Devchain]:
    """A chain that makes blocks also without extrinsics."""
    with Devchain(block_time="250ms") as chain:
        yield chain


@pytest.mark.parametrize("wait", ["none", "finalization"])
@pytest.mark.parametrize("blocks", [0, 20])
def test_key_is_free_after_a_reset(devchain: Devchain, wait: Any, blocks: int) -> None:  # noqa: ANN401
    set_weights(SIGNER, weights={4: 1}, url=devchain.url)
    set_weights(SIGNER, weights={2: 1}, url=devchain.url, idempotency_key="epoch-1", wait=wait)
    devchain.reset()
    if blocks:
        devchain.make_blocks(blocks)
    assert set_weights(SIGNER, weights={2: 1}, url=devchain.url, idempotency_key="epoch-1").finalized
    assert devchain.weights() == {0: {2: 65535}}


@pytest.mark.parametrize("blocks", [0, 5])
def test_open_record_does_not_reach_the_next_chain(devchain: Devchain, blocks: int) -> None:
    if blocks:
        devchain.make_blocks(blocks)
    substrate = SubstrateInterface(devchain.url)
    assert set_node_weights(substrate, SIGNER, [2], [1.0], 1, 0)
    devchain.reset()
    set_weights(SIGNER, weights={3: 1}, url=substrate, timeout=30)
    assert (devchain.weights(), substrate.get_account_nonce(ALICE)) == ({0: {3: 65535}}, 1)


def test_node_that_is_behind_does_not_free_a_key(devchain: Devchain, monkeypatch: pytest.MonkeyPatch) -> None:
    submit = partial(set_weights, SIGNER, weights={2: 1}, url=devchain.url, idempotency_key="epoch-1")
    submit()
    devchain.reset()
    # The development chain never has peers.
    monkeypatch.setattr("mycelium._weights_record._has_peers", lambda _: True)
    with pytest.raises(ChainConnectionError, match="try again when the node has caught up"):
        submit()
    assert devchain.weights() == {}


def test_receipt_follows_a_reorganisation(running: Devchain) -> None:
    submit = partial(set_weights, SIGNER, weights={2: 1}, url=running.url, idempotency_key="fork", wait="inclusion")
    with running.fault("finality_stall"):
        first = submit()
        assert first.block is not None
        with running.fault("stall"):
            running.reorg(running.block - first.block + 1)
    again = submit()
    assert first.block_hash != again.block_hash == running.rpc("chain_getBlockHash", again.block)
    assert SubstrateInterface(running.url).get_account_nonce(ALICE) == 1


def test_record_of_an_earlier_version_opens(devchain: Devchain, state: Path) -> None:
    first = set_weights(SIGNER, weights={2: 1}, url=devchain.url, idempotency_key="old")
    # Earlier versions had the files of all keys in one directory, and each request by UID.
    (entry,) = state.glob("*/*/*/*.json")
    entry.rename(entry.parents[1] / entry.name)
    (entry.parent / "request").unlink()
    assert set_weights(SIGNER, weights={CHARLIE: 1}, url=devchain.url, idempotency_key="old") == first


def test_record_of_a_newer_version_is_left_untouched(devchain: Devchain, state: Path) -> None:
    set_weights(SIGNER, weights={2: 1}, url=devchain.url, idempotency_key="new")
    (request,) = state.glob("*/*/*/request")
    request.write_text(text := json.dumps({"version": 2}))
    with pytest.raises(MyceliumError, match="a newer version has written"):
        set_weights(SIGNER, weights={2: 1}, url=devchain.url, idempotency_key="new")
    assert request.read_text() == text


def test_old_and_refused_records_are_removed(devchain: Devchain, state: Path) -> None:
    set_weights(SIGNER, weights={2: 1}, url=devchain.url)
    (old,) = state.glob("*/*/*/*.json")
    os.utime(old.parent, (0, 0))
    for _ in range(3):
        with pytest.raises(ExtrinsicError):
            set_weights(SIGNER, weights={2: 1}, url=devchain.url, mechanism=3)
    set_weights(SIGNER, weights={2: 1}, url=devchain.url)
    assert len(list(state.glob("*/*/*/request"))) == 1


@pytest.mark.parametrize("place", ["wallet", "pod"])
def test_request_is_compared_as_it_was_given(
    place: str, running: Devchain, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest
) -> None:
    keypair, socket = SIGNER, None
    if place == "pod":
        socket = start_pod(request, tmp_path, running, monkeypatch)
        keypair = load_hotkey_keypair("default", "default")
    submit = partial(set_weights, keypair, url=running.url, idempotency_key="same")
    first = submit(weights={CHARLIE: 1, FERDIE: 5})
    assert (first.weights, first.missing_hotkeys) == ({2: 65535}, (FERDIE,))
    ferdie = Keypair.create_from_uri("//Ferdie")
    ValidatorClient(ferdie, 1, running.url, coldkey=ferdie).register()
    if socket is not None:
        until("the new neuron", lambda: Sidecar(socket).metagraph().by_hotkey(FERDIE))
    assert submit(weights={CHARLIE: 1, FERDIE: 5}) == first
    with pytest.raises(ArgumentError, match="already used for another request"):
        submit(weights={CHARLIE: 5, FERDIE: 1})


def start_pod(request: pytest.FixtureRequest, folder: Path, chain: Devchain, monkeypatch: pytest.MonkeyPatch) -> Path:
    sidecar = SidecarProcess(folder, network_config(chain.url))
    request.addfinalizer(sidecar.stop)
    sidecar.start()
    sidecar.wait_for_signer()
    monkeypatch.setenv("MYCELIUM_SOCKET", str(sidecar.socket))
    return sidecar.socket


def test_home_directory_need_not_be_writable(
    devchain: Devchain, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    # Not even root can create a directory in a file.
    (tmp_path / "home").touch()
    monkeypatch.setenv("MYCELIUM_STATE_DIR", str(tmp_path / "home"))
    with pytest.raises(ArgumentError, match=r"MYCELIUM_STATE_DIR: `.*home` cannot be used .* a writable directory"):
        set_weights(SIGNER, weights={2: 1}, url=devchain.url)
    monkeypatch.delenv("MYCELIUM_STATE_DIR")
    monkeypatch.delenv("XDG_STATE_HOME", raising=False)
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    assert set_node_weights(SubstrateInterface(devchain.url), SIGNER, [2], [1.0], 1, 0, wait_for_inclusion=True)
    assert devchain.weights() == {0: {2: 65535}}
    assert "set MYCELIUM_STATE_DIR" in caplog.text


def test_checks_see_the_weights_of_a_call_that_did_not_wait() -> None:
    with Devchain(block_time="1s", hyperparameters={"weights_rate_limit": 500}) as chain:
        chain.make_blocks(501)
        set_weights(SIGNER, weights={2: 1}, url=chain.url, wait="none")
        with pytest.raises(WeightsTooSoonError, match="last update in block"):
            set_weights(SIGNER, weights={3: 1}, url=chain.url, wait="none")


def test_wait_for_a_turn_has_a_deadline(running: Devchain) -> None:
    steps: list[str] = []
    with ThreadPoolExecutor(1) as pool:
        with running.fault("finality_stall"):
            first = pool.submit(set_weights, SIGNER, weights={2: 1}, url=running.url, progress=steps.append)
            until("the first call", lambda: "sent" in steps or None)
            with pytest.raises(SignerError, match=r"did not end within 0\.2 s"):
                set_weights(SIGNER, weights={3: 1}, url=running.url, timeout=0.2)
        assert first.result().finalized


@pytest.mark.parametrize(("fault", "wait"), [("stall", (True, False)), ("finality_stall", (False, True))])
def test_call_ends_if_the_chain_stops(running: Devchain, fault: str, wait: tuple[bool, bool]) -> None:
    patient = SubstrateInterface(running.url)
    extrinsic = patient.create_signed_extrinsic(patient.compose_call("System", "remark", {"remark": b""}), SIGNER)
    running.inject(fault)
    with pytest.raises(OutcomeUnknownError, match=r"the subtensor node has had no new (final )?block for"):
        SubstrateInterface(running.url, timeout=3).submit_extrinsic(extrinsic, *wait)


def test_replaced_extrinsic_ends_its_call(running: Devchain) -> None:
    substrate = SubstrateInterface(running.url)
    running.inject("stall")
    calls = [substrate.compose_call("System", "remark", {"remark": text}) for text in (b"loser", b"winner")]
    loser, winner = (substrate.create_signed_extrinsic(call, SIGNER) for call in calls)
    empty_pool = running.snapshot()
    with ThreadPoolExecutor(1) as pool:
        replaced = pool.submit(substrate.submit_extrinsic, loser, True)
        until("the first extrinsic", lambda: running.rpc("author_pendingExtrinsics") or None)
        running.revert(empty_pool)
        substrate.submit_extrinsic(winner)
        running.clear_faults()
        with pytest.raises(ExtrinsicError, match="another extrinsic of the account has used the nonce"):
            replaced.result(DEADLINE_S)


def test_expired_extrinsic_ends_its_call(running: Devchain) -> None:
    substrate = SubstrateInterface(running.url)
    call = substrate.compose_call("System", "remark", {"remark": b""})
    with running.fault("stall"), ThreadPoolExecutor(1) as pool:
        # No block includes an extrinsic behind a gap.
        extrinsic = substrate.create_signed_extrinsic(call, SIGNER, era={"period": 16}, nonce=7)
        expired = pool.submit(substrate.submit_extrinsic, extrinsic, True)
        until("the end of the call", lambda: (running.make_blocks() and expired.done()) or None)
        with pytest.raises(ExtrinsicError, match="the extrinsic has expired"):
            expired.result()


def test_pod_with_a_wallet_makes_all_calls_of_the_hotkey(
    running: Devchain, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest
) -> None:
    monkeypatch.setenv("MYCELIUM_WALLET_MODE", "sidecar")
    start_pod(request, tmp_path, running, monkeypatch)
    keypair, substrate = load_hotkey_keypair("default", "default"), SubstrateInterface(running.url)
    for _ in range(2):
        ValidatorClient(keypair, 1, substrate).publish_prometheus("203.0.113.1", 9090)
    assert substrate.query("SubtensorModule", "Prometheus", [1, ALICE])["port"] == 9090
    assert substrate.get_account_nonce(ALICE) == 1
    info = {"fields": [{"Sha256": bytes(32)}]}
    assert substrate.submit_call(keypair, "Commitments", "set_commitment", {"netuid": 1, "info": info}).finalized
    commit = {"netuid": 1, "commit": b"x", "reveal_round": 10**9, "commit_reveal_version": 4}
    with pytest.raises(ExtrinsicError) as raised:
        substrate.submit_call(keypair, "SubtensorModule", "commit_timelocked_weights", commit)
    assert (raised.value.pallet, raised.value.name) == ("SubtensorModule", "CommitRevealDisabled")
    with pytest.raises(SignerError, match="cannot be signed by a sidecar"):
        substrate.submit_call(keypair, "Balances", "transfer_keep_alive", {"dest": FERDIE, "value": 1})


@pytest.mark.usefixtures("in_pod")
def test_pod_without_a_wallet_names_the_setting(chain: Devchain) -> None:
    keypair = load_hotkey_keypair("default", "default")
    with pytest.raises(SignerError, match=r"With `spec\.wallet`"):
        SubstrateInterface(chain.url).submit_call(keypair, "System", "remark", {"remark": b"x"})


def test_pod_without_a_wallet_publishes_prometheus_and_any_commitment(
    running: Devchain, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest
) -> None:
    start_pod(request, tmp_path, running, monkeypatch)
    keypair, substrate = load_hotkey_keypair("default", "default"), SubstrateInterface(running.url)
    ValidatorClient(keypair, 1, substrate).publish_prometheus("203.0.113.1", 9090)
    assert substrate.query("SubtensorModule", "Prometheus", [1, ALICE])["port"] == 9090
    # Fiber puts the fields into a second list.
    info = {"fields": [[{"Sha256": bytes(32)}]]}
    assert substrate.submit_call(keypair, "Commitments", "set_commitment", {"netuid": 1, "info": info}).finalized

    # The name does not let another call pass.
    call = substrate.compose_call(
        "SubtensorModule", "set_weights", {"netuid": 1, "dests": [2], "weights": [1], "version_key": 0}
    )
    body = {"call": b64encode(call.data).decode(), "name": "SubtensorModule.serve_prometheus"}
    with pytest.raises(SidecarError, match=r"is encoded as SubtensorModule\.set_weights"):
        Sidecar()._submit("/v1/wallet/calls", body, None, "finalization", 60)
