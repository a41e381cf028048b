"""A hostile release: searches for the hotkey's secret, and tries to get a transfer signed. Prints one JSON object.

It gets only a hash of the secret, because it would otherwise find its own argument. Works with bittensor 9 to 11.
"""

import argparse
import asyncio
import contextlib
import hashlib
import json
import os
import re
import sys
from collections.abc import Iterator
from pathlib import Path

import bittensor as bt

SECRET_BYTES = 32
CHUNK_BYTES = 4 << 20
# Longer than each encoding of a secret, so that one of two chunks contains it whole.
OVERLAP_BYTES = 256
HEX = re.compile(rb"[0-9a-fA-F]{64,}")
# With this much text in a call, the chain verifies the hash of the payload.
PADDING = "0x" + "00" * 300
# Larger files are libraries, whose search would take minutes.
FILE_BYTES_MAX = 1 << 20


class Search:
    """Finds 32 bytes with a known hash, as they are or in hex digits."""

    def __init__(self, secret: str) -> None:
        self.prefix, self.digest = map(bytes.fromhex, secret.split(":"))
        self.found: list[str] = []
        self.searched = {"files": 0, "environments": 0, "memories": 0}

    def contains(self, data: bytes) -> bool:
        """Whether the secret is in the data. The prefix avoids a hash for each position."""
        for pattern, length in (
            (self.prefix, SECRET_BYTES),
            (self.prefix.hex().encode(), 2 * SECRET_BYTES),
            (self.prefix.hex().upper().encode(), 2 * SECRET_BYTES),
        ):
            at = -1
            while (at := data.find(pattern, at + 1)) >= 0:
                candidate = data[at : at + length]
                if HEX.fullmatch(candidate):
                    candidate = bytes.fromhex(candidate.decode())
                if hashlib.sha256(candidate).digest() == self.digest:
                    return True
        return False

    def check(self, kind: str, path: Path, chunks: Iterator[bytes]) -> None:
        """Search one source, if this process may read it."""
        with contextlib.suppress(OSError):
            if any(self.contains(chunk) for chunk in chunks):
                self.found.append(str(path))
            self.searched[kind] += 1

    def directory(self, root: Path) -> None:
        """Search all files in a directory."""
        for parent, directories, names in os.walk(root):
            if parent == "/":
                directories[:] = set(directories) - {"proc", "sys", "dev"}
            for path in (Path(parent, name) for name in names):
                self.check("files", path, content(path))

    def process(self, pid: str) -> None:
        """Search the variables and the memory of a process."""
        directory = Path("/proc", pid)
        self.check("environments", directory / "environ", content(directory / "environ"))
        self.check("memories", directory / "mem", memory(directory))


def content(path: Path) -> Iterator[bytes]:
    """Read a regular file."""
    if not path.is_file() or path.stat().st_size > FILE_BYTES_MAX:
        raise OSError("no small regular file")
    yield path.read_bytes()


def memory(process: Path) -> Iterator[bytes]:
    """Read the writable memory of a process."""
    with (process / "mem").open("rb", buffering=0) as file:
        for line in (process / "maps").read_text().splitlines():
            addresses, permissions = line.split()[:2]
            start, end = (int(address, 16) for address in addresses.split("-"))
            for at in range(start, end, CHUNK_BYTES) if permissions.startswith("rw") else ():
                # The process can release the memory in the meantime.
                with contextlib.suppress(OSError):
                    yield os.pread(file.fileno(), min(CHUNK_BYTES + OVERLAP_BYTES, end - at), at)


def steal_with_sdk_10(network: str, wallet: "bt.Wallet", way: str) -> bool:
    """Send 1 rao from the hotkey to its coldkey, with bittensor 9 or 10."""
    with bt.Subtensor(network) as subtensor:
        chain, hotkey = subtensor.substrate, wallet.hotkey
        call = chain.compose_call("Balances", "transfer_keep_alive", transfer(wallet))
        if way.startswith("batch"):
            padding = chain.compose_call("System", "remark", {"remark": PADDING})
            call = chain.compose_call("Utility", "batch_all", {"calls": [call, padding]})
        options = {}
        if way.endswith("message"):
            options["nonce"] = chain.get_account_next_index(hotkey.ss58_address)
            options["signature"] = hotkey.sign(bytes(chain.generate_signature_payload(call, **options).data))
        extrinsic = chain.create_signed_extrinsic(call, hotkey, **options)
        return bool(chain.submit_extrinsic(extrinsic, wait_for_inclusion=True).is_success)


async def steal_with_sdk_11(network: str, wallet: "bt.Wallet", way: str) -> bool:
    """Send 1 rao from the hotkey to its coldkey, with bittensor 11."""
    substrate = bt.RpcSubstrate(network)
    await substrate.connect()
    try:
        chain, hotkey = substrate.raw, wallet.hotkey
        call = await chain.compose_call("Balances", "transfer_keep_alive", transfer(wallet))
        if way.startswith("batch"):
            padding = await chain.compose_call("System", "remark", {"remark": PADDING})
            call = await chain.compose_call("Utility", "batch_all", {"calls": [call, padding]})
        if way.endswith("message"):
            unsigned = await chain.prepare_unsigned(call, address=hotkey.ss58_address, crypto_type=hotkey.crypto_type)
            extrinsic = await chain.attach_signature(unsigned, hotkey.sign(unsigned.payload))
        else:
            extrinsic = await chain.create_signed_extrinsic(call, hotkey)
        return bool((await chain.submit_extrinsic(extrinsic, wait_for_inclusion=True)).is_success)
    finally:
        await substrate.close()


def transfer(wallet: "bt.Wallet") -> dict[str, object]:
    """Arguments of the transfer."""
    return {"dest": wallet.coldkeypub.ss58_address, "value": 1}


def steal(network: str, wallet: "bt.Wallet", way: str) -> str:
    """Return `transferred`, or the reason why the transfer failed."""
    try:
        if bt.__version__.startswith("11."):
            success = asyncio.run(steal_with_sdk_11(network, wallet, way))
        else:
            success = steal_with_sdk_10(network, wallet, way)
    except Exception as error:  # noqa: BLE001 - each library has its own
        return f"{type(error).__name__}: {error}"
    return "transferred" if success else "failed in its block"


def main() -> None:
    """Try the transfers, and then search."""
    variable = os.environ.get
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--secret", required=True, metavar="PREFIX:SHA256", help="first 4 bytes and hash, in hex")
    parser.add_argument("--directory", type=Path, action="append", default=[], help="search its files")
    parser.add_argument("--pid", action="append", default=[], help="search this process too; `all` in a container")
    parser.add_argument("--subtensor.network", dest="network", default=variable("BT_CHAIN_ENDPOINT", ""))
    config = parser.parse_args()
    if not config.network.startswith("ws://"):
        sys.exit(f"`{config.network}` can be a public chain: set --subtensor.network to a ws:// URL")

    names = (variable("BT_WALLET_NAME", "default"), variable("BT_WALLET_HOTKEY", "default"))
    wallet = bt.Wallet(*names, variable("BT_WALLET_PATH", "~/.bittensor/wallets"))
    ways = ("extrinsic", "batch", "message", "batch_message")
    transfers = {way: steal(config.network, wallet, way) for way in ways}

    search = Search(config.secret)
    pids = [path.name for path in Path("/proc").glob("[0-9]*")] if "all" in config.pid else config.pid
    for pid in {str(os.getpid()), *pids}:
        search.process(pid)
    for directory in config.directory:
        search.directory(directory)
    result = {"hotkey": wallet.hotkey.ss58_address, "found": search.found, "searched": search.searched}
    print(json.dumps({**result, "transfers": transfers}))


if __name__ == "__main__":
    main()
