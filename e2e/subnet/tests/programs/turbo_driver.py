"""Like `driver.py`, for turbobt, whose interface has nothing in common with the other libraries."""

import asyncio
import json
import os
import sys

import offline  # noqa: F401
import turbobt
from bittensor.wallet import Wallet

loop = asyncio.new_event_loop()
asyncio.set_event_loop(loop)
wallet = Wallet(os.environ["BT_WALLET_NAME"], os.environ["BT_WALLET_HOTKEY"])
client = turbobt.Bittensor(os.environ["BT_CHAIN_ENDPOINT"], wallet=wallet, verify=None)
loop.run_until_complete(client.__aenter__())


def stored(name, *keys):
    return loop.run_until_complete(client.subtensor.state.getStorage(f"SubtensorModule.{name}", *keys))


def nonce_of(account):
    call = client.subtensor.rpc("state_call", {"name": "AccountNonceApi_account_nonce", "bytes": account})
    return "0x" + loop.run_until_complete(call).hex()


def set_weights():
    loop.run_until_complete(client.subnet(1).weights.set({1: 1.0}))


for line in sys.stdin:
    try:
        value = eval(line)  # noqa: S307 - the test sends it
    except Exception as error:  # noqa: BLE001
        value = {"raised": type(error).__name__, "text": str(error)}
    print(json.dumps(value, default=repr), flush=True)
