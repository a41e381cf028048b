"""Staking calls limit their price."""

from collections.abc import Iterator

import pytest

from mycelium import Keypair, ValidatorClient, stake
from mycelium.connection import SubstrateInterface
from mycelium.errors import ArgumentError, ExtrinsicError
from mycelium_devchain import Devchain
from processes import ALICE

KEY = Keypair.create_from_uri("//Alice")
TOO_FAR = "SlippageTooHigh.*use a smaller amount, or raise `rate_tolerance`"


@pytest.fixture
def substrate() -> Iterator[SubstrateInterface]:
    neurons = [{"hotkey": ALICE, "coldkey": ALICE, "stake": "5000"}]
    subnets = [
        {"netuid": netuid, "pricing": "dynamic", "pool": {"tao": "100", "alpha": alpha}, "neurons": neurons}
        for netuid, alpha in ((1, "1000"), (2, "400"))
    ]
    with Devchain(genesis={"accounts": [{"account": ALICE, "balance": "1000"}], "subnets": subnets}) as chain:
        yield SubstrateInterface(chain.url)


def staked(substrate: SubstrateInterface, netuid: int = 1) -> float:
    return stake.get_stake(substrate, ALICE, ALICE, netuid)


def move(substrate: SubstrateInterface, origin: int, destination: int, alpha: float) -> None:
    stake.move_stake(
        substrate, KEY, from_hotkey=ALICE, to_hotkey=ALICE, from_netuid=origin, to_netuid=destination, alpha=alpha
    )


def test_trade_that_moves_the_price_too_far_changes_nothing(substrate: SubstrateInterface) -> None:
    validator = ValidatorClient(KEY, 1, substrate, coldkey=KEY)
    # Each of these moves the price by about 6%.
    for trade in (
        lambda: stake.add_stake(substrate, KEY, ALICE, 1, 3),
        lambda: stake.remove_stake(substrate, KEY, ALICE, 1, 30),
        lambda: move(substrate, 1, 2, 16),
        lambda: move(substrate, 2, 1, 6.4),
        lambda: validator.add_stake(3),
        lambda: validator.remove_stake(30),
    ):
        with pytest.raises(ExtrinsicError, match=TOO_FAR):
            trade()
    assert (staked(substrate, 1), staked(substrate, 2)) == pytest.approx((5000, 5000))


def test_trades_within_the_limit_succeed(substrate: SubstrateInterface) -> None:
    # Each of these moves the price by about 4%.
    stake.add_stake(substrate, KEY, ALICE, 1, 2)
    assert staked(substrate) == pytest.approx(5019.6, abs=0.1)
    stake.remove_stake(substrate, KEY, ALICE, 1, 19.6)
    move(substrate, 1, 2, 10)
    assert staked(substrate, 2) == pytest.approx(5003.9, abs=0.1)
    move(substrate, 2, 1, 3.9)
    assert staked(substrate) == pytest.approx(5000, abs=0.2)


def test_root_stake_has_no_price_to_move(substrate: SubstrateInterface) -> None:
    stake.add_stake(substrate, KEY, ALICE, 0, 500)
    stake.remove_stake(substrate, KEY, ALICE, 0, 400)
    move(substrate, 0, 1, 2)
    assert staked(substrate, 0) == pytest.approx(98)


def test_caller_can_accept_a_larger_move(substrate: SubstrateInterface) -> None:
    validator = ValidatorClient(KEY, 1, substrate, coldkey=KEY)
    validator.add_stake(20, rate_tolerance=0.5)
    validator.remove_stake(4000, rate_tolerance=1)
    assert staked(substrate) < 1200
    with pytest.raises(ArgumentError, match=r"rate_tolerance: `5` is not a fraction from 0 to 1: use 0\.05 for 5%"):
        validator.remove_stake(1, rate_tolerance=5)
