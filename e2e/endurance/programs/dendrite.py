"""Sends each number on standard input to a miner, and prints the answer. Usage: dendrite.py HOST PORT HOTKEY."""

import asyncio
import json
import os
import sys

import bittensor as bt

import offline  # noqa: F401
from protocol import Square


async def main() -> None:
    """Query the miner with one Dendrite, as a validator does."""
    results, sys.stdout = sys.stdout, sys.stderr
    host, port, hotkey = sys.argv[1:]
    axon = bt.AxonInfo(version=1, ip=host, port=int(port), ip_type=4, hotkey=hotkey, coldkey=hotkey)
    wallet = bt.Wallet(name=os.environ["BT_WALLET_NAME"], hotkey=os.environ["BT_WALLET_HOTKEY"])
    async with bt.Dendrite(wallet=wallet) as dendrite:
        for line in sys.stdin:
            answer = await dendrite(axon, Square(number=int(line)), deserialize=False, timeout=60)
            # The SDK appends each response to this list and never removes one, with or without the hook.
            dendrite.synapse_history.clear()
            print(json.dumps([answer.square, answer.dendrite.status_message]), file=results, flush=True)


asyncio.run(main())
