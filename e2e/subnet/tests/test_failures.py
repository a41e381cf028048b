"""Each failure names its cause and fix, or waits with a limit. Nothing is submitted twice or under another address."""

import contextlib
import json
import os
import signal
import threading
import time
from pathlib import Path

import pytest

from mycelium_devchain import Devchain
from recorder import Recorder
from world import TESTS, Key, Node, World, free_port, python, until

long = pytest.mark.long


@pytest.mark.slow
def test_signature_waits_for_the_sidecar_with_a_limit(validator: Node) -> None:
    program = validator.driver("bittensor-10", "blocking")
    assert program("signs('before')") is True
    validator.sidecar.stop()

    refused = program("signs('down')")
    assert refused["raised"] == "ConfigurationError"
    assert f"no response from the sidecar at `{validator.socket}`" in refused["text"]
    assert "mycelium: SidecarDown: a message was not signed" in program.log.read_text()
    # With a wait for each of them, this would take longer than the test may.
    started = time.monotonic()
    assert all("SidecarDown" in program("signs('down')")["text"] for _ in range(100))
    assert time.monotonic() - started < 60

    validator.start()
    assert program("signs('after')") is True
    validator.refusal("a message was not signed")


@pytest.mark.slow
def test_hash_waits_for_the_first_balance(world: World) -> None:
    miner = world.node(world.miner)
    program = miner.driver("bittensor-10", "blocking")
    assert program("signs('before')") is True
    miner.sidecar.stop(signal.SIGTERM)
    with contextlib.closing(Recorder(world.chain.url)) as proxy:
        is_open = threading.Event()

        def hold(text: str) -> str:
            is_open.wait()
            return text

        proxy.change = hold
        world.gateway = proxy.url
        starting = threading.Thread(target=miner.start)
        starting.start()
        until("the socket", miner.socket.exists)
        assert miner.get("/v1/status")["chain"]["block"] is None
        # For a few seconds after this, signatures do not wait for a sidecar that is down.
        miner.sidecar.popen.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, miner.sidecar.popen.pid, os.WSTOPPED)
        assert "SidecarDown" in program("signs('down')")["text"]
        miner.sidecar.popen.send_signal(signal.SIGCONT)
        program.send("signs(bytes(range(32)))")
        # Longer than a signature waits for a sidecar that is down.
        time.sleep(8)
        is_open.set()
        starting.join()
        assert program.receive() is True
        assert "ChainNotChecked" not in str(miner.wallet()["last_refusal"])


@long
def test_signature_does_not_wait_forever_for_a_stopped_process(validator: Node) -> None:
    program = validator.driver("bittensor-10", "blocking")
    assert program("signs('before')") is True
    validator.sidecar.popen.send_signal(signal.SIGSTOP)
    os.waitid(os.P_PID, validator.sidecar.popen.pid, os.WSTOPPED)
    assert "timed out" in program("signs('stopped')")["text"]
    validator.sidecar.popen.send_signal(signal.SIGCONT)
    # The late response must not count for the next message.
    assert program("signs('after')") is True


def test_import_does_not_need_the_sidecar(world: World, validator: Node) -> None:
    validator.sidecar.stop()
    names = {"BT_WALLET_PATH": str(validator.wallets), "BT_WALLET_NAME": "default", "BT_WALLET_HOTKEY": "default"}
    variables = validator.environment() | names | {"PYTHONPATH": str(validator.hook)}
    command = [python("bittensor-10"), TESTS / "programs/driver.py", "blocking"]
    program = world.start("driver", command, variables, piped=True)
    assert program("hotkey.ss58_address") == world.validator.address

    validator.start()
    until("the report", lambda: "bittensor-wallet" in validator.libraries())


def test_call_waits_for_the_sidecar_with_a_limit(world: World, validator: Node) -> None:
    program = validator.driver("bittensor-10", "blocking")
    program("(call := weights(), limits := sys.modules['mycelium_hook.sidecar'], setattr(limits, 'CALL_WAIT_S', 1))")
    validator.sidecar.stop()
    refused = program("submit(call)")
    assert refused["raised"] == "SubstrateRequestException"
    assert "a call was not submitted" in refused["text"]

    program("setattr(limits, 'CALL_WAIT_S', 300)")
    program.send("submit(call)")
    validator.start()
    assert program.receive()["success"] is True
    assert world.extrinsics(world.validator) == 1


@pytest.mark.parametrize(
    ("number", "library"), [(signal.SIGKILL, "blocking"), pytest.param(signal.SIGTERM, "asynchronous", marks=long)]
)
def test_restart_during_a_call_submits_once(world: World, validator: Node, number: int, library: str) -> None:
    program = validator.driver("bittensor-10", library)
    assert program("submit(axon(), 'finalization')")["success"] is True
    with world.chain.fault("finality_stall"):
        program.send("submit(weights(), 'finalization')")
        until("the weights", lambda: world.chain.weights().get(0))
        validator.sidecar.stop(number)
    validator.start()

    assert program.receive()["success"] is True
    assert world.extrinsics(world.validator) == 2


@pytest.mark.slow
def test_metagraph_arrives_after_a_restart_while_finality_stalls(world):
    world.start_gateway()
    relay = f"127.0.0.1:{free_port()}"
    node = world.node(world.validator, "--chain-listen", relay)
    program = node.driver("bittensor-10", "blocking")
    hotkeys = f"__import__('bittensor').Subtensor('ws://{relay}').metagraph(1).hotkeys"
    with world.chain.fault("finality_stall"):
        until("the stall", lambda: "FinalityStalled" in str(node.get("/v1/status")["chain"]["error"]))
        node.sidecar.stop()
        node.start()
        assert program(hotkeys) == [world.validator.address, world.miner.address]


def test_sidecar_with_another_hotkey_signs_nothing(world: World, validator: Node) -> None:
    program = validator.driver("bittensor-10", "blocking")
    assert program("signs('before')") is True
    validator.sidecar.stop()
    miner = world.node(world.miner)
    validator.socket.unlink()
    validator.socket.symlink_to(miner.socket)

    for expression in ("signs('after')", "submit(axon())"):
        assert f"has {world.miner.address}: restart the container" in program(expression)["text"]
    assert world.extrinsics(world.miner) == 0


def test_call_for_another_chain_is_refused(world: World, validator: Node) -> None:
    program = validator.driver("bittensor-10", "blocking")
    with Devchain(program=world.devchain) as other:
        assert "OtherChain" in program(f"submit(weights(url='{other.url}'), url='{other.url}')")["text"]
    assert world.extrinsics(world.validator) == 0
    validator.refusal("give both an endpoint of the same chain")


@long
@pytest.mark.parametrize(("environment", "library"), [("bittensor-10", "blocking"), ("bittensor-11", "sdk-11")])
def test_receipt_needs_no_block_on_a_node_that_is_behind(
    world: World, validator: Node, environment: str, library: str
) -> None:
    program = validator.driver(environment, library)
    with world.start_chain() as behind:
        receipt = program(f"submit(weights(url='{behind.url}'), url='{behind.url}')")
    assert (receipt["success"], receipt["has_events"]) == (True, False)
    assert world.chain.weights()[0] == {1: 65535}


def test_call_that_cannot_be_decoded_is_refused(world: World, validator: Node) -> None:
    refused = validator.driver("bittensor-11", "sdk-11")("submit(done(chain().create_signed_extrinsic(b'??', hotkey)))")
    assert refused["raised"] == "SubstrateRequestException"
    assert "`0x3f3f` is not a call of the chain's runtime" in refused["text"]
    assert world.extrinsics(world.validator) == 0


@long
@pytest.mark.parametrize(("environment", "library"), [("bittensor-10", "blocking"), ("bittensor-11", "sdk-11")])
def test_key_file_of_the_program_is_reported(world: World, validator: Node, environment: str, library: str) -> None:
    path = validator.home / ".bittensor/wallets/own/hotkeys/own"
    path.parent.mkdir(parents=True)
    world.validator.write(path)
    program = validator.driver(environment, library)
    keypair = ("bittensor.Wallet" if library == "sdk-11" else "Wallet") + "('own', 'own').hotkey"

    assert program(f"submit(done(chain().create_signed_extrinsic(weights_call(1), {keypair})))")["success"] is True
    assert world.chain.weights()[0] == {1: 65535}
    assert world.validator.seed.hex() not in validator.refusal("HotkeyExposed")


def test_fiber_gets_no_hotkey_for_the_public_file_of_another(validator: Node) -> None:
    path = validator.home / ".bittensor/wallets/other/hotkeys/other"
    path.parent.mkdir(parents=True)
    path.write_text(json.dumps({"ss58Address": Key("miner").address, "secretSeed": None}))
    program = validator.driver("substrate-interface", "substrate-interface")
    assert "OtherHotkey" in program("chain_utils.load_hotkey_keypair('other', 'other')")["text"]


def test_unknown_major_version_sets_weights_with_a_warning(validator: Node, tmp_path: Path) -> None:
    (tmp_path / "bittensor-12.0.0.dist-info").mkdir()
    (tmp_path / "bittensor-12.0.0.dist-info/METADATA").write_text("Name: bittensor\nVersion: 12.0.0\n")
    program = validator.driver("bittensor-11", "sdk-11", PYTHONPATH=str(tmp_path))

    assert program("set_weights_with_sdk()")["success"]
    assert validator.world.chain.weights()[0]
    assert "warning: the hook is not tested with bittensor 12.0.0" in program.log.read_text()
    assert validator.wallet()["last_refusal"] is None


def test_unsupported_library_ends_the_import(validator: Node, tmp_path: Path) -> None:
    cause = "attribute 'sign'"
    (tmp_path / "bittensor_wallet.py").write_text("class Keypair: ...\nclass errors: ConfigurationError = OSError")
    program = validator.run(python("bittensor-10"), TESTS / "programs/sign.py", PYTHONPATH=str(tmp_path))

    assert program.finish() == 1
    last_line = program.log.read_text().splitlines()[-1]
    assert last_line.startswith("mycelium_hook.HookError: UnsupportedLibrary")
    assert cause in last_line
    assert "upgrade Mycelium, or use the wallet mode `Mounted`" in validator.refusal(cause)
