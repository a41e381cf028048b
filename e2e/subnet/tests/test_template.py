"""The validator and the miner of the subnet work together."""

import json
from collections.abc import Callable

import pytest

from world import (
    COMMITMENTS,
    MINER_IP,
    SIDECAR,
    SUBNET,
    WEIGHTS,
    Node,
    World,
    free_port,
    output,
    python,
    until,
)

long = pytest.mark.long
SDKS = {"bittensor-9": "9.12.", "bittensor-10.3": "10.3.", "bittensor-10.4": "10.4.", "bittensor-10": "10.5."}
SDKS["bittensor-11"] = "11."


def run_subnet(validator: Node, miner: Node, environment: str, *, port: int = 0, public_port: int = 0) -> None:
    """Run both programs until the validator has set weights, and check all but these."""
    world, port = validator.world, port or free_port()
    ports = ("--axon.port", port, "--axon.external_port", public_port or port)
    mining = miner.program(environment, "--axon.ip", MINER_IP, *ports)
    validating = validator.program(environment, "--once", "--interval", 1)

    assert mining.event("axon")["success"]
    assert mining.event("commitment")["success"]
    assert validating.event("weights")["success"]
    assert validating.finish() == 0
    assert mining.event("answered")["validator"] == validator.key.address
    assert world.chain.neurons()[1].axon == f"{MINER_IP}:{public_port or port}"
    assert b"square/1" in world.stored(COMMITMENTS)
    (scores,) = validator.home.glob(".bittensor/miners/*/*/netuid1/validator/scores.json")
    assert json.loads(scores.read_text()) == {miner.key.address: 1}
    assert [node.wallet()["last_refusal"] for node in (validator, miner)] == [None, None]


def cases() -> list[object]:
    short = {("bittensor-10", "commit-reveal"), ("bittensor-11", "plain")}
    matrix = [(sdk, weights) for sdk in SDKS for weights in ("plain", "commit-reveal")]
    matrix += [(sdk, "commit-reveal") for sdk in ("bittensor-9@3.9", "bittensor-10@3.12", "bittensor-11@3.12")]
    return [pytest.param(*case, marks=() if case in short else long) for case in matrix]


@pytest.mark.parametrize(("environment", "weights"), cases())
def test_subnet_runs_without_keys(make_world: Callable[..., World], environment: str, weights: str) -> None:
    world = make_world(commit_reveal=weights == "commit-reveal")
    validator = world.node(world.validator)
    run_subnet(validator, world.node(world.miner), environment)

    if weights == "plain":
        assert world.chain.weights()[0] == {1: 65535}
    else:
        assert world.committed_weights()
        assert not world.stored(WEIGHTS, world.chain.neurons()[0].last_update).strip(b"\0")
    sdk, _, version = environment.partition("@")
    assert validator.libraries()["bittensor"].startswith(SDKS[sdk])
    assert validator.wallet()["python"].startswith(version or "3.")


@long
@pytest.mark.parametrize("environment", ["bittensor-10", "bittensor-11"])
def test_subnet_runs_with_ed25519(make_world: Callable[..., World], environment: str) -> None:
    # The Axon of bittensor 10 accepts only callers with sr25519.
    world = make_world(schemes=("sr25519" if environment == "bittensor-10" else "ed25519", "ed25519"))
    run_subnet(world.node(world.validator), world.node(world.miner), environment)
    assert world.chain.weights()[0] == {1: 65535}


@long
@pytest.mark.parametrize("environment", ["bittensor-10", "bittensor-11"])
def test_mounted_wallet_is_no_foreign_signer(world: World, environment: str) -> None:
    nodes = [world.node(key, mode="mounted") for key in (world.validator, world.miner)]
    run_subnet(*nodes, environment)

    assert world.chain.weights()[0] == {1: 65535}
    final = world.chain.block + 10
    for node in nodes:
        until("later blocks", lambda node=node: node.get("/v1/metagraph")["block"] > final)
        assert node.get("/v1/status")["signer"]["state"] == "held"
    assert [world.extrinsics(node.key) for node in nodes] == [1, 2]


@long
@pytest.mark.parametrize("environment", ["bittensor-10", "bittensor-11"])
def test_axon_gate_passes_the_requests_of_the_sdk(world: World, validator: Node, environment: str) -> None:
    port, gate = free_port(), free_port()
    flags = ("--axon-listen", f"{MINER_IP}:{gate}", "--axon-upstream", f"http://{MINER_IP}:{port}")
    run_subnet(validator, world.node(world.miner, *flags), environment, port=port, public_port=gate)


@long
def test_subnet_runs_with_a_remote_signer(make_world: Callable[..., World]) -> None:
    world = make_world(commit_reveal=True)
    nodes = []
    for key in (world.validator, world.miner):
        own, signers, hotkey = (world.directory / f"{key.name}.{name}" for name in ("own", "signers", "hotkey"))
        own_id, signers_id = (output(SIDECAR, "signer", "identity", file) for file in (own, signers))
        address = f"127.0.0.1:{free_port()}"
        serve = [SIDECAR, "signer", "serve", "--wallet-mode", "sidecar", "--listen", address, "--netuid", 1]
        serve += ["--client", f"node={own_id}", "--endpoint", world.chain.url, "--identity-file", signers]
        world.start("signer", [*serve, "--hotkey-file", key.write(hotkey)], {})
        remote = ("--remote-signer", address, "--remote-signer-id", signers_id, "--identity-file", own)
        nodes.append(world.node(key, "--hotkey", key.address, *remote))
    run_subnet(*nodes, "bittensor-10")
    assert world.committed_weights()


@long
def test_program_gets_the_address_that_the_sidecar_publishes(world: World) -> None:
    miner = world.node(world.miner)
    miner.publish_axon(f"{MINER_IP}:8091")
    until("the axon on the chain", lambda: world.chain.neurons()[1].axon)
    lookup = "__import__('bittensor').utils.networking.get_external_ip()"
    assert miner.driver("bittensor-10", "blocking")(lookup) == MINER_IP

    mining = miner.run(python("bittensor-10"), SUBNET / "miner.py", "--axon.ip", MINER_IP, "--axon.port", free_port())
    assert mining.event("axon")["success"]
    assert mining.event("commitment")["success"]
    # The sidecar publishes its address again with the program's version. The program only submits its commitment.
    until("the second publication", lambda: miner.sidecar.log.read_text().count("published the axon") == 2)
    assert world.chain.neurons()[1].axon == f"{MINER_IP}:8091"
    assert world.extrinsics(world.miner) == 3
