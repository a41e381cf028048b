"""Sets or commits weights with turbobt on `finney`, with a wallet that does not exist. Prints an event for each try."""

import asyncio
import json
import sys
from collections.abc import Awaitable

import offline  # noqa: F401
import turbobt
from bittensor.wallet import Wallet
from turbobt.substrate.exceptions import SubstrateException


async def attempt(name: str, action: Awaitable[object]) -> None:
    error = None
    try:
        await action
    except SubstrateException as raised:
        error = repr(raised)
    print(json.dumps({"event": name, "error": error}), flush=True)


async def main(method: str) -> None:
    wallet = Wallet("cold", "hot")
    async with turbobt.Bittensor("finney", wallet=wallet, verify=True) as client:
        options = {"block_time": 0.5} if method == "commit" else {}
        submit = getattr(client.subnet(1).weights, method)
        # The library signs only a hash of the long call.
        for count in (2, 200):
            await attempt("weights", submit(dict.fromkeys(range(1, count + 1), 1.0), **options))
        await attempt("invalid", client.subnet(1).weights.set({999: 1.0}))
        await attempt("other subnet", client.subnet(2).weights.set({1: 1.0}))
        signed = {"extrinsic": "0x008400" + wallet.hotkey.public_key.hex()}
        await attempt("direct", client.subtensor.rpc("author_submitExtrinsic", signed))
        # This reads pages of keys, and their values.
        await attempt("read", client.subnet(1).weights.fetch())


asyncio.run(main(sys.argv[1]))
