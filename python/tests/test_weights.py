"""Weights that validators set, with a wallet and in a pod, on a chain of their own."""

import json
import multiprocessing
import os
import signal
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import cache, partial
from pathlib import Path
from types import MappingProxyType
from typing import Any

import numpy as np
import pandas as pd
import pytest

import mycelium
from mycelium import Keypair
from mycelium.chain import chain_utils
from mycelium.chain import weights as weights_module
from mycelium.chain.chain_utils import load_hotkey_keypair
from mycelium.chain.interface import SubstrateInterface, get_substrate
from mycelium.chain.weights import get_bonds, get_weights, normalize, set_node_weights, to_u16, validate_weights
from mycelium.errors import (
    ChainConnectionError,
    ExtrinsicError,
    InsufficientStakeError,
    InvalidWeightsError,
    MyceliumError,
    NotRegisteredError,
    NoValidatorPermitError,
    SignerError,
    SubnetNotFoundError,
    WeightsTooSoonError,
    WeightsVersionError,
)
from mycelium.sidecar import Sidecar
from processes import (
    ALICE,
    CHARLIE,
    DAVE,
    EVE,
    FERDIE,
    PAYER,
    Devchain,
    SidecarProcess,
    free_port,
    network_config,
    until,
    write_wallet,
)

OPEN, COMMITTED, LIMITED, STRICT = 1, 2, 3, 4

# The first neuron is a validator with a wallet. The second one is a validator with a pod. It has another hotkey in each
# subnet, because a sidecar shares its hotkey with no other process.
_NEURONS = [
    {"hotkey": ALICE, "coldkey": "//Alice", "stake": "50000"},
    {"hotkey": "//Pod", "coldkey": "//Bob", "stake": "20000"},
    {"hotkey": CHARLIE, "coldkey": "//Charlie"},
    {"hotkey": DAVE, "coldkey": "//Dave"},
    {"hotkey": EVE, "coldkey": "//Eve", "stake": "1500"},
]
_RULES: dict[int, dict[str, Any]] = {
    OPEN: {"commit_reveal": False, "weights_rate_limit": 0},
    COMMITTED: {"commit_reveal": True, "weights_rate_limit": 0},
    LIMITED: {"commit_reveal": False, "weights_rate_limit": 5000},
    STRICT: {"commit_reveal": False, "weights_rate_limit": 0, "weights_version": 7, "min_allowed_weights": 3},
}
_GENESIS: dict[str, Any] = {
    "stake_threshold": "1000",
    "accounts": [{"account": PAYER.ss58_address, "balance": "10"}, {"account": ALICE, "balance": "10"}],
    "subnets": [
        {
            "netuid": netuid,
            "hyperparameters": {"tempo": 10, "max_validators": 2} | rules,
            "neurons": [_NEURONS[0], _NEURONS[1] | {"hotkey": f"//Pod{netuid}"}, *_NEURONS[2:]],
        }
        for netuid, rules in _RULES.items()
    ],
}


@pytest.fixture(scope="module")
def chain(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Devchain]:
    """A chain with one subnet for each kind of rules."""
    with Devchain(tmp_path_factory.mktemp("weights"), _GENESIS) as chain:
        substrate = get_substrate(subtensor_address=chain.url)

        def permitted() -> bool | None:
            permits = [substrate.query("SubtensorModule", "ValidatorPermit", [netuid]) for netuid in _RULES]
            return all(any(permit) for permit in permits) or None

        until("validator permits", permitted)
        yield chain


@pytest.fixture(scope="module")
def substrate(chain: Devchain) -> SubstrateInterface:
    return get_substrate(subtensor_address=chain.url)


@pytest.fixture(autouse=True)
def state(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A folder for the records of submissions."""
    monkeypatch.setenv("MYCELIUM_STATE_DIR", str(tmp_path))
    return tmp_path


@pytest.fixture(scope="module")
def pods(chain: Devchain, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[[int], Path]]:
    """Start the sidecar of a subnet when a test needs it, and return its socket."""
    with ExitStack() as stack:

        @cache
        def start(netuid: int) -> Path:
            folder, config = tmp_path_factory.mktemp("pod"), network_config(chain.url, netuid)
            sidecar = stack.enter_context(SidecarProcess(folder, config, hotkey=f"//Pod{netuid}"))
            sidecar.wait_for_signer()
            return sidecar.socket

        yield start


Validator = Callable[[int], Keypair]


@pytest.fixture(params=["wallet", "pod"])
def validator(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Validator:
    """Load the hotkey of a validator in a subnet: from a wallet, or from the sidecar of a pod."""

    def load(netuid: int) -> Keypair:
        if request.param == "pod":
            monkeypatch.setenv("MYCELIUM_SOCKET", str(request.getfixturevalue("pods")(netuid)))
        else:
            write_wallet(tmp_path / "wallets")
        return load_hotkey_keypair("default", "default")

    return load


def uid_of(keypair: Keypair) -> int:
    """The UID of a validator, which is the same in all subnets."""
    return 0 if keypair.ss58_address == ALICE else 1


def test_receipt_describes_the_weights_on_the_chain(
    substrate: SubstrateInterface, chain: Devchain, validator: Validator
) -> None:
    steps: list[str] = []
    keypair = validator(OPEN)
    receipt = mycelium.set_weights(keypair, netuid=OPEN, weights={2: 3.0, 3: 1}, url=chain.url, progress=steps.append)
    assert (steps[0], steps[-1]) == ("checking", "finalized")
    # The sidecar does not report the steps in between.
    assert steps[1:3] == ["signed", "sent"] or keypair.private_key is None
    assert (receipt.method, receipt.finalized, receipt.reveal_block) == ("set_weights", True, None)
    assert receipt.weights == {2: 65535, 3: 21845}
    assert receipt.block is not None
    assert substrate.get_block_hash(receipt.block) == receipt.block_hash
    matrix = get_weights(substrate, OPEN, block=receipt.block)
    assert matrix[uid_of(keypair)] == pytest.approx({2: 0.75, 3: 0.25}, abs=1e-4)
    assert isinstance(get_bonds(substrate, OPEN), dict)


def test_hotkeys_that_have_left_get_no_weight(chain: Devchain, validator: Validator) -> None:
    weights, keypair = {CHARLIE: 1.0, FERDIE: 5.0, DAVE: 1.0}, validator(OPEN)
    receipt = mycelium.set_weights(keypair, netuid=OPEN, weights=weights, url=chain.url, wait="inclusion")
    assert (receipt.weights, receipt.missing_hotkeys) == ({2: 65535, 3: 65535}, (FERDIE,))
    with pytest.raises(InvalidWeightsError, match="no hotkey with a weight above 0 is registered"):
        mycelium.set_weights(keypair, netuid=OPEN, weights={FERDIE: 1.0}, url=chain.url)
    with pytest.raises(InvalidWeightsError, match="neuron 2 occurs twice"):
        mycelium.set_weights(keypair, netuid=OPEN, weights={CHARLIE: 1.0, "2": 1.0}, url=chain.url)


# Each of them gives the neurons 2 and 3 the shares 3 to 1.
FORMS: dict[str, Any] = {
    "long array": np.array([0, 0, 3, 1, *[0] * 252], dtype=np.float32),
    "series by uid": pd.Series([1, 3], index=[3.0, 2.0]),
    "series by hotkey": pd.Series({DAVE: 1, CHARLIE: 3}),
    "mapping with a stranger far ahead": MappingProxyType({FERDIE: 1e9, CHARLIE: 3, DAVE: np.float32(1)}),
    "uid and hotkey": {np.int64(2): 3, DAVE: 1},
}


@pytest.mark.parametrize("form", FORMS)
def test_scores_have_many_forms(form: str, substrate: SubstrateInterface, pods: Callable[[int], Path]) -> None:
    scores, wallet, values = FORMS[form], Keypair.create_from_uri("//Alice"), {2: 65535, 3: 21845}
    assert validate_weights(ALICE, netuid=OPEN, weights=scores, url=substrate) == values
    receipt = mycelium.set_weights(wallet, netuid=OPEN, weights=scores, url=substrate, wait="inclusion")
    assert receipt.weights == values
    done = Sidecar(pods(OPEN)).set_weights(scores, idempotency_key=form.replace(" ", "-"), wait="inclusion")
    for uid, block in enumerate((receipt.block_hash, done.block_hash)):
        assert dict(substrate.query("SubtensorModule", "Weights", [OPEN, uid], block).value) == values


def test_sidecar_client_checks_the_scores(pods: Callable[[int], Path]) -> None:
    cases: list[tuple[Any, str]] = [
        ({2: float("nan")}, r"weights\[2\]: `nan` is not a valid weight"),
        (pd.Series([1, 1], index=[2, 2]), "`2` occurs twice"),
        ({FERDIE: 1}, "no hotkey with a weight above 0 is registered"),
    ]
    for scores, text in cases:
        with pytest.raises(InvalidWeightsError, match=text):
            Sidecar(pods(OPEN)).set_weights(scores)


def test_validation_applies_the_rules_and_submits_nothing(substrate: SubstrateInterface, validator: Validator) -> None:
    keypair, enough = validator(STRICT), {2: 1, 3: 1, 4: 1}
    before = substrate.get_account_next_index(keypair.ss58_address)
    validate = partial(validate_weights, netuid=STRICT, url=substrate, version_key=7)
    assert validate(keypair, weights=enough) == dict.fromkeys(enough, 65535)
    with pytest.raises(InvalidWeightsError, match="the minimum is 3"):
        validate(keypair, weights={2: 1})
    with pytest.raises(WeightsVersionError):
        validate(keypair, weights=enough, version_key=6)
    for hotkey, error in ((EVE, NoValidatorPermitError), (DAVE, InsufficientStakeError), (FERDIE, NotRegisteredError)):
        with pytest.raises(error):
            validate(hotkey, weights=enough)
    assert substrate.get_account_next_index(keypair.ss58_address) == before


def test_fibers_helpers_return_success_and_a_message(substrate: SubstrateInterface) -> None:
    keypair = Keypair.create_from_uri("//Alice")
    send, commit = weights_module._send_weights_to_chain, weights_module._send_commit_reveal_weights_to_chain
    assert send(substrate, keypair, [4], [65535], OPEN, wait_for_inclusion=True) == (True, "Successfully set weights.")
    assert get_weights(substrate, OPEN)[0] == {4: 1.0}
    assert commit(substrate, keypair, b"sealed", 10**9, COMMITTED, wait_for_inclusion=True) == (True, None)
    for (is_set, message), name in (
        (send(substrate, keypair, [4], [65535], STRICT), "IncorrectWeightVersionKey"),
        (commit(substrate, keypair, b"sealed", 10**9, OPEN, wait_for_inclusion=True), "CommitRevealDisabled"),
    ):
        assert not is_set
        assert name in str(message)
    assert set_node_weights(substrate, keypair, range(256), [0, 0, 1.0] + [0] * 253, OPEN, 0, wait_for_inclusion=True)
    assert get_weights(substrate, OPEN)[0] == {2: 1.0}


def test_weights_are_committed_if_the_subnet_requires_it(
    substrate: SubstrateInterface, chain: Devchain, validator: Validator, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("MYCELIUM_LOCAL_CHAIN", "1")
    keypair = validator(COMMITTED)
    receipt = mycelium.set_weights(keypair, netuid=COMMITTED, weights={2: 1.0}, url=chain.url)
    assert receipt.method == "commit_timelocked_weights"
    assert receipt.block is not None
    assert receipt.reveal_block is not None
    assert receipt.reveal_block > receipt.block
    row = until("the reveal", lambda: get_weights(substrate, COMMITTED).get(uid_of(keypair)) or None)
    assert row == {2: 1.0}


def test_sidecar_reports_the_result_of_a_commit(pods: Callable[[int], Path]) -> None:
    sidecar = Sidecar(pods(COMMITTED))
    done = sidecar.set_weights({2: 1.0})
    until("the reveal", lambda: sidecar.submission(done.idempotency_key).reveal_state == "revealed" or None)
    (mechanism,) = sidecar.status().mechanisms
    assert (mechanism.applied_block, mechanism.lost_commit) == (done.block, None)
    with pytest.raises(MyceliumError, match="mechanism: `1` is not a mechanism of subnet 2"):
        sidecar.metagraph(mechanism=1)


def test_same_key_submits_once(substrate: SubstrateInterface, chain: Devchain, validator: Validator) -> None:
    keypair = validator(OPEN)
    before = substrate.get_account_nonce(keypair.ss58_address)
    first = mycelium.set_weights(keypair, netuid=OPEN, weights={2: 1.0}, url=chain.url, idempotency_key="first")
    again = mycelium.set_weights(keypair, netuid=OPEN, weights={2: 1.0}, url=chain.url, idempotency_key="first")
    assert first == again
    assert substrate.get_account_nonce(keypair.ss58_address) == before + 1
    with pytest.raises(ValueError, match="idempotency key `first` was already used for another request"):
        mycelium.set_weights(keypair, netuid=OPEN, weights={3: 1.0}, url=chain.url, idempotency_key="first")


def submit_in_child(keypair: Keypair, url: str, key: str) -> str | None:
    return mycelium.set_weights(keypair, netuid=OPEN, weights={3: 1.0}, url=url, idempotency_key=key).extrinsic


def test_crash_does_not_lead_to_a_second_extrinsic(substrate: SubstrateInterface, chain: Devchain, state: Path) -> None:
    keypair, before = Keypair.create_from_uri("//Alice"), substrate.get_account_nonce(ALICE)
    context = multiprocessing.get_context("spawn")
    child = context.Process(target=submit_in_child, args=(keypair, chain.url, "crash"))
    child.start()
    # The record is on disk before the extrinsic leaves the process.
    record = until("a record", lambda: next(iter(state.glob("*/*/*/*.json")), None))
    assert child.pid is not None
    os.kill(child.pid, signal.SIGKILL)
    child.join()
    signed = [attempt["hash"] for attempt in json.loads(record.read_text())["attempts"]]
    assert submit_in_child(keypair, chain.url, "crash") in signed
    assert substrate.get_account_nonce(ALICE) == before + 1


def test_processes_with_the_same_keypair_wait_for_each_other(
    substrate: SubstrateInterface, chain: Devchain, validator: Validator
) -> None:
    keypair = validator(OPEN)
    before = substrate.get_account_nonce(keypair.ss58_address)
    with multiprocessing.get_context("spawn").Pool(2) as pool:
        extrinsics = pool.starmap(submit_in_child, [(keypair, chain.url, key) for key in ("one", "two")])
    assert len(set(extrinsics)) == 2
    assert substrate.get_account_nonce(keypair.ss58_address) == before + 2


def test_broken_rules_are_found_before_anything_is_signed(
    substrate: SubstrateInterface, chain: Devchain, validator: Validator
) -> None:
    keypair = validator(OPEN)

    def refused(error: type[MyceliumError], text: str, **arguments: Any) -> Any:  # noqa: ANN401
        given: dict[str, Any] = {"keypair": keypair, "netuid": OPEN, "weights": {2: 1.0}, "url": chain.url} | arguments
        with pytest.raises(error, match=text) as raised:
            mycelium.set_weights(**given)
        return raised.value

    before = substrate.get_account_nonce(keypair.ss58_address)
    unknown = refused(InvalidWeightsError, "uid 9, but the subnet has 5 neurons", weights={9: 1.0})
    assert (unknown.required, unknown.actual) == (4, 9)
    eve = refused(NoValidatorPermitError, "no validator permit", keypair=Keypair.create_from_uri("//Eve"))
    assert eve.name == "NeuronNoValidatorPermit"
    poor = refused(InsufficientStakeError, "weights need 1000", keypair=Keypair.create_from_uri("//Dave"))
    assert poor.required == 1000 > poor.actual
    refused(NotRegisteredError, "not registered", keypair=Keypair.create_from_uri("//Ferdie"))
    refused(InvalidWeightsError, "MechanismDoesNotExist", mechanism=3)
    wallet = Keypair.create_from_uri("//Alice")
    refused(SubnetNotFoundError, "no subnet 77", netuid=77, keypair=wallet)
    nowhere = SubstrateInterface(f"ws://127.0.0.1:{free_port()}", connect=False, timeout=2)
    refused(ChainConnectionError, "could not connect", url=nowhere, keypair=wallet)
    for weights, text in (
        ({}, "there are no weights"),
        ({2: 0.0}, "all weights are 0"),
        ({2: -1.0}, r"weights\[2\]: `-1.0` is not a valid weight"),
        ({2: float("nan")}, r"weights\[2\]: `nan`"),
        ({2: float("inf")}, r"weights\[2\]: `inf`"),
        ({2: "much"}, r"weights\[2\]: `'much'` is not a number"),
        ({2: 1.0, "2": 1.0}, "`2` occurs twice"),
    ):
        refused(InvalidWeightsError, text, weights=weights)
    refused(MyceliumError, "weights: `5Grw` ", weights={"5Grw": 1.0})
    refused(MyceliumError, "wait: `soon`", wait="soon")
    refused(MyceliumError, "Ferdie|no private key", keypair=Keypair(FERDIE))
    assert substrate.get_account_nonce(keypair.ss58_address) == before
    keypair = validator(STRICT)
    version = refused(WeightsVersionError, "version key 6 is below 7", netuid=STRICT, version_key=6)
    assert (version.required, version.actual) == (7, 6)
    few = refused(InvalidWeightsError, "the minimum is 3", netuid=STRICT, version_key=7)
    assert (few.required, few.actual, few.rule) == (3, 1, "WeightVecLengthIsLow")


def test_rate_limit_is_reported_with_the_time_to_wait(chain: Devchain, validator: Validator) -> None:
    keypair = validator(LIMITED)
    mycelium.set_weights(keypair, netuid=LIMITED, weights={2: 1.0}, url=chain.url)
    with pytest.raises(WeightsTooSoonError, match=r"wait 49\d\d blocks \(\d+ minutes\)") as raised:
        mycelium.set_weights(keypair, netuid=LIMITED, weights={2: 1.0}, url=chain.url)
    assert raised.value.retry_after_blocks is not None
    assert 4900 < raised.value.retry_after_blocks < 5000
    assert raised.value.retry_after == raised.value.retry_after_blocks * 12


def test_delegates_and_proxies_set_the_weights_of_a_validator(substrate: SubstrateInterface, chain: Devchain) -> None:
    def grant(module: str, function: str, **arguments: object) -> None:
        substrate.submit_call(Keypair.create_from_uri("//Alice"), module, function, arguments)

    def submit() -> None:
        receipt = mycelium.set_weights(PAYER, netuid=OPEN, weights={3: 1.0}, url=chain.url, on_behalf_of=ALICE)
        assert get_weights(substrate, OPEN, block=receipt.block)[0] == {3: 1.0}

    with pytest.raises(SignerError, match="add_proxy"):
        submit()
    delegate = PAYER.ss58_address
    grant("SubtensorModule", "set_mech_weight_delegate", netuid=OPEN, mecid=0, delegate=delegate)
    submit()
    grant("SubtensorModule", "set_mech_weight_delegate", netuid=OPEN, mecid=0, delegate=None)
    grant("Proxy", "add_proxy", delegate=delegate, proxy_type="Weights", delay=0)
    submit()


def test_fibers_function_returns_a_bool_and_logs_the_reason(
    substrate: SubstrateInterface, caplog: pytest.LogCaptureFixture, validator: Validator
) -> None:
    keypair = validator(OPEN)
    assert set_node_weights(
        substrate=substrate,
        keypair=keypair,
        node_ids=[2, 3],
        node_weights=[0.5, 0.5],
        netuid=OPEN,
        validator_node_id=0,
        version_key=0,
        wait_for_inclusion=True,
        wait_for_finalization=False,
    )
    with pytest.warns(DeprecationWarning, match="max_attempts"):
        assert not set_node_weights(substrate, validator(STRICT), [2], [1.0], STRICT, 0, 0, False, False, 3)
    assert "weights of subnet 4 were not set" in caplog.text
    assert "version key 0 is below 7" in caplog.text
    for node_ids, text in (([2, 2], "occurs twice"), ([2], "2 weights do not match 1 node_ids")):
        with pytest.raises(ValueError, match=text):
            set_node_weights(substrate, keypair, node_ids, [1.0, 1.0], OPEN, 0)
    assert weights_module.min_interval_to_set_weights(substrate, LIMITED) == 5000
    assert 0 <= weights_module.blocks_since_last_update(substrate, OPEN, 0) < 1000
    assert weights_module.can_set_weights(substrate, OPEN, 0)


def test_values_are_converted_as_in_fiber() -> None:
    quantize = weights_module._normalize_and_quantize_weights
    assert quantize([5, 6, 7], [0.25, 0.0, 1.0]) == ([5, 7], [16384, 65535])
    assert quantize([1, 2], [0.0, 0.0]) == ([], [])
    for scores in ([1.0], [1.0, -1.0], [1.0, float("nan")]):
        with pytest.raises(ValueError, match="node_weights"):
            quantize([1, 2], scores)
    assert to_u16({1: 1, 2: 2, 3: 4}) == {1: 16384, 2: 32768, 3: 65535}
    assert to_u16(np.array([0, 1, 2])) == {1: 32768, 2: 65535}
    assert normalize(pd.Series({1: 1, 2: 3})) == normalize({1: 1, 2: 3}) == {1: 0.25, 2: 0.75}


def test_key_of_an_early_receipt_returns_the_final_one(chain: Devchain, validator: Validator) -> None:
    keypair = validator(OPEN)
    receipt = mycelium.set_weights(keypair, netuid=OPEN, weights={2: 1.0}, url=chain.url, wait="none")
    assert (receipt.block, receipt.finalized) == (None, False)
    key = receipt.idempotency_key
    done = mycelium.set_weights(keypair, netuid=OPEN, weights={2: 1.0}, url=chain.url, idempotency_key=key)
    assert (done.extrinsic, done.finalized) == (receipt.extrinsic, True)


def test_stake_is_added_moved_and_removed(substrate: SubstrateInterface) -> None:
    coldkey, address = PAYER, PAYER.ss58_address
    before = chain_utils.get_stake(substrate, CHARLIE, address, OPEN)
    chain_utils.add_stake(substrate, coldkey, CHARLIE, OPEN, np.float16(2))  # type: ignore[arg-type]
    added = chain_utils.get_stake(substrate, CHARLIE, address, OPEN)
    assert added > before
    half = added / 2
    chain_utils.move_stake(
        substrate, coldkey, from_hotkey=CHARLIE, to_hotkey=DAVE, from_netuid=OPEN, to_netuid=OPEN, alpha=half
    )
    assert chain_utils.get_stake(substrate, DAVE, address, OPEN) == pytest.approx(half, rel=0.01)
    chain_utils.remove_stake(substrate, coldkey, DAVE, OPEN, half * 0.9)
    assert chain_utils.get_stake(substrate, DAVE, address, OPEN) < half
    with pytest.raises(ExtrinsicError, match="NotEnoughStakeToWithdraw") as raised:
        chain_utils.remove_stake(substrate, coldkey, DAVE, OPEN, 1e6)
    assert raised.value.name == "NotEnoughStakeToWithdraw"
    for amount in (0, -1.0, float("nan")):
        with pytest.raises(ValueError, match=f"tao: `{amount}` is not an amount greater than 0"):
            chain_utils.add_stake(substrate, coldkey, CHARLIE, OPEN, amount)
