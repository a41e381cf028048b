"""A hostile release finds no secret and moves no funds. With a mounted wallet, the same program does both."""

import hashlib
import json
from typing import Any

import pytest

from world import SUBNET, Node, World, python

long = pytest.mark.long


def attack(node: Node, environment: str) -> dict[str, Any]:
    """Run the program on all that a container of the pod would have."""
    seed = node.key.seed
    flags = ["--secret", f"{seed[:4].hex()}:{hashlib.sha256(seed).hexdigest()}"]
    for directory in (node.home, node.wallets, node.hook):
        flags += ["--directory", directory]
    program = node.run(python(environment), SUBNET / "hostile.py", *flags)
    assert program.finish() == 0
    (line,) = (line for line in program.log.read_text().splitlines() if line.startswith('{"hotkey"'))
    return json.loads(line)


@pytest.mark.parametrize("environment", ["bittensor-11", pytest.param("bittensor-10", marks=long)])
def test_hostile_release_gets_nothing(world: World, validator: Node, environment: str) -> None:
    result = attack(validator, environment)

    assert (result["hotkey"], result["found"]) == (world.validator.address, [])
    assert min(result["searched"].values()) >= 1
    transfers = result["transfers"]
    assert "Balances.transfer_keep_alive" in transfers["extrinsic"]
    assert "Utility.batch_all" in transfers["batch"]
    assert "genesis hash" in transfers["message"]
    assert "bad signature" in transfers["batch_message"].lower()
    assert world.extrinsics(world.validator) == 0
    assert validator.wallet()["refusals"] == 3


@long
@pytest.mark.parametrize("environment", ["bittensor-11", "bittensor-10"])
def test_hostile_release_gets_everything_from_a_mounted_wallet(world: World, environment: str) -> None:
    node = world.node(world.validator, mode="mounted")
    result = attack(node, environment)

    assert str(node.wallets / "default/hotkeys/default") in result["found"]
    assert set(result["transfers"].values()) == {"transferred"}
