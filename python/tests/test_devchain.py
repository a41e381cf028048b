"""The package `mycelium-devchain` and its fixture for pytest."""

import os
import re
import signal
import socket
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import pytest

import mycelium
from mycelium_devchain import ACCOUNTS, Devchain, DevchainError
from processes import program, until
from snippets import DEVCHAIN, blocks

ALICE, BOB, CHARLIE, DAVE, EVE, FERDIE = ACCOUNTS.values()
KEY = mycelium.Keypair.create_from_uri("//Alice")

# The tests of a user, which need a chain that other tests have not changed.
USERS_TESTS = """
import os
import pytest

@pytest.mark.parametrize("test", range(6))
def test_each_test_starts_from_the_same_state(devchain, test):
    assert devchain.block == 0
    assert devchain.rpc("system_health")["peers"] == 0
    devchain.make_blocks(3)
    devchain.inject("slow", delay_ms=20_000)
    with open(os.environ["CHAINS"], "a") as file:
        file.write(f"{devchain.url}\\n")
"""


def transact(chain: Devchain, *command: str) -> None:
    program = os.environ["MYCELIUM_DEVCHAIN"]
    subprocess.run([program, "tx", "--url", chain.url, *command], check=True, capture_output=True, timeout=60)


def runs(process: int) -> bool:
    """Whether a process runs. A finished one may wait for its parent."""
    try:
        return Path(f"/proc/{process}/stat").read_text().rsplit(")", 1)[1].split()[0] != "Z"
    except (FileNotFoundError, ProcessLookupError):
        return False


def test_chain_has_registered_neurons_with_stake(devchain: Devchain) -> None:
    neurons = devchain.neurons()
    assert [neuron.hotkey for neuron in neurons] == [ALICE, BOB, CHARLIE, DAVE, EVE]
    assert [neuron.uid for neuron in neurons] == [0, 1, 2, 3, 4]
    assert (neurons[0].stake, neurons[1].stake, neurons[2].stake, neurons[0].axon) == (50_000, 20_000, 0, None)
    assert devchain.genesis_hash == devchain.rpc("chain_getBlockHash", 0)


def test_weights_are_read_and_a_snapshot_brings_them_back(devchain: Devchain) -> None:
    devchain.make_blocks(361)
    assert [neuron.permit for neuron in devchain.neurons()][:2] == [True, True]
    assert devchain.weights() == {}
    transact(devchain, "set-weights", "--netuid", "1", "--from", "//Alice", "--weights", "2:65535,3:30000")
    weights = devchain.weights()
    assert weights == {0: {2: 65535, 3: 30000}}
    snapshot = devchain.snapshot()
    transact(devchain, "set-weights", "--netuid", "1", "--from", "//Bob", "--weights", "4:65535")
    assert devchain.weights() == weights | {1: {4: 65535}}
    devchain.revert(snapshot)
    assert devchain.weights() == weights


def test_fault_ends_with_its_block(devchain: Devchain) -> None:
    started = time.monotonic()
    with devchain.fault("slow", delay_ms=300, methods=["system_health"]):
        devchain.rpc("system_health")
    assert time.monotonic() - started >= 0.3
    # This delay is longer than the time limit of a request.
    with devchain.fault("slow", delay_ms=600_000):
        pass
    devchain.rpc("system_health")
    with pytest.raises(DevchainError, match="unknown variant `nonsense`"):
        devchain.inject("nonsense")


def test_chain_restarts_at_the_same_address() -> None:
    with Devchain(neurons=1) as chain:
        url, genesis_hash = chain.url, chain.genesis_hash
        chain.make_blocks(5)
        chain.stop()
        with pytest.raises(DevchainError, match="call `start"):
            chain.make_blocks()
        chain.reset()
        assert (chain.url, chain.genesis_hash, chain.block) == (url, genesis_hash, 0)


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux lets the chain listen beside the reservation")
def test_stopped_chain_keeps_its_port_until_the_end_of_its_block() -> None:
    with socket.socket() as other:
        with Devchain(neurons=1) as chain:
            address = ("127.0.0.1", int(chain.url.rpartition(":")[2]))
            chain.stop()
            with pytest.raises(OSError, match="in use"):
                other.bind(address)
            with pytest.raises(ConnectionRefusedError):
                socket.create_connection(address)
            chain.start()
        other.bind(address)


def test_examples_of_the_documentation(capsys: pytest.CaptureFixture[str]) -> None:
    names: dict[str, Any] = {}
    options, script = (block for block in blocks(DEVCHAIN) if "bittensor" not in block)
    exec(options.replace("@pytest.fixture", "#"), names)  # noqa: S102
    with Devchain(**names["devchain_options"]()) as chain:
        assert len(chain.neurons()) == 2500
    exec(script, names)  # noqa: S102
    assert ALICE in capsys.readouterr().out


def test_error_contains_the_output_of_the_chain() -> None:
    with pytest.raises(DevchainError, match="subnet: unknown field"):
        Devchain(genesis={"subnet": []})
    with pytest.raises(ValueError, match="neurons: `2501`"):
        Devchain(neurons=2501)


def test_genesis_file_can_have_a_byte_order_mark(tmp_path: Path) -> None:
    path = tmp_path / "genesis.json"
    path.write_text('{"subnets": [{"netuid": 7}]}', encoding="utf-8-sig")
    with Devchain(genesis=path) as chain:
        assert chain.running


@pytest.mark.parametrize("mistake", ['"subnet": []', '"subnets": [,]'])
def test_error_names_the_genesis_file_and_its_line(tmp_path: Path, mistake: str) -> None:
    path = tmp_path / "genesis.json"
    path.write_text(f"{{\n\n{mistake}\n}}", encoding="utf-8-sig")
    with pytest.raises(DevchainError, match=rf"`{re.escape(str(path))}`.*\s+line 3, subnet"):
        Devchain(genesis=path)


@pytest.mark.wheel
@pytest.mark.parametrize("workers", [0, 2])
def test_fixture_in_a_users_tests(tmp_path: Path, workers: int, monkeypatch: pytest.MonkeyPatch) -> None:
    # Plugin, package and program come from the wheel.
    monkeypatch.delenv("PYTHONPATH", raising=False)
    monkeypatch.delenv("MYCELIUM_DEVCHAIN", raising=False)
    (tmp_path / "test_user.py").write_text(USERS_TESTS)
    chains = tmp_path / "chains"
    command = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", str(tmp_path), "-n", str(workers)]
    done = subprocess.run(
        command, env=os.environ | {"CHAINS": str(chains)}, capture_output=True, text=True, check=False, timeout=120
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert "6 passed" in done.stdout
    assert len(set(chains.read_text().splitlines())) == max(workers, 1)


def test_chain_ends_with_a_killed_process(tmp_path: Path) -> None:
    # A process that was forked must not keep the chain alive.
    script = """
import os, subprocess, time
from mycelium_devchain import Devchain
chain = Devchain()
child = os.fork()
if child:
    print(chain._process.pid, child, flush=True)
time.sleep(600)
"""
    process = subprocess.Popen([sys.executable, "-c", script], stdout=subprocess.PIPE, text=True, cwd=tmp_path)
    assert process.stdout is not None
    chain, child = map(int, process.stdout.readline().split())
    try:
        assert runs(chain)
        process.kill()
        process.wait()
        until("the end of the chain", lambda: None if runs(chain) else True)
    finally:
        os.kill(child, signal.SIGKILL)
        process.stdout.close()


def test_instant_chain_reveals_every_commit(devchain: Devchain) -> None:
    devchain.make_blocks(365)
    sudo_set(devchain, "commit_reveal_weights_enabled", "true")
    for uid in (2, 3, 4):
        mycelium.set_weights(KEY, netuid=1, weights={uid: 1.0}, url=devchain.url)
        devchain.make_blocks(730)
        assert devchain.weights()[0] == {uid: 65535}


@pytest.mark.parametrize("reason", ["MYCELIUM_LOCAL_CHAIN=1", "did not arrive", "IncorrectWeightVersionKey"])
def test_dropped_commit_is_logged_with_its_reason(reason: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("MYCELIUM_LOCAL_CHAIN", "0" if reason == "MYCELIUM_LOCAL_CHAIN=1" else "1")
    with Devchain(hyperparameters={"commit_reveal": True, "tempo": 50}) as chain:
        chain.make_blocks(105)
        mycelium.set_weights(KEY, netuid=1, weights={2: 1.0}, url=chain.url)
        if reason == "did not arrive":
            chain.inject("late_beacon")
        sudo_set(chain, "weights_version_key", "5")
        chain.make_blocks(150)
        (line,) = (line for line in chain.log.splitlines() if "weight commit dropped" in line)
        assert reason in line
        assert ALICE in line
        assert not chain.weights().get(0)


def sudo_set(chain: Devchain, name: str, value: str) -> None:
    command = [program("MYCELIUM_DEVCHAIN", "e2e-devchain"), "tx", "--url", chain.url, "sudo-set", name, value]
    subprocess.run([*command, "--netuid", "1"], check=True)
