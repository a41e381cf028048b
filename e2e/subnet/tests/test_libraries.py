"""Each library signs and submits through the sidecar, and gets its own receipts and exceptions."""

from collections.abc import Callable

import pytest

from world import COMMITMENTS, SIDECAR, VALIDATOR_IP, Key, Node, Process, World, output, until

long = pytest.mark.long
LIBRARIES = [
    ("bittensor-10", "blocking"),
    ("bittensor-10", "asynchronous"),
    ("bittensor-11", "sdk-11"),
    ("substrate-interface", "substrate-interface"),
    pytest.param("fiber", "fiber", marks=long),
    pytest.param("fiber", "substrate-interface", marks=long),
    *(
        pytest.param(environment, library, marks=long)
        for environment in ("bittensor-9", "bittensor-9@3.9", "bittensor-10.3", "bittensor-10.4", "bittensor-10@3.12")
        for library in ("blocking", "asynchronous")
    ),
]


@pytest.mark.parametrize(("environment", "library"), LIBRARIES)
def test_library_signs_and_submits(world: World, validator: Node, environment: str, library: str) -> None:
    check_signs_and_submits(world, validator, validator.driver(environment, library), library)


def check_signs_and_submits(world: World, validator: Node, program: Process, library: str) -> None:
    assert program("hotkey.ss58_address") == world.validator.address
    for message in ("'text'", "'0x00ff'", "b''", "b'ab' * 16", "b'long' * 300_000"):
        assert program(f"signs({message})") is True, message
    assert program("in_threads()") == [True] * 4
    assert program("in_processes('fork')") == [True] * 3
    assert program("in_processes('spawn')") == [True] * 3

    # Other keypairs work as before.
    assert program(f"signs('text', other := from_seed('{Key('delegate').seed.hex()}'))") is True
    remark = "extrinsic('System.remark', {'remark': '0x00'}, other)"
    assert program(f"submit({remark})")["success"] is True

    # The same extrinsic is submitted once.
    first = program("submit(first := weights())")
    assert (first["success"], first["has_events"]) == (True, True)
    assert program("submit(first, 'finalization')") == first
    assert world.chain.weights()[0] == {1: 65535}
    assert world.extrinsics(world.validator) == 1

    assert program("submit(axon(), 'none')") is None
    until("the axon", lambda: world.chain.neurons()[0].axon)
    assert world.extrinsics(world.validator) == 2
    assert validator.wallet()["refusals"] == 0

    # The chain's name of an error reaches the program.
    assert "UidVecContainInvalidOne" in str(program("submit(weights(uid=9))"))

    refused = program("submit(weights(netuid=2))")
    assert refused["raised"] == "SubstrateRequestException"
    assert "subnet" in refused["text"]
    assert not world.chain.weights(2).get(0)
    refused = program(f"signs('{world.chain.genesis_hash}' + '00' * 50)")
    assert refused["raised"] == ("ValueError" if library == "sdk-11" else "ConfigurationError")
    assert validator.wallet()["refusals"] >= 2

    # If the sidecar publishes the address, the program's call has no extrinsic.
    validator.publish_axon(f"{VALIDATOR_IP}:8092")
    assert program("submit(axon())") == {"success": True, "error": None, "has_events": False, "hash": None}

    # A keypair with the hotkey's secret works, and is reported once.
    assert "HotkeyExposed" not in program.log.read_text()
    exposed = f"from_seed('{world.validator.seed.hex()}')"
    assert program(f"signs('first', {exposed})") is True
    validator.refusal("HotkeyExposed")
    assert program(f"signs('second', {exposed})") is True
    assert program.log.read_text().count("HotkeyExposed") == 1


@pytest.mark.parametrize(("environment", "library"), LIBRARIES)
def test_no_extrinsic_of_the_hotkey_leaves_unnoticed(
    world: World, validator: Node, environment: str, library: str
) -> None:
    check_other_ways_to_submit(world, validator, validator.driver(environment, library), library)


def check_other_ways_to_submit(world: World, validator: Node, program: Process, library: str) -> None:
    # The driver builds this extrinsic with one connection, and submits it with another.
    first = program("submit(first := with_own_signature(weights_call(1)))")
    assert first.get("success") is True, first
    assert program("submit(first)") == first
    assert world.chain.weights()[0] == {1: 65535}
    assert world.extrinsics(world.validator) == 1

    if library == "sdk-11":
        # Release 11.3.11 builds its extrinsics in this way.
        receipt = program("submit(done(chain().sign_without_nonce_tracking(weights_call(0), hotkey, nonce=1)))")
        assert receipt.get("success") is True, receipt
        assert world.chain.weights()[0] == {0: 65535}

    # The hotkey in the arguments of another key's call is not the signer.
    other = f"from_seed('{Key('delegate').seed.hex()}')"
    remark = f"extrinsic('System.remark', {{'remark': '0x8400' + hotkey.public_key.hex()}}, {other})"
    assert "raised" not in program(f"send_directly({remark})")
    assert world.extrinsics(Key("delegate")) == 1
    assert validator.wallet()["refusals"] == 0

    forbidden = "done(chain().compose_call('System', 'remark', {'remark': '0x00'}))"
    refusals = {
        f"submit(with_own_signature({forbidden}))": "System.remark",
        "send_directly(weights())": "DirectSubmission",
        "submit(truncated(with_own_signature(weights_call(1))))": "UnreadableExtrinsic",
        "send_directly(weights(), 'author_submitAndWatchExtrinsic')": "author_submitAndWatchExtrinsic",
    }
    if library == "sdk-11":
        batch = "[('transaction_v1_broadcast', [hex_of(weights())])]"
        refusals[f"done(chain()._session.request_batch({batch}))"] = "transaction_v1_broadcast"
    for expression, cause in refusals.items():
        refused = program(expression)
        assert refused["raised"] == "SubstrateRequestException", refused
        assert cause in refused["text"]
        validator.refusal(cause)
    assert validator.wallet()["refusals"] == len(refusals)


@long
@pytest.mark.parametrize(
    ("environment", "library"),
    [("bittensor-10", "blocking"), ("bittensor-11", "sdk-11"), ("fiber", "fiber"), ("fiber", "substrate-interface")],
)
def test_library_works_with_ed25519(make_world: Callable[..., World], environment: str, library: str) -> None:
    world = make_world(schemes=("ed25519", "ed25519"))
    program = world.node(world.validator).driver(environment, library)
    assert program("signs('text'), hotkey.crypto_type") == [True, 0]
    assert program("submit(weights())")["success"] is True
    assert "HotkeyExposed" not in program.log.read_text()


@long
@pytest.mark.parametrize("environment", ["bittensor-9", "bittensor-10.3", "bittensor-10.4", "bittensor-10"])
def test_asynchronous_sdk_commits(make_world: Callable[..., World], environment: str) -> None:
    world = make_world(commit_reveal=True)
    assert world.node(world.validator).driver(environment, "blocking")("with_asynchronous_sdk()") == [True, True]
    assert world.committed_weights()
    assert world.stored(COMMITMENTS)


@long
@pytest.mark.parametrize("environment", ["bittensor-9", "bittensor-10"])
def test_sdk_shows_the_reason_of_a_refusal(make_world: Callable[..., World], environment: str) -> None:
    # Without commit-reveal, bittensor 9.12 repeats rejected weights forever, also with a real wallet.
    world = make_world(commit_reveal=True)
    validator = world.node(world.validator)
    program = validator.driver(environment, "blocking")
    program("(bt := __import__('bittensor'), wallet := bt.Wallet(NAME, HOTKEY), subtensor := bt.Subtensor(URL)) and 0")
    success, message = program("list(subtensor.set_weights(wallet, 2, [1], [1.0], wait_for_inclusion=True))")
    assert success is False
    assert validator.refusal("subnet").partition(": ")[2] in message


@long
@pytest.mark.parametrize("grant", ["weights", "proxy"])
def test_delegate_submits_weights_and_signs_no_messages(world: World, grant: str) -> None:
    hotkey, delegate = world.validator, Key("delegate")
    scope = ("--netuid", 1) if grant == "weights" else ("--proxy-type", "Weights")
    files = [key.write(world.directory / f"{key.name}.json") for key in (hotkey, delegate)]
    output(
        SIDECAR, "signer", "grant", delegate.address, "--hotkey-file", files[0], "--endpoint", world.chain.url, *scope
    )
    node = world.node(hotkey, "--hotkey", hotkey.address, "--delegate-key-file", files[1], "--delegate-grant", grant)
    program = node.driver("bittensor-10", "blocking")

    assert program("submit(weights())")["success"] is True
    assert world.chain.weights()[0] == {1: 65535}
    assert world.extrinsics(delegate) == 1
    # The extrinsic of a proxy succeeds although its call fails.
    assert "UidVecContainInvalidOne" in str(program("submit(weights(uid=9))"))
    assert "NoHotkey" in program("signs('text')")["text"]
