"""A pod with `spec.wallet` has wallet files without secrets."""

import json
from pathlib import Path

import pytest

from mycelium import Keypair
from mycelium.chain.chain_utils import load_hotkey_keypair
from mycelium.errors import WalletError
from processes import ALICE, BOB, write_hotkey

pytestmark = pytest.mark.usefixtures("in_pod")


def write_public_hotkey(folder: Path, address: str) -> None:
    path = folder / "wallets/default/hotkeys/default"
    path.parent.mkdir(parents=True)
    path.write_text(json.dumps({"ss58Address": address, "secretSeed": None}))


def test_sidecar_signs_for_a_public_file_of_its_hotkey(tmp_path: Path) -> None:
    write_public_hotkey(tmp_path, ALICE)
    assert Keypair(ALICE).verify("hello", load_hotkey_keypair("default", "default").sign("hello"))


def test_public_file_of_another_hotkey_is_an_error(tmp_path: Path) -> None:
    write_public_hotkey(tmp_path, BOB)
    with pytest.raises(WalletError, match=f"no secret for {BOB}, and the sidecar signs only for {ALICE}"):
        load_hotkey_keypair("default", "default")


def test_file_with_a_secret_signs_by_itself(tmp_path: Path) -> None:
    write_hotkey(tmp_path / "wallets/default/hotkeys/default", "//Alice")
    assert type(load_hotkey_keypair("default", "default")) is Keypair
