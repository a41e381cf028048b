"""The hotkey for which the sidecar signs, from the file that the sidecar writes next to the hook."""

from __future__ import annotations

import json
import os
from pathlib import Path

_DIRECTORY = Path(__file__).absolute().parent.parent
_WALLET = json.loads((_DIRECTORY / "wallet.json").read_text())

ADDRESS: str = _WALLET["hotkey"]
PUBLIC_KEY = bytes.fromhex(_WALLET["publicKey"].removeprefix("0x"))
# All libraries have the same numbers.
CRYPTO_TYPE = {"ed25519": 0, "sr25519": 1}[_WALLET["scheme"]]
# A child process can have an empty environment.
SOCKET: str = os.environ.get("MYCELIUM_SOCKET") or _WALLET.get("socket", "/run/mycelium/sidecar.sock")
# Whether missing wallets and `finney` stay as they are.
IS_STRICT: bool = _WALLET.get("strict", True)
RELAY: str | None = _WALLET.get("relay")
# A wallet with the hotkey `default`. The program can replace the variables that name its own wallet.
PUBLIC_WALLET = _DIRECTORY / "public-wallet"


def is_hotkey(keypair: object) -> bool:
    """Whether a keypair of any library is the sidecar's hotkey."""
    return getattr(keypair, "public_key", None) == PUBLIC_KEY
