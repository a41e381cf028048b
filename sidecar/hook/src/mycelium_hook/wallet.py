"""The hotkey for which the sidecar signs, from the file that the sidecar writes next to the hook."""

from __future__ import annotations

import json
import os
from pathlib import Path

_WALLET = json.loads((Path(__file__).parent.parent / "wallet.json").read_text())

ADDRESS: str = _WALLET["hotkey"]
PUBLIC_KEY = bytes.fromhex(_WALLET["publicKey"].removeprefix("0x"))
# All libraries have the same numbers.
CRYPTO_TYPE = {"ed25519": 0, "sr25519": 1}[_WALLET["scheme"]]
# A child process can have an empty environment.
SOCKET: str = os.environ.get("MYCELIUM_SOCKET") or _WALLET.get("socket", "/run/mycelium/sidecar.sock")


def is_hotkey(keypair: object) -> bool:
    """Whether a keypair of any library is the sidecar's hotkey."""
    return getattr(keypair, "public_key", None) == PUBLIC_KEY
