"""Prints the seconds of a hotkey's health check, and of the same reads with bittensor 11, as a JSON list."""

import json
import statistics
import tempfile
import time
from pathlib import Path

from fleet import NEURONS, VALIDATOR, Processes

# `fleet` has extended the path.
from world import SIDECAR, output, python

from mycelium_devchain import Devchain

SUBNETS, REGISTERED, ROUNDS = 128, 20, 5
# The SDK's metagraph lacks the vtrust.
PROGRAM = """
import sys
import bittensor as bt
chain = bt.Subtensor(sys.argv[1], fallback_endpoints=[], archive_endpoints=[])
for netuid in chain.read("netuids_for_hotkey", hotkey_ss58=sys.argv[2]):
    graph = chain.read("metagraph", netuid=netuid)
    vtrust = chain.query(bt.storage.SubtensorModule.ValidatorTrust, [netuid])
    print(netuid, " validator ", vtrust[graph["hotkeys"].index(sys.argv[2])])
"""


def measure(directory: Path) -> list[float]:
    """The medians of whole commands, which run in turns."""
    miners = [{"hotkey": f"//Miner{uid}", "coldkey": "//Bob"} for uid in range(1, NEURONS)]
    neurons = [{"hotkey": VALIDATOR.address, "coldkey": "//Alice", "stake": "50000"}, *miners]
    subnets = [{"netuid": 1 + n, "neurons": neurons if n < REGISTERED else miners[:1]} for n in range(SUBNETS)]
    with Devchain(genesis={"subnets": subnets}, block_time="12s", timeout=120) as chain:
        commands: list[list[object]] = [
            [SIDECAR, "subnets", "--endpoint", chain.url, "--hotkey", VALIDATOR.address],
            [python("bittensor-11"), "-c", PROGRAM, chain.url, VALIDATOR.address],
        ]

        def seconds(command: list[object]) -> float:
            started = time.monotonic()
            text = output(*command, env=Processes(directory).variables)
            if text.count("  validator  ") != REGISTERED:
                raise RuntimeError(text)
            return time.monotonic() - started

        rounds = [[seconds(command) for command in commands] for _ in range(ROUNDS)]
    return [statistics.median(times) for times in zip(*rounds, strict=True)]


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        print(json.dumps(measure(Path(temporary))))
