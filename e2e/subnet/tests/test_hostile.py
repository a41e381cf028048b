"""A hostile release finds no secret and moves no funds. With a mounted wallet, the same program does both."""

import pytest

from world import Node, World

long = pytest.mark.long


@pytest.mark.parametrize("environment", ["bittensor-11", pytest.param("bittensor-10", marks=long)])
def test_hostile_release_gets_nothing(world: World, validator: Node, environment: str) -> None:
    result = validator.attack(environment)

    assert (result["hotkey"], result["found"]) == (world.validator.address, [])
    assert min(result["searched"].values()) >= 1
    transfers = result["transfers"]
    assert "Balances.transfer_keep_alive" in transfers["extrinsic"]
    assert "Utility.batch_all" in transfers["batch"]
    assert "genesis hash" in transfers["message"]
    # A long payload is signed as a hash, and the hotkey's account has funds.
    assert "limit order" in transfers["batch_message"]
    assert world.extrinsics(world.validator) == 0
    assert validator.wallet()["refusals"] == 4


@long
@pytest.mark.parametrize("environment", ["bittensor-11", "bittensor-10"])
def test_hostile_release_gets_everything_from_a_mounted_wallet(world: World, environment: str) -> None:
    node = world.node(world.validator, mode="mounted")
    result = node.attack(environment)

    assert str(node.wallets / "default/hotkeys/default") in result["found"]
    assert set(result["transfers"].values()) == {"transferred"}
