"""Signatures, submissions, chain data and events, through a sidecar and a chain of their own."""

import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

import mycelium
from mycelium.chain.chain_utils import load_hotkey_keypair
from mycelium.chain.interface import get_substrate
from mycelium.errors import SidecarError, SignerError, WalletError
from mycelium.models import NewBlock, RegistrySnapshot
from mycelium.sidecar import Sidecar
from processes import ALICE, BOB, CHARLIE, GENESIS, Devchain, SidecarProcess, network_config, until


@pytest.fixture(scope="module")
def process(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SidecarProcess]:
    """The sidecar of the validator //Alice."""
    folder = tmp_path_factory.mktemp("signing")
    # The chain of the other tests has another genesis hash.
    with (
        Devchain(folder, GENESIS | {"accounts": []}) as chain,
        SidecarProcess(folder, network_config(chain.url)) as process,
    ):
        process.wait_for_signer()
        yield process


@pytest.fixture
def sidecar(process: SidecarProcess) -> Sidecar:
    return Sidecar(process.socket)


def test_weights_are_on_the_chain_and_set_once_per_key(sidecar: Sidecar) -> None:
    done = sidecar.set_weights({2: 3.0, 3: 1.0}, idempotency_key="first")
    assert (done.state, done.call, done.idempotency_key) == ("finalized", "set_weights", "first")
    assert done.block is not None
    assert sidecar.set_weights({2: 3.0, 3: 1.0}, idempotency_key="first") == done
    assert sidecar.submission("first") == done
    assert done in sidecar.submissions()
    matrix = sidecar.weights(uid=0, block=done.block)
    assert [row.uid for row in matrix.rows] == [0]
    assert matrix.rows[0].shares() == pytest.approx({2: 0.75, 3: 0.25}, abs=1e-4)


def test_sidecar_signs_for_its_own_chain_and_subnet_only(
    process: SidecarProcess, chain: Devchain, monkeypatch: pytest.MonkeyPatch
) -> None:
    with pytest.raises(WalletError, match="cannot be read"):
        load_hotkey_keypair("default", "default")
    monkeypatch.setenv("MYCELIUM_SOCKET", str(process.socket))
    keypair = load_hotkey_keypair("default", "default")
    assert (keypair.ss58_address, keypair.private_key) == (ALICE, None)
    with pytest.raises(SignerError, match="only for subnet 1 of its own chain"):
        mycelium.set_weights(keypair, netuid=1, weights={2: 1.0}, url=chain.url)
    # The sidecar makes no calls that move funds.
    with pytest.raises(SignerError, match="make other calls, such as those for stake"):
        get_substrate(None, chain.url).submit_call(
            keypair, "Balances", "transfer_keep_alive", {"dest": BOB, "value": 1}
        )
    with pytest.raises(SignerError, match="has the form of a signed HTTP request") as raised:
        keypair.sign(f"{time.time_ns()}_abc:{BOB}")
    assert raised.value.rule == "message"


def test_error_contains_the_key_and_the_kind(sidecar: Sidecar) -> None:
    sidecar.publish_commitment("model-1", idempotency_key="commitment")
    with pytest.raises(SidecarError, match="commitment") as raised:
        sidecar.publish_commitment(b"model-2", idempotency_key="commitment")
    error = raised.value
    assert (error.status, error.kind) == (422, "urn:mycelium:idempotency-key-reused")
    assert (error.class_, error.idempotency_key) == ("configuration", "commitment")
    with pytest.raises(SidecarError, match="nothing was submitted") as raised:
        sidecar.submission("unknown/key?")
    assert (raised.value.status, raised.value.class_) == (404, None)


def test_commitments_are_read_back(sidecar: Sidecar) -> None:
    hotkey = sidecar.status().hotkey
    block = sidecar.publish_commitment("x" * 512).block
    (commitment,) = sidecar.commitments(hotkey, block).commitments
    assert (commitment.hotkey, commitment.fields[0].text) == (hotkey, "x" * 512)

    block = sidecar.publish_commitment("secret", reveal_round=1_000_000_000).block
    assert sidecar.commitments(hotkey, block).commitments[0].fields[0].form == "TimelockEncrypted"
    assert sidecar.revealed_commitments(hotkey).hotkeys == {}


def test_axon_is_published(sidecar: Sidecar) -> None:
    assert sidecar.publish_axon("10.1.2.3", 8091, version=3, wait="inclusion").block is not None
    axon = until("the axon", lambda: neuron.axon if (neuron := sidecar.status().neuron) else None)
    assert (axon.ip, axon.port, axon.version) == ("10.1.2.3", 8091, 3)


def test_messages_are_signed_in_a_domain_of_the_policy(sidecar: Sidecar) -> None:
    text = sidecar.sign("hello")
    assert text.hotkey == ALICE
    assert text.signature.startswith("0x")
    assert sidecar.sign(b"hello").signed == text.signed
    with pytest.raises(SidecarError, match="domain: `unknown`") as raised:
        sidecar.sign("hello", domain="unknown")
    assert raised.value.kind == "urn:mycelium:policy-denied"


def test_signed_request_is_verified_once(sidecar: Sidecar) -> None:
    until("a permit", lambda: sidecar.verify(ALICE) or None)
    headers = sidecar.sign_request(ALICE, "POST", "/infer?model=a", b"{}")
    assert not sidecar.verify_request("POST", "/infer?model=b", headers, b"{}")
    result = sidecar.verify_request("POST", "/infer?model=a", headers, b"{}")
    assert result
    assert (result.hotkey, result.uid, result.status) == (ALICE, 0, 200)
    assert sidecar.verify_request("POST", "/infer?model=a", headers, b"{}").status == 401
    with pytest.raises(ValueError, match="method: `post`"):
        sidecar.sign_request(ALICE, "post", "/infer")


def test_chain_data_is_read_at_one_block(sidecar: Sidecar) -> None:
    # The genesis block cannot be requested by its number.
    parameters = until("a block after the genesis", lambda: read if (read := sidecar.hyperparameters()).block else None)
    assert parameters.hyperparameters["tempo"] == 10
    assert sidecar.hyperparameters(block=parameters.block) == parameters
    metagraph = sidecar.metagraph()
    bob = metagraph.by_hotkey(BOB)
    assert bob is not None
    balance = sidecar.balance(bob.coldkey)
    assert balance.free > 0
    identities = sidecar.identities([bob.coldkey])
    assert (identities.subnet, identities.coldkeys) == (None, {})
    assert sidecar.bonds(uid=1).netuid == metagraph.netuid
    with pytest.raises(ValueError, match="coldkey: `5Grw`"):
        sidecar.balance("5Grw")


def test_watch_continues_after_the_last_event(sidecar: Sidecar) -> None:
    events = sidecar.watch()
    snapshot = next(events)
    assert isinstance(snapshot, RegistrySnapshot)
    assert CHARLIE in {entry.hotkey for entry in snapshot.entries}
    block = next(event for event in events if isinstance(event, NewBlock))
    assert block.sequence > snapshot.sequence
    following = next(sidecar.watch(after=block.sequence))
    assert not isinstance(following, RegistrySnapshot)
    assert following.sequence > block.sequence


# This test is the last one, because the next extrinsic has to wait for some blocks.
def test_submission_survives_a_restart_of_the_sidecar(process: SidecarProcess, sidecar: Sidecar) -> None:
    substrate = get_substrate(None, sidecar.status().chain.endpoint)
    before = substrate.get_account_nonce(ALICE)

    def restart() -> None:
        journal = process.folder / "data/signer/extrinsics"
        until("a record", lambda: any("restart" in path.read_text() for path in journal.glob("*.json")) or None)
        process.stop()
        process.start()

    with ThreadPoolExecutor(1) as pool:
        restarted = pool.submit(restart)
        assert sidecar.set_weights({2: 1.0}, idempotency_key="restart").state == "finalized"
        restarted.result()
    assert substrate.get_account_nonce(ALICE) == before + 1
