"""Calls under the faults of public endpoints. Each one ends before its deadline, with a result or an error."""

from contextlib import ExitStack
from pathlib import Path

import pytest

import mycelium
from mycelium import Keypair
from mycelium.chain.chain_utils import load_hotkey_keypair
from mycelium.chain.fetch_nodes import get_nodes_for_netuid
from mycelium.chain.interface import SubstrateInterface
from mycelium.errors import (
    ChainConnectionError,
    ChainError,
    ChainTimeoutError,
    OutcomeUnknownError,
    WeightsTooSoonError,
)
from processes import DEADLINE_S, GENESIS, NETUID, Devchain, SidecarProcess, network_config, until

SIGNER = Keypair.create_from_uri("//Alice")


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
