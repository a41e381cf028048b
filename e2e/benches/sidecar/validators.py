"""Measures the gateway behind the limits of the public endpoint, with blocks of 12 seconds.

`validators.py NAME` prints a JSON list of results.
"""

from __future__ import annotations

import contextlib
import itertools
import json
import socket
import statistics
import sys
import tempfile
import threading
import time
from dataclasses import dataclass
from pathlib import Path

# The import of `fleet` puts `world` on the path.
from fleet import (
    BURST,
    STATUS,
    SUBNETS,
    VALIDATOR,
    Processes,
    last_update,
    metric,
    peak_mb,
    request,
    start_chain,
)
from world import Process, python

BLOCK_S = 12
# Two of the six kinds of real validators have the same rhythm.
RHYTHMS = ["light", "light", "template-40", "template-10", "follower", "commitments"]
# Each program has weights due once, at its own block.
DUE_WITHIN_BLOCKS, BLOCKS_MAX = 75, 25
START_S_MAX = 1200
WINDOW_S, PAUSES_TO_LEARN = 15 * 60, 2
PROGRAM = Path(__file__).with_name("validator.py").read_text()


def from_own_address(port: int, address: str) -> int:
    """Open a port whose connections reach another one from this address of loopback, as those of a pod do."""
    listener = socket.create_server(("127.0.0.1", 0))

    def copy(source: socket.socket, target: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while data := source.recv(1 << 16):
                target.sendall(data)
        with contextlib.suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)

    def accept() -> None:
        while True:
            client, _ = listener.accept()
            with contextlib.suppress(OSError):
                server = socket.create_connection(("127.0.0.1", port), source_address=(address, 0))
                for ends in ((client, server), (server, client)):
                    ends[0].setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    threading.Thread(target=copy, args=ends, daemon=True).start()

    threading.Thread(target=accept, daemon=True).start()
    return int(listener.getsockname()[1])


@dataclass
class Validator:
    """A sidecar with its program."""

    netuid: int
    sidecar: Path
    program: Process
    gateway: str

    def is_ready(self) -> bool:
        """Whether the sidecar signs, and the program waits for its rhythm."""
        return bool(self.program.events("connected")) and '"state":"held"' in request(self.sidecar, STATUS)

    def errors(self) -> int:
        """Errors and wrong values of the program. Its end counts too, and a sidecar that has left the gateway."""
        has_moved: bool = json.loads(request(self.sidecar, STATUS))["chain"]["endpoint"] != self.gateway
        return len(self.program.events("error")) + (self.program.popen.poll() is not None) + has_moved


def start_validators(processes: Processes, port: int, fallback: str) -> list[Validator]:
    """Start a validator on each subnet, and wait until all are ready."""
    validators = []
    for netuid in range(1, SUBNETS + 1):
        gateway = f"ws://127.0.0.1:{from_own_address(port, f'127.0.1.{netuid}')}"
        sidecar, program = processes.node(netuid, [gateway, fallback], PROGRAM, wait_s=START_S_MAX)
        assert program is not None  # noqa: S101 - for the type checker
        validators.append(Validator(netuid, sidecar, program, gateway))
    deadline = time.monotonic() + START_S_MAX
    while not all(validator.is_ready() for validator in validators):
        if time.monotonic() > deadline:
            raise TimeoutError(f"the validators have not started within {START_S_MAX} s")
        time.sleep(BLOCK_S)
    return validators


def loaded_fleet(directory: Path) -> list[float]:
    """Validators with weights in time, the worst delay, errors, times of a metagraph and a commitment, and memory."""
    VALIDATOR.write(directory / "hotkey")
    python("bittensor-10")
    with start_chain(SUBNETS, f"{BLOCK_S}s") as chain, Processes(directory) as processes:
        chain.inject("rate_limit", per_second=1, burst=BURST)
        gateway, port = processes.gateway(chain)

        def block() -> int:
            # A call to the chain would count against the limit.
            return int(metric(port, 'mycelium_gateway_block{status="best"}'))

        validators = start_validators(processes, port, chain.url)
        first = block()
        dues = [first + 1 + n * DUE_WITHIN_BLOCKS // SUBNETS for n in range(SUBNETS)]
        for validator, rhythm, due in zip(validators, itertools.cycle(RHYTHMS), dues):
            validator.program.send(f"{rhythm} {due}")
        while (last := block()) < first + DUE_WITHIN_BLOCKS + BLOCKS_MAX:
            time.sleep(BLOCK_S)

        def median_s(step: str) -> float:
            return float(statistics.median(one["seconds"] for each in validators for one in each.program.events(step)))

        errors = sum(validator.errors() for validator in validators)
        chain.clear_faults()
        included = [last_update(chain, validator.netuid, last) for validator in validators]
        # Weights that are still missing count as included in the next block.
        delays = [(at if at >= due else last + 1) - due for at, due in zip(included, dues, strict=True)]
        in_time = sum(delay <= BLOCKS_MAX for delay in delays)
        return [in_time, max(delays), errors, median_s("metagraph"), median_s("commitment"), peak_mb(gateway)]


def window_pauses(directory: Path) -> list[float]:
    """Pauses of a rolling window after the first two, and calls a minute, for a client that always has a call."""
    with start_chain(1, f"{BLOCK_S}s") as chain, Processes(directory) as processes:
        chain.inject("rate_limit", per_window=100, retry_after=60)
        _, port = processes.gateway(chain)
        end = time.monotonic() + WINDOW_S
        while time.monotonic() < end:
            request(port, "/", {"jsonrpc": "2.0", "id": 1, "method": "system_health"})
        pauses = metric(port, "mycelium_gateway_upstream_refusals_total")
        calls = metric(port, "mycelium_gateway_upstream_calls_total") - pauses
        return [max(0, pauses - PAUSES_TO_LEARN), calls * 60 / WINDOW_S]


if __name__ == "__main__":
    measure = {"fleet_30_loaded_weights": loaded_fleet, "gateway_window_pauses": window_pauses}[sys.argv[1]]
    with tempfile.TemporaryDirectory() as temporary:
        print(json.dumps(measure(Path(temporary))))
