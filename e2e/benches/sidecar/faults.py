"""Measures the blocks until weights are included, under faults of the endpoint. All cases run side by side.

`faults.py BLOCK_SECONDS` prints a JSON list: the result of each fault through a gateway, and then each one without it.
"""

from __future__ import annotations

import json
import sys
import tempfile
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any

# The import of `fleet` puts `world` on the path.
from fleet import PROGRAM, VALIDATOR, WITH_SDK, Processes, port_of, request, start_chain
from world import free_port, python, until

FAULTS: dict[str, dict[str, Any]] = {
    "storage_limit": {"per_second": 0, "methods": ["state_getKeys"]},
    "drop": {"methods": ["author_submitExtrinsic"], "times": 1},
    "upgrade": {},
    "large_header": {},
}
BLOCK_S = int(sys.argv[1])
# The first subnet without a program.
NETUID = WITH_SDK + 1
BLOCKS_BEFORE_EPOCH = 7


def repeat_refused_read(port: int, stop: threading.Event) -> None:
    """Act as a client that repeats its read one block after each error."""
    while not stop.is_set():
        request(port, "/", {"jsonrpc": "2.0", "id": 1, "method": "state_getKeys", "params": ["0x26"]})
        stop.wait(BLOCK_S)


def blocks(fault: str, *, through_gateway: bool) -> int:
    """Blocks from the request for weights until a block has them."""
    peer = free_port()
    with (
        tempfile.TemporaryDirectory() as directory,
        start_chain(NETUID, f"{BLOCK_S}s", f"--peer-listen=127.0.0.1:{peer}", neuron_count=2) as chain,
        Processes(Path(directory)) as processes,
    ):
        VALIDATOR.write(processes.directory / "hotkey")
        # The peer passes an extrinsic on after one block, so an upgrade in that block voids it.
        port = peer if fault == "upgrade" else port_of(chain)
        if through_gateway:
            port = processes.gateway(f"ws://127.0.0.1:{port}")[1]
        sidecar, _ = processes.node(NETUID, [f"ws://127.0.0.1:{port}"], None)
        until("the signer", lambda: '"state":"held"' in request(sidecar, "/v1/status"))

        # The fault has three blocks to do harm, and the request comes at the start of a block.
        first = chain.block + 3
        chain.inject(fault, **({"at_block": first + 1} if fault == "upgrade" else FAULTS[fault]))
        if fault == "storage_limit":
            stop = threading.Event()
            processes.callback(stop.set)
            threading.Thread(target=repeat_refused_read, args=(port, stop)).start()
        until("the first block", lambda: chain.rpc("chain_getBlockHash", first))
        answer = json.loads(request(sidecar, "/v1/weights", {"uids": [1], "weights": [1.0], "wait": "inclusion"}))
        if not answer.get("block"):
            raise RuntimeError(f"no weights under the fault {fault}: {answer}")
        return int(answer["block"]) - first


def late_commit_blocks(*, through_gateway: bool) -> int:
    """Like `blocks`, for a program of the SDK that commits shortly before the epoch, and whose first send is lost."""
    with (
        tempfile.TemporaryDirectory() as directory,
        start_chain(1, f"{BLOCK_S}s", neuron_count=2) as chain,
        Processes(Path(directory)) as processes,
    ):
        VALIDATOR.write(processes.directory / "hotkey")
        port = processes.gateway(chain)[1] if through_gateway else port_of(chain)
        sidecar, program = processes.node(1, [f"ws://127.0.0.1:{port}"], PROGRAM)
        assert program is not None  # noqa: S101 - for the type checker
        until("the signer", lambda: '"state":"held"' in request(sidecar, "/v1/status"))

        metagraph = json.loads(request(sidecar, "/v1/metagraph"))
        first: int = metagraph["last_step"] + metagraph["tempo"] - BLOCKS_BEFORE_EPOCH
        chain.make_blocks(first - 3 - chain.block)
        chain.inject("drop", **FAULTS["drop"])
        until("the first block", lambda: chain.rpc("chain_getBlockHash", first))
        program.send("")

        def included() -> int | None:
            submissions = json.loads(request(sidecar, "/v1/submissions"))["submissions"]
            return next((one["block"] for one in submissions if one["state"] == "finalized"), None)

        return until("the commit", included) - first


if __name__ == "__main__":
    python("bittensor-10")
    measures = [*(partial(blocks, fault) for fault in FAULTS), partial(late_commit_blocks)]
    with ThreadPoolExecutor(2 * len(measures)) as pool:
        cases = [pool.submit(measure, through_gateway=route) for route in (True, False) for measure in measures]
    print(json.dumps([case.result() for case in cases]))
