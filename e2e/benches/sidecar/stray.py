"""Measures what stray refusals cost behind an endpoint that does not limit the calls on a WebSocket.

It prints a JSON list of two ratios: 20 reads after a refusal and before it, and a metagraph with and without a gateway.
"""

from __future__ import annotations

import itertools
import json
import statistics
import tempfile
import time
from pathlib import Path

# The import of `fleet` puts `world` on the path.
from fleet import Processes, metric, request, start_chain
from world import Process, python, until

from mycelium_devchain import Devchain

PROGRAMS, ROUNDS, ROUND_S = 5, 4, 15
LATENCY_MS, PAUSE_S = 40, 15
PROGRAM = """
import json, sys, time
import bittensor as bt
subtensor = bt.Subtensor(network=sys.argv[1])
for _ in sys.stdin:
    started = time.monotonic()
    assert len(subtensor.metagraph(int(sys.argv[2])).hotkeys) == 256
    print(json.dumps({"event": "metagraph", "seconds": time.monotonic() - started}), flush=True)
"""
_keys = itertools.count()


def reads_s(port: int, count: int) -> float:
    """The time of reads in a row that no cache can answer."""
    started = time.monotonic()
    for key in itertools.islice(_keys, count):
        call = {"jsonrpc": "2.0", "id": 1, "method": "state_getStorageHash", "params": [f"0x{key:08x}"]}
        if "result" not in json.loads(request(port, "/", call)):
            raise RuntimeError("a read has failed")
    return time.monotonic() - started


def refuse_once(chain: Devchain, port: int) -> None:
    """Let the endpoint refuse one read, and wait for the end of its pause."""
    before = metric(port, "mycelium_gateway_upstream_refusals_total")
    chain.inject("rate_limit", per_second=0, retry_after=PAUSE_S, times=1, methods=["state_getStorageHash"])
    reads_s(port, 1)
    if metric(port, "mycelium_gateway_upstream_refusals_total") != before + 1:
        raise RuntimeError("the gateway has not seen exactly one refusal")
    chain.inject("rate_limit", per_window=100, retry_after=60, http_only=True)


def metagraphs_s(programs: list[Process]) -> list[float]:
    """Let the programs read a metagraph at the same time, and return their times."""
    done = len(programs[0].events("metagraph"))
    for program in programs:
        program.send("")
    until("the metagraphs", lambda: all(len(program.events("metagraph")) > done for program in programs))
    return [program.events("metagraph")[done]["seconds"] for program in programs]


def measure(chain: Devchain, processes: Processes) -> list[float]:
    """Both ratios."""
    chain.inject("slow", delay_ms=LATENCY_MS)
    _, port = processes.gateway(chain)
    programs: dict[str, list[Process]] = {}
    for route, url in {"gateway": f"ws://127.0.0.1:{port}", "direct": chain.url}.items():
        command = (python("bittensor-10"), "-c", PROGRAM, url)
        programs[route] = [processes.start(f"{route}-{n}", *command, 1 + n) for n in range(PROGRAMS)]
        metagraphs_s(programs[route])

    before = reads_s(port, 20)
    refuse_once(chain, port)
    time.sleep(60)
    after = reads_s(port, 20)

    refuse_once(chain, port)
    times: dict[str, list[float]] = {route: [] for route in programs}
    for _, route in itertools.product(range(ROUNDS), programs):
        times[route] += metagraphs_s(programs[route])
        time.sleep(ROUND_S / len(programs))
    return [after / before, statistics.median(times["gateway"]) / statistics.median(times["direct"])]


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as home, start_chain(PROGRAMS, "12s") as node, Processes(Path(home)) as started:
        print(json.dumps(measure(node, started)))
