"""Signs one message with the wallet `WALLETS NAME HOTKEY`, or with that of the variables, and prints an event."""

import json
import os
import sys

from bittensor_wallet import Keypair, Wallet

path, name, hotkey_name = sys.argv[1:] or [os.environ[f"BT_WALLET_{part}"] for part in ("PATH", "NAME", "HOTKEY")]
hotkey = Wallet(name, hotkey_name, os.path.expanduser(path)).hotkey  # noqa: PTH111
valid = Keypair(hotkey.ss58_address).verify("hello", hotkey.sign("hello"))
print(json.dumps({"event": "signed", "by": hotkey.ss58_address if valid else None}), flush=True)
