"""Each documented error of weights, with and without commit-reveal, with a wallet and in a pod."""

from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any

import pytest

import mycelium_devchain
from mycelium import Keypair, set_weights
from mycelium.chain.chain_utils import load_hotkey_keypair
from mycelium.chain.interface import get_substrate
from mycelium.chain.weights import set_node_weights
from mycelium.errors import (
    InsufficientStakeError,
    InvalidWeightsError,
    NotRegisteredError,
    NoValidatorPermitError,
    WeightsTooSoonError,
    WeightsVersionError,
)
from mycelium.weights import get_weights, validate_weights
from processes import PAYER, Devchain, SidecarProcess, network_config, until

# Netuid, commit-reveal, and whether the hotkey is in a pod. A sidecar shares its hotkey with no other process.
CASES = {"plain": (1, False, False), "commit": (2, True, False), "pod": (3, False, True), "pod-commit": (4, True, True)}
STAKES = {"Leader": "50000", "Second": "2000", "Poor": "10", "Newcomer": "2000"}
VALID: dict[str, Any] = {"weights": {1: 1.0, 2: 1.0}, "version_key": 7}
RULES = {"tempo": 10, "max_validators": 1, "weights_rate_limit": 5000, "weights_version": 7, "min_allowed_weights": 2}


def subnet(netuid: int, commit_reveal: bool, **rules: int) -> dict[str, Any]:
    neurons = [{"hotkey": f"//{name}{netuid}", "coldkey": "//Bob", "stake": stake} for name, stake in STAKES.items()]
    return {"netuid": netuid, "hyperparameters": RULES | {"commit_reveal": commit_reveal} | rules, "neurons": neurons}


def genesis(*subnets: dict[str, Any]) -> dict[str, Any]:
    accounts = [{"account": PAYER.ss58_address, "balance": "1000000"}]
    return {"stake_threshold": "1000", "accounts": accounts, "subnets": list(subnets)}


@pytest.fixture(scope="module")
def chain(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Devchain]:
    subnets = [subnet(netuid, commit_reveal) for netuid, commit_reveal, _ in CASES.values()]
    with Devchain(tmp_path_factory.mktemp("errors"), genesis(*subnets)) as chain:
        query = partial(get_substrate(subtensor_address=chain.url).query, "SubtensorModule", "ValidatorPermit")
        until("validator permits", lambda: all(any(query([netuid])) for netuid in range(1, 5)) or None)
        yield chain


@pytest.fixture(autouse=True)
def state(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("MYCELIUM_STATE_DIR", str(tmp_path))


@pytest.mark.parametrize("case", CASES)
def test_weights_that_cannot_count_raise(
    chain: Devchain, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, case: str
) -> None:
    netuid, commit_reveal, in_pod = CASES[case]
    with ExitStack() as stack:

        def hotkey(name: str) -> Any:  # noqa: ANN401
            if not in_pod:
                return Keypair.create_from_uri(f"//{name}{netuid}")
            (tmp_path / name).mkdir()
            process = SidecarProcess(tmp_path / name, network_config(chain.url, netuid), hotkey=f"//{name}{netuid}")
            stack.enter_context(process).wait_for_signer()
            monkeypatch.setenv("MYCELIUM_SOCKET", str(process.socket))
            return load_hotkey_keypair("default", "default")

        def refused(error: Any, keypair: Any, **changes: Any) -> None:  # noqa: ANN401
            for function in (validate_weights, set_weights):
                with pytest.raises(error):
                    function(keypair, netuid=netuid, url=chain.url, **VALID | changes)

        refused(NotRegisteredError, hotkey("Stranger"))
        # A sidecar leaves the stake to the chain, and finds the missing permit first.
        refused((InsufficientStakeError, NoValidatorPermitError) if in_pod else InsufficientStakeError, hotkey("Poor"))
        second = hotkey("Second")
        refused(NoValidatorPermitError, second)
        assert not set_node_weights(get_substrate(subtensor_address=chain.url), second, [0, 2], [1, 1], netuid, 1, 7)

        leader = hotkey("Leader")
        refused(WeightsVersionError, leader, version_key=6)
        refused(InvalidWeightsError, leader, weights={1: 1.0})
        refused(InvalidWeightsError, leader, weights={1: 1.0, 9: 1.0})
        receipt = set_weights(leader, netuid=netuid, url=chain.url, **VALID)
        assert (receipt.reveal_block is not None) == commit_reveal
        refused(WeightsTooSoonError, leader)


@pytest.mark.slow
def test_newly_staked_hotkey_commits_with_a_warning(
    caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("MYCELIUM_LOCAL_CHAIN", "1")
    # The reveal is aimed at the third block after the epoch. Faster blocks would share a beacon round with the epoch's
    # own block, which opens commits before it gives permits.
    with mycelium_devchain.Devchain(genesis=genesis(subnet(5, True, tempo=15)), block_time="2s") as chain:
        substrate, newcomer = get_substrate(subtensor_address=chain.url), Keypair.create_from_uri("//Newcomer5")
        stake = {"hotkey": newcomer.ss58_address, "netuid": 5, "amount_staked": 500_000 * 10**9}
        substrate.submit_call(PAYER, "SubtensorModule", "add_stake", stake, wait_for_finalization=True)
        set_weights(newcomer, netuid=5, url=chain.url, **VALID)
        assert "has no validator permit" in caplog.text
        until("the reveal", lambda: get_weights(substrate, 5).get(3))
