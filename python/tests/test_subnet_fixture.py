"""The `subnet` fixture, and what a subnet author needs beside it."""

import re
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

import pytest

from mycelium import Keypair
from mycelium.errors import MyceliumError, StoreError, WalletError
from mycelium.keypair import KeypairType
from mycelium.wallet import get_hotkey_file_path, load_hotkey_keypair, write_hotkey_file
from mycelium_devchain import DevchainError
from mycelium_devchain.subnet import Subnet
from processes import ALICE, program, until
from snippets import section

SMALL: dict[str, Any] = {"validators": [50_000], "miners": 1}


@pytest.mark.slow
def test_miner_with_a_permit_cannot_read_the_secret_of_the_manual() -> None:
    rules = section("store-access.md", "Rules")
    (readable,) = re.findall(r"to: miner, read: \[(\S+)\]", rules)
    (secret,) = re.findall(r"expected answers under `(\S+)`", rules)
    bindings = [
        {"to": "miner", "read": [readable]},
        {"to": Keypair.create_from_uri("//validator-1").ss58_address, "write": [readable, secret]},
    ]
    with Subnet(**SMALL, store={"bindings": bindings}) as subnet:
        validator, miner = subnet.members
        validator.store.put(f"{readable}1", "6 * 7")
        validator.store.put(f"{secret}1", "42")
        miner.set_stake(5_000)
        subnet.wait_for(lambda: miner.store.can_i("read", "shared/").role == "validator")
        assert miner.store.get(f"{readable}1") == b"6 * 7"
        with pytest.raises(StoreError, match="denied"):
            miner.store.get(f"{secret}1")
        assert [neuron.uid for neuron in validator.sidecar.metagraph().serving()] == [miner.uid]


@pytest.mark.slow
@pytest.mark.parametrize("subnet_options", [{"miners": 0, "tiers": {"gold": 40_000}, "hyperparameters": {"tempo": 40}}])
def test_consensus_announces_that_a_leader_has_lost_its_stake(subnet: Subnet) -> None:
    first, second, _ = subnet.validators
    first.set_stake(500)
    subnet.wait_for(lambda: "its stake has fallen, which counts in" in second.sidecar.consensus().members[0].reason)
    subnet.wait_for(lambda: subnet.leader is second)


@pytest.mark.parametrize("subnet_options", [SMALL])
def test_member_restarts_with_its_data_and_a_crash_ends_a_wait(subnet: Subnet) -> None:
    validator, miner = subnet.members
    with pytest.raises(MyceliumError, match=r"127\.0\.0\.2 on a local chain"):
        miner.sidecar.publish_axon("127.0.0.1", miner.port)
    assert miner.sidecar.publish_axon("127.0.0.2", miner.port).state == "finalized"

    validator.store.put("shared/a", "1")
    sleeper = validator.run("sleep", "600")
    validator.stop()
    assert not sleeper.running
    assert subnet.leader is None
    validator.start()
    assert subnet.wait_for(lambda: miner.store.get("shared/a")) == b"1"

    miner.run(sys.executable, "-c", "1 / 0")
    with pytest.raises(DevchainError, match="ZeroDivisionError"):
        subnet.wait_for(lambda: False)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"validators": 3}, "validators: `3` is not a list of stakes"),
        ({"validators": [-1]}, "validators: `-1` is not an amount"),
        ({"miners": 100}, "miners: `100` is invalid"),
        ({"tiers": {"gold": "much"}}, "`'much'` is not an amount"),
        ({"store": {"binding": []}}, "unknown field `binding`"),
        ({"hyperparameters": {"tempi": 1}}, "tempi"),
    ],
)
def test_invalid_option_is_named_and_leaves_nothing(
    options: dict[str, Any], message: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    with tempfile.TemporaryDirectory() as directory:
        monkeypatch.setattr(tempfile, "tempdir", directory)
        with pytest.raises((ValueError, DevchainError), match=message):
            Subnet(**SMALL | options)
        assert not list(Path(directory).iterdir())


def test_programs_end_with_a_killed_test_run(tmp_path: Path) -> None:
    script = """
import os, pathlib, time
from mycelium_devchain.subnet import Process
process = Process(["sh", "-c", "sleep 600 & echo $!; wait"], os.environ, pathlib.Path("log"))
while not process.log:
    time.sleep(0.01)
os.kill(os.getpid(), 9)
"""
    subprocess.run([sys.executable, "-c", script], cwd=tmp_path, check=False, timeout=120)
    child = int((tmp_path / "log").read_text())
    until("the end of the program's child", lambda: None if Path(f"/proc/{child}/cwd").exists() else True)


@pytest.mark.parametrize("crypto_type", [KeypairType.SR25519, KeypairType.ED25519])
def test_written_hotkey_file_is_private_and_never_replaced(crypto_type: int) -> None:
    keypair = Keypair.create_from_uri("//Alice", crypto_type=crypto_type)
    path = get_hotkey_file_path("w", "h")
    write_hotkey_file(keypair, path)
    with pytest.raises(WalletError, match="File exists"):
        write_hotkey_file(Keypair.create_from_uri("//Bob"), path)
    assert path.stat().st_mode & 0o777 == 0o600
    assert keypair.verify(b"text", load_hotkey_keypair("w", "h").sign(b"text"))


@pytest.mark.parametrize(("key", "expected"), [("//Alice", ALICE), ("//hotkey", "`//hotkey`")])
def test_sidecar_accepts_only_the_well_known_development_keys(key: str, expected: str) -> None:
    command = [program("MYCELIUM_SIDECAR", "sidecar"), "store", "token", "--group", "test", "--hotkey-file", key]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert expected in done.stdout + done.stderr
    assert (done.returncode == 0) == (key == "//Alice")
