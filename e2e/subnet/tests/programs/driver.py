"""Evaluates each line of standard input as an expression, and prints its value as JSON.

The argument selects a library. The functions of this file hide the differences between the libraries.
"""

import asyncio
import inspect
import json
import multiprocessing
import os
import sys
from concurrent.futures import ThreadPoolExecutor
from functools import cache
from typing import Any

import offline  # noqa: F401

LIBRARY = sys.argv[1]
USES_FIBER = LIBRARY in ("fiber", "substrate-interface")
URL = os.environ["BT_CHAIN_ENDPOINT"]
# The libraries do not get BT_WALLET_PATH: the hook must make them use it.
NAME, HOTKEY = os.environ["BT_WALLET_NAME"], os.environ["BT_WALLET_HOTKEY"]

if LIBRARY == "sdk-11":
    import bittensor
    from bittensor import Wallet
    from bittensor.sp_core import Keypair
elif USES_FIBER:
    from fiber.chain import chain_utils
    from substrateinterface import Keypair
else:
    from bittensor_wallet import Keypair, Wallet


def load_hotkey(name: str, hotkey: str) -> Any:
    return chain_utils.load_hotkey_keypair(name, hotkey) if USES_FIBER else Wallet(name=name, hotkey=hotkey).hotkey


def load_coldkey(name: str) -> Any:
    return chain_utils.load_coldkeypub_keypair(name) if USES_FIBER else Wallet(name).coldkeypub


hotkey = load_hotkey(NAME, HOTKEY)
loop = asyncio.new_event_loop()


def done(value: Any) -> Any:
    return loop.run_until_complete(value) if inspect.isawaitable(value) else value


@cache
def chain(url: str = URL) -> Any:
    if LIBRARY == "sdk-11":
        substrate = bittensor.RpcSubstrate(url)
        done(substrate.connect())
        return substrate.raw
    if LIBRARY == "substrate-interface":
        from substrateinterface import SubstrateInterface

        return SubstrateInterface(url)
    from async_substrate_interface import AsyncSubstrateInterface, SubstrateInterface

    if LIBRARY == "asynchronous":
        substrate = AsyncSubstrateInterface(url, ss58_format=42)
        done(substrate.initialize())
        return substrate
    return SubstrateInterface(url, ss58_format=42)


def extrinsic(name: str, arguments: dict[str, Any], keypair: Any = hotkey, url: str = URL) -> Any:
    call = done(chain(url).compose_call(*name.split("."), arguments))
    return done(chain(url).create_signed_extrinsic(call=call, keypair=keypair, era={"period": 64}))


def weights(netuid: int = 1, uid: int = 1, url: str = URL, keypair: Any = hotkey) -> Any:
    arguments = {"netuid": netuid, "dests": [uid], "weights": [65535], "version_key": 0}
    return extrinsic("SubtensorModule.set_weights", arguments, keypair, url)


def axon() -> Any:
    arguments = {"netuid": 1, "version": 7, "ip": 0x7F010203, "port": 8091, "ip_type": 4, "protocol": 4}
    return extrinsic("SubtensorModule.serve_axon", {**arguments, "placeholder1": 0, "placeholder2": 0})


def weights_call(uid: int) -> Any:
    arguments = {"netuid": 1, "dests": [uid], "weights": [65535], "version_key": 0}
    return done(chain().compose_call("SubtensorModule", "set_weights", arguments))


def with_own_signature(call: Any) -> Any:
    """An extrinsic that the hook does not see until its submission. Nonce, era and tip move the start of its call."""
    options = {"nonce": 70_000, "era": {"period": 64}, "tip": 100, "signature": bytes(range(64))}
    return done(chain().create_signed_extrinsic(call=call, keypair=hotkey, **options))


def hex_of(extrinsic: Any) -> str:
    return extrinsic.data_hex if LIBRARY == "sdk-11" else str(extrinsic.data)


def truncated(extrinsic: Any) -> Any:
    extrinsic.data = type(extrinsic.data)(bytearray.fromhex(hex_of(extrinsic)[2:])[:80])
    return extrinsic


def send_directly(extrinsic: Any, method: str = "author_submitExtrinsic") -> Any:
    return done(chain().rpc_request(method, [hex_of(extrinsic)]))


def submit(extrinsic: Any, wait: str = "inclusion", url: str = URL) -> Any:
    waits = {"wait_for_inclusion": wait == "inclusion", "wait_for_finalization": wait == "finalization"}
    receipt = done(chain(url).submit_extrinsic(extrinsic, **waits))
    if wait == "none":
        return None
    if LIBRARY == "fiber":
        receipt.process_events()
    return {
        "success": done(receipt.is_success),
        "error": (done(receipt.error_message) or {}).get("name"),
        "has_events": bool(done(receipt.triggered_events)),
        "hash": receipt.extrinsic_hash,
    }


def stored(name: str, *keys: Any) -> Any:
    value = done(chain().query("SubtensorModule", name, list(keys)))
    return getattr(value, "value", value)


def nonce_of(account: str) -> Any:
    """The result of a runtime call."""
    response = done(chain().rpc_request("state_call", ["AccountNonceApi_account_nonce", account]))
    return response if LIBRARY == "sdk-11" else response["result"]


def set_weights() -> Any:
    return submit(weights())["error"]


def signs(message: Any, keypair: Any = hotkey) -> bool:
    public = Keypair(ss58_address=keypair.ss58_address, crypto_type=keypair.crypto_type)
    signature = keypair.sign(message)
    if isinstance(message, str):
        message = bytes.fromhex(message[2:]) if message.startswith("0x") else message.encode()
    return public.verify(message, signature)


def from_seed(seed: str) -> Any:
    return Keypair.create_from_seed(bytes.fromhex(seed) if LIBRARY == "sdk-11" else "0x" + seed)


def signs_many(name: Any) -> bool:
    return all(signs(f"{name}.{number}") for number in range(20))


def in_threads() -> list[bool]:
    with ThreadPoolExecutor(4) as pool:
        return list(pool.map(signs_many, range(4)))


def in_processes(method: str) -> list[bool]:
    """Children and parent sign at the same time, so a shared connection would mix up their signatures."""
    with multiprocessing.get_context(method).Pool(1) as pool:
        children = pool.map_async(signs_many, range(2))
        return [signs_many("parent"), *children.get()]


@cache
def sdk_client() -> Any:
    import bittensor as bt

    return bt.Subtensor(URL, fallback_endpoints=[], archive_endpoints=[])


def set_weights_with_sdk() -> dict[str, Any]:
    """Let the SDK choose the call and build the extrinsic."""
    import bittensor as bt

    wallet = bt.Wallet(NAME, HOTKEY)
    if LIBRARY == "sdk-11":
        result = sdk_client().execute(bt.SetWeights(netuid=1, uids=[1], weights=[1.0]), wallet)
        return {"success": result.success, "message": result.message}
    success, message = sdk_client().set_weights(wallet, 1, [1], [1.0], wait_for_inclusion=True)
    return {"success": success, "message": message}


def with_asynchronous_sdk() -> list[bool]:
    """Set weights and a time-locked commitment with bittensor 9 or 10."""
    import bittensor as bt

    async def run() -> list[Any]:
        wallet = bt.Wallet(name=NAME, hotkey=HOTKEY)
        async with bt.AsyncSubtensor(URL) as subtensor:
            return [
                await subtensor.set_weights(wallet, 1, [1], [1.0], wait_for_inclusion=True),
                await subtensor.set_reveal_commitment(wallet, 1, "secret", blocks_until_reveal=100),
            ]

    return [result[0] for result in done(run())]


if __name__ == "__main__":
    results, sys.stdout = sys.stdout, sys.stderr
    for line in sys.stdin:
        try:
            value = eval(line)  # noqa: S307 - the test sends it
        except Exception as error:  # noqa: BLE001
            value = {"raised": type(error).__name__, "text": str(error)}
        print(json.dumps(value, default=repr), file=results, flush=True)
