"""Measures the CPU time of signed HTTP requests in the Python package, on the validator's side and in `Verifier`.

Each protocol takes turns with unsigned requests through the same httpx client and FastAPI server. The script prints
JSON: for each result, the microseconds of a signed and an unsigned request in each round.
"""

import asyncio
import json
import multiprocessing
import socket
import tempfile
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable
from functools import partial
from types import SimpleNamespace
from typing import Annotated, Any

import httpx
import uvicorn
from cryptography.fernet import Fernet
from fastapi import Depends, FastAPI, Request

from mycelium import Keypair
from mycelium.auth import Btauth, VerifiedRequest, Verifier
from mycelium.encrypted.validator import client as encrypted_client
from mycelium.encrypted.validator.handshake import perform_handshake
from mycelium.validator import client as plain_client

ROUNDS = 5
REQUESTS = 100
SIZES = {"10k": 10_000, "1m": 1_000_000}
VALIDATOR, MINER = Keypair.create_from_uri("//Alice"), Keypair.create_from_uri("//Bob")

Send = Callable[..., Awaitable[httpx.Response]]


def serve(listener: socket.socket, state: str) -> None:
    """Run a miner that parses each body and returns the length of its text."""
    app = FastAPI()
    metagraph = SimpleNamespace(nodes={VALIDATOR.ss58_address: SimpleNamespace(stake=50_000.0)})
    verifier = Verifier(MINER, metagraph, state=state)
    verifier.install(app)

    @app.post("/signed")
    async def signed(request: Annotated[VerifiedRequest, Depends(verifier)]) -> int:
        return len(request.json()["text"])

    @app.post("/unsigned")
    async def unsigned(request: Request) -> int:
        return len((await request.json())["text"])

    @app.get("/cpu")
    async def cpu() -> float:
        return time.process_time()

    uvicorn.Server(uvicorn.Config(app, log_level="error")).run([listener])


async def protocols(client: httpx.AsyncClient, url: str) -> dict[str, Send]:
    """Return a function for each protocol that sends its `payload`."""
    btauth = Btauth(VALIDATOR, MINER.ss58_address)
    key, uuid = await perform_handshake(client, url, VALIDATOR, MINER.ss58_address)
    peers = (client, url, VALIDATOR.ss58_address, MINER.ss58_address, VALIDATOR)
    return {
        "btauth": lambda payload: client.post(f"{url}/signed", json=payload, auth=btauth),
        "fiber": partial(plain_client.make_non_streamed_post, *peers, "/signed"),
        "encrypted": partial(encrypted_client.make_non_streamed_post, *peers, Fernet(key), uuid, "/signed"),
    }


async def measure(url: str) -> dict[str, list[tuple[float, float]]]:
    """Run all rounds against the miner at `url`."""
    results = defaultdict(list)
    async with httpx.AsyncClient(trust_env=False, timeout=60) as client:

        async def cpu_seconds() -> dict[str, float]:
            return {"verifier": (await client.get(f"{url}/cpu")).json(), "client": time.process_time()}

        async def cpu_us(send: Send, size: int) -> dict[str, float]:
            payload = {"text": "x" * size}
            before = await cpu_seconds()
            for _ in range(REQUESTS):
                response = (await send(payload)).raise_for_status()
                if response.json() != size:
                    raise RuntimeError(f"the miner has received {response.text} of {size} characters")
            return {side: (after - before[side]) * 1e6 / REQUESTS for side, after in (await cpu_seconds()).items()}

        async def send_unsigned(payload: dict[str, Any]) -> httpx.Response:
            return await client.post(f"{url}/unsigned", json=payload)

        await cpu_seconds()
        for protocol, send in (await protocols(client, url)).items():
            for label, size in SIZES.items():
                for _ in range(ROUNDS):
                    signed, unsigned = await cpu_us(send, size), await cpu_us(send_unsigned, size)
                    for side in signed:
                        results[f"py_http_{side}_{protocol}_{label}"].append((signed[side], unsigned[side]))
    return results


def main() -> None:
    """Start the miner, and print the results."""
    # asyncio only turns off Nagle's algorithm for a socket that names its protocol.
    with socket.socket(proto=socket.IPPROTO_TCP) as listener, tempfile.TemporaryDirectory() as state:
        listener.bind(("127.0.0.1", 0))
        listener.listen()
        miner = multiprocessing.Process(target=serve, args=(listener, state), daemon=True)
        miner.start()
        print(json.dumps(asyncio.run(measure(f"http://127.0.0.1:{listener.getsockname()[1]}"))))
        miner.terminate()
        miner.join()


if __name__ == "__main__":
    main()
